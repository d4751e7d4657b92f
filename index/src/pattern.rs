//! Compiles a matcher's value into the cheapest form that can test it.
//!
//! Most regular expressions in dashboards are a literal, a list of literals, or literals with `.*`
//! between them. These are recognized in the syntax tree here and never become an automaton:
//! literals are looked up, [`Glob`]s are compared and searched for.
//!
//! Always holds: a pattern must match the whole value, and `.` matches a newline.

mod glob;
mod literals;

pub(crate) use glob::Glob;
pub(crate) use literals::plain as plain_literals;

use m3_metric::go_regex::{self, Anchor, Budget, Captures, Regex, RegexError, TooExpensive};
use memchr::memmem::Finder;
use regex_syntax::hir::{Hir, HirKind};

/// Most bytes of one regular expression.
pub const PATTERN_BYTES_MAX: usize = m3_metric::limits::QUERY_BYTES_MAX;
/// Most literals of a regular expression that are looked up one by one.
pub const LITERAL_SET_MAX: usize = 16_384;
/// Most bytes of these literals together.
pub const LITERAL_SET_BYTES_MAX: usize = 1 << 20;
/// Most alternatives that are tried one by one instead of as an automaton.
const GLOBS_MAX: usize = 16;
/// The work of testing a value, however short it is.
const TEST_WORK: usize = 10;
/// Bytes that a search for a text reads for one unit of work.
const BYTES_PER_WORK: usize = 4;

/// A compiled test of a label value.
#[derive(Clone, Debug)]
pub(crate) enum Pattern {
    /// Any value: `.*`.
    Any,
    /// Any value that is not empty: `.+`.
    NonEmpty,
    /// This value.
    Literal(Box<[u8]>),
    /// One of these, sorted.
    Set(Box<[Box<[u8]>]>),
    /// A value that matches one of these.
    Globs(Box<[Glob]>),
    /// A value that the automaton accepts.
    Regex(Box<Automaton>),
}

/// A regular expression that has no simpler form.
#[derive(Clone, Debug)]
pub(crate) struct Automaton {
    /// The prefix of every match.
    prefix: Box<[u8]>,
    /// A text that every match contains. It is searched first, at a fifth of the cost of the
    /// automaton.
    required: Option<Finder<'static>>,
    regex: Regex,
}

impl Pattern {
    pub(crate) fn literal(value: &str) -> Self {
        Self::Literal(value.as_bytes().into())
    }

    /// Compiles a regular expression in Go's syntax, anchored at both ends.
    pub(crate) fn regex(pattern: &str) -> Result<Self, RegexError> {
        if let Some(set) = literals::plain(pattern) {
            return Ok(Self::of_set(set));
        }
        let tree = go_regex::parse(pattern, Anchor::Whole, Captures::Drop)?;
        let hir = literals::without_anchors(&tree);
        match Self::simple(&hir) {
            Some(simple) => Ok(simple),
            None => Automaton::compile(&hir, tree).map(|a| Self::Regex(Box::new(a))),
        }
    }

    fn of_set(mut set: Vec<Box<[u8]>>) -> Self {
        if set.len() == 1 { Self::Literal(set.remove(0)) } else { Self::Set(set.into()) }
    }

    fn simple(hir: &Hir) -> Option<Self> {
        if let Some(set) = literals::set(hir) {
            return Some(Self::of_set(set));
        }

        let branches = match hir.kind() {
            HirKind::Alternation(branches) if branches.len() <= GLOBS_MAX => branches.as_slice(),
            _ => std::slice::from_ref(hir),
        };
        let globs: Vec<Glob> = branches.iter().map(Glob::of).collect::<Option<_>>()?;
        if globs.iter().any(Glob::is_any) {
            return Some(Self::Any);
        }

        match globs.as_slice() {
            [one] if one.is_non_empty() => Some(Self::NonEmpty),
            _ => Some(Self::Globs(globs.into())),
        }
    }

    #[inline]
    pub(crate) fn is_match(&self, value: &[u8], budget: &Budget) -> Result<bool, TooExpensive> {
        let searches = if let Self::Globs(globs) = self { globs.len() } else { 1 };
        budget.spend(searches * (TEST_WORK + value.len() / BYTES_PER_WORK))?;
        Ok(match self {
            Self::Any => true,
            Self::NonEmpty => !value.is_empty(),
            Self::Literal(literal) => **literal == *value,
            Self::Set(set) => set.binary_search_by(|literal| (**literal).cmp(value)).is_ok(),
            Self::Globs(globs) => globs.iter().any(|glob| glob.is_match(value)),
            Self::Regex(automaton) => automaton.is_match(value, budget)?,
        })
    }

    /// Fails if some values could make matching expensive.
    pub(crate) fn check_always_cheap(&self, budget: &Budget) -> Result<(), TooExpensive> {
        match self {
            Self::Regex(automaton) => automaton.regex.check_always_cheap(budget),
            _ => Ok(()),
        }
    }

    /// Which values may match: those in a list, those with one of some prefixes, or any.
    pub(crate) fn reach(&self) -> Candidates<'_> {
        match self {
            Self::Any | Self::NonEmpty => Candidates::Scan,
            Self::Literal(literal) => Candidates::Literals(std::slice::from_ref(literal)),
            Self::Set(set) => Candidates::Literals(set),
            Self::Globs(globs) if globs.iter().all(|glob| !glob.prefix().is_empty()) => {
                let prefixes = disjoint(globs.iter().map(Glob::prefix).collect());
                Candidates::Prefixes { prefixes, enough: globs.iter().all(Glob::is_prefix) }
            }
            Self::Regex(automaton) if !automaton.prefix.is_empty() => {
                Candidates::Prefixes { prefixes: vec![&automaton.prefix], enough: false }
            }
            Self::Globs(_) | Self::Regex(_) => Candidates::Scan,
        }
    }

    /// The cost of finding the values that match; lower is cheaper.
    pub(crate) fn rank(&self) -> usize {
        match self.reach() {
            Candidates::Literals(literals) => literals.len(),
            Candidates::Prefixes { prefixes, .. } => LITERAL_SET_MAX + prefixes.len(),
            Candidates::Scan => 2 * LITERAL_SET_MAX,
        }
    }
}

/// Whether `value` matches all of `all` and none of `none`. False if the budget is used up.
pub(crate) fn fits_all(all: &[Pattern], none: &[Pattern], value: &[u8], budget: &Budget) -> bool {
    all.iter().all(|pattern| pattern.is_match(value, budget) == Ok(true))
        && none.iter().all(|pattern| pattern.is_match(value, budget) == Ok(false))
}

/// The values that may match a pattern.
pub(crate) enum Candidates<'a> {
    /// Only these, and all of them match.
    Literals(&'a [Box<[u8]>]),
    /// Values with one of these prefixes, none of which is a prefix of another. If `enough`, all of
    /// them match.
    Prefixes { prefixes: Vec<&'a [u8]>, enough: bool },
    /// Any value.
    Scan,
}

/// `prefixes` without those that begin with another of them.
fn disjoint(mut prefixes: Vec<&[u8]>) -> Vec<&[u8]> {
    prefixes.sort_unstable();
    // After sorting, texts that begin with a prefix directly follow it.
    prefixes.dedup_by(|next, kept| next.starts_with(kept));
    prefixes
}

impl Automaton {
    /// `hir` is `tree` without its anchors.
    fn compile(hir: &Hir, tree: Hir) -> Result<Self, RegexError> {
        let regex = Regex::of_tree(tree, Anchor::Whole, Captures::Drop)?;
        let (prefix, required) = literals::required(hir);
        let required = required.map(|literal| Finder::new(&literal).into_owned());
        Ok(Self { prefix, required, regex })
    }

    fn is_match(&self, value: &[u8], budget: &Budget) -> Result<bool, TooExpensive> {
        Ok(value.starts_with(&self.prefix)
            && self.required.as_ref().is_none_or(|finder| finder.find(value).is_some())
            && self.regex.is_match(value, budget)?)
    }
}

#[cfg(test)]
mod tests;
