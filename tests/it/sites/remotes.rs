//! What a remote's series keep on their way, and mistakes in the settings of remotes.

use super::forwarding::wait_for_all;
use super::{Site, merged, remote, target, with_remotes, with_targets};
use crate::harness::{
    DAY_MS, HOUR_MS, NAMESPACE, REMOTE_WRITE, assert_contains, now_ms, peer, write_body,
};
use crate::prometheus::{Prometheus, free_addr};
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::{Histogram, ResetHint};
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
fn old_series_that_owns_hides_are_a_problem() {
    let eu = Site::started(&json!({}));
    write_up(&eu, &[("dc", "eu")]);
    let old = [(now_ms() - DAY_MS, 1.0)];
    let body = write_body(&[(&[("__name__", "up"), ("dc", "europe")], &old)]);
    eu.client().remote_write(&body).expect(200);

    let owns = json!({ "owns": { "dc": ["eu"] } });
    let us = Site::started(&with_remotes(&[remote("eu", eu.addr, &owns)]));
    us.wait_for_problem("europe");
}

#[test]
fn reset_hints_survive_forwarding_and_remote_read() {
    let copy = Site::started(&json!({}));
    let origin = Site::started(&with_targets(&[target("copy", copy.addr, &json!({}))]));
    let view = Site::started(&with_remotes(&[remote("origin", origin.addr, &json!({}))]));

    // The counts rise, so only the hint shows the reset.
    let end_ms = now_ms();
    let hints = [ResetHint::Unknown, ResetHint::Reset, ResetHint::Unknown];
    let sample = |(step, reset_hint): (i32, ResetHint)| {
        let count = f64::from(step) * 10.0;
        let positive = vec![(1, count)];
        let histogram = Histogram { count, sum: count, positive, reset_hint, ..Default::default() };
        (end_ms - 10_000 * i64::from(3 - step), histogram)
    };
    let mut body = WriteRequestWriter::default();
    body.push_histograms(&[("__name__", "m")], &Vec::from_iter((1..).zip(hints).map(sample)));
    origin.client().remote_write(&body.body()).expect(200);
    wait_for_all(&origin, 0);

    for site in [&origin, &copy, &view] {
        assert_eq!(site.client().value("resets(m[1m])", end_ms), "1");
    }
}

#[test]
fn of_different_counters_with_equal_labels_one_counts_with_a_warning() {
    let eu = Site::started(&json!({}));
    let us = Site::started(&with_remotes(&[remote("eu", eu.addr, &json!({}))]));
    let end_ms = now_ms();
    let write = |site: &Site, name, offset_ms: i64, first: f64, per_scrape: f64| {
        let sample = |scrape: i32| {
            let time_ms = end_ms - offset_ms - 10_000 * i64::from(30 - scrape);
            (time_ms, first + per_scrape * f64::from(scrape))
        };
        let samples = Vec::from_iter((0..=30).map(sample));
        site.client().remote_write(&write_body(&[(&[("__name__", name)], &samples)])).expect(200);
    };
    write(&us, "different_total", 0, 1000.0, 10.0);
    write(&eu, "different_total", 3000, 900_000.0, 50.0);
    write(&us, "same_total", 0, 1000.0, 10.0);
    write(&eu, "same_total", 3000, 997.0, 10.0);

    for (name, is_warned) in [("different_total", true), ("same_total", false)] {
        let query = format!("round(rate({name}[2m]), 0.01)");
        let response = us.client().instant(&query, end_ms);
        assert_eq!(response["data"]["result"][0]["value"][1], "1", "{response}");
        let warnings = response["warnings"].to_string();
        assert_eq!(warnings.contains("different counters with equal labels"), is_warned, "{name}");
    }
}

#[test]
fn a_short_range_counts_two_scrapes_once_and_a_moved_scrape_whole() {
    let eu = Site::started(&json!({}));
    let us = Site::started(&with_remotes(&[remote("eu", eu.addr, &json!({}))]));
    let end_ms = now_ms();
    let write = |site: &Site, name, seconds_ago: Vec<i64>, value: f64| {
        let samples = Vec::from_iter(seconds_ago.iter().rev().map(|s| (end_ms - 1000 * s, value)));
        site.client().remote_write(&write_body(&[(&[("__name__", name)], &samples)])).expect(200);
    };
    write(&us, "twice", (50..600).step_by(60).collect(), 100.0);
    write(&eu, "twice", (20..600).step_by(60).collect(), 7.0);
    write(&us, "moved", (50..600).step_by(30).collect(), 100.0);
    write(&eu, "moved", vec![20], 7.0);

    let result = |query: &str| us.client().instant(query, end_ms)["data"]["result"].take();
    assert_eq!(result("sum_over_time(twice[1m])")[0]["value"][1], "100");
    assert_eq!(result("sum_over_time(moved[1m])")[0]["value"][1], "107");
    assert_eq!(result("twice[1m]")[0]["values"].as_array().unwrap().len(), 1);
    assert_eq!(result("twice[30s]"), json!([]), "as at the local site alone");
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
        assert_contains(&jobs["warnings"].to_string(), &["cannot search its own remote_read"]);
    }

    write_up(&site, &[("__replica__", "p0"), ("cluster", "c"), ("dc", "eu")]);
    assert_eq!(prometheus.client.value("up", now_ms()), "1", "it reads its own history");
}
