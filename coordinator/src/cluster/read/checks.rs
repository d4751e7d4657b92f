//! What a node checks before it serves a read from its own samples.
//!
//! A read that needs a corrupt block file fails, so that other replicas serve it.
//!
//! A *digest read* spares a majority read the samples of a second replica (decision 0034). Before
//! its cursor in a peer's journal, a core has everything. The second replica lists the batches
//! after the cursor, and the core looks them up in its own journal.
//!
//! Invariant: in case of any doubt, the samples of both replicas are merged.

use crate::cluster::Cluster;
use crate::cluster::layout::Layout;
use crate::cluster::peers::KeptCursors;
use crate::fan_out::RequestLimits;
use crate::message::Message;
use crate::message::replica::ReplicaMessage;
use crate::rpc::{JournalCursor, JournalDigest, ReadDigest, ReadError};
use m3_dbnode::replica::Period;
use m3_dbnode::storage::CorruptFile;
use m3_io::{CoreId, Gone, all_arrived, oneshot};
use m3_io::{boxed, time};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long a read waits for the primary's share of a write that the second replica has synced.
const ARRIVES_WITHIN: Duration = Duration::from_millis(20);
/// How long reads use the same cursors. Older ones are still right, but list more batches.
const CURSORS_KEPT_FOR: Duration = Duration::from_millis(500);

impl Cluster {
    /// Checks whether this node has every write in `periods` that the replica `second` has
    /// acknowledged, so that a read needs no samples from it. If so, returns the digest of that
    /// replica's journal of writes. `None` if its samples must be fetched and merged.
    pub(crate) async fn has_all_of(
        &self,
        (layout, second): (&Layout, &Arc<str>),
        periods: &[Period],
        limits: &RequestLimits,
    ) -> Result<Option<JournalDigest>, ReadError> {
        let digest = self.compare_journals(layout, second, periods, limits).await?;
        let peers = &self.peers;
        if digest.is_none() {
            peers.cursors.borrow_mut().remove(second);
        }
        let counter = if digest.is_some() { &peers.digest_reads } else { &peers.merged_reads };
        counter.update(|count| count + 1);
        Ok(digest)
    }

    async fn compare_journals(
        &self,
        layout: &Layout,
        second: &Arc<str>,
        periods: &[Period],
        limits: &RequestLimits,
    ) -> Result<Option<JournalDigest>, ReadError> {
        let owners = layout.owners;
        let epoch = layout.topology.epoch();
        let Some(cursors) = self.cursors_in(second, epoch).await? else { return Ok(None) };
        let periods = periods.to_vec();
        let settings = self.settings();
        let tenant = limits.exclusive_tenant().map(str::to_owned);
        let request = ReadDigest {
            owners,
            periods,
            cursors: cursors.clone(),
            settings,
            epoch,
            tenant,
            metrics: limits.metrics.clone(),
        };
        let digest = self.call(second, request, limits.deadline).await?;
        let Some(mut digest) = digest.filter(|digest| digest.batches.len() == cursors.len()) else {
            return Ok(None);
        };

        let until = time::now().plus(ARRIVES_WITHIN);
        let mut replies = Vec::new();
        for (cursor, batches) in cursors.iter().zip(std::mem::take(&mut digest.batches)) {
            if batches.is_empty() {
                continue;
            }
            let (reply, has_all) = oneshot();
            let message = Message::Replica(ReplicaMessage::HasBatches(batches, until, reply));
            self.port.send(CoreId(cursor.reader.core as u16), message).await?;
            replies.push(has_all);
        }
        all_arrived(&replies).await;
        for has_all in replies {
            if !has_all.await? {
                return Ok(None);
            }
        }
        Ok(Some(digest))
    }

    /// How far each core of this node has caught up with the replica `second`, as positions
    /// (cursors) in that replica's journals of writes. `None` if some core has no position yet. The
    /// result is cached briefly.
    async fn cursors_in(
        &self,
        second: &Arc<str>,
        epoch: i64,
    ) -> Result<Option<Vec<JournalCursor>>, Gone> {
        let taken_at = time::now();
        let valid_for = (epoch, self.settings());
        if let Some(kept) = self.peers.cursors.borrow().get(second)
            && kept.valid_for == valid_for
            && taken_at.since(kept.taken_at) < CURSORS_KEPT_FOR
        {
            return Ok(Some(kept.cursors.clone()));
        }

        let message =
            |reply| Message::Replica(ReplicaMessage::Cursors(Arc::clone(second), epoch, reply));
        let of_cores: Option<Vec<_>> = self.port.call_all(message).await?.into_iter().collect();
        let Some(cursors) = of_cores.map(|of_cores| of_cores.concat()) else { return Ok(None) };
        let kept = KeptCursors { cursors: cursors.clone(), valid_for, taken_at };
        self.peers.cursors.borrow_mut().insert(Arc::clone(second), kept);
        Ok(Some(cursors))
    }

    /// The node's corrupt files that wait to be restored from other replicas.
    #[boxed]
    pub async fn corrupt_files(&self) -> Result<Vec<CorruptFile>, Gone> {
        if !self.has_co_owners() || self.node.files.is_node_intact() {
            return Ok(Vec::new());
        }
        let message = |reply| Message::Replica(ReplicaMessage::CorruptFiles(reply));
        let of_cores = self.port.call_all(message).await?;
        Ok(of_cores.into_iter().flatten().collect::<BTreeSet<_>>().into_iter().collect())
    }

    /// Fails if a read of `periods` needs a corrupt file.
    pub(crate) async fn check_intact(&self, periods: &[Period]) -> Result<(), ReadError> {
        let corrupt = self.corrupt_files().await?;
        if let Some(file) = corrupt.iter().find(|file| file.block().touches(periods)) {
            let why = format!("the block file {} is corrupt", file.name.file_name());
            return Err(ReadError::node(&self.me.id, why));
        }
        Ok(())
    }
}
