//! Queries take turns on a core, one slice at a time, and ingest has priority.
//!
//! However many queries there are, only one of them runs between two polls of sockets and disks;
//! then all other tasks run until none has work left. On a core that ingest keeps busy, queries
//! still get one part in five: a dashboard becomes slow, but does not stop.

use m3_io::time::{self, Monotonic};
use m3_io::{Permit, Semaphore, give_way};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// How long a query runs before it yields. A write waits for the core several times (body, frame,
/// sync, response), each time for one slice.
const SLICE: Duration = Duration::from_micros(200);
/// How long other tasks may run before a query continues.
const OTHERS_MAX: Duration = SLICE.saturating_mul(4);

/// The turns of one core. Cloning shares them.
#[derive(Clone)]
pub struct QueryTurns {
    one: Semaphore,
    /// When other tasks last had the core.
    others_ran: Rc<Cell<Monotonic>>,
    /// When the last turn ended.
    ended: Rc<Cell<Monotonic>>,
}

impl Default for QueryTurns {
    fn default() -> Self {
        Self { one: Semaphore::new(1), others_ran: Rc::default(), ended: Rc::default() }
    }
}

impl QueryTurns {
    /// Waits for a turn. Consecutive short turns share a slice: a small query takes several, and
    /// yielding costs more than each of them.
    pub async fn begin(&self) -> QueryTurn {
        let permit = self.one.acquire(1).await;
        let now = time::now();
        if now.since(self.ended.get()) >= OTHERS_MAX {
            // No query has run for as long as this one would give way.
            self.others_ran.set(now);
        } else if now.since(self.others_ran.get()) >= SLICE {
            give_way(OTHERS_MAX).await;
            self.others_ran.set(time::now());
        }
        QueryTurn { turns: self.clone(), permit: Some(permit), begun: self.others_ran.get() }
    }
}

/// A query's turn; it ends when this is dropped. The query must not wait for anything else during
/// it.
pub struct QueryTurn {
    turns: QueryTurns,
    permit: Option<Permit>,
    begun: Monotonic,
}

impl QueryTurn {
    /// Whether the slice is used up and other tasks should run.
    #[must_use]
    pub fn is_over(&self) -> bool {
        time::now().since(self.begun) >= SLICE
    }

    /// Ends this turn; [`Self::next`] waits for another one.
    pub fn end(&mut self) {
        if self.permit.take().is_some() {
            self.turns.ended.set(time::now());
        }
    }

    /// Ends this turn and waits for the next.
    pub async fn next(&mut self) {
        self.end();
        *self = self.turns.clone().begin().await;
    }
}

impl Drop for QueryTurn {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests;
