//! Extends Prometheus' remote read between m3ring sites. A request can say that it comes from a
//! site, and a response can carry *details*: the start timestamps, resolutions and delta points
//! that a query needs.
//!
//! Both use only what the protocol already has, so that any server accepts them, and a Prometheus
//! passes them on to its own remotes. The request gets a `!=` matcher that every series satisfies,
//! such as `__m3ring_fanout__!="samples,resolutions"`. In the response, the details of a series are
//! the samples of extra series, which have its labels plus `__m3ring_details__`.

use super::SeriesQuery;
use super::merge::DetailedSeries;
use m3_dbnode::read_range::{RESOLUTIONS_BEFORE, ReadRange, range_ns};
use m3_dbnode::request::{QueryRead, SeriesDetails};
use m3_metric::deltas::IDLE_MAX;
use m3_metric::labels::is_delta;
use m3_metric::value::Series;
use m3_metric::{Labels, MatchOp, Matcher};
use m3_query::resolution::VALID_FOR;
use std::collections::BTreeMap;

/// The label of the matcher that marks a site's request. The matcher's value is a comma-separated
/// list of what the site wants.
const REQUEST_LABEL: &str = "__m3ring_fanout__";
const SAMPLES: &str = "samples";
const RESOLUTIONS: &str = "resolutions";
const STARTS: &str = "starts";
/// The kind of detail that lists the stored times of single delta points. The timestamps of that
/// list are nanoseconds, not milliseconds.
const POINTS: &str = "points";
const AHEAD: &str = "ahead";
/// The label of a series that lists [`RESOLUTIONS`], [`STARTS`] or [`POINTS`].
const DETAIL_LABEL: &str = "__m3ring_details__";

/// A matcher that every series satisfies, to add to a remote read. It marks the read as coming from
/// another m3ring, and its value lists what is wanted besides samples, such as resolutions and
/// start timestamps.
pub(crate) fn marker(for_query: Option<QueryRead>) -> Matcher {
    let mut words = vec![SAMPLES];
    if let Some(QueryRead { reach, uses_starts }) = for_query {
        words.push(RESOLUTIONS);
        words.extend(uses_starts.then_some(STARTS));
        words.extend((reach.resolutions_after > 0).then_some(AHEAD));
    }
    Matcher::new(MatchOp::NotEqual, REQUEST_LABEL, words.join(","))
}

/// Whether this is the matcher that marks a remote read as coming from another m3ring, directly or
/// through a Prometheus.
#[must_use]
pub fn is_marker(matcher: &Matcher) -> bool {
    matcher.name == REQUEST_LABEL
}

/// Whether `query` has the matcher that marks a read from another m3ring, with `word` in its
/// comma-separated value.
fn wants(query: &SeriesQuery, word: &str) -> bool {
    let mut markers = query.matchers.iter().filter(|matcher| is_marker(matcher));
    markers.any(|marker| marker.value.split(',').any(|one| one == word))
}

/// What another m3ring needs besides the samples in the range of its `query`, as a special matcher
/// in the query says. `None` if it wants only those samples.
pub(crate) fn wanted_by(query: &SeriesQuery) -> Option<QueryRead> {
    let reach = ReadRange {
        range_ns: range_ns(query.start_ms, query.end_ms),
        resolutions_before: RESOLUTIONS_BEFORE,
        resolutions_after: if wants(query, AHEAD) { VALID_FOR } else { 0 },
    };
    wants(query, RESOLUTIONS).then(|| QueryRead { reach, uses_starts: wants(query, STARTS) })
}

/// The first and last time of the samples that a response may have for a series. That is wider than
/// the query's range for downsampled series and for deltas, whose samples affect steps beyond their
/// own time.
pub(crate) fn times_of(
    query: &SeriesQuery,
    labels: &Labels,
    details: &SeriesDetails,
) -> (i64, i64) {
    let is_for_query = wants(query, RESOLUTIONS);
    let idle_ms = if is_for_query && is_delta(labels.as_bytes()) { IDLE_MAX.to_ms() } else { 0 };
    let start_ms = query.start_ms.saturating_sub(idle_ms);

    let resolution_ms = details.resolutions.iter().map(|(_, ms)| *ms).max().unwrap_or(0);
    let after = if wants(query, AHEAD) { VALID_FOR } else { 0 };
    (
        start_ms.saturating_sub(resolution_ms.saturating_mul(RESOLUTIONS_BEFORE)),
        query.end_ms.saturating_add(resolution_ms.saturating_mul(after)),
    )
}

/// Encodes a series' resolutions, start timestamps and times of delta points as extra series, since
/// a remote read response has no fields for them.
pub(crate) fn encode(DetailedSeries { series, details }: &DetailedSeries) -> Vec<Series> {
    let last_ms = series.points.last().map_or(0, |(ms, _)| *ms);
    let mut resolutions = details.resolutions.clone();
    resolutions.iter_mut().for_each(|(until_ms, _)| *until_ms = last_ms.min(*until_ms));
    resolutions.dedup_by_key(|(until_ms, _)| *until_ms);

    let points = Vec::from_iter(details.points_ns.iter().map(|time_ns| (*time_ns, 1)));
    let lists = [(RESOLUTIONS, &resolutions), (STARTS, &details.starts), (POINTS, &points)];
    let lists = lists.into_iter().filter(|(_, list)| list.iter().any(|(_, ms)| *ms != 0));
    let encode = |(kind, list): (&str, &Vec<(i64, i64)>)| {
        let mut labels = series.labels.to_builder();
        labels.set(DETAIL_LABEL, kind);
        let points = list.iter().map(|(time_ms, ms)| (*time_ms, *ms as f64)).collect();
        Series { labels: labels.finish(), points, histograms: Vec::new() }
    };
    lists.map(encode).collect()
}

/// Removes from a remote read response the extra series that encode start timestamps, resolutions
/// and times of delta points. Returns their content by the labels of the series that they describe.
pub(crate) fn decode(pieces: &mut Vec<Series>) -> BTreeMap<Labels, SeriesDetails> {
    let mut all = BTreeMap::<Labels, SeriesDetails>::new();
    for list in pieces.extract_if(.., |piece| piece.labels.get(DETAIL_LABEL).is_some()) {
        let details = all.entry(list.labels.filtered(|name| name != DETAIL_LABEL)).or_default();
        let entries = list.points.iter().map(|(time_ms, ms)| (*time_ms, *ms as i64));
        match list.labels.get(DETAIL_LABEL) {
            Some(STARTS) => details.starts.extend(entries),
            Some(POINTS) => details.points_ns.extend(entries.map(|(time_ns, _)| time_ns)),
            Some(RESOLUTIONS) => details.resolutions.extend(entries.filter(|(_, ms)| *ms >= 0)),
            _ => {}
        }
    }

    for list in all.values_mut().flat_map(|of| [&mut of.starts, &mut of.resolutions]) {
        list.sort_unstable();
        list.dedup_by_key(|(time_ms, _)| *time_ms);
    }
    for SeriesDetails { points_ns, .. } in all.values_mut() {
        points_ns.sort_unstable();
        points_ns.dedup();
    }
    all
}
