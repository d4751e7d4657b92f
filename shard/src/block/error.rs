//! Why a block file cannot be read.

use super::object::ObjectId;
use super::pages::PAGE_BYTES;
use m3_index::CorruptTable;
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum BlockError {
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The checksum of a page does not match.
    #[error(
        "the page at offset {} is corrupt, missing or belongs to another file",
        .page.saturating_mul(PAGE_BYTES as u64)
    )]
    Corrupt { page: u64 },
    /// The checksums match, but the content cannot be decoded.
    #[error("unknown content: {0}")]
    Unknown(&'static str),
    #[error("a later version of this program wrote it")]
    LaterVersion,
    /// Another read found the file corrupt and renamed it.
    #[error("another read has found it corrupt")]
    Quarantined,
    /// The caller has no memory for the file that is being written.
    #[error("its labels need more memory than is free")]
    NoMemory,
    /// The bucket does not respond, or rejects the request.
    #[error("{0}")]
    Bucket(Box<dyn std::error::Error + Send + Sync>),
    /// The bucket says that it has no such object.
    #[error("the object {0} is missing from the bucket")]
    MissingObject(ObjectId),
    #[error("the object {object} in the bucket is corrupt: {source}")]
    CorruptObject { object: ObjectId, source: Box<BlockError> },
}

impl BlockError {
    pub(super) const fn corrupt(page: u64) -> Self {
        Self::Corrupt { page }
    }

    /// Whether the local file is corrupt, as opposed to an I/O failure.
    #[must_use]
    pub const fn is_corruption(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::Unknown(_) | Self::Quarantined)
    }

    /// Whether the file does not exist, perhaps because it was just removed.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }

    /// The object in the bucket that is missing or corrupt, if that is the error.
    #[must_use]
    pub const fn lost_object(&self) -> Option<ObjectId> {
        match self {
            Self::MissingObject(object) | Self::CorruptObject { object, .. } => Some(*object),
            _ => None,
        }
    }

    /// Turns corruption into an error of the bucket's `object`, so that the intact local stub (the
    /// object's index file) is not quarantined. Other errors stay as they are.
    pub(super) fn in_object(self, object: ObjectId) -> Self {
        if self.is_corruption() {
            Self::CorruptObject { object, source: self.into() }
        } else {
            self
        }
    }
}

impl From<CorruptTable> for BlockError {
    fn from(_: CorruptTable) -> Self {
        Self::Unknown("labels that cannot be decoded")
    }
}
