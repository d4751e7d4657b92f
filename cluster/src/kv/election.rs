//! Leader election over any store: the earliest candidate leads.
//!
//! This is etcd's own recipe, so `etcdctl elect` sees and joins the same election. A candidate
//! creates a leased key under the election's name, and the oldest key is the leader's.
//!
//! Invariant: two candidates never lead at the same time, as long as each stops when
//! [`Lease::lost`] closes.

use m3_io::boxed;
use std::collections::BTreeMap;

use super::{Change, Compare, Kv, Lease};
use crate::Error;

/// The first part of the keys of elections and flush times.
pub(crate) const ELECTION_KIND: &str = "_election";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    key: String,
    created: u64,
}

impl Leader {
    /// A condition for transactions: it holds only as long as nobody else can lead.
    #[must_use]
    pub fn guard(&self) -> Compare {
        Compare::created(self.key.as_str(), self.created)
    }

    /// The term, which increases with every new leader.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.created
    }

    /// Waits until the leader's key is gone, for example because an operator has deleted it.
    #[boxed]
    pub async fn deposed(&self, kv: &dyn Kv) -> Result<(), Error> {
        kv.changed(&self.key, Some(self.created)).await.map(drop)
    }
}

/// Waits until the election `name` has a candidate whose value is not `value`.
#[boxed]
pub async fn other_candidate(kv: &dyn Kv, name: &str, value: &[u8]) {
    let mut watch = kv.watch(&format!("{name}/"));
    loop {
        let changes = watch.next().await.into_changes();
        if changes.into_iter().filter_map(|(_, now)| now).any(|one| *one.value != *value) {
            return;
        }
    }
}

/// Waits until this candidate leads the election `name`; others see `value`. If the future is
/// dropped, the candidacy lasts until the lease ends.
#[boxed]
pub async fn campaign(
    kv: &dyn Kv,
    name: &str,
    value: &[u8],
    lease: &Lease,
) -> Result<Leader, Error> {
    let prefix = format!("{name}/");
    let key = format!("{prefix}{}", lease.id());
    let stands = Change::set_under(lease, key.as_str(), value);
    // A candidate that campaigns again keeps its position.
    kv.txn(vec![Compare::created(key.as_str(), 0)], vec![stands]).await?;

    let ended = || Error::LeaseEnded { lease: lease.id() };
    let own = kv.get(&key).await?.ok_or_else(ended)?.created;
    let mut watch = kv.watch(&prefix);
    let mut candidates: BTreeMap<String, u64> = BTreeMap::new();
    let mut has_stood = false;

    loop {
        let event = match m3_io::race(lease.lost().closed(), watch.next()).await {
            m3_io::Either::Left(()) => return Err(ended()),
            m3_io::Either::Right(event) => event,
        };
        for (changed, now) in event.into_changes() {
            match now {
                Some(now) => candidates.insert(changed, now.created),
                None => candidates.remove(&changed),
            };
        }

        // The watch may not have reached our own key yet, and then may lack others too.
        let stands = candidates.get(&key) == Some(&own);
        if stands && candidates.values().min() == Some(&own) {
            return Ok(Leader { key, created: own });
        }
        if has_stood && !stands {
            return Err(ended());
        }

        has_stood = stands;
    }
}
