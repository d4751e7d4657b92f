//! The settings of a node's bucket.

use crate::error::BucketError;
use m3_s3::client::Client;
use m3_s3::{Bucket, Env, RequestError, S3_SCHEME};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// `s3://BUCKET/PREFIX`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketUrl {
    pub name: String,
    /// Without slashes at its ends; may be empty.
    pub prefix: String,
}

impl FromStr for BucketUrl {
    type Err = BucketError;

    fn from_str(text: &str) -> Result<Self, BucketError> {
        let wrong = || BucketError::BadUrl(text.to_owned());
        let rest = text.strip_prefix(S3_SCHEME).ok_or_else(wrong)?;
        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = prefix.trim_end_matches('/');

        let is_name = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
        let is_folder = |folder: &str| {
            !["", ".", ".."].contains(&folder)
                && !folder.contains(char::is_control)
                && folder.trim() == folder
        };
        if name.is_empty() || !name.chars().all(is_name) {
            return Err(wrong());
        }
        if !prefix.is_empty() && !prefix.split('/').all(is_folder) {
            return Err(wrong());
        }
        Ok(Self { name: name.to_owned(), prefix: prefix.to_owned() })
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "{S3_SCHEME}{}{slash}{}", self.name, self.prefix)
    }
}

/// `blocks.bucket`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketOptions {
    /// Empty if the node has no bucket.
    pub url: String,
    /// How long after its end a period is uploaded.
    pub after: Duration,
    pub cache_bytes: u64,
    /// The most bucket requests that the node has in flight for queries.
    pub concurrency: usize,
    /// The rate limit for the node's uploads and background reads. 0 means no limit.
    pub bytes_per_second: u64,
    /// How long garbage collection waits between marking an unclaimed object and deleting it.
    pub delete_after: Duration,
    /// The most requests of one query on one node; 0 is no limit.
    pub requests_per_query_max: usize,
}

impl Default for BucketOptions {
    fn default() -> Self {
        Self {
            url: String::new(),
            after: 7 * DAY,
            cache_bytes: 10 << 30,
            concurrency: 128,
            bytes_per_second: 64 << 20,
            delete_after: 2 * DAY,
            requests_per_query_max: 100_000,
        }
    }
}

/// The intervals of the background work. All are measured in uptime, so that a wrong wall clock
/// cannot shorten them.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// How often a node looks for work, and asks its peers for their objects.
    pub check_every: Duration,
    /// How long the files of a period must be unchanged before it is uploaded.
    pub settle: Duration,
    /// How long a replica waits for each replica that is ahead of it in the order of uploading.
    /// Also the longest time that an upload waits for late samples to stop arriving.
    pub takeover: Duration,
    /// The pause after a failure.
    pub retry_after: Duration,
    pub renew_every: Duration,
    pub collect_every: Duration,
    /// How long the claims of an earlier run stay after they were replaced, in total uptime. If
    /// this directory is a clone, the original has renewed its own claim many times by then.
    pub earlier_runs_after: Duration,
}

/// A node's bucket, which all cores share.
#[derive(Clone, Debug)]
pub struct BucketSetup {
    pub url: BucketUrl,
    pub options: BucketOptions,
    pub timing: Timing,
    /// The size of the parts of an upload. S3 allows 10,000, of at least 5 MiB.
    pub part_bytes: usize,
    pub(crate) bucket: Arc<Bucket>,
}

impl BucketSetup {
    /// Reads the endpoint and the source of credentials from `env`. Sends no request.
    pub fn new(options: &BucketOptions, env: Env<'_>) -> Result<Self, BucketError> {
        let url: BucketUrl = options.url.parse()?;
        let bucket = Arc::new(Bucket::configure(&url.name, &url.prefix, env)?);
        Client::new(Arc::clone(&bucket), 1).map_err(RequestError::from)?;

        let check_every = Duration::from_secs(2);
        let timing = Timing {
            check_every,
            settle: Duration::from_secs(5),
            takeover: HOUR,
            retry_after: Duration::from_secs(20),
            renew_every: HOUR,
            collect_every: (options.delete_after / 2).clamp(check_every, DAY),
            earlier_runs_after: DAY,
        };
        Ok(Self { url, options: options.clone(), timing, part_bytes: 8 << 20, bucket })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_bucket_and_a_prefix() {
        for (text, shown) in
            [("s3://b", "s3://b"), ("s3://b/", "s3://b"), ("s3://b/x/y z/", "s3://b/x/y z")]
        {
            assert_eq!(text.parse::<BucketUrl>().unwrap().to_string(), shown);
        }
        for text in [
            "b/x",
            "gs://b",
            "s3://",
            "s3:///x",
            "s3://b//x",
            "s3://b/../x",
            "s3://b/x ",
            "s3://h:9000/b",
        ] {
            assert!(text.parse::<BucketUrl>().is_err(), "{text}");
        }
    }
}
