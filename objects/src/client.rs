//! The S3 client of a core. It shares settings, credentials and the storage's clock with the
//! [`Bucket`] of the node, and has connections of its own.
//!
//! Requests are signed by the storage's clock, so a wrong local one does not matter. A request that
//! has failed may still take effect later.

mod exchange;
mod multipart;
mod stats;

pub use multipart::{Multipart, UnfinishedUpload};
pub use stats::{Operation, OperationStats, RequestStats};

use crate::bucket::Bucket;
use crate::error::{AwsConfigError, FailureCause, RequestError};
use crate::request::{Failure, TEXT_BYTES_MAX};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use exchange::{Patience, Request, Response};
use m3_http::client::{Client as HttpClient, Proxy, Url};
use m3_io::net::tls::Connector;
use m3_io::{Either, Semaphore, race, time};
use rusty_s3::actions::list_objects_v2::ListObjectsV2;
use rusty_s3::{Credentials, Method};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use ureq::ProxyProtocol;

/// A read is sent a second time after so many times the usual latency.
const HEDGE_FACTOR: u32 = 4;
const HEDGE_AFTER_MIN: Duration = Duration::from_millis(50);
/// The usual latency until one is measured.
const LATENCY_AT_FIRST: Duration = Duration::from_millis(100);
/// The usual latency follows 1/N of each difference.
const LATENCY_SMOOTHING: u32 = 8;
/// The transfer time that a read gets for each byte before it is hedged: 10 MB/s.
const HEDGE_NANOS_PER_BYTE: u64 = 100;
/// Hedges in flight on a core. More would add load to a storage that is slow as a whole.
const HEDGES_MAX: usize = 4;
/// The most objects of a listing.
const LISTED_MAX: usize = 10_000_000;

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its name below the listed folder.
    pub name: String,
    pub bytes: u64,
    /// When it was written, by the storage's clock.
    pub written_ns: Option<i64>,
}

/// The connections of one core to a bucket.
#[derive(Debug)]
pub struct Client {
    bucket: Arc<Bucket>,
    http: HttpClient,
    tls: Option<Connector>,
    /// The credentials, and when to ask for newer ones.
    credentials: RefCell<Option<(Credentials, i64)>>,
    /// Held while credentials are fetched, which takes a thread that reads files too.
    fetching: Semaphore,
    reads: Semaphore,
    hedges: Semaphore,
    latency: Cell<Duration>,
    stats: RefCell<RequestStats>,
}

impl Client {
    /// A client that has at most `reads_max` reads of ranges in flight.
    pub fn new(bucket: Arc<Bucket>, reads_max: usize) -> Result<Self, AwsConfigError> {
        let origin = bucket.actions.base_url().origin().ascii_serialization();
        let url: Url = origin.parse().map_err(|_| AwsConfigError::BadEndpoint(origin.clone()))?;
        if url.is_tls && bucket.tls.is_none() {
            return Err(AwsConfigError::NoAuthorities(origin));
        }

        let proxy = bucket.proxy.as_ref().map(proxy_of).transpose()?;
        Ok(Self {
            http: HttpClient::new(url, proxy).with_idle_connections(reads_max + HEDGES_MAX),
            tls: bucket.tls.as_ref().map(|tls| tls.for_cores()),
            credentials: RefCell::default(),
            fetching: Semaphore::new(1),
            reads: Semaphore::new(reads_max),
            hedges: Semaphore::new(HEDGES_MAX),
            latency: Cell::new(LATENCY_AT_FIRST),
            stats: RefCell::default(),
            bucket,
        })
    }

    #[must_use]
    pub fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// The requests since the start.
    #[must_use]
    pub fn stats(&self) -> RequestStats {
        *self.stats.borrow()
    }

    fn request<'a>(&self, operation: Operation, method: Method, name: &str) -> Request<'a> {
        let verb = match operation {
            Operation::Get | Operation::Head => "read",
            Operation::Put => "write",
            Operation::List => "list",
            Operation::Delete => "remove",
        };
        Request {
            wanted: format!("{verb} {}", self.bucket.address(name)),
            operation,
            method,
            key: Some(self.bucket.key(name)),
            query: Vec::new(),
            range: None,
            body: None,
            bytes_max: TEXT_BYTES_MAX,
            patience: Patience::BACKGROUND,
        }
    }

    /// Reads a whole object.
    pub async fn get(&self, name: &str, bytes_max: u64) -> Result<Vec<u8>, RequestError> {
        let request = Request { bytes_max, ..self.request(Operation::Get, Method::Get, name) };
        self.send(&request, |response| Ok(response.body)).await
    }

    /// Reads a range of an object. The result is shorter if the object is. A read that `is_urgent`
    /// is hedged if it is slow, and gives up soon.
    pub async fn get_range(
        &self,
        name: &str,
        range: Range<u64>,
        is_urgent: bool,
    ) -> Result<Vec<u8>, RequestError> {
        let len = range.end - range.start;
        let request = Request {
            range: Some(range),
            bytes_max: len,
            patience: if is_urgent { Patience::QUERY } else { Patience::BACKGROUND },
            ..self.request(Operation::Get, Method::Get, name)
        };
        let read = async || self.send(&request, |response| Ok(response.body)).await;
        if !is_urgent {
            return read().await;
        }

        let _turn = self.reads.acquire(1).await;
        let transfer = Duration::from_nanos(len * HEDGE_NANOS_PER_BYTE);
        let hedge_after = (self.latency.get() * HEDGE_FACTOR).max(HEDGE_AFTER_MIN) + transfer;
        let hedge = async {
            time::sleep(hedge_after).await;
            let _one = self.hedges.acquire(1).await;
            self.stats.borrow_mut().hedges += 1;
            Box::pin(read()).await
        };

        let mut first = pin!(read());
        match race(first.as_mut(), hedge).await {
            Either::Left(result) | Either::Right(result @ Ok(_)) => result,
            Either::Right(Err(_)) => first.await,
        }
    }

    fn note_latency(&self, took: Duration) {
        let usual = self.latency.get();
        self.latency.set(usual - usual / LATENCY_SMOOTHING + took / LATENCY_SMOOTHING);
    }

    /// Whether there is an object of that name.
    pub async fn exists(&self, name: &str) -> Result<bool, RequestError> {
        match self.send(&self.request(Operation::Head, Method::Head, name), |_| Ok(())).await {
            Err(error) if error.is(FailureCause::Missing) => Ok(false),
            found => found.map(|()| true),
        }
    }

    pub async fn put(&self, name: &str, bytes: &[u8]) -> Result<(), RequestError> {
        let request =
            Request { body: Some(bytes), ..self.request(Operation::Put, Method::Put, name) };
        self.send(&request, |_| Ok(())).await
    }

    /// Removes an object, if it is there.
    pub async fn remove(&self, name: &str) -> Result<(), RequestError> {
        match self.send(&self.request(Operation::Delete, Method::Delete, name), |_| Ok(())).await {
            Err(error) if error.is(FailureCause::Missing) => Ok(()),
            removed => removed,
        }
    }

    /// All objects below `folder`, at any depth, in the order of their names.
    pub async fn list(&self, folder: &str) -> Result<Vec<Listed>, RequestError> {
        let prefix = self.bucket.key(&format!("{folder}/"));
        let mut found = Vec::new();
        self.list_pages(&format!("{folder}/"), false, |page| {
            let below = page.contents.into_iter().filter_map(|object| {
                Some(Listed {
                    name: object.key.strip_prefix(&prefix)?.to_owned(),
                    bytes: object.size.unwrap_or_default(),
                    written_ns: object.last_modified.as_deref().and_then(parse_time),
                })
            });
            found.extend(below);
            found.len()
        })
        .await?;
        Ok(found)
    }

    /// The folders directly below the prefix.
    pub async fn list_folders(&self) -> Result<Vec<String>, RequestError> {
        let prefix = self.bucket.key("");
        let mut found = Vec::new();
        self.list_pages("", true, |page| {
            let folders = page.common_prefixes.iter().filter_map(|folder| {
                Some(folder.prefix.strip_prefix(&prefix)?.strip_suffix('/')?.to_owned())
            });
            found.extend(folders);
            found.len()
        })
        .await?;
        Ok(found)
    }

    /// Passes each page of a listing to `take`, which returns the entries so far.
    async fn list_pages(
        &self,
        folder: &str,
        is_shallow: bool,
        mut take: impl FnMut(rusty_s3::actions::ListObjectsV2Response) -> usize,
    ) -> Result<(), RequestError> {
        let mut tokens = BTreeSet::new();
        let mut next = None;
        loop {
            let mut request =
                Request { key: None, ..self.request(Operation::List, Method::Get, folder) };
            request.query.extend(next.map(|token| ("continuation-token", token)));
            request.query.extend(is_shallow.then(|| ("delimiter", "/".to_owned())));
            request.query.push(("list-type", "2".to_owned()));
            request.query.push(("prefix", self.bucket.key(folder)));

            let page = self.send(&request, parse_listing).await?;
            next = page.next_continuation_token.clone().filter(|token| !token.is_empty());
            let count = take(page);

            let Some(token) = &next else { return Ok(()) };
            if !tokens.insert(token.clone()) || count > LISTED_MAX {
                let why = format!("the listing repeats a page, or has over {LISTED_MAX} objects");
                return Err(Failure::permanent(&why).into_error(&request.wanted));
            }
        }
    }
}

/// A page that is cut short must not pass for the end of a listing: claims would be overlooked.
fn parse_listing(response: Response) -> Result<rusty_s3::actions::ListObjectsV2Response, Failure> {
    let text = String::from_utf8_lossy(&response.body);
    let page = ListObjectsV2::parse_response(&text).map_err(|error| {
        let why = format!("the response is not an S3 listing ({error}): check AWS_ENDPOINT_URL");
        Failure::permanent(&why)
    })?;

    let has_token = page.next_continuation_token.as_ref().is_some_and(|token| !token.is_empty());
    if text.contains("<IsTruncated>true") && !has_token {
        return Err(Failure::permanent(&"the listing is truncated, and names no next page"));
    }
    Ok(page)
}

fn parse_time(text: &str) -> Option<i64> {
    i64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_nanosecond()).ok()
}

fn proxy_of(proxy: &ureq::Proxy) -> Result<Proxy, AwsConfigError> {
    if proxy.protocol() != ProxyProtocol::Http {
        return Err(AwsConfigError::ProxyWithTls);
    }

    let login =
        proxy.username().map(|name| format!("{name}:{}@", proxy.password().unwrap_or_default()));
    let address = format!("{}:{}", proxy.host(), proxy.port());
    let url: Url = format!("http://{}{address}", login.unwrap_or_default())
        .parse()
        .map_err(|_| AwsConfigError::BadEndpoint(address))?;
    let basic = |login: &String| format!("Basic {}", BASE64_STANDARD.encode(login));
    Ok(Proxy { authorization: url.login.as_ref().map(basic), url })
}
