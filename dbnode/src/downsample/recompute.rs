//! The backlog of dirty windows, as core 0 sees it: it takes the changes of one range of windows
//! from all cores, has the range recomputed, and ends it.

use super::aggregated::WatchedOutput;
use super::job::remembered_ns;
use super::late::{RangeKey, WindowRun};
use super::{ChangedSeries, Downsampler};
use m3_aggregator::Reach;
use m3_metric::{Labels, Span};
use m3_shard::CoreStore;

/// One core's changes in a dirty range.
#[derive(Debug, Default)]
pub struct DirtyChanges {
    /// All affected windows.
    pub whole: Option<WindowRun>,
    /// Whether any series may have changed.
    pub is_every: bool,
    pub changed: Vec<ChangedSeries>,
}

/// The dirty windows that wait for recomputation on one core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecomputeBacklog {
    /// The start and resolution of the range to recompute next.
    pub due: Option<(i64, Span)>,
    pub windows: u64,
    /// About how many of them are dirty for all series.
    pub of_all_series: u64,
    /// Since when the oldest dirty window has been waiting.
    pub since_ns: Option<i64>,
    /// Whether recomputation is paused for a deletion.
    pub is_held: bool,
}

impl Downsampler {
    /// The resolution of each level.
    pub(super) fn resolution_ns(&self) -> impl Fn(u8) -> i64 + use<> {
        let all: Vec<i64> = self.levels.iter().map(|own| own.resolution().0).collect();
        move |level| all.get(usize::from(level)).copied().unwrap_or(1)
    }

    /// The backlog of dirty windows.
    #[must_use]
    pub fn waiting(&self, now_ns: i64) -> RecomputeBacklog {
        if self.late.is_empty() {
            return RecomputeBacklog {
                is_held: self.late.is_held(now_ns),
                ..RecomputeBacklog::default()
            };
        }

        let resolution_ns = self.resolution_ns();
        let due = self.late.due(&resolution_ns, now_ns);
        let due = due.map(|place| (place.start_ns, Span(resolution_ns(place.level))));
        let (windows, since_ns) = self.late.waiting(&resolution_ns);
        let of_all_series = self.late.of_all_series(&resolution_ns);
        RecomputeBacklog {
            due,
            windows,
            of_all_series,
            since_ns,
            is_held: self.late.is_held(now_ns),
        }
    }

    /// A time before which no window waits for recomputation.
    #[must_use]
    pub fn dirty_from_ns(&self) -> i64 {
        self.late.first_ns(self.resolution_ns())
    }

    /// The windows of a series' outputs that a change in the given windows affects.
    pub(super) fn extent(
        &self,
        (level, slot): (u8, u32),
        (first_ns, last_ns): (i64, i64),
        has_losses: bool,
    ) -> WindowRun {
        let outputs = self.aggregated(slot).map_or(&[][..], |aggregated| &aggregated.outputs);
        let is_meant = |o: &&WatchedOutput| o.level == level;
        let reach = outputs.iter().filter(is_meant).map(|output| output.reach).max();
        let reach_ns = self.reach_ns(level, last_ns, reach.unwrap_or_default());
        WindowRun { first_ns, last_ns, reach_ns, has_losses }
    }

    fn reach_ns(&self, level: u8, last_ns: i64, reach: Reach) -> i64 {
        let resolution_ns = self.levels[usize::from(level)].resolution().0;
        match reach {
            Reach::Window => last_ns,
            Reach::Next => last_ns.saturating_add(remembered_ns(resolution_ns)),
            Reach::Later => i64::MAX,
        }
    }

    /// Marks all series dirty from `from_ns` to `to_ns` (exclusive).
    pub fn mark_all_dirty(&mut self, from_ns: i64, to_ns: i64) {
        let reach = self.config.rules.reach();
        for level in 0..self.levels.len() {
            let own = &self.levels[level];
            let number = level as u8;
            let resolution_ns = own.resolution().0;
            let first_ns = own.end_of(from_ns);
            let last_ns = own.end_of(to_ns.saturating_sub(1));

            // Later windows have not been computed yet.
            let last_ns = last_ns.min(own.closed_ns());
            if first_ns <= last_ns {
                let reach_ns = self.reach_ns(number, last_ns, reach);
                let extent = WindowRun { first_ns, last_ns, reach_ns, has_losses: false };
                self.late.mark_all_dirty(number, resolution_ns, extent);
            }
        }
    }

    /// Takes the changes in the range that starts at `start_ns`. `None` while samples are being
    /// deleted.
    pub fn take_late(
        &mut self,
        (start_ns, resolution): (i64, Span),
        store: &CoreStore,
        now_ns: i64,
    ) -> Option<DirtyChanges> {
        if self.late.is_held(now_ns) {
            return None;
        }
        let Some(level) = self.level_of(resolution) else { return Some(DirtyChanges::default()) };
        self.late.take(RangeKey { start_ns, level: level as u8 }, resolution.0, now_ns);

        let Some(taken) = self.late.taken() else { return Some(DirtyChanges::default()) };
        let changed = taken.series.iter().filter_map(|(slot, extent)| {
            let labels = Labels::from_canonical(&self.series_labels(*slot, store)?);
            let WindowRun { first_ns, last_ns, has_losses, .. } = *extent;
            Some(ChangedSeries { labels, first_ns, last_ns, has_losses })
        });
        let whole = Some(taken.whole);
        let is_every = taken.every.is_some();
        Some(DirtyChanges { whole, is_every, changed: changed.collect() })
    }

    /// Finishes the taken range. `made` is `(until_ns, closed_ns)` if it was recomputed up to the
    /// window that ends at `until_ns`; with `None` it stays dirty.
    pub fn end_late(&mut self, resolution: Span, made: Option<(i64, i64)>) {
        match made {
            Some((until_ns, closed_ns)) => self.late.end(resolution.0, until_ns, closed_ns),
            None => self.late.give_back(),
        }
    }
}
