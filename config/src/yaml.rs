//! Parses YAML, with environment variables replaced, into a tree with line numbers.
//!
//! `${VAR}`, `${VAR:default}` and `${VAR:"default"}` are replaced in the text before it is parsed,
//! as M3 does, so that a default in quotes is a YAML string; `$${` stands for `${` itself.

use std::path::Path;
use std::rc::Rc;

use m3_yaml::{Document, Limits};
pub(super) use m3_yaml::{Entry, Node, Tree};

use super::{ConfigError, FILE_BYTES_MAX, Location};

/// A marker that is put before and after the name of an unset variable, so that the variable can be
/// found again after parsing.
const UNSET: &str = "m3ring_unset_";
const TAKEN_AS_TEXT: &str = "the variable is not set, and is taken as text";
pub(super) const EXTERNAL_LABELS: &str = "global.external_labels";

/// The sections in which an unset `${NAME}` is kept as text. Prometheus does not expand variables
/// there, so its files may contain such text.
const VERBATIM: [&str; 4] = ["alerting.", "remote_read.", "remote_write.", "scrape_configs."];

pub(super) fn location(file: &Path, line: usize) -> Location {
    Location::File { file: file.to_path_buf(), line: line as u64 }
}

/// A part of a file that an error can point to.
pub(super) trait Located {
    fn location(&self) -> Location;
}

impl Located for Tree {
    fn location(&self) -> Location {
        location(&self.file, self.line)
    }
}

impl Located for Entry {
    fn location(&self) -> Location {
        location(&self.value.file, self.line)
    }
}

/// Methods for reporting errors about a YAML value.
pub(super) trait SettingErrors {
    /// The error for this value of `key`.
    fn bad_value(&self, key: &str, expected: &str) -> ConfigError;

    /// The location that the path `keys` leads to, skipping keys that do not exist. In the first
    /// list on the path it follows the item at index `entry`.
    fn location_of(&self, keys: &[&str], entry: usize) -> Location;
}

impl SettingErrors for Tree {
    fn bad_value(&self, key: &str, expected: &str) -> ConfigError {
        ConfigError::BadValue {
            location: self.location(),
            key: key.to_owned(),
            value: self.describe(),
            expected: expected.to_owned(),
        }
    }

    fn location_of(&self, keys: &[&str], entry: usize) -> Location {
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

/// Replaces every number and boolean by its canonical form, such as `010` by `10`. Earlier versions
/// did that even for settings that are text. Returns whether anything has changed.
pub(super) fn make_canonical(tree: &mut Tree) -> bool {
    let resolved = tree.resolved().filter(|resolved| tree.text() != Some(resolved));
    let mut is_changed = resolved.is_some();

    match (&mut tree.node, resolved) {
        (Node::Scalar(text), Some(resolved)) => *text = resolved.into(),
        (Node::List(items), _) => {
            Rc::make_mut(items).iter_mut().for_each(|item| is_changed |= make_canonical(item));
        }
        (Node::Map(entries), _) => {
            for entry in Rc::make_mut(entries) {
                is_changed |= make_canonical(&mut entry.value);
            }
        }
        _ => {}
    }
    is_changed
}

/// Handles the values that contain an unset environment variable. A value whose key `is_optional`
/// is removed, and any other is an error. In the sections where Prometheus expands no variables
/// ([`VERBATIM`]), `${NAME}` is kept as text instead, and reported in `notes`.
fn remove_unset(
    tree: &mut Tree,
    key: &str,
    is_optional: &dyn Fn(&str) -> bool,
    notes: &mut Vec<String>,
) -> Result<(), ConfigError> {
    let is_template =
        key.ends_with("_configs.replacement") || key.ends_with("_configs.target_label");
    let is_verbatim = VERBATIM.iter().any(|section| key.starts_with(section));

    match &mut tree.node {
        Node::Scalar(text) if is_template || is_verbatim => {
            // In a relabeling rule, `${name}` refers to a group of the regular expression, and
            // needs no note.
            for name in text.split(UNSET).skip(1).step_by(2).filter(|_| !is_template) {
                let note = format!("${{{name}}} in {key} ({TAKEN_AS_TEXT})");
                notes.extend((!notes.contains(&note)).then_some(note));
            }

            let parts = text.split(UNSET).zip([false, true].into_iter().cycle());
            let restore = |(part, is_name): (&str, _)| {
                if is_name { format!("${{{part}}}") } else { part.to_owned() }
            };
            *text = parts.map(restore).collect::<String>().into();
        }
        Node::Scalar(text) => match text.split(UNSET).nth(1).map(str::to_owned) {
            Some(_) if is_optional(key) => tree.node = Node::Null,
            // `blank_unset` later makes unset variables in external labels empty.
            Some(_) if key.starts_with(EXTERNAL_LABELS) => {}
            Some(name) => {
                return Err(ConfigError::Variable { location: tree.location(), name });
            }
            None => {}
        },
        Node::List(items) => {
            Rc::make_mut(items)
                .iter_mut()
                .try_for_each(|item| remove_unset(item, key, &|_| false, notes))?;
        }
        Node::Map(entries) => {
            for entry in Rc::make_mut(entries) {
                if let Some(name) = entry.key.split(UNSET).nth(1).map(str::to_owned) {
                    return Err(ConfigError::Variable { location: entry.location(), name });
                }
                let key = format!("{key}.{}", entry.key);
                remove_unset(&mut entry.value, key.trim_start_matches('.'), is_optional, notes)?;
            }
        }
        Node::Null => {}
    }
    Ok(())
}

/// Makes the unset variables in external labels empty, as Prometheus does. Returns their names.
pub(super) fn blank_unset(labels: &mut Tree) -> Vec<String> {
    let Node::Map(entries) = &mut labels.node else { return Vec::new() };
    let mut names = Vec::new();
    for entry in Rc::make_mut(entries) {
        if let Node::Scalar(text) = &mut entry.value.node {
            names.extend(text.split(UNSET).skip(1).step_by(2).map(str::to_owned));
            *text = String::from_iter(text.split(UNSET).step_by(2)).into();
        }
    }
    names
}

/// Replaces the environment variables in a file's text and parses it.
///
/// An unset `${NAME}` is an error, except as [`remove_unset`] describes: for example, a value whose
/// key `is_optional` is removed, and in the [`VERBATIM`] sections it is kept as text and reported
/// in `notes`.
pub(super) fn parse(
    file: &Path,
    text: &str,
    env: &impl Fn(&str) -> Option<String>,
    is_optional: &dyn Fn(&str) -> bool,
    notes: &mut Vec<String>,
) -> Result<Tree, ConfigError> {
    check_length(file, text)?;
    let (replaced, unset) = replace_variables(file, text, env)?;
    let mut tree = match unset {
        None => parse_verbatim(file, &replaced)?,
        Some(unset) => {
            let mut tree = parse_verbatim(file, &replaced).map_err(|_| unset)?;
            remove_unset(&mut tree, "", is_optional, notes)?;
            tree
        }
    };

    // In external labels Prometheus also replaces `$NAME`, and `$$` by `$`. A value that does not
    // appear literally in the file came from a `${NAME}`, and is not expanded a second time.
    change_labels(&mut tree, "", &mut |value| {
        if value.contains('$') && text.contains(&**value) {
            *value = expand(value, env, notes).into();
        }
    });
    Ok(tree)
}

/// Calls `change` with the value of each external label. `key` is the dotted path of `tree` in the
/// file.
fn change_labels(tree: &mut Tree, key: &str, change: &mut dyn FnMut(&mut Rc<str>)) {
    let Node::Map(entries) = &mut tree.node else { return };
    for entry in Rc::make_mut(entries) {
        let below = format!("{key}.{}", entry.key);
        let below = below.trim_start_matches('.');
        match &mut entry.value.node {
            Node::Scalar(value) if key == EXTERNAL_LABELS => change(value),
            _ if EXTERNAL_LABELS.starts_with(below) => {
                change_labels(&mut entry.value, below, change)
            }
            _ => {}
        }
    }
}

/// Replaces each `$NAME` by its variable, and `$$` by `$`. An unset variable stays as text and is
/// added to `notes`, because earlier versions did not expand this form, and a label may rely on
/// that.
fn expand(text: &str, env: &impl Fn(&str) -> Option<String>, notes: &mut Vec<String>) -> String {
    let is_of_name = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let mut expanded = String::new();
    let mut rest = text;

    while let Some((before, after)) = rest.split_once('$') {
        expanded.push_str(before);
        rest = after.trim_start_matches(is_of_name);
        let name = &after[..after.len() - rest.len()];

        if name.is_empty() {
            expanded.push('$');
            rest = rest.strip_prefix('$').unwrap_or(rest);
        } else if let Some(value) = env(name) {
            expanded.push_str(&value);
        } else {
            expanded.extend(["$", name]);
            notes.push(format!("${name} in {EXTERNAL_LABELS} ({TAKEN_AS_TEXT})"));
        }
    }
    expanded + rest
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
    parse_any_length(file, text)
}

/// Parses YAML without replacing variables, like [`parse_verbatim`], but without the size limit of
/// configuration files. Only the parser's own limits apply.
pub(super) fn parse_any_length(file: &Path, text: &str) -> Result<Tree, ConfigError> {
    m3_yaml::parse(file, text, Limits::DEFAULT).and_then(Document::only).map_err(|error| {
        ConfigError::Yaml { location: location(file, error.line), reason: error.kind.to_string() }
    })
}

/// Whether YAML reads the unquoted `word` as exactly this string, and not as a number, a boolean or
/// null.
pub(super) fn is_plain_text(word: &str) -> bool {
    let parsed = parse_verbatim(Path::new(""), word);
    parsed.is_ok_and(|tree| tree.is_text() && tree.text() == Some(word))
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
            let is_group = default.is_none() && is_named_group(text, line, name);
            match env(name).filter(|_| !is_group).or_else(|| default.map(str::to_string)) {
                Some(value) => replaced.push_str(&value),
                // Keep an unset `${1}` as it is: a number refers to a capture group, as in the
                // replacement of a relabeling rule.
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

/// Whether `${name}` in `line` refers to a capture group instead of a variable: the line is a
/// `replacement` or `target_label`, and some regular expression in the file has a group of that
/// name.
fn is_named_group(text: &str, line: &str, name: &str) -> bool {
    ["replacement", "target_label"].iter().any(|key| line.contains(key))
        && ["(?P<", "(?<"].iter().any(|open| text.contains(&format!("{open}{name}>")))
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
