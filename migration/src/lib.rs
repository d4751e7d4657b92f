//! `m3ring import` and `m3ring export`: the files and servers of other systems.
//!
//! Each kind of input is a [`Source`], whose samples go to a [`Sink`].
//!
//! Always holds: it runs in a command's process, with blocking I/O, and reaches the node only by
//! its HTTP API. Memory does not grow with the number of samples. A reader never panics on bytes.

mod prometheus;
pub use prometheus::{BlockWriter, PrometheusSource, WrittenBlock};

mod m3db;
mod remote_read;
#[cfg(test)]
mod testing;
mod whisper;

pub use m3db::{FileSet, M3File, M3Source, scan_commit_log};
pub use remote_read::{RemoteReadOptions, RemoteReadSource, ResponseReader};
pub use whisper::{WhisperOptions, WhisperSource, whisper_points};

mod text;
pub use text::TextSource;

pub mod export;

mod error;
pub mod import;
mod source;

pub use error::MigrationError;
pub use source::{Part, Selection, Sink, Source};
