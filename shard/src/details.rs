//! The start times of counters ([`Details`]) in memory.
//!
//! Most samples have no start time. All samples of a counter share one until the counting process
//! restarts, so memory holds *runs*: time ranges of a series with equal details. Delta series store
//! the length of their interval in place of a start time, which changes just as rarely.
//!
//! Details are stored apart from their samples. A reader first assembles the samples of a series
//! ([`crate::runs`]); each then gets the details of the last run that covers it.
//!
//! Always holds: a run may cover more samples than it was written for. A sample without details
//! between two with equal details inherits theirs, which changes no result.

use hashbrown::HashMap;
use m3_metric::deltas::{export_of, is_interval};
use m3_metric::{Details, Timestamp};
use std::borrow::Cow;

#[cfg(test)]
mod tests;

/// The last runs of this many consecutive series are stored in one page. That is cache-friendly,
/// since requests list their series in nearly the same order each time.
const PAGE_SERIES: u32 = 64;
/// What an entry of a hash table takes besides its content, roughly.
const ENTRY_BYTES: u64 = 16;

/// The details of a sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeriesDetails {
    /// The ordinal of its series.
    pub series: u32,
    /// The time of the sample, in nanoseconds since the epoch.
    pub ts_ns: i64,
    pub details: Details,
}

/// Consecutive samples of a series with equal details.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DetailRun {
    /// The time of the first sample, in nanoseconds since the epoch.
    pub first_ns: i64,
    /// The time of the last sample.
    pub last_ns: i64,
    /// Never empty.
    pub details: Details,
}

/// The details of one generation of samples, by series.
#[derive(Default)]
pub struct DetailRuns {
    /// The last run of each series, in pages. A series without a run has an entry with empty
    /// details.
    last: HashMap<u32, Box<[DetailRun; PAGE_SERIES as usize]>>,
    /// Earlier runs, in write order.
    earlier: HashMap<u32, Vec<DetailRun>>,
    earlier_runs: usize,
    has_intervals: bool,
}

impl DetailRuns {
    /// Bytes of memory held, roughly.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let page = size_of::<[DetailRun; PAGE_SERIES as usize]>() as u64 + ENTRY_BYTES;
        let earlier =
            self.earlier.len() as u64 * (ENTRY_BYTES + size_of::<Vec<DetailRun>>() as u64);
        let runs = (self.earlier_runs * size_of::<DetailRun>()) as u64;
        self.last.len() as u64 * page + earlier + runs
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// Whether any sample had delta temporality. For such a sample, the field of the start time
    /// holds the length of the interval that it covers.
    #[must_use]
    pub const fn has_intervals(&self) -> bool {
        self.has_intervals
    }

    #[inline]
    pub fn note(&mut self, SeriesDetails { series, ts_ns, details }: SeriesDetails) {
        let last = self.last_of(series);
        if last.details == details && last.last_ns <= ts_ns {
            last.last_ns = ts_ns;
            return;
        }
        self.push(series, DetailRun { first_ns: ts_ns, last_ns: ts_ns, details });
    }

    /// Whether a sample at `ts_ns` comes after the last time range for which `series` has a start
    /// time recorded.
    #[inline]
    #[must_use]
    pub fn is_next(&self, series: u32, ts_ns: i64) -> bool {
        self.last_run(series).is_none_or(|last| last.last_ns < ts_ns)
    }

    /// The start time (in [`Details`]) of the sample of `series` at `ts_ns`, from the last recorded
    /// time range that covers the sample.
    #[must_use]
    pub fn find(&self, series: u32, ts_ns: i64) -> Option<Details> {
        let covers = |run: &DetailRun| (run.first_ns..=run.last_ns).contains(&ts_ns);
        let last = self.last_run(series)?;
        if covers(&last) {
            return Some(last.details);
        }
        let earlier = self.earlier.get(&series)?;
        earlier.iter().rev().find(|run| covers(run)).map(|run| run.details)
    }

    #[inline]
    fn last_run(&self, series: u32) -> Option<DetailRun> {
        let page = self.last.get(&(series / PAGE_SERIES))?;
        Some(page[(series % PAGE_SERIES) as usize]).filter(|run| !run.details.is_none())
    }

    fn last_of(&mut self, series: u32) -> &mut DetailRun {
        let new = || Box::new([DetailRun::default(); PAGE_SERIES as usize]);
        let page = self.last.entry(series / PAGE_SERIES).or_insert_with(new);
        &mut page[(series % PAGE_SERIES) as usize]
    }

    #[cold]
    fn push(&mut self, series: u32, run: DetailRun) {
        self.has_intervals |= is_interval(run.details.start_ms);
        let before = std::mem::replace(self.last_of(series), run);
        if !before.details.is_none() {
            self.earlier.entry(series).or_default().push(before);
            self.earlier_runs += 1;
        }
    }

    /// The time ranges of `series` whose samples share a start time, in the order in which they
    /// were written.
    pub fn of(&self, series: u32) -> impl Iterator<Item = DetailRun> + '_ {
        let earlier = self.earlier.get(&series).into_iter().flatten().copied();
        earlier.chain(self.last_run(series))
    }

    /// Drops the recorded start times of `series` and returns their size in bytes.
    pub fn remove(&mut self, series: u32) -> u64 {
        let before = self.memory_bytes();
        self.earlier_runs -= self.earlier.remove(&series).map_or(0, |runs| runs.len());

        let number = series / PAGE_SERIES;
        if let Some(page) = self.last.get_mut(&number) {
            page[(series % PAGE_SERIES) as usize] = DetailRun::default();
            if page.iter().all(|run| run.details.is_none()) {
                self.last.remove(&number);
            }
        }
        before - self.memory_bytes()
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Moves the recorded start times of `series` to the series `to`, which has none.
    pub fn rename(&mut self, series: u32, to: u32) {
        if self.is_empty() {
            return;
        }
        let runs: Vec<DetailRun> = self.of(series).collect();
        self.remove(series);
        runs.into_iter().for_each(|run| self.push(to, run));
    }

    /// Drops the start times of time ranges that end before `limit_ns`, except the last range of
    /// each series.
    pub fn expire(&mut self, limit_ns: i64) {
        self.earlier_runs = 0;
        self.earlier.retain(|_, runs| {
            runs.retain(|run| run.last_ns >= limit_ns);
            self.earlier_runs += runs.len();
            !runs.is_empty()
        });
    }
}

/// Fills `all` with the details (the start time) of each sample in `times_ns`, which ascend. Each
/// of `runs` is a time range with its details. A sample gets those of the last run that covers it,
/// or none.
///
/// If several writers send samples with delta temporality for one series, their runs may overlap.
/// Then the run with the longest interval wins, whatever the order of arrival, because rates need
/// that interval.
pub fn assign(runs: &[DetailRun], times_ns: &[i64], all: &mut Vec<Details>) {
    all.clear();
    all.resize(times_ns.len(), Details::NONE);

    let mut runs = Cow::Borrowed(runs);
    let has_deltas = |run: &DetailRun| {
        is_interval(run.details.start_ms) && export_of(Timestamp(run.first_ns)) != 0
    };
    if runs.len() > 1 && runs.iter().all(has_deltas) {
        runs.to_mut().sort_by_key(|run| run.details.start_ms);
    }

    // Goes through the runs backwards, so that each sample is assigned once. `next` points past
    // assigned samples, so that no run visits them again.
    let mut next: Vec<usize> = (0..=times_ns.len()).collect();
    for run in runs.iter().rev() {
        let end = times_ns.partition_point(|ts| *ts <= run.last_ns);
        let mut at = undecided(&mut next, times_ns.partition_point(|ts| *ts < run.first_ns));
        while at < end {
            all[at] = run.details;
            next[at] = at + 1;
            at = undecided(&mut next, at + 1);
        }
    }
}

/// The index of the first sample at or after `at` that has no details assigned yet. It follows the
/// links in `next`, and shortens them on the way.
fn undecided(next: &mut [usize], mut at: usize) -> usize {
    while next[at] != at {
        next[at] = next[next[at]];
        at = next[at];
    }
    at
}

/// Calls `each` for every run of consecutive samples with the same start time. Samples without a
/// start time are skipped, and the samples' write times (`stamp_ms`) are left out.
pub fn runs_of(times_ns: &[i64], all: &[Details], mut each: impl FnMut(DetailRun)) {
    let mut at = 0;
    for same in all.chunk_by(|a, b| a.start_ms == b.start_ms) {
        let times = &times_ns[at..at + same.len()];
        at += same.len();
        if same[0].start_ms != 0 {
            each(DetailRun {
                first_ns: times[0],
                last_ns: times[times.len() - 1],
                details: Details::with_start(same[0].start_ms),
            });
        }
    }
}
