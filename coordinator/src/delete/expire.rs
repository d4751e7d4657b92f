//! Frees the disk space of series that retention rules have hidden for longer than the grace
//! period, one block at a time. Core 0 leads, because a file may have series of several cores, and
//! only the core that owns a series can check that its downsampled windows exist.
//!
//! No progress is persisted or sent to other nodes: after a start, all blocks are examined again.

use super::Deleter;
use crate::CoordinatorError;
use crate::message::retention::RetentionMessage;
use m3_dbnode::replica::Period;
use m3_dbnode::storage::{Expiry, SCAN_WITHIN};
use m3_index::Postings;
use m3_io::boxed;
use m3_io::time::{self, Monotonic};
use m3_metric::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A block is rewritten if that frees more than its size divided by this number.
const FREED_PART: u64 = 8;
/// Blocks that failed, or that wait for downsampling, are examined again after a pause of this many
/// times what examining them took. So retries use about 2% of the time.
const RETRIES_PART: u32 = 50;

/// What core 0 knows of the blocks that may have expired series.
#[derive(Debug, Default)]
pub struct ExpiredBlocks {
    examined: BTreeMap<Period, Examined>,
    retry_at: Option<Monotonic>,
}

/// The result of [`Deleter::free_expired`].
#[derive(Clone, Copy, Debug)]
pub struct Freed {
    pub bytes: u64,
    /// Whether no block is left to examine or to try again.
    pub is_complete: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Examined {
    freed_bytes: u64,
    /// A hash that changes when the block's files change, and when more of its series expire.
    signature: u32,
    /// Expired bytes that are too few for a rewrite, or wait for the rest of their period.
    postponed_bytes: u64,
    /// The bytes of expired series that are kept because their downsampled windows are missing.
    waiting_bytes: u64,
    has_failed: bool,
}

impl Examined {
    const fn is_unfinished(&self) -> bool {
        self.has_failed || self.waiting_bytes > 0
    }
}

impl ExpiredBlocks {
    /// The bytes of expired series that stay on disk because freeing so few is not worth rewriting
    /// their blocks.
    #[must_use]
    pub fn postponed_bytes(&self) -> u64 {
        self.examined.values().map(|block| block.postponed_bytes).sum()
    }

    /// The bytes of expired series that are kept because their samples have not been downsampled
    /// yet.
    #[must_use]
    pub fn waiting_bytes(&self) -> u64 {
        self.examined.values().map(|block| block.waiting_bytes).sum()
    }
}

impl Deleter {
    /// Examines the blocks that have changed since the last call, and frees their expired series.
    /// Returns early if the catalog changes. A block that fails does not hold up the others.
    ///
    /// With `wanted_bytes`, it rewrites the oldest blocks however little each one frees, until it
    /// has freed that much.
    #[boxed]
    pub async fn free_expired(
        &self,
        expiry: &Expiry,
        known: &mut ExpiredBlocks,
        wanted_bytes: Option<u64>,
    ) -> Result<Freed, CoordinatorError> {
        let catalog = self.node.catalog();
        let list = |back| RetentionMessage::List(expiry.clone(), back).into();
        let mut blocks: BTreeMap<Period, u32> = BTreeMap::new();
        for (block, hash) in self.port.call_all(list).await?.into_iter().flatten() {
            let signature = blocks.entry(block).or_default();
            *signature = signature.wrapping_mul(31).wrapping_add(hash);
        }
        known.examined.retain(|block, _| blocks.contains_key(block));

        let is_urgent = wanted_bytes.is_some();
        let retries = is_urgent || known.retry_at.is_none_or(|at| at <= time::now());
        let mut freed = Freed { bytes: 0, is_complete: true };
        let mut retries_took = Duration::ZERO;
        let mut result = Ok(());
        for (block, signature) in blocks {
            let before = known.examined.get(&block).filter(|of| of.signature == signature);
            if before.is_some_and(|before| !(retries && before.is_unfinished())) {
                continue;
            }
            let is_enough = wanted_bytes.is_some_and(|wanted| freed.bytes >= wanted);
            if is_enough || !Arc::ptr_eq(&catalog, &self.node.catalog()) {
                freed.is_complete = false;
                break;
            }

            let begun = time::now();
            let examined =
                self.free_block(expiry, block, is_urgent).await.unwrap_or_else(|error| {
                    result = Err(error);
                    Examined { has_failed: true, ..Examined::default() }
                });
            freed.bytes += examined.freed_bytes;
            freed.is_complete &= !examined.has_failed;
            if examined.is_unfinished() {
                retries_took += time::now().since(begun);
            }
            known.examined.insert(block, Examined { signature, ..examined });
        }

        if retries {
            known.retry_at = Some(time::now().plus(retries_took * RETRIES_PART));
        }
        result.map(|()| freed)
    }

    async fn free_block(
        &self,
        expiry: &Expiry,
        block: Period,
        is_urgent: bool,
    ) -> Result<Examined, CoordinatorError> {
        let _purging = self.purging.acquire(1).await;
        let find = |back| RetentionMessage::Find(expiry.clone(), block, back).into();
        let cores = self.port.call_all(find).await?.into_iter().collect::<Result<Vec<_>, _>>()?;

        let bytes: u64 = cores.iter().map(|core| core.bytes).sum();
        let file_bytes: u64 = cores.iter().map(|core| core.file_bytes).sum();
        let waiting_bytes = cores.iter().map(|core| core.waiting_bytes).sum();
        let postponed_bytes = cores.iter().map(|core| core.later_bytes).sum();
        let examined = Examined { waiting_bytes, postponed_bytes, ..Examined::default() };
        let too_few_bytes = if is_urgent { 0 } else { file_bytes / FREED_PART };
        if bytes <= too_few_bytes && !cores.iter().any(|core| core.is_overdue) {
            return Ok(Examined { postponed_bytes: postponed_bytes + bytes, ..examined });
        }

        // Rewrite the files in the order in which they were written.
        let mut files: BTreeMap<_, Postings> = BTreeMap::new();
        for (name, rows) in cores.into_iter().flat_map(|core| core.files) {
            let all = files.entry((name.volume, name)).or_default();
            *all = all.or(&rows);
        }

        for ((_, name), rows) in files {
            let free = |back| {
                RetentionMessage::Free(expiry.clone(), block, (name, rows.clone()), back).into()
            };
            let purged: Result<_, _> = self.port.call_all(free).await?.into_iter().collect();
            let purged = purged.map_err(|error| {
                CoordinatorError::Unavailable(format!(
                    "cannot rewrite {}: {error}",
                    name.file_name()
                ))
            })?;
            if !self.finish_purge(block.namespace, 0, purged).await? {
                return Ok(Examined { has_failed: true, ..examined });
            }
            self.port.call_all(|back| RetentionMessage::Freed(block, back).into()).await?;
        }

        self.node.retention.expired_bytes.update(|freed| freed + bytes);
        let from = Timestamp(block.first_ns).second();
        tracing::info!(%from, bytes, "freed the series of a block that retention rules had hidden");
        Ok(Examined { freed_bytes: bytes, ..examined })
    }

    /// Handles a message about retention rules for this core's series.
    pub(crate) async fn handle_retention(&self, message: RetentionMessage) {
        let deleter = &self.node.deleter;
        match message {
            RetentionMessage::Measure(change, precision, back) => {
                let deadline = time::now().plus(SCAN_WITHIN);
                back.send(self.node.reads.measure_retention(&change, precision, deadline).await);
            }
            RetentionMessage::List(expiry, back) => back.send(deleter.expiring_blocks(&expiry)),
            RetentionMessage::Find(expiry, block, back) => {
                back.send(deleter.find_expired(&expiry, block).await);
            }
            RetentionMessage::Free(expiry, block, rows, back) => {
                back.send(deleter.free_expired(&expiry, block, rows).await);
            }
            RetentionMessage::Freed(block, back) => {
                deleter.note_freed(block);
                back.send(());
            }
        }
    }
}
