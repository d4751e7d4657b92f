//! A bounded cache of values that are computed from names.
//!
//! There are two generations. Entries in use move to the young one. When that reaches half of the
//! memory, it becomes the old one, and the previous old one is dropped. So names in use stay
//! cached, whatever else is sent.
//!
//! A sender lists its series in the same order each time. So a name is first compared with the
//! successor of the previous one, which is adjacent in memory, and is looked up only on a miss.

use foldhash::quality::RandomState;
use hashbrown::HashTable;
use std::hash::BuildHasher;

/// Bytes that an entry takes beside its name and its value's own memory, about.
const ENTRY_BYTES: usize = 96;

/// Values by name.
pub struct Memo<V> {
    hasher: RandomState,
    young: Generation<V>,
    old: Generation<V>,
    /// The young entry that is expected next.
    next: usize,
    bytes_max: usize,
}

/// Entries in the order in which they came.
struct Generation<V> {
    /// Indexes into `known`.
    table: HashTable<usize>,
    known: Vec<MemoEntry<V>>,
    names: Vec<u8>,
    /// The memory that the values own.
    owned: usize,
}

struct MemoEntry<V> {
    hash: u64,
    /// The end of the name in `names`. It starts where the previous one ends.
    name_end: usize,
    /// `None` after it went to the young generation.
    value: Option<V>,
    owned: usize,
}

impl<V> Default for Generation<V> {
    fn default() -> Self {
        Self { table: HashTable::new(), known: Vec::new(), names: Vec::new(), owned: 0 }
    }
}

impl<V> Generation<V> {
    fn name(&self, at: usize) -> &[u8] {
        let begin = at.checked_sub(1).map_or(0, |before| self.known[before].name_end);
        &self.names[begin..self.known[at].name_end]
    }

    fn find(&self, hash: u64, name: &[u8]) -> Option<usize> {
        let is_it = |at: &usize| self.known[*at].hash == hash && self.name(*at) == name;
        self.table.find(hash, is_it).copied()
    }

    fn add(&mut self, hash: u64, name: &[u8], value: V, owned: usize) -> usize {
        let at = self.known.len();
        self.names.extend_from_slice(name);
        self.known.push(MemoEntry { hash, name_end: self.names.len(), value: Some(value), owned });
        self.table.insert_unique(hash, at, |at| self.known[*at].hash);
        self.owned = self.owned.saturating_add(owned);
        at
    }

    const fn bytes(&self) -> usize {
        let entries = self.known.len().saturating_mul(ENTRY_BYTES);
        entries.saturating_add(self.names.len()).saturating_add(self.owned)
    }
}

impl<V> std::fmt::Debug for Memo<V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Memo").field("names", &self.len()).finish_non_exhaustive()
    }
}

impl<V> Memo<V> {
    /// Remembers as many names as fit in `bytes_max`.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            hasher: RandomState::default(),
            young: Generation::default(),
            old: Generation::default(),
            next: 0,
            bytes_max,
        }
    }

    /// The number of names that are remembered.
    #[must_use]
    pub fn len(&self) -> usize {
        self.young.known.len().saturating_add(self.old.table.len())
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Forgets everything.
    pub fn clear(&mut self) {
        (self.young, self.old, self.next) = Default::default();
    }

    /// The value of the name that is expected next, if `text` begins with it, and the rest of
    /// `text`. Costs one comparison.
    pub fn follow<'a>(&mut self, text: &'a [u8]) -> Option<(&V, &'a [u8])> {
        let at = (self.next < self.young.known.len()).then_some(self.next)?;
        let rest = text.strip_prefix(self.young.name(at))?;
        self.next = at.saturating_add(1);
        Some((self.young.known[at].value.as_ref()?, rest))
    }

    /// The value of `name`. `make` computes it if the name is new, and returns how many bytes of
    /// memory the value owns; its error is passed on and not remembered.
    ///
    /// # Panics
    /// Never: a young entry has its value.
    pub fn get<E>(
        &mut self,
        name: &[u8],
        make: impl FnOnce() -> Result<(V, usize), E>,
    ) -> Result<&V, E> {
        let is_next = self.next < self.young.known.len() && self.young.name(self.next) == name;
        let at = if is_next { self.next } else { self.search(name, make)? };
        self.next = at.saturating_add(1);
        Ok(self.young.known[at].value.as_ref().expect("a young entry has its value"))
    }

    /// The index of `name` among the young entries, computing its value if necessary.
    fn search<E>(
        &mut self,
        name: &[u8],
        make: impl FnOnce() -> Result<(V, usize), E>,
    ) -> Result<usize, E> {
        let hash = self.hasher.hash_one(name);
        if let Some(at) = self.young.find(hash, name) {
            return Ok(at);
        }

        let old = self.old.find(hash, name).map(|at| &mut self.old.known[at]);
        let kept = old.and_then(|known| Some((known.value.take()?, known.owned)));
        let (value, owned) = kept.map_or_else(make, Ok)?;
        if self.young.bytes() > self.bytes_max / 2 {
            self.old = std::mem::take(&mut self.young);
        }
        Ok(self.young.add(hash, name, value, owned))
    }
}

#[cfg(test)]
mod tests {
    use super::Memo;

    #[test]
    fn a_name_in_use_is_computed_once_despite_churn() {
        let mut memo = Memo::new(100_000);
        let mut made = 0;
        for number in 0..100_000_u32 {
            let name = number.to_string();
            let value = memo.get::<()>(name.as_bytes(), || Ok((number, 0)));
            assert_eq!(value, Ok(&number));
            let used = memo.get::<()>(b"in use", || {
                made += 1;
                Ok((7, 0))
            });
            assert_eq!(used, Ok(&7));
            assert!(memo.len() < 2000, "{} names", memo.len());
        }

        assert_eq!(made, 1);
        assert_eq!(memo.get(b"bad", || Err("why")), Err("why"));
        assert_eq!(memo.get::<()>(b"bad", || Ok((1, 0))), Ok(&1));
    }

    #[test]
    fn names_in_the_same_order_are_followed() {
        let mut memo = Memo::new(100_000);
        for (name, value) in [("a ", 1), ("ab ", 2), ("c ", 3)] {
            memo.get::<()>(name.as_bytes(), || Ok((value, 0))).unwrap();
        }
        assert_eq!(memo.follow(b"a 1"), None);
        assert_eq!(memo.get::<()>(b"a ", || panic!("it is known")), Ok(&1));
        assert_eq!(memo.follow(b"ab 7"), Some((&2, b"7".as_slice())));
        assert_eq!(memo.follow(b"b 7"), None);
        assert_eq!(memo.follow(b"c "), Some((&3, b"".as_slice())));
    }
}
