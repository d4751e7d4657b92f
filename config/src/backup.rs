//! The settings of backups.

use std::time::Duration;

const EVERY: Duration = Duration::from_secs(24 * 3600);
const KEEP: usize = 7;
/// A rate that a disk sustains without slowing down the commit log.
const BYTES_PER_SECOND: u64 = 64 << 20;

/// Destination, schedule and retention of backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupConfig {
    /// Destination of scheduled backups; empty disables them.
    pub to: String,
    pub every: Duration,
    /// Pruning keeps this many of the newest backups.
    pub keep: usize,
    /// Pruning also keeps all backups younger than this.
    pub keep_for: Duration,
    /// Read rate limit while the node is running.
    pub bytes_per_second: u64,
    /// Whether backups copy the objects of the bucket instead of claiming them.
    pub with_objects: bool,
}

impl Default for BackupConfig {
    fn default() -> Self {
        Self {
            to: String::new(),
            every: EVERY,
            keep: KEEP,
            keep_for: Duration::ZERO,
            bytes_per_second: BYTES_PER_SECOND,
            with_objects: false,
        }
    }
}
