//! The clients that change samples: a writer for each node, and one client that sends deletions to
//! random nodes.

use super::ledger::{Ledger, SampleRange};
use super::machine::Machine;
use super::readers::{self, Level};
use super::{EPOCH_MS, Event, Simulation, now_ms, seconds, until};
use crate::client::{Client, NoResponse, Response};
use crate::clients::push_sample;
use crate::ledger::SampleKey;
use m3_formats::remote_write::WriteRequestWriter;
use serde_json::json;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

const DELETE_SERIES: &str = "/api/v1/admin/tsdb/delete_series";
/// The number of series of each writer.
pub(super) const SERIES: u64 = 12;
/// How many of its series a writer writes at a time. The nodes may evict the writer's other series
/// meanwhile, which invalidates their ordinals.
const SERIES_AT_ONCE: u64 = 4;
/// The timestamp of the first out-of-order sample. It is in the block before the start of the run,
/// and old enough that query results for it are cached.
pub(super) const LATE_MS: i64 = EPOCH_MS - 400_000;
/// The number of timestamps for out-of-order samples. It is small, so that these samples often
/// overwrite each other.
const LATE_TIMES: u64 = 3;
/// The first of the three timestamps that [`write_history`] writes. [`OLDER_MS`] is in the next
/// block, so that the two blocks are merged into a period. The queries that count samples do not
/// reach back to any of the three.
pub(super) const OLDEST_MS: i64 = EPOCH_MS - 7 * 3_600_000;
const OLDER_MS: i64 = EPOCH_MS - 5 * 3_600_000;
const OLD_MS: i64 = EPOCH_MS - 3 * 3_600_000;

type Samples = BTreeMap<SampleKey, u64>;

/// The ids of the series of the client that writes through `node`. Other clients may overwrite the
/// samples of these series.
pub(super) fn series_of(node: &Machine) -> RangeInclusive<u32> {
    let first = u32::from(node.id.0) << 16;
    first..=first + SERIES as u32 - 1
}

/// Sends random writes through `node` until the run stops injecting faults.
pub(super) async fn write(sim: Rc<Simulation>, node: Rc<Machine>) {
    let mut client = node.client();
    let mut first = 0;

    while !sim.is_calm.get() {
        if sim.chance(100) {
            first = sim.below(SERIES);
        }

        let is_correction = sim.plan.has_corrections && sim.chance(300);
        let samples = if is_correction { corrections(&sim) } else { fresh(&sim, &node, first) };
        let sent = send(&sim, &node, &mut client, &samples).await;
        let other = sim.any_node();
        if sent.is_err() && sim.chance(300) {
            let _ = send(&sim, other, &mut other.client(), &samples).await;
        } else if sent.is_ok() && sim.chance(100) {
            // Reads at once, before the write has reached the last replica.
            let _ = readers::samples(&sim, other, Level::Majority, Some(&node)).await;
        }
        sim.pause(1, 250 * sim.machines.len() as u64).await;
    }
}

/// Writes samples into past blocks, so that the run has blocks to compact, and block files for
/// shard moves to copy. Runs that downsample get none: their downsampling intervals last seconds,
/// and a node that joins the cluster would recompute every interval since those samples.
pub(super) async fn write_history(sim: &Simulation) {
    if sim.plan.accepts_old_samples() && !sim.plan.has_windows {
        for ms in [OLDEST_MS, OLDER_MS, OLD_MS] {
            let write = async || write_all_series(sim, sim.any_node(), ms).await;
            until("a new cluster takes no old samples", write).await;
        }
    }
}

/// Fails the run unless every node returns all acknowledged samples. This is for runs that end
/// without comparing their replicas.
pub(super) async fn check_history(sim: &Simulation) {
    for node in sim.members() {
        let read = async || readers::samples(sim, &node, Level::Majority, None).await;
        until("old samples are not read", read).await;
    }
}

/// Writes one sample at the time `ms` to every series of the client that writes through `node`.
pub(super) async fn write_all_series(
    sim: &Simulation,
    node: &Machine,
    ms: i64,
) -> Result<(), String> {
    let samples = series_of(node).map(|series| ((series, ms), any_value(sim))).collect();
    send(sim, node, &mut node.client(), &samples).await
}

/// A random value, so that of two writes for one timestamp the later is not always the larger.
fn any_value(sim: &Simulation) -> u64 {
    1 + sim.below(1_000_000)
}

/// Samples with the current time, for some of the [`SERIES_AT_ONCE`] series from number `first` on.
pub(super) fn fresh(sim: &Simulation, node: &Machine, first: u64) -> Samples {
    let sample = |_| {
        let number = (first + sim.below(SERIES_AT_ONCE)) % SERIES;
        ((series_of(node).start() + number as u32, now_ms()), any_value(sim))
    };
    (0..=sim.below(6)).map(sample).collect()
}

/// Samples that overwrite earlier samples of any writer, or that are out of order.
fn corrections(sim: &Simulation) -> Samples {
    sim.count(Event::Correction, 1);
    let known: Vec<SampleKey> = sim.ledger.borrow().keys().collect();
    let key = || {
        if known.is_empty() || sim.chance(500) {
            let series = series_of(sim.any_node()).start() + sim.below(2) as u32;
            (series, LATE_MS + sim.below(LATE_TIMES) as i64)
        } else {
            *sim.one_of(&known)
        }
    };
    (0..=sim.below(4)).map(|_| (key(), any_value(sim))).collect()
}

/// Sends samples by remote write or as an import, and records the outcome in the ledger, the
/// history of writes against which reads are validated.
pub(super) async fn send(
    sim: &Simulation,
    node: &Machine,
    client: &mut Client,
    samples: &Samples,
) -> Result<(), String> {
    if sim.chance(100) {
        let lines = json_lines(samples);
        let request = client.post("/api/v1/import", lines.as_bytes());
        return record(sim, &sim.ledger, node, samples, request).await;
    }

    let mut body = WriteRequestWriter::default();
    for ((series, ms), value) in samples {
        let writer = (series >> 16).to_string();
        let number = (series & 0xffff).to_string();
        let labels = [("__name__", "simulated"), ("number", &number), ("writer", &writer)];
        push_sample(&mut body, &labels, *ms, *value as f64);
    }

    send_body(sim, &sim.ledger, node, client, samples, &body.body()).await
}

fn json_lines(samples: &Samples) -> String {
    let line = |((series, ms), value): (&SampleKey, &u64)| {
        let metric = json!({ "__name__": "simulated", "number": (series & 0xffff).to_string(),
            "writer": (series >> 16).to_string() });
        json!({ "metric": metric, "values": [value], "timestamps": [ms] }).to_string() + "\n"
    };
    samples.iter().map(line).collect()
}

/// Sends the remote write `body` that has `samples`, and records the outcome in `ledger`, the
/// history of writes against which reads are validated.
pub(super) async fn send_body(
    sim: &Simulation,
    ledger: &RefCell<Ledger>,
    node: &Machine,
    client: &mut Client,
    samples: &Samples,
    body: &[u8],
) -> Result<(), String> {
    record(sim, ledger, node, samples, client.write(&[], body)).await
}

/// Runs a `request` that writes `samples`, and records the outcome in `ledger`, the history of
/// writes against which reads are validated.
async fn record(
    sim: &Simulation,
    ledger: &RefCell<Ledger>,
    node: &Machine,
    samples: &Samples,
    request: impl Future<Output = Result<Response, NoResponse>>,
) -> Result<(), String> {
    let id = ledger.borrow_mut().write(samples, now_ms());
    let response = request.await;
    let is_blamed = matches!(response, Ok(Response { status: 400..500, .. }));
    let done = node.success(response).map(drop);
    tracing::debug!("write at {node:?} of {samples:?}: {done:?}");
    if done.as_ref().is_err_and(|why| why.contains("failed to meet consistency level")) {
        sim.ruler.failed_writes_ms.borrow_mut().insert(now_ms());
    }

    // A sender does not retry after a 4xx status, so the samples would be lost.
    assert!(!is_blamed, "a valid write is rejected permanently: {done:?}");
    if done.is_ok() {
        ledger.borrow_mut().ack(id, now_ms());
        sim.acked.notify_waiters();
    }

    let event = if done.is_ok() { Event::SampleAcked } else { Event::SampleInDoubt };
    sim.count(event, samples.len() as u64);
    done
}

/// Deletes samples and cleans tombstones until the run stops injecting faults.
pub(super) async fn delete(sim: Rc<Simulation>) {
    while sim.plan.has_deletions && !sim.is_calm.get() {
        sim.pause(100, 3000).await;
        let node = sim.any_node();
        if sim.chance(200) {
            let _ = node.client().post("/api/v1/admin/tsdb/clean_tombstones", b"").await;
        } else {
            delete_some(&sim, node).await;
        }
    }
}

async fn delete_some(sim: &Simulation, node: &Machine) {
    let writer = sim.any_node();
    let mut range = SampleRange::all_of(series_of(writer));
    let mut selector = format!("writer=\"{}\"", writer.id.0);
    if sim.chance(700) {
        let number = sim.below(SERIES_AT_ONCE) as u32;
        let series = range.series.start() + number;
        range.series = series..=series;
        selector.push_str(&format!(",number=\"{number}\""));
    }

    let mut query = format!("match[]=simulated{{{selector}}}");
    if sim.chance(600) {
        let start = if sim.chance(300) { LATE_MS } else { now_ms() - sim.below(8000) as i64 };
        let end = start + sim.below(5000) as i64;
        range.times_ms = start..=end;
        query.push_str(&format!("&start={}&end={}", seconds(start), seconds(end)));
    }
    send_deletion(sim, &sim.ledger, node, &query, range).await;
}

/// Sends `node` a deletion of all series of the client that writes through the machine `writer`.
pub(super) async fn delete_all_series(sim: &Simulation, node: &Machine, writer: &Machine) {
    let range = SampleRange::all_of(series_of(writer));
    let query = format!("match[]=simulated{{writer=\"{}\"}}", writer.id.0);
    send_deletion(sim, &sim.ledger, node, &query, range).await;
}

/// Sends the deletion `query`, which covers `range`, and records it in `ledger`, the history of
/// changes against which reads are validated. Returns whether the deletion was acknowledged.
pub(super) async fn send_deletion(
    sim: &Simulation,
    ledger: &RefCell<Ledger>,
    node: &Machine,
    query: &str,
    range: SampleRange,
) -> bool {
    let path = format!("{DELETE_SERIES}?{query}");
    let id = ledger.borrow_mut().delete(range.clone(), now_ms());
    let done = node.success(node.client().post(&path, b"").await).map(drop);
    tracing::debug!("deletion at {node:?} of {range:?}: {done:?}");
    if done.is_ok() {
        ledger.borrow_mut().ack(id, now_ms());
        sim.count(Event::Deletion, 1);
        sim.acked.notify_waiters();
    }
    done.is_ok()
}
