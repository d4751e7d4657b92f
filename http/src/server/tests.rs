//! Real sockets: a client thread exchanges bytes with a server on its own runtime.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the client is a thread of its own with plain sockets and clocks"
)]

use super::*;
use crate::message::Method;
use m3_io::budget::Budget;
use m3_io::driver::Driver;
use m3_io::net::Options;
use m3_io::time;
use std::io::{Read, Write};
use std::net::TcpStream as Client;
use std::sync::mpsc;
use std::time::Instant;

/// More than the kernel buffers for a connection.
const HUGE: usize = 64 << 20;
/// How long `/stuck` takes: longer than any client waits for it.
const STUCK: Duration = Duration::from_secs(60);

/// Echoes the request; `/stop` closes the gate, `/slow` takes a while, `/big` and `/huge` have long
/// responses.
struct Echo {
    stop: Gate,
}

impl Handler for Echo {
    async fn handle(&self, request: &mut Request) -> Response {
        match request.path.as_str() {
            "/stop" => self.stop.close(),
            "/slow" => time::sleep(Duration::from_millis(200)).await,
            "/stuck" => time::sleep(STUCK).await,
            "/huge" => return Response::with_body(200, crate::reply::TEXT, vec![b'x'; HUGE]),
            "/big" => {
                let body = (0..200_000u32).flat_map(|n| format!("{n},").into_bytes()).collect();
                return Response::with_body(200, crate::reply::JSON, body);
            }
            _ => {}
        }

        let params: Vec<_> = request.query.iter().map(|(n, v)| format!("{n}={v}")).collect();
        let mut text =
            format!("{} {} [{}] ", request.method.name(), request.path, params.join(" "));
        text.push_str(&String::from_utf8_lossy(&request.body));

        let mut response = Response::with_body(200, crate::reply::TEXT, text.into_bytes());
        response.route = if request.method == Method::Get { "get" } else { "other" };
        response
    }
}

/// The driver under test: `M3_TEST_DRIVER=io_uring` for the ring, else epoll, which runs
/// everywhere.
fn driver() -> Driver {
    match std::env::var("M3_TEST_DRIVER").as_deref() {
        Ok("io_uring") => Driver::IoUring,
        _ => Driver::Epoll,
    }
}

fn short() -> ServerLimits {
    ServerLimits {
        head_timeout: Duration::from_millis(300),
        body_grace: Duration::from_millis(300),
        idle_timeout: Duration::from_millis(400),
        drain_timeout: Duration::from_millis(600),
        linger_timeout: Duration::from_millis(200),
        head_bytes: 16 << 10,
        body_bytes: 100_000,
        ..ServerLimits::default()
    }
}

/// Runs `client` against a server and returns the server's counters after its stop.
fn with_server(limits: ServerLimits, client: impl FnOnce(SocketAddr)) -> StatsSnapshot {
    with_server_within(0, limits, client)
}

/// Like `with_server`, with a memory limit.
fn with_server_within(
    memory_limit: u64,
    limits: ServerLimits,
    client: impl FnOnce(SocketAddr),
) -> StatsSnapshot {
    let (sender, receiver) = mpsc::channel();
    let server = std::thread::spawn(move || {
        m3_io::runtime::run_here(driver(), async move {
            // The last `/stop` may come after the end, and must not reach another test's server.
            let addr = ([127, 0, 0, 1], m3_testing::own_port()).into();
            let listener = TcpListener::bind(addr, Options::default()).unwrap();
            sender.send(listener.local_addr()).unwrap();

            let stop = Gate::new();
            let handler = Rc::new(Echo { stop: stop.clone() });
            let stats = Rc::new(ServerStats::default());
            serve(listener, limits, handler, Rc::clone(&stats), Budget::new(memory_limit), stop)
                .await
                .unwrap();
            stats.snapshot()
        })
        .unwrap()
    });

    let addr = receiver.recv().unwrap();
    client(addr);

    // The client may have stopped it already, or its connections may still count against the limit.
    while let Ok(mut last) = Client::connect(addr) {
        let _ = last.write_all(b"GET /stop HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        let mut response = Vec::new();
        let _ = last.read_to_end(&mut response);
        if response.starts_with(b"HTTP/1.1 200") {
            break;
        }
    }
    server.join().unwrap()
}

fn connect(addr: SocketAddr) -> Client {
    let client = Client::connect(addr).unwrap();
    client.set_read_timeout(Some(STUCK / 2)).unwrap();
    client.set_nodelay(true).unwrap();
    client
}

/// Sends `bytes`, shuts down writing, and reads to the end.
fn exchange(addr: SocketAddr, bytes: &[u8]) -> String {
    let mut client = connect(addr);
    client.write_all(bytes).unwrap();
    read_all(&mut client)
}

fn read_all(client: &mut Client) -> String {
    let mut out = Vec::new();
    client.read_to_end(&mut out).unwrap();
    String::from_utf8_lossy(&out).into_owned()
}

fn statuses(response: &str) -> Vec<u16> {
    response
        .match_indices("HTTP/1.1 ")
        .map(|(at, _)| response[at + 9..at + 12].parse().unwrap())
        .collect()
}

const CLOSE: &str = "Host: x\r\nConnection: close\r\n";

#[test]
fn responses_leave_in_order_when_pipelined() {
    let stats = with_server(short(), |addr| {
        let bytes = format!(
            "GET /slow?a=1&a=2 HTTP/1.1\r\nHost: x\r\n\r\n\
             POST /two HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello\
             POST /three HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n\
             3;x=y\r\nabc\r\n2\r\nde\r\n0\r\nTrailer: t\r\n\r\n\
             HEAD /four HTTP/1.1\r\nHost: x\r\n\r\n\
             GET /five%20x HTTP/1.1\r\n{CLOSE}\r\n"
        );
        let response = exchange(addr, bytes.as_bytes());
        assert_eq!(statuses(&response), [200; 5], "{response}");

        let places: Vec<_> = ["GET /slow [a=1 a=2] ", "POST /two [] hello", "POST /three [] abcde"]
            .iter()
            .map(|text| response.find(text).unwrap_or_else(|| panic!("{text} not in {response}")))
            .collect();
        assert!(places.is_sorted());
        assert!(!response.contains("HEAD /four"), "HEAD has no body: {response}");
        assert!(
            response.contains("Content-Length: 14\r\n") && response.contains("GET /five x [] ")
        );
        assert!(response.contains("Access-Control-Allow-Origin: *\r\n"));
    });
    assert_eq!(stats.connections_open, 0);

    let get = stats.routes.iter().find(|route| route.route == "get").unwrap();
    assert_eq!(get.by_class[1], 3);
    assert_eq!(get.buckets.iter().sum::<u64>(), 3);
}

#[test]
fn requests_may_be_split_at_every_byte() {
    let bytes = format!(
        "POST /a?x=%2B HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc\
         POST /b HTTP/1.1\r\nTransfer-Encoding: chunked\r\n{CLOSE}\r\n4\r\nwxyz\r\n0\r\n\r\n"
    );
    with_server(ServerLimits::default(), |addr| {
        for at in 1..bytes.len() {
            let mut client = connect(addr);
            client.write_all(&bytes.as_bytes()[..at]).unwrap();
            // Usually long enough for the server to read the first part by itself.
            std::thread::sleep(Duration::from_micros(300));
            client.write_all(&bytes.as_bytes()[at..]).unwrap();
            let response = read_all(&mut client);
            assert_eq!(statuses(&response), [200, 200], "split at {at}: {response}");
            assert!(response.contains("POST /a [x=+] abc") && response.contains("POST /b [] wxyz"));
        }
    });
}

#[test]
fn a_client_may_wait_for_continue() {
    with_server(short(), |addr| {
        let mut client = connect(addr);
        let head =
            format!("POST /e HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 2\r\n{CLOSE}\r\n");
        client.write_all(head.as_bytes()).unwrap();

        let mut first = [0; 25];
        client.read_exact(&mut first).unwrap();
        assert_eq!(&first, b"HTTP/1.1 100 Continue\r\n\r\n");
        client.write_all(b"ok").unwrap();
        assert!(read_all(&mut client).ends_with("POST /e [] ok"));

        // A body that is too large is rejected without `100 Continue`.
        let head = format!(
            "POST /e HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 100001\r\n{CLOSE}\r\n"
        );
        assert_eq!(statuses(&exchange(addr, head.as_bytes())), [413]);

        let head =
            format!("POST /e HTTP/1.1\r\nExpect: wonders\r\nContent-Length: 2\r\n{CLOSE}\r\n");
        assert_eq!(statuses(&exchange(addr, head.as_bytes())), [417]);
    });
}

#[test]
fn old_clients_and_keep_alive() {
    with_server(short(), |addr| {
        let response = exchange(addr, b"GET /a HTTP/1.0\r\n\r\n");
        assert!(response.contains("Connection: close\r\n"), "{response}");
        let two = b"GET /a HTTP/1.0\r\nConnection: keep-alive\r\n\r\nGET /b HTTP/1.0\r\n\r\n";
        let response = exchange(addr, two);
        assert_eq!(statuses(&response), [200, 200]);
        assert!(response.contains("Connection: keep-alive\r\n"), "{response}");

        let preflight = format!("OPTIONS /api HTTP/1.1\r\nOrigin: http://x\r\n{CLOSE}\r\n");
        let response = exchange(addr, preflight.as_bytes());
        assert_eq!(statuses(&response), [204]);
        assert!(
            response.contains("Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE\r\n")
        );
        assert!(!response.contains("Content-Length"));
    });
}

#[test]
fn slow_and_idle_clients_time_out() {
    let stats = with_server(short(), |addr| {
        // A head that does not end.
        let mut client = connect(addr);
        client.write_all(b"GET / HTTP/1.1\r\nHos").unwrap();
        assert_eq!(statuses(&read_all(&mut client)), [408]);

        // A head that comes a byte at a time gets no more time.
        let mut client = connect(addr);
        let begun = Instant::now();
        let mut sent = 0;
        while client.write_all(b"G").is_ok() && begun.elapsed() < Duration::from_secs(3) {
            sent += 1;
            std::thread::sleep(Duration::from_millis(50));
        }

        assert!(sent < 40, "{sent} bytes were taken");
        // A body that does not come.
        let mut client = connect(addr);
        client.write_all(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nabc").unwrap();
        assert_eq!(statuses(&read_all(&mut client)), [408]);

        let mut client = connect(addr);
        client
            .write_all(b"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nab")
            .unwrap();
        assert_eq!(statuses(&read_all(&mut client)), [408]);

        // An idle connection is closed without a response.
        let mut client = connect(addr);
        assert_eq!(read_all(&mut client), "");
    });
    assert!(stats.timeouts >= 3, "{stats:?}");
}

#[test]
fn ambiguous_requests_are_rejected() {
    let cases: &[(&str, u16)] = &[
        (
            "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n",
            400,
        ),
        ("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nContent-Length: 3\r\n\r\nabc", 400),
        ("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: +3\r\n\r\nabc", 400),
        ("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3, 3\r\n\r\nabc", 400),
        ("POST / HTTP/1.1\r\nHost: x\r\nContent-Length : 3\r\n\r\nabc", 400),
        ("POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: gzip, chunked\r\n\r\n", 501),
        ("POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: xchunked\r\n\r\n", 501),
        (
            "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n",
            400,
        ),
        ("POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400),
        (
            "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n0x3\r\nabc\r\n0\r\n\r\n",
            400,
        ),
        (
            "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3 \r\nabc\r\n0\r\n\r\n",
            400,
        ),
        (
            "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nabc\r\n0\r\n\r\n",
            400,
        ),
        (
            "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\nabc\r\n0\r\n\r\n",
            400,
        ),
        (
            "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nfffffffffffffffff\r\n",
            400,
        ),
        ("POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nfffffff\r\n", 413),
        ("GET / HTTP/1.1\r\nHost: x\r\nA: b\r\n c\r\n\r\n", 400),
        ("GET / HTTP/1.1\nHost: x\n\n", 400),
        ("GET / HTTP/1.1\r\nHost: x\r\nA: b\rc\r\n\r\n", 400),
        ("GET / HTTP/1.1\r\n\r\n", 400),
        ("GET / HTTP/1.1\r\nHost: x\r\nHost: y\r\n\r\n", 400),
        ("GET /%zz HTTP/1.1\r\nHost: x\r\n\r\n", 400),
        ("GET /?a=%f HTTP/1.1\r\nHost: x\r\n\r\n", 400),
        ("GET example HTTP/1.1\r\nHost: x\r\n\r\n", 400),
        ("BREW / HTTP/1.1\r\nHost: x\r\n\r\n", 501),
        ("GET / HTTP/2.0\r\nHost: x\r\n\r\n", 505),
        ("\x16\x03\x01\x02", 400),
        ("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 100001\r\n\r\n", 413),
        ("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999999999999\r\n\r\n", 400),
        ("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9999999999999999999\r\n\r\n", 413),
    ];

    let stats = with_server(short(), |addr| {
        for (bytes, status) in cases {
            // What follows must not be taken for a request.
            let response = exchange(
                addr,
                format!("{bytes}GET /smuggled HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes(),
            );
            assert_eq!(statuses(&response), [*status], "{bytes:?}: {response}");
            assert!(response.contains("Connection: close\r\n"), "{bytes:?}: {response}");
            assert!(
                response.contains("{\"status\":\"error\",\"errorType\":"),
                "{bytes:?}: {response}"
            );
        }

        let long = format!("GET /{} HTTP/1.1\r\n{CLOSE}\r\n", "x".repeat(17 << 10));
        assert_eq!(statuses(&exchange(addr, long.as_bytes())), [431]);
        let endless = "GET / HTTP/1.1\r\nHost: x\r\nA: ".to_owned() + &"y".repeat(40 << 10);
        assert_eq!(statuses(&exchange(addr, endless.as_bytes())), [431]);
        let many = format!("GET / HTTP/1.1\r\n{}{CLOSE}\r\n", "A: b\r\n".repeat(200));
        assert_eq!(statuses(&exchange(addr, many.as_bytes())), [431]);

        // A client that sends the whole of a body that is too large sees the response.
        let mut client = connect(addr);
        client.write_all(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 900000\r\n\r\n").unwrap();
        let _ = client.write_all(&vec![b'x'; 900_000]);
        assert_eq!(statuses(&read_all(&mut client)), [413]);
    });
    assert!(stats.bad_requests > cases.len() as u64);
}

#[test]
fn excess_connections_get_an_error() {
    let limits = ServerLimits { connections: 2, ..ServerLimits::default() };
    let stats = with_server(limits, |addr| {
        let open: Vec<_> = (0..2)
            .map(|_| {
                let mut client = connect(addr);
                client.write_all(b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
                let mut byte = [0; 1];
                client.read_exact(&mut byte).unwrap();
                client
            })
            .collect();

        let mut third = connect(addr);
        let response = read_all(&mut third);
        assert_eq!(statuses(&response), [503], "{response}");
        assert!(
            response.contains("Retry-After: 1\r\n") && response.contains("too many connections")
        );

        drop(open);
    });
    assert!(stats.connections_rejected >= 1);
}

#[test]
fn responses_are_compressed_if_the_client_accepts_gzip() {
    with_server(ServerLimits::default(), |addr| {
        let mut client = connect(addr);
        let request_text =
            format!("GET /big HTTP/1.1\r\nAccept-Encoding: gzip, deflate\r\n{CLOSE}\r\n");
        client.write_all(request_text.as_bytes()).unwrap();
        let mut out = Vec::new();
        client.read_to_end(&mut out).unwrap();

        let end = out.windows(4).position(|four| four == b"\r\n\r\n").unwrap() + 4;
        let head = String::from_utf8_lossy(&out[..end]).into_owned();
        assert!(head.contains("Content-Encoding: gzip\r\n"), "{head}");
        let plain = m3_formats::encoding::inflate(&out[end..], 10 << 20).unwrap();
        assert!(plain.starts_with(b"0,1,2,") && plain.ends_with(b"199999,"));
        assert!(out.len() < plain.len() * 2 / 3);

        // Clients that do not accept gzip do not get it, and short responses are not compressed.
        let request_text = format!("GET /big HTTP/1.1\r\nAccept-Encoding: gzip;q=0\r\n{CLOSE}\r\n");
        assert!(!exchange(addr, request_text.as_bytes()).contains("Content-Encoding"));
        let request_text = format!("GET /a HTTP/1.1\r\nAccept-Encoding: gzip\r\n{CLOSE}\r\n");
        assert!(!exchange(addr, request_text.as_bytes()).contains("Content-Encoding"));
    });
}

#[test]
fn shutdown_finishes_started_requests_and_closes_the_rest() {
    let limits = ServerLimits { drain_timeout: Duration::from_secs(2), ..short() };
    let begun = Instant::now();

    with_server(limits, |addr| {
        let mut idle = connect(addr);
        idle.write_all(b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        let mut byte = [0; 1];
        idle.read_exact(&mut byte).unwrap();

        let mut slow = connect(addr);
        slow.write_all(b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        let mut stuck = connect(addr);
        stuck.write_all(b"GET /stuck HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        std::thread::sleep(Duration::from_millis(50));

        let mut stop = connect(addr);
        stop.write_all(b"GET /stop HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        let response = read_all(&mut stop);
        assert!(response.contains("Connection: close\r\n"), "{response}");

        let response = read_all(&mut slow);
        assert_eq!(statuses(&response), [200], "{response}");
        let mut rest = Vec::new();
        idle.read_to_end(&mut rest).unwrap();
        std::thread::spawn(move || drop(read_all(&mut stuck)));
    });
    assert!(begun.elapsed() < STUCK / 2, "a request that is stuck is not waited for");
}

/// Prometheus, Telegraf and others drop a write that gets a 4xx. So a write that cannot be accepted
/// now gets a 503 in its route's format: if its head or its body stalls, or if there is no memory
/// for it.
#[test]
fn a_write_that_cannot_be_received_gets_a_retryable_status() {
    let cases = [
        ("/api/v1/prom/remote/write", "application/x-protobuf", "\"errorType\":\"unavailable\""),
        ("/api/v1/write?x=1", "application/x-protobuf", "\"errorType\":\"unavailable\""),
        ("/api/v1/json/write", "application/json", "\"errorType\":\"unavailable\""),
        ("/api/v1/import/prometheus", "text/plain", "\"errorType\":\"unavailable\""),
        ("/write?db=x", "text/plain", "X-Influxdb-Version"),
        ("/api/v2/write", "text/plain", "\"code\":\"unavailable\""),
        ("/api/v1/otlp/v1/metrics", "application/x-protobuf", "\u{8}\u{e}\u{12}"),
        ("/api/v1/otlp/v1/metrics", "application/json; charset=utf-8", "{\"code\":14,"),
    ];

    let check = |response: &str, path: &str, form: &str, why: &str| {
        assert_eq!(statuses(response), [503], "{path}: {response}");
        assert!(response.contains("Retry-After: "), "{path}: {response}");
        assert!(response.contains(form) && response.contains(why), "{path}: {response}");
    };

    let head = |path: &str, kind: &str, more: &str| {
        format!("POST {path} HTTP/1.1\r\n{CLOSE}Content-Type: {kind}\r\n{more}")
    };

    let stats = with_server(short(), |addr| {
        let stalled = cases.map(|(path, kind, _)| {
            ["Content-Length: 9\r\n\r\nab", "Transfer-Encoding: chunked\r\n\r\n5\r\nab"].map(
                |rest| {
                    let mut client = connect(addr);
                    client.write_all(head(path, kind, rest).as_bytes()).unwrap();
                    client
                },
            )
        });

        for (clients, (path, _, form)) in stalled.into_iter().zip(cases) {
            for mut client in clients {
                check(&read_all(&mut client), path, form, "the request's body arrived too slowly");
            }
        }

        let mut client = connect(addr);
        client.write_all(head(cases[0].0, cases[0].1, "Content-").as_bytes()).unwrap();
        check(&read_all(&mut client), cases[0].0, cases[0].2, "the request headers did not arrive");
    });
    assert_eq!(stats.timeouts, 17);

    with_server_within(1 << 20, ServerLimits::default(), |addr| {
        for (path, kind, form) in cases {
            let request =
                head(path, kind, "Content-Length: 1048576\r\n\r\n") + &"x".repeat(1 << 20);
            check(&exchange(addr, request.as_bytes()), path, form, "memory limit reached");
        }
    });
}

/// The limit is less than any process takes, so it is always reached. Small bodies are accepted all
/// the same.
#[test]
fn at_the_memory_limit_a_large_body_is_rejected_before_it_is_held() {
    with_server_within(1 << 20, ServerLimits::default(), |addr| {
        let post = |framing: &str| format!("POST /x HTTP/1.1\r\n{CLOSE}{framing}\r\n\r\n");
        let small = exchange(addr, (post("Content-Length: 4") + "abcd").as_bytes());
        assert_eq!(statuses(&small), [200], "{small}");

        let body = "x".repeat(1 << 20);
        let chunked = format!("{}100000\r\n{body}\r\n", post("Transfer-Encoding: chunked"));
        for request in [post("Content-Length: 1048576") + &body, chunked] {
            let response = exchange(addr, request.as_bytes());
            assert_eq!(statuses(&response), [429], "{response}");
            assert!(response.contains("Retry-After: 5\r\n"), "{response}");
            assert!(response.contains("memory limit reached"), "{response}");
        }
    });
}

/// A head as large as Go's servers accept, sent in one piece or in many, and after another request.
#[test]
fn a_large_head_is_accepted_up_to_its_limit() {
    with_server(ServerLimits::default(), |addr| {
        let head = |bytes: usize| {
            let rest = format!("GET /large?a= HTTP/1.1\r\n{CLOSE}\r\n").len();
            format!("GET /large?a={} HTTP/1.1\r\n{CLOSE}\r\n", "x".repeat(bytes - rest))
        };
        let limit = ServerLimits::default().head_bytes;
        for bytes in [17 << 10, 100_000, limit] {
            let response = exchange(addr, head(bytes).as_bytes());
            assert_eq!(statuses(&response), [200], "{bytes} bytes");
            assert!(response.len() > bytes, "all of the parameter is there: {}", response.len());
        }
        let rejected = exchange(addr, head(limit + 1).as_bytes());
        assert_eq!(statuses(&rejected), [431]);
        assert!(rejected.contains(&format!("at most {limit} bytes")), "{rejected}");

        let mut client = connect(addr);
        let behind = format!("GET /first HTTP/1.1\r\nHost: x\r\n\r\n{}", head(300_000));
        for piece in behind.as_bytes().chunks(50_000) {
            client.write_all(piece).unwrap();
            std::thread::sleep(Duration::from_millis(5));
        }
        assert_eq!(statuses(&read_all(&mut client)), [200, 200]);
    });
}

/// A client gets no more memory than it has sent bytes for. At the memory limit heads that are not
/// small are rejected; others are served.
#[test]
fn at_the_memory_limit_a_large_head_is_rejected_before_it_is_held() {
    with_server_within(1 << 20, ServerLimits::default(), |addr| {
        let small = exchange(addr, format!("GET /x HTTP/1.1\r\n{CLOSE}\r\n").as_bytes());
        assert_eq!(statuses(&small), [200], "{small}");
        for bytes in [100 << 10, 1 << 20] {
            let head = format!("GET /x?a={} HTTP/1.1\r\n{CLOSE}\r\n", "x".repeat(bytes));
            let response = exchange(addr, head.as_bytes());
            assert_eq!(statuses(&response), [429], "{response}");
            assert!(response.contains("Retry-After: 5\r\n"), "{response}");
            assert!(response.contains("the head is rejected for now after "), "{response}");
        }
    });
}

/// The kernel's buffers accept part of a large response at once, which does not show that the
/// client reads.
#[test]
fn a_client_that_reads_nothing_times_out() {
    let limits = ServerLimits { write_timeout: Duration::from_millis(300), ..short() };
    let stats = with_server(limits, |addr| {
        let mut client = connect(addr);
        client.write_all(format!("GET /huge HTTP/1.1\r\n{CLOSE}\r\n").as_bytes()).unwrap();

        // Only a write shows that the server has closed the connection without reading from it.
        let begun = Instant::now();
        while client.write_all(b"\n").is_ok() {
            assert!(begun.elapsed() < STUCK / 6, "the connection is still open");
            std::thread::sleep(Duration::from_millis(50));
        }

        let mut response = Vec::new();
        let read = client.read_to_end(&mut response);
        assert!(read.is_err() || response.len() < HUGE, "{} bytes came", response.len());
    });
    assert_eq!(stats.timeouts, 1);
}
