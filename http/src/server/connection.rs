//! The loop of one connection: read the head (request line and headers), authorize it, read the
//! body, call the handler, write the response, repeat.

use super::stream::{self, Chunks};
use super::{BodyStream, Handler, ServerState, response};
use crate::api::route::write_format;
use crate::api::{ApiError, NO_MEMORY_RETRY_S};
use crate::gzip;
use crate::message::{Method, Request, Response, TransferGuard};
use crate::wire::WireError;
use crate::wire::body::Chunked;
use crate::wire::head::{self, Framing, Head, Scanner};
use crate::wire::target::PARAMS_MAX;
use m3_io::budget::{MemoryReservation, WAIT_MAX};
use m3_io::net::TcpStream;
use m3_io::net::tls::FIRST_BYTE as TLS_FIRST_BYTE;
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
/// The size that a body of unknown length is admitted with.
const CHUNKED_BYTES: usize = 1 << 20;
const ADMISSION_CHECKED_EVERY: Duration = Duration::from_millis(50);

/// Size of a body, or of a head to be parsed, up to which the memory limit is not checked: it may
/// be a query, or an admin request that frees memory.
const SMALL_BODY_BYTES: usize = 4 << 10;
/// Size up to which the body of a rejected request is drained, so that the connection can be
/// reused. An unauthenticated client must not make the node read more.
const REJECTED_BODY_BYTES_MAX: usize = 64 << 10;
/// Size of a head's buffer up to which the memory limit is not checked. A connection keeps no
/// larger one between two requests.
const SMALL_HEAD_BYTES: usize = 4 * READ_BYTES;

/// Most memory that a parsed head of `len` bytes takes. A byte of a header that is not UTF-8
/// becomes a character of three bytes. The shortest parameter has two bytes and becomes two
/// strings, in a list that grows by doubling.
fn parsed_bytes_max(len: usize) -> u64 {
    let params = PARAMS_MAX.min(len / 2);
    (3 * len + 3 * params * size_of::<(String, String)>()) as u64
}

/// Makes room for `room` more bytes of a head or a body. Memory is reserved first for a buffer of
/// more than `small` bytes, so that a large declared length or many clients at once cannot exceed
/// the limit. Returns whether there was memory.
fn grow(
    buffer: &mut Vec<u8>,
    room: usize,
    small: usize,
    reservation: &mut MemoryReservation,
) -> bool {
    if buffer.capacity() - buffer.len() >= room {
        return true;
    }

    // The old buffer is freed only after its bytes are copied to the new one.
    let whole = buffer.len() + room;
    if whole > small && !reservation.extend(whole as u64) {
        return false;
    }

    buffer.reserve_exact(room);
    reservation.settle(buffer.len() as u64);
    true
}

/// Extracts the method and path from an incomplete head, to recognize a write.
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
        responded_at: None,
    };

    loop {
        let last = match connection.serve_one().await {
            Ok(true) => continue,
            Ok(false) => break,
            Err(CloseReason::Silent) => return,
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

        let mut response = match self.admit().await? {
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

    /// Lets the handler reject the request before its body is read.
    async fn admit(&mut self) -> Result<Result<(), Response>, CloseReason> {
        self.request.user = None;
        if self.request.method == Method::Options {
            return Ok(Ok(()));
        }

        let admitted = pin!(self.shared.handler.admit(&mut self.request));
        match race(panics::catch_future(admitted), self.shared.connections.closed()).await {
            Either::Left(Ok(admitted)) => Ok(admitted),
            Either::Left(Err(panicked)) => {
                Err(CloseReason::Reject(response::error_response(500, &panicked.to_string())))
            }
            Either::Right(()) => {
                Err(CloseReason::Reject(response::error_response(503, "the node is stopping")))
            }
        }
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
        Self::before_stop(self.shared, handled).await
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
        let response = caught(pin!(Self::before_stop(shared, handled))).await?;
        if body.is_complete() {
            return Ok(response);
        }

        shared.stats.note_response(response.route, response.status, time::now().since(begun));
        Err(CloseReason::Last(response))
    }

    /// Waits for a response until the drain deadline of a shutdown.
    async fn before_stop(
        shared: &ServerState<H>,
        handled: impl Future<Output = Response>,
    ) -> Result<Response, CloseReason> {
        // The deadline is polled second: a response that is ready wins.
        match race(handled, shared.drained()).await {
            Either::Left(response) => Ok(response),
            Either::Right(()) => Err(CloseReason::Reject(response::error_response(
                503,
                "the node is stopping and the request took too long to finish",
            ))),
        }
    }

    /// Reads until a head is complete. An idle connection may wait here, and is closed silently.
    async fn read_head(&mut self) -> Result<Head, CloseReason> {
        let limits = self.shared.limits;
        let mut scanner = Scanner::default();
        let mut deadline: Option<Monotonic> = None;
        let mut reservation = self.shared.budget.nothing();

        loop {
            let waiting = &self.inbound[self.start..];
            if let Some(len) = scanner.scan(waiting, limits.head_bytes)? {
                return self.parse_head(len, &mut reservation);
            }

            let idle = waiting.is_empty();
            if idle && self.shared.connections.is_closed() {
                return Err(CloseReason::Silent);
            }

            // Only before more is read: if many requests arrived at once, the first must not move
            // all the others.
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
            reservation.settle((self.inbound.len() - before) as u64);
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
        let head = match head::parse(bytes, self.shared.limits.body_bytes, &mut self.request) {
            // Only the parsed head tells whether the limit applies.
            Err(WireError::BodyTooLong { .. })
                if self.shared.handler.streams_body(&self.request) =>
            {
                head::parse(bytes, usize::MAX, &mut self.request)?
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
        let has_room = grow(&mut inbound, room, SMALL_HEAD_BYTES, reservation);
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

        let _guard = self.admit_body(head).await?;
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

    /// Waits until the client has few enough other transfers.
    async fn admit_body(&self, head: &Head) -> Result<TransferGuard, CloseReason> {
        let bytes = match head.framing {
            Framing::Length(len) => len,
            Framing::Chunked => CHUNKED_BYTES,
        };
        let mut until = None;

        loop {
            let why = match self.shared.handler.admit_body(&self.request, bytes) {
                Ok(guard) => return Ok(guard),
                Err(why) => why,
            };
            let now = time::now();
            if now >= *until.get_or_insert(now.plus(WAIT_MAX)) {
                let error = ApiError::unavailable(why, NO_MEMORY_RETRY_S);
                return Err(CloseReason::Reject(response::retry_later(&self.request, error)));
            }
            time::sleep(ADMISSION_CHECKED_EVERY).await;
        }
    }

    async fn read_length(&mut self, len: usize, mut begun: Monotonic) -> Result<(), CloseReason> {
        let here = len.min(self.inbound.len() - self.start);
        let mut body = std::mem::take(&mut self.request.body);
        body.extend_from_slice(&self.inbound[self.start..self.start + here]);
        self.start += here;

        let mut reservation = self.shared.budget.nothing();
        while body.len() < len {
            let room = body.len().max(BODY_READ_BYTES).min(len - body.len());
            begun = begun.plus(self.grow_body(&mut body, room, &mut reservation).await?);

            let span = self.body_span(begun, body.len())?;
            let read = time::timeout(span, self.stream.read(body)).await;
            let Ok((result, back)) = read else { return Err(self.body_too_slow()) };
            body = back;

            match result {
                Ok(0) | Err(_) => return Err(CloseReason::Silent),
                Ok(read) => {
                    reservation.settle(read as u64);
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
        let mut reservation = self.shared.budget.nothing();

        loop {
            let input = &self.inbound[self.start..];
            let mut body = std::mem::take(&mut self.request.body);
            if body.capacity() - body.len() < input.len() {
                let most = limit.saturating_sub(body.len());
                let room = body.len().min(most).max(input.len());
                begun = begun.plus(self.grow_body(&mut body, room, &mut reservation).await?);
            }

            let before = body.len();
            let (taken, done) = chunked.feed(input, &mut body, limit)?;
            reservation.settle((body.len() - before) as u64);
            self.request.body = body;
            self.start += taken;
            received += taken;
            if done {
                return Ok(());
            }

            self.compact();
            let span = self.body_span(begun, received)?;
            self.fill(span, false, Self::body_too_slow).await?;
        }
    }

    /// Makes room for `room` more bytes of a body. A write waits for memory that is about to become
    /// free; returns how long it did.
    async fn grow_body(
        &self,
        body: &mut Vec<u8>,
        room: usize,
        reservation: &mut MemoryReservation,
    ) -> Result<Duration, CloseReason> {
        if grow(body, room, SMALL_BODY_BYTES, reservation) {
            return Ok(Duration::ZERO);
        }

        let waiting_since = time::now();
        let whole = (body.len() + room) as u64;
        if write_format(&self.request).is_none() || !reservation.extend_soon(whole).await {
            return Err(self.no_memory(&self.request, "body", body.len()));
        }

        body.reserve_exact(room);
        reservation.settle(body.len() as u64);
        Ok(time::now().since(waiting_since))
    }

    fn no_memory(&self, request: &Request, what: &str, arrived: usize) -> CloseReason {
        CloseReason::Reject(response::no_memory(request, what, arrived, &self.shared.budget))
    }

    /// How long the next piece of a body may take, before the average rate falls too low or the
    /// whole takes too long.
    fn body_span(&self, begun: Monotonic, received: usize) -> Result<Duration, CloseReason> {
        let limits = &self.shared.limits;
        let rate = limits.body_bytes_per_second.max(1);
        let earned = Duration::from_secs(received as u64 / rate);
        let allowed = limits.body_timeout.min(limits.body_grace + earned);
        let span = begun.plus(allowed).since(time::now());
        if span.is_zero() { Err(self.body_too_slow()) } else { Ok(span) }
    }

    fn body_too_slow(&self) -> CloseReason {
        let least = self.shared.limits.body_bytes_per_second;
        let why = format!(
            "the request's body arrived too slowly: at least {least} bytes a second are expected"
        );
        self.too_slow(&self.request, why)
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
        // A grown buffer is shrunk only once, since it then holds just the remaining bytes.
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
        response::write_head(&mut out, &response, &self.shared.date, keep_alive, is_1_1);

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

    /// Sends a streamed response; returns whether another request may follow. The node's shutdown
    /// gives it the drain deadline.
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
        response::write_head(&mut out, &response, &shared.date, keep_alive, true);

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

                // A write that the kernel takes at once lets no other task run.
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

    /// Writes to a client that may read nothing for `pause_max`.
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
            // Bytes that only fill the kernel's buffers do not show that the client reads, so they
            // earn it no time.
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
