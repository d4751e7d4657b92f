//! Aggregated namespaces while windows are computed: values go to the replicas of their own series,
//! and existing values are read from a majority of them.

use super::WindowEvaluator;
use crate::cluster::layout::Side;
use crate::fan_out::RequestLimits;
use crate::message::windows::WindowsError;
use crate::request::FetchOptions;
use m3_cluster::topology::ReadLevel;
use m3_dbnode::catalog::Source;
use m3_dbnode::downsample::{
    Cover, RollupCombiner, RollupShare, StoredSums, WindowJob, WindowValues,
};
use m3_dbnode::request::{Destination, Origin, ReadSeries, WriteResponse};
use m3_io::time;
use m3_metric::value::Series;
use m3_metric::{Labels, NamespaceId, STALE_NAN_BITS, Span, Timestamp, WriteBatch, is_stale};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// Windows of shares that are put together at once, unless one rollup has more.
const PARTS_AT_ONCE: usize = 16_384;
/// Series whose last few values are read at once.
const SERIES_AT_ONCE: usize = 1024;
/// A running sum is first looked for so far back, or one window.
const SUMS_NEAR: Span = Span::from_s(120);
/// If it is not found, it is looked for so far back, for fewer series at once.
const SUMS_WITHIN: Span = Span::from_s(24 * 3600);
const FAR_SERIES_AT_ONCE: usize = 32;
const READ_WITHIN: Duration = Duration::from_secs(60);
/// A stamp that is further ahead than this is not that of a concurrent leader.
const CLOCK_SKEW_MAX: Span = Span::from_s(5);

/// How long a standalone node remembers the sum of a rollup without values.
const SUMS_KEPT: Span = Span::from_s(3600);

/// The running sums that a core of a standalone node has stored last, by resolution, with the
/// digest of the rules and the last window. In a cluster another leader may have changed them.
pub(super) type LastSums = RefCell<BTreeMap<Span, ((u32, i64), StoredSums)>>;

/// Removes the sums whose windows have a larger `stored` one. Returns whether there were any.
fn remove_smaller(sums: &mut BTreeMap<i64, f64>, stored: &Series) -> bool {
    let count = sums.len();
    sums.retain(|end_ns, sum| {
        let at = stored.points.binary_search_by_key(&Timestamp(*end_ns).to_ms(), |point| point.0);
        !at.is_ok_and(|at| stored.points[at].1.abs() > sum.abs())
    });
    sums.len() < count
}

impl WindowEvaluator {
    /// Puts rollups together from the shares of all shards, and stores their values.
    pub(super) async fn store_rollups(
        &self,
        shares: Vec<RollupShare>,
        job: &WindowJob,
        stamp_ms: i64,
    ) -> Result<(), WindowsError> {
        let what = self.node.catalog().downsampling.clone();
        let is_kept = !job.is_recompute && self.cluster.get().is_none();
        let before = (what.digest, job.rollups_first_ns - job.resolution.0);
        let last = self.last_sums.borrow_mut().remove(&job.resolution);
        let last = last.filter(|(of, _)| is_kept && *of == before);
        let mut sums = last.map(|(_, sums)| sums).unwrap_or_default();

        for (rollups_first_ns, mut shares) in self.by_first_window(shares, job) {
            let job = &WindowJob { rollups_first_ns, changed: Vec::new(), ..*job };
            shares.sort_by(|a, b| stored_as(a).cmp(stored_as(b)));

            let mut rest = shares.as_slice();
            while !rest.is_empty() {
                let (some, later) = rest.split_at(at_once(rest));
                let combiner = RollupCombiner::new(&what, job, some);
                let mut values = Default::default();
                self.read_sums(combiner.wanted(&sums), job, &mut sums).await?;
                combiner.finish(&mut sums, &mut values);
                self.store_values(values, job, stamp_ms).await?;
                rest = later;
            }
        }

        if is_kept {
            sums.retain(|_, (end_ns, _)| *end_ns >= before.1 - SUMS_KEPT.0);
            self.last_sums.borrow_mut().insert(job.resolution, ((what.digest, job.reach_ns), sums));
        }
        Ok(())
    }

    /// Groups shares by the first window that is stored of their rollups. Earlier windows keep
    /// their values, since some of their inputs have expired.
    fn by_first_window(
        &self,
        shares: Vec<RollupShare>,
        job: &WindowJob,
    ) -> BTreeMap<i64, Vec<RollupShare>> {
        if !job.is_recompute {
            return BTreeMap::from([(job.rollups_first_ns, shares)]);
        }

        let config = &self.node.catalog().downsampling;
        let now_ns = self.node.now_ns();
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for share in shares {
            let own_ns = config.first_window_of(&share.rollup, job.resolution, now_ns);
            if own_ns <= job.reach_ns {
                groups.entry(own_ns.max(job.rollups_first_ns)).or_default().push(share);
            }
        }
        groups
    }

    /// Adds the last values before a job of the `wanted` series to `sums`.
    async fn read_sums(
        &self,
        wanted: BTreeMap<NamespaceId, Vec<Labels>>,
        job: &WindowJob,
        sums: &mut StoredSums,
    ) -> Result<(), WindowsError> {
        let first_ns = job.rollups_first_ns;
        // `Reset` stores zeros between the windows.
        let is_sum =
            |(end_ns, value): &(i64, f64)| !is_stale(*value) && end_ns % job.resolution.0 == 0;

        for (namespace, mut missing) in wanted {
            for (back, count) in [(SUMS_NEAR, SERIES_AT_ONCE), (SUMS_WITHIN, FAR_SERIES_AT_ONCE)] {
                let range_ns = (first_ns - back.max(job.resolution).0, first_ns - 1);
                for some in missing.chunks(count) {
                    for series in self.read_values(namespace, some, range_ns).await? {
                        // Another core may combine a series that is not wanted, and change its sum.
                        let is_wanted = some.binary_search(&series.labels).is_ok();
                        let points = series.points.iter().filter(|_| is_wanted);
                        let last =
                            points.map(|(ms, sum)| (Span::from_ms(*ms).0, *sum)).rfind(is_sum);
                        sums.extend(last.map(|last| ((namespace, series.labels), last)));
                    }
                }

                missing.retain(|labels| !sums.contains_key(&(namespace, labels.clone())));
            }
        }

        Ok(())
    }

    /// Stores values, in a cluster on a majority of their replicas.
    pub(super) async fn store_values(
        &self,
        mut values: WindowValues,
        window_job: &WindowJob,
        stamp_ms: i64,
    ) -> Result<(), WindowsError> {
        if window_job.is_recompute {
            self.compare_with_stored(&mut values, window_job).await?;
        }

        for (namespace, batch) in values.stored {
            let response = self.write_stamped(namespace, batch, stamp_ms).await;
            let counts = response.counts;
            let panicked = response.panicked.map(|panicked| panicked.to_string());
            if let Some(why) = panicked.or(counts.unavailable.last).or(counts.retryable.last) {
                return Err(WindowsError::NotStored(why));
            }

            // An earlier leader's clock may be a little ahead. The next attempt has a higher stamp.
            if window_job.is_recompute && response.superseded_by >= Some(stamp_ms) {
                return Err(WindowsError::Superseded);
            }

            let count = counts.bad.count + counts.exhausted.count;
            if let Some(why) = counts.bad.last.or(counts.exhausted.last) {
                let namespace = namespace.0;
                tracing::warn!(namespace, count, %why, "aggregated values are rejected");
            }

            self.node
                .windows
                .with_downsampler(|downsampler| downsampler.count_values(counts.accepted));
        }

        Ok(())
    }

    /// Writes values, in a cluster with a stamp. They also replace values with a stamp from the
    /// future, which were computed while the clocks were ahead.
    async fn write_stamped(
        &self,
        namespace: NamespaceId,
        mut batch: WriteBatch,
        stamp_ms: i64,
    ) -> WriteResponse {
        let to = Destination::new(namespace, Origin::Windows);
        if self.cluster.get().is_none() {
            return self.writer.write(to, batch, drop).await;
        }

        let mut again = WriteBatch { samples: batch.samples.clone(), ..WriteBatch::default() };
        batch.samples.stamp(Timestamp(i64::MAX), stamp_ms);

        let response = self.writer.write(to, batch, |sent| again.buffer = sent.buffer).await;
        let future_ms = Timestamp(self.node.now_ns() + CLOCK_SKEW_MAX.0).to_ms();
        let winner_ms = response.superseded_by.filter(|winner_ms| *winner_ms > future_ms);
        let Some(winner_ms) = winner_ms.filter(|_| response.counts.retryable_count() == 0) else {
            return response;
        };

        again.samples.stamp(Timestamp(i64::MAX), winner_ms.saturating_add(1));
        self.writer.write(to, again, drop).await
    }

    /// Adds a marker for every stored value whose window has none any more, and the incomplete
    /// sums that are no smaller than the stored ones.
    async fn compare_with_stored(
        &self,
        values: &mut WindowValues,
        window_job: &WindowJob,
    ) -> Result<(), WindowsError> {
        let lost = std::mem::take(&mut values.lost);
        let mut incomplete = std::mem::take(&mut values.incomplete);
        let mut wanted: BTreeMap<NamespaceId, Vec<Labels>> = BTreeMap::new();
        for (namespace, labels) in lost.keys().chain(incomplete.keys()) {
            wanted.entry(*namespace).or_default().push(Labels::from_canonical(labels));
        }

        let range_ns = (window_job.first_ns, window_job.reach_ns);
        let mut left_out = None;
        for (namespace, all) in wanted {
            for some in all.chunks(SERIES_AT_ONCE) {
                for series in self.read_values(namespace, some, range_ns).await? {
                    let labels = series.labels.as_bytes();
                    let key = (namespace, labels.to_vec());
                    if incomplete.get_mut(&key).is_some_and(|sums| remove_smaller(sums, &series)) {
                        left_out = Some(series.labels.quoted_id());
                    }

                    let Some(ends_ns) = lost.get(&key) else { continue };
                    let valid = series.points.iter().filter(|(_, value)| !is_stale(*value));
                    let stored = valid.map(|(ms, _)| Span::from_ms(*ms).0);
                    for end_ns in stored.filter(|end_ns| ends_ns.contains(end_ns)) {
                        values.store(namespace, labels, end_ns, f64::from_bits(STALE_NAN_BITS));
                    }
                }
            }
        }

        if let Some(series) = left_out {
            let why = "a retention rule has freed the other points of their window";
            tracing::warn!(%series, why, "late deltas may not be counted");
        }
        for ((namespace, labels), sums) in incomplete {
            sums.into_iter()
                .for_each(|(end_ns, sum)| values.store(namespace, &labels, end_ns, sum));
        }
        Ok(())
    }

    /// Reads the stored values of these series, and perhaps of others.
    async fn read_values(
        &self,
        namespace: NamespaceId,
        series: &[Labels],
        range_ns: (i64, i64),
    ) -> Result<Vec<Series>, WindowsError> {
        self.read_values_on((Side::Storage, ReadLevel::Majority), namespace, series, range_ns).await
    }

    pub(super) async fn read_values_on(
        &self,
        (side, level): (Side, ReadLevel),
        namespace: NamespaceId,
        series: &[Labels],
        (from_ns, to_ns): (i64, i64),
    ) -> Result<Vec<Series>, WindowsError> {
        let mut cover = Cover::default();
        series.iter().for_each(|labels| cover.add(labels.iter()));

        let Some(matchers) = cover.selector() else { return Ok(Vec::new()) };
        let request = ReadSeries {
            sources: vec![Source {
                namespace,
                resolution_ms: 0,
                holds_all: false,
                from_ms: i64::MIN,
            }],
            matchers,
            start_ms: Timestamp(from_ns).to_ms(),
            end_ms: Timestamp(to_ns).to_ms(),
            series_max: u64::MAX,
            cut: false,
            samples_max: u64::MAX,
            is_counted: false,
            shards: None,
            for_query: None,
        };

        let fetch = FetchOptions { read_level: Some(level), ..FetchOptions::default() };
        let limits = RequestLimits::from(time::now().plus(READ_WITHIN));
        let read = self.fetcher.reader().with_owners_on(side, &fetch, async |owners| {
            let mut all = Vec::new();
            for of_core in owners.read_shards(request.clone(), None, limits.clone()).all().await? {
                all.append(&mut of_core?.series);
            }
            Ok(all)
        });
        Ok(read.await?.0)
    }
}

/// The labels of the stored rollup that a share goes into.
fn stored_as(share: &RollupShare) -> &[u8] {
    share.rollup.last().labels.as_bytes()
}

/// How many of the sorted `shares` are put together next: all or none of each stored rollup.
fn at_once(shares: &[RollupShare]) -> usize {
    let mut count = 0;
    let mut parts = 0;
    for same in shares.chunk_by(|a, b| stored_as(a) == stored_as(b)) {
        count += same.len();
        parts += same.iter().map(|share| share.windows.len()).sum::<usize>();
        if parts >= PARTS_AT_ONCE {
            break;
        }
    }

    count
}
