//! The query tracker: running and recently finished queries. Slow ones are logged.
//!
//! Every core tracks the reads of its own connections. All of them are listed while they run, and
//! can be canceled. Only those of [`QueryKind::Query`] are remembered and logged, also if they were
//! abandoned, timed out or canceled, since those are the ones that an operator looks for.

use crate::tenants::slots::QuerySlot;
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, Either, Gate, ReplyTo, race};
use m3_metric::fetch::QuerySource;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// Ended queries that a core remembers.
pub const ENDED_MAX: usize = 8192;
/// The limit on the total size of their texts and owners, in bytes.
const ENDED_BYTES_MAX: usize = 4 << 20;
/// A query's text is truncated to this many bytes in lists and in the log.
const TEXT_BYTES_MAX: usize = 4096;
/// A query's id has its core in the high bits.
const CORE_SHIFT: u32 = 48;

/// What a client reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QueryKind {
    /// The result of PromQL or of Graphite's targets.
    #[default]
    Query,
    /// Series, labels or their statistics, without samples.
    Search,
    Exemplars,
    RemoteRead,
    Federate,
    Export,
    /// A part of another site's query.
    Fragments,
}

impl QueryKind {
    /// The name in the list of running queries.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Query => "query",
            Self::Search => "search",
            Self::Exemplars => "exemplars",
            Self::RemoteRead => "remote_read",
            Self::Federate => "federate",
            Self::Export => "export",
            Self::Fragments => "fragments",
        }
    }
}

/// An operator has canceled a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Canceled;

/// The parameters of a query.
#[derive(Clone, Debug, Default)]
pub struct QueryDetails {
    pub kind: QueryKind,
    /// The expression or the selectors; the beginning of a long text.
    pub text: String,
    /// The first step, in milliseconds since the epoch.
    pub start_ms: i64,
    /// The last step.
    pub end_ms: i64,
    /// Milliseconds between steps; zero for an instant query.
    pub step_ms: i64,
    /// The client.
    pub source: QuerySource,
}

impl QueryDetails {
    fn shortened(mut self) -> Self {
        self.text.truncate(self.text.floor_char_boundary(TEXT_BYTES_MAX));
        self.text.shrink_to_fit();
        self
    }
}

/// A running query.
#[derive(Clone, Debug)]
pub struct RunningQuery {
    /// The id by which it can be canceled.
    pub id: u64,
    pub params: QueryDetails,
    /// How long it has been running.
    pub duration: Duration,
}

/// Ended queries with the same text and length of range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuerySummary {
    pub count: u64,
    /// How long they took together.
    pub duration: Duration,
    /// The sum of each query's peak memory for samples, in bytes.
    pub memory_bytes: u64,
}

/// Summaries by text and length of range in seconds.
pub type Summaries = HashMap<(String, i64), QuerySummary>;

/// A request to another core's query tracker.
pub enum TrackerRequest {
    /// List the running queries.
    Running(ReplyTo<Vec<RunningQuery>>),
    /// Summarize the queries that ended within this time, of one owner or of all.
    Ended(Duration, Option<String>, ReplyTo<Summaries>),
    /// Cancel the query with this id. The response is whether there was one.
    Cancel(u64, ReplyTo<bool>),
}

/// Counters of one core's queries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryCounts {
    /// Queries that are running.
    pub running: u64,
    /// Queries that were logged as slow.
    pub slow: u64,
}

/// The core that runs the query with this id.
#[must_use]
pub fn core_of(id: u64) -> Option<CoreId> {
    u16::try_from(id >> CORE_SHIFT).ok().map(CoreId)
}

struct Running {
    params: QueryDetails,
    begun: Monotonic,
    cancel: Gate,
}

struct Ended {
    text: String,
    owner: String,
    range_s: i64,
    at: Monotonic,
    duration: Duration,
    memory_bytes: u64,
}

impl Ended {
    const fn bytes(&self) -> usize {
        self.text.len() + self.owner.len()
    }
}

/// The queries of one core.
pub struct Queries {
    core: CoreId,
    /// Queries that take at least this long are logged; `None` logs none.
    slow_after: Option<Duration>,
    next: Cell<u64>,
    slow: Cell<u64>,
    running: RefCell<BTreeMap<u64, Running>>,
    ended: RefCell<VecDeque<Ended>>,
    ended_bytes: Cell<usize>,
}

impl Queries {
    #[must_use]
    pub fn new(core: CoreId, slow_after: Option<Duration>) -> Self {
        Self {
            core,
            slow_after,
            next: Cell::new(1),
            slow: Default::default(),
            running: Default::default(),
            ended: RefCell::default(),
            ended_bytes: Cell::default(),
        }
    }

    /// Offsets the ids by `random`, so that those of other nodes differ.
    pub(crate) fn number_apart(&self, random: u64) {
        // The upper half of the numbers is left to count in.
        self.next.set(self.next.get() + random % (1 << (CORE_SHIFT - 1)));
    }

    #[must_use]
    pub fn counts(&self) -> QueryCounts {
        let running = self.running.borrow();
        let queries = running.values().filter(|one| one.params.kind == QueryKind::Query);
        QueryCounts { running: queries.count() as u64, slow: self.slow.get() }
    }

    /// Tracks a query until the returned guard is dropped.
    pub fn begin(self: &Rc<Self>, params: QueryDetails) -> QueryGuard {
        let number = self.next.get();
        self.next.set(number + 1);
        let id = u64::from(self.core.0) << CORE_SHIFT | number;
        let cancel = Gate::new();
        let running =
            Running { params: params.shortened(), begun: time::now(), cancel: cancel.clone() };
        self.running.borrow_mut().insert(id, running);

        let outcome = Cell::new("given up");
        QueryGuard {
            queries: Rc::clone(self),
            id,
            cancel,
            outcome,
            memory_bytes: Cell::new(0),
            slots: Cell::default(),
        }
    }

    /// Handles the request of another core.
    pub fn handle(&self, request: TrackerRequest) {
        match request {
            TrackerRequest::Running(back) => {
                let now = time::now();
                let running = self.running.borrow();
                let list = running.iter().map(|(id, query)| RunningQuery {
                    id: *id,
                    params: query.params.clone(),
                    duration: now.since(query.begun),
                });
                back.send(list.collect());
            }
            TrackerRequest::Ended(age_max, owner, back) => {
                back.send(self.summaries(age_max, owner.as_deref()))
            }
            TrackerRequest::Cancel(id, back) => {
                let running = self.running.borrow();
                let found = running.get(&id);
                found.inspect(|query| query.cancel.close());
                back.send(found.is_some());
            }
        }
    }

    fn summaries(&self, age_max: Duration, owner: Option<&str>) -> Summaries {
        let now = time::now();
        let mut summaries = Summaries::new();
        let ended = self.ended.borrow();
        let recent = ended.iter().rev().take_while(|query| now.since(query.at) <= age_max);
        for query in recent.filter(|query| owner.is_none_or(|owner| owner == query.owner)) {
            let summary = summaries.entry((query.text.clone(), query.range_s)).or_default();
            summary.add(&QuerySummary {
                count: 1,
                duration: query.duration,
                memory_bytes: query.memory_bytes,
            });
        }

        summaries
    }

    fn end(&self, id: u64, outcome: &str, memory_bytes: u64) {
        let Some(Running { params, begun, .. }) = self.running.borrow_mut().remove(&id) else {
            return;
        };
        if params.kind != QueryKind::Query {
            return;
        }

        let now = time::now();
        let duration = now.since(begun);
        if self.slow_after.is_some_and(|slow| duration >= slow) {
            self.slow.set(self.slow.get() + 1);
            log(&params, duration, outcome, memory_bytes);
        }

        let range_s = params.end_ms.saturating_sub(params.start_ms) / 1000;
        let mut ended = self.ended.borrow_mut();
        let owner = params.source.owner;
        let query = Ended { text: params.text, owner, range_s, at: now, duration, memory_bytes };
        self.ended_bytes.set(self.ended_bytes.get() + query.bytes());
        ended.push_back(query);
        while ended.len() > ENDED_MAX || self.ended_bytes.get() > ENDED_BYTES_MAX {
            let Some(oldest) = ended.pop_front() else { break };
            self.ended_bytes.set(self.ended_bytes.get() - oldest.bytes());
        }
    }
}

impl QuerySummary {
    /// Adds other queries with the same text and length of range.
    pub fn add(&mut self, other: &Self) {
        self.count += other.count;
        self.duration = self.duration.saturating_add(other.duration);
        self.memory_bytes = self.memory_bytes.saturating_add(other.memory_bytes);
    }
}

fn log(params: &QueryDetails, duration: Duration, outcome: &str, memory_bytes: u64) {
    let source: Vec<_> =
        params.source.details.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    tracing::warn!(
        duration_s = duration.as_secs_f64(),
        outcome,
        query = params.text,
        start_ms = params.start_ms,
        end_ms = params.end_ms,
        step_ms = params.step_ms,
        memory_bytes,
        remote_addr = params.source.address,
        source = source.join(" "),
        "slow query"
    );
}

/// A guard that lists a query as running until it is dropped.
pub struct QueryGuard {
    queries: Rc<Queries>,
    id: u64,
    cancel: Gate,
    outcome: Cell<&'static str>,
    memory_bytes: Cell<u64>,
    slots: Cell<Vec<QuerySlot>>,
}

impl QueryGuard {
    /// Awaits the query's work, or a part of it, and notes how it ends.
    ///
    /// # Errors
    /// Somebody has canceled the query.
    pub async fn run<T, E>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, Canceled> {
        // First, so that work that never waits is canceled too.
        let (outcome, result) = match race(self.cancel.closed(), work).await {
            Either::Left(()) => ("canceled", Err(Canceled)),
            Either::Right(Ok(output)) => ("answered", Ok(Ok(output))),
            Either::Right(Err(error)) => ("failed", Ok(Err(error))),
        };
        self.outcome.set(outcome);
        result
    }

    /// Replaces all parameters but the client, for a query that is parsed after it has begun.
    pub fn describe(&self, params: QueryDetails) {
        let mut running = self.queries.running.borrow_mut();
        let own = running.get_mut(&self.id).expect("a query runs until its guard is dropped");
        let source = std::mem::take(&mut own.params.source);
        own.params = QueryDetails { source, ..params.shortened() };
    }

    /// Keeps the slots of the query's tenants until it ends.
    pub fn hold(&self, slots: Vec<QuerySlot>) {
        self.slots.set(slots);
    }

    /// Records the query's peak memory for samples.
    pub fn note_memory(&self, bytes: u64) {
        self.memory_bytes.set(bytes);
    }
}

impl Drop for QueryGuard {
    fn drop(&mut self) {
        self.queries.end(self.id, self.outcome.get(), self.memory_bytes.get());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_io::oneshot;

    fn run(queries: &Rc<Queries>, text: &str) {
        let params =
            QueryDetails { text: text.to_owned(), end_ms: 5_000, ..QueryDetails::default() };
        queries.begin(params).note_memory(16);
    }

    fn ended(queries: &Queries) -> Summaries {
        let (back, mut pending) = oneshot();
        queries.handle(TrackerRequest::Ended(Duration::MAX, None, back));
        pending.try_take().unwrap().unwrap()
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let queries = Rc::new(Queries::new(CoreId(1), None));
        for _ in 0..ENDED_MAX + 10 {
            run(&queries, "up");
        }

        let summary = &ended(&queries)[&("up".to_owned(), 5)];
        assert_eq!((summary.count, summary.memory_bytes), (8192, 8192 * 16));
        for number in 0..2_000 {
            run(&queries, &format!("{number:05}{}", "é".repeat(10_000)));
        }

        let ended = ended(&queries);
        assert!(ended.keys().all(|(text, _)| text.len() <= TEXT_BYTES_MAX));
        let bytes: usize = ended.keys().map(|(text, _)| text.len()).sum();
        assert!(bytes <= ENDED_BYTES_MAX && bytes > ENDED_BYTES_MAX / 2, "{bytes}");
    }

    #[test]
    fn a_query_is_canceled_by_its_number() {
        let queries = Rc::new(Queries::new(CoreId(3), None));
        let one = queries.begin(QueryDetails::default());
        let other = queries.begin(QueryDetails::default());
        assert_eq!(core_of(one.id), Some(CoreId(3)));

        let cancel = |id| {
            let (back, mut pending) = oneshot();
            queries.handle(TrackerRequest::Cancel(id, back));
            pending.try_take().unwrap().unwrap()
        };
        assert!(cancel(one.id));
        assert_eq!((one.cancel.is_closed(), other.cancel.is_closed()), (true, false));

        let id = other.id;
        drop(other);
        assert!(!cancel(id), "it has ended");
    }
}
