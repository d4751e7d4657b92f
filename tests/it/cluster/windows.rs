//! Downsampling over several nodes: whenever a window is seen, it has the value of all its samples.
//!
//! Windows are a second long. Their samples are written ahead of time, and each test waits some 16
//! seconds until the first one is due.

use super::machines::{NodeSpec, TestCluster, free_ports, prepare};
use crate::harness::{
    Client, Node, PATIENCE, Response, encode_form, now_ms, parse_exposition, until, wait_until,
    write_body,
};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

const PODS: i64 = 24;
const WINDOWS: i64 = 5;
const RULES: &str = "/r2/v1/namespaces/default";

/// Values by the name or pod of their series, and by the number of their window.
pub type Values = BTreeMap<(String, i64), f64>;

/// Counters `hits` of some pods, with samples at the same times.
pub struct Hits {
    /// The start of the first window.
    begin_ms: i64,
    /// The values, by pod and by milliseconds since `begin_ms`.
    samples: BTreeMap<(i64, i64), f64>,
}

impl Hits {
    pub fn new() -> Self {
        Self { begin_ms: now_ms() / 1000 * 1000, samples: BTreeMap::new() }
    }

    /// Writes a sample of each pod so far into each of the first `windows`.
    pub fn write(&mut self, client: &mut Client, into_ms: i64, windows: i64) {
        let times = || (0..windows).map(|window| window * 1000 + into_ms);
        let value = |pod: i64, ms: i64| ((pod + 1) * ms) as f64;
        let pods: Vec<_> = (0..PODS).map(|pod| pod.to_string()).collect();
        let mut series = Vec::new();
        for (pod, name) in (0..).zip(&pods) {
            self.samples.extend(times().map(|ms| ((pod, ms), value(pod, ms))));
            let samples: Vec<_> = times().map(|ms| (self.begin_ms + ms, value(pod, ms))).collect();
            series.push(([("__name__", "hits"), ("app", "shop"), ("pod", name.as_str())], samples));
        }
        let series: Vec<_> = series.iter().map(|(labels, all)| (&labels[..], &all[..])).collect();
        let body = write_body(&series);
        wait_until("the write is accepted", || client.remote_write(&body).status < 300);
    }

    /// Each pod's sum, and over all pods the running sum of their increases: that of their last
    /// values.
    pub fn expected(&self) -> Values {
        let (mut values, mut last) = (Values::new(), BTreeMap::new());
        for ((pod, ms), value) in &self.samples {
            *values.entry((pod.to_string(), ms / 1000)).or_default() += value;
            last.insert((pod, ms / 1000), value);
        }
        for ((_, window), value) in last {
            *values.entry(("hits_by_app".to_owned(), window)).or_default() += value;
        }
        values
    }

    /// The content of the aggregated namespace; `None` if the query is rejected.
    pub fn read(&self, client: &mut Client, selector: &str) -> Option<Values> {
        std::thread::sleep(Duration::from_millis(100));
        let path =
            format!("/api/v1/query?{}", encode_form(&[("query", &format!("{selector}[10m]"))]));
        let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1s:72h")];
        let response =
            Some(client.send("GET", &path, &headers, b"")).filter(|one| one.status == 200)?;
        let mut values = Values::new();
        for series in response.json()["data"]["result"].as_array().unwrap() {
            let label = |name: &str| series["metric"][name].as_str();
            let name = label("pod").or(label("__name__")).unwrap_or_default();
            for point in series["values"].as_array().unwrap() {
                let window = point[0].as_f64().unwrap() as i64 - self.begin_ms / 1000 - 1;
                let value = point[1].as_str().unwrap().parse().unwrap();
                assert_eq!(values.insert((name.to_owned(), window), value), None, "{series}");
            }
        }
        Some(values)
    }

    /// Waits for the first `windows`. No value is ever seen but the right one, or that from
    /// `before`.
    pub fn watch(&self, client: &mut Client, windows: i64, before: &Values) {
        let expected = self.expected();
        until("the windows have their values", PATIENCE, || {
            let seen = self.read(client, r#"{app="shop"}"#)?;
            for (at, value) in &seen {
                let right = [expected.get(at), before.get(at)];
                assert!(right.contains(&Some(value)), "{at:?} is {value}, not one of {right:?}");
            }
            let is_meant = |((_, window), _): &(&(String, i64), &f64)| *window < windows;
            seen.iter().filter(is_meant).eq(expected.iter().filter(is_meant)).then_some(())
        });
    }
}

/// Creates the aggregated namespace, and waits until all nodes make so many outputs of `hits`.
pub fn create_aggregated<const N: usize>(
    cluster: &TestCluster<N>,
    holds_all: bool,
    outputs: usize,
) {
    let namespace = json!({ "name": "seconds", "options": {
        "retentionOptions": { "retentionPeriodDuration": "72h", "blockSizeDuration": "2h",
            "bufferPastDuration": "10m", "bufferFutureDuration": "2m" },
        "aggregationOptions": { "aggregations": [{ "aggregated": true, "attributes": {
            "resolutionDuration": "1s", "downsampleOptions": { "all": holds_all } } }] } } });
    let path = "/api/v1/services/m3db/namespace";
    cluster.client(1).post_json(path, &namespace.to_string()).expect(200);
    wait_for_outputs(cluster, outputs);
}

fn wait_for_outputs<const N: usize>(cluster: &TestCluster<N>, count: usize) {
    let series = json!({ "labels": { "__name__": "hits", "app": "shop", "pod": "0" } }).to_string();
    for node in cluster.nodes.iter().flatten() {
        until("every node has the rules", PATIENCE, || {
            let reported = node.client().post_json("/api/v1/rules/explain", &series).json();
            (reported["data"]["outputs"].as_array()?.len() == count).then_some(())
        });
    }
}

fn configured_rules(last_steps: [&str; 2]) -> Json {
    let policies = json!([{ "resolution": "1s", "retention": "72h" }]);
    let step = |step| match step {
        "rollup" => json!({ "rollup": { "metricName": "hits_by_app", "groupBy": ["app"],
            "aggregations": ["Sum"] } }),
        _ => json!({ "transform": { "type": step } }),
    };
    json!({ "rules": {
        "mappingRules": [
            { "name": "drop", "filter": "__name__:hits", "drop": true },
            // The label gives the values another shard than their samples have.
            { "name": "sums", "filter": "__name__:hits", "aggregations": ["Sum"],
                "storagePolicies": policies, "tags": [{ "name": "of", "value": "second" }] }],
        "rollupRules": [{ "name": "by app", "filter": "__name__:hits", "storagePolicies": policies,
            "transforms": [step("Increase"), step(last_steps[0]), step(last_steps[1])] }] } })
}

/// Has each series of `hits` summed up, by R2's routes.
pub fn add_mapping(client: &mut Client) {
    client.post_json("/r2/v1/namespaces", r#"{"id":"default"}"#).expect(201);
    let sums = json!({ "name": "sums", "filter": "__name__:hits", "aggregation": ["Sum"],
        "storagePolicies": ["1s:72h"], "tags": [{ "name": "of", "value": "second" }] });
    client.post_json(&format!("{RULES}/mapping-rules"), &sums.to_string()).expect(201);
}

/// Has `hits` rolled up into a running sum, after the transformation `first`.
pub fn add_rollup(client: &mut Client, first: &str) -> Response {
    let rollup = json!({ "newName": "hits_by_app", "tags": ["app"], "aggregation": ["Sum"] });
    let pipeline =
        json!([{ "transformation": first }, { "rollup": rollup }, { "transformation": "Add" }]);
    let rule = json!({ "name": "by app", "filter": "__name__:hits",
        "targets": [{ "pipeline": pipeline, "storagePolicies": ["1s:72h"] }] });
    client.post_json(&format!("{RULES}/rollup-rules"), &rule.to_string())
}

/// Only c has rules in its configuration, and only c listens for lines.
#[test]
fn windows_are_right_after_their_leader_died_with_a_stale_replica_and_without_etcd() {
    let Some((etcd, specs)) = prepare() else { return };
    let [carbon, statsd] = free_ports().map(|port| format!("127.0.0.1:{port}"));
    let coordinator = json!({ "downsample": configured_rules(["rollup", "Add"]),
        "carbon": { "ingester": { "listenAddress": carbon } },
        "statsd": { "listenAddress": statsd, "flushInterval": "1s" } });
    specs[2].configure(&json!({ "coordinator": coordinator }).to_string());
    let mut three = TestCluster::start_at(etcd, specs, 3);
    create_aggregated(&three, true, 2);
    three
        .client(2)
        .post_json("/api/v1/services/m3db/namespace/ready", r#"{"name":"seconds"}"#)
        .expect(200);
    let mut hits = Hits::new();
    let send = |to: &str, line: &str| TcpStream::connect(to).unwrap().write_all(line.as_bytes());
    send(&carbon, &format!("disk.free 7 {}\n", hits.begin_ms / 1000)).unwrap();
    send(&statsd, "logins:2|c\nlogins:3|c\n").unwrap();
    hits.write(&mut three.client(1), 100, WINDOWS);
    three.kill(1);
    three.etcd.kill(0);
    hits.write(&mut three.client(0), 500, WINDOWS);

    let mut client = three.client(2);
    hits.watch(&mut client, 1, &Values::new());
    three.kill(0);
    three.revive(1);
    hits.watch(&mut client, WINDOWS, &Values::new());
    // Late samples of the first window change the increase of the second one, too.
    let before = hits.expected();
    hits.write(&mut client, 900, 1);
    hits.watch(&mut three.client(1), WINDOWS, &before);

    let free = hits.read(&mut client, r#"{__g0__="disk"}"#).unwrap();
    assert_eq!(free, [((String::new(), 0), 7.0)].into());
    until("StatsD's counter has a window", PATIENCE, || {
        hits.read(&mut client, "logins")?.into_values().find(|total| *total == 5.0)
    });
    for dropped in ["hits", r#"{__g0__="disk"}"#] {
        assert_eq!(super::value(&mut client, dropped, now_ms()), None);
    }
}

#[test]
fn rules_of_r2_hold_with_fewer_replicas_than_nodes() {
    std::thread::scope(|scope| {
        scope.spawn(|| with_replicas(1));
        with_replicas(2);
    });
}

fn with_replicas(replicas: u32) {
    let Some((etcd, mut specs)) = prepare() else { return };
    if m3_io::runtime::affinity().starts_with(&[0, 1]) {
        specs[1].cores = "0,1";
    }
    let mut three = TestCluster::start_at(etcd, specs, replicas);
    let without_shards = NodeSpec::new("d", &three.etcd).start();
    let mut client = three.client(2);
    add_mapping(&mut client);
    let rejected = add_rollup(&mut client, "Add").expect(400).text();
    assert!(rejected.contains("in a cluster Add can only be the last step"), "{rejected}");
    add_rollup(&mut client, "Increase").expect(201);
    create_aggregated(&three, false, 2);
    let mut hits = Hits::new();
    hits.write(&mut three.client(0), 100, WINDOWS);
    hits.write(&mut three.client(1), 500, WINDOWS);
    hits.watch(&mut client, 1, &Values::new());

    // Without a's shards a rollup would be too small, so windows wait.
    three.kill(0);
    wait_until("windows wait", || three.node(1).metric("m3ring_downsample_behind_seconds") >= 2.0);
    three.revive(0);
    hits.watch(&mut client, WINDOWS, &Values::new());
    let held = [0, 1, 2].map(|at| three.node(at).metric(r#"m3ring_series{namespace="seconds"}"#));
    assert_eq!(held.iter().sum::<f64>(), (PODS + 1) as f64 * f64::from(replicas), "{held:?}");

    // The selector matches only samples: their values have to follow.
    let before = hits.expected();
    let gone = [("match[]", r#"hits{pod="3",of=""}"#)];
    client.post_form("/api/v1/admin/tsdb/delete_series", &gone).expect(204);
    hits.samples.retain(|(pod, _), _| *pod != 3);
    hits.watch(&mut client, WINDOWS, &before);
    wait_until("nothing waits", || {
        (0..3).all(|at| three.node(at).metric("m3ring_downsample_waiting_windows") == 0.0)
    });
    let reported = parse_exposition(&without_shards.metrics_text());
    assert_eq!(reported["m3ring_downsample_behind_seconds"], 0.0);
}

#[test]
fn configured_rules_come_and_go_with_their_node_unless_a_cluster_cannot_carry_them_out() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let rules =
        |steps| json!({ "coordinator": { "downsample": configured_rules(steps) } }).to_string();
    three.kill(2);
    three.specs[2].configure(&rules(["Add", "rollup"]));
    let rejected = Node::try_start_in(&three.specs[2].dir, &["-f", "n.yml", "-f", "more.yml"]);
    let error = rejected.unwrap_err().stderr;
    assert!(error.contains(r#""by app": in a cluster Add can only be the last step"#), "{error}");
    three.specs[2].configure(&rules(["rollup", "Add"]));
    three.revive(2);
    create_aggregated(&three, false, 2);
    three.kill(2);
    three.specs[2].configure("{}");
    three.revive(2);
    wait_for_outputs(&three, 0);
}

/// No sweep helps: the replica has to find both kinds of samples by the journals of the others.
#[test]
fn a_replica_catches_up_on_samples_from_before_and_after_a_rule_that_drops_them() {
    let Some((etcd, specs)) = prepare() else { return };
    specs.iter().for_each(|spec| spec.configure("db: {repair: {enabled: false}}"));
    let mut three = TestCluster::start_at(etcd, specs, 3);
    let (mut client, mut hits) = (three.client(0), Hits::new());
    add_mapping(&mut client);
    create_aggregated(&three, false, 1);
    until("c has a position in the others' journals", PATIENCE, || {
        let metrics = parse_exposition(&three.nodes[2].as_ref()?.metrics_text());
        let behind = |id| metrics.get(&format!(r#"m3ring_replica_behind_seconds{{peer="{id}"}}"#));
        (behind("a")? + behind("b")? == 0.0).then_some(())
    });
    three.nodes[2].take().unwrap().terminate();
    hits.write(&mut client, 100, WINDOWS);
    let drop = json!({ "name": "drop", "filter": "__name__:hits", "dropPolicy": 2 });
    client.post_json(&format!("{RULES}/mapping-rules"), &drop.to_string()).expect(201);
    client.post_json("/api/v1/services/m3db/namespace/ready", r#"{"name":"seconds"}"#).expect(200);
    hits.write(&mut client, 500, WINDOWS);
    three.revive(2);
    let digests = |at| three.digests(at);
    wait_until("c has all that a has", || {
        let has_both =
            three.node(2).metric("m3ring_repair_samples_total") >= hits.samples.len() as f64;
        has_both && digests(2) == digests(0)
    });
    assert_eq!(
        three.node(0).metric("m3ring_downsample_dropped_samples_total"),
        (PODS * WINDOWS) as f64
    );
}
