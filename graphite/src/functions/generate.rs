//! The functions that make a series without reading any.

use crate::call::{Call, Function, Group, Kind, Literal, Param, Value};
use crate::error::Result;
use crate::series::names::fixed;
use crate::series::{Grid, Series, SeriesList};
use crate::time::{MS_MAX, parse_time};
use foldhash::quality::FixedState;
use m3_metric::quote::quote;
use std::hash::BuildHasher;

const SECOND_MS: i64 = 1_000;
const MINUTE_MS: i64 = 60_000;

/// How many values are computed between two chances to yield, and the work of each in points.
const VALUES_PER_CHUNK: usize = 10_000;
const WORK_PER_VALUE: usize = 10;

const NAME: Param = Param::required("name", Kind::String);
const STEP: Param = Param::optional("step", Kind::Integer).default(Literal::Number(60.0));
const VALUE: Param = Param::required("value", Kind::Float);
const LABEL: Param = Param::optional("label", Kind::String);
const COLOR: Param = Param::optional("color", Kind::String);

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new(
        "constantLine",
        Group::Special,
        "Returns a series with `value` at the start, the middle and the end of the range.",
        &[VALUE],
        |call| Box::pin(constant_line(call, "")),
    )
    .differs("The name and the path expression are the value with three decimals."),
    Function::new(
        "events",
        Group::Special,
        "Returns a series of nulls, one for each second. It exists for dashboards that count \
         Graphite's events, which m3ring does not store.",
        &[Param::required("tags", Kind::String).multiple()],
        |call| Box::pin(events(call)),
    )
    .differs("Returns no values, because m3ring stores no events."),
    Function::new(
        "identity",
        Group::Calculate,
        "Returns a series whose values are their own Unix times, one for each whole minute of the \
         range.",
        &[NAME],
        |call| Box::pin(identity(call)),
    )
    .differs("If the range ends within a minute, that last minute has no point."),
    Function::new(
        "randomWalkFunction",
        Group::Special,
        "Returns random values between -0.5 and 0.5, one every `step` seconds.",
        &[NAME, STEP],
        |call| Box::pin(random(call)),
    )
    .aliases(&["randomWalk"])
    .differs("Each value is an independent random number, not a running sum of random numbers."),
    Function::new(
        "sinFunction",
        Group::Transform,
        "Returns `amplitude` times the sine of the Unix time, every `step` seconds.",
        &[NAME, Param::optional("amplitude", Kind::Float).default(Literal::Number(1.0)), STEP],
        |call| {
            let amplitude = call.float("amplitude");
            Box::pin(of_time(call, move |seconds| seconds.sin() * amplitude))
        },
    )
    .aliases(&["sin"]),
    Function::new(
        "threshold",
        Group::Graph,
        "Returns a constant line at `value`, named `label`. `color` has no effect.",
        &[VALUE, LABEL, COLOR],
        |call| Box::pin(constant_line(call, call.text("label"))),
    )
    .differs("Without a label, the name is the value with three decimals."),
    Function::new(
        "timeFunction",
        Group::Transform,
        "Returns a series whose values are their own Unix times, one every `step` seconds.",
        &[NAME, STEP],
        |call| Box::pin(of_time(call, |seconds| seconds)),
    )
    .aliases(&["time"]),
    Function::new(
        "verticalLine",
        Group::Graph,
        "Returns a series named `label` with the value 1 at the time `ts` and a second later. The \
         time must be in the range. `color` has no effect.",
        &[Param::required("ts", Kind::Date), LABEL, COLOR],
        |call| Box::pin(vertical_line(call)),
    )
    .differs("Without a label, the name is empty instead of null."),
];

/// A series whose values are a function of the Unix time in whole seconds.
async fn generate(
    call: &Call<'_>,
    name: &str,
    grid: Grid,
    value: impl Fn(f64) -> f64,
) -> Result<Series> {
    let mut values = call.nulls(grid.count)?;
    for (chunk, first) in values.chunks_mut(VALUES_PER_CHUNK).zip((0..).step_by(VALUES_PER_CHUNK)) {
        call.work(chunk.len() * WORK_PER_VALUE).await?;
        for (slot, step) in chunk.iter_mut().zip(first..) {
            *slot = value(grid.time_ms(step).div_euclid(SECOND_MS) as f64);
        }
    }
    let series = Series::new(name, grid.start_ms, grid.step_ms, values);
    Ok(Series { x_files_factor: call.default_x_files_factor(), ..series })
}

fn whole_seconds(ms: i64) -> i64 {
    ms.saturating_sub(ms.rem_euclid(SECOND_MS))
}

async fn constant_line(call: &Call<'_>, label: &str) -> Result<SeriesList> {
    let value = call.float("value");
    let grid = Grid::new(call.range.start_ms, (call.range.duration_ms() / 2).max(1), 3)?;
    let mut series = generate(call, &fixed(value), grid, |_| value).await?;
    if !label.is_empty() {
        series.name = label.to_owned();
    }
    Ok(vec![series].into())
}

async fn events(call: &Call<'_>) -> Result<SeriesList> {
    let tags: Vec<&str> = call.values("tags").iter().map(Value::text).collect();
    let name = format!("events(\"{}\")", tags.join("\", \""));
    let count = call.range.duration_ms() / SECOND_MS;
    let grid = Grid::new(whole_seconds(call.range.start_ms), SECOND_MS, count)?;
    let series = generate(call, &name, grid, |_| f64::NAN).await?;
    Ok(vec![series].into())
}

async fn identity(call: &Call<'_>) -> Result<SeriesList> {
    let grid = Grid::new(call.range.start_ms, MINUTE_MS, call.range.duration_ms() / MINUTE_MS)?;
    let series = generate(call, call.text("name"), grid, |seconds| seconds).await?;
    let path_expression = format!("identity({})", quote(&series.name)).into();
    Ok(vec![Series { path_expression, ..series }].into())
}

async fn of_time(call: &Call<'_>, value: impl Fn(f64) -> f64) -> Result<SeriesList> {
    let step_ms = call.integer("step").saturating_mul(SECOND_MS);
    if !(1..=MS_MAX).contains(&step_ms) {
        return Err(call.invalid("step", format!("from 1 to {} seconds", MS_MAX / SECOND_MS)));
    }
    let count = (call.range.duration_ms().max(1) - 1) / step_ms + 1;
    let grid = Grid::new(whole_seconds(call.range.start_ms), step_ms, count)?;
    Ok(vec![generate(call, call.text("name"), grid, value).await?].into())
}

async fn random(call: &Call<'_>) -> Result<SeriesList> {
    // The name is part of the seed, so that two series of one request differ.
    let seed = FixedState::with_seed(call.request().seed).hash_one(call.text("name"));
    let hasher = FixedState::with_seed(seed);
    let fraction = |bits: u64| (bits >> 11) as f64 / (1_u64 << 53) as f64;
    of_time(call, |seconds| fraction(hasher.hash_one(seconds as i64)) - 0.5).await
}

async fn vertical_line(call: &Call<'_>) -> Result<SeriesList> {
    let request = call.request();
    let time_ms = parse_time(call.text("ts"), request.now_ms, &request.zone)?;
    if !(whole_seconds(call.range.start_ms)..=call.range.end_ms).contains(&time_ms) {
        return Err(call.invalid("ts", "a time between from and until"));
    }
    let grid = Grid::new(whole_seconds(time_ms), SECOND_MS, 2)?;
    Ok(vec![generate(call, call.text("label"), grid, |_| 1.0).await?].into())
}

#[cfg(test)]
mod tests;
