//! The two placements of a cluster: that of the storage nodes, and that of the aggregator tier
//! (decision 0043).
//!
//! A node is in one of them at most. [`Cluster::layout`] is that of its own side, by which it
//! replicates, moves shards and computes windows. Requests of clients name the side that they need.

use super::layout::{Layout, Side};
use super::{Cluster, NO_PLACEMENT};
use crate::CoordinatorError;
use crate::message::windows::WindowsMessage;
use crate::rpc::ReadError;
use m3_cluster::topology::{Acks, Topology, Verdict, WriteLevel};
use m3_dbnode::catalog::TierRouting;
use m3_io::time;
use m3_metric::ShardSet;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The error for a request that needs the tier while its placement is missing.
pub(crate) const NO_TIER: &str = "this node has no usable placement of m3aggregator";

/// Why windows wait for a member of a pair.
const OUT_OF_SYNC: &str = "it was down, cut off or overloaded, and may lack samples that only the \
    other member of its shard set has: start that one, or replace it if it is lost";

/// Nothing waits for an aggregator of a deleted tier that has been down this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

impl Cluster {
    /// Whether this node has the role `aggregator`.
    #[must_use]
    pub fn is_aggregator(&self) -> bool {
        self.side == Side::Tier
    }

    /// The side that this node belongs to.
    pub(crate) const fn side(&self) -> Side {
        self.side
    }

    /// Uses other placements from now on; `None` for one that does not exist.
    pub fn set_topologies(&self, storage: Option<Topology>, tier: Option<Topology>) {
        let members = || storage.iter().chain(&tier).flat_map(Topology::instances);
        self.node.retain_peer_clocks(|node| members().any(|id| **id == *node));

        let (own, other) = match self.side {
            Side::Storage => (storage, tier),
            Side::Tier => (tier, storage),
        };
        let is_named = |other: &Topology| other.instances().any(|id| self.is_me(id));
        self.has_wrong_role.set(other.as_ref().is_some_and(is_named));
        self.other_layout
            .replace(other.map(|other| Rc::new(self.lay_out(self.side.other(), other))));
        self.set_topology(own);
    }

    const fn layout_cell(&self, side: Side) -> &RefCell<Option<Rc<Layout>>> {
        match (side, self.side) {
            (Side::Storage, Side::Storage) | (Side::Tier, Side::Tier) => &self.layout,
            _ => &self.other_layout,
        }
    }

    /// The present layout of a side; `None` as long as that has no placement.
    pub(crate) fn layout_of(&self, side: Side) -> Option<Rc<Layout>> {
        let mut layout = self.layout_cell(side).borrow_mut();
        let present = layout.as_mut()?;
        debug_assert_eq!(present.side, side, "each side has its own layout");
        // A node that has started again may have other cores, and knows no ordinals.
        if present.members.iter().any(|known| self.member(&known.id) != *known) {
            *present = Rc::new(self.lay_out(side, present.topology.clone()));
        }
        Some(Rc::clone(present))
    }

    /// The present layout of a side, for a request that needs one.
    pub(crate) fn placed_layout_of(&self, side: Side) -> Result<Rc<Layout>, CoordinatorError> {
        let why = if side == Side::Tier { NO_TIER } else { NO_PLACEMENT };
        self.layout_of(side).ok_or_else(|| CoordinatorError::Unavailable(why.to_owned()))
    }

    /// The layouts of both sides, as far as they exist.
    pub(crate) fn layouts(&self) -> impl Iterator<Item = Rc<Layout>> {
        [Side::Storage, Side::Tier].into_iter().filter_map(|side| self.layout_of(side))
    }

    /// The nodes of the other side that hold or copy shards, and are up.
    pub(crate) fn other_side(&self) -> Vec<Arc<str>> {
        self.other_layout.borrow().iter().flat_map(|layout| self.others_in(layout)).collect()
    }

    /// The epoch of a side's placement; 0 without one.
    pub(crate) fn epoch_of(&self, side: Side) -> i64 {
        self.layout_cell(side).borrow().as_ref().map_or(0, |layout| layout.topology.epoch())
    }

    /// The epochs of both sides. A request is planned again when either changes.
    pub(crate) fn epochs(&self) -> [i64; 2] {
        [Side::Storage, Side::Tier].map(|side| self.epoch_of(side))
    }

    /// How samples are divided between the sides; `None` if none go to a tier.
    ///
    /// A tier may be deleted because its machines are gone. Its last windows must not block writes.
    #[must_use]
    pub fn tier_routing(&self) -> Option<TierRouting> {
        let catalog = self.node.catalog();
        let routing = catalog.tier.filter(|_| catalog.downsampling.is_used())?;
        (!routing.is_deleted() || !self.is_tier_abandoned()).then_some(routing)
    }

    /// Whether a node has been down for so long that a deleted tier does without it.
    #[must_use]
    pub fn is_abandoned(&self, node: &str) -> bool {
        let since = self.links.peer(node).map_or(self.placed_at.get(), |peer| peer.since);
        !self.is_up(node) && time::now().since(since) >= ABANDONED_AFTER
    }

    fn is_tier_abandoned(&self) -> bool {
        let Some(layout) = self.layout_of(Side::Tier) else { return true };
        let shards = ShardSet::all(layout.topology.shard_count());
        let mut acks = Acks::new(&layout.topology, self.write_level(&layout), shards);
        for member in layout.members.iter().filter(|member| self.is_abandoned(&member.id)) {
            acks.fail(&member.id, "");
        }
        matches!(acks.verdict(), Verdict::Failed(_))
    }

    /// Fails on a member of a pair that has yet to get from the other what it missed before its
    /// start. If that one stopped now, windows would wait until it is back.
    pub fn check_caught_up(&self) -> Result<(), CoordinatorError> {
        let has_caught_up = self.peers.caught_up.borrow().is_some();
        let pair = self.layout().filter(|own| own.has_pairs() && !has_caught_up);
        let others = pair.map(|layout| self.co_owners(&layout)).unwrap_or_default();
        if others.is_empty() || others.iter().any(|(node, _)| !self.is_up(&node.id)) {
            return Ok(());
        }
        let why = "the aggregator is catching up with the other member of its shard set";
        Err(CoordinatorError::Unavailable(why.to_owned()))
    }

    /// Notes that this core has everything that its peers have.
    pub(crate) fn note_caught_up(&self) {
        self.peers.caught_up.replace(Some((time::now(), self.layout_of(Side::Storage))));
    }

    /// False on a member of a pair that may lack writes which the other one acknowledged alone.
    ///
    /// A write waits for each member that its coordinator reaches. So a member has all writes if it
    /// has caught up since its start, was not cut off from the storage nodes after that, and has
    /// pulled those that it rejected.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        if self.layout().is_none_or(|own| !own.has_pairs() || self.co_owners(&own).is_empty()) {
            return true;
        }
        if self.peers.all().iter().any(|peer| peer.has_missed_write.get()) {
            return false;
        }
        let caught_up = self.peers.caught_up.borrow();
        let Some((at, Some(storage))) = &*caught_up else { return false };

        let reached = self.other_side();
        let links = || reached.iter().filter_map(|node| Some((node, self.links.peer(node)?)));
        let has_unbroken_link = links().any(|(_, link)| link.since <= *at);
        let was_cut_off = links().filter(|(_, link)| link.since > *at).any(|(node, link)| {
            let before = storage.members.iter().find(|known| known.id == *node && known.cores > 0);
            // A node that has restarted sent nothing while its link was down. Neither did a new
            // one, unless this node was isolated.
            before.map_or(!has_unbroken_link, |before| before.incarnation == link.incarnation)
        });
        !reached.is_empty() && !was_cut_off
    }

    /// Fails unless all cores of this node are in sync, so that it may compute windows alone.
    pub(crate) async fn check_all_in_sync(&self) -> Result<(), ReadError> {
        if !self.is_aggregator() {
            return Ok(());
        }
        let cores = self.port.call_all(|back| WindowsMessage::InSync(back).into()).await?;
        if cores.contains(&false) {
            return Err(ReadError::node(&self.me.id, OUT_OF_SYNC));
        }
        Ok(())
    }

    /// How many replicas of a layout must have what a client writes or deletes. The tier ignores
    /// the configured level, since its windows are computed once and kept for years.
    pub(crate) fn write_level(&self, layout: &Layout) -> WriteLevel {
        match layout.side {
            Side::Storage => self.levels().write,
            Side::Tier if layout.has_pairs() => WriteLevel::One,
            Side::Tier => WriteLevel::Majority,
        }
    }

    /// Whether the placement gives this node shards, even ones that it still copies. Otherwise it
    /// has no part in windows.
    #[must_use]
    pub fn has_windows(&self) -> bool {
        let is_own = |id: &Arc<str>| self.is_me(id) && self.owns_address();
        self.layout().is_some_and(|all| all.topology.storing().any(is_own))
    }
}
