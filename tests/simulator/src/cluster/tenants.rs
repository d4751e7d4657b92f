//! Tenants with limits, under all faults.
//!
//! Each of the usual writers is a tenant whose limit is exactly the number of its series, so it is
//! rejected if one of them counts twice. Another tenant sends new series without end, through all
//! nodes. Its first series must never be rejected, and the replicas must end up equal.

use super::machine::Machine;
use super::readers::{END_MS, Level};
use super::{Event, Simulation, now_ms, seconds, until, writers};
use crate::client::{NoResponse, Response};
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::{blocking, file, oneshot, time};
use serde_json::{Value, json};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

pub(super) const HEADER: &str = "X-Scope-OrgID";
const FILE: &str = "/etc/overrides.yml";
/// The tenant that exceeds its limit, which is also the name of its metric.
const EXPLODING: &str = "exploding";
const LIMIT: u64 = 20;
/// The series that it has from the beginning, and keeps sending.
const FIRST: Range<u64> = 0..10;
/// A leader that cannot read the stored series for 20 seconds suspends the limit, as the manual
/// says. So after this time without a rejection, new series are sent only once a read succeeds.
const UNCOUNTED_MAX: Duration = Duration::from_secs(10);

/// The section `tenants`.
pub(super) fn settings() -> Value {
    json!({ "label": "writer", "header": true, "file": FILE })
}

/// Puts the overrides file on every machine, and on the disks that replace lost ones.
pub(super) async fn install(sim: &Simulation) {
    if !sim.plan.has_tenants {
        return;
    }

    // Rules record further metrics with the label of a writer.
    let total = if sim.plan.has_ruler { 0 } else { writers::SERIES };
    let limits = json!({ "max_global_series_per_user": total, "ingestion_rate": 500,
        "max_global_series_per_metric": writers::SERIES, "max_concurrent_queries": 2 });
    let mut overrides =
        Value::from_iter(sim.machines.iter().map(|of| (of.id.0.to_string(), limits.clone())));
    overrides[EXPLODING] = json!({ "max_global_series_per_user": LIMIT });

    for node in sim.all_nodes() {
        let text = json!({ "overrides": overrides }).to_string();
        let (done, written) = oneshot();
        sim.world.spawn_on(node.id, async move {
            blocking::create_dir_all("/etc").expect("the disk works");
            done.send(file::replace_file(FILE, text.into_bytes()).await);
        });
        written.await.expect("the machine runs").expect("the disk works");
        node.blank_disk.set(Some(node.host().snapshot_disk()));
    }
}

async fn send(node: &Machine, series: Range<u64>) -> Result<Response, NoResponse> {
    let mut body = WriteRequestWriter::default();
    for id in series {
        body.push(&[("__name__", EXPLODING), ("id", &id.to_string())], &[(now_ms(), 1.0)]);
    }
    node.client().write(&[(HEADER, EXPLODING)], &body.body()).await
}

pub(super) async fn prepare(sim: &Simulation) {
    if sim.plan.has_tenants {
        let node = sim.any_node();
        until("a new tenant cannot write", async || node.success(send(node, FIRST).await)).await;
    }
}

/// Sends the first series and new ones in turns, until the faults end.
pub(super) async fn explode(sim: Rc<Simulation>) {
    let mut next = FIRST.end;
    let mut counted = time::now();
    while sim.plan.has_tenants && !sim.is_calm.get() {
        let node = sim.any_node();
        if let Ok(response @ Response { status: 400..500, .. }) = send(node, FIRST).await {
            panic!("{node:?} rejects series that are active: {response}");
        }

        if time::now().since(counted) > UNCOUNTED_MAX {
            let is_readable = query(&sim, "count").await.is_ok_and(|count| count > 0);
            sim.pause(1000, 2000).await;
            if !is_readable {
                continue;
            }
            counted = time::now();
        }

        // Some were sent before, perhaps through another node.
        next += sim.below(6);
        if let Ok(response @ Response { status: 400..500, .. }) =
            send(sim.any_node(), next - 5..next).await
        {
            assert!(next > LIMIT, "a tenant that has sent {next} series gets {response}");
            sim.count(Event::SeriesRejected, 1);
            counted = time::now();
        }
        sim.pause(1, 400).await;
    }
}

async fn query(sim: &Simulation, aggregation: &str) -> Result<u64, String> {
    let query = format!("{aggregation}(count_over_time({EXPLODING}[1h]))");
    let path = format!("/api/v1/query?query={query}&time={}", seconds(END_MS));
    let headers = [Level::All.header(), ("M3-Fanout", "none"), ("M3-Metrics-Type", "unaggregated")];
    let response = sim.any_node().send("GET", &path, &headers, b"").await?.json();
    let value = response["data"]["result"][0]["value"][1].as_str();
    Ok(value.and_then(|text| text.parse().ok()).unwrap_or(0))
}

/// The number of samples that the exploding tenant has stored.
pub(super) async fn count_stored(sim: &Simulation) -> Result<usize, String> {
    Ok(if sim.plan.has_tenants { query(sim, "sum").await? as usize } else { 0 })
}

/// Fails the run unless the limit has held, and every node enforces it in the end.
pub(super) async fn check_final(sim: &Simulation) {
    if !sim.plan.has_tenants {
        return;
    }

    // Two leaders may each have filled the room that was left.
    let stored = until("the series are not counted", async || query(sim, "count").await).await;
    assert!(stored <= 2 * LIMIT, "a tenant with a limit of {LIMIT} has {stored} series");
    sim.count(Event::SeriesBeyondLimit, stored.saturating_sub(LIMIT));

    for node in sim.members() {
        until("a node does not enforce the limit", async || {
            match send(&node, 1_000_000..1_000_000 + LIMIT).await {
                Ok(Response { status: 400, .. }) => node.success(send(&node, FIRST).await),
                other => Err(format!("{node:?} responds with {other:?}")),
            }
        })
        .await;
    }
}
