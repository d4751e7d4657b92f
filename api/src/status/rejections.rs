//! Classifies rejected writes by cause, and lists them in the node's status.

use crate::WriteHandler;
use m3_http::api::{ApiError, ErrorKind, Reply};
use m3_http::message::Request;
use m3_http::reply::json::{Object, push_list};
use m3_io::time;
use m3_metric::BadTimestamp;
use m3_metric::Timestamp;
use m3_telemetry::CoreStats;
use m3_telemetry::rejections::{RejectedWrite, RejectionsByCause};
use std::collections::BTreeMap;

/// Error messages are cut to this many characters.
const TEXT_CHARS_MAX: usize = 400;

/// Why a write, or a part of it, was rejected.
pub(crate) struct WriteFailure {
    cause: &'static str,
    text: String,
}

impl WriteFailure {
    /// Classifies the result of a write; `None` if all samples were stored.
    pub(crate) fn of(result: &Result<Reply, ApiError>) -> Option<Self> {
        let (cause, text) = match result {
            Err(error) => (cause_of(error.kind), error.message.as_str()),
            Ok(
                Reply::Write(outcome) | Reply::Filtered(outcome, _) | Reply::Throttled(outcome, _),
            ) if !outcome.is_whole() => {
                let invalid = match outcome.bad_timestamp {
                    _ if outcome.exceeds_tenant_limit => cause_of(ErrorKind::Exhausted),
                    Some(BadTimestamp::TooNew) => "timestamp too far in the future",
                    Some(BadTimestamp::TooOld) => "timestamp too old",
                    None => "invalid samples",
                };

                let classes = [
                    (cause_of(ErrorKind::Unavailable), &outcome.unavailable),
                    (cause_of(ErrorKind::Exhausted), &outcome.exhausted),
                    (cause_of(ErrorKind::Internal), &outcome.retryable),
                    (invalid, &outcome.bad),
                ];
                let (cause, samples) = classes.into_iter().find(|class| class.1.count > 0)?;
                (cause, samples.last.as_deref().unwrap_or_default())
            }
            Ok(_) => return None,
        };
        Some(Self { cause, text: text.chars().take(TEXT_CHARS_MAX).collect() })
    }
}

const fn cause_of(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::Encoding => "corrupt compression or encoding",
        ErrorKind::Unauthorized | ErrorKind::Forbidden => "permission denied",
        ErrorKind::TooLarge => "request too large",
        ErrorKind::Unsupported => "unsupported format",
        ErrorKind::Exhausted => "limit exceeded",
        ErrorKind::Unavailable | ErrorKind::Timeout => "temporarily unavailable",
        ErrorKind::Internal => "server error",
        _ => "malformed request",
    }
}

impl WriteHandler {
    /// The writes that this core rejected, by status.
    #[must_use]
    pub fn rejections(&self) -> BTreeMap<u16, RejectionsByCause> {
        self.rejections.by_status()
    }

    /// Records that the write `request` got a response with `status` because of `failure`.
    pub(crate) fn record_failure(&self, failure: WriteFailure, status: u16, request: &Request) {
        let user = request.user.as_ref().map(|user| format!("{}@", user.name));
        let address = request.peer.map(|peer| peer.ip().to_canonical().to_string());
        let client = user.into_iter().chain(address).collect();
        let write =
            RejectedWrite { at_ms: Timestamp(time::wall_ns()).to_ms(), text: failure.text, client };
        self.rejections.record(status, failure.cause, write);
    }
}

/// Appends the rejected writes of all cores: an entry for each HTTP status, with its causes.
pub(super) fn push_rejections(out: &mut String, cores: &[CoreStats]) {
    let mut by_status = BTreeMap::<u16, RejectionsByCause>::new();
    for (status, causes) in cores.iter().flat_map(|core| core.rejections.clone()) {
        for (cause, stats) in causes {
            by_status.entry(status).or_default().entry(cause).or_default().add(stats);
        }
    }

    push_list(out, &Vec::from_iter(by_status), |out, (status, causes)| {
        let mut object = Object::begin(out);
        object.text("reason", reason_of(*status)).plain("status", status);
        object.plain("count", causes.values().map(|stats| stats.count).sum::<u64>());

        let writes = causes.values().flat_map(|stats| stats.recent.first());
        if let Some(last) = writes.max_by_key(|write| write.at_ms) {
            push_write(object.key("last"), last);
        }

        push_list(object.key("causes"), &Vec::from_iter(causes), |out, (cause, stats)| {
            let mut object = Object::begin(out);
            object.text("cause", cause).plain("count", stats.count);
            push_list(object.key("recent"), &stats.recent, push_write);
            object.end();
        });
        object.end();
    });
}

fn push_write(out: &mut String, write: &RejectedWrite) {
    let mut object = Object::begin(out);
    object.plain("at", write.at_ms).text("text", &write.text).text("client", &write.client).end();
}

/// The field `reason`: what a status means to a sender.
const fn reason_of(status: u16) -> &'static str {
    match status {
        // OTLP reports rejected points in a successful response.
        200 => "partial success",
        401 | 403 => "not allowed",
        408 => "too slow",
        413 => "too large",
        415 => "unknown format",
        429 => "limit reached",
        500 => "failed",
        503 => "not now",
        _ => "wrong or too old",
    }
}
