//! Which nodes of a plan can be divided among cores, and by which labels.

use super::Plan;
use super::node::{Node, Op};
use crate::fold::{Fold, Grouping};
use crate::functions::histogram::{BUCKET_LABEL, HistogramFunction};
use crate::operator::AggregateOp;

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
