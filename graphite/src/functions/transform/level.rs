//! Functions that set values against one level: a constant, or a statistic of their whole series.

use super::shared::{Naming, float_text, map_series, replace};
use crate::call::Call;
use crate::error::Result;
use crate::reduce::{Reducer, percentile};
use crate::series::names::{fixed, general};
use crate::series::{Range, Series, SeriesList};
use std::cmp::Ordering;

/// The shape of `constantLine`: points at the start, the middle and the end of the range.
fn line(name: String, range: Range, value: f64) -> Series {
    Series::new(name, range.start_ms, (range.duration_ms() / 2).max(1), vec![value; 3])
}

pub(super) async fn aggregate_line(call: &Call<'_>) -> Result<SeriesList> {
    let reducer = call.reducer("func")?;
    if !call.is_given("keepStep") {
        let list = call.input().await?;
        let Some(first) = list.series.first() else { return Ok(list) };
        let mut value = reducer.reduce(&first.values);
        let count = Reducer::Count.reduce(&first.values);
        if reducer == Reducer::Stddev && count > 1.0 {
            value *= (count / (count - 1.0)).sqrt();
        }

        let mut line = line(fixed(value), call.range, value);
        line.name = format!("aggregateLine({},{})", first.path_expression, fixed(value));
        return Ok(vec![line].into());
    }

    call.map_input(|series| {
        let value = reducer.reduce(&series.values);
        let text = if value.is_nan() { "None".to_owned() } else { general(value) };
        let name = format!("aggregateLine({}, {text})", series.name);
        if call.boolean("keepStep") {
            series.values.fill(value);
            series.set_name(name);
        } else {
            *series = line(name, call.range, value);
        }
        Ok(())
    })
    .await
}

pub(super) async fn min_max(call: &Call<'_>) -> Result<SeriesList> {
    map_series(call, Naming::new("minMax", ""), |series| {
        let min = Reducer::Min.reduce(&series.values);
        let range = Reducer::Max.reduce(&series.values) - min;
        replace(series, |value| (value - min) / if range == 0.0 { 1.0 } else { range });
    })
    .await
}

pub(super) async fn offset_to_zero(call: &Call<'_>) -> Result<SeriesList> {
    map_series(call, Naming::new(call.name(), ""), |series| {
        let min = Reducer::Min.reduce(&series.values);
        replace(series, |value| value - min);
        series.tags.set(call.name(), float_text(min));
    })
    .await
}

fn percent(call: &Call<'_>) -> Result<f64> {
    let percent = Some(call.float("n")).filter(|percent| (0.0..=100.0).contains(percent));
    percent.ok_or_else(|| call.invalid("n", "a number from 0 to 100"))
}

fn naming(call: &Call<'_>) -> Naming<'static> {
    Naming::new(call.name(), format!(", {}", fixed(call.float("n"))))
}

pub(super) async fn n_percentile(call: &Call<'_>) -> Result<SeriesList> {
    let percent = percent(call)?;
    let mut list = map_series(call, naming(call).float_tag(call.name(), percent), |series| {
        let level = percentile(&series.values, percent, false);
        series.values.fill(level);
    })
    .await?;
    list.series.retain(|series| series.values.first().is_some_and(|level| !level.is_nan()));
    Ok(list)
}

fn remove(series: &mut Series, side: Ordering, level: f64) {
    replace(series, |value| if value.partial_cmp(&level) == Some(side) { f64::NAN } else { value });
}

pub(super) async fn remove_by_percentile(call: &Call<'_>, side: Ordering) -> Result<SeriesList> {
    let percent = percent(call)?;
    map_series(call, naming(call), |series| {
        remove(series, side, percentile(&series.values, percent, false));
    })
    .await
}

pub(super) async fn remove_by_value(call: &Call<'_>, side: Ordering) -> Result<SeriesList> {
    let level = call.float("n");
    map_series(call, naming(call), |series| remove(series, side, level)).await
}
