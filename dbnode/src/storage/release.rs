//! Returns a core's unused memory to the OS: periodically, and at once while memory is scarce.
//!
//! The allocator releases what a thread has freed only while that thread is in use. So an idle node
//! would stay at its limit after a large query or a compaction, and reject all requests.

use super::DbNode;
use crate::memory::release_all;
use m3_io::{boxed, run_blocking, spawn, time};
use std::time::Duration;

/// How often a core checks whether memory is scarce.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// While memory is scarce, a core closes its block files at most this often, since queries have to
/// open them again.
const CLOSE_EVERY: Duration = Duration::from_secs(1);
/// How often a core returns its free memory while there is enough.
const RELEASE_EVERY: Duration = Duration::from_secs(10);

/// Returns the free memory of this thread, and of one thread of the core's blocking pool, to the
/// OS.
///
/// Pool threads allocate large request bodies that the core frees, and only the allocating thread
/// can return that memory. Idle pool threads take jobs in turn, so repeated calls reach them all.
fn release_with_pool() {
    release_all();
    spawn(run_blocking(release_all));
}

impl DbNode {
    /// Periodically returns the free memory of the core's threads to the OS. While memory is
    /// scarce, does so more often, and also closes block files. Never returns.
    #[boxed]
    pub async fn release_free_memory(&self) {
        let memory = &self.state.shared.memory;
        let mut closed_at = time::now();
        let mut released_at = time::now();
        let mut used_then = memory.budget().used();

        loop {
            self.flusher.next_check(CHECK_EVERY).await;
            if time::now().since(released_at) >= RELEASE_EVERY {
                released_at = time::now();
                let used = memory.budget().used();
                if std::mem::replace(&mut used_then, used) != used {
                    release_with_pool();
                }
            }
            // The memory that a running flush still needs shrinks over time. Publish it here too,
            // since this core may get no write that would do so.
            self.flusher.publish_flush_bytes();
            if !memory.is_scarce() {
                continue;
            }

            if time::now().since(closed_at) >= CLOSE_EVERY {
                closed_at = time::now();
                self.retention.free_caches();
                release_with_pool();
                // Do not await the release on the compaction thread. That thread has idle priority,
                // and may not run for a long time.
                let helper = &self.compactor.helper;
                if helper.backlog() == 0 {
                    let released = helper.run(release_all);
                    spawn(async move { released.await.unwrap_or_default() });
                }
            }
            memory.collect();
        }
    }
}
