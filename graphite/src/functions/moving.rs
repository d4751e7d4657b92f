//! Functions over a window that moves along each series.
//!
//! Except for `stdev`, the window ends before its point, and the argument is evaluated over a range
//! that starts one window earlier, so that the first points have full windows.

mod window;

use super::transform::shared::{Naming, interval_ms, replace, rounding};
use crate::call::{Call, Function, Group, Kind, Literal, Param, SERIES_LIST, Value};
use crate::error::{Result, check};
use crate::limits::POINTS;
use crate::reduce::Reducer;
use crate::series::{Series, SeriesList};
use crate::time::MS_MAX;
use m3_metric::quote::quote;
use std::iter::repeat_n;
use window::Window;

/// How often the argument is evaluated to find the step that a number of points refers to. The step
/// can depend on the range, and that of `constantLine` grows with it forever.
const EVALUATIONS_MAX: usize = 3;

const WINDOW_SIZE: Param = Param::required("windowSize", Kind::IntOrInterval);
const X_FILES_FACTOR: Param = Param::optional("xFilesFactor", Kind::Float);

const WINDOWS: &str = "A window given as a duration is rounded down to whole steps, and is \
    rejected if it is shorter than one step. A window given as a number of points uses the \
    longest step among the input series.";

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new(
        "exponentialMovingAverage",
        Group::Calculate,
        "An average in which each new value has the weight 2 / (windowSize + 1). If windowSize is \
         a duration, its number of seconds is used, as in 300 for 5min. The average starts from \
         the plain average of the window before the range.",
        &[SERIES_LIST, WINDOW_SIZE],
        |call| Box::pin(exponential(call)),
    )
    .differs(
        "The first value of the range is left out of the average, so the result has one point \
         less and each later value comes one step earlier. The window size is interpreted as in \
         `movingAverage`.",
    ),
    Function::new(
        "movingAverage",
        Group::Calculate,
        "The average of the window before each point. The window is a number of points or an \
         interval.",
        &[SERIES_LIST, WINDOW_SIZE, X_FILES_FACTOR],
        |call| Box::pin(moving(call, call.name(), Reducer::Average)),
    )
    .differs(WINDOWS),
    Function::new(
        "movingMax",
        Group::Calculate,
        "The maximum of the window before each point. The window is a number of points or an \
         interval.",
        &[SERIES_LIST, WINDOW_SIZE, X_FILES_FACTOR],
        |call| Box::pin(moving(call, call.name(), Reducer::Max)),
    )
    .differs(WINDOWS),
    Function::new(
        "movingMedian",
        Group::Calculate,
        "The median of the window before each point. The window is a number of points or an \
         interval.",
        &[SERIES_LIST, WINDOW_SIZE, X_FILES_FACTOR],
        |call| Box::pin(moving(call, call.name(), Reducer::Median)),
    )
    .differs(
        "The median of an even number of values is the higher of the two in the middle, not their \
         average. The window size is interpreted as in `movingAverage`.",
    ),
    Function::new(
        "movingMin",
        Group::Calculate,
        "The minimum of the window before each point. The window is a number of points or an \
         interval.",
        &[SERIES_LIST, WINDOW_SIZE, X_FILES_FACTOR],
        |call| Box::pin(moving(call, call.name(), Reducer::Min)),
    )
    .differs(WINDOWS),
    Function::new(
        "movingSum",
        Group::Calculate,
        "The sum of the window before each point. The window is a number of points or an \
         interval.",
        &[SERIES_LIST, WINDOW_SIZE, X_FILES_FACTOR],
        |call| Box::pin(moving(call, call.name(), Reducer::Sum)),
    )
    .differs(WINDOWS),
    Function::new(
        "movingWindow",
        Group::Calculate,
        "An aggregate of the window before each point. The window is a number of points or an \
         interval.",
        &[
            SERIES_LIST,
            WINDOW_SIZE,
            Param::optional("func", Kind::AggFunc).default(Literal::Text("average")),
            X_FILES_FACTOR,
        ],
        |call| Box::pin(moving_window(call)),
    )
    .differs(
        "The aggregation `stddev` is rejected; use the function `stdev`. With `avg`, the name \
         shows `movingAverage`. The median is computed as in `movingMedian`, and the window size \
         is interpreted as in `movingAverage`.",
    ),
    Function::new(
        "stdev",
        Group::Calculate,
        "The standard deviation over a moving window of `points` points that ends with the \
         current one. It is null where the share of non-null points in the window is below \
         `windowTolerance`.",
        &[
            SERIES_LIST,
            Param::required("points", Kind::Integer),
            Param::optional("windowTolerance", Kind::Float).default(Literal::Number(0.1)),
        ],
        |call| Box::pin(stdev(call)),
    )
    .differs(
        "The name shows `stddev` instead of `stdev`. Large or nearly equal values give an \
         accurate result, where graphite-web and M3 give rounding errors or null.",
    ),
];

/// The argument `windowSize`.
#[derive(Clone, Copy)]
enum Size {
    Points(i64),
    Milliseconds(i64),
}

impl Size {
    fn new(call: &Call<'_>) -> Result<Self> {
        let size = match call.value("windowSize") {
            Value::Number(points) => Self::Points(*points as i64),
            _ => Self::Milliseconds(interval_ms(call, "windowSize")?.abs()),
        };
        match size {
            Self::Points(..=0) | Self::Milliseconds(0) => {
                Err(call.invalid("windowSize", "a positive number of points or interval"))
            }
            Self::Points(points) => check(&POINTS, points as usize).map(|()| size),
            Self::Milliseconds(_) => Ok(size),
        }
    }

    fn ms(self, step_ms: i64) -> i64 {
        match self {
            Self::Points(points) => points.saturating_mul(step_ms).min(MS_MAX),
            Self::Milliseconds(ms) => ms,
        }
    }

    fn naming<'a>(self, call: &Call<'_>, function: &'a str) -> Naming<'a> {
        let text = call.text("windowSize");
        match self {
            Self::Points(points) => {
                Naming::new(function, format!(",{points}")).tag(function, points)
            }
            Self::Milliseconds(_) => {
                Naming::new(function, format!(",{}", quote(text))).tag(function, text)
            }
        }
    }
}

/// Evaluates `seriesList` over the query's range, extended back by one moving window. Also returns
/// the window's length in milliseconds.
///
/// A window that is given in points depends on the step of the series, which is known only after
/// the evaluation. So the step of storage is assumed, and the evaluation is repeated if that was
/// wrong.
async fn extended_input(call: &Call<'_>, size: Size) -> Result<(SeriesList, i64)> {
    let mut window_ms = size.ms(call.step_ms(call.range)?);
    window_ms = size.ms(call.step_ms(call.range.extended(window_ms))?);

    let mut evaluations = 0;
    loop {
        let mut list = call.series_over("seriesList", call.range.extended(window_ms)).await?;
        evaluations += 1;

        let Some(step_ms) = list.series.iter().map(|series| series.step_ms).max() else {
            return Ok((list, window_ms));
        };
        if size.ms(step_ms) != window_ms && evaluations < EVALUATIONS_MAX {
            window_ms = size.ms(step_ms);
            continue;
        }

        window_ms = size.ms(step_ms);
        if window_ms < step_ms {
            let expected = format!("at least the step of the series, {}s", step_ms as f64 / 1e3);
            return Err(call.invalid("windowSize", expected));
        }

        // As in M3, a series that does not reach beyond its first window is dropped.
        list.series.retain(|series| series.values.len() > window_points(series, window_ms));
        return Ok((list, window_ms));
    }
}

fn window_points(series: &Series, window_ms: i64) -> usize {
    (window_ms / series.step_ms) as usize
}

async fn moving(call: &Call<'_>, function: &str, reducer: Reducer) -> Result<SeriesList> {
    let size = Size::new(call)?;
    let naming = size.naming(call, function);
    let factor = call.x_files_factor("xFilesFactor");
    let (mut list, window_ms) = extended_input(call, size).await?;
    let mut reserved_bytes = 0;
    for series in &mut list.series {
        let points = window_points(series, window_ms);
        let factor = factor.unwrap_or(series.x_files_factor);
        series.start_ms = series.time_ms(points);
        // Each result covers the points before it, without its own. So the last value is in no
        // window.
        series.values.pop();
        let window = Window { points, reducer, total: points, factor };
        window.slide(call, &mut series.values, &mut reserved_bytes).await?;
    }

    name_all(call, list, &naming).await
}

async fn name_all(call: &Call<'_>, list: SeriesList, naming: &Naming<'_>) -> Result<SeriesList> {
    call.map(list, |series| {
        naming.apply(series);
        Ok(())
    })
    .await
}

async fn moving_window(call: &Call<'_>) -> Result<SeriesList> {
    let reducer = match call.reducer("func")? {
        Reducer::Stddev => {
            return Err(call.invalid("func", "another aggregation, or the function stdev"));
        }
        // graphite-web removes the nulls of a window first.
        Reducer::AverageZero => Reducer::Average,
        reducer => reducer,
    };

    let name = Some(call.text("func")).filter(|name| *name != "avg").unwrap_or("average");
    let mut function = format!("moving{}", name.to_ascii_lowercase());
    function["moving".len()..][..1].make_ascii_uppercase();
    moving(call, &function, reducer).await
}

async fn exponential(call: &Call<'_>) -> Result<SeriesList> {
    let size = Size::new(call)?;
    let naming = size.naming(call, call.name());
    let round = rounding(6);
    let weight = match size {
        Size::Points(points) => 2.0 / (points + 1) as f64,
        Size::Milliseconds(ms) => 2.0 / (ms / 1_000 + 1) as f64,
    };
    let (list, window_ms) = extended_input(call, size).await?;

    call.map(list, |series| {
        let points = window_points(series, window_ms);
        let first = Reducer::Average.reduce(&series.values[..points]);
        let mut average = if first.is_nan() { 0.0 } else { first };
        let first = round(average);
        series.start_ms = series.time_ms(points);
        series.values.drain(..points);

        // As in M3, the first result is the average of the initial window. The input value at that
        // position is ignored, and does not enter the moving average.
        series.values[0] = f64::NAN;
        replace(series, |value| {
            if value.is_nan() {
                return value;
            }
            average = weight * value + (1.0 - weight) * average;
            round(average)
        });

        series.values[0] = first;
        naming.apply(series);
        Ok(())
    })
    .await
}

async fn stdev(call: &Call<'_>) -> Result<SeriesList> {
    let total = usize::try_from(call.integer("points")).ok().filter(|points| *points > 0);
    let total = total.ok_or_else(|| call.invalid("points", "a positive number of points"))?;
    let factor = call.float("windowTolerance");
    let mut list = call.input().await?;
    let mut reserved_bytes = 0;
    for series in list.series.iter_mut().filter(|series| !series.values.is_empty()) {
        let points = total.min(series.values.len());
        series.values.splice(..0, repeat_n(f64::NAN, points - 1));
        let window = Window { points, reducer: Reducer::Stddev, total, factor };
        window.slide(call, &mut series.values, &mut reserved_bytes).await?;
    }

    name_all(call, list, &Naming::new("stddev", format!(",{total}")).tag("stdev", total)).await
}

#[cfg(test)]
mod tests;
