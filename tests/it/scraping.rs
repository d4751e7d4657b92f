//! Scraping in real nodes, and what its tests share.
//!
//! A target's responses depend on the number of requests that it has had and not on the time, so a
//! slow machine changes no result.

mod alertmanagers;
mod beside_prometheus;
mod cluster;
mod command_line;
mod discovery;
mod downtime;
mod failures;
mod kubernetes;
mod operator;
mod other_features;
mod relabeling;
mod requests;
mod tls;

use crate::harness::{Client, Node, PATIENCE, TempDir, escape, gzip, now_ms, until, wait_until};
use serde_json::{Value as Json, json};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

const ARGS: [&str; 4] = ["--io.workers", "2", "--config.file", "prometheus.yml"];

/// A server for any number of targets.
struct Exporter {
    addr: SocketAddr,
    /// The request line and headers of each request so far.
    requests: Arc<Mutex<Vec<String>>>,
}

struct Request {
    path: String,
    head: String,
    body: String,
    /// How many earlier requests had the same request line and headers.
    number: usize,
    stream: TcpStream,
}

impl Request {
    fn send(&mut self, status_and_headers: &str, body: &str) {
        let head = format!(
            "HTTP/1.1 {status_and_headers}\r\nConnection: close\r\nContent-Length: {}",
            body.len()
        );
        // Ignores a write error, since the scraping node may have closed the connection.
        let _ = self.stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes());
    }

    fn send_text(&mut self, body: &str) {
        self.send("200 OK\r\nContent-Type: text/plain", body);
    }
}

impl Exporter {
    fn start(serve: impl Fn(&mut Request) + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let exporter = Self { addr: listener.local_addr().unwrap(), requests: Arc::default() };
        let requests = Arc::clone(&exporter.requests);

        let handle = move |stream: TcpStream| {
            let mut reader = BufReader::new(&stream);
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
            let length =
                head.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
            let body =
                std::io::read_to_string(reader.take(length.unwrap_or(0))).unwrap_or_default();

            let mut all = requests.lock().unwrap();
            let number = all.iter().filter(|other| **other == head).count();
            all.push(head.clone());
            drop(all);

            let path = head.split([' ', '?']).nth(1).unwrap_or_default().to_owned();
            serve(&mut Request { path, head, body, number, stream });
        };
        std::thread::spawn(move || {
            std::thread::scope(|scope| {
                listener
                    .incoming()
                    .flatten()
                    .for_each(|stream| drop(scope.spawn(|| handle(stream))));
            });
        });
        exporter
    }

    /// A scrape job of this server, with the metrics path `/{name}` and the further settings in
    /// `more`.
    fn job(&self, name: &str, mut more: Json) -> Json {
        more["job_name"] = name.into();
        more["metrics_path"] = format!("/{name}").into();
        more["static_configs"] = json!([{ "targets": [self.addr.to_string()] }]);
        more
    }

    fn has_seen(&self, text: &str) -> bool {
        self.requests.lock().unwrap().iter().any(|head| head.contains(text))
    }
}

fn config(jobs: &[Json]) -> Json {
    json!({ "global": { "scrape_interval": "1s" }, "scrape_configs": jobs })
}

/// Replaces the file `name` in `dir` atomically.
fn write(dir: &TempDir, name: &str, text: &str) {
    let unfinished = dir.path().join("unfinished");
    fs::write(&unfinished, text).unwrap();
    fs::rename(unfinished, dir.path().join(name)).unwrap();
}

fn start(config: &Json) -> Node {
    let dir = Arc::new(TempDir::new("scraping"));
    write(&dir, "prometheus.yml", &config.to_string());
    Node::start_in(&dir, &ARGS)
}

#[track_caller]
fn data(client: &mut Client, path: &str) -> Json {
    client.get(path).expect(200).json()["data"].take()
}

#[track_caller]
fn result(client: &mut Client, query: &str, ms: i64) -> Vec<Json> {
    let path = format!("/api/v1/query?query={}&time={}", escape(query), ms as f64 / 1e3);
    data(client, &path)["result"].as_array().unwrap().clone()
}

#[track_caller]
fn wait_for(client: &mut Client, query: &str) {
    wait_until(query, || !result(client, query, now_ms()).is_empty());
}

fn targets(client: &mut Client, params: &str) -> Vec<Json> {
    data(client, &format!("/api/v1/targets?{params}"))["activeTargets"].as_array().unwrap().clone()
}

/// The problems that the node reports in its status, each as JSON text.
fn problems(client: &mut Client) -> Vec<String> {
    let all = data(client, "/api/v1/status/node")["problems"].take();
    all.as_array().unwrap().iter().map(Json::to_string).collect()
}

#[track_caller]
fn wait_for_problem(client: &mut Client, words: &str) {
    wait_until(words, || problems(client).iter().any(|text| text.contains(words)));
}

#[test]
fn a_scrape_stores_samples_metadata_exemplars_and_stale_markers() {
    let exporter = Exporter::start(|request| {
        let early = if request.number < 3 { "early 1\n" } else { "" };
        let page =
            "# TYPE a counter\n# HELP a Orders.\na_total{job=\"own\"} 7 # {id=\"x\"} 1\nb 1\n";
        request.send(
            "200 OK\r\nContent-Type: application/openmetrics-text",
            &format!("{page}{early}# EOF\n"),
        );
    });
    let drop = json!([{ "source_labels": ["__name__"], "regex": "b", "action": "drop" }]);
    let job =
        exporter.job("j", json!({ "metric_relabel_configs": drop, "params": { "m": ["a b"] } }));
    let node = start(&config(&[job]));
    let client = &mut node.client();

    wait_for(client, "a_total{job='j', exported_job='own'} == 7 unless on () (early or b)");
    wait_for(client, "last_over_time(early[1h]) and up == 1 and scrape_samples_scraped == 2");
    assert!(exporter.has_seen("GET /j?m=a+b "));
    assert_eq!(data(client, "/api/v1/metadata")["a"][0]["help"], "Orders.");
    let exemplars = data(client, "/api/v1/query_exemplars?query=a_total");
    assert_eq!(exemplars[0]["exemplars"].as_array().unwrap().len(), 1, "{exemplars}");

    let target = until("it is up", PATIENCE, || {
        targets(client, "").pop().filter(|one| one["health"] == "up")
    });
    assert_eq!(target["labels"], json!({ "job": "j", "instance": exporter.addr.to_string() }));
    assert_eq!(target["discoveredLabels"]["__param_m"], "a b");
    assert_eq!(data(client, "/api/v1/scrape_pools"), json!({ "scrapePools": ["j"] }));
    assert_eq!(data(client, "/api/v1/targets/metadata?metric=a")[0]["type"], "counter");
    assert_eq!(data(client, "/api/v1/targets/metadata?match_target=other"), json!([]));
    assert!(targets(client, "extra_label=team=a").is_empty(), "targets are the operator's");
}

#[test]
fn series_that_end_while_the_node_is_down_get_stale_markers() {
    let page = Arc::new(Mutex::new("kept 1\nended 1\n"));
    let shown = Arc::clone(&page);
    let exporter = Exporter::start(move |request| request.send_text(&shown.lock().unwrap()));
    let mut node = start(&config(&[exporter.job("j", json!({}))]));
    wait_for(&mut node.client(), "ended and up");

    node.terminate();
    *page.lock().unwrap() = "kept 2\n";
    node.restart(&ARGS);
    wait_for(&mut node.client(), "kept == 2 unless ended");
}

#[test]
fn a_removed_target_gets_stale_markers_and_a_removed_job_does_not() {
    let exporter = Exporter::start(|request| request.send_text("a 1\n"));
    // Stale markers are written some scrape intervals after a target is removed. This job has the
    // longer interval, so once its markers appear, any wrong markers for the removed job would have
    // appeared too.
    let mut emptied = exporter.job("emptied", json!({ "scrape_interval": "3s" }));
    let node = start(&config(&[emptied.clone(), exporter.job("removed", json!({}))]));
    let client = &mut node.client();
    wait_for(client, "count(a) == 2");

    emptied["static_configs"] = json!([]);
    write(node.dir(), "prometheus.yml", &config(&[emptied]).to_string());
    client.send("POST", "/-/reload", &[], b"").expect(200);

    wait_for(client, "absent({job='emptied'})");
    assert_eq!(result(client, "a{job='removed'} and up", now_ms()).len(), 1);
}

#[test]
fn credentials_follow_a_redirect_only_to_the_same_host() {
    let exporter = Exporter::start(|request| {
        let port = request.stream.local_addr().unwrap().port();
        match request.path.as_str() {
            "/near" => request.send("302 Found\r\nLocation: page", ""),
            "/far" => {
                request.send(&format!("307 Moved\r\nLocation: http://localhost:{port}/page"), "")
            }
            "/token" => request.send("200 OK", r#"{"access_token": "hush", "expires_in": 3600}"#),
            _ => request.send_text(&format!("secrets {}\n", request.head.matches("hush").count())),
        }
    });
    let login = json!({ "authorization": { "type": "Token", "credentials": "hush" },
        "http_headers": { "X-Key": { "secrets": ["hush"] } } });
    let oauth2 = json!({ "client_id": "i", "client_secret": "s", "token_url": format!("http://{}/token", exporter.addr) });
    let jobs = [
        exporter.job("near", login.clone()),
        exporter.job("far", login),
        exporter.job("oauth", json!({ "oauth2": oauth2 })),
    ];

    let node = start(&config(&jobs));
    for (job, count) in [("near", 2), ("far", 0), ("oauth", 1)] {
        wait_for(&mut node.client(), &format!("secrets{{job='{job}'}} == {count}"));
    }
    assert!(exporter.has_seen("Authorization: Token hush") && exporter.has_seen("Basic aTpz"));
    assert!(!node.client().get("/api/v1/status/config").text().contains("hush"));
}

#[test]
fn a_node_without_jobs_lists_no_pools_and_no_targets() {
    let node = start(&json!({}));
    let client = &mut node.client();

    assert_eq!(data(client, "/api/v1/scrape_pools"), json!({ "scrapePools": [] }));
    assert!(targets(client, "").is_empty());
}

#[test]
fn a_token_may_need_credentials_in_the_body_and_a_page_may_have_gzip_members() {
    let exporter = Exporter::start(|request| match request.path.as_str() {
        "/token" if request.body.contains("client_id=i&client_secret=s") => {
            request.send("200 OK", r#"{"access_token": "t", "expires_in": 0}"#);
        }
        "/token" => request.send("401 Unauthorized", ""),
        _ => {
            let head =
                b"HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\nContent-Encoding: gzip\r\n\r\n";
            let response = [head.to_vec(), gzip(b"a 1\n"), gzip(b""), gzip(b"b 2\n")].concat();
            let _ = request.stream.write_all(&response);
        }
    });
    let url = format!("http://{}/token", exporter.addr);
    let oauth2 = json!({ "client_id": "i", "client_secret": "s", "token_url": url });

    let node = start(&config(&[exporter.job("a", json!({ "oauth2": oauth2 }))]));
    wait_for(&mut node.client(), "a + b == 3");
}

#[test]
fn a_tenant_at_its_limits_still_has_up() {
    let exporter = Exporter::start(|request| request.send_text("a 1\nb 1\nc 1\nd 1\n"));
    let mut file = config(&["series", "rate"].map(|name| exporter.job(name, json!({}))));
    file["tenants"] = json!({ "label": "job", "file": "limits.yml", "header": false });
    let limits = "overrides: {series: {max_global_series_per_user: 2}, \
                  rate: {ingestion_rate: 0.01, ingestion_burst_size: 1}}";
    let dir = Arc::new(TempDir::new("scraping"));
    write(&dir, "prometheus.yml", &file.to_string());
    write(&dir, "limits.yml", limits);

    let node = Node::start_in(&dir, &ARGS);
    wait_for(&mut node.client(), "count(sum_over_time(up[5m]) >= 3) == 2");
    assert!(result(&mut node.client(), "{job='series',__name__=~'.'}", now_ms()).len() <= 2);
}
