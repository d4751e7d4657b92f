//! The most used `_over_time` functions, for all windows of a series in one loop each.
//!
//! Always holds: the results are those of [`Walker::evaluate`], to the bit.

use super::bounds::Bounds;
use super::sums::{average, sum};
use super::{OVERLAP_MIN, RangeFunction as F, Walker};
use crate::matrix::{ABSENT, Row, present};
use crate::number::float;

impl Walker<'_> {
    /// Whether [`Self::run_simple`] can evaluate the call, without work that needs to yield.
    pub(super) fn is_simple(&self) -> bool {
        let is_linear = match self.call.function {
            F::Min | F::Max | F::Count | F::Last | F::Present => true,
            F::Sum | F::Avg => self.call.overlap() < OVERLAP_MIN,
            _ => false,
        };
        is_linear && self.resolutions.is_empty() && self.call.lookup.count > 1
    }

    /// Like [`Self::run`], if the call [`Self::is_simple`].
    pub(super) fn run_simple(&mut self, row: &mut Row) -> usize {
        self.scratch.bounds.update(self.call, self.times);
        let bounds = &self.scratch.bounds;
        let extremes = &mut self.scratch.extremes;
        let values = self.values;

        match (self.call.function, self.call.has_separate_windows()) {
            (F::Max, true) => fill(bounds, row, |of| extremes.of_separate::<true>(values, of)),
            (F::Min, true) => fill(bounds, row, |of| extremes.of_separate::<false>(values, of)),
            (F::Max, _) => fill(bounds, row, |of| extremes.of_overlapping::<true>(values, of)),
            (F::Min, _) => fill(bounds, row, |of| extremes.of_overlapping::<false>(values, of)),
            (F::Sum, _) => fill(bounds, row, |(low, high)| sum(&values[low..high])),
            (F::Avg, _) => fill(bounds, row, |(low, high)| average(&values[low..high])),
            (F::Count, _) => fill(bounds, row, |(low, high)| float(high - low)),
            (F::Last, _) => fill(bounds, row, |(_, high)| values[high - 1]),
            (F::Present, _) => fill(bounds, row, |_| 1.0),
            (other, _) => unreachable!("{other:?} is not simple"),
        }
        bounds.most
    }
}

#[inline(never)]
fn fill(bounds: &Bounds, row: &mut Row, mut result: impl FnMut((usize, usize)) -> f64) {
    row.first = bounds.first_step;
    let cell = |&(low, high): &_| if low < high { present(result((low, high))) } else { ABSENT };
    row.values.extend(bounds.samples.iter().map(cell));
}
