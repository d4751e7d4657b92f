//! Cluster-wide views from one node: status, metadata, and active queries.

use super::machines::{TestCluster, prepare_many};
use super::security::{command, write_until_accepted};
use super::write_and_find;
use crate::harness::{
    Client, PATIENCE, now_ms, numbered_body, parse_exposition, until, wait_until,
};
use serde_json::{Value as Json, json};
use std::collections::HashMap;

const ALERTS: &str = include_str!("../../../deploy/alerts/m3ring.yml");

fn status(client: &mut Client) -> Json {
    client.get("/api/v1/status/cluster").expect(200).json()["data"].take()
}

fn metrics<const N: usize>(cluster: &TestCluster<N>, at: usize) -> HashMap<String, f64> {
    parse_exposition(&cluster.node(at).metrics_text())
}

pub fn describe_metric(client: &mut Client, name: &str) {
    let text = format!("# HELP {name} About {name}.\n# TYPE {name} gauge\n{name} 1\n");
    let response = client.send("POST", "/api/v1/import/prometheus", &[], text.as_bytes());
    assert!(response.status < 300, "{}", response.text());
}

pub fn wait_for_description(client: &mut Client, name: &str) {
    let expected = json!([{ "type": "gauge", "help": format!("About {name}."), "unit": "" }]);
    wait_until("the metadata has come", || {
        client.get("/api/v1/metadata").expect(200).json()["data"][name] == expected
    });
}

/// Checks the metrics of the cluster alerts, since `deploy/check` has only a standalone node.
fn wait_for_metrics_of_alerts(three: &TestCluster) {
    let (_, group) = ALERTS.split_once("name: m3ring-cluster").unwrap();
    for name in regex::Regex::new("m3ring_[a-z_]+").unwrap().find_iter(group) {
        let name = name.as_str();
        // Those about a replica appear when the node has begun to follow it.
        until(name, PATIENCE, || {
            metrics(three, 0).into_keys().find(|series| series.split('{').next() == Some(name))
        });
    }
}

#[test]
#[ignore = "long"]
fn the_status_reports_down_nodes_and_repairs() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let screen = |three: &TestCluster, code: i32| {
        let output = command(&three.specs[0], &["cluster", "status"]);
        (output.status.code() == Some(code)).then(|| String::from_utf8(output.stdout).unwrap())
    };
    let wait_for_c = |three: &TestCluster, up: f64| {
        wait_until("c had a heartbeat", || {
            metrics(three, 0).get("m3ring_peer_up{peer=\"c\"}") == Some(&up)
        });
    };
    let well = until("all is well", PATIENCE, || screen(&three, 0));
    assert!(well.contains("64 with all replicas") && well.ends_with("no problems\n"), "{well}");
    wait_for_c(&three, 1.0);
    wait_for_metrics_of_alerts(&three);

    three.kill(2);
    wait_for_c(&three, 0.0);
    write_until_accepted(&mut three.client(0), "missed", now_ms());
    describe_metric(&mut three.client(1), "described");
    let ill = screen(&three, 1).unwrap();
    println!("{ill}");
    assert!(ill.contains("64 with a majority") && ill.contains("node c has been down"), "{ill}");
    let seen = status(&mut three.client(1));
    let [a, c] = [0, 2].map(|at| &seen["nodes"][at]);
    assert_eq!([&a["state"], &c["state"]], ["up", "down"]);
    assert_eq!(c["shards"], json!({ "available": 64, "initializing": 0, "leaving": 0 }));
    assert_eq!(ill.matches("64 unavailable").count(), 1, "{ill}");
    assert_eq!(seen["replicationFactor"], 3);
    assert_eq!(a["nodeRole"], "all");
    assert_eq!(a["clockOffsetSeconds"], 0.0, "both have this machine's clock");
    assert_eq!(a["report"]["unreached"], json!(["c"]));
    until("a has failed to read the journal of c", PATIENCE, || {
        let seen = status(&mut three.client(1));
        seen["nodes"][0]["report"]["behindSeconds"]["c"].as_f64().filter(|behind| *behind > 0.0)
    });

    wait_for_description(&mut three.client(0), "described");
    three.kill(1);
    three.etcd.kill(0);
    let worse = until("etcd is missed", PATIENCE, || {
        screen(&three, 1).filter(|text| text.contains("node a could not follow etcd"))
    });
    assert!(worse.contains("64 shards have no majority"), "{worse}");
    assert_eq!(status(&mut three.client(0))["etcd"]["reachable"], false);
    // The node that received the metadata is gone, and c was down at that time.
    three.revive(2);
    wait_for_description(&mut three.client(2), "described");
    until("c has what it missed", PATIENCE, || {
        let seen = status(&mut three.client(0));
        (seen["nodes"][2]["report"]["repair"]["samples"].as_u64()? > 0).then_some(())
    });
}

#[test]
#[ignore = "long"]
fn the_status_and_the_metrics_show_a_move_and_why_it_is_stuck() {
    let Some((etcd, specs)) = prepare_many::<4>() else { return };
    let mut cluster = TestCluster::start_some(etcd, specs, 3, 3, 8);
    let samples = [(now_ms(), 1.0)];
    cluster.client(0).remote_write(&numbered_body("moved", 100, &samples)).expect(200);
    cluster.revive(3);
    let unlisted = until("d has the placement", PATIENCE, || {
        Some(cluster.client(3).get("/ready")).filter(|ready| ready.text().contains("not node d"))
    });
    assert_eq!(unlisted.status, 503);
    cluster.client(3).get("/health").expect(200);
    let mut a = cluster.client(0);
    let mut wait_for = |what: &str, holds: &dyn Fn(&Json) -> bool| {
        until(what, PATIENCE, || Some(status(&mut a)).filter(holds))
    };
    let before = wait_for("all is well", &|seen| seen["problems"] == json!([]));
    assert_eq!((&before["moves"], &before["placement"]["epoch"]), (&json!([]), &json!("0")));
    assert!(before["nodes"][0]["report"]["diskBytes"].as_u64() > Some(0), "{before}");

    let replace = |cluster: &TestCluster<4>, old: &str, new: usize| {
        let candidates = [cluster.specs[new].instance()];
        let body = json!({ "leavingInstanceIDs": [old], "candidates": candidates });
        cluster.change(0, "/replace", &body).expect(200);
    };
    let is_well = |seen: &Json| seen["moves"] == json!([]) && seen["problems"] == json!([]);
    replace(&cluster, "c", 3);
    let after =
        wait_for("d has replaced c", &|seen| is_well(seen) && seen["nodes"][2]["id"] == "d");
    assert_ne!(after["placement"]["epoch"], "0");
    wait_until("d has counted it", || {
        let of_d = metrics(&cluster, 3);
        of_d["m3ring_move_finished_shards_total"] == 8.0
            && of_d["m3ring_move_last_freeze_seconds"] > 0.0
    });
    wait_until("c is not ready", || cluster.client(2).get("/ready").status == 503);

    // No shard is frozen while an owner that stays is down.
    cluster.kill(1);
    write_until_accepted(&mut cluster.client(0), "missed", now_ms());
    replace(&cluster, "d", 2);
    let seen = wait_for("c has copied", &|seen| seen["moves"][0]["bytesCopied"].as_u64() > Some(0));
    let moved = &seen["moves"][0];
    assert_eq!((&moved["instance"], &moved["sources"]), (&json!("c"), &json!(["d"])));
    assert_eq!([&moved["shards"], &moved["frozenShards"]], [8, 0]);
    assert!(moved["problem"].as_str().unwrap().contains("needs node b, which is down"), "{seen}");
    assert!(seen["problems"].as_array().unwrap().contains(&moved["problem"]), "{seen}");
    assert_eq!(seen["nodes"][2]["state"], "up");
    cluster.wait_until_ready(2);
    assert_eq!(metrics(&cluster, 0)["m3ring_peer_incoming_shards{peer=\"c\"}"], 8.0);
    assert_eq!(metrics(&cluster, 2)["m3ring_cluster_shards{state=\"initializing\"}"], 8.0);
    wait_until("c has stalled", || metrics(&cluster, 2)["m3ring_move_stalled_seconds"] > 0.0);

    cluster.kill(2);
    let seen = wait_for("c is missed", &|seen| seen["moves"][0]["phase"] == "unreachable");
    assert!(seen["moves"][0]["problem"].as_str().unwrap().contains("cancel c"), "{seen}");

    cluster.revive(1);
    cluster.revive(2);
    wait_for("the move has ended", &is_well);
    wait_until("c has stopped measuring", || {
        metrics(&cluster, 2)["m3ring_move_stalled_seconds"] == 0.0
    });
}

#[test]
#[ignore = "system"]
fn status_endpoints_cover_all_nodes_or_name_their_node() {
    let Some(three) = TestCluster::start(1) else { return };
    write_and_find([0, 1, 2].map(|at| three.client(at)));
    let get = |at: usize, path: &str| three.client(at).get(path).expect(200);
    assert_eq!(get(0, "/federate?match%5B%5D=found").text().matches("found{").count(), 150);
    let of_node = |at| get(at, "/api/v1/status/tsdb").json()["data"]["totalSeries"].as_u64();
    assert_eq!((0..3).filter_map(of_node).sum::<u64>(), 150);
    for route in ["tsdb", "tsdb/blocks", "top_queries", "metric_names_stats"] {
        let text = get(1, &format!("/api/v1/status/{route}")).text();
        assert!(text.contains("\"node\":\"b\""), "{route}: {text}");
    }

    // Some 10^10 samples are looked at, so no machine ends the query before it is canceled. A core
    // notices that between two series, so each of them is little work.
    let now = now_ms();
    let samples: Vec<(i64, f64)> = (0..50).map(|at| (now - 50 + at, at as f64)).collect();
    three.client(0).remote_write(&numbered_body("long", 3000, &samples)).expect(200);
    let term = |days| format!("count_over_time(count(mad_over_time(long[{days}d]))[1h:1s])");
    let slow = (9..69).map(term).collect::<Vec<_>>().join(" + ");
    let mut client = three.client(0);
    let later_s = (now_ms() / 1000 + 6 * 86_400).to_string();
    std::thread::scope(|scope| {
        let form = [("query", &*slow), ("time", &*later_s), ("timeout", "10m")];
        let request = scope.spawn(move || client.post_form("/api/v1/query", &form));
        let listed = until("another node lists the query", PATIENCE, || {
            get(1, "/api/v1/status/active_queries").json()["data"].get(0).cloned()
        });
        assert_eq!(listed["node"], "a");
        wait_until("another node works on it", || {
            metrics(&three, 1)["m3ring_queries_memory_bytes"] > 0.0
        });
        let id = [("id", listed["id"].as_str().unwrap())];
        three.client(2).post_form("/api/v1/admin/queries/cancel", &id).expect(200);
        assert!(request.join().unwrap().text().contains("query was canceled"));
        three.client(2).post_form("/api/v1/admin/queries/cancel", &id).expect(404);
    });
    assert!(metrics(&three, 0)["m3ring_link_questions_total{result=\"given_up\"}"] > 0.0);
    wait_until("no node works on it any more", || {
        let held = |at| metrics(&three, at)["m3ring_queries_memory_bytes"];
        (0..3).all(|at| held(at) == 0.0)
    });
}
