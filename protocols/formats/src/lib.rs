//! The external formats for writing and reading samples, for the listeners and for file imports.
//!
//! A decoder writes the samples of a request into a [`m3_metric::WriteBatch`]. To add a format,
//! write one that calls [`m3_metric::WriteBatch::series`] once for each series and
//! [`m3_metric::WriteBatch::append`] for each sample, and name it in [`Format`].
//!
//! Suggested reading order: [`error`], [`limits`], [`format`]; [`json_write`], the smallest format;
//! `sink`, which the formats below share; [`influx`], [`prometheus_text`], [`otlp`]; [`proto`],
//! [`remote_write`], [`remote_write2`], [`remote_read`]; [`encoding`], how bodies are compressed;
//! [`carbon`] and [`statsd`], which have no responses; [`m3msg`]; [`import`], for streams;
//! [`scrape`], for the responses of targets.
//!
//! Always holds: no I/O and no clock. A decoder never panics on bytes, takes memory only within the
//! limits it is given, and allocates nothing per sample.

pub mod bits;
pub mod carbon;
pub mod encoding;
pub mod error;
mod exemplar;
pub mod export;
pub mod format;
mod go_layout;
pub mod histogram;
pub mod import;
pub mod influx;
pub mod json_write;
pub mod limits;
pub mod lines;
pub mod m3msg;
pub mod metadata;
pub mod naming;
pub mod number;
pub mod otlp;
pub mod overwritten;
pub mod points;
pub mod prometheus_text;
pub mod proto;
pub mod remote_read;
pub mod remote_write;
pub mod remote_write2;
pub mod scrape;
mod sink;
pub mod snappy;
pub mod statsd;
mod text;
pub mod time;
pub mod zstd;

pub use encoding::Encoding;
pub use error::FormatError;
pub use format::Format;
pub use limits::{Contents, DecodeLimits};
pub use lines::Skipped;
