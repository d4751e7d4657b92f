//! The functions that order series, or take the first ones of an order.
//!
//! As in M3, series with equal values stay in the order that an earlier function has chosen, or
//! else in the order of their names. A series without values is lower than any other.

use crate::call::{Call, Function, Group, Kind, Literal, Param, SERIES_LIST};
use crate::error::Result;
use crate::reduce::Reducer;
use crate::series::SeriesList;
use m3_metric::slices;
use std::cmp::Ordering;

/// A natural order compares numbers after padding them to this length.
const NATURAL_DIGITS: usize = 10;

const COUNT: &[Param] = &[SERIES_LIST, Param::required("n", Kind::Integer)];
const FUNC: Param = Param::optional("func", Kind::AggFunc).default(Literal::Text("average"));
const REVERSE: Param = Param::optional("reverse", Kind::Boolean).default(Literal::Bool(false));
const COUNT_AND_FUNC: &[Param] =
    &[SERIES_LIST, Param::optional("n", Kind::Integer).default(Literal::Number(1.0)), FUNC];

const TIES: &str = "Series with equal values are ordered by name, unless a function has \
    already sorted the list.";
const TIES_AND_STDDEV: &str = "Series with equal values are ordered by name, unless a \
    function has already sorted the list. `stddev` is the sample standard deviation (divided \
    by n - 1).";

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new(
        "highest",
        Group::FilterSeries,
        "Keeps the `n` series for which `func` of their values is highest, in descending order.",
        COUNT_AND_FUNC,
        |call| Box::pin(async { take(call, call.reducer("func")?, Order::Descending).await }),
    )
    .differs(TIES_AND_STDDEV),
    Function::new(
        "highestAverage",
        Group::FilterSeries,
        "Keeps the `n` series with the highest average.",
        COUNT,
        |call| Box::pin(take(call, Reducer::Average, Order::Descending)),
    )
    .differs(TIES),
    Function::new(
        "highestCurrent",
        Group::FilterSeries,
        "Keeps the `n` series with the highest last value.",
        COUNT,
        |call| Box::pin(take(call, Reducer::Last, Order::Descending)),
    )
    .differs(TIES),
    Function::new(
        "highestMax",
        Group::FilterSeries,
        "Keeps the `n` series with the highest maximum.",
        COUNT,
        |call| Box::pin(take(call, Reducer::Max, Order::Descending)),
    )
    .differs(TIES),
    Function::new(
        "limit",
        Group::FilterSeries,
        "Keeps the first `n` series: by name, unless a function has sorted the list.",
        COUNT,
        |call| Box::pin(limit(call)),
    )
    .differs("Sorts by name first, unless the list is already sorted. Rejects a negative `n`."),
    Function::new(
        "lowest",
        Group::FilterSeries,
        "Keeps the `n` series for which `func` of their values is lowest, in ascending order. \
         Series without values come first.",
        COUNT_AND_FUNC,
        |call| Box::pin(async { take(call, call.reducer("func")?, Order::Ascending).await }),
    )
    .differs(TIES_AND_STDDEV),
    Function::new(
        "lowestAverage",
        Group::FilterSeries,
        "Keeps the `n` series with the lowest average. Series without values come first.",
        COUNT,
        |call| Box::pin(take(call, Reducer::Average, Order::Ascending)),
    )
    .differs(TIES),
    Function::new(
        "lowestCurrent",
        Group::FilterSeries,
        "Keeps the `n` series with the lowest last value. Series without values come first.",
        COUNT,
        |call| Box::pin(take(call, Reducer::Last, Order::Ascending)),
    )
    .differs(TIES),
    Function::new(
        "mostDeviant",
        Group::FilterSeries,
        "Keeps the `n` series with the highest standard deviation.",
        COUNT,
        |call| Box::pin(take(call, Reducer::Stddev, Order::Descending)),
    )
    .differs(
        "Uses the sample standard deviation (divided by n - 1), and puts series without values \
         last instead of dropping them. Series with equal deviations are ordered by name.",
    ),
    Function::new(
        "sortBy",
        Group::Sorting,
        "Sorts by `func` of each series' values: ascending for `min`, otherwise descending. \
         `reverse` gives the opposite order.",
        &[SERIES_LIST, FUNC, REVERSE],
        |call| Box::pin(sort_by(call)),
    )
    .differs(
        "The order is descending unless `func` is `min`. `reverse` also reverses the order of \
         series with equal values.",
    ),
    Function::new(
        "sortByMaxima",
        Group::Sorting,
        "Sorts by the maximum, in descending order.",
        &[SERIES_LIST],
        |call| Box::pin(sorted(call, Reducer::Max, Order::Descending)),
    )
    .differs(TIES),
    Function::new(
        "sortByMinima",
        Group::Sorting,
        "Sorts by the minimum, in ascending order.",
        &[SERIES_LIST],
        |call| Box::pin(sorted(call, Reducer::Min, Order::Ascending)),
    )
    .differs(
        "Keeps series that have no positive value, which graphite-web drops. Series with equal \
         minima are ordered by name.",
    ),
    Function::new(
        "sortByName",
        Group::Sorting,
        "Sorts by name. With `natural`, numbers are compared by value, so that `web2` comes before \
         `web10`.",
        &[
            SERIES_LIST,
            Param::optional("natural", Kind::Boolean).default(Literal::Bool(false)),
            REVERSE,
        ],
        |call| Box::pin(sort_by_name(call)),
    ),
    Function::new(
        "sortByTotal",
        Group::Sorting,
        "Sorts by the sum of the values, in descending order.",
        &[SERIES_LIST],
        |call| Box::pin(sorted(call, Reducer::Sum, Order::Descending)),
    )
    .differs(TIES),
];

#[derive(Clone, Copy)]
enum Order {
    Ascending,
    Descending,
}

impl Order {
    fn apply(self, ascending: Ordering) -> Ordering {
        match self {
            Self::Ascending => ascending,
            Self::Descending => ascending.reverse(),
        }
    }
}

/// Reduces `values` to the number by which M3 ranks a series and describes it in a legend. Unlike
/// in other functions, the standard deviation is that of a sample, which divides by `n - 1`.
pub(super) fn statistic(reducer: Reducer, values: &[f64]) -> f64 {
    if reducer != Reducer::Stddev {
        return reducer.reduce(values);
    }
    let average = Reducer::Average.reduce(values);
    let count = Reducer::Count.reduce(values);
    let present = values.iter().filter(|value| !value.is_nan());
    let squares: f64 = present.map(|value| (value - average) * (value - average)).sum();
    if count == 1.0 { 0.0 } else { (squares / (count - 1.0)).sqrt() }
}

/// Sorts the series by `keys`, which has one key for each series. The sort is stable.
async fn sort_by_keys<K>(
    list: SeriesList,
    keys: Vec<K>,
    compare: impl Fn(&K, &K) -> Ordering,
) -> SeriesList {
    let mut keyed = slices::collect(keys.into_iter().zip(list.series)).await;
    slices::sort_by(&mut keyed, |(a, _), (b, _)| compare(a, b)).await;
    let series = slices::collect(keyed.into_iter().map(|(_, series)| series)).await;
    SeriesList { series, is_sorted: true }
}

async fn sorted(call: &Call<'_>, reducer: Reducer, order: Order) -> Result<SeriesList> {
    let mut list = call.input().await?;
    call.in_slices(list.sort_by_name_unless_sorted()).await?;
    let mut keys = Vec::with_capacity(list.series.len());
    for series in &list.series {
        call.work(series.values.len()).await?;
        keys.push(statistic(reducer, &series.values));
    }
    let ascending = |a: &f64, b: &f64| a.partial_cmp(b).unwrap_or(b.is_nan().cmp(&a.is_nan()));
    call.in_slices(sort_by_keys(list, keys, |a, b| order.apply(ascending(a, b)))).await
}

fn count(call: &Call<'_>) -> Result<usize> {
    usize::try_from(call.integer("n")).map_err(|_| call.invalid("n", "0 or more"))
}

async fn take(call: &Call<'_>, reducer: Reducer, order: Order) -> Result<SeriesList> {
    let count = count(call)?;
    let mut list = sorted(call, reducer, order).await?;
    call.in_slices(slices::truncate(&mut list.series, count)).await?;
    Ok(list)
}

async fn limit(call: &Call<'_>) -> Result<SeriesList> {
    let count = count(call)?;
    let mut list = call.input().await?;
    call.in_slices(list.sort_by_name_unless_sorted()).await?;
    call.in_slices(slices::truncate(&mut list.series, count)).await?;
    Ok(SeriesList { is_sorted: true, ..list })
}

async fn sort_by(call: &Call<'_>) -> Result<SeriesList> {
    let reducer = call.reducer("func")?;
    let order = if reducer == Reducer::Min { Order::Ascending } else { Order::Descending };
    let mut list = sorted(call, reducer, order).await?;
    if call.boolean("reverse") {
        list.series.reverse();
    }
    Ok(list)
}

async fn sort_by_name(call: &Call<'_>) -> Result<SeriesList> {
    let order = if call.boolean("reverse") { Order::Descending } else { Order::Ascending };
    let mut list = call.input().await?;
    if !call.boolean("natural") {
        call.in_slices(slices::sort_by(&mut list.series, |a, b| order.apply(a.name.cmp(&b.name))))
            .await?;
        return Ok(SeriesList { is_sorted: true, ..list });
    }

    let mut keys = Vec::with_capacity(list.series.len());
    for series in &list.series {
        let key = natural_key(&series.name);
        call.reserve(key.capacity())?;
        call.work(key.len()).await?;
        keys.push(key);
    }

    call.in_slices(sort_by_keys(list, keys, |a, b| order.apply(a.cmp(b)))).await
}

fn natural_key(name: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(name.len() + NATURAL_DIGITS);
    for mut run in name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()) {
        if run[0].is_ascii_digit() {
            run = &run[run.iter().take_while(|digit| **digit == b'0').count()..];
            key.resize(key.len() + NATURAL_DIGITS.saturating_sub(run.len()), b'0');
        }
        key.extend(run);
    }
    key
}

#[cfg(test)]
mod tests;
