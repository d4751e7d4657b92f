//! A subset of a placement's shards, such as those that a request covers.
//!
//! The shard of a series is `murmur3_32(seed, id) % of`, where `of` is the placement's number of
//! shards. A node divides its series among its cores by a number of its own.

/// Some of the shards from 0 to [`Self::of`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardSet {
    of: u32,
    len: u32,
    /// One bit for each shard; those past the last shard are zero.
    words: Box<[u64]>,
}

impl ShardSet {
    /// No shard of a placement with `of` shards.
    #[must_use]
    pub fn new(of: u32) -> Self {
        Self { of, len: 0, words: vec![0; of.div_ceil(u64::BITS) as usize].into() }
    }

    /// Every shard of a placement with `of` shards.
    #[must_use]
    pub fn all(of: u32) -> Self {
        let mut all = Self::new(of);
        (0..of).for_each(|shard| all.insert(shard));
        all
    }

    /// # Panics
    /// If the placement has no such shard.
    pub fn insert(&mut self, shard: u32) {
        assert!(shard < self.of, "shard {shard} of {}", self.of);
        let (word, bit) = place(shard);
        self.len += u32::from(self.words[word] & bit == 0);
        self.words[word] |= bit;
    }

    #[inline]
    #[must_use]
    pub fn contains(&self, shard: u32) -> bool {
        let (word, bit) = place(shard);
        self.words.get(word).is_some_and(|word| word & bit != 0)
    }

    /// Whether the set has the shard of the series whose id has this hash.
    #[inline]
    #[must_use]
    pub fn contains_hash(&self, hash: u32) -> bool {
        hash.checked_rem(self.of).is_some_and(|shard| self.contains(shard))
    }

    /// How many shards the placement has.
    #[must_use]
    pub const fn of(&self) -> u32 {
        self.of
    }

    #[must_use]
    pub const fn len(&self) -> u32 {
        self.len
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether the set has every shard of the placement.
    #[must_use]
    pub const fn is_all(&self) -> bool {
        self.len == self.of
    }

    /// The shards that are in both sets.
    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        self.combine(other, |own, other| own & other)
    }

    /// The shards that are in either set.
    #[must_use]
    pub fn or(&self, other: &Self) -> Self {
        self.combine(other, |own, other| own | other)
    }

    /// The shards that are not in `other`.
    #[must_use]
    pub fn and_not(&self, other: &Self) -> Self {
        self.combine(other, |own, other| own & !other)
    }

    /// Whether it has all shards of `other`. Never if the placements differ.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.of == other.of && other.and_not(self).is_empty()
    }

    /// A set of a placement with another number of shards counts as empty.
    fn combine(&self, other: &Self, bits: impl Fn(u64, u64) -> u64) -> Self {
        let others = other.words.iter().map(|word| if self.of == other.of { *word } else { 0 });
        let pairs = self.words.iter().zip(others.chain(std::iter::repeat(0)));
        let words: Box<[u64]> = pairs.map(|(own, other)| bits(*own, other)).collect();
        Self { of: self.of, len: words.iter().map(|word| word.count_ones()).sum(), words }
    }

    /// The shards, ascending.
    pub fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        (0..self.of).filter(|shard| self.contains(*shard))
    }
}

/// The word of a shard, and its bit there.
const fn place(shard: u32) -> (usize, u64) {
    ((shard / u64::BITS) as usize, 1 << (shard % u64::BITS))
}

#[cfg(test)]
mod tests {
    use super::ShardSet;
    use m3_testing::Random;
    use std::collections::BTreeSet;

    #[test]
    fn contains_inserted_shards() {
        let mut random = Random::new("contains_inserted_shards");
        for _ in 0..300 {
            let of = 1 + random.below(200_u32);
            let shards: BTreeSet<u32> = (0..random.below(300)).map(|_| random.below(of)).collect();
            let mut set = ShardSet::new(of);
            shards.iter().chain(&shards).for_each(|shard| set.insert(*shard));
            assert!(set.iter().eq(shards.iter().copied()));
            assert_eq!((set.of(), set.len() as usize), (of, shards.len()));
            assert_eq!(set.is_empty(), shards.is_empty());
            assert_eq!(set.is_all(), set == ShardSet::all(of));

            for hash in [0, of - 1, of, u32::MAX] {
                assert_eq!(set.contains_hash(hash), shards.contains(&(hash % of)));
            }

            assert!(!set.contains(of) && !set.contains(u32::MAX));
        }
    }
}
