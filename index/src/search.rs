//! Finds the series that match a set of matchers.
//!
//! Labels that can be looked up come first, the shortest list before longer ones. If the result
//! becomes empty, the search ends before it scans any values. Scans come next; they skip values
//! whose series are all excluded already. Negative matchers come last.
//!
//! Always holds: only the first list of a search is copied.

mod gather;
mod scans;

pub(crate) use gather::{SeriesFilter, Union, UnionBuilder};
pub(crate) use scans::Scans;

use crate::Index;
use crate::dictionary::Name;
use crate::matchers::{Condition, Matchers};
use crate::pattern::{Candidates, Pattern, fits_all};
use crate::postings::Postings;
use m3_metric::go_regex::Budget;
use roaring::RoaringBitmap;
use scans::ScanKey;
use std::ops::Range;
use std::sync::Arc;

/// From this many values of a name on, a scan first checks whether a value's series are still of
/// interest. With fewer values, preparing the check costs more than it saves.
const SCAN_FILTER_MIN: usize = 1024;

/// A group of matchers with its label name.
struct Step<'a> {
    number: u32,
    name: &'a Name,
    condition: &'a Condition,
    budget: &'a Budget,
    /// See [`crate::matchers::Group::text`].
    text: Option<&'a Arc<str>>,
    /// Which of the group's patterns is searched, if they are searched one by one.
    pattern: usize,
}

/// The series that still match; `None` means all.
#[derive(Default)]
struct Remaining(Option<RoaringBitmap>);

impl Index {
    /// The series that match, ascending.
    #[must_use]
    pub fn search(&self, matchers: &Matchers) -> Postings {
        self.search_steps(matchers).unwrap_or_default()
    }

    /// Returns `None` if it finds early that no series matches.
    fn search_steps(&self, matchers: &Matchers) -> Option<Postings> {
        let steps = self.steps(matchers)?;
        let mut found = Vec::new();
        let mut scans = Vec::new();

        for step in &steps {
            match step.condition {
                Condition::Present { all, none } => match all.first().map(Pattern::reach) {
                    None => found.push(self.present(step.name)),
                    Some(Candidates::Literals(_)) => {
                        found.push(self.matching(step, all, none, None).finish());
                    }
                    Some(Candidates::Prefixes { .. }) => scans.insert(0, (step, all, none)),
                    Some(Candidates::Scan) => scans.push((step, all, none)),
                },
                Condition::Never | Condition::Absent | Condition::Optional { .. } => {}
            }
        }

        found.sort_by_cached_key(Union::len);
        let mut left = Remaining::default();
        for found in found {
            left.and(found)?;
        }

        for (step, all, none) in scans {
            let among = left.among(step.name, self.ordinals());
            let found = self.matching(step, all, none, among.as_ref()).finish();
            left.and(found)?;
        }

        for step in &steps {
            self.exclude(step, &mut left)?;
        }
        Some(left.finish(self.ordinals()))
    }

    /// The steps for names that exist; `None` if a required name does not exist.
    fn steps<'a>(&'a self, matchers: &'a Matchers) -> Option<Vec<Step<'a>>> {
        let Matchers { groups, budget, .. } = matchers;
        let mut steps = Vec::with_capacity(groups.len());
        for group in groups {
            match (&group.condition, self.dictionary.find_name(group.name.as_bytes())) {
                (Condition::Never, _) | (Condition::Present { .. }, None) => return None,
                (condition, Some(number)) => {
                    let name = &self.dictionary.names[number as usize];
                    steps.push(Step {
                        number,
                        name,
                        condition,
                        budget,
                        text: group.text.as_ref(),
                        pattern: 0,
                    });
                }
                (Condition::Absent | Condition::Optional { .. }, None) => {}
            }
        }

        Some(steps)
    }

    /// Removes the series that `step` excludes.
    fn exclude(&self, step: &Step<'_>, left: &mut Remaining) -> Option<()> {
        match step.condition {
            Condition::Never => None,
            Condition::Absent => left.and_not(self.present(step.name), self.ordinals()),
            Condition::Present { all, none } if all.is_empty() => {
                self.exclude_any(step, none, left)
            }
            Condition::Present { .. } => Some(()),
            Condition::Optional { all, none } if all.is_empty() => {
                self.exclude_any(step, none, left)
            }
            Condition::Optional { all, none } => {
                let among = left.among(step.name, self.ordinals());
                let fits = self.matching(step, all, none, among.as_ref()).finish();
                left.and_not_but(self.present(step.name), fits, self.ordinals())
            }
        }
    }

    /// Removes the series whose value matches any of `patterns`.
    fn exclude_any(
        &self,
        step: &Step<'_>,
        patterns: &[Pattern],
        left: &mut Remaining,
    ) -> Option<()> {
        for (at, pattern) in patterns.iter().enumerate() {
            let among = match pattern.reach() {
                Candidates::Literals(_) => None,
                Candidates::Prefixes { .. } | Candidates::Scan => {
                    left.among(step.name, self.ordinals())
                }
            };
            let one = std::slice::from_ref(pattern);
            let found =
                self.matching(&Step { pattern: at, ..*step }, one, &[], among.as_ref()).finish();
            left.and_not(found, self.ordinals())?;
        }
        Some(())
    }

    /// The series that have `name`.
    fn present(&self, name: &Name) -> Union<'_> {
        let mut gather = UnionBuilder::new(self.ordinals());
        gather.add(self.tails.parts(name.present));
        gather.finish()
    }

    /// The series whose value for the step's name matches all of `all` (not empty) and none of
    /// `none`. Series outside of `among` may be left out.
    fn matching(
        &self,
        step: &Step<'_>,
        all: &[Pattern],
        none: &[Pattern],
        among: Option<&SeriesFilter<'_>>,
    ) -> UnionBuilder<'_> {
        let dictionary = &self.dictionary;
        let mut gather = UnionBuilder::new(self.ordinals());
        if step.budget.check().is_err() {
            return gather;
        }

        let (first, others) = all.split_first().expect("a search for values has a pattern");
        let fits = |value: &[u8]| fits_all(others, none, value, step.budget);
        let is_single = others.is_empty() && none.is_empty();
        let reach = first.reach();
        let mut tested = 0;
        if let (Candidates::Scan, Some(text)) = (&reach, step.text) {
            tested = self.scans.borrow_mut().scan(
                ScanKey { matchers: Arc::clone(text), number: step.pattern },
                step.name.order.borrow().pairs(),
                step.budget,
                |number, budget| fits_all(all, none, dictionary.value(number), budget),
                |number| gather.add(self.tails.parts(dictionary.pair(number).list)),
            );
        }

        let mut scan = |number: u32, first_fits: bool| {
            let pair = dictionary.pair(number);
            if let Some(among) = among
                && self.tails.single_run(pair.list).is_some_and(|run| !among.meets_run(&run))
            {
                return;
            }
            if !(first_fits && is_single) {
                let value = dictionary.bytes(pair.value);
                if !(first_fits || first.is_match(value, step.budget) == Ok(true)) || !fits(value) {
                    return;
                }
            }
            gather.add(self.tails.parts(pair.list));
        };
        match reach {
            Candidates::Literals(literals) => {
                for literal in literals {
                    if let Some(pair) = dictionary.find_pair(step.number, literal)
                        && fits(literal)
                    {
                        gather.add(self.tails.parts(pair.list));
                    }
                }
            }
            Candidates::Prefixes { prefixes, enough } => {
                let text = |number| dictionary.value(number);
                step.name.order.borrow_mut().sort_some(text);
                let order = step.name.order.borrow();
                for prefix in prefixes {
                    order.with_prefix(prefix, text, |number| scan(number, enough));
                }
            }
            Candidates::Scan => {
                step.name.order.borrow().pairs()[tested..]
                    .iter()
                    .for_each(|&number| scan(number, false));
            }
        }
        gather
    }
}

impl Remaining {
    fn and(&mut self, found: Union<'_>) -> Option<()> {
        self.0 = Some(match self.0.take() {
            None => found.into_owned(),
            Some(left) => found.and(&left),
        });
        self.alive()
    }

    fn and_not(&mut self, found: Union<'_>, ordinals: Range<u32>) -> Option<()> {
        found.take_from(self.0.get_or_insert_with(|| Postings::range(ordinals).0));
        self.alive()
    }

    /// Removes what is in `found` but not in `fits`.
    fn and_not_but(
        &mut self,
        found: Union<'_>,
        fits: Union<'_>,
        ordinals: Range<u32>,
    ) -> Option<()> {
        let left = self.0.get_or_insert_with(|| Postings::range(ordinals).0);
        let kept = fits.and(left);
        found.take_from(left);
        *left |= kept;
        self.alive()
    }

    fn alive(&self) -> Option<()> {
        self.0.as_ref().is_none_or(|left| !left.is_empty()).then_some(())
    }

    /// The set for checking whether a value's series are still of interest, if that pays off for a
    /// scan of `name`.
    fn among(&self, name: &Name, ordinals: Range<u32>) -> Option<SeriesFilter<'_>> {
        let values = name.order.borrow().pairs().len();
        let left = self.0.as_ref()?;
        (values >= SCAN_FILTER_MIN && left.len() < ordinals.len() as u64)
            .then(|| SeriesFilter::new(left, ordinals))
    }

    fn finish(self, ordinals: Range<u32>) -> Postings {
        self.0.map_or_else(|| Postings::range(ordinals), Postings)
    }
}
