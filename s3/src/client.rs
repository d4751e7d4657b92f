//! The S3 client. Each core has one, and so does a backup. They share settings, credentials and the
//! storage's clock through a [`Bucket`], and have connections of their own.
//!
//! Requests are signed by the storage's clock, so a wrong local one does not matter. A request that
//! has failed may still take effect later.

mod blocking;
mod download;
mod exchange;
mod multipart;
mod stats;
mod throttle;

pub use crate::s3::{Listed, Operation};
pub use blocking::{BlockingClient, BlockingUpload};
pub use multipart::{Multipart, UnfinishedUpload};
pub use stats::{OperationStats, RequestStats};

use crate::bucket::Bucket;
use crate::error::{AwsConfigError, RequestError};
use crate::s3::{Listing, Request, was_found};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use exchange::RetryPolicy;
use m3_http::client::{Client as HttpClient, Proxy, Url};
use m3_io::net::tls::Connector;
use m3_io::time::{self, Monotonic};
use m3_io::{Either, Semaphore, boxed, race};
use rusty_s3::Credentials;
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use throttle::RetryBudget;
use ureq::ProxyProtocol;

/// A query's read is hedged (sent a second time, in parallel) after this many times the usual
/// latency.
const HEDGE_FACTOR: u32 = 4;
const HEDGE_AFTER_MIN: Duration = Duration::from_millis(50);
/// The usual latency until one is measured.
const LATENCY_AT_FIRST: Duration = Duration::from_millis(100);
/// The usual latency is a moving average, in which each new measurement has the weight 1/N.
const LATENCY_SMOOTHING: u32 = 8;
/// The transfer time that a read gets for each byte before it is hedged: 10 MB/s.
const HEDGE_NANOS_PER_BYTE: u64 = 100;
/// The most hedged (duplicate) reads in flight on a core. More would only add load to a storage
/// that is slow as a whole.
const HEDGES_MAX: usize = 4;

/// Who waits for a read.
#[derive(Clone, Copy, Debug)]
pub enum Urgency {
    Background,
    /// A query waits. A slow read is sent a second time in parallel, and a failing read is retried
    /// only briefly. A throttled read is retried until the `deadline`, if there is one.
    Query {
        deadline: Option<Monotonic>,
    },
}

/// The connections of one core to a bucket.
#[derive(Debug)]
pub struct Client {
    bucket: Arc<Bucket>,
    http: HttpClient,
    tls: Connector,
    /// The retries and timeouts of the requests that no query waits for.
    patience: RetryPolicy,
    /// The credentials, and when to ask for newer ones.
    credentials: RefCell<Option<(Credentials, i64)>>,
    /// Held while credentials are fetched, so that only one fetch at a time occupies a thread.
    fetching: Semaphore,
    reads: Semaphore,
    hedges: Semaphore,
    retry_budget: RetryBudget,
    latency: Cell<Duration>,
    stats: RefCell<RequestStats>,
}

impl Client {
    /// A client that has at most `reads_max` reads of ranges in flight.
    pub fn new(bucket: Arc<Bucket>, reads_max: usize) -> Result<Self, AwsConfigError> {
        let origin = bucket.endpoint();
        let url: Url = origin.parse().map_err(|_| AwsConfigError::BadEndpoint(origin.clone()))?;
        let proxy = bucket.proxy.as_ref().map(proxy_of).transpose()?;
        Ok(Self {
            http: HttpClient::new(url, proxy).with_idle_connections(reads_max + HEDGES_MAX),
            tls: bucket.tls.for_cores(),
            patience: RetryPolicy::BACKGROUND,
            credentials: RefCell::default(),
            fetching: Semaphore::new(1),
            reads: Semaphore::new(reads_max),
            hedges: Semaphore::new(HEDGES_MAX),
            retry_budget: RetryBudget::new(),
            latency: Cell::new(LATENCY_AT_FIRST),
            stats: RefCell::default(),
            bucket,
        })
    }

    #[must_use]
    pub fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// The counts of this client's requests since it was created.
    #[must_use]
    pub fn stats(&self) -> RequestStats {
        *self.stats.borrow()
    }

    /// Reads a whole object.
    #[boxed]
    pub async fn get(&self, name: &str, bytes_max: u64) -> Result<Vec<u8>, RequestError> {
        self.send(&Request::get(&self.bucket.location, name, bytes_max), |response| {
            Ok(response.body)
        })
        .await
    }

    /// Reads a byte range of an object. Returns fewer bytes if the object ends before the range
    /// does.
    #[boxed]
    pub async fn get_range(
        &self,
        name: &str,
        range: Range<u64>,
        urgency: Urgency,
    ) -> Result<Vec<u8>, RequestError> {
        let len = range.end - range.start;
        let request =
            Request { range: Some(range), ..Request::get(&self.bucket.location, name, len) };
        let read =
            async |patience| self.send_with(patience, &request, |response| Ok(response.body)).await;
        let Urgency::Query { deadline } = urgency else { return read(self.patience).await };

        let _turn = self.reads.acquire(1).await;
        let transfer = Duration::from_nanos(len * HEDGE_NANOS_PER_BYTE);
        let hedge_after = (self.latency.get() * HEDGE_FACTOR).max(HEDGE_AFTER_MIN) + transfer;
        let hedge = async {
            time::sleep(hedge_after).await;
            let _one = self.hedges.acquire(1).await;
            if self.retry_budget.is_throttled() {
                return None;
            }
            self.stats.borrow_mut().hedges += 1;
            // This hedged request duplicates a slow first one. Its deadline for retries is now, so
            // it is not retried if the storage throttles it.
            Box::pin(read(RetryPolicy::QUERY.until(Some(time::now())))).await.ok()
        };

        let mut first = pin!(read(RetryPolicy::QUERY.until(deadline)));
        match race(first.as_mut(), hedge).await {
            Either::Left(result) => result,
            Either::Right(Some(bytes)) => Ok(bytes),
            Either::Right(None) => first.await,
        }
    }

    fn note_latency(&self, took: Duration) {
        let usual = self.latency.get();
        self.latency.set(usual - usual / LATENCY_SMOOTHING + took / LATENCY_SMOOTHING);
    }

    /// Whether there is an object of that name.
    #[boxed]
    pub async fn exists(&self, name: &str) -> Result<bool, RequestError> {
        let request = Request::new(&self.bucket.location, Operation::Head, name);
        was_found(self.send(&request, |_| Ok(())).await)
    }

    #[boxed]
    pub async fn put(&self, name: &str, bytes: &[u8]) -> Result<(), RequestError> {
        self.send(&Request::put(&self.bucket.location, name, bytes), |_| Ok(())).await
    }

    /// Removes an object, if it is there.
    #[boxed]
    pub async fn remove(&self, name: &str) -> Result<(), RequestError> {
        let request = Request::new(&self.bucket.location, Operation::Delete, name);
        was_found(self.send(&request, |_| Ok(())).await).map(drop)
    }

    /// All objects below `folder`, at any depth, in the order of their names.
    #[boxed]
    pub async fn list(&self, folder: &str) -> Result<Vec<Listed>, RequestError> {
        Ok(self.read_pages(Listing::deep(&self.bucket.location, folder)).await?.objects)
    }

    /// The folders directly below the prefix.
    #[boxed]
    pub async fn list_folders(&self) -> Result<Vec<String>, RequestError> {
        Ok(self.read_pages(Listing::shallow(&self.bucket.location, "")).await?.folders)
    }

    async fn read_pages<'a>(&self, mut listing: Listing<'a>) -> Result<Listing<'a>, RequestError> {
        while let Some(request) = listing.next_request() {
            self.send(&request, |response| listing.add_page(&response)).await?;
        }
        Ok(listing)
    }
}

fn proxy_of(proxy: &ureq::Proxy) -> Result<Proxy, AwsConfigError> {
    let scheme = if proxy.protocol() == ProxyProtocol::Https { "https" } else { "http" };
    let login =
        proxy.username().map(|name| format!("{name}:{}@", proxy.password().unwrap_or_default()));
    let address = format!("{}:{}", proxy.host(), proxy.port());
    let url: Url = format!("{scheme}://{}{address}", login.unwrap_or_default())
        .parse()
        .map_err(|_| AwsConfigError::BadEndpoint(address))?;
    let basic = |login: &String| format!("Basic {}", BASE64_STANDARD.encode(login));
    Ok(Proxy { authorization: url.login.as_ref().map(basic), url, connect_headers: Vec::new() })
}
