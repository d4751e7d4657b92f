//! Label names, label values, series and tags: collected from every core and site, merged and
//! sorted.
//!
//! Invariant: a search for the first results returns the beginning of what the whole search does.

mod exemplars;
pub mod fuzzy;
mod merge;
mod sites;

use crate::CoordinatorError;
use crate::fetch::{Fetcher, ReadContext, ReadKind};
use crate::request::{
    FetchOptions, Limited, NamesOutput, Notes, SearchRequest, Selectors, SeriesOutput, TagsOutput,
};
use m3_dbnode::DbNode;
use m3_dbnode::catalog::Source;
use m3_dbnode::error::FetchError;
use m3_dbnode::request::{MetadataQuery, MetadataResponse, SearchLabels, SearchLimit};
use m3_index::Matchers;
use m3_io::boxed;
use m3_io::time::{self, Monotonic};
use m3_metric::fetch::FetchStats;
use m3_metric::go_regex::{Budget, compile_cost_of_all};
use m3_metric::limits::PATTERNS_COST_MAX;
use m3_metric::{Caller, Labels, Matcher, Timestamp, slices};
use m3_query::promql;
use std::rc::Rc;

/// The series that are matched between two yields, if their patterns are cheap.
const SERIES_PER_YIELD: usize = 2048;

/// Searches labels, series and exemplars.
pub struct Searcher {
    node: Rc<DbNode>,
    fetcher: Rc<Fetcher>,
}

impl Searcher {
    pub(crate) fn new(fetcher: Rc<Fetcher>) -> Self {
        Self { node: Rc::clone(&fetcher.node), fetcher }
    }

    /// The names of labels.
    #[boxed]
    pub async fn label_names(
        &self,
        request: SearchRequest,
    ) -> Result<NamesOutput, CoordinatorError> {
        let (sites, notes) = self.search(&request, MetadataQuery::Names).await?;
        self.in_turns(&request.fetch, self.merge_names(&request.fetch, None, sites, notes)).await
    }

    /// The values of one label.
    #[boxed]
    pub async fn label_values(
        &self,
        name: String,
        request: SearchRequest,
    ) -> Result<NamesOutput, CoordinatorError> {
        let (sites, notes) = self.search(&request, MetadataQuery::Values(name.clone())).await?;
        let merged = self.merge_names(&request.fetch, Some(&name), sites, notes);
        self.in_turns(&request.fetch, merged).await
    }

    /// The series that match.
    #[boxed]
    pub async fn series(&self, request: SearchRequest) -> Result<SeriesOutput, CoordinatorError> {
        let most = request.fetch.series_max.filter(|limit| *limit > 0).unwrap_or(u64::MAX);
        let most = most.min(self.fetcher.tenants(&request.fetch).series_read_max());
        let (sites, notes) = self.search(&request, MetadataQuery::Series(most)).await?;
        self.in_turns(&request.fetch, self.merge_series(&request.fetch, most, sites, notes)).await
    }

    /// Labels with their values: only those in `names`, unless that is empty.
    #[boxed]
    pub async fn tags(
        &self,
        names: Vec<String>,
        names_only: bool,
        request: SearchRequest,
    ) -> Result<TagsOutput, CoordinatorError> {
        let (sites, notes) =
            self.search(&request, MetadataQuery::Tags { names, names_only }).await?;
        self.in_turns(&request.fetch, self.merge_tags(&request.fetch, sites, notes)).await
    }

    /// Runs a computation of [`slices`] in the turns of the caller's tenant.
    async fn in_turns<F: Future>(&self, fetch: &FetchOptions, work: F) -> F::Output {
        let owner = self.fetcher.tenants(fetch).owner(fetch.is_for_rule);
        self.node.turns().run(owner.as_ref(), work).await
    }

    /// The limit for the cores. They get none if another limit applies to the count of all results.
    fn limit_of(&self, fetch: &FetchOptions, want: &MetadataQuery) -> Option<SearchLimit> {
        let needs_all = size_max(fetch).is_some()
            || matches!(want, MetadataQuery::Series(most) if *most < u64::MAX)
            || matches!(want, MetadataQuery::Tags { .. });
        let count = fetch.results_max.filter(|_| !needs_all)?;
        Some(SearchLimit { count, strip: self.strip(fetch) })
    }

    /// As M3 does when a request names a limit and at least as many are found at one site: rejects
    /// the search, or notes that it is limited. Only series are really truncated.
    fn check_size(
        &self,
        fetch: &FetchOptions,
        size: usize,
        notes: &mut Notes,
    ) -> Result<(), CoordinatorError> {
        let Some(limit) = size_max(fetch).filter(|limit| size as u64 >= *limit) else {
            return Ok(());
        };
        if self.fetcher.limits(fetch).exhaustive {
            return Err(CoordinatorError::Invalid(format!(
                "query exceeded limit: require_exhaustive=true, limit={limit}, matched={size}: \
                 narrow the selector, raise M3-Limit-Max-Series or M3-Limit-Max-Docs, or accept a \
                 truncated result with M3-Limit-Require-Exhaustive: false"
            )));
        }

        // The limit comes before what other sites have added.
        if !notes.limited.contains(&Limited::Series) {
            let at = notes.limited.iter().take_while(|l| !matches!(l, Limited::Remote(_))).count();
            notes.limited.insert(at, Limited::Series);
        }
        Ok(())
    }

    /// The labels that are removed from responses.
    fn strip(&self, fetch: &FetchOptions) -> Vec<String> {
        let restriction = fetch.caller.restriction.as_ref();
        restriction.map(|restriction| restriction.strip.clone()).unwrap_or_default()
    }

    /// The selectors of a request, with the restriction applied.
    fn selectors(&self, request: &SearchRequest) -> Result<Vec<Vec<Matcher>>, CoordinatorError> {
        let mut selectors = match &request.selectors {
            Selectors::Matchers(matchers) => vec![matchers.clone()],
            Selectors::Texts(texts) => {
                let parse = if self.fetcher.is_for_m3(&request.fetch)? {
                    promql::parse_any_selector
                } else {
                    promql::parse_selector
                };
                let parsed: Result<_, _> = texts.iter().map(|text| parse(text)).collect();
                parsed.map_err(|error| CoordinatorError::Selector(error.to_string()))?
            }
        };

        restrict(&mut selectors, &request.fetch.caller);
        Ok(selectors)
    }

    /// The responses of each site.
    async fn search(
        &self,
        request: &SearchRequest,
        want: MetadataQuery,
    ) -> Result<(Vec<Vec<MetadataResponse>>, Notes), CoordinatorError> {
        let SearchRequest { mut start_ms, end_ms, .. } = *request;
        let fetch = &request.fetch;
        let selectors = self.selectors(request)?;
        let permit = self.fetcher.admit(fetch).await?;
        check_patterns(&selectors)?;

        let mut context = self.fetcher.context(fetch, permit);
        // Only a limit that the request names applies to a search.
        context.limits.series = fetch.series_max.unwrap_or(0);
        context.limits.docs = fetch.docs_max.unwrap_or(0);

        let mut notes = Notes::default();
        let latest_ms = end_ms.min(Timestamp(self.node.now_ns()).to_ms());
        if let Some(most_ms) =
            self.fetcher.range_limit(fetch, latest_ms.saturating_sub(start_ms))?
        {
            start_ms = latest_ms.saturating_sub(most_ms);
            notes.limited.push(Limited::Range);
        }

        let range = (start_ms, end_ms);
        let kind = match want {
            MetadataQuery::Series(_) => ReadKind::Series,
            _ => ReadKind::Labels,
        };
        let everything = selectors.is_empty().then_some(&[][..]);
        let union: Vec<_> = selectors.iter().map(Vec::as_slice).chain(everything).collect();
        let local = self.search_local((&selectors, &want), range, &context);
        let mut found = Vec::new();
        let mut add = |(responses, more)| {
            found.push(responses);
            notes.append(more);
        };

        match self.fetcher.sites(kind, union.iter().copied(), &context) {
            None => add(local.await?),
            Some(sites) => {
                let all = Box::pin(sites.join(local, async |asked| {
                    sites::search_at(&sites, asked, (&union, &want), range).await
                }));
                let (gathered, _) = all.await?;
                gathered.local.into_iter().for_each(add);
                found.extend(gathered.remote.into_iter().map(|(_, response)| vec![response]));
                notes.fetched.get_or_insert_default();
                sites.finish(&mut notes);
            }
        }

        // Merged and sorted, then written as JSON.
        let bytes = self.in_turns(fetch, bytes_of(&found)).await;
        self.fetcher.hold(&mut notes, 2 * bytes)?;
        Ok((found, notes))
    }

    /// The responses of this site's cores.
    async fn search_local(
        &self,
        (selectors, want): (&[Vec<Matcher>], &MetadataQuery),
        (start_ms, end_ms): (i64, i64),
        context: &ReadContext<'_>,
    ) -> Result<(Vec<MetadataResponse>, Notes), CoordinatorError> {
        let fetch = context.fetch;
        let mut notes = Notes::default();
        let mut sources = Vec::new();

        let found = self.fetcher.reader().with_owners(fetch, async |owners| {
            // The whole range is searched in each namespace: that costs no samples, and the
            // unaggregated one knows series that are too new for the others.
            sources = self.fetcher.sources(fetch, (start_ms, end_ms))?;

            let mut pending = Vec::new();
            let mut found = Vec::new();
            for Source { namespace, .. } in &sources {
                let namespace = *namespace;
                let selectors = selectors.to_vec();
                let want = want.clone();
                let limit = self.limit_of(fetch, &want);
                let request = SearchLabels { namespace, selectors, start_ms, end_ms, want, limit };
                let read = owners.read_nodes(request, context.tenant_limits());
                pending.push(if pending.is_empty() { read } else { read.spawn() });
            }

            for of_namespace in pending {
                found.extend(of_namespace.all().await?);
            }
            Ok(found)
        });

        let (found, unmet) = found.await?;
        let mut responses = Vec::new();

        for of_core in found {
            let (response, warnings) = of_core?;
            responses.push(response);
            notes.warnings.extend(warnings);
        }

        notes.warnings.sort();
        notes.warnings.dedup();
        notes.add_unmet(unmet);

        let response_count = responses.len() as u64;
        let namespaces = self.fetcher.names(sources.into_iter());
        let fetched = FetchStats { namespaces, responses: response_count, ..FetchStats::default() };
        notes.fetched = Some(fetched);
        Ok((responses, notes))
    }
}

/// The least of the limits that a request names in M3's headers.
fn size_max(fetch: &FetchOptions) -> Option<u64> {
    [fetch.series_max, fetch.docs_max].into_iter().flatten().filter(|limit| *limit > 0).min()
}

/// Narrows a union of selectors to the series that `caller` may see. An empty one is all series.
pub(crate) fn restrict(selectors: &mut Vec<Vec<Matcher>>, caller: &Caller) {
    let Some(restriction) = &caller.restriction else { return };
    if selectors.is_empty() {
        selectors.push(Vec::new());
    }
    for matchers in selectors {
        matchers.extend(restriction.matchers.iter().cloned());
    }
}

/// Rejects selectors whose patterns would take too long to compile.
pub(crate) fn check_patterns(selectors: &[Vec<Matcher>]) -> Result<(), CoordinatorError> {
    if compile_cost_of_all(selectors.iter().flatten()) <= PATTERNS_COST_MAX {
        return Ok(());
    }
    let text = "the patterns of all selectors are too large together: send fewer or shorter ones";
    Err(CoordinatorError::Invalid(text.to_owned()))
}

/// Keeps the series that match any of `selectors`, or else those that match none. It yields
/// meanwhile.
pub(crate) async fn retain_by_match<T>(
    series: &mut Vec<T>,
    labels_of: impl Fn(&T) -> &Labels,
    (selectors, keeps_matches): (&[Matchers], bool),
    deadline: Monotonic,
) -> Result<(), FetchError> {
    let budget = Budget::default();
    for (at, one) in std::mem::take(series).into_iter().enumerate() {
        let labels = labels_of(&one).as_bytes();
        let is_match = selectors.iter().any(|all| all.matches_within(labels, &budget) == Ok(true));
        budget.check()?;
        series.extend((is_match == keeps_matches).then_some(one));
        if budget.end_slice() || (at + 1).is_multiple_of(SERIES_PER_YIELD) {
            m3_io::yield_now().await;
            if time::now() > deadline {
                return Err(FetchError::Timeout);
            }
        }
    }

    Ok(())
}

/// The approximate size of the sites' responses in bytes.
async fn bytes_of(sites: &[Vec<MetadataResponse>]) -> u64 {
    let of_text = |text: &String| text.len() as u64 + 32;
    let mut bytes = 0;
    for response in sites.iter().flatten() {
        bytes += match response {
            MetadataResponse::Names(names) => slices::sum(names.iter().map(of_text)).await,
            MetadataResponse::Series(series) => {
                slices::sum(series.iter().map(|labels| labels.as_bytes().len() as u64 + 64)).await
            }
            MetadataResponse::Tags(tags) => {
                let values = tags.iter().flat_map(|(_, values)| values);
                64 * tags.len() as u64 + slices::sum(values.map(of_text)).await
            }
        };
    }
    bytes
}
