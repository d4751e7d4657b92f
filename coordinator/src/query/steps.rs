//! Fetches series on a grid of steps, by the same path as the fragments of a PromQL query.

use super::{QueryEngine, for_other_sites};
use crate::CoordinatorError;
use crate::fetch::{ReadContext, ReadKind};
use crate::remote::wire::FragmentsRequest;
use crate::request::{Limited, Notes};
use crate::restriction::restrict;
use m3_query::{Partial, QueryParams, StepQuery};

impl QueryEngine {
    /// The partial results of all cores, nodes and sites. Their memory stays charged to `context`.
    pub(crate) async fn fetch_steps(
        &self,
        query: StepQuery,
        context: &ReadContext<'_>,
    ) -> Result<(Vec<Partial>, Notes), CoordinatorError> {
        let fetch = context.fetch;
        let samples_max = self.shared.query.samples_max;
        let mut plan = query.plan(samples_max);
        if let Some(restriction) = &fetch.caller.restriction {
            restrict(&mut plan, &restriction.matchers, &restriction.strip)?;
        }

        // The range has been widened to whole steps.
        self.check_length(&plan, fetch, self.shared.query.lookback_ms)?;
        let range_max_ms = self.limit_range(&mut plan, fetch)?;
        self.fetcher.waits(fetch)?;

        let fragments = plan.fragments();
        let selectors = fragments.iter().map(|fragment| fragment.selection.matchers.as_slice());

        let mut response = match self.fetcher.sites(ReadKind::Series, selectors, context) {
            None => self.fetch_local(fragments, context).await?.0,
            Some(sites) => {
                let params = QueryParams { samples_max, ..QueryParams::range(0, 0, 1) };
                let request = for_other_sites(fetch, params, range_max_ms);
                let request = FragmentsRequest { steps: Some(query), ..request };
                let read = Box::pin(self.fetch_from_sites(&sites, (fragments, &request), context));
                let mut response = read.await?;
                sites.finish(&mut response.notes);
                context.raw.take();
                response
            }
        };
        response.notes.limited.extend(range_max_ms.map(|_| Limited::Range));

        let partials = response.results.into_iter().flat_map(|result| result.partials);
        Ok((partials.collect(), response.notes))
    }
}
