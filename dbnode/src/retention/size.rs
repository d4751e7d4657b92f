//! Chooses the blocks that `retentionSize` deletes (decision 0076).
//!
//! Invariant: a namespace loses all its samples before a cutoff, and none after it. So what is left
//! has no hole.

use crate::replica::Period;
use m3_metric::time::NS_PER_S;
use m3_metric::{NamespaceId, Span};
use serde::Serialize;
use std::collections::BTreeMap;

/// The newest blocks of a namespace, whose files are still being compacted.
const COMPACTED_BLOCKS: usize = 2;

#[derive(Debug, Default)]
pub struct DiskUsage {
    pub namespaces: Vec<NamespaceUsage>,
    /// The commit log, the bucket's cache, and corrupt files.
    pub other_bytes: u64,
    /// The files of deleted namespaces, which go first.
    pub deleted_bytes: u64,
    /// Whether raw samples will be free to go once they are downsampled. Aggregates stay meanwhile.
    pub is_waiting: bool,
}

#[derive(Debug)]
pub struct NamespaceUsage {
    pub id: NamespaceId,
    pub is_aggregated: bool,
    pub retention: Span,
    /// The oldest instant that is served.
    pub kept_from_ns: i64,
    /// Samples from this instant on must stay.
    pub needed_from_ns: i64,
    /// The bytes of each block, by its last and its first instant.
    pub blocks: BTreeMap<(i64, i64), u64>,
    /// The blocks whose files lack samples, because a core has not flushed them yet.
    pub unflushed: Vec<Period>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SizeReport {
    pub limit_bytes: u64,
    pub used_bytes: u64,
    pub deleted_bytes: u64,
    /// The part of the visible blocks' bytes that is deleted.
    pub deleted_percent: u64,
    /// By how much the node still exceeds the limit, with the room for a compaction.
    pub excess_bytes: u64,
    /// About how long raw samples can be kept; `None` until a block has ended and is flushed.
    pub effective_seconds: Option<u64>,
}

impl SizeReport {
    /// Whether a new limit with this effect has to be confirmed.
    #[must_use]
    pub const fn needs_force(&self) -> bool {
        self.deleted_percent > 50
    }
}

#[derive(Debug, Default)]
pub struct SizePlan {
    pub report: SizeReport,
    pub purges_deleted: bool,
    pub cutoffs_ns: BTreeMap<NamespaceId, i64>,
}

impl DiskUsage {
    /// Hidden blocks go first, then those of raw samples, then aggregated ones; each oldest first.
    #[must_use]
    pub fn plan(&self, limit_bytes: u64) -> SizePlan {
        let mut blocks = Vec::new();
        for (index, namespace) in self.namespaces.iter().enumerate() {
            for ((last_ns, _), bytes) in &namespace.blocks {
                let is_visible = *last_ns >= namespace.kept_from_ns;
                blocks.push((is_visible, namespace.is_aggregated, *last_ns, index, *bytes));
            }
        }
        blocks.sort_unstable();

        let newest =
            self.namespaces.iter().flat_map(|one| one.blocks.values().rev().take(COMPACTED_BLOCKS));
        let room = limit_bytes.saturating_sub(newest.copied().max().unwrap_or(0));
        let used_bytes = self.other_bytes
            + self.deleted_bytes
            + blocks.iter().map(|(.., bytes)| bytes).sum::<u64>();
        let mut plan = SizePlan {
            purges_deleted: self.deleted_bytes > 0 && used_bytes > room,
            ..SizePlan::default()
        };
        let mut left = used_bytes - if plan.purges_deleted { self.deleted_bytes } else { 0 };

        let mut visible = 0;
        let mut lost = 0;
        for (is_visible, is_aggregated, last_ns, index, bytes) in blocks {
            let namespace = &self.namespaces[index];
            visible += bytes * u64::from(is_visible);
            let is_spared = is_visible && is_aggregated && self.is_waiting;
            if left > room && !is_spared && last_ns < namespace.needed_from_ns {
                plan.cutoffs_ns.insert(namespace.id, last_ns + 1);
                left -= bytes;
                lost += bytes * u64::from(is_visible);
            }
        }

        let raw = self.namespaces.iter().find(|one| !one.is_aggregated);
        let effective = |raw: &NamespaceUsage| {
            raw.effective_seconds(plan.cutoffs_ns.get(&raw.id).copied(), room.saturating_sub(left))
        };
        plan.report = SizeReport {
            limit_bytes,
            used_bytes,
            deleted_bytes: used_bytes - left,
            deleted_percent: (100 * lost).div_ceil(visible.max(1)),
            excess_bytes: left.saturating_sub(room),
            effective_seconds: raw.and_then(effective),
        };
        plan
    }
}

impl NamespaceUsage {
    /// Extrapolates the complete blocks that stay to the space of all that stay, and to the
    /// `free_bytes`. The newest block is never complete, and a hidden one may be half removed.
    fn effective_seconds(&self, cutoff_ns: Option<i64>, free_bytes: u64) -> Option<u64> {
        let mut kept = self.blocks.range((cutoff_ns.unwrap_or(i64::MIN), i64::MIN)..);
        let space = kept.clone().map(|(_, bytes)| bytes).sum::<u64>() + free_bytes;
        kept.next_back()?;

        let complete = kept.filter(|((last_ns, first_ns), _)| {
            let overlaps = |one: &Period| one.first_ns <= *last_ns && *first_ns <= one.last_ns;
            *last_ns >= self.kept_from_ns && !self.unflushed.iter().any(overlaps)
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
            kept_from_ns: hidden_blocks * NS_PER_S,
            needed_from_ns: 8 * NS_PER_S,
            blocks: (0..10).map(|at| (((at + 1) * NS_PER_S - 1, at * NS_PER_S), 10)).collect(),
            unflushed: Vec::new(),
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
            let report = usage.plan(200 + compaction_bytes).report;
            assert_eq!(report.effective_seconds, seconds, "{partial_blocks}");
        }
    }

    #[test]
    fn blocks_that_a_crash_left_half_removed_do_not_raise_the_estimate() {
        for (hidden_blocks, seconds) in [(4, Some(20)), (9, None)] {
            let mut raw = namespace(0, hidden_blocks);
            raw.blocks.values_mut().take(hidden_blocks as usize).for_each(|bytes| *bytes = 5);

            let usage = DiskUsage { namespaces: vec![raw], ..DiskUsage::default() };
            assert_eq!(usage.plan(210).report.effective_seconds, seconds, "{hidden_blocks}");
        }
    }

    #[test]
    fn hidden_blocks_go_first_and_aggregates_last() {
        let usage = DiskUsage {
            namespaces: vec![namespace(0, 0), namespace(1, 2)],
            other_bytes: 5,
            deleted_bytes: 5,
            is_waiting: false,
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
            let SizePlan { report, purges_deleted, cutoffs_ns } = usage.plan(limit);
            let cutoff = |id| cutoffs_ns.get(&NamespaceId(id)).map_or(0, |ns| ns / NS_PER_S);
            assert_eq!([0, 1].map(cutoff), cutoffs, "{limit}");
            assert_eq!((report.excess_bytes, report.effective_seconds), (excess, Some(seconds)));
            assert_eq!((purges_deleted, report.needs_force()), (limit < 220, limit < 100));
        }
    }
}
