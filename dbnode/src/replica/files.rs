//! What two nodes say to each other about the block files that one of them copies (decision 0042).

use super::{Period, ShardDigests};
use crate::message;
use m3_metric::wire::record;
use m3_shard::ShardRange;
use m3_shard::block::FinishedFile;
use m3_shard::tombstones::Deletion;

/// The most bytes of a file that one request reads.
pub const PIECE_BYTES_MAX: u64 = 1 << 20;

/// The files of one block that have the same shard range. They are copied together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileGroup {
    pub block: Period,
    pub part: ShardRange,
    pub bytes: u64,
    /// A hash of their names.
    pub signature: u64,
    /// Whether the core has no samples of the block that are only in memory.
    pub is_flushed: bool,
}

message!(FileGroup { block = 1, part = 2, bytes = 3, signature = 4, is_flushed = 5 });

/// Files with some shards of a [`FileGroup`], which a core keeps open until they are read.
#[derive(Clone, Debug)]
pub struct FileOffer {
    pub id: u64,
    /// None if the group has no samples of these shards.
    pub files: Vec<FinishedFile>,
    /// That of the group when the offer was made.
    pub signature: u64,
    pub digests: Option<FileDigests>,
}

message!(FileOffer { id = 1, files = 2, signature = 3, digests = 4 });

/// The digests of all samples in some files, without those that `deletions` cover.
#[derive(Clone, Debug)]
pub struct FileDigests {
    pub by_shard: ShardDigests,
    pub deletions: Vec<Deletion>,
}

record!(FileDigests { by_shard, deletions });
