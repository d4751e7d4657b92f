//! When the node begins to use transparent huge pages.
//!
//! They save a busy node a few percent of its CPU time, but a whole page stays resident while any
//! of it is used, which adds half to the memory of a small node. So they are off until the node is
//! large or busy, and then stay on.

use m3_io::{boxed, process, time};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

/// Below this memory limit they stay off, since they would waste too much of it.
const LIMIT_MIN: u64 = 1 << 30;
/// The resident bytes of a large node.
const LARGE_BYTES: u64 = 512 << 20;
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The samples that a busy node stores between two checks: more than scrapes bring a small one.
const BUSY_SAMPLES: u64 = 100_000;

/// Turns huge pages on when they pay off. The default never does.
#[derive(Debug, Default)]
pub struct HugePages {
    is_deferred: AtomicBool,
    /// The samples since the last check.
    samples: AtomicU64,
}

impl HugePages {
    /// Turns them off for a node with this memory limit; 0 is none. They stay off if the process
    /// was started without them.
    pub(super) fn defer(limit: u64) -> Self {
        let were_allowed = process::allow_huge_pages(false);
        let is_deferred = were_allowed && !(1..LIMIT_MIN).contains(&limit);
        Self { is_deferred: is_deferred.into(), samples: AtomicU64::new(0) }
    }

    /// Counts samples that a core is about to store.
    #[inline]
    pub(crate) fn note_samples(&self, count: u64) {
        if self.is_deferred.load(Relaxed)
            && self.samples.fetch_add(count, Relaxed) + count >= BUSY_SAMPLES
        {
            self.allow();
        }
    }

    /// Checks the node's size until huge pages are on.
    #[boxed]
    pub async fn watch(&self) {
        while self.is_deferred.load(Relaxed) {
            self.samples.store(0, Relaxed);
            if process::resident_bytes() >= LARGE_BYTES {
                self.allow();
            }
            time::tick(CHECK_EVERY).await;
        }
    }

    fn allow(&self) {
        if self.is_deferred.swap(false, Relaxed) {
            process::allow_huge_pages(true);
        }
    }
}
