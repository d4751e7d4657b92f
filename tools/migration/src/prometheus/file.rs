//! Reads the files of a block through a buffer, and decodes what they have in common.
//!
//! Always holds: an error names the file, and an offset if the bytes are at fault.

use crate::MigrationError;
pub(super) use crate::error::io_error;
use m3_formats::proto::zigzag;
use m3_io::helper;
use m3_metric::labels::{read_varint, write_varint};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Bytes of a chunk or of a series' entry in the index. Real ones have a few thousand.
const RECORD_BYTES_MAX: u64 = 64 << 20;
/// Bytes that are read after a jump. Sequential reads double up to [`READ_BYTES_MAX`].
const READ_BYTES_MIN: u64 = 8 << 10;
/// As much as stays in a CPU's cache until it is decoded.
const READ_BYTES_MAX: u64 = 256 << 10;
pub(super) const CHECKSUM_BYTES: u64 = 4;

#[derive(Debug)]
pub(super) struct Input {
    file: helper::Source,
    pub(super) path: PathBuf,
    pub(super) len: u64,
    buffer: Vec<u8>,
    /// The offset of the buffer in the file.
    start: u64,
}

impl Input {
    pub(super) fn open(path: PathBuf) -> Result<Self, MigrationError> {
        let file = helper::Source::open(&path).map_err(io_error("open", &path))?;
        let len = file.file_bytes().map_err(io_error("read", &path))?;
        Ok(Self { file, path, len, buffer: Vec::new(), start: 0 })
    }

    pub(super) fn corrupt(&self, offset: u64, why: impl Into<String>) -> MigrationError {
        corrupt(&self.path, offset, why)
    }

    /// Checks the magic number, and returns the version that follows it.
    pub(super) fn version(&mut self, magic: u32, last: u8) -> Result<u8, MigrationError> {
        let found = self.u32(0)?;
        let version = self.bytes(4, 1)?[0];
        if found != magic {
            return Err(self.corrupt(0, format!("it begins with {found:#010x}, not {magic:#010x}")));
        }
        if !(1..=last).contains(&version) {
            let why = format!("unknown format version {version}, the latest known is {last}");
            return Err(self.corrupt(4, why));
        }

        Ok(version)
    }

    #[inline]
    pub(super) fn bytes(&mut self, at: u64, len: u64) -> Result<&[u8], MigrationError> {
        let range = self.load(at, len)?;
        Ok(&self.buffer[range])
    }

    /// Where the buffer has these bytes, after reading them if necessary.
    #[inline]
    fn load(&mut self, at: u64, len: u64) -> Result<Range<usize>, MigrationError> {
        if at < self.start || at.saturating_add(len) > self.start + self.buffer.len() as u64 {
            self.fill(at, len)?;
        }
        let from = (at - self.start) as usize;
        Ok(from..from + len as usize)
    }

    #[cold]
    fn fill(&mut self, at: u64, len: u64) -> Result<(), MigrationError> {
        if at.saturating_add(len) > self.len {
            let why = format!("{len} bytes are expected here, but the file has {}", self.len);
            return Err(self.corrupt(at, why));
        }

        let held = self.buffer.len() as u64;
        let is_sequential = (self.start..=self.start + held + READ_BYTES_MIN).contains(&at);
        let ahead = if is_sequential { 2 * held } else { 0 };
        let wanted = ahead.clamp(READ_BYTES_MIN, READ_BYTES_MAX).max(len).min(self.len - at);
        self.buffer.resize(wanted as usize, 0);
        self.start = at;

        let read = self.file.read_exact_at(&mut self.buffer, at);
        read.inspect_err(|_| self.buffer.clear()).map_err(io_error("read", &self.path))
    }

    pub(super) fn u32(&mut self, at: u64) -> Result<u32, MigrationError> {
        Ok(big_endian(self.bytes(at, 4)?) as u32)
    }

    /// Reads the varint at `at`, and advances that.
    #[inline]
    pub(super) fn varint(&mut self, at: &mut u64) -> Result<u64, MigrationError> {
        let mut bytes = self.bytes(*at, self.len.saturating_sub(*at).clamp(1, 10))?;
        let len = bytes.len();
        let read = read_varint(&mut bytes).map(|value| (value, len - bytes.len()));
        let (value, len) = read.map_err(|_| self.corrupt(*at, "a number does not end"))?;
        *at += len as u64;
        Ok(value)
    }

    /// The contents of a record: its length less `extra` as a varint, the contents, their checksum.
    pub(super) fn record(
        &mut self,
        at: u64,
        extra: u64,
        what: &str,
    ) -> Result<&[u8], MigrationError> {
        let mut from = at;
        let len = self.varint(&mut from)?.saturating_add(extra);
        if len > RECORD_BYTES_MAX {
            let why = format!("{what} has {len} bytes, at most {RECORD_BYTES_MAX} are allowed");
            return Err(self.corrupt(at, why));
        }

        let range = self.load(from, len + CHECKSUM_BYTES)?;
        let (contents, checksum) = self.buffer[range].split_at(len as usize);
        if checksum != crc32c::crc32c(contents).to_be_bytes() {
            return Err(self.corrupt(at, format!("{what} has a wrong checksum")));
        }
        Ok(contents)
    }

    /// Verifies the checksum that follows the bytes in `range`, and returns it.
    pub(super) fn verify(&mut self, range: Range<u64>, what: &str) -> Result<u32, MigrationError> {
        if range.end.saturating_add(CHECKSUM_BYTES) > self.len {
            return Err(self.corrupt(range.start, format!("{what} ends after the file")));
        }

        let mut checksum = 0;
        for at in range.clone().step_by(READ_BYTES_MAX as usize) {
            let piece = self.bytes(at, READ_BYTES_MAX.min(range.end - at))?;
            checksum = crc32c::crc32c_append(checksum, piece);
        }

        if self.u32(range.end)? != checksum {
            return Err(self.corrupt(range.start, format!("{what} has a wrong checksum")));
        }
        Ok(checksum)
    }
}

/// A number of up to 8 bytes.
pub(super) fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

pub(super) fn write_signed(out: &mut Vec<u8>, value: i64) {
    write_varint(out, zigzag(value));
}

/// Appends the checksum of what `out` has from `from` on.
pub(super) fn write_checksum(out: &mut Vec<u8>, from: usize) {
    let checksum = crc32c::crc32c(&out[from..]);
    out.extend_from_slice(&checksum.to_be_bytes());
}

pub(super) fn corrupt(path: &Path, offset: u64, why: impl Into<String>) -> MigrationError {
    MigrationError::Corrupt { name: path.display().to_string(), offset, why: why.into() }
}

pub(super) fn unsuitable(path: &Path, why: impl Into<String>) -> MigrationError {
    MigrationError::Unsuitable { name: path.display().to_string(), why: why.into() }
}
