//! Ends a deleted aggregator tier once it has emitted its last windows. Runs on core 0.
//!
//! The aggregators know when that is. The storage nodes end a tier whose aggregators are gone.

use super::control_plane::{ControlError, ControlPlane};
use super::core::Core;
use m3_coordinator::cluster::Cluster;
use m3_coordinator::rpc::GetReport;
use m3_dbnode::catalog::last_window_end;
use m3_io::background::Schedule;
use m3_metric::Span;
use m3_status::others::OtherNodes;
use m3_status::status::Report;
use std::time::Duration;

pub(super) const CHECKED: Schedule = Schedule::every(Duration::from_secs(1));

/// Removes a deleted tier if it has ended.
pub(super) async fn retire_if_ended(
    core: &Core,
    control_plane: &ControlPlane,
) -> Result<(), ControlError> {
    let Some((others, cluster)) = core.membership.others().zip(core.coordinator.cluster()) else {
        return Ok(());
    };
    let view = &others.view;
    let Some(switch) = view.switch.filter(|of| !of.to_tier && view.tier.is_some()) else {
        return Ok(());
    };

    let has_ended = match cluster.tier_routing() {
        _ if core.node.now_ns() < switch.at_ns => false,
        routing if !view.is_aggregator => routing.is_none(),
        _ => has_emitted(core, cluster, &others, switch.at_ns).await,
    };
    if has_ended {
        control_plane.retire_tier(switch.at_ns, view.is_aggregator).await?;
    }
    Ok(())
}

/// Whether all windows that begin before `at_ns` are emitted, the storage nodes have taken over
/// the inputs that they need, and no aggregator has windows to recompute or samples to pull.
async fn has_emitted(core: &Core, cluster: &Cluster, others: &OtherNodes, at_ns: i64) -> bool {
    let is_emitted = |resolution: Span| {
        let progress = core.coordinator.windows.statuses.progress(resolution);
        progress.is_some_and(|done| done.until_ns >= last_window_end(resolution, at_ns))
    };
    for resolution in core.node.catalog().downsampling.resolutions() {
        let windows = &core.coordinator.windows;
        if !is_emitted(resolution) || !windows.is_handed_over(resolution, at_ns).await {
            return false;
        }
    }

    for node in others.view.shard_sets.keys().filter(|node| !cluster.is_abandoned(node)) {
        let report = if *node == others.me {
            core.membership.report().await.ok()
        } else {
            let document = others.call(node, GetReport {}).await.result;
            document.and_then(|document| Report::decode(node, &document.bytes)).ok()
        };

        let is_idle = |report: Report| {
            let mut behind = report.behind_seconds.iter().filter(|(_, s)| **s > 0.0);
            report.waiting_windows == 0 && behind.all(|(peer, _)| cluster.is_abandoned(peer))
        };
        if !report.is_some_and(is_idle) {
            return false;
        }
    }

    true
}
