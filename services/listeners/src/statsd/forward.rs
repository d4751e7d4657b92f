//! Sends the values that a core receives to all owners of their metrics.
//!
//! Each owner's core has a queue, and one request in progress with what has accumulated. A request
//! that fails is repeated, so an owner that stalls or restarts gets what it has missed.
//!
//! Invariants: a queue is bounded in bytes and age, and drops its oldest values. A sender waits
//! only if all owners of its values are busy. A value counts as lost if no owner has accepted it.

use super::owners::{Owners, PARTITIONS, Slot, partition_of};
use super::sinks::{Route, RoutingSink, Settings};
use crate::LineStore;
use m3_coordinator::rpc::{self, AggregateStatsd, RpcError, StatsdChunk, StatsdRejections};
use m3_formats::statsd::{Sink, Values};
use m3_io::time::{self, Monotonic};
use m3_io::{Notify, spawn};
use m3_metric::RejectedSamples;
use m3_state::message::StatsdRequest;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The bytes of all queues of a core, which get equal parts but at least [`REQUEST_BYTES`].
const QUEUED_BYTES_MAX: usize = 48 << 20;
/// How long values wait for an owner.
const QUEUED_FOR: Duration = Duration::from_secs(15);
/// A request takes chunks until it has so many bytes.
const REQUEST_BYTES: usize = 256 << 10;
/// The memory of a chunk apart from its values, about.
const CHUNK_BYTES: usize = 192;
const RESPONSE_WITHIN: Duration = Duration::from_secs(5);
/// The pause after a request that has emptied the queue, so that single packets share requests.
const BATCHED_FOR: Duration = Duration::from_millis(2);
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The longest that a sender waits for busy owners, and that a stopping node waits for its queues.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Values on their way to several owners. The last queue to drop it counts the loss.
struct Chunk {
    encoded: Arc<StatsdChunk>,
    count: u64,
    received: Monotonic,
    /// The fewest values that an owner has rejected; `None` until one responds.
    rejected: RefCell<Option<RejectedSamples>>,
    /// Why the last attempt to send it failed.
    failure: RefCell<Option<Rc<str>>>,
    store: Rc<LineStore>,
}

impl Chunk {
    fn bytes(&self) -> usize {
        self.encoded.values.len() + CHUNK_BYTES
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        match self.rejected.take() {
            Some(rejected) => self.store.lose_rejected(&rejected),
            None => {
                let failure = self.failure.take();
                let why = failure.as_deref().unwrap_or("they are down or too slow");
                self.store.lose(self.count, &format!("no owner took StatsD values: {why}"));
            }
        }
    }
}

/// The chunks for one core of an owner, the oldest first.
pub(super) struct Queue {
    slot: Slot,
    chunks: RefCell<VecDeque<Rc<Chunk>>>,
    bytes: Cell<usize>,
    is_sending: Cell<bool>,
    /// When the owner last accepted a request.
    accepted: Cell<Option<Monotonic>>,
}

impl Queue {
    /// Removes the oldest chunks as long as `is_done` holds for them.
    fn remove_while(&self, is_done: impl Fn(&Chunk) -> bool) {
        let mut chunks = self.chunks.borrow_mut();
        while let Some(chunk) = chunks.pop_front_if(|chunk| is_done(chunk)) {
            self.bytes.set(self.bytes.get() - chunk.bytes());
        }
    }

    /// The chunks of the next request.
    fn next(&self) -> Vec<Rc<Chunk>> {
        let chunks = self.chunks.borrow();
        let mut bytes = 0;
        let fits = |chunk: &&Rc<Chunk>| {
            let before = bytes;
            bytes += chunk.bytes();
            before < REQUEST_BYTES
        };
        chunks.iter().take_while(fits).cloned().collect()
    }

    fn is_responsive(&self) -> bool {
        self.accepted.get().is_some_and(|at| time::now().since(at) < WAIT_MAX)
    }
}

/// Where the values of an interval go. Partitions with the same cores share a route.
#[derive(Default)]
pub(super) struct Routes {
    /// The end of the interval, and the [`Owners::edition`].
    made_for: Option<(i64, u64)>,
    of_partition: Vec<usize>,
    /// The queues of each route, and the values that were just decoded for it.
    routes: Vec<(Rc<[Rc<Queue>]>, Values)>,
}

impl Route for &mut Routes {
    fn sink(&mut self, id: &[u8]) -> &mut dyn Sink {
        &mut self.routes[self.of_partition[partition_of(id)]].1
    }
}

/// One core's queues to the owners.
pub(super) struct Forwarder {
    owners: Rc<Owners>,
    settings: Settings,
    sender: u64,
    store: Rc<LineStore>,
    routes: RefCell<Routes>,
    queues: RefCell<BTreeMap<Slot, Rc<Queue>>>,
    last_number: Cell<u64>,
    /// Notified when a queue has become shorter.
    sent: Notify,
}

impl Forwarder {
    /// `sender` identifies this core in this incarnation.
    pub(super) fn new(
        owners: Rc<Owners>,
        settings: Settings,
        sender: u64,
        store: Rc<LineStore>,
    ) -> Self {
        let sent = Notify::new();
        Self {
            owners,
            settings,
            sender,
            store,
            routes: Default::default(),
            queues: RefCell::default(),
            last_number: Cell::default(),
            sent,
        }
    }

    /// Queues the values that `decode` gives to its sink, for the interval that ends at `end_ns`.
    /// Returns the routes whose owners are all busy.
    pub(super) fn forward(
        self: &Rc<Self>,
        (end_ns, edition): (i64, u64),
        decode: impl FnOnce(&mut RoutingSink<&mut Routes>),
    ) -> Vec<Rc<[Rc<Queue>]>> {
        let mut routes = self.routes.borrow_mut();
        let mut busy = Vec::new();
        if routes.made_for != Some((end_ns, edition)) {
            *routes = self.route(end_ns, edition);
        }

        decode(&mut RoutingSink(&mut *routes));
        for (queues, values) in routes.routes.iter_mut().filter(|(_, of)| !of.is_empty()) {
            self.enqueue(queues, end_ns, std::mem::take(values));
            busy.extend(self.are_busy(queues).then(|| Rc::clone(queues)));
        }

        busy
    }

    /// Waits a moment until each of these routes has an owner that keeps up.
    pub(super) async fn wait_for(&self, busy: &[Rc<[Rc<Queue>]>]) {
        if !busy.is_empty() {
            self.wait_while(|| busy.iter().any(|queues| self.are_busy(queues))).await;
        }
    }

    /// Waits a moment for the queues of the owners that are up, at shutdown.
    pub(super) async fn drain(&self) {
        let is_pending = |queue: &Rc<Queue>| queue.bytes.get() > 0 && self.is_up(&queue.slot);
        self.wait_while(|| self.queues.borrow().values().any(is_pending)).await;
    }

    async fn wait_while(&self, is_waiting: impl Fn() -> bool) {
        let wait = async {
            while is_waiting() {
                self.sent.notified().await;
            }
        };
        let _ = time::timeout(WAIT_MAX, wait).await;
    }

    fn route(&self, end_ns: i64, edition: u64) -> Routes {
        let mut queues = self.queues.borrow_mut();
        queues.retain(|_, queue| queue.is_sending.get() || queue.is_responsive());

        let mut queue_of = |slot: &Slot| {
            let new = || {
                Rc::new(Queue {
                    slot: slot.clone(),
                    chunks: RefCell::default(),
                    bytes: Cell::default(),
                    is_sending: Cell::default(),
                    accepted: Cell::default(),
                })
            };
            Rc::clone(queues.entry(slot.clone()).or_insert_with(new))
        };

        let mut routes = Vec::new();
        let mut of_partition = Vec::new();
        let mut known = BTreeMap::new();
        for partition in 0..PARTITIONS {
            let slots = self.owners.slots(partition, end_ns - self.settings.interval.0);
            of_partition.push(*known.entry(slots).or_insert_with_key(|slots| {
                routes.push((slots.iter().map(&mut queue_of).collect(), Values::default()));
                routes.len() - 1
            }));
        }

        Routes { made_for: Some((end_ns, edition)), of_partition, routes }
    }

    fn queue_bytes_max(&self) -> usize {
        (QUEUED_BYTES_MAX / self.queues.borrow().len().max(1)).max(REQUEST_BYTES)
    }

    /// Whether some of these owners respond, and all that do are far behind.
    fn are_busy(&self, queues: &[Rc<Queue>]) -> bool {
        let far = (self.queue_bytes_max() / 2).min(4 * REQUEST_BYTES);
        if queues.iter().all(|queue| queue.bytes.get() <= far) {
            return false;
        }
        let responsive = queues.iter().filter(|queue| queue.is_responsive());
        responsive.map(|queue| queue.bytes.get()).min().is_some_and(|bytes| bytes > far)
    }

    fn enqueue(self: &Rc<Self>, queues: &[Rc<Queue>], end_ns: i64, values: Values) {
        let number = self.last_number.get() + 1;
        self.last_number.set(number);

        let chunk = Rc::new(Chunk {
            count: values.len() as u64,
            encoded: Arc::new(StatsdChunk { number, end_ns, values: values.into_bytes() }),
            received: time::now(),
            rejected: RefCell::default(),
            failure: RefCell::default(),
            store: Rc::clone(&self.store),
        });

        let bytes_max = self.queue_bytes_max();
        for queue in queues {
            queue.remove_while(|_| queue.bytes.get() > bytes_max);
            queue.bytes.set(queue.bytes.get() + chunk.bytes());
            queue.chunks.borrow_mut().push_back(Rc::clone(&chunk));
            if !queue.is_sending.replace(true) {
                spawn(Rc::clone(self).send_all(Rc::clone(queue)));
            }
        }
    }

    fn is_up(&self, slot: &Slot) -> bool {
        slot.node == self.owners.me || self.owners.address(slot).is_some()
    }

    /// Sends requests until the queue is empty.
    async fn send_all(self: Rc<Self>, queue: Rc<Queue>) {
        loop {
            let now = time::now();
            queue.remove_while(|chunk| now.since(chunk.received) > QUEUED_FOR);
            if queue.bytes.get() == 0 {
                return queue.is_sending.set(false);
            }

            let is_sent = self.is_up(&queue.slot) && self.send_next(&queue).await;
            self.sent.notify_waiters();
            if queue.bytes.get() < REQUEST_BYTES || !is_sent {
                time::sleep(if is_sent { BATCHED_FOR } else { RETRY_AFTER }).await;
            }
        }
    }

    /// Sends the oldest chunks. Returns whether the owner has responded.
    async fn send_next(&self, queue: &Queue) -> bool {
        let chunks = queue.next();
        let Settings { stream, interval, idle } = self.settings;
        let encoded = chunks.iter().map(|chunk| Arc::clone(&chunk.encoded)).collect();
        let core = Some(queue.slot.core.into());
        let request =
            AggregateStatsd { sender: self.sender, stream, interval, idle, chunks: encoded, core };
        let by_chunk = match self.call(&queue.slot, request).await {
            Ok(response) => response.by_chunk,
            Err(error) => {
                let why: Rc<str> = error.to_string().into();
                chunks.iter().for_each(|chunk| *chunk.failure.borrow_mut() = Some(Rc::clone(&why)));
                return false;
            }
        };

        for (chunk, mut rejected) in chunks.iter().zip(by_chunk) {
            rejected.count = rejected.count.min(chunk.count);
            let mut least = chunk.rejected.borrow_mut();
            if least.as_ref().is_none_or(|least| rejected.count < least.count) {
                *least = Some(rejected);
            }
        }

        let last = chunks.last().map_or(0, |chunk| chunk.encoded.number);
        queue.remove_while(|chunk| chunk.encoded.number <= last);
        queue.accepted.set(Some(time::now()));
        true
    }

    async fn call(
        &self,
        slot: &Slot,
        request: AggregateStatsd,
    ) -> Result<StatsdRejections, RpcError> {
        if slot.node == self.owners.me {
            let core = request.core;
            return self
                .owners
                .call_core(core, |reply| StatsdRequest::Aggregate(request, reply))
                .await;
        }
        let to = self.owners.address(slot).ok_or(RpcError::CoreCountChanged)?;
        rpc::call(&self.owners.links, to, request, RESPONSE_WITHIN).await
    }
}
