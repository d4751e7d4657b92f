//! The client's end of a link.
//!
//! Each lane of a link limits the number and the bytes of its requests in progress. A request
//! counts against both limits until its response or rejection arrives. If the caller cancels a
//! request, the server is notified, and the request still counts until the server confirms.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use m3_io::net::TcpStream;
use m3_io::net::tls::Connector;
use m3_io::time::{self, Monotonic};
use m3_io::{Either, ReplyTo, oneshot, race};

use crate::connection::{Connection, EndReason, reason_of};
use crate::counts::update;
use crate::error::{HandshakeError, OutdatedRelease};
use crate::frame::{FrameError, Kind, Message, VERSIONS};
use crate::greeting::{Hello, NodeIdentity, TargetCore, Ticket, Welcome};
use crate::incoming::Incoming;
use crate::lanes::{LanePermit, Lanes};
use crate::outgoing::Withdrawn;
use crate::{LinkCounts, Options};

/// The client's end of a link.
pub(crate) struct ClientLink {
    connection: Rc<Connection>,
    welcome: Welcome,
    lanes: Lanes,
    waiting: RefCell<BTreeMap<u64, PendingRequest>>,
    next: Cell<u64>,
    /// When the last request began.
    used: Cell<Monotonic>,
    counts: Rc<Cell<LinkCounts>>,
}

/// A request in progress.
struct PendingRequest {
    reply_to: ReplyTo<Result<Vec<u8>, CallError>>,
    _permit: LanePermit,
}

/// Why there is no response, before the node's name is added.
#[derive(Clone, Debug)]
pub(crate) enum CallError {
    /// The link had ended before the request was sent.
    NotSent(EndReason),
    Lost(EndReason),
    Rejected {
        code: u8,
        text: String,
    },
    /// The server has noticed the request's timeout before this end has.
    TooLate,
    TooLong {
        bytes: usize,
        max: usize,
    },
}

/// What the client needs for a handshake.
pub(crate) struct Handshake<'a> {
    pub(crate) me: &'a NodeIdentity,
    pub(crate) options: &'a Options,
    /// The name of the node that should respond.
    pub(crate) node: &'a str,
    pub(crate) wanted: TargetCore,
    /// The host for which the server must have a certificate, and the TLS connector.
    pub(crate) tls: Option<(&'a str, &'a Connector)>,
}

impl Handshake<'_> {
    /// Performs the handshake with the node at the other end of `stream`.
    ///
    /// # Errors
    /// The connection or TLS has failed, or the server is not the expected node, cluster or
    /// version.
    pub(crate) async fn greet(
        &self,
        stream: TcpStream,
        counts: &Rc<Cell<LinkCounts>>,
    ) -> Result<(Rc<ClientLink>, Incoming), HandshakeError> {
        let (sent, _) = stream.write_all(Ticket(self.wanted).encode().to_vec()).await;
        sent?;
        if let Some((host, tls)) = self.tls {
            let shaken = stream.secure_to(host, tls).await;
            shaken.map_err(|error| HandshakeError::Tls {
                host: host.to_owned(),
                error: error.into(),
            })?;
        }

        let connection = Connection::start(stream, self.options);
        let mut unfinished = EndOnDrop { connection: &connection, is_finished: false };
        let hello = Hello {
            me: self.me.clone(),
            // Offer protocol version 1 too, although this node does not support it. An outdated
            // server then completes the handshake, so that this node can recognize it and fail with
            // an error that explains how to upgrade.
            versions: 1..=*VERSIONS.end(),
            wanted: self.wanted,
            response_bytes_max: self.options.response_bytes_max as u64,
        };
        connection.send(Message::about(0, Kind::HELLO, hello.encode()));

        let mut incoming = Incoming::new();
        let welcomed = match connection.message(&mut incoming).await {
            Ok(message) => self.validate(&message).map_err(EndReason::from),
            Err(end) => Err(end),
        };
        let welcome = match welcomed {
            Ok(welcome) => welcome,
            Err(end) => {
                connection.end(end.clone());
                return Err(end.into());
            }
        };

        unfinished.is_finished = true;
        connection.agree(welcome.version);
        incoming.agree(welcome.version, self.options.response_bytes_max);

        let client = ClientLink {
            connection: Rc::clone(&connection),
            lanes: Lanes::new(&welcome, self.wanted),
            welcome,
            waiting: RefCell::default(),
            next: Cell::new(1),
            used: Cell::new(time::now()),
            counts: Rc::clone(counts),
        };
        Ok((Rc::new(client), incoming))
    }

    /// Checks that the server is the node that was meant.
    fn validate(&self, message: &Message) -> Result<Welcome, HandshakeError> {
        if message.kind != Kind::WELCOME {
            return Err(FrameError::Unexpected(message.kind).into());
        }

        let welcome = Welcome::decode(&message.body)?;
        let me = self.me;
        let it = &welcome.me;
        if it.cluster != me.cluster {
            return Err(HandshakeError::OtherCluster { me: me.clone(), peer: welcome.me });
        }
        if *it.node != *self.node {
            return Err(HandshakeError::OtherNode {
                found: welcome.me.node,
                expected: self.node.into(),
            });
        }

        if welcome.version < *VERSIONS.start() {
            return Err(OutdatedRelease(welcome.me.node).into());
        }
        if !VERSIONS.contains(&welcome.version) {
            return Err(HandshakeError::UnknownVersion(welcome.version));
        }

        Ok(welcome)
    }
}

/// Ends a connection if it is dropped before the handshake is complete.
struct EndOnDrop<'a> {
    connection: &'a Connection,
    is_finished: bool,
}

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            self.connection.end(EndReason::Stopped("the handshake took too long".into()));
        }
    }
}

impl ClientLink {
    /// The identity of the server.
    pub(crate) fn other(&self) -> &NodeIdentity {
        &self.welcome.me
    }

    /// When the last request began, if none is in progress.
    pub(crate) fn idle_since(&self) -> Option<Monotonic> {
        self.waiting.borrow().is_empty().then(|| self.used.get())
    }

    /// Requests in progress.
    pub(crate) fn in_progress(&self) -> usize {
        self.waiting.borrow().len()
    }

    /// The bytes in memory: messages that wait to be sent, and a partly received response.
    pub(crate) fn held_bytes(&self) -> usize {
        self.connection.held_bytes()
    }

    pub(crate) fn end(&self, why: &str) {
        self.connection.end(EndReason::Stopped(why.into()));
    }

    /// Receives responses until the link ends.
    pub(crate) async fn run(&self, incoming: Incoming) -> EndReason {
        let end = self.connection.run(incoming, |message| self.complete_request(message)).await;
        // Dropping the pending requests makes their callers fail at once.
        drop(std::mem::take(&mut *self.waiting.borrow_mut()));
        end
    }

    /// Completes the request that a response or rejection is for.
    fn complete_request(&self, message: Message) -> Result<(), FrameError> {
        let result = match message.kind {
            Kind::RESPONSE => Ok(message.body),
            Kind::REJECTION if message.body.is_empty() => Err(CallError::TooLate),
            Kind::REJECTION => Err(CallError::Rejected {
                code: message.rejection_code(),
                text: reason_of(&message.body),
            }),
            other => return Err(FrameError::Unexpected(other)),
        };

        let ended = self.waiting.borrow_mut().remove(&message.number);
        let ended = ended.ok_or(FrameError::Malformed("a response to no request"))?;
        if !ended.reply_to.is_abandoned() {
            update(&self.counts, |counts| match &result {
                Ok(body) => {
                    counts.responses += 1;
                    counts.response_bytes += body.len() as u64;
                }
                Err(_) => counts.rejected += 1,
            });
        }

        ended.reply_to.send(result);
        Ok(())
    }

    fn reason(&self) -> EndReason {
        self.connection.reason().unwrap_or(EndReason::Closed)
    }

    /// Sends a request and waits for the response. Dropping the future cancels the request.
    pub(crate) async fn call(
        self: &Rc<Self>,
        lane: usize,
        kind: Kind,
        body: Vec<u8>,
        until: Monotonic,
    ) -> Result<Vec<u8>, CallError> {
        let bytes = body.len();
        let max = self.welcome.request_bytes_max;
        if bytes as u64 > max {
            return Err(CallError::TooLong { bytes, max: max as usize });
        }

        let room = self.lanes.acquire(lane, bytes);
        let Either::Right(permit) = race(self.connection.ended(), room).await else {
            return Err(CallError::NotSent(self.reason()));
        };

        let (reply_to, reply) = oneshot();
        let number = self.next.replace(self.next.get() + 1);
        self.waiting.borrow_mut().insert(number, PendingRequest { reply_to, _permit: permit });

        // Rounded up, so that the client's timeout expires before the server's.
        let left = until.since(time::now()).as_micros().div_ceil(1000).max(1);
        let time_left_ms = u32::try_from(left).unwrap_or(u32::MAX);
        self.used.set(time::now());
        update(&self.counts, |counts| {
            counts.requests += 1;
            counts.request_bytes += bytes as u64;
        });
        self.connection.send(Message { kind, number, time_left_ms, body });

        let mut open = CancelOnDrop { client: self, kind, number, has_ended: false };
        let response = reply.await;
        open.has_ended = true;
        response.unwrap_or_else(|_| Err(CallError::Lost(self.reason())))
    }

    /// Cancels a request on the server.
    fn cancel(&self, kind: Kind, number: u64) {
        if !self.waiting.borrow().contains_key(&number) {
            return;
        }

        update(&self.counts, |counts| counts.canceled += 1);
        let left = self.connection.withdraw(kind, number);
        if left != Withdrawn::Nothing {
            // The server has not received the whole request and will not respond, so stop waiting
            // for it.
            self.waiting.borrow_mut().remove(&number);
        }
        if left != Withdrawn::All {
            self.connection.send(Message::about(number, Kind::CANCEL, Vec::new()));
        }
    }
}

/// Cancels a request if it is dropped before the request has ended.
struct CancelOnDrop<'a> {
    client: &'a ClientLink,
    kind: Kind,
    number: u64,
    has_ended: bool,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if !self.has_ended {
            self.client.cancel(self.kind, self.number);
        }
    }
}
