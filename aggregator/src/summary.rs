//! The running aggregate of a window, in one cache line.

use crate::kinds::Aggregation;

/// Set if the summary may lack samples or count some twice.
const DIRTY: u32 = 1;

/// The samples of one series (or of one rollup) in one window.
///
/// NaN, and so Prometheus' stale marker, is no sample here: M3 omits it, too.
///
/// Always holds: the same samples in time order give the same bits, whether they arrived one by one
/// or were read back from storage.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[repr(C, align(64))]
pub struct Summary {
    count: u32,
    flags: u32,
    last_ns: i64,
    last: f64,
    sum: f64,
    sum_sq: f64,
    min: f64,
    max: f64,
}

m3_metric::wire::record!(Summary { count, flags, last_ns, last, sum, sum_sq, min, max });

const _: () = assert!(size_of::<Summary>() == 64, "a summary fills one cache line");

impl Summary {
    /// The summary of samples (nanoseconds and value) in the order of their times.
    #[must_use]
    pub fn of(samples: impl IntoIterator<Item = (i64, f64)>) -> Self {
        let mut summary = Self::default();
        for (ts_ns, value) in samples {
            summary.add(ts_ns, value);
        }
        summary
    }

    /// Adds a sample. It need not be the latest.
    #[inline]
    pub fn add(&mut self, ts_ns: i64, value: f64) {
        if value.is_nan() {
            return;
        }

        if self.count == 0 {
            self.min = value;
            self.max = value;
            self.last_ns = ts_ns;
            self.last = value;
        } else {
            self.min = self.min.min(value);
            self.max = self.max.max(value);
            self.see_last(ts_ns, value);
        }

        self.count = self.count.saturating_add(1);
        self.sum += value;
        self.sum_sq += value * value;
    }

    /// Adds a sample that has just been stored. If it is not later than all earlier ones, it may
    /// have overwritten one in storage, so the summary becomes dirty.
    #[inline]
    pub fn observe(&mut self, ts_ns: i64, value: f64) {
        if self.count > 0 && ts_ns <= self.last_ns {
            // A client that repeats its last sample changes nothing.
            if ts_ns < self.last_ns || value.to_bits() != self.last.to_bits() {
                self.flags |= DIRTY;
            }
            return;
        }
        self.add(ts_ns, value);
    }

    /// Adds the samples of another series or from another core.
    pub fn merge(&mut self, other: &Self) {
        self.flags |= other.flags;
        if other.count == 0 {
            return;
        }
        if self.count == 0 {
            *self = Self { flags: self.flags, ..*other };
            return;
        }

        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
        self.see_last(other.last_ns, other.last);
        self.count = self.count.saturating_add(other.count);
        self.sum += other.sum;
        self.sum_sq += other.sum_sq;
    }

    /// On equal timestamps the greater value wins, so that the order of merging does not matter.
    #[inline]
    fn see_last(&mut self, ts_ns: i64, value: f64) {
        if ts_ns > self.last_ns || (ts_ns == self.last_ns && value > self.last) {
            self.last_ns = ts_ns;
            self.last = value;
        }
    }

    #[must_use]
    pub const fn count(&self) -> u32 {
        self.count
    }

    /// The time of the last sample.
    #[must_use]
    pub fn last_ns(&self) -> Option<i64> {
        (self.count > 0).then_some(self.last_ns)
    }

    /// Whether it has no samples, and is sure of that.
    #[must_use]
    pub const fn is_unused(&self) -> bool {
        self.count == 0 && self.flags == 0
    }

    /// Whether the summary must be recomputed from storage before its value is used.
    #[must_use]
    pub const fn is_dirty(&self) -> bool {
        self.flags & DIRTY != 0
    }

    /// Marks the summary as needing a recompute from storage.
    pub const fn mark_dirty(&mut self) {
        self.flags |= DIRTY;
    }

    /// The window's value. `None` if it has no sample, and for quantiles, which need all values.
    #[must_use]
    pub fn value(&self, aggregation: Aggregation) -> Option<f64> {
        if self.count == 0 {
            return None;
        }

        let count = f64::from(self.count);
        Some(match aggregation {
            Aggregation::Last => self.last,
            Aggregation::Min => self.min,
            Aggregation::Max => self.max,
            Aggregation::Mean => self.sum / count,
            Aggregation::Count => count,
            Aggregation::Sum => self.sum,
            Aggregation::SumSq => self.sum_sq,
            Aggregation::Stdev => stdev(count, self.sum, self.sum_sq),
            _ => return None,
        })
    }
}

/// The sample standard deviation of `count` values by M3's formula, 0 for a single one.
pub(crate) fn stdev(count: f64, sum: f64, sum_sq: f64) -> f64 {
    let divisor = count * (count - 1.0);
    if divisor == 0.0 {
        return 0.0;
    }
    // Rounding can make the difference of equal values negative, where M3 returns NaN.
    ((count * sum_sq - sum * sum) / divisor).max(0.0).sqrt()
}

#[cfg(test)]
mod tests;
