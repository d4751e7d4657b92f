//! The part of a fold that holds native histograms: sums and means of some groups at some steps.
//!
//! A group that also has floats at a step has no result there. Histograms are large, so the root
//! merges and finishes them one at a time, see [`Fold::finish_one_histogram`].

use super::Fold;
use crate::annotation::{Annotations, Note, Notes, Pos};
use crate::histogram::{Accumulator, Incompatible};
use crate::matrix::Row;
use crate::operator::AggregateOp;
use m3_metric::Histogram;
use m3_metric::labels::METRIC_NAME;
use m3_metric::wire::{Reader, Wire, WireError};
use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;

/// A group and a step.
type CellKey = (usize, usize);

/// A result, and whether its histograms had conflicting counter reset hints.
type FinishedCell = (Arc<Histogram>, bool);

/// Histograms by group and step; `None` where they are incompatible.
#[derive(Clone, Debug, Default)]
pub(super) struct HistogramCells {
    cells: BTreeMap<CellKey, Option<Accumulator>>,
    /// The cells of other folds that are not merged yet.
    others: Vec<(CellKey, Option<Accumulator>)>,
    /// The finished cells.
    results: Vec<(CellKey, Option<FinishedCell>)>,
    notes: Notes,
    /// The metric that was added last.
    metric: String,
    incompatible_metrics: BTreeSet<String>,
}

impl HistogramCells {
    pub(super) fn is_empty(&self) -> bool {
        self.left() == 0 && self.results.is_empty() && self.notes == Notes::default()
    }

    /// The number of samples that the histograms count as in the limits.
    pub(super) fn weight(&self) -> usize {
        self.cells.values().flatten().map(Accumulator::weight).sum()
    }

    fn left(&self) -> usize {
        self.others.len() + self.cells.len()
    }

    fn add(&mut self, at: CellKey, histogram: &Histogram, mean: bool) {
        match self.cells.entry(at) {
            Entry::Vacant(cell) => {
                cell.insert(Some(Accumulator::new(histogram)));
            }
            Entry::Occupied(mut cell) => {
                let added = cell.get_mut().as_mut().map(|many| many.add(histogram, mean));
                self.note(at, added);
            }
        }
    }

    fn note(&mut self, at: CellKey, added: Option<Result<bool, Incompatible>>) {
        match added {
            Some(Ok(is_reconciled)) => {
                self.notes.add_if(is_reconciled, Note::ReconciledInGroup);
            }
            Some(Err(Incompatible)) => {
                self.cells.insert(at, None);
                self.incompatible_metrics.insert(self.metric.clone());
            }
            None => {}
        }
    }

    /// Writes what a core has folded.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let is_own = self.others.is_empty() && self.results.is_empty();
        assert!(is_own, "folds are settled where the parts are put together");

        self.cells.len().write(out);
        self.cells.iter().for_each(|(at, many)| {
            at.write(out);
            many.write(out);
        });
        self.notes.write(out);
        self.metric.write(out);
        self.incompatible_metrics.len().write(out);
        self.incompatible_metrics.iter().for_each(|metric| metric.write(out));
    }

    /// Reads what [`Self::write`] wrote of `groups` groups over `steps` steps.
    pub(super) fn read(
        groups: usize,
        steps: usize,
        from: &mut Reader<'_>,
    ) -> Result<Self, WireError> {
        let cells: Vec<(CellKey, Option<Accumulator>)> = Wire::read(from)?;
        if cells.iter().any(|((group, step), _)| *group >= groups || *step >= steps) {
            return Err(WireError::Malformed("place of a histogram"));
        }
        let (notes, metric) = Wire::read(from)?;
        let incompatible_metrics: Vec<String> = Wire::read(from)?;
        let cells = cells.into_iter().collect();
        let incompatible_metrics = incompatible_metrics.into_iter().collect();
        Ok(Self { cells, notes, metric, incompatible_metrics, ..Self::default() })
    }

    /// Queues the histogram aggregates of another core, to be merged into these later. `groups`
    /// maps that core's group numbers to the numbers used here.
    pub(super) fn take(&mut self, other: Self, groups: &[usize]) {
        self.notes.merge(other.notes);
        self.metric = other.metric;
        self.incompatible_metrics.extend(other.incompatible_metrics);
        let others = other.others.into_iter().chain(other.cells);
        self.others.extend(others.map(|((group, step), many)| ((groups[group], step), many)));
    }

    fn merge_one(&mut self, at: CellKey, more: Option<Accumulator>, mean: bool) {
        match (self.cells.get_mut(&at), more) {
            (None, more) => {
                self.cells.insert(at, more);
            }
            (Some(Some(many)), Some(more)) => {
                let added = many.merge(more, mean);
                self.note(at, Some(added));
            }
            (Some(cell), _) => *cell = None,
        }
    }
}

impl Fold {
    /// Folds a row that has histograms.
    pub(super) fn add_mixed(&mut self, row: &Row) {
        if row.has_floats() {
            let mut floats = row.clone();
            floats.keep_floats();
            self.add(&floats);
        }

        if !matches!(self.op, AggregateOp::Sum | AggregateOp::Avg) {
            self.histograms.notes.add(Note::IgnoredInGroup);
            return;
        }

        let metric = row.labels.get(METRIC_NAME).unwrap_or_default();
        if self.histograms.metric != metric {
            metric.clone_into(&mut self.histograms.metric);
        }

        let mean = self.op == AggregateOp::Avg;
        let group = self.group_of(row.labels.as_bytes());
        for (step, histogram) in row.histograms.iter() {
            self.histograms.add((group, *step), histogram, mean);
        }
    }

    /// Whether [`Self::finish_one_histogram`] has histograms of another core to merge.
    pub(crate) const fn has_unmerged(&self) -> bool {
        !self.histograms.others.is_empty()
    }

    /// How many calls of [`Self::finish_one_histogram`] are left.
    pub(crate) fn unsettled(&self) -> usize {
        self.histograms.left()
    }

    /// Does one small step of finishing the aggregation of histograms, so that the caller can yield
    /// in between: merges one histogram of another core or, when none is left, computes one result.
    /// Returns the work done, as the histogram's size in samples.
    pub(crate) fn finish_one_histogram(&mut self) -> usize {
        let mean = self.op == AggregateOp::Avg;
        let cells = &mut self.histograms;
        let weight = |many: &Option<Accumulator>| many.as_ref().map_or(1, Accumulator::weight);
        if let Some((at, more)) = cells.others.pop() {
            let touched = weight(&more);
            cells.merge_one(at, more, mean);
            return touched;
        }

        let Some((at, many)) = cells.cells.pop_first() else { return 0 };
        let touched = weight(&many);
        let finish = |many: Accumulator| {
            let collides = many.collides();
            (Arc::new(many.finish(mean)), collides)
        };
        cells.results.push((at, many.map(finish)));
        touched
    }

    /// Puts the histograms into the rows of their groups.
    pub(super) fn finish_mixed(
        mut cells: HistogramCells,
        op: AggregateOp,
        rows: Vec<Row>,
        pos: Pos,
        annotations: &mut Annotations,
    ) -> Vec<Row> {
        let mut histograms = std::mem::take(&mut cells.results).into_iter().peekable();
        let merged = rows.into_iter().enumerate().map(|(group, row)| {
            if histograms.peek().is_none_or(|((next, _), _)| *next != group) {
                return row;
            }

            let mut out = Row::new(row.labels.clone());
            let mut floats = row.samples().peekable();

            while let Some(((_, step), result)) =
                histograms.next_if(|((next, _), _)| *next == group)
            {
                while let Some((step, value)) = floats.next_if(|(before, _)| *before < step) {
                    out.push(step, value);
                }
                if floats.next_if(|(same, _)| *same == step).is_some() {
                    cells.notes.add(Note::MixedGroup);
                } else if let Some((histogram, collides)) = result {
                    cells.notes.add_if(collides, Note::CollidedInGroup);
                    out.push_histogram(step, histogram);
                }
            }

            floats.for_each(|(step, value)| out.push(step, value));
            out
        });

        let merged = merged.collect();
        annotations.note(cells.notes, op.name(), pos);

        let mut misfit = Notes::default();
        misfit.add(Note::MixedSchemas);
        cells.incompatible_metrics.iter().for_each(|metric| annotations.note(misfit, metric, pos));
        merged
    }
}
