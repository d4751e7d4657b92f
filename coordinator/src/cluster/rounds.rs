//! The ordinals that other nodes have of this core's series.
//!
//! Before ordinals become invalid, a core begins a new round and has all nodes that are up forget
//! those of earlier rounds. A node that is unreachable then may use them later: its write is
//! rejected, and it learns them again.

use super::Cluster;
use super::layout::Layout;
use crate::rpc::{self, ForgetOrdinals};
use m3_io::{Drained, Epoch, join_all};
use m3_metric::NamespaceId;
use m3_peer::To;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long other nodes may take to forget ordinals. They wait for their writes in progress.
const FORGET_WITHIN: Duration = Duration::from_secs(15);

/// The rounds of one namespace on one core.
#[derive(Debug)]
pub(super) struct Rounds {
    /// The round of the ordinals that are reported now.
    number: u64,
    /// The first round whose ordinals are still valid.
    first: u64,
    /// Held by the writes of others that are being stored.
    epoch: Epoch,
    /// The epochs before it that have not drained.
    forgotten: Vec<Drained>,
}

impl Default for Rounds {
    fn default() -> Self {
        Self { number: 1, first: 1, epoch: Epoch::default(), forgotten: Vec::new() }
    }
}

impl Rounds {
    /// The round of the ordinals that a write will learn, and the epoch that it holds while it is
    /// stored. `has` is the round of its own ordinals, or 0 without any; `None` if those are stale.
    pub(super) fn enter(&self, has: u64) -> Option<(u64, Epoch)> {
        let is_understood = has == 0 || (self.first..=self.number).contains(&has);
        is_understood.then(|| (self.number, self.epoch.clone()))
    }

    /// Begins the next round.
    fn begin(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Invalidates the ordinals from before `round`. When all that is returned has drained, no
    /// write in progress has any.
    fn end_before(&mut self, round: u64) -> Vec<Drained> {
        self.first = self.first.max(round);
        debug_assert!(self.first <= self.number, "the ordinals of the present round stay valid");
        self.forgotten.push(self.epoch.end());
        self.forgotten.retain(|drained| !drained.is_over());
        self.forgotten.clone()
    }
}

impl Cluster {
    /// The present round of this core's series.
    pub(crate) fn round(&self, namespace: NamespaceId) -> u64 {
        self.rounds.borrow_mut().entry(namespace).or_default().number
    }

    /// Begins to store a write of another node ([`Rounds::enter`]).
    pub(crate) fn enter_round(&self, namespace: NamespaceId, has: u64) -> Option<(u64, Epoch)> {
        self.rounds.borrow_mut().entry(namespace).or_default().enter(has)
    }

    /// Makes all other nodes forget the ordinals of this core's series in a namespace.
    pub(crate) async fn void_ordinals(self: &Rc<Self>, namespace: NamespaceId) {
        let round = self.rounds.borrow_mut().entry(namespace).or_default().begin();
        let core = self.port.core().0.into();

        let forget = async |node: Arc<str>| {
            let request = ForgetOrdinals { core, namespace, round };
            if let Err(error) =
                rpc::call(&self.links, To::node(&node), request, FORGET_WITHIN).await
            {
                tracing::debug!(%node, %error, "a node may have old ordinals");
            }
        };
        join_all(self.layouts().flat_map(|layout| self.others_in(&layout)).map(forget)).await;

        let drained = self.rounds.borrow_mut().entry(namespace).or_default().end_before(round);
        for one in drained {
            one.await;
        }
    }

    /// The other nodes of this side that hold or copy shards, and are up.
    pub(crate) fn others(&self) -> Vec<Arc<str>> {
        self.layout().map(|layout| self.others_in(&layout)).unwrap_or_default()
    }

    pub(crate) fn others_in(&self, layout: &Layout) -> Vec<Arc<str>> {
        layout.topology.storing().filter(|id| !self.is_me(id) && self.is_up(id)).cloned().collect()
    }
}
