//! Leases of etcd, renewed from here.
//!
//! Invariant: a lease counts as lost at four fifths of its TTL after the last successful renewal
//! was *sent*. etcd counts from when it received the renewal, so it cannot expire the lease
//! earlier.

use std::time::Duration;

use m3_io::time::{self, Monotonic, sleep, timeout};
use m3_io::{Pass, spawn};

use super::EtcdKv;
use super::link::{Retry, unless, until};
use super::proto::{Empty, LeaseGrantRequest, LeaseRequest, LeaseResponse};
use crate::Error;
use crate::kv::lease::{Lease, LeaseId};

/// The pause after a renewal that failed.
const PAUSE: Duration = Duration::from_millis(100);
/// How long to keep trying to revoke a released lease.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Begins a lease and the task that renews it.
pub(super) async fn begin(kv: &EtcdKv, ttl: Duration) -> Result<Lease, Error> {
    let sent = time::now();
    let seconds = ttl.as_millis().div_ceil(1000).max(1);
    let request = LeaseGrantRequest { ttl: i64::try_from(seconds).unwrap_or(i64::MAX) };

    // A lease whose grant response was lost expires by itself.
    let method = "/etcdserverpb.Lease/LeaseGrant";
    let granted: LeaseResponse = kv.client.link.call(method, &request, Retry::Always).await?;
    let ttl = Duration::from_secs(granted.ttl.unsigned_abs());
    let (lease, pass) = Lease::begin(LeaseId(granted.id.unsigned_abs()));
    spawn(keep(kv.clone(), pass, granted.id, valid_until(sent, ttl), ttl));
    Ok(lease)
}

fn valid_until(sent: Monotonic, ttl: Duration) -> Monotonic {
    sent.plus(ttl - ttl / 5)
}

/// Renews the lease until it is lost or released, then revokes it.
async fn keep(kv: EtcdKv, pass: Pass, id: i64, mut valid: Monotonic, ttl: Duration) {
    let lost = pass.gate().clone();
    let request = LeaseRequest { id };

    unless(&lost, async {
        let mut pause = ttl / 3;
        loop {
            sleep(pause.min(until(valid))).await;
            let sent = time::now();
            let method = "/etcdserverpb.Lease/LeaseKeepAlive";
            let called = kv.client.link.call::<LeaseResponse>(method, &request, Retry::Always);

            match timeout(until(valid), called).await {
                Ok(Ok(renewed)) if renewed.ttl > 0 => {
                    valid = valid_until(sent, ttl);
                    pause = ttl / 3;
                }
                // etcd no longer knows the lease, or it has expired.
                Ok(Ok(_)) | Err(_) => return,
                Ok(Err(error)) => {
                    tracing::debug!(lease = %LeaseId(id.unsigned_abs()), %error, "cannot renew the etcd lease");
                    pause = PAUSE;
                }
            }
        }
    })
    .await;
    lost.close();

    let method = "/etcdserverpb.Lease/LeaseRevoke";
    let revoked = kv.client.link.call::<Empty>(method, &request, Retry::Always);
    // If this fails, the lease expires at its TTL.
    let _ = timeout(REVOKE_TIMEOUT, revoked).await;
}
