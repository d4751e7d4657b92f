//! One read's requests to other sites: which sites are asked for what, how long they may take, and
//! what happens if one fails.
//!
//! A site may *own* some values of a label, such as `region="eu"`. It is then asked only for the
//! series with those values, and all other sites leave those series out. A site is not asked for a
//! selector that cannot match any of its series.
//!
//! Invariant: no data is used from a site whose request fails.

use super::details;
use super::merge::{DetailedSeries, add_samples, retain};
use super::{
    ErrorBehavior, Filter, Remote, RemoteCall, RemoteError, RemoteLimits, RemoteReply, RemoteSite,
    Remotes, SeriesQuery,
};
use crate::CoordinatorError;
use crate::request::{Limited, Notes};
use m3_dbnode::Shared;
use m3_dbnode::query_memory::{QueryMemory, Reservation};
use m3_index::Matchers;
use m3_io::time::{self, Monotonic};
use m3_io::{Either, yield_now};
use m3_metric::go_regex::{Budget, TooExpensive, any_of};
use m3_metric::trace::TraceSpan;
use m3_metric::value::Series;
use m3_metric::{ErrorCode, slices};
use m3_metric::{Labels, MatchOp, Matcher};
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

/// The most warnings, and entries of `M3-Results-Limited`, that are passed on from one response.
pub(crate) const NOTES_MAX: usize = 16;
/// The characters of another site's warning or error that are passed on.
const NOTE_CHARS_MAX: usize = 1000;
/// Series of a response that are checked between two yields.
const SERIES_PER_YIELD: usize = 1024;

type Outcome<T> = Result<RemoteReply<T>, RemoteError>;

/// The sites that one read asks.
pub(crate) struct SiteFanOut<'a> {
    storage: &'a Shared,
    limits: RemoteLimits,
    /// The memory of the read, to which the responses are charged.
    memory: Arc<QueryMemory>,
    asks_local: bool,
    has_rule_metric: bool,
    asked: Vec<AskedSite<'a>>,
    report: RefCell<Report>,
}

/// A remote's share of a read.
pub(crate) struct AskedSite<'a> {
    pub remote: &'a Remote,
    /// Selects the series that the site answers for; `None` is all.
    pub part: Option<Matcher>,
    /// The indexes of the read's selectors that this site is asked for.
    pub selectors: Vec<usize>,
    pub deadline: Monotonic,
}

/// The warnings, trace spans and memory reservations that a read's requests to other sites have
/// produced.
#[derive(Default)]
struct Report {
    notes: Notes,
    spans: Vec<TraceSpan>,
    held: Vec<Reservation>,
}

/// The results of a read at all sites.
pub(crate) struct Gathered<L, R> {
    /// The result of this site. If remotes that own series have failed, a second result has this
    /// site's copies of those series.
    pub local: Vec<L>,
    /// Of the remotes that responded, in the order of the configuration, each with the numbers of
    /// its selectors.
    pub remote: Vec<(Vec<usize>, R)>,
}

impl Remotes {
    /// The remotes that may have series of some selectors.
    fn asked(&self, selectors: &[&[Matcher]], deadline: Monotonic) -> Vec<AskedSite<'_>> {
        let owners = || self.remotes.iter().filter_map(|remote| remote.options.owns.as_ref());
        let label = owners().next().map_or("", |owns| owns.label.as_str());
        let is_owned = |value: &String| owners().any(|owns| owns.values.contains(value));
        let mut numbers = vec![Vec::new(); self.remotes.len()];

        for (number, selector) in selectors.iter().enumerate() {
            let of_label: Vec<_> = selector.iter().filter(|m| m.name == label).cloned().collect();
            // A matcher that does not compile is treated as matching here. The read itself reports
            // it.
            let compiled = Matchers::compile(&of_label).ok();
            let may_match = |value: &String| {
                let labels = Labels::from_pairs([(label, value.as_str())]).ok();
                compiled.as_ref().zip(labels).is_none_or(|(all, one)| all.matches(one.as_bytes()))
            };
            for (remote, numbers) in self.remotes.iter().zip(&mut numbers) {
                let is_asked = match &remote.options.owns {
                    Some(owns) => owns.values.iter().any(may_match),
                    None => !of_label.iter().any(|m| m.op == MatchOp::Equal && is_owned(&m.value)),
                };
                numbers.extend(is_asked.then_some(number));
            }
        }

        let now = time::now();
        let left = deadline.since(now);
        let each = self.remotes.iter().zip(numbers).filter(|(_, numbers)| !numbers.is_empty());

        each.map(|(remote, selectors)| {
            let options = &remote.options;
            // A remote gets less than the remaining time, so that the read can still name the
            // remote in its error, or finish without it.
            let share = match options.error_behavior {
                ErrorBehavior::Fail => left - left / 20,
                ErrorBehavior::Warn => left - left / 4,
            };
            let deadline = now.plus(options.timeout.map_or(share, |most| most.min(share)));
            let part = owned_by([remote], true).or_else(|| owned_by(&self.remotes, false));
            AskedSite { remote, part, selectors, deadline }
        })
        .collect()
    }
}

impl<'a> SiteFanOut<'a> {
    /// Plans which remote clusters a read of `selectors` asks; `None` if it reads only this
    /// cluster.
    pub(crate) fn plan(
        (remotes, filter): (&'a Remotes, Filter),
        selectors: &[&[Matcher]],
        (limits, deadline): (RemoteLimits, Monotonic),
        storage: &'a Shared,
        memory: &Arc<QueryMemory>,
    ) -> Option<Self> {
        let asks_local = matches!(filter, Filter::LocalOnly | Filter::AllowAll);
        let asked = match filter {
            Filter::RemoteOnly | Filter::AllowAll => remotes.asked(selectors, deadline),
            Filter::LocalOnly | Filter::AllowNone => Vec::new(),
        };
        if asks_local && asked.is_empty() {
            return None;
        }

        let memory = Arc::clone(memory);
        let report = RefCell::default();
        let has_rule_metric = selectors.iter().any(|one| remotes.selects_rule_metric(one));
        Some(Self { storage, limits, memory, asks_local, has_rule_metric, asked, report })
    }

    /// Whether each series is read from only one cluster, so that each can evaluate its part of a
    /// query and the partial results can be combined.
    pub(crate) fn is_disjoint(&self) -> bool {
        !self.has_rule_metric && self.asked.iter().all(|asked| asked.remote.options.owns.is_some())
    }

    /// Reads from this cluster and the remote ones concurrently. `local` gets a matcher that leaves
    /// out the series for which a remote is responsible. If such a remote fails, `local` is called
    /// again for its series.
    pub(crate) async fn gather<L, R>(
        &self,
        local: impl AsyncFn(Option<&Matcher>) -> Result<L, CoordinatorError>,
        remote: impl AsyncFn(&AskedSite<'a>) -> Result<R, CoordinatorError>,
    ) -> Result<Gathered<L, R>, CoordinatorError> {
        let rest = owned_by(self.asked.iter().map(|asked| asked.remote), false);
        let (mut gathered, failed) = self.join(local(rest.as_ref()), remote).await?;
        if let Some(theirs) = owned_by(failed, true).filter(|_| self.asks_local) {
            gathered.local.push(local(Some(&theirs)).await?);
        }
        Ok(gathered)
    }

    /// Runs the `local` work and that of each remote cluster concurrently, until all is done or the
    /// read fails. Also returns the remotes that failed but only cause a warning.
    pub(crate) async fn join<L, R>(
        &self,
        local: impl Future<Output = Result<L, CoordinatorError>>,
        remote: impl AsyncFn(&AskedSite<'a>) -> Result<R, CoordinatorError>,
    ) -> Result<(Gathered<L, R>, Vec<&'a Remote>), CoordinatorError> {
        let mut work: Vec<Work<'_, _, CoordinatorError>> = Vec::new();
        let remote = &remote;

        for asked in &self.asked {
            let warns = asked.remote.options.error_behavior == ErrorBehavior::Warn;
            work.push(Box::pin(async move {
                let result = match remote(asked).await {
                    Err(CoordinatorError::Remote { error, .. }) if self.is_absence(&error) => {
                        Ok(None)
                    }
                    Err(error @ CoordinatorError::Remote { .. }) if warns => Err(error),
                    other => Ok(Some(other?)),
                };
                Ok(Either::Right((asked, result)))
            }));
        }

        if self.asks_local {
            work.push(Box::pin(async move { local.await.map(Either::Left) }));
        }

        let mut gathered = Gathered { local: Vec::new(), remote: Vec::new() };
        let mut failed = Vec::new();

        for done in try_join_all(work).await? {
            match done {
                Either::Left(result) => gathered.local.push(result),
                Either::Right((asked, Ok(result))) => {
                    gathered.remote.extend(result.map(|result| (asked.selectors.clone(), result)));
                }
                Either::Right((asked, Err(error))) => {
                    let name = &asked.remote.options.name;
                    let warning = format!("remote_store_{name}_fetch_data_error");
                    let notes = &mut self.report.borrow_mut().notes;
                    notes.add_limited(Limited::Remote(header_text(&warning)));
                    notes.warnings.extend([warning, error.to_string()]);
                    failed.push(asked.remote);
                }
            }
        }

        Ok((gathered, failed))
    }

    /// Whether the error only says that the remote lacks the requested namespace, and the read
    /// allows that.
    fn is_absence(&self, error: &RemoteError) -> bool {
        self.limits.may_lack_storage
            && matches!(error, RemoteError::Status { code: ErrorCode::NoPolicy, .. })
    }

    /// Makes a request to a remote cluster, within that remote's deadline and the read's memory,
    /// and counts it in the statistics. `what` describes it in a trace.
    pub(crate) async fn call<T>(
        &self,
        asked: &AskedSite<'_>,
        what: &str,
        request: impl AsyncFnOnce(&dyn RemoteSite, &RemoteCall) -> Outcome<T>,
    ) -> Result<T, CoordinatorError> {
        let remote = asked.remote;
        let begun = time::now();

        // Count the response's memory separately from the read's until it is complete. If it grows
        // too large, only this request fails, and not those to other remotes.
        let account = self.storage.queries_memory.begin().hold();
        let budget = Arc::clone(self.storage.memory.budget());
        let call = RemoteCall::new(asked.deadline, self.limits.clone(), account, budget);
        remote.stats.borrow_mut().requests += 1;

        let reply = time::timeout(asked.deadline.since(begun), request(&*remote.site, &call)).await;
        let received_bytes = call.received_bytes();
        let held_bytes = call.held_bytes();
        drop(call);

        let reply = reply.unwrap_or(Err(RemoteError::Timeout)).and_then(|reply| {
            let mut held = self.memory.hold();
            held.grow_to(held_bytes).map_err(|why| RemoteError::TooLarge(why.to_string()))?;
            Ok((reply, held))
        });
        remote.count(received_bytes, reply.as_ref().err().filter(|error| !self.is_absence(error)));

        let name = remote.options.name.clone();
        let outcome = reply.as_ref().err().map(|error| format!("; {error}")).unwrap_or_default();
        let message = format!("site {name}: {what}, {received_bytes} bytes received{outcome}");
        let mut report = self.report.borrow_mut();
        report.spans.push(TraceSpan::new(message, time::now().since(begun)));

        let (reply, held) = reply.map_err(|error| CoordinatorError::Remote { name, error })?;
        report.held.push(held);
        for warning in reply.warnings.iter().take(NOTES_MAX) {
            report.notes.add_warning(warning.chars().take(NOTE_CHARS_MAX).collect());
        }

        for entry in reply.limited.iter().take(NOTES_MAX) {
            report.notes.add_limited(Limited::Remote(header_text(entry)));
        }
        Ok(reply.value)
    }

    /// Reads raw series from a remote cluster, with one result for each of the `queries` that
    /// `asked` selects. The results are checked: each series appears once, matches its query, and
    /// has only samples that the query asked for.
    pub(crate) async fn read(
        &self,
        asked: &AskedSite<'_>,
        queries: &[SeriesQuery],
    ) -> Result<Vec<Vec<DetailedSeries>>, CoordinatorError> {
        let mut queries: Vec<_> = asked.selectors.iter().map(|at| queries[*at].clone()).collect();
        queries.iter_mut().for_each(|query| query.matchers.extend(asked.part.clone()));

        let compiled = Matchers::compile_all(queries.iter().map(|query| &query.matchers))?;
        let series_max = self.limits.series_max.filter(|most| *most > 0).unwrap_or(u64::MAX);

        let read = self.call(asked, "read raw series", async |site, call| {
            let mut reply = site.read(&queries, call).await?;
            if reply.value.len() != queries.len() {
                let results = reply.value.len();
                let queries = queries.len();
                return Err(RemoteError::Malformed(format!(
                    "{results} results of {queries} queries"
                )));
            }

            let mut value = Vec::new();
            for ((pieces, query), matchers) in reply.value.into_iter().zip(&queries).zip(&compiled)
            {
                let kept = checked(pieces, query, matchers).await;
                let series = kept.map_err(|error| RemoteError::TooLarge(error.to_string()))?;

                // Enforce the limit here too, since Prometheus ignores the header that carries it.
                if series.len() as u64 >= series_max
                    && self.limits.require_exhaustive != Some(false)
                {
                    return Err(RemoteError::TooLarge(format!(
                        "query exceeded limit: require_exhaustive=true, series_limit={series_max}, \
                         series_matched={}: narrow the selector or raise M3-Limit-Max-Series",
                        series.len()
                    )));
                }

                value.push(series);
            }

            // The body of a remote read response has no place for warnings, so a remote reports
            // incomplete results only in a header (`limited`). Turn those into warnings.
            let name = &asked.remote.options.name;
            let warning = |entry| format!("remote site {name}: results are limited: {entry}");
            reply.warnings.extend(reply.limited.iter().take(NOTES_MAX).map(warning));
            Ok(RemoteReply { value, warnings: reply.warnings, limited: reply.limited })
        });
        let mut results = read.await?;

        for series in results.iter_mut().filter(|series| series.len() as u64 >= series_max) {
            series.truncate(usize::try_from(series_max).unwrap_or(usize::MAX));
            self.report.borrow_mut().notes.add_series_limit();
        }

        Ok(results)
    }

    /// Adds to `notes` the warnings that the remotes sent, and those about remotes that failed.
    /// Returns a trace span for each request.
    pub(crate) fn finish(self, notes: &mut Notes) -> Vec<TraceSpan> {
        let report = self.report.into_inner();
        notes.append(report.notes);
        report.spans
    }
}

/// Merges the entries of a remote read response that have equal labels, and drops the series and
/// samples that were not asked for. Those occur because Prometheus adds its external labels after
/// it has matched, and sends whole chunks.
async fn checked(
    mut pieces: Vec<Series>,
    query: &SeriesQuery,
    matchers: &Matchers,
) -> Result<Vec<DetailedSeries>, TooExpensive> {
    let mut details = details::decode(&mut pieces);
    m3_io::in_slices(slices::sort_by(&mut pieces, |a, b| a.labels.cmp(&b.labels))).await;
    let mut all: Vec<Series> = Vec::with_capacity(pieces.len());
    let budget = Budget::default();
    for (number, mut piece) in pieces.into_iter().enumerate() {
        if budget.end_slice() || (number + 1).is_multiple_of(SERIES_PER_YIELD) {
            yield_now().await;
        }
        let none = Default::default();
        let of_piece = details.get(&piece.labels).unwrap_or(&none);
        let (first_ms, last_ms) = details::times_of(query, &piece.labels, of_piece);
        retain(&mut piece, |ms| (first_ms..=last_ms).contains(&ms));
        if piece.weight() == 0 || !matchers.matches_within(piece.labels.as_bytes(), &budget)? {
            continue;
        }
        if !piece.points.is_empty() && !piece.histograms.is_empty() {
            let histograms = std::mem::take(&mut piece.histograms);
            add_samples(&mut piece, Series { histograms, ..Series::default() });
        }
        match all.last_mut().filter(|last| last.labels == piece.labels) {
            Some(last) => {
                // Merging a piece takes time in proportion to the whole series, so yield after
                // each.
                add_samples(last, piece);
                yield_now().await;
            }
            None => all.push(piece),
        }
    }

    let with_details = |series: Series| {
        let details = details.remove(&series.labels).unwrap_or_default();
        DetailedSeries { series, details }
    };
    Ok(all.into_iter().map(with_details).collect())
}

/// A remote may be configured to own the series with certain values of a label, such as
/// `region="eu"`. With `is_owned`, this returns a matcher for the series that `remotes` own;
/// without it, a matcher for all other series. `None` if they own none.
fn owned_by<'a>(remotes: impl IntoIterator<Item = &'a Remote>, is_owned: bool) -> Option<Matcher> {
    let owns: Vec<_> = remotes.into_iter().filter_map(|one| one.options.owns.as_ref()).collect();
    let label = &owns.first()?.label;
    let values: Vec<&String> = owns.iter().flat_map(|owns| &owns.values).collect();
    // Prefer an equality matcher: Prometheus matches its external labels only against those.
    if let [value] = values[..] {
        let op = if is_owned { MatchOp::Equal } else { MatchOp::NotEqual };
        return Some(Matcher::new(op, label, value));
    }

    let op = if is_owned { MatchOp::Regex } else { MatchOp::NotRegex };
    Some(Matcher::new(op, label, any_of(values.into_iter().map(String::as_str))))
}

/// `text`, shortened and reduced to printable ASCII, so that it fits into an HTTP header.
fn header_text(text: &str) -> String {
    let visible = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    text.chars().take(NOTE_CHARS_MAX).map(visible).collect()
}

pub(crate) type Work<'a, T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + 'a>>;

/// Runs all work concurrently, and drops it at the first error. The results are in order.
pub(crate) async fn try_join_all<T, E>(mut work: Vec<Work<'_, T, E>>) -> Result<Vec<T>, E> {
    let mut results: Vec<Option<T>> = work.iter().map(|_| None).collect();
    poll_fn(|context| {
        for (one, result) in work.iter_mut().zip(&mut results).filter(|(_, done)| done.is_none()) {
            match one.as_mut().poll(context) {
                Poll::Ready(Ok(value)) => *result = Some(value),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => {}
            }
        }
        if results.iter().all(Option::is_some) { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await?;
    Ok(results.into_iter().flatten().collect())
}
