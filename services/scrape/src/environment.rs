//! What the targets of one core share.

use crate::client::Client;
use crate::memory::{Allowance, growth_budget};
use crate::watches::Watches;
use m3_config::Config;
use m3_coordinator::Coordinator;
use m3_coordinator::metadata::ForwardedMetadata;
use m3_coordinator::relabel::Rules;
use m3_dbnode::DbNode;
use m3_formats::FormatError;
use m3_formats::scrape::Metadata;
use m3_ha::Deduplicator;
use m3_io::background::Tasks;
use m3_io::budget::Budget;
use m3_io::mesh::Port;
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, Gate, Semaphore};
use m3_metric::Timestamp;
use m3_metric::family::FamilyMetadata;
use m3_ruler::scraped::Scraping;
use m3_state::message::NodeMessage;
use m3_state::scrape::{Assignment, Pool, Target};
use m3_state::shared::Shared;
use m3_status::others::OtherNodes;
use m3_status::problems::{Problems, Topic};
use m3_telemetry::PoolStats;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// If the wall clock moves by this much relative to the monotonic clock, it has jumped.
const JUMP_NS_MIN: u64 = 1_000_000_000;
/// The most scrapes that a core delegates to other nodes at a time. It is below the number of
/// concurrent requests that a link allows.
const PEER_FETCHES_MAX: usize = 512;
/// The most scrapes that a core writes at a time with their full labels instead of fingerprints.
const LABELED_WRITES_MAX: usize = 16;
/// How often unchanged metric metadata is sent to core 0 again, so that it does not expire there.
const METADATA_RENEWED_EVERY: Duration = Duration::from_secs(60);

/// The parts of a core that scraping uses.
pub struct Context {
    pub shared: Arc<Shared>,
    pub node: Rc<DbNode>,
    pub coordinator: Rc<Coordinator>,
    pub problems: Rc<Problems>,
    pub port: Rc<Port<NodeMessage>>,
    /// `None` unless the node has joined a cluster.
    pub others: Box<dyn Fn() -> Option<Rc<OtherNodes>>>,
    /// `None` unless HA pairs are enabled.
    pub pairs: Option<Rc<dyn Deduplicator>>,
    /// Closed when the node stops.
    pub stop: Gate,
    /// The node closes its commit logs only after everybody has left this gate.
    pub served: Gate,
    pub tasks: Tasks,
}

/// A job on one core.
pub(crate) struct LocalPool {
    pub shared: Arc<Pool>,
    /// This core's own copy of the job's `metric_relabel_configs`, so that their caches are not
    /// shared.
    pub metric_rules: Rules,
    pub client: Client,
    /// The job's counters, which are kept when its definition changes.
    pub stats: Rc<RefCell<PoolStats>>,
}

/// The metric metadata (type, help, unit) that a target exposes. Targets with identical metadata
/// share one copy.
pub(crate) struct Families {
    pub all: Arc<[FamilyMetadata]>,
    offered_at: Cell<Option<Monotonic>>,
}

pub(crate) struct Environment {
    pub core: Context,
    pub assignment: RefCell<Arc<Assignment>>,
    /// By the names of their jobs.
    pub pools: RefCell<BTreeMap<String, Rc<LocalPool>>>,
    /// Limits concurrent scrapes on this core to `scrape.concurrency`.
    pub scrapes: Semaphore,
    pub peer_fetches: Semaphore,
    pub labeled_writes: Semaphore,
    /// Limits the queries that look for series to mark stale after a target has moved or gone. Many
    /// targets move at once, and these queries are not urgent.
    pub reads: Semaphore,
    /// Lets scraping use only one helper thread at a time, so that the core's other helper threads
    /// stay free for the disk.
    helper: Semaphore,
    pub watches: Watches,
    pub buffered_bytes: Cell<usize>,
    /// The number of buffered scrapes that could not be stored before the node stopped.
    pub lost_at_stop: Cell<u64>,
    /// Entered by each queue while it writes.
    pub writing: Gate,
    pub hasher: hashbrown::DefaultHashBuilder,
    /// The distinct sets of metadata, by the hash of their contents.
    families: RefCell<BTreeMap<u64, Weak<Families>>>,
    forwarded: ForwardedMetadata,
    /// The offsets of the cluster's time and of the wall clock from the monotonic clock, as of the
    /// last moment at which a majority of the nodes' clocks agreed.
    agreed_offsets_ns: Cell<Option<(i64, i64)>>,
}

impl Environment {
    pub(crate) fn new(core: Context) -> Self {
        let config = &core.shared.settings.config;
        let assignment = Assignment {
            jobs: Default::default(),
            targets: Arc::default(),
            changed: BTreeSet::new(),
            twins: Arc::default(),
            by_core: core.port.peers().map(|_| Default::default()).collect(),
            of_peers: BTreeMap::new(),
            growth: growth_budget(core.shared.storage.memory.budget()),
            replaced_ms: BTreeMap::new(),
            scraping: Scraping {
                is_discovering: !config.scrape.jobs.all.is_empty()
                    || config.operator.file.is_some(),
                ..Scraping::default()
            },
        };
        Self {
            assignment: RefCell::new(Arc::new(assignment)),
            pools: RefCell::default(),
            scrapes: Semaphore::new(core.shared.settings.config.scrape.concurrency),
            peer_fetches: Semaphore::new(PEER_FETCHES_MAX),
            labeled_writes: Semaphore::new(LABELED_WRITES_MAX),
            reads: Semaphore::new(2),
            helper: Semaphore::new(1),
            watches: Watches::default(),
            buffered_bytes: Cell::new(0),
            lost_at_stop: Cell::new(0),
            writing: Gate::new(),
            hasher: Default::default(),
            families: RefCell::default(),
            forwarded: ForwardedMetadata::default(),
            agreed_offsets_ns: Cell::new(None),
            core,
        }
    }

    pub(crate) fn config(&self) -> &Config {
        &self.core.shared.settings.config
    }

    pub(crate) fn budget(&self) -> &Arc<Budget> {
        self.core.shared.storage.memory.budget()
    }

    pub(crate) fn allowance(&self, usual_bytes: usize) -> Allowance {
        Allowance::new(self.budget(), &self.assignment.borrow().growth, usual_bytes)
    }

    /// Runs `work` on a helper thread. It is for long computations that cannot yield, and would
    /// block the core.
    pub(crate) async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let _helper = self.helper.acquire(1).await;
        m3_io::run_blocking(work).await
    }

    pub(crate) fn set_problem(&self, subject: &str, text: Option<String>) {
        self.core.problems.set(Topic::Scraping, subject, text);
    }

    pub(crate) fn has_quorum(&self) -> bool {
        match self.core.coordinator.cluster() {
            Some(cluster) => cluster.check_write_quorum().is_ok(),
            None => !self.config().discovery.is_cluster(),
        }
    }

    /// The cluster's time, which a single node with a wrong clock cannot shift. Without a majority
    /// of agreeing clocks, it runs on from the last agreed time.
    pub(crate) fn now(&self) -> Timestamp {
        let time = self.core.node.cluster_time();
        let uptime_ns = time::now().0.cast_signed();
        let wall_offset_ns = time::wall_ns() - uptime_ns;
        if time.is_in_doubt() {
            self.agreed_offsets_ns.set(None);
        } else if time.tie_ns().is_none() && self.has_quorum() {
            self.agreed_offsets_ns.set(Some((time.now_ns() - uptime_ns, wall_offset_ns)));
        }

        // The cached offset to the cluster's agreed time is discarded if the wall clock has jumped
        // since, as after a suspension of the machine. The check above may have missed that: a core
        // without targets rarely calls this function.
        let agreed = self.agreed_offsets_ns.get();
        let agreed = agreed.filter(|(_, then_ns)| then_ns.abs_diff(wall_offset_ns) < JUMP_NS_MIN);
        Timestamp(agreed.map_or(time.now_ns(), |(offset_ns, _)| offset_ns + uptime_ns))
    }

    pub(crate) fn uptime_ms(&self) -> i64 {
        time::now().since(self.core.shared.started).as_millis() as i64
    }

    /// The target with this id, if this core scrapes it.
    pub(crate) fn owned(&self, id: u64) -> Option<Arc<Target>> {
        let assignment = self.assignment.borrow();
        let is_owned = assignment.by_core[self.core.port.core().index()].contains(&id);
        is_owned.then(|| Arc::clone(&assignment.targets[&id]))
    }

    /// The other nodes that are up and have discovered a target.
    pub(crate) fn peers_with(&self, id: u64) -> Vec<Arc<str>> {
        let is_up = |node: &str| self.core.coordinator.cluster().is_some_and(|all| all.is_up(node));
        let assignment = self.assignment.borrow();
        let peers =
            assignment.of_peers.iter().filter(|(node, ids)| ids.contains(&id) && is_up(node));
        peers.map(|(node, _)| Arc::clone(node)).collect()
    }

    pub(crate) fn pool_of(&self, target: &Target) -> Rc<LocalPool> {
        let job = &target.pool.job;
        let mut pools = self.pools.borrow_mut();
        let known = pools.get(&job.name);
        if let Some(pool) = known.filter(|pool| Arc::ptr_eq(&pool.shared, &target.pool)) {
            return Rc::clone(pool);
        }

        let pool = Rc::new(LocalPool {
            shared: Arc::clone(&target.pool),
            metric_rules: target.pool.metric_rules.clone(),
            client: Client::new(&job.client),
            stats: known.map(|pool| Rc::clone(&pool.stats)).unwrap_or_default(),
        });
        pools.insert(job.name.clone(), Rc::clone(&pool));
        pool
    }

    pub(crate) fn families_of(&self, metadata: &Metadata<'_>) -> Result<Rc<Families>, FormatError> {
        let hash = self.hasher.hash_one(metadata);
        let mut all = self.families.borrow_mut();
        if let Some(known) = all.get(&hash).and_then(Weak::upgrade) {
            return Ok(known);
        }

        let families =
            Rc::new(Families { all: metadata.decode()?.into(), offered_at: Cell::new(None) });
        all.retain(|_, families| families.strong_count() > 0);
        all.insert(hash, Rc::downgrade(&families));
        Ok(families)
    }

    /// Sends a target's metric metadata to core 0, which serves `/api/v1/metadata`, unless it was
    /// sent recently.
    pub(crate) async fn offer(&self, families: &Families) {
        let now = time::now();
        if families.offered_at.get().is_some_and(|at| now.since(at) < METADATA_RENEWED_EVERY) {
            return;
        }
        families.offered_at.set(Some(now));

        self.forwarded.expire(now, self.config().tenants.active_window);
        let new = self.forwarded.filter(
            &families.all,
            &[],
            self.core.shared.queries.tenants.limits_changed(),
        );
        if !new.is_empty() {
            // This fails only while the node stops.
            let _ = self.core.port.send(CoreId::FIRST, NodeMessage::Families(new)).await;
        }
    }
}
