//! Targets that take only some samples: forwarding goes on, and counts what has arrived.

use super::forwarding::{number, site_with, wait_for_all, write_one};
use super::target::decode;
use super::{Site, Target, target, with_targets};
use crate::backup::mock::{Reply, serve};
use crate::harness::{Node, TempDir, now_ms, numbered_body, wait_until, write_body};
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::Histogram;
use serde_json::{Value as Json, json};
use std::sync::{Arc, Mutex};

/// The samples of a site's first target that are delivered, rejected and unconfirmed.
fn counts(site: &Site) -> [f64; 3] {
    wait_for_all(site, 0);
    ["samples", "rejectedSamples", "unconfirmedSamples"].map(|key| number(site, 0, key))
}

#[test]
fn a_target_at_its_series_limit_still_gets_its_known_series() {
    let center = Site::started(&json!({ "limits": { "seriesPerNamespaceMax": 20 } }));
    let (edge, _) = site_with(&[target("center", center.addr, &json!({}))]);
    let write = |name, count| {
        edge.client().remote_write(&numbered_body(name, count, &[(now_ms(), 1.0)])).expect(200);
    };
    write("known", 20);
    wait_for_all(&edge, 0);

    write("burst", 300);
    write("known", 20);
    assert_eq!(counts(&edge), [40.0, 300.0, 0.0]);
    assert_eq!(center.count("known"), 40.0);
    assert!(number(&edge, 0, "requests") < 20.0, "no request is sent again in halves");
}

#[test]
fn a_target_without_native_histograms_gets_the_floats() {
    let url = serve(|request| {
        if decode(&request.body).iter().all(|series| series.histograms.is_empty()) {
            return Reply::Whole(204, Vec::new());
        }
        Reply::Whole(500, "native histograms are disabled".into())
    });
    let (site, _) = site_with(&[json!({ "url": url })]);
    let mut body = WriteRequestWriter::default();
    body.push(&[("__name__", "m")], &[(now_ms(), 1.0)]);
    body.push_histograms(&[("__name__", "m"), ("a", "b")], &[(now_ms(), Histogram::default())]);
    site.client().remote_write(&body.body()).expect(200);
    assert_eq!(counts(&site), [1.0, 1.0, 0.0]);
}

#[test]
fn a_request_is_not_split_for_a_target_that_stores_its_valid_samples() {
    for (text, has_key) in [("too long (err-mimir-label-value-too-long)", false), ("no", true)] {
        let url = serve(move |request| {
            let is_probe = decode(&request.body).iter().all(|series| series.points.is_empty());
            Reply::Whole(if is_probe { 200 } else { 400 }, text.into())
        });
        let mut site = Site::new();
        site.start(&with_targets(&[json!({ "url": url, "partialWrites": has_key })]));

        let body = numbered_body("m", 500, &[(now_ms() - 60_000, 1.0)]);
        site.client().remote_write(&body).expect(200);
        assert_eq!(counts(&site), [0.0, 1.0, 499.0]);
        assert_eq!(number(&site, 0, "requests"), 1.0);
    }
}

#[test]
fn series_without_a_name_are_confirmed_only_by_m3ring() {
    let other = Target::start();
    let center = Site::started(&json!({}));
    for (addr, wanted) in [(center.addr, [2.0, 0.0, 0.0]), (other.addr, [1.0, 0.0, 1.0])] {
        let (site, _) = site_with(&[target("t", addr, &json!({}))]);
        let path = write_body(&[(&[("__g0__", "load")], &[(now_ms(), 1.0)])]);
        site.client().remote_write(&path).expect(200);
        write_one(&site, "m", now_ms());
        assert_eq!(counts(&site), wanted);
        if addr == other.addr {
            site.wait_for_problem("series without a metric name");
        }
    }
}

#[test]
fn requests_go_through_the_proxy_that_the_environment_names() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&seen);
    let proxy = serve(move |request| {
        let login = request.headers.get("proxy-authorization").cloned().unwrap_or_default();
        noted.lock().unwrap().push(format!("{} {} {login}", request.method, request.path));
        Reply::Whole(if request.method == "CONNECT" { 403 } else { 204 }, Vec::new())
    });
    let proxy = proxy.replace("://", "://me:pw@");
    let urls = ["http://a.invalid/write", "https://b.invalid/write"];
    let targets: [Json; 2] = urls.map(|url| json!({ "url": url }));
    let dir = Arc::new(TempDir::new("proxy"));
    std::fs::write(dir.path().join("site.yml"), with_targets(&targets).to_string()).unwrap();
    let variables = ["http_proxy", "https_proxy"].map(|name| format!("{name}={proxy}"));
    let through = ["env", "no_proxy=", &variables[0], &variables[1]];
    let node = Node::try_start_through(&through, &dir, &["--cores", "0", "-f", "site.yml"]);
    let node = node.unwrap_or_else(|failed| panic!("{}", failed.stderr));

    node.client().write("m", &[(now_ms(), 1.0)]).expect(200);
    for request in ["POST http://a.invalid/write", "CONNECT b.invalid:443"] {
        let line = format!("{request} Basic bWU6cHc=");
        wait_until(request, || seen.lock().unwrap().contains(&line));
    }
    node.wait_for_log("responded to CONNECT with status 403");
}
