//! Backups: their content, their storage, and restoring a data directory from them.
//!
//! A destination ([`store`]) is a directory or a bucket of S3-compatible storage. It has each file
//! once, under its identity (`identity`), and a small manifest for each backup (`manifest`), which
//! is written last. So the second backup stores only what is new, and a backup that was killed has
//! only left files that the next one uses or removes. `FORMAT.md` describes every byte.
//!
//! [`take()`] makes a backup of a directory that does not change: a node's snapshot, or the data
//! directory of a node that is stopped. [`verify()`] reads backups back, [`prune()`] removes old
//! ones, [`restore()`] makes a data directory of one. Each backup names its data directory
//! ([`origin`]), and a [`Catalog`] groups the backups of a destination by that. `objects` claims or
//! copies what the stubs of a backup have in object storage.
//!
//! Always holds: all of this blocks and belongs on helper threads. A process that changes a
//! destination holds its lock. Everything read from a destination is validated: it may be corrupt,
//! and others may write there.

mod catalog;
mod destination;
mod error;
mod identity;
mod manifest;
mod objects;
pub mod origin;
mod prune;
mod restore;
mod source;
pub mod store;
mod take;
mod throttle;
mod verify;

pub use catalog::{Backup, Catalog, OTHER_DIRECTORIES};
pub use destination::{check_apart, check_destination, directory_of};
pub use error::{BackupError, DestinationError};
pub use manifest::{Entry, FileId, Kind, Manifest, Origin, is_name};
pub use objects::BucketAccess;
pub use objects::local::remove_registers;
pub use prune::{BackupRetention, Pruned, prune, remove};
pub use restore::{RESTORING, RestoreRequest, Restored, restore};
pub use source::{TAKEN_BY, has_data};
pub use store::{Access, Store};
pub use take::{BackupInfo, BackupReport, take};
pub use throttle::Throttle;
pub use verify::{Verified, verify};
