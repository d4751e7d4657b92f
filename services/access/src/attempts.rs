//! Slows down password guessing: the more logins for a name or from an address fail, the longer the
//! next one waits.
//!
//! An attempt is counted when it begins and uncounted if it succeeds, so parallel attempts gain
//! nothing. One failure expires every [`FAILURE_TTL`]. A name waits less than an address,
//! because otherwise an attacker could lock out its owner. Successful logins are cached and skip
//! this module.
//!
//! Invariant: there are at most [`ENTRIES_MAX`] counters. The lowest is evicted first.

use m3_io::time::Monotonic;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::Duration;

/// Maximum number of tracked names and addresses.
const ENTRIES_MAX: usize = 4096;
/// The number of failures without a delay, to allow for typos.
const FREE_FAILURES: u32 = 3;
/// The first wait; each further failure doubles it.
const WAIT: Duration = Duration::from_millis(100);
const ADDRESS_WAIT_MAX: Duration = Duration::from_secs(5);
const NAME_WAIT_MAX: Duration = Duration::from_secs(1);
/// The time after which one failure is forgotten.
const FAILURE_TTL: Duration = Duration::from_secs(10);
/// A counter saturates at this many failures.
const COUNT_MAX: u32 = 60;

/// Failed logins by name and by address.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    hasher: RandomState,
    counts: HashMap<u64, Count>,
}

#[derive(Clone, Copy, Debug)]
struct Count {
    failures: u32,
    since: Monotonic,
}

impl Count {
    /// The failures that have not expired at `now`.
    fn left(self, now: Monotonic) -> u32 {
        let forgiven = now.since(self.since).as_secs() / FAILURE_TTL.as_secs();
        self.failures.saturating_sub(u32::try_from(forgiven).unwrap_or(u32::MAX))
    }
}

/// An attempt in progress: the keys of its counters.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt([Option<u64>; 2]);

impl Attempts {
    /// Counts an attempt for a name from a [`network`]. Returns it with its delay.
    pub(super) fn begin(
        &mut self,
        name: &str,
        address: Option<IpAddr>,
        now: Monotonic,
    ) -> (Attempt, Duration) {
        let name = Some(self.hasher.hash_one(("name", name)));
        let address = address.map(|address| self.hasher.hash_one(("address", address)));
        let mut wait = Duration::ZERO;
        for (key, most) in [(name, NAME_WAIT_MAX), (address, ADDRESS_WAIT_MAX)] {
            if let Some(key) = key {
                wait = wait.max(wait_after(self.add(key, now)).min(most));
            }
        }
        (Attempt([name, address]), wait)
    }

    /// Uncounts an attempt that has succeeded.
    pub(super) fn succeeded(&mut self, attempt: Attempt) {
        for key in attempt.0.into_iter().flatten() {
            if let Some(count) = self.counts.get_mut(&key) {
                count.failures = count.failures.saturating_sub(1);
            }
        }
    }

    /// Increments a counter and returns its previous value.
    fn add(&mut self, key: u64, now: Monotonic) -> u32 {
        let before = self.counts.get(&key).map_or(0, |count| count.left(now));
        if self.counts.len() >= ENTRIES_MAX && !self.counts.contains_key(&key) {
            self.make_room(now);
        }
        let failures = (before + 1).min(COUNT_MAX);
        self.counts.insert(key, Count { failures, since: now });
        before
    }

    fn make_room(&mut self, now: Monotonic) {
        self.counts.retain(|_, count| count.left(now) > 0);
        if self.counts.len() >= ENTRIES_MAX {
            let lowest = self.counts.iter().min_by_key(|(_, count)| count.left(now));
            if let Some(key) = lowest.map(|(key, _)| *key) {
                self.counts.remove(&key);
            }
        }
    }
}

/// The delay after this many failures.
fn wait_after(failures: u32) -> Duration {
    match failures.checked_sub(FREE_FAILURES) {
        None => Duration::ZERO,
        Some(more) => WAIT.saturating_mul(1 << more.min(16)),
    }
}

/// The unit by which addresses are counted: an IPv4 address, or an IPv6 /64, which one customer
/// has.
pub(super) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            std::net::Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOME: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn at(seconds: u64) -> Monotonic {
        Monotonic::default().plus(Duration::from_secs(seconds))
    }

    #[test]
    fn the_delay_grows_with_failures_and_expires() {
        let mut attempts = Attempts::default();
        let mut wait = |now| attempts.begin("a", Some(HOME), at(now)).1.as_millis();
        let waits: Vec<_> = (0..12).map(|_| wait(0)).collect();
        assert_eq!(waits, [0, 0, 0, 100, 200, 400, 800, 1600, 3200, 5000, 5000, 5000]);
        assert_eq!(wait(20), 5000, "two of them are forgiven");
        assert_eq!(wait(1000), 0, "all are");
    }

    #[test]
    fn a_name_is_slowed_down_from_everywhere_but_not_locked() {
        let mut attempts = Attempts::default();
        let mut last = Duration::ZERO;
        for number in 0..50 {
            let address = IpAddr::from([10, 0, 0, number]);
            last = attempts.begin("a", Some(address), at(0)).1;
        }
        assert_eq!(last, NAME_WAIT_MAX);
        assert_eq!(attempts.begin("b", Some(HOME), at(0)).1, Duration::ZERO);
    }

    #[test]
    fn success_does_not_count() {
        let mut attempts = Attempts::default();
        for _ in 0..100 {
            let (attempt, wait) = attempts.begin("a", Some(HOME), at(0));
            assert_eq!(wait, Duration::ZERO);
            attempts.succeeded(attempt);
        }
    }

    #[test]
    fn memory_is_bounded_and_the_worst_are_remembered() {
        let mut attempts = Attempts::default();
        for _ in 0..9 {
            attempts.begin("a", Some(HOME), at(0));
        }
        for number in 0..5000_u32 {
            attempts.begin(&number.to_string(), None, at(0));
        }
        assert!(attempts.counts.len() <= ENTRIES_MAX);
        assert_eq!(attempts.begin("a", Some(HOME), at(0)).1, ADDRESS_WAIT_MAX);
    }
}
