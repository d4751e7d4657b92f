//! Reads the fragments of a query from the cores and nodes of this site.

use super::QueryEngine;
use super::trace::traces_of;
use crate::CoordinatorError;
use crate::fan_out::{NodeResults, RequestLimits};
use crate::fetch::{Limits, ReadContext};
use crate::read::owners::{Owners, Pending};
use crate::remote::wire::{FragmentResult, FragmentsResponse};
use crate::request::{FetchOptions, Limited, Notes, RESOLUTION_WARNING};
use crate::result_cache::{Change, Changes, Origin};
use crate::usage::names_of_stats;
use m3_dbnode::catalog::Source;
use m3_dbnode::request::{EvaluateFragment, FragmentResponse};
use m3_metric::Span;
use m3_metric::btree;
use m3_metric::fetch::{FetchStats, MetricStats};
use m3_query::Reads;
use m3_query::{Fragment, Partial};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

/// The most fragments of one query that are read concurrently. Each takes time slices on the cores,
/// and room on the connections to peers.
const FRAGMENTS_AT_ONCE: usize = 16;

/// The state of a fetch from this site's cores.
struct Running<'a> {
    context: &'a ReadContext<'a>,
    origin: Origin,
    /// For each fragment, whether it is read as originally planned. Otherwise it may be narrowed to
    /// the series that can match the other side of a join, but narrowing could hide a warning.
    is_whole: Vec<bool>,
    /// For the result cache: the change counters of the cores and nodes when they responded.
    changes: Changes,
}

impl QueryEngine {
    /// Evaluates the `fragments` (the parts of a query that run where the series are stored) in
    /// this cluster only. Returns the partial results, and the counters of changes to old samples
    /// by which the result cache validates them.
    pub(super) async fn fetch_local(
        &self,
        fragments: &[Fragment],
        context: &ReadContext<'_>,
    ) -> Result<(FragmentsResponse, Changes), CoordinatorError> {
        let ReadContext { fetch, memory, .. } = context;
        let mut earlier_bytes = None;

        let mut reader = self.fetcher.reader();
        if self.may_be_small(context) {
            reader.small = self.small.read_of(fragments).map(Rc::new);
        }

        let fetched = reader.with_owners(fetch, async |owners| {
            // This closure runs again if a node fails. Release the memory of the discarded attempt.
            let earlier_bytes = *earlier_bytes.get_or_insert(memory.left_bytes());
            memory.free_left(memory.left_bytes().saturating_sub(earlier_bytes));

            let sources = match context.sources.len() == fragments.len() {
                true => context.sources.to_vec(),
                false => self.choose_sources(fragments, fetch)?,
            };
            let is_whole = fragments
                .iter()
                .zip(&sources)
                .map(|(fragment, of)| may_warn_of_resolution(fragment, of))
                .collect();
            let origin = Origin { sources, ..Origin::default() };
            let mut running = Running { context, origin, is_whole, changes: Changes::default() };
            let response = self.fetch(fragments, &mut running, owners).await?;
            context.is_whole.replace(running.is_whole);
            context.origin.replace(running.origin);
            Ok((response, running.changes))
        });

        let ((mut response, changes), unmet) = fetched.await?;
        response.notes.add_unmet(unmet);
        Ok((response, changes))
    }

    fn may_be_small(&self, context: &ReadContext<'_>) -> bool {
        context.is_instant && self.fetcher.cluster.get().is_some()
    }

    /// For the selector of each of the `fragments`, the namespaces to read.
    pub(super) fn choose_sources(
        &self,
        fragments: &[Fragment],
        fetch: &FetchOptions,
    ) -> Result<Vec<Vec<Source>>, CoordinatorError> {
        let selections = fragments.iter().map(|fragment| &fragment.selection);
        selections
            .map(|of| self.fetcher.sources_of(fetch, &of.matchers, (of.start_ms, of.end_ms)))
            .collect()
    }

    /// Has all cores evaluate the `fragments`, each a selector with the functions that can run
    /// where its series are stored. Returns each fragment's partial results in the order of the
    /// cores.
    async fn fetch(
        &self,
        fragments: &[Fragment],
        running: &mut Running<'_>,
        owners: &Owners,
    ) -> Result<FragmentsResponse, CoordinatorError> {
        let mut results = Vec::from_iter(fragments.iter().map(|_| FragmentResult::default()));
        let mut notes = Notes::default();
        if fragments.is_empty() {
            return Ok(FragmentsResponse { results, notes });
        }

        let context = running.context;
        let reads = &context.reads;
        let order = reads.order(fragments.len());
        let mut pending = VecDeque::new();
        // The memory of each selector's result, once it has arrived.
        let mut sizes = vec![None; fragments.len()];

        let mut fetched_series = 0;
        let mut metrics = BTreeMap::new();
        let namespaces = self.fetcher.names(running.origin.sources.iter().flatten().copied());
        let mut stats = FetchStats { namespaces, ..FetchStats::default() };

        for (done, &at) in order.iter().enumerate() {
            for &next in &order[done + pending.len()..order.len().min(done + FRAGMENTS_AT_ONCE)] {
                if reads.waits_for(next).is_some_and(|other| sizes[other].is_none()) {
                    break;
                }
                let is_read = !reads.is_copy(next, awaited(reads, &results, next));
                let read =
                    is_read.then(|| running.read_fragment(fragments, &results, next, owners, None));
                pending.push_back(if next == at { read } else { read.map(Pending::spawn) });
            }

            let Some(of_fragment) = pending.pop_front().expect("the fragment was begun") else {
                let original = reads.waits_for(at).expect("a copy has an original");
                let bytes = sizes[original].expect("the original is done");
                results[at].partials =
                    Box::pin(self.copy(&mut results[original].partials, bytes, context)).await?;
                continue;
            };
            let (mut nodes, owners) = running.receive(of_fragment, (fragments, at), owners).await?;
            let matched = nodes.iter().flat_map(|node| &node.responses).map(|of| of.matched);
            fetched_series += matched.sum::<u64>().min(context.limits.series);
            context.tenants.check_series(fetched_series)?;

            running.note_origin(&nodes);
            if let Some(quotas) = over_limit(&nodes, &context.limits)? {
                notes.add_series_limit();
                running.discard(nodes);
                let again = running.read_fragment(fragments, &results, at, &owners, Some(quotas));
                nodes = running.take(again.by_node(&owners).await?.0)?;
            }

            let traces = nodes.iter().flat_map(traces_of).collect();
            let responses: Vec<_> = nodes.into_iter().flat_map(|node| node.responses).collect();
            for response in &responses {
                response.warnings.iter().for_each(|warning| notes.add_warning(warning.clone()));
                add_stats(&mut stats, &mut metrics, response);
            }

            if self.may_be_small(context) {
                self.small.note(&fragments[at], responses.iter().map(|one| one.bytes).sum());
            }
            if let Some(range_ms) = fragments[at].range_ms() {
                let resolutions = responses.iter().flat_map(|response| &response.resolutions_ms);
                warn_of_resolution(&mut notes, range_ms, resolutions.copied());
            }
            sizes[at] = Some(responses.iter().map(|response| response.held_bytes).sum());
            let partials = responses.into_iter().map(|response| response.partial);
            results[at] = FragmentResult { partials: partials.collect::<Result<_, _>>()?, traces };
        }

        stats.metrics = metrics.into_iter().collect();
        let selectors = fragments.iter().map(|fragment| fragment.selection.matchers.as_slice());
        self.uses.borrow_mut().record(selectors, names_of_stats(&stats.metrics));
        notes.fetched = Some(stats);
        Ok(FragmentsResponse { results, notes })
    }

    async fn copy(
        &self,
        partials: &mut Vec<Partial>,
        bytes: u64,
        context: &ReadContext<'_>,
    ) -> Result<Vec<Partial>, CoordinatorError> {
        let mut held = context.memory.hold();
        held.grow_to(bytes)?;
        _ = held.leave();

        let cores = self.cores(context);
        let pool = self.shared.pool();
        Ok(cores.run(Partial::copy_all(partials, &pool), &pool).await?)
    }
}

/// The partial results that the read of selector number `at` has to wait for: those of the other
/// operand of its join, or of an equal selector. Empty if it waits for none.
pub(super) fn awaited<'a>(
    reads: &Reads,
    results: &'a [FragmentResult],
    at: usize,
) -> &'a [Partial] {
    reads.waits_for(at).map_or(&[], |other| &results[other].partials)
}

impl Running<'_> {
    fn read_fragment(
        &self,
        fragments: &[Fragment],
        results: &[FragmentResult],
        at: usize,
        owners: &Owners,
        quotas: Option<Vec<Vec<u64>>>,
    ) -> Pending<FragmentResponse> {
        let ReadContext { deadline, memory, is_traced, reads, metrics, .. } = self.context;
        let request = EvaluateFragment {
            sources: self.origin.sources[at].clone(),
            fragment: match self.is_whole[at] {
                true => fragments[at].clone(),
                false => reads.fragment(at, &fragments[at], awaited(reads, results, at)),
            },
            checks_floats: self.needs_floats(at),
            is_serial: self.context.is_serial,
            series_max: self.context.series_max(),
            cut: quotas.is_some(),
            is_traced: *is_traced,
            shards: None,
        };

        let budget = Some(Arc::clone(memory));
        owners.read_shards(
            request,
            quotas,
            RequestLimits { deadline: *deadline, budget, metrics: metrics.clone() },
        )
    }

    fn needs_floats(&self, at: usize) -> bool {
        self.context.reads.needs_floats(at) && !self.is_whole[at]
    }

    /// Waits for the results of fragment (pushed-down selector) number `at`. It may have been read
    /// with extra matchers, to skip series that a join would drop. If its metric then turns out to
    /// have native histograms, it is read again without them, since histograms may raise
    /// annotations.
    async fn receive(
        &mut self,
        mut pending: Pending<FragmentResponse>,
        (fragments, at): (&[Fragment], usize),
        owners: &Owners,
    ) -> Result<(Vec<NodeResults<FragmentResponse>>, Owners), CoordinatorError> {
        loop {
            let (nodes, owners) = pending.by_node(owners).await?;
            let nodes = self.take(nodes)?;
            let is_final = |one: &FragmentResponse| one.has_only_floats || one.partial.is_err();
            if !self.needs_floats(at) || nodes.iter().flat_map(|node| &node.responses).all(is_final)
            {
                return Ok((nodes, owners));
            }

            self.discard(nodes);
            self.is_whole[at] = true;
            pending = self.read_fragment(fragments, &[], at, &owners, None);
        }
    }

    fn note_origin(&mut self, nodes: &[NodeResults<FragmentResponse>]) {
        let responses = || nodes.iter().flat_map(|node| &node.responses);
        self.origin.reads_all_raw |= responses().any(|response| response.reads_all_raw);

        let Limits { series, docs, exhaustive } = self.context.limits;
        if !exhaustive {
            let matched: u64 = responses().map(|response| response.matched).sum();
            let matched_docs: u64 = responses().map(|response| response.docs).sum();
            let share = f64::max(matched as f64 / series as f64, matched_docs as f64 / docs as f64);
            self.origin.limit_share = self.origin.limit_share.max(share);
        }
    }

    fn discard(&self, nodes: Vec<NodeResults<FragmentResponse>>) {
        let responses = nodes.into_iter().flat_map(|node| node.responses);
        self.context.memory.free_left(responses.map(|response| response.held_bytes).sum());
    }

    /// Counts the results of other nodes against the query's memory. For the result cache, it
    /// records each node's counters of changes to old samples.
    fn take(
        &mut self,
        mut nodes: Vec<NodeResults<FragmentResponse>>,
    ) -> Result<Vec<NodeResults<FragmentResponse>>, CoordinatorError> {
        for node in &mut nodes {
            if node.changes.is_empty() {
                let numbers = node.responses.iter().map(|response| response.change);
                node.changes = Change::of_cores(0, numbers);
            }

            self.changes.note(node.changes.iter().copied());
            if node.node.is_some() {
                for response in &mut node.responses {
                    let mut held = self.context.memory.hold();
                    held.grow_to(response.held_bytes)?;
                    response.held_bytes = held.leave();
                }
            }
        }
        Ok(nodes)
    }
}

/// Checks the series that all cores found against the limits. If there are too many and the result
/// may be truncated, returns how many series each core of each node may fetch in a second read.
fn over_limit(
    nodes: &[NodeResults<FragmentResponse>],
    limits: &Limits,
) -> Result<Option<Vec<Vec<u64>>>, CoordinatorError> {
    let responses = || nodes.iter().flat_map(|node| &node.responses);
    let matched = responses().map(|response| response.matched).sum();
    let docs = responses().map(|response| response.docs).sum();
    let Some(mut left) = check_limits(matched, docs, limits)? else { return Ok(None) };
    let mut take = |response: &FragmentResponse| {
        let quota = response.matched.min(left);
        left -= quota;
        quota
    };
    Ok(Some(nodes.iter().map(|node| node.responses.iter().map(&mut take).collect()).collect()))
}

/// Checks the `matched` series and their index `docs` against the limits. Returns `None` if they
/// are within them. Otherwise fails, or returns the number of series to keep if truncating is
/// allowed.
pub(super) fn check_limits(
    matched: u64,
    docs: u64,
    limits: &Limits,
) -> Result<Option<u64>, CoordinatorError> {
    // As in M3, a limit counts as exceeded when it is reached exactly.
    if matched < limits.series && docs < limits.docs {
        return Ok(None);
    }
    if limits.exhaustive {
        let shown = |limit: u64| if limit == u64::MAX { 0 } else { limit };
        return Err(CoordinatorError::Invalid(format!(
            "query exceeded limit: require_exhaustive=true, series_limit={}, series_matched={matched}, \
             docs_limit={}, docs_matched={docs}: narrow the selector, raise M3-Limit-Max-Series or \
             M3-Limit-Max-Docs, or accept a truncated result with M3-Limit-Require-Exhaustive: false",
            shown(limits.series),
            shown(limits.docs)
        )));
    }

    let per_doc = docs.div_ceil(matched.max(1)).max(1);
    Ok(Some(limits.series.min(limits.docs / per_doc)))
}

fn may_warn_of_resolution(fragment: &Fragment, sources: &[Source]) -> bool {
    fragment
        .range_ms()
        .is_some_and(|range_ms| sources.iter().any(|source| source.resolution_ms > range_ms))
}

/// Adds M3's warning if samples lie further apart than a selector's range is long. The result is
/// then an estimate from the neighboring samples ([`m3_query::resolution`]).
pub(super) fn warn_of_resolution(
    notes: &mut Notes,
    range_ms: i64,
    resolutions_ms: impl Iterator<Item = i64>,
) {
    let longer: BTreeSet<i64> = btree::set(resolutions_ms.filter(|ms| *ms > range_ms));
    if longer.is_empty() {
        return;
    }

    let longer: Vec<_> = longer.into_iter().map(|ms| Span::from_ms(ms).to_string()).collect();
    let range = Span::from_ms(range_ms);
    let resolutions = longer.join(", ");
    let text = format!("{RESOLUTION_WARNING}_range: {range}, resolutions: {resolutions}");
    if !notes.warnings.contains(&text) {
        notes.warnings.push(text.clone());
        notes.limited.push(Limited::Resolution(text));
    }
}

fn add_stats(
    stats: &mut FetchStats,
    metrics: &mut BTreeMap<String, MetricStats>,
    response: &FragmentResponse,
) {
    stats.responses += 1;
    stats.bytes += response.bytes;
    stats.series_with_samples += response.with_samples;

    let fetched: u64 =
        response.metrics.iter().map(|(_, metric)| metric.with_samples + metric.no_samples).sum();
    stats.series_no_samples += fetched.saturating_sub(response.with_samples);
    stats.series_aggregated += response.aggregated;
    for (name, of_core) in &response.metrics {
        *metrics.entry(name.clone()).or_default() += *of_core;
    }
}
