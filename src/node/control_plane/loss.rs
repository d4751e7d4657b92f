//! Tracks whether this replica has every write that it acknowledged.
//!
//! The node knows this from the complete marker in its directory, and rejects reads while it lacks
//! data. A key in etcd only saves other nodes futile requests. So neither a loss nor the recovery
//! from it needs etcd to be safe.
//!
//! A bootstrap that cannot show that it has restored everything leaves an *unrecovered loss*. The
//! node serves again, with a warning, until the operator accepts the loss (decision 0056).

use super::ControlError;
use super::ControlPlane;
use super::cluster_store::ClusterStore;
use crate::node::checkpoints::{Checkpoint, Checkpoints};
use m3_io::mesh::Port;
use m3_state::message::NodeMessage;

impl ControlPlane {
    /// Rereads the marker after all cores have replayed, before any serves.
    pub(in crate::node) async fn check_for_loss(&self) {
        let Some(cluster_store) = &self.cluster_store else { return };
        cluster_store.is_complete.set(cluster_store.marker.is_set().await);
        // Without a port no message is sent, so nothing can fail.
        let _ = cluster_store.refresh_view(None).await;
    }

    /// The checkpoints of a node that has shards in a cluster.
    pub(in crate::node) fn checkpoints(&self) -> Option<&Checkpoints> {
        self.cluster_store.as_ref()?.checkpoints.as_ref()
    }

    /// Records a loss if the data directory lacks a checkpoint that `peer` has `seen`. When this
    /// returns, no core serves reads from a directory that was rolled back.
    pub(in crate::node) async fn check_checkpoint(
        &self,
        seen: Option<Checkpoint>,
        peer: &str,
        port: Option<&Port<NodeMessage>>,
    ) -> Result<(), ControlError> {
        let Some((cluster_store, checkpoints)) =
            self.cluster_store.as_ref().zip(self.checkpoints())
        else {
            return Ok(());
        };
        let Some(seen) = seen.filter(|seen| !checkpoints.has(*seen)) else { return Ok(()) };
        let _turn = cluster_store.changing.acquire(1).await;

        if cluster_store.is_complete.replace(false) {
            tracing::error!(
                peer,
                "the data directory is older than this node's last run: it was rolled back to a \
                 snapshot, or is a copy. It is not read until it has bootstrapped from the other replicas"
            );
        }

        cluster_store.refresh_view(port).await?;
        cluster_store.marker.remove().await?;
        checkpoints.accept(seen);
        Ok(())
    }

    /// Makes the marker, if it is set, depend on the commit log of `epoch`. Returns whether it
    /// does.
    pub(in crate::node) async fn note_log(&self, epoch: u32) -> bool {
        let Some(cluster_store) = &self.cluster_store else { return true };
        let _turn = cluster_store.changing.acquire(1).await;
        cluster_store.is_complete.get() && cluster_store.marker.set(epoch).await.is_ok()
    }

    /// Whether the node serves shards of which it has lost samples.
    pub(in crate::node) fn has_lost(&self) -> bool {
        let has_lost = |cluster_store: &ClusterStore| {
            !cluster_store.is_complete.get() && cluster_store.is_incomplete_in_view()
        };
        self.cluster_store.as_ref().is_some_and(has_lost)
    }

    /// Whether the data directory has every write that the node acknowledged.
    pub(in crate::node) fn is_complete(&self) -> bool {
        self.cluster_store.as_ref().is_none_or(|cluster_store| cluster_store.is_complete.get())
    }

    /// Records that the node lacks no data. The cores learn of it with the next view.
    pub(in crate::node) async fn set_complete(&self) -> Result<(), ControlError> {
        let Some(cluster_store) = &self.cluster_store else { return Ok(()) };
        let _turn = cluster_store.changing.acquire(1).await;
        cluster_store.marker.set(0).await?;
        cluster_store.change_membership(&self.kv, |own| own.has_served = true).await?;
        cluster_store.is_complete.set(true);
        Ok(())
    }

    /// Ends a bootstrap, which `is_recovered` if it has surely restored all that the node had lost.
    pub(in crate::node) async fn end_bootstrap(
        &self,
        is_recovered: bool,
    ) -> Result<(), ControlError> {
        let Some(cluster_store) = &self.cluster_store else { return Ok(()) };
        if !is_recovered && cluster_store.has_lost_durable_writes().await {
            // Before the marker, or a crash would make the node forget the loss.
            let _turn = cluster_store.changing.acquire(1).await;
            cluster_store
                .change_membership(&self.kv, |own| own.has_unrecovered_loss = true)
                .await?;
        }
        self.set_complete().await
    }

    /// Forgets an unrecovered loss, on all cores. Returns whether there was one.
    pub(in crate::node) async fn accept_loss(
        &self,
        port: &Port<NodeMessage>,
    ) -> Result<bool, ControlError> {
        let Some(cluster_store) = &self.cluster_store else { return Ok(false) };
        let _turn = cluster_store.changing.acquire(1).await;
        if !cluster_store.membership.borrow().has_unrecovered_loss {
            return Ok(false);
        }

        cluster_store.change_membership(&self.kv, |own| own.has_unrecovered_loss = false).await?;
        cluster_store.refresh_view(Some(port)).await?;
        tracing::warn!("the loss of samples is accepted: queries no longer warn of it");
        Ok(true)
    }
}

impl ClusterStore {
    /// Whether an incomplete node may have lost more than `commitlog.ack: buffered` allows. One
    /// that is placed with available shards before it has ever run has lost nothing, and etcd has
    /// no checkpoint of it.
    async fn has_lost_durable_writes(&self) -> bool {
        if self.marker.lacks_only_buffered().await {
            return false;
        }
        let has_served = self.membership.borrow().has_served;
        has_served || !matches!(self.published_checkpoint().await, Ok(None))
    }

    /// Sends the cores a view that says whether this node is complete.
    async fn refresh_view(&self, port: Option<&Port<NodeMessage>>) -> Result<(), ControlError> {
        let Some(before) = self.view.borrow().clone() else { return Ok(()) };
        self.set_view((*before).clone(), port).await
    }

    /// Whether the cores' view says that this node lacks samples.
    pub(super) fn is_incomplete_in_view(&self) -> bool {
        self.view.borrow().as_ref().is_some_and(|view| view.incomplete.contains(self.host_id()))
    }
}
