//! The limits on series, rate, metadata and the number of tenants.

use super::{
    ARGS, assert_error, count, of_a, prepare, push, row, start, wait_for_series_limit,
    write_overrides,
};
use crate::access::{section, user, write_file};
use crate::blocks::corrupt_oldest_file;
use crate::harness::{
    Client, DAY_MS, Node, assert_contains, in_parallel, now_ms, peer, wait_until, write_body,
};
use crate::prometheus::{Prometheus, free_addr};
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::{Exemplar, Timestamp};
use serde_json::json;

const DISCARDED: &str =
    "m3ring_tenant_discarded_samples_total{tenant=\"a\",reason=\"per_user_series_limit\"}";

#[test]
fn at_the_series_limit_known_series_are_stored_and_others_are_not_affected() {
    let (mut node, [mut a, mut b]) = start("max_global_series_per_user: 100");
    push(&mut a, "known", 0..60).expect(200);
    in_parallel(6, |at| {
        push(&mut node.client().of_tenant("a"), "new", 50 * at..50 * at + 100).expect(400);
    });
    assert_eq!(count(&mut a), 100.0);
    push(&mut b, "new", 0..500).expect(200);

    // Later requests are decided by their fingerprints.
    let before = node.metric(DISCARDED);
    for _ in 0..20 {
        let parts = ["count=10,", "tenant \"a\"", "per_user of 100", "has 100 active series"];
        assert_error(push(&mut a, "known", 0..70), 400, &parts);
    }
    assert_eq!(node.metric(DISCARDED) - before, 200.0);
    assert!(a.number("min(count_over_time(known[1h]))", now_ms()) > 1.0);
    let largest = json!([{ "name": "known", "series": 60 }, { "name": "new", "series": 40 }]);
    assert_eq!(row(&mut a)["largestMetrics"], largest);

    // After a restart the new series come first.
    node.terminate();
    node.restart(&ARGS);
    let mut a = node.client().of_tenant("a");
    push(&mut a, "newer", 0..1).expect(400);
    push(&mut a, "known", 0..60).expect(200);
}

#[test]
fn the_status_names_a_limit_as_the_cause_of_a_rejection() {
    let (node, [mut a, _]) = start("max_global_series_per_user: 1");
    push(&mut a, "m", 0..2).expect(400);

    let status = node.client().get("/api/v1/status/node").expect(200).json();
    assert_eq!(status["data"]["refusals"][0]["causes"][0]["cause"], "limit exceeded");
}

#[test]
fn a_series_counts_once_in_all_formats_and_for_its_metric() {
    let (node, [mut a, _]) = start("max_global_series_per_metric: 2");
    push(&mut a, "m_v", 0..2).expect(200);

    let mut operator = node.client();
    for (n, is_known) in [(1, true), (2, false)].repeat(3) {
        let metric = json!({ "__name__": "m_v", "n": n.to_string(), "team": "a" });
        let line = json!({ "metric": metric, "values": [1], "timestamps": [now_ms()] });
        for (path, body) in [
            ("/api/v1/import/prometheus", format!("m_v{{team=\"a\",n=\"{n}\"}} 1\n")),
            ("/write", format!("m,team=a,n={n} v=1")),
            ("/api/v1/import", line.to_string()),
        ] {
            let response = operator.send("POST", path, &[], body.as_bytes());
            assert_eq!(response.status < 300, is_known, "{path}: {}", response.text());
        }
    }

    assert_error(push(&mut a, "m_v", 0..3), 400, &["per_metric of 2", "\"m_v\" has 2 active"]);
    push(&mut a, "other", 0..2).expect(200);
    assert_eq!(count(&mut a), 4.0);
}

#[test]
fn a_rejected_series_stores_no_exemplars() {
    let (_node, [mut a, _]) = start("max_global_series_per_user: 1");
    for _ in 0..5 {
        let mut writer = WriteRequestWriter::default();
        for name in ["kept", "rejected"] {
            let time = Timestamp::from_ms(now_ms()).unwrap();
            let exemplar = Exemplar::new([("trace_id", "t")], time, 1.0).unwrap();
            let labels = [("__name__", name)];
            writer.push(&labels, &[(now_ms(), 1.0)]).push_exemplars(&labels, &[exemplar]);
        }
        a.remote_write(&writer.body()).expect(400);
    }

    let text = a.get("/api/v1/query_exemplars?query=kept%2Brejected").expect(200).text();
    assert!(text.contains("kept") && !text.contains("rejected"), "{text}");
}

#[test]
fn series_and_tenants_that_end_make_room() {
    let dir = prepare(&of_a("max_global_series_per_user: 2"), "activeWindow: 10s, max: 2");
    let node = Node::start_in(&dir, &ARGS);
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|tenant| node.client().of_tenant(tenant));
    push(&mut a, "m", 0..2).expect(200);
    push(&mut b, "m", 0..1).expect(200);
    assert_error(push(&mut c, "m", 0..1), 400, &["tenant \"c\" is new", "tenants.max of 2"]);

    wait_until("a new series and a new tenant are admitted", || {
        push(&mut a, "m", 0..1).expect(200);
        push(&mut a, "m", 2..3).status == 200 && push(&mut c, "m", 0..1).status == 200
    });
    // The series that had ended is a new one now.
    push(&mut a, "m", 1..2).expect(400);
}

#[test]
fn limits_that_are_not_enforced_only_count() {
    let limits = "max_global_series_per_user: 10, max_fetched_series_per_query: 1, enforce: false";
    let (node, [mut a, _]) = start(limits);
    (0..4).for_each(|_| drop(push(&mut a, "m", 0..25).expect(200)));
    assert_eq!((count(&mut a), node.metric(DISCARDED)), (25.0, 60.0));
    let exceeded = json!({ "max_global_series_per_user": 60, "max_fetched_series_per_query": 1 });
    wait_until("the status has the counts", || row(&mut a)["exceeded"] == exceeded);

    write_overrides(node.dir(), &of_a("max_global_series_per_user: 11"));
    wait_for_series_limit(&mut a, 11);
    push(&mut a, "m", 0..25).expect(200);
    assert_error(push(&mut a, "m", 25..26), 400, &["of 11", "has 25 active series"]);
    assert_contains(&row(&mut a)["notes"].to_string(), &["rejects only new series"]);
}

#[test]
fn beyond_the_rate_nothing_of_the_tenant_is_stored() {
    let (node, [mut a, mut b]) = start("ingestion_rate: 0.01, ingestion_burst_size: 10");
    // A request above the burst passes while the bucket is full.
    push(&mut a, "m", 0..20).expect(200);
    let rejected = push(&mut a, "m", 10..30);
    assert!(rejected.header("retry-after").is_some());
    assert_error(rejected, 429, &["tenant \"a\"", "ingestion_rate of 0.01", "has 20 more"]);
    push(&mut a, "m", 0..10).expect(200);

    let sample = [(now_ms(), 1.0)];
    let [of_a, of_b] = ["a", "b"].map(|team| [("__name__", "mixed"), ("team", team)]);
    node.client().remote_write(&write_body(&[(&of_a, &sample), (&of_b, &sample)])).expect(400);
    assert_eq!((count(&mut a), count(&mut b)), (20.0, 1.0));

    // vmagent would repeat a 429 forever, and a backlog is to be sent again.
    for (header, wanted) in [(("User-Agent", "vmagent"), 400), (("M3-Import", "true"), 503)] {
        a.send("POST", "/api/v1/push", &[header], &write_body(&[(&of_a, &sample)])).expect(wanted);
    }

    let failed = node.metric("m3ring_write_requests_total{result=\"error\"}");
    assert_eq!(failed, 0.0, "the limit of a tenant does not page the operator");

    // The debt of a rate that was too low does not outlast it.
    write_overrides(
        node.dir(),
        &super::of_a("ingestion_rate: 0.02, max_global_series_per_user: 99"),
    );
    wait_for_series_limit(&mut a, 99);
    push(&mut a, "m", 10..30).expect(200);
}

#[test]
fn rejected_series_do_not_use_up_the_rate_of_known_ones() {
    for key in ["max_global_series_per_user", "max_global_series_per_metric"] {
        let limits = format!("{key}: 2, ingestion_rate: 0.01, ingestion_burst_size: 50");
        let (_node, [mut a, _]) = start(&limits);
        push(&mut a, "m", 0..2).expect(200);
        for _ in 0..3 {
            assert_error(push(&mut a, "m", 2..40), 400, &[key]);
            push(&mut a, "m", 0..2).expect(200);
        }
    }
}

#[test]
fn an_import_is_slowed_down_to_the_rate() {
    let (_node, [mut a, _]) = start("ingestion_rate: 5, ingestion_burst_size: 1");
    for number in 0..5 {
        let metric = json!({ "__name__": format!("m{number}") });
        let line = json!({ "metric": metric, "values": [1], "timestamps": [now_ms()] });
        a.send("POST", "/api/v1/import", &[], line.to_string().as_bytes()).expect(204);
    }
    assert_eq!(count(&mut a), 5.0);
}

/// The first piece takes the rate of 27 s, which is longer than a whole request would wait.
#[test]
#[ignore = "long"]
fn a_long_import_waits_for_a_low_rate_between_its_pieces() {
    let (_node, [mut a, _]) = start("ingestion_rate: 1200, ingestion_burst_size: 1");
    let now = now_ms();
    let line = |number| {
        let metric = json!({ "__name__": "m", "n": format!("{number}") });
        let times = Vec::from_iter(now - 1000..now);
        format!("{}\n", json!({ "metric": metric, "values": vec![1; 1000], "timestamps": times }))
    };

    let body = String::from_iter((0..34).map(line));
    a.send("POST", "/api/v1/import", &[], body.as_bytes()).expect(204);
    assert_eq!(a.number("sum(count_over_time(m[1m]))", now), 34_000.0);
}

#[test]
fn metadata_beyond_the_limit_is_dropped_and_counted() {
    let (node, [mut a, mut b]) = start("max_global_metadata_per_user: 2");
    let page = String::from_iter((0..5).map(|at| format!("# HELP m{at} help\nm{at} 1\n")));
    let served = |client: &mut Client| {
        client.send("POST", "/api/v1/import/prometheus", &[], page.as_bytes()).expect(204);
        client.get("/api/v1/metadata").expect(200).json()["data"].as_object().unwrap().len()
    };

    assert_eq!((served(&mut a), served(&mut b), count(&mut a)), (2, 5, 5.0));
    wait_until("it is counted", || row(&mut a)["exceeded"]["max_global_metadata_per_user"] == 3);
    let of_both = node.client().of_tenant("a|b").get("/api/v1/metadata").json();
    assert_eq!(of_both["data"].as_object().unwrap().len(), 5);

    write_overrides(node.dir(), "{}");
    wait_until("the sender's next metadata is stored", || served(&mut a) == 5);
}

#[test]
fn the_queues_of_a_real_prometheus_drain_at_each_limit() {
    let Some(program) = peer("prometheus") else { return };
    let limits = [
        ("max_global_series_per_user", 50),
        ("max_global_series_per_metric", 2),
        ("ingestion_rate", 100),
        ("max_global_metadata_per_user", 3),
    ];
    // Each tenant has the name of its limit.
    let overrides =
        serde_json::Value::from_iter(limits.map(|(key, most)| (key, json!({ key: most }))));
    let dir = prepare(&json!({ "overrides": overrides }).to_string(), "");

    // Debian's Prometheus does not send the `headers` of a remote write.
    let users =
        limits.map(|(of, _)| user(of, &format!("rights: [read, write], labels: {{team: {of}}}")));
    write_file(&dir, &section(&users.each_ref()));
    let node = Node::start_in(&dir, &[&ARGS[..], &["--web.config.file", "web.yml"]].concat());
    let tenants: [_; 4] = std::array::from_fn(|at| (limits[at].0, &users[at].proof));

    let addr = free_addr();
    let remotes = tenants.map(|(tenant, proof)| {
        json!({ "url": format!("http://{}/api/v1/push", node.api), "name": tenant,
            "authorization": { "credentials": proof.trim_start_matches("Bearer ") },
            "metadata_config": { "send_interval": "1s" },
            "queue_config": { "batch_send_deadline": "200ms" } })
    });
    let config = json!({ "global": { "scrape_interval": "1s" }, "remote_write": remotes,
        "scrape_configs": [{ "job_name": "self", "static_configs": [{ "targets": [addr] }] }] });
    let mut prometheus = Prometheus::run(&program, addr, &config.to_string());

    let mut clients = tenants.map(|(tenant, proof)| (tenant, node.client().authorized(proof)));
    for (tenant, client) in &mut clients {
        wait_until(tenant, || row(client)["exceeded"][*tenant].is_number());
    }
    let reached_s = now_ms() / 1000 + 1;
    let drained = format!(
        "count(prometheus_remote_storage_samples_pending == 0 \
         and timestamp(prometheus_remote_storage_samples_pending) > {reached_s})"
    );
    wait_until("all queues are empty", || prometheus.client.value(&drained, now_ms()) == "4");

    for (tenant, client) in &mut clients {
        let path = format!("/api/v1/export?match[]={{job=%22self%22}}&start={reached_s}");
        wait_until(tenant, || !client.get(&path).expect(200).body.is_empty());
    }
    assert_eq!(count(&mut clients[0].1), 50.0);
}

#[test]
fn series_that_are_only_in_block_files_stay_active_and_show_their_size() {
    let args = [&ARGS[..], &["--commitlog.flushBytes", "64KiB"]].concat();
    let mut node = Node::start_in(&prepare(&of_a("max_global_series_per_user: 100"), ""), &args);
    let [mut a, mut b] = ["a", "b"].map(|tenant| node.client().of_tenant(tenant));
    push(&mut a, "known", 0..100).expect(200);

    wait_until("all cores have flushed twice", || {
        push(&mut b, "m", 0..20_000).expect(200);
        node.metric("m3ring_flushes_total") >= 9.0
    });
    node.terminate();
    node.restart(&ARGS);

    let [mut a, mut b] = ["a", "b"].map(|tenant| node.client().of_tenant(tenant));
    wait_until("the files are measured", || row(&mut a)["storedBytes"] != 0);
    assert!(row(&mut b)["storedBytes"].as_u64() > row(&mut a)["storedBytes"].as_u64());
    push(&mut a, "new", 0..1).expect(400);
    push(&mut a, "known", 0..100).expect(200);
}

#[test]
fn stored_bytes_are_measured_beside_a_corrupt_block() {
    let args = [&ARGS[..], &["--commitlog.flushBytes", "64KiB"]].concat();
    let mut node = Node::start_in(&prepare(&of_a("max_global_series_per_user: 100"), ""), &args);
    let mut b = node.client().of_tenant("b");
    b.write("old", &[(now_ms() - 3 * DAY_MS, 1.0)]).expect(200);
    wait_until("all cores have flushed twice", || {
        push(&mut b, "m", 0..20_000).expect(200);
        node.metric("m3ring_flushes_total") >= 9.0
    });

    node.terminate();
    corrupt_oldest_file(&node);
    node.restart(&ARGS);

    let mut b = node.client().of_tenant("b");
    wait_until("the intact files are measured", || row(&mut b)["storedBytes"] != 0);
    assert_eq!(node.metric("m3ring_block_damage_total"), 1.0);
}
