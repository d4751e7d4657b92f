//! `rate`, `increase` and `delta` of many windows at once.
//!
//! Which samples a window has, and how far their difference is extrapolated, depends only on the
//! timestamps. The series of one scrape share these, so it is computed once, in a loop that the
//! compiler vectorizes. That leaves one subtraction and one multiplication per window and series.
//!
//! Always holds: the results are those of [`Walker::extrapolated`], to the bit. That computes the
//! few windows which have a reset, or whose counter is near zero.

use super::bounds::Bounds;
use super::{RangeCall, RangeFunction, Walker, Window};
use crate::matrix::{ABSENT, Row, is_absent, present};
use crate::number::seconds;

/// Windows whose factors are computed at once.
const MANY: usize = 64;

/// For each window of [`Bounds`]: the extrapolation factor, and how many times the difference its
/// first value must be for the counter to be far from zero.
#[derive(Debug, Default)]
pub(super) struct Factors(Vec<(f64, f64)>);

impl Factors {
    pub(super) fn find(&mut self, call: &RangeCall, times: &[i64], windows: &Bounds) {
        self.0.clear();
        let is_divided = call.function == RangeFunction::Rate && call.edge_ms == 0;
        let length = if is_divided { seconds(call.range_ms) } else { 1.0 };
        let mut end_ms = call.lookup.time(windows.first_step);
        let [mut to_start, mut sampled, mut to_end, mut intervals] = [[0.0; MANY]; 4];

        for bounds in windows.samples.chunks(MANY) {
            for (at, (low, high)) in (0..MANY).zip(bounds) {
                if let window @ [first, .., last] = &times[*low..*high] {
                    to_start[at] =
                        whole(first.saturating_sub(end_ms.saturating_sub(call.range_ms)));
                    sampled[at] = whole(last - first);
                    to_end[at] = whole(end_ms.saturating_sub(*last));
                    intervals[at] = whole(window.len() as i64 - 1);
                }
                end_ms = end_ms.saturating_add(call.lookup.step_ms);
            }
            self.0.extend((0..bounds.len().min(MANY)).map(|at| {
                let sampled = sampled[at] / 1000.0;
                let between = sampled / intervals[at];
                let limit = between * 1.1;
                let half = between / 2.0;
                let to_start = to_start[at] / 1000.0;
                let to_end = to_end[at] / 1000.0;
                let to_start = if to_start >= limit { half } else { to_start };
                let to_end = if to_end >= limit { half } else { to_end };
                let factor = (sampled + to_start + to_end) / sampled;

                // The second is more than `to_start / sampled`, however that is rounded.
                (factor / length, factor - 0.999)
            }));
        }
    }
}

impl Walker<'_> {
    /// Whether [`Self::run_differences`] can evaluate the call, and is faster.
    pub(super) fn has_many_differences(&self) -> bool {
        use RangeFunction::{Delta, Increase, Rate};
        matches!(self.call.function, Rate | Increase | Delta)
            && self.resolutions.is_empty()
            && self.call.lookup.count > 4
            && !self.has_starts_within()
            && !self.has_many_resets()
    }

    /// Whether there are too many resets over all windows to add up without yielding.
    fn has_many_resets(&self) -> bool {
        let resets = self.scratch.resets.len();
        resets > 0 && {
            let overlap = usize::try_from(self.call.overlap()).unwrap_or(usize::MAX);
            let windows = overlap.min(self.call.lookup.count);
            !self.scratch.portion.allows(resets.saturating_mul(windows))
        }
    }

    /// Whether a start timestamp lies in a window or overlaps, which needs another formula.
    fn has_starts_within(&self) -> bool {
        let start_ms = self.call.lookup.start_ms.saturating_sub(self.call.range_ms);
        !self.overlaps.is_empty()
            || self.starts.iter().any(|one| one.zero_after(start_ms).is_some())
    }

    /// Like [`Self::run`], for differences over raw samples.
    pub(super) fn run_differences(&mut self, row: &mut Row) -> usize {
        let call = self.call;
        let mut windows = std::mem::take(&mut self.scratch.bounds);
        let mut factors = std::mem::take(&mut self.scratch.factors);
        if windows.update(call, self.times) {
            factors.find(call, self.times, &windows);
        }

        row.first = windows.first_step;
        row.values.resize(windows.samples.len(), ABSENT);

        let mut at = 0;
        loop {
            let cells = &mut row.values[at..];
            let count = self.usual_differences(&windows.samples[at..], &factors.0[at..], cells);
            if call.function == RangeFunction::Rate && call.edge_ms > 0 {
                // The order of rounding in Prometheus 2.
                let present = cells[..count].iter_mut().filter(|cell| !is_absent(**cell));
                present.for_each(|cell| *cell /= seconds(call.range_ms));
            }

            at += count;
            let Some((low, high)) = windows.samples.get(at) else { break };
            row.values[at] = self.one_difference(row.first + at, *low, *high);
            at += 1;
        }

        self.scratch.bounds = windows;
        self.scratch.factors = factors;
        self.scratch.bounds.most
    }

    /// Fills the cells of windows until one needs more than its factor, and returns their number.
    #[inline(never)]
    fn usual_differences(
        &self,
        bounds: &[(usize, usize)],
        factors: &[(f64, f64)],
        cells: &mut [f64],
    ) -> usize {
        let before_reset = &self.values[..self.next_reset().min(self.values.len())];
        let is_gauge = !self.call.function.wants_counter();
        let windows = cells.iter_mut().zip(bounds).zip(factors);
        for (at, ((cell, &(low, high)), &(factor, far))) in windows.enumerate() {
            let Some(window) = before_reset.get(low..high) else { return at };
            let &[first, .., last] = window else { continue };
            let difference = last - first;
            let is_far = first > difference * far || difference == 0.0;
            if !is_far && (!is_gauge || difference.is_nan()) {
                return at;
            }
            *cell = difference * factor;
        }

        bounds.len()
    }

    /// The first reset that can still be in a window.
    fn next_reset(&self) -> usize {
        self.scratch.resets.get(self.reset).copied().unwrap_or(usize::MAX)
    }

    #[cold]
    fn one_difference(&mut self, step: usize, low: usize, high: usize) -> f64 {
        let times = &self.times[low..high];
        let values = &self.values[low..high];
        let end_ms = self.call.lookup.time(step);
        let start_ms = end_ms.saturating_sub(self.call.range_ms);
        let window = Window { times, values, start_ms, end_ms, is_widened: false };
        self.extrapolated(&window, low, high).map_or(ABSENT, present)
    }
}

#[allow(clippy::cast_precision_loss, reason = "as Prometheus converts")]
const fn whole(number: i64) -> f64 {
    number as f64
}
