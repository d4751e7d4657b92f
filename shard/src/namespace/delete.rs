//! Deleting samples that are in memory.

use super::NamespaceStore;
use crate::codec::CorruptStream;
use crate::commitlog::Payload;
use crate::stamps::DeletionScope;
use m3_index::{Matchers, Postings};
use m3_metric::SeriesOrdinal;
use m3_metric::btree;
use std::collections::BTreeSet;
use std::rc::Rc;

impl NamespaceStore {
    /// All series in memory that match, whether they have samples there or not.
    #[must_use]
    pub fn search_all_time(&self, matchers: &Matchers) -> Postings {
        let found = self.index.search(matchers);
        match &self.eviction {
            Some(eviction) => found.or(&eviction.search(matchers)),
            None => found,
        }
    }

    /// Deletes the samples of `series` in `range_ns` (both ends included) that are in memory, and
    /// appends the deletion to `payload`.
    ///
    /// The deletion is logged even for series without such samples in memory: the commit log may
    /// hold flushed samples, which a replay would bring back.
    pub fn delete(
        &mut self,
        series: &[u32],
        range_ns: (i64, i64),
        payload: &mut Payload,
    ) -> Result<(), CorruptStream> {
        // An eviction may have renumbered some of the series since the caller found them.
        let mut series: Vec<u32> = series.iter().map(|series| self.follow_move(*series)).collect();
        series.sort_unstable();
        for series in &series {
            self.catch_up(*series);
            self.log_series(*series, payload);
        }
        payload.deletion(self.id, range_ns, &series);
        self.replay_deletion(&series, range_ns)
    }

    /// Replays a deletion from the commit log.
    pub fn replay_deletion(
        &mut self,
        series: &[u32],
        range_ns: (i64, i64),
    ) -> Result<(), CorruptStream> {
        series.iter().try_for_each(|series| self.remove_samples(*series, range_ns, &[]))
    }

    /// On a replica: deletes the samples of `series` in memory that `cover` covers. This is not
    /// logged, because the tombstone stays and is applied after every replay.
    pub fn delete_covered(
        &mut self,
        series: &[u32],
        cover: DeletionScope,
    ) -> Result<(), CorruptStream> {
        let range_ns = (cover.from_ns, cover.to_ns);
        for series in series {
            let Some(series) = self.current(*series) else { continue };
            let stamps = self.stamps.iter().flat_map(|stamps| stamps.of(series, range_ns));
            let later = stamps.filter(|stamp| stamp.stamp_ms > cover.stamp_ms);
            let mut spared: Vec<i64> = later.map(|stamp| stamp.ts_ns).collect();
            spared.sort_unstable();
            self.remove_samples(series, range_ns, &spared)?;
        }

        Ok(())
    }

    /// On a replica: removes deleted samples that the replay has brought back.
    pub(crate) fn apply_tombstones(&mut self) -> Result<(), CorruptStream> {
        let tombstones = Rc::clone(self.volumes.tombstones());
        for (matchers, cover) in tombstones.stamped() {
            let found = self.search(matchers, cover.from_ns, cover.to_ns);
            let found: Vec<u32> = found.iter().map(|SeriesOrdinal(series)| series).collect();
            self.delete_covered(&found, cover)?;
        }
        Ok(())
    }

    /// Removes the samples in `range_ns`, except those at the ascending times `spared`.
    fn remove_samples(
        &mut self,
        series: u32,
        range_ns: (i64, i64),
        spared: &[i64],
    ) -> Result<(), CorruptStream> {
        let is_gone = |ts_ns: i64| {
            (range_ns.0..=range_ns.1).contains(&ts_ns) && spared.binary_search(&ts_ns).is_err()
        };
        self.catch_up(series);

        let (hot, cold) = self.table.entry(series);
        let late = self.late.iter_mut().filter_map(|late| late.delete(series, is_gone));
        let late = late.max_by_key(|(ts_ns, _)| *ts_ns);
        hot.delete(cold, &mut self.cells, range_ns, spared, late)?;
        self.set_idle_where_empty(series);
        self.searches.remove(series);
        for stamps in &mut self.stamps {
            stamps.remove(series, is_gone);
        }

        self.histograms.iter_mut().try_for_each(|histograms| histograms.delete(series, is_gone))
    }

    /// After a deletion, removes `series` from the list of series of each block in which it has no
    /// sample left in memory. The series must have no open compressed stream, since only closed
    /// ones are examined.
    fn set_idle_where_empty(&mut self, series: u32) {
        let late = self.late.iter().flat_map(|late| late.times(series));
        let late = late.map(|ts_ns| self.blocks.number_of(ts_ns));
        let left: BTreeSet<i32> = btree::set(self.table.cold(series).blocks().chain(late));
        for (_, postings) in self.active.iter_mut().filter(|(block, _)| !left.contains(block)) {
            postings.remove(std::iter::once(SeriesOrdinal(series)));
        }
        self.has_idle = true;
    }

    /// The start of a flush sets the samples of all series aside (freezes them), but each series is
    /// updated only when it is next used. This does that update for `series`, if it is still due.
    pub(super) fn catch_up(&mut self, series: u32) {
        let (hot, cold) = self.table.entry(series);
        if hot.is_behind(self.is_odd) {
            hot.freeze(cold, &mut self.cells);
        }
    }
}
