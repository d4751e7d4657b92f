//! A core's part in freeing what retention rules hide: it finds the expired series of a block, and
//! rewrites its files without them. Core 0 leads (`coordinator/src/delete/expire.rs`). A stub only
//! records the rows, and its object is rewritten later.
//!
//! Invariant: a series leaves a block as a whole, and the oldest file first. So no overwritten
//! value shows if the rule is removed later.

use super::compare::SCAN_WITHIN;
use super::delete::{Deleter, PurgeResult};
use super::measure::row_bytes;
use super::peer_series::Scope;
use crate::error::FetchError;
use crate::replica::Period;
use crate::retention::{Cutoffs, Retentions};
use m3_index::Postings;
use m3_io::{boxed, time};
use m3_metric::murmur3::murmur3_32;
use m3_metric::{SeriesOrdinal, Span};
use m3_shard::block::{BlockError, BlockFile, BlockName};
use m3_shard::volumes::VolumeFile;
use std::collections::{BTreeMap, HashSet};
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;

/// Series that expired this long ago are freed, however little space that saves.
const OVERDUE_AFTER: Span = Span::from_s(30 * 24 * 3600);

/// What has been hidden for the whole grace period.
#[derive(Clone, Debug)]
pub struct Expiry {
    pub retentions: Arc<Retentions>,
    /// The earliest time from which retentions were counted in the grace period.
    pub now_ns: i64,
    /// The digest of the namespaces for which this holds.
    pub namespaces_digest: u32,
}

impl Expiry {
    fn cutoffs(&self, ago: Span) -> Cutoffs {
        Cutoffs::new(Arc::clone(&self.retentions), self.now_ns.saturating_sub(ago.0))
    }
}

/// The expired series of a core in one block.
#[derive(Debug, Default)]
pub struct ExpiredRows {
    /// The rows that can be freed, in the files that have any.
    pub files: Vec<(BlockName, Postings)>,
    /// The size of those rows.
    pub bytes: u64,
    /// The size of the block's files that the core keeps.
    pub file_bytes: u64,
    /// The size of the expired series that stay because windows are missing.
    pub waiting_bytes: u64,
    /// The size of the expired samples that stay until their series has expired in all of a period.
    pub later_bytes: u64,
    /// Whether some of the rows must be freed even if they are few.
    pub is_overdue: bool,
}

impl Deleter {
    /// The blocks whose files may have expired series, each with a hash that changes when its files
    /// do or more series expire.
    #[must_use]
    pub fn expiring_blocks(&self, expiry: &Expiry) -> BTreeMap<Period, u32> {
        let [due, overdue] = [Span(0), OVERDUE_AFTER].map(|ago| expiry.cutoffs(ago));
        let mut blocks = BTreeMap::new();

        for namespace in self.state.catalog().under_retention_rules() {
            // Older files are removed as a whole.
            let ends = self.state.kept_from(namespace)..due.latest();
            let list = self.state.with(namespace, |of| of.volumes().list()).unwrap_or_default();
            for name in list.iter().map(|file| file.name).filter(|of| of.start_ns < ends.end) {
                let (first_ns, last_ns) = list.period_of(&name);
                let block = Period { namespace, first_ns, last_ns };
                let parts = self.state.blocks_of(block);
                if last_ns < ends.start || parts.iter().all(|part| part.last_ns >= ends.end) {
                    continue;
                }

                let of_part = |hash: u32, part: &Period| {
                    let end = (part.last_ns, part.last_ns);
                    hash.wrapping_add(due.signature(end)).wrapping_add(overdue.signature(end))
                };
                let of_time = || parts.iter().fold(0, of_part);
                let hash = blocks.entry(block).or_insert_with(of_time);
                *hash = murmur3_32(*hash, name.file_name().as_bytes());
            }
        }
        blocks
    }

    /// The files of a block, or those of a period with its late files.
    fn files_of(&self, block: Period) -> Vec<Rc<VolumeFile>> {
        let list = self.state.with(block.namespace, |of| of.volumes().list()).unwrap_or_default();
        let span_ns = (block.first_ns, block.last_ns);
        let near = list.iter().filter(|file| file.name.overlaps(span_ns.0, span_ns.1));
        near.filter(|file| list.period_of(&file.name) == span_ns).cloned().collect()
    }

    /// Finds this core's expired series in the files of a block.
    #[boxed]
    pub async fn find_expired(
        &self,
        expiry: &Expiry,
        block: Period,
    ) -> Result<ExpiredRows, FetchError> {
        let find = async || self.find_expired_once(expiry, block).await;
        self.windows.scanner.retrying(self.state.namespaces(), find).await
    }

    async fn find_expired_once(
        &self,
        expiry: &Expiry,
        block: Period,
    ) -> Result<ExpiredRows, FetchError> {
        let [due, overdue] = [Span(0), OVERDUE_AFTER].map(|ago| expiry.cutoffs(ago));
        let regardless = due.clone().without_windows();
        // Listed first, so that the windows are checked for all their samples.
        let files = self.files_of(block);
        let downsampled = match block.last_ns < due.latest() {
            true => self.safely_downsampled(&due, block).await?,
            false => HashSet::new(),
        };

        let scanner = &self.windows.scanner;
        let mut budget = scanner.read_budget(time::now().plus(SCAN_WITHIN)).await;
        let mut found = ExpiredRows::default();
        let mut labels = Vec::new();

        for volume in files {
            let Some(file) = scanner.open_briefly(&volume, &mut budget).await? else { continue };
            let table = file.labels();
            let mut all = Postings::range(0..table.row_count());
            all.remove(
                file.stub().iter().flat_map(|stub| &stub.omitted).copied().map(SeriesOrdinal),
            );
            let mut rows = due.expired_rows(table, &all, block.last_ns)?;
            if self.state.store.borrow().keeps(&volume.name) {
                let others = all.and_not(&rows);
                found.later_bytes += self.partly_expired_bytes(&due, block, &file, &others)?;
            }
            if !volume.name.part.is_on_one_core(self.state.shared.shards) {
                rows = scanner.ours(&file, &rows, None, &mut budget).await?;
            }

            let list = self.state.with(block.namespace, |store| store.volumes().list());
            let deleted = list.unwrap_or_default().deleted(&volume, &file).await;
            let unchecked =
                regardless.expired_rows(table, &rows, block.last_ns)?.or(deleted.whole());
            let mut waiting = Vec::new();
            for row in rows.and_not(&unchecked).iter() {
                budget.pause(0).await?;
                labels.clear();
                table.labels(row.0, &mut labels).map_err(|_| FetchError::Undecodable)?;
                waiting.extend((!downsampled.contains(&labels)).then_some(row));
            }
            rows.remove(waiting.iter().copied());

            let bytes_of = row_bytes(&file);
            found.waiting_bytes += waiting.iter().map(|row| bytes_of(row.0)).sum::<u64>();
            found.bytes += rows.iter().map(|row| bytes_of(row.0)).sum::<u64>();
            if self.state.store.borrow().keeps(&volume.name) {
                found.file_bytes += file.file_bytes();
            }
            found.is_overdue |= !overdue.expired_rows(table, &rows, block.last_ns)?.is_empty();
            found.files.extend((!rows.is_empty()).then_some((volume.name, rows)));
            budget.look().await?;
        }
        Ok(found)
    }

    /// About how much of the `rows` of a period's file has expired.
    fn partly_expired_bytes(
        &self,
        cutoffs: &Cutoffs,
        period: Period,
        file: &BlockFile,
        rows: &Postings,
    ) -> Result<u64, FetchError> {
        let blocks = self.state.blocks_of(period);
        let expired_blocks = |cutoff_ns| blocks.partition_point(|block| block.last_ns < cutoff_ns);
        let bytes_of = row_bytes(file);

        let mut bytes = 0.0;
        for (count, rows) in cutoffs.rows_by(file.labels(), rows, expired_blocks)? {
            let Some(block) = blocks.get(count).filter(|_| count > 0) else { continue };
            for SeriesOrdinal(row) in rows.iter() {
                let Some((first_ns, last_ns)) = file.bounds(row) else { continue };
                let length = last_ns.abs_diff(first_ns) as f64 + 1.0;
                let share = block.last_ns.saturating_sub(first_ns) as f64 / length;
                bytes += (bytes_of(row) as f64 * share.clamp(0.0, 1.0)).ceil();
            }
        }
        Ok(bytes as u64)
    }

    /// The expired series whose windows in a block are all stored, durable and up to date.
    async fn safely_downsampled(
        &self,
        cutoffs: &Cutoffs,
        block: Period,
    ) -> Result<HashSet<Vec<u8>>, FetchError> {
        let can_tell = || {
            self.windows.downsampler().dirty_from_ns() > block.last_ns
                && self.state.kept_from(block.namespace) <= block.first_ns
        };
        if !can_tell() {
            return Ok(HashSet::new());
        }

        let mut series = self.windows.scanner.downsampled(cutoffs, block, Scope::default()).await?;
        if !series.is_empty() && (self.state.synced().await.is_err() || !can_tell()) {
            series.clear();
        }
        Ok(series)
    }

    /// Rewrites a file that this core keeps without some rows. The result is not clean if the file
    /// or the retentions have changed since the rows were found.
    #[boxed]
    pub async fn free_expired(
        &self,
        expiry: &Expiry,
        block: Period,
        (name, rows): (BlockName, Postings),
    ) -> Result<PurgeResult, BlockError> {
        let mut purged = PurgeResult::nothing();
        if !self.state.store.borrow().keeps(&name) {
            return Ok(purged);
        }

        let _turn = self.compactor.lock.acquire(1).await;
        // If several cores read the file, it may lie in a period of only some of them.
        let list = self.state.with(block.namespace, |of| of.volumes().list()).unwrap_or_default();
        let files = Vec::from_iter(list.iter().filter(|file| file.name == name).cloned());
        drop(list);
        if files.is_empty() || self.state.catalog().namespaces_digest != expiry.namespaces_digest {
            return Ok(PurgeResult { is_clean: false, ..purged });
        }
        if !self.compactor.has_space(&self.state.shared.data_dir, &files).await {
            return Err(BlockError::Io(ErrorKind::StorageFull.into()));
        }

        self.rewrite_file(files, Some(rows), &mut purged).await?;
        Ok(purged)
    }

    /// Forgets what the core knew about the samples of a block that has lost series.
    pub fn note_freed(&self, block: Period) {
        let range_ns = (block.first_ns, block.last_ns);
        self.state.with(block.namespace, |store| store.volumes_mut().forget_receipts(range_ns));
        self.state.digests.borrow_mut().forget(|cached| cached.touches(&[block]));
    }
}
