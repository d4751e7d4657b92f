//! The turns whose recording rules have yet to run, and whether they can be filled now.

use std::collections::BTreeSet;

use crate::limits::INPUT_WAIT_MS_MAX;

/// After so many turns with failing rules, the gaps of the others are filled without them. The next
/// leader may then overlook what is left.
const PARTIAL_TURNS_MIN: u32 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Filling {
    #[default]
    Running,
    /// A recording rule is unavailable, so a fill would fail too. The next turn may end this.
    Paused {
        /// The turns in a row in which it was unavailable without an outage of the node.
        partial_turns: u32,
    },
}

#[derive(Debug, Default)]
pub(super) struct Missed {
    pub(super) turns_ms: BTreeSet<i64>,
    pub(super) filling: Filling,
    /// The last turn that all rules have missed because of an outage.
    pub(super) skipped_ms: Option<i64>,
    /// The last of those that was filled without the failing rules.
    pub(super) partly_filled_ms: i64,
}

impl Missed {
    /// Adds turns, and takes all that are missed so far for those of an outage.
    pub(super) fn add_skipped(&mut self, turns_ms: impl IntoIterator<Item = i64>) {
        self.turns_ms.extend(turns_ms);
        self.skipped_ms = self.turns_ms.last().copied();
    }

    /// The first turn that all rules still lack because of an outage. Readers wait for it.
    pub(super) fn first_skipped_ms(&self, next_ms: i64) -> Option<i64> {
        // A group that needs its whole interval never fills its gaps.
        let last_ms = self.skipped_ms.filter(|ms| next_ms - ms < INPUT_WAIT_MS_MAX)?;
        self.turns_ms.range(self.partly_filled_ms + 1..).next().copied().filter(|ms| *ms <= last_ms)
    }

    /// The turn to fill now.
    pub(super) fn due_ms(&self, next_ms: i64) -> Option<i64> {
        match self.filling {
            Filling::Running => self.turns_ms.first().copied(),
            Filling::Paused { partial_turns: PARTIAL_TURNS_MIN.. } => {
                self.first_skipped_ms(next_ms)
            }
            Filling::Paused { .. } => None,
        }
    }

    /// After a turn in which a recording rule was unavailable.
    pub(super) fn pause(&mut self, is_cut_off: bool) {
        let partial_turns = match self.filling {
            _ if is_cut_off => 0,
            Filling::Running => 1,
            Filling::Paused { partial_turns } => partial_turns.saturating_add(1),
        };
        self.filling = Filling::Paused { partial_turns };
    }
}
