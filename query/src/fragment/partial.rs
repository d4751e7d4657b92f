//! Merges, copies and measures the results of cores.

use super::eval::ROW_BYTES;
use super::{Body, Counting, Partial, SAMPLE_BYTES};
use crate::fold::{Fold, FoldPart, Partitioning};
use crate::pool::Pool;
use crate::work::{ROW_CELLS, copy_rows};
use m3_metric::slices::{self};

impl Partial {
    /// Combines the results of one fragment where that makes them smaller: the aggregates of
    /// floats. It works in slices.
    pub async fn combine(partials: Vec<Self>) -> Vec<Self> {
        let mut all: Vec<Self> = Vec::new();
        for partial in partials {
            let first = all.first_mut().map(|first| (&mut first.body, &mut first.counts));
            match (first, partial.body) {
                (Some((Body::Fold(fold), counts)), Body::Fold(more)) if more.has_only_floats() => {
                    fold.merge(more).await;
                    counts.merge(Counting::BySteps, &partial.counts, None);
                    all[0].annotations.merge(partial.annotations);
                    all[0].series_fetched += partial.series_fetched;
                    all[0].samples_fetched += partial.samples_fetched;
                }
                (_, body) => all.push(Self { body, ..partial }),
            }
        }

        all
    }

    /// Merges the aggregates of a node's cores, so that each group is in only one of them. Returns
    /// their estimated bytes, or `None` if these are other results, which stay as they are.
    pub async fn merge_groups(partials: Vec<&mut Self>, pool: &Pool) -> Option<Vec<u64>> {
        let places = partials.into_iter().map(|partial| match &mut partial.body {
            Body::Fold(fold) if fold.has_only_floats() => Some(fold),
            _ => None,
        });
        let mut places: Vec<_> = places.collect::<Option<_>>()?;
        if places.len() < 2 {
            return None;
        }

        let take = |place: &mut &mut Fold| {
            let empty = place.without_groups();
            std::mem::replace(*place, empty)
        };
        let folds = Vec::from_iter(places.iter_mut().map(take));
        let merged = match pool.parts_for(folds.iter().map(Fold::merge_cost).sum()).min(folds.len())
        {
            1 => vec![Fold::merge_all(folds).await],
            count => {
                let parts = Fold::divide(folds, Partitioning::new(None, count), pool).await;
                pool.map(parts, FoldPart::merge).await
            }
        };

        places.iter_mut().zip(merged).for_each(|(place, fold)| **place = fold);
        let bytes = |fold: &mut Fold| {
            fold.cells() as u64 * SAMPLE_BYTES + fold.group_count() as u64 * ROW_BYTES
        };
        Some(places.into_iter().map(bytes).collect())
    }

    /// Whether a copy is the result of the same fragment in another place of the query.
    /// Annotations name the place.
    #[must_use]
    pub fn is_reusable(&self) -> bool {
        let is_mixed = matches!(&self.body, Body::Fold(fold) if !fold.has_only_floats());
        self.annotations.is_empty() && !is_mixed
    }

    /// Copies results that are reusable.
    pub async fn copy_all(partials: &mut Vec<Self>, pool: &Pool) -> Vec<Self> {
        let mut copies = Vec::new();
        if pool.parts_for(partials.iter().map(Self::cost).sum()) == 1 {
            for partial in partials {
                copies.push(partial.copy().await);
            }
        } else {
            let with_copy = async |partial: Self| (partial.copy().await, partial);
            (copies, *partials) =
                pool.map(std::mem::take(partials), with_copy).await.into_iter().unzip();
        }
        copies
    }

    pub(crate) async fn free_all(partials: Vec<Self>, pool: &Pool) {
        if pool.parts_for(partials.iter().map(Self::cost).sum()) > 1 {
            pool.map(partials, Self::free).await;
            return;
        }
        for partial in partials {
            partial.free().await;
        }
    }

    async fn copy(&self) -> Self {
        let body = match &self.body {
            Body::Rows(rows) => Body::Rows(copy_rows(rows, |row| row.values.len()).await),
            Body::Raw(rows) => Body::Raw(copy_rows(rows, |row| row.values.len()).await),
            Body::Fold(fold) => Body::Fold(fold.copy().await),
        };
        Self { body, counts: self.counts.clone(), annotations: self.annotations.clone(), ..*self }
    }

    /// An estimate of the work of one operation on this result, in cells.
    pub(crate) fn cost(&self) -> usize {
        let (rows, samples) = match &self.body {
            Body::Rows(rows) => (rows.len(), rows.first().map(|row| row.values.len())),
            Body::Raw(rows) => (rows.len(), rows.first().map(|row| row.values.len())),
            Body::Fold(fold) => return fold.merge_cost(),
        };
        rows * (samples.unwrap_or(0) + ROW_CELLS)
    }

    /// An estimate of the rows of all cores' results together.
    pub(crate) fn row_count(partials: &[Self]) -> usize {
        partials.iter().fold(0, |count, partial| match &partial.body {
            Body::Rows(rows) => count + rows.len(),
            Body::Raw(rows) => count + rows.len(),
            Body::Fold(fold) => count.max(fold.group_count()),
        })
    }

    pub(crate) async fn has_histograms(&self) -> bool {
        let mut found = false;
        match &self.body {
            Body::Rows(rows) => {
                slices::for_each(rows, |row| found |= !row.histograms.is_empty()).await
            }
            Body::Raw(rows) => {
                slices::for_each(rows, |row| found |= !row.histograms.is_empty()).await
            }
            Body::Fold(fold) => found = !fold.has_only_floats(),
        }
        found
    }
}
