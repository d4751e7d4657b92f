//! The intervals that one core of an owner aggregates, and what it tells other owners about them.
//!
//! Invariants: a value counts once, and only in the interval that its receiver has assigned. A
//! late one is rejected rather than moved, since another owner may have stored it already.

use super::owners::{PARTITIONS, partition_of};
use super::sinks::{LocalSink, Route, RoutingSink, Settings};
use m3_aggregator::untimed::Untimed;
use m3_coordinator::rpc::{GetStatsdStatus, PartitionStatus, StatsdChunk};
use m3_formats::statsd::{Sink, Values};
use m3_metric::wire::WireError;
use m3_metric::{RejectedSamples, Span};
use std::collections::BTreeMap;

/// How long after its end an interval still takes values.
pub(super) const GRACE: Span = Span::from_s(2);
/// How long after its end an interval can be opened, and is retried if it cannot be stored.
pub(super) const AGE_MAX: Span = Span::from_s(30);
/// How far ahead of this node's clock an interval may begin.
const AHEAD_MAX: Span = Span::from_s(10);
/// The most intervals of a stream that take values at a time.
const OPEN_MAX: usize = 64;

/// Why an owner rejects a chunk of values.
#[derive(Debug, thiserror::Error)]
enum ChunkError {
    #[error(
        "StatsD values reached their owners more than {GRACE} after their interval: see that the \
         nodes are not overloaded, and synchronize their clocks (NTP)"
    )]
    Late,
    #[error(
        "a node's clock is more than {AHEAD_MAX} ahead of that of a StatsD metric's owner: \
         synchronize them (NTP)"
    )]
    Early,
    #[error("{OPEN_MAX} StatsD intervals wait to be stored; see that storage accepts writes")]
    Backlog,
    #[error(transparent)]
    Malformed(#[from] WireError),
}

/// The values of one interval.
struct Interval {
    untimed: Untimed,
    /// The number of values of each partition.
    values: Vec<u64>,
    /// When it closes. One that is opened late still gets the values of all receivers.
    due_ns: i64,
}

/// Counts the values of each partition on their way into an interval.
struct Counting<'a> {
    sink: LocalSink<'a>,
    values: &'a mut [u64],
}

impl Route for Counting<'_> {
    fn sink(&mut self, id: &[u8]) -> &mut dyn Sink {
        self.values[partition_of(id)] += 1;
        &mut self.sink
    }
}

/// One core's intervals of a stream. Receivers with different intervals share those that end at
/// the same time, and continue the same totals.
pub(super) struct Intervals {
    /// Those of the last receiver.
    pub settings: Settings,
    /// By their ends.
    open: BTreeMap<i64, Interval>,
    /// The end of the last interval that was closed.
    pub closed_ns: i64,
    /// Whether that interval is still to be stored for some partition.
    pub is_settling: bool,
    /// The status of each partition in that interval.
    pub partitions: Vec<PartitionStatus>,
}

impl Intervals {
    pub(super) fn new(settings: Settings) -> Self {
        let open = BTreeMap::new();
        let partitions = vec![PartitionStatus::default(); PARTITIONS];
        Self { settings, open, closed_ns: i64::MIN, is_settling: false, partitions }
    }

    /// Aggregates a chunk. A count of `u64::MAX` rejects all of it.
    pub(super) fn add(&mut self, chunk: &StatsdChunk, now_ns: i64) -> RejectedSamples {
        self.try_add(chunk, now_ns)
            .unwrap_or_else(|why| RejectedSamples { count: u64::MAX, last: Some(why.to_string()) })
    }

    fn try_add(&mut self, chunk: &StatsdChunk, now_ns: i64) -> Result<RejectedSamples, ChunkError> {
        let end_ns = chunk.end_ns;
        if !self.open.contains_key(&end_ns) {
            if end_ns <= self.closed_ns.max(now_ns - AGE_MAX.0) {
                return Err(ChunkError::Late);
            } else if end_ns > now_ns + AHEAD_MAX.0 + self.settings.interval.0 {
                return Err(ChunkError::Early);
            } else if self.open.len() >= OPEN_MAX {
                return Err(ChunkError::Backlog);
            }

            let values = vec![0; PARTITIONS];
            let due_ns = end_ns.max(now_ns) + GRACE.0;
            self.open.insert(end_ns, Interval { untimed: self.settings.untimed(), values, due_ns });
        }

        let Interval { untimed, values, .. } = self.open.get_mut(&end_ns).expect("it is open");
        let mut counting = RoutingSink(Counting { sink: LocalSink::new(untimed), values });
        Values::give_encoded(&chunk.values, &mut counting)?;
        Ok(counting.0.sink.rejected)
    }

    /// The end of the first open interval, and when it closes.
    pub(super) fn first_open(&self) -> Option<(i64, i64)> {
        self.open.first_key_value().map(|(end_ns, interval)| (*end_ns, interval.due_ns))
    }

    /// The end of the next interval in which idle metrics repeat their values, and when it closes.
    pub(super) fn next_repeat(&self, now_ns: i64) -> (i64, i64) {
        let end_ns = end_of(self.closed_ns.max(now_ns - AGE_MAX.0), self.settings.interval);
        (end_ns, end_ns + GRACE.0)
    }

    /// Takes no more values for the interval that ends at `end_ns`, and returns those that it has.
    pub(super) fn close(&mut self, end_ns: i64) -> Untimed {
        let interval = self.open.remove(&end_ns);
        for (partition, status) in self.partitions.iter_mut().enumerate() {
            status.values = interval.as_ref().map_or(0, |interval| interval.values[partition]);
        }
        self.closed_ns = end_ns;
        self.is_settling = true;
        interval.map_or_else(|| self.settings.untimed(), |interval| interval.untimed)
    }

    /// Whether an earlier interval is still to be stored, and the status of each partition.
    pub(super) fn status(&self, request: &GetStatsdStatus) -> (bool, Vec<PartitionStatus>) {
        let end_ns = request.end_ns;
        let open = self.open.get(&end_ns);
        let will_close =
            end_ns > self.closed_ns && (open.is_some() || end_ns % self.settings.interval.0 == 0);

        let of = |partition: &u8| {
            let status = self.partitions[usize::from(*partition)];
            if self.is_settling && end_ns == self.closed_ns {
                return status;
            }

            PartitionStatus {
                is_writing: false,
                values: open.map_or(0, |open| open.values[usize::from(*partition)]),
                series: if will_close { status.series } else { 0 },
                ..status
            }
        };

        let is_behind = (self.is_settling && self.closed_ns < end_ns)
            || self.first_open().is_some_and(|(first_ns, _)| first_ns < end_ns);
        (is_behind, request.partitions.iter().map(of).collect())
    }
}

/// The end of the interval that contains `time_ns`.
pub(super) const fn end_of(time_ns: i64, interval: Span) -> i64 {
    time_ns.saturating_sub(time_ns.rem_euclid(interval.0)).saturating_add(interval.0)
}
