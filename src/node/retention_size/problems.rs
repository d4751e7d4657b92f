//! Tells the operator when `retentionSize` keeps less history than expected, or frees nothing.

use super::usage::{Block, Measured};
use crate::node::core::Core;
use m3_config::SizeLimit;
use m3_dbnode::retention::{CLOCK_PERIOD, FileSystemSize, SizePlan, SizeReport, duration_text};
use m3_dbnode::storage::lacking_bytes;
use m3_io::time::{self, Monotonic};
use m3_metric::{NamespaceId, Span, Timestamp};
use m3_status::problems::Topic;
use std::collections::BTreeMap;
use std::time::Duration;

/// A problem is reported if backfilled samples are deleted within this time after they were
/// written.
const BACKFILL_RECENT: Duration = Duration::from_secs(3600);
/// How long after a deletion its effect is checked. Some file systems free the space of a deleted
/// file only seconds later.
const FREED_WITHIN: Duration = Duration::from_secs(15);
/// A change of less than 1/100 of the file system is ignored, since it cannot be told from the
/// writes of other programs.
const NOTICEABLE_PART: u64 = 100;

/// A deletion whose effect is yet to be checked.
struct Deletion {
    at: Monotonic,
    bytes: u64,
    /// The bytes of the node's files plus the free space, before the deletion. This sum stays the
    /// same if the deletion really frees space.
    capacity_bytes: u64,
}

/// What earlier checks have seen.
#[derive(Default)]
pub(super) struct SizeProblems {
    /// For each block, its last value in [`Measured::flushes`], and when it was last flushed to, if
    /// the block was already old then.
    backfills: BTreeMap<(NamespaceId, Block), (u64, Option<Monotonic>)>,
    deletion: Option<Deletion>,
}

impl SizeProblems {
    /// Updates the problems that are shown to the operator about `retentionSize`, after a check of
    /// the disk usage has deleted what `plan` says.
    pub(super) fn update(
        &mut self,
        core: &Core,
        (measured, plan): (&Measured, &SizePlan),
        file_system: Option<FileSystemSize>,
    ) {
        let set = |subject, text| core.problems.set(Topic::Retention, subject, text);
        set("size", excess(measured, &plan.report).or_else(|| short_history(core, &plan.report)));
        set("size: disk", above_disk(core.shared.settings.config.retention_size, measured));
        set("size: clock", cutoff_ahead(core));
        set("size: snapshots", plan.frees_nothing.then(|| linked(plan)));
        set("size: file system", file_system.and_then(|size| shrunk(measured, size)));

        let keep_ns = core.shared.settings.config.retention_size_keep.as_nanos() as i64;
        self.note_backfills(measured, measured.now_ns.saturating_sub(keep_ns));
        if let Some(text) = self.deleted_backfill(measured, plan) {
            core.problems.note(Topic::Retention, "size: backfill", text);
        }
        if let Some(text) = deleted_period(measured, plan) {
            core.problems.note(Topic::Retention, "size: period", text);
        }
        if let Some(text) = self.unfreed_deletion(measured, plan) {
            core.problems.note(Topic::Retention, "size: not freed", text);
        }
    }

    /// Records which blocks were backfilled: flushed to since the last check, although they end
    /// before `old_before_ns`.
    fn note_backfills(&mut self, measured: &Measured, old_before_ns: i64) {
        self.backfills.retain(|block, _| measured.flushes.contains_key(block));
        for (key @ (_, (last_ns, _)), flushes) in &measured.flushes {
            let (known, written_at) = self.backfills.entry(*key).or_default();
            if std::mem::replace(known, *flushes) < *flushes {
                *written_at = (*last_ns < old_before_ns).then(time::now);
            }
        }
    }

    fn deleted_backfill(&self, measured: &Measured, plan: &SizePlan) -> Option<String> {
        let is_recent = |at: Monotonic| time::now().since(at) < BACKFILL_RECENT;
        let cutoffs_ns = measured.usage.namespaces.iter().filter_map(|namespace| {
            let cutoff_ns = *plan.cutoffs_ns.get(&namespace.id)?;
            let flushed = self.backfills.iter().filter_map(|((id, (last_ns, _)), (_, at))| {
                (*id == namespace.id && at.is_some_and(is_recent)).then_some(*last_ns)
            });
            let mut written = flushed.chain(namespace.unflushed.iter().map(|block| block.last_ns));
            let deleted_ns = namespace.kept_from_ns..cutoff_ns;
            written.any(|last_ns| deleted_ns.contains(&last_ns)).then_some(cutoff_ns)
        });

        Some(format!(
            "retentionSize has deleted samples from before {} that were imported or backfilled \
             within the last hour. The node rejects samples of that time from now on. Raise the \
             size before you write more history",
            Timestamp(cutoffs_ns.max()?).second()
        ))
    }

    fn unfreed_deletion(&mut self, measured: &Measured, plan: &SizePlan) -> Option<String> {
        let space = measured.space;
        let capacity_bytes = space.available + plan.report.used_bytes;
        let due = self.deletion.take_if(|last| time::now().since(last.at) >= FREED_WITHIN);

        let bytes = plan.report.deleted_bytes;
        let is_noticeable = bytes > space.total / NOTICEABLE_PART || lacking_bytes(space) > 0;
        if !plan.cutoffs_ns.is_empty() && is_noticeable {
            self.deletion.get_or_insert(Deletion { at: time::now(), bytes, capacity_bytes });
        }

        let due = due?;
        (due.capacity_bytes.saturating_sub(capacity_bytes) > due.bytes / 4 * 3).then(|| {
            format!(
                "retentionSize has deleted {} MiB, but the free disk space has not grown by that. \
                 Snapshots of the file system may keep the files: remove them, or the disk can fill",
                mib(due.bytes)
            )
        })
    }
}

const fn mib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

fn excess(measured: &Measured, report: &SizeReport) -> Option<String> {
    if report.excess_bytes == 0 {
        return None;
    }

    let mut text = format!(
        "retentionSize lacks {} MiB for the commit log, a compaction, and the samples that must \
         stay: those of retentionSizeKeep, and those that wait for downsampling or an upload. \
         Raise it, or send fewer samples",
        mib(report.excess_bytes)
    );

    let wall_ns = time::wall_ns();
    if wall_ns.saturating_sub(measured.now_ns) > CLOCK_PERIOD.as_nanos() as i64 {
        text.push_str(&format!(
            ". The clock has jumped, or the node was down: until the clock has been steady for \
             one or two hours, retentionSizeKeep counts back from {}",
            Timestamp(measured.now_ns).second()
        ));
    }

    let blocks = measured.usage.namespaces.iter().flat_map(|namespace| &namespace.blocks);
    let future = blocks.filter(|((_, first_ns), _)| *first_ns > wall_ns).map(|(_, bytes)| bytes);
    let future_bytes: u64 = future.sum();
    if future_bytes > 0 {
        text.push_str(&format!(
            ". {} MiB of samples are ahead of the clock, and stay too: correct the clock, or \
             delete them with delete_series",
            mib(future_bytes)
        ));
    }
    Some(text)
}

fn short_history(core: &Core, report: &SizeReport) -> Option<String> {
    let catalog = core.node.catalog();
    let raw = catalog.unaggregated();
    let has_retention = raw.registered || !core.shared.settings.config.retention.is_zero();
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

/// Reports a deletion of unexpired raw samples although `retentionSize` has room for the whole
/// retention, a case that [`short_history`] does not report. It happens because old blocks are
/// merged into files of many days, each of which is deleted as a whole.
fn deleted_period(measured: &Measured, plan: &SizePlan) -> Option<String> {
    let raw = measured.usage.namespaces.iter().find(|namespace| !namespace.is_aggregated)?;
    let cutoff_ns = *plan.cutoffs_ns.get(&raw.id)?;
    let fits = Span::from_s(plan.report.effective_seconds?.cast_signed() + 1) >= raw.retention;

    (fits && cutoff_ns > raw.kept_from_ns).then(|| {
        format!(
            "retentionSize has deleted the samples before {}, although some had not expired: old \
             blocks are merged into periods, which go as a whole. The history will grow to the \
             retention again. Raise the size if this repeats",
            Timestamp(cutoff_ns).second()
        )
    })
}

fn above_disk(limit: Option<SizeLimit>, measured: &Measured) -> Option<String> {
    // Only a fixed size is checked here. For a percentage, `shrunk` reports a file system that has
    // become smaller.
    let is_fixed = matches!(limit, Some(SizeLimit::Bytes(_)));
    (is_fixed && measured.limit_bytes > measured.space.total).then(|| {
        format!(
            "retentionSize is {} MiB, but the file system has only {} MiB, so the disk fills \
             before anything is deleted: lower the size, or give a percentage",
            mib(measured.limit_bytes),
            mib(measured.space.total)
        )
    })
}

fn cutoff_ahead(core: &Core) -> Option<String> {
    let cutoff_ns = core.node.catalog().extents.values().map(|extent| extent.cutoff()).max()?;
    (cutoff_ns > time::wall_ns()).then(|| {
        format!(
            "retentionSize has deleted the samples before {}, which is ahead of the clock, so \
             current samples are rejected until then. The clock is behind, or was ahead for hours",
            Timestamp(cutoff_ns).second()
        )
    })
}

fn linked(plan: &SizePlan) -> String {
    format!(
        "the node exceeds retentionSize by {} MiB, but deleting its oldest blocks would free \
         nothing, since a snapshot or a running backup links their files. They stay until that is \
         removed, or until newer blocks have to go too",
        mib(plan.over_bytes)
    )
}

fn shrunk(measured: &Measured, size: FileSystemSize) -> Option<String> {
    let total_bytes = measured.space.total;
    let unfreed_bytes = size.unfreed_bytes(total_bytes);
    (unfreed_bytes > total_bytes / NOTICEABLE_PART).then(|| {
        format!(
            "deleting for retentionSize has freed nothing: the file system has shrunk by those {} \
             MiB, as ZFS does while snapshots keep the files. The limit stays a percentage of the \
             earlier size. Remove the snapshots, or accept the smaller size with POST \
             /api/v1/retention/force",
            mib(unfreed_bytes)
        )
    })
}
