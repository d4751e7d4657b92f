//! A TLS stream behaves like a plain one for the server.

use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

use super::{Authority, PATIENCE, Running, Work, client, connect, echo};
use crate::net::TcpStream;
use crate::testing::on_each;
use crate::time::timeout;

const VERSIONS: [&rustls::SupportedProtocolVersion; 2] =
    [&rustls::version::TLS13, &rustls::version::TLS12];

/// Bytes in which a lost, doubled or moved part shows: no buffer is as long as what repeats.
fn pattern(len: usize) -> Vec<u8> {
    let part: Vec<_> =
        (0..65_521u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let mut all = part.repeat(len.div_ceil(part.len()));
    all.truncate(len);
    all
}

#[test]
fn bytes_come_as_they_were_sent_however_small_the_reads() {
    fn one_by_one(stream: TcpStream) -> Work {
        Box::pin(async move {
            let mut all = Vec::new();
            while all.len() < 40_000 {
                let (read, byte) = stream.read(Vec::with_capacity(1 + all.len() % 7)).await;
                assert!(read.unwrap() > 0);
                all.extend(byte);
            }
            stream.write_all(all).await.0.unwrap();
            stream.shutdown().unwrap();
        })
    }
    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), one_by_one);

        for version in VERSIONS {
            let addr = running.addr;
            let config = Arc::new(ca.trusted_with(None, &[version]));
            client(move || {
                let mut stream = connect(addr, &config);
                let sent = pattern(40_000);
                for piece in sent.chunks(1777) {
                    stream.write_all(piece).unwrap();
                }
                let mut got = Vec::new();
                stream.read_to_end(&mut got).unwrap();
                assert!(got == sent, "{} bytes came back, changed", got.len());
                assert_eq!(stream.conn.protocol_version(), Some(version.version));
            })
            .await;
        }

        assert_eq!(running.stop().await.done, 2);
    });
}

#[test]
fn large_bodies_pass_whole_in_both_directions() {
    const BYTES: usize = 64 << 20;
    /// Reads a body as an HTTP server does, and sends it back.
    fn body(stream: TcpStream) -> Work {
        Box::pin(async move {
            let mut body = Vec::new();
            while body.len() < BYTES {
                body.reserve_exact(body.len().max(64 << 10).min(BYTES - body.len()));
                let (read, back) = stream.read(body).await;
                body = back;
                assert!(read.unwrap() > 0);
            }

            let mut sent = 0;
            while sent < BYTES {
                let (written, back) = stream.write_from(body, sent).await;
                body = back;
                sent += written.unwrap();
            }
            stream.shutdown().unwrap();
        })
    }

    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), body);
        let addr = running.addr;
        let config = Arc::new(ca.trusted(None));
        client(move || {
            let sent = pattern(BYTES);
            let mut stream = connect(addr, &config);
            stream.write_all(&sent).unwrap();
            let mut got = Vec::with_capacity(BYTES);
            stream.read_to_end(&mut got).unwrap();
            assert!(got == sent, "the body changed on its way");
        })
        .await;
        running.stop().await;
    });
}

#[test]
fn a_half_closed_client_still_gets_its_response() {
    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), |stream| {
            Box::pin(async move {
                let mut all = Vec::with_capacity(100);
                loop {
                    let (read, back) = stream.read(all).await;
                    all = back;
                    if read.unwrap() == 0 {
                        break;
                    }
                }

                assert!(stream.is_peer_closed());
                all.extend(b" and the answer");
                stream.write_all(all).await.0.unwrap();
                stream.shutdown().unwrap();
            })
        });

        for version in VERSIONS {
            let addr = running.addr;
            let config = Arc::new(ca.trusted_with(None, &[version]));
            let got = client(move || {
                let mut stream = connect(addr, &config);
                stream.write_all(b"the request").unwrap();
                stream.conn.send_close_notify();
                stream.flush().unwrap();
                let mut got = String::new();
                stream.read_to_string(&mut got).unwrap();
                got
            })
            .await;
            assert_eq!(got, "the request and the answer");
        }

        running.stop().await;
    });
}

/// Someone on the way could cut a connection, but cannot make its end look like one.
#[test]
fn eof_without_close_notify_is_an_error() {
    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), |stream| {
            Box::pin(async move {
                let (read, buf) = stream.read(Vec::with_capacity(100)).await;
                assert_eq!((read.unwrap(), &*buf), (4, &b"half"[..]));
                let (end, _) = stream.read(buf).await;
                assert_eq!(end.unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
                assert!(stream.is_peer_closed());
            })
        });
        let addr = running.addr;
        let config = Arc::new(ca.trusted(None));

        client(move || {
            let mut stream = connect(addr, &config);
            stream.write_all(b"half").unwrap();
            stream.sock.shutdown(std::net::Shutdown::Write).unwrap();
            // The server ends it in the proper way.
            assert_eq!(stream.read(&mut [0; 10]).unwrap(), 0);
        })
        .await;
        running.stop().await;
    });
}

#[test]
fn a_cancelled_read_loses_nothing() {
    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), |stream| {
            Box::pin(async move {
                let mut all = Vec::new();
                let mut cancelled = 0;
                while all.len() < 300_000 {
                    let read = stream.read(Vec::with_capacity(5000));
                    match timeout(Duration::from_micros(300), read).await {
                        Ok((read, part)) => {
                            assert!(read.unwrap() > 0);
                            all.extend(part);
                        }
                        Err(_) => cancelled += 1,
                    }
                }

                assert!(cancelled > 0, "none was canceled");
                assert!(all == pattern(300_000), "bytes are missing");
                stream.write_all(b"whole".to_vec()).await.0.unwrap();
            })
        });

        let addr = running.addr;
        let config = Arc::new(ca.trusted(None));

        client(move || {
            let mut stream = connect(addr, &config);
            for piece in pattern(300_000).chunks(30_000) {
                stream.write_all(piece).unwrap();
                crate::blocking::sleep(Duration::from_millis(2));
            }
            let mut got = [0; 5];
            stream.read_exact(&mut got).unwrap();
            assert_eq!(&got, b"whole");
        })
        .await;
        running.stop().await;
    });
}

#[test]
fn a_client_that_leaves_is_noticed_and_what_it_had_sent_is_kept() {
    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), |stream| {
            Box::pin(async move {
                let (read, _) = stream.read(Vec::with_capacity(3)).await;
                assert_eq!(read.unwrap(), 3);
                assert!(!stream.is_peer_closed(), "it has sent more");
                let (read, rest) = stream.read(Vec::with_capacity(100)).await;
                assert_eq!((read.unwrap(), &*rest), (4, &b"more"[..]));
                stream.write_all(b"go".to_vec()).await.0.unwrap();
                timeout(PATIENCE, stream.peer_closed()).await.unwrap();
            })
        });
        let addr = running.addr;
        let config = Arc::new(ca.trusted(None));

        client(move || {
            let mut stream = connect(addr, &config);
            stream.write_all(b"onemore").unwrap();
            stream.read_exact(&mut [0; 2]).unwrap();
            stream.conn.send_close_notify();
            stream.flush().unwrap();
            // The socket stays open: only TLS says that no more comes.
            assert_eq!(stream.read(&mut [0; 10]).unwrap(), 0);
        })
        .await;
        running.stop().await;
    });
}

#[test]
fn keys_change_in_the_middle() {
    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), echo);
        let addr = running.addr;
        let config = Arc::new(ca.trusted(None));

        client(move || {
            let mut stream = connect(addr, &config);
            let mut got = vec![0; 50_000];
            for round in 0..20 {
                let sent = pattern(50_000 - round);
                stream.write_all(&sent).unwrap();
                if round > 0 {
                    stream.conn.refresh_traffic_keys().unwrap();
                }
                stream.read_exact(&mut got[..sent.len()]).unwrap();
                assert!(got[..sent.len()] == sent, "round {round}");
            }
        })
        .await;
        running.stop().await;
    });
}

/// A slow reader must not keep the node's memory, nor lose a part of the response.
#[test]
fn a_client_that_reads_late_gets_everything() {
    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), |stream| {
            Box::pin(async move {
                let (written, _) = stream.write_all(pattern(16 << 20)).await;
                written.unwrap();
                stream.shutdown().unwrap();
            })
        });
        let addr = running.addr;
        let config = Arc::new(ca.trusted(None));

        client(move || {
            let mut stream = connect(addr, &config);
            stream.flush().unwrap();
            crate::blocking::sleep(Duration::from_millis(100));
            let mut got = Vec::new();
            stream.read_to_end(&mut got).unwrap();
            assert!(got == pattern(16 << 20), "{} bytes", got.len());
        })
        .await;
        running.stop().await;
    });
}
