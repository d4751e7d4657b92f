//! Samples that are dated far from their scrape, and replicas that are no pair.

use super::status;
use crate::cluster::machines::{TestCluster, prepare};
use crate::harness::{Client, Node, REMOTE_WRITE, assert_contains, now_ms, wait_until, write_body};
use crate::sites::{Site, merged, target, with_targets};
use serde_json::json;

const ARGS: [&str; 6] = ["--cores", "0", "--ha.enabled", "true", "--ha.failoverTimeout", "2s"];

/// A request of a replica of the pair `c`, with a name, a time and a value for each series.
fn scrape(replica: &str, samples: &[(&str, i64, f64)]) -> Vec<u8> {
    let mut body = m3_formats::remote_write::WriteRequestWriter::default();
    for (name, ms, value) in samples {
        body.push(
            &[("__name__", name), ("__replica__", replica), ("cluster", "c")],
            &[(*ms, *value)],
        );
    }
    body.body()
}

fn count(client: &mut Client, name: &str, end_ms: i64) -> f64 {
    client.number(&format!("sum(count_over_time({name}[1h])) or vector(0)"), end_ms)
}

#[test]
fn a_sample_from_the_future_is_stored_and_delays_no_failover() {
    let node = Node::start(&ARGS);
    let mut client = node.client();
    let begun_ms = now_ms();
    let ahead_ms = begun_ms + 300_000;
    client
        .remote_write(&scrape("a", &[("up", begun_ms, 1.0), ("ahead", ahead_ms, 1.0)]))
        .expect(200);
    assert_eq!(count(&mut client, "ahead", ahead_ms), 1.0);

    let until_s = status(&mut client)["pairs"][0]["terms"][0]["until"].as_f64().unwrap();
    assert_eq!((until_s * 1000.0).round() as i64, begun_ms + 2000);
}

#[test]
fn back_dated_samples_of_the_new_leader_are_stored() {
    let node = Node::start(&ARGS);
    let mut client = node.client();
    let old_ms = now_ms() - 600_000;
    client
        .remote_write(&scrape("a", &[("up", now_ms(), 1.0), ("delayed", old_ms, 1.0)]))
        .expect(200);

    wait_until("a sample within the old term is stored", || {
        client
            .remote_write(&scrape("b", &[("up", now_ms(), 2.0), ("delayed", old_ms + 9000, 2.0)]));
        count(&mut client, "delayed", now_ms()) == 2.0
    });
}

#[test]
fn a_series_that_only_the_standby_sends_is_a_problem() {
    let node = Node::start(&ARGS);
    let mut client = node.client();
    wait_until("the problem shows", || {
        client.remote_write(&scrape("a", &[("up", now_ms(), 1.0)]));
        client.remote_write(&scrape("b", &[("up", now_ms(), 1.0), ("other", now_ms(), 1.0)]));
        status(&mut client)["problems"] != json!([])
    });

    let problems = status(&mut client)["problems"].to_string();
    assert_contains(&problems, &["sends series that the elected replica does not"]);
    assert_eq!(node.metric(r#"m3ring_problems{topic="ha"}"#), 1.0);
}

#[test]
fn forwarded_replicas_are_elected_and_two_replica_labels_are_a_merge() {
    let node = Node::start(&ARGS);
    let mut client = node.client();
    let at_ms = now_ms();
    let headers = [&REMOTE_WRITE[..], &[("M3-Forwarded", "true")]].concat();
    for replica in ["a", "b"] {
        client.send("POST", "/api/v1/write", &headers, &scrape(replica, &[("up", at_ms, 5.0)]));
    }
    assert_eq!(client.value("sum(up)", at_ms), "5");

    // Two labels for the same replica are no mistake.
    for (outer, inner, merged) in [("a", "0", 0.0), ("b", "1", 0.0), ("a", "1", 1.0)] {
        let labels = [
            ("__name__", "m"),
            ("__replica__", outer),
            ("cluster", "c"),
            ("prometheus_replica", inner),
        ];
        client.remote_write(&write_body(&[(&labels, &[(at_ms, 1.0)])]));
        assert_eq!(node.metric("m3ring_relabel_merged_series_total"), merged);
    }
    assert_eq!(node.metric(r#"m3ring_problems{topic="relabeling"}"#), 1.0);
}

#[test]
fn a_pair_whose_replicas_write_to_two_sites_is_a_problem() {
    let mut sites = [(); 2].map(|()| Site::new());
    let others = [sites[1].addr, sites[0].addr];
    let pairs = json!({ "ha": { "enabled": true, "failoverTimeout": "2s" } });
    for (site, other) in sites.iter_mut().zip(others) {
        site.start(&merged(with_targets(&[target("other", other, &json!({}))]), &pairs));
    }

    let mut total = 0.0;
    wait_until("the problem shows", || {
        let at_ms = now_ms();
        total += 100.0;
        sites[0].client().remote_write(&scrape("a", &[("m_total", at_ms, total + 3.0)]));
        sites[1].client().remote_write(&scrape("b", &[("m_total", at_ms + 1, total)]));
        status(&mut sites[0].client())["problems"].to_string().contains("write to the same site")
    });
}

#[test]
fn two_servers_with_the_same_replica_label_are_a_problem() {
    let node = Node::start(&ARGS);
    let mut client = node.client();

    let mut total = 0.0;
    wait_until("the problem shows", || {
        let at_ms = now_ms();
        total += 100.0;
        client.remote_write(&scrape("a", &[("m_total", at_ms, total + 3.0)]));
        client.remote_write(&scrape("a", &[("m_total", at_ms + 1, total)]));
        status(&mut client)["problems"].to_string().contains("have different replica labels")
    });
}

#[test]
fn an_extra_label_that_merges_series_is_a_problem() {
    let node = Node::start(&["--cores", "0"]);
    let at_ms = now_ms();
    let body = write_body(&[
        (&[("__name__", "m"), ("dc", "eu")], &[(at_ms - 1, 1.0)]),
        (&[("__name__", "m"), ("dc", "us")], &[(at_ms, 2.0)]),
        (&[("__name__", "m"), ("dc", "eu")], &[(at_ms + 1, 3.0)]),
    ]);

    for (label, problems) in [("site=a", 0.0), ("__name__=n", 0.0), ("dc=all", 1.0)] {
        let path = format!("/api/v1/write?extra_label={label}");
        node.client().send("POST", &path, &REMOTE_WRITE, &body).expect(200);
        assert_eq!(node.metric(r#"m3ring_problems{topic="relabeling"}"#), problems, "{label}");
    }
    node.wait_for_log("replace a label that tells series apart");
}

#[test]
fn the_status_of_a_cluster_names_a_setting_that_differs() {
    let Some((etcd, specs)) = prepare() else { return };
    specs[..2].iter().for_each(|spec| spec.configure("ha: {enabled: true}"));

    let cluster = TestCluster::start_at(etcd, specs, 3);
    let problems =
        || cluster.client(2).get("/api/v1/status/cluster").json()["data"]["problems"].take();
    wait_until("only that setting is a problem", || {
        let problems = problems();
        problems.as_array().is_some_and(|all| all.len() == 1)
            && problems.to_string().contains("different settings for ha.enabled")
    });
}
