//! Reads the series of a selector from all namespaces that serve a query, each series once.
//!
//! Usually there is one namespace, which is read as it is. With several, a series may exist at
//! different resolutions. All samples of the finest resolution are used. A coarser sample is used
//! only if its window contains no finer one, so no time range counts twice.

mod deltas;
mod retention;

use super::budget::ReadBudget;
use super::find::Scanner;
use super::peer_series::Scope;
use super::reader::NamespaceReader;
use super::state::CoreState;
use crate::catalog::Source;
use crate::downsample::may_end_window;
use crate::error::FetchError;
use crate::read_range::ReadRange;
use crate::retention::Cutoffs;
use m3_metric::{Histogram, Matcher, Span, Timestamp};
use m3_query::resolution::VALID_FOR;
use m3_query::{Fragment, Samples};
use m3_shard::select::{Selection, Union};
use m3_shard::{CoreStore, LabelPicker, NamespaceStore, ReadBuffer};
use std::borrow::Cow;
use std::ops::Range;

/// Series numbered between two checks of the clock.
const SERIES_PER_CHECK: usize = 64;

/// Reads the series of a selector one after the other.
pub(super) struct SeriesReader<'a> {
    state: &'a CoreState,
    budget: ReadBudget<'a>,
    /// One for each namespace, the finest resolution first.
    parts: Vec<NamespacePart<'a>>,
    len: usize,
    /// The start of the read's range, without the margin that is added for aggregated namespaces.
    from_ns: i64,
    /// Warnings about corrupt files.
    pub(super) warnings: Vec<String>,
    /// See [`crate::request::FragmentResponse::reads_all_raw`].
    pub(super) reads_all_raw: bool,
    /// The resolutions of the current series over time: pairs of the last timestamp with a
    /// resolution and that resolution, in milliseconds.
    resolutions: Vec<(i64, i64)>,
    /// The merged samples of the current series. Used only if there are several namespaces.
    merged: ReadBuffer,
    /// Start timestamps of the current series' counters, for queries that use them.
    starts: Vec<(i64, i64)>,
    choice: ChosenRuns,
    /// The retention cutoffs for raw samples that have been downsampled.
    cutoffs: Option<Cutoffs>,
}

/// The series of one namespace.
struct NamespacePart<'a> {
    reader: NamespaceReader<'a>,
    resolution_ms: i64,
    /// Whether the namespace gets every series.
    holds_all: bool,
    /// For each series here, its number in the union of all namespaces, ascending. Empty if only
    /// one namespace is read.
    numbers: Vec<u32>,
    /// The index of the next series.
    next: usize,
    is_present: bool,
}

impl NamespacePart<'_> {
    /// Whether the next series of this namespace has the number `at` in the union of all
    /// namespaces.
    fn is_next(&self, at: usize) -> bool {
        self.numbers.get(self.next).is_some_and(|number| *number as usize == at)
    }
}

/// A run of samples that the current series takes from one namespace.
#[derive(Debug, PartialEq)]
struct SampleRun {
    part: usize,
    samples: Range<usize>,
}

/// Chooses which samples of one series are taken from which namespace.
#[derive(Default)]
struct ChosenRuns {
    /// The chosen runs, in order of time.
    pieces: Vec<SampleRun>,
    /// The runs from before the last namespace was added.
    finer: Vec<SampleRun>,
}

impl Scanner {
    /// Finds the series of some selectors in all `sources` and prepares to read them.
    pub(super) async fn series<'a>(
        &'a self,
        sources: &[Source],
        selectors: &[&[Matcher]],
        reach: ReadRange,
        scope: Scope<'a>,
        mut budget: ReadBudget<'a>,
    ) -> Result<SeriesReader<'a>, FetchError> {
        let wanted = (reach, scope.shards);
        let reach = self.reach_for_deltas(sources, selectors, wanted, &mut budget).await?;

        let mut parts = Vec::with_capacity(sources.len());
        let mut warnings = Vec::new();
        let mut reads_all_raw = false;
        for source in sources {
            let theirs = scope.second.map_or(i64::MIN, |second| second.serves_from_ms(source));
            let from_ms = self.serves_from_ms(source, sources).max(theirs);
            reads_all_raw |= from_ms < source.from_ms;
            let range_ns = reach.of_source(source, sources, from_ms);
            let (reader, missing) =
                self.reader(source.namespace, selectors, range_ns, scope, &mut budget).await?;
            warnings.extend(missing);
            let Source { resolution_ms, holds_all, .. } = *source;
            let numbers = Vec::new();
            parts.push(NamespacePart {
                reader,
                resolution_ms,
                holds_all,
                numbers,
                next: 0,
                is_present: true,
            });
        }

        let len = match parts.as_slice() {
            [part] => part.reader.selection.len(),
            _ => self.unite(&mut parts, &mut budget).await?,
        };
        Ok(SeriesReader {
            state: &self.state,
            cutoffs: None,
            budget,
            parts,
            len,
            from_ns: reach.range_ns.0,
            warnings,
            reads_all_raw,
            resolutions: Vec::new(),
            merged: ReadBuffer::default(),
            starts: Vec::new(),
            choice: ChosenRuns::default(),
        })
    }

    /// The time from which the namespace `source` is read.
    ///
    /// The unaggregated namespace normally adds only the newest samples, from `source.from_ms` on,
    /// to those of an aggregated namespace. It is read in full if the aggregated namespace lacks
    /// earlier blocks: a new one lacks the first days, and one with imported samples may have a
    /// gap.
    pub(super) fn serves_from_ms(&self, source: &Source, sources: &[Source]) -> i64 {
        if source.from_ms == i64::MIN {
            return source.from_ms;
        }

        let mut complete = sources.iter().filter(|o| o.resolution_ms > 0 && o.holds_all);
        let has_the_rest = complete.any(|other| {
            self.state.is_downsampled(source.namespace, other.namespace, source.from_ms)
        });
        if has_the_rest { source.from_ms } else { i64::MIN }
    }

    /// Gives each distinct series in the namespaces `parts` one number, and orders the series of
    /// each namespace by these numbers. Returns how many distinct series there are.
    async fn unite(
        &self,
        parts: &mut [NamespacePart<'_>],
        budget: &mut ReadBudget<'_>,
    ) -> Result<usize, FetchError> {
        let mut union = Union::default();
        for part in 0..parts.len() {
            let len = parts[part].reader.selection.len();
            let mut numbers = Vec::with_capacity(len);
            for begin in (0..len).step_by(SERIES_PER_CHECK) {
                {
                    let store = self.state.store.borrow();
                    let labels =
                        |part: usize, at| parts[part].reader.labels(&store, at).unwrap_or_default();
                    let end = len.min(begin + SERIES_PER_CHECK);
                    numbers.extend((begin..end).map(|at| union.add(part, at, labels)));
                }
                budget.look().await?;
            }

            parts[part].numbers = numbers;
        }

        for NamespacePart { reader, numbers, .. } in parts {
            reader.selection.arrange(numbers);
            budget.look().await?;
        }
        Ok(union.len())
    }
}

impl SeriesReader<'_> {
    /// Restricts later reads to the samples and details that the part of a query in `fragment`
    /// needs.
    pub(super) fn read_for(&mut self, fragment: &Fragment) {
        // The shortcuts below need a single unaggregated namespace. With several resolutions,
        // earlier samples decide which resolution is used, so all samples must be read.
        let is_plain = matches!(&*self.parts, [part] if part.resolution_ms == 0);
        for part in &mut self.parts {
            part.reader.want_details(fragment.uses_starts());
            part.reader.read_for_query(is_plain && fragment.needs_only_newest());
            if let Some(edges) = fragment.window_edges().filter(|_| is_plain) {
                part.reader.use_summaries(edges);
            }
        }
    }

    /// Sets whether later reads include the start timestamps of counters.
    pub(super) fn want_starts(&mut self, is_wanted: bool) {
        self.parts.iter_mut().for_each(|part| part.reader.want_details(is_wanted));
    }

    /// Makes later reads keep the individual raw samples of series with delta temporality, besides
    /// their sums per millisecond, for [`Self::points_ns`].
    pub(super) fn want_points(&mut self) {
        let raw = self.parts.iter_mut().filter(|part| part.resolution_ms == 0);
        raw.for_each(|part| part.reader.points = Some(Vec::new()));
    }

    /// The stored timestamps, in nanoseconds, of the current series' raw samples with delta
    /// temporality, before those of each millisecond are added up.
    pub(super) fn points_ns(&self) -> Vec<i64> {
        let present = self.parts.iter().filter(|part| part.is_present);
        let points = present.filter_map(|part| part.reader.points.as_ref()).flatten();
        points.map(|point| point.time.0).collect()
    }

    /// Counts the evaluation of a series against the time slice, as the equivalent of reading
    /// `samples` samples. Evaluating may cost far more than reading.
    pub(super) const fn note_work(&mut self, samples: usize) {
        self.budget.spend(samples);
    }

    /// Yields in the middle of a series if the time slice is used up.
    pub(super) async fn look(&mut self) -> Result<(), FetchError> {
        self.budget.look().await
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// The number of series in each namespace.
    pub(super) fn len_by_source(&self) -> impl Iterator<Item = usize> {
        self.parts.iter().map(|part| part.reader.selection.len())
    }

    /// Reads series number `at`; numbers must ascend without gaps. False if there is nothing left
    /// to read, because the namespace is gone.
    pub(super) async fn read(&mut self, at: usize) -> Result<bool, FetchError> {
        self.resolutions.clear();
        if let [part] = self.parts.as_mut_slice() {
            part.next = at;
            if part.resolution_ms > 0 {
                self.resolutions.push((i64::MAX, part.resolution_ms));
            }
            let is_there = part.reader.read(at, &mut self.budget).await?;
            if is_there {
                self.hide_downsampled();
            }
            self.take_starts();
            return Ok(is_there);
        }

        for part in &mut self.parts {
            let is_here = part.is_next(at);
            part.is_present = is_here && part.reader.read(part.next, &mut self.budget).await?;
            part.next += usize::from(is_here);
        }

        self.hide_downsampled();
        self.merge();
        self.take_starts();
        Ok(true)
    }

    /// Extracts counter start timestamps from the details of the current series.
    fn take_starts(&mut self) {
        let details = match self.parts.as_slice() {
            [part] => &part.reader.buffer.details,
            _ => &self.merged.details,
        };
        let starts = details.iter().map(|(ms, details)| (*ms, details.start_ms));
        self.starts.clear();
        self.starts.extend(starts.filter(|(_, start_ms)| *start_ms != 0));
    }

    /// The labels of series number `at`, which is to be read or skipped next.
    pub(super) fn next_labels<'s>(
        &'s self,
        store: &'s CoreStore,
        at: usize,
    ) -> Option<Cow<'s, [u8]>> {
        if let [part] = self.parts.as_slice() {
            return part.reader.labels(store, at);
        }
        let mut here = self.parts.iter().filter(|part| part.is_next(at));
        here.find_map(|part| part.reader.labels(store, part.next))
    }

    pub(super) async fn skip(&mut self, at: usize) -> Result<(), FetchError> {
        for part in &mut self.parts {
            part.next += usize::from(part.is_next(at));
        }
        self.budget.pause(0).await
    }

    /// Appends the stored samples of the current series to `out` in order of time, for
    /// downsampling.
    ///
    /// For equal timestamps the namespace that comes later in the read's list wins. A native
    /// histogram appears as NaN, since it may have replaced a float. A sample with delta
    /// temporality at a whole second counts the time before it, so it is moved one nanosecond back:
    /// a delta at 12:01:00 belongs to the window that ends at 12:01:00.
    pub(super) fn copy_samples(&self, out: &mut Vec<(i64, f64)>) {
        let present = || self.parts.iter().filter(|part| part.is_present);
        let mut has_histograms = false;
        for reader in present().map(|part| &part.reader) {
            let ReadBuffer { runs, histograms, times_ms, values, .. } = &reader.buffer;
            out.extend(histograms.iter().map(|(ms, _)| (Span::from_ms(*ms).0, f64::NAN)));
            if reader.has_sums {
                out.extend(
                    times_ms.iter().map(|ms| Span::from_ms(*ms).0).zip(values.iter().copied()),
                );
            } else {
                out.extend(runs.times().iter().copied().zip(runs.values().iter().copied()));
            }
            has_histograms |= !histograms.is_empty();
        }

        if has_histograms || present().count() > 1 {
            out.sort_by_key(|(ts_ns, _)| *ts_ns);
            out.dedup_by(|later, earlier| {
                let is_same = later.0 == earlier.0;
                if is_same {
                    *earlier = *later;
                }
                is_same
            });
        }

        for (ts_ns, _) in out.iter_mut().filter(|one| may_end_window(one.0)) {
            let ms = Timestamp(*ts_ns).to_ms();
            if present().any(|part| part.reader.counted_ms(ms) < ms) {
                *ts_ns = Span::from_ms(ms).0.saturating_sub(1);
            }
        }
    }

    /// Awaits `work`, and lets other queries have the core meanwhile.
    pub(super) async fn wait<T>(&mut self, work: impl Future<Output = T>) -> Result<T, FetchError> {
        self.budget.wait(work).await
    }

    /// Merges the samples of the current series from all namespaces.
    fn merge(&mut self) {
        let parts = &self.parts;
        self.merged.times_ms.clear();
        self.merged.values.clear();
        self.merged.histograms.clear();
        self.merged.details.clear();
        for part in parts.iter().filter(|part| part.is_present) {
            if part.resolution_ms == 0 {
                self.merged.details.extend_from_slice(&part.reader.buffer.details);
            }
            add_histograms(&mut self.merged.histograms, &part.reader.buffer.histograms);
        }

        if let Some(labels) = self.downsampled_deltas() {
            return self.merge_deltas(&labels);
        }

        self.choice.pieces.clear();
        for part in (0..parts.len()).filter(|part| parts[*part].is_present) {
            let times = |part: usize| parts[part].reader.buffer.times_ms.as_slice();
            self.choice.add(part, parts[part].resolution_ms, times);
        }

        let mut pieces = self.choice.pieces.iter().peekable();
        while let Some(SampleRun { part, samples }) = pieces.next() {
            let buffer = &parts[*part].reader.buffer;
            let resolution_ms = parts[*part].resolution_ms;
            let times = &buffer.times_ms[samples.clone()];
            self.merged.times_ms.extend_from_slice(times);
            self.merged.values.extend_from_slice(&buffer.values[samples.clone()]);
            let Some((last, earlier)) = times.split_last() else { continue };

            // Where samples of a finer resolution are followed by coarser ones, the last finer
            // sample gets the coarser resolution, so that it stays valid until the first coarser
            // sample. That does not apply across a gap.
            let next_ms = pieces.peek().map_or(0, |next| {
                let NamespacePart { reader, resolution_ms, .. } = &parts[next.part];
                let gap_ms = reader.buffer.times_ms[next.samples.start].saturating_sub(*last);
                if gap_ms <= resolution_ms.saturating_mul(VALID_FOR) { *resolution_ms } else { 0 }
            });
            if next_ms > resolution_ms {
                self.resolutions.extend(earlier.last().map(|time| (*time, resolution_ms)));
            }
            self.resolutions.push((*last, resolution_ms.max(next_ms)));
        }

        if parts.iter().all(|part| part.resolution_ms == 0) {
            self.resolutions.clear();
            self.merged.details.sort_by_key(|(ms, _)| *ms);
        }
    }

    /// The samples of the series that was read last.
    pub(super) fn samples(&self) -> Samples<'_> {
        let buffer = match self.parts.as_slice() {
            [part] => &part.reader.buffer,
            _ => &self.merged,
        };
        let ReadBuffer { times_ms, values, histograms, summaries, .. } = buffer;
        let starts = &self.starts;
        let resolutions = &self.resolutions;
        Samples { times_ms, values, histograms, starts, resolutions, summaries }
    }

    /// The labels of the series that was read last; `None` if its namespace is gone.
    pub(super) fn labels<'s>(&'s self, store: &'s CoreStore) -> Option<Cow<'s, [u8]>> {
        let (selection, store, at) = self.present(store)?;
        Some(selection.labels(store, at))
    }

    /// The labels of the current series, of which those that `picker` does not want may be missing,
    /// and the size of all its labels in bytes.
    #[inline]
    pub(super) fn pick<'s>(
        &'s self,
        store: &'s CoreStore,
        picker: &'s mut LabelPicker,
    ) -> Option<(&'s [u8], u64)> {
        let (selection, store, at) = self.present(store)?;
        Some(selection.pick(store, at, picker))
    }

    /// The list of selected series that has the current series, the store of its namespace, and its
    /// index in the list. `None` if the namespace was deleted.
    #[inline]
    fn present<'s>(
        &'s self,
        store: &'s CoreStore,
    ) -> Option<(&'s Selection, &'s NamespaceStore, usize)> {
        let within = |part: &'s NamespacePart<'_>, at| {
            Some((&part.reader.selection, store.namespace(part.reader.namespace)?, at))
        };
        if let [part] = self.parts.as_slice() {
            return within(part, part.next);
        }
        let mut present = self.parts.iter().filter(|part| part.is_present);
        present.find_map(|part| within(part, part.next - 1))
    }

    /// The number of block files that contain matching series.
    pub(super) fn file_count(&self) -> usize {
        self.parts.iter().map(|part| part.reader.selection.file_count()).sum()
    }

    /// Bytes that were read from disk since the last call.
    #[inline]
    pub(super) fn take_disk_bytes(&mut self) -> u64 {
        self.parts.iter_mut().map(|part| std::mem::take(&mut part.reader.disk_bytes)).sum()
    }

    /// Whether the series that was read last has samples from an aggregated namespace. If it has no
    /// samples at all, whether it exists in an aggregated namespace.
    pub(super) fn is_aggregated(&self) -> bool {
        let has_any = !self.samples().times_ms.is_empty();
        if has_any {
            return self.resolutions.iter().any(|(_, resolution_ms)| *resolution_ms > 0);
        }
        self.parts.iter().any(|part| part.is_present && part.resolution_ms > 0)
    }
}

/// Adds the histograms of a namespace; for equal timestamps the finer resolution wins. Aggregated
/// namespaces only have histograms that a client wrote there directly.
fn add_histograms(all: &mut Vec<(i64, Histogram)>, added: &[(i64, Histogram)]) {
    if !added.is_empty() {
        all.extend_from_slice(added);
        // The sort is stable, so histograms of finer resolutions come first and survive the dedup.
        all.sort_by_key(|(ms, _)| *ms);
        all.dedup_by_key(|(ms, _)| *ms);
    }
}

impl ChosenRuns {
    /// Adds those samples of the namespace `part` whose windows contain no sample that was chosen
    /// before. Call it for the finest resolution first. `times` returns a namespace's timestamps.
    ///
    /// For example, a sample at 12:05 with a resolution of 5 minutes is added only if no finer
    /// sample lies after 12:00 and up to 12:05.
    fn add<'a>(&mut self, part: usize, resolution_ms: i64, times: impl Fn(usize) -> &'a [i64]) {
        std::mem::swap(&mut self.pieces, &mut self.finer);
        self.pieces.clear();
        let coarse = times(part);
        // The index of the next coarse sample, and the time of the newest finer sample up to it.
        let mut next = 0;
        let mut newest = None;

        // An unaggregated sample is only displaced by one with the same timestamp.
        let covered_ms = resolution_ms.max(1);
        let is_free = |time: i64, newest: Option<i64>| {
            newest.is_none_or(|newest| newest <= time.saturating_sub(covered_ms))
        };
        let mut pieces = std::mem::take(&mut self.finer);

        for SampleRun { part: finer, samples } in pieces.drain(..) {
            let fine = times(finer);
            let mut begin = samples.start;
            let mut at = begin;

            while let Some(time) = coarse.get(next).filter(|time| **time < fine[samples.end - 1]) {
                at += fine[at..samples.end].partition_point(|fine| fine <= time);
                newest = at
                    .checked_sub(1)
                    .filter(|at| *at >= samples.start)
                    .map(|at| fine[at])
                    .or(newest);

                if is_free(*time, newest) {
                    self.push(finer, begin..at);
                    self.push(part, next..next + 1);
                    begin = at;
                }
                next += 1;
            }

            self.push(finer, begin..samples.end);
            newest = Some(fine[samples.end - 1]);
        }

        self.finer = pieces;
        next += coarse[next..].partition_point(|time| !is_free(*time, newest));
        self.push(part, next..coarse.len());
    }

    /// Adds the index range `samples` of the namespace `part` to the chosen samples. Extends the
    /// last chosen range if they directly follow it.
    fn push(&mut self, part: usize, samples: Range<usize>) {
        match self.pieces.last_mut() {
            _ if samples.is_empty() => {}
            Some(last) if last.part == part && last.samples.end == samples.start => {
                last.samples.end = samples.end;
            }
            _ => self.pieces.push(SampleRun { part, samples }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_testing::Random;

    /// Merges `parts`, each a namespace's resolution and timestamps. Returns the index of the
    /// namespace and the timestamp of each sample that is chosen.
    fn chosen(parts: &[(i64, &[i64])]) -> Vec<(usize, i64)> {
        let mut choice = ChosenRuns::default();
        for (part, (resolution_ms, _)) in parts.iter().enumerate() {
            choice.add(part, *resolution_ms, |part| parts[part].1);
        }
        let of_piece = |SampleRun { part, samples }: SampleRun| {
            parts[part].1[samples].iter().map(move |t| (part, *t))
        };
        choice.pieces.into_iter().flat_map(of_piece).collect()
    }

    #[test]
    fn coarser_samples_stand_where_no_finer_ones_are() {
        assert_eq!(chosen(&[]), []);
        assert_eq!(chosen(&[(0, &[]), (1, &[1, 2])]), [(1, 1), (1, 2)]);

        // The window from 20 to 30 has finer samples.
        assert_eq!(
            chosen(&[(0, &[25, 26, 28]), (10, &[10, 20, 30, 40])]),
            [(1, 10), (1, 20), (0, 25), (0, 26), (0, 28), (1, 40)]
        );

        // Coarse samples fill a gap in the fine ones, and no timestamp occurs twice.
        assert_eq!(
            chosen(&[(0, &[10, 40, 41]), (10, &[10, 20, 30, 40, 50])]),
            [(0, 10), (1, 20), (1, 30), (0, 40), (0, 41)]
        );

        // Samples that are as far apart as the windows leave no hole.
        assert_eq!(chosen(&[(0, &[5, 15, 25]), (10, &[10, 20, 30])]), [(0, 5), (0, 15), (0, 25)]);
        assert_eq!(
            chosen(&[(0, &[31, 95]), (5, &[20, 25, 30, 60]), (30, &[0, 30, 60, 90, 120, 150])]),
            [(2, 0), (1, 20), (1, 25), (1, 30), (0, 31), (1, 60), (2, 90), (0, 95), (2, 150)]
        );
    }

    /// Checks with random data that a coarser sample is chosen exactly if its window has no finer
    /// sample.
    #[test]
    fn a_coarser_sample_is_chosen_if_its_window_is_empty() {
        let mut random = Random::or_seed("a_coarser_sample_is_chosen_if_its_window_is_empty", 3);
        for _ in 0..500 {
            let mut times = |every: u32, most: u32| -> Vec<i64> {
                let all = (0..40).map(|number| i64::from(number * every));
                all.filter(|_| random.below(10) < most).collect()
            };
            let fine = times(1, 3);
            let middle = times(5, 5);
            let coarse = times(15, 9);
            let parts = [(0, fine.as_slice()), (5, &middle), (15, &coarse)];
            let mut wanted: Vec<(i64, usize)> = Vec::new();

            for (part, (resolution, times)) in parts.iter().enumerate() {
                let finer = wanted.clone();
                let is_free = |time: &&i64| {
                    let window = **time - resolution + 1..=**time;
                    !finer.iter().any(|(finer, _)| window.contains(finer) || finer == *time)
                };
                wanted.extend(times.iter().filter(is_free).map(|time| (*time, part)));
            }

            wanted.sort_unstable();
            let wanted: Vec<_> = wanted.into_iter().map(|(time, part)| (part, time)).collect();
            assert_eq!(chosen(&parts), wanted, "{parts:?}");
        }
    }
}
