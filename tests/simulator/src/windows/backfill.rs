//! Backfill and imports of up to 30 hours in any order, and then a restart with other rules.
//!
//! A sample must be in its aggregates, or be reported as too late. One that ends up in no namespace
//! must not be reported as stored, also before the aggregated namespace exists. New rules must not
//! change windows without late samples.

use super::random::{increases, last, rolled_up, running_sum, windows};
use super::{Pairs, Samples, SeriesMap, compare, pairs, samples};
use crate::client::{Client, Response};
use crate::session::Session;
use m3_aggregator::RulesDocument;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::{Crash, Rng};
use m3_io::time;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

const WINDOW_S: i64 = 60;
const REQUESTS: u64 = 24;
/// Rollups take samples for 12 hours. Samples are clearly younger or older, in minutes.
const IN_TIME: (u64, u64) = (30, 11 * 60);
const TOO_LATE: (u64, u64) = (13 * 60, 30 * 60);
/// A late sample is in its aggregates after this time.
const RECOMPUTED: Duration = Duration::from_secs(8);

/// How the first incarnation ends, after one more late sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// It stops before the sample's window is recomputed.
    Stop,
    /// It crashes soon after that.
    Crash,
}

/// `peak` is aggregated by `kind`. `noisy` and `load` are summed up, `requests` is a counter, and
/// `noisy` and `debug` are dropped.
fn rules(kind: &str) -> RulesDocument {
    let policies = json!([{ "resolution": "1m", "retention": "720h" }]);
    let rollup = |metric: &str, before: Value, after: &[Value]| {
        let sum = json!({ "rollup": { "metricName": format!("{metric}_sum"), "groupBy": ["group"],
            "aggregations": ["Sum"] } });
        json!({ "name": metric, "filter": format!("__name__:{metric}"), "storagePolicies": policies,
            "transforms": ([&[before, sum][..], after].concat()) })
    };

    let last = || json!({ "aggregate": { "type": "Last" } });
    let transform = |kind| json!({ "transform": { "type": kind } });
    let rules = json!({
        "mappingRules": [
            { "name": "peak", "filter": "__name__:peak", "aggregations": [kind],
                "storagePolicies": policies },
            { "name": "drop", "filter": "__name__:{noisy,debug}", "drop": true }],
        "rollupRules": [rollup("noisy", last(), &[]), rollup("load", last(), &[]),
            rollup("requests", transform("Increase"), &[transform("Add")])],
    });
    serde_json::from_value(rules).expect("the rules are good")
}

fn labels(name: &str, number: u64) -> Pairs {
    let labels = [("__name__", name), ("group", "all"), ("number", &number.to_string())];
    labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// Plays the scenario that follows from `seed`, and returns the number of values compared.
///
/// # Panics
/// If the node does not hold or report what it must.
#[must_use]
pub fn play(seed: u64) -> u64 {
    Session::with(seed, |session| {
        let mut rng = Rng::new(seed.wrapping_add(0xbacf));
        let ending = if rng.chance(500) { Ending::Stop } else { Ending::Crash };
        let cores = [(); 2].map(|()| rng.between(1, 3) as usize);
        let expected = Rc::new(RefCell::new(SeriesMap::new()));

        session.settings_mut().config.rules = Some(rules("Max"));
        let metrics = session.settings_mut().config.metrics_listen;
        let world = Rc::clone(session.world());
        let found = Rc::clone(&expected);
        session.run_node(cores[0], |client| async move {
            let mut sender = Sender { client, rng, stored: SeriesMap::new(), too_late: 0 };
            sender.create_namespace("default", "48h", json!({ "aggregated": false })).await;
            sender.write_without_aggregates().await;
            sender.create_aggregated_namespace().await;
            sender.backfill(metrics).await;
            found.replace(sender.change_one_series(ending).await);
            if ending == Ending::Crash {
                world.crash(Crash::Process);
            }
        });

        session.settings_mut().config.rules = Some(rules("Min"));
        let expected = expected.take();
        let count = expected.values().map(|values| values.len() as u64).sum();
        session.run(cores[1], |mut client| async move {
            time::sleep(2 * RECOMPUTED).await;
            check(&mut client, &expected, &format!("after a {ending:?} and new rules")).await;
        });
        count
    })
}

/// The client of the first incarnation.
struct Sender {
    client: Client,
    rng: Rng,
    /// The samples that aggregates must include.
    stored: SeriesMap,
    /// How many samples the node must have counted as too late.
    too_late: usize,
}

impl Sender {
    async fn create_aggregated_namespace(&mut self) {
        let attributes =
            json!({ "resolutionDuration": "1m", "downsampleOptions": { "all": false } });
        let aggregated = json!({ "aggregated": true, "attributes": attributes });
        self.create_namespace("minutes", "720h", aggregated).await;
    }

    async fn create_namespace(&mut self, name: &str, retention: &str, aggregation: Value) {
        let body = json!({ "name": name, "options": {
            "coldWritesEnabled": true,
            "retentionOptions": { "retentionPeriodDuration": retention,
                "blockSizeDuration": "12h", "bufferPastDuration": "10m",
                "bufferFutureDuration": "2m" },
            "aggregationOptions": { "aggregations": [aggregation] } } });
        let body = body.to_string();
        let created = self.client.post("/api/v1/services/m3db/namespace", body.as_bytes());
        created.await.expect("the node runs").assert_status(200);
    }

    /// A dropped series must be stored as it is while its rollup has no namespace.
    async fn write_without_aggregates(&mut self) {
        let mut labels = labels("noisy", 0);
        labels.insert("group".to_owned(), "early".to_owned());
        let response = self.send(&labels, &[(crate::now_ms() / 1000, 1.0)]).await;
        assert!(response.status < 300, "a sample before its aggregated namespace: {response}");

        let found = self.client.get("/api/v1/query?query=noisy").await.expect("the node runs");
        let count = found.json()["data"]["result"].as_array().map(Vec::len);
        assert_eq!(count, Some(1), "an acknowledged sample is in no namespace: {found}");
    }

    /// Sends samples by remote write or as an import.
    async fn send(&mut self, labels: &Pairs, samples: &[(i64, f64)]) -> Response {
        let samples = Vec::from_iter(samples.iter().map(|(second, value)| (second * 1000, *value)));
        let response = if self.rng.chance(500) {
            let mut body = WriteRequestWriter::default();
            body.push(&Vec::from_iter(labels.iter().map(|(a, b)| (&**a, &**b))), &samples);
            self.client.write(&[], &body.body()).await
        } else {
            self.client.post("/api/v1/import", json_line(labels, &samples).as_bytes()).await
        };
        response.expect("the node runs")
    }

    /// Sends samples that must be accepted and aggregated.
    async fn store(&mut self, labels: Pairs, samples: &[(i64, f64)]) {
        let response = self.send(&labels, samples).await;
        assert!(response.status < 300, "{labels:?} at {samples:?}: {response}");
        let stored = self.stored.entry(labels).or_default();
        stored.retain(|(second, _)| samples.iter().all(|(new, _)| new != second));
        stored.extend(samples);
        stored.sort_by_key(|(second, _)| *second);
    }

    async fn backfill(&mut self, metrics: SocketAddr) {
        let now_s = minute_now();
        let mut stored_too_late = BTreeSet::new();
        for _ in 0..REQUESTS {
            let name = ["noisy", "load", "peak", "requests"][self.rng.index(4)];
            let is_old = name != "requests" && self.rng.chance(400);
            let (least, most) = if is_old { TOO_LATE } else { IN_TIME };
            let second = now_s - self.rng.between(least, most) as i64 * WINDOW_S;
            // Counters rise, and are silent for hours.
            let samples = [second, second + 1].map(|second| (second, (second % 10_000_000) as f64));
            let labels = labels(name, self.rng.below(2));
            if is_old && name != "peak" {
                let response = self.send(&labels, &samples).await;
                assert_eq!(
                    response.status == 400,
                    name == "noisy",
                    "an old {name} gets {response}"
                );
                // A duplicate of a stored sample changes nothing, and is not counted again.
                if name == "noisy" || stored_too_late.insert((labels, second)) {
                    self.too_late += samples.len();
                }
            } else {
                self.store(labels, &samples).await;
            }
            time::sleep(Duration::from_millis(self.rng.below(2000))).await;
        }

        // The invalid line makes the import report its counts.
        let body = json_line(&labels("debug", 0), &[(now_s * 1000 - 1, 1.0)]) + "\n{\n";
        let response = self.client.post("/api/v1/import", body.as_bytes()).await;
        let report = response.expect("the node runs").text();
        assert!(
            report.contains(" 0 samples were stored"),
            "a dropped sample is reported: {report}"
        );

        time::sleep(2 * RECOMPUTED).await;
        check(&mut self.client, &expected(&self.stored), "after a backfill").await;
        let page = Client::new(metrics).get("/metrics").await.expect("the node runs").text();
        let mut lines = page.lines();
        let counted =
            lines.find_map(|line| line.strip_prefix("m3ring_downsample_too_late_samples_total "));
        assert_eq!(counted, Some(&*self.too_late.to_string()), "samples counted as too late");
    }

    /// Sends late samples of two series for one window, and then one more of the first. Returns the
    /// aggregates that a restart with minimums must leave.
    async fn change_one_series(&mut self, ending: Ending) -> SeriesMap {
        let second = minute_now() - 10 * WINDOW_S;
        for number in 0..2 {
            self.store(labels("peak", number), &[(second, 2.0), (second + 1, 3.0)]).await;
        }
        time::sleep(RECOMPUTED).await;
        self.store(labels("peak", 0), &[(second + 2, 4.0)]).await;

        let mut expected = expected(&self.stored);
        match ending {
            Ending::Crash => time::sleep(RECOMPUTED).await,
            Ending::Stop => {
                let window = expected.get_mut(&labels("peak", 0)).and_then(|all| all.last_mut());
                window.expect("it has just got samples").1 = 2.0;
            }
        }
        expected
    }
}

fn minute_now() -> i64 {
    crate::now_ms() / 1000 / WINDOW_S * WINDOW_S
}

fn json_line(labels: &Pairs, samples: &[(i64, f64)]) -> String {
    let (times, values): (Vec<i64>, Vec<f64>) = samples.iter().copied().unzip();
    json!({ "metric": labels, "values": values, "timestamps": times }).to_string()
}

/// What the first rules make of these samples.
fn expected(stored: &SeriesMap) -> SeriesMap {
    let of = |name: &str| -> SeriesMap {
        stored.clone().into_iter().filter(|(labels, _)| labels["__name__"] == name).collect()
    };
    let lasts = |samples: &Samples| last(samples, WINDOW_S);
    let most = |values: &[f64]| values.iter().copied().fold(f64::MIN, f64::max);

    let mut all = of("peak");
    all.values_mut().for_each(|samples| *samples = windows(samples, WINDOW_S, most));
    all.extend(rolled_up(&of("noisy"), "noisy_sum", lasts));
    all.extend(rolled_up(&of("load"), "load_sum", lasts));
    let totals = rolled_up(&of("requests"), "requests_sum", |samples| increases(&lasts(samples)));
    all.extend(totals.into_iter().map(|(labels, values)| (labels, running_sum(&values))));
    all
}

async fn check(client: &mut Client, expected: &SeriesMap, when: &str) {
    let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1m:720h")];
    let response = client.send("GET", "/api/v1/query?query={group=\"all\"}[2d]", &headers, b"");
    let response = response.await.expect("the node runs");
    response.assert_status(200);

    let result = response.json();
    let result = result["data"]["result"].as_array().expect("a list").iter();
    let found = result.map(|series| (pairs(&series["metric"]), samples(series, 0))).collect();
    if let Err(wrong) = compare(&found, expected) {
        panic!("{when}: {wrong}");
    }
}
