//! Detects duplicates of stored samples.
//!
//! Two servers may send the same series, and a sender retries a request whose response it missed. A
//! sample that is in memory with the same value changes nothing: not memory, the commit log, the
//! windows or the block files. Its first copy is in the pending payload or earlier in the log, so
//! waiting for the log also waits for that copy.
//!
//! Always holds: for a timestamp in memory the newest generation wins, and within it the
//! out-of-order sample. Memory is newer than all block files.

use super::NamespaceStore;
use crate::details::SeriesDetails;
use crate::series::State;
use m3_metric::Histogram;

impl NamespaceStore {
    /// Whether a sample, which is not after the last one of its series, changes nothing. If
    /// `is_last`, it repeats the last one, which may be in block files only.
    #[inline(never)]
    pub(super) fn is_known(
        &mut self,
        (series, ts_ns, bits): (u32, i64, u64),
        is_last: bool,
    ) -> bool {
        // An out-of-order sample may have replaced the last one since.
        if is_last && self.late.iter().all(|late| late.find(series, ts_ns).is_none()) {
            return true;
        }
        self.held(series, ts_ns).map_or(is_last, |(_, held)| held == bits)
    }

    /// The winning value in memory of `series` at `ts_ns`, and its generation. The series must have
    /// applied the last freeze.
    pub(super) fn held(&mut self, series: u32, ts_ns: i64) -> Option<(State, u64)> {
        let (hot, cold) = (self.table.hot(series), self.table.cold(series));
        let mut search = self.searches.get(series);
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
                if let Some(search) = search {
                    self.searches.set(series, search);
                }
                return Some((state, bits));
            }
        }
        None
    }

    /// Lets the series recognize duplicates of its last sample without the out-of-order samples,
    /// which are about to leave memory. One of them may have replaced it, and been replaced itself.
    pub(super) fn remember_last_value(&mut self, series: u32) {
        self.catch_up(series);
        let ts_ns = self.table.hot(series).last_ts_ns();
        if self.late.iter().any(|late| late.find(series, ts_ns).is_some())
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
