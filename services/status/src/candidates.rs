//! What the other nodes have said about their ability to do some work, such as leading rule groups
//! or scraping. Each kind of work polls its own table, which works without etcd.
//!
//! Always holds: a peer that was down counts again only after it has responded again.

use crate::others::OtherNodes;
use m3_coordinator::Coordinator;
use m3_coordinator::polls::Polled;
use m3_io::{Notify, join_all};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// What a node tells its peers.
pub trait Digested: Clone + Default {
    /// A hash of this report about a node's ability to do work. Heartbeats carry it, so that peers
    /// notice a change. It must be computed the same way in all releases.
    fn digest(&self) -> u64;
}

#[derive(Default)]
struct Peer<C> {
    /// Its last response.
    candidacy: C,
    responds: bool,
}

/// The candidacies of all peers that have been asked.
pub struct Candidates<C> {
    peers: RefCell<BTreeMap<Arc<str>, Peer<C>>>,
    changed: Rc<Notify>,
}

/// Whether this process is one of the storage nodes of its cluster's placement.
#[must_use]
pub fn is_storage_node(others: &OtherNodes, coordinator: &Coordinator) -> bool {
    let mut placed = others.view.topology.iter().flat_map(|topology| topology.instances());
    placed.any(|node| *node == others.me)
        && coordinator.cluster().is_some_and(|cluster| cluster.owns_address())
}

impl<C: Digested> Candidates<C> {
    /// An empty table of the peers' reports on whether they can do some work, such as scraping.
    /// `changed` is notified when a peer's report changes, or the peer stops responding.
    #[must_use]
    pub fn new(changed: &Rc<Notify>) -> Self {
        Self { peers: RefCell::default(), changed: Rc::clone(changed) }
    }

    /// The last response of the peer `node`, or `None` if it does not currently respond.
    #[must_use]
    pub fn of(&self, node: &str) -> Option<C> {
        let peers = self.peers.borrow();
        peers.get(node).filter(|peer| peer.responds).map(|peer| peer.candidacy.clone())
    }

    /// Whether the peer `node` responds, and its cached report has the hash `digest`, so that it
    /// need not be fetched again. See [`Polled::is_current`].
    #[must_use]
    pub fn is_current(&self, node: &str, digest: u64) -> bool {
        self.of(node).is_some_and(|candidacy| candidacy.digest() == digest)
    }

    /// Records a peer's report on whether it can do work, or with `None` that it has not responded.
    pub fn record(&self, node: &Arc<str>, response: Option<C>) {
        if self.of(node).as_ref().map(C::digest) != response.as_ref().map(C::digest) {
            self.changed.notify_waiters();
        }

        let mut peers = self.peers.borrow_mut();
        let peer = peers.entry(Arc::clone(node)).or_default();
        peer.responds = response.is_some();
        if let Some(candidacy) = response {
            peer.candidacy = candidacy;
        }
    }

    /// Drops the peers that have left the placement, and marks those whose connection is down as
    /// not responding. It first asks the peers that were never asked whether they can do work,
    /// since this node would otherwise take over their work.
    pub async fn refresh(&self, others: &OtherNodes, polled: &dyn Polled) {
        let nodes = &others.view.addresses;
        let is_new =
            |node: &&Arc<str>| **node != others.me && !self.peers.borrow().contains_key(*node);
        join_all(nodes.keys().filter(is_new).map(|node| polled.fetch(node))).await;

        self.peers.borrow_mut().retain(|node, peer| {
            peer.responds &= others.links.peer(node).is_some_and(|link| link.is_up);
            nodes.contains_key(node)
        });
    }

    /// Makes the next [`Self::refresh`] ask all peers.
    pub fn forget(&self) {
        self.peers.borrow_mut().clear();
    }

    /// The peers that currently respond, each with its report on whether it can do work.
    #[must_use]
    pub fn responding(&self) -> Vec<(Arc<str>, C)> {
        self.select(|peer| peer.responds)
    }

    /// All peers, each with its last response.
    #[must_use]
    pub fn last_known(&self) -> Vec<(Arc<str>, C)> {
        self.select(|_| true)
    }

    fn select(&self, is_wanted: fn(&Peer<C>) -> bool) -> Vec<(Arc<str>, C)> {
        let peers = self.peers.borrow();
        let wanted = peers.iter().filter(|(_, peer)| is_wanted(peer));
        wanted.map(|(node, peer)| (Arc::clone(node), peer.candidacy.clone())).collect()
    }
}
