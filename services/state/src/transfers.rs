//! Limits the memory that a client holds by sending bodies or reading responses slowly.
//!
//! A client's connections reach any core, so all cores share the counts. Only large transfers take
//! the lock.

use m3_io::budget::{Budget, Share};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A client may always have this many large transfers in progress, or any number that stay within
/// [`Share::ClientTransfers`]. It may have more only while [`Share::TransferRoom`] of the memory
/// limit stays free.
const CLIENT_TRANSFERS: u32 = 4;

#[derive(Debug, thiserror::Error)]
#[error(
    "memory limit reached: this client has {} MiB in {} unfinished requests and unread responses. \
     Finish them, send fewer at once, or raise memory.limit",
    .0.bytes >> 20,
    .0.count
)]
pub struct TooManyTransfers(Usage);

#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    count: u32,
    bytes: u64,
}

/// The transfers in progress, by client. Cloning shares them.
#[derive(Clone, Debug, Default)]
pub struct Transfers(Arc<Mutex<BTreeMap<u64, Usage>>>);

/// One large request or response body, which counts against its client until this is dropped.
pub struct Transfer {
    all: Transfers,
    client: u64,
    bytes: u64,
}

impl Transfers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Usage>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The largest number of bytes that any one client holds in request bodies and responses that
    /// are still being transferred.
    #[must_use]
    pub fn largest_bytes(&self) -> u64 {
        self.lock().values().map(|usage| usage.bytes).max().unwrap_or(0)
    }

    pub fn begin(
        &self,
        client: u64,
        bytes: u64,
        budget: &Budget,
    ) -> Result<Transfer, TooManyTransfers> {
        let limit = budget.limit();
        let free = limit.saturating_sub(budget.used());

        let mut by_client = self.lock();
        let usage = by_client.entry(client).or_default();
        let is_beyond_share =
            usage.count >= CLIENT_TRANSFERS && usage.bytes > budget.share(Share::ClientTransfers);
        // A client above its share may begin another transfer only if enough memory is free. The
        // bytes of its running transfers are added to that requirement, because request bodies that
        // have not arrived yet do not show in the used memory.
        if limit > 0 && is_beyond_share && free < budget.share(Share::TransferRoom) + usage.bytes {
            return Err(TooManyTransfers(*usage));
        }

        usage.count += 1;
        usage.bytes += bytes;
        Ok(Transfer { all: self.clone(), client, bytes })
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let mut by_client = self.all.lock();
        let usage = by_client.get_mut(&self.client).expect("the transfer is counted");
        usage.count -= 1;
        usage.bytes -= self.bytes;
        if usage.count == 0 {
            by_client.remove(&self.client);
        }
    }
}
