//! The cache of range query results, so that a refreshing dashboard waits for its new steps only.
//!
//! A step depends on the samples up to its time. So steps that lie some minutes back are *settled*.
//! Writing or deleting a sample there counts as a *change*, which invalidates the earlier results
//! that read its tenant and metric, from about its time on.
//!
//! All cores share the cache, because a browser's requests reach any of them. The lock is held to
//! look a result up, never to read or to change it.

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

/// How far back a step must lie to be settled. Older samples count as changes when they arrive.
/// VictoriaMetrics uses the same offset.
pub const CACHEABLE_AFTER: Span = Span::from_s(300);

/// Bytes of a series beside its labels and samples, and of an entry, estimated.
const OVERHEAD_BYTES: u64 = 128;
/// A single result may take this fraction of the cache: one in so many.
const LARGEST_PART: u64 = 4;
/// The most cached results, however small they are.
const ENTRIES_MAX: usize = 4096;
/// Finding the least recently used results visits all. So one in so many is evicted at once.
const EVICTED_PART: usize = 64;

/// Added to an owner, it gives the owner of those of its changes that are beyond the next of
/// [`AGES`]. To a node of 4205cfd that is just one more owner.
const OLDER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The cache key: range queries with the same key have results that can be joined.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Key {
    /// PromQL.
    pub text: String,
    /// Milliseconds between steps.
    pub step_ms: i64,
    /// Where the steps lie between their multiples.
    pub phase_ms: i64,
    /// How many steps there are. Panels that show the same over another time have another entry.
    pub steps: i64,
    /// The client, since others may see other series.
    pub caller: Caller,
    /// How the samples are fetched.
    pub fetch: String,
    /// The epoch of the placement. The changes of a shard's former replicas are not tracked.
    pub epoch: i64,
}

/// The settled steps of a cached result.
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
    /// The changes that the result includes.
    pub changes: Changes,
    /// The time that was settled before they were read.
    pub settled_ms: i64,
    /// The metrics that those changes are of; empty for all.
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
    /// An upper bound for the part of a limit that its series take. At 1 a result is truncated.
    pub limit_share: f64,
}

impl Origin {
    /// Whether `sources` are the same namespaces, even if raw samples begin at another time.
    #[must_use]
    pub fn has_namespaces_of(&self, sources: &[Vec<Source>]) -> bool {
        let role = |source: &Source| (source.namespace, source.from_ms == i64::MIN);
        let mut pairs = self.sources.iter().zip(sources);
        self.sources.len() == sources.len()
            && pairs.all(|(own, other)| own.iter().map(role).eq(other.iter().map(role)))
    }

    /// Includes the origin of earlier steps. In the worst case, they have other series.
    pub fn include(&mut self, earlier: &Self) {
        self.reads_all_raw |= earlier.reads_all_raw;
        self.limit_share += earlier.limit_share;
    }

    /// The last step that stays the same, if samples up to `settled_ms` do.
    #[must_use]
    pub fn stable_until_ms(&self, settled_ms: i64) -> i64 {
        let sources = || self.sources.iter().flatten();
        // Aggregated samples will replace the newest raw ones.
        let raw_from = sources().map(|source| source.from_ms).filter(|ms| *ms > i64::MIN);
        let until_ms = raw_from.fold(settled_ms, i64::min);

        // A step can depend on the windows that follow it.
        let resolution_ms = sources().map(|source| source.resolution_ms).max().unwrap_or(0);
        until_ms.saturating_sub(resolution_ms.saturating_mul(VALID_FOR))
    }
}

/// The number of the last change of settled samples that an owner of data knew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// The core, in one incarnation of its node.
    pub owner: u64,
    pub number: u64,
}

impl Change {
    /// The changes of any age, and those beyond each of [`AGES`].
    #[must_use]
    pub fn by_age(owner: u64, numbers: [u64; AGES.len() + 1]) -> Vec<Self> {
        let owners = (0..).map(|age| owner.wrapping_add(OLDER.wrapping_mul(age)));
        owners.zip(numbers).map(|(owner, number)| Self { owner, number }).collect()
    }

    /// The changes of a node's cores, from their numbers in the order of the cores.
    #[must_use]
    pub fn of_cores(incarnation: u64, numbers: impl IntoIterator<Item = u64>) -> Vec<Self> {
        let owners = (0..).map(|core| incarnation.wrapping_add(core));
        owners.zip(numbers).map(|(owner, number)| Self { owner, number }).collect()
    }
}

/// The last change that each owner had seen when it responded, sorted by owner. A result is valid
/// as long as these stay the same.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes(Vec<Change>);

impl Changes {
    /// Adds the changes from responses. Of several responses of one owner the earliest counts.
    pub fn note(&mut self, of_owners: impl IntoIterator<Item = Change>) {
        for change in of_owners {
            match self.0.binary_search_by_key(&change.owner, |known| known.owner) {
                Ok(at) => self.0[at].number = self.0[at].number.min(change.number),
                Err(at) => self.0.insert(at, change),
            }
        }
    }

    /// Whether the result depends on no owner, so that it cannot change.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn number(&self, owner: u64) -> Option<u64> {
        let at = self.0.binary_search_by_key(&owner, |known| known.owner).ok()?;
        Some(self.0[at].number)
    }

    /// Whether an owner has had a change since `other`.
    fn is_after(&self, other: &Self) -> bool {
        self.0.iter().any(|one| other.number(one.owner).is_some_and(|before| one.number > before))
    }

    /// The greatest age at which a sample may have changed since `earlier`; `None` for any.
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
    /// When it was used last.
    turn: u64,
}

#[derive(Default)]
struct Entries {
    by_key: HashMap<Key, Entry>,
    bytes: u64,
    turn: u64,
}

impl Entries {
    /// The turns of the least recently used results, ascending. Tenants that have less than an
    /// equal part of what is used up, be it bytes or entries, keep theirs.
    fn turns_to_evict(&self, bytes_max: u64) -> Vec<u64> {
        let mut by_tenant = hashbrown::HashMap::<_, (u64, Vec<u64>)>::new();
        for (key, entry) in &self.by_key {
            let (used, turns) = by_tenant.entry(&key.caller.tenants).or_default();
            *used += if self.bytes > bytes_max { entry.bytes } else { 1 };
            turns.push(entry.turn);
        }

        let part = by_tenant.values().map(|(used, _)| used).sum::<u64>() / by_tenant.len() as u64;
        let large = by_tenant.into_values().filter(|(used, _)| *used >= part);
        let mut turns = Vec::from_iter(large.flat_map(|(_, turns)| turns));

        let last = turns.len() / EVICTED_PART;
        turns.select_nth_unstable(last);
        turns.truncate(last + 1);
        turns.sort_unstable();
        turns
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

    /// The default cache of a node with this memory limit. Its largest result does not grow with
    /// it, since a result is copied without a pause.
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

    /// The cached steps from `start_ms` on. They are valid if their owners have had no changes
    /// since.
    #[must_use]
    pub fn find(&self, key: &Key, start_ms: i64) -> Option<Arc<CachedResult>> {
        let mut entries = self.lock();
        entries.turn += 1;
        let turn = entries.turn;
        let is_good =
            |entry: &&mut Entry| (entry.kept.start_ms..=entry.kept.end_ms).contains(&start_ms);
        entries.by_key.get_mut(key).filter(is_good).map(|entry| {
            entry.turn = turn;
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

    /// Removes a result that includes exactly `changes`, to extend it.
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

        entries.turn += 1;
        let entry = Entry { kept: Arc::new(kept), bytes, turn: entries.turn };
        entries.bytes += bytes;
        let before = entries.by_key.insert(key, entry);
        entries.bytes -= before.as_ref().map_or(0, |entry| entry.bytes);

        let mut gone = Vec::from_iter(before);
        while entries.bytes > self.bytes_max || entries.by_key.len() > ENTRIES_MAX {
            let evicted = entries.turns_to_evict(self.bytes_max);
            let Entries { by_key, bytes, .. } = &mut *entries;
            for (_, entry) in
                by_key.extract_if(|_, entry| evicted.binary_search(&entry.turn).is_ok())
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

        // Freeing them takes longer than all else here.
        drop(entries);
    }

    /// Drops all results, and frees their memory in slices.
    pub async fn clear(&self) {
        let gone = {
            let mut entries = self.lock();
            entries.bytes = 0;
            std::mem::take(&mut entries.by_key)
        };

        // In an order that does not depend on the hasher, for the simulator.
        let mut gone = Vec::from_iter(gone.into_values());
        gone.sort_unstable_by_key(|entry| entry.turn);
        let results = gone.into_iter().filter_map(|entry| Arc::into_inner(entry.kept));
        slices::drop_all(results.flat_map(|result| result.series)).await;
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        // Nothing in here panics half-way.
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
    /// The time up to which it is valid if its owners now have these `changes`.
    #[must_use]
    pub fn valid_until(&self, changes: &Changes) -> Option<i64> {
        if *changes == self.changes {
            return Some(self.end_ms);
        }
        let age = changes.age_since(&self.changes)?;
        Some(self.end_ms.min(self.settled_ms.saturating_sub(age.to_ms())))
    }

    /// Adds the steps up to `end_ms` of `later`, and drops those before `start_ms` when they have
    /// become many.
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
            // Another core may have stored a result that begins later than this request.
            self.start_ms = self.start_ms.max(start_ms);
        }
        self.end_ms = end_ms;
    }
}
