//! Work in slices: a node's evaluation is a sequence of small pieces and can stop between them.

use crate::annotation::Annotations;
use crate::counts::StepCounts;
use crate::error::QueryError;
use crate::matrix::Data;
use m3_metric::go_regex::{Budget, TooExpensive};
use m3_metric::slices;
use m3_metric::slices::Pace;

/// The cells that are touched between two pauses; well below a millisecond.
const CELLS_PER_SLICE: usize = 100_000;
/// Reading or making the labels of a row costs as much as touching this many cells.
pub(crate) const ROW_CELLS: usize = 50;
/// The work of matching that counts as one cell. Most of it is an upper bound.
const MATCH_WORK_PER_CELL: usize = 8;

/// The work that was spent from `budget`, in cells.
pub(crate) fn cells_of_matching(budget: &Budget) -> usize {
    budget.refill() / MATCH_WORK_PER_CELL
}

impl From<TooExpensive> for QueryError {
    fn from(error: TooExpensive) -> Self {
        Self::Execution(error.to_string())
    }
}

/// Shared by all work of one query.
#[derive(Debug, Default)]
pub(crate) struct Context {
    pub(crate) annotations: Annotations,
    /// Whether name removal is delayed, see [`crate::names`].
    pub(crate) delays_names: bool,
    /// See [`crate::QueryParams::keeps_metric_names`].
    pub(crate) keeps_metric_names: bool,
    /// The samples that were used, if they are counted.
    pub(crate) counts: StepCounts,
    /// The cells that were touched since the last pause.
    pub(crate) cells: usize,
}

impl Context {
    /// Counts cells that were touched, and pauses after each slice of them.
    pub(crate) async fn spend(&mut self, cells: usize) {
        self.cells = self.cells.saturating_add(cells);
        if self.cells >= CELLS_PER_SLICE {
            self.cells = 0;
            slices::pause().await;
        }
    }
}

/// Work on rows, groups or steps, one after the other.
pub(crate) trait Pieces: Sized {
    /// The number of pieces. It may change while there are pieces left.
    fn count(&self) -> usize;

    /// Processes piece `index` and returns about how many cells it touched and has not spent.
    async fn piece(&mut self, index: usize, cx: &mut Context) -> Result<usize, QueryError>;

    /// The result, after all pieces.
    async fn finish(&mut self, cx: &mut Context) -> Result<Data, QueryError>;

    /// Processes all pieces.
    async fn run(mut self, cx: &mut Context) -> Result<Data, QueryError> {
        let mut index = 0;
        while index < self.count() {
            let cells = self.piece(index, cx).await?;
            cx.spend(cells.saturating_add(ROW_CELLS)).await;
            index += 1;
        }
        self.finish(cx).await
    }
}

pub(crate) async fn copy_rows<T: Clone>(rows: &[T], samples: impl Fn(&T) -> usize) -> Vec<T> {
    let mut copies = Vec::with_capacity(rows.len());
    let mut pace = Pace::default();
    for row in rows {
        pace.count_series(samples(row)).await;
        copies.push(row.clone());
    }
    copies
}
