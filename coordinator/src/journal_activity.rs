//! When the journals of the cluster last changed, which tells the cores of a node whether they
//! have to poll their peers. `replica::idle` finds it out.
//!
//! Invariant: a poll is skipped only if it would return no entry.

use m3_io::time::Monotonic;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Younger journal entries are hidden from catch-up: the reader's own share may be in flight.
pub(crate) const VISIBLE_AFTER: Duration = Duration::from_secs(1);
/// How long the cores keep polling after a change. By then its entries are visible, and a peer
/// that lacks them reports that it is catching up.
const POLLED_FOR: Duration = Duration::from_secs(3);

/// When the journals of the cluster last changed. Only core 0 sets it.
#[derive(Debug, Default)]
pub struct JournalActivity {
    /// The end of the last check that found a change, or failed.
    changed_at: AtomicU64,
    /// The beginning of the last check that found none.
    checked_at: AtomicU64,
}

impl JournalActivity {
    /// Whether a poll at `now` would add nothing to one that began at `polled_at`.
    pub(crate) fn is_idle(&self, polled_at: Monotonic, now: Monotonic) -> bool {
        // In this order, a check comes with every change before it.
        let checked_at = Monotonic(self.checked_at.load(Ordering::Acquire));
        let changed_at = Monotonic(self.changed_at.load(Ordering::Acquire));

        // What was added since the check is not visible yet.
        let is_recent = checked_at > changed_at && now.since(checked_at) < VISIBLE_AFTER;
        is_recent && polled_at.since(changed_at) >= POLLED_FOR
    }

    pub(crate) fn note_change(&self, now: Monotonic) {
        self.changed_at.store(now.0, Ordering::Release);
    }

    pub(crate) fn note_no_change(&self, begun: Monotonic) {
        self.checked_at.store(begun.0, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic(ms * 1_000_000)
    }

    #[test]
    fn a_poll_is_skipped_only_if_it_cannot_find_an_entry() {
        let activity = JournalActivity::default();
        assert!(!activity.is_idle(at(100), at(200)), "nothing was checked");

        activity.note_change(at(1000));
        activity.note_no_change(at(9000));
        assert!(activity.is_idle(at(4000), at(9500)));
        assert!(!activity.is_idle(at(1500), at(9500)), "the last entries were hidden from it");
        assert!(!activity.is_idle(at(4000), at(10_000)), "entries since the check are visible");

        activity.note_change(at(9600));
        assert!(!activity.is_idle(at(4000), at(9700)));
    }
}
