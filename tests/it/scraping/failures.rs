//! A bad target fails its own scrape, with the reason.

use super::{Exporter, config, result, start, targets, wait_for};
use crate::harness::{now_ms, wait_until};
use serde_json::json;
use std::io::{Read, Write};

#[test]
fn slow_endless_and_malformed_targets_fail_alone() {
    let exporter = Exporter::start(|request| match request.path.as_str() {
        "/silent" => drop(request.stream.read(&mut [0])),
        "/endless" => {
            let _ = request.stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
            while request.stream.write_all("a 1\n".repeat(1000).as_bytes()).is_ok() {}
        }
        "/malformed" => request.send_text("a 1\nb one\n"),
        "/html" => request.send("200 OK\r\nContent-Type: text/html", "a 1\n"),
        "/busy" => request.send("503 Busy", "a 1\n"),
        "/loop" => request.send("302 Found\r\nLocation: /loop", ""),
        _ => request.send_text("a 1\nb{long_label_name=\"c\"} 2\n"),
    });
    let cases = [
        ("silent", json!({}), "context deadline exceeded"),
        ("endless", json!({ "body_size_limit": "100KB" }), "body_size_limit is 102400 bytes"),
        ("malformed", json!({}), "line 2: expected a number"),
        ("html", json!({}), "fallback_scrape_protocol"),
        ("busy", json!({}), "HTTP status 503"),
        ("loop", json!({}), "10 redirects"),
        ("samples", json!({ "sample_limit": 1 }), "2 samples, and sample_limit is 1"),
        ("labels", json!({ "label_limit": 3 }), "label_limit exceeded (metric: b"),
        ("names", json!({ "label_name_length_limit": 9 }), "found: 15, limit: 9"),
        ("secret", json!({ "bearer_token_file": "missing" }), "cannot read missing"),
    ];

    let mut jobs =
        Vec::from_iter(cases.iter().map(|(name, keys, _)| exporter.job(name, keys.clone())));
    jobs.push(exporter.job("good", json!({})));
    let mut config = config(&jobs);
    config["scrape"] = json!({ "concurrency": 1 });
    let node = start(&config);
    let client = &mut node.client();

    wait_for(client, "count_over_time(a{job='good'}[1h]) > 2");
    for (name, _, reason) in cases {
        wait_for(client, &format!("up{{job='{name}'}} == 0"));
        wait_until(reason, || {
            targets(client, &format!("scrapePool={name}"))[0]["lastError"]
                .to_string()
                .contains(reason)
        });
    }
    assert_eq!(result(client, "a[1h]", now_ms()).len(), 1, "a failed scrape stores no sample");
}

#[test]
#[ignore = "system"]
fn a_large_target_keeps_its_values_while_its_series_shift() {
    let exporter = Exporter::start(|request| {
        let first = 100 * request.number.min(2);
        request.send_text(&String::from_iter(
            (first..first + 20_000).map(|n| format!("m{{n=\"{n}\"}} {n}\n")),
        ));
    });
    let node = start(&config(&[
        exporter.job("j", json!({ "scrape_interval": "2s", "scrape_timeout": "2s" }))
    ]));

    wait_for(&mut node.client(), "count_over_time(m{n='20199'}[1h]) > 1");
    wait_for(&mut node.client(), &format!("sum(m) == {}", (200..20_200).sum::<u64>()));
    assert_eq!(node.client().number("stddev_over_time(m{n='9000'}[1h])", now_ms()), 0.0);
}
