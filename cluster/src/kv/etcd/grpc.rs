//! gRPC over one HTTP/2 connection: unary calls and streams.
//!
//! A message is a compression flag byte (always 0), a four-byte length, and the protobuf. A call's
//! status follows the last response, in the trailers.
//!
//! Invariant: a task always reads the connection, since the peer would close one that nobody reads.

use std::cell::OnceCell;
use std::fmt;
use std::marker::PhantomData;
use std::rc::Rc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, RecvStream, SendStream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Request};
use m3_io::net::{PolledStream, TcpStream};
use m3_io::{Either, Gate, Semaphore, race, spawn};
use prost::Message;

use crate::limits::STORE_BYTES_MAX;

/// Bytes that etcd may send before they are read, on a stream and on the connection.
const WINDOW_BYTES: u32 = 1 << 20;
/// Bytes before a message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// The gRPC status codes that this client distinguishes.
pub(super) mod code {
    pub(in crate::kv::etcd) const CANCELLED: u32 = 1;
    pub(in crate::kv::etcd) const UNKNOWN: u32 = 2;
    pub(in crate::kv::etcd) const DEADLINE_EXCEEDED: u32 = 4;
    pub(in crate::kv::etcd) const UNAVAILABLE: u32 = 14;
    pub(in crate::kv::etcd) const UNAUTHENTICATED: u32 = 16;
}

/// Why a call failed. The texts come from the server or the transport.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CallError {
    /// The server never received or processed the request.
    #[error("{0}")]
    NotSent(String),
    /// The connection broke before the response came.
    #[error("{0}")]
    Lost(String),
    /// The server returned an error status.
    #[error("{1}")]
    Status(u32, String),
}

fn lost(error: h2::Error) -> CallError {
    match error.reason() {
        Some(Reason::REFUSED_STREAM) => CallError::NotSent(error.to_string()),
        _ => CallError::Lost(error.to_string()),
    }
}

fn not_sent(error: impl fmt::Display) -> CallError {
    CallError::NotSent(error.to_string())
}

/// A connection to a server.
pub(super) struct Channel {
    requests: SendRequest<Bytes>,
    /// The scheme and authority that precede a method's path.
    origin: String,
    pub(super) token: Option<HeaderValue>,
    /// Closes when the connection is over. Closing it ends the connection after the unary calls in
    /// flight, whose outcome would be unknown otherwise.
    pub(super) ended: Gate,
    /// Why the connection broke. After a failed write, h2 tells its streams only of a broken pipe.
    failure: Rc<OnceCell<String>>,
    /// Each unary call holds a permit.
    calls: Semaphore,
}

impl Channel {
    /// Begins HTTP/2 on a new connection to `authority`.
    pub(super) async fn open(stream: TcpStream, authority: &str) -> Result<Self, CallError> {
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);

        // h2 expires reset streams by the system's clock, so a simulation would depend on the speed
        // of its machine. It keeps only the last few anyway.
        builder.reset_stream_duration(Duration::MAX);

        let shaken = builder.enable_push(false).handshake(PolledStream::new(stream)).await;
        let (requests, connection) = shaken.map_err(not_sent)?;
        let ended = Gate::new();
        let calls = Semaphore::new(usize::MAX);
        let failure = Rc::new(OnceCell::new());
        let end = ended.clone();
        let in_flight = calls.clone();
        let cause = Rc::clone(&failure);

        spawn(async move {
            let drained = async {
                end.closed().await;
                in_flight.acquire(usize::MAX).await
            };
            if let Either::Left(Err(error)) = race(connection, drained).await {
                cause.get_or_init(|| error.to_string());
            }
            end.close();
        });

        let origin = format!("http://{authority}");
        Ok(Self { requests, origin, token: None, ended, failure, calls })
    }

    /// Why the connection broke, if it has.
    pub(super) fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    /// Makes a unary call.
    pub(super) async fn call<A: Message + Default>(
        &self,
        method: &str,
        message: Bytes,
    ) -> Result<A, CallError> {
        let _permit = self.calls.acquire(1).await;
        self.exchange(method, message).await.map_err(|error| match (error, self.failure()) {
            (CallError::NotSent(_), Some(cause)) => CallError::NotSent(cause),
            (CallError::Lost(_), Some(cause)) => CallError::Lost(cause),
            (error, _) => error,
        })
    }

    async fn exchange<A: Message + Default>(
        &self,
        method: &str,
        message: Bytes,
    ) -> Result<A, CallError> {
        let (mut outgoing, mut responses) = self.begin(method).await?;
        outgoing.send_data(message, true).map_err(lost)?;
        let response = responses.next().await?;
        // The trailers may still say that it failed.
        while responses.next().await?.is_some() {}
        response.ok_or_else(|| CallError::Lost(format!("{method} returned no response")))
    }

    /// Starts a streaming call. Requests are encoded with [`frame`].
    pub(super) async fn begin<A: Message + Default>(
        &self,
        method: &str,
    ) -> Result<(SendStream<Bytes>, Responses<A>), CallError> {
        let mut request = Request::post(format!("{}{method}", self.origin))
            .header(CONTENT_TYPE, "application/grpc")
            .header("te", "trailers")
            // Makes a member without a leader fail instead of waiting for one.
            .header("hasleader", "true");
        if let Some(token) = &self.token {
            request = request.header("token", token);
        }

        let request = request.body(()).map_err(not_sent)?;
        let mut requests = self.requests.clone().ready().await.map_err(not_sent)?;
        let (response, outgoing) = requests.send_request(request, false).map_err(not_sent)?;
        let head = Some(response);
        let incoming = BytesMut::new();
        let of = PhantomData;
        Ok((outgoing, Responses { head, body: None, incoming, of }))
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.ended.close();
    }
}

/// Encodes a message with its gRPC prefix.
pub(super) fn frame(message: &impl Message) -> Bytes {
    let len = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + len);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(len).expect("messages have limits far below 4 GiB"));
    message.encode(&mut frame).expect("there is room for it");
    frame.freeze()
}

/// The response stream of a call. Cancel-safe.
pub(super) struct Responses<A> {
    head: Option<ResponseFuture>,
    body: Option<RecvStream>,
    /// Bytes that are not a whole message yet.
    incoming: BytesMut,
    of: PhantomData<A>,
}

impl<A: Message + Default> Responses<A> {
    /// The next response; `None` after the last one.
    pub(super) async fn next(&mut self) -> Result<Option<A>, CallError> {
        if let Some(head) = &mut self.head {
            let response = head.await.map_err(lost)?;
            self.head = None;
            if response.status() != http::StatusCode::OK {
                let text = format!("HTTP status {}; is this etcd?", response.status());
                return Err(CallError::Status(code::UNKNOWN, text));
            }
            // A call that fails at once has its status here.
            check_status(response.headers())?;
            self.body = Some(response.into_body());
        }

        let Some(body) = &mut self.body else { return Ok(None) };
        loop {
            if let Some(message) = take(&mut self.incoming)? {
                let decoded = A::decode(message).map_err(|e| CallError::Lost(e.to_string()))?;
                return Ok(Some(decoded));
            }
            let Some(piece) = body.data().await else { break };
            let piece = piece.map_err(lost)?;
            self.incoming.extend_from_slice(&piece);
            body.flow_control().release_capacity(piece.len()).map_err(lost)?;
        }

        let trailers = body.trailers().await.map_err(lost)?;
        self.body = None;
        check_status(&trailers.unwrap_or_default())?;
        Ok(None)
    }
}

/// Takes the first message, if it has fully arrived.
fn take(incoming: &mut BytesMut) -> Result<Option<Bytes>, CallError> {
    let Some((&[flag, ref len @ ..], _)) = incoming.split_first_chunk::<PREFIX_BYTES>() else {
        return Ok(None);
    };

    let len = u32::from_be_bytes(*len) as usize;
    if flag != 0 || len > STORE_BYTES_MAX {
        let text = format!(
            "a message of {len} bytes with the flag {flag}; at most {STORE_BYTES_MAX} without \
             compression are taken"
        );
        return Err(CallError::Lost(text));
    }
    if incoming.len() < PREFIX_BYTES + len {
        return Ok(None);
    }

    let mut message = incoming.split_to(PREFIX_BYTES + len);
    Ok(Some(message.split_off(PREFIX_BYTES).freeze()))
}

/// Checks the gRPC status in headers or trailers. A missing status is no error.
fn check_status(headers: &HeaderMap) -> Result<(), CallError> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let Some(status) = text("grpc-status") else { return Ok(()) };
    match status.parse().unwrap_or(code::UNKNOWN) {
        0 => Ok(()),
        code => Err(CallError::Status(code, unescape(text("grpc-message").unwrap_or_default()))),
    }
}

fn unescape(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();

    while let Some((&first, after)) = rest.split_first() {
        let escaped = after.get(..2).filter(|_| first == b'%');
        let escaped = escaped.and_then(|digits| std::str::from_utf8(digits).ok());
        match escaped.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                bytes.push(byte);
                rest = &after[2..];
            }
            None => {
                bytes.push(first);
                rest = after;
            }
        }
    }

    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::etcd::proto::{LeaseRequest, LeaseResponse};

    #[test]
    fn messages_are_taken_whole_and_in_order() {
        let sent = [1, 300, i64::MAX].map(|id| LeaseRequest { id });
        let all: Vec<u8> = sent.iter().flat_map(|message| frame(message).to_vec()).collect();
        let mut incoming = BytesMut::new();
        let mut came = Vec::new();
        for byte in all {
            incoming.put_u8(byte);
            while let Some(message) = take(&mut incoming).unwrap() {
                came.push(LeaseRequest::decode(message).unwrap());
            }
        }

        assert_eq!(came, sent);
        let mut huge = BytesMut::from(&[0, 0xff, 0xff, 0xff, 0xff][..]);
        assert!(take(&mut huge).unwrap_err().to_string().starts_with("a message of 4294967295"));
        assert!(LeaseResponse::decode(&[0xff_u8; 4][..]).is_err());
    }

    #[test]
    fn a_status_has_its_text() {
        let mut headers = HeaderMap::new();
        assert_eq!(check_status(&headers), Ok(()));
        headers.insert("grpc-status", HeaderValue::from_static("0"));
        assert_eq!(check_status(&headers), Ok(()));
        headers.insert("grpc-status", HeaderValue::from_static("14"));
        headers.insert("grpc-message", HeaderValue::from_static("100%25 %C3%A4%zz%4"));
        assert_eq!(check_status(&headers), Err(CallError::Status(14, "100% ä%zz%4".to_owned())));
    }
}
