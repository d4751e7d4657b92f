//! The values of one scrape, from which all metric families are rendered.

use super::{CoreStats, NamespaceStats};
use m3_coordinator::tenants::registry::TenantState;
use m3_dbnode::catalog::Catalog;
use m3_dbnode::recent::ReadTotal;
use m3_io::driver::DriverReport;
use m3_io::file::DiskSpace;
use m3_io::time::Monotonic;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The values of one scrape.
pub(super) struct Scrape<'a> {
    pub(super) cores: &'a [CoreStats],
    pub(super) catalog: &'a Catalog,
    pub(super) space: Option<DiskSpace>,
    pub(super) node: NodeStats,
}

/// The values that belong to no single core.
#[derive(Default)]
pub struct NodeStats {
    pub(super) uptime_s: f64,
    /// The I/O driver, and the reason if it is not io_uring.
    pub(super) driver: [String; 2],
    pub(super) log_lines_dropped: u64,
    pub(super) memory_limit: u64,
    /// The number of writes, and of queries, that the memory limit has rejected.
    pub(super) memory_rejected: (u64, u64),
    pub(super) reservations_rejected: u64,
    pub(super) queries_bytes: u64,
    /// The memory that is kept free for flushes.
    pub(super) flush_reserve_bytes: u64,
    pub(super) rejected_series_bytes: u64,
    /// The bytes in unfinished requests and unread responses of the client that has the most.
    pub(super) transfer_bytes: u64,
    pub(super) cache_bytes_max: u64,
    pub(super) reads: Vec<ReadTotal>,
    pub(super) cache_bytes: f64,
    pub(super) cache_hits: u64,
    pub(super) cache_misses: u64,
    pub(super) tenants: Vec<Arc<TenantState>>,
    /// The samples that `tenants.max` has rejected.
    pub(super) beyond_tenants_max: u64,
}

impl NodeStats {
    #[must_use]
    pub fn gather(
        started: Monotonic,
        driver: &DriverReport,
        storage: &m3_dbnode::Shared,
        queries: &m3_coordinator::shared::Shared,
        transfer_bytes: u64,
    ) -> Self {
        let cache = queries.results.stats();
        Self {
            uptime_s: m3_io::time::now().since(started).as_secs_f64(),
            driver: [driver.driver.to_string(), driver.reason.clone().unwrap_or_default()],
            log_lines_dropped: m3_io::log::status().dropped,
            memory_limit: storage.memory.limit(),
            memory_rejected: storage.memory.rejected(),
            reservations_rejected: storage.memory.budget().rejected(),
            queries_bytes: storage.queries_memory.bytes(),
            flush_reserve_bytes: storage.memory.flush_bytes(),
            rejected_series_bytes: queries.routes.rejected_bytes(),
            transfer_bytes,
            cache_bytes_max: queries.results.bytes_max(),
            reads: storage.recent.totals().collect(),
            cache_bytes: cache.bytes as f64,
            cache_hits: cache.found,
            cache_misses: cache.missed,
            tenants: queries.tenants.all(),
            beyond_tenants_max: queries.tenants.beyond_max.load(Ordering::Relaxed),
        }
    }
}

impl Scrape<'_> {
    pub(super) fn sum(&self, of: impl Fn(&CoreStats) -> u64) -> u64 {
        self.cores.iter().map(of).sum()
    }

    pub(super) fn namespaces(&self) -> impl Iterator<Item = &NamespaceStats> {
        self.cores.iter().flat_map(|core| &core.namespaces)
    }
}
