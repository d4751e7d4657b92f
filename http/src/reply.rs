//! Serializes a [`Reply`] into a response: status, headers and JSON as M3 and Prometheus write
//! them.
//!
//! A [`ReplyFormat`] is created when the request is routed. It holds the engine's format, the
//! limits on what is returned, and which headers to send.
//!
//! Always holds: `resultType` precedes `result`, lists are never null, JSON bodies end in a newline
//! as Go's encoder writes it, and the `returned_*` limits are applied only here.

use crate::api::settings::METRIC_STATS_MAX;
use crate::api::{
    ApiError, EngineName, ErrorKind, FetchLimits, Notes, QueryOptions, ReadResult, Readiness,
    ReadyNamespace, Reply, WARNING_TRUNCATED,
};
use crate::gzip;
use crate::message::{Request, Response};
use m3_formats::remote_read::{encode_response_in_slices, streamed};
use m3_metric::fetch::{FetchStats, MetricStats};
use m3_metric::slices::{self, Pace};
use m3_metric::value::Value;
use m3_metric::{ErrorCode, MatchOp, Span, Timestamp};
use std::borrow::Cow;
use std::fmt::Write as _;
use std::time::Duration;

pub mod export;
mod exposition;
pub mod json;
mod parallel;
pub mod pprof;
mod value;
mod web_ui;
mod write;

pub use parallel::Writers;
pub use write::push_dropped;
pub(crate) use write::rpc_code;
pub mod zip;

use exposition::Exposition;
use json::{
    push_key, push_labels, push_list, push_long_list, push_many_strings, push_string, push_strings,
};

pub const JSON: &str = "application/json";
/// The content type of M3's JSON on routes that set none.
pub const TEXT: &str = "text/plain; charset=utf-8";
/// The content type of the text exposition.
pub const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The content type of the requests and responses of `/api/v1/fragment`.
pub const FRAGMENTS: &str = "application/vnd.m3ring.fragments";

/// The most warnings that are sent in headers, one header for each.
const WARNING_HEADERS_MAX: usize = 16;
/// The most bytes of a warning in a header.
const WARNING_BYTES_MAX: usize = 1 << 10;
/// Bytes of an error's text. An error quotes the invalid input, which may be a megabyte.
const ERROR_BYTES_MAX: usize = 8 << 10;

/// The group of routes that share a response format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Family {
    /// Queries and everything else in Prometheus' JSON.
    #[default]
    Query,
    /// Labels, series, search, and routes without parameters.
    Metadata,
    /// Remote write.
    Write,
    /// Remote write 1.0 with snappy, from vmagent.
    RemoteWriteVmagent,
    /// Remote write 1.0 with zstd, from vmagent.
    RemoteWriteZstd,
    /// Remote write 2.0, whose responses count what was written.
    RemoteWrite2,
    /// JSON write: it has one sample, so that sample's error is the response.
    JsonWrite,
    /// Prometheus' text format.
    TextWrite,
    /// Influx, version 1.
    Influx,
    /// Influx, version 2.
    Influx2,
    /// OTLP in protobuf.
    Otlp,
    OtlpJson,
    RemoteRead,
    /// Graphite: errors as M3 writes them, with its status codes.
    Graphite,
    /// Admin: errors as M3 writes them, without `errorType`.
    Admin,
}

/// How the response to a request is serialized.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReplyFormat {
    /// The route's name in the counters.
    pub route: &'static str,
    pub family: Family,
    /// Milliseconds between steps, if M3's engine adds them to every series.
    pub step_size_ms: Option<i64>,
    /// Whether a search wants names only.
    pub names_only: bool,
    /// Whether a remote read wants a stream of chunks.
    pub is_streamed: bool,
    engine: Option<EngineName>,
    timeout: Option<Duration>,
    limits: FetchLimits,
    truncate: Option<u64>,
    /// Whether the request forbids asking other sites, as every request from another site does.
    is_local: bool,
    json: bool,
    exposition: Exposition,
}

impl ReplyFormat {
    #[must_use]
    pub fn new(route: &'static str, family: Family, request: &Request) -> Self {
        let json = request.query.get("format") == Some("json");
        Self { route, family, json, ..Self::default() }
    }

    /// The response format for an unknown path.
    #[must_use]
    pub fn plain(request: &Request) -> Self {
        Self::new("", Family::Metadata, request)
    }

    /// Names the engine in `M3-Engine`, on errors too.
    pub fn echo_engine(&mut self, engine: EngineName) {
        self.engine = Some(engine);
    }

    /// Chooses the exposition format by the request's `Accept` header.
    pub fn negotiate(&mut self, request: &Request) {
        self.exposition = Exposition::of(request);
    }

    /// Copies the options that affect the response.
    pub fn follow(&mut self, options: &QueryOptions) {
        self.timeout = Some(options.timeout);
        self.limits = options.limits.clone();
        self.truncate = options.truncate;
        self.is_local = options.is_local;
    }

    #[must_use]
    pub fn render(&self, result: Result<Reply, ApiError>) -> Response {
        self.complete(match result {
            Ok(reply) => slices::complete(self.reply(reply, None)),
            Err(error) => self.error(&error),
        })
    }

    /// As [`Self::render`], but pauses regularly (see [`slices`]): for the reply to a read, which
    /// may be large.
    pub async fn render_in_slices(&self, reply: Reply, writers: Option<Writers<'_>>) -> Response {
        self.complete(self.reply(reply, writers).await)
    }

    /// Adds the headers of all responses.
    fn complete(&self, mut response: Response) -> Response {
        if let Some(engine) = self.engine {
            response.push_header("M3-Engine", engine.name());
        }
        if self.family == Family::Graphite {
            // Series names come from users, so a browser must never interpret the response as HTML.
            response.push_header("X-Content-Type-Options", "nosniff");
        }

        write::push_version(self.family, &mut response);
        response.route = self.route;
        response
    }

    fn error(&self, error: &ApiError) -> Response {
        let status = write::status_of_error(self.family, error.kind);
        let mut response = write::error(self.family, status, &error.message).unwrap_or_else(|| {
            let is_m3s = matches!(self.family, Family::Admin | Family::Graphite);
            let kind = (!is_m3s).then(|| error.kind.name());
            Response::with_body(status, JSON, error_body(kind, &error.message))
        });
        response.push_header(ErrorCode::HEADER, error.code.name());

        if error.kind == ErrorKind::Unauthorized {
            // Browsers prompt for a password by the first challenge, and only if they know its
            // scheme.
            response.push_header("WWW-Authenticate", "Basic realm=\"m3ring\", charset=\"UTF-8\"");
            response.push_header("WWW-Authenticate", "Bearer realm=\"m3ring\"");
        }

        if let Some(allow) = error.allow {
            response.push_header("Allow", allow);
        }
        if let Some(seconds) = error.retry_after_s {
            response.push_header("Retry-After", seconds.to_string());
        }
        response
    }

    async fn value(&self, value: Value, notes: &Notes, writers: Option<Writers<'_>>) -> Response {
        let is_compressed = writers.as_ref().is_some_and(Writers::is_compressed);
        let (body, returned) =
            value::result(value, notes, &self.limits, self.step_size_ms, writers).await;

        let mut response = Response::with_body(200, JSON, body);
        self.push_cost(&mut response, notes);
        response.push_header("M3-Returned-Data-Limited", returned.header());
        if is_compressed {
            gzip::push_headers(&mut response);
        }
        response
    }

    async fn reply(&self, reply: Reply, writers: Option<Writers<'_>>) -> Response {
        match reply {
            Reply::Write(outcome) => write::response(self.family, &outcome),
            Reply::Filtered(outcome, dropped) => write::filtered(self.family, &outcome, dropped),
            Reply::Throttled(outcome, (name, value)) => {
                let mut response = write::response(self.family, &outcome);
                response.push_header(name, value);
                response
            }
            Reply::Done => Response::new(204),
            Reply::Redirect(location) => web_ui::redirect(location),
            Reply::Value { value, notes } => self.value(value, &notes, writers).await,
            Reply::Names { names, notes } => self.names(names, notes).await,
            Reply::Series { series, notes } => self.series(series, notes).await,
            Reply::Search { tags, notes } => self.search(tags, &notes).await,
            Reply::Exemplars { series, notes } => {
                self.ok(value::exemplars(series, &notes).await, &notes)
            }
            Reply::RemoteRead { results, notes } => {
                let mut response = self.remote_read(results, &notes).await;
                if self.is_local {
                    // The request may come from another m3ring cluster, which passes the warnings
                    // on to its client.
                    push_warnings(&mut response, &notes);
                }
                response
            }
            Reply::Partials { bytes, notes } => {
                let mut response = Response::with_body(200, FRAGMENTS, bytes);
                self.push_cost(&mut response, &notes);
                response
            }
            Reply::Exposition { samples, notes } => {
                let page = self.exposition.page(&samples).await;
                slices::drop_all(samples).await;
                let mut response = Response::with_body(200, self.exposition.content_type(), page);
                self.push_cost(&mut response, &notes);
                push_warnings(&mut response, &notes);
                response
            }
            Reply::Graphite { content_type, body, notes } => {
                let mut response = Response::with_body(200, content_type, body);
                self.push_cost(&mut response, &notes);
                push_warnings(&mut response, &notes);
                response
            }
            Reply::Stream { content_type, warnings, first, rest } => {
                let mut response = Response::with_body(200, content_type, first);
                push_warnings(&mut response, &Notes { warnings, ..Notes::default() });
                // Labels come from users, so a browser must never interpret the response as HTML.
                response.push_header("X-Content-Type-Options", "nosniff");
                Response { rest, ..response }
            }
            Reply::Health { uptime, now } => health(uptime, now),
            Reply::Ready(readiness) => ready(&readiness),
            Reply::Text(text) => Response::with_body(200, TEXT, text.into_bytes()),
            Reply::File { name, bytes } => {
                let mut response = Response::with_body(200, "application/octet-stream", bytes);
                let saved = format!("attachment; filename=\"{name}\"");
                response.push_header("Content-Disposition", saved);
                response
            }
            Reply::WebUi(file) => web_ui::render(&file),
            Reply::Metrics(text) => Response::with_body(200, EXPOSITION, text),
            Reply::Data(json) => Response::with_body(
                200,
                JSON,
                format!("{{\"status\":\"success\",\"data\":{json}}}\n").into_bytes(),
            ),
            Reply::Routes(routes) => {
                let mut body = String::from("{\"routes\":");
                push_strings(&mut body, routes.iter().copied());
                body.push_str("}\n");
                Response::with_body(200, TEXT, body.into_bytes())
            }
            Reply::AdminError { status, code, body } => {
                let mut response = Response::with_body(status, JSON, body);
                response.push_header(ErrorCode::HEADER, code.name());
                response
            }
            Reply::Admin { status, body, .. } if body.is_empty() => Response::new(status),
            Reply::Admin { status, content_type, mut body } => {
                if body.last().is_some_and(|last| *last != b'\n') {
                    body.push(b'\n');
                }
                Response::with_body(status, content_type, body)
            }
        }
    }

    /// How many of `len` results remain within the parameter `limit`. Adds a warning if some are
    /// cut.
    fn cut(&self, len: usize, notes: &mut Notes) -> usize {
        let limit = self.truncate.filter(|limit| *limit > 0);
        let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else { return len };
        if len > limit {
            notes.warnings.push(WARNING_TRUNCATED.to_owned());
        }
        len.min(limit)
    }

    fn metadata_limit(&self) -> usize {
        let limit = self.limits.returned_metadata.filter(|limit| *limit > 0);
        limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX))
    }

    async fn names(&self, mut names: Vec<String>, mut notes: Notes) -> Response {
        let total = self.cut(names.len(), &mut notes);
        let shown = total.min(self.metadata_limit());
        slices::truncate(&mut names, shown).await;

        let mut body = String::from("{\"status\":\"success\",\"data\":");
        push_many_strings(&mut body, names).await;
        json::push_notes(&mut body, &notes);
        body.push_str("}\n");
        self.metadata(body, &notes, shown, total, shown < total)
    }

    async fn series(&self, mut series: Vec<m3_metric::Labels>, mut notes: Notes) -> Response {
        let len = self.cut(series.len(), &mut notes);
        // M3's limit counts labels, not series. The series that takes the total over the limit is
        // omitted, and so are all later ones.
        let limit = self.metadata_limit();
        let mut shown = 0;
        let mut results = 0;
        let mut total = 0;
        slices::for_each(&series[..len], |labels| {
            total += labels.iter().count();
            if total <= limit {
                results = total;
                shown += 1;
            }
        })
        .await;
        slices::truncate(&mut series, shown).await;

        let mut body = String::from("{\"status\":\"success\",\"data\":");
        push_long_list(&mut body, series, |body, labels| push_labels(body, &labels)).await;
        json::push_notes(&mut body, &notes);
        body.push_str("}\n");
        self.metadata(body, &notes, results, total, shown < len)
    }

    async fn search(&self, mut tags: Vec<(String, Vec<String>)>, notes: &Notes) -> Response {
        let limit = self.metadata_limit();
        if self.names_only {
            let total = tags.len();
            let mut body = String::new();
            push_many_strings(&mut body, tags.into_iter().take(limit).map(|(name, _)| name)).await;
            body.push('\n');
            return self.metadata(body, notes, total.min(limit), total, limit < total);
        }

        let total: usize = tags.iter().map(|(_, values)| values.len()).sum();
        let mut results = 0;
        let mut hits = 0;
        for (_, values) in &mut tags {
            if results == limit && !values.is_empty() {
                break;
            }
            slices::truncate(values, limit - results).await;
            results += values.len();
            hits += 1;
        }
        slices::drop_all(tags.drain(hits..).flat_map(|(_, values)| values)).await;

        let mut body = format!("{{\"hits\":{hits},\"tags\":[");
        let mut pace = Pace::default();
        for (index, (name, values)) in tags.into_iter().enumerate() {
            pace.count(1 + values.len()).await;
            body.push_str(if index == 0 { "{\"key\":" } else { ",{\"key\":" });
            push_string(&mut body, &name);
            body.push_str(",\"values\":");
            push_many_strings(&mut body, values).await;
            body.push('}');
        }

        body.push_str("]}\n");
        self.metadata(body, notes, results, total, results < total)
    }

    fn metadata(
        &self,
        body: String,
        notes: &Notes,
        results: usize,
        total: usize,
        limited: bool,
    ) -> Response {
        let mut response = self.ok(body, notes);
        response.push_header(
            "M3-Returned-Metadata-Limited",
            format!("{{\"Results\":{results},\"TotalResults\":{total},\"Limited\":{limited}}}"),
        );
        response
    }

    async fn remote_read(&self, results: Vec<ReadResult>, notes: &Notes) -> Response {
        if self.json {
            return self.ok(read_json(results).await, notes);
        }
        if self.is_streamed {
            let body =
                streamed::encode_in_slices(results.into_iter().map(|result| result.series)).await;
            let mut response = Response::with_body(200, streamed::CONTENT_TYPE, body);
            self.push_cost(&mut response, notes);
            return response;
        }

        let body =
            encode_response_in_slices(results.iter().map(|result| result.series.as_slice())).await;
        slices::drop_all(results.into_iter().flat_map(|result| result.series)).await;
        let mut response = Response::with_body(200, "application/x-protobuf", body);
        response.push_header("Content-Encoding", "snappy");
        self.push_cost(&mut response, notes);
        response
    }

    fn ok(&self, body: String, notes: &Notes) -> Response {
        let mut response = Response::with_body(200, JSON, body.into_bytes());
        self.push_cost(&mut response, notes);
        response
    }

    /// Adds the headers that report a query's cost and the limits it reached.
    fn push_cost(&self, response: &mut Response, notes: &Notes) {
        if let Some(timeout) = self.timeout {
            let ns = i64::try_from(timeout.as_nanos()).unwrap_or(i64::MAX);
            response.push_header("M3-Timeout", Span(ns).to_string());
        }
        if !notes.limited.is_empty() {
            response.push_header("M3-Results-Limited", notes.limited.join(","));
        }
        if let Some(fetched) = &notes.fetched {
            push_fetch_stats(
                response,
                fetched,
                self.limits.metric_stats.unwrap_or(METRIC_STATS_MAX),
            );
        }
    }
}

/// Sends the warnings in headers, for a body that has no place for them.
pub fn push_warnings(response: &mut Response, notes: &Notes) {
    for text in notes.warnings.iter().take(WARNING_HEADERS_MAX) {
        let kept = &text[..text.floor_char_boundary(WARNING_BYTES_MAX)];
        response.push_header("M3-Warnings", kept.to_owned());
    }
}

fn push_fetch_stats(response: &mut Response, fetched: &FetchStats, metrics_max: u64) {
    let series = fetched.series_with_samples + fetched.series_no_samples;
    let unaggregated = series.saturating_sub(fetched.series_aggregated);
    let counts = [
        ("M3-Series-Count", series),
        ("M3-Series-With-Samples-Count", fetched.series_with_samples),
        ("M3-Series-No-Samples-Count", fetched.series_no_samples),
        ("M3-Aggregated-Series-Count", fetched.series_aggregated),
        ("M3-Unaggregated-Series-Count", unaggregated),
        ("M3-Metadata-Count", fetched.metadata),
        ("M3-Fetched-Responses", fetched.responses),
        ("M3-Fetched-Bytes-Estimate", fetched.bytes),
    ];

    for (name, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
        response.push_header(name, count.to_string());
    }

    if fetched.series_waited > 0 {
        let waited =
            format!("{{\"waitedIndex\":0,\"waitedSeriesRead\":{}}}", fetched.series_waited);
        response.push_header("M3-Waited", waited);
    }

    if !fetched.namespaces.is_empty() {
        response.push_header("M3-Namespaces", fetched.namespaces.join(","));
    }

    let shown = fetched.metrics.len().min(usize::try_from(metrics_max).unwrap_or(usize::MAX));
    if shown > 0 {
        let mut stats = String::from("{");
        for (index, (name, of)) in fetched.metrics[..shown].iter().enumerate() {
            push_key(&mut stats, index, name);
            let MetricStats { no_samples, with_samples, aggregated, unaggregated } = of;
            write!(
                stats,
                "{{\"NoSamples\":{no_samples},\"WithSamples\":{with_samples},\
                 \"Aggregated\":{aggregated},\"Unaggregated\":{unaggregated}}}"
            )
            .expect("writing to a String succeeds");
        }

        stats.push('}');
        // A header is ASCII; JSON escapes all other characters.
        response.push_header("M3-Metric-Stats", json::to_ascii(&stats));
    }
}

async fn read_json(results: Vec<ReadResult>) -> String {
    let mut body = String::from("{\"queries\":[");
    for (index, result) in results.into_iter().enumerate() {
        let body = &mut body;
        if index > 0 {
            body.push(',');
            slices::pause().await;
        }
        body.push_str("{\"query\":{\"matchers\":");
        push_list(body, &result.matchers, |body, matcher| {
            let kind = match matcher.op {
                MatchOp::Equal => "EQ",
                MatchOp::NotEqual => "NEQ",
                MatchOp::Regex => "RE",
                MatchOp::NotRegex => "NRE",
            };
            write!(body, "{{\"type\":\"{kind}\",\"name\":").expect("a String takes all");
            push_string(body, &matcher.name);
            body.push_str(",\"value\":");
            push_string(body, &matcher.value);
            body.push('}');
        });

        let bounds = format!(
            "\"start\":\"{}\",\"end\":\"{}\"",
            Timestamp::from_ms_saturating(result.start_ms),
            Timestamp::from_ms_saturating(result.end_ms)
        );
        write!(body, "}},{bounds},\"series\":").expect("a String takes all");

        push_long_list(body, result.series, |body, series| {
            write!(body, "{{{bounds},\"tags\":[").expect("a String takes all");
            for (index, (name, value)) in series.labels.iter().enumerate() {
                body.push_str(if index == 0 { "[" } else { ",[" });
                push_string(body, name);
                body.push(',');
                push_string(body, value);
                body.push(']');
            }

            body.push_str("],\"datapoints\":");
            push_list(body, &series.points, |body, &(ms, value)| {
                body.push_str("{\"val\":\"");
                json::push_number(body, value);
                let at = Timestamp::from_ms_saturating(ms);
                write!(body, "\",\"ts\":\"{at}\"}}").expect("a String takes all");
            });

            // M3 has no native histograms, so the format of query results is used.
            value::push_histograms(body, &series.histograms);
            body.push('}');
        })
        .await;
        body.push('}');
    }

    body.push_str("]}\n");
    body
}

fn health(uptime: Duration, now: Timestamp) -> Response {
    let uptime = Span(i64::try_from(uptime.as_nanos()).unwrap_or(i64::MAX));
    // `name` and `status` are what InfluxDB 2 clients check before they write.
    let body = format!(
        "{{\"uptime\":\"{uptime}\",\"now\":\"{now}\",\"name\":\"influxdb\",\"status\":\"pass\"}}\n"
    );
    Response::with_body(200, TEXT, body.into_bytes())
}

fn ready(readiness: &Readiness) -> Response {
    let lists = [
        ("readyReads", &readiness.ready_reads),
        ("notReadyReads", &readiness.not_ready_reads),
        ("readyWrites", &readiness.ready_writes),
        ("notReadyWrites", &readiness.not_ready_writes),
    ];

    let mut body = String::from("{");
    let filled = lists.into_iter().filter(|(_, list)| !list.is_empty());
    for (index, (name, list)) in filled.enumerate() {
        push_key(&mut body, index, name);
        push_list(&mut body, list, push_ready_namespace);
    }

    body.push_str("}\n");
    let all = readiness.not_ready_reads.is_empty() && readiness.not_ready_writes.is_empty();
    Response::with_body(if all { 200 } else { 500 }, JSON, body.into_bytes())
}

fn push_ready_namespace(body: &mut String, namespace: &ReadyNamespace) {
    body.push_str("{\"id\":");
    push_string(body, &namespace.id);

    let kind = if namespace.resolution_ns == 0 { "unaggregated" } else { "aggregated" };
    write!(
        body,
        ",\"attributes\":{{\"metricsType\":\"{kind}\",\"retention\":\"{}\",\"resolution\":\"{}\"}}}}",
        Span(namespace.retention_ns),
        Span(namespace.resolution_ns)
    )
    .expect("writing to a String succeeds");
}

/// The body of an error: with Prometheus' `errorType`, or as M3 writes it.
#[must_use]
pub fn error_body(kind: Option<&str>, message: &str) -> Vec<u8> {
    let mut body = String::from("{\"status\":\"error\"");
    if let Some(kind) = kind {
        body.push_str(",\"errorType\":");
        push_string(&mut body, kind);
    }
    body.push_str(",\"error\":");
    push_string(&mut body, &shorten(message));
    body.push_str("}\n");
    body.into_bytes()
}

/// Truncates a very long error text.
fn shorten(message: &str) -> Cow<'_, str> {
    if message.len() <= ERROR_BYTES_MAX {
        return message.into();
    }
    let kept = &message[..message.floor_char_boundary(ERROR_BYTES_MAX)];
    format!("{kept}... ({} bytes in all)", message.len()).into()
}

/// A JSON response of an admin route, with the content type that M3 gives to most of them.
#[must_use]
pub fn admin_json(status: u16, body: Vec<u8>) -> Reply {
    Reply::Admin { status, content_type: JSON, body }
}

#[cfg(test)]
mod tests;
