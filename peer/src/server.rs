//! The server's end of a link, and the requests that arrive on it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use m3_io::time::{self, Monotonic};
use m3_io::{Gate, Notify, race};

use crate::connection::{Connection, EndReason};
use crate::counts::update;
use crate::frame::{FrameError, Kind, Message, REJECTED, TOO_LARGE};
use crate::greeting::Welcome;
use crate::incoming::Incoming;
use crate::outgoing::Withdrawn;
use crate::{LANES, ListenerCounts, Options};

/// How often a stopping link checks whether its responses have been sent.
const CHECK_EVERY: Duration = Duration::from_millis(5);

/// A request of another node. It ends with [`IncomingRequest::respond`] or
/// [`IncomingRequest::reject`]; dropping it rejects it.
pub struct IncomingRequest {
    /// The kind of the request, 16 or higher.
    pub kind: u8,
    pub body: Vec<u8>,
    /// How much longer the client would wait when the request arrived.
    pub time_left: Duration,
    /// The node that sent the request.
    pub from: Arc<str>,
    reply: ReplyHandle,
}

impl fmt::Debug for IncomingRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind;
        let bytes = self.body.len();
        write!(f, "Request {{ kind: {kind}, {bytes} bytes, from: {} }}", self.from)
    }
}

impl IncomingRequest {
    /// Whether nobody waits for the response any more.
    #[must_use]
    pub fn is_canceled(&self) -> bool {
        self.reply.is_canceled()
    }

    /// Resolves when the client no longer waits. Race it against work that is useless then.
    pub async fn canceled(&self) {
        self.reply.canceled().await;
    }

    /// Sends the response. Does not wait.
    pub fn respond(mut self, body: Vec<u8>) {
        self.reply.end(Outcome::Response(body));
    }

    /// Sends the reason why there is no response.
    pub fn reject(self, text: impl Into<String>) {
        self.reject_with(REJECTED, text);
    }

    /// Like [`Self::reject`], with a code that the client can act on.
    pub fn reject_with(mut self, code: u8, text: impl Into<String>) {
        debug_assert_ne!(code, 0, "a rejection has a cause");
        self.reply.end(Outcome::Rejection { code, text: text.into() });
    }

    #[must_use]
    pub fn take_body(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.body)
    }
}

/// How a request ends.
enum Outcome {
    Response(Vec<u8>),
    /// With the reason for the client.
    Rejection {
        code: u8,
        text: String,
    },
}

/// The way back to the client.
struct ReplyHandle {
    link: Rc<ServerLink>,
    number: u64,
    until: Monotonic,
    is_ended: bool,
}

impl ReplyHandle {
    fn is_canceled(&self) -> bool {
        self.link.is_canceled(self.number) || time::now() >= self.until
    }

    async fn canceled(&self) {
        let Some(canceled) = self.link.cancellation(self.number) else { return };
        let is_gone = race(canceled.closed(), self.link.connection.ended());
        race(is_gone, time::sleep_until(self.until)).await;
    }

    fn end(&mut self, how: Outcome) {
        if !std::mem::replace(&mut self.is_ended, true) {
            self.link.end(self.number, how, self.is_canceled());
        }
    }
}

impl Drop for ReplyHandle {
    fn drop(&mut self) {
        self.end(Outcome::Rejection {
            code: REJECTED,
            text: "the request was dropped without a response".to_owned(),
        });
    }
}

/// The server's end of a link.
pub(crate) struct ServerLink {
    pub(crate) connection: Rc<Connection>,
    pub(crate) from: Arc<str>,
    has_lanes: bool,
    pub(crate) options: Rc<Options>,
    /// Most bytes of a response that the client takes.
    pub(crate) response_bytes_max: u64,
    pub(crate) counts: Rc<Cell<ListenerCounts>>,
    open: RefCell<BTreeMap<u64, OpenRequest>>,
    /// Bytes of the bodies of open requests.
    bytes: Cell<usize>,
    /// Why new requests are rejected, if they are.
    stops: RefCell<Option<String>>,
    /// A request has ended while the link stops.
    changed: Notify,
}

/// A request in progress.
struct OpenRequest {
    bytes: usize,
    /// Closed when the client cancels it; made when it is first needed.
    canceled: Option<Gate>,
}

impl ServerLink {
    pub(crate) fn new(
        connection: Rc<Connection>,
        from: Arc<str>,
        welcome: &Welcome,
        options: Rc<Options>,
        response_bytes_max: u64,
        counts: Rc<Cell<ListenerCounts>>,
    ) -> Rc<Self> {
        Rc::new(Self {
            connection,
            from,
            has_lanes: welcome.has_lanes,
            options,
            response_bytes_max,
            counts,
            open: RefCell::default(),
            bytes: Cell::new(0),
            stops: RefCell::default(),
            changed: Notify::new(),
        })
    }

    /// Rejects new requests, and ends the link when those in progress have ended.
    pub(crate) async fn stop(&self, why: &str) {
        *self.stops.borrow_mut() = Some(why.to_owned());
        loop {
            let changed = self.changed.notified();
            if self.open.borrow().is_empty() {
                break;
            }
            changed.await;
        }

        while self.connection.waiting_bytes() > 0 && self.connection.reason().is_none() {
            time::sleep(CHECK_EVERY).await;
        }
        self.connection.end(EndReason::Stopped(why.into()));
    }

    /// Passes requests to `handle` until the link ends, and returns why it did.
    pub(crate) async fn run(
        self: &Rc<Self>,
        incoming: Incoming,
        handle: &dyn Fn(IncomingRequest),
    ) -> EndReason {
        let take = |message: Message| {
            if message.kind == Kind::CANCEL {
                self.cancel(message.number);
                return Ok(());
            }

            let request = self.begin(message)?;
            let stops = self.stops.borrow().clone();
            match stops {
                Some(why) => request.reject(why),
                None => handle(request),
            }
            Ok(())
        };
        self.connection.run(incoming, take).await
    }

    /// Requests in progress.
    pub(crate) fn in_progress(&self) -> usize {
        self.open.borrow().len()
    }

    /// Bytes of requests in progress and of responses that wait.
    pub(crate) fn held_bytes(&self) -> usize {
        self.bytes.get() + self.connection.held_bytes()
    }

    fn begin(self: &Rc<Self>, message: Message) -> Result<IncomingRequest, FrameError> {
        let Message { kind, number, time_left_ms, body } = message;
        if !kind.is_request() {
            return Err(FrameError::Unexpected(kind));
        }
        let bytes = body.len();
        let mut open = self.open.borrow_mut();

        if !self.is_granted(open.len() + 1, bytes) {
            return Err(FrameError::Malformed("more requests at once than were granted"));
        }
        if open.insert(number, OpenRequest { bytes, canceled: None }).is_some() {
            return Err(FrameError::Malformed("two requests with one number"));
        }

        self.bytes.set(self.bytes.get() + bytes);
        update(&self.counts, |counts| counts.requests += 1);

        let time_left = Duration::from_millis(time_left_ms.into());
        let until = time::now().plus(time_left);
        let reply = ReplyHandle { link: Rc::clone(self), number, until, is_ended: false };
        let from = Arc::clone(&self.from);
        Ok(IncomingRequest { kind: kind.0, body, time_left, from, reply })
    }

    /// Whether the client may have `count` requests in progress, of which the last has `bytes`.
    fn is_granted(&self, count: usize, bytes: usize) -> bool {
        let Options { requests_max, window_bytes, request_bytes_max, .. } = *self.options;
        let total = self.bytes.get() + bytes;

        // Each lane (class of requests) may have `requests_max` requests and `window_bytes` in
        // progress, or a single larger request. The server does not know a request's lane, so with
        // several lanes it checks only the sum of their limits.
        if self.has_lanes {
            count <= LANES * requests_max as usize
                && total <= LANES * window_bytes.max(request_bytes_max)
        } else {
            let is_alone = bytes == 0 || bytes == total;
            count <= requests_max as usize && (is_alone || total <= window_bytes)
        }
    }

    fn is_canceled(&self, number: u64) -> bool {
        let is_canceled = |open: &OpenRequest| open.canceled.as_ref().is_some_and(Gate::is_closed);
        self.open.borrow().get(&number).is_none_or(is_canceled)
            || self.connection.reason().is_some()
    }

    /// A gate that closes when the request `number` is canceled; `None` if the request has ended.
    /// Each request has its own gate, so that a cancellation does not wake the handlers of other
    /// requests.
    fn cancellation(&self, number: u64) -> Option<Gate> {
        let mut open = self.open.borrow_mut();
        Some(open.get_mut(&number)?.canceled.get_or_insert_default().clone())
    }

    fn cancel(&self, number: u64) {
        if let Some(canceled) = self.cancellation(number) {
            update(&self.counts, |counts| counts.canceled += 1);
            canceled.close();
        } else if self.connection.withdraw(Kind::RESPONSE, number) != Withdrawn::Nothing {
            self.reject(number, "");
        }
    }

    fn reject(&self, number: u64, text: &str) {
        self.connection.send(Message::rejection(number, REJECTED, text));
    }

    /// Ends a request.
    fn end(&self, number: u64, how: Outcome, is_canceled: bool) {
        let Some(open) = self.open.borrow_mut().remove(&number) else { return };
        self.bytes.set(self.bytes.get() - open.bytes);
        if self.stops.borrow().is_some() {
            self.changed.notify_waiters();
        }

        let bytes = if let Outcome::Response(body) = &how { body.len() } else { 0 };
        let waiting = self.connection.waiting_bytes();

        match how {
            // The client has canceled the request, so the rejection needs no text.
            _ if is_canceled => self.reject(number, ""),
            Outcome::Rejection { code, text } => {
                self.connection.send(Message::rejection(number, code, &text))
            }
            _ if bytes as u64 > self.response_bytes_max => {
                let max = self.response_bytes_max;
                let text = format!("the response has {bytes} bytes; {max} are allowed");
                self.connection.send(Message::rejection(number, TOO_LARGE, &text));
            }
            _ if waiting > 0 && waiting + bytes > self.options.waiting_bytes_max => {
                let text = format!(
                    "the response has {bytes} bytes, and {waiting} wait already for node {}; {} are \
                     allowed",
                    self.from, self.options.waiting_bytes_max
                );
                self.reject(number, &text);
            }
            Outcome::Response(body) => {
                self.connection.send(Message::about(number, Kind::RESPONSE, body))
            }
        }
    }
}
