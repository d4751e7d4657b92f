//! A server with Prometheus' remote read, as a source. Each part is an aligned range of time.
//!
//! It asks for a stream of chunks, and accepts samples, which is all that M3 sends. A range that is
//! too large for the server or for memory is read in halves, and so are the ranges after it.
//!
//! Always holds: ranges are half open, so that each sample is in one of them, whether or not the
//! server includes the end. A response that says that it is partial is never used. The server gets
//! only the credentials that were given for it.

mod failure;
mod response;
#[cfg(test)]
mod tests;

pub use response::ResponseReader;

use crate::error::MigrationError;
use crate::source::{Part, Selection, Sink, Source};
use failure::{Cause, Failure, one_line};
use m3_formats::remote_read::{Query, encode_request, encode_streamed_request};
use m3_io::{Backoff, helper};
use m3_metric::time::TIME_MS_MIN;
use m3_metric::{ErrorCode, Hex, MatchOp, Matcher, Span, Timestamp};
use response::ReadError;
use sha2::{Digest, Sha256};
use std::io::Read;
use std::ops::Range;
use std::time::Duration;
use ureq::http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Uri};
use ureq::{Agent, Body};

/// Where Prometheus and m3ring serve remote read, where M3 does, and where Mimir does.
const PATHS: [&str; 3] = ["/api/v1/read", "/api/v1/prom/remote/read", "/prometheus/api/v1/read"];
const HEADERS: [(&str, &str); 5] = [
    ("content-type", "application/x-protobuf"),
    ("content-encoding", "snappy"),
    // M3 would apply gzip on top of snappy, and name only snappy.
    ("accept-encoding", "snappy"),
    ("x-prometheus-remote-read-version", "0.1.0"),
    // Otherwise M3 may be configured to cut a result short, or its range.
    ("m3-limit-require-exhaustive", "true"),
];
/// Ranges of one import.
const PARTS_MAX: i64 = 1 << 20;
/// A range that is still too large at this length has too many series.
const RANGE_MS_MIN: i64 = 1000;
/// After so many ranges without a failure, one of twice the length is tried.
const GROWS_AFTER: u32 = 32;
/// How long after its time a sample may still reach the server.
const SETTLED_AFTER_MS: i64 = 3_600_000;
/// How often a request is retried, each time after twice the pause before.
const RETRIES: u32 = 7;
/// Bytes of a response that says what is wrong.
const ERROR_BYTES_MAX: u64 = 64 << 10;

#[derive(Clone, Debug)]
pub struct RemoteReadOptions {
    /// The endpoint, or the server's root.
    pub url: String,
    /// Sent with each request, credentials too.
    pub headers: Vec<(String, String)>,
    /// The length of a part.
    pub step_ms: i64,
    pub now_ms: i64,
    /// The pause before the first retry.
    pub pause: Duration,
}

#[derive(Debug)]
pub struct RemoteReadSource {
    agent: Agent,
    options: RemoteReadOptions,
    headers: HeaderMap,
    /// The URLs that may be the endpoint. The first is in use.
    urls: Vec<String>,
    parts: Vec<Range<i64>>,
    /// The longest range that is requested, and how many have succeeded since it has changed.
    range_ms: i64,
    successes: u32,
    asks_for_samples: bool,
}

impl RemoteReadSource {
    pub fn new(agent: Agent, options: RemoteReadOptions) -> Result<Self, MigrationError> {
        let unsuitable = |why: &str| MigrationError::Unsuitable {
            name: "the source".to_owned(),
            why: why.to_owned(),
        };
        let uri = options.url.parse::<Uri>().ok();
        let uri = uri.filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
        let uri =
            uri.ok_or_else(|| unsuitable("it should be a URL such as http://prometheus:9090"))?;
        if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
            return Err(unsuitable(
                "its URL has credentials; set M3RING_SOURCE_USER and M3RING_SOURCE_PASSWORD instead",
            ));
        }

        let root = options.url.trim_end_matches('/');
        let urls = match uri.path().trim_end_matches('/') {
            path if path.ends_with("/read") || uri.query().is_some() => vec![root.to_owned()],
            "" => PATHS.iter().map(|path| format!("{root}{path}")).collect(),
            _ => PATHS.iter().chain(&[""]).map(|path| format!("{root}{path}")).collect(),
        };
        let mut headers = HeaderMap::new();
        for (name, value) in HEADERS {
            headers.insert(name, HeaderValue::from_static(value));
        }

        for (name, value) in &options.headers {
            let invalid =
                || unsuitable(&format!("the header {name:?} has an invalid name or value"));
            let name = HeaderName::try_from(name).map_err(|_| invalid())?;
            headers.insert(name, HeaderValue::try_from(value).map_err(|_| invalid())?);
        }

        if options.step_ms < RANGE_MS_MIN {
            return Err(unsuitable("--step should be 1s or more"));
        }

        let range_ms = options.step_ms;
        let parts = Vec::new();
        Ok(Self {
            agent,
            options,
            headers,
            urls,
            parts,
            range_ms,
            successes: 0,
            asks_for_samples: false,
        })
    }

    /// Identifies what the server responds with. Headers and credentials can choose a tenant.
    fn version(&self) -> String {
        let mut hash = Sha256::new_with_prefix(&self.options.url);
        for (name, value) in &self.options.headers {
            hash.update(format!("\n{name}: {value}"));
        }
        Hex(&hash.finalize()[..8]).to_string()
    }

    /// Reads the series that match from `start_ms` on, and returns how far: `end_ms` at most.
    fn read_some(
        &mut self,
        matchers: &[Matcher],
        Range { start, end }: Range<i64>,
        sink: &mut dyn Sink,
    ) -> Result<i64, MigrationError> {
        let mut retries = 0;
        loop {
            let end = end.min(start.saturating_add(self.range_ms));
            let mut reader = ResponseReader::new(sink, start..end);

            // The end is the first time that is not wanted, since M3 excludes it.
            let query = Query { start_ms: start, end_ms: end, matchers: matchers.to_vec() };
            let Failure { cause, why } = match self.request(query, &mut reader) {
                Ok(()) => {
                    self.successes += 1;
                    if self.successes == GROWS_AFTER {
                        self.set_range(self.range_ms.saturating_mul(2));
                    }
                    return Ok(end);
                }
                Err(ReadError::Sink(error)) => return Err(error),
                Err(ReadError::Server(failure)) => failure,
            };

            if reader.has_passed {
                sink.warn(
                    "a response broke off; what is read again is counted again, but stored once",
                );
            }

            let half_ms = (end - start + 1) / 2;
            let advice = match cause {
                Cause::TooLarge if end - start > RANGE_MS_MIN => {
                    self.set_range(half_ms);
                    continue;
                }
                Cause::Transient | Cause::Slow if retries < RETRIES => {
                    if cause == Cause::Slow {
                        self.set_range(half_ms);
                    }
                    helper::sleep(
                        Backoff::new(self.options.pause, Duration::MAX).pause_after(retries),
                    );
                    retries += 1;
                    continue;
                }
                Cause::UnusableStream if !self.asks_for_samples => {
                    self.asks_for_samples = true;
                    sink.warn(&format!(
                        "the server is asked for samples instead of chunks, with which Prometheus 2 \
                         sends no native histograms: {why}"
                    ));
                    continue;
                }
                Cause::UnknownPath if self.urls.len() > 1 => {
                    self.urls.remove(0);
                    continue;
                }
                Cause::TooLarge => {
                    ". Import fewer series at once with --match, or raise the limit, \
                    for M3 with --source-header 'M3-Limit-Max-Series: 10000000'"
                        .to_owned()
                }
                Cause::Transient | Cause::Slow => format!(" (tried {} times)", RETRIES + 1),
                Cause::UnknownPath => ". Name the URL of its remote read endpoint".to_owned(),
                Cause::UnusableStream | Cause::Permanent => String::new(),
            };

            let url = &self.options.url;
            let range = name(&(start..end));
            return Err(MigrationError::Request(format!(
                "cannot read {range} from {url}: {why}{advice}"
            )));
        }
    }

    fn set_range(&mut self, range_ms: i64) {
        self.range_ms = range_ms.clamp(RANGE_MS_MIN, self.options.step_ms);
        self.successes = 0;
    }

    fn request(&mut self, query: Query, reader: &mut ResponseReader<'_>) -> Result<(), ReadError> {
        let encode = if self.asks_for_samples { encode_request } else { encode_streamed_request };
        let (head, body) = self.send(encode(&[query]))?.into_parts();
        let header = |name| {
            head.headers.get(name).map(|text| one_line(&String::from_utf8_lossy(text.as_bytes())))
        };
        let kind = header("content-type").unwrap_or_default();
        if kind.starts_with("text/html") || kind.starts_with("application/json") {
            let why = format!("it responds with {kind}");
            return Err(Failure::new(Cause::UnknownPath, why).into());
        }

        self.urls.truncate(1);
        if let Some(limited) = header("m3-results-limited") {
            let cause = if limited.contains("limit") { Cause::TooLarge } else { Cause::Transient };
            return Err(Failure::new(cause, format!("its response is partial: {limited}")).into());
        }
        if !kind.starts_with("application/x-streamed-protobuf") {
            return reader.read_samples(body.into_reader());
        }
        if header("content-length").or(header("transfer-encoding")).is_none() {
            let why = "its stream has no length, so a cut would go unnoticed";
            return Err(Failure::new(Cause::UnusableStream, why).into());
        }

        reader.keeps_reset_hints = head.headers.keys().any(|name| name.as_str().starts_with("m3-"));
        reader.read_stream(body.into_reader())
    }

    /// Any status but 2xx is a failure.
    fn send(&self, body: Vec<u8>) -> Result<Response<Body>, Failure> {
        let request = Request::post(&self.urls[0]).body(body);
        let mut request =
            request.map_err(|error| Failure::new(Cause::Permanent, error.to_string()))?;
        *request.headers_mut() = self.headers.clone();

        let response = self.agent.run(request).map_err(|error| Failure::of_request(&error))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }

        let code = response.headers().get(ErrorCode::HEADER);
        let code = code.and_then(|code| code.to_str().ok()).map(str::to_owned);
        let mut text = Vec::new();
        // The status says enough if the text breaks off.
        let _ = response.into_body().into_reader().take(ERROR_BYTES_MAX).read_to_end(&mut text);
        Err(Failure::of_status(status.as_u16(), code.as_deref(), &String::from_utf8_lossy(&text)))
    }
}

impl Source for RemoteReadSource {
    fn is_ordered(&self) -> bool {
        false
    }

    fn parts(
        &mut self,
        selection: &Selection<'_>,
        _: &mut dyn Sink,
    ) -> Result<Vec<Part>, MigrationError> {
        let RemoteReadOptions { ref url, step_ms, now_ms, .. } = self.options;
        let unsuitable = |why| Err(MigrationError::Unsuitable { name: url.clone(), why });
        let start = *selection.times_ms.start();
        let end = now_ms.min(*selection.times_ms.end()) + 1;
        if start <= TIME_MS_MIN {
            return unsuitable(
                "remote read cannot tell when the server's data begins: name a time with --start"
                    .to_owned(),
            );
        }

        let steps = start.div_euclid(step_ms)..=(end - 1).div_euclid(step_ms);
        if steps.end() - steps.start() >= PARTS_MAX {
            return unsuitable(format!(
                "that would be more than {PARTS_MAX} ranges of {}: raise --step, or --start",
                Span::from_ms(step_ms)
            ));
        }

        let range = |step: i64| start.max(step * step_ms)..end.min((step + 1) * step_ms);
        self.parts = steps.map(range).filter(|range| !range.is_empty()).collect();

        let version = self.version();
        let part = |range: &Range<i64>| Part {
            name: name(range),
            version: (range.end <= now_ms - SETTLED_AFTER_MS).then(|| version.clone()),
            size: range.end.abs_diff(range.start),
            times_ms: Some(range.start..=range.end - 1),
        };
        Ok(self.parts.iter().map(part).collect())
    }

    fn read(
        &mut self,
        part: usize,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError> {
        let Range { start, end } = self.parts[part];
        let all = all_series();
        let selectors = if selection.selectors.is_empty() { &all } else { selection.selectors };
        for (done, matchers) in (0..).zip(selectors) {
            let mut at = start;
            while at < end {
                at = self.read_some(matchers, at..end, sink)?;
                let read_ms = done * end.abs_diff(start) + at.abs_diff(start);
                sink.progress(read_ms / selectors.len() as u64);
            }
        }

        Ok(())
    }
}

/// Selectors for the series with a name, and for Graphite's. Some servers reject a selector that
/// requires no label.
fn all_series() -> [Vec<Matcher>; 2] {
    let has = |name| Matcher::new(MatchOp::NotEqual, name, "");
    [vec![has("__name__")], vec![has("__g0__"), Matcher::new(MatchOp::Equal, "__name__", "")]]
}

fn name(range: &Range<i64>) -> String {
    let [start, end] = [range.start, range.end].map(Timestamp::from_ms_saturating);
    format!("{start} to {end}")
}
