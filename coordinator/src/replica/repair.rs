//! Repair: each core periodically compares all its blocks with every peer, in a *sweep*.
//!
//! That finds differences that the journals cannot know of, such as those caused by a bug in this
//! program. The checksums of blocks that have ended are cached, so a sweep over equal replicas
//! reads none of those blocks. After each block that it does read, a sweep pauses in proportion to
//! the time that took.

use super::Replica;
use super::pull::{Blocks, IN_FLIGHT_FOR};
use crate::cluster::peers::{Backlog, PeerCore};
use crate::message::replica::ReplicaError;
use crate::rpc::ListBlocks;
use m3_dbnode::replica::Period;
use m3_io::time::{self, Monotonic};
use std::rc::Rc;
use std::time::Duration;

/// After comparing a block, the core pauses for this many times as long as the comparison took.
const PAUSE_FACTOR: u32 = 4;
/// Blocks that have not ended have no cached checksums, and must be read each time. After a sweep
/// has read them, they are skipped for this many times as long as that took.
const OPEN_PART: u32 = 200;
/// The shortest time between the node's start and its first sweep, which lets the catch-up run
/// first. A shorter repair interval overrides it.
const FIRST_PAUSE_MIN: Duration = Duration::from_secs(60);
/// A long sweep saves its checksums this often, so that the next run need not read the same blocks.
const SAVED_EVERY: Duration = Duration::from_secs(300);

/// How replicas are compared: M3's `db.repair`.
#[derive(Clone, Copy, Debug)]
pub struct RepairOptions {
    pub is_enabled: bool,
    /// Whether differences are counted and left as they are.
    pub only_compares: bool,
    /// The pause between two sweeps.
    pub interval: Duration,
    /// The longest pause between two blocks.
    pub throttle: Duration,
    /// Most bytes a second that the node takes from other replicas; zero for no limit.
    pub rate_max: u64,
}

/// One comparison with all peers.
struct Sweep {
    options: RepairOptions,
    /// The time spent on blocks that have not ended; `None` if they are skipped.
    open_took: Option<Duration>,
    saved_at: Monotonic,
}

/// The pause between the node's start and its first repair run, which compares all blocks with the
/// peers. It ends when the node's total `uptime`, across restarts, is a multiple of `interval`. So
/// a node that restarts more often than the interval still repairs.
fn first_pause(interval: Duration, uptime: Duration) -> Duration {
    let passed = Duration::from_nanos_u128(uptime.as_nanos() % interval.as_nanos().max(1));
    interval.saturating_sub(passed).max(interval.min(FIRST_PAUSE_MIN))
}

impl Replica {
    /// Periodically compares all of this core's blocks with every peer if repair is enabled, and
    /// saves the checksums of blocks; never returns.
    pub(super) async fn run_repair(self: Rc<Self>, options: RepairOptions) {
        let mut open_due = time::now();
        let mut pause = first_pause(options.interval, self.node.shared().uptime.total());
        loop {
            time::sleep(pause).await;
            pause = options.interval;
            if options.is_enabled {
                let open_took = (time::now() >= open_due).then_some(Duration::ZERO);
                let mut sweep = Sweep { options, open_took, saved_at: time::now() };
                self.sweep(&mut sweep).await;
                if let Some(took) = sweep.open_took {
                    open_due = time::now().plus(took * OPEN_PART);
                }
            }

            self.save_checksums().await;
        }
    }

    async fn save_checksums(&self) {
        if let Err(error) = self.node.digests.save().await {
            tracing::debug!(%error, "the next start reads blocks again to compare them");
        }
    }

    async fn sweep(&self, sweep: &mut Sweep) {
        let peers = self.cluster.peers.all().clone();
        let mut is_complete = !peers.is_empty();
        for peer in peers {
            // Skip a peer while it or this core is catching up on missed writes: they are known to
            // differ then.
            if peer.is_catching_up.get() || peer.behind_since.get().is_some() {
                is_complete = false;
            } else if let Err(error) = self.sweep_with(&peer.core, sweep).await {
                tracing::debug!(node = %peer.core.node.id, %error, "a sweep was aborted");
                is_complete = false;
            }
        }

        self.stats.borrow_mut().sweeps += u64::from(is_complete);
    }

    async fn sweep_with(&self, peer: &PeerCore, sweep: &mut Sweep) -> Result<(), ReplicaError> {
        self.cluster.take_deletions(&peer.node.id).await?;
        let settled_ns = self.node.now_ns().saturating_sub(IN_FLIGHT_FOR.0);

        // With an empty backlog, this call only asks whether the peer has all of this node's
        // objects in the bucket. A separate task makes this node serve the peer's objects.
        let has_same_objects =
            self.adopt_objects(peer, &Backlog::default(), Blocks::Visible).await?;

        for block in
            self.call(peer, ListBlocks { with_hidden: false, divides_periods: true }).await?.held
        {
            // Skip the block. The peer may still have local copies of samples that this node has
            // moved to the bucket, and would send them all.
            if !has_same_objects && self.node.has_stubs(Some(block)) {
                continue;
            }

            let Some(period) = block.within(Period { last_ns: settled_ns, ..block }) else {
                continue;
            };

            // Skip the oldest block, since each replica applies the retention to it by its own
            // clock.
            let kept_ns = self.node.kept_from(block.namespace).saturating_add(IN_FLIGHT_FOR.0);
            if block.first_ns < kept_ns || (period != block && sweep.open_took.is_none()) {
                continue;
            }

            let begun = time::now();
            self.repair(peer, period, sweep.options).await?;

            let took = time::now().since(begun);
            if period != block {
                sweep.open_took = sweep.open_took.map(|sum| sum + took);
            }
            if time::now().since(sweep.saved_at) >= SAVED_EVERY {
                self.save_checksums().await;
                sweep.saved_at = time::now();
            }
            time::sleep(sweep.options.throttle.min(took * PAUSE_FACTOR)).await;
        }

        Ok(())
    }

    async fn repair(
        &self,
        peer: &PeerCore,
        period: Period,
        options: RepairOptions,
    ) -> Result<(), ReplicaError> {
        let differing = self.compare(peer, period, Blocks::Visible).await?;
        self.stats.borrow_mut().differing_blocks += u64::from(!differing.is_empty());
        if !options.only_compares {
            let series = self.pull(peer, period, Blocks::Visible, &differing).await?;
            self.stats.borrow_mut().differing_series += series;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_that_are_shorter_than_the_interval_add_up_to_a_sweep() {
        let hour = Duration::from_secs(3600);
        let pauses = [0, 23, 46].map(|hours| first_pause(24 * hour, hours * hour));
        assert_eq!(pauses, [24 * hour, hour, 2 * hour]);

        let second = Duration::from_secs(1);
        assert_eq!(first_pause(hour, hour - second), FIRST_PAUSE_MIN);
        assert_eq!(first_pause(5 * second, 14 * second), 5 * second);
    }
}
