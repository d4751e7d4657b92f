//! The block files of one namespace, as one core sees them.
//!
//! A flush leaves its samples in memory, and its files become visible when the samples are dropped
//! from there. Queries hold the list of files that they began with. So memory is freed, and files
//! are removed, only after all queries with the previous list have ended.

mod compaction;
mod file;
mod filtering;
mod summaries;

pub use compaction::{PeriodRules, span_of};
pub use file::{ExtractKey, VolumeFile, opening_bytes};
pub use filtering::{Filtered, Unfiltered};
pub use summaries::Summaries;
pub(crate) use summaries::{DayContent, DayKey};

use crate::block::{self, Access, BlockError, BlockFile, BlockName, FinishedFile};
use crate::block::{DeletedSamples, ObjectReader};
use crate::filter::SeriesFilter;
use crate::owner::ShardRange;
use crate::tombstones::{self, Tombstones};
use m3_index::Postings;
use m3_io::file::{exists, list_dir, remove, remove_dir};
use m3_io::{Drained, Epoch};
use m3_metric::{NamespaceId, ShardSet};
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Deref;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// The directory of all block files, in the data directory.
pub const BLOCKS_DIR: &str = "blocks";
/// The file in each namespace directory that identifies the namespace.
pub const NAMESPACE_FILE: &str = "namespace.json";
/// Most files of a namespace whose labels stay in memory on a core when no query needs them.
const OPEN_MAX: usize = 4096;
/// Cached summaries of days may take at most 1/N of the memory limit for open files.
pub const SUMMARIES_PART: u64 = 4;

/// The files that a query reads, in write order. Holding the list pins the samples that were in
/// memory when the query began.
#[derive(Clone, Debug, Default)]
pub struct VolumeList {
    files: Rc<Vec<Rc<VolumeFile>>>,
    tombstones: Rc<Tombstones>,
    /// Tracks the queries that may read flushed samples from memory. These samples are dropped only
    /// when all lists with this epoch are gone.
    memory: Epoch,
    /// Tracks the queries that use these tombstones, so that a deletion can wait for older queries.
    hidden: Epoch,
    is_replica: bool,
    /// Series of one file that count as deleted, although no tombstone covers them.
    omitted: Option<Rc<(BlockName, Postings)>>,
}

impl Deref for VolumeList {
    type Target = [Rc<VolumeFile>];

    fn deref(&self) -> &[Rc<VolumeFile>] {
        &self.files
    }
}

impl VolumeList {
    /// Whether these files belong to a replica. Of two samples with equal timestamps, the one with
    /// the later write time then wins, not the one in the later file.
    #[must_use]
    pub const fn is_replica(&self) -> bool {
        self.is_replica
    }

    /// The time range by which the file `name` expires: its own, or that of a file of several
    /// merged blocks that encloses it. A file with late samples must not be removed before that
    /// merged file. Otherwise a longer retention would bring back the values that the late samples
    /// have overwritten.
    #[must_use]
    pub fn period_of(&self, name: &BlockName) -> (i64, i64) {
        let names = self.iter().map(|file| &file.name).filter(|other| other.encloses(name));
        let longest = names.max_by_key(|other| (other.last_ns, Reverse(other.start_ns)));
        let longest = longest.unwrap_or(name);
        (longest.start_ns, longest.last_ns)
    }

    fn has_expired(&self, name: &BlockName, limit_ns: i64) -> bool {
        name.last_ns < limit_ns && self.period_of(name).1 < limit_ns
    }

    /// Returns this list of files without its hold on the samples in memory, so that these may be
    /// freed. It is for work that reads only files.
    #[must_use]
    pub fn without_memory(self) -> Self {
        Self { memory: Epoch::default(), hidden: Epoch::default(), ..self }
    }

    /// Makes a rewrite of the file `name` with this list leave out the series `rows`.
    #[must_use]
    pub fn without_rows(self, name: BlockName, rows: Postings) -> Self {
        Self { omitted: Some(Rc::new((name, rows))), ..self }
    }

    /// Whether the file `volume` certainly has no samples that reads must skip ([`Self::deleted`]).
    ///
    /// Only then may a search read a copy of its matching series instead of the file. The copy
    /// renumbers the rows, and deleted samples are identified by row.
    #[must_use]
    pub fn hides_nothing_of(&self, volume: &VolumeFile) -> bool {
        !volume.name.is_stub()
            && self.omitted.is_none()
            && !self.tombstones.concern(&volume.name, volume.purged.get())
    }

    /// The deleted samples of the block file `volume`. `file` must be the result of opening
    /// `volume`.
    pub async fn deleted(&self, volume: &VolumeFile, file: &BlockFile) -> Arc<DeletedSamples> {
        let mut deleted = volume.deleted(&self.tombstones, file).await;
        if let Some((_, rows)) = self.omitted.as_deref().filter(|(name, _)| *name == volume.name) {
            Arc::make_mut(&mut deleted).omit(file, rows.clone());
        }
        deleted
    }

    /// Reads some of the series that [`DeletedSamples::unresolved`] has returned, to find out
    /// whether they have samples left. Caches the result for later calls of [`Self::deleted`].
    pub async fn resolve(
        &self,
        (volume, file): (&VolumeFile, &BlockFile),
        deleted: &Arc<DeletedSamples>,
        unresolved: &Postings,
        access: Access<'_>,
    ) -> Result<Arc<DeletedSamples>, BlockError> {
        let resolved = Arc::new(deleted.resolve(file, unresolved, access).await?);
        *volume.deleted.borrow_mut() = Some((Rc::clone(&self.tombstones), Arc::clone(&resolved)));
        Ok(resolved)
    }
}

/// Block files that are hidden because all their samples are past retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HiddenFiles {
    pub files: u64,
    pub bytes: u64,
    /// The first and the last instant of their blocks, in nanoseconds since the epoch.
    pub range_ns: (i64, i64),
}

/// A record of a transfer: this core has all samples of `shards` that certain files of another node
/// had for one block.
#[derive(Clone, Debug)]
pub struct Receipt {
    /// The incarnation of the sending node, which identifies one of its runs.
    pub source: u64,
    /// The shard range of the sender's files.
    pub part: ShardRange,
    /// A hash of the names of the sender's files.
    pub signature: u64,
    pub shards: Arc<ShardSet>,
    /// Whether the core had no samples of the block before.
    pub was_empty: bool,
}

/// The block files of one namespace.
#[derive(Debug)]
pub struct Volumes {
    dir: Rc<Path>,
    namespace: NamespaceId,
    visible: VolumeList,
    /// Files whose samples are still in memory.
    recent: Vec<Rc<VolumeFile>>,
    /// Quarantined files, which are no longer read.
    corrupt: Vec<BlockName>,
    /// The queries that began before the current tombstones.
    unaware: Vec<Drained>,
    /// The transfers from other nodes since the start, by block. They are forgotten whenever
    /// samples may have been lost.
    receipts: BTreeMap<(i64, i64), Vec<Receipt>>,
    uses: Rc<Cell<u64>>,
    /// The memory of all summaries.
    summary_bytes: Rc<Cell<u64>>,
    /// The core's Bloom filter. It has the series of all files that this run has flushed, and knows
    /// up to which time other files may have further series.
    filter: Arc<SeriesFilter>,
    /// Reads the objects of stubs, if the node has a bucket.
    objects: Option<Rc<dyn ObjectReader>>,
}

impl Volumes {
    /// The files of `namespace`, which are in its directory below `blocks`.
    #[must_use]
    pub fn new(blocks: &Path, namespace: NamespaceId) -> Self {
        let dir = block::directory(blocks, namespace).into();
        Self {
            dir,
            namespace,
            visible: VolumeList::default(),
            recent: Vec::new(),
            corrupt: Vec::new(),
            unaware: Vec::new(),
            receipts: BTreeMap::default(),
            uses: Rc::default(),
            summary_bytes: Rc::default(),
            filter: Arc::default(),
            objects: None,
        }
    }

    #[must_use]
    pub const fn filter(&self) -> &Arc<SeriesFilter> {
        &self.filter
    }

    /// Whether the namespace is a replica in a cluster ([`crate::stamps`]).
    #[inline]
    #[must_use]
    pub const fn is_replica(&self) -> bool {
        self.visible.is_replica
    }

    pub const fn set_replica(&mut self, is_replica: bool) {
        self.visible.is_replica = is_replica;
    }

    /// Sets the reader through which stubs (local indexes of objects) that are added from now on
    /// load samples from the bucket.
    pub fn set_objects(&mut self, objects: Option<Rc<dyn ObjectReader>>) {
        self.objects = objects;
    }

    /// The directory of the files.
    #[must_use]
    pub fn dir(&self) -> &Rc<Path> {
        &self.dir
    }

    /// The files to read besides what is in memory.
    #[must_use]
    pub fn list(&self) -> VolumeList {
        self.visible.clone()
    }

    /// All files: those of [`Self::list`], and those whose samples are still in memory.
    pub fn all(&self) -> impl Iterator<Item = &BlockName> {
        self.files().map(|file| &file.name)
    }

    /// The files of [`Self::files`] that have their samples on this disk.
    pub fn local(&self) -> impl Iterator<Item = &Rc<VolumeFile>> {
        self.files().filter(|file| !file.name.is_stub())
    }

    /// The files that [`Self::all`] names.
    pub fn files(&self) -> impl Iterator<Item = &Rc<VolumeFile>> {
        self.visible.iter().chain(&self.recent)
    }

    /// The records of which files were received from other nodes for the block with this first and
    /// last timestamp.
    #[must_use]
    pub fn receipts(&self, block: (i64, i64)) -> &[Receipt] {
        self.receipts.get(&block).map_or(&[], Vec::as_slice)
    }

    /// Whether this namespace has a record of any files received from `source`, which identifies
    /// one run of another node.
    #[must_use]
    pub fn has_receipts_of(&self, source: u64) -> bool {
        self.receipts.values().flatten().any(|receipt| receipt.source == source)
    }

    /// Forgets the records of files received from other nodes, for the blocks that overlap a time
    /// range.
    ///
    /// Call it after removing samples in that range: such a record says that this core has all the
    /// samples that it received, which may no longer be true.
    pub fn forget_receipts(&mut self, (first_ns, last_ns): (i64, i64)) {
        self.receipts.retain(|block, _| block.1 < first_ns || last_ns < block.0);
    }

    pub fn add_receipt(&mut self, block: (i64, i64), receipt: Receipt) {
        self.receipts.entry(block).or_default().push(receipt);
    }

    /// The files with samples that tombstones may cover, also those whose samples are in memory.
    #[must_use]
    pub fn to_purge(&self) -> Vec<Rc<VolumeFile>> {
        let tombstones = &self.visible.tombstones;
        let is_concerned =
            |file: &&Rc<VolumeFile>| tombstones.concern(&file.name, file.purged.get());
        self.visible.iter().chain(&self.recent).filter(is_concerned).cloned().collect()
    }

    /// The tombstones of the namespace.
    #[must_use]
    pub const fn tombstones(&self) -> &Rc<Tombstones> {
        &self.visible.tombstones
    }

    /// Whether the file `name` is affected by a tombstone that only this node has, which is a
    /// tombstone without the time (stamp) that a cluster-wide deletion has. Tombstones with numbers
    /// up to `purged` are ignored.
    #[must_use]
    pub fn has_local_tombstone(&self, name: &BlockName, purged: u64) -> bool {
        let mut each = self.visible.tombstones.each().iter();
        each.any(|one| one.stamp_ms == 0 && one.number > purged && one.concerns(name))
    }

    /// Uses these tombstones from now on.
    pub fn set_tombstones(&mut self, tombstones: Rc<Tombstones>) {
        // A tombstone without a stamp (the time of a cluster-wide deletion) deletes only on this
        // node. So forget which files were received from other nodes: this node may no longer have
        // their samples.
        if tombstones.each().iter().any(|one| one.stamp_ms == 0) {
            self.receipts.clear();
        }
        self.visible.tombstones = tombstones;
        self.unaware.push(self.visible.hidden.end());
    }

    /// Futures that resolve when the queries have ended that began before the current tombstones
    /// were set, and that may therefore still read deleted samples.
    pub fn unaware_queries(&mut self) -> Vec<Drained> {
        self.unaware.retain(|queries| !queries.is_over());
        self.unaware.clone()
    }

    /// The size of all block files, including those whose samples are also still in memory.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.visible.iter().chain(&self.recent).map(|file| file.bytes).sum()
    }

    fn file(&self, FinishedFile { name, bytes }: FinishedFile) -> Rc<VolumeFile> {
        let dir = Rc::clone(&self.dir);
        let namespace = self.namespace;
        let uses = Rc::clone(&self.uses);

        Rc::new(VolumeFile {
            name,
            bytes,
            dir,
            namespace,
            open: RefCell::default(),
            last_extract: RefCell::default(),
            opening: m3_io::Semaphore::new(1),
            outline: Cell::new(None),
            has_deltas: Cell::new(None),
            is_filtered: Cell::new(false),
            used: Cell::default(),
            summaries: Rc::new(Summaries::new(Rc::clone(&self.summary_bytes), Rc::clone(&uses))),
            uses,
            health: Rc::default(),
            objects: self.objects.clone().filter(|_| name.is_stub()),
            narrowed: Cell::default(),
            purged: Default::default(),
            deleted: RefCell::default(),
        })
    }

    /// Adds files that exist since before the start, or that came from another node.
    pub fn found(&mut self, files: Vec<FinishedFile>) {
        files.iter().for_each(|file| self.filter.add_unknown(file.name.last_ns));
        let files = files.into_iter().map(|name| self.file(name)).collect();
        self.show(files);
    }

    /// Adds files that were found corrupt before the start.
    pub fn found_corrupt(&mut self, names: impl IntoIterator<Item = BlockName>) {
        for name in names {
            // Make the Bloom filter match any query for this time, so that this core is asked and
            // can warn of the corrupt file.
            self.filter.add_unknown(name.last_ns);
            self.corrupt.push(name);
        }
        self.receipts.clear();
    }

    /// Files in which corruption was found. Their samples are missing from all results.
    #[must_use]
    pub fn corrupt(&self) -> &[BlockName] {
        &self.corrupt
    }

    /// Forgets a corrupt file whose samples have been repaired.
    pub fn forget_corrupt(&mut self, name: &BlockName) {
        self.corrupt.retain(|corrupt| corrupt != name);
    }

    /// Unlists a file that another core has quarantined. Returns whether it was listed.
    pub fn exclude_corrupt(&mut self, name: &BlockName) -> bool {
        let listed = self.replace_named(name, None, 0);
        if let Some(file) = &listed {
            // Running queries still list the file. Once it is gone, they must treat it as corrupt,
            // not as expired.
            file.health.set_corrupt();
        }
        self.found_corrupt(listed.iter().map(|file| file.name));
        listed.is_some()
    }

    /// Unlists the files that were found corrupt since the last call.
    pub fn unlist_corrupt(&mut self) -> Vec<Rc<VolumeFile>> {
        let is_corrupt = |file: &Rc<VolumeFile>| file.health.is_corrupt();
        let (corrupt, kept): (Vec<_>, Vec<_>) = self.visible.iter().cloned().partition(is_corrupt);
        if !corrupt.is_empty() {
            self.visible.files = Rc::new(kept);
            self.found_corrupt(corrupt.iter().map(|file| file.name));
        }
        corrupt
    }

    /// Adds the files of a flush. Queries still read their samples from memory, and see the files
    /// only after [`Self::show_written`].
    pub fn written(&mut self, files: Vec<FinishedFile>) {
        debug_assert!(self.recent.is_empty(), "the files of the flush before are published");
        self.recent = files.into_iter().map(|name| self.file(name)).collect();
        self.recent.iter().for_each(|file| file.is_filtered.set(true));
    }

    /// Makes the files that [`Self::written`] added visible to new queries. Returns a future that
    /// resolves when all earlier queries have ended. Only then may the files' samples be dropped
    /// from memory. `None` if there are no such files.
    pub fn show_written(&mut self) -> Option<Drained> {
        if self.recent.is_empty() {
            return None;
        }
        let recent = std::mem::take(&mut self.recent);
        self.show(recent);
        Some(self.queries())
    }

    /// A future that resolves when all queries that began before this call have ended.
    pub fn queries(&mut self) -> Drained {
        self.visible.memory.end()
    }

    fn show(&mut self, files: Vec<Rc<VolumeFile>>) {
        if files.is_empty() {
            return;
        }
        let mut list: Vec<_> = self.visible.iter().cloned().chain(files).collect();
        list.sort_by_key(|file| (file.name.volume, file.name));
        self.visible.files = Rc::new(list);
    }

    /// Totals of the files for which `counts` holds and whose samples are all before `limit_ns`;
    /// `None` if there are none.
    #[must_use]
    pub fn hidden(
        &self,
        limit_ns: i64,
        counts: impl Fn(&BlockName) -> bool,
    ) -> Option<HiddenFiles> {
        let all = self.visible.iter().chain(&self.recent);
        let hidden = all.filter(|file| file.name.last_ns < limit_ns && counts(&file.name));
        let each = hidden.map(|file| HiddenFiles {
            files: 1,
            bytes: file.bytes,
            range_ns: (file.name.start_ns, file.name.last_ns),
        });

        each.reduce(|a, b| HiddenFiles {
            files: a.files + b.files,
            bytes: a.bytes + b.bytes,
            range_ns: (a.range_ns.0.min(b.range_ns.0), a.range_ns.1.max(b.range_ns.1)),
        })
    }

    /// Takes files off the list, oldest first, until they total `bytes`, and returns them. A file
    /// qualifies if all its samples are before `limit_ns` and `may_go` accepts it.
    pub fn take_oldest(
        &mut self,
        limit_ns: i64,
        mut bytes: u64,
        may_go: impl Fn(&BlockName) -> bool,
    ) -> Vec<Rc<VolumeFile>> {
        self.receipts.retain(|(_, last_ns), _| *last_ns >= limit_ns);
        let is_hidden = |file: &&Rc<VolumeFile>| {
            self.visible.has_expired(&file.name, limit_ns) && may_go(&file.name)
        };
        let mut hidden: Vec<_> = self.visible.iter().filter(is_hidden).cloned().collect();
        hidden.sort_by_key(|file| file.name.last_ns);

        let is_needed = |file: &Rc<VolumeFile>| {
            let is_needed = bytes > 0;
            bytes = bytes.saturating_sub(file.bytes);
            is_needed
        };
        let gone: Vec<_> = hidden.into_iter().take_while(is_needed).collect();
        let is_kept = |file: &&Rc<VolumeFile>| !gone.iter().any(|gone| gone.name == file.name);
        self.visible.files = Rc::new(self.visible.iter().filter(is_kept).cloned().collect());
        gone
    }

    /// Takes the files off the list whose samples are all before `limit_ns`. The caller has dropped
    /// such samples from memory.
    pub fn expire(&mut self, limit_ns: i64) -> Vec<Rc<VolumeFile>> {
        self.corrupt.retain(|name| name.last_ns >= limit_ns);
        self.receipts.retain(|(_, last_ns), _| *last_ns >= limit_ns);

        let listed = self.visible.clone();
        let is_kept = |file: &Rc<VolumeFile>| !listed.has_expired(&file.name, limit_ns);
        let (recent, mut expired): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.recent).into_iter().partition(is_kept);
        self.recent = recent;
        if !self.visible.iter().all(is_kept) {
            let (kept, gone): (Vec<_>, Vec<_>) = self.visible.iter().cloned().partition(is_kept);
            self.visible.files = Rc::new(kept);
            expired.extend(gone);
        }
        expired
    }

    /// Replaces the compacted files `merged` by their output `by`, which is `None` if all samples
    /// were deleted. The tombstones with numbers up to `purged` have been applied to the output.
    /// Running queries may still use the old files.
    pub fn replace(&mut self, merged: &[Rc<VolumeFile>], by: Option<FinishedFile>, purged: u64) {
        let is_merged = |file: &Rc<VolumeFile>| merged.iter().any(|m| m.name == file.name);
        let by = by.map(|by| self.file(by));
        // Do not mark a stub (the local index of an object) as purged or filtered: its object still
        // has the deleted samples, and may have series that the Bloom filter lacks.
        if let Some(by) = by.as_ref().filter(|file| !file.name.is_stub()) {
            by.purged.set(purged);
            by.is_filtered.set(merged.iter().all(|file| file.is_filtered.get()));
        }
        if self.recent.iter().any(is_merged) {
            debug_assert_eq!(merged.len(), 1, "a recent file is rewritten alone");
            // The file's samples are still read from memory. Such a file is never compacted with
            // others.
            self.recent.retain(|file| !is_merged(file));
            self.recent.extend(by);
            return;
        }

        let kept = self.visible.iter().filter(|file| !is_merged(file)).cloned().collect();
        self.visible.files = Rc::new(kept);
        self.show(by.into_iter().collect());
    }

    /// Like [`Self::replace`], for a file that another core has rewritten. Returns the file that
    /// was on the list.
    pub fn replace_named(
        &mut self,
        old: &BlockName,
        by: Option<FinishedFile>,
        purged: u64,
    ) -> Option<Rc<VolumeFile>> {
        let known = self.visible.iter().find(|file| file.name == *old).cloned()?;
        self.replace(std::slice::from_ref(&known), by, purged);
        Some(known)
    }

    /// Bytes of memory that open files and the cached daily aggregates of series take.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.visible.iter().map(|file| file.memory_bytes()).sum::<u64>() + self.summary_bytes()
    }

    /// Bytes of memory that the cached daily aggregates of series take.
    #[must_use]
    pub fn summary_bytes(&self) -> u64 {
        self.summary_bytes.get()
    }

    /// Closes files and drops cached summaries (daily aggregates of series), least recently used
    /// first. Stops once both together take at most `bytes_max` bytes, the summaries alone take at
    /// most `bytes_max` divided by [`SUMMARIES_PART`], and at most [`OPEN_MAX`] files are open.
    pub fn close_unused(&self, bytes_max: u64) {
        let mut open: Vec<_> = self.visible.iter().filter(|file| file.memory_bytes() > 0).collect();
        let all = self.visible.iter().map(|file| &file.summaries);
        let mut summaries: Vec<_> = all.filter(|one| one.memory_bytes() > 0).collect();
        let mut open_bytes: u64 = open.iter().map(|file| file.memory_bytes()).sum();
        open.sort_by_key(|file| Reverse(file.used.get()));
        summaries.sort_by_key(|one| Reverse(one.used()));

        loop {
            let is_full = open_bytes + self.summary_bytes() > bytes_max;
            let file_used = open.last().map_or(u64::MAX, |file| file.used.get());
            let must_go = |oldest: &mut &Rc<Summaries>| {
                self.summary_bytes() > bytes_max / SUMMARIES_PART
                    || is_full && oldest.used() < file_used
            };

            if let Some(oldest) = summaries.pop_if(must_go) {
                oldest.clear();
            } else if (is_full || open.len() > OPEN_MAX)
                && let Some(file) = open.pop()
            {
                open_bytes -= file.memory_bytes();
                file.close();
            } else {
                break;
            }
        }
    }
}

/// Removes the block files of all namespaces that `is_deleted` names, below `blocks`. Files that do
/// not have the name of a block file stay, and with them their directory.
///
/// # Errors
/// The next call removes what is left.
pub async fn remove_deleted(
    blocks: &Path,
    is_deleted: impl Fn(NamespaceId) -> bool,
) -> io::Result<()> {
    if !exists(blocks).await? {
        return Ok(());
    }

    for entry in list_dir(blocks).await? {
        let Ok(number) = entry.name.parse().map(NamespaceId) else { continue };
        let dir = blocks.join(&entry.name);
        if !is_deleted(number) || dir != block::directory(blocks, number) {
            continue;
        }

        let mut is_empty = true;
        for entry in list_dir(&dir).await? {
            let name = &entry.name;
            let parsed = BlockName::parse(name).or_else(|| BlockName::parse_unfinished(name));

            // Compare only prefixes, to also match the temporary files that add a suffix to these
            // names.
            if parsed.or_else(|| BlockName::parse_corrupt(name)).is_some()
                || name.starts_with(tombstones::FILE_NAME)
                || name.starts_with(NAMESPACE_FILE)
            {
                let removed = remove(dir.join(name)).await;
                // A core that was still writing the file may have removed it.
                removed.or_else(|e| (e.kind() == ErrorKind::NotFound).then_some(()).ok_or(e))?;
            } else {
                is_empty = false;
            }
        }

        if is_empty {
            remove_dir(&dir).await?;
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block::Volume;
    use crate::commitlog::testing::on_each;
    use m3_testing::TempDir;

    /// The file of flush `number`, whose block lasts 10 ns.
    fn file(number: u32) -> FinishedFile {
        let name = BlockName {
            start_ns: i64::from(number) * 10,
            last_ns: i64::from(number) * 10 + 9,
            part: ShardRange::ALL,
            volume: Volume { epoch: 1, number, merges: 0 },
        };
        FinishedFile { name, bytes: 4096 }
    }

    #[test]
    fn the_oldest_hidden_files_go_first() {
        let mut volumes = Volumes::new(Path::new("blocks"), NamespaceId(0));
        volumes.found([5, 3, 1, 2, 4].map(file).to_vec());
        let hidden = volumes.hidden(45, |_| true).unwrap();
        assert_eq!((hidden.files, hidden.bytes, hidden.range_ns), (3, 3 * 4096, (10, 39)));
        assert_eq!(volumes.hidden(15, |_| true), None);
        let gone = volumes.take_oldest(45, 4097, |name| name.volume.number != 2);
        assert_eq!(gone.iter().map(|file| file.name.volume.number).collect::<Vec<_>>(), [1, 3]);
        assert_eq!(volumes.list().len(), 3);
        assert!(volumes.take_oldest(45, 0, |_| true).is_empty());
    }

    /// A query silently skips a file that is merely gone, assuming that it has expired. So a
    /// corrupt file must still count as corrupt after its removal.
    #[test]
    fn a_corrupt_file_that_was_repaired_and_removed_is_still_corrupt_for_a_running_query() {
        on_each(|| async {
            let dir = TempDir::new("volumes");
            let mut volumes = Volumes::new(dir.path(), NamespaceId(0));
            volumes.found(vec![file(1), file(2)]);
            let query = volumes.list();

            assert!(volumes.exclude_corrupt(&file(1).name));
            assert!(!volumes.exclude_corrupt(&file(1).name));
            volumes.forget_corrupt(&file(1).name);

            assert!(query[0].open().await.unwrap_err().is_corruption());
            assert!(query[1].open().await.unwrap_err().is_gone());
        });
    }

    /// Samples stay in memory for a query even if the list of files has been replaced since the
    /// query began, here because a file expired.
    #[test]
    fn samples_stay_in_memory_for_every_query_that_does_not_know_their_file() {
        let mut volumes = Volumes::new(Path::new("blocks"), NamespaceId(0));
        volumes.found(vec![file(1), file(2)]);
        let query = volumes.list();
        assert_eq!(volumes.expire(20).len(), 1);
        let other_query = volumes.list();
        volumes.written(vec![file(3)]);

        let before = volumes.show_written().unwrap();
        let later_query = volumes.list();
        assert_eq!([query.len(), other_query.len(), later_query.len()], [2, 1, 2]);

        drop(other_query);
        assert!(!before.is_over());
        drop(query);
        assert!(before.is_over());
    }
}
