//! Random runs with OTLP deltas. Several writers send points for the same series and milliseconds,
//! and repeat their requests, while nodes crash, lose their disks and are replaced. A retention
//! rule downsamples old points, and the cluster forwards to a second site that fails too.
//!
//! Always holds: no queried total exceeds what was sent, and a total over raw points is exact at
//! once. Totals over downsampled windows, and those at the second site, become exact eventually.

use super::machine::Machine;
use super::moves::Operation;
use super::readers::{Level, list};
use super::retention::add_namespace;
use super::retention::model::HOUR_MS;
use super::{EPOCH_MS, Event, Simulation, admin, now_ms, seconds, site, until, within};
use m3_formats::{DecodeLimits, otlp};
use m3_io::{spawn_join, time};
use m3_metric::deltas::export_of;
use m3_metric::{Timestamp, WriteBatch};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const STEPS: usize = 10;
const SERIES: u64 = 6;
/// How long the retention rule keeps raw points. This puts the cutoff in the middle of an hourly
/// window that has points on both sides of it (545 and 595 minutes old).
const KEEP_MINUTES: i64 = 570;
/// The ages of old points at the start of the run. The age 60 is exactly at the end of an hourly
/// window. The ages 305 and 425 are in blocks that are merged into one period.
const AGES_MINUTES: &[i64] = &[60, 125, 305, 425, 545, 595];
/// Ages beyond the retention rule. The raw points are freed as soon as they are downsampled.
const EXPIRED_MINUTES: &[i64] = &[900, 1800];
/// How long it takes until the first downsampling window, the hour before the run, has closed. The
/// nodes compute no window before then.
const FIRST_WINDOW_AFTER: Duration = Duration::from_secs(120);

/// The sum of the points' counts, by series number.
type Totals = BTreeMap<u64, u64>;

struct Point {
    series: u64,
    time_ms: i64,
    count: u64,
}

struct Run<'a> {
    sim: &'a Rc<Simulation>,
    sent: Vec<Point>,
    /// The hashes by which the nodes tell the sent exports apart.
    hashes: BTreeSet<i64>,
}

pub(super) fn retention_rules() -> Value {
    let keep = format!("{KEEP_MINUTES}m");
    json!([{ "selector": "simulated", "keep": keep, "then": ["1h:100h"], "force": true }])
}

pub(super) async fn play(sim: &Rc<Simulation>) {
    let mut run = Run { sim, sent: Vec::new(), hashes: BTreeSet::new() };
    admin::create(sim).await;
    let attributes = json!({ "resolutionDuration": "1h", "downsampleOptions": { "all": false } });
    let aggregation = json!({ "aggregated": true, "attributes": attributes });
    add_namespace(&sim.machines[0], "hours", 100, aggregation).await;
    let site_tasks = site::start(sim);

    // Waits until the retention rule is in force. Data points that are written before then would be
    // downsampled only by a manual backfill.
    sim.pause(5000, 6000).await;
    let first = run.write(EXPIRED_MINUTES).await;
    for _ in 1..8 {
        run.write(EXPIRED_MINUTES).await;
    }
    time::sleep(FIRST_WINDOW_AFTER).await;

    for _ in 0..STEPS {
        let fault = spawn_join(disturb(Rc::clone(sim)));
        for _ in 0..8 {
            run.write(AGES_MINUTES).await;
            sim.pause(0, 700).await;
        }
        fault.await;
        run.check().await;
    }

    // A very late retry of the first export must not replace the downsampled sum of an hour whose
    // other raw data points have expired and are gone from disk.
    run.send(&first).await;
    sim.pause(20_000, 21_000).await;

    sim.is_calm.set(true);
    for task in site_tasks {
        task.await;
    }
    run.check_final().await;
}

pub(super) fn any_member(sim: &Simulation) -> Rc<Machine> {
    Rc::clone(sim.one_of(&sim.members()))
}

/// Replaces a node of the cluster by a spare node, or restarts a node after a crash or a stop,
/// sometimes with an empty disk.
pub(super) async fn disturb(sim: Rc<Simulation>) {
    sim.pause(0, 1500).await;
    let node = any_member(&sim);
    if sim.chance(300) {
        let joiner = sim.spares().pop().expect("one node is outside of the placement");
        let operation = Operation::Replace { leaver: node, joiner };
        until("no move begins", async || operation.send(&any_member(&sim), false).await).await;
        let has_ended = async || (!sim.is_moving()).then_some(()).ok_or_else(String::new);
        until("a move does not end", has_ended).await;
        sim.count(Event::MoveWhileHidden, 1);
    } else {
        sim.end_somehow(&node).await;
        if sim.chance(200) {
            sim.lose_disk(&node);
        }
        sim.pause(0, 2000).await;
    }

    sim.start_all();
    for node in sim.members() {
        until("a node is not ready", async || node.ready().await).await;
    }
}

/// The JSON of an OTLP export with `points`. All exports have the same resource, so `number` goes
/// into a gauge to keep an export from looking like a retry of another. The sum is not monotonic,
/// so that its name gets no `_total` and matches the selector of the series that are forwarded to
/// the second data center.
fn request_of(number: usize, points: &[Point]) -> String {
    let attribute = |key, value: u64| json!([{ "key": key, "value": { "intValue": value } }]);
    let points = points.iter().map(|point| {
        json!({ "attributes": attribute("n", point.series), "asInt": point.count,
            "startTimeUnixNano": format!("{}000000", point.time_ms - 60_000),
            "timeUnixNano": format!("{}000000", point.time_ms) })
    });
    let sum = json!({ "aggregationTemporality": 1, "dataPoints": Vec::from_iter(points) });
    let gauge = json!({ "name": "exports", "gauge": { "dataPoints": [{ "asInt": number }] } });
    let scope = json!({ "metrics": [{ "name": "simulated", "sum": sum }, gauge] });
    json!({ "resourceMetrics": [{ "scopeMetrics": [scope] }] }).to_string()
}

/// The hash that a node gives the deltas of an export; `None` if it has no deltas.
fn hash_of(body: &str) -> Option<i64> {
    let options = otlp::Options::default();
    let mut batch = WriteBatch::default();
    otlp::decode_json(body.as_bytes(), &options, Timestamp(0), DecodeLimits::default(), &mut batch)
        .expect("the export is valid");
    batch.samples.as_slice().iter().map(|one| export_of(one.timestamp)).find(|hash| *hash != 0)
}

/// Queries the increase of each series, from `hours` before the start of the run until an hour
/// after that start.
async fn increases(node: &Machine, hours: i64) -> Result<Totals, String> {
    let end = seconds(EPOCH_MS + HOUR_MS);
    let path = format!("/api/v1/query?query=increase(simulated[{}h])&time={end}", hours + 1);
    let response = node.send("GET", &path, &[Level::Majority.header()], b"").await?.json();
    let number = |text: &Value| text.as_str().and_then(|text| text.parse().ok()).expect("a count");
    let all = list(&response["data"]["result"]);
    let totals = all.map(|one| (number(&one["metric"]["n"]), number(&one["value"][1])));
    // A series without points in the range has an increase of zero, and is left out.
    Ok(totals.filter(|(_, count)| *count > 0).collect())
}

impl Run<'_> {
    /// Sends a new OTLP export, and returns its body. Each of its data points is either current, or
    /// one of `ages_minutes` older than the start of the run.
    async fn write(&mut self, ages_minutes: &[i64]) -> String {
        let sim = self.sim;
        let points = Vec::from_iter((0..SERIES).filter(|_| sim.chance(600)).map(|series| {
            let old_ms = EPOCH_MS - sim.one_of(ages_minutes) * 60_000;
            let time_ms = if sim.chance(400) { now_ms() / 2000 * 2000 } else { old_ms };
            Point { series, time_ms, count: 1 + sim.below(1000) }
        }));
        let body = request_of(self.sent.len(), &points);

        // One of a million pairs of exports has the same hash, and a node then takes the second for
        // a retry (decision 0073). That would happen in about one of 2,000 runs.
        if hash_of(&body).is_some_and(|hash| !self.hashes.insert(hash)) {
            return Box::pin(self.write(ages_minutes)).await;
        }

        self.send(&body).await;
        self.sent.extend(points);
        body
    }

    /// Sends an OTLP export until it is acknowledged. In half of the cases sends it once more, as a
    /// retry.
    async fn send(&self, body: &str) {
        let sim = self.sim;
        let headers = [("Content-Type", "application/json")];
        for _ in 0..=sim.below(2) {
            let send = async || {
                any_member(sim).send("POST", "/v1/metrics", &headers, body.as_bytes()).await
            };
            assert_eq!(until("deltas are not accepted", send).await.json(), json!({}));
        }
    }

    fn expected(&self, hours: i64) -> Totals {
        let mut totals = Totals::new();
        for point in self.sent.iter().filter(|point| point.time_ms > EPOCH_MS - hours * HOUR_MS) {
            *totals.entry(point.series).or_default() += point.count;
        }
        totals
    }

    async fn check(&self) {
        let node = any_member(self.sim);
        for hours in [1, 2, 9] {
            let found =
                until("a node does not serve", async || increases(&node, hours).await).await;
            assert_eq!(found, self.expected(hours), "the last {hours} hours at {node:?}");
            self.sim.count(Event::TotalCompared, found.len() as u64);
        }

        let sent = self.expected(40);
        let found = until("a node does not serve", async || increases(&node, 40).await).await;
        assert!(
            found.iter().all(|(series, count)| *count <= sent[series]),
            "{found:?} of {sent:?}"
        );
    }

    async fn check_final(&self) {
        let sim = self.sim;
        let site = &sim.site.as_ref().expect("the run has a site").node;
        let of_cluster = sim.members().into_iter().map(|node| (node, 40));

        for (node, hours) in of_cluster.chain([(Rc::clone(site), 9)]) {
            let sent = self.expected(hours);
            within(2 * FIRST_WINDOW_AFTER, "the counts are wrong", async || {
                let found = increases(&node, hours).await?;
                (found == sent).then_some(()).ok_or(format!("{found:?} of {sent:?} at {node:?}"))
            })
            .await;
        }

        // The raw points of the hour that ends 15 hours before the run have expired, so a sample at
        // that time must be the downsampled value.
        let path =
            format!("/api/v1/query?query=simulated[20h]&time={}", seconds(EPOCH_MS - 12 * HOUR_MS));
        let window = json!((EPOCH_MS - 15 * HOUR_MS) / 1000);
        within(2 * FIRST_WINDOW_AFTER, "old points are not downsampled", async || {
            let response = any_member(sim).get(&path).await?;
            let mut samples =
                list(&response["data"]["result"]).flat_map(|one| list(&one["values"]));
            samples.any(|sample| sample[0] == window).then_some(()).ok_or(response.to_string())
        })
        .await;

        for node in sim.machines.iter().chain([site]) {
            sim.end(node, None).await;
        }
    }
}
