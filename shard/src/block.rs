//! Block files: sealed, immutable samples on disk.
//!
//! A file holds samples of one namespace in one block of time, with the labels of their series and
//! an index over these. It is written once, from its beginning to its end, and gets its name once
//! it is complete and synced. `BLOCKS.md` describes every byte.
//!
//! A block may have several files: each flush writes one, and out-of-order samples add more. File
//! names record the write order ([`Volume`]), because the last write of a timestamp wins.
//!
//! A file may also be the [`Stub`] of an object, whose samples are in a bucket.

mod builder;
mod deleted;
mod digest;
mod error;
mod file;
mod layout;
mod name;
mod object;
mod output;
mod pages;
mod receive;
mod rows;
mod source;
pub mod stub;
#[cfg(test)]
mod tests;

pub use builder::{BlockBuilder, BlockSummary};
pub use deleted::DeletedSamples;
pub use digest::{Digest, LabelsHash};
pub use error::BlockError;
pub use file::{BlockFile, Extract, Health, LoadedRows, Outline};
pub use layout::Content;
pub use name::{BlockName, Volume, directory};
pub use object::{BadId, Descriptor, Input, ObjectId, ObjectRef, RandomId, Stub};
pub use output::{Files, FinishedFile, Output};
pub use pages::PageCheck;
pub use receive::{PIECE_ALIGN, StoredFiles, receive};
pub use source::{Access, BucketUsage, ObjectReader, PagesRead};
