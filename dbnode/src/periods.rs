//! Node-wide limits on merging old blocks into periods: files that hold up to 14 days of
//! consecutive blocks (decision 0087).

use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};

/// The largest size of a period's file on one core. It is limited because a deletion rewrites the
/// whole file.
const PERIOD_BYTES_MAX: u64 = 4 << 30;
/// At most one in this many cores merges at a time, which bounds the disk load and the temporary
/// disk space.
const CORES_PER_MERGE: u16 = 8;
/// The node's files of one period take at most 1/N of `retentionSize`, since that limit deletes a
/// period as a whole.
const SIZE_LIMIT_PART: u64 = 32;

#[derive(Debug)]
pub struct PeriodMerges {
    cores: u16,
    running: AtomicU16,
    bytes_max: AtomicU64,
    /// Whether the cluster allows merging periods. Always set on a standalone node.
    is_allowed: AtomicBool,
}

/// A core's permission to merge a period. Dropping it lets another core merge.
pub(crate) struct MergeTurn<'a>(&'a PeriodMerges);

impl PeriodMerges {
    /// Creates the limits on merging old blocks into larger files. A node that `has_size_limit`
    /// merges nothing before [`Self::set_size_limit`], and one in a cluster nothing before
    /// [`Self::allow`].
    #[must_use]
    pub const fn new(cores: u16, has_size_limit: bool, is_cluster: bool) -> Self {
        Self {
            cores,
            running: AtomicU16::new(0),
            bytes_max: AtomicU64::new(if has_size_limit { 0 } else { PERIOD_BYTES_MAX }),
            is_allowed: AtomicBool::new(!is_cluster),
        }
    }

    pub fn allow(&self, is_allowed: bool) {
        self.is_allowed.store(is_allowed, Ordering::Relaxed);
    }

    /// Limits the size of the files that old blocks are merged into, to suit a `retentionSize` of
    /// `limit_bytes`. `None` stops merging, for when the node has no room for merges within the
    /// limit.
    pub fn set_size_limit(&self, limit_bytes: Option<u64>) {
        let bytes_max = limit_bytes.map_or(0, |limit_bytes| self.bytes_within(limit_bytes));
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// The disk space that running merges of old blocks need under a `retentionSize` of
    /// `limit_bytes`. `block_bytes` is the size of one block on all cores. Zero if even two blocks
    /// exceed the size limit of a merged file, since nothing is merged then.
    #[must_use]
    pub fn room_within(&self, limit_bytes: u64, block_bytes: u64) -> u64 {
        let of_core = self.bytes_within(limit_bytes);
        let is_possible = block_bytes.saturating_mul(2) <= of_core * u64::from(self.cores);
        if is_possible { of_core * u64::from(self.running_max()) } else { 0 }
    }

    fn bytes_within(&self, limit_bytes: u64) -> u64 {
        (limit_bytes / SIZE_LIMIT_PART / u64::from(self.cores)).min(PERIOD_BYTES_MAX)
    }

    /// The most bytes of a file that one core merges old blocks into; zero if nothing may be merged
    /// now.
    pub(crate) fn bytes_max(&self) -> u64 {
        let is_allowed = self.is_allowed.load(Ordering::Relaxed);
        if is_allowed { self.bytes_max.load(Ordering::Relaxed) } else { 0 }
    }

    /// How many cores may merge old blocks at the same time.
    pub(crate) const fn running_max(&self) -> u16 {
        self.cores.div_ceil(CORES_PER_MERGE)
    }

    pub(crate) fn take_turn(&self) -> Option<MergeTurn<'_>> {
        let one_more = |running: u16| (running < self.running_max()).then_some(running + 1);
        let taken = self.running.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more);
        taken.ok().map(|_| MergeTurn(self))
    }
}

impl Drop for MergeTurn<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::Relaxed);
    }
}
