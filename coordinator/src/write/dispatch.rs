//! Sends each core its share of a routed batch, and a peer one request for all its cores.
//!
//! A replica responds when all its cores have. A standalone node is the only replica, so its
//! response is the client's, and no task is spawned. With peers, each replica has a task, which
//! goes on after a quorum has responded: the ordinals of a slow replica are still learned.

use super::inbox::ShareWork;
use super::quorum::{Quorum, TOO_LATE};
use super::router::{Share, Split, Unresolved};
use super::{Routed, STOPPING, Writer};
use crate::cluster::Cluster;
use crate::cluster::layout::{Layout, Member};
use crate::rpc::{self, Cause, CoreShare, NodeWrite, NodeWriteAcks, WriteHeader};
use m3_cluster::topology::{Acks, Verdict, WriteLevel};
use m3_dbnode::request::{Destination, Origin, WriteJob, WriteResponse};
use m3_dbnode::wire::StoreSamples;
use m3_io::{Either, Gate, all_arrived, oneshot, race, spawn, spawn_join, time};
use m3_metric::Sample;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Larger writes take a request for each core, so that they stay below the limit of a link.
const REQUEST_BYTES_MAX: usize = 8 << 20;

/// How long a write waits for a replica with a slow disk after the others have decided it. Its
/// shares would otherwise pile up in this node's memory. It gets the rest when it catches up.
const SLOW_REPLICA_WAIT: Duration = Duration::from_millis(500);

/// The shares of one replica.
struct ReplicaWrite {
    to: Destination,
    layout: Rc<Layout>,
    /// The slots and shares that have samples, and the headers if there are peers.
    shares: Vec<(u16, Share, Option<WriteHeader>)>,
    buffer: Arc<Vec<u8>>,
}

impl ReplicaWrite {
    /// The node that this write goes to. `shares`, the samples for each of its cores, must not be
    /// empty.
    fn member(&self) -> &Member {
        let slot = self.layout.slots[usize::from(self.shares[0].0)];
        &self.layout.members[usize::from(slot.node)]
    }
}

/// The batch's buffer if the samples for one core (`share`) point into it, and otherwise an empty
/// one. The buffer cannot be reused while another core holds it.
fn buffer_for(share: &Share, buffer: &Arc<Vec<u8>>) -> Arc<Vec<u8>> {
    if share.needs_buffer() { Arc::clone(buffer) } else { Arc::default() }
}

/// The response for a core that did not store its part of a write.
fn failure(why: impl Into<String>) -> WriteResponse {
    let mut response = WriteResponse::default();
    response.counts.fail(why);
    response
}

/// Adds the response of one core to that of its replica.
fn add(total: &mut WriteResponse, response: WriteResponse) {
    total.counts += response.counts;
    total.panicked = total.panicked.take().or(response.panicked);
    total.superseded_by = total.superseded_by.max(response.superseded_by);
    total.has_stale_placement |= response.has_stale_placement;
}

impl Writer {
    /// Sends every replica its part of a routed write, and waits until enough replicas have stored
    /// it.
    pub(super) async fn dispatch(
        self: &Rc<Self>,
        to: Destination,
        routed: Routed,
    ) -> WriteResponse {
        let Routed { split, tier, buffer } = routed;
        match tier {
            Some(tier) => Box::pin(self.dispatch_with_tier(to, (split, *tier), buffer)).await,
            None => self.dispatch_split(to, split, buffer).await,
        }
    }

    /// Has the replicas in `split`, which are either storage nodes or nodes of the aggregator tier,
    /// store their parts of a write.
    pub(super) async fn dispatch_split(
        self: &Rc<Self>,
        to: Destination,
        mut split: Split,
        buffer: Arc<Vec<u8>>,
    ) -> WriteResponse {
        let mut total = WriteResponse::default();
        let cluster = self.cluster.get().filter(|_| !split.layout.is_standalone);
        if let Some(cluster) = cluster.filter(|_| self.needs_admission(&split)) {
            Box::pin(self.admit_series(cluster, to.namespace, &mut split, &buffer)).await;
        }

        total.counts += std::mem::take(&mut split.rejected);
        if split.accepted == 0 {
            return total;
        }

        let response = match cluster {
            Some(cluster) => Box::pin(self.replicate(cluster, to, split, &buffer)).await,
            None => {
                let write = by_replica(to, split, Vec::new(), &buffer).pop();
                self.write_local(write.expect("the layout has one member")).await
            }
        };
        add(&mut total, response);
        total
    }

    async fn replicate(
        self: &Rc<Self>,
        cluster: &Rc<Cluster>,
        to: Destination,
        split: Split,
        buffer: &Arc<Vec<u8>>,
    ) -> WriteResponse {
        let layout = Rc::clone(&split.layout);
        let levels = cluster.levels();

        // Downsampled values need a majority, whatever level clients write at. A running sum
        // continues from its last stored value, which is read from a majority.
        let level = match to.origin {
            Origin::Windows => WriteLevel::Majority,
            _ => cluster.write_level(&layout),
        };
        let mut acks = Acks::new(&layout.topology, level, split.touched_shards());
        for (member, _) in layout.members.iter().zip(&split.usable).filter(|(_, is)| !**is) {
            acks.fail(&member.id, cluster.why_unusable(&member.id).unwrap_or("the node was down"));
        }

        if let Verdict::Failed(text) = acks.verdict() {
            // Nothing is sent: the client retries, perhaps at a node that reaches more replicas.
            let mut response = WriteResponse::default();
            response.counts.unavailable.add(split.accepted, text);
            return response;
        }

        let (reply, decided) = oneshot();
        let quorum = Quorum::new(acks, (split.accepted, split.histograms), reply);
        let quorum = Rc::new(RefCell::new(quorum));
        let deadline = time::now().plus(levels.write_timeout);
        let owners = layout.owners;
        let epoch = layout.topology.epoch();
        let settings = cluster.settings();
        let Destination { is_forwarded, is_only_copy, may_wait_until, .. } = to;
        let delay_max = may_wait_until.map_or(Duration::ZERO, |until| until.since(time::now()));

        let header = |batch| WriteHeader {
            round: 0,
            batch,
            owners,
            settings,
            epoch,
            is_forwarded,
            is_only_copy,
            delay_max_ms: delay_max.as_millis() as u32,
        };

        let headers =
            cluster.batch_headers(&layout, &split.hashes).into_iter().map(header).collect();
        let writes = by_replica(to, split, headers, buffer);
        if layout.has_pairs() {
            let count = writes.iter().filter(|write| !write.shares.is_empty()).count();
            quorum.borrow_mut().await_all(count);
        }

        let mut has_ended = None::<Gate>;
        let writes = layout.members.iter().zip(writes);
        for (member, write) in writes.filter(|(_, write)| !write.shares.is_empty()) {
            let writer = Rc::clone(self);
            let cluster = Rc::clone(cluster);
            let member = member.clone();
            let quorum = Rc::clone(&quorum);
            let is_slow = cluster.shared.health.has_slow_writes(&member.id);
            let has_ended = is_slow.then(|| has_ended.get_or_insert_default().clone());

            spawn(async move {
                let mut response = if member.is_local {
                    writer.write_local(write).await
                } else if let Some(has_ended) = has_ended {
                    Box::pin(writer.write_to_slow(&cluster, write, has_ended)).await
                } else {
                    writer.write_remote(&cluster, write).await
                };

                // Do not count an acknowledgment that comes after the timeout. A replica that has
                // lost samples waits only that long for writes in progress, before it copies what
                // its peers have.
                if response.panicked.is_none() && time::now() > deadline {
                    response = failure(TOO_LATE);
                }
                quorum.borrow_mut().add(&member.id, response);
            });
        }

        let decided = time::timeout(levels.write_timeout, decided).await;
        has_ended.inspect(Gate::close);
        match decided {
            Ok(response) => response.unwrap_or_else(|_| failure(STOPPING)),
            Err(_) => quorum.borrow_mut().time_out(),
        }
    }

    /// Has each core of this node store its part of a write, and adds up their responses.
    async fn write_local(self: &Rc<Self>, write: ReplicaWrite) -> WriteResponse {
        let ReplicaWrite { to, layout, shares, buffer } = write;
        let count = shares.len();
        let mut own = None;
        let mut pending = Vec::with_capacity(count);
        let sender = self.share_sender(count, to.may_wait_until);

        for (slot, share, header) in shares {
            let core = layout.slots[usize::from(slot)].core;
            let buffer = buffer_for(&share, &buffer);
            let Share { samples, unresolved, round, epoch, .. } = share;
            if core == self.port.core() && header.is_none() && !self.gathers_shares() {
                own = Some(((slot, round), unresolved, samples, buffer, epoch));
                continue;
            }

            let (reply, response) = oneshot();
            let work = ShareWork::Local(WriteJob { to, buffer, samples, epoch }, header, reply);
            // The error can be ignored: an unsent job drops `reply`, so awaiting `response` below
            // reports the failure.
            let _ = sender.send(core, work).await;
            pending.push(((slot, round), unresolved, response));
        }

        drop((buffer, sender));
        let mut total = WriteResponse::default();
        if let Some((slot, unresolved, samples, buffer, epoch)) = own {
            let mut response = self.node.write(to, &samples, &buffer).await;
            drop((buffer, epoch));
            self.node.acknowledged(&mut response).await;
            self.learn(to, &layout, slot, &unresolved, &response);
            add(&mut total, response);
        }

        if total.panicked.is_none() && pending.len() > 1 {
            all_arrived(pending.iter().map(|(_, _, response)| response)).await;
        }

        for (slot, unresolved, response) in pending {
            // After a panic, do not wait for the other cores. The process is about to exit, and the
            // caller must first save the body of the request that caused the panic.
            if total.panicked.is_some() {
                break;
            }
            let response = response.await.unwrap_or_else(|_| failure(STOPPING));
            self.learn(to, &layout, slot, &unresolved, &response);
            add(&mut total, response);
        }

        total
    }

    /// Sends a peer the parts of a write for its cores: all in one request, or one request for each
    /// core if the write is large.
    async fn write_remote(
        self: &Rc<Self>,
        cluster: &Rc<Cluster>,
        write: ReplicaWrite,
    ) -> WriteResponse {
        let samples: usize = write.shares.iter().map(|(_, share, _)| share.samples.len()).sum();
        let is_small = samples * size_of::<Sample>() + write.buffer.len() <= REQUEST_BYTES_MAX;
        if is_small {
            return self.write_request(cluster, write).await;
        }

        let ReplicaWrite { to, layout, shares, buffer } = write;
        let send = |share| {
            let layout = Rc::clone(&layout);
            let buffer = Arc::clone(&buffer);
            let write = ReplicaWrite { to, layout, shares: vec![share], buffer };
            let writer = Rc::clone(self);
            let cluster = Rc::clone(cluster);
            spawn_join(async move { writer.write_request(&cluster, write).await })
        };
        let pending: Vec<_> = shares.into_iter().map(send).collect();
        drop(buffer);
        let mut total = WriteResponse::default();
        for response in pending {
            add(&mut total, response.await);
        }
        total
    }

    /// As [`Self::write_remote`], but gives up soon after the client's write `has_ended`.
    async fn write_to_slow(
        self: &Rc<Self>,
        cluster: &Rc<Cluster>,
        write: ReplicaWrite,
        has_ended: Gate,
    ) -> WriteResponse {
        let is_needless = async {
            has_ended.closed().await;
            time::sleep(SLOW_REPLICA_WAIT).await;
        };
        match race(self.write_remote(cluster, write), is_needless).await {
            Either::Left(response) => response,
            Either::Right(()) => failure(TOO_LATE),
        }
    }

    /// Sends a peer the parts of a write for its cores in one request. Caches the series numbers
    /// (ordinals) in the response, which later writes send in place of labels.
    async fn write_request(&self, cluster: &Cluster, write: ReplicaWrite) -> WriteResponse {
        let member = write.member().clone();
        let ReplicaWrite { to, layout, shares, buffer } = write;
        let mut request = Vec::with_capacity(shares.len());
        let mut sent = Vec::with_capacity(shares.len());
        for (slot, share, header) in shares {
            let buffer = buffer_for(&share, &buffer);
            let Share { samples, unresolved, round, epoch, .. } = share;
            let header = header.expect("shares have headers if there are peers");
            let has_ordinals = unresolved.len() < samples.len();
            let header = WriteHeader { round: if has_ordinals { round } else { 0 }, ..header };
            let core = layout.slots[usize::from(slot)].core.0.into();
            request.push(CoreShare { core, header, samples: StoreSamples { to, samples, buffer } });
            sent.push((slot, unresolved, epoch));
        }
        drop(buffer);

        let link = cluster.write_link(&member);
        let request = NodeWrite { shares: request };
        let acks =
            match rpc::call(&cluster.links, link, request, cluster.levels().write_timeout).await {
                Ok(NodeWriteAcks { acks }) if acks.len() == sent.len() => acks,
                Ok(_) => return failure("its response does not have all shares"),
                Err(error) => {
                    let has_stale_placement = error.cause() == Cause::StalePlacement;
                    return WriteResponse { has_stale_placement, ..failure(error.to_string()) };
                }
            };

        let mut total = WriteResponse::default();
        for ((slot, unresolved, _epoch), ack) in sent.into_iter().zip(acks) {
            let round = ack.round;
            match ack.into_result() {
                Some(response) => {
                    self.learn(to, &layout, (slot, round), &unresolved, &response);
                    add(&mut total, response);
                }
                // The peer's core has evicted series, so the series numbers (ordinals) in the
                // request were stale and it has stored nothing. Forget the cached ones.
                None => {
                    let key = (to.namespace, layout.side);
                    if let Some(router) = self.routers.borrow_mut().get_mut(&key)
                        && Rc::ptr_eq(router.layout(), &layout)
                    {
                        drop(router.forget(Some(slot), Some(round)));
                    }
                    add(&mut total, failure("it has forgotten series since"));
                }
            }
        }
        total
    }

    fn learn(
        &self,
        to: Destination,
        layout: &Rc<Layout>,
        slot: (u16, u64),
        unresolved: &[Unresolved],
        response: &WriteResponse,
    ) {
        if !unresolved.is_empty()
            && let Some(router) = self.routers.borrow_mut().get_mut(&(to.namespace, layout.side))
        {
            router.learn(layout, slot, unresolved, &response.learned);
        }
    }
}

/// Groups the parts of a write, one for each core, by the node that they go to. `headers` has one
/// for each core of the layout, or is empty.
fn by_replica(
    to: Destination,
    Split { layout, shares, .. }: Split,
    headers: Vec<WriteHeader>,
    buffer: &Arc<Vec<u8>>,
) -> Vec<ReplicaWrite> {
    let empty = |_| {
        let layout = Rc::clone(&layout);
        let buffer = Arc::clone(buffer);
        ReplicaWrite { to, layout, shares: Vec::new(), buffer }
    };
    let mut writes: Vec<_> = layout.members.iter().map(empty).collect();
    let mut headers = headers.into_iter();
    for ((number, slot), share) in (0..).zip(&layout.slots).zip(shares) {
        let header = headers.next();
        if !share.samples.is_empty() {
            writes[usize::from(slot.node)].shares.push((number, share, header));
        }
    }

    writes
}
