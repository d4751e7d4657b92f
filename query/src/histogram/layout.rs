//! Brings two histograms to one layout, so that their buckets can be added or compared.

use super::sum::{Number, Side, Sum};

/// Renumbers the buckets, and merges neighbors that get the same index.
fn renumber(side: &mut Side, number: impl Fn(i32) -> i32) {
    let mut out: Side = Vec::with_capacity(side.len());
    for (index, count) in side.drain(..) {
        let index = number(index);
        match out.last_mut() {
            Some((last, sum)) if *last == index => sum.take(count),
            _ => out.push((index, count)),
        }
    }
    *side = out;
}

/// The bounds that both lists have.
fn common(a: &[f64], b: &[f64]) -> Vec<f64> {
    let is_in_b = |bound: &&f64| b.binary_search_by(|other| other.total_cmp(bound)).is_ok();
    a.iter().filter(is_in_b).copied().collect()
}

impl Sum {
    /// Converts both to a common layout; both have exponential buckets, or both have custom
    /// buckets.
    pub(super) fn align(&mut self, other: &mut Self) {
        if self.shape.is_custom() {
            let bounds = common(&self.shape.bounds, &other.shape.bounds);
            self.keep_bounds(&bounds);
            other.keep_bounds(&bounds);
            return;
        }

        loop {
            let ours = self.shape.zero_threshold;
            let theirs = other.shape.zero_threshold;

            // A bucket that contains the wider threshold is absorbed whole, which moves the
            // threshold.
            if ours < theirs {
                self.widen(theirs);
            } else if theirs < ours {
                other.widen(ours);
            } else {
                break;
            }
        }

        let schema = self.shape.schema.min(other.shape.schema);
        self.reduce(schema);
        other.reduce(schema);
    }

    /// Widens the zero bucket to `threshold`, or to the end of the populated bucket in which that
    /// lies.
    pub(super) fn widen(&mut self, threshold: f64) {
        let Self { shape, zero_count, positive, negative, .. } = self;
        let below = |index: i32| shape.bound(index.saturating_sub(1));
        let mut edge = threshold;
        let populated = || positive.iter().chain(negative.iter()).filter(|(_, n)| !n.is_zero());
        while let Some((index, _)) =
            populated().find(|(index, _)| below(*index) < edge && edge < shape.bound(*index))
        {
            edge = shape.bound(*index);
        }

        let mut swallowed = Number::default();
        for side in [positive, negative] {
            let inside = side.iter().take_while(|(index, _)| below(*index) < edge).count();
            side.drain(..inside).for_each(|(_, count)| swallowed.take(count));
        }

        zero_count.take(swallowed);
        shape.zero_threshold = edge;
    }

    /// Downscales to a coarser schema.
    pub(super) fn reduce(&mut self, schema: i8) {
        let steps = self.shape.schema.saturating_sub(schema);
        if steps <= 0 {
            return;
        }
        let coarser = |index: i32| (index.saturating_sub(1) >> steps) + 1;
        renumber(&mut self.positive, coarser);
        renumber(&mut self.negative, coarser);
        self.shape.schema = schema;
    }

    pub(super) fn keep_bounds(&mut self, bounds: &[f64]) {
        let before = std::mem::replace(&mut self.shape.bounds, bounds.to_vec());
        let last = i32::try_from(bounds.len()).unwrap_or(i32::MAX);
        renumber(&mut self.positive, |index| {
            let bound = usize::try_from(index).ok().and_then(|index| before.get(index));
            bound.map_or(last, |bound| {
                let at = bounds.partition_point(|other| other < bound);
                i32::try_from(at).unwrap_or(last)
            })
        });
    }
}
