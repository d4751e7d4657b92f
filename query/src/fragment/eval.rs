//! The evaluation of a fragment over the series of one core.

use super::instant::Instants;
use super::{
    Aggregation, Body, Counting, Fragment, Partial, SAMPLE_BYTES, SeriesWork, StepCounts, mixed,
    starts,
};
use crate::annotation::{Annotations, Note, Notes};
use crate::error::QueryError;
use crate::extended::{ExtendedCall, WindowOutput};
use crate::fold::{Fold, Grouping};
use crate::matrix::{METADATA, RawRow, Row, is_metadata};
use crate::number::seconds;
use crate::operator::AggregateOp;
use crate::rank::Ranking;
use crate::samples::{Floats, Samples};
use crate::window::{ScalarArg, Scratch, walk};
use m3_metric::Labels;
use m3_metric::labels::{METRIC_NAME, fields, temporality};
use m3_metric::slices::{self, Pace};

/// The estimated bytes of a series in a result, without its samples, for labels of typical length.
pub(super) const ROW_BYTES: u64 = 512;

/// What collects the results.
#[derive(Debug)]
enum Sink {
    Rows(Vec<Row>),
    Fold(Fold),
    Ranking(Ranking),
    Raw(Vec<RawRow>),
}

/// Evaluates a fragment over the series of one core.
#[derive(Debug)]
pub struct FragmentEval {
    pub(super) fragment: Fragment,
    /// The scalar arguments of the range function, if there is one.
    pub(super) args: Vec<ScalarArg>,
    sink: Sink,
    instants: Instants,
    pub(super) scratch: Scratch,
    /// The buffer of the last series' values, kept so that the next series reuses its memory.
    pub(super) row: Vec<f64>,
    /// The results so far of a series whose evaluation has paused before its last step.
    pub(super) begun: Option<Row>,
    series_fetched: u64,
    samples_fetched: u64,
    pub(super) counts: StepCounts,
    /// The number of samples in `sink`.
    held: u64,
    /// How many groups the aggregation in `sink` had when `held` was last updated.
    groups_counted: usize,
    pub(super) annotations: Annotations,
    /// The metric whose name was checked last.
    checked_name: String,
    /// See [`Self::at_present`].
    pub(super) now_ms: i64,
}

impl FragmentEval {
    #[must_use]
    pub fn new(fragment: &Fragment) -> Self {
        let args = match &fragment.work.series {
            SeriesWork::Range { args, .. } => args.as_slice(),
            _ => &[],
        };
        Self {
            fragment: fragment.clone(),
            args: args.iter().copied().map(ScalarArg::Constant).collect(),
            sink: Sink::of(fragment),
            instants: Instants::default(),
            scratch: Scratch::default(),
            row: Vec::new(),
            begun: None,
            series_fetched: 0,
            samples_fetched: 0,
            counts: StepCounts::default(),
            held: 0,
            groups_counted: 0,
            annotations: Annotations::default(),
            checked_name: String::new(),
            now_ms: i64::MAX,
        }
    }

    /// Sets the current time, for series of OTLP deltas.
    ///
    /// A missing delta normally means that there were no events. But one that was due just before
    /// the current time is assumed to be still on its way.
    #[must_use]
    pub const fn at_present(mut self, now_ms: i64) -> Self {
        self.now_ms = now_ms;
        self
    }

    /// Evaluates one more series, given its encoded, sorted labels and its samples in the
    /// selector's time range. More samples than requested do no harm. Each series is pushed once
    /// and whole.
    ///
    /// # Errors
    /// `TooManySamples` when the results outgrow the query's limit, `Execution` when a function's
    /// arguments are out of range.
    pub fn push(&mut self, labels: &[u8], samples: &Samples<'_>) -> Result<(), QueryError> {
        self.push_some(labels, samples)?;
        while self.has_steps_left() {
            self.push_some(labels, samples)?;
        }
        Ok(())
    }

    /// Whether the last [`Self::push_some`] paused, and must be called again with the same series.
    #[must_use]
    pub const fn has_steps_left(&self) -> bool {
        self.begun.is_some()
    }

    /// The evaluation work since the last call, in units of one sample. Reading from storage is not
    /// included.
    #[inline]
    pub fn take_work(&mut self) -> usize {
        self.fragment.steps().saturating_add(self.scratch.portion.take_spent())
    }

    /// Like [`Self::push`], for a caller that has to yield: it may pause within a series that has
    /// many long windows. Call it again with the same series while [`Self::has_steps_left`] is
    /// true.
    pub fn push_some(&mut self, labels: &[u8], samples: &Samples<'_>) -> Result<(), QueryError> {
        assert_eq!(samples.times_ms.len(), samples.values.len(), "each value has its time");
        debug_assert!(samples.times_ms.is_sorted_by(|a, b| a < b), "times ascend");
        debug_assert!(samples.histograms.is_sorted_by(|(a, _), (b, _)| a < b), "times ascend");

        if !self.has_steps_left() {
            self.series_fetched += 1;
            self.samples_fetched += samples.float_count() + samples.histograms.len() as u64;
        }

        match temporality(labels) {
            None => self.push_samples(labels, samples),
            Some(temporality) => self.push_with_temporality(temporality, labels, samples),
        }
    }

    /// Evaluates a series in the ordinary way, without the special handling that series with delta
    /// temporality get.
    #[inline]
    pub(super) fn push_samples(
        &mut self,
        labels: &[u8],
        samples: &Samples<'_>,
    ) -> Result<(), QueryError> {
        if let SeriesWork::Raw { start_ms, end_ms, .. } = self.fragment.work.series {
            return self.take_raw(labels, mixed::raw_row(samples, start_ms, end_ms));
        }
        if let SeriesWork::Start { .. } = self.fragment.work.series {
            let (times, starts) = starts::as_values(samples);
            let resolutions = samples.resolutions;
            return self
                .push_floats(labels, Floats { times: &times, values: &starts, resolutions });
        }

        let selection = &self.fragment.selection;
        let is_read_past_end = selection.open_end && !self.fragment.reads_open_end();
        let samples = if is_read_past_end { &samples.before(selection.end_ms) } else { samples };
        if self.fragment.options.uses_starts {
            self.scratch.starts.set(samples.starts);
        }

        let pushed = if !samples.summaries.is_empty() {
            self.push_summarized(labels, samples)
        } else if samples.histograms.is_empty() {
            self.push_floats(labels, samples.floats())
        } else {
            self.push_mixed(labels, samples)
        };
        if self.scratch.starts.clear() {
            self.note_overlapping_starts(labels);
        }
        pushed
    }

    pub(super) fn push_floats(
        &mut self,
        canonical: &[u8],
        floats: Floats<'_>,
    ) -> Result<(), QueryError> {
        let mut row = self.next_row();
        let mut window_most = 0;

        match &self.fragment.work.series {
            SeriesWork::Instant { lookup, lookback_ms }
            | SeriesWork::Start { lookup, lookback_ms } => {
                self.instants.select(lookup, *lookback_ms, floats, &mut row, |_, value| value);
            }
            SeriesWork::Timestamp { lookup, lookback_ms, .. } => {
                self.instants
                    .select(lookup, *lookback_ms, floats, &mut row, |time, _| seconds(time));
            }
            SeriesWork::Range { call, .. } => {
                let notes = &mut self.annotations;
                window_most = walk(call, &self.args, floats, &mut self.scratch, notes, &mut row)?;
            }
            SeriesWork::Extended(call) if call.wanted == WindowOutput::Samples => {
                let (times_ms, values) = call.points(floats);
                self.row = row.values;
                return self.take_raw(canonical, RawRow { times_ms, values, ..RawRow::default() });
            }
            SeriesWork::Extended(call) => {
                let portion = &mut self.scratch.portion;
                window_most = call.walk(floats, portion, |step, value| row.push(step, value));
            }
            SeriesWork::Raw { .. } => unreachable!("taken as they are"),
        }

        if self.scratch.portion.has_more() {
            self.begun = Some(row);
            return self.check(window_most as u64);
        }

        if self.fragment.options.counting != Counting::No {
            self.counts.add_floats(&self.fragment, &row, floats);
        }
        if row.values.is_empty() {
            self.row = row.values;
            return Ok(());
        }

        self.check_counter_name(canonical);
        let is_done = match &mut self.sink {
            Sink::Fold(fold) => {
                fold.add_cells(canonical, &row);
                true
            }
            Sink::Ranking(ranking) => !ranking.may_enter(canonical, &row),
            _ => false,
        };

        if !is_done {
            row.labels = self.output_labels(canonical);
            return self.take_row(row, window_most as u64);
        }

        self.count_cells();
        self.row = row.values;
        self.check(window_most as u64)
    }

    /// The buffer for a series' results: the partly filled one if its evaluation was paused, or
    /// else an empty one that reuses the previous series' memory.
    pub(super) fn next_row(&mut self) -> Row {
        if let Some(row) = self.begun.take() {
            return row;
        }
        let mut values = std::mem::take(&mut self.row);
        values.clear();
        Row { values, ..Row::default() }
    }

    /// Adds the info that a metric might not be a counter, if its name suggests so.
    pub(super) fn check_counter_name(&mut self, canonical: &[u8]) {
        let (function, pos) = match &self.fragment.work.series {
            SeriesWork::Range { call, .. } => (call.function, call.pos),
            SeriesWork::Extended(ExtendedCall {
                wanted: WindowOutput::Result(function),
                pos,
                ..
            }) => (*function, *pos),
            _ => return,
        };

        if !function.wants_counter() {
            return;
        }
        if name_of(canonical) == self.checked_name.as_bytes() {
            return;
        }

        let name = metric_of(canonical);
        name.clone_into(&mut self.checked_name);
        let is_stripped = self.fragment.work.strip.iter().any(|name| name == METRIC_NAME);
        if !is_stripped && !looks_like_counter(name) {
            self.annotations.maybe_not_counter(name, pos);
        }
    }

    /// The labels of the result.
    pub(super) fn output_labels(&self, canonical: &[u8]) -> Labels {
        let strip = &self.fragment.work.strip;
        let labels = Labels::from_canonical(canonical);
        let drops_metadata = self.fragment.drops_metadata();
        if strip.is_empty() && !drops_metadata {
            return labels;
        }
        labels.filtered(|name| {
            !(drops_metadata && is_metadata(name) || strip.iter().any(|stripped| stripped == name))
        })
    }

    /// Updates `held` from the size of the aggregation, if that may have grown noticeably.
    fn count_cells(&mut self) {
        // Counting visits every group, so doing it for each series would cost as much as
        // aggregating.
        if let Sink::Fold(fold) = &self.sink
            && (self.series_fetched.is_power_of_two()
                || fold.group_count() > self.groups_counted + self.groups_counted / 8)
        {
            self.groups_counted = fold.group_count();
            self.held = fold.cells() as u64;
        }
    }

    /// Adds the results of one series to the output: to the list of series, to the aggregation, or
    /// to the candidates of `topk` or `bottomk`. Its largest window had `window_most` samples.
    pub(super) fn take_row(&mut self, mut row: Row, window_most: u64) -> Result<(), QueryError> {
        match &mut self.sink {
            Sink::Rows(rows) => {
                self.held += row.len() as u64;
                row.values.shrink_to_fit();
                // The next series probably has as many steps.
                self.row.reserve_exact(row.values.len());
                rows.push(row);
            }
            Sink::Fold(fold) => {
                fold.add(&row);
                self.row = row.values;
                self.count_cells();
            }
            Sink::Ranking(ranking) => {
                if let Some(aggregation) = &self.fragment.work.aggregation
                    && !row.histograms.is_empty()
                {
                    let mut notes = Notes::default();
                    notes.add(Note::IgnoredInGroup);
                    self.annotations.note(notes, aggregation.op.name(), aggregation.pos);
                    row.keep_floats();
                }

                ranking.add(&row);
                self.held = ranking.samples();
                self.row = row.values;
            }
            Sink::Raw(_) => {}
        }
        self.check(window_most)
    }

    /// Keeps the raw samples of a series, whose row has no labels yet.
    pub(super) fn take_raw(&mut self, canonical: &[u8], mut row: RawRow) -> Result<(), QueryError> {
        if row.len() > 0 {
            self.held += row.len() as u64;
            self.counts.add_all(self.fragment.options.counting, row.len());
            if !row.values.is_empty() {
                self.check_counter_name(canonical);
            }
            row.labels = self.output_labels(canonical);
            if let Sink::Raw(rows) = &mut self.sink {
                rows.push(row);
            }
        }
        self.check(0)
    }

    pub(super) const fn check(&self, more: u64) -> Result<(), QueryError> {
        if self.held.saturating_add(more) > self.fragment.options.samples_max {
            return Err(QueryError::TooManySamples);
        }
        Ok(())
    }

    /// Bytes that the results take so far, estimated.
    #[must_use]
    #[inline]
    pub fn held_bytes(&self) -> u64 {
        let rows = match &self.sink {
            Sink::Rows(rows) => rows.len(),
            Sink::Raw(rows) => rows.len(),
            Sink::Fold(fold) => fold.group_count(),
            Sink::Ranking(ranking) => ranking.row_count(),
        };
        let begun = if self.has_steps_left() { self.fragment.steps() as u64 } else { 0 };
        let samples = self.held.saturating_add(begun);
        samples.saturating_mul(SAMPLE_BYTES).saturating_add(rows as u64 * ROW_BYTES)
    }

    /// Moves the series or groups of another core's result into this evaluation, pausing regularly.
    /// The annotations and sample counts stay in `other`.
    pub async fn take_from(&mut self, other: &mut Partial) -> Result<(), QueryError> {
        let empty = Self::new(&self.fragment).finish().body;
        let mut pace = Pace::default();
        match (std::mem::replace(&mut other.body, empty), &mut self.sink) {
            (Body::Fold(more), Sink::Fold(fold)) => {
                fold.merge(more).await;
                while fold.has_unmerged() {
                    pace.count_series(fold.finish_one_histogram()).await;
                }
                self.held = fold.cells() as u64;
            }
            (Body::Raw(more), Sink::Raw(rows)) => {
                self.held += slices::sum(more.iter().map(|row| row.len() as u64)).await;
                slices::for_each(more, |row| rows.push(row)).await;
            }
            (Body::Rows(more), _) => {
                for row in more {
                    pace.count_series(row.values.len()).await;
                    self.take_row(row, 0)?;
                }
            }
            _ => unreachable!("all cores evaluate the same fragment"),
        }
        self.check(0)
    }

    /// Stores the result that [`Self::take_from`] has merged from several cores in `other`. Pass
    /// one of the partial results that were merged, whose series `take_from` has moved out.
    pub fn finish_into(self, other: &mut Partial) {
        other.body = self.finish().body;
    }

    /// The results of this core.
    #[must_use]
    pub fn finish(self) -> Partial {
        Partial {
            series_fetched: self.series_fetched,
            samples_fetched: self.samples_fetched,
            counts: self.counts,
            body: match self.sink {
                Sink::Rows(rows) => Body::Rows(rows),
                Sink::Fold(fold) => Body::Fold(fold),
                Sink::Ranking(ranking) => Body::Rows(ranking.finish()),
                Sink::Raw(rows) => Body::Raw(rows),
            },
            annotations: self.annotations,
        }
    }
}

impl Sink {
    fn of(fragment: &Fragment) -> Self {
        let work = &fragment.work;
        let Some(aggregation) = &work.aggregation else {
            return if work.series.is_raw() {
                Self::Raw(Vec::new())
            } else {
                Self::Rows(Vec::new())
            };
        };

        let grouping = grouping_of(fragment, aggregation);
        if aggregation.is_ranked() {
            let largest = aggregation.op == AggregateOp::Topk;
            Self::Ranking(Ranking::new(largest, aggregation.k, work.series.steps(), grouping))
        } else {
            Self::Fold(Fold::new(aggregation.op, grouping))
        }
    }
}

/// The aggregation's grouping, adapted to labels as they are stored: it ignores the labels that are
/// removed before aggregating, such as the metric name after `rate`.
pub(super) fn grouping_of(fragment: &Fragment, aggregation: &Aggregation) -> Grouping {
    let strip = fragment.work.strip.iter().map(String::as_str);
    let metadata = METADATA.into_iter().filter(|_| fragment.drops_metadata());
    aggregation.grouping.clone().dropping(strip.chain(metadata))
}

/// The metric name of a series; empty if it has none.
pub(super) fn metric_of(canonical: &[u8]) -> &str {
    std::str::from_utf8(name_of(canonical)).unwrap_or_default()
}

fn name_of(canonical: &[u8]) -> &[u8] {
    let name = fields(canonical).find(|field| field.name == METRIC_NAME.as_bytes());
    name.map_or(&[], |field| field.value)
}

/// Whether a metric's name suggests a counter; a series without a name passes.
pub(crate) fn looks_like_counter(name: &str) -> bool {
    name.is_empty()
        || ["_total", "_sum", "_count", "_bucket"].iter().any(|suffix| name.ends_with(suffix))
}
