//! What is really read for the fragments of a plan, and in which order.
//!
//! A fragment may be narrowed by the other side of its join, or be a copy of an equal one. The
//! plan's own fragments stay as they are, since they decide which namespaces are read.
//!
//! Always holds: a fragment waits only for one that waits for none.

use super::Plan;
use crate::annotation::Pos;
use crate::fragment::{Body, Counting, Fragment, Partial, SeriesWork};
use m3_metric::go_regex::{any_of, compile_cost_of_all};
use m3_metric::limits::PATTERNS_COST_MAX;
use m3_metric::{Labels, MatchOp, Matcher};
use std::collections::BTreeSet;

/// A larger plan, or one with a larger selector, is read as it is. The search is quadratic.
const FRAGMENTS_MAX: usize = 64;
pub(super) const MATCHERS_MAX: usize = 32;
/// The most rows, of all cores together, of a side whose values narrow the other side.
const SMALL_SIDE_ROWS_MAX: usize = 2_000;
/// The longest list of such values.
const VALUES_BYTES_MAX: usize = 16 << 10;

/// The default reads every fragment as it is.
#[derive(Debug, Default)]
pub struct Reads(Vec<Read>);

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Read {
    /// The matchers that it gets from the other side.
    pub(super) matchers: Vec<Matcher>,
    pub(super) source: Option<Source>,
    /// See [`Reads::needs_floats`].
    pub(super) needs_floats: bool,
}

/// A fragment whose result is needed first.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Source {
    /// Only series with the values that it has for these labels can match.
    Values { fragment: usize, labels: Vec<String> },
    /// It has the same result.
    Original(usize),
}

impl Plan {
    /// Finds ways to read less. If the result [is narrowed](Reads::is_narrowed), an error of the
    /// evaluation may be false or have another text.
    pub fn reduce_reads(&mut self) -> Reads {
        // Matchers see the labels that are stripped, and statistics count unmatched series too.
        let is_plain = |fragment: &Fragment| {
            fragment.work.strip.is_empty()
                && fragment.options.counting == Counting::No
                && fragment.selection.matchers.len() <= MATCHERS_MAX
        };
        let count = self.fragments.len();
        if !(2..=FRAGMENTS_MAX).contains(&count) || !self.fragments.iter().all(is_plain) {
            return Reads::default();
        }

        let mut reads = Reads(vec![Read::default(); count]);
        self.narrow_joins(&mut reads.0);

        for at in 0..count {
            let is_needed = (0..count).any(|other| reads.waits_for(other) == Some(at));
            let is_original = |earlier: &usize| {
                reads.0[*earlier] == reads.0[at]
                    && is_same(&self.fragments[*earlier], &self.fragments[at])
            };
            if !is_needed && reads.waits_for(at).is_none() {
                reads.0[at].source = (0..at).find(is_original).map(Source::Original);
            }
        }

        self.find_repeats(&reads.0);
        reads
    }
}

/// Whether two fragments differ only in their place in the query.
fn is_same(a: &Fragment, b: &Fragment) -> bool {
    let without_place = |fragment: &Fragment| {
        let mut work = fragment.work.clone();
        work.aggregation.iter_mut().for_each(|aggregation| aggregation.pos = Pos::default());
        if let SeriesWork::Range { call, .. } = &mut work.series {
            call.pos = Pos::default();
        }
        work
    };
    a.selection == b.selection && a.options == b.options && without_place(a) == without_place(b)
}

impl Reads {
    /// The order in which so many fragments are read.
    #[must_use]
    pub fn order(&self, count: usize) -> Vec<usize> {
        let (mut first, later): (Vec<_>, Vec<_>) =
            (0..count).partition(|at| self.waits_for(*at).is_none());
        first.extend(later);
        first
    }

    /// The fragment whose result is needed before this one is read.
    #[must_use]
    pub fn waits_for(&self, at: usize) -> Option<usize> {
        match self.source(at)? {
            Source::Values { fragment, .. } | Source::Original(fragment) => Some(*fragment),
        }
    }

    /// Whether the result is a copy of `awaited`, the result that the fragment waits for.
    #[must_use]
    pub fn is_copy(&self, at: usize, awaited: &[Partial]) -> bool {
        matches!(self.source(at), Some(Source::Original(_)))
            && awaited.iter().all(Partial::is_reusable)
    }

    #[must_use]
    pub fn is_narrowed(&self) -> bool {
        self.0.iter().any(|read| {
            !read.matchers.is_empty() || matches!(read.source, Some(Source::Values { .. }))
        })
    }

    /// Whether the fragment has to be read as planned if its metric has native histograms. Those
    /// may raise annotations, even if they match nothing.
    #[must_use]
    pub fn needs_floats(&self, at: usize) -> bool {
        self.0.get(at).is_some_and(|read| read.needs_floats)
    }

    /// What the cores get for the `planned` fragment. `awaited` is as in [`Self::is_copy`].
    #[must_use]
    pub fn fragment(&self, at: usize, planned: &Fragment, awaited: &[Partial]) -> Fragment {
        let mut fragment = planned.clone();
        let Some(read) = self.0.get(at) else { return fragment };
        let matchers = &mut fragment.selection.matchers;
        matchers.extend_from_slice(&read.matchers);

        if let Some(Source::Values { labels, .. }) = &read.source
            && let Some(series) = labels_if_few(awaited)
        {
            matchers.extend(labels.iter().filter_map(|name| any_value(name, &series)));
        }
        if compile_cost_of_all(matchers.iter()) > PATTERNS_COST_MAX {
            matchers.truncate(planned.selection.matchers.len());
        }
        fragment
    }

    fn source(&self, at: usize) -> Option<&Source> {
        self.0.get(at)?.source.as_ref()
    }
}

fn labels_if_few(partials: &[Partial]) -> Option<Vec<&Labels>> {
    let mut all = Vec::new();
    for partial in partials {
        let room = SMALL_SIDE_ROWS_MAX - all.len();
        match &partial.body {
            Body::Rows(rows) if rows.len() <= room => {
                all.extend(rows.iter().map(|row| &row.labels))
            }
            Body::Fold(fold) if fold.group_count() <= room => all.extend(fold.group_labels()),
            _ => return None,
        }
    }
    Some(all)
}

/// A matcher for at least the values that `series` have for a label, if they are few.
fn any_value(name: &str, series: &[&Labels]) -> Option<Matcher> {
    let values =
        BTreeSet::from_iter(series.iter().map(|labels| labels.get(name).unwrap_or_default()));
    let bytes: usize = values.iter().map(|value| value.len() + 1).sum();
    (bytes <= VALUES_BYTES_MAX).then(|| Matcher::new(MatchOp::Regex, name, any_of(values)))
}
