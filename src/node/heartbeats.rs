//! Heartbeats: core 0 sends one to every other node of the placement every few seconds, and at once
//! when a node has started. A replica is used only after a heartbeat to it has succeeded.
//!
//! A heartbeat reads the peer's clock, checks both data directories for a rollback
//! ([`super::checkpoints`]), and compares namespaces and rules. The node with the older copy of
//! etcd fetches the newer copy, so nodes agree even while etcd is down. A node outside the
//! placement receives no heartbeats, so it pushes its copy if that is the newer one. The response
//! also says how healthy the peer is, so that reads can avoid it, and has the digests of
//! [`m3_coordinator::polls`].
//!
//! Metric metadata is exchanged in a second request, in full, but only after it has changed. A
//! coordinator receives no requests, so it includes its own metadata in that request.

use super::address::AddressCheck;
use super::control_plane::ControlPlane;
use super::core::Core;
use super::metadata::Metadata;
use m3_coordinator::cluster::Heartbeat;
use m3_coordinator::metadata::Families;
use m3_coordinator::rpc::{
    GetEtcdCopy, HeartbeatRequest, HeartbeatResponse, MetadataVersion, PutEtcdCopy, RpcError,
};
use m3_io::time::{self, Monotonic};
use m3_io::{race, spawn};
use m3_peer::OutdatedRelease;
use m3_state::message::NodeMessage;
use m3_status::others::{NodeResponse, OtherNodes};
use m3_status::problems::Topic;
use m3_status::status::CLOCK_OFFSET_S_MAX;
use m3_telemetry::HeartbeatStats;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const HEARTBEAT_EVERY: Duration = Duration::from_secs(2);
/// The shorter heartbeat interval for a peer whose namespaces or rules differ, and for all peers
/// while shards move. If etcd fails during a move, requests wait until heartbeats have brought the
/// nodes to the same placement epoch.
const DIFFERING_EVERY: Duration = Duration::from_millis(400);
/// The heartbeat interval for a peer that is connected, but has not responded to a heartbeat since
/// it started.
const UNVERIFIED_EVERY: Duration = Duration::from_millis(40);
/// How often core 0 looks for due heartbeats while all nodes have the usual interval.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// A peer counts as having other settings once they have differed for longer than this. A shorter
/// difference is just a change that has not reached both nodes yet.
const DIFFERS_FOR_MAX: Duration = Duration::from_secs(3);

/// The state of the heartbeats with another node.
#[derive(Clone, Copy, Default)]
struct PeerHeartbeats {
    is_in_flight: bool,
    finished_at: Option<Monotonic>,
    /// The peer's incarnation in its response to the last heartbeat, and by how many seconds its
    /// clock is ahead. `None` if the last heartbeat has failed.
    responded: Option<(u64, f64)>,
    differs_since: Option<Monotonic>,
    /// Whether the last heartbeat has shown that the peer runs a release too old to work with.
    is_outdated: bool,
    /// Whether the peer's release supports merging old blocks into periods, by its last response.
    knows_periods: bool,
    /// The version of the peer's metric metadata that this node has received. `sent` is the version
    /// of this node's metadata that the peer was sent.
    received: Option<MetadataVersion>,
    sent: Option<MetadataVersion>,
}

impl PeerHeartbeats {
    /// The time between two heartbeats to this peer. `up` identifies the peer's current run, as its
    /// connection reports it; `None` if the connection is down. `is_moving` says whether shards are
    /// moving between nodes.
    fn interval(&self, up: Option<u64>, is_moving: bool) -> Duration {
        if self.is_outdated {
            HEARTBEAT_EVERY
        } else if up.is_some() && up != self.responded.map(|(incarnation, _)| incarnation) {
            UNVERIFIED_EVERY
        } else if self.differs_since.is_some() || is_moving {
            DIFFERING_EVERY
        } else {
            HEARTBEAT_EVERY
        }
    }

    fn is_due(&self, interval: Duration) -> bool {
        !self.is_in_flight && self.finished_at.is_none_or(|at| time::now().since(at) >= interval)
    }
}

pub(super) struct Heartbeats {
    core: Rc<Core>,
    control_plane: Rc<ControlPlane>,
    metadata: Rc<Metadata>,
    pub address: AddressCheck,
    /// The other nodes by their ids.
    peers: RefCell<BTreeMap<Arc<str>, PeerHeartbeats>>,
}

/// Fetches the copy of etcd's contents that `node` keeps, if that is newer than this node's copy.
/// If it is older, and this node is outside the placement, sends this node's copy. `theirs` is the
/// number of changes in the copy of `node`. After a failure the next heartbeat tries again.
async fn exchange_documents(
    control_plane: &ControlPlane,
    others: &OtherNodes,
    node: &Arc<str>,
    theirs: u64,
) {
    let Some(own) = control_plane.change_count() else { return };
    if theirs > own {
        if let Ok(copy) = others.call(node, GetEtcdCopy {}).await.result {
            control_plane.import(&copy.bytes, node);
        }
    } else if theirs < own
        && !others.view.addresses.contains_key(&others.me)
        && let Some(bytes) = control_plane.export()
    {
        others.call(node, PutEtcdCopy { bytes }).await;
    }
}

impl Heartbeats {
    pub(super) fn new(
        core: Rc<Core>,
        control_plane: Rc<ControlPlane>,
        metadata: Rc<Metadata>,
    ) -> Self {
        let address = AddressCheck::new(Arc::clone(&core.shared.owns_address));
        Self { core, control_plane, metadata, address, peers: RefCell::default() }
    }

    pub(super) fn stats(&self) -> Vec<HeartbeatStats> {
        let avoided = self.core.shared.queries.health.problems(time::now());
        let of = |(node, peer): (&Arc<str>, &PeerHeartbeats)| {
            let clock_offset_s = peer.responded.map(|(_, offset_s)| offset_s);
            let is_avoided = avoided.contains_key(&**node);
            let node = Arc::clone(node);
            peer.finished_at.map(|_| HeartbeatStats { node, clock_offset_s, is_avoided })
        };
        self.peers.borrow().iter().filter_map(of).collect()
    }

    fn change<T>(&self, node: &Arc<str>, change: impl FnOnce(&mut PeerHeartbeats) -> T) -> T {
        change(self.peers.borrow_mut().entry(Arc::clone(node)).or_default())
    }

    /// Sends heartbeats until the node stops.
    pub(super) async fn run_heartbeats(self: Rc<Self>) {
        while !self.core.stop.is_closed() {
            let Some(others) = self.core.membership.others() else {
                time::sleep(UNVERIFIED_EVERY).await;
                continue;
            };
            self.core.coordinator.cluster().inspect(|cluster| cluster.refresh_health());
            let is_urgent = self.start_due_heartbeats(&others);
            let pause = time::tick(if is_urgent { UNVERIFIED_EVERY } else { CHECK_EVERY });
            race(self.core.stop.closed(), race(others.links.connected(), pause)).await;
        }
    }

    /// Starts the heartbeats that are due. Returns whether some peer has a shorter interval than
    /// usual.
    fn start_due_heartbeats(self: &Rc<Self>, others: &Rc<OtherNodes>) -> bool {
        let nodes = &others.view.addresses;
        self.peers.borrow_mut().retain(|node, _| nodes.contains_key(node));
        let sides = [&others.view.topology, &others.view.tier];
        let is_moving = sides.into_iter().flatten().any(|of| !of.moves().is_empty());

        // Merge old blocks into files of many days only if all nodes support that and no shard is
        // moving. A move copies files by their names, and would have to copy newly merged files
        // sample by sample.
        let is_upgraded =
            |node: &Arc<str>| *node == others.me || self.change(node, |peer| peer.knows_periods);
        self.core.shared.storage.periods.allow(!is_moving && nodes.keys().all(is_upgraded));

        // Heartbeats tell replicas of each other's uploads to the bucket, so they must be at least
        // as frequent as the planning of uploads.
        let bucket = self.core.shared.settings.bucket.as_ref();
        let longest = bucket.map_or(HEARTBEAT_EVERY, |bucket| bucket.timing.check_every);

        let mut is_urgent = false;
        for node in nodes.keys().filter(|node| **node != others.me) {
            let up = others.links.peer(node).filter(|link| link.is_up);
            let peer = self.change(node, |peer| *peer);
            let interval = peer.interval(up.map(|link| link.incarnation), is_moving).min(longest);
            is_urgent |= interval < HEARTBEAT_EVERY;
            if peer.is_due(interval) {
                self.change(node, |peer| peer.is_in_flight = true);
                spawn(Rc::clone(self).contact(Rc::clone(others), Arc::clone(node)));
            }
        }
        is_urgent
    }

    async fn contact(self: Rc<Self>, others: Rc<OtherNodes>, node: Arc<str>) {
        let sent = Box::pin(self.send_heartbeat(&others, &node)).await;
        self.change(&node, |peer| peer.is_outdated = matches!(sent, Err(RpcError::Outdated(_))));
        let problems = &self.core.problems;
        match &sent {
            Err(RpcError::Outdated(why)) => problems.note(Topic::Upgrade, &node, why.to_string()),
            _ => problems.clear(Topic::Upgrade, &node),
        }

        match sent {
            Ok(version) => self.exchange_families(&others, &node, version).await,
            Err(why) => {
                tracing::debug!(%node, %why, "a heartbeat failed");
                self.core.coordinator.polls.note_unreachable(&node);
                self.change(&node, |peer| (peer.responded, peer.differs_since) = (None, None));
            }
        }

        self.change(&node, |peer| {
            (peer.is_in_flight, peer.finished_at) = (false, Some(time::now()))
        });
    }

    /// Sends one heartbeat to `node`, and passes the result to all cores. Returns the version of
    /// that node's metric metadata.
    async fn send_heartbeat(
        &self,
        others: &OtherNodes,
        node: &Arc<str>,
    ) -> Result<MetadataVersion, RpcError> {
        let before = self.change(node, |peer| *peer);
        let seen = || self.control_plane.checkpoints().and_then(|all| all.of(node));
        let exchange = async |seen| {
            let has = before.received;
            let request = HeartbeatRequest { has, is_brief: true, seen, families: None };
            let NodeResponse { result, trip, .. } = others.call(node, request).await;
            let response = result?;
            if !response.is_supported_release {
                return Err(OutdatedRelease(Arc::clone(node)).into());
            }
            let checked =
                self.control_plane.check_checkpoint(response.seen, node, Some(&self.core.port));
            checked.await.map_err(RpcError::handler)?;
            Ok::<_, RpcError>((response, trip))
        };

        // Each node keeps raising a counter (checkpoint) on its disk, and its peers remember the
        // latest value. A node that is told a value which its disk lacks knows that its data
        // directory was rolled back. On the first contact, send no value, and first check this
        // node's own directory: if that was rolled back, the value that it remembers of the peer is
        // outdated.
        if before.responded.is_none() && seen().is_some() {
            exchange(None).await?;
        }

        let (response, trip) = exchange(seen()).await?;
        if let Some((checkpoints, theirs)) =
            self.control_plane.checkpoints().zip(response.checkpoint)
        {
            checkpoints.set(node, theirs);
        }
        if response.families.is_some() {
            self.take_families(response.families);
            self.change(node, |peer| peer.received = Some(response.version));
        }

        let offset_s = trip.clock_offset_s(response.clock_ns);
        let is_off = |offset_s: f64| offset_s.abs() > CLOCK_OFFSET_S_MAX;
        if is_off(offset_s) && !before.responded.is_some_and(|(_, was_s)| is_off(was_s)) {
            tracing::warn!(%node, ahead_s = offset_s, "the clock of another node differs from this one's");
        }

        let own = self.core.node.catalog().settings_digest;
        let differs = response.settings.is_some_and(|theirs| theirs != own);
        let differs_since = differs.then(|| before.differs_since.unwrap_or_else(time::now));
        let incarnation = response.version.incarnation;
        self.change(node, |peer| {
            peer.responded = Some((incarnation, offset_s));
            peer.differs_since = differs_since;
            peer.knows_periods = response.knows_periods;
        });

        if let Some(cluster) = self.core.coordinator.cluster() {
            cluster.set_health(node, incarnation, &response.health);
        }

        let has_other_settings =
            differs_since.is_some_and(|since| time::now().since(since) > DIFFERS_FOR_MAX);
        let heartbeat =
            Heartbeat { incarnation, clock: trip.reading(response.clock_ns), has_other_settings };

        for core in self.core.port.peers() {
            // Sending fails only if that core has stopped.
            let _ = self
                .core
                .port
                .send(core, NodeMessage::Heartbeat(Arc::clone(node), heartbeat))
                .await;
        }

        self.core.coordinator.polls.fetch_changed(node, &response.digests);
        if let Some(theirs) = response.change_count {
            exchange_documents(&self.control_plane, others, node, theirs).await;
        }
        Ok(response.version)
    }

    /// Fetches the metric metadata of `node` if its version `theirs` is new. If this node is
    /// outside the placement, like a coordinator, it also sends its own metadata when that has
    /// changed.
    async fn exchange_families(
        &self,
        others: &OtherNodes,
        node: &Arc<str>,
        theirs: MetadataVersion,
    ) {
        let PeerHeartbeats { received, sent, .. } = self.change(node, |peer| *peer);
        let own =
            (!others.view.addresses.contains_key(&others.me)).then(|| self.metadata_version());

        // If the peer has restarted, it may have lost the metadata that it was sent, so send that
        // again.
        let is_same = received.is_some_and(|received| received.incarnation == theirs.incarnation);
        let sends = own != sent.filter(|_| is_same);
        if received == Some(theirs) && !sends {
            return;
        }

        let request = HeartbeatRequest {
            has: received,
            families: self.families_if(sends),
            ..HeartbeatRequest::default()
        };
        if let Ok(response) = others.call(node, request).await.result {
            self.take_families(response.families);
            self.change(node, |peer| (peer.received, peer.sent) = (Some(response.version), own));
        }
    }

    /// Responds to a heartbeat from the node `from`. Heartbeats are sent by the peer's core 0, and
    /// so arrive on this node's core 0.
    pub(super) async fn receive_heartbeat(
        &self,
        from: &str,
        request: HeartbeatRequest,
    ) -> Option<HeartbeatResponse> {
        self.address.note_heartbeat();
        let checked =
            self.control_plane.check_checkpoint(request.seen, from, Some(&self.core.port)).await;
        checked.inspect_err(|why| tracing::warn!(%why, "a rollback cannot be recorded")).ok()?;
        self.take_families(request.families);

        let version = self.metadata_version();
        let checkpoints = self.control_plane.checkpoints();
        Some(HeartbeatResponse {
            families: self.families_if(!request.is_brief && request.has != Some(version)),
            clock_ns: time::wall_ns(),
            version,
            seen: checkpoints.and_then(|all| all.of(from)),
            checkpoint: checkpoints.and_then(super::checkpoints::Checkpoints::own),
            settings: Some(self.core.node.catalog().settings_digest),
            change_count: self.control_plane.change_count(),
            is_supported_release: true,
            knows_periods: true,
            health: self.core.coordinator.cluster()?.health_report(),
            digests: self.core.coordinator.polls.own_digests(),
        })
    }

    fn metadata_version(&self) -> MetadataVersion {
        let changes = self.control_plane.families.borrow().changes();
        MetadataVersion { incarnation: self.core.shared.incarnation, changes }
    }

    fn families_if(&self, is_wanted: bool) -> Option<String> {
        String::from_utf8(is_wanted.then(|| self.control_plane.families.borrow().encode())?).ok()
    }

    fn take_families(&self, document: Option<String>) {
        if let Some(theirs) = document.and_then(|text| Families::decode(text.as_bytes())) {
            self.metadata.add_families(|own| own.merge(theirs));
        }
    }
}
