//! How fast a node copies the shards that move to it, and whether it has stopped.
//!
//! The counters of a replica run from the node's start. A [`Meter`] lives only while shards move to
//! the node, and turns readings of them into the [`Progress`] of that move.

use m3_coordinator::replica::{AntiEntropyStats, MovePhase};
use m3_io::time::Monotonic;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;

/// How often a meter is given the counters.
pub const READ_EVERY: Duration = Duration::from_secs(1);
/// The rate is the average over so many readings, since files arrive in bursts.
const READINGS_MAX: usize = 30;
/// An error is reported after so many seconds without progress. Most pass with the next attempt.
const PROBLEM_AFTER_S: u64 = 5;

/// What a node that receives shards is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// It copies block files.
    Files,
    /// It pulls the samples that the files lack.
    Samples,
    /// It has not begun yet, or waits for its turn to freeze.
    #[default]
    Waiting,
    /// It pulls the last samples of frozen shards.
    Frozen,
    /// It does not respond.
    Unreachable,
}

/// The progress of the moves to one node, since they began or the node restarted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Progress {
    pub phase: Phase,
    /// Bytes of block files and of samples.
    pub bytes_copied: u64,
    /// An estimate, of block files only.
    pub bytes_left: u64,
    pub bytes_per_second: u64,
    /// For how long the move has not come closer to its end.
    pub stalled_seconds: u64,
    /// The error that keeps the move from going on.
    pub problem: Option<String>,
}

impl Progress {
    /// The time until all files are copied; `None` if none are left or none arrive.
    #[must_use]
    pub fn seconds_left(&self) -> Option<u64> {
        let is_known = self.bytes_left > 0 && self.bytes_per_second > 0;
        is_known.then(|| self.bytes_left.div_ceil(self.bytes_per_second))
    }
}

/// The counters of all cores at one time.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    phase: MovePhase,
    problem: Option<String>,
    finished_shards: u64,
    file_bytes: u64,
    file_bytes_left: u64,
    sample_bytes: u64,
}

impl Reading {
    /// Adds up the counters of the `cores`, of which the first runs the moves.
    #[must_use]
    pub fn new(cores: &[&AntiEntropyStats]) -> Self {
        let Some(moves) = cores.first().map(|first| &first.moves) else { return Self::default() };
        let sum = |of: fn(&AntiEntropyStats) -> u64| cores.iter().map(|core| of(core)).sum();
        Self {
            phase: moves.phase,
            problem: moves.problem.clone(),
            finished_shards: moves.finished_shards,
            file_bytes: sum(|core| core.file_bytes),
            file_bytes_left: sum(|core| core.file_bytes_left),
            sample_bytes: sum(|core| core.pulled_bytes),
        }
    }

    const fn bytes(&self) -> u64 {
        self.file_bytes + self.sample_bytes
    }
}

/// Derives the progress of a move from readings.
#[derive(Debug, Default)]
pub struct Meter {
    /// [`Reading::bytes`] when the move began.
    bytes_before: u64,
    /// The latest readings, the oldest first.
    recent: VecDeque<(Monotonic, Reading)>,
    /// When the move last came closer to its end.
    advanced: Option<Monotonic>,
    /// Whether the node has been ready to freeze since it last finished a shard. It then goes on
    /// pulling the samples that clients write, however long it is stuck.
    has_caught_up: bool,
}

impl Meter {
    pub fn record(&mut self, now: Monotonic, reading: Reading) {
        if let Some((_, last)) = self.recent.back() {
            let has_advanced = reading.file_bytes > last.file_bytes
                || reading.finished_shards > last.finished_shards;
            let has_pulled = reading.sample_bytes > last.sample_bytes && reading.problem.is_none();
            if has_advanced || (has_pulled && !self.has_caught_up) {
                self.advanced = Some(now);
            }
            let is_ready = matches!(reading.phase, MovePhase::Waiting | MovePhase::Frozen);
            self.has_caught_up = !has_advanced && (self.has_caught_up || is_ready);
        } else {
            self.bytes_before = reading.bytes();
            self.advanced = Some(now);
        }

        if self.recent.len() == READINGS_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((now, reading));
    }

    /// The progress as of the last reading.
    #[must_use]
    pub fn progress(&self) -> Progress {
        let Some(((since, first), (now, last))) = self.recent.front().zip(self.recent.back())
        else {
            return Progress::default();
        };

        let recent_bytes = u128::from(last.bytes().saturating_sub(first.bytes()));
        let rate = (recent_bytes * 1000).checked_div(now.since(*since).as_millis());
        let stalled_seconds = self.advanced.map_or(0, |then| now.since(then).as_secs());

        Progress {
            phase: match last.phase {
                MovePhase::Files => Phase::Files,
                MovePhase::Samples => Phase::Samples,
                MovePhase::Idle | MovePhase::Waiting => Phase::Waiting,
                MovePhase::Frozen => Phase::Frozen,
            },
            bytes_copied: last.bytes().saturating_sub(self.bytes_before),
            bytes_left: last.file_bytes_left,
            bytes_per_second: rate.and_then(|rate| rate.try_into().ok()).unwrap_or_default(),
            stalled_seconds,
            problem: last.problem.clone().filter(|_| stalled_seconds >= PROBLEM_AFTER_S),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The progress after one reading in each second.
    fn after(seconds: u64, reading: impl Fn(u64) -> Reading) -> Progress {
        let mut meter = Meter::default();
        for second in 0..=seconds {
            meter.record(Monotonic(second * 1_000_000_000), reading(second));
        }
        meter.progress()
    }

    #[test]
    fn the_time_left_follows_from_the_recent_rate_of_this_move() {
        let progress = after(100, |second| Reading {
            phase: MovePhase::Files,
            // An earlier move had copied 7,000 bytes, and this one slows down after 50 seconds.
            file_bytes: 7000 + 10 * second + 90 * second.min(50),
            file_bytes_left: 605,
            ..Reading::default()
        });
        assert_eq!((progress.bytes_copied, progress.bytes_per_second), (5500, 10));
        assert_eq!((progress.seconds_left(), progress.stalled_seconds), (Some(61), 0));
        assert_eq!(after(0, |_| Reading::default()).seconds_left(), None);
    }

    #[test]
    fn pulling_new_samples_between_failed_freezes_is_no_progress() {
        let reading = |second: u64, finished_shards| Reading {
            phase: if second % 40 < 10 { MovePhase::Samples } else { MovePhase::Frozen },
            sample_bytes: second,
            finished_shards,
            ..Reading::default()
        };
        assert_eq!(after(9, |second| reading(second, 0)).stalled_seconds, 0);
        assert_eq!(after(205, |second| reading(second, 0)).stalled_seconds, 195);
        assert_eq!(after(205, |second| reading(second, second / 200)).stalled_seconds, 0);
    }

    #[test]
    fn only_an_error_that_lasts_is_a_problem() {
        let failing = |_| Reading { problem: Some("disk full".to_owned()), ..Reading::default() };
        assert_eq!(after(PROBLEM_AFTER_S - 1, failing).problem, None);
        assert_eq!(after(PROBLEM_AFTER_S, failing).problem.as_deref(), Some("disk full"));
    }
}
