//! The grace period of expired data, measured in the node's uptime.
//!
//! Data that retention hides is freed only after it has been hidden continuously for
//! `blocks.freeAfter`. The wall clock cannot measure that, since a wrong clock may be what hid the
//! data, so the node counts its uptime. For each namespace it remembers the retention cutoffs
//! within the grace period; data before the lowest of them may be freed.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;

/// The number of cutoffs remembered per grace period.
const PARTS: u64 = 24;

/// A namespace's retention cutoff from some uptime on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CutoffMark {
    /// The node's uptime.
    at_ms: u64,
    /// The lowest cutoff until the next mark, in nanoseconds since the epoch.
    limit_ns: i64,
}

/// The node's total uptime, and the recent retention cutoffs of each namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GracePeriods {
    uptime_ms: u64,
    /// By namespace number. Cutoffs ascend.
    marks: BTreeMap<u32, VecDeque<CutoffMark>>,
}

impl GracePeriods {
    /// Total uptime since the data directory was created, in milliseconds.
    #[must_use]
    pub const fn uptime_ms(&self) -> u64 {
        self.uptime_ms
    }

    pub const fn add_uptime(&mut self, ms: u64) {
        self.uptime_ms = self.uptime_ms.saturating_add(ms);
    }

    /// Records that a namespace hides data before `limit_ns`. Returns the instant before which all
    /// data has been hidden for `free_after_ms` or slightly longer.
    pub fn note(&mut self, number: u32, limit_ns: i64, free_after_ms: u64) -> i64 {
        let now = CutoffMark { at_ms: self.uptime_ms, limit_ns };
        // Nothing is known of the time before the first mark.
        let first = CutoffMark { limit_ns: i64::MIN, ..now };
        let marks = self.marks.entry(number).or_insert_with(|| VecDeque::from([first]));
        let part_ms = free_after_ms / PARTS;

        // A mark covers an interval, so it expires only when the end of that interval is old
        // enough.
        let is_over = |mark: &CutoffMark| now.at_ms - mark.at_ms > free_after_ms + part_ms;
        while marks.front().is_some_and(is_over) {
            marks.pop_front();
        }

        while marks.back().is_some_and(|mark| mark.limit_ns >= limit_ns) {
            marks.pop_back();
        }

        if marks.back().is_none_or(|mark| now.at_ms - mark.at_ms >= part_ms) {
            marks.push_back(now);
        }
        marks.front().map_or(i64::MIN, |mark| mark.limit_ns)
    }

    /// Forgets the namespaces that `is_there` does not name.
    pub fn keep_namespaces(&mut self, is_there: impl Fn(u32) -> bool) {
        self.marks.retain(|number, _| is_there(*number));
    }

    /// Encodes the state as a line-based document for the KV store.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut text = format!("lived {}\n", self.uptime_ms);
        for (number, marks) in &self.marks {
            for CutoffMark { at_ms, limit_ns } in marks {
                writeln!(text, "limit {number} {at_ms} {limit_ns}").expect("a string grows");
            }
        }
        text.into_bytes()
    }

    /// Reads what [`Self::encode`] wrote.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut holds = Self::default();
        for line in std::str::from_utf8(bytes).ok()?.lines() {
            let words: Vec<_> = line.split(' ').collect();
            match words[..] {
                ["lived", ms] => holds.uptime_ms = ms.parse().ok()?,
                ["limit", number, at_ms, limit_ns] => {
                    let at_ms = at_ms.parse::<u64>().ok()?.min(holds.uptime_ms);
                    let mark = CutoffMark { at_ms, limit_ns: limit_ns.parse().ok()? };
                    holds.marks.entry(number.parse().ok()?).or_default().push_back(mark);
                }
                _ => return None,
            }
        }

        Some(holds)
    }
}

#[cfg(test)]
mod tests {
    use super::GracePeriods;
    use m3_testing::Random;

    const DAY_MS: u64 = 86_400_000;

    /// However the cutoffs move, nothing is freed before it was hidden for a day, and everything is
    /// after a day and two intervals.
    #[test]
    fn freed_data_was_hidden_for_the_whole_grace_period() {
        let mut random = Random::new("what_goes_was_hidden");
        for _ in 0..50 {
            let mut holds = GracePeriods::default();
            let mut limits = Vec::new();
            let mut limit = 1_000_000i64;

            for _ in 0..400 {
                let step = random.below(3_600_000) as u64;
                holds.add_uptime(step);
                limit = match random.below(40) {
                    // A clock that is ahead, a shorter or a longer retention.
                    0 => limit + 1_000_000,
                    1 => limit - random.below(1_000_000) as i64,
                    _ => limit + random.below(10_000) as i64,
                };
                limits.push((holds.uptime_ms(), limit));

                let freed_before = holds.note(7, limit, DAY_MS);
                if random.below(20) == 0 {
                    holds = GracePeriods::decode(&holds.encode()).unwrap();
                }

                let since = |ms: u64| holds.uptime_ms().checked_sub(ms);
                let lowest = |since: u64| {
                    limits.iter().filter(|(at, _)| *at >= since).map(|(_, limit)| *limit).min()
                };
                match since(DAY_MS) {
                    Some(since) if since >= limits[0].0 => {
                        assert!(freed_before <= lowest(since).unwrap());
                    }
                    _ => assert_eq!(freed_before, i64::MIN),
                }

                if let Some(since) = since(DAY_MS + DAY_MS / 8).filter(|at| *at > limits[0].0) {
                    assert!(freed_before >= lowest(since).unwrap());
                }
            }
        }
    }

    #[test]
    fn a_clock_jump_frees_nothing() {
        let mut holds = GracePeriods::default();
        for hour in 0..100 {
            holds.add_uptime(DAY_MS / 24);
            let freed_before = holds.note(0, hour * 100, DAY_MS);
            assert!(freed_before <= (hour - 24) * 100 || freed_before == i64::MIN);
            assert_eq!(holds.note(0, i64::MAX, DAY_MS), freed_before);
            assert_eq!(holds.note(0, hour * 100, DAY_MS), freed_before);
        }
        assert_eq!(GracePeriods::decode(b"lived x"), None);
    }
}
