//! Parses the YAML of a rule file into a tree with line numbers, resolving aliases and merge keys.
//!
//! Scalars stay text, since `no` and `010` are label values like any other. Aliases share their
//! node, but count against the limits as if they were copies.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, StrInput, options};

use super::{Parsed, Problem, Reason};
use crate::limits::{FILE_BYTES_MAX, FILE_DEPTH_MAX};

/// What a node costs besides its text.
pub(super) const NODE_BYTES: usize = 64;

#[derive(Clone)]
pub(super) struct Node {
    pub(super) line: usize,
    pub(super) content: Content,
    /// The levels below it, which aliases can make more than the text has.
    height: usize,
}

#[derive(Clone)]
pub(super) enum Content {
    Null,
    /// The key `<<` without quotes.
    Merge,
    Text(Rc<str>),
    List(Rc<[Node]>),
    Map(Rc<[Entry]>),
}

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) line: usize,
    pub(super) key: Rc<str>,
    pub(super) value: Node,
}

impl Node {
    /// The text of a scalar, which is empty for null.
    pub(super) fn text(&self) -> Option<&str> {
        match &self.content {
            Content::Null => Some(""),
            Content::Merge => Some("<<"),
            Content::Text(text) => Some(text),
            Content::List(_) | Content::Map(_) => None,
        }
    }
}

pub(super) fn parse(text: &str, bytes_max: usize) -> Result<Parsed<Node>, Problem> {
    if text.len() > FILE_BYTES_MAX {
        return Err(Reason::Limit { what: "bytes per rule file", max: FILE_BYTES_MAX }.at(1));
    }

    load(text, bytes_max).map_err(|problem| no_break_space(text, &problem).unwrap_or(problem))
}

/// Text from a web page may have a no-break space where YAML needs a space. Nobody can see it, and
/// the parser often fails only on the next line.
fn no_break_space(text: &str, problem: &Problem) -> Option<Problem> {
    let Reason::Yaml(error) = &problem.reason else { return None };
    let has_one = |line: &str| {
        line.trim_start_matches([' ', '-']).starts_with('\u{a0}') || line.contains(":\u{a0}")
    };

    let line = text.lines().take(problem.line).position(has_one)? + 1;
    let hint = format!("{error}; line {line} has a no-break space (U+00A0): use a plain space");
    Some(Reason::Yaml(hint).at(problem.line))
}

fn load(text: &str, bytes_max: usize) -> Result<Parsed<Node>, Problem> {
    // The parser limits consecutive comments that it reports, and whole rules get commented out.
    let options = options! { emit_comments: false };
    let events = Parser::new_from_str_with_options(text.trim_start_matches('\u{feff}'), options);
    let mut loader = Loader { events, anchors: BTreeMap::new(), bytes: 0, bytes_max };
    let value = loader.next_node(0)?.unwrap_or(Node { line: 1, content: Content::Null, height: 0 });

    let further = match loader.next_node(0) {
        Ok(None | Some(Node { content: Content::Null, .. })) => None,
        Ok(Some(node)) => Some(Reason::FurtherDocument.at(node.line)),
        Err(problem) => return Err(problem),
    };
    Ok(Parsed { value, warnings: further.into_iter().collect() })
}

struct Loader<'a> {
    events: Parser<'a, StrInput<'a>>,
    /// The node of each anchor, and its bytes.
    anchors: BTreeMap<usize, (Content, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl Loader<'_> {
    /// `None` at the end of a list, a map or the text.
    fn next_node(&mut self, depth: usize) -> Result<Option<Node>, Problem> {
        let bytes_before = self.bytes;
        while let Some(event) = self.events.next() {
            let (event, span) =
                event.map_err(|error| Reason::Yaml(error.info()).at(error.marker().line()))?;
            let line = span.start.line();
            check_depth(depth, line)?;

            let (content, anchor) = match event {
                Event::Scalar(text, style, anchor, tag) => {
                    self.bytes += text.len();
                    let is_plain =
                        style == ScalarStyle::Plain && tag.is_none_or(|tag| tag.suffix() != "str");
                    (scalar(&text, is_plain), anchor)
                }
                Event::SequenceStart(_, anchor, _) => {
                    (Content::List(self.children(depth)?.into()), anchor)
                }
                Event::MappingStart(_, anchor, _) => (map(&self.children(depth)?)?, anchor),
                Event::Alias(anchor) => {
                    let cycle = || Reason::Yaml("an anchor contains its own alias".into()).at(line);
                    let (content, bytes) = self.anchors.get(&anchor).ok_or_else(cycle)?;
                    self.bytes += bytes;
                    (content.clone(), 0)
                }
                Event::SequenceEnd | Event::MappingEnd => break,
                _ => continue,
            };

            let height = match &content {
                Content::List(items) => items.iter().map(|item| item.height).max(),
                Content::Map(entries) => entries.iter().map(|entry| entry.value.height).max(),
                _ => None,
            };
            let height = height.map_or(0, |height| height + 1);
            check_depth(depth + height, line)?;

            self.bytes += NODE_BYTES;
            if self.bytes > self.bytes_max {
                let what = "bytes of YAML with its aliases expanded";
                return Err(Reason::Limit { what, max: self.bytes_max }.at(line));
            }
            if anchor != 0 {
                self.anchors.insert(anchor, (content.clone(), self.bytes - bytes_before));
            }
            return Ok(Some(Node { line, content, height }));
        }

        Ok(None)
    }

    fn children(&mut self, depth: usize) -> Result<Vec<Node>, Problem> {
        std::iter::from_fn(|| self.next_node(depth + 1).transpose()).collect()
    }
}

fn check_depth(depth: usize, line: usize) -> Result<(), Problem> {
    if depth > FILE_DEPTH_MAX {
        return Err(Reason::Limit { what: "levels of nesting", max: FILE_DEPTH_MAX }.at(line));
    }
    Ok(())
}

fn scalar(text: &str, is_plain: bool) -> Content {
    match text {
        "" | "~" | "null" | "Null" | "NULL" if is_plain => Content::Null,
        "<<" if is_plain => Content::Merge,
        _ => Content::Text(text.into()),
    }
}

/// Pairs up keys and values. A map's own keys win over merged ones, and earlier merges over later.
fn map(children: &[Node]) -> Result<Content, Problem> {
    let expected = |what: &str, expected| Reason::Expected { what: what.into(), expected };
    let mut entries = Vec::new();
    let mut keys = BTreeSet::new();
    let mut merged: &[Node] = &[];

    for [key, value] in children.as_chunks().0 {
        let name = key.text().ok_or_else(|| {
            expected("a key", "text; quote values that begin with {{").at(key.line)
        })?;
        if !keys.insert(name) {
            return Err(Reason::RepeatedKey(name.into()).at(key.line));
        }
        match (&key.content, &value.content) {
            (Content::Merge, Content::List(maps)) => merged = maps,
            (Content::Merge, _) => merged = std::slice::from_ref(value),
            _ => entries.push(Entry { line: key.line, key: name.into(), value: value.clone() }),
        }
    }

    for node in merged {
        let Content::Map(more) = &node.content else {
            return Err(expected("<<", "a map or a list of maps").at(node.line));
        };
        entries.extend(more.iter().filter(|entry| keys.insert(&entry.key)).cloned());
    }

    Ok(Content::Map(entries.into()))
}
