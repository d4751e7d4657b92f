//! Objects: block files in a bucket, which several nodes share (BLOCKS.md, "Objects and stubs").
//!
//! An object describes itself ([`Descriptor`]). A node reads it through a local [`Stub`].

use super::layout::Content;
use crate::owner::ShardRange;
use crate::stamps::Deletion;
use m3_metric::wire::{Reader, Wire, WireError, numbers, record};
use m3_metric::{NamespaceId, ShardSet};
use std::fmt;
use std::str::FromStr;

/// 128 random bits, written as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RandomId(pub [u8; 16]);

/// A text is not a [`RandomId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an id has 32 hexadecimal digits")]
pub struct BadId;

impl RandomId {
    pub fn generate() -> std::io::Result<Self> {
        Ok(Self(*m3_io::blocking::random()?.first_chunk().expect("there are 32 bytes")))
    }
}

impl fmt::Display for RandomId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        m3_metric::Hex(&self.0).fmt(f)
    }
}

impl fmt::Debug for RandomId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for RandomId {
    type Err = BadId;

    fn from_str(text: &str) -> Result<Self, BadId> {
        let id = Self(u128::from_str_radix(text, 16).map_err(|_| BadId)?.to_be_bytes());
        if id.to_string() == text { Ok(id) } else { Err(BadId) }
    }
}

impl Wire for RandomId {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self(from.take(16)?.try_into().expect("so many bytes were taken")))
    }
}

/// Identifies an object below the prefix of a bucket. Written as its key, `STORE/objects/ID`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId {
    /// The cluster or standalone node that has uploaded it.
    pub store: RandomId,
    pub id: RandomId,
}

record!(ObjectId { store, id });

impl ObjectId {
    /// A hash of the id. The checksum of each page includes it, so a page of another object is
    /// detected as corrupt.
    pub(super) fn identity(self) -> u32 {
        crc32c::crc32c(&self.id.0)
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/objects/{}", self.store, self.id)
    }
}

impl FromStr for ObjectId {
    type Err = BadId;

    fn from_str(text: &str) -> Result<Self, BadId> {
        let (store, id) = text.split_once("/objects/").ok_or(BadId)?;
        Ok(Self { store: store.parse()?, id: id.parse()? })
    }
}

/// An object and its length, which is all that is needed to read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectRef {
    pub id: ObjectId,
    pub bytes: u64,
}

record!(ObjectRef { id, bytes });

/// What an object holds, and what it was made of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Descriptor {
    pub id: ObjectId,
    pub namespace: NamespaceId,
    /// The namespace's name, only for people who inspect the bucket.
    pub namespace_name: String,
    /// The first and the last instant of its period, in nanoseconds since the epoch.
    pub range_ns: (i64, i64),
    pub part: ShardRange,
    /// The shards of the placement whose series it has.
    pub shards: ShardSet,
    pub content: Content,
    /// When the uploader chose its inputs, in nanoseconds since the epoch.
    pub uploaded_ns: i64,
    /// The older objects that were merged into this object, and the inputs of those objects.
    pub inputs: Vec<Input>,
    /// The deletions of a cluster that were applied to those inputs.
    pub deletions: Vec<Deletion>,
    /// The stamps of all deletions in this period that the uploader knew, whether or not they
    /// matched a series. The object has no sample that these deletions cover.
    pub deletion_stamps: Vec<i64>,
}

record!(Descriptor {
    id,
    namespace,
    namespace_name,
    range_ns,
    part,
    shards,
    content,
    uploaded_ns,
    inputs,
    deletions,
    deletion_stamps
});

numbers!(Content { Floats = 1, Histograms = 2, Details = 3, Stamps = 4, SplitTimes = 6 });

/// The part of an older object whose samples were all merged into a newer object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Input {
    pub object: ObjectId,
    pub shards: ShardSet,
    /// The merged range of the node's shards, with an exclusive end, in the order of
    /// [`crate::ShardMap::places`].
    pub places: (u32, u32),
    /// Rows of the older object that were left out, because retention rules had freed them.
    pub omitted: Vec<u32>,
}

record!(Input { object, shards, places, omitted });

/// A node's local description of an object, and of which of the object's series the node reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stub {
    pub object: Descriptor,
    pub object_bytes: u64,
    /// Only series of these shards are read.
    pub shards: ShardSet,
    /// Rows that retention rules have freed, ascending.
    pub omitted: Vec<u32>,
}

record!(Stub { object, object_bytes, shards, omitted });

impl Stub {
    #[must_use]
    pub const fn object_ref(&self) -> ObjectRef {
        ObjectRef { id: self.object.id, bytes: self.object_bytes }
    }

    /// Whether the node reads all shards of the object in the bucket that this stub stands for.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.shards.is_all() || self.shards.includes(&self.object.shards)
    }

    /// The shards in which this stub (the local index of an object in the bucket) may have series,
    /// in a placement with `count` shards. All shards, if the stub was written under another number
    /// of shards.
    #[must_use]
    pub fn shards_in(&self, count: u32) -> ShardSet {
        if self.shards.of() == count { self.shards.clone() } else { ShardSet::all(count) }
    }
}
