//! The health check command, when a node, some other server or nothing listens on the port.

use super::{HEAD_BYTES_MAX, HealthError, Healthy, check, local_address, status_line};
use m3_io::time;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

/// Starts a server that responds to one connection with `pieces`, then waits until it is closed.
fn server(pieces: &'static [&'static [u8]]) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();

    std::thread::Builder::new()
        .spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 4096];
            let read = stream.read(&mut request).unwrap();
            assert!(request[..read].starts_with(b"GET /health HTTP/1.1\r\nHost: "));

            stream.set_nodelay(true).unwrap();
            for piece in pieces {
                stream.write_all(piece).unwrap();
            }

            // Keeps the connection open until the client has read the response.
            let _ = stream.read(&mut request);
        })
        .unwrap();
    addr
}

#[test]
fn a_node_is_healthy() {
    let addr = server(&[b"HTTP/1.1 2", b"00 OK\r", b"\n", b"Content-Length: 0\r\n\r\n"]);
    assert_eq!(check(addr, "/health", None).unwrap(), Healthy::Responded(addr));
}

#[test]
fn another_response_is_shown() {
    let addr = server(&[b"HTTP/1.1 503 Service Unavailable\r\n\r\n"]);
    let text = check(addr, "/health", None).unwrap_err().to_string();
    assert!(text.contains("503 Service Unavailable"), "{text}");
    let text =
        check(server(&[b"SSH-2.0-OpenSSH_9.2\r\n"]), "/health", None).unwrap_err().to_string();
    assert!(text.contains("SSH-2.0"), "{text}");
}

#[test]
fn a_closed_port_is_named() {
    let addr = ([127, 0, 0, 1], m3_testing::own_port()).into();
    let error = check(addr, "/health", None).unwrap_err();
    assert!(matches!(&error, HealthError::NoResponse { source, .. }
        if source.kind() == ErrorKind::ConnectionRefused));
    assert!(error.to_string().contains(&addr.to_string()), "{error}");
}

#[test]
fn silence_and_endless_lines_end() {
    let within = |ms| time::now().plus(Duration::from_millis(ms));
    let error = status_line(server(&[b"HTTP/1.1 "]), "/health", None, within(50)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    static LONG: [u8; HEAD_BYTES_MAX + 1] = [b'x'; HEAD_BYTES_MAX + 1];
    static LONG_LINE: &[&[u8]] = &[&LONG];
    let error = status_line(server(LONG_LINE), "/health", None, within(10_000)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidData);
}

#[test]
fn the_unspecified_address_is_this_machine() {
    for (listen, expected) in [
        ("0.0.0.0:7201", "127.0.0.1:7201"),
        ("[::]:1", "127.0.0.1:1"),
        ("192.0.2.7:80", "192.0.2.7:80"),
    ] {
        assert_eq!(local_address(listen.parse().unwrap()).to_string(), expected);
    }
}

#[test]
fn the_reason_of_an_error_is_shown() {
    let addr = server(&[b"HTTP/1.1 503 Service Unavailable\r\n\r\n{\"error\":\"no quorum\"}\n"]);
    let text = check(addr, "/health", None).unwrap_err().to_string();
    assert!(text.contains("no quorum"), "{text}");
}
