//! Range functions that the core running the query evaluates itself: those over subqueries, and
//! those whose scalar arguments change from step to step.

use crate::counts::StepCounts;
use crate::error::QueryError;
use crate::fragment::{Counting, looks_like_counter};
use crate::matrix::{Data, Grid, Histograms, RawRow, Row, merge_equal};
use crate::samples::Floats;
use crate::window::{MixedSeries, RangeCall, ScalarArg, Scratch, walk, walk_mixed};
use crate::work::{Context, Pieces};
use m3_metric::labels::METRIC_NAME;
use m3_metric::{Histogram, ResetHint};
use std::sync::Arc;

enum Source {
    Rows(Vec<Row>, Grid),
    Raw(Vec<RawRow>),
}

/// Evaluates a range function, one series after the other.
pub(super) struct WindowTask {
    call: RangeCall,
    counting: Counting,
    source: Source,
    args: Vec<ScalarArg>,
    /// How often the evaluation has paused in the middle of a series. Each pause adds one piece.
    pauses: usize,
    /// The current series: its labels, and its results so far.
    row: Row,
    out: Vec<Row>,
    scratch: Scratch,
    times: Vec<i64>,
    values: Vec<f64>,
    histograms: Vec<(i64, Arc<Histogram>)>,
}

impl WindowTask {
    pub(super) fn new(
        call: RangeCall,
        counting: Counting,
        source: Data,
        source_grid: Grid,
        args: Vec<ScalarArg>,
    ) -> Self {
        let source = match source {
            Data::Matrix(rows) => Source::Rows(rows, source_grid),
            Data::Raw(rows) => Source::Raw(rows),
            // A subquery of a scalar is a subquery of one series without labels.
            Data::Scalar(values) => {
                let row = Row { values, ..Row::default() };
                Source::Rows(vec![row], source_grid)
            }
            Data::Text(_) => Source::Raw(Vec::new()),
        };
        Self {
            call,
            counting,
            source,
            args,
            pauses: 0,
            row: Row::default(),
            out: Vec::new(),
            scratch: Scratch::default(),
            times: Vec::new(),
            values: Vec::new(),
            histograms: Vec::new(),
        }
    }

    /// Takes the samples of series number `index`.
    fn begin_series(&mut self, index: usize, cx: &mut Context) {
        let (labels, drops_name) = match &mut self.source {
            Source::Rows(rows, grid) => {
                let mut row = std::mem::take(&mut rows[index]);
                self.histograms = of_subquery(&row.take_histograms(), *grid);
                self.times.clear();
                self.values.clear();
                for (step, value) in row.samples() {
                    self.times.push(grid.time(step));
                    self.values.push(value);
                }
                (row.labels, row.drops_name)
            }
            Source::Raw(rows) => {
                let row = &mut rows[index];
                self.times = std::mem::take(&mut row.times_ms);
                self.values = std::mem::take(&mut row.values);
                self.histograms = std::mem::take(&mut row.histograms);
                (std::mem::take(&mut row.labels), false)
            }
        };
        self.row = Row { labels, drops_name, ..Row::default() };

        // Count the samples for the query's statistics, unless this call is inside a subquery. In
        // that case the range function around the subquery counts samples instead.
        if matches!(self.counting, Counting::BySteps | Counting::AtOnce) {
            self.count_windows(&mut cx.counts);
        }
    }

    /// Adds the samples of each window to the query's statistics. The samples of a subquery do not
    /// count as read from storage, since its selectors have counted those.
    fn count_windows(&self, counts: &mut StepCounts) {
        let is_read = matches!(self.source, Source::Raw(_));
        let mut found = StepCounts::default();
        let times = &self.times;
        let histograms = &self.histograms;
        let counting = self.counting;
        let windows = self.call.windows();
        found.add_windows(counting, windows, times.len(), |at| times[at], |_| 1);

        let weight = |at: usize| histograms[at].1.weight().max(1) as u64;
        found.add_windows(counting, windows, histograms.len(), |at| histograms[at].0, weight);
        if !is_read {
            found.forget_reads();
        }
        counts.merge(self.counting, &found, None);
    }

    /// The result for a series that has histograms.
    fn mixed(&mut self, metric: &str, row: &mut Row, cx: &mut Context) -> Result<(), QueryError> {
        let histograms: Vec<_> =
            self.histograms.iter().map(|(time, histogram)| (*time, &**histogram)).collect();
        let series = MixedSeries {
            metric,
            floats: Floats { times: &self.times, values: &self.values, resolutions: &[] },
            histograms: &histograms,
        };

        let emit = |step, sample| row.push_sample(step, sample);
        let notes = &mut cx.annotations;
        walk_mixed(&self.call, &self.args, &series, &mut self.scratch, notes, emit)?;
        Ok(())
    }
}

/// Converts a subquery's histograms from steps to timestamps, and clears their counter reset hints.
/// A hint refers to the previous stored sample, which the subquery may have skipped.
fn of_subquery(histograms: &Histograms, grid: Grid) -> Vec<(i64, Arc<Histogram>)> {
    let forget = |found: &Arc<Histogram>| match found.reset_hint {
        ResetHint::Reset | ResetHint::NoReset => {
            Arc::new(Histogram { reset_hint: ResetHint::Unknown, ..(**found).clone() })
        }
        ResetHint::Unknown | ResetHint::Gauge => found.clone(),
    };
    histograms.iter().map(|(step, found)| (grid.time(*step), forget(found))).collect()
}

impl Pieces for WindowTask {
    fn count(&self) -> usize {
        let series = match &self.source {
            Source::Rows(rows, _) => rows.len(),
            Source::Raw(rows) => rows.len(),
        };
        series + self.pauses
    }

    async fn piece(&mut self, index: usize, cx: &mut Context) -> Result<usize, QueryError> {
        if !self.scratch.portion.is_resumed() {
            self.begin_series(index - self.pauses, cx);
        }

        let mut row = std::mem::take(&mut self.row);
        let labels = std::mem::take(&mut row.labels);
        let name = labels.get(METRIC_NAME).unwrap_or_default();
        if self.histograms.is_empty() {
            let floats = Floats { times: &self.times, values: &self.values, resolutions: &[] };
            let notes = &mut cx.annotations;
            walk(&self.call, &self.args, floats, &mut self.scratch, notes, &mut row)?;
        } else {
            self.mixed(name, &mut row, cx)?;
        }

        let touched = self.times.len() + self.call.lookup.count + self.scratch.portion.take_spent();
        if self.scratch.portion.has_more() {
            self.pauses += 1;
            self.row = Row { labels, ..row };
            return Ok(touched);
        }

        if !row.values.is_empty() {
            let function = self.call.function;
            if function.wants_counter() && row.has_floats() && !looks_like_counter(name) {
                cx.annotations.maybe_not_counter(name, self.call.pos);
            }
            row.labels = labels;
            if !(function.keeps_name() || cx.keeps_metric_names && function.keeps_meaning()) {
                row.drop_name(cx.delays_names);
            }
            self.out.push(row);
        }
        Ok(touched)
    }

    async fn finish(&mut self, _: &mut Context) -> Result<Data, QueryError> {
        merge_equal(std::mem::take(&mut self.out)).await.map(Data::Matrix)
    }
}
