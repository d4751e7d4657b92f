//! Finds the rows that match.
//!
//! The metric name comes first, since it excludes most groups. Each other label gets the set of its
//! value numbers that fit. Then the columns of the remaining groups are compared with these sets,
//! 64 rows at a time. The set for a derived column is translated to the column that it follows
//! from.
//!
//! Always holds: a pattern that must be tried on every value is tried only on those of the
//! remaining groups, if they are far fewer.

use super::LabelTable;
use super::layout::{Column, Group, Map, MetricRows, Values};
use super::numbers::Numbers;
use super::packed::Packed;
use crate::matchers::{Condition, Matchers};
use crate::pattern::{Candidates, Pattern, fits_all};
use crate::postings::Postings;
use m3_metric::go_regex::Budget;
use roaring::RoaringBitmap;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, PoisonError};

/// Fewer values are scanned about as fast as their matches are looked up.
const REMEMBERED_VALUES_MIN: u32 = if cfg!(test) { 2 } else { 128 };

/// A set of value numbers, and the only one in it if there is just one.
struct ValueSet {
    numbers: Numbers,
    only: Option<u32>,
    /// Whether it is known to have every number but 0.
    has_all_values: bool,
}

/// The condition on one label.
struct Step {
    name: u32,
    fits: ValueSet,
    /// The condition translated to the source of each map, and how many rows were read without that
    /// translation.
    derived: HashMap<u32, (u32, Option<ValueSet>)>,
}

/// The rows of a group that match.
#[derive(Clone, Debug)]
enum GroupMatch {
    None,
    All,
    /// One bit per row, and the range of the words outside of which all are zero.
    Some {
        words: Box<[u64]>,
        used: Range<usize>,
    },
}

impl ValueSet {
    fn new(numbers: Numbers) -> Self {
        Self { only: numbers.only(), numbers, has_all_values: false }
    }
}

impl LabelTable {
    /// The rows that match, ascending.
    #[must_use]
    pub fn search(&self, matchers: &Matchers) -> Postings {
        self.search_steps(matchers).unwrap_or_default()
    }

    /// Returns `None` if it finds early that no row matches.
    fn search_steps(&self, matchers: &Matchers) -> Option<Postings> {
        let mut conditions = Vec::with_capacity(matchers.groups.len());
        let mut metrics = None;
        let budget = &matchers.budget;
        for group in &matchers.groups {
            match (&group.condition, self.name(&group.name)) {
                (Condition::Never, _) | (Condition::Present { .. }, None) => return None,
                (Condition::Absent | Condition::Optional { .. }, None) => {}
                (condition, Some(name)) if Some(name) == self.layout.metric => {
                    metrics = Some(self.fitting(name, condition, budget));
                }
                (condition, Some(name)) => conditions.push((name, condition, group.text.as_ref())),
            }
        }

        if conditions.is_empty() && metrics.is_none() {
            return Some(Postings::range(0..self.layout.rows));
        }

        let fits =
            |part: &&MetricRows| metrics.as_ref().is_none_or(|fits| fits.contains(part.metric));
        let parts = || self.layout.parts.iter().filter(fits);
        let groups = &self.layout.groups;
        let mut remains = vec![false; groups.len()];
        parts().for_each(|part| remains[part.group as usize] = true);

        let remaining =
            || groups.iter().zip(&remains).filter(|(_, is)| **is).map(|(group, _)| group);
        let rows: u64 = remaining().map(|group| u64::from(group.rows)).sum();

        let step = |(name, condition, text): (u32, &Condition, Option<&Arc<str>>)| {
            let count = self.layout.names[name as usize].texts.count;
            let is_remembered = count >= REMEMBERED_VALUES_MIN && rows >= u64::from(count / 2);
            let numbers = if let Some(text) = text.filter(|_| is_remembered) {
                self.remembered(text, budget, || self.fitting(name, condition, budget))
            } else if must_scan(condition) && rows < u64::from(count) {
                self.fitting_in(name, condition, remaining(), budget)
            } else {
                self.fitting(name, condition, budget)
            };

            let has_all_values = matches!(parts_of(condition), ([], [], false));
            Step {
                name,
                fits: ValueSet { has_all_values, ..ValueSet::new(numbers) },
                derived: HashMap::new(),
            }
        };
        let mut steps: Vec<Step> = conditions.into_iter().map(step).collect();

        // Metrics that share a group share its result.
        let mut known = vec![None; groups.len()];
        let mut result = Rows::default();
        for part in parts() {
            let group = &groups[part.group as usize];
            let found =
                known[part.group as usize].get_or_insert_with(|| self.matching(group, &mut steps));
            result.add(part.start, group.rows, found);
        }

        Some(result.finish())
    }

    /// The result of `scan` for the matchers with this `text`, which it gave earlier if possible.
    fn remembered(
        &self,
        text: &Arc<str>,
        budget: &Budget,
        scan: impl FnOnce() -> Numbers,
    ) -> Numbers {
        let mut scans = self.scans.lock().unwrap_or_else(PoisonError::into_inner);
        let numbers = scans.take(text).unwrap_or_else(scan);
        if budget.check().is_ok() {
            scans.put(Arc::clone(text), numbers.clone());
        }
        numbers
    }

    /// The index of a label name.
    pub(super) fn name(&self, name: &str) -> Option<u32> {
        let names = &self.layout.names;
        let text = |at: &super::layout::Name| &self.bytes[at.text.clone()];
        let place = names.binary_search_by(|other| text(other).cmp(name.as_bytes())).ok()?;
        u32::try_from(place).ok()
    }

    /// The value numbers of `name` that fit `condition`.
    pub(super) fn fitting(&self, name: u32, condition: &Condition, budget: &Budget) -> Numbers {
        let count = self.layout.names[name as usize].texts.count;
        let (all, none, absent) = parts_of(condition);
        let mut fits = Numbers::new(count);

        if let Some((first, others)) = all.split_first() {
            self.each_match(name, first, budget, |number, value| {
                if fits_all(others, none, value, budget) {
                    fits.insert(number);
                }
            });
        } else if !matches!(condition, Condition::Never | Condition::Absent) {
            fits = Numbers::all(count);
            for pattern in none {
                self.each_match(name, pattern, budget, |number, _| fits.remove(number));
            }
        }

        if absent {
            fits.insert(0);
        } else {
            fits.remove(0);
        }
        fits
    }

    /// Like `fitting`, but only numbers that are in one of `groups`.
    fn fitting_in<'a>(
        &self,
        name: u32,
        condition: &Condition,
        groups: impl Iterator<Item = &'a Group>,
        budget: &Budget,
    ) -> Numbers {
        let texts = &self.layout.names[name as usize].texts;
        let (all, none, absent) = parts_of(condition);
        let mut seen = Numbers::new(texts.count);
        let mut fits = Numbers::new(texts.count);
        let mut value = Vec::new();

        let mut check = |number: u32| {
            if number == 0 || !seen.insert(number) {
                return;
            }
            value.clear();
            let is_there = texts.append(&self.bytes, number, &mut value).is_some();
            if is_there && fits_all(all, none, &value, budget) {
                fits.insert(number);
            }
        };

        for group in groups {
            match self.column(group, name) {
                None => {}
                Some(Column { values: Values::Same(number), .. }) => check(*number),
                Some(column) => {
                    (0..group.rows).for_each(|row| check(self.number(column, row)));
                }
            }
        }

        if absent {
            fits.insert(0);
        }
        fits
    }

    /// Calls `each` with the values of `name` that match `pattern`.
    fn each_match(
        &self,
        name: u32,
        pattern: &Pattern,
        budget: &Budget,
        mut each: impl FnMut(u32, &[u8]),
    ) {
        if budget.check().is_err() {
            return;
        }

        let texts = &self.layout.names[name as usize].texts;
        let bytes = &self.bytes;

        match pattern.reach() {
            Candidates::Literals(literals) => {
                for literal in literals {
                    if let Some(number) = texts.find(bytes, literal) {
                        each(number, literal);
                    }
                }
            }
            Candidates::Prefixes { prefixes, enough } => {
                for prefix in prefixes {
                    texts.with_prefix(bytes, prefix, |number, value| {
                        if enough || pattern.is_match(value, budget) == Ok(true) {
                            each(number, value);
                        }
                    });
                }
            }
            Candidates::Scan => texts.each(bytes, |number, value| {
                if pattern.is_match(value, budget) == Ok(true) {
                    each(number, value);
                }
            }),
        }
    }

    /// The rows of `group` that fit all steps.
    fn matching(&self, group: &Group, steps: &mut [Step]) -> GroupMatch {
        let mut scans = Vec::new();
        for step in steps {
            match self.column(group, step.name) {
                None if step.fits.numbers.contains(0) => {}
                None => return GroupMatch::None,
                Some(&Column { values: Values::Same(number), .. }) => {
                    if !step.fits.numbers.contains(number) {
                        return GroupMatch::None;
                    }
                }
                Some(column) if self.fits_wholly(column, &step.fits) => {}
                Some(column) => scans.push((column, step)),
            }
        }

        if scans.is_empty() {
            return GroupMatch::All;
        }

        let mut words: Box<[u64]> = all_rows(group.rows).collect();
        // Columns with runs come first, since the scans then skip the rows that they exclude.
        scans.retain(|(column, step)| !self.keep_runs(&mut words, group, column, &step.fits));

        for (column, step) in scans {
            let Values::Derived { map, source } = column.values else {
                self.keep(&mut words, column, &step.fits);
                continue;
            };

            let Map { source: name, numbers, .. } = &self.layout.maps[map as usize];
            let count = self.layout.names[*name as usize].texts.count;
            let (read, fits) = step.derived.entry(map).or_default();
            *read = read.saturating_add(group.rows);

            if fits.is_none() && *read >= count {
                let mut from = Numbers::new(count);
                for number in 0..=count {
                    if step.fits.numbers.contains(numbers.get(&self.bytes, number as usize)) {
                        from.insert(number);
                    }
                }
                *fits = Some(ValueSet::new(from));
            }

            let source = &self.layout.columns[source as usize];
            match fits {
                Some(fits) => self.keep(&mut words, source, fits),
                None => keep_each(&mut words, |row| {
                    step.fits.numbers.contains(self.number(column, row))
                }),
            }
        }

        let Some(first) = words.iter().position(|&word| word != 0) else { return GroupMatch::None };
        let last = words.iter().rposition(|&word| word != 0).unwrap_or(first);
        GroupMatch::Some { words, used: first..last + 1 }
    }

    /// Whether the directory shows that every row of `column` fits, as it does for `name!=""` if
    /// all rows have the label.
    fn fits_wholly(&self, column: &Column, fits: &ValueSet) -> bool {
        fits.has_all_values
            && match column.values {
                Values::Near { base, .. } => base > 0,
                Values::Listed { count, at } => {
                    self.listed(column.name, count, at).0.get(&self.bytes, 0) > 0
                }
                Values::Same(_) | Values::Derived { .. } => false,
            }
    }

    /// Keeps the rows of `words` whose number in `column` fits; false if the column has no runs.
    fn keep_runs(
        &self,
        words: &mut [u64],
        group: &Group,
        column: &Column,
        fits: &ValueSet,
    ) -> bool {
        let Some(ends) = self.run_ends(group, column) else { return false };
        // The rows from `unfit` up to `start` do not fit.
        let mut unfit = 0;
        let mut start = 0;
        for &end in ends {
            if fits.numbers.contains(self.number(column, start)) {
                clear(words, unfit, start);
                unfit = end;
            }
            start = end;
        }

        clear(words, unfit, start);
        true
    }

    /// Keeps the rows of `words` whose number in `column`, which is not derived, fits.
    fn keep(&self, words: &mut [u64], column: &Column, fits: &ValueSet) {
        match column.values {
            Values::Near { base, width, at } => {
                let codes = Packed { at, width: u32::from(width) };
                match fits.only {
                    Some(only) if only < base => words.fill(0),
                    Some(only) => self.keep_codes(words, codes, |code| code == only - base),
                    None => self.keep_codes(words, codes, |code| {
                        fits.numbers.contains(base.saturating_add(code))
                    }),
                }
            }
            Values::Listed { count, at } => {
                let (list, places) = self.listed(column.name, count, at);
                let mut fitting = Numbers::new(count);
                for place in 0..count {
                    if fits.numbers.contains(list.get(&self.bytes, place as usize)) {
                        fitting.insert(place);
                    }
                }
                self.keep_codes(words, places, |place| fitting.contains(place));
            }
            Values::Same(_) | Values::Derived { .. } => {
                keep_each(words, |row| fits.numbers.contains(self.number(column, row)));
            }
        }
    }

    /// Keeps the rows of `words` whose number in `codes` passes `test`.
    #[inline]
    fn keep_codes(&self, words: &mut [u64], codes: Packed, test: impl Fn(u32) -> bool) {
        for (place, word) in words.iter_mut().enumerate().filter(|(_, word)| **word != 0) {
            *word &= codes.test_64(&self.bytes, place * 64, &test);
        }
    }
}

/// Whether a search for `condition` must try every value.
fn must_scan(condition: &Condition) -> bool {
    let is_scan = |pattern: &Pattern| !matches!(pattern.reach(), Candidates::Literals(_));
    let (all, none, _) = parts_of(condition);
    all.first().map_or_else(|| none.iter().any(is_scan), is_scan)
}

/// The patterns that a value must match, those that it must not, and whether it may be absent.
fn parts_of(condition: &Condition) -> (&[Pattern], &[Pattern], bool) {
    match condition {
        Condition::Never => (&[], &[], false),
        Condition::Absent => (&[], &[], true),
        Condition::Present { all, none } => (all, none, false),
        Condition::Optional { all, none } => (all, none, true),
    }
}

/// One bit for each of `count` rows.
fn all_rows(count: u32) -> impl ExactSizeIterator<Item = u64> {
    (0..count.div_ceil(64)).map(move |word| match count - 64 * word {
        left @ 0..64 => (1 << left) - 1,
        _ => u64::MAX,
    })
}

/// Removes the rows from `start` up to `end`.
fn clear(words: &mut [u64], start: u32, end: u32) {
    if start == end {
        return;
    }

    let first = start as usize / 64;
    let last = (end - 1) as usize / 64;
    let from_start = u64::MAX << (start % 64);
    let up_to_end = u64::MAX >> (63 - (end - 1) % 64);
    if first == last {
        words[first] &= !(from_start & up_to_end);
    } else {
        words[first] &= !from_start;
        words[first + 1..last].fill(0);
        words[last] &= !up_to_end;
    }
}

/// Keeps the rows of `words` that pass `test`.
fn keep_each(words: &mut [u64], test: impl Fn(u32) -> bool) {
    for (word, start) in words.iter_mut().zip((0..).step_by(64)) {
        let mut left = *word;
        while left != 0 {
            let bit = left.trailing_zeros();
            left &= left - 1;
            if !test(start + bit) {
                *word &= !(1 << bit);
            }
        }
    }
}

/// The result under construction: one bit per row, from the first row that matches on.
#[derive(Default)]
struct Rows {
    /// A multiple of 64.
    start: u32,
    words: Vec<u64>,
}

impl Rows {
    /// Adds the rows of a group, which begin at `start`. Groups come in ascending order.
    fn add(&mut self, start: u32, count: u32, found: &GroupMatch) {
        match found {
            GroupMatch::None => {}
            GroupMatch::All => self.add_words(start, all_rows(count)),
            GroupMatch::Some { words, used } => {
                let skipped = u32::try_from(64 * used.start).expect("a table's rows are bounded");
                self.add_words(start + skipped, words[used.clone()].iter().copied());
            }
        }
    }

    fn add_words(&mut self, start: u32, words: impl ExactSizeIterator<Item = u64>) {
        if self.words.is_empty() {
            self.start = start / 64 * 64;
        }

        let shift = start % 64;
        let first = (start - self.start) as usize / 64;
        self.words.resize(self.words.len().max(first + words.len() + 1), 0);
        for (place, word) in (first..).zip(words) {
            self.words[place] |= word << shift;
            // The bits that the first shift pushed out.
            self.words[place + 1] |= word.unbounded_shr(64 - shift);
        }
    }

    fn finish(self) -> Postings {
        let bytes: Vec<[u8; 8]> = self.words.into_iter().map(u64::to_le_bytes).collect();
        Postings(RoaringBitmap::from_lsb0_bytes(self.start, bytes.as_flattened()))
    }
}
