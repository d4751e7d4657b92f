//! The size of the file system of which `retentionSize` is a percentage.
//!
//! ZFS reports as the size what a dataset refers to plus what its pool has free. While snapshots
//! keep the deleted files, each deletion shrinks that size, and would cause the next one. So the
//! part of a shrinkage that the node's own deletions explain does not lower the limit.

use serde::{Deserialize, Serialize};

/// If the file system shrinks by more than 1/N, that is treated like a newly configured limit.
const SHRUNK_PART: u64 = 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FileSystemSize {
    /// The size that was last used for the limit.
    bytes: u64,
    /// The bytes that the node has deleted, and that file system snapshots may still hold.
    deleted_bytes: u64,
}

impl FileSystemSize {
    /// The size of which a `retentionSize` percentage is taken, if the file system reports
    /// `total_bytes`.
    ///
    /// A shrinkage is ignored as far as the node's deletions explain it. For example, if the size
    /// was 100 GB and 10 GB were deleted, a report of 90 GB gives 100 GB, and 80 GB gives 90 GB.
    #[must_use]
    pub fn bytes(self, total_bytes: u64) -> u64 {
        total_bytes.saturating_add(self.deleted_bytes).min(self.bytes).max(total_bytes)
    }

    /// By how many bytes deletions have shrunk the file system's reported size instead of freeing
    /// space, as happens on ZFS while snapshots keep the deleted files.
    #[must_use]
    pub fn unfreed_bytes(self, total_bytes: u64) -> u64 {
        self.bytes(total_bytes) - total_bytes
    }

    /// Whether the file system has become much smaller than the node's own deletions explain.
    #[must_use]
    pub fn has_shrunk(self, total_bytes: u64) -> bool {
        self.bytes(total_bytes) < self.bytes - self.bytes / SHRUNK_PART
    }

    /// The new state after accepting the reported size `total_bytes`, just before `deleted_bytes`
    /// more are deleted. Of earlier deletions, only the part that has shrunk the file system is
    /// remembered.
    #[must_use]
    pub fn accept(self, total_bytes: u64, deleted_bytes: u64) -> Self {
        let deleted_bytes = self.unfreed_bytes(total_bytes) + deleted_bytes;
        Self { bytes: self.bytes(total_bytes), deleted_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shrinkage_that_deletions_do_not_explain_lowers_the_limit() {
        let size = FileSystemSize::default().accept(1000, 100).accept(900, 50);
        let sizes = [1200, 1000, 850, 800].map(|total| size.bytes(total));
        assert_eq!(sizes, [1200, 1000, 1000, 950]);
        assert_eq!([850, 1000].map(|total| size.unfreed_bytes(total)), [150, 0]);
        assert_eq!([800, 700].map(|total| size.has_shrunk(total)), [false, true]);

        // The snapshots are gone, and later the file system is made smaller.
        assert_eq!(size.accept(1000, 0).bytes(850), 850);
    }
}
