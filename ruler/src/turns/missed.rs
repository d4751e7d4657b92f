//! The missed evaluations whose recording rules have yet to run, and whether they can be backfilled
//! now.

use std::collections::BTreeSet;

use crate::limits::INPUT_WAIT_MS_MAX;

/// After this many consecutive evaluations with unavailable recording rules, the gaps of the other
/// rules are backfilled without them. A later leader may then overlook the gaps that remain.
const PARTIAL_TURNS_MIN: u32 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Filling {
    #[default]
    Running,
    /// A recording rule is unavailable, so a backfill would fail too. Backfilling resumes after an
    /// evaluation in which no recording rule is unavailable.
    Paused {
        /// The number of consecutive evaluations in which a recording rule was unavailable although
        /// the node itself had no outage.
        partial_turns: u32,
    },
}

#[derive(Debug, Default)]
pub(super) struct Missed {
    pub(super) turns_ms: BTreeSet<i64>,
    pub(super) filling: Filling,
    /// The time of the last evaluation that all rules have missed because of an outage.
    pub(super) skipped_ms: Option<i64>,
    /// The time of the last missed evaluation that was backfilled without the failing rules.
    pub(super) partly_filled_ms: i64,
}

impl Missed {
    /// Queues missed evaluations for backfilling. It also marks the whole queue, including earlier
    /// entries, as skipped in an outage, which means that none of the group's rules ran at those
    /// times.
    pub(super) fn add_skipped(&mut self, turns_ms: impl IntoIterator<Item = i64>) {
        self.turns_ms.extend(turns_ms);
        self.skipped_ms = self.turns_ms.last().copied();
    }

    /// The first evaluation that all rules have missed in an outage, and that is not backfilled
    /// yet. Groups that read this group's results wait for it.
    pub(super) fn first_skipped_ms(&self, next_ms: i64) -> Option<i64> {
        // An outage that ended `INPUT_WAIT_MS_MAX` ago or more is no longer reported. A group that
        // needs its whole interval to evaluate never has time to backfill, and the groups that read
        // its results would otherwise wait forever.
        let last_ms = self.skipped_ms.filter(|ms| next_ms - ms < INPUT_WAIT_MS_MAX)?;
        self.turns_ms.range(self.partly_filled_ms + 1..).next().copied().filter(|ms| *ms <= last_ms)
    }

    /// The time of the missed evaluation to backfill now, if any.
    pub(super) fn due_ms(&self, next_ms: i64) -> Option<i64> {
        match self.filling {
            Filling::Running => self.turns_ms.first().copied(),
            Filling::Paused { partial_turns: PARTIAL_TURNS_MIN.. } => {
                self.first_skipped_ms(next_ms)
            }
            Filling::Paused { .. } => None,
        }
    }

    /// Pauses backfilling after an evaluation in which a recording rule failed with a transient
    /// error. Counts how often that has happened in a row while the node was not cut off from the
    /// cluster.
    pub(super) fn pause(&mut self, is_cut_off: bool) {
        let partial_turns = match self.filling {
            _ if is_cut_off => 0,
            Filling::Running => 1,
            Filling::Paused { partial_turns } => partial_turns.saturating_add(1),
        };
        self.filling = Filling::Paused { partial_turns };
    }
}
