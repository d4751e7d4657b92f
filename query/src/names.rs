//! Drops a metric's name, type and unit from a result that no longer has their meaning.
//!
//! Usually that is done at once. With [`crate::QueryParams::delays_names`] a row is only marked,
//! and loses them at the end of the query. Until then label functions and aggregations can use
//! them. With [`crate::QueryParams::keeps_metric_names`] some functions do not drop them at all.

use crate::aggregate::AggregateCall;
use crate::error::QueryError;
use crate::functions::MapFunction;
use crate::matrix::{Data, Row, merge_equal, without_metadata};
use crate::operator::AggregateOp;
use crate::window::RangeFunction;
use crate::work::{Context, Pieces};
use m3_metric::{Labels, slices};
use std::collections::HashSet;

impl RangeFunction {
    /// Whether the result is a value of the same kind as the samples.
    pub(crate) const fn keeps_meaning(self) -> bool {
        self.keeps_name()
            || matches!(
                self,
                Self::Avg
                    | Self::Min
                    | Self::Max
                    | Self::Quantile
                    | Self::PredictLinear
                    | Self::Smoothing
            )
    }
}

impl MapFunction {
    /// Whether the result is a value of the same kind as the argument.
    pub(crate) const fn keeps_meaning(self) -> bool {
        matches!(self, Self::Whole(_) | Self::Round | Self::Clamp | Self::ClampMin | Self::ClampMax)
    }
}

impl Row {
    /// Drops the name, or marks the row if name removal is delayed.
    pub(crate) fn drop_name(&mut self, is_delayed: bool) {
        if is_delayed {
            self.drops_name = true;
        } else {
            self.labels = without_metadata(&self.labels);
        }
    }
}

/// Drops the names of all marked rows.
pub(crate) struct DropNames {
    pub(crate) rows: Vec<Row>,
}

impl Pieces for DropNames {
    fn count(&self) -> usize {
        self.rows.len()
    }

    async fn piece(&mut self, index: usize, _: &mut Context) -> Result<usize, QueryError> {
        let row = &mut self.rows[index];
        if std::mem::take(&mut row.drops_name) {
            row.drop_name(false);
        }
        Ok(8)
    }

    async fn finish(&mut self, _: &mut Context) -> Result<Data, QueryError> {
        merge_equal(std::mem::take(&mut self.rows)).await.map(Data::Matrix)
    }
}

/// The results of an aggregation that must be marked, because a series in them is.
pub(crate) async fn marked(call: &AggregateCall, rows: &[Row]) -> HashSet<Labels> {
    let mut marked = HashSet::new();
    slices::for_each(rows, |row| match call.op {
        _ if !row.drops_name => {}
        // A value that has become a label has no name.
        AggregateOp::CountValues => {}
        AggregateOp::Topk
        | AggregateOp::Bottomk
        | AggregateOp::Limitk
        | AggregateOp::LimitRatio => _ = marked.insert(row.labels.clone()),
        _ => _ = marked.insert(call.grouping.group(&row.labels)),
    })
    .await;
    marked
}

/// Marks the rows with these labels.
pub(crate) async fn mark(data: &mut Data, labels: HashSet<Labels>) {
    if let Data::Matrix(rows) = data
        && !labels.is_empty()
    {
        slices::for_each(rows, |row| row.drops_name |= labels.contains(&row.labels)).await;
    }
    slices::drop_all(labels).await;
}
