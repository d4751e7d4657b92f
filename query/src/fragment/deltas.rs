//! Evaluates a fragment over series of delta temporality (decision 0073).
//!
//! Functions that depend only on how much a counter grows, such as `rate`, give the result that a
//! cumulative counter would. Everything else sees the deltas as plain samples, and the partial
//! result is marked with `DeltaNote::Read`. The core that runs the query knows how those samples
//! are used further, and chooses the annotation for the user (`plan/deltas.rs`).

use super::eval::metric_of;
use super::{FragmentEval, SeriesWork};
use crate::annotation::{DeltaNote, Pos};
use crate::error::QueryError;
use crate::extended::Edges;
use crate::extended::{ExtendedCall, WindowOutput};
use crate::matrix::Grid;
use crate::samples::Samples;
use crate::window::{DeltaCall, RangeCall, Walked, is_ever_idle};
use m3_metric::deltas::interval_ms;
use m3_metric::is_stale;
use m3_metric::labels::{DELTA, DELTA_STATISTIC};

impl FragmentEval {
    /// Adds a series that has the label `__temporality__`, whose value is `temporality`.
    #[inline(never)]
    pub(super) fn push_with_temporality(
        &mut self,
        temporality: &[u8],
        canonical: &[u8],
        samples: &Samples<'_>,
    ) -> Result<(), QueryError> {
        let is_statistic = temporality == DELTA_STATISTIC.as_bytes();
        if temporality != DELTA.as_bytes() && !is_statistic {
            return self.push_samples(canonical, samples);
        }

        let metric = metric_of(canonical);
        let pos = self.position();
        if is_statistic && self.fragment.reads_counters() {
            if self.has_sample_in_window(samples) {
                self.annotations.note_deltas(DeltaNote::Statistic, metric, pos);
            }
            return Ok(());
        }
        if let Some(call) = self.delta_call().filter(|_| !is_statistic) {
            return self.push_growth(&call, canonical, samples);
        }
        if let SeriesWork::Instant { lookup, .. } = self.fragment.work.series
            && self.fragment.sums_deltas
            && !is_statistic
        {
            let (times_ms, values) = sums_of_steps(&lookup, samples);
            return self.push_samples(canonical, &Samples::of_floats(&times_ms, &values));
        }

        if !self.has_steps_left() {
            if self.has_sample_in_window(samples) {
                self.annotations.note_deltas(DeltaNote::Read, metric, pos);
            }
            if self.windows().is_some_and(|(steps, reach)| is_ever_idle(samples, &steps, reach)) {
                self.annotations.note_deltas(DeltaNote::Idle, metric, pos);
            }
        }

        let start = |&(ms, start_ms): &(i64, i64)| (ms, ms - interval_ms(start_ms, ms));
        let is_start = matches!(self.fragment.work.series, SeriesWork::Start { .. });
        let starts = Vec::from_iter(samples.starts.iter().filter(|_| is_start).map(start));
        self.push_samples(canonical, &Samples { starts: &starts, ..*samples })
    }

    fn has_edges(&self, wanted: Edges) -> bool {
        matches!(self.fragment.work.series, SeriesWork::Extended(call) if call.edges == wanted)
    }

    /// The range function to evaluate, if it depends only on how much a counter grows, as `rate`
    /// does.
    fn delta_call(&self) -> Option<DeltaCall> {
        let (function, range_ms, edge_ms, lookup) = match self.fragment.work.series {
            SeriesWork::Range {
                call: RangeCall { function, range_ms, edge_ms, lookup, .. },
                ..
            } => (function, range_ms, edge_ms, lookup),
            SeriesWork::Extended(ExtendedCall {
                wanted: WindowOutput::Result(function),
                range_ms,
                lookup,
                ..
            }) => (function, range_ms, 0, lookup),
            _ => return None,
        };
        let now_ms = self.now_ms;
        function.needs_only_growth().then_some(DeltaCall {
            function,
            range_ms,
            edge_ms,
            is_anchored: self.has_edges(Edges::Anchored),
            lookup,
            now_ms,
        })
    }

    fn push_growth(
        &mut self,
        call: &DeltaCall,
        canonical: &[u8],
        samples: &Samples<'_>,
    ) -> Result<(), QueryError> {
        let mut row = self.next_row();
        let Walked { most, notes, doubts } = call.walk(samples, &mut self.scratch, &mut row);

        let metric = metric_of(canonical);
        let pos = self.position();
        self.annotations.note(notes, metric, pos);
        if doubts.is_idle {
            self.annotations.note_deltas(DeltaNote::Idle, metric, pos);
        }
        if doubts.cuts_intervals {
            self.annotations.note_deltas(DeltaNote::Cut, metric, pos);
        }
        // For deltas, `smoothed` does not interpolate: that would need the sample after the window,
        // and a step must not depend on later samples. Tell the user.
        if self.has_edges(Edges::Smoothed) && most > 0 {
            self.annotations.note_deltas(DeltaNote::Samples, metric, pos);
        }
        if doubts.has_slower_writer {
            self.annotations.note_deltas(DeltaNote::SlowerWriter, metric, pos);
        }
        self.end_portion(canonical, samples, row, most)
    }

    /// The position in the query text that annotations refer to.
    fn position(&self) -> Pos {
        match (&self.fragment.work.series, &self.fragment.work.aggregation) {
            (SeriesWork::Range { call, .. }, _) => call.pos,
            (SeriesWork::Extended(call), _) => call.pos,
            (_, aggregation) => aggregation.as_ref().map(|of| of.pos).unwrap_or_default(),
        }
    }

    /// The ends of the windows in which samples are looked up, and their length.
    fn windows(&self) -> Option<(Grid, i64)> {
        match self.fragment.work.series {
            SeriesWork::Instant { lookup, lookback_ms }
            | SeriesWork::Timestamp { lookup, lookback_ms, .. }
            | SeriesWork::Start { lookup, lookback_ms } => Some((lookup, lookback_ms)),
            SeriesWork::Range { call, .. } => Some((call.lookup, call.reach_ms())),
            SeriesWork::Extended(call) => Some((call.lookup, call.before_ms())),
            SeriesWork::Raw { .. } => None,
        }
    }

    /// Whether any sample lies in the window of some step. Storage may return samples outside all
    /// windows, and those must not cause an annotation.
    fn has_sample_in_window(&self, samples: &Samples<'_>) -> bool {
        let has_sample = |after_ms: i64, end_ms: i64| {
            let floats = &samples.times_ms[..samples.times_ms.partition_point(|ms| *ms <= end_ms)];
            let histograms = samples.histograms.partition_point(|one| one.0 <= end_ms);
            let is_valid = |ms: &i64| {
                let reach_ms = crate::resolution::reach_ms(samples.resolutions, *ms, 1);
                *ms > after_ms.min(end_ms.saturating_sub(reach_ms))
            };
            floats.last().is_some_and(is_valid)
                || samples.histograms[..histograms].last().is_some_and(|one| one.0 > after_ms)
        };

        match self.windows() {
            Some((lookup, reach_ms)) => (0..lookup.count)
                .map(|step| lookup.time(step))
                .any(|end_ms| has_sample(end_ms.saturating_sub(reach_ms), end_ms)),
            None => {
                let (first_ms, last_ms) = self.fragment.work.series.needs_ms();
                has_sample(first_ms.saturating_sub(1), last_ms)
            }
        }
    }
}

/// Sums the float samples of each step of `lookup`. Returns one sample for each step that has any,
/// with the time of the step's last millisecond.
fn sums_of_steps(lookup: &Grid, samples: &Samples<'_>) -> (Vec<i64>, Vec<f64>) {
    let mut times_ms: Vec<i64> = Vec::new();
    let mut sums: Vec<f64> = Vec::new();

    let live = samples.times_ms.iter().zip(samples.values).filter(|one| !is_stale(*one.1));
    for (ms, value) in live {
        let rest_ms = lookup.start_ms.saturating_sub(*ms).rem_euclid(lookup.step_ms.max(1));
        let end_ms = ms.saturating_add(rest_ms);
        match sums.last_mut().filter(|_| times_ms.last() == Some(&end_ms)) {
            Some(sum) => *sum += value,
            None => {
                times_ms.push(end_ms);
                sums.push(*value);
            }
        }
    }
    (times_ms, sums)
}
