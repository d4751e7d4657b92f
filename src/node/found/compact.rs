//! Compacts block files until no two have a sample of the same series and time, and none has a
//! deleted one.
//!
//! A running node leaves some such files alone: those of blocks that overlap because the block size
//! has changed, and those from runs with other numbers of cores. Here every group of files that may
//! overlap is replaced, by files of a new run.
//!
//! A group with stubs becomes local files, which the cluster uploads again.
//!
//! Invariant: the new files are read after their inputs, and have all that queries got from these.
//! So inputs that a crash leaves are harmless, as long as the tombstones remain.

use super::error::FoundError;
use super::{FoundStep, Report, run};
use m3_bucket::store::ObjectStore;
use m3_io::idle::{Helper, Priority};
use m3_io::{file, helper};
use m3_metric::{NamespaceId, ShardSet};
use m3_shard::block::{self, BlockError, BlockName, FinishedFile, ObjectReader, Volume, stub};
use m3_shard::compact::{self, CopyTarget};
use m3_shard::owner::LOCAL_SHARDS;
use m3_shard::tombstones::{self, Tombstone, Tombstones};
use m3_shard::volumes::{BLOCKS_DIR, Volumes};
use m3_shard::{ShardMap, ShardRange};
use m3_state::settings::Settings;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Progress is reported in steps of this percentage.
const REPORT_EVERY_PERCENT: u64 = 5;

/// Files that are replaced together.
struct Group {
    namespace: NamespaceId,
    files: Vec<FinishedFile>,
    tombstones: Arc<Vec<Tombstone>>,
    /// The volume of the new files.
    volume: Volume,
}

/// Compacts all namespaces, on all CPUs. The commit log is empty, and its last run is `log_epoch`.
pub(super) fn compact_blocks(
    settings: &Settings,
    log_epoch: u32,
    report: Report<'_>,
) -> Result<(), FoundError> {
    let blocks = settings.config.data_dir.join(BLOCKS_DIR);
    let namespaces = run(list_namespaces(&blocks))?;
    let mut groups = Vec::new();
    for namespace in &namespaces {
        groups.extend(run(find_groups(&blocks, *namespace, log_epoch))?);
    }

    let bytes = groups.iter().map(Group::bytes).sum::<u64>().max(1);
    if !groups.is_empty() {
        report(FoundStep::Compacting(groups.iter().map(|group| group.files.len()).sum(), bytes));
    }

    let shards =
        ShardMap { num_shards: LOCAL_SHARDS, core_count: 1, hash_seed: settings.hash_seed };
    let next = AtomicUsize::new(0);
    let done = AtomicU64::new(0);

    let take_turns = async |encoder: Helper| {
        let objects = settings.bucket.clone().map(|setup| ObjectStore::uncached(setup).reader());
        while let Some(group) = groups.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(reason) = group.replace(&blocks, &encoder, shards, objects.clone()).await {
                next.store(groups.len(), Ordering::Relaxed);
                let dir = block::directory(&blocks, group.namespace);
                let file = dir.join(group.files[0].name.file_name());
                return Err(FoundError::Compact { file, reason });
            }

            let before = done.fetch_add(group.bytes(), Ordering::Relaxed);
            let [before, now] = [before, before + group.bytes()].map(|done| done * 100 / bytes);
            if now / REPORT_EVERY_PERCENT > before / REPORT_EVERY_PERCENT {
                report(FoundStep::Compacted(now));
            }
        }
        Ok(())
    };

    helper::each(settings.cpus.len(), &settings.cpus, |cpu| {
        settings.shares.apply();
        run(take_turns(Helper::start(*cpu, Priority::Normal)?))
    })?;
    namespaces.into_iter().try_for_each(|namespace| run(drop_tombstones(&blocks, namespace)))
}

async fn list_namespaces(blocks: &Path) -> io::Result<Vec<NamespaceId>> {
    if !file::exists(blocks).await? {
        return Ok(Vec::new());
    }
    let entries = file::list_dir(blocks).await?;
    let named = entries.iter().filter_map(|entry| {
        let namespace = NamespaceId(entry.name.parse().ok()?);
        (block::directory(blocks, namespace) == blocks.join(&entry.name)).then_some(namespace)
    });
    Ok(named.collect())
}

async fn drop_tombstones(blocks: &Path, namespace: NamespaceId) -> io::Result<()> {
    let dir = block::directory(blocks, namespace);
    // Without the sync, a power cut could bring back a removed file.
    file::sync_dir(&dir).await?;
    if tombstones::read(&dir, namespace).await?.is_empty() {
        return Ok(());
    }
    tombstones::write(&dir, namespace, &[]).await
}

/// The groups of a namespace that may need to be replaced.
async fn find_groups(
    blocks: &Path,
    namespace: NamespaceId,
    log_epoch: u32,
) -> io::Result<Vec<Group>> {
    let dir = block::directory(blocks, namespace);
    let entries = file::list_dir(&dir).await?.into_iter();
    let files: Vec<_> = entries
        .filter_map(|one| Some(FinishedFile { name: BlockName::parse(&one.name)?, bytes: one.len }))
        .collect();
    let tombstones = Arc::new(tombstones::read(&dir, namespace).await?);

    // No tombstone concerns the files of a later run.
    let deletions = tombstones.iter().flat_map(|one| &one.last_files).map(|last| last.epoch);
    let epochs = files.iter().map(|file| file.name.volume.epoch).chain(deletions);
    let epoch = epochs.fold(log_epoch, u32::max).saturating_add(1);
    let mut groups = overlapping(files);
    groups.retain(|files| {
        files.len() > 1 || tombstones.iter().any(|one| one.concerns(&files[0].name))
    });

    let group = |(files, number)| Group {
        namespace,
        files,
        tombstones: Arc::clone(&tombstones),
        volume: Volume { epoch, number, merges: 1 },
    };
    Ok(groups.into_iter().zip(1..).map(group).collect())
}

/// Divides files into the smallest groups such that no two groups share both a time and a shard.
fn overlapping(mut files: Vec<FinishedFile>) -> Vec<Vec<FinishedFile>> {
    files.sort_by_key(|file| file.name);
    let mut ended = Vec::new();
    let mut open = Vec::<Vec<FinishedFile>>::new();
    for file in files {
        let BlockName { start_ns, part, .. } = file.name;
        let reaches = |other: &FinishedFile| other.name.last_ns >= start_ns;
        ended.extend(open.extract_if(.., |group| !group.iter().any(reaches)));
        let overlaps = |other: &FinishedFile| reaches(other) && other.name.part.overlaps(part);
        let joined = open.extract_if(.., |group| group.iter().any(overlaps)).flatten();
        let joined = joined.chain([file]).collect();
        open.push(joined);
    }

    ended.extend(open);
    ended
}

impl Group {
    fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Whether two files may have the same series and time. Stubs of different shards do not.
    async fn shares_samples(&self, dir: &Path) -> Result<bool, BlockError> {
        if !self.files.iter().all(|file| file.name.is_stub()) {
            return Ok(self.files.len() > 1);
        }

        let mut earlier = Vec::<(BlockName, ShardSet)>::new();
        for FinishedFile { name, .. } in &self.files {
            let shards = stub::read(dir, self.namespace, name).await?.shards;
            let overlaps = |(other, of_other): &(BlockName, ShardSet)| {
                other.overlaps(name.start_ns, name.last_ns)
                    && other.part.overlaps(name.part)
                    && !shards.and(of_other).is_empty()
            };
            if earlier.iter().any(overlaps) {
                return Ok(true);
            }
            earlier.push((*name, shards));
        }
        Ok(false)
    }

    /// Writes one file for each core that the run of the newest input had, and removes the inputs.
    async fn replace(
        &self,
        blocks: &Path,
        encoder: &Helper,
        shards: ShardMap,
        objects: Option<Rc<dyn ObjectReader>>,
    ) -> Result<(), BlockError> {
        let mut volumes = Volumes::new(blocks, self.namespace);
        volumes.set_objects(objects);
        let tombstones = Tombstones::new(Arc::clone(&self.tombstones)).map_err(io::Error::other)?;
        volumes.set_tombstones(Rc::new(tombstones));
        volumes.found(self.files.clone());

        let list = volumes.list();
        let dir = &**volumes.dir();
        let mut must_replace = self.shares_samples(dir).await?;
        for file in list.iter() {
            must_replace =
                must_replace || !list.deleted(file, &*file.open().await?).await.is_empty();
        }
        if !must_replace {
            return Ok(());
        }

        let names = || list.iter().map(|file| file.name);
        let start_ns = names().map(|name| name.start_ns).fold(i64::MAX, i64::min);
        let last_ns = names().map(|name| name.last_ns).fold(i64::MIN, i64::max);
        let of = list.last().map_or(1, |newest| newest.name.part.of);
        let parts = (0..of).map(|number| ShardRange { number, of });
        for part in parts.filter(|part| names().any(|name| name.part.overlaps(*part))) {
            let name = BlockName { start_ns, last_ns, part, volume: self.volume };
            let target = CopyTarget { dir, namespace: self.namespace, name, parts: &[part] };
            compact::copy(encoder, shards, target, &list, &list).await?;
        }

        for input in list.iter() {
            file::remove(input.path()).await?;
        }
        Ok(())
    }
}
