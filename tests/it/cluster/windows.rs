//! Downsampling over several nodes: whenever a window is seen, it has the value of all its samples.
//!
//! Windows are a second long. Their samples are written ahead of time, and each test waits some 16
//! seconds until the first one is due.

use super::machines::{NodeSpec, TestCluster, free_ports, prepare};
use crate::harness::{
    Client, PATIENCE, encode_form, now_ms, parse_exposition, until, wait_until, write_body,
};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::TcpStream;
use std::ops::Range;
use std::time::{Duration, Instant};

pub const PODS: i64 = 24;
const WINDOWS: i64 = 5;
/// A window is open for at least so many further windows.
pub const OPEN_WINDOWS: i64 = 15;
const RULES: &str = "/r2/v1/namespaces/default";
/// Selects all that the rules make of `hits`.
pub const ALL: &str = r#"{app="shop"}"#;

/// The steps of a rollup rule: transformations, and the word `rollup`.
pub type Steps = [&'static str; 3];
pub const ADD_LAST: Steps = ["Increase", "rollup", "Add"];
pub const ADD_FIRST: Steps = ["Increase", "Add", "rollup"];
/// The name of a rollup's series, and its steps.
pub type Rollup = (&'static str, Steps);
pub const ROLLUPS: [Rollup; 2] = [("hits_by_app", ADD_LAST), ("hits_of_pods", ADD_FIRST)];

/// Values by the name or pod of their series, and by the number of their window.
pub type Values = BTreeMap<(String, i64), f64>;

/// Counters `hits` of some pods, with samples at the same times.
pub struct Hits {
    /// The start of the first window.
    pub begin_ms: i64,
    /// The values, by pod and by milliseconds since `begin_ms`.
    pub samples: BTreeMap<(i64, i64), f64>,
    /// The rollups that are expected.
    pub rollups: Vec<Rollup>,
}

impl Hits {
    pub fn new() -> Self {
        Self::since(0, &ROLLUPS[..1])
    }

    /// The first window began so many seconds ago, so it is due earlier.
    pub fn since(seconds: i64, rollups: &[Rollup]) -> Self {
        let begin_ms = (now_ms() / 1000 - seconds) * 1000;
        Self { begin_ms, samples: BTreeMap::new(), rollups: rollups.to_vec() }
    }

    /// The number of the window that a sample with the current time belongs to.
    pub fn current_window(&self) -> i64 {
        (now_ms() - self.begin_ms) / 1000
    }

    /// Writes a sample of each pod so far into each of the first `windows`.
    pub fn write(&mut self, client: &mut Client, into_ms: i64, windows: i64) {
        self.write_into(client, into_ms, 0..windows);
    }

    /// [`Self::write`] for any windows.
    pub fn write_into(&mut self, client: &mut Client, into_ms: i64, windows: Range<i64>) {
        let body = self.add(&windows.map(|window| window * 1000 + into_ms).collect::<Vec<_>>());
        wait_until("the write is accepted", || client.remote_write(&body).status < 300);
    }

    /// Adds a sample of each pod at these times since `begin_ms`, and returns them as a request.
    pub fn add(&mut self, times_ms: &[i64]) -> Vec<u8> {
        let times = || times_ms.iter().copied();
        let value = |pod: i64, ms: i64| ((pod + 1) * ms) as f64;
        let pods: Vec<_> = (0..PODS).map(|pod| pod.to_string()).collect();
        let mut series = Vec::new();
        for (pod, name) in (0..).zip(&pods) {
            self.samples.extend(times().map(|ms| ((pod, ms), value(pod, ms))));
            let samples: Vec<_> = times().map(|ms| (self.begin_ms + ms, value(pod, ms))).collect();
            series.push(([("__name__", "hits"), ("app", "shop"), ("pod", name.as_str())], samples));
        }

        let series: Vec<_> = series.iter().map(|(labels, all)| (&labels[..], &all[..])).collect();
        write_body(&series)
    }

    /// Each pod's sum, and the rollups. The running sum of a counter's increases is its last value.
    pub fn expected(&self) -> Values {
        let mut values = Values::new();
        let mut last: BTreeMap<i64, BTreeMap<i64, f64>> = BTreeMap::new();
        for ((pod, ms), value) in &self.samples {
            *values.entry((pod.to_string(), ms / 1000)).or_default() += value;
            last.entry(ms / 1000).or_default().insert(*pod, *value);
        }

        let mut so_far = BTreeMap::new();
        for (window, of_window) in last {
            so_far.extend(of_window.clone());
            for (name, steps) in &self.rollups {
                // Only a running sum after the rollup keeps a pod that has no sample in a window.
                let pods = if *steps == ADD_LAST { &so_far } else { &of_window };
                values.insert(((*name).to_owned(), window), pods.values().sum());
            }
        }

        values
    }

    /// The content of the aggregated namespace; `None` if the query is rejected.
    pub fn read(&self, client: &mut Client, selector: &str) -> Option<Values> {
        read_windows(client, &format!("{selector}[1d]"), self.begin_ms)
    }

    /// Waits until the windows for which `is_meant` holds are `expected`, whatever they are before.
    #[track_caller]
    pub fn wait_for(&self, client: &mut Client, expected: &Values, is_meant: impl Fn(i64) -> bool) {
        let begun = Instant::now();
        loop {
            let seen = self.read(client, ALL).unwrap_or_default();
            let keys: BTreeSet<_> = seen.keys().chain(expected.keys()).collect();
            let mut wrong: Vec<_> =
                keys.into_iter().map(|at| (at.1, &at.0, seen.get(at), expected.get(at))).collect();
            wrong.retain(|(window, _, seen, expected)| is_meant(*window) && seen != expected);
            if wrong.is_empty() {
                return;
            }

            wrong.sort_by_key(|one| one.0);
            let windows: BTreeSet<_> = wrong.iter().map(|one| one.0).collect();
            assert!(
                begun.elapsed() < PATIENCE,
                "{} values are wrong, in the windows {windows:?} after {} ms. \
                 The first, as (window, series, seen, expected): {:?}",
                wrong.len(),
                self.begin_ms,
                &wrong[..wrong.len().min(30)]
            );
            std::thread::sleep(Duration::from_millis(300));
        }
    }

    /// Waits until all windows have the values of [`Self::expected`].
    #[track_caller]
    pub fn wait_until_exact(&self, client: &mut Client) {
        self.wait_for(client, &self.expected(), |_| true);
    }

    /// Waits for the first `windows`. No value is ever seen but the right one, or that from
    /// `before`.
    pub fn watch(&self, client: &mut Client, windows: i64, before: &Values) {
        let expected = self.expected();
        until("the windows have their values", PATIENCE, || {
            let seen = self.read(client, ALL)?;
            for (at, value) in &seen {
                let right = [expected.get(at), before.get(at)];
                assert!(right.contains(&Some(value)), "{at:?} is {value}, not one of {right:?}");
            }
            let is_meant = |((_, window), _): &(&(String, i64), &f64)| *window < windows;
            seen.iter().filter(is_meant).eq(expected.iter().filter(is_meant)).then_some(())
        });
    }
}

/// The result of a range selector in the aggregated namespace; `None` if the query is rejected.
pub fn read_windows(client: &mut Client, query: &str, begin_ms: i64) -> Option<Values> {
    std::thread::sleep(Duration::from_millis(100));
    let path = format!("/api/v1/query?{}", encode_form(&[("query", query)]));
    let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1s:72h")];
    let response =
        Some(client.send("GET", &path, &headers, b"")).filter(|one| one.status == 200)?;
    let mut values = Values::new();

    for series in response.json()["data"]["result"].as_array().unwrap() {
        let label = |name: &str| series["metric"][name].as_str();
        let name = label("pod").or(label("__name__")).unwrap_or_default();
        for point in series["values"].as_array().unwrap() {
            let window = point[0].as_f64().unwrap() as i64 - begin_ms / 1000 - 1;
            let value = point[1].as_str().unwrap().parse().unwrap();
            assert_eq!(values.insert((name.to_owned(), window), value), None, "{series}");
        }
    }

    Some(values)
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
    cluster.client(0).post_change(path, &namespace.to_string());
    wait_for_outputs(cluster, outputs);
}

/// Waits until the rules of all nodes that take queries make so many outputs of `hits`.
pub fn wait_for_outputs<const N: usize>(cluster: &TestCluster<N>, count: usize) {
    let series = json!({ "labels": { "__name__": "hits", "app": "shop", "pod": "0" } }).to_string();
    for at in cluster.running().into_iter().filter(|at| !cluster.specs[*at].is_aggregator()) {
        until("every node has the rules", PATIENCE, || {
            let reported = cluster.client(at).post_json("/api/v1/rules/explain", &series).json();
            (reported["data"]["outputs"].as_array()?.len() == count).then_some(())
        });
    }
}

fn configured_rules(steps: Steps) -> Json {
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
            "transforms": steps.map(step) }] } })
}

/// Creates a rule by R2's routes, and returns its path. `kind` is `mapping` or `rollup`.
pub fn add_rule(client: &mut Client, kind: &str, rule: &Json) -> String {
    let path = format!("{RULES}/{kind}-rules");
    client.post_change(&path, &rule.to_string());
    let created = until("the rule is listed", PATIENCE, || {
        let all = client.get(RULES).json()[format!("{kind}Rules")].take();
        all.as_array()?.iter().find(|one| one["name"] == rule["name"]).cloned()
    });
    format!("{path}/{}", created["id"].as_str().unwrap())
}

/// Creates the set of rules, and has each series of `hits` summed up. Returns that rule's path.
pub fn add_mapping(client: &mut Client) -> String {
    client.post_change("/r2/v1/namespaces", r#"{"id":"default"}"#);
    let sums = json!({ "name": "sums", "filter": "__name__:hits", "aggregation": ["Sum"],
        "storagePolicies": ["1s:72h"], "tags": [{ "name": "of", "value": "second" }] });
    add_rule(client, "mapping", &sums)
}

/// Keeps the series that match `filter` out of the unaggregated namespace. Returns the rule's path.
pub fn add_drop(client: &mut Client, filter: &str) -> String {
    let drop = json!({ "name": "drop", "filter": filter, "dropPolicy": 2 });
    let path = add_rule(client, "mapping", &drop);
    client.post_change("/api/v1/services/m3db/namespace/ready", r#"{"name":"seconds"}"#);
    path
}

/// Has `hits` rolled up into the series `name`. Returns the rule's path.
pub fn add_rollup(client: &mut Client, name: &str, steps: &[&str]) -> String {
    let step = |step: &&str| match *step {
        "rollup" => {
            json!({ "rollup": { "newName": name, "tags": ["app"], "aggregation": ["Sum"] } })
        }
        "Last" => json!({ "aggregation": step }),
        _ => json!({ "transformation": step }),
    };
    let pipeline: Vec<_> = steps.iter().map(step).collect();
    let rule = json!({ "name": name, "filter": "__name__:hits", "keepOriginal": true,
        "targets": [{ "pipeline": pipeline, "storagePolicies": ["1s:72h"] }] });
    add_rule(client, "rollup", &rule)
}

/// [`add_rollup`] for each of them.
pub fn add_rollups(client: &mut Client, rollups: &[Rollup]) -> Vec<String> {
    rollups.iter().map(|(name, steps)| add_rollup(client, name, steps)).collect()
}

/// Only c has rules in its configuration, and only c listens for lines.
#[test]
#[ignore = "long"]
fn windows_are_right_after_their_leader_died_with_a_stale_replica_and_without_etcd() {
    let Some((etcd, specs)) = prepare() else { return };
    let [carbon, statsd] = free_ports().map(|port| format!("127.0.0.1:{port}"));
    let coordinator = json!({ "downsample": configured_rules(ADD_LAST),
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
#[ignore = "long"]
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
    add_rollups(&mut client, &ROLLUPS);
    create_aggregated(&three, false, 3);
    let mut hits = Hits::since(0, &ROLLUPS);
    hits.write(&mut three.client(0), 100, WINDOWS);
    hits.write(&mut three.client(1), 500, WINDOWS);
    hits.watch(&mut client, 1, &Values::new());

    // Without a's shards a rollup would be too small, so windows wait.
    three.kill(0);
    wait_until("windows wait", || three.node(1).metric("m3ring_downsample_behind_seconds") >= 2.0);
    three.revive(0);
    hits.watch(&mut client, WINDOWS, &Values::new());
    let held = [0, 1, 2].map(|at| three.node(at).metric(r#"m3ring_series{namespace="seconds"}"#));
    assert_eq!(held.iter().sum::<f64>(), (PODS + 2) as f64 * f64::from(replicas), "{held:?}");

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
#[ignore = "system"]
fn configured_rules_come_and_go_with_their_node_and_running_sums_survive_a_restart() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let rules = json!({ "coordinator": { "downsample": configured_rules(ADD_FIRST) } });
    three.specs[2].configure(&rules.to_string());
    three.restart(&[2]);
    create_aggregated(&three, false, 2);

    let mut hits = Hits::since(12, &[("hits_by_app", ADD_FIRST)]);
    hits.write(&mut three.client(0), 100, 2);
    hits.wait_until_exact(&mut three.client(0));
    three.restart(&[0, 1, 2]);

    let open = hits.current_window() - 12;
    hits.write_into(&mut three.client(0), 100, open..open + 2);
    hits.wait_until_exact(&mut three.client(1));
    three.specs[2].configure("{}");
    three.restart(&[2]);
    wait_for_outputs(&three, 0);
}

/// No sweep helps: the replica has to find both kinds of samples by the journals of the others.
#[test]
#[ignore = "long"]
fn a_replica_catches_up_on_samples_from_before_and_after_a_rule_that_drops_them() {
    let Some((etcd, specs)) = prepare() else { return };
    specs.iter().for_each(|spec| spec.configure("db: {repair: {enabled: false}}"));
    let mut three = TestCluster::start_at(etcd, specs, 3);
    let mut client = three.client(0);
    let mut hits = Hits::new();
    add_mapping(&mut client);
    create_aggregated(&three, false, 1);
    until("c has a position in the others' journals", PATIENCE, || {
        let metrics = parse_exposition(&three.nodes[2].as_ref()?.metrics_text());
        let behind = |id| metrics.get(&format!(r#"m3ring_replica_behind_seconds{{peer="{id}"}}"#));
        (behind("a")? + behind("b")? == 0.0).then_some(())
    });
    three.nodes[2].take().unwrap().terminate();
    hits.write(&mut client, 100, WINDOWS);
    add_drop(&mut client, "__name__:hits");
    // A write is retried until b has the rule too, and a would count each attempt.
    let other = write_body(&[(&[("__name__", "other")], &[(now_ms(), 1.0)])]);
    wait_until("a and b have the same rules", || client.remote_write(&other).status < 300);
    hits.write(&mut client, 500, WINDOWS);
    three.revive(2);
    let digests = |at| three.digests(at);
    wait_until("c has all that a has", || {
        let has_both =
            three.node(2).metric("m3ring_repair_samples_total") > hits.samples.len() as f64;
        has_both && digests(2) == digests(0)
    });

    let written = (PODS * WINDOWS) as f64;
    assert_eq!(three.node(0).metric("m3ring_downsample_dropped_samples_total"), written);
    let path = format!(
        "/api/v1/query?query=sum(count_over_time(hits[1h]))&time={}",
        hits.begin_ms / 1000 + WINDOWS
    );
    let raw = three.client(2).send("GET", &path, &[("M3-Metrics-Type", "unaggregated")], b"");
    assert_eq!(raw.expect(200).json()["data"]["result"][0]["value"][1], written.to_string());
}
