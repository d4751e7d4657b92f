//! The commit log: every accepted sample, in order of arrival, until its block is on disk.
//!
//! Each core has one log. Requests append to the pending payload. One task takes the payload,
//! writes it as one frame and syncs it (group commit), and then all requests in it are
//! acknowledged. The next payload accumulates while a frame is being synced. So the busier the core
//! is, the larger its frames and the fewer its syncs per sample.
//!
//! Invariants:
//! - A frame is written only after the frame before it is synced. So at most the last frame of a
//!   log can be torn by a crash, and an unreadable frame with a readable one after it is
//!   corruption.
//! - A series' labels are in a generation before its first sample, in the same frame or an earlier
//!   one.
//! - A log consists of generations. Each defines the series it uses and is released as a whole,
//!   once block files hold its samples.
//! - Decoding a frame's samples needs no other frame except those of its generation that define
//!   their series.
//! - A failed write or sync is final: nothing more is acknowledged, and the node stops.
//! - A write is accepted only if it fits into reserved disk space. A full disk thus rejects
//!   requests up front and does not fail the log ([`writer::LogRejection`]).
//!
//! Layout: see FORMAT.md, "Commit log".

pub mod check;
pub mod edits;
pub mod entry;
pub mod frame;
mod output;
mod prepare;
pub mod release;
pub mod segment;
#[cfg(test)]
pub(crate) mod testing;
pub mod writer;

pub use entry::{Entry, Payload};
pub use frame::SegmentId;
pub use prepare::{LogFull, Shortage};
pub use writer::{Ack, CommitLog, Generation, LogFailed, LogRejection, Options, Split};
