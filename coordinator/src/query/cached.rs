//! Range queries that use the result cache: only the steps that are not cached are evaluated.
//!
//! Invariant: the response has the same values, warnings and infos as an evaluation of the whole
//! range. So the new steps are read from the namespaces that would serve the whole range. Cached
//! steps are used only if they came from those same namespaces, and if retention hides none of
//! their samples.

use super::QueryEngine;
use crate::CoordinatorError;
use crate::cluster::layout::Side;
use crate::read_permit::ReadPermit;
use crate::request::{FetchOptions, Notes, QueryCost, QueryOutput, QueryRequest};
use crate::result_cache::{CACHEABLE_AFTER, CachedResult, Key, Origin, joined};
use crate::usage::names_of_stats;
use m3_dbnode::catalog::Source;
use m3_dbnode::read_range::ReadRange;
use m3_metric::value::Value;
use m3_metric::{Caller, Timestamp};
use m3_query::{ANNOTATIONS_MAX, Fragment, Plan, promql};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The most bytes of metric names by which a cached result's changes are tracked. Every request for
/// a fragment carries all these names. A query with more is invalidated by changes of any metric.
const METRICS_BYTES_MAX: usize = 1 << 10;

impl QueryEngine {
    /// Evaluates a query, or only its new steps if the others are cached.
    pub(super) async fn evaluate_new(
        &self,
        request: &QueryRequest,
        permit: ReadPermit,
    ) -> Result<QueryOutput, CoordinatorError> {
        let cache = &self.shared.results;
        let epoch = self.fetcher.cluster.get().map_or(0, |cluster| cluster.epoch_of(Side::Storage));
        let Some((key, last_ms)) = cache.is_on().then(|| key(request, epoch)).flatten() else {
            return self.evaluate_uncached(request, &[], permit).await;
        };

        // Determine up to which time results are cacheable before the query runs. A later time
        // could cover samples that arrive while it runs, and that it misses.
        let cacheable_ms = self.cacheable_ms();
        let refresh = Refresh { request, key: &key, last_ms, cacheable_ms, permit };
        if let Some(kept) = cache.find(&key, request.start_ms)
            && let Some(output) = self.refresh(refresh, kept).await?
        {
            cache.count(true);
            return Ok(output);
        }
        cache.count(false);

        let output = self.evaluate_uncached(request, &[], permit).await?;
        self.keep(refresh, &output);
        Ok(output)
    }

    /// Caches those steps of a complete result that are old enough.
    fn keep(
        &self,
        Refresh { request, key, last_ms, cacheable_ms, .. }: Refresh<'_>,
        output: &QueryOutput,
    ) {
        let start_ms = request.start_ms;
        let cacheable_ms = cacheable_ms.min(self.cacheable_ms());
        if let Value::Matrix(series) = &output.value
            && let Some(end_ms) =
                last_cacheable_step(output, (start_ms, last_ms, key.step_ms), cacheable_ms)
            && self.shared.results.has_room(series)
            && self.sources_like(request, &output.cost.origin).is_some()
        {
            let result = CachedResult {
                start_ms,
                end_ms,
                series: joined(series, (start_ms, end_ms), &[]),
                infos: output.notes.infos.clone(),
                fetched: output.notes.fetched.clone(),
                changes: output.cost.changes.clone(),
                cacheable_ms,
                metrics: output.cost.metrics.clone(),
                origin: output.cost.origin.clone(),
            };
            self.shared.results.keep(key.clone(), result);
        }
    }

    /// The namespaces from which each selector of the request would be read now. `origin` has those
    /// from which a result was read, and the result may be cached or reused only if they are the
    /// same; otherwise this returns `None`. Also `None` if retention hides samples in the range,
    /// since the result would then change as time passes.
    fn sources_like(&self, request: &QueryRequest, origin: &Origin) -> Option<Vec<Vec<Source>>> {
        let is_for_m3 = self.fetcher.is_for_m3(&request.fetch).ok()?;
        let plan = self.plan(promql::parse(&request.text).ok()?, request, is_for_m3).ok()?;
        let sources = self.choose_sources(plan.fragments(), &request.fetch).ok()?;

        let mut reads = plan.fragments().iter().zip(&sources);
        let expires = reads.any(|(fragment, of)| self.expires(fragment, of, origin.reads_all_raw));
        (!expires && origin.has_namespaces_of(&sources)).then_some(sources)
    }

    /// Whether retention may hide samples in the time range that the selector of `fragment` reads.
    fn expires(&self, fragment: &Fragment, sources: &[Source], reads_all_raw: bool) -> bool {
        let catalog = self.node.catalog();
        let clock_ns = self.node.cluster_time().latest_ns();
        let selector = &fragment.selection.matchers;

        sources.iter().any(|source| {
            let from_ms = if reads_all_raw { i64::MIN } else { source.from_ms };
            let (from_ns, _) = ReadRange::of(fragment).of_source(source, sources, from_ms);

            // Only a standalone node knows its oldest sample. In a cluster, other nodes may have
            // older ones.
            let is_alone = self.fetcher.cluster.get().is_none();
            let extent = catalog.extents.get(&source.namespace).filter(|_| is_alone);
            let oldest_ns = extent.map_or(i64::MIN, |of| of.range_ns().map_or(i64::MAX, |ns| ns.0));
            from_ns.max(oldest_ns) < catalog.complete_from_ns(source.namespace, selector, clock_ns)
        })
    }

    /// The time up to which results may be cached. It is read again after a query, since the
    /// heartbeats that the query waited for may have shown that this node's clock is ahead.
    fn cacheable_ms(&self) -> i64 {
        let now_ms = Timestamp(self.node.cluster_time().earliest_ns()).to_ms();
        now_ms.saturating_sub(CACHEABLE_AFTER.to_ms())
    }

    /// Evaluates the steps after `known_ms`. If there are none, it only asks the storage for its
    /// counters of writes and deletions of old samples, which show whether the cached result `kept`
    /// is still valid.
    async fn evaluate_after(
        &self,
        Refresh { request, key, last_ms, permit, .. }: Refresh<'_>,
        kept: &CachedResult,
        sources: &[Vec<Source>],
        known_ms: i64,
    ) -> Result<QueryOutput, CoordinatorError> {
        debug_assert_eq!(
            known_ms.rem_euclid(key.step_ms),
            key.phase_ms,
            "it is a step of the request"
        );
        if known_ms < last_ms {
            let new = QueryRequest { start_ms: known_ms + key.step_ms, ..request.clone() };
            return self.evaluate_uncached(&new, sources, permit).await;
        }

        let metrics = kept.fetched.iter().flat_map(|fetched| names_of_stats(&fetched.metrics));
        self.uses.borrow_mut().record(std::iter::empty(), metrics);

        let mut notes = Notes::default();
        let origin = Origin { sources: sources.to_vec(), ..Origin::default() };
        let mut cost = QueryCost { metrics: kept.metrics.clone(), origin, ..QueryCost::default() };
        if !kept.changes.is_empty() {
            let mut limits = self.fetcher.context(&request.fetch, permit).tenant_limits();
            limits.metrics.clone_from(&kept.metrics);
            let reader = self.fetcher.reader();
            let changes = reader.with_owners(&request.fetch, async |owners| {
                Ok(owners.last_changes(&limits).await?)
            });
            let (changes, unmet) = changes.await?;
            cost.changes.note(changes);
            notes.add_unmet(unmet);
        }
        Ok(QueryOutput { value: Value::Matrix(Vec::new()), notes, cost })
    }

    /// Builds the response from the still valid steps of the cached result `kept`, and an
    /// evaluation of the steps after them. Updates the cache. `None` if the cached result cannot be
    /// used.
    async fn refresh(
        &self,
        refresh: Refresh<'_>,
        kept: Arc<CachedResult>,
    ) -> Result<Option<QueryOutput>, CoordinatorError> {
        let Refresh { request, key, last_ms, cacheable_ms, .. } = refresh;
        let cache = &self.shared.results;
        let Some(sources) = self.sources_like(request, &kept.origin) else { return Ok(None) };

        // Info annotations do not say which steps caused them, so the cached ones may not apply to
        // this range. So at least one step is evaluated again, and must raise the same annotations.
        let mut known_ms = kept.end_ms;
        if !kept.infos.is_empty() {
            known_ms = known_ms.min(last_ms.saturating_sub(key.step_ms));
        }

        // Storage counts writes and deletions of old samples, but those counters arrive only with
        // an evaluation. If they show that cached steps are outdated, evaluate again from an
        // earlier step. There are counters for only a few sample ages, so the loop ends soon.
        let mut output = loop {
            let output = self.evaluate_after(refresh, &kept, &sources, known_ms).await?;
            // The new range may read other metrics: the selectors of a subquery are not read if it
            // has no step in that range.
            let is_comparable =
                output.cost.metrics == kept.metrics && output.cost.origin.sources == sources;
            match kept.valid_until(&output.cost.changes).filter(|_| is_comparable) {
                Some(valid_ms) if valid_ms >= known_ms => break output,
                Some(valid_ms) if valid_ms >= request.start_ms => {
                    known_ms = valid_ms - (valid_ms - request.start_ms) % key.step_ms;
                }
                _ => return Ok(None),
            }
        };

        output.cost.origin.include(&kept.origin);
        let has_all_infos = kept.infos.iter().all(|info| output.notes.infos.contains(info));
        if !has_all_infos || output.cost.origin.limit_share >= 1.0 {
            return Ok(None);
        }

        let cacheable_ms = cacheable_ms.min(self.cacheable_ms());
        let end_ms = last_cacheable_step(
            &output,
            (known_ms + key.step_ms, last_ms, key.step_ms),
            cacheable_ms,
        );
        let Value::Matrix(series) = &mut output.value else { return Ok(Some(output)) };
        let new = std::mem::take(series);
        *series = joined(&kept.series, (request.start_ms, known_ms.min(last_ms)), &new);

        output.notes.fetched.clone_from(&kept.fetched);
        self.reserve_response(&mut output)?;

        if output.cost.changes != kept.changes {
            self.keep(refresh, &output);
            return Ok(Some(output));
        }
        drop(kept);

        if let Some(end_ms) = end_ms
            && let Some(mut kept) = cache.take(key, &output.cost.changes)
        {
            // Another core may have extended the result meanwhile.
            if kept.end_ms == known_ms {
                kept.extend(&new, request.start_ms, end_ms);
                kept.cacheable_ms = cacheable_ms;
                kept.infos.clone_from(&output.notes.infos);
                kept.origin.clone_from(&output.cost.origin);
            }
            cache.keep(key.clone(), kept);
        }
        Ok(Some(output))
    }
}

/// The metrics that a plan reads; empty unless every selector names one.
pub(super) fn metrics_of(plan: &Plan) -> Vec<String> {
    let names = plan.fragments().iter().map(|fragment| fragment.selection.metric());
    let names = names.collect::<Option<BTreeSet<_>>>().unwrap_or_default();
    if names.iter().map(|name| name.len()).sum::<usize>() > METRICS_BYTES_MAX {
        return Vec::new();
    }
    names.into_iter().map(str::to_owned).collect()
}

/// A range query that may be cached.
#[derive(Clone, Copy)]
struct Refresh<'a> {
    request: &'a QueryRequest,
    key: &'a Key,
    /// The query's last step.
    last_ms: i64,
    /// Steps up to this time are old enough to be cached.
    cacheable_ms: i64,
    permit: ReadPermit,
}

/// The last cacheable step of a result with the steps `start_ms..=last_ms`, if there is one.
fn last_cacheable_step(
    output: &QueryOutput,
    (start_ms, last_ms, step_ms): (i64, i64, i64),
    cacheable_ms: i64,
) -> Option<i64> {
    let QueryOutput { notes, cost, .. } = output;
    let has_all_infos = notes.infos.len() <= ANNOTATIONS_MAX;
    let is_whole = notes.warnings.is_empty() && notes.limited.is_empty() && has_all_infos;
    let looks_ahead = cost.fetched_until_ms.is_some_and(|until_ms| until_ms > last_ms);
    let until_ms = cost.origin.stable_until_ms(cacheable_ms.min(last_ms));
    if !is_whole || cost.has_other_sites || looks_ahead || until_ms < start_ms {
        return None;
    }
    Some(until_ms - (until_ms - start_ms) % step_ms)
}

/// The cache key of a request, and the time of its last step. `None` if the request must not use
/// the cache, for example because its steps depend on its range.
fn key(request: &QueryRequest, epoch: i64) -> Option<(Key, i64)> {
    let QueryRequest { text, start_ms, end_ms, fetch, .. } = request;
    let step_ms = request.step_ms.filter(|step| *step > 0)?;
    let is_plain = request.series_shown_max.is_none_or(|limit| limit == 0)
        && !request.counts_samples
        && !request.is_traced
        && request.uses_cache;
    if !is_plain || depends_on_range(text) {
        return None;
    }

    let steps = end_ms.checked_sub(*start_ms)?.div_euclid(step_ms);
    let last_ms = start_ms.checked_add(steps.checked_mul(step_ms)?)?;
    // Make sure that adding two more steps cannot overflow.
    last_ms.checked_add(step_ms.checked_mul(2)?)?;

    let phase_ms = start_ms.rem_euclid(step_ms);
    let text = text.clone();
    let caller = fetch.caller.clone();
    let timeout = Duration::ZERO;
    let fetch = FetchOptions { timeout, caller: Caller::default(), ..fetch.clone() };
    let fetch = format!("{fetch:?}");
    Some((Key { text, step_ms, phase_ms, steps, caller, fetch, epoch }, last_ms))
}

/// Whether a step's value may depend on the query's first or last step: through `@ end()`, or the
/// functions that return the range or step. This only scans the text, so a false match, such as an
/// `@` in a label value, also prevents caching.
fn depends_on_range(text: &str) -> bool {
    // A comment may stand between a name and its parenthesis.
    let text = text.to_ascii_lowercase();
    let is_called = |rest: &str| rest.starts_with(['(', '#']);
    let calls = |name: &str| {
        text.match_indices(name).any(|(at, _)| is_called(text[at + name.len()..].trim_start()))
    };
    text.contains('@') || ["start", "end", "range", "step"].into_iter().any(calls)
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_metric::fetch::TagRestriction;

    #[test]
    fn results_that_depend_on_the_first_or_last_step_are_not_cached() {
        for text in
            ["a @ end()", "end()", "time() - START ( )", "a[range()]", "step()", "end # now\n()"]
        {
            assert!(depends_on_range(text), "{text}");
        }
        for text in ["sum(rate(requests_range[5m]))", "start_time", "a{b=\"end\"}"] {
            assert!(!depends_on_range(text), "{text}");
        }
    }

    #[test]
    fn a_result_is_cached_per_caller() {
        let key_of = |caller: Caller, timeout_s| {
            let fetch = FetchOptions {
                caller,
                timeout: Duration::from_secs(timeout_s),
                ..FetchOptions::default()
            };

            let request = QueryRequest {
                text: "up".to_owned(),
                start_ms: 0,
                end_ms: 10,
                step_ms: Some(1),
                series_shown_max: None,
                counts_samples: false,
                is_traced: false,
                uses_cache: true,
                fetch,
            };
            key(&request, 0).unwrap().0
        };

        let everybody = key_of(Caller::default(), 1);
        assert_eq!(everybody, key_of(Caller::default(), 2));

        let tenants = Some(m3_metric::TenantScope::of_one("team", "a"));
        let tenant = Caller { tenants, ..Caller::default() };
        let restriction =
            Some(TagRestriction { matchers: Vec::new(), strip: vec!["b".to_owned()] });
        for other in [tenant, Caller { restriction, ..Caller::default() }] {
            assert_ne!(everybody, key_of(other, 1));
        }
    }

    #[test]
    fn steps_are_kept_that_no_later_sample_can_change() {
        let output = |fetched_until_ms| QueryOutput {
            value: Value::Matrix(Vec::new()),
            notes: Notes::default(),
            cost: QueryCost { fetched_until_ms, ..QueryCost::default() },
        };
        let steps = (0, 7_200_000, 3_600_000);
        let until = |output, cacheable_ms| last_cacheable_step(&output, steps, cacheable_ms);
        assert_eq!(until(output(None), i64::MAX), Some(7_200_000));
        assert_eq!(until(output(Some(7_200_000)), 7_199_999), Some(3_600_000));
        assert_eq!(until(output(Some(7_200_000)), -1), None);

        // A query with `offset -30m` reads samples from after its last step, so it is not cached.
        assert_eq!(until(output(Some(9_000_000)), i64::MAX), None);
    }
}
