//! The HTTP requests between sites: what a request contains, and which servers work as remotes. A
//! remote that is slow, cuts its response short, or sends garbage or gigabytes must cost the node
//! little, and must be named in the error.

use super::{Site, merged, remote, with_remotes};
use crate::access::peers::certify;
use crate::access::{section, user, write_file};
use crate::backup::mock::Request;
use crate::harness::{
    Client, Node, Response, TempDir, assert_contains, gzip, now_ms, wait_until, write_body,
};
use crate::prometheus::free_addr;
use m3_formats::proto::{put_bytes, put_varint};
use m3_formats::remote_read::{decode_request, encode_response, streamed};
use m3_http::reply::FRAGMENTS;
use m3_metric::Labels;
use m3_metric::labels::write_varint;
use m3_metric::value::Series;
use serde_json::{Value as Json, json};
use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const SAMPLES: &str = "application/x-protobuf";
const JSON: &str = "application/json";
/// The time of the samples that a [`Mock`] sends.
const AT_MS: i64 = 1_700_000_000_000;

/// Responds to a request. An error closes the connection.
type Behavior = Arc<dyn Fn(&Request, &TcpStream) -> io::Result<()> + Send + Sync>;

/// A remote whose behavior the test sets.
struct Mock {
    addr: SocketAddr,
    behavior: Mutex<Behavior>,
    requests: Mutex<Vec<Request>>,
    opened: AtomicUsize,
    closed: AtomicUsize,
}

impl Mock {
    fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let behavior: Behavior = Arc::new(|_, _| close());
        let addr = listener.local_addr().unwrap();
        let behavior = Mutex::new(behavior);
        let mock = Arc::new(Self {
            addr,
            behavior,
            requests: Mutex::default(),
            opened: AtomicUsize::default(),
            closed: AtomicUsize::default(),
        });
        let serving = Arc::clone(&mock);

        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mock = Arc::clone(&serving);
                std::thread::spawn(move || mock.serve(&stream));
            }
        });
        mock
    }

    fn serve(&self, stream: &TcpStream) {
        let mut from = BufReader::new(stream);
        let mut requests = std::iter::from_fn(|| Request::read(&mut from)).peekable();
        // The node requests the configuration of this mock server on separate connections, which
        // are not counted.
        if requests.peek().is_some_and(|first| first.is("GET", "/status/config")) {
            let mut to = stream;
            let _ = requests.try_for_each(|_| to.write_all(&rejection(404, "")));
            return;
        }

        self.opened.fetch_add(1, SeqCst);
        for request in requests {
            self.requests.lock().unwrap().push(request.clone());
            let behavior = Arc::clone(&self.behavior.lock().unwrap());
            if behavior(&request, stream).is_err() {
                break;
            }
        }
        self.closed.fetch_add(1, SeqCst);
    }

    fn set(&self, it: impl Fn(&Request, &TcpStream) -> io::Result<()> + Send + Sync + 'static) {
        *self.behavior.lock().unwrap() = Arc::new(it);
    }

    /// Sends these bytes for every request, and closes the connection.
    fn set_bytes(&self, bytes: Vec<u8>) {
        self.set(move |_, mut to| to.write_all(&bytes).and_then(|()| close()));
    }

    /// Sends `first`, and then `repeated` until the node closes the connection.
    fn set_endless(&self, first: Vec<u8>, repeated: Vec<u8>, pause: Duration) {
        self.set(move |_, mut to| {
            to.write_all(&first)?;
            loop {
                to.write_all(&repeated)?;
                std::thread::sleep(pause);
            }
        });
    }

    fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }

    fn wait_until_closed(&self) {
        wait_until("the node closes its connections", || {
            self.opened.load(SeqCst) == self.closed.load(SeqCst)
        });
    }
}

fn close() -> io::Result<()> {
    Err(io::ErrorKind::ConnectionAborted.into())
}

/// A response head with status 200 and the content type `kind`. `more` has further header lines,
/// each ending in `\r\n`.
fn head(kind: &str, more: &str) -> Vec<u8> {
    format!("HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\n{more}\r\n").into_bytes()
}

/// An HTTP response head that announces a body of a terabyte, with the content type `kind`.
fn endless_head(kind: &str) -> Vec<u8> {
    head(kind, "Content-Length: 1000000000000\r\n")
}

fn whole(kind: &str, more: &str, body: &[u8]) -> Vec<u8> {
    [&head(kind, &format!("{more}Content-Length: {}\r\n", body.len())), body].concat()
}

fn rejection(status: u16, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status} No\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

fn chunk(bytes: &[u8]) -> Vec<u8> {
    [format!("{:x}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()
}

/// The series `m{dc="eu"}` with the value 7.
fn series() -> Series {
    let labels = Labels::from_pairs([("__name__", "m"), ("dc", "eu")]).unwrap();
    Series { labels, points: vec![(AT_MS, 7.0)], ..Series::default() }
}

fn stream() -> Vec<u8> {
    streamed::encode([vec![series()]])
}

fn samples() -> Vec<u8> {
    encode_response([&[series()][..]])
}

/// A frame of a streamed remote read response. It has the labels of [`series`], and one chunk with
/// the given `encoding` and `data`.
fn frame(encoding: u64, data: &[u8]) -> Vec<u8> {
    let mut chunk = Vec::new();
    let mut message = Vec::new();
    let mut frame = Vec::new();
    put_varint(&mut chunk, 3, encoding);
    put_bytes(&mut chunk, 4, data);

    let mut content = series().labels.as_bytes().to_vec();
    put_bytes(&mut content, 2, &chunk);
    put_bytes(&mut message, 1, &content);
    write_varint(&mut frame, message.len() as u64);
    [&frame, &crate::streamed::checksum(&message).to_be_bytes()[..], &message].concat()
}

fn query(client: &mut Client, headers: &[(&str, &str)]) -> Response {
    client.send("GET", &format!("/api/v1/query?query=sum(m)&time={}", AT_MS / 1000), headers, b"")
}

#[track_caller]
fn assert_value(response: Response, value: &str) {
    let json = response.expect(200).json();
    assert_eq!(json["data"]["result"][0]["value"][1], value, "{json}");
}

#[track_caller]
fn assert_fails(response: Response, status: u16, words: &str) {
    let json = response.expect(status).json();
    assert_contains(json["error"].as_str().unwrap(), &["remote site eu: ", words]);
}

/// Starts a node that queries `mock` as a remote data center, with the further settings `more` for
/// that remote. Each query of the node may use 16 MiB of memory.
fn site_of(mock: &Mock, more: &Json) -> Site {
    let limits = json!({ "limits": { "perQuery": { "maxMemoryBytes": "16MiB" } } });
    let remotes = with_remotes(&[remote("eu", mock.addr, more)]);
    Site::started(&merged(remotes, &json!({ "coordinator": limits })))
}

#[test]
fn a_cut_or_invalid_response_is_never_used() {
    let mock = Mock::start();
    let failing = site_of(&mock, &json!({}));
    let warning = site_of(&mock, &json!({ "errorBehavior": "warn" }));
    warning.client().write("m", &[(AT_MS, 1.0)]).expect(200);

    let kind = streamed::CONTENT_TYPE;
    let two = [stream(), stream()].concat();
    let chunked = head(kind, "Transfer-Encoding: chunked\r\n");
    let mut corrupt = two.clone();
    *corrupt.last_mut().unwrap() ^= 1;

    let cut = |bytes: &[u8], lost: usize| bytes[..bytes.len() - lost].to_vec();
    let cases = [
        (Vec::new(), "closed without a response"),
        (b"\0\0\0\x04\0\0\0\0\0".to_vec(), "not HTTP/1.1"),
        (cut(&chunked, 3), "closed before the end"),
        (cut(&whole(kind, "", &two), stream().len()), "closed before the end"),
        ([chunked.clone(), chunk(&stream())].concat(), "closed before the end"),
        ([chunked, chunk(&stream()), b"zz\r\n".to_vec()].concat(), "hexadecimal"),
        ([head(kind, ""), stream()].concat(), "a stream without a length"),
        ([head(SAMPLES, ""), cut(&samples(), 1)].concat(), "not a snappy block"),
        (whole(kind, "", &cut(&two, 1)), "ends within a frame"),
        (whole(kind, "", &[&stream()[..], b"out of memory\n"].concat()), "with \"out of memory\""),
        (whole(kind, "", &corrupt), "wrong checksum"),
        (whole(kind, "", &frame(1, &[0, 9, 1, 2])), "a chunk ends early"),
        (whole(kind, "", &streamed::encode([vec![], vec![series()]])), "that was not sent"),
        (whole(SAMPLES, "", &encode_response([])), "0 results for 1 queries"),
        (whole("text/html", "", b"<p>Log in</p>"), "it is text/html"),
        (whole(kind, &"A: b\r\n".repeat(20_000), &stream()), "headers are too long"),
        (rejection(500, "{\"error\":\"the disk\\nis gone\"}"), "status 500: the disk is gone"),
        (rejection(302, ""), "redirects are not followed"),
        (rejection(404, ""), "no remote read endpoint"),
    ];

    for (bytes, words) in cases {
        mock.set_bytes(bytes);
        assert_fails(query(&mut failing.client(), &[]), 503, words);
        let partial = query(&mut warning.client(), &[]);
        assert_eq!(partial.header("m3-results-limited"), Some("remote_store_eu_fetch_data_error"));
        assert_value(partial, "1");
    }

    for body in ["{\"status\":\"success\",\"data\":[\"a\"", "{\"status\":\"error\"}", "[1]"] {
        mock.set_bytes([&head(JSON, "")[..], body.as_bytes()].concat());
        assert_fails(failing.client().get("/api/v1/labels"), 503, "not the JSON of a search");
    }

    mock.set_bytes(whole(kind, "", &stream()));
    assert_value(query(&mut failing.client(), &[]), "7");
    assert_value(query(&mut warning.client(), &[]), "8");
}

#[test]
fn a_slow_remote_times_out_and_sees_the_cancellation() {
    let mock = Mock::start();
    let site = site_of(&mock, &json!({ "timeout": "300ms" }));
    let silent = |_: &Request, mut from: &TcpStream| from.read(&mut [0]).and_then(|_| close());
    let times_out = || {
        assert_fails(query(&mut site.client(), &[]), 503, "no complete response in time");
        mock.wait_until_closed();
    };
    mock.set(silent);
    times_out();
    let slow = Duration::from_millis(20);
    let kind = streamed::CONTENT_TYPE;
    mock.set_endless(b"HTTP/1.1 200 OK\r\nA: ".to_vec(), b"a".to_vec(), slow);
    times_out();
    mock.set_endless(endless_head(kind), stream(), slow);
    times_out();
    // Empty frames at full speed take no memory, so only the timeout ends the response.
    mock.set_endless(endless_head(kind), vec![0; 50_000], Duration::ZERO);
    times_out();

    // After a timeout the next address is tried first.
    let spare = Mock::start();
    spare.set_bytes(whole(kind, "", &stream()));
    mock.set(silent);
    let two = site_of(&mock, &json!({ "remoteListenAddresses": [spare.addr.to_string()] }));
    query(&mut two.client(), &[("M3-Timeout", "200ms")]).expect(503);
    wait_until("the second address responds", || {
        query(&mut two.client(), &[("M3-Timeout", "2s")]).status == 200
    });
    mock.wait_until_closed();

    let patient = site_of(&mock, &json!({}));
    mock.take_requests();
    let mut client = TcpStream::connect(patient.addr).unwrap();
    client.write_all(b"GET /api/v1/query?query=m&timeout=600 HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    wait_until("the remote is asked", || !mock.take_requests().is_empty());
    drop(client);
    mock.wait_until_closed();
}

#[test]
fn gigabytes_and_bombs_take_only_the_memory_of_a_query() {
    let mock = Mock::start();
    let site = site_of(&mock, &json!({}));
    let before = site.node().peak_mib();
    let kind = streamed::CONTENT_TYPE;
    let zeros = vec![0; 1 << 16];
    // 65,535 floats of two bits each.
    let floats = frame(1, &[&[0xff, 0xff][..], &zeros[..17_000]].concat());

    // 65,535 histograms of four bits each.
    let histograms = frame(2, &[&[0xff, 0xff][..], &zeros[..33_000]].concat());
    let declared = |bytes: u64| {
        let mut first = endless_head(SAMPLES);
        write_varint(&mut first, bytes);
        first
    };

    for (first, repeated, status, words) in [
        (endless_head(kind), stream().repeat(1000), 422, "maxMemoryBytes"),
        (endless_head(kind), floats, 422, "maxMemoryBytes"),
        (endless_head(kind), histograms, 422, "maxMemoryBytes"),
        (endless_head(kind), vec![0xf0, 0xf0, 0xf0, 0x7f], 503, "a frame of"),
        (declared(4 << 30), zeros.clone(), 422, "more than 1073741824 bytes"),
        (declared(1 << 29), zeros.clone(), 422, "maxMemoryBytes"),
        (declared(1000), zeros.clone(), 503, "not a snappy block"),
        (b"HTTP/1.1 500 No\r\n\r\n".to_vec(), b"a".repeat(4096), 503, "status 500: aaa"),
        (Vec::new(), b"HTTP/1.1 100 Continue\r\n\r\n".repeat(100), 503, "headers are too long"),
    ] {
        mock.set_endless(first, repeated, Duration::ZERO);
        assert_fails(query(&mut site.client(), &[]), status, words);
        mock.wait_until_closed();
    }

    let search = || site.client().get("/api/v1/labels");
    mock.set_endless(endless_head(JSON), zeros, Duration::ZERO);
    assert_fails(search(), 422, "more than 134217728 bytes");
    mock.set_bytes(whole(JSON, "Content-Encoding: gzip\r\n", &gzip(&vec![b' '; 32 << 20])));
    assert_fails(search(), 422, "maxMemoryBytes");

    let empty_names = format!("{{\"data\":[{}\"\"]}}", "\"\",".repeat(1 << 20));
    mock.set_bytes(whole(JSON, "", empty_names.as_bytes()));
    assert_fails(search(), 422, "maxMemoryBytes");

    let grown = site.node().peak_mib() - before;
    assert!(grown < 150, "the node has grown by {grown} MiB");
    mock.set_bytes(whole(kind, "", &stream()));
    assert_value(query(&mut site.client(), &[]), "7");
}

#[test]
fn partial_results_are_checked_like_samples() {
    let mock = Mock::start();
    let site = site_of(&mock, &json!({ "owns": { "dc": ["eu"] } }));
    let fails = |status, words| assert_fails(query(&mut site.client(), &[]), status, words);
    mock.set_bytes(whole(FRAGMENTS, "", b"\x01\x01\x01garbage"));
    fails(503, "partial results");

    // As a complete body, this byte would mean that the remote declines the request. Here the body
    // is cut short, which must be an error.
    mock.set_bytes([&head(FRAGMENTS, "Content-Length: 100\r\n")[..], &[1]].concat());
    fails(503, "closed before the end");
    mock.set_bytes(whole(FRAGMENTS, "Content-Encoding: gzip\r\n", &gzip(&vec![1; 32 << 20])));
    fails(422, "maxMemoryBytes");

    // A response with no partial results, and with two million empty warnings.
    let mut dense = vec![1, 1, 0, 0];
    write_varint(&mut dense, 2 << 20);
    dense.resize(dense.len() + (2 << 20), 0);
    mock.set_bytes(whole(FRAGMENTS, "", &dense));
    fails(422, "maxMemoryBytes");
    mock.set_endless(endless_head(FRAGMENTS), vec![1; 4096], Duration::ZERO);
    fails(422, "more than 1073741824 bytes");
}

#[test]
fn a_server_with_only_m3s_remote_read_serves_queries_and_searches() {
    let mock = Mock::start();
    mock.set(|request, mut to| {
        let warns = "M3-Results-Limited: one, of two,other\r\nM3-Warnings: it is late\r\n";
        to.write_all(&match request.path.as_str() {
            "/m3/api/v1/prom/remote/read" => whole(SAMPLES, warns, &samples()),
            _ => rejection(404, "404 page not found"),
        })
    });

    let mut site = Site::new();
    std::fs::write(site.dir.path().join("password"), "hunter2\n").unwrap();
    site.start(&with_remotes(&[json!({
        "name": "eu",
        "url": format!("http://{}/m3", free_addr()),
        "remoteListenAddresses": [format!("http://{}/m3/", mock.addr)],
        "owns": { "dc": ["eu"] },
        "basicAuth": { "username": "me", "passwordFile": "password" },
        "headers": { "X-Scope-OrgID": "hunter2" },
    })]));

    let mut client = site.client();
    let limits = [("M3-Limit-Max-Series", "9"), ("M3-Limit-Require-Exhaustive", "false")];
    let response = query(&mut client, &[limits[0], limits[1], ("M3-Timeout", "200s")]);
    assert_eq!(response.header("m3-results-limited"), Some("one, of two,other"));
    assert_contains(&response.text(), &["it is late"]);
    assert_value(response, "7");

    let requests = mock.take_requests();
    let paths: Vec<_> = requests.iter().map(|request| &request.path[10..]).collect();
    assert_eq!(paths, ["/fragment", "/read", "/prom/remote/read"]);

    for Request { headers, .. } in &requests {
        let names = ["m3-fanout", "m3-limit-max-series", "m3-limit-require-exhaustive"];
        assert_eq!(names.map(|name| &headers[name]), ["none", "9", "false"]);
        assert_eq!(headers["authorization"], "Basic bWU6aHVudGVyMg==");
        assert_eq!(headers["x-scope-orgid"], "hunter2");
        let left_ms: u64 = headers["m3-timeout"].strip_suffix("ms").unwrap().parse().unwrap();
        assert!((100_000..=200_000).contains(&left_ms), "{left_ms} ms");
    }

    let read = decode_request(&requests[2].body, 1000).unwrap();
    assert!(read.queries[0].end_ms > AT_MS, "M3 excludes the end of a range");
    assert_value(query(&mut client, &[]), "7");
    assert_eq!(mock.take_requests().len(), 1, "the endpoint is remembered");

    let mut found = |path: &str| client.get(path).expect(200).json()["data"].take();
    assert_eq!(found("/api/v1/labels"), json!(["__name__", "dc"]));
    assert_eq!(found("/api/v1/label/dc/values"), json!(["eu"]));
    assert_eq!(found("/api/v1/series?match[]=m"), json!([{ "__name__": "m", "dc": "eu" }]));
    assert_eq!(mock.opened.load(SeqCst), 1, "one connection serves all requests");

    let shown = ["config", "flags", "sites"].map(|page| found(&format!("/api/v1/status/{page}")));
    assert!(!format!("{shown:?}{}", site.node().stderr()).contains("hunter2"));
}

#[test]
fn a_remote_whose_stream_is_unusable_is_asked_for_samples() {
    let mock = Mock::start();
    let kind = streamed::CONTENT_TYPE;
    for unusable in [whole(kind, "", &frame(9, &[0, 1])), [head(kind, ""), stream()].concat()] {
        mock.set(move |request, mut to| {
            let is_streamed = decode_request(&request.body, 1000).unwrap().is_streamed;
            let sampled = [head(SAMPLES, ""), samples()].concat();
            to.write_all(if is_streamed { &unusable } else { &sampled }).and_then(|()| close())
        });
        assert_value(query(&mut site_of(&mock, &json!({})).client(), &[]), "7");
    }
}

#[test]
fn the_listener_for_sites_only_reads_the_own_site() {
    let mock = Mock::start();
    let addr = free_addr();
    let listener = json!({ "coordinator": { "rpc": { "listenAddress": addr.to_string() } } });
    let site =
        Site::started(&merged(with_remotes(&[remote("eu", mock.addr, &json!({}))]), &listener));
    site.client().write("m", &[(AT_MS, 1.0)]).expect(200);

    let mut client = Client::new(addr);
    assert_value(query(&mut client, &[]), "1");
    assert_value(query(&mut site.client(), &[("M3-Fanout", "none")]), "1");

    query(&mut site.client(), &[("M3-Fanout", "some")]).expect(400);
    for path in ["write", "admin/tsdb/delete_series", "status/config", "placement", "namespace"] {
        let response = client.send("POST", &format!("/api/v1/{path}"), &[], b"").expect(404);
        assert_contains(&response.text(), &["only serves reads"]);
    }

    client.send("POST", "/api/v1/fragment", &[], b"\x01\xff garbage").expect(400);
    client.send("POST", "/api/v1/fragment", &[], &vec![0; 5 << 20]).expect(413);
    assert!(mock.take_requests().is_empty());
    let rejecting = Site::started(&json!({ "filter": { "write": "allow_none" } }));
    let response = rejecting.client().write("m", &[(now_ms(), 1.0)]).expect(503);
    assert_contains(&response.text(), &["coordinator.filter.write"]);
}

#[test]
fn a_remote_applies_its_tls_and_the_rights_of_its_user() {
    let dir = Arc::new(TempDir::new("sites"));
    let other = Arc::new(TempDir::new("sites"));
    let [ca, other_ca] = [&dir, &other].map(|dir| {
        certify(dir);
        dir.path().join("cert.pem")
    });
    let of = |tenant| [("__name__", "m"), ("dc", "eu"), ("tenant", tenant)];
    let body = write_body(&[(&of("a"), &[(AT_MS, 1.0)]), (&of("b"), &[(AT_MS, 2.0)])]);
    Node::start_in(&dir, &["--cores", "0"]).client().remote_write(&body).expect(200);
    let reader = user("reader", "rights: [read], labels: {tenant: a}");
    let tls = "tls_server_config: {cert_file: cert.pem, key_file: key.pem, \
               client_ca_file: cert.pem, client_auth_type: RequireAndVerifyClientCert}\n";
    write_file(&dir, &format!("{tls}{}", section(&[&reader])));
    let addr = free_addr();
    let path = |name: &str| dir.path().join(name);
    std::fs::write(path("eu.yml"), format!("rpc: {{listenAddress: '{addr}'}}")).unwrap();
    let args = ["--cores", "0", "-f", "eu.yml", "--web.config.file", "web.yml"];
    let _eu = Node::start_in(&dir, &args);
    let entry = |name: &str, more: Json| {
        let base = json!({
            "name": name,
            "url": format!("https://{addr}"),
            "errorBehavior": "warn",
            "bearerToken": reader.proof.trim_start_matches("Bearer "),
            "tls": { "caFile": ca, "certFile": ca, "keyFile": path("key.pem") },
        });
        merged(base, &more)
    };
    let mut site = Site::started(&with_remotes(&[
        entry("named", json!({ "tls": { "serverName": "localhost" } })),
        entry("any", json!({ "tls": { "caFile": null, "insecureSkipVerify": true } })),
        entry("unknown", json!({ "tls": { "caFile": other_ca } })),
        entry("anonymous", json!({ "tls": { "certFile": null, "keyFile": null } })),
        entry("nobody", json!({ "bearerToken": null })),
    ]));
    let response = query(&mut site.client(), &[]);
    let failed = ["unknown", "anonymous", "nobody"];
    let failed = failed.map(|name| format!("remote_store_{name}_fetch_data_error")).join(",");
    assert_eq!(response.header("m3-results-limited"), Some(&*failed), "{}", response.text());
    assert_contains(&response.text(), &["unknown: the TLS handshake", "nobody: status 401"]);
    assert_value(response, "1");
    site.start(&with_remotes(&[entry("eu", json!({ "owns": { "dc": ["eu"] } }))]));
    assert_value(query(&mut site.client(), &[]), "1");

    let missing = entry("eu", json!({ "bearerToken": null, "bearerTokenFile": "missing" }));
    std::fs::write(other.path().join("site.yml"), with_remotes(&[missing]).to_string()).unwrap();
    let failed = Node::try_start_in(&other, &["--cores", "0", "-f", "site.yml"]);
    assert_contains(&failed.err().unwrap().stderr, &["remote eu: cannot read missing"]);
}
