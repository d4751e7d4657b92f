//! Detects duplicates of stored samples.
//!
//! Two servers may send the same series, and a sender retries a request whose response it missed. A
//! sample that is in memory with the same value changes nothing: not memory, the commit log, the
//! windows or the block files. Its first copy is in the pending payload or earlier in the log, so
//! waiting for the log also waits for that copy.
//!
//! A lookup costs many times more than storing a sample, and a duplicate that is stored again
//! changes no result. So a standalone node looks up samples only while it finds duplicates
//! ([`LookupBudget`], decision 0050).
//!
//! Always holds: for a timestamp in memory the newest generation wins, and within it the
//! out-of-order sample. Memory is newer than all block files.

use super::NamespaceStore;
use crate::details::SeriesDetails;
use crate::series::State;
use m3_metric::Histogram;

/// Lookups that each duplicate pays for.
const LOOKUPS_PER_DUPLICATE: u32 = 8;
/// The most lookups in a row that find no duplicate.
const LOOKUPS_SAVED_MAX: u32 = 64;
/// Out-of-order samples that are stored without a lookup, before one is looked up again.
const UNCHECKED_MAX: u32 = 1024;

/// Decides which out-of-order samples are looked up. Duplicates come in runs, since whole requests
/// are repeated: the first such sample of a write is looked up, and more while there are any.
#[derive(Debug, Default)]
pub(super) struct LookupBudget {
    left: u32,
    unchecked: u32,
}

impl LookupBudget {
    pub(super) fn begin_write(&mut self) {
        self.left = self.left.max(1);
    }

    /// Whether the next sample is looked up.
    #[inline]
    const fn take(&mut self) -> bool {
        if self.left == 0 && self.unchecked < UNCHECKED_MAX {
            self.unchecked += 1;
            return false;
        }
        self.left = self.left.saturating_sub(1);
        self.unchecked = 0;
        true
    }

    fn note_duplicate(&mut self) {
        self.left = (self.left + LOOKUPS_PER_DUPLICATE).min(LOOKUPS_SAVED_MAX);
    }
}

impl NamespaceStore {
    /// Whether a sample, which is not after the last one of its series, is known to change nothing.
    /// If `is_last`, it repeats the last one, which may be in block files only.
    #[inline]
    pub(super) fn is_known(&mut self, sample: (u32, i64, u64), is_last: bool) -> bool {
        (is_last || self.lookups.take()) && self.is_stored(sample, is_last)
    }

    #[inline(never)]
    fn is_stored(&mut self, (series, ts_ns, bits): (u32, i64, u64), is_last: bool) -> bool {
        // An out-of-order sample may have replaced the last one since.
        let is_stored = is_last && !self.has_late(series, ts_ns)
            || self.held(series, ts_ns).map_or(is_last, |(_, held)| held == bits);
        if is_stored {
            self.lookups.note_duplicate();
        }
        is_stored
    }

    fn has_late(&mut self, series: u32, ts_ns: i64) -> bool {
        self.late.iter_mut().any(|late| late.find(series, ts_ns).is_some())
    }

    /// The winning value in memory of `series` at `ts_ns`, and its generation. The series must have
    /// applied the last freeze.
    pub(super) fn held(&mut self, series: u32, ts_ns: i64) -> Option<(State, u64)> {
        let hot = self.table.hot(series);
        let cold = self.table.cold(series);
        let mut search = self.searches.get(series).copied();
        let mut held = None;

        for state in State::ALL.into_iter().rev() {
            let late = self.late[state as usize].find(series, ts_ns);
            let found = late.map_or_else(
                || hot.find((cold, &self.cells), state, ts_ns, &mut search, &mut self.scratch),
                |bits| Ok(Some(bits)),
            );
            let Ok(found) = found else {
                self.stats.broken_streams += 1;
                return None;
            };
            if let Some(bits) = found {
                held = Some((state, bits));
                break;
            }
        }

        // A replica looks up the sender's next sample also if this one was new.
        if search.is_some() && (held.is_some() || self.volumes.is_replica()) {
            *self.searches.entry(series) = search;
        }
        held
    }

    /// Lets the series recognize duplicates of its last sample without the out-of-order samples,
    /// which are about to leave memory. One of them may have replaced it, and been replaced itself.
    pub(super) fn remember_last_value(&mut self, series: u32) {
        self.catch_up(series);
        let ts_ns = self.table.hot(series).last_ts_ns();
        if self.has_late(series, ts_ns)
            && let Some((_, bits)) = self.held(series, ts_ns)
        {
            self.table.entry(series).0.overwrite(ts_ns, bits);
        }
    }

    /// Whether `histogram` is the winning one in memory of `series` at `ts_ns`.
    pub(super) fn is_known_histogram(
        &self,
        series: u32,
        ts_ns: i64,
        histogram: &Histogram,
    ) -> bool {
        let newest_first = self.histograms.iter().rev();
        let mut held = newest_first.filter_map(|held| held.has(series, ts_ns, histogram));
        held.next() == Some(true)
    }

    /// Whether memory has these details, beside their sample.
    pub(super) fn has_details(&mut self, one: SeriesDetails) -> bool {
        let SeriesDetails { series, ts_ns, details } = one;
        let current = &self.details[State::Current as usize];
        if current.is_next(series, ts_ns) && self.table.hot(series).is_open_at(ts_ns) {
            return false;
        }
        if let Some(held) = current.find(series, ts_ns) {
            return held == details;
        }

        self.catch_up(series);
        match self.held(series, ts_ns) {
            None | Some((State::Current, _)) => false,
            Some((state, _)) => self.details[state as usize].find(series, ts_ns) == Some(details),
        }
    }
}
