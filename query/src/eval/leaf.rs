//! The rows of a fragment, once all cores have sent theirs.
//!
//! There may be millions, so every stage works in slices: the folds of the cores are merged and
//! turned into rows, and the rows are sorted.

use super::Evaluator;
use super::result::merge_sorted;
use crate::error::QueryError;
use crate::fold::Fold;
use crate::fragment::Body;
use crate::matrix::{Data, merge_equal};
use crate::work::ROW_CELLS;
use m3_metric::slices;

impl Evaluator {
    /// Merges the results that all cores sent for `fragment` (a selector with the functions pushed
    /// down with it) into the series of plan node `at`. The series, or rows, are sorted by labels,
    /// unless the query is large and their consumer needs no order.
    ///
    /// `renamed` means that the metric name is dropped, so rows that now have equal labels are
    /// merged. With `repeat`, the fragment has one step, whose value is copied to that many steps.
    pub(super) async fn leaf(
        &mut self,
        at: usize,
        fragment: usize,
        repeat: Option<usize>,
        renamed: bool,
    ) -> Result<Data, QueryError> {
        let mut lists = Vec::new();
        let mut folds = Vec::new();
        for body in self.take_bodies(fragment, repeat) {
            match body {
                Body::Rows(rows) => lists.push(rows),
                Body::Fold(fold) => folds.push(fold),
                Body::Raw(_) => {}
            }
        }

        let planned = &self.plan.fragments[fragment];
        if !folds.is_empty() {
            let fold = Fold::merge_all(folds).await;
            let pos = planned.work.aggregation.as_ref().map(|aggregation| aggregation.pos);
            lists.push(fold.finish(pos.unwrap_or_default(), &mut self.context).await);
        }
        let mut rows = slices::concat(lists).await;
        let is_result = at == self.plan.nodes.len() - 1;
        let is_sorted = is_result || self.demands.get(at).is_none_or(|demand| demand.needs_order);
        if is_sorted {
            slices::sort_by(&mut rows, |a, b| a.labels.cmp(&b.labels)).await;
        } else {
            self.pool.note_skipped_sort();
        }

        let marks = renamed && planned.options.keeps_names;
        if marks {
            slices::for_each(&mut rows, |row| row.drops_name = true).await;
        }
        if !planned.work.strip.is_empty() || renamed && !marks {
            rows = if is_sorted { merge_sorted(rows).await? } else { merge_equal(rows).await? };
        }

        if let Some(count) = repeat {
            if rows.len().saturating_mul(count) as u64 > self.plan.params.samples_max {
                return Err(QueryError::TooManySamples);
            }
            for row in &mut rows {
                row.repeat(count);
                self.context.spend(count + ROW_CELLS).await;
            }
        }
        Ok(Data::Matrix(rows))
    }

    pub(super) async fn raw_leaf(&mut self, fragment: usize) -> Data {
        let lists = self.take_bodies(fragment, None).into_iter().map(|body| match body {
            Body::Raw(rows) => rows,
            Body::Rows(_) | Body::Fold(_) => Vec::new(),
        });
        let mut rows = slices::concat(lists.collect()).await;
        slices::sort_by(&mut rows, |a, b| a.labels.cmp(&b.labels)).await;
        Data::Raw(rows)
    }

    /// The results of all cores. Their annotations and counts are added to those of the query.
    pub(super) fn take_bodies(&mut self, fragment: usize, repeat: Option<usize>) -> Vec<Body> {
        let counting = self.plan.fragments[fragment].options.counting;
        let partials = std::mem::take(&mut self.partials[fragment]).into_iter();
        let bodies = partials.map(|mut partial| {
            let of_read = || self.plan.note_for_deltas(fragment);
            self.deltas.take_deltas(&mut partial.annotations, of_read);
            self.context.annotations.merge(partial.annotations);
            self.context.counts.merge(counting, &partial.counts, repeat);
            partial.body
        });
        bodies.collect()
    }
}
