//! Parses a text into a tree, and resolves aliases and merge keys.

use crate::tree::{Entry, Node, Tree};
use base64::prelude::{BASE64_STANDARD, Engine};
use granit_parser::{Event, Parser, ScalarStyle, StrInput, options};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;

/// The bytes that each node of the tree counts against [`Limits::bytes`], besides its text.
pub const NODE_BYTES: usize = 64;

/// The most bytes that are parsed again in total. Each comment that lacks a space before its `#`
/// makes the text be parsed once more.
const REPEATED_BYTES_MAX: usize = 4 << 20;

/// The limits on a document. An alias counts like a full copy of its anchor's value.
#[derive(Clone, Copy)]
pub struct Limits {
    pub depth: usize,
    pub nodes: usize,
    pub bytes: usize,
}

impl Limits {
    pub const DEFAULT: Self = Self { depth: 64, nodes: 250_000, bytes: 64 << 20 };
}

pub struct Document {
    pub root: Tree,
    /// The line of the next document that is not empty, which is not read.
    pub next_line: Option<usize>,
}

#[derive(Debug, thiserror::Error)]
#[error("line {line}: {kind}")]
pub struct Error {
    pub line: usize,
    pub kind: ErrorKind,
    /// The byte at which the syntax is wrong.
    offset: Option<usize>,
}

#[derive(Debug, thiserror::Error)]
pub enum ErrorKind {
    #[error("{0}")]
    Syntax(String),
    #[error("exceeds the limit of {max} {what}")]
    Limit { what: &'static str, max: usize },
    #[error("{what} must be {expected}")]
    Expected { what: &'static str, expected: &'static str },
    #[error("{0:?} appears twice in one section; merge the two entries into one")]
    RepeatedKey(String),
}

impl ErrorKind {
    const fn at(self, line: usize) -> Error {
        Error { line, kind: self, offset: None }
    }
}

impl Document {
    /// The root, for readers that accept only one document.
    pub fn only(self) -> Result<Tree, Error> {
        let reason = "a second document begins here, and a configuration is one; give each in a \
                      file of its own";
        self.next_line.map_or(Ok(self.root), |line| Err(ErrorKind::Syntax(reason.into()).at(line)))
    }
}

/// Parses the first document of `text`. `file` is only recorded in the tree.
pub fn parse(file: &Path, text: &str, limits: Limits) -> Result<Document, Error> {
    assert!(limits.depth < u8::MAX.into(), "heights fit into a byte");
    let mut text = Cow::Borrowed(text.trim_start_matches('\u{feff}'));
    let mut repeated_bytes = 0;

    // Go's parser accepts `[a]#comment`, but ours needs a space before the `#`. Only a parse error
    // distinguishes such a comment from a `#` in a string. So insert a space at the error, and
    // parse again.
    loop {
        let error = match parse_strictly(file, &text, limits) {
            Err(error) => error,
            document => return document,
        };
        repeated_bytes += text.len();
        match error.offset.filter(|at| is_attached_comment(&text, *at)) {
            Some(at) if repeated_bytes <= REPEATED_BYTES_MAX => text.to_mut().insert(at, ' '),
            _ => return Err(no_break_space(&text, &error).unwrap_or(error)),
        }
    }
}

fn is_attached_comment(text: &str, offset: usize) -> bool {
    text.split_at_checked(offset).is_some_and(|(before, rest)| {
        before.ends_with(['[', ']', '{', '}', ',', '\'', '"']) && rest.starts_with('#')
    })
}

fn parse_strictly(file: &Path, text: &str, limits: Limits) -> Result<Document, Error> {
    // Do not emit comments: the parser limits how many consecutive ones it emits, and users comment
    // out whole rules.
    let options = options! { emit_comments: false };
    let mut loader = Loader {
        file: file.into(),
        events: Parser::new_from_str_with_options(text, options),
        anchors: BTreeMap::new(),
        size: Size::default(),
        limits,
    };
    loader.document()
}

/// Adds a hint to a syntax error if an earlier line, or its own, has a no-break space where YAML
/// needs a space. Text copied from a web page may have one. It is invisible, and the parser often
/// fails only on the next line.
fn no_break_space(text: &str, error: &Error) -> Option<Error> {
    let ErrorKind::Syntax(reason) = &error.kind else { return None };
    let has_one = |line: &str| {
        line.trim_start_matches([' ', '-']).starts_with('\u{a0}') || line.contains(":\u{a0}")
    };

    let line = text.lines().take(error.line).position(has_one)? + 1;
    let hint = format!("{reason}; line {line} has a no-break space (U+00A0): use a plain space");
    Some(ErrorKind::Syntax(hint).at(error.line))
}

#[derive(Clone, Copy, Default)]
struct Size {
    nodes: usize,
    text_bytes: usize,
}

struct Loader<'a> {
    file: Rc<Path>,
    events: Parser<'a, StrInput<'a>>,
    /// The value of each anchor, and the size of its contents.
    anchors: BTreeMap<usize, (Tree, Size)>,
    size: Size,
    limits: Limits,
}

impl Loader<'_> {
    fn document(&mut self) -> Result<Document, Error> {
        let root = self.next_tree(0)?.unwrap_or_else(|| self.tree(Node::Null, 1));
        while let Some(next) = self.next_tree(0)? {
            if !matches!(next.node, Node::Null) {
                return Ok(Document { root, next_line: Some(next.line) });
            }
        }
        Ok(Document { root, next_line: None })
    }

    /// Reads the next value with all its children. `None` at the end of a list, a map or the text.
    fn next_tree(&mut self, depth: usize) -> Result<Option<Tree>, Error> {
        let before = self.size;
        while let Some(event) = self.events.next() {
            let (event, span) = event.map_err(|error| {
                let reason = format!("{} in column {}", error.info(), error.marker().col() + 1);
                let offset = error.marker().byte_offset();
                Error { offset, ..ErrorKind::Syntax(reason).at(error.marker().line()) }
            })?;
            let line = span.start.line();
            self.check_limits(depth, line)?;

            let (tree, anchor) = match event {
                Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                    self.size.text_bytes += text.len();
                    (self.scalar(&text, style, tag.as_ref().map(|tag| tag.suffix()), line)?, anchor)
                }
                Event::SequenceStart { anchor_id: anchor, .. } => {
                    let items = self.children(depth)?;
                    (self.tree(Node::List(items.into()), line), anchor)
                }
                Event::MappingStart { anchor_id: anchor, .. } => {
                    let entries = entries(&self.children(depth)?)?;
                    (self.tree(Node::Map(entries.into()), line), anchor)
                }
                Event::Alias { anchor_id, .. } => (self.alias(anchor_id, line)?, 0),
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => break,
                _ => continue,
            };

            if anchor != 0 {
                let nodes = self.size.nodes - before.nodes;
                let text_bytes = self.size.text_bytes - before.text_bytes;
                self.anchors.insert(anchor, (tree.clone(), Size { nodes, text_bytes }));
            }
            self.size.nodes += 1;
            self.check_limits(depth + usize::from(tree.height), line)?;
            return Ok(Some(tree));
        }

        Ok(None)
    }

    fn children(&mut self, depth: usize) -> Result<Vec<Tree>, Error> {
        std::iter::from_fn(|| self.next_tree(depth + 1).transpose()).collect()
    }

    fn alias(&mut self, anchor: usize, line: usize) -> Result<Tree, Error> {
        let cycle = || ErrorKind::Syntax("an anchor contains its own alias".into()).at(line);
        let (tree, size) = self.anchors.get(&anchor).ok_or_else(cycle)?;

        self.size.nodes += size.nodes;
        self.size.text_bytes += size.text_bytes;
        Ok(Tree { line, ..tree.clone() })
    }

    fn scalar(
        &self,
        text: &str,
        style: ScalarStyle,
        tag: Option<&str>,
        line: usize,
    ) -> Result<Tree, Error> {
        let is_plain = match tag {
            Some("str" | "binary" | "!" | "") => false,
            Some("bool" | "float" | "int" | "merge" | "null") => true,
            _ => matches!(style, ScalarStyle::Plain { .. }),
        };
        let decoded = || {
            let bytes = BASE64_STANDARD.decode(String::from_iter(text.split_whitespace()));
            String::from_utf8(bytes.ok()?).ok()
        };

        let node = match text {
            "" | "~" | "null" | "Null" | "NULL" if is_plain => Node::Null,
            _ if tag == Some("null") => Node::Null,
            _ if tag == Some("binary") => {
                let invalid = ErrorKind::Expected { what: "!!binary", expected: "UTF-8 in base64" };
                Node::Scalar(decoded().ok_or(invalid.at(line))?.into())
            }
            _ => Node::Scalar(text.into()),
        };
        Ok(Tree { is_plain, ..self.tree(node, line) })
    }

    fn tree(&self, node: Node, line: usize) -> Tree {
        let below = match &node {
            Node::List(items) => items.iter().map(|item| item.height).max(),
            Node::Map(entries) => entries.iter().map(|entry| entry.value.height).max(),
            Node::Null | Node::Scalar(_) => None,
        };
        let height = below.map_or(0, |height| height + 1);
        Tree { file: Rc::clone(&self.file), line, node, is_plain: false, height }
    }

    fn check_limits(&self, depth: usize, line: usize) -> Result<(), Error> {
        let check = |used, max, what| {
            if used > max { Err(ErrorKind::Limit { what, max }.at(line)) } else { Ok(()) }
        };
        let bytes = self.size.text_bytes + self.size.nodes * NODE_BYTES;

        check(depth, self.limits.depth, "levels of nesting")?;
        check(self.size.nodes, self.limits.nodes, "keys and values with aliases expanded")?;
        check(bytes, self.limits.bytes, "bytes of YAML with its aliases expanded")
    }
}

/// Builds a map's entries from `children`, which alternate between keys and values. A map's own
/// keys win over those that `<<` merges in, and an earlier merged map wins over a later one.
fn entries(children: &[Tree]) -> Result<Vec<Entry>, Error> {
    let expected = |what, expected| ErrorKind::Expected { what, expected };
    let mut entries = Vec::with_capacity(children.len() / 2);
    let mut keys = BTreeSet::new();
    let mut merged = Vec::new();

    for [key, value] in children.as_chunks().0 {
        let name = key.text().ok_or_else(|| {
            expected("a key", "text; quote values that begin with {{").at(key.line)
        })?;
        if matches!(key.node, Node::Null) {
            return Err(expected("a key", "text; quote null and ~").at(key.line));
        }

        let is_merge = name == "<<" && key.is_plain;
        if is_merge {
            add_merged(value, &mut merged);
        } else if keys.insert(name) {
            entries.push(Entry { line: key.line, key: name.into(), value: value.clone() });
        } else {
            return Err(ErrorKind::RepeatedKey(name.into()).at(key.line));
        }
    }

    for tree in merged {
        if !matches!(tree.node, Node::Map(_) | Node::Null) {
            return Err(expected("<<", "a map or a list of maps").at(tree.line));
        }
        entries.extend(tree.entries().iter().filter(|entry| keys.insert(&entry.key)).cloned());
    }

    Ok(entries)
}

fn add_merged<'a>(value: &'a Tree, merged: &mut Vec<&'a Tree>) {
    match &value.node {
        Node::List(items) => items.iter().for_each(|item| add_merged(item, merged)),
        _ => merged.push(value),
    }
}
