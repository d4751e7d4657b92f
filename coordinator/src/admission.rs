//! Admission control for the reads of one core's clients (decision 0063).
//!
//! A core runs a limited number of reads, which it divides evenly among the clients that have any.
//! A client's further reads wait in its queue. A burst is queued whole. But once a queue has not
//! been empty for [`AdmissionLimits::delay`], it takes only as many reads as were completed in that
//! time, and others are rejected. Meanwhile the client also loses slots for as long as its reads
//! take longer than that. So the reads that run are completed, however many are sent.
//!
//! The cost of a read is not known in advance, and a cheap one should not wait for expensive ones.
//! So a read that resembles none of those that run gets a short *trial* outside the limit.
//!
//! Invariant: a client's first read never waits. Rules and the requests of peers are not limited
//! here, so nothing that holds a slot waits for another one.

#[cfg(test)]
mod tests;

use crate::queries::QueryDetails;
use m3_dbnode::turn::QueryTurns;
use m3_io::time::{self, Monotonic};
use m3_io::{Either, Gate, Semaphore, race};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::pin::{Pin, pin};
use std::time::Duration;

/// The reads of one client that wait on a core, even in a burst.
const QUEUED_MAX: usize = 1024;
/// A dashboard's queries arrive within a few seconds. So while a queue is younger than this many
/// times its delay, it holds at least as many times the client's slots.
const YOUNG_FACTOR: u8 = 4;
/// The default number of slots on all cores together, and on one core at most.
const NODE_SLOTS: usize = 32;
const CORE_SLOTS_MAX: usize = 16;
/// The slots that a client keeps however slow its reads are.
const SLOTS_MIN: usize = 4;
/// The reads of one client that run on a core without a slot, since they wait for other systems.
const BLOCKED_MAX: usize = 1024;
/// A read is blocked if for this long all reads together have used less than [`BUSY_MIN`].
const BLOCKED_AFTER: Duration = Duration::from_secs(1);
const BUSY_MIN: Duration = Duration::from_millis(100);

/// The trials of one client that run on a core, and how long each may take.
const TRIALS_MAX: usize = 2;
const TRIAL: Duration = Duration::from_millis(500);
/// How long a read for which the queue has no room waits for a trial.
const TRIAL_WAIT_MAX: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub struct AdmissionLimits {
    /// The reads that run on a core; positive.
    pub running_max: usize,
    /// About how long a read waits under lasting overload.
    pub delay: Duration,
    /// Whether reads are evaluated on this node, so that idle cores show spare capacity.
    pub has_shards: bool,
    /// Whether reads may wait for a bucket or another site.
    pub may_block: bool,
}

impl AdmissionLimits {
    /// Every read runs on all `cores`. If each admitted as many as a single one does, a burst would
    /// share them among hundreds of reads, which would all end late.
    #[must_use]
    pub fn default_running_max(cores: usize) -> usize {
        (NODE_SLOTS / cores).clamp(SLOTS_MIN, CORE_SLOTS_MAX)
    }
}

/// A read is rejected because the node has more than it can complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the node is overloaded: {running} queries of this client run on a worker thread, and {queued} \
     wait. Try again later, or send fewer or cheaper queries; the limits are \
     coordinator.query.concurrency and coordinator.query.queueDelay"
)]
pub struct Overloaded {
    running: usize,
    queued: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AdmissionCounts {
    pub queued: u64,
    /// Since the start.
    pub rejected: u64,
}

/// Equal for reads that probably cost about the same: their texts differ only in digits, and their
/// ranges have a similar length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint(u64);

impl Fingerprint {
    #[must_use]
    pub fn of(read: &QueryDetails) -> Self {
        let length = read.end_ms.abs_diff(read.start_ms).leading_zeros();
        let seed = (read.kind as u64) << 8 | u64::from(length);
        let bytes = read.text.bytes().filter(|byte| !byte.is_ascii_digit());
        Self(bytes.fold(seed, |hash, byte| hash.wrapping_mul(257).wrapping_add(byte.into())))
    }
}

/// The reads of one client, by the numbers of their tickets.
struct Client {
    tickets: usize,
    running: BTreeMap<u64, Fingerprint>,
    blocked: usize,
    /// Each with the gate that closes when it gets a slot.
    queue: BTreeMap<u64, (Fingerprint, Gate)>,
    /// Since when the queue has not been empty.
    queued_since: Monotonic,
    /// When the last reads were completed while others waited.
    completed: VecDeque<Monotonic>,
    trials: Semaphore,
    /// When the queue last had no room for a read.
    overflowed: Option<Monotonic>,
    /// The slots of its share that it may not use.
    withheld: usize,
}

impl Client {
    fn new() -> Self {
        Self {
            tickets: 0,
            running: BTreeMap::new(),
            blocked: 0,
            queue: BTreeMap::new(),
            queued_since: Monotonic::default(),
            completed: VecDeque::new(),
            trials: Semaphore::new(TRIALS_MAX),
            overflowed: None,
            withheld: 0,
        }
    }

    /// How many reads may wait. With `share` of them, no slot is left idle.
    fn queued_max(&self, share: usize, delay: Duration, now: Monotonic) -> usize {
        if now.since(self.queued_since) < delay {
            return QUEUED_MAX;
        }

        let is_young = now.since(self.queued_since) < delay * YOUNG_FACTOR.into();
        let least = if is_young { share.saturating_mul(YOUNG_FACTOR.into()) } else { share };
        let earlier = self.completed.partition_point(|at| now.since(*at) > delay);
        least.max(self.completed.len() - earlier)
    }

    fn start_queued(&mut self, share: usize) {
        while self.running.len() < share
            && let Some((number, (fingerprint, admitted))) = self.queue.pop_first()
        {
            self.running.insert(number, fingerprint);
            admitted.close();
        }
    }
}

/// The admission of one core.
pub struct Admission {
    limits: AdmissionLimits,
    turns: QueryTurns,
    /// Those that have tickets.
    clients: RefCell<BTreeMap<u64, Client>>,
    last_ticket: Cell<u64>,
    rejected: Cell<u64>,
}

impl Admission {
    pub(crate) fn new(limits: AdmissionLimits, turns: QueryTurns) -> Self {
        let clients = RefCell::default();
        Self { limits, turns, clients, last_ticket: Cell::new(0), rejected: Cell::new(0) }
    }

    #[must_use]
    pub fn counts(&self) -> AdmissionCounts {
        let queued = self.clients.borrow().values().map(|client| client.queue.len() as u64).sum();
        AdmissionCounts { queued, rejected: self.rejected.get() }
    }

    /// Gives a read of the client with this id a slot, a place in the queue, or neither.
    pub fn enter(&self, client: u64, fingerprint: Fingerprint) -> Ticket<'_> {
        let number = self.last_ticket.replace(self.last_ticket.get() + 1);
        self.clients.borrow_mut().entry(client).or_insert_with(Client::new).tickets += 1;

        let entered = time::now();
        let state = self.change(client, |client, share| {
            client.start_queued(share);
            if client.running.len() < share {
                client.running.insert(number, fingerprint);
                return State::Running;
            }

            if client.queue.is_empty() {
                client.queued_since = entered;
            }
            if client.queue.len() >= client.queued_max(share, self.limits.delay, entered) {
                client.overflowed = Some(entered);
                return State::Excess;
            }
            let admitted = Gate::new();
            client.queue.insert(number, (fingerprint, admitted.clone()));
            State::Queued(admitted)
        });
        Ticket {
            admission: self,
            client,
            number,
            fingerprint,
            entered,
            begun: None,
            is_completed: false,
            state,
        }
    }

    /// Calls `change` with a client and its share of the slots.
    fn change<T>(&self, client: u64, change: impl FnOnce(&mut Client, usize) -> T) -> T {
        let mut clients = self.clients.borrow_mut();
        let share = self.limits.running_max.div_ceil(clients.len());
        let client = clients.get_mut(&client).expect("a client stays while it has tickets");
        client.withheld = client.withheld.min(share.saturating_sub(SLOTS_MIN));
        let share = share - client.withheld;
        change(client, share)
    }
}

enum State {
    Running,
    /// It runs without a slot.
    Blocked,
    /// It has a slot once the gate has closed.
    Queued(Gate),
    /// The queue has no room for it.
    Excess,
}

/// One read's part in the admission, which ends when this is dropped.
pub struct Ticket<'a> {
    admission: &'a Admission,
    client: u64,
    number: u64,
    fingerprint: Fingerprint,
    entered: Monotonic,
    /// When it began to run in its slot.
    begun: Option<Monotonic>,
    is_completed: bool,
    state: State,
}

impl Ticket<'_> {
    fn change<T>(&self, change: impl FnOnce(&mut Client, usize) -> T) -> T {
        self.admission.change(self.client, change)
    }

    /// Whether the read has no slot, and resembles none of those that have.
    #[must_use]
    pub fn deserves_trial(&self) -> bool {
        self.change(|client, _| client.running.values().all(|other| *other != self.fingerprint))
    }

    /// Runs `work` for a short time. Returns `None` if that was not enough, or if the read gets a
    /// slot before its trial begins. `timeout` is as in [`Self::wait`].
    pub async fn run_trial<T, E>(
        &mut self,
        mut work: Pin<&mut impl Future<Output = Result<T, E>>>,
        timeout: Duration,
    ) -> Option<Result<T, E>> {
        let (admitted, wait_max) = match &self.state {
            State::Queued(admitted) => (admitted.clone(), self.wait_left(timeout)),
            _ => (Gate::new(), TRIAL_WAIT_MAX),
        };
        // Beside fewer slots, trials run one at a time.
        let trials = self.change(|client, _| client.trials.clone());
        let permits = self.change(|client, _| if client.withheld > 0 { TRIALS_MAX } else { 1 });
        let begins = time::timeout(wait_max, race(admitted.closed(), trials.acquire(permits)));
        let Ok(Either::Right(permit)) = begins.await else { return None };

        match time::timeout(TRIAL, race(work.as_mut(), admitted.closed())).await.ok()? {
            Either::Left(result) => Some(result),
            Either::Right(()) => {
                drop(permit);
                Some(self.run(work).await)
            }
        }
    }

    /// Waits for a slot, and returns what is then left of the read's `timeout`.
    ///
    /// # Errors
    /// The queue has no room, or too little of the time is left.
    pub async fn wait(&self, timeout: Duration) -> Result<Duration, Overloaded> {
        let is_admitted = match &self.state {
            State::Running | State::Blocked => return Ok(timeout),
            State::Queued(admitted) => {
                time::timeout(self.wait_left(timeout), admitted.closed()).await.is_ok()
            }
            State::Excess => false,
        };
        if is_admitted {
            return Ok(timeout.saturating_sub(time::now().since(self.entered)));
        }

        self.admission.rejected.update(|count| count + 1);
        Err(self.change(|of, _| Overloaded { running: of.running.len(), queued: of.queue.len() }))
    }

    /// A read that began just before its deadline would only waste its slot.
    fn wait_left(&self, timeout: Duration) -> Duration {
        self.entered.plus(timeout / 4 * 3).since(time::now())
    }

    /// Runs the work of a read that has a slot.
    pub async fn run<T, E>(
        &mut self,
        mut work: Pin<&mut impl Future<Output = Result<T, E>>>,
    ) -> Result<T, E> {
        self.begun = Some(time::now());
        let result = match race(work.as_mut(), pin!(self.release_when_blocked())).await {
            Either::Left(result) => result,
            Either::Right(()) => return work.await,
        };

        self.is_completed = result.is_ok();
        result
    }

    /// Adapts the client's queue and slots to a read that ends after `took` in its slot.
    fn adapt(&self, client: &mut Client, took: Duration, now: Monotonic) {
        let AdmissionLimits { delay, has_shards, .. } = self.admission.limits;

        // Reads that time out must not make the queue longer.
        if self.is_completed && !client.queue.is_empty() {
            if client.completed.len() == QUEUED_MAX {
                client.completed.pop_front();
            }
            client.completed.push_back(now);
        }

        // Without shards, a slow read that succeeds may only have waited for a distant system.
        let is_slow = took > delay && (has_shards || !self.is_completed);
        let is_shedding = client.overflowed.is_some_and(|at| now.since(at) < took);
        if is_slow && is_shedding {
            client.withheld += 1;
        } else if self.is_completed {
            client.withheld = client.withheld.saturating_sub(1);
        }
    }

    /// Gives up the slot of a read that waits for the bucket or another site while the core idles.
    async fn release_when_blocked(&mut self) {
        let Admission { turns, limits, .. } = self.admission;
        if !limits.has_shards || !limits.may_block {
            return std::future::pending().await;
        }

        loop {
            let before = turns.busy();
            time::sleep(BLOCKED_AFTER).await;
            let is_idle = turns.busy() - before < BUSY_MIN;
            if is_idle && self.change(|client, _| client.blocked < BLOCKED_MAX) {
                break;
            }
        }

        self.state = State::Blocked;
        self.begun = None;
        self.change(|client, share| {
            client.blocked += 1;
            client.running.remove(&self.number);
            client.start_queued(share);
        });
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        if let Some(begun) = self.begun {
            let now = time::now();
            self.change(|client, _| self.adapt(client, now.since(begun), now));
        }

        let tickets = self.change(|client, share| {
            client.blocked -= usize::from(matches!(self.state, State::Blocked));
            client.running.remove(&self.number);
            client.queue.remove(&self.number);
            client.start_queued(share);
            client.tickets -= 1;
            client.tickets
        });
        if tickets == 0 {
            self.admission.clients.borrow_mut().remove(&self.client);
        }
    }
}
