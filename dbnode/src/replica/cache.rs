//! A cache of block digests, so that replicas that agree compare old blocks without reading them.
//!
//! Invariant: a digest is cached only if its block has not changed since the read started.

use super::{Period, ShardDigests};
use m3_metric::wire::record;
use m3_metric::{NamespaceId, ShardSet};
use m3_shard::ShardRange;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// What a cached entry covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DigestKey {
    pub(crate) block: Period,
    /// The placement's number of shards.
    pub(crate) shard_count: u32,
    pub(crate) part: ShardRange,
}

record!(DigestKey { block, shard_count, part });

#[derive(Debug, Default)]
pub(crate) struct DigestCache {
    by_key: BTreeMap<DigestKey, Rc<OnceCell<ShardDigests>>>,
    /// For blocks whose digests leave out what retention rules hide, a signature of that.
    hidden: BTreeMap<Period, u32>,
    /// The end of the newest block. Nearly all writes are later.
    last_ns: Option<i64>,
    /// Whether the saved digests were loaded already, or must no longer be.
    pub(crate) is_restored: bool,
    /// Whether the cache may have digests that an earlier run saved.
    pub(crate) has_restored: bool,
    /// A hash of what is on disk.
    pub(crate) saved: Option<u32>,
    /// The range of the deletion in progress. Its digests may be outdated, so they are neither
    /// saved nor sent with files.
    pub(crate) deleting: Option<Period>,
}

impl DigestCache {
    /// The cell for a key's digests. If the block changes, the cell is detached from the cache.
    pub(crate) fn cell(&mut self, key: DigestKey) -> Rc<OnceCell<ShardDigests>> {
        self.last_ns = self.last_ns.max(Some(key.block.last_ns));
        Rc::clone(self.by_key.entry(key).or_default())
    }

    pub(crate) fn hidden(&self, block: Period) -> u32 {
        self.hidden.get(&block).copied().unwrap_or_default()
    }

    /// Drops the digests of a block if they leave out other samples than `signature` stands for.
    pub(crate) fn set_hidden(&mut self, block: Period, signature: u32) {
        if self.hidden(block) != signature {
            self.forget(|cached| cached == block);
            self.hidden.insert(block, signature);
        }
    }

    /// The digests of all stored samples of a block, if they are known.
    pub(crate) fn of_stored(&self, key: DigestKey) -> Option<&ShardDigests> {
        self.get(key).filter(|_| self.hidden(key.block) == 0)
    }

    fn get(&self, key: DigestKey) -> Option<&ShardDigests> {
        self.by_key.get(&key).filter(|_| !key.block.touches(self.deleting.as_slice()))?.get()
    }

    /// Whether digests of a block that overlaps `period` are cached or being computed.
    pub(crate) fn has_any(&self, period: Period) -> bool {
        self.by_key.keys().any(|key| key.block.touches(&[period]))
    }

    /// Whether a sample with this timestamp may affect a cached digest.
    #[inline]
    pub(crate) fn reaches(&self, ts_ns: i64) -> bool {
        Some(ts_ns) <= self.last_ns
    }

    /// Drops the digests of blocks for which `has_changed` is true.
    pub(crate) fn forget(&mut self, has_changed: impl Fn(Period) -> bool) {
        self.by_key.retain(|key, _| !has_changed(key.block));
        self.hidden.retain(|block, _| !has_changed(*block));
        self.last_ns = self.by_key.keys().map(|key| key.block.last_ns).max();
    }

    /// Adjusts the digests of a namespace to the removal of all samples of `shards`. Those of other
    /// shards stay, so that nothing has to be read again.
    pub(crate) fn remove_shards(&mut self, namespace: NamespaceId, shards: &ShardSet) {
        self.by_key.retain(|key, cell| {
            if key.block.namespace != namespace {
                return true;
            }
            let Some(all) = cell.get().filter(|_| key.shard_count == shards.of()) else {
                return false;
            };
            let kept = all.iter().filter(|(shard, _)| !shards.contains(*shard)).copied();
            *cell = Rc::new(OnceCell::from(kept.collect::<ShardDigests>()));
            true
        });
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (DigestKey, &ShardDigests)> {
        self.by_key.keys().filter_map(|key| Some((*key, self.get(*key)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_read_during_a_change_is_not_cached() {
        let block =
            |first_ns| Period { namespace: NamespaceId(0), first_ns, last_ns: first_ns + 9 };
        let key =
            |first_ns| DigestKey { block: block(first_ns), shard_count: 4, part: ShardRange::ALL };
        let mut cache = DigestCache::default();
        assert!(!cache.reaches(i64::MIN));

        let cells = [cache.cell(key(0)), cache.cell(key(10))];
        assert!(cache.reaches(19) && !cache.reaches(20));
        cache.forget(|of| of.touches(&[block(19)]));
        cells.iter().for_each(|cell| cell.set(Vec::new()).unwrap());
        assert_eq!(cache.iter().map(|(key, _)| key).collect::<Vec<_>>(), [key(0)]);
    }
}
