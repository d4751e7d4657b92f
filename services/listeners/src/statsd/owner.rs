//! One core of a node that owns StatsD metrics: it aggregates the values that all receiving nodes
//! forward, and stores each interval when it ends.
//!
//! The node needs no StatsD settings of its own, since each request carries them. A *stream* is a
//! combination of a storage policy and a kind of counters. Each stream has a task that stores one
//! interval after the other, from the stream's first value until its last metric has expired.

use super::intervals::{AGE_MAX, GRACE, Intervals};
use super::owners::Owners;
use super::sinks::Settings;
use super::store::StreamWriter;
use crate::LineStore;
use m3_coordinator::rpc::{
    AggregateStatsd, GetStatsdStatus, PartitionStatus, RpcError, StatsdRejections, StatsdStatus,
    StatsdStream,
};
use m3_io::time::{self, Monotonic};
use m3_io::{Gate, Pass, race, spawn};
use m3_metric::{RejectedSamples, Span};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

/// The most streams at a time. A stream is a combination of a storage policy and the setting
/// `cumulativeCounters`.
const STREAMS_MAX: usize = 16;
const INTERVAL_NS: RangeInclusive<i64> = 1_000_000..=86_400_000_000_000;
/// How long the number of an idle sender's last chunk is remembered, to recognize duplicates. It is
/// longer than any sender retries a chunk.
const SENDER_KEPT_FOR: Duration = Duration::from_secs(120);
/// How often a stream looks for intervals that were opened while it slept.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// How long a stopping node may take to store its open intervals.
const FINISH_WITHIN: Duration = Duration::from_secs(2);

/// Why an owner rejects a request.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(
        "the nodes have more than {STREAMS_MAX} combinations of coordinator.statsd.policy and \
         cumulativeCounters; give them the same"
    )]
    TooManyStreams,
    #[error("{0} is no StatsD interval; the longest is 24h")]
    BadInterval(Span),
}

/// Aggregates the metrics that one core owns.
pub(super) struct Owner {
    owners: Rc<Owners>,
    store: Rc<LineStore>,
    streams: RefCell<BTreeMap<StatsdStream, Rc<RefCell<Intervals>>>>,
    /// The number of each sender's last chunk, and when it came.
    senders: RefCell<BTreeMap<u64, (u64, Monotonic)>>,
    /// Entered by the task of each stream; closed at shutdown.
    running: Gate,
}

impl Owner {
    pub(super) fn new(owners: Rc<Owners>, store: Rc<LineStore>) -> Self {
        Self {
            owners,
            store,
            streams: RefCell::default(),
            senders: RefCell::default(),
            running: Gate::new(),
        }
    }

    /// Adds values to their intervals.
    pub(super) fn aggregate(
        self: &Rc<Self>,
        request: &AggregateStatsd,
    ) -> Result<StatsdRejections, RpcError> {
        let AggregateStatsd { stream, interval, idle, .. } = *request;
        let settings = Settings { stream, interval, idle };
        let intervals = self.stream(settings)?;
        let mut intervals = intervals.borrow_mut();
        intervals.settings = settings;

        let now = time::now();
        let now_ns = self.store.coordinator.now_ns();
        let mut senders = self.senders.borrow_mut();
        if !senders.contains_key(&request.sender) {
            senders.retain(|_, (_, seen)| now.since(*seen) < SENDER_KEPT_FOR);
        }

        let last = senders.entry(request.sender).or_insert((0, now));
        let by_chunk = request.chunks.iter().map(|chunk| {
            if chunk.number <= last.0 {
                return RejectedSamples::default();
            }
            *last = (chunk.number, now);
            intervals.add(chunk, now_ns)
        });
        Ok(StatsdRejections { by_chunk: by_chunk.collect() })
    }

    /// The aggregation intervals of the stream in `settings`: the StatsD metrics with the same
    /// storage policy and `cumulativeCounters`. For a new stream, starts the task that stores them.
    fn stream(self: &Rc<Self>, settings: Settings) -> Result<Rc<RefCell<Intervals>>, RpcError> {
        let pass = self.running.enter().ok_or(RpcError::Stopping)?;
        if !INTERVAL_NS.contains(&settings.interval.0) {
            return Err(RpcError::handler(RequestError::BadInterval(settings.interval)));
        }

        let mut streams = self.streams.borrow_mut();
        if let Some(known) = streams.get(&settings.stream) {
            return Ok(Rc::clone(known));
        } else if streams.len() >= STREAMS_MAX {
            return Err(RpcError::handler(RequestError::TooManyStreams));
        }

        let new = Rc::new(RefCell::new(Intervals::new(settings)));
        streams.insert(settings.stream, Rc::clone(&new));
        spawn(Rc::clone(self).run(Rc::clone(&new), pass));
        Ok(new)
    }

    pub(super) fn status(&self, request: &GetStatsdStatus) -> StatsdStatus {
        let (is_behind, partitions) = match self.streams.borrow().get(&request.stream) {
            Some(intervals) => intervals.borrow().status(request),
            None => (false, vec![PartitionStatus::default(); request.partitions.len()]),
        };
        let reached = request.down.iter().filter(|node| self.owners.is_up(node)).cloned().collect();
        StatsdStatus { is_behind, partitions, reached }
    }

    /// At shutdown, stores the unfinished aggregation intervals of the StatsD metrics that only
    /// this node aggregates. The other metrics are left to the nodes that aggregate them too.
    pub(super) async fn finish(&self) {
        self.running.close();
        let _ = time::timeout(FINISH_WITHIN, self.running.drained()).await;
    }

    /// Closes and stores each aggregation interval of one stream (the StatsD metrics with the same
    /// settings) when it is due. Ends at shutdown, or once the stream is no longer in use.
    async fn run(self: Rc<Self>, intervals: Rc<RefCell<Intervals>>, pass: Pass) {
        let owners = Rc::clone(&self.owners);
        let store = Rc::clone(&self.store);
        let mut writer = StreamWriter::new(owners, store, Rc::clone(&intervals), pass);
        let mut closes_from_ns = i64::MIN;

        loop {
            let now_ns = self.store.coordinator.now_ns();
            let (open, repeat, closed_ns) = {
                let intervals = intervals.borrow();
                (intervals.first_open(), intervals.next_repeat(now_ns), intervals.closed_ns)
            };
            let is_stopping = self.running.is_closed();

            // Metrics without new values keep getting a sample per interval, but only while the
            // placement has nodes that aggregate StatsD metrics (owners). Without owners, the nodes
            // that receive the values store them in the same series themselves.
            let repeats = writer.has_metrics() && !is_stopping && self.owners.edition().is_some();
            let repeat = repeats.then_some(repeat);
            let next = open.filter(|open| repeat.is_none_or(|repeat| open.0 <= repeat.0));

            let left_ns = match next.or(repeat) {
                Some((end_ns, due_ns)) if is_stopping || due_ns.max(closes_from_ns) <= now_ns => {
                    writer.store_interval(end_ns).await;
                    continue;
                }
                Some((_, due_ns)) => due_ns.max(closes_from_ns) - now_ns,
                // The task stays for `AGE_MAX` after its last interval, since the other nodes that
                // aggregate the same metrics may still ask what it has stored.
                None if !is_stopping && closed_ns > now_ns - AGE_MAX.0 => i64::MAX,
                None => break,
            };
            let pause = Duration::from_nanos(left_ns.unsigned_abs());
            let begun = time::now();
            race(self.running.closed(), time::sleep(pause.min(CHECK_EVERY))).await;

            // If the process has stalled, the values from that time are still on their way, so
            // closing intervals is delayed. A second stall does not extend the delay, or an
            // overloaded node would never close an interval.
            if time::now().since(begun) > 3 * CHECK_EVERY && closes_from_ns < now_ns {
                closes_from_ns = self.store.coordinator.now_ns() + GRACE.0;
            }
        }

        self.streams.borrow_mut().remove(&intervals.borrow().settings.stream);
    }
}
