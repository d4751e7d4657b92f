//! A small cache that drops its least recently used entry.

/// A lookup compares all keys.
const ENTRIES_MAX: usize = 128;

/// The most recently used entry is the last.
#[derive(Debug)]
pub(crate) struct Recent<K, V>(Vec<(K, V)>);

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K: PartialEq, V> Recent<K, V> {
    pub(crate) fn take(&mut self, key: &K) -> Option<V> {
        let at = self.0.iter().rposition(|(known, _)| known == key)?;
        Some(self.0.remove(at).1)
    }

    /// Adds a key that is new or was taken.
    pub(crate) fn put(&mut self, key: K, value: V) {
        if self.0.len() == ENTRIES_MAX {
            self.0.remove(0);
        }
        self.0.push((key, value));
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }
}
