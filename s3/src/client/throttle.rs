//! The retry budget of one core for reads that the storage has throttled.
//!
//! Always holds: however many reads wait, they are retried once for each read that succeeds, and
//! otherwise once in [`PROBE_EVERY`].

use m3_io::{Backoff, Notify, Semaphore, race, time};
use std::cell::Cell;
use std::time::Duration;

/// The pauses of one read.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
const PROBE_EVERY: Duration = Duration::from_millis(200);
/// The retries that successful reads can save up.
const TOKENS_MAX: u32 = 8;

#[derive(Debug)]
pub(super) struct RetryBudget {
    tokens: Cell<u32>,
    refilled: Notify,
    /// Held by the read that is retried next.
    next: Semaphore,
    is_throttled: Cell<bool>,
}

impl RetryBudget {
    pub(super) fn new() -> Self {
        Self {
            tokens: Cell::new(0),
            refilled: Notify::new(),
            next: Semaphore::new(1),
            is_throttled: Cell::new(false),
        }
    }

    /// Whether no read has succeeded since the last one was throttled.
    pub(super) const fn is_throttled(&self) -> bool {
        self.is_throttled.get()
    }

    pub(super) fn note_success(&self) {
        self.is_throttled.set(false);
        self.tokens.update(|tokens| TOKENS_MAX.min(tokens + 1));
        self.refilled.notify_waiters();
    }

    /// Waits until a throttled read may be sent again, after so many earlier `retries`.
    pub(super) async fn wait(&self, retries: u32) {
        self.is_throttled.set(true);
        time::sleep(BACKOFF.pause_after(retries)).await;

        let _next = self.next.acquire(1).await;
        if self.tokens.get() == 0 {
            race(self.refilled.notified(), time::sleep(PROBE_EVERY)).await;
        }
        self.tokens.update(|tokens| tokens.saturating_sub(1));
    }
}
