//! Finds the series in which this core differs from another replica, and the samples that it lacks
//! ([`crate::replica`]).
//!
//! Scans share time slices with queries, and quarantine corrupt files as queries do.

use super::budget::ObjectUse;
use super::digests::Digests;
use super::find::Purpose;
use super::peer_series::{Scope, too_long};
use crate::error::FetchError;
use crate::replica::{DigestRange, Period, SampleDigest};
use crate::retention::Cutoffs;
use m3_io::{boxed, time, yield_now};
use m3_metric::{Details, Histogram, Timestamp, WriteBatch};
use m3_shard::PackedSeries;
use m3_shard::packed::PackedEntry;
use m3_shard::runs::Runs;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

/// Timeout for scanning one range.
pub const SCAN_WITHIN: Duration = Duration::from_secs(1800);
/// Series with similar labels compress well, so their labels can take far more memory than their
/// size in the file suggests. A scan that runs out of memory multiplies its estimate by this
/// factor, and is repeated in smaller parts.
const EXPANSION_STEP: u64 = 64;
const EXPANSION_MAX: u64 = EXPANSION_STEP * EXPANSION_STEP;
/// New series that are unpacked between two yields.
const SERIES_AT_ONCE: usize = 64;

/// A series with its merged and sorted samples, of which there is at least one.
pub(super) struct ScannedSeries<'a> {
    /// The hash of the series id.
    pub(super) hash: u32,
    labels: &'a [u8],
    runs: &'a Runs,
}

impl ScannedSeries<'_> {
    pub(super) fn sum(&self) -> SampleDigest {
        SampleDigest::of_series(self.labels, self.runs)
    }
}

impl Digests {
    /// The retention cutoffs before which a comparison of `range` ignores samples. `None` if the
    /// comparison includes all samples.
    fn cutoffs(&self, range: &DigestRange) -> Option<Cutoffs> {
        self.state.cutoffs_by_blocks(range.period).filter(|_| !range.with_hidden)
    }

    /// Drops the cached digests of a range in which replicas differ, if retention rules downsample.
    ///
    /// Digests leave out an expired raw sample only once its downsampled value is stored. So a
    /// digest that was cached before then still includes the sample, and differs from a fresh one.
    fn drop_cached_digests(&self, range: &DigestRange) {
        if self.cutoffs(range).is_some_and(|cutoffs| cutoffs.retentions.downsamples()) {
            self.state.digests.borrow_mut().forget(|block| block == range.period);
        }
    }

    /// Calls `add` for every series in `range`, and returns the accumulated value.
    pub(super) async fn scan<T: Default>(
        &self,
        range: &DigestRange,
        objects: ObjectUse<'_>,
        add: impl Fn(&mut T, ScannedSeries<'_>) -> Result<(), FetchError>,
    ) -> Result<T, FetchError> {
        let Period { namespace, first_ns, last_ns } = range.period;
        let scan = async |copies| {
            let shards = Some(Arc::clone(&range.shards));
            let mut made = T::default();
            for part in self.scanner.parts(namespace, (first_ns, last_ns), shards, copies).await {
                let scope = Scope { shards: part.as_deref(), ..Scope::default() };
                self.scan_part(range, scope, objects, |series| add(&mut made, series)).await?;
            }
            Ok(made)
        };

        let mut copies = 1;
        loop {
            match self.scanner.retrying([namespace], async || scan(copies).await).await {
                Err(FetchError::Memory(_)) if copies < EXPANSION_MAX => copies *= EXPANSION_STEP,
                scanned => return scanned,
            }
        }
    }

    async fn scan_part(
        &self,
        range: &DigestRange,
        scope: Scope<'_>,
        objects: ObjectUse<'_>,
        mut add: impl FnMut(ScannedSeries<'_>) -> Result<(), FetchError>,
    ) -> Result<(), FetchError> {
        let Period { namespace, first_ns, last_ns } = range.period;
        let mut hidden = None;
        if let Some(cutoffs) = self.cutoffs(range) {
            let downsampled =
                Box::pin(self.scanner.downsampled(&cutoffs, range.period, scope)).await?;
            hidden = Some((cutoffs.clone().without_windows(), cutoffs, downsampled));
        }

        let mut budget = self.scanner.read_budget(time::now().plus(SCAN_WITHIN)).await;
        budget.objects = objects;
        let range_ns = (first_ns, last_ns);
        let purpose = Purpose::Replication;
        let reader =
            self.scanner.reader_for(purpose, namespace, &[&[]], range_ns, scope, &mut budget);
        let (mut reader, _corrupt) = reader.await?;
        reader.want_details(true);

        let local = self.state.shared.shards;
        for at in 0..reader.selection.len() {
            if !reader.gather(at, &mut budget).await? {
                break;
            }

            reader.buffer.runs.finalize();
            let store = self.state.store.borrow();
            let Some(store) = store.namespace(namespace) else { break };
            let hash = reader.selection.hash(store, at).map_err(|_| FetchError::Undecodable)?;
            if let Some((without_windows, with_windows, downsampled)) = &hidden {
                let labels = reader.selection.labels(store, at);
                let cutoffs =
                    if downsampled.contains(&*labels) { with_windows } else { without_windows };
                cutoffs.hide(&labels, &mut reader.buffer.runs);
            }
            let runs = &reader.buffer.runs;
            if !runs.times().is_empty() && local.is_in(range.part, local.shard_of_hash(hash)) {
                let labels = &reader.selection.labels(store, at);
                add(ScannedSeries { hash, labels, runs })?;
            }
        }

        Ok(())
    }

    /// The digest of each series in a range, sorted.
    #[boxed]
    pub async fn series_digests(&self, range: &DigestRange) -> Result<Vec<u64>, FetchError> {
        self.drop_cached_digests(range);
        let digests = self.scan(range, ObjectUse::Skipped, |digests: &mut Vec<u64>, series| {
            digests.push(series.sum().short());
            Ok(())
        });
        let mut digests = digests.await?;
        digests.sort_unstable();
        Ok(digests)
    }

    /// The series in a range whose digests are not in `theirs`, the sorted digests of another
    /// replica.
    #[boxed]
    pub async fn differing_series(
        &self,
        range: &DigestRange,
        theirs: &[u64],
    ) -> Result<PackedSeries, FetchError> {
        self.drop_cached_digests(range);
        let add = |packed: &mut PackedSeries, series: ScannedSeries<'_>| {
            if !theirs.is_empty() && theirs.binary_search(&series.sum().short()).is_ok() {
                return Ok(());
            }
            packed.push(series.hash, series.labels, series.runs).map_err(too_long)
        };
        self.scan(range, ObjectUse::Skipped, add).await
    }

    /// The samples among another replica's series, `theirs`, that this core lacks, or that win over
    /// this core's sample with the same timestamp.
    #[boxed]
    pub async fn missing_samples(
        &self,
        range: &DigestRange,
        theirs: &PackedSeries,
    ) -> Result<WriteBatch, FetchError> {
        let by_labels: HashMap<_, _, foldhash::fast::RandomState> =
            theirs.iter().map(|(place, one)| (one.labels, (place, one))).collect();
        // The other replica's retention cutoff may be earlier, so it may send samples that have
        // expired here. They are ignored.
        let cutoffs = self.cutoffs(range).map(Cutoffs::without_windows);
        let from_ns = |labels: &[u8]| cutoffs.as_ref().map_or(i64::MIN, |all| all.of(labels));
        let add = |missing_samples: &mut MissingSamples, own: ScannedSeries<'_>| {
            let Some((place, one)) = by_labels.get(own.labels) else { return Ok(()) };
            missing_samples.compared.insert(*place);
            missing_samples.add(one, own.runs, from_ns(one.labels))
        };
        let is_theirs = |labels: &[u8]| by_labels.contains_key(labels);
        let mut missing_samples = match self.scan(range, ObjectUse::Only(&is_theirs), add).await {
            // If the bucket cannot be read, compare with local files only. Samples that this node
            // has only in the bucket then look missing and are stored again. These duplicates are
            // removed from the local files later.
            Err(FetchError::Bucket(_)) => self.scan(range, ObjectUse::Skipped, add).await?,
            found => found?,
        };

        for (at, (place, one)) in theirs.iter().enumerate() {
            if !missing_samples.compared.contains(&place) {
                missing_samples.add(&one, &Runs::default(), from_ns(one.labels))?;
            }
            if at % SERIES_AT_ONCE == 0 {
                yield_now().await;
            }
        }

        Ok(missing_samples.batch)
    }
}

/// What a core lacks of the series of another replica.
#[derive(Default)]
struct MissingSamples {
    batch: WriteBatch,
    /// The offsets, in the other replica's packed series, of the series that this core has too.
    compared: HashSet<usize>,
    united: Runs,
}

impl MissingSamples {
    /// Merges another replica's samples of a series (`theirs`), from `from_ns` on, with this node's
    /// (`own`). Adds each resulting sample to the batch if `own` lacks it or has another value or
    /// write time.
    fn add(
        &mut self,
        theirs: &PackedEntry<'_>,
        own: &Runs,
        from_ns: i64,
    ) -> Result<(), FetchError> {
        let Self { batch, united, .. } = self;
        united.want_details(true);
        theirs.read((from_ns, i64::MAX), united).map_err(|_| FetchError::Undecodable)?;
        united.unite(own);

        let mut own = points(own).peekable();
        let is_new = |point: &Point<'_>| {
            own.next_if(|held| held.ts_ns == point.ts_ns).is_none_or(|held| !held.is_same(point))
        };
        let mut new = points(united).filter(is_new).peekable();
        if new.peek().is_none() {
            return Ok(());
        }

        let full = || FetchError::Limit("the series that differ exceed 4 GiB".to_owned());
        let series = batch.series_of_block(theirs.labels).ok_or_else(full)?;
        for Point { ts_ns, bits, histogram, details } in new {
            match histogram {
                None => batch.append(series, Timestamp(ts_ns), f64::from_bits(bits)),
                Some(histogram) if batch.append_histogram(series, Timestamp(ts_ns), histogram) => {}
                Some(_) => return Err(full()),
            }
            batch.samples.note_details(details);
        }

        Ok(())
    }
}

/// A sample with its histogram and details.
struct Point<'a> {
    ts_ns: i64,
    bits: u64,
    histogram: Option<&'a Histogram>,
    details: Details,
}

impl Point<'_> {
    /// Whether two samples with the same timestamp have the same value, write time (`stamp_ms`) and
    /// histogram. Histograms are compared as bytes, since their sums may be NaN.
    fn is_same(&self, other: &Self) -> bool {
        let bytes = |histogram: &Histogram| {
            let mut bytes = Vec::new();
            histogram.encode(&mut bytes);
            bytes
        };
        (self.bits, self.details.stamp_ms) == (other.bits, other.details.stamp_ms)
            && self.histogram.map(bytes) == other.histogram.map(bytes)
    }
}

fn points(runs: &Runs) -> impl Iterator<Item = Point<'_>> {
    let mut histograms = runs.histograms().iter().peekable();
    runs.samples().enumerate().map(move |(at, (ts_ns, bits))| Point {
        ts_ns,
        bits,
        histogram: histograms.next_if(|(of_ns, _)| *of_ns == ts_ns).map(|(_, one)| one),
        details: runs.details().get(at).copied().unwrap_or(Details::NONE),
    })
}
