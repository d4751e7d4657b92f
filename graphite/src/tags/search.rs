//! The responses of the endpoints under `/tags`, in graphite-web's shapes.
//!
//! There is no database of tags: they are the labels in the index. An empty filter or prefix
//! matches everything.

use super::{NAME, TagQuery, label_of, node_is, split};
use crate::error::{Error, Result, excerpt};
use crate::glob::node_label;
use crate::series::{EXPORTED_NAME, Range, Series, node_number};
use crate::storage::{Selection, Storage};
use m3_metric::go_regex::{Anchor, Budget, Captures, Regex};
use m3_metric::labels::METRIC_NAME;
use m3_metric::slices;
use m3_metric::{Labels, MatchOp};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// graphite-web's default.
const COMPLETIONS_DEFAULT: usize = 100;

/// The completion of paths lists a subtree at once if it has at most this many series.
const SUBTREE_SERIES_MAX: usize = if cfg!(test) { 2 } else { 2_000 };

const SERIES_PER_YIELD: usize = 256;

/// The memory of one element of a response, besides its text.
const ELEMENT_BYTES: usize = 128;

/// The same for an element that is an object.
const OBJECT_BYTES: usize = 768;

/// `/tags`: the tags whose start matches the regular expression `filter`.
pub async fn list(
    storage: &dyn Storage,
    range: Range,
    filter: &str,
    limit: Option<usize>,
) -> Result<Value> {
    let regex = Regex::new(filter, Anchor::Start, Captures::Drop)
        .map_err(|cause| Error::TagPattern { pattern: excerpt(filter), cause })?;
    let tags = Search { storage, range }.tags(&TagQuery::default()).await?;
    storage.reserve(tags.len() * OBJECT_BYTES)?;

    let budget = Budget::default();
    let mut found = Vec::new();
    for tag in tags {
        if found.len() < unless_zero(limit) && regex.is_match(&tag, &budget)? {
            found.push(json!({ "tag": tag }));
        }
        if budget.end_slice() {
            storage.yield_now().await?;
        }
    }
    Ok(found.into())
}

/// `/tags/TAG`: the values whose start matches `filter`, each with its number of series. Null if no
/// series has the tag.
pub async fn details(
    storage: &dyn Storage,
    range: Range,
    tag: &str,
    filter: &str,
    limit: Option<usize>,
) -> Result<Value> {
    let search = Search { storage, range };
    let mut query = TagQuery::default();
    query.add(tag, MatchOp::NotEqual, "")?;
    if search.labels(&query.selection(), 1).await?.is_empty() {
        return Ok(Value::Null);
    }

    if !filter.is_empty() {
        query.add(tag, MatchOp::Regex, filter)?;
    }

    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let count = |series: Series| {
        if let Some(value) = series.tags.get(tag) {
            *counts.entry(value.to_owned()).or_default() += 1;
        }
    };
    search.for_each_series(&query, count).await?;

    let mut rest = counts.into_iter();
    let counts = rest.by_ref().take(unless_zero(limit));
    storage.reserve(counts.len() * OBJECT_BYTES)?;
    let values = counts.map(|(value, count)| json!({ "value": value, "count": count }));
    let values = storage.in_slices(slices::collect(values)).await?;
    storage.in_slices(slices::drop_all(rest)).await?;
    Ok(Value::from_iter([("tag", Value::from(tag)), ("values", Value::Array(values))]))
}

/// `/tags/findSeries`: the names of the series, with their tags.
pub async fn find_series(
    storage: &dyn Storage,
    range: Range,
    expressions: &[String],
) -> Result<Value> {
    let query = TagQuery::parse(expressions)?;
    let mut names = BTreeSet::new();
    let search = Search { storage, range };
    search.for_each_series(&query, |series| names.extend([series.name])).await?;
    storage.in_slices(slices::collect(names.into_iter().map(Value::String))).await.map(Value::Array)
}

/// `/tags/autoComplete/tags`: the tags of the selected series, except those in the expressions.
pub async fn complete_tags(
    storage: &dyn Storage,
    range: Range,
    expressions: &[String],
    prefix: &str,
    limit: Option<usize>,
) -> Result<Value> {
    let mut tags = Search { storage, range }.tags(&TagQuery::of(expressions)?).await?;
    for expression in expressions {
        tags.remove(split(expression)?.0);
    }
    storage.in_slices(completions(tags, prefix, limit)).await
}

/// `/tags/autoComplete/values`: the values of `tag` among the selected series.
pub async fn complete_values(
    storage: &dyn Storage,
    range: Range,
    expressions: &[String],
    tag: &str,
    prefix: &str,
    limit: Option<usize>,
) -> Result<Value> {
    let search = Search { storage, range };
    let mut query = TagQuery::of(expressions)?;
    if !prefix.is_empty() {
        query.add(tag, MatchOp::Regex, &regex_syntax::escape(prefix))?;
    }

    let mut values = BTreeSet::new();
    if tag == NAME {
        let metrics = Selection::Labels(vec![query.metric_selector()]);
        let found = search.values(&metrics, METRIC_NAME).await?;
        storage.in_slices(slices::for_each(found, |value| _ = values.insert(value))).await?;
        values.append(&mut search.first_paths(&query, completions_max(limit)).await?);
    } else if query.is_exact() {
        let found = search.values(&query.selection(), label_of(tag)).await?;
        storage.in_slices(slices::for_each(found, |value| _ = values.insert(value))).await?;
    } else {
        query.add(tag, MatchOp::NotEqual, "")?;
        let add = |series: Series| values.extend(series.tags.get(tag).map(str::to_owned));
        search.for_each_series(&query, add).await?;
    }
    storage.in_slices(completions(values, prefix, limit)).await
}

fn unless_zero(limit: Option<usize>) -> usize {
    limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

fn completions_max(limit: Option<usize>) -> usize {
    unless_zero(limit.or(Some(COMPLETIONS_DEFAULT)))
}

async fn completions(all: BTreeSet<String>, prefix: &str, limit: Option<usize>) -> Value {
    let mut found =
        slices::filter_map(all, |it| it.starts_with(prefix).then_some(Value::String(it))).await;
    slices::truncate(&mut found, completions_max(limit)).await;
    Value::Array(found)
}

struct Search<'a> {
    storage: &'a dyn Storage,
    range: Range,
}

impl Search<'_> {
    async fn labels(&self, selection: &Selection, limit: usize) -> Result<Vec<Labels>> {
        self.storage.yield_now().await?;
        self.storage.series(selection, self.range, limit).await
    }

    async fn values(&self, selection: &Selection, label: &str) -> Result<Vec<String>> {
        let values = self.storage.label_values(selection, label, self.range).await?;
        self.storage.reserve(values.iter().map(|value| value.len() + ELEMENT_BYTES).sum())?;
        Ok(values)
    }

    /// Storage applies the request's limit on series.
    async fn for_each_series(&self, query: &TagQuery, each: impl FnMut(Series)) -> Result<()> {
        let all = self.labels(&query.selection(), usize::MAX).await?;
        self.visit(query, all, each).await
    }

    /// Reserves enough memory for `each` to keep the name of every series.
    async fn visit(
        &self,
        query: &TagQuery,
        all: Vec<Labels>,
        mut each: impl FnMut(Series),
    ) -> Result<()> {
        let budget = Budget::default();
        for chunk in all.chunks(SERIES_PER_YIELD) {
            for series in chunk.iter().map(Series::from_labels) {
                if query.accepts(series.tags.get(NAME).unwrap_or(""), &budget)? {
                    self.storage.reserve(series.name.len() + ELEMENT_BYTES)?;
                    each(series);
                }
                if budget.end_slice() {
                    self.storage.yield_now().await?;
                }
            }
            self.storage.yield_now().await?;
        }

        self.storage.in_slices(slices::drop_all(all)).await
    }

    async fn tags(&self, query: &TagQuery) -> Result<BTreeSet<String>> {
        let mut tags = BTreeSet::new();
        if query.is_exact() {
            let labels = self.storage.label_names(&query.selection(), self.range).await?;
            tags.extend(labels.into_iter().map(|label| match label.as_str() {
                NAME => EXPORTED_NAME.to_owned(),
                text if text == METRIC_NAME || node_number(text).is_some() => NAME.to_owned(),
                _ => label,
            }));
        } else {
            let add = |series: Series| tags.extend(series.tags.iter().map(|it| it.0.to_owned()));
            self.for_each_series(query, add).await?;
        }
        Ok(tags)
    }

    /// At least the first `count` paths. It descends the tree in order, so that it reads few
    /// others.
    async fn first_paths(&self, query: &TagQuery, count: usize) -> Result<BTreeSet<String>> {
        let mut paths = BTreeSet::new();
        // The nodes above the current subtree, and for each of them its remaining siblings.
        let mut above = query.path_selector();
        let mut siblings: Vec<Vec<String>> = Vec::new();

        while paths.len() < count {
            let depth = siblings.len();
            let subtree = Selection::Labels(vec![above.clone()]);
            let mut all = self.labels(&subtree, SUBTREE_SERIES_MAX + 1).await?;
            let mut children = Vec::new();
            if all.len() > SUBTREE_SERIES_MAX {
                children = self.values(&subtree, &node_label(depth)).await?;
                children.sort_unstable_by(|a, b| b.cmp(a));
                let itself = [&above[..], &[node_is(depth, "")]].concat();
                all = self.labels(&Selection::Labels(vec![itself]), 1).await?;
            }

            let add = |series: Series| paths.extend(series.tags.get(NAME).map(str::to_owned));
            self.visit(query, all, add).await?;
            siblings.push(children);
            while siblings.pop_if(|nodes| nodes.is_empty()).is_some() {
                above.pop();
            }

            let Some(next) = siblings.last_mut().and_then(Vec::pop) else { break };
            above.push(node_is(siblings.len() - 1, &next));
        }

        Ok(paths)
    }
}
