//! Resolves the host names and reads the secrets of all targets in advance, including the targets
//! that other nodes own.
//!
//! A node may have to take over targets just when DNS or a mount fails: the outage of a rack can
//! cause both. Without cached addresses and secrets, it would report those targets as down.

use m3_io::net::dns;
use m3_io::{Notify, join_all, race, time, yield_now};
use m3_ruler::hash_tree::HashTree;
use m3_state::scrape::Target;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const LOOKUPS_AT_ONCE: usize = 16;
/// The pause between two passes if the targets keep changing.
const PAUSE_MIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Standby {
    targets: RefCell<Arc<HashTree<Arc<Target>>>>,
    are_new: Cell<bool>,
    changed: Notify,
}

impl Standby {
    pub(crate) fn set_targets(&self, targets: Arc<HashTree<Arc<Target>>>) {
        self.targets.replace(targets);
        self.are_new.set(true);
        self.changed.notify_waiters();
    }

    /// Resolves the host names and reads the secrets of all targets in advance, whenever the
    /// targets change and periodically, so that this node can take them over even if DNS or a mount
    /// fails. Never returns.
    pub(crate) async fn run(&self) {
        loop {
            if !self.are_new.get() {
                race(self.changed.notified(), time::sleep(dns::PREPARE_EVERY)).await;
            }
            self.are_new.set(false);

            let targets = Arc::clone(&self.targets.borrow());
            prepare(&Vec::from_iter(targets.values())).await;
            drop(targets);
            time::sleep(PAUSE_MIN).await;
        }
    }
}

async fn prepare(targets: &[&Arc<Target>]) {
    let mut clients = BTreeMap::new();
    for some in targets.chunks(LOOKUPS_AT_ONCE) {
        let mut addresses = BTreeSet::new();
        for target in some {
            let job = &target.pool.job;
            clients.insert(&job.name, &job.client);
            let url = target.url.iter().map(|url| job.client.proxy_of(url).unwrap_or(url));
            addresses.extend(url.map(|url| url.address()));
        }
        join_all(addresses.into_iter().map(dns::prepare)).await;
        yield_now().await;
    }

    for client in clients.into_values() {
        // Errors are ignored here, since a scrape that needs these files reports them.
        let _ = m3_remotes::prepare_credentials(&client.connection).await;
        if let Some(oauth2) = &client.oauth2 {
            let url = &oauth2.token_url;
            dns::prepare(oauth2.client.proxy_of(url).unwrap_or(url).address()).await;
            let _ = m3_remotes::prepare_credentials(&oauth2.client.connection).await;
            if let Some(assertion) = &oauth2.assertion {
                let _ = m3_remotes::read_secret(&assertion.key).await;
            }
        }
    }
}
