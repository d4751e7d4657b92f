//! One core's links to the other nodes.
//!
//! Each node has a *main* link, for requests to the node as a whole. The main link is opened as
//! soon as the node is known and reopened whenever it ends, so its state tells whether the node is
//! up. Links to single cores are opened when they are first needed, and only while the main link is
//! up. With separate links, a large response on the main link never delays the acknowledgment of a
//! write on a core's link.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use m3_io::net::tls::Connector;
use m3_io::time::{self, Monotonic};
use m3_io::{Backoff, net};
use m3_io::{Gate, Notify, race, runtime, spawn};

use crate::client::{CallError, ClientLink, Handshake};
use crate::connection::EndReason;
use crate::counts::update;
use crate::error::HandshakeError;
use crate::frame::Kind;
use crate::greeting::{NodeIdentity, TargetCore};
use crate::incoming::Incoming;
use crate::{LinkCounts, LinkError, Options};

/// The recipient of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct To<'a> {
    pub node: &'a str,
    /// One of the node's cores, for samples; `None` addresses the node as a whole.
    pub core: Option<u16>,
    /// If set, the request fails if the node has restarted and no longer has this incarnation. This
    /// is for requests that would mean something else after a restart, such as those with ordinals
    /// of series.
    pub incarnation: Option<u64>,
    /// Which of the [`crate::LANES`] the request takes.
    pub lane: usize,
}

impl<'a> To<'a> {
    /// Addresses a request to `node`, for any of its cores to handle.
    #[must_use]
    pub fn node(node: &'a str) -> Self {
        Self { node, core: None, incarnation: None, lane: 0 }
    }

    /// Addresses a request to one core of `node`. `incarnation` identifies one run of the node's
    /// process; the request fails if the node has restarted since.
    #[must_use]
    pub fn core(node: &'a str, core: u16, incarnation: u64) -> Self {
        Self { node, core: Some(core), incarnation: Some(incarnation), lane: 0 }
    }
}

/// What is known of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerInfo {
    /// The incarnation (the id of the node's run) in its last handshake.
    pub incarnation: u64,
    /// The number of cores in that incarnation.
    pub cores: u16,
    pub is_up: bool,
    /// When `is_up` last changed.
    pub since: Monotonic,
}

/// One core's links to the other nodes. They end when this is dropped.
pub struct Links {
    shared: Rc<Shared>,
    nodes: RefCell<BTreeMap<Arc<str>, Rc<Node>>>,
}

/// What all links of a core use.
struct Shared {
    me: NodeIdentity,
    options: Options,
    tls: RefCell<Option<Connector>>,
    counts: Rc<Cell<LinkCounts>>,
    /// Notified when a main link is established.
    connected: Notify,
}

/// Another node.
struct Node {
    name: Arc<str>,
    address: String,
    shared: Rc<Shared>,
    main: Link,
    cores: RefCell<BTreeMap<u16, Rc<Link>>>,
    /// The incarnation and the number of cores from the last handshake.
    known: Cell<Option<(u64, u16)>>,
    /// Closes when the node is not wanted any more.
    wanted: Gate,
}

/// A link, whether or not there is a connection.
struct Link {
    state: RefCell<State>,
    since: Cell<Monotonic>,
    changed: Notify,
}

#[derive(Clone)]
enum State {
    /// Requests wait until the link is up or down.
    Connecting,
    Up(Rc<ClientLink>),
    /// Requests fail with this reason.
    Down(Arc<str>),
}

impl Link {
    fn new() -> Self {
        let state = RefCell::new(State::Connecting);
        Self { state, since: Cell::new(time::now()), changed: Notify::new() }
    }

    fn set(&self, state: State) {
        let stays_down =
            matches!((&*self.state.borrow(), &state), (State::Down(_), State::Down(_)));
        if !stays_down {
            self.since.set(time::now());
        }
        *self.state.borrow_mut() = state;
        self.changed.notify_waiters();
    }

    fn state(&self) -> State {
        self.state.borrow().clone()
    }

    fn client(&self) -> Option<Rc<ClientLink>> {
        match &*self.state.borrow() {
            State::Up(client) => Some(Rc::clone(client)),
            _ => None,
        }
    }

    /// Waits until the current attempt to connect has ended. Returns the link, or why it is down.
    async fn connection_attempted(&self) -> Result<Rc<ClientLink>, Arc<str>> {
        loop {
            let changed = self.changed.notified();
            match self.state() {
                State::Up(client) => return Ok(client),
                State::Down(why) => return Err(why),
                State::Connecting => changed.await,
            }
        }
    }
}

impl Links {
    /// Creates this core's links, without any nodes yet.
    #[must_use]
    pub fn new(me: NodeIdentity, options: Options) -> Rc<Self> {
        let shared = Rc::new(Shared {
            me,
            options,
            tls: RefCell::default(),
            counts: Rc::default(),
            connected: Notify::new(),
        });
        Rc::new(Self { shared, nodes: RefCell::default() })
    }

    /// A new, empty set of links with the same identity, limits and TLS connector as this set.
    #[must_use]
    pub fn separate(&self) -> Rc<Self> {
        let links = Self::new(self.shared.me.clone(), self.shared.options);
        links.set_tls(self.shared.tls.borrow().clone());
        links
    }

    /// Sets which other nodes there are, by name, and their addresses as `host:port`. Links to
    /// nodes that are not among them end.
    pub fn set_nodes(&self, nodes: BTreeMap<Arc<str>, String>) {
        let mut ours = self.nodes.borrow_mut();
        ours.retain(|name, node| {
            let stays = nodes.get(name) == Some(&node.address);
            if !stays {
                node.leave();
            }
            stays
        });

        for (name, address) in nodes {
            ours.entry(Arc::clone(&name)).or_insert_with(|| {
                let node = Rc::new(Node {
                    name,
                    address,
                    shared: Rc::clone(&self.shared),
                    main: Link::new(),
                    cores: RefCell::default(),
                    known: Cell::default(),
                    wanted: Gate::new(),
                });
                spawn(Rc::clone(&node).keep());
                node
            });
        }
    }

    /// Uses this TLS connector for new links; `None` is plain TCP.
    pub fn set_tls(&self, tls: Option<Connector>) {
        *self.shared.tls.borrow_mut() = tls;
    }

    /// Sends a request and waits for the response. `kind` is 16 or higher, and `encode` returns the
    /// body once there is a link to the node. Dropping the future cancels the request, also on the
    /// other node.
    ///
    /// # Errors
    /// [`LinkError`]; at once if the node is known to be down.
    pub async fn call(
        &self,
        to: To<'_>,
        kind: u8,
        encode: impl FnOnce() -> Vec<u8>,
        time_left: Duration,
    ) -> Result<Vec<u8>, LinkError> {
        debug_assert!(Kind(kind).is_request(), "kind {kind} is not one of a request");
        let node = self.node(to.node)?;
        self.make_room(&node, to.core)?;

        let until = time::now().plus(time_left);
        let pending = async {
            let client = node.link(to.core).await?;
            let incarnation = client.other().incarnation;
            if to.incarnation.is_some_and(|wanted| wanted != incarnation) {
                return Err(LinkError::Restarted { node: Arc::clone(&node.name), incarnation });
            }
            let response = client.call(to.lane, Kind(kind), encode(), until).await;
            response.map_err(|failure| node.error(failure, time_left))
        };

        time::timeout(time_left, pending).await.unwrap_or_else(|_| {
            Err(LinkError::Timeout { node: Arc::clone(&node.name), after: time_left })
        })
    }

    /// Waits until the attempt to connect to each node has succeeded or failed. A node counts as
    /// down while it is being connected.
    pub async fn connection_attempted(&self) {
        let nodes: Vec<_> = self.nodes.borrow().values().cloned().collect();
        for node in nodes {
            let _ = node.main.connection_attempted().await;
        }
    }

    /// Waits until this core next connects or reconnects to any node. Additional links to specific
    /// cores of a node do not count.
    pub async fn connected(&self) {
        self.shared.connected.notified().await;
    }

    /// What is known of a node; `None` if it was never reached.
    #[must_use]
    pub fn peer(&self, node: &str) -> Option<PeerInfo> {
        self.nodes.borrow().get(node)?.info()
    }

    /// As [`Self::peer`], but waits while the first connection to the node is being made.
    ///
    /// # Errors
    /// [`LinkError`] if it is down.
    pub async fn meet(&self, node: &str, time_left: Duration) -> Result<PeerInfo, LinkError> {
        let node = self.node(node)?;
        match time::timeout(time_left, node.link(None)).await {
            Ok(met) => met.map(|client| {
                let incarnation = client.other().incarnation;
                let cores = client.other().cores;
                let since = node.main.since.get();
                PeerInfo { incarnation, cores, is_up: true, since }
            }),
            Err(_) => Err(LinkError::Timeout { node: Arc::clone(&node.name), after: time_left }),
        }
    }

    /// The counters of all links, with the current numbers of open links, requests in progress and
    /// buffered bytes.
    #[must_use]
    pub fn counts(&self) -> LinkCounts {
        let mut counts = self.shared.counts.get();
        for node in self.nodes.borrow().values() {
            for client in node.all() {
                counts.up += 1;
                counts.in_progress += client.in_progress();
                counts.held_bytes += client.held_bytes();
            }
        }
        counts
    }

    /// Makes room for a new link to `core` of `node` if the limit on links is reached, by closing
    /// the link to a core that has been idle the longest. Fails if no link is idle.
    fn make_room(&self, node: &Node, core: Option<u16>) -> Result<(), LinkError> {
        let Some(core) = core else { return Ok(()) };
        let max = self.shared.options.links_max;
        if node.cores.borrow().contains_key(&core) {
            return Ok(());
        }

        let nodes = self.nodes.borrow();
        let links: usize = nodes.values().map(|node| 1 + node.cores.borrow().len()).sum();
        if links < max {
            return Ok(());
        }

        let idle = nodes.values().flat_map(|node| {
            let cores = node.cores.borrow();
            let idle = cores.iter().filter_map(|(core, link)| {
                link.client()?.idle_since().map(|since| (since, *core, Rc::clone(node)))
            });
            idle.collect::<Vec<_>>()
        });
        let longest = idle.min_by_key(|(since, ..)| *since);
        let (_, core, node) = longest.ok_or(LinkError::TooManyLinks { max })?;
        let ended = node.cores.borrow_mut().remove(&core);
        ended.and_then(|link| link.client()).inspect(|client| client.end("it was idle"));
        Ok(())
    }

    fn node(&self, name: &str) -> Result<Rc<Node>, LinkError> {
        let node = self.nodes.borrow().get(name).cloned();
        node.ok_or_else(|| LinkError::Unknown { node: name.into() })
    }
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links").field("me", &self.shared.me).finish_non_exhaustive()
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.nodes.borrow().values().for_each(|node| node.leave());
    }
}

impl Node {
    /// Ends all links to the node.
    fn leave(&self) {
        self.wanted.close();
        self.all().iter().for_each(|client| client.end("it is not needed any more"));
    }

    /// The links that are up.
    fn all(&self) -> Vec<Rc<ClientLink>> {
        let cores = self.cores.borrow();
        cores.values().filter_map(|link| link.client()).chain(self.main.client()).collect()
    }

    fn info(&self) -> Option<PeerInfo> {
        let (incarnation, cores) = self.known.get()?;
        let is_up = self.main.client().is_some();
        Some(PeerInfo { incarnation, cores, is_up, since: self.main.since.get() })
    }

    fn error(&self, failure: CallError, time_left: Duration) -> LinkError {
        let node = Arc::clone(&self.name);
        match failure {
            CallError::NotSent(end) => {
                let since = time::now();
                let down_for = Duration::ZERO;
                LinkError::Down { node, since, down_for, why: end.to_string().into() }
            }
            CallError::Lost(end) => LinkError::Lost { node, why: end.to_string().into() },
            CallError::Rejected { code, text } => LinkError::Rejected { node, code, text },
            CallError::TooLate => LinkError::Timeout { node, after: time_left },
            CallError::TooLong { bytes, max } => LinkError::TooLong { node, bytes, max },
        }
    }

    fn down(&self, link: &Link, why: Arc<str>) -> LinkError {
        let since = link.since.get();
        let node = Arc::clone(&self.name);
        let down_for = time::now().since(since);
        LinkError::Down { node, since, down_for, why }
    }

    /// The link to a core or to the node as a whole, when it is up.
    async fn link(self: &Rc<Self>, core: Option<u16>) -> Result<Rc<ClientLink>, LinkError> {
        let main =
            self.main.connection_attempted().await.map_err(|why| self.down(&self.main, why))?;
        let Some(core) = core else { return Ok(main) };
        let known = self.cores.borrow().get(&core).cloned();
        let link = known.unwrap_or_else(|| {
            let link = Rc::new(Link::new());
            self.cores.borrow_mut().insert(core, Rc::clone(&link));
            spawn(Rc::clone(self).keep_core(core, Rc::clone(&link)));
            link
        });
        link.connection_attempted().await.map_err(|why| self.down(&link, why))
    }

    /// Maintains the main link to the node, which carries the requests that any of its cores may
    /// handle. Reconnects with backoff until the node is removed.
    async fn keep(self: Rc<Self>) {
        let options = self.shared.options;
        let mut backoff = Backoff::new(options.retry_min, options.retry_max);

        while !self.wanted.is_closed() {
            // Ask for the peer's core with the same number as this core, so that the main links
            // spread over the peer's cores.
            let own = runtime::current_core().map_or(0, |core| core.0);

            match self.connect(TargetCore::Any(own)).await {
                Ok((client, incoming)) => {
                    let begun = time::now();
                    self.main.set(State::Up(Rc::clone(&client)));
                    self.shared.connected.notify_waiters();
                    let end = client.run(incoming).await;
                    self.note_end("", &end);

                    let was_short = time::now().since(begun) < options.retry_max;
                    if !was_short {
                        backoff.reset();
                    }
                    if matches!(end, EndReason::Closed | EndReason::Failed(_)) && !was_short {
                        // Only the connection may have failed, not the node. So reconnect once
                        // before the node counts as down.
                        self.main.set(State::Connecting);
                        continue;
                    }

                    self.main.set(State::Down(end.to_string().into()));
                }
                Err(why) => {
                    update(&self.shared.counts, |counts| counts.not_connected += 1);
                    self.main.set(State::Down(why.to_string().into()));
                }
            }

            race(self.wanted.closed(), time::sleep(backoff.next_pause())).await;
        }

        self.main.set(State::Down("it is no node of this cluster any more".into()));
    }

    /// Opens a link to one core, and forgets it when it ends.
    async fn keep_core(self: Rc<Self>, core: u16, link: Rc<Link>) {
        match self.connect(TargetCore::Core(core)).await {
            Ok((client, incoming)) => {
                link.set(State::Up(Rc::clone(&client)));
                let end = client.run(incoming).await;
                self.note_end(&format!(", core {core}"), &end);
            }
            Err(why) => {
                update(&self.shared.counts, |counts| counts.not_connected += 1);
                link.set(State::Down(why.to_string().into()));
                // During this pause, requests fail at once with the same reason instead of
                // reconnecting.
                time::sleep(self.shared.options.retry_min).await;
            }
        }

        let mut cores = self.cores.borrow_mut();
        if cores.get(&core).is_some_and(|current| Rc::ptr_eq(current, &link)) {
            cores.remove(&core);
        }
        drop(cores);
        link.set(State::Down("the link has ended".into()));
    }

    fn note_end(&self, core: &str, end: &EndReason) {
        update(&self.shared.counts, |counts| counts.ended.add(end));
        // A peer that stops closes the links of all our cores. Log that only once, for core 0's
        // main link.
        let is_first = core.is_empty() && runtime::current_core().is_none_or(|own| own.0 == 0);
        if !self.wanted.is_closed() && (is_first || !matches!(end, EndReason::Closed)) {
            tracing::warn!(node = %self.name, reason = %end, "a link to another node has ended{core}");
        }
    }

    async fn connect(
        &self,
        wanted: TargetCore,
    ) -> Result<(Rc<ClientLink>, Incoming), HandshakeError> {
        let tls = self.shared.tls.borrow().clone();
        let may_fall_back = tls.is_some() && self.shared.options.allows_plaintext;
        match self.connect_with(wanted, tls).await {
            // A node that rejects our certificate says so only after the TLS handshake.
            Err(why @ (HandshakeError::Tls { .. } | HandshakeError::Ended(_))) if may_fall_back => {
                let linked = self.connect_with(wanted, None).await?;
                if wanted == TargetCore::Any(0) {
                    tracing::warn!(node = %self.name, %why, "the links to another node have no TLS");
                }
                Ok(linked)
            }
            linked => linked,
        }
    }

    async fn connect_with(
        &self,
        wanted: TargetCore,
        tls: Option<Connector>,
    ) -> Result<(Rc<ClientLink>, Incoming), HandshakeError> {
        let shared = &self.shared;
        let address = &self.address;
        let host = address.rsplit_once(':').map_or(&**address, |(host, _)| host);
        let call = Handshake {
            me: &shared.me,
            options: &shared.options,
            node: &self.name,
            wanted,
            tls: tls.as_ref().map(|tls| (host, tls)),
        };

        let limit = shared.options.connect_timeout;
        let connected = async {
            let stream = net::connect(address, None, limit).await.map_err(std::io::Error::other)?;
            call.greet(stream, &shared.counts).await
        };
        let connected = time::timeout(limit, connected).await;
        let (client, incoming) = connected.unwrap_or_else(|_| {
            Err(HandshakeError::Timeout { address: address.clone(), after: limit })
        })?;
        if self.wanted.is_closed() {
            client.end("it is not needed any more");
            return Err(EndReason::Stopped("it is not needed any more".into()).into());
        }

        self.known.set(Some((client.other().incarnation, client.other().cores)));
        Ok((client, incoming))
    }
}
