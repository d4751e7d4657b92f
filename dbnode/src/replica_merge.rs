//! Merging the samples of a second replica into a read.
//!
//! An acknowledged sample is on a majority of its shard's replicas, so any two of three together
//! have it. The replica that serves a read therefore fetches another replica's raw samples
//! ([`crate::request::ReadRaw`]) and merges them with its own, series by series, before evaluation.
//!
//! Of two samples with the same timestamp the higher rank wins ([`m3_shard::runs::Runs::unite`]),
//! and what either replica has deleted is left out. So the result is the same on every replica.

use crate::catalog::Source;
use m3_io::CoreId;
use m3_metric::NamespaceId;
use m3_shard::packed::PackedEntry;
use m3_shard::tombstones::Deletion;
use m3_shard::{PackedSeries, ShardMap};

/// One core's series in each requested namespace. The samples are packed, ready to be sent.
#[derive(Debug, Default)]
pub struct RawSeries {
    /// One for each source of the request, in its order.
    pub sources: Vec<RawSource>,
    /// Warnings about corrupt block files.
    pub warnings: Vec<String>,
    /// The deletions that overlap the range. All cores know the same ones, so only core 0 sends
    /// them.
    pub deletions: Vec<Deletion>,
}

/// The series of one namespace.
#[derive(Debug)]
pub struct RawSource {
    pub namespace: NamespaceId,
    /// From when on the namespace was read, in milliseconds since the epoch; the earliest time if
    /// it was read from the beginning of the range.
    pub from_ms: i64,
    pub series: PackedSeries,
}

/// Other replicas' samples for a request. All cores of a node share this, and each takes its own
/// series.
#[derive(Debug, Default)]
pub struct SecondReplica {
    responses: Vec<RawSeries>,
    /// All series, by core and namespace.
    series: Vec<SeriesLocation>,
}

/// The location of a series in a [`SecondReplica`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeriesLocation {
    core: CoreId,
    namespace: NamespaceId,
    /// The hash of the series id.
    pub(crate) hash: u32,
    response: u32,
    source: u32,
    at: usize,
}

impl SecondReplica {
    /// Combines the responses of other replicas' cores, and assigns each series to a core of this
    /// node according to `shards`.
    #[must_use]
    pub fn new(responses: Vec<RawSeries>, shards: ShardMap) -> Self {
        let mut series = Vec::new();
        for (response, raw) in (0..).zip(&responses) {
            for (source, RawSource { namespace, series: packed, .. }) in (0..).zip(&raw.sources) {
                series.extend(packed.iter().filter_map(|(at, one)| {
                    let hash = one.hash;
                    let namespace = *namespace;
                    let core = shards.local_core(shards.shard_of_hash(hash))?;
                    Some(SeriesLocation { core, namespace, hash, response, source, at })
                }));
            }
        }

        // Stable, so that the series stay in the order in which the other replica has them.
        series.sort_by_key(|location| (location.core, location.namespace));
        Self { responses, series }
    }

    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let sources = self.responses.iter().flat_map(|response| &response.sources);
        let packed: usize = sources.map(|source| source.series.as_bytes().len()).sum();
        (packed + self.series.len() * size_of::<SeriesLocation>()) as u64
    }

    /// Whether a replica has sent its samples, rather than only a digest.
    pub(crate) fn has_samples(&self) -> bool {
        self.responses.iter().any(|response| !response.sources.is_empty())
    }

    /// The other replicas' warnings about corrupt block files.
    pub fn warnings(&self) -> impl Iterator<Item = &String> {
        self.responses.iter().flat_map(|response| &response.warnings)
    }

    /// The deletions that the other replicas know in a namespace.
    pub(crate) fn deletions(&self, namespace: NamespaceId) -> impl Iterator<Item = &Deletion> {
        let all = self.responses.iter().flat_map(|response| &response.deletions);
        all.filter(move |deletion| deletion.namespace == namespace)
    }

    pub(crate) fn of(&self, core: CoreId, namespace: NamespaceId) -> &[SeriesLocation] {
        let key = (core, namespace);
        let begin =
            self.series.partition_point(|location| (location.core, location.namespace) < key);
        let end =
            self.series.partition_point(|location| (location.core, location.namespace) <= key);
        &self.series[begin..end]
    }

    pub(crate) fn at(&self, location: &SeriesLocation) -> Option<PackedEntry<'_>> {
        let response = self.responses.get(location.response as usize)?;
        response.sources.get(location.source as usize)?.series.at(location.at)
    }

    /// The time from which another replica read a source, in milliseconds since the epoch. It has
    /// earlier samples in other namespaces.
    pub(crate) fn serves_from_ms(&self, source: &Source) -> i64 {
        let all = self.responses.iter().flat_map(|response| &response.sources);
        let same = all.filter(|raw| raw.namespace == source.namespace);
        same.map(|raw| raw.from_ms).max().unwrap_or(i64::MIN)
    }
}
