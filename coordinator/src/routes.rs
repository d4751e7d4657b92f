//! The current table of routes of each namespace and side, for all cores of a node.
//!
//! A core takes a table for one request at a time, so an idle core keeps no replaced table alive.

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

/// A table starts over at this many entries for each core of the node. On a coordinator nothing
/// else frees those of series that have ended.
const ENTRIES_PER_CORE_MAX: usize = 16 << 20;
/// The number of rejected series at which a table starts over, if they are most of its entries. A
/// client that is over the series limit may send new ones without end.
pub(crate) const REJECTED_MAX: usize = 1 << 18;
/// The memory of the entry of a series beyond the limits of its tenant.
pub(crate) const REJECTED_BYTES: u64 = 64;
/// A table starts over when the series of more than this part of its entries were evicted. That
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
    /// How often each core of this node has evicted series of a namespace.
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

    /// Has a large table start over if `memory` has no room for its copy. After a burst most of its
    /// series have ended, and on a coordinator nothing else would free them.
    #[must_use]
    pub fn within(self, memory: Arc<Memory>) -> Self {
        Self { memory: Some(memory), ..self }
    }

    /// The current table, for a layout with `width` replicas. It may be narrower until its copy.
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
                // Another core may have been faster.
                self.tables.load().get(&id).cloned().unwrap_or(new)
            }
        }
    }

    fn must_start_over(&self, table: &RouteTable) -> bool {
        table.len() >= self.entries_max
            || table.rejected() > REJECTED_MAX.max(table.len() * table.width() / 2)
    }

    /// Replaces a table by a larger copy without yielding; `None` as in [`RouteTable::begin_copy`],
    /// and if it starts over instead.
    ///
    /// A large table needs this only if single requests fill it before [`Self::due_growth`] is
    /// called. The work is then proportional to those requests.
    pub(crate) fn grow(
        self: &Arc<Self>,
        id: TableId,
        table: &Arc<RouteTable>,
        width: usize,
    ) -> Option<Arc<RouteTable>> {
        Some(slices::complete(self.claim(id, table, width)?.copy()))
    }

    /// Claims the copy of a large table that is nearly full or too narrow.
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

    /// The memory of the entries of series beyond the limits of their tenants.
    #[must_use]
    pub fn rejected_bytes(&self) -> u64 {
        self.tables.load().values().map(|table| table.beyond_limits() * REJECTED_BYTES).sum()
    }

    /// The current round of a core of this node.
    pub(crate) fn round(&self, namespace: NamespaceId, core: CoreId) -> u64 {
        self.rounds.load().get(&(namespace, core)).copied().unwrap_or(0)
    }

    /// Begins the next round of a core of this node, which has evicted `part` of its series. A
    /// router uses the ordinals of the old round until it is told to forget them.
    pub(crate) fn note_eviction(&self, namespace: NamespaceId, core: CoreId, part: f64) {
        self.rounds.rcu(|rounds| {
            let mut rounds = BTreeMap::clone(rounds);
            *rounds.entry((namespace, core)).or_default() += 1;
            rounds
        });

        // Series are spread by hash, so those of other nodes end at the same rate.
        for (id, table) in self.tables.load().iter().filter(|(id, _)| id.namespace == namespace) {
            table.add_evicted(part / f64::from(self.cores));
            if id.is_single_core || table.evicted_part() > EVICTED_PART_MAX {
                self.clear(|of| of == *id);
            }
        }
    }

    /// Makes `new` the current table, if `old` still is.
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

    /// Frees the tables for which `is_cleared` holds. Ordinals that are reported for writes in
    /// progress are not learned, since the next table is of another generation.
    pub(crate) fn clear(&self, is_cleared: impl Fn(TableId) -> bool) {
        self.tables.rcu(|tables| {
            let mut tables = BTreeMap::clone(tables);
            tables.retain(|id, _| !is_cleared(*id));
            tables
        });
    }
}
