//! Writes one block from series that come in any order.
//!
//! A block has the chunks of its series in the order of their labels. So samples are first encoded
//! into a scratch file, where each piece of a series points to the one before it, and are copied
//! from there at the end.
//!
//! Always holds: memory has the labels of all series, but the samples of one at most. The block
//! gets its name only when it is complete and synced.

mod index;
mod output;

use super::chunks::{self, segment_path};
use super::file::{Input, big_endian, io_error, unsuitable, write_checksum};
use super::index::ChunkMeta;
use super::{meta, tombstones};
use crate::{MigrationError, Sink};
use hashbrown::HashMap;
use index::IndexWriter;
use m3_formats::remote_read::chunks::{chunks, decode::decode};
use m3_formats::remote_read::response::Unlimited;
use m3_io::{blocking, helper};
use m3_metric::labels::write_varint;
use m3_metric::value::Series;
use m3_metric::{Histogram, Labels};
use output::Output;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Prometheus ignores a directory with this suffix, and removes it when it starts.
const TEMPORARY_SUFFIX: &str = ".tmp-for-creation";
const SCRATCH_FILE: &str = "samples";
/// As in Prometheus.
const SEGMENT_BYTES_MAX: u64 = 512 << 20;
/// A piece begins with four numbers: the offset of the piece before it, its first and last time,
/// and the length of its chunks.
const PIECE_HEAD_BYTES: u64 = 4 * 8;
/// A chunk in a piece begins with four numbers: its first and last time, its encoding and length.
const CHUNK_HEAD_BYTES: u64 = 4 * 8;
/// In place of the offset of the piece before a series' first.
const NO_PIECE: u64 = u64::MAX;

/// A complete block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenBlock {
    pub path: PathBuf,
    pub series: u64,
    pub samples: u64,
    /// Of its index and chunks.
    pub bytes: u64,
}

/// Takes the samples of one range of time. If it is dropped unfinished, it leaves no files.
#[derive(Debug)]
pub struct BlockWriter {
    ulid: String,
    times_ms: Range<i64>,
    scratch: Output,
    /// The offset of each series' last piece.
    series: HashMap<Box<[u8]>, u64>,
    temporary: Temporary,
}

/// A directory that is removed unless it has been renamed.
#[derive(Debug)]
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        // Whoever drops an unfinished block has an error to report already.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

impl BlockWriter {
    /// Begins a block in the data directory `dir`, which is created if it is missing.
    pub fn create(dir: &Path, times_ms: Range<i64>) -> Result<Self, MigrationError> {
        blocking::create_dir_all(dir).map_err(io_error("create", dir))?;
        let random = blocking::random().map_err(io_error("name a block in", dir))?;
        let ulid = meta::ulid((m3_io::time::wall_ns() / 1_000_000).cast_unsigned(), &random);
        let name = PathBuf::from(format!("{ulid}{TEMPORARY_SUFFIX}"));
        let temporary = Temporary(dir.join(&name));
        let created = helper::create_dirs(dir, &name.join(chunks::DIR));
        created.map_err(io_error("create", &temporary.0))?;
        let scratch = Output::create(temporary.0.join(SCRATCH_FILE))?;
        Ok(Self { ulid, times_ms, scratch, series: HashMap::new(), temporary })
    }

    /// Completes the block. Without samples there is none.
    pub fn finish(self) -> Result<Option<WrittenBlock>, MigrationError> {
        let Self { ulid, scratch, series, temporary, .. } = self;
        if series.is_empty() {
            return Ok(None);
        }

        let dir = &temporary.0;
        scratch.finish()?;
        let mut scratch = Input::open(dir.join(SCRATCH_FILE))?;
        let series = series.into_iter().map(|(bytes, last)| (Labels::from_canonical(&bytes), last));
        let mut series: Vec<_> = series.collect();
        series.sort_unstable();

        let mut index = IndexWriter::create(dir, series.iter().map(|(labels, _)| labels))?;
        let mut segments = SegmentWriter::create(dir)?;
        for (labels, last) in &series {
            copy_series(&mut scratch, *last, &mut segments)?;
            index.add(labels, &segments.of_series)?;
            segments.of_series.clear();
        }

        helper::remove(&scratch.path).map_err(io_error("remove", &scratch.path))?;
        let SegmentWriter { file, samples, chunks, bytes, min_ms, max_ms, .. } = segments;
        let series = series.len() as u64;
        let bytes = bytes + file.finish()? + index.finish()?;

        // The times are those of the samples: Prometheus takes no sample before its newest block's
        // end.
        let json = serde_json::json!({
            "ulid": ulid,
            "minTime": min_ms,
            "maxTime": max_ms + 1,
            "stats": { "numSamples": samples, "numSeries": series, "numChunks": chunks },
            "compaction": { "level": 1, "sources": [ulid] },
            "version": 1,
        });
        let json = format!("{json:#}\n").into_bytes();

        for (name, bytes) in [(tombstones::FILE, tombstones::empty_file()), (meta::FILE, json)] {
            let path = dir.join(name);
            helper::write_file(&path, &bytes).map_err(io_error("write", &path))?;
        }

        let sync = |dir: &Path| helper::sync_dir(dir).map_err(io_error("sync", dir));
        sync(&dir.join(chunks::DIR))?;
        sync(dir)?;

        let path = dir.with_file_name(&ulid);
        helper::rename(dir, &path).map_err(io_error("rename", dir))?;
        sync(&path.join(".."))?;
        Ok(Some(WrittenBlock { path, series, samples, bytes }))
    }

    /// Appends a piece to the scratch file. `series` has floats or histograms, in any order.
    fn add(&mut self, labels: &[u8], mut series: Series) -> Result<(), MigrationError> {
        keep_last(&mut series.points);
        keep_last(&mut series.histograms);

        let mut body = Vec::new();
        let mut times = None;
        for chunk in chunks(&series) {
            times = Some((times.map_or(chunk.min_ms, |(min_ms, _)| min_ms), chunk.max_ms));
            let min = chunk.min_ms.cast_unsigned();
            let max = chunk.max_ms.cast_unsigned();
            let head = [min, max, chunk.encoding as u64, chunk.data.len() as u64];
            body.extend_from_slice(head.map(u64::to_be_bytes).as_flattened());
            body.extend_from_slice(&chunk.data);
        }

        let Some((min_ms, max_ms)) = times else { return Ok(()) };
        if let Some(ms) = [min_ms, max_ms].iter().find(|ms| !self.times_ms.contains(ms)) {
            let why = format!("a sample at {ms} ms is outside of the block, {:?}", self.times_ms);
            return Err(unsuitable(&self.temporary.0, why));
        }

        let at = self.scratch.len();
        let before = match self.series.get_mut(labels) {
            Some(last) => std::mem::replace(last, at),
            None => self.series.insert(labels.into(), at).unwrap_or(NO_PIECE),
        };
        let head = [before, min_ms.cast_unsigned(), max_ms.cast_unsigned(), body.len() as u64];
        self.scratch.write(head.map(u64::to_be_bytes).as_flattened())?;
        self.scratch.write(&body)
    }
}

impl Sink for BlockWriter {
    fn floats(
        &mut self,
        labels: &[u8],
        times_ms: &[i64],
        values: &[f64],
    ) -> Result<(), MigrationError> {
        let points = times_ms.iter().copied().zip(values.iter().copied()).collect();
        self.add(labels, Series { points, ..Series::default() })
    }

    fn histograms(
        &mut self,
        labels: &[u8],
        histograms: &[(i64, Histogram)],
    ) -> Result<(), MigrationError> {
        self.add(labels, Series { histograms: histograms.to_vec(), ..Series::default() })
    }

    // These are for the user, whom the writer's owner informs.
    fn reject(&mut self, _: u64, _: &str) {}

    fn warn(&mut self, _: &str) {}

    fn progress(&mut self, _: u64) {}
}

/// Sorts samples by time, and keeps the last of those with equal times.
fn keep_last<T>(samples: &mut Vec<(i64, T)>) {
    if !samples.is_sorted_by(|a, b| a.0 < b.0) {
        samples.reverse();
        samples.sort_by_key(|(ms, _)| *ms);
        samples.dedup_by_key(|(ms, _)| *ms);
    }
}

/// The samples of one call of the sink, in the scratch file.
struct Piece {
    min_ms: i64,
    max_ms: i64,
    chunks: Range<u64>,
}

impl Piece {
    /// Calls `take` with the first and last time, the encoding and the data of each chunk.
    fn each_chunk(
        &self,
        scratch: &mut Input,
        mut take: impl FnMut((i64, i64), u8, &[u8]) -> Result<(), MigrationError>,
    ) -> Result<(), MigrationError> {
        let mut at = self.chunks.start;
        while at < self.chunks.end {
            let [min, max, encoding, len] = numbers(scratch.bytes(at, CHUNK_HEAD_BYTES)?);
            let data = scratch.bytes(at + CHUNK_HEAD_BYTES, len)?;
            take((min.cast_signed(), max.cast_signed()), encoding as u8, data)?;
            at += CHUNK_HEAD_BYTES + len;
        }
        Ok(())
    }
}

fn numbers(head: &[u8]) -> [u64; 4] {
    std::array::from_fn(|at| big_endian(&head[8 * at..][..8]))
}

/// Writes the chunks of the series whose last piece is at `last`. Several pieces are encoded again,
/// so that chunks are full and do not overlap.
fn copy_series(
    scratch: &mut Input,
    mut last: u64,
    segments: &mut SegmentWriter<'_>,
) -> Result<(), MigrationError> {
    let mut pieces = Vec::new();
    while last != NO_PIECE {
        let [before, min, max, len] = numbers(scratch.bytes(last, PIECE_HEAD_BYTES)?);
        let chunks = last + PIECE_HEAD_BYTES..last + PIECE_HEAD_BYTES + len;
        pieces.push(Piece { min_ms: min.cast_signed(), max_ms: max.cast_signed(), chunks });
        last = before;
    }

    if let [piece] = pieces.as_slice() {
        return piece.each_chunk(scratch, |times, kind, data| segments.add(times, kind, data));
    }

    pieces.sort_unstable_by_key(|piece| piece.min_ms);
    let mut rest = pieces.as_mut_slice();
    let mut series = Series::default();

    while let Some(first) = rest.first() {
        let mut max_ms = first.max_ms;
        let overlaps = |piece: &&Piece| {
            let does = piece.min_ms <= max_ms;
            max_ms = max_ms.max(piece.max_ms);
            does
        };
        let count = rest.iter().take_while(overlaps).count();
        let (overlapping, later) = std::mem::take(&mut rest).split_at_mut(count);
        rest = later;
        merge(scratch, overlapping, &mut series)?;

        let mut encoded: Vec<_> = chunks(&series).collect();
        // The last chunk may have room for the samples that follow.
        let from_ms = encoded.pop_if(|_| !rest.is_empty()).map_or(i64::MAX, |chunk| chunk.min_ms);
        series.points.retain(|(ms, _)| *ms >= from_ms);
        series.histograms.retain(|(ms, _)| *ms >= from_ms);
        for chunk in encoded {
            segments.add((chunk.min_ms, chunk.max_ms), chunk.encoding as u8, &chunk.data)?;
        }
    }

    Ok(())
}

/// Appends the samples of `pieces` to `series`. Of those with equal times the last one added wins.
fn merge(
    scratch: &mut Input,
    pieces: &mut [Piece],
    series: &mut Series,
) -> Result<(), MigrationError> {
    pieces.sort_unstable_by_key(|piece| piece.chunks.start);
    let path = scratch.path.clone();
    let mut samples = Vec::new();
    for piece in pieces {
        let mut one = Series::default();
        piece.each_chunk(scratch, |_, encoding, data| {
            let decoded = decode(encoding.into(), data, &mut one, &mut Unlimited);
            decoded.map_err(|error| unsuitable(&path, error.to_string()))
        })?;
        samples.extend(one.points.into_iter().map(|(ms, value)| (ms, (value, None))));
        let boxed = |(ms, histogram)| (ms, (0.0, Some(Box::new(histogram))));
        samples.extend(one.histograms.into_iter().map(boxed));
    }

    keep_last(&mut samples);
    for (ms, (value, histogram)) in samples {
        match histogram {
            Some(histogram) => series.histograms.push((ms, *histogram)),
            None => series.points.push((ms, value)),
        }
    }

    Ok(())
}

/// Writes chunks into segment files, and counts them.
struct SegmentWriter<'a> {
    block: &'a Path,
    file: Output,
    segment: u64,
    record: Vec<u8>,
    /// The chunks since the caller last cleared it.
    of_series: Vec<ChunkMeta>,
    samples: u64,
    chunks: u64,
    /// Of the finished files.
    bytes: u64,
    min_ms: i64,
    max_ms: i64,
}

impl<'a> SegmentWriter<'a> {
    fn create(block: &'a Path) -> Result<Self, MigrationError> {
        Ok(Self {
            block,
            file: Self::create_file(block, 0)?,
            segment: 0,
            record: Vec::new(),
            of_series: Vec::new(),
            samples: 0,
            chunks: 0,
            bytes: 0,
            min_ms: i64::MAX,
            max_ms: i64::MIN,
        })
    }

    fn create_file(block: &Path, segment: u64) -> Result<Output, MigrationError> {
        let mut file = Output::create(segment_path(block, segment))?;
        file.write([chunks::MAGIC.to_be_bytes(), [1, 0, 0, 0]].as_flattened())?;
        Ok(file)
    }

    fn add(&mut self, times: (i64, i64), encoding: u8, data: &[u8]) -> Result<(), MigrationError> {
        self.record.clear();
        write_varint(&mut self.record, data.len() as u64);

        let from = self.record.len();
        self.record.push(encoding);
        self.record.extend_from_slice(data);
        write_checksum(&mut self.record, from);
        if self.file.len() + self.record.len() as u64 > SEGMENT_BYTES_MAX {
            self.segment += 1;
            let next = Self::create_file(self.block, self.segment)?;
            self.bytes += std::mem::replace(&mut self.file, next).finish()?;
        }

        let (min_ms, max_ms) = times;
        let reference = self.segment << 32 | self.file.len();
        self.of_series.push(ChunkMeta { min_ms, max_ms, reference });
        self.min_ms = self.min_ms.min(min_ms);
        self.max_ms = self.max_ms.max(max_ms);
        self.samples += big_endian(&data[..2]);
        self.chunks += 1;
        self.file.write(&self.record)
    }
}
