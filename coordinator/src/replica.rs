//! The server side of a cluster: one core's [`Replica`] serves the requests of other nodes
//! (`serve`), and gets from other replicas what it lacks (decision 0030).
//!
//! A *peer* is a core of another node with which this core has series in common. There is one way
//! to get samples from it, `pull`: compare a period by checksums, and store what only the peer has.
//! There are four reasons to pull:
//!
//! - `catch_up`: the peer's journal lists a write that this core did not get. `idle` saves the
//!   polls of journals that have not changed.
//! - `repair`: time has passed. This finds what no journal knows of.
//! - `bootstrap`: the node has lost samples, or a block file is corrupt. `loss` decides whether
//!   the peers had all of it.
//! - `join`: a shard moves to this node.
//!
//! Invariant: a core only pulls, and stores nothing on behalf of others. No majority read waits for
//! catch-up or repair, but it is cheaper if a `digest` read shows that nothing is missing.

mod bootstrap;
mod catch_up;
mod digest;
mod files;
mod forward;
mod idle;
mod join;
mod loss;
mod pull;
mod repair;
mod serve;

pub(crate) use files::peer_of;
pub use join::{MovePhase, MoveStatus};
pub use repair::RepairOptions;

use crate::cluster::Cluster;
use crate::cluster::peers::SavedPosition;
use crate::downsample::WindowEvaluator;
use crate::forward::Forwarder;
use crate::read::Reader;
use crate::write::Writer;
use m3_dbnode::DbNode;
use m3_dbnode::storage::CorruptFile;
use m3_io::time::Monotonic;
use m3_io::{CoreId, Semaphore, boxed, race, spawn, time};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How often a core reads the journals of its peers.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// Positions are saved once in so many polls. After a crash, that time is compared again.
const POLLS_PER_SAVE: u32 = 10;

/// What a core got from other replicas since the start.
#[derive(Clone, Debug, Default)]
pub struct AntiEntropyStats {
    /// For each node with shards in common: how long ago the core last had all of its journals.
    pub behind: Vec<(Arc<str>, Duration)>,
    /// Samples that the core lacked.
    pub pulled_samples: u64,
    /// Those of them that a bootstrap or a shard move has copied.
    pub copied_samples: u64,
    /// Bytes of the series that differed.
    pub pulled_bytes: u64,
    /// Bytes of the digests that were sent to find the differing series.
    pub digest_bytes: u64,
    /// How often the core has compared everything with all peers.
    pub sweeps: u64,
    /// Blocks that a sweep found different.
    pub differing_blocks: u64,
    /// Series that a sweep found different.
    pub differing_series: u64,
    /// How often a digest read showed that a second replica's samples were not needed.
    pub digest_reads: u64,
    /// How often a second replica's samples had to be merged.
    pub merged_reads: u64,
    /// Bytes of block files that the core has received.
    pub file_bytes: u64,
    /// Bytes of block files that it is yet to receive, estimated.
    pub file_bytes_left: u64,
    /// Corrupt block files that no replica can restore.
    pub lost_files: Vec<CorruptFile>,
    /// The shards that move to the node; on core 0.
    pub moves: MoveStatus,
}

/// One core's part of a replica.
pub struct Replica {
    cluster: Rc<Cluster>,
    reader: Reader,
    writer: Rc<Writer>,
    windows: Rc<WindowEvaluator>,
    forwarder: Rc<Forwarder>,
    node: Rc<DbNode>,
    joiner: join::Joiner,
    fetches: files::Fetches,
    /// As [`RepairOptions::rate_max`].
    rate_max: Cell<u64>,
    /// On core 0: until when the bytes that the node has taken use up its rate.
    paced_until: Cell<Monotonic>,
    /// Admits one period at a time, so that the second peer's checksums are equal by then.
    comparison: Semaphore,
    /// Admits one transfer at a time, of catch-up or of repair.
    transfer: Semaphore,
    /// Corrupt files of blocks that are corrupt on all other replicas, too.
    beyond_repair: RefCell<BTreeSet<CorruptFile>>,
    stats: RefCell<AntiEntropyStats>,
}

impl Replica {
    pub(crate) fn new(
        cluster: Rc<Cluster>,
        writer: Rc<Writer>,
        windows: Rc<WindowEvaluator>,
        forwarder: Rc<Forwarder>,
    ) -> Self {
        let comparison = Semaphore::new(1);
        let transfer = Semaphore::new(1);
        let reader = Reader::of(&cluster, None);
        let node = Rc::clone(&cluster.node);

        Self {
            cluster,
            reader,
            writer,
            windows,
            forwarder,
            node,
            joiner: Default::default(),
            fetches: Default::default(),
            rate_max: Cell::default(),
            paced_until: Cell::new(time::now()),
            comparison,
            transfer,
            beyond_repair: RefCell::default(),
            stats: RefCell::default(),
        }
    }

    /// Keeps this core's samples equal to those of the other replicas; never returns.
    #[boxed]
    pub async fn run_anti_entropy(self: Rc<Self>, repair: RepairOptions) {
        self.rate_max.set(repair.rate_max);
        self.node.digests.restore().await;

        let note = self.node.digests.state_file("positions");
        let peers = &self.cluster.peers;
        let mut written: (Vec<SavedPosition>, u32) = note.read().await.unwrap_or_default();
        peers.restore(&written);
        spawn(Rc::clone(&self).run_repair(repair));
        if self.cluster.port.core() == CoreId::FIRST {
            spawn(idle::watch_journals(Rc::clone(&self.cluster)));
        }

        loop {
            for _ in 0..POLLS_PER_SAVE {
                self.follow_new_peers();
                race(self.cluster.changed.notified(), time::tick(POLL_EVERY)).await;
            }

            let positions = peers.save();
            if positions != written {
                match note.write(&positions).await {
                    Ok(()) => written = positions,
                    Err(error) => tracing::debug!(%error, "the next start compares more"),
                }
            }
        }
    }

    fn follow_new_peers(self: &Rc<Self>) {
        let cluster = &self.cluster;
        let Some(layout) = cluster.layout().filter(|_| cluster.owns_address()) else { return };
        if cluster.peers.are_of(&layout) {
            return;
        }

        for peer in cluster.peers.update(cluster.peer_cores(&layout), layout) {
            let replica = Rc::clone(self);
            spawn(async move {
                let work = race(replica.follow(&peer), Box::pin(replica.catch_up(&peer)));
                race(peer.removed.closed(), work).await;
            });
        }
    }

    /// What this core got from other replicas, and how far it is behind them.
    #[must_use]
    pub fn stats(&self) -> AntiEntropyStats {
        let mut behind: BTreeMap<Arc<str>, Duration> = BTreeMap::new();
        for peer in self.cluster.peers.all().iter() {
            let most = behind.entry(Arc::clone(&peer.core.node.id)).or_default();
            *most = peer.behind().max(*most);
        }

        AntiEntropyStats {
            behind: behind.into_iter().collect(),
            digest_reads: self.cluster.peers.digest_reads.get(),
            merged_reads: self.cluster.peers.merged_reads.get(),
            file_bytes_left: self.fetches.bytes_left.get(),
            lost_files: self.lost_files(),
            moves: self.move_status(),
            ..self.stats.borrow().clone()
        }
    }
}
