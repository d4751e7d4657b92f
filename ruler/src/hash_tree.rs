//! An ordered map whose keys are hashes, and whose clones share their unchanged parts.
//!
//! All cores hold the map of all scrape targets, and every change of a pod makes a new version of
//! it. The map is split into up to 256 parts, and a change copies only the part with the changed
//! key.

use std::collections::BTreeMap;
use std::ops::Index;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct HashTree<V> {
    /// The parts, by the highest byte of their keys. No part is empty.
    parts: BTreeMap<u8, Arc<BTreeMap<u64, V>>>,
}

const fn part_of(key: u64) -> u8 {
    key.to_be_bytes()[0]
}

impl<V> Default for HashTree<V> {
    fn default() -> Self {
        Self { parts: BTreeMap::new() }
    }
}

impl<V> HashTree<V> {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    #[must_use]
    pub fn get(&self, key: &u64) -> Option<&V> {
        self.parts.get(&part_of(*key))?.get(key)
    }

    #[must_use]
    pub fn contains_key(&self, key: &u64) -> bool {
        self.get(key).is_some()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&u64, &V)> {
        self.parts.values().flat_map(|part| part.iter())
    }

    pub fn keys(&self) -> impl Iterator<Item = &u64> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

impl<V: Clone> HashTree<V> {
    pub fn insert(&mut self, key: u64, value: V) -> Option<V> {
        Arc::make_mut(self.parts.entry(part_of(key)).or_default()).insert(key, value)
    }

    pub fn remove(&mut self, key: &u64) -> Option<V> {
        let part = self.parts.get_mut(&part_of(*key)).filter(|part| part.contains_key(key))?;
        let value = Arc::make_mut(part).remove(key);
        if part.is_empty() {
            self.parts.remove(&part_of(*key));
        }
        value
    }
}

impl<V> Index<&u64> for HashTree<V> {
    type Output = V;

    fn index(&self, key: &u64) -> &V {
        self.get(key).expect("the map has the key")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_testing::Random;

    #[test]
    fn it_behaves_like_an_ordered_map_and_a_clone_keeps_its_entries() {
        let mut random = Random::new("it_behaves_like_an_ordered_map");
        let mut tree = HashTree::default();
        let mut map = BTreeMap::new();

        for value in 0..2000 {
            let earlier_tree = tree.clone();
            let earlier_map = map.clone();
            let key = (u64::from(random.below(4_u32)) << 62) + u64::from(random.below(3_u32));
            match random.below(2_u32) {
                0 => assert_eq!(tree.insert(key, value), map.insert(key, value)),
                _ => assert_eq!(tree.remove(&key), map.remove(&key)),
            }

            assert!(tree.iter().eq(&map) && earlier_tree.iter().eq(&earlier_map));
            assert_eq!((tree.get(&key), tree.is_empty()), (map.get(&key), map.is_empty()));
        }
    }
}
