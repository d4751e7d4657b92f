//! Functions that change the step of each series, or choose how its values are merged.

use super::transform::shared::{Naming, float_text, positive_interval_ms};
use crate::call::{Call, Function, Group, Kind, Literal, Param, SERIES_LIST, Value};
use crate::consolidate::to_max_points;
use crate::error::Result;
use crate::reduce::{Reducer, meets_factor};
use crate::series::{Grid, Range, Series, SeriesList};
use crate::time::Unit;
use m3_metric::quote::quote;

const FUNC: Param = Param::optional("func", Kind::AggFunc).default(Literal::Text("sum"));
const INTERVAL: Param = Param::required("intervalString", Kind::Interval);

const CONSOLIDATIONS: &[&str] =
    &["sum", "average", "avg", "avg_zero", "min", "max", "first", "last"];
const CONSOLIDATES_AT_ONCE: &str = "The points are merged for `maxDataPoints` at this call, \
    starting at the first point, so enclosing functions see the merged points. The name of \
    an aggregate of the result does not show this call.";

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new(
        "compressPeriodicGaps",
        Group::Transform,
        "Removes the nulls from a series that has a value only every few steps, by lengthening \
         its step. The new step is the distance between the first three values, if they are \
         evenly spaced.",
        &[SERIES_LIST],
        |call| Box::pin(compress_periodic_gaps(call)),
    )
    .differs(
        "A point with the value 0 counts as a value. graphite-web takes it for a gap when it \
         works out the step of the series.",
    ),
    Function::new(
        "consolidateBy",
        Group::Special,
        "If a series has more points than the request's parameter maxDataPoints, merges \
         neighboring points by `consolidationFunc`.",
        &[SERIES_LIST, Param::required("consolidationFunc", Kind::String).options(CONSOLIDATIONS)],
        |call| Box::pin(consolidate_by(call, call.text("consolidationFunc"))),
    )
    .differs(CONSOLIDATES_AT_ONCE),
    Function::new(
        "cumulative",
        Group::Special,
        "The same as consolidateBy with 'sum'.",
        &[SERIES_LIST],
        |call| Box::pin(consolidate_by(call, "sum")),
    )
    .differs(CONSOLIDATES_AT_ONCE),
    Function::new(
        "hitcount",
        Group::Transform,
        "Converts rates per second to totals per interval. The intervals are counted back from \
         the end of the series. `alignToInterval` moves the start of the range back to a whole \
         day, hour or minute: the largest of them that fits into the interval.",
        &[
            SERIES_LIST,
            INTERVAL,
            Param::optional("alignToInterval", Kind::Boolean).default(Literal::Bool(false)),
        ],
        |call| Box::pin(hitcount(call)),
    )
    .differs(
        "With `alignToInterval`, the intervals are still counted back from the end of the series, \
         and the name does not show the argument.",
    ),
    Function::new(
        "setXFilesFactor",
        Group::Special,
        "Sets the default `xFilesFactor` for aggregations of these series, and of all series that \
         the request evaluates later, such as those of its later targets.",
        &[SERIES_LIST, Param::required("xFilesFactor", Kind::Float)],
        |call| Box::pin(set_x_files_factor(call)),
    )
    .aliases(&["xFilesFactor"]),
    Function::new(
        "smartSummarize",
        Group::Transform,
        "Aggregates the values of each interval, counted from the start of the range. alignTo \
         extends the range back to the start of a unit, such as 'days', 'months', or 'weeks7' \
         for Sunday.",
        &[SERIES_LIST, INTERVAL, FUNC, Param::optional("alignTo", Kind::Any)],
        |call| Box::pin(smart_summarize(call)),
    )
    .differs(
        "The aggregation `multiply` skips nulls. The name of an aggregate of the result shows \
         this call as `summarize`.",
    ),
    Function::new(
        "summarize",
        Group::Transform,
        "Aggregates the values of each interval. Intervals begin at multiples of their length in \
         Unix time, such as full hours, or with `alignToFrom` at the start of the series.",
        &[
            SERIES_LIST,
            INTERVAL,
            FUNC,
            Param::optional("alignToFrom", Kind::Boolean).default(Literal::Bool(false)),
        ],
        |call| Box::pin(summarize(call)),
    )
    .differs("The aggregation `multiply` skips nulls."),
];

/// How many intervals it takes to cover `ms`. It is 0 if that is negative.
fn intervals(ms: i64, interval_ms: i64) -> i64 {
    (ms.max(0) as u64).div_ceil(interval_ms as u64) as i64
}

/// Gives `series` the times of `grid`. Each step gets the aggregate of the points within it.
fn regroup(call: &Call<'_>, series: &mut Series, grid: Grid, reducer: Reducer) -> Result<()> {
    let first_point = |step: usize| {
        let offset_ms = grid.time_ms(step).saturating_sub(series.start_ms);
        series.values.len().min(intervals(offset_ms, series.step_ms) as usize)
    };
    let factor = series.x_files_factor;
    let total = (grid.step_ms / series.step_ms).max(1) as usize;
    let mut results = call.nulls(grid.count)?;
    let mut start = first_point(0);

    for (step, result) in results.iter_mut().enumerate() {
        let values = &series.values[start..first_point(step + 1)];
        start += values.len();
        let present = || values.iter().filter(|value| !value.is_nan()).count();
        if factor == 0.0 || meets_factor(present(), total, factor) {
            *result = reducer.reduce(values);
        }
    }

    series.start_ms = grid.start_ms;
    series.step_ms = grid.step_ms;
    series.values = results;
    Ok(())
}

/// The steps that cover `series` from `start_ms` on, and at least one.
fn grid_from(start_ms: i64, series: &Series, step_ms: i64) -> Result<Grid> {
    Grid::new(
        start_ms,
        step_ms,
        intervals(series.end_ms().saturating_sub(start_ms), step_ms).max(1),
    )
}

/// The arguments that `summarize` and `smartSummarize` share.
struct Summary<'a> {
    interval: &'a str,
    interval_ms: i64,
    func: &'a str,
    reducer: Reducer,
}

impl<'a> Summary<'a> {
    fn new(call: &'a Call<'_>) -> Result<Self> {
        let (func, reducer) = match call.text("func") {
            "" => ("sum", Reducer::Sum),
            func => (func, call.reducer("func")?),
        };
        let interval_ms = positive_interval_ms(call, "intervalString")?;
        Ok(Self { interval: call.text("intervalString"), interval_ms, func, reducer })
    }

    fn naming(&self, tags: [&'static str; 2], is_from_start: bool) -> Naming<'static> {
        let flag = if is_from_start { ", true" } else { "" };
        Naming::new("summarize", format!(", {}, {}{flag}", quote(self.interval), quote(self.func)))
            .tag(tags[0], self.interval)
            .tag(tags[1], self.func)
    }
}

async fn summarize(call: &Call<'_>) -> Result<SeriesList> {
    let summary @ Summary { interval_ms, reducer, .. } = Summary::new(call)?;
    let is_from_start = call.boolean("alignToFrom");
    let naming = summary.naming(["summarize", "summarizeFunction"], is_from_start);

    call.map_input(|series| {
        let grid = if is_from_start {
            grid_from(series.start_ms, series, interval_ms)?
        } else {
            // A series that ends on a boundary gets one more, empty interval.
            let start_ms = series.start_ms.saturating_sub(series.start_ms.rem_euclid(interval_ms));
            let count = series.end_ms().saturating_sub(start_ms) / interval_ms + 1;
            Grid::new(start_ms, interval_ms, count)?
        };
        regroup(call, series, grid, reducer)?;
        naming.apply(series);
        Ok(())
    })
    .await
}

/// The start of the range, moved back as the argument `alignTo` says.
fn aligned_start_ms(call: &Call<'_>) -> Result<i64> {
    let zone = &call.request().zone;
    let start_ms = call.range.start_ms;
    let text = call.text("alignTo");
    // In older versions of graphite-web this parameter was a boolean, which it now ignores. Query
    // editors send it as a string, so ignore `"true"` and `"false"` too.
    let is_boolean = ["true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_boolean || matches!(call.value("alignTo"), Value::None | Value::Bool(_)) {
        return Ok(start_ms);
    }

    let unit = Unit::parse(text.trim_start_matches(|digit: char| digit.is_ascii_digit()));
    match (unit, text.as_bytes().last()) {
        (Some(Unit::Week), Some(day @ b'0'..=b'7')) => Ok(zone.start_of_week(start_ms, day - b'0')),
        (Some(unit), _) => Ok(zone.start_of(start_ms, unit)),
        (None, _) => Err(call.invalid(
            "alignTo",
            "one of 'years', 'months', 'weeks', 'days', 'hours', 'minutes', 'seconds'",
        )),
    }
}

async fn smart_summarize(call: &Call<'_>) -> Result<SeriesList> {
    let summary @ Summary { interval_ms, reducer, .. } = Summary::new(call)?;
    let naming = summary.naming(["smartSummarize", "smartSummarizeFunction"], true);
    let range = Range { start_ms: aligned_start_ms(call)?, ..call.range };
    call.map(call.series_over("seriesList", range).await?, |series| {
        regroup(call, series, grid_from(series.start_ms, series, interval_ms)?, reducer)?;
        naming.apply(series);
        // As in M3, derive the name from the one that `summarize` would give. The path expression
        // keeps the unedited `summarize` form.
        series.name = series.name.replacen("summarize", call.name(), 1).replacen(", true", "", 1);
        Ok(())
    })
    .await
}

async fn hitcount(call: &Call<'_>) -> Result<SeriesList> {
    let interval = call.text("intervalString");
    let interval_ms = positive_interval_ms(call, "intervalString")?;
    let naming =
        Naming::new("hitcount", format!(", {}", quote(interval))).tag("hitcount", interval);
    let mut range = call.range;
    let unit = [Unit::Day, Unit::Hour, Unit::Minute].into_iter().find(|it| it.ms() <= interval_ms);
    if let Some(unit) = unit.filter(|_| call.boolean("alignToInterval")) {
        range.start_ms = call.request().zone.start_of(range.start_ms, unit);
    }

    call.map(call.series_over("seriesList", range).await?, |series| {
        let duration_ms = series.step_ms.saturating_mul(series.values.len() as i64);
        let mut totals = call.nulls(intervals(duration_ms, interval_ms) as usize)?;

        // The first interval starts early, so that the last one ends with the series.
        let lead_ms = (-duration_ms).rem_euclid(interval_ms);
        let mut index = 0;
        let mut room_ms = interval_ms - lead_ms;

        for rate in &series.values {
            let mut rest_ms = series.step_ms;
            while let Some(total) = totals.get_mut(index).filter(|_| rest_ms > 0) {
                let part_ms = rest_ms.min(room_ms);
                if !rate.is_nan() {
                    let hits = rate * (part_ms as f64 / 1_000.0);
                    *total = if total.is_nan() { hits } else { *total + hits };
                }

                rest_ms -= part_ms;
                room_ms -= part_ms;
                if room_ms == 0 {
                    index += 1;
                    room_ms = interval_ms;
                }
            }
        }

        series.start_ms = series.start_ms.saturating_sub(lead_ms);
        series.step_ms = interval_ms;
        series.values = totals;
        naming.apply(series);
        Ok(())
    })
    .await
}

/// Detects values that recur at a fixed distance, with nulls in between. Returns the index of the
/// first non-null value and its distance to the second. `None` unless a third follows at the same
/// distance, with nulls on both sides.
fn period(values: &[f64]) -> Option<(usize, usize)> {
    let mut present = (0..values.len()).filter(|index| !values[*index].is_nan());
    let first = present.next()?;
    let second = present.next()?;
    let distance = second - first;
    let third = 2 * second - first;
    let &[before, value, after] = values.get(third - 1..third + 2)? else { return None };
    (before.is_nan() && !value.is_nan() && after.is_nan()).then_some((first, distance))
}

async fn compress_periodic_gaps(call: &Call<'_>) -> Result<SeriesList> {
    let naming = Naming::new(call.name(), "");
    call.map_input(|series| {
        if let Some((first, distance)) = period(&series.values) {
            let step_ms = series.step_ms.saturating_mul(distance as i64);
            let grid = grid_from(series.time_ms(first), series, step_ms)?;
            regroup(call, series, grid, Reducer::Last)?;
        }
        naming.apply(series);
        Ok(())
    })
    .await
}

async fn consolidate_by(call: &Call<'_>, func: &str) -> Result<SeriesList> {
    let reducer = Reducer::parse(func).expect("each option names a reducer");
    let naming = Naming::new("consolidateBy", format!(",\"{func}\"")).tag("consolidateBy", func);
    call.map_input(|series| {
        if let Some(max) = call.request().max_data_points {
            to_max_points(series, max, reducer);
        }
        naming.rename(series);
        Ok(())
    })
    .await
}

async fn set_x_files_factor(call: &Call<'_>) -> Result<SeriesList> {
    let factor = call.float("xFilesFactor");
    let list = call.map_input(|series| {
        series.x_files_factor = factor;
        series.tags.set("xFilesFactor", float_text(factor));
        Ok(())
    });
    let list = list.await?;
    call.set_default_x_files_factor(factor);
    Ok(list)
}

#[cfg(test)]
mod tests;
