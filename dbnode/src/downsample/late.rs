//! Tracks dirty windows: closed windows whose samples have changed and that must be recomputed.
//!
//! Windows are grouped in ranges of [`WINDOWS_AT_ONCE`], which are recomputed together. A range
//! lists its changed series, or covers all series if there are too many. A *loss* is a change that
//! deletes samples.
//!
//! Invariant: memory is bounded for any input. Where detail is dropped, more is recomputed than has
//! changed, never less. A series that lost samples stays listed, even if its range covers all
//! series: a job finds only series with samples, and would leave the values of emptied windows.

use super::spans::Spans;
use std::collections::BTreeMap;

/// Windows that are recomputed together.
pub const WINDOWS_AT_ONCE: i64 = 64;
/// The most series entries in all ranges. Beyond that, a range covers all series.
const SERIES_MAX: usize = 1 << 19;
/// Series that lost samples are listed up to this many entries.
const LOSSES_MAX: usize = 2 * SERIES_MAX;
/// The memory for tracking one series that lost samples, besides its labels.
const LOSS_BYTES: u64 = 512;
/// The labels of a series that lost samples take this many times their size: they are also copied
/// into the record to persist, and hex-encoded into a buffer that grows by doubling.
const LOSS_LABEL_COPIES: u64 = 6;
/// The most ranges. Further changes are kept as one long time span.
const RANGES_MAX: usize = 1 << 16;
/// The most long time spans per resolution.
const LONG_MAX: usize = 1024;
/// At shutdown, changed series are persisted by their labels if there are at most this many
/// entries. Otherwise only time spans are persisted, which apply to all series.
const NAMED_MAX: usize = 1 << 16;
/// A range is recomputed this long after its last late sample, since a backfill arrives in many
/// requests.
const QUIET_NS: i64 = 5 * 1_000_000_000;
/// A range that keeps receiving late samples is recomputed after this time anyway.
const DELAY_MAX_NS: i64 = 120 * 1_000_000_000;

/// A run of dirty windows, of one series or of all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowRun {
    /// The end of the first window.
    pub first_ns: i64,
    /// The end of the last window.
    pub last_ns: i64,
    /// The end of the last dirty window for outputs that depend on earlier windows, such as rates.
    pub reach_ns: i64,
    /// Whether samples may have been deleted, so that stored values may have to be removed.
    pub has_losses: bool,
}

impl WindowRun {
    fn count(&self, resolution_ns: i64) -> u64 {
        let span_ns = self.last_ns.saturating_sub(self.first_ns);
        span_ns.div_euclid(resolution_ns.max(1)).saturating_add(1).max(1).unsigned_abs()
    }

    /// Extends this sequence of windows to include `other` and the windows in between.
    pub const fn merge(&mut self, other: &Self) {
        if other.first_ns < self.first_ns {
            self.first_ns = other.first_ns;
        }
        if other.last_ns > self.last_ns {
            self.last_ns = other.last_ns;
        }
        if other.reach_ns > self.reach_ns {
            self.reach_ns = other.reach_ns;
        }
        self.has_losses |= other.has_losses;
    }

    /// The rest of this sequence of windows, from the window that ends at `first_ns` on; `None` if
    /// nothing is left.
    #[must_use]
    pub fn from(&self, first_ns: i64) -> Option<Self> {
        let left = Self { first_ns: self.first_ns.max(first_ns), ..*self };
        (left.last_ns.max(left.reach_ns) >= left.first_ns).then_some(left)
    }
}

/// Identifies a range of windows by start and resolution. Earlier ranges sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RangeKey {
    /// The beginning of its first window.
    pub(super) start_ns: i64,
    /// The number of the resolution on this core.
    pub(super) level: u8,
}

/// The changes in one range of windows.
#[derive(Clone, Debug)]
pub(super) struct DirtyRange {
    /// The changed series, by slot.
    pub(super) series: BTreeMap<u32, WindowRun>,
    /// Windows that are dirty for all series.
    pub(super) every: Option<WindowRun>,
    /// A run that includes `every` and the runs of all `series`.
    pub(super) whole: WindowRun,
    /// When the first and the last change arrived.
    noted_ns: (i64, i64),
}

/// All dirty windows of a core.
#[derive(Default)]
pub(super) struct DirtyWindows {
    ranges: BTreeMap<RangeKey, DirtyRange>,
    /// The number of series entries in all ranges.
    series: usize,
    /// Whether, since the last deletion began, a series has lost samples and could not be listed
    /// for lack of room. It limits the warning to one for each deletion.
    has_unlisted_losses: bool,
    /// The bytes that are left for listing further series that lose samples. `None` means no limit.
    loss_room: Option<u64>,
    /// A bitmap with the slots of all series that are listed in a range. Other bits may be set too.
    slots: Vec<u64>,
    /// Long time spans that are dirty for all series, and are taken one range at a time.
    long: Vec<(u8, WindowRun)>,
    /// The range that is being recomputed.
    taken: Option<(RangeKey, DirtyRange)>,
    /// Deletions in progress, and until when recomputation stays paused after the last one.
    held: (u32, i64),
    /// The spans that are on disk, or will be after the next write.
    recorded: Spans,
    /// Whether changed series are persisted by their labels, instead of as spans for all series.
    names_series: bool,
    /// The version of the state to persist, and the version that is on disk.
    changes: u64,
    saved: u64,
}

/// The key of the batch of consecutive windows, which are recomputed together, that contains the
/// window ending at `end_ns`.
fn range_key(level: u8, resolution_ns: i64, end_ns: i64) -> RangeKey {
    let length_ns = resolution_ns.saturating_mul(WINDOWS_AT_ONCE);
    let inside_ns = end_ns.saturating_sub(1);
    RangeKey { start_ns: inside_ns.saturating_sub(inside_ns.rem_euclid(length_ns)), level }
}

impl DirtyWindows {
    /// Records that samples of the series in `slot` have changed in the closed windows `extent`,
    /// which must therefore be recomputed.
    pub(super) fn note(
        &mut self,
        (level, resolution_ns): (u8, i64),
        slot: u32,
        extent: WindowRun,
        now_ns: i64,
    ) {
        self.record(resolution_ns, &extent);
        let key = range_key(level, resolution_ns, extent.first_ns);
        let is_full = self.series >= if extent.has_losses { LOSSES_MAX } else { SERIES_MAX };
        let is_listed_loss = extent.has_losses && !is_full;
        let Some(range) = self.range(key, extent, now_ns, is_listed_loss) else {
            return self.note_unlisted(&extent);
        };

        if let Some(known) = range.series.get_mut(&slot) {
            known.merge(&extent);
        } else if is_listed_loss || !is_full && range.every.is_none() {
            range.series.insert(slot, extent);
            self.series += 1;
            let word = slot as usize / 64;
            self.slots.resize(self.slots.len().max(word + 1), 0);
            self.slots[word] |= 1 << (slot % 64);
        } else {
            let dropped = range.cover_all_series(extent);
            self.series -= dropped;
            self.note_unlisted(&extent);
        }
    }

    /// Warns, once per deletion, if samples were deleted in the windows `extent` and there is no
    /// room to record which series they belong to.
    fn note_unlisted(&mut self, extent: &WindowRun) {
        if extent.has_losses {
            self.warn_of_unlisted_losses();
        }
    }

    fn warn_of_unlisted_losses(&mut self) {
        if !std::mem::replace(&mut self.has_unlisted_losses, true) {
            tracing::warn!(
                limit = LOSSES_MAX,
                "too many series of a worker thread wait for recomputation, or memory is short: \
                 windows that have lost all their samples may keep their aggregated values"
            );
        }
    }

    pub(super) const fn set_loss_room(&mut self, bytes: u64) {
        self.loss_room = Some(bytes);
    }

    /// Accounts for the memory to record one more series whose samples are being deleted. If too
    /// little is left, warns and returns false.
    pub(super) fn admit_loss(&mut self, labels: &[u8]) -> bool {
        let Some(room) = self.loss_room else { return true };
        let left = room.checked_sub(LOSS_BYTES + LOSS_LABEL_COPIES * labels.len() as u64);
        match left {
            Some(_) => self.loss_room = left,
            None => self.warn_of_unlisted_losses(),
        }
        left.is_some()
    }

    /// Records that samples of any series may have changed in the windows `extent`, which must
    /// therefore be recomputed for all series.
    pub(super) fn mark_all_dirty(&mut self, level: u8, resolution_ns: i64, extent: WindowRun) {
        self.record(resolution_ns, &extent);
        let count = self.long.iter().filter(|(other, _)| *other == level).count();
        let mut same = self.long.iter_mut().filter(|(other, _)| *other == level);
        let touches = |known: &WindowRun| {
            extent.first_ns <= known.last_ns.max(known.reach_ns).saturating_add(resolution_ns)
                && known.first_ns <= extent.last_ns.saturating_add(resolution_ns)
        };
        match same.find(|(_, known)| count >= LONG_MAX || touches(known)) {
            Some((_, known)) => known.merge(&extent),
            None => self.long.push((level, extent)),
        }
    }

    /// Adds the windows `extent` to the batch of windows to recompute at `key`, and returns the
    /// batch. If that would exceed the limit on batches, marks `extent` for recomputation for all
    /// series and returns `None`. `is_needed` overrides the limit, for a series with deleted
    /// samples, which must be recorded individually.
    fn range(
        &mut self,
        key: RangeKey,
        extent: WindowRun,
        now_ns: i64,
        is_needed: bool,
    ) -> Option<&mut DirtyRange> {
        if self.ranges.len() >= RANGES_MAX && !is_needed && !self.ranges.contains_key(&key) {
            match self.long.iter_mut().find(|(level, _)| *level == key.level) {
                Some((_, known)) => known.merge(&extent),
                None => self.long.push((key.level, extent)),
            }
            return None;
        }

        let new = || DirtyRange {
            series: BTreeMap::new(),
            every: None,
            whole: extent,
            noted_ns: (now_ns, now_ns),
        };
        let range = self.ranges.entry(key).or_insert_with(new);
        range.whole.merge(&extent);
        range.noted_ns.1 = range.noted_ns.1.max(now_ns);
        Some(range)
    }

    /// The earliest batch of windows that is due for recomputation.
    #[must_use]
    pub(super) fn due(&self, resolution_ns: impl Fn(u8) -> i64, now_ns: i64) -> Option<RangeKey> {
        let is_due = |range: &DirtyRange| {
            let (first_ns, last_ns) = range.noted_ns;
            // Due if no change has arrived for a while, or if the clock has gone back.
            !(last_ns..last_ns.saturating_add(QUIET_NS)).contains(&now_ns)
                || now_ns.saturating_sub(first_ns) >= DELAY_MAX_NS
        };
        let due = self.ranges.iter().find(|(_, range)| is_due(range));
        let long = |(level, extent): &(u8, WindowRun)| {
            range_key(*level, resolution_ns(*level), extent.first_ns)
        };
        due.map(|(key, _)| *key).into_iter().chain(self.long.iter().map(long)).min()
    }

    /// Takes the batch of consecutive windows `key` for recomputation. If a long time span that is
    /// to be recomputed for all series (`self.long`) begins in the batch, its part within the batch
    /// is taken too. The caller must then call [`Self::end`] or [`Self::give_back`].
    pub(super) fn take(&mut self, key: RangeKey, resolution_ns: i64, closed_ns: i64) {
        self.give_back();
        let next_ns = key.start_ns.saturating_add(resolution_ns * (WINDOWS_AT_ONCE + 1));
        let mut taken = self.ranges.remove(&key);
        self.series -= taken.as_ref().map_or(0, |range| range.series.len());

        for (level, extent) in &mut self.long {
            let is_inside = extent.first_ns > key.start_ns && extent.first_ns < next_ns;
            if *level != key.level || !is_inside {
                continue;
            }
            let new = *extent;

            // The part of the long span after this range stays in the list.
            extent.first_ns = next_ns;

            let range = taken.get_or_insert_with(|| DirtyRange {
                series: BTreeMap::new(),
                every: None,
                whole: new,
                noted_ns: (0, 0),
            });
            range.whole.merge(&new);
            range.every.get_or_insert(new).merge(&new);
        }

        self.long.retain(|(level, extent)| {
            let is_closed = *level != key.level || extent.first_ns <= closed_ns;
            is_closed && extent.from(extent.first_ns).is_some()
        });
        self.taken = taken.map(|range| (key, range));
    }

    /// The batch of windows that is being recomputed.
    #[must_use]
    pub(super) fn taken(&self) -> Option<&DirtyRange> {
        self.taken.as_ref().map(|(_, range)| range)
    }

    /// Finishes the batch of windows from [`Self::take`], which was recomputed up to the window
    /// that ends at `until_ns`. Its later windows remain to be recomputed if they are closed.
    pub(super) fn end(&mut self, resolution_ns: i64, until_ns: i64, closed_ns: i64) {
        let Some((key, range)) = self.taken.take() else { return };
        let next_ns = until_ns.saturating_add(resolution_ns);
        if next_ns > closed_ns {
            return;
        }

        let of = (key.level, resolution_ns);
        for (slot, extent) in range.series {
            if let Some(left) = extent.from(next_ns) {
                self.note(of, slot, left, range.noted_ns.1);
            }
        }

        // The remaining windows that had to be recomputed for all series are marked again too. If
        // they came from a span in `self.long`, `take` has left the rest of that span there, and
        // the two are merged.
        if let Some(left) = range.every.and_then(|every| every.from(next_ns)) {
            self.mark_all_dirty(key.level, resolution_ns, left);
        }
    }

    /// Puts the batch of windows from [`Self::take`] back, if there is one, since its recomputation
    /// has failed.
    pub(super) fn give_back(&mut self) {
        let Some((key, range)) = self.taken.take() else { return };
        let now_ns = range.noted_ns.1;
        let has_losses = range.series.values().any(|extent| extent.has_losses);
        let Some(known) = self.range(key, range.whole, now_ns, has_losses) else { return };
        let before = known.series.len();
        if let Some(every) = range.every {
            known.every.get_or_insert(every).merge(&every);
        }

        for (slot, extent) in range.series {
            known.series.entry(slot).or_insert(extent).merge(&extent);
        }

        self.series += known.series.len() - before;
    }

    /// Pauses the recomputation of windows while samples are being deleted, until
    /// [`Self::release`].
    pub(super) const fn hold(&mut self) {
        self.held.0 += 1;
        self.has_unlisted_losses = false;
    }

    /// Ends the pause that [`Self::hold`] began, once this core has deleted its samples.
    /// Recomputation resumes only a few seconds later, since other cores may still be deleting.
    pub(super) const fn release(&mut self, now_ns: i64) {
        self.held = (self.held.0.saturating_sub(1), now_ns.saturating_add(QUIET_NS));
    }

    /// Whether recomputation is paused: while samples are being deleted, and for [`QUIET_NS`] after
    /// that, since other cores may still be deleting.
    #[must_use]
    pub(super) fn is_held(&self, now_ns: i64) -> bool {
        let until_ns = self.held.1;
        self.held.0 > 0 || (until_ns.saturating_sub(QUIET_NS)..until_ns).contains(&now_ns)
    }

    /// Whether the series in `slot` has had samples deleted, and their windows are not recomputed
    /// yet.
    pub(super) fn has_losses(&self, slot: u32) -> bool {
        let word = self.slots.get(slot as usize / 64).copied().unwrap_or_default();
        let mut ranges = self.ranges.values().chain(self.taken());
        word & 1 << (slot % 64) != 0
            && ranges.any(|range| range.series.get(&slot).is_some_and(|one| one.has_losses))
    }

    /// Forgets the series in `slot`, which is about to be freed or reused. The windows that were to
    /// be recomputed for it will be recomputed for all series.
    pub(super) fn forget(&mut self, slot: u32) {
        let word = slot as usize / 64;
        let bit = 1 << (slot % 64);
        // Check the bitmap first: many series are freed at a time, and few of them have windows to
        // recompute.
        let Some(word) = self.slots.get_mut(word).filter(|word| **word & bit != 0) else { return };
        *word &= !bit;

        for range in self.ranges.values_mut() {
            self.series -= usize::from(range.forget(slot));
        }
        // The entries of the range that is being recomputed are not counted in `self.series`.
        if let Some((_, range)) = &mut self.taken {
            range.forget(slot);
        }
    }

    /// About how many windows must be recomputed for all series, as those of a backfill are.
    pub(super) fn of_all_series(&self, resolution_ns: impl Fn(u8) -> i64) -> u64 {
        let long = self.long.iter().map(|(level, run)| run.count(resolution_ns(*level)));
        let ranges = self.ranges.values().chain(self.taken()).filter(|of| of.every.is_some());
        long.sum::<u64>() + ranges.count() as u64 * WINDOWS_AT_ONCE.unsigned_abs()
    }

    /// A time before which no window has to be recomputed.
    pub(super) fn first_ns(&self, resolution_ns: impl Fn(u8) -> i64) -> i64 {
        let keys = self.ranges.keys().take(1).chain(self.taken.iter().map(|(key, _)| key));
        let long =
            self.long.iter().map(|(at, run)| run.first_ns.saturating_sub(resolution_ns(*at)));
        keys.map(|key| key.start_ns).chain(long).min().unwrap_or(i64::MAX)
    }

    /// Whether nothing has to be recomputed.
    #[must_use]
    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty() && self.long.is_empty() && self.taken.is_none()
    }

    /// The number of windows to recompute, and since when the oldest has been waiting.
    #[must_use]
    pub(super) fn waiting(&self, resolution_ns: impl Fn(u8) -> i64) -> (u64, Option<i64>) {
        let count = |level: u8, extent: &WindowRun| extent.count(resolution_ns(level));
        let taken = self.taken.iter().map(|(key, range)| (key, range));
        let ranges = || self.ranges.iter().chain(taken.clone());
        let short = ranges().map(|(key, range)| count(key.level, &range.whole));
        let long = self.long.iter().map(|(level, extent)| count(*level, extent));
        let since_ns = ranges().map(|(_, range)| range.noted_ns.0).filter(|ns| *ns > 0);
        (short.chain(long).sum(), since_ns.min())
    }
}

impl DirtyRange {
    /// Removes the entry of the series in `slot`, and marks its windows to be recomputed for all
    /// series instead. Returns whether there was an entry.
    fn forget(&mut self, slot: u32) -> bool {
        let Some(extent) = self.series.remove(&slot) else { return false };
        self.every.get_or_insert(extent).merge(&extent);
        true
    }

    /// Marks `extent`, and the windows of the series listed in this batch, to be recomputed for all
    /// series. Drops the entries of single series, except those with deleted samples, and returns
    /// how many it has dropped.
    fn cover_all_series(&mut self, extent: WindowRun) -> usize {
        if let Some(every) = &mut self.every {
            every.merge(&extent);
            return 0;
        }

        let every = self.every.insert(extent);
        let before = self.series.len();
        self.series.values().for_each(|extent| every.merge(extent));
        self.series.retain(|_, extent| extent.has_losses);
        before - self.series.len()
    }
}

impl DirtyWindows {
    /// Adds the timestamp of a late sample, which is about to be stored, to the time spans that are
    /// saved on disk and recomputed after a crash.
    pub(super) fn expect(&mut self, ts_ns: i64) {
        if !self.recorded.covers(ts_ns, ts_ns.saturating_add(1)) {
            self.recorded.add(ts_ns, ts_ns.saturating_add(1));
            self.changes += 1;
        }
    }

    #[inline]
    fn record(&mut self, resolution_ns: i64, extent: &WindowRun) {
        let (from_ns, to_ns) = instants(resolution_ns, extent);
        if !self.recorded.covers(from_ns, to_ns) {
            self.recorded.add(from_ns, to_ns);
            self.changes += 1;
        }
        // Series that lost samples are persisted by their labels, so the file changes even if the
        // spans do not.
        self.changes += u64::from(extent.has_losses);
    }

    /// Whether the list of windows to recompute has changed, and has to be written to disk before a
    /// write is acknowledged.
    #[must_use]
    pub(super) const fn needs_saving(&self) -> bool {
        self.changes != self.saved
    }

    /// The time spans to recompute, which must be saved on disk, and their version for
    /// [`Self::set_saved`].
    #[must_use]
    pub(super) const fn to_save(&self) -> (&Spans, u64) {
        (&self.recorded, self.changes)
    }

    /// Records that version `saved` is on disk.
    pub(super) const fn set_saved(&mut self, saved: u64) {
        self.saved = saved;
    }

    /// Changes how pending recomputations are saved on disk from now on: with the labels of each
    /// changed series, unless there are too many. By default only time spans are saved, which a
    /// restart recomputes for all series.
    pub(super) fn name_series(&mut self) {
        self.names_series = self.series <= NAMED_MAX;
        self.changes += u64::from(!self.is_empty());
    }

    /// The slots of the series that are saved on disk by their labels for recomputation, each with
    /// the time range of its changed samples. These are the series with deleted samples, and at
    /// shutdown all changed series.
    pub(super) fn losses(&self, resolution_ns: impl Fn(u8) -> i64) -> Vec<(u32, (i64, i64))> {
        let mut named = Vec::new();
        let taken = self.taken.iter().map(|(key, range)| (key, range));
        let mut losses: BTreeMap<u32, (i64, i64)> = BTreeMap::new();

        for (key, range) in self.ranges.iter().chain(taken) {
            for (slot, extent) in &range.series {
                let (from_ns, to_ns) = instants(resolution_ns(key.level), extent);
                if extent.has_losses {
                    let known = losses.entry(*slot).or_insert((from_ns, to_ns));
                    *known = (known.0.min(from_ns), known.1.max(to_ns));
                } else if self.names_series {
                    // Add 1 ns: a restart reads this entry as a deletion, and a deletion at the
                    // very start of a window would also mark the previous window dirty.
                    named.push((*slot, (from_ns + 1, to_ns)));
                }
            }
        }

        losses.into_iter().chain(named).collect()
    }

    /// Removes recomputed windows from the time spans that are saved on disk for recomputation
    /// after a restart.
    pub(super) fn forget_recomputed(&mut self, resolution_ns: impl Fn(u8) -> i64) {
        let mut spans = Spans::default();
        let taken = self.taken.iter().map(|(key, range)| (key, range));
        let ranges = self.ranges.iter().chain(taken);
        let short = ranges.filter_map(|(key, range)| {
            let unnamed = if self.names_series { range.every.as_ref()? } else { &range.whole };
            Some((key.level, unnamed))
        });
        for (level, extent) in short.chain(self.long.iter().map(|(level, extent)| (*level, extent)))
        {
            let (from_ns, to_ns) = instants(resolution_ns(level), extent);
            spans.add(from_ns, to_ns);
        }

        if spans != self.recorded {
            self.recorded = spans;
            self.changes += 1;
        }
    }
}

/// The time range, with an exclusive end, of the changed samples of `extent`. If its changed
/// windows are recomputed already and only later windows that depend on them remain, this is the
/// range of the first remaining window.
fn instants(resolution_ns: i64, extent: &WindowRun) -> (i64, i64) {
    (extent.first_ns.saturating_sub(resolution_ns), extent.last_ns.max(extent.first_ns))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_may_be_forgotten_while_its_windows_are_recomputed() {
        const RESOLUTION_NS: i64 = 60_000_000_000;
        let mut dirty = DirtyWindows::default();
        let mut note = |slot, window: i64| {
            let end_ns = window * RESOLUTION_NS;
            let run = WindowRun {
                first_ns: end_ns,
                last_ns: end_ns,
                reach_ns: end_ns,
                has_losses: false,
            };
            dirty.note((0, RESOLUTION_NS), slot, run, 0);
            range_key(0, RESOLUTION_NS, end_ns)
        };
        let first = note(1, 1);
        let second = note(2, 10 * WINDOWS_AT_ONCE);

        dirty.take(first, RESOLUTION_NS, i64::MAX);
        dirty.forget(1);
        dirty.take(second, RESOLUTION_NS, i64::MAX);

        assert_eq!(dirty.taken().unwrap().series.keys().collect::<Vec<_>>(), [&2]);
        assert!(dirty.ranges[&first].every.is_some(), "the forgotten series' windows stay dirty");
        assert_eq!(dirty.series, 0);
    }
}
