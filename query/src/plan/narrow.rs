//! Narrows one side of a join to the series that the other side can match.
//!
//! Always holds: a side in which duplicates are an error is read whole, unless it can have none.

use super::Plan;
use super::node::Op;
use super::reads::{MATCHERS_MAX, Read, Source};
use crate::binary::BinaryCall;
use crate::fold::{Fold, Grouping};
use crate::fragment::{Fragment, SeriesWork, looks_like_counter};
use crate::matrix::is_metadata;
use crate::operator::{BinaryOp, Cardinality};
use crate::window::RangeFunction;
use m3_metric::{MatchOp, Matcher};

/// The most labels whose values are passed to the other side.
const VALUE_LABELS_MAX: usize = 3;
/// The longest matcher that is copied.
const COPIED_BYTES_MAX: usize = 4 << 10;

/// A side whose series all come from one selector.
struct Side<'a> {
    fragment: usize,
    matchers: &'a [Matcher],
    /// The aggregations between the selector and the join.
    groupings: Vec<&'a Grouping>,
    /// Whether a series that matches nothing may still raise an error or an annotation.
    has_effects: bool,
    /// Whether its samples reach the join as they are stored.
    is_selector: bool,
}

impl Side<'_> {
    /// Whether the label reaches the join as the selector has it.
    fn keeps(&self, name: &str) -> bool {
        !is_metadata(name) && self.groupings.iter().all(|grouping| grouping.keeps(name))
    }

    fn is_unique(&self, signature: &Grouping) -> bool {
        let mut lists = self.groupings.iter().filter_map(|grouping| grouping.only_labels());
        lists.any(|names| names.iter().all(|name| signature.keeps(name) && !is_metadata(name)))
    }

    /// The matchers that probably make this side smaller than the other.
    fn filters(&self, other: &Self) -> impl Iterator<Item = &Matcher> {
        self.matchers.iter().filter(|matcher| {
            let is_selective = match matcher.op {
                MatchOp::Equal => true,
                MatchOp::Regex => !matches!(matcher.value.as_str(), ".*" | ".+"),
                MatchOp::NotEqual | MatchOp::NotRegex => false,
            };
            is_selective && !is_metadata(&matcher.name) && !other.matchers.contains(matcher)
        })
    }
}

impl Plan {
    pub(super) fn narrow_joins(&mut self, reads: &mut [Read]) {
        for at in 0..self.nodes.len() {
            let node = &self.nodes[at];
            let Op::Binary(call) = &node.op else { continue };
            let Some(mut many) = self.side(node.args[0]) else { continue };
            let Some(mut one) = self.side(node.args[1]) else { continue };
            if call.op == BinaryOp::Or || call.has_fill() {
                continue;
            }
            if call.matching.card == Cardinality::OneToMany {
                std::mem::swap(&mut many, &mut one);
            }

            if call.op != BinaryOp::Unless {
                let is_grouped =
                    matches!(call.matching.card, Cardinality::ManyToOne | Cardinality::OneToMany);
                let may_wait = is_grouped || many.filters(&one).next().is_none();
                reads[many.fragment] = narrow(call, &many, &one, may_wait);
            }
            if call.op.is_set() || one.is_unique(&call.signature()) {
                let may_wait = one.filters(&many).next().is_none();
                reads[one.fragment] = narrow(call, &one, &many, may_wait);
            }

            let is_partial = reads[many.fragment] != Read::default();
            if let Op::Binary(call) = &mut self.nodes[at].op {
                call.is_partial = is_partial;
            }
        }
    }

    fn side(&self, top: usize) -> Option<Side<'_>> {
        let mut at = top;
        let mut groupings = Vec::new();
        let mut has_effects = false;
        loop {
            let node = &self.nodes[at];
            let mut input = 0;
            match &node.op {
                Op::Map(_) | Op::Negate => {}
                Op::VectorScalar(call) if !call.op.is_trim() => {
                    input = usize::from(call.scalar_left)
                }
                Op::Window(call) => {
                    has_effects |= checks_arguments(call.function) || call.function.wants_counter()
                }
                Op::Aggregate(call) if Fold::can(call.op) => groupings.push(&call.grouping),
                &Op::Leaf { fragment, .. } => {
                    let leaf = &self.fragments[fragment];
                    groupings.extend(leaf.work.aggregation.as_ref().map(|of| &of.grouping));
                    has_effects |= leaf_has_effects(leaf);
                    let is_instant = matches!(leaf.work.series, SeriesWork::Instant { .. });
                    return Some(Side {
                        is_selector: at == top && is_instant && groupings.is_empty(),
                        fragment,
                        matchers: &leaf.selection.matchers,
                        groupings,
                        has_effects,
                    });
                }
                _ => return None,
            }
            at = node.args[input];
        }
    }
}

/// Whether a function complains of its arguments only if it has a series.
const fn checks_arguments(function: RangeFunction) -> bool {
    matches!(function, RangeFunction::Quantile | RangeFunction::Smoothing)
}

fn leaf_has_effects(leaf: &Fragment) -> bool {
    // Series of several metrics may collide when they lose their names.
    let Some(metric) = leaf.selection.metric() else { return true };
    match &leaf.work.series {
        SeriesWork::Instant { .. } | SeriesWork::Timestamp { .. } => false,
        SeriesWork::Range { call, .. } => {
            leaf.uses_starts()
                || checks_arguments(call.function)
                || call.function.wants_counter() && !looks_like_counter(metric)
        }
        _ => true,
    }
}

/// How `side` is read. It `may_wait` for the values of the other side if that is probably smaller.
fn narrow(call: &BinaryCall, side: &Side<'_>, other: &Side<'_>, may_wait: bool) -> Read {
    if side.has_effects || call.matching.labels.len() > MATCHERS_MAX {
        return Read::default();
    }
    let signature = call.signature();
    let is_joined = |name: &str| signature.keeps(name) && side.keeps(name) && other.keeps(name);

    // A repetition may be too expensive on the values of another metric.
    let is_copied = |matcher: &&Matcher| {
        let is_pattern = matches!(matcher.op, MatchOp::Regex | MatchOp::NotRegex);
        is_joined(&matcher.name)
            && matcher.value.len() <= COPIED_BYTES_MAX
            && !(is_pattern && matcher.value.contains(['*', '+', '{', '?']))
            && !side.matchers.contains(matcher)
    };
    let matchers = Vec::from_iter(other.matchers.iter().filter(is_copied).cloned());

    let listed = signature.only_labels().unwrap_or_default().iter();
    let labels =
        Vec::from_iter(listed.filter(|name| is_joined(name)).take(VALUE_LABELS_MAX).cloned());
    let knows_more = other.filters(side).any(|matcher| !matchers.contains(matcher));
    let waits = may_wait && knows_more && !labels.is_empty();
    let needs_floats = !side.is_selector && (waits || !matchers.is_empty());
    Read {
        matchers,
        needs_floats,
        source: waits.then_some(Source::Values { fragment: other.fragment, labels }),
    }
}
