//! Chooses the annotation for a query that uses deltas as plain samples, where the user may expect
//! the running totals of a cumulative counter.

use super::Plan;
use super::node::Op;
use crate::annotation::DeltaNote;
use crate::extended::{ExtendedCall, WindowOutput};
use crate::fragment::SeriesWork;
use crate::operator::{AggregateOp, BinaryOp};
use crate::window::RangeFunction;
use m3_metric::labels::TEMPORALITY;

/// What a query does with the result of a node.
enum Use<'a> {
    /// It becomes the query's result, perhaps with other labels.
    Shown,
    /// Only the existence of its series matters, not their values, as in `count(x)` or `absent(x)`.
    Presence,
    /// This is the first operation that computes with its values.
    Computed(&'a Op),
}

const fn counts_series(op: AggregateOp) -> bool {
    matches!(op, AggregateOp::Count | AggregateOp::Group)
}

impl Plan {
    /// The annotation that tells the user that selector number `fragment` has treated OTLP deltas
    /// as plain samples. `None` if that is harmless or evident: the query only tests that the
    /// series exist, the series reach the result unchanged and so show their `__temporality__`
    /// label, or the selector has a matcher on that label.
    pub(crate) fn note_for_deltas(&self, fragment: usize) -> Option<DeltaNote> {
        let is_own = |op: &Op| {
            matches!(op, Op::Leaf { fragment: own, .. } | Op::RawLeaf { fragment: own }
                if *own == fragment)
        };
        let leaf = self.nodes.iter().position(|node| is_own(&node.op))?;
        let of_leaf = &self.fragments[fragment];

        let function = match &of_leaf.work.series {
            SeriesWork::Range { call, .. } => Some(call.function),
            SeriesWork::Extended(ExtendedCall { wanted: WindowOutput::Result(of), .. }) => {
                Some(*of)
            }
            SeriesWork::Timestamp { .. } | SeriesWork::Start { .. } => {
                Some(RangeFunction::TimeOfLast)
            }
            _ => None,
        };
        let aggregation = of_leaf.work.aggregation.as_ref().map(|aggregation| aggregation.op);
        let used = self.use_of(leaf);

        // A subquery repeats or skips deltas, so `rate` over it is wrong even if the selector names
        // `__temporality__`.
        if let Use::Computed(Op::Window(call)) = used
            && function.is_none()
            && call.function.needs_only_growth()
        {
            return Some(DeltaNote::NoTotal);
        }

        let mut matchers = of_leaf.selection.matchers.iter();
        if matchers.any(|one| one.name == TEMPORALITY) {
            return None;
        }

        match (function, aggregation) {
            (Some(RangeFunction::Present), _) => None,
            (_, Some(op)) if counts_series(op) => None,
            (Some(function), None)
                if matches!(used, Use::Presence) && function.samples_min() == 1 =>
            {
                None
            }
            (
                Some(
                    RangeFunction::Sum
                    | RangeFunction::Count
                    | RangeFunction::TimeOfFirst
                    | RangeFunction::TimeOfLast,
                ),
                _,
            ) => Some(DeltaNote::Samples),
            (None, None) if !matches!(used, Use::Computed(_)) => None,
            _ => Some(DeltaNote::NoTotal),
        }
    }

    fn use_of(&self, mut node: usize) -> Use<'_> {
        loop {
            let consumer = self.nodes.iter().position(|other| other.args.contains(&node));
            let Some(consumer) = consumer else { return Use::Shown };
            let is_first = self.nodes[consumer].args[0] == node;
            match &self.nodes[consumer].op {
                Op::Absent(_) => return Use::Presence,
                Op::Aggregate(call) if counts_series(call.op) => return Use::Presence,
                Op::Binary(call) if call.op.is_set() && call.op != BinaryOp::Or && !is_first => {
                    return Use::Presence;
                }
                Op::Binary(call) if call.op.is_set() => node = consumer,
                Op::DropNames
                | Op::Points
                | Op::Label(_)
                | Op::Info(_)
                | Op::SortByLabel { .. } => {
                    node = consumer;
                }
                other => return Use::Computed(other),
            }
        }
    }
}
