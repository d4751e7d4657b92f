//! Tracks the samples that arrived too late for write forwarding: after their window of time was
//! closed and sent to the targets (decision 0045).
//!
//! For each target, a core keeps *notes*: the series and time ranges of late samples, grouped by
//! hour. A series is identified by the hash of its id, which is the same on all replicas and
//! survives evictions. The forwarding leader takes the notes of all cores before a job, and tells
//! the cores to drop them once it has sent the samples. The late-windows file has only the time
//! ranges, so after a restart all series in these ranges are sent.
//!
//! Invariant: memory is bounded. Where detail is dropped, more is sent than was late, never less.

mod backlog;

pub use crate::throttled::{TenantSpan, ThrottledTenant};
pub use backlog::BacklogRequest;

use crate::downsample::Spans;
use backlog::Backlogs;
use hashbrown::HashMap;
use m3_metric::wire::record;
use std::collections::BTreeMap;

/// Identifies a target in files and between nodes: a hash of its name.
pub type TargetId = u64;
/// The first and the last instant, in nanoseconds since the epoch.
pub type Instants = (i64, i64);
/// A target and a time span that it has yet to be sent, as in the late-windows file. The end is
/// exclusive.
type TargetSpan = (TargetId, (i64, i64));

const HOUR_NS: i64 = 3600 * 1_000_000_000;
/// The most series entries in one [`LateNotes`]. Beyond that, a late sample marks its time for all
/// series.
const SERIES_MAX: usize = 1 << 19;
/// Late samples older than this are persisted as spans rounded to this length, so that a backfill
/// seldom rewrites the file. Younger samples are rounded to one forwarding window, so that little
/// is sent twice after a crash.
const OLD_NS: i64 = 10 * 60 * 1_000_000_000;

/// The id of the target with this name.
#[must_use]
pub fn target_id(name: &str) -> TargetId {
    twox_hash::XxHash64::oneshot(0, name.as_bytes())
}

/// The shortest range that includes both.
#[must_use]
pub fn hull(a: Instants, b: Instants) -> Instants {
    (a.0.min(b.0), a.1.max(b.1))
}

const fn hour_of(ts_ns: i64) -> i64 {
    ts_ns.div_euclid(HOUR_NS)
}

/// A set of samples in the unaggregated namespace, given by series and time ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SampleSet {
    /// A time range in which the samples of all series are included.
    pub every: Option<Instants>,
    /// Individual series by the hash of their id, ascending, each with its included time range.
    pub series: Vec<(u32, Instants)>,
}

record!(SampleSet { every, series });

impl SampleSet {
    /// The range of all times; `None` if the set is empty.
    #[must_use]
    pub fn range_ns(&self) -> Option<Instants> {
        self.series.iter().map(|(_, range)| *range).chain(self.every).reduce(hull)
    }
}

#[derive(Default)]
struct Hour {
    every: Option<Instants>,
    series: HashMap<u32, Instants>,
}

/// The series and times of late samples, by hour. All late samples of one series in one hour are
/// joined into one time range.
pub struct LateNotes {
    hours: BTreeMap<i64, Hour>,
    /// How many more series entries fit.
    room: usize,
}

impl Default for LateNotes {
    fn default() -> Self {
        Self { hours: BTreeMap::new(), room: SERIES_MAX }
    }
}

impl LateNotes {
    /// The union of `sets`. It has no limit on series entries, since each set is bounded already.
    #[must_use]
    pub fn union(sets: impl IntoIterator<Item = SampleSet>) -> Self {
        let mut all = Self { room: usize::MAX, ..Self::default() };
        sets.into_iter().for_each(|set| all.add_set(set));
        all
    }

    /// Adds a time range of late samples, which lies within one hour, for the series with `hash`,
    /// or with `None` for all series. Returns the range of the entry that now includes it.
    fn add(&mut self, hash: Option<u32>, range: Instants) -> Instants {
        let hour = self.hours.entry(hour_of(range.0)).or_default();
        let known = match hash.filter(|hash| self.room > 0 || hour.series.contains_key(hash)) {
            Some(hash) => hour.series.entry(hash).or_insert_with(|| {
                self.room -= 1;
                range
            }),
            None => hour.every.get_or_insert(range),
        };
        *known = hull(*known, range);
        *known
    }

    fn add_set(&mut self, SampleSet { every, series }: SampleSet) {
        let series = series.into_iter().map(|(hash, range)| (Some(hash), range));
        for (hash, range) in series.chain(every.map(|range| (None, range))) {
            self.add(hash, range);
        }
    }

    /// The late samples with timestamps before `end_ns`: one set for each hour, the earliest first.
    pub fn sets_before(&self, end_ns: i64) -> impl Iterator<Item = SampleSet> + '_ {
        let cut = move |(first_ns, last_ns): Instants| {
            (first_ns < end_ns).then(|| (first_ns, last_ns.min(end_ns - 1)))
        };
        let set = move |hour: &Hour| {
            let series = hour.series.iter().filter_map(|(hash, range)| Some((*hash, cut(*range)?)));
            let mut series: Vec<_> = series.collect();
            series.sort_unstable();
            SampleSet { every: hour.every.and_then(cut), series }
        };

        let hours = self.hours.range(..=hour_of(end_ns)).map(|(_, hour)| hour);
        hours.map(set).filter(|set| *set != SampleSet::default())
    }

    fn drop_before(&mut self, end_ns: i64) {
        let is_left = |range: &mut Instants| {
            range.0 = range.0.max(end_ns);
            range.0 <= range.1
        };
        self.hours.retain(|_, hour| {
            let before = hour.series.len();
            hour.series.retain(|_, range| is_left(range));
            self.room += before - hour.series.len();
            hour.every.take_if(|range| !is_left(range));
            hour.every.is_some() || !hour.series.is_empty()
        });
    }

    /// For each hour with late samples, the time range that covers them.
    fn ranges(&self) -> impl Iterator<Item = Instants> + '_ {
        let range = |hour: &Hour| hour.series.values().copied().chain(hour.every).reduce(hull);
        self.hours.values().filter_map(range)
    }
}

/// The late samples and backlogs that have yet to be sent to one target.
#[derive(Default)]
struct Unsent {
    /// The late samples that have arrived since the last forwarding job began.
    new: LateNotes,
    /// The late samples that the job with the number `job` is sending.
    taken: LateNotes,
    job: i64,
    /// The spans that are on disk, or will be after the next write.
    recorded: Spans,
    backlogs: Backlogs,
}

/// One core's late samples, for all targets.
pub(crate) struct LateSamples {
    targets: BTreeMap<TargetId, Unsent>,
    /// The length of a window; `None` until the targets are known.
    interval_ns: Option<i64>,
    /// Samples with earlier timestamps are late. At startup all samples are, since an earlier run
    /// may have sent any window.
    closed_ns: i64,
    /// The version of the spans to persist, and the version that is on disk.
    changes: u64,
    saved: u64,
}

impl Default for LateSamples {
    fn default() -> Self {
        let targets = BTreeMap::new();
        Self { targets, interval_ns: None, closed_ns: i64::MAX, changes: 0, saved: 0 }
    }
}

/// Extends `spans` to cover a range, rounded outward to multiples of `grid_ns`. Returns whether
/// `spans` has changed.
fn cover(spans: &mut Spans, (first_ns, last_ns): Instants, grid_ns: i64) -> bool {
    let is_new = !spans.covers(first_ns, last_ns.saturating_add(1));
    if is_new {
        spans.add_aligned((first_ns, last_ns.saturating_add(1)), grid_ns);
    }
    is_new
}

impl LateSamples {
    /// From now on, tracks late samples for the forwarding targets `ids`, and for no others.
    pub(crate) fn set_targets(&mut self, ids: &[TargetId], interval_ns: i64) {
        self.targets.retain(|id, _| ids.contains(id));
        for id in ids {
            self.targets.entry(*id).or_default();
        }
        self.interval_ns = Some(interval_ns);
    }

    /// Copies what has yet to be sent to removed forwarding targets, those not in `ids`, to each of
    /// the targets `heirs`. That is the time spans of late samples, and the backlogs of throttled
    /// tenants.
    pub(crate) fn pass_on(&mut self, ids: &[TargetId], heirs: &[TargetId]) {
        let gone = self.targets.iter().filter(|(id, _)| !ids.contains(id));
        let spans: Vec<_> = gone.flat_map(|(_, target)| target.recorded.iter()).collect();
        let mut backlogs = self.backlogs_to_save();
        backlogs.retain(|(id, _)| !ids.contains(id));

        for heir in heirs {
            self.targets.entry(*heir).or_default();
            backlogs.iter().for_each(|(_, span)| self.restore_backlog(*heir, span));
            let inherited: Vec<_> = spans.iter().map(|span| (*heir, *span)).collect();
            self.restore(&inherited, (i64::MIN, i64::MAX));
        }
    }

    /// The time before which new samples are late, because forwarding has already passed their
    /// timestamps; `None` without forwarding targets.
    #[inline]
    pub(crate) fn closed_ns(&self) -> Option<i64> {
        (!self.targets.is_empty()).then_some(self.closed_ns)
    }

    /// Closes the forwarding windows (the time ranges that are sent to the targets) that end by
    /// `until_ns`, so that further samples for them are late. Windows after `now_ns` are always
    /// open, since forwarding discards progress that is ahead of the clock.
    ///
    /// If the clock is set back, say from 12:10 to 12:00, the windows in between reopen, although
    /// the saved progress still says 12:10. Should the clock reach 12:10 again before a job has
    /// replaced that progress, they would count as sent, and their new samples would be skipped. So
    /// the reopened time is marked late for all series, which has it sent again.
    pub(crate) fn close(&mut self, until_ns: i64, now_ns: i64) {
        if now_ns < self.closed_ns && self.closed_ns != i64::MAX {
            let reopened = (now_ns, self.closed_ns.min(now_ns.saturating_add(HOUR_NS)));
            let spans = Vec::from_iter(self.targets.keys().map(|id| (*id, reopened)));
            self.restore(&spans, (i64::MIN, i64::MAX));
        }
        self.closed_ns = self.closed_ns.max(until_ns).min(now_ns);
    }

    /// Returns a function from the end of a late time range to the granularity with which the range
    /// is persisted: [`OLD_NS`] for ranges older than that, and one forwarding interval otherwise.
    fn grid_ns(&self, now_ns: i64) -> impl Fn(i64) -> i64 + use<> {
        let interval_ns = self.interval_ns.unwrap_or(OLD_NS);
        move |last_ns| if last_ns < now_ns.saturating_sub(OLD_NS) { OLD_NS } else { interval_ns }
    }

    /// Adds the time of a late sample to the unsent time spans that are saved on disk, before the
    /// sample is stored. A forwarding job learns of the sample only later, by [`Self::note`], once
    /// the sample can be read.
    pub(crate) fn expect(&mut self, ts_ns: i64, now_ns: i64) {
        let grid_ns = self.grid_ns(now_ns)(ts_ns);
        for target in self.targets.values_mut() {
            self.changes += u64::from(cover(&mut target.recorded, (ts_ns, ts_ns), grid_ns));
        }
    }

    /// Records a stored late sample of the series with `hash`, so that the next forwarding job
    /// sends it.
    pub(crate) fn note(&mut self, hash: u32, ts_ns: i64, now_ns: i64) {
        let grid_ns = self.grid_ns(now_ns)(ts_ns);
        for target in self.targets.values_mut() {
            let range = target.new.add(Some(hash), (ts_ns, ts_ns));
            self.changes += u64::from(cover(&mut target.recorded, range, grid_ns));
        }
    }

    /// The time ranges in which the series with `hash` has got late samples since the last
    /// forwarding job for the target `id` began. Only the hours that `within` touches are searched.
    pub(crate) fn new_ranges(
        &self,
        id: TargetId,
        within: Instants,
        hash: impl Fn() -> Option<u32>,
    ) -> impl Iterator<Item = Instants> {
        let hours = hour_of(within.0)..=hour_of(within.1);
        let hours = self.targets.get(&id).map(|target| target.new.hours.range(hours));
        hours.into_iter().flatten().filter_map(move |(_, hour)| hour.series.get(&hash()?).copied())
    }

    /// Assigns all late samples that have yet to be forwarded to the target `id` to the job number
    /// `job`, and returns those before `end_ns`.
    pub(crate) fn take(&mut self, id: TargetId, job: i64, end_ns: i64) -> Vec<SampleSet> {
        let Some(target) = self.targets.get_mut(&id) else { return Vec::new() };
        let mut new = std::mem::take(&mut target.new);
        if target.taken.hours.is_empty() {
            std::mem::swap(&mut target.taken, &mut new);
        }
        new.sets_before(i64::MAX).for_each(|set| target.taken.add_set(set));
        target.job = job;
        target.taken.sets_before(end_ns).collect()
    }

    /// Forgets the late samples before `end_ns` that the forwarding job number `job` has taken and
    /// sent. Does nothing if another job has taken them since.
    pub(crate) fn drop_sent(&mut self, id: TargetId, job: i64, end_ns: i64, now_ns: i64) {
        let grid_ns = self.grid_ns(now_ns);
        let Some(target) = self.targets.get_mut(&id).filter(|one| one.job == job) else { return };
        target.taken.drop_before(end_ns);
        let mut spans = Spans::default();
        for range in target.taken.ranges().chain(target.new.ranges()) {
            cover(&mut spans, range, grid_ns(range.1));
        }
        self.changes += u64::from(spans != target.recorded);
        target.recorded = spans;
    }

    /// Loads `spans`, the saved time spans that have yet to be forwarded to each target, clipped to
    /// the range `within`. They name no series, so all series in them will be sent.
    pub(crate) fn restore(&mut self, spans: &[TargetSpan], within: Instants) {
        for (id, (from_ns, to_ns)) in spans {
            if self.interval_ns.is_none() {
                self.targets.entry(*id).or_default();
            }

            let range = (within.0.max(*from_ns), within.1.min(to_ns.saturating_sub(1)));
            let Some(target) = self.targets.get_mut(id).filter(|_| range.0 <= range.1) else {
                continue;
            };

            self.changes += u64::from(cover(&mut target.recorded, range, 1));
            for start_ns in (hour_of(range.0)..=hour_of(range.1)).map(|n| n.saturating_mul(HOUR_NS))
            {
                let last_ns = start_ns.saturating_add(HOUR_NS - 1);
                target.new.add(None, (range.0.max(start_ns), range.1.min(last_ns)));
            }
        }
    }

    pub(crate) fn restore_backlog(&mut self, id: TargetId, span: &TenantSpan) {
        if self.interval_ns.is_none() {
            self.targets.entry(id).or_default();
        }
        let added = vec![span.clone()];
        self.change_backlogs(BacklogRequest { target: id, added, ..BacklogRequest::default() });
    }

    /// Applies `request` to the backlogs of its forwarding target: the unsent time spans of
    /// throttled tenants. Returns false if the target is unknown.
    pub(crate) fn change_backlogs(&mut self, request: BacklogRequest) -> bool {
        let Some(target) = self.targets.get_mut(&request.target) else { return false };
        let removes = request.is_sent && target.backlogs.spans(1).next().is_some();
        self.changes += u64::from(removes || !request.added.is_empty());
        target.backlogs.apply(request);
        true
    }

    /// For each throttled tenant, the first time span that has yet to be forwarded to the target
    /// `id`.
    pub(crate) fn backlogs(&self, id: TargetId) -> Vec<TenantSpan> {
        self.targets.get(&id).iter().flat_map(|target| target.backlogs.spans(1)).collect()
    }

    pub(crate) fn backlogs_to_save(&self) -> Vec<(TargetId, TenantSpan)> {
        let all = self.targets.iter();
        all.flat_map(|(id, of)| of.backlogs.spans(usize::MAX).map(|span| (*id, span))).collect()
    }

    /// Whether the time spans that have yet to be forwarded have changed, and have to be written to
    /// disk before a write is acknowledged.
    pub(crate) const fn needs_saving(&self) -> bool {
        self.changes != self.saved
    }

    /// The time spans that have yet to be forwarded to each target, which must be saved on disk,
    /// and their version for [`Self::set_saved`].
    pub(crate) fn to_save(&self) -> (Vec<TargetSpan>, u64) {
        let all = self.targets.iter();
        let spans = all.flat_map(|(id, target)| target.recorded.iter().map(|span| (*id, span)));
        (spans.collect(), self.changes)
    }

    pub(crate) const fn set_saved(&mut self, saved: u64) {
        debug_assert!(self.saved <= saved && saved <= self.changes, "versions are saved in order");
        self.saved = saved;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_testing::Random;

    const SECOND: i64 = 1_000_000_000;
    const NOW: i64 = 100 * HOUR_NS;

    fn opened() -> LateSamples {
        let mut late = LateSamples::default();
        late.set_targets(&[7], 10 * SECOND);
        late
    }

    fn includes(sets: &[SampleSet], (hash, ts_ns): (u32, i64)) -> bool {
        let of_series = sets.iter().flat_map(|set| &set.series).filter(|one| one.0 == hash);
        let mut all = of_series.map(|one| one.1).chain(sets.iter().filter_map(|set| set.every));
        all.any(|(first_ns, last_ns)| (first_ns..=last_ns).contains(&ts_ns))
    }

    #[test]
    fn windows_that_a_corrected_clock_opens_again_are_noted() {
        let mut late = opened();
        late.close(NOW, NOW + 20 * SECOND);
        late.close(NOW + 20 * SECOND, NOW + 21 * SECOND);
        assert_eq!(late.take(7, 1, i64::MAX), []);

        late.close(NOW, NOW + SECOND);
        assert_eq!(late.closed_ns(), Some(NOW + SECOND));
        assert!(includes(&late.take(7, 2, i64::MAX), (1, NOW + 17 * SECOND)));
    }

    #[test]
    fn a_sample_stays_noted_until_a_job_that_took_it_has_sent_it() {
        let mut random = Random::new("a_sample_stays_noted");
        let mut late = opened();
        let mut taken = Vec::new();
        let mut new = Vec::new();
        let mut job = 0;

        for _ in 0..3000 {
            let ts_ns = NOW - i64::from(random.below(10_000_u32)) * SECOND;
            match random.below(10_u32) {
                0 => {
                    job += 1;
                    taken.append(&mut new);
                    let sets = late.take(7, job, ts_ns);
                    assert!(taken.iter().all(|one| includes(&sets, *one) == (one.1 < ts_ns)));
                }
                1 => {
                    late.drop_sent(7, job, ts_ns, NOW);
                    taken.retain(|one: &(u32, i64)| one.1 >= ts_ns);
                }
                2 => late.drop_sent(7, job - 1, NOW, NOW),
                3 => {
                    let (spans, _) = std::mem::replace(&mut late, opened()).to_save();
                    late.restore(&spans, (0, NOW));
                    new.append(&mut taken);
                }
                _ => {
                    let hash = random.below(5_u32);
                    late.note(hash, ts_ns, NOW);
                    new.push((hash, ts_ns));
                }
            }
        }

        late.take(7, 0, NOW);
        late.drop_sent(7, 0, NOW + 1, NOW);
        assert_eq!((late.to_save().0, late.targets[&7].taken.room), (vec![], SERIES_MAX));
    }

    #[test]
    fn series_beyond_the_limit_stand_for_all() {
        let mut notes = LateNotes { room: 1, ..LateNotes::default() };
        for (hash, ts_ns) in [(1, 5), (2, 6), (1, 9), (3, 7)] {
            notes.add(Some(hash), (ts_ns, ts_ns));
        }
        let wanted = SampleSet { every: Some((6, 7)), series: vec![(1, (5, 9))] };
        assert_eq!(notes.sets_before(10).collect::<Vec<_>>(), [wanted]);
    }
}
