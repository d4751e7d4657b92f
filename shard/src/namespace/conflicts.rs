//! Finds out whether a float or a native histogram came last, where one write has both for a series
//! and time.
//!
//! A write stores and logs its floats before its histograms, and hands some floats back to be
//! stored after both. So a sample that a later one of the other kind overwrites is left out.

use super::StoreOutcome;
use hashbrown::HashMap;
use m3_metric::samples::SampleRange;

/// For each series and time that has a histogram in a write: whether the last sample is a float.
pub(super) struct Conflicts(HashMap<(u32, i64), bool>);

impl Conflicts {
    pub(super) fn ends_with_float(&self, series: u32, ts_ns: i64) -> bool {
        self.0.get(&(series, ts_ns)) == Some(&true)
    }

    fn ends_with_histogram(&self, series: u32, ts_ns: i64) -> bool {
        self.0.get(&(series, ts_ns)) == Some(&false)
    }

    /// Finds the conflicts among `samples`, whose series have been looked up for `written`. The
    /// overwritten floats that it hands back count as accepted instead. `current` gives a series'
    /// ordinal after an eviction.
    pub(super) fn resolve(
        samples: SampleRange<'_>,
        written: &mut StoreOutcome,
        current: impl Fn(u32) -> Option<u32>,
    ) -> Self {
        let mut conflicts = Self(HashMap::new());
        let histograms = samples.extras().filter(|extra| extra.histogram.is_some()).count();
        if histograms == 0 || histograms == samples.len() {
            return conflicts;
        }

        let mut learned = written.learned.iter().peekable();
        for (position, (sample, extra)) in (0u32..).zip(samples.iter()) {
            let series = match sample.series.to_ordinal() {
                Some(ordinal) => current(ordinal),
                None => learned.next_if(|one| one.position == position).map(|one| one.series),
            };
            let Some(series) = series else { continue };
            let key = (series, sample.timestamp.0);
            if extra.is_some_and(|extra| extra.histogram.is_some()) {
                conflicts.0.insert(key, false);
            } else if let Some(is_float) = conflicts.0.get_mut(&key) {
                *is_float = true;
            }
        }

        let handed_back = std::mem::take(&mut written.handed_back);
        for (sample, extra) in handed_back.iter() {
            let series = sample.series.to_ordinal().expect("samples are handed back by ordinal");
            if conflicts.ends_with_histogram(series, sample.timestamp.0) {
                written.counts.accepted += 1;
            } else {
                written.handed_back.push_with(sample, extra);
            }
        }
        conflicts
    }
}
