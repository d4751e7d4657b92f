//! A block's `tombstones`: the ranges of time that were deleted from its series.
//!
//! Format: a magic number, a version, for each range the series' id and its first and last time as
//! varints, and the checksum of the ranges.

use super::file::{CHECKSUM_BYTES, Input, unsuitable};
use crate::MigrationError;
use m3_formats::proto::unzigzag;
use std::io::ErrorKind;
use std::path::Path;

pub(super) const FILE: &str = "tombstones";
const MAGIC: u32 = 0x0130_ba30;
const HEADER_BYTES: u64 = 5;
/// Some 15 million ranges.
const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tombstone {
    series: u64,
    min_ms: i64,
    max_ms: i64,
}

#[derive(Debug)]
pub(super) struct Tombstones {
    /// Sorted, and without overlaps.
    all: Vec<Tombstone>,
    /// Changes with the file.
    pub(super) checksum: u32,
}

impl Tombstones {
    /// `None` if the block has no such file, as those of Thanos.
    pub(super) fn read(dir: &Path) -> Result<Option<Self>, MigrationError> {
        let mut file = match Input::open(dir.join(FILE)) {
            Err(MigrationError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                return Ok(None);
            }
            other => other?,
        };

        if file.len > FILE_BYTES_MAX {
            let why = format!(
                "it has over {FILE_BYTES_MAX} bytes; have Prometheus apply it with \
                 /api/v1/admin/tsdb/clean_tombstones"
            );
            return Err(unsuitable(&file.path, why));
        }

        file.version(MAGIC, 1)?;
        let mut at = HEADER_BYTES;
        let end = (file.len - CHECKSUM_BYTES).max(HEADER_BYTES);
        let checksum = file.verify(at..end, "the list of tombstones")?;
        let mut all = Vec::new();

        while at < end {
            let begin = at;
            let series = file.varint(&mut at)?;
            let min_ms = unzigzag(file.varint(&mut at)?);
            let max_ms = unzigzag(file.varint(&mut at)?);
            if at > end {
                return Err(file.corrupt(begin, "the last tombstone is incomplete"));
            }
            all.extend((min_ms <= max_ms).then_some(Tombstone { series, min_ms, max_ms }));
        }

        all.sort_unstable();
        all.dedup_by(|next, kept| {
            let overlaps = next.series == kept.series && next.min_ms <= kept.max_ms;
            if overlaps {
                kept.max_ms = kept.max_ms.max(next.max_ms);
            }
            overlaps
        });
        Ok(Some(Self { all, checksum }))
    }

    pub(super) fn of(&self, series: u64) -> &[Tombstone] {
        let rest = &self.all[self.all.partition_point(|one| one.series < series)..];
        &rest[..rest.partition_point(|one| one.series == series)]
    }
}

/// Whether one of a series' tombstones covers all of a range of time.
pub(super) fn cover(tombstones: &[Tombstone], min_ms: i64, max_ms: i64) -> bool {
    let found = tombstones.get(tombstones.partition_point(|one| one.max_ms < max_ms));
    found.is_some_and(|one| one.min_ms <= min_ms)
}

/// The file of a block from which nothing was deleted. The checksum of no bytes is zero.
pub(super) fn empty_file() -> Vec<u8> {
    [&MAGIC.to_be_bytes()[..], &[1], &[0; CHECKSUM_BYTES as usize]].concat()
}
