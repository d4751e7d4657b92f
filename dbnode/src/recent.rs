//! Node-wide limits on how much all queries read within a lookback period.
//!
//! M3 has four such limits. They protect a node from many queries that are each within their own
//! limits. As in M3, a counter resets after each period, and queries are rejected once it reaches
//! the limit. Limits come from the configuration, and can be overridden at runtime in the KV store.
//!
//! All cores share the counters, at the cost of a few atomic additions per query and core.

use m3_cluster::{QueryLimit, QueryLimits};
use m3_io::time::{self, Monotonic};
use m3_metric::Span;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// How much all queries may read per lookback period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecentConfig {
    /// Series times blocks that matched.
    pub blocks: RecentLimit,
    pub disk_bytes: RecentLimit,
    pub series: RecentLimit,
    /// Label names and values that were listed.
    pub metadata: RecentLimit,
}

/// The limit for one kind of read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecentLimit {
    /// Queries are rejected from this count on; 0 disables the limit.
    pub value: u64,
    /// Length of the time window.
    pub lookback: Duration,
}

impl Default for RecentLimit {
    /// M3's default.
    fn default() -> Self {
        Self { value: 0, lookback: Duration::from_secs(15) }
    }
}

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadKind {
    /// Series times blocks that matched.
    Blocks,
    DiskBytes,
    Series,
    /// Label names and values that were listed.
    Metadata,
}

const KINDS: [ReadKind; 4] =
    [ReadKind::Blocks, ReadKind::DiskBytes, ReadKind::Series, ReadKind::Metadata];

impl ReadKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Blocks => "docs-matched",
            Self::DiskBytes => "disk-bytes-read",
            Self::Series => "disk-series-read",
            Self::Metadata => "metadata-read",
        }
    }

    /// The suffix of the setting's name.
    const fn setting(self) -> &'static str {
        match self {
            Self::Blocks => "SeriesBlocks",
            Self::DiskBytes => "SeriesDiskBytesRead",
            Self::Series => "SeriesDiskRead",
            Self::Metadata => "Metadata",
        }
    }

    const fn set(self, limits: &QueryLimits) -> Option<QueryLimit> {
        match self {
            Self::Blocks => limits.blocks,
            Self::DiskBytes => limits.disk_bytes,
            Self::Series => limits.series,
            Self::Metadata => limits.metadata,
        }
    }
}

/// A node-wide query limit rejected a read. The texts start with M3's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitExceeded {
    #[error(
        "query aborted due to forced limit: name={}: forceExceeded is set in m3db.query.limits \
         (see /api/v1/kvstore)",
        kind.name()
    )]
    Forced { kind: ReadKind },
    #[error(
        "query aborted due to limit: name={}, limit={limit}, current={current}, within={lookback}: \
         query less data, try again later, or raise db.limits.maxRecentlyQueried{} (or \
         m3db.query.limits, by /api/v1/kvstore)",
        kind.name(),
        kind.setting()
    )]
    Reached { kind: ReadKind, limit: u64, current: u64, lookback: Span },
}

/// The highest count in one period, 281 trillion. A higher limit is never reached.
const COUNT_MAX: u64 = (1 << 48) - 1;

/// The count of one kind.
#[derive(Debug, Default)]
struct PeriodCounter {
    configured: QueryLimit,
    /// The current period's count in the bits of [`COUNT_MAX`], and a tag of the period above them.
    /// Sharing one word lets cores start a new period concurrently without losing counts.
    present: AtomicU64,
    /// What was read since startup.
    total: AtomicU64,
    rejected: AtomicU64,
}

impl PeriodCounter {
    /// Adds `count` to period `number`, and returns the period's total.
    fn add(&self, number: u64, count: u64) -> u64 {
        // The counter's high bits identify its period, and its low bits hold the count. Hash the
        // period's number, so that nearby numbers differ in those high bits.
        let present = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) & !COUNT_MAX;
        let add = |before: u64| {
            let before = if before & !COUNT_MAX == present { before & COUNT_MAX } else { 0 };
            present | before.saturating_add(count).min(COUNT_MAX)
        };
        let before = self.present.update(Relaxed, Relaxed, add);
        add(before) & COUNT_MAX
    }
}

/// Totals for one kind of read since startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadTotal {
    /// M3's name of the limit.
    pub name: &'static str,
    pub read: u64,
    /// How often the limit rejected something.
    pub rejected: u64,
}

/// The counts of all kinds, shared by all cores.
#[derive(Debug)]
pub struct RecentReads {
    begun: Monotonic,
    kinds: [PeriodCounter; KINDS.len()],
}

impl RecentReads {
    #[must_use]
    pub fn new(config: &RecentConfig) -> Self {
        let recent = |limit: &RecentLimit| {
            let lookback = i64::try_from(limit.lookback.as_nanos()).unwrap_or(i64::MAX);
            let configured =
                QueryLimit { most: limit.value, lookback: Span(lookback), ..QueryLimit::default() };
            PeriodCounter { configured, ..PeriodCounter::default() }
        };
        let RecentConfig { blocks, disk_bytes, series, metadata } = config;
        let kinds = [blocks, disk_bytes, series, metadata].map(recent);
        Self { begun: time::now(), kinds }
    }

    /// Charges a read, and fails if its limit is reached. `set` holds the limits from the KV store,
    /// which override the configured ones.
    pub fn add(&self, kind: ReadKind, count: u64, set: &QueryLimits) -> Result<(), LimitExceeded> {
        self.add_at(kind, count, set, time::now().since(self.begun).as_nanos())
    }

    fn add_at(
        &self,
        kind: ReadKind,
        count: u64,
        set: &QueryLimits,
        now_ns: u128,
    ) -> Result<(), LimitExceeded> {
        let recent = &self.kinds[kind as usize];
        recent.total.fetch_add(count, Relaxed);

        let limit = kind.set(set).unwrap_or(recent.configured);
        let reject = |why| {
            recent.rejected.fetch_add(1, Relaxed);
            Err(why)
        };
        if limit.is_forced {
            return reject(LimitExceeded::Forced { kind });
        }
        if limit.most == 0 {
            return Ok(());
        }

        let lookback_ns = limit.lookback.0.max(1).unsigned_abs();
        // Number the periods of one lookback each. Add the lookback to the number, so that a change
        // of that setting starts a new period, with a count of zero.
        let number = u64::try_from(now_ns / u128::from(lookback_ns)).unwrap_or(u64::MAX);
        let number = number.wrapping_add(lookback_ns);
        let current = recent.add(number, count);
        if current < limit.most {
            return Ok(());
        }

        reject(LimitExceeded::Reached {
            kind,
            limit: limit.most,
            current,
            lookback: limit.lookback,
        })
    }

    /// What was read since startup.
    pub fn totals(&self) -> impl Iterator<Item = ReadTotal> {
        KINDS.iter().zip(&self.kinds).map(|(kind, recent)| ReadTotal {
            name: kind.name(),
            read: recent.total.load(Relaxed),
            rejected: recent.rejected.load(Relaxed),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u128 = 1_000_000_000;

    #[test]
    fn the_counter_resets_after_each_period() {
        let mut config = RecentConfig::default();
        config.series.value = 10;
        let reads = RecentReads::new(&config);
        let none = QueryLimits::default();
        let add = |count, at| reads.add_at(ReadKind::Series, count, &none, at);
        assert_eq!((add(9, 0), add(0, 14 * S)), (Ok(()), Ok(())));

        let why = add(1, 14 * S).unwrap_err().to_string();
        assert!(why.contains("name=disk-series-read, limit=10, current=10, within=15s"), "{why}");
        assert!(why.contains("db.limits.maxRecentlyQueriedSeriesDiskRead"), "{why}");
        assert_eq!(add(9, 15 * S), Ok(()));
        assert!(add(u64::MAX, 15 * S).is_err(), "no overflow");

        let total = reads.totals().nth(2).unwrap();
        assert_eq!((total.name, total.rejected), ("disk-series-read", 2));
        assert_eq!(reads.add_at(ReadKind::Blocks, 1 << 40, &none, 0), Ok(()), "others have none");
    }

    #[test]
    fn concurrent_period_changes_lose_no_count() {
        const CORES: u64 = 4;
        let mut config = RecentConfig::default();
        config.series.value = 1 << 40;

        let reads = RecentReads::new(&config);
        let none = QueryLimits::default();
        for period in 1..2_000 {
            let start = std::sync::Barrier::new(CORES as usize);
            let add = || {
                start.wait();
                reads.add_at(ReadKind::Series, 1, &none, period * 15 * S).unwrap();
            };
            std::thread::scope(|scope| (0..CORES).for_each(|_| drop(scope.spawn(add))));
            let present = reads.kinds[ReadKind::Series as usize].present.load(Relaxed);
            assert_eq!(present & COUNT_MAX, CORES, "while {period}");
        }
    }

    #[test]
    fn limits_in_the_kv_take_the_place_of_configured_ones() {
        let mut config = RecentConfig::default();
        config.blocks.value = 1;

        let reads = RecentReads::new(&config);
        let limits = |limit| QueryLimits { blocks: Some(limit), ..QueryLimits::default() };
        let add = |limit| reads.add_at(ReadKind::Blocks, 5, &limits(limit), 0);
        assert_eq!(add(QueryLimit::default()), Ok(()), "zero is no limit");
        assert_eq!(add(QueryLimit { most: 100, ..QueryLimit::default() }), Ok(()));

        let forced =
            add(QueryLimit { is_forced: true, ..QueryLimit::default() }).unwrap_err().to_string();
        assert!(forced.starts_with("query aborted due to forced limit: name=docs-matched"));
    }
}
