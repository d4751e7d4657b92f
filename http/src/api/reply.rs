//! The results of API calls: [`Reply`] and its [`Notes`]. [`crate::reply`] serializes them.

use crate::message::BodyStream;
use m3_io::budget::MemoryReservation;
use m3_metric::ErrorCode;
use m3_metric::fetch::FetchStats;
use m3_metric::trace::TraceSpan;
use m3_metric::value::{Element, Series, Value};
use m3_metric::{Labels, Matcher, SeriesExemplars, Timestamp, WriteOutcome};
use std::time::Duration;

/// Prometheus' warning if `limit` left results out.
pub const WARNING_TRUNCATED: &str = "results truncated due to limit";
/// The `M3-Results-Limited` entry if the series limit left series out.
pub const SERIES_LIMIT_APPLIED: &str = "max_fetch_series_limit_applied";

/// Samples of a write that are not rejected, and yet not stored as the client expects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DroppedSamples {
    /// Another replica of their HA pair is elected for their time.
    pub deduplicated: u64,
    /// A relabeling rule drops their series.
    pub relabeled: u64,
    /// A downsampling rule drops their series, and none aggregates it. Counted for imports only.
    pub discarded: u64,
    /// They are stored, but past the retention of their rule or tenant. Counted for imports only.
    pub hidden: u64,
    /// They are stored, but too old for the aggregator tier. Counted for imports only.
    pub unaggregated: u64,
}

impl std::ops::AddAssign for DroppedSamples {
    fn add_assign(&mut self, other: Self) {
        self.deduplicated += other.deduplicated;
        self.relabeled += other.relabeled;
        self.discarded += other.discarded;
        self.hidden += other.hidden;
        self.unaggregated += other.unaggregated;
    }
}

impl DroppedSamples {
    /// The number of these samples that queries cannot see. The `unaggregated` samples are visible.
    #[must_use]
    pub const fn total(self) -> u64 {
        self.deduplicated + self.relabeled + self.discarded + self.hidden
    }
}

/// The result of a [`super::Call`].
#[derive(Debug)]
pub enum Reply {
    /// The outcome of a write: 200 and no body, or an error that says what was not stored.
    Write(WriteOutcome),
    /// A write of which some samples are dropped on purpose. They count as written in the outcome.
    Filtered(WriteOutcome, DroppedSamples),
    /// A forwarded write of which only some tenants are to be retried, with the header that names
    /// them.
    Throttled(WriteOutcome, (&'static str, String)),
    /// The result of a query.
    Value {
        /// The complete result: the reply writer applies the `returned_*` limits.
        value: Value,
        notes: Notes,
    },
    /// Label names or values, sorted.
    Names {
        /// The complete list: the reply writer applies the limits.
        names: Vec<String>,
        notes: Notes,
    },
    Series {
        /// The complete list: the reply writer applies the limits.
        series: Vec<Labels>,
        notes: Notes,
    },
    /// Label names and, unless only names were requested, their values; both sorted.
    Search {
        /// Name and values.
        tags: Vec<(String, Vec<String>)>,
        notes: Notes,
    },
    Exemplars {
        /// The series that have exemplars, sorted by labels.
        series: Vec<SeriesExemplars>,
        notes: Notes,
    },
    /// One result for each query of a remote read.
    RemoteRead {
        results: Vec<ReadResult>,
        notes: Notes,
    },
    /// The encoded results of another site's fragments.
    Partials {
        bytes: Vec<u8>,
        notes: Notes,
    },
    /// Samples in an exposition format, for Prometheus to scrape.
    Exposition {
        /// The samples, sorted by metric name.
        samples: Vec<Element>,
        /// Only the memory reservation is used: the formats have no place for warnings.
        notes: Notes,
    },
    /// The serialized response of a Graphite endpoint.
    Graphite {
        content_type: &'static str,
        body: Vec<u8>,
        notes: Notes,
    },
    /// A body of any size.
    Stream {
        content_type: &'static str,
        /// For the header `M3-Warnings`.
        warnings: Vec<String>,
        first: Vec<u8>,
        /// `None` if `first` is all of it.
        rest: Option<Box<dyn BodyStream>>,
    },
    /// The process is alive.
    Health {
        /// Time since the start.
        uptime: Duration,
        now: Timestamp,
    },
    /// Which namespaces are ready; not ready is status 500, as in M3.
    Ready(Readiness),
    /// Status 204 and no body.
    Done,
    /// Status 302 with this location.
    Redirect(String),
    /// Text with status 200.
    Text(String),
    /// The text exposition of the node's metrics.
    Metrics(Vec<u8>),
    /// `{"status":"success","data":...}` with this JSON as data.
    Data(String),
    /// A file to download.
    File {
        name: &'static str,
        bytes: Vec<u8>,
    },
    WebUi(WebUiFile),
    /// The list of routes.
    Routes(Vec<&'static str>),
    /// A response of an admin route.
    Admin {
        status: u16,
        /// The content type, e.g. [`crate::reply::JSON`].
        content_type: &'static str,
        /// The body; a newline is added if it has none.
        body: Vec<u8>,
    },
    /// An error of an admin route. The body is JSON in that route's format, with a newline.
    AdminError {
        status: u16,
        code: ErrorCode,
        body: Vec<u8>,
    },
}

/// A file of the web UI, as embedded in the binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WebUiFile {
    pub content_type: &'static str,
    /// The entity tag, which changes with the content.
    pub tag: &'static str,
    /// Whether `body` is compressed with gzip.
    pub is_gzip: bool,
    /// The content; `None` if the browser has it cached.
    pub body: Option<&'static [u8]>,
}

/// The warnings and statistics that accompany a result.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Notes {
    /// Prometheus' `warnings`.
    pub warnings: Vec<String>,
    /// Prometheus' `infos`.
    pub infos: Vec<String>,
    /// Entries of `M3-Results-Limited`.
    pub limited: Vec<String>,
    /// What the fetch cost; `None` when nothing was fetched.
    pub fetched: Option<FetchStats>,
    /// Query statistics, if requested.
    pub stats: Option<QueryStats>,
    /// The query trace, if requested.
    pub trace: Option<TraceSpan>,
    /// The memory reserved for serializing the response.
    pub held: HeldMemory,
}

/// What a query cost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryStats {
    /// Time spent fetching.
    pub fetched: Duration,
    /// Time spent evaluating.
    pub evaluated: Duration,
    /// Samples over all steps; a sample counts once for each step whose window contains it.
    pub samples_queryable: u64,
    /// Samples read, each counted once.
    pub samples_read: u64,
    /// The most samples that were held at once.
    pub samples_held_max: u64,
    /// The samples of each step, if requested.
    pub steps: Vec<StepSamples>,
}

/// The samples that one step of a query used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StepSamples {
    /// The step's time, in milliseconds since the epoch.
    pub time_ms: i64,
    /// The step's share of [`QueryStats::samples_queryable`].
    pub queryable: u64,
    /// The step's share of [`QueryStats::samples_read`].
    pub read: u64,
}

/// Memory reserved for a response until it is written. It is not part of the response, so all
/// values compare as equal.
#[derive(Debug, Default)]
pub struct HeldMemory(pub Option<MemoryReservation>);

impl Clone for HeldMemory {
    fn clone(&self) -> Self {
        Self(None)
    }
}

impl PartialEq for HeldMemory {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// One query's result of a remote read.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadResult {
    /// The matchers of the query, for the JSON form.
    pub matchers: Vec<Matcher>,
    /// Start of the requested range, in milliseconds since the epoch.
    pub start_ms: i64,
    /// End of the requested range, in milliseconds since the epoch.
    pub end_ms: i64,
    /// Series sorted by labels, with their samples.
    pub series: Vec<Series>,
}

/// Which namespaces are ready.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    pub ready_reads: Vec<ReadyNamespace>,
    /// Not ready for reads; if there is any, the response is a 500.
    pub not_ready_reads: Vec<ReadyNamespace>,
    pub ready_writes: Vec<ReadyNamespace>,
    /// Not ready for writes; if there is any, the response is a 500.
    pub not_ready_writes: Vec<ReadyNamespace>,
}

/// A namespace in [`Readiness`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadyNamespace {
    pub id: String,
    pub retention_ns: i64,
    /// Zero for an unaggregated namespace.
    pub resolution_ns: i64,
}
