//! The digests by which two replicas find out where their samples differ.
//!
//! They compare a [`DigestRange`] in two steps: first one [`SampleDigest`] per shard, then, for the
//! shards that differ, one digest per series. Only series whose digests differ are transferred.

pub(crate) mod cache;
pub mod files;
pub mod state_file;

use m3_metric::wire::{Reader, Wire, WireError, record};
use m3_metric::{NamespaceId, Sample, ShardSet};
use m3_shard::ShardRange;
use m3_shard::block::{Digest, LabelsHash};
use m3_shard::runs::Runs;
use std::ops::AddAssign;
use std::sync::Arc;

/// Estimated memory that a native histogram needs while it is being stored.
const HISTOGRAM_BYTES: usize = 512;

/// A range of time in a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Period {
    pub namespace: NamespaceId,
    /// The first instant, in nanoseconds since the epoch.
    pub first_ns: i64,
    /// The last instant.
    pub last_ns: i64,
}

record!(Period { namespace, first_ns, last_ns });

impl Period {
    /// All time in a namespace.
    #[must_use]
    pub const fn all_of(namespace: NamespaceId) -> Self {
        Self { namespace, first_ns: i64::MIN, last_ns: i64::MAX }
    }

    /// The time that samples cover.
    #[must_use]
    pub fn of_samples(namespace: NamespaceId, samples: &[Sample]) -> Self {
        let widen = |(first, last): (i64, i64), sample: &Sample| {
            (first.min(sample.timestamp.0), last.max(sample.timestamp.0))
        };
        let (first_ns, last_ns) = samples.iter().fold((i64::MAX, i64::MIN), widen);
        Self { namespace, first_ns, last_ns }
    }

    /// The intersection of two periods, if any.
    #[must_use]
    pub fn within(self, other: Self) -> Option<Self> {
        let first_ns = self.first_ns.max(other.first_ns);
        let last_ns = self.last_ns.min(other.last_ns);
        let is_any = self.namespace == other.namespace && first_ns <= last_ns;
        is_any.then_some(Self { first_ns, last_ns, ..self })
    }

    /// Whether the period overlaps any of `others`.
    #[must_use]
    pub fn touches(self, others: &[Self]) -> bool {
        others.iter().any(|other| self.within(*other).is_some())
    }
}

/// The samples of a period that a core has in common with a core of another replica.
#[derive(Clone, Debug)]
pub struct DigestRange {
    pub period: Period,
    /// The shards that both nodes have, or some of them.
    pub shards: Arc<ShardSet>,
    /// The other core's part of its node's series.
    pub part: ShardRange,
    /// Whether the samples that retention rules hide count too. Requests have a field of their own
    /// for it, since the encoding of a range cannot grow.
    pub with_hidden: bool,
}

impl Wire for DigestRange {
    fn write(&self, out: &mut Vec<u8>) {
        self.period.write(out);
        self.shards.write(out);
        self.part.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let (period, (shards, part)) = Wire::read(from)?;
        Ok(Self { period, shards, part, with_hidden: false })
    }
}

/// The digest, count and size of a set of samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SampleDigest {
    pub digest: Digest,
    pub samples: u64,
    /// Approximate memory needed to store the samples on another replica.
    pub bytes: u64,
}

impl SampleDigest {
    /// The digest of one series, whose runs must be settled.
    #[must_use]
    pub fn of_series(labels: &[u8], runs: &Runs) -> Self {
        // The digest's own hash would take longer for the labels than for a minute of samples.
        let name = twox_hash::XxHash64::oneshot(0, labels).to_le_bytes();
        let hash = LabelsHash::of(&name);
        let mut digest = Digest::of_series(hash, runs.times(), runs.values(), runs.histograms());
        if !runs.details().is_empty() {
            digest += Digest::of_stamps(hash, runs.times(), runs.details());
        }

        let samples = runs.times().len();
        let bytes = samples * size_of::<Sample>() + runs.histograms().len() * HISTOGRAM_BYTES;
        Self { digest, samples: samples as u64, bytes: (labels.len() + bytes) as u64 }
    }

    /// Half of the digest, which is enough to tell the series of some shards apart.
    #[must_use]
    pub const fn short(&self) -> u64 {
        self.digest.0 as u64
    }
}

impl AddAssign for SampleDigest {
    fn add_assign(&mut self, other: Self) {
        self.digest += other.digest;
        self.samples += other.samples;
        self.bytes += other.bytes;
    }
}

impl Wire for SampleDigest {
    fn write(&self, out: &mut Vec<u8>) {
        (self.short(), (self.digest.0 >> 64) as u64).write(out);
        (self.samples, self.bytes).write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let (low, high): (u64, u64) = Wire::read(from)?;
        let (samples, bytes) = Wire::read(from)?;
        Ok(Self { digest: Digest(u128::from(high) << 64 | u128::from(low)), samples, bytes })
    }
}

/// The digest of each shard that has samples, in shard order.
pub type ShardDigests = Vec<(u32, SampleDigest)>;

/// Which blocks a core has.
#[derive(Clone, Debug, Default)]
pub struct BlockList {
    /// Blocks with samples, newest first.
    pub held: Vec<Period>,
    /// Blocks with a corrupt file, and [`Period::all_of`] each namespace if the node has lost
    /// samples of unknown times.
    pub corrupt: Vec<Period>,
}

record!(BlockList { held, corrupt });
