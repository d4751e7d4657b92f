//! The file of relabeling rules: read at the start, and again by core 0 while the node runs.
//!
//! Series that are stored under the wrong labels cannot be renamed, so a half-written file must not
//! take effect. A change is applied only once the file has stopped changing, and an empty file does
//! not remove the rules.

use crate::watch::{Rejection, WatchedFile, poll_file};
use crate::{ConfigError, FILE_BYTES_MAX, read_relabeling};
use m3_coordinator::relabel::Rules;
use m3_io::{Gate, blocking, external, time};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why the file of rules cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RelabelFileError {
    #[error("relabel.configFile: {0}")]
    Io(#[from] std::io::Error),
    #[error("{}: {source}", .path.display())]
    NotUtf8 { path: PathBuf, source: std::str::Utf8Error },
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("{} is empty; to remove all rules, write [] into it", .0.display())]
    Empty(PathBuf),
}

/// The rules of a file.
#[derive(Debug, Default)]
pub struct LoadedRules {
    pub text: String,
    pub rules: Rules,
    pub loaded_ns: i64,
}

/// The rules in effect, and the error if the file's current contents were rejected.
#[derive(Clone, Debug, Default)]
pub struct Relabeling {
    pub loaded: Arc<LoadedRules>,
    pub error: Option<String>,
}

/// What core 0 tells all cores about the file.
#[derive(Clone, Debug)]
pub enum RelabelingChange {
    Loaded(Arc<LoadedRules>),
    Error(Option<String>),
}

impl LoadedRules {
    /// Reads the file of relabeling rules at startup, before the worker threads run. Blocks.
    pub fn open(path: &Path) -> Result<Self, RelabelFileError> {
        let bytes = blocking::read_file(path, FILE_BYTES_MAX as u64)?;
        Self::parse(path, &bytes, &Rules::default())
    }

    fn parse(path: &Path, bytes: &[u8], before: &Rules) -> Result<Self, RelabelFileError> {
        let not_utf8 = |source| RelabelFileError::NotUtf8 { path: path.to_owned(), source };
        let text = std::str::from_utf8(bytes).map_err(not_utf8)?;
        let rules = match read_relabeling(path, text)? {
            None if !before.is_empty() => return Err(RelabelFileError::Empty(path.to_owned())),
            rules => rules.unwrap_or_default(),
        };
        Ok(Self { text: text.to_owned(), rules, loaded_ns: time::wall_ns() })
    }

    /// Polls the file that these rules are from until `stop` closes, and `send`s the changes.
    pub async fn watch(
        mut self: Arc<Self>,
        path: &Path,
        stop: &Gate,
        send: impl AsyncFn(RelabelingChange),
    ) {
        let read = async || {
            let bytes = external::read_file(path, FILE_BYTES_MAX as u64).await;
            bytes.map_err(|error| RelabelFileError::from(error).to_string())
        };

        let watched = WatchedFile::new(self.text.clone().into_bytes());
        let mut apply = async |bytes: &Vec<u8>| {
            let loaded = Self::parse(path, bytes, &self.rules);
            self = Arc::new(loaded.map_err(|error| Rejection::Invalid(error.to_string()))?);
            send(RelabelingChange::Loaded(Arc::clone(&self))).await;

            let rules = self.rules.configs().len();
            tracing::info!(file = %path.display(), rules, "new relabeling rules are in force");
            Ok(())
        };

        let reload = async || watched.reload(&read, &mut apply).await;
        let report = async |error: Option<&str>| {
            send(RelabelingChange::Error(error.map(str::to_owned))).await;
        };
        poll_file(path, stop, reload, report).await;
    }
}
