//! Group commit timing: a frame waits for requests that are likely to arrive (decision 0004), and
//! on a machine with many cores for its share of the disk (decision 0036).

use super::{Ack, Writer};
use m3_io::time::{self, Monotonic};
use std::time::Duration;

/// Shortest and longest time that a frame waits for requests that are likely to come.
const GATHER_MIN: Duration = Duration::from_micros(250);
const GATHER_MAX: Duration = Duration::from_millis(2);
/// Most small frames that all cores of a node sync in a second.
const SMALL_FRAMES_PER_SECOND_MAX: u32 = 20_000;
/// A frame of this size is worth a sync at any time.
const LARGE_FRAME_BYTES: usize = 32 << 10;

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
            let mut until = Monotonic(0);

            {
                let state = self.log.0.state.borrow();
                let is_due =
                    self.log.is_full(&state) || state.generations.is_cut() || state.closing;
                if state.pending.is_empty() || is_due {
                    return;
                }

                if state.pending.len() < LARGE_FRAME_BYTES {
                    until = self.paced_until;
                }
                if state.waiting < self.expected && self.log.0.options.gathers_requests() {
                    until = until.max(expected_until);
                }
            }

            let left = until.since(time::now());
            if left.is_zero() || time::timeout(left, work).await.is_err() {
                return;
            }
        }
    }

    /// Notes when a frame was begun, and how long it took.
    pub(super) fn note_frame(&mut self, begun: Monotonic, took: Duration) {
        self.window = took.clamp(GATHER_MIN, GATHER_MAX);
        let options = &self.log.0.options;
        let cores = u32::from(options.shards.core_count);
        let pace = Duration::from_secs(1) / SMALL_FRAMES_PER_SECOND_MAX * cores;
        // A few cores do not reach the limit, and a timer would cost them more than it waits.
        if options.ack == Ack::Durable && pace > GATHER_MIN {
            self.paced_until = begun.plus(pace);
        }
    }
}
