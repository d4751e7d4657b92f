//! The rest of a core's startup, while it accepts writes: a standalone node replays its logs, and
//! only when all cores have, it serves other requests and starts its background tasks (decision
//! 0047).

use super::core::Core;
use super::error::StartError;
use super::start;
use m3_io::{CoreId, ReplyTo, time};
use m3_shard::commitlog::segment::Listing;
use m3_shard::replay::ReplayOptions;
use m3_state::message::NodeMessage;

impl Core {
    /// Replays the logs in `listing`, and returns when all cores have.
    pub(super) async fn replay_logs(
        &self,
        options: &ReplayOptions,
        listing: &Listing,
    ) -> Result<(), StartError> {
        let id = self.port.core();
        let begun = time::now();
        let stats = self.node.replay(options, listing).await;
        let stats = stats.map_err(|error| StartError::Replay(id, error))?;
        start::report(id, &stats, time::now().since(begun));

        // Other cores may still read or repair the same logs.
        self.wait_for_all_cores().await?;
        self.node.store_deferred().await;
        start::recycle(id, &self.node, listing, &stats).await?;
        self.replay.replace(stats);

        // Queries and snapshots involve all cores.
        self.wait_for_all_cores().await
    }

    async fn wait_for_all_cores(&self) -> Result<(), StartError> {
        self.port.call(CoreId::FIRST, NodeMessage::Barrier).await.map_err(|_| StartError::Closed)
    }

    /// On core 0: responds to all cores once the last one has reached the barrier.
    pub(super) fn reach_barrier(&self, back: ReplyTo<()>) {
        let mut waiting = self.at_barrier.borrow_mut();
        waiting.push(back);
        if waiting.len() == self.port.peers().count() {
            waiting.drain(..).for_each(|back| back.send(()));
        }
    }
}
