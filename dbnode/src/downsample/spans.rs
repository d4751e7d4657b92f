//! The time spans in the dirty-window file, which are recomputed after a crash.
//!
//! Spans are aligned to a grid, so that one write of the file covers many late samples. If
//! there are too many, the closest ones are joined.

use std::collections::BTreeMap;

const GRID_NS: i64 = 10 * 60 * 1_000_000_000;
const SPANS_MAX: usize = 1024;

/// Disjoint spans, each from its first nanosecond to the one after its last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Spans(BTreeMap<i64, i64>);

impl Spans {
    /// Whether all from `from_ns` to `to_ns` (not included) is covered.
    #[must_use]
    pub(crate) fn covers(&self, from_ns: i64, to_ns: i64) -> bool {
        self.0.range(..=from_ns).next_back().is_some_and(|(_, end_ns)| *end_ns >= to_ns)
    }

    /// Covers all from `from_ns` to `to_ns` (not included).
    pub(crate) fn add(&mut self, from_ns: i64, to_ns: i64) {
        self.add_aligned((from_ns, to_ns), GRID_NS);
    }

    /// As [`Self::add`], in multiples of `grid_ns`.
    pub(crate) fn add_aligned(&mut self, (from_ns, to_ns): (i64, i64), grid_ns: i64) {
        let mut from_ns = from_ns.saturating_sub(from_ns.rem_euclid(grid_ns));
        let mut to_ns = to_ns.max(from_ns.saturating_add(1));
        to_ns = to_ns.saturating_add((-to_ns).rem_euclid(grid_ns));

        // Absorb the spans that touch the new one.
        while let Some((begin_ns, end_ns)) = self.0.range(..=to_ns).next_back() {
            let begin_ns = *begin_ns;
            let end_ns = *end_ns;
            if end_ns < from_ns {
                break;
            }
            self.0.remove(&begin_ns);
            from_ns = from_ns.min(begin_ns);
            to_ns = to_ns.max(end_ns);
        }

        self.0.insert(from_ns, to_ns);
        if self.0.len() > SPANS_MAX {
            self.join_nearest();
        }
    }

    /// Covers nothing from `from_ns` to `to_ns` (not included).
    pub(crate) fn remove(&mut self, (from_ns, to_ns): (i64, i64)) {
        let around = |(begin_ns, end_ns): (i64, i64)| {
            [(begin_ns, end_ns.min(from_ns)), (begin_ns.max(to_ns), end_ns)]
        };
        if from_ns < to_ns {
            self.0 = self.iter().flat_map(around).filter(|span| span.0 < span.1).collect();
        }
    }

    fn join_nearest(&mut self) {
        let pairs = self.0.iter().zip(self.0.iter().skip(1));
        let gap = |((_, end_ns), (begin_ns, _)): &((&i64, &i64), (&i64, &i64))| *begin_ns - *end_ns;
        let nearest = pairs.min_by_key(gap).map(|((first, _), (second, _))| (*first, *second));
        let Some((first, second)) = nearest else { return };
        if let Some(end_ns) = self.0.remove(&second) {
            self.0.insert(first, end_ns);
        }
    }

    /// The spans, the earliest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, i64)> + '_ {
        self.0.iter().map(|(from_ns, to_ns)| (*from_ns, *to_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::{GRID_NS, SPANS_MAX, Spans};
    use m3_testing::Random;

    #[test]
    fn spans_cover_what_was_added() {
        let mut random = Random::or_seed("spans_cover_what_was_added", 1);
        for _ in 0..200 {
            let mut spans = Spans::default();
            let mut added = Vec::new();
            for _ in 0..40 {
                let from = random.below(3000) as i64 * GRID_NS / 7 - 400 * GRID_NS;
                let to = from + 1 + random.below(20) as i64 * GRID_NS / 3;
                spans.add(from, to);
                added.push((from, to));
                assert!(added.iter().all(|(from, to)| spans.covers(*from, *to)), "{spans:?}");
                let all: Vec<_> = spans.iter().collect();
                assert!(all.windows(2).all(|pair| pair[0].1 < pair[1].0), "{spans:?}");
            }
        }
    }

    #[test]
    fn the_number_of_spans_is_bounded() {
        let mut spans = Spans::default();
        for number in 0..3 * SPANS_MAX as i64 {
            spans.add(number * 3 * GRID_NS, number * 3 * GRID_NS + 1);
        }
        assert_eq!(spans.iter().count(), SPANS_MAX);
        assert!(spans.covers(0, 1) && spans.covers(9 * GRID_NS, 10 * GRID_NS));
    }
}
