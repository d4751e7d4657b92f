//! Queries, searches and reads: a call becomes the coordinator's request, its output a reply.

use super::Context;
use super::error::reject;
use m3_config::HaConfig;
use m3_coordinator::queries::QueryGuard;
use m3_coordinator::remote::is_site_marker;
use m3_coordinator::request::{
    FetchOptions, Limited, Notes, QueryCost, QueryRequest, ReadOutput, ReadRequest, SearchRequest,
    Selection, Selectors,
};
use m3_http::api::{
    self, ApiError, HeldMemory, MetadataCall, QueryCall, QueryOptions, QueryRangeCall, QueryStats,
    ReadResult, RemoteReadCall, Reply, SERIES_LIMIT_APPLIED, SearchCall, StatsLevel, StepSamples,
};
use m3_metric::go_regex::any_of;
use m3_metric::labels::{METRIC_NAME, TEMPORALITY, is_delta};
use m3_metric::quote::quote;
use m3_metric::{MatchOp, Matcher};
use m3_query::SampleCounts;
use m3_status::problems::Topic;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Bytes of a sample that a query holds: its time and its value.
const SAMPLE_BYTES: u64 = 16;

/// The `M3-Results-Limited` entry if the range limit truncated the start of the range.
const RANGE_LIMIT_APPLIED: &str = "max_fetch_range_limit_applied";
/// The `M3-Results-Limited` entry if fewer replicas responded than the consistency level requires.
const CONSISTENCY_NOT_MET: &str = "read_consistency_not_met";

/// Handles queries, searches and exports.
pub(crate) struct ReadHandler {
    pub core: Rc<Context>,
}

impl ReadHandler {
    pub(super) async fn query(
        &self,
        call: QueryCall,
        listed: &QueryGuard,
    ) -> Result<Reply, ApiError> {
        let stats = call.options.stats;
        let request = QueryRequest {
            text: call.text,
            start_ms: call.time_ms,
            end_ms: call.time_ms,
            step_ms: None,
            series_shown_max: call.options.truncate,
            counts_samples: stats != StatsLevel::Nothing,
            is_traced: call.options.trace,
            uses_cache: false,
            fetch: fetch_of(call.options),
        };
        self.run(request, stats, listed).await
    }

    pub(super) async fn query_range(
        &self,
        call: QueryRangeCall,
        listed: &QueryGuard,
    ) -> Result<Reply, ApiError> {
        let stats = call.options.stats;
        let request = QueryRequest {
            text: call.text,
            start_ms: call.start_ms,
            end_ms: call.end_ms,
            step_ms: Some(call.step_ms),
            series_shown_max: call.options.truncate,
            counts_samples: stats != StatsLevel::Nothing,
            is_traced: call.options.trace,
            uses_cache: !call.options.nocache,
            fetch: fetch_of(call.options),
        };
        self.run(request, stats, listed).await
    }

    async fn run(
        &self,
        request: QueryRequest,
        wanted: StatsLevel,
        listed: &QueryGuard,
    ) -> Result<Reply, ApiError> {
        let output = self.core.coordinator.engine.query(&request).await.map_err(reject)?;
        let cost = output.cost;
        listed.note_memory(cost.samples_held_max.saturating_mul(SAMPLE_BYTES));

        let mut notes = notes_of(output.notes);
        notes.stats = match wanted {
            StatsLevel::Nothing => None,
            StatsLevel::Total => Some(stats_of(&cost)),
            StatsLevel::EachStep => {
                let step_ms = request.step_ms.unwrap_or_default();
                let steps = cost.counts.iter().zip(0_i64..).map(|(counts, number)| StepSamples {
                    time_ms: request.start_ms.saturating_add(step_ms.saturating_mul(number)),
                    queryable: counts.queryable,
                    read: counts.read,
                });
                Some(QueryStats { steps: steps.collect(), ..stats_of(&cost) })
            }
        };
        Ok(Reply::Value { value: output.value, notes })
    }

    pub(super) async fn label_names(&self, call: MetadataCall) -> Result<Reply, ApiError> {
        let output = self
            .core
            .coordinator
            .searcher
            .label_names(limited_search_of(call))
            .await
            .map_err(reject)?;
        Ok(Reply::Names { names: output.names, notes: notes_of(output.notes) })
    }

    pub(super) async fn label_values(
        &self,
        name: String,
        call: MetadataCall,
    ) -> Result<Reply, ApiError> {
        let output = self
            .core
            .coordinator
            .searcher
            .label_values(name, limited_search_of(call))
            .await
            .map_err(reject)?;
        Ok(Reply::Names { names: output.names, notes: notes_of(output.notes) })
    }

    pub(super) async fn series(&self, call: MetadataCall) -> Result<Reply, ApiError> {
        let output =
            self.core.coordinator.searcher.series(limited_search_of(call)).await.map_err(reject)?;
        Ok(Reply::Series { series: output.series, notes: notes_of(output.notes) })
    }

    pub(super) async fn tag_search(&self, call: SearchCall) -> Result<Reply, ApiError> {
        let request = SearchRequest {
            selectors: Selectors::Matchers(call.matchers),
            start_ms: call.start_ms,
            end_ms: call.end_ms,
            fetch: fetch_of(call.options),
        };
        let output =
            self.core.coordinator.searcher.tags(call.names, call.names_only, request).await;
        let output = output.map_err(reject)?;
        Ok(Reply::Search { tags: output.tags, notes: notes_of(output.notes) })
    }

    pub(super) async fn remote_read(&self, call: RemoteReadCall) -> Result<Reply, ApiError> {
        let requests: Vec<_> = call
            .queries
            .into_iter()
            .map(|query| ReadRequest {
                selection: match query.selection {
                    api::Selection::Matchers(matchers) => {
                        Selection::Matchers(self.allow_for_pairs(matchers))
                    }
                    api::Selection::Text(text) => Selection::Text(text),
                },
                start_ms: query.start_ms,
                end_ms: query.end_ms,
            })
            .collect();

        let read = self.core.coordinator.engine.read(&requests, &fetch_of(call.options)).await;
        let (outputs, mut notes) = read.map_err(reject)?;
        self.warn_of_deltas("remote read", &outputs, &mut notes);

        let results = requests.iter().zip(outputs).map(|(request, output)| ReadResult {
            matchers: output.matchers,
            start_ms: request.start_ms,
            end_ms: request.end_ms,
            series: output.series,
        });
        Ok(Reply::RemoteRead { results: results.collect(), notes: notes_of(notes) })
    }

    /// Warns if a response has deltas that its client may mistake for cumulative counters. Clients
    /// of `protocol` do not show warnings, so the status reports it too. There is no warning for
    /// another m3ring site, or if the selector names `__temporality__`.
    pub(super) fn warn_of_deltas(&self, protocol: &str, outputs: &[ReadOutput], notes: &mut Notes) {
        let is_aware = |one: &Matcher| one.name == TEMPORALITY || is_site_marker(one);
        let unaware = outputs.iter().filter(|output| !output.matchers.iter().any(is_aware));
        let mut labels = unaware.flat_map(|output| &output.series).map(|series| &series.labels);
        let Some(labels) = labels.find(|labels| is_delta(labels.as_bytes())) else { return };

        let text = format!(
            "{protocol} returns series of deltas, such as {}, which its client may take for \
             cumulative counters. Record their rates here and select those, or name \
             __temporality__ in the selector",
            quote(labels.get(METRIC_NAME).unwrap_or_default()),
        );
        self.core.problems.note(Topic::Otlp, &format!("deltas in {protocol}"), text.clone());
        notes.warnings.push(text);
    }

    /// Lets a Prometheus of an HA pair read its own history. Prometheus adds its external labels to
    /// the matchers, but the replica label is removed from stored series. So a matcher on that
    /// label is changed to also match series without it.
    fn allow_for_pairs(&self, mut matchers: Vec<Matcher>) -> Vec<Matcher> {
        let config = &self.core.shared.settings.config.ha;
        let is_one_of = |list: &str, matcher: &Matcher| {
            matcher.op == MatchOp::Equal && HaConfig::names(list).any(|name| name == matcher.name)
        };
        if config.is_enabled && matchers.iter().any(|m| is_one_of(&config.cluster_labels, m)) {
            for matcher in matchers.iter_mut().filter(|m| is_one_of(&config.replica_labels, m)) {
                *matcher =
                    Matcher::new(MatchOp::Regex, &matcher.name, any_of([&*matcher.value, ""]));
            }
        }
        matchers
    }

    pub(super) async fn fragments(
        &self,
        options: QueryOptions,
        body: &[u8],
    ) -> Result<Reply, ApiError> {
        let evaluated =
            self.core.coordinator.engine.evaluate_fragments(body, &fetch_of(options)).await;
        let (bytes, notes) = evaluated.map_err(reject)?;
        Ok(Reply::Partials { bytes, notes: notes_of(notes) })
    }
}

fn stats_of(cost: &QueryCost) -> QueryStats {
    let counts = SampleCounts::sum(&cost.counts);
    QueryStats {
        fetched: cost.fetched,
        evaluated: cost.evaluated,
        samples_queryable: counts.queryable,
        samples_read: counts.read,
        samples_held_max: cost.samples_held_max,
        steps: Vec::new(),
    }
}

/// A search that asks for one result more than `limit`, so that the reply can tell whether results
/// were left out.
fn limited_search_of(call: MetadataCall) -> SearchRequest {
    let limit = call.options.truncate.filter(|limit| *limit > 0);
    let mut search = search_of(call);
    search.fetch.results_max = limit.map(|limit| limit.saturating_add(1));
    search
}

pub(super) fn search_of(call: MetadataCall) -> SearchRequest {
    SearchRequest {
        selectors: Selectors::Texts(call.selectors),
        start_ms: call.start_ms,
        end_ms: call.end_ms,
        fetch: fetch_of(call.options),
    }
}

pub(super) fn fetch_of(options: QueryOptions) -> FetchOptions {
    let limits = options.limits;
    let fetch = FetchOptions {
        storage: options.storage,
        // The HTTP layer has validated the level.
        read_level: options.read_level.and_then(|level| level.parse().ok()),
        related_from_ms: options.related_from_ms,
        timeout: options.timeout,
        lookback_ms: options.lookback_ms,
        caller: options.caller,
        series_max: limits.series,
        docs_max: limits.docs,
        results_max: None,
        range_max_ms: limits.range_ms,
        require_exhaustive: limits.require_exhaustive,
        require_no_wait: limits.require_no_wait,
        is_check: false,
        is_for_graphite: false,
        is_for_rule: false,
        fans_out: !options.is_local,
    };
    if options.is_for_rule { fetch.for_rule() } else { fetch }
}

pub(super) fn notes_of(notes: Notes) -> api::Notes {
    let limited = notes.limited.into_iter().map(|limited| match limited {
        Limited::Series => SERIES_LIMIT_APPLIED.to_owned(),
        Limited::Range => RANGE_LIMIT_APPLIED.to_owned(),
        Limited::Consistency(_) => CONSISTENCY_NOT_MET.to_owned(),
        Limited::MissingFiles => "block_files_missing".to_owned(),
        Limited::Resolution(text) | Limited::Remote(text) => text,
    });

    // Several of the clusters that a read fans out to may report the same limit.
    let mut seen = BTreeSet::new();
    let limited = limited.filter(|entry| seen.insert(entry.clone()));
    api::Notes {
        warnings: notes.warnings,
        infos: notes.infos,
        limited: limited.collect(),
        fetched: notes.fetched,
        stats: None,
        trace: notes.trace,
        held: HeldMemory(notes.held),
    }
}
