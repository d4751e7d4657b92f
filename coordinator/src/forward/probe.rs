//! Tells a target that is down from one that only this node cannot reach.
//!
//! In the first case requests are retried for minutes, since a job that fails sends its samples
//! twice. In the second the core gives up, and the leader has other replicas send its shards.

use super::{Forwarder, SendError, Target};
use crate::cluster::Cluster;
use crate::rpc::ProbeTarget;
use m3_dbnode::forward::TargetId;
use m3_io::time;
use std::time::Duration;

/// How long a target may accept nothing before it is probed.
pub(super) const PROBE_AFTER: Duration = Duration::from_secs(5);
/// A peer has half of this time, so that a target that is slow for all is not blamed on one node.
const PROBE_WITHIN: Duration = Duration::from_secs(4);
/// The most peers that are asked each time.
const PEERS_MAX: usize = 2;

#[derive(Debug, thiserror::Error)]
pub(super) enum ProbeError {
    #[error(transparent)]
    Send(#[from] SendError),
    #[error("no response in {PROBE_WITHIN:?}")]
    Timeout,
    #[error("the node has no such forwarding target")]
    UnknownTarget,
}

impl Forwarder {
    pub(super) async fn probe(&self, target: TargetId) -> Result<(), ProbeError> {
        let sender = &self.target(target).ok_or(ProbeError::UnknownTarget)?.sender;
        let probed = time::timeout(PROBE_WITHIN, sender.probe()).await;
        Ok(probed.map_err(|_| ProbeError::Timeout)??)
    }

    /// Returns only when this core cannot send to a target while another replica can.
    pub(super) async fn fails_alone(&self, target: &Target) -> ProbeError {
        let sender = &target.sender;
        let Some(cluster) = self.fetcher.cluster.get().filter(|_| !sender.settings.no_retry) else {
            return std::future::pending().await;
        };

        loop {
            let last_success_ns = sender.stats().last_success_ns;
            time::sleep(PROBE_AFTER).await;
            let is_stuck = || sender.stats().last_success_ns == last_success_ns;

            // A probe before and after that of the peer, or the target may just have restarted.
            if is_stuck()
                && self.probe(target.id).await.is_err()
                && is_reached_by_peer(cluster, target.id).await
                && let Err(error) = self.probe(target.id).await
                && is_stuck()
            {
                sender.set_node_error(format!("{error}; other nodes reach it"));
                return error;
            }
        }
    }
}

async fn is_reached_by_peer(cluster: &Cluster, target: TargetId) -> bool {
    let Some(layout) = cluster.layout().filter(|layout| layout.topology.is_replicated()) else {
        return false;
    };

    let peers = layout.topology.instances().filter(|id| !cluster.is_me(id) && cluster.is_up(id));
    for peer in peers.take(PEERS_MAX) {
        let deadline = time::now().plus(PROBE_WITHIN / 2);
        if cluster.call(peer, ProbeTarget { target }, deadline).await.is_ok() {
            return true;
        }
    }
    false
}
