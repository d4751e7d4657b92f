//! Queries take turns on a core, one slice at a time, and ingest has priority.
//!
//! However many queries there are, only one of them runs between two polls of sockets and disks;
//! then all other tasks run until none has work left. On a core that ingest keeps busy, queries
//! still get one part in five: a dashboard becomes slow, but does not stop. Which query runs next
//! is decided by [`queues`].

mod queues;

use crate::tenant::QueryOwner;
use m3_io::give_way;
use m3_io::time::{self, Monotonic};
use m3_metric::slices;
use queues::{Queues, Ticket};
use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a query runs before it yields. A write waits for the core several times (body, frame,
/// sync, response), each time for one slice.
const SLICE: Duration = Duration::from_micros(200);
/// How long other tasks may run before a query continues.
const OTHERS_MAX: Duration = SLICE.saturating_mul(4);

/// The turns of one core. Cloning shares them.
#[derive(Clone, Default)]
pub struct QueryTurns {
    queues: Queues,
    /// When other tasks last had the core.
    others_ran: Rc<Cell<Monotonic>>,
    /// When the last turn ended.
    ended: Rc<Cell<Monotonic>>,
    busy: Rc<Cell<Duration>>,
}

impl QueryTurns {
    /// How long queries have run so far, or have given way to other work.
    #[must_use]
    pub fn busy(&self) -> Duration {
        self.busy.get()
    }

    /// Waits for a turn in the queue of the node itself and of its operators.
    pub async fn begin(&self) -> QueryTurn {
        self.begin_for(None).await
    }

    /// Waits for a turn of a tenant, or else as [`Self::begin`].
    pub async fn begin_for(&self, owner: Option<&QueryOwner>) -> QueryTurn {
        let mut turn = QueryTurn {
            turns: self.clone(),
            owner: owner.cloned(),
            running: None,
            slice_begun: Monotonic::default(),
        };
        turn.next().await;
        turn
    }

    /// Runs a computation of [`slices`] in the turns of `owner`. Its first slice needs no turn, so
    /// small work never waits. The caller must not hold a turn.
    pub async fn run<F: Future>(&self, owner: Option<&QueryOwner>, work: F) -> F::Output {
        let mut work = pin!(work);
        match slices::resume(work.as_mut()) {
            Some(output) => output,
            None => self.begin_for(owner).await.run(work).await,
        }
    }

    /// Waits until a ticket may run, and returns that time. Consecutive short turns share a slice:
    /// a small query takes several, and yielding costs more than each of them.
    async fn wait(&self, ticket: &Ticket) -> Monotonic {
        loop {
            ticket.acquire().await;
            let now = time::now();
            let pause = now.since(self.ended.replace(now));
            if pause >= OTHERS_MAX {
                // No query has run for as long as this one would give way.
                self.others_ran.set(now);
            } else {
                // The time between turns is no part of a slice.
                self.others_ran.update(|ran| ran.plus(pause).min(now));
            }
            if now.since(self.others_ran.get()) < SLICE {
                return now;
            }

            give_way(OTHERS_MAX).await;
            self.others_ran.set(time::now());
            self.busy.update(|busy| busy + self.others_ran.get().since(now));
            // New queries arrive while others run, and need not wait for one more slice.
            if !ticket.release_if_overtaken() {
                return self.others_ran.get();
            }
        }
    }
}

/// A query's turn; it ends when this is dropped. The query must not wait for anything else during
/// it.
pub struct QueryTurn {
    turns: QueryTurns,
    owner: Option<QueryOwner>,
    /// The ticket, and when it got the core.
    running: Option<(Ticket, Monotonic)>,
    slice_begun: Monotonic,
}

impl QueryTurn {
    /// Whether the slice is used up and other tasks should run.
    #[must_use]
    pub fn is_over(&self) -> bool {
        time::now().since(self.slice_begun) >= SLICE
    }

    /// Ends this turn; [`Self::next`] waits for another one.
    pub fn end(&mut self) {
        let Some((ticket, begun)) = self.running.take() else { return };
        let now = time::now();
        let used = now.since(begun);
        self.turns.ended.set(now);
        self.turns.busy.update(|busy| busy + used);

        if let Some(owner) = &self.owner {
            owner.account.busy_ns.fetch_add(used.as_nanos() as u64, Ordering::Relaxed);
        }
        ticket.finish(used, self.owner.as_ref().map_or(1.0, |owner| owner.weight));
    }

    /// Waits for the next turn if this one is over.
    pub async fn next_if_over(&mut self) {
        if self.is_over() {
            self.next().await;
        }
    }

    /// Runs a computation of [`slices`], in this turn and as many more as it takes.
    pub async fn run<F: Future>(&mut self, work: F) -> F::Output {
        let mut work = pin!(work);
        loop {
            if let Some(output) = slices::resume(work.as_mut()) {
                return output;
            }
            self.next_if_over().await;
        }
    }

    /// Lets others run after work that held no turn, and begins a new slice of such work.
    pub async fn give_way(&mut self) {
        // Otherwise the time since the last turn would count as that of other tasks.
        self.turns.ended.set(time::now());
        self.turns.busy.update(|busy| busy + SLICE);
        self.next().await;
        self.end();
    }

    /// Ends this turn and waits for the next.
    pub async fn next(&mut self) {
        self.end();
        let queue = self.owner.as_ref().map(|owner| (owner.account.number, owner.is_for_rule));
        let ticket = self.turns.queues.enter(queue);
        let begun = self.turns.wait(&ticket).await;

        self.running = Some((ticket, begun));
        self.slice_begun = self.turns.others_ran.get();
    }
}

impl Drop for QueryTurn {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests;
