//! `m3ring cluster found`: a standalone node becomes a cluster, which then grows.

use super::machines::{NodeSpec, TestCluster, prepare};
use super::placement_commands::{Running, fails, named, succeeds};
use super::windows::{Hits, ROLLUPS, add_mapping, add_rollups, add_rule};
use crate::blocks::{flushing, write_until_flushed};
use crate::harness::{
    Client, HOUR_MS, MINUTE_MS, NAMESPACE, Node, PATIENCE, assert_contains, encode_form, now_ms,
    numbered_body, until, wait_until,
};
use crate::stored;
use m3_testing::etcd::Etcd;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::fs;

const SERIES: usize = 40;

fn write(client: &mut Client, name: &str, time_ms: i64, value: f64) {
    client.remote_write(&numbered_body(name, SERIES, &[(time_ms, value)])).expect(200);
}

fn create_namespace(client: &mut Client, name: &str, aggregation: &Json) {
    let retention = json!({ "retentionPeriodDuration": "72h", "blockSizeDuration": "2h",
        "bufferPastDuration": "10m", "bufferFutureDuration": "2m" });
    let options = json!({ "coldWritesEnabled": true, "retentionOptions": retention,
        "aggregationOptions": { "aggregations": [aggregation] } });
    let body = json!({ "name": name, "options": options });
    client.post_json(NAMESPACE, &body.to_string()).expect(200);
}

/// Creates a namespace with windows of a second.
fn create_seconds(client: &mut Client) {
    let attributes = json!({ "resolutionDuration": "1s", "downsampleOptions": { "all": false } });
    create_namespace(client, "seconds", &json!({ "aggregated": true, "attributes": attributes }));
}

/// The sums that the rule must produce for each series of `hits`, by the end of their window.
#[derive(Default)]
struct Sums(BTreeMap<i64, f64>);

impl Sums {
    fn add(&mut self, client: &mut Client, time_ms: i64, value: f64) {
        write(client, "hits", time_ms, value);
        *self.0.entry(time_ms / 1000 + 1).or_default() += value;
    }

    fn wait(&self, client: &mut Client) {
        let path = format!("/api/v1/query?{}", encode_form(&[("query", "hits[1h]")]));
        let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1s:72h")];
        let expected: Vec<_> = self.0.iter().map(|(s, sum)| json!([s, sum.to_string()])).collect();
        wait_until(&format!("all series have the sums {expected:?}"), || {
            std::thread::sleep(std::time::Duration::from_millis(200));
            let found = client.send("GET", &path, &headers, b"").json();
            let all = found["data"]["result"].as_array().map_or(&[][..], Vec::as_slice);
            all.len() == SERIES && all.iter().all(|series| series["values"] == json!(expected))
        });
    }
}

/// Leaves overwritten and deleted samples in the files of two block sizes and core counts, and in
/// the commit log. Later values are smaller, so they would lose on a replica.
fn fill_standalone(spec: &NodeSpec, then: i64) -> Node {
    let mut node = Node::start_in(&spec.dir, &flushing("0,1"));
    for name in ["kept", "in_files", "in_log", "gone", "again"] {
        write(&mut node.client(), name, then, 9.0);
    }

    write(&mut node.client(), "gone", then - 30 * HOUR_MS, 9.0);
    write_until_flushed(&node, &[0], 4.0);
    node.restart(&flushing("0"));
    let mut client = node.client();
    create_namespace(&mut client, "default", &json!({ "aggregated": false }));

    let delete = [("match[]", "gone"), ("match[]", "again")];
    client.post_form("/api/v1/admin/tsdb/delete_series", &delete).expect(204);
    for name in ["in_files", "in_log", "again"] {
        write(&mut client, name, then, 5.0);
    }

    write_until_flushed(&node, &[0], 1.0);
    write(&mut client, "in_log", then, 4.0);
    write(&mut client, "in_log", then, 3.0);
    node
}

/// The number and the sum of the samples of each metric, as one replica has them.
fn totals(client: &mut Client, time_ms: i64) -> Vec<[Json; 2]> {
    let mut total = |function: &str, name: &str| {
        let query = format!("sum({function}_over_time({name}[2d]))");
        let form = encode_form(&[("query", &query), ("time", &(time_ms / 1000).to_string())]);
        let headers = [("M3-Read-Consistency-Level", "one"), ("M3-Metrics-Type", "unaggregated")];
        let response = client.send("GET", &format!("/api/v1/query?{form}"), &headers, b"");
        response.expect(200).json()["data"]["result"][0]["value"][1].clone()
    };

    let names = ["kept", "in_files", "in_log", "gone", "again"];
    let mut all = names.map(|name| [total("count", name), total("sum", name)]).to_vec();
    all.push([total("count", "noise"), total("max", "noise").is_string().into()]);
    all
}

#[test]
#[ignore = "system"]
fn one_node_becomes_three_with_all_its_data() {
    let Some((etcd, specs)) = prepare() else { return };
    let now = now_ms();
    let mut sums = Sums::default();
    let mut node = fill_standalone(&specs[0], now - 5 * HOUR_MS);
    let mut client = node.client();
    create_seconds(&mut client);
    client.post_json("/r2/v1/namespaces", r#"{"id":"default"}"#).expect(201);
    let rule = json!({ "name": "sums", "filter": "__name__:hits", "aggregation": ["Sum"],
        "storagePolicies": ["1s:72h"] });
    add_rule(&mut client, "mapping", &rule);
    let closed_ms = (now - 5 * MINUTE_MS) / 1000 * 1000;
    sums.add(&mut client, closed_ms, 8.0);
    sums.add(&mut client, closed_ms + 1000, 1.0);
    sums.wait(&mut client);
    let before = totals(&mut client, now);
    let sum_of =
        |at: usize| before[at][1].as_str().map(|sum| sum.parse::<usize>().unwrap() / SERIES);
    assert_eq!([0, 1, 2, 3, 4].map(sum_of), [Some(9), Some(5), Some(3), None, Some(5)]);
    // The node leaves one window to be recomputed, and one open.
    let open_ms = now_ms() / 1000 * 1000;
    sums.add(&mut client, closed_ms + 500, -6.0);
    sums.add(&mut client, open_ms, 2.0);
    node.kill();

    // The new nodes are first, and give the cluster its id.
    let nodes = [None, Some(specs[1].start()), Some(specs[2].start())];
    let mut three = TestCluster { etcd, specs, nodes };
    wait_until("etcd has an id", || three.client(1).get("/ready").text().contains("placement"));
    let a = &three.specs[0];
    // Fails at the last step, so that the directory stays standalone however late a kill is.
    let obstacle = a.dir.path().join("data/commitlog/whole.json");
    fs::create_dir_all(&obstacle).unwrap();
    for step in ["flushing", "compacting", "compacted", "writing"] {
        let mut found = Running::start(a, "cluster found");
        until("the command has come to the step or ended", PATIENCE, || {
            (found.has_ended() || found.stdout().contains(step)).then_some(())
        });
    }
    fails(a, "cluster found --shards 16", 1, &["whole.json"]);
    node.restart(&["--cores", "0"]);
    assert_eq!(totals(&mut node.client(), now), before, "standalone again");
    sums.add(&mut node.client(), closed_ms + 1500, -4.0);
    node.kill();
    fs::remove_dir(obstacle).unwrap();
    succeeds(a, "cluster found", &["node a at", "only member", "1023 shards"]);

    three.revive(0);
    three.wait_until_ready(0);
    let mut client = three.client(0);
    assert_eq!(totals(&mut client, now), before, "as the only member");
    sums.add(&mut client, open_ms + 500, 4.0);
    sums.wait(&mut client);
    let [a, b, c] = &three.specs;
    succeeds(a, "cluster found --shards 16", &["nothing to do", "--shards", "no effect"]);
    let grow = format!("placement add {} {} --replicas 3", named(b), named(c));
    succeeds(a, &format!("{grow} --dry-run"), &["1023 shards would move", "then replication"]);
    succeeds(a, &grow, &["factor 2, adding b", "factor 3, adding c", "all moves have finished"]);
    succeeds(a, &grow, &["nothing to add"]);
    (1..3).for_each(|at| three.wait_until_ready(at));
    three.kill(0);
    three.wait_until_ready(2);
    for at in 1..3 {
        assert_eq!(totals(&mut three.client(at), now), before, "at node {at}");
        sums.wait(&mut three.client(at));
    }
}

#[test]
#[ignore = "long"]
fn running_sums_continue_in_a_founded_cluster() {
    let Some((_etcd, [a, ..])) = prepare() else { return };
    let mut node = Node::start_in(&a.dir, &["--cores", "0"]);
    let mut client = node.client();
    create_namespace(&mut client, "default", &json!({ "aggregated": false }));
    create_seconds(&mut client);
    add_mapping(&mut client);
    add_rollups(&mut client, &ROLLUPS);

    let mut hits = Hits::since(12, &ROLLUPS);
    hits.write(&mut client, 100, 2);
    hits.wait_until_exact(&mut client);
    node.kill();
    succeeds(&a, "cluster found --shards 10", &["only member"]);

    let node = a.start();
    let open = hits.current_window() - 12;
    hits.write_into(&mut node.client(), 100, open..open + 2);
    hits.wait_until_exact(&mut node.client());
}

#[test]
#[ignore = "long"]
fn mistakes_are_explained_and_change_nothing() {
    let Some((mut etcd, [a, b, _])) = prepare() else { return };
    fails(&a, "cluster found", 1, &["has no data of a standalone node"]);
    let mut node = Node::start_in(&a.dir, &["--cores", "0"]);
    let now = now_ms();
    write(&mut node.client(), "kept", now, 1.0);
    fails(&a, "cluster found", 1, &["is running on", "stop it first"]);
    node.kill();

    let rejected = Node::try_start_in(&a.dir, &["--cores", "0", "-f", "n.yml"]).unwrap_err();
    assert_contains(&rejected.stderr, &["m3ring cluster found"]);
    fails(&a, "cluster found --shards 0", 64, &["--shards is \"0\""]);
    fails(&a, "cluster found --shards 100000", 1, &["expected 1 to"]);
    fails(&a, "cluster found --endpoint db1", 64, &["HOST:PORT"]);
    a.configure("db: {listenAddress: '0.0.0.0:9000'}");
    fails(&a, "cluster found", 64, &["m3ring cluster certificate"]);
    a.configure("db: {listenAddress: '0.0.0.0:9000'}\npeers: {allowPlaintext: true}");
    fails(&a, "cluster found", 1, &["0.0.0.0:9000", "--endpoint HOST:9000"]);
    fails(&a, "cluster found --endpoint localhost:9000", 1, &["other machines cannot reach"]);
    a.configure("db: {discovery: {type: m3db_single_node}}");
    fails(&a, "cluster found", 1, &["names no etcd"]);
    a.configure("{}");
    fails(&a, "cluster found --endpoint 127.0.0.1:1", 1, &["the node listens on"]);
    etcd.kill(0);
    fails(&a, "cluster found", 1, &[&etcd.endpoints()[0], "unreachable", "still standalone"]);
    etcd.restart(0);
    let _other = b.start();
    succeeds(&b, &format!("placement init {} --replicas 1", named(&b)), &["is ready"]);
    fails(&a, "cluster found", 1, &["already has a cluster", "a placement of [b]"]);

    a.configure("db: {discovery: {m3dbCluster: {env: other}}}");
    succeeds(&a, "cluster found --group rack1 --shards 10", &["10 shards", "kept forever"]);
    let node = a.start();
    wait_until("the node is ready", || node.client().get("/ready").status == 200);
    assert_eq!(node.client().number("count(kept)", now), SERIES as f64);
    succeeds(&a, "placement show", &["10 shards, replication factor 1", "rack1"]);
}

#[test]
#[ignore = "long"]
fn init_expires_no_samples_of_a_founded_cluster_by_accident() {
    let Some((_etcd, [a, b, _])) = prepare() else { return };
    let mut node = Node::start_in(&a.dir, &["--cores", "0"]);
    write(&mut node.client(), "kept", now_ms(), 1.0);
    node.kill();
    succeeds(&a, "cluster found --shards 10", &["kept forever"]);

    let node = a.start();
    wait_until("the node is ready", || node.client().get("/ready").status == 200);
    for line in [named(&a), format!("{} --retention 1d", named(&b))] {
        fails(&a, &format!("placement init {line}"), 1, &["could expire"]);
    }

    succeeds(&a, &format!("placement init {} --retention 1d", named(&a)), &["retention of 1d"]);
}

#[test]
#[ignore = "long"]
fn init_sets_the_raw_retention_beside_an_aggregated_namespace() {
    let Some((_etcd, [a, _, _])) = prepare() else { return };
    let mut node = Node::start_in(&a.dir, &["--cores", "0"]);
    create_seconds(&mut node.client());
    node.kill();
    succeeds(&a, "cluster found --shards 10", &["kept forever"]);

    let node = a.start();
    wait_until("the node is ready", || node.client().get("/ready").status == 200);
    let init = |flags: &str| format!("placement init {} {flags}", named(&a));
    succeeds(&a, init("").trim_end(), &["warning: the cluster has no namespace for raw samples"]);
    succeeds(&a, &init("--retention 1d"), &["retention of 1d"]);
    let info = node.client().get("/api/v1/status/runtimeinfo").expect(200).json();
    assert_eq!(info["data"]["storageRetention"], "1d");

    let differences = ["for 1d", "retention set 2d", "has 10 shards", "has 1 replicas"];
    succeeds(&a, &init("--retention 2d --shards 20 --replicas 3"), &differences);
}

#[test]
#[ignore = "long"]
fn data_of_earlier_versions_gives_the_same_results_in_a_cluster() {
    for commit in stored::commits() {
        let Some((etcd, dir)) = Etcd::start("etcd").zip(stored::copy(&commit)) else { return };
        let spec = NodeSpec::in_dir("a", &etcd, dir);
        succeeds(&spec, "cluster found", &["only member"]);
        let node = spec.start();
        wait_until("the node is ready", || node.client().get("/ready").status == 200);
        let mut found =
            stored::differences_from(&node, &stored::json(&commit.join("answers.json")));
        found.retain(|difference| !difference.contains("/m3db/placement"));
        assert!(found.is_empty(), "{}:\n{}", commit.display(), found.join("\n"));
    }
}
