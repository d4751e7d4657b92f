//! Chooses the owner that stores an interval of a partition, from what the owners report. Pure.
//!
//! The one with the most values stores: an owner that was down, stalled or cut off from a receiver
//! has fewer. Ties go to the one that stored the interval before, which has the totals in memory.
//! Nothing waits without a limit, so two owners may store: the interval is then *contested*.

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
    Status {
        status: PartitionStatus,
        is_behind: bool,
    },
    Silent {
        since: Duration,
        is_up: bool,
        /// Whether an owner that has responded has a link to it.
        is_reached: bool,
    },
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

    /// The end of the last interval that any owner knows to be stored.
    fn stored_ns(&self) -> i64 {
        self.statuses().map(|(_, of, _)| of.stored_ns).fold(self.own.stored_ns, i64::max)
    }

    fn has_majority(&self) -> bool {
        2 * (1 + self.statuses().count()) > 1 + self.others.len()
    }

    /// Whether another owner may still store the totals that this interval continues.
    fn lacks_totals(&self) -> bool {
        self.stored_ns() < self.begin_ns && self.statuses().any(|(_, _, is_behind)| is_behind)
    }

    /// Whether another owner may store samples of the partition at the same time as this one. One
    /// that a majority has not reached for a while is taken to be down.
    pub(super) fn is_contested(&self) -> bool {
        let may_store = |report: &Report| match *report {
            Report::Status { status, .. } => status.is_writing || status.stored_ns >= self.end_ns,
            Report::Silent { since, is_up, is_reached } => {
                is_up || is_reached || since < SILENCE_MAX || !self.has_majority()
            }
        };
        self.lacks_totals() || self.others.iter().any(|(_, report)| may_store(report))
    }

    pub(super) fn step(&self) -> Step {
        let own = self.own;
        let stored_ns = self.stored_ns();
        if stored_ns >= self.end_ns {
            return Step::Skip(stored_ns);
        }

        let has_majority = self.has_majority();
        // Without a majority it may be this node whose links are down.
        let may_respond = self.others.iter().any(|(_, report)| {
            matches!(report, Report::Silent { since, is_up, .. }
                if *since < SILENCE_MAX && (*is_up || !has_majority))
        });
        let own_rank = self.rank(self.me, own);
        let has_better = self.statuses().any(|(node, of, _)| self.rank(node, of) > own_rank);
        if may_respond
            || (has_better && self.waited < STUCK_AFTER)
            || (self.lacks_totals() && !own.is_writer && self.waited < SILENCE_MAX)
            || (!has_majority && !own.is_writer && self.overdue < SILENCE_MAX)
        {
            return Step::Wait;
        }

        // After a long stall the others may have stored the interval and forgotten that.
        let is_only_writer = own.is_writer
            && !self.is_contested()
            && stored_ns == own.stored_ns
            && self.overdue < STUCK_AFTER
            && !self.statuses().any(|(_, of, _)| of.is_writer && of.stored_ns == stored_ns);
        if is_only_writer { Step::Continue } else { Step::TakeOver }
    }
}
