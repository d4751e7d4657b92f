//! Losses that a bootstrap cannot make up for (decision 0056).
//!
//! Every replica tells its peers what it has lost itself. A bootstrap is complete only if that
//! leaves a copy of every acknowledged write. Otherwise reads carry a warning, and no shard moves
//! from the node, until the operator accepts the loss.

use super::Replica;
use crate::message::Message;
use crate::message::replica::ReplicaMessage;
use crate::rpc::ListBlocks;
use m3_cluster::topology::{Topology, WriteLevel};
use m3_dbnode::replica::{BlockList, Period};
use m3_dbnode::storage::CorruptFile;
use m3_io::{Gone, boxed};
use m3_metric::btree;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What the replicas of some shards have lost, as reported to the node that is bootstrapping.
pub(super) struct Losses<'a> {
    pub(super) me: &'a str,
    pub(super) topology: &'a Topology,
    pub(super) shards: &'a [u32],
    /// The [`BlockList::corrupt`] of the cores of the other owners.
    pub(super) of_peers: Vec<(Arc<str>, Vec<Period>)>,
}

impl Losses<'_> {
    /// Whether, for some shard, every replica has lost its copy of `block`.
    pub(super) fn is_lost_everywhere(&self, block: Period) -> bool {
        self.is_shared(|lost| block.touches(&[lost]), |holders| holders)
    }

    /// Whether a write that this node acknowledged and then lost may be missing on all other
    /// replicas too.
    pub(super) fn may_lack_writes(&self) -> bool {
        let is_unknown = |lost: Period| lost == Period::all_of(lost.namespace);
        self.is_shared(is_unknown, |holders| WriteLevel::Majority.needed(holders))
            || self.is_shared(|_| true, |holders| holders)
    }

    /// Whether some shard has too many replicas that have lost data. This node always counts as
    /// one, and a peer counts if `counts` accepts one of the time ranges that it has lost. `needed`
    /// maps a shard's number of replicas to how many are too many.
    fn is_shared(&self, counts: impl Fn(Period) -> bool, needed: impl Fn(u32) -> u32) -> bool {
        let peers = self.of_peers.iter().filter(|(_, lost)| lost.iter().copied().any(&counts));
        let affected: BTreeSet<&str> = btree::set(peers.map(|(id, _)| &**id).chain([self.me]));

        self.shards.iter().any(|shard| {
            let mut holders = 0;
            let mut with_loss = 0;
            for holder in self.topology.holders(*shard) {
                holders += 1;
                with_loss += u32::from(affected.contains(&*holder.instance));
            }
            with_loss >= needed(holders)
        })
    }
}

impl Replica {
    /// This core's blocks, and those that are corrupt. While the node has lost an unknown part of
    /// its data, the whole time range of every namespace is reported as corrupt.
    pub(super) fn list_blocks(&self, request: &ListBlocks) -> BlockList {
        let mut list = self.node.files.blocks(request.with_hidden, request.divides_periods);
        if self.node.has_unrecovered_loss() || !self.cluster.is_complete(&self.cluster.me.id) {
            let namespaces = self.node.catalog().storage().into_iter();
            list.corrupt.extend(namespaces.map(|(id, _)| Period::all_of(id)));
        }
        list
    }

    /// The corrupt files of this core that no replica can restore.
    pub(super) fn lost_files(&self) -> Vec<CorruptFile> {
        let mut files = self.node.files.corrupt();
        if self.cluster.has_co_owners() {
            files.retain(|file| self.beyond_repair.borrow().contains(file));
        }
        files
    }

    /// Deletes the node's corrupt files that no replica can restore. Returns how many there were.
    #[boxed]
    pub async fn remove_lost_files(&self) -> Result<usize, Gone> {
        let port = &self.cluster.port;
        let list = |reply| Message::Replica(ReplicaMessage::LostFiles(reply));
        let files = btree::set(port.call_all(list).await?.into_iter().flatten());

        for &file in &files {
            let remove = |reply| ReplicaMessage::Restored { file, is_complete: true, reply };
            port.call_all(|reply| Message::Replica(remove(reply))).await?;
            tracing::warn!(name = file.name.corrupt_name(), "deleted a corrupt block file");
        }
        Ok(files.len())
    }
}
