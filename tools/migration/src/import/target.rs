//! The node that an import writes to: what its namespace accepts, and its write requests.

use super::{AddedLabels, Counts};
use crate::MigrationError;
use m3_client::{Node, NodeRequest, NodeResponse};
use m3_formats::remote_write::forward::split;
use m3_io::{Backoff, helper, time};
use m3_metric::time::NS_PER_MS;
use m3_metric::{ErrorCode, Permission, RejectedSamples, Timestamp};
use m3_shard::estimate::Room;
use serde_json::Value;
use std::time::Duration;

const STATUS_ROUTE: &str = "/api/v1/status/import";
const WRITE_ROUTE: &str = "/api/v1/prom/remote/write";
const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// How long a write is retried without a response: long enough for a restart.
const UNREACHABLE_MAX: Duration = Duration::from_secs(30);
/// How long a write is retried while the node lacks memory, disk space or a quorum.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(300);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// A namespace of a running node or cluster.
#[derive(Debug)]
pub struct Target {
    node: Node,
    /// The write endpoint with its parameters.
    route: String,
    /// Selects an aggregated namespace.
    policy: Option<String>,
    namespace: String,
    is_implicit: bool,
    has_cold_writes: bool,
    retention_ms: i64,
    /// The node's clock when the import began.
    now_ms: i64,
    /// The oldest timestamp that the namespace accepted when the import began.
    pub(super) oldest_ms: i64,
    /// The time before which `retentionSize` had deleted all samples when the import began.
    deleted_before_ms: Option<i64>,
    /// The space that `retentionSize` left when the import began. `None` if the node has no limit,
    /// or its release does not report this.
    pub(super) room: Option<Room>,
    /// How far ahead of its clock the node accepts samples.
    ahead_ms: i64,
    /// The step with which the node renders the namespace's Graphite series, if it says.
    pub graphite_step_ms: Option<i64>,
    /// The labels that are added to each series.
    pub labels: AddedLabels,
    /// A text that changes whenever the node would accept other samples, or has lost those that it
    /// had. A checkpoint is valid only while this stays the same.
    pub identity: String,
}

impl Target {
    /// Asks `node` which samples the namespace `name` accepts; without a name, its unaggregated
    /// namespace. `query` has URL parameters to add to each write request.
    pub fn open(node: Node, name: Option<&str>, query: &str) -> Result<Self, MigrationError> {
        let status = status_of(&node)?;
        let status = &status["data"];
        let malformed = || failed(format!("the response of {STATUS_ROUTE} is not a node's"));
        let all = status["namespaces"].as_array().ok_or_else(malformed)?;
        let is_wanted =
            |one: &&Value| name.map_or(one["storagePolicy"].is_null(), |name| one["name"] == name);

        let Some(found) = all.iter().find(is_wanted) else {
            let names: Vec<_> = all.iter().filter_map(|one| one["name"].as_str()).collect();
            let name = name.unwrap_or_default();
            let names = names.join(", ");
            return Err(failed(format!("the node has no namespace {name:?}; it has {names}")));
        };

        let number = |of: &Value, key: &str| of[key].as_i64().ok_or_else(malformed);
        let now_ms = number(status, "now")?;
        let retention_ms = number(found, "retentionMs")?;
        let has_cold_writes = found["coldWrites"] == true;
        let directory = &status["directory"];

        Ok(Self {
            node,
            route: [WRITE_ROUTE, query].join(if query.is_empty() { "" } else { "?" }),
            policy: found["storagePolicy"].as_str().map(str::to_owned),
            namespace: found["name"].as_str().ok_or_else(malformed)?.to_owned(),
            is_implicit: found["implicit"] == true,
            has_cold_writes,
            retention_ms,
            now_ms,
            oldest_ms: number(found, "oldestAccepted")?,
            deleted_before_ms: found["deletedBefore"].as_i64(),
            room: room_of(&found["room"]),
            ahead_ms: number(found, "newestAccepted")?.saturating_sub(now_ms),
            graphite_step_ms: found["graphiteStepMs"].as_i64(),
            labels: AddedLabels::default(),
            identity: format!("{directory} {} {retention_ms} {has_cold_writes}", found["id"]),
        })
    }

    /// Asks the node before which time `retentionSize` has deleted all samples by now.
    pub(super) fn ask_deleted_before_ms(&self) -> Result<Option<i64>, MigrationError> {
        let status = status_of(&self.node)?;
        let mut all = status["data"]["namespaces"].as_array().into_iter().flatten();
        let found = all.find(|one| one["name"] == self.namespace);
        Ok(found.and_then(|found| found["deletedBefore"].as_i64()))
    }

    /// The newest time that the namespace accepts.
    pub(super) fn newest_ms(&self) -> i64 {
        (time::wall_ns() / NS_PER_MS).max(self.now_ms).saturating_add(self.ahead_ms)
    }

    /// Says why a sample at `oldest_ms` is rejected, and how to change that.
    pub(super) fn advice(&self, oldest_ms: i64) -> String {
        let shown = |ms: i64| Timestamp(ms.saturating_mul(NS_PER_MS));
        let name = &self.namespace;
        let age_ms = self.now_ms.saturating_sub(oldest_ms);
        let days = age_ms / DAY_MS + 2;
        let mut text = format!(
            "the source has samples from {}, and the namespace {name} rejects those before {}.",
            shown(oldest_ms),
            shown(self.oldest_ms),
        );

        if oldest_ms < 1000 * DAY_MS {
            text.push_str("\n  A time before 1973 usually has the wrong unit.");
        }
        if !self.has_cold_writes {
            text.push_str(&format!(
                "\n  To accept old samples, it needs \"coldWritesEnabled\":true. Delete it with \
                 DELETE /api/v1/services/m3db/namespace/{name} and create it again with that \
                 option; it keeps its data."
            ));
        }

        if self.deleted_before_ms.is_some_and(|before_ms| oldest_ms < before_ms) {
            text.push_str(
                "\n  retentionSize has deleted that time for good, also if it is raised.",
            );
        } else if age_ms > self.retention_ms && self.is_implicit {
            text.push_str(&format!("\n  To keep them, restart the node with --retention {days}d."));
        } else if age_ms > self.retention_ms {
            text.push_str(&format!(
                "\n  To keep them, extend its retention: PUT /api/v1/services/m3db/namespace \
                 {{\"name\":{name:?},\"options\":{{\"retentionOptions\":\
                 {{\"retentionPeriodDuration\":\"{days}d\"}}}}}}"
            ));
        }

        if self.has_cold_writes {
            // Suggest a `--start` one to two hours after the oldest accepted time, since that time
            // advances while the import runs.
            let start = shown((self.oldest_ms.div_euclid(HOUR_MS) + 2) * HOUR_MS);
            text.push_str(&format!("\n  To leave them out, add --start {start}."));
        }
        text + "\n  With --force the import goes on, and counts them as rejected."
    }

    /// Sends a remote write `body` that has `samples` samples. Returns how many of them the node
    /// has stored or rejected.
    pub(super) fn write(&self, body: &[u8], samples: u64) -> Result<Counts, MigrationError> {
        let wanted = "write to the node";
        let mut headers = vec![
            ("Content-Type", "application/x-protobuf"),
            ("Content-Encoding", "snappy"),
            ("M3-Import", "true"),
        ];
        if let Some(policy) = &self.policy {
            headers.extend([("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", policy)]);
        }

        let request = NodeRequest::new("POST", &self.route, Permission::Write, wanted);
        let request = NodeRequest { headers: &headers, body, ..request };
        let begun = time::now();
        let mut backoff = BACKOFF;

        let response = loop {
            let response = self.node.exchange(request);
            let patience = match response {
                Err(_) => UNREACHABLE_MAX,
                Ok(NodeResponse { status: 500.., .. }) => UNAVAILABLE_MAX,
                Ok(_) => Duration::ZERO,
            };
            if time::now().since(begun) >= patience {
                break response.map_err(failed)?;
            }

            helper::sleep(backoff.next_pause());
        };

        if let Some((halves, _)) = (response.status == 413).then(|| split(body)).flatten() {
            let mut counts = Counts::default();
            for (body, samples) in halves {
                counts += self.write(&body, samples)?;
            }
            return Ok(counts);
        }

        let dropped = response.header("M3-Samples-Dropped").unwrap_or_default().to_owned();
        let rejected = match rejected_in(&response) {
            Some(all) => RejectedSamples { count: all.count.min(samples), ..all },
            None => {
                self.node.accept(wanted, response).map_err(failed)?;
                RejectedSamples::default()
            }
        };

        let names = ["deduplicated=", "relabeled=", "discarded=", "hidden=", "unaggregated="];
        let [deduplicated, relabeled, discarded, hidden, unaggregated] = names.map(|name| {
            let mut counts = dropped.split(", ");
            counts.find_map(|count| count.strip_prefix(name)?.parse().ok()).unwrap_or(0)
        });
        let unstored = rejected.count + deduplicated + relabeled + discarded + hidden;
        let stored = samples.saturating_sub(unstored);
        Ok(Counts {
            read: samples,
            stored,
            rejected,
            deduplicated,
            relabeled,
            discarded,
            hidden,
            unaggregated,
        })
    }
}

fn status_of(node: &Node) -> Result<Value, MigrationError> {
    let wanted = "ask the node what it accepts";
    let request = NodeRequest::new("GET", STATUS_ROUTE, Permission::Write, wanted);

    let text = match node.exchange(request).map_err(failed)? {
        NodeResponse { status: 404, .. } => {
            return Err(failed(format!(
                "the server has no {STATUS_ROUTE}: M3RING_URL must be the address of a node's HTTP \
                 API, as in http://db1:7201, and the node must be as new as this command"
            )));
        }
        response => node.accept(wanted, response).map_err(failed)?,
    };
    Ok(serde_json::from_str(&text).unwrap_or_default())
}

fn room_of(room: &Value) -> Option<Room> {
    Some(Room {
        limit_bytes: room["limitBytes"].as_u64()?,
        free_bytes: room["freeBytes"].as_u64()?,
        deleted_first_before_ms: room["deletedFirstBefore"].as_i64()?,
        compacted_from_ms: room["compactedFrom"].as_i64().unwrap_or(i64::MAX),
        block_ms: room["blockMs"].as_i64()?,
        workers: serde_json::from_value(room["workers"].clone()).unwrap_or_default(),
        resolutions_ms: serde_json::from_value(room["resolutionsMs"].clone()).unwrap_or_default(),
    })
}

/// The number of rejected samples and the last reason, if `response` says that only some samples of
/// a write were rejected.
fn rejected_in(response: &NodeResponse) -> Option<RejectedSamples> {
    if response.status != 400 || response.error_code() != Some(ErrorCode::SamplesRejected) {
        return None;
    }

    let text = response.error_text();
    let (counted, last) = text.split_once(", last=").unwrap_or(("", &text));
    // A node of release 2a93945 sends no `M3-Samples-Rejected` header, so fall back to the count in
    // the error text.
    let in_text = || counted.strip_prefix("bad_request_errors: count=");
    let count = response.header("M3-Samples-Rejected").or_else(in_text)?.parse().ok()?;
    Some(RejectedSamples { count, last: Some(last.to_owned()) })
}

fn failed(why: impl ToString) -> MigrationError {
    MigrationError::Request(why.to_string())
}
