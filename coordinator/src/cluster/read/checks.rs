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
use crate::message::Message;
use crate::message::replica::ReplicaMessage;
use crate::rpc::{JournalDigest, ReadDigest, ReadError};
use m3_dbnode::replica::Period;
use m3_dbnode::storage::CorruptFile;
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, Gone};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long a read waits for the primary's share of a write that the second replica has synced.
const ARRIVES_WITHIN: Duration = Duration::from_millis(20);

impl Cluster {
    /// The digest of `second`, if this node has every write in `periods` that it has acknowledged.
    pub(crate) async fn has_all_of(
        &self,
        (layout, second): (&Layout, &Arc<str>),
        periods: &[Period],
        deadline: Monotonic,
    ) -> Result<Option<JournalDigest>, ReadError> {
        let digest = self.compare_journals(layout, second, periods, deadline).await?;
        let peers = &self.peers;
        let counter = if digest.is_some() { &peers.digest_reads } else { &peers.merged_reads };
        counter.update(|count| count + 1);
        Ok(digest)
    }

    async fn compare_journals(
        &self,
        layout: &Layout,
        second: &Arc<str>,
        periods: &[Period],
        deadline: Monotonic,
    ) -> Result<Option<JournalDigest>, ReadError> {
        let (owners, epoch) = (layout.owners, layout.topology.epoch());
        let message =
            |reply| Message::Replica(ReplicaMessage::Cursors(Arc::clone(second), epoch, reply));
        let of_cores: Option<Vec<_>> = self.port.call_all(message).await?.into_iter().collect();
        let Some(of_cores) = of_cores else { return Ok(None) };
        let (periods, cursors, settings) = (periods.to_vec(), of_cores.concat(), self.settings());
        let request = ReadDigest { owners, periods, cursors: cursors.clone(), settings, epoch };
        let digest = self.call(second, request, deadline).await?;
        let Some(mut digest) = digest.filter(|digest| digest.batches.len() == cursors.len()) else {
            return Ok(None);
        };
        let until = time::now().plus(ARRIVES_WITHIN);
        for (cursor, batches) in cursors.iter().zip(std::mem::take(&mut digest.batches)) {
            if batches.is_empty() {
                continue;
            }
            let message =
                |reply| Message::Replica(ReplicaMessage::HasBatches(batches, until, reply));
            if !self.port.call(CoreId(cursor.reader.core as u16), message).await? {
                return Ok(None);
            }
        }
        Ok(Some(digest))
    }

    /// The node's corrupt files that wait to be restored from other replicas.
    pub async fn corrupt_files(&self) -> Result<Vec<CorruptFile>, Gone> {
        if !self.has_co_owners() {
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
