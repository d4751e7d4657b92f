//! Reads a batch of series for long windows, with summaries in place of whole days (decision 0086).
//!
//! A *piece* is the samples of one series and day in one block file. It is decoded as usual if the
//! edge of a window divides it, if some of it is deleted or hidden, or if another file or memory
//! has samples of the series in its time. Otherwise its summary stands for it.
//!
//! For `increase(x[30d])` at noon, the pieces of 29 days have summaries. Only the afternoon of the
//! first day and the samples in memory are decoded.

use super::{FileLoad, LoadedSamples, Origin, REPLICAS, Selection};
use crate::block::BlockError;
use crate::namespace::{NamespaceStore, ReadBuffer};
use crate::volumes::{DayContent, DayKey};
use m3_metric::Timestamp;
use m3_metric::summary::Summary;
use m3_metric::time::{NS_PER_MS, NS_PER_S};
use std::ops::Range;

const DAY_NS: i64 = 24 * 60 * 60 * NS_PER_S;
/// If a series spans more days than this in one file, it is not divided into days, and is decoded
/// without summaries.
const DAYS_MAX: i64 = 400;
/// The memory of a piece and of a summary, in samples as [`Selection::weight`] counts them.
const PIECE_WEIGHT: u64 = (size_of::<Piece>() / size_of::<f64>()) as u64;
const SUMMARY_WEIGHT: u64 = (size_of::<Summary>() / size_of::<f64>()) as u64;

/// Which pieces of a read may be summarized.
pub struct SummaryRules<'a> {
    /// The range of the read.
    pub range_ns: (i64, i64),
    /// Given the first and the last millisecond of a piece, tells whether a query window may
    /// contain only a part of the piece.
    pub is_divided: &'a dyn Fn(i64, i64) -> bool,
    /// Whether the read needs the start timestamps of counters, which summaries lack.
    pub wants_starts: bool,
    /// No more summaries are cached once those of the namespace take this many bytes.
    pub bytes_max: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Decode,
    /// Decodes the piece, and caches its summary.
    Summarize,
    /// Takes the summary with this index in [`Pieces::known`].
    Known(u32),
}

#[derive(Clone, Copy, Debug)]
struct Piece {
    file: u32,
    row: u32,
    /// The time range, widened to whole milliseconds, since queries have millisecond precision.
    range_ns: (i64, i64),
    action: Action,
}

impl Piece {
    fn key(&self, selection: &Selection) -> DayKey {
        let offset = selection.files[self.file as usize].file.value_offset(self.row);
        DayKey { offset, day: self.range_ns.0.div_euclid(DAY_NS) }
    }

    fn contains_any(&self, times_ns: &[i64]) -> bool {
        let first = times_ns.partition_point(|ns| *ns < self.range_ns.0);
        times_ns.get(first).is_some_and(|ns| *ns <= self.range_ns.1)
    }
}

/// The plan for reading a batch of series: for each piece (a day of one series in one file),
/// whether it is decoded or replaced by its summary.
#[derive(Debug, Default)]
pub struct Pieces {
    first_series: usize,
    /// By series, and then in the order of the files.
    all: Vec<Piece>,
    /// The end of each series in `all`.
    ends: Vec<usize>,
    /// Copies of the cached summaries that the batch uses. The cache may be cleared before they are
    /// used.
    known: Vec<Summary>,
    weight: u64,
    bytes_max: u64,
    scratch: ReadBuffer,
}

impl Pieces {
    /// Begins an empty batch at series number `at`.
    pub fn begin(&mut self, at: usize) {
        *self = Self {
            first_series: at,
            scratch: std::mem::take(&mut self.scratch),
            ..Self::default()
        };
    }

    /// The numbers, in the query's selection, of the series in this batch.
    #[must_use]
    pub const fn series(&self) -> Range<usize> {
        self.first_series..self.first_series + self.ends.len()
    }

    /// The memory of this batch once it is loaded, measured in float samples as by
    /// [`Selection::weight`].
    #[must_use]
    pub const fn weight(&self) -> u64 {
        self.weight
    }

    /// Whether the batch uses any cached summary (the precomputed aggregates of one series and
    /// day).
    #[must_use]
    pub const fn has_known(&self) -> bool {
        !self.known.is_empty()
    }

    /// Adds the next series of the selection to the batch. For each piece (one day of the series in
    /// one file), decides whether it is decoded or replaced by its aggregates. Samples before
    /// `from_ns` are always decoded. Returns the number of pieces.
    pub fn add_series(
        &mut self,
        (selection, store): (&Selection, &NamespaceStore),
        rules: &SummaryRules<'_>,
        from_ns: i64,
    ) -> Result<usize, BlockError> {
        let at = self.series().end;
        let begin = self.all.len();
        self.bytes_max = rules.bytes_max;

        for &(_, file, row) in selection.rows_of(at..at + 1) {
            assert_ne!(file, REPLICAS, "the samples of other replicas have no summaries");
            self.add_row(selection, (file, row), rules, from_ns);
        }
        decode_overlapping(&mut self.all[begin..]);
        self.decode_where_memory_overlaps((selection, store), at, begin)?;
        self.look_up(selection, rules, begin);

        let rows = self.all[begin..].chunk_by(|a, b| a.file == b.file);
        for pieces in rows.filter(|pieces| pieces.iter().any(is_loaded)) {
            self.weight += selection.files[pieces[0].file as usize].file.weight(pieces[0].row);
        }
        let count = self.all.len() - begin;
        self.weight += count as u64 * PIECE_WEIGHT;
        self.ends.push(self.all.len());
        Ok(count)
    }

    fn add_row(
        &mut self,
        selection: &Selection,
        (file, row): (u32, u32),
        rules: &SummaryRules<'_>,
        from_ns: i64,
    ) {
        let selected = &selection.files[file as usize];
        let Some((first_ns, last_ns)) = selected.file.bounds(row) else { return };
        let first_ns = first_ns.saturating_sub(first_ns.rem_euclid(NS_PER_MS));
        let last_ns = last_ns.saturating_add(NS_PER_MS - 1 - last_ns.rem_euclid(NS_PER_MS));
        let read_ns = intersection((first_ns, last_ns), rules.range_ns);
        if read_ns.0 > read_ns.1 {
            return;
        }

        let days = read_ns.0.div_euclid(DAY_NS)..=read_ns.1.div_euclid(DAY_NS);
        if days.end() - days.start() >= DAYS_MAX {
            return self.all.push(Piece { file, row, range_ns: read_ns, action: Action::Decode });
        }

        for day in days {
            let end_ns = (day + 1).checked_mul(DAY_NS).map_or(i64::MAX, |next_ns| next_ns - 1);
            let day_ns = (day.saturating_mul(DAY_NS), end_ns);
            let whole_ns = intersection((first_ns, last_ns), day_ns);
            let range_ns = intersection(whole_ns, read_ns);
            let has_summary = range_ns == whole_ns
                && range_ns.0 >= from_ns
                && !(rules.is_divided)(
                    Timestamp(range_ns.0).to_ms(),
                    Timestamp(range_ns.1).to_ms(),
                )
                && !selected.deleted.overlaps(row, range_ns);
            let action = if has_summary { Action::Summarize } else { Action::Decode };
            self.all.push(Piece { file, row, range_ns, action });
        }
    }

    /// Marks the pieces (days of a series in one file) from index `begin` on to be decoded instead
    /// of summarized, if series number `at` also has samples in memory within the piece's time
    /// range.
    fn decode_where_memory_overlaps(
        &mut self,
        (selection, store): (&Selection, &NamespaceStore),
        at: usize,
        begin: usize,
    ) -> Result<(), BlockError> {
        let pieces = &mut self.all[begin..];
        let summarized = pieces.iter().filter(|piece| piece.action != Action::Decode);
        let range_ns = summarized.map(|piece| piece.range_ns).reduce(union);
        let (Origin::Memory(_), Some(range_ns)) = (&selection.series[at], range_ns) else {
            return Ok(());
        };

        self.scratch.runs.clear();
        selection.gather_memory(store, at, range_ns, &mut self.scratch)?;
        for piece in pieces.iter_mut().filter(|one| one.contains_any(self.scratch.runs.times())) {
            piece.action = Action::Decode;
        }
        Ok(())
    }

    /// Looks up the cached aggregates of the pieces (days of a series in one file) from index
    /// `begin` on. A piece without usable ones is decoded, or summarized if it is not cached yet
    /// and the cache has room.
    fn look_up(&mut self, selection: &Selection, rules: &SummaryRules<'_>, begin: usize) {
        for piece in self.all[begin..].iter_mut().filter(|one| one.action == Action::Summarize) {
            let cache = &selection.files[piece.file as usize].summaries;
            piece.action = match cache.get(piece.key(selection)) {
                Some(DayContent::Floats { summary, has_starts })
                    if !(has_starts && rules.wants_starts) =>
                {
                    self.weight += SUMMARY_WEIGHT;
                    self.known.push(summary);
                    Action::Known(self.known.len() as u32 - 1)
                }
                None if cache.has_room(rules.bytes_max) => Action::Summarize,
                _ => Action::Decode,
            };
        }
    }

    /// What has to be read from the files.
    #[must_use]
    pub fn loads(&self) -> Vec<FileLoad> {
        let mut loaded: Vec<&Piece> = self.all.iter().filter(|piece| is_loaded(piece)).collect();
        loaded.sort_unstable_by_key(|piece| (piece.file, piece.row));

        let of_file = |pieces: &[&Piece]| {
            let mut rows: Vec<u32> = pieces.iter().map(|piece| piece.row).collect();
            rows.dedup();
            let range_ns = pieces.iter().map(|one| one.range_ns).fold(pieces[0].range_ns, union);
            FileLoad { number: pieces[0].file, rows, range_ns }
        };
        loaded.chunk_by(|a, b| a.file == b.file).map(of_file).collect()
    }

    /// Like [`Selection::gather`], with summaries (aggregates of one day in one file) in `out` in
    /// place of some of the samples. Returns the number of samples that were decoded for new
    /// summaries.
    ///
    /// `None` if the series has to be read without summaries: it also has native histograms, or a
    /// sample was written into a summarized day since the batch was planned.
    pub fn gather(
        &mut self,
        (selection, store): (&Selection, &NamespaceStore),
        at: usize,
        (loaded, range_ns): (&LoadedSamples, (i64, i64)),
        out: &mut ReadBuffer,
    ) -> Result<Option<usize>, BlockError> {
        let number = at - self.first_series;
        let begin = number.checked_sub(1).map_or(0, |before| self.ends[before]);
        let end = self.ends[number];
        let mut decoded = 0;
        out.runs.clear();
        out.summaries.clear();

        for index in begin..end {
            let piece = self.all[index];
            let summary = match piece.action {
                Action::Decode => None,
                Action::Known(known) => Some(self.known[known as usize]),
                Action::Summarize => {
                    let summary =
                        self.summarize(selection, piece, loaded, out.runs.wants_details())?;
                    decoded += self.scratch.runs.times().len();
                    summary
                }
            };
            match summary {
                Some(summary) => out.summaries.push(summary),
                None => self.all[index].action = Action::Decode,
            }
        }

        // Consecutive days of a file are decoded at once.
        let is_run = |a: &Piece, b: &Piece| a.file == b.file && a.action == b.action;
        for run in self.all[begin..end].chunk_by(is_run) {
            if run[0].action == Action::Decode {
                let run_ns = union(run[0].range_ns, run[run.len() - 1].range_ns);
                loaded.gather(store, (run[0].file, run[0].row), run_ns, out)?;
            }
        }
        selection.gather_memory(store, at, range_ns, out)?;
        out.summaries.sort_unstable_by_key(|summary| summary.first_ms);

        let has_conflict = |piece: &Piece| {
            piece.action != Action::Decode
                && (!out.runs.histograms().is_empty() || piece.contains_any(out.runs.times()))
        };
        Ok((!self.all[begin..end].iter().any(has_conflict)).then_some(decoded))
    }

    /// Computes and caches the aggregates of a piece (one day of a series in one file); `None` if
    /// the read needs the piece's individual samples.
    fn summarize(
        &mut self,
        selection: &Selection,
        piece: Piece,
        loaded: &LoadedSamples,
        wants_starts: bool,
    ) -> Result<Option<Summary>, BlockError> {
        let buffer = &mut self.scratch;
        let rows = loaded.of_file(piece.file).expect("the batch has loaded the piece");
        buffer.runs.clear();
        buffer.runs.want_details(true);
        rows.read_within(piece.row, piece.range_ns, &mut buffer.runs)?;
        buffer.finish();

        let has_starts = !buffer.details.is_empty();
        let summary = Summary::of(&buffer.times_ms, &buffer.values);
        let summary = summary.filter(|_| buffer.histograms.is_empty());
        let cache = &selection.files[piece.file as usize].summaries;
        if cache.has_room(self.bytes_max) {
            let floats = |summary| DayContent::Floats { summary, has_starts };
            cache.insert(piece.key(selection), summary.map_or(DayContent::Other, floats));
        }
        Ok(summary.filter(|_| !(has_starts && wants_starts)))
    }
}

const fn is_loaded(piece: &Piece) -> bool {
    !matches!(piece.action, Action::Known(_))
}

fn intersection(a: (i64, i64), b: (i64, i64)) -> (i64, i64) {
    (a.0.max(b.0), a.1.min(b.1))
}

/// The shortest range that contains both.
fn union(a: (i64, i64), b: (i64, i64)) -> (i64, i64) {
    (a.0.min(b.0), a.1.max(b.1))
}

/// Marks the pieces (days in one file) of one series to be decoded instead of summarized if their
/// time ranges overlap, since one piece may overwrite samples of another.
fn decode_overlapping(pieces: &mut [Piece]) {
    if pieces.is_sorted_by(|a, b| a.range_ns.1 < b.range_ns.0) {
        return;
    }

    let mut order: Vec<usize> = (0..pieces.len()).collect();
    order.sort_unstable_by_key(|at| pieces[*at].range_ns);
    let mut ends_last = order[0];
    for &at in &order[1..] {
        if pieces[at].range_ns.0 <= pieces[ends_last].range_ns.1 {
            pieces[at].action = Action::Decode;
            pieces[ends_last].action = Action::Decode;
        }
        if pieces[at].range_ns.1 > pieces[ends_last].range_ns.1 {
            ends_last = at;
        }
    }
}
