//! The connection to etcd: one at a time, to whichever endpoint responds.
//!
//! A task maintains the connection. When it breaks or a member fails, the next endpoint is tried at
//! once. After a failed round over all endpoints there is an exponential backoff with jitter, so
//! that nodes do not all reconnect together. A call that finds no connection triggers a round. If
//! an endpoint's name has several addresses, they are used in rotation.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use http::HeaderValue;
use m3_io::net::{Rotation, dns};
use m3_io::time::{self, Monotonic, sleep, timeout};
use m3_io::{Backoff, Either, Gate, Notify, join_all, race};
use m3_metric::Timestamp;
use prost::Message;

use super::grpc::{CallError, Channel, code, frame};
use super::proto::{AuthenticateRequest, AuthenticateResponse};
use super::{Endpoint, Options};
use crate::Error;

/// How long a call may take, with all its attempts.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a call waits for one member of etcd, if there are other members to try.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an endpoint has to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The backoff after the first failed round, and its maximum.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// etcd's error texts which guarantee that a failed call changed nothing.
const UNCHANGED: [&str; 2] = ["etcdserver: no leader", "etcdserver: not capable"];
/// etcd's error texts which mean that the connection must authenticate again.
const UNAUTHENTICATED_TEXTS: [&str; 3] = [
    "etcdserver: invalid auth token",
    "etcdserver: revision of auth store is old",
    "etcdserver: user name is empty",
];

/// etcd's response to a login before `etcdctl auth enable`. It is no error, since operators give
/// clients their passwords before they enable authentication.
const AUTH_DISABLED: &str = "etcdserver: authentication is not enabled";

/// Whether a call may be repeated if its outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    /// The call is read-only or idempotent.
    Always,
    /// A retry might apply the call twice.
    Never,
}

/// The connection to etcd, and the state for reconnecting.
pub(super) struct Link {
    options: Options,
    channel: RefCell<Option<Rc<Channel>>>,
    /// Whether there is another member to try if the connected one is slow.
    has_others: Cell<bool>,
    /// The number of failed rounds so far.
    rounds: Cell<u64>,
    reason: RefCell<String>,
    /// When etcd last responded.
    heard: Cell<Timestamp>,
    /// Notified when a connection is made or a round fails.
    changed: Notify,
    /// Notified when a call needs a connection.
    wanted: Notify,
    /// Closes at shutdown.
    pub(super) stop: Gate,
}

impl Link {
    pub(super) fn new(options: Options) -> Self {
        Self {
            options,
            channel: RefCell::default(),
            has_others: Cell::new(false),
            rounds: Cell::new(0),
            reason: RefCell::new("no endpoint was tried yet".to_owned()),
            heard: Cell::new(Timestamp(time::wall_ns())),
            changed: Notify::new(),
            wanted: Notify::new(),
            stop: Gate::new(),
        }
    }

    /// Maintains a connection until shutdown.
    pub(super) async fn keep(self: Rc<Self>) {
        let link = Rc::clone(&self);
        race(self.stop.closed(), race(link.connect_forever(), self.prepare_forever())).await;
        self.channel.take();
    }

    /// Looks up the names of all members, so that a failover works during an outage of DNS.
    async fn prepare_forever(&self) {
        loop {
            let endpoints = self.options.endpoints.iter();
            join_all(endpoints.map(|endpoint| dns::prepare(&endpoint.address))).await;
            sleep(dns::PREPARE_EVERY).await;
        }
    }

    async fn connect_forever(self: Rc<Self>) {
        let endpoints = &self.options.endpoints;

        // Pick the first endpoint by the clock, so that nodes spread over the members of etcd.
        let mut next = time::wall_ns().unsigned_abs() as usize % endpoints.len();
        let mut failed = 0;
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut rotations: Vec<_> = endpoints.iter().map(|_| Rotation::default()).collect();

        loop {
            let endpoint = &endpoints[next];
            let rotation = &mut rotations[next];
            next = (next + 1) % endpoints.len();

            let begun = time::now();
            match self.connect(endpoint, rotation).await {
                Ok(channel) => {
                    self.has_others.set(endpoints.len() > 1 || rotation.has_several());
                    tracing::debug!(endpoint = %endpoint.address, "connected to etcd");

                    let ended = channel.ended.clone();
                    self.channel.replace(Some(Rc::new(channel)));
                    self.changed.notify_waiters();
                    ended.closed().await;
                    if let Some(cause) = self.channel.take().and_then(|broken| broken.failure()) {
                        self.set_reason(format!("{}: {cause}", endpoint.address));
                    }
                    if time::now().since(begun) > PAUSE_MIN {
                        failed = 0;
                        backoff.reset();
                        continue;
                    }
                    // A connection that ends at once counts as a failed attempt.
                }
                Err(failure) => {
                    self.set_reason(format!("{}: {failure}", endpoint.address));
                }
            }

            failed += 1;
            if failed % endpoints.len() == 0 {
                let wanted = self.wanted.notified();
                self.rounds.set(self.rounds.get() + 1);
                self.changed.notify_waiters();
                sleep(PAUSE_MIN).await;
                race(wanted, sleep(backoff.next_pause())).await;
            }
        }
    }

    async fn connect(
        &self,
        endpoint: &Endpoint,
        rotation: &mut Rotation,
    ) -> Result<Channel, CallError> {
        let tls = self.options.tls.as_ref().filter(|_| endpoint.is_secure);
        if endpoint.is_secure && tls.is_none() {
            return Err(CallError::NotSent(
                "it begins with https://, but no CA is given".to_owned(),
            ));
        }

        let stream = rotation.connect(&endpoint.address, tls, CONNECT_TIMEOUT).await;
        let stream = stream.map_err(|error| CallError::NotSent(error.to_string()))?;
        let begin = async {
            let mut channel = Channel::open(stream, &endpoint.address).await?;
            if let Some(user) = self.options.user.clone() {
                channel.token = authenticate(&channel, user).await?;
            }
            Ok(channel)
        };

        let late =
            |_| CallError::NotSent("it accepts the connection, but does not respond".to_owned());
        timeout(CALL_TIMEOUT, begin).await.map_err(late)?
    }

    fn set_reason(&self, reason: String) {
        self.reason.replace(reason);
    }

    /// Records that etcd has responded.
    pub(super) fn heard(&self) {
        self.heard.set(Timestamp(time::wall_ns()));
    }

    /// The error for callers while etcd is unreachable.
    pub(super) fn unavailable(&self) -> Error {
        let endpoints: Vec<&str> =
            self.options.endpoints.iter().map(|endpoint| endpoint.address.as_str()).collect();
        Error::Unavailable {
            endpoints: endpoints.join(", "),
            since: self.heard.get(),
            reason: self.reason.borrow().clone(),
        }
    }

    /// The connection, unless it has closed. A closed connection stays in `channel` until the task
    /// that maintains it runs again.
    fn usable(&self) -> Option<Rc<Channel>> {
        self.channel.borrow().clone().filter(|channel| !channel.ended.is_closed())
    }

    /// The connection as soon as there is one.
    pub(super) async fn connected(&self) -> Rc<Channel> {
        loop {
            let changed = self.changed.notified();
            if let Some(channel) = self.usable() {
                return channel;
            }
            changed.await;
        }
    }

    /// Waits for a connection; fails once all endpoints have been tried since this call.
    async fn connected_soon(&self) -> Result<Rc<Channel>, Error> {
        // Wait for two rounds over all endpoints to fail: the current round may have tried some
        // endpoints before this call.
        let last = self.rounds.get() + 2;
        loop {
            let changed = self.changed.notified();
            if let Some(channel) = self.usable() {
                return Ok(channel);
            }
            if self.rounds.get() >= last || self.stop.is_closed() {
                return Err(self.unavailable());
            }
            self.wanted.notify_waiters();
            changed.await;
        }
    }

    /// Makes a unary call. Switches endpoints on failure, and retries where that is safe.
    pub(super) async fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        repeat: Retry,
    ) -> Result<A, Error> {
        let request = frame(request);
        let deadline = time::now().plus(CALL_TIMEOUT);
        let left = || deadline.since(time::now());
        let mut last_status = None;
        let mut last_cause = None;
        loop {
            let Ok(channel) = timeout(left(), self.connected_soon()).await else { break };
            let channel = channel?;
            let patience = if self.has_others.get() { MEMBER_TIMEOUT } else { CALL_TIMEOUT };
            let most = left().min(patience);
            let response = timeout(most, channel.call(method, request.clone())).await;
            let failure = match response {
                Ok(Ok(response)) => {
                    self.heard();
                    return Ok(response);
                }
                Ok(Err(failure)) => {
                    last_cause = Some(failure.to_string());
                    failure
                }
                Err(_) => CallError::Lost(format!("no response within {most:.1?}")),
            };
            let may_be_done = match &failure {
                CallError::NotSent(_) => false,
                CallError::Lost(_) => true,
                CallError::Status(_, text) if is_among(text, &UNAUTHENTICATED_TEXTS) => false,
                CallError::Status(code, text) if is_transient(*code) => !is_among(text, &UNCHANGED),
                CallError::Status(_, text) => {
                    self.heard();
                    return Err(Error::Rejected { reason: text.clone() });
                }
            };
            if matches!(failure, CallError::Status(..)) {
                last_status = Some(failure.to_string());
            }
            self.set_reason(failure.to_string());
            // Close the connection, so that the next attempt goes to another member.
            channel.ended.close();
            if may_be_done && repeat == Retry::Never {
                return Err(Error::InDoubt { reason: failure.to_string() });
            }
            if left() < PAUSE_MIN {
                break;
            }
            sleep(PAUSE_MIN).await;
        }

        // Report an error from etcd or the connection in preference to a timeout. The deadline may
        // have cut the last attempt short, which says nothing about the cause.
        if let Some(reason) = last_status.or(last_cause) {
            self.set_reason(reason);
        }
        Err(self.unavailable())
    }

    /// Closes the connection, so that the next endpoint is tried.
    pub(super) fn leave(&self, channel: &Channel, reason: String) {
        self.set_reason(reason);
        channel.ended.close();
    }
}

/// Logs in, and returns the token for later calls; `None` if authentication is not enabled in etcd.
/// Once it is enabled, etcd rejects calls without a token, and the next connection logs in again.
async fn authenticate(
    channel: &Channel,
    (name, password): (String, String),
) -> Result<Option<HeaderValue>, CallError> {
    let who = frame(&AuthenticateRequest { name, password });
    match channel.call("/etcdserverpb.Auth/Authenticate", who).await {
        Ok(AuthenticateResponse { token, .. }) => HeaderValue::from_str(&token)
            .map(Some)
            .map_err(|error| CallError::NotSent(error.to_string())),
        Err(CallError::Status(_, text)) if text == AUTH_DISABLED => Ok(None),
        Err(failure) => Err(failure),
    }
}

fn is_among(text: &str, known: &[&str]) -> bool {
    known.iter().any(|known| text.starts_with(known))
}

/// Whether a gRPC status is transient: caused by the member of etcd rather than by the request.
fn is_transient(status: u32) -> bool {
    [code::CANCELLED, code::DEADLINE_EXCEEDED, code::UNAVAILABLE, code::UNAUTHENTICATED]
        .contains(&status)
}

/// The result of `future`, unless `gate` closes before.
pub(super) async fn unless<T>(gate: &Gate, future: impl Future<Output = T>) -> Option<T> {
    match race(gate.closed(), future).await {
        Either::Left(()) => None,
        Either::Right(value) => Some(value),
    }
}

pub(super) fn until(deadline: Monotonic) -> Duration {
    deadline.since(time::now())
}
