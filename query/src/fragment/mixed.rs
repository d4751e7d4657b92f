//! Series that have native histograms.

use super::eval::metric_of;
use super::instant::Instants;
use super::{Counting, FragmentEval, SeriesWork};
use crate::annotation::Notes;
use crate::error::QueryError;
use crate::extended::WindowOutput;
use crate::histogram::{is_end, is_reset};
use crate::matrix::{ABSENT, Grid, RawRow, Row};
use crate::number::seconds;
use crate::samples::{Floats, Samples};
use crate::window::{MixedSeries, walk_mixed};
use m3_metric::{Histogram, ResetHint, is_stale};
use std::sync::Arc;

impl FragmentEval {
    /// Adds a series that has histograms.
    pub(super) fn push_mixed(
        &mut self,
        canonical: &[u8],
        samples: &Samples<'_>,
    ) -> Result<(), QueryError> {
        let totals;
        let mut samples = *samples;
        if self.fragment.options.only_totals {
            totals = without_buckets(samples.histograms);
            samples.histograms = &totals;
        }

        let floats = samples.floats();
        let histograms = samples.histograms;
        let metric = metric_of(canonical);
        let mut window_most = 0;
        let mut row = self.next_row();

        match &self.fragment.work.series {
            SeriesWork::Instant { lookup, lookback_ms } => {
                newest(lookup, *lookback_ms, &samples, SampleOutput::Sample, &mut row);
            }
            SeriesWork::Timestamp { lookup, lookback_ms, keeps_name } => {
                let wanted = if *keeps_name { SampleOutput::FloatTime } else { SampleOutput::Time };
                newest(lookup, *lookback_ms, &samples, wanted, &mut row);
            }
            SeriesWork::Range { call, .. } => {
                let histograms: Vec<_> = histograms.iter().map(|(time, h)| (*time, h)).collect();
                let series = MixedSeries { metric, floats, histograms: &histograms };
                let emit = |step, sample| row.push_sample(step, sample);
                let notes = &mut self.annotations;
                window_most =
                    walk_mixed(call, &self.args, &series, &mut self.scratch, notes, emit)?;
            }
            SeriesWork::Extended(call) if call.wanted == WindowOutput::Samples => {
                let mut notes = Notes::default();
                let mut found = RawRow::default();
                if let Some(points) = call.points_of_histograms(floats, histograms, &mut notes) {
                    found.histograms = points;
                    (found.times_ms, found.values) = call.points(floats);
                }
                self.annotations.note(notes, metric, call.pos);
                self.row = row.values;
                return self.take_raw(canonical, found);
            }
            SeriesWork::Extended(call) => {
                let emit = |step, sample| row.push_sample(step, sample);
                let portion = &mut self.scratch.portion;
                let (most, notes) = call.walk_mixed(floats, histograms, portion, emit);
                self.annotations.note(notes, metric, call.pos);
                window_most = most;
            }
            SeriesWork::Start { .. } | SeriesWork::Raw { .. } => unreachable!("taken as floats"),
        }

        if row.has_floats() {
            self.check_counter_name(canonical);
        }
        self.end_portion(canonical, &samples, row, window_most)
    }

    /// Keeps the results of a series for its next portion, or passes them to the sink.
    pub(super) fn end_portion(
        &mut self,
        canonical: &[u8],
        samples: &Samples<'_>,
        mut row: Row,
        window_most: usize,
    ) -> Result<(), QueryError> {
        if self.scratch.portion.has_more() {
            self.begun = Some(row);
            return self.check(window_most as u64);
        }

        if self.fragment.options.counting != Counting::No {
            self.counts.add_floats(&self.fragment, &row, samples.floats());
            self.counts.add_histograms(&self.fragment, samples.histograms);
        }
        if row.values.is_empty() {
            self.row = row.values;
            return Ok(());
        }

        row.labels = self.output_labels(canonical);
        self.take_row(row, window_most as u64)
    }
}

/// The samples in `(start, end]`, in a row without labels.
pub(super) fn raw_row(samples: &Samples<'_>, start_ms: i64, end_ms: i64) -> RawRow {
    let is_wanted = |time: i64| time > start_ms && time <= end_ms;
    let floats = samples.times_ms.iter().copied().zip(samples.values.iter().copied());
    let (times_ms, values) =
        floats.filter(|(time, value)| is_wanted(*time) && !is_stale(*value)).unzip();
    let histograms = samples
        .histograms
        .iter()
        .filter(|(time, histogram)| is_wanted(*time) && !is_end(histogram))
        .map(|(time, histogram)| (*time, Arc::new(histogram.clone())));
    RawRow { times_ms, values, histograms: histograms.collect(), ..RawRow::default() }
}

/// The counts and sums of histograms, with their counter resets, which only buckets show reliably.
fn without_buckets(histograms: &[(i64, Histogram)]) -> Vec<(i64, Histogram)> {
    let mut before: Option<&Histogram> = None;
    let totals = histograms.iter().map(|(time, histogram)| {
        let mut reset_hint = histogram.reset_hint;
        if !is_end(histogram) {
            if let Some(before) = before.filter(|_| reset_hint == ResetHint::Unknown) {
                let began = is_reset(histogram, before);
                reset_hint = if began { ResetHint::Reset } else { ResetHint::NoReset };
            }
            before = Some(histogram);
        }

        let Histogram { schema, count, sum, .. } = *histogram;
        (*time, Histogram { schema, reset_hint, count, sum, ..Histogram::default() })
    });
    totals.collect()
}

/// A sample of either kind, as it is stored.
#[derive(Clone, Copy)]
enum Stored<'a> {
    Float(f64),
    Histogram(&'a Histogram),
}

/// All samples of a series in time order; `None` is a stale marker.
fn merged<'a>(samples: &Samples<'a>) -> Vec<(i64, Option<Stored<'a>>)> {
    let mut all = Vec::with_capacity(samples.values.len() + samples.histograms.len());
    let mut histograms = samples
        .histograms
        .iter()
        .map(|(time, found)| (*time, (!is_end(found)).then_some(Stored::Histogram(found))))
        .peekable();

    for (time, value) in samples.times_ms.iter().zip(samples.values) {
        while let Some(before) = histograms.next_if(|(other, _)| other < time) {
            all.push(before);
        }
        all.push((*time, (!is_stale(*value)).then_some(Stored::Float(*value))));
    }

    all.extend(histograms);
    all
}

/// What a selector wants of the newest sample.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SampleOutput {
    Sample,
    Time,
    /// The timestamp of a float; a histogram stays one, so that `info` can reject it.
    FloatTime,
}

/// Puts what is wanted of the newest sample of each step into `row`.
fn newest(
    lookup: &Grid,
    lookback_ms: i64,
    samples: &Samples<'_>,
    wanted: SampleOutput,
    row: &mut Row,
) {
    let resolutions = samples.resolutions;
    let samples = merged(samples);
    let times: Vec<i64> = samples.iter().map(|(time, _)| *time).collect();
    let ends: Vec<f64> =
        samples.iter().map(|(_, found)| if found.is_none() { ABSENT } else { 0.0 }).collect();

    // First the times are found, in milliseconds, which floats hold exactly.
    #[allow(clippy::cast_precision_loss, reason = "see above")]
    let time_of = |time_ms: i64, _: f64| time_ms as f64;
    let mut found = Row::default();
    let floats = Floats { times: &times, values: &ends, resolutions };
    Instants::default().select(lookup, lookback_ms, floats, &mut found, time_of);

    // A histogram that is the newest at several steps is copied once.
    let mut at = 0;
    let mut last = None;

    for (step, time_ms) in found.samples() {
        #[allow(clippy::cast_possible_truncation, reason = "see above")]
        let time_ms = time_ms as i64;
        let before = at;
        at += times[at..].partition_point(|time| *time < time_ms);

        match samples[at].1 {
            Some(Stored::Float(value)) if wanted == SampleOutput::Sample => row.push(step, value),
            Some(Stored::Histogram(histogram)) if wanted != SampleOutput::Time => {
                let copy = last.take().filter(|_| at == before);
                let copy = copy.unwrap_or_else(|| Arc::new(histogram.clone()));
                last = Some(copy.clone());
                row.push_histogram(step, copy);
            }
            Some(_) => row.push(step, seconds(time_ms)),
            None => {}
        }
    }
}
