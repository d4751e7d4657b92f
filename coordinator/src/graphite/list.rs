//! The searches of a Graphite request: series, label names and label values, over all tiers.
//!
//! A fetch begins with a [`Listing`] from the index. It says which tier each series comes from, and
//! it has the series without samples in the range, which Graphite returns as nulls.

use super::selectors::Ends;
use super::session::Session;
use super::tiers::{self, Part, Tier};
use crate::request::{FetchOptions, Limited, Notes, SearchRequest, Selectors};
use crate::search::Searcher;
use m3_dbnode::query_memory::Reservation;
use m3_graphite::find::path_of;
use m3_graphite::series::node_number;
use m3_graphite::{Range, Result, Selection};
use m3_io::in_slices;
use m3_metric::fetch::StorageRestriction;
use m3_metric::go_regex::{Budget, Regex};
use m3_metric::{Labels, Matcher, slices};
use std::cell::Cell;
use std::collections::{BTreeSet, HashSet};
use std::rc::Rc;

/// Series that are filtered between two yields.
pub(super) const SERIES_PER_YIELD: usize = 512;
/// The memory of a listed series besides its labels.
const SERIES_BYTES: usize = 64;
/// How long before the range a series without samples in it may have its last one: 400 days.
const QUIET_FOR_MS_MAX: i64 = 400 * 86_400_000;
/// M3's entry of `M3-Results-Limited` for the limit of series, as another site sends it.
const SERIES_LIMIT_TEXT: &str = "max_fetch_series_limit_applied";

/// The series of a selection.
pub(super) struct Listing {
    selection: Selection,
    range: Range,
    /// The parts that have series which no earlier one has.
    pub parts: Vec<ListedPart>,
    /// What the paths of the selectors must match as well.
    pub filter: Option<Regex>,
    /// Whether a limit left series out.
    pub is_limited: bool,
    held: Reservation,
}

pub(super) struct ListedPart {
    pub tier: Tier,
    /// Those that match any series.
    pub selectors: Vec<Vec<Matcher>>,
    pub series: Vec<Labels>,
    /// Whether the selectors match no other series in this tier.
    pub is_exact: bool,
    /// Whether the unaggregated namespace has some of the series too, as it does if the aggregated
    /// one was added later.
    pub is_also_unaggregated: bool,
}

pub(super) struct Lister<'a> {
    session: &'a Session<'a>,
    searcher: &'a Searcher,
    /// An aggregation asks for the labels of its series, and then for its groups.
    last: Cell<Option<Rc<Listing>>>,
}

impl Listing {
    pub(super) fn series(&self) -> impl Iterator<Item = &Labels> {
        self.parts.iter().flat_map(|part| &part.series)
    }
}

impl<'a> Lister<'a> {
    pub(super) fn new(session: &'a Session<'a>, searcher: &'a Searcher) -> Self {
        Self { session, searcher, last: Cell::new(None) }
    }

    /// All series of a selection, within the request's limit of series.
    pub(super) async fn list(&self, selection: &Selection, range: Range) -> Result<Rc<Listing>> {
        let last = self.last.take();
        let listing = match last.filter(|last| last.selection == *selection && last.range == range)
        {
            Some(last) => last,
            None => Rc::new(self.list_or_quiet(selection, range).await?),
        };
        self.last.set(Some(Rc::clone(&listing)));
        Ok(listing)
    }

    /// graphite-web has nulls for a series without samples in the range. Finding those takes a
    /// search of older blocks, so it is made only if the selection would have no series at all.
    async fn list_or_quiet(&self, selection: &Selection, range: Range) -> Result<Listing> {
        let listing = self.list_first(selection, (range, range), None).await?;
        if !listing.parts.is_empty() || !self.session.request.lists_quiet_series {
            return Ok(listing);
        }

        let older = Range { start_ms: range.start_ms.saturating_sub(QUIET_FOR_MS_MAX), ..range };
        let mut listing = self.list_first(selection, (range, older), None).await?;
        // An aggregation that is pushed down would have no group for them.
        listing.parts.iter_mut().for_each(|part| part.is_exact = false);
        Ok(listing)
    }

    /// At most `limit` series, sorted.
    pub(super) async fn series(
        &self,
        selection: &Selection,
        range: Range,
        limit: usize,
    ) -> Result<Vec<Labels>> {
        let series_max = self.session.fetcher.limits(&self.session.request.fetch).series;
        let wanted = Some(limit as u64).filter(|limit| *limit < series_max && is_exact(selection));
        let listing = self.list_first(selection, (range, range), wanted).await?;
        let lists = listing.parts.into_iter().map(|part| part.series).collect();
        let mut series = in_slices(slices::concat(lists)).await;
        in_slices(slices::sort_by(&mut series, Labels::cmp)).await;
        in_slices(slices::truncate(&mut series, limit)).await;
        Ok(series)
    }

    /// The values of `label`, or else the names of labels; sorted.
    pub(super) async fn texts(
        &self,
        selection: &Selection,
        label: Option<&str>,
        range: Range,
    ) -> Result<Vec<String>> {
        if is_exact(selection) {
            let (selectors, _) = self.selectors(selection, range).await?;
            return self.search_texts(selectors, label, range).await;
        }

        let listing = self.list(selection, range).await?;
        let mut texts = BTreeSet::new();
        for (at, labels) in listing.series().enumerate() {
            match label {
                Some(label) => texts.extend(labels.get(label)),
                None => texts.extend(labels.iter().map(|(name, _)| name)),
            }
            if at.is_multiple_of(SERIES_PER_YIELD) {
                self.session.yield_now().await?;
            }
        }

        Ok(in_slices(slices::collect(texts.into_iter().map(str::to_owned))).await)
    }

    async fn search_texts(
        &self,
        selectors: Vec<Vec<Matcher>>,
        label: Option<&str>,
        range: Range,
    ) -> Result<Vec<String>> {
        let session = self.session;
        let mut lists = Vec::new();
        let mut is_limited = false;

        for Part { tier, selectors } in tiers::divide(session, selectors, range)? {
            for matchers in selectors {
                let request = search_of(matchers, range, session.options(&tier.storage));
                let found = match label {
                    Some(label) => self.searcher.label_values(label.to_owned(), request).await,
                    None => self.searcher.label_names(request).await,
                };
                let found = found.map_err(|cause| session.fail(cause))?;
                is_limited |= is_cut(&found.notes);
                session.note(found.notes);
                lists.push(found.names);
            }
        }

        let mut texts = in_slices(slices::concat(lists)).await;
        in_slices(slices::sort_distinct(&mut texts)).await;

        let FetchOptions { series_max, docs_max, .. } = session.request.fetch;
        let most = [series_max, docs_max].into_iter().flatten().filter(|most| *most > 0).min();
        if let Some(most) = most.filter(|_| is_limited && label.is_some()) {
            in_slices(slices::truncate(&mut texts, most.try_into().unwrap_or(usize::MAX))).await;
        }
        Ok(texts)
    }

    /// Disjoint selectors, and the filter for paths if they match more than the selection.
    async fn selectors(
        &self,
        selection: &Selection,
        range: Range,
    ) -> Result<(Vec<Vec<Matcher>>, Option<Regex>)> {
        let glob = match selection {
            Selection::Labels(all) if all.is_empty() => return Ok((vec![Vec::new()], None)),
            Selection::Labels(selectors) => return Ok((selectors.clone(), None)),
            Selection::Path(glob) if glob.is_recursive() => glob,
            Selection::Path(glob) => return Ok((vec![glob.matchers()], None)),
        };
        let ends = Ends::of(glob);
        let filter = if ends.is_exact { None } else { Some(glob.regex()?) };
        if !ends.has_tail() {
            return Ok((vec![ends.head], filter));
        }

        let names = self.search_texts(vec![ends.head.clone()], None, range).await?;
        let is_node = |index: &usize| names.iter().any(|name| node_number(name) == Some(*index));
        Ok((ends.selectors((0..).take_while(is_node).count()), filter))
    }

    /// Lists a selection for a read of `range`, by the series of the times `searched`. With
    /// `wanted`, that many series are enough.
    async fn list_first(
        &self,
        selection: &Selection,
        (range, searched): (Range, Range),
        wanted: Option<u64>,
    ) -> Result<Listing> {
        let session = self.session;
        let (selectors, filter) = self.selectors(selection, searched).await?;
        let selection = selection.clone();
        let held = session.memory.hold();
        let mut listing =
            Listing { selection, range, parts: Vec::new(), filter, is_limited: false, held };
        let mut bytes = 0;

        for Part { tier, selectors } in tiers::divide(session, selectors, range)? {
            let mut series = Vec::new();
            let mut matching = Vec::new();
            for matchers in selectors {
                let (mut found, is_cut) =
                    self.search_series(&matchers, &tier, searched, wanted).await?;
                listing.is_limited |= is_cut;
                bytes += found.iter().map(|one| one.as_bytes().len() + SERIES_BYTES).sum::<usize>();
                listing.held.grow_to(bytes as u64).map_err(|cause| session.fail(cause))?;
                matching.extend((!found.is_empty()).then_some(matchers));
                series.append(&mut found);
            }

            let matched = series.len();
            let series = self.keep_new(&mut listing, &tier, series).await?;
            if !series.is_empty() {
                let selectors = matching;
                let is_exact = series.len() == matched;
                let part =
                    ListedPart { tier, selectors, series, is_exact, is_also_unaggregated: false };
                listing.parts.push(part);
            }
        }

        Ok(listing)
    }

    /// Also returns whether a limit left series out.
    async fn search_series(
        &self,
        matchers: &[Matcher],
        tier: &Tier,
        range: Range,
        wanted: Option<u64>,
    ) -> Result<(Vec<Labels>, bool)> {
        let session = self.session;
        let mut fetch = session.options(&tier.storage);
        // Unlike other searches, this one is part of a fetch, so the configured limit applies.
        let series_max =
            Some(session.fetcher.limits(&fetch).series).filter(|most| *most < u64::MAX);
        fetch.series_max = wanted.map(|wanted| wanted.max(1)).or(series_max);
        if wanted.is_some() {
            fetch.require_exhaustive = Some(false);
            fetch.docs_max = None;
        }

        let found = self.searcher.series(search_of(matchers.to_vec(), range, fetch)).await;
        let mut found = found.map_err(|cause| session.fail(cause))?;
        found.notes.limited.retain(|limit| wanted.is_none() || !is_series_limit(limit));
        let is_cut = is_cut(&found.notes);

        // The statistics of a fetch are those of reading its samples.
        session.note(Notes { fetched: None, ..found.notes });
        Ok((found.series, is_cut))
    }

    /// Those of a tier's series that pass the filter and are not listed yet.
    async fn keep_new(
        &self,
        Listing { parts, filter, .. }: &mut Listing,
        tier: &Tier,
        mut series: Vec<Labels>,
    ) -> Result<Vec<Labels>> {
        if let Some(filter) = filter {
            let budget = Budget::default();
            for (at, labels) in std::mem::take(&mut series).into_iter().enumerate() {
                series.extend(filter.is_match(path_of(&labels), &budget)?.then_some(labels));
                if budget.end_slice() || at.is_multiple_of(SERIES_PER_YIELD) {
                    self.session.yield_now().await?;
                }
            }
        }

        for part in parts {
            let before = series.len();
            // Namespaces that differ only in resolution have the same series.
            if series == part.series {
                in_slices(slices::truncate(&mut series, 0)).await;
            } else if !series.is_empty() {
                let mut known = HashSet::with_capacity(part.series.len());
                in_slices(slices::for_each(&part.series, |labels| _ = known.insert(labels))).await;
                in_slices(slices::retain(&mut series, |labels| !known.contains(&*labels))).await;
            }

            part.is_also_unaggregated |=
                series.len() < before && tier.storage == [StorageRestriction::Unaggregated];
            self.session.yield_now().await?;
        }

        Ok(series)
    }
}

/// Whether matchers alone select the series.
fn is_exact(selection: &Selection) -> bool {
    !matches!(selection, Selection::Path(glob) if glob.is_recursive() && !Ends::of(glob).is_exact)
}

fn search_of(matchers: Vec<Matcher>, range: Range, fetch: FetchOptions) -> SearchRequest {
    let Range { start_ms, end_ms } = range;
    SearchRequest { selectors: Selectors::Matchers(matchers), start_ms, end_ms, fetch }
}

fn is_series_limit(limit: &Limited) -> bool {
    matches!(limit, Limited::Remote(text) if text == SERIES_LIMIT_TEXT) || *limit == Limited::Series
}

/// Whether a limit left series out, at any site.
pub(super) fn is_cut(notes: &Notes) -> bool {
    notes.limited.iter().any(is_series_limit)
}
