//! Reads the samples of selected series. Nearby ranges are joined, and all are read at once.

use super::BlockFile;
use crate::block::DeletedSamples;
use crate::block::error::BlockError;
use crate::block::pages;
use crate::block::rows::{Row, Timeline};
use crate::block::source::{Access, BucketUsage};
use crate::column;
use crate::runs::Runs;
use std::ops::Range;
use std::sync::Arc;

/// Largest gap between two ranges that is read too, because a separate read would cost more.
const GAP_BYTES: u64 = 32 << 10;
/// Bytes of a file that are read at once, gaps included.
const SPANS_BYTES_MAX: u64 = 16 << 20;

/// Where the samples of some series are.
struct Wanted {
    places: Vec<(u32, Row)>,
    timelines: Vec<u32>,
    /// The ranges of the stream with their values and times, ascending.
    ranges: Vec<Range<u64>>,
}

impl Wanted {
    /// The ranges in groups that are read as one.
    fn joined(&self) -> impl Iterator<Item = &[Range<u64>]> {
        self.ranges.chunk_by(|a, b| b.start <= a.end + GAP_BYTES)
    }

    fn spans(&self) -> Vec<Range<u64>> {
        self.joined().map(|near| near[0].start..near[near.len() - 1].end).collect()
    }
}

impl BlockFile {
    /// Reads the samples in `range_ns` of the series `rows`, which ascend, for background work.
    pub async fn load(&self, rows: &[u32], range_ns: (i64, i64)) -> Result<LoadedRows, BlockError> {
        self.load_for(Access::Background, rows, range_ns).await
    }

    /// Like [`Self::load`], for any reader.
    pub async fn load_for(
        &self,
        access: Access<'_>,
        rows: &[u32],
        range_ns: (i64, i64),
    ) -> Result<LoadedRows, BlockError> {
        self.load_rows(access, rows, range_ns).await.map_err(|error| self.failed(error))
    }

    /// Brings what [`Self::load_for`] would read of an object into the cache.
    pub(crate) async fn prefetch(
        &self,
        usage: &BucketUsage,
        rows: &[u32],
        range_ns: (i64, i64),
    ) -> Result<(), BlockError> {
        debug_assert!(self.stub.is_some(), "only objects are cached");
        let pages: Vec<_> =
            self.locate(rows, range_ns)?.spans().iter().map(pages::covering).collect();
        let read = self.source.read(&pages, Access::Prefetch(usage)).await;
        read.map(drop).map_err(|error| self.failed(error))
    }

    fn locate(&self, rows: &[u32], range_ns: (i64, i64)) -> Result<Wanted, BlockError> {
        let mut places = Vec::with_capacity(rows.len());
        let mut timelines = Vec::new();
        for row in rows {
            let place = self.rows.place(*row).ok_or(BlockError::Unknown("no such series"))?;
            let timeline = &self.timelines[place.timeline as usize];
            if timeline.first_ns <= range_ns.1 && timeline.last_ns >= range_ns.0 {
                timelines.push(place.timeline);
                places.push((*row, place));
            }
        }

        timelines.sort_unstable();
        timelines.dedup();
        let values = places.iter().map(|(_, place)| place.bytes.clone());
        let times = timelines.iter().map(|number| self.timelines[*number as usize].bytes.clone());
        let ranges = values.chain(times).collect();
        Ok(Wanted { places, timelines, ranges })
    }

    async fn load_rows(
        &self,
        access: Access<'_>,
        rows: &[u32],
        range_ns: (i64, i64),
    ) -> Result<LoadedRows, BlockError> {
        let wanted = self.locate(rows, range_ns)?;
        let pieces = self.read_pieces(access, &wanted).await?;

        let mut timelines = Vec::with_capacity(wanted.timelines.len());
        for number in wanted.timelines {
            let Timeline { bytes, count, .. } = &self.timelines[number as usize];
            let count = *count as usize;
            let mut times = Vec::new();
            let skipped =
                column::times::decode_within(pieces.slice(bytes), count, range_ns, &mut times)
                    .map_err(|_| BlockError::Unknown("times that cannot be decoded"))?;
            if !times.is_sorted_by(|a, b| a < b) {
                return Err(BlockError::Unknown("times that do not ascend"));
            }
            timelines.push(LoadedTimeline { number, count, skipped, times });
        }

        Ok(LoadedRows {
            places: wanted.places,
            bytes: pieces.bytes.len() as u64,
            values: pieces,
            timelines,
            range_ns,
            deleted: Arc::default(),
        })
    }

    async fn read_pieces(&self, access: Access<'_>, wanted: &Wanted) -> Result<Pieces, BlockError> {
        let len: u64 = wanted.ranges.iter().map(|range| range.end - range.start).sum();
        let places = Vec::with_capacity(wanted.ranges.len());
        let mut pieces = Pieces { places, bytes: Vec::with_capacity(len as usize) };

        let spans = wanted.spans();
        let mut joined = wanted.joined();
        for some in bounded(&spans) {
            let read = pages::read_many(&*self.source, self.identity, some, access).await?;
            for (bytes, near) in read.into_iter().zip(joined.by_ref()) {
                let begin = near[0].start;
                for Range { start, end } in near {
                    pieces.places.push((*start, pieces.bytes.len()));
                    let within = (start - begin) as usize..(end - begin) as usize;
                    pieces.bytes.extend_from_slice(&bytes[within]);
                }
            }
        }

        Ok(pieces)
    }
}

/// Divides spans into groups of about [`SPANS_BYTES_MAX`], since their gaps take memory too.
fn bounded(spans: &[Range<u64>]) -> impl Iterator<Item = &[Range<u64>]> {
    let mut rest = spans;
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |span: &&Range<u64>| {
            let has_room = bytes < SPANS_BYTES_MAX;
            bytes += span.end - span.start;
            has_room
        };
        let (some, later) = rest.split_at(rest.iter().take_while(fits).count());
        rest = later;
        (!some.is_empty()).then_some(some)
    })
}

/// Ranges of the stream, without what lies between them.
#[derive(Debug)]
struct Pieces {
    /// Where each range begins in the stream and in `bytes`.
    places: Vec<(u64, usize)>,
    bytes: Vec<u8>,
}

impl Pieces {
    /// The bytes of `range`, which was read.
    fn slice(&self, range: &Range<u64>) -> &[u8] {
        let at = self.places.partition_point(|(start, _)| *start < range.start);
        let begin = self.places[at].1;
        &self.bytes[begin..begin + (range.end - range.start) as usize]
    }
}

/// The times of a timeline, at least those in the range of the read.
#[derive(Debug)]
struct LoadedTimeline {
    number: u32,
    /// The number of all its times.
    count: usize,
    /// The position of the first of `times` among them.
    skipped: usize,
    times: Vec<i64>,
}

/// Samples of some series of a block file, still encoded.
#[derive(Debug)]
pub struct LoadedRows {
    places: Vec<(u32, Row)>,
    values: Pieces,
    timelines: Vec<LoadedTimeline>,
    /// Bytes that were read: values and times.
    bytes: u64,
    range_ns: (i64, i64),
    deleted: Arc<DeletedSamples>,
}

impl LoadedRows {
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Hides the samples that are `deleted`.
    #[must_use]
    pub fn without(self, deleted: &Arc<DeletedSamples>) -> Self {
        Self { deleted: Arc::clone(deleted), ..self }
    }

    /// On a replica: merges the samples of series `row` into `out`, which is settled. Decodes into
    /// `scratch`.
    pub fn unite(&self, row: u32, scratch: &mut Runs, out: &mut Runs) -> Result<(), BlockError> {
        out.unite_read(scratch, |runs| self.read(row, runs))
    }

    /// Adds the samples of the series `row` to `out` as one run. A series that was not loaded, or
    /// has no samples in the range, adds none. On a replica, `out` must be empty.
    pub fn read(&self, row: u32, out: &mut Runs) -> Result<(), BlockError> {
        let Ok(at) = self.places.binary_search_by_key(&row, |(row, _)| *row) else { return Ok(()) };
        let place = &self.places[at].1;
        let find = self.timelines.binary_search_by_key(&place.timeline, |one| one.number);
        let LoadedTimeline { count, skipped, times, .. } =
            &self.timelines[find.expect("loaded with its series")];
        let (from_ns, to_ns) = self.range_ns;
        let begin = times.partition_point(|ts| *ts < from_ns);
        let end = begin + times[begin..].partition_point(|ts| *ts <= to_ns);
        if begin == end {
            return Ok(());
        }

        let unknown = |_| BlockError::Unknown("histograms that cannot be decoded");
        let unknown_details = |_| BlockError::Unknown("details that cannot be decoded");
        let column = self.values.slice(&place.bytes);
        let (column, details) = column::details::split(column).map_err(unknown_details)?;
        let (bytes, histograms) = column::histograms::split(column).map_err(unknown)?;
        let wanted = skipped + begin..skipped + end;
        let (out_times, out_values) = out.run_mut();
        let before = out_values.len();
        let decoded = column::values::decode(bytes, *count, wanted.clone(), out_values);
        if decoded.is_err() || out_values.len() - before != end - begin {
            out_values.truncate(before);
            return Err(BlockError::Unknown("values that cannot be decoded"));
        }

        out_times.extend_from_slice(&times[begin..end]);
        self.deleted.strip(row, out);
        out.end();
        column::histograms::read(histograms, self.range_ns, |ts_ns, histogram| {
            out.push_histogram(ts_ns, histogram.clone());
        })
        .map_err(unknown)?;

        let details = details.decode(*count, out.wants_details());
        if let Some(all) = details.map_err(unknown_details)? {
            out.push_each_details(&times[begin..end], &all[wanted]);
        }
        self.deleted.strip_by_stamps(row, out);
        Ok(())
    }
}
