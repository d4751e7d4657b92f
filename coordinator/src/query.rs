//! Queries: parse, plan, send the fragments to the cores, combine the results.
//!
//! Selector, range function and aggregation run on the core that owns the series; only partial
//! results travel. Every core works on every fragment at once, in a cluster those of all nodes.

mod cached;
mod remote_read;
mod trace;

use crate::CoordinatorError;
use crate::fan_out::{NodeResults, RequestLimits};
use crate::fetch::{Fetcher, Limits};
use crate::read::owners::{Owners, Pending};
use crate::request::{FetchOptions, Limited, Notes, QueryCost, QueryOutput, QueryRequest};
use crate::result_cache::{Change, Changes};
use crate::shared::Shared;
use crate::stats::CallStats;
use crate::usage::{Uses, names_of_stats};
use m3_dbnode::DbNode;
use m3_dbnode::catalog::Source;
use m3_dbnode::query_memory::QueryMemory;
use m3_dbnode::request::{EvaluateFragment, FragmentResponse};
use m3_io::budget::WAIT_MAX;
use m3_io::failpoint;
use m3_io::time::{self, Monotonic};
use m3_metric::fetch::{FetchStats, MetricStats};
use m3_metric::value::Value;
use m3_metric::{Histogram, Span};
use m3_query::promql;
use m3_query::{Evaluation, Plan, QueryError, QueryParams, Step};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use trace::{CoreTrace, TraceBuilder};

/// The step of subqueries that name none: Prometheus' default evaluation interval.
const DEFAULT_STEP_MS: i64 = 60_000;

/// The approximate size of a sample in a JSON response: a time, a value, brackets.
const RESPONSE_SAMPLE_BYTES: u64 = 32;

/// Prometheus' warning if its `limit` left results out.
const WARNING_TRUNCATED: &str = "results truncated due to limit";
/// M3's warning if a fetch limit left series out.
const WARNING_NOT_EXHAUSTIVE: &str = "m3db exceeded query limit: results not exhaustive";

/// The state of a query that is being fetched.
struct Running {
    /// The namespaces that serve each fragment.
    sources: Vec<Vec<Source>>,
    limits: Limits,
    deadline: Monotonic,
    notes: Notes,
    /// The memory of the results.
    memory: Arc<QueryMemory>,
    /// The changes that the owners had seen when they responded.
    changes: Changes,
    /// Where the cores' time went, by fragment, if the query is traced.
    traces: Option<Vec<Vec<CoreTrace>>>,
}

impl Running {
    /// Forgets what was fetched before a node failed.
    fn begin_again(&mut self) {
        self.changes = Changes::default();
        self.traces.iter_mut().for_each(Vec::clear);
        self.memory.free_left(self.memory.left_bytes());
    }
}

/// Evaluates the PromQL queries and remote reads of one core's clients.
pub struct QueryEngine {
    node: Rc<DbNode>,
    shared: Arc<Shared>,
    fetcher: Rc<Fetcher>,
    stats: Rc<RefCell<CallStats>>,
    /// The metrics that were read since core 0 last collected them.
    uses: RefCell<Uses>,
}

impl QueryEngine {
    pub(crate) fn new(fetcher: Rc<Fetcher>, stats: Rc<RefCell<CallStats>>) -> Self {
        let (node, shared) = (Rc::clone(&fetcher.node), Arc::clone(&fetcher.shared));
        Self { node, shared, fetcher, stats, uses: RefCell::default() }
    }

    /// The metrics that were read since the last call.
    pub(crate) fn take_uses(&self) -> Uses {
        self.uses.take()
    }

    /// Evaluates a query.
    pub async fn query(&self, request: &QueryRequest) -> Result<QueryOutput, CoordinatorError> {
        let begun = time::now();
        let until = begun.plus(request.fetch.timeout.min(WAIT_MAX));
        self.node.flusher.wait_for_memory(until).await;
        self.shared.storage.memory.admit_query()?;
        let work = self.evaluate_new(request, request.fetch.deadline());
        let timed = time::timeout(request.fetch.timeout, work).await;
        let result = timed.unwrap_or(Err(CoordinatorError::Timeout));
        self.stats.borrow_mut().query(result.is_ok(), time::now().since(begun));
        result
    }

    /// Evaluates the fragments of another site's query over this site's series.
    pub async fn evaluate_fragments(
        &self,
        _request: &[u8],
        _fetch: &FetchOptions,
    ) -> Result<(Vec<u8>, Notes), CoordinatorError> {
        Err(CoordinatorError::Unavailable("fragments are not evaluated".to_owned()))
    }

    fn params(&self, request: &QueryRequest, is_for_m3: bool) -> QueryParams {
        let settings = &self.shared.query;
        QueryParams {
            start_ms: request.start_ms,
            end_ms: request.end_ms,
            step_ms: request.step_ms.unwrap_or(DEFAULT_STEP_MS),
            instant: request.step_ms.is_none(),
            lookback_ms: request.fetch.lookback_ms.unwrap_or(settings.lookback_ms),
            samples_max: settings.samples_max,
            default_step_ms: DEFAULT_STEP_MS,
            closed_windows: is_for_m3,
            delays_names: settings.delays_names && !is_for_m3,
            uses_starts: settings.uses_starts && !is_for_m3,
        }
    }

    /// Evaluates a query from the samples.
    async fn evaluate_uncached(
        &self,
        request: &QueryRequest,
        deadline: Monotonic,
    ) -> Result<QueryOutput, CoordinatorError> {
        let QueryRequest { text, fetch, .. } = request;
        let begun = time::now();
        let mut trace = TraceBuilder::begin(request.is_traced);
        // M3's engine is that of Prometheus 2: other interval bounds, and no annotations.
        let is_for_m3 = self.fetcher.is_for_m3(fetch)?;
        let expr = promql::parse(text).map_err(QueryError::from)?;
        trace.note(|| "parse".to_owned());
        let mut plan = promql::plan(expr, self.params(request, is_for_m3))?.with_text(text);
        if let Some(restriction) = &fetch.caller.restriction {
            plan.restrict(&restriction.matchers, &restriction.strip);
        }
        if request.counts_samples {
            plan.count_samples();
        }
        let notes = self.limit_range(&mut plan, fetch)?;
        let mut limits = self.fetcher.limits(fetch);
        let mut shown_max = request.series_shown_max.filter(|limit| *limit > 0);
        if is_for_m3 {
            // M3 has only the limit of the fetch, and its header takes precedence over the
            // parameter.
            if fetch.series_max.is_none() && request.series_shown_max.is_some() {
                limits.series = shown_max.unwrap_or(u64::MAX);
            }
            shown_max = None;
        }
        let sources = Vec::new();
        let (memory, changes) = (self.shared.storage.queries_memory.begin(), Changes::default());
        let traces = request.is_traced.then(Vec::new);
        let mut running = Running { sources, limits, deadline, notes, memory, changes, traces };
        let waits = self.fetcher.waits(fetch)?;
        let fetched_until_ms = plan.fetch_range_ms().map(|(_, end)| end);
        trace.note(|| "plan".to_owned());
        let fetched = self.fetcher.reader(fetch).with_owners(fetch, async |owners| {
            running.begin_again();
            let selections = plan.fragments().iter().map(|fragment| &fragment.selection);
            let sources =
                selections.map(|of| self.fetcher.sources(fetch, (of.start_ms, of.end_ms)));
            running.sources = sources.collect::<Result<_, _>>()?;
            self.fetch(&plan, &mut running, owners).await
        });
        let (partials, unmet) = fetched.await?;
        running.notes.add_unmet(unmet);
        trace.note_fetch(plan.fragments(), running.traces.as_deref().unwrap_or_default());
        let fetched = time::now();
        let mut output = self.evaluate(plan, partials, &running).await?;
        trace.note(|| "put the parts of the cores together and evaluate the rest".to_owned());
        let cost = QueryCost {
            fetched: fetched.since(begun),
            evaluated: time::now().since(fetched),
            counts: output.counts,
            samples_held_max: output.samples_held_max,
            fetched_until_ms,
            changes: running.changes,
        };
        let mut notes = running.notes;
        if let Some(fetched) = notes.fetched.as_mut().filter(|_| waits) {
            fetched.series_waited = fetched.series_with_samples + fetched.series_no_samples;
        }
        if shown_max.is_some_and(|most| cut(&mut output.value, most)) {
            notes.warnings.push(WARNING_TRUNCATED.to_owned());
        }
        if !is_for_m3 {
            notes.warnings.extend(output.warnings);
            notes.infos.extend(output.infos);
        }
        notes.trace = trace.end(text);
        let mut output = QueryOutput { value: output.value, notes, cost };
        self.reserve_response(&mut output)?;
        Ok(output)
    }

    /// Reserves the memory for writing the response.
    fn reserve_response(&self, output: &mut QueryOutput) -> Result<(), CoordinatorError> {
        let bytes = RESPONSE_SAMPLE_BYTES.saturating_mul(samples(&output.value));
        self.fetcher.hold(&mut output.notes, bytes)
    }

    /// Combines the partial results, taking turns with other queries.
    async fn evaluate(
        &self,
        plan: Plan,
        partials: Vec<Vec<m3_query::Partial>>,
        running: &Running,
    ) -> Result<m3_query::QueryOutput, CoordinatorError> {
        let mut held = running.memory.hold();
        let parts_bytes = running.memory.left_bytes();
        let mut turn = self.node.turns().begin().await;
        let mut evaluation = Evaluation::new(plan, partials);
        loop {
            failpoint("evaluate", b"");
            match evaluation.step() {
                Step::Yield => {
                    self.shared.storage.memory.admit_query()?;
                    // The parts become results one after the other.
                    held.grow_to(evaluation.held_bytes().saturating_sub(parts_bytes))?;
                    if turn.is_over() {
                        turn.next().await;
                    }
                }
                Step::Done(output) => return Ok(output?),
            }
        }
    }

    /// Rejects a plan that fetches too long a range, or truncates the range to its latest part.
    fn limit_range(
        &self,
        plan: &mut Plan,
        fetch: &FetchOptions,
    ) -> Result<Notes, CoordinatorError> {
        let mut notes = Notes::default();
        let Some((start, end)) = plan.fetch_range_ms() else { return Ok(notes) };
        if let Some(most_ms) = self.fetcher.range_limit(fetch, end.saturating_sub(start))? {
            plan.cut_range(most_ms);
            notes.limited.push(Limited::Range);
        }
        Ok(notes)
    }

    /// The partial results of every fragment from all cores, in the order of the cores.
    async fn fetch(
        &self,
        plan: &Plan,
        running: &mut Running,
        owners: &Owners,
    ) -> Result<Vec<Vec<m3_query::Partial>>, CoordinatorError> {
        if plan.fragments().is_empty() {
            return Ok(Vec::new());
        }
        let mut pending = Vec::new();
        for fragment in 0..plan.fragments().len() {
            let read = running.read_fragment(plan, fragment, owners, None);
            pending.push(if fragment == 0 { read } else { read.spawn() });
        }
        let mut partials = Vec::new();
        let mut metrics = BTreeMap::new();
        let namespaces = self.fetcher.names(running.sources.iter().flatten().copied());
        let mut stats = FetchStats { namespaces, ..FetchStats::default() };
        for (fragment, of_fragment) in pending.into_iter().enumerate() {
            let (nodes, owners) = of_fragment.by_node(owners).await?;
            let mut nodes = running.take(nodes)?;
            if let Some(quotas) = over_limit(&nodes, running)? {
                let responses = nodes.iter().flat_map(|node| &node.responses);
                running.memory.free_left(responses.map(|response| response.held_bytes).sum());
                let again = running.read_fragment(plan, fragment, &owners, Some(quotas));
                nodes = running.take(again.by_node(&owners).await?.0)?;
            }
            if let Some(traces) = &mut running.traces {
                traces.push(nodes.iter().flat_map(CoreTrace::of_node).collect());
            }
            let responses: Vec<_> = nodes.into_iter().flat_map(|node| node.responses).collect();
            for warning in responses.iter().flat_map(|response| &response.warnings) {
                if !running.notes.warnings.contains(warning) {
                    running.notes.warnings.push(warning.clone());
                }
            }
            for response in &responses {
                add_stats(&mut stats, &mut metrics, response);
            }
            if let Some(range_ms) = plan.fragments()[fragment].range_ms() {
                warn_of_resolution(&mut running.notes, range_ms, &responses);
            }
            let of_cores: Result<Vec<_>, _> =
                responses.into_iter().map(|response| response.partial).collect();
            partials.push(of_cores?);
        }
        stats.metrics = metrics.into_iter().collect();
        let selections = plan.fragments().iter().map(|fragment| &fragment.selection);
        let selectors = selections.map(|selection| selection.matchers.as_slice());
        self.uses.borrow_mut().record(selectors, names_of_stats(&stats.metrics));
        running.notes.fetched = Some(stats);
        Ok(partials)
    }
}

impl Running {
    fn read_fragment(
        &self,
        plan: &Plan,
        fragment: usize,
        owners: &Owners,
        quotas: Option<Vec<Vec<u64>>>,
    ) -> Pending<FragmentResponse> {
        let request = EvaluateFragment {
            sources: self.sources[fragment].clone(),
            fragment: plan.fragments()[fragment].clone(),
            series_max: self.limits.series,
            cut: quotas.is_some(),
            is_traced: self.traces.is_some(),
            shards: None,
        };
        let budget = Some(Arc::clone(&self.memory));
        owners.read_shards(request, quotas, RequestLimits { deadline: self.deadline, budget })
    }

    /// Accounts for the memory of other nodes' results, and notes the changes that the owners had
    /// seen.
    fn take(
        &mut self,
        mut nodes: Vec<NodeResults<FragmentResponse>>,
    ) -> Result<Vec<NodeResults<FragmentResponse>>, CoordinatorError> {
        for node in &mut nodes {
            if node.changes.is_empty() {
                let numbers = node.responses.iter().map(|response| response.change);
                node.changes = Change::of_cores(0, numbers);
            }
            self.changes.note(node.changes.iter().copied());
            if node.node.is_some() {
                for response in &mut node.responses {
                    let mut held = self.memory.hold();
                    held.grow_to(response.held_bytes)?;
                    response.held_bytes = held.leave();
                }
            }
        }
        Ok(nodes)
    }
}

/// How many series each core of each node may fetch, if together they found more than the limit and
/// the result may be truncated.
fn over_limit(
    nodes: &[NodeResults<FragmentResponse>],
    running: &mut Running,
) -> Result<Option<Vec<Vec<u64>>>, CoordinatorError> {
    let responses = || nodes.iter().flat_map(|node| &node.responses);
    let matched: u64 = responses().map(|a| a.matched).sum();
    let docs: u64 = responses().map(|a| a.docs).sum();
    let limits = &running.limits;
    // As in M3, a limit counts as exceeded when it is reached exactly.
    if matched < limits.series && docs < limits.docs {
        return Ok(None);
    }
    if limits.exhaustive {
        let shown = |limit: u64| if limit == u64::MAX { 0 } else { limit };
        return Err(CoordinatorError::Invalid(format!(
            "query exceeded limit: require_exhaustive=true, series_limit={}, series_matched={matched}, \
             docs_limit={}, docs_matched={docs}: narrow the selector, raise M3-Limit-Max-Series or \
             M3-Limit-Max-Docs, or accept a truncated result with M3-Limit-Require-Exhaustive: false",
            shown(limits.series),
            shown(limits.docs)
        )));
    }
    let per_doc = docs.div_ceil(matched.max(1)).max(1);
    let mut left = limits.series.min(limits.docs / per_doc);
    let mut take = |response: &FragmentResponse| {
        let quota = response.matched.min(left);
        left -= quota;
        quota
    };
    let quotas = nodes.iter().map(|node| node.responses.iter().map(&mut take).collect()).collect();
    if !running.notes.limited.contains(&Limited::Series) {
        running.notes.limited.push(Limited::Series);
        running.notes.warnings.push(WARNING_NOT_EXHAUSTIVE.to_owned());
    }
    Ok(Some(quotas))
}

/// Adds M3's warning if samples lie further apart than a selector's range is long. The result is
/// then an estimate from the neighboring samples ([`m3_query::resolution`]).
fn warn_of_resolution(notes: &mut Notes, range_ms: i64, responses: &[FragmentResponse]) {
    let longer = responses.iter().flat_map(|response| &response.resolutions_ms);
    let longer: BTreeSet<i64> = longer.copied().filter(|ms| *ms > range_ms).collect();
    if longer.is_empty() {
        return;
    }
    let longer: Vec<_> = longer.into_iter().map(|ms| Span::from_ms(ms).to_string()).collect();
    let range = Span::from_ms(range_ms);
    let resolutions = longer.join(", ");
    let text =
        format!("resolution larger than query range_range: {range}, resolutions: {resolutions}");
    if !notes.warnings.contains(&text) {
        notes.warnings.push(text.clone());
        notes.limited.push(Limited::Resolution(text));
    }
}

fn add_stats(
    stats: &mut FetchStats,
    metrics: &mut BTreeMap<String, MetricStats>,
    response: &FragmentResponse,
) {
    stats.responses += 1;
    stats.bytes += response.bytes;
    stats.series_with_samples += response.with_samples;
    let fetched: u64 =
        response.metrics.iter().map(|(_, metric)| metric.with_samples + metric.no_samples).sum();
    stats.series_no_samples += fetched.saturating_sub(response.with_samples);
    stats.series_aggregated += response.aggregated;
    for (name, of_core) in &response.metrics {
        *metrics.entry(name.clone()).or_default() += *of_core;
    }
}

/// Cuts a result to its first `most` series and returns whether there were more. A scalar or a
/// string is not a list and stays, as in Prometheus.
fn cut(value: &mut Value, most: u64) -> bool {
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    let len = match value {
        Value::Scalar { .. } | Value::String { .. } => return false,
        Value::Vector(elements) => {
            let len = elements.len();
            elements.truncate(most);
            len
        }
        Value::Matrix(series) => {
            let len = series.len();
            series.truncate(most);
            len
        }
    };
    len > most
}

/// The number of samples in a value; a histogram counts for several.
fn samples(value: &Value) -> u64 {
    let count: usize = match value {
        Value::Scalar { .. } | Value::String { .. } => 1,
        Value::Vector(elements) => {
            let histograms = elements.iter().filter_map(|element| element.histogram.as_deref());
            elements.len() + histograms.map(Histogram::weight).sum::<usize>()
        }
        Value::Matrix(series) => {
            let histograms = series.iter().flat_map(|one| &one.histograms);
            series.iter().map(|one| one.points.len()).sum::<usize>()
                + histograms.map(|(_, histogram)| histogram.weight()).sum::<usize>()
        }
    };
    count as u64
}
