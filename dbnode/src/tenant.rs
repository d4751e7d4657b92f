//! What storage knows of tenants: whose read it serves.

use m3_cluster::tenants::Limit;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The counters of a tenant on this node, which all cores share.
#[derive(Debug, Default)]
pub struct TenantAccount {
    pub name: String,
    /// Identifies the tenant within the process; zero only for [`QueryOwner::internal`].
    pub number: u32,
    /// The memory of the results of its queries.
    pub memory_bytes: AtomicU64,
    /// How long its queries have had a core.
    pub busy_ns: AtomicU64,
    exceeded: [AtomicU64; Limit::ALL.len()],
}

impl TenantAccount {
    #[must_use]
    pub fn new(name: &str, number: u32) -> Self {
        Self { name: name.to_owned(), number, ..Self::default() }
    }

    /// Counts samples, metadata entries or requests beyond a limit.
    pub fn note_exceeded(&self, limit: Limit, count: u64) {
        self.exceeded[limit as usize].fetch_add(count, Ordering::Relaxed);
    }

    #[must_use]
    pub fn exceeded(&self, limit: Limit) -> u64 {
        self.exceeded[limit as usize].load(Ordering::Relaxed)
    }
}

/// The tenant that a read is charged to.
#[derive(Clone, Debug)]
pub struct QueryOwner {
    pub account: Arc<TenantAccount>,
    /// Its share of a core, relative to other tenants; positive.
    pub weight: f64,
    pub memory_bytes_max: Option<u64>,
    pub is_enforced: bool,
    /// Rules have a queue of their own, so that a tenant's dashboards do not delay its alerts.
    pub is_for_rule: bool,
    /// Whether the read sees no series of other tenants.
    pub is_exclusive: bool,
}

impl QueryOwner {
    /// The owner of what the node reads for no tenant and no client: rules, windows and repair.
    /// They keep their share of each core however many queries there are.
    #[must_use]
    pub fn internal() -> Self {
        Self {
            account: Arc::default(),
            weight: 1.0,
            memory_bytes_max: None,
            is_enforced: false,
            is_for_rule: true,
            is_exclusive: false,
        }
    }

    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.account.number == 0
    }
}
