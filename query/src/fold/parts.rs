//! Merges the folds of several cores in parallel: each core takes some of the groups.
//!
//! Always holds: the cells of a group are merged in the order of the folds, as on one core.

use super::{Column, Fold, Partitioning};
use crate::pool::{Pool, transpose};
use crate::work::ROW_CELLS;
use m3_metric::Labels;
use m3_metric::slices::Pace;

/// Some of the groups, as each fold had them.
pub(crate) struct FoldPart {
    merged: Fold,
    pieces: Vec<Vec<(Labels, Column)>>,
}

impl FoldPart {
    pub(crate) async fn merge(mut self) -> Fold {
        self.merged.merge_columns(self.pieces.into_iter().flatten()).await;
        self.merged
    }
}

impl Fold {
    /// An estimate of the work to merge this fold, in cells.
    pub(crate) fn merge_cost(&self) -> usize {
        let steps = self.columns.first().map_or(0, |column| column.cells.len());
        self.group_count() * (steps + ROW_CELLS)
    }

    pub(crate) fn without_groups(&self) -> Self {
        Self::new(self.op, self.grouping.clone())
    }

    /// Merges at least one fold on this core.
    pub(crate) async fn merge_all(folds: Vec<Self>) -> Self {
        let mut folds = folds.into_iter();
        let mut merged = folds.next().expect("there is a fold");
        let mut pace = Pace::default();
        for fold in folds {
            pace.count(fold.merge_cost() / ROW_CELLS).await;
            merged.merge(fold).await;
        }
        merged
    }

    /// Divides the groups of at least one fold of floats.
    pub(crate) async fn divide(folds: Vec<Self>, by: Partitioning, pool: &Pool) -> Vec<FoldPart> {
        assert!(folds.iter().all(Self::has_only_floats), "histograms are merged on one core");
        let empty = folds[0].without_groups();

        let split = async move |fold: Self| {
            let columns = fold.groups.into_labels().await.into_iter().zip(fold.columns);
            by.split(columns, |(labels, _)| labels).await
        };
        let parts = transpose(pool.map(folds, split).await);
        parts.into_iter().map(|pieces| FoldPart { merged: empty.clone(), pieces }).collect()
    }
}
