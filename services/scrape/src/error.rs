//! Why a scrape fails. Where Prometheus has a message for the same error, the message here begins
//! with the same words.

use m3_coordinator::relabel::RelabelError;
use m3_formats::FormatError;
use m3_http::client::UrlError;
use m3_metric::LabelError;
use m3_remotes::endpoint::EndpointError;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ScrapeError {
    #[error("{0}")]
    Target(String),
    #[error(transparent)]
    Request(#[from] EndpointError),
    #[error("context deadline exceeded: no complete response within {0:?}")]
    Timeout(Duration),
    #[error("server returned HTTP status {0}")]
    Status(u16),
    #[error("server returned HTTP status {0}, or the proxy did")]
    Proxy(u16),
    #[error(
        "server returned HTTP status {status}: a redirect has led to {url}, and another host or \
         plain HTTP gets neither credentials nor secret http_headers; scrape that URL directly"
    )]
    Anonymous { status: u16, url: String },
    #[error("stopped after {0} redirects")]
    Redirects(usize),
    #[error("a redirect has an invalid URL: {0}")]
    Location(#[from] UrlError),
    #[error(transparent)]
    OAuth2(#[from] TokenError),
    #[error("server returned HTTP status {status}: {code:?}")]
    TokenRejected { status: u16, code: String },
    #[error("the response has no access_token")]
    NoToken,
    #[error("body size limit exceeded: {key} is {limit} bytes")]
    BodySize { key: &'static str, limit: usize },
    #[error(
        "the response does not fit into the {0} MiB that large new responses share: raise \
         memory.limit, or give oversized targets a body_size_limit"
    )]
    Growth(u64),
    #[error("{0}")]
    NoMemory(String),
    #[error(
        "received unsupported Content-Type {0:?}: correct the target, or set \
         fallback_scrape_protocol, as to PrometheusText0.0.4"
    )]
    ContentType(String),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("metric_relabel_configs: {0}")]
    Relabel(#[from] RelabelError),
    #[error(transparent)]
    Labels(#[from] LabelError),
    #[error("invalid metric name or label names: {0:.200}")]
    Name(String),
    #[error("{key} exceeded (metric: {metric:.50}, found: {found}, limit: {limit})")]
    LabelLimit { key: &'static str, metric: String, found: usize, limit: usize },
    #[error("sample limit exceeded: {found} samples, and sample_limit is {limit}")]
    SampleLimit { found: usize, limit: usize },
    #[error("histogram bucket limit exceeded: raise native_histogram_bucket_limit")]
    BucketLimit,
}

/// Why there is no access token.
#[derive(Debug, thiserror::Error)]
#[error("oauth2: {0}")]
pub struct TokenError(pub(crate) Box<ScrapeError>);

impl ScrapeError {
    /// Whether the failure may be specific to this node: the same request might succeed from
    /// another node, which has other network routes, another source address and its own credential
    /// files.
    pub(crate) const fn may_be_local(&self) -> bool {
        matches!(
            self,
            Self::Request(_)
                | Self::Timeout(_)
                | Self::Anonymous { .. }
                | Self::OAuth2(_)
                | Self::Proxy(_)
                | Self::Status(401 | 403 | 407)
        )
    }
}
