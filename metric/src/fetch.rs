//! The storage options of a read besides its selectors, and its cost.

use crate::{Matcher, StoragePolicy};
use std::ops::AddAssign;

/// Matchers that are added to a query, and labels that are stripped from its results.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TagRestriction {
    /// ANDed into every selector.
    pub matchers: Vec<Matcher>,
    /// Labels taken out of results and of label lists.
    pub strip: Vec<String>,
}

/// A namespace that a request names.
#[derive(Clone, Debug, PartialEq)]
pub enum StorageRestriction {
    /// The unaggregated namespace.
    Unaggregated,
    /// The aggregated namespace of this policy; without one the request is rejected.
    Aggregated(StoragePolicy),
}

/// What a fetch cost, for M3's response headers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FetchStats {
    /// Names of the namespaces that were read (`M3-Namespaces`).
    pub namespaces: Vec<String>,
    /// Storage responses (`M3-Fetched-Responses`).
    pub responses: u64,
    /// Bytes of what was fetched, roughly (`M3-Fetched-Bytes-Estimate`).
    pub bytes: u64,
    /// Series with a sample in the range (`M3-Series-With-Samples-Count`).
    pub series_with_samples: u64,
    /// Series without one (`M3-Series-No-Samples-Count`).
    pub series_no_samples: u64,
    /// Of all series, those of aggregated namespaces (`M3-Aggregated-Series-Count`).
    pub series_aggregated: u64,
    /// Series whose read had to wait (`M3-Waited`).
    pub series_waited: u64,
    /// Names or values that a metadata search saw (`M3-Metadata-Count`).
    pub metadata: u64,
    /// Series by metric name (`M3-Metric-Stats`).
    pub metrics: Vec<(String, MetricStats)>,
}

/// The series of one metric that a fetch saw.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetricStats {
    /// Series without a sample in the range.
    pub no_samples: u64,
    /// Series with a sample in the range.
    pub with_samples: u64,
    /// Series from aggregated namespaces.
    pub aggregated: u64,
    /// Series from unaggregated namespaces.
    pub unaggregated: u64,
}

impl AddAssign for MetricStats {
    fn add_assign(&mut self, other: Self) {
        self.no_samples += other.no_samples;
        self.with_samples += other.with_samples;
        self.aggregated += other.aggregated;
        self.unaggregated += other.unaggregated;
    }
}

/// The client that sent a query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuerySource {
    /// Whose query it is. Only that client and administrators see it in the lists of queries.
    pub owner: String,
    /// The client's address, and that of the client behind a proxy if the proxy reports it.
    pub address: String,
    /// Further attributes, by their names in query lists and logs.
    pub details: Vec<(&'static str, String)>,
}
