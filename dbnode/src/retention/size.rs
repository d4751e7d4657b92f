//! Chooses the blocks that `retentionSize` deletes (decision 0076).
//!
//! Invariant: a namespace loses all its samples before a cutoff, and none after it. So what is left
//! has no hole.

mod clock;
mod file_system;

pub use clock::{CLOCK_PERIOD, SteadyClock};
pub use file_system::FileSystemSize;

use crate::replica::Period;
use m3_metric::time::NS_PER_S;
use m3_metric::{NamespaceId, Span};
use serde::Serialize;
use std::collections::BTreeMap;

/// A deletion counts as useless if it frees less than 1/N of the deleted blocks' size, because
/// snapshots hard-link the rest.
const FREED_PART: u64 = 16;
/// A new limit needs confirmation if it deletes a whole period, and so frees more than necessary by
/// over 1/N of the visible bytes.
const NEEDLESS_PART: u64 = 8;

#[derive(Debug, Default)]
pub struct DiskUsage {
    pub namespaces: Vec<NamespaceUsage>,
    /// The bytes of the commit log and of corrupt files.
    pub other_bytes: u64,
    /// By how much the commit log grows during an import.
    pub log_growth_bytes: u64,
    /// The bytes that are kept free for merging old blocks into periods.
    pub merge_bytes: u64,
    /// The bucket's cache, which gets only the space that is left.
    pub cache_bytes: u64,
    /// The bytes of deleted namespaces, whose files are removed first.
    pub deleted_bytes: u64,
    /// Whether raw samples can be deleted as soon as they are downsampled. Visible blocks of
    /// aggregated namespaces are not deleted meanwhile.
    pub is_waiting: bool,
}

#[derive(Debug)]
pub struct NamespaceUsage {
    pub id: NamespaceId,
    pub is_aggregated: bool,
    pub retention: Span,
    pub block: Span,
    pub now_ns: i64,
    /// The oldest instant that is served.
    pub kept_from_ns: i64,
    /// Samples from this instant on must stay.
    pub needed_from_ns: i64,
    /// The bytes of each block, by its last and its first instant.
    pub blocks: BTreeMap<(i64, i64), u64>,
    /// For each key of `blocks`, the bytes of the files that snapshots hard-link. Deleting these
    /// files frees no space.
    pub linked: BTreeMap<(i64, i64), u64>,
    /// The blocks whose files lack samples, because a core has not flushed them yet.
    pub unflushed: Vec<Period>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SizeReport {
    pub limit_bytes: u64,
    pub used_bytes: u64,
    /// The bytes that can be added before visible samples are deleted.
    pub free_bytes: u64,
    pub deleted_bytes: u64,
    /// The part of the visible blocks' bytes that is deleted.
    pub deleted_percent: u64,
    /// The bytes by which the node still exceeds the limit after all allowed deletions, counting
    /// the space that compactions need.
    pub excess_bytes: u64,
    /// About how long raw samples can be kept; `None` until a block has ended and is flushed.
    pub effective_seconds: Option<u64>,
    /// Whether a merged period is deleted as a whole, although a small part of it would be enough.
    #[serde(skip)]
    pub deletes_far_more: bool,
}

impl SizeReport {
    /// Whether a new `retentionSize` deletes so much that the operator has to confirm it.
    #[must_use]
    pub const fn needs_force(&self) -> bool {
        self.deleted_percent > 50 || self.deletes_far_more
    }
}

#[derive(Debug, Default)]
pub struct SizePlan {
    pub report: SizeReport,
    pub purges_deleted: bool,
    pub cutoffs_ns: BTreeMap<NamespaceId, i64>,
    /// The bytes of the visible blocks that the cutoffs delete.
    pub lost_bytes: u64,
    /// The bytes by which the node exceeds the limit if it deletes no visible samples.
    pub over_bytes: u64,
    /// Whether the deletion frees almost no space, because snapshots hard-link nearly all its
    /// files.
    pub frees_nothing: bool,
    /// The bytes that remain for the bucket's cache after the deletion.
    pub cache_bytes_max: u64,
}

/// The measures that cores take to stay within `retentionSize`.
#[derive(Clone, Copy, Debug)]
pub struct SizePressure {
    /// The size limit of the bucket caches of all cores together.
    pub cache_bytes_max: u64,
    /// Whether every block with several files is compacted, however little that saves.
    pub compacts_all: bool,
}

impl DiskUsage {
    /// The size of the largest block whose files are still being compacted, in any namespace. A
    /// compaction needs that much extra space.
    #[must_use]
    pub fn compacted_bytes(&self) -> u64 {
        self.namespaces.iter().map(NamespaceUsage::compacted_bytes).max().unwrap_or(0)
    }

    /// Chooses the blocks to delete so that the node fits into `limit_bytes`. Blocks that are past
    /// their retention, and so hidden from queries, go first, then blocks of raw samples, then
    /// aggregated blocks, each kind oldest first.
    ///
    /// `awaited_bytes` may yet be freed by other means. No visible block is deleted for these
    /// bytes.
    #[must_use]
    pub fn plan_awaiting(&self, limit_bytes: u64, awaited_bytes: u64) -> SizePlan {
        let mut blocks = Vec::new();
        for (index, namespace) in self.namespaces.iter().enumerate() {
            for (block @ (last_ns, _), bytes) in &namespace.blocks {
                let is_visible = *last_ns >= namespace.kept_from_ns;
                let linked = namespace.linked.get(block).copied().unwrap_or(0);
                let order = (is_visible, namespace.is_aggregated, *block, index);
                blocks.push((order, *bytes, linked));
            }
        }
        blocks.sort_unstable();

        let room = limit_bytes.saturating_sub(self.compacted_bytes() + self.merge_bytes);
        let used_bytes = self.other_bytes
            + self.deleted_bytes
            + blocks.iter().map(|(.., bytes, _)| bytes).sum::<u64>();
        let mut plan = SizePlan {
            purges_deleted: self.deleted_bytes > 0 && used_bytes > room,
            ..SizePlan::default()
        };
        let mut left = used_bytes - if plan.purges_deleted { self.deleted_bytes } else { 0 };

        let mut visible = 0;
        let mut cut_off = 0;
        let mut freed = 0;
        let mut deletable = 0;
        let mut ends_with_period = false;
        for ((is_visible, is_aggregated, block @ (last_ns, _), index), bytes, linked) in blocks {
            let namespace = &self.namespaces[index];
            visible += bytes * u64::from(is_visible);
            let is_spared = is_visible && is_aggregated && self.is_waiting;
            if is_spared || last_ns >= namespace.needed_from_ns {
                continue;
            }

            if left.saturating_sub(if is_visible { awaited_bytes } else { 0 }) <= room {
                deletable += bytes;
                continue;
            }
            debug_assert!(
                plan.cutoffs_ns.get(&namespace.id).is_none_or(|ns| *ns <= last_ns + 1),
                "the blocks of a namespace are deleted oldest first"
            );
            plan.cutoffs_ns.insert(namespace.id, last_ns + 1);
            plan.lost_bytes += bytes * u64::from(is_visible);
            left -= bytes;
            cut_off += bytes;
            freed += bytes - linked;
            ends_with_period = is_visible && namespace.blocks_in(block) > 1;
        }
        plan.over_bytes = (left + plan.lost_bytes).saturating_sub(room);
        plan.frees_nothing = freed < cut_off / FREED_PART;
        plan.cache_bytes_max = room.saturating_sub(left);

        let raw = self.namespaces.iter().find(|one| !one.is_aggregated);
        let effective = |raw: &NamespaceUsage| {
            raw.effective_seconds(plan.cutoffs_ns.get(&raw.id).copied(), room.saturating_sub(left))
        };
        plan.report = SizeReport {
            limit_bytes,
            used_bytes: used_bytes + self.cache_bytes,
            free_bytes: room.saturating_sub(visible + self.other_bytes + self.log_growth_bytes),
            deleted_bytes: used_bytes - left,
            deleted_percent: (100 * plan.lost_bytes).div_ceil(visible.max(1)),
            excess_bytes: (left - deletable).saturating_sub(room),
            effective_seconds: raw.and_then(effective),
            deletes_far_more: ends_with_period
                && room.saturating_sub(left) > visible / NEEDLESS_PART,
        };
        plan
    }
}

impl NamespaceUsage {
    /// The time from which `retentionSizeKeep` counts back: now, or the start of the newest block
    /// if that has ended, since its last sample may be at the very beginning. Samples from the
    /// future do not count.
    #[must_use]
    pub fn newest_ns(&self) -> i64 {
        let unflushed = self.unflushed.iter().map(|block| (block.last_ns, block.first_ns));
        let all = self.blocks.keys().copied().chain(unflushed);
        let newest = all.filter(|(_, first_ns)| *first_ns <= self.now_ns).max();
        let ended = newest.filter(|(last_ns, _)| *last_ns < self.now_ns);
        ended.map_or(self.now_ns, |(_, first_ns)| first_ns)
    }

    /// The size of the largest block whose files are still being compacted. The candidates are the
    /// newest block, the block directly before it, and blocks in the future. A file that several
    /// old blocks were merged into counts with the size of its average block, since such merges
    /// have their own reserved space.
    fn compacted_bytes(&self) -> u64 {
        let mut begun = self.blocks.keys().rev().filter(|(_, first_ns)| *first_ns <= self.now_ns);
        let from_ns = begun.next().map_or(i64::MIN, |(_, first_ns)| first_ns.saturating_sub(1));
        let newest = self.blocks.range((from_ns, i64::MIN)..);
        newest.map(|(block, bytes)| bytes / self.blocks_in(*block)).max().unwrap_or(0)
    }

    /// How many blocks a key of [`Self::blocks`] stands for: several if consecutive blocks were
    /// merged into one file.
    fn blocks_in(&self, (last_ns, first_ns): (i64, i64)) -> u64 {
        (last_ns.abs_diff(first_ns).saturating_add(1) / self.block.0.unsigned_abs()).max(1)
    }

    /// Estimates how many seconds of samples fit into the space of the blocks from `cutoff_ns` on,
    /// plus `free_bytes`. For example, 10 GiB at 1 GiB a day give 10 days.
    ///
    /// The rate comes from complete blocks only. That excludes the newest block, blocks in the
    /// future, unflushed blocks, and expired blocks, which may be half removed.
    fn effective_seconds(&self, cutoff_ns: Option<i64>, free_bytes: u64) -> Option<u64> {
        let mut kept = self.blocks.range((cutoff_ns.unwrap_or(i64::MIN), i64::MIN)..);
        let space = kept.clone().map(|(_, bytes)| bytes).sum::<u64>() + free_bytes;
        kept.next_back()?;

        let complete = kept.filter(|((last_ns, first_ns), _)| {
            let overlaps = |one: &Period| one.first_ns <= *last_ns && *first_ns <= one.last_ns;
            (self.kept_from_ns..self.now_ns).contains(last_ns)
                && !self.unflushed.iter().any(overlaps)
        });
        let bytes = complete.clone().map(|(_, bytes)| bytes).sum::<u64>();
        let seconds: i64 =
            complete.map(|((last_ns, first_ns), _)| (last_ns - first_ns + 1) / NS_PER_S).sum();

        let fitting = seconds as f64 * space as f64 / bytes as f64;
        (bytes > 0).then(|| (fitting as u64).min((self.retention.0 / NS_PER_S).unsigned_abs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten blocks of a second and 10 bytes each, of which the last two must stay.
    fn namespace(id: u32, hidden_blocks: i64) -> NamespaceUsage {
        NamespaceUsage {
            id: NamespaceId(id),
            is_aggregated: id > 0,
            retention: Span::from_s(30),
            block: Span::from_s(1),
            now_ns: 10 * NS_PER_S,
            linked: BTreeMap::new(),
            kept_from_ns: hidden_blocks * NS_PER_S,
            needed_from_ns: 8 * NS_PER_S,
            blocks: (0..10).map(|at| (((at + 1) * NS_PER_S - 1, at * NS_PER_S), 10)).collect(),
            unflushed: Vec::new(),
        }
    }

    #[test]
    fn an_old_block_is_not_deleted_to_make_room_for_its_own_compaction() {
        let mut raw = namespace(0, 0);
        raw.blocks.retain(|(_, first_ns), _| [0, 9 * NS_PER_S].contains(first_ns));
        raw.blocks.insert((NS_PER_S - 1, 0), 100);

        let usage = DiskUsage { namespaces: vec![raw], ..DiskUsage::default() };
        assert_eq!(usage.plan_awaiting(120, 0).lost_bytes, 0);
        assert_eq!(usage.plan_awaiting(119, 0).lost_bytes, 100);
    }

    /// The disk usage of the ten blocks of [`namespace`], with those in `blocks` merged into one
    /// file.
    fn with_period(blocks: std::ops::Range<i64>) -> DiskUsage {
        let mut raw = namespace(0, 0);
        raw.blocks.retain(|(_, first_ns), _| !blocks.contains(&(first_ns / NS_PER_S)));
        let period = (blocks.end * NS_PER_S - 1, blocks.start * NS_PER_S);
        raw.blocks.insert(period, 10 * blocks.count() as u64);
        DiskUsage { namespaces: vec![raw], ..DiskUsage::default() }
    }

    #[test]
    fn a_period_needs_no_more_room_for_compactions_than_its_blocks() {
        assert_eq!(with_period(6..10).plan_awaiting(110, 0).lost_bytes, 0);
        assert_eq!(with_period(6..10).plan_awaiting(109, 0).lost_bytes, 10);
    }

    #[test]
    fn a_new_limit_needs_a_confirmation_to_delete_a_period_for_a_few_bytes() {
        for (limit, needs_force) in [(110, false), (109, true), (90, true), (80, false)] {
            let report = with_period(0..4).plan_awaiting(limit, 0).report;
            assert_eq!(report.needs_force(), needs_force, "{report:?}");
        }
    }

    #[test]
    fn blocks_that_are_partly_flushed_do_not_raise_the_estimate() {
        for (partial_blocks, seconds) in [(0, Some(20)), (4, Some(20)), (10, None)] {
            let mut raw = namespace(0, 0);
            for (&(last_ns, first_ns), bytes) in raw.blocks.iter_mut().rev().take(partial_blocks) {
                raw.unflushed.push(Period { namespace: raw.id, first_ns, last_ns });
                *bytes = 4;
            }

            let usage = DiskUsage { namespaces: vec![raw], ..DiskUsage::default() };
            let compaction_bytes = if partial_blocks == 0 { 10 } else { 4 };
            let report = usage.plan_awaiting(200 + compaction_bytes, 0).report;
            assert_eq!(report.effective_seconds, seconds, "{partial_blocks}");
        }
    }

    #[test]
    fn blocks_that_a_crash_left_half_removed_do_not_raise_the_estimate() {
        for (hidden_blocks, seconds) in [(4, Some(20)), (9, None)] {
            let mut raw = namespace(0, hidden_blocks);
            raw.blocks.values_mut().take(hidden_blocks as usize).for_each(|bytes| *bytes = 5);

            let usage = DiskUsage { namespaces: vec![raw], ..DiskUsage::default() };
            let report = usage.plan_awaiting(210, 0).report;
            assert_eq!(report.effective_seconds, seconds, "{hidden_blocks}");
        }
    }

    #[test]
    fn the_cache_gets_only_what_the_blocks_leave() {
        let namespaces = vec![namespace(0, 0)];
        let usage = DiskUsage { namespaces, cache_bytes: 500, ..DiskUsage::default() };
        let plan = usage.plan_awaiting(140, 0);
        assert_eq!((plan.lost_bytes, plan.report.excess_bytes), (0, 0));
        assert_eq!((plan.cache_bytes_max, plan.report.used_bytes), (30, 600));
    }

    #[test]
    fn awaited_space_spares_visible_blocks_only() {
        let usage = DiskUsage { namespaces: vec![namespace(0, 2)], ..DiskUsage::default() };
        for (awaited, cutoff_s) in [(0, 5), (20, 3), (u64::MAX, 2)] {
            let plan = usage.plan_awaiting(60, awaited);
            assert_eq!(plan.cutoffs_ns[&NamespaceId(0)], cutoff_s * NS_PER_S, "{awaited}");
            assert_eq!((plan.over_bytes, plan.report.excess_bytes), (30, 0), "{awaited}");
        }
    }

    #[test]
    fn a_deletion_frees_nothing_until_it_reaches_a_block_that_no_snapshot_links() {
        let mut raw = namespace(0, 0);
        raw.linked = raw.blocks.clone().into_iter().take(4).collect();
        let usage = DiskUsage { namespaces: vec![raw], ..DiskUsage::default() };
        let frees_nothing = [200, 70, 60].map(|limit| usage.plan_awaiting(limit, 0).frees_nothing);
        assert_eq!(frees_nothing, [false, true, false]);
    }

    #[test]
    fn samples_from_the_future_change_neither_what_is_newest_nor_the_estimate() {
        let mut raw = NamespaceUsage { now_ns: 50 * NS_PER_S, ..namespace(0, 0) };
        raw.blocks.extend((60..63).map(|at| (((at + 1) * NS_PER_S - 1, at * NS_PER_S), 1)));
        assert_eq!((raw.newest_ns(), raw.compacted_bytes()), (9 * NS_PER_S, 10));

        let usage = DiskUsage { namespaces: vec![raw], ..DiskUsage::default() };
        assert_eq!(usage.plan_awaiting(210, 0).report.effective_seconds, Some(20));
    }

    #[test]
    fn hidden_blocks_go_first_and_aggregates_last() {
        let usage = DiskUsage {
            namespaces: vec![namespace(0, 0), namespace(1, 2)],
            other_bytes: 5,
            deleted_bytes: 5,
            ..DiskUsage::default()
        };
        for (limit, cutoffs, excess, seconds) in [
            (1000, [0, 0], 0, 30),
            (270, [0, 0], 0, 15),
            (215, [0, 0], 0, 10),
            (195, [0, 2], 0, 10),
            (165, [3, 2], 0, 7),
            (95, [8, 4], 0, 2),
            (50, [8, 8], 5, 2),
        ] {
            let SizePlan { report, purges_deleted, cutoffs_ns, .. } = usage.plan_awaiting(limit, 0);
            let cutoff = |id| cutoffs_ns.get(&NamespaceId(id)).map_or(0, |ns| ns / NS_PER_S);
            assert_eq!([0, 1].map(cutoff), cutoffs, "{limit}");
            assert_eq!((report.excess_bytes, report.effective_seconds), (excess, Some(seconds)));
            assert_eq!((purges_deleted, report.needs_force()), (limit < 220, limit < 100));
        }
    }
}
