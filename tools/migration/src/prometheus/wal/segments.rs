//! Finds the segments of a log, and reads their records.
//!
//! Format: a segment has pages of 32 KiB, and a record is one or more fragments. Each has a byte
//! with its kind and the record's compression, a length of two bytes, a checksum and the data.

use crate::MigrationError;
use crate::prometheus::file::{Input, big_endian, io_error, unsuitable};
use m3_formats::snappy::declared_len;
use m3_formats::zstd::ZstdDecoder;
use m3_io::blocking;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const PAGE_BYTES: u64 = 32 << 10;
const HEADER_BYTES: u64 = 7;
/// The most bytes of a record, compressed or not. The record of one scrape of a million series has
/// about half of that.
const RECORD_BYTES_MAX: usize = 512 << 20;
const SNAPPY: u8 = 1 << 3;
const ZSTD: u8 = 1 << 4;

#[derive(Clone, Debug)]
pub(super) struct Segment {
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    /// Whether this is the last segment of its log. Only there is an unfinished record no
    /// corruption.
    pub(super) is_last: bool,
    /// If segments are missing just before this one, the number of the first missing segment.
    missing: Option<u64>,
}

impl Segment {
    pub(super) fn check_previous(&self) -> Result<(), MigrationError> {
        let Some(number) = self.missing else { return Ok(()) };
        let path = self.path.with_file_name(format!("{number:08}"));
        Err(unsuitable(&path, "this segment is missing, and so are its samples"))
    }
}

/// The segments in a directory that are still needed, in order. The newest checkpoint replaces all
/// segments up to its number.
pub(super) fn list(dir: &Path) -> Result<Vec<Segment>, MigrationError> {
    let entries = match blocking::list_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed.map_err(io_error("list", dir))?,
    };

    let checkpoints = entries.iter().filter_map(|entry| {
        Some((entry.name.strip_prefix("checkpoint.")?.parse::<u64>().ok()?, &entry.name))
    });
    let checkpoint = checkpoints.max();
    let mut segments = Vec::new();
    if let Some((_, name)) = checkpoint {
        segments
            .extend(list(&dir.join(name))?.into_iter().map(|of| Segment { is_last: false, ..of }));
    }

    let numbered =
        entries.iter().filter_map(|entry| Some((entry.name.parse::<u64>().ok()?, entry)));
    let mut numbered = Vec::from_iter(numbered);
    let mut previous = checkpoint.map(|(number, _)| number);
    numbered.retain(|(number, _)| Some(*number) > previous);
    numbered.sort_by_key(|(number, _)| *number);

    let last = numbered.iter().rfind(|(_, entry)| entry.len > 0).map(|(number, _)| *number);
    for (number, entry) in numbered {
        let expected = previous.replace(number).map_or(number, |previous| previous + 1);
        segments.push(Segment {
            path: dir.join(&entry.name),
            bytes: entry.len,
            is_last: Some(number) == last,
            missing: (expected < number).then_some(expected),
        });
    }
    Ok(segments)
}

/// Reads the records of one segment.
pub(super) struct Records {
    pub(super) file: Input,
    is_last: bool,
    /// The offset of the next fragment.
    at: u64,
    /// The offset of the record that was read last.
    pub(super) record_at: u64,
    stored: Vec<u8>,
    decompressed: Vec<u8>,
    zstd: ZstdDecoder,
}

impl Records {
    pub(super) fn open(segment: &Segment) -> Result<Self, MigrationError> {
        Ok(Self {
            file: Input::open(segment.path.clone())?,
            is_last: segment.is_last,
            at: 0,
            record_at: 0,
            stored: Vec::new(),
            decompressed: Vec::new(),
            zstd: ZstdDecoder::default(),
        })
    }

    pub(super) fn next(&mut self) -> Result<Option<&[u8]>, MigrationError> {
        let Some(flags) = self.read_fragments()? else { return Ok(None) };
        let is_valid = if flags & SNAPPY != 0 {
            declared_len(&self.stored, RECORD_BYTES_MAX).is_ok_and(|len| {
                self.decompressed.resize(len, 0);
                snap::raw::Decoder::new().decompress(&self.stored, &mut self.decompressed).is_ok()
            })
        } else if flags & ZSTD != 0 {
            self.zstd.decompress(&self.stored, RECORD_BYTES_MAX, &mut self.decompressed).is_ok()
        } else {
            return Ok(Some(&self.stored));
        };

        if !is_valid {
            let why = format!("a record does not decompress to at most {RECORD_BYTES_MAX} bytes");
            return Err(self.file.corrupt(self.record_at, why));
        }
        Ok(Some(&self.decompressed))
    }

    /// Joins the fragments of the next record in `stored`. Returns the flags byte of the last
    /// fragment, or `None` at the end of the segment.
    fn read_fragments(&mut self) -> Result<Option<u8>, MigrationError> {
        self.stored.clear();
        let mut has_begun = false;

        while self.at < self.file.len {
            let at = self.at;
            let flags = self.file.bytes(at, 1)?[0];
            if flags == 0 {
                self.at = (at + 1).next_multiple_of(PAGE_BYTES);
                continue;
            }

            if at + HEADER_BYTES > self.file.len {
                return self.end_early(at);
            }
            let header = self.file.bytes(at, HEADER_BYTES)?;
            let len = big_endian(&header[1..3]);
            let checksum = big_endian(&header[3..]);
            if at % PAGE_BYTES + HEADER_BYTES + len > PAGE_BYTES {
                return Err(self.file.corrupt(at, "a fragment is longer than its page"));
            }
            if at + HEADER_BYTES + len > self.file.len {
                return self.end_early(at);
            }

            let data = self.file.bytes(at + HEADER_BYTES, len)?;
            if u64::from(crc32c::crc32c(data)) != checksum {
                return Err(self.file.corrupt(at, "a fragment has a wrong checksum"));
            }
            self.stored.extend_from_slice(data);
            self.at = at + HEADER_BYTES + len;

            // The kinds: 1 is a whole record, 2 its first fragment, 3 a middle one and 4 the last.
            let kind = flags & 7;
            if !matches!((kind, has_begun), (1 | 2, false) | (3 | 4, true)) {
                return Err(self
                    .file
                    .corrupt(at, format!("a fragment of kind {kind} is misplaced")));
            }
            if self.stored.len() > RECORD_BYTES_MAX {
                let why = format!("a record has more than {RECORD_BYTES_MAX} bytes");
                return Err(self.file.corrupt(at, why));
            }

            if !std::mem::replace(&mut has_begun, true) {
                self.record_at = at;
            }
            if matches!(kind, 1 | 4) {
                return Ok(Some(flags));
            }
        }
        if has_begun { self.end_early(self.record_at) } else { Ok(None) }
    }

    /// Handles a record that the segment's end cuts off. In the last segment Prometheus was killed
    /// while writing it, so it is dropped, as Prometheus does. In any other segment it is
    /// corruption.
    fn end_early(&self, at: u64) -> Result<Option<u8>, MigrationError> {
        if self.is_last { Ok(None) } else { Err(self.file.corrupt(at, "a record does not end")) }
    }
}
