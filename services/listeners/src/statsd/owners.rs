//! Which cores of which nodes aggregate a StatsD metric.
//!
//! Metrics are divided into [`PARTITIONS`] by a hash, and each partition belongs to one shard: of
//! the aggregator tier if there is one, or else of storage. Unlike shards, partitions are the same
//! in every placement, so old and new owners can compare what they have.
//!
//! The owners of an interval are all nodes that had the shard at some time during it, joining ones
//! included. So a change of the placement does not split an interval's values.

use m3_cluster::topology::Topology;
use m3_coordinator::Coordinator;
use m3_coordinator::rpc::RpcError;
use m3_io::mesh::Port;
use m3_io::{CoreId, ReplyTo};
use m3_metric::Span;
use m3_metric::murmur3::murmur3_32;
use m3_peer::{Links, PeerInfo, To};
use m3_state::message::{NodeMessage, StatsdRequest};
use m3_status::ClusterView;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// All nodes must agree on this number, and on the hashes below.
pub(super) const PARTITIONS: usize = 256;
/// How long a former owner is remembered: more than the longest interval.
const REMEMBERED_FOR: Span = Span::from_s(25 * 3600);

/// The partition of the metric with these labels.
pub(super) fn partition_of(id: &[u8]) -> usize {
    murmur3_32(0, id) as usize % PARTITIONS
}

/// One core of a node that runs with `cores`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot {
    pub node: Arc<str>,
    pub core: u16,
    cores: u16,
}

/// One core's knowledge of the owners.
pub(super) struct Owners {
    pub me: Arc<str>,
    cores: u16,
    coordinator: Rc<Coordinator>,
    pub links: Rc<Links>,
    port: Rc<Port<NodeMessage>>,
    /// For each partition its nodes, and until when they owned it; `i64::MAX` if they still do.
    until_ns: RefCell<Vec<BTreeMap<Arc<str>, i64>>>,
    /// The present owners of any partition, with their numbers of cores when last checked.
    nodes: RefCell<BTreeMap<Arc<str>, u16>>,
    /// Grows whenever [`Self::slots`] may give other results.
    changes: Cell<u64>,
}

impl Owners {
    pub(super) fn new(
        me: Arc<str>,
        coordinator: Rc<Coordinator>,
        links: Rc<Links>,
        port: Rc<Port<NodeMessage>>,
    ) -> Self {
        Self {
            me,
            cores: coordinator.cores().last().map_or(1, |last| last.0 + 1),
            coordinator,
            links,
            port,
            until_ns: RefCell::new(vec![BTreeMap::new(); PARTITIONS]),
            nodes: RefCell::default(),
            changes: Cell::new(0),
        }
    }

    /// Uses the placements of `view` from `now_ns` on.
    pub(super) fn adopt(&self, view: &ClusterView, now_ns: i64) {
        // A deleted tier stays reachable for a while, in which it hands its last interval over.
        let tier = view.tier.as_ref().filter(|_| view.switch.is_none_or(|switch| switch.to_tier));
        let mut nodes = BTreeMap::new();

        for (partition, owners) in (0..=u8::MAX).zip(self.until_ns.borrow_mut().iter_mut()) {
            owners.values_mut().for_each(|until_ns| *until_ns = now_ns.min(*until_ns));
            owners.retain(|_, until_ns| now_ns.saturating_sub(*until_ns) < REMEMBERED_FOR.0);

            let shard = |of: &Topology| murmur3_32(0, &[partition]) % of.shard_count().max(1);
            let mut placements = tier.into_iter().chain(&view.topology);
            let Some(placement) = placements.find(|of| of.holders(shard(of)).next().is_some())
            else {
                continue;
            };

            for replica in placement.replicas(shard(placement)) {
                owners.insert(Arc::clone(&replica.instance), i64::MAX);
                nodes.insert(Arc::clone(&replica.instance), 0);
            }
        }

        self.nodes.replace(nodes);
        self.changes.set(self.changes.get() + 1);
    }

    /// A number that changes with the owners and their cores; `None` if there are no owners.
    pub(super) fn edition(&self) -> Option<u64> {
        let mut nodes = self.nodes.borrow_mut();
        for (node, cores) in nodes.iter_mut() {
            let Some(peer) = self.links.peer(node) else { continue };
            if std::mem::replace(cores, peer.cores) != peer.cores {
                self.changes.set(self.changes.get() + 1);
            }
        }

        (!nodes.is_empty()).then(|| self.changes.get())
    }

    /// The nodes that have owned a partition at some time since `since_ns`.
    pub(super) fn nodes(&self, partition: usize, since_ns: i64) -> Vec<Arc<str>> {
        let all = &self.until_ns.borrow()[partition];
        let recent = all.iter().filter(|(_, until_ns)| **until_ns >= since_ns);
        recent.map(|(node, _)| Arc::clone(node)).collect()
    }

    /// The cores of those of [`Self::nodes`] that were ever reached.
    pub(super) fn slots(&self, partition: usize, since_ns: i64) -> BTreeSet<Slot> {
        let nodes = self.nodes(partition, since_ns);
        nodes.iter().filter_map(|node| self.slot(node, partition)).collect()
    }

    /// The core of `node` for a partition; `None` if the node was never reached.
    pub(super) fn slot(&self, node: &Arc<str>, partition: usize) -> Option<Slot> {
        let cores = if *node == self.me { self.cores } else { self.links.peer(node)?.cores };
        let core = u16::try_from(partition).ok()?.checked_rem(cores)?;
        Some(Slot { node: Arc::clone(node), core, cores })
    }

    /// Whether this core has a link to another node.
    pub(super) fn is_up(&self, node: &str) -> bool {
        self.links.peer(node).is_some_and(|peer| peer.is_up)
    }

    /// The link for requests to a slot, if its node is up and still has the same cores.
    pub(super) fn address<'a>(&self, slot: &'a Slot) -> Option<To<'a>> {
        let is_same = |peer: &PeerInfo| peer.is_up && peer.cores == slot.cores;
        let peer = self.links.peer(&slot.node).filter(is_same)?;
        let core = self.coordinator.cluster()?.receiving_core(slot.cores);
        Some(To::core(&slot.node, core.0, peer.incarnation))
    }

    /// Has a core of this node serve a request; this core if none is named.
    pub(super) async fn call_core<T: Send>(
        &self,
        core: Option<u32>,
        request: impl FnOnce(ReplyTo<Result<T, RpcError>>) -> StatsdRequest,
    ) -> Result<T, RpcError> {
        let core = core.map_or(Some(self.port.core().0), |core| u16::try_from(core).ok());
        let core = core.filter(|core| *core < self.cores).ok_or(RpcError::CoreCountChanged)?;
        self.port.call(CoreId(core), |reply| NodeMessage::Statsd(Box::new(request(reply)))).await?
    }
}
