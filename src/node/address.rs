//! Whether this process is the instance that the placement names.
//!
//! A second process may be started with the same id. Nobody would ever read what it stores.
//! So a node counts as a replica only when its address in the placement is known to lead to it:
//! because its own probe arrived, or a heartbeat of another node did.

use m3_io::time::{self, Monotonic};
use m3_io::{Gate, race, spawn};
use m3_peer::PeerListener;
use m3_status::address_problem;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const PROBE_EVERY: Duration = Duration::from_secs(1);
/// An error is logged after so many failed probes.
const PROBES_UNTIL_LOGGED: u32 = 3;
/// How long other nodes may keep using links to an address that was changed.
const LINKS_MOVE_WITHIN: Duration = Duration::from_secs(5);

/// The check of this node's address, on core 0.
pub(super) struct AddressCheck {
    is_own: Arc<AtomicBool>,
    /// The address that is checked, and what ends its probes.
    checked: RefCell<Option<(String, Gate)>>,
    /// The time from which a heartbeat proves the address.
    heartbeats_count_from: Cell<Monotonic>,
}

impl AddressCheck {
    pub(super) fn new(is_own: Arc<AtomicBool>) -> Self {
        Self { is_own, checked: RefCell::default(), heartbeats_count_from: Cell::new(time::now()) }
    }

    /// Checks `address`, unless it is the one from before. `is_only_instance` says that the
    /// placement has no other instance, so that the address need not be reachable.
    pub(super) fn check(
        &self,
        listener: &Rc<PeerListener>,
        (id, address): (&str, &str),
        is_only_instance: bool,
    ) {
        if self.checked.borrow().as_ref().is_some_and(|(before, _)| before == address) {
            return;
        }

        let ended = Gate::new();
        if let Some((_, before)) = self.checked.replace(Some((address.to_owned(), ended.clone()))) {
            before.close();
            self.is_own.store(false, Ordering::Relaxed);
            self.heartbeats_count_from.set(time::now().plus(LINKS_MOVE_WITHIN));
        }

        let listener = Rc::clone(listener);
        let is_own = Arc::clone(&self.is_own);
        let problem = address_problem(id, address);
        let address = address.to_owned();

        let probes = async move {
            let mut count = 0_u32;
            while !is_own.load(Ordering::Relaxed) {
                if count == PROBES_UNTIL_LOGGED {
                    tracing::error!("{problem}");
                }
                count = count.saturating_add(1);
                if listener.probe(&address).await.is_err() && is_only_instance {
                    is_own.store(true, Ordering::Relaxed);
                }
                time::sleep(PROBE_EVERY).await;
            }
        };

        spawn(async move {
            race(ended.closed(), probes).await;
        });
    }

    /// Notes that another node has reached this one, which it does at the placement's address.
    pub(super) fn note_heartbeat(&self) {
        if time::now() >= self.heartbeats_count_from.get() {
            self.is_own.store(true, Ordering::Relaxed);
        }
    }
}
