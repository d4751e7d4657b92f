//! HA pairs on a standalone node with two cores; `cluster` has them across nodes.
//!
//! Most tests write samples of an hour ago, so that nothing waits for the failover timeout.

mod cluster;
mod mistakes;

use crate::access::{section, start, user};
use crate::harness::{Client, Node, Response, assert_contains, now_ms, write_body};
use m3_formats::remote_write2::Request2Writer;
use m3_metric::STALE_NAN_BITS;
use serde_json::{Value as Json, json};
use std::ops::RangeInclusive;

const ARGS: [&str; 4] = ["--cores", "0,1", "--ha.enabled", "true"];

/// Sample times in seconds from an hour ago.
#[derive(Clone, Copy)]
struct Times(i64);

impl Times {
    fn new() -> Self {
        Self(now_ms() / 1000 - 3600)
    }

    const fn ms(self, second: i64) -> i64 {
        (self.0 + second) * 1000
    }

    /// Writes `m` of the pair `c` every ten seconds. Replica `a` has the value 1, and `b` 2.
    fn write(self, client: &mut Client, replica: &str, seconds: RangeInclusive<i64>) -> Response {
        let value = if replica == "a" { 1.0 } else { 2.0 };
        let samples: Vec<_> = seconds.step_by(10).map(|second| (self.ms(second), value)).collect();
        client.remote_write(&write_body(&[(&labels("c", replica), &samples)]))
    }

    /// The stored samples of `m`, which must be one series, as runs of a replica.
    fn runs(self, client: &mut Client) -> Vec<(&'static str, i64, i64)> {
        let result = client.instant("m[3h]", now_ms())["data"]["result"].take();
        assert_eq!(result.as_array().unwrap().len(), 1, "{result}");
        assert_eq!(result[0]["metric"], json!({ "__name__": "m", "cluster": "c" }));
        let values = result[0]["values"].as_array().unwrap();
        let second = |sample: &Json| sample[0].as_f64().unwrap() as i64 - self.0;
        let runs = values.chunk_by(|a, b| a[1] == b[1] && second(b) - second(a) == 10);
        let replica = |sample: &Json| if sample[1] == "1" { "a" } else { "b" };
        runs.map(|run| (replica(&run[0]), second(&run[0]), second(&run[run.len() - 1]))).collect()
    }
}

fn labels<'a>(cluster: &'a str, replica: &'a str) -> [(&'a str, &'a str); 3] {
    [("__name__", "m"), ("__replica__", replica), ("cluster", cluster)]
}

fn status(client: &mut Client) -> Json {
    client.get("/api/v1/status/ha").expect(200).json()["data"].take()
}

/// The label sets of all series, in order.
fn series(client: &mut Client) -> Vec<String> {
    let found = client.get("/api/v1/series?match[]=m").expect(200).json();
    let mut all: Vec<_> = found["data"].as_array().unwrap().iter().map(Json::to_string).collect();
    all.sort();
    all
}

#[test]
fn one_replica_is_stored_at_a_time_on_all_cores_and_across_restarts() {
    let mut node = Node::start(&ARGS);
    let times = Times::new();
    // Each new connection may reach another core.
    for second in (0..=200).step_by(10) {
        times.write(&mut node.client(), "a", second..=second).expect(200);
        times.write(&mut node.client(), "b", second + 3..=second + 3).expect(202);
    }
    assert_eq!(node.metric("m3ring_ha_deduplicated_samples_total"), 21.0);
    assert_eq!(node.metric("coordinator_write_success"), 21.0);
    node.kill();
    node.restart(&ARGS);
    times.write(&mut node.client(), "b", 3..=223).expect(202);
    for second in (233..=403).step_by(10) {
        let expected = if second == 233 { 202 } else { 200 };
        times.write(&mut node.client(), "b", second..=second).expect(expected);
    }
    // The old leader's backlog fills the rest of its own term.
    times.write(&mut node.client(), "a", 210..=400).expect(200);
    for _ in 0..8 {
        times.write(&mut node.client(), "a", 240..=400).expect(202);
    }
    assert_eq!(times.runs(&mut node.client()), [("a", 0, 230), ("b", 243, 403)]);
    assert_eq!(node.metric("m3ring_ha_failovers_total"), 1.0);
    let pairs = status(&mut node.client())["pairs"].take();
    assert_eq!(
        (&pairs[0]["labels"], &pairs[0]["elected"]),
        (&json!({"cluster": "c"}), &json!("b"))
    );
    assert_eq!(pairs[0]["terms"][0]["replica"], "a");

    // History from before the first election is stored once, from whichever sends it first.
    times.write(&mut node.client(), "b", -997..=-7).expect(200);
    times.write(&mut node.client(), "a", -1000..=-100).expect(202);
    assert_eq!(times.runs(&mut node.client())[..2], [("b", -997, -17), ("a", 0, 230)]);
}

#[test]
fn each_series_of_a_request_is_judged_by_its_own_labels() {
    let node = Node::start(&ARGS);
    let mut client = node.client();
    let times = Times::new();
    let pod = |name| [("__name__", "m"), ("prometheus", "mon/k8s"), ("prometheus_replica", name)];
    let all = [
        &labels("c", "a")[..],
        &labels("c", "b"),
        &labels("d", "b"),
        &pod("prometheus-k8s-1"),
        &pod("prometheus-k8s-0"),
        &[&pod("prometheus-k8s-shard-1-0")[..], &[("target", "x")]].concat(),
        &[("__name__", "m"), ("__replica__", "alone")],
        &[("__name__", "m"), ("cluster", "alone")],
    ];

    // The later requests have known series.
    for second in 0..4 {
        let samples: Vec<_> = (0..8).map(|at| [(times.ms(second), f64::from(at))]).collect();
        let body: Vec<_> = all.iter().zip(&samples).map(|(all, of)| (*all, &of[..])).collect();
        client.remote_write(&write_body(&body)).expect(200);
    }

    let expected = [
        json!({ "__name__": "m", "__replica__": "alone" }),
        json!({ "__name__": "m", "cluster": "alone" }),
        json!({ "__name__": "m", "cluster": "c" }),
        json!({ "__name__": "m", "cluster": "d" }),
        json!({ "__name__": "m", "prometheus": "mon/k8s", "target": "x" }),
        json!({ "__name__": "m", "prometheus": "mon/k8s" }),
    ];
    assert_eq!(series(&mut client), expected.map(|labels| labels.to_string()));

    let sum = client.number("sum(sum_over_time(m[1m]))", times.ms(5));
    assert_eq!(sum, 4.0 * f64::from(2 + 3 + 5 + 6 + 7));

    let status = status(&mut client);
    assert_eq!(
        (&status["deduplicatedSamples"], &status["unpairedSamples"]),
        (&json!(8), &json!(8))
    );
    assert_eq!(status["pairs"].as_array().unwrap().len(), 4);
}

#[test]
fn the_standby_is_told_that_its_samples_are_written() {
    let node = Node::start(&ARGS);
    let mut client = node.client();
    let times = Times::new();
    for second in 0..3 {
        for (replica, status) in [("a", 204), ("b", 202)] {
            let mut writer = Request2Writer::default();
            writer.push(&labels("c", replica), &[(times.ms(second), 1.0)]);
            let response = client.remote_write2(&writer.body()).expect(status);
            assert_eq!(response.header("x-prometheus-remote-write-samples-written"), Some("1"));
            let line =
                format!("n{{cluster=\"c\",__replica__=\"{replica}\"}} 1 {}", times.ms(second));
            client.send("POST", "/api/v1/import/prometheus", &[], line.as_bytes()).expect(204);
        }
    }

    assert_eq!(client.number("sum(count_over_time(n[1m]))", times.ms(5)), 3.0);
    assert_eq!(node.metric("m3ring_ha_deduplicated_samples_total"), 6.0);
}

#[test]
fn an_import_says_what_is_dropped() {
    let node = Node::start(&ARGS);
    let import = |name: &str, replica: &str| {
        let labels = json!({ "__name__": name, "cluster": "c", "__replica__": replica });
        let line = json!({ "metric": labels, "values": [1, 2], "timestamps": [1e12, 1e12 + 5e3] });
        let line = format!("{}\n", line.to_string().replace(".0", ""));
        std::fs::write(node.dir().path().join("lines"), &line).unwrap();
        let response = node.client().send("POST", "/api/v1/import", &[], line.as_bytes());
        let dropped = response.expect(204).header("m3-samples-dropped").map(str::to_owned);
        (dropped, crate::migration::run(&node, &["import", "jsonl", "lines"]).1)
    };
    assert_eq!(import("m", "a"), (None, "2 samples read, 2 stored, 0 rejected\n".to_owned()));

    let (dropped, text) = import("n", "b");
    assert_eq!(dropped.as_deref(), Some("deduplicated=2, relabeled=0"));
    assert_contains(&text, &["2 samples read, 0 stored", "2 dropped, since another replica"]);
}

#[test]
fn staleness_markers_count_only_in_their_replicas_own_term() {
    let node = Node::start(&ARGS);
    let mut client = node.client();
    let times = Times::new();
    let mark = |replica, second| {
        let marker = [(times.ms(second), f64::from_bits(STALE_NAN_BITS))];
        node.client().remote_write(&write_body(&[(&labels("c", replica), &marker)]))
    };
    times.write(&mut client, "a", 0..=0).expect(200);

    // A standby that stops neither ends the series nor is elected.
    mark("b", 5).expect(202);
    mark("b", 100).expect(202);
    assert_eq!(client.number("m", times.ms(101)), 1.0);

    // A leader that stops does not put off the failover.
    mark("a", 29).expect(200);
    assert_eq!(client.number("absent(m)", times.ms(30)), 1.0);
    times.write(&mut client, "b", 36..=36).expect(200);
    mark("a", 40).expect(202);
    assert_eq!(client.number("m", times.ms(41)), 2.0);
}

#[test]
fn a_replica_whose_clock_is_ahead_does_not_take_over() {
    let node = Node::start(&[&ARGS[..], &["--ha.failoverTimeout", "2m"]].concat());
    let mut client = node.client();
    let now = Times(now_ms() / 1000);
    let response = now.write(&mut client, "b", 3600..=3600).expect(400);
    assert_contains(&response.text(), &["in the future: check its clock"]);
    now.write(&mut client, "a", 0..=0).expect(200);
    now.write(&mut client, "b", 500..=500).expect(202);
    assert_eq!(status(&mut client)["pairs"][0]["elected"], "a");
}

#[test]
fn each_user_has_its_own_elections_and_its_own_limit() {
    let rights = "rights: [read, write]";
    let [x, y] =
        ["red", "blue"].map(|team| user(team, &format!("{rights}, labels: {{team: {team}}}")));
    let node = start(&section(&[&x, &y]), &[&ARGS[..], &["--ha.pairsMax", "2"]].concat());
    let [mut x, mut y] = [x, y].map(|user| node.client().authorized(&user.proof));
    let times = Times::new();
    for second in 0..3 {
        times.write(&mut x, "a", second..=second).expect(200);
        times.write(&mut y, "b", second..=second).expect(200);
        times.write(&mut y, "a", second..=second).expect(202);
    }

    let write = |client: &mut Client, clusters: [&str; 2]| {
        let labels = clusters.map(|name| labels(name, "a"));
        let samples = [(times.ms(9), 1.0)];
        client.remote_write(&write_body(&labels.each_ref().map(|of| (&of[..], &samples[..]))))
    };
    let response = write(&mut x, ["d", "e"]).expect(400);
    assert_contains(&response.text(), &["too many HA pairs", "ha.pairsMax is 2"]);
    assert_eq!(series(&mut x).len(), 2);

    let response = write(&mut y, ["e", &"long".repeat(300)]).expect(400);
    assert_contains(&response.text(), &["the limit is 1024"]);
    assert_eq!(series(&mut y).len(), 2);
    x.get("/api/v1/status/ha").expect(403);
}

#[test]
fn replica_labels_stay_unless_pairs_are_enabled() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let times = Times::new();
    for replica in ["a", "b"] {
        times.write(&mut client, replica, 0..=0).expect(200);
    }
    assert_eq!(series(&mut client).len(), 2);
    let status = status(&mut client);
    assert_eq!((&status["enabled"], &status["pairs"]), (&json!(false), &json!([])));
}
