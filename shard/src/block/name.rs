//! The name of a block file, which identifies its block, shards and volume.
//!
//! ```text
//! 1766016000000000000_1766023200000000000_core00001of00002_00000003-00000012-0000.block
//! first instant       last instant        part             volume: epoch 3, number 12, not merged
//! ```
//!
//! The part is a range of the shards ([`ShardRange`]): here the second half, as core 1 of 2 has it.
//! A file thus belongs to shards, and is found by whichever cores own them now.
//!
//! Times are nanoseconds since the epoch, so the names alone show which files a query needs. They
//! also show which files are stubs, by the number of merges.

use crate::owner::ShardRange;
use m3_metric::NamespaceId;
use m3_metric::wire::record;
use std::ops::Range;
use std::path::{Path, PathBuf};

const SUFFIX: &str = ".block";
/// The suffix of a file that is being written.
const UNFINISHED: &str = ".unfinished";
/// The suffix of a file that was found corrupt.
const CORRUPT: &str = ".damaged";
/// A file is a stub if the `merges` in its name is in this range. Earlier releases take a stub for
/// a block file of a later version, so they fail the queries that need it instead of ignoring it.
const STUB_MERGES: Range<u32> = 1_000_000_000..2_000_000_000;

/// The identity of a block file within its namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlockName {
    /// The first instant of the block or period, in nanoseconds since the epoch.
    pub start_ns: i64,
    /// The last instant of the block.
    pub last_ns: i64,
    /// The shards whose series it holds.
    pub part: ShardRange,
    /// The file's position in write order.
    pub volume: Volume,
}

/// The position of a block file in the write order of its namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Volume {
    /// The run of the node, as in the commit log.
    pub epoch: u32,
    /// The number of the flush in that run.
    pub number: u32,
    /// How often the samples were compacted with older files. A compacted file takes the position
    /// of its newest input.
    pub merges: u32,
}

record!(BlockName { start_ns, last_ns, part, volume });
record!(Volume { epoch, number, merges });

impl Volume {
    /// The position in write order for a new stub (the local index of an object in the bucket). A
    /// special range of `merges` marks the file as a stub.
    #[must_use]
    pub const fn of_stub(epoch: u32, number: u32) -> Self {
        Self { epoch, number, merges: STUB_MERGES.start }
    }
}

impl BlockName {
    /// Whether the file is a stub: it has only the labels and the index of an object in the bucket,
    /// and no samples.
    #[must_use]
    pub const fn is_stub(&self) -> bool {
        STUB_MERGES.start <= self.volume.merges && self.volume.merges < STUB_MERGES.end
    }

    /// How often the file was rewritten: `merges` without the offset that marks a stub (the local
    /// index of an object in the bucket) or a file that was downloaded to replace one.
    #[must_use]
    pub const fn compactions(&self) -> u32 {
        self.volume.merges % STUB_MERGES.start
    }

    /// The name of this file once it is rewritten. It keeps its position in write order.
    #[must_use]
    pub const fn rewritten(&self) -> Self {
        Self { volume: Volume { merges: self.volume.merges + 1, ..self.volume }, ..*self }
    }

    /// The name of the full block file that replaces this stub (the local index of an object) when
    /// the object is downloaded from the bucket.
    #[must_use]
    pub const fn downloaded(&self) -> Self {
        let merges = self.volume.merges + (STUB_MERGES.end - STUB_MERGES.start);
        Self { volume: Volume { merges, ..self.volume }, ..*self }
    }

    /// Whether this file is a rewrite or a compaction of `source`, and so replaces it.
    #[must_use]
    pub fn is_made_of(&self, source: &Self) -> bool {
        let volume = Volume { merges: self.volume.merges, ..source.volume };
        volume.merges > source.volume.merges && *self == Self { volume, ..*source }
    }

    #[must_use]
    pub fn file_name(&self) -> String {
        let Self { start_ns, last_ns, part, volume } = self;
        let Volume { epoch, number, merges } = volume;
        let part = format!("core{:05}of{:05}", part.number, part.of);
        format!("{start_ns}_{last_ns}_{part}_{epoch:08}-{number:08}-{merges:04}{SUFFIX}")
    }

    /// The file name while the file is being written.
    #[must_use]
    pub fn unfinished_name(&self) -> String {
        self.file_name() + UNFINISHED
    }

    /// The file name after the file was found corrupt.
    #[must_use]
    pub fn corrupt_name(&self) -> String {
        self.file_name() + CORRUPT
    }

    /// Parses the name of a corrupt file; `None` if it is not one.
    #[must_use]
    pub fn parse_corrupt(name: &str) -> Option<Self> {
        Self::parse(name.strip_suffix(CORRUPT)?)
    }

    /// Parses the name of a file that was being written; `None` if it is not one.
    #[must_use]
    pub fn parse_unfinished(name: &str) -> Option<Self> {
        Self::parse(name.strip_suffix(UNFINISHED)?)
    }

    /// Parses a file name; `None` if it is not one of a block file.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_suffix(SUFFIX)?.split('_');
        let start_ns = fields.next()?.parse().ok()?;
        let last_ns = fields.next()?.parse().ok()?;
        let (number, of) = fields.next()?.strip_prefix("core")?.split_once("of")?;
        let part = ShardRange { number: number.parse().ok()?, of: of.parse().ok()? };
        let mut volume = fields.next()?.split('-').map(|number| number.parse().ok());
        let mut number = || volume.next().flatten();
        let volume = Volume { epoch: number()?, number: number()?, merges: number()? };
        let parsed = Self { start_ns, last_ns, part, volume };
        let is_name = fields.next().is_none() && parsed.file_name() == name;
        (is_name && part.number < part.of).then_some(parsed)
    }

    #[must_use]
    pub const fn overlaps(&self, from_ns: i64, to_ns: i64) -> bool {
        self.start_ns <= to_ns && self.last_ns >= from_ns
    }

    /// Whether the time range of this file includes that of `other`, and their shard ranges
    /// overlap. For example, a file that 14 blocks were merged into encloses a later file of one of
    /// these blocks. Always false if either file is a stub (the local index of an object in the
    /// bucket).
    #[must_use]
    pub fn encloses(&self, other: &Self) -> bool {
        self.start_ns <= other.start_ns
            && other.last_ns <= self.last_ns
            && self.part.overlaps(other.part)
            && !self.is_stub()
            && !other.is_stub()
    }

    /// A hash of the namespace and the file name. Every page's checksum includes it, so a valid
    /// page in the wrong file is detected as corrupt.
    #[must_use]
    pub(super) fn identity(&self, namespace: NamespaceId) -> u32 {
        let seed = crc32c::crc32c(&namespace.0.to_le_bytes());
        crc32c::crc32c_append(seed, self.file_name().as_bytes())
    }
}

/// The directory of a namespace's block files.
#[must_use]
pub fn directory(blocks: &Path, namespace: NamespaceId) -> PathBuf {
    blocks.join(format!("{:08}", namespace.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_foreign_files_are_ignored() {
        let volume = Volume { epoch: 3, number: 12, merges: 1 };
        let part = ShardRange { number: 1, of: 2 };
        let name = BlockName { start_ns: -7_200, last_ns: i64::MAX, part, volume };
        let text = name.file_name();
        assert_eq!(text, "-7200_9223372036854775807_core00001of00002_00000003-00000012-0001.block");
        assert_eq!(BlockName::parse(&text), Some(name));
        assert_eq!(BlockName::parse_unfinished(&name.unfinished_name()), Some(name));
        assert_eq!(BlockName::parse_corrupt(&name.corrupt_name()), Some(name));
        assert_eq!(BlockName::parse(&name.unfinished_name()), None);

        let no_part = text.replace("core00001of00002", "core00002of00002");
        assert_eq!(BlockName::parse(&no_part), None);
        for stranger in ["", ".block", "1_2_core1of2_3-4-0.block", &text[1..], &text[..20]] {
            assert_eq!(BlockName::parse(stranger).filter(|n| *n == name), None, "{stranger}");
        }
    }
}
