//! The requests of the S3 API and their responses.
//!
//! Every upload carries its MD5, so that the storage rejects what was corrupted on the way; a
//! bucket with Object Lock takes no upload without.

mod listing;
mod parts;

pub use listing::Listed;
pub(crate) use listing::{Listing, parse_time};
pub(crate) use parts::Parts;

use crate::error::{FailureCause, RequestError};
use crate::request::TEXT_BYTES_MAX;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use md5::{Digest, Md5};
use rusty_s3::{Credentials, Method, signing};
use std::borrow::Cow;
use std::ops::Range;
use std::time::Duration;
use ureq::http::HeaderMap;

pub const S3_SCHEME: &str = "s3://";
/// How long a request's signature is valid.
const SIGNED_FOR: Duration = Duration::from_secs(15 * 60);

/// The name of a header in lower case, and its value.
pub(crate) type Header<'a> = (&'static str, &'a str);

/// A bucket, and a prefix in it.
#[derive(Debug)]
pub(crate) struct Location {
    pub(crate) actions: rusty_s3::Bucket,
    /// The prefix of all keys: empty, or a path that ends in a slash.
    prefix: String,
    /// The headers that have new objects encrypted, in the order of their names.
    pub(crate) encryption: Vec<(&'static str, String)>,
}

impl Location {
    pub(crate) fn new(actions: rusty_s3::Bucket, prefix: &str) -> Self {
        Self { actions, prefix: with_slash(prefix), encryption: Vec::new() }
    }

    pub(crate) fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// The address of an object, for people.
    pub(crate) fn address(&self, name: &str) -> String {
        format!("{S3_SCHEME}{}/{}", self.actions.name(), self.key(name))
    }
}

/// What the keys in `folder` begin with.
fn with_slash(folder: &str) -> String {
    if folder.is_empty() { String::new() } else { format!("{folder}/") }
}

/// A kind of request, as storages bill them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Get,
    Head,
    /// Also the steps of a multipart upload.
    Put,
    List,
    Delete,
}

impl Operation {
    pub const ALL: [Self; 5] = [Self::Get, Self::Head, Self::Put, Self::List, Self::Delete];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Head => "head",
            Self::Put => "put",
            Self::List => "list",
            Self::Delete => "delete",
        }
    }
}

pub(crate) struct Request<'a> {
    /// What it is for, in errors.
    pub(crate) wanted: String,
    pub(crate) operation: Operation,
    pub(crate) method: Method,
    /// The object; `None` for the bucket itself.
    pub(crate) key: Option<String>,
    /// In the order of the names, which the signature needs.
    pub(crate) query: Vec<(&'static str, String)>,
    pub(crate) range: Option<Range<u64>>,
    pub(crate) body: Option<Cow<'a, [u8]>>,
    /// The most bytes of the response.
    pub(crate) bytes_max: u64,
}

/// A response with a status of 2xx.
pub(crate) struct Response {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl Response {
    pub(crate) fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }
}

impl<'a> Request<'a> {
    pub(crate) fn new(location: &Location, operation: Operation, name: &str) -> Self {
        let (verb, method) = match operation {
            Operation::Get => ("read", Method::Get),
            Operation::Head => ("read", Method::Head),
            Operation::Put => ("write", Method::Put),
            Operation::List => ("list", Method::Get),
            Operation::Delete => ("remove", Method::Delete),
        };
        Self {
            wanted: format!("{verb} {}", location.address(name)),
            operation,
            method,
            key: (operation != Operation::List).then(|| location.key(name)),
            query: Vec::new(),
            range: None,
            body: None,
            bytes_max: TEXT_BYTES_MAX,
        }
    }

    pub(crate) fn get(location: &Location, name: &str, bytes_max: u64) -> Self {
        Self { bytes_max, ..Self::new(location, Operation::Get, name) }
    }

    pub(crate) fn put(location: &Location, name: &str, body: impl Into<Cow<'a, [u8]>>) -> Self {
        Self { body: Some(body.into()), ..Self::new(location, Operation::Put, name) }
    }

    /// The headers that are signed, in the order of their names. `md5` is that of the body.
    pub(crate) fn headers<'h>(
        &self,
        location: &'h Location,
        md5: Option<&'h str>,
    ) -> Vec<Header<'h>> {
        let mut headers = Vec::from_iter(md5.map(|md5| ("content-md5", md5)));

        // The later steps of a multipart upload must not repeat them.
        let is_step = self.query.iter().any(|(name, _)| *name == "uploadId");
        if self.operation == Operation::Put && !is_step {
            headers.extend(location.encryption.iter().map(|(name, value)| (*name, value.as_str())));
        }
        headers
    }

    /// Its path and query, with a signature of `now_ns` and of [`Self::headers`].
    pub(crate) fn sign(
        &self,
        location: &Location,
        md5: Option<&str>,
        by: &Credentials,
        now_ns: i64,
    ) -> String {
        let actions = &location.actions;
        let url = match &self.key {
            Some(key) => actions.object_url(key),
            None => actions.base_url().clone(),
        };
        let now = jiff::Timestamp::from_nanosecond(now_ns.into()).unwrap_or_default();

        let url = signing::sign(
            &now,
            self.method,
            url,
            by.key(),
            by.secret(),
            by.token(),
            actions.region(),
            SIGNED_FOR.as_secs(),
            self.query.iter().map(|(name, value)| (*name, value.as_str())),
            self.headers(location, md5).into_iter(),
        );
        format!("{}?{}", url.path(), url.query().unwrap_or_default())
    }
}

/// The value of the header `Content-MD5`.
pub(crate) fn content_md5(body: &[u8]) -> String {
    BASE64_STANDARD.encode(Md5::digest(body))
}

/// Whether the request has found its object.
pub(crate) fn was_found(result: Result<(), RequestError>) -> Result<bool, RequestError> {
    match result {
        Err(error) if error.is(FailureCause::Missing) => Ok(false),
        found => found.map(|()| true),
    }
}
