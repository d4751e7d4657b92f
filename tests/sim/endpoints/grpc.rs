//! Sends a message as concurrent gRPC calls of one connection.

use bytes::Bytes;
use h2::client::SendRequest;
use m3_io::net::{PolledStream, TcpStream};
use m3_sim::client::Response;

const EXPORT: &str = "http://node/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// Returns the worst result, as an HTTP response.
pub(super) async fn exchange(message: Vec<u8>, calls: usize) -> Response {
    let stream = TcpStream::connect(([127, 0, 0, 1], 7201).into()).await.expect("it listens");
    let handshake = h2::client::handshake(PolledStream::new(stream)).await;
    let (sender, connection) = handshake.expect("it speaks HTTP/2");
    m3_io::spawn(async { drop(connection.await) });

    let flag = [u8::from(message.starts_with(GZIP_MAGIC))];
    let body = Bytes::from([&flag[..], &(message.len() as u32).to_be_bytes(), &message].concat());
    let responses = m3_io::join_all((0..calls).map(|_| call(sender.clone(), body.clone()))).await;
    responses.into_iter().max_by_key(|response| response.status).expect("there is a call")
}

async fn call(sender: SendRequest<Bytes>, body: Bytes) -> Response {
    let request = http::Request::post(EXPORT)
        .header("content-type", "application/grpc")
        .header("grpc-encoding", "gzip")
        .body(())
        .expect("a valid request");
    let mut sender = sender.ready().await.expect("the connection is open");
    let (response, mut stream) = sender.send_request(request, false).expect("a new stream");
    stream.send_data(body, true).expect("the stream is open");

    // Only a failure has its status in the headers.
    let response = response.await.expect("a response");
    let header = |name| response.headers().get(name).map(http::HeaderValue::as_bytes);
    let status = match header("grpc-status") {
        None => 200,
        Some(b"14") => 503,
        Some(_) => 400,
    };
    Response { status, body: header("grpc-message").unwrap_or_default().to_vec() }
}
