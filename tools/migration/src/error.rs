//! Why an import or an export ends early.

use std::io;
use std::path::Path;

#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    #[error("cannot {action} {name}: {source}")]
    Io { action: &'static str, name: String, source: io::Error },
    /// A file is truncated, or its bytes are not those of its format.
    #[error("{name} is truncated or corrupt at offset {offset}: {why}")]
    Corrupt { name: String, offset: u64, why: String },
    /// The input is of another kind or version, or ambiguous. `why` says what would be right.
    #[error("{name}: {why}")]
    Unsuitable { name: String, why: String },
    /// The node would reject samples for their age. The text says how to change that.
    #[error("{0}")]
    TooOld(String),
    /// The samples do not fit into the node's `retentionSize`. The text says what to do.
    #[error("{0}")]
    TooLarge(String),
    /// A request to the node or to another server has failed.
    #[error("{0}")]
    Request(String),
}

impl MigrationError {
    /// Whether a file is corrupt or missing, so that another attempt to read it would fail too.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::Io { source, .. } => source.kind() == io::ErrorKind::NotFound,
            other => matches!(other, Self::Corrupt { .. } | Self::Unsuitable { .. }),
        }
    }
}

/// Makes the error for a failed `action` on a file.
pub(crate) fn io_error(
    action: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> MigrationError {
    move |error| {
        let source = io::Error::new(error.kind(), m3_io::without_path(&error).to_string());
        MigrationError::Io { action, name: path.display().to_string(), source }
    }
}
