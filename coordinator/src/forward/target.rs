//! A target of write forwarding: its settings, how a request reaches it, and its counters.

use m3_metric::Matcher;
use std::pin::Pin;
use std::time::Duration;

/// The response to one request.
pub type Sending<'a> = Pin<Box<dyn Future<Output = Result<(), SendError>> + 'a>>;

/// One core's client of a remote write endpoint.
pub trait ForwardTarget {
    /// Makes one attempt, within the configured timeout, to send a compressed request of remote
    /// write 1.0. Several may be in progress at once.
    fn send<'a>(&'a self, body: &'a [u8]) -> Sending<'a>;
}

/// Why a target has not accepted a request. No text contains a secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SendError {
    /// Its status is not 2xx. `text` is the beginning of its body.
    #[error("the target responded with status {status}: {text}")]
    Status { status: u16, text: String, retry_after: Option<Duration> },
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
        let (initial, max) = (Duration::from_millis(500), Duration::from_secs(15));
        let backoff = Backoff { initial, factor: 2.0, max };
        Self { interval: Duration::from_secs(10), concurrency_max: 0, backoff, targets: Vec::new() }
    }
}

/// The pauses between the attempts to send a request.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    pub initial: Duration,
    pub factor: f64,
    pub max: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct TargetSettings {
    /// Unique, and the same on all nodes: progress is recorded under it.
    pub name: String,
    /// For operators, without credentials.
    pub url: String,
    /// The text of `matchers`, for operators.
    pub selector: String,
    /// Empty for all series.
    pub matchers: Vec<Matcher>,
    pub shadow: Option<Shadow>,
    /// Whether a request that fails is dropped.
    pub no_retry: bool,
}

/// M3's choice of a fixed share of the series.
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

/// What one core knows of a target. The counters are its own, since the start.
#[derive(Clone, Debug, Default)]
pub struct TargetStats {
    pub name: String,
    pub url: String,
    pub selector: String,
    /// The target has been sent all punctual samples before this time. Only on core 0.
    pub forwarded_until_ns: Option<i64>,
    /// Samples that the target has accepted.
    pub samples: u64,
    /// Samples that were skipped, because the target rejected them.
    pub rejected_samples: u64,
    pub last_rejection_ns: Option<i64>,
    pub requests: u64,
    /// Requests that failed and were sent again.
    pub retries: u64,
    /// Compressed bytes of accepted requests.
    pub sent_bytes: u64,
    /// The last failure with its time, in nanoseconds since the epoch.
    pub last_error: Option<(i64, String)>,
    pub last_success_ns: Option<i64>,
}
