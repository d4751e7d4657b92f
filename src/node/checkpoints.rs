//! Detects a data directory that was rolled back to a snapshot of its volume.
//!
//! Such a directory looks like one after a crash, so only others can tell. Every second a node
//! raises a counter on its disk. Other nodes learn it from heartbeats and keep it on theirs, and
//! etcd has a copy. A node that receives a checkpoint which its disk lacks has lost data.
//!
//! Always holds: a checkpoint is on disk before anybody learns of it.

pub(super) use m3_coordinator::rpc::Checkpoint;
use m3_dbnode::replica::state_file::StateFile;
use m3_metric::wire::record;
use m3_shard::ShardRange;
use std::cell::{Cell, RefCell};
use std::path::Path;

/// Most runs that are remembered. A node that last saw an earlier one causes a needless bootstrap.
const RUNS_MAX: usize = 256;

/// The content of the file.
#[derive(Clone, Default)]
struct Saved {
    /// The last checkpoint of each run in this directory, the present run last.
    own: Vec<Checkpoint>,
    /// The last one that was seen of each other node.
    others: Vec<(String, Checkpoint)>,
}

record!(Saved { own, others });

/// The checkpoints of this node, and those that it has seen of others.
pub(super) struct Checkpoints {
    note: StateFile,
    saved: RefCell<Saved>,
    /// The last checkpoint of this run that is on disk.
    durable: Cell<Option<Checkpoint>>,
}

impl Checkpoints {
    /// Reads those of the data directory, and writes the first one of the run `incarnation`.
    pub(super) async fn open(data_dir: &Path, incarnation: u64) -> Self {
        let note = StateFile::new(data_dir, "checkpoints", ShardRange::ALL);
        let mut saved: Saved = note.read().await.unwrap_or_default();
        saved.own.push(Checkpoint { incarnation, count: 0 });
        saved.own.drain(..saved.own.len().saturating_sub(RUNS_MAX));
        let checkpoints = Self { note, saved: RefCell::new(saved), durable: Cell::new(None) };
        checkpoints.advance().await;
        checkpoints
    }

    /// Writes the next checkpoint. One task calls this.
    pub(super) async fn advance(&self) {
        self.saved.borrow_mut().own.last_mut().into_iter().for_each(|run| run.count += 1);
        let saved = self.saved.borrow().clone();
        match self.note.write(&saved).await {
            Ok(()) => self.durable.set(saved.own.last().copied()),
            Err(why) => tracing::debug!(%why, "a checkpoint is not written"),
        }
    }

    /// What others may learn of this node.
    pub(super) fn own(&self) -> Option<Checkpoint> {
        self.durable.get()
    }

    /// The last checkpoint that was seen of another node.
    pub(super) fn of(&self, node: &str) -> Option<Checkpoint> {
        self.saved.borrow().others.iter().find(|(id, _)| id == node).map(|(_, seen)| *seen)
    }

    /// Replaces it, after that node has received the one before.
    pub(super) fn set(&self, node: &str, checkpoint: Checkpoint) {
        let others = &mut self.saved.borrow_mut().others;
        others.retain(|(id, _)| id != node);
        others.push((node.to_owned(), checkpoint));
    }

    /// Whether this directory has come as far as another node has `seen` it.
    pub(super) fn has(&self, seen: Checkpoint) -> bool {
        self.saved
            .borrow()
            .own
            .iter()
            .any(|run| run.incarnation == seen.incarnation && run.count >= seen.count)
    }

    /// Notes that the loss which `seen` showed is recorded, so that it is not reported again.
    ///
    /// The checkpoints of other nodes are forgotten. They were rolled back too, and may be of disks
    /// that those nodes have replaced since.
    pub(super) fn accept(&self, seen: Checkpoint) {
        let Saved { own, others } = &mut *self.saved.borrow_mut();
        others.clear();

        match own.last_mut().filter(|run| run.incarnation == seen.incarnation) {
            // A virtual machine was rolled back together with its memory.
            Some(run) => run.count = run.count.max(seen.count),
            None => {
                let at = own.len().saturating_sub(1);
                own.insert(at, Checkpoint { count: u64::MAX, ..seen });
            }
        }
    }
}
