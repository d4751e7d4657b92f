//! Requests to S3 and to the services that issue its credentials: retried where that may help, and
//! otherwise explained.

use crate::error::{FailureCause, RequestError};
use m3_io::{Backoff, helper, time};
use m3_metric::Timestamp;
use std::fmt;
use std::time::Duration;
use ureq::http::{HeaderMap, Request, Response};
use ureq::{Agent, Body};

/// The pauses between the attempts of a request.
pub(crate) const BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
/// Bytes of a response that is read as a text.
pub(crate) const TEXT_BYTES_MAX: u64 = 16 << 20;
/// Bytes of a response that says what is wrong.
pub(crate) const ERROR_BYTES_MAX: u64 = 64 << 10;

/// A failed request.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The error code of AWS, such as `NoSuchBucket`; may be empty.
    pub(crate) code: String,
    pub(crate) cause: FailureCause,
    pub(crate) why: String,
    /// Whether the server is up, and asks for fewer requests.
    pub(crate) is_throttled: bool,
    /// Whether the server may have rejected the key. Each storage has codes of its own for that.
    pub(crate) is_denied: bool,
}

impl Failure {
    /// A failure that a retry may fix, such as a broken connection.
    pub(crate) fn transient(error: &impl ToString) -> Self {
        Self {
            code: String::new(),
            cause: FailureCause::Transient,
            why: error.to_string(),
            is_throttled: false,
            is_denied: false,
        }
    }

    /// A failure that a retry would repeat.
    pub(crate) fn permanent(error: &impl ToString) -> Self {
        Self { cause: FailureCause::Other, ..Self::transient(error) }
    }

    /// Classifies a response with an error document or a status other than 2xx.
    pub(crate) fn of_response(status: u16, headers: &HeaderMap, body: &str) -> Self {
        let code = xml_text(body, "Code").unwrap_or_default();
        let message = xml_text(body, "Message").unwrap_or_default();
        let cause = cause(status, &code, &message);
        let summary = if code.is_empty() { format!("status {status}") } else { code.clone() };
        let text = message.trim_end_matches('.');
        let summary = if text.is_empty() { summary } else { format!("{summary}, {text}") };
        let advice = advice(cause, &code, &message, headers);
        let is_throttled = is_throttled(status, &code, &message);
        let is_denied = [401, 403].contains(&status) || code == "InvalidArgument";
        let why = format!("the server responds {summary}{advice}");
        Self { code, cause, why, is_throttled, is_denied }
    }

    fn of_transport(error: &ureq::Error) -> Self {
        if !matches!(tls_error(error), Some(rustls::Error::InvalidCertificate(_))) {
            return Self::transient(error);
        }
        Self::untrusted(error)
    }

    /// The failure of a connection whose server has a certificate that is not accepted.
    pub(crate) fn untrusted(error: &impl fmt::Display) -> Self {
        Self::permanent(&format!(
            "{error}. If a private authority has signed the server's certificate, set \
             AWS_CA_BUNDLE to a file with that authority's"
        ))
    }

    /// Adds the number of attempts to the message, if there were `retries`.
    pub(crate) fn after(self, retries: u32) -> Self {
        match retries {
            0 => self,
            _ => Self { why: format!("{} (tried {} times)", self.why, retries + 1), ..self },
        }
    }

    pub(crate) fn into_error(self, wanted: &str) -> RequestError {
        RequestError::Failed { wanted: wanted.to_owned(), cause: self.cause, why: self.why }
    }
}

/// The TLS error behind a failed request, if there is one.
pub fn tls_error(error: &ureq::Error) -> Option<&rustls::Error> {
    match error {
        ureq::Error::Rustls(error) => Some(error),
        ureq::Error::Io(error) => error.get_ref()?.downcast_ref(),
        _ => None,
    }
}

/// The text of the first element `name` of an XML document.
pub(crate) fn xml_text(document: &str, name: &str) -> Option<String> {
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    let text = rest.split_once("</")?.0.trim().to_owned();
    let entities =
        [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];
    Some(entities.iter().fold(text, |text, (entity, plain)| text.replace(entity, plain)))
}

/// The value of a header, if it is a text.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Sends one request. Any status but 2xx is a failure.
pub(crate) fn exchange(
    agent: &Agent,
    method: &str,
    url: &str,
    headers: &[(&str, &str)],
    body: Option<&[u8]>,
) -> Result<Response<Body>, Failure> {
    let mut request = Request::builder().method(method).uri(url);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }

    let unsendable = |error: ureq::http::Error| Failure::permanent(&error);
    let response = match body {
        Some(bytes) => agent.run(request.body(bytes).map_err(unsendable)?),
        None => agent.run(request.body(()).map_err(unsendable)?),
    };
    let mut response = response.map_err(|error| Failure::of_transport(&error))?;
    let status = response.status().as_u16();
    if (200..300).contains(&status) {
        return Ok(response);
    }

    let body = response.body_mut().with_config().limit(ERROR_BYTES_MAX).read_to_vec();
    let body = String::from_utf8_lossy(&body.unwrap_or_default()).into_owned();
    Err(Failure::of_response(status, response.headers(), &body))
}

pub(crate) fn text_of(mut response: Response<Body>) -> Result<String, Failure> {
    let text = response.body_mut().with_config().limit(TEXT_BYTES_MAX).read_to_string();
    text.map_err(|error| Failure::transient(&error))
}

/// A bare 503 does not count, since a proxy also sends it when it cannot reach the storage.
fn is_throttled(status: u16, code: &str, message: &str) -> bool {
    let codes = ["SlowDown", "Throttl", "TooManyRequests", "RequestLimitExceeded", "ServerBusy"];
    status == 429
        || codes.iter().any(|prefix| code.starts_with(prefix))
        || status == 503 && message.contains("request rate")
}

fn cause(status: u16, code: &str, message: &str) -> FailureCause {
    // AWS has no quotas, and every other storage has a code of its own.
    let summary = format!("{code} {message}").to_lowercase();
    let is_full =
        ["quota", "storagefull", "cap exceeded"].iter().any(|word| summary.contains(word));

    match code {
        "NoSuchKey" => FailureCause::Missing,
        "InvalidObjectState" => FailureCause::Archived,
        "ExpiredToken" | "TokenRefreshRequired" | "InvalidToken" | "InvalidTokenId" => {
            FailureCause::Expired
        }
        "RequestTimeout"
        | "SlowDown"
        | "OperationAborted"
        | "InternalError"
        | "BadDigest"
        | "IncompleteBody"
        | "ServiceUnavailable"
        | "Throttling"
        | "IDPCommunicationError" => FailureCause::Transient,
        _ if [408, 429].contains(&status) => FailureCause::Transient,
        _ if status == 507 || is_full => FailureCause::Full,
        _ if status >= 500 && status != 501 => FailureCause::Transient,
        _ => FailureCause::Other,
    }
}

/// Advice for the operator about a failure.
fn advice(cause: FailureCause, code: &str, message: &str, headers: &HeaderMap) -> String {
    let has = |word: &&str| message.contains(word);
    let is_early_or_late = ["expired", "not yet valid", "not valid yet"].iter().any(has);
    let is_token = code.contains("Token") || message.contains("token");
    if code == "RequestTimeTooSkewed" || is_early_or_late && !is_token {
        let there = header(headers, "date").unwrap_or("unknown");
        let here = Timestamp(time::wall_ns()).second();
        return format!(
            ". The clocks differ: the server's shows {there}, this machine's {here}. Correct the \
             local clock"
        );
    }

    let is_region = ["", "PermanentRedirect", "TemporaryRedirect"].contains(&code)
        || code.starts_with("Authorization")
        || code == "IllegalLocationConstraintException";

    let text = match (cause, code, header(headers, "x-amz-bucket-region")) {
        (FailureCause::Expired, ..) => {
            ". Renew AWS_SESSION_TOKEN together with its key, or use a role"
        }
        (FailureCause::Full, ..) => ". Make room with m3ring backup prune, or raise the quota",
        (FailureCause::Archived, ..) => ". Restore the objects from their archive tier first",
        (FailureCause::Transient, ..) => "",
        (_, _, Some(region)) if is_region => return format!(". Set AWS_REGION to {region}"),
        _ if is_region && !code.is_empty() => ". Set AWS_REGION to the region of the bucket",
        (_, "InvalidAccessKeyId", _) => ". Set AWS_ACCESS_KEY_ID to a key that the storage knows",
        (_, "SignatureDoesNotMatch", _) => ". Set AWS_SECRET_ACCESS_KEY to the secret of that key",
        (_, "NoSuchBucket", _) => ". Create the bucket, or name another one",
        _ => "",
    };
    text.to_owned()
}

/// Calls `once` until it succeeds or fails permanently, with at most `retries` retries.
pub(crate) fn with_retries<T>(
    wanted: &str,
    retries: u32,
    mut once: impl FnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    for retry in 0..retries {
        match once() {
            Err(failure) if failure.cause == FailureCause::Transient => {
                tracing::info!(why = failure.why, "cannot {wanted} yet: retrying");
            }
            done => return done,
        }
        helper::sleep(BACKOFF.pause_after(retry));
    }

    once().map_err(|failure| failure.after(retries))
}
