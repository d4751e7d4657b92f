//! A job's scrape requests succeed with the same targets as Prometheus' requests do.

use super::{ARGS, Exporter, config, result, start, targets, wait_for, write};
use crate::harness::{Node, PATIENCE, TempDir, now_ms, until};
use serde_json::{Value as Json, json};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixListener;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// Responds to all requests of a connection. `respond` gets a request's head.
pub(super) fn serve(stream: impl Read + Write, respond: impl Fn(&str) -> String) {
    let mut stream = BufReader::new(stream);
    loop {
        let lines = stream.by_ref().lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
        if head.is_empty() {
            return;
        }

        let response = respond(&head);
        let out = stream.get_mut();
        let written = out.write_all(response.as_bytes()).and_then(|()| out.flush());
        if written.is_err() || !response.contains("Content-Length") {
            return;
        }
    }
}

/// Listens on a free local port, and returns its address. Runs `handle` on a new thread for each
/// connection, and passes it the number of earlier connections.
pub(super) fn listen(handle: impl Fn(TcpStream, usize) + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    let handle = Arc::new(handle);
    thread::spawn(move || {
        for (number, stream) in listener.incoming().flatten().enumerate() {
            let handle = Arc::clone(&handle);
            thread::spawn(move || handle(stream, number));
        }
    });
    addr
}

pub(super) fn response(status: &str, body: &str) -> String {
    let headers = format!("Content-Type: text/plain\r\nContent-Length: {}", body.len());
    format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}")
}

pub(super) fn job(name: &str, address: impl ToString, mut more: Json) -> Json {
    more["job_name"] = name.into();
    more["static_configs"] = json!([{ "targets": [address.to_string()] }]);
    more
}

/// Waits until the target of `job` has an error with these words.
#[track_caller]
pub(super) fn wait_for_error(node: &Node, job: &str, words: &str) {
    until(&format!("{job} fails with {words:?}"), PATIENCE, || {
        let found = targets(&mut node.client(), &format!("scrapePool={job}")).pop()?;
        found["lastError"].as_str()?.contains(words).then_some(())
    });
}

#[test]
fn one_connection_serves_errors_and_redirects() {
    let scrapes = Mutex::new(0);
    let connections = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&connections);
    let addr = listen(move |stream, number| {
        *counted.lock().unwrap() = number + 1;
        serve(stream, |head| {
            if !head.starts_with("GET /a%20b/%C3%A9 ") {
                return response("307 Moved\r\nLocation: /a b/é", "");
            }
            let mut scrapes = scrapes.lock().unwrap();
            *scrapes += 1;
            response(if *scrapes == 2 { "500 Error" } else { "200 OK" }, "")
        });
    });

    // The interval is long enough to avoid a scrape timeout, which would close the connection.
    let node = start(&config(&[job("j", addr, json!({ "scrape_interval": "2s" }))]));
    wait_for(&mut node.client(), "changes(up[1h]) == 2");
    assert_eq!(*connections.lock().unwrap(), 1);
}

#[test]
fn a_target_may_be_a_port_or_a_socket() {
    let page = |_: &str| response("200 OK", "a 1\n");
    let addr = listen(move |stream, _| serve(stream, page));
    let dir = Arc::new(TempDir::new("scraping"));
    let listener = UnixListener::bind(dir.path().join("s")).unwrap();
    thread::spawn(move || listener.incoming().flatten().for_each(|stream| serve(stream, page)));

    let socket = json!([{ "target_label": "__unix_socket__", "replacement": "s" }]);
    let jobs = [
        job("port", format!(":{}", addr.port()), json!({})),
        job("socket", "unused.invalid", json!({ "relabel_configs": socket })),
    ];
    write(&dir, "prometheus.yml", &config(&jobs).to_string());

    let node = Node::start_in(&dir, &ARGS);
    wait_for(&mut node.client(), &format!("a{{job='port', instance=':{}'}}", addr.port()));
    wait_for(&mut node.client(), "count_over_time(a{job='socket'}[1h]) > 1");
}

#[test]
fn secrets_and_headers_are_sent_as_prometheus_sends_them() {
    let exporter = Exporter::start(|request| request.send_text("a 1\n"));
    let basic = |keys: Json| json!({ "basic_auth": keys });
    let cases = [
        (basic(json!({ "username_file": "user", "password_file": "padded" })), "Basic dTpz\n"),
        (basic(json!({ "password": "key" })), "Basic OmtleQ==\n"),
        (basic(json!({ "username": "v", "password_file": "empty" })), "Basic djo=\n"),
        (basic(json!({ "username": "w", "password": "p\n" })), "Basic dzpwCg==\n"),
        (json!({ "authorization": { "credentials_file": "padded" } }), "Bearer s\n"),
        (json!({ "http_headers": { "X-Key": { "files": ["padded"] } } }), "X-Key: s\n"),
        (json!({ "http_headers": { "Accept": { "values": ["a/b"] } } }), "Accept: a/b\n"),
    ];
    let jobs =
        cases.iter().enumerate().map(|(n, (keys, _))| exporter.job(&format!("j{n}"), keys.clone()));

    let dir = Arc::new(TempDir::new("scraping"));
    write(&dir, "prometheus.yml", &config(&Vec::from_iter(jobs)).to_string());
    for (name, text) in [("user", "u\n"), ("padded", "\n s \r\n"), ("empty", "")] {
        write(&dir, name, text);
    }

    let node = Node::start_in(&dir, &ARGS);
    wait_for(&mut node.client(), &format!("count(a) == {}", cases.len()));
    for (_, line) in cases {
        assert!(exporter.has_seen(line), "{line}");
    }
}

#[test]
fn a_rotated_token_fails_no_scrape() {
    let dir = Arc::new(TempDir::new("scraping"));
    let files = Arc::clone(&dir);
    let token = Mutex::new(0);
    // Each token is good for one scrape.
    let exporter = Exporter::start(move |request| {
        let mut token = token.lock().unwrap();
        if !request.head.contains(&format!("Bearer t{token}\n")) {
            return request.send("401 Unauthorized", "");
        }
        *token += 1;
        write(&files, "token", &format!("t{token}"));
        request.send_text("");
    });
    let job = exporter.job("j", json!({ "bearer_token_file": "token", "scrape_interval": "2s" }));
    write(&dir, "token", "t0");
    write(&dir, "prometheus.yml", &config(&[job]).to_string());

    let node = Node::start_in(&dir, &ARGS);
    wait_for(&mut node.client(), "count_over_time(up[1h]) >= 3");
    assert_eq!(result(&mut node.client(), "min_over_time(up[1h]) == 1", now_ms()).len(), 1);
}

#[test]
fn token_endpoints_may_deviate_as_far_as_go_allows() {
    let exporter = Exporter::start(|request| {
        let grant = r#"{"access_token": "t", "token_type": "bearer"}"#;
        let has_secret = request.body.contains("client_secret=s");
        match request.path.as_str() {
            "/token/moved" => request.send("308 Moved\r\nLocation: strict", ""),
            "/token/strict" if request.body.contains("grant_type") => request.send("200 OK", grant),
            "/token/500" | "/token/200" if has_secret => request.send("200 OK", grant),
            "/token/500" => request.send("500 Error", ""),
            "/token/200" => request.send("200 OK", r#"{"error": "invalid_client"}"#),
            "/token/form" => request.send("200 OK", "access_token=%74&expires_in=60"),
            "/token/long" => {
                let padding = "x".repeat(100_000);
                request.send("200 OK", &format!(r#"{{"id": "{padding}", "access_token": "t"}}"#));
            }
            "/token/typed" => request.send("200 OK", r#"{"access_token":"t","token_type":"Own"}"#),
            "/typed" if request.head.contains("Own t\n") => request.send_text("a 1\n"),
            "/typed" => request.send("401 Unauthorized", ""),
            _ if request.head.contains("Bearer t\n") => request.send_text("a 1\n"),
            _ => request.send("401 Unauthorized", ""),
        }
    });
    let names = ["moved", "500", "200", "form", "long", "typed"];
    let jobs = names.map(|name| {
        let url = format!("http://{}/token/{name}", exporter.addr);
        let oauth2 = json!({ "client_id": "i", "client_secret": "s", "token_url": url });
        exporter.job(name, json!({ "oauth2": oauth2 }))
    });

    let node = start(&config(&jobs));
    for name in names {
        wait_for(&mut node.client(), &format!("a{{job='{name}'}}"));
    }
}

fn oauth2_at(addr: SocketAddr, mut keys: Json) -> Json {
    keys["client_id"] = "i".into();
    keys["token_url"] = format!("http://{addr}/token").into();
    json!({ "oauth2": keys })
}

#[test]
fn a_target_that_rejects_every_token_fails_no_other() {
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let exporter = Exporter::start(move |request| match request.path.as_str() {
        "/token" if counted.fetch_add(1, SeqCst) >= 3 => request.send("503 Down", ""),
        "/token" => request.send("200 OK", r#"{"access_token": "t"}"#),
        "/good" => request.send_text(""),
        _ => request.send("401 Unauthorized", ""),
    });
    let mut job = exporter.job("j", oauth2_at(exporter.addr, json!({})));
    let group = |path| json!({ "targets": [exporter.addr], "labels": { "__metrics_path__": path, "p": path } });
    job["static_configs"] = json!([group("good"), group("bad")]);

    let node = start(&config(&[job]));
    wait_for(&mut node.client(), "min(count_over_time(up[1h])) >= 4");
    wait_for(&mut node.client(), "up{p='good'} == 1");
    // Expects at most three token requests: one for each of the two targets, which different worker
    // threads may scrape, and one to replace the rejected token.
    assert!(requests.load(SeqCst) <= 3, "{requests:?}");
}

#[test]
fn a_token_may_take_longer_than_a_scrape_and_follows_its_secret() {
    let exporter = Exporter::start(|request| match request.path.as_str() {
        "/token" if request.head.contains("Basic aTpvbGQ=") => {
            thread::sleep(Duration::from_millis(1500));
            request.send("200 OK", r#"{"access_token": "old"}"#);
        }
        "/token" => request.send("200 OK", r#"{"access_token": "new"}"#),
        _ if request.head.contains("Bearer new") => request.send_text("a 2\n"),
        _ if request.number < 5 => request.send_text("a 1\n"),
        _ => request.send("403 Forbidden", ""),
    });
    let job = exporter.job("j", oauth2_at(exporter.addr, json!({ "client_secret_file": "s" })));
    let dir = Arc::new(TempDir::new("scraping"));
    write(&dir, "s", "old");
    write(&dir, "prometheus.yml", &config(&[job]).to_string());

    let node = Node::start_in(&dir, &ARGS);
    wait_for(&mut node.client(), "max_over_time(a[1h]) == 1");
    write(&dir, "s", "new");
    wait_for(&mut node.client(), "a == 2");
}

#[test]
fn a_header_that_is_no_secret_follows_a_redirect_to_another_host() {
    let exporter = Exporter::start(|request| {
        let port = request.stream.local_addr().unwrap().port();
        match request.path.as_str() {
            "/" => request.send(&format!("302 Found\r\nLocation: http://localhost:{port}/p"), ""),
            "/p" => {
                request.send_text(&format!("a {}\n", request.head.matches("plain-value").count()))
            }
            _ => request.send("404 Not Found", ""),
        }
    });
    let plain = json!({ "values": ["plain-value"] });
    let mut job =
        exporter.job("j", json!({ "http_headers": { "X-Team": plain, "Cookie": plain } }));
    job["metrics_path"] = "".into();

    let node = start(&config(&[job]));
    wait_for(&mut node.client(), "a == 1");
    let hostname = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let link = format!("http://{}:{}/", hostname.trim(), exporter.addr.port());
    assert_eq!(targets(&mut node.client(), "")[0]["globalUrl"], link);
}

#[test]
fn a_rejection_after_a_redirect_to_another_host_says_why() {
    let exporter = Exporter::start(|request| match request.path.as_str() {
        "/j" => {
            let port = request.stream.local_addr().unwrap().port();
            request.send(&format!("302 Found\r\nLocation: http://localhost:{port}/page"), "");
        }
        _ => request.send("401 Unauthorized", ""),
    });

    let node = start(&config(&[exporter.job("j", json!({ "bearer_token": "t" }))]));
    wait_for_error(&node, "j", "gets neither credentials nor secret http_headers");
}

/// Plays a SOCKS5 proxy that needs a password, and returns the address that it is asked for.
fn accept_socks(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut exchange = |len: usize, response: &[u8]| {
        let mut request = vec![0; len];
        stream.read_exact(&mut request)?;
        stream.write_all(response).map(|()| request)
    };

    assert_eq!(exchange(4, &[5, 2])?, [5, 2, 0, 2]);
    assert_eq!(exchange(5, &[1, 0])?, b"\x01\x01u\x01p");
    exchange(18, &[5, 0, 0, 1, 0, 0, 0, 0, 0, 0])
}

#[test]
fn a_proxy_may_speak_socks_or_need_headers() {
    let socks = listen(|mut stream, _| {
        if accept_socks(&mut stream).is_ok_and(|to| to == b"\x05\x01\0\x03\x0bapp.invalid\0\x50") {
            serve(stream, |head| {
                response("200 OK", &format!("a {}\n", head.find("/metrics").unwrap()))
            });
        }
    });
    let gate = Exporter::start(|request| request.send("403 Forbidden", ""));
    let through_gate = json!({ "scheme": "https", "proxy_url": format!("http://{}", gate.addr),
        "proxy_connect_header": { "X-Key": ["hush"] }, "no_proxy": ".app.invalid" });
    let jobs = [
        job("socks", "app.invalid", json!({ "proxy_url": format!("socks5://u:p@{socks}") })),
        job("gate", "app.invalid", through_gate),
    ];

    let node = start(&config(&jobs));
    wait_for(&mut node.client(), "a{job='socks'} == 4");
    wait_for_error(&node, "gate", "CONNECT with status 403");
    assert!(gate.has_seen("CONNECT app.invalid:443 ") && gate.has_seen("X-Key: hush"));
    assert!(!node.client().get("/api/v1/status/config").text().contains("hush"));
}

#[test]
fn all_cores_use_one_token_since_an_issuer_may_revoke_the_previous_one() {
    let latest = AtomicUsize::new(0);
    let exporter = Exporter::start(move |request| {
        if request.path == "/token" {
            let token = latest.fetch_add(1, SeqCst) + 1;
            return request.send("200 OK", &format!("access_token=t{token}"));
        }
        match request.head.contains(&format!("Bearer t{}\n", latest.load(SeqCst))) {
            true => request.send_text(""),
            false => request.send("401 Unauthorized", ""),
        }
    });
    let job = |number| exporter.job(&format!("j{number}"), oauth2_at(exporter.addr, json!({})));

    let node = start(&config(&Vec::from_iter((0..8).map(job))));
    wait_for(&mut node.client(), "count(count_over_time(up[1h]) > 3) == 8");
    wait_for(&mut node.client(), "sum(up) == 8");
}
