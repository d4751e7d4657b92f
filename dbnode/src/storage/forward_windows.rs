//! Storage's part of write forwarding: it notes late samples, and reads the samples of a job.

use super::parts::Part;
use super::peer_series::Scope;
use super::windows::WindowManager;
use crate::error::FetchError;
use crate::forward::{
    BacklogRequest, Instants, LateSamples, SampleSet, TargetId, TenantSpan, hull,
};
use crate::read_range::whole_milliseconds;
use crate::request::{
    CoreRequest, Destination, ForwardSamples, LateSamplesRequest, Origin, ReadRaw,
};
use hashbrown::HashMap;
use m3_io::{CoreId, boxed};
use m3_metric::deltas::DeltaPoint;
use m3_metric::{Histogram, Sample, SeriesOrdinal, ShardSet, Span, Timestamp};
use m3_query::Samples;
use m3_shard::{LabelPicker, LearnedSeries, NamespaceStore, ReadBuffer};
use std::cell::RefMut;

/// The memory that the output of one read may take: a fixed amount, plus an amount for each series.
const OUTPUT_BYTES: usize = 16 << 20;
const OUTPUT_BYTES_PER_SERIES: usize = 64;
/// During a read, the labels of a series are in memory twice: in the open file and in the output.
const LABEL_COPIES: u64 = 2;
/// To read only the series with late samples, their hashes are divided into about this many
/// classes, and only the classes of these series are read.
const HASH_CLASSES: u32 = 1 << 20;

/// Collects the series that are read for a target.
pub trait SeriesSink {
    /// Adds a series that has samples. For a series with delta temporality, `samples` has one sum
    /// for each millisecond, and `points` has the stored points that were added up.
    fn push(&mut self, labels: &[u8], samples: &Samples<'_>, points: &[DeltaPoint]);
    fn memory_bytes(&self) -> usize;
}

/// Reusable buffers for the samples of one series that are to be forwarded.
#[derive(Default)]
struct Chosen {
    times_ms: Vec<i64>,
    values: Vec<f64>,
    histograms: Vec<(i64, Histogram)>,
    /// The start timestamps of all samples of the series, including the samples that are left out.
    starts: Vec<(i64, i64)>,
}

impl Chosen {
    /// The samples of `all` that are in `wanted` and in none of `omitted`.
    fn of<'a>(
        &'a mut self,
        all: &'a ReadBuffer,
        wanted: Option<Instants>,
        omitted: &[Instants],
    ) -> Samples<'a> {
        let starts = all.details.iter().map(|(ms, details)| (*ms, details.start_ms));
        self.starts.clear();
        self.starts.extend(starts.filter(|(_, start_ms)| *start_ms != 0));
        let starts = &self.starts;

        if wanted.is_none() && omitted.is_empty() {
            let floats = Samples::of_floats(&all.times_ms, &all.values);
            return Samples { histograms: &all.histograms, starts, ..floats };
        }
        let is_chosen = |ms: i64| {
            let has = |range: &Instants| {
                (Timestamp(range.0).to_ms()..=Timestamp(range.1).to_ms()).contains(&ms)
            };
            wanted.as_ref().is_none_or(has) && !omitted.iter().any(has)
        };
        self.times_ms.clear();
        self.values.clear();
        for (ms, value) in all.times_ms.iter().zip(&all.values).filter(|(ms, _)| is_chosen(**ms)) {
            self.times_ms.push(*ms);
            self.values.push(*value);
        }
        self.histograms.clear();
        self.histograms.extend(all.histograms.iter().filter(|(ms, _)| is_chosen(*ms)).cloned());
        let floats = Samples::of_floats(&self.times_ms, &self.values);
        Samples { histograms: &self.histograms, starts, ..floats }
    }
}

impl WindowManager {
    /// From now on tracks late samples for the forwarding targets `ids`, and loads those that were
    /// tracked before a restart. The unsent late samples of targets that no longer exist go to the
    /// targets `heirs`.
    #[boxed]
    pub async fn set_targets(&self, ids: &[TargetId], heirs: &[TargetId], interval: Span) {
        if !ids.is_empty() && !self.is_restored.get() {
            self.restore_late().await;
        }
        let mut late = self.late_samples.borrow_mut();
        late.pass_on(ids, heirs);
        late.set_targets(ids, interval.0);
    }

    /// Closes the forwarding windows that end by `until_ns`. Samples that arrive for them
    /// afterwards are late, and are sent separately.
    pub fn close_for_targets(&self, until_ns: i64) {
        self.late_samples.borrow_mut().close(until_ns, self.state.now_ns());
    }

    /// If a write has samples that are late for forwarding, returns the tracker of late samples and
    /// the timestamp before which a sample is late.
    #[inline]
    fn late_for_targets(
        &self,
        to: Destination,
        samples: &[Sample],
    ) -> Option<(RefMut<'_, LateSamples>, i64)> {
        let closed_ns = self.late_samples.borrow().closed_ns()?;
        let is_forwarded = !to.is_forwarded
            && !matches!(to.origin, Origin::AggregateOnly | Origin::Windows)
            && to.namespace == self.state.catalog.borrow().unaggregated().id;
        // A branch-free pass, since almost always no sample is late.
        let first_ns = || samples.iter().map(|sample| sample.timestamp.0).fold(i64::MAX, i64::min);
        (is_forwarded && first_ns() < closed_ns)
            .then(|| (self.late_samples.borrow_mut(), closed_ns))
    }

    /// Call it before `samples` are stored. Records the timestamps of those that are late for write
    /// forwarding, which may already have sent their time range to another site, so that they are
    /// sent too. Returns whether any sample is late.
    pub(super) fn expect_for_targets(&self, to: Destination, samples: &[Sample]) -> bool {
        let Some((mut late, closed_ns)) = self.late_for_targets(to, samples) else { return false };
        let now_ns = self.state.now_ns();
        for sample in samples.iter().filter(|sample| sample.timestamp.0 < closed_ns) {
            late.expect(sample.timestamp.0, now_ns);
        }
        true
    }

    /// Tracks the late samples among `samples`, which were just stored, so that they are forwarded.
    /// `learned` has the numbers of the series that the write named by labels.
    pub(super) fn note_for_targets(
        &self,
        (to, store): (Destination, &NamespaceStore),
        samples: &[Sample],
        learned: &[LearnedSeries],
    ) {
        let Some((mut late, closed_ns)) = self.late_for_targets(to, samples) else { return };
        let now_ns = self.state.now_ns();
        let mut learned = learned.iter().peekable();
        for (position, sample) in (0..).zip(samples) {
            let named = learned.next_if(|one| one.position == position).map(|one| one.series);
            let series = named.or(sample.series.to_ordinal()).map(SeriesOrdinal);
            if sample.timestamp.0 < closed_ns
                && let Some(series) = series.and_then(|series| store.current_ordinal(series))
            {
                late.note(store.hash(series), sample.timestamp.0, now_ns);
            }
        }
    }

    /// Handles a request of the forwarding leader: either returns this core's late samples for a
    /// target so that they can be sent, or forgets those that have been sent.
    #[boxed]
    pub async fn handle_late_samples(&self, request: LateSamplesRequest) -> Vec<SampleSet> {
        let LateSamplesRequest { target, job, end_ns, are_sent } = request;
        if !are_sent {
            return self.late_samples.borrow_mut().take(target, job, end_ns);
        }
        self.late_samples.borrow_mut().drop_sent(target, job, end_ns, self.state.now_ns());
        self.save_late().await;
        Vec::new()
    }

    /// For each tenant that the forwarding target `target` has throttled, the first time span that
    /// has yet to be sent.
    #[must_use]
    pub fn backlogs(&self, target: TargetId) -> Vec<TenantSpan> {
        self.late_samples.borrow().backlogs(target)
    }

    /// Changes the backlogs of a forwarding target's throttled tenants, and returns
    /// [`Self::backlogs`]. `None` if the target is unknown, or if added spans could not be saved to
    /// disk.
    #[boxed]
    pub async fn change_backlogs(&self, mut request: BacklogRequest) -> Option<Vec<TenantSpan>> {
        // Only core 0 stores new backlogs. Other cores have only those that they have copied in a
        // shard move or a bootstrap.
        if self.state.core != CoreId::FIRST {
            request.added.clear();
        }
        let target = request.target;
        let adds = !request.added.is_empty();
        let changes = adds || request.is_sent;

        let is_known = self.late_samples.borrow_mut().change_backlogs(request);
        if changes {
            self.save_late().await;
        }
        let is_lost = adds && self.late_samples.borrow().needs_saving();
        (is_known && !is_lost).then(|| self.backlogs(target))
    }

    /// Divides the series of a forwarding request into sets of shards, so that
    /// [`Self::read_for_target`] has enough memory for each set.
    pub async fn parts_for_target(&self, request: &ForwardSamples) -> Vec<Part> {
        let ReadRaw { sources, reach, shards, .. } = &request.read;
        match sources.first() {
            Some(source) => {
                self.scanner
                    .parts(source.namespace, reach.range_ns, shards.clone(), LABEL_COPIES)
                    .await
            }
            None => Vec::new(),
        }
    }

    /// Reads the samples in `range_ns` of the shards `part` into a new sink. Also returns the
    /// number of series for which late samples were left out. If `is_bounded`, returns `None` as
    /// soon as the sink exceeds its memory limit.
    ///
    /// The samples are sent only after the read, since a running read keeps evicted series in
    /// memory and delays the next flush.
    ///
    /// # Errors
    /// The samples cannot be read, or the request was canceled.
    pub async fn read_for_target<S: SeriesSink>(
        &self,
        pending: &CoreRequest<ForwardSamples>,
        part: Option<&ShardSet>,
        (range_ns, is_bounded): (Instants, bool),
        new_sink: impl Fn() -> S,
    ) -> Result<Option<(S, u64)>, FetchError> {
        let read = async || {
            let mut sink = new_sink();
            let omissions = self.fill(pending, part, (range_ns, is_bounded), &mut sink).await?;
            Ok(omissions.map(|count| (sink, count)))
        };
        let namespaces = pending.request.read.sources.iter().map(|source| source.namespace);
        self.scanner.retrying(namespaces, read).await
    }

    async fn fill(
        &self,
        pending: &CoreRequest<ForwardSamples>,
        part: Option<&ShardSet>,
        (range_ns, is_bounded): (Instants, bool),
        sink: &mut impl SeriesSink,
    ) -> Result<Option<u64>, FetchError> {
        let ForwardSamples { target, read, samples: set, omits_late, .. } = &pending.request;
        let Some(namespace) = read.sources.first().map(|one| one.namespace) else {
            return Ok(Some(0));
        };

        let room = self.scanner.make_room_to_read(namespace, range_ns).await;
        let is_canceled = || pending.reply.is_abandoned();
        let mut budget = self.budget_for(pending, &is_canceled).await?;
        let (listed, classes) = self.own_series(set, part);
        let shards = classes.as_ref().or(part);
        if shards.is_some_and(ShardSet::is_empty) {
            return Ok(Some(0));
        }

        let scope = Scope { shards, second: pending.second.as_deref() };
        let selectors = [read.matchers.as_slice()];
        let range_ns = whole_milliseconds(range_ns);
        let reader = self.scanner.reader(namespace, &selectors, range_ns, scope, &mut budget);
        let (mut reader, _) = reader.await?;
        drop(room);
        reader.read_for_query(false);
        reader.want_details(true);
        reader.points = Some(Vec::new());

        let bytes_max = OUTPUT_BYTES + OUTPUT_BYTES_PER_SERIES * reader.selection.len();
        let mut picker = LabelPicker::new(None);
        let mut chosen = Chosen::default();
        let mut omitted = Vec::new();
        let mut omissions = 0;

        for at in 0..reader.selection.len() {
            if !reader.read(at, &mut budget).await? {
                break;
            }
            if reader.buffer.values.is_empty() && reader.buffer.histograms.is_empty() {
                continue;
            }

            let store = self.state.store.borrow();
            let Some(store) = store.namespace(namespace) else { break };
            let hash = || reader.selection.hash(store, at).ok();
            let mut wanted = None;
            if !set.series.is_empty() {
                let own = listed.get(&hash().ok_or(FetchError::Undecodable)?).copied();
                wanted = own.into_iter().chain(set.every).reduce(hull);
                if wanted.is_none() {
                    continue;
                }
            }

            if *omits_late {
                omitted.clear();
                omitted.extend(self.late_samples.borrow().new_ranges(*target, range_ns, hash));
                omissions += u64::from(!omitted.is_empty());
            }

            let samples = chosen.of(&reader.buffer, wanted, &omitted);
            if !samples.values.is_empty() || !samples.histograms.is_empty() {
                let points = reader.points.as_deref().unwrap_or_default();
                sink.push(reader.selection.pick(store, at, &mut picker).0, &samples, points);
            }
            if is_bounded && sink.memory_bytes() > bytes_max {
                return Ok(None);
            }
        }

        Ok(Some(omissions))
    }

    /// Returns the series in `set` that belong to this core and to `shards`, by hash.
    ///
    /// If `set` has only individual series, also returns a fine-grained set of shards that contains
    /// these series and few others. Reading only these shards skips most other series.
    fn own_series(
        &self,
        set: &SampleSet,
        shards: Option<&ShardSet>,
    ) -> (HashMap<u32, Instants>, Option<ShardSet>) {
        let map = self.state.shared.shards;
        let is_own = |(hash, _): &(u32, Instants)| {
            map.local_core(map.shard_of_hash(*hash)) == Some(self.state.core)
                && shards.is_none_or(|shards| shards.contains_hash(*hash))
        };
        let listed: HashMap<_, _> = set.series.iter().copied().filter(is_own).collect();
        let classes = set.every.is_none().then(|| {
            // `classes` divides the series hashes more finely than the placement's shards do. Its
            // count is a multiple of their count, so that each class lies within one shard.
            let of = shards.map_or(1, ShardSet::of).max(1);
            let mut classes = ShardSet::new(of * (HASH_CLASSES / of).max(1));
            listed.keys().for_each(|hash| classes.insert(hash % classes.of()));
            classes
        });
        (listed, classes)
    }
}
