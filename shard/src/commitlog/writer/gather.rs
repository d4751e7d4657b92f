//! Group commit timing: a frame waits for requests that are likely to arrive (decision 0004).

use super::Writer;
use m3_io::time;
use std::time::Duration;

/// Shortest and longest time that a frame waits for requests that are likely to come.
const GATHER_MIN: Duration = Duration::from_micros(250);
const GATHER_MAX: Duration = Duration::from_millis(2);

impl Writer {
    /// Waits for requests that are likely to come, so that they share a sync. After a sync its
    /// requests are acknowledged all at once; without waiting, the first client to send again would
    /// begin a frame, and the others would miss it. The frame expects as many requests as took part
    /// in the last sync or waited when it ended, and it waits not much longer than that sync took.
    /// If writes take no time, as in a buffered log, it still waits for the minimum, because a
    /// frame per request would cost more.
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

    /// Notes how long a frame took, which bounds the wait of the next one.
    pub(super) fn note_frame(&mut self, took: Duration) {
        self.window = took.clamp(GATHER_MIN, GATHER_MAX);
    }
}
