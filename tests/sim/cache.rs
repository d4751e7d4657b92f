//! A cached response equals that of `nocache=1`, while the clock moves through hours of samples
//! that are downsampled, arrive late, are deleted and expire.

use m3_coordinator::shared::Dialect;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::{EPOCH_NS, Rng};
use m3_io::time;
use m3_sim::client::Client;
use m3_sim::session::Session;
use m3_state::settings::Settings;
use m3_testing::setting;
use serde_json::{Value, json};
use std::time::Duration;

const BEGIN_S: i64 = EPOCH_NS / 1_000_000_000;
const ROUND_S: i64 = 30;
const ROUNDS: i64 = 300;
const RAW_MINUTES: i64 = 40;
const PODS: u64 = 6;
const TENANTS: [&str; 2] = ["a", "b"];
const PANELS: usize = 12;

const QUERIES: [&str; 14] = [
    "queue",
    "sum(queue)",
    "queue_by_service",
    "sum(temperature)",
    "count(temperature) or vector(0)",
    "sum by (pod) (rate(requests_total[3m]))",
    "increase(requests_total[10m])",
    "rate(queue[4m])",
    "max_over_time(queue[10m:70s])",
    "queue offset 7m",
    "queue offset -2m",
    "queue / on (pod, team) group_left temperature",
    "histogram_quantile(0.5, latency_bucket)",
    "timestamp(queue)",
];

/// A graph that a dashboard refreshes.
#[derive(Debug)]
struct Panel {
    query: &'static str,
    range_s: i64,
    step_s: i64,
    /// The end of the range if it is fixed. With `None`, the range ends at the current time.
    end_s: Option<i64>,
    headers: Vec<(&'static str, &'static str)>,
}

impl Panel {
    fn choose(rng: &mut Rng) -> Self {
        let mut headers = Vec::new();
        if rng.chance(400) {
            headers.push(("X-Scope-OrgID", TENANTS[rng.index(TENANTS.len())]));
        }
        match rng.below(10) {
            0 => headers.push(("M3-Metrics-Type", "unaggregated")),
            1 => {
                headers.extend([("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "2m:2h")])
            }
            2 => headers
                .extend([("M3-Limit-Max-Series", "9"), ("M3-Limit-Require-Exhaustive", "false")]),
            _ => {}
        }

        Self {
            query: QUERIES[rng.index(QUERIES.len())],
            range_s: 60 * [15, 30, 60, 90, 150][rng.index(5)],
            step_s: [30, 60, 120][rng.index(3)],
            end_s: rng.chance(250).then(|| BEGIN_S + 60 * rng.between(20, 80) as i64),
            headers,
        }
    }

    async fn load(&self, client: &mut Client, now_s: i64, more: &str) -> Value {
        let end_s = self.end_s.unwrap_or(now_s / self.step_s * self.step_s);
        let query = String::from_iter(self.query.bytes().map(|byte| format!("%{byte:02X}")));
        let path = format!(
            "/api/v1/query_range?query={query}&start={}&end={end_s}&step={}{more}",
            end_s - self.range_s,
            self.step_s
        );
        let response = client.send("GET", &path, &self.headers, b"").await.expect("a response");
        response.assert_status(200);
        rounded(response.json())
    }
}

/// Rounds the values of a response to six decimals, because the last digits of a sum depend on the
/// order in which storage returns the series.
fn rounded(mut response: Value) -> Value {
    for series in response["data"]["result"].as_array_mut().expect("a matrix") {
        for point in series["values"].as_array_mut().expect("floats") {
            let value: f64 = point[1].as_str().expect("a text").parse().expect("a number");
            point[1] = json!(format!("{value:.6}"));
        }
    }
    response
}

fn configure(settings: &mut Settings, rng: &mut Rng) {
    settings.tick_every = Duration::from_secs(1);
    settings.flush.check_every = Duration::from_secs(10);
    settings.flush.log_bytes_max = 32 << 10;

    let config = &mut settings.config;
    config.scrub_every = Duration::ZERO;
    config.query.dialect = if rng.chance(300) { Dialect::M3 } else { Dialect::Prometheus };
    "team".clone_into(&mut config.tenants.label);
    config.tenants.has_header = true;

    let policies = json!([{ "resolution": "1m", "retention": "3h" }]);
    let rollup = json!({ "metricName": "queue_by_service", "groupBy": ["service", "team"],
        "aggregations": ["Sum"] });
    let rules = json!({
        "mappingRules": [
            { "name": "by minute", "filter": "__name__:temperature", "storagePolicies": policies,
                "aggregations": ["Last"] },
            { "name": "no raw samples", "filter": "__name__:temperature", "drop": true }],
        "rollupRules": [{ "name": "by service", "filter": "__name__:queue service:*",
            "transforms": [{ "rollup": rollup }], "storagePolicies": policies }] });
    config.rules = Some(serde_json::from_value(rules).expect("valid rules"));

    if rng.chance(400) {
        let rules = json!([
            { "selector": "requests_total", "keep": "25m", "then": ["1m:3h"], "force": true },
            { "selector": "queue{pod=\"1\"}", "keep": "20m", "force": true }]);
        config.retention_rules = Some(serde_json::from_value(rules).expect("valid rules"));
    }
}

async fn create_namespaces(client: &mut Client, holds_all: bool) {
    let aggregated = |resolution: &str, all: bool| {
        let attributes =
            json!({ "resolutionDuration": resolution, "downsampleOptions": { "all": all } });
        json!({ "aggregated": true, "attributes": attributes })
    };

    for (name, minutes, aggregation) in [
        ("default", RAW_MINUTES, json!({ "aggregated": false })),
        ("some", 180, aggregated("1m", false)),
        ("all", 120, aggregated("2m", holds_all)),
    ] {
        let retention = json!({ "retentionPeriodDuration": format!("{minutes}m"),
            "blockSizeDuration": "10m", "bufferPastDuration": "1m", "bufferFutureDuration": "1m" });
        let options = json!({ "coldWritesEnabled": true, "retentionOptions": retention,
            "aggregationOptions": { "aggregations": [aggregation] } });
        let body = json!({ "name": name, "options": options }).to_string();
        let response = client.post("/api/v1/services/m3db/namespace", body.as_bytes()).await;
        response.expect("a response").assert_status(200);
    }
}

/// Writes all metrics of a pod. If `is_faulty` is set, the bucket counts of its histogram are not
/// monotonic.
async fn write(client: &mut Client, pod: u64, at_s: i64, is_faulty: bool) {
    let name = pod.to_string();
    let value = (at_s - BEGIN_S) as f64 + pod as f64;
    let mut body = WriteRequestWriter::default();
    let mut push = |metric: &str, le: &str, value| {
        let labels =
            [("__name__", metric), ("le", le), ("pod", name.as_str()), ("service", "shop")];
        let labels = Vec::from_iter(labels.into_iter().filter(|(_, value)| !value.is_empty()));
        body.push(&labels, &[(at_s * 1000, value)]);
    };

    push("queue", "", value % 97.0);
    push("temperature", "", value % 31.0 + 1.0);
    push("requests_total", "", value);
    push("latency_bucket", "1", if is_faulty { 7.0 } else { 2.0 });
    push("latency_bucket", "2", 5.0);
    push("latency_bucket", "+Inf", 9.0);

    let tenant = [("X-Scope-OrgID", TENANTS[pod as usize % TENANTS.len()])];
    client.write(&tenant, &body.body()).await.expect("a response").assert_status(200);
}

/// Writes current samples for each of `pods`, sometimes after adding or removing a pod. Sometimes
/// also writes or deletes old samples, for which query results may already be cached.
async fn change_data(client: &mut Client, rng: &mut Rng, pods: &mut Vec<u64>, now_s: i64) {
    if rng.chance(60) {
        let pod = rng.below(2 * PODS);
        match pods.iter().position(|other| *other == pod) {
            Some(at) if pods.len() > 1 => _ = pods.remove(at),
            Some(_) => {}
            None => pods.push(pod),
        }
    }
    for pod in pods.iter() {
        write(client, *pod, now_s - 7, rng.chance(3)).await;
    }

    let pod = rng.below(2 * PODS);
    let old_s = now_s - rng.between(60, 19 * 60) as i64;
    if rng.chance(30) {
        write(client, pod, old_s, false).await;
    }
    if rng.chance(10) {
        let path = format!(
            "/api/v1/admin/tsdb/delete_series?match[]=%7Bpod=%22{pod}%22%7D&start={old_s}&end={}",
            old_s + 300
        );
        client.post(&path, b"").await.expect("a response").assert_status(204);
    }
}

async fn sleep_until(second: i64) {
    let left_ns = second * 1_000_000_000 - time::wall_ns();
    time::sleep(Duration::from_nanos(left_ns.max(0).unsigned_abs())).await;
}

/// The first place at which two responses differ.
fn difference(cached: &Value, uncached: &Value) -> String {
    let cached = cached.to_string();
    let uncached = uncached.to_string();
    let same = cached.bytes().zip(uncached.bytes()).take_while(|(a, b)| a == b).count();
    let around =
        |text: &str| String::from_iter(text.chars().skip(same.saturating_sub(150)).take(300));
    format!("cached: {}\nuncached: {}", around(&cached), around(&uncached))
}

async fn play(mut client: Client, mut rng: Rng, seed: u64) {
    create_namespaces(&mut client, rng.chance(700)).await;
    let panels = Vec::from_iter((0..PANELS).map(|_| Panel::choose(&mut rng)));
    let mut pods = Vec::from_iter(0..PODS);

    for round in 1..=ROUNDS {
        let now_s = BEGIN_S + round * ROUND_S;
        sleep_until(now_s).await;
        change_data(&mut client, &mut rng, &mut pods, now_s).await;
        sleep_until(now_s + ROUND_S / 2).await;

        for panel in panels.iter().filter(|_| rng.chance(250)) {
            // A downsampled value may be stored, or a sample may expire, between two requests. So
            // the cached response must equal the uncached response either before or after it.
            let before = panel.load(&mut client, now_s, "&nocache=1").await;
            let cached = panel.load(&mut client, now_s, "").await;
            if cached != before {
                let after = panel.load(&mut client, now_s, "&nocache=1").await;
                let difference = difference(&cached, &after);
                assert!(cached == after, "seed {seed}, at {now_s}, {panel:?}\n{difference}");
            }
        }
    }

    let page = crate::metrics().await;
    let hits = page.lines().find_map(|line| {
        line.strip_prefix("m3ring_query_cache_total{result=\"found\"} ")?.parse::<u64>().ok()
    });
    assert!(hits > Some(100), "seed {seed}: only {hits:?} responses came from the cache");
}

#[test]
#[ignore = "system"]
fn a_cached_response_equals_an_uncached_one() {
    let first = setting("M3RING_CACHE_FIRST_SEED", 0);
    for seed in first..first + setting("M3RING_CACHE_SEEDS", 3) {
        Session::with(seed, |session| {
            let mut rng = Rng::new(seed.wrapping_add(0xcac4e));
            configure(session.settings_mut(), &mut rng);
            session.run(1 + seed as usize % 2, |client| play(client, rng, seed));
        });
    }
}
