//! Tombstones: deletions that are not yet applied to block files.
//!
//! A deletion removes samples from memory at once. Block files never change, so for them it is kept
//! as a [`Tombstone`]: queries leave out what it covers, and compaction writes a file without it.
//! When no file has anything of it left, the tombstone is dropped.
//!
//! Shards that have moved to other nodes are dropped in the same way ([`leave`]). Such a tombstone
//! is local to its node: it has no stamp, and is never sent to a peer.
//!
//! Always holds: a tombstone covers samples that were written before the deletion, and no others.
//! These are in files up to a certain volume of each core. What is written later comes into later
//! files. In a cluster stamps order writes and deletions, and tombstones stay ([`Deletion`]).

mod document;
mod stamped;
#[cfg(test)]
mod tests;

pub use crate::stamps::Deletion;
pub use document::{DecodeError, FILE_NAME, decode, read, write};
pub use stamped::with_deletions;

use crate::block::{BlockFile, BlockName, DeletedSamples, Stub};
use crate::owner::ShardRange;
use crate::stamps::DeletionScope;
use m3_index::{IndexError, Matchers};
use m3_metric::{Matcher, ShardSet};
use std::sync::Arc;

/// Most tombstones of a namespace.
pub const TOMBSTONES_MAX: usize = 10_000;

/// The deletion of some series' samples in a range of time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// Ascends with each new tombstone.
    pub number: u64,
    /// The series match all of these.
    pub matchers: Vec<Matcher>,
    /// The series are in this shard range.
    pub part: ShardRange,
    /// The series are in these shards of the placement, which have left the node. `None` for a
    /// deletion.
    pub shards: Option<ShardSet>,
    /// The first deleted instant, in nanoseconds since the epoch.
    pub from_ns: i64,
    /// The last deleted instant.
    pub to_ns: i64,
    /// For each core of the run that deleted, the last file that may have samples from before.
    pub last_files: Vec<FileNumber>,
    /// The stamp of a [`Deletion`] in a cluster, which concerns all files; otherwise zero.
    pub stamp_ms: i64,
}

impl Stub {
    /// Its shards without those that `tombstones` have freed, if it is the file `name`.
    #[must_use]
    pub fn shards_left(&self, name: &BlockName, tombstones: &[Tombstone]) -> ShardSet {
        let freed = tombstones.iter().filter(|one| one.concerns(name));
        let freed = freed.filter_map(|one| one.shards.as_ref());
        freed.fold(self.shards.clone(), |left, gone| {
            let left = if left.of() == gone.of() { left } else { ShardSet::all(gone.of()) };
            left.and_not(gone)
        })
    }
}

/// The position of a block file in the order in which a core writes them: epoch and number of its
/// volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileNumber {
    /// The run of the node.
    pub epoch: u32,
    /// The flush in that run.
    pub number: u32,
}

impl Tombstone {
    /// The samples that the tombstone covers in each of its series.
    #[must_use]
    pub const fn cover(&self) -> DeletionScope {
        DeletionScope { from_ns: self.from_ns, to_ns: self.to_ns, stamp_ms: self.stamp_ms }
    }

    /// Whether it deletes samples, as opposed to dropping shards that have left the node.
    #[must_use]
    pub const fn is_deletion(&self) -> bool {
        self.shards.is_none()
    }

    /// Whether the file may have samples that are deleted.
    #[must_use]
    pub fn concerns(&self, name: &BlockName) -> bool {
        let file = FileNumber { epoch: name.volume.epoch, number: name.volume.number };
        // The core that owned the file in the run that deleted. All files of earlier runs precede
        // the deletion, and none of later runs.
        let core =
            usize::from(name.part.number) * self.last_files.len() / usize::from(name.part.of);
        let is_before = self.last_files.get(core).is_none_or(|last| file <= *last);
        is_before && name.overlaps(self.from_ns, self.to_ns) && self.part.overlaps(name.part)
    }
}

/// Adds the deletion of `selectors` in `range_ns` to `before`. The new tombstones are numbered from
/// `next`, which is above all earlier numbers. Leaves out what the deletion repeats, and what lies
/// before `kept_from_ns`.
#[must_use]
pub fn with(
    before: &[Tombstone],
    next: u64,
    selectors: &[Vec<Matcher>],
    range_ns: (i64, i64),
    last_files: &[FileNumber],
    kept_from_ns: i64,
) -> Vec<Tombstone> {
    let is_repeated = |old: &Tombstone| {
        selectors.contains(&old.matchers) && old.from_ns >= range_ns.0 && old.to_ns <= range_ns.1
    };
    let is_kept = |old: &&Tombstone| old.to_ns >= kept_from_ns && !is_repeated(old);

    let new = (next..).zip(selectors).map(|(number, matchers)| Tombstone {
        number,
        matchers: matchers.clone(),
        part: ShardRange::ALL,
        shards: None,
        from_ns: range_ns.0,
        to_ns: range_ns.1,
        last_files: last_files.to_vec(),
        stamp_ms: 0,
    });
    before.iter().filter(is_kept).cloned().chain(new).collect()
}

/// Adds a tombstone to `before` for `shards`, which leave the node: their series in files up to
/// `last_files` are no longer served. If the shards return, they do so in later files. It replaces
/// the earlier tombstones of subsets of `shards`, which cover no later files than it does.
#[must_use]
pub fn leave(
    before: &[Tombstone],
    number: u64,
    shards: &ShardSet,
    last_files: &[FileNumber],
) -> Vec<Tombstone> {
    let is_subset =
        |old: &ShardSet| old.of() == shards.of() && old.iter().all(|shard| shards.contains(shard));
    let kept = before.iter().filter(|old| !old.shards.as_ref().is_some_and(is_subset));

    let left = Tombstone {
        number,
        matchers: Vec::new(),
        part: ShardRange::ALL,
        shards: Some(shards.clone()),
        from_ns: i64::MIN,
        to_ns: i64::MAX,
        last_files: last_files.to_vec(),
        stamp_ms: 0,
    };
    kept.cloned().chain([left]).collect()
}

/// The tombstones of one namespace, ready for use.
#[derive(Debug, Default)]
pub struct Tombstones {
    each: Arc<Vec<Tombstone>>,
    /// The compiled matchers of each tombstone.
    matchers: Vec<Matchers>,
    /// A scope that includes those of all stamped tombstones.
    hull: Option<DeletionScope>,
}

impl Tombstones {
    /// Prepares tombstones for use.
    pub fn new(each: Arc<Vec<Tombstone>>) -> Result<Self, IndexError> {
        let matchers = Matchers::compile_all(each.iter().map(|tombstone| &tombstone.matchers))?;
        Ok(Self { hull: stamped::hull(&each), each, matchers })
    }

    /// The tombstones, in order of their numbers.
    #[must_use]
    pub const fn each(&self) -> &Arc<Vec<Tombstone>> {
        &self.each
    }

    /// The highest number; 0 if there is none.
    #[must_use]
    pub fn last_number(&self) -> u64 {
        self.each.last().map_or(0, |last| last.number)
    }

    /// Whether a tombstone with a number above `after` concerns the file `name`.
    #[must_use]
    pub fn concern(&self, name: &BlockName, after: u64) -> bool {
        self.each.iter().any(|tombstone| tombstone.number > after && tombstone.concerns(name))
    }

    /// Whether the file `name` may have shards that have left the node, by a tombstone with a
    /// number above `after`.
    #[must_use]
    pub fn have_left(&self, name: &BlockName, after: u64) -> bool {
        self.each.iter().any(|one| !one.is_deletion() && one.number > after && one.concerns(name))
    }

    /// The deletions that concern the file `name` and match one of its series.
    pub fn matching<'a>(
        &'a self,
        name: &'a BlockName,
        file: &'a BlockFile,
    ) -> impl Iterator<Item = &'a Tombstone> {
        let has_match = |tombstone: &Tombstone, matchers| {
            let is_in_range = |bounds| tombstone.cover().overlaps(bounds);
            let rows = file.labels().search(matchers);
            rows.iter().any(|row| file.bounds(row.0).is_some_and(is_in_range))
        };
        let all = self.each.iter().zip(&self.matchers);
        all.filter(move |(one, matchers)| {
            one.is_deletion() && one.concerns(name) && has_match(one, matchers)
        })
        .map(|(one, _)| one)
    }

    /// The samples of `file` that tombstones with a number above `after` cover.
    pub async fn deleted(&self, name: &BlockName, file: &BlockFile, after: u64) -> DeletedSamples {
        let mut deleted = DeletedSamples::default();
        for (tombstone, matchers) in self.each.iter().zip(&self.matchers) {
            if tombstone.number > after && tombstone.concerns(name) {
                let mut rows = file.labels().search(matchers);
                if tombstone.part != ShardRange::ALL {
                    rows = rows.and(&file.rows_in(tombstone.part).await);
                }
                if let Some(shards) = &tombstone.shards {
                    rows = rows.and(&file.rows_of(shards).await);
                }
                deleted.add(file, rows, tombstone.cover());
            }
        }

        deleted
    }
}
