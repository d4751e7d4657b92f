//! Restores lost data from peers, then marks the node as complete. Runs on core 0 of a replica.

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_coordinator::message::replica::BootstrapScope;
use m3_io::time;
use m3_state::message::{AcceptedLoss, NotAccepted};
use std::time::Duration;

/// How often core 0 checks for lost data, and retries a bootstrap.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// By how much the clocks of different machines may disagree about a write's timeout.
const MARGIN: Duration = Duration::from_secs(1);

/// Bootstraps after every loss while the node runs.
pub(super) async fn run_bootstrap(core: &Core, control_plane: &ControlPlane) {
    let mut knows_log = false;
    loop {
        time::tick(CHECK_EVERY).await;
        let Some(cluster) = core.coordinator.cluster() else { continue };
        if control_plane.has_lost() && cluster.owns_address() {
            let is_recovered = bootstrap(core, &BootstrapScope::Everything).await;
            if let Err(why) = control_plane.end_bootstrap(is_recovered).await {
                tracing::warn!(%why, "the node cannot record that its bootstrap is complete");
            }
        }

        let log = core.node.log();
        if !knows_log && log.stats().frames > 0 {
            knows_log = control_plane.note_log(log.options().epoch).await;
        }

        let Ok(corrupt) = cluster.corrupt_files().await else { return };
        if !corrupt.is_empty() {
            bootstrap(core, &BootstrapScope::Files(corrupt)).await;
        }
    }
}

/// Whether another replica may be missing writes, so that this node has one of only two copies.
pub(super) fn lacks_replica(core: &Core) -> bool {
    let behind = core.coordinator.replica().map(|replica| replica.stats().behind);
    behind.is_some_and(|behind| behind.iter().any(|(_, span)| !span.is_zero()))
        || !core.membership.unreached().is_empty()
}

/// Has the node serve as complete with what is left of its samples.
pub(super) async fn accept_loss(
    core: &Core,
    control_plane: &ControlPlane,
) -> Result<AcceptedLoss, NotAccepted> {
    let replica = core.coordinator.replica().ok_or(NotAccepted::NoReplica)?;
    let cluster = core.coordinator.cluster().ok_or(NotAccepted::NoReplica)?;
    let to_restore = cluster.corrupt_files().await.map_err(|_| NotAccepted::Stopping)?;
    if control_plane.has_lost() || !to_restore.is_empty() {
        return Err(NotAccepted::Bootstrapping);
    }

    let corrupt_files = replica.remove_lost_files().await.map_err(|_| NotAccepted::Stopping)?;
    let accepted = control_plane.accept_loss(&core.port).await;
    let lost_samples = accepted.map_err(|why| NotAccepted::NotSaved(why.into()))?;
    Ok(AcceptedLoss { lost_samples, corrupt_files })
}

/// Returns whether all of `scope` is surely restored.
async fn bootstrap(core: &Core, scope: &BootstrapScope) -> bool {
    let Some(replica) = core.coordinator.replica() else { return false };
    if core.coordinator.cluster().is_some_and(|cluster| cluster.has_co_owners()) {
        // For this long, a coordinator may count this node's acknowledgment of a lost write,
        // together with that of a replica which has yet to store it.
        time::sleep(core.shared.settings.config.client.write_timeout + MARGIN).await;
    }

    let mut logged = String::new();
    loop {
        let why = match replica.bootstrap(scope).await {
            Ok(is_recovered) => return is_recovered,
            Err(error) => error.to_string(),
        };
        if why != logged {
            tracing::warn!(why, "the bootstrap from peers is not complete yet");
            logged = why;
        }
        time::sleep(CHECK_EVERY).await;
    }
}
