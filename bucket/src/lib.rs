//! Old blocks in object storage (decision 0062; `FORMAT.md` has the keys and the protocol).
//!
//! An object is one more block file, which several nodes share. A node reads it through a local
//! stub, and protects it by a claim. `coordinator/src/bucket.rs` runs all this for a node.
//!
//! Suggested reading order: [`store`] and `cache` (reads), [`inventory`] (a node's files), [`plan`]
//! (what to do next), [`job`] (how it is done), [`claim`], [`claimant`] and [`collect`] (which
//! objects stay), [`directory`], [`attach`] and [`status`].
//!
//! Invariants: the bucket has the only copy of these samples. No object or claim is overwritten,
//! only garbage collection deletes objects, and it never looks at anything but claims and marks.

mod assembly;
pub mod attach;
mod cache;
pub mod claim;
pub mod claimant;
pub mod collect;
pub mod directory;
mod error;
mod in_flight;
pub mod inventory;
pub mod job;
mod options;
pub mod plan;
pub mod status;
pub mod store;
mod text;

pub use cache::CACHE_DIR;
pub use error::BucketError;
pub use options::{BucketOptions, BucketSetup, BucketUrl, Timing};
pub use text::Text;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: m3_testing::heap::Counting = m3_testing::heap::Counting;
