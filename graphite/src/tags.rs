//! Tag expressions, as `seriesByTag` and the endpoints under `/tags` take them.
//!
//! The semantics are graphite-web's: a missing tag has the empty value, a regular expression is
//! anchored only at the start, and at least one expression must exclude the empty value.
//!
//! Every tag is a label except `name`, which is either a path in the labels `__g0__`, `__g1__`, ...
//! or the label `__name__`. So a query about `name` has two selectors. Matchers cannot express
//! every condition on a whole path: then they select a superset, which [`TagQuery::accepts`]
//! filters.

pub mod search;

use crate::error::{Error, Result, check, excerpt};
use crate::glob::{NODES_MAX, node_label};
use crate::limits::TAG_EXPRESSIONS;
use crate::pattern::Cost;
use crate::series::EXPORTED_NAME;
use crate::storage::Selection;
use m3_metric::go_regex::{self, Anchor, Budget, Captures, Regex, RegexError};
use m3_metric::labels::METRIC_NAME;
use m3_metric::{MatchOp, Matcher};
use regex_syntax::hir::Hir;
use regex_syntax::hir::literal::Extractor;
use std::collections::BTreeSet;

const NAME: &str = "name";

#[derive(Clone, Debug, Default)]
pub struct TagQuery {
    /// The matchers of all tags but `name`.
    labels: Vec<Matcher>,
    /// The conditions on `name`, for series with a metric name.
    metric_name: Vec<Matcher>,
    /// What the conditions on `name` imply for the nodes of a path.
    nodes: Vec<Matcher>,
    filters: Vec<NameFilter>,
    cost: Cost,
    requires_value: bool,
}

#[derive(Clone, Debug)]
enum NameFilter {
    Not(String),
    Matches(Regex),
    DoesNotMatch(Regex),
}

impl TagQuery {
    pub fn parse(expressions: &[impl AsRef<str>]) -> Result<Self> {
        let query = Self::of(expressions)?;
        if query.requires_value { Ok(query) } else { Err(Error::NoRequiredTag) }
    }

    /// Unlike [`Self::parse`], accepts expressions that all match the empty value.
    fn of(expressions: &[impl AsRef<str>]) -> Result<Self> {
        check(&TAG_EXPRESSIONS, expressions.len())?;
        let mut query = Self::default();
        for expression in expressions {
            let (tag, op, value) = split(expression.as_ref())?;
            query.add(tag, op, value)?;
        }
        Ok(query)
    }

    fn add(&mut self, tag: &str, op: MatchOp, value: &str) -> Result<()> {
        if let MatchOp::Regex | MatchOp::NotRegex = op {
            let invalid = |cause| Error::TagPattern { pattern: excerpt(value), cause };
            return self.add_pattern(tag, op, value).map_err(invalid);
        }

        self.requires_value |= (op == MatchOp::Equal) != value.is_empty();
        self.push(tag, op, value.to_owned());

        match (tag, op) {
            (NAME, MatchOp::Equal) => {
                // The empty node at the end excludes longer paths. One within the path would too.
                let nodes = value.split('.').take(NODES_MAX + 1).chain([""]);
                self.nodes.extend(nodes.enumerate().map(|(index, node)| node_is(index, node)));
                if value.split('.').any(str::is_empty) {
                    self.nodes.push(node_is(0, ""));
                }
            }
            (NAME, _) if !value.is_empty() => self.filters.push(NameFilter::Not(value.to_owned())),
            _ => {}
        }
        Ok(())
    }

    fn add_pattern(
        &mut self,
        tag: &str,
        op: MatchOp,
        pattern: &str,
    ) -> std::result::Result<(), RegexError> {
        self.cost = self.cost.plus(pattern)?;
        let tree = go_regex::parse(pattern, Anchor::Start, Captures::Drop)?;
        let matches_empty = tree.properties().minimum_len() == Some(0);
        self.requires_value |= (op == MatchOp::Regex) != matches_empty;
        self.push(tag, op, format!("(?:{pattern}).*"));

        if tag == NAME {
            let regex = Regex::of_tree(tree.clone(), Anchor::Start, Captures::Drop)?;
            if op == MatchOp::Regex {
                self.nodes.extend(implied_nodes(&tree));
                self.filters.push(NameFilter::Matches(regex));
            } else {
                self.filters.push(NameFilter::DoesNotMatch(regex));
            }
        }
        Ok(())
    }

    fn push(&mut self, tag: &str, op: MatchOp, value: String) {
        match tag {
            NAME => self.metric_name.push(Matcher::new(op, METRIC_NAME, value)),
            tag => self.labels.push(Matcher::new(op, label_of(tag), value)),
        }
    }

    pub fn selection(&self) -> Selection {
        Selection::Labels(match (self.metric_name.is_empty(), self.labels.is_empty()) {
            (true, true) => Vec::new(),
            (true, false) => vec![self.labels.clone()],
            (false, _) => vec![self.path_selector(), self.metric_selector()],
        })
    }

    fn path_selector(&self) -> Vec<Matcher> {
        let has_path = Matcher::new(MatchOp::NotEqual, node_label(0), "");
        // The index would read every first node for it, even if another matcher implies it.
        let is_implied =
            self.nodes.iter().any(|it| it.name == has_path.name && !it.value.is_empty());
        let contradicts = self.nodes.contains(&node_is(0, ""));
        let matchers = self.nodes.iter().chain(&self.labels).cloned();
        matchers.chain((!is_implied || contradicts).then_some(has_path)).collect()
    }

    fn metric_selector(&self) -> Vec<Matcher> {
        let matchers = self.metric_name.iter().chain(&self.labels).cloned();
        matchers.chain([Matcher::new(MatchOp::NotEqual, METRIC_NAME, ""), node_is(0, "")]).collect()
    }

    /// Whether a series of the selection with this tag `name` meets all conditions.
    pub fn accepts(&self, name: &str, budget: &Budget) -> Result<bool> {
        let accepts = self.filters.iter().all(|filter| match filter {
            NameFilter::Not(other) => name != other,
            NameFilter::Matches(regex) => regex.is_match(name, budget) == Ok(true),
            NameFilter::DoesNotMatch(regex) => regex.is_match(name, budget) == Ok(false),
        });
        budget.check()?;
        Ok(accepts)
    }

    /// Whether the selection needs no filtering.
    pub fn is_exact(&self) -> bool {
        self.filters.is_empty()
    }

    pub(crate) fn cost(&self) -> Cost {
        self.cost
    }
}

/// The tag, the operator and the value.
fn split(expression: &str) -> Result<(&str, MatchOp, &str)> {
    let (tag, rest) = expression.split_at(expression.find(['!', '=']).unwrap_or(0));
    let operators = [
        ("!=~", MatchOp::NotRegex),
        ("!=", MatchOp::NotEqual),
        ("=~", MatchOp::Regex),
        ("=", MatchOp::Equal),
    ];

    (operators.into_iter())
        .find_map(|(symbol, op)| Some((tag, op, rest.strip_prefix(symbol)?)))
        .filter(|_| !tag.is_empty() && !tag.contains(';'))
        .ok_or_else(|| Error::TagExpression(excerpt(expression)))
}

/// The label that stores a tag other than `name`.
fn label_of(tag: &str) -> &str {
    if tag == EXPORTED_NAME { NAME } else { tag }
}

fn node_is(index: usize, node: &str) -> Matcher {
    Matcher::new(MatchOp::Equal, node_label(index), node)
}

/// Matchers that hold for every path whose start matches `tree`, so that the index skips most
/// others.
fn implied_nodes(tree: &Hir) -> Vec<Matcher> {
    let prefixes = Extractor::new().extract(tree);
    // A prefix may end within a character.
    let prefixes: Vec<&str> = (prefixes.literals().unwrap_or_default().iter())
        .map(|prefix| prefix.as_bytes().utf8_chunks().next().map_or("", |chunk| chunk.valid()))
        .collect();

    let matcher = |index: usize| {
        let choice = |prefix: &&str| {
            let mut nodes = prefix.split('.').skip(index);
            let node = regex_syntax::escape(nodes.next().filter(|node| !node.is_empty())?);
            Some(if nodes.next().is_some() { node } else { node + ".*" })
        };
        let choices: BTreeSet<String> = prefixes.iter().map(choice).collect::<Option<_>>()?;
        let pattern = Vec::from_iter(choices).join("|");
        (!pattern.is_empty()).then(|| Matcher::new(MatchOp::Regex, node_label(index), pattern))
    };
    (0..NODES_MAX).map_while(matcher).collect()
}

#[cfg(test)]
mod tests;
