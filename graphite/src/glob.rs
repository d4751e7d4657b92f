//! Globs over paths, translated to label matchers.
//!
//! Node N of a path is the label `__gN__`, so each node of a glob becomes one matcher: an equality
//! for plain text, otherwise a regular expression. Braces become alternatives in that expression
//! and are never multiplied out, so the cost is linear in the glob's length.
//!
//! `**` matches across nodes, which matchers cannot express. They then cover the nodes before it,
//! and the caller filters the paths with [`Glob::regex`].

mod tokens;

use m3_metric::go_regex::{Anchor, Captures, Regex, push_literal};
use m3_metric::limits::{LABELS_PER_SERIES_MAX, QUERY_BYTES_MAX};
use m3_metric::{MatchOp, Matcher};
use std::fmt;
use tokens::{Token, tokenize};

pub const GLOB_BYTES_MAX: usize = QUERY_BYTES_MAX;
/// No series has more labels than this.
pub const NODES_MAX: usize = LABELS_PER_SERIES_MAX;
/// Every `*`, `?`, `[...]` and `{...}` counts once.
pub const WILDCARDS_MAX: usize = 1_000;
pub const BRACE_DEPTH_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid path at character {position}: {problem}")]
pub struct GlobError {
    /// In characters, from 1.
    pub position: usize,
    pub problem: Problem,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("a node is empty; write a name or * between the dots")]
    EmptyNode,
    #[error("'{0}' is not closed; close it, or write \\{0} for the character")]
    Unclosed(char),
    #[error("'{0}' closes nothing; open it, or write \\{0} for the character")]
    Unopened(char),
    #[error("the brackets are empty; list characters or ranges, as in [a-c]")]
    EmptyClass,
    #[error("the range {0}-{1} is reversed; write {1}-{0}")]
    ReversedRange(char, char),
    #[error("braces cannot contain a dot; write one pair for each node, or use group()")]
    DotInBraces,
    #[error("the path ends with a backslash; write \\\\ for the character")]
    TrailingBackslash,
    #[error("the path exceeds the limit of {GLOB_BYTES_MAX} bytes")]
    TooLong,
    #[error("the path exceeds the limit of {NODES_MAX} nodes")]
    TooManyNodes,
    #[error("the path exceeds the limit of {WILDCARDS_MAX} wildcards, brackets and braces")]
    TooManyWildcards,
    #[error("braces exceed the limit of {BRACE_DEPTH_MAX} levels")]
    TooDeep,
    #[error("the path exceeds the size limit of a regular expression; shorten it")]
    TooComplex,
}

/// What a glob requires of one node of a path.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Node {
    Literal(String),
    /// `*`
    Any,
    /// A regular expression in RE2's syntax, without anchors, that must match the whole node.
    Pattern(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Glob {
    text: String,
    nodes: Vec<Node>,
    is_recursive: bool,
    /// The last node is a pattern such as `{,a}`, whose matcher also accepts a missing label.
    last_matches_empty: bool,
}

/// The label that holds node `index` of a path.
#[must_use]
pub fn node_label(index: usize) -> String {
    format!("__g{index}__")
}

impl Glob {
    pub fn parse(text: &str) -> Result<Self, GlobError> {
        let tokens = tokenize(text)?;
        let is_recursive = tokens.contains(&Token::AnyNodes);
        let spans_nodes = |token: &Token| matches!(token, Token::AnyNodes | Token::DotInBraces);
        let nodes = tokens.split(|token| *token == Token::Dot);
        let nodes: Vec<&[Token]> = nodes.take_while(|node| !node.iter().any(spans_nodes)).collect();
        let last = nodes.last().copied().unwrap_or_default();
        let last_matches_empty = last != [Token::AnyText] && matches_empty(last);
        let nodes = nodes.into_iter().map(node_of).collect();
        Ok(Self { text: text.to_owned(), nodes, is_recursive, last_matches_empty })
    }

    /// Like [`Self::parse`], but a glob with an empty node matches nothing. A dashboard's empty
    /// variable leaves such a node in a target.
    pub fn parse_in_target(text: &str) -> Result<Self, GlobError> {
        match Self::parse(text) {
            Err(GlobError { problem: Problem::EmptyNode, .. }) => {
                let text = text.to_owned();
                let nodes = vec![Node::Literal(String::new())];
                Ok(Self { text, nodes, is_recursive: false, last_matches_empty: true })
            }
            result => result,
        }
    }

    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether the glob contains `**`.
    #[must_use]
    pub fn is_recursive(&self) -> bool {
        self.is_recursive
    }

    /// All nodes, or with `**` those before it.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Selects the series whose paths begin with [`Self::nodes`].
    #[must_use]
    pub fn node_matchers(&self) -> Vec<Matcher> {
        let last = self.nodes.len().saturating_sub(1);
        let mut matchers = Vec::with_capacity(self.nodes.len() + 2);
        for (index, node) in self.nodes.iter().enumerate() {
            let label = node_label(index);
            match node {
                Node::Literal(text) => matchers.push(Matcher::new(MatchOp::Equal, label, text)),
                Node::Pattern(text) => matchers.push(Matcher::new(MatchOp::Regex, label, text)),
                // A path that has the last node has all those before it.
                Node::Any if index < last => {}
                Node::Any => matchers.push(has_node(index)),
            }
        }

        if self.last_matches_empty && !self.nodes.is_empty() {
            matchers.push(has_node(last));
        }
        matchers
    }

    /// Selects exactly the matching series, or with `**` a superset of them.
    #[must_use]
    pub fn matchers(&self) -> Vec<Matcher> {
        let mut matchers = self.node_matchers();
        let op = if self.is_recursive { MatchOp::NotEqual } else { MatchOp::Equal };
        matchers.push(Matcher::new(op, node_label(self.nodes.len()), ""));
        matchers
    }

    /// Compiles an expression that matches whole paths.
    pub fn regex(&self) -> Result<Regex, GlobError> {
        let mut pattern = String::from("(?s)(?:");
        let mut previous = None;
        for token in &tokenize(&self.text)? {
            match token {
                // As in M3, `**` includes the dot after it, so that `a.**.b` matches `a.b`.
                Token::Dot | Token::DotInBraces if previous == Some(&Token::AnyNodes) => {}
                Token::Dot => pattern.push_str(r")\.(?:"),
                Token::AnyText => pattern.push_str("[^.]*"),
                Token::AnyCharacter => pattern.push_str("[^.]"),
                Token::Class(class) => pattern.extend(["[", class, "&&[^.]]"]),
                token => push_pattern(&mut pattern, token),
            }
            previous = Some(token);
        }

        pattern.push(')');
        let tree = regex_syntax::parse(&pattern).ok();
        let regex = tree.and_then(|tree| Regex::of_tree(tree, Anchor::Whole, Captures::Drop).ok());
        regex.ok_or(GlobError { position: 1, problem: Problem::TooComplex })
    }
}

impl fmt::Display for Glob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn has_node(index: usize) -> Matcher {
    Matcher::new(MatchOp::NotEqual, node_label(index), "")
}

fn node_of(tokens: &[Token]) -> Node {
    if tokens == [Token::AnyText] {
        return Node::Any;
    }

    let literal = tokens.iter().map(|token| match token {
        Token::Character(character) => Some(*character),
        _ => None,
    });
    literal.collect::<Option<String>>().map(Node::Literal).unwrap_or_else(|| {
        let mut pattern = String::new();
        tokens.iter().for_each(|token| push_pattern(&mut pattern, token));
        Node::Pattern(pattern)
    })
}

/// Translates a token for a label's value. That contains no dot, and the index has shortcuts for
/// `.*` that `[^.]*` would miss.
fn push_pattern(pattern: &mut String, token: &Token) {
    match token {
        Token::Character(character) => push_literal(pattern, *character),
        Token::Dot | Token::DotInBraces => pattern.push_str(r"\."),
        Token::AnyText | Token::AnyNodes => pattern.push_str(".*"),
        Token::AnyCharacter => pattern.push('.'),
        Token::Class(class) => pattern.push_str(class),
        Token::Open => pattern.push_str("(?:"),
        Token::Or => pattern.push('|'),
        Token::Close => pattern.push(')'),
    }
}

fn matches_empty(tokens: &[Token]) -> bool {
    // Whether an earlier alternative matches the empty text, and whether the current one does.
    let mut earlier = false;
    let mut current = true;
    let mut outer = Vec::new();

    for token in tokens {
        (earlier, current) = match token {
            Token::AnyText => (earlier, current),
            Token::Open => {
                outer.push((earlier, current));
                (false, true)
            }
            Token::Or => (earlier || current, true),
            Token::Close => {
                let (outer_earlier, outer_current) = outer.pop().unwrap_or_default();
                (outer_earlier, outer_current && (earlier || current))
            }
            _ => (earlier, false),
        };
    }

    earlier || current
}

#[cfg(test)]
mod tests;
