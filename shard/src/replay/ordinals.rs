//! Maps the series ordinals of a log to those of this run.
//!
//! Ordinals begin anywhere and have gaps, because series are evicted and moved. Most samples are of
//! the series after the one before. So neighbors lie together, and a sample's group is mostly that
//! of the last one, or the next.
//!
//! Always holds: memory is in proportion to the series that the log defines, whatever their
//! ordinals are.

use hashbrown::HashMap;

/// Ordinals in a group: one cache line.
const GROUP: u32 = 16;

/// A map from a log's ordinals to those of this run.
#[derive(Default)]
pub(super) struct Ordinals {
    groups: Vec<[u32; GROUP as usize]>,
    /// The index of each group, keyed by ordinal divided by [`GROUP`].
    places: HashMap<u32, u32>,
    /// The inverse of `places`.
    numbers: Vec<u32>,
    /// The index of the most recently used group.
    last: u32,
}

impl Ordinals {
    /// Records that `series` in the log is `ours` in this run.
    pub(super) fn insert(&mut self, series: u32, ours: u32) {
        let place = self.place(series / GROUP).unwrap_or_else(|| {
            let place = self.groups.len() as u32;
            self.groups.push([super::UNKNOWN; GROUP as usize]);
            self.places.insert(series / GROUP, place);
            self.numbers.push(series / GROUP);
            place
        });
        self.groups[place as usize][(series % GROUP) as usize] = ours;
    }

    /// The ordinal in this run of `series` in the log.
    #[inline]
    pub(super) fn find(&mut self, series: u32) -> u32 {
        let place = self.place(series / GROUP);
        place.map_or(super::UNKNOWN, |at| self.groups[at as usize][(series % GROUP) as usize])
    }

    #[inline]
    fn place(&mut self, group: u32) -> Option<u32> {
        let is_at = |place: &u32| self.numbers.get(*place as usize) == Some(&group);
        let near = [self.last, self.last + 1].into_iter().find(is_at);
        self.last = near.or_else(|| self.places.get(&group).copied())?;
        Some(self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replay::UNKNOWN;
    use m3_testing::Random;
    use std::collections::BTreeMap;

    #[test]
    fn numbers_from_anywhere_are_found_again() {
        let mut random = Random::or_seed("numbers_from_anywhere_are_found_again", 1);
        let mut ordinals = Ordinals::default();
        let mut wanted = BTreeMap::new();
        let starts = [0, 1 << 16, 3_000_000_000, u32::MAX - 100];
        for ours in 0..20_000 {
            let series = random.of(&starts) + random.below(100) as u32;
            ordinals.insert(series, ours);
            wanted.insert(series, ours);
            let series = random.of(&starts) + random.below(100) as u32;
            assert_eq!(ordinals.find(series), wanted.get(&series).copied().unwrap_or(UNKNOWN));
        }

        assert!(ordinals.groups.len() < 40, "neighbors lie together");
    }
}
