//! The requests between the nodes that receive StatsD lines and the owners of their metrics
//! (decision 0025). Intervals are identified by their end times.

use super::messages::messages;
use m3_dbnode::message;
use m3_metric::wire::{Reader, Wire, WireError, record};
use m3_metric::{RejectedSamples, Span, StoragePolicy};
use std::sync::Arc;

messages! {
    /// Add values to their intervals. It carries the sender's settings, since the receiver may have
    /// others.
    AggregateStatsd {
        /// Identifies one core of a node in one incarnation.
        sender: u64 = 1,
        stream: StatsdStream = 2,
        interval: Span = 3,
        /// How long a metric without new values is kept.
        idle: Span = 4,
        chunks: Vec<Arc<StatsdChunk>> = 5,
        /// The core that owns the metrics; `None` for the one that receives the request.
        core: Option<u32> = 6,
    }

    StatsdRejections { by_chunk: Vec<RejectedSamples> = 1 }

    /// Return what the core has of one interval of some partitions.
    GetStatsdStatus {
        stream: StatsdStream = 1,
        end_ns: i64 = 2,
        partitions: Vec<u8> = 3,
        /// The owners to which the sender has no link.
        down: Vec<String> = 4,
        /// As in [`AggregateStatsd`].
        core: Option<u32> = 5,
    }

    StatsdStatus {
        /// Whether an earlier interval is still to be stored.
        is_behind: bool = 1,
        /// In the order of the request.
        partitions: Vec<PartitionStatus> = 2,
        /// The nodes that are down for the sender, and up for this one.
        reached: Vec<String> = 3,
    }

    #[derive(Clone, Copy, Default)]
    PartitionStatus {
        /// The last interval that is known to be stored, by whichever owner.
        stored_ns: i64 = 1,
        /// Whether this owner stored it.
        is_writer: bool = 2,
        /// Whether this owner is storing the requested interval.
        is_writing: bool = 3,
        /// How many values it has of the requested interval.
        values: u64 = 4,
        /// How many series it had in the interval before, which it may have to repeat.
        series: u64 = 5,
    }
}

/// The settings that decide what is stored where. Values are only combined if these are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StatsdStream {
    /// The aggregated namespace; `None` is the unaggregated one.
    pub policy: Option<StoragePolicy>,
    /// Whether counters are stored as totals.
    pub is_cumulative: bool,
}

record!(StatsdStream { policy, is_cumulative });

/// Values that were received together.
#[derive(Debug)]
pub struct StatsdChunk {
    /// Ascends with each chunk of a sender, so that one that is sent again counts once.
    pub number: u64,
    pub end_ns: i64,
    /// As `m3_formats::statsd::Values` encodes them.
    pub values: Vec<u8>,
}

impl Wire for StatsdChunk {
    fn write(&self, out: &mut Vec<u8>) {
        (self.number, (self.end_ns, self.values.len())).write(out);
        out.extend_from_slice(&self.values);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let (number, end_ns) = Wire::read(from)?;
        let len = from.len(1)?;
        Ok(Self { number, end_ns, values: from.take(len)?.to_vec() })
    }
}
