//! A target of write forwarding: its settings, how a request reaches it, and its counters.

use m3_dbnode::forward::{TenantSpan, ThrottledTenant};
use m3_io::Backoff;
use m3_metric::Matcher;
use std::pin::Pin;
use std::time::Duration;

/// The response to one request.
pub type Sending<'a> = Pin<Box<dyn Future<Output = Result<Receiver, SendError>> + 'a>>;

/// What kind of server has accepted a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receiver {
    M3ring,
    /// Any other server. It may drop series without a metric name, and still report success.
    Other,
}

/// One core's client of a remote write endpoint.
pub trait ForwardTarget {
    /// Makes one attempt, within the configured timeout, to send a compressed request of remote
    /// write 1.0. Several may be in progress at once.
    ///
    /// Stored samples are forwarded one time range after another. `window_ms` is the start of the
    /// range that `body` is from, which the target needs to keep the samples from undoing a
    /// deletion. It is `None` for samples that arrived after their range was forwarded.
    fn send<'a>(&'a self, body: &'a [u8], window_ms: Option<i64>) -> Sending<'a>;
}

/// Why a target has not accepted a request. No text contains a secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SendError {
    /// The response's status is not 2xx. `text` is the beginning of its body.
    #[error("the target responded with status {status}: {text}")]
    Status { status: u16, text: String, retry_after: Option<Duration> },
    /// The target has rejected `rejected` samples, and stored the others.
    #[error("the target rejected {rejected} samples: {text}")]
    Partial { rejected: u64, text: String },
    /// The `tenants` have exceeded their rate limits. Of the other tenants' samples, the target has
    /// `stored` some and `rejected` the rest.
    #[error("the target throttles tenants: {text}")]
    Throttled { tenants: Vec<ThrottledTenant>, stored: u64, rejected: u64, text: String },
    /// The URL is not that of remote write, as this response shows.
    #[error("{0}; check that its url is that of remote write, as in http://HOST:7201/api/v1/write")]
    NoRemoteWrite(String),
    /// There is no response: the connection failed, or the time is up.
    #[error("{0}")]
    NoResponse(String),
}

/// The settings of write forwarding.
#[derive(Clone, Debug)]
pub struct ForwardSettings {
    /// The length of a window, and how long one waits for samples after its end.
    pub interval: Duration,
    /// The most requests of this node to one target at once; 0 leaves it to the node.
    pub concurrency_max: usize,
    pub backoff: Backoff,
    pub targets: Vec<TargetSettings>,
}

impl Default for ForwardSettings {
    fn default() -> Self {
        let initial = Duration::from_millis(500);
        let max = Duration::from_secs(15);
        let backoff = Backoff::new(initial, max);
        Self { interval: Duration::from_secs(10), concurrency_max: 0, backoff, targets: Vec::new() }
    }
}

#[derive(Clone, Debug, Default)]
pub struct TargetSettings {
    /// The target's name, which no other target has.
    pub name: String,
    /// Unique, and the same on all nodes: progress is recorded under it.
    pub key: String,
    /// Whether no name was configured. `key` is then derived from other settings, and changes if
    /// those are corrected.
    pub is_unnamed: bool,
    /// For operators, without credentials.
    pub url: String,
    /// The text of `matchers`, for operators.
    pub selector: String,
    /// Empty for all series.
    pub matchers: Vec<Matcher>,
    pub shadow: Option<Shadow>,
    /// Whether a request that fails is dropped.
    pub no_retry: bool,
    /// Whether the target stores the valid samples of a request that it rejects.
    pub has_partial_writes: bool,
}

/// M3's shadow setting: only a fixed fraction of the series is forwarded, chosen by a hash.
#[derive(Clone, Copy, Debug)]
pub struct Shadow {
    /// From 0 to 1.
    pub percent: f64,
    pub hash: ShadowHash,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShadowHash {
    Xxhash,
    Murmur3,
}

/// One core's statistics of a target. The counters cover only this core, since the node started.
#[derive(Clone, Debug, Default)]
pub struct TargetStats {
    pub name: String,
    pub url: String,
    pub selector: String,
    /// The target has been sent all samples before this time, except late ones. Only on core 0.
    pub forwarded_until_ns: Option<i64>,
    /// The exceptions to `forwarded_until_ns`: the first unsent time span of each tenant that the
    /// target has throttled.
    pub backlogs: Vec<TenantSpan>,
    /// Samples that the target has accepted.
    pub samples: u64,
    /// Samples that were skipped, because the target rejected them.
    pub rejected_samples: u64,
    /// Samples of which the target does not say whether it has stored them.
    pub unconfirmed_samples: u64,
    /// When the target was last sent series without a metric name, which it may drop.
    pub last_nameless_ns: Option<i64>,
    /// When the target was last sent deltas, unless it is an m3ring.
    pub last_deltas_ns: Option<i64>,
    pub last_rejection: Option<(i64, String)>,
    pub requests: u64,
    /// Requests that failed and were sent again.
    pub retries: u64,
    /// Compressed bytes of accepted requests.
    pub sent_bytes: u64,
    /// The last failure with its time, in nanoseconds since the epoch.
    pub last_error: Option<(i64, String)>,
    /// The time and text of the last failure that lay with this node and not with the target. The
    /// next accepted request clears it.
    pub node_error: Option<(i64, String)>,
    pub last_success_ns: Option<i64>,
}
