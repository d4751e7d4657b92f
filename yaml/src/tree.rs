//! The values of a YAML document.
//!
//! A scalar keeps its spelling, because only its reader knows whether `no` is a country or a
//! boolean. Readers of numbers and booleans use [`Tree::canonical`].

use std::path::Path;
use std::rc::Rc;

/// A value and its location. An alias shares the contents of its anchor.
#[derive(Clone, Debug)]
pub struct Tree {
    pub file: Rc<Path>,
    /// Counted from 1.
    pub line: usize,
    pub node: Node,
    /// Whether neither quotes nor a tag make a scalar a text.
    pub(crate) is_plain: bool,
    /// The levels below it, which aliases can make more than the text has.
    pub(crate) height: u8,
}

/// A scalar is its text as it was written, without quotes and escapes.
#[derive(Clone, Debug)]
pub enum Node {
    Null,
    Scalar(Rc<str>),
    List(Rc<[Tree]>),
    Map(Rc<[Entry]>),
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub key: String,
    /// The line of the key.
    pub line: usize,
    pub value: Tree,
}

impl Tree {
    /// The directory of the value's file.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }

    /// The entries of a map; none for any other value.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        if let Node::Map(entries) = &self.node { entries } else { &[] }
    }

    /// The value of the first entry whose key is one of `keys`.
    #[must_use]
    pub fn child(&self, keys: &[&str]) -> Option<&Self> {
        let found = self.entries().iter().find(|entry| keys.contains(&entry.key.as_str()));
        found.map(|entry| &entry.value)
    }

    /// The value as a text; empty if there is none, and `None` for a list or a map.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        match &self.node {
            Node::Null => Some(""),
            Node::Scalar(text) => Some(text),
            Node::List(_) | Node::Map(_) => None,
        }
    }

    /// Whether the value is a scalar that cannot be a number or a boolean.
    #[must_use]
    pub fn is_text(&self) -> bool {
        matches!(self.node, Node::Scalar(_)) && self.resolved().is_none()
    }

    /// The value for a setting that is no text: a number in decimal, a boolean as `true` or
    /// `false`, and anything else as [`Tree::describe`] has it.
    #[must_use]
    pub fn canonical(&self) -> String {
        self.resolved().unwrap_or_else(|| self.describe())
    }

    /// Describes the value for an error message.
    #[must_use]
    pub fn describe(&self) -> String {
        match &self.node {
            Node::Null => "nothing".to_string(),
            Node::Scalar(text) => text.to_string(),
            Node::List(_) => "a list".to_string(),
            Node::Map(_) => "keys".to_string(),
        }
    }

    /// The number or boolean that YAML reads in a scalar: `true` for `yes`, `31` for `0x1F`.
    #[must_use]
    pub fn resolved(&self) -> Option<String> {
        let text = self.text().filter(|_| self.is_plain)?.to_ascii_lowercase();
        match text.as_str() {
            "true" | "yes" | "y" | "on" => Some("true".to_owned()),
            "false" | "no" | "n" | "off" => Some("false".to_owned()),
            ".nan" => Some(f64::NAN.to_string()),
            ".inf" | "+.inf" => Some(f64::INFINITY.to_string()),
            "-.inf" => Some(f64::NEG_INFINITY.to_string()),
            // Rust would read `nan` and `infinity` as numbers.
            _ if !text.contains(|one: char| one.is_ascii_digit()) => None,
            _ => match integer(&text) {
                Some(number) => Some(number.to_string()),
                None => text.parse::<f64>().ok().map(|number| number.to_string()),
            },
        }
    }
}

/// Parses a lowercase integer, which may have a prefix for its base and `_` between digits.
fn integer(text: &str) -> Option<i128> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (base, digits) = match unsigned.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        Some((start, _)) if start.starts_with('0') => return None,
        _ => (10, unsigned),
    };
    if digits.starts_with('+') || digits.split('_').any(str::is_empty) {
        return None;
    }

    let magnitude = i128::from(u64::from_str_radix(&digits.replace('_', ""), base).ok()?);
    Some(if text.starts_with('-') { -magnitude } else { magnitude })
}
