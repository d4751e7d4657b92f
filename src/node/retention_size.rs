//! Core 0 keeps a standalone node within `retentionSize`. It checks after each flush of any core.

use super::control_plane::{ControlPlane, SizeCutoffs};
use super::core::Core;
use m3_config::SizeLimit;
use m3_dbnode::retention::{DiskUsage, NamespaceUsage, SizePlan, SizeReport, duration_text};
use m3_io::background::Schedule;
use m3_io::blocking::{self, DirEntry};
use m3_io::{Semaphore, file, run_blocking, time};
use m3_metric::{Span, Timestamp};
use m3_shard::block::{self, BlockName};
use m3_shard::commitlog::segment::{self, Name};
use m3_shard::volumes::BLOCKS_DIR;
use m3_state::message::{NodeMessage, NotInForce};
use m3_state::settings::FLUSH_DISK_PART;
use m3_status::problems::Topic;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

pub(super) struct SizeRetention {
    core: Rc<Core>,
    control_plane: Rc<ControlPlane>,
    /// Of the last check.
    pub report: Cell<Option<SizeReport>>,
    turn: Semaphore,
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> NotInForce {
    NotInForce::Failed(error.into())
}

impl SizeRetention {
    pub(super) fn new(core: Rc<Core>, control_plane: Rc<ControlPlane>) -> Self {
        Self { core, control_plane, report: Cell::new(None), turn: Semaphore::new(1) }
    }

    pub(super) fn start(self: &Rc<Self>) {
        if self.settings().is_some() || self.control_plane.size_cutoffs().settings.is_some() {
            let schedule = Schedule::every(self.core.shared.settings.tick_every);
            self.core.tasks.repeat("retention-size", schedule, self, async |this| {
                match this.check(false).await {
                    Err(error @ NotInForce::Failed(_)) => Err(error),
                    _ => Ok(()),
                }
            });
        }
    }

    fn settings(&self) -> Option<String> {
        SizeCutoffs::settings_of(&self.core.shared.settings.config)
    }

    /// Deletes what exceeds the limit. Succeeds if that has put new settings into force.
    pub(super) async fn check(&self, is_forced: bool) -> Result<(), NotInForce> {
        let Core { port, problems, shared, .. } = &*self.core;
        let config = &shared.settings.config;
        let _turn = self.turn.acquire(1).await;
        let mut stored = self.control_plane.size_cutoffs();
        let is_new = std::mem::replace(&mut stored.settings, self.settings()) != self.settings();

        let mut plan = SizePlan::default();
        if let Some(limit) = config.retention_size {
            plan = self.plan(limit, config.retention_size_keep).await.map_err(failed)?;
            self.report.set(Some(plan.report));
        }
        if is_new && !is_forced && plan.report.needs_force() {
            let error = NotInForce::SizeNeedsForce { percent: plan.report.deleted_percent };
            problems.set(Topic::Retention, "size", Some(error.to_string()));
            return Err(error);
        }

        if plan.purges_deleted {
            self.control_plane.purge_deleted(port, true).await.map_err(failed)?;
        }
        for (namespace, cutoff_ns) in &plan.cutoffs_ns {
            let stored_ns = stored.cutoffs_ns.entry(namespace.0).or_insert(i64::MIN);
            *stored_ns = (*stored_ns).max(*cutoff_ns);
            let before = Timestamp(*cutoff_ns);
            tracing::info!(namespace = namespace.0, %before, "deleting samples for retentionSize");
        }
        if is_new || !plan.cutoffs_ns.is_empty() {
            self.control_plane.set_size_cutoffs(port, stored).await.map_err(failed)?;
        }

        let is_over = plan.report.excess_bytes > 0;
        self.core
            .node
            .retention
            .uploads_early_after
            .set(is_over.then_some(config.retention_size_keep));
        problems.set(Topic::Retention, "size", self.problem_of(&plan.report));
        if is_new { Ok(()) } else { Err(NotInForce::Unchanged) }
    }

    fn problem_of(&self, report: &SizeReport) -> Option<String> {
        let config = &self.core.shared.settings.config;
        if report.excess_bytes > 0 {
            return Some(format!(
                "retentionSize lacks {} MiB for the commit log, a compaction, and the samples that \
                 must stay: those of retentionSizeKeep, and those that wait for downsampling or an \
                 upload. Raise it, or send fewer samples",
                report.excess_bytes.div_ceil(1 << 20)
            ));
        }

        let catalog = self.core.node.catalog();
        let raw = catalog.unaggregated();
        let has_retention = raw.registered || !config.retention.is_zero();
        let effective = Span::from_s(report.effective_seconds?.cast_signed());
        (has_retention && effective + Span::from_s(1) < raw.options.retention).then(|| {
            let hours = Span::from_s((effective.to_ms() / 3_600_000).max(1) * 3600).min(effective);
            let [fitting, wanted] = [hours, raw.options.retention].map(duration_text);
            format!(
                "retentionSize has room for about {fitting} of samples, but the retention is \
                 {wanted}: raise the size, or shorten the retention"
            )
        })
    }

    /// What these settings would delete now.
    pub(super) async fn plan(&self, limit: SizeLimit, keep: Duration) -> io::Result<SizePlan> {
        let Core { node, port, shared, .. } = &*self.core;
        let catalog = node.catalog();
        let has_bucket = shared.settings.bucket.is_some();

        let dirty_from = port.call_all(NodeMessage::DirtyFrom).await.map_err(io::Error::other)?;
        let resolutions = catalog
            .downsampling
            .resolutions()
            .into_iter()
            .filter(|_| catalog.downsampling.is_used());
        let computed = resolutions
            .filter_map(|resolution| Some(self.control_plane.progress(resolution)?.until_ns));
        let downsampled_ns = computed.chain(dirty_from).min().unwrap_or(i64::MAX);

        // Before the files are listed: a flush in between must not make a block seem complete.
        let of_cores =
            port.call_all(NodeMessage::UnflushedBlocks).await.map_err(io::Error::other)?;
        let is_replaying = of_cores.contains(&None);
        let unflushed = Vec::from_iter(of_cores.into_iter().flatten().flatten());

        let mut usage = DiskUsage::default();
        let now_ns = time::wall_ns();
        for (id, options) in catalog.storage() {
            let dir = block::directory(&shared.settings.config.data_dir.join(BLOCKS_DIR), id);
            let (blocks, other_bytes) = run_blocking(move || blocks_in(&dir)).await?;
            usage.other_bytes += other_bytes;
            if catalog.is_deleted(id) && !has_bucket {
                usage.deleted_bytes += blocks.values().sum::<u64>();
                continue;
            }

            // In a block that has ended, the last sample may be at the very beginning.
            let extent = &catalog.extents[&id];
            let ended_ns =
                extent.range_ns().map(|(_, last_ns)| last_ns).filter(|last_ns| *last_ns < now_ns);
            let newest_ns =
                ended_ns.map_or(now_ns, |last_ns| last_ns.saturating_sub(options.block.0 - 1));
            let kept_ns = newest_ns.saturating_sub(keep.as_nanos() as i64);
            usage.namespaces.push(NamespaceUsage {
                id,
                is_aggregated: catalog
                    .namespaces
                    .iter()
                    .any(|one| one.id == id && one.resolution.is_some()),
                retention: options.retention,
                kept_from_ns: extent.kept_from(now_ns, options.retention),
                needed_from_ns: match catalog.downsampling.is_made_of(id) {
                    _ if has_bucket => i64::MIN,
                    true => kept_ns.min(downsampled_ns),
                    false => kept_ns,
                },
                blocks,
                unflushed: unflushed
                    .iter()
                    .filter(|block| block.namespace == id)
                    .copied()
                    .collect(),
            });

            usage.is_waiting |= catalog.downsampling.is_made_of(id) && downsampled_ns < kept_ns;
        }

        let data_dir = &shared.settings.config.data_dir;
        let cache_dir = data_dir.join(m3_bucket::CACHE_DIR);
        let limit_bytes = limit.bytes(file::disk_space(data_dir).await?.total);
        usage.other_bytes += run_blocking(move || bytes_below(&cache_dir)).await?;
        usage.other_bytes += self.log_bytes(limit, limit_bytes).await?;

        let mut plan = usage.plan(limit_bytes);
        plan.report.effective_seconds.take_if(|_| has_bucket || is_replaying);
        Ok(plan)
    }

    /// The size of the commit log. No samples are deleted for the excess of files that were written
    /// under another limit: those that are flushed are removed instead.
    async fn log_bytes(&self, limit: SizeLimit, limit_bytes: u64) -> io::Result<u64> {
        let log = self.core.node.log();
        let is_in_force = self.core.shared.settings.config.retention_size == Some(limit);
        let mut own = 0;
        let mut inherited = 0;

        for entry in file::list_dir(&log.options().dir).await? {
            match segment::parse_name(&entry.name) {
                Some(
                    Name::Free(id) | Name::Next(id) | Name::Segment(id) | Name::Released(id, _),
                ) if !is_in_force || id.epoch < log.options().epoch => inherited += entry.len,
                _ => own += entry.len,
            }
        }

        let inherited_max = limit_bytes / FLUSH_DISK_PART;
        if is_in_force && inherited > inherited_max {
            log.remove_reusable().await;
        }
        Ok(own + inherited.min(inherited_max))
    }
}

fn entries_of(dir: &Path) -> io::Result<Vec<DirEntry>> {
    match blocking::list_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed,
    }
}

type Blocks = BTreeMap<(i64, i64), u64>;

/// The bytes of a namespace's blocks, and of its other files. The plan leaves room for unfinished
/// ones. Blocks.
fn blocks_in(dir: &Path) -> io::Result<(Blocks, u64)> {
    let mut blocks = Blocks::new();
    let mut other_bytes = 0;
    for entry in entries_of(dir)? {
        match BlockName::parse(&entry.name) {
            Some(name) => *blocks.entry((name.last_ns, name.start_ns)).or_default() += entry.len,
            None if BlockName::parse_unfinished(&entry.name).is_some() => {}
            None => other_bytes += entry.len,
        }
    }
    Ok((blocks, other_bytes))
}

fn bytes_below(dir: &Path) -> io::Result<u64> {
    let bytes = |entry: DirEntry| {
        if entry.is_dir { bytes_below(&dir.join(entry.name)) } else { Ok(entry.len) }
    };
    entries_of(dir)?.into_iter().map(bytes).sum()
}
