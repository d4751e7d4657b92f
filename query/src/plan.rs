//! A query plan: what is fetched, and what is computed from it. It is the only interface between a
//! query language and the evaluation.
//!
//! A plan is a list of nodes in order of evaluation, each with the grid of times at which it is
//! evaluated. Every selector becomes a [`Fragment`], which includes the range function and the
//! aggregation above it if the cores can compute them.
//!
//! Always holds: the last node is the result, every other one is the input of exactly one node
//! after it, and every fragment belongs to one node.

use crate::fragment::Fragment;
use m3_metric::Matcher;
use m3_metric::wire::record;
use node::{Node, Op};

mod builder;
mod counting;
mod deltas;
mod describe;
pub(crate) mod division;
mod narrow;
pub(crate) mod node;
mod reads;
mod repeats;

pub(crate) use builder::{Leaf, PlanBuilder};
pub use reads::Reads;

/// When and how a query is evaluated. All times are in milliseconds since the epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryParams {
    /// The first evaluation time.
    pub start_ms: i64,
    /// The last evaluation time, inclusive; equal to the first for an instant query.
    pub end_ms: i64,
    /// The distance between evaluation times, greater than 0; unused by an instant query.
    pub step_ms: i64,
    /// Whether the result is for one instant.
    pub instant: bool,
    /// How long after its time a sample is still used as its series' current value.
    pub lookback_ms: i64,
    /// The number of samples that may be held at once.
    pub samples_max: u64,
    /// The step of subqueries without one.
    pub default_step_ms: i64,
    /// Whether windows include their left edge, as in Prometheus 2 and M3; Prometheus 3 omits it.
    /// As in M3, a selector with an offset then does not see a sample at exactly the query's end
    /// minus that offset.
    pub closed_windows: bool,
    /// Whether metrics keep their names until the end of the query, so that label functions and
    /// aggregations still see them; Prometheus' `promql-delayed-name-removal`.
    pub delays_names: bool,
    /// Whether `rate`, `increase`, `irate`, `resets` and `start_timestamp` use start timestamps;
    /// Prometheus' `use-start-timestamps`.
    pub uses_starts: bool,
    /// Whether functions that keep the meaning of a value keep the metric's name, as in
    /// VictoriaMetrics.
    pub keeps_metric_names: bool,
}

record!(QueryParams {
    start_ms,
    end_ms,
    step_ms,
    instant,
    lookback_ms,
    samples_max,
    default_step_ms,
    closed_windows,
    delays_names,
    uses_starts
} not sent: keeps_metric_names);

impl QueryParams {
    /// A range query with the default settings of Prometheus 3.
    #[must_use]
    pub const fn range(start_ms: i64, end_ms: i64, step_ms: i64) -> Self {
        Self {
            start_ms,
            end_ms,
            step_ms,
            instant: false,
            lookback_ms: 300_000,
            samples_max: 50_000_000,
            default_step_ms: 60_000,
            closed_windows: false,
            delays_names: false,
            uses_starts: false,
            keeps_metric_names: false,
        }
    }
}

/// The type of an expression's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// One float per step.
    Scalar,
    String,
    /// At most one sample per series and step.
    InstantVector,
    /// A window of samples per series and step.
    RangeVector,
}

impl ValueType {
    /// The name in Prometheus' error texts.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Scalar => "scalar",
            Self::String => "string",
            Self::InstantVector => "instant vector",
            Self::RangeVector => "range vector",
        }
    }
}

/// A query ready to be fetched and evaluated.
#[derive(Clone, Debug)]
pub struct Plan {
    pub(crate) nodes: Vec<Node>,
    pub(crate) fragments: Vec<Fragment>,
    pub(crate) params: QueryParams,
    pub(crate) value_type: ValueType,
    pub(crate) text: Option<String>,
}

impl Plan {
    /// The parts of the query that the cores evaluate on their own series, one for each selector.
    /// Their results must be returned in this order.
    #[must_use]
    pub fn fragments(&self) -> &[Fragment] {
        &self.fragments
    }

    /// The steps of the query or of its longest subquery.
    #[must_use]
    pub fn steps_max(&self) -> usize {
        self.nodes.iter().map(|node| node.grid.count).max().unwrap_or(0)
    }

    /// Whether any part of the query is an aggregation.
    #[must_use]
    pub fn has_aggregation(&self) -> bool {
        self.aggregates_on_cores()
            || self.nodes.iter().any(|node| matches!(node.op, Op::Aggregate(_)))
    }

    #[must_use]
    pub fn aggregates_on_cores(&self) -> bool {
        self.fragments.iter().any(|fragment| fragment.work.aggregation.is_some())
    }

    /// Adds `matchers` to every selector and removes the labels `strip` from all series.
    pub fn restrict(&mut self, matchers: &[Matcher], strip: &[String]) {
        for Fragment { selection, work, .. } in &mut self.fragments {
            selection.matchers.extend_from_slice(matchers);
            work.strip.extend_from_slice(strip);
            // After labels are stripped, two series may have equal labels. If each core sent only
            // its `topk` or `bottomk` candidates, that collision could go unnoticed, so the cores
            // send all series. The core that runs the query ranks them in any case.
            work.aggregation.take_if(|aggregation| !strip.is_empty() && aggregation.is_ranked());
        }
    }

    /// The first and last time (milliseconds, inclusive) that any selector reads.
    #[must_use]
    pub fn fetch_range_ms(&self) -> Option<(i64, i64)> {
        let start = self.fragments.iter().map(|f| f.selection.start_ms).min()?;
        let end = self.fragments.iter().map(|f| f.selection.end_ms).max()?;
        Some((start, end))
    }

    /// Restricts each selector to the last `most_ms` milliseconds of the time that it reads.
    pub fn cut_range(&mut self, most_ms: i64) {
        for Fragment { selection, .. } in &mut self.fragments {
            selection.start_ms = selection.start_ms.max(selection.end_ms.saturating_sub(most_ms));
        }
    }

    /// Sets the query's text, so that warnings about a query of several lines name the right line.
    #[must_use]
    pub fn with_text(mut self, text: &str) -> Self {
        self.text = Some(text.to_owned());
        self
    }
}
