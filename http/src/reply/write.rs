//! Responses to writes, as the clients of each format expect them.
//!
//! Always holds: a sample that is not stored shows in the response; a failure that is temporary has
//! a status that this format's clients retry. Samples that another sample of the request has
//! overwritten are reported in OTLP's partial success, and in a header for other formats.

use super::json::{push_key, push_string};
use super::{Family, JSON, error_body, shorten};
use crate::api::{DroppedSamples, ErrorKind};
use crate::ingest::{status_of, text_of};
use crate::message::Response;
use m3_formats::proto::{put_bytes, put_varint};
use m3_metric::{ErrorCode, RejectedSamples, WriteOutcome};

/// Seconds after which a client may retry a write that reached a limit.
const RETRY_AFTER: &str = "1";
const PROTOBUF: &str = "application/x-protobuf";
/// The header that reports overwritten samples, in the style of M3's errors: a count and an
/// example.
const OVERWRITTEN: &str = "M3-Samples-Overwritten";
/// Most characters of the example in [`OVERWRITTEN`].
const EXAMPLE_CHARS: usize = 500;
/// The version of Influx whose write API this is; its clients read it from every response.
const INFLUX_VERSION: &str = "1.8.10";

/// The status of a zstd body that was decoded but cannot be stored. vmagent drops such a body and
/// continues. After a 400 it would blame zstd, and send everything with snappy from then on,
/// starting with this body.
const REJECTED_PERMANENTLY: u16 = 409;

pub(super) fn response(family: Family, outcome: &WriteOutcome) -> Response {
    let status = status_for(family, outcome);
    let mut response = match family {
        _ if status == 204 => Response::new(204),
        Family::Otlp | Family::OtlpJson if status == 200 => exported(family, outcome),
        _ if status == 200 => Response::new(200),
        Family::Influx | Family::Influx2 => {
            error(family, status, &influx_text(outcome)).unwrap_or_else(|| Response::new(status))
        }
        _ => {
            let text = match (&outcome.bad.last, family, status) {
                (Some(last), Family::JsonWrite, 400) => last.clone(),
                _ => text_of(outcome),
            };
            error(family, status, &text).unwrap_or_else(|| {
                let kind = match status {
                    429 => "too_many_requests",
                    500 => "internal",
                    503 => "unavailable",
                    _ => "bad_data",
                };
                Response::with_body(status, JSON, error_body(Some(kind), &text))
            })
        }
    };

    if status >= 400 {
        response.push_header(ErrorCode::HEADER, ErrorCode::SamplesRejected.name());
    }
    if status == 429 || status == 503 {
        response.push_header("Retry-After", RETRY_AFTER);
    }

    let RejectedSamples { count, last } = &outcome.overwritten;
    if *count > 0 && !matches!(family, Family::Otlp | Family::OtlpJson) {
        let last: String = last.iter().flat_map(|last| last.chars()).take(EXAMPLE_CHARS).collect();
        response.push_header(OVERWRITTEN, format!("count={count}, last={last}"));
    }

    if family == Family::RemoteWrite2 {
        // Without these counts a client assumes that the receiver ignored its samples.
        let floats = outcome.accepted.saturating_sub(outcome.histograms).to_string();
        let histograms = outcome.histograms.to_string();
        response.push_header("X-Prometheus-Remote-Write-Samples-Written", floats);
        response.push_header("X-Prometheus-Remote-Write-Histograms-Written", histograms);
        let exemplars = outcome.exemplars.to_string();
        response.push_header("X-Prometheus-Remote-Write-Exemplars-Written", exemplars);
    }
    response
}

/// The response to a write with `dropped` samples. If it stores nothing because another replica is
/// elected, remote write gets 202, as from Mimir and Cortex. Other protocols have a fixed status.
pub(super) fn filtered(
    family: Family,
    outcome: &WriteOutcome,
    dropped: DroppedSamples,
) -> Response {
    let mut response = response(family, outcome);
    let is_remote_write = matches!(
        family,
        Family::Write | Family::RemoteWriteVmagent | Family::RemoteWriteZstd | Family::RemoteWrite2
    );
    let is_standby = dropped.deduplicated > 0 && outcome.accepted <= dropped.total();
    if is_remote_write && is_standby && outcome.is_whole() {
        response.status = 202;
    }

    push_dropped(&mut response, dropped);
    response
}

/// Reports dropped samples in a header, if there are any.
pub fn push_dropped(response: &mut Response, dropped: DroppedSamples) {
    let DroppedSamples { deduplicated, relabeled, discarded, hidden, unaggregated } = dropped;
    if dropped != DroppedSamples::default() {
        let mut counts = format!("deduplicated={deduplicated}, relabeled={relabeled}");
        let more = [("discarded", discarded), ("hidden", hidden), ("unaggregated", unaggregated)];
        for (name, count) in more.into_iter().filter(|(_, count)| *count > 0) {
            counts.push_str(&format!(", {name}={count}"));
        }
        response.push_header("M3-Samples-Dropped", counts);
    }
}

/// The error of a write with this outcome, in the form that Influx clients look for. They do not
/// retry a "partial write".
pub(super) fn influx_text(outcome: &WriteOutcome) -> String {
    let WriteOutcome { accepted, bad, retryable, unavailable, exhausted, .. } = outcome;
    let classes = [unavailable, exhausted, retryable, bad];
    let why = classes.into_iter().find_map(|rejected| rejected.last.as_deref());
    let why = why.unwrap_or_default();
    if *accepted == 0 || outcome.retryable_count() > 0 || exhausted.count > 0 {
        return why.to_owned();
    }
    format!("partial write: {why} dropped={}", bad.count)
}

/// The status if the whole request is rejected.
pub(super) const fn status_of_error(family: Family, kind: ErrorKind) -> u16 {
    match (family, kind) {
        (Family::RemoteWriteZstd, ErrorKind::BadData) => REJECTED_PERMANENTLY,
        (Family::Graphite, ErrorKind::Execution) => 400,
        (Family::Graphite, ErrorKind::Timeout) => 504,
        _ => kind.status(),
    }
}

fn status_for(family: Family, outcome: &WriteOutcome) -> u16 {
    let status = status_of(outcome);
    match (family, status) {
        (Family::RemoteWrite2 | Family::TextWrite | Family::Influx | Family::Influx2, 200) => 204,
        // Permanently rejected points are reported as a partial success.
        (Family::Otlp | Family::OtlpJson, 400) if outcome.accepted > 0 => 200,
        // OTLP clients do not retry a 500.
        (Family::Otlp | Family::OtlpJson, 500) => 503,
        // vmagent retries a 429 forever, so one series over the limit would block its queue.
        (Family::RemoteWriteZstd, 400 | 429) => REJECTED_PERMANENTLY,
        (Family::RemoteWriteVmagent, 429) => 400,
        // Telegraf's older output drops what gets any 4xx.
        (Family::Influx, 429) => 503,
        _ => status,
    }
}

/// An error in the form of Influx or OTLP; `None` for all other formats.
pub(super) fn error(family: Family, status: u16, message: &str) -> Option<Response> {
    let message = shorten(message);
    let (content_type, body) = match family {
        Family::Influx => (JSON, error_body(None, &message)),
        Family::Influx2 => {
            let code = match status {
                401 => "unauthorized",
                403 => "forbidden",
                413 => "request too large",
                429 => "too many requests",
                500 => "internal error",
                503 => "unavailable",
                _ => "invalid",
            };
            (JSON, object(&[("code", code), ("message", &message)]))
        }
        Family::Otlp => {
            // google.rpc.Status: 1 code, 2 message.
            let mut body = Vec::new();
            put_varint(&mut body, 1, rpc_code(status));
            put_bytes(&mut body, 2, message.as_bytes());
            (PROTOBUF, body)
        }
        Family::OtlpJson => {
            let mut body = format!("{{\"code\":{},\"message\":", rpc_code(status));
            push_string(&mut body, &message);
            body.push_str("}\n");
            (JSON, body.into_bytes())
        }
        _ => return None,
    };
    Some(Response::with_body(status, content_type, body))
}

/// Adds what an Influx client reads from every response.
pub(super) fn push_version(family: Family, response: &mut Response) {
    if matches!(family, Family::Influx | Family::Influx2) {
        response.push_header("X-Influxdb-Version", INFLUX_VERSION);
    }
}

/// gRPC's code for a status.
pub(crate) const fn rpc_code(status: u16) -> u64 {
    match status {
        401 => 16,
        403 => 7,
        413 | 429 => 8,
        404 | 415 | 501 => 12,
        500 => 13,
        503 => 14,
        _ => 3,
    }
}

fn object(pairs: &[(&str, &str)]) -> Vec<u8> {
    let mut body = String::from("{");
    for (index, (name, value)) in pairs.iter().enumerate() {
        push_key(&mut body, index, name);
        push_string(&mut body, value);
    }
    body.push_str("}\n");
    body.into_bytes()
}

/// OTLP's `ExportMetricsServiceResponse`: 1 partial_success (1 rejected_data_points, 2
/// error_message), which is omitted if all was stored. A point that another one has overwritten
/// counts as rejected.
fn exported(family: Family, outcome: &WriteOutcome) -> Response {
    let mut bad = outcome.overwritten.clone();
    bad += outcome.bad.clone();

    let why = shorten(bad.last.as_deref().unwrap_or_default());
    if family == Family::OtlpJson {
        let mut body = String::from("{");
        if bad.count > 0 {
            body = format!(
                "{{\"partialSuccess\":{{\"rejectedDataPoints\":\"{}\",\"errorMessage\":",
                bad.count
            );
            push_string(&mut body, &why);
            body.push('}');
        }

        body.push_str("}\n");
        return Response::with_body(200, JSON, body.into_bytes());
    }

    let mut body = Vec::new();
    if bad.count > 0 {
        let mut partial = Vec::new();
        put_varint(&mut partial, 1, bad.count);
        put_bytes(&mut partial, 2, why.as_bytes());
        put_bytes(&mut body, 1, &partial);
    }
    Response::with_body(200, PROTOBUF, body)
}
