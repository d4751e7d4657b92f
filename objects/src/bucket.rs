//! The objects of a bucket below a prefix: listed, read, written and removed.
//!
//! Each attempt of a request is signed on its own, with the credentials that are valid then. Every
//! upload carries its MD5, so that the storage rejects what was corrupted on the way; a bucket with
//! Object Lock takes no upload without.

use crate::Env;
use crate::agent::{SILENCE_MAX, agent};
use crate::aws::{Provider, Settings};
use crate::error::{AwsConfigError, FailureCause, RequestError};
use crate::request::{Failure, PAUSE_MIN, RETRIES, exchange, header, text_of, with_retries};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use m3_io::net::tls::client::Client as TlsClient;
use m3_io::{helper, time};
use md5::{Digest, Md5};
use rusty_s3::actions::list_objects_v2::{ListObjectsContent, ListObjectsV2};
use rusty_s3::{Credentials, S3Action, UrlStyle};
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use ureq::http::Response;
use ureq::{Agent, Body, BodyReader, Proxy};

pub const S3_SCHEME: &str = "s3://";
/// The most bytes that a download hands on at once.
const PIECE_BYTES: usize = 1 << 20;
/// How long a request's signature is valid.
pub(crate) const SIGNED_FOR: Duration = Duration::from_secs(15 * 60);

/// A request that is ready to be sent.
pub(super) struct Signed<'a> {
    method: &'static str,
    url: String,
    header: Option<(&'static str, String)>,
    body: Option<&'a [u8]>,
}

impl<'a> Signed<'a> {
    pub(super) fn new<'b, A: S3Action<'b>>(action: &A) -> Self {
        let url = action.sign(SIGNED_FOR).into();
        Self { method: A::METHOD.to_str(), url, header: None, body: None }
    }

    pub(super) fn with_body<'b, A: S3Action<'b>>(mut action: A, body: &'a [u8]) -> Self {
        let md5 = content_md5(body);
        action.headers_mut().insert("content-md5", md5.clone());
        Self { header: Some(("content-md5", md5)), body: Some(body), ..Self::new(&action) }
    }
}

/// The value of the header `Content-MD5`.
pub(crate) fn content_md5(body: &[u8]) -> String {
    BASE64_STANDARD.encode(Md5::digest(body))
}

#[derive(Debug)]
pub struct Bucket {
    pub(super) actions: rusty_s3::Bucket,
    pub(super) credentials: Provider,
    pub(super) tls: Option<TlsClient>,
    pub(super) proxy: Option<Proxy>,
    /// The prefix of all keys: empty, or a path that ends in a slash.
    prefix: String,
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
        let style = if is_path { UrlStyle::Path } else { UrlStyle::VirtualHost };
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
        Ok(Self {
            agent: agent(tls.clone(), proxy.clone(), SILENCE_MAX),
            tls,
            proxy,
            credentials: Provider::new(&settings)?,
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
            ahead_ns: AtomicI64::new(0),
            actions,
        })
    }

    pub(super) fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// The address of an object, for people.
    pub fn address(&self, name: &str) -> String {
        format!("{S3_SCHEME}{}/{}", self.actions.name(), self.key(name))
    }

    /// The time by the storage's clock, on which all of its clients agree.
    pub fn now_ns(&self) -> i64 {
        time::wall_ns().saturating_add(self.ahead_ns.load(Ordering::Relaxed))
    }

    /// Sends a request and reads its response, with retries.
    pub(super) fn send<'a, T>(
        &self,
        wanted: &str,
        sign: impl Fn(Option<&Credentials>) -> Signed<'a>,
        read: impl Fn(Response<Body>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        with_retries(wanted, RETRIES, || {
            let (credentials, _) = self.credentials.current()?;
            let Signed { method, url, header: own, body } = sign(Some(&credentials));
            let headers: Vec<_> = own.iter().map(|(name, value)| (*name, &**value)).collect();
            let response = exchange(&self.agent, method, &url, &headers, body);
            let dated = |response: &Response<Body>| {
                self.note_clock(header(response.headers(), "date"));
            };
            let done = response.inspect(dated).and_then(&read);
            done.map_err(|failure| self.explain(failure, &credentials))
        })
    }

    /// Takes the storage's time from the `Date` of a response.
    pub(super) fn note_clock(&self, date: Option<&str>) {
        let parser = jiff::fmt::rfc2822::DateTimeParser::new();
        let date = date.and_then(|date| parser.parse_timestamp(date).ok());
        if let Some(there_ns) = date.and_then(|date| i64::try_from(date.as_nanosecond()).ok()) {
            self.ahead_ns.store(there_ns.saturating_sub(time::wall_ns()), Ordering::Relaxed);
        }
    }

    /// Renews expired credentials, and adds the source of rejected ones to the message.
    pub(super) fn explain(&self, mut failure: Failure, used: &Credentials) -> Failure {
        if failure.cause == FailureCause::Expired && self.credentials.replace(used) {
            return Failure::transient(&"the session has expired");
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

    /// The objects in `folder`, with their names in it as their keys.
    pub fn list(&self, folder: &str) -> Result<Vec<ListObjectsContent>, RequestError> {
        let folder = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let prefix = self.key(&folder);
        let wanted = format!("list {}", self.address(&folder));
        let mut found = Vec::new();
        let mut next = None::<String>;
        let mut tokens = BTreeSet::new();

        loop {
            let sign = |credentials: Option<&Credentials>| {
                let mut action = self.actions.list_objects_v2(credentials);
                action.with_prefix(prefix.as_str());
                action.with_delimiter("/");
                next.iter().for_each(|token| action.with_continuation_token(token.as_str()));
                Signed::new(&action)
            };

            let read = |response| {
                ListObjectsV2::parse_response(&text_of(response)?).map_err(|error| {
                    Failure::permanent(&format!(
                        "the response is not an S3 listing ({error}): check AWS_ENDPOINT_URL"
                    ))
                })
            };
            let page = self.send(&wanted, sign, read).map_err(|f| f.into_error(&wanted))?;
            found.extend(page.contents.into_iter().filter_map(|object| {
                let key = object.key.strip_prefix(&prefix)?.to_owned();
                Some(ListObjectsContent { key, ..object })
            }));
            next = page.next_continuation_token;

            let Some(token) = &next else { return Ok(found) };
            if !tokens.insert(token.clone()) {
                let why = "the storage repeats a page of the listing";
                return Err(Failure::permanent(&why).into_error(&wanted));
            }
        }
    }

    pub fn get(&self, name: &str, bytes_max: u64) -> Result<Vec<u8>, RequestError> {
        let key = self.key(name);
        let wanted = format!("read {}", self.address(name));

        let read = |mut response: Response<Body>| {
            let bytes = response.body_mut().with_config().limit(bytes_max).read_to_vec();
            bytes.map_err(|error| match error {
                ureq::Error::BodyExceedsLimit(_) => Failure::permanent(&error),
                _ => Failure::transient(&error),
            })
        };
        let got = self.send(&wanted, |by| Signed::new(&self.actions.get_object(by, &key)), read);
        got.map_err(|failure| failure.into_error(&wanted))
    }

    pub fn put(&self, name: &str, bytes: &[u8]) -> Result<(), RequestError> {
        let key = self.key(name);
        let wanted = format!("write {}", self.address(name));
        let sign =
            |by: Option<&Credentials>| Signed::with_body(self.actions.put_object(by, &key), bytes);
        self.send(&wanted, sign, |_| Ok(())).map_err(|failure| failure.into_error(&wanted))
    }

    pub fn remove(&self, name: &str) -> Result<(), RequestError> {
        let key = self.key(name);
        let wanted = format!("remove {}", self.address(name));
        let sign = |by: Option<&Credentials>| Signed::new(&self.actions.delete_object(by, &key));
        match self.send(&wanted, sign, |_| Ok(())) {
            Err(failure) if failure.cause == FailureCause::Missing => Ok(()),
            done => done.map_err(|failure| failure.into_error(&wanted)),
        }
    }

    /// Gives the `bytes` of an object to `take`. After a broken connection it resumes where
    /// it broke.
    pub fn download<E: From<RequestError>>(
        &self,
        name: &str,
        bytes: u64,
        take: &mut dyn FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let key = self.key(name);
        let wanted = format!("read {}", self.address(name));
        let mut at = 0;
        let mut broken = 0;
        let mut piece = vec![0; PIECE_BYTES];

        while at < bytes {
            let body = self.open(&wanted, &key, at).map_err(|f| f.into_error(&wanted))?;
            let mut body = body.take(bytes - at);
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
                    return Err(Failure::transient(&why).into_error(&wanted).into());
                }
                helper::sleep(PAUSE_MIN);
            }
        }

        Ok(())
    }

    /// The bytes of an object from `at` on.
    fn open(&self, wanted: &str, key: &str, at: u64) -> Result<BodyReader<'static>, Failure> {
        // Some servers respond with another status if the range is the whole object.
        let range = (at > 0).then(|| ("range", format!("bytes={at}-")));
        let sign = |by: Option<&Credentials>| Signed {
            header: range.clone(),
            ..Signed::new(&self.actions.get_object(by, key))
        };
        self.send(wanted, sign, |response| {
            // A server may ignore the range, and send everything.
            let skipped = if response.status().as_u16() == 206 { 0 } else { at };
            let mut body = response.into_body().into_with_config().limit(u64::MAX).reader();
            let copied = io::copy(&mut body.by_ref().take(skipped), &mut io::sink());
            copied.map(|_| body).map_err(|error| Failure::transient(&error))
        })
    }
}
