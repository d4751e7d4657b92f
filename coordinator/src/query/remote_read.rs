//! Raw samples of whole series, of all sites: for remote read and federation, and for queries that
//! are not pushed down.

use super::QueryEngine;
use super::fragments::check_limits;
use crate::CoordinatorError;
use crate::fan_out::RequestLimits;
use crate::fetch::{ReadContext, ReadKind};
use crate::read::owners::Owners;
use crate::remote::fan_out::SiteFanOut;
use crate::remote::merge::{DetailedSeries, RANGE_MIN_MS, merge, retain};
use crate::remote::{SeriesQuery, details};
use crate::request::{FetchOptions, Limited, Notes, ReadOutput, ReadRequest, Selection};
use crate::usage::names_of_series;
use m3_dbnode::read_range::range_ns;
use m3_dbnode::request::{METRIC_NAMES_MAX, QueryRead, ReadSeries};
use m3_index::Matchers;
use m3_io::{boxed, time};
use m3_metric::fetch::{FetchStats, MetricStats};
use m3_metric::labels::METRIC_NAME;
use m3_metric::value::Series;
use m3_metric::{Matcher, slices};
use m3_query::{QueryError, promql};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The series of one selector to read.
#[derive(Clone)]
pub(super) struct RawRead {
    pub query: SeriesQuery,
    /// What a query needs besides the samples of the range.
    pub for_query: Option<QueryRead>,
    /// Whether the query treats the series as counters, as `rate` does.
    pub is_counter: bool,
}

impl RawRead {
    /// The query to send to a remote cluster. An extra matcher tells it that m3ring is asking, and
    /// what it needs besides the samples.
    pub(super) fn for_site(&self) -> SeriesQuery {
        let mut query = self.query.clone();
        query.matchers.push(details::marker(self.for_query));
        query
    }

    /// This read, with its start moved back if its range is shorter than [`RANGE_MIN_MS`]. Merging
    /// several clusters' copies of a series needs that much of it.
    fn extended(&self) -> Self {
        let mut read = self.clone();
        let SeriesQuery { start_ms, end_ms, .. } = &mut read.query;
        *start_ms = end_ms.saturating_sub(RANGE_MIN_MS).min(*start_ms);
        if let Some(for_query) = &mut read.for_query {
            for_query.reach.range_ns.0 = range_ns(*start_ms, *end_ms).0;
        }
        read
    }
}

/// Drops the samples that a `query` does not ask for. Returns whether any are left.
fn trim(query: &SeriesQuery, DetailedSeries { series, details }: &mut DetailedSeries) -> bool {
    let (from_ms, _) = details::times_of(query, &series.labels, details);
    retain(series, |ms| ms >= from_ms);
    !(series.points.is_empty() && series.histograms.is_empty())
}

/// The warning of a node with `remote_only` to another site that reads from it. The node serves no
/// series of its own, and does not pass the read on.
const ONLY_REMOTES: &str = "a site with coordinator.filter.read: remote_only was asked for its \
    own series. Sites do not pass reads on: list its remotes in place of it";

/// The series of each read, and the warnings.
type RawOutput = (Vec<Vec<DetailedSeries>>, Notes);

impl QueryEngine {
    /// Reads the series of each request; the outputs have the same order.
    #[boxed]
    pub async fn read(
        &self,
        requests: &[ReadRequest],
        fetch: &FetchOptions,
    ) -> Result<(Vec<ReadOutput>, Notes), CoordinatorError> {
        let permit = self.fetcher.admit(fetch).await?;
        let context = self.fetcher.context(fetch, permit);
        let work = self.read_all(requests, &context);
        time::timeout(fetch.timeout, work).await.unwrap_or(Err(CoordinatorError::Timeout))
    }

    /// Runs `work`, which pauses regularly (see [`slices`]), in the time slices of the read's
    /// tenant.
    pub(super) async fn in_turns<F: Future>(
        &self,
        context: &ReadContext<'_>,
        work: F,
    ) -> F::Output {
        self.node.turns().run(context.memory.owner(), work).await
    }

    async fn read_all(
        &self,
        requests: &[ReadRequest],
        context: &ReadContext<'_>,
    ) -> Result<(Vec<ReadOutput>, Notes), CoordinatorError> {
        let fetch = context.fetch;
        let waits = self.fetcher.waits(fetch)?;
        let restriction = fetch.caller.restriction.as_ref();
        let mut outputs = Vec::new();
        let mut reads = Vec::new();
        let mut is_from_site = false;
        for ReadRequest { selection, start_ms, end_ms } in requests {
            let mut matchers = match selection {
                Selection::Matchers(matchers) => matchers.clone(),
                Selection::Text(text) => promql::parse_selector(text).map_err(QueryError::from)?,
            };
            outputs.push(ReadOutput { matchers: matchers.clone(), series: Vec::new() });
            matchers.extend(restriction.into_iter().flat_map(|t| t.matchers.iter().cloned()));
            let mut query = SeriesQuery { matchers, start_ms: *start_ms, end_ms: *end_ms };
            let for_query = details::wanted_by(&query);
            is_from_site |= query.matchers.extract_if(.., |m| details::is_marker(m)).count() > 0;
            reads.push(RawRead { query, for_query, is_counter: false });
        }

        // A read that comes from another m3ring cluster must not fan out to remotes again, or it
        // could loop. For example, if this cluster reads from a Prometheus that has this cluster
        // among its own remotes, the read comes back here.
        let selectors = reads.iter().map(|read| read.query.matchers.as_slice());
        let sites = self.fetcher.sites(ReadKind::Series, selectors, context);
        let sites = sites.filter(|_| !is_from_site);
        let (found, mut notes) = self.read_raw(sites.as_ref(), &reads, context).await?;
        if let Some(sites) = sites {
            sites.finish(&mut notes);
        }
        if is_from_site && self.fetcher.reads_only_remotes() {
            notes.add_warning(ONLY_REMOTES.to_owned());
        }

        let stats = notes.fetched.get_or_insert_default();
        for (output, series) in outputs.iter_mut().zip(found) {
            let strip = restriction.map_or(&[][..], |restriction| &restriction.strip);
            output.series = self.in_turns(context, for_client(series, strip)).await;
            stats.series_with_samples += output.series.len() as u64;
            stats.bytes += output.series.iter().map(bytes_of).sum::<u64>();
        }
        stats.series_waited = if waits { stats.series_with_samples } else { 0 };
        // Reserve twice the samples' size for the response. Protobuf takes about as much as the
        // samples in memory, and JSON takes more.
        let bytes = 2 * stats.bytes;
        self.fetcher.hold(&mut notes, bytes)?;
        Ok((outputs, notes))
    }

    /// Reads raw series from `sites` (this cluster and remote ones), or from this cluster alone if
    /// that is `None`. Copies of a series are merged, and the series are sorted by labels.
    pub(super) async fn read_raw(
        &self,
        sites: Option<&SiteFanOut<'_>>,
        reads: &[RawRead],
        context: &ReadContext<'_>,
    ) -> Result<RawOutput, CoordinatorError> {
        let Some(sites) = sites else { return self.read_local(reads, None, context).await };
        let extend =
            |read: &RawRead| if sites.is_disjoint() { read.clone() } else { read.extended() };
        let extended: Vec<_> = reads.iter().map(extend).collect();
        let queries: Vec<_> = extended.iter().map(RawRead::for_site).collect();
        let gathered = Box::pin(sites.gather(
            async |part| self.read_local(&extended, part, context).await,
            async |asked| sites.read(asked, &queries).await,
        ));
        let gathered = gathered.await?;
        let mut found: Vec<Vec<DetailedSeries>> = reads.iter().map(|_| Vec::new()).collect();
        let mut notes = Notes::default();
        for (of_reads, more) in gathered.local {
            found.iter_mut().zip(of_reads).for_each(|(all, series)| all.extend(series));
            notes.append(more);
        }
        for (numbers, of_reads) in gathered.remote {
            for (at, series) in numbers.into_iter().zip(of_reads) {
                found[at].extend(series);
                notes.fetched.get_or_insert_default().responses += 1;
            }
        }

        let mut different = None;
        for ((all, read), extended) in found.iter_mut().zip(reads).zip(&extended) {
            let mut turn = self.node.turns().begin_for(context.memory.owner()).await;
            // The sort is stable, so for equal labels the local series stays first, then each
            // remote's.
            turn.run(sort(all)).await;
            for one in std::mem::take(all) {
                match all.last_mut().filter(|last| last.series.labels == one.series.labels) {
                    Some(first) => {
                        if merge(first, one, read.is_counter) && different.is_none() {
                            different = Some(first.series.labels.quoted_id());
                        }
                    }
                    None => all.push(one),
                }
                turn.next_if_over().await;
            }

            if extended.query.start_ms < read.query.start_ms {
                let query = read.for_site();
                for mut one in std::mem::take(all) {
                    if trim(&query, &mut one) {
                        all.push(one);
                    }
                    turn.next_if_over().await;
                }
            }
        }

        notes.warnings.extend(different.map(|id| {
            format!(
                "sites have different counters with equal labels, such as {id}, and only one of \
                 them counts: give the series of each site a label of their own"
            )
        }));
        Ok((found, notes))
    }

    /// Reads series from this cluster, without its remotes. If the matcher `part` is given, it
    /// returns only the series that match it, plus the results of this cluster's recording and
    /// alerting rules.
    async fn read_local(
        &self,
        reads: &[RawRead],
        part: Option<&Matcher>,
        context: &ReadContext<'_>,
    ) -> Result<RawOutput, CoordinatorError> {
        let fetch = context.fetch;
        let mut found = Vec::new();
        let mut notes = Notes::default();
        let mut all_sources = Vec::new();
        let mut missing = BTreeSet::new();
        let mut unmet = None;

        for read in reads {
            let SeriesQuery { matchers, start_ms, end_ms } = &read.query;
            let remotes = self.fetcher.remotes.get();
            let with_rules = part.zip(remotes).filter(|(_, of)| of.selects_rule_metric(matchers));
            let part = part.filter(|_| with_rules.is_none());
            let output = self.fetcher.reader().with_owners(fetch, async |owners| {
                let sources = self.fetcher.sources(fetch, (*start_ms, *end_ms))?;
                all_sources.extend_from_slice(&sources);

                let request = ReadSeries {
                    sources,
                    matchers: matchers.iter().chain(part).cloned().collect(),
                    start_ms: *start_ms,
                    end_ms: *end_ms,
                    series_max: context.series_max(),
                    cut: !context.limits.exhaustive || context.series_max() < context.limits.series,
                    samples_max: self.shared.query.samples_max,
                    is_counted: !fetch.is_check,
                    shards: None,
                    for_query: read.for_query,
                };
                self.read_one(request, context, owners).await
            });

            let ((mut series, is_cut, warnings), of_read) = output.await?;
            if let Some((part, remotes)) = with_rules {
                let part = Matchers::compile(std::slice::from_ref(part))?;
                let keep = slices::for_each(std::mem::take(&mut series), |one| {
                    let labels = &one.series.labels;
                    if part.matches(labels.as_bytes()) || remotes.is_rule_result(labels) {
                        series.push(one);
                    }
                });
                self.in_turns(context, keep).await;
            }

            missing.extend(warnings);
            unmet = unmet.or(of_read);
            match read.for_query {
                Some(_) if is_cut => notes.add_series_limit(),
                None if is_cut => notes.add_limited(Limited::Series),
                _ => {}
            }

            if !fetch.is_check {
                let mut names = BTreeSet::new();
                let all = names_of_series(series.iter().map(|one| &one.series));
                self.in_turns(context, slices::for_each(all, |name| _ = names.insert(name))).await;
                self.uses.borrow_mut().record([matchers.as_slice()].into_iter(), names.into_iter());
            }
            found.push(series);
        }

        notes.add_unmet(unmet);
        // Report missing files in `limited` too, which becomes a response header. The bodies of
        // remote read and federation have no place for warnings.
        notes.limited.extend((!missing.is_empty()).then_some(Limited::MissingFiles));
        notes.warnings.extend(missing);

        let namespaces = self.fetcher.names(all_sources.into_iter());
        let responses = reads.len() as u64;
        notes.fetched = Some(FetchStats { namespaces, responses, ..FetchStats::default() });
        Ok((found, notes))
    }

    /// Reads the series of one selector from this cluster, without its remotes. Also returns
    /// whether a limit left series out, and warnings about block files that are corrupt or gone.
    async fn read_one(
        &self,
        request: ReadSeries,
        context: &ReadContext<'_>,
        owners: &Owners,
    ) -> Result<(Vec<DetailedSeries>, bool, Vec<String>), CoordinatorError> {
        let is_for_query = request.for_query.is_some();
        let is_charged = is_for_query || context.memory.owner().is_some();
        let budget = is_charged.then(|| Arc::clone(&context.memory));
        let read =
            owners.read_shards(request, None, RequestLimits { budget, ..context.deadline.into() });
        let responses = Vec::from_iter(read.all().await?);
        let mut series =
            Vec::with_capacity(responses.iter().flatten().map(|of| of.series.len()).sum());
        let mut warnings = Vec::new();
        let mut matched = 0;
        let mut docs = 0;

        for of_core in responses {
            let mut of_core = of_core?;
            let details = of_core.details.unwrap_or_default();
            matched += details.matched.max(of_core.series.len() as u64);
            docs += details.docs;
            let details =
                details.series.into_iter().chain(std::iter::repeat_with(Default::default));
            let each = of_core.series.into_iter().zip(details);
            let each = each.map(|(series, details)| DetailedSeries { series, details });
            self.in_turns(context, slices::for_each(each, |one| series.push(one))).await;
            warnings.append(&mut of_core.warnings);
        }

        let most = match series_kept(context, matched, docs, is_for_query) {
            Ok(most) => most,
            Err(error) => {
                self.in_turns(context, slices::drop_all(series)).await;
                return Err(error);
            }
        };
        let kept = most.and_then(|most| most.try_into().ok()).unwrap_or(usize::MAX);
        self.in_turns(context, sort(&mut series)).await;
        self.in_turns(context, slices::truncate(&mut series, kept)).await;

        if is_for_query {
            let samples: u64 = series.iter().map(|one| one.series.weight()).sum();
            if samples > self.shared.query.samples_max {
                return Err(QueryError::TooManySamples.into());
            }
            context.hold_raw(series.iter().map(|one| bytes_of(&one.series)).sum())?;
        }
        Ok((series, most.is_some(), warnings))
    }
}

/// Checks a read against the limits. Returns `None` if it is within them. Otherwise fails, or
/// returns the number of series to keep if truncating is allowed.
fn series_kept(
    context: &ReadContext<'_>,
    matched: u64,
    docs: u64,
    is_for_query: bool,
) -> Result<Option<u64>, CoordinatorError> {
    let limits = &context.limits;
    context.tenants.check_series(matched.min(limits.series))?;
    if !is_for_query && limits.exhaustive && matched >= limits.series {
        return Err(CoordinatorError::Invalid(format!(
            "remote read matches {matched} series, the limit is {}: narrow the matchers, raise \
             M3-Limit-Max-Series, or accept a truncated result with \
             M3-Limit-Require-Exhaustive: false",
            limits.series
        )));
    }

    check_limits(matched, docs, limits)
}

async fn sort(series: &mut Vec<DetailedSeries>) {
    slices::sort_by(series, |a, b| a.series.labels.cmp(&b.series.labels)).await;
}

/// Prepares sorted series for a remote read response. It adds extra series that carry what the
/// protocol has no field for, such as start timestamps and resolutions (see [`details`]), and
/// removes the labels in `strip`.
async fn for_client(found: Vec<DetailedSeries>, strip: &[String]) -> Vec<Series> {
    let mut lists = Vec::new();
    let series = slices::collect(found.into_iter().map(|one| {
        lists.extend(details::encode(&one));
        one.series
    }))
    .await;
    if lists.is_empty() && strip.is_empty() {
        return series;
    }

    let mut series = slices::concat(vec![series, lists]).await;
    if !strip.is_empty() {
        let is_kept = |name: &str| !strip.iter().any(|other| other == name);
        slices::for_each(&mut series, |one| one.labels = one.labels.filtered(is_kept)).await;
    }
    slices::sort_by(&mut series, |a, b| a.labels.cmp(&b.labels)).await;
    series
}

impl Notes {
    /// Adds series that a query evaluates to the statistics.
    pub(super) fn count_series(&mut self, series: &[DetailedSeries]) {
        let stats = self.fetched.get_or_insert_default();
        for DetailedSeries { series, details } in series {
            let aggregated = u64::from(details.resolutions.iter().any(|(_, ms)| *ms > 0));
            stats.series_with_samples += 1;
            stats.series_aggregated += aggregated;
            stats.bytes += bytes_of(series);

            let name = series.labels.get(METRIC_NAME).unwrap_or_default();
            let unaggregated = 1 - aggregated;
            let counts = MetricStats { no_samples: 0, with_samples: 1, aggregated, unaggregated };
            match stats.metrics.binary_search_by(|(known, _)| known.as_str().cmp(name)) {
                Ok(at) => stats.metrics[at].1 += counts,
                Err(at) if stats.metrics.len() < METRIC_NAMES_MAX => {
                    stats.metrics.insert(at, (name.to_owned(), counts));
                }
                Err(_) => {}
            }
        }
    }
}

/// The bytes of a series' labels and samples, roughly.
fn bytes_of(series: &Series) -> u64 {
    series.labels.as_bytes().len() as u64 + 16 * series.weight()
}
