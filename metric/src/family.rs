//! The metadata of a metric family: type, help and unit.

use crate::{MatchOp, Matcher, TenantScope};
use std::collections::BTreeSet;

/// The type of a metric, with the names of OpenMetrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MetricType {
    /// Not stated.
    #[default]
    Unknown,
    /// Only increases, except at restarts.
    Counter,
    /// Increases and decreases.
    Gauge,
    /// Counts in buckets.
    Histogram,
    /// Counts in buckets that rise and fall.
    GaugeHistogram,
    /// Quantiles.
    Summary,
    /// Labels that describe something; the value is 1.
    Info,
    /// One series for each state.
    StateSet,
}

const TYPES: [(MetricType, &str); 8] = [
    (MetricType::Unknown, "unknown"),
    (MetricType::Counter, "counter"),
    (MetricType::Gauge, "gauge"),
    (MetricType::Histogram, "histogram"),
    (MetricType::GaugeHistogram, "gaugehistogram"),
    (MetricType::Summary, "summary"),
    (MetricType::Info, "info"),
    (MetricType::StateSet, "stateset"),
];

impl MetricType {
    /// The name in OpenMetrics and in Prometheus' API.
    #[must_use]
    pub fn name(self) -> &'static str {
        TYPES.iter().find(|(kind, _)| *kind == self).map_or("unknown", |(_, name)| name)
    }

    /// The type of this number in remote write, which is the same in 1.0 and 2.0.
    #[must_use]
    pub const fn from_number(number: u64) -> Self {
        match number {
            1 => Self::Counter,
            2 => Self::Gauge,
            3 => Self::Histogram,
            4 => Self::GaugeHistogram,
            5 => Self::Summary,
            6 => Self::Info,
            7 => Self::StateSet,
            _ => Self::Unknown,
        }
    }

    /// The type of this name. `untyped` is what the older text format calls an unknown type.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        if name == "untyped" {
            return Some(Self::Unknown);
        }
        TYPES.iter().find(|(_, known)| *known == name).map(|(kind, _)| *kind)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FamilyMetadata {
    /// The family's name: that of its series without `_bucket`, `_sum` or `_count`.
    pub family: String,
    pub metric_type: MetricType,
    /// The help text; possibly empty.
    pub help: String,
    /// The unit; possibly empty.
    pub unit: String,
    /// The tenant restriction of the writer; empty if there is none.
    pub labels: Vec<(String, String)>,
}

/// The parameters of a metadata query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FamilyFilter {
    /// Only these metrics; empty means all.
    pub metrics: Vec<String>,
    /// The maximum number of metrics.
    pub limit: Option<usize>,
    /// The maximum number of distinct entries per metric.
    pub limit_per_metric: Option<usize>,
    /// Only metadata about these series; `None` is all.
    pub seen: Option<VisibleSeries>,
}

/// The series that a tenant-restricted caller may see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VisibleSeries {
    /// The metric names of these series.
    pub metrics: BTreeSet<String>,
    /// The matchers of the restriction.
    pub matchers: Vec<Matcher>,
    pub tenants: Option<TenantScope>,
}

/// The suffixes that a family's series may add to its name.
const SUFFIXES: [&str; 9] =
    ["", "_bucket", "_count", "_sum", "_total", "_created", "_info", "_gcount", "_gsum"];

impl VisibleSeries {
    /// Whether a metric of `family` is visible.
    #[must_use]
    pub fn has(&self, family: &str) -> bool {
        SUFFIXES.iter().any(|suffix| self.metrics.contains(&format!("{family}{suffix}")))
    }

    /// Whether everything that a writer restricted to `labels` writes is visible. Metadata from
    /// unrestricted writers is public.
    #[must_use]
    pub fn include(&self, labels: &[(String, String)]) -> bool {
        let holds = |matcher: &Matcher| {
            let is_one =
                |(name, value): &(String, String)| *name == matcher.name && *value == matcher.value;
            let is_own = |of: &TenantScope| of.is_named_by(labels) && of.matcher() == *matcher;
            matcher.op == MatchOp::Equal && labels.iter().any(is_one)
                || self.tenants.as_ref().is_some_and(is_own)
        };
        labels.is_empty() || self.matchers.iter().all(holds)
    }
}
