//! The client's end: connections that the node opens.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Authority, Options, PATIENCE, Running, echo};
use crate::net::tls::{ClientAuth, Connector};
use crate::net::{PolledStream, TcpListener, TcpStream, connect};
use crate::testing::on_each;
use crate::{spawn_join, time};

fn connector(ca: &Authority) -> Connector {
    Connector::new(&ca.pem(), None, &["http/1.1"]).unwrap()
}

/// Sends `bytes`, in pieces, and returns as many that come back.
async fn echoed(stream: &TcpStream, bytes: Vec<u8>) -> Vec<u8> {
    let writer = stream.clone();
    let len = bytes.len();
    let written = spawn_join(async move { writer.write_all(bytes).await.0 });
    let mut got = Vec::with_capacity(len);
    while got.len() < len {
        let (read, back) = stream.read(got).await;
        got = back;
        assert!(read.unwrap() > 0, "it ends after {} bytes", got.len());
    }

    written.await.unwrap();
    got
}

#[test]
fn a_node_talks_to_a_server_by_its_name() {
    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), echo);
        let to = format!("localhost:{}", running.addr.port());
        let tls = connector(&ca);
        let sent: Vec<u8> = (0..1_000_000_u32).map(|n| (n % 251) as u8).collect();

        // The second time with a ticket.
        for _ in 0..2 {
            let stream = connect(&to, Some(&tls), PATIENCE).await.unwrap();
            assert!(echoed(&stream, sent.clone()).await == sent);
            stream.shutdown().unwrap();
        }

        assert_eq!(running.stop().await.resumed, 1);
    });
}

#[test]
fn handshake_errors_name_their_cause() {
    on_each(|_| async {
        let ca = Authority::new();
        let options = Options {
            client_auth: ClientAuth::RequireAndVerify,
            client_ca: Some(ca.pem()),
            ..ca.options()
        };
        let running = Running::start(options, echo);
        let to = format!("localhost:{}", running.addr.port());
        let stranger = connector(&Authority::new());
        let error = connect(&to, Some(&stranger), PATIENCE).await.unwrap_err().to_string();
        assert!(error.starts_with(&format!("the TLS handshake with {to} failed: ")), "{error}");
        assert!(error.contains("invalid peer certificate"), "{error}");
        let by_address = format!("127.0.0.1:{}", running.addr.port());
        let error = connect(&by_address, Some(&connector(&ca)), PATIENCE).await.unwrap_err();
        assert!(error.to_string().contains("not valid for name"), "{error}");

        // With TLS 1.3 the server looks at certificates after the client is done.
        let stream = connect(&to, Some(&connector(&ca)), PATIENCE).await.unwrap();
        let (read, _) = stream.read(Vec::with_capacity(8)).await;
        let error = read.unwrap_err().to_string();
        assert!(error.contains("CertificateRequired"), "{error}");

        // A client that writes first learns the same, and so does its reader afterwards.
        let stream = connect(&to, Some(&connector(&ca)), PATIENCE).await.unwrap();
        let written = loop {
            if let Err(error) = stream.write_all(b"hello".to_vec()).await.0 {
                break error;
            }
            time::sleep(Duration::from_millis(10)).await;
        };
        let (read, _) = stream.read(Vec::with_capacity(8)).await;
        for error in [written, read.unwrap_err()] {
            assert!(error.to_string().contains("CertificateRequired"), "{error}");
        }

        let own = ca.client(&["node-1"]);
        let shown = Some((own.certificate.as_bytes(), own.key.as_bytes()));
        let known = Connector::new(&ca.pem(), shown, &["http/1.1"]).unwrap();
        let stream = connect(&to, Some(&known), PATIENCE).await.unwrap();
        assert_eq!(echoed(&stream, b"hello".to_vec()).await, b"hello");
        drop(stream);
        running.stop().await;
    });
}

#[test]
fn a_silent_server_times_out() {
    on_each(|_| async {
        let any = "127.0.0.1:0".parse().unwrap();
        let silent = TcpListener::bind(any, crate::net::Options::default()).unwrap();
        let to = silent.local_addr().to_string();
        let begun = time::now();
        let tls = connector(&Authority::new());
        let error = connect(&to, Some(&tls), Duration::from_millis(50)).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(error.to_string().contains(&to), "{error}");
        assert!(time::now().since(begun) < PATIENCE);
        drop(silent);

        // The socket may stay open for a moment, for example in a child that another test forks.
        loop {
            match connect(&to, None, PATIENCE).await {
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => break,
                other => assert!(time::now().since(begun) < PATIENCE, "{other:?}"),
            }
            time::sleep(Duration::from_millis(10)).await;
        }
    });
}

#[test]
fn a_polled_stream_carries_the_same_bytes() {
    on_each(|_| async {
        let ca = Authority::new();
        let running = Running::start(ca.options(), echo);
        let to = format!("localhost:{}", running.addr.port());
        let stream = connect(&to, Some(&connector(&ca)), PATIENCE).await.unwrap();
        let mut stream = PolledStream::new(stream);
        let sent: Vec<u8> = (0..100_000_u32).map(|n| (n % 251) as u8).collect();
        let mut written = 0;
        let mut got = Vec::new();

        while written < sent.len() {
            let rest = &sent[written..];
            written += poll_fn(|cx| Pin::new(&mut stream).poll_write(cx, rest)).await.unwrap();
        }

        poll_fn(|cx| Pin::new(&mut stream).poll_flush(cx)).await.unwrap();
        while got.len() < sent.len() {
            let mut bytes = [0; 777];
            let mut part = ReadBuf::new(&mut bytes);
            poll_fn(|cx| Pin::new(&mut stream).poll_read(cx, &mut part)).await.unwrap();
            assert!(!part.filled().is_empty());
            got.extend_from_slice(part.filled());
        }

        assert!(got == sent);
        poll_fn(|cx| Pin::new(&mut stream).poll_shutdown(cx)).await.unwrap();
        drop(stream);
        running.stop().await;
    });
}
