//! The server's side of gRPC. What cannot be sent is dropped: the client is gone then.

use bytes::{BufMut, Bytes, BytesMut};
use h2::server::{Builder, SendResponse};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Response};
use m3_io::net::{PolledStream, TcpStream};
use prost::Message;
use std::time::Duration;

/// The prefix of a message: a flag and the length.
const PREFIX_BYTES: usize = 5;

/// How a call ends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Status {
    pub code: u32,
    pub text: &'static str,
}

impl Status {
    pub(super) const OK: Self = Self { code: 0, text: "" };
}

/// Hands the calls of a connection to `take`, until it ends.
pub(super) async fn serve(stream: TcpStream, take: impl Fn(Call)) {
    let mut builder = Builder::new();
    // h2 measures this on the real clock, which must have no say in a run.
    builder.reset_stream_duration(Duration::from_hours(24));

    let Ok(mut connection) = builder.handshake(PolledStream::new(stream)).await else { return };
    while let Some(Ok((request, head))) = connection.accept().await {
        let method = request.uri().path().to_owned();
        let requests = request.into_body();
        let incoming = BytesMut::new();
        take(Call { method, requests, incoming, head, responses: None });
    }
}

pub(super) struct Call {
    pub method: String,
    requests: RecvStream,
    incoming: BytesMut,
    head: SendResponse<Bytes>,
    /// Set as soon as the response headers are sent.
    responses: Option<SendStream<Bytes>>,
}

impl Call {
    /// The next request; `None` if no more will come. Canceling the wait loses nothing.
    pub(super) async fn next<Q: Message + Default>(&mut self) -> Option<Q> {
        loop {
            if let Some([_, len @ ..]) = self.incoming.first_chunk::<PREFIX_BYTES>()
                && let end = PREFIX_BYTES + u32::from_be_bytes(*len) as usize
                && end <= self.incoming.len()
            {
                let message = self.incoming.split_to(end);
                return Some(Q::decode(&message[PREFIX_BYTES..]).expect("nodes send protobuf"));
            }

            let piece = self.requests.data().await?.ok()?;
            self.requests.flow_control().release_capacity(piece.len()).ok()?;
            self.incoming.extend_from_slice(&piece);
        }
    }

    pub(super) fn send(&mut self, response: &impl Message) {
        let mut bytes = vec![0];
        bytes.put_u32(response.encoded_len() as u32);
        bytes.extend(response.encode_to_vec());
        if self.responses.is_none() {
            self.responses = self.head.send_response(Response::new(()), false).ok();
        }
        if let Some(responses) = &mut self.responses {
            let _ = responses.send_data(bytes.into(), false);
        }
    }

    pub(super) fn end(mut self, status: Status) {
        let mut fields = HeaderMap::new();
        fields.insert("grpc-status", status.code.into());
        fields.insert("grpc-message", HeaderValue::from_static(status.text));
        if let Some(responses) = &mut self.responses {
            let _ = responses.send_trailers(fields);
        } else {
            let mut head = Response::new(());
            *head.headers_mut() = fields;
            let _ = self.head.send_response(head, true);
        }
    }
}
