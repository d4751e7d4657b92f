//! Queries: parse, plan, send the fragments to the cores, combine the results.
//!
//! Selector, range function and aggregation run on the core that owns the series; only partial
//! results are sent back. Every core works on every fragment at once, in a cluster those of all
//! nodes.

mod cached;
mod fragments;
mod remote_read;
mod sites;
mod steps;
mod trace;

use crate::CoordinatorError;
use crate::compute::Cores;
use crate::fetch::{Fetcher, ReadContext, ReadKind};
use crate::read::small::SmallSelectors;
use crate::read_permit::ReadPermit;
use crate::remote::fan_out::SiteFanOut;
use crate::remote::wire::{FragmentsRequest, FragmentsResponse};
use crate::request::{FetchOptions, Limited, Notes, QueryCost, QueryOutput, QueryRequest};
use crate::restriction::restrict;
use crate::result_cache::Changes;
use crate::shared::Shared;
use crate::stats::CallStats;
use crate::usage::Uses;
use m3_dbnode::DbNode;
use m3_dbnode::catalog::Source;
use m3_dbnode::query_memory::Reservation;
use m3_io::budget::MemoryReservation;
use m3_io::time;
use m3_io::{boxed, failpoint};
use m3_metric::value::Value;
use m3_metric::{Histogram, slices};
use m3_query::promql::Expr;
use m3_query::{Evaluation, Fragment, Plan, QueryError, QueryParams, Step};
use m3_query::{Pool, promql};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use trace::TraceBuilder;

/// The approximate size of a sample in a JSON response: a time, a value, brackets.
const RESPONSE_SAMPLE_BYTES: u64 = 32;

/// The bytes that one step of one series takes during evaluation: as input, in a window, and as
/// output.
const STEP_BYTES: u64 = 64;
/// A query with at least this many steps in a subquery reserves its memory in advance. With fewer
/// steps, a series is small enough to be counted after it was evaluated.
const RESERVED_STEPS_MIN: usize = 100_000;

/// Prometheus' warning if its `limit` left results out.
const WARNING_TRUNCATED: &str = "results truncated due to limit";

/// How one attempt evaluates a query. If the attempt fails with an error that its strategy may have
/// caused, the query is tried again with a more conservative strategy.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Strategy {
    /// Whether optimizations are allowed: narrowing the selectors of joins, reading repeated
    /// selectors once, and dividing the evaluation among cores.
    rewrites: bool,
    /// See [`ReadContext::is_serial`].
    is_serial: bool,
}

/// Evaluates the PromQL queries and remote reads of one core's clients.
pub struct QueryEngine {
    node: Rc<DbNode>,
    shared: Arc<Shared>,
    fetcher: Rc<Fetcher>,
    stats: Rc<RefCell<CallStats>>,
    /// The metrics that were read since core 0 last collected them.
    uses: RefCell<Uses>,
    small: SmallSelectors,
}

impl QueryEngine {
    pub(crate) fn new(fetcher: Rc<Fetcher>, stats: Rc<RefCell<CallStats>>) -> Self {
        let node = Rc::clone(&fetcher.node);
        let shared = Arc::clone(&fetcher.shared);
        Self {
            node,
            shared,
            fetcher,
            stats,
            uses: RefCell::default(),
            small: SmallSelectors::default(),
        }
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

    /// Waits until the node has memory for a query, runs its `work` within the timeout, and records
    /// the outcome and duration in the statistics.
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

    /// Plans a parsed query, restricted to the series that its caller may see.
    fn plan(
        &self,
        expr: Expr,
        request: &QueryRequest,
        is_for_m3: bool,
    ) -> Result<Plan, CoordinatorError> {
        let mut plan = promql::plan(expr, self.params(request, is_for_m3))?;
        if let Some(restriction) = &request.fetch.caller.restriction {
            restrict(&mut plan, &restriction.matchers, &restriction.strip)?;
        }
        Ok(plan)
    }

    /// Evaluates a query from stored samples, without the result cache. `sources` overrides the
    /// namespaces to read unless it is empty; see [`ReadContext::sources`].
    async fn evaluate_uncached(
        &self,
        request: &QueryRequest,
        sources: &[Vec<Source>],
        permit: ReadPermit,
    ) -> Result<QueryOutput, CoordinatorError> {
        let mut strategy = Strategy { rewrites: true, is_serial: false };
        loop {
            let mut next = strategy;
            match self.attempt(request, sources, permit, strategy, &mut next).await {
                Err(_) if next != strategy => strategy = next,
                result => return result,
            }
        }
    }

    /// Evaluates a query once with `strategy`. On an error, it sets `next` to another strategy if
    /// that might avoid the error, or report it exactly as Prometheus would.
    async fn attempt(
        &self,
        request: &QueryRequest,
        sources: &[Vec<Source>],
        permit: ReadPermit,
        strategy: Strategy,
        next: &mut Strategy,
    ) -> Result<QueryOutput, CoordinatorError> {
        let QueryRequest { text, fetch, .. } = request;
        let begun = time::now();
        let mut trace = TraceBuilder::begin(request.is_traced);

        // M3's engine is that of Prometheus 2: other interval bounds, and no annotations.
        let is_for_m3 = self.fetcher.is_for_m3(fetch)?;
        let expr = promql::parse(text).map_err(QueryError::from)?;
        trace.note(|| "parse".to_owned());

        let mut plan = self.plan(expr, request, is_for_m3)?.with_text(text);
        if request.counts_samples {
            plan.count_samples();
        }

        self.check_length(&plan, fetch, request.end_ms.saturating_sub(request.start_ms))?;
        let range_max_ms = self.limit_range(&mut plan, fetch)?;
        let mut notes = Notes::default();
        notes.limited.extend(range_max_ms.map(|_| Limited::Range));
        let mut context = self.fetcher.context(fetch, permit);
        context.is_traced = request.is_traced;
        context.is_instant = request.step_ms.is_none();
        context.is_serial = strategy.is_serial;
        context.sources = sources;
        let _reserved = self.reserve_steps(&plan, &context)?;

        let shown_max = self.limit_series(request, &plan, is_for_m3, &mut context);
        let waits = self.fetcher.waits(fetch)?;
        let fetched_until_ms = plan.fetch_range_ms().map(|(_, end)| end);
        trace.note(|| "plan".to_owned());

        let selectors =
            plan.fragments().iter().map(|fragment| fragment.selection.matchers.as_slice());
        let sites = self.fetcher.sites(ReadKind::Series, selectors, &context);
        let has_other_sites = sites.is_some();

        // Reduce the reads, as by adding matchers from the other operand of a join, only if no
        // remote cluster takes part. A remote plans the query from its text, so its selectors would
        // not match the changed ones.
        if strategy.rewrites && !has_other_sites {
            context.reads = plan.reduce_reads();
        }
        if request.uses_cache && request.step_ms.is_some() && self.shared.results.is_on() {
            context.metrics = cached::metrics_of(&plan);
        }

        let has_repeated_groups = self.has_repeated_groups(&plan);
        let mut note_error =
            |error: &_| next.is_serial |= has_repeated_groups && may_be_of_size(error);
        let query = || FragmentsRequest {
            text: text.clone(),
            counts_samples: request.counts_samples,
            is_traced: request.is_traced,
            ..for_other_sites(fetch, self.params(request, is_for_m3), range_max_ms)
        };
        let fetch_all = self.fetch_all(plan.fragments(), sites, query, &context, &mut trace);
        let (response, changes) = fetch_all.await.inspect_err(&mut note_error)?;
        notes.append(response.notes);

        let fetched = time::now();
        let partials = response.results.into_iter().map(|result| result.partials).collect();
        let pool = Rc::new(if strategy.rewrites { self.shared.pool() } else { Pool::in_order() });
        let evaluation = Evaluation::with_pool(plan, partials, Rc::clone(&pool), request.is_traced);
        let evaluated = self.evaluate(evaluation, &pool, &context, &mut trace).await;
        let mut output =
            evaluated.inspect_err(&mut note_error)?.inspect_err(|error| match error {
                QueryError::Execution(_) => {
                    next.rewrites &= !pool.has_reordered() && !context.reads.is_narrowed()
                }
                _ => note_error(&error.clone().into()),
            })?;

        let cost = QueryCost {
            fetched: fetched.since(begun),
            evaluated: time::now().since(fetched),
            counts: output.counts,
            samples_held_max: output.samples_held_max,
            fetched_until_ms,
            changes,
            metrics: std::mem::take(&mut context.metrics),
            origin: context.origin.take(),
            has_other_sites,
        };

        if let Some(fetched) = notes.fetched.as_mut().filter(|_| waits) {
            fetched.series_waited = fetched.series_with_samples + fetched.series_no_samples;
        }
        if self.in_turns(&context, cut(&mut output.value, shown_max.unwrap_or(u64::MAX))).await {
            notes.warnings.push(WARNING_TRUNCATED.to_owned());
        }
        if fetch.is_for_rule {
            notes.delta_warning = output.delta_warnings.into_iter().next();
        } else if is_for_m3 {
            notes.warnings.extend(output.delta_warnings);
            notes.infos.extend(output.delta_infos);
        } else {
            notes.warnings.extend(output.warnings);
            notes.infos.extend(output.infos);
        }

        notes.trace = trace.end(text);
        let mut output = QueryOutput { value: output.value, notes, cost };
        self.reserve_response(&mut output)?;
        Ok(output)
    }

    /// Whether the query aggregates on several cores, each of which may then hold all groups in
    /// memory.
    fn has_repeated_groups(&self, plan: &Plan) -> bool {
        let has_cores = self.fetcher.port.peers().len() > 1 || self.fetcher.cluster.get().is_some();
        has_cores && plan.aggregates_on_cores()
    }

    /// Evaluates the `fragments` (the parts of a query that run where the series are stored) in
    /// this cluster, and in the remote `sites`, which get the `query`. Returns the partial results,
    /// and the counters of changes to old samples by which the result cache validates them.
    async fn fetch_all(
        &self,
        fragments: &[Fragment],
        sites: Option<SiteFanOut<'_>>,
        query: impl FnOnce() -> FragmentsRequest,
        context: &ReadContext<'_>,
        trace: &mut TraceBuilder,
    ) -> Result<(FragmentsResponse, Changes), CoordinatorError> {
        let mut of_sites = Vec::new();
        let (response, changes) = match sites {
            None => self.fetch_local(fragments, context).await?,
            Some(sites) => {
                let mut response =
                    Box::pin(self.fetch_from_sites(&sites, (fragments, &query()), context)).await?;
                of_sites = sites.finish(&mut response.notes);
                context.raw.take();
                (response, Changes::default())
            }
        };

        trace.note_fetch(fragments, context, &response.results, of_sites);
        Ok((response, changes))
    }

    /// Sets the limit on fetched series in `context`, and returns the limit on series in the
    /// response.
    fn limit_series(
        &self,
        request: &QueryRequest,
        plan: &Plan,
        is_for_m3: bool,
        context: &mut ReadContext<'_>,
    ) -> Option<u64> {
        let fetch = &request.fetch;
        let mut shown_max = request.series_shown_max.filter(|limit| *limit > 0);
        if is_for_m3 {
            // M3 has one limit, on the fetched series. Its header takes precedence over the
            // parameter `limit`.
            if fetch.series_max.is_none() && request.series_shown_max.is_some() {
                context.limits.series = shown_max.unwrap_or(u64::MAX);
            }
            shown_max = None;
        } else if plan.has_aggregation() && self.fetcher.series_max(fetch).is_none() {
            // Lift the default limit on series: an aggregation's result is small however many
            // series go into it. The memory limit and the timeout still bound the work.
            context.limits.series = u64::MAX;
        }
        shown_max
    }

    /// Reserves the memory for evaluating one series of a query with very many steps. Memory is
    /// normally counted after each series, which is too late for a subquery with millions of steps.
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

    /// Combines the cores' partial results into the query's result, yielding regularly to other
    /// queries. The inner error is that of the evaluation itself.
    async fn evaluate(
        &self,
        mut evaluation: Evaluation,
        pool: &Pool,
        context: &ReadContext<'_>,
        trace: &mut TraceBuilder,
    ) -> Result<Result<m3_query::QueryOutput, QueryError>, CoordinatorError> {
        let cores = self.cores(context);
        let mut held = context.memory.hold();
        let parts_bytes = context.memory.left_bytes();
        let mut turn = self.node.turns().begin_for(context.memory.owner()).await;
        let mut operations = TraceBuilder::begin(context.is_traced);

        loop {
            failpoint("evaluate", b"");
            match evaluation.step() {
                Step::Yield => {
                    if let Some(done) = evaluation.take_description() {
                        operations.note(|| done);
                    }
                    self.shared.storage.memory.admit_query()?;
                    // The partial results are counted already, and are freed as they turn into
                    // intermediate results. So only the excess is added.
                    held.grow_to(evaluation.held_bytes().saturating_sub(parts_bytes))?;

                    let jobs = pool.take_jobs();
                    if jobs.is_empty() {
                        turn.next_if_over().await;
                    } else {
                        turn.end();
                        Box::pin(cores.run_jobs(jobs)).await?;
                        turn.next().await;
                    }
                }
                Step::Done(output) => {
                    let place = if pool.was_used() { ", on several cores" } else { "" };
                    trace.note_all(
                        || format!("merge the partial results and evaluate{place}"),
                        operations,
                    );
                    return Ok(output);
                }
            }
        }
    }

    fn cores<'a>(&'a self, context: &'a ReadContext<'_>) -> Cores<'a> {
        Cores { node: &self.node, port: &self.fetcher.port, owner: context.memory.owner() }
    }

    /// Checks the longest time span that a selector reads, minus the duration `exempt_ms`, against
    /// the tenant's limit on query length.
    ///
    /// For PromQL, `exempt_ms` is the query's end minus its start, so `rate(x[30d])` counts as 30
    /// days. A remainder up to the configured lookback always passes.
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
}

/// Whether an error may come from a limit on memory or samples. Do not pass errors of the PromQL
/// evaluation itself: only outside it does `Execution` always mean an exceeded limit.
const fn may_be_of_size(error: &CoordinatorError) -> bool {
    matches!(
        error,
        CoordinatorError::Memory(_)
            | CoordinatorError::Query(QueryError::Execution(_) | QueryError::TooManySamples)
    )
}

/// The request from which a remote cluster builds the same query plan as this one has. The caller
/// fills in the query's text.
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
