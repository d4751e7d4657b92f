//! Limits the throughput of a backup, in bytes per second over all its threads.

use m3_io::{helper, time};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Bytes that pass at once; the pauses between them are what leaves the disk to others.
pub(crate) const PIECE_BYTES: usize = 1 << 20;

/// A rate limiter for bytes.
#[derive(Debug, Default)]
pub struct Throttle {
    /// 0 is no limit.
    bytes_per_second: u64,
    /// When the next bytes may pass, in nanoseconds of [`time::now`].
    next: AtomicU64,
}

impl Throttle {
    /// A limit of 0 means unlimited.
    #[must_use]
    pub const fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, next: AtomicU64::new(0) }
    }

    /// Waits until `bytes` may pass.
    pub(crate) fn pass(&self, bytes: usize) {
        if self.bytes_per_second == 0 {
            return;
        }

        let ns = bytes as u128 * 1_000_000_000 / u128::from(self.bytes_per_second);
        let ns = u64::try_from(ns).unwrap_or(u64::MAX);
        let now = time::now().0;
        let after = |next: u64| next.max(now).saturating_add(ns);
        let begins = self.next.update(Ordering::Relaxed, Ordering::Relaxed, after);
        if let Some(wait) = begins.checked_sub(now).filter(|wait| *wait > 0) {
            helper::sleep(Duration::from_nanos(wait));
        }
    }
}
