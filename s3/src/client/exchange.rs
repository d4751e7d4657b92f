//! One request to the storage: signed, bounded in time and size, and retried.

use super::Client;
use crate::agent::SILENCE_MAX;
use crate::error::{FailureCause, RequestError};
use crate::request::{BACKOFF, ERROR_BYTES_MAX, Failure};
use crate::s3::{Request, Response, content_md5};
use m3_http::client::{ClientError, ClientRequest, ClientResponse};
use m3_io::net::tls::connector::is_untrusted;
use m3_io::time::{self, Monotonic};
use m3_io::{external, run_blocking};
use rusty_s3::{Credentials, Method};
use std::sync::Arc;
use std::time::Duration;
use ureq::http::{HeaderMap, HeaderValue};

/// The response headers that are used.
const HEADERS: [&str; 3] = ["date", "etag", "x-amz-bucket-region"];
/// The timeout for connecting, for all IP addresses of the storage together.
const CONNECT_MAX: Duration = Duration::from_secs(15);
/// The time that each byte of a request's body may take: 100 kB/s.
const SEND_NANOS_PER_BYTE: u64 = 10_000;
/// A failed request is signed again and retried if its response has changed the estimate of the
/// storage's clock by more than this.
const SKEW_MAX_NS: u64 = 10_000_000_000;
/// How long a request waits for credentials. It is above the timeout of a `credential_process`.
const CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(90);
/// Larger bodies are hashed on another thread.
const HASHED_ON_CORE_MAX: usize = 64 << 10;

/// The retries and timeouts of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetryPolicy {
    pub(super) retries: u32,
    /// How long to wait for the next bytes from the storage.
    pub(super) silence_max: Duration,
    /// Whether each retry is logged, for an operator who is waiting for a command.
    is_logged: bool,
    /// Until when a throttled request is retried. Without it, throttling counts against `retries`.
    deadline: Option<Monotonic>,
}

impl RetryPolicy {
    /// Short, so that a query fails well before its usual timeout, with the storage's error.
    pub(super) const QUERY: Self = Self::new(2, Duration::from_secs(4));
    /// Few retries, since failed background work is repeated as a whole later.
    pub(super) const BACKGROUND: Self = Self::new(3, Duration::from_secs(15));
    /// Many retries, since one failed request fails the whole backup or restore.
    pub(super) const BACKUP: Self = Self { is_logged: true, ..Self::new(7, SILENCE_MAX) };

    const fn new(retries: u32, silence_max: Duration) -> Self {
        Self { retries, silence_max, is_logged: false, deadline: None }
    }

    /// This policy with a longer timeout, for the request that completes a multipart upload. Some
    /// storages send nothing while they join the parts.
    pub(super) const fn for_completion(self) -> Self {
        Self { silence_max: Duration::from_secs(300), ..self }
    }

    pub(super) const fn until(self, deadline: Option<Monotonic>) -> Self {
        Self { deadline, ..self }
    }
}

/// What one attempt at a request is signed with.
#[derive(Clone, Copy)]
pub(super) struct Signing<'a> {
    /// The MD5 hash of the request's body.
    md5: Option<&'a str>,
    credentials: &'a Credentials,
}

impl Client {
    /// Sends a request of background work, which can be retried more patiently than a query's.
    /// `read` interprets the response.
    pub(super) async fn send<T>(
        &self,
        request: &Request<'_>,
        read: impl FnMut(Response) -> Result<T, Failure>,
    ) -> Result<T, RequestError> {
        self.send_with(self.patience, request, read).await
    }

    pub(super) async fn send_with<T>(
        &self,
        patience: RetryPolicy,
        request: &Request<'_>,
        mut read: impl FnMut(Response) -> Result<T, Failure>,
    ) -> Result<T, RequestError> {
        let attempt = async |signing: Signing<'_>| {
            let begun = time::now();
            let response = Box::pin(self.exchange(request, signing, patience)).await;
            self.count(request, &response, time::now().since(begun));
            response.and_then(&mut read)
        };
        self.with_retries(patience, request, attempt).await
    }

    /// Makes `attempt`s at a request until one succeeds or another would be futile.
    pub(super) async fn with_retries<T>(
        &self,
        patience: RetryPolicy,
        request: &Request<'_>,
        mut attempt: impl AsyncFnMut(Signing<'_>) -> Result<T, Failure>,
    ) -> Result<T, RequestError> {
        let md5 = match request.body.as_deref() {
            Some(body) if body.len() > HASHED_ON_CORE_MAX => {
                let body = body.to_vec();
                Some(run_blocking(move || content_md5(&body)).await)
            }
            body => body.map(content_md5),
        };

        let mut retries = 0;
        let mut throttled_retries = 0;
        loop {
            let credentials = self.current_credentials().await?;
            let ahead_ns = self.bucket.now_ns().saturating_sub(time::wall_ns());
            let signing = Signing { md5: md5.as_deref(), credentials: &credentials };
            let failure = match attempt(signing).await {
                Ok(done) => return Ok(done),
                Err(failure) => self.explain(failure, credentials).await,
            };

            if let Some(deadline) = patience.deadline.filter(|_| failure.is_throttled) {
                let wait = self.retry_budget.wait(throttled_retries);
                if time::timeout(deadline.since(time::now()), wait).await.is_err() {
                    return Err(failure.into_error(&request.wanted));
                }
                throttled_retries += 1;
                continue;
            }

            let was_skewed =
                self.bucket.now_ns().saturating_sub(time::wall_ns()).abs_diff(ahead_ns)
                    > SKEW_MAX_NS;
            let is_transient = failure.cause == FailureCause::Transient || was_skewed;
            if !is_transient || retries == patience.retries {
                return Err(failure.after(retries).into_error(&request.wanted));
            }

            if patience.is_logged {
                tracing::info!(why = failure.why, "cannot {} yet: retrying", request.wanted);
            }
            time::sleep(BACKOFF.pause_after(retries)).await;
            retries += 1;
        }
    }

    async fn current_credentials(&self) -> Result<Credentials, RequestError> {
        let valid = || {
            let known = self.credentials.borrow().clone();
            known.filter(|(_, renew_ns)| time::wall_ns() < *renew_ns).map(|(known, _)| known)
        };
        let _one = self.fetching.acquire(1).await;
        if let Some(credentials) = valid() {
            return Ok(credentials);
        }

        let bucket = Arc::clone(&self.bucket);
        let fetch = move || {
            bucket.credentials.start()?;
            bucket.credentials.current().map_err(|failure| failure.into_error("get credentials"))
        };
        let fetched = self.call_provider(fetch).await;
        let (credentials, renew_ns) =
            fetched.map_err(|failure| failure.into_error("get credentials"))??;
        self.credentials.replace(Some((credentials.clone(), renew_ns)));
        Ok(credentials)
    }

    async fn explain(&self, failure: Failure, used: Credentials) -> Failure {
        if !self.bucket.may_renew(&failure) {
            return self.bucket.explain(failure, &used);
        }

        // For this failure `Bucket::explain` fetches new credentials. That blocks, so it runs on
        // another thread.
        let _one = self.fetching.acquire(1).await;
        self.credentials.take();
        let bucket = Arc::clone(&self.bucket);
        let explained = self.call_provider(move || bucket.explain(failure, &used)).await;
        explained.unwrap_or_else(|failure| failure)
    }

    /// Runs `work`, which may read a file, run a process or call a service to get credentials.
    async fn call_provider<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let source = self.bucket.credentials.source();
        let subject = format!("the credentials for {} from {source}", self.bucket.address(""));
        let done = external::run(&subject, CREDENTIALS_TIMEOUT, work).await;
        done.map_err(|error| Failure::transient(&error))
    }

    fn count(&self, request: &Request<'_>, response: &Result<Response, Failure>, took: Duration) {
        let stats = &mut self.stats.borrow_mut().operations[request.operation as usize];
        stats.latency.observe(took);
        stats.bytes += request.body.as_deref().map_or(0, <[u8]>::len) as u64;
        match response {
            Ok(response) => {
                stats.succeeded += 1;
                stats.bytes += response.body.len() as u64;
            }
            Err(failure) if failure.cause == FailureCause::Missing => stats.not_found += 1,
            Err(_) => stats.failed += 1,
        }
    }

    /// Sends the request once, with `range` as its `Range` header, and reads the status and headers
    /// of the response.
    pub(super) async fn begin(
        &self,
        request: &Request<'_>,
        range: Option<&str>,
        Signing { md5, credentials }: Signing<'_>,
        silence_max: Duration,
    ) -> Result<ClientResponse<'_>, Failure> {
        let mut headers = request.headers(&self.bucket.location, md5);
        let path = request.sign(&self.bucket.location, md5, credentials, self.bucket.now_ns());
        headers.extend(range.map(|range| ("range", range)));

        let body = request.body.as_deref().unwrap_or_default();
        let method = request.method.to_str();
        let within = silence_max + Duration::from_nanos(body.len() as u64 * SEND_NANOS_PER_BYTE);
        let sent = ClientRequest { method, path: &path, headers: &headers, body };
        let response = self.http.send(sent, Some(&self.tls), silence_max.min(CONNECT_MAX));
        let response = time::timeout(within, response).await.map_err(|_| silent(within))?;

        let response = response.map_err(|error| match error {
            ClientError::Connect(error) if is_untrusted(&error) => Failure::untrusted(&error),
            error => Failure::transient(&error),
        })?;
        self.bucket.note_clock(response.head.headers.get("date"));
        Ok(response)
    }

    /// Sends the request once, and reads its whole response.
    async fn exchange(
        &self,
        request: &Request<'_>,
        signing: Signing<'_>,
        RetryPolicy { silence_max, .. }: RetryPolicy,
    ) -> Result<Response, Failure> {
        let range = request.range.as_ref().map(|of| format!("bytes={}-{}", of.start, of.end - 1));
        let begun = time::now();
        let mut response = self.begin(request, range.as_deref(), signing, silence_max).await?;

        let status = response.head.status;
        let headers = used_headers(&response);
        match (status, &request.range) {
            (200..300, _) | (404, _) if request.method == Method::Head => {
                let missing = Failure::permanent(&"there is no such object");
                let missing = Failure { cause: FailureCause::Missing, ..missing };
                if status == 404 {
                    Err(missing)
                } else {
                    Ok(Response { headers, body: Vec::new() })
                }
            }
            // The object ends before the range.
            (416, Some(_)) => Ok(Response { headers, body: Vec::new() }),
            (200, Some(range)) if range.start > 0 => {
                Err(Failure::permanent(&"the storage ignores the header Range"))
            }
            (200..300, _) => {
                if request.range.is_some() {
                    self.note_latency(time::now().since(begun));
                    self.retry_budget.note_success();
                }
                let body = read_body(&mut response, request.bytes_max, silence_max).await?;
                Ok(Response { headers, body })
            }
            _ if request.method == Method::Head => Err(Failure::of_response(status, &headers, "")),
            _ => Err(rejection(response, silence_max).await),
        }
    }
}

/// The failure that a response with a status other than 2xx describes.
pub(super) async fn rejection(mut response: ClientResponse<'_>, silence_max: Duration) -> Failure {
    let body = read_body(&mut response, ERROR_BYTES_MAX, silence_max).await.unwrap_or_default();
    let text = String::from_utf8_lossy(&body);
    Failure::of_response(response.head.status, &used_headers(&response), &text)
}

fn silent(span: Duration) -> Failure {
    Failure::transient(&format!("the storage has not responded for {} s", span.as_secs()))
}

fn used_headers(response: &ClientResponse<'_>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for name in HEADERS {
        let value = response.head.headers.get(name).map(HeaderValue::from_str);
        if let Some(Ok(value)) = value {
            headers.insert(name, value);
        }
    }
    headers
}

async fn read_body(
    response: &mut ClientResponse<'_>,
    bytes_max: u64,
    silence_max: Duration,
) -> Result<Vec<u8>, Failure> {
    let mut body = Vec::new();
    while read_piece(response, &mut body, silence_max).await? {
        if body.len() as u64 > bytes_max {
            return Err(Failure::permanent(&format!("the response exceeds {bytes_max} bytes")));
        }
    }
    Ok(body)
}

/// Appends the next piece of a body. False at its end.
pub(super) async fn read_piece(
    response: &mut ClientResponse<'_>,
    body: &mut Vec<u8>,
    silence_max: Duration,
) -> Result<bool, Failure> {
    let piece = time::timeout(silence_max, response.read(body)).await;
    piece.map_err(|_| silent(silence_max))?.map_err(|error| Failure::transient(&error))
}
