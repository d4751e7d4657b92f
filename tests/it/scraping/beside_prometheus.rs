//! A real Prometheus and a node with the same file see the same after each page.

use super::{Exporter, config, data, result, start, wait_for};
use crate::harness::{Client, now_ms, peer};
use crate::prometheus::{Prometheus, free_addr};
use serde_json::json;
use std::collections::BTreeSet;

const PAGES: [Option<&str>; 5] = [
    Some(
        "# HELP a One.\n# TYPE a gauge\na{job=\"x\",exported_job=\"y\"} 1\nb{instance=\"\"} NaN\n",
    ),
    Some("b{instance=\"\"} 2\nc{k=\"\\\"\\n\"} 3\n"),
    None,
    Some("c{k=\"\\\"\\n\"} 4\n"),
    Some(""),
];

/// The series of a job with their values, at each of its first scrapes.
fn history(client: &mut Client, job: &str) -> Vec<BTreeSet<String>> {
    let up = format!("up{{job='{job}'}}[1h]");
    wait_for(client, &format!("count_over_time({up}) > {}", PAGES.len()));
    let scrapes = result(client, &up, now_ms())[0]["values"].take();

    let all = format!("{{of='{job}', __name__!='scrape_duration_seconds'}}");
    let seen = |at: usize| {
        let series = result(client, &all, (scrapes[at][0].as_f64().unwrap() * 1e3).round() as i64);
        series.iter().map(|one| format!("{} {}", one["metric"], one["value"][1])).collect()
    };
    (0..PAGES.len()).map(seen).collect()
}

#[test]
#[ignore = "system"]
fn series_stale_markers_and_metadata_are_those_of_prometheus() {
    let Some(program) = peer("prometheus") else { return };
    let exporter =
        Exporter::start(|request| match PAGES.get(request.number).unwrap_or(&PAGES[0]) {
            Some(page) => request.send_text(page),
            None => request.send("500 Broken", ""),
        });
    let jobs = [("plain", false), ("honoring", true)];
    let mut config = config(&jobs.map(|(name, honors)| {
        let rules = json!([{ "target_label": "of", "replacement": name }]);
        exporter.job(name, json!({ "honor_labels": honors, "relabel_configs": rules }))
    }));
    config["global"]["scrape_interval"] = "4s".into();

    let node = start(&config);
    let mut prometheus = Prometheus::run(&program, free_addr(), &config.to_string());
    for (job, _) in jobs {
        assert_eq!(history(&mut node.client(), job), history(&mut prometheus.client, job));
    }
    let path = "/api/v1/metadata?metric=a";
    assert_eq!(data(&mut node.client(), path), data(&mut prometheus.client, path));
}
