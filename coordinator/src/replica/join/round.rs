//! One core's part of a shard move to this node: it fetches the source's block files, and then
//! pulls in rounds what the source has stored since the previous round.
//!
//! Invariant: the end position of the source's journal is read before a round pulls, and is
//! remembered only after the pulled samples are synced.

use crate::cluster::peers::{Backlog, PeerCore};
use crate::message::replica::{JoinStep, ReplicaError};
use crate::replica::Replica;
use crate::replica::pull::Blocks;
use crate::rpc::{JournalPage, ListBlocks, ReadJournal, Recipient};
use m3_cluster::topology::journal::JournalPosition;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// How far a move has got: for each core of a source node, the journal position before which this
/// core has all its samples of the moving shards.
#[derive(Default)]
pub(super) struct Positions {
    attempt: Cell<u64>,
    known: RefCell<Vec<(PeerCore, JournalPosition)>>,
}

/// Whether `all` and `some` name the same peer core, and `all` has every shard that `some` has.
fn covers(all: &PeerCore, some: &PeerCore) -> bool {
    (&all.node, all.part) == (&some.node, some.part)
        && some.shards.iter().all(|shard| all.shards.contains(shard))
}

impl Positions {
    fn get(&self, attempt: u64, source: &PeerCore) -> Option<JournalPosition> {
        if self.attempt.replace(attempt) != attempt {
            self.known.take();
        }
        let known = self.known.borrow();
        known.iter().rfind(|(core, _)| covers(core, source)).map(|(_, position)| *position)
    }

    fn set(&self, source: PeerCore, position: JournalPosition) {
        let mut known = self.known.borrow_mut();
        let has_restarted =
            |core: &PeerCore| core.node.id == source.node.id && core.node != source.node;
        known.retain(|(core, _)| !covers(&source, core) && !has_restarted(core));
        known.push((source, position));
    }
}

impl Replica {
    /// Does this core's part of one step of moving shards to this node. It copies from each core of
    /// the source node that has series belonging to this core.
    pub(in crate::replica) async fn join_step(&self, step: JoinStep) -> Result<(), ReplicaError> {
        let JoinStep { source, incarnation, shards, epoch, attempt, is_files } = step;
        let node = self.cluster.member(&source);
        if node.incarnation != incarnation || node.cores == 0 {
            return Err(ReplicaError::OwnerDown { node: source });
        }

        let cores = self.cluster.cores_of(&[(node, shards)], epoch).into_iter();
        let cores = cores.map(|core| PeerCore { is_move: true, ..core });
        let position = |core: &PeerCore| self.joiner.positions.get(attempt, core);
        if is_files {
            let new: Vec<_> = cores.filter(|core| position(core).is_none()).collect();
            return self.fetch_files(&new).await;
        }

        for core in cores {
            let end = self.pull_since(&core, position(&core)).await?;
            self.joiner.positions.set(core, end);
        }

        Ok(())
    }

    /// Copies from `source` its deletions, and the samples that it has stored since `position` in
    /// its list of recent writes (its journal), and syncs them to disk. Returns the position for
    /// the next call.
    async fn pull_since(
        &self,
        source: &PeerCore,
        position: Option<JournalPosition>,
    ) -> Result<JournalPosition, ReplicaError> {
        let reader = Recipient::new(&self.cluster.me, self.cluster.port.core());
        let request = ReadJournal { position, reader, lists_all: true };
        let JournalPage { position: end, entries, .. } = self.call(source, request).await?;
        let mut backlog = Backlog::default();
        self.add_entries(&mut backlog, entries);
        self.pull_backlog(source, &backlog, Blocks::All).await?;

        // Ask the source for its corrupt blocks only after copying, since reading them for the copy
        // may be what finds the corruption.
        if !self
            .call(source, ListBlocks { with_hidden: true, divides_periods: true })
            .await?
            .corrupt
            .is_empty()
        {
            return Err(ReplicaError::Corrupt { node: Arc::clone(&source.node.id) });
        }
        Ok(end)
    }
}
