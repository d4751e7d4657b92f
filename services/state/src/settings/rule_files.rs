//! Reads the rule files: at the start, and again on a helper thread while the node runs.

use m3_config::expand_glob;
use m3_io::blocking;
use m3_ruler::file::{FileError, Group, Parsed, parse_file};
use m3_ruler::limits::FILE_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{self, Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum RuleFilesError {
    #[error("rule files: {0}")]
    Io(#[from] std::io::Error),
    #[error("{0} is not UTF-8")]
    NotUtf8(String),
    #[error("{file}: {error}")]
    Invalid { file: String, error: FileError },
    #[error("the rule files together have more than {FILE_BYTES_MAX} bytes")]
    TooLarge,
    #[error("{0} is empty; to remove its rules, write groups: [] into it")]
    Emptied(String),
    #[error("the rule file {0} does not exist")]
    Missing(String),
}

/// The text of a rule file, or of a namespace of the configuration API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespace {
    /// For a file, its absolute path.
    pub name: String,
    pub yaml: String,
}

impl Namespace {
    /// Whether the text has nothing but white space, as during a failed deployment.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.yaml.trim().is_empty()
    }

    pub fn parse(&self) -> Result<Parsed<Vec<Group>>, RuleFilesError> {
        let invalid = |error| RuleFilesError::Invalid { file: self.name.clone(), error };
        parse_file(&self.yaml).map_err(invalid)
    }
}

fn has_wildcards(pattern: &Path) -> bool {
    pattern.to_string_lossy().contains(['*', '?', '['])
}

/// The `patterns` without wildcards whose file does not exist. Uses blocking I/O.
pub fn missing_files(patterns: &[PathBuf]) -> impl Iterator<Item = &PathBuf> {
    patterns
        .iter()
        .filter(|pattern| !has_wildcards(pattern) && matches!(pattern.try_exists(), Ok(false)))
}

/// The directories that do not exist, of the `patterns` with wildcards. Uses blocking I/O.
#[must_use]
pub fn missing_directories(patterns: &[PathBuf]) -> Vec<PathBuf> {
    let patterns = patterns.iter().filter(|pattern| has_wildcards(pattern));
    let directories =
        patterns.filter_map(|pattern| Some(path::absolute(pattern).ok()?.parent()?.into()));
    let is_missing = |directory: &PathBuf| {
        !has_wildcards(directory) && matches!(directory.try_exists(), Ok(false))
    };
    directories.filter(is_missing).collect()
}

/// The paths of the `files` that are not empty.
#[must_use]
pub fn nonempty_paths(files: &[Namespace]) -> Vec<PathBuf> {
    files.iter().filter(|file| !file.is_empty()).map(|file| PathBuf::from(&file.name)).collect()
}

/// A place for rules that a node's configuration names, but that has none on this node, as after a
/// failed deployment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Lost {
    #[error("the file {0} is missing or empty")]
    File(PathBuf),
    #[error("the directory {0} is missing or empty")]
    Directory(PathBuf),
}

impl Lost {
    /// All that is lost on a node that has read `files` by `patterns`. Of the `directories` that
    /// were missing at its start, one stays lost until a file is read from it.
    #[must_use]
    pub fn all(patterns: &[PathBuf], directories: &[PathBuf], files: &[Namespace]) -> Vec<Self> {
        let read = Vec::from_iter(files.iter().map(|file| Path::new(&file.name)));
        let named = patterns.iter().filter(|pattern| !has_wildcards(pattern));
        let named = named.filter_map(|pattern| path::absolute(pattern).ok());
        let missing = named.filter(|path| !read.contains(&path.as_path()));
        let empty =
            files.iter().filter(|file| file.is_empty()).map(|file| file.name.clone().into());

        let is_unread = |directory: &&PathBuf| !read.iter().any(|path| path.starts_with(directory));
        let directories = directories.iter().filter(is_unread).cloned().map(Self::Directory);
        missing.chain(empty).map(Self::File).chain(directories).collect()
    }

    /// Whether the nonempty files of another node, `theirs`, have rules here that this node's `own`
    /// lack. Only the last component of a path is compared, since nodes may keep their files in
    /// different places. Files are counted, since several may have the same name.
    #[must_use]
    pub fn has_rules_in(&self, theirs: &[PathBuf], own: &[PathBuf]) -> bool {
        let is_here = |path: &&PathBuf| match self {
            Self::File(file) => path.file_name() == file.file_name(),
            Self::Directory(directory) => {
                path.parent().and_then(Path::file_name) == directory.file_name()
            }
        };
        theirs.iter().filter(is_here).count() > own.iter().filter(is_here).count()
    }
}

/// Reads the files that match `patterns`, each once and in the order of their paths. As in
/// Prometheus, a missing file is not an error. Uses blocking I/O.
pub fn read_files(patterns: &[PathBuf]) -> Result<Vec<Namespace>, RuleFilesError> {
    let mut paths = BTreeSet::new();
    let missing = Vec::from_iter(missing_files(patterns));
    for pattern in patterns {
        for path in expand_glob(pattern)?.into_iter().filter(|path| !missing.contains(&path)) {
            paths.insert(path::absolute(path)?);
        }
    }

    let mut files = Vec::new();
    let mut bytes_left = FILE_BYTES_MAX;
    for path in paths {
        let name = path.display().to_string();
        let bytes = blocking::read_file(&path, FILE_BYTES_MAX as u64)?;
        bytes_left = bytes_left.checked_sub(bytes.len()).ok_or(RuleFilesError::TooLarge)?;

        let yaml = String::from_utf8(bytes).map_err(|_| RuleFilesError::NotUtf8(name.clone()))?;
        files.push(Namespace { name, yaml });
    }
    Ok(files)
}

/// Rejects a reload in which a rule file has become empty, a file that is named without wildcards
/// has vanished, or a directory has vanished. These states occur during a deployment, and applying
/// them would resolve alerts. Uses blocking I/O.
pub fn check_complete(
    patterns: &[PathBuf],
    before: &[Namespace],
    now: &[Namespace],
) -> Result<(), RuleFilesError> {
    for file in now.iter().filter(|file| file.is_empty()) {
        if before.iter().any(|old| old.name == file.name && !old.is_empty()) {
            return Err(RuleFilesError::Emptied(file.name.clone()));
        }
    }

    for pattern in patterns {
        let pattern = path::absolute(pattern)?;
        let has = |files: &[Namespace]| files.iter().any(|file| Path::new(&file.name) == pattern);
        if has(before) && !has(now) {
            return Err(RuleFilesError::Missing(pattern.display().to_string()));
        }

        let directory = pattern.parent().unwrap_or(&pattern);
        if before.iter().any(|old| Path::new(&old.name).parent() == Some(directory)) {
            blocking::list_dir(directory)?;
        }
    }
    Ok(())
}
