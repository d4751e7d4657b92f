//! Query counts per metric, for finding unused metrics, in VictoriaMetrics' JSON format.

use super::ReadHandler;
use super::error::reject;
use super::read::fetch_of;
use m3_coordinator::request::{FetchOptions, SearchRequest, Selectors};
use m3_coordinator::usage::{Usage, Use};
use m3_http::api::{ApiError, QueryOptions, Reply, UsageCall};
use m3_http::reply::admin_json;
use m3_http::reply::json::{Object, push_list};
use m3_io::in_slices;
use m3_io::time;
use m3_metric::labels::METRIC_NAME;
use m3_metric::{MatchOp, Matcher, Timestamp, slices};
use m3_state::message::NodeMessage;

/// Only metrics that were written within this time are listed.
const WRITTEN_MS: i64 = 24 * 3_600_000;

impl ReadHandler {
    pub(super) async fn metric_usage(
        &self,
        call: UsageCall,
        options: QueryOptions,
    ) -> Result<Reply, ApiError> {
        let UsageCall::Find { most, count_max, pattern, unused_for } = call else {
            self.core.call_first_core(NodeMessage::ResetUsage).await?;
            return Ok(Reply::Done);
        };

        let now_ms = Timestamp(time::wall_ns()).to_ms();
        let part = |pattern: String| {
            Matcher::new(MatchOp::Regex, METRIC_NAME, format!("(?s:.*)(?:{pattern})(?s:.*)"))
        };

        let request = SearchRequest {
            selectors: Selectors::Matchers(pattern.map(part).into_iter().collect()),
            start_ms: now_ms.saturating_sub(WRITTEN_MS),
            end_ms: now_ms,
            fetch: FetchOptions { fans_out: false, ..fetch_of(options) },
        };

        let found =
            self.core.coordinator.searcher.label_values(METRIC_NAME.to_owned(), request).await;
        let found = found.map_err(reject)?;
        let usage = self.core.call_first_core(NodeMessage::Usage).await?;
        let age = unused_for.map_or(0, |span| i64::try_from(span.as_secs()).unwrap_or(i64::MAX));
        let until_s = now_ms.div_euclid(1000).saturating_sub(age);
        let listed = slices::filter_map(&found.names, |name| {
            let used = usage.uses.of(name).unwrap_or_default();
            let is_listed = count_max.is_none_or(|most| used.count <= most)
                && (unused_for.is_none() || used.last_s < until_s);
            is_listed.then_some((name, used))
        });
        let mut all = in_slices(listed).await;
        let key = |used: &Use| (used.count, used.last_s);
        in_slices(slices::sort_by(&mut all, |a, b| key(&a.1).cmp(&key(&b.1)))).await;

        let mut json = String::new();
        let mut object = Object::begin(&mut json);
        self.core.name_node(&mut object);
        push_usage(object, &usage, &all[..all.len().min(most)], found.names.len());
        in_slices(slices::drop_all(found.names)).await;
        Ok(admin_json(200, json.into_bytes()))
    }
}

fn push_usage(mut object: Object<'_>, usage: &Usage, shown: &[(&String, Use)], total: usize) {
    let (bytes, bytes_max) = usage.uses.bytes();
    object.text("status", "success").plain("statsCollectedSince", usage.since_s);
    object.plain("statsCollectedRecordsTotal", total);
    object.plain("trackerMemoryMaxSizeBytes", bytes_max);
    object.plain("trackerCurrentMemoryUsageBytes", bytes);
    push_list(object.key("records"), shown, |out, (name, used)| {
        let mut object = Object::begin(out);
        object.text("metricName", name).plain("queryRequestsCount", used.count);
        object.plain("lastRequestTimestamp", used.last_s).end();
    });
    object.end();
}
