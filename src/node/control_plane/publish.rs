//! What a node writes to etcd by itself: that its new shards are available, the steps of moves,
//! who owns the shards, that it has lost samples, and its checkpoint.
//!
//! These are tasks of their own, so that an etcd that does not respond delays no adoption.

use super::ControlError;
use super::ControlPlane;
use super::cluster_store::ClusterStore;
use crate::node::checkpoints::Checkpoint;
use m3_cluster::admin::{Owners, TierSwitch, read_placement};
use m3_cluster::kv::cache::CachedKv;
use m3_cluster::kv::{Change, Compare, Kv};
use m3_cluster::limits::CAS_ATTEMPTS_MAX;
use m3_cluster::placement::{Placement, ShardState};
use m3_cluster::{Error, Scope, Service};
use m3_io::mesh::Port;
use m3_io::race;
use m3_io::time::{self, Monotonic};
use m3_state::message::{ADOPTED_WITHIN, NodeMessage};
use serde_json::json;
use std::time::Duration;

/// The delay before a failed write is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often a node checks whether its address has been confirmed.
const CONFIRMED_EVERY: Duration = Duration::from_millis(20);
const CHECKPOINT_EVERY: Duration = Duration::from_secs(1);
/// etcd keeps every write unless it is compacted. So the pause between two checkpoints there grows
/// by this with each one, up to the maximum, until none was needed for the quiet time.
const PAUSE_STEP: Duration = Duration::from_millis(30);
const PAUSE_MAX: Duration = Duration::from_secs(300);
const QUIET: Duration = Duration::from_secs(3600);

impl ControlPlane {
    /// Keeps etcd up to date with this node's state, as long as the node runs.
    pub(in crate::node) async fn run_publisher(&self) {
        let Some(cluster_store) =
            self.cluster_store.as_ref().filter(|cluster_store| cluster_store.has_shards())
        else {
            return;
        };
        loop {
            let adopted = cluster_store.has_adopted.notified();
            if cluster_store.owns_address()
                && cluster_store.stale_since.get().is_none()
                && let Err(why) = self.publish(cluster_store).await
            {
                cluster_store.has_news.set(true);
                cluster_store.warn(&format!("this node's state is not in etcd yet: {why}"));
            }

            let pause = if cluster_store.owns_address() { RETRY_AFTER } else { CONFIRMED_EVERY };
            race(adopted, time::sleep(pause)).await;
        }
    }

    async fn publish(&self, cluster_store: &ClusterStore) -> Result<(), ControlError> {
        if cluster_store.has_news.take()
            && let Some((placement, version)) = cluster_store.placement()?
        {
            let is_new = !cluster_store.membership.borrow().has_served;
            let own = placement.instances.get(cluster_store.host_id()).map(|own| &own.shards);
            let has_none = own.into_iter().flatten().all(|shard| {
                shard.state == ShardState::Initializing && shard.frozen_at().is_none()
            });
            if is_new && has_none && placement.is_initializing(cluster_store.host_id()) {
                cluster_store.publish_first_checkpoint().await?;
                // A node that has acknowledged nothing lacks nothing.
                self.set_complete().await?;
            }
            cluster_store.publish_shards(placement, version).await?;
        }
        Ok(cluster_store.publish_loss().await?)
    }

    /// Applies a step of a move to the placement in etcd, and waits until this node has adopted the
    /// result. `step` returns whether it changed anything, and so does this.
    pub(in crate::node) async fn change_placement(
        &self,
        step: impl Fn(&mut Placement) -> bool,
    ) -> Result<bool, ControlError> {
        let Some(cluster_store) = &self.cluster_store else { return Ok(false) };
        let etcd = cluster_store.etcd();
        let key = cluster_store.scope.placement_key(cluster_store.service());
        let mut attempts = 0;

        loop {
            let Some(stored) = etcd.get(&key).await? else { return Ok(false) };
            let mut placement = read_placement(&key, &stored)?;
            let adopted = self.view().map_or(0, |view| view.own_epoch());
            if cluster_store.is_rolled_back() || adopted > placement.cutover_ns.max(0) {
                // A step from an outdated placement could undo one that nodes have adopted.
                return Err(Error::RolledBack.into());
            }

            let is_changed = step(&mut placement);
            if is_changed {
                let document = placement.to_document().into_bytes();
                match etcd.compare_and_set(&key, stored.version, document).await {
                    Err(Error::Conflict { .. }) if attempts < CAS_ATTEMPTS_MAX => {
                        attempts += 1;
                        continue;
                    }
                    result => result?,
                };
            }

            let epoch = placement.cutover_ns;
            let has_epoch = || self.view().is_some_and(|view| view.own_epoch() >= epoch);
            cluster_store.wait_until(time::now().plus(ADOPTED_WITHIN), has_epoch).await?;
            return Ok(is_changed);
        }
    }

    /// Removes the placement of a deleted tier from the switch of `at_ns`. No node uses the tier
    /// after that. `is_handed_over` says whether the storage nodes have the inputs they need.
    pub(in crate::node) async fn retire_tier(
        &self,
        at_ns: i64,
        is_handed_over: bool,
    ) -> Result<(), Error> {
        let Some(cluster_store) = &self.cluster_store else { return Ok(()) };
        let etcd = cluster_store.etcd();
        let key = TierSwitch::key(&cluster_store.scope);
        let Some(stored) = etcd.get(&key).await? else { return Ok(()) };
        let mut switch = TierSwitch::decode(&key, &stored)?;
        if switch.at_ns == at_ns && switch.former.take().is_some() {
            switch.deleted_ns.take_if(|_| is_handed_over);
            etcd.compare_and_set(&key, stored.version, switch.encode()).await?;
            tracing::info!("the deleted tier has no windows left; its aggregators can be stopped");
        }
        Ok(())
    }

    /// etcd with the node's copy of it, and the scope of the cluster's keys.
    pub(in crate::node) fn shared_store(&self) -> Option<(&CachedKv, &Scope)> {
        self.cluster_store.as_ref().map(|shared| (&shared.store, &shared.scope))
    }

    /// Waits until this node adopts other documents, for `pause` at most.
    pub(in crate::node) async fn wait_for_change(&self, pause: Duration) {
        let Some(cluster_store) = &self.cluster_store else { return time::sleep(pause).await };
        race(cluster_store.has_adopted.notified(), time::sleep(pause)).await;
    }

    /// Writes checkpoints as long as the node runs. The other nodes keep them; etcd does too, for
    /// the case that the only node which saw one is down. That matters while `lacks_replica`.
    pub(in crate::node) async fn run_checkpoints(
        &self,
        port: &Port<NodeMessage>,
        lacks_replica: impl Fn() -> bool,
    ) {
        let Some((cluster_store, checkpoints)) =
            self.cluster_store.as_ref().zip(self.checkpoints())
        else {
            return;
        };

        let advance = async {
            loop {
                time::sleep(CHECKPOINT_EVERY).await;
                checkpoints.advance().await;
            }
        };

        let publish = async {
            let mut published = None::<Monotonic>;
            let mut pause = Duration::ZERO;

            loop {
                let since = published.map(|at| time::now().since(at));
                if since.is_some_and(|since| since > QUIET) {
                    pause = Duration::ZERO;
                }
                if since.is_none_or(|since| since >= pause && lacks_replica())
                    && cluster_store.owns_address()
                    && cluster_store.stale_since.get().is_none()
                {
                    match self.publish_checkpoint(cluster_store, port).await {
                        Ok(()) => published = Some(time::now()),
                        Err(why) => tracing::debug!(%why, "a checkpoint is not in etcd"),
                    }
                    pause = PAUSE_MAX.min(pause + PAUSE_STEP);
                }

                let is_waiting = published.is_none() && !cluster_store.owns_address();
                time::sleep(if is_waiting { CONFIRMED_EVERY } else { CHECKPOINT_EVERY }).await;
            }
        };
        race(advance, publish).await;
    }

    async fn publish_checkpoint(
        &self,
        cluster_store: &ClusterStore,
        port: &Port<NodeMessage>,
    ) -> Result<(), ControlError> {
        let seen = cluster_store.published_checkpoint().await?;
        self.check_checkpoint(seen, "etcd", Some(port)).await?;

        // The checkpoint of a former directory shows that there is something to restore. A peer's
        // heartbeat can confirm the address before this node has the placement that shows a loss.
        let may_have_lost = {
            let _turn = cluster_store.changing.acquire(1).await;
            let id = cluster_store.host_id();
            let is_placed = self.view().is_some_and(|view| view.addresses.contains_key(id));
            self.has_lost() || !is_placed && !self.is_complete()
        };
        let own = self.checkpoints().and_then(|all| all.own()).filter(|_| !may_have_lost);
        cluster_store.store_checkpoint(own).await
    }
}

impl ClusterStore {
    fn checkpoint_key(&self) -> String {
        self.scope.checkpoint_key(self.host_id())
    }

    /// The checkpoint that etcd has of this node.
    pub(super) async fn published_checkpoint(&self) -> Result<Option<Checkpoint>, Error> {
        let stored = self.etcd().get(&self.checkpoint_key()).await?;
        Ok(stored.and_then(|stored| serde_json::from_slice(&stored.value).ok()))
    }

    /// A node without a checkpoint in etcd counts as one that has never served. So it needs one
    /// before its shards are available, or the loss of its disk would go unreported.
    async fn publish_first_checkpoint(&self) -> Result<(), ControlError> {
        match &self.checkpoints {
            Some(all) if self.published_checkpoint().await?.is_none() => {
                self.store_checkpoint(all.own()).await
            }
            _ => Ok(()),
        }
    }

    async fn store_checkpoint(&self, own: Option<Checkpoint>) -> Result<(), ControlError> {
        let own = own.ok_or(ControlError::NoCheckpoint)?;
        let document = json!(own).to_string().into_bytes();
        self.etcd().uncounted().set(&self.checkpoint_key(), document).await?;
        Ok(())
    }

    /// The adopted placement of this node's side, and its version.
    fn placement(&self) -> Result<Option<(Placement, u64)>, Error> {
        let key = self.scope.placement_key(self.service());
        let adopted = self.adopted.borrow();
        // A placement of m3aggregator may be none of a tier.
        let is_used = self.view.borrow().as_ref().is_some_and(|view| view.own().is_some());
        let is_used = is_used || self.service() == Service::M3db;
        let Some(stored) = adopted.get(&key).filter(|_| is_used) else { return Ok(None) };
        Ok(Some((read_placement(&key, stored)?, stored.version)))
    }

    /// Marks this node's shards available that have no data yet, and records who owns shards.
    async fn publish_shards(&self, mut placement: Placement, version: u64) -> Result<(), Error> {
        let owners_key = Owners::key(&self.scope);
        let key = self.scope.placement_key(self.service());
        let mut then = Vec::new();
        if placement.is_initializing(self.host_id()) {
            placement.mark_available(self.host_id());
            then.push(Change::set(key.as_str(), placement.to_document()));
        }

        let recorded = self.adopted.borrow().get(&owners_key).cloned();
        if self.service() == Service::M3db
            && let Some(owners) = Owners::of(&placement).map(|owners| owners.encode())
            && recorded.as_ref().is_none_or(|recorded| *recorded.value != *owners)
        {
            then.push(Change::set(owners_key.as_str(), owners));
        }

        if then.is_empty() {
            return Ok(());
        }

        let recorded = recorded.map_or(0, |recorded| recorded.version);
        let when = vec![Compare::version(key, version), Compare::version(owners_key, recorded)];
        // If another node wins, the watch delivers its change, and this node tries again.
        self.etcd().txn(when, then).await.map(drop)
    }

    /// Publishes in etcd whether this node lacks samples, according to the cores' view.
    async fn publish_loss(&self) -> Result<(), Error> {
        let key = format!("{}{}", self.scope.incomplete_prefix(), self.host_id());
        let etcd = self.etcd().uncounted();
        let is_published = self.adopted.borrow().contains_key(&key);
        match (self.is_incomplete_in_view(), is_published) {
            (true, false) => {
                let why = json!({ "reason": "the data directory was empty, damaged or restored" });
                etcd.set(&key, why.to_string().into_bytes()).await.map(drop)
            }
            (false, true) => etcd.delete(&key).await.map(drop),
            _ => Ok(()),
        }
    }
}
