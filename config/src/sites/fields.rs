//! Reads the keys of a remote, a target, an Alertmanager or a job. Unlike those of `document`, its
//! errors quote a value only where that cannot be a secret.

use crate::ConfigError;
use crate::findings::{bad_value, unknown_in};
use crate::yaml::{Entry, Node, SettingErrors, Tree};
use m3_http::client::Url;
use m3_yaml::nearest;
use std::path::{Path, PathBuf};

/// A map of the configuration. A key without a value, or with an empty text, counts as absent.
pub(crate) struct Fields<'a> {
    /// The keys that lead to it.
    path: String,
    tree: &'a Tree,
    /// Where relative paths start; empty for the working directory.
    base: &'a Path,
}

impl<'a> Fields<'a> {
    pub(crate) fn new(path: String, tree: &'a Tree) -> Result<Self, ConfigError> {
        let fields = Self { path, tree, base: Path::new("") };
        match tree.node {
            Node::Map(_) | Node::Null => Ok(fields),
            Node::Scalar(_) | Node::List(_) => Err(fields.error("", "expected keys with values")),
        }
    }

    pub(crate) fn with_paths_from(self, base: &'a Path) -> Self {
        Self { base, ..self }
    }

    /// Rejects unknown keys. If `is_lenient`, it returns those that are no misspellings instead.
    pub(crate) fn check_keys(
        &self,
        known: &[&'static str],
        is_lenient: bool,
    ) -> Result<Vec<String>, ConfigError> {
        let mut unknown = Vec::new();
        for entry in self.tree.entries().iter().filter(|entry| !known.contains(&&*entry.key)) {
            if !is_lenient || nearest(&entry.key, known.iter().copied()).is_some() {
                return Err(unknown_in(&self.path, entry, known));
            }
            unknown.push(self.key(&entry.key));
        }
        Ok(unknown)
    }

    /// The full key of `name`; that of the map itself if it is empty.
    pub(crate) fn key(&self, name: &str) -> String {
        if name.is_empty() { self.path.clone() } else { format!("{}.{name}", self.path) }
    }

    pub(crate) fn error(&self, name: &str, words: impl Into<String>) -> ConfigError {
        let location = self.tree.location_of(&[name], usize::MAX);
        ConfigError::Rule { location, rule: self.key(name), words: words.into() }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&'a Tree> {
        self.tree.child(&[name]).filter(|tree| match &tree.node {
            Node::Null => false,
            Node::Scalar(text) => !text.is_empty(),
            Node::List(_) | Node::Map(_) => true,
        })
    }

    pub(crate) fn text(&self, name: &str) -> Result<Option<&'a str>, ConfigError> {
        match self.get(name).map(|tree| &tree.node) {
            None => Ok(None),
            Some(Node::Scalar(text)) => Ok(Some(&**text)),
            Some(_) => Err(self.error(name, "expected a text in quotes")),
        }
    }

    /// A value that is no secret, so an error quotes it.
    pub(crate) fn parsed<T>(
        &self,
        name: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(tree) = self.get(name) else { return Ok(None) };
        parse(&tree.canonical()).map(Some).ok_or_else(|| bad_value(tree, &self.key(name), expected))
    }

    pub(crate) fn flag(&self, name: &str) -> Result<bool, ConfigError> {
        Ok(self.parsed(name, "true or false", |word| word.parse().ok())?.unwrap_or_default())
    }

    pub(crate) fn file(&self, name: &str) -> Result<Option<PathBuf>, ConfigError> {
        Ok(self.text(name)?.map(|path| self.base.join(path)))
    }

    pub(crate) fn url(&self, name: &str) -> Result<Option<Url>, ConfigError> {
        let parsed = self.text(name)?.map(str::parse::<Url>).transpose();
        parsed.map_err(|error| self.error(name, error.to_string()))
    }

    pub(crate) fn list(&self, name: &str) -> Result<&'a [Tree], ConfigError> {
        match self.get(name).map(|tree| &tree.node) {
            None => Ok(&[]),
            Some(Node::List(items)) => Ok(items),
            Some(_) => Err(self.error(name, "expected a list")),
        }
    }

    /// The maps in a list.
    pub(crate) fn items(&self, name: &str) -> Result<Vec<Self>, ConfigError> {
        let fields = |item: &'a Tree| match item.node {
            Node::Null => Err(self.error(name, "an entry is empty")),
            _ => Ok(Self::new(self.key(name), item)?.with_paths_from(self.base)),
        };
        self.list(name)?.iter().map(fields).collect()
    }

    pub(crate) fn texts(&self, name: &str) -> Result<Vec<String>, ConfigError> {
        let all: Option<_> =
            self.list(name)?.iter().map(|item| item.text().map(str::to_owned)).collect();
        all.ok_or_else(|| self.error(name, "expected a list of texts"))
    }

    pub(crate) fn entries(&self) -> &'a [Entry] {
        self.tree.entries()
    }

    /// A nested map with any keys.
    pub(crate) fn map(&self, name: &str) -> Result<Option<Self>, ConfigError> {
        let fields = |tree| Ok(Self::new(self.key(name), tree)?.with_paths_from(self.base));
        self.get(name).map(fields).transpose()
    }

    /// A nested map with the keys `known`.
    pub(crate) fn section(
        &self,
        name: &str,
        known: &[&'static str],
    ) -> Result<Option<Self>, ConfigError> {
        let Some(section) = self.map(name)? else { return Ok(None) };
        section.check_keys(known, false)?;
        Ok(Some(section))
    }
}
