//! Writes an index of version 2: symbols, series, postings lists, their offsets, and the table of
//! contents. Label indices are left out, since Prometheus no longer reads or writes them.

use super::output::Output;
use crate::MigrationError;
use crate::prometheus::file::{unsuitable, write_checksum, write_signed};
use crate::prometheus::index::{ChunkMeta, FILE, MAGIC, SERIES_ALIGNMENT};
use hashbrown::HashMap;
use m3_metric::Labels;
use m3_metric::labels::write_varint;
use std::path::Path;

const VERSION: u8 = 2;
const HEADER_BYTES: u64 = 5;

pub(super) struct IndexWriter<'a> {
    file: Output,
    /// Sorted, so that the empty one is the first.
    symbols: Vec<&'a str>,
    numbers: HashMap<&'a str, u32>,
    series_at: u64,
    /// The numbers of a name and a value, and the id of a series with that label.
    postings: Vec<[u32; 3]>,
}

impl<'a> IndexWriter<'a> {
    pub(super) fn create(
        dir: &Path,
        series: impl Iterator<Item = &'a Labels>,
    ) -> Result<Self, MigrationError> {
        let texts = series.flat_map(Labels::iter).flat_map(<[&str; 2]>::from);
        let mut numbers: HashMap<_, _> = texts.chain([""]).map(|text| (text, 0)).collect();
        let mut symbols: Vec<_> = numbers.keys().copied().collect();
        symbols.sort_unstable();

        let mut table = Vec::new();
        for (number, symbol) in (0..).zip(&symbols) {
            numbers.insert(symbol, number);
            write_text(&mut table, symbol);
        }

        let mut file = Output::create(dir.join(FILE))?;
        file.write(&MAGIC.to_be_bytes())?;
        file.write(&[VERSION])?;
        write_section(&mut file, symbols.len(), &table)?;
        Ok(Self { series_at: file.len(), file, symbols, numbers, postings: Vec::new() })
    }

    /// Adds the next series in the order of labels.
    pub(super) fn add(
        &mut self,
        labels: &Labels,
        chunks: &[ChunkMeta],
    ) -> Result<(), MigrationError> {
        self.file.align(SERIES_ALIGNMENT)?;
        let id = narrow(self.file.len() / SERIES_ALIGNMENT, &self.file)?;
        // The empty label stands for all series.
        self.postings.push([0, 0, id]);

        let mut entry = Vec::new();
        write_varint(&mut entry, labels.iter().count() as u64);
        for (name, value) in labels.iter() {
            let name = self.numbers[name];
            let value = self.numbers[value];
            self.postings.push([name, value, id]);
            write_varint(&mut entry, name.into());
            write_varint(&mut entry, value.into());
        }

        write_varint(&mut entry, chunks.len() as u64);
        if let Some(first) = chunks.first() {
            write_signed(&mut entry, first.min_ms);
            write_varint(&mut entry, first.max_ms.abs_diff(first.min_ms));
            write_varint(&mut entry, first.reference);
        }

        for (before, chunk) in chunks.iter().zip(chunks.iter().skip(1)) {
            write_varint(&mut entry, chunk.min_ms.abs_diff(before.max_ms));
            write_varint(&mut entry, chunk.max_ms.abs_diff(chunk.min_ms));
            write_signed(&mut entry, (chunk.reference - before.reference).cast_signed());
        }

        let mut length = Vec::new();
        write_varint(&mut length, entry.len() as u64);
        write_checksum(&mut entry, 0);
        self.file.write(&length)?;
        self.file.write(&entry)
    }

    /// Returns the length of the file.
    pub(super) fn finish(self) -> Result<u64, MigrationError> {
        let Self { mut file, symbols, series_at, mut postings, .. } = self;
        let series_end = file.len();
        file.align(4)?;
        let postings_at = file.len();
        postings.sort_unstable();

        let mut table = Vec::new();
        let mut lists = 0;
        let mut ids = Vec::new();
        for list in postings.chunk_by(|a, b| a[..2] == b[..2]) {
            table.push(2);
            list[0][..2].iter().for_each(|text| write_text(&mut table, symbols[*text as usize]));
            write_varint(&mut table, file.len());
            lists += 1;
            ids.clear();
            ids.extend(list.iter().flat_map(|[.., id]| id.to_be_bytes()));
            write_section(&mut file, list.len(), &ids)?;
        }

        let table_at = file.len();
        write_section(&mut file, lists, &table)?;

        let offsets = [HEADER_BYTES, series_at, series_end, table_at, postings_at, table_at];
        let mut contents = offsets.map(u64::to_be_bytes).concat();
        write_checksum(&mut contents, 0);
        file.write(&contents)?;
        file.finish()
    }
}

fn write_text(out: &mut Vec<u8>, text: &str) {
    write_varint(out, text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

fn write_section(file: &mut Output, count: usize, entries: &[u8]) -> Result<(), MigrationError> {
    let len = narrow(4 + entries.len() as u64, file)?.to_be_bytes();
    let count = narrow(count as u64, file)?.to_be_bytes();
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&count), entries).to_be_bytes();
    [&len[..], &count, entries, &checksum].into_iter().try_for_each(|bytes| file.write(bytes))
}

fn narrow(number: u64, file: &Output) -> Result<u32, MigrationError> {
    u32::try_from(number).map_err(|_| {
        let why = "the index exceeds the limits of its format; export fewer series at a time";
        unsuitable(&file.path, why)
    })
}
