//! Accounts for the memory of query results, per query, per tenant and for all together.
//!
//! A query's results grow on every core as series are read, and then on the core that combines
//! them. The figures are estimates from sample and series counts; `memory.rs` separately limits
//! what the process really uses.
//!
//! Invariant: everything a query holds is released when it ends.

use crate::error::FetchError;
use crate::memory::{Memory, NoMemory};
use crate::tenant::QueryOwner;
use m3_cluster::tenants::Limit;
use m3_io::budget::Share;
use m3_query::QueryError;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A reservation grows by up to this many bytes more than needed, so that the counters that all
/// cores share are updated seldom.
const PIECE_BYTES: u64 = 64 << 10;
/// The surplus is also at most 1/N of the reservation. So a result that is spread over many cores
/// is not overcounted more than a result on one core.
const AHEAD_PART: u64 = 128;
/// When queries use much memory, a query must leave 1/N of its own size free, plus the size of all
/// other queries.
const OWN_PART: u64 = 4;
/// However large the other queries are, a query need not leave more than this many times its own
/// size free. So small queries still succeed.
const FREE_FACTOR_MAX: u64 = 16;

/// The memory of the results of all queries.
#[derive(Debug)]
pub struct QueriesMemory {
    memory: Arc<Memory>,
    bytes: AtomicU64,
    /// The limit for all queries; 0 is no limit.
    most: u64,
    /// The limit for one query; 0 is no limit.
    most_of_one: u64,
}

impl QueriesMemory {
    /// Limits all results to `most` bytes and each query's to `most_of_one`; 0 is no limit.
    #[must_use]
    pub fn new(memory: Arc<Memory>, most: u64, most_of_one: u64) -> Arc<Self> {
        Arc::new(Self { memory, bytes: AtomicU64::new(0), most, most_of_one })
    }

    /// The memory of all results.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Rejects a large query before the node is full, which would fail writes and small queries
    /// too. `of_one` is the memory of this query, and `of_all` that of all queries.
    ///
    /// Once all queries together exceed their share of memory, a query must leave a quarter of its
    /// own size free, plus the size of the others: 100 + 300 MiB for a query of 400 MiB beside
    /// others of 300 MiB. Each query that fails lowers the requirement for the rest, so some of
    /// them finish.
    fn check_room(&self, of_one: u64, of_all: u64) -> Result<(), NoMemory> {
        let free_min = of_one / OWN_PART + of_all.saturating_sub(of_one);
        let free_min = free_min.min(of_one.saturating_mul(FREE_FACTOR_MAX));
        if of_all <= self.memory.share(Share::QueryResults) || self.memory.has_room(free_min) {
            return Ok(());
        }
        Err(self.memory.reject_large_query(of_one))
    }

    /// Starts tracking the memory of a new query that has no tenant.
    #[must_use]
    pub fn begin(self: &Arc<Self>) -> Arc<QueryMemory> {
        self.begin_for(None)
    }

    /// Starts tracking the memory of a new query. `owner` is the query's tenant, if it has one.
    #[must_use]
    pub fn begin_for(self: &Arc<Self>, owner: Option<QueryOwner>) -> Arc<QueryMemory> {
        Arc::new(QueryMemory {
            owner,
            all: Arc::clone(self),
            bytes: Default::default(),
            left: AtomicU64::default(),
            bucket_requests: AtomicU64::default(),
        })
    }
}

/// The memory of one query's results on all cores.
#[derive(Debug)]
pub struct QueryMemory {
    all: Arc<QueriesMemory>,
    owner: Option<QueryOwner>,
    bytes: AtomicU64,
    /// The bytes that reservations have handed over to the query ([`Reservation::leave`]).
    left: AtomicU64,
    bucket_requests: AtomicU64,
}

impl QueryMemory {
    /// The tenant of the query.
    #[must_use]
    pub const fn owner(&self) -> Option<&QueryOwner> {
        self.owner.as_ref()
    }

    /// Counts `more` requests that the query has sent to object storage, and returns the query's
    /// total on all cores.
    pub fn add_bucket_requests(&self, more: u64) -> u64 {
        self.bucket_requests.fetch_add(more, Relaxed) + more
    }

    /// A new, empty memory reservation for one part of this query's results.
    #[must_use]
    pub fn hold(self: &Arc<Self>) -> Reservation {
        Reservation { query: Arc::clone(self), bytes: 0 }
    }

    /// The memory that [`Reservation::leave`] has transferred to the query as a whole, and that is
    /// not freed yet.
    #[must_use]
    pub fn left_bytes(&self) -> u64 {
        self.left.load(Relaxed)
    }

    /// Releases `bytes` of the memory that [`Reservation::leave`] has transferred to the query,
    /// after the results in it were dropped.
    pub fn free_left(&self, bytes: u64) {
        self.left.fetch_sub(bytes, Relaxed);
        self.release(bytes);
    }

    fn release(&self, bytes: u64) {
        self.bytes.fetch_sub(bytes, Relaxed);
        self.all.bytes.fetch_sub(bytes, Relaxed);
        if let Some(owner) = &self.owner {
            owner.account.memory_bytes.fetch_sub(bytes, Relaxed);
        }
    }

    /// Adds `more` bytes to the memory of the tenant's queries, and fails if that exceeds an
    /// enforced limit. The bytes are added even then, since dropping the reservation subtracts
    /// them.
    fn charge_owner(&self, more: u64) -> Result<(), FetchError> {
        let Some(QueryOwner { account, memory_bytes_max, is_enforced, .. }) = &self.owner else {
            return Ok(());
        };
        let before = account.memory_bytes.fetch_add(more, Relaxed);
        let bytes = before.saturating_add(more);
        let Some(most) = memory_bytes_max.filter(|most| bytes > *most) else { return Ok(()) };

        account.note_exceeded(Limit::QueryMemory, u64::from(before <= most));
        if !is_enforced {
            return Ok(());
        }
        let present = format!(
            "its queries on one node take {bytes} bytes; query fewer series or a shorter range"
        );
        let text = Limit::QueryMemory.error(&account.name, most, present);
        Err(FetchError::Query(QueryError::Execution(text)))
    }
}

impl Drop for QueryMemory {
    fn drop(&mut self) {
        self.free_left(self.left_bytes());
        debug_assert_eq!(self.bytes.load(Relaxed), 0, "a query releases all its memory");
    }
}

/// The memory of one part of a query's results, released on drop.
#[derive(Debug)]
pub struct Reservation {
    query: Arc<QueryMemory>,
    bytes: u64,
}

impl Reservation {
    /// Hands the reservation over to the query, which holds it until it ends or frees it. Returns
    /// its size.
    #[must_use]
    pub fn leave(mut self) -> u64 {
        let bytes = std::mem::take(&mut self.bytes);
        self.query.left.fetch_add(bytes, Relaxed);
        bytes
    }

    /// Grows the reservation to `bytes`. Fails if the query, or all queries together, exceed their
    /// limit.
    #[inline]
    pub fn grow_to(&mut self, bytes: u64) -> Result<(), FetchError> {
        if bytes <= self.bytes { Ok(()) } else { self.grow(bytes - self.bytes) }
    }

    /// Shrinks the reservation toward `bytes`, in whole steps of 64 KiB.
    pub fn shrink_to(&mut self, bytes: u64) {
        let excess = self.bytes.saturating_sub(bytes) / PIECE_BYTES * PIECE_BYTES;
        if excess > 0 {
            self.bytes -= excess;
            self.query.release(excess);
        }
    }

    fn grow(&mut self, more: u64) -> Result<(), FetchError> {
        let more = more.max(PIECE_BYTES.min(self.bytes / AHEAD_PART));
        let QueryMemory { all, bytes, .. } = &*self.query;
        let of_one = bytes.fetch_add(more, Relaxed).saturating_add(more);
        let of_all = all.bytes.fetch_add(more, Relaxed).saturating_add(more);
        self.bytes = self.bytes.saturating_add(more);
        self.query.charge_owner(more)?;

        if all.most_of_one > 0 && of_one > all.most_of_one {
            return Err(FetchError::Query(QueryError::Execution(format!(
                "the query's results take more than {} bytes, the limit of one query: query \
                 fewer series, a shorter range or a longer step, or raise \
                 coordinator.limits.perQuery.maxMemoryBytes",
                all.most_of_one
            ))));
        }

        if all.most > 0 && of_all > all.most {
            let text = format!(
                "the results of all queries take more than {} bytes, the limit of the node: try \
                 again when others have finished, query less data, or raise memory.queriesLimit",
                all.most
            );
            return Err(FetchError::Memory(NoMemory { text }));
        }

        all.check_room(of_one, of_all).map_err(FetchError::Memory)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.query.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_query_count_together_and_are_given_back() {
        let all = QueriesMemory::new(Arc::new(Memory::new(0)), 0, 4 * PIECE_BYTES);
        let query = all.begin();
        let mut one = query.hold();
        let mut other = query.hold();
        assert_eq!((one.grow_to(1), one.grow_to(PIECE_BYTES)), (Ok(()), Ok(())));
        assert_eq!(all.bytes(), PIECE_BYTES);
        assert_eq!(other.grow_to(3 * PIECE_BYTES), Ok(()));
        assert!(matches!(one.grow_to(PIECE_BYTES + 1), Err(FetchError::Query(_))));
        assert_eq!(all.begin().hold().grow_to(1), Ok(()), "another query has its own limit");

        drop(one);
        assert_eq!(other.leave(), 3 * PIECE_BYTES);
        assert_eq!((query.left_bytes(), all.bytes()), (3 * PIECE_BYTES, 3 * PIECE_BYTES));
        query.free_left(3 * PIECE_BYTES);
        assert_eq!((query.left_bytes(), all.bytes()), (0, 0));
    }

    #[test]
    fn all_queries_share_the_nodes_limit() {
        let all = QueriesMemory::new(Arc::new(Memory::new(0)), 2 * PIECE_BYTES, 0);
        let mut one = all.begin().hold();
        let mut other = all.begin().hold();
        assert_eq!((one.grow_to(PIECE_BYTES), other.grow_to(1)), (Ok(()), Ok(())));
        assert!(matches!(other.grow_to(PIECE_BYTES + 1), Err(FetchError::Memory(_))));
        drop(other);
        assert_eq!(one.grow_to(2 * PIECE_BYTES), Ok(()));
    }
}
