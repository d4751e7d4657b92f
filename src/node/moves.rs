//! Drives the shard moves that concern this node: it copies, freezes and finishes the shards that
//! it joins, and thaws those of its own that stay frozen (decision 0040). Runs on core 0.
//!
//! The placement alone says what is to be done, so a move resumes after a restart.

use super::control_plane::{ControlError, ControlPlane};
use super::core::Core;
use super::freeing::Freeing;
use m3_cluster::placement::Placement;
use m3_cluster::topology::{Move, Topology};
use m3_coordinator::message::replica::ReplicaError;
use m3_coordinator::replica::Replica;
use m3_io::time::{self, Monotonic};
use m3_io::{Backoff, race};
use m3_metric::ShardSet;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How often a node without news looks for work.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The first pause after a failure, which doubles up to [`CHECK_EVERY`]. It is short, since a
/// source adopts a freeze a moment after this node at most.
const RETRY_AFTER: Duration = Duration::from_millis(10);
/// The least time between two freezes for the same shards, or for the rest of them.
const FREEZE_EVERY: Duration = Duration::from_secs(10);
/// An owner takes back a freeze that has lasted this long.
const THAW_AFTER: Duration = Duration::from_secs(30);

/// Why a step of a move is repeated.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error("some of the frozen shards cannot be copied yet")]
    Incomplete,
}

/// The moves to this node.
struct Joining<'a> {
    core: &'a Core,
    control_plane: &'a ControlPlane,
    freeing: &'a Freeing,
    replica: &'a Rc<Replica>,
    id: &'a str,
    /// When the present freeze began.
    frozen_since: Option<Monotonic>,
    /// The earliest time of the next freeze.
    next_freeze: Monotonic,
}

/// The node's part in moves.
pub(super) struct Moves {
    pub core: Rc<Core>,
    pub control_plane: Rc<ControlPlane>,
    pub freeing: Rc<Freeing>,
}

impl Moves {
    /// Takes part in moves; never returns.
    pub(super) async fn run_moves(&self) {
        race(Box::pin(self.join_shards()), self.thaw()).await;
    }

    /// The adopted placement, once this process is known to be the instance that has its id.
    fn own_topology(&self) -> Option<Topology> {
        let topology = self.control_plane.view()?.own()?.clone();
        let id = &self.core.shared.settings.config.host.id;
        let is_named = topology.instances().any(|instance| **instance == **id);
        (!is_named || self.core.coordinator.cluster()?.owns_address()).then_some(topology)
    }

    async fn join_shards(&self) {
        let replica = loop {
            match self.core.coordinator.replica() {
                Some(replica) => break replica,
                None => self.control_plane.wait_for_change(CHECK_EVERY).await,
            }
        };

        let id = &self.core.shared.settings.config.host.id;
        let next_freeze = time::now();
        let mut joining = Joining {
            core: &self.core,
            control_plane: &self.control_plane,
            freeing: &self.freeing,
            replica,
            id,
            frozen_since: None,
            next_freeze,
        };
        let mut backoff = Backoff::new(RETRY_AFTER, CHECK_EVERY);
        let mut logged = None;

        loop {
            let Some(topology) = self.own_topology() else {
                self.control_plane.wait_for_change(CHECK_EVERY / 10).await;
                continue;
            };

            let result = joining.step(&topology).await;
            let is_current =
                self.control_plane.view().is_some_and(|now| now.own_epoch() == topology.epoch());
            let problem = result.as_ref().err().filter(|_| is_current).map(ToString::to_string);
            let is_lasting = backoff.is_at_max();
            if let Some(why) = problem.as_ref().filter(|_| is_lasting && problem != logged) {
                tracing::warn!(why, "shards cannot move to this node yet");
                logged.clone_from(&problem);
            }

            replica.update_moves(|status| status.problem = problem.filter(|_| is_lasting));
            match result {
                Err(_) if is_current => {
                    self.control_plane.wait_for_change(backoff.next_pause()).await;
                    continue;
                }
                Ok(false) if is_current => self.control_plane.wait_for_change(CHECK_EVERY).await,
                _ => {}
            }

            backoff.reset();
            logged = None;
        }
    }

    /// Takes back the freezes of this node's shards that last too long; never returns.
    async fn thaw(&self) {
        let id = &self.core.shared.settings.config.host.id;
        let mut seen = BTreeMap::new();

        loop {
            time::tick(CHECK_EVERY).await;
            let Some(topology) = self.own_topology() else { continue };
            let is_own = |one: &&Move| topology.holders(one.shard).any(|of| *of.instance == **id);
            let freezes = topology.moves().iter().filter(is_own).filter_map(|one| one.frozen_at);
            let since = |at: i64| (at, seen.get(&at).copied().unwrap_or_else(time::now));
            seen = freezes.map(since).collect();

            for (at, _) in seen.iter().filter(|(_, since)| time::now().since(**since) >= THAW_AFTER)
            {
                let thaw = |placement: &mut Placement| placement.thaw(*at, self.core.node.now_ns());
                match self.control_plane.change_placement(thaw).await {
                    Ok(true) => {
                        tracing::warn!("took back a freeze that its joining node did not end")
                    }
                    Ok(false) => {}
                    Err(why) => tracing::debug!(%why, "a freeze cannot be taken back yet"),
                }
            }
        }
    }
}

impl Joining<'_> {
    /// Does what `topology` calls for. Returns whether the next step is due at once.
    async fn step(&mut self, topology: &Topology) -> Result<bool, StepError> {
        let moves: Vec<&Move> = topology.moves().iter().filter(|one| *one.to == *self.id).collect();
        if self.replica.move_status().shards == 0 && !moves.is_empty() {
            tracing::info!(shards = moves.len(), "copying shards that move to this node");
        }
        self.replica.set_joining(moves.iter().map(|one| one.shard).collect());

        let none = || ShardSet::new(topology.shard_count());
        let mut frozen = none();
        let mut copied = none();
        for one in &moves {
            if one.frozen_at.is_some() { &mut frozen } else { &mut copied }.insert(one.shard);
        }

        if !frozen.is_empty() {
            self.frozen_since.get_or_insert_with(time::now);
            return self.finish(topology, &frozen).await;
        }

        if let Some(since) = self.frozen_since.take() {
            self.replica.update_moves(|status| status.last_freeze = time::now().since(since));
            self.next_freeze = time::now().plus(FREEZE_EVERY);
        }

        self.freeing.free_shards(topology).await;
        if moves.is_empty() {
            self.next_freeze = time::now();
            return Ok(false);
        }

        self.freeing.keep_shards(&copied, false).await?;
        let ready = self.replica.copy_shards(topology.epoch()).await?;
        if ready.is_empty() || time::now() < self.next_freeze {
            return Ok(ready.is_empty());
        }

        let begun = time::now();
        let now_ns = self.core.node.now_ns();
        let freeze = |placement: &mut Placement| placement.freeze(self.id, &ready, now_ns);
        let is_frozen = self.control_plane.change_placement(freeze).await?;
        if is_frozen {
            self.frozen_since = Some(begun);
            self.replica.update_moves(|status| status.freezes += 1);
        }
        Ok(is_frozen)
    }

    /// Runs the last round of the `frozen` shards, and becomes their owner. Returns whether it did.
    async fn finish(&self, topology: &Topology, frozen: &ShardSet) -> Result<bool, StepError> {
        let control_plane = self.control_plane;
        let node = &self.core.node;
        self.freeing.keep_shards(frozen, true).await?;

        let shards = self.replica.pull_frozen(topology.epoch()).await?;
        if !control_plane.is_complete() && !topology.is_holder(self.id) {
            // An earlier process with another directory may have sent the finish of any of them.
            if shards.len() < frozen.len() as usize {
                return Err(StepError::Incomplete);
            }
            control_plane.set_complete().await?;
        }

        for resolution in node.catalog().downsampling.resolutions() {
            if let Some(progress) = self.core.coordinator.windows.statuses.progress(resolution) {
                control_plane.record_progress(resolution, progress).await;
            }
        }

        let finish = |placement: &mut Placement| placement.finish(self.id, &shards, node.now_ns());
        let is_finished = control_plane.change_placement(finish).await?;
        if is_finished {
            tracing::info!(shards = shards.len(), "took over shards");
            self.replica.update_moves(|status| status.finished_shards += shards.len() as u64);
        }
        Ok(is_finished)
    }
}
