//! Leases: keys that expire when their holder dies.

use std::fmt;

use m3_io::{Gate, Pass, boxed};

/// The number of a lease, written as etcd writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LeaseId(pub u64);

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// A lease that this node holds. The store renews it; dropping it revokes it.
///
/// Invariant: [`Lease::lost`] closes before the store can expire the lease. Anything that relies on
/// a key set under it must stop then.
#[derive(Debug)]
#[must_use = "dropping a lease ends it"]
pub struct Lease {
    id: LeaseId,
    lost: Gate,
}

impl Lease {
    /// A lease, and the pass of the task that renews it and tells the store when it ends.
    pub(super) fn begin(id: LeaseId) -> (Self, Pass) {
        let lost = Gate::new();
        let pass = lost.enter().expect("a new gate is open");
        (Self { id, lost }, pass)
    }

    #[must_use]
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// Closes when the lease is lost or revoked.
    #[must_use]
    pub fn lost(&self) -> &Gate {
        &self.lost
    }

    /// Revokes the lease and waits for the store to confirm, if it is reachable. In a clean
    /// shutdown this spares others the wait for the TTL.
    #[boxed]
    pub async fn end(self) {
        self.lost.close();
        self.lost.drained().await;
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.lost.close();
    }
}
