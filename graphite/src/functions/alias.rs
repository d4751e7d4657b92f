//! The functions that rename series. They change neither tags nor path expressions.

mod legend;
mod pattern;

pub(super) use pattern::NamePattern;

use crate::call::{Call, Function, Group, Kind, Literal, Param, SERIES_LIST, Value};
use crate::error::{Result, check, excerpt};
use crate::limits::NAME_BYTES;
use crate::reduce::Reducer;
use crate::series::{NodeOrTag, SeriesList};
use foldhash::HashSet;
use legend::{cacti_style, format_value, legend_value};
use m3_metric::go_regex::Captures;
use pattern::Dialect;

const SEARCH: Param = Param::required("search", Kind::String);
const REPLACE: Param = Param::required("replace", Kind::String);
const NEW_NAME: Param = Param::required("newName", Kind::String);
const SYSTEM: Param = Param::optional("system", Kind::String).options(&["binary", "si"]);
const POSITIONS: &[Param] = &[SERIES_LIST, Param::optional("pos", Kind::Integer).multiple()];

const MISSING_NODES: &str = "If the path has no node at a requested position, that node and its dot are left out of \
     the name. The path is read only up to the first space in the old name.";

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new(
        "alias",
        Group::Alias,
        "Names every series `newName`.",
        &[SERIES_LIST, NEW_NAME],
        |call| Box::pin(rename(call, |_| Ok(call.text("newName").to_owned()))),
    ),
    Function::new(
        "aliasByMetric",
        Group::Alias,
        "Names each series after the last node of its path.",
        &[SERIES_LIST],
        |call| Box::pin(by_nodes(call, vec![NodeOrTag::Node(-1)])),
    )
    .differs("The name is the last node of the first path in the old name, without tags."),
    Function::new(
        "aliasByNode",
        Group::Alias,
        "Names each series after nodes of its path, or tags, joined by dots. Nodes count from 0, \
         or backward from -1.",
        &[SERIES_LIST, Param::optional("nodes", Kind::NodeOrTag).multiple()],
        |call| Box::pin(by_nodes(call, call.nodes("nodes"))),
    )
    .differs(MISSING_NODES),
    Function::new(
        "aliasByTags",
        Group::Alias,
        "Names each series after the values of tags, or nodes of its path, joined by dots.",
        &[SERIES_LIST, Param::optional("tags", Kind::NodeOrTag).multiple()],
        |call| Box::pin(by_nodes(call, call.nodes("tags"))),
    )
    .differs(MISSING_NODES),
    Function::new(
        "aliasQuery",
        Group::Alias,
        "Builds a target from each series' name, by replacing the regular expression `search` \
         with `replace`. The last value of that target becomes the series' new name, formatted by \
         `newName` with `%d`, `%f`, `%.2f`, `%g` or `%s`.",
        &[SERIES_LIST, SEARCH, REPLACE, NEW_NAME],
        |call| Box::pin(alias_query(call)),
    )
    .differs(
        "`search` has RE2's syntax, and `newName` may use only the format conversions `%d`, `%i`, \
         `%f`, `%g` and `%s`.",
    ),
    Function::new(
        "aliasSub",
        Group::Alias,
        "Replaces every match of the regular expression `search` in each name. In `replace`, `\\1` \
         is a group of the first match, and `${1}` or `\\g<1>` a group of the current match.",
        &[SERIES_LIST, SEARCH, REPLACE],
        |call| Box::pin(alias_sub(call)),
    )
    .differs(
        "`search` has RE2's syntax. If it matches several times, `\\1` is always the group of the \
         first match. `$1` refers to the group of each match.",
    ),
    Function::new(
        "cactiStyle",
        Group::Special,
        "Appends the last value, the maximum and the minimum to each name, in aligned columns. \
         With `system`, the numbers get a unit prefix such as k or Ki. The text `units` follows \
         each number.",
        &[SERIES_LIST, SYSTEM, Param::optional("units", Kind::String)],
        |call| Box::pin(cacti_style(call)),
    ),
    Function::new(
        "legendValue",
        Group::Alias,
        "Appends to the name of each series the aggregation `valueType` of its values, such as \
         their maximum. With `system`, the number gets a unit prefix such as k or Ki.",
        &[SERIES_LIST, Param::required("valueType", Kind::AggFunc), SYSTEM],
        |call| Box::pin(legend_value(call)),
    )
    .differs(
        "Accepts only one aggregation; nest calls for more. The name shows the value with three \
         decimals, and `stddev` is the sample standard deviation (divided by n - 1).",
    ),
    Function::new(
        "lower",
        Group::Alias,
        "Changes each name to lowercase, or only its characters at the positions `pos`.",
        POSITIONS,
        |call| Box::pin(change_case(call, str::to_lowercase)),
    )
    .aliases(&["toLowerCase"]),
    Function::new(
        "substr",
        Group::Special,
        "Names each series after the nodes of its path from `start` up to, but without, `stop`. A \
         `stop` of 0 is the end, and negative numbers count from the end.",
        &[
            SERIES_LIST,
            Param::optional("start", Kind::Node).default(Literal::Number(0.0)),
            Param::optional("stop", Kind::Node).default(Literal::Number(0.0)),
        ],
        |call| Box::pin(rename(call, |name| substr(call, name))),
    )
    .differs(
        "Rejects a `start` that is beyond the last node of the path, or after `stop`. Negative \
         positions count from the end of the path, and wrap around if they pass its beginning.",
    ),
    Function::new(
        "upper",
        Group::Alias,
        "Changes each name to uppercase, or only its characters at the positions `pos`.",
        POSITIONS,
        |call| Box::pin(change_case(call, str::to_uppercase)),
    )
    .aliases(&["toUpperCase"]),
];

async fn rename(call: &Call<'_>, name: impl Fn(&str) -> Result<String>) -> Result<SeriesList> {
    call.map_input(|series| {
        series.name = name(&series.name)?;
        Ok(())
    })
    .await
}

async fn by_nodes(call: &Call<'_>, parts: Vec<NodeOrTag>) -> Result<SeriesList> {
    let mut list = call.input().await?;
    for series in &mut list.series {
        let nodes = split_nodes(call, series.first_path())?;
        let texts = parts.iter().filter_map(|part| match part {
            NodeOrTag::Node(node) => nodes.get(position(*node, nodes.len())?).copied(),
            NodeOrTag::Tag(tag) => Some(series.tags.get(tag).unwrap_or("")),
        });
        let texts: Vec<&str> = texts.collect();
        let bytes = texts.iter().map(|text| text.len() + 1).sum();
        check(&NAME_BYTES, bytes)?;
        call.reserve(bytes)?;
        call.work(series.name.len() + parts.len() + bytes).await?;
        series.name = texts.join(".");
    }

    Ok(list)
}

/// Splits `path` at its dots. Reserves memory for the list first, since a generated name can
/// consist of millions of dots.
fn split_nodes<'a>(call: &Call<'_>, path: &'a str) -> Result<Vec<&'a str>> {
    call.reserve(path.matches('.').count() * size_of::<&str>())?;
    Ok(path.split('.').collect())
}

/// A negative `index` counts from the end of `count` items.
fn position(index: i64, count: usize) -> Option<usize> {
    usize::try_from(if index < 0 { index + count as i64 } else { index }).ok()
}

async fn alias_sub(call: &Call<'_>) -> Result<SeriesList> {
    let pattern = NamePattern::compile(call, "search", Captures::Keep).await?;
    let replacement = pattern.replacement(call.text("replace"), Dialect::M3);
    let mut list = call.input().await?;
    for series in &mut list.series {
        series.name = pattern.replace(call, &series.name, &replacement).await?;
        call.reserve(series.name.len())?;
        call.work(series.name.len()).await?;
    }
    Ok(list)
}

async fn alias_query(call: &Call<'_>) -> Result<SeriesList> {
    let pattern = NamePattern::compile(call, "search", Captures::Keep).await?;
    let replacement = pattern.replacement(call.text("replace"), Dialect::GraphiteWeb);
    let mut list = call.input().await?;

    for series in &mut list.series {
        let target = pattern.replace(call, &series.name, &replacement).await?;
        let other = call.evaluate(&target, call.range).await?;
        let value = other.series.first().map_or(f64::NAN, |it| Reducer::Last.reduce(&it.values));
        if value.is_nan() {
            let found = format!("the target '{}', which has no value", excerpt(&target));
            return Err(call.invalid_as("replace", found, "a target with a value in the range"));
        }

        series.name = format_value(call.text("newName"), value).ok_or_else(|| {
            call.invalid("newName", "a text with at most one of %d, %f, %.2f, %g and %s")
        })?;
        call.reserve(series.name.len())?;
        call.work(series.name.len()).await?;
    }

    Ok(list)
}

fn substr(call: &Call<'_>, name: &str) -> Result<String> {
    let left = name.rfind('(').map_or(0, |at| at + 1);
    let right = name.find(')');
    let path = name.get(left..right.unwrap_or(name.len())).unwrap_or("");
    let nodes = split_nodes(call, path)?;
    let [start, stop] = ["start", "stop"].map(|parameter| match call.integer(parameter) {
        index @ ..0 => index.rem_euclid(nodes.len() as i64) as usize,
        index => index as usize,
    });
    if start >= nodes.len() {
        let expected = format!("less than {}, the nodes of '{}'", nodes.len(), excerpt(path));
        return Err(call.invalid("start", expected));
    }

    let stop = if stop == 0 { nodes.len() } else { stop.min(nodes.len()) };
    let nodes = nodes.get(start..stop).ok_or_else(|| call.invalid("stop", "a node after start"))?;
    let mut name = nodes.join(".");
    name.truncate(name.find(',').unwrap_or(name.len()));
    Ok(name)
}

async fn change_case(call: &Call<'_>, change: fn(&str) -> String) -> Result<SeriesList> {
    let number =
        |value: &Value| if let Value::Number(it) = value { Some(*it as i64) } else { None };
    let positions: HashSet<i64> = call.values("pos").iter().filter_map(number).collect();

    rename(call, |name| {
        if positions.is_empty() {
            return Ok(change(name));
        }

        let count = name.chars().count() as i64;
        let mut changed = String::with_capacity(name.len());
        for (character, index) in name.split_inclusive(|_| true).zip(0..) {
            match positions.contains(&index) || positions.contains(&(index - count)) {
                true => changed.push_str(&change(character)),
                false => changed.push_str(character),
            }
        }

        Ok(changed)
    })
    .await
}

#[cfg(test)]
mod tests;
