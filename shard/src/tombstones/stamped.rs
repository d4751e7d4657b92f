//! Deletions in a cluster.
//!
//! A replica may receive a deletion after later samples, and earlier samples after the deletion. So
//! a deletion covers the samples with lower stamps, whenever they arrive and whichever file they
//! are in.
//!
//! Always holds: its tombstone stays until its range has left the retention, or another deletion
//! includes it.

use super::{Tombstone, Tombstones};
use crate::owner::ShardRange;
use crate::stamps::{Deletion, DeletionScope};
use m3_index::Matchers;
use m3_metric::NamespaceId;

impl Deletion {
    /// The deletion behind a tombstone of `namespace`; `None` unless it has a stamp.
    #[must_use]
    pub fn of(namespace: NamespaceId, tombstone: &Tombstone) -> Option<Self> {
        let matchers = || tombstone.matchers.clone();
        let deletion = || Self { namespace, matchers: matchers(), cover: tombstone.cover() };
        (tombstone.stamp_ms != 0).then(deletion)
    }

    /// Whether one of the namespace's tombstones already covers this deletion.
    #[must_use]
    pub fn is_among(&self, each: &[Tombstone]) -> bool {
        each.iter().any(|one| one.cover().includes(&self.cover) && one.matchers == self.matchers)
    }
}

/// Adds deletions to `before`, numbered from `next`. Leaves out what they include, and what lies
/// before `kept_from_ns`.
#[must_use]
pub fn with_deletions(
    before: &[Tombstone],
    next: u64,
    deletions: &[Deletion],
    kept_from_ns: i64,
) -> Vec<Tombstone> {
    let mut each = before.to_vec();
    for (number, new) in (next..).zip(deletions) {
        if new.is_among(&each) {
            continue;
        }

        each.retain(|old| !(new.cover.includes(&old.cover()) && old.matchers == new.matchers));
        let DeletionScope { from_ns, to_ns, stamp_ms } = new.cover;
        each.push(Tombstone {
            number,
            matchers: new.matchers.clone(),
            part: ShardRange::ALL,
            shards: None,
            from_ns,
            to_ns,
            last_files: Vec::new(),
            stamp_ms,
        });
    }

    each.retain(|one| one.to_ns >= kept_from_ns);
    each
}

pub(super) fn hull(each: &[Tombstone]) -> Option<DeletionScope> {
    each.iter().filter(|one| one.stamp_ms != 0).map(Tombstone::cover).reduce(|a, b| DeletionScope {
        from_ns: a.from_ns.min(b.from_ns),
        to_ns: a.to_ns.max(b.to_ns),
        stamp_ms: a.stamp_ms.max(b.stamp_ms),
    })
}

impl Tombstones {
    /// Whether a deletion may cover a sample. False for all that were written after the last
    /// deletion.
    #[inline]
    pub(crate) fn may_delete(&self, ts_ns: i64, stamp_ms: i64) -> bool {
        self.hull.is_some_and(|hull| hull.takes(ts_ns, stamp_ms))
    }

    pub(crate) fn stamped(&self) -> impl Iterator<Item = (&Matchers, DeletionScope)> {
        let all = self.matchers.iter().zip(self.each.iter().map(Tombstone::cover));
        all.filter(|(_, cover)| cover.stamp_ms != 0)
    }

    /// The scopes of the deletions that overlap `range_ns` and match these canonical labels.
    pub fn covers(
        &self,
        labels: &[u8],
        range_ns: (i64, i64),
    ) -> impl Iterator<Item = DeletionScope> {
        self.stamped().filter_map(move |(matchers, cover)| {
            (cover.overlaps(range_ns) && matchers.matches(labels)).then_some(cover)
        })
    }
}
