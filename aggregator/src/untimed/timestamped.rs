//! Timestamped values of a counter or gauge, which may arrive in any order.
#![warn(clippy::arithmetic_side_effects)]

use super::{Counters, ValueError};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The values of a counter or a gauge by their times, in nanoseconds.
#[derive(Default)]
pub(super) struct Timestamped {
    values: BTreeMap<i64, f64>,
    /// The timestamp of the last evicted value, and the counter's total up to it.
    before: Option<(i64, f64)>,
    /// The earliest timestamp that was changed since the last flush.
    changed_ns: Option<i64>,
}

impl Timestamped {
    pub(super) fn len(&self) -> usize {
        self.values.len()
    }

    /// Whether there are unflushed values.
    pub(super) const fn is_changed(&self) -> bool {
        self.changed_ns.is_some()
    }

    /// Whether a value with this timestamp is too old: the totals after it can no longer be
    /// corrected.
    pub(super) fn is_past(&self, time_ns: i64) -> bool {
        self.before.is_some_and(|(until_ns, _)| time_ns <= until_ns)
    }

    /// Adds to what was counted at a time.
    pub(super) fn add(&mut self, time_ns: i64, value: f64) {
        match self.values.entry(time_ns) {
            Entry::Occupied(mut before) => *before.get_mut() += value,
            Entry::Vacant(none) => drop(none.insert(value)),
        }
        self.note(time_ns);
    }

    /// Sets what was measured at a time.
    pub(super) fn set(&mut self, time_ns: i64, value: f64) {
        self.values.insert(time_ns, value);
        self.note(time_ns);
    }

    /// Adds the increments of `other`. Returns the total before the first of them.
    pub(super) fn absorb(&mut self, other: &Self, mut reject: impl FnMut(ValueError)) -> f64 {
        for (time_ns, value) in &other.values {
            if self.is_past(*time_ns) {
                reject(ValueError::Late);
            } else {
                self.add(*time_ns, *value);
            }
        }
        let unchanged = self.values.range(..self.changed_ns.unwrap_or(i64::MAX));
        unchanged.fold(self.before.map_or(0.0, |(_, total)| total), |sum, (_, value)| sum + value)
    }

    fn note(&mut self, time_ns: i64) {
        self.changed_ns = Some(self.changed_ns.map_or(time_ns, |first| first.min(time_ns)));
    }

    /// Passes the samples from the first new value on to `each`. In a total each value affects all
    /// later samples, so those are passed again. Then keeps only the last `keep` values, before
    /// which new ones may still be inserted. Returns how many are kept.
    pub(super) fn flush(
        &mut self,
        counters: Counters,
        keep: usize,
        mut each: impl FnMut(i64, f64),
    ) -> usize {
        let changed_ns = self.changed_ns.take().unwrap_or(i64::MAX);
        let mut total = self.before.map_or(0.0, |(_, total)| total);
        for (time_ns, value) in &self.values {
            total += value;
            if *time_ns >= changed_ns {
                each(*time_ns, if counters == Counters::Total { total } else { *value });
            }
        }

        while self.values.len() > keep
            && let Some((time_ns, value)) = self.values.pop_first()
        {
            let total = self.before.map_or(0.0, |(_, total)| total);
            self.before = Some((time_ns, total + value));
        }
        self.values.len()
    }
}
