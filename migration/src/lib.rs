//! `m3ring import` and `m3ring export`: the files and servers of other systems.
//!
//! Each kind of input is a [`Source`], whose samples go to a [`Sink`].
//!
//! Always holds: it runs in a command's process, with blocking I/O, and reaches the node only by
//! its HTTP API. Memory does not grow with the number of samples. A reader never panics on bytes.

mod prometheus;
pub use prometheus::{BlockWriter, PrometheusSource, WrittenBlock};

// Sources: M3, whisper and remote read.

// Sources: text files.

// Exports.

mod error;
pub mod import;
mod source;

pub use error::MigrationError;
pub use source::{Part, Selection, Sink, Source};
