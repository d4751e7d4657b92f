//! Which nodes of a plan can be divided among cores, and by which labels.

use super::Plan;
use super::node::{Node, Op};
use crate::fold::{Fold, Grouping};
use crate::functions::histogram::{BUCKET_LABEL, HistogramFunction};
use crate::operator::AggregateOp;

/// A larger side has enough values of its labels to divide a join evenly.
const BROADCAST_ROWS_MAX: usize = 256;

/// How the input series of an operation may be divided.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Division {
    /// It needs all of them, in order.
    Never,
    /// In any way.
    Series,
    /// Each of these groups has to stay together.
    Groups(Grouping),
}

/// What the consumer of a node needs.
#[derive(Clone, Debug)]
pub(crate) struct Demand {
    pub(crate) division: Division,
    /// Whether the order of the node's rows shows in the result, or decides a tie.
    pub(crate) needs_order: bool,
}

impl Division {
    pub(crate) fn of(op: &Op) -> Self {
        match op {
            Op::Window(_) | Op::Negate | Op::VectorScalar(_) | Op::Map(_) | Op::Label(_) => {
                Self::Series
            }
            // Series collide if they differ only in labels that the other side overwrites.
            Op::Binary(call) if call.is_broadcast => {
                Self::Groups(Grouping::new(&call.matching.include, true))
            }
            Op::Binary(call) => Self::Groups(call.signature()),
            Op::Aggregate(call) if Fold::merges(call.op) => Self::Series,
            Op::Aggregate(call) if call.op == AggregateOp::Quantile => {
                match call.grouping.is_single() {
                    true => Self::Series,
                    false => Self::Groups(call.grouping.clone()),
                }
            }
            // A list of quantiles overwrites a label, so that different histograms may collide.
            Op::Histogram(call)
                if !matches!(call.function, HistogramFunction::Quantiles { .. }) =>
            {
                Self::Groups(Grouping::new(&[BUCKET_LABEL.to_owned()], true))
            }
            _ => Self::Never,
        }
    }

    pub(crate) fn key(&self) -> Option<Grouping> {
        match self {
            Self::Groups(key) => Some(key.clone()),
            Self::Never | Self::Series => None,
        }
    }
}

impl Plan {
    /// Marks the joins whose lookup side is cheaper to copy for so many `parts` than the other side
    /// is to read. They use all cores, however few values their labels have.
    pub(crate) fn choose_broadcasts(&mut self, parts: usize, rows_of: impl Fn(usize) -> usize) {
        let mut rows: Vec<usize> = Vec::new();
        for Node { op, args, .. } in &mut self.nodes {
            if let Op::Binary(call) = op
                && let Some(side) = call.lookup_side()
            {
                let small = rows[args[side]];
                call.is_broadcast =
                    small <= BROADCAST_ROWS_MAX && small * parts <= rows[args[1 - side]];
            }

            rows.push(match op {
                Op::Leaf { fragment, .. } | Op::RawLeaf { fragment } => rows_of(*fragment),
                Op::Aggregate(call) if call.grouping.is_single() && Fold::can(call.op) => 1,
                _ => args.iter().map(|arg| rows[*arg]).sum(),
            });
        }
    }

    /// The demand for each node. The result of a range query is sorted in the end.
    pub(crate) fn demands(&self) -> Vec<Demand> {
        let of_result = Demand { division: Division::Never, needs_order: self.params.instant };
        let mut demands = vec![of_result; self.nodes.len()];

        for (at, Node { op, args, .. }) in self.nodes.iter().enumerate().rev() {
            let division = Division::of(op);
            let has_one_row = matches!(op, Op::Aggregate(call) if call.grouping.is_single());
            let needs_order =
                division == Division::Never || demands[at].needs_order && !has_one_row;
            for arg in args {
                demands[*arg] = Demand { division: division.clone(), needs_order };
            }
        }
        demands
    }
}
