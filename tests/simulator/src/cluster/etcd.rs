//! A model of etcd, which the nodes call with their real client over the simulated network.
//!
//! Consensus is taken for granted: all members serve from one [`Store`]. The model covers what a
//! client can see of a member: it dies, hangs, has no leader, is full, or executes a request and
//! loses the response; history is compacted under a watch; and leases expire.
//!
//! It also reads the placements that it stores, and can delay the transactions of a move's steps.

mod grpc;
mod store;

use super::steps::{self, Step};
use grpc::{Call, Status};
use m3_cluster::kv::etcd::ROOT;
use m3_cluster::kv::etcd::proto::{
    Empty, LeaseGrantRequest, LeaseRequest, LeaseResponse, Request, TxnRequest, TxnResponse,
    WatchRequest, WatchRequestKind, WatchResponse,
};
use m3_cluster::placement::Placement;
use m3_cluster::{Scope, Service};
use m3_io::net::{Options, TcpListener};
use m3_io::sim::{HostId, Rng, World};
use m3_io::{Either, Notify, Semaphore, race, spawn, time};
use prost::Message;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
pub(super) use store::Store;

pub(super) const PORT: u16 = 2379;

const NO_LEADER: Status = Status { code: 14, text: "etcdserver: no leader" };
const LEADER_CHANGED: Status = Status { code: 14, text: "etcdserver: leader changed" };
const NO_SPACE: Status = Status { code: 8, text: "etcdserver: mvcc: database space exceeded" };
const COMPACTED: Status =
    Status { code: 11, text: "etcdserver: mvcc: required revision has been compacted" };
const NO_LEASE: Status = Status { code: 5, text: "etcdserver: requested lease not found" };

/// How often etcd looks for expired leases.
const EXPIRE_EVERY: Duration = Duration::from_millis(500);
/// How long the members take at most to agree on a request.
const AGREEMENT_US_MAX: u64 = 5000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Behavior {
    Healthy,
    /// Accepts requests, and executes them only when it is healthy again, however late that is.
    Silent,
    /// Rejects requests and ends its watches.
    Leaderless,
    /// Rejects changes.
    Full,
    /// Executes requests, and loses some of the responses.
    Losing {
        per_mille: u32,
    },
    /// Serves requests, but its watches fall behind.
    Lagging,
}

pub(super) struct Etcd {
    store: RefCell<Store>,
    behaviors: RefCell<BTreeMap<HostId, Behavior>>,
    /// Notified when the store or the behavior of a member changes.
    changed: Notify,
    rng: RefCell<Rng>,
    /// Held while members are down.
    pub restarting: Semaphore,
    /// The number of watches that were canceled because their events were compacted.
    pub watches_compacted: Cell<u64>,
    /// The placement that was stored last.
    placement: RefCell<Option<Rc<Placement>>>,
    /// The steps of all stored placements.
    stored: RefCell<Vec<Step>>,
    canceled: RefCell<Vec<(String, u32)>>,
    /// The steps whose transactions wait, each with whether one has come.
    held: RefCell<BTreeMap<Step, bool>>,
}

fn placement_key(service: Service) -> String {
    format!("{ROOT}{}", Scope::default().placement_key(service))
}

fn parse_placement(value: &[u8]) -> Placement {
    let document = serde_json::from_slice(value).expect("a placement is JSON");
    Placement::from_json(&document).expect("nodes store placements")
}

/// The placement that a transaction stores, if any.
fn placement_of(txn: &TxnRequest) -> Option<Placement> {
    let key = placement_key(Service::M3db);
    txn.success.iter().find_map(|op| match &op.request {
        // `m3ring kv restore` stores empty values to raise the version of a key.
        Some(Request::Put(put)) if put.key == key.as_bytes() && !put.value.is_empty() => {
            Some(parse_placement(&put.value))
        }
        _ => None,
    })
}

impl Etcd {
    pub(super) fn start(
        world: &Rc<World>,
        members: impl Iterator<Item = HostId>,
        rng: Rng,
    ) -> Rc<Self> {
        let rng = RefCell::new(rng);
        let restarting = Semaphore::new(1);

        let etcd = Rc::new(Self {
            store: RefCell::default(),
            behaviors: RefCell::default(),
            changed: Notify::default(),
            rng,
            restarting,
            watches_compacted: Cell::default(),
            placement: RefCell::default(),
            stored: RefCell::default(),
            canceled: RefCell::default(),
            held: RefCell::default(),
        });

        members.for_each(|member| etcd.start_member(world, member));
        world.spawn(Rc::clone(&etcd).expire_leases());
        etcd
    }

    async fn expire_leases(self: Rc<Self>) {
        loop {
            time::sleep(EXPIRE_EVERY).await;
            let is_working =
                |one: &Behavior| !matches!(one, Behavior::Silent | Behavior::Leaderless);
            let has_leader = self.behaviors.borrow().values().any(is_working);
            if has_leader && self.store.borrow_mut().age_leases(EXPIRE_EVERY) {
                self.changed.notify_waiters();
            }
        }
    }

    pub(super) fn start_member(self: &Rc<Self>, world: &Rc<World>, member: HostId) {
        self.set(member, Behavior::Healthy);
        world.start_program(member, Rc::clone(self).listen(member));
        let ended = Rc::clone(world).ended(member);
        world.spawn(async move {
            if let m3_io::sim::End::Panicked(text) = ended.await {
                panic!("the model of etcd panicked: {text}");
            }
        });
    }

    pub(super) fn set(&self, member: HostId, behavior: Behavior) {
        self.behaviors.borrow_mut().insert(member, behavior);
        self.changed.notify_waiters();
    }

    pub(super) fn set_all(&self, behavior: Behavior) {
        self.behaviors.borrow_mut().values_mut().for_each(|one| *one = behavior);
        self.changed.notify_waiters();
    }

    /// Compacts all history.
    pub(super) fn compact(&self) {
        self.store.borrow_mut().compact();
    }

    /// The content as `etcdctl snapshot save` takes it.
    pub(super) fn snapshot(&self) -> Store {
        self.store.borrow().clone()
    }

    /// Replaces the content, after which revisions repeat. No member may run.
    pub(super) fn restore(&self, snapshot: Store) {
        self.store.replace(snapshot);
    }

    /// The placement that was stored last; an empty one before the first.
    pub(super) fn placement(&self) -> Rc<Placement> {
        let empty = || Rc::new(Placement::from_canonical(&serde_json::Map::new()));
        self.placement.borrow().clone().unwrap_or_else(empty)
    }

    /// The placement of the aggregator tier; an empty one if there is none.
    pub(super) fn tier(&self) -> Placement {
        let stored = self.store.borrow().find(placement_key(Service::M3aggregator).as_bytes());
        let stored = stored.filter(|stored| !stored.value.is_empty());
        stored.map(|stored| parse_placement(&stored.value)).unwrap_or_default()
    }

    /// How many stored placements have taken `step`.
    pub(super) fn count(&self, step: Step) -> u64 {
        self.stored.borrow().iter().filter(|one| **one == step).count() as u64
    }

    /// The shards whose moves to an instance were canceled while they were frozen.
    pub(super) fn canceled(&self, id: &str) -> Vec<u32> {
        self.canceled.borrow().iter().filter(|(to, _)| to == id).map(|(_, shard)| *shard).collect()
    }

    /// From now on the transactions of `steps` wait, and all others are executed, however late.
    pub(super) fn hold(&self, steps: &[Step]) {
        tracing::info!("etcd holds {steps:?}");
        let held = steps.iter().map(|step| (*step, self.is_holding(*step))).collect();
        self.held.replace(held);
        self.changed.notify_waiters();
    }

    pub(super) fn is_holding(&self, step: Step) -> bool {
        self.held.borrow().get(&step) == Some(&true)
    }

    /// Waits up to `most` for a condition on the placement or its steps. Returns whether it holds.
    pub(super) async fn wait(&self, most: Duration, holds: impl Fn(&Self) -> bool) -> bool {
        let waited = async {
            while !holds(self) {
                self.changed.notified().await;
            }
        };
        time::timeout(most, waited).await.is_ok()
    }

    /// The steps that a transaction would take now.
    fn steps_of(&self, txn: &TxnRequest) -> BTreeSet<Step> {
        let after = placement_of(txn).filter(|_| self.store.borrow().succeeds(txn));
        after.map(|after| steps::between(&self.placement(), &after)).unwrap_or_default()
    }

    async fn delay(&self, txn: &TxnRequest) {
        let is_held = |step: &Step| self.held.borrow().contains_key(step);
        if let Some(step) = self.steps_of(txn).into_iter().find(is_held) {
            self.held.borrow_mut().insert(step, true);
            self.changed.notify_waiters();
            while is_held(&step) {
                self.changed.notified().await;
            }
        }
    }

    fn execute(&self, store: &mut Store, txn: TxnRequest) -> Result<TxnResponse, Status> {
        if store.lacks_lease(&txn) {
            return Err(NO_LEASE);
        }

        if let Some(after) = placement_of(&txn).filter(|_| store.succeeds(&txn)) {
            let before = self.placement();
            if before.cutover_ns > 0 || steps::moves(&after).next().is_some() {
                let steps = steps::between(&before, &after);
                let moves = steps::moves(&after).map(|(to, of)| (of.id, &of.source, to));
                tracing::info!("etcd stores {steps:?}; moves: {:?}", Vec::from_iter(moves));
                if let Err(wrong) = steps::validate(&before, &after) {
                    panic!("a node stores a wrong placement: {wrong}");
                }
                self.stored.borrow_mut().extend(steps);
                self.canceled.borrow_mut().extend(steps::canceled(&before, &after));
            }
            self.placement.replace(Some(Rc::new(after)));
        }
        Ok(store.txn(txn))
    }

    fn behavior(&self, member: HostId) -> Behavior {
        self.behaviors.borrow()[&member]
    }

    async fn listen(self: Rc<Self>, member: HostId) {
        let listener = TcpListener::bind(SocketAddr::new(member.ip(), PORT), Options::default());
        let listener = listener.expect("the member has its machine to itself");
        loop {
            let Ok((stream, _)) = listener.accept().await else { continue };
            let etcd = Rc::clone(&self);
            spawn(grpc::serve(stream, move |call| spawn(Rc::clone(&etcd).respond(member, call))));
        }
    }

    async fn respond(self: Rc<Self>, member: HostId, mut call: Call) {
        match call.method.as_str() {
            "/etcdserverpb.KV/Range" => {
                let Some(request) = call.next().await else { return };
                self.respond_once(member, call, |store| store.range(&request).ok_or(COMPACTED))
                    .await;
            }
            "/etcdserverpb.KV/Txn" | "/etcdserverpb.Lease/LeaseGrant"
                if self.behavior(member) == Behavior::Full =>
            {
                call.end(NO_SPACE)
            }
            "/etcdserverpb.KV/Txn" => {
                let Some(txn) = call.next().await else { return };
                self.delay(&txn).await;
                self.respond_once(member, call, |store| self.execute(store, txn)).await;
                self.changed.notify_waiters();
            }
            "/etcdserverpb.Lease/LeaseGrant" => {
                let Some(LeaseGrantRequest { ttl }) = call.next().await else { return };
                let id = 1 + self.rng.borrow_mut().below(1 << 62).cast_signed();
                let grant = |store: &mut Store| {
                    store.grant(id, ttl);
                    Ok(LeaseResponse { id, ttl })
                };
                self.respond_once(member, call, grant).await;
            }
            "/etcdserverpb.Lease/LeaseKeepAlive" => {
                let Some(LeaseRequest { id }) = call.next().await else { return };
                let renew = |store: &mut Store| Ok(LeaseResponse { id, ttl: store.renew(id) });
                self.respond_once(member, call, renew).await;
            }
            "/etcdserverpb.Lease/LeaseRevoke" => {
                let Some(LeaseRequest { id }) = call.next().await else { return };
                let revoke =
                    |store: &mut Store| store.revoke(id).then_some(Empty {}).ok_or(NO_LEASE);
                self.respond_once(member, call, revoke).await;
                self.changed.notify_waiters();
            }
            "/etcdserverpb.Watch/Watch" => self.watch(member, call).await,
            other => panic!("unknown method {other}"),
        }
    }

    async fn respond_once<A: Message>(
        &self,
        member: HostId,
        mut call: Call,
        work: impl FnOnce(&mut Store) -> Result<A, Status>,
    ) {
        let agreement = Duration::from_micros(self.rng.borrow_mut().below(AGREEMENT_US_MAX));
        time::sleep(agreement).await;
        while self.behavior(member) == Behavior::Silent {
            self.changed.notified().await;
        }

        let mut rng = self.rng.borrow_mut();
        let is_lost = match self.behavior(member) {
            Behavior::Leaderless => return call.end(NO_LEADER),
            Behavior::Losing { per_mille } => rng.chance(per_mille),
            _ => false,
        };

        match work(&mut self.store.borrow_mut()) {
            _ if is_lost && rng.chance(500) => call.end(LEADER_CHANGED),
            // This resets the stream.
            _ if is_lost => drop(call),
            Ok(response) => {
                call.send(&response);
                call.end(Status::OK);
            }
            Err(status) => call.end(status),
        }
    }

    async fn watch(&self, member: HostId, mut call: Call) {
        let Some(WatchRequest { kind: Some(WatchRequestKind::Create(mut watch)) }) =
            call.next().await
        else {
            return;
        };

        let mut must_respond = true;
        loop {
            match self.behavior(member) {
                Behavior::Leaderless => return call.end(NO_LEADER),
                Behavior::Silent | Behavior::Lagging => {}
                _ => {
                    let events: WatchResponse = self.store.borrow().events(&mut watch);
                    if std::mem::take(&mut must_respond) || events != WatchResponse::default() {
                        call.send(&events);
                    }
                    if events.canceled {
                        break;
                    }
                }
            }
            match race(call.next::<WatchRequest>(), self.changed.notified()).await {
                Either::Left(None) => return,
                Either::Left(Some(_progress)) => must_respond = true,
                Either::Right(()) => {}
            }
        }

        self.watches_compacted.set(self.watches_compacted.get() + 1);
        // A stream outlives its watches.
        while call.next::<WatchRequest>().await.is_some() {}
    }
}
