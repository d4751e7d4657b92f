//! The settings of the node that the HTTP layer needs.

use super::route::Exposure;
use m3_formats::otlp;
use m3_io::budget::Budget;
use m3_metric::limits::BODY_DECODED_BYTES_MAX;
use m3_metric::{Caller, FingerprintKey};
use std::sync::Arc;
use std::time::Duration;

/// Entries of `M3-Metric-Stats`, as in M3.
pub const METRIC_STATS_MAX: u64 = 4;

/// The settings of the node that the HTTP layer needs.
#[derive(Clone, Debug)]
pub struct ApiSettings {
    /// The default query timeout; 30 s as in M3.
    pub query_timeout: Duration,
    /// Bytes of a body after decompression.
    pub body_decoded_bytes_max: usize,
    /// The memory budget for decompressing bodies.
    pub budget: Arc<Budget>,
    /// The fingerprint key, if the node looks series up by fingerprint.
    pub fingerprints: Option<Arc<FingerprintKey>>,
    /// How OTLP metrics are translated.
    pub otlp: otlp::Options,
    /// The label that gets the database or bucket of an Influx write; empty for none.
    pub influx_database_label: String,
    /// Whether samples keep the start timestamps that come with remote write 2.0 and OTLP.
    pub keeps_starts: bool,
    /// Entries of `M3-Metric-Stats` unless the request says otherwise.
    pub metric_stats_max: u64,
    /// Whether a request to `/labels` must name its range.
    pub labels_need_range: bool,
    /// Whether a request to `/series` must name its range.
    pub series_need_range: bool,
    /// The path below which the API is served too, without a slash at its end; empty for none.
    pub route_prefix: String,
    /// The default caller, for requests without a user or restriction of their own.
    pub caller: Caller,
    /// What clients without permissions of their own may do.
    pub exposure: Exposure,
    /// The node's own version, for `/api/v1/status/buildinfo`.
    pub version: &'static str,
    /// The commit it was built from; may be empty.
    pub revision: &'static str,
}

impl Default for ApiSettings {
    fn default() -> Self {
        Self {
            query_timeout: Duration::from_secs(30),
            body_decoded_bytes_max: BODY_DECODED_BYTES_MAX,
            budget: Budget::new(0),
            fingerprints: None,
            otlp: otlp::Options::default(),
            influx_database_label: String::new(),
            keeps_starts: false,
            metric_stats_max: METRIC_STATS_MAX,
            labels_need_range: false,
            series_need_range: false,
            route_prefix: String::new(),
            caller: Caller::default(),
            exposure: Exposure::default(),
            version: env!("CARGO_PKG_VERSION"),
            revision: "",
        }
    }
}
