//! What a query costs, counted as Prometheus does for its parameter `stats`.
//!
//! Samples count at the step that uses them. Those of a subquery count once its windows are cut,
//! which is what the function over it sees.

use super::{Fragment, SeriesWork};
use crate::counts::{SampleCounts, StepCounts};
use crate::extended::WindowOutput;
use crate::matrix::Row;
use crate::samples::Floats;
use crate::window::Windows;
use m3_metric::Histogram;
use m3_metric::sample::is_stale;

/// How the samples of a selector or a window count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Counting {
    /// Not counted.
    #[default]
    No,
    /// Each at the step that uses it.
    BySteps,
    /// Counted at the first step, for an instant query that is just a subquery.
    AtOnce,
    /// Counted only as read, at the first step: the samples feed a subquery, whose windows count
    /// what they hold.
    OnlyRead,
}

pub(super) const fn windows_of(work: &SeriesWork) -> Option<Windows> {
    match work {
        SeriesWork::Range { call, .. } => Some(call.windows()),
        SeriesWork::Extended(call) if matches!(call.wanted, WindowOutput::Result(_)) => {
            let before_ms = call.before_ms();
            let after_ms = call.after_ms();
            Some(Windows { lookup: call.lookup, before_ms, after_ms })
        }
        _ => None,
    }
}

impl StepCounts {
    /// Counts samples of `step`.
    pub(crate) fn add(&mut self, counting: Counting, step: usize, mut counts: SampleCounts) {
        let step = match counting {
            Counting::No => return,
            Counting::BySteps => step,
            Counting::AtOnce => 0,
            Counting::OnlyRead => {
                counts.queryable = 0;
                0
            }
        };

        if step >= self.0.len() {
            self.0.resize(step + 1, SampleCounts::default());
        }
        self.0[step] += counts;
    }

    /// Counts `count` samples that are used once, at the first step.
    pub(super) fn add_all(&mut self, counting: Counting, count: usize) {
        let count = count as u64;
        self.add(counting, 0, SampleCounts { queryable: count, read: count });
    }

    /// Counts what the steps of `row` used of a series, one sample each.
    fn add_row(&mut self, counting: Counting, row: &Row) {
        for (step, _) in row.samples() {
            let count = row.histogram(step).map_or(1, |histogram| histogram.weight().max(1)) as u64;
            self.add(counting, step, SampleCounts { queryable: count, read: count });
        }
    }

    /// Counts the samples in each window: `len` of them, with their times and for how many each
    /// counts.
    pub(crate) fn add_windows(
        &mut self,
        counting: Counting,
        windows: Windows,
        len: usize,
        times: impl Fn(usize) -> i64,
        weight: impl Fn(usize) -> u64,
    ) {
        if counting == Counting::No || len == 0 {
            return;
        }

        let sum = |range: std::ops::Range<usize>| range.map(&weight).sum::<u64>();
        let mut low = 0;
        let mut high = 0;
        let mut held = 0_u64;

        for step in 0..windows.lookup.count {
            let time_ms = windows.lookup.time(step);
            let start_ms = time_ms.saturating_sub(windows.before_ms);
            let end_ms = time_ms.saturating_add(windows.after_ms);
            let low_before = low;
            let high_before = high;
            high += (high..len).take_while(|at| times(*at) <= end_ms).count();
            low += (low..high).take_while(|at| times(*at) <= start_ms).count();

            let entered = sum(high_before.max(low)..high);
            held = held + entered - sum(low_before..low.min(high_before));
            if held > 0 {
                self.add(counting, step, SampleCounts { queryable: held, read: entered });
            }
        }
    }

    /// Counts what a fragment uses of a series' floats; `row` is its result.
    pub(super) fn add_floats(&mut self, fragment: &Fragment, row: &Row, floats: Floats<'_>) {
        let work = &fragment.work.series;
        let counting = fragment.options.counting;
        if let Some(windows) = windows_of(work) {
            let weight = |at: usize| u64::from(!is_stale(floats.values[at]));
            let times = |at: usize| floats.times[at];
            self.add_windows(counting, windows, floats.times.len(), times, weight);
        } else if !work.is_raw() {
            self.add_row(counting, row);
        }
    }

    /// Counts the histograms in a fragment's windows, if it has any.
    pub(super) fn add_histograms(&mut self, fragment: &Fragment, histograms: &[(i64, Histogram)]) {
        if let Some(windows) = windows_of(&fragment.work.series) {
            let weight = |at: usize| histograms[at].1.weight().max(1) as u64;
            let times = |at: usize| histograms[at].0;
            let counting = fragment.options.counting;
            self.add_windows(counting, windows, histograms.len(), times, weight);
        }
    }

    /// Adds what one core counted. The only step of a selector that is the same for all steps
    /// counts for each of `repeat` steps, but was read once.
    pub(crate) fn merge(&mut self, counting: Counting, other: &Self, repeat: Option<usize>) {
        let Some(count) = repeat else {
            for (step, counts) in other.0.iter().enumerate() {
                self.add(counting, step, *counts);
            }
            return;
        };
        let Some(first) = other.0.first() else { return };
        for step in 0..count {
            let read = if step == 0 { first.read } else { 0 };
            self.add(counting, step, SampleCounts { read, ..*first });
        }
    }

    /// Resets the counts of samples read, because they were read before.
    pub(crate) fn forget_reads(&mut self) {
        self.0.iter_mut().for_each(|counts| counts.read = 0);
    }

    pub(crate) fn take(&mut self, count: usize) -> Vec<SampleCounts> {
        let mut steps = std::mem::take(&mut self.0);
        steps.resize(count, SampleCounts::default());
        steps
    }
}
