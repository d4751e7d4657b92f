//! The machine of one node: starts and stops the node, and calls it over HTTP.
//!
//! Invariant: a node that exits by itself fails the run.

use super::TIMEOUT;
use crate::client::{Client, NoResponse, Response};
use m3_io::sim::{Crash, DiskSnapshot, End, Host, HostId, World};
use m3_io::{Notify, time};
use m3_state::settings::Settings;
use m3ring::node;
use serde_json::{Map, Value};
use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;

pub(super) const NAMESPACE: &str = "default";
pub(super) const API_PORT: u16 = 7201;
pub(super) const NODE_PORT: u16 = 9000;

pub(super) struct Machine {
    world: Rc<World>,
    pub id: HostId,
    /// The settings for the node's next start.
    pub settings: RefCell<Settings>,
    is_running: Cell<bool>,
    is_ending: Cell<bool>,
    ended: Notify,
    /// How often the machine's disk was lost or rolled back.
    pub disks_lost: Cell<u32>,
    /// The files that a replacement for a lost disk starts with. With `None` it is empty.
    pub blank_disk: Cell<Option<DiskSnapshot>>,
    pub starts: Cell<u32>,
    /// Whether the node stays down until it has left the placement.
    pub is_destroyed: Cell<bool>,
    /// The node's series limit from its next start on; 0 means no limit.
    pub series_max: Cell<u64>,
    /// Whether the placement lists the node by host name, which equals its id, instead of by
    /// address.
    pub has_host_name: Cell<bool>,
}

/// The name of the node on `host`, which is its instance id in the cluster's list of nodes.
pub(super) fn name_of(host: HostId) -> String {
    format!("n{}", host.0)
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&name_of(self.id))
    }
}

impl Machine {
    pub(super) fn new(world: &Rc<World>, id: HostId, settings: Settings) -> Rc<Self> {
        Rc::new(Self {
            world: Rc::clone(world),
            id,
            settings: RefCell::new(settings),
            is_running: Cell::default(),
            is_ending: Cell::default(),
            ended: Notify::default(),
            disks_lost: Cell::default(),
            blank_disk: Cell::default(),
            starts: Cell::default(),
            is_destroyed: Cell::default(),
            series_max: Cell::default(),
            has_host_name: Cell::default(),
        })
    }

    pub(super) fn host(&self) -> &Host {
        self.world.host(self.id)
    }

    pub(super) fn is_running(&self) -> bool {
        self.is_running.get()
    }

    pub(super) fn start(self: &Rc<Self>, cores: usize) {
        tracing::info!("{self:?} starts on {cores} cores");
        let mut settings =
            Settings { cpus: (0..cores).collect(), ..self.settings.borrow().clone() };
        settings.config.series_per_namespace_max = self.series_max.get();
        let started = self.world.on(self.id, || node::start(&settings, |_| {}));
        let node = started.unwrap_or_else(|error| panic!("{self:?} does not start: {error}"));
        self.is_running.set(true);
        self.starts.update(|count| count + 1);
        self.world.spawn_on(self.id, Rc::clone(self).watch(node));
    }

    async fn watch(self: Rc<Self>, node: node::Node) {
        match Rc::clone(&self.world).ended(self.id).await {
            End::Panicked(text) => panic!("{self:?} panicked: {text}"),
            End::Returned => node.join().unwrap_or_else(|error| panic!("{self:?} failed: {error}")),
            End::Crashed(_) => drop(node),
        }
        assert!(self.is_ending.take(), "{self:?} ended by itself");
        self.is_running.set(false);
        self.ended.notify_waiters();
    }

    /// Crashes the node, or asks it to stop if `crash` is `None`. Does nothing if the node is down.
    pub(super) fn begin_end(&self, crash: Option<Crash>) {
        if !self.is_running() {
            return;
        }
        self.is_ending.set(true);
        match crash {
            Some(how) => self.host().crash(how),
            None => self.host().terminate(),
        }
    }

    pub(super) async fn ended(&self) {
        if self.is_running() {
            let ended = time::timeout(TIMEOUT, self.ended.notified()).await;
            assert!(ended.is_ok(), "{self:?} does not stop within {TIMEOUT:?}");
        }
    }

    /// Stalls the syncs of the node's local copy of etcd. The node cannot save a new placement
    /// (assignment of shards to nodes), and so keeps using the old one.
    pub(super) fn stall_placement(&self) {
        tracing::info!("{self:?} does not sync its copy of etcd");
        self.host().stall_syncs(|path| path.starts_with("/data/kv"));
    }

    /// Stalls the syncs of the commit log, so that the node accepts writes but cannot acknowledge
    /// them.
    pub(super) fn stall_log(&self) {
        tracing::info!("{self:?} does not sync its commit log");
        self.host().stall_syncs(|path| path.extension().is_some_and(|ending| ending == "log"));
    }

    pub(super) fn resume_disk(&self) {
        self.host().stall_syncs(|_| false);
    }

    pub(super) fn client(&self) -> Client {
        Client::new(SocketAddr::new(self.id.ip(), API_PORT))
    }

    /// Returns `response` if its status is a success, and otherwise an error that names this node.
    pub(super) fn success(
        &self,
        response: Result<Response, NoResponse>,
    ) -> Result<Response, String> {
        match response {
            Ok(response) if response.status < 300 => Ok(response),
            Ok(response) => Err(format!("{self:?} responds with {response}")),
            Err(NoResponse) => Err(format!("{self:?} does not respond")),
        }
    }

    /// Sends a request on a new connection, and returns its response if that is a success.
    pub(super) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response, String> {
        self.success(self.client().send(method, path, headers, body).await)
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, String> {
        Ok(self.send("GET", path, &[], b"").await?.json())
    }

    pub(super) async fn post(&self, path: &str, body: &Value) -> Result<Value, String> {
        Ok(self.send("POST", path, &[], body.to_string().as_bytes()).await?.json())
    }

    pub(super) async fn delete(&self, path: &str) -> Result<(), String> {
        self.send("DELETE", path, &[], b"").await.map(drop)
    }

    /// The digests of the shards in which the node has samples of `namespace`, by shard number.
    pub(super) async fn digests(&self, namespace: &str) -> Result<Map<String, Value>, String> {
        Ok(self.get("/debug/digests").await?[namespace].as_object().cloned().unwrap_or_default())
    }

    pub(super) async fn ready(&self) -> Result<(), String> {
        self.send("GET", "/ready", &[], b"").await.map(drop)
    }
}
