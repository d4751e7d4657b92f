//! Divides a part of the memory limit among tenants (decision 0065).
//!
//! A [`Pool`] has an [`Account`] for each tenant. Code that is about to allocate for a tenant grows
//! a [`Charge`] first, and drops it with the memory. Sizes are estimates, which the tests compare
//! with the allocator's counts.
//!
//! Always holds: a tenant gets at most half of what the others leave, and only tenants that need
//! little get the last part of a pool.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// 1/N of a pool is kept for tenants that need at most 1/[`SMALL_PART`] of it.
const RESERVED_PART: usize = 8;
const SMALL_PART: usize = 512;
/// The node's free memory is checked whenever an account has grown by this much.
const ROOM_CHECKED_EVERY_BYTES: usize = 1 << 20;

/// The first node of a map of texts.
pub(crate) const MAP_BYTES: usize = 640;
/// An entry in a map whose nodes are half full, with the rounding of its allocations.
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
    /// Rule files and users without labels. Often the only owner, so it gets a double share.
    Operator,
    Tenant,
}

impl Owner {
    /// How much of a pool this owner may hold while the others hold `others_bytes`.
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
    /// What it holds, in the plural, for errors.
    what: &'static str,
    bytes_max: usize,
    bytes: AtomicUsize,
    has_room: Box<dyn Fn(usize) -> bool + Send + Sync>,
}

impl Pool {
    /// `has_room` tells whether the node has so many bytes free, since samples may have taken them.
    pub fn new(
        what: &'static str,
        bytes_max: usize,
        has_room: impl Fn(usize) -> bool + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self { what, bytes_max, bytes: AtomicUsize::new(0), has_room: Box::new(has_room) })
    }

    /// What all accounts hold.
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
    /// An account for commands, which have no memory limit.
    #[must_use]
    pub fn unlimited() -> Arc<Self> {
        Pool::new("rules", usize::MAX, |_| true).open_account(Owner::Operator)
    }

    /// A charge of no bytes yet.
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

    /// Adds `more` bytes if they fit. Zero bytes always do, so that a tenant above its share can
    /// still have an empty result, which resolves its alerts.
    pub fn grow(&mut self, more: usize) -> Result<(), NoMemory> {
        if more == 0 {
            return Ok(());
        }

        // Of two cores that add at the same moment, at least one then sees the other's bytes.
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

    /// Counts memory that is already allocated, even beyond the share.
    pub(crate) fn set(&mut self, bytes: usize) {
        // The counters wrap, so this also subtracts.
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
