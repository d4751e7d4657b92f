//! Stores a closed interval: polls the other owners until each partition is stored by one of them.
//!
//! All owners compute the samples. The chosen one (`choice`) continues its totals from memory if it
//! stored the interval before, and otherwise from storage. So a takeover shows neither a reset nor
//! a jump. It also leaves alone what storage has already, since it may have missed values.
//!
//! Two owners that store a contested interval may have different totals, and storage keeps the last
//! write of each sample. So each reads the totals back after its write, and lowers those that
//! exceed a later one. The owner that writes last sees the samples of both.
//!
//! An owner can die when only a minority of the replicas has its write. Its successor does not see
//! that sample, but a repair spreads it later. Two rules keep it from exceeding later totals. A
//! total is written only after a quorum has the sample of one interval earlier, so an unseen sample
//! directly follows the last one that can be read. And a successor overwrites that time with the
//! total from which it continues.

use super::choice::{Ballot, Step};
use super::intervals::{AGE_MAX, GRACE, Intervals, end_of};
use super::owners::{Owners, PARTITIONS, partition_of};
use super::poll::{HANDOVER, Poller, Reports};
use super::sinks::{METRICS_PER_BATCH, Settings, add};
use crate::LineStore;
use m3_aggregator::untimed::{MetricSamples, Untimed, ValueError, lower_to_later};
use m3_coordinator::CoordinatorError;
use m3_coordinator::message::windows::WindowsError;
use m3_io::time::{self, Monotonic};
use m3_io::{Pass, yield_now};
use m3_metric::fetch::StorageRestriction;
use m3_metric::{Labels, Span, Timestamp, WriteBatch, WriteOutcome, is_stale};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(100);
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// How often totals are lowered after one interval. The other owner may be lowering them too.
const CORRECTIONS_MAX: usize = 3;
/// How far back the total of timestamped increments is looked for.
const TIMESTAMPED_WITHIN: Span = Span::from_s(86_400);
/// The series that are read at once: first for a few intervals, then for as long as they are kept.
const NEAR_SERIES_AT_ONCE: usize = 512;
const FAR_SERIES_AT_ONCE: usize = 64;
const NEAR_INTERVALS: i64 = 3;
const SERIES_PER_WRITE: usize = 10_000;

/// The samples of each partition that is not stored yet.
type Pending = BTreeMap<usize, Vec<MetricSamples>>;
/// The labels as they were sent, a time and a value.
type Point<'a> = (&'a Labels, i64, f64);

/// Stores the intervals of one stream.
pub(super) struct StreamWriter {
    owners: Rc<Owners>,
    store: Rc<LineStore>,
    storage: Option<StorageRestriction>,
    intervals: Rc<RefCell<Intervals>>,
    /// Totals and gauges.
    kept: Untimed,
    poller: Poller,
    /// The partitions whose last interval here was contested, so storage may have other totals.
    contested: BTreeSet<usize>,
    /// Its gate closes at shutdown.
    pass: Pass,
}

impl StreamWriter {
    pub(super) fn new(
        owners: Rc<Owners>,
        store: Rc<LineStore>,
        intervals: Rc<RefCell<Intervals>>,
        pass: Pass,
    ) -> Self {
        let settings = intervals.borrow().settings;
        Self {
            poller: Poller::new(Rc::clone(&owners), settings.stream),
            owners,
            store,
            storage: settings.stream.policy.map(StorageRestriction::Aggregated),
            intervals,
            kept: settings.untimed(),
            contested: BTreeSet::new(),
            pass,
        }
    }

    pub(super) fn has_metrics(&self) -> bool {
        !self.kept.is_empty()
    }

    /// How long ago an interval should have been stored.
    fn overdue(&self, end_ns: i64) -> Span {
        Span(self.store.coordinator.now_ns().saturating_sub(end_ns + GRACE.0).max(0))
    }

    fn may_retry(&self, end_ns: i64) -> bool {
        self.overdue(end_ns) < AGE_MAX && !self.pass.gate().is_closed()
    }

    /// Closes the interval that ends at `end_ns`, and returns when it is stored or given up.
    pub(super) async fn store_interval(&mut self, end_ns: i64) {
        let (begin_ns, interval) = {
            let mut intervals = self.intervals.borrow_mut();
            self.kept.set_idle(intervals.settings.idle);
            (
                (end_ns - intervals.settings.interval.0).max(intervals.closed_ns),
                intervals.close(end_ns),
            )
        };

        // A stopping node stores a partial interval at the present time, and may continue it later.
        let time_ns = end_ns.min(self.store.coordinator.now_ns()).max(begin_ns + 1);
        let mut pending = self.compute(interval, time_ns).await;
        let mut series = vec![0; PARTITIONS];
        pending.iter().for_each(|(partition, all)| series[*partition] = all.len() as u64);

        let begun = time::now();
        loop {
            self.leave_to_others(&mut pending, begin_ns);
            let reports = self.poller.poll(pending.keys().copied(), &(begin_ns..end_ns)).await;
            let chosen = self.choose(&mut pending, &reports, begin_ns..end_ns, begun);
            if !chosen.is_empty() {
                self.store_chosen(&mut pending, &chosen, begin_ns..time_ns).await;
            }
            if pending.is_empty() {
                break;
            }

            time::sleep(POLL_EVERY).await;
        }

        let mut intervals = self.intervals.borrow_mut();
        intervals.is_settling = false;
        intervals.partitions.iter_mut().zip(series).for_each(|(of, series)| of.series = series);
    }

    /// Turns the StatsD values of a closed `interval` into samples, and adds its increments to the
    /// running totals. The samples are grouped by partition, which is a hash of the metric's
    /// labels.
    async fn compute(&mut self, mut interval: Untimed, time_ns: i64) -> Pending {
        let mut pending = Pending::new();
        let mut each =
            |id: &Labels, of| pending.entry(partition_of(id.as_bytes())).or_default().push(of);
        let reject = |why: ValueError| self.store.lose(1, &why.to_string());
        let kept = &mut self.kept;
        in_steps(|step| kept.adopt(&interval, step, reject)).await;
        in_steps(|step| kept.close((&mut interval, time_ns), step, reject, &mut each)).await;
        in_steps(|step| interval.close_timers(time_ns, step, &mut each)).await;
        pending
    }

    /// Removes from `pending` the partitions (groups of metrics) that this node must not store:
    /// those that it does not own, and, at shutdown, those that have another owner to store them.
    fn leave_to_others(&self, pending: &mut Pending, begin_ns: i64) {
        pending.retain(|partition, _| {
            let nodes = self.owners.nodes(*partition, begin_ns - HANDOVER.0);
            let is_owner = nodes.contains(&self.owners.me);
            if is_owner && (nodes.len() == 1 || !self.pass.gate().is_closed()) {
                return true;
            }

            let values = self.give_up(*partition);
            if !is_owner && values > 0 {
                let why = "a node sends StatsD values by a stale placement; see that all nodes \
                    reach etcd";
                self.store.lose(values, why);
            }
            false
        });
    }

    /// Records that this node will not store the closed interval of a partition (a group of
    /// metrics), so that another node that aggregates it can. Returns how many StatsD values this
    /// node had for it.
    fn give_up(&self, partition: usize) -> u64 {
        let status = &mut self.intervals.borrow_mut().partitions[partition];
        status.is_writer = false;
        status.is_writing = false;
        status.series = 0;
        std::mem::take(&mut status.values)
    }

    /// Decides from the other nodes' `reports` which partitions (groups of metrics) this node
    /// stores now. Removes from `pending` those whose `interval` is stored already.
    ///
    /// Each returned partition comes with whether this node takes it over. Its running totals must
    /// then be read from storage, since another node may have written different ones.
    fn choose(
        &mut self,
        pending: &mut Pending,
        reports: &Reports,
        interval: Range<i64>,
        begun: Monotonic,
    ) -> Vec<(usize, bool)> {
        let mut chosen = Vec::new();
        for partition in reports.keys() {
            let ballot = self.ballot(*partition, reports, &interval, begun);
            let step = ballot.step();
            let is_contested = ballot.is_contested();

            let own = &mut self.intervals.borrow_mut().partitions[*partition];
            match step {
                Step::Wait => {}
                Step::Skip(stored_ns) => {
                    own.stored_ns = stored_ns;
                    own.is_writer = false;
                    pending.remove(partition);
                }
                Step::Continue | Step::TakeOver => {
                    own.is_writing = true;
                    let was_contested = self.contested.remove(partition);
                    self.contested.extend(is_contested.then_some(*partition));
                    chosen.push((*partition, step == Step::TakeOver || was_contested));
                }
            }
        }
        chosen
    }

    /// Collects the facts that decide which of the nodes that aggregate a partition (a group of
    /// metrics) stores its `interval`. This node has been waiting for the others since `begun`.
    fn ballot<'a>(
        &'a self,
        partition: usize,
        reports: &'a Reports,
        interval: &Range<i64>,
        begun: Monotonic,
    ) -> Ballot<'a> {
        Ballot {
            partition: partition as u32,
            me: &self.owners.me,
            own: self.intervals.borrow().partitions[partition],
            others: &reports[&partition],
            begin_ns: interval.start,
            end_ns: interval.end,
            waited: time::now().since(begun),
            overdue: Duration::from_nanos(self.overdue(interval.end).0.unsigned_abs()),
        }
    }

    /// Stores the partitions (groups of metrics) that [`Self::choose`] has returned. If their
    /// earlier totals cannot be read, they stay `pending`, or count as lost once it is too late to
    /// retry.
    async fn store_chosen(
        &mut self,
        pending: &mut Pending,
        chosen: &[(usize, bool)],
        interval: Range<i64>,
    ) {
        let mut rows = Vec::new();
        for (partition, takes_over) in chosen {
            let all = pending.remove(partition).into_iter().flatten();
            rows.extend(all.map(|samples| {
                let is_unknown = *takes_over || samples.lacks_base();
                Row { partition: *partition, samples, is_unknown, is_stored: false, base: None }
            }));
        }
        if let Err(why) = self.read_totals(&mut rows, interval.end).await {
            // Mark the partitions that this node is taking over as contested, so that the next
            // attempt also reads their totals from storage.
            let unread = chosen.iter().filter(|(_, takes_over)| *takes_over);
            self.contested.extend(unread.map(|(partition, _)| partition));
            if self.may_retry(interval.end) {
                for Row { partition, samples, .. } in rows {
                    pending.entry(partition).or_default().push(samples);
                    self.intervals.borrow_mut().partitions[partition].is_writing = false;
                }
                return time::sleep(RETRY_AFTER).await;
            }
            let values = chosen.iter().map(|(partition, _)| self.give_up(*partition)).sum();
            return self.store.lose(values, &format!("StatsD totals cannot be read: {why}"));
        }

        for some in rows.chunks(SERIES_PER_WRITE) {
            self.write_rows(some, &interval).await;
        }

        let stored_ns = self.intervals.borrow().closed_ns;
        self.find_contested(chosen, interval.start..stored_ns).await;
        let contested = rows.iter().filter(|row| self.contested.contains(&row.partition));
        let totals = contested.map(|row| &row.samples).filter(|of| of.is_total());
        let mut totals = Vec::from_iter(totals.map(|of| &of.labels));
        totals.sort();
        for some in totals.chunks(NEAR_SERIES_AT_ONCE) {
            self.correct(some, &interval).await;
        }

        let mut intervals = self.intervals.borrow_mut();
        for (partition, _) in chosen {
            let status = &mut intervals.partitions[*partition];
            status.stored_ns = stored_ns;
            status.is_writer = true;
            status.is_writing = false;
        }
        // Another node had already stored these rows, perhaps with different totals. Give up the
        // writer's role, so that this node does not continue from the totals in its memory.
        for row in rows.iter().filter(|row| row.is_stored) {
            intervals.partitions[row.partition].is_writer = false;
        }
    }

    /// Writes the rows that are not stored yet. A counter's totals from before this interval's
    /// increments are written first, so that a quorum has them before any replica has a higher
    /// total.
    async fn write_rows(&self, rows: &[Row], interval: &Range<i64>) {
        let length = self.intervals.borrow().settings.interval;
        let mut bases = Vec::new();
        let mut points = Vec::new();
        for row in rows.iter().filter(|row| !row.is_stored) {
            let of = &row.samples;
            for (time_ns, value) in
                row.gap(interval.start, length).chain(of.samples(interval.start))
            {
                let is_base = of.is_total() && time_ns <= interval.start;
                let write = if is_base { &mut bases } else { &mut points };
                write.push((&of.labels, time_ns, value));
            }
        }

        // These samples contain no increments, so nothing is lost if a namespace rejects them as
        // too old. If storage is down, the next write fails too, and is counted.
        let _ = self.try_write(&bases, interval.end).await;
        self.write(&points, interval.end).await;
    }

    /// After a write, asks the other nodes that aggregate the `chosen` partitions whether they may
    /// have stored them too. Marks such partitions as contested, so that their totals are checked.
    async fn find_contested(&mut self, chosen: &[(usize, bool)], interval: Range<i64>) {
        let partitions = chosen.iter().map(|(partition, _)| *partition);
        let uncontested = partitions.filter(|partition| !self.contested.contains(partition));
        let reports = self.poller.poll(uncontested, &interval).await;
        for partition in reports.keys() {
            if self.ballot(*partition, &reports, &interval, time::now()).is_contested() {
                self.contested.insert(*partition);
            }
        }
    }

    /// Lowers each stored sample of the counters `totals` that exceeds a later sample to that later
    /// value. Two nodes may have stored different totals, and a decrease would look like a counter
    /// reset.
    async fn correct(&self, totals: &[&Labels], interval: &Range<i64>) {
        let Settings { interval: length, idle, .. } = self.intervals.borrow().settings;
        let near_ns = length.0 * NEAR_INTERVALS;
        // `read_totals` looks back `idle.max(near_ns)` for a total to continue. If it finds none,
        // the total restarts with a zero one interval before its first value. So after a gap of
        // `expiry`, a lower sample may be a restart and not a conflict.
        let expiry = Span(idle.0.max(near_ns) - length.0);
        let from_ns = interval.end.saturating_sub(AGE_MAX.0.max(near_ns));

        let mut corrections = 0;
        while corrections < CORRECTIONS_MAX {
            let until_ns = self.store.coordinator.now_ns().saturating_add(GRACE.0);
            let stored = match self.read(totals, (from_ns, until_ns)).await {
                Ok(stored) => stored,
                Err(_) if self.may_retry(interval.end) => {
                    time::sleep(RETRY_AFTER).await;
                    continue;
                }
                Err(why) => return tracing::warn!(%why, "StatsD totals cannot be checked"),
            };

            let mut lowered = Vec::new();
            for (labels, points) in totals.iter().zip(&stored) {
                let all = lower_to_later(points, expiry).into_iter();
                lowered.extend(all.map(|(time_ns, value)| (*labels, time_ns, value)));
            }
            if lowered.is_empty() {
                return;
            }
            let why = "owners that do not reach each other have stored different StatsD totals, \
                and the lower ones count; check the network between the nodes";
            self.store.lose(lowered.len() as u64, why);
            self.write(&lowered, interval.end).await;
            corrections += 1;
        }
    }

    /// Looks up in storage the rows marked `is_unknown`, whose previous values this node cannot
    /// take from memory. Each continues from its last stored value, or is marked if its interval is
    /// stored already.
    async fn read_totals(&mut self, rows: &mut [Row], end_ns: i64) -> Result<(), WindowsError> {
        let Settings { interval, idle, .. } = self.intervals.borrow().settings;
        let near = Span(interval.0 * NEAR_INTERVALS);
        let mut unknown: Vec<&mut Row> = rows.iter_mut().filter(|row| row.is_unknown).collect();
        // Similar series next to each other make narrow selectors.
        unknown.sort_by(|a, b| a.order().cmp(&b.order()));

        for (is_far, count) in [(false, NEAR_SERIES_AT_ONCE), (true, FAR_SERIES_AT_ONCE)] {
            let since_ns = |of: &MetricSamples| {
                let far = if of.is_timestamped() { TIMESTAMPED_WITHIN } else { idle };
                of.first_ns().saturating_sub(if is_far { far.max(near).0 } else { near.0 })
            };
            for some in unknown.chunks_mut(count) {
                let labels = Vec::from_iter(some.iter().map(|row| &row.samples.labels));
                let from_ns = some.iter().map(|row| since_ns(&row.samples)).fold(end_ns, i64::min);
                let now_ns = self.store.coordinator.now_ns();
                let until_ns = some.iter().map(|row| row.samples.first_ns()).fold(now_ns, i64::max);
                let stored = self.read(&labels, (from_ns, until_ns)).await?;
                for (row, points) in some.iter_mut().zip(&stored) {
                    row.continue_from(points, &mut self.kept);
                }
            }

            unknown.retain(|row| row.is_unknown && row.samples.has_base());
        }

        Ok(())
    }

    /// The stored samples of each series, with times in milliseconds.
    async fn read(
        &self,
        sent: &[&Labels],
        range_ns: (i64, i64),
    ) -> Result<Vec<Vec<(i64, f64)>>, WindowsError> {
        let coordinator = &self.store.coordinator;
        // A total that relabeling drops now may have been stored before the rules changed.
        let stored_as = |sent: &Labels| {
            coordinator.writer.rewriter.stored_as(sent).unwrap_or_else(|| sent.clone())
        };
        let labels = Vec::from_iter(sent.iter().copied().map(stored_as));
        let stored =
            coordinator.windows.written_values(self.storage.as_ref(), &labels, range_ns).await?;
        Ok(labels.iter().map(|labels| stored.get(labels).cloned().unwrap_or_default()).collect())
    }

    /// Writes samples, and counts those that are not stored as lost.
    async fn write(&self, points: &[Point<'_>], end_ns: i64) {
        let outcome = self.try_write(points, end_ns).await;
        self.store.lose_unwritten(points.len() as u64, outcome);
    }

    /// Writes samples of the interval that ends at `end_ns`, and retries while too few replicas
    /// accept them. Returns the outcome of the last attempt.
    async fn try_write(
        &self,
        points: &[Point<'_>],
        end_ns: i64,
    ) -> Result<WriteOutcome, CoordinatorError> {
        if points.is_empty() {
            return Ok(WriteOutcome::default());
        }

        loop {
            let mut batch = WriteBatch::default();
            let mut append = add(&mut batch);
            points.iter().for_each(|(labels, time_ns, value)| append(labels, *time_ns, *value));
            drop(append);

            let outcome = self.store.write(self.storage.as_ref(), &mut batch).await;
            let is_transient = |of: &WriteOutcome| of.unavailable.count + of.retryable.count > 0;
            if !outcome.as_ref().is_ok_and(is_transient) || !self.may_retry(end_ns) {
                return outcome;
            }

            time::sleep(RETRY_AFTER).await;
        }
    }
}

/// A series that this node is to store.
struct Row {
    partition: usize,
    samples: MetricSamples,
    /// Whether it is still to be looked up in storage.
    is_unknown: bool,
    /// Whether storage has the interval already.
    is_stored: bool,
    /// The time in milliseconds and the value of the stored sample from which the series
    /// continues, if it was looked up.
    base: Option<(i64, f64)>,
}

impl Row {
    fn order(&self) -> (bool, &[u8]) {
        (self.samples.is_timestamped(), self.samples.labels.as_bytes())
    }

    /// Continues the series from the last of its stored `points` (times in milliseconds) before its
    /// new samples. Later points mean that the interval is stored already, so it is not written
    /// again.
    fn continue_from(&mut self, points: &[(i64, f64)], kept: &mut Untimed) {
        let first_ms = Timestamp(self.samples.first_ns()).to_ms();
        let (before, after) = points.split_at(points.partition_point(|(ms, _)| *ms < first_ms));
        self.base = before.iter().rfind(|(_, value)| !is_stale(*value)).copied();
        if let Some((_, value)) = self.base {
            kept.rebase(&mut self.samples, value);
            self.is_unknown = false;
        }

        // Values with the client's own timestamps are always written. They may arrive out of order,
        // so a later stored sample does not show that they are stored.
        if !after.is_empty() && !self.samples.is_timestamped() {
            self.is_stored = true;
            self.is_unknown = false;
        }
    }

    /// If a counter's stored samples end before the interval that begins at `begin_ns`, returns
    /// samples that repeat its last stored total at both ends of that gap.
    ///
    /// For example, with intervals of 10 s, storage has 100 at 0:10, and the interval begins at
    /// 0:50. Writing 100 at 0:20 replaces a higher total that a failed node may have left on a
    /// minority of the replicas. Writing 100 at 0:50 lets the next node do the same if this one
    /// fails: the sample at 1:00 is then one interval after the last readable one.
    fn gap(&self, begin_ns: i64, length: Span) -> impl Iterator<Item = (i64, f64)> {
        let base = self.base.filter(|(_, value)| self.samples.is_total() && value.is_finite());
        base.into_iter().flat_map(move |(base_ms, value)| {
            let base_ns = Timestamp::from_ms_saturating(base_ms).0;
            let next_ns = end_of(base_ns, length);
            let first = (next_ns < begin_ns).then_some((next_ns, value));
            let last = (base_ms < Timestamp(begin_ns).to_ms()).then_some((begin_ns, value));
            first.into_iter().chain(last)
        })
    }
}

/// Calls `step` with an index and a count until it returns no next index, and yields in between.
async fn in_steps(mut step: impl FnMut((usize, usize)) -> Option<usize>) {
    let mut from = 0;
    while let Some(next) = step((from, METRICS_PER_BATCH)) {
        from = next;
        yield_now().await;
    }
}
