//! The series of one namespace that senders have named, and what a router knows of each.
//!
//! Every entry remembers its successor: the next sample belongs to it if its label bytes have the
//! successor's length and fingerprint. Otherwise the fingerprint is looked up in a hash table.

use hashbrown::HashTable;
use m3_metric::Fingerprint;

/// Entries at which a router forgets everything and starts over. An entry takes 32 bytes and some
/// more in the table, a tenth of what a core holds for a series.
const ENTRIES_MAX: usize = 16 << 20;
/// No entry.
pub(crate) const NONE: u32 = u32::MAX;

struct Entry<T> {
    fingerprint: Fingerprint,
    /// 0 if the fingerprint is one of [`m3_metric::Relabeled`], or of bytes in another format.
    labels_len: u32,
    next: u32,
    what: T,
}

const _: () =
    assert!(size_of::<Entry<u64>>() == 32, "a core runs through all of them every scrape");

impl<T> Entry<T> {
    #[inline(always)]
    fn is_of(&self, fingerprint: Fingerprint, labels_len: u32) -> bool {
        self.fingerprint == fingerprint && self.labels_len == labels_len
    }
}

/// The series that senders have named, with a `T` for each.
pub(crate) struct Known<T> {
    entries: Vec<Entry<T>>,
    by_hash: HashTable<u32>,
}

impl<T> Default for Known<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), by_hash: HashTable::new() }
    }
}

impl<T> Known<T> {
    pub(crate) const fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether everything is to be forgotten before more is added.
    pub(crate) const fn is_full(&self) -> bool {
        self.entries.len() >= ENTRIES_MAX
    }

    /// What is known of all series, in the order of their entries.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.entries.iter_mut().map(|entry| &mut entry.what)
    }

    /// What is known of the series of entry `at`; `None` if there is no such entry.
    #[inline(always)]
    pub(crate) fn get(&self, at: u32) -> Option<&T> {
        self.entries.get(at as usize).map(|entry| &entry.what)
    }

    /// The same, if the entry is still that of these label bytes.
    pub(crate) fn get_mut(
        &mut self,
        at: u32,
        fingerprint: Fingerprint,
        labels_len: u32,
    ) -> Option<&mut T> {
        let entry = self.entries.get_mut(at as usize)?;
        entry.is_of(fingerprint, labels_len).then_some(&mut entry.what)
    }

    /// The entry of the series that follows the one of entry `previous`, if it is known.
    #[inline(always)]
    pub(crate) fn follow(
        &mut self,
        previous: u32,
        fingerprint: Fingerprint,
        len: u32,
    ) -> Option<u32> {
        let next = self.entries.get(previous as usize).map_or(NONE, |entry| entry.next);
        if let Some(guess) = self.entries.get(next as usize)
            && guess.is_of(fingerprint, len)
        {
            return Some(next);
        }
        let at = self.find(fingerprint, len)?;
        self.remember(previous, at);
        Some(at)
    }

    #[cold]
    fn find(&self, fingerprint: Fingerprint, len: u32) -> Option<u32> {
        let same = |at: &u32| self.entries[*at as usize].is_of(fingerprint, len);
        self.by_hash.find(fingerprint.hash(), same).copied()
    }

    fn remember(&mut self, previous: u32, next: u32) {
        if let Some(entry) = self.entries.get_mut(previous as usize) {
            entry.next = next;
        }
    }

    /// As [`Self::follow`], but adds an entry with what `new` returns if there is none.
    #[inline(always)]
    pub(crate) fn follow_or_add<E>(
        &mut self,
        previous: u32,
        fingerprint: Fingerprint,
        labels_len: u32,
        new: impl FnOnce() -> Result<T, E>,
    ) -> Result<u32, E> {
        match self.follow(previous, fingerprint, labels_len) {
            Some(at) => Ok(at),
            None => {
                let at = self.add(fingerprint, labels_len, new()?);
                self.remember(previous, at);
                Ok(at)
            }
        }
    }

    #[cold]
    fn add(&mut self, fingerprint: Fingerprint, labels_len: u32, what: T) -> u32 {
        let at = u32::try_from(self.entries.len()).expect("entries are bounded");
        self.entries.push(Entry { fingerprint, labels_len, next: NONE, what });
        let entries = &self.entries;
        let hash = |at: &u32| entries[*at as usize].fingerprint.hash();
        self.by_hash.insert_unique(fingerprint.hash(), at, hash);
        at
    }
}
