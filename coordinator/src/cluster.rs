//! One core's view of its cluster: the layout, the links to its peers, and which of them are
//! usable.
//!
//! The owners of data are then the cores of all nodes. Every replica gets a write, and one replica
//! of each shard evaluates a query ([`read`]). [`crate::replica`] serves the requests of peers.
//!
//! Suggested reading order: [`layout`], `sides`, `quorum`, [`read`], `rounds`, [`delete`],
//! `journal`, `peers`.

pub(crate) mod delete;
mod journal;
pub(crate) mod layout;
pub(crate) mod peers;
mod quorum;
pub(crate) mod read;
mod retry_budget;
mod rounds;
mod sides;

use crate::CoordinatorError;
use crate::message::Message;
use crate::rpc::RpcError;
use crate::shared::Shared;
use journal::Journal;
use layout::{Layout, Member, Side};
use m3_cluster::topology::{ReadLevel, Topology, WriteLevel};
use m3_dbnode::DbNode;
use m3_dbnode::catalog::Catalog;
use m3_io::mesh::Port;
use m3_io::time::{self, Monotonic};
use m3_io::{Notify, Semaphore};
use m3_metric::NamespaceId;
use m3_peer::Links;
use peers::Peers;
pub(crate) use quorum::Retries;
pub use quorum::{Heartbeat, WrongClock};
pub use read::hedge::HedgeCounts;
use read::hedge::Hedges;
use rounds::Rounds;
pub(crate) use sides::NO_TIER;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// M3's error for a request while there is no placement.
pub const NO_PLACEMENT: &str = "placement does not exist: create one with m3ring placement init \
    ID=HOST:PORT... --retention 30d";

/// The error for a request that needs the time while the clocks are split evenly.
pub(crate) const CLOCKS_DISAGREE: &str = "the clocks of the nodes that are up differ by more than a \
    minute, and no majority shows which is right: synchronize them (NTP)";

/// How long a write of a later epoch waits for it. Otherwise its coordinator would pause, and send
/// it again with all labels.
const ADOPTION_WAIT_MAX: Duration = Duration::from_millis(100);

/// The consistency levels and timeouts of reads and writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Levels {
    /// How many replicas must have a sample before its write is acknowledged.
    pub write: WriteLevel,
    /// How many replicas a read takes samples from, unless it says so itself.
    pub read: ReadLevel,
    /// Whether a read merges their samples also if their journals show that they are equal.
    pub always_merges: bool,
    /// How long a read waits for a replica before it also tries others.
    pub fetch_timeout: Duration,
    /// How long a write waits for its replicas.
    pub write_timeout: Duration,
}

/// What a core needs to join a cluster.
pub struct Membership {
    /// The node's id in the placement.
    pub id: Arc<str>,
    /// The incarnation id, which is new at every start.
    pub incarnation: u64,
    /// This core's links to the other nodes.
    pub links: Rc<Links>,
    pub levels: Levels,
    /// Set while the node's address in the placement is known to lead to this process.
    pub owns_address: Arc<AtomicBool>,
    pub is_aggregator: bool,
}

/// The cluster of a core, from the time that it joins one.
pub(crate) type ClusterCell = Rc<OnceCell<Rc<Cluster>>>;

/// A coordinator's part of a cluster.
pub struct Cluster {
    pub(crate) me: Member,
    pub(crate) journal: Journal,
    pub(crate) peers: Peers,
    pub(crate) links: Rc<Links>,
    levels: Cell<Levels>,
    owns_address: Arc<AtomicBool>,
    /// The last heartbeat of each other node.
    heartbeats: RefCell<BTreeMap<Arc<str>, Heartbeat>>,
    /// When this core last learned that a node has started, this one included.
    pub(crate) last_start: Cell<Monotonic>,
    /// When this core got its placement.
    placed_at: Cell<Monotonic>,
    pub(crate) hedges: Hedges,
    retry_budget: quorum::Budget,
    /// Held while this core carries out deletions that the node has missed.
    taking_deletions: Semaphore,
    pub(crate) node: Rc<DbNode>,
    pub(crate) port: Rc<Port<Message>>,
    pub(crate) shared: Arc<Shared>,
    /// The side of this node; a coordinator has that of storage.
    side: Side,
    /// Built from the newest placement of that side and the last contact with its nodes.
    layout: RefCell<Option<Rc<Layout>>>,
    other_layout: RefCell<Option<Rc<Layout>>>,
    /// Whether the placement of the other side names this node.
    has_wrong_role: Cell<bool>,
    /// Notified when the core gets another placement.
    pub(crate) changed: Notify,
    /// The last epoch in which the node gave a shard away. It may free that at any time since.
    released_at: Cell<i64>,
    /// Nodes that lack samples which they had acknowledged.
    incomplete: RefCell<BTreeSet<Arc<str>>>,
    /// When this core had others forget ordinals. Never removed: if rounds began again, stale
    /// ordinals would pass for valid ones.
    rounds: RefCell<BTreeMap<NamespaceId, Rounds>>,
}

impl Cluster {
    pub(crate) fn new(
        membership: Membership,
        (node, port): (Rc<DbNode>, Rc<Port<Message>>),
        shared: Arc<Shared>,
    ) -> Self {
        let Membership { id, incarnation, links, levels, owns_address, is_aggregator } = membership;
        let cores = shared.storage.shards.core_count;

        Self {
            me: Member { id, incarnation, cores, is_local: true },
            journal: Journal::new(incarnation),
            peers: Peers::new(node.catalog().namespaces_digest),
            links,
            levels: Cell::new(levels),
            owns_address,
            heartbeats: RefCell::default(),
            last_start: Cell::new(time::now()),
            placed_at: Cell::new(time::now()),
            hedges: Hedges::default(),
            taking_deletions: Semaphore::new(1),
            retry_budget: quorum::Budget::default(),
            node,
            port,
            shared,
            side: if is_aggregator { Side::Tier } else { Side::Storage },
            layout: RefCell::default(),
            other_layout: RefCell::default(),
            has_wrong_role: Cell::new(false),
            changed: Notify::new(),
            released_at: Cell::new(0),
            incomplete: RefCell::default(),
            rounds: RefCell::default(),
        }
    }

    pub(crate) const fn levels(&self) -> Levels {
        self.levels.get()
    }

    /// The levels from now on.
    pub fn set_levels(&self, levels: Levels) {
        self.levels.set(levels);
    }

    /// Uses another placement of its own side from now on; `None` if there is none any more.
    fn set_topology(&self, topology: Option<Topology>) {
        if let Some(topology) = &topology {
            self.peers.adopt_gain(topology.last_gain(&self.me.id));
            let held = topology.held_by(&self.me.id);
            let before = self.layout().map(|before| before.topology.held_by(&self.me.id));
            if before.is_none_or(|before| before.iter().any(|shard| !held.contains(shard))) {
                self.released_at.set(topology.epoch());
            }
        }

        let layout = topology.map(|topology| Rc::new(self.lay_out(self.side, topology)));
        self.layout.replace(layout);
        self.placed_at.set(time::now());
        self.changed.notify_waiters();
    }

    /// The epoch of this core's placement; 0 without one.
    #[must_use]
    pub fn epoch(&self) -> i64 {
        self.epoch_of(self.side)
    }

    /// Waits a moment if another core has adopted a later epoch, as this one is about to.
    pub(crate) async fn wait_for_epoch(&self, epoch: i64) {
        let adopted = async {
            while self.epoch() < epoch {
                self.changed.notified().await;
            }
        };
        let _ = time::timeout(ADOPTION_WAIT_MAX, adopted).await;
    }

    /// Rejects a request that was planned in another epoch than this core's.
    pub(crate) fn check_epoch(&self, epoch: i64) -> Result<(), RpcError> {
        (self.epoch() == epoch).then_some(()).ok_or_else(|| self.stale_placement())
    }

    /// Rejects a request that was planned with another placement: it would write where nobody
    /// reads, or read where nobody writes. Otherwise returns the layout.
    pub(crate) fn check_placement(&self, owners: u32, epoch: i64) -> Result<Rc<Layout>, RpcError> {
        let is_same = |own: &Rc<Layout>| (own.owners, own.topology.epoch()) == (owners, epoch);
        self.layout.borrow().clone().filter(is_same).ok_or_else(|| self.stale_placement())
    }

    /// Fails a read that began in `epoch` if the node has given shards away since: it may have
    /// freed them while the read ran.
    pub(crate) fn check_still_held(&self, epoch: i64) -> Result<(), RpcError> {
        (self.released_at.get() <= epoch).then_some(()).ok_or_else(|| self.stale_placement())
    }

    fn stale_placement(&self) -> RpcError {
        RpcError::StalePlacement { node: Arc::clone(&self.me.id) }
    }

    /// Whether a shard of either side is frozen, so that another epoch is about to begin.
    pub(crate) fn has_frozen(&self) -> bool {
        let has_frozen = |layout: &Rc<Layout>| layout.topology.has_frozen();
        [&self.layout, &self.other_layout].iter().any(|of| of.borrow().iter().any(has_frozen))
    }

    /// Sets the nodes that lack samples which they had acknowledged. They get writes and count for
    /// them, but a read tries them only if it cannot meet its level otherwise. If this node is
    /// among them, it rejects the reads of peers.
    pub fn set_incomplete(&self, nodes: BTreeSet<Arc<str>>) {
        self.incomplete.replace(nodes);
    }

    /// Whether a node has all samples that it should have.
    pub(crate) fn is_complete(&self, node: &str) -> bool {
        !self.incomplete.borrow().contains(node)
    }

    /// Why this node rejects reads, if it does.
    pub(crate) fn unreadable(&self) -> Option<String> {
        let id = &self.me.id;
        if self.layout.borrow().is_none() {
            return Some(format!("node {id} does not know the placement yet"));
        }
        (!self.is_complete(id)).then(|| format!("node {id} has lost samples"))
    }

    /// Whether a node is reachable.
    #[must_use]
    pub fn is_up(&self, node: &str) -> bool {
        *node == *self.me.id || self.links.peer(node).is_some_and(|peer| peer.is_up)
    }

    /// Whether this is the node that `id` names.
    pub(crate) fn is_me(&self, id: &str) -> bool {
        *id == *self.me.id
    }

    fn lay_out(&self, side: Side, topology: Topology) -> Layout {
        let mut layout = Layout::new(topology, self.shared.storage.shards, |id| self.member(id));
        layout.side = side;
        layout
    }

    /// What is known of a node.
    pub(crate) fn member(&self, id: &Arc<str>) -> Member {
        if self.is_me(id) {
            return self.me.clone();
        }
        let peer = self.links.peer(id);
        let (incarnation, cores) = peer.map_or((0, 0), |peer| (peer.incarnation, peer.cores));
        Member { id: Arc::clone(id), incarnation, cores, is_local: false }
    }

    /// The present layout of this node's side; `None` as long as that has no placement.
    pub(crate) fn layout(&self) -> Option<Rc<Layout>> {
        self.layout_of(self.side)
    }

    /// The present layout, for a request that needs one.
    pub(crate) fn placed_layout(&self) -> Result<Rc<Layout>, CoordinatorError> {
        self.placed_layout_of(self.side)
    }

    /// Forgets what does not hold with a new catalog.
    pub(crate) fn adopt_catalog(&self, catalog: &Catalog) {
        self.peers.adopt_namespaces(catalog.namespaces_digest);
    }
}
