//! A backend that injects faults into the in-memory backend. A *turn* is one evaluation of a group,
//! and turn `n` sees the `n`th value of each series.

use std::ops::Range;
use std::task::{Context, Poll, Waker};

use m3_metric::value::Value;

use super::*;
use crate::file::Group;
use crate::index::RuleIndex;
use crate::inputs::LateInputs;
use crate::scraped::Scraping;
use crate::status::{AlertState, Health};
use crate::unit_test::{MemoryBackend, block_on};

mod evaluation;
mod failover;
mod gaps;
mod memory;
mod several_groups;

const MINUTE: i64 = 60_000;
const START_MS: i64 = 30_000_000 * MINUTE;

#[derive(Default)]
struct World {
    memory: MemoryBackend,
    /// Queries that contain this text fail.
    failing: Cell<Option<&'static str>>,
    /// Queries that contain the text take the given number of milliseconds.
    slow: Cell<Option<(&'static str, i64)>>,
    is_partial: Cell<bool>,
    are_writes_down: Cell<bool>,
    clock_ms: Cell<i64>,
    index: Arc<RuleIndex>,
    late_inputs: LateInputs,
    dropped_label: Option<&'static str>,
    scraping: Option<Scraping>,
    imported_since_ms: Cell<Option<i64>>,
    prometheus_stopped_ms: Option<i64>,
    /// A log of the calls: `q` for each query, `w` for each write, and `n` for each notification.
    calls: RefCell<String>,
    /// The size of each batch of queries that ran together.
    batches: RefCell<Vec<usize>>,
}

async fn yield_now() {
    let mut polls = [Poll::Pending, Poll::Ready(())].into_iter();
    std::future::poll_fn(|_| polls.next().unwrap()).await;
}

/// Polls `future` at most `polls` times and then drops it, calling `meanwhile` before each poll.
/// Returns whether the future finished.
fn interrupt(future: impl Future, polls: usize, meanwhile: impl Fn()) -> bool {
    let mut future = std::pin::pin!(future);
    (0..polls).any(|_| {
        meanwhile();
        future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
    })
}

impl Backend for World {
    async fn query(&self, expr: &str, time_ms: i64) -> Result<QueryResult, BackendError> {
        self.calls.borrow_mut().push('q');
        yield_now().await;
        if let Some((_, ms)) = self.slow.get().filter(|(part, _)| expr.contains(part)) {
            self.clock_ms.update(|now_ms| now_ms + ms);
        }
        if self.failing.get().is_some_and(|part| expr.contains(part)) {
            return Err(BackendError::Unavailable("no quorum".into()));
        }
        let missing = Vec::from_iter(self.is_partial.get().then(|| "a remote".into()));
        Ok(QueryResult { missing, ..self.memory.query(expr, time_ms).await? })
    }

    /// Stores one sample at a time, so that an interrupted write is stored in part.
    async fn write(&self, samples: &[Sample]) -> Result<(), BackendError> {
        self.calls.borrow_mut().push('w');
        if self.are_writes_down.get() {
            return Err(BackendError::Unavailable("disk full".into()));
        }

        let mut outcome = Ok(());
        for sample in samples.chunks(1) {
            if sample[0].labels.get("invalid").is_some() {
                outcome = Err(BackendError::Rejected("invalid label".into()));
            } else {
                self.memory.write(sample).await?;
            }
            yield_now().await;
        }
        outcome
    }

    fn notify(&self, notifications: Vec<Notification>) {
        self.calls.borrow_mut().push('n');
        self.memory.notify(notifications);
    }

    async fn concurrently<F: Future>(
        &self,
        queries: Vec<F>,
        within_ms: i64,
    ) -> Option<Vec<F::Output>> {
        self.batches.borrow_mut().push(queries.len());
        let end_ms = self.clock_ms.get() + within_ms;
        let results = self.memory.concurrently(queries, within_ms).await;
        results.filter(|_| self.clock_ms.get() <= end_ms)
    }

    fn sent_identity(&self, labels: &Labels) -> Option<u64> {
        let dropped = self.dropped_label?;
        Some(crate::compiled::hash(&labels.filtered(|name| name != dropped).as_bytes()))
    }

    fn rules(&self) -> Arc<RuleIndex> {
        Arc::clone(&self.index)
    }

    fn late_inputs(&self) -> Option<&LateInputs> {
        Some(&self.late_inputs)
    }

    fn scraping(&self) -> Option<&Scraping> {
        self.scraping.as_ref()
    }

    fn imported_since_ms(&self) -> Option<i64> {
        self.imported_since_ms.get()
    }

    fn prometheus_stopped_ms(&self) -> Option<i64> {
        self.prometheus_stopped_ms
    }

    fn now_ms(&self) -> i64 {
        self.clock_ms.get()
    }
}

impl World {
    fn new(series: &[&str]) -> Self {
        let world = Self::default();
        series.iter().for_each(|line| world.load(line));
        world
    }

    fn load(&self, line: &str) {
        self.memory.load(line, START_MS - Settings::default().query_offset_ms, MINUTE).unwrap();
    }

    /// Runs the evaluations with the numbers in `turns`, and returns the notifications that were
    /// sent. For example, `2+A` means that alert A was sent as firing in evaluation 2, and `3-A`
    /// that it was sent as resolved in evaluation 3.
    fn run(&self, group: &GroupState, turns: Range<i64>) -> String {
        let mut sent = Vec::new();
        for turn in turns {
            block_on(group.evaluate(at(group, turn), self));
            for alert in self.memory.take_notifications() {
                let sign = if alert.ends_at_ms > at(group, turn) { '+' } else { '-' };
                let [name, id] = [ALERT_NAME, "i"].map(|name| alert.labels.get(name).unwrap_or(""));
                sent.push(format!("{turn}{sign}{name}{id}"));
            }
        }
        sent.join(" ")
    }

    /// The values that `expr` gives right after each of the evaluations numbered `turns`, with `_`
    /// for an empty result.
    fn values(&self, expr: &str, group: &GroupState, turns: Range<i64>) -> String {
        let values = turns.map(|turn| {
            let value = self.memory.evaluate(expr, at(group, turn) - group.definition().offset_ms);
            let Ok(Value::Vector(elements)) = value else { panic!("{expr}: {value:?}") };
            let values: Vec<_> = elements.iter().map(|one| one.value.to_string()).collect();
            if values.is_empty() { "_".into() } else { values.join(",") }
        });
        values.collect::<Vec<_>>().join(" ")
    }
}

fn parse(keys: &str) -> Group {
    crate::file::parse_group(&format!("{{name: g, {keys}}}")).unwrap().value
}

fn state_of(group: &Group, file: &str, tenant: Labels, settings: Settings) -> GroupState {
    GroupState::new(&CompiledGroup::unlimited(group, &tenant), file, settings)
}

impl GroupState {
    fn status(&self) -> GroupStatus {
        block_on(self.list(|_| true, &MemoryBackend::default())).status
    }
}

fn group(keys: &str) -> GroupState {
    state_of(&parse(keys), "f", Labels::default(), Settings::default())
}

fn at(group: &GroupState, turn: i64) -> i64 {
    group.grid().after(START_MS + turn * MINUTE - 1)
}

fn states(group: &GroupState) -> Vec<AlertState> {
    group.status().alerts().map(|alert| alert.state).collect()
}

fn health(group: &GroupState) -> Vec<Health> {
    group.status().rules.iter().map(|rule| rule.health).collect()
}
