//! The clients of a cluster that downsamples: they send the [`inputs`] of the rules in [`model`],
//! and check the windows.
//!
//! At any time, a sum or a last value that can be read includes every sample that was acknowledged
//! before its window closed. In the end every window has one value, which is what the rules make of
//! the samples that the cluster has. That includes samples from before the rules, and from the
//! other side of a switch. In a [`schedule`] tiers come and go, and members of pairs work alone.

mod inputs;
pub(super) mod model;
pub(super) mod scenarios;
mod schedule;

use super::admin::{self, NAMESPACES};
use super::ledger::{AckCount, SampleRange};
use super::machine::Machine;
use super::readers::{Level, list};
use super::{EPOCH_MS, Event, Simulation, now_ms, seconds, tier, until, within, writers};
use crate::ledger::SampleKey;
use crate::windows::{Pairs, SeriesMap, compare, pairs, samples};
pub(super) use inputs::Inputs;
use inputs::{Change, Values};
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::{spawn, time};
use model::{GROUPS, LONG_S, RETENTION, SERIES_PER_GROUP, SHORT_S};
pub(super) use schedule::Schedule;
use serde_json::json;
use std::rc::Rc;
use std::time::Duration;

/// A node closes a window this long after its end.
const CLOSED_AFTER_MS: i64 = 15_000;
/// Later timestamps would only make a run wait for their windows.
const SAMPLES_FOR_MS: i64 = 20_000;
/// After some failed jobs, a leader recomputes only a few windows at a time.
const RECOMPUTED_WITHIN: Duration = Duration::from_secs(300);
const SERIES: u32 = GROUPS * SERIES_PER_GROUP;

/// The names of the aggregated namespaces.
pub(super) fn namespaces(sim: &Simulation) -> impl Iterator<Item = String> {
    [SHORT_S, LONG_S].into_iter().filter(|_| sim.plan.has_windows).map(name_of)
}

fn name_of(length: i64) -> String {
    format!("every_{length}s")
}

/// Creates the aggregated namespaces, and writes until the first window is about to close.
pub(super) async fn prepare(sim: &Simulation) {
    if !sim.plan.has_windows {
        return;
    }
    // Rules have no effect until their namespaces exist, so a tier does not get these samples.
    let early_ms = (now_ms() / 1000 / LONG_S - 5) * LONG_S * 1000;
    let has_early = sim.plan.tier.is_some() || sim.inputs.chance(300);
    let kept = || (0..SERIES).filter(|series| has_early && model::is_kept(*series));
    put(sim, kept().map(|series| (series, early_ms))).await;

    for length in [SHORT_S, LONG_S] {
        until("there is no aggregated namespace", async || create(sim.any_node(), length).await)
            .await;
    }
    // Nodes look once a second whether etcd has their rules.
    sim.pause(1500, 1500).await;
    until("the aggregated namespaces are not known", async || admin::all_ready(sim).await).await;
    let begin_ms = now_ms() + sim.plan.time_error_ms().min(1000);
    sim.inputs.begin_ms.set(begin_ms);
    put(sim, kept().map(|series| (series, early_ms + 1))).await;
    // A tier that is created next lacks the previous value of each counter.
    let count = if sim.plan.has_switch() { SERIES } else { 1 };
    put(sim, (0..count).map(|series| (series, begin_ms))).await;
    Box::pin(tier::create(sim, true)).await;
    while now_ms() < begin_ms + CLOSED_AFTER_MS - 2000 {
        sim.pause(1000, 2000).await;
        let _ = send(sim, sim.any_node(), &some_values(sim, || now_ms() - 1)).await;
    }
}

async fn create(node: &Machine, length: i64) -> Result<(), String> {
    let attributes = json!({ "resolutionDuration": format!("{length}s"),
        "downsampleOptions": { "all": false } });
    let aggregation = json!({ "aggregated": true, "attributes": attributes });
    let options = json!({
        "retentionOptions": { "retentionPeriodDuration": RETENTION, "blockSizeDuration": "2h",
            "bufferPastDuration": "10m", "bufferFutureDuration": "2m" },
        "aggregationOptions": { "aggregations": [aggregation] },
    });

    let name = name_of(length);
    if node.get(NAMESPACES).await?["registry"]["namespaces"][&name].is_null() {
        node.post(NAMESPACES, &json!({ "name": name, "options": options })).await?;
    }
    Ok(())
}

/// New values for a few series, at the times that `time_ms` chooses.
fn some_values(sim: &Simulation, time_ms: impl Fn() -> i64) -> Values {
    let keys = (0..=sim.below(5)).map(|_| (sim.below(SERIES.into()) as u32, time_ms()));
    values(sim, keys)
}

fn values(sim: &Simulation, keys: impl Iterator<Item = (u32, i64)>) -> Values {
    let begin_ms = sim.inputs.begin_ms.get();
    let keys = keys.filter(|(_, ms)| (begin_ms..begin_ms + SAMPLES_FOR_MS).contains(ms));
    // Of two values that reach one member of a pair each, either may win.
    let may_correct = sim.plan.has_exact_windows() && !sim.plan.has_switch();
    let keys = keys.filter(|key| may_correct || !sim.inputs.has_value(*key));
    keys.filter_map(|key| Some((key, sim.inputs.new_value(key)?))).collect()
}

async fn send(sim: &Simulation, node: &Machine, values: &Values) -> Result<(), String> {
    if values.is_empty() {
        return Ok(());
    }
    let ledger = &sim.inputs.ledger;
    let sent = if sim.inputs.chance(200) {
        import(sim, node, values).await
    } else {
        writers::send_body(sim, ledger, node, &mut node.client(), values, &body_of(values)).await
    };

    let mut unacknowledged = sim.inputs.unacknowledged.borrow_mut();
    if sent.is_err() {
        unacknowledged.extend(values);
        note_failed(sim, Change::Write(values.clone()));
    } else {
        unacknowledged.retain(|key, _| !values.contains_key(key));
    }
    sent
}

fn body_of(values: &Values) -> Vec<u8> {
    let mut body = WriteRequestWriter::default();
    for ((series, ms), value) in values {
        let labels = model::labels(*series);
        let labels = Vec::from_iter(labels.iter().map(|(a, b)| (a.as_str(), b.as_str())));
        body.push(&labels, &[(*ms, *value as f64)]);
    }
    body.body()
}

/// Sends samples as JSON lines, and records the outcome in the ledger.
async fn import(sim: &Simulation, node: &Machine, values: &Values) -> Result<(), String> {
    let lines = values.iter().map(|((series, ms), value)| {
        json!({ "metric": model::labels(*series), "values": [value], "timestamps": [ms] })
    });
    let body = Vec::from_iter(lines.map(|line| line.to_string())).join("\n");

    let id = sim.inputs.ledger.borrow_mut().write(values, now_ms());
    let done = node.send("POST", "/api/v1/import", &[], body.as_bytes()).await.map(drop);
    tracing::debug!("import at {node:?} of {values:?}: {done:?}");
    if done.is_ok() {
        sim.inputs.ledger.borrow_mut().ack(id, now_ms());
    }
    done
}

/// Deletes samples of one series. Returns whether that was acknowledged.
async fn send_deletion(sim: &Simulation, node: &Machine, range: SampleRange) -> bool {
    // A deletion applies to all namespaces, and must leave the aggregates to the downsampler.
    let series = range.series.start();
    let [start, end] = [*range.times_ms.start(), *range.times_ms.end()].map(seconds);
    let query = format!("match[]={{n=\"{series}\",group!=\"\",agg=\"\"}}&start={start}&end={end}");
    let ledger = &sim.inputs.ledger;
    let is_acked = writers::send_deletion(sim, ledger, node, &query, range.clone()).await;
    if !is_acked {
        note_failed(sim, Change::Delete(range));
    }
    is_acked
}

/// A failed request may have reached only one of storage and the tier, which also reads storage.
fn note_failed(sim: &Simulation, change: Change) {
    if sim.plan.tier.is_some() {
        sim.inputs.failed.borrow_mut().push(change);
    }
}

/// Sends the failed requests again, and succeeds if none is left.
async fn repeat_failed(sim: &Simulation, node: &Machine) -> Result<(), String> {
    for change in sim.inputs.failed.take() {
        match change {
            Change::Write(values) => drop(send(sim, node, &values).await),
            Change::Delete(range) => _ = send_deletion(sim, node, range).await,
        }
    }
    let left = sim.inputs.failed.borrow().len();
    if left == 0 { Ok(()) } else { Err(format!("{left} requests still fail")) }
}

/// The `found` samples of failed requests that may be lost with a disk, or in a power failure
/// before they were synced, and that are alone in their windows. Such a window keeps its value
/// until the client repeats the request.
fn possibly_lost(sim: &Simulation, found: &Values) -> Values {
    let has_lost_disk = sim.machines.iter().any(|node| node.disks_lost.get() > 0);
    if !has_lost_disk && sim.report.borrow().count(Event::PowerCut) == 0 {
        return Values::new();
    }
    let unacknowledged = sim.inputs.unacknowledged.borrow();
    let window = |(series, ms): &SampleKey| (*series, ms.div_euclid(SHORT_S * 1000));
    let found = Vec::from_iter(found.iter().map(|(key, value)| (*key, *value)));
    let windows = found.chunk_by(|a, b| window(&a.0) == window(&b.0));
    let has_failed = |(key, value): &(SampleKey, u64)| unacknowledged.get(key) == Some(value);
    windows.filter(|samples| samples.iter().all(has_failed)).flatten().copied().collect()
}

/// Writes new samples, whatever their time, until they are acknowledged.
async fn put(sim: &Simulation, keys: impl Iterator<Item = SampleKey>) {
    let keys = keys.filter(|key| !sim.inputs.has_value(*key));
    let values: Values = keys.filter_map(|key| Some((key, sim.inputs.new_value(key)?))).collect();
    if !values.is_empty() {
        until("inputs are rejected", async || send(sim, sim.any_node(), &values).await).await;
    }
    if sim.plan.tier.is_some() {
        until("inputs are rejected", async || repeat_failed(sim, sim.any_node()).await).await;
    }
}

/// Writes until the faults end, mostly into the windows that close next. A request that hangs does
/// not delay the others.
pub(super) async fn write(sim: Rc<Simulation>) {
    while sim.plan.has_windows && !sim.is_calm.get() {
        let ahead_ms = *sim.one_of(&[1000, 1000, 4000, CLOSED_AFTER_MS as u64]);
        let time_ms = || now_ms() - CLOSED_AFTER_MS + sim.below(ahead_ms) as i64;
        let values = some_values(&sim, time_ms);
        let own = Rc::clone(&sim);
        spawn(async move {
            if send(&own, own.any_node(), &values).await.is_err() && own.chance(300) {
                let _ = send(&own, own.any_node(), &values).await;
            }
        });
        sim.pause(1, 500).await;
    }
}

/// Changes closed windows until the faults end. Nodes recompute them only after a pause.
pub(super) async fn change_closed(sim: Rc<Simulation>) {
    while sim.plan.has_windows && sim.plan.has_corrections && !sim.is_calm.get() {
        sim.pause(0, 8000).await;
        let begin_ms = sim.inputs.begin_ms.get();
        let closed_ms = (now_ms() - CLOSED_AFTER_MS - begin_ms).max(1);
        let time_ms = || begin_ms + sim.below(closed_ms.unsigned_abs()) as i64;
        let mut late = some_values(&sim, time_ms);
        let known = Vec::from_iter(sim.inputs.ledger.borrow().keys());
        late.extend(values(&sim, (0..sim.below(4)).map(|_| *sim.one_of(&known))));
        sim.count(Event::LateSample, late.len() as u64);
        let _ = send(&sim, sim.any_node(), &late).await;
    }
}

/// Deletes samples of closed and open windows until the faults end.
pub(super) async fn delete(sim: Rc<Simulation>) {
    while sim.plan.has_windows && sim.plan.has_deletions && !sim.is_calm.get() {
        sim.pause(0, 8000).await;
        let series = sim.below(SERIES.into()) as u32;
        let start = sim.inputs.begin_ms.get() + sim.below(SAMPLES_FOR_MS as u64) as i64;
        let end = start + sim.below(8000) as i64;
        let range = SampleRange { series: series..=series, times_ms: start..=end };
        send_deletion(&sim, sim.any_node(), range).await;
    }
}

/// Reads the windows that have closed last, until the faults end.
pub(super) async fn read(sim: Rc<Simulation>) {
    while sim.plan.has_windows && !sim.is_calm.get() {
        let length = *sim.one_of(&[SHORT_S, SHORT_S, LONG_S]);
        let _ = check_closed(&sim, sim.any_node(), length).await;
        sim.pause(500, 2000).await;
    }
}

/// The series with windows of `length` seconds, or without one the raw samples.
pub(super) async fn query(
    node: &Machine,
    length: Option<i64>,
    level: Level,
    selector: &str,
) -> Result<serde_json::Value, String> {
    let path = format!("/api/v1/query?query={selector}[20m]&time={}", seconds(EPOCH_MS + 600_000));
    let policy = length.map(|length| format!("{length}s:{RETENTION}"));
    let mut headers = vec![level.header()];
    if let Some(policy) = &policy {
        headers.extend([("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", policy)]);
    }
    Ok(node.send("GET", &path, &headers, b"").await?.json()["data"]["result"].take())
}

async fn stored(node: &Machine, length: i64, level: Level) -> Result<SeriesMap, String> {
    let result = query(node, Some(length), level, "{group!=\"\"}").await?;
    Ok(list(&result).map(|series| (pairs(&series["metric"]), samples(series, 0))).collect())
}

/// The inputs of a window, if its value is a sum of samples or the last one.
fn inputs_of(labels: &Pairs, length: i64, end_s: i64) -> Option<SampleRange> {
    let number = |name: &str| labels[name].parse::<u32>().expect("a number");
    let series = match labels.get("agg") {
        Some(_) => number("n")..=number("n"),
        None if labels["__name__"].ends_with("_sum") => model::series_of(number("group")),
        None => return None,
    };
    Some(SampleRange { series, times_ms: (end_s - length) * 1000..=end_s * 1000 - 1 })
}

/// Fails the run if a value lacks what was acknowledged before its window closed. That holds for
/// every version of a value, so one replica is enough to ask.
async fn check_closed(sim: &Simulation, node: &Machine, length: i64) -> Result<(), String> {
    for (labels, values) in stored(node, length, Level::One).await? {
        for (end_s, value) in values {
            let Some(mut range) = inputs_of(&labels, length, end_s) else { continue };
            let ledger = sim.inputs.ledger.borrow();
            let closed = ledger.acked_by(end_s * 1000 + CLOSED_AFTER_MS);
            let closed = if sim.plan.has_exact_windows() { closed } else { AckCount::BEGINNING };
            let checked = sim.inputs.decode(&range, value).and_then(|found| {
                if labels.get("agg").is_some_and(|kind| kind == "last") {
                    let (_, ms) = found.keys().next_back().expect("something was found");
                    range.times_ms = *ms..=*range.times_ms.end();
                }
                ledger.validate(closed, &range, &found)
            });

            if let Err(wrong) = checked {
                panic!("the window of {length}s until {end_s} of {labels:?} at {node:?}: {wrong}");
            }
            sim.count(Event::WindowValidated, 1);
        }
    }
    Ok(())
}

/// The samples of both metrics in the unaggregated namespace, which the ledger validates.
pub(super) async fn raw(sim: &Simulation, node: &Machine, level: Level) -> Result<Values, String> {
    let mut found = Values::new();
    let begun = sim.inputs.ledger.borrow().now();
    if !sim.plan.has_windows {
        return Ok(found);
    }

    for series in list(&query(node, None, level, "{group!=\"\"}").await?) {
        let number = pairs(&series["metric"])["n"].parse().expect("a number");
        assert!(model::is_kept(number), "a dropped series is stored: {series}");
        for sample in list(&series["values"]) {
            let ms = (sample[0].as_f64().expect("a time") * 1000.0).round() as i64;
            let value = sample[1].as_str().and_then(|text| text.parse().ok()).expect("a value");
            found.insert((number, ms), value);
        }
    }

    let range = SampleRange::all_of(0..=SERIES / 2 - 1);
    if let Err(wrong) = sim.inputs.ledger.borrow().validate(begun, &range, &found) {
        panic!("a read of inputs at {node:?}, level {level:?}: {wrong}");
    }
    Ok(found)
}

/// Waits until all windows are right, as a majority behind `node` has them.
pub(super) async fn check_final(sim: &Simulation, node: &Machine) {
    let Some(last_ms) = sim.inputs.ledger.borrow().keys().map(|(_, ms)| ms).max() else { return };
    let left_ms = last_ms + CLOSED_AFTER_MS + 2000 - now_ms();
    time::sleep(Duration::from_millis(left_ms.max(0).unsigned_abs())).await;

    let compared = within(RECOMPUTED_WITHIN, "the windows are wrong", async || {
        repeat_failed(sim, node).await?;
        check_closed(sim, node, SHORT_S).await?;
        let compared = compare_all(sim, node).await;
        if compared.is_err() {
            sim.pause(1500, 1500).await;
        }
        compared
    });
    sim.count(Event::WindowCompared, compared.await);
}

/// The sums of single series tell which samples the downsampler has. The ledger must allow these,
/// and all other values must follow from them. Returns the number of values.
async fn compare_all(sim: &Simulation, node: &Machine) -> Result<u64, String> {
    let short = stored(node, SHORT_S, Level::Majority).await?;
    let mut found = Values::new();
    let is_sum = |labels: &Pairs| labels.get("agg").is_some_and(|kind| kind == "sum");
    for (labels, values) in short.iter().filter(|(labels, _)| is_sum(labels)) {
        for (end_s, value) in values {
            let range = inputs_of(labels, SHORT_S, *end_s).expect("it is a sum");
            found.append(&mut sim.inputs.decode(&range, *value)?);
        }
    }
    let now = sim.inputs.ledger.borrow().now();
    let range = SampleRange::all_of(0..=SERIES - 1);
    sim.inputs.ledger.borrow().validate(now, &range, &found)?;
    send(sim, node, &possibly_lost(sim, &found)).await?;

    let raw = raw(sim, node, Level::Majority).await?;
    // A failed request may have reached only one of storage and the tier.
    let mut keys = raw.keys().chain(found.keys()).filter(|_| sim.plan.tier.is_none());
    if let Some(key) = keys.find(|key| model::is_kept(key.0) && raw.get(key) != found.get(key)) {
        let raw = raw.get(key);
        let summed = found.get(key);
        return Err(format!("sample {key:?} is {raw:?}, and {summed:?} in its window"));
    }
    let long = stored(node, LONG_S, Level::Majority).await?;
    compare(&short, &model::expected(&found, SHORT_S, sim.plan.has_rollup_rates))?;
    compare(&long, &model::expected(&found, LONG_S, sim.plan.has_rollup_rates))?;
    Ok(short.values().chain(long.values()).map(|values| values.len() as u64).sum())
}
