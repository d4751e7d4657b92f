//! A bucket and a prefix in it: its address, credentials and clock, which all clients share.

use crate::Env;
use crate::aws::{Provider, Settings};
use crate::error::{AwsConfigError, FailureCause, RequestError};
use crate::request::Failure;
use crate::s3::Location;
use m3_io::net::tls::Authorities;
use m3_io::net::tls::client::Client as TlsClient;
use m3_io::time;
use rusty_s3::{Credentials, UrlStyle};
use std::sync::atomic::{AtomicI64, Ordering};
use ureq::Proxy;

#[derive(Debug)]
pub struct Bucket {
    pub(super) location: Location,
    pub(super) credentials: Provider,
    /// The TLS settings that verify the certificates of the storage and the proxy.
    pub(super) tls: TlsClient,
    pub(super) proxy: Option<Proxy>,
    /// How far the storage's clock was ahead of the local clock in its last response.
    ahead_ns: AtomicI64,
}

impl Bucket {
    /// Reads the settings, and sends no request.
    pub fn configure(name: &str, prefix: &str, env: Env<'_>) -> Result<Self, RequestError> {
        let settings = Settings::read(env)?;
        // Put the bucket's name into the host only for AWS, and only if it is one DNS label. AWS'
        // certificates cover only one label before the endpoint, and few other storages support
        // virtual hosts at all.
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
        let tls = tls.unwrap_or_else(|| TlsClient::trusting_all(Authorities::built_in()));
        let mut location = Location::new(actions, prefix);
        location.encryption = settings.encryption_headers()?;

        Ok(Self {
            tls,
            proxy,
            credentials: Provider::new(&settings)?,
            ahead_ns: AtomicI64::new(0),
            location,
        })
    }

    /// The address of an object, for messages.
    pub fn address(&self, name: &str) -> String {
        self.location.address(name)
    }

    /// The scheme, host and port of the storage.
    pub fn endpoint(&self) -> String {
        self.location.actions.base_url().origin().ascii_serialization()
    }

    /// The current time by the object storage's clock, as estimated from its responses. Unlike the
    /// local clock, it is the same for all clients of the bucket.
    pub fn now_ns(&self) -> i64 {
        time::wall_ns().saturating_add(self.ahead_ns.load(Ordering::Relaxed))
    }

    /// Takes the storage's time from the `Date` of a response.
    pub(super) fn note_clock(&self, date: Option<&str>) {
        let parser = jiff::fmt::rfc2822::DateTimeParser::new();
        let date = date.and_then(|date| parser.parse_timestamp(date).ok());
        if let Some(there_ns) = date.and_then(|date| i64::try_from(date.as_nanosecond()).ok()) {
            self.ahead_ns.store(there_ns.saturating_sub(time::wall_ns()), Ordering::Relaxed);
        }
    }

    /// Whether newer credentials may help: the session has expired, or a key was rotated.
    pub(super) fn may_renew(&self, failure: &Failure) -> bool {
        failure.cause == FailureCause::Expired || failure.is_denied && self.credentials.may_rotate()
    }

    /// Handles a failed request that was signed with `used`. If newer credentials are available,
    /// returns a transient failure, so that the request is retried. Otherwise adds advice and the
    /// source of the credentials to an authorization error.
    pub(super) fn explain(&self, mut failure: Failure, used: &Credentials) -> Failure {
        let is_expired = failure.cause == FailureCause::Expired;
        if self.may_renew(&failure) && self.credentials.replace(used, is_expired) {
            return Failure::transient(&"the credentials were outdated");
        }

        if failure.code == "AccessDenied" && failure.cause == FailureCause::Other {
            failure
                .why
                .push_str(". The key needs permission to list, read, write and delete there");
        }

        let codes = ["AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch"];
        if is_expired || codes.contains(&failure.code.as_str()) {
            failure.why.push_str(&format!(" (credentials from {})", self.credentials.source()));
        }
        failure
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
