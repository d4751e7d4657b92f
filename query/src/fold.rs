//! Aggregations whose partial results can be merged: sum, avg, min, max, count, group, stddev,
//! stdvar.
//!
//! One [`Fold`] is used in both places: each core folds its own rows, and the root merges the folds
//! of all cores, in core order. Sums use Neumaier's compensation, so the number of cores affects at
//! most the last bit of a result.

use crate::annotation::Pos;
use crate::matrix::{Row, is_absent};
use crate::number::add_compensated;
use crate::operator::AggregateOp;
use crate::work::{Context, ROW_CELLS};
use foldhash::quality::RandomState;
use m3_metric::Labels;
use m3_metric::labels::{METRIC_NAME, TEMPORALITY, compare_names, fields};
use m3_metric::slices::{self, Pace};
use m3_metric::wire::{Reader, Wire, WireError, record, write_list};
use std::collections::HashMap;

mod histogram;
mod partition;
mod parts;

use histogram::HistogramCells;
pub(crate) use partition::Partitioning;
pub(crate) use parts::FoldPart;

/// How series are grouped.
#[derive(Clone, Debug, PartialEq, Default)]
pub(crate) struct Grouping {
    /// The labels, sorted.
    labels: Vec<String>,
    without: bool,
}

impl Grouping {
    pub(crate) fn new(labels: &[String], without: bool) -> Self {
        let mut labels = labels.to_vec();
        labels.sort_unstable();
        Self { labels, without }
    }

    /// The grouping of `count_values`, whose own label is part of every group.
    pub(crate) fn with_label(mut self, name: &str) -> Self {
        if !self.without {
            self.labels.push(name.to_owned());
            self.labels.sort_unstable();
        }
        self
    }

    /// Adapts this grouping to ignore the labels `dropped`. Applied to series that still have those
    /// labels, it then gives the same groups as if the labels had been removed first.
    pub(crate) fn dropping<'a>(mut self, dropped: impl Iterator<Item = &'a str>) -> Self {
        for name in dropped {
            self.labels.retain(|label| label != name);
            if self.without {
                self.labels.push(name.to_owned());
            }
        }
        self.labels.sort_unstable();
        self
    }

    /// The only labels that decide a series' group; `None` if any may.
    pub(crate) fn only_labels(&self) -> Option<&[String]> {
        (!self.without).then_some(&self.labels)
    }

    /// Whether all series are in one group.
    pub(crate) const fn is_single(&self) -> bool {
        !self.without && self.labels.is_empty()
    }

    /// Whether the label `name` of the input series appears in the aggregation's result.
    pub(crate) fn keeps(&self, name: &str) -> bool {
        let is_listed = self.labels.iter().any(|label| label == name);
        if self.without {
            !is_listed && name != METRIC_NAME && name != TEMPORALITY
        } else {
            is_listed
        }
    }

    /// The labels of the group that `labels` belongs to.
    pub(crate) fn group(&self, labels: &Labels) -> Labels {
        let mut group = Vec::new();
        self.select(labels.as_bytes(), &mut group);
        Labels::from_canonical(&group)
    }

    /// Overwrites `group` with the labels of the group that the series `canonical` belongs to. Both
    /// are label sets in their encoded (canonical) form.
    pub(crate) fn select(&self, canonical: &[u8], group: &mut Vec<u8>) {
        group.clear();
        let mut listed = self.labels.iter().map(String::as_bytes).peekable();

        for field in fields(canonical) {
            while listed.next_if(|label| compare_names(label, field.name).is_lt()).is_some() {}
            let is_listed = match listed.peek() {
                Some(label) => *label == field.name,
                None if self.without => false,
                None => break,
            };

            let is_kept = if self.without {
                !is_listed
                    && field.name != METRIC_NAME.as_bytes()
                    && field.name != TEMPORALITY.as_bytes()
            } else {
                is_listed
            };
            if is_kept {
                group.extend_from_slice(field.bytes);
            }
        }
    }
}

record!(Grouping { labels, without });

/// Numbers each group in order of its first series.
#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    /// By the canonical block of the labels.
    index: HashMap<Box<[u8]>, usize, RandomState>,
    pub(crate) labels: Vec<Labels>,
    /// The most recently used group. The series of a target are adjacent.
    last: usize,
}

impl Groups {
    /// Makes room for `more` groups. The entries are moved to a larger hash map with regular
    /// yields, because a map that grows by itself rehashes all of them at once, and blocks the
    /// core.
    pub(crate) async fn reserve(&mut self, more: usize) {
        let len = self.index.len() + more;
        if len > self.index.capacity() {
            let larger = HashMap::with_capacity_and_hasher(len, RandomState::default());
            let smaller = std::mem::replace(&mut self.index, larger);
            slices::for_each(smaller, |(labels, at)| _ = self.index.insert(labels, at)).await;
        }
    }

    /// The number of the group with the encoded labels `canonical`. Adds the group if it is new.
    pub(crate) fn number(&mut self, canonical: &[u8]) -> usize {
        if self.labels.get(self.last).is_none_or(|last| last.as_bytes() != canonical) {
            self.last = self.find(canonical).unwrap_or_else(|| self.add(canonical));
        }
        self.last
    }

    fn add(&mut self, canonical: &[u8]) -> usize {
        let at = self.labels.len();
        self.index.insert(canonical.into(), at);
        self.labels.push(Labels::from_canonical(canonical));
        at
    }

    /// Returns the labels of the groups, and frees the hash map with regular yields.
    pub(crate) async fn into_labels(self) -> Vec<Labels> {
        slices::drop_all(self.index).await;
        self.labels
    }

    /// The number of an existing group.
    pub(crate) fn find(&self, canonical: &[u8]) -> Option<usize> {
        self.index.get(canonical).copied()
    }
}

/// The fold of one step. `count` is 0 while it is empty, and negative for a running mean.
#[derive(Clone, Copy, Debug, Default)]
struct Cell {
    value: f64,
    c: f64,
    count: f64,
}

record!(Cell { value, c, count });

#[derive(Clone, Debug, Default)]
struct Column {
    first: usize,
    cells: Vec<Cell>,
}

record!(Column { first, cells });

impl Column {
    /// The cells of the steps `span`, created as needed.
    fn cover(&mut self, span: std::ops::Range<usize>) -> &mut [Cell] {
        if self.cells.is_empty() {
            self.first = span.start;
        }
        if span.start < self.first {
            let missing = self.first - span.start;
            self.cells.splice(0..0, std::iter::repeat_n(Cell::default(), missing));
            self.first = span.start;
        }

        if span.end > self.first + self.cells.len() {
            self.cells.resize(span.end - self.first, Cell::default());
        }
        &mut self.cells[span.start - self.first..span.end - self.first]
    }
}

/// Rows folded into one row per group.
#[derive(Clone, Debug)]
pub(crate) struct Fold {
    op: AggregateOp,
    grouping: Grouping,
    groups: Groups,
    columns: Vec<Column>,
    histograms: Box<HistogramCells>,
    /// The group of the series that was added last.
    group: Vec<u8>,
}

impl Fold {
    /// Whether `op` can be computed incrementally, one series at a time, without keeping the
    /// series.
    pub(crate) const fn can(op: AggregateOp) -> bool {
        matches!(
            op,
            AggregateOp::Sum
                | AggregateOp::Avg
                | AggregateOp::Min
                | AggregateOp::Max
                | AggregateOp::Count
                | AggregateOp::Group
                | AggregateOp::Stddev
                | AggregateOp::Stdvar
        )
    }

    /// Whether each core can aggregate its own series with `op`, so that merging the cores' results
    /// gives the same as aggregating all series in one place.
    pub(crate) const fn merges(op: AggregateOp) -> bool {
        Self::can(op) && !matches!(op, AggregateOp::Stddev | AggregateOp::Stdvar)
    }

    pub(crate) fn new(op: AggregateOp, grouping: Grouping) -> Self {
        Self {
            op,
            grouping,
            groups: Groups::default(),
            columns: Vec::new(),
            histograms: Box::default(),
            group: Vec::new(),
        }
    }

    /// The number of a group, whose column is created if necessary.
    fn number(&mut self, group: &[u8]) -> usize {
        let at = self.groups.number(group);
        if at == self.columns.len() {
            self.columns.push(Column::default());
        }
        at
    }

    fn column(&mut self, group: &[u8]) -> &mut Column {
        let at = self.number(group);
        &mut self.columns[at]
    }

    /// The number of the group that a series belongs to.
    fn group_of(&mut self, canonical: &[u8]) -> usize {
        let mut group = std::mem::take(&mut self.group);
        self.grouping.select(canonical, &mut group);
        let number = self.number(&group);
        self.group = group;
        number
    }
    pub(crate) fn add(&mut self, row: &Row) {
        if row.values.is_empty() {
            return;
        }
        let op = self.op;
        if !row.histograms.is_empty() && !matches!(op, AggregateOp::Count | AggregateOp::Group) {
            return self.add_mixed(row);
        }
        self.add_cells(row.labels.as_bytes(), row);
    }

    /// Adds the values of `row` to the aggregate of its group. The group is found from the series'
    /// encoded labels `canonical`, so the caller need not build `row.labels`. The row must have no
    /// histograms, unless the operator only counts.
    pub(crate) fn add_cells(&mut self, canonical: &[u8], row: &Row) {
        let op = self.op;
        let group = self.group_of(canonical);
        let cells = self.columns[group].cover(row.span()).iter_mut().zip(&row.values);
        let cells = cells.filter(|(_, v)| !is_absent(**v));

        match op {
            AggregateOp::Sum => cells.for_each(|(cell, v)| add_sum(cell, *v)),
            AggregateOp::Avg => cells.for_each(|(cell, v)| add_avg(cell, *v)),
            AggregateOp::Min => cells.for_each(|(cell, v)| add_min(cell, *v)),
            AggregateOp::Max => cells.for_each(|(cell, v)| add_max(cell, *v)),
            AggregateOp::Count => cells.for_each(|(cell, _)| cell.count += 1.0),
            AggregateOp::Stddev | AggregateOp::Stdvar => {
                cells.for_each(|(cell, v)| add_variance(cell, *v));
            }
            _ => cells.for_each(|(cell, _)| cell.count = 1.0),
        }
    }

    /// Merges the fold of another core.
    pub(crate) async fn merge(&mut self, other: Self) {
        assert_eq!(other.op, self.op, "all cores fold the same");

        let labels = other.groups.into_labels().await;
        self.groups.reserve(labels.len()).await;
        if !other.histograms.is_empty() {
            let groups = labels.iter().map(|labels| self.number(labels.as_bytes()));
            let groups = slices::collect(groups).await;
            self.histograms.take(*other.histograms, &groups);
        }

        self.merge_columns(labels.into_iter().zip(other.columns)).await;
    }

    async fn merge_columns(&mut self, columns: impl Iterator<Item = (Labels, Column)>) {
        let op = self.op;
        let mut pace = Pace::default();
        for (labels, column) in columns {
            pace.count_series(column.cells.len()).await;
            self.reserve().await;
            let own = self.column(labels.as_bytes());
            if own.cells.is_empty() {
                *own = column;
                continue;
            }

            let span = column.first..column.first + column.cells.len();
            let cells = own.cover(span);
            for (cell, from) in cells.iter_mut().zip(column.cells) {
                if from.count != 0.0 {
                    merge_cell(op, cell, from);
                }
            }
        }
    }

    /// Copies a fold of floats.
    pub(crate) async fn copy(&self) -> Self {
        assert!(self.has_only_floats(), "histograms are not copied");
        let mut copy = self.without_groups();
        copy.merge_columns(self.groups.labels.iter().cloned().zip(self.columns.iter().cloned()))
            .await;
        copy
    }

    pub(crate) fn group_labels(&self) -> &[Labels] {
        &self.groups.labels
    }

    pub(crate) const fn group_count(&self) -> usize {
        self.columns.len()
    }

    /// Whether the aggregation has seen no native histograms, which need further steps to be merged
    /// and finished.
    pub(crate) fn has_only_floats(&self) -> bool {
        self.histograms.is_empty()
    }

    /// Makes room for one more group.
    pub(crate) async fn reserve(&mut self) {
        self.groups.reserve(1).await;
    }

    pub(crate) async fn free(self) {
        slices::drop_all(self.groups.into_labels().await.into_iter().zip(self.columns)).await;
    }

    /// Encodes the groups and their partial aggregates. The operator and the grouping are left out,
    /// since the receiver knows them from the query plan.
    pub(crate) async fn write(&self, out: &mut Vec<u8>) {
        write_list(&self.groups.labels, out, Labels::write).await;
        slices::write_each(out, &self.columns, |out, column| column.write(out)).await;
        self.histograms.write(out);
    }

    /// Reads what [`Self::write`] wrote of a fold over `steps` steps.
    pub(crate) async fn read(
        op: AggregateOp,
        grouping: Grouping,
        steps: usize,
        from: &mut Reader<'_>,
    ) -> Result<Self, WireError> {
        let mut fold = Self::new(op, grouping);
        let mut pace = Pace::default();
        for (at, labels) in from.list(Labels::read).await?.into_iter().enumerate() {
            // Count more memory against the decoder's limit: each group also needs copies of its
            // labels for the hash map and the list of groups, and a column of values.
            from.reserve(2 * labels.as_bytes().len() + size_of::<(Column, Labels, usize)>())?;
            let column = Column::read(from)?;
            pace.count_series(column.cells.len()).await;
            fold.reserve().await;

            let end = column.first.checked_add(column.cells.len());
            if fold.groups.number(labels.as_bytes()) != at || end.is_none_or(|end| end > steps) {
                return Err(WireError::Malformed("group"));
            }
            fold.columns.push(column);
        }

        *fold.histograms = HistogramCells::read(fold.columns.len(), steps, from)?;
        Ok(fold)
    }

    /// The size of the aggregation's state, in samples: one for each step (cell) that a group has
    /// allocated, even if it is empty, plus the histograms' equivalent in samples.
    pub(crate) fn cells(&self) -> usize {
        self.columns.iter().map(|c| c.cells.len()).sum::<usize>() + self.histograms.weight()
    }

    /// Finishes the aggregation: one row per group, in the order in which the groups were first
    /// seen. `pos` is the position of the aggregated expression in the query text, for annotations.
    pub(crate) async fn finish(mut self, pos: Pos, cx: &mut Context) -> Vec<Row> {
        while self.unsettled() > 0 {
            cx.spend(self.finish_one_histogram() + ROW_CELLS).await;
        }

        let op = self.op;
        let mut rows = Vec::with_capacity(self.columns.len());
        for (labels, column) in self.groups.into_labels().await.into_iter().zip(self.columns) {
            let mut row = Row::new(labels);
            row.values.reserve_exact(column.cells.len());
            for (i, cell) in column.cells.iter().enumerate() {
                if cell.count != 0.0 {
                    row.push(column.first + i, result(op, cell));
                }
            }
            rows.push(row);
            cx.spend(column.cells.len() + ROW_CELLS).await;
        }

        if !self.histograms.is_empty() {
            rows = Self::finish_mixed(*self.histograms, op, rows, pos, &mut cx.annotations);
        }
        slices::retain(&mut rows, |row| !row.values.is_empty()).await;
        rows
    }
}

fn add_sum(cell: &mut Cell, v: f64) {
    if cell.count == 0.0 {
        *cell = Cell { value: v, c: 0.0, count: 1.0 };
    } else {
        (cell.value, cell.c) = add_compensated(v, cell.value, cell.c);
    }
}

fn add_avg(cell: &mut Cell, v: f64) {
    if cell.count == 0.0 {
        *cell = Cell { value: v, c: 0.0, count: 1.0 };
        return;
    }

    if cell.count > 0.0 {
        let (sum, c) = add_compensated(v, cell.value, cell.c);
        if !sum.is_infinite() {
            *cell = Cell { value: sum, c, count: cell.count + 1.0 };
            return;
        }
        // The sum would overflow, so from here on it is a running mean.
        *cell = as_mean(*cell);
    }

    let count = 1.0 - cell.count;
    let q = (count - 1.0) / count;
    (cell.value, cell.c) = add_compensated(v / count, q * cell.value, q * cell.c);
    cell.count = -count;
}

fn as_mean(cell: Cell) -> Cell {
    if cell.count < 0.0 {
        return cell;
    }
    Cell { value: cell.value / cell.count, c: cell.c / cell.count, count: -cell.count }
}

fn add_min(cell: &mut Cell, v: f64) {
    if cell.count == 0.0 || cell.value > v || cell.value.is_nan() {
        cell.value = v;
    }
    cell.count = 1.0;
}

fn add_max(cell: &mut Cell, v: f64) {
    if cell.count == 0.0 || cell.value < v || cell.value.is_nan() {
        cell.value = v;
    }
    cell.count = 1.0;
}

/// Welford's method: `value` is the sum of squared differences, `c` the mean.
fn add_variance(cell: &mut Cell, v: f64) {
    if cell.count == 0.0 {
        let value = if v.is_finite() { 0.0 } else { f64::NAN };
        *cell = Cell { value, c: v, count: 1.0 };
        return;
    }
    cell.count += 1.0;
    let delta = v - cell.c;
    cell.c += delta / cell.count;
    cell.value += delta * (v - cell.c);
}

#[inline(always)]
fn merge_cell(op: AggregateOp, cell: &mut Cell, from: Cell) {
    if cell.count == 0.0 {
        *cell = from;
        return;
    }
    match op {
        AggregateOp::Sum => {
            (cell.value, cell.c) = add_compensated(from.value, cell.value, cell.c + from.c);
        }
        AggregateOp::Avg => merge_avg(cell, from),
        AggregateOp::Min => add_min(cell, from.value),
        AggregateOp::Max => add_max(cell, from.value),
        AggregateOp::Count => cell.count += from.count,
        AggregateOp::Stddev | AggregateOp::Stdvar => {
            let count = cell.count + from.count;
            let delta = from.c - cell.c;
            cell.value += from.value + delta * delta * cell.count * from.count / count;
            cell.c += delta * from.count / count;
            cell.count = count;
        }
        _ => {}
    }
}

fn merge_avg(cell: &mut Cell, from: Cell) {
    if cell.count > 0.0 && from.count > 0.0 {
        let (sum, c) = add_compensated(from.value, cell.value, cell.c + from.c);
        if !sum.is_infinite() {
            *cell = Cell { value: sum, c, count: cell.count + from.count };
            return;
        }
    }

    let a = as_mean(*cell);
    let b = as_mean(from);
    let count = a.count + b.count;
    let share_a = a.count / count;
    let share_b = b.count / count;
    let c = share_a * a.c + share_b * b.c;
    let (value, c) = add_compensated(share_b * b.value, share_a * a.value, c);
    *cell = Cell { value, c, count };
}

fn result(op: AggregateOp, cell: &Cell) -> f64 {
    match op {
        AggregateOp::Sum => cell.value + cell.c,
        AggregateOp::Avg if cell.count < 0.0 => cell.value + cell.c,
        AggregateOp::Avg => cell.value / cell.count + cell.c / cell.count,
        AggregateOp::Count => cell.count,
        AggregateOp::Group => 1.0,
        AggregateOp::Stddev => (cell.value / cell.count).sqrt(),
        AggregateOp::Stdvar => cell.value / cell.count,
        _ => cell.value,
    }
}

#[cfg(test)]
mod tests;
