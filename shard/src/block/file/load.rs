//! Reads the samples of selected series. Nearby byte ranges are joined, and all are read at once.
//!
//! In a merged period, the column of a series' values spans up to 14 days. If a query needs only a
//! small part, an *excerpt* is read: first the head of the column, which locates its pages, and
//! then only the pages with the wanted samples.

use super::BlockFile;
use crate::block::DeletedSamples;
use crate::block::error::BlockError;
use crate::block::layout::Content;
use crate::block::pages::{self, PAGE_BYTES};
use crate::block::rows::{Row, Timeline};
use crate::block::source::{Access, BucketUsage};
use crate::column::{self, excerpt};
use crate::runs::Runs;
use m3_metric::Span;
use std::ops::Range;
use std::sync::Arc;

/// Largest gap between two ranges that is read too, because a separate read would cost more.
const GAP_BYTES: u64 = 32 << 10;
/// The largest gap for an object in the bucket. It is small, since the bucket's reader joins
/// requests itself.
const OBJECT_GAP_BYTES: u64 = PAGE_BYTES as u64;
/// Bytes of a file that are read at once, gaps included.
const SPANS_BYTES_MAX: u64 = 16 << 20;
/// Reading only a part of a column takes a second read, so it must save at least this many bytes.
const EXCERPT_GAIN_BYTES_MIN: u64 = 12 << 10;
/// The columns of a local file with a day of samples or less are read whole.
const EXCERPTED_SPAN_NS_MIN: u64 = 24 * 3600 * 1_000_000_000;

/// Where the samples of some series are.
struct Wanted {
    places: Vec<(u32, Row)>,
    timelines: Vec<u32>,
    /// The byte ranges to read, ascending: first the values of each of `places`, then the
    /// timestamps of each of `timelines`.
    ranges: Vec<Range<u64>>,
}

/// The byte range from the start of the first of the ascending ranges `near` to the end of the
/// last.
const fn span_of(near: &[Range<u64>]) -> Range<u64> {
    near[0].start..near[near.len() - 1].end
}

impl BlockFile {
    /// Reads the samples in `range_ns` of the series `rows`, which ascend, for background work.
    pub async fn load(&self, rows: &[u32], range_ns: (i64, i64)) -> Result<LoadedRows, BlockError> {
        self.load_for(Access::Background, rows, range_ns).await
    }

    /// Like [`Self::load`], but `access` says whether a query or background work reads, which
    /// decides how the bucket's cache is used.
    pub async fn load_for(
        &self,
        access: Access<'_>,
        rows: &[u32],
        range_ns: (i64, i64),
    ) -> Result<LoadedRows, BlockError> {
        self.load_rows(access, rows, range_ns).await.map_err(|error| self.failed(error))
    }

    /// Brings what [`Self::load_for`] would read of an object in the bucket into the local disk
    /// cache.
    pub(crate) async fn prefetch(
        &self,
        usage: &BucketUsage,
        rows: &[u32],
        range_ns: (i64, i64),
    ) -> Result<(), BlockError> {
        debug_assert!(self.stub.is_some(), "only objects are cached");
        let ranges = self.locate(rows, range_ns)?.ranges;
        let pages: Vec<_> =
            self.joined(&ranges).map(|near| pages::covering(&span_of(near))).collect();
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
        let mut wanted = self.locate(rows, range_ns)?;
        let takes_excerpts = match self.stub {
            Some(_) => matches!(access, Access::Query(_)),
            None => self.summary.last_ns.abs_diff(self.summary.first_ns) > EXCERPTED_SPAN_NS_MIN,
        };
        let heads = if takes_excerpts { self.keep_heads(&mut wanted, range_ns) } else { vec![] };
        let pieces = self.read_pieces(access, &wanted.ranges).await?;

        let mut timelines = Vec::with_capacity(wanted.timelines.len());
        for (at, number) in (wanted.places.len()..).zip(wanted.timelines) {
            let Timeline { count, first_ns, last_ns, ref bytes } = self.timelines[number as usize];
            let count = count as usize;
            let mut times = Vec::new();
            let skipped = column::times::decode_within(pieces.get(at), count, range_ns, &mut times)
                .map_err(|_| BlockError::Unknown("times that cannot be decoded"))?;
            if !times.is_sorted_by(|a, b| a < b) {
                return Err(BlockError::Unknown("times that do not ascend"));
            }

            let bounds_ns = (first_ns, last_ns);
            let column_bytes = bytes.end - bytes.start;
            timelines.push(LoadedTimeline {
                number,
                count,
                skipped,
                bounds_ns,
                column_bytes,
                times,
            });
        }

        for (_, Row { bytes, timeline }) in &wanted.places {
            let at = timelines.partition_point(|one| one.number < *timeline);
            timelines[at].column_bytes += bytes.end - bytes.start;
        }

        let deleted = Arc::default();
        let mut loaded = LoadedRows { places: wanted.places, pieces, timelines, range_ns, deleted };
        if !heads.is_empty() {
            Box::pin(self.complete_heads(access, &mut loaded, &heads)).await?;
        }
        Ok(loaded)
    }

    /// A column holds the values of one series. For each column whose samples are mostly outside
    /// the time range, shortens the byte range to read to the column's head, which locates its
    /// pages. Returns the indexes of these columns in `wanted`.
    fn keep_heads(&self, wanted: &mut Wanted, (from_ns, to_ns): (i64, i64)) -> Vec<usize> {
        let mut heads = Vec::new();
        for (at, (_, place)) in wanted.places.iter().enumerate() {
            let Timeline { count, first_ns, last_ns, .. } = self.timelines[place.timeline as usize];
            let head = excerpt::head_bytes(count as usize, self.content >= Content::Details) as u64;
            let rest = (place.bytes.end - place.bytes.start).saturating_sub(head);
            let within = to_ns.min(last_ns).abs_diff(from_ns.max(first_ns)) as f64;
            let outside = 1.0 - within / last_ns.abs_diff(first_ns).max(1) as f64;

            if outside > 0.5 && rest as f64 * outside >= EXCERPT_GAIN_BYTES_MIN as f64 {
                wanted.ranges[at].end = place.bytes.start + head;
                heads.push(at);
            }
        }
        heads
    }

    /// Finishes reading the value columns at the indexes `heads`. So far only their heads were
    /// read, which say where the columns' pages are. This reads the pages with the wanted samples,
    /// and stores head and pages together as the column's bytes in `loaded`.
    async fn complete_heads(
        &self,
        access: Access<'_>,
        loaded: &mut LoadedRows,
        heads: &[usize],
    ) -> Result<(), BlockError> {
        let mut excerpts = Vec::with_capacity(heads.len());
        let mut ranges = Vec::with_capacity(heads.len());
        for &at in heads {
            let Row { bytes, timeline } = &loaded.places[at].1;
            let timeline = loaded.timeline(*timeline);
            let wanted = timeline.positions(&timeline.within(loaded.range_ns));
            if wanted.is_empty() {
                continue;
            }

            let len = (bytes.end - bytes.start) as usize;
            let located = excerpt::locate(loaded.pieces.get(at), len, timeline.count, &wanted);
            let (head, rest) = located.unwrap_or((Vec::new(), 0..len));
            excerpts.push((at, head));
            ranges.push(bytes.start + rest.start as u64..bytes.start + rest.end as u64);
        }

        let rests = self.read_pieces(access, &ranges).await?;
        let pieces = &mut loaded.pieces;
        let heads_len: usize = excerpts.iter().map(|(_, head)| head.len()).sum();
        pieces.bytes.reserve_exact(heads_len + rests.bytes.len());
        for (number, (at, head)) in excerpts.into_iter().enumerate() {
            let begin = pieces.bytes.len();
            pieces.bytes.extend_from_slice(&head);
            pieces.bytes.extend_from_slice(rests.get(number));
            pieces.places[at] = begin..pieces.bytes.len();
        }
        Ok(())
    }

    /// Groups ascending byte ranges that are close enough to be read in one request.
    fn joined<'a>(
        &self,
        ranges: &'a [Range<u64>],
    ) -> impl Iterator<Item = &'a [Range<u64>]> + use<'a> {
        let gap = if self.stub.is_some() { OBJECT_GAP_BYTES } else { GAP_BYTES };
        ranges.chunk_by(move |a, b| b.start <= a.end + gap)
    }

    async fn read_pieces(
        &self,
        access: Access<'_>,
        ranges: &[Range<u64>],
    ) -> Result<Pieces, BlockError> {
        let len: u64 = ranges.iter().map(|range| range.end - range.start).sum();
        let places = Vec::with_capacity(ranges.len());
        let mut pieces = Pieces { places, bytes: Vec::with_capacity(len as usize) };

        let spans: Vec<_> = self.joined(ranges).map(span_of).collect();
        let mut joined = self.joined(ranges);
        for some in bounded(&spans) {
            let read = pages::read_many(&*self.source, self.identity, some, access).await?;
            for (bytes, near) in read.into_iter().zip(joined.by_ref()) {
                let begin = near[0].start;
                for Range { start, end } in near {
                    let piece = &bytes[(start - begin) as usize..(end - begin) as usize];
                    pieces.places.push(pieces.bytes.len()..pieces.bytes.len() + piece.len());
                    pieces.bytes.extend_from_slice(piece);
                }
            }
        }

        Ok(pieces)
    }
}

/// Divides `spans` into groups of about [`SPANS_BYTES_MAX`] bytes, which are read one after the
/// other. That bounds the memory, which includes the unwanted gaps within each span.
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

/// The bytes of several ranges of a file, without the gaps between the ranges.
#[derive(Debug)]
struct Pieces {
    /// Where each range is in `bytes`.
    places: Vec<Range<usize>>,
    bytes: Vec<u8>,
}

impl Pieces {
    /// The bytes of the range with the index `at`.
    fn get(&self, at: usize) -> &[u8] {
        &self.bytes[self.places[at].clone()]
    }
}

/// The decoded part of a timeline (a list of timestamps that series share). It has at least the
/// timestamps in the range of the read.
#[derive(Debug)]
struct LoadedTimeline {
    number: u32,
    /// The number of timestamps in the whole timeline.
    count: usize,
    /// The number of timestamps in the whole timeline that precede `times`.
    skipped: usize,
    /// The first and the last timestamp of the whole timeline.
    bounds_ns: (i64, i64),
    /// The encoded size of the whole timeline, plus that of the values of the loaded series that
    /// use it.
    column_bytes: u64,
    times: Vec<i64>,
}

impl LoadedTimeline {
    /// The part of `times` that is in a range.
    fn within(&self, (from_ns, to_ns): (i64, i64)) -> Range<usize> {
        let begin = self.times.partition_point(|ts| *ts < from_ns);
        begin..begin + self.times[begin..].partition_point(|ts| *ts <= to_ns)
    }

    /// Converts indexes into the decoded `times` to indexes into the series' whole list of
    /// timestamps.
    const fn positions(&self, within: &Range<usize>) -> Range<usize> {
        self.skipped + within.start..self.skipped + within.end
    }
}

/// Samples of some series of a block file, still encoded.
#[derive(Debug)]
pub struct LoadedRows {
    places: Vec<(u32, Row)>,
    /// The columns of `places` or their excerpts, and then those of the timelines.
    pieces: Pieces,
    timelines: Vec<LoadedTimeline>,
    range_ns: (i64, i64),
    deleted: Arc<DeletedSamples>,
}

impl LoadedRows {
    /// Bytes that were read: values and times.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.pieces.bytes.len() as u64
    }

    /// Estimates how many of [`Self::bytes`] belong to the blocks, of length `block`, that the
    /// read's range touches. So a read of a file that several blocks were merged into counts
    /// against query limits about as it did before the merge: one day of a 14-day file counts as a
    /// fourteenth.
    #[must_use]
    pub fn bytes_of_blocks(&self, block: Span) -> u64 {
        let blocks = |first_ns: i64, last_ns: i64| {
            last_ns.div_euclid(block.0).abs_diff(first_ns.div_euclid(block.0)) as f64 + 1.0
        };
        let of_timeline = |timeline: &LoadedTimeline| {
            let (first_ns, last_ns) = timeline.bounds_ns;
            let read = blocks(first_ns.max(self.range_ns.0), last_ns.min(self.range_ns.1));
            (timeline.column_bytes as f64 * read / blocks(first_ns, last_ns)).ceil() as u64
        };
        self.bytes().min(self.timelines.iter().map(of_timeline).sum())
    }

    fn timeline(&self, number: u32) -> &LoadedTimeline {
        let find = self.timelines.binary_search_by_key(&number, |one| one.number);
        &self.timelines[find.expect("loaded with its series")]
    }

    /// The number of samples of series `row` in the loaded time range, including deleted ones.
    #[must_use]
    pub fn count(&self, row: u32) -> usize {
        let Ok(at) = self.places.binary_search_by_key(&row, |(row, _)| *row) else { return 0 };
        self.timeline(self.places[at].1.timeline).within(self.range_ns).len()
    }

    /// Hides the samples that are `deleted`.
    #[must_use]
    pub fn without(self, deleted: &Arc<DeletedSamples>) -> Self {
        Self { deleted: Arc::clone(deleted), ..self }
    }

    /// On a replica: merges the samples of series `row` into `out`, with the samples' write times
    /// (stamps) deciding between equal timestamps. [`Runs::finalize`] must have been called on
    /// `out`. `scratch` is a buffer for decoding.
    pub fn unite(&self, row: u32, scratch: &mut Runs, out: &mut Runs) -> Result<(), BlockError> {
        out.unite_read(scratch, |runs| self.read(row, runs))
    }

    /// Adds the samples of the series `row` to `out` as one sorted sequence. A series that was not
    /// loaded, or has no samples in the range, adds none. On a replica, `out` must be empty.
    pub fn read(&self, row: u32, out: &mut Runs) -> Result<(), BlockError> {
        self.read_within(row, self.range_ns, out)
    }

    /// Like [`Self::read`], for a part of the range that was loaded.
    pub(crate) fn read_within(
        &self,
        row: u32,
        range_ns: (i64, i64),
        out: &mut Runs,
    ) -> Result<(), BlockError> {
        debug_assert!(
            self.range_ns.0 <= range_ns.0 && range_ns.1 <= self.range_ns.1,
            "it is loaded"
        );
        let Ok(at) = self.places.binary_search_by_key(&row, |(row, _)| *row) else { return Ok(()) };
        let timeline = self.timeline(self.places[at].1.timeline);
        let within = timeline.within(range_ns);
        if within.is_empty() {
            return Ok(());
        }

        let wanted = timeline.positions(&within);
        let times = &timeline.times[within];
        let unknown = |_| BlockError::Unknown("histograms that cannot be decoded");
        let unknown_details = |_| BlockError::Unknown("details that cannot be decoded");
        let column = self.pieces.get(at);
        let (column, details) = column::details::split(column).map_err(unknown_details)?;
        let (bytes, histograms) = column::histograms::split(column).map_err(unknown)?;
        let (out_times, out_values) = out.run_mut();
        let before = out_values.len();
        let decoded = column::values::decode(bytes, timeline.count, wanted.clone(), out_values);
        if decoded.is_err() || out_values.len() - before != times.len() {
            out_values.truncate(before);
            return Err(BlockError::Unknown("values that cannot be decoded"));
        }

        out_times.extend_from_slice(times);
        self.deleted.strip(row, out);
        out.end();
        column::histograms::read(histograms, range_ns, |ts_ns, histogram| {
            out.push_histogram(ts_ns, histogram.clone());
        })
        .map_err(unknown)?;

        let details = details.decode(timeline.count, wanted, out.wants_details());
        if let Some(each) = details.map_err(unknown_details)? {
            out.push_each_details(times, &each);
        }
        self.deleted.strip_by_stamps(row, out);
        Ok(())
    }
}
