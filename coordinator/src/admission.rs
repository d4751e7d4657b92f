//! Admission control: decides whether a read of a client runs, waits or is rejected on this core
//! (decision 0063).
//!
//! A core has a fixed number of *slots*, one for each running read. It divides them evenly among
//! the clients that have reads, and a client's further reads wait in that client's queue. A short
//! burst may fill the queue up to [`QUEUED_MAX`]. Once the queue has been non-empty for
//! [`AdmissionLimits::delay`], it holds only as many reads as were completed during the last
//! `delay`, and further reads are rejected. While reads are rejected, the client also loses a slot
//! for each read that runs longer than `delay`. So the admitted reads finish, however many are
//! sent.
//!
//! The cost of a read is not known in advance, and a cheap read should not wait behind expensive
//! ones. So a waiting read whose [`Fingerprint`] differs from those of the client's running reads
//! gets a *trial*: it may run for a short time without a slot.
//!
//! Invariant: a client's first read never waits. Rules and the requests of peers are not limited
//! here, so a read that holds a slot never waits for a second slot.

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

/// The most reads of one client that may wait on a core, even in a burst.
const QUEUED_MAX: usize = 1024;
/// A queue that has been non-empty for less than this many times [`AdmissionLimits::delay`] has
/// room for at least this many times the client's slots. That lets the queries of a dashboard in,
/// which arrive within a few seconds.
const YOUNG_FACTOR: u8 = 4;
/// By default, the cores of a node divide [`NODE_SLOTS`] slots among them, and each core gets at
/// most [`CORE_SLOTS_MAX`].
const NODE_SLOTS: usize = 32;
const CORE_SLOTS_MAX: usize = 16;
/// Slow reads do not reduce a client's slots below this number. It is also the lowest default
/// number of slots of a core.
const SLOTS_MIN: usize = 4;
/// The most reads of one client that may give up their slots on a core because they wait for a
/// bucket or another site.
const BLOCKED_MAX: usize = 1024;
/// A running read counts as blocked on another system if, during this time, all reads of the core
/// together have worked for less than [`BUSY_MIN`].
const BLOCKED_AFTER: Duration = Duration::from_secs(1);
const BUSY_MIN: Duration = Duration::from_millis(100);

/// The most trials (short runs without a slot) that one client may have on a core at once. Each may
/// take [`TRIAL`].
const TRIALS_MAX: usize = 2;
const TRIAL: Duration = Duration::from_millis(500);
/// How long a read that found its queue full waits for a trial to begin, before it is rejected.
const TRIAL_WAIT_MAX: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub struct AdmissionLimits {
    /// The number of slots: the most reads that run on a core at once. Must be positive.
    pub running_max: usize,
    /// About how long a read waits under lasting overload.
    pub delay: Duration,
    /// Whether this node stores series. Then it evaluates reads itself, and an idle core means that
    /// there is capacity for more reads.
    pub has_shards: bool,
    /// Whether reads may wait for a bucket or another site.
    pub may_block: bool,
}

impl AdmissionLimits {
    /// The default number of slots of each core: 16 on a node with 2 `cores`, 4 on a node with 8.
    /// Every read does work on all cores. If each core of a large node admitted 16 reads, hundreds
    /// would compete for the CPUs in a burst, and all would finish late.
    #[must_use]
    pub fn default_running_max(cores: usize) -> usize {
        (NODE_SLOTS / cores).clamp(SLOTS_MIN, CORE_SLOTS_MAX)
    }
}

/// The error for a read that is rejected because the node has more reads than it can complete.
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
    /// The reads rejected since the node started.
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

/// The admission state of one client. Its reads are keyed by ticket number, which is the order of
/// their arrival.
struct Client {
    tickets: usize,
    running: BTreeMap<u64, Fingerprint>,
    blocked: usize,
    /// The waiting reads. A read's gate is closed to tell the read that it has a slot.
    queue: BTreeMap<u64, (Fingerprint, Gate)>,
    /// When the queue last went from empty to non-empty.
    queued_since: Monotonic,
    /// The completion times of recent reads that succeeded while others were queued, oldest first.
    completed: VecDeque<Monotonic>,
    trials: Semaphore,
    /// When the queue last had no room for a read.
    overflowed: Option<Monotonic>,
    /// By how many slots the client's share is reduced, because its reads were slow under overload.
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

    /// The most reads that the queue may hold now. Under lasting overload, that is the number of
    /// reads completed during the last `delay`, so that each waits about that long. It is at least
    /// `share`, the client's number of slots, so that a freed slot always finds a waiting read.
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

/// The admission control of one core: its slots, and the queues of its clients.
pub struct Admission {
    limits: AdmissionLimits,
    turns: QueryTurns,
    /// The clients that hold at least one [`Ticket`], by client id.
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

    /// Registers a read of `client`. The read gets a slot if one is free, and otherwise a place in
    /// the client's queue. If the queue is full too, [`Ticket::wait`] rejects the read.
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

            debug_assert!(client.tickets > 1, "a client's first read never waits");
            if client.queue.is_empty() {
                client.queued_since = entered;
            }
            if client.queue.len() >= client.queued_max(share, self.limits.delay, entered) {
                client.overflowed = Some(entered);
                return State::QueueFull;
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

    /// Calls `change` with the state of `client` and the number of slots that the client may use
    /// now.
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
    /// The read has given up its slot, and continues to wait for a bucket or another site.
    Blocked,
    /// The read waits in the queue. The gate closes when the read gets a slot.
    Queued(Gate),
    /// The queue had no room. The read is rejected, unless it finishes in a trial.
    QueueFull,
}

/// A read's slot or its place in the queue. Dropping the ticket releases either.
pub struct Ticket<'a> {
    admission: &'a Admission,
    client: u64,
    number: u64,
    fingerprint: Fingerprint,
    entered: Monotonic,
    /// When the read began to run in a slot; `None` before that, and after it has given up the
    /// slot.
    begun: Option<Monotonic>,
    is_completed: bool,
    state: State,
}

impl Ticket<'_> {
    fn change<T>(&self, change: impl FnOnce(&mut Client, usize) -> T) -> T {
        self.admission.change(self.client, change)
    }

    /// Whether the read should get a trial, a short run without a slot: none of the client's
    /// running reads has its fingerprint. A read that has a slot is among those, and so gets none.
    #[must_use]
    pub fn deserves_trial(&self) -> bool {
        self.change(|client, _| client.running.values().all(|other| *other != self.fingerprint))
    }

    /// Runs `work` without a slot for at most [`TRIAL`], in case the read is cheap. If the read
    /// gets a slot meanwhile, `work` runs to its end. Returns `None` if `work` did not finish in
    /// time, or if the trial never began because the read got a slot first or waited too long.
    /// `timeout` is the read's whole timeout.
    pub async fn run_trial<T, E>(
        &mut self,
        mut work: Pin<&mut impl Future<Output = Result<T, E>>>,
        timeout: Duration,
    ) -> Option<Result<T, E>> {
        let (admitted, wait_max) = match &self.state {
            State::Queued(admitted) => (admitted.clone(), self.wait_left(timeout)),
            _ => (Gate::new(), TRIAL_WAIT_MAX),
        };
        // A trial is a short run of a read without a slot. A client whose slots were reduced for
        // overload may run only one trial at a time, so its trial takes all permits.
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
    /// The queue had no room, or three quarters of `timeout` have passed without a slot.
    pub async fn wait(&self, timeout: Duration) -> Result<Duration, Overloaded> {
        let is_admitted = match &self.state {
            State::Running | State::Blocked => return Ok(timeout),
            State::Queued(admitted) => {
                time::timeout(self.wait_left(timeout), admitted.closed()).await.is_ok()
            }
            State::QueueFull => false,
        };
        if is_admitted {
            return Ok(timeout.saturating_sub(time::now().since(self.entered)));
        }

        self.admission.rejected.update(|count| count + 1);
        Err(self.change(|of, _| Overloaded { running: of.running.len(), queued: of.queue.len() }))
    }

    /// How much longer the read may wait for a slot. It may wait for three quarters of its
    /// `timeout`, since a read that began just before its deadline would only waste a slot.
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

    /// Updates the client's limits when this read ends, after running in a slot for `took`. A slow
    /// read during which the queue overflowed costs the client a slot. Any other read that succeeds
    /// gives one back.
    fn adapt(&self, client: &mut Client, took: Duration, now: Monotonic) {
        let AdmissionLimits { delay, has_shards, .. } = self.admission.limits;

        // The number of recent completions determines how many reads may queue. Failed reads are
        // not counted, so that quick failures do not lengthen the queue.
        if self.is_completed && !client.queue.is_empty() {
            if client.completed.len() == QUEUED_MAX {
                client.completed.pop_front();
            }
            client.completed.push_back(now);
        }

        // A node without shards only waits for other machines, so there a slow read is a sign of
        // overload only if it also fails.
        let is_slow = took > delay && (has_shards || !self.is_completed);
        let is_shedding = client.overflowed.is_some_and(|at| now.since(at) < took);
        if is_slow && is_shedding {
            client.withheld += 1;
        } else if self.is_completed {
            client.withheld = client.withheld.saturating_sub(1);
        }
    }

    /// Frees this read's slot and returns, once the core has been nearly idle for
    /// [`BLOCKED_AFTER`]: the read must then be waiting for the bucket or another site. Never
    /// returns on a node that stores no series, or that has neither a bucket nor remotes.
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
