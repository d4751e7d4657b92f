//! Finds the samples that M3DB has only in its commit log.
//!
//! Format: a file is a sequence of chunks, each with its length, the checksum of the length, and
//! the checksum of its content, all little endian. The contents together are a sequence of records,
//! each after its length as a varint.

use super::file_set::{M3File, append, corrupt};
use super::records::{Records, checksum};
use crate::error::MigrationError;
use hashbrown::HashSet;
use m3_metric::labels::read_varint;

const HEAD_BYTES: u64 = 12;
/// Bytes of a chunk, and of a record. M3DB writes chunks of 512 KiB by default.
const CHUNK_BYTES_MAX: u64 = 256 << 20;

/// Calls `each` with when it was written and with its time, both in nanoseconds, for every sample
/// of `namespace`. An incomplete last chunk is one that M3DB was writing, and is ignored.
pub fn scan_commit_log(
    file: &impl M3File,
    namespace: &str,
    mut each: impl FnMut(i64, i64),
) -> Result<(), MigrationError> {
    let mut head = Vec::new();
    let mut pending = Vec::new();
    let mut series = HashSet::new();
    let mut offset = 0;

    while file.bytes() - offset >= HEAD_BYTES {
        head.clear();
        append(file, (offset, HEAD_BYTES), &mut head)?;

        let [len, of_len, of_content] =
            [0, 1, 2].map(|at| u32::from_le_bytes(head.as_chunks().0[at]));
        let len = u64::from(len);
        let before = pending.len();
        if checksum(&head[..4]) != of_len || len.max(before as u64) > CHUNK_BYTES_MAX {
            return Err(corrupt(file, offset, "a chunk has a wrong length"));
        }
        if len > file.bytes() - offset - HEAD_BYTES {
            break;
        }

        append(file, (offset + HEAD_BYTES, len), &mut pending)?;
        if checksum(&pending[before..]) != of_content {
            return Err(corrupt(file, offset, "a chunk has a wrong checksum"));
        }

        let mut rest = pending.as_slice();
        while let Some(record) = take_record(&mut rest) {
            let entry =
                Records::new(record).log_entry().map_err(|why| corrupt(file, offset, why))?;
            let Some(entry) = entry else { continue };
            if entry.namespace == Some(namespace.as_bytes()) {
                series.insert(entry.series);
            }
            if series.contains(&entry.series) {
                each(entry.written_ns, entry.time_ns);
            }
        }

        let taken = pending.len() - rest.len();
        pending.drain(..taken);
        offset += HEAD_BYTES + len;
    }

    Ok(())
}

/// The first record, if it is complete.
fn take_record<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut rest = *bytes;
    let len = read_varint(&mut rest).ok()?;
    let record = rest.split_off(..len as usize)?;
    *bytes = rest;
    Some(record)
}
