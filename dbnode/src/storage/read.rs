//! Serves a core's read requests: query fragments, whole series, and raw series for other replicas.

use super::budget::ReadBudget;
use super::find::Scanner;
use super::merge::SeriesReader;
use super::peer_series::{Scope, too_long};
use super::state::CoreState;
use crate::catalog::Source;
use crate::error::FetchError;
use crate::query_memory::{QueryMemory, Reservation};
use crate::read_range::ReadRange;
use crate::recent::ReadKind;
use crate::replica_merge::{RawSeries, RawSource, SecondReplica};
use crate::request::{
    CoreRequest, EvaluateFragment, FragmentResponse, METRIC_NAMES_MAX, ReadDetails, ReadRaw,
    ReadSeries, SeriesDetails, SeriesRead,
};
use crate::trace::Trace;
use foldhash::HashMap;
use m3_io::{CoreId, boxed};
use m3_metric::fetch::MetricStats;
use m3_metric::labels::{METRIC_NAME, fields};
use m3_metric::sample::histogram_weight;
use m3_metric::value::Series;
use m3_metric::{Labels, Matcher, Timestamp};
use m3_query::{FragmentEval, Partial, QueryError, Samples};
use m3_shard::filter::{FILTERED_FROM_CORES, RequiredKeys};
use m3_shard::{LabelPicker, PackedSeries};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Serves a core's read requests.
pub struct Reads {
    pub(super) state: Rc<CoreState>,
    pub(super) scanner: Rc<Scanner>,
}

impl Reads {
    pub(super) const fn new(state: Rc<CoreState>, scanner: Rc<Scanner>) -> Self {
        Self { state, scanner }
    }

    /// Answers the per-core part of a query (a fragment) on behalf of the other cores whose Bloom
    /// filters show that they have no matching series. These cores then need not be woken.
    #[must_use]
    pub fn empty_fragments(
        &self,
        request: &EvaluateFragment,
        second: Option<&SecondReplica>,
    ) -> BTreeMap<CoreId, FragmentResponse> {
        let fragment = &request.fragment;
        let matchers = &fragment.selection.matchers;
        let metric = fragment.selection.metric().filter(|_| request.checks_floats);
        let reach = ReadRange::of(fragment);
        let has_only_floats = |core, source: &Source| {
            let store = self.state.store.borrow();
            let filter = store.namespace(source.namespace).and_then(|of| of.extent().filter(core));
            let (from_ns, _) = reach.for_deltas().at(source.resolution_ms, i64::MIN);
            filter.zip(metric).is_some_and(|(of, metric)| !of.may_have_histograms(metric, from_ns))
        };

        let empty = |core, change| FragmentResponse {
            has_only_floats: request.checks_floats
                && request.sources.iter().all(|source| has_only_floats(core, source)),
            ..FragmentResponse::new(change, Ok(FragmentEval::new(fragment).finish()))
        };
        self.empty_responses(&request.sources, matchers, reach, second, empty)
    }

    /// Answers a read of whole series on behalf of the other cores whose Bloom filters show that
    /// they have no matching series. These cores then need not be woken.
    #[must_use]
    pub fn empty_series(
        &self,
        request: &ReadSeries,
        second: Option<&SecondReplica>,
    ) -> BTreeMap<CoreId, Result<SeriesRead, FetchError>> {
        let details = |_| ReadDetails { matched: 0, docs: 0, series: Vec::new() };
        let empty = |_, _| {
            let details = request.for_query.map(details);
            Ok(SeriesRead { series: Vec::new(), warnings: Vec::new(), details })
        };
        self.empty_responses(&request.sources, &request.matchers, request.reach(), second, empty)
    }

    /// Calls `empty` with the id and the change counter (by which the query cache detects stale
    /// results) of each other core whose Bloom filters exclude a match. This core is never skipped,
    /// so at least one real response carries the warnings and errors that apply to the whole node.
    fn empty_responses<T>(
        &self,
        sources: &[Source],
        matchers: &[Matcher],
        reach: ReadRange,
        second: Option<&SecondReplica>,
        empty: impl Fn(CoreId, u64) -> T,
    ) -> BTreeMap<CoreId, T> {
        let core_count = self.state.shared.shards.core_count;
        let required = (core_count >= FILTERED_FROM_CORES).then(|| RequiredKeys::of(matchers));
        let Some(required) = required.flatten() else { return BTreeMap::new() };

        let store = self.state.store.borrow();
        let may_match = |core: CoreId, source: &Source| {
            let (from_ns, _) = reach.for_deltas().at(source.resolution_ms, i64::MIN);
            let filter = store.namespace(source.namespace).and_then(|of| of.extent().filter(core));
            filter.is_none_or(|filter| filter.may_match(&required, from_ns))
                || second.is_some_and(|second| !second.of(core, source.namespace).is_empty())
        };

        let mut responses = BTreeMap::new();
        for core in (0..core_count).map(CoreId).filter(|core| *core != self.state.core) {
            // Read the counter before the filter. If a series is added in between, the counter is
            // outdated, which invalidates the cached result.
            let change = self.state.shared.changes.get(core);
            if !sources.iter().any(|source| may_match(core, source)) {
                responses.insert(core, empty(core, change));
            }
        }
        responses
    }

    #[boxed]
    pub async fn fragment(&self, pending: Box<CoreRequest<EvaluateFragment>>) {
        let mut response =
            FragmentResponse::new(self.state.last_change(), Err(FetchError::Timeout));
        let namespaces = pending.request.sources.iter().map(|source| source.namespace);
        let evaluate = async || self.evaluate(&pending, &mut response).await;
        response.partial = self.scanner.retrying(namespaces, evaluate).await;
        pending.reply.send(response);
    }

    async fn evaluate(
        &self,
        pending: &CoreRequest<EvaluateFragment>,
        response: &mut FragmentResponse,
    ) -> Result<Partial, FetchError> {
        let request = &pending.request;
        let fragment = &request.fragment;
        let reach = ReadRange::of(fragment);
        let is_canceled = || pending.reply.is_abandoned();
        let mut trace = Trace::begin(request.is_traced);
        let mut held = pending.budget.as_ref().map(QueryMemory::hold);
        let mut budget = self.scanner.budget_of(pending).await;
        trace.note_turn();
        let bucket = Rc::clone(&budget.bucket);
        budget.cancel_if(&is_canceled)?;
        response.has_only_floats =
            request.checks_floats && Box::pin(self.has_only_floats(request, &mut budget)).await?;

        let sources = &request.sources;
        let selectors = [fragment.selection.matchers.as_slice()];
        let scope = Scope { shards: request.shards.as_deref(), second: pending.second.as_deref() };
        let series = self.scanner.series(sources, &selectors, reach, scope, budget);
        let mut series = series.await?;
        series.read_for(fragment);
        series.apply_retention_rules();
        trace.note_search(series.file_count());
        response.warnings = std::mem::take(&mut series.warnings);
        response.warnings.extend(scope.second.iter().flat_map(|second| second.warnings()).cloned());
        response.matched = series.len() as u64;
        response.reads_all_raw = series.reads_all_raw && response.matched > 0;
        response.with_samples = 0;
        response.aggregated = 0;
        response.bytes = 0;
        response.docs = self.docs(sources, &series, reach.range_ns);
        if response.matched > request.series_max && !request.cut {
            return Err(FetchError::TooManySeries);
        }

        self.count_series(response.docs, response.matched.min(request.series_max))?;
        let now_ms = Timestamp(self.state.now_ns()).to_ms();
        let mut evaluation = FragmentEval::new(fragment).at_present(now_ms);
        let mut metrics = MetricCounts::default();
        let mut picker = LabelPicker::new(fragment.labels_used());

        'series: for at in 0..response.matched.min(request.series_max) as usize {
            if !series.read(at).await? {
                break;
            }

            trace.note_disk(self.count_disk(&mut series)?);
            let begun;
            let weight = {
                let store = self.state.store.borrow();
                let Some((labels, bytes)) = series.pick(&store, &mut picker) else { continue };
                let samples = series.samples();
                let weight = note_series(response, bytes, &samples, series.is_aggregated());
                metrics.count(labels, weight > 0, series.is_aggregated());
                begun = trace.clock();
                if weight > 0 {
                    evaluation.push_some(labels, &samples).map_err(FetchError::Query)?;
                }
                weight
            };

            loop {
                if let Some(held) = &mut held {
                    held.grow_to(evaluation.held_bytes())?;
                }
                if !evaluation.has_steps_left() {
                    break;
                }

                series.look().await?;
                let store = self.state.store.borrow();
                // The namespace was deleted in the middle of this series. The evaluation accepts no
                // other series before this one is complete, so stop.
                let Some((labels, _)) = series.pick(&store, &mut picker) else { break 'series };
                evaluation.push_some(labels, &series.samples()).map_err(FetchError::Query)?;
            }

            trace.note_series(begun, weight);
            series.note_work(evaluation.take_work());
        }

        response.metrics = metrics.finish();
        response.trace = trace.end(&bucket);
        response.held_bytes = held.map_or(0, Reservation::leave);
        Ok(evaluation.finish())
    }

    async fn has_only_floats(
        &self,
        request: &EvaluateFragment,
        budget: &mut ReadBudget<'_>,
    ) -> Result<bool, FetchError> {
        let Some(metric) = request.fragment.selection.metric() else { return Ok(false) };
        let reach = ReadRange::of(&request.fragment);
        for source in &request.sources {
            let range_ns = reach.of_source(source, &request.sources, i64::MIN);
            if !self.scanner.has_only_floats(source.namespace, metric, range_ns, budget).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    #[boxed]
    pub async fn series(&self, pending: CoreRequest<ReadSeries>) {
        let namespaces = pending.request.sources.iter().map(|source| source.namespace);
        let read =
            self.scanner.retrying(namespaces, async || self.read_series(&pending).await).await;
        pending.reply.send(read);
    }

    async fn read_series(
        &self,
        pending: &CoreRequest<ReadSeries>,
    ) -> Result<SeriesRead, FetchError> {
        let job = &pending.request;
        let reach = job.reach();
        let is_canceled = || pending.reply.is_abandoned();
        let mut held = pending.budget.as_ref().map(QueryMemory::hold);
        let mut budget = self.scanner.budget_of(pending).await;
        budget.cancel_if(&is_canceled)?;

        let selectors = [job.matchers.as_slice()];
        let scope = Scope { shards: job.shards.as_deref(), second: pending.second.as_deref() };
        let series = self.scanner.series(&job.sources, &selectors, reach, scope, budget);
        let mut series = series.await?;
        series.apply_retention_rules();
        series.want_starts(job.for_query.is_some_and(|query| query.uses_starts));
        if job.for_query.is_some() && job.is_counted {
            series.want_points();
        }

        let mut warnings = std::mem::take(&mut series.warnings);
        warnings.extend(scope.second.iter().flat_map(|second| second.warnings()).cloned());

        let matched = series.len() as u64;
        let docs = self.docs(&job.sources, &series, reach.range_ns);
        let mut details = job.for_query.map(|_| ReadDetails { matched, docs, series: Vec::new() });

        if matched >= job.series_max && !job.cut {
            if details.is_some() {
                // The series limit is exceeded, but return only the counts instead of an error. The
                // caller rejects the query, and reports the total of all cores.
                return Ok(SeriesRead { series: Vec::new(), warnings, details });
            }
            return Err(FetchError::Limit(format!(
                "remote read matches {matched} series on one core, the limit is {}: narrow the \
                 matchers, raise limits.perQuery.maxFetchedSeries (or the M3-Limit-Max-Series \
                 header), or accept a truncated result with M3-Limit-Require-Exhaustive: false",
                job.series_max
            )));
        }

        if job.is_counted {
            self.count_series(docs, matched.min(job.series_max))?;
        }

        let mut out = Vec::new();
        let mut samples = 0;
        let mut label_bytes = 0;

        for at in 0..matched.min(job.series_max) as usize {
            if !series.read(at).await? {
                break;
            }

            if job.is_counted {
                self.count_disk(&mut series)?;
            }

            let Samples { times_ms, values, histograms, starts, resolutions, .. } =
                series.samples();
            if values.is_empty() && histograms.is_empty() {
                continue;
            }

            let weights = histograms.iter().map(|(_, histogram)| histogram_weight(histogram));
            samples += values.len() as u64 + weights.sum::<u64>();

            if samples > job.samples_max {
                if details.is_some() {
                    return Err(FetchError::Query(QueryError::TooManySamples));
                }
                return Err(FetchError::Limit(format!(
                    "remote read would return more than {} samples: query a shorter range or \
                     fewer series",
                    job.samples_max
                )));
            }

            let store = self.state.store.borrow();
            let Some(labels) = series.labels(&store) else { continue };
            label_bytes += labels.len() as u64;
            if let Some(held) = &mut held {
                held.grow_to(label_bytes + 16 * samples)?;
            }
            if let Some(details) = &mut details {
                let starts = starts.to_vec();
                let resolutions = resolutions.to_vec();
                let points_ns = series.points_ns();
                details.series.push(SeriesDetails { starts, resolutions, points_ns });
            }

            let points = times_ms.iter().copied().zip(values.iter().copied());
            let labels = Labels::from_canonical(&labels);
            let histograms = histograms.to_vec();
            out.push(Series { labels, points: points.collect(), histograms });
        }

        Ok(SeriesRead { series: out, warnings, details })
    }

    /// Reads series for a replica that merges them with its own.
    #[boxed]
    pub async fn raw(&self, pending: CoreRequest<ReadRaw>) {
        let namespaces = pending.request.sources.iter().map(|source| source.namespace);
        let read = self.scanner.retrying(namespaces, async || self.read_raw(&pending).await).await;
        pending.reply.send(read);
    }

    async fn read_raw(&self, pending: &CoreRequest<ReadRaw>) -> Result<RawSeries, FetchError> {
        let request = &pending.request;
        let is_canceled = || pending.reply.is_abandoned();
        let mut held = pending.budget.as_ref().map(QueryMemory::hold);
        let mut budget = self.scanner.budget_of(pending).await;
        budget.cancel_if(&is_canceled)?;

        let selectors = [request.matchers.as_slice()];
        let scope = Scope { shards: request.shards.as_deref(), second: None };
        let mut response = RawSeries::default();
        let mut bytes = 0;
        let wanted = (request.reach, scope.shards);
        let reach =
            self.scanner.reach_for_deltas(&request.sources, &selectors, wanted, &mut budget);
        let reach = reach.await?;

        for source in &request.sources {
            let from_ms = self.scanner.serves_from_ms(source, &request.sources);
            let range_ns = reach.of_source(source, &request.sources, from_ms);
            let (mut reader, missing) = self
                .scanner
                .reader(source.namespace, &selectors, range_ns, scope, &mut budget)
                .await?;
            reader.want_details(request.has_details);
            response.warnings.extend(missing);

            let mut series = PackedSeries::default();
            for at in 0..reader.selection.len() {
                if !reader.gather(at, &mut budget).await? {
                    break;
                }

                reader.buffer.runs.finalize();
                let store = self.state.store.borrow();
                let Some(store) = store.namespace(source.namespace) else { break };
                let hash = reader.selection.hash(store, at).map_err(|_| FetchError::Undecodable)?;
                let labels = reader.selection.labels(store, at);
                series.push(hash, &labels, &reader.buffer.runs).map_err(too_long)?;
                if let Some(held) = &mut held {
                    held.grow_to(bytes + series.as_bytes().len() as u64)?;
                }
            }

            bytes += series.as_bytes().len() as u64;
            if self.state.store.borrow().core() == CoreId::FIRST {
                response.deletions.extend(self.state.deletions(source.namespace, range_ns));
            }
            response.sources.push(RawSource { namespace: source.namespace, from_ms, series });
        }

        if let Some(held) = held {
            let _ = held.leave();
        }
        Ok(response)
    }

    /// Counts the series that a query is about to read against the node-wide query limits. `docs`
    /// is the number of series times their blocks.
    fn count_series(&self, docs: u64, series: u64) -> Result<(), FetchError> {
        self.count_read(ReadKind::Blocks, docs)?;
        self.count_read(ReadKind::Series, series)?;
        self.count_read(ReadKind::DiskBytes, 0)
    }

    /// Counts the bytes read from disk since the last call against the node-wide query limits, and
    /// returns them.
    #[inline]
    fn count_disk(&self, series: &mut SeriesReader<'_>) -> Result<u64, FetchError> {
        let bytes = series.take_disk_bytes();
        if bytes > 0 {
            self.count_read(ReadKind::DiskBytes, bytes)?;
        }
        Ok(bytes)
    }

    pub(super) fn count_read(&self, kind: ReadKind, count: u64) -> Result<(), FetchError> {
        let limits = &self.state.catalog.borrow().query_limits;
        self.state
            .shared
            .recent
            .add(kind, count, limits)
            .map_err(|error| FetchError::Limit(error.to_string()))
    }

    /// The number of matched series times the number of blocks in the range, which M3 calls docs.
    fn docs(
        &self,
        sources: &[Source],
        series: &SeriesReader<'_>,
        (from_ns, to_ns): (i64, i64),
    ) -> u64 {
        let store = self.state.store.borrow();
        let of_source = |(source, matched): (&Source, usize)| {
            let Some(store) = store.namespace(source.namespace) else { return 0 };
            matched as u64 * store.blocks_within(from_ns, to_ns).max(1)
        };
        sources.iter().zip(series.len_by_source()).map(of_source).sum()
    }
}

/// Adds a series to the response's statistics, and returns its weight in samples.
fn note_series(
    response: &mut FragmentResponse,
    label_bytes: u64,
    samples: &Samples<'_>,
    is_aggregated: bool,
) -> u64 {
    let weights = samples.histograms.iter().map(|(_, histogram)| histogram_weight(histogram));
    let weight = samples.float_count() + weights.sum::<u64>();
    response.bytes += label_bytes + 16 * weight;
    response.aggregated += u64::from(is_aggregated);

    if weight > 0 {
        response.with_samples += 1;
        for (_, resolution_ms) in samples.resolutions {
            if !response.resolutions_ms.contains(resolution_ms) {
                response.resolutions_ms.push(*resolution_ms);
            }
        }
    }
    weight
}

/// Counts series by metric name. Series of one metric mostly follow each other.
#[derive(Default)]
struct MetricCounts {
    by_name: HashMap<Vec<u8>, MetricStats>,
    last: (Vec<u8>, MetricStats),
}

impl MetricCounts {
    fn count(&mut self, labels: &[u8], has_samples: bool, is_aggregated: bool) {
        let name = fields(labels).find(|field| field.name == METRIC_NAME.as_bytes());
        let name = name.map_or(&b""[..], |field| field.value);
        if name != self.last.0 {
            self.add_last();
            name.clone_into(&mut self.last.0);
        }
        let counts = &mut self.last.1;
        *if has_samples { &mut counts.with_samples } else { &mut counts.no_samples } += 1;
        *if is_aggregated { &mut counts.aggregated } else { &mut counts.unaggregated } += 1;
    }

    fn add_last(&mut self) {
        let counts = std::mem::take(&mut self.last.1);
        if counts == MetricStats::default() {
            return;
        }

        let name = &self.last.0;
        if let Some(all) = self.by_name.get_mut(name) {
            *all += counts;
        } else if self.by_name.len() < METRIC_NAMES_MAX {
            self.by_name.insert(name.clone(), counts);
        }
    }

    /// The counts in the order of the names.
    fn finish(mut self) -> Vec<(String, MetricStats)> {
        self.add_last();

        let named = |(name, counts)| Some((String::from_utf8(name).ok()?, counts));
        let mut all = Vec::from_iter(self.by_name.into_iter().filter_map(named));
        all.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        all
    }
}
