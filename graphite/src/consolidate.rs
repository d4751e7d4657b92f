//! Changes of step: to a step that several series share, and to fewer points for a graph.

use crate::call::Call;
use crate::error::{Error, Result};
use crate::limits::POINTS;
use crate::reduce::{Reducer, meets_factor};
use crate::series::{Grid, Series};
use std::borrow::Cow;

/// The grid that covers all of `grids` in whole steps, which are the least common multiple of
/// theirs. It has no steps if there are no grids.
pub(crate) fn common_grid(mut grids: impl Iterator<Item = Grid>) -> Result<Grid> {
    let Some(first) = grids.next() else { return Grid::new(0, 1, 0) };
    let mut start_ms = first.start_ms;
    let mut end_ms = first.end_ms();
    let mut step_ms = first.step_ms;
    for grid in grids {
        start_ms = start_ms.min(grid.start_ms);
        end_ms = end_ms.max(grid.end_ms());
        // A step that overflows would hold more points of each series than the limit allows.
        step_ms = (step_ms / greatest_common_divisor(step_ms, grid.step_ms))
            .checked_mul(grid.step_ms)
            .ok_or(Error::Limit(&POINTS))?;
    }

    Grid::new(start_ms, step_ms, end_ms.saturating_sub(start_ms) / step_ms)
}

fn greatest_common_divisor(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}

/// The values of `series` on a grid that [`common_grid`] gave for it. As in M3, values are
/// averaged in runs that begin at the series' own start, whatever `consolidateBy` chose.
pub(crate) fn resample<'a>(
    call: &Call<'_>,
    series: &'a Series,
    grid: Grid,
) -> Result<Cow<'a, [f64]>> {
    if series.grid() == grid {
        return Ok(Cow::Borrowed(&series.values));
    }

    let mut values = call.nulls(grid.count)?;
    let steps = |ms: i64, step_ms: i64| usize::try_from(ms / step_ms).unwrap_or(0);
    let skipped = steps(series.start_ms.saturating_sub(grid.start_ms), grid.step_ms);
    let inside = steps(grid.end_ms().saturating_sub(series.start_ms), series.step_ms);
    let run = steps(grid.step_ms, series.step_ms);
    // At an equal step, a value counts even if its step ends after the grid.
    let used = if run == 1 { series.values.len() } else { inside.min(series.values.len()) };
    for (value, run) in values.iter_mut().skip(skipped).zip(series.values[..used].chunks(run)) {
        *value = Reducer::Average.reduce(run);
    }

    Ok(Cow::Owned(values))
}

/// How many values become one, if there are more than `max`.
fn run_length(series: &Series, max: usize) -> Option<usize> {
    (max > 0 && series.values.len() > max).then(|| series.values.len().div_ceil(max))
}

/// Reduces runs of values so that at most `max` remain.
pub fn to_max_points(series: &mut Series, max: usize, reducer: Reducer) {
    let Some(run) = run_length(series, max) else { return };
    let factor = series.x_files_factor;
    let reduce = |values: &[f64]| {
        let present = || values.iter().filter(|value| !value.is_nan()).count();
        let is_enough = factor == 0.0 || meets_factor(present(), run, factor);
        if is_enough { reducer.reduce(values) } else { f64::NAN }
    };
    series.values = series.values.chunks(run).map(reduce).collect();
    series.step_ms = series.step_ms.saturating_mul(run as i64);
}

/// Keeps at most `max` values, chosen to preserve the shape of the graph ("largest triangle, three
/// buckets"). The buckets are M3's: the first and the last value stay, and the first bucket
/// between them has one value more than the others.
pub(crate) fn downsample(series: &mut Series, max: usize) {
    let Some(run) = run_length(series, max) else { return };
    let values = &series.values;
    let count = values.len().div_ceil(run);
    let bucket = |number: usize| {
        let start = if number == 0 { 1 } else { number * run + 2 };
        start.min(values.len())..((number + 1) * run + 2).min(values.len())
    };
    let mut kept = Vec::with_capacity(count);
    kept.push(values[0]);

    let mut previous = 0;
    for number in 0..count.saturating_sub(2) {
        let (right_x, right_y) = center(values, bucket(number + 1));
        let left_x = previous as f64;
        let left_y = values[previous];

        previous = if left_y.is_nan() || right_y.is_nan() {
            let average = Reducer::Average.reduce(&values[bucket(number)]);
            first_best(bucket(number), |index| -(average - values[index]).abs())
        } else {
            first_best(bucket(number), |index| {
                let area = (left_x - right_x) * (values[index] - left_y)
                    - (left_x - index as f64) * (right_y - left_y);
                // The area of a null is 0.
                area.abs().max(0.0)
            })
        };
        kept.push(values[previous]);
    }

    if count > 1 {
        kept.extend(values.last());
    }
    series.values = kept;
    series.step_ms = series.step_ms.saturating_mul(run as i64);
}

/// The mean index and value of a bucket. As in M3, nulls add nothing but are counted.
fn center(values: &[f64], bucket: std::ops::Range<usize>) -> (f64, f64) {
    let length = bucket.len() as f64;
    bucket
        .map(|index| (index as f64, values[index]))
        .filter(|(_, value)| !value.is_nan())
        .reduce(|sum, point| (sum.0 + point.0, sum.1 + point.1))
        .map_or((f64::NAN, f64::NAN), |(x, y)| (x / length, y / length))
}

/// The first index with the highest score, or the start if no score is a number.
fn first_best(bucket: std::ops::Range<usize>, score: impl Fn(usize) -> f64) -> usize {
    let mut best = (bucket.start, f64::NEG_INFINITY);
    for index in bucket {
        let score = score(index);
        if score > best.1 {
            best = (index, score);
        }
    }
    best.0
}
