//! Stamps: how a replica resolves two samples of a series with the same timestamp.
//!
//! On a standalone node the last write wins. Replicas receive samples in different orders, so there
//! the higher [`Rank`] wins, wherever and whenever the two meet. A coordinator stamps out-of-order
//! samples with its clock. Samples that arrive on time have no stamp and take no memory here.
//!
//! Always holds: a stamp is stored with its sample: in the same generation of memory, the same
//! frame of the commit log, the same block file.

mod page;

use crate::series_map::SeriesMap;
use m3_metric::{Histogram, Matcher, NamespaceId};
use page::Page;

/// The key by which samples with the same series and timestamp are compared.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rank<'a> {
    pub stamp_ms: i64,
    pub bits: u64,
    pub histogram: Option<&'a Histogram>,
}

impl Rank<'_> {
    /// Compares by stamp, then by the bits of the value, then by the canonical bytes of the
    /// histogram.
    pub(crate) fn compare(&self, other: &Self) -> std::cmp::Ordering {
        let order = (self.stamp_ms, self.bits).cmp(&(other.stamp_ms, other.bits));
        order.then_with(|| self.content().cmp(&other.content()))
    }

    fn content(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.histogram.iter().for_each(|histogram| histogram.encode(&mut bytes));
        bytes
    }
}

/// The stamp of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The time of the sample, in nanoseconds since the epoch.
    pub ts_ns: i64,
    /// In milliseconds since the epoch.
    pub stamp_ms: i64,
}

/// The samples that a deletion covers in each of its series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DeletionScope {
    /// The first deleted instant, in nanoseconds since the epoch.
    pub from_ns: i64,
    /// The last deleted instant. In a cluster it is not after the stamp, so all unstamped samples
    /// up to here count as written before the deletion.
    pub to_ns: i64,
    /// Samples with higher stamps were written after the deletion, and stay.
    pub stamp_ms: i64,
}

m3_metric::wire::record!(DeletionScope { from_ns, to_ns, stamp_ms });

/// A deletion as replicas exchange it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Deletion {
    pub namespace: NamespaceId,
    /// The series match all of these.
    pub matchers: Vec<Matcher>,
    pub cover: DeletionScope,
}

m3_metric::wire::record!(Deletion { namespace, matchers, cover });

impl DeletionScope {
    /// Whether a sample with this timestamp and stamp is covered.
    #[inline]
    #[must_use]
    pub const fn takes(&self, ts_ns: i64, stamp_ms: i64) -> bool {
        ts_ns <= self.to_ns && ts_ns >= self.from_ns && stamp_ms <= self.stamp_ms
    }

    /// Whether this covers everything that `other` does.
    #[must_use]
    pub const fn includes(&self, other: &Self) -> bool {
        self.takes(other.from_ns, other.stamp_ms) && other.to_ns <= self.to_ns
    }

    #[must_use]
    pub const fn overlaps(&self, (from_ns, to_ns): (i64, i64)) -> bool {
        self.from_ns <= to_ns && self.to_ns >= from_ns
    }
}

/// The stamps of one generation of samples.
#[derive(Default)]
pub(crate) struct Stamps {
    by_series: SeriesMap<Pages>,
    /// The sum of [`Pages::memory_bytes`].
    bytes: usize,
}

/// The stamps of one series. Times ascend through all pages.
struct Pages {
    earlier: Vec<Page>,
    /// A backlog appends to this page, without having to read it or the others.
    last: Page,
}

impl Pages {
    /// The pages, beginning with the first that may have a stamp from `from_ns` on.
    fn since(&self, from_ns: i64) -> impl Iterator<Item = &Page> {
        let first = self.earlier.partition_point(|page| page.last_ns() < from_ns);
        self.earlier[first..].iter().chain([&self.last])
    }

    fn memory_bytes(&self) -> usize {
        self.since(i64::MIN).map(Page::memory_bytes).sum()
    }

    /// Keeps a stamp, and updates the `bytes` that include these pages.
    #[inline]
    fn set(&mut self, stamp: Stamp, bytes: &mut usize) {
        let number = match self.last.first_ns() <= stamp.ts_ns {
            true => self.earlier.len(),
            false => self
                .earlier
                .partition_point(|page| page.first_ns() <= stamp.ts_ns)
                .saturating_sub(1),
        };
        let page = self.earlier.get_mut(number).unwrap_or(&mut self.last);

        *bytes -= page.memory_bytes();
        let lower = page.set(stamp);
        *bytes += page.memory_bytes();

        if let Some(lower) = lower {
            *bytes += lower.memory_bytes();
            self.earlier.insert(number, lower);
        }
    }
}

impl Stamps {
    /// Bytes of memory held, roughly.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.by_series.memory_bytes() + self.bytes as u64
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Keeps a stamp, in place of the one that its sample had.
    #[inline]
    pub(crate) fn set(&mut self, series: u32, stamp: Stamp) {
        match self.by_series.entry(series) {
            Some(pages) => pages.set(stamp, &mut self.bytes),
            none => {
                self.bytes += none
                    .insert(Pages { earlier: Vec::new(), last: Page::new(stamp) })
                    .memory_bytes()
            }
        }
    }

    /// The stamps of `series` in `from_ns..=to_ns`, in order of time.
    pub(crate) fn of(
        &self,
        series: u32,
        (from_ns, to_ns): (i64, i64),
    ) -> impl Iterator<Item = Stamp> + '_ {
        let pages = self.by_series.get(series).filter(|pages| pages.last.last_ns() >= from_ns);
        pages
            .into_iter()
            .flat_map(move |pages| pages.since(from_ns))
            .flat_map(Page::stamps)
            .skip_while(move |held| held.ts_ns < from_ns)
            .take_while(move |held| held.ts_ns <= to_ns)
    }

    /// Drops the stamps of `series` at whose times `is_gone` holds. Returns their size in bytes.
    pub(crate) fn remove(&mut self, series: u32, is_gone: impl Fn(i64) -> bool) -> u64 {
        let before = self.memory_bytes();
        let Some(pages) = self.take(series) else { return 0 };
        let all = pages.since(i64::MIN).flat_map(Page::stamps);
        all.filter(|held| !is_gone(held.ts_ns)).for_each(|held| self.set(series, held));
        before.saturating_sub(self.memory_bytes())
    }

    /// As [`Self::remove`], for all its stamps.
    pub(crate) fn remove_all(&mut self, series: u32) -> u64 {
        let before = self.memory_bytes();
        self.take(series);
        before.saturating_sub(self.memory_bytes())
    }

    fn take(&mut self, series: u32) -> Option<Pages> {
        let pages = self.by_series.remove(series)?;
        self.bytes -= pages.memory_bytes();
        if self.is_empty() {
            debug_assert!(self.by_series.values().next().is_none(), "every page is counted");
            self.by_series.clear();
        }
        Some(pages)
    }

    /// Moves the stamps of `series` to the series `to`, which has none.
    pub(crate) fn rename(&mut self, series: u32, to: u32) {
        if let Some(pages) = self.by_series.remove(series) {
            debug_assert!(self.by_series.get(to).is_none(), "a new ordinal has no stamps");
            *self.by_series.entry(to) = Some(pages);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Stamp, Stamps};
    use m3_testing::Random;
    use std::collections::BTreeMap;

    #[test]
    fn a_backlog_takes_a_few_bytes_a_sample() {
        let mut random = Random::new("a_backlog_takes_a_few_bytes_a_sample");
        let mut stamps = Stamps::default();
        for at in 0..10_000 {
            let ts_ns = (1_800_000_000_000 + at * 15_000 + random.below(5_i64)) * 1_000_000;
            stamps.set(7, Stamp { ts_ns, stamp_ms: 1_900_000_000_000 + at * 40 });
        }
        assert!(stamps.memory_bytes() < 4 * 10_000, "{}", stamps.memory_bytes());
    }

    #[test]
    fn extreme_times_and_stamps_are_kept() {
        let all = [(i64::MIN, i64::MAX), (-1, 1), (0, i64::MIN), (3_000_001, 7), (i64::MAX, 1)];
        let all = all.map(|(ts_ns, stamp_ms)| Stamp { ts_ns, stamp_ms });
        let mut stamps = Stamps::default();
        all.iter().rev().for_each(|stamp| stamps.set(7, *stamp));
        assert!(stamps.of(7, (i64::MIN, i64::MAX)).eq(all));
    }

    #[test]
    fn pages_hold_what_a_map_does() {
        let mut random = Random::new("pages_hold_what_a_map_does");
        let mut stamps = Stamps::default();
        let mut wanted = BTreeMap::new();

        for stamp_ms in 1..8_000 {
            // Half of them are appended, as in a backlog.
            let ts_ns: i64 = if stamp_ms % 2 == 0 { stamp_ms } else { random.below(stamp_ms) };
            stamps.set(7, Stamp { ts_ns, stamp_ms });
            wanted.insert(ts_ns, stamp_ms);

            let from_ns: i64 = random.below(stamp_ms);
            if stamp_ms % 2_000 == 0 {
                let gone = from_ns..from_ns + 2_000;
                stamps.remove(7, |ts_ns| gone.contains(&ts_ns));
                wanted.retain(|ts_ns, _| !gone.contains(ts_ns));
            }

            let found = stamps.of(7, (from_ns, from_ns + 50)).map(|one| (one.ts_ns, one.stamp_ms));
            assert!(found.eq(wanted.range(from_ns..=from_ns + 50).map(|(a, b)| (*a, *b))));
        }

        stamps.remove(7, |_| true);
        assert_eq!(stamps.memory_bytes(), 0);
    }
}
