//! Assembles the samples of one series from several sources.
//!
//! A series' samples lie in block files, in closed and open streams, and among the out-of-order
//! samples. Each source yields a run whose times ascend. Runs nearly always follow each other in
//! time, and are then simply appended. If they overlap, they are merged, and [`prevailing`] decides
//! between samples with equal times. So a reader adds sources in write order. On a replica each
//! file and memory are read separately, and then merged by [`Runs::unite`].
//!
//! Native histograms are added beside their placeholder samples ([`crate::histograms`]). Which of
//! them apply is known after the last run ([`Runs::finalize`]).

use crate::codec::{ColumnDecoder, CorruptStream, Start};
use crate::details::{self, DetailRun};
use crate::stamps::Stamp;
use m3_metric::{Details, Histogram, Timestamp};

mod replica_merge;

/// The value bits of a histogram's placeholder sample: a NaN next to Prometheus' stale marker, so
/// that columns with both stay small.
pub const PLACEHOLDER: u64 = 0x7ff0_0000_0000_0003;

/// Resolves two samples of a series with equal timestamps: the last write wins.
///
/// It is used when samples from several sources are merged, and when an out-of-order sample
/// replaces another. Lookups in memory must agree, so they search the latest writes first.
#[inline]
#[must_use]
pub const fn prevailing<T: Copy>(_earlier: T, later: T) -> T {
    later
}

/// Samples of one series, in order of time once the last run has ended.
#[derive(Debug, Default)]
pub struct Runs {
    /// Nanoseconds since the epoch.
    times: Vec<i64>,
    values: Vec<f64>,
    /// The index at which the current run begins.
    begin: usize,
    merged: (Vec<i64>, Vec<f64>),
    decoder: Option<Box<ColumnDecoder>>,
    /// In write order; sorted by time after `finalize`.
    histograms: Vec<(i64, Histogram)>,
    /// Whether start times are collected. Most readers do not need them.
    wants_details: bool,
    /// In write order.
    detail_runs: Vec<DetailRun>,
    /// In write order. Kept even if details are not wanted.
    stamps: Vec<Stamp>,
    /// The details of each sample, after `finalize`. Empty if no sample has any.
    details: Vec<Details>,
}

impl Runs {
    /// Sets whether the samples' start times (their [`Details`]) are kept.
    pub const fn want_details(&mut self, wants_details: bool) {
        self.wants_details = wants_details;
    }

    #[must_use]
    pub const fn wants_details(&self) -> bool {
        self.wants_details
    }

    pub fn clear(&mut self) {
        self.times.clear();
        self.values.clear();
        self.histograms.clear();
        self.detail_runs.clear();
        self.stamps.clear();
        self.details.clear();
        self.begin = 0;
    }

    /// Reserves capacity for `samples` more samples from files, plus a sixteenth for those in
    /// memory.
    pub(crate) fn reserve(&mut self, samples: usize) {
        self.times.reserve(samples + samples / 16);
        self.values.reserve(samples + samples / 16);
    }

    /// The times, in nanoseconds since the epoch.
    #[must_use]
    pub fn times(&self) -> &[i64] {
        &self.times
    }

    #[must_use]
    pub fn values(&self) -> &[f64] {
        &self.values
    }

    /// The buffers to which the sorted samples of the current source (the current run) can be
    /// appended: times and values, as many of each.
    pub const fn run_mut(&mut self) -> (&mut Vec<i64>, &mut Vec<f64>) {
        (&mut self.times, &mut self.values)
    }

    /// The samples: times and values' bits.
    pub fn samples(&self) -> impl Iterator<Item = (i64, u64)> + '_ {
        self.times.iter().copied().zip(self.values.iter().map(|value| value.to_bits()))
    }

    /// Adds a sample of the current source. Its time must be after that of the source's previous
    /// sample.
    #[inline]
    pub fn push(&mut self, ts_ns: i64, bits: u64) {
        self.times.push(ts_ns);
        self.values.push(f64::from_bits(bits));
    }

    /// Decodes a compressed stream of samples, and adds those in `range_ns` to the samples of the
    /// current source. `copy` must append the stream's bytes to the buffer that it gets.
    pub(crate) fn push_stream(
        &mut self,
        start: Start,
        copy: impl FnOnce(&mut Vec<u8>),
        range_ns: (i64, i64),
    ) -> Result<(), CorruptStream> {
        let out = (&mut self.times, &mut self.values);
        self.decoder.get_or_insert_default().read(start, copy, range_ns, out)
    }

    /// Like [`Self::push_stream`], for the bytes of a compressed stream that takes no more samples.
    pub(crate) fn push_closed(
        &mut self,
        start: Start,
        stream: &[u8],
        range_ns: (i64, i64),
    ) -> Result<(), CorruptStream> {
        let out = (&mut self.times, &mut self.values);
        self.decoder.get_or_insert_default().read_closed(start, stream, range_ns, out)
    }

    /// Removes the samples in `from_ns..=to_ns` from those added since the last call of
    /// [`Self::end`].
    pub fn remove(&mut self, from_ns: i64, to_ns: i64) {
        let run = &self.times[self.begin..];
        let first = self.begin + run.partition_point(|ts| *ts < from_ns);
        let end = self.begin + run.partition_point(|ts| *ts <= to_ns);
        self.times.drain(first..end);
        self.values.drain(first..end);
    }

    /// Ends the current source: merges its sorted samples with those added before. For equal
    /// timestamps the later source wins.
    #[inline]
    pub fn end(&mut self) {
        let begin = std::mem::replace(&mut self.begin, self.times.len());
        if begin > 0 && begin < self.times.len() && self.times[begin - 1] >= self.times[begin] {
            self.merge(begin, prevailing);
        }
    }

    /// Adds the content of a histogram, whose placeholder float is among the samples of the current
    /// source.
    pub fn push_histogram(&mut self, ts_ns: i64, histogram: Histogram) {
        self.histograms.push((ts_ns, histogram));
    }

    /// The histograms with their times, in nanoseconds since the epoch.
    #[must_use]
    pub fn histograms(&self) -> &[(i64, Histogram)] {
        &self.histograms
    }

    /// Adds the start times of ranges of samples, if start times are wanted. Must be called in
    /// write order.
    pub fn push_details(&mut self, runs: impl IntoIterator<Item = DetailRun>) {
        if self.wants_details {
            self.detail_runs.extend(runs);
        }
    }

    /// Adds the start time and the write time of each of the samples at `times_ns`, as a block file
    /// stores them.
    pub fn push_each_details(&mut self, times_ns: &[i64], all: &[Details]) {
        if self.wants_details {
            details::runs_of(times_ns, all, |run| self.detail_runs.push(run));
        }
        let stamped = times_ns.iter().zip(all).filter(|(_, details)| details.stamp_ms != 0);
        self.push_stamps(stamped.map(|(ts, one)| Stamp { ts_ns: *ts, stamp_ms: one.stamp_ms }));
    }

    /// The start time and write time of each sample; empty if none has any.
    #[must_use]
    pub fn details(&self) -> &[Details] {
        &self.details
    }

    /// Completes the series after its last source was added. Sorts the histograms by time, drops
    /// those that a later write has replaced, and assigns start times and write times to the
    /// samples.
    #[inline]
    pub fn finalize(&mut self) {
        if !self.histograms.is_empty() {
            self.select_histograms();
        }
        if !self.detail_runs.is_empty() {
            details::assign(&self.detail_runs, &self.times, &mut self.details);
            self.detail_runs.clear();
        }
        if !self.stamps.is_empty() {
            self.assign_stamps();
        }
    }

    #[cold]
    fn select_histograms(&mut self) {
        let Self { times, values, histograms, .. } = self;
        if !histograms.is_sorted_by(|a, b| a.0 < b.0) {
            histograms.sort_by_key(|(ts, _)| *ts);
            histograms.reverse();
            histograms.dedup_by_key(|(ts, _)| *ts);
            histograms.reverse();
        }

        let mut at = 0;
        histograms.retain(|(ts, _)| {
            at += times[at..].partition_point(|time| time < ts);
            times.get(at) == Some(ts) && values[at].to_bits() == PLACEHOLDER
        });
    }

    /// Moves the histograms to `out`, with timestamps in milliseconds, and removes their
    /// placeholder samples. Of samples in the same millisecond only the last is kept. Call
    /// [`Self::finalize`] first.
    pub fn take_histograms(&mut self, out: &mut Vec<(i64, Histogram)>) {
        if self.histograms.is_empty() {
            return;
        }

        let mut histograms = self.histograms.drain(..).peekable();
        let mut floats = 0;
        let mut last = None;

        for at in 0..self.times.len() {
            let ts = self.times[at];
            let ms = Timestamp(ts).to_ms();
            let histogram = histograms.next_if(|(time, _)| *time == ts);
            match last.replace((ms, histogram.is_some())) {
                Some((before, true)) if before == ms => drop(out.pop()),
                Some((before, false)) if before == ms => floats -= 1,
                _ => {}
            }

            if let Some((_, histogram)) = histogram {
                out.push((ms, histogram));
                continue;
            }

            (self.times[floats], self.values[floats]) = (ts, self.values[at]);
            floats += 1;
        }

        self.times.truncate(floats);
        self.values.truncate(floats);
        self.begin = floats;
    }

    #[cold]
    fn merge(&mut self, begin: usize, prevailing: impl Fn(f64, f64) -> f64) {
        let first = self.times[begin];
        let from = self.times[..begin].partition_point(|ts| *ts < first);
        let (times, values) = &mut self.merged;
        times.clear();
        values.clear();

        let mut old = from;
        let mut new = begin;

        while old < begin || new < self.times.len() {
            let has_both = old < begin && new < self.times.len();
            if has_both && self.times[old] == self.times[new] {
                times.push(self.times[new]);
                values.push(prevailing(self.values[old], self.values[new]));
                old += 1;
                new += 1;
                continue;
            }

            let is_old = new == self.times.len() || has_both && self.times[old] < self.times[new];
            let at = if is_old { &mut old } else { &mut new };
            times.push(self.times[*at]);
            values.push(self.values[*at]);
            *at += 1;
        }

        self.times.truncate(from);
        self.values.truncate(from);
        self.times.extend_from_slice(times);
        self.values.extend_from_slice(values);
        self.begin = self.times.len();
    }
}

#[cfg(test)]
mod tests {
    use super::{PLACEHOLDER, Runs};
    use m3_metric::{Details, Histogram};
    use m3_testing::Random;
    use std::collections::BTreeMap;

    #[test]
    fn a_later_run_wins_wherever_it_lies() {
        let mut random = Random::or_seed("a_later_run_wins", 3);
        let mut runs = Runs::default();

        for _ in 0..2_000 {
            let mut wanted = BTreeMap::new();
            runs.clear();

            for run in 0..random.below(5) as u64 {
                let mut ts = random.below(30) as i64 - 15;
                for _ in 0..random.below(8) {
                    ts += 1 + random.below(4) as i64;
                    runs.push(ts, run);
                    wanted.insert(ts, run);
                }
                runs.end();
            }

            let got: Vec<_> = runs.samples().collect();
            assert_eq!(got, wanted.into_iter().collect::<Vec<_>>());
        }
    }

    /// What a replica has: at each time a value, or the number of a histogram, and a start.
    type SampleMap = BTreeMap<i64, (u64, Option<u64>, i64)>;

    fn runs(held: &SampleMap) -> Runs {
        let mut runs = Runs::default();
        runs.want_details(true);

        for (ts, (bits, histogram, start_ms)) in held {
            runs.push(*ts, histogram.map_or(*bits, |_| PLACEHOLDER));
            if let Some(count) = histogram {
                let count = *count as f64;
                runs.push_histogram(*ts, Histogram { count, ..Histogram::default() });
            }
            let details = Details::with_start(*start_ms);
            if !details.is_none() {
                runs.push_details([super::DetailRun { first_ns: *ts, last_ns: *ts, details }]);
            }
        }

        runs.end();
        runs.finalize();
        runs
    }

    /// Merges converge in any order: the largest sample of each timestamp wins.
    #[test]
    fn replica_merges_converge() {
        let mut random = Random::new("replica_merges_converge");
        for _ in 0..3_000 {
            let mut wanted = SampleMap::new();
            let mut replicas = [SampleMap::new(), SampleMap::new(), SampleMap::new()];

            for held in &mut replicas {
                for _ in 0..random.below(12) {
                    let odd = [f64::NAN.to_bits(), (-1.0_f64).to_bits(), 0, 5];
                    let number = (random.below(3) == 0).then(|| random.below(3));
                    let bits = number.map_or(random.of(&odd), |_| PLACEHOLDER);
                    held.insert(random.below(15), (bits, number, random.below(3)));
                }
                for (ts, (bits, number, start)) in held.iter() {
                    let one = wanted.entry(*ts).or_insert((*bits, *number, *start));
                    let (value, number) = (one.0, one.1).max((*bits, *number));
                    *one = (value, number, one.2.max(*start));
                }
            }

            let [a, b, c] = replicas.each_ref().map(runs);
            for order in [[&a, &b, &c], [&c, &a, &b], [&b, &c, &a]] {
                let mut united = Runs::default();
                order.into_iter().for_each(|runs| united.unite(runs));

                let wanted = runs(&wanted);
                assert_eq!(
                    united.samples().collect::<Vec<_>>(),
                    wanted.samples().collect::<Vec<_>>()
                );
                assert_eq!(united.histograms(), wanted.histograms());

                let some = |runs: &Runs| runs.details().iter().filter(|d| !d.is_none()).count();
                assert_eq!(some(&united), some(&wanted));
                assert!(some(&wanted) == 0 || united.details() == wanted.details());
            }
        }
    }
}
