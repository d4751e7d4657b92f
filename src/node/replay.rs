//! The rest of a core's startup, while it accepts writes: a standalone node replays its logs, and
//! only when all cores have, it serves other requests and starts its background tasks (decision
//! 0047).

use super::core::Core;
use super::error::StartError;
use super::start;
use m3_io::{CoreId, time};
use m3_shard::commitlog::segment::Listing;
use m3_shard::replay::{ReplayOptions, ReplayStats};
use m3_state::message::NodeMessage;

/// Replays the logs in `listing`, and returns when all cores have.
pub(super) async fn replay_logs(
    core: &Core,
    options: &ReplayOptions,
    listing: &Listing,
) -> Result<ReplayStats, StartError> {
    let id = core.port.core();
    let begun = time::now();
    let stats = core.node.replay(options, listing).await;
    let stats = stats.map_err(|error| StartError::Replay(id, error))?;
    start::report(id, &stats, time::now().since(begun));

    // Other cores may still read or repair the same logs.
    wait_for_all_cores(core).await?;
    core.node.store_deferred().await;
    start::recycle(id, &core.node, listing, &stats).await?;

    // Queries and snapshots involve all cores.
    wait_for_all_cores(core).await?;
    Ok(stats)
}

async fn wait_for_all_cores(core: &Core) -> Result<(), StartError> {
    core.port.call(CoreId::FIRST, NodeMessage::Barrier).await.map_err(|_| StartError::Closed)
}
