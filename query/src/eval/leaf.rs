//! The rows of a fragment, once all cores have sent theirs.
//!
//! There may be millions, so every stage works in pieces: the folds of the cores are merged and
//! turned into rows, the rows are sorted in runs, and the runs are merged.

use crate::annotation::Pos;
use crate::error::QueryError;
use crate::fold::Fold;
use crate::matrix::{Data, Row, merge_equal, sort_key};
use crate::work::{Context, Pieces};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

/// The groups that one piece merges or turns into rows.
const GROUPS_AT_ONCE: usize = 256;
/// The rows that one piece sorts.
const RUN_ROWS: usize = 4096;
/// Hashing or comparing the labels of a row costs as much as touching this many cells.
const ROW_CELLS: usize = 50;

/// The post-processing of a fragment's rows.
#[derive(Clone, Copy)]
pub(super) struct LeafShape {
    /// Whether rows may have equal labels.
    pub(super) merges: bool,
    /// Whether the rows' names are still to be dropped.
    pub(super) marks: bool,
    /// The number of steps over which the only step is repeated.
    pub(super) repeat: Option<usize>,
    pub(super) samples_max: u64,
}

/// The sort key of a row, and its position among the unsorted ones.
type Entry = (Vec<u8>, usize);

/// Combines the results of all cores into rows in order of their labels.
pub(super) struct LeafTask {
    shape: LeafShape,
    pos: Pos,
    /// In order of the cores. The others are merged into the first.
    folds: VecDeque<Fold>,
    rows: Vec<Row>,
    /// What is left of each sorted run of `rows`.
    runs: Vec<std::vec::IntoIter<Entry>>,
    /// The least entry of each run.
    heads: BinaryHeap<Reverse<Entry>>,
    sorted: Vec<Row>,
    pieces_done: usize,
}

impl LeafTask {
    pub(super) fn new(shape: LeafShape, pos: Pos, folds: VecDeque<Fold>, rows: Vec<Row>) -> Self {
        Self {
            shape,
            pos,
            folds,
            rows,
            runs: Vec::new(),
            heads: BinaryHeap::default(),
            sorted: Vec::new(),
            pieces_done: 0,
        }
    }

    /// Merges some groups of the second fold into the first, or else makes rows of some of those.
    fn reduce_folds(&mut self, cx: &mut Context) -> usize {
        if self.folds.len() == 1 && self.folds[0].unsettled() > 0 {
            return self.folds[0].settle_one();
        }

        let at = usize::from(self.folds.len() > 1);
        let part = self.folds[at].split_off(GROUPS_AT_ONCE).or_else(|| self.folds.remove(at));
        let part = part.expect("a fold is left");
        let cost = part.cells() + part.group_count() * ROW_CELLS;
        if at == 0 {
            self.rows.extend(part.finish(self.pos, &mut cx.annotations));
        } else {
            self.folds[0].merge(part);
        }
        cost
    }

    fn has_unsorted_rows(&self) -> bool {
        self.runs.len() * RUN_ROWS < self.rows.len()
    }

    fn sort_run(&mut self) -> usize {
        let rows = self.rows.iter().zip(0..).skip(self.runs.len() * RUN_ROWS).take(RUN_ROWS);
        let mut run: Vec<Entry> = rows.map(|(row, at)| (sort_key(&row.labels), at)).collect();
        run.sort_unstable();
        let cost = run.len() * ROW_CELLS;
        let mut run = run.into_iter();
        self.heads.extend(run.next().map(Reverse));
        self.runs.push(run);
        cost
    }

    /// Takes the rows with the least labels.
    fn take_least(&mut self) -> Result<usize, QueryError> {
        let first = self.sorted.len();
        while let Some(Reverse((key, at))) = self.heads.pop() {
            self.heads.extend(self.runs[at / RUN_ROWS].next().map(Reverse));
            let mut row = std::mem::take(&mut self.rows[at]);
            row.drops_name |= self.shape.marks;
            self.sorted.push(row);
            if !self.shape.merges || self.heads.peek().is_none_or(|next| next.0.0 != key) {
                break;
            }
        }

        if self.sorted.len() > first + 1 {
            let equal = self.sorted.split_off(first);
            self.sorted.extend(merge_equal(equal)?);
        }
        Ok(ROW_CELLS)
    }
}

impl Pieces for LeafTask {
    fn count(&self) -> usize {
        let is_done = self.folds.is_empty() && !self.has_unsorted_rows() && self.heads.is_empty();
        self.pieces_done + usize::from(!is_done)
    }

    fn piece(&mut self, _: usize, cx: &mut Context) -> Result<usize, QueryError> {
        self.pieces_done += 1;
        if !self.folds.is_empty() {
            Ok(self.reduce_folds(cx))
        } else if self.has_unsorted_rows() {
            Ok(self.sort_run())
        } else {
            self.take_least()
        }
    }

    fn finish(&mut self, _: &mut Context) -> Result<Data, QueryError> {
        let mut rows = std::mem::take(&mut self.sorted);
        if let Some(count) = self.shape.repeat {
            if rows.len().saturating_mul(count) as u64 > self.shape.samples_max {
                return Err(QueryError::TooManySamples);
            }
            rows.iter_mut().for_each(|row| row.repeat(count));
        }
        Ok(Data::Matrix(rows))
    }
}
