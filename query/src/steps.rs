//! Series on a grid of steps, for Graphite: the value of a step is the last sample within it.
//!
//! That is an instant selector whose lookback is one step, evaluated at the last millisecond of
//! each. So cores and nodes of every release compute and aggregate it as a PromQL fragment.
//! A step of deltas has their sum.

use crate::annotation::Pos;
use crate::fold::Grouping;
use crate::fragment::{Aggregation, Body, Partial, SeriesWork};
use crate::matrix::{Grid, Row};
use crate::operator::AggregateOp;
use crate::plan::{Leaf, Plan, PlanBuilder, QueryParams, ValueType};
use crate::work::Context;
use m3_metric::slices::{self, Pace};
use m3_metric::wire::{numbers, record};
use m3_metric::{Labels, Matcher};

/// A selector on a grid, with an optional aggregation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepQuery {
    pub matchers: Vec<Matcher>,
    /// The start of the first step, in milliseconds since the epoch.
    pub start_ms: i64,
    pub step_ms: i64,
    pub count: usize,
    /// The aggregation, and the labels by which it groups.
    pub groups: Option<(GroupOp, Vec<String>)>,
}

record!(StepQuery { matchers, start_ms, step_ms, count, groups });

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupOp {
    Sum,
    Average,
    Min,
    Max,
    /// Counts NaNs and histograms too.
    Count,
}

numbers!(GroupOp { Sum = 0, Average = 1, Min = 2, Max = 3, Count = 4 });

/// A series or group that has a value in at least one step.
#[derive(Debug)]
pub struct StepRow(Row);

impl StepQuery {
    /// A plan that evaluates this one selector, with its aggregation if any. Its results may have
    /// up to `samples_max` samples.
    #[must_use]
    pub fn plan(&self, samples_max: u64) -> Plan {
        let Self { start_ms, step_ms, count, .. } = *self;
        let lookup = Grid { start_ms: start_ms.saturating_add(step_ms - 1), step_ms, count };
        let params = QueryParams::range(lookup.start_ms, lookup.end_ms(), step_ms);

        let leaf = Leaf {
            matchers: self.matchers.clone(),
            work: SeriesWork::Instant { lookup, lookback_ms: step_ms },
            repeats: false,
            drops_name: false,
            open_end: false,
            only_totals: true,
        };

        let aggregation = self.groups.as_ref().map(|(op, by)| Aggregation {
            op: match op {
                GroupOp::Sum => AggregateOp::Sum,
                GroupOp::Average => AggregateOp::Avg,
                GroupOp::Min => AggregateOp::Min,
                GroupOp::Max => AggregateOp::Max,
                GroupOp::Count => AggregateOp::Count,
            },
            k: 0,
            grouping: Grouping::new(by, false),
            pos: Pos::default(),
        });

        let mut builder = PlanBuilder::new(QueryParams { samples_max, ..params });
        builder.add_leaf(leaf, aggregation, lookup);
        let mut plan = builder.finish(ValueType::InstantVector);
        plan.fragments[0].sums_deltas = true;
        plan
    }
}

impl StepRow {
    /// Combines the cores' results of Graphite reads that differ at most in their matchers.
    ///
    /// `None` if an aggregated group contains a NaN or a histogram. Its value would be wrong:
    /// Graphite skips such samples, but the PromQL aggregation that computed it does not.
    pub async fn combine(partials: Vec<Partial>) -> Option<Vec<Self>> {
        let mut lists = Vec::new();
        let mut pace = Pace::default();
        for partial in Partial::combine(partials).await {
            match partial.body {
                Body::Rows(more) => lists.push(more),
                Body::Fold(fold) if fold.has_only_floats() => {
                    let groups = fold.finish(Pos::default(), &mut Context::default()).await;
                    for group in &groups {
                        pace.count_series(group.values.len()).await;
                        if group.samples().any(|(_, value)| value.is_nan()) {
                            return None;
                        }
                    }
                    lists.push(groups);
                }
                Body::Fold(_) | Body::Raw(_) => return None,
            }
        }

        Some(slices::concat(lists).await.into_iter().map(Self).collect())
    }

    /// The labels, and a value for each of `count` steps. It is a NaN if the step has no float.
    #[must_use]
    pub fn into_values(self, count: usize) -> (Labels, Vec<f64>) {
        let Row { labels, first, mut values, .. } = self.0;
        values.reserve_exact(count.saturating_sub(values.len()));
        values.splice(0..0, std::iter::repeat_n(f64::NAN, first));
        values.resize(count, f64::NAN);
        (labels, values)
    }
}
