//! Active and top queries, in VictoriaMetrics' JSON format.

use super::StatusHandler;
use super::error::reject;
use m3_coordinator::message::Message;
use m3_coordinator::queries::{
    ENDED_MAX, QueryKind, QuerySummary, Summaries, TrackerRequest, core_of,
};
use m3_coordinator::rpc::{ActiveQuery, CancelQuery, ListQueries};
use m3_http::api::{ApiError, ErrorKind, QueriesCall, Reply};
use m3_http::reply::admin_json;
use m3_http::reply::json::{Object, push_list, push_strings};
use m3_io::boxed;
use m3_metric::Span;
use std::time::Duration;

/// A query's text, its range in seconds, and its cost.
type Entry = ((String, i64), QuerySummary);

impl StatusHandler {
    /// Handles a call of a client that sees the queries of `owner`, or else all.
    pub(super) async fn handle_queries(
        &self,
        call: QueriesCall,
        owner: Option<String>,
    ) -> Result<Reply, ApiError> {
        match call {
            QueriesCall::Active => self.active_queries(owner).await,
            QueriesCall::Top { most, age_max } => self.top_queries(most, age_max, owner).await,
            QueriesCall::Cancel(id) => self.cancel(id).await,
        }
    }

    /// Cancels a query on whichever node received it.
    async fn cancel(&self, id: u64) -> Result<Reply, ApiError> {
        let mut is_canceled = self.cancel_local_query(id).await?;
        let mut message =
            format!("no query {id:016X} is running; see /api/v1/status/active_queries");
        if let Some(others) = self.membership.others().filter(|_| !is_canceled) {
            for peer in others.call_all(|| CancelQuery { id }).await {
                match peer.result {
                    Ok(response) => is_canceled |= response.was_running,
                    Err(why) => message = format!("{message}; {why}"),
                }
            }
        }

        if is_canceled {
            return Ok(Reply::Data("{\"canceled\":true}".to_owned()));
        }

        Err(ApiError::new(ErrorKind::NotFound, message))
    }

    /// Cancels a query that this node received, and returns whether it was running.
    #[boxed]
    pub async fn cancel_local_query(&self, id: u64) -> Result<bool, ApiError> {
        let core = core_of(id).filter(|core| core.index() < self.core.coordinator.cores().len());
        let Some(core) = core else { return Ok(false) };
        let message = |back| Message::Queries(TrackerRequest::Cancel(id, back));
        self.core.coordinator.call(core, message).await.map_err(reject)
    }

    /// Lists the running queries of all nodes, oldest first.
    pub(super) async fn active_queries(&self, owner: Option<String>) -> Result<Reply, ApiError> {
        let mut all = self.local_active_queries().await?;
        let mut warnings = Vec::new();
        if let Some(others) = self.membership.others() {
            for peer in others.call_all(|| ListQueries {}).await {
                match peer.result {
                    Ok(of_node) => all.extend(of_node.queries),
                    Err(why) => warnings.push(why.to_string()),
                }
            }
        }

        all.retain(|query| owner.as_ref().is_none_or(|owner| *owner == query.owner));
        all.sort_by_key(|query| std::cmp::Reverse(query.duration));
        let mut json = String::new();
        let mut object = Object::begin(&mut json);
        object.text("status", "ok");
        push_list(object.key("data"), &all, |out, query| out.push_str(&query.json));
        if !warnings.is_empty() {
            push_strings(object.key("warnings"), warnings.iter().map(String::as_str));
        }

        object.end();
        Ok(admin_json(200, json.into_bytes()))
    }

    /// Lists the running queries that this node received.
    #[boxed]
    pub async fn local_active_queries(&self) -> Result<Vec<ActiveQuery>, ApiError> {
        let message = |back| Message::Queries(TrackerRequest::Running(back));
        let all = self.core.coordinator.call_all(message).await.map_err(reject)?;

        let listed = all.iter().flatten().map(|query| {
            let mut json = String::new();
            let mut object = Object::begin(&mut json);
            object.text("duration", &format!("{:.3}s", query.duration.as_secs_f64()));
            object.text("id", &format!("{:016X}", query.id));
            object.text("remote_addr", &query.params.source.address);
            object.text("query", &query.params.text).plain("start", query.params.start_ms);
            object.plain("end", query.params.end_ms).plain("step", query.params.step_ms);
            self.core.name_node(&mut object);
            if query.params.kind != QueryKind::Query {
                object.text("kind", query.params.kind.name());
            }

            for (name, value) in &query.params.source.details {
                object.text(name, value);
            }

            object.end();
            ActiveQuery { duration: query.duration, json, owner: query.params.source.owner.clone() }
        });
        Ok(listed.collect())
    }

    async fn top_queries(
        &self,
        most: usize,
        age_max: Duration,
        owner: Option<String>,
    ) -> Result<Reply, ApiError> {
        let mut all = Summaries::new();
        let message = |back| Message::Queries(TrackerRequest::Ended(age_max, owner.clone(), back));
        let of_cores = self.core.coordinator.call_all(message).await.map_err(reject)?;
        for (query, summary) in of_cores.into_iter().flatten() {
            all.entry(query).or_default().add(&summary);
        }

        let mut all: Vec<Entry> = all.into_iter().collect();
        all.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        let mut json = String::new();
        let mut object = Object::begin(&mut json);
        self.core.name_node(&mut object);

        let age_ns = i64::try_from(age_max.as_nanos()).unwrap_or(i64::MAX);
        object.text("topN", &most.to_string()).text("maxLifetime", &Span(age_ns).to_string());
        let kept = ENDED_MAX * self.core.coordinator.cores().len();
        object.plain("search.queryStats.lastQueriesCount", kept);
        object.text("search.queryStats.minQueryDuration", "0s");

        let mut push = |name: &str,
                        key: fn(&QuerySummary) -> u128,
                        value: fn(&mut Object<'_>, &QuerySummary)| {
            all.sort_by_key(|(_, summary)| std::cmp::Reverse(key(summary)));
            push_list(object.key(name), &all[..all.len().min(most)], |out, (query, summary)| {
                let mut object = Object::begin(out);
                object.text("query", &query.0).plain("timeRangeSeconds", query.1);
                value(&mut object, summary);
                object.plain("count", summary.count).end();
            });
        };
        push("topByCount", |summary| summary.count.into(), |_, _| {});

        push(
            "topByAvgDuration",
            |summary| summary.duration.as_nanos() / u128::from(summary.count),
            |object, summary| {
                let seconds = summary.duration.as_secs_f64() / summary.count as f64;
                object.plain("avgDurationSeconds", format_args!("{seconds:.3}"));
            },
        );

        push(
            "topBySumDuration",
            |summary| summary.duration.as_nanos(),
            |object, summary| {
                let seconds = summary.duration.as_secs_f64();
                object.plain("sumDurationSeconds", format_args!("{seconds:.3}"));
            },
        );

        push(
            "topByAvgMemoryUsage",
            |summary| u128::from(summary.memory_bytes / summary.count),
            |object, summary| {
                object.plain("avgMemoryBytes", summary.memory_bytes / summary.count);
            },
        );
        object.end();
        Ok(admin_json(200, json.into_bytes()))
    }
}
