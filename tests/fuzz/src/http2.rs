//! HTTP/2 and gRPC: `data` is what a client sends to a simulated node after its preface.
//!
//! Invariants: the node sends only whole frames, closes the connection, and goes on serving.
//! Nothing panics.

use m3_io::net::TcpStream;
use m3_io::{panics, time};
use m3_sim::session::Session;
use std::time::Duration;

/// The preface, with empty SETTINGS.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const FRAME_HEADER_BYTES: usize = 9;

pub fn run(data: &[u8]) {
    let sent = [PREFACE, data].concat();
    let caught = panics::caught();

    Session::with(1, |session| {
        session.run(1, |mut client| async move {
            let stream = TcpStream::connect(client.addr()).await.expect("the node listens");
            // The node may close the connection at the first error.
            let _ = stream.write_all(sent).await;
            time::sleep(Duration::from_millis(200)).await;
            let _ = stream.shutdown();

            let received = time::timeout(Duration::from_secs(30), read_to_end(&stream)).await;
            let received = received.expect("the connection ends");
            let mut rest = received.as_slice();
            while let [a, b, c, ..] = *rest {
                let len = FRAME_HEADER_BYTES + u32::from_be_bytes([0, a, b, c]) as usize;
                rest = rest.get(len..).expect("frames are whole");
            }

            let response = client.post("/api/v1/import/prometheus", b"up 1\n").await;
            response.expect("the node responds").assert_status(204);
        });
    });
    assert_eq!(panics::caught(), caught, "the work of a request panicked");
}

async fn read_to_end(stream: &TcpStream) -> Vec<u8> {
    let mut received = Vec::new();
    loop {
        received.reserve(4096);
        match stream.read(received).await {
            (Ok(1..), more) => received = more,
            (_, all) => return all,
        }
    }
}
