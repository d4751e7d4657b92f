//! The coordinator of one core: writes, queries, searches and deletions, in whatever protocol.
//!
//! It reaches the core's own data directly, other cores by [`message::Message`], and other nodes by
//! [`rpc`]. [`Coordinator`] connects the parts that plan and send requests; [`replica`] serves
//! those of other nodes.
//!
//! Suggested reading order: [`request`], `write`, `query`, `read`, [`search`], [`cluster`],
//! [`rpc`], [`replica`].

pub mod admission;
pub mod bucket;
pub mod cluster;
mod compute;
mod delete;
pub mod downsample;
pub mod error;
mod export;
mod fan_out;
mod fetch;
pub mod forward;
mod graphite;
pub mod health;
pub mod inventory;
pub mod jobs;
pub mod journal_activity;
mod late_writes;
pub mod message;
pub mod metadata;
pub mod owner;
pub mod polls;
pub mod queries;
mod query;
mod read;
mod read_permit;
pub mod relabel;
pub mod remote;
pub mod replica;
pub mod request;
mod restriction;
pub mod result_cache;
pub mod routes;
pub mod rpc;
pub mod search;
mod serve;
pub mod shared;
pub mod stats;
pub mod sync_pacer;
pub mod tenant_leader;
pub mod tenants;
pub mod token_bucket;
pub mod usage;
mod write;

pub use delete::{Deleter, ExpiredBlocks, Freed, Measurement};
pub use downsample::WindowEvaluator;
pub use error::CoordinatorError;
pub use export::Export;
pub use graphite::GraphiteEngine;
pub use query::QueryEngine;
pub use write::{
    BatchForm, Examination, Imported, Ingest, IngestRequest, NeedsLabels, Plain, Protocol, Routed,
    ShareJob, Stored, Traffic, Writer, rewrite,
};

use crate::compute::Cores;
use cluster::{Cluster, ClusterCell, Membership};
use fetch::Fetcher;
use forward::Forwarder;
use inventory::Inventory;
use m3_dbnode::DbNode;
use m3_dbnode::catalog::Catalog;
use m3_dbnode::memory::Memory;
use m3_dbnode::turn::QueryTurn;
use m3_io::file::{self, DiskSpace};
use m3_io::mesh::Port;
use m3_io::{CoreId, ReplyTo};
use m3_metric::{Tenant, TenantScope};
use m3_query::Pool;
use message::Message;
use polls::{Polls, Subject};
use queries::Queries;
use remote::{RemoteStats, Remotes};
use replica::Replica;
use search::Searcher;
use shared::Shared;
use stats::CallStats;
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tenant_leader::service::TenantService;
use tenants::reads::RequestTenants;

/// One core's coordinator.
pub struct Coordinator {
    pub writer: Rc<Writer>,
    pub engine: Rc<QueryEngine>,
    pub searcher: Searcher,
    pub graphite: GraphiteEngine,
    pub inventory: Inventory,
    pub deleter: Deleter,
    pub windows: Rc<WindowEvaluator>,
    pub tenants: Rc<TenantService>,
    pub polls: Rc<Polls>,
    fetcher: Rc<Fetcher>,
    pub forwarder: Rc<Forwarder>,
    node: Rc<DbNode>,
    port: Rc<Port<Message>>,
    shared: Arc<Shared>,
    stats: Rc<RefCell<CallStats>>,
    /// The queries of this core's clients.
    queries: Rc<Queries>,
    cluster: ClusterCell,
    replica: OnceCell<Rc<Replica>>,
}

impl Coordinator {
    /// The coordinator of the core that `port` belongs to.
    #[must_use]
    pub fn new(
        node: Rc<DbNode>,
        (port, shares): (Rc<Port<Message>>, Port<ShareJob>),
        shared: Arc<Shared>,
    ) -> Self {
        let cluster = ClusterCell::default();
        let stats = Rc::default();
        let fetcher = Rc::new(Fetcher {
            node: node.clone(),
            port: port.clone(),
            shared: shared.clone(),
            cluster: cluster.clone(),
            remotes: OnceCell::new(),
            outbox: Rc::default(),
        });

        let writer = Writer::new(
            node.clone(),
            port.clone(),
            shares,
            shared.clone(),
            cluster.clone(),
            Rc::clone(&stats),
        );
        let writer = Rc::new(writer);
        let engine = Rc::new(QueryEngine::new(fetcher.clone(), Rc::clone(&stats)));
        let windows = Rc::new(WindowEvaluator::new(writer.clone(), fetcher.clone()));

        Self {
            searcher: Searcher::new(fetcher.clone()),
            graphite: GraphiteEngine::new(engine.clone(), fetcher.clone()),
            inventory: Inventory { node: node.clone(), port: port.clone(), shared: shared.clone() },
            deleter: Deleter::new(fetcher.clone()),
            forwarder: Rc::new(Forwarder::new(fetcher.clone(), windows.clone())),
            tenants: Rc::new(TenantService::new(fetcher.clone())),
            windows,
            queries: Rc::new(Queries::new(port.core(), shared.query.logged_after)),
            polls: Rc::default(),
            replica: OnceCell::new(),
            writer,
            engine,
            fetcher,
            node,
            port,
            shared,
            stats,
            cluster,
        }
    }

    /// The limits of the tenants with these names.
    #[must_use]
    pub fn limits_of(&self, names: &[String]) -> RequestTenants {
        RequestTenants::new(&self.shared.tenants, &self.catalog(), names)
    }

    /// Waits for the next slice of CPU time on this core for the tenants with these `names`.
    /// Without names, the time is charged to the operators, whose requests have no tenant.
    pub async fn turn_of(&self, names: &[String]) -> QueryTurn {
        self.node.turns().begin_for(self.limits_of(names).owner(false).as_ref()).await
    }

    /// Runs a computation and the jobs of its `pool`, in the time slices of the tenants with these
    /// `names` (see [`Self::turn_of`]).
    pub async fn compute<F: Future>(
        &self,
        names: &[String],
        work: F,
        pool: &Pool,
    ) -> Result<F::Output, CoordinatorError> {
        let owner = self.limits_of(names).owner(false);
        let cores = Cores { node: &self.node, port: &self.port, owner: owner.as_ref() };
        Ok(cores.run(work, pool).await?)
    }

    /// The scope whose limits apply to `tenant`. `None` unless tenants are configured, and `tenant`
    /// has a value for the label that `tenants.label` names.
    #[must_use]
    pub fn scope_of(&self, tenant: &Tenant) -> Option<TenantScope> {
        let catalog = self.catalog();
        let label = &catalog.tenants.as_ref()?.label;
        Some(TenantScope::of_one(label, tenant.get(label)?))
    }

    /// Begins an export of raw samples, which the caller then reads from the returned [`Export`].
    pub fn export(&self, request: request::ExportRequest) -> Result<Export, CoordinatorError> {
        Export::new(Rc::clone(&self.fetcher), request)
    }

    /// Joins a cluster, permanently. Before this call, the node may already serve requests that
    /// need no data.
    pub fn join(&self, membership: Membership) {
        self.node.become_replica();
        self.queries.number_apart(membership.incarnation);
        let own = (Rc::clone(&self.node), Rc::clone(&self.port));
        let new = || Rc::new(Cluster::new(membership, own, Arc::clone(&self.shared)));
        let cluster = self.cluster.get_or_init(new);
        self.polls.add(Subject::Deletions, cluster);

        let writer = Rc::clone(&self.writer);
        let windows = Rc::clone(&self.windows);
        let new = || Replica::new(Rc::clone(cluster), writer, windows, Rc::clone(&self.forwarder));
        self.replica.get_or_init(|| Rc::new(new()));
    }

    /// Sets the other clusters that reads fan out to. Only the first call has an effect.
    pub fn set_remotes(&self, remotes: Remotes) {
        self.fetcher.remotes.get_or_init(|| remotes);
    }

    /// The metrics that this site's rules write, which are read here even if their labels say that
    /// a remote owns them ([`Remotes::rule_metrics`]). `None` without remotes.
    #[must_use]
    pub fn rule_metrics(&self) -> Option<&RefCell<Arc<remote::RuleMetrics>>> {
        self.fetcher.remotes.get().map(|remotes| &remotes.rule_metrics)
    }

    /// This core's counters for each remote, in the order of the configuration.
    #[must_use]
    pub fn remote_stats(&self) -> Vec<RemoteStats> {
        self.fetcher.remotes.get().map(Remotes::stats).unwrap_or_default()
    }

    /// Frees the state of namespaces that are not in `catalog`.
    pub fn forget_deleted(&self, catalog: &Catalog) {
        self.writer.adopt_catalog(catalog);
        self.cluster().inspect(|cluster| cluster.adopt_catalog(catalog));
    }

    /// The time in nanoseconds since the epoch; in a cluster, that of most nodes.
    #[must_use]
    pub fn now_ns(&self) -> i64 {
        self.node.now_ns()
    }

    /// The cluster, once the node has joined one.
    #[must_use]
    pub fn cluster(&self) -> Option<&Rc<Cluster>> {
        self.cluster.get()
    }

    /// This core's part of the replica, if the node is in a cluster.
    #[must_use]
    pub fn replica(&self) -> Option<&Rc<Replica>> {
        self.replica.get()
    }

    /// The namespaces as this core knows them.
    #[must_use]
    pub fn catalog(&self) -> Arc<Catalog> {
        self.node.catalog()
    }

    /// The queries of this core's clients.
    #[must_use]
    pub const fn queries(&self) -> &Rc<Queries> {
        &self.queries
    }

    /// Creates the admission control for the reads of this core's clients.
    #[must_use]
    pub fn new_admission(&self, limits: admission::AdmissionLimits) -> admission::Admission {
        admission::Admission::new(limits, self.node.turns().clone())
    }

    /// The memory budget.
    #[must_use]
    pub fn memory(&self) -> &Memory {
        &self.shared.storage.memory
    }

    /// The space on the disk with the node's data, if its file system reports it.
    pub async fn disk_space(&self) -> Option<DiskSpace> {
        file::disk_space(&self.node.log().options().dir).await.ok()
    }

    /// A copy of this core's statistics about the requests that its coordinator has handled.
    #[must_use]
    pub fn stats(&self) -> CallStats {
        self.stats.borrow().clone()
    }

    /// Sends `core` a message and waits for the response.
    pub async fn call<T: Send>(
        &self,
        core: CoreId,
        message: impl FnOnce(ReplyTo<T>) -> Message,
    ) -> Result<T, CoordinatorError> {
        Ok(self.port.call(core, message).await?)
    }

    /// Sends all cores a message concurrently; the responses are in the order of the cores.
    pub async fn call_all<T: Send>(
        &self,
        message: impl Fn(ReplyTo<T>) -> Message,
    ) -> Result<Vec<T>, CoordinatorError> {
        Ok(self.port.call_all(message).await?)
    }

    /// This core.
    #[must_use]
    pub fn core(&self) -> CoreId {
        self.port.core()
    }

    /// Every core of the node.
    pub fn cores(&self) -> impl ExactSizeIterator<Item = CoreId> + use<> {
        self.port.peers()
    }
}
