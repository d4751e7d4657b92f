//! The functions that apply a template or another function to each group of series.

use crate::call::{Call, Grouping};
use crate::error::{Result, check};
use crate::limits::NAME_BYTES;
use crate::series::{Series, SeriesList, nth_node};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Replaces every `%` by `prefix`.
fn fill(template: &str, prefix: &str) -> Result<String> {
    let inserted = template.matches('%').count().saturating_mul(prefix.len());
    check(&NAME_BYTES, inserted.saturating_add(template.len()))?;
    Ok(template.replace('%', prefix))
}

pub(super) async fn apply_by_node(call: &Call<'_>) -> Result<SeriesList> {
    let Ok(node) = usize::try_from(call.integer("nodeNum")) else {
        return Ok(SeriesList::default());
    };

    let mut prefixes: BTreeSet<Arc<str>> = BTreeSet::new();
    for series in call.input().await?.series {
        call.work(series.name.len()).await?;
        if let Some((end @ 1.., _)) = series.name.match_indices('.').nth(node)
            && prefixes.insert(series.name[..end].into())
        {
            call.reserve(end)?;
        }
        call.discard(series);
    }

    let template = call.text("templateFunction");
    let new_name = call.text("newName");
    let mut results = Vec::new();
    for prefix in prefixes {
        let list = call.evaluate(&fill(template, &prefix)?, call.range).await?;
        let rename = |series: &mut Series| {
            if !new_name.is_empty() {
                series.name = fill(new_name, &prefix)?;
            }
            series.path_expression = prefix.clone();
            Ok(())
        };
        results.extend(call.map(list, rename).await?.series);
    }

    Ok(results.into())
}

/// `reduceSeries` finds the groups again by their names, so they can stay in one list.
pub(super) async fn map_series(call: &Call<'_>) -> Result<SeriesList> {
    let groups = call.group(call.input().await?, &Grouping::By(call.nodes("mapNodes"))).await?;
    Ok(groups.into_values().flatten().collect::<Vec<_>>().into())
}

pub(super) async fn reduce_series(call: &Call<'_>) -> Result<SeriesList> {
    if call.function("reduceFunction").is_none() {
        return Err(call.invalid("reduceFunction", "the name of a function, such as 'asPercent'"));
    }

    let node = call.integer("reduceNode");
    let matchers = call.values("reduceMatchers");
    let mut groups: BTreeMap<String, Vec<SeriesList>> = BTreeMap::new();

    for series in call.input().await?.series {
        call.work(series.name.len() + 10 * matchers.len()).await?;
        let Some(text) = nth_node(&series.name, node) else { continue };
        let Some(index) = matchers.iter().position(|it| it.text() == text) else { continue };
        let nodes = series.name.split('.');
        let before = if node < 0 { node + nodes.clone().count() as i64 } else { node };
        let prefix = nodes.take(before as usize).collect::<Vec<_>>().join(".");
        let name = format!("{prefix}.reduce.{}", call.text("reduceFunction"));
        call.reserve(name.len() + matchers.len() * size_of::<SeriesList>())?;

        let arguments =
            groups.entry(name).or_insert_with(|| vec![SeriesList::default(); matchers.len()]);
        arguments[index] = vec![series].into();
    }

    let mut results = Vec::new();
    for (name, arguments) in groups {
        // The function would take the missing argument for one that matches nothing.
        if arguments.iter().all(|list| !list.series.is_empty()) {
            let result = call.apply("reduceFunction", arguments).await?.series.into_iter().next();
            results.extend(result.map(|series| Series { name, ..series }));
        }
    }

    Ok(results.into())
}
