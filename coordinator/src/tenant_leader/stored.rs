//! Measures the bytes of each tenant in the node's block files, in the background.

use crate::CoordinatorError;
use crate::fetch::Fetcher;
use crate::message::{Message, TenantMessage};
use m3_cluster::tenants::Tenancy;
use m3_io::time;
use m3_metric::caller::ANONYMOUS;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A measurement decodes the labels of all files, so a pause follows that is so much longer.
const PAUSE_FACTOR: u32 = 300;
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(86_400);
/// How long a core may take for its files.
pub(super) const MEASURED_WITHIN: Duration = Duration::from_secs(3600);

/// Runs on core 0; never returns.
pub(super) async fn run(fetcher: &Fetcher) {
    loop {
        let begun = time::now();
        let tenancy = fetcher.node.catalog().tenants.clone();
        if let Some(tenancy) = tenancy
            && let Err(error) = measure(fetcher, &tenancy).await
        {
            tracing::warn!(%error, "the stored bytes of tenants keep their previous values");
        }
        time::sleep((time::now().since(begun) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

async fn measure(fetcher: &Fetcher, tenancy: &Tenancy) -> Result<(), CoordinatorError> {
    let registry = &fetcher.shared.tenants;
    let message =
        |reply| Message::Tenants(TenantMessage::StoredBytes(tenancy.label.clone(), reply));
    let mut by_number = BTreeMap::new();
    for of_core in fetcher.port.call_all(message).await? {
        for (value, bytes) in of_core? {
            let tenant =
                registry.for_request(tenancy, if value.is_empty() { ANONYMOUS } else { &value });
            *by_number.entry(tenant.account.number).or_default() += bytes;
            m3_io::yield_now().await;
        }
    }

    for tenant in registry.all() {
        tenant.stored_bytes.store(by_number.remove(&tenant.account.number).unwrap_or(0), Relaxed);
    }
    Ok(())
}
