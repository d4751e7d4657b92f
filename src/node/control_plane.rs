//! The KV store and the state derived from it, on core 0, which sends changes to all other cores.
//!
//! A standalone node keeps all documents in its local store. In a cluster, the documents that
//! concern every node are in etcd, and [`cluster_store`] copies them into the local store. The
//! node's own documents are only in the local store.

mod carbon;
mod cluster_store;
mod deleted;
mod deletions;
mod documents;
mod error;
mod follow;
pub(super) mod forwarded;
pub(super) mod founding;
mod ha;
mod inputs;
mod loss;
mod membership;
pub(crate) mod misread;
pub(super) mod offline;
mod publish;
mod retention;
mod retention_changes;
mod retention_rules;
mod rules;
mod size_cutoffs;
pub(crate) mod tenants;

use cluster_store::{ClusterStore, decode_numbers, numbers_of};
use deletions::DeletionLog;
use documents::DocumentWriter;
pub(super) use error::ControlError;
use m3_cluster::admin::{Admin, AdminReply, AdminRequest, AdminRoute, TierSwitch};
use m3_cluster::kv::file::FileKv;
use m3_cluster::rules::{CompiledRules, CurrentRules};
use m3_cluster::{Error, Kv, NamespaceMetadata, QueryLimits, Registry, Scope};
use m3_config::Config;
use m3_coordinator::metadata::Families;
use m3_coordinator::usage::{Usage, Uses};
use m3_dbnode::DbNode;
use m3_dbnode::catalog::{AggregatorInputs, Catalog, NUMBERS_KEY, NamespaceNumbers};
use m3_dbnode::cluster_time::ClusterTime;
use m3_dbnode::downsample::WindowProgress;
use m3_dbnode::grace_period::GracePeriods;
use m3_ha::arbiter::Arbiter;
use m3_io::mesh::Port;
use m3_io::time::Monotonic;
use m3_io::{Permit, Semaphore, failpoint, file, panics, time};
use m3_metric::murmur3::murmur3_32;
use m3_metric::{NamespaceId, Span};
use m3_shard::Extent;
use m3_shard::volumes::{self, BLOCKS_DIR};
use m3_state::message::NodeMessage;
use m3_state::shared::Shared;
use membership::Membership;
use retention::Retention;
use retention_changes::RetentionChanges;
use retention_rules::RetentionRules;
use rules::Configured;
pub(super) use size_cutoffs::SizeCutoffs;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tenants::TenantsFile;

/// The key of the downsampling progress.
const WRITTEN_KEY: &str = "_m3ring/windows-written";
/// The key of the metric metadata.
const FAMILIES_KEY: &str = "_m3ring/metric-metadata";
/// The key of the metric usage.
const USAGE_KEY: &str = "_m3ring/metric-usage";
/// The key of the grace periods: for how long data have been hidden.
const GRACE_KEY: &str = "_m3ring/holds";
/// The grace periods and the total uptime are saved this many times per `blocks.freeAfter` (every 5
/// minutes for one day), but at an interval between `GRACE_SAVED_EVERY_MIN_MS` and
/// `GRACE_SAVED_EVERY_MAX_MS`. A crash loses the uptime since the last save.
const GRACE_SAVES: u64 = 288;
const GRACE_SAVED_EVERY_MIN_MS: u64 = 10_000;
const GRACE_SAVED_EVERY_MAX_MS: u64 = 300_000;
/// How long the startup waits for etcd. After that the node starts with its local copy.
const ETCD_STARTUP_WAIT: Duration = Duration::from_secs(1);

/// A node's KV store and the state derived from it.
pub(super) struct ControlPlane {
    kv: FileKv,
    /// The documents that all nodes share; `None` on a standalone node.
    cluster_store: Option<ClusterStore>,
    pub(super) admin: Admin,
    /// Decides the elections of HA pairs; `None` if they are off.
    pub(super) arbiter: Option<Box<Arbiter>>,
    blocks_dir: PathBuf,
    numbers: RefCell<NamespaceNumbers>,
    registered: RefCell<Vec<NamespaceMetadata>>,
    documents: DocumentWriter,
    /// The time range that each namespace's samples cover, which all cores share.
    extents: RefCell<BTreeMap<NamespaceId, Arc<Extent>>>,
    /// For how long deleted and expired data has been hidden. `grace_saved_ms` is the uptime at
    /// which this was last saved.
    grace_periods: RefCell<GracePeriods>,
    grace_saved_ms: Cell<u64>,
    /// How long hidden data stay on disk.
    free_after: Duration,
    retention: Retention,
    retention_rules: Box<RetentionRules>,
    retention_changes: Box<RetentionChanges>,
    size_cutoffs: RefCell<SizeCutoffs>,
    configured: Box<Configured>,
    tenants: Box<TenantsFile>,
    /// The rules in the KV.
    rules: RefCell<CurrentRules>,
    query_limits: Cell<QueryLimits>,
    /// The last switch to or from an aggregator tier.
    switch: RefCell<Option<TierSwitch>>,
    /// How long the raw samples for downsampling are kept, and since when; `None` unless this node
    /// is an aggregator.
    inputs: Cell<Option<AggregatorInputs>>,
    /// When this process last adopted new rules; `None` while it still has the rules that it
    /// started with.
    rules_adopted_at: Cell<Option<Monotonic>>,
    /// The storage of core 0, which knows the other nodes' clocks. Set at the end of the startup.
    node: Option<Rc<DbNode>>,
    /// The downsampling progress.
    written: RefCell<WindowProgress>,
    /// Metric metadata.
    pub(super) families: RefCell<Families>,
    /// Whether a write of the metadata to the KV is scheduled.
    is_families_save_scheduled: Cell<bool>,
    /// Which metrics queries read.
    usage: RefCell<Usage>,
    /// Whether the usage has changed since it was saved.
    is_usage_new: Cell<bool>,
    /// Whether the KV may have changes that are not yet applied to the namespace numbers, the
    /// catalog and the cores.
    is_behind: Cell<bool>,
    /// Admits one admin request at a time, so that each sees the effects of the one before it.
    turn: Semaphore,
}

impl ControlPlane {
    /// Opens the KV of the data directory and loads the namespaces. `is_new` says whether no node
    /// has used the directory before.
    pub(super) async fn open(shared: &Shared, is_new: bool) -> Result<Self, ControlError> {
        let config = &shared.settings.config;
        let path = config.data_dir.join("kv").join("store.kv");
        let is_there = file::exists(&path).await;
        let kv = FileKv::open(path).await?;
        let cluster_store = if config.discovery.is_cluster() {
            let is_new = is_new && is_there.as_ref().is_ok_and(|is_there| !is_there);
            Some(Box::pin(ClusterStore::enter(shared, &kv, is_new)).await?)
        } else {
            Membership::check_standalone(&kv).await?;
            None
        };

        if cluster_store.is_none() && is_there.is_ok_and(|is_there| !is_there) {
            let blocks_dir = config.data_dir.join(BLOCKS_DIR);
            if is_new && file::exists(&blocks_dir).await.is_ok_and(|is_there| !is_there) {
                SizeCutoffs::store_first_limit(&kv, config).await?;
            }
            documents::restore(&kv, &blocks_dir).await?;
        }

        let arbiter = ha::open(config, cluster_store.as_ref()).await?;
        let control_plane = Self { arbiter, ..Self::load(config, kv, cluster_store).await? };

        if let Some(cluster_store) = &control_plane.cluster_store {
            let checked = async {
                cluster_store.find_identity().await?;
                cluster_store.published_checkpoint().await
            };

            // An etcd without a cluster id is no error, since its contents may yet be restored. An
            // etcd with the id of another cluster is an error: that cluster's samples must not mix
            // with this node's.
            match time::timeout(ETCD_STARTUP_WAIT, checked).await {
                Ok(Err(error @ Error::OtherCluster { found: Some(_), .. })) => {
                    return Err(error.into());
                }
                Ok(Ok(seen)) => control_plane.check_checkpoint(seen, "etcd", None).await?,
                _ => {}
            }
            control_plane.adopt_at_startup(cluster_store, ETCD_STARTUP_WAIT).await;
        }
        Ok(control_plane)
    }

    async fn load(
        config: &Config,
        kv: FileKv,
        cluster_store: Option<ClusterStore>,
    ) -> Result<Self, ControlError> {
        let numbers = decode_numbers(NUMBERS_KEY, kv.get(NUMBERS_KEY).await?.as_ref())?;
        let written = kv.get(WRITTEN_KEY).await?;
        let written =
            written.and_then(|found| WindowProgress::decode(&found.value)).unwrap_or_default();
        let grace_periods = kv.get(GRACE_KEY).await?;
        let grace_periods =
            grace_periods.and_then(|found| GracePeriods::decode(&found.value)).unwrap_or_default();
        let has_run = grace_periods.uptime_ms() > 0;
        let families = kv.get(FAMILIES_KEY).await?;
        let families = families.and_then(|found| Families::decode(&found.value));
        let usage = kv.get(USAGE_KEY).await?;
        let usage = usage.and_then(|found| Usage::decode(&found.value));
        let usage = usage.unwrap_or_else(Self::no_usage);

        // The times before which `retentionSize` has deleted samples apply only to a standalone
        // node. A replica that once was standalone ignores them, since it must serve the same data
        // as its peers.
        let size_cutoffs = if cluster_store.is_none() {
            SizeCutoffs::load(&kv).await?
        } else {
            SizeCutoffs::default()
        };

        let control_plane = Self {
            size_cutoffs: RefCell::new(size_cutoffs),
            usage: RefCell::new(usage),
            is_usage_new: Cell::new(false),
            families: RefCell::new(families.unwrap_or_default()),
            is_families_save_scheduled: Cell::new(false),
            configured: Box::new(Configured::new(config)),
            tenants: Box::new(TenantsFile::new(config)),
            written: RefCell::new(written),
            arbiter: None,
            kv,
            admin: Admin {
                host_id: config.host.id.clone(),
                port: config.node_listen.port(),
                scope: config.discovery.scope(),
                is_cluster: cluster_store.is_some(),
                ..Admin::default()
            },
            cluster_store,
            blocks_dir: config.data_dir.join(BLOCKS_DIR),
            numbers: RefCell::new(numbers),
            registered: RefCell::default(),
            documents: DocumentWriter::new(config.data_dir.join(BLOCKS_DIR)),
            extents: RefCell::default(),
            grace_saved_ms: Cell::new(grace_periods.uptime_ms()),
            grace_periods: RefCell::new(grace_periods),
            free_after: config.free_after,
            retention: Retention::new(config),
            retention_rules: Box::default(),
            retention_changes: Box::default(),
            rules: RefCell::default(),
            query_limits: Cell::default(),
            switch: RefCell::default(),
            inputs: Cell::new(config.role.is_aggregator().then_some(AggregatorInputs {
                retention: Span(config.input_retention.as_nanos() as i64),
                since_ns: i64::MAX,
            })),
            rules_adopted_at: Cell::default(),
            node: None,
            is_behind: Cell::new(false),
            turn: Semaphore::new(1),
        };

        control_plane.load_overrides().await?;
        control_plane.load_shared_rules(has_run).await?;
        control_plane.reload().await?;
        Ok(control_plane)
    }

    /// From now on uses the cluster time that `node` derives from all nodes' clocks. Also restores
    /// the saved total uptime in `node`.
    pub(super) fn with_time_of(self, node: &Rc<DbNode>) -> Self {
        node.shared().uptime.load(Duration::from_millis(self.uptime_ms()));
        Self { node: Some(Rc::clone(node)), ..self }
    }

    /// The current time according to the clocks of all nodes. It is used instead of this node's
    /// clock wherever a start time for downsampling is chosen, such as when downsampling switches
    /// between the storage nodes and the aggregator nodes. So one wrong clock cannot shift such a
    /// time.
    fn time(&self) -> ClusterTime {
        let own = || ClusterTime::of_one_clock(time::wall_ns());
        self.node.as_deref().map_or_else(own, DbNode::cluster_time)
    }

    /// This node's local key-value store, in its data directory.
    pub(super) fn own_store(&self) -> &dyn Kv {
        &self.kv
    }

    /// Updates the file in each namespace's block directory that records the namespace's number,
    /// name and options. Namespaces are restored from those files if the KV store is lost.
    pub(super) async fn write_documents(&self) {
        self.documents.write(&self.registered, &self.numbers).await;
    }

    pub(super) fn deletion_log(&self) -> DeletionLog<'_> {
        DeletionLog::new(&self.kv, self.cluster_store.as_ref())
    }

    /// The current namespaces and rules.
    pub(super) fn catalog(&self) -> Catalog {
        let numbers = self.numbers.borrow();
        let rules = self.rules.borrow();
        let rules = match self.configured.downsample.in_force() {
            Some(configured) => CompiledRules::of_config(configured, &rules.policies),
            None => CompiledRules::new(&rules),
        };

        // Log only the first problem: there may be thousands, and they all change together.
        if let Some(first) = rules.problems.first() {
            let count = rules.problems.len();
            tracing::warn!(count, %first, "rules are not used; /api/v1/rules/explain lists them");
        }

        let mut catalog = self.retention.apply(Catalog::new(&self.registered.borrow(), &numbers));
        catalog.query_limits = self.query_limits.get();
        catalog.tenants = self.tenancy().map(Arc::new);

        let catalog = catalog.with_rules(rules, &numbers, self.written.borrow().clone());
        let catalog = catalog.with_carbon(self.configured.carbon.in_force());
        let catalog = catalog.with_tier(self.switch.borrow().as_ref(), self.inputs.get());
        let catalog = self.with_retention_rules(catalog);
        let mut catalog = catalog.with_digests(self.rules_digest());
        let mut extents = self.extents.borrow_mut();
        let extent = |(id, _)| (id, extents.get(&id).cloned().unwrap_or_default());
        *extents = catalog.storage().into_iter().map(extent).collect();
        catalog.extents.clone_from(&extents);
        self.size_cutoffs.borrow().apply(&mut catalog);
        catalog
    }

    /// A digest of the downsampling rules, and of the last switch between downsampling on the
    /// storage nodes and on the aggregator tier.
    fn rules_digest(&self) -> u32 {
        let digest = self.configured.digest(&self.rules.borrow());
        // Include when downsampling last moved to or from the aggregator nodes, since a node that
        // has missed that would send samples to the wrong nodes.
        self.switch.borrow().as_ref().map_or(digest, |switch| {
            murmur3_32(digest ^ u32::from(switch.to_tier), &switch.at_ns.to_le_bytes())
        })
    }

    /// Adds metric metadata. Returns whether the caller must schedule [`Self::save_families`].
    pub(super) fn add_families(&self, add: impl FnOnce(&mut Families) -> bool) -> bool {
        add(&mut self.families.borrow_mut()) && !self.is_families_save_scheduled.replace(true)
    }

    /// Writes the metric metadata to the KV.
    pub(super) async fn save_families(&self) {
        self.is_families_save_scheduled.set(false);
        let document = self.families.borrow().encode();
        if let Err(error) = self.kv.set(FAMILIES_KEY, document).await {
            tracing::warn!(%error, "metric metadata is not saved; a restart will lose it");
        }
    }

    fn no_usage() -> Usage {
        Usage { since_s: time::wall_ns().div_euclid(1_000_000_000), ..Usage::default() }
    }

    /// The record of which metrics are read by queries, as far as core 0 has collected it from the
    /// cores.
    pub(super) fn usage(&self) -> Usage {
        self.usage.borrow().clone()
    }

    /// Adds the metrics that one core's queries have read to the node's record of metric usage.
    pub(super) fn add_uses(&self, uses: Uses) {
        self.is_usage_new.set(self.is_usage_new.get() || !uses.is_empty());
        self.usage.borrow_mut().uses.merge(uses);
    }

    /// Resets the record of which metrics queries read.
    pub(super) async fn reset_usage(&self) {
        *self.usage.borrow_mut() = Self::no_usage();
        self.is_usage_new.set(true);
        self.save_usage().await;
    }

    /// Writes to the KV which metrics queries read, if that has changed.
    pub(super) async fn save_usage(&self) {
        if !self.is_usage_new.replace(false) {
            return;
        }
        let document = self.usage.borrow().encode();
        if let Err(error) = self.kv.set(USAGE_KEY, document).await {
            tracing::warn!(%error, "after a restart, some metrics may seem to be unused");
        }
    }

    async fn reload(&self) -> Result<(), Error> {
        let registered = Registry::load(&self.kv).await?;
        let numbers = match &self.cluster_store {
            // In a cluster, the numeric ids of the namespaces were copied from etcd into the local
            // store together with the list of namespaces.
            Some(_) => numbers_of(self.kv.get(NUMBERS_KEY).await?.as_ref())?,
            None => self.renumber(&registered).await?,
        };

        if self.cluster_store.is_some() {
            self.configured.reload(&self.kv).await?;
            let key = TierSwitch::key(&Scope::default());
            let stored = self.kv.get(&key).await?;
            // A document that cannot be decoded is skipped here. The code that builds the cluster
            // view logs it.
            if let Ok(switch) = stored.map(|stored| TierSwitch::decode(&key, &stored)).transpose() {
                self.switch.replace(switch);
            }
        }

        *self.rules.borrow_mut() = CurrentRules::load(&self.kv).await?;
        let catalog = self.retention.apply(Catalog::new(&registered, &numbers));
        self.reload_retention(&catalog).await?;
        let namespaces = catalog.namespaces;
        self.query_limits.set(QueryLimits::load(&self.kv).await?);

        let before = self.numbers.replace(numbers);
        *self.registered.borrow_mut() = registered;
        self.log_deletions(&before).await;
        self.write_documents().await;
        self.date_inputs().await?;
        self.begin_windows(namespaces.iter().filter_map(|namespace| namespace.resolution)).await
    }

    /// Assigns a numeric id to each `registered` namespace of a standalone node that has none, and
    /// records which namespaces were deleted. Saves the ids if they have changed, and returns them.
    async fn renumber(&self, registered: &[NamespaceMetadata]) -> Result<NamespaceNumbers, Error> {
        let mut numbers = self.numbers.borrow().clone();
        let uptime_ms = self.grace_periods.borrow().uptime_ms();
        let is_changed = numbers.reconcile(registered, uptime_ms);
        if numbers.forget_deleted(uptime_ms, self.free_after_ms()) || is_changed {
            self.kv.set(NUMBERS_KEY, numbers.encode()).await?;
        }
        Ok(numbers)
    }

    /// Saves where the downsampling windows of new resolutions begin, before any core computes
    /// them. Otherwise a node that stops soon afterwards would choose a later beginning at its next
    /// start, and a window would be missing.
    async fn begin_windows(&self, resolutions: impl Iterator<Item = Span>) -> Result<(), Error> {
        let mut written = self.written.borrow().clone();
        written.begin(&resolutions.collect(), self.time().now_ns());
        if written != *self.written.borrow() {
            self.kv.set(WRITTEN_KEY, written.encode()).await?;
            *self.written.borrow_mut() = written;
        }
        Ok(())
    }

    /// Handles an admin request. If namespaces or rules changed, all cores learn of it before the
    /// client gets its response.
    pub(super) async fn admin(
        &self,
        port: &Port<NodeMessage>,
        request: AdminRequest,
    ) -> AdminReply {
        if let Some(cluster_store) = &self.cluster_store {
            return self.admin_in_cluster(cluster_store, request).await;
        }
        let _turn = self.turn.acquire(1).await;

        // An earlier change that could not be applied is applied first: otherwise a namespace that
        // is created under the name of a deleted one would get its number, and with it its data.
        if let Err(error) = self.follow(port).await {
            return AdminReply::failed(&error.to_string());
        }

        let reply = self.handle(&self.kv, request).await;
        self.is_behind.set(reply.changed || reply.status >= 500);
        match self.follow(port).await {
            Err(error) => AdminReply::failed(&error.to_string()),
            Ok(()) => reply,
        }
    }

    async fn handle(&self, kv: &dyn Kv, request: AdminRequest) -> AdminReply {
        let is_about_rules = matches!(request.route, AdminRoute::Rules(_));
        let handled = pin!(async {
            failpoint("admin", b"");
            self.admin.handle(kv, request, self.time().now_ns()).await
        });
        let handled = panics::catch_future(handled);
        let reply =
            handled.await.unwrap_or_else(|panicked| AdminReply::failed(&panicked.to_string()));

        if reply.changed && is_about_rules && self.configured.downsample.in_force().is_some() {
            tracing::warn!(
                "rules were changed over HTTP, but those of the configuration are in force: remove \
                 coordinator.downsample.rules from it"
            );
        }
        reply
    }

    /// Waits for the admin request in progress. Until the permit is dropped no other begins.
    pub(super) async fn hold_changes(&self) -> Permit {
        self.turn.acquire(1).await
    }

    /// Removes the block files of deleted namespaces in the background. Files that a core is still
    /// writing are removed after the next change of the namespaces, or the next start.
    pub(super) fn remove_deleted(&self, catalog: &Arc<Catalog>) {
        let below = catalog.numbers_below;
        let catalog = Arc::clone(catalog);
        let blocks_dir = self.blocks_dir.clone();
        m3_io::spawn(async move {
            let is_kept = |id: NamespaceId| catalog.storage().iter().any(|(kept, _)| *kept == id);
            let is_deleted = |id: NamespaceId| id.0 < below && !is_kept(id);
            if let Err(error) = volumes::remove_deleted(&blocks_dir, is_deleted).await {
                tracing::warn!(%error, "block files of a deleted namespace are left");
            }
        });
    }

    /// If the KV may have changed (`is_behind`), reloads it and sends the new namespaces and rules
    /// to all cores.
    async fn follow(&self, port: &Port<NodeMessage>) -> Result<(), ControlError> {
        if !self.is_behind.get() {
            return Ok(());
        }

        self.reload().await?;
        let catalog = Arc::new(self.catalog());
        let sent = port.call_all(|back| NodeMessage::Catalog(Arc::clone(&catalog), back)).await;
        // This fails only while the node exits.
        sent.map_err(|_| ControlError::CatalogNotSent)?;
        self.is_behind.set(false);
        self.remove_deleted(&catalog);
        Ok(())
    }
}
