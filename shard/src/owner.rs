//! Maps series to cores: `murmur3_32(id) % num_shards`, then shard -> core.
//!
//! The shard of a series is decided once and is the same on every node. Which core has a shard is
//! local to this node, and may change with its number of cores at the next start.
//!
//! M3's local placement shows 64 shards. Ours are sixteenths of these, so that 48 cores get equal
//! parts, too (`docs/decisions/0018-use-1024-virtual-shards.md`). The sixteen of one of M3's shards
//! lie side by side. Then a core has a range of the shards, one of M3's shards is a range, and so
//! is what a block file holds: a [`ShardRange`].

use m3_io::CoreId;
use m3_metric::wire::{Reader, Wire, WireError};
use m3_metric::{ShardId, labels};
use std::ops::Range;

/// Shards of M3's local placement.
pub const PLACEMENT_SHARDS: u32 = 64;
/// Shards by which a node divides its series: a multiple of [`PLACEMENT_SHARDS`], so that all
/// series of one of ours are in the same one of M3's.
pub const LOCAL_SHARDS: u32 = 16 * PLACEMENT_SHARDS;

/// How this node assigns series to its cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardMap {
    /// Virtual shards.
    pub num_shards: u32,
    /// Cores of this run.
    pub core_count: u16,
    /// `hashing.seed` of M3's configuration.
    pub hash_seed: u32,
}

/// A range of the shards: of `of` equal ones the one with this number, from 0.
///
/// Core 1 of 2 has part 1 of 2, and M3's shard 5 is part 5 of 64. So files keep their meaning when
/// the number of cores changes, or when a shard moves to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardRange {
    /// The index of the range, less than `of`.
    pub number: u16,
    /// How many parts there are.
    pub of: u16,
}

impl Wire for ShardRange {
    fn write(&self, out: &mut Vec<u8>) {
        (u32::from(self.number), u32::from(self.of)).write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let (number, of): (u32, u32) = Wire::read(from)?;
        match (u16::try_from(number), u16::try_from(of)) {
            (Ok(number), Ok(of)) if number < of => Ok(Self { number, of }),
            _ => Err(WireError::Malformed("part of the shards")),
        }
    }
}

impl ShardRange {
    pub const ALL: Self = Self { number: 0, of: 1 };

    #[must_use]
    pub const fn of_core(core: CoreId, core_count: u16) -> Self {
        Self { number: core.0, of: core_count }
    }

    /// Whether it may have shards in common with `other`.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        let [a, b] = [self, other].map(|part| (u32::from(part.number), u32::from(part.of)));
        a.0 * b.1 < (b.0 + 1) * a.1 && b.0 * a.1 < (a.0 + 1) * b.1
    }

    /// Whether this range is the share of exactly one core, with the number of cores in `shards`.
    #[must_use]
    pub const fn is_of(self, shards: ShardMap) -> bool {
        self.of == shards.core_count
    }

    #[must_use]
    pub fn is_on_one_core(self, shards: ShardMap) -> bool {
        let (first, last) = shards.cores_of(self);
        first == last
    }

    /// Whether `core` owns any of the shards in this range.
    #[must_use]
    pub fn concerns(self, core: CoreId, shards: ShardMap) -> bool {
        let (first, last) = shards.cores_of(self);
        first <= core && core <= last
    }

    /// Whether `core` is responsible for removing the files of this range.
    #[must_use]
    pub fn is_owned_by(self, core: CoreId, shards: ShardMap) -> bool {
        shards.cores_of(self).0 == core
    }
}

impl ShardMap {
    /// The hash that decides the shard of the series with these canonical labels. It is computed
    /// from the series' M3 id.
    #[must_use]
    pub fn hash_of(&self, canonical: &[u8]) -> u32 {
        labels::id_hash(self.hash_seed, canonical)
    }

    /// The virtual shard of the series whose id has this hash.
    #[must_use]
    pub const fn shard_of_hash(&self, hash: u32) -> ShardId {
        ShardId(hash % self.num_shards)
    }

    /// The virtual shard of the series with these canonical labels.
    #[must_use]
    pub fn shard_of(&self, canonical: &[u8]) -> ShardId {
        self.shard_of_hash(self.hash_of(canonical))
    }

    /// The core of this node that has `shard`; `None` if the node does not have it. A standalone
    /// node has every shard.
    #[must_use]
    pub const fn local_core(&self, shard: ShardId) -> Option<CoreId> {
        if shard.0 < self.num_shards { Some(self.core_at(self.place(shard))) } else { None }
    }

    /// The core of this node that owns `shard`. Unlike [`Self::local_core`], it is for callers that
    /// know that the shard exists.
    ///
    /// # Panics
    ///
    /// If the node does not have the shard.
    #[must_use]
    pub const fn core_of(&self, shard: ShardId) -> CoreId {
        self.local_core(shard).expect("a standalone node has every shard")
    }

    #[must_use]
    pub fn is_in(&self, part: ShardRange, shard: ShardId) -> bool {
        self.places(part).contains(&self.place(shard))
    }

    /// The cores that have shards of `part`: from the first to the last one.
    #[must_use]
    pub fn cores_of(&self, part: ShardRange) -> (CoreId, CoreId) {
        let Range { start, end } = self.places(part);
        // With more parts than shards some parts are empty; each still belongs to one core.
        let first = start.min(self.num_shards - 1);
        (self.core_at(first), self.core_at((end - 1).max(first)))
    }

    /// The position of `shard` in the order in which the shards are divided into ranges for the
    /// cores. The virtual shards that make up one of M3's 64 shards get adjacent positions, so that
    /// they mostly stay on one core.
    pub(crate) const fn place(&self, shard: ShardId) -> u32 {
        if self.num_shards.is_multiple_of(PLACEMENT_SHARDS) {
            let parts = self.num_shards / PLACEMENT_SHARDS;
            shard.0 % PLACEMENT_SHARDS * parts + shard.0 / PLACEMENT_SHARDS
        } else {
            shard.0
        }
    }

    #[allow(clippy::cast_possible_truncation, reason = "the place is below the number of shards")]
    const fn core_at(&self, place: u32) -> CoreId {
        CoreId((place as u64 * self.core_count as u64 / self.num_shards as u64) as u16)
    }

    /// The positions of the shards in `part`: those `p` with `p * of / num_shards == number`.
    #[must_use]
    pub fn places(&self, part: ShardRange) -> Range<u32> {
        let begin = |number: u64| {
            let place = (number * u64::from(self.num_shards)).div_ceil(part.of.into());
            u32::try_from(place).unwrap_or(u32::MAX)
        };
        begin(part.number.into())..begin(u64::from(part.number) + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const fn shards(core_count: u16) -> ShardMap {
        ShardMap { num_shards: LOCAL_SHARDS, core_count, hash_seed: 0 }
    }

    fn core(shards: ShardMap, shard: u32) -> CoreId {
        shards.local_core(ShardId(shard)).expect("the node is standalone")
    }

    #[test]
    fn cores_get_equal_parts() {
        for core_count in 1..=128 {
            let mut loads = vec![0; usize::from(core_count)];
            for shard in 0..LOCAL_SHARDS {
                loads[usize::from(core(shards(core_count), shard).0)] += 1;
            }
            let least = loads.iter().min().unwrap();
            let most = loads.iter().max().unwrap();
            assert!(most - least <= 1, "{core_count} cores: {least} to {most}");
        }
    }

    #[test]
    fn a_shard_that_does_not_exist_is_nowhere() {
        assert_eq!(shards(3).local_core(ShardId(LOCAL_SHARDS - 1)), Some(CoreId(2)));
        assert_eq!(shards(3).local_core(ShardId(LOCAL_SHARDS)), None);
    }

    /// A block file holds the range of shards of the core that wrote it. After a restart with any
    /// other number of cores, exactly the cores that now own some of these shards must read it.
    #[test]
    fn the_cores_of_a_part_are_those_that_have_its_shards() {
        for of in [1, 2, 3, 5, 12, 48, 64, 96] {
            for core_count in [1, 2, 3, 4, 7, 48, 64, 128] {
                let map = shards(core_count);
                let mut seen = 0;

                for number in 0..of {
                    let part = ShardRange { number, of };
                    let all = (0..LOCAL_SHARDS).filter(|shard| map.is_in(part, ShardId(*shard)));
                    let all: Vec<u32> = all.collect();
                    seen += all.len();

                    // The range holds the shards that core `number` owns on a node with `of` cores.
                    assert!(all.iter().all(|shard| core(shards(of), *shard).0 == number));
                    let cores: BTreeSet<_> = all.iter().map(|shard| core(map, *shard)).collect();
                    let (first, last) = map.cores_of(part);
                    assert!(cores.iter().map(|core| core.0).eq(first.0..=last.0), "{part:?}");

                    for number in 0..core_count {
                        let of_core = ShardRange::of_core(CoreId(number), core_count);
                        assert!(part.overlaps(of_core) || !cores.contains(&CoreId(number)));
                    }
                }

                assert_eq!(seen, LOCAL_SHARDS as usize, "every shard is in one part");
            }
        }
    }

    #[test]
    fn a_shard_of_m3_is_a_part() {
        for shard in 0..LOCAL_SHARDS {
            let number = (shard % PLACEMENT_SHARDS) as u16;
            assert!(shards(3).is_in(ShardRange { number, of: 64 }, ShardId(shard)));
        }
    }
}
