//! The flow control of a link, on the client's side.
//!
//! A main link has several lanes, each with slots and a byte window of its own. So requests that
//! fill one lane never delay those of another. A link to one core has a single lane.

use m3_io::{Permit, Semaphore};

use crate::greeting::{TargetCore, Welcome};

/// The lanes of a main link. Both ends must agree on this number.
pub const LANES: usize = 8;

#[derive(Clone)]
struct Lane {
    slots: Semaphore,
    window: Semaphore,
}

/// What a server has granted on one link.
pub(crate) struct Lanes([Lane; LANES]);

/// The part of a lane that a request holds until it has ended.
pub(crate) struct LanePermit {
    _slot: Permit,
    _window: Permit,
}

impl Lanes {
    pub(crate) fn new(welcome: &Welcome, wanted: TargetCore) -> Self {
        let slots = welcome.requests_max as usize;
        let window = usize::try_from(welcome.window_bytes).unwrap_or(usize::MAX);
        let granted = || Lane { slots: Semaphore::new(slots), window: Semaphore::new(window) };

        let shared = granted();
        Self(std::array::from_fn(|_| match wanted {
            _ if welcome.has_lanes => granted(),
            // Release 4205cfd and earlier ones grant their limits once for the whole link.
            TargetCore::Any(_) if slots >= LANES => {
                Lane { slots: Semaphore::new(slots / LANES), window: shared.window.clone() }
            }
            _ => shared.clone(),
        }))
    }

    /// Waits until a lane has room for a request of `bytes`.
    pub(crate) async fn acquire(&self, lane: usize, bytes: usize) -> LanePermit {
        let Lane { slots, window } = &self.0[lane];
        LanePermit { _slot: slots.acquire(1).await, _window: window.acquire(bytes).await }
    }
}
