//! Finds the subexpressions that repeat an earlier one, so that they are evaluated once.

use super::Plan;
use super::node::{Node, Op};
use super::reads::{Read, Source};
use crate::aggregate::AggregateCall;
use crate::binary::BinaryCall;
use crate::functions::{MapFunction, VectorScalarCall};
use crate::window::RangeCall;
use std::mem::discriminant;
use std::ptr::fn_addr_eq;

/// The search is quadratic.
const NODES_MAX: usize = 256;

impl Plan {
    /// Sets [`Node::original`] of the largest repeated subexpressions.
    pub(super) fn find_repeats(&mut self, reads: &[Read]) {
        let has_copies = reads.iter().any(|read| matches!(read.source, Some(Source::Original(_))));
        if !has_copies || self.nodes.len() > NODES_MAX {
            return;
        }

        // For each node, the first one that has the same result.
        let mut firsts: Vec<usize> = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            let is_same = |other: &Node| {
                other.grid == node.grid
                    && other
                        .args
                        .iter()
                        .map(|arg| firsts[*arg])
                        .eq(node.args.iter().map(|arg| firsts[*arg]))
                    && is_same(&other.op, &node.op, reads)
            };
            firsts.push(self.nodes[..at].iter().position(is_same).unwrap_or(at));
        }

        let demands = self.demands();
        let mut is_covered = vec![false; self.nodes.len()];
        for (at, node) in self.nodes.iter_mut().enumerate().rev() {
            let first = firsts[at];
            let keeps_order = demands[first].needs_order || !demands[at].needs_order;
            if first < at && keeps_order && !is_covered[at] && !node.args.is_empty() {
                node.original = Some(first);
            }
            for arg in &node.args {
                is_covered[*arg] = is_covered[at] || node.original.is_some();
            }
        }
    }
}

/// Whether two operations are known to differ only in their place in the query.
fn is_same(earlier: &Op, later: &Op, reads: &[Read]) -> bool {
    let is_copy = |a: &usize, b: &usize| reads[*b].source == Some(Source::Original(*a));
    match (earlier, later) {
        (
            Op::Leaf { fragment: a, repeats, renamed },
            Op::Leaf { fragment: b, repeats: also_repeats, renamed: also_renamed },
        ) => is_copy(a, b) && repeats == also_repeats && renamed == also_renamed,
        (Op::RawLeaf { fragment: a }, Op::RawLeaf { fragment: b }) => is_copy(a, b),
        (Op::Number(a), Op::Number(b)) => a.to_bits() == b.to_bits(),
        (Op::Text(a), Op::Text(b)) => a == b,
        (Op::ScalarBinary(a), Op::ScalarBinary(b)) => a == b,
        (Op::Window(a), Op::Window(b)) => *a == RangeCall { pos: a.pos, ..*b },
        (Op::VectorScalar(a), Op::VectorScalar(b)) => *a == VectorScalarCall { pos: a.pos, ..*b },
        // Fill values of 0 and -0 compare as equal.
        (Op::Binary(a), Op::Binary(b)) => {
            !a.has_fill() && *a == BinaryCall { pos: a.pos, ..b.clone() }
        }
        (Op::Aggregate(a), Op::Aggregate(b)) => {
            *a == AggregateCall { pos: a.pos, param_pos: a.param_pos, ..b.clone() }
        }
        (Op::Histogram(a), Op::Histogram(b)) => a.function == b.function,
        (Op::Map(a), Op::Map(b)) => is_same_function(a, b),
        (Op::Time | Op::Negate | Op::Points | Op::DropNames | Op::ToVector | Op::ToScalar, _) => {
            discriminant(earlier) == discriminant(later)
        }
        _ => false,
    }
}

fn is_same_function(a: &MapFunction, b: &MapFunction) -> bool {
    use MapFunction::{Clamp, ClampMax, ClampMin, Plain, Round, Whole};
    match (a, b) {
        (Plain(a), Plain(b)) | (Whole(a), Whole(b)) => fn_addr_eq(*a, *b),
        (Round | Clamp | ClampMin | ClampMax, _) => discriminant(a) == discriminant(b),
        _ => false,
    }
}
