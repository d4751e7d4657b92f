//! Searches at other sites. A search is a union, so each site returns all that it has.

use super::retain_by_match;
use crate::CoordinatorError;
use crate::remote::fan_out::{AskedSite, SiteFanOut, Work, try_join_all};
use crate::remote::{RemoteCall, RemoteError, RemoteReply, RemoteSearch, RemoteSite, SearchTarget};
use m3_dbnode::request::{MetadataQuery, MetadataResponse};
use m3_index::Matchers;
use m3_metric::labels::METRIC_NAME;
use m3_metric::{MatchOp, Matcher};
use m3_query::pattern::matches_empty;

/// The labels whose values are searched at the same time.
const LABELS_AT_ONCE: usize = 8;

/// Searches one site with those `selectors` that it is asked for.
pub(super) async fn search_at(
    sites: &SiteFanOut<'_>,
    asked: &AskedSite<'_>,
    (selectors, want): (&[&[Matcher]], &MetadataQuery),
    (start_ms, end_ms): (i64, i64),
) -> Result<MetadataResponse, CoordinatorError> {
    let theirs = || asked.selectors.iter().map(|at| selectors[*at]);
    let is_series = matches!(want, MetadataQuery::Series(_));
    let compiled = Matchers::compile_all(theirs())?;
    let mut selectors: Vec<_> = theirs().map(<[Matcher]>::to_vec).collect();
    if !is_series && selectors.iter().any(Vec::is_empty) {
        selectors.clear();
    }

    for matchers in &mut selectors {
        // Prometheus rejects a selector that a series without labels would match.
        if matchers.iter().all(|matcher| matches_empty(matcher).unwrap_or(true)) {
            matchers.push(Matcher::new(MatchOp::Regex, METRIC_NAME, ".+"));
        }
    }

    let search = |target| RemoteSearch { selectors: selectors.clone(), start_ms, end_ms, target };
    let found = sites.call(asked, "search", async |site, call| {
        let target = match want {
            MetadataQuery::Names => SearchTarget::Names,
            MetadataQuery::Values(name) => SearchTarget::Values(name.clone()),
            MetadataQuery::Series(_) => SearchTarget::Series,
            MetadataQuery::Tags { names, names_only } => {
                return tags(site, call, &search, (names, *names_only)).await;
            }
        };
        site.search(&search(target), call).await
    });

    let mut found = found.await?;
    if let MetadataResponse::Series(series) = &mut found {
        retain_by_match(series, |labels| labels, (&compiled, true), asked.deadline).await?;
    }
    Ok(found)
}

/// Searches label names, and then the values of each, since Prometheus has no search for both.
async fn tags(
    site: &dyn RemoteSite,
    call: &RemoteCall,
    search: &impl Fn(SearchTarget) -> RemoteSearch,
    (wanted, names_only): (&[String], bool),
) -> Result<RemoteReply<MetadataResponse>, RemoteError> {
    let texts_of = |response| match response {
        MetadataResponse::Names(names) => names,
        MetadataResponse::Series(_) | MetadataResponse::Tags(_) => Vec::new(),
    };
    let RemoteReply { value, mut warnings, mut limited } =
        site.search(&search(SearchTarget::Names), call).await?;
    let names = texts_of(value).into_iter().filter(|n| wanted.is_empty() || wanted.contains(n));
    let mut tags: Vec<_> = names.map(|name| (name, Vec::new())).collect();

    for some in tags.chunks_mut(LABELS_AT_ONCE).filter(|_| !names_only) {
        let searches = some.iter().map(|(name, _)| search(SearchTarget::Values(name.clone())));
        let searches: Vec<_> = searches.collect();
        let work: Vec<Work<'_, _, _>> = searches.iter().map(|one| site.search(one, call)).collect();
        for ((_, values), mut reply) in some.iter_mut().zip(try_join_all(work).await?) {
            *values = texts_of(reply.value);
            warnings.append(&mut reply.warnings);
            limited.append(&mut reply.limited);
        }
    }

    Ok(RemoteReply { value: MetadataResponse::Tags(tags), warnings, limited })
}
