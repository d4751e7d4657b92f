//! The loop of one connection: read the head (request line and headers), authorize it, read the
//! body, call the handler, write the response, repeat.

use super::receive::{REJECTED_BODY_BYTES_MAX, SMALL_BODY_BYTES, grow_head};
use super::stream::{self, Chunks};
use super::{BodyStream, Handler, ServerState, grpc, response};
use crate::cors::Cors;
use crate::gzip;
use crate::message::{Method, Request, Response};
use crate::wire::WireError;
use crate::wire::body::Chunked;
use crate::wire::head::{self, Framing, Head, Scanner};
use crate::wire::target::PARAMS_MAX;
use m3_io::budget::MemoryReservation;
use m3_io::net::tls::FIRST_BYTE as TLS_FIRST_BYTE;
use m3_io::net::tls::Protocols;
use m3_io::net::{PolledStream, TcpStream};
use m3_io::time::{self, Monotonic};
use m3_io::{Either, panics, race};
use std::future::Future;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::time::Duration;

/// Free space for each read of a head or of chunks.
const READ_BYTES: usize = 8 << 10;
/// Free space for the first read of a body. It doubles as bytes arrive, so that a declared length
/// takes no memory before its bytes come.
const BODY_READ_BYTES: usize = 64 << 10;
/// The size assumed for a chunked body, whose length is unknown, when deciding whether to admit it.
const CHUNKED_BYTES: usize = 1 << 20;

/// A buffer for a request's head may grow to this size without a check of the memory limit. A
/// larger buffer is not kept between two requests.
const SMALL_HEAD_BYTES: usize = 4 * READ_BYTES;

/// Most memory that a parsed head of `len` bytes takes. A byte of a header that is not UTF-8
/// becomes a character of three bytes. The shortest parameter has two bytes and becomes two
/// strings, in a list that grows by doubling.
fn parsed_bytes_max(len: usize) -> u64 {
    let params = PARAMS_MAX.min(len / 2);
    (3 * len + 3 * params * size_of::<(String, String)>()) as u64
}

/// Whether a connection that begins with the bytes `first` is handed to the HTTP/2 server. With
/// `PreferHttp2`, that includes bytes that are neither HTTP/1 nor TLS, so that the HTTP/2 server
/// reports the error.
fn is_http2(first: &[u8], protocols: Protocols) -> bool {
    match protocols {
        Protocols::Http1 => false,
        Protocols::PreferHttp1 => first.starts_with(b"PRI * HTTP/2"),
        Protocols::PreferHttp2 => first.iter().position(|byte| *byte == b' ').is_some_and(|end| {
            let method = str::from_utf8(&first[..end]).ok().and_then(Method::from_name);
            method.is_none() && first[0] != TLS_FIRST_BYTE
        }),
    }
}

/// A request with only the path from `head`, which may be incomplete, so that a rejected write gets
/// its error in its protocol's format. The path is empty unless the method is `POST`.
fn begun_request(head: &[u8]) -> Request {
    let mut words = head.splitn(3, |byte| *byte == b' ');
    let method = words.next();
    let target = words.next();
    let rest = words.next();
    let target = target.filter(|_| method == Some(b"POST") && rest.is_some());
    let path = target.and_then(|target| target.split(|byte| *byte == b'?').next());
    let path = String::from_utf8_lossy(path.unwrap_or_default()).into_owned();
    Request { path, ..Request::default() }
}

/// Bytes of the response's buffer that a connection keeps between requests. The response to a write
/// needs no more, and there may be many idle connections.
const KEEP_BYTES: usize = 4 << 10;

/// Why a connection ends.
enum CloseReason {
    /// The client is gone or the node shuts down: close without a response.
    Silent,
    /// Send this response and close.
    Reject(Response),
    /// Send this response, which is already counted, and close.
    Last(Response),
    /// The client speaks HTTP/2.
    Http2,
}

impl From<Response> for CloseReason {
    fn from(response: Response) -> Self {
        Self::Reject(response)
    }
}

impl From<WireError> for CloseReason {
    fn from(error: WireError) -> Self {
        Self::Reject(response::wire_error(&error))
    }
}

/// Runs a step that precedes the first byte of the response. If it panics, the client gets a 500.
async fn caught<T>(
    step: Pin<&mut impl Future<Output = Result<T, CloseReason>>>,
) -> Result<T, CloseReason> {
    panics::catch_future(step).await.unwrap_or_else(|panicked| {
        Err(CloseReason::Reject(response::error_response(500, &panicked.to_string())))
    })
}

struct Connection<'a, H> {
    shared: &'a ServerState<H>,
    stream: TcpStream,
    /// Bytes that were read; those from `start` on are not consumed yet.
    inbound: Vec<u8>,
    start: usize,
    outbound: Vec<u8>,
    request: Request,
    /// For the response to `request`, whose headers may be freed before that is sent.
    cors: Cors,
    responded_at: Option<Monotonic>,
}

/// Serves a connection until it closes.
pub(super) async fn run<H: Handler>(shared: &ServerState<H>, stream: TcpStream, peer: SocketAddr) {
    let request =
        Request { peer: Some(peer), connection: Some(stream.clone()), ..Request::default() };
    let mut connection = Connection {
        shared,
        stream,
        inbound: Vec::new(),
        start: 0,
        outbound: Vec::new(),
        request,
        cors: Cors::default(),
        responded_at: None,
    };

    loop {
        let last = match connection.serve_one().await {
            Ok(true) => continue,
            Ok(false) => break,
            Err(CloseReason::Silent) => return,
            Err(CloseReason::Http2) => {
                let read = std::mem::take(&mut connection.inbound);
                let stream = PolledStream::after(read, connection.stream.clone());
                Box::pin(grpc::serve(shared, stream, peer)).await;
                return connection.linger().await;
            }
            Err(CloseReason::Reject(response)) => {
                let is_tls = connection.inbound.first() == Some(&TLS_FIRST_BYTE);
                shared.stats.note_bad_request(is_tls);
                response
            }
            Err(CloseReason::Last(response)) => response,
        };

        if connection.send(last, Method::Get, false, true).await.is_ok() {
            connection.linger().await;
        }
        return;
    }

    let _ = connection.stream.shutdown();
}

/// Responds that there are too many connections.
pub(super) async fn reject<H: Handler>(shared: &ServerState<H>, stream: TcpStream) {
    let mut response = response::error_response(
        503,
        "too many connections to this worker thread: try again, or raise the limit of connections",
    );
    response.push_header("Retry-After", "1");

    let request = Request::default();
    let mut connection = Connection {
        shared,
        stream,
        inbound: Vec::new(),
        start: 0,
        outbound: Vec::new(),
        request,
        cors: Cors::default(),
        responded_at: None,
    };
    if connection.send(response, Method::Get, false, true).await.is_ok() {
        connection.linger().await;
    }
}

impl<H: Handler> Connection<'_, H> {
    /// Serves one request; returns whether another may follow.
    async fn serve_one(&mut self) -> Result<bool, CloseReason> {
        let head = caught(pin!(self.read_head())).await?;
        let begun = time::now();
        self.request.idle = begun.since(self.responded_at.take().unwrap_or(begun));
        self.cors = self.shared.handler.cors(&self.request);

        let mut response = match self.shared.admit_head(&mut self.request).await? {
            Ok(()) if self.shared.handler.streams_body(&self.request) => {
                Box::pin(self.respond_to_stream(&head, begun)).await?
            }
            Ok(()) => {
                caught(pin!(self.read_body(&head))).await?;
                self.respond().await?
            }
            Err(error_response) => self.without_body(&head, begun, error_response).await?,
        };
        self.request.release_memory(SMALL_HEAD_BYTES);

        let body = std::mem::take(&mut self.request.body);
        self.shared.keep_body(body);
        if response.rest.is_some() {
            if head.is_1_1 {
                return Box::pin(self.send_streamed(response, &head, begun)).await;
            }
            response = stream::needs_http_1_1(response.route);
        }

        if head.accepts_gzip && response::has_body(self.request.method, response.status) {
            let mut deflated = Box::pin(async {
                gzip::deflate_response(&mut response).await;
                Ok(())
            });
            caught(deflated.as_mut()).await?;
            drop(deflated);
        }

        let keep_alive = head.keep_alive && !self.shared.stop.is_closed();
        let route = response.route;
        let status = response.status;
        let method = self.request.method;
        let sent = self.send(response, method, keep_alive, head.is_1_1).await;
        let ended = *self.responded_at.insert(time::now());
        self.shared.stats.note_response(route, status, ended.since(begun));
        sent?;
        Ok(keep_alive)
    }

    /// Drains the body of a rejected request if it is small. Otherwise the error is sent at once,
    /// and the connection is closed.
    async fn without_body(
        &mut self,
        head: &Head,
        begun: Monotonic,
        error_response: Response,
    ) -> Result<Response, CloseReason> {
        let is_small = match head.framing {
            // A client that waits for `100 Continue` may never send the body.
            Framing::Length(len) if len > 0 && head.expects_continue => false,
            Framing::Length(len) => len <= REJECTED_BODY_BYTES_MAX,
            Framing::Chunked => false,
        };
        if is_small {
            caught(pin!(self.read_body(head))).await?;
            return Ok(error_response);
        }

        let route = error_response.route;
        let status = error_response.status;
        self.shared.stats.note_response(route, status, time::now().since(begun));
        Err(CloseReason::Last(error_response))
    }

    async fn respond(&mut self) -> Result<Response, CloseReason> {
        if self.request.method == Method::Options {
            // CORS preflight. It always succeeds; the handler checks the request that follows.
            return Ok(Response::new(204));
        }
        // Boxed, so that an idle connection takes no memory for it.
        let handled = Box::pin(self.shared.handler.handle(&mut self.request));
        Ok(self.shared.before_stop(handled).await?)
    }

    /// Lets the handler read the body as it arrives.
    async fn respond_to_stream(
        &mut self,
        head: &Head,
        begun: Monotonic,
    ) -> Result<Response, CloseReason> {
        self.compact();
        let Self { shared, stream, inbound, request, .. } = self;
        let mut body = BodyStream::new(head, stream, inbound, &shared.limits, &shared.stats);
        let handled = shared.handler.handle_streamed(request, &mut body);
        let response = caught(pin!(async { Ok(shared.before_stop(handled).await?) })).await?;
        if body.is_complete() {
            return Ok(response);
        }

        shared.stats.note_response(response.route, response.status, time::now().since(begun));
        Err(CloseReason::Last(response))
    }

    /// Reads until a head is complete. An idle connection may wait here, and is closed silently.
    async fn read_head(&mut self) -> Result<Head, CloseReason> {
        let limits = self.shared.limits;
        let mut scanner = Scanner::default();
        let mut deadline: Option<Monotonic> = None;
        let mut reservation = self.shared.budget.empty_reservation();

        loop {
            let waiting = &self.inbound[self.start..];
            if self.responded_at.is_none() && is_http2(waiting, self.shared.handler.protocols()) {
                return Err(CloseReason::Http2);
            }
            if let Some(len) = scanner.scan(waiting, limits.head_bytes)? {
                return self.parse_head(len, &mut reservation);
            }

            let idle = waiting.is_empty();
            if idle && self.shared.connections.is_closed() {
                return Err(CloseReason::Silent);
            }

            // Compact only just before reading more. If many pipelined requests arrived at once,
            // compacting after each would move all the others every time.
            self.compact();

            let span = if idle {
                limits.idle_timeout
            } else {
                let now = time::now();
                deadline.get_or_insert_with(|| now.plus(limits.head_timeout)).since(now)
            };
            self.grow_inbound(limits.head_bytes, &mut reservation)?;

            let before = self.inbound.len();
            let begun = begun_request(&self.inbound);
            self.fill(span, idle, |this| {
                let span = limits.head_timeout.as_secs_f64();
                let why = format!("the request headers did not arrive within {span} s");
                this.too_slow(&begun, why)
            })
            .await?;
            reservation.release((self.inbound.len() - before) as u64);
        }
    }

    /// Parses the first `len` bytes, which are a head. Memory for the result is reserved as well
    /// unless it is small. The bytes of a large head are freed before the request is handled.
    fn parse_head(
        &mut self,
        len: usize,
        reservation: &mut MemoryReservation,
    ) -> Result<Head, CloseReason> {
        if len > SMALL_BODY_BYTES && !reservation.extend(parsed_bytes_max(len)) {
            let begun = begun_request(&self.inbound[self.start..]);
            return Err(self.no_memory(&begun, "head", len));
        }

        let bytes = &self.inbound[self.start..self.start + len];
        let handler = &self.shared.handler;
        let parse = |body_bytes_max, request: &mut Request| {
            let parsed = head::parse(bytes, body_bytes_max, request);
            handler.rewrite(request);
            parsed
        };
        let head = match parse(self.shared.limits.body_bytes, &mut self.request) {
            // The limit does not apply to streamed bodies, but only the parsed head shows whether
            // this is one. So parse it again without the limit.
            Err(WireError::BodyTooLong { .. }) if handler.streams_body(&self.request) => {
                parse(usize::MAX, &mut self.request)?
            }
            parsed => parsed?,
        };

        self.start += len;
        if self.start == self.inbound.len() {
            self.compact();
        }
        Ok(head)
    }

    /// Makes room for the next read of a head. The buffer at most doubles, so a client never gets
    /// more memory than it has sent bytes for.
    fn grow_inbound(
        &mut self,
        head_max: usize,
        reservation: &mut MemoryReservation,
    ) -> Result<(), CloseReason> {
        let mut inbound = std::mem::take(&mut self.inbound);
        let most = head_max.saturating_sub(inbound.len());
        let room = inbound.len().min(most).max(READ_BYTES);
        let has_room = grow_head(&mut inbound, room, SMALL_HEAD_BYTES, reservation);
        self.inbound = inbound;
        if has_room {
            return Ok(());
        }
        Err(self.no_memory(&begun_request(&self.inbound), "head", self.inbound.len()))
    }

    /// Reads the body into the request.
    async fn read_body(&mut self, head: &Head) -> Result<(), CloseReason> {
        self.request.body.clear();
        if head.framing == Framing::Length(0) {
            return Ok(());
        }

        let bytes = match head.framing {
            Framing::Length(len) => len,
            Framing::Chunked => CHUNKED_BYTES,
        };
        let _guard = self.shared.admit_body(&self.request, bytes).await?;
        if self.request.body.capacity() == 0 {
            self.request.body = self.shared.bodies.take();
        }

        let here = self.inbound.len() - self.start;
        let wanted = match head.framing {
            Framing::Length(len) => here < len,
            Framing::Chunked => here == 0,
        };
        if head.expects_continue && wanted {
            self.outbound.clear();
            self.outbound.extend_from_slice(b"HTTP/1.1 100 Continue\r\n\r\n");
            let bytes = std::mem::take(&mut self.outbound);
            self.outbound = self.write(bytes).await?;
        }

        let begun = time::now();
        match head.framing {
            Framing::Length(len) => self.read_length(len, begun).await,
            Framing::Chunked => self.read_chunks(begun).await,
        }
    }

    async fn read_length(&mut self, len: usize, mut begun: Monotonic) -> Result<(), CloseReason> {
        let here = len.min(self.inbound.len() - self.start);
        let mut body = std::mem::take(&mut self.request.body);
        body.extend_from_slice(&self.inbound[self.start..self.start + here]);
        self.start += here;

        let mut reservation = self.shared.budget.empty_reservation();
        while body.len() < len {
            let room = body.len().max(BODY_READ_BYTES).min(len - body.len());
            begun = begun.plus(
                self.shared.grow_body(&self.request, &mut body, room, &mut reservation).await?,
            );

            let span = self.shared.body_span(&self.request, begun, body.len())?;
            let read = time::timeout(span, self.stream.read(body)).await;
            let Ok((result, back)) = read else { return Err(self.body_too_slow()) };
            body = back;

            match result {
                Ok(0) | Err(_) => return Err(CloseReason::Silent),
                Ok(read) => {
                    reservation.release(read as u64);
                    self.shared.stats.note_in(read);
                }
            }
        }

        // A pooled buffer may have had room for more than the body: the bytes after it begin the
        // next request.
        if body.len() > len {
            self.compact();
            self.inbound.extend_from_slice(&body[len..]);
            body.truncate(len);
        }

        self.request.body = body;
        Ok(())
    }

    async fn read_chunks(&mut self, mut begun: Monotonic) -> Result<(), CloseReason> {
        let limit = self.shared.limits.body_bytes;
        let mut chunked = Chunked::default();
        let mut received = 0;
        let mut reservation = self.shared.budget.empty_reservation();

        loop {
            let input = &self.inbound[self.start..];
            let mut body = std::mem::take(&mut self.request.body);
            if body.capacity() - body.len() < input.len() {
                let most = limit.saturating_sub(body.len());
                let room = body.len().min(most).max(input.len());
                begun = begun.plus(
                    self.shared.grow_body(&self.request, &mut body, room, &mut reservation).await?,
                );
            }

            let before = body.len();
            let (taken, done) = chunked.feed(input, &mut body, limit)?;
            reservation.release((body.len() - before) as u64);
            self.request.body = body;
            self.start += taken;
            received += taken;
            if done {
                return Ok(());
            }

            self.compact();
            let span = self.shared.body_span(&self.request, begun, received)?;
            self.fill(span, false, Self::body_too_slow).await?;
        }
    }

    fn no_memory(&self, request: &Request, what: &str, arrived: usize) -> CloseReason {
        CloseReason::Reject(response::no_memory(request, what, arrived, &self.shared.budget))
    }

    fn body_too_slow(&self) -> CloseReason {
        self.shared.body_too_slow(&self.request).into()
    }

    fn too_slow(&self, request: &Request, why: String) -> CloseReason {
        self.shared.stats.note_timeout();
        CloseReason::Reject(response::too_slow(request, why))
    }

    /// Reads once into `inbound`, for at most `span`. While idle, a shutdown or the end of `span`
    /// closes the connection silently.
    async fn fill(
        &mut self,
        span: Duration,
        idle: bool,
        too_slow: impl FnOnce(&Self) -> CloseReason,
    ) -> Result<(), CloseReason> {
        let mut buffer = std::mem::take(&mut self.inbound);
        buffer.reserve(READ_BYTES);

        let read = time::timeout(span, self.stream.read(buffer));
        let outcome = if idle {
            match race(read, self.shared.connections.closed()).await {
                Either::Left(outcome) => outcome,
                Either::Right(()) => return Err(CloseReason::Silent),
            }
        } else {
            read.await
        };

        let Ok((result, buffer)) = outcome else {
            let end = if idle { CloseReason::Silent } else { too_slow(self) };
            self.start = 0;
            return Err(end);
        };

        self.inbound = buffer;
        match result {
            Ok(0) | Err(_) => Err(CloseReason::Silent),
            Ok(read) => {
                self.shared.stats.note_in(read);
                Ok(())
            }
        }
    }

    /// Moves unconsumed bytes to the front and frees a buffer that has grown.
    fn compact(&mut self) {
        self.inbound.drain(..self.start);
        self.start = 0;
        // Shrink only when little is left. With many pipelined requests in the buffer, it is then
        // reallocated once, and not after each of them.
        if self.inbound.capacity() > SMALL_HEAD_BYTES && self.inbound.len() < READ_BYTES {
            self.inbound.shrink_to_fit();
        }
    }

    async fn send(
        &mut self,
        mut response: Response,
        method: Method,
        keep_alive: bool,
        is_1_1: bool,
    ) -> Result<(), CloseReason> {
        self.shared.handler.complete(&mut response);
        let mut out = std::mem::take(&mut self.outbound);
        out.clear();
        response::write_head(
            &mut out,
            &response,
            &self.cors,
            &self.shared.date,
            keep_alive,
            is_1_1,
        );

        let has_body = response::has_body(method, response.status);
        let joined = response.body.len() <= response::JOIN_BYTES_MAX;
        if has_body && joined {
            out.extend_from_slice(&response.body);
        }

        self.outbound = self.write(out).await?;
        if has_body && !joined {
            self.write(std::mem::take(&mut response.body)).await?;
        }
        if self.outbound.capacity() > KEEP_BYTES {
            self.outbound = Vec::new();
        }
        Ok(())
    }

    /// Sends a streamed response; returns whether another request may follow. If the node shuts
    /// down, the response may continue until `drain_timeout` has passed, and is then cut off.
    async fn send_streamed(
        &self,
        mut response: Response,
        head: &Head,
        begun: Monotonic,
    ) -> Result<bool, CloseReason> {
        let shared = self.shared;
        let keep_alive = head.keep_alive && !shared.stop.is_closed();
        let mut chunks = Chunks::begin(&mut response, head.accepts_gzip);
        shared.handler.complete(&mut response);
        let mut out = Vec::new();
        response::write_head(&mut out, &response, &self.cors, &shared.date, keep_alive, true);

        let Response { status, body, rest, route, .. } = response;
        let sending = async {
            let mut out = self.write(out).await?;
            let Some(mut rest) = rest.filter(|_| response::has_body(self.request.method, status))
            else {
                return Ok(true);
            };

            chunks.open(&mut out).extend(body);
            let mut next = Ok(true);

            loop {
                chunks.close(&mut out, &next).await.ok_or(CloseReason::Silent)?;
                out = self.write_within(out, shared.limits.body_timeout).await?;
                if next != Ok(true) {
                    return Ok(next.is_ok());
                }

                // A write that the kernel accepts at once does not yield, so let other tasks run
                // here.
                m3_io::yield_now().await;

                let filled = pin!(rest.next(chunks.open(&mut out)));
                next = match race(panics::catch_future(filled), self.request.client_gone()).await {
                    Either::Left(next) => next.unwrap_or_else(|panic| Err(panic.to_string())),
                    Either::Right(()) => return Err(CloseReason::Silent),
                };
            }
        };

        let sent = match race(sending, shared.drained()).await {
            Either::Left(sent) => sent,
            Either::Right(()) => Err(CloseReason::Silent),
        };
        let status = if matches!(sent, Ok(false)) { 500 } else { status };
        shared.stats.note_response(route, status, time::now().since(begun));
        Ok(sent? && keep_alive)
    }

    async fn write(&self, bytes: Vec<u8>) -> Result<Vec<u8>, CloseReason> {
        self.write_within(bytes, self.shared.limits.write_timeout).await
    }

    /// Writes all `bytes`, and returns the buffer. Fails if the client reads nothing for
    /// `pause_max`, or if the whole write takes too long.
    async fn write_within(
        &self,
        bytes: Vec<u8>,
        pause_max: Duration,
    ) -> Result<Vec<u8>, CloseReason> {
        let limits = &self.shared.limits;
        let begun = time::now();
        let mut bytes = bytes;
        let mut sent = 0;

        while sent < bytes.len() {
            // The deadline for the whole write is fixed, and progress does not extend it. Written
            // bytes may only have filled the kernel's buffers, so they do not show that the client
            // reads.
            let whole = limits.write_timeout.max(limits.body_timeout);
            let span = begun.plus(whole).since(time::now()).min(pause_max);

            match time::timeout(span, self.stream.write_from(bytes, sent)).await {
                Ok((Err(e), back)) if e.kind() == std::io::ErrorKind::Interrupted => bytes = back,
                Ok((Ok(0) | Err(_), _)) => return Err(CloseReason::Silent),
                Ok((Ok(more), back)) => {
                    bytes = back;
                    sent += more;
                    self.shared.stats.note_out(more);
                }
                Err(_) => {
                    self.shared.stats.note_timeout();
                    return Err(CloseReason::Silent);
                }
            }
        }

        Ok(bytes)
    }

    /// Keeps reading for a moment after a rejection. Closing a socket with unread bytes would reset
    /// it, and the client might never see the response.
    async fn linger(&mut self) {
        if self.stream.shutdown().is_err() {
            return;
        }

        let limits = self.shared.limits;
        let until = time::now().plus(limits.linger_timeout);
        let mut left = limits.linger_bytes;
        self.start = self.inbound.len();
        self.compact();

        let mut buffer = std::mem::take(&mut self.inbound);
        loop {
            buffer.clear();
            buffer.reserve(READ_BYTES);
            let span = until.since(time::now());
            if span.is_zero() || left == 0 || self.shared.connections.is_closed() {
                return;
            }

            match time::timeout(span, self.stream.read(buffer)).await {
                Ok((Ok(read), back)) if read > 0 => {
                    left = left.saturating_sub(read);
                    buffer = back;
                }
                _ => return,
            }
        }
    }
}
