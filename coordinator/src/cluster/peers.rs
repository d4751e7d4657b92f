//! A core's *peers*: the cores of other nodes with which it has series in common. For each it
//! tracks how far it has read the peer's journal, and which periods it has yet to compare.

use crate::cluster::Cluster;
use crate::cluster::layout::{Layout, Member};
use crate::rpc::{self, CoreHeader, JournalCursor, Rpc, RpcError};
use m3_cluster::topology::journal::JournalPosition;
use m3_dbnode::replica::Period;
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, Gate, Notify};
use m3_metric::murmur3::murmur3_32;
use m3_metric::wire::record;
use m3_metric::{ShardSet, Span};
use m3_peer::To;
use m3_shard::ShardRange;
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Periods that are no further apart are compared as one, since each comparison visits all series.
const GAP_MAX: Span = Span::from_s(300);
/// The most periods in a backlog. Beyond that, everything is compared.
const PERIODS_MAX: usize = 256;

/// Other nodes, each with the shards to get from it.
pub(crate) type Sources = Vec<(Member, Arc<ShardSet>)>;

/// A core of another node, in one incarnation of that node.
#[derive(Clone, Debug)]
pub(crate) struct PeerCore {
    pub(crate) node: Member,
    /// The core's part of its node's series.
    pub(crate) part: ShardRange,
    /// The shards that both nodes have.
    pub(crate) shards: Arc<ShardSet>,
    /// The last epoch in which it is known to have them, which requests to it carry.
    pub(crate) epoch: Cell<i64>,
    /// Whether this node copies the shards to become an owner. Otherwise it is one.
    pub(crate) is_move: bool,
}

/// A core stays the same peer over epochs.
impl PartialEq for PeerCore {
    fn eq(&self, other: &Self) -> bool {
        (&self.node, self.part, &self.shards) == (&other.node, other.part, &other.shards)
    }
}

/// The periods that have to be compared with a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backlog {
    /// No two are near each other.
    periods: Vec<Period>,
    pub(crate) is_everything: bool,
}

impl Backlog {
    pub(crate) const EVERYTHING: Self = Self { periods: Vec::new(), is_everything: true };

    pub(crate) const fn is_empty(&self) -> bool {
        self.periods.is_empty() && !self.is_everything
    }

    pub(crate) fn add(&mut self, mut period: Period) {
        let first_ns = period.first_ns.saturating_sub(GAP_MAX.0);
        let near = Period { first_ns, last_ns: period.last_ns.saturating_add(GAP_MAX.0), ..period };
        for joined in self.periods.extract_if(.., |known| known.touches(&[near])) {
            period.first_ns = period.first_ns.min(joined.first_ns);
            period.last_ns = period.last_ns.max(joined.last_ns);
        }

        self.periods.push(period);
        if self.periods.len() > PERIODS_MAX {
            *self = Self::EVERYTHING;
        }
    }

    /// The periods of the backlog within a block.
    pub(crate) fn of(&self, block: Period) -> Vec<Period> {
        if self.is_everything {
            return vec![block];
        }
        self.periods.iter().filter_map(|period| period.within(block)).collect()
    }
}

/// A position in a peer's journal, as it is kept on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SavedPosition {
    node: String,
    part: ShardRange,
    shards: Arc<ShardSet>,
    position: JournalPosition,
}

record!(SavedPosition { node, part, shards, position });

/// How far a core has followed the journal of a peer.
pub(crate) struct Peer {
    pub(crate) core: PeerCore,
    /// Everything before this position is synced here.
    pub(crate) position: Cell<Option<JournalPosition>>,
    /// Everything before this position is synced here, or in the backlog.
    pub(crate) seen: Cell<Option<JournalPosition>>,
    pub(crate) backlog: RefCell<Backlog>,
    /// Notified after each read of the journal, and each that an idle cluster makes needless.
    pub(crate) polled: Notify,
    /// Since when the core may lack something that the peer has; `None` if it does not.
    pub(crate) behind_since: Cell<Option<Monotonic>>,
    /// Whether the peer's journal has listed a client's write that the core has yet to pull.
    pub(crate) has_missed_write: Cell<bool>,
    /// Whether the peer has reported that it is catching up itself.
    pub(crate) is_catching_up: Cell<bool>,
    /// Closed when the core is no longer a peer.
    pub(crate) removed: Gate,
}

impl Peer {
    fn new(core: PeerCore, saved: &[SavedPosition]) -> Self {
        let is_its = |one: &&SavedPosition| {
            (one.position.log, one.part, &one.shards)
                == (core.node.incarnation, core.part, &core.shards)
        };
        let position = Cell::new(saved.iter().find(is_its).map(|one| one.position));

        Self {
            core,
            seen: position.clone(),
            position,
            backlog: RefCell::default(),
            polled: Notify::new(),
            behind_since: Cell::new(Some(time::now())),
            has_missed_write: Cell::new(false),
            is_catching_up: Cell::new(false),
            removed: Gate::new(),
        }
    }

    pub(crate) fn behind(&self) -> Duration {
        self.behind_since.get().map_or(Duration::ZERO, |since| time::now().since(since))
    }

    /// Records that the core may lack something from now on.
    pub(crate) fn fall_behind(&self) {
        self.behind_since.set(self.behind_since.get().or(Some(time::now())));
    }
}

/// The cursors of all cores of this node in the journals of another one.
pub(crate) struct KeptCursors {
    pub(crate) cursors: Vec<JournalCursor>,
    /// The epoch and the digest of the settings.
    pub(crate) valid_for: (i64, Option<u32>),
    pub(crate) taken_at: Monotonic,
}

/// All peers of a core.
#[derive(Default)]
pub(crate) struct Peers {
    all: RefCell<Vec<Rc<Peer>>>,
    /// The layout that the peers were taken from.
    layout: RefCell<Option<Rc<Layout>>>,
    /// The digest of the namespaces that the positions are valid for.
    namespaces: Cell<u32>,
    /// The last epoch in which a replica of this node's shards began to serve.
    last_gain: Cell<i64>,
    /// The positions on disk, as far as they are valid.
    saved: RefCell<Vec<SavedPosition>>,
    /// When the core last had everything of all its peers, and the storage layout at that time.
    pub(crate) caught_up: RefCell<Option<(Monotonic, Option<Rc<Layout>>)>>,
    /// What this core's last digest reads have used, by node.
    pub(crate) cursors: RefCell<BTreeMap<Arc<str>, KeptCursors>>,
    /// How often a peer's journal showed that a read did not need its samples.
    pub(crate) digest_reads: Cell<u64>,
    /// How often a read had to merge a peer's samples.
    pub(crate) merged_reads: Cell<u64>,
}

impl Peers {
    pub(super) fn new(namespaces: u32) -> Self {
        Self { namespaces: Cell::new(namespaces), ..Self::default() }
    }

    pub(crate) fn all(&self) -> Ref<'_, Vec<Rc<Peer>>> {
        self.all.borrow()
    }

    pub(crate) fn are_of(&self, layout: &Rc<Layout>) -> bool {
        self.layout.borrow().as_ref().is_some_and(|known| Rc::ptr_eq(known, layout))
    }

    /// Makes `cores` the peers, and returns those that are new.
    pub(crate) fn update(&self, mut cores: Vec<PeerCore>, layout: Rc<Layout>) -> Vec<Rc<Peer>> {
        self.all().iter().for_each(|peer| {
            if cores.contains(&peer.core) {
                peer.core.epoch.set(layout.topology.epoch());
            }
        });
        self.layout.replace(Some(layout));
        self.cursors.take();

        let mut all = self.all.borrow_mut();
        let saved = self.saved.borrow();
        all.extract_if(.., |peer| !cores.contains(&peer.core))
            .for_each(|peer| peer.removed.close());
        cores.retain(|core| all.iter().all(|peer| peer.core != *core));

        let new: Vec<_> = cores.into_iter().map(|core| Rc::new(Peer::new(core, &saved))).collect();
        all.extend(new.iter().cloned());
        debug_assert!(
            all.iter().all(|peer| !peer.removed.is_closed()),
            "no listed peer is removed"
        );
        new
    }

    /// Discards all positions if the namespaces have changed. They have moved past batches of a
    /// namespace that was deleted and is back, or that a shorter retention had hidden.
    pub(super) fn adopt_namespaces(&self, digest: u32) {
        if self.namespaces.replace(digest) != digest {
            self.discard();
        }
    }

    /// Discards all positions if a replica has begun to serve. Batches from before do not concern
    /// it, and it may know a batch from another shard without having its samples of this one.
    pub(super) fn adopt_gain(&self, last_gain: i64) {
        if self.last_gain.replace(last_gain) != last_gain {
            self.discard();
        }
    }

    fn discard(&self) {
        self.all.take().iter().for_each(|peer| peer.removed.close());
        self.layout.take();
        self.cursors.take();
        self.saved.take();
    }

    /// The digest of what positions are valid for.
    fn validity(&self) -> u32 {
        match self.last_gain.get() {
            0 => self.namespaces.get(),
            epoch => murmur3_32(self.namespaces.get(), &epoch.to_le_bytes()),
        }
    }

    /// Uses the positions that [`Self::save`] returned before a restart.
    pub(crate) fn restore(&self, (positions, validity): &(Vec<SavedPosition>, u32)) {
        if *validity == self.validity() {
            self.saved.replace(positions.clone());
        }
    }

    /// The positions to write to disk, with what they are valid for. A node that was not reached
    /// since the start keeps its saved positions.
    pub(crate) fn save(&self) -> (Vec<SavedPosition>, u32) {
        let all = self.all();
        let mut saved = self.saved.borrow_mut();
        let current = all.iter().filter_map(|peer| {
            let PeerCore { node, part, shards, .. } = peer.core.clone();
            let position = peer.position.get()?;
            Some(SavedPosition { node: node.id.to_string(), part, shards, position })
        });
        saved.retain(|one| all.iter().all(|peer| *peer.core.node.id != *one.node));
        saved.splice(..0, current);
        (saved.clone(), self.validity())
    }
}

impl Cluster {
    /// The other nodes that serve shards which this one serves, with these shards.
    pub(crate) fn co_owners(&self, layout: &Layout) -> Sources {
        let topology = &layout.topology;
        let own = (0..topology.shard_count()).filter(|at| topology.is_served_by(*at, &self.me.id));
        let pairs = own.flat_map(|at| topology.serving(at).map(move |one| (&one.instance, at)));
        self.sources(layout, pairs)
    }

    /// Groups pairs of a node and a shard by node, without this one.
    pub(crate) fn sources<'a>(
        &self,
        layout: &Layout,
        pairs: impl Iterator<Item = (&'a Arc<str>, u32)>,
    ) -> Sources {
        let mut by_node = BTreeMap::new();
        for (node, shard) in pairs.filter(|(node, _)| !self.is_me(node)) {
            let none = || ShardSet::new(layout.topology.shard_count());
            by_node.entry(node).or_insert_with(none).insert(shard);
        }
        by_node.into_iter().map(|(node, shards)| (self.member(node), Arc::new(shards))).collect()
    }

    /// The cores that may have series of this one, on the nodes that were reached.
    pub(crate) fn peer_cores(&self, layout: &Layout) -> Vec<PeerCore> {
        self.cores_of(&self.co_owners(layout), layout.topology.epoch())
    }

    /// The cores of `nodes` that may have series of this one in `epoch`.
    pub(crate) fn cores_of(&self, nodes: &[(Member, Arc<ShardSet>)], epoch: i64) -> Vec<PeerCore> {
        let mut cores = Vec::new();
        for (node, shards) in nodes {
            let parts = (0..node.cores).map(|core| ShardRange::of_core(CoreId(core), node.cores));
            let core = |part| {
                let node = node.clone();
                let shards = Arc::clone(shards);
                let epoch = Cell::new(epoch);
                PeerCore { node, part, shards, epoch, is_move: false }
            };
            cores.extend(parts.filter(|part| part.overlaps(self.node.digests.part())).map(core));
        }

        cores
    }

    /// Whether other nodes have shards of this one.
    #[must_use]
    pub fn has_co_owners(&self) -> bool {
        self.layout().is_some_and(|layout| layout.topology.is_replicated())
    }

    /// Whether a node is catching up, as far as this core knows.
    #[must_use]
    pub fn is_behind(&self, node: &str) -> bool {
        let peers = self.peers.all();
        if self.is_me(node) {
            return !peers.is_empty() && self.is_catching_up();
        }
        peers.iter().any(|peer| *peer.core.node.id == *node && peer.is_catching_up.get())
    }

    /// Whether this core has missed writes that it is about to get, or has not looked yet.
    pub(crate) fn is_catching_up(&self) -> bool {
        let peers = self.peers.all();
        let mut up = peers.iter().filter(|peer| self.is_up(&peer.core.node.id));
        peers.is_empty()
            || up.any(|peer| peer.position.get().is_some() && peer.behind_since.get().is_some())
    }

    /// Sends a request to a core of another node.
    pub(crate) async fn call_core<Q>(
        &self,
        peer: &PeerCore,
        request: Q,
        timeout: Duration,
    ) -> Result<<(CoreHeader, Q) as Rpc>::Response, RpcError>
    where
        (CoreHeader, Q): Rpc,
    {
        let header = CoreHeader {
            core: peer.part,
            settings: self.settings(),
            epoch: peer.epoch.get(),
            is_move: peer.is_move,
            has_bucket: self.node.bucket().is_some(),
        };
        let to = To { incarnation: Some(peer.node.incarnation), ..To::node(&peer.node.id) };
        rpc::call(&self.links, to, (header, request), timeout).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_metric::NamespaceId;
    use m3_testing::Random;

    #[test]
    fn a_backlog_has_every_missed_period_once_in_little_memory() {
        let mut random = Random::new("a_backlog_has_every_missed_period");
        for minutes in [100, 10_000, 1_000_000_i64] {
            let mut backlog = Backlog::default();
            let mut missed = Vec::new();
            for _ in 0..random.below(600_u32) {
                let first_ns = Span::from_s(60 * random.below(minutes)).0;
                let last_ns = first_ns + Span::from_s(random.below(900)).0;
                let period = Period { namespace: NamespaceId(random.below(2)), first_ns, last_ns };
                backlog.add(period);
                missed.push(period);
            }

            assert!(backlog.periods.len() <= PERIODS_MAX);
            missed.iter().for_each(|period| assert_eq!(backlog.of(*period), [*period]));
        }
    }
}
