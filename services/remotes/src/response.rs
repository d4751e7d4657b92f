//! One request to a remote: the headers that carry a read's limits, and a response whose bytes are
//! counted and charged to the read.

use super::endpoint::{Endpoint, EndpointError, error_message, one_line};
use m3_coordinator::remote::{RemoteCall, RemoteError, RemoteLimits, RemoteReply};
use m3_http::api::options::TIMEOUT_MAX;
use m3_http::client::{ClientError, ClientRequest, ClientResponse};
use m3_http::wire::response::ResponseError;
use m3_io::{time, yield_now};
use m3_metric::ErrorCode;
use m3_metric::fetch::StorageRestriction;

/// Bytes of a response that is kept whole until it is decoded, after decompression.
pub(super) const BODY_BYTES_MAX: usize = 1 << 30;
/// Warnings of one response that are passed on, and entries of its `M3-Results-Limited`.
const WARNINGS_MAX: usize = 32;

/// A response with a status of 2xx.
pub(super) struct Response<'a> {
    http: ClientResponse<'a>,
    call: &'a RemoteCall,
    /// The received bytes that `call` knows of.
    counted_bytes: u64,
    /// The most bytes that the caller's buffer has had; they are charged.
    buffered_bytes: usize,
}

/// Sends `request` with the limits of `call`. Any status but 2xx is an error.
pub(super) async fn send<'a>(
    endpoint: &'a Endpoint,
    request: ClientRequest<'_>,
    call: &'a RemoteCall,
) -> Result<Response<'a>, RemoteError> {
    let left_ms = call.deadline.since(time::now()).min(TIMEOUT_MAX).as_millis().max(1);
    let mut limits = limit_headers(&call.limits);
    limits.push(("M3-Timeout", format!("{left_ms}ms")));
    let mut headers = vec![("M3-Fanout", "none")];
    headers.extend(request.headers);
    headers.extend(limits.iter().map(|(name, value)| (*name, value.as_str())));

    let sent = endpoint.send(ClientRequest { headers: &headers, ..request }, call.deadline).await;
    let http = sent.map_err(|error| match error {
        EndpointError::Client(error) => failure(&error),
        EndpointError::Credentials(error) => RemoteError::Unreachable(error.to_string()),
    })?;
    let mut response = Response { http, call, counted_bytes: 0, buffered_bytes: 0 };
    match response.http.head.status {
        200..300 => Ok(response),
        status => {
            let message = error_message(&mut response.http).await;
            let header = response.http.head.headers.get(ErrorCode::HEADER);
            let code = ErrorCode::of_response(header, &message);
            Err(RemoteError::Status { status, code, message })
        }
    }
}

fn limit_headers(limits: &RemoteLimits) -> Vec<(&'static str, String)> {
    let policies = limits.storage.iter().filter_map(|storage| match storage {
        StorageRestriction::Unaggregated => None,
        StorageRestriction::Aggregated(policy) => Some(policy.to_string()),
    });
    let policies = policies.collect::<Vec<_>>().join(";");
    let storage = match &limits.storage[..] {
        [] => None,
        _ if policies.is_empty() => Some(("M3-Metrics-Type", "unaggregated".to_owned())),
        _ => Some(("M3-Restrict-By-Storage-Policies", policies)),
    };

    let headers = [
        storage,
        limits.series_max.map(|most| ("M3-Limit-Max-Series", most.to_string())),
        limits.docs_max.map(|most| ("M3-Limit-Max-Docs", most.to_string())),
        limits.require_exhaustive.map(|is| ("M3-Limit-Require-Exhaustive", is.to_string())),
    ];
    headers.into_iter().flatten().collect()
}

fn failure(error: &ClientError) -> RemoteError {
    match error {
        ClientError::Response(ResponseError::Malformed(why)) => {
            RemoteError::Malformed((*why).to_owned())
        }
        _ => RemoteError::Unreachable(error.to_string()),
    }
}

/// Whether `error` means that the server has no such endpoint.
pub(super) const fn is_unknown_endpoint(error: &RemoteError) -> bool {
    matches!(error, RemoteError::Status { status: 404 | 405 | 501, .. })
}

/// The error for a response of more than `limit` bytes.
pub(super) fn too_large(limit: usize) -> RemoteError {
    RemoteError::TooLarge(format!(
        "it has more than {limit} bytes, the limit of a remote's response: query fewer series or a \
         shorter range"
    ))
}

/// The first few of a remote's warnings, each in one line.
pub(super) fn passed_on<'a>(texts: impl Iterator<Item = &'a str>) -> Vec<String> {
    texts.map(one_line).filter(|text| !text.is_empty()).take(WARNINGS_MAX).collect()
}

impl Response<'_> {
    pub(super) fn content_type(&self) -> &str {
        self.http.head.headers.get("content-type").unwrap_or_default()
    }

    /// Whether the server is m3ring or M3, which have headers of their own.
    pub(super) fn is_of_m3(&self) -> bool {
        self.http.head.headers.iter().any(|(name, _)| name.to_ascii_lowercase().starts_with("m3-"))
    }

    /// Whether HTTP cannot tell a complete body from a cut one.
    pub(super) const fn ends_with_connection(&self) -> bool {
        self.http.head.ends_with_connection
    }

    /// Appends the next piece of the body to `buffer`, which must be the same in all calls. Returns
    /// `false` once the body is complete.
    pub(super) async fn read(&mut self, buffer: &mut Vec<u8>) -> Result<bool, RemoteError> {
        // One read from the connection can decompress to a thousand pieces.
        yield_now().await;
        let has_more = self.http.read(buffer).await.map_err(|error| failure(&error))?;
        self.count();
        if buffer.len() > self.buffered_bytes {
            self.call.reserve((buffer.len() - self.buffered_bytes) as u64)?;
            self.buffered_bytes = buffer.len();
        }
        Ok(has_more)
    }

    /// Reads the rest of the body into `buffer`, which may grow to `limit` bytes.
    pub(super) async fn read_all(
        &mut self,
        buffer: &mut Vec<u8>,
        limit: usize,
    ) -> Result<(), RemoteError> {
        let declared = self.http.head.headers.get("content-length");
        let declared = declared.and_then(|text| text.parse().ok()).unwrap_or(0_usize);
        while buffer.len().max(declared) <= limit {
            if !self.read(buffer).await? {
                return Ok(());
            }
        }
        Err(too_large(limit))
    }

    /// `value`, with the warnings of the headers.
    pub(super) fn reply<T>(&self, value: T) -> RemoteReply<T> {
        let all = |wanted: &'static str| {
            let headers = self.http.head.headers.iter();
            headers.filter(move |(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, text)| text)
        };
        // A comma within an entry is followed by a space, and one between entries is not.
        let limited = all("m3-results-limited").collect::<Vec<_>>().join(",").replace(", ", "\n");
        let entries: Vec<_> = limited.split(',').map(|entry| entry.replace('\n', ", ")).collect();
        let limited = passed_on(entries.iter().map(String::as_str));
        RemoteReply { value, warnings: passed_on(all("m3-warnings")), limited }
    }

    fn count(&mut self) {
        let received_bytes = self.http.received_bytes();
        self.call.count_received(received_bytes - self.counted_bytes);
        self.counted_bytes = received_bytes;
    }
}

impl Drop for Response<'_> {
    fn drop(&mut self) {
        self.count();
    }
}
