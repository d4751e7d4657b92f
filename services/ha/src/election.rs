//! The election of one HA pair: which replica's samples are stored for which sample times. This
//! module does no I/O and reads no clock.
//!
//! An election is a list of terms, each a range of sample time that belongs to one replica. A
//! replica claims the times of its samples that no term covers yet, plus the failover timeout after
//! them. While it keeps writing, it renews its term before the other replica's samples reach the
//! term's end. For example, with a timeout of 30 s, a sample of replica A at 100 s gives A a term
//! until 130 s. If A then stops, the samples of B are stored from 135 s on, after a gap of 5 s.
//!
//! Invariants: terms do not overlap, and terms of different replicas have a gap between them. Once
//! a time belongs to a replica it never goes to another, until [`TERMS_MAX`] later terms have
//! displaced its term. So an outdated copy of an election may know too little, but is never wrong.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most terms that an election keeps.
const TERMS_MAX: usize = 64;
/// The most replicas of one pair whose lag a core tracks.
const OBSERVED_MAX: usize = 8;
/// The largest error of a replica's clock that is compensated. Samples that arrive later than this
/// count as a backlog, not as a slow clock. Samples further in the future than this are rejected.
pub const CLOCK_ERROR_MS_MAX: i64 = 600_000;
/// Prometheus' default lookback. A staleness marker that comes more than this after a term's end
/// has no effect on queries, so the term is not extended to it.
const LOOKBACK_MS: i64 = 300_000;
/// A time beyond all real timestamps, yet small enough that sums of such times do not overflow.
const FOREVER_MS: i64 = 1 << 50;

/// The failover timeout, and the times that follow from it.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    timeout_ms: i64,
}

impl Timing {
    #[must_use]
    pub const fn new(failover_timeout: Duration) -> Self {
        Self { timeout_ms: failover_timeout.as_millis() as i64 }
    }

    #[must_use]
    pub const fn timeout_ms(self) -> i64 {
        self.timeout_ms
    }

    /// The least time between the terms of two replicas. A scrape reads its values a little after
    /// its timestamp. So if two replicas' scrapes were closer, the one with the later timestamp
    /// might have read a counter first, and the counter would seem to reset.
    const fn gap_ms(self) -> i64 {
        self.timeout_ms / 6
    }

    /// An HA replica's term, the range of sample time for which it is elected, is renewed when less
    /// than this is left of it.
    const fn reserve_ms(self) -> i64 {
        self.timeout_ms / 2
    }

    /// If a replica resumes after its term has ended, the term is extended over a pause of up to
    /// this length. After a longer pause, the replica gets a new term.
    const fn pause_ms_max(self) -> i64 {
        self.timeout_ms * 2
    }

    /// Whether two lags are equal apart from the jitter of scrapes and queues.
    const fn are_alike(self, lag_ms: i64, other_ms: i64) -> bool {
        (lag_ms - other_ms).abs() <= self.gap_ms()
    }

    /// How long a replica's lag, from a sample's timestamp to its arrival, must stay the same
    /// before it is blamed on a slow clock instead of a backlog. A constant delay in delivery looks
    /// the same, and is treated alike.
    const fn steady_after_ms(self) -> i64 {
        self.timeout_ms / 4
    }

    /// The gap that is needed between a term of the replica with the clock `earlier` and a
    /// following term of the replica with the clock `later`. If the first replica's clock is 20 s
    /// behind the second's, its samples were taken 20 s later than they say, so the gap grows by 20
    /// s.
    fn gap_between_ms(self, earlier: Clock, later: Clock) -> i64 {
        self.gap_ms() + (earlier.behind_ms() - later.lag_ms).max(0)
    }
}

/// What the arrival of a replica's samples says about its clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Clock {
    /// The smallest observed delay from a sample's timestamp to its arrival. It is negative if the
    /// replica's clock is ahead.
    lag_ms: i64,
    /// Whether the lag has stayed the same for a while. That suggests a slow clock, whereas the lag
    /// of a backlog shrinks.
    is_steady: bool,
}

impl Clock {
    /// How far the replica's clock seems to be behind; negative if it is ahead. Zero if the lag
    /// looks like a backlog.
    #[must_use]
    pub const fn behind_ms(self) -> i64 {
        let is_wrong = self.lag_ms < 0 || self.is_steady && self.lag_ms <= CLOCK_ERROR_MS_MAX;
        if is_wrong { self.lag_ms } else { 0 }
    }
}

/// The lags of a pair's replicas (from a sample's timestamp to its arrival), as one core observes
/// them. Standby replicas are tracked too, so that their clocks are known before they are elected.
#[derive(Debug, Default)]
pub struct Lags {
    all: Vec<Lag>,
}

#[derive(Debug)]
struct Lag {
    replica: String,
    lag_ms: i64,
    /// Since when the replica has had that lag.
    since_ms: i64,
    /// When its last request arrived.
    arrived_ms: i64,
}

impl Lags {
    /// Records a request's newest sample time and its arrival time. Returns whether the replica's
    /// lag has stayed the same for long enough to count as steady.
    pub fn observe(
        &mut self,
        replica: &str,
        (newest_ms, arrived_ms): (i64, i64),
        timing: Timing,
    ) -> bool {
        let lag_ms = arrived_ms - newest_ms;
        let Some(known) = self.all.iter_mut().find(|one| one.replica == replica) else {
            self.all.truncate(OBSERVED_MAX - 1);
            let replica = replica.to_owned();
            self.all.insert(0, Lag { replica, lag_ms, since_ms: arrived_ms, arrived_ms });
            return false;
        };

        if !timing.are_alike(lag_ms, known.lag_ms) {
            known.lag_ms = lag_ms;
            known.since_ms = arrived_ms;
        }
        known.arrived_ms = arrived_ms;
        arrived_ms - known.since_ms >= timing.steady_after_ms()
    }

    /// Whether a replica's last request was recent and had current samples, so that it has no
    /// backlog at `now_ms`.
    #[must_use]
    pub fn is_caught_up(&self, replica: &str, now_ms: i64, timing: Timing) -> bool {
        self.all.iter().find(|one| one.replica == replica).is_some_and(|known| {
            now_ms - known.arrived_ms <= timing.timeout_ms && known.lag_ms <= timing.timeout_ms
        })
    }
}

/// The sample times for which one replica is elected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Term {
    pub replica: String,
    pub from_ms: i64,
    /// Inclusive.
    pub until_ms: i64,
    /// When the samples arrived that last extended the term.
    pub renewed_ms: i64,
    pub clock: Clock,
}

/// A replica's request to be elected for the sample times in one of its writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    pub replica: String,
    /// The times of the oldest and the newest sample that is no staleness marker.
    pub samples_ms: Option<(i64, i64)>,
    /// The time of the newest staleness marker.
    pub marker_ms: Option<i64>,
    pub arrived_ms: i64,
    /// Whether the replica's lag has stayed the same for a while: the result of [`Lags::observe`].
    pub is_steady: bool,
}

impl Claim {
    /// Whether the times are in order, and small enough that the election's arithmetic cannot
    /// overflow.
    pub(super) fn is_valid(&self) -> bool {
        let (oldest, newest) = self.samples_ms.unwrap_or_default();
        let times = [oldest, newest, self.marker_ms.unwrap_or_default(), self.arrived_ms];
        oldest <= newest && times.iter().all(|time| is_time(time.saturating_mul(4)))
    }

    /// Widens this request to be elected, so that it also covers the sample times of an `earlier`
    /// request of the same HA replica.
    pub(super) fn include(&mut self, earlier: &Self) {
        let both = self.samples_ms.into_iter().chain(earlier.samples_ms);
        self.samples_ms = both.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
        self.marker_ms = self.marker_ms.max(earlier.marker_ms);
    }
}

/// The terms of a pair, as the KV store has them (`cluster/FORMAT.md`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Election {
    /// The labels that identify the pair.
    pub pair: BTreeMap<String, String>,
    /// The tenant labels of the user against whose limit `ha.pairsMax` the pair counts.
    pub tenant: Vec<(String, String)>,
    /// When the election last changed. It increases with every change, even if the nodes' clocks
    /// differ.
    pub changed_ms: i64,
    /// The terms, in order of time.
    pub terms: Vec<Term>,
}

const fn is_time(ms: i64) -> bool {
    ms.unsigned_abs() < FOREVER_MS.unsigned_abs()
}

impl Election {
    /// Parses an election from JSON. `None` if it is malformed or invalid.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok().filter(Self::is_valid)
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("texts and numbers are JSON")
    }

    pub(super) fn is_valid(&self) -> bool {
        let is_valid = |term: &Term| {
            let times = [term.from_ms, term.until_ms, term.renewed_ms, term.clock.lag_ms];
            term.from_ms <= term.until_ms && times.into_iter().all(is_time)
        };
        is_time(self.changed_ms)
            && self.terms.iter().all(is_valid)
            && self.terms.is_sorted_by(|a, b| a.until_ms < b.from_ms)
    }

    /// The replica of the latest term.
    #[must_use]
    pub fn leader(&self) -> Option<&str> {
        self.terms.last().map(|term| term.replica.as_str())
    }

    /// The position of the last term that begins at `time_ms` or earlier.
    fn begun_by(&self, time_ms: i64) -> Option<usize> {
        self.terms.partition_point(|term| term.from_ms <= time_ms).checked_sub(1)
    }

    /// The term that contains `time_ms`.
    #[must_use]
    pub fn term_at(&self, time_ms: i64) -> Option<&Term> {
        Some(&self.terms[self.begun_by(time_ms)?]).filter(|term| time_ms <= term.until_ms)
    }

    /// Whether the samples of `replica` from `oldest` to `newest` are stored (`Some(true)`) or
    /// dropped as duplicates (`Some(false)`). `None` if this copy cannot decide: no single term
    /// contains all the samples, or the replica's own term is due for renewal.
    #[must_use]
    pub fn accepts_range(
        &self,
        replica: &str,
        (oldest, newest): (i64, i64),
        timing: Timing,
    ) -> Option<bool> {
        let term = self.term_at(oldest)?;
        let is_elected = term.replica == replica;
        let reserve_ms = if is_elected { timing.reserve_ms() } else { 0 };
        (newest + reserve_ms <= term.until_ms).then_some(is_elected)
    }

    /// The election after an HA replica's `claim`, its request to be elected for the times of its
    /// samples. It gets the times that no other replica has. `None` if nothing changes.
    #[must_use]
    pub fn grant(&self, claim: &Claim, timing: Timing) -> Option<Self> {
        let mut next = self.clone();
        if let Some(samples_ms) = claim.samples_ms {
            // The gaps between terms are visited from last to first, so that inserting a term does
            // not shift the indexes of the gaps that are still to be visited.
            for at in (0..=self.terms.len()).rev() {
                next.claim_free_time(at, claim, samples_ms, timing);
            }
        }

        if let Some(marker_ms) = claim.marker_ms {
            next.reach_marker(&claim.replica, marker_ms, timing);
        }
        while next.terms.len() > TERMS_MAX {
            next.remove_one_term();
        }

        next.changed_ms = claim.arrived_ms.max(self.changed_ms + 1);
        (next.terms != self.terms).then_some(next)
    }

    /// The election as it would be if the current leader had claimed all free time up to the
    /// samples of `claim`. It is used while the KV store cannot record changes, so that the leader
    /// stays elected.
    #[must_use]
    pub fn hold(&self, claim: &Claim, timing: Timing) -> Self {
        let held = self.leader_claim(claim).and_then(|claim| self.grant(&claim, timing));
        held.unwrap_or_else(|| self.clone())
    }

    /// Turns any HA replica's request to be elected (`claim`) into one from the currently elected
    /// replica, which extends that replica's term up to the same samples. `None` if none is
    /// elected.
    pub(super) fn leader_claim(&self, claim: &Claim) -> Option<Claim> {
        let last = self.terms.last()?;
        let samples_ms =
            claim.samples_ms.map(|(oldest, newest)| (oldest.min(last.until_ms), newest));
        Some(Claim { replica: last.replica.clone(), samples_ms, is_steady: false, ..*claim })
    }

    /// Gives the claiming replica the part of its sample times that lies in the unassigned time
    /// just before the term at index `at`. The result is a new term, or is merged with an adjacent
    /// term of the same replica.
    fn claim_free_time(
        &mut self,
        at: usize,
        claim: &Claim,
        (oldest, newest): (i64, i64),
        timing: Timing,
    ) {
        let before = at.checked_sub(1).map(|at| &self.terms[at]);
        let after = self.terms.get(at);
        let is_own = |term: &&Term| term.replica == claim.replica;
        let continued =
            before.filter(is_own).filter(|term| oldest - term.until_ms <= timing.pause_ms_max());
        let clock = self.clock_of(claim, (continued, after), (oldest, newest), timing);
        let first = before.map_or(-FOREVER_MS, |term| match is_own(&term) {
            true => term.until_ms + 1,
            false => term.until_ms + 1 + timing.gap_between_ms(term.clock, clock),
        });
        let last = self.last_free_ms(at, &claim.replica, clock, timing);
        let is_renewal = continued
            .is_some_and(|term| term.from_ms <= newest && newest + timing.reserve_ms() >= first);
        if first > last || oldest > last || newest < first && !is_renewal {
            return;
        }

        let mut term = Term {
            replica: claim.replica.clone(),
            // The term begins a little before the oldest sample, because a Prometheus sends through
            // several queues, and others may still hold slightly older samples.
            from_ms: first.max(oldest - timing.gap_ms()),
            until_ms: last.min(newest + timing.timeout_ms),
            renewed_ms: claim.arrived_ms,
            clock,
        };

        let mut replaced = at..at;
        if let Some(before) = continued {
            term.from_ms = before.from_ms;
            replaced.start = at - 1;
        }
        if let Some(after) = after.filter(is_own)
            && after.from_ms - term.until_ms <= timing.pause_ms_max()
        {
            term.until_ms = after.until_ms;
            term.clock = after.clock;
            replaced.end = at + 1;
        }
        self.terms.splice(replaced, [term]);
    }

    /// The latest time that `replica` may claim before the term at index `at`, leaving the required
    /// gap.
    fn last_free_ms(&self, at: usize, replica: &str, clock: Clock, timing: Timing) -> i64 {
        self.terms.get(at).map_or(FOREVER_MS, |term| match term.replica == replica {
            true => term.from_ms - 1,
            false => term.from_ms - 1 - timing.gap_between_ms(clock, term.clock),
        })
    }

    /// Estimates the clock of the claiming replica for its new or extended term. `continued` is the
    /// replica's own term that is being extended, and `after` is the next term.
    fn clock_of(
        &self,
        claim: &Claim,
        (continued, after): (Option<&Term>, Option<&Term>),
        (oldest, newest): (i64, i64),
        timing: Timing,
    ) -> Clock {
        let lag_ms = claim.arrived_ms - newest;
        let is_like = |term: &Term| timing.are_alike(lag_ms, term.clock.lag_ms);
        if let Some(term) = continued {
            let has_lasted = claim.arrived_ms - term.renewed_ms >= timing.steady_after_ms();
            let is_steady = term.clock.is_steady || claim.is_steady || has_lasted && is_like(term);
            return Clock { lag_ms: lag_ms.min(term.clock.lag_ms), is_steady };
        }

        let is_steady = match self.terms.iter().rfind(|term| term.replica == claim.replica) {
            Some(term) => term.clock.is_steady && is_like(term),
            // A replica that has never been elected sends samples from before another replica's
            // term. A backlog would span a long time. If these span only a short one, they may be
            // current samples from a slow clock, so the lag is treated as a clock error
            // (`is_steady`).
            None => after.is_some() && newest - oldest < timing.timeout_ms,
        };
        Clock { lag_ms, is_steady: is_steady || claim.is_steady }
    }

    /// Extends the term that precedes a staleness marker up to the marker, if that term is the
    /// replica's own. A marker never starts a term or claims time after itself, because a replica
    /// that is shutting down sends markers too.
    fn reach_marker(&mut self, replica: &str, marker_ms: i64, timing: Timing) {
        let Some(at) = self.begun_by(marker_ms) else { return };
        let last = self.last_free_ms(at + 1, replica, self.terms[at].clock, timing);
        let term = &mut self.terms[at];
        if term.replica == replica && marker_ms <= last.min(term.until_ms + LOOKBACK_MS) {
            term.until_ms = term.until_ms.max(marker_ms);
        }
    }

    /// Removes one term. It merges the two closest neighboring terms of the same replica, or else
    /// drops the term that was renewed longest ago, but never the latest term.
    fn remove_one_term(&mut self) {
        let neighbors = self.terms.array_windows().enumerate();
        let of_one = neighbors.filter(|(_, [a, b])| a.replica == b.replica);
        if let Some((at, _)) = of_one.min_by_key(|(_, [a, b])| b.from_ms - a.until_ms) {
            let earlier = self.terms.remove(at);
            self.terms[at].from_ms = earlier.from_ms;
            return;
        }
        let unused = (0..self.terms.len() - 1).min_by_key(|at| self.terms[*at].renewed_ms);
        self.terms.remove(unused.unwrap_or_default());
    }
}

#[cfg(test)]
mod tests;
