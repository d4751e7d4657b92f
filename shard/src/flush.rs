//! Writes the frozen samples of a namespace to block files.
//!
//! The core copies the samples out of its store, some thousand series at a time. Its helper thread
//! decodes them, divides them by blocks and encodes them again ([`BlockBuilder`]). The core appends
//! what is ready to the files. A file gets its name once it is complete and synced, so a crash
//! leaves complete files and unfinished ones, which the next start removes.
//!
//! Always holds: a flush changes no sample. If it fails, its files are removed, and it can be
//! retried with the same samples.

mod encode;
mod order;
#[cfg(test)]
mod tests;

use crate::block::{Files, FinishedFile, Volume};
use crate::namespace::{FrozenBatch, NamespaceStore};
use crate::owner::{ShardMap, ShardRange};
use crate::store::CoreStore;
use encode::{Encoded, Encoder};
use m3_io::idle::Helper;
use m3_io::{CoreId, boxed};
use m3_io::{file, yield_now};
use m3_metric::NamespaceId;
use std::cell::RefCell;
use std::io;

/// Series copied before the task yields.
const SERIES_AT_ONCE: usize = 256;
/// Bytes given to the helper at once.
const BATCH_BYTES: usize = 1 << 20;

/// Why a flush failed. The samples are still in memory and in the commit log.
#[derive(Debug, thiserror::Error)]
pub enum FlushError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the namespace was deleted meanwhile")]
    Deleted,
    #[error("the encoder thread has exited")]
    EncoderGone,
    #[error("a stream in memory cannot be decoded")]
    CorruptStream,
}

impl FlushError {
    /// Whether the disk is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Io(error) if file::is_full(error))
    }
}

/// How many series to copy between two yields: `most`, or fewer if their labels could exceed a
/// batch.
fn series_at_once(store: &NamespaceStore, most: usize) -> usize {
    let longest = store.label_bytes_max(1).max(1) as usize;
    (BATCH_BYTES / longest).clamp(1, most)
}

/// The state shared by all flushes of a core.
pub struct Flusher {
    /// The thread that encodes.
    pub helper: Helper,
    pub core: CoreId,
    /// How series are assigned to cores.
    pub shards: ShardMap,
}

impl Flusher {
    /// Writes the samples of `namespace` that were set aside (frozen) for this flush to block
    /// files. `volume` is the files' position in write order. Returns their names once they are
    /// durable.
    ///
    /// # Errors
    ///
    /// If the files cannot be encoded or written, or the namespace was deleted. All files that this
    /// flush has begun are then removed.
    #[boxed]
    pub async fn flush(
        &self,
        store: &RefCell<CoreStore>,
        namespace: NamespaceId,
        volume: Volume,
    ) -> Result<Vec<FinishedFile>, FlushError> {
        let order = order::update(store, namespace).await.ok_or(FlushError::Deleted)?;
        let (blocks, dir, content) = {
            let store = store.borrow();
            let store = store.namespace(namespace).ok_or(FlushError::Deleted)?;
            let blocks = store.blocks().clone();
            let dir = store.volumes().dir().clone();
            (blocks, dir, store.frozen_content())
        };

        let part = ShardRange::of_core(self.core, self.shards.core_count);
        let shards = self.shards;
        let encoder = Encoder::new(namespace, blocks, part, volume, shards, content);
        let mut files = Files::new(&dir);
        let written = self.write(store, namespace, order.series(), encoder, &mut files).await;
        let names = match written {
            Ok(()) => files.name_all().await.map_err(FlushError::Io),
            Err(error) => Err(error),
        };
        if names.is_err() {
            files.remove_all().await;
        }
        names
    }

    async fn write(
        &self,
        store: &RefCell<CoreStore>,
        namespace: NamespaceId,
        order: &[u32],
        mut encoder: Encoder,
        files: &mut Files<'_>,
    ) -> Result<(), FlushError> {
        let mut batch = FrozenBatch::default();
        let mut rest = order;
        while !rest.is_empty() {
            {
                let mut store = store.borrow_mut();
                let store = store.namespace_mut(namespace).ok_or(FlushError::Deleted)?;
                let series;
                (series, rest) =
                    rest.split_at(series_at_once(store, SERIES_AT_ONCE).min(rest.len()));
                store.copy_frozen(series, &mut batch);
            }
            yield_now().await;
            if batch.len() >= BATCH_BYTES {
                (encoder, batch) = self.encode(encoder, batch, files).await?;
            }
        }

        if !batch.is_empty() {
            (encoder, _) = self.encode(encoder, batch, files).await?;
        }

        let rest = self.helper.run(move || encoder.finish()).await;
        for output in rest.map_err(|_| FlushError::EncoderGone)? {
            files.append(output).await?;
        }

        Ok(())
    }

    /// Encodes a batch of series on the helper thread, and appends the finished bytes to `files`.
    /// Returns the encoder, and the emptied batch for reuse.
    async fn encode(
        &self,
        encoder: Encoder,
        batch: FrozenBatch,
        files: &mut Files<'_>,
    ) -> Result<(Encoder, FrozenBatch), FlushError> {
        let encoded = self.helper.run(move || encoder.add(batch)).await;
        let Encoded { encoder, batch, ready } =
            encoded.map_err(|_| FlushError::EncoderGone)?.map_err(|_| FlushError::CorruptStream)?;
        for output in ready {
            files.append(output).await?;
        }
        Ok((encoder, batch))
    }
}
