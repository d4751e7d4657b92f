//! The functions that keep or drop whole series, by their values or their names.

use super::alias::NamePattern;
use crate::call::{Call, Function, Group, Kind, Literal, Param, SERIES_LIST};
use crate::error::{Result, check};
use crate::limits::NAME_BYTES;
use crate::reduce::{Reducer, meets_factor, percentile};
use crate::series::{Series, SeriesList};
use foldhash::HashSet;
use m3_metric::go_regex::Captures;
use std::sync::Arc;

const THRESHOLD: &[Param] = &[SERIES_LIST, Param::required("n", Kind::Float)];
const PATTERN: &[Param] = &[SERIES_LIST, Param::required("pattern", Kind::String)];

const STRICTLY_BELOW: &str = "Drops series that are exactly at `n`, and series without values.";
const RE2: &str = "The pattern has RE2's syntax, without lookaround and backreferences.";

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new(
        "averageAbove",
        Group::FilterSeries,
        "Keeps the series whose average is above `n`.",
        THRESHOLD,
        |call| Box::pin(compare(call, Reducer::Average, "n", f64::gt)),
    ),
    Function::new(
        "averageBelow",
        Group::FilterSeries,
        "Keeps the series whose average is below `n`.",
        THRESHOLD,
        |call| Box::pin(compare(call, Reducer::Average, "n", f64::lt)),
    )
    .differs(STRICTLY_BELOW),
    Function::new(
        "averageOutsidePercentile",
        Group::FilterSeries,
        "Keeps the series whose average is not strictly between the percentiles `n` and 100 - `n` \
         of all averages.",
        THRESHOLD,
        |call| Box::pin(average_outside_percentile(call)),
    )
    .differs("Drops series without values, on which graphite-web fails."),
    Function::new(
        "currentAbove",
        Group::FilterSeries,
        "Keeps the series whose last value is above `n`.",
        THRESHOLD,
        |call| Box::pin(compare(call, Reducer::Last, "n", f64::gt)),
    ),
    Function::new(
        "currentBelow",
        Group::FilterSeries,
        "Keeps the series whose last value is below `n`.",
        THRESHOLD,
        |call| Box::pin(compare(call, Reducer::Last, "n", f64::lt)),
    )
    .differs(STRICTLY_BELOW),
    Function::new(
        "exclude",
        Group::FilterSeries,
        "Drops the series whose name contains a match of the regular expression `pattern`.",
        PATTERN,
        |call| Box::pin(by_name(call, false)),
    )
    .differs(RE2),
    Function::new(
        "fallbackSeries",
        Group::Special,
        "Returns `seriesList`, or `fallback` if the list is empty.",
        &[SERIES_LIST, Param::required("fallback", Kind::SeriesList)],
        |call| Box::pin(fallback(call)),
    ),
    Function::new(
        "filterSeries",
        Group::FilterSeries,
        "Keeps the series for which `func` of their values compares to `threshold` as `operator` \
         says.",
        &[
            SERIES_LIST,
            Param::required("func", Kind::AggFunc),
            Param::required("operator", Kind::String).options(&["!=", "<", "<=", "=", ">", ">="]),
            Param::required("threshold", Kind::Float),
        ],
        |call| Box::pin(filter_series(call)),
    )
    .differs("Drops series without values, also for `<`, `<=` and `!=`."),
    Function::new(
        "grep",
        Group::FilterSeries,
        "Keeps the series whose name contains a match of the regular expression `pattern`.",
        PATTERN,
        |call| Box::pin(by_name(call, true)),
    )
    .differs(RE2),
    Function::new(
        "maximumAbove",
        Group::FilterSeries,
        "Keeps the series whose maximum is above `n`.",
        THRESHOLD,
        |call| Box::pin(compare(call, Reducer::Max, "n", f64::gt)),
    ),
    Function::new(
        "maximumBelow",
        Group::FilterSeries,
        "Keeps the series whose maximum is at most `n`, and series without values.",
        THRESHOLD,
        |call| Box::pin(compare(call, Reducer::Max, "n", is_null_or_at_most)),
    ),
    Function::new(
        "minimumAbove",
        Group::FilterSeries,
        "Keeps the series whose minimum is above `n`.",
        THRESHOLD,
        |call| Box::pin(compare(call, Reducer::Min, "n", f64::gt)),
    ),
    Function::new(
        "minimumBelow",
        Group::FilterSeries,
        "Keeps the series whose minimum is at most `n`, and series without values.",
        THRESHOLD,
        |call| Box::pin(compare(call, Reducer::Min, "n", is_null_or_at_most)),
    ),
    Function::new(
        "removeBetweenPercentile",
        Group::FilterSeries,
        "Drops the series that are, at every step, strictly between the percentiles `n` and \
         100 - `n` of all series.",
        THRESHOLD,
        |call| Box::pin(remove_between_percentile(call)),
    )
    .differs("Ignores nulls, on which graphite-web fails."),
    Function::new(
        "removeEmptySeries",
        Group::FilterSeries,
        "Drops the series without values, and any in which the share of steps with a value is \
         below `xFilesFactor`.",
        &[SERIES_LIST, Param::optional("xFilesFactor", Kind::Float).default(Literal::Number(0.0))],
        |call| Box::pin(remove_empty(call)),
    ),
    Function::new(
        "unique",
        Group::FilterSeries,
        "Joins lists of series, and keeps only the first series of each name.",
        &[Param::required("seriesLists", Kind::SeriesList).multiple()],
        |call| Box::pin(unique(call)),
    ),
    Function::new(
        "useSeriesAbove",
        Group::FilterSeries,
        "For each series whose maximum is above `value`, replaces `search` by `replace` in its \
         name, and returns the result of that target instead. With 'reqs' and 'time', a busy \
         `web1.reqs` gives `web1.time`.",
        &[
            SERIES_LIST,
            Param::required("value", Kind::Float),
            Param::required("search", Kind::String),
            Param::required("replace", Kind::String),
        ],
        |call| Box::pin(use_series_above(call)),
    )
    .differs("`search` is plain text, not a regular expression. Ignores nulls."),
];

type Comparison = fn(&f64, &f64) -> bool;

async fn retain(
    call: &Call<'_>,
    list: SeriesList,
    mut keep: impl FnMut(&Series) -> bool,
) -> Result<SeriesList> {
    let mut kept = Vec::new();
    for series in list.series {
        call.work(series.values.len() + series.name.len()).await?;
        if keep(&series) {
            kept.push(series);
        }
    }
    Ok(SeriesList { series: kept, ..list })
}

/// Keeps the series for which `holds(value, threshold)` is true. The value is the series reduced by
/// `reducer`, and `threshold` names the call's argument to compare it with.
async fn compare(
    call: &Call<'_>,
    reducer: Reducer,
    threshold: &str,
    holds: Comparison,
) -> Result<SeriesList> {
    let threshold = call.float(threshold);
    let keep = |series: &Series| holds(&reducer.reduce(&series.values), &threshold);
    retain(call, call.input().await?, keep).await
}

fn is_null_or_at_most(value: &f64, threshold: &f64) -> bool {
    value.is_nan() || value <= threshold
}

async fn filter_series(call: &Call<'_>) -> Result<SeriesList> {
    let holds: Comparison = match call.text("operator") {
        "=" => f64::eq,
        "<" => f64::lt,
        "<=" => f64::le,
        ">" => f64::gt,
        ">=" => f64::ge,
        _ => |value, threshold| !value.is_nan() && value != threshold,
    };
    compare(call, call.reducer("func")?, "threshold", holds).await
}

async fn by_name(call: &Call<'_>, keeps_matches: bool) -> Result<SeriesList> {
    let pattern = NamePattern::compile(call, "pattern", Captures::Drop).await?;
    let list = call.input().await?;
    let mut kept = Vec::new();
    for series in list.series {
        // M3's `exclude` ignores the spaces around a name, and its `grep` does not.
        let name = if keeps_matches { &series.name } else { series.name.trim() };
        if pattern.is_match(call, name).await? == keeps_matches {
            kept.push(series);
        }
    }

    Ok(SeriesList { series: kept, ..list })
}

async fn fallback(call: &Call<'_>) -> Result<SeriesList> {
    let list = call.input().await?;
    if list.series.is_empty() { call.series("fallback").await } else { Ok(list) }
}

async fn remove_empty(call: &Call<'_>) -> Result<SeriesList> {
    let factor = call.float("xFilesFactor");
    let keep = |series: &Series| {
        let present = series.values.iter().filter(|value| !value.is_nan()).count();
        meets_factor(present, series.values.len(), factor)
    };
    retain(call, call.input().await?, keep).await
}

async fn unique(call: &Call<'_>) -> Result<SeriesList> {
    let list = SeriesList { is_sorted: true, ..call.input().await? };
    call.reserve(list.series.iter().map(|it| it.name.len() + size_of::<String>()).sum())?;
    let mut seen = HashSet::default();
    retain(call, list, |series| seen.insert(series.name.clone())).await
}

/// Tells for a value whether it is outside the percentiles `n` and 100 - `n` of `values`.
fn outside(values: &[f64], n: f64) -> impl Fn(f64) -> bool + use<> {
    let n = n.max(100.0 - n);
    let low = percentile(values, 100.0 - n, false);
    let high = percentile(values, n, false);
    move |value| value <= low || value >= high
}

async fn average_outside_percentile(call: &Call<'_>) -> Result<SeriesList> {
    let list = call.input().await?;
    let mut averages = Vec::with_capacity(list.series.len());
    for series in &list.series {
        call.work(series.values.len()).await?;
        averages.push(Reducer::Average.reduce(&series.values));
    }
    let is_outside = outside(&averages, call.float("n"));
    let mut averages = averages.into_iter();
    retain(call, list, |_| averages.next().is_some_and(&is_outside)).await
}

/// Like graphite-web, compares the values by their position, whatever their time.
async fn remove_between_percentile(call: &Call<'_>) -> Result<SeriesList> {
    /// The cost of gathering one value and selecting the two percentiles, in the unit of
    /// `Call::work`: the work on one data point.
    const WORK_PER_VALUE: usize = 10;

    let list = call.input().await?;
    let n = call.float("n");
    let mut is_kept = vec![false; list.series.len()];
    let mut column = Vec::with_capacity(list.series.len());
    for step in 0..list.series.iter().map(|series| series.values.len()).max().unwrap_or(0) {
        call.work(list.series.len() * WORK_PER_VALUE).await?;
        column.clear();
        column.extend(list.series.iter().map(|it| it.values.get(step).map_or(f64::NAN, |it| *it)));
        let is_outside = outside(&column, n);
        for (is_kept, value) in is_kept.iter_mut().zip(&column) {
            *is_kept |= is_outside(*value);
        }
    }

    let mut is_kept = is_kept.into_iter();
    retain(call, list, |_| is_kept.next() == Some(true)).await
}

async fn use_series_above(call: &Call<'_>) -> Result<SeriesList> {
    let search = call.text("search");
    let replace = call.text("replace");
    let mut found = Vec::new();
    for series in compare(call, Reducer::Max, "value", f64::gt).await?.series {
        check(&NAME_BYTES, series.name.matches(search).count().saturating_mul(replace.len()))?;
        let target: Arc<str> = series.name.replace(search, replace).into();
        if !target.trim().is_empty() {
            let list = call.evaluate(&target, call.range).await?.series.into_iter();
            found.extend(list.map(|series| Series { path_expression: target.clone(), ..series }));
        }
    }

    Ok(found.into())
}

#[cfg(test)]
mod tests;
