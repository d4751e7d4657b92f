//! The series of one namespace that clients have sent, with a value for each.
//!
//! Every entry remembers its successor: the next sample belongs to it if its label bytes have the
//! successor's length and fingerprint. Otherwise the fingerprint is looked up in a hash table.

use hashbrown::HashTable;
use m3_metric::Fingerprint;
use m3_shard::table::fetch_places;

/// Entries at which a router forgets everything and starts over. An entry takes 32 bytes and some
/// more in the table, a tenth of what a core holds for a series.
const ENTRIES_MAX: usize = 16 << 20;
/// No entry.
pub(in crate::write) const NONE: u32 = u32::MAX;

struct Entry<T> {
    fingerprint: Fingerprint,
    /// 0 if the fingerprint is one of [`m3_metric::Relabeled`], or of bytes in another format.
    labels_len: u32,
    next: u32,
    value: T,
}

const _: () =
    assert!(size_of::<Entry<u64>>() == 32, "a core runs through all of them every scrape");

impl<T> Entry<T> {
    #[inline(always)]
    fn is_of(&self, fingerprint: Fingerprint, labels_len: u32) -> bool {
        self.fingerprint.is(fingerprint) && self.labels_len == labels_len
    }
}

/// The series that clients have sent, with a `T` for each.
pub(in crate::write) struct KnownSeries<T> {
    entries: Vec<Entry<T>>,
    by_hash: HashTable<u32>,
}

impl<T> Default for KnownSeries<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), by_hash: HashTable::new() }
    }
}

impl<T> KnownSeries<T> {
    pub(in crate::write) const fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the router has to start over before it adds more.
    pub(in crate::write) const fn is_full(&self) -> bool {
        self.entries.len() >= ENTRIES_MAX
    }

    /// The value of entry `at`; `None` if there is no such entry.
    #[inline(always)]
    pub(in crate::write) fn get(&self, at: u32) -> Option<&T> {
        self.entries.get(at as usize).map(|entry| &entry.value)
    }

    /// The value of entry `at`, if that entry still belongs to these label bytes.
    pub(in crate::write) fn get_if(
        &self,
        at: u32,
        fingerprint: Fingerprint,
        labels_len: u32,
    ) -> Option<&T> {
        let entry = self.entries.get(at as usize)?;
        entry.is_of(fingerprint, labels_len).then_some(&entry.value)
    }

    /// The value of entry `at`, which must exist.
    #[inline(always)]
    pub(in crate::write) fn value_mut(&mut self, at: u32) -> &mut T {
        &mut self.entries[at as usize].value
    }

    /// The entry of the series that follows the one of entry `previous`, if it is known.
    #[inline(always)]
    pub(in crate::write) fn follow(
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

    /// Prepares for series that are likely to be new.
    pub(in crate::write) fn fetch(&self, all: impl Iterator<Item = Fingerprint> + Clone) {
        fetch_places(&self.by_hash, all.map(Fingerprint::hash));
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

    /// Adds an entry as the successor of entry `previous`.
    pub(in crate::write) fn add(
        &mut self,
        previous: u32,
        fingerprint: Fingerprint,
        labels_len: u32,
        value: T,
    ) -> u32 {
        let at = u32::try_from(self.entries.len()).expect("entries are bounded");
        self.entries.push(Entry { fingerprint, labels_len, next: NONE, value });
        let entries = &self.entries;
        let hash = |at: &u32| entries[*at as usize].fingerprint.hash();
        self.by_hash.insert_unique(fingerprint.hash(), at, hash);
        self.remember(previous, at);
        at
    }
}
