//! Holds the current route table of each namespace and side, for all cores of a node. A route table
//! maps a series' fingerprint to its ordinals on the cores that store it.
//!
//! A core holds a table only for the length of one request, so an idle core does not keep a
//! replaced table in memory.

mod growth;
mod table;

pub(crate) use growth::Growth;
pub(crate) use table::{NONE, REJECTED, RouteTable, Tag};

use arc_swap::ArcSwap;
use m3_dbnode::memory::Memory;
use m3_io::CoreId;
use m3_metric::{FingerprintKey, NamespaceId, slices};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use table::PLACES_MAX;

/// A table is cleared when it has this many entries for each core of the node. On a node that
/// stores no series, nothing else frees the entries of series that have ended.
const ENTRIES_PER_CORE_MAX: usize = 16 << 20;
/// A table is cleared when it has more rejected series than this, and they are most of its entries.
/// A client that is over the series limit may send new series without end.
pub(crate) const REJECTED_MAX: usize = 1 << 18;
/// The bytes counted for the entry of a series that its tenant's limits have rejected.
pub(crate) const REJECTED_BYTES: u64 = 64;
/// A table is cleared when more than this fraction of its entries belong to evicted series. That
/// frees the entries of series that have ended.
const EVICTED_PART_MAX: f64 = 0.5;
/// A table of at most this many entries is copied without yielding, in about a millisecond.
const COPIED_AT_ONCE_MAX: usize = 1 << 14;

/// Which series a table is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TableId {
    pub namespace: NamespaceId,
    /// Whether the routes lead to aggregators instead of storage nodes.
    pub is_tier: bool,
    /// Whether the layout is that of a single core, whose router does not hash the ids of series.
    pub is_single_core: bool,
}

/// What the cores of a node have learned about the series that clients send.
pub struct Routes {
    /// The key of all fingerprints on the node.
    pub key: Arc<FingerprintKey>,
    tables: ArcSwap<BTreeMap<TableId, Arc<RouteTable>>>,
    last_generation: AtomicU64,
    /// For each namespace and core of this node, its *round*: how often the core has evicted
    /// series. An eviction makes the core's ordinals invalid.
    rounds: ArcSwap<BTreeMap<(NamespaceId, CoreId), u64>>,
    cores: u16,
    entries_max: usize,
    memory: Option<Arc<Memory>>,
}

impl fmt::Debug for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Routes").finish_non_exhaustive()
    }
}

impl Routes {
    #[must_use]
    pub fn new(cores: u16) -> Self {
        Self {
            key: Arc::new(FingerprintKey::random()),
            tables: ArcSwap::default(),
            last_generation: AtomicU64::new(0),
            rounds: ArcSwap::default(),
            cores,
            entries_max: (usize::from(cores) * ENTRIES_PER_CORE_MAX).min(PLACES_MAX / 4 * 3),
            memory: None,
        }
    }

    /// Makes the route tables, which cache where each series is stored, respect the `memory` limit:
    /// a large table is cleared instead of growing if there is no room for its copy. After a burst,
    /// most of its series have ended anyway, and on a node that stores no series nothing else would
    /// free them.
    #[must_use]
    pub fn within(self, memory: Arc<Memory>) -> Self {
        Self { memory: Some(memory), ..self }
    }

    /// The current route table for `id`, with room for `width` replicas of each series. A large
    /// table may have room for fewer replicas until its wider copy is finished.
    pub(crate) fn table(self: &Arc<Self>, id: TableId, width: usize) -> Arc<RouteTable> {
        let current = self.tables.load().get(&id).cloned();
        match current {
            Some(table) if !self.must_start_over(&table) => {
                if table.width() >= width || table.len() > COPIED_AT_ONCE_MAX {
                    return table;
                }
                self.grow(id, &table, width).unwrap_or(table)
            }
            old => {
                let generation = self.last_generation.fetch_add(1, Ordering::Relaxed) + 1;
                let new = Arc::new(RouteTable::new(generation, width.max(1)));
                self.replace(id, old.as_ref(), &new);
                // Another core may have installed its own new table first.
                self.tables.load().get(&id).cloned().unwrap_or(new)
            }
        }
    }

    fn must_start_over(&self, table: &RouteTable) -> bool {
        table.len() >= self.entries_max
            || table.rejected() > REJECTED_MAX.max(table.len() * table.width() / 2)
    }

    /// Replaces `table` by a larger copy, without yielding. `None` if another core is copying it,
    /// if it cannot grow, or if it was cleared for lack of memory.
    ///
    /// A large table is normally copied in the background. It gets here only if single requests
    /// fill it before [`Self::due_growth`] is called, and the work is then proportional to those
    /// requests.
    pub(crate) fn grow(
        self: &Arc<Self>,
        id: TableId,
        table: &Arc<RouteTable>,
        width: usize,
    ) -> Option<Arc<RouteTable>> {
        Some(slices::complete(self.claim(id, table, width)?.copy()))
    }

    /// If the table is large, and nearly full or too narrow for `width` replicas, reserves the job
    /// of copying it. The caller must run the returned job.
    pub(crate) fn due_growth(self: &Arc<Self>, id: TableId, width: usize) -> Option<Growth> {
        let tables = self.tables.load();
        let table = tables.get(&id).filter(|table| table.len() > COPIED_AT_ONCE_MAX)?;
        let is_due = table.is_nearly_full() || table.width() < width;
        is_due.then(|| self.claim(id, table, width)).flatten()
    }

    fn claim(
        self: &Arc<Self>,
        id: TableId,
        table: &Arc<RouteTable>,
        width: usize,
    ) -> Option<Growth> {
        let size = table.begin_copy(width)?;
        let lacks_room = |memory: &Arc<Memory>| !memory.has_room_after_flushes(size.bytes());
        if table.len() > COPIED_AT_ONCE_MAX && self.memory.as_ref().is_some_and(lacks_room) {
            self.clear(|of| of == id);
            return None;
        }
        Some(Growth { routes: Arc::clone(self), id, table: Arc::clone(table), size })
    }

    /// The bytes that the route tables use for series which their tenants' series limits have
    /// rejected.
    #[must_use]
    pub fn rejected_bytes(&self) -> u64 {
        self.tables.load().values().map(|table| table.beyond_limits() * REJECTED_BYTES).sum()
    }

    /// How often a local `core` has evicted series of `namespace` from memory. This count is called
    /// the core's round.
    pub(crate) fn round(&self, namespace: NamespaceId, core: CoreId) -> u64 {
        self.rounds.load().get(&(namespace, core)).copied().unwrap_or(0)
    }

    /// Counts that a local `core` has evicted the fraction `part` of its series from memory, which
    /// invalidates its ordinals (its own numbers for its series). Routers keep using the old
    /// ordinals until they are told to forget them.
    pub(crate) fn note_eviction(&self, namespace: NamespaceId, core: CoreId, part: f64) {
        self.rounds.rcu(|rounds| {
            let mut rounds = BTreeMap::clone(rounds);
            *rounds.entry((namespace, core)).or_default() += 1;
            rounds
        });

        // Only local evictions are counted. Series are spread by hash, so the series of other nodes
        // are assumed to end at the same rate.
        for (id, table) in self.tables.load().iter().filter(|(id, _)| id.namespace == namespace) {
            table.add_evicted(part / f64::from(self.cores));
            if id.is_single_core || table.evicted_part() > EVICTED_PART_MAX {
                self.clear(|of| of == *id);
            }
        }
    }

    /// Makes `new` the current table, unless another core has replaced `old` already.
    fn replace(&self, id: TableId, old: Option<&Arc<RouteTable>>, new: &Arc<RouteTable>) {
        debug_assert!(
            old.is_none_or(|old| old.generation <= new.generation),
            "a table is never replaced by one of an earlier generation"
        );
        self.tables.rcu(|tables| {
            let mut tables = BTreeMap::clone(tables);
            if tables.get(&id).map(Arc::as_ptr) == old.map(Arc::as_ptr) {
                tables.insert(id, Arc::clone(new));
            }
            tables
        });
    }

    /// Frees the route tables for which `is_cleared` returns true. Their successors get a new
    /// generation number, so the ordinals (a core's numbers for its series) that writes in progress
    /// still report are ignored.
    pub(crate) fn clear(&self, is_cleared: impl Fn(TableId) -> bool) {
        self.tables.rcu(|tables| {
            let mut tables = BTreeMap::clone(tables);
            tables.retain(|id, _| !is_cleared(*id));
            tables
        });
    }
}
