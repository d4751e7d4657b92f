//! The longest time for which one task has kept its core without yielding.
//!
//! The time is that of the clock, since reading a thread's CPU time takes a system call. So it
//! includes the time for which the kernel ran other threads.

use crate::time::{self, Monotonic};
use std::cell::Cell;
use std::time::Duration;

/// A stretch is reported for the rest of its period and for the next one. So every scraper sees it
/// whose interval is at most a period.
const PERIOD_NS: u64 = 60_000_000_000;

/// The longest stretches that ended in a period, and in the one before it.
#[derive(Clone, Copy)]
struct Longest {
    period: u64,
    current: Duration,
    previous: Duration,
}

impl Longest {
    const NONE: Self = Self { period: 0, current: Duration::ZERO, previous: Duration::ZERO };

    fn with(self, stretch: Duration, now: Monotonic) -> Self {
        let period = now.0 / PERIOD_NS;
        match period.saturating_sub(self.period) {
            0 => Self { current: self.current.max(stretch), ..self },
            1 => Self { period, current: stretch, previous: self.current },
            _ => Self { period, current: stretch, previous: Duration::ZERO },
        }
    }

    fn at(self, now: Monotonic) -> Duration {
        let Self { current, previous, .. } = self.with(Duration::ZERO, now);
        current.max(previous)
    }
}

thread_local! {
    static LONGEST: Cell<Longest> = const { Cell::new(Longest::NONE) };
}

/// Runs one poll of a task.
pub(super) fn measure<T>(poll: impl FnOnce() -> T) -> T {
    // Simulated cores share a thread, also with those of earlier seeds.
    #[cfg(debug_assertions)]
    if crate::sim::current().is_some() {
        return poll();
    }

    let begun = time::now();
    let polled = poll();
    let now = time::now();
    LONGEST.set(LONGEST.get().with(now.since(begun), now));
    polled
}

/// The longest time that a task of this core ran without yielding, in the last one to two minutes.
pub fn longest_stretch() -> Duration {
    LONGEST.get().at(time::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_millis(20);

    #[test]
    fn a_stretch_is_reported_until_the_next_period_ends() {
        let at = |seconds: u64| Monotonic(seconds * 1_000_000_000);
        let longest =
            Longest::NONE.with(LONG, at(58)).with(LONG / 4, at(59)).with(LONG / 2, at(61));
        let reported = [61, 119, 120, 180].map(|seconds| longest.at(at(seconds)));
        assert_eq!(reported, [LONG, LONG, LONG / 2, Duration::ZERO]);
    }

    #[test]
    fn a_task_that_does_not_yield_is_reported() {
        crate::testing::on_each(|_| async {
            crate::spawn_join(async {
                let end = time::now().plus(LONG);
                while time::now() < end {}
            })
            .await;
            assert!(longest_stretch() >= LONG);
        });
    }
}
