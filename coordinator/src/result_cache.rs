//! The cache of range query results, so that a refreshing dashboard waits only for its new steps.
//!
//! A step depends only on the samples up to its time. So a step older than [`CACHEABLE_AFTER`]
//! rarely changes, and may be cached. Writing or deleting a sample of that age is a *change*.
//! Storage counts changes, and a cached result records the counters. When a counter has moved, the
//! results that read that tenant and metric are invalid from about the changed sample's time on.
//!
//! All cores share the cache, because a browser's requests reach any of them. The lock is held only
//! to find, add or remove a result, never while its samples are read or changed.

use m3_dbnode::catalog::Source;
use m3_dbnode::changes::AGES;
use m3_io::budget::Share;
use m3_metric::fetch::FetchStats;
use m3_metric::value::Series;
use m3_metric::{Caller, Span, slices};
use m3_query::resolution::VALID_FOR;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[cfg(test)]
mod tests;

/// How old a step must be to be cached. Writing a sample older than this counts as a change.
/// `VictoriaMetrics` uses the same offset.
pub const CACHEABLE_AFTER: Span = Span::from_s(300);

/// The estimated bytes of a series besides its labels and samples, and of a cache entry besides its
/// series.
const OVERHEAD_BYTES: u64 = 128;
/// A single result may take at most the cache's size divided by this number.
const LARGEST_PART: u64 = 4;
/// The most cached results, however small they are.
const ENTRIES_MAX: usize = 4096;
/// Finding the least recently used results visits all entries. So the number of candidates divided
/// by this is evicted at once.
const EVICTED_PART: usize = 64;

/// Derives the owner ids of the counters for older changes: `owner + OLDER` counts the changes
/// beyond the first of [`AGES`], `owner + 2 * OLDER` those beyond the second, and so on. A node of
/// release 4205cfd just treats them as further owners.
const OLDER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The cache key: range queries with the same key have results that can be joined.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Key {
    /// PromQL.
    pub text: String,
    /// Milliseconds between steps.
    pub step_ms: i64,
    /// The time of any step modulo `step_ms`. Only results with the same phase have steps in
    /// common.
    pub phase_ms: i64,
    /// The length of the range in steps. Panels with the same query and different lengths get
    /// separate entries.
    pub steps: i64,
    /// The client, since others may see other series.
    pub caller: Caller,
    /// The fetch options as text, without the caller and the timeout.
    pub fetch: String,
    /// The epoch of the placement. The changes of a shard's former replicas are not tracked.
    pub epoch: i64,
}

/// The steps of a range query's result that were old enough to be cached.
#[derive(Clone, Debug, Default)]
pub struct CachedResult {
    /// The first step.
    pub start_ms: i64,
    /// The last step.
    pub end_ms: i64,
    /// Sorted by labels.
    pub series: Vec<Series>,
    /// The infos of these steps, and maybe of some others.
    pub infos: Vec<String>,
    /// What the first fetch cost.
    pub fetched: Option<FetchStats>,
    /// The storage's change counters when the result was read.
    pub changes: Changes,
    /// The latest time that was old enough to be cached, just before `changes` were read.
    pub cacheable_ms: i64,
    /// The metrics whose changes `changes` counts; empty for all metrics.
    pub metrics: Vec<String>,
    pub origin: Origin,
}

/// What a result was read from.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// The namespaces that served each fragment.
    pub sources: Vec<Vec<Source>>,
    /// Whether a core has read raw samples from before their [`Source::from_ms`].
    pub reads_all_raw: bool,
    /// An upper bound for the result's series as a fraction of the fetch limit. From 1 on, the
    /// result may be truncated.
    pub limit_share: f64,
}

impl Origin {
    /// Whether `sources` has the same namespaces as this cached result was read from. The time from
    /// which a namespace serves only the newest part of the range may differ.
    #[must_use]
    pub fn has_namespaces_of(&self, sources: &[Vec<Source>]) -> bool {
        let role = |source: &Source| (source.namespace, source.from_ms == i64::MIN);
        let mut pairs = self.sources.iter().zip(sources);
        self.sources.len() == sources.len()
            && pairs.all(|(own, other)| own.iter().map(role).eq(other.iter().map(role)))
    }

    /// Adds what the `earlier` steps of the same result were read from. Each `limit_share` is the
    /// number of series as a fraction of the fetch limit. They are added, since in the worst case
    /// the earlier and later steps have no series in common.
    pub fn include(&mut self, earlier: &Self) {
        self.reads_all_raw |= earlier.reads_all_raw;
        self.limit_share += earlier.limit_share;
    }

    /// The time of the latest query step whose result cannot change any more, provided that the
    /// samples up to `cacheable_ms` do not change.
    #[must_use]
    pub fn stable_until_ms(&self, cacheable_ms: i64) -> i64 {
        let sources = || self.sources.iter().flatten();
        // Where a namespace serves only the newest part of the range, its raw samples will later be
        // replaced by aggregated ones.
        let raw_from = sources().map(|source| source.from_ms).filter(|ms| *ms > i64::MIN);
        let until_ms = raw_from.fold(cacheable_ms, i64::min);

        // A step over downsampled data can depend on the downsampling windows just after it.
        let resolution_ms = sources().map(|source| source.resolution_ms).max().unwrap_or(0);
        until_ms.saturating_sub(resolution_ms.saturating_mul(VALID_FOR))
    }
}

/// One change counter of the storage. It grows when samples old enough to be cached are written or
/// deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// Identifies the counter: usually one core, in one run of its node.
    pub owner: u64,
    pub number: u64,
}

impl Change {
    /// Builds counters of writes and deletions of old samples from `numbers`: first the counter of
    /// all such changes, then one for the samples older than each of [`AGES`]. Each counter gets
    /// its own id, derived from `owner`.
    #[must_use]
    pub fn by_age(owner: u64, numbers: [u64; AGES.len() + 1]) -> Vec<Self> {
        let owners = (0..).map(|age| owner.wrapping_add(OLDER.wrapping_mul(age)));
        owners.zip(numbers).map(|(owner, number)| Self { owner, number }).collect()
    }

    /// Builds one counter of changes to old samples for each core of a node, from `numbers` in the
    /// order of the cores. Their ids are derived from `incarnation`, which identifies one run of
    /// the node.
    #[must_use]
    pub fn of_cores(incarnation: u64, numbers: impl IntoIterator<Item = u64>) -> Vec<Self> {
        let owners = (0..).map(|core| incarnation.wrapping_add(core));
        owners.zip(numbers).map(|(owner, number)| Self { owner, number }).collect()
    }
}

/// The change counters that a result was read at, sorted by owner. The result is valid as long as
/// they stay the same.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes(Vec<Change>);

impl Changes {
    /// Adds the counters of changes to old samples that responses have reported. If a counter
    /// (identified by `owner`) is reported several times, its lowest value is kept, since part of
    /// the result is that old.
    pub fn note(&mut self, of_owners: impl IntoIterator<Item = Change>) {
        for change in of_owners {
            match self.0.binary_search_by_key(&change.owner, |known| known.owner) {
                Ok(at) => self.0[at].number = self.0[at].number.min(change.number),
                Err(at) => self.0.insert(at, change),
            }
        }
    }

    /// Whether there are no counters: the result was read from no storage, so it cannot change.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn number(&self, owner: u64) -> Option<u64> {
        let at = self.0.binary_search_by_key(&owner, |known| known.owner).ok()?;
        Some(self.0[at].number)
    }

    /// Whether some counter is higher than in `other`, which means that old samples were written or
    /// deleted in between.
    fn is_after(&self, other: &Self) -> bool {
        self.0.iter().any(|one| other.number(one.owner).is_some_and(|before| one.number > before))
    }

    /// Compares these counters of changes to old samples with `earlier` ones. Returns the smallest
    /// of [`AGES`] such that only samples younger than it have changed in between, or `None` if
    /// samples of any age may have changed.
    fn age_since(&self, earlier: &Self) -> Option<Span> {
        if !self.0.iter().map(|one| one.owner).eq(earlier.0.iter().map(|one| one.owner)) {
            return None;
        }

        let mut oldest = 0;
        for (changed, _) in self.0.iter().zip(&earlier.0).filter(|(a, b)| a != b) {
            let mut owner = changed.owner;
            let age = AGES.iter().position(|_| {
                owner = owner.wrapping_add(OLDER);
                self.number(owner).is_some_and(|number| earlier.number(owner) == Some(number))
            });
            oldest = oldest.max(age?);
        }
        Some(AGES[oldest])
    }
}

struct Entry {
    kept: Arc<CachedResult>,
    bytes: u64,
    /// The value of `Entries::tick` when this entry was last used.
    tick: u64,
}

#[derive(Default)]
struct Entries {
    by_key: HashMap<Key, Entry>,
    bytes: u64,
    /// A logical clock that advances with every lookup and every insertion.
    tick: u64,
}

impl Entries {
    /// Chooses entries to evict, and returns their `tick`s (when each was last used) in ascending
    /// order. They are the least recently used entries of the tenants that occupy at least the
    /// average. That is measured in bytes if the cache exceeds `bytes_max`, and otherwise in
    /// entries.
    fn ticks_to_evict(&self, bytes_max: u64) -> Vec<u64> {
        let mut by_tenant = hashbrown::HashMap::<_, (u64, Vec<u64>)>::new();
        for (key, entry) in &self.by_key {
            let (used, ticks) = by_tenant.entry(&key.caller.tenants).or_default();
            *used += if self.bytes > bytes_max { entry.bytes } else { 1 };
            ticks.push(entry.tick);
        }

        let part = by_tenant.values().map(|(used, _)| used).sum::<u64>() / by_tenant.len() as u64;
        let large = by_tenant.into_values().filter(|(used, _)| *used >= part);
        let mut ticks = Vec::from_iter(large.flat_map(|(_, ticks)| ticks));

        let last = ticks.len() / EVICTED_PART;
        ticks.select_nth_unstable(last);
        ticks.truncate(last + 1);
        ticks.sort_unstable();
        ticks
    }
}

/// The node's cache of range query results.
#[derive(Default)]
pub struct ResultCache {
    bytes_max: u64,
    result_bytes_max: u64,
    found: AtomicU64,
    missed: AtomicU64,
    entries: Mutex<Entries>,
}

/// The state of the cache, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Memory of the results, estimated.
    pub bytes: u64,
    /// Cache hits.
    pub found: u64,
    /// Cache misses.
    pub missed: u64,
}

impl std::fmt::Debug for ResultCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.stats())
    }
}

impl ResultCache {
    /// A cache of this size; 0 disables it.
    #[must_use]
    pub fn new(bytes_max: u64) -> Self {
        Self { bytes_max, result_bytes_max: bytes_max / LARGEST_PART, ..Self::default() }
    }

    /// The default cache for a node with this memory `limit`. The largest single result does not
    /// grow with the limit, since a result is copied without yielding.
    #[must_use]
    pub fn for_memory(limit: u64) -> Self {
        let smallest = Self::new(Share::QueryCache.of(0));
        Self { bytes_max: Share::QueryCache.of(limit), ..smallest }
    }

    #[must_use]
    pub const fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    #[must_use]
    pub const fn is_on(&self) -> bool {
        self.bytes_max > 0
    }

    /// The state, for metrics.
    #[must_use]
    pub fn stats(&self) -> CacheStats {
        let bytes = self.lock().bytes;
        CacheStats { bytes, found: self.found.load(SeqCst), missed: self.missed.load(SeqCst) }
    }

    /// The cached result for `key`, if it includes `start_ms`. The caller must check that it is
    /// still valid, with [`CachedResult::valid_until`].
    #[must_use]
    pub fn find(&self, key: &Key, start_ms: i64) -> Option<Arc<CachedResult>> {
        let mut entries = self.lock();
        entries.tick += 1;
        let tick = entries.tick;
        let is_good =
            |entry: &&mut Entry| (entry.kept.start_ms..=entry.kept.end_ms).contains(&start_ms);
        entries.by_key.get_mut(key).filter(is_good).map(|entry| {
            entry.tick = tick;
            Arc::clone(&entry.kept)
        })
    }

    /// Counts a hit or a miss.
    pub fn count(&self, has_found: bool) {
        let counter = if has_found { &self.found } else { &self.missed };
        counter.fetch_add(1, SeqCst);
    }

    /// Whether a result with these series is small enough to be cached.
    #[must_use]
    pub fn has_room(&self, series: &[Series]) -> bool {
        bytes_of(series) <= self.result_bytes_max
    }

    /// Removes the result for `key` and returns it, so that the caller can extend it. `None` unless
    /// the storage's counters of changes to old samples were exactly `changes` when it was read.
    #[must_use]
    pub fn take(&self, key: &Key, changes: &Changes) -> Option<CachedResult> {
        let mut entries = self.lock();
        entries.by_key.get(key).filter(|entry| entry.kept.changes == *changes)?;
        let entry = entries.by_key.remove(key)?;
        entries.bytes -= entry.bytes;
        debug_assert_eq!(entries.bytes == 0, entries.by_key.is_empty(), "only results take bytes");
        drop(entries);
        Some(Arc::unwrap_or_clone(entry.kept))
    }

    /// Caches a result, and evicts others if the cache is full.
    pub fn keep(&self, key: Key, kept: CachedResult) {
        debug_assert!(kept.start_ms <= kept.end_ms, "a cached result has at least one step");
        if !self.has_room(&kept.series) {
            return;
        }

        let bytes = (key.text.len() + key.fetch.len()) as u64 + bytes_of(&kept.series);
        let mut entries = self.lock();
        let is_newer = |entry: &Entry| entry.kept.changes.is_after(&kept.changes);
        if entries.by_key.get(&key).is_some_and(is_newer) {
            return;
        }

        entries.tick += 1;
        let entry = Entry { kept: Arc::new(kept), bytes, tick: entries.tick };
        entries.bytes += bytes;
        let before = entries.by_key.insert(key, entry);
        entries.bytes -= before.as_ref().map_or(0, |entry| entry.bytes);

        let mut gone = Vec::from_iter(before);
        while entries.bytes > self.bytes_max || entries.by_key.len() > ENTRIES_MAX {
            let evicted = entries.ticks_to_evict(self.bytes_max);
            let Entries { by_key, bytes, .. } = &mut *entries;
            for (_, entry) in
                by_key.extract_if(|_, entry| evicted.binary_search(&entry.tick).is_ok())
            {
                *bytes -= entry.bytes;
                gone.push(entry);
            }
            debug_assert_eq!(
                *bytes,
                by_key.values().map(|entry| entry.bytes).sum::<u64>(),
                "the bytes of the cache are those of its results"
            );
        }

        // Unlock before the evicted results are freed, which takes longer than everything else
        // here.
        drop(entries);
    }

    /// Drops all results, and yields regularly while freeing their memory.
    pub async fn clear(&self) {
        let gone = {
            let mut entries = self.lock();
            entries.bytes = 0;
            std::mem::take(&mut entries.by_key)
        };

        // Sort the entries, so that the order of freeing does not depend on the hasher. Simulator
        // runs must be deterministic.
        let mut gone = Vec::from_iter(gone.into_values());
        gone.sort_unstable_by_key(|entry| entry.tick);
        let results = gone.into_iter().filter_map(|entry| Arc::into_inner(entry.kept));
        slices::drop_all(results.flat_map(|result| result.series)).await;
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        // No code panics between two related updates, so a poisoned lock still guards valid
        // entries.
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn bytes_of(series: &[Series]) -> u64 {
    let of_one =
        |one: &Series| one.labels.as_bytes().len() as u64 + 16 * one.weight() + OVERHEAD_BYTES;
    OVERHEAD_BYTES + series.iter().map(of_one).sum::<u64>()
}

/// The steps `start_ms..=end_ms` of `kept`, followed by `later` ones, series by series.
#[must_use]
pub fn joined(kept: &[Series], (start_ms, end_ms): (i64, i64), later: &[Series]) -> Vec<Series> {
    let mut all = Vec::with_capacity(kept.len().max(later.len()));
    let mut later = later.iter().peekable();

    for before in kept {
        let mut more = later.next_if(|more| more.labels == before.labels);
        while more.is_none()
            && let Some(other) = later.next_if(|other| other.labels < before.labels)
        {
            all.push(other.clone());
            more = later.next_if(|more| more.labels == before.labels);
        }

        let mut series = Series {
            labels: before.labels.clone(),
            points: within(&before.points, start_ms, end_ms).to_vec(),
            histograms: within(&before.histograms, start_ms, end_ms).to_vec(),
        };

        if let Some(more) = more {
            series.points.extend_from_slice(&more.points);
            series.histograms.extend_from_slice(&more.histograms);
        }
        if series.weight() > 0 {
            all.push(series);
        }
    }

    all.extend(later.cloned());
    all
}

/// The samples in `start_ms..=end_ms`.
fn within<T>(samples: &[(i64, T)], start_ms: i64, end_ms: i64) -> &[(i64, T)] {
    let first = samples.partition_point(|(time, _)| *time < start_ms);
    let end = samples.partition_point(|(time, _)| *time <= end_ms);
    &samples[first..end.max(first)]
}

impl CachedResult {
    /// The time up to which this result is still valid, given the storage's current counters of
    /// writes and deletions of old samples (`changes`). For example, if only samples less than 20
    /// minutes old have changed, it is valid until 20 minutes before the latest time that was
    /// cacheable when it was read. `None` if no part is known to be valid.
    #[must_use]
    pub fn valid_until(&self, changes: &Changes) -> Option<i64> {
        if *changes == self.changes {
            return Some(self.end_ms);
        }
        let age = changes.age_since(&self.changes)?;
        Some(self.end_ms.min(self.cacheable_ms.saturating_sub(age.to_ms())))
    }

    /// Appends the steps of `later` up to `end_ms`. The steps before `start_ms` are dropped once
    /// they are more than half of the result, or if the set of series has changed.
    pub fn extend(&mut self, later: &[Series], start_ms: i64, end_ms: i64) {
        debug_assert!(
            start_ms <= self.end_ms && self.end_ms < end_ms,
            "a result is extended by later steps, without a gap"
        );
        let has_same_series = self.series.len() == later.len()
            && self.series.iter().zip(later).all(|(kept, more)| kept.labels == more.labels);
        let is_mostly_old =
            start_ms.saturating_sub(self.start_ms) > end_ms.saturating_sub(start_ms);

        if has_same_series && !is_mostly_old {
            for (kept, more) in self.series.iter_mut().zip(later) {
                kept.points.extend_from_slice(within(&more.points, i64::MIN, end_ms));
                kept.histograms.extend_from_slice(within(&more.histograms, i64::MIN, end_ms));
            }
        } else {
            let settled = joined(later, (i64::MIN, end_ms), &[]);
            self.series = joined(&self.series, (start_ms, i64::MAX), &settled);
            // Never move the start back. Another core may have cached a result that begins later
            // than this request, and so lacks the steps before its own start.
            self.start_ms = self.start_ms.max(start_ms);
        }
        self.end_ms = end_ms;
    }
}
