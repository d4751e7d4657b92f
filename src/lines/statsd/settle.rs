//! Settles a closed interval: polls the other owners until each partition is stored by one of them.
//!
//! All owners compute the samples. The chosen one (`choice`) continues its totals from memory if it
//! stored the interval before, and otherwise from storage. So a takeover shows neither a reset nor
//! a jump. It also leaves alone what storage has already, since it may have missed values.

use super::choice::{Ballot, Report, Step};
use super::intervals::{AGE_MAX, GRACE, Intervals};
use super::owners::{Owners, PARTITIONS, Slot, partition_of};
use super::sinks::{METRICS_PER_BATCH, Settings, add};
use crate::lines::LineStore;
use m3_aggregator::untimed::{MetricSamples, Untimed, ValueError};
use m3_coordinator::message::windows::WindowsError;
use m3_coordinator::rpc::{self, GetStatsdStatus};
use m3_io::time::{self, Monotonic};
use m3_io::{Pass, spawn_join, yield_now};
use m3_metric::fetch::StorageRestriction;
use m3_metric::{Labels, Span, Timestamp, WriteBatch, WriteOutcome, is_stale};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(100);
/// Less than the shortest interval, so that a stalled owner does not make the others fall behind.
const RESPONSE_WITHIN: Duration = Duration::from_millis(700);
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// An owner takes part in the intervals that begin this long after it lost a partition, since
/// nodes adopt a placement at different times.
const HANDOVER: Span = Span::from_s(10);
/// How far back the total of timestamped increments is looked for.
const TIMESTAMPED_WITHIN: Span = Span::from_s(86_400);
/// The series that are read at once: first for a few intervals, then for as long as they are kept.
const NEAR_SERIES_AT_ONCE: usize = 512;
const FAR_SERIES_AT_ONCE: usize = 64;
const NEAR_INTERVALS: i64 = 3;
const SERIES_PER_WRITE: usize = 10_000;

/// The samples of each partition that is not settled yet.
type Pending = BTreeMap<usize, Vec<MetricSamples>>;
/// The other owners of each partition, and what they report.
type Reports = BTreeMap<usize, Vec<(Arc<str>, Report)>>;

/// Stores the intervals of one stream.
pub(super) struct StreamWriter {
    owners: Rc<Owners>,
    store: Rc<LineStore>,
    storage: Option<StorageRestriction>,
    intervals: Rc<RefCell<Intervals>>,
    /// Totals and gauges.
    kept: Untimed,
    /// Since when some owners have not responded.
    silent: BTreeMap<Arc<str>, Monotonic>,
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
        let (kept, storage) =
            (settings.untimed(), settings.stream.policy.map(StorageRestriction::Aggregated));
        Self { owners, store, storage, intervals, kept, silent: BTreeMap::new(), pass }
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
    pub(super) async fn settle(&mut self, end_ns: i64) {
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
            let reports = self.poll(&mut pending, begin_ns..end_ns).await;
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

    /// The samples of an interval by partition.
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

    /// Asks the other owners of the pending partitions. Removes the partitions that are not this
    /// node's to store.
    async fn poll(&mut self, pending: &mut Pending, interval: Range<i64>) -> Reports {
        let (mut reports, mut asked) = (Reports::new(), BTreeMap::<Slot, Vec<u8>>::new());
        pending.retain(|partition, _| {
            let mut nodes = self.owners.nodes(*partition, interval.start - HANDOVER.0);
            let is_owner = nodes.contains(&self.owners.me);
            nodes.retain(|node| *node != self.owners.me);
            if !is_owner || (self.pass.gate().is_closed() && !nodes.is_empty()) {
                let values = self.give_up(*partition);
                if !is_owner && values > 0 {
                    let why = "a node sends StatsD values by a stale placement; see that all \
                        nodes reach etcd";
                    self.store.lose(values, why);
                }
                return false;
            }
            for slot in nodes.iter().filter_map(|node| self.owners.slot(node, *partition)) {
                asked.entry(slot).or_default().extend(u8::try_from(*partition));
            }
            let unknown = |node| (node, Report::Silent { since: Duration::ZERO, is_up: false });
            reports.insert(*partition, nodes.into_iter().map(unknown).collect());
            true
        });
        let stream = self.intervals.borrow().settings.stream;
        let (end_ns, begun) = (interval.end, time::now());
        let calls = asked.into_iter().map(|(slot, partitions)| {
            let owners = Rc::clone(&self.owners);
            spawn_join(async move {
                let request = GetStatsdStatus { stream, end_ns, partitions: partitions.clone() };
                let to = owners.address(&slot)?;
                let status = rpc::call(&owners.links, to, request, RESPONSE_WITHIN).await.ok()?;
                Some((slot.node, partitions, status))
            })
        });
        for call in calls.collect::<Vec<_>>() {
            let Some((node, partitions, response)) = call.await else { continue };
            for (partition, status) in partitions.into_iter().zip(response.partitions) {
                let others = reports.get_mut(&usize::from(partition)).into_iter().flatten();
                for (_, report) in others.filter(|(other, _)| *other == node) {
                    *report = Report::Status { status, is_behind: response.is_behind };
                }
            }
        }
        self.time_silence(&mut reports, begun);
        reports
    }

    /// Fills in for how long the owners that did not respond to the poll at `begun` have not.
    fn time_silence(&mut self, reports: &mut Reports, begun: Monotonic) {
        let mut is_silent = BTreeMap::new();
        for (node, report) in reports.values_mut().flatten() {
            let has_failed = is_silent.entry(Arc::clone(node)).or_insert(false);
            if let Report::Silent { since, is_up } = report {
                *has_failed = true;
                *since = begun.since(*self.silent.entry(Arc::clone(node)).or_insert(begun));
                *is_up = self.owners.links.peer(node).is_some_and(|peer| peer.is_up);
            }
        }
        self.silent.retain(|node, _| is_silent.get(node) != Some(&false));
    }

    /// Leaves the interval of a partition to others. Returns how many values it had.
    fn give_up(&self, partition: usize) -> u64 {
        let status = &mut self.intervals.borrow_mut().partitions[partition];
        (status.is_writer, status.is_writing, status.series) = (false, false, 0);
        std::mem::take(&mut status.values)
    }

    /// Removes the partitions that are stored. Returns those that this node is to store, and for
    /// each whether it takes over.
    fn choose(
        &self,
        pending: &mut Pending,
        reports: &Reports,
        interval: Range<i64>,
        begun: Monotonic,
    ) -> Vec<(usize, bool)> {
        let (mut intervals, mut chosen) = (self.intervals.borrow_mut(), Vec::new());
        let overdue = Duration::from_nanos(self.overdue(interval.end).0.unsigned_abs());
        for (partition, others) in reports {
            let own = &mut intervals.partitions[*partition];
            let ballot = Ballot {
                partition: *partition as u32,
                me: &self.owners.me,
                own: *own,
                others,
                begin_ns: interval.start,
                end_ns: interval.end,
                waited: time::now().since(begun),
                overdue,
            };
            match ballot.step() {
                Step::Wait => {}
                Step::Skip(stored_ns) => {
                    (own.stored_ns, own.is_writer) = (stored_ns, false);
                    pending.remove(partition);
                }
                step => {
                    own.is_writing = true;
                    chosen.push((*partition, step == Step::TakeOver));
                }
            }
        }
        chosen
    }

    /// Stores the chosen partitions. They stay pending if storage cannot be read.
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
                Row { partition: *partition, samples, is_unknown, is_stored: false }
            }));
        }
        if let Err(why) = self.read_totals(&mut rows, interval.end).await {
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
            self.write(some, &interval).await;
        }
        let mut intervals = self.intervals.borrow_mut();
        let stored_ns = intervals.closed_ns;
        for (partition, _) in chosen {
            let status = &mut intervals.partitions[*partition];
            (status.stored_ns, status.is_writer, status.is_writing) = (stored_ns, true, false);
        }
        // Another owner has stored these, and its totals count.
        for row in rows.iter().filter(|row| row.is_stored) {
            intervals.partitions[row.partition].is_writer = false;
        }
    }

    /// Continues the unknown rows from their last values in storage, and marks those that storage
    /// has already.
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
                let rewriter = &self.store.coordinator.writer.rewriter;
                // A total that relabeling drops now may have been stored before the rules changed.
                let stored_as = |sent: &Labels| rewriter.stored_as(sent).unwrap_or(sent.clone());
                let labels: Vec<_> =
                    some.iter().map(|row| stored_as(&row.samples.labels)).collect();
                let from_ns = some.iter().map(|row| since_ns(&row.samples)).fold(end_ns, i64::min);
                let now_ns = self.store.coordinator.now_ns();
                let until_ns = some.iter().map(|row| row.samples.first_ns()).fold(now_ns, i64::max);
                let windows = &self.store.coordinator.windows;
                let read =
                    windows.written_values(self.storage.as_ref(), &labels, (from_ns, until_ns));
                let stored = read.await?;
                for (row, labels) in some.iter_mut().zip(&labels) {
                    let Some(points) = stored.get(labels) else { continue };
                    row.continue_from(points, &mut self.kept);
                }
            }
            unknown.retain(|row| row.is_unknown && row.samples.has_base());
        }
        Ok(())
    }

    /// Writes rows, and retries while too few replicas accept them.
    async fn write(&self, rows: &[Row], interval: &Range<i64>) {
        loop {
            let mut batch = WriteBatch::default();
            for row in rows.iter().filter(|row| !row.is_stored) {
                let mut append = add(&mut batch);
                for (time_ns, value) in row.samples.samples(interval.start) {
                    append(&row.samples.labels, time_ns, value);
                }
            }
            let count = batch.samples.len() as u64;
            if count == 0 {
                return;
            }
            let outcome = self.store.write(self.storage.as_ref(), &mut batch).await;
            let is_transient = |of: &WriteOutcome| of.unavailable.count + of.retryable.count > 0;
            if !outcome.as_ref().is_ok_and(is_transient) || !self.may_retry(interval.end) {
                return self.store.lose_unwritten(count, outcome);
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
}

impl Row {
    fn order(&self) -> (bool, &[u8]) {
        (self.samples.is_timestamped(), self.samples.labels.as_bytes())
    }

    /// Takes in the stored samples of the series, whose times are in milliseconds.
    fn continue_from(&mut self, points: &[(i64, f64)], kept: &mut Untimed) {
        let first_ms = Timestamp(self.samples.first_ns()).to_ms();
        let (before, after) = points.split_at(points.partition_point(|(ms, _)| *ms < first_ms));
        if let Some((_, value)) = before.iter().rfind(|(_, value)| !is_stale(*value)) {
            kept.rebase(&mut self.samples, *value);
            self.is_unknown = false;
        }
        // Timestamped values may come out of order, and then replace stored samples.
        if !after.is_empty() && !self.samples.is_timestamped() {
            (self.is_stored, self.is_unknown) = (true, false);
        }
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
