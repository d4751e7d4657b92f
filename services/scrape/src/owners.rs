//! Finds the nodes among which the targets are divided, as for rule groups (decision 0059).
//!
//! Each node runs its own discovery, and tells the others which targets it has found. A target is
//! owned by one of the nodes that have found it, so no target is left out while the nodes' files
//! differ. A storage node that is cut off scrapes all targets that it knows, since it may be the
//! last node left.

use crate::environment::Environment;
use crate::jobs::RunningJobs;
use crate::removals::Removals;
use m3_coordinator::owner::Work;
use m3_coordinator::polls::Polled;
use m3_coordinator::rpc::CallScraper;
use m3_http::api::scrape::ScrapeCall;
use m3_io::time::{self, Monotonic};
use m3_io::{BoxFuture, Notify};
use m3_state::scrape::Target;
use m3_status::candidates::{Candidates, Digested, is_storage_node};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long a node that has just started waits for a quorum before it scrapes without one. A quorum
/// also confirms that its clock is right.
const FIRST_QUORUM_WITHIN: Duration = Duration::from_secs(10);

/// The body of [`CallScraper`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum PeerRequest {
    /// Returns whether the node scrapes, and the ids of its targets.
    Poll,
    /// Returns the receiver's part of the response to an API call.
    List(ScrapeCall),
    /// Returns a summary of the receiver's jobs, or nothing if the summary has the given hash.
    Jobs(u64),
}

impl PeerRequest {
    pub(crate) fn encode(&self) -> CallScraper {
        CallScraper { bytes: serde_json::to_vec(self).expect("texts are JSON") }
    }
}

#[derive(Clone, Default)]
struct Candidacy {
    can_scrape: bool,
    /// The ids of the node's targets, and of its discoveries that are up to date. A node of an
    /// earlier release takes the ids of discoveries for unknown targets, which is harmless.
    targets: Arc<BTreeSet<u64>>,
    /// The wrapping sum of `targets`. The ids are hashes, so their sum serves as a digest.
    sum: u64,
}

impl Candidacy {
    fn new(can_scrape: bool, targets: BTreeSet<u64>) -> Self {
        Self {
            can_scrape,
            sum: targets.iter().copied().fold(0, u64::wrapping_add),
            targets: Arc::new(targets),
        }
    }
}

impl Digested for Candidacy {
    fn digest(&self) -> u64 {
        self.sum ^ u64::from(self.can_scrape)
    }
}

/// This node's view of which nodes scrape, and which targets each knows. It decides who owns a
/// target.
#[derive(Clone, PartialEq)]
pub(crate) struct Division {
    pub me: Arc<str>,
    /// The target ids of each peer, including peers that cannot scrape at present.
    pub of_peers: BTreeMap<Arc<str>, Arc<BTreeSet<u64>>>,
    pub candidates: Vec<Arc<str>>,
    has_storage_role: bool,
    /// Whether the nodes run on several machines.
    pub is_distributed: bool,
}

impl Division {
    /// The node that scrapes the target `id`, which this node must have discovered.
    pub(crate) fn owner_of(&self, id: u64) -> Option<Arc<str>> {
        let has_it = |node: &&Arc<str>| **node == self.me || self.of_peers[*node].contains(&id);
        Work::Target(id)
            .owner_among(&Vec::from_iter(self.candidates.iter().filter(has_it).cloned()))
            .cloned()
    }

    /// Whether this node scrapes the target `id`, which it must have discovered.
    pub(crate) fn owns(&self, id: u64) -> bool {
        // Nodes are ranked for each target by a hash. A peer that ranks higher than this node
        // scrapes the target only if that peer has discovered it too.
        let loses_to = |node: &Arc<str>| {
            *node != self.me
                && Work::Target(id).prefers(node, &self.me)
                && self.of_peers[node].contains(&id)
        };
        self.candidates.contains(&self.me) && !self.candidates.iter().any(loses_to)
    }

    /// A message about the first target that cannot be scraped correctly in this cluster, if any.
    pub(crate) fn problem_with<'a>(
        &self,
        mut targets: impl Iterator<Item = &'a Arc<Target>>,
    ) -> Option<String> {
        if self.has_storage_role && !self.is_distributed {
            return None;
        }

        targets.find_map(|target| {
            let url = target.url.as_ref().ok()?;
            let is_shared = || self.of_peers.values().any(|ids| ids.contains(&target.id));
            if !self.has_storage_role && !is_shared() {
                return Some(format!(
                    "nobody scrapes {url}, since only storage nodes scrape: add its job to their \
                     files"
                ));
            }

            // A loopback address means a different machine on each node. The `instance` label is
            // checked for that, not the URL: a loopback URL with another `instance` is fine, since
            // it is an exporter on each node that probes the real target.
            let is_ambiguous = self.is_distributed
                && target.labels.get("instance").is_some_and(is_loopback)
                && is_shared();
            is_ambiguous.then(|| {
                format!(
                    "several nodes have the target {url}, which is another machine for each, but \
                     only one of them scrapes it: name the machines instead"
                )
            })
        })
    }
}

pub(crate) fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

pub(crate) struct Owners {
    env: Rc<Environment>,
    own: RefCell<Candidacy>,
    peers: Candidates<Candidacy>,
    removals: Removals,
    /// The time until which a starting node does not scrape without a quorum. `None` before the
    /// first call of `division`.
    starting_until: Cell<Option<Monotonic>>,
}

impl Polled for Owners {
    fn own_digest(&self) -> Option<u64> {
        Some(self.own.borrow().digest())
    }

    fn is_current(&self, peer: &str, digest: u64) -> bool {
        self.peers.is_current(peer, digest)
    }

    fn fetch<'a>(&'a self, peer: &'a Arc<str>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(others) = (self.env.core.others)() else { return };
            let response = others.call(peer, PeerRequest::Poll.encode()).await.result.ok();
            let decoded = response.and_then(|json| serde_json::from_slice(&json.bytes).ok());
            let candidacy = decoded.map(|(can_scrape, ids)| Candidacy::new(can_scrape, ids));
            let before = self.peers.last_known().into_iter().find(|(node, _)| node == peer);
            if let Some(((_, before), now)) = before.zip(candidacy.as_ref()) {
                let own = &self.env.assignment.borrow().targets;
                self.removals.compare(peer, [&before.targets, &now.targets], own);
            }
            self.peers.record(peer, candidacy);
        })
    }

    fn note_unreachable(&self, peer: &Arc<str>) {
        self.peers.record(peer, None);
    }
}

impl Owners {
    pub(crate) fn new(env: &Rc<Environment>, changed: &Rc<Notify>) -> Self {
        Self {
            env: Rc::clone(env),
            own: RefCell::default(),
            peers: Candidates::new(changed),
            removals: Removals::default(),
            starting_until: Cell::new(None),
        }
    }

    pub(crate) fn set_targets(&self, targets: BTreeSet<u64>) {
        let can_scrape = self.own.borrow().can_scrape;
        self.own.replace(Candidacy::new(can_scrape, targets));
    }

    /// The targets that this node has discovered but must not scrape, because its peers have seen
    /// them disappear. See [`Removals::withheld`].
    pub(crate) fn withheld(&self, jobs: &RunningJobs) -> BTreeMap<u64, Arc<Target>> {
        let of_peers = self.peers.responding().into_iter().map(|(_, peer)| peer.targets);
        self.removals.withheld(jobs, &Vec::from_iter(of_peers))
    }

    pub(crate) fn encode_candidacy(&self) -> Vec<u8> {
        let own = self.own.borrow();
        serde_json::to_vec(&(own.can_scrape, &*own.targets)).expect("numbers are JSON")
    }

    /// Which nodes can scrape and which targets each has discovered, from which follows the node
    /// that scrapes each target. It first polls the peers that were never polled, since this node
    /// would otherwise take over their targets.
    pub(crate) async fn division(&self) -> Division {
        let Some(others) = (self.env.core.others)() else { return self.known_division() };
        self.peers.refresh(&others, self).await;

        let now = time::now();
        let can_scrape =
            self.env.has_quorum() && is_storage_node(&others, &self.env.core.coordinator);
        self.own.borrow_mut().can_scrape = can_scrape && !self.env.budget().is_full();
        self.starting_until.update(|until| {
            if can_scrape { Some(now) } else { until.or(Some(now.plus(FIRST_QUORUM_WITHIN))) }
        });
        self.known_division()
    }

    pub(crate) fn known_division(&self) -> Division {
        let config = self.env.config();
        let others = (self.env.core.others)();
        let has_started = self.starting_until.get().is_some_and(|until| time::now() >= until);
        let scrapes = others.as_ref().map_or(!config.discovery.is_cluster(), |all| {
            has_started && is_storage_node(all, &self.env.core.coordinator)
        });

        let me: Arc<str> = config.host.id.as_str().into();
        let able = self.peers.responding().into_iter().filter(|(_, peer)| peer.can_scrape);
        let known = self.peers.last_known().into_iter();
        Division {
            candidates: able
                .map(|(node, _)| node)
                .chain(scrapes.then(|| Arc::clone(&me)))
                .collect(),
            me,
            of_peers: known.map(|(node, peer)| (node, peer.targets)).collect(),
            has_storage_role: config.role.has_shards() && !config.role.is_aggregator(),
            is_distributed: others
                .is_some_and(|all| all.view.addresses.values().any(|one| !is_loopback(one))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How node `me` sees a cluster of the nodes a, b and c, each of which has discovered the
    /// target ids below its entry in `limits`. `candidates` names the nodes that can scrape.
    fn division(me: &str, candidates: &str, limits: [u64; 3]) -> Division {
        let peers = ["a", "b", "c"].into_iter().zip(limits).filter(|(node, _)| *node != me);
        Division {
            me: me.into(),
            of_peers: peers
                .map(|(node, end)| (node.into(), Arc::new((0..end).collect())))
                .collect(),
            candidates: candidates.split_whitespace().map(Arc::from).collect(),
            has_storage_role: true,
            is_distributed: false,
        }
    }

    #[test]
    fn a_target_belongs_to_a_candidate_that_has_it() {
        for (candidates, limits, expected) in [
            ("a b c", [100, 100, 100], "a b c"),
            ("a b c", [100, 100, 0], "a b"),
            ("a b c", [100, 0, 0], "a"),
            ("a c", [100, 100, 100], "a c"),
            ("b c", [100, 100, 100], "b c"),
            ("b c", [100, 0, 0], ""),
            ("", [100, 100, 100], ""),
        ] {
            let division = division("a", candidates, limits);
            let owners = BTreeSet::from_iter((0..100).filter_map(|id| division.owner_of(id)));
            assert_eq!(Vec::from_iter(owners).join(" "), expected, "{candidates} with {limits:?}");
        }
    }

    #[test]
    fn all_nodes_agree_and_only_the_targets_of_a_lost_node_move() {
        let of_a = division("a", "b c a", [100; 3]);
        let of_b = division("b", "a c b", [100; 3]);
        let without_c = division("a", "b a", [100; 3]);

        for id in 0..100 {
            let owner = of_a.owner_of(id);
            assert_eq!(of_b.owner_of(id), owner);
            assert_eq!(of_a.owns(id), owner.as_deref() == Some("a"));
            assert!(owner.as_deref() == Some("c") || without_c.owner_of(id) == owner);
        }
    }
}
