//! Exemplar queries: the exemplars of all cores, merged by series.

use super::{Searcher, check_patterns};
use crate::CoordinatorError;
use crate::fetch::namespace;
use crate::request::{ExemplarsOutput, ExemplarsRequest, Notes};
use m3_dbnode::catalog::Source;
use m3_dbnode::request::FindExemplars;
use m3_io::boxed;
use m3_metric::{Matcher, SeriesExemplars, slices};
use m3_query::{QueryError, promql};

impl Searcher {
    /// The exemplars of all series that a selector of a query matches.
    #[boxed]
    pub async fn exemplars(
        &self,
        request: &ExemplarsRequest,
    ) -> Result<ExemplarsOutput, CoordinatorError> {
        let ExemplarsRequest { text, start_ms, end_ms, fetch } = request;
        let permit = self.fetcher.admit(fetch).await?;

        let expr = promql::parse(text).map_err(QueryError::from)?;
        let restriction = fetch.caller.restriction.as_ref();
        let required = restriction.map(|restriction| restriction.matchers.as_slice());
        let matchers = |selector: &promql::VectorSelector| -> Vec<Matcher> {
            let own = selector.to_matchers().into_iter();
            own.chain(required.unwrap_or_default().iter().cloned()).collect()
        };
        let selectors: Vec<_> = expr.selectors().into_iter().map(matchers).collect();
        check_patterns(&selectors)?;

        let mut notes = Notes::default();
        if selectors.is_empty() {
            return Ok(ExemplarsOutput { series: Vec::new(), notes });
        }

        let limits = self.fetcher.context(fetch, permit).tenant_limits();
        let mut sources = Vec::new();

        let read = self.fetcher.reader().with_owners(fetch, async |owners| {
            let named = vec![Source::whole(&namespace(&self.node, fetch.storage.first())?)];
            sources = self.node.catalog().with_others(named, *start_ms, *end_ms);

            let mut found = Vec::new();
            for Source { namespace, .. } in &sources {
                let namespace = *namespace;
                let selectors = selectors.clone();
                let start_ms = *start_ms;
                let end_ms = *end_ms;
                let request = FindExemplars { namespace, selectors, start_ms, end_ms };
                for of_core in owners.read_nodes(request, limits.clone()).all().await? {
                    found.append(&mut of_core?);
                }
            }

            Ok(found)
        });

        let (mut found, unmet) = read.await?;
        notes.add_unmet(unmet);
        if sources.len() > 1 || self.fetcher.cluster.get().is_some() {
            self.in_turns(fetch, unite(&mut found)).await;
        }
        if let Some(restriction) = restriction {
            let is_kept = |name: &str| !restriction.strip.iter().any(|other| other == name);
            let strip =
                slices::for_each(&mut found, |one| one.series = one.series.filtered(is_kept));
            self.in_turns(fetch, strip).await;
        }

        self.in_turns(fetch, slices::sort_by(&mut found, |a, b| a.series.cmp(&b.series))).await;
        let bytes = |of: &SeriesExemplars| {
            let exemplars = of.exemplars.iter().map(|one| one.memory_bytes() as u64);
            of.series.as_bytes().len() as u64 + exemplars.sum::<u64>()
        };

        // The JSON takes about as much memory again.
        self.fetcher.hold(&mut notes, found.iter().map(bytes).sum())?;
        Ok(ExemplarsOutput { series: found, notes })
    }
}

/// Merges the exemplars of each series, which several namespaces and replicas may have.
async fn unite(found: &mut Vec<SeriesExemplars>) {
    slices::sort_by(found, |a, b| a.series.cmp(&b.series)).await;
    slices::dedup_by(found, |more, first| {
        let is_same = more.series == first.series;
        if is_same {
            first.exemplars.append(&mut more.exemplars);
            first.exemplars.sort_by_key(|one| one.timestamp);
            first.exemplars.dedup();
        }
        is_same
    })
    .await;
}
