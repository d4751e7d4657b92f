//! The parts of a block file that have a fixed size.

use super::name::BlockName;
use crate::owner::ShardMap;
use m3_metric::NamespaceId;
use m3_metric::labels::QUOTED_ID_VERSION;
use zerocopy::little_endian::{I64, U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

pub(super) const HEADER_MAGIC: [u8; 8] = *b"M3RBLK\r\n";
pub(super) const FOOTER_MAGIC: [u8; 8] = *b"M3REND\r\n";
/// The format version of objects and stubs. Their descriptor has the [`Content`].
pub(super) const OBJECT_VERSION: u32 = 5;

/// The kinds of data that a file may contain. Each level includes the previous ones and is a format
/// version, so older programs reject only files that they cannot read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    /// Only floats.
    #[default]
    Floats = 1,
    /// Also native histograms.
    Histograms = 2,
    /// Also start times ([`m3_metric::Details`]).
    Details = 3,
    /// Also stamps ([`crate::stamps`]).
    Stamps = 4,
    /// Also timestamps that are stored as milliseconds and nanosecond remainders, which is smaller
    /// for delta series.
    SplitTimes = 6,
}

impl Content {
    /// The kinds of data that a block file with this format version may contain. `None` for an
    /// unknown version, and for that of objects in the bucket.
    pub(super) const fn of_version(version: u32) -> Option<Self> {
        match version {
            1 => Some(Self::Floats),
            2 => Some(Self::Histograms),
            3 => Some(Self::Details),
            4 => Some(Self::Stamps),
            6 => Some(Self::SplitTimes),
            _ => None,
        }
    }
}

/// The first bytes of the stream.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct Header {
    pub(super) magic: [u8; 8],
    pub(super) version: U32,
    pub(super) namespace: U32,
    pub(super) cluster: [u8; 16],
    pub(super) num_shards: U32,
    pub(super) hash_seed: U32,
    pub(super) id_version: U32,
    pub(super) core: U16,
    pub(super) cores: U16,
    pub(super) shard: U32,
    pub(super) epoch: U32,
    pub(super) number: U32,
    pub(super) merges: U32,
    pub(super) start_ns: I64,
    pub(super) last_ns: I64,
}

impl Header {
    pub(super) fn new(
        version: u32,
        namespace: NamespaceId,
        name: &BlockName,
        shards: ShardMap,
    ) -> Self {
        Self {
            magic: HEADER_MAGIC,
            version: version.into(),
            namespace: namespace.0.into(),
            cluster: [0; 16],
            num_shards: shards.num_shards.into(),
            hash_seed: shards.hash_seed.into(),
            id_version: QUOTED_ID_VERSION.into(),
            core: name.part.number.into(),
            cores: name.part.of.into(),
            shard: u32::MAX.into(),
            epoch: name.volume.epoch.into(),
            number: name.volume.number.into(),
            merges: name.volume.merges.into(),
            start_ns: name.start_ns.into(),
            last_ns: name.last_ns.into(),
        }
    }

    /// The assignment of series to shards and cores that the file was written with.
    pub(super) fn shards(&self) -> ShardMap {
        ShardMap {
            // A valid file has at least one shard. The lower bound prevents a division by zero if a
            // header says otherwise.
            num_shards: self.num_shards.get().max(1),
            core_count: self.cores.get(),
            hash_seed: self.hash_seed.get(),
        }
    }
}

/// The last bytes of the stream. Positions are in the stream.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct Footer {
    pub(super) times_at: U64,
    pub(super) labels_at: U64,
    pub(super) timelines_at: U64,
    pub(super) rows_at: U64,
    pub(super) rows_end: U64,
    pub(super) series: U32,
    pub(super) timelines: U32,
    pub(super) samples: U64,
    pub(super) first_ns: I64,
    pub(super) last_ns: I64,
    pub(super) digest: [u8; 16],
    pub(super) magic: [u8; 8],
}

pub(super) const HEADER_BYTES: usize = size_of::<Header>();
pub(super) const FOOTER_BYTES: usize = size_of::<Footer>();
const _: () = assert!(HEADER_BYTES == 80 && FOOTER_BYTES == 96);
