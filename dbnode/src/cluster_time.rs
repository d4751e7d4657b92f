//! The time in a cluster: the median of the nodes' clocks, so that one wrong clock does no harm.
//!
//! A heartbeat reads the clock of another node, and this node advances the reading by its own
//! monotonic clock. So a jump of this node's wall clock is outvoted at once, and a node that is
//! down still has a vote. The monotonic clock stops while the machine is suspended, so afterwards
//! the readings are behind. The time counts as in doubt until new readings arrive.
//!
//! Invariant: a clock that agrees with the others within [`TOLERANCE`] is used as it is.

use m3_io::time::Monotonic;
use m3_metric::Span;
use std::sync::Arc;
use std::time::Duration;

/// Clocks that differ by no more than this agree.
const TOLERANCE: Span = Span::from_s(1);
/// A clock that differs from the median by more than this is wrong.
const OFFSET_MAX: Span = Span::from_s(60);
/// How long a reading of another node's clock counts toward the median. The time is limited because
/// a monotonic clock drifts, and stops while the machine is suspended.
const VOTES_FOR: Duration = Duration::from_secs(600);
/// The maximum number of other nodes that have a vote.
const VOTERS_MAX: usize = 8;

/// The wall clock of another node at some instant of a round trip.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    pub wall_ns: i64,
    pub sent: Monotonic,
    pub received: Monotonic,
    /// This node's wall clock at `sent`.
    pub sent_wall_ns: i64,
}

impl ClockReading {
    /// Estimates what the other node's clock shows at `now`. The clock was read at an unknown
    /// moment of the round trip, which leaves a range of possible values. The value nearest to this
    /// node's clock, `own_ns`, is returned, so that a slow response does not look like a wrong
    /// clock.
    #[must_use]
    pub fn nearest_ns(self, own_ns: i64, now: Monotonic) -> i64 {
        let after =
            |read: Monotonic| self.wall_ns.saturating_add(now.since(read).as_nanos() as i64);
        own_ns.max(after(self.received)).min(after(self.sent))
    }

    /// Whether this node's wall clock, which shows `own_ns`, has jumped since the request for this
    /// reading of another node's clock was sent.
    fn is_before_jump(self, own_ns: i64, now: Monotonic) -> bool {
        let expected_ns = self.sent_wall_ns.saturating_add(now.since(self.sent).as_nanos() as i64);
        expected_ns.abs_diff(own_ns) > TOLERANCE.0.unsigned_abs()
    }
}

/// The latest readings of other nodes' clocks, the oldest first.
#[derive(Debug, Default)]
pub struct PeerClocks(Vec<(Arc<str>, ClockReading)>);

impl PeerClocks {
    pub fn set(&mut self, node: Arc<str>, reading: ClockReading) {
        self.0.retain(|(known, _)| *known != node);
        if self.0.len() == VOTERS_MAX {
            self.0.remove(0);
        }
        self.0.push((node, reading));
    }

    /// Drops the readings of the nodes that have left the cluster. No heartbeat would renew them,
    /// so a jump of this node's clock would stay in doubt until they expire.
    pub fn retain(&mut self, is_member: impl Fn(&str) -> bool) {
        self.0.retain(|(node, _)| is_member(node));
    }

    /// The cluster's time, which is the median of the nodes' clocks, at the moment when this node's
    /// wall clock shows `own_ns`.
    #[must_use]
    pub fn time(&self, own_ns: i64, now: impl FnOnce() -> Monotonic) -> ClusterTime {
        if self.0.is_empty() {
            return ClusterTime::of_one_clock(own_ns);
        }

        let now = now();
        let mut votes = [own_ns; VOTERS_MAX + 1];
        let mut count = 1;
        let mut since_jump = 0;
        for (_, reading) in self.0.iter().filter(|(_, one)| now.since(one.received) < VOTES_FOR) {
            let vote = reading.nearest_ns(own_ns, now);
            if vote.abs_diff(own_ns) > TOLERANCE.0.unsigned_abs() {
                votes[count] = vote;
            }
            count += 1;
            since_jump += usize::from(!reading.is_before_jump(own_ns, now));
        }

        votes[..count].sort_unstable();
        let medians_ns = [votes[(count - 1) / 2], votes[count / 2]];
        let is_outvoted = !(medians_ns[0]..=medians_ns[1]).contains(&own_ns);
        ClusterTime { own_ns, medians_ns, is_in_doubt: is_outvoted && since_jump < count / 2 }
    }
}

/// What the clocks of a cluster show at one instant, in nanoseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterTime {
    own_ns: i64,
    /// The lower and the upper median; equal for an odd number of clocks.
    medians_ns: [i64; 2],
    is_in_doubt: bool,
}

impl ClusterTime {
    /// The time of a node that knows no other clock.
    #[must_use]
    pub const fn of_one_clock(own_ns: i64) -> Self {
        Self { own_ns, medians_ns: [own_ns; 2], is_in_doubt: false }
    }

    /// The best estimate of the time.
    #[must_use]
    pub fn now_ns(self) -> i64 {
        self.own_ns.clamp(self.medians_ns[0], self.medians_ns[1])
    }

    /// Whether this node's clock has jumped, and is outvoted only by readings of other nodes'
    /// clocks from before the jump. The cause may be that the machine was suspended. The estimate
    /// is then behind by the length of the suspension.
    #[must_use]
    pub const fn is_in_doubt(self) -> bool {
        self.is_in_doubt
    }

    /// The lower median of the nodes' clocks, for decisions that must not be made too soon.
    #[must_use]
    pub const fn earliest_ns(self) -> i64 {
        self.medians_ns[0]
    }

    /// The upper median of the nodes' clocks, for decisions that must not be made too late.
    #[must_use]
    pub const fn latest_ns(self) -> i64 {
        self.medians_ns[1]
    }

    /// The lower and the upper median of the nodes' clocks, if they are more than a minute apart.
    /// The clocks then form two groups of equal size, and no majority decides.
    #[must_use]
    pub fn tie_ns(self) -> Option<[i64; 2]> {
        let [low, high] = self.medians_ns;
        (high.abs_diff(low) > OFFSET_MAX.0.unsigned_abs()).then_some(self.medians_ns)
    }

    /// How far this node's clock is ahead, if a majority shows that it is wrong.
    #[must_use]
    pub fn own_error(self) -> Option<Span> {
        let ahead_ns = self.own_ns.saturating_sub(self.now_ns());
        (ahead_ns.unsigned_abs() > OFFSET_MAX.0.unsigned_abs()).then_some(Span(ahead_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: i64 = 1_000_000_000;

    /// The cluster time on a node whose wall clock shows `own_s`, ten seconds after it read
    /// `others_s` from the other nodes' clocks.
    fn time(own_s: i64, others_s: &[i64]) -> ClusterTime {
        let mut clocks = PeerClocks::default();
        for (node, wall_s) in others_s.iter().enumerate() {
            let sent = Monotonic(0);
            let received = Monotonic(0);
            clocks.set(
                node.to_string().into(),
                ClockReading { wall_ns: wall_s * S, sent, received, sent_wall_ns: 0 },
            );
        }
        clocks.time(own_s * S, || Monotonic(10 * S as u64))
    }

    #[test]
    fn one_wrong_clock_is_outvoted() {
        for wrong_s in [-7200, 7200] {
            let own = time(wrong_s, &[0, 0]);
            assert_eq!((own.now_ns(), own.tie_ns()), (10 * S, None));
            assert_eq!(own.own_error(), Some(Span::from_s(wrong_s - 10)));

            for others in [&[0, wrong_s][..], &[0, 0, wrong_s]] {
                let other = time(10, others);
                assert_eq!(
                    (other.now_ns(), other.tie_ns(), other.own_error()),
                    (10 * S, None, None)
                );
            }
        }
        assert_eq!(time(11, &[0, 0]).now_ns(), 11 * S, "within the tolerance");
    }

    #[test]
    fn a_jump_is_in_doubt_until_a_majority_has_been_read_again() {
        assert!(time(600, &[0, 0]).is_in_doubt());
        assert!(!time(10, &[0, 0]).is_in_doubt() && !time(10, &[600, 600]).is_in_doubt());

        // This node's clock has jumped to 600. A new reading of another clock ends the doubt: 600
        // shows that the machine was suspended, and 10 that this node's clock is wrong.
        for others_s in [600, 10] {
            let at = Monotonic(10 * S as u64);
            let old = Monotonic(0);
            let mut clocks = PeerClocks::default();
            clocks.set(
                "a".into(),
                ClockReading { wall_ns: 0, sent: old, received: old, sent_wall_ns: 0 },
            );
            let new = ClockReading {
                wall_ns: others_s * S,
                sent: at,
                received: at,
                sent_wall_ns: 600 * S,
            };
            clocks.set("b".into(), new);

            let time = clocks.time(600 * S, || at);
            assert_eq!((time.now_ns(), time.is_in_doubt()), (others_s * S, false));
        }
    }

    #[test]
    fn two_clocks_that_differ_are_a_tie() {
        let tied = time(7200, &[0]);
        assert_eq!((tied.tie_ns(), tied.own_error()), (Some([10 * S, 7200 * S]), None));
    }

    #[test]
    fn a_slow_response_is_no_offset() {
        let sent = Monotonic(10 * S as u64);
        let received = Monotonic(12 * S as u64);
        let offset_s = |wall_s: i64| {
            ClockReading { wall_ns: wall_s * S, sent, received, sent_wall_ns: 0 }
                .nearest_ns(12 * S, received)
                / S
                - 12
        };
        assert_eq!([7, 10, 11, 12, 14].map(offset_s), [-3, 0, 0, 0, 2]);
    }
}
