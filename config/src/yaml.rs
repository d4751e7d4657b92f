//! Parses YAML, with environment variables replaced, into a tree with line numbers.
//!
//! `${VAR}`, `${VAR:default}` and `${VAR:"default"}` are replaced in the text before it is parsed,
//! as M3 does, so that a default in quotes is a YAML string; `$${` stands for `${` itself.
//!
//! A scalar keeps its spelling, because only the setting knows whether `no` is a country or a
//! boolean. Settings that are numbers or booleans read [`Tree::canonical`].

use std::fmt;
use std::path::Path;
use std::rc::Rc;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{NonFiniteFloatPolicy, Spanned};

use super::{ConfigError, FILE_BYTES_MAX, Location};

/// Encloses the name of an unset variable in the text that is parsed.
const UNSET: &str = "m3ring_unset_";

/// A YAML value and its location.
#[derive(Clone, Debug)]
pub(super) struct Tree {
    file: Rc<Path>,
    line: u64,
    pub(super) node: Node,
    /// The number or boolean that YAML reads in a scalar: `true` for `yes`, `31` for `0x1F`.
    resolved: Option<String>,
}

/// A YAML value. A scalar is its text as it was written, without quotes and escapes.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Null,
    Scalar(String),
    List(Vec<Tree>),
    Map(Vec<Entry>),
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) key: String,
    line: u64,
    pub(super) value: Tree,
}

impl Tree {
    pub(super) fn location(&self) -> Location {
        Location::File { file: self.file.to_path_buf(), line: self.line }
    }

    /// The error for this value of `key`.
    pub(super) fn bad_value(&self, key: &str, expected: &str) -> ConfigError {
        ConfigError::BadValue {
            location: self.location(),
            key: key.to_owned(),
            value: self.describe(),
            expected: expected.to_owned(),
        }
    }

    /// The directory of the value's file.
    pub(super) fn directory(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }

    /// The entries of a map; none for any other value.
    pub(super) fn entries(&self) -> &[Entry] {
        if let Node::Map(entries) = &self.node { entries } else { &[] }
    }

    /// The value of the first entry whose key is one of `keys`.
    pub(super) fn child(&self, keys: &[&str]) -> Option<&Self> {
        let found = self.entries().iter().find(|entry| keys.contains(&entry.key.as_str()));
        found.map(|entry| &entry.value)
    }

    /// The value as a text; empty if there is none, and `None` for a list or a map.
    pub(super) fn text(&self) -> Option<&str> {
        match &self.node {
            Node::Null => Some(""),
            Node::Scalar(text) => Some(text),
            Node::List(_) | Node::Map(_) => None,
        }
    }

    /// Whether the value is a scalar that cannot be a number or a boolean.
    pub(super) fn is_text(&self) -> bool {
        matches!(self.node, Node::Scalar(_)) && self.resolved.is_none()
    }

    /// The value for a setting that is no text: a number in decimal, a boolean as `true` or
    /// `false`, and anything else as [`Tree::describe`] has it.
    pub(super) fn canonical(&self) -> String {
        self.resolved.clone().unwrap_or_else(|| self.describe())
    }

    /// Replaces every number and boolean by its canonical form, as earlier versions did in texts
    /// too. Returns whether that changed anything.
    pub(super) fn make_canonical(&mut self) -> bool {
        let mut is_changed = false;
        match &mut self.node {
            Node::Scalar(text) => {
                if let Some(resolved) = self.resolved.as_ref().filter(|new| **new != *text) {
                    text.clone_from(resolved);
                    is_changed = true;
                }
            }
            Node::List(items) => {
                items.iter_mut().for_each(|item| is_changed |= item.make_canonical());
            }
            Node::Map(entries) => {
                entries.iter_mut().for_each(|entry| is_changed |= entry.value.make_canonical());
            }
            Node::Null => {}
        }
        is_changed
    }

    /// Describes the value for an error message.
    pub(super) fn describe(&self) -> String {
        match &self.node {
            Node::Null => "nothing".to_string(),
            Node::Scalar(text) => text.clone(),
            Node::List(_) => "a list".to_string(),
            Node::Map(_) => "keys".to_string(),
        }
    }

    /// Removes the values that contain an unset variable. Fails unless their keys are optional.
    fn remove_unset(
        &mut self,
        key: &str,
        is_optional: &dyn Fn(&str) -> bool,
    ) -> Result<(), ConfigError> {
        match &mut self.node {
            Node::Scalar(text) => match text.split(UNSET).nth(1).map(str::to_owned) {
                Some(_) if is_optional(key) => self.node = Node::Null,
                Some(name) => {
                    return Err(ConfigError::Variable { location: self.location(), name });
                }
                None => {}
            },
            Node::List(items) => {
                items.iter_mut().try_for_each(|item| item.remove_unset(key, &|_| false))?;
            }
            Node::Map(entries) => {
                for entry in entries {
                    if let Some(name) = entry.key.split(UNSET).nth(1).map(str::to_owned) {
                        return Err(ConfigError::Variable { location: entry.location(), name });
                    }
                    let key = format!("{key}.{}", entry.key);
                    entry.value.remove_unset(key.trim_start_matches('.'), is_optional)?;
                }
            }
            Node::Null => {}
        }
        Ok(())
    }

    /// The location that the path `keys` leads to, skipping keys that do not exist. In the first
    /// list on the path it follows the item at index `entry`.
    pub(super) fn location_of(&self, keys: &[&str], entry: usize) -> Location {
        let mut tree = self;
        let mut location = self.location();
        let mut entry = Some(entry);

        for key in keys {
            let Some(found) = tree.entries().iter().find(|entry| entry.key == *key) else {
                continue;
            };

            tree = &found.value;
            location = found.location();
            if let Node::List(items) = &tree.node
                && let Some(item) = entry.take().and_then(|entry| items.get(entry))
            {
                tree = item;
                location = item.location();
            }
        }

        location
    }
}

impl Entry {
    /// The location of the key.
    pub(super) fn location(&self) -> Location {
        Location::File { file: self.value.file.to_path_buf(), line: self.line }
    }
}

/// Replaces the variables in a file's text and parses it. An unset variable is an error, unless it
/// is in the value of a key that `is_optional`.
pub(super) fn parse(
    file: &Path,
    text: &str,
    env: &impl Fn(&str) -> Option<String>,
    is_optional: &dyn Fn(&str) -> bool,
) -> Result<Tree, ConfigError> {
    check_length(file, text)?;
    let (text, unset) = replace_variables(file, text, env)?;
    let Some(unset) = unset else { return parse_verbatim(file, &text) };
    let mut tree = parse_verbatim(file, &text).map_err(|_| unset)?;
    tree.remove_unset("", is_optional)?;
    Ok(tree)
}

fn check_length(file: &Path, text: &str) -> Result<(), ConfigError> {
    if text.len() <= FILE_BYTES_MAX {
        return Ok(());
    }
    Err(ConfigError::Yaml {
        location: Location::File { file: file.to_path_buf(), line: 1 },
        reason: format!("{} bytes, the limit is {FILE_BYTES_MAX}", text.len()),
    })
}

/// Parses a text without replacing variables. `file` is its name in errors.
pub(super) fn parse_verbatim(file: &Path, text: &str) -> Result<Tree, ConfigError> {
    check_length(file, text)?;
    // The parser's offsets do not count a byte order mark.
    let text = text.trim_start_matches('\u{feff}');

    // A hash such as 12e4567 is a valid text, although it is too large for a number.
    let options = serde_saphyr::options! {
        with_snippet: false,
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        // Thousands of tenants may have the same alias. The number of nodes stays bounded.
        budget: serde_saphyr::budget! {
            enforce_alias_anchor_ratio: false,
            max_buffered_comment_events: text.len(),
        },
    };

    let parsed: Spanned<Raw> =
        serde_saphyr::from_str_with_options(text, options).map_err(|error| {
            let line = error.location().map_or(1, |location| location.line());
            let words = error.to_string();
            let first = words.lines().next().unwrap_or_default();

            // The parser's own messages for the first two go on to name its functions and options.
            let reason = match error.without_snippet() {
                serde_saphyr::Error::DuplicateMappingKey { key: Some(key), .. } => {
                    format!("{key:?} appears twice in one section; merge the two entries into one")
                }
                _ if first.contains("multiple YAML documents") => {
                    "a second document begins here, and a configuration is one; give each in a \
                     file of its own"
                        .to_owned()
                }
                _ => first.to_owned(),
            };
            ConfigError::Yaml { location: Location::File { file: file.into(), line }, reason }
        })?;
    Ok(located(&Rc::from(file), text, parsed))
}

/// Whether YAML reads `word` as this very text without quotes, and not as a number, a boolean or
/// null.
pub(super) fn is_plain_text(word: &str) -> bool {
    let parsed = parse_verbatim(Path::new(""), word);
    parsed.is_ok_and(|tree| tree.is_text() && tree.text() == Some(word))
}

/// The tree of `part`, which was parsed from `source`.
fn located(file: &Rc<Path>, source: &str, part: Spanned<Raw>) -> Tree {
    let line = part.referenced.line();
    let written = spelling(source, &part);
    let mut resolved = None;

    let node = match part.value {
        Raw::Null => Node::Null,
        Raw::Text(text) => Node::Scalar(text),
        Raw::Other(canonical) => {
            let text = written.unwrap_or(&canonical).to_owned();
            resolved = Some(canonical);
            Node::Scalar(text)
        }
        Raw::List(items) => {
            Node::List(items.into_iter().map(|item| located(file, source, item)).collect())
        }
        Raw::Map(entries) => Node::Map(
            entries
                .into_iter()
                .map(|(key, value)| Entry {
                    line: key.referenced.line(),
                    key: key.value,
                    value: located(file, source, value),
                })
                .collect(),
        ),
    };
    Tree { file: Rc::clone(file), line, node, resolved }
}

/// How a number or a boolean is spelled in `source`; `None` if it is no single word, as in
/// `!!int "1"`.
fn spelling<'a>(source: &'a str, part: &Spanned<Raw>) -> Option<&'a str> {
    let span = part.defined.span();
    let start = span.byte_offset()? as usize;
    let written = source.get(start..start + span.byte_len()? as usize)?;
    let is_of_word = |byte: u8| byte.is_ascii_alphanumeric() || b"+-._".contains(&byte);
    written.bytes().all(is_of_word).then_some(written)
}

/// Any YAML.
enum Raw {
    Null,
    Text(String),
    /// A number or a boolean, in its canonical form.
    Other(String),
    List(Vec<Spanned<Raw>>),
    Map(Vec<(Spanned<String>, Spanned<Raw>)>),
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RawVisitor)
    }
}

struct RawVisitor;

impl<'de> Visitor<'de> for RawVisitor {
    type Value = Raw;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("keys, a list or a value")
    }

    fn visit_unit<E>(self) -> Result<Raw, E> {
        Ok(Raw::Null)
    }

    fn visit_none<E>(self) -> Result<Raw, E> {
        Ok(Raw::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Raw, D::Error> {
        Raw::deserialize(deserializer)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Raw, E> {
        Ok(Raw::Other(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Raw, E> {
        Ok(Raw::Other(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Raw, E> {
        Ok(Raw::Other(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Raw, E> {
        Ok(Raw::Other(value.to_string()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Raw, E> {
        Ok(Raw::Text(value.to_string()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Raw, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element()? {
            items.push(item);
        }
        Ok(Raw::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Raw, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = access.next_entry()? {
            entries.push(entry);
        }
        Ok(Raw::Map(entries))
    }
}

/// The text with its variables replaced, except in comments. Unset variables are marked with
/// [`UNSET`], and the error for the first one is returned too.
fn replace_variables(
    file: &Path,
    text: &str,
    env: &impl Fn(&str) -> Option<String>,
) -> Result<(String, Option<ConfigError>), ConfigError> {
    let mut replaced = String::with_capacity(text.len());
    let mut unset = None;

    for (index, line) in text.split_inclusive('\n').enumerate() {
        let location = || Location::File { file: file.to_path_buf(), line: index as u64 + 1 };
        let mut rest = line;

        while let Some(start) = rest.find("${") {
            let (before, after) = rest.split_at(start);
            if is_comment(line, line.len() - after.len()) {
                break;
            }
            if let Some(before) = before.strip_suffix('$') {
                replaced.push_str(before);
                replaced.push_str("${");
                rest = &after[2..];
                continue;
            }
            let Some(end) = after.find('}') else {
                let reason = "a variable starts with ${ and has no }".to_string();
                return Err(ConfigError::Yaml { location: location(), reason });
            };

            replaced.push_str(before);
            let (name, default) = match after[2..end].split_once(':') {
                Some((name, default)) => (name, Some(default)),
                None => (&after[2..end], None),
            };
            match env(name).or_else(|| default.map(str::to_string)) {
                Some(value) => replaced.push_str(&value),
                // A group of a regular expression, as in the replacement of a relabeling rule.
                None if name.parse::<u8>().is_ok() => replaced.push_str(&after[..=end]),
                None => {
                    replaced.extend([UNSET, name, UNSET]);
                    let name = name.to_owned();
                    unset.get_or_insert(ConfigError::Variable { location: location(), name });
                }
            }
            rest = &after[end + 1..];
        }

        replaced.push_str(rest);
    }

    Ok((replaced, unset))
}

/// Whether byte `at` of the line is behind a `#` that begins a comment.
fn is_comment(line: &str, at: usize) -> bool {
    let mut quote = None;
    let mut before = ' ';
    for character in line[..at].chars() {
        match (quote, character) {
            (None, '#') if before.is_whitespace() => return true,
            (None, '"' | '\'') => quote = Some(character),
            (Some(open), _) if open == character => quote = None,
            _ => {}
        }
        before = character;
    }

    false
}
