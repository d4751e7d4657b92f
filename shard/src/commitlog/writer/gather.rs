//! Group commit timing: a frame waits for requests that are likely to arrive (decision 0004).

use super::Writer;
use m3_io::time;
use std::time::Duration;

/// Shortest and longest time that a frame waits for requests that are likely to come.
const GATHER_MIN: Duration = Duration::from_micros(250);
const GATHER_MAX: Duration = Duration::from_millis(2);

impl Writer {
    /// Delays the next write to the commit log, so that more requests share its fsync. The requests
    /// of one fsync are acknowledged together, so their clients send again at about the same time.
    /// Without a delay, the first of them would start a write that the others just miss.
    ///
    /// It waits for as many requests as took part in the last fsync or were waiting when it ended,
    /// but not much longer than that fsync took. If writes take no time, as without fsync, it still
    /// allows a minimum delay, because one write for each request would cost more.
    pub(super) async fn gather(&self) {
        let expected_until = time::now().plus(self.window);
        loop {
            let work = self.log.0.work.notified();

            {
                let state = self.log.0.state.borrow();
                let is_due =
                    self.log.is_full(&state) || state.generations.is_cut() || state.closing;
                let expects_more =
                    state.waiting < self.expected && self.log.0.options.gathers_requests();
                if state.pending.is_empty() || is_due || !expects_more {
                    return;
                }
            }

            let left = expected_until.since(time::now());
            if left.is_zero() || time::timeout(left, work).await.is_err() {
                return;
            }
        }
    }

    /// Records how long a write to the commit log took. The next write waits at most about that
    /// long for more requests to join it.
    pub(super) fn note_frame(&mut self, took: Duration) {
        self.window = took.clamp(GATHER_MIN, GATHER_MAX);
    }
}
