//! Exports: the raw samples of any number of series, read in pieces of bounded size (decision
//! 0055).
//!
//! An export goes through the days that have samples, the oldest first. [`pieces`] divides a day.
//! Each piece is an ordinary read of series, so it is replicated and hedged like any other, and
//! storage holds nothing between two of them.
//!
//! Invariants: every sample is returned once, and those of a series in order of time. An export
//! that cannot read some samples fails. It only warns if a part of its range is left only in
//! aggregated namespaces.

mod pieces;

use crate::CoordinatorError;
use crate::fan_out::RequestLimits;
use crate::fetch::Fetcher;
use crate::read::owners::{Owners, UnmetLevel};
use crate::request::{ExportRequest, FetchOptions};
use crate::search::{check_patterns, retain_by_match};
use m3_dbnode::catalog::Source;
use m3_dbnode::error::FetchError;
use m3_dbnode::query_memory::Reservation;
use m3_dbnode::request::{
    MetadataQuery, MetadataResponse, QueryRead, ReadSeries, SearchLabels, SeriesRead,
};
use m3_dbnode::storage::range_ns;
use m3_dbnode::turn::QueryTurn;
use m3_index::Matchers;
use m3_io::{boxed, time};
use m3_metric::fetch::StorageRestriction;
use m3_metric::labels::{METRIC_NAME, TEMPORALITY, is_delta};
use m3_metric::quote::quote;
use m3_metric::value::Series;
use m3_metric::{Matcher, Timestamp, slices};
use m3_query::{QueryError, promql};
use pieces::{Excess, Piece, PieceLimits, Pieces};
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

const DAY_MS: i64 = 86_400_000;
/// Pieces are collected into one batch until it has this many bytes. A series appears once in a
/// batch, so a small export lists each series once.
const BATCH_BYTES: u64 = 4 << 20;
/// One search for the next day with samples covers at most its distance from the present, divided
/// by this number: 10 days when it begins 160 days ago. So a single search does not open a large
/// part of the block files.
const SEARCHED_PART: i64 = 16;
/// The pause before a read that found no memory is repeated.
const MEMORY_PAUSE: Duration = Duration::from_millis(250);

/// An export in progress. It covers this site only.
pub struct Export {
    reader: PieceReader,
    /// The selectors, compiled. A series belongs to the first one that matches it.
    matchers: Vec<Matchers>,
    requested_ms: RangeInclusive<i64>,
    /// The first and last millisecond that remain to be exported after the current day.
    left_ms: (i64, i64),
    keeps_days_apart: bool,
    pieces: Pieces,
    /// The memory of the series that were returned last.
    held: Reservation,
}

/// Sends the requests of an export.
struct PieceReader {
    fetcher: Rc<Fetcher>,
    fetch: FetchOptions,
    /// The selectors of the request, each with the caller's restriction added.
    selectors: Vec<Vec<Matcher>>,
    /// The first exported metric that has deltas, and whether it has the `__temporality__` label.
    deltas: OnceCell<(String, bool)>,
}

impl Export {
    pub(crate) fn new(
        fetcher: Rc<Fetcher>,
        request: ExportRequest,
    ) -> Result<Self, CoordinatorError> {
        let selectors = selectors_of(&request)?;
        check_patterns(&selectors)?;

        let matchers = Matchers::compile_all(&selectors)
            .map_err(|error| CoordinatorError::Selector(error.to_string()))?;
        let ExportRequest { start_ms, end_ms, keeps_days_apart, mut fetch, .. } = request;
        if fetch.storage.is_empty() {
            fetch.storage.push(StorageRestriction::Unaggregated);
        }

        let held = fetcher.memory(&fetch).hold();
        let reader = PieceReader { fetcher, fetch, selectors, deltas: OnceCell::new() };
        let left_ms = reader.narrow((start_ms, end_ms))?;
        Ok(Self {
            reader,
            matchers,
            requested_ms: start_ms..=end_ms,
            left_ms,
            keeps_days_apart,
            pieces: Pieces::default(),
            held,
        })
    }

    /// Warns if only aggregated namespaces have a part of the range. Call it before [`Self::next`].
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let PieceReader { fetcher, fetch, selectors, .. } = &self.reader;
        if !fetch.storage.contains(&StorageRestriction::Unaggregated) {
            return None;
        }

        let catalog = fetcher.node.catalog();
        let raw = catalog.unaggregated();
        let clock_ns = fetcher.node.now_ns();
        let cutoffs = catalog.cutoffs(raw.id, i64::MIN, || clock_ns);
        let downsampled_ns = cutoffs.as_ref().and_then(|cutoffs| {
            selectors.iter().filter_map(|one| cutoffs.downsampled_before(one)).max()
        });

        let first_ns = Timestamp::from_ms_saturating(self.left_ms.0).0;
        if let Some(until_ns) = downsampled_ns.filter(|until_ns| first_ns < *until_ns) {
            return Some(format!(
                "a retention rule downsamples series that this export may match, so it lacks their \
                 floats before {}. Export the rule's aggregated namespace too, after m3ring \
                 downsample backfill",
                Timestamp(until_ns).second()
            ));
        }

        let kept_ns = catalog.retention_now_ns(clock_ns).saturating_sub(raw.options.retention.0);
        let by_policy = selectors.iter().filter_map(|one| cutoffs.as_ref()?.latest_of(one));
        let kept_ns = by_policy.fold(kept_ns, i64::max);
        let tenants = catalog.tenants_read(&fetch.caller, &[]);
        let older = catalog.with_older_samples(&tenants, self.requested_ms.clone(), kept_ns);
        let names = Vec::from_iter(older.iter().map(|one| quote(&one.name))).join(", ");
        (!older.is_empty()).then(|| {
            format!(
                "this export has only raw samples, and those of a part of its range may have \
                 expired. Export these aggregated namespaces too: {names}"
            )
        })
    }

    /// Warns if the series exported so far include deltas (the increase in each interval), from
    /// which a system that imports them may compute wrong rates.
    #[must_use]
    pub fn delta_warning(&self) -> Option<String> {
        let (metric, has_label) = self.reader.deltas.get()?;
        let metric = quote(metric);
        Some(match has_label {
            true => format!(
                "the export has series of deltas, such as {metric}. Only m3ring adds them up in \
                 increase() and rate(); other systems need sum_over_time()"
            ),
            false => format!(
                "the export lacks start timestamps, and without them the rates of {metric} are \
                 wrong: copy it with a backup, and set otlp.delta to store"
            ),
        })
    }

    /// If a tenant runs the export, waits for the tenant's next time slice on this core, in which
    /// the caller may encode series. Otherwise returns `None` at once.
    pub async fn turn(&self) -> Option<QueryTurn> {
        let PieceReader { fetcher, fetch, .. } = &self.reader;
        let owner = fetcher.tenants(fetch).owner(false)?;
        Some(fetcher.node.turns().begin_for(Some(&owner)).await)
    }

    /// The next series, sorted by labels; none at the end. Their memory counts as that of a query
    /// until the next call.
    #[boxed]
    pub async fn next(&mut self) -> Result<Vec<Series>, CoordinatorError> {
        self.held.shrink_to(0);
        let mut batch = Vec::new();
        let mut bytes = 0;

        while bytes < BATCH_BYTES {
            let Some(piece) = self.pieces.next() else {
                if self.keeps_days_apart && !batch.is_empty() || !self.begin_day().await? {
                    break;
                }
                continue;
            };
            match self.read(&piece, &mut bytes).await {
                Ok(Ok(mut series)) => batch.append(&mut series),
                Ok(Err(excess)) => self.pieces.divide(piece, excess),
                // This read may fit into memory after the series collected so far have been sent
                // and freed.
                Err(error) if lacks_memory(&error) && !batch.is_empty() => {
                    self.pieces.put_back(piece);
                    break;
                }
                Err(error) if exceeds_query_memory(&error) && piece.can_be_divided() => {
                    self.pieces.divide(piece, Excess::Samples);
                }
                Err(error) => return Err(error),
            }
        }

        m3_io::in_slices(join(&mut batch)).await;
        if let Some(restriction) = &self.reader.fetch.caller.restriction
            && !restriction.strip.is_empty()
        {
            let is_kept = |name: &str| !restriction.strip.iter().any(|other| other == name);
            let strip =
                slices::for_each(&mut batch, |one| one.labels = one.labels.filtered(is_kept));
            m3_io::in_slices(strip).await;
        }
        Ok(batch)
    }

    /// Reads one `piece` of the export (some series in a time range), and adds its memory to
    /// `held_bytes`. The inner error says that the piece has too many series or samples, and must
    /// be divided.
    async fn read(
        &mut self,
        piece: &Piece,
        held_bytes: &mut u64,
    ) -> Result<Result<Vec<Series>, Excess>, CoordinatorError> {
        let (mut series, matched) = match self.reader.read(piece, self.pieces.limits(piece)).await?
        {
            Ok(read) => read,
            Err(excess) => return Ok(Err(excess)),
        };
        let samples = series.iter().map(Series::weight).sum();
        let earlier = &self.matchers[..piece.selector];
        let deadline = self.reader.fetch.deadline();
        retain_by_match(&mut series, |one| &one.labels, (earlier, false), deadline).await?;

        let bytes = *held_bytes + series.iter().map(bytes_of).sum::<u64>();
        while let Err(error) = self.held.grow_to(bytes) {
            // A failed `grow_to` still counts the requested bytes, so give them back.
            self.held.shrink_to(*held_bytes);
            // Wait only while holding no memory, or two exports could wait for each other.
            let may_wait = *held_bytes == 0 && time::now().plus(MEMORY_PAUSE) < deadline;
            if !may_wait || !matches!(error, FetchError::Memory(_)) {
                return Err(error.into());
            }
            time::sleep(MEMORY_PAUSE).await;
        }

        *held_bytes = bytes;
        self.pieces.note(matched, samples);
        Ok(Ok(series))
    }

    /// Plans the next day that may have samples; false if there is none.
    async fn begin_day(&mut self) -> Result<bool, CoordinatorError> {
        let now_ms = Timestamp(self.reader.fetcher.node.now_ns()).to_ms();
        // Skip empty days quickly: double the searched range while it has no samples. Once it has
        // some, halve it until only their first day is left.
        let mut days = 1;
        let mut days_max = i64::MAX;

        while self.left_ms.0 <= self.left_ms.1 {
            let (start_ms, last_ms) = self.left_ms;
            days = days.min((now_ms - start_ms).abs() / DAY_MS / SEARCHED_PART).clamp(1, days_max);

            let end_ms = last_ms.min((start_ms.div_euclid(DAY_MS) + days) * DAY_MS - 1);
            let range_ms = (start_ms, end_ms);
            let (labels, _) = self.reader.list(range_ms, &MetadataQuery::Names).await?;

            if labels.is_empty() {
                self.left_ms.0 = end_ms + 1;
                days *= 2;
            } else if days > 1 {
                days_max = days / 2;
            } else {
                debug_assert_eq!(
                    start_ms.div_euclid(DAY_MS),
                    end_ms.div_euclid(DAY_MS),
                    "pieces are planned for one day at a time"
                );
                let want = MetadataQuery::Values(METRIC_NAME.to_owned());
                let (names, cores) = self.reader.list(range_ms, &want).await?;
                self.pieces.begin(range_ms, names, self.matchers.len(), cores);
                self.left_ms.0 = end_ms + 1;
                return Ok(true);
            }
        }

        Ok(false)
    }
}

impl PieceReader {
    /// The part of a range that may have samples. Only a standalone node knows that in advance.
    fn narrow(&self, (start_ms, end_ms): (i64, i64)) -> Result<(i64, i64), CoordinatorError> {
        let sources = self.fetcher.sources(&self.fetch, (start_ms, end_ms))?;
        if self.fetcher.cluster.get().is_some() {
            return Ok((start_ms, end_ms));
        }
        let catalog = self.fetcher.node.catalog();
        let extent = |source: &Source| catalog.extents.get(&source.namespace)?.range_ns();
        let all = sources.iter().filter_map(extent).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
        let (first_ns, last_ns) = all.unwrap_or((i64::MAX, i64::MIN));
        Ok((start_ms.max(Timestamp(first_ns).to_ms()), end_ms.min(Timestamp(last_ns).to_ms())))
    }

    /// Runs `work` with the replicas that are chosen to serve the read, within the timeout. An
    /// export takes long and is not urgent, so a lack of memory only delays it.
    async fn with_owners<T>(
        &self,
        mut work: impl AsyncFnMut(&Owners, RequestLimits) -> Result<T, CoordinatorError>,
    ) -> Result<T, CoordinatorError> {
        let fetch = &self.fetch;
        let deadline = fetch.deadline();

        loop {
            let attempt = self.fetcher.reader().with_owners(fetch, async |owners| {
                self.fetcher.admit(fetch).await?;
                let budget = Some(self.fetcher.memory(fetch));
                work(owners, RequestLimits { budget, ..deadline.into() }).await
            });
            let timed = time::timeout(deadline.since(time::now()), Box::pin(attempt)).await;

            match timed.unwrap_or(Err(CoordinatorError::Timeout)) {
                Err(CoordinatorError::Memory(_)) if time::now().plus(MEMORY_PAUSE) < deadline => {
                    time::sleep(MEMORY_PAUSE).await;
                }
                Err(error) => return Err(error),
                Ok((output, None)) => return Ok(output),
                Ok((_, Some(UnmetLevel { level, shards }))) => {
                    return Err(CoordinatorError::Unavailable(format!(
                        "the export may lack samples: read consistency level {level} is not met \
                         for {shards} shards. Start the missing replicas, or ask for less with \
                         M3-Read-Consistency-Level: one"
                    )));
                }
            }
        }
    }

    /// The label names or values of the selected series in a range, and how many cores responded.
    async fn list(
        &self,
        (start_ms, end_ms): (i64, i64),
        want: &MetadataQuery,
    ) -> Result<(BTreeSet<String>, u64), CoordinatorError> {
        self.with_owners(async |owners, limits| {
            let mut all = BTreeSet::new();
            let mut cores = 0;

            for Source { namespace, .. } in self.fetcher.sources(&self.fetch, (start_ms, end_ms))? {
                let selectors = self.selectors.clone();
                let want = want.clone();
                let request =
                    SearchLabels { namespace, selectors, start_ms, end_ms, want, limit: None };
                cores = 0;

                for of_core in owners.read_nodes(request, limits.clone()).all().await? {
                    let (response, warnings) = of_core?;
                    check_complete(&warnings)?;
                    if let MetadataResponse::Names(names) = response {
                        m3_io::in_slices(slices::for_each(names, |name| _ = all.insert(name)))
                            .await;
                    }
                    cores += 1;
                }
            }

            Ok((all, cores))
        })
        .await
    }

    /// Remembers the first metric with deltas, for [`Export::delta_warning`]. Deltas with the
    /// `__temporality__` label need no warning if `selector` names that label.
    fn note_deltas(&self, read: &SeriesRead, selector: &[Matcher]) {
        let names_label = selector.iter().any(|matcher| matcher.name == TEMPORALITY);
        let details = read.details.as_ref().map_or(&[][..], |details| &details.series);

        for (at, series) in read.series.iter().enumerate() {
            let has_label = is_delta(series.labels.as_bytes());
            let lacks_starts =
                || details.get(at).is_some_and(|of| needs_starts(series, &of.starts));
            if if has_label { !names_label } else { lacks_starts() } {
                let metric = series.labels.get(METRIC_NAME).unwrap_or_default();
                self.deltas.get_or_init(|| (metric.to_owned(), has_label));
                return;
            }
        }
    }

    /// Reads one `piece` of the export (some series in a time range). Returns its series, and the
    /// number of series that matched, including those without samples. The inner error says whether
    /// the piece has too many series or too many samples, and must be divided.
    async fn read(
        &self,
        piece: &Piece,
        PieceLimits { series_max, samples_max }: PieceLimits,
    ) -> Result<Result<(Vec<Series>, u64), Excess>, CoordinatorError> {
        let (start_ms, end_ms) = piece.range_ms;
        let reach = range_ns(start_ms, end_ms).into();
        let mut matchers = self.selectors[piece.selector].clone();
        matchers.push(piece.names_matcher());
        let uses_starts = self.fetcher.shared.query.uses_starts;

        self.with_owners(async |owners, limits| {
            let request = ReadSeries {
                sources: self.fetcher.sources(&self.fetch, piece.range_ms)?,
                matchers: matchers.clone(),
                start_ms,
                end_ms,
                // Add 1, since a read treats a limit as exceeded as soon as it is reached.
                series_max: series_max.saturating_add(1),
                cut: false,
                samples_max,
                // The replica that serves the read recognizes an export by this field and
                // `for_query` (`Sharded::is_piece`).
                is_counted: false,
                shards: piece.shards(),
                // With this field, the response says which limit is exceeded.
                for_query: Some(QueryRead { reach, uses_starts }),
            };

            let mut series = Vec::new();
            let mut all_matched = 0;

            for of_core in owners.read_shards(request, None, limits).all().await? {
                let mut read = match of_core {
                    Err(FetchError::Query(QueryError::TooManySamples)) => {
                        return Ok(Err(Excess::Samples));
                    }
                    Err(FetchError::Limit(_)) if piece.can_be_divided() => {
                        return Ok(Err(Excess::Series));
                    }
                    other => other?,
                };

                self.note_deltas(&read, &self.selectors[piece.selector]);
                let matched = read.details.map_or(read.series.len() as u64, |all| all.matched);
                all_matched += matched;
                if matched > series_max {
                    return Ok(Err(Excess::Series));
                }

                check_complete(&read.warnings)?;
                series.append(&mut read.series);
            }

            Ok(Ok((series, all_matched)))
        })
        .await
    }
}

/// Every selector of a request with each of its filters, and with the caller's restriction.
fn selectors_of(request: &ExportRequest) -> Result<Vec<Vec<Matcher>>, CoordinatorError> {
    let parse = |texts: &[String]| {
        let parsed = texts.iter().map(|text| promql::parse_any_selector(text));
        let parsed = parsed.collect::<Result<Vec<_>, _>>();
        parsed.map_err(|error| CoordinatorError::Selector(error.to_string()))
    };
    let mut filters = parse(&request.filters)?;
    if filters.is_empty() {
        filters.push(Vec::new());
    }

    let restriction = request.fetch.caller.restriction.as_ref();
    let restriction = restriction.map_or(&[][..], |restriction| &restriction.matchers);
    let mut all = Vec::new();
    for selector in parse(&request.selectors)? {
        all.extend(filters.iter().map(|filter| [&selector[..], filter, restriction].concat()));
    }

    Ok(all)
}

/// Whether a counter has a reset that only its start timestamps reveal, because the value did not
/// decrease. That is typical of deltas stored without the `__temporality__` label.
fn needs_starts(series: &Series, starts: &[(i64, i64)]) -> bool {
    !starts.is_empty()
        && series.points.array_windows().any(|[(before_ms, before), (ms, value)]| {
            let start = starts.binary_search_by_key(ms, |(ms, _)| *ms);
            *before > 0.0 && value >= before && start.is_ok_and(|at| starts[at].1 >= *before_ms)
        })
}

/// Fails if a read has warnings, which are about corrupt block files or lost samples.
fn check_complete(warnings: &[String]) -> Result<(), CoordinatorError> {
    let Some(warning) = warnings.first() else { return Ok(()) };
    Err(CoordinatorError::IncompleteExport(warning.clone()))
}

/// Whether a read has exceeded the memory limit of one query. An export evaluates no PromQL, so
/// that is its only possible execution error.
const fn exceeds_query_memory(error: &CoordinatorError) -> bool {
    matches!(error, CoordinatorError::Query(QueryError::Execution(_)))
}

const fn lacks_memory(error: &CoordinatorError) -> bool {
    matches!(error, CoordinatorError::Memory(_)) || exceeds_query_memory(error)
}

fn bytes_of(series: &Series) -> u64 {
    (size_of::<Series>() + series.labels.as_bytes().len()) as u64 + 16 * series.weight()
}

/// Sorts series by their labels, and concatenates the samples of those with equal labels, which
/// must already be in order of time.
async fn join(series: &mut Vec<Series>) {
    slices::sort_by(series, |a, b| a.labels.cmp(&b.labels)).await;
    slices::dedup_by(series, |later, earlier| {
        let is_same = later.labels == earlier.labels;
        if is_same {
            earlier.points.append(&mut later.points);
            earlier.histograms.append(&mut later.histograms);
        }
        is_same
    })
    .await;
}
