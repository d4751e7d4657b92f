//! The state that all storage components of a core share.

use super::batches::Batches;
use crate::catalog::Catalog;
use crate::changes::ChangedSeries;
use crate::cluster_time::PeerClocks;
use crate::error::FetchError;
use crate::replica::Period;
use crate::replica::cache::DigestCache;
use crate::retention::{Class, Cutoffs};
use crate::shared::Shared;
use m3_bucket::store::ObjectStore;
use m3_io::panics::abort_on_panic_future;
use m3_io::time::Monotonic;
use m3_io::{CoreId, Notify, Semaphore};
use m3_metric::{NamespaceId, Sample, Span};
use m3_shard::commitlog::{CommitLog, LogRejection};
use m3_shard::tombstones::{Deletion, Tombstone};
use m3_shard::{CoreStore, NamespaceStore};
use std::cell::{Cell, OnceCell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

/// A core's store, commit log, catalog and clock, and the caches that a change of samples
/// invalidates.
pub(super) struct CoreState {
    pub(super) core: CoreId,
    pub(super) store: RefCell<CoreStore>,
    pub(super) log: CommitLog,
    pub(super) catalog: RefCell<Arc<Catalog>>,
    pub(super) shared: Arc<Shared>,
    /// Set at the start if the node has a bucket.
    pub(super) objects: OnceCell<Rc<ObjectStore>>,
    pub(super) batches: Batches,
    pub(super) digests: RefCell<DigestCache>,
    /// On a replica, a deletion holds this from before it writes its tombstone until the deleted
    /// samples have been removed from memory.
    pub(super) erasing: Semaphore,
    /// The warning that every read returns while the node has lost samples of unknown series and
    /// times.
    pub(super) loss_warning: RefCell<Option<String>>,
    pub(super) peer_clocks: RefCell<PeerClocks>,
    /// When the core last warned that the clock is behind.
    pub(super) lag_warned_at: Cell<Option<Monotonic>>,
    /// A write panicked halfway: nothing may be read or written any more, and the node exits.
    pub(super) is_poisoned: Cell<bool>,
    /// Whether the commit log is being replayed, so that writes are deferred. `replayed` is
    /// notified at the end of the replay.
    pub(super) replaying: Cell<bool>,
    pub(super) replayed: Notify,
}

impl CoreState {
    pub(super) fn new(
        store: CoreStore,
        log: CommitLog,
        catalog: Arc<Catalog>,
        shared: Arc<Shared>,
    ) -> Self {
        Self {
            core: store.core(),
            store: RefCell::new(store),
            log,
            catalog: RefCell::new(catalog),
            batches: Batches::new(shared.memory.limit(), shared.shards.core_count),
            shared,
            objects: OnceCell::new(),
            digests: RefCell::default(),
            erasing: Semaphore::new(1),
            loss_warning: RefCell::default(),
            peer_clocks: RefCell::default(),
            lag_warned_at: Cell::default(),
            is_poisoned: Cell::new(false),
            replaying: Cell::new(false),
            replayed: Notify::new(),
        }
    }

    pub(super) fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog.borrow())
    }

    /// Waits until the commit log has acknowledged all earlier appends.
    pub(super) async fn synced(&self) -> Result<(), LogRejection> {
        abort_on_panic_future(pin!(self.log.acknowledged())).await
    }

    /// Invalidates cached query results.
    pub(super) fn note_change(&self) {
        self.note_change_of(None);
    }

    /// Invalidates the cached query results that may include `series`. With `None`, invalidates
    /// all.
    pub(super) fn note_change_of(&self, series: Option<&ChangedSeries>) {
        self.shared.series_changes.note(series, self.cluster_time().latest_ns());
        self.shared.changes.set(self.core, self.last_change() + 1);
    }

    pub(super) fn last_change(&self) -> u64 {
        self.shared.changes.get(self.core)
    }

    /// Fails once a write has panicked and left the store inconsistent.
    pub(super) fn check_usable(&self) -> Result<(), FetchError> {
        if self.is_poisoned.get() { Err(FetchError::Exiting) } else { Ok(()) }
    }

    pub(super) fn namespaces(&self) -> Vec<NamespaceId> {
        self.store.borrow().namespaces().map(NamespaceStore::id).collect()
    }

    pub(super) fn with<T>(
        &self,
        namespace: NamespaceId,
        work: impl FnOnce(&mut NamespaceStore) -> T,
    ) -> Option<T> {
        self.store.borrow_mut().namespace_mut(namespace).map(work)
    }

    /// The oldest timestamp that a namespace still serves. Earlier samples are past retention.
    pub(super) fn kept_from(&self, namespace: NamespaceId) -> i64 {
        let store = self.store.borrow();
        store.namespace(namespace).map_or(i64::MIN, |store| store.kept_from(self.now_ns()))
    }

    /// Whether the namespace `aggregated` has samples in every block from the start of the
    /// retention of the namespace `raw` until `until_ms`.
    pub(super) fn is_downsampled(
        &self,
        raw: NamespaceId,
        aggregated: NamespaceId,
        until_ms: i64,
    ) -> bool {
        // Use the namespace's own retention. Storage may keep older blocks for a tenant with a
        // longer retention.
        let cutoffs = self.cutoffs(raw, i64::MIN);
        let own_ns = cutoffs.map_or(i64::MIN, |cutoffs| cutoffs.of_class(Class::Namespace));
        let kept_from = self.kept_from(raw).max(own_ns);

        self.store.borrow().namespace(aggregated).is_some_and(|aggregated| {
            // Begin one block early: only a sample in that block shows that downsampling began
            // before the start of the retention, and not partway through its first block. End one
            // block early too, since the newest block may have no samples yet.
            let block = aggregated.options().block.0;
            let until = Span::from_ms(until_ms).0.saturating_sub(block);
            aggregated.has_all_blocks(kept_from.saturating_sub(block), until)
        })
    }

    /// The cutoffs of the retention rules in a namespace: for each series, the time before which
    /// its samples are hidden. `None` if the rules hide no sample at or after `from_ns`.
    pub(super) fn cutoffs(&self, namespace: NamespaceId, from_ns: i64) -> Option<Cutoffs> {
        self.catalog.borrow().cutoffs(namespace, from_ns, || self.now_ns())
    }

    /// The retention cutoffs for comparing `period` between replicas, rounded down to whole blocks.
    /// Earlier samples are not compared, since replicas free them at different times. `None` if
    /// nothing in the period is hidden.
    pub(super) fn cutoffs_by_blocks(&self, period: Period) -> Option<Cutoffs> {
        let cutoffs = self.cutoffs(period.namespace, period.first_ns)?;
        let cutoffs = cutoffs.by_blocks(self.catalog.borrow().unaggregated().options.block);
        (period.first_ns < cutoffs.latest()).then_some(cutoffs)
    }

    /// Splits the time range `period` of a file into the namespace's blocks.
    pub(super) fn blocks_of(&self, period: Period) -> Vec<Period> {
        let store = self.store.borrow();
        let Some(store) = store.namespace(period.namespace) else { return vec![period] };
        let blocks = store.blocks_of((period.first_ns, period.last_ns));
        blocks.map(|(first_ns, last_ns)| Period { first_ns, last_ns, ..period }).collect()
    }

    /// The blocks that have had samples in memory since startup.
    pub(super) fn blocks_in_memory(&self) -> Vec<Period> {
        let store = self.store.borrow();
        let all = store.namespaces().flat_map(|store| {
            let namespace = store.id();
            let period = move |(first_ns, last_ns)| Period { namespace, first_ns, last_ns };
            store.active_blocks().map(period)
        });
        all.collect()
    }

    /// Drops the cached digests of the blocks that `samples` fall into.
    #[cold]
    pub(super) fn invalidate_digests(&self, namespace: NamespaceId, samples: &[Sample]) {
        let written = Period::of_samples(namespace, samples);
        // Downsampling rules may send the samples to the hidden namespace of downsampling inputs
        // instead.
        let inputs = self.catalog.borrow().downsampling.inputs.unwrap_or(namespace);
        let written = [written, Period { namespace: inputs, ..written }];
        self.digests.borrow_mut().forget(|block| block.touches(&written));
    }

    /// The tombstones of a namespace; none if there is no such namespace.
    pub(super) fn tombstones(&self, namespace: NamespaceId) -> Arc<Vec<Tombstone>> {
        let store = self.store.borrow();
        let store = store.namespace(namespace);
        store.map_or_else(Arc::default, |store| Arc::clone(store.volumes().tombstones().each()))
    }

    /// The cluster-wide deletions that overlap `range_ns` in a namespace.
    pub(super) fn deletions(&self, namespace: NamespaceId, range_ns: (i64, i64)) -> Vec<Deletion> {
        let all = self.tombstones(namespace);
        all.iter()
            .filter(|one| one.cover().overlaps(range_ns))
            .filter_map(|one| Deletion::of(namespace, one))
            .collect()
    }
}
