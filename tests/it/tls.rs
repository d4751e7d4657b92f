//! TLS as other programs see it: curl and openssl at a real node, and clients that never finish
//! their handshake while an ordinary one is served.

use crate::access::peers::certify;
use crate::harness::{
    Node, PATIENCE, SetOnDrop, now_ms, parse_exposition, read_response, until, wait_until,
};
use m3_io::net::tls::client::{Client, TlsStream};
use m3_testing::{Random, TempDir, peer};
use std::fs;
use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A node with the certificate in `dir` and more lines of `tls_server_config`.
fn start(dir: &Arc<TempDir>, more: &str) -> Node {
    let file = dir.path().join("web.yml");
    let text = format!("tls_server_config:\n  cert_file: cert.pem\n  key_file: key.pem\n{more}");
    fs::write(&file, text).unwrap();
    Node::start_in(dir, &["--cores", "0,1", "--web.config.file", file.to_str().unwrap()])
}

/// What a program prints, and whether it succeeds.
fn run(program: &Path, dir: &Path, input: &[u8], args: &[&str]) -> (bool, String) {
    let mut child = Command::new(program)
        .args(args)
        .current_dir(dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let _ = child.stdin.take().unwrap().write_all(input);
    let output = child.wait_with_output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

fn connect(client: &Client, addr: SocketAddr) -> TlsStream {
    let socket = TcpStream::connect(addr).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.set_write_timeout(Some(PATIENCE)).unwrap();
    socket.set_nodelay(true).unwrap();
    client.connect("localhost", socket).unwrap()
}

/// Sends a request and returns status and text of the response.
fn send(stream: &mut TlsStream, request: &str) -> std::io::Result<(u16, String)> {
    stream.write_all(request.as_bytes())?;
    stream.flush()?;
    let response = read_response(&mut BufReader::new(stream), false)?;
    Ok((response.status, response.text()))
}

fn trusted(dir: &TempDir) -> Client {
    Client::trusting(&fs::read(dir.path().join("cert.pem")).unwrap()).unwrap()
}

fn metrics(client: &Client, node: &Node) -> std::collections::HashMap<String, f64> {
    let get = "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n";
    let (status, text) = send(&mut connect(client, node.metrics), get).unwrap();
    assert_eq!(status, 200);
    parse_exposition(&text)
}

#[test]
#[ignore = "system"]
fn curl_writes_and_reads_with_keys_of_both_kinds() {
    let (Some(curl), Some(openssl)) = (peer("curl"), peer("openssl")) else { return };
    for kind in [&["rsa:2048"][..], &["ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]] {
        let dir = Arc::new(TempDir::new("tls"));
        let names = "subjectAltName=DNS:localhost,IP:127.0.0.1";
        let mut args = vec!["req", "-x509", "-nodes", "-days", "2", "-subj", "/CN=m3ring"];
        args.extend(["-addext", names, "-keyout", "key.pem", "-out", "cert.pem", "-newkey"]);
        args.extend(kind);

        let (made, output) = run(&openssl, dir.path(), b"", &args);
        assert!(made, "{output}");

        let node = start(&dir, "");
        let body: String = (0..20_000).map(|n| format!("m{{n=\"{n}\"}} {n}\n")).collect();
        let import = format!("https://{}/api/v1/import/prometheus", node.api);
        let query = format!("https://{}/api/v1/query?query=m%3E%3D0", node.api);

        for version in ["1.2", "1.3"] {
            let common = ["-sS", "--fail", "--cacert", "cert.pem", "--tls-max", version];
            let with = |more: &[&str], input: &[u8]| {
                let (good, text) = run(&curl, dir.path(), input, &[&common[..], more].concat());
                assert!(good, "TLS {version}, {kind:?}: {text:.300}");
                text
            };
            with(&["--data-binary", "@-", &import], body.as_bytes());

            // Two on one connection.
            let text = with(&[&query, &query], b"");
            assert_eq!(text.matches("\"n\":\"19999\"").count(), 2, "{text:.300}");
        }

        let (_, text) = run(&curl, dir.path(), b"", &["-sS", &format!("http://{}/", node.api)]);
        assert_eq!(text, "Client sent an HTTP request to an HTTPS server.\n");

        let plain = "m3ring_tls_handshake_failures_total{reason=\"plain_http\"}";
        let counted = || Some(metrics(&trusted(&dir), &node)).filter(|counts| counts[plain] > 0.0);
        let counts = until("the failure is counted", PATIENCE, counted);
        assert_eq!(counts[plain], 1.0);
        assert!(counts["m3ring_tls_handshakes_total"] >= 4.0);

        let expiry_s = counts["m3ring_tls_certificate_expiry_timestamp_seconds"];
        let left_s = expiry_s - now_ms() as f64 / 1e3;
        assert_eq!((left_s / 3600.0).round(), 48.0, "the certificate is valid for two days");
    }
}

#[test]
fn openssl_resumes_a_session_on_any_core() {
    let Some(openssl) = peer("openssl") else { return };
    let dir = Arc::new(TempDir::new("tls"));
    certify(&dir);

    let node = start(&dir, "");
    let addr = node.api.to_string();

    for version in ["-tls1_2", "-tls1_3"] {
        // A request, so that the ticket of TLS 1.3 has come when the connection ends.
        let input = b"GET /health HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
        let args = ["s_client", "-connect", &addr, "-CAfile", "cert.pem", "-ign_eof", version];
        let first = [&args[..], &["-alpn", "http/1.1", "-sess_out", "session"]].concat();
        let (_, text) = run(&openssl, dir.path(), input, &first);
        assert!(text.contains("Verify return code: 0 (ok)"), "{text}");
        assert!(text.contains("ALPN protocol: http/1.1"), "{text}");
        assert!(text.contains("HTTP/1.1 200 OK"), "{text}");

        // The kernel chooses the core again each time.
        for _ in 0..8 {
            let again = [&args[..], &["-sess_in", "session"]].concat();
            let (_, text) = run(&openssl, dir.path(), input, &again);
            assert!(text.contains("Reused, TLSv1."), "{version}: {text}");
        }
    }

    let counts = metrics(&trusted(&dir), &node);
    assert_eq!(counts["m3ring_tls_resumed_total"], 16.0);
}

/// The first record of a client.
fn client_hello(client: &Client) -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut stream = connect(client, listener.local_addr().unwrap());
    stream.socket().set_nonblocking(false).unwrap();

    let (mut server, _) = listener.accept().unwrap();
    let reading = std::thread::spawn(move || {
        let mut head = [0; 5];
        server.read_exact(&mut head).unwrap();
        let mut record = vec![0; usize::from(u16::from_be_bytes([head[3], head[4]]))];
        server.read_exact(&mut record).unwrap();
        [&head[..], &record].concat()
    });

    // The server never responds.
    assert!(stream.write_all(b"x").is_err());
    reading.join().unwrap()
}

/// Writes and reads on one connection and on new ones, until `stop` is set. Counts its rounds
/// in `done`, and returns the time of the slowest.
fn write_and_read(
    client: &Client,
    addr: SocketAddr,
    stop: &AtomicBool,
    done: &AtomicU64,
) -> Duration {
    let mut rounds = 0;
    let mut slowest = Duration::ZERO;
    let mut kept = connect(client, addr);

    while !stop.load(Ordering::Relaxed) {
        rounds += 1;
        let begun = Instant::now();
        let body = format!("healthy {rounds} {}\n", now_ms());
        let post = format!(
            "POST /api/v1/import/prometheus HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        assert!(send(&mut kept, &post).unwrap().0 < 300, "round {rounds}");

        let get = "GET /api/v1/query?query=healthy HTTP/1.1\r\nHost: x\r\n\r\n";
        let (status, text) = send(&mut connect(client, addr), get).unwrap();
        assert!(status == 200 && text.contains(&format!("\"{rounds}\"")), "{status} {text}");
        slowest = slowest.max(begun.elapsed());
        done.store(rounds, Ordering::Relaxed);
    }

    slowest
}

/// Runs `attack` while an ordinary client is served, whose count of rounds it gets.
fn beside(name: &str, client: &Client, node: &Node, attack: impl FnOnce(&AtomicU64)) {
    let stop = AtomicBool::new(false);
    let before = node.resident_mib();
    node.forget_peak();

    let rounds = AtomicU64::new(0);
    let slowest = std::thread::scope(|scope| {
        let healthy = scope.spawn(|| write_and_read(client, node.api, &stop, &rounds));
        let end = SetOnDrop(&stop);
        attack(&rounds);
        drop(end);
        healthy.join().unwrap()
    });

    let peak = node.peak_mib();
    let rounds = rounds.into_inner();
    println!("HOSTILE | {name} | {before} -> {peak} MiB | {rounds} rounds, slowest {slowest:?} |");
    assert!(peak < before + 256, "{name}: {peak} MiB, {before} were before");
}

#[test]
#[ignore = "long"]
fn handshakes_that_never_end_keep_nobody_out() {
    let dir = Arc::new(TempDir::new("tls"));
    certify(&dir);

    let node = start(&dir, "");
    let client = trusted(&dir);
    let addr = node.api;
    let hello = client_hello(&client);
    let begin = |bytes: &[u8]| {
        let mut stream = TcpStream::connect(addr).unwrap();
        let _ = stream.write_all(bytes);
        stream
    };

    let failures = |reason: &str| {
        metrics(&client, &node)
            [&format!("m3ring_tls_handshake_failures_total{{reason=\"{reason}\"}}")]
    };
    beside("handshakes that stall at each byte", &client, &node, |_| {
        let stalled: Vec<_> = (0..=hello.len()).map(|end| begin(&hello[..end])).collect();
        // They are closed when their time is over.
        let end = |mut stream: TcpStream| {
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            let _ = stream.read_to_end(&mut Vec::new());
        };
        stalled.into_iter().for_each(end);
        wait_until("stalled handshakes end", || failures("timeout") > hello.len() as f64 / 2.0);
    });

    let mut random = Random::new("handshakes_that_never_end_keep_nobody_out");
    beside("garbage in each byte", &client, &node, |_| {
        for at in 0..hello.len() {
            let mut other = hello.clone();
            other[at] ^= 1 << random.below(8u8);
            drop(begin(&other));
            drop(begin(&(0..at).map(|_| random.below(256) as u8).collect::<Vec<_>>()));
        }

        // As long as a message may be, and no end in sight.
        let mut endless = b"\x16\x03\x01\x40\x00\x01\x00\xff\xff".to_vec();
        endless.resize(5 + (16 << 10), 0);
        (0..20).for_each(|_| drop(begin(&endless.repeat(8))));
    });

    let count = crate::hostile::sockets(2000, 10_000);
    beside(&format!("{count} connections that send half a hello"), &client, &node, |rounds| {
        let mut stalled = Vec::new();
        while stalled.len() < count {
            // 512 newer handshakes would displace the ordinary client's, if that waits for a CPU.
            let before = rounds.load(Ordering::Relaxed);
            stalled.extend((0..count.min(200)).map(|_| begin(&hello[..hello.len() / 2])));
            wait_until("a round", || rounds.load(Ordering::Relaxed) > before);
        }

        // Each core has room for 512.
        if count > 1100 {
            wait_until("the first ones have to go", || failures("crowded") > 0.0);
        }
        drop(stalled);
    });

    beside("handshakes without a request", &client, &node, |_| {
        for _ in 0..count / 10 {
            let mut stream = connect(&client, addr);
            let _ = stream.flush();
        }
    });
}
