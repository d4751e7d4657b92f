//! The time range of a namespace's samples, and how retention applies to it.
//!
//! Retention is a view: samples before a limit are hidden, and reappear if the limit moves back.
//! The limit follows the clock, but never passes the newest block with samples. So a clock that
//! jumps ahead hides nothing by itself, and hidden data is freed only after a grace period
//! (`free_before`).
//!
//! All cores of a node share the extent of a namespace. It only grows until the next start.
//! Through it they also find each other's [`SeriesFilter`].

use crate::filter::SeriesFilter;
use m3_io::CoreId;
use m3_metric::Span;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

/// The time that a namespace's samples cover, on all cores, in nanoseconds since the epoch.
#[derive(Debug)]
pub struct Extent {
    first_ns: AtomicI64,
    last_ns: AtomicI64,
    free_before_ns: AtomicI64,
    cutoff_ns: AtomicI64,
    /// By core. They are weak, so that none is used after its store has ceased to update it.
    filters: OnceLock<Box<[OnceLock<Weak<SeriesFilter>>]>>,
}

impl Default for Extent {
    fn default() -> Self {
        Self {
            first_ns: AtomicI64::new(i64::MAX),
            last_ns: AtomicI64::new(i64::MIN),
            free_before_ns: AtomicI64::new(i64::MIN),
            cutoff_ns: AtomicI64::new(i64::MIN),
            filters: OnceLock::new(),
        }
    }
}

impl Extent {
    /// Whether nothing was stored.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.first_ns.load(Ordering::Relaxed) > self.last_ns.load(Ordering::Relaxed)
    }

    /// The first and the last instant; `None` if nothing was stored.
    #[must_use]
    pub fn range_ns(&self) -> Option<(i64, i64)> {
        let range = (self.first_ns.load(Ordering::Relaxed), self.last_ns.load(Ordering::Relaxed));
        (range.0 <= range.1).then_some(range)
    }

    #[inline]
    #[must_use]
    pub fn has(&self, ts_ns: i64) -> bool {
        ts_ns <= self.last_ns.load(Ordering::Relaxed)
            && ts_ns >= self.first_ns.load(Ordering::Relaxed)
    }

    /// Adds the block from `first_ns` to `last_ns`.
    pub fn add(&self, first_ns: i64, last_ns: i64) {
        self.first_ns.fetch_min(first_ns, Ordering::Relaxed);
        self.last_ns.fetch_max(last_ns, Ordering::Relaxed);
    }

    /// The oldest instant that is served at `now_ns`.
    #[must_use]
    pub fn kept_from(&self, now_ns: i64, retention: Span) -> i64 {
        let newest_ns = self.range_ns().map_or(now_ns, |(_, last_ns)| last_ns.min(now_ns));
        newest_ns.saturating_sub(retention.0).max(self.cutoff())
    }

    /// Samples before this time are deleted to make room, without a grace period.
    #[inline]
    #[must_use]
    pub fn cutoff(&self) -> i64 {
        self.cutoff_ns.load(Ordering::Relaxed)
    }

    pub fn advance_cutoff(&self, cutoff_ns: i64) {
        self.cutoff_ns.fetch_max(cutoff_ns, Ordering::Relaxed);
    }

    /// Data before this time has been hidden for the grace period and may be freed.
    #[must_use]
    pub fn free_before(&self) -> i64 {
        self.free_before_ns.load(Ordering::Relaxed).max(self.cutoff())
    }

    pub fn set_free_before(&self, limit_ns: i64) {
        self.free_before_ns.store(limit_ns, Ordering::Relaxed);
    }

    /// Lets the other cores read the filter of one of `core_count` cores.
    pub(crate) fn publish_filter(&self, core: CoreId, core_count: u16, filter: &Arc<SeriesFilter>) {
        let all = self.filters.get_or_init(|| (0..core_count).map(|_| OnceLock::new()).collect());
        all[core.index()].get_or_init(|| Arc::downgrade(filter));
    }

    /// The filter of a core; `None` if the core may have any series.
    #[must_use]
    pub fn filter(&self, core: CoreId) -> Option<Arc<SeriesFilter>> {
        self.filters.get()?[core.index()].get()?.upgrade()
    }
}

#[cfg(test)]
mod tests {
    use super::Extent;
    use m3_metric::Span;

    #[test]
    fn the_clock_alone_hides_nothing() {
        let extent = Extent::default();
        let day = Span::from_s(86_400);
        assert_eq!(extent.kept_from(10 * day.0, day), 9 * day.0, "nothing is stored");
        extent.add(3 * day.0, 5 * day.0);
        extent.add(4 * day.0, 4 * day.0 + 1);
        assert_eq!(extent.range_ns(), Some((3 * day.0, 5 * day.0)));
        assert_eq!(extent.kept_from(50 * day.0, day), 4 * day.0, "a clock that is ahead");
        assert_eq!(extent.kept_from(4 * day.0, day), 3 * day.0, "samples from the future");
    }
}
