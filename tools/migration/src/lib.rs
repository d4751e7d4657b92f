//! `m3ring import` and `m3ring export`: the files and servers of other systems.
//!
//! Each kind of input is a [`Source`], whose samples go to a [`Sink`].
//!
//! Always holds: it runs with blocking I/O, in a command's process or on a node's helper thread.
//! Memory does not grow with the number of samples. A reader never panics on bytes.

mod error;
pub mod export;
pub mod import;
mod m3db;
mod prometheus;
mod remote_read;
mod source;
#[cfg(test)]
mod testing;
mod text;
mod whisper;

pub use error::MigrationError;
pub use m3db::{FileSet, M3File, M3Source, scan_commit_log};
pub use prometheus::{BlockWriter, PrometheusSource, WrittenBlock};
pub use remote_read::{RemoteReadOptions, RemoteReadSource, ResponseReader};
pub use source::{Part, Selection, Sink, Source};
pub use text::TextSource;
pub use whisper::{WhisperOptions, WhisperSource, whisper_points};
