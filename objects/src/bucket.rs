//! The objects of a bucket below a prefix: listed, read, written and removed.
//!
//! Each attempt of a request is signed on its own, with the credentials that are valid then.

use crate::Env;
use crate::agent::{SILENCE_MAX, agent};
use crate::aws::{Provider, Settings};
use crate::error::{AwsConfigError, FailureCause, RequestError};
use crate::request::{Failure, PAUSE_MIN, RETRIES, exchange, header, with_retries};
use crate::s3::{Listed, Listing, Location, Operation, Request, Response, content_md5, was_found};
use m3_io::net::tls::client::Client as TlsClient;
use m3_io::{helper, time};
use rusty_s3::{Credentials, UrlStyle};
use std::io::{self, Read};
use std::sync::atomic::{AtomicI64, Ordering};
use ureq::{Agent, Body, BodyReader, Proxy, http};

/// The most bytes that a download hands on at once.
const PIECE_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub struct Bucket {
    pub(super) location: Location,
    pub(super) credentials: Provider,
    pub(super) tls: Option<TlsClient>,
    pub(super) proxy: Option<Proxy>,
    agent: Agent,
    /// How far the storage's clock was ahead of this one in its last response.
    ahead_ns: AtomicI64,
}

impl Bucket {
    /// Reads the settings, and fetches the first credentials.
    pub fn new(name: &str, prefix: &str, env: Env<'_>) -> Result<Self, RequestError> {
        let bucket = Self::configure(name, prefix, env)?;
        bucket.credentials.start()?;
        Ok(bucket)
    }

    /// Reads the settings, and sends no request. Only a [`crate::client::Client`] may use the
    /// result, which fetches credentials when it needs them.
    pub fn configure(name: &str, prefix: &str, env: Env<'_>) -> Result<Self, RequestError> {
        let settings = Settings::read(env)?;
        // Certificates of AWS cover only one label before the endpoint's name, and few other
        // storages support virtual hosts at all.
        let is_label = name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-'));
        let is_path = settings.custom_endpoint("s3").is_some() || !is_label;
        let usual = if is_path { UrlStyle::Path } else { UrlStyle::VirtualHost };
        let style = settings.addressing_style()?.unwrap_or(usual);
        let endpoint = settings.endpoint("s3");
        let region = settings.region();
        let at = |url| rusty_s3::Bucket::new(url, style, name.to_owned(), region).ok();

        let Some(actions) = endpoint.parse().ok().and_then(at) else {
            return Err(AwsConfigError::BadBucketUrl {
                endpoint: endpoint.to_string(),
                bucket: name.to_owned(),
            }
            .into());
        };

        let (tls, proxy) = settings.route(actions.base_url().as_str())?;
        let mut location = Location::new(actions, prefix);
        location.encryption = settings.encryption_headers()?;

        Ok(Self {
            agent: agent(tls.clone(), proxy.clone(), SILENCE_MAX),
            tls,
            proxy,
            credentials: Provider::new(&settings)?,
            ahead_ns: AtomicI64::new(0),
            location,
        })
    }

    /// The address of an object, for people.
    pub fn address(&self, name: &str) -> String {
        self.location.address(name)
    }

    /// The time by the storage's clock, on which all of its clients agree.
    pub fn now_ns(&self) -> i64 {
        time::wall_ns().saturating_add(self.ahead_ns.load(Ordering::Relaxed))
    }

    /// Sends a request and has `read` interpret its whole response, with retries.
    pub(super) fn send<T>(
        &self,
        request: &Request<'_>,
        mut read: impl FnMut(Response) -> Result<T, Failure>,
    ) -> Result<T, RequestError> {
        self.stream(request, None, |response| {
            let (head, mut body) = response.into_parts();
            let body = body.with_config().limit(request.bytes_max).read_to_vec();
            let body = body.map_err(|error| match error {
                ureq::Error::BodyExceedsLimit(_) => Failure::permanent(&error),
                _ => Failure::transient(&error),
            })?;
            read(Response { headers: head.headers, body })
        })
    }

    /// Like [`Self::send`], with a header `Range`, and for a body that is still to be read.
    fn stream<T>(
        &self,
        request: &Request<'_>,
        range: Option<&str>,
        mut read: impl FnMut(http::Response<Body>) -> Result<T, Failure>,
    ) -> Result<T, RequestError> {
        assert!(request.range.is_none(), "only cores read ranges with an end");
        let body = request.body.as_deref();
        let md5 = body.map(content_md5);
        let mut headers = request.headers(&self.location, md5.as_deref());
        headers.extend(range.map(|range| ("range", range)));

        let done = with_retries(&request.wanted, RETRIES, || {
            let (credentials, _) = self.credentials.current()?;
            let (origin, path) =
                request.sign(&self.location, md5.as_deref(), &credentials, time::wall_ns());
            let method = request.method.to_str();
            let done = exchange(&self.agent, method, &(origin + &path), &headers, body)
                .inspect(|response| self.note_clock(header(response.headers(), "date")))
                .and_then(&mut read);
            done.map_err(|failure| self.explain(failure, &credentials))
        });
        done.map_err(|failure| failure.into_error(&request.wanted))
    }

    /// Takes the storage's time from the `Date` of a response.
    pub(super) fn note_clock(&self, date: Option<&str>) {
        let parser = jiff::fmt::rfc2822::DateTimeParser::new();
        let date = date.and_then(|date| parser.parse_timestamp(date).ok());
        if let Some(there_ns) = date.and_then(|date| i64::try_from(date.as_nanosecond()).ok()) {
            self.ahead_ns.store(there_ns.saturating_sub(time::wall_ns()), Ordering::Relaxed);
        }
    }

    /// Whether newer credentials may help: the session has expired, or a key in a file was rotated.
    pub(super) fn may_renew(&self, failure: &Failure) -> bool {
        let is_rejected = ["InvalidAccessKeyId", "SignatureDoesNotMatch"].contains(&&*failure.code);
        failure.cause == FailureCause::Expired || is_rejected && self.credentials.is_from_file()
    }

    /// Renews outdated credentials, and adds the source of rejected ones to the message.
    pub(super) fn explain(&self, mut failure: Failure, used: &Credentials) -> Failure {
        if self.may_renew(&failure) && self.credentials.replace(used) {
            return Failure::transient(&"the credentials were outdated");
        }

        if failure.code == "AccessDenied" && failure.cause == FailureCause::Other {
            failure
                .why
                .push_str(". The key needs permission to list, read, write and delete there");
        }

        let codes = ["AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch"];
        if failure.cause == FailureCause::Expired || codes.contains(&failure.code.as_str()) {
            failure.why.push_str(&format!(" (credentials from {})", self.credentials.source()));
        }
        failure
    }

    /// The objects directly in `folder`.
    pub fn list(&self, folder: &str) -> Result<Vec<Listed>, RequestError> {
        let mut listing = Listing::shallow(&self.location, folder);
        while let Some(request) = listing.next_request() {
            self.send(&request, |response| listing.add_page(&response))?;
        }
        Ok(listing.objects)
    }

    pub fn get(&self, name: &str, bytes_max: u64) -> Result<Vec<u8>, RequestError> {
        self.send(&Request::get(&self.location, name, bytes_max), |response| Ok(response.body))
    }

    pub fn put(&self, name: &str, bytes: &[u8]) -> Result<(), RequestError> {
        self.send(&Request::put(&self.location, name, bytes), |_| Ok(()))
    }

    /// Removes an object, if it is there.
    pub fn remove(&self, name: &str) -> Result<(), RequestError> {
        was_found(self.send(&Request::new(&self.location, Operation::Delete, name), |_| Ok(())))
            .map(drop)
    }

    /// Gives the `bytes` of an object to `take`. After a broken connection it resumes where
    /// it broke.
    pub fn download<E: From<RequestError>>(
        &self,
        name: &str,
        bytes: u64,
        take: &mut dyn FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let request = Request::get(&self.location, name, bytes);
        let mut at = 0;
        let mut broken = 0;
        let mut piece = vec![0; PIECE_BYTES];

        while at < bytes {
            let mut body = self.open(&request, at)?.take(bytes - at);
            let why = loop {
                match body.read(&mut piece) {
                    Ok(0) => break "the connection was closed early".to_owned(),
                    Ok(read) => {
                        at += read as u64;
                        broken = 0;
                        take(&piece[..read])?;
                    }
                    Err(error) => break error.to_string(),
                }
            };

            if at < bytes {
                broken += 1;
                if broken > RETRIES {
                    return Err(Failure::transient(&why).into_error(&request.wanted).into());
                }
                helper::sleep(PAUSE_MIN);
            }
        }

        Ok(())
    }

    /// The bytes of an object from `at` on.
    fn open(&self, request: &Request<'_>, at: u64) -> Result<BodyReader<'static>, RequestError> {
        // Some servers respond with another status if the range is the whole object.
        let range = (at > 0).then(|| format!("bytes={at}-"));
        self.stream(request, range.as_deref(), |response| {
            // A server may ignore the range, and send everything.
            let skipped = if response.status().as_u16() == 206 { 0 } else { at };
            let mut body = response.into_body().into_with_config().limit(u64::MAX).reader();
            let copied = io::copy(&mut body.by_ref().take(skipped), &mut io::sink());
            copied.map(|_| body).map_err(|error| Failure::transient(&error))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn base_url(style: &str) -> Result<String, RequestError> {
        let env = |name: &str| match name {
            "AWS_ENDPOINT_URL" => Some("http://storage.test".to_owned()),
            "AWS_S3_ADDRESSING_STYLE" => Some(style.to_owned()),
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("key".to_owned()),
            _ => None,
        };
        Ok(Bucket::configure("metrics", "", &env)?.location.actions.base_url().to_string())
    }

    #[test]
    fn the_bucket_is_in_the_host_name_if_the_addressing_style_says_so() {
        assert_eq!(base_url("").unwrap(), "http://storage.test/metrics/");
        assert_eq!(base_url("virtual").unwrap(), "http://metrics.storage.test/");
        assert!(base_url("host").unwrap_err().to_string().contains("auto, path or virtual"));
    }
}
