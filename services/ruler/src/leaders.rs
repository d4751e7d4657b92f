//! Finds the nodes among which the rule groups are divided, by asking each peer whether it can lead
//! groups (its candidacy). This works without etcd.
//!
//! A storage node that has lost its quorum takes all groups and reports that they fail, because it
//! cannot know whether any other node is left to alert. If a healthy node can still reach it, the
//! healthy node tells it to stop ([`PeerRequest::Relieve`]).

use crate::candidacy::Candidacy;
use crate::manager::Manager;
use crate::notifier::Entries;
use crate::outages::UPTIME_RECORDED_EVERY;
use m3_coordinator::polls::Polled;
use m3_coordinator::rpc::{CallRuler, Document, RpcError};
use m3_io::time::Monotonic;
use m3_io::{BoxFuture, boxed, race, time};
use m3_ruler::id::GroupId;
use m3_state::ruler::PeersBacklog;
use m3_status::candidates::{Digested, is_storage_node};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const POLL_EVERY: Duration = Duration::from_secs(2);
/// A peer whose set of groups differs from this node's for longer than this is not just applying a
/// change. It is then left out when the groups are divided.
const DIFFERS_FOR_MAX: Duration = Duration::from_secs(6);
/// The timeout for probing an Alertmanager. A probe on behalf of a peer gets only half of it. So an
/// Alertmanager that is equally slow for all nodes does not seem better from another node, and no
/// groups move.
pub(crate) const PROBE_WITHIN: Duration = Duration::from_secs(2);
/// For how long a node without a quorum leads no groups after a [`PeerRequest::Relieve`].
const RELIEVED_FOR: Duration = Duration::from_secs(10);
/// The key in the node's local KV store that holds the last time at which the node was running with
/// rules.
const UPTIME_KEY: &str = "_ruler.running";

/// The body of [`CallRuler`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum PeerRequest {
    /// Returns a [`Candidacy`].
    Poll,
    /// Returns the status of the listed groups, as far as the receiver leads them.
    Status(BTreeSet<GroupId>),
    /// Returns the [`Entries`] of Alertmanagers that the receiver can reach. The set is empty if
    /// the receiver cannot lead groups.
    Probe,
    /// Tells a receiver without a quorum that the sender has a quorum and can lead the groups, so
    /// the receiver need not evaluate them.
    Relieve,
    /// Returns the lags of the listed groups. A group that has no leader yet is left out.
    Lags(BTreeSet<GroupId>),
}

impl Polled for Manager {
    fn own_digest(&self) -> Option<u64> {
        Some(self.candidacy().digest())
    }

    fn is_current(&self, peer: &str, digest: u64) -> bool {
        self.candidacies.is_current(peer, digest)
    }

    fn fetch<'a>(&'a self, peer: &'a Arc<str>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(others) = self.node.others() else { return };
            let bytes = serde_json::to_vec(&PeerRequest::Poll).expect("texts are JSON");
            let response = others.call(peer, CallRuler { bytes }).await.result.ok();
            let candidacy = response.and_then(|json| serde_json::from_slice(&json.bytes).ok());
            self.candidacies.record(peer, candidacy);
        })
    }

    fn note_unreachable(&self, peer: &Arc<str>) {
        self.candidacies.record(peer, None);
    }
}

impl Manager {
    /// The peers that respond, each with its last report of whether it can evaluate rule groups.
    async fn peer_candidacies(&self) -> Vec<(Arc<str>, Candidacy)> {
        let Some(others) = self.node.others() else { return Vec::new() };
        self.candidacies.refresh(&others, self).await;
        self.candidacies.responding()
    }

    /// Responds to the request of another node.
    #[boxed]
    pub async fn serve_peer(&self, CallRuler { bytes }: CallRuler) -> Result<Document, RpcError> {
        let bytes = match serde_json::from_slice(&bytes).map_err(RpcError::handler)? {
            PeerRequest::Poll => {
                serde_json::to_vec(&self.candidacy()).map_err(RpcError::handler)?
            }
            PeerRequest::Probe => {
                let reached = match self.candidacy().can_lead {
                    true => self.env.notifier.probe(PROBE_WITHIN / 2).await,
                    false => Entries::new(),
                };
                serde_json::to_vec(&reached).map_err(RpcError::handler)?
            }
            PeerRequest::Relieve => {
                self.told_to_stop_at.set(Some(time::now()));
                Vec::new()
            }
            PeerRequest::Lags(wanted) => {
                serde_json::to_vec(&self.local_lags(wanted).await).map_err(RpcError::handler)?
            }
            PeerRequest::Status(wanted) => {
                self.status_for_peer(wanted).await.map_err(|why| RpcError::handler(why.message))?
            }
        };
        Ok(Document { bytes })
    }

    /// Sends `request` to all other nodes, and returns the JSON responses of those that respond.
    pub(crate) async fn ask_peers(&self, request: &PeerRequest) -> Vec<(Arc<str>, Vec<u8>)> {
        let Some(others) = self.node.others() else { return Vec::new() };
        let bytes = serde_json::to_vec(request).expect("texts are JSON");
        let responses = others.call_all(|| CallRuler { bytes: bytes.clone() }).await;

        let responses = responses
            .into_iter()
            .filter_map(|response| Some((response.node, response.result.ok()?.bytes)));
        responses.collect()
    }

    /// Whether this node is a storage node in its cluster's placement, and so may be assigned rule
    /// groups to evaluate.
    pub(crate) fn is_placed(&self) -> bool {
        self.node.others().is_some_and(|all| is_storage_node(&all, &self.env.core.coordinator))
    }

    fn candidacy(&self) -> Candidacy {
        let outages = &self.env.outages;
        let has_quorum = outages.has_quorum();
        let is_starting = !outages.is_watching() && self.downtime_ms.get().is_some();
        let awaits_backlog = is_starting || outages.is_recovering();
        let is_running = self.documents.borrow().is_some() && !self.env.core.stop.is_closed();
        let is_able = has_quorum && is_running && self.is_placed();

        Candidacy {
            can_lead: is_able && !self.is_impaired.get(),
            is_impaired: is_able && self.is_impaired.get(),
            lacks_quorum: !has_quorum,
            awaits_backlog,
            receives_backlog: awaits_backlog && outages.is_receiving_backlog(),
            reports_lags: true,
            groups_digest: self.groups_digest.get(),
        }
    }

    /// Keeps the list of the nodes among which the rule groups are divided up to date, by polling
    /// the peers while there are groups.
    pub(crate) async fn poll_candidates(&self) {
        if self.node.shared_store().is_none() {
            return self.set_candidates(vec![self.me().into()]);
        }

        let mut differs_since = BTreeMap::new();
        loop {
            if self.groups.borrow().is_empty() {
                self.wait_until(|| !self.groups.borrow().is_empty()).await;
                // The peers' cached reports of whether they can evaluate rules date from before
                // there were groups. They are dropped, so that the groups are first divided by
                // current reports.
                self.candidacies.forget();
            }

            let changed = self.candidacy_changed.notified();
            let mut candidates = Vec::new();
            if self.is_placed() {
                candidates = self.poll(&mut differs_since).await;
            }

            self.set_candidates(candidates);
            race(changed, time::sleep(POLL_EVERY)).await;
        }
    }

    /// Returns the nodes among which the groups are to be divided. `differs_since` tracks since
    /// when each peer has had a different set of groups than this node.
    async fn poll(&self, differs_since: &mut BTreeMap<Arc<str>, Monotonic>) -> Vec<Arc<str>> {
        let mut peers = self.peer_candidacies().await;
        let own = self.candidacy();
        if own.can_lead && peers.iter().any(|(_, peer)| peer.lacks_quorum) {
            self.ask_peers(&PeerRequest::Relieve).await;
        }

        let has_healthy = own.can_lead || peers.iter().any(|(_, peer)| peer.can_lead);
        peers.retain(|(_, peer)| peer.can_lead || peer.is_impaired && !has_healthy);
        self.note_backlog_of(&peers);

        let before = std::mem::take(differs_since);
        let now = time::now();
        let mut candidates = Vec::new();
        for (node, peer) in peers {
            if peer.groups_digest != self.groups_digest.get() {
                differs_since.insert(Arc::clone(&node), before.get(&node).copied().unwrap_or(now));
            }
            if differs_since.get(&node).is_none_or(|since| now.since(*since) < DIFFERS_FOR_MAX) {
                candidates.push(node);
            }
        }

        let is_relieved =
            self.told_to_stop_at.get().is_some_and(|at| time::now().since(at) < RELIEVED_FOR);
        let is_replaced = own.is_impaired && has_healthy && !candidates.is_empty();
        if !(is_replaced || own.lacks_quorum && is_relieved) {
            candidates.push(self.me().into());
        }
        candidates
    }

    fn set_candidates(&self, candidates: Vec<Arc<str>>) {
        if *self.candidates.borrow() != candidates {
            tracing::debug!(?candidates, "the rule groups are divided among other nodes");
            self.candidates.replace(candidates);
            self.changed.notify_waiters();
        }
    }

    fn note_backlog_of(&self, peers: &[(Arc<str>, Candidacy)]) {
        let backlog = if peers.iter().any(|(_, peer)| !peer.awaits_backlog) {
            PeersBacklog::Absent
        } else if peers.iter().any(|(_, peer)| peer.receives_backlog) {
            PeersBacklog::Arriving
        } else {
            PeersBacklog::Unknown
        };
        if self.peers_backlog.replace(backlog) != backlog {
            self.changed.notify_waiters();
        }
    }

    /// How long the node was down before this start, according to the time that it last recorded.
    /// Stored series cannot always tell: a group without active alerts writes nothing, yet its
    /// `absent()` rules must not fire because of the downtime.
    pub(crate) async fn read_downtime_ms(&self) -> Option<i64> {
        let stored = self.node.own_store().get(UPTIME_KEY).await.ok()??;
        let last_ms = serde_json::from_slice::<i64>(&stored.value).ok()?;
        Some((self.env.start_ms() - last_ms.max(0)).max(0))
    }

    /// Periodically stores the current time, from which the next start computes its downtime. It
    /// does so only while the node has rule groups and a quorum, and is not waiting for clients to
    /// deliver samples that they buffered during an outage.
    pub(crate) async fn record_uptime(&self) {
        self.wait_until(|| self.documents.borrow().is_some()).await;
        let outages = &self.env.outages;
        loop {
            // The recorded downtime makes rules wait for samples that clients buffered before this
            // start. The node has no groups now, and groups that are added later need not wait, so
            // the downtime is forgotten.
            if self.groups.borrow().is_empty() {
                self.downtime_ms.take();
                self.wait_until(|| !self.groups.borrow().is_empty()).await;
            }
            if outages.is_watching() {
                self.downtime_ms.take();
            }

            if self.downtime_ms.get().is_none()
                && outages.has_quorum()
                && outages.awaited(0).is_none()
            {
                let now = self.env.now_ms().to_string();
                // If this write fails, the next start only overestimates its downtime and waits
                // longer.
                let _ = self.node.own_store().set(UPTIME_KEY, now.into_bytes()).await;
            }
            time::sleep(UPTIME_RECORDED_EVERY).await;
        }
    }
}
