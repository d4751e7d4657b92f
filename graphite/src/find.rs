//! Browses the tree of paths: find, expand and the index.
//!
//! The children of a node are the values of one label, which the index knows without reading a
//! path. So the cost of a find follows its result, not the number of series below it.

use crate::error::{Result, check};
use crate::glob::{self, Glob, node_label};
use crate::limits::{PATHS, SEARCHES};
use crate::series::{Range, node_number};
use crate::storage::{Selection, Storage};
use m3_metric::go_regex::Budget;
use m3_metric::{Labels, MatchOp, Matcher, slices};
use std::collections::BTreeMap;

/// The memory of a result besides its text.
const ENTRY_BYTES: usize = 96;
/// Results between two yields.
const ENTRIES_PER_YIELD: usize = 1024;

/// A node that a find matches. It is a leaf, a branch, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// From [`find`], the query with its last node replaced by `text`; from [`paths`], the path.
    pub id: String,
    pub text: String,
    pub is_leaf: bool,
    pub is_branch: bool,
}

/// The path of a series, without its tags.
#[must_use]
pub fn path_of(labels: &Labels) -> String {
    let node = |(name, value)| Some((node_number(name)?, value));
    let mut nodes: Vec<(usize, &str)> = labels.iter().filter_map(node).collect();
    nodes.sort_unstable();
    nodes.into_iter().map(|(_, node)| node).collect::<Vec<_>>().join(".")
}

/// The last nodes of the paths that match, sorted.
///
/// With `**` the result is M3's: every node of the matching paths from the query's last position
/// on, as a branch, and nothing for `**` alone.
pub async fn find(storage: &dyn Storage, glob: &Glob, range: Range) -> Result<Vec<Node>> {
    let prefix = &glob.text()[..glob.text().rfind('.').map_or(0, |dot| dot + 1)];
    let mut searches = Vec::new();

    if !glob.is_recursive() {
        let label = node_label(glob.nodes().len() - 1);
        let [leaves, branches] =
            [true, false].map(|is_leaf| Selection::Labels(vec![selector(glob, is_leaf)]));
        searches = vec![(leaves, label.clone(), true), (branches, label, false)];
    } else if glob.text() != "**" {
        let selection = Selection::Path(glob.clone());
        let first = prefix.matches('.').count();
        for label in storage.label_names(&selection, range).await? {
            if node_number(&label).is_some_and(|index| index >= first) {
                searches.push((selection.clone(), label, false));
            }
        }
    }

    let mut found = Found::new(storage);
    for (selection, label, is_leaf) in searches {
        for text in storage.label_values(&selection, &label, range).await? {
            found.add(text, is_leaf).await?;
        }
    }

    let bytes = slices::sum(found.all.keys().map(|text| (prefix.len() + text.len()) as u64));
    storage.reserve(storage.in_slices(bytes).await? as usize)?;
    let node = |(text, Kind { is_leaf, is_branch }): (String, _)| Node {
        id: [prefix, &text].concat(),
        text,
        is_leaf,
        is_branch,
    };
    storage.in_slices(slices::collect(found.all.into_iter().map(node))).await
}

/// The paths and, unless `leaves_only`, the branches that match; sorted.
pub async fn expand(
    storage: &dyn Storage,
    glob: &Glob,
    leaves_only: bool,
    range: Range,
) -> Result<Vec<String>> {
    let paths = search_paths(storage, glob, leaves_only, range).await?;
    storage.in_slices(slices::collect(paths.into_keys())).await
}

/// Like [`find`], but as graphite-web finds: one node for each path, which is its `id`.
pub async fn paths(storage: &dyn Storage, glob: &Glob, range: Range) -> Result<Vec<Node>> {
    let node = |(id, Kind { is_leaf, is_branch }): (String, _)| {
        let text = id.rsplit('.').next().unwrap_or_default().to_owned();
        Node { id, text, is_leaf, is_branch }
    };
    let paths = search_paths(storage, glob, false, range).await?;
    storage.in_slices(slices::collect(paths.into_iter().map(node))).await
}

async fn search_paths(
    storage: &dyn Storage,
    glob: &Glob,
    leaves_only: bool,
    range: Range,
) -> Result<BTreeMap<String, Kind>> {
    let mut paths = Found::new(storage);
    let regex = (glob.is_recursive() && !leaves_only).then(|| glob.regex()).transpose()?;
    let budget = Budget::default();

    for labels in storage.series(&Selection::Path(glob.clone()), range, PATHS.max + 1).await? {
        let path = path_of(&labels);
        if let Some(regex) = &regex {
            for branch in path.match_indices('.').map(|(end, _)| &path[..end]) {
                if regex.is_match(branch, &budget)? {
                    paths.add(branch.to_owned(), false).await?;
                }
                if budget.end_slice() {
                    storage.yield_now().await?;
                }
            }
        }
        paths.add(path, true).await?;
    }

    if !leaves_only && !glob.is_recursive() {
        expand_branches(storage, glob, range, &mut paths).await?;
    }
    Ok(paths.all)
}

/// All paths, sorted.
pub async fn index(storage: &dyn Storage, range: Range) -> Result<Vec<String>> {
    expand(storage, &Glob::parse("**")?, true, range).await
}

/// Adds the branches that match, without reading the series below them.
///
/// If at most one node has several values, they are the result. Otherwise the search is repeated
/// for each value of the node with the fewest.
async fn expand_branches(
    storage: &dyn Storage,
    glob: &Glob,
    range: Range,
    paths: &mut Found<'_>,
) -> Result<()> {
    let literal = |node: &glob::Node| match node {
        glob::Node::Literal(text) => Some(text.clone()),
        glob::Node::Any | glob::Node::Pattern(_) => None,
    };
    let mut pending: Vec<Vec<Option<String>>> = vec![glob.nodes().iter().map(literal).collect()];
    let mut searches = 0;

    while let Some(mut known) = pending.pop() {
        let mut matchers = selector(glob, false);
        for (index, text) in known.iter().enumerate() {
            let equal =
                text.as_ref().map(|text| Matcher::new(MatchOp::Equal, node_label(index), text));
            matchers.extend(equal.filter(|equal| !matchers.contains(equal)));
        }

        let selection = Selection::Labels(vec![matchers]);
        // The last node is searched in any case, which shows whether anything matches.
        let is_open = |index: &usize| known[*index].is_none() || index + 1 == known.len();
        let mut open = Vec::new();
        for index in (0..known.len()).filter(is_open) {
            searches += 1;
            check(&SEARCHES, searches)?;
            open.push((index, storage.label_values(&selection, &node_label(index), range).await?));
        }

        open.sort_by_key(|(_, values)| values.len());
        let several = open.iter().filter(|(_, values)| values.len() > 1).count();
        open.truncate(open.len() - several.saturating_sub(1));

        let Some((index, values)) = open.pop() else { continue };
        if open.iter().any(|(_, only)| only.is_empty()) {
            continue;
        }

        open.into_iter().for_each(|(index, mut only)| known[index] = only.pop());
        if several > 1 {
            check(&SEARCHES, searches + pending.len() + values.len())?;
        }

        for value in values {
            known[index] = Some(value);
            if several > 1 {
                storage.reserve(known.iter().flatten().map(|node| node.len() + 24).sum())?;
                pending.push(known.clone());
            } else {
                let nodes: Vec<&str> = known.iter().flatten().map(String::as_str).collect();
                paths.add(nodes.join("."), false).await?;
            }
        }
    }

    Ok(())
}

/// Selects the series that end with the glob's last node, or those that go on.
fn selector(glob: &Glob, is_leaf: bool) -> Vec<Matcher> {
    let op = if is_leaf { MatchOp::Equal } else { MatchOp::NotEqual };
    let mut matchers = glob.node_matchers();
    matchers.push(Matcher::new(op, node_label(glob.nodes().len()), ""));
    matchers
}

#[derive(Clone, Copy, Default)]
struct Kind {
    is_leaf: bool,
    is_branch: bool,
}

/// The nodes or paths of a result, within the limits of the request.
struct Found<'a> {
    storage: &'a dyn Storage,
    all: BTreeMap<String, Kind>,
    added: usize,
}

impl<'a> Found<'a> {
    fn new(storage: &'a dyn Storage) -> Self {
        Self { storage, all: BTreeMap::new(), added: 0 }
    }

    async fn add(&mut self, text: String, is_leaf: bool) -> Result<()> {
        let before = self.all.len();
        let bytes = text.len() + ENTRY_BYTES;
        let kind = self.all.entry(text).or_default();
        *if is_leaf { &mut kind.is_leaf } else { &mut kind.is_branch } = true;
        if self.all.len() > before {
            check(&PATHS, self.all.len())?;
            self.storage.reserve(bytes)?;
        }

        self.added += 1;
        if self.added.is_multiple_of(ENTRIES_PER_YIELD) {
            self.storage.yield_now().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
