//! Either end of one connection: a task that writes, one that pings, and a reader.
//!
//! Each end sends something about every [`Options::ping_every`]. So however slow the other
//! direction is, an end that receives nothing for [`Options::silence_max`] knows that the other one
//! is gone. The reason for ending a link is sent before the connection closes.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use m3_io::net::TcpStream;
use m3_io::time::{self, Monotonic};
use m3_io::{Either, Gate, Notify, race, spawn};

use crate::Options;
use crate::frame::{FrameError, Kind, Message};
use crate::incoming::Incoming;
use crate::outgoing::{Outgoing, PART_BYTES, Withdrawn};

/// How long the other end has to read why a link ends.
const LINGER: Duration = Duration::from_secs(1);
/// Most bytes of a reason that are kept.
const REASON_BYTES_MAX: usize = 4096;

/// Why a link ended.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum EndReason {
    #[error("it closed the connection")]
    Closed,
    /// The text of the system's error.
    #[error("{0}")]
    Failed(Arc<str>),
    #[error("nothing came from it for {:.1} s", .0.as_secs_f64())]
    Silent(Duration),
    #[error(transparent)]
    Broken(FrameError),
    /// The other end's reason.
    #[error("{0}")]
    Dismissed(Arc<str>),
    /// This end's reason.
    #[error("{0}")]
    Stopped(Arc<str>),
}

impl EndReason {
    /// Whether this reason for ending a connection is sent to the peer. That is so for the reasons
    /// that the peer cannot observe by itself.
    fn is_sent(&self) -> bool {
        matches!(self, Self::Broken(_) | Self::Stopped(_))
    }
}

/// A connection between two nodes.
pub(crate) struct Connection {
    stream: TcpStream,
    outgoing: RefCell<Outgoing>,
    /// There is something to send, or the connection has ended.
    filled: Notify,
    heard: Cell<Monotonic>,
    last_sent: Cell<Monotonic>,
    /// Bytes of what has come and is not whole.
    held: Cell<usize>,
    end: RefCell<Option<EndReason>>,
    /// Closes at the end.
    open: Gate,
}

impl Connection {
    /// Wraps `stream` and spawns two tasks: one writes the queued messages, and the other sends
    /// pings and ends the connection if the peer stays silent.
    pub(crate) fn start(stream: TcpStream, options: &Options) -> Rc<Self> {
        let _ = stream.set_nodelay(true);
        let now = time::now();

        let connection = Rc::new(Self {
            stream,
            outgoing: RefCell::default(),
            filled: Notify::new(),
            heard: Cell::new(now),
            last_sent: Cell::new(now),
            held: Cell::new(0),
            end: RefCell::default(),
            open: Gate::new(),
        });
        spawn(Rc::clone(&connection).write());
        spawn(Rc::clone(&connection).watch(options.ping_every, options.silence_max));
        connection
    }

    /// Sets the protocol version of outgoing frames to the one that the handshake has negotiated.
    pub(crate) fn agree(&self, version: u8) {
        self.outgoing.borrow_mut().agree(version);
    }

    /// Sends a message, unless the connection has ended. Does not wait.
    pub(crate) fn send(&self, message: Message) {
        if !self.open.is_closed() {
            self.outgoing.borrow_mut().push(message);
            self.filled.notify_waiters();
        }
    }

    /// Removes the unsent part of a message from the send queue. Returns whether that was all of
    /// the message, a part, or nothing.
    pub(crate) fn withdraw(&self, kind: Kind, number: u64) -> Withdrawn {
        self.outgoing.borrow_mut().withdraw(kind, number)
    }

    /// Bytes of bodies that wait to be sent.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.outgoing.borrow().bytes()
    }

    /// The bytes in memory: messages that wait to be sent, and partly received messages.
    pub(crate) fn held_bytes(&self) -> usize {
        self.waiting_bytes() + self.held.get()
    }

    /// Why the connection has ended; `None` while it is open.
    pub(crate) fn reason(&self) -> Option<EndReason> {
        self.end.borrow().clone()
    }

    /// Resolves when it has ended.
    pub(crate) async fn ended(&self) {
        self.open.closed().await;
    }

    /// Ends the connection; later calls have no effect. If the peer cannot observe the reason by
    /// itself, it is sent the reason in a last message. Otherwise the socket is closed at once.
    pub(crate) fn end(&self, why: EndReason) {
        if self.open.is_closed() {
            return;
        }

        if why.is_sent() {
            let text = why.to_string().into_bytes();
            self.outgoing.borrow_mut().push(Message::about(0, Kind::BYE, text));
        } else {
            self.abort();
        }

        *self.end.borrow_mut() = Some(why);
        self.open.close();
        self.filled.notify_waiters();
    }

    /// Closes the connection in both directions.
    pub(crate) fn abort(&self) {
        let _ = self.stream.abort();
    }

    /// The next message other than a ping or a goodbye.
    ///
    /// # Errors
    /// Why there are no more.
    pub(crate) async fn message(&self, incoming: &mut Incoming) -> Result<Message, EndReason> {
        loop {
            match incoming.next().map_err(EndReason::Broken)? {
                Some(message) if message.kind == Kind::PING => continue,
                Some(message) if message.kind == Kind::BYE => {
                    return Err(EndReason::Dismissed(reason_of(&message.body).into()));
                }
                Some(message) => return Ok(message),
                None => {}
            }

            let buffer = incoming.buffer();
            self.held.set(incoming.held_bytes() + buffer.capacity());

            let (read, buffer) = self.stream.read(buffer).await;
            incoming.put(buffer);
            match read {
                Ok(0) => return Err(EndReason::Closed),
                Ok(_) => self.heard.set(time::now()),
                Err(error) => return Err(EndReason::Failed(error.to_string().into())),
            }
        }
    }

    /// Passes all messages to `take` until the connection ends. Returns why.
    pub(crate) async fn run(
        &self,
        mut incoming: Incoming,
        mut take: impl FnMut(Message) -> Result<(), FrameError>,
    ) -> EndReason {
        loop {
            let taken = match self.message(&mut incoming).await {
                // This side has ended the connection, but the peer keeps sending until it reads the
                // goodbye message. Discard those messages.
                Ok(_) if self.open.is_closed() => Ok(()),
                Ok(message) => take(message).map_err(EndReason::Broken),
                Err(end) => {
                    self.end(end);
                    break;
                }
            };
            if let Err(end) = taken {
                self.end(end);
            }
        }
        self.reason().unwrap_or(EndReason::Closed)
    }

    async fn write(self: Rc<Self>) {
        let mut buffer = Vec::new();
        loop {
            let filled = self.filled.notified();
            buffer.clear();
            self.outgoing.borrow_mut().fill(&mut buffer);

            if buffer.is_empty() {
                if self.open.is_closed() {
                    // Shut down only the sending direction. The reading task closes the connection
                    // once the peer has closed its side.
                    let _ = self.stream.shutdown();
                    return;
                }
                filled.await;
                continue;
            }

            let (written, back) = self.stream.write_all(buffer).await;
            buffer = back;
            if let Err(error) = written {
                return self.end(EndReason::Failed(error.to_string().into()));
            }

            self.last_sent.set(time::now());
            if buffer.capacity() > PART_BYTES / 4 && self.outgoing.borrow().is_empty() {
                buffer = Vec::new();
            }
        }
    }

    async fn watch(self: Rc<Self>, ping_every: Duration, silence_max: Duration) {
        let check_every = ping_every / 2;
        let mut looked = time::now();

        while let Either::Right(()) = race(self.open.closed(), time::tick(check_every)).await {
            let now = time::now();
            if now.since(looked) > check_every * 2 {
                // This check is late, so the core was busy or suspended, and may not have read what
                // the peer has sent. Do not count that time as the peer's silence.
                self.heard.set(now);
            }

            looked = now;
            let silence = now.since(self.heard.get());
            if silence >= silence_max {
                return self.end(EndReason::Silent(silence));
            }

            // Send no ping until the protocol version is negotiated: it could arrive after the
            // handshake, encoded in the wrong version.
            let is_idle = self.outgoing.borrow().is_agreed() && self.outgoing.borrow().is_empty();
            // Ping only after 1.5 check intervals without sending, so that a connection that
            // carries one request per interval needs no pings.
            if is_idle && now.since(self.last_sent.get()) >= check_every * 3 / 2 {
                self.send(Message::about(0, Kind::PING, Vec::new()));
            }
        }

        if self.reason().is_some_and(|end| end.is_sent()) {
            time::sleep(LINGER).await;
            self.abort();
        }
    }
}

/// The text with which the peer explains a rejection or a goodbye, truncated and without control
/// characters, so that it is safe to log.
pub(crate) fn reason_of(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(&body[..body.len().min(REASON_BYTES_MAX)]);
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}
