//! Why an import or an export ends early.

use std::io;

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
    /// A request to the node or to another server has failed.
    #[error("{0}")]
    Request(String),
}
