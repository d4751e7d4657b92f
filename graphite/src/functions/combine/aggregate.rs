//! The functions that turn all series, or each group of them, into one series.

use super::method::{Aggregation, Method};
use crate::call::{Call, Grouping, Members, Need};
use crate::error::Result;
use crate::series::names::fixed;
use crate::series::{Grid, Series, SeriesList};
use std::collections::BTreeSet;

const MINUTE_MS: i64 = 60_000;

fn built_in(name: &str) -> Aggregation<'_> {
    Aggregation::of_m3(name).expect("the table names only aggregations that exist")
}

async fn combine_all(call: &Call<'_>, aggregation: Aggregation<'_>) -> Result<SeriesList> {
    let mut groups = call.input_groups(&Grouping::By(Vec::new()), aggregation.need(call)).await?;
    let result = match groups.pop_first() {
        Some((_, members)) => aggregation.apply(call, members).await?,
        None if aggregation.method == Method::Size => {
            let grid =
                Grid::new(call.range.start_ms, MINUTE_MS, call.range.duration_ms() / MINUTE_MS)?;
            let mut zeros = call.nulls(grid.count)?;
            zeros.fill(0.0);
            Series::new("countSeries()", grid.start_ms, grid.step_ms, zeros)
        }
        None => return Ok(SeriesList::default()),
    };
    Ok(vec![result].into())
}

/// `sumSeries` and its relatives.
pub(super) async fn combine(call: &Call<'_>, name: &str) -> Result<SeriesList> {
    combine_all(call, built_in(name)).await
}

/// For the functions whose result has no tags from its series.
pub(super) async fn combine_untagged(
    call: &Call<'_>,
    method: Method,
    prefix: &str,
) -> Result<SeriesList> {
    combine_all(call, Aggregation::new(method, prefix, None)).await
}

pub(super) async fn aggregate(call: &Call<'_>) -> Result<SeriesList> {
    let named = Aggregation::of_m3(call.text("func"));
    let named = named.ok_or_else(|| call.unknown_aggregation("func"))?;
    let x_files_factor = call.x_files_factor("xFilesFactor");
    combine_all(call, Aggregation { x_files_factor, ..named }).await
}

pub(super) async fn percentile_of_series(call: &Call<'_>) -> Result<SeriesList> {
    let percent = call.float("n");
    if percent <= 0.0 || percent > 100.0 {
        return Err(call.invalid("n", "a percentile above 0 and at most 100"));
    }

    let all = call.input().await?.series;
    let Some(first) = all.first() else { return Ok(SeriesList::default()) };
    let name = format!("percentileOfSeries({},{})", first.path_expression, fixed(percent));
    let method = Method::Percentile { percent, interpolate: call.boolean("interpolate") };
    let aggregation = Aggregation { method, prefix: "", tag: None, x_files_factor: Some(0.0) };
    let result = aggregation.combine(call, &all).await?;
    let result = Series::new(name, result.start_ms, result.step_ms, result.values);
    Ok(vec![Series { x_files_factor: call.default_x_files_factor(), ..result }].into())
}

/// `name` is the aggregation of a function that has no parameter for it.
pub(super) async fn with_wildcards(call: &Call<'_>, name: Option<&str>) -> Result<SeriesList> {
    let aggregation = match name {
        Some(name) => built_in(name),
        None => {
            Aggregation::of_m3(call.text("func")).ok_or_else(|| call.unknown_aggregation("func"))?
        }
    };

    let grouping = Grouping::Without(call.nodes("position"));
    let mut results = Vec::new();
    for (key, members) in call.input_groups(&grouping, aggregation.need(call)).await? {
        let mut result = aggregation.apply(call, members).await?;
        if let (Some(_), Some(rest)) = (name, result.name.strip_prefix("multiplySeries(")) {
            result.path_expression = format!("multiplySeriesWithWildcards({rest}").into();
        }
        result.name = key;
        results.push(result);
    }

    Ok(results.into())
}

/// The groups of the first parameter, each combined by the argument `callback`: an aggregation, or
/// else any function, of whose result the first series counts.
async fn apply_callback(
    call: &Call<'_>,
    grouping: &Grouping,
    aggregation: Option<Aggregation<'_>>,
) -> Result<Vec<(String, Series)>> {
    if aggregation.is_none() && call.function("callback").is_none() {
        return Err(call.unknown_aggregation("callback"));
    }

    let need = aggregation.map_or(Need::Series, |it| it.need(call));
    let mut results = Vec::new();

    for (key, members) in call.input_groups(grouping, need).await? {
        let result = match (aggregation, members) {
            // Tags are replaced afterward, but it matters whether the series share their name.
            (Some(it), members) if matches!(grouping, Grouping::Tags(_)) => {
                Some(it.combine_group(call, members).await?)
            }
            (Some(it), members) => Some(it.apply(call, members).await?),
            (None, Members::Series(all)) => {
                call.apply("callback", vec![all.into()]).await?.series.into_iter().next()
            }
            (None, Members::Combined(_)) => unreachable!("the series were asked for"),
        };
        results.extend(result.map(|result| (key, result)));
    }

    Ok(results)
}

/// `param` has the nodes.
pub(super) async fn group_by_nodes(call: &Call<'_>, param: &str) -> Result<SeriesList> {
    let nodes = call.nodes(param);
    let aggregation = Aggregation::of_m3(call.text("callback"));
    if let (Some(aggregation), true) = (aggregation, nodes.is_empty()) {
        return combine_all(call, aggregation).await;
    }

    let results = apply_callback(call, &Grouping::By(nodes), aggregation).await?;
    Ok(results
        .into_iter()
        .map(|(name, series)| Series { name, ..series })
        .collect::<Vec<_>>()
        .into())
}

pub(super) async fn group_by_tags(call: &Call<'_>) -> Result<SeriesList> {
    let tags: BTreeSet<&str> = call.values("tags").iter().map(|tag| tag.text()).collect();
    let grouping = Grouping::Tags(tags.iter().map(|tag| (*tag).to_owned()).collect());
    let callback = call.text("callback");
    let results = apply_callback(call, &grouping, Aggregation::of_graphite_web(callback)).await?;

    // Unless the key has the name, it starts with the one that all series share, or the callback.
    let names: BTreeSet<_> = results.iter().map(|(_, series)| series.tags.get("name")).collect();
    let prefix = match (tags.contains("name"), names.len(), names.first()) {
        (true, ..) => "",
        (false, 1, Some(Some(name))) => name,
        _ => callback,
    }
    .to_owned();

    let mut list = SeriesList::default();
    for (key, mut series) in results {
        series.set_name(format!("{prefix}{key}"));
        series.tags.retain(|_, _| false);

        let mut parts = series.name.split(';');
        series.tags.set("name", parts.next().unwrap_or(""));
        for (tag, value) in parts.filter_map(|part| part.split_once('=')) {
            series.tags.set(tag, value);
        }

        call.reserve(3 * series.name.len())?;
        call.work(series.name.len()).await?;
        list.series.push(series);
    }

    Ok(list)
}
