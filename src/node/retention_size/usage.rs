//! Measures what counts for `retentionSize`, and finds the samples that must stay.

use super::SizeRetention;
use crate::node::core::Core;
use m3_config::SizeLimit;
use m3_dbnode::catalog::Catalog;
use m3_dbnode::replica::Period;
use m3_dbnode::retention::{DiskUsage, NamespaceUsage, SizePlan, SteadyClock};
use m3_io::blocking::{self, DirEntry};
use m3_io::file::{self, DiskSpace};
use m3_io::{run_blocking, time};
use m3_metric::NamespaceId;
use m3_shard::block::{self, BlockName};
use m3_shard::commitlog::segment::{self, Name};
use m3_shard::volumes::BLOCKS_DIR;
use m3_shard::{ShardRange, StoreOptions};
use m3_state::message::NodeMessage;
use m3_state::settings::FLUSH_DISK_PART;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

/// A jump of the wall clock is accepted at once if the blocks after the jump take more than 1/4 of
/// the limit.
const AFTER_JUMP_PART: u64 = 4;

/// The last and the first instant of a block.
pub(super) type Block = (i64, i64);

/// The disk at one time.
pub(super) struct Measured {
    pub usage: DiskUsage,
    pub space: DiskSpace,
    pub limit_bytes: u64,
    /// The most bytes that the pending flushes and compactions can free.
    pub transient_bytes: u64,
    pub is_log_long: bool,
    pub is_replaying: bool,
    pub clock: SteadyClock,
    /// The wall clock, or the earlier trusted time if the wall clock has recently jumped ahead.
    pub now_ns: i64,
    /// For the blocks that this run has flushed samples to, a number that grows with each flush.
    pub flushes: BTreeMap<(NamespaceId, Block), u64>,
    has_bucket: bool,
}

impl Measured {
    /// Plans which blocks to delete, assuming that `awaited_bytes` will be freed by other means.
    pub(super) fn plan(&self, awaited_bytes: u64) -> SizePlan {
        let mut plan = self.usage.plan_awaiting(self.limit_bytes, awaited_bytes);
        plan.report.effective_seconds.take_if(|_| self.has_bucket || self.is_replaying);
        plan
    }
}

/// The files of a namespace.
#[derive(Default)]
struct Files {
    blocks: BTreeMap<Block, u64>,
    linked: BTreeMap<Block, u64>,
    /// For each block and range of shards, the number of the last flush of this run that wrote to
    /// it.
    flushes: BTreeMap<(Block, ShardRange), u32>,
    /// The end of the newest block that an earlier run wrote.
    inherited_until_ns: Option<i64>,
    /// The bytes of files that are not block files. Unfinished block files are not counted, since
    /// the plan already reserves room for them.
    other_bytes: u64,
}

/// The files of the commit log.
#[derive(Default)]
struct LogFiles {
    /// Each core's open segment and its next one.
    open_bytes: u64,
    /// Segments that wait for a flush, or are kept for reuse.
    closed_bytes: u64,
    /// Segments from an earlier run, or all segments if the limit is only being tried out. They may
    /// have been written under another limit, and the next flush removes them.
    inherited_bytes: u64,
}

impl SizeRetention {
    pub(super) async fn measure(
        &self,
        (limit, keep): (SizeLimit, Duration),
        file_system_bytes: impl FnOnce(u64) -> u64,
    ) -> io::Result<Measured> {
        let Core { node, port, shared, .. } = &*self.core;
        let catalog = node.catalog();
        let has_bucket = shared.settings.bucket.is_some();
        let data_dir = &shared.settings.config.data_dir;
        let space = file::disk_space(data_dir).await?;
        let limit_bytes = limit.bytes(file_system_bytes(space.total));

        // Ask the cores before listing the files. In the other order, a flush in between could make
        // a block look complete without its new file, and a compaction could make its input files
        // look permanent.
        let downsampled_ns = self.downsampled_ns(&catalog).await?;
        let of_cores =
            port.call_all(NodeMessage::UnflushedBlocks).await.map_err(io::Error::other)?;
        let is_replaying = of_cores.contains(&None);
        let unflushed = Vec::from_iter(of_cores.into_iter().flatten().flatten());
        let compactable =
            port.call_all(NodeMessage::CompactableBytes).await.map_err(io::Error::other)?;

        let mut usage = DiskUsage::default();
        let mut listed = Vec::new();
        let epoch = node.flusher.epoch();
        for (id, options) in catalog.storage() {
            let dir = block::directory(&data_dir.join(BLOCKS_DIR), id);
            let files = run_blocking(move || files_in(&dir, epoch)).await?;
            usage.other_bytes += files.other_bytes;
            if catalog.is_deleted(id) && !has_bucket {
                usage.deleted_bytes += files.blocks.values().sum::<u64>();
            } else {
                listed.push((id, options, files));
            }
        }

        let wall_ns = time::wall_ns();
        let clock = self.clock_for(&listed, limit_bytes, wall_ns);
        let now_ns = clock.now_ns(wall_ns);
        let mut flushes = BTreeMap::new();
        for (id, options, files) in listed {
            for ((block, _), number) in &files.flushes {
                *flushes.entry((id, *block)).or_default() += u64::from(*number);
            }

            let mut namespace = usage_of(&catalog, (id, options, files), &unflushed, now_ns);
            let kept_ns = namespace.newest_ns().saturating_sub(keep.as_nanos() as i64);
            let is_downsampled = catalog.downsampling.is_made_of(id);
            namespace.needed_from_ns = match is_downsampled {
                _ if has_bucket => i64::MIN,
                true => kept_ns.min(downsampled_ns),
                false => kept_ns,
            };
            usage.is_waiting |= is_downsampled && downsampled_ns < kept_ns;
            usage.namespaces.push(namespace);
        }

        if shared.settings.flush.period_max.0 > 0 {
            let periods = &shared.storage.periods;
            usage.merge_bytes = periods.room_within(limit_bytes, usage.compacted_bytes());
        }

        let cache_dir = data_dir.join(m3_bucket::CACHE_DIR);
        usage.cache_bytes = run_blocking(move || bytes_below(&cache_dir)).await?;

        let log = self.log_files(limit).await?;
        let flush_bytes = limit_bytes / FLUSH_DISK_PART;
        let log_bytes = log.open_bytes + log.closed_bytes + log.inherited_bytes.min(flush_bytes);
        let log_excess_bytes = log.closed_bytes.saturating_sub(2 * flush_bytes);
        usage.other_bytes += log_bytes;
        usage.log_growth_bytes = (2 * flush_bytes).saturating_sub(log_bytes);

        Ok(Measured {
            usage,
            space,
            limit_bytes,
            transient_bytes: log_excess_bytes + compactable.iter().sum::<u64>(),
            is_log_long: log_excess_bytes > 0 || log.inherited_bytes > flush_bytes,
            is_replaying,
            clock,
            now_ns,
            flushes,
            has_bucket,
        })
    }

    /// The time before which all raw samples are downsampled.
    async fn downsampled_ns(&self, catalog: &Catalog) -> io::Result<i64> {
        let dirty_from =
            self.core.port.call_all(NodeMessage::DirtyFrom).await.map_err(io::Error::other)?;
        let resolutions = catalog
            .downsampling
            .resolutions()
            .into_iter()
            .filter(|_| catalog.downsampling.is_used());
        let computed = resolutions
            .filter_map(|resolution| Some(self.control_plane.progress(resolution)?.until_ns));
        Ok(computed.chain(dirty_from).min().unwrap_or(i64::MAX))
    }

    fn clock_for(&self, listed: &[Listed], limit_bytes: u64, wall_ns: i64) -> SteadyClock {
        let (mut clock, read_at) = self.clock.get();
        if self.control_plane.size_cutoffs().clock.is_none() {
            // No earlier run has saved the time that `retentionSize` trusts. So start it no later
            // than the end of the newest block that an earlier run wrote, in case the wall clock
            // has jumped ahead since.
            let ends_ns = listed.iter().filter_map(|(.., files)| files.inherited_until_ns);
            clock = SteadyClock::new(clock.now_ns(ends_ns.max().unwrap_or(i64::MAX)));
        }
        let clock = clock.advanced(time::now().since(read_at), wall_ns);

        // A forward jump of the wall clock is usually trusted only after it has lasted a while. If
        // the blocks after the jump take much of the size limit, trust it now: so many samples
        // cannot be kept that long. The first block after the trusted time is not counted, since
        // that time may be a little behind.
        let after_jump = clock.now_ns(wall_ns)..=wall_ns;
        let bytes_after_jump = listed.iter().flat_map(|(.., files)| {
            let blocks = files.blocks.iter().filter(|((_, first), _)| after_jump.contains(first));
            blocks.skip(1).map(|(_, bytes)| bytes)
        });
        let is_confirmed = bytes_after_jump.sum::<u64>() > limit_bytes / AFTER_JUMP_PART;
        if is_confirmed { SteadyClock::new(wall_ns) } else { clock }
    }

    async fn log_files(&self, limit: SizeLimit) -> io::Result<LogFiles> {
        let options = self.core.node.log().options();
        let is_in_force = self.core.shared.settings.config.retention_size == Some(limit);
        let mut log = LogFiles::default();
        let mut newest = BTreeMap::new();

        for entry in file::list_dir(&options.dir).await? {
            match segment::parse_name(&entry.name) {
                Some(
                    Name::Free(id) | Name::Next(id) | Name::Segment(id) | Name::Released(id, _),
                ) if !is_in_force || id.epoch < options.epoch => log.inherited_bytes += entry.len,
                Some(Name::Segment(id)) => {
                    let known = newest.entry(id.core).or_insert((id.seq, entry.len));
                    *known = (id.seq, entry.len).max(*known);
                    log.closed_bytes += entry.len;
                }
                Some(Name::Free(_) | Name::Released(..)) => log.closed_bytes += entry.len,
                Some(Name::Next(_)) | None => log.open_bytes += entry.len,
            }
        }

        let newest_bytes: u64 = newest.values().map(|(_, bytes)| bytes).sum();
        log.closed_bytes -= newest_bytes;
        log.open_bytes += newest_bytes;
        Ok(log)
    }
}

type Listed = (NamespaceId, StoreOptions, Files);

/// The disk usage of a namespace. All its samples are marked as ones that `retentionSize` must not
/// delete; the caller then narrows that by setting `needed_from_ns`.
fn usage_of(
    catalog: &Catalog,
    (id, options, files): Listed,
    unflushed: &[Period],
    now_ns: i64,
) -> NamespaceUsage {
    NamespaceUsage {
        id,
        is_aggregated: catalog.namespaces.iter().any(|of| of.id == id && of.resolution.is_some()),
        retention: options.retention,
        block: options.block,
        now_ns,
        kept_from_ns: catalog.extents[&id].kept_from(now_ns, options.retention),
        needed_from_ns: i64::MIN,
        blocks: files.blocks,
        linked: files.linked,
        unflushed: unflushed.iter().filter(|block| block.namespace == id).copied().collect(),
    }
}

fn entries_of(dir: &Path) -> io::Result<Vec<DirEntry>> {
    match blocking::list_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed,
    }
}

/// Lists the directory of a namespace, with blocking I/O. `epoch` is the number of the node's
/// current run.
fn files_in(dir: &Path, epoch: u32) -> io::Result<Files> {
    let mut files = Files::default();
    let mut by_part: BTreeMap<ShardRange, Vec<(BlockName, DirEntry)>> = BTreeMap::new();
    for entry in entries_of(dir)? {
        if let Some(name) = BlockName::parse(&entry.name) {
            by_part.entry(name.part).or_default().push((name, entry));
        } else if BlockName::parse_unfinished(&entry.name).is_none() {
            files.other_bytes += entry.len;
        }
    }

    // Sort a file that was merged from many blocks before the files of late samples within its time
    // range. Those files are counted with the merged file, since they are deleted together.
    by_part
        .values_mut()
        .for_each(|all| all.sort_by_key(|(of, _)| (of.start_ns, Reverse(of.last_ns))));
    let mut period: Option<BlockName> = None;
    for (name, entry) in by_part.into_values().flatten() {
        let enclosing = period.filter(|period| period.part == name.part && period.encloses(&name));
        let freed_with = *period.insert(enclosing.unwrap_or(name));
        let block = (freed_with.last_ns, freed_with.start_ns);
        *files.blocks.entry(block).or_default() += entry.len;
        if entry.links > 1 {
            *files.linked.entry(block).or_default() += entry.len;
        }

        if name.volume.epoch < epoch {
            let until_ns = name.last_ns.saturating_add(1);
            files.inherited_until_ns = files.inherited_until_ns.max(Some(until_ns));
        } else {
            let number = files.flushes.entry((block, name.part)).or_default();
            *number = name.volume.number.max(*number);
        }
    }
    Ok(files)
}

fn bytes_below(dir: &Path) -> io::Result<u64> {
    let bytes = |entry: DirEntry| {
        if entry.is_dir { bytes_below(&dir.join(entry.name)) } else { Ok(entry.len) }
    };
    entries_of(dir)?.into_iter().map(bytes).sum()
}
