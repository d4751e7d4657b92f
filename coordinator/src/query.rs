//! Queries: parse, plan, send the fragments to the cores, combine the results.
//!
//! Selector, range function and aggregation run on the core that owns the series; only partial
//! results travel. Every core works on every fragment at once, in a cluster those of all nodes.

mod cached;
mod remote_read;
mod sites;
mod steps;
mod trace;

use crate::CoordinatorError;
use crate::fan_out::{NodeResults, RequestLimits};
use crate::fetch::{Fetcher, Limits, ReadContext, ReadKind};
use crate::read::owners::{Owners, Pending};
use crate::read_permit::ReadPermit;
use crate::remote::wire::{FragmentResult, FragmentsRequest, FragmentsResponse};
use crate::request::{
    FetchOptions, Limited, Notes, QueryCost, QueryOutput, QueryRequest, RESOLUTION_WARNING,
};
use crate::restriction::restrict;
use crate::result_cache::{Change, Changes};
use crate::shared::Shared;
use crate::stats::CallStats;
use crate::usage::{Uses, names_of_stats};
use m3_dbnode::DbNode;
use m3_dbnode::catalog::Source;
use m3_dbnode::query_memory::Reservation;
use m3_dbnode::request::{EvaluateFragment, FragmentResponse};
use m3_io::budget::MemoryReservation;
use m3_io::time;
use m3_io::{boxed, failpoint};
use m3_metric::fetch::{FetchStats, MetricStats};
use m3_metric::value::Value;
use m3_metric::{Histogram, Span, slices};
use m3_query::promql;
use m3_query::{Evaluation, Fragment, Partial, Plan, QueryError, QueryParams, Step};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use trace::{TraceBuilder, traces_of};

/// The approximate size of a sample in a JSON response: a time, a value, brackets.
const RESPONSE_SAMPLE_BYTES: u64 = 32;

/// What a step of one series takes while it is evaluated: as input, in a window, and as output.
const STEP_BYTES: u64 = 64;
/// The series of shorter subqueries are small enough to be counted afterwards.
const RESERVED_STEPS_MIN: usize = 100_000;

/// The fragments of one query that are in progress. Each takes turns and slots of links.
const FRAGMENTS_AT_ONCE: usize = 16;

/// Prometheus' warning if its `limit` left results out.
const WARNING_TRUNCATED: &str = "results truncated due to limit";

/// The state of a fetch from this site's cores.
struct Running<'a> {
    context: &'a ReadContext<'a>,
    /// The namespaces that serve each fragment.
    sources: Vec<Vec<Source>>,
    /// The changes that the owners had seen when they responded.
    changes: Changes,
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
        let node = Rc::clone(&fetcher.node);
        let shared = Arc::clone(&fetcher.shared);
        Self { node, shared, fetcher, stats, uses: RefCell::default() }
    }

    /// The metrics that were read since the last call.
    pub(crate) fn take_uses(&self) -> Uses {
        self.uses.take()
    }

    /// Evaluates a query.
    #[boxed]
    pub async fn query(&self, request: &QueryRequest) -> Result<QueryOutput, CoordinatorError> {
        self.run(&request.fetch, async |permit| self.evaluate_new(request, permit).await).await
    }

    /// Runs the work of a query once there is memory, until its deadline, and counts it.
    pub(crate) async fn run<T>(
        &self,
        fetch: &FetchOptions,
        work: impl AsyncFnOnce(ReadPermit) -> Result<T, CoordinatorError>,
    ) -> Result<T, CoordinatorError> {
        let begun = time::now();
        let permit = self.fetcher.admit(fetch).await?;
        // The future is large, and each combinator around it would hold a copy.
        let timed = time::timeout(fetch.timeout, Box::pin(work(permit))).await;
        let result = timed.unwrap_or(Err(CoordinatorError::Timeout));
        self.stats.borrow_mut().query(result.is_ok(), time::now().since(begun));
        result
    }

    fn params(&self, request: &QueryRequest, is_for_m3: bool) -> QueryParams {
        let settings = &self.shared.query;
        QueryParams {
            start_ms: request.start_ms,
            end_ms: request.end_ms,
            step_ms: request.step_ms.unwrap_or(settings.default_step_ms),
            instant: request.step_ms.is_none(),
            lookback_ms: request.fetch.lookback_ms.unwrap_or(settings.lookback_ms),
            samples_max: settings.samples_max,
            default_step_ms: settings.default_step_ms,
            closed_windows: is_for_m3,
            delays_names: settings.delays_names && !is_for_m3,
            uses_starts: settings.uses_starts && !is_for_m3,
            keeps_metric_names: settings.keeps_metric_names,
        }
    }

    /// Evaluates a query from the samples.
    async fn evaluate_uncached(
        &self,
        request: &QueryRequest,
        permit: ReadPermit,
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
            restrict(&mut plan, &restriction.matchers, &restriction.strip)?;
        }
        if request.counts_samples {
            plan.count_samples();
        }

        self.check_length(&plan, fetch, request.end_ms.saturating_sub(request.start_ms))?;
        let range_max_ms = self.limit_range(&mut plan, fetch)?;
        let mut notes = Notes::default();
        notes.limited.extend(range_max_ms.map(|_| Limited::Range));
        let mut context = self.fetcher.context(fetch, permit);
        context.is_traced = request.is_traced;
        let _reserved = self.reserve_steps(&plan, &context)?;

        let mut shown_max = request.series_shown_max.filter(|limit| *limit > 0);
        if is_for_m3 {
            // M3 has only the limit of the fetch, and its header takes precedence over the
            // parameter.
            if fetch.series_max.is_none() && request.series_shown_max.is_some() {
                context.limits.series = shown_max.unwrap_or(u64::MAX);
            }
            shown_max = None;
        } else if plan.has_aggregation() && self.fetcher.series_max(fetch).is_none() {
            // The result is small however many series go into it. Memory and time bound the work.
            context.limits.series = u64::MAX;
        }

        let waits = self.fetcher.waits(fetch)?;
        let fetched_until_ms = plan.fetch_range_ms().map(|(_, end)| end);
        trace.note(|| "plan".to_owned());

        let fragments = plan.fragments();
        let selectors = fragments.iter().map(|fragment| fragment.selection.matchers.as_slice());
        let sites = self.fetcher.sites(ReadKind::Series, selectors, &context);
        let has_other_sites = sites.is_some();
        let mut of_sites = Vec::new();

        let (response, changes) = match sites {
            None => self.fetch_local(fragments, &context).await?,
            Some(sites) => {
                let query = FragmentsRequest {
                    text: text.clone(),
                    counts_samples: request.counts_samples,
                    is_traced: request.is_traced,
                    ..for_other_sites(fetch, self.params(request, is_for_m3), range_max_ms)
                };
                let fetch = Box::pin(self.fetch_from_sites(&sites, (fragments, &query), &context));
                let mut response = fetch.await?;
                of_sites = sites.finish(&mut response.notes);
                context.raw.take();
                (response, Changes::default())
            }
        };

        notes.append(response.notes);
        trace.note_fetch(fragments, &response.results, of_sites);

        let fetched = time::now();
        let partials = response.results.into_iter().map(|result| result.partials).collect();
        let mut output = self.evaluate(plan, partials, &context).await?;
        trace.note(|| "merge the partial results and evaluate".to_owned());

        let cost = QueryCost {
            fetched: fetched.since(begun),
            evaluated: time::now().since(fetched),
            counts: output.counts,
            samples_held_max: output.samples_held_max,
            fetched_until_ms,
            changes,
            has_other_sites,
        };

        if let Some(fetched) = notes.fetched.as_mut().filter(|_| waits) {
            fetched.series_waited = fetched.series_with_samples + fetched.series_no_samples;
        }
        if self.in_turns(&context, cut(&mut output.value, shown_max.unwrap_or(u64::MAX))).await {
            notes.warnings.push(WARNING_TRUNCATED.to_owned());
        }
        if !is_for_m3 && !fetch.is_for_rule {
            notes.warnings.extend(output.warnings);
            notes.infos.extend(output.infos);
        }

        notes.trace = trace.end(text);
        let mut output = QueryOutput { value: output.value, notes, cost };
        self.reserve_response(&mut output)?;
        Ok(output)
    }

    /// Results are counted after each series. That is too late for a subquery with millions of
    /// steps, so the work on one of its series is reserved in advance.
    fn reserve_steps(
        &self,
        plan: &Plan,
        context: &ReadContext<'_>,
    ) -> Result<Option<(Reservation, MemoryReservation)>, CoordinatorError> {
        let steps = plan.steps_max();
        if steps < RESERVED_STEPS_MIN {
            return Ok(None);
        }

        let bytes = STEP_BYTES.saturating_mul(steps as u64);
        let mut held = context.memory.hold();
        held.grow_to(bytes)?;

        let memory = &self.shared.storage.memory;
        let reserved =
            memory.budget().reserve(bytes).ok_or_else(|| memory.reject_large_query(bytes))?;
        Ok(Some((held, reserved)))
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
        partials: Vec<Vec<Partial>>,
        context: &ReadContext<'_>,
    ) -> Result<m3_query::QueryOutput, CoordinatorError> {
        let mut held = context.memory.hold();
        let parts_bytes = context.memory.left_bytes();
        let mut turn = self.node.turns().begin_for(context.memory.owner()).await;
        let mut evaluation = Evaluation::new(plan, partials);

        loop {
            failpoint("evaluate", b"");
            match evaluation.step() {
                Step::Yield => {
                    self.shared.storage.memory.admit_query()?;
                    // The parts become results one after the other.
                    held.grow_to(evaluation.held_bytes().saturating_sub(parts_bytes))?;
                    turn.next_if_over().await;
                }
                Step::Done(output) => return Ok(output?),
            }
        }
    }

    /// Applies a tenant's limit on length to what each selector reads beyond `exempt_ms`. The usual
    /// lookback does not count.
    fn check_length(
        &self,
        plan: &Plan,
        fetch: &FetchOptions,
        exempt_ms: i64,
    ) -> Result<(), CoordinatorError> {
        let selections = plan.fragments().iter().map(|fragment| &fragment.selection);
        let longest_ms = selections.map(|of| of.end_ms.saturating_sub(of.start_ms)).max();
        let length_ms = longest_ms.unwrap_or(0).saturating_sub(exempt_ms);
        if length_ms > self.shared.query.lookback_ms {
            self.fetcher.tenants(fetch).check_length(length_ms)?;
        }
        Ok(())
    }

    /// Rejects a plan that fetches too long a range, or truncates the range to its latest part and
    /// returns the length of that.
    fn limit_range(
        &self,
        plan: &mut Plan,
        fetch: &FetchOptions,
    ) -> Result<Option<i64>, CoordinatorError> {
        let Some((start, end)) = plan.fetch_range_ms() else { return Ok(None) };
        let most_ms = self.fetcher.range_limit(fetch, end.saturating_sub(start))?;
        Ok(most_ms.inspect(|most_ms| plan.cut_range(*most_ms)))
    }

    /// The partial results of this site, and the changes of settled samples that they include.
    async fn fetch_local(
        &self,
        fragments: &[Fragment],
        context: &ReadContext<'_>,
    ) -> Result<(FragmentsResponse, Changes), CoordinatorError> {
        let ReadContext { fetch, memory, .. } = context;
        let mut earlier_bytes = None;

        let fetched = self.fetcher.reader(fetch).with_owners(fetch, async |owners| {
            // What was fetched before a node failed is gone.
            let earlier_bytes = *earlier_bytes.get_or_insert(memory.left_bytes());
            memory.free_left(memory.left_bytes().saturating_sub(earlier_bytes));

            let selections = fragments.iter().map(|fragment| &fragment.selection);
            let sources = selections
                .map(|of| self.fetcher.sources_of(fetch, &of.matchers, (of.start_ms, of.end_ms)));
            let sources = sources.collect::<Result<_, _>>()?;
            let mut running = Running { context, sources, changes: Changes::default() };
            let response = self.fetch(fragments, &mut running, owners).await?;
            Ok((response, running.changes))
        });

        let ((mut response, changes), unmet) = fetched.await?;
        response.notes.add_unmet(unmet);
        Ok((response, changes))
    }

    /// The partial results of every fragment from all cores, in the order of the cores.
    async fn fetch(
        &self,
        fragments: &[Fragment],
        running: &mut Running<'_>,
        owners: &Owners,
    ) -> Result<FragmentsResponse, CoordinatorError> {
        let mut results = Vec::new();
        let mut notes = Notes::default();
        if fragments.is_empty() {
            return Ok(FragmentsResponse { results, notes });
        }

        let context = running.context;
        let mut pending = VecDeque::new();

        let mut fetched_series = 0;
        let mut metrics = BTreeMap::new();
        let namespaces = self.fetcher.names(running.sources.iter().flatten().copied());
        let mut stats = FetchStats { namespaces, ..FetchStats::default() };

        for at in 0..fragments.len() {
            for next in at + pending.len()..fragments.len().min(at + FRAGMENTS_AT_ONCE) {
                let read = running.read_fragment(fragments, next, owners, None);
                pending.push_back(if next == 0 { read } else { read.spawn() });
            }

            let of_fragment = pending.pop_front().expect("the fragment was begun");
            let (nodes, owners) = of_fragment.by_node(owners).await?;
            let mut nodes = running.take(nodes)?;
            let matched = nodes.iter().flat_map(|node| &node.responses).map(|of| of.matched);
            fetched_series += matched.sum::<u64>().min(context.limits.series);
            context.tenants.check_series(fetched_series)?;

            if let Some(quotas) = over_limit(&nodes, &context.limits)? {
                notes.add_series_limit();
                let responses = nodes.iter().flat_map(|node| &node.responses);
                context.memory.free_left(responses.map(|response| response.held_bytes).sum());
                let again = running.read_fragment(fragments, at, &owners, Some(quotas));
                nodes = running.take(again.by_node(&owners).await?.0)?;
            }

            let traces = nodes.iter().flat_map(traces_of).collect();
            let responses: Vec<_> = nodes.into_iter().flat_map(|node| node.responses).collect();
            for response in &responses {
                response.warnings.iter().for_each(|warning| notes.add_warning(warning.clone()));
                add_stats(&mut stats, &mut metrics, response);
            }

            if let Some(range_ms) = fragments[at].range_ms() {
                let resolutions = responses.iter().flat_map(|response| &response.resolutions_ms);
                warn_of_resolution(&mut notes, range_ms, resolutions.copied());
            }
            let partials = responses.into_iter().map(|response| response.partial);
            results.push(FragmentResult { partials: partials.collect::<Result<_, _>>()?, traces });
        }

        stats.metrics = metrics.into_iter().collect();
        let selectors = fragments.iter().map(|fragment| fragment.selection.matchers.as_slice());
        self.uses.borrow_mut().record(selectors, names_of_stats(&stats.metrics));
        notes.fetched = Some(stats);
        Ok(FragmentsResponse { results, notes })
    }
}

/// What another site needs, besides the query itself, to plan it as this one has.
fn for_other_sites(
    fetch: &FetchOptions,
    params: QueryParams,
    range_max_ms: Option<i64>,
) -> FragmentsRequest {
    let restriction = fetch.caller.restriction.clone().unwrap_or_default();
    FragmentsRequest {
        text: String::new(),
        steps: None,
        params,
        matchers: restriction.matchers,
        strip: restriction.strip,
        counts_samples: false,
        range_max_ms,
        is_traced: false,
        fragments: Vec::new(),
    }
}

impl Running<'_> {
    fn read_fragment(
        &self,
        fragments: &[Fragment],
        at: usize,
        owners: &Owners,
        quotas: Option<Vec<Vec<u64>>>,
    ) -> Pending<FragmentResponse> {
        let ReadContext { deadline, memory, is_traced, .. } = self.context;
        let request = EvaluateFragment {
            sources: self.sources[at].clone(),
            fragment: fragments[at].clone(),
            series_max: self.context.series_max(),
            cut: quotas.is_some(),
            is_traced: *is_traced,
            shards: None,
        };

        let budget = Some(Arc::clone(memory));
        owners.read_shards(request, quotas, RequestLimits { deadline: *deadline, budget })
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
                    let mut held = self.context.memory.hold();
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
    limits: &Limits,
) -> Result<Option<Vec<Vec<u64>>>, CoordinatorError> {
    let responses = || nodes.iter().flat_map(|node| &node.responses);
    let matched = responses().map(|response| response.matched).sum();
    let docs = responses().map(|response| response.docs).sum();
    let Some(mut left) = check_limits(matched, docs, limits)? else { return Ok(None) };
    let mut take = |response: &FragmentResponse| {
        let quota = response.matched.min(left);
        left -= quota;
        quota
    };
    Ok(Some(nodes.iter().map(|node| node.responses.iter().map(&mut take).collect()).collect()))
}

/// Rejects a fetch that exceeds a limit, or returns to how many series it is truncated.
fn check_limits(matched: u64, docs: u64, limits: &Limits) -> Result<Option<u64>, CoordinatorError> {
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
    Ok(Some(limits.series.min(limits.docs / per_doc)))
}

/// Adds M3's warning if samples lie further apart than a selector's range is long. The result is
/// then an estimate from the neighboring samples ([`m3_query::resolution`]).
fn warn_of_resolution(notes: &mut Notes, range_ms: i64, resolutions_ms: impl Iterator<Item = i64>) {
    let longer: BTreeSet<i64> = resolutions_ms.filter(|ms| *ms > range_ms).collect();
    if longer.is_empty() {
        return;
    }

    let longer: Vec<_> = longer.into_iter().map(|ms| Span::from_ms(ms).to_string()).collect();
    let range = Span::from_ms(range_ms);
    let resolutions = longer.join(", ");
    let text = format!("{RESOLUTION_WARNING}_range: {range}, resolutions: {resolutions}");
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
async fn cut(value: &mut Value, most: u64) -> bool {
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    let len = match value {
        Value::Scalar { .. } | Value::String { .. } => return false,
        Value::Vector(elements) => {
            let len = elements.len();
            slices::truncate(elements, most).await;
            len
        }
        Value::Matrix(series) => {
            let len = series.len();
            slices::truncate(series, most).await;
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
