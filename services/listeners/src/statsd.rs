//! StatsD: values are aggregated until the interval ends, each metric on one core.
//!
//! The senders of one metric may reach different cores, so the core that receives a value forwards
//! it to the core that owns the metric. In a cluster they may also reach different nodes. Each
//! metric then has several owner nodes, which all get its values, and one of them stores the
//! interval's result (decision 0025).
//!
//! Suggested reading order: [`StatsdHandler`]; for clusters `owners`, `forward`, `intervals`,
//! `owner`, `poll`, `choice`, `store`.

mod choice;
mod forward;
mod intervals;
mod owner;
mod owners;
mod poll;
mod sinks;
mod store;

use super::LineStore;
use forward::Forwarder;
use intervals::end_of;
use m3_aggregator::untimed::Untimed;
use m3_config::StatsdConfig;
use m3_coordinator::rpc::{AggregateStatsd, Dispatcher, GetStatsdStatus, RpcError, StatsdStream};
use m3_formats::statsd::{Counts, Sink, Statsd, Values};
use m3_io::mesh::Port;
use m3_io::{CoreId, Either, Gate, Notify, boxed, race, time, yield_now};
use m3_lines::server::Handler;
use m3_metric::fetch::StorageRestriction;
use m3_metric::murmur3::murmur3_32;
use m3_metric::{Span, WriteBatch};
use m3_peer::Links;
use m3_state::message::{NodeMessage, StatsdRequest};
use m3_status::ClusterView;
use owner::Owner;
use owners::Owners;
use sinks::{LocalSink, METRICS_PER_BATCH, Route, RoutingSink, Settings, add};
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The minimum number of intervals for which an idle gauge repeats its value.
const IDLE_INTERVALS_MIN: i64 = 3;
/// A flush yields after about this many samples that have their own timestamps.
const TIMESTAMPED_PER_BATCH: usize = 10_000;

/// Receives and aggregates StatsD metrics.
pub struct StatsdHandler {
    reader: RefCell<Statsd>,
    untimed: RefCell<Untimed>,
    settings: Settings,
    /// When the handler was created. Earlier samples belong to a previous run of the node.
    opened_ns: i64,
    /// Signals that many values with their own timestamps are pending.
    has_many_timestamped: Notify,
    storage: Option<StorageRestriction>,
    store: Rc<LineStore>,
    /// Reaches the handlers of other cores.
    port: Rc<Port<NodeMessage>>,
    member: OnceCell<Member>,
    /// Whether this node aggregates the values that it receives by itself, as it does while no
    /// owner nodes are known. It switches to forwarding only at the end of an interval, so that the
    /// owners can continue from that interval's totals.
    is_local: Cell<bool>,
}

/// The parts with which one core takes part in a cluster's StatsD aggregation.
struct Member {
    owners: Rc<Owners>,
    forwarder: Rc<Forwarder>,
    owner: Rc<Owner>,
}

/// Routes each value to the core of this node that owns its metric.
struct ByCore<'a> {
    own: LocalSink<'a>,
    core: usize,
    /// One buffer per core; this core's stays empty.
    others: &'a mut [Values],
}

impl Route for ByCore<'_> {
    fn sink(&mut self, id: &[u8]) -> &mut dyn Sink {
        let cores = self.others.len();
        let owner = if cores == 1 { self.core } else { murmur3_32(0, id) as usize % cores };
        if owner == self.core { &mut self.own } else { &mut self.others[owner] }
    }
}

impl StatsdHandler {
    pub(super) fn new(
        config: &StatsdConfig,
        store: Rc<LineStore>,
        port: Rc<Port<NodeMessage>>,
    ) -> Self {
        let nanoseconds = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
        let idle_min = nanoseconds(config.flush_every).saturating_mul(IDLE_INTERVALS_MIN);
        let idle = Span(nanoseconds(config.expire_after).max(idle_min));
        let stream =
            StatsdStream { policy: config.policy, is_cumulative: config.cumulative_counters };
        let interval = Span(nanoseconds(config.flush_every).max(1));
        let settings = Settings { stream, interval, idle };

        Self {
            reader: RefCell::new(Statsd::new(config.read_mappings())),
            untimed: RefCell::new(settings.untimed()),
            settings,
            opened_ns: time::wall_ns(),
            has_many_timestamped: Notify::new(),
            storage: config.policy.map(StorageRestriction::Aggregated),
            store,
            port,
            member: OnceCell::new(),
            is_local: Cell::new(false),
        }
    }

    /// Joins a cluster as the node `id`, and serves the requests of its other nodes.
    pub fn join(
        &self,
        (id, incarnation): (Arc<str>, u64),
        links: &Rc<Links>,
        rpcs: &mut Dispatcher,
    ) {
        let coordinator = Rc::clone(&self.store.coordinator);
        let owners = Rc::new(Owners::new(id, coordinator, Rc::clone(links), Rc::clone(&self.port)));
        let sender = incarnation.wrapping_add(self.port.core().0.into());
        let store = Rc::clone(&self.store);
        let forwarder = Rc::new(Forwarder::new(Rc::clone(&owners), self.settings, sender, store));
        let owner = Rc::new(Owner::new(Rc::clone(&owners), Rc::clone(&self.store)));
        let Member { owners, .. } = self.member.get_or_init(|| Member { owners, forwarder, owner });

        rpcs.on(owners, async |owners, request: AggregateStatsd, _| {
            owners.call_core(request.core, |reply| StatsdRequest::Aggregate(request, reply)).await
        });
        rpcs.on(owners, async |owners, request: GetStatsdStatus, _| {
            owners.call_core(request.core, |reply| StatsdRequest::Status(request, reply)).await
        });
    }

    /// Updates which nodes aggregate each metric (its owners), and so are sent its values, from a
    /// new `view` of the cluster.
    pub fn adopt_view(&self, view: &ClusterView) {
        let now_ns = self.store.coordinator.now_ns();
        self.member.get().inspect(|member| member.owners.adopt(view, now_ns));
    }

    /// Handles a request of another core.
    pub fn serve(&self, request: StatsdRequest) {
        match (request, self.member.get()) {
            (StatsdRequest::Values(values), _) => self.take_values(&values),
            (StatsdRequest::Aggregate(request, reply), Some(member)) => {
                reply.send(member.owner.aggregate(&request));
            }
            (StatsdRequest::Status(request, reply), Some(member)) => {
                // Several nodes aggregate the same metrics, and one of them stores each interval.
                // Without a write quorum this node cannot store, so it responds with an error. The
                // others then go on without it, instead of waiting for it.
                let cluster = self.store.coordinator.cluster();
                let quorum = cluster.map_or(Ok(()), |cluster| cluster.check_write_quorum());
                let status = quorum.map(|()| member.owner.status(&request));
                reply.send(status.map_err(RpcError::handler));
            }
            // This core has not joined the cluster yet, but will in a moment, and the sender
            // retries.
            (StatsdRequest::Aggregate(_, reply), None) => reply.send(Err(RpcError::Canceled)),
            (StatsdRequest::Status(_, reply), None) => reply.send(Err(RpcError::Canceled)),
        }
    }

    /// The forwarder that sends received values to their owner nodes, with the end of the current
    /// interval and the version of the set of owners. `None` if this node aggregates values by
    /// itself.
    fn forwarder(&self) -> Option<(&Rc<Forwarder>, (i64, u64))> {
        let found = self.member.get().filter(|_| !self.is_local.get()).and_then(|member| {
            let end_ns = end_of(self.store.coordinator.now_ns(), self.settings.interval);
            Some((&member.forwarder, (end_ns, member.owners.edition()?)))
        });
        self.is_local.set(found.is_none());
        found
    }

    /// Takes values that another core has received. Forwards them to the nodes that aggregate their
    /// metrics, or aggregates them here if this node aggregates by itself.
    fn take_values(&self, values: &Values) {
        if let Some((forwarder, interval)) = self.forwarder() {
            return drop(forwarder.forward(interval, |sink| values.give(sink)));
        }
        let mut untimed = self.untimed.borrow_mut();
        let mut own = LocalSink::new(&mut untimed);
        values.give(&mut own);
        self.store.lose_rejected(&own.rejected);
        self.signal_timestamped(&untimed);
    }

    fn count(&self, counts: Counts) {
        self.store.count(|all| {
            all.taken += counts.values;
            all.unwanted += counts.dropped + counts.events;
        });
        self.store.skip("statsd", counts.skipped);
    }

    fn signal_timestamped(&self, untimed: &Untimed) {
        if untimed.has_many_timestamped() {
            self.has_many_timestamped.notify_waiters();
        }
    }

    /// Stores the values of every interval at its end, until `stop` closes. Values with their own
    /// timestamps are stored earlier if many are pending.
    pub(super) async fn flush_always(&self, stop: &Gate) {
        let every = self.settings.interval.0;
        loop {
            let now = self.store.coordinator.now_ns();
            let end = end_of(now, self.settings.interval);
            let left = Duration::from_nanos(end.saturating_sub(now).unsigned_abs());
            if let Either::Left(()) = race(stop.closed(), self.store_timestamped_for(left)).await {
                return;
            }

            // A clock that was set back must not end an interval twice.
            if self.store.coordinator.now_ns() >= end {
                let has_owners = self.member.get().is_some_and(|of| of.owners.edition().is_some());
                let hands_over = has_owners && self.is_local.replace(false);
                self.flush(end.saturating_sub(every), end).await;
                if hands_over {
                    self.untimed.replace(self.settings.untimed());
                }
            }
        }
    }

    /// For the duration `left`, stores values with their own timestamps whenever many are pending.
    async fn store_timestamped_for(&self, left: Duration) {
        let until = time::now().plus(left);
        loop {
            let many = self.has_many_timestamped.notified();
            if !self.untimed.borrow().has_many_timestamped() {
                let left = until.since(time::now());
                if let Either::Left(()) = race(time::sleep(left), many).await {
                    return;
                }
            }
            self.store_timestamped().await;
        }
    }

    /// At shutdown, waits briefly until the values that this core has received have reached the
    /// nodes that aggregate their metrics (the owners).
    #[boxed]
    pub async fn drain(&self) {
        if let Some(member) = self.member.get() {
            member.forwarder.drain().await;
        }
    }

    /// Stores the partial last interval. It gets the current time, because the node may continue
    /// the interval after a restart.
    pub(super) async fn finish(&self) {
        let now = self.store.coordinator.now_ns();
        self.flush(now.saturating_sub(now.rem_euclid(self.settings.interval.0)), now).await;
        if let Some(member) = self.member.get() {
            member.owner.finish().await;
        }
    }

    async fn flush(&self, begin_ns: i64, end_ns: i64) {
        self.store_timestamped().await;
        let interval = begin_ns.max(self.opened_ns).min(end_ns)..end_ns;

        // All values are taken before any is stored, because storing may wait while values of the
        // next interval arrive.
        let mut batches = Vec::new();
        let mut next = Some(0);
        while let Some(from) = next {
            let mut batch = WriteBatch::default();
            let sink = add(&mut batch);
            next = self.untimed.borrow_mut().flush(&interval, from, METRICS_PER_BATCH, sink);
            batches.push(batch);
            yield_now().await;
        }

        self.append(batches).await;
    }

    async fn store_timestamped(&self) {
        let mut batches = Vec::new();
        let mut has_more = true;
        while has_more {
            let mut batch = WriteBatch::default();
            has_more =
                self.untimed.borrow_mut().flush_timestamped(TIMESTAMPED_PER_BATCH, add(&mut batch));
            batches.push(batch);
            yield_now().await;
        }

        self.append(batches).await;
    }

    async fn append(&self, batches: Vec<WriteBatch>) {
        for mut batch in batches.into_iter().filter(|batch| !batch.samples.is_empty()) {
            self.store.append(self.storage.as_ref(), &mut batch).await;
        }
    }
}

impl Handler for StatsdHandler {
    async fn handle(&self, part: &[u8]) {
        let mut counts = Counts::default();
        if let Some((forwarder, interval)) = self.forwarder() {
            let busy = forwarder.forward(interval, |sink| {
                self.reader.borrow_mut().read_lines(part, sink, &mut counts);
            });
            self.count(counts);
            return forwarder.wait_for(&busy).await;
        }

        let coordinator = &self.store.coordinator;
        let mut others: Vec<Values> = Vec::new();
        others.resize_with(coordinator.cores().len(), Values::default);

        {
            let mut untimed = self.untimed.borrow_mut();
            let own = LocalSink::new(&mut untimed);
            let core = coordinator.core().index();
            let mut sink = RoutingSink(ByCore { own, core, others: &mut others });
            self.reader.borrow_mut().read_lines(part, &mut sink, &mut counts);
            self.store.lose_rejected(&sink.0.own.rejected);
            self.signal_timestamped(&untimed);
        }

        self.count(counts);
        for (core, values) in (0..).map(CoreId).zip(others) {
            if !values.is_empty() {
                let count = values.len() as u64;
                let message = NodeMessage::Statsd(Box::new(StatsdRequest::Values(values)));
                if self.port.send(core, message).await.is_err() {
                    self.store.lose(count, "the node is stopping");
                }
            }
        }
    }
}
