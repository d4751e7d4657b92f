//! Reads a block's `index`: its symbols, and then one series after the other.
//!
//! The postings list of all series says where they are. Scanning their section instead could not
//! tell padding from a series that was overwritten with zeros.
//!
//! Format: in version 1 a series' id and a symbol's reference are their offsets. From version 2 on
//! they are the offset divided by 16, and the symbol's number.

use super::file::{CHECKSUM_BYTES, Input, big_endian};
use crate::MigrationError;
use m3_formats::proto::unzigzag;
use m3_metric::labels::read_varint;
use m3_metric::limits::LABEL_LITERAL_BYTES_MAX;
use std::ops::Range;
use std::path::Path;

pub(super) const FILE: &str = "index";
pub(super) const MAGIC: u32 = 0xbaaa_d700;
pub(super) const SERIES_ALIGNMENT: u64 = 16;
/// Prometheus reads version 3 like version 2.
const VERSION_MAX: u8 = 3;
/// The table of contents has the offsets of six sections.
const CONTENTS_BYTES: u64 = 6 * 8;

/// What the index says about a chunk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ChunkMeta {
    pub(super) min_ms: i64,
    pub(super) max_ms: i64,
    /// The number of its segment file from 0, and below that 32 bits of offset.
    pub(super) reference: u64,
}

/// A series in the index.
#[derive(Debug, Default)]
pub(super) struct Entry {
    /// By which tombstones name it.
    pub(super) id: u64,
    /// The numbers of the symbols of each name and value.
    pub(super) labels: Vec<[usize; 2]>,
    pub(super) chunks: Vec<ChunkMeta>,
}

#[derive(Debug, Default)]
pub(super) struct Symbols {
    text: String,
    ends: Vec<usize>,
    /// In version 1, where the file has each.
    offsets: Option<Vec<u64>>,
    /// The numbers of those that are not UTF-8; `text` has replacement characters for them.
    invalid: Vec<usize>,
}

impl Symbols {
    fn read(file: &mut Input, at: u64, version: u8) -> Result<Self, MigrationError> {
        let mut symbols = Self { offsets: (version == 1).then(Vec::new), ..Self::default() };
        let (count, Range { start: mut at, end }) = section(file, at, "the symbol table")?;
        symbols.text.reserve_exact((end - at) as usize);

        for number in 0..count as usize {
            let begin = at;
            let len = file.varint(&mut at)?;
            if at.saturating_add(len) > end {
                return Err(file.corrupt(begin, "a symbol ends after the symbol table"));
            }

            // What is longer is rejected anyway.
            let kept = len.min(LABEL_LITERAL_BYTES_MAX as u64 + 1);
            let text = String::from_utf8_lossy(file.bytes(at, kept)?);
            if kept == len && matches!(text, std::borrow::Cow::Owned(_)) {
                symbols.invalid.push(number);
            }

            symbols.text.push_str(&text);
            symbols.ends.push(symbols.text.len());
            symbols.offsets.iter_mut().for_each(|offsets| offsets.push(begin));
            at += len;
        }

        Ok(symbols)
    }

    fn number(&self, reference: u64) -> Option<usize> {
        match &self.offsets {
            Some(offsets) => offsets.binary_search(&reference).ok(),
            None => (reference < self.ends.len() as u64).then_some(reference as usize),
        }
    }

    pub(super) fn text(&self, number: usize) -> &str {
        let start = number.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.text[start..self.ends[number]]
    }

    pub(super) fn are_utf8(&self, labels: &[[usize; 2]]) -> bool {
        let is_valid = |number| self.invalid.binary_search(number).is_err();
        self.invalid.is_empty() || labels.as_flattened().iter().all(is_valid)
    }
}

#[derive(Debug)]
pub(super) struct Index {
    pub(super) symbols: Symbols,
    /// The file is open twice, so that both places in it are read sequentially.
    series: Input,
    postings: Input,
    /// Where the ids of the remaining series are.
    ids: Range<u64>,
    bytes_per_id: u64,
    pub(super) series_count: u64,
}

impl Index {
    pub(super) fn open(dir: &Path) -> Result<Self, MigrationError> {
        let mut file = Input::open(dir.join(FILE))?;
        let version = file.version(MAGIC, VERSION_MAX)?;
        let at = file.len.saturating_sub(CONTENTS_BYTES + CHECKSUM_BYTES);
        file.verify(at..at + CONTENTS_BYTES, "the table of contents at the end")?;

        let contents = file.bytes(at, CONTENTS_BYTES)?;
        let symbols_at = big_endian(&contents[..8]);
        let table_at = big_endian(&contents[40..]);
        let symbols = Symbols::read(&mut file, symbols_at, version)?;
        let list_at = all_postings_at(&mut file, table_at)?;
        let (count, ids) = section(&mut file, list_at, "the postings list of all series")?;
        if 4 * u64::from(count) != ids.end - ids.start {
            return Err(file.corrupt(list_at, "a postings list does not have its stated length"));
        }

        Ok(Self {
            symbols,
            series: Input::open(file.path.clone())?,
            postings: file,
            ids,
            bytes_per_id: if version == 1 { 1 } else { SERIES_ALIGNMENT },
            series_count: count.into(),
        })
    }

    /// Reads the next series into `entry`; false after the last.
    pub(super) fn next(&mut self, entry: &mut Entry) -> Result<bool, MigrationError> {
        if self.ids.is_empty() {
            return Ok(false);
        }
        entry.id = self.postings.u32(self.ids.start)?.into();
        self.ids.start += 4;
        let at = entry.id * self.bytes_per_id;
        let bytes = self.series.record(at, 0, "a series")?;
        let read = read_entry(bytes, &self.symbols, entry);
        read.map(|()| true).map_err(|why| self.series.corrupt(at, why))
    }
}

/// Verifies a section, and returns the number of its entries and where they are.
fn section(file: &mut Input, at: u64, what: &str) -> Result<(u32, Range<u64>), MigrationError> {
    let len = u64::from(file.u32(at)?);
    if len < 4 {
        return Err(file.corrupt(at, format!("{what} is too short")));
    }
    file.verify(at + 4..at + 4 + len, what)?;
    Ok((file.u32(at + 4)?, at + 8..at + 4 + len))
}

/// The offset of the postings list whose name and value are empty. Version 1 has it anywhere in the
/// table, later ones first.
fn all_postings_at(file: &mut Input, table_at: u64) -> Result<u64, MigrationError> {
    let (_, Range { start: mut at, end }) = section(file, table_at, "the postings offset table")?;
    while at < end {
        let mut is_empty = true;
        // The number of strings, which is always two.
        file.varint(&mut at)?;
        for _ in 0..2 {
            let len = file.varint(&mut at)?;
            at = at.saturating_add(len);
            is_empty &= len == 0;
        }

        let offset = file.varint(&mut at)?;
        if is_empty {
            return Ok(offset);
        }
    }

    Err(file.corrupt(table_at, "the postings offset table has no list of all series"))
}

fn read_entry(mut bytes: &[u8], symbols: &Symbols, entry: &mut Entry) -> Result<(), &'static str> {
    let mut next = || read_varint(&mut bytes).map_err(|_| "a series ends early");
    entry.labels.clear();
    for _ in 0..next()? {
        let mut symbol = || symbols.number(next()?).ok_or("a series has an unknown symbol");
        entry.labels.push([symbol()?, symbol()?]);
    }

    entry.chunks.clear();
    let mut before = ChunkMeta::default();

    for number in 0..next()? {
        let gap = next()?;
        let length = next()?;
        let reference = next()?;
        let (min_ms, reference) = if number == 0 {
            (unzigzag(gap), reference)
        } else {
            let reference = before.reference.wrapping_add_signed(unzigzag(reference));
            (before.max_ms.wrapping_add_unsigned(gap), reference)
        };
        before = ChunkMeta { min_ms, max_ms: min_ms.wrapping_add_unsigned(length), reference };
        entry.chunks.push(before);
    }

    Ok(())
}
