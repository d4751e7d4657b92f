//! Divides a part of the memory limit among tenants (decision 0065).
//!
//! A [`Pool`] has an [`Account`] for each tenant. Code that is about to allocate for a tenant grows
//! a [`Charge`] first, and drops the charge when it frees the memory. Sizes are estimates, which
//! the tests compare with the allocator's counts.
//!
//! Always holds: a tenant gets at most half of what the other tenants leave free. The last eighth
//! of a pool is reserved for tenants that need little.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A pool's size divided by this number is reserved for small tenants: those that need at most the
/// pool's size divided by [`SMALL_PART`].
const RESERVED_PART: usize = 8;
const SMALL_PART: usize = 512;
/// The node's free memory is checked whenever an account has grown by this much.
const ROOM_CHECKED_EVERY_BYTES: usize = 1 << 20;

/// The memory of the first node of a `BTreeMap` of strings.
pub(crate) const MAP_BYTES: usize = 640;
/// The memory of one entry in a `BTreeMap` whose nodes are half full, including the allocator's
/// rounding.
pub(crate) const ENTRY_BYTES: usize = 128;

pub(crate) fn map_bytes(map: &BTreeMap<String, String>) -> usize {
    let entries = map.iter().map(|(name, value)| ENTRY_BYTES + name.len() + value.len());
    if map.is_empty() { 0 } else { MAP_BYTES + entries.sum::<usize>() }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoMemory {
    #[error(
        "{what} need more than the {} KiB of memory that they may take: use fewer or smaller ones, \
         or raise memory.limit",
        .bytes_max >> 10
    )]
    Share { what: &'static str, bytes_max: usize },
    #[error("memory limit reached: the node has no room for more {what}; raise memory.limit")]
    Node { what: &'static str },
}

/// Whose rules use the memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The rules from rule files, and those of users who are not restricted to a tenant. This is
    /// often the only owner, so it gets twice a tenant's share.
    Operator,
    Tenant,
}

impl Owner {
    /// How many bytes of a memory pool this owner, a tenant or the node's administrator
    /// (`Operator`), may hold while all other owners hold `others_bytes`. For a pool of 800 MB of
    /// which others hold 300 MB, and with 100 MB reserved for small tenants, that is 400 MB for the
    /// administrator and 200 MB for a tenant.
    #[must_use]
    pub fn share(self, pool_bytes: usize, others_bytes: usize) -> usize {
        let left = pool_bytes.saturating_sub(others_bytes);
        let unreserved = left.saturating_sub(pool_bytes / RESERVED_PART);
        let large = if self == Self::Operator { unreserved } else { unreserved / 2 };
        large.max((pool_bytes / SMALL_PART).min(left / 2))
    }
}

/// Memory for one purpose, shared by all cores.
pub struct Pool {
    /// A plural noun for what the pool holds, for error messages.
    what: &'static str,
    bytes_max: usize,
    bytes: AtomicUsize,
    has_room: Box<dyn Fn(usize) -> bool + Send + Sync>,
}

impl Pool {
    /// A memory pool of `bytes_max` that tenants share. `has_room` tells whether the node has the
    /// given number of bytes free. The pool's memory is not set aside in advance, so stored samples
    /// may have taken it.
    pub fn new(
        what: &'static str,
        bytes_max: usize,
        has_room: impl Fn(usize) -> bool + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self { what, bytes_max, bytes: AtomicUsize::new(0), has_room: Box::new(has_room) })
    }

    /// The bytes of the pool that all tenants together use.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    #[must_use]
    pub fn open_account(self: &Arc<Self>, owner: Owner) -> Arc<Account> {
        Arc::new(Account { pool: Arc::clone(self), owner, bytes: AtomicUsize::new(0) })
    }
}

/// What one tenant holds of a pool.
pub struct Account {
    pool: Arc<Pool>,
    owner: Owner,
    bytes: AtomicUsize,
}

impl Account {
    /// A memory account without a limit, for command-line tools.
    #[must_use]
    pub fn unlimited() -> Arc<Self> {
        Pool::new("rules", usize::MAX, |_| true).open_account(Owner::Operator)
    }

    /// An empty reservation of memory in this account. It can grow, and is released when dropped.
    pub fn charge(self: &Arc<Self>) -> Charge {
        Charge { account: Arc::clone(self), bytes: 0 }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub(crate) fn bytes_max(&self) -> usize {
        let others_bytes = self.pool.bytes.load(Relaxed).saturating_sub(self.bytes());
        self.owner.share(self.pool.bytes_max, others_bytes)
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of {}", self.bytes(), self.pool.what)
    }
}

/// Bytes that count against an account until this is dropped.
#[must_use = "a charge that is dropped at once counts nothing"]
#[derive(Debug)]
pub struct Charge {
    account: Arc<Account>,
    bytes: usize,
}

impl Charge {
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reserves `more` bytes if they fit into the tenant's memory limit and the node's free memory.
    ///
    /// Reserving zero bytes always succeeds. So even for a tenant above its limit, a rule can have
    /// an empty query result, which resolves the rule's alerts.
    pub fn grow(&mut self, more: usize) -> Result<(), NoMemory> {
        if more == 0 {
            return Ok(());
        }

        // The bytes are added before the limit is checked. If two threads reserve memory at the
        // same moment, at least one of them then sees the other's bytes.
        self.set(self.bytes + more);
        let Pool { what, has_room, .. } = &*self.account.pool;
        let bytes = self.account.bytes();
        let bytes_max = self.account.bytes_max();

        let error = if bytes > bytes_max {
            NoMemory::Share { what, bytes_max }
        } else if bytes % ROOM_CHECKED_EVERY_BYTES < more && !has_room(more) {
            NoMemory::Node { what }
        } else {
            return Ok(());
        };
        self.set(self.bytes - more);
        Err(error)
    }

    /// Sets the reserved memory to `bytes` without checking the tenant's limit. It is for memory
    /// that is already allocated.
    pub(crate) fn set(&mut self, bytes: usize) {
        // If the reservation shrinks, `change` wraps around, and adding it lowers the counters.
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        if change != 0 {
            self.account.bytes.fetch_add(change, Relaxed);
            self.account.pool.bytes.fetch_add(change, Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
