//! Chooses the owner that stores an interval of a partition, from what the owners report. Pure.
//!
//! The one with the most values stores: an owner that was down, stalled or cut off from a receiver
//! has fewer. Ties go to the one that stored the interval before, which has the totals in memory.
//! Nothing waits without a limit, so two owners may store. Their samples are then usually equal.

use m3_coordinator::rpc::PartitionStatus;
use m3_metric::murmur3::murmur3_32;
use std::sync::Arc;
use std::time::Duration;

/// How long an owner that does not respond is waited for.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long an owner is waited for that responds and should store.
const STUCK_AFTER: Duration = Duration::from_secs(15);

/// What is known of another owner.
#[derive(Clone, Copy, Debug)]
pub(super) enum Report {
    Status { status: PartitionStatus, is_behind: bool },
    Silent { since: Duration, is_up: bool },
}

/// What an owner does about an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing: the intervals up to this end are stored.
    Skip(i64),
    Wait,
    /// Store it, with the totals in memory.
    Continue,
    /// Store what storage lacks of it, with the totals that storage has.
    TakeOver,
}

/// One owner's view of an interval of a partition.
pub(super) struct Ballot<'a> {
    pub partition: u32,
    pub me: &'a str,
    pub own: PartitionStatus,
    pub others: &'a [(Arc<str>, Report)],
    pub begin_ns: i64,
    pub end_ns: i64,
    /// How long this owner has waited for the others.
    pub waited: Duration,
    /// How long ago the interval should have been stored.
    pub overdue: Duration,
}

impl Ballot<'_> {
    fn statuses(&self) -> impl Iterator<Item = (&str, PartitionStatus, bool)> {
        self.others.iter().filter_map(|(node, report)| match report {
            Report::Status { status, is_behind } => Some((&**node, *status, *is_behind)),
            Report::Silent { .. } => None,
        })
    }

    /// The highest rank stores. The hash spreads the partitions over the owners.
    fn rank(&self, node: &str, of: PartitionStatus) -> (bool, u64, u64, bool, u32) {
        let hash = murmur3_32(self.partition, node.as_bytes());
        (of.is_writing, of.values, of.series, of.is_writer, hash)
    }

    pub(super) fn step(&self) -> Step {
        let own = self.own;
        let stored_ns =
            self.statuses().map(|(_, of, _)| of.stored_ns).fold(own.stored_ns, i64::max);
        if stored_ns >= self.end_ns {
            return Step::Skip(stored_ns);
        }
        let has_majority = 2 * (1 + self.statuses().count()) > 1 + self.others.len();
        // Without a majority it may be this node whose links are down.
        let may_respond = self.others.iter().any(|(_, report)| {
            matches!(report, Report::Silent { since, is_up }
                if *since < SILENCE_MAX && (*is_up || !has_majority))
        });
        let own_rank = self.rank(self.me, own);
        let has_better = self.statuses().any(|(node, of, _)| self.rank(node, of) > own_rank);
        // The totals of the interval before must be stored before they are read.
        let lacks_totals =
            stored_ns < self.begin_ns && self.statuses().any(|(_, _, is_behind)| is_behind);
        if may_respond
            || (has_better && self.waited < STUCK_AFTER)
            || (lacks_totals && !own.is_writer && self.waited < SILENCE_MAX)
            || (!has_majority && !own.is_writer && self.overdue < SILENCE_MAX)
        {
            return Step::Wait;
        }
        // After a long stall the others may have stored the interval and forgotten that.
        let is_only_writer = own.is_writer
            && has_majority
            && stored_ns == own.stored_ns
            && self.overdue < STUCK_AFTER
            && !self.statuses().any(|(_, of, _)| of.is_writer && of.stored_ns == stored_ns);
        if is_only_writer { Step::Continue } else { Step::TakeOver }
    }
}
