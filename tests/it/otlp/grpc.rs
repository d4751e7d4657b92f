//! OTLP over gRPC, with `h2` as the client and with frames that no client should send.

use crate::harness::{Node, PATIENCE, assert_contains, gzip, now_ms};
use crate::limits::start_with;
use bytes::Bytes;
use h2::client::SendRequest;
use http::HeaderMap;
use m3_formats::proto::put_bytes;
use m3_io::driver::Driver;
use m3_io::net::PolledStream;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

const EXPORT: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

fn field(number: u64, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes(&mut out, number, bytes);
    out
}

/// A request with `count` series of a gauge, each with the value 1 and without a time.
fn gauges(name: &str, count: usize) -> Vec<u8> {
    let point = |n: usize| {
        let attribute = [field(1, b"n"), field(2, &field(1, n.to_string().as_bytes()))].concat();
        field(1, &[&field(7, &attribute)[..], &[0x21], &1.0_f64.to_le_bytes()].concat())
    };
    let points = Vec::from_iter((0..count).flat_map(point));
    field(1, &field(2, &field(2, &[field(1, name.as_bytes()), field(5, &points)].concat())))
}

fn message(flag: u8, bytes: &[u8]) -> Vec<u8> {
    [&[flag][..], &(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// Runs `calls` on one connection.
fn connected(addr: SocketAddr, calls: impl AsyncFnOnce(&Channel)) {
    let run = async {
        let stream = m3_io::net::TcpStream::connect(addr).await.unwrap();
        let (sender, connection) = h2::client::handshake(PolledStream::new(stream)).await.unwrap();
        m3_io::spawn(async { drop(connection.await) });
        calls(&Channel(sender)).await;
    };
    m3_io::runtime::run_here(Driver::Epoll, run).unwrap();
}

struct Channel(SendRequest<Bytes>);

impl Channel {
    /// The headers and trailers of a call.
    async fn call(&self, path: &str, headers: &[(&str, &str)], body: Vec<u8>) -> HeaderMap {
        let mut request = http::Request::post(format!("http://node{path}"));
        for (name, value) in headers.iter().chain(&[("content-type", "application/grpc")]) {
            request = request.header(*name, *value);
        }
        let mut sender = self.0.clone().ready().await.unwrap();
        let (response, mut stream) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        stream.send_data(body.into(), true).unwrap();

        let (mut head, mut body) = response.await.unwrap().into_parts();
        if !head.headers.contains_key("grpc-status") {
            while body.data().await.is_some() {}
            head.headers.extend(body.trailers().await.unwrap().unwrap());
        }
        head.headers
    }
}

#[test]
fn calls_of_one_connection_are_stored_and_bad_ones_affect_no_other() {
    let node = start_with("http: {bodyBytesMax: 2MiB}", &[]);
    connected(node.api, async |channel| {
        let good = message(0, &gauges("bad", 1));
        for (path, encoding, body, code, text) in [
            ("/other/Export", "gzip", good.clone(), "12", "only metrics"),
            (EXPORT, "gzip", Vec::new(), "3", "it is missing"),
            (EXPORT, "gzip", good[..9].to_vec(), "3", "shorter than its length"),
            (EXPORT, "gzip", good.repeat(2), "3", "more bytes follow"),
            (EXPORT, "gzip", message(2, b""), "3", "compression flag"),
            (EXPORT, "gzip", message(1, b"no gzip"), "3", "gzip"),
            (EXPORT, "gzip", message(0, b"\x0a\x7f"), "3", "OTLP request"),
            (EXPORT, "gzip", vec![0, 0xff, 0, 0, 0], "8", "too large"),
            (EXPORT, "identity", message(1, b"a"), "3", "without a grpc-encoding"),
            (EXPORT, "br", message(1, b"a"), "12", "use gzip"),
        ] {
            let status = channel.call(path, &[("grpc-encoding", encoding)], body).await;
            assert_eq!(status["grpc-status"], code, "{status:?}");
            assert_contains(status["grpc-message"].to_str().unwrap(), &[text]);
            assert!(!status.contains_key("grpc-status-details-bin"), "{status:?}");
        }

        // More calls than streams, and a message of several windows.
        let small = (0..100).map(|n| message(1, &gzip(&gauges(&format!("m{n}"), 10))));
        let bodies = small.chain([message(0, &gauges("m", 40_000))]);
        let calls = bodies.map(|body| channel.call(EXPORT, &[("grpc-encoding", "gzip")], body));
        for status in m3_io::join_all(calls).await {
            assert_eq!(status["grpc-status"], "0", "{status:?}");
        }
    });
    assert_eq!(node.client().number("count({n!=\"\"})", now_ms()), 41_000.0);
}

#[test]
fn the_second_port_has_the_limits_and_headers_of_http_and_serves_no_query() {
    let node = start_with(
        "limits: {seriesPerNamespaceMax: 10}",
        &["--otlp.listen", "127.0.0.1:0", "--cores", "0"],
    );
    let addr = crate::lines::listener_addr(&node, "otlp");
    connected(addr, async |channel| {
        let tags = [("m3-map-tags-json", r#"{"tagMappers":[{"write":{"tag":"a","value":"b"}}]}"#)];
        let status = channel.call(EXPORT, &tags, message(0, &gauges("m", 20))).await;
        assert_eq!(status["grpc-status"], "8", "{status:?}");
        assert_eq!(status["google.rpc.retryinfo-bin"], "CgIIAQ");
    });

    assert_eq!(node.client().number("count(m{a=\"b\"})", now_ms()), 10.0);
    crate::harness::Client::new(addr).get("/api/v1/query?query=m").expect(404);
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = (payload.len() as u32).to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn headers(stream: u32) -> Vec<u8> {
    // POST and http are in HPACK's static table.
    let mut block = vec![0x83, 0x86];
    for (name, value) in [(":path", EXPORT), ("content-type", "application/grpc")] {
        block.push(0);
        for text in [name, value] {
            block.push(text.len() as u8);
            block.extend(text.as_bytes());
        }
    }
    frame(HEADERS, 4, stream, &block)
}

fn open(node: &Node, frames: &[u8]) -> TcpStream {
    let mut socket = TcpStream::connect(node.api).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    socket.write_all(&[preface, &frame(SETTINGS, 0, 0, b"")[..], frames].concat()).unwrap();
    socket
}

/// The error code of the next RST_STREAM or GOAWAY.
fn next_error(socket: &mut TcpStream, kind: u8) -> u8 {
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        socket.read_exact(&mut payload).unwrap();
        if head[3] == kind {
            return payload[if kind == GOAWAY { 7 } else { 3 }];
        }
    }
}

#[test]
fn floods_of_streams_meet_their_limits_and_a_stop_sends_goaway() {
    let mut node = Node::start(&["--cores", "0"]);
    let streams = |count: u32| (0..count).map(|n| 2 * n + 1);
    let before_mib = node.resident_mib();

    // Each stream announces 16 MiB, which takes no memory before it arrives.
    let announce = |id| [headers(id), frame(DATA, 0, id, &[0, 1, 0, 0, 0])].concat();
    let announced = Vec::from_iter(streams(33).flat_map(announce));
    let mut sockets = Vec::from_iter((0..50).map(|_| open(&node, &announced)));
    for socket in &mut sockets {
        while next_error(socket, RST_STREAM) != u32::from(h2::Reason::REFUSED_STREAM) as u8 {}
    }
    assert!(node.resident_mib() < before_mib + 64, "{before_mib} to {}", node.resident_mib());
    drop(sockets);

    let reset = |id| [headers(id), frame(RST_STREAM, 0, id, &[0, 0, 0, 8])].concat();
    let mut socket = open(&node, &Vec::from_iter(streams(1000).flat_map(reset)));
    assert_eq!(
        u32::from(next_error(&mut socket, GOAWAY)),
        u32::from(h2::Reason::ENHANCE_YOUR_CALM)
    );

    let mut idle = open(&node, b"");
    idle.peek(&mut [0]).unwrap();
    node.client().write("up", &[(now_ms(), 1.0)]).expect(200);
    assert_eq!(node.terminate().0.code(), Some(0));
    assert_eq!(next_error(&mut idle, GOAWAY), 0);
}
