//! Queries over several sites (decision 0044).
//!
//! If no series is asked for at two sites, each evaluates the fragments, and the partial results
//! are combined like those of cores. Otherwise raw series are merged and evaluated on this core.

use super::QueryEngine;
use super::fragments::warn_of_resolution;
use super::remote_read::RawRead;
use crate::CoordinatorError;
use crate::fetch::ReadContext;
use crate::read_permit::ReadPermit;
use crate::remote::fan_out::{AskedSite, NOTES_MAX, SiteFanOut};
use crate::remote::merge::DetailedSeries;
use crate::remote::wire::{FragmentResult, FragmentsRequest, FragmentsResponse};
use crate::remote::{RemoteCall, RemoteError, RemoteReply, SeriesQuery};
use crate::request::{FetchOptions, Limited, Notes};
use crate::restriction::restrict;
use m3_dbnode::read_range::ReadRange;
use m3_dbnode::request::QueryRead;
use m3_io::{boxed, time};
use m3_metric::wire::{Reader, WireError};
use m3_metric::{Matcher, Timestamp};
use m3_query::{Fragment, FragmentEval, Partial, Samples};

/// The memory that is first reserved for a site's decoded partial results, at least.
const PARTIALS_BYTES_MIN: usize = 32 << 10;
/// The most memory that a site's decoded partial results may take.
const PARTIALS_BYTES_MAX: usize = 1 << 30;

impl QueryEngine {
    /// Serves a [`FragmentsRequest`], by which another cluster pushes parts of a query down to this
    /// one. Returns the encoded partial results, and notes that keep their memory reserved.
    #[boxed]
    pub async fn evaluate_fragments(
        &self,
        request: &[u8],
        fetch: &FetchOptions,
    ) -> Result<(Vec<u8>, Notes), CoordinatorError> {
        let request = FragmentsRequest::decode(request).map_err(|error| {
            CoordinatorError::Invalid(format!("the body is no request for fragments: {error}"))
        })?;

        // A node that is configured to read only from remotes (`remote_only`) declines. The
        // requesting cluster then falls back to remote read, whose response has a warning that
        // explains the problem.
        let Some(request) = request.filter(|_| !self.fetcher.reads_only_remotes()) else {
            return Ok((FragmentsResponse::declined(), Notes::default()));
        };

        let serve = async |permit| self.serve_fragments(&request, fetch, permit).await;
        let body = self.run(fetch, serve).await?;
        let mut notes = Notes::default();
        self.fetcher.hold(&mut notes, body.len() as u64)?;
        Ok((body, notes))
    }

    async fn serve_fragments(
        &self,
        request: &FragmentsRequest,
        fetch: &FetchOptions,
        permit: ReadPermit,
    ) -> Result<Vec<u8>, CoordinatorError> {
        let Some(mut plan) = request.plan(self.shared.query.samples_max)? else {
            return Ok(FragmentsResponse::declined());
        };

        if let Some(restriction) = &fetch.caller.restriction {
            restrict(&mut plan, &restriction.matchers, &restriction.strip)?;
        }

        let steps_ms = request.params.end_ms.saturating_sub(request.params.start_ms);
        self.fetcher.tenants(fetch).check_length(steps_ms)?;
        self.check_length(&plan, fetch, steps_ms)?;
        let is_cut = self.limit_range(&mut plan, fetch)?.is_some();
        let wanted = request.fragments.iter().map(|(at, _)| plan.fragments()[*at].clone());
        let wanted: Vec<_> = wanted.collect();
        let fetch = FetchOptions { is_for_graphite: request.steps.is_some(), ..fetch.clone() };
        let mut context = self.fetcher.context(&fetch, permit);
        context.is_traced = request.is_traced;
        let _reserved = self.reserve_steps(&plan, &context)?;

        let (mut response, _) = self.fetch_local(&wanted, &context).await?;
        response.notes.limited.extend(is_cut.then_some(Limited::Range));
        for result in &mut response.results {
            let combined = Partial::combine(std::mem::take(&mut result.partials));
            result.partials = self.in_turns(&context, combined).await;
        }

        Ok(self.in_turns(&context, response.encode()).await)
    }

    /// Evaluates the `fragments` (the parts of a query that can be pushed down) over the series of
    /// this cluster and the remote ones in `sites`. `query` is what a remote needs to build the
    /// same fragments.
    pub(super) async fn fetch_from_sites(
        &self,
        sites: &SiteFanOut<'_>,
        (fragments, query): (&[Fragment], &FragmentsRequest),
        context: &ReadContext<'_>,
    ) -> Result<FragmentsResponse, CoordinatorError> {
        if !sites.is_disjoint() {
            let reads: Vec<_> = fragments.iter().map(raw_read).collect();
            let (series, notes) = self.read_raw(Some(sites), &reads, context).await?;
            return self.evaluate_series(fragments, series, notes, context).await;
        }

        let local = async |part: Option<&Matcher>| {
            let fragments = restricted(fragments.iter(), part);
            Ok(self.fetch_local(&fragments, context).await?.0)
        };

        let gathered = sites.gather(local, async |asked| {
            let theirs = asked.selectors.iter().map(|at| &fragments[*at]);
            let theirs = restricted(theirs, asked.part.as_ref());
            if let Some(response) = push_down(sites, asked, &theirs, query).await? {
                return Ok(response);
            }
            let queries: Vec<_> = fragments.iter().map(|one| raw_read(one).for_site()).collect();
            let series = sites.read(asked, &queries).await?;
            self.evaluate_series(&theirs, series, Notes::default(), context).await
        });
        let gathered = gathered.await?;
        let results = fragments.iter().map(|_| FragmentResult::default()).collect();
        let mut all = FragmentsResponse { results, notes: Notes::default() };
        let local = gathered.local.into_iter().map(|one| ((0..fragments.len()).collect(), one));

        for (numbers, response) in local.chain(gathered.remote) {
            for (at, mut result) in numbers.into_iter().zip(response.results) {
                all.results[at].partials.append(&mut result.partials);
                all.results[at].traces.append(&mut result.traces);
            }
            all.notes.append(response.notes);
        }

        Ok(all)
    }

    /// Evaluates each fragment (a selector with the functions directly above it) on this core, over
    /// raw `series` that were fetched for it. Yields regularly to other queries.
    async fn evaluate_series(
        &self,
        fragments: &[Fragment],
        series: Vec<Vec<DetailedSeries>>,
        mut notes: Notes,
        context: &ReadContext<'_>,
    ) -> Result<FragmentsResponse, CoordinatorError> {
        let mut results = Vec::new();
        let mut times_ms = Vec::new();
        let mut values = Vec::new();

        for (fragment, series) in fragments.iter().zip(series) {
            notes.count_series(&series);
            if let Some(range_ms) = fragment.range_ms() {
                let resolutions = series.iter().flat_map(|one| &one.details.resolutions);
                warn_of_resolution(&mut notes, range_ms, resolutions.map(|(_, ms)| *ms));
            }

            let now_ms = Timestamp(self.node.now_ns()).to_ms();
            let mut evaluation = FragmentEval::new(fragment).at_present(now_ms);
            let mut held = context.memory.hold();
            let mut turn = self.node.turns().begin_for(context.memory.owner()).await;

            for DetailedSeries { series, details } in series {
                times_ms.clear();
                values.clear();
                times_ms.extend(series.points.iter().map(|(ms, _)| *ms));
                values.extend(series.points.iter().map(|(_, value)| *value));

                let samples = Samples {
                    times_ms: &times_ms,
                    values: &values,
                    histograms: &series.histograms,
                    starts: &details.starts,
                    resolutions: &details.resolutions,
                    summaries: &[],
                };

                loop {
                    evaluation.push_some(series.labels.as_bytes(), &samples)?;
                    // Reset the count of work, so that the next call gets a new allowance before it
                    // pauses.
                    evaluation.take_work();
                    held.grow_to(evaluation.held_bytes())?;
                    if turn.is_over() {
                        self.shared.storage.memory.admit_query()?;
                        turn.next().await;
                    }
                    if !evaluation.has_steps_left() {
                        break;
                    }
                }
            }

            let _ = held.leave();
            results
                .push(FragmentResult { partials: vec![evaluation.finish()], traces: Vec::new() });
        }

        Ok(FragmentsResponse { results, notes })
    }
}

/// Has a remote cluster evaluate the `fragments` of a query on its own series, and return partial
/// results. `None` if it cannot, so that raw series must be read instead.
async fn push_down(
    sites: &SiteFanOut<'_>,
    asked: &AskedSite<'_>,
    fragments: &[Fragment],
    query: &FragmentsRequest,
) -> Result<Option<FragmentsResponse>, CoordinatorError> {
    let remote = asked.remote;
    if remote.raw_only_until.get().is_some_and(|until| time::now() < until) {
        return Ok(None);
    }

    let mut request = query.clone();
    request.matchers.extend(asked.part.clone());
    let digests = fragments.iter().map(Fragment::digest);
    request.fragments = asked.selectors.iter().copied().zip(digests).collect();

    let evaluated = sites.call(asked, "evaluate fragments", async |site, call| {
        let body = site.evaluate(&request.encode(), call).await?.value;
        let mut response = m3_io::in_slices(decode_within_memory(fragments, &body, call)).await?;
        let mut warnings = Vec::new();
        let mut limited = Vec::new();

        if let Some(FragmentsResponse { results, notes }) = &mut response {
            // Pass the warnings through `call`, which limits them as for any other response.
            warnings = std::mem::take(&mut notes.warnings);
            notes.limited.truncate(NOTES_MAX);
            notes.limited.retain_mut(|entry| {
                let Limited::Remote(text) = entry else { return true };
                limited.push(std::mem::take(text));
                false
            });

            for (core, _) in results.iter_mut().flat_map(|result| &mut result.traces) {
                *core = format!("site {}, {core}", remote.options.name);
            }
        }
        Ok(RemoteReply { value: response, warnings, limited })
    });

    match evaluated.await {
        Err(CoordinatorError::Remote { error: RemoteError::Unsupported, .. }) => Ok(None),
        other => other,
    }
}

/// Decodes the partial query results of a remote cluster. Their decoded size is not known in
/// advance, so it reserves twice the body's size, and doubles the reservation until decoding
/// succeeds.
async fn decode_within_memory(
    fragments: &[Fragment],
    body: &[u8],
    call: &RemoteCall,
) -> Result<Option<FragmentsResponse>, RemoteError> {
    let mut reserved = 0;
    while reserved < PARTIALS_BYTES_MAX {
        let allowed = (2 * reserved.max(body.len())).clamp(PARTIALS_BYTES_MIN, PARTIALS_BYTES_MAX);
        call.reserve((allowed - reserved) as u64)?;
        reserved = allowed;
        match FragmentsResponse::decode(fragments, &mut Reader::new(body, allowed)).await {
            Ok(response) => return Ok(response),
            Err(WireError::TooLarge) => {}
            Err(WireError::Malformed(what)) => {
                return Err(RemoteError::Malformed(format!("partial results: {what}")));
            }
        }
    }

    Err(RemoteError::TooLarge(format!("partial results of over {PARTIALS_BYTES_MAX} bytes")))
}

/// Copies of `fragments`, with the matcher `part` added to the selector of each.
fn restricted<'a>(
    fragments: impl Iterator<Item = &'a Fragment>,
    part: Option<&Matcher>,
) -> Vec<Fragment> {
    let mut fragments: Vec<_> = fragments.cloned().collect();
    fragments.iter_mut().for_each(|fragment| fragment.selection.matchers.extend(part.cloned()));
    fragments
}

/// The read of the raw samples that are needed to evaluate `fragment`, a part of a query with one
/// selector.
fn raw_read(fragment: &Fragment) -> RawRead {
    let selection = &fragment.selection;
    let end_ms = selection.end_ms.saturating_sub(i64::from(fragment.reads_open_end()));
    let matchers = selection.matchers.clone();
    let start_ms = selection.start_ms;
    let reach = ReadRange::of(fragment);
    let uses_starts = fragment.uses_starts();
    RawRead {
        query: SeriesQuery { matchers, start_ms, end_ms },
        for_query: Some(QueryRead { reach, uses_starts }),
        is_counter: fragment.reads_counters(),
    }
}
