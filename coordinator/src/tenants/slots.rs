//! Limits the queries that a tenant runs at once on a node. Further ones wait in order.
//!
//! A tenant's requests reach any core, so all cores share its slots. The lock is held briefly.

use m3_io::{PendingReply, ReplyTo, oneshot};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Default)]
struct State {
    running: u64,
    running_max: u64,
    waiting: VecDeque<ReplyTo<QuerySlot>>,
}

/// The slots of one tenant. Cloning shares them.
#[derive(Clone, Default)]
pub struct QuerySlots(Arc<Mutex<State>>);

/// Lets a query run until it is dropped.
pub struct QuerySlot(QuerySlots);

/// The numbers of a tenant's queries.
#[derive(Clone, Copy, Debug)]
pub struct QueryCounts {
    pub running: u64,
    pub queued: u64,
}

impl QuerySlots {
    /// The state, without the queries whose clients have left.
    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.waiting.retain(|query| !query.is_abandoned());
        state
    }

    #[must_use]
    pub fn counts(&self) -> QueryCounts {
        let state = self.lock();
        QueryCounts { running: state.running, queued: state.waiting.len() as u64 }
    }

    /// Queues a query; `None` if the queue is full.
    pub(super) fn enter(
        &self,
        running_max: u64,
        queued_max: u64,
    ) -> Option<PendingReply<QuerySlot>> {
        let (reply, slot) = oneshot();
        let mut state = self.lock();
        state.running_max = running_max;
        let is_full = state.running >= running_max && state.waiting.len() as u64 >= queued_max;
        if is_full {
            return None;
        }

        state.waiting.push_back(reply);
        self.start_waiting(state);
        Some(slot)
    }

    /// Applies a new limit to the queries that wait.
    pub(super) fn set_running_max(&self, running_max: u64) {
        let mut state = self.lock();
        state.running_max = running_max;
        self.start_waiting(state);
    }

    fn start_waiting(&self, mut state: MutexGuard<'_, State>) {
        let free = state.running_max.saturating_sub(state.running);
        let count = free.min(state.waiting.len() as u64);
        state.running += count;
        let started = Vec::from_iter(state.waiting.drain(..count as usize));

        // If a client has just left, sending drops its slot, which takes the lock.
        drop(state);
        started.into_iter().for_each(|query| query.send(QuerySlot(self.clone())));
    }
}

impl Drop for QuerySlot {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.running -= 1;
        self.0.start_waiting(state);
    }
}
