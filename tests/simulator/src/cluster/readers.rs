//! The clients that read, one at each node: samples, an aggregate, and series by their labels.
//!
//! The three take different ways through a cluster. A rejection is returned as an error; a response
//! that the ledger does not allow fails the run.

use super::ledger::{AckCount, SampleRange};
use super::machine::Machine;
use super::writers::{LATE_MS, OLDEST_MS, series_of};
use super::{EPOCH_MS, Event, Simulation, seconds};
use crate::client::Response;
use crate::clients::{Namespace, decode_samples};
use crate::ledger::SampleKey;
use m3_formats::remote_read::{Query, encode_request};
use m3_metric::{MatchOp, Matcher};
use serde_json::Value;
use std::collections::BTreeMap;
use std::rc::Rc;

const LEVEL: &str = "M3-Read-Consistency-Level";
/// No run has a sample after this.
pub(super) const END_MS: i64 = EPOCH_MS + 1_200_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    One,
    /// As good as a majority, unless the response has a warning.
    UnstrictMajority,
    Majority,
    All,
}

impl Level {
    pub(super) fn header(self) -> (&'static str, &'static str) {
        match self {
            Self::One => (LEVEL, "one"),
            Self::UnstrictMajority => (LEVEL, "unstrict_majority"),
            Self::Majority => (LEVEL, "majority"),
            Self::All => (LEVEL, "all"),
        }
    }
}

/// Reads at one node until the faults end.
pub(super) async fn read(sim: Rc<Simulation>, node: Rc<Machine>) {
    while !sim.is_calm.get() {
        let writer = sim.any_node();
        let read = match sim.below(10) {
            0 => samples(&sim, &node, Level::One, Some(writer)).await.map(drop),
            1 => samples(&sim, &node, Level::All, Some(writer)).await.map(drop),
            2 => series(&sim, &node).await,
            3 => counts(&sim, &node, Level::Majority).await,
            4 | 5 => counts(&sim, &node, Level::UnstrictMajority).await,
            _ => samples(&sim, &node, Level::Majority, None).await.map(drop),
        };
        count_outcome(&sim, &node, &read);
        sim.pause(1, 600 * sim.machines.len() as u64).await;
    }
}

pub(super) fn count_outcome(sim: &Simulation, node: &Machine, read: &Result<(), String>) {
    tracing::debug!("read at {node:?}: {read:?}");
    sim.count(if read.is_ok() { Event::ReadValidated } else { Event::ReadRejected }, 1);
}

/// Reads all samples of the series that match.
pub(super) async fn remote_read(
    node: &Machine,
    level: Level,
    matcher: Matcher,
) -> Result<Response, String> {
    let body =
        encode_request(&[Query { start_ms: OLDEST_MS, end_ms: END_MS, matchers: vec![matcher] }]);
    let headers = [level.header(), ("Content-Encoding", "snappy")];
    node.send("POST", "/api/v1/prom/remote/read", &headers, &body).await
}

/// Reads the samples of one writer, or of all.
pub(super) async fn read_samples(
    node: &Machine,
    level: Level,
    writer: Option<&Machine>,
) -> Result<BTreeMap<SampleKey, u64>, String> {
    let matcher = match writer {
        Some(writer) => Matcher::new(MatchOp::Equal, "writer", writer.id.0.to_string()),
        None => Matcher::new(MatchOp::Equal, "__name__", "simulated"),
    };
    let response = remote_read(node, level, matcher).await?;
    let mut found = decode_samples(&response, Namespace::Raw, 0);
    for bits in found.values_mut() {
        let value = f64::from_bits(*bits);
        assert!(value.fract() == 0.0, "{node:?} has {value}, which nobody sent");
        *bits = value as u64;
    }

    Ok(found)
}

/// Reads and validates the samples of one writer, or of all.
pub(super) async fn samples(
    sim: &Simulation,
    node: &Machine,
    level: Level,
    writer: Option<&Machine>,
) -> Result<BTreeMap<SampleKey, u64>, String> {
    let begun = if level == Level::One { AckCount::BEGINNING } else { sim.ledger.borrow().now() };
    let found = read_samples(node, level, writer).await?;
    let range = SampleRange::all_of(writer.map_or(0..=u32::MAX, series_of));
    if let Err(wrong) = sim.ledger.borrow().validate(begun, &range, &found) {
        panic!("a read at {node:?}, level {level:?}: {wrong}");
    }
    sim.count(Event::SampleCompared, found.len() as u64);
    Ok(found)
}

async fn get(node: &Machine, level: Level, path: &str) -> Result<Value, String> {
    Ok(node.send("GET", path, &[level.header()], b"").await?.json())
}

pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Has the replicas count the samples. The first step is old enough to come from the result cache.
pub(super) async fn counts(sim: &Simulation, node: &Machine, level: Level) -> Result<(), String> {
    let steps_ms = [LATE_MS + 1000, END_MS];
    let [start, end] = steps_ms.map(seconds);
    let step = seconds(steps_ms[1] - steps_ms[0]);
    let query = "sum(count_over_time(simulated[1h]))";
    let path = format!("/api/v1/query_range?query={query}&start={start}&end={end}&step={step}");

    // Only a tenant's own late samples invalidate its cached results.
    let tenant = (sim.plan.has_tenants && sim.chance(700)).then(|| sim.one_of(&sim.machines[..2]));
    let name = tenant.map(|writer| writer.id.0.to_string());
    let mut headers = vec![level.header()];
    headers.extend(name.as_deref().map(|name| (super::tenants::HEADER, name)));

    let mut begun = sim.ledger.borrow().now();
    let response = node.send("GET", &path, &headers, b"").await?.json();
    if level == Level::UnstrictMajority && list(&response["warnings"]).next().is_some() {
        begun = AckCount::BEGINNING;
    }

    for step_ms in steps_ms {
        let mut points = list(&response["data"]["result"][0]["values"]);
        let point = points.find(|point| point[0].as_f64() == Some((step_ms / 1000) as f64));
        let count = point.and_then(|point| point[1].as_str()?.parse().ok()).unwrap_or(0);
        let series = tenant.map_or(0..=u32::MAX, |writer| series_of(writer));
        let range = SampleRange { series, times_ms: LATE_MS..=step_ms };
        let allowed = sim.ledger.borrow().count(begun, &range);
        assert!(
            allowed.contains(&count),
            "a query at {node:?}, level {level:?}, counts {count} samples, not {allowed:?}: {response}"
        );
    }

    Ok(())
}

/// Searches all series, by any of their labels. Exactly those with a sample must be listed.
pub(super) async fn series(sim: &Simulation, node: &Machine) -> Result<(), String> {
    let [start, end] = [LATE_MS, END_MS].map(seconds);
    let label = sim.one_of(&["__name__", "writer", "number"]);
    let path = format!("/api/v1/series?match[]={{{label}!=\"\"}}&start={start}&end={end}");
    let begun = sim.ledger.borrow().now();
    let response = get(node, Level::Majority, &path).await?;

    // Searches work by blocks, and those of the second data center are a day long.
    let block_ms = if sim.plan.has_remote() { 24 * 3_600_000 } else { 1 };
    let listed_from_ms = LATE_MS - LATE_MS % block_ms;

    for series in sim.machines.iter().flat_map(|writer| series_of(writer)) {
        let [writer, number] = [series >> 16, series & 0xffff].map(|part| part.to_string());
        let is_it = |labels: &&Value| labels["writer"] == writer && labels["number"] == number;
        let times = list(&response["data"]).filter(is_it).count();
        let range = SampleRange { series: series..=series, times_ms: LATE_MS..=END_MS };
        let samples = sim.ledger.borrow().count(begun, &range);
        let listed = SampleRange { series: series..=series, times_ms: listed_from_ms..=END_MS };
        let may_list = *sim.ledger.borrow().count(begun, &listed).end() > 0;
        assert!(
            (times == 1 && may_list) || (times == 0 && *samples.start() == 0),
            "a search at {node:?} finds series {series} with {samples:?} samples {times} times: \
             {response}"
        );
    }

    Ok(())
}
