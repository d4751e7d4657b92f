//! Chooses the files to compact: those of one block, or those of all blocks of a period.
//!
//! The output takes the place of its newest input in the write order, and on a standalone node the
//! later file wins. So no other file with overlapping times may lie between the inputs: merging
//! files 1 and 3 would let the samples of file 1 win over those of file 2.

use super::{VolumeFile, Volumes};
use crate::block::BlockName;
use crate::owner::ShardMap;
use crate::periods::{Period, PeriodGrid};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The largest file of a block is compacted with the others, such as files of out-of-order samples,
/// once these total 1/N of its size.
const LATE_PART: u64 = 8;
/// A merged period may have at most 1/N of a core's bytes, since a `retentionSize` that is set
/// later can only delete the period as a whole.
const HISTORY_PART: u64 = 8;
/// The limit of [`HISTORY_PART`] is never below this size. A smaller file would consist mostly of
/// labels and padding.
const HALVED_BYTES_MIN: u64 = 64 << 10;

/// The inputs of a compaction, the oldest first.
type Files = Vec<Rc<VolumeFile>>;

/// Which periods are merged.
#[derive(Clone, Copy, Debug)]
pub struct PeriodRules {
    pub grid: PeriodGrid,
    /// A period with more bytes on this core is halved.
    pub bytes_max: u64,
    /// Two timestamps. Files that end before the first are ignored, since they have expired.
    /// Periods that end after the second are not merged yet.
    pub ends_ns: (i64, i64),
}

/// The first and the last instant of the blocks of some files.
#[must_use]
pub fn span_of(files: &[Rc<VolumeFile>]) -> Period {
    let widen = |span: Period, file: &Rc<VolumeFile>| {
        (span.0.min(file.name.start_ns), span.1.max(file.name.last_ns))
    };
    files.iter().fold((i64::MAX, i64::MIN), widen)
}

const fn is_within(name: &BlockName, (first_ns, last_ns): Period) -> bool {
    first_ns <= name.start_ns && name.last_ns <= last_ns
}

/// Whether the smaller of `files` together are large enough to justify rewriting the largest.
fn has_enough_late(files: &[Rc<VolumeFile>]) -> bool {
    let largest = files.iter().map(|file| file.bytes).max().unwrap_or_default();
    let others = files.iter().map(|file| file.bytes).sum::<u64>() - largest;
    others >= largest / LATE_PART
}

impl Volumes {
    /// The files of one block that should be compacted next, the oldest first. `None` if there is
    /// nothing to do. Blocks that overlap the time ranges `pinned` are skipped.
    ///
    /// A block with `files_max` files is always compacted. With fewer files it is compacted only if
    /// it `has_ended`, which is called with its last timestamp, and if the smaller files total an
    /// eighth of the largest. Until then a few files are cheaper than rewriting old samples
    /// repeatedly.
    #[must_use]
    pub fn to_merge(
        &self,
        shards: ShardMap,
        files_max: usize,
        has_ended: impl Fn(i64) -> bool,
        pinned: &[Period],
    ) -> Option<Files> {
        let due = self.due_for_merge(shards, files_max, has_ended, pinned);
        due.into_iter().min_by_key(|files| Reverse(files.len()))
    }

    /// The files of each block that [`Self::to_merge`] chooses from.
    #[must_use]
    pub fn due_for_merge(
        &self,
        shards: ShardMap,
        files_max: usize,
        has_ended: impl Fn(i64) -> bool,
        pinned: &[Period],
    ) -> Vec<Files> {
        let mut by_block: BTreeMap<Period, Files> = BTreeMap::new();
        for file in self.own_files(shards) {
            let block = (file.name.start_ns, file.name.last_ns);
            by_block.entry(block).or_default().push(Rc::clone(file));
        }

        let is_due = |(block, files): &(&Period, &Files)| {
            let (first_ns, last_ns) = **block;
            let has_many = files.len() >= files_max.max(2);
            (has_many || files.len() > 1 && has_ended(last_ns) && has_enough_late(files))
                && pinned.iter().all(|range| range.1 < first_ns || last_ns < range.0)
                && self.keeps_order(files)
        };
        by_block.iter().filter(is_due).map(|(_, files)| files.clone()).collect()
    }

    /// The files of consecutive blocks that should be merged into one file, from the newest period
    /// (time range of up to 14 days) that has any. `is_busy` tells whether a time range must be
    /// skipped this time.
    ///
    /// A merge never spans an empty block. So a merged file has samples in each of its blocks, and
    /// file names still show which blocks are empty.
    #[must_use]
    pub fn period_to_merge(
        &self,
        shards: ShardMap,
        rules: &PeriodRules,
        is_busy: impl Fn(Period) -> bool,
    ) -> Option<Files> {
        let PeriodRules { grid, bytes_max, ends_ns } = *rules;
        let own = self.own_files(shards).filter(|file| file.name.last_ns >= ends_ns.0);
        let mut own: Vec<_> = own.collect();
        own.sort_by_key(|file| file.name);
        let history_bytes: u64 = own.iter().map(|file| file.bytes).sum();
        let bytes_max = bytes_max.min(HALVED_BYTES_MIN.max(history_bytes / HISTORY_PART));

        let within = |period: Period| {
            let begin = own.partition_point(|file| file.name.start_ns < period.0);
            let starting = own[begin..].iter().take_while(move |of| of.name.start_ns <= period.1);
            starting.filter(move |file| is_within(&file.name, period)).copied()
        };
        let is_too_large = |period| within(period).map(|file| file.bytes).sum::<u64>() > bytes_max;

        let mut done_from_ns = i64::MAX;
        for at_ns in own.iter().rev().map(|file| file.name.start_ns) {
            if at_ns >= done_from_ns {
                continue;
            }
            let period = grid.shorten(grid.around(at_ns), at_ns, is_too_large);
            done_from_ns = period.0;
            if period.1 > ends_ns.1 {
                continue;
            }

            let is_due = |files: &Files| {
                is_worth_merging(files, grid)
                    && !is_busy(span_of(files))
                    && !self.awaits_samples(span_of(files))
                    && self.keeps_order(files)
            };
            if let Some(files) = consecutive(within(period)).into_iter().find(is_due) {
                return Some(files);
            }
        }
        None
    }

    /// The local files that no other core reads, in write order.
    fn own_files(&self, shards: ShardMap) -> impl Iterator<Item = &Rc<VolumeFile>> {
        self.visible.iter().filter(move |of| !of.name.is_stub() && of.name.part.is_of(shards))
    }

    /// Whether a time range may get further files soon: files of the last flush that are not listed
    /// yet, or replacements for corrupt files.
    fn awaits_samples(&self, (first_ns, last_ns): Period) -> bool {
        let mut names = self.recent.iter().map(|file| &file.name).chain(&self.corrupt);
        names.any(|name| name.overlaps(first_ns, last_ns))
    }

    /// Whether merging `files` changes no winner among samples with equal timestamps. It would if
    /// another file with overlapping times lies between them in write order. That can be a file of
    /// several merged blocks, the local index (stub) of an object in the bucket, a block of another
    /// size, or a file from a run with another number of cores. Always true on a replica, where the
    /// samples' write times decide.
    fn keeps_order(&self, files: &[Rc<VolumeFile>]) -> bool {
        let (first_ns, last_ns) = span_of(files);
        let oldest = files[0].name.volume;
        let newest = files[files.len() - 1].name.volume;
        let is_between = |other: &Rc<VolumeFile>| {
            let volume = other.name.volume;
            // A stub (the local index of an object in the bucket) prevents the merge even if it is
            // newer than all `files`. It replaces all files that are older than itself, so the
            // merged samples must not get a later position in the write order.
            let is_passed = (volume.epoch, volume.number) <= (newest.epoch, newest.number);
            other.name.overlaps(first_ns, last_ns)
                && volume >= oldest
                && (is_passed || other.name.is_stub())
                && files.iter().all(|input| input.name != other.name)
        };
        self.is_replica() || !self.visible.iter().any(is_between)
    }
}

/// Splits `files`, which are sorted by name, into groups of consecutive blocks: a block without a
/// file ends a group. Each group is sorted by write order.
fn consecutive<'a>(files: impl Iterator<Item = &'a Rc<VolumeFile>>) -> Vec<Files> {
    let mut groups: Vec<Files> = Vec::new();
    let mut last_ns = i64::MIN;
    for file in files {
        match groups.last_mut().filter(|_| file.name.start_ns <= last_ns.saturating_add(1)) {
            Some(group) => group.push(Rc::clone(file)),
            None => groups.push(vec![Rc::clone(file)]),
        }
        last_ns = last_ns.max(file.name.last_ns);
    }

    groups.iter_mut().for_each(|files| files.sort_by_key(|file| (file.name.volume, file.name)));
    groups
}

/// Whether the `files` of consecutive blocks, given in write order, should be merged into one. If
/// the oldest file has a single block, they always should. If it is the result of an earlier merge,
/// the others must be large enough to justify its rewrite. After a crash that has left the inputs
/// of a merge beside its output, the oldest file is one of those inputs, so they are merged again
/// at once.
fn is_worth_merging(files: &[Rc<VolumeFile>], grid: PeriodGrid) -> bool {
    let is_long = |(first_ns, last_ns): Period| last_ns.saturating_sub(first_ns) >= grid.block().0;
    let is_merged = |file: &Rc<VolumeFile>| is_long((file.name.start_ns, file.name.last_ns));
    files.len() > 1 && is_long(span_of(files)) && (!is_merged(&files[0]) || has_enough_late(files))
}

#[cfg(test)]
mod tests;
