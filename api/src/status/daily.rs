//! Cardinality of one day: counts the series of the blocks that overlap it, in memory and on disk.
//!
//! The series are listed one metric at a time, so only the counts and the labels of a single metric
//! are in memory at once. The search is that of `/api/v1/series`, which covers a whole cluster.

use crate::StatusHandler;
use crate::error::reject;
use m3_coordinator::inventory::{Cardinality, CardinalityRequest, keep_largest};
use m3_coordinator::request::{FetchOptions, SearchRequest, Selectors};
use m3_http::api::ApiError;
use m3_io::{in_slices, yield_now};
use m3_metric::fetch::StorageRestriction;
use m3_metric::labels::METRIC_NAME;
use m3_metric::slices::{self, Pace};
use m3_metric::{MatchOp, Matcher, Span, Timestamp};
use m3_query::promql;
use std::collections::{BTreeMap, BTreeSet};

const DAY: Span = Span::from_s(86_400);
/// Series that are counted before other tasks get a turn.
const SERIES_PER_TURN: u64 = 256;
/// Bytes that the count of a label value takes besides its text.
const COUNT_BYTES: usize = 96;

/// The number of series by label name and value. A hash table would grow in one step.
type Counts = BTreeMap<String, BTreeMap<String, u64>>;

impl StatusHandler {
    /// Counts the series of the day that starts at `day`.
    pub(super) async fn daily_cardinality(
        &self,
        request: CardinalityRequest,
        day: Timestamp,
    ) -> Result<Cardinality, ApiError> {
        let selectors = request.selectors.iter().map(|text| promql::parse_selector(text));
        let selectors = selectors.collect::<Result<Vec<_>, _>>();
        let mut selectors =
            selectors.map_err(|error| ApiError::bad_parameter("match[]", &error.to_string()))?;
        if selectors.is_empty() {
            selectors.push(Vec::new());
        }

        let storage = vec![request.storage.unwrap_or(StorageRestriction::Unaggregated)];
        let fetch = FetchOptions {
            storage,
            timeout: request.timeout,
            caller: request.caller,
            ..FetchOptions::default()
        };
        let search = |matchers| SearchRequest {
            selectors: Selectors::Matchers(matchers),
            start_ms: day.to_ms(),
            end_ms: (day + DAY).to_ms() - 1,
            fetch: fetch.clone(),
        };

        // Start with the empty metric name, so that series without a name are counted too.
        let mut names = BTreeSet::from([String::new()]);
        for matchers in &selectors {
            let request = search(matchers.clone());
            let found =
                self.core.coordinator.searcher.label_values(METRIC_NAME.to_owned(), request);
            let found = found.await.map_err(reject)?.names;
            in_slices(slices::for_each(found, |name| _ = names.insert(name))).await;
        }

        let budget = self.core.shared.storage.memory.budget();
        let mut reserved = budget.empty_reservation();
        let mut counts = Counts::new();
        let mut all = Cardinality::default();

        for name in names {
            let name = Matcher::new(MatchOp::Equal, METRIC_NAME, name);
            let mut lists = Vec::new();
            for matchers in &selectors {
                let matchers = matchers.iter().chain([&name]).cloned().collect();
                let found = self.core.coordinator.searcher.series(search(matchers)).await;
                lists.push(found.map_err(reject)?.series);
            }

            let mut series = in_slices(slices::concat(lists)).await;
            in_slices(slices::sort_distinct(&mut series)).await;

            for labels in series {
                let bytes: usize =
                    labels.iter().map(|(name, value)| count(&mut counts, name, value)).sum();
                if bytes > 0 && !reserved.extend(bytes as u64) {
                    return Err(ApiError::exhausted(
                        budget.rejection("the day's series are not counted"),
                    ));
                }

                all.head.series += 1;
                if all.head.series.is_multiple_of(SERIES_PER_TURN) {
                    yield_now().await;
                }
            }
        }

        all.head.range_ns = Some((day.0, (day + DAY).0 - 1));
        in_slices(rank(&mut all, counts, request.focus.as_deref(), request.most)).await;
        Ok(all)
    }
}

/// Counts one label of a series, and returns by how many bytes `counts` grew.
fn count(counts: &mut Counts, name: &str, value: &str) -> usize {
    if let Some(series) = counts.get_mut(name).and_then(|values| values.get_mut(value)) {
        *series += 1;
        return 0;
    }
    counts.entry(name.to_owned()).or_default().insert(value.to_owned(), 1);
    value.len() + COUNT_BYTES
}

/// Fills in `all` from `counts`, the number of series for each label name and value: the totals,
/// and the top lists with at most `most` entries each.
async fn rank(all: &mut Cardinality, counts: Counts, focus: Option<&str>, most: usize) {
    let mut pace = Pace::default();
    for (name, values) in counts {
        pace.count(values.len()).await;
        let mut values = slices::collect(values).await;
        let series = slices::sum(values.iter().map(|(_, series)| *series)).await;
        let bytes = values.iter().map(|(value, series)| (name.len() + value.len()) as u64 * series);
        all.pair_count += values.len() as u64;
        all.label_count += series;
        all.names_by_series.push((name.clone(), series));
        all.names_by_values.push((name.clone(), values.len() as u64));
        all.names_by_bytes.push((name.clone(), slices::sum(bytes).await));

        keep_largest(&mut values, most).await;
        let owned = || values.iter().cloned();
        all.pairs.extend(owned().map(|(value, series)| (format!("{name}={value}"), series)));
        all.metrics.extend(owned().filter(|_| name == METRIC_NAME));
        all.focus.extend(owned().filter(|_| focus == Some(&name)));
    }
    for list in [
        &mut all.pairs,
        &mut all.names_by_series,
        &mut all.names_by_values,
        &mut all.names_by_bytes,
    ] {
        keep_largest(list, most).await;
    }
}
