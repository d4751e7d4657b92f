//! One file set: the series of one shard in one block of time.
//!
//! Format: the checkpoint file has the checksum of the digest file, and that has the checksums of
//! the info, index, summaries, Bloom filter and data files, all little endian. The index lists the
//! series with the place and the checksum of their samples in the data file. The summaries and the
//! Bloom filter only serve to find a series, and are not read.
//!
//! Always holds: a checksum has vouched for every byte before its samples are passed on. Memory
//! holds one series.

use super::records::{ENDS_EARLY, IndexEntry, Info, Records, checksum};
use super::{tags, tsz};
use crate::error::{MigrationError, io_error};
use crate::source::{Selection, Sink};
use m3_metric::time::NS_PER_MS;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use zlib_rs::adler32::adler32;

/// Bytes of an entry of the index.
const ENTRY_BYTES_MAX: usize = 16 << 20;
/// Bytes of the samples of one series in one block.
const SERIES_BYTES_MAX: u64 = 64 << 20;
/// Bytes of an info file; M3DB writes fewer than a hundred.
const INFO_BYTES_MAX: u64 = 64 << 10;
/// Bytes of the index that are read at once.
const PIECE_BYTES: usize = 256 << 10;

/// One file of M3DB, on disk or in memory.
pub trait M3File {
    fn name(&self) -> &str;

    fn bytes(&self) -> u64;

    /// Fills `into` from the offset `at`. The range is within the file.
    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<()>;
}

impl M3File for (&str, &[u8]) {
    fn name(&self) -> &str {
        self.0
    }

    fn bytes(&self) -> u64 {
        self.1.len() as u64
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<()> {
        into.copy_from_slice(&self.1[at as usize..][..into.len()]);
        Ok(())
    }
}

pub(super) fn corrupt(file: &impl M3File, offset: u64, why: impl Into<String>) -> MigrationError {
    MigrationError::Corrupt { name: file.name().to_owned(), offset, why: why.into() }
}

/// Appends `len` bytes from the offset `at` to `out`.
pub(super) fn append(
    file: &impl M3File,
    (at, len): (u64, u64),
    out: &mut Vec<u8>,
) -> Result<(), MigrationError> {
    if at.checked_add(len).is_none_or(|end| end > file.bytes()) {
        let why = format!("the file ends here, but should have {len} bytes from offset {at} on");
        return Err(corrupt(file, file.bytes(), why));
    }
    let before = out.len();
    out.resize(before + len as usize, 0);
    file.read_at(&mut out[before..], at).map_err(io_error("read", Path::new(file.name())))
}

/// The verified description of a file set.
#[derive(Clone, Copy, Debug)]
pub struct FileSet {
    pub(super) info: Info,
    /// The checksum of the checksums of all files.
    pub(super) checkpoint: u32,
    index_checksum: u32,
}

impl FileSet {
    pub fn new<F: M3File>(checkpoint: &F, digest: &F, info: &F) -> Result<Self, MigrationError> {
        let mut bytes = Vec::new();
        append(checkpoint, (0, 4), &mut bytes)?;
        append(digest, (0, 20), &mut bytes)?;
        append(info, (0, info.bytes().min(INFO_BYTES_MAX)), &mut bytes)?;

        let sum = |at: usize| u32::from_le_bytes(bytes.as_chunks().0[at]);
        if checksum(&bytes[4..24]) != sum(0) {
            let why = format!("its checksum is not the one in {}", checkpoint.name());
            return Err(corrupt(digest, 0, why));
        }

        let mut records = Records::new(&bytes[24..]);
        let found = records.info().map_err(|why| corrupt(info, records.position() as u64, why))?;

        if checksum(&bytes[24..]) != sum(1) {
            return Err(corrupt(
                info,
                0,
                format!("its checksum is not the one in {}", digest.name()),
            ));
        }
        if found.major_version != 1 {
            let why = format!("it has version {}, and only 1 can be read", found.major_version);
            return Err(MigrationError::Unsuitable { name: info.name().to_owned(), why });
        }

        Ok(Self { info: found, checkpoint: sum(0), index_checksum: sum(2) })
    }

    /// The block of time.
    pub(super) const fn times_ms(&self) -> RangeInclusive<i64> {
        let last_ns = self.info.start_ns.saturating_add(self.info.length_ns).saturating_sub(1);
        self.info.start_ns.div_euclid(NS_PER_MS)..=last_ns.div_euclid(NS_PER_MS)
    }

    /// Passes on the selected series. Progress is in bytes of `data`.
    pub fn read<F: M3File>(
        &self,
        (index, data): (&F, &F),
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError> {
        // Entries of older releases have no checksums of their own.
        if self.each_entry(index, |_, _| Ok(()))? != self.index_checksum {
            return Err(corrupt(index, 0, "its checksum is not the one in the digest file"));
        }

        let mut labels = Default::default();
        let mut stream = Default::default();
        let mut samples = Default::default();
        let mut done_bytes = 0_u64;

        self.each_entry(index, |entry, offset| {
            done_bytes = done_bytes.saturating_add(entry.len);
            let named = tags::write_labels(entry.id, entry.tags, &mut labels);
            if named == Err(tags::MALFORMED) {
                return Err(corrupt(index, offset, "the tags of a series are invalid"));
            }

            if named.is_err() || (selection.has_series)(&labels) {
                self.read_series(data, entry, &mut stream, &mut samples)?;
                if samples.is_rounded {
                    sink.warn(
                        "some times are finer than milliseconds and are rounded down; of several \
                         samples of a series in one millisecond, the last is kept",
                    );
                }

                match named {
                    Ok(()) => sink.floats(&labels, &samples.times_ms, &samples.values)?,
                    Err(error) => sink.reject(samples.values.len() as u64, &error.to_string()),
                }
            }

            sink.progress(done_bytes.min(data.bytes()));
            Ok(())
        })?;
        Ok(())
    }

    fn read_series(
        &self,
        data: &impl M3File,
        entry: IndexEntry<'_>,
        stream: &mut Vec<u8>,
        samples: &mut tsz::Samples,
    ) -> Result<(), MigrationError> {
        let unsuitable = |why| MigrationError::Unsuitable { name: data.name().to_owned(), why };
        let IndexEntry { offset, len, .. } = entry;
        if len > SERIES_BYTES_MAX {
            return Err(unsuitable(format!(
                "the series at offset {offset} has {len} bytes, and at most {SERIES_BYTES_MAX} can \
                 be read; leave it out with a selector"
            )));
        }

        stream.clear();
        append(data, (offset, len), stream)?;
        if i64::from(checksum(stream)) != entry.checksum {
            return Err(corrupt(
                data,
                offset,
                format!("a series of {len} bytes has a wrong checksum"),
            ));
        }

        // Nothing on disk names the encoding. A protobuf stream begins with its version, 1, and
        // M3TSZ with a time, which would then be in 1972.
        if stream.first() == Some(&1) && self.info.start_ns >> 57 != 0 {
            return Err(unsuitable(
                "this namespace holds protobuf messages, which cannot be imported; only numbers \
                 (M3TSZ) can"
                    .to_owned(),
            ));
        }

        tsz::decode(stream, samples).map_err(|(at, why)| corrupt(data, offset + at as u64, why))
    }

    /// Calls `each` with every entry and its offset. Returns the checksum of the file.
    fn each_entry(
        &self,
        index: &impl M3File,
        mut each: impl FnMut(IndexEntry<'_>, u64) -> Result<(), MigrationError>,
    ) -> Result<u32, MigrationError> {
        // `buffer[at..]` is what has been read of the file from `offset` on.
        let mut buffer = Vec::new();
        let mut at = 0;
        let mut offset = 0;
        let mut sum = 1;
        let mut left = self.info.series;

        while left > 0 {
            let mut records = Records::new(&buffer[at..]);
            let pending = buffer.len() - at;
            let unread = index.bytes() - offset - pending as u64;

            match records.index_entry() {
                Ok(entry) => {
                    each(entry, offset)?;
                    let len = records.position();
                    at += len;
                    offset += len as u64;
                    left -= 1;
                }
                Err(ENDS_EARLY) if unread > 0 && pending < ENTRY_BYTES_MAX => {
                    buffer.drain(..std::mem::take(&mut at));
                    let more = unread.min(PIECE_BYTES as u64);
                    append(index, (offset + pending as u64, more), &mut buffer)?;
                    sum = adler32(sum, &buffer[pending..]);
                }
                Err(why) => return Err(corrupt(index, offset, why)),
            }
        }

        if offset < index.bytes() {
            return Err(corrupt(index, offset, "there are bytes after the last entry"));
        }
        Ok(sum)
    }
}
