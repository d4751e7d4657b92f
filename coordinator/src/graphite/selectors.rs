//! Selectors for a glob with `**`, which spans nodes and so has no matcher of its own.
//!
//! What precedes the first `**` fixes the first nodes of a path. What follows the last one fixes
//! the last nodes, which takes one selector for each length of path. The selectors may match more
//! than the glob, so the caller filters the paths.

use m3_graphite::glob::{Glob, Node, node_label};
use m3_metric::{MatchOp, Matcher};

/// The two ends of a glob with `**`.
pub(super) struct Ends {
    /// Selects the paths that begin as the glob does.
    pub head: Vec<Matcher>,
    /// What the last nodes must be; empty if they may be anything.
    tail: Vec<Node>,
    /// Whether `head` selects nothing but what the glob matches.
    pub is_exact: bool,
}

impl Ends {
    pub(super) fn of(glob: &Glob) -> Self {
        let text = glob.text();
        let (before, rest) = text.split_once("**").unwrap_or((text, ""));
        let after = rest.rsplit("**").next().unwrap_or_default();

        // Within brackets or after a backslash, the stars may be plain characters.
        let is_plain = !text.contains('\\') && !text.split('[').skip(1).any(has_star_in_class);
        let parse = |text: String| Glob::parse(&text).ok().filter(|_| is_plain);
        let head = parse(format!("{before}*"));
        let after = after.strip_prefix('.').unwrap_or(after).trim_start_matches('*');
        let tail = parse(format!("*{after}")).filter(|tail| tail.nodes() != [Node::Any]);
        Self {
            is_exact: head.is_some() && rest.is_empty(),
            head: head.map_or_else(|| glob.matchers(), |head| with_last_node(&head)),
            tail: tail.map(|tail| tail.nodes().to_vec()).unwrap_or_default(),
        }
    }

    /// Whether [`Self::selectors`] are narrower than the head.
    pub(super) const fn has_tail(&self) -> bool {
        !self.tail.is_empty()
    }

    /// Disjoint selectors for the paths of up to `nodes_max` nodes that have both ends.
    pub(super) fn selectors(&self, nodes_max: usize) -> Vec<Vec<Matcher>> {
        let of_length = |length: usize| {
            let mut matchers = self.head.clone();
            for (index, node) in (length - self.tail.len()..).zip(&self.tail) {
                matchers.extend(match node {
                    Node::Literal(text) => {
                        Some(Matcher::new(MatchOp::Equal, node_label(index), text))
                    }
                    Node::Pattern(text) => {
                        Some(Matcher::new(MatchOp::Regex, node_label(index), text))
                    }
                    Node::Any => None,
                });
            }

            matchers.push(Matcher::new(MatchOp::NotEqual, node_label(length - 1), ""));
            matchers.push(Matcher::new(MatchOp::Equal, node_label(length), ""));
            matchers
        };
        (self.tail.len().max(1)..=nodes_max).map(of_length).collect()
    }
}

fn has_star_in_class(after_bracket: &str) -> bool {
    after_bracket.split(']').next().is_some_and(|class| class.is_empty() || class.contains('*'))
}

fn with_last_node(glob: &Glob) -> Vec<Matcher> {
    let mut matchers = glob.node_matchers();
    let last = Matcher::new(MatchOp::NotEqual, node_label(glob.nodes().len().max(1) - 1), "");
    if !matchers.contains(&last) {
        matchers.push(last);
    }
    matchers
}
