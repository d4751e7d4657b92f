//! OTLP over gRPC. Each call becomes a request to the HTTP endpoint, and its response the call's
//! status, so that users, tenants and limits are the same.
//!
//! Always holds: a call takes the next frame only when the last one has memory in its body.
//!
//! Format: gRPC's `PROTOCOL-HTTP2.md`, and "OTLP/gRPC" in the specification of OTLP.

mod status;

use super::http2::{self, Call, Service, Stream};
use super::receive::REJECTED_BODY_BYTES_MAX;
use super::response::error_response;
use super::{Handler, ServerState};
use crate::api::route::OTLP_PATH;
use crate::message::{Method, Request, Response};
use crate::wire::WireError;
use bytes::Bytes;
use h2::RecvStream;
use http::request::Parts;
use m3_io::net::PolledStream;
use m3_io::time::{self, Monotonic};
use m3_io::{Either, race};
use std::net::SocketAddr;
use std::pin::pin;

const EXPORT: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
/// Before a message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;
/// What a call counts at least for its client's share of memory. Smaller bodies are not counted,
/// but a client may have far more streams than connections.
const CALL_BYTES_MIN: usize = 64 << 10;
/// Calls of a core that wait for a login or for memory. Each may have a full window of bytes that
/// no reservation covers. More get UNAVAILABLE.
pub(super) const WAITING_CALLS_MAX: usize = 64;

pub(super) async fn serve<H: Handler>(
    shared: &ServerState<H>,
    socket: PolledStream,
    peer: SocketAddr,
) {
    let client = Client { shared, peer };
    http2::serve(socket, &shared.limits, &shared.stats, &shared.connections, &client).await;
}

/// The calls of one connection.
struct Client<'a, H> {
    shared: &'a ServerState<H>,
    peer: SocketAddr,
}

/// The part of a stream after its headers.
struct Incoming {
    stream: RecvStream,
    begun: Monotonic,
    received: usize,
}

impl<H: Handler> Service for Client<'_, H> {
    fn call(&self, stream: Stream) -> Call<'_> {
        Box::pin(self.serve_call(stream))
    }
}

impl<H: Handler> Client<'_, H> {
    async fn serve_call(&self, Stream { request, respond, idle }: Stream) {
        let begun = time::now();
        let (head, stream) = request.into_parts();
        let mut incoming = Incoming { stream, begun, received: 0 };
        let mut request = Request { peer: Some(self.peer), idle, ..request_of(&head) };

        if !is_grpc(&head) {
            self.shared.stats.note_bad_request(false);
            while incoming.received <= REJECTED_BODY_BYTES_MAX
                && matches!(self.next(&request, &mut incoming).await, Ok(Some(_)))
            {}
            return status::send_not_grpc(respond, head.method != http::Method::HEAD);
        }

        let (Ok(response) | Err(response)) = self.export(&head, &mut request, &mut incoming).await;
        self.shared.keep_body(request.body);
        self.shared.stats.note_response(response.route, response.status, time::now().since(begun));
        self.shared.stats.note_out(response.body.len());
        status::send(respond, &response);
    }

    async fn export(
        &self,
        head: &Parts,
        request: &mut Request,
        incoming: &mut Incoming,
    ) -> Result<Response, Response> {
        self.wait(self.shared.admit_head(request)).await??;
        if head.uri.path() != EXPORT {
            let text = format!("m3ring stores only metrics, and has no other method than {EXPORT}");
            return Err(error_response(501, &text));
        }

        incoming.begun = time::now();
        let is_compressed = self.read_message(request, incoming).await?;
        if is_compressed {
            let encoding = head.headers.get("grpc-encoding").filter(|name| *name != "identity");
            let encoding =
                encoding.ok_or_else(|| malformed("it is compressed without a grpc-encoding"))?;
            request.headers.push("content-encoding", encoding.as_bytes());
        }
        self.shared.before_stop(Box::pin(self.shared.handler.handle(request))).await
    }

    /// Reads the only message of a call into the request's body. Returns whether it is compressed.
    async fn read_message(
        &self,
        request: &mut Request,
        incoming: &mut Incoming,
    ) -> Result<bool, Response> {
        let mut prefix = Vec::with_capacity(PREFIX_BYTES);
        let mut piece = Bytes::new();
        while prefix.len() < PREFIX_BYTES {
            piece =
                self.next(request, incoming).await?.ok_or_else(|| malformed("it is missing"))?;
            prefix.extend(piece.split_to(piece.len().min(PREFIX_BYTES - prefix.len())));
        }

        let [flag @ (0 | 1), a, b, c, d] = prefix[..] else {
            return Err(malformed("its compression flag is neither 0 nor 1"));
        };
        let len = u32::from_be_bytes([a, b, c, d]) as usize;
        let limit = self.shared.limits.body_bytes;
        if len > limit {
            return Err(super::response::wire_error(&WireError::BodyTooLong { limit }));
        }

        let _guard = self.wait(self.shared.admit_body(request, len.max(CALL_BYTES_MIN))).await?;
        let mut reservation = self.shared.budget.empty_reservation();
        let mut body = self.shared.bodies.take();
        incoming.begun = time::now();

        loop {
            let missing = len - body.len();
            if piece.len() > missing {
                return Err(malformed("more bytes follow it"));
            }
            if piece.len() > body.capacity() - body.len() {
                let room = body.len().clamp(piece.len(), missing);
                let grown = self.shared.grow_body(request, &mut body, room, &mut reservation);
                incoming.begun = incoming.begun.plus(self.wait(grown).await?);
            }
            body.extend_from_slice(&piece);
            reservation.release(piece.len() as u64);

            match self.next(request, incoming).await? {
                Some(next) => piece = next,
                None if body.len() < len => return Err(malformed("it is shorter than its length")),
                None => break,
            }
        }

        request.body = body;
        Ok(flag == 1)
    }

    /// The next bytes of a stream; `None` at its end.
    async fn next(
        &self,
        request: &Request,
        incoming: &mut Incoming,
    ) -> Result<Option<Bytes>, Response> {
        let span = self.shared.body_span(request, incoming.begun, incoming.received)?;
        let read = time::timeout(span, incoming.stream.data()).await;
        let Some(piece) = read.map_err(|_| self.shared.body_too_slow(request))? else {
            return Ok(None);
        };

        let canceled = |error: h2::Error| error_response(499, &error.to_string());
        let piece = piece.map_err(canceled)?;
        incoming.stream.flow_control().release_capacity(piece.len()).map_err(canceled)?;
        incoming.received += piece.len();
        self.shared.stats.note_in(piece.len());
        Ok(Some(piece))
    }

    /// Awaits `step`, such as a login or a wait for memory, during which the gRPC call reads
    /// nothing from its stream. Its unread bytes take memory meanwhile, so this fails with a 503 if
    /// too many calls are waiting already.
    async fn wait<T>(
        &self,
        step: impl Future<Output = Result<T, Response>>,
    ) -> Result<T, Response> {
        let mut step = pin!(step);
        if let Either::Left(result) = race(step.as_mut(), std::future::ready(())).await {
            return result;
        }

        let Some(_permit) = self.shared.waiting_calls.try_acquire(1) else {
            let text =
                format!("{WAITING_CALLS_MAX} calls wait for a login or for memory: try again");
            return Err(error_response(503, &text));
        };
        step.await
    }
}

fn is_grpc(head: &Parts) -> bool {
    let content_type = head.headers.get("content-type").and_then(|value| value.to_str().ok());
    let media_type = content_type.and_then(|text| text.split(';').next());
    head.method == http::Method::POST
        && matches!(media_type, Some("application/grpc" | "application/grpc+proto"))
}

/// The HTTP request for a call, with its metadata as headers.
fn request_of(head: &Parts) -> Request {
    let mut request =
        Request { method: Method::Post, path: OTLP_PATH.to_owned(), ..Request::default() };
    request.headers.push("content-type", b"application/x-protobuf");
    for (name, value) in &head.headers {
        if !name.as_str().starts_with("content-") {
            request.headers.push(name.as_str(), value.as_bytes());
        }
    }
    request
}

fn malformed(why: &str) -> Response {
    error_response(400, &format!("a call needs exactly one gRPC message, but {why}"))
}
