//! The register of a core: a manifest of the block files and commit log segments that must exist at
//! startup.
//!
//! A directory that was copied under a running node may lack samples although every file in it is
//! intact: they moved from the commit log to block files, or into a compacted file, while the copy
//! went from one directory to the next. The register detects that ([`missing`]). Each core has its
//! own, next to the commit log (FORMAT.md, "Register").
//!
//! A change is appended and synced before the files that it obsoletes are removed. So after a crash
//! everything that the register lists exists, and perhaps more. A register that cannot be written
//! is removed; the directory is then not checked, like those of earlier versions.

mod file;
pub mod missing;
mod read;
#[cfg(test)]
mod tests;

pub use file::{RegisterFile, read_all, remove_others, write_to};

pub use read::{BadRegister, RegisterHistory, RegisterStep};

use crate::block::BlockName;
use crate::column::bits::zigzag;
use crate::commitlog::SegmentId;
use m3_metric::NamespaceId;
use m3_metric::labels::write_varint;
use std::collections::{BTreeMap, BTreeSet};

/// The version that this program writes, and the only one that it reads.
pub const VERSION: u32 = 1;

const MAGIC: [u8; 8] = *b"M3RREG\r\n";
const RECORD_MAGIC: [u8; 4] = *b"M3RC";
const HEADER_BYTES: usize = 32;
const RECORD_HEADER_BYTES: usize = 12;
/// Records begin at multiples of this.
const ALIGN: usize = 8;

pub type NamespaceFile = (NamespaceId, BlockName);

/// The core and run that a register belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegisterOwner {
    /// The run of the node, as numbered in the commit log.
    pub epoch: u32,
    /// The run of the node, as numbered in block files.
    pub volume_epoch: u32,
    pub core: u16,
    /// The number of cores in that run, each of which has a register.
    pub core_count: u16,
}

/// The log of a core in a run: epoch and core.
pub type LogId = (u32, u16);

/// The segments of a log that must exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NeededSegments {
    /// The first needed segment.
    pub from: u32,
    /// Segments before this one are known to exist.
    pub until: u32,
    /// Everything in the log arrived after this time, in nanoseconds since the epoch; 0 if unknown.
    pub since_ns: i64,
}

/// Marks all of these segments, which are sorted, as needed. Gaps that already exist are not
/// reported later.
#[must_use]
pub fn all_of(segments: &[SegmentId]) -> BTreeMap<LogId, NeededSegments> {
    let logs = segments.chunk_by(|a, b| (a.epoch, a.core) == (b.epoch, b.core));
    let needed = |log: &[SegmentId]| {
        let first = log.first()?;
        let last = log.last()?;
        let is_whole = (last.seq - first.seq) as usize + 1 == log.len();
        let needed = NeededSegments { from: first.seq, until: last.seq + 1, since_ns: 0 };
        is_whole.then_some(((first.epoch, first.core), needed))
    };
    logs.filter_map(needed).collect()
}

/// An atomic change of a register.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegisterChange {
    /// Files that are not needed any more. The new ones have their samples, if there are any.
    pub gone: Vec<NamespaceFile>,
    /// New files. If they replace no file, their samples came from the commit log.
    pub new: Vec<NamespaceFile>,
    /// The segments that these logs need from now on; `None` means none.
    pub logs: Vec<(LogId, Option<NeededSegments>)>,
}

/// The content of a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Register {
    pub owner: RegisterOwner,
    /// The block files that are needed.
    pub files: BTreeSet<NamespaceFile>,
    pub logs: BTreeMap<LogId, NeededSegments>,
}

impl Register {
    fn apply(&mut self, change: &RegisterChange) {
        change.gone.iter().for_each(|file| {
            self.files.remove(file);
        });
        self.files.extend(change.new.iter().copied());
        for (log, needed) in &change.logs {
            match needed {
                Some(needed) => self.logs.insert(*log, *needed),
                None => self.logs.remove(log),
            };
        }
    }

    /// The register as a file without changes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let RegisterOwner { epoch, volume_epoch, core, core_count } = self.owner;
        let mut bytes = MAGIC.to_vec();
        for number in [VERSION, epoch, volume_epoch] {
            bytes.extend(number.to_le_bytes());
        }

        bytes.extend(core.to_le_bytes());
        bytes.extend(core_count.to_le_bytes());
        bytes.extend([0; 4]);
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes.extend(encode_change(&RegisterChange {
            gone: Vec::new(),
            new: self.files.iter().copied().collect(),
            logs: self.logs.iter().map(|(log, needed)| (*log, Some(*needed))).collect(),
        }));
        bytes
    }
}

/// A record with `change`.
fn encode_change(change: &RegisterChange) -> Vec<u8> {
    let mut body = Vec::new();
    for files in [&change.gone, &change.new] {
        write_varint(&mut body, files.len() as u64);
        for (namespace, BlockName { start_ns, last_ns, part, volume }) in files {
            write_varint(&mut body, u64::from(namespace.0));
            write_varint(&mut body, zigzag(*start_ns));
            write_varint(&mut body, zigzag(*last_ns));
            write_varint(&mut body, u64::from(part.number));
            write_varint(&mut body, u64::from(part.of));
            write_varint(&mut body, u64::from(volume.epoch));
            write_varint(&mut body, u64::from(volume.number));
            write_varint(&mut body, u64::from(volume.merges));
        }
    }

    write_varint(&mut body, change.logs.len() as u64);
    for ((epoch, core), needed) in &change.logs {
        write_varint(&mut body, u64::from(*epoch));
        write_varint(&mut body, u64::from(*core));
        write_varint(&mut body, u64::from(needed.is_some()));
        if let Some(NeededSegments { from, until, since_ns }) = needed {
            write_varint(&mut body, u64::from(*from));
            write_varint(&mut body, u64::from(*until));
            write_varint(&mut body, zigzag(*since_ns));
        }
    }

    let len = u32::try_from(body.len()).expect("a core has far fewer files");
    let mut record = RECORD_MAGIC.to_vec();
    record.extend(len.to_le_bytes());
    record.extend(checksum(len, &body).to_le_bytes());
    record.extend(body);
    record.resize(record.len().next_multiple_of(ALIGN), 0);
    record
}

fn checksum(len: u32, body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&len.to_le_bytes()), body)
}
