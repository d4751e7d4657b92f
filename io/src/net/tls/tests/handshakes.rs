//! How connections begin: tickets, new certificates, and clients that do it wrong.

use std::io::{Read, Write};
use std::sync::Arc;

use super::super::handshake::HANDSHAKES_MAX;
use super::super::{Acceptor, ClientAuth, HandshakeFailure, Options, Version};
use super::{Authority, Running, client, connect, echo};
use crate::testing::on_each;
use rustls::{ClientConfig, HandshakeKind};

/// Exchanges bytes on a new connection, and returns how its handshake went.
async fn exchange(running: &Running, config: &Arc<ClientConfig>) -> HandshakeKind {
    let addr = running.addr;
    let config = Arc::clone(config);
    client(move || {
        let mut stream = connect(addr, &config);
        stream.write_all(b"ask").unwrap();
        stream.read_exact(&mut [0; 3]).unwrap();
        stream.conn.handshake_kind().unwrap()
    })
    .await
}

#[test]
fn a_returning_client_resumes_its_session() {
    on_each(|_| async {
        let ca = Authority::new();
        for version in [&rustls::version::TLS13, &rustls::version::TLS12] {
            let running = Running::start(ca.options(), echo);
            let config = Arc::new(ca.trusted_with(None, &[version]));
            assert_eq!(exchange(&running, &config).await, HandshakeKind::Full);
            for _ in 0..5 {
                assert_eq!(exchange(&running, &config).await, HandshakeKind::Resumed);
            }
            let counts = running.stop().await;
            assert_eq!((counts.done, counts.resumed), (6, 5));
            assert!(counts.work_ns > 0);
        }
    });
}

/// Otherwise a certificate would be good for hours after its end.
#[test]
fn certificates_of_clients_are_verified_each_time() {
    on_each(|_| async {
        let ca = Authority::new();
        let client_auth = ClientAuth::RequireAndVerify;
        let options = Options { client_auth, client_ca: Some(ca.pem()), ..ca.options() };
        let running = Running::start(options, echo);
        let config = Arc::new(ca.trusted(Some(&ca.client(&["a"]))));
        for _ in 0..3 {
            assert_eq!(exchange(&running, &config).await, HandshakeKind::Full);
        }
        running.stop().await;
    });
}

#[test]
fn a_new_certificate_holds_from_the_next_connection_on() {
    on_each(|_| async {
        let old = Authority::new();
        let new = Authority::new();
        let running = Running::start(old.options(), echo);
        let addr = running.addr;
        let config = Arc::new(old.trusted(None));
        let (mut open, config) = client(move || {
            let mut stream = connect(addr, &config);
            stream.write_all(b"ask").unwrap();
            stream.read_exact(&mut [0; 3]).unwrap();
            (stream, config)
        })
        .await;

        running.tls.set(Some(Acceptor::new(new.options()).unwrap()));
        assert_eq!(exchange(&running, &Arc::new(new.trusted(None))).await, HandshakeKind::Full);

        let rejected = client(move || {
            open.write_all(b"ask").unwrap();
            open.read_exact(&mut [0; 3]).unwrap();
            // Its ticket is worth nothing, and so is the CA it trusts.
            let mut stream = connect(addr, &config);
            stream.write_all(b"ask").unwrap_err().to_string()
        })
        .await;
        assert!(rejected.contains("invalid peer certificate"), "{rejected}");
        running.tls.set(None);

        let plain = client(move || {
            let mut stream = std::net::TcpStream::connect(addr).unwrap();
            stream.write_all(b"ask").unwrap();
            let mut got = [0; 3];
            stream.read_exact(&mut got).unwrap();
            got
        })
        .await;
        assert_eq!(&plain, b"ask");
        running.stop().await;
    });
}

#[test]
fn clients_that_do_not_speak_tls_get_an_error_or_are_counted() {
    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), echo);
        let addr = running.addr;
        let tell = |bytes: &'static [u8]| {
            client(move || {
                let mut stream = std::net::TcpStream::connect(addr).unwrap();
                stream.write_all(bytes).unwrap();
                let mut got = Vec::new();
                let _ = stream.read_to_end(&mut got);
                String::from_utf8_lossy(&got).into_owned()
            })
        };

        for request in [
            &b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..],
            b"POST /api/v1/write HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello",
            b"O",
        ] {
            let got = tell(request).await;
            assert!(got.starts_with("HTTP/1.0 400 Bad Request\r\n"), "{got}");
            assert!(got.ends_with("\r\n\r\nClient sent an HTTP request to an HTTPS server.\n"));
        }

        running.failed(HandshakeFailure::PlainHttp, 3).await;
        assert_eq!(tell(b"\0\0\0\0").await, "");
        running.failed(HandshakeFailure::NotTls, 1).await;

        // Like TLS at first.
        tell(b"\x16\x03\x01\xff\xff and then garbage").await;
        tell(b"\x16\x03\x01\x00\x05\x01\xff\xff\xff\xff").await;
        running.failed(HandshakeFailure::Protocol, 2).await;
        drop(client(move || std::net::TcpStream::connect(addr).unwrap()).await);
        running.failed(HandshakeFailure::Closed, 1).await;
        assert_eq!(running.stop().await.done, 0);
    });
}

#[test]
fn versions_suites_and_curves_are_agreed_on_or_the_failure_is_counted() {
    on_each(|_| async {
        let ca = Authority::new();
        let options = Options {
            min_version: Version::Tls13,
            max_version: Version::Tls13,
            curve_preferences: vec!["CurveP384".to_owned()],
            ..ca.options()
        };
        let running = Running::start(options, echo);

        // It offers another curve first and is asked for this one.
        let kind = exchange(&running, &Arc::new(ca.trusted(None))).await;
        assert_eq!(kind, HandshakeKind::FullWithHelloRetryRequest);

        let addr = running.addr;
        let old = ca.trusted_with(None, &[&rustls::version::TLS12]);
        let rejected = client(move || {
            connect(addr, &Arc::new(old)).write_all(b"ask").unwrap_err().to_string()
        })
        .await;
        assert!(rejected.contains("ProtocolVersion"), "{rejected}");

        running.failed(HandshakeFailure::Incompatible, 1).await;
        running.stop().await;
    });
}

/// As with an RSA key, whose signature takes as long as many requests.
#[test]
fn signatures_may_be_made_on_another_thread() {
    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), echo);
        let slow = Acceptor { is_slow: true, ..Acceptor::new(ca.options()).unwrap() };
        running.tls.set(Some(slow));
        let config = Arc::new(ca.trusted(None));
        assert_eq!(exchange(&running, &config).await, HandshakeKind::Full);
        assert_eq!(exchange(&running, &config).await, HandshakeKind::Resumed);
        running.stop().await;
    });
}

/// Those that never finish cannot keep others out.
#[test]
fn the_oldest_handshake_is_evicted_at_the_limit() {
    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), echo);
        let addr = running.addr;

        let connects = move |count: usize| {
            client(move || {
                let stall = |_| {
                    let mut stream = std::net::TcpStream::connect(addr).unwrap();
                    stream.write_all(b"\x16\x03\x01\x02\x00\x01").unwrap();
                    stream
                };
                (0..count).map(stall).collect::<Vec<_>>()
            })
        };
        let mut stalled = connects(HANDSHAKES_MAX + 3).await;
        running.failed(HandshakeFailure::Crowded, 3).await;

        let mut last = stalled.split_off(3);
        let ended =
            client(move || stalled.iter_mut().all(|s| matches!(s.read(&mut [0]), Ok(0) | Err(_))));
        assert!(ended.await, "the first ones were closed");
        assert_eq!(exchange(&running, &Arc::new(ca.trusted(None))).await, HandshakeKind::Full);
        running.failed(HandshakeFailure::Crowded, 4).await;

        let open = client(move || {
            let last = last.pop().unwrap();
            last.set_nonblocking(true).unwrap();
            let open = (&last).read(&mut [0]).unwrap_err().kind() == std::io::ErrorKind::WouldBlock;
            drop(last);
            open
        });
        assert!(open.await, "the last one still has its time");
        running.stop().await;
    });
}
