//! Reads of series with OTLP delta temporality (decision 0073). Queries look further back for them.
//! Queries also have millisecond precision, so the points that several writers have stored in one
//! millisecond are added up.
//!
//! OTLP ingestion gives every point a nanosecond offset above zero. So a sample at a whole
//! millisecond is a sum that an import or another site has delivered, and may be a copy of the
//! other points in that millisecond. Only the larger of the two counts: with 5 at offset 0, and 2
//! and 3 at later offsets, the result is 5, not 10.

use super::budget::ReadBudget;
use super::find::{Matches, Purpose, Scanner};
use crate::catalog::Source;
use crate::error::FetchError;
use crate::read_range::ReadRange;
use m3_metric::deltas::{self, DeltaPoint, export_of};
use m3_metric::{Histogram, Matcher, NamespaceId, ShardSet, Timestamp, is_stale};
use m3_query::sum_of_deltas;
use m3_shard::ReadBuffer;

impl Scanner {
    /// Returns the time range `reach`, extended into the past if the selectors match a series with
    /// delta temporality there. A query needs that, because such a series with earlier samples and
    /// none in the range counts as zero.
    ///
    /// In a namespace without deltas this costs one lookup in memory, and one cached lookup in each
    /// file of the earlier time.
    pub(super) async fn reach_for_deltas(
        &self,
        sources: &[Source],
        selectors: &[&[Matcher]],
        (reach, shards): (ReadRange, Option<&ShardSet>),
        budget: &mut ReadBudget<'_>,
    ) -> Result<ReadRange, FetchError> {
        let extended = reach.for_deltas();
        if extended == reach {
            return Ok(reach);
        }

        for source in sources {
            let (from_ns, _) = extended.at(source.resolution_ms, i64::MIN);
            let range_ns = (from_ns, reach.range_ns.0);
            if !self.may_have_deltas(source.namespace, range_ns, budget).await? {
                continue;
            }

            let with_label = |one: &&[Matcher]| [one, &[deltas::matcher()][..]].concat();
            let owned = Vec::from_iter(selectors.iter().map(with_label));
            let of_deltas = Vec::from_iter(owned.iter().map(Vec::as_slice));
            let purpose = Purpose::Samples;
            let find = self.find(source.namespace, &of_deltas, range_ns, shards, purpose, budget);
            let found = Box::pin(find).await?;
            if !found.memory.is_empty() || !found.files.is_empty() {
                return Ok(extended);
            }
        }
        Ok(reach)
    }

    /// False if a namespace has no series with delta temporality in memory, and none in the files
    /// of a range.
    async fn may_have_deltas(
        &self,
        namespace: NamespaceId,
        (from_ns, to_ns): (i64, i64),
        budget: &mut ReadBudget<'_>,
    ) -> Result<bool, FetchError> {
        let known = self.state.with(namespace, |store| {
            (!store.search_all_time(&self.deltas).is_empty(), store.volumes().list())
        });
        let Some((false, volumes)) = known else { return Ok(known.is_some()) };

        for volume in volumes.iter().filter(|volume| volume.name.overlaps(from_ns, to_ns)) {
            let may_have = match volume.known_to_have_deltas() {
                Some(has_deltas) => has_deltas,
                None => budget.wait(Box::pin(volume.may_have_deltas(&self.deltas))).await?,
            };
            if may_have {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether any of the series `found` by a search has delta temporality.
    pub(super) fn has_found_deltas(&self, namespace: NamespaceId, found: &Matches) -> bool {
        let in_memory = self.state.with(namespace, |store| store.search_all_time(&self.deltas));
        in_memory.is_some_and(|all| !all.and(&found.memory).is_empty())
            || found.files.iter().any(|of| {
                let all = of.file.labels().search(&self.deltas);
                !all.is_empty() && !all.and(&of.rows).is_empty()
            })
    }
}

/// Copies the stored samples of a series with delta temporality to `points`, before [`finish`] adds
/// up those of each millisecond.
pub(super) fn copy_points(buffer: &mut ReadBuffer, points: &mut Vec<DeltaPoint>) {
    buffer.runs.finalize();
    let runs = &buffer.runs;
    let mut histograms = runs.histograms().iter().peekable();

    for (at, (time_ns, value)) in runs.times().iter().zip(runs.values()).enumerate() {
        let histogram = histograms.next_if(|one| one.0 == *time_ns).map(|one| one.1.clone());
        let start_ms = runs.details().get(at).map_or(0, |details| details.start_ms);
        points.push(DeltaPoint { time: Timestamp(*time_ns), start_ms, value: *value, histogram });
    }
}

/// Like [`ReadBuffer::finish`], but for a series with delta temporality the samples of each
/// millisecond are added up. Returns whether floats were added up.
#[inline]
pub(super) fn finish(buffer: &mut ReadBuffer, is_delta: impl Fn() -> bool) -> bool {
    if buffer.runs.histograms().len() > 1 && is_delta() {
        finish_histograms(buffer);
    } else {
        buffer.finish();
    }

    let has_sums = buffer.values.len() < buffer.runs.values().len() && is_delta();
    if has_sums {
        sum_floats(buffer);
        keep_longest_intervals(buffer);
    }
    has_sums
}

fn is_same_ms(a_ns: i64, b_ns: i64) -> bool {
    Timestamp(a_ns).to_ms() == Timestamp(b_ns).to_ms()
}

/// Splits the samples of one millisecond, the first of which is at `first_ns`, into two parts: the
/// imported sum, which is a sample exactly at the whole millisecond and may be absent, and the
/// points that OTLP has written.
fn split_copy<T>(first_ns: i64, samples: &[T]) -> (&[T], &[T]) {
    samples.split_at(usize::from(export_of(Timestamp(first_ns)) == 0))
}

#[cold]
fn sum_floats(buffer: &mut ReadBuffer) {
    let sum = |all: &[f64]| all.iter().copied().filter(|one| !is_stale(*one)).reduce(|a, b| a + b);
    let groups = buffer.runs.times().chunk_by(|a, b| is_same_ms(*a, *b));
    let mut rest = buffer.runs.values();

    for (times, value) in groups.zip(&mut buffer.values) {
        let group = rest.split_off(..times.len()).expect("each time has a value");
        let (copy, own) = split_copy(times[0], group);
        let sums = sum(copy).into_iter().chain(sum(own));
        *value = sums.max_by(|a, b| a.abs().total_cmp(&b.abs())).unwrap_or(*value);
    }
}

/// Gives the sum of each millisecond the longest interval of the samples that were added up. For
/// samples with delta temporality, `start_ms` holds the length of the interval.
#[cold]
fn keep_longest_intervals(buffer: &mut ReadBuffer) {
    let ReadBuffer { runs, details, .. } = buffer;
    let mut sums = details.iter_mut().peekable();

    for (time_ns, point) in runs.times().iter().zip(runs.details()) {
        let ms = Timestamp(*time_ns).to_ms();
        while sums.next_if(|sum| sum.0 < ms).is_some() {}
        if let Some((_, sum)) = sums.peek_mut().filter(|sum| sum.0 == ms) {
            sum.start_ms = sum.start_ms.max(point.start_ms);
        }
    }
}

#[cold]
fn finish_histograms(buffer: &mut ReadBuffer) {
    let sum = |all: &[(i64, Histogram)]| sum_of_deltas(all.iter().map(|one| &one.1));
    let of_group = |group: &[(i64, Histogram)]| {
        let (copy, own) = split_copy(group[0].0, group);
        let sums = sum(copy).into_iter().chain(sum(own));
        Some((Timestamp(group[0].0).to_ms(), sums.max_by(|a, b| a.count.total_cmp(&b.count))?))
    };
    buffer.runs.finalize();
    let groups = buffer.runs.histograms().chunk_by(|a, b| is_same_ms(a.0, b.0));
    let sums: Vec<_> = groups.filter(|group| group.len() > 1).filter_map(of_group).collect();

    buffer.finish();
    for (ms, sum) in sums {
        if let Ok(at) = buffer.histograms.binary_search_by_key(&ms, |one| one.0) {
            buffer.histograms[at].1 = sum;
        }
    }
}
