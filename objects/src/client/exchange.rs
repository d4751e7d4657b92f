//! One request of a core to the storage: signed, bounded in time and size, and retried.

use super::Client;
use crate::error::{FailureCause, RequestError};
use crate::request::{ERROR_BYTES_MAX, Failure, PAUSE_MIN};
use crate::s3::{Request, Response, content_md5};
use m3_http::client::{ClientRequest, ClientResponse};
use m3_io::run_blocking;
use m3_io::time::{self, Monotonic};
use rusty_s3::{Credentials, Method};
use std::sync::Arc;
use std::time::Duration;
use ureq::http::{HeaderMap, HeaderValue};

/// The response headers that are used.
const HEADERS: [&str; 3] = ["date", "etag", "x-amz-bucket-region"];
/// The time that each byte of a request's body may take: 100 kB/s.
const SEND_NANOS_PER_BYTE: u64 = 10_000;
/// A request that the storage rejects is signed again if the clocks differed by more than this.
const SKEW_MAX_NS: u64 = 10_000_000_000;
/// Larger bodies are hashed on another thread.
const HASHED_ON_CORE_MAX: usize = 64 << 10;

/// How long a request is tried.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    retries: u32,
    /// How long the storage may be silent.
    silence_max: Duration,
    /// Until when a throttled request is retried. Without it, throttling counts against `retries`.
    deadline: Option<Monotonic>,
}

impl Patience {
    /// A query fails well within its usual timeout, and so says why.
    pub(super) const QUERY: Self = Self::new(2, Duration::from_secs(4));
    /// Background work is repeated as a whole later.
    pub(super) const BACKGROUND: Self = Self::new(3, Duration::from_secs(15));
    /// Some storages are silent while they join the parts of an upload.
    pub(super) const COMPLETION: Self = Self::new(3, Duration::from_secs(300));

    const fn new(retries: u32, silence_max: Duration) -> Self {
        Self { retries, silence_max, deadline: None }
    }

    pub(super) const fn until(self, deadline: Option<Monotonic>) -> Self {
        Self { deadline, ..self }
    }
}

impl Client {
    /// Sends a request of background work and has `read` interpret its response, with retries.
    pub(super) async fn send<T>(
        &self,
        request: &Request<'_>,
        read: impl FnMut(Response) -> Result<T, Failure>,
    ) -> Result<T, RequestError> {
        self.send_with(Patience::BACKGROUND, request, read).await
    }

    pub(super) async fn send_with<T>(
        &self,
        patience: Patience,
        request: &Request<'_>,
        mut read: impl FnMut(Response) -> Result<T, Failure>,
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
            let exchange = self.exchange(request, md5.as_deref(), &credentials, patience);
            let begun = time::now();
            let response = Box::pin(exchange).await;
            self.count(request, &response, time::now().since(begun));
            let failure = match response.and_then(&mut read) {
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
                return Err(failure.into_error(&request.wanted));
            }
            time::sleep(PAUSE_MIN * (1 << retries)).await;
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
        let (credentials, renew_ns) = run_blocking(fetch).await?;
        self.credentials.replace(Some((credentials.clone(), renew_ns)));
        Ok(credentials)
    }

    async fn explain(&self, failure: Failure, used: Credentials) -> Failure {
        if !self.bucket.may_renew(&failure) {
            return self.bucket.explain(failure, &used);
        }

        // This fetches new credentials, which blocks.
        let _one = self.fetching.acquire(1).await;
        self.credentials.take();
        let bucket = Arc::clone(&self.bucket);
        run_blocking(move || bucket.explain(failure, &used)).await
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

    /// Sends the request once.
    async fn exchange(
        &self,
        request: &Request<'_>,
        md5: Option<&str>,
        credentials: &Credentials,
        Patience { silence_max, .. }: Patience,
    ) -> Result<Response, Failure> {
        let range = request.range.as_ref().map(|of| format!("bytes={}-{}", of.start, of.end - 1));
        let mut headers = request.headers(&self.bucket.location, md5);
        let (_, path) = request.sign(&self.bucket.location, md5, credentials, self.bucket.now_ns());
        headers.extend(range.as_deref().map(|range| ("range", range)));

        let body = request.body.as_deref().unwrap_or_default();
        let method = request.method.to_str();
        let within = silence_max + Duration::from_nanos(body.len() as u64 * SEND_NANOS_PER_BYTE);
        let begun = time::now();
        let sent = ClientRequest { method, path: &path, headers: &headers, body };
        let response = self.http.send(sent, self.tls.as_ref(), silence_max);
        let response = time::timeout(within, response).await.map_err(|_| silent(within))?;
        let mut response = response.map_err(|error| Failure::transient(&error))?;

        let status = response.head.status;
        let headers = used_headers(&response);
        self.bucket.note_clock(response.head.headers.get("date"));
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
            _ => {
                let body = read_body(&mut response, ERROR_BYTES_MAX, silence_max).await;
                let text = String::from_utf8_lossy(&body.unwrap_or_default()).into_owned();
                Err(Failure::of_response(status, &headers, &text))
            }
        }
    }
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
    loop {
        let piece = time::timeout(silence_max, response.read(&mut body)).await;
        let piece = piece.map_err(|_| silent(silence_max))?;
        if !piece.map_err(|error| Failure::transient(&error))? {
            return Ok(body);
        }
        if body.len() as u64 > bytes_max {
            return Err(Failure::permanent(&format!("the response exceeds {bytes_max} bytes")));
        }
    }
}
