//! The memory check of all reads: queries, searches, remote reads, exports and cardinality.
//!
//! A read that has begun checks the memory limit again between its time slices. The reads of
//! clients are also listed ([`crate::queries`]) and limited in number ([`crate::admission`]).

use crate::CoordinatorError;
use m3_dbnode::DbNode;
use m3_dbnode::memory::Memory;
use m3_io::budget::WAIT_MAX;
use m3_io::time::{self, Monotonic};
use std::time::Duration;

/// Shows that a read is admitted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadPermit {
    deadline: Monotonic,
}

impl ReadPermit {
    /// Admits a read that may take `timeout`. At the memory limit it first waits for a flush, if
    /// that is about to free some.
    pub(crate) async fn acquire(
        node: &DbNode,
        memory: &Memory,
        timeout: Duration,
    ) -> Result<Self, CoordinatorError> {
        node.flusher.wait_for_memory(time::now().plus(timeout.min(WAIT_MAX))).await;
        memory.admit_query()?;
        Ok(Self { deadline: time::now().plus(timeout) })
    }

    pub(crate) const fn deadline(self) -> Monotonic {
        self.deadline
    }
}
