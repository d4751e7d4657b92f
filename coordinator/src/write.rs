//! The write path: validate a batch, route it, store it, and respond when it is durable.
//!
//! A standalone node and a cluster take the same path. The core that has the request validates its
//! samples once for all replicas. The [`router`] splits them by the layout, which has one member on
//! a standalone node. [`dispatch`] sends each core its share, and [`inbox`] stores it there. With
//! peers, [`admit`] first applies the series limit, [`quorum`] counts the replicas' responses, and
//! [`resend`] sends the batch again if that is needed. With an aggregator tier, [`tier`] first
//! divides the batch between it and storage. Before all this, the writes of clients enter at
//! [`ingest`] and pass through [`rewrite`] and [`limit`].

mod admit;
mod deltas;
mod dispatch;
mod exemplars;
mod imported;
mod inbox;
mod ingest;
mod known;
mod limit;
mod quorum;
mod resend;
pub mod rewrite;
mod router;
mod tier;

pub use imported::Imported;
pub use inbox::ShareJob;
pub use ingest::{
    BatchForm, Examination, Ingest, IngestRequest, NeedsLabels, Plain, Protocol, Stored, Traffic,
};

use crate::cluster::layout::{Layout, Side};
use crate::cluster::{CLOCKS_DISAGREE, ClusterCell, NO_PLACEMENT, NO_TIER};
use crate::error::CoordinatorError;
use crate::message::{Message, StaleOrdinals};
use crate::relabel::Rules;
use crate::shared::Shared;
use crate::stats::CallStats;
use m3_dbnode::DbNode;
use m3_dbnode::catalog::Catalog;
use m3_dbnode::request::{Destination, Origin, WriteResponse};
use m3_io::mesh::Port;
use m3_io::time::{self, Monotonic};
use m3_io::{Drained, boxed, budget};
use m3_metric::{NamespaceId, Sample, Span, Timestamp, WriteBatch, WriteOutcome};
use m3_shard::SampleValidator;
use rewrite::Rewriter;
use router::{Router, Split};
use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tier::{Naming, RuleCache, TierSplit};

/// The error of a share whose core accepts no more messages.
const STOPPING: &str = "the node is stopping";
/// A sample that arrives within this time of its timestamp is *punctual*. It needs no stamp (an
/// explicit time of writing), since it counts as written at its timestamp.
const PUNCTUAL: Span = Span::from_s(60);

/// The write path of one core.
pub struct Writer {
    pub rewriter: Rewriter,
    node: Rc<DbNode>,
    port: Rc<Port<Message>>,
    shares: Port<ShareJob>,
    shared: Arc<Shared>,
    stats: Rc<RefCell<CallStats>>,
    /// The layout until the node joins a cluster: this node, with all shards.
    standalone: Rc<Layout>,
    cluster: ClusterCell,
    routers: RefCell<BTreeMap<(NamespaceId, Side), Router>>,
    /// Which downsampling rules apply to each series, for dividing writes between storage and the
    /// aggregator tier. Empty without a tier.
    rules: RefCell<RuleCache>,
    /// The nodes that have no series limit, each with the incarnation that has said so.
    unlimited: RefCell<BTreeMap<Arc<str>, u64>>,
}

/// A batch that is split by core.
pub struct Routed {
    split: Split,
    tier: Option<Box<TierSplit>>,
    /// The labels and native histograms that the shares point to.
    buffer: Arc<Vec<u8>>,
}

impl Routed {
    /// Whether two samples in this write have the same series and timestamp, so that one may
    /// overwrite the other. With `has_deltas`, equal values count too, since they must be added up.
    #[must_use]
    pub fn has_conflicts(&self, has_deltas: bool) -> bool {
        self.splits().flat_map(|split| &split.shares).any(|share| share.has_conflicts(has_deltas))
    }

    fn splits(&self) -> impl Iterator<Item = &Split> {
        std::iter::once(&self.split).chain(self.tier.as_ref().map(|tier| &tier.split))
    }

    fn needs_buffer(&self) -> bool {
        self.splits().any(Split::needs_buffer)
    }
}

impl Writer {
    pub(crate) fn new(
        node: Rc<DbNode>,
        port: Rc<Port<Message>>,
        shares: Port<ShareJob>,
        shared: Arc<Shared>,
        cluster: ClusterCell,
        stats: Rc<RefCell<CallStats>>,
    ) -> Self {
        let standalone = Rc::new(Layout::standalone(shared.storage.shards));
        let of_node = budget::Share::Relabeling.of_or_unlimited(shared.storage.memory.limit());
        let outcomes_bytes_max = of_node as usize / port.peers().len();
        let rewriter = Rewriter::new(Arc::clone(&shared.routes.key), outcomes_bytes_max);

        Self {
            rewriter,
            node,
            port,
            shares,
            shared,
            stats,
            standalone,
            cluster,
            routers: RefCell::default(),
            rules: RefCell::default(),
            unlimited: RefCell::default(),
        }
    }

    /// Applies these relabeling rules to the writes of clients from now on.
    pub fn set_relabeling(&self, rules: Rules) {
        self.rewriter.start_over(Some(rules));
        // Routes are cached by a hash of a series' labels that depends on the rules, so the cached
        // routes would never be found again.
        self.clear_routes();
    }

    /// Waits while a write does not fit into memory, if memory may become free before `until`.
    /// Returns true if it waited and the caller should try again, and false if the write must be
    /// rejected.
    pub async fn wait_for_memory(&self, until: Monotonic) -> bool {
        self.node.flusher.update_pending_release();
        self.shared.storage.memory.budget().delay_write(until).await
    }

    /// Stores a batch. `recycle` gets the batch back as soon as it is no longer needed, so that its
    /// memory can be reused while it is still in the CPU caches.
    pub(crate) async fn write(
        self: &Rc<Self>,
        to: Destination,
        mut batch: WriteBatch,
        recycle: impl FnOnce(WriteBatch),
    ) -> WriteResponse {
        let has_one_owner = self.standalone.is_single_core() && self.cluster.get().is_none();
        if !has_one_owner || !batch.fingerprints.is_empty() {
            return self.write_and_learn(to, batch, recycle).await;
        }

        // One core stores all series, so the batch need not be split. And its decoder supplies no
        // label hashes, so nothing would look these series up in the routing cache.
        let rejected = self.validate(to, &mut batch, self.node.now_ns());
        let mut response = self.node.write(to, &batch.samples, &batch.buffer).await;
        recycle(batch);
        self.node.acknowledged(&mut response).await;
        response.counts += rejected;
        response
    }

    /// As [`Self::write`], and also caches where the series are stored, so that
    /// [`Self::route_known`] can route them without their labels next time.
    async fn write_and_learn(
        self: &Rc<Self>,
        to: Destination,
        mut batch: WriteBatch,
        recycle: impl FnOnce(WriteBatch),
    ) -> WriteResponse {
        // Wait for the quorum before reading the time: the heartbeats that make replicas usable
        // also show whether this node's clock is right.
        let quorum = match self.cluster.get() {
            Some(cluster) => Box::pin(self.wait_for_quorum(cluster, to)).await,
            None => Ok(()),
        };
        let Some(now_ns) = self.time_of(to, &batch) else {
            return unavailable(batch, recycle, CLOCKS_DISAGREE);
        };

        self.stamp(to, &mut batch, now_ns);
        let rejected = self.validate(to, &mut batch, now_ns);

        let mut response = match self.cluster.get() {
            Some(cluster) => {
                let response = Box::pin(self.write_or_resend(cluster, to, &mut batch, now_ns));
                let response = response.await;
                recycle(batch);
                response
            }
            None => self.write_once(to, batch, recycle).await,
        };

        match quorum {
            // Without a quorum, this node's clock may be wrong. So report the rejected samples as
            // retryable: a client would drop them after a 400.
            Err(why) if rejected.bad.count > 0 => {
                response.counts.unavailable.add(rejected.bad.count, why.to_string());
            }
            _ => response.counts += rejected,
        }
        response
    }

    /// Routes a batch and sends each core its samples, without retries. `recycle` gets the batch
    /// back as soon as it is no longer needed. If the batch may have to be sent again, it still has
    /// its buffer then.
    async fn write_once(
        self: &Rc<Self>,
        to: Destination,
        mut batch: WriteBatch,
        recycle: impl FnOnce(WriteBatch),
    ) -> WriteResponse {
        let Some(routed) = self.route(to, &mut batch, Naming::Labels) else {
            if self.cluster.get().and_then(|of| of.layout_of(Side::Storage)).is_none() {
                return unavailable(batch, recycle, NO_PLACEMENT);
            }
            // A core learns of a new aggregator tier a moment before it gets the tier's placement.
            let mut response = WriteResponse::default();
            response.counts.retryable.add(batch.samples.len() as u64, NO_TIER);
            recycle(batch);
            return response;
        };
        if !routed.needs_buffer() {
            recycle(batch);
            return self.dispatch(to, routed).await;
        }

        let buffer = Arc::new(std::mem::take(&mut batch.buffer));
        let response = self.dispatch(to, Routed { buffer: Arc::clone(&buffer), ..routed }).await;
        // A slow core of this node may still hold the buffer. Copy it then only if the batch may
        // have to be sent again.
        batch.buffer = match (response.counts.retryable_count(), response.superseded_by) {
            (0, None) => Arc::try_unwrap(buffer).unwrap_or_default(),
            _ => Arc::unwrap_or_clone(buffer),
        };
        recycle(batch);
        response
    }

    /// Whether validation accepts every sample of `batch`, so that no error has to name a series.
    fn accepts_all(&self, to: Destination, batch: &WriteBatch) -> bool {
        let Some(now_ns) = self.time_of(to, batch) else { return false };
        self.validator(to, now_ns).is_none_or(|validator| validator.takes_all(&batch.samples))
    }

    /// Routes a batch that has only hashes of its series' labels (fingerprints), and gives late
    /// samples their write time. `None` if the batch has to be decoded again with its labels, for
    /// example because a series is unknown.
    fn route_known(&self, to: Destination, batch: &mut WriteBatch) -> Option<Routed> {
        self.stamp(to, batch, self.time_of(to, batch)?);
        let mut routed = self.route(to, batch, Naming::Known)?;
        if routed.needs_buffer() {
            routed.buffer = Arc::new(std::mem::take(&mut batch.buffer));
        }
        Some(routed)
    }

    /// Decides which cores get each sample of a batch, and leaves the batch's buffer of labels in
    /// place. `None` while there is no placement, or if the batch has no labels and a replica needs
    /// them.
    fn route(&self, to: Destination, batch: &mut WriteBatch, naming: Naming) -> Option<Routed> {
        if let Some(routing) = self.tier_routing(to) {
            return self.split_with_tier((to, routing), batch, naming);
        }
        let split = self.split((to.namespace, Side::Storage), batch, naming)?;
        Some(Routed { split, tier: None, buffer: Arc::default() })
    }

    /// Splits a batch among the cores of the storage nodes or of the aggregator tier, as `side`
    /// says. `None` while those nodes have no placement, or if the batch has no labels and a
    /// replica needs them.
    fn split(
        &self,
        (namespace, side): (NamespaceId, Side),
        batch: &WriteBatch,
        naming: Naming,
    ) -> Option<Split> {
        let mut router = self.router(namespace, side)?;
        let is_usable = |id| self.cluster.get().is_none_or(|cluster| cluster.is_usable(id));
        let usable = router.layout().members.iter().map(|one| is_usable(&one.id)).collect();
        match naming {
            Naming::Known => router.split_known(batch, usable),
            Naming::Labels => Some(router.split(batch, usable)),
        }
    }

    /// The router for the storage nodes or the aggregator tier, as `side` says, updated to their
    /// current placement. `None` while they have no placement.
    fn router(&self, namespace: NamespaceId, side: Side) -> Option<RefMut<'_, Router>> {
        let layout = match self.cluster.get() {
            Some(cluster) => cluster.layout_of(side)?,
            None => Rc::clone(&self.standalone),
        };

        let mut router = RefMut::map(self.routers.borrow_mut(), |routers| {
            routers.entry((namespace, side)).or_insert_with(|| {
                let routes = Arc::clone(&self.shared.routes);
                Router::new(namespace, Rc::clone(&layout), self.shared.labels, routes)
            })
        });
        router.adopt(&layout);
        if let Some(growth) = router.due_growth() {
            m3_io::spawn(growth.run());
        }
        Some(router)
    }

    /// The current time, for validating a batch and as its write time. If the nodes' clocks form
    /// two equally large groups that disagree, it is the time of the group from which all samples
    /// are less than [`PUNCTUAL`] away. `None` if neither group fits.
    fn time_of(&self, to: Destination, batch: &WriteBatch) -> Option<i64> {
        let time = self.node.cluster_time();
        let Some(tie_ns) = time.tie_ns().filter(|_| to.origin != Origin::Windows) else {
            return Some(time.now_ns());
        };
        let is_near = |sample: &Sample, now_ns: i64| {
            sample.timestamp.0.abs_diff(now_ns) < PUNCTUAL.0.unsigned_abs()
        };
        let samples = batch.samples.as_slice();
        tie_ns.into_iter().find(|now_ns| samples.iter().all(|sample| is_near(sample, *now_ns)))
    }

    /// Gives late samples the current time as their write time (stamp), so that on every replica
    /// they replace earlier writes with the same timestamp (decision 0031). Downsampled values are
    /// always stamped, since they may be recomputed. A standalone node needs no stamps: there the
    /// last write to arrive wins.
    fn stamp(&self, to: Destination, batch: &mut WriteBatch, now_ns: i64) {
        let Some(cluster) = self.cluster.get() else { return };

        // Also give a write time to samples from before the latest start of any node. Without one,
        // the node that has restarted would ask for them to be sent again.
        let since_start = time::now().since(cluster.last_start.get());
        let age_ns = PUNCTUAL.0.min(since_start.as_nanos() as i64);
        let last_ns = if to.origin == Origin::Windows { i64::MAX } else { now_ns - age_ns };
        batch.samples.stamp(Timestamp(last_ns), Timestamp(now_ns).to_ms().max(1));
    }

    /// The rules for the samples of a write; `None` if all are accepted.
    fn validator(&self, to: Destination, now_ns: i64) -> Option<SampleValidator> {
        // Aggregated values are stored however old they are.
        if to.origin == Origin::Windows {
            return None;
        }
        let catalog = self.node.catalog();
        let namespace = catalog.namespaces.iter().find(|known| known.id == to.namespace)?;
        let is_aggregate_only = to.origin == Origin::AggregateOnly;
        let mut options = catalog.write_options(namespace);
        if let Some(extent) = catalog.extents.get(&to.namespace) {
            options.retention = options.retention.min(Span(now_ns.saturating_sub(extent.cutoff())));
        }
        Some(SampleValidator { options, now_ns, is_aggregate_only })
    }

    /// Removes the samples that the namespace rejects from a batch, and counts them.
    fn validate(&self, to: Destination, batch: &mut WriteBatch, now_ns: i64) -> WriteOutcome {
        let Some(validator) = self.validator(to, now_ns) else { return WriteOutcome::default() };
        let result = validator.validate(batch);
        if result.rejected.bad.count > 0 {
            self.node.note_rejected(to.namespace, &result);
        }
        result.rejected
    }

    /// Adapts the write path to a new `catalog`: takes over changed tenant limits, and frees the
    /// routes of namespaces that are no longer stored. A namespace that is hidden but still stored
    /// keeps its router: the router tracks the writes in progress, which an eviction of series must
    /// wait for.
    pub(crate) fn adopt_catalog(&self, catalog: &Catalog) {
        let before = self.node.catalog();
        if before.tenants != catalog.tenants {
            self.shared.tenants.note_new_limits(catalog.tenants.as_deref());
        }
        if !before.tenants.iter().map(|of| &of.label).eq(catalog.tenants.iter().map(|of| &of.label))
        {
            // The routing cache records each series' tenant, which depends on the tenant label.
            self.clear_routes();
        }

        let stored = catalog.storage();
        let exists = |id: &NamespaceId| stored.iter().any(|(one, _)| one == id);
        self.shared
            .routes
            .clear(|of| !exists(&of.namespace) || of.is_tier && catalog.tier.is_none());

        // Keep the router of a deleted aggregator tier: writes in progress may still use the series
        // numbers (ordinals) that it tracks.
        self.routers.borrow_mut().retain(|(id, _), _| exists(id));
        if catalog.tier.is_none() {
            self.rules.borrow_mut().clear();
        }
    }

    /// Clears the cache of where each series is stored, because routing a request panicked and may
    /// have left it inconsistent.
    pub fn forget_routes(&self) {
        self.rewriter.start_over(None);
        self.clear_routes();
    }

    fn clear_routes(&self) {
        self.shared.routes.clear(|_| true);
        self.rules.borrow_mut().clear();
    }

    /// Forgets the ordinals of the core that `request` names: its own numbers for its series, which
    /// writes send in place of labels. Once all returned futures have resolved, no write that this
    /// coordinator has routed uses the old ordinals any more.
    pub(crate) fn forget_ordinals(&self, request: &StaleOrdinals) -> Vec<Drained> {
        let StaleOrdinals { peer, core, namespace } = request;
        let mut routers = self.routers.borrow_mut();
        let forget = |(_, router): (_, &mut Router)| {
            let Some((node, round)) = peer else {
                self.rules.borrow_mut().clear();
                return router.forget(router.layout().local_slot(*core), None);
            };
            router.forget(router.layout().slot(node, *core), Some(*round))
        };

        let sides = (*namespace, Side::Storage)..=(*namespace, Side::Tier);
        routers.range_mut(sides).flat_map(forget).collect()
    }

    /// Has all cores of all nodes forget this core's ordinals in a namespace: its own numbers for
    /// its series, which writes send in place of labels, and which an eviction invalidates.
    #[boxed]
    pub async fn invalidate_ordinals(
        &self,
        namespace: NamespaceId,
    ) -> Result<(), CoordinatorError> {
        let part = self.node.store().namespace(namespace).map_or(0.0, |store| store.evicted_part());
        self.shared.routes.note_eviction(namespace, self.port.core(), part);

        let request = StaleOrdinals { peer: None, core: self.port.core(), namespace };
        self.port.call_all(|reply| Message::ForgetOrdinals(request.clone(), reply)).await?;
        if let Some(cluster) = self.cluster.get() {
            cluster.void_ordinals(namespace).await;
        }
        Ok(())
    }
}

/// The response for a batch that cannot be stored now.
fn unavailable(batch: WriteBatch, recycle: impl FnOnce(WriteBatch), why: &str) -> WriteResponse {
    let mut response = WriteResponse::default();
    response.counts.unavailable.add(batch.samples.len() as u64, why);
    recycle(batch);
    response
}
