//! What a remote's series keep on their way, and mistakes in the settings of remotes.

use super::forwarding::wait_for_all;
use super::{Site, merged, remote, target, with_remotes, with_targets};
use crate::harness::{
    DAY_MS, HOUR_MS, NAMESPACE, REMOTE_WRITE, assert_contains, now_ms, peer, write_body,
};
use crate::prometheus::{Prometheus, free_addr};
use serde_json::{Value as Json, json};

fn write_up(site: &Site, labels: &[(&str, &str)]) {
    let labels = [&[("__name__", "up")], labels].concat();
    site.client().remote_write(&write_body(&[(&labels, &[(now_ms(), 1.0)])])).expect(200);
}

#[test]
fn start_timestamps_survive_forwarding_and_remote_read() {
    let starts =
        json!({ "coordinator": { "query": { "prometheus": { "startTimestamps": true } } } });
    let copy = Site::started(&starts);
    let origin =
        Site::started(&merged(with_targets(&[target("copy", copy.addr, &json!({}))]), &starts));
    let view =
        Site::started(&merged(with_remotes(&[remote("origin", origin.addr, &json!({}))]), &starts));

    let end_ms = now_ms();
    let ns = |ago: i64| ((end_ms - 10_000 * ago) * 1_000_000).to_string();
    let point =
        |ago| json!({ "startTimeUnixNano": ns(ago + 1), "timeUnixNano": ns(ago), "asDouble": 5 });
    let points: Vec<Json> = (0..30).rev().map(point).collect();
    let sum = json!({ "aggregationTemporality": 1, "isMonotonic": true, "dataPoints": points });
    let metrics = json!([{ "metrics": [{ "name": "orders", "sum": sum }] }]);
    let body = json!({ "resourceMetrics": [{ "scopeMetrics": metrics }] }).to_string();
    origin.client().post_json("/api/v1/otlp/v1/metrics", &body).expect(200);
    wait_for_all(&origin, 0);

    let query = r#"round(sum(increase({__name__=~"orders.*"}[2m])))"#;
    for site in [&origin, &copy, &view] {
        assert_eq!(site.client().value(query, end_ms), "60");
    }
}

#[test]
fn a_downsampled_sample_of_a_remote_counts_for_its_resolution() {
    let eu = Site::started(&json!({}));
    let retention =
        |period| json!({ "retentionPeriodDuration": period, "blockSizeDuration": "24h" });
    let hourly = json!({ "aggregations": [{ "aggregated": true, "attributes": { "resolutionDuration": "1h" } }] });
    for namespace in [
        json!({ "name": "default", "options": { "retentionOptions": retention("48h") } }),
        json!({ "name": "hourly", "options": {
            "retentionOptions": retention("720h"), "coldWritesEnabled": true, "aggregationOptions": hourly } }),
    ] {
        eu.client().post_json(NAMESPACE, &namespace.to_string()).expect(200);
        let ready = json!({ "name": namespace["name"], "force": true }).to_string();
        eu.client().post_json(&format!("{NAMESPACE}/ready"), &ready).expect(200);
    }
    let hour_ms = now_ms() / HOUR_MS * HOUR_MS - 5 * DAY_MS;
    let body = write_body(&[(&[("__name__", "watts")], &[(hour_ms, 10.0)])]);
    let policy = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1h:720h")];
    let headers = [&REMOTE_WRITE[..], &policy].concat();
    eu.client().send("POST", "/api/v1/write", &headers, &body).expect(200);

    let us = Site::started(&with_remotes(&[remote("eu", eu.addr, &json!({}))]));
    for site in [&eu, &us] {
        assert_eq!(site.client().value("sum(watts)", hour_ms + HOUR_MS / 2), "10");
    }
}

#[test]
fn a_remote_that_is_not_what_its_settings_say_is_a_problem() {
    let eu = Site::started(&json!({}));
    write_up(&eu, &[("dc", "eu-1")]);
    let mut us = Site::started(&json!({}));
    write_up(&us, &[("dc", "ap")]);
    let owning = |label: &str, values: &[&str]| json!({ "owns": { label: values } });
    for (entry, words) in [
        (remote("eu", eu.addr, &owning("dc", &["eu"])), "queries leave out since no remote owns"),
        (remote("eu", eu.addr, &owning("site", &["eu"])), "has the label site"),
        (remote("eu", eu.addr, &owning("dc", &["eu-1", "ap"])), "since the remote eu owns them"),
        (remote("eu", us.addr, &json!({})), "is this site itself"),
    ] {
        us.start(&with_remotes(&[entry]));
        us.wait_for_problem(words);
    }

    write_up(&eu, &[]);
    us.start(&with_remotes(&[remote("eu", eu.addr, &owning("dc", &["eu-1"]))]));
    us.wait_for_problem("has series without the label dc, such as of up");
}

#[test]
fn a_remote_that_reads_only_its_own_remotes_says_so() {
    let leaf = Site::started(&json!({}));
    let only_remotes = json!({ "coordinator": { "filter": { "read": "remote_only" } } });
    let region = Site::started(&merged(
        with_remotes(&[remote("leaf", leaf.addr, &json!({}))]),
        &only_remotes,
    ));
    for more in [json!({}), json!({ "owns": { "dc": ["eu"] } })] {
        let top = Site::started(&with_remotes(&[remote("region", region.addr, &more)]));
        let warnings = top.client().instant("up", now_ms())["warnings"].to_string();
        assert_contains(&warnings, &["list its remotes in place of it"]);
    }
}

/// The Prometheus is a replica of a pair, and reads from the site that reads from it.
#[test]
fn the_external_labels_of_a_prometheus_count_as_stored_ones() {
    let Some(program) = peer("prometheus") else { return };
    let mut site = Site::new();
    let addr = free_addr();
    let config = json!({
        "global": { "external_labels": { "dc": "eu", "cluster": "c", "__replica__": "p0" } },
        "remote_read": [{ "url": format!("http://{}/api/v1/read", site.addr), "read_recent": true }],
    });
    let flags = ["--web.enable-remote-write-receiver"];
    let mut prometheus = Prometheus::run_with(&program, addr, &config.to_string(), &flags);
    let at_ms = now_ms();
    let stored = write_body(&[
        (&[("__name__", "m"), ("job", "plain")], &[(at_ms, 1.0)]),
        (&[("__name__", "m"), ("dc", "eu"), ("job", "own")], &[(at_ms, 10.0)]),
    ]);
    prometheus.client.send("POST", "/api/v1/write", &REMOTE_WRITE, &stored).expect(204);

    for more in [json!({ "owns": { "dc": ["eu", "ap"] } }), json!({})] {
        let pairs = json!({ "ha": { "enabled": true } });
        site.start(&merged(with_remotes(&[remote("history", addr, &more)]), &pairs));
        let labels = [
            ("__name__", "m"),
            ("__replica__", "p0"),
            ("cluster", "c"),
            ("dc", "eu"),
            ("job", "plain"),
        ];
        let mut client = site.client();
        client.remote_write(&write_body(&[(&labels, &[(at_ms, 1.0)])])).expect(200);

        for matcher in ["", r#"dc="eu""#, r#"dc=~"eu|us""#, r#"dc!="""#] {
            assert_eq!(client.value(&format!("sum(m{{{matcher}}})"), at_ms), "11", "{matcher}");
        }
        assert_eq!(client.value(r#"count(m{dc!="eu"}) or vector(0)"#, at_ms), "0");
        assert_eq!(site.status()["remotes"][0]["requests"].as_u64().map(|n| n <= 6), Some(true));
        let jobs = client.get("/api/v1/label/job/values?match[]=%7Bdc%3D~%22e.%22%7D").json();
        assert_eq!(jobs["data"], json!(["own", "plain"]));
    }

    write_up(&site, &[("__replica__", "p0"), ("cluster", "c"), ("dc", "eu")]);
    assert_eq!(prometheus.client.value("up", now_ms()), "1", "it reads its own history");
}
