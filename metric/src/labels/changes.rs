//! The labels in which a series differs from another.
//!
//! Senders write the series of a target together, so a series has most labels of the one before it.
//! Equal labels are skipped by comparing words, without parsing them. The commit log and the index
//! then work only on the one or two that differ.
//!
//! Always holds: applying the changes to the old labels, in order, gives the new ones.

use super::{Field, compare_names, equal_bytes_len, fields, read_varint, write_field};
use crate::limits::{LABEL_BLOCK_BYTES_MAX, LABEL_LITERAL_BYTES_MAX, LABELS_PER_SERIES_MAX};
use std::cmp::Ordering;

/// What happens at one position of a series' labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabelChange<'a> {
    /// The old label is left out.
    Remove,
    /// A label comes before the old one, or at the end.
    Insert { name: &'a [u8], value: &'a [u8] },
    /// The old label gets another value.
    Replace { value: &'a [u8] },
}

/// The changes that turn the canonical block `old`, which may be empty, into `new`. Each comes with
/// the number of labels that are kept between it and the change before.
#[inline]
pub fn changes<'a>(
    mut old: &[u8],
    mut new: &'a [u8],
) -> impl Iterator<Item = (usize, LabelChange<'a>)> {
    std::iter::from_fn(move || {
        let equal = equal_bytes_len(old, new);
        if equal == old.len() && equal == new.len() {
            return None;
        }

        let mut at = 0;
        let mut kept = 0;
        while let Some(end) = label_end(old, at).filter(|end| *end <= equal) {
            at = end;
            kept += 1;
        }

        old = &old[at..];
        new = &new[at..];

        let (before, Some(Field { name, value, bytes })) = (fields(old).next(), fields(new).next())
        else {
            old = &old[label_end(old, 0)?..];
            return Some((kept, LabelChange::Remove));
        };

        let order = before.map_or(Ordering::Greater, |before| compare_names(before.name, name));
        if order.is_le() {
            old = &old[before?.bytes.len()..];
        }
        if order.is_ge() {
            new = &new[bytes.len()..];
        }

        Some(match order {
            Ordering::Less => (kept, LabelChange::Remove),
            Ordering::Equal => (kept, LabelChange::Replace { value }),
            Ordering::Greater => (kept, LabelChange::Insert { name, value }),
        })
    })
}

/// The end of the label that begins at `at` in a canonical block; `None` at the end of the block.
#[inline]
fn label_end(block: &[u8], at: usize) -> Option<usize> {
    match *block.get(at + 1)? {
        len @ ..0x80 => Some(at + 2 + usize::from(len)),
        _ => {
            let mut rest = &block[at + 1..];
            let len = read_varint(&mut rest).ok()?;
            Some(block.len() - rest.len() + len as usize)
        }
    }
}

/// Applies changes to a canonical block. Only they are checked, since the rest is canonical.
#[derive(Debug)]
pub struct LabelEditor<'a> {
    /// The old labels that are yet to be kept or changed.
    old: &'a [u8],
    new: &'a mut Vec<u8>,
    /// The offset of the last label in `new`.
    last: usize,
    has_grown: bool,
}

impl<'a> LabelEditor<'a> {
    /// Begins to write the changed labels of `old` into `new`, which is cleared.
    #[inline]
    pub fn new(old: &'a [u8], new: &'a mut Vec<u8>) -> Self {
        new.clear();
        Self { old, new, last: 0, has_grown: false }
    }

    /// Keeps `kept` labels and applies `change`. `None` if there are not as many labels, or if the
    /// result would not be canonical.
    #[inline]
    pub fn apply(&mut self, kept: usize, change: LabelChange<'_>) -> Option<()> {
        let mut at = 0;
        for _ in 0..kept {
            (self.last, at) = (self.new.len() + at, label_end(self.old, at)?);
        }

        self.new.extend_from_slice(self.old.split_off(..at)?);
        let next = fields(self.old).next();

        let (name, value) = match change {
            LabelChange::Remove => return self.old.split_off(..next?.bytes.len()).map(drop),
            LabelChange::Replace { value } => {
                self.old.split_off(..next?.bytes.len())?;
                (next?.name, value)
            }
            LabelChange::Insert { name, value } => {
                let last = fields(&self.new[self.last..]).next().map_or(&[][..], |last| last.name);
                let is_ordered = compare_names(last, name).is_lt()
                    && next.is_none_or(|next| compare_names(name, next.name).is_lt());
                self.has_grown = true;
                is_ordered.then_some((name, value))?
            }
        };

        self.last = self.new.len();
        write_field(self.new, literal(name)?, literal(value)?);
        (self.new.len() <= LABEL_BLOCK_BYTES_MAX).then_some(())
    }

    /// Keeps the remaining labels. `None` if the result is empty or over a limit.
    #[inline]
    #[must_use]
    pub fn finish(self) -> Option<()> {
        self.new.extend_from_slice(self.old);
        // A label takes eight bytes or more.
        let may_be_many = self.has_grown && self.new.len() > 8 * LABELS_PER_SERIES_MAX;
        let are_many = may_be_many && fields(self.new).count() > LABELS_PER_SERIES_MAX;
        (!are_many && (1..=LABEL_BLOCK_BYTES_MAX).contains(&self.new.len())).then_some(())
    }
}

#[inline]
fn literal(bytes: &[u8]) -> Option<&[u8]> {
    // For short texts, the test for ASCII costs a fraction of that for UTF-8.
    let is_text = bytes.is_ascii() || str::from_utf8(bytes).is_ok();
    (is_text && (1..=LABEL_LITERAL_BYTES_MAX).contains(&bytes.len())).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labels::{Labels, is_canonical};
    use m3_testing::Random;

    const NAMES: [&str; 7] = ["__name__", "a", "ab", "b", "instance", "le", "é"];

    fn labels(random: &mut Random) -> Labels {
        let long = "x".repeat(300);
        let values = ["1", "1", "1", "12", "a value of more than sixteen bytes", &long];
        let mut pairs: Vec<_> = NAMES.iter().map(|name| (*name, random.of(&values))).collect();
        pairs.retain(|(name, _)| *name == "b" || random.below(4) > 0);
        Labels::from_pairs(pairs).unwrap()
    }

    #[test]
    fn the_changes_turn_one_series_into_the_next() {
        let mut random = Random::or_seed("the_changes_turn_one_series_into_the_next", 1);
        let mut old = Labels::default();
        let mut edited = Vec::new();

        for _ in 0..5_000 {
            let new = labels(&mut random);
            let mut editor = LabelEditor::new(old.as_bytes(), &mut edited);
            let mut count = 0;
            for (kept, change) in changes(old.as_bytes(), new.as_bytes()) {
                editor.apply(kept, change).unwrap();
                count += 1;
            }

            editor.finish().unwrap();
            assert_eq!(edited, new.as_bytes(), "{old:?} to {new:?}");
            assert_eq!(count, NAMES.iter().filter(|name| old.get(name) != new.get(name)).count());
            old = new;
        }
    }

    #[test]
    fn any_changes_are_rejected_or_give_canonical_labels() {
        let mut random = Random::or_seed("any_changes_are_rejected_or_give_canonical_labels", 1);
        let texts: [&[u8]; 8] = [b"", b"\xff", b"_", b"a", b"aa", b"b", b"le", b"z"];
        let mut edited = Vec::new();
        let mut accepted = 0;

        for _ in 0..20_000 {
            let old = labels(&mut random);
            let mut editor = LabelEditor::new(old.as_bytes(), &mut edited);
            let applied = (0..random.below(5)).try_for_each(|_| {
                let name = random.of(&texts);
                let value = random.of(&texts);
                let insert = LabelChange::Insert { name, value };
                let replace = LabelChange::Replace { value };
                let change = random.of(&[LabelChange::Remove, insert, replace]);
                editor.apply(random.below(3), change)
            });

            if applied.and_then(|()| editor.finish()).is_some() {
                assert!(is_canonical(&edited), "{old:?} became {edited:?}");
                accepted += 1;
            }
        }

        assert!(accepted > 5_000, "{accepted}");
    }

    #[test]
    fn labels_cannot_grow_over_their_limit() {
        let names: Vec<_> = (0..LABELS_PER_SERIES_MAX).map(|at| format!("b{at}")).collect();
        let old = Labels::from_pairs(names.iter().map(|name| (name.as_str(), "1"))).unwrap();
        let mut edited = Vec::new();
        let mut editor = LabelEditor::new(old.as_bytes(), &mut edited);
        editor.apply(0, LabelChange::Insert { name: b"a", value: b"1" }).unwrap();
        assert_eq!(editor.finish(), None);
    }
}
