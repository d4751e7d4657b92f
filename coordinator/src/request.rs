//! The coordinator's requests and outputs. They contain no texts or codes of any protocol.

use crate::result_cache::{Changes, Origin};
use m3_cluster::topology::ReadLevel;
use m3_io::budget::MemoryReservation;
use m3_io::time::{self, Monotonic};
use m3_metric::fetch::{FetchStats, StorageRestriction};
use m3_metric::trace::TraceSpan;
use m3_metric::value::{Series, Value};
use m3_metric::{Caller, Labels, Matcher, SeriesExemplars};
use m3_query::SampleCounts;
use std::time::Duration;

/// How M3's warning for [`Limited::Resolution`] begins.
pub(crate) const RESOLUTION_WARNING: &str = "resolution larger than query range";

/// A query over one instant or a range of steps.
#[derive(Clone, Debug)]
pub struct QueryRequest {
    /// PromQL.
    pub text: String,
    /// The first step, in milliseconds since the epoch.
    pub start_ms: i64,
    /// No step is after this, in milliseconds since the epoch.
    pub end_ms: i64,
    /// Milliseconds between steps; `None` is an instant query at `start_ms`.
    pub step_ms: Option<i64>,
    /// Prometheus' `limit` on the series of the result; `None` and 0 are no limit.
    pub series_shown_max: Option<u64>,
    /// Whether the samples that it uses are counted.
    pub counts_samples: bool,
    /// Whether the response includes a trace.
    pub is_traced: bool,
    /// Whether cached results may be used.
    pub uses_cache: bool,
    pub fetch: FetchOptions,
}

/// How to fetch; `None` means the node's configuration.
#[derive(Clone, Debug, Default)]
pub struct FetchOptions {
    /// Only these namespaces; if empty, those that suit the range.
    pub storage: Vec<StorageRestriction>,
    /// If set, the namespaces are chosen as if the range began no later than this time, in
    /// milliseconds since the epoch. It comes from `M3-Related-Queries`.
    pub related_from_ms: Option<i64>,
    pub timeout: Duration,
    /// How long a sample stays valid for its series, in milliseconds.
    pub lookback_ms: Option<i64>,
    /// The client, whose tenant restriction applies to every selector.
    pub caller: Caller,
    /// The most series that a fetch may match; 0 is no limit.
    pub series_max: Option<u64>,
    /// The most index documents (series times blocks) that a fetch may match; 0 is no limit.
    pub docs_max: Option<u64>,
    /// The most results that a search for names, values or series returns.
    pub results_max: Option<u64>,
    /// The longest time range that a fetch may cover, in milliseconds; 0 is no limit.
    pub range_max_ms: Option<i64>,
    /// Whether a fetch over its limits is rejected rather than truncated with a warning.
    pub require_exhaustive: Option<bool>,
    /// Whether a read that had to wait is rejected.
    pub require_no_wait: bool,
    /// The read consistency level.
    pub read_level: Option<ReadLevel>,
    /// Whether the node itself reads to check what it has stored. Such a read does not count in the
    /// usage statistics of metrics.
    pub is_check: bool,
    /// Whether other sites are asked too. A request from another site never fans out.
    pub fans_out: bool,
    /// Whether the read is for Graphite. Then a downsampled sample is valid only at its own time, a
    /// site that lacks the namespace returns no series instead of an error, and a search may return
    /// series in any order.
    pub is_for_graphite: bool,
    /// Whether the query is that of a recording or alerting rule. It has Prometheus' dialect and no
    /// PromQL annotations, so that [`Notes::missing`] applies.
    pub is_for_rule: bool,
}

impl FetchOptions {
    /// These options for the query of a rule, which must see every acknowledged sample.
    #[must_use]
    pub fn for_rule(self) -> Self {
        Self {
            read_level: Some(ReadLevel::Majority),
            require_exhaustive: Some(true),
            is_for_rule: true,
            ..self
        }
    }

    /// When a request that begins now must end.
    pub(crate) fn deadline(&self) -> Monotonic {
        time::now().plus(self.timeout)
    }
}

/// A query's result.
#[derive(Debug)]
pub struct QueryOutput {
    pub value: Value,
    pub notes: Notes,
    pub cost: QueryCost,
}

/// What a query cost.
#[derive(Clone, Debug, Default)]
pub struct QueryCost {
    /// How long the fetch took, including what the cores compute beside the data.
    pub fetched: Duration,
    /// How long it took to combine the partial results.
    pub evaluated: Duration,
    /// The samples that each step used; nothing unless they were to be counted.
    pub counts: Vec<SampleCounts>,
    /// The most samples that were held at once while combining the partial results.
    pub samples_held_max: u64,
    /// The end (ms) of the fetched range; `None` if the query needs no samples.
    pub fetched_until_ms: Option<i64>,
    /// For the result cache: the storage's change counters when the result was read.
    pub changes: Changes,
    /// The metrics whose changes `changes` counts; empty for all metrics.
    pub metrics: Vec<String>,
    /// What the result was read from.
    pub origin: Origin,
    /// Whether the result depends on other sites, whose changes are not known.
    pub has_other_sites: bool,
}

/// The warnings and statistics of a response.
#[derive(Debug, Default)]
pub struct Notes {
    /// Prometheus' `warnings`.
    pub warnings: Vec<String>,
    /// Prometheus' `infos`.
    pub infos: Vec<String>,
    /// For a rule, which gets no other annotations: the warning that its query treats deltas as a
    /// counter's running totals.
    pub delta_warning: Option<String>,
    /// The limits that left something out.
    pub limited: Vec<Limited>,
    /// What the fetch cost; `None` when nothing was fetched.
    pub fetched: Option<FetchStats>,
    /// The trace, if one was requested.
    pub trace: Option<TraceSpan>,
    /// The memory that is reserved until the response is written.
    pub held: Option<MemoryReservation>,
}

impl Notes {
    /// The warnings that say why the result of a rule's query may lack data. Every warning of a
    /// replica or a remote cluster counts unless it is known to be harmless, because those may run
    /// other releases.
    #[must_use]
    pub fn missing(&self) -> Vec<String> {
        // Remote clusters, M3 among them, pass this warning on only as text, so match its text.
        let is_harmless = |text: &String| text.contains(RESOLUTION_WARNING);
        self.warnings.iter().filter(|text| !is_harmless(text)).cloned().collect()
    }

    /// Adds a warning, unless it is there.
    pub(crate) fn add_warning(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// Records that a limit has left something out of the result, unless that is recorded already.
    pub(crate) fn add_limited(&mut self, limited: Limited) {
        if !self.limited.contains(&limited) {
            self.limited.push(limited);
        }
    }

    /// Notes that a fetch limit left series out, with M3's warning.
    pub(crate) fn add_series_limit(&mut self) {
        self.add_limited(Limited::Series);
        self.add_warning("m3db exceeded query limit: results not exhaustive".to_owned());
    }

    /// Adds the warnings, limits and statistics of another part of the same read.
    pub(crate) fn append(&mut self, other: Self) {
        other.warnings.into_iter().for_each(|warning| self.add_warning(warning));
        other.limited.into_iter().for_each(|limited| self.add_limited(limited));

        let Some(more) = other.fetched else { return };
        let Some(stats) = &mut self.fetched else {
            self.fetched = Some(more);
            return;
        };

        for name in more.namespaces {
            if !stats.namespaces.contains(&name) {
                stats.namespaces.push(name);
            }
        }

        stats.metadata += more.metadata;
        stats.responses += more.responses;
        stats.bytes += more.bytes;
        stats.series_with_samples += more.series_with_samples;
        stats.series_no_samples += more.series_no_samples;
        stats.series_aggregated += more.series_aggregated;

        for (name, counts) in more.metrics {
            match stats.metrics.binary_search_by(|(known, _)| known.cmp(&name)) {
                Ok(at) => stats.metrics[at].1 += counts,
                Err(at) => stats.metrics.insert(at, (name, counts)),
            }
        }
    }
}

/// A limit that left something out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Limited {
    /// The limit of series or index documents.
    Series,
    /// The limit of the range, whose earlier part was left out.
    Range,
    /// For this many shards, fewer replicas were read than the consistency level requires.
    Consistency(u32),
    /// Block files are corrupt or gone.
    MissingFiles,
    /// Samples lie further apart than a selector's range is long; the text is M3's.
    Resolution(String),
    /// Another site failed, or has left something out; the text is for `M3-Results-Limited`.
    Remote(String),
}

/// A request to one of Graphite's endpoints.
#[derive(Clone, Debug)]
pub struct GraphiteRequest {
    pub fetch: FetchOptions,
    /// The step of unaggregated series in milliseconds; positive.
    pub step_ms: i64,
    /// M3's `aggregateNamespacesAllData`: a namespace that holds all metrics has every path.
    pub all_data: bool,
    /// Whether series without samples in the range are nulls, as in graphite-web and unlike in M3.
    pub lists_quiet_series: bool,
    /// Whether a target takes the differences of a counter's totals, which deltas do not have.
    pub expects_totals: bool,
}

/// A search of labels or series.
#[derive(Clone, Debug)]
pub struct SearchRequest {
    pub selectors: Selectors,
    /// Earliest time of interest, in milliseconds since the epoch.
    pub start_ms: i64,
    /// Latest time of interest, inclusive, in milliseconds since the epoch.
    pub end_ms: i64,
    pub fetch: FetchOptions,
}

/// The selectors of a search, which covers their union. An empty list selects all series.
#[derive(Clone, Debug)]
pub enum Selectors {
    /// In PromQL.
    Texts(Vec<String>),
    /// All of these matchers.
    Matchers(Vec<Matcher>),
}

/// Whole series to read.
#[derive(Clone, Debug)]
pub struct ReadRequest {
    /// The series, by one selector.
    pub selection: Selection,
    /// Earliest sample, in milliseconds since the epoch.
    pub start_ms: i64,
    /// Latest sample, inclusive, in milliseconds since the epoch.
    pub end_ms: i64,
}

/// Which series to read.
#[derive(Clone, Debug)]
pub enum Selection {
    /// Series that match all of these matchers.
    Matchers(Vec<Matcher>),
    /// Series of this PromQL selector.
    Text(String),
}

/// What was read for one [`ReadRequest`].
#[derive(Debug)]
pub struct ReadOutput {
    /// The matchers of the request.
    pub matchers: Vec<Matcher>,
    /// Sorted by labels.
    pub series: Vec<Series>,
}

/// Raw samples to export.
#[derive(Clone, Debug)]
pub struct ExportRequest {
    /// In PromQL. A series has to match one of them.
    pub selectors: Vec<String>,
    /// Further selectors. If there are any, a series has to match one of them too.
    pub filters: Vec<String>,
    /// Earliest sample, in milliseconds since the epoch.
    pub start_ms: i64,
    /// Latest sample, inclusive, in milliseconds since the epoch.
    pub end_ms: i64,
    /// Whether all samples of a day (in UTC) come before any of the next day.
    pub keeps_days_apart: bool,
    /// Its timeout applies to each piece, and its limits do not apply. Without a namespace, the
    /// unaggregated one is read.
    pub fetch: FetchOptions,
}

/// Exemplars to find.
#[derive(Clone, Debug)]
pub struct ExemplarsRequest {
    /// PromQL. The exemplars of all series that it selects are wanted.
    pub text: String,
    /// Earliest exemplar, in milliseconds since the epoch.
    pub start_ms: i64,
    /// Latest exemplar, inclusive, in milliseconds since the epoch.
    pub end_ms: i64,
    pub fetch: FetchOptions,
}

/// Exemplars that were found.
#[derive(Debug)]
pub struct ExemplarsOutput {
    /// The series that have any, sorted by labels.
    pub series: Vec<SeriesExemplars>,
    pub notes: Notes,
}

/// Names or values that were found, sorted.
#[derive(Debug)]
pub struct NamesOutput {
    /// The names or values.
    pub names: Vec<String>,
    pub notes: Notes,
}

/// Series that were found, sorted.
#[derive(Debug)]
pub struct SeriesOutput {
    pub series: Vec<Labels>,
    pub notes: Notes,
}

/// Label names with their values, both sorted.
#[derive(Debug)]
pub struct TagsOutput {
    /// Name and values.
    pub tags: Vec<(String, Vec<String>)>,
    pub notes: Notes,
}
