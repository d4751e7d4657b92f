//! Prefetches what a query, a flush or a replay is about to read into the CPU caches.
//!
//! Reading a series follows some five pointers, and waits for memory at each. Here each step is
//! taken for several series in a row, so the CPU waits for all of them at once.

use super::NamespaceStore;
use crate::cells::NO_CELL;
use m3_metric::SeriesOrdinal;
use std::hint::select_unpredictable;

/// Series that are fetched at once.
pub(crate) const WARMED_AT_ONCE: usize = 16;
/// The most closed streams of each. More would not stay in the caches.
const STREAMS_MAX: usize = 32;
const LINE_BYTES: usize = 64;

/// Reads a byte of each cache line.
fn touch(bytes: &[u8]) -> u8 {
    bytes.iter().step_by(LINE_BYTES).fold(0, |all, byte| all ^ byte)
}

impl NamespaceStore {
    /// Fetches what looking up some series by their labels reads first.
    pub(crate) fn warm_lookups<'a>(&self, labels: impl Iterator<Item = &'a [u8]>) {
        self.table.fetch(labels);
    }

    /// Fetches the labels of some series, and the samples that a flush is about to copy.
    pub(super) fn warm_frozen(&self, all: &[u32]) {
        let table = &self.table;
        let store = self.table.label_store();
        let mut read = 0;
        let mut cells = [NO_CELL; WARMED_AT_ONCE];
        for (series, cell) in all.iter().zip(&mut cells) {
            let head = table.cold(*series).head_until(i64::MAX);
            let is_behind = table.hot(*series).is_behind(self.is_odd);
            // Otherwise the open stream began after the freeze.
            *cell = select_unpredictable(is_behind, head, NO_CELL);
        }

        let labels = || all.iter().map(|series| table.hot(*series).labels());
        let last = || all.iter().filter_map(|series| table.cold(*series).closed().last());
        labels().for_each(|labels| read ^= touch(store.first_bytes(labels)));
        last().for_each(|part| read ^= part.last_ts_ns as u8);
        cells.iter().for_each(|cell| _ = self.cells.touch(*cell, &mut read));
        labels().for_each(|labels| read ^= touch(store.further_bytes(labels)));
        last().for_each(|part| read ^= touch(part.bytes()));
        std::hint::black_box(read);
    }

    /// Fetches the labels of some series, and their samples in `range_ns` if there is one.
    pub(crate) fn warm(
        &self,
        all: impl Iterator<Item = SeriesOrdinal>,
        range_ns: Option<(i64, i64)>,
    ) {
        let mut ordinals = [None; WARMED_AT_ONCE];
        ordinals.iter_mut().zip(all).for_each(|(to, series)| *to = self.table.current(series.0));

        let mut read = 0;
        let store = self.table.label_store();
        let labels = ordinals.map(|series| series.map(|series| self.table.hot(series).labels()));
        labels.iter().flatten().for_each(|labels| read ^= touch(store.first_bytes(*labels)));
        labels.iter().flatten().for_each(|labels| read ^= touch(store.further_bytes(*labels)));

        if let Some((from_ns, to_ns)) = range_ns {
            let colds = ordinals.map(|series| series.map(|series| self.table.cold(series)));
            let mut cells = colds.map(|cold| cold.map_or(NO_CELL, |cold| cold.head_until(to_ns)));
            let closed = || colds.iter().flatten().map(|cold| cold.closed());
            closed().filter_map(<[_]>::last).for_each(|last| read ^= last.last_ts_ns as u8);
            while cells != [NO_CELL; WARMED_AT_ONCE] {
                cells.iter_mut().for_each(|cell| *cell = self.cells.touch(*cell, &mut read));
            }

            for parts in closed() {
                let recent = parts.iter().rev().take(STREAMS_MAX);
                let wanted = recent.take_while(|part| part.last_ts_ns >= from_ns);
                wanted
                    .filter(|part| part.first_ts_ns <= to_ns)
                    .for_each(|part| read ^= touch(part.bytes()));
            }
        }
        std::hint::black_box(read);
    }
}
