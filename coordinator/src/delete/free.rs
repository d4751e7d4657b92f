//! Frees shards that have moved to other nodes. Core 0 leads.
//!
//! The cores drop the shards from memory, and a tombstone in each namespace hides them in the
//! block files. That takes a moment; the files are rewritten in the background, and the tombstone
//! goes last. Nothing of this is sent to other nodes.
//!
//! Invariant: what the tombstones on disk hide is hidden in memory too. A copy of a shard that
//! comes back skips the samples that the node has, so a restart must not hide them.

use super::Deleter;
use crate::CoordinatorError;
use crate::message::{FreeMessage, Message};
use m3_dbnode::error::DeleteError;
use m3_io::{boxed, time};
use m3_metric::{NamespaceId, ShardSet};
use m3_shard::tombstones::{self, FileNumber, Tombstone};
use std::sync::Arc;

/// Core 0 looks for files with freed shards once in this many flush checks.
const LOOKS_OF_FLUSHES: u32 = 10;

impl Deleter {
    /// Drops all data of `shards` from this node. Returns false, and does nothing, while a deletion
    /// runs. The caller stores nothing of these shards until this has returned.
    ///
    /// # Errors
    /// Some of the data may be left. It can be repeated.
    #[boxed]
    pub async fn free_shards(&self, shards: ShardSet) -> Result<bool, CoordinatorError> {
        let Some(_turn) = self.turn.try_acquire(1) else { return Ok(false) };
        self.align_file_numbers().await?;

        let shards = Arc::new(shards);
        let message = |back| Message::Free(FreeMessage::Drop(Arc::clone(&shards), back));
        let last_files: Result<Vec<_>, _> =
            self.port.call_all(message).await?.into_iter().collect();
        let last_files = last_files.map_err(|why| CoordinatorError::Deletion(why.to_string()))?;
        let with_data: Vec<_> = {
            let store = self.node.store();
            store.namespaces().filter(|of| !of.extent().is_empty()).map(|of| of.id()).collect()
        };
        let mut written = Ok(());

        for namespace in with_data {
            let before = self.node.deleter.tombstones(namespace);
            let number = self.next_number(&before, 1);
            let after = tombstones::leave(&before, number, &shards, &last_files);
            if let Err(error) = self.replace_tombstones(namespace, after.clone()).await {
                // The write may have replaced the tombstone file despite the error, so the cores
                // must use the new tombstones anyway.
                self.send_tombstones(namespace, after).await?;
                written = Err(error);
            }
        }

        self.port.call_all(|back| Message::Free(FreeMessage::CleanUp(back))).await?;
        written.map(|()| true)
    }

    /// Whether no core has series or exemplars of freed shards in memory or in its commit log.
    #[boxed]
    pub async fn is_cleaned_up(&self) -> bool {
        let cores = self.port.call_all(|back| Message::Free(FreeMessage::IsCleanedUp(back))).await;
        cores.is_ok_and(|cores| cores.into_iter().all(|is_done| is_done))
    }

    /// Has all cores number their next block files above the highest number on any core.
    ///
    /// A tombstone covers the files up to a number that it records for each core. A file copied
    /// from another node keeps its shard range, so it may be checked against the number of another
    /// core than the one that numbered it. So the numbers must be comparable between cores.
    ///
    /// # Errors
    /// The node is stopping.
    #[boxed]
    pub async fn align_file_numbers(&self) -> Result<(), CoordinatorError> {
        let skip_to = |number| move |back| Message::Free(FreeMessage::SkipFiles(number, back));
        let last = self.port.call_all(skip_to(0)).await?.into_iter().max().unwrap_or_default();
        self.port.call_all(skip_to(last)).await?;
        Ok(())
    }

    /// Periodically rewrites block files to remove the data of shards that this node no longer
    /// stores. Never returns.
    #[boxed]
    pub async fn rewrite_freed_always(&self) {
        let mut logged = None;
        loop {
            time::sleep(self.node.flusher.check_every() * LOOKS_OF_FLUSHES).await;
            for (namespace, _) in self.node.catalog().storage() {
                if let Err(error) = self.rewrite_freed(namespace).await
                    && logged.replace(error.clone()).as_ref() != Some(&error)
                {
                    tracing::warn!(namespace = namespace.0, %error, "cannot finish freeing shards");
                }
            }
        }
    }

    /// Rewrites some block files without the shards that have moved away from this node. Once no
    /// file has such data, drops the tombstones that hid it. Deletions of series may run meanwhile.
    async fn rewrite_freed(&self, namespace: NamespaceId) -> Result<(), CoordinatorError> {
        if self.node.deleter.tombstones(namespace).iter().all(Tombstone::is_deletion) {
            return Ok(());
        }

        let _purging = self.purging.acquire(1).await;
        let last = {
            // Tombstones change only under this lock, so while it is held all cores have the same
            // ones.
            let _turn = self.turn.acquire(1).await;
            let each = self.node.deleter.tombstones(namespace);
            each.last().map_or(0, |last| last.number)
        };

        // A file records the tombstone number up to which it is clean, so the numbers of the
        // tombstones that are dropped below must not be reused.
        self.last_number.update(|known| known.max(last));

        let message = |back| Message::Free(FreeMessage::Rewrite(namespace, back));
        let purged = self.port.call_all(message).await?;
        if !self.finish_purge(namespace, last, purged).await? {
            return Ok(());
        }

        let _turn = self.turn.acquire(1).await;
        let mut kept = self.node.deleter.tombstones(namespace).to_vec();
        kept.retain(|one| one.is_deletion() || one.number > last);
        self.replace_tombstones(namespace, kept).await?;
        tracing::info!(namespace = namespace.0, "removed the freed shards from all block files");
        Ok(())
    }

    /// Handles one step of freeing the shards that have left this node, for this core's data.
    pub(crate) async fn handle(&self, message: FreeMessage) {
        let node = &self.node;
        match message {
            FreeMessage::SkipFiles(number, back) => back.send(node.flusher.skip_files_to(number)),
            FreeMessage::Drop(shards, back) => back.send(self.drop_shards(&shards).await),
            FreeMessage::CleanUp(back) => {
                node.flusher.request_cleanup();
                back.send(());
            }
            FreeMessage::IsCleanedUp(back) => back.send(!node.flusher.is_cleanup_pending()),
            FreeMessage::Rewrite(namespace, back) => {
                back.send(node.deleter.rewrite_freed(namespace).await);
            }
        }
    }

    async fn drop_shards(&self, shards: &ShardSet) -> Result<FileNumber, DeleteError> {
        // Check again that the node does not serve these shards: a placement that is deleted and
        // created again can make it serve them at once, without a move that copies them here.
        let serves = || {
            let Some(cluster) = self.cluster.get() else { return false };
            let Some(layout) = cluster.layout() else { return false };
            shards.iter().any(|shard| layout.topology.is_served_by(shard, &cluster.me.id))
        };
        let last_file = self.node.deleter.drop_shards(shards, serves).await?;

        // Save the repair digests now. The saved ones may still include the dropped samples, and a
        // restart would not notice, since it checks them only against the block files.
        self.node.digests.save().await?;
        Ok(last_file)
    }
}
