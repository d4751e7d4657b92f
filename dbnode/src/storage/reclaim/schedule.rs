//! Decides when a core next tries to free memory by evicting series.
//!
//! An attempt may evict series that are still active, which then have to be added again. So there
//! are two schedules:
//!
//! - While requests lack memory, an attempt is made at once. The pause before the next attempt
//!   doubles whenever an attempt evicts nothing.
//! - While memory is only scarce, the pause doubles after every attempt. It soon exceeds the scrape
//!   interval, so that active series have samples at each attempt and are not evicted.

use m3_io::Backoff;
use m3_io::time::Monotonic;
use std::time::Duration;

/// The pauses between urgent attempts. Even with the longest pause, two attempts and their flushes
/// fit into a minute.
const URGENT_PAUSES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(16));
const PATIENT_PAUSES: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(3600));
/// After memory was not scarce for so long, the backoff is reset.
const CALM_AFTER: Duration = Duration::from_secs(600);

/// How urgently a core has to free memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pressure {
    /// Memory is scarce, and all requests are served.
    Scarce,
    /// Requests wait for memory or are rejected.
    Urgent,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    urgent_pauses: Backoff,
    patient_pauses: Backoff,
    /// Whether a request has lacked memory since the core last freed some.
    is_urgent: bool,
    /// The earliest time of the next urgent attempt.
    urgent_at: Option<Monotonic>,
    /// The time of the next attempt if memory stays scarce.
    patient_at: Option<Monotonic>,
    pressed_at: Option<Monotonic>,
}

impl Default for Schedule {
    fn default() -> Self {
        Self {
            urgent_pauses: URGENT_PAUSES,
            patient_pauses: PATIENT_PAUSES,
            is_urgent: false,
            urgent_at: None,
            patient_at: None,
            pressed_at: None,
        }
    }
}

impl Schedule {
    pub(super) fn observe(&mut self, now: Monotonic, pressure: Option<Pressure>) {
        let Some(pressure) = pressure else {
            self.patient_at = None;
            if self.pressed_at.is_some_and(|at| now.since(at) >= CALM_AFTER) {
                *self = Self::default();
            }
            return;
        };

        self.pressed_at = Some(now);
        if pressure == Pressure::Urgent {
            self.is_urgent = true;
            self.patient_pauses.reset();
            self.patient_at = None;
        } else if self.patient_at.is_none() {
            let mut pauses = self.patient_pauses;
            self.patient_at = Some(now.plus(pauses.next_pause()));
        }
    }

    /// Whether an urgent attempt to free memory by evicting series is due at `time` or earlier.
    /// `time` is a function so that the clock is read only under pressure, which is rare.
    pub(super) fn is_urgent_by(&self, time: impl FnOnce() -> Monotonic) -> bool {
        self.is_urgent && self.urgent_at.is_none_or(|at| at <= time())
    }

    /// Why an attempt to free memory by evicting series is due at `now`; `None` if none is.
    pub(super) fn due(&self, now: Monotonic) -> Option<Pressure> {
        if self.is_urgent_by(|| now) {
            return Some(Pressure::Urgent);
        }
        self.patient_at.filter(|at| *at <= now).map(|_| Pressure::Scarce)
    }

    /// Clears the urgency after the core has freed memory. Requests that still lack memory will
    /// report a shortage again.
    pub(super) const fn note_release(&mut self) {
        self.is_urgent = false;
    }

    /// Schedules the next attempt to free memory, after one that has ended at `now`. `has_helped`
    /// says whether that attempt evicted series.
    pub(super) fn note_attempt(&mut self, now: Monotonic, reason: Pressure, has_helped: bool) {
        if has_helped {
            self.urgent_pauses.reset();
        }
        match reason {
            Pressure::Urgent => self.urgent_at = Some(now.plus(self.urgent_pauses.next_pause())),
            Pressure::Scarce => _ = self.patient_pauses.next_pause(),
        }
        self.is_urgent = false;
        self.patient_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(100);

    /// Simulates `seconds` of constant memory `pressure`, and returns the number of attempts to
    /// free memory.
    fn attempts(
        (schedule, now): &mut (Schedule, Monotonic),
        seconds: u32,
        pressure: Option<Pressure>,
        has_helped: bool,
    ) -> u32 {
        let mut count = 0;
        for _ in 0..seconds * 10 {
            *now = now.plus(STEP);
            schedule.observe(*now, pressure);
            if let Some(reason) = schedule.due(*now) {
                schedule.note_attempt(*now, reason, has_helped);
                count += 1;
            }
        }
        count
    }

    #[test]
    fn urgent_attempts_that_do_not_help_become_rare_and_never_end() {
        let core = &mut (Schedule::default(), m3_io::time::now());
        assert_eq!(attempts(core, 60, None, false), 0);
        assert!((8..=12).contains(&attempts(core, 60, Some(Pressure::Urgent), false)));
        assert!((3..=5).contains(&attempts(core, 60, Some(Pressure::Urgent), false)));
        assert!(attempts(core, 60, Some(Pressure::Urgent), true) > 100);
    }

    #[test]
    fn active_series_that_keep_memory_scarce_are_soon_left_alone() {
        let core = &mut (Schedule::default(), m3_io::time::now());
        assert_eq!(attempts(core, 7, Some(Pressure::Scarce), true), 0);
        assert_eq!(attempts(core, 33, Some(Pressure::Scarce), true), 2);

        // After each eviction memory is ample until the series have come back.
        let mut count = 0;
        for _ in 0..12 {
            count += attempts(core, 15, None, true);
            count += attempts(core, 300, Some(Pressure::Scarce), true);
        }
        assert!(count <= 5, "{count} attempts in an hour");

        assert_eq!(attempts(core, 601, None, true), 0);
        assert_eq!(attempts(core, 13, Some(Pressure::Scarce), true), 1);
    }
}
