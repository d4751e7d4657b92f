//! A core's part in freeing the samples that retention rules hide: it finds the expired series of a
//! block, and rewrites the block's files without them. Core 0 coordinates the work
//! (`coordinator/src/delete/expire.rs`). For an object in the bucket, only the local stub records
//! the expired series. The object is rewritten later.
//!
//! Invariant: a series is removed from all files of a block, the oldest file first. Otherwise an
//! overwritten value in an older file would reappear if the rule were removed later.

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

/// Defines the samples that may be freed: those that retention rules have hidden for the whole
/// grace period.
#[derive(Clone, Debug)]
pub struct Expiry {
    pub retentions: Arc<Retentions>,
    /// The time from which retentions count back: the earliest value that it had in the grace
    /// period.
    pub now_ns: i64,
    /// The catalog's `namespaces_digest` when this was computed. If that changes, nothing is freed.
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
    /// The size of the expired series that must stay because their downsampled values are missing.
    pub waiting_bytes: u64,
    /// In the file of a merged period: the size of the expired samples that must stay, because
    /// their series also has samples in that file that have not expired.
    pub later_bytes: u64,
    /// Whether some rows expired so long ago that they are freed even if that saves little space.
    pub is_overdue: bool,
}

impl Deleter {
    /// The blocks whose files may have expired series. Each has a hash that changes when the
    /// block's files change or more of its series expire, so that the caller can skip unchanged
    /// blocks.
    #[must_use]
    pub fn expiring_blocks(&self, expiry: &Expiry) -> BTreeMap<Period, u32> {
        let [due, overdue] = [Span(0), OVERDUE_AFTER].map(|ago| expiry.cutoffs(ago));
        let mut blocks = BTreeMap::new();

        for namespace in self.state.catalog().under_retention_rules() {
            // Files before this range are past the longest retention, and are removed whole.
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

    /// The files of `block`. If it is a range of blocks that were merged into one file, they
    /// include the smaller files with samples that arrived for the range afterwards.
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
        // List the files before checking for downsampled values, so that the check covers all
        // samples in these files.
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

    /// Estimates the bytes of expired samples of the series `rows`, in a file that several blocks
    /// were merged into. It assumes that the samples of a series are spread evenly over time.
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

    /// The labels of the expired series whose raw samples in `block` may be freed, because all
    /// their downsampled values are stored, synced and not waiting for recomputation.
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

    /// Rewrites the file `name` without the series `rows`, if this core is responsible for the
    /// file. `is_clean` is false in the result if the file or the retentions have changed since the
    /// rows were found. Then nothing is rewritten.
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
        // Look the file up by name. If several cores read it, they may disagree on the range of
        // blocks that it belongs to.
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

    /// Invalidates what depends on the samples of `block`, after expired series were removed from
    /// it: cached digests, and the records of files received from other nodes.
    pub fn note_freed(&self, block: Period) {
        let range_ns = (block.first_ns, block.last_ns);
        self.state.with(block.namespace, |store| store.volumes_mut().forget_receipts(range_ns));
        self.state.digests.borrow_mut().forget(|cached| cached.touches(&[block]));
    }
}
