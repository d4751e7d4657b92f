//! The outcomes of the series that one core has evaluated, by fingerprint.
//!
//! A batch with one new series needs the rewritten labels of all. Keeping those would take ten
//! times the memory, so an outcome refers to an *edit*: the changes from the labels that were sent.
//! Most series have the same edit as many others.
//!
//! Dropped series reach no store, so no limit or eviction bounds them. Instead all outcomes are
//! forgotten when many of them were not used for a [`PERIOD`]. While their memory is full, no more
//! are kept: scrapes repeat in a cycle, so replacing old ones would make every lookup fail.

use super::Replica;
use crate::write::known::KnownSeries;
use hashbrown::hash_map::Entry;
use hashbrown::{HashMap, HashSet};
use m3_io::time::Monotonic;
use m3_metric::labels::{LabelChange, LabelEditor, changes, is_delta};
use m3_metric::{Fingerprint, Labels};
use std::hash::Hash;
use std::rc::Rc;
use std::time::Duration;
use twox_hash::XxHash64;

/// Longer than the interval of any scrape.
const PERIOD: Duration = Duration::from_secs(600);
/// So few outcomes are kept even if they are not used.
const UNUSED_KEPT: usize = 50_000;
/// The memory of an entry and of a hash of stored labels, with the room that tables keep free.
const ENTRY_BYTES: usize = 56;
const HASH_BYTES: usize = 32;
/// The memory of a replica, an edit or a change, beside its texts.
const INTERNED_BYTES: usize = 96;

/// In place of an edit.
const UNCHANGED: u32 = u32::MAX;
const DROPPED: u32 = u32::MAX - 1;
pub(super) const NO_REPLICA: u16 = u16::MAX;

/// What happens to a series. Its numbers are valid until the [`Outcomes`] start over.
#[derive(Clone, Copy)]
pub(super) struct Outcome {
    edit: u32,
    pub(super) replica: u16,
    /// The last period in which it was used.
    period: u8,
    /// Whether the label bytes are canonical as they are sent. The edit applies to canonical ones.
    is_canonical: bool,
}

impl Outcome {
    pub(super) const fn is_dropped(self) -> bool {
        self.edit == DROPPED
    }
}

/// A [`LabelChange`] after `kept` labels. Only an insertion has a name, and a removal has no value.
#[derive(PartialEq, Eq, Hash)]
struct Change {
    kept: usize,
    name: Box<[u8]>,
    value: Box<[u8]>,
}

/// Distinct values, by number.
struct Interned<T> {
    all: Vec<Rc<T>>,
    numbers: HashMap<Rc<T>, usize>,
}

impl<T> Default for Interned<T> {
    fn default() -> Self {
        Self { all: Vec::new(), numbers: HashMap::default() }
    }
}

impl<T: Eq + Hash> Interned<T> {
    /// The number of `value`, and whether it is new.
    fn add(&mut self, value: T) -> (usize, bool) {
        if let Some(number) = self.numbers.get(&value) {
            return (*number, false);
        }
        let number = self.all.len();
        let value = Rc::new(value);
        self.numbers.insert(Rc::clone(&value), number);
        self.all.push(value);
        (number, true)
    }
}

#[derive(Default)]
pub(super) struct Outcomes {
    known: KnownSeries<Outcome>,
    edits: Interned<Vec<Change>>,
    replicas: Interned<Replica>,
    /// By the hash of stored labels, the hash of the first series that got them.
    first_sent: HashMap<u64, u64>,
    /// The hashes of the other series that got them.
    merged: HashSet<u64>,
    interned_bytes: usize,
    /// How often all was forgotten.
    pub(super) starts: u64,
    period: u8,
    period_begun: Option<Monotonic>,
    /// The number of entries that were used in this period.
    used: usize,
    is_full: bool,
}

impl Outcomes {
    pub(super) fn bytes(&self) -> usize {
        let hashes = self.first_sent.len() + self.merged.len();
        self.known.len() * ENTRY_BYTES + hashes * HASH_BYTES + self.interned_bytes
    }

    /// Makes room to intern an outcome. Returns whether there is room for an entry too.
    pub(super) fn make_room(&mut self, bytes_max: usize) -> bool {
        let has_replicas_max = self.replicas.all.len() == usize::from(NO_REPLICA);
        if self.interned_bytes >= bytes_max / 2 || has_replicas_max {
            self.start_over();
        }

        let is_full = self.bytes() >= bytes_max || self.known.is_full();
        if is_full && !std::mem::replace(&mut self.is_full, true) {
            tracing::warn!(
                series = self.known.len(),
                "the memory for the results of relabeling and HA pairs is full, so further series \
                 are evaluated at every write; raise the memory limit, or send fewer series"
            );
        }
        !is_full
    }

    /// At the end of a period, starts over if half of the entries were not used in it, or a tenth
    /// while others lack room.
    pub(super) fn forget_if_unused(&mut self, now: Monotonic) {
        if now.since(*self.period_begun.get_or_insert(now)) < PERIOD {
            return;
        }

        debug_assert!(self.used <= self.known.len(), "an entry counts as used once in a period");
        let most =
            if self.is_full { self.used + self.used / 9 } else { UNUSED_KEPT.max(2 * self.used) };
        if self.known.len() > most {
            self.start_over();
        }

        self.period = self.period.wrapping_add(1);
        self.period_begun = Some(now);
        self.used = 0;
    }

    fn start_over(&mut self) {
        *self = Self { starts: self.starts + 1, ..Self::default() };
    }

    /// The outcome of a known series, whose entry then replaces `entry`, that of the series before.
    #[inline(always)]
    pub(super) fn follow(&mut self, entry: &mut u32, print: Fingerprint) -> Option<Outcome> {
        *entry = self.known.follow(*entry, print, 0)?;
        let outcome = self.known.value_mut(*entry);
        if outcome.period != self.period {
            outcome.period = self.period;
            self.used += 1;
        }
        Some(*outcome)
    }

    /// Adds an entry, which follows `entry` and replaces it.
    pub(super) fn add(&mut self, entry: &mut u32, print: Fingerprint, outcome: Outcome) {
        debug_assert_eq!(outcome.period, self.period, "a new entry counts for the present period");
        *entry = self.known.add(*entry, print, 0, outcome);
        self.used += 1;
    }

    /// The outcome of the series with the label `bytes`, which parse as `sent`.
    pub(super) fn intern(
        &mut self,
        (bytes, sent): (&[u8], &Labels),
        stored: Option<&Labels>,
        replica: Option<Replica>,
    ) -> Outcome {
        let edit = match stored {
            None => DROPPED,
            Some(stored) if stored == sent => UNCHANGED,
            Some(stored) => self.intern_edit(sent, stored),
        };

        let replica = replica.map_or(NO_REPLICA, |replica| {
            let bytes = INTERNED_BYTES + replica.pair.as_bytes().len() + replica.name.len();
            let (number, is_new) = self.replicas.add(replica);
            debug_assert!(number < usize::from(NO_REPLICA), "no replica has the number for none");
            self.interned_bytes += if is_new { bytes } else { 0 };
            u16::try_from(number).expect("room was made")
        });
        Outcome { edit, replica, period: self.period, is_canonical: bytes == sent.as_bytes() }
    }

    fn intern_edit(&mut self, sent: &Labels, stored: &Labels) -> u32 {
        let mut bytes = INTERNED_BYTES;
        let owned = |(kept, change)| {
            let (name, value): (&[u8], &[u8]) = match change {
                LabelChange::Remove => (&[], &[]),
                LabelChange::Replace { value } => (&[], value),
                LabelChange::Insert { name, value } => (name, value),
            };
            bytes += INTERNED_BYTES + name.len() + value.len();
            Change { kept, name: name.into(), value: value.into() }
        };
        let edit = changes(sent.as_bytes(), stored.as_bytes()).map(owned).collect();
        let (number, is_new) = self.edits.add(edit);
        self.interned_bytes += if is_new { bytes } else { 0 };
        u32::try_from(number).expect("the memory of edits is bounded")
    }

    pub(super) fn replica(&self, number: u16) -> &Rc<Replica> {
        &self.replicas.all[usize::from(number)]
    }

    /// Writes the stored labels of the series with the label `bytes` to `block`. Returns false if
    /// it is dropped or unchanged.
    pub(super) fn edit(&self, outcome: Outcome, bytes: &[u8], block: &mut Vec<u8>) -> bool {
        let Some(edit) = self.edits.all.get(outcome.edit as usize) else { return false };
        let parsed = (!outcome.is_canonical).then(|| Labels::parse(bytes).ok()).flatten();
        let mut editor = LabelEditor::new(parsed.as_ref().map_or(bytes, Labels::as_bytes), block);
        let applied = edit.iter().try_for_each(|Change { kept, name, value }| {
            let change = match (name.is_empty(), value.is_empty()) {
                (_, true) => LabelChange::Remove,
                (true, false) => LabelChange::Replace { value },
                (false, false) => LabelChange::Insert { name, value },
            };
            editor.apply(*kept, change)
        });
        applied.and_then(|()| editor.finish()).expect("the edit was made from these labels");
        true
    }

    /// Records that `sent` is stored as `stored`. Returns whether another series of the same
    /// `replica` is too, once.
    pub(super) fn is_new_merge(&mut self, sent: &Labels, stored: &Labels, replica: &str) -> bool {
        // Merged deltas add up.
        if is_delta(stored.as_bytes()) {
            return false;
        }

        let seed = XxHash64::oneshot(0, replica.as_bytes());
        let hash = |labels: &Labels| XxHash64::oneshot(seed, labels.as_bytes());
        let sent = hash(sent);
        match self.first_sent.entry(hash(stored)) {
            Entry::Occupied(first) => *first.get() != sent && self.merged.insert(sent),
            Entry::Vacant(free) => {
                free.insert(sent);
                false
            }
        }
    }
}
