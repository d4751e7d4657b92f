//! Exchanges lists of objects with other nodes. The lists decide whether this node may upload, and
//! which objects of its peers it *adopts*, by claiming them and writing stubs for them.
//!
//! Replicas do not compare the samples in objects. A node has all samples that a peer has in the
//! bucket if it has the peer's objects, or newer objects that were merged from them.

use super::BucketManager;
use crate::cluster::Cluster;
use crate::cluster::peers::PeerCore;
use crate::message::bucket::Adoption;
use crate::polls::Polled;
use crate::replica::peer_of;
use crate::rpc::{ListFiles, ObjectList};
use m3_bucket::inventory::{Inventory, ObjectState, Offer};
use m3_bucket::job::Job;
use m3_bucket::plan::ShardGroup;
use m3_bucket::{BucketError, Text};
use m3_dbnode::replica::Period;
use m3_io::{BoxFuture, CoreId};
use m3_metric::ShardSet;
use m3_metric::btree;
use m3_metric::wire::Wire;
use m3_shard::ShardRange;
use m3_shard::block::ObjectId;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Peers {
    /// The last response of each node; `None` from one without a bucket.
    lists: BTreeMap<Arc<str>, Option<Rc<ObjectList>>>,
    /// This node's total uptime when the list of any peer last changed.
    pub(super) changed_at: Duration,
}

impl Peers {
    pub(super) const fn new(changed_at: Duration) -> Self {
        Self { lists: BTreeMap::new(), changed_at }
    }
}

/// A hash of a node's list of its objects in the bucket, including the list's flags. The entries
/// (`offers`) enter only through `list.digest`, since a response may omit them.
fn digest_of(list: &ObjectList) -> u64 {
    let mut bytes = Vec::new();
    ObjectList { offers: Vec::new(), url: list.url.clone(), ..*list }.write(&mut bytes);
    twox_hash::XxHash64::oneshot(0, &bytes)
}

impl Polled for BucketManager {
    fn own_digest(&self) -> Option<u64> {
        self.object_list(0).ok().as_ref().map(digest_of)
    }

    fn is_current(&self, peer: &str, digest: u64) -> bool {
        let peers = self.peers.borrow();
        peers.lists.get(peer).and_then(Option::as_deref).map(digest_of) == Some(digest)
    }

    fn fetch<'a>(&'a self, id: &'a Arc<str>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(cluster) = self.cluster.get() else { return };
            let Some(layout) = cluster.layout() else { return };
            let topology = &layout.topology;
            if !topology.storing().any(|node| node == id) {
                return;
            }

            let peer = PeerCore {
                node: cluster.member(id),
                part: ShardRange::ALL,
                shards: Arc::new(ShardSet::new(topology.shard_count())),
                epoch: Cell::new(topology.epoch()),
                is_move: false,
            };
            if let Err(error) = self.fetch_list(cluster, &peer).await {
                tracing::debug!(node = %id, %error, "the objects of a node are not known");
            }
        })
    }
}

impl BucketManager {
    /// Forgets which objects in the bucket were reported by nodes that have left the cluster, since
    /// another machine may get the same node id.
    pub(super) fn forget_removed_peers(&self) {
        let Some(layout) = self.cluster.get().and_then(|cluster| cluster.layout()) else { return };
        self.peers.borrow_mut().lists.retain(|id, _| layout.topology.storing().any(|of| of == id));
    }

    /// Lists this node's objects in the bucket, for a peer. The entries (`offers`) are omitted if
    /// their digest equals `known`, which means that the peer has them already.
    pub(super) fn object_list(&self, known: u64) -> Result<ObjectList, BucketError> {
        let summaries = self.summaries.borrow();
        let mut offers = Vec::new();
        for namespace in self.namespaces() {
            let of_one = summaries.get(&namespace).and_then(|summary| summary.offers.as_ref());
            offers.extend_from_slice(of_one.ok_or(BucketError::Busy)?);
        }

        let mut bytes = Vec::new();
        offers.write(&mut bytes);
        let digest = twox_hash::XxHash64::oneshot(0, &bytes);
        Ok(ObjectList {
            url: self.store.setup.url.to_string(),
            is_verified: self.is_verified.get(),
            is_downloading: self.is_downloading(),
            has_untrimmed: summaries.values().any(|summary| summary.plan.has_untrimmed),
            has_corrupt_stubs: summaries.values().any(|summary| summary.has_corrupt_stubs),
            digest,
            offers: if digest == known { Vec::new() } else { offers },
        })
    }

    /// Asks the node of `peer` which objects it has in the bucket now; `None` if it has no bucket.
    async fn fetch_list(
        &self,
        cluster: &Cluster,
        peer: &PeerCore,
    ) -> Result<Option<Rc<ObjectList>>, BucketError> {
        let id = &peer.node.id;
        let known = self.peers.borrow().lists.get(id).cloned().flatten();
        if cluster.links.peer(id).is_none() || peer.node.cores == 0 {
            return Err(BucketError::Peer(format!("node {id} is down").into()));
        }

        let first =
            PeerCore { part: ShardRange::of_core(CoreId::FIRST, peer.node.cores), ..peer.clone() };
        let request = ListFiles { objects_unless: Some(known.as_ref().map_or(0, |of| of.digest)) };
        let response = cluster.call_core(&first, request, TIMEOUT).await;
        let listed = response.map_err(|error| BucketError::Peer(error.into()))?.objects;

        let mut peers = self.peers.borrow_mut();
        // A changed list of objects shows that the peer is uploading, which `changed_at` records.
        // The first list received since this node started is no such change.
        let is_first = !peers.lists.contains_key(id);
        let list = listed.map(|list| match known.filter(|known| known.digest == list.digest) {
            Some(known) => Rc::new(ObjectList { offers: known.offers.clone(), ..list }),
            None if is_first => Rc::new(list),
            None => {
                peers.changed_at = self.uptime();
                Rc::new(list)
            }
        });
        peers.lists.insert(Arc::clone(id), list.clone());
        Ok(list)
    }

    /// The ids of the nodes in the cluster's placements.
    pub(super) fn members(&self) -> BTreeSet<String> {
        let mut members = BTreeSet::new();
        for layout in self.cluster.get().into_iter().flat_map(|cluster| cluster.layouts()) {
            members.extend(layout.topology.instances().map(ToString::to_string));
        }
        members
    }

    /// The shards that this node serves, grouped by the set of nodes that replicate them. `None`
    /// while the node has no placement.
    pub(super) fn groups(&self) -> Option<Vec<ShardGroup>> {
        if self.claimant.holder.cluster.is_none() {
            return Some(vec![ShardGroup { shards: ShardSet::all(1), position: 0, replicas: 1 }]);
        }

        let cluster = self.cluster.get()?;
        let layout = cluster.layout()?;
        let topology = &layout.topology;
        let mut groups = BTreeMap::new();
        for shard in 0..topology.shard_count() {
            let replicas = btree::set(topology.serving(shard).map(|one| &one.instance));
            let Some(position) = replicas.iter().position(|id| cluster.is_me(id)) else { continue };
            let group = ShardGroup {
                shards: ShardSet::new(topology.shard_count()),
                position: position as u32,
                replicas: replicas.len() as u32,
            };
            groups.entry(replicas).or_insert(group).shards.insert(shard);
        }
        Some(groups.into_values().collect())
    }

    /// The shards that the node has or is copying. `None` on a standalone node, which has all, and
    /// on a cluster node that has no placement yet.
    pub(super) fn held_shards(&self) -> Option<ShardSet> {
        let cluster = self.cluster.get()?;
        Some(cluster.layout()?.topology.held_by(&cluster.me.id))
    }

    /// What keeps this node from uploading block files to the bucket, if anything.
    pub(super) fn obstacle(&self) -> Option<String> {
        if self.is_downloading() {
            return Some("the node downloads its objects".to_owned());
        }

        if let Some(why) = self.misplacement() {
            return Some(why);
        }

        let cluster = self.cluster.get()?;
        let Some(layout) = cluster.layout() else {
            return Some("there is no placement".to_owned());
        };
        if !cluster.is_complete(&cluster.me.id) {
            return Some("the node bootstraps".to_owned());
        }

        let url = self.store.setup.url.to_string();
        let peers = self.peers.borrow();
        let mut others = layout.topology.storing().filter(|id| !cluster.is_me(id));
        others.find_map(|id| {
            let why = match peers.lists.get(id) {
                None => "has not been reached since this node started",
                Some(None) => "has no bucket",
                Some(Some(list)) if list.url != url => "has another bucket",
                Some(Some(list)) if !list.is_verified => "has not reached the bucket",
                Some(Some(list)) if list.is_downloading => "downloads its objects",
                Some(Some(_)) => return None,
            };
            Some(format!("node {id} {why}"))
        })
    }

    /// Jobs to adopt objects that peers have uploaded and this node lacks, that is, to start
    /// serving them from the bucket. Each of the `offers` is a peer's object with the shards wanted
    /// from it. With `with_hidden`, that includes objects that are expired, missing from the
    /// bucket, marked for deletion, or already downloaded.
    fn adoptions<'a>(
        &self,
        inventory: &Inventory,
        offers: impl Iterator<Item = (&'a Offer, &'a ShardSet)>,
        with_hidden: bool,
    ) -> Vec<Job> {
        let held = self.held_shards().unwrap_or(ShardSet::new(inventory.shard_count));
        let record = self.claimant.record();
        let is_wanted = |offer: &Offer| {
            let is_downloaded = record.downloaded.contains(&Text(offer.object.id));
            // An object that is missing from the bucket must not replace a good local copy. An
            // object that is marked for deletion will be uploaded again under a new key.
            let is_usable = offer.state == ObjectState::Intact && !is_downloaded;
            offer.namespace == inventory.namespace
                && (with_hidden || offer.range_ns.1 >= inventory.kept_from_ns && is_usable)
        };

        let mut by_object: BTreeMap<ObjectId, Offer> = BTreeMap::new();
        for (offer, wanted) in offers.filter(|(offer, _)| is_wanted(offer)) {
            let lacking = inventory.lacking(offer, &held.and(wanted));
            if lacking.is_empty() {
                continue;
            }

            // The node may already serve other shards from this object. Its stub (the local file
            // with the object's index) is replaced by a new one, which must include those shards.
            let same = inventory.stubs.iter().filter(|one| one.id() == offer.object.id);
            let shards = same.fold(lacking, |all, one| all.or(&one.shards));
            let adopted = by_object
                .entry(offer.object.id)
                .or_insert(Offer { shards: shards.clone(), ..offer.clone() });
            adopted.shards = adopted.shards.or(&shards);
        }
        by_object.into_values().map(Job::Adopt).collect()
    }

    /// Jobs to start serving the objects in the bucket that other replicas have last reported, and
    /// that this node does not serve yet.
    pub(super) fn offered_adoptions(&self, inventory: &Inventory) -> Vec<Job> {
        let Some((cluster, layout)) = self.cluster.get().and_then(|of| Some((of, of.layout()?)))
        else {
            return Vec::new();
        };

        let url = self.store.setup.url.to_string();
        let peers = self.peers.borrow();
        let mut owners = cluster.co_owners(&layout);
        // The list of a node that is down may name objects that are long gone.
        owners.retain(|(node, _)| cluster.is_up(&node.id));
        let offers = owners.iter().flat_map(|(node, shards)| {
            let list =
                peers.lists.get(&node.id).and_then(Option::as_ref).filter(|list| list.url == url);
            list.into_iter().flat_map(|list| &list.offers).map(move |offer| (offer, &**shards))
        });
        self.adoptions(inventory, offers, false)
    }

    /// Asks a peer which objects it has in the bucket. This node then also serves (adopts) those in
    /// the shards and time ranges that one of its cores is copying from the peer. Returns whether
    /// the peer has all objects of this node, and no local copies of their samples.
    pub(super) async fn adopt(&self, adoption: &Adoption) -> Result<bool, BucketError> {
        let cluster = self.cluster.get().ok_or(BucketError::Busy)?;
        let peer = peer_of(&adoption.source);
        let Some(list) = self.fetch_list(cluster, &peer).await? else { return Ok(false) };

        let is_pulled = |offer: &&Offer| {
            let Offer { namespace, range_ns: (first_ns, last_ns), .. } = **offer;
            (adoption.is_pulled)(Period { namespace, first_ns, last_ns })
        };
        let offers: Vec<_> = list.offers.iter().filter(is_pulled).collect();
        if !offers.is_empty() && list.url != self.store.setup.url.to_string() {
            return Err(BucketError::OtherBucket {
                node: peer.node.id.to_string(),
                url: list.url.clone(),
            });
        }

        // A shard move or a bootstrap must fail if one of the peer's objects is missing from the
        // bucket. Otherwise this node would lack its samples, without the warning that queries get
        // from the peer.
        let node = peer.node.id.to_string();
        let is_lost = |offer: &&&Offer| {
            offer.state == ObjectState::Lost && !offer.shards.and(&peer.shards).is_empty()
        };
        if let Some(lost) = offers.iter().find(is_lost).filter(|_| adoption.with_hidden) {
            return Err(BucketError::LostAtPeer { node, object: lost.object.id });
        }
        if list.has_corrupt_stubs && adoption.with_hidden {
            return Err(BucketError::Peer(format!("node {node} has a corrupt stub").into()));
        }

        let jobs = |inventory: &Inventory| {
            let offers = offers.iter().map(|offer| (*offer, &*peer.shards));
            self.adoptions(inventory, offers, adoption.with_hidden)
        };
        for namespace in offers.iter().map(|offer| offer.namespace).collect::<BTreeSet<_>>() {
            while let Some(listing) = self.list_files(namespace).await?
                && !jobs(&listing.inventory).is_empty()
            {
                self.check_verified()?;
                let _purging = self.purging.acquire(1).await;
                self.run_round(namespace, None, jobs).await?;
            }
        }

        // If the placement has changed meanwhile, the peer's objects may have been added for the
        // wrong shards.
        let are_comparable = offers.iter().all(|offer| offer.shards.of() == peer.shards.of());
        if cluster.epoch() != peer.epoch.get() || !are_comparable {
            return Err(BucketError::Busy);
        }
        Ok(self.has_same_objects(&list, &peer.shards))
    }

    /// Whether `peer` has all of this node's objects for `shards`, and none of its local files may
    /// still duplicate samples of objects.
    fn has_same_objects(&self, peer: &ObjectList, shards: &ShardSet) -> bool {
        let theirs = btree::set(peer.offers.iter().map(|offer| offer.object.id));
        let summaries = self.summaries.borrow();
        let mut own = summaries.values().flat_map(|summary| summary.offers.iter().flatten());
        let is_shared = |offer: &Offer| {
            theirs.contains(&offer.object.id) || offer.shards.and(shards).is_empty()
        };
        !peer.has_untrimmed && !peer.is_downloading && own.all(is_shared)
    }
}
