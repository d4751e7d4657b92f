//! The compiled matchers of one selector.
//!
//! Matchers are kept in two forms: one by one, to test given labels; and grouped by label name for
//! a search, since several matchers of one name (`{a=~"x.*",a!="xy"}`) need only one pass over its
//! values.
//!
//! Always holds: an absent label has the empty value.

use crate::IndexError;
use crate::dictionary::next_label;
use crate::pattern::{PATTERN_BYTES_MAX, Pattern, plain_literals};
use crate::recent::Recent;
use m3_metric::go_regex::{Budget, RegexError, TooExpensive, compile_cost};
use m3_metric::limits::{PATTERN_COMPILED_BYTES_MAX, PATTERNS_COST_MAX};
use m3_metric::{MatchOp, Matcher};
use std::sync::Arc;

/// Most matchers of one selector.
pub const MATCHERS_MAX: usize = 256;
/// The work of any search: about 50 ms.
const SEARCH_WORK: u64 = 50_000_000;
/// Enough for an ordinary pattern on a value of each series.
const SEARCH_WORK_PER_SERIES: u64 = 250;
/// Larger patterns are compiled for each search, since they would take too much memory.
const CACHED_COST_MAX: u64 = 1_000;
/// The longest pattern that is cached, and the longest matchers whose matches are remembered.
const CACHED_BYTES_MAX: usize = 1 << 10;

/// The regular expressions that a core has compiled recently.
#[derive(Default)]
pub struct PatternCache(Recent<String, Pattern>);

impl PatternCache {
    /// As [`Matchers::compile`].
    pub fn compile(&mut self, matchers: &[Matcher]) -> Result<Matchers, IndexError> {
        Matchers::compile_with(matchers, |matcher| {
            let text = &matcher.value;
            // A list of values is read faster than it is copied twice.
            let is_list = !text.contains(['*', '+', '?', '[', '{', '.']);
            if is_list || text.len() > CACHED_BYTES_MAX || compile_cost(text) > CACHED_COST_MAX {
                return compile_regex(matcher);
            }

            let pattern = self.0.take(text).map_or_else(|| compile_regex(matcher), Ok)?;
            self.0.put(text.clone(), pattern.clone());
            Ok(pattern)
        })
    }
}

/// The work that a search among `series` series may do at once, for [`Matchers::search_within`].
#[must_use]
pub const fn search_work_max(series: u64) -> u64 {
    SEARCH_WORK + series * SEARCH_WORK_PER_SERIES
}

/// The values of which a series needs one to match, if that is known without compiling `matcher`.
/// `None` also if a series without the label matches.
#[must_use]
pub fn required_values(matcher: &Matcher) -> Option<Vec<Box<[u8]>>> {
    let values = match matcher.op {
        MatchOp::Equal => vec![matcher.value.as_bytes().into()],
        MatchOp::Regex => plain_literals(&matcher.value)?,
        MatchOp::NotEqual | MatchOp::NotRegex => return None,
    };
    values.iter().all(|value| !value.is_empty()).then_some(values)
}

/// The matchers of one selector. A series matches if it satisfies all of them.
#[derive(Clone, Debug)]
pub struct Matchers {
    /// In order of names.
    each: Vec<Compiled>,
    pub(crate) groups: Vec<Group>,
    /// That of searches. It is unlimited except during [`Self::search_within`].
    pub(crate) budget: Budget,
}

#[derive(Clone, Debug)]
struct Compiled {
    name: Box<str>,
    pattern: Pattern,
    negated: bool,
}

impl Compiled {
    const fn is_scan(&self) -> bool {
        matches!(self.pattern, Pattern::Globs(_) | Pattern::Regex(_))
    }
}

/// The combined condition of one label's matchers. Patterns apply to non-empty values.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) name: Box<str>,
    pub(crate) condition: Condition,
    /// Identifies the matchers, if the values that they match are worth remembering.
    pub(crate) text: Option<Arc<str>>,
}

#[derive(Clone, Debug)]
pub(crate) enum Condition {
    /// No series matches.
    Never,
    /// The label must be absent.
    Absent,
    /// The label must exist, and its value must match every one of `all` (first the one whose
    /// values are cheapest to find) and none of `none`.
    Present { all: Vec<Pattern>, none: Vec<Pattern> },
    /// Like `Present`, or the label must be absent. At least one of the two is not empty.
    Optional { all: Vec<Pattern>, none: Vec<Pattern> },
}

impl Matchers {
    /// Compiles `matchers`. An empty list matches every series.
    ///
    /// # Errors
    /// A regular expression that is invalid or too large; too many matchers.
    pub fn compile(matchers: &[Matcher]) -> Result<Self, IndexError> {
        Self::compile_with(matchers, compile_regex)
    }

    fn compile_with(
        matchers: &[Matcher],
        mut regex: impl FnMut(&Matcher) -> Result<Pattern, IndexError>,
    ) -> Result<Self, IndexError> {
        if matchers.len() > MATCHERS_MAX {
            let count = matchers.len();
            return Err(IndexError::TooManyMatchers { count, max: MATCHERS_MAX });
        }

        let cost = m3_metric::go_regex::compile_cost_of_all(matchers);
        if cost > PATTERNS_COST_MAX {
            return Err(IndexError::PatternsTooLarge { cost, max: PATTERNS_COST_MAX });
        }

        let mut each: Vec<Compiled> = matchers
            .iter()
            .map(|matcher| compile(matcher, &mut regex))
            .collect::<Result<_, _>>()?;
        each.sort_by(|a, b| a.name.cmp(&b.name));

        let mut compiled = Self::of_sorted(each);
        for group in &mut compiled.groups {
            if compiled.each.iter().any(|one| one.is_scan() && one.name == group.name) {
                group.text = text_of(matchers, &group.name);
            }
        }
        Ok(compiled)
    }

    /// Compiles each of several selectors.
    pub fn compile_all(
        selectors: impl IntoIterator<Item = impl AsRef<[Matcher]>>,
    ) -> Result<Vec<Self>, IndexError> {
        selectors.into_iter().map(|matchers| Self::compile(matchers.as_ref())).collect()
    }

    fn of_sorted(each: Vec<Compiled>) -> Self {
        let groups = each.chunk_by(|a, b| a.name == b.name).filter_map(group).collect();
        Self { each, groups, budget: Budget::unlimited() }
    }

    /// Runs a search for these matchers, and discards its result if it needs more than `work`.
    pub fn search_within<T>(
        &self,
        work: u64,
        search: impl FnOnce(&Self) -> T,
    ) -> Result<T, TooExpensive> {
        self.budget.set(work);
        let found = search(self);
        let outcome = self.budget.check();
        self.budget.set(u64::MAX);
        outcome.map(|()| found)
    }

    /// Only the matchers that are looked up. They match a superset of the series, cheaply.
    #[must_use]
    pub fn without_scans(&self) -> Self {
        Self::of_sorted(self.each.iter().filter(|one| !one.is_scan()).cloned().collect())
    }

    /// Fails if some labels could make matching expensive.
    pub fn check_always_cheap(&self, budget: &Budget) -> Result<(), TooExpensive> {
        self.each.iter().try_for_each(|one| one.pattern.check_always_cheap(budget))
    }

    /// [`Self::matches_within`] without a limit.
    #[must_use]
    pub fn matches(&self, canonical_labels: &[u8]) -> bool {
        self.matches_within(canonical_labels, &Budget::unlimited()) == Ok(true)
    }

    /// Whether a series with these labels matches. The block must be canonical.
    pub fn matches_within(
        &self,
        canonical_labels: &[u8],
        budget: &Budget,
    ) -> Result<bool, TooExpensive> {
        let mut rest = canonical_labels;
        let mut label: (&[u8], &[u8]) = (&[], &[]);
        for matcher in &self.each {
            let name = matcher.name.as_bytes();
            // Both are sorted by name, so one pass over the labels is enough.
            while label.0 < name && !rest.is_empty() {
                label = next_label(&mut rest);
            }
            let value = if label.0 == name { label.1 } else { &[] };
            if matcher.pattern.is_match(value, budget)? == matcher.negated {
                return Ok(false);
            }
        }

        Ok(true)
    }
}

fn compile(
    matcher: &Matcher,
    regex: impl FnOnce(&Matcher) -> Result<Pattern, IndexError>,
) -> Result<Compiled, IndexError> {
    let negated = matches!(matcher.op, MatchOp::NotEqual | MatchOp::NotRegex);
    let pattern = match matcher.op {
        MatchOp::Equal | MatchOp::NotEqual => Pattern::literal(&matcher.value),
        MatchOp::Regex | MatchOp::NotRegex => regex(matcher)?,
    };
    Ok(Compiled { name: matcher.name.as_str().into(), pattern, negated })
}

/// See [`Group::text`].
fn text_of(matchers: &[Matcher], name: &str) -> Option<Arc<str>> {
    let own = || matchers.iter().filter(|matcher| matcher.name == name);
    let bytes: usize = own().map(|matcher| name.len() + matcher.value.len()).sum();
    let text = |matcher: &Matcher| format!("{name:?}{}{:?}", matcher.op.symbol(), matcher.value);
    (bytes <= CACHED_BYTES_MAX).then(|| String::from_iter(own().map(text)).into())
}

fn compile_regex(matcher: &Matcher) -> Result<Pattern, IndexError> {
    let label = || matcher.name.clone();
    if matcher.value.len() > PATTERN_BYTES_MAX {
        let bytes = matcher.value.len();
        return Err(IndexError::PatternTooLong { label: label(), bytes, max: PATTERN_BYTES_MAX });
    }

    Pattern::regex(&matcher.value).map_err(|error| match error {
        RegexError::TooLarge => IndexError::PatternTooLarge {
            label: label(),
            pattern: matcher.value.clone(),
            max: PATTERN_COMPILED_BYTES_MAX,
        },
        other => IndexError::PatternInvalid {
            label: label(),
            pattern: matcher.value.clone(),
            reason: other.to_string(),
        },
    })
}

/// Combines the matchers of one name; `None` if they require nothing.
fn group(matchers: &[Compiled]) -> Option<Group> {
    let budget = Budget::unlimited();
    let absent_fits = matchers.iter().all(|m| m.pattern.is_match(b"", &budget) != Ok(m.negated));
    let mut all = Vec::new();
    let mut none = Vec::new();
    let mut present_fits = true;

    for Compiled { pattern, negated, .. } in matchers {
        let only_empty = matches!(pattern, Pattern::Literal(literal) if literal.is_empty());
        match (pattern, negated) {
            (Pattern::Any | Pattern::NonEmpty, true) => present_fits = false,
            (_, false) if only_empty => present_fits = false,
            (Pattern::Any | Pattern::NonEmpty, false) => {}
            (_, true) if only_empty => {}
            (_, false) => all.push(pattern.clone()),
            (_, true) => none.push(pattern.clone()),
        }
    }

    all.sort_by_cached_key(Pattern::rank);
    let condition = match (present_fits, absent_fits) {
        (false, false) => Condition::Never,
        (false, true) => Condition::Absent,
        (true, false) => Condition::Present { all, none },
        (true, true) if all.is_empty() && none.is_empty() => return None,
        (true, true) => Condition::Optional { all, none },
    };
    Some(Group { name: matchers[0].name.clone(), condition, text: None })
}

#[cfg(test)]
mod tests;
