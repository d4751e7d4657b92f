//! `/federate` as a real Prometheus scrapes it, native histograms included.

use crate::harness::{Client, Node, encode_form, now_ms, peer, wait_until, write_body};
use crate::prometheus::{Prometheus, free_addr};
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::histogram::SCHEMA_CUSTOM;
use m3_metric::{Histogram, STALE_NAN_BITS};
use serde_json::Value as Json;

/// The `Accept` value that requests native histograms.
pub const PROTOBUF: &str = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;\
                        encoding=delimited";

/// Sends histograms of each kind, one that has ended, and a float of the same name as one.
fn write(client: &mut Client) {
    let now = now_ms();
    let whole = Histogram {
        schema: 3,
        zero_threshold: 1e-128,
        zero_count: 2.0,
        count: 12.0,
        sum: 8.5,
        positive: vec![(-3, 1.0), (-2, 4.0), (5, 2.0)],
        negative: vec![(2, 3.0)],
        ..Histogram::default()
    };

    // Old versions know a native histogram of floats by its zero bucket.
    let float = Histogram {
        zero_threshold: 0.25,
        zero_count: 0.5,
        count: 2.0,
        sum: 3.0,
        positive: vec![(1, 1.5)],
        ..Histogram::default()
    };

    let custom = Histogram {
        schema: SCHEMA_CUSTOM,
        count: 6.0,
        sum: 4.0,
        positive: vec![(0, 1.0), (2, 5.0)],
        bounds: vec![0.5, 2.0],
        ..Histogram::default()
    };

    let ended = Histogram { sum: f64::from_bits(STALE_NAN_BITS), ..Histogram::default() };
    let mut writer = WriteRequestWriter::default();
    for (name, histogram) in
        [("whole", &whole), ("float", &float), ("custom", &custom), ("ended", &whole)]
    {
        let labels = [("__name__", name), ("instance", "i"), ("job", "j")];
        writer.push_histograms(&labels, &[(now - 2000, histogram.clone())]);
    }

    client.remote_write(&writer.body()).expect(200);
    let mut writer = WriteRequestWriter::default();
    let labels = [("__name__", "ended"), ("instance", "i"), ("job", "j")];
    writer.push_histograms(&labels, &[(now - 1000, ended)]);
    client.remote_write(&writer.body()).expect(200);

    let labels = [("__name__", "whole"), ("instance", "i"), ("job", "other")];
    client.remote_write(&write_body(&[(&labels, &[(now - 2000, 7.0)])])).expect(200);
}

fn result(client: &mut Client, query: &str) -> Json {
    client.instant(query, now_ms())["data"]["result"].clone()
}

#[test]
fn a_real_prometheus_gets_the_histograms() {
    let Some(program) = peer("prometheus") else { return };
    let node = Node::start(&["--cores", "0,1"]);
    let mut ours = node.client();
    write(&mut ours);

    let config = format!(
        "global: {{scrape_interval: 1s}}\nscrape_configs:\n  - job_name: federate\n    \
         honor_labels: true\n    metrics_path: /federate\n    \
         params: {{'match[]': ['{{job=~\".+\"}}']}}\n    static_configs:\n      \
         - targets: ['{}']\n",
        node.api
    );

    let options = ["--enable-feature=native-histograms"];
    let mut prometheus = Prometheus::run_with(&program, free_addr(), &config, &options);
    let theirs = &mut prometheus.client;
    wait_until("the node is scraped", || {
        let found = result(theirs, "whole{job=\"other\"}");
        found[0]["value"][1] == "7"
    });

    for name in ["whole{job=\"j\"}", "float"] {
        let theirs = result(theirs, name);
        let ours = result(&mut ours, name);
        assert_eq!(theirs[0]["metric"], ours[0]["metric"], "{name}");
        assert!(ours[0]["histogram"][1]["count"].is_string(), "{ours}");
        assert_eq!(theirs[0]["histogram"][1], ours[0]["histogram"][1], "{name}");
    }

    // The format has no custom bounds, so they arrive as classic buckets.
    let buckets = result(theirs, "sort(custom_bucket)");
    let buckets = buckets.as_array().unwrap().iter();
    let buckets: Vec<_> = buckets.map(|b| (&b["metric"]["le"], &b["value"][1])).collect();
    assert_eq!(buckets.len(), 3, "{buckets:?}");
    assert_eq!((buckets[0].1, buckets[1].1, buckets[2].1), (&"1".into(), &"1".into(), &"6".into()));
    assert_eq!(result(theirs, "ended"), Json::Array(Vec::new()));
}

#[test]
fn only_protobuf_has_histograms() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    write(&mut client);

    let path = format!("/federate?{}", encode_form(&[("match[]", "{job=~\".+\"}")]));
    let mut scrape =
        |accept: &str| client.send("GET", &path, &[("Accept", accept)], b"").expect(200);
    for accept in ["text/plain", "application/openmetrics-text;version=1.0.0,*/*;q=0.1"] {
        let text = scrape(accept).text();
        let samples: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(samples.len(), 1, "{text}");
        assert!(samples[0].starts_with("whole{instance=\"i\",job=\"other\"} 7 "), "{text}");
    }

    let response = scrape(&format!("{PROTOBUF},text/plain;q=0.5"));
    let kind = response.header("content-type").unwrap();
    assert_eq!(kind.replace("; ", ";"), PROTOBUF);
    assert!(response.text().contains("custom") && !response.text().contains("ended"));
}
