//! Merges the samples of other replicas into a core's reads ([`crate::replica_merge`]).

use crate::error::FetchError;
use crate::replica_merge::{SecondReplica, SeriesLocation};
use m3_io::CoreId;
use m3_metric::{NamespaceId, ShardSet};
use m3_shard::NamespaceStore;
use m3_shard::packed::SAMPLES_MAX;
use m3_shard::runs::Runs;
use m3_shard::select::Selection;
use std::ops::Range;

/// Which series a read covers, and which other replicas' samples it merges.
#[derive(Clone, Copy, Default)]
pub(super) struct Scope<'a> {
    /// Only series of these shards.
    pub(super) shards: Option<&'a ShardSet>,
    /// The samples of other replicas.
    pub(super) second: Option<&'a SecondReplica>,
}

/// Other replicas' copies of this core's series in one namespace.
#[derive(Default)]
pub(super) struct PeerSeries<'a> {
    second: Option<&'a SecondReplica>,
    series: Vec<SeriesLocation>,
    /// A reusable buffer for the samples of one series.
    pub(super) runs: Runs,
}

impl<'a> PeerSeries<'a> {
    pub(super) fn new(scope: Scope<'a>, core: CoreId, namespace: NamespaceId) -> Self {
        let Some(second) = scope.second else { return Self::default() };
        let is_within = |place: &&SeriesLocation| {
            scope.shards.is_none_or(|shards| shards.contains_hash(place.hash))
        };
        let series = second.of(core, namespace).iter().filter(is_within).copied().collect();
        Self { second: Some(second), series, runs: Runs::default() }
    }

    pub(super) const fn len(&self) -> usize {
        self.series.len()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// Adds the series in a range of indexes to `selection`. The range may extend past the end.
    pub(super) fn add_to(
        &self,
        selection: &mut Selection,
        store: &NamespaceStore,
        Range { start, end }: Range<usize>,
    ) {
        for at in start..end.min(self.len()) {
            if let Some(one) = self.second.and_then(|second| second.at(&self.series[at])) {
                selection.add_replicated(store, one.labels, at as u32);
            }
        }
    }

    /// Merges the peers' samples of series number `at` of a selection into `samples`.
    pub(super) fn unite(
        &mut self,
        selection: &Selection,
        at: usize,
        range_ns: (i64, i64),
        samples: &mut Runs,
    ) -> Result<(), FetchError> {
        for number in selection.replicated(at) {
            let place = &self.series[number as usize];
            let Some(one) = self.second.and_then(|second| second.at(place)) else { continue };
            one.read(range_ns, &mut self.runs).map_err(|_| FetchError::Undecodable)?;
            samples.finalize();
            samples.unite(&self.runs);
        }
        Ok(())
    }
}

pub(super) fn too_long(samples: usize) -> FetchError {
    FetchError::Limit(format!(
        "a series has {samples} samples in the range, at most {SAMPLES_MAX} can be merged with \
         those of another replica: query a shorter range"
    ))
}
