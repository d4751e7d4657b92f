//! The functions that combine series two at a time: quotients, percentages and weights.

use super::method::{Aggregation, Method};
use crate::call::{Call, Grouping, Members, Value};
use crate::consolidate::{common_grid, resample};
use crate::error::Result;
use crate::reduce::Reducer;
use crate::series::names::fixed;
use crate::series::{Series, SeriesList};
use m3_metric::slices;

/// A new series from the values of two, at their common step.
async fn zip(
    call: &Call<'_>,
    name: String,
    left: &Series,
    right: &Series,
    operation: impl Fn(f64, f64) -> f64,
) -> Result<Series> {
    let grid = common_grid([left.grid(), right.grid()].into_iter())?;
    call.work(left.values.len() + right.values.len()).await?;
    let left = resample(call, left, grid)?;
    let right = resample(call, right, grid)?;
    let values = left.iter().zip(right.iter()).map(|(&a, &b)| operation(a, b)).collect();
    let mut result = Series::new(name, grid.start_ms, grid.step_ms, values);
    result.x_files_factor = call.default_x_files_factor();
    call.admit(&result).await?;
    Ok(result)
}

fn quotient(dividend: f64, divisor: f64) -> f64 {
    if divisor == 0.0 { f64::NAN } else { dividend / divisor }
}

async fn divide(call: &Call<'_>, dividend: &Series, divisor: &Series) -> Result<Series> {
    let name = format!("divideSeries({},{})", dividend.name, divisor.name);
    zip(call, name, dividend, divisor, quotient).await
}

/// `all` is not empty.
async fn sum_of(call: &Call<'_>, all: &[Series]) -> Result<Series> {
    let method = Method::Reduce(Reducer::Sum);
    let sum = Aggregation { method, prefix: "sum", tag: None, x_files_factor: Some(0.0) };
    sum.combine(call, all).await
}

pub(super) async fn divide_series(call: &Call<'_>) -> Result<SeriesList> {
    let mut list = call.input().await?;
    let divisors = call.series("divisorSeries").await?.series;

    match &divisors[..] {
        [divisor] => {
            for series in &mut list.series {
                let result = divide(call, series, divisor).await?;
                call.discard(std::mem::replace(series, result));
            }
        }
        [_, ..] if !list.series.is_empty() => {
            let found = format!("{} series", divisors.len());
            let expected = "one series; divideSeriesLists divides lists";
            return Err(call.invalid_as("divisorSeries", found, expected));
        }
        _ => list.series.clear(),
    }
    Ok(list)
}

/// The first parameter and `second`, which must have equally many series.
async fn equal_lists(call: &Call<'_>, second: &str) -> Result<(SeriesList, SeriesList)> {
    let left = call.input().await?;
    let right = call.series(second).await?;
    if left.series.len() != right.series.len() {
        let expected = format!("{} series, as in the first list", left.series.len());
        return Err(call.invalid_as(second, format!("{} series", right.series.len()), expected));
    }
    Ok((left, right))
}

pub(super) async fn divide_series_lists(call: &Call<'_>) -> Result<SeriesList> {
    let (mut list, mut divisors) = equal_lists(call, "divisorSeriesList").await?;
    call.in_slices(list.sort_by_name_unless_sorted()).await?;
    call.in_slices(divisors.sort_by_name_unless_sorted()).await?;
    for (series, divisor) in list.series.iter_mut().zip(&divisors.series) {
        let result = divide(call, series, divisor).await?;
        call.discard(std::mem::replace(series, result));
    }
    Ok(SeriesList { is_sorted: true, ..list })
}

/// `name` is the aggregation of a function that has no parameter for it.
pub(super) async fn aggregate_series_lists(
    call: &Call<'_>,
    name: Option<&str>,
) -> Result<SeriesList> {
    let named = Aggregation::of_graphite_web(name.unwrap_or_else(|| call.text("func")));
    let mut aggregation = named.ok_or_else(|| call.unknown_aggregation("func"))?;
    if name.is_none() {
        aggregation.x_files_factor = call.x_files_factor("xFilesFactor");
    }

    let (left, right) = equal_lists(call, "seriesListSecondPos").await?;
    let mut results = SeriesList { series: Vec::new(), is_sorted: left.is_sorted };
    for (left, right) in left.series.into_iter().zip(right.series) {
        let name = format!("{}Series({},{})", aggregation.prefix, left.name, right.name);
        let result = aggregation.apply(call, Members::Series(vec![left, right])).await?;
        results.series.push(Series { name, ..result });
    }

    Ok(results)
}

async fn percentage(call: &Call<'_>, part: Series, total: &Series) -> Result<Series> {
    let name = format!("asPercent({},{})", part.name, total.name);
    let result = zip(call, name, &part, total, |a, b| quotient(a, b) * 100.0).await?;
    call.discard(part);
    Ok(result)
}

pub(super) async fn as_percent(call: &Call<'_>) -> Result<SeriesList> {
    let nodes = call.nodes("nodes");
    match call.value("total") {
        Value::None | Value::Series(_) if nodes.is_empty() => {}
        Value::None | Value::Series(_) => return as_percent_by(call, &Grouping::By(nodes)).await,
        &Value::Number(total) if nodes.is_empty() => return as_percent_of(call, total).await,
        _ => return Err(call.invalid("total", "series, None, or a number if there are no nodes")),
    }

    let mut parts = call.input().await?.series;
    if parts.is_empty() {
        return Ok(SeriesList::default());
    }

    let mut totals = call.series("total").await?.series;
    if !call.is_given("total") {
        totals.push(sum_of(call, &parts).await?);
    } else if totals.len() == 1 || totals.len() == parts.len() {
        call.in_slices(slices::sort_by(&mut parts, |a, b| a.name.cmp(&b.name))).await?;
        call.in_slices(slices::sort_by(&mut totals, |a, b| a.name.cmp(&b.name))).await?;
    } else {
        let expected = format!("one series, or as many as in the first list ({})", parts.len());
        return Err(call.invalid_as("total", format!("{} series", totals.len()), expected));
    }

    let mut results = Vec::with_capacity(parts.len());
    for (part, total) in parts.into_iter().zip(totals.iter().cycle()) {
        results.push(percentage(call, part, total).await?);
    }

    Ok(results.into())
}

async fn as_percent_of(call: &Call<'_>, total: f64) -> Result<SeriesList> {
    let list = call.map_input(|series| {
        let mut values = std::mem::take(&mut series.values);
        values.iter_mut().for_each(|value| *value = quotient(*value, total) * 100.0);
        let name = format!("asPercent({},{})", series.name, fixed(total));
        *series = Series::new(name, series.start_ms, series.step_ms, values);
        series.x_files_factor = call.default_x_files_factor();
        Ok(())
    });
    Ok(list.await?.series.into())
}

/// Each series as a share of the total with its key. What has no counterpart is all null.
async fn as_percent_by(call: &Call<'_>, grouping: &Grouping) -> Result<SeriesList> {
    let mut parts = call.group(call.input().await?, grouping).await?;
    if parts.is_empty() {
        return Ok(SeriesList::default());
    }

    let totals = call.group(call.series("total").await?, grouping).await?;
    for key in totals.keys() {
        parts.entry(key.clone()).or_default();
    }

    let missing = |name: String, mut series: Series| {
        series.values.fill(f64::NAN);
        Series::new(name, series.start_ms, series.step_ms, series.values)
    };
    let mut results = Vec::new();

    for (key, parts) in parts {
        let total = match if call.is_given("total") { totals.get(&key) } else { Some(&parts) } {
            None => {
                let lone =
                    |part: Series| missing(format!("asPercent({},MISSING)", part.name), part);
                results.extend(parts.into_iter().map(lone));
                continue;
            }
            Some(all) => {
                let total = sum_of(call, all).await?;
                if let [only] = &all[..] {
                    Series { name: only.name.clone(), ..total }
                } else {
                    total
                }
            }
        };

        if parts.is_empty() {
            results.push(missing(format!("asPercent(MISSING,{})", total.name), total));
            continue;
        }

        for part in parts {
            results.push(percentage(call, part, &total).await?);
        }
    }

    Ok(results.into())
}

pub(super) async fn weighted_average(call: &Call<'_>) -> Result<SeriesList> {
    let grouping = Grouping::By(call.nodes("nodes"));
    let values = call.group(call.input().await?, &grouping).await?;
    let mut weights = call.group(call.series("seriesListWeight").await?, &grouping).await?;
    let mut products = Vec::new();
    let mut used = Vec::new();
    for (key, mut values) in values {
        // Of several series with one key, the last counts.
        let weight = weights.remove(&key).and_then(|mut weights| weights.pop());
        if let (Some(value), Some(weight)) = (values.pop(), weight) {
            products.push(zip(call, key, &value, &weight, |a, b| a * b).await?);
            used.push(weight);
        }
    }

    if products.is_empty() {
        return Ok(SeriesList::default());
    }

    let products = sum_of(call, &products).await?;
    let weights = sum_of(call, &used).await?;
    let mut result = divide(call, &products, &weights).await?;
    result.name = "weightedAverage".to_owned();
    result.tags.set("name", &result.name);
    Ok(vec![result].into())
}
