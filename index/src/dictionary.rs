//! Every label name and every pair of name and value, with the lists of their series.
//!
//! Pairs are stored in one slab under dense numbers. A hash table finds a pair's number; it is
//! split into parts, so that growing one part is quick. A sender's next series differs from the
//! one before it in one or two labels, so only these are parsed and looked up.
//!
//! Always holds: a pair's number is in its name's [`Order`] exactly once. Every pair has at least
//! one series.

use crate::arena::{Arena, Text};
use crate::list::{List, Tails};
use crate::order::Order;
use crate::slab::Slab;
use crate::table_size::TableSize;
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use m3_metric::labels::{LabelChange, changes, read_label};
use std::cell::RefCell;
use std::hash::{BuildHasher, Hasher};

/// Parts of the table of pairs. With a hundred million pairs a part has 400 thousand, and grows
/// within a few milliseconds.
const TABLE_PARTS: usize = 256;

/// A label name.
pub(crate) struct Name {
    pub(crate) text: Text,
    /// The series that have this name.
    pub(crate) present: List,
    /// The numbers of the name-value pairs with this name. A search may sort them by value.
    pub(crate) order: RefCell<Order>,
}

/// A pair of label name and value.
pub(crate) struct Pair {
    pub(crate) value: Text,
    pub(crate) list: List,
    pub(crate) name: u32,
}

/// A pair in the table. The hash is stored with it, so that growing reads no text.
#[derive(Clone, Copy)]
struct Slot {
    hash: u32,
    pair: u32,
}

/// Names, pairs and their texts.
pub(crate) struct Dictionary {
    arena: Arena,
    pub(crate) names: Vec<Name>,
    name_table: HashTable<u32>,
    pairs: Slab<Pair>,
    table: Vec<HashTable<Slot>>,
    hasher: RandomState,
    /// The labels of the last inserted series, and the numbers of their pairs. The posting lists of
    /// these pairs and names are open: they include each further series until they are closed.
    last_labels: Vec<u8>,
    last_pairs: Vec<u32>,
    /// The total number of labels of all series.
    label_count: u64,
}

impl Default for Dictionary {
    fn default() -> Self {
        Self {
            arena: Arena::default(),
            names: Vec::new(),
            name_table: HashTable::new(),
            pairs: Slab::default(),
            table: (0..TABLE_PARTS).map(|_| HashTable::new()).collect(),
            hasher: RandomState::default(),
            last_labels: Vec::new(),
            last_pairs: Vec::new(),
            label_count: 0,
        }
    }
}

impl Dictionary {
    /// Adds the next series to the postings lists of its labels, which are encoded in `canonical`.
    pub(crate) fn insert(&mut self, tails: &mut Tails, canonical: &[u8]) {
        let ordinal = tails.ordinals().end;
        let mut previous = std::mem::take(&mut self.last_labels);
        let mut at = 0;
        for (kept, change) in changes(&previous, canonical) {
            at += kept;
            match change {
                LabelChange::Remove => {
                    let pair = self.pairs.at_mut(self.last_pairs.remove(at));
                    tails.close(&mut pair.list);
                    tails.close(&mut self.names[pair.name as usize].present);
                    continue;
                }
                LabelChange::Insert { name, value } => {
                    let name = self.find_name(name).unwrap_or_else(|| self.new_name(name, ordinal));
                    tails.open(&mut self.names[name as usize].present);
                    let pair = self.pair_of(name, value, ordinal);
                    self.last_pairs.insert(at, pair);
                }
                LabelChange::Replace { value } => {
                    let replaced = self.pairs.at_mut(self.last_pairs[at]);
                    tails.close(&mut replaced.list);
                    let name = replaced.name;
                    self.last_pairs[at] = self.pair_of(name, value, ordinal);
                }
            }
            tails.open(&mut self.pairs.at_mut(self.last_pairs[at]).list);
            at += 1;
        }
        tails.advance();
        self.label_count += self.last_pairs.len() as u64;

        canonical.clone_into(&mut previous);
        self.last_labels = previous;
    }

    fn new_name(&mut self, text: &[u8], ordinal: u32) -> u32 {
        let number = u32::try_from(self.names.len()).expect("fewer names than ordinals");
        let text = self.arena.push(text);
        self.names.push(Name { text, present: List::before(ordinal), order: RefCell::default() });
        let arena = &self.arena;
        let names = &self.names;
        let hasher = &self.hasher;
        let hash = |&n: &u32| hasher.hash_one(arena.bytes(names[n as usize].text));
        self.name_table.insert_unique(hash(&number), number, hash);
        number
    }

    /// The number that identifies the label pair (`name`, `value`). An unknown pair is added first,
    /// with a postings list that begins at the series `ordinal`.
    fn pair_of(&mut self, name: u32, value: &[u8], ordinal: u32) -> u32 {
        let (part, hash) = self.hash(name, value);
        let found = self.table[part].find(spread(hash), |slot| {
            slot.hash == hash && is_pair(&self.arena, self.pairs.at(slot.pair), name, value)
        });
        if let Some(slot) = found {
            return slot.pair;
        }

        let value = self.arena.push(value);
        let pair = self.pairs.push(Pair { value, list: List::before(ordinal), name });
        self.table[part].insert_unique(spread(hash), Slot { hash, pair }, |s| spread(s.hash));
        self.names[name as usize].order.get_mut().push(pair);
        pair
    }

    pub(crate) fn find_name(&self, text: &[u8]) -> Option<u32> {
        let hash = self.hasher.hash_one(text);
        let is = |&n: &u32| self.arena.bytes(self.names[n as usize].text) == text;
        self.name_table.find(hash, is).copied()
    }

    pub(crate) fn find_pair(&self, name: u32, value: &[u8]) -> Option<&Pair> {
        let (part, hash) = self.hash(name, value);
        let slot = self.table[part].find(spread(hash), |slot| {
            slot.hash == hash && is_pair(&self.arena, self.pairs.at(slot.pair), name, value)
        })?;
        Some(self.pairs.at(slot.pair))
    }

    pub(crate) const fn pair_count(&self) -> u32 {
        self.pairs.len()
    }

    pub(crate) fn pair(&self, number: u32) -> &Pair {
        self.pairs.at(number)
    }

    /// The value of pair `number`.
    #[inline]
    pub(crate) fn value(&self, number: u32) -> &[u8] {
        self.arena.bytes(self.pairs.at(number).value)
    }

    pub(crate) fn bytes(&self, text: Text) -> &[u8] {
        self.arena.bytes(text)
    }

    pub(crate) fn str(&self, text: Text) -> &str {
        self.arena.str(text)
    }

    /// The index of the hash table that holds the pair of label `name` and `value`, and the pair's
    /// hash.
    #[inline]
    #[allow(clippy::cast_possible_truncation, reason = "the low half and the top byte are meant")]
    fn hash(&self, name: u32, value: &[u8]) -> (usize, u32) {
        let mut hasher = self.hasher.build_hasher();
        hasher.write_u32(name);
        hasher.write(value);
        let hash = hasher.finish();
        ((hash >> 56) as usize % TABLE_PARTS, hash as u32)
    }

    /// The numbers of labels, names and values in a block file's index of all `series`, to estimate
    /// the memory for building that index.
    pub(crate) fn table_size(&self, series: u64) -> TableSize {
        TableSize {
            rows: series,
            labels: self.label_count,
            names: self.names.len() as u64,
            values: self.pairs.len().into(),
            text_bytes: self.arena.text_bytes(),
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let orders: usize = self.names.iter().map(|n| n.order.borrow().memory_bytes()).sum();
        let table: usize = self.table.iter().map(HashTable::allocation_size).sum();
        self.arena.memory_bytes()
            + self.pairs.memory_bytes()
            + table
            + self.table.capacity() * size_of::<HashTable<Slot>>()
            + self.names.capacity() * size_of::<Name>()
            + self.name_table.allocation_size()
            + orders
    }
}

fn is_pair(arena: &Arena, pair: &Pair, name: u32, value: &[u8]) -> bool {
    pair.name == name && arena.bytes(pair.value) == value
}

/// Spreads the 32 stored bits over the hash, because the table takes positions from its low bits
/// and tags from its top seven.
#[inline]
fn spread(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Splits the first label off `rest`, and returns its name and value. `rest` must be canonical
/// label bytes, so they are not validated.
#[inline]
pub(crate) fn next_label<'a>(rest: &mut &'a [u8]) -> (&'a [u8], &'a [u8]) {
    short_label(rest)
        .unwrap_or_else(|| read_label(rest).expect("an inserted series' block is canonical"))
}

/// Like [`next_label`], for a label whose lengths take one byte each, as nearly all do.
#[inline]
fn short_label<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let &[0x0a, label_len, 0x0a, name_len, ref tail @ ..] = *rest else { return None };
    if label_len >= 0x80 || name_len >= 0x80 {
        return None;
    }

    let (name, tail) = tail.split_at_checked(usize::from(name_len))?;
    let &[0x12, value_len, ref tail @ ..] = tail else { return None };
    if value_len >= 0x80 || usize::from(label_len) != name.len() + usize::from(value_len) + 4 {
        return None;
    }

    let (value, tail) = tail.split_at_checked(usize::from(value_len))?;
    *rest = tail;
    Some((name, value))
}
