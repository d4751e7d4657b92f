//! The pods that the nodes and Prometheus scrape. One listener serves them all.

use super::Cluster;
use crate::soak::listener::Response;
use crate::soak::{now_s, replace_file};
use serde_json::{Value, json};
use std::path::Path;

/// The number of pods. A rule in `perf/soak` expects this number.
const PODS: u64 = 20;
const POD_SERIES: u64 = 90;
const REPLACE_EVERY_S: u64 = 3;

/// The metrics page of a pod: counters whose values are proportional to the Unix time.
pub(super) fn exposition() -> Response {
    let now_s = now_s() as u64;
    let line = |number: u64| {
        let code = [200, 404, 500][number as usize % 3];
        let labels = format!("code=\"{code}\",route=\"{}\"", number / 3);
        format!("http_requests_total{{{labels}}} {}\n", now_s * (number + 1))
    };

    let headers = "Content-Type: text/plain; version=0.0.4\r\n".to_owned();
    Response { headers, ..Response::new(200, String::from_iter((0..POD_SERIES).map(line))) }
}

/// Replaces the oldest pod at short intervals, until the end of the run.
pub(super) fn replace_pods(cluster: &Cluster) {
    cluster.repeat(0.0, REPLACE_EVERY_S as f64, |_| {
        cluster.note("no file of targets", write_pods(cluster.dir, &cluster.options.listen));
    });
}

/// Writes the pods that exist now into the file of `file_sd_configs`.
pub(super) fn write_pods(dir: &Path, address: &str) -> Result<(), String> {
    let pod = |number: u64| {
        let labels = json!({
            "__metrics_path__": format!("/pods/{number}"),
            "instance": format!("pod-{number}"),
            "service": format!("service-{}", number % 4),
            "team": super::TENANTS[number as usize % 2],
        });
        json!({ "targets": [address], "labels": labels })
    };

    let oldest = now_s() as u64 / REPLACE_EVERY_S;
    let pods = Value::from_iter((oldest..oldest + PODS).map(pod));
    replace_file(&dir.join("pods.json"), &pods.to_string())
}
