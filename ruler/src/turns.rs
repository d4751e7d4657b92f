//! Decides what a restored group does next: wait for its inputs, evaluate a turn, or fill one.
//!
//! [`Turns::next`] gets the [`Event`] with which the last action has ended, and returns the next
//! [`Action`]. For example, a group with turns at 60, 120 and 180 s is paused from 100 to 190 s:
//!
//! | phase | action | event |
//! |---|---|---|
//! | `CheckingBacklog` | `CheckBacklog` | `Checked(true)`: the senders have caught up |
//! | `AwaitingBacklog` | `Sleep` | `Done` |
//! | `Beginning` | `Begin` | `Done` |
//! | `CheckingInputs` | `CheckInputs(180)` | `Checked(true)`: other groups have no gaps |
//! | `Evaluating` | `Evaluate` 180 | `Evaluated` |
//! | `CheckingFillInputs` | `CheckInputs(120)` | `Checked(true)` |
//! | `Filling` | `Fill(120)` | `Done` |
//! | `Idle` | `Sleep` until 240 | |
//!
//! Always holds: no rule runs while a backlog is awaited, and none has a result while another
//! leader may have outdated the group's state.

use crate::group::{Progress, Restored};
use crate::limits::INPUT_WAIT_MS_MAX;
use crate::outage::Outage;
use missed::{Filling, Missed};
pub use protocol::{Action, Event, Outcome, Surroundings};

mod missed;
mod protocol;
#[cfg(test)]
mod tests;

/// For how many turns after an outage another node may still lead the group too.
const OVERLAPPING_TURNS: u32 = 3;
/// How often a group checks whether a backlog has ended. That takes at most 1/N of the time.
const BACKLOG_POLL_MS: i64 = 1_000;
const BACKLOG_CHECK_PART: i64 = 10;
/// How often it checks whether the gaps of its inputs are filled, at first and at least.
const INPUT_POLL_MS_MIN: i64 = 20;
const INPUT_POLL_MS_MAX: i64 = 2_000;
/// How long a whole turn waits for such gaps. Then the rules run that do not read them.
const TURN_DELAY_MS_MAX: i64 = 10_000;
/// Up to which uptime groups wait for the first targets of all jobs, and how often they check.
const DISCOVERY_WAIT_MS_MIN: i64 = 3_000;
const DISCOVERY_WAIT_MS_MAX: i64 = 30_000;
const DISCOVERY_POLL_MS: i64 = 250;

/// What the group is doing. `turn_ms` is the turn that is due, or the one that is filled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Idle,
    CheckingBacklog { outage: Outage, begun_ms: i64 },
    AwaitingBacklog { outage: Outage, check_at_ms: i64 },
    Beginning { turn_ms: i64 },
    ReadingState { turn_ms: i64 },
    Adopting { turn_ms: i64 },
    CheckingSite { turn_ms: i64 },
    CheckingInputs(Delayed),
    AwaitingInputs(Delayed),
    Evaluating { turn_ms: i64 },
    CheckingFillInputs { turn_ms: i64, delayed: Option<Delayed> },
    Filling { turn_ms: i64, delayed: Option<Delayed> },
}

/// A turn that is due, and waits for the gaps of its inputs until some uptime. Meanwhile the group
/// fills its own gaps, for which those groups may be waiting in turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Delayed {
    turn_ms: i64,
    until_ms: i64,
}

/// Whether another node may have led the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leadership {
    Sole,
    /// It may still do so for some turns, and fire an alert that is pending here.
    Overlapping {
        turns: u32,
    },
    /// Its turns may have outdated this node's state. `turns` of overlap are left from before.
    Unverified {
        turns: u32,
    },
}

impl Leadership {
    const fn with_overlap(turns: u32) -> Self {
        if turns == 0 { Self::Sole } else { Self::Overlapping { turns } }
    }

    const fn overlapping_turns(self) -> u32 {
        match self {
            Self::Sole => 0,
            Self::Overlapping { turns } | Self::Unverified { turns } => turns,
        }
    }
}

/// Whether the group's turns reach its storage, or the other sites that it reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Working,
    /// In the turns from `first_ms` to `last_ms`. Senders could not write there either.
    Failing {
        first_ms: i64,
        last_ms: i64,
    },
}

impl Access {
    const fn failed_at(self, turn_ms: i64) -> Self {
        match self {
            Self::Working => Self::Failing { first_ms: turn_ms, last_ms: turn_ms },
            Self::Failing { first_ms, .. } => Self::Failing { first_ms, last_ms: turn_ms },
        }
    }
}

/// The progress of a group whose state is restored.
#[derive(Debug)]
pub struct Turns {
    phase: Phase,
    next_ms: i64,
    /// The last turn that ran without an outage.
    completed_ms: i64,
    /// Whether the last turn has failed because of an outage.
    is_cut_off: bool,
    missed: Missed,
    leadership: Leadership,
    writes: Access,
    sites: Access,
    /// The last time in which one of those two has failed.
    own_outage: Option<Outage>,
    /// The outage whose backlog has reached all inputs.
    caught_up: Option<Outage>,
    /// The first of the turns in a row whose inputs had gaps.
    awaiting_since_ms: Option<i64>,
    input_poll_ms: i64,
}

impl Turns {
    /// The first event is [`Event::Done`].
    #[must_use]
    pub fn new(next_ms: i64, restored: Restored, around: &Surroundings) -> Self {
        let previous_ms = next_ms - around.grid.interval_ms();
        let completed_ms = restored.last_turn_ms.unwrap_or(previous_ms);
        let mut missed = Missed::default();
        missed.add_skipped(restored.missed_ms);

        // The gap has postponed the pending alerts here, but not on a leader that was cut off.
        let has_gap = previous_ms - completed_ms > around.grid.interval_ms();
        let may_overlap = has_gap && restored.alerts > 0 && around.is_cluster;
        Self {
            phase: Phase::Idle,
            next_ms,
            completed_ms,
            is_cut_off: false,
            missed,
            leadership: Leadership::with_overlap(if may_overlap { OVERLAPPING_TURNS } else { 0 }),
            writes: Access::Working,
            sites: Access::Working,
            own_outage: None,
            caught_up: None,
            awaiting_since_ms: None,
            input_poll_ms: INPUT_POLL_MS_MIN,
        }
    }

    /// What the groups that read this one need to know.
    #[must_use]
    pub fn progress(&self) -> Progress {
        Progress {
            next_ms: self.next_ms,
            is_cut_off: self.is_cut_off,
            first_missed_ms: self.missed.turns_ms.first().copied(),
            first_skipped_ms: self.missed.first_skipped_ms(self.next_ms),
        }
    }

    /// # Panics
    /// If the last action cannot end with this event.
    pub fn next(&mut self, event: Event, around: &Surroundings) -> Action {
        let (phase, action) = self.transition(event, around);
        self.phase = phase;

        if matches!(action, Action::Evaluate { .. }) {
            assert_eq!(self.awaited(around), None, "a turn would lack the backlog");
        }
        let is_sole = self.leadership == Leadership::Sole;
        assert!(around.is_cluster || is_sole, "a standalone node has no other leader");
        action
    }

    fn transition(&mut self, event: Event, around: &Surroundings) -> (Phase, Action) {
        match (self.phase, event) {
            (Phase::Idle, Event::Done) => self.idle(around),

            (Phase::CheckingBacklog { outage, begun_ms }, Event::Checked(has_caught_up)) => {
                self.caught_up = has_caught_up.then_some(outage);
                let check_at_ms = begun_ms + BACKLOG_CHECK_PART * (around.uptime_ms - begun_ms);
                // Also after the last check, since senders have several requests under way.
                (Phase::AwaitingBacklog { outage, check_at_ms }, sleep(BACKLOG_POLL_MS))
            }
            (Phase::AwaitingBacklog { outage, check_at_ms }, Event::Done) => {
                self.await_backlog(outage, check_at_ms, around)
            }

            (Phase::Beginning { turn_ms }, Event::Done) => self.check_leadership(turn_ms, around),
            (Phase::ReadingState { turn_ms }, Event::StateRead { last_turn_ms, missed_ms }) => {
                self.compare_state(turn_ms, last_turn_ms, missed_ms, around)
            }
            (Phase::ReadingState { turn_ms }, Event::Failed)
            | (Phase::Adopting { turn_ms }, Event::Done) => self.check_site(turn_ms, around),
            (Phase::CheckingSite { turn_ms }, Event::Checked(is_available)) => {
                if is_available && let Access::Failing { first_ms, .. } = self.sites {
                    self.sites = Access::Working;
                    self.end_own_outage(turn_ms - first_ms, around);
                }
                self.check_inputs(turn_ms, around)
            }

            (Phase::CheckingInputs(delayed), Event::Checked(true)) => {
                self.awaiting_since_ms = None;
                self.evaluate(delayed.turn_ms, false, around)
            }
            (Phase::CheckingInputs(delayed), Event::Checked(false)) => self.delay(delayed, around),
            (Phase::AwaitingInputs(delayed), Event::Done) => self.resume(Some(delayed), around),
            (Phase::Evaluating { turn_ms }, Event::Evaluated(outcome)) => {
                self.end_turn(turn_ms, outcome, around)
            }

            (Phase::CheckingFillInputs { turn_ms, delayed }, Event::Checked(true)) => {
                self.fill(turn_ms, delayed)
            }
            (Phase::CheckingFillInputs { delayed, .. }, Event::Checked(false)) => {
                self.await_inputs(delayed, around)
            }
            (Phase::Filling { turn_ms, delayed }, Event::Done) => {
                self.missed.turns_ms.remove(&turn_ms);
                self.resume(delayed, around)
            }
            (Phase::Filling { delayed, .. }, Event::Failed) => {
                self.missed.filling = Filling::Paused { partial_turns: 0 };
                self.resume(delayed, around)
            }

            (phase, event) => unreachable!("{event:?} does not end {phase:?}"),
        }
    }

    fn idle(&mut self, around: &Surroundings) -> (Phase, Action) {
        let Surroundings { now_ms, grid, .. } = *around;

        // The interval was edited, or the clock was set back.
        if !grid.contains(self.next_ms) || self.next_ms > now_ms + grid.interval_ms() {
            self.next_ms = grid.after(now_ms);
            self.completed_ms = self.completed_ms.min(now_ms);
            self.missed.turns_ms.retain(|ms| *ms <= now_ms);
        }

        // A turn within the query offset after a start reads no new scrape, so waiting is free.
        let discovery_wait_ms =
            around.query_offset_ms.clamp(DISCOVERY_WAIT_MS_MIN, DISCOVERY_WAIT_MS_MAX);
        if around.is_edited {
            (Phase::Idle, Action::ContinueAlerts)
        } else if around.is_discovering && around.uptime_ms < discovery_wait_ms {
            (Phase::Idle, sleep(DISCOVERY_POLL_MS))
        } else if let Some(outage) = self.awaited(around) {
            self.await_backlog(outage, 0, around)
        } else if now_ms >= self.next_ms {
            let turn_ms = grid.at_or_before(now_ms);
            let skipped = self.skip_to(turn_ms, around);
            (Phase::Beginning { turn_ms }, Action::Begin { skipped })
        } else {
            self.begin_fill(None).unwrap_or((Phase::Idle, sleep(self.next_ms - now_ms)))
        }
    }

    /// The outage whose backlog the group may lack.
    fn awaited(&self, around: &Surroundings) -> Option<Outage> {
        let is_recent = |own: &Outage| around.uptime_ms < own.retried_ms(around.query_offset_ms);
        let outage = around.outage.or(self.own_outage.filter(is_recent));
        outage.filter(|outage| self.caught_up != Some(*outage))
    }

    fn await_backlog(
        &mut self,
        outage: Outage,
        check_at_ms: i64,
        around: &Surroundings,
    ) -> (Phase, Action) {
        self.skip_to(around.grid.at_or_before(around.now_ms), around);
        self.missed.add_skipped([]);

        let begun_ms = around.uptime_ms;
        if self.awaited(around) != Some(outage) {
            self.idle(around)
        } else if begun_ms >= check_at_ms {
            (Phase::CheckingBacklog { outage, begun_ms }, Action::CheckBacklog(outage))
        } else {
            (Phase::AwaitingBacklog { outage, check_at_ms }, sleep(BACKLOG_POLL_MS))
        }
    }

    /// Leaves the turns before `turn_ms` to be filled, and returns how many they are.
    fn skip_to(&mut self, turn_ms: i64, around: &Surroundings) -> u64 {
        let interval_ms = around.grid.interval_ms();
        let oldest_ms = turn_ms - around.outage_tolerance_ms.max(interval_ms);
        let skipped = (turn_ms - self.next_ms).max(0) / interval_ms;

        if skipped > 0 && around.interrupted_ms >= self.next_ms {
            self.missed.skipped_ms = Some(turn_ms - interval_ms);
            self.expect_other_leader(around);
        }

        let turns_ms = &mut self.missed.turns_ms;
        if skipped > 0 && around.has_recording_rules {
            turns_ms.extend(around.grid.between(self.next_ms.max(oldest_ms) - 1, turn_ms));
        }
        *turns_ms = turns_ms.split_off(&oldest_ms);
        self.next_ms = self.next_ms.max(turn_ms);
        skipped.unsigned_abs()
    }

    fn expect_other_leader(&mut self, around: &Surroundings) {
        if around.is_cluster {
            self.leadership = Leadership::Unverified { turns: self.leadership.overlapping_turns() };
        }
    }

    fn check_leadership(&mut self, turn_ms: i64, around: &Surroundings) -> (Phase, Action) {
        // A turn that only waits for its inputs runs no query that would show an outage.
        if around.interrupted_ms >= turn_ms {
            self.expect_other_leader(around);
        }

        match self.leadership {
            Leadership::Sole => self.check_site(turn_ms, around),
            Leadership::Overlapping { turns } => {
                self.leadership = Leadership::with_overlap(turns - 1);
                (Phase::Adopting { turn_ms }, Action::AdoptFiring(turn_ms))
            }
            Leadership::Unverified { .. } => {
                (Phase::ReadingState { turn_ms }, Action::ReadState(turn_ms))
            }
        }
    }

    /// Continues from the stored state if it has turns that this node has not run.
    fn compare_state(
        &mut self,
        turn_ms: i64,
        stored_ms: Option<i64>,
        missed_ms: Vec<i64>,
        around: &Surroundings,
    ) -> (Phase, Action) {
        self.missed.add_skipped(missed_ms);
        self.leadership = Leadership::with_overlap(self.leadership.overlapping_turns());
        if self.is_cut_off {
            self.missed.filling = Filling::Running;
            self.leadership = Leadership::with_overlap(OVERLAPPING_TURNS);
        }

        // If this node has completed the turn at 60 s, a part of that at 120 s may be its own too.
        // Only one at 180 s shows another leader.
        match stored_ms.filter(|ms| *ms > around.grid.after(self.completed_ms)) {
            Some(stored_ms) => {
                self.completed_ms = stored_ms;
                (Phase::Adopting { turn_ms }, Action::AdoptState)
            }
            None => self.check_site(turn_ms, around),
        }
    }

    /// The senders of a site that was down have a backlog too.
    fn check_site(&mut self, turn_ms: i64, around: &Surroundings) -> (Phase, Action) {
        match self.sites {
            Access::Working => self.check_inputs(turn_ms, around),
            Access::Failing { .. } => (Phase::CheckingSite { turn_ms }, Action::CheckSite(turn_ms)),
        }
    }

    /// The outage may have begun up to an interval before a turn has seen it.
    fn end_own_outage(&mut self, seen_ms: i64, around: &Surroundings) {
        let length_ms = seen_ms + around.grid.interval_ms();
        self.own_outage = Some(Outage { length_ms, end_ms: around.uptime_ms, has_scraped: true });
    }

    fn check_inputs(&mut self, turn_ms: i64, around: &Surroundings) -> (Phase, Action) {
        // If the stored state could not be read, all rules fail with that error.
        let is_unverified = matches!(self.leadership, Leadership::Unverified { .. });
        if is_unverified || self.awaited(around).is_some() {
            return self.evaluate(turn_ms, false, around);
        }

        let delay_ms = (around.grid.interval_ms() / 2).min(TURN_DELAY_MS_MAX);
        self.input_poll_ms = INPUT_POLL_MS_MIN;
        self.resume(Some(Delayed { turn_ms, until_ms: around.uptime_ms + delay_ms }), around)
    }

    /// Returns to a turn that is due, if there is one.
    fn resume(&mut self, delayed: Option<Delayed>, around: &Surroundings) -> (Phase, Action) {
        match delayed {
            Some(delayed) => (Phase::CheckingInputs(delayed), Action::CheckInputs(delayed.turn_ms)),
            None => self.idle(around),
        }
    }

    /// Gaps are mostly filled at once, so the first turn that finds some waits a little.
    fn delay(&mut self, delayed: Delayed, around: &Surroundings) -> (Phase, Action) {
        let Delayed { turn_ms, until_ms } = delayed;
        if self.awaiting_since_ms.is_some() || around.uptime_ms >= until_ms {
            let since_ms = *self.awaiting_since_ms.get_or_insert(turn_ms);
            return self.evaluate(turn_ms, turn_ms - since_ms >= INPUT_WAIT_MS_MAX, around);
        }

        match self.begin_fill(Some(delayed)) {
            Some(step) => step,
            None => self.await_inputs(Some(delayed), around),
        }
    }

    fn await_inputs(&mut self, delayed: Option<Delayed>, around: &Surroundings) -> (Phase, Action) {
        let ms = self.input_poll_ms.min(around.grid.after(around.now_ms) - around.now_ms);
        self.input_poll_ms = INPUT_POLL_MS_MAX.min(2 * self.input_poll_ms);
        (delayed.map_or(Phase::Idle, Phase::AwaitingInputs), sleep(ms))
    }

    fn evaluate(
        &mut self,
        turn_ms: i64,
        stops_waiting: bool,
        around: &Surroundings,
    ) -> (Phase, Action) {
        match self.awaited(around) {
            Some(_) => self.idle(around),
            None => (Phase::Evaluating { turn_ms }, Action::Evaluate { turn_ms, stops_waiting }),
        }
    }

    fn end_turn(
        &mut self,
        turn_ms: i64,
        outcome: Outcome,
        around: &Surroundings,
    ) -> (Phase, Action) {
        self.next_ms = around.grid.after(turn_ms);

        // What only some rules lack, such as a bucket, gives no other node a reason to take over.
        let concerns_node = outcome.have_all_rules_failed || around.interrupted_ms >= turn_ms;
        self.is_cut_off = outcome.lacks_replicas && concerns_node;
        match outcome.is_unrecorded {
            true => self.missed.pause(self.is_cut_off),
            false => self.missed.filling = Filling::Running,
        }
        if outcome.is_unrecorded || outcome.is_postponed {
            self.missed.turns_ms.insert(turn_ms);
        }

        self.note_writes(turn_ms, outcome.has_failed_write, around);
        self.sites = match outcome.has_failed_site {
            true => self.sites.failed_at(turn_ms),
            false => Access::Working,
        };

        if self.is_cut_off {
            self.expect_other_leader(around);
            return (Phase::Idle, Action::ReportOutage);
        }
        self.completed_ms = turn_ms;
        self.idle(around)
    }

    /// While the group could not write, as with a full disk, senders could not either. So the first
    /// turn that can write again has lacked their backlog, and is filled once more after it.
    fn note_writes(&mut self, turn_ms: i64, has_failed: bool, around: &Surroundings) {
        let before = self.writes;
        self.writes = if has_failed { before.failed_at(turn_ms) } else { Access::Working };

        if let Access::Failing { first_ms, last_ms } = before
            && !has_failed
            && !around.is_recovering
        {
            self.end_own_outage(last_ms - first_ms, around);
            self.missed.turns_ms.insert(turn_ms);
        }
    }

    /// `None` if there is nothing to fill.
    fn begin_fill(&self, delayed: Option<Delayed>) -> Option<(Phase, Action)> {
        let turn_ms = self.missed.due_ms(self.next_ms)?;
        Some((Phase::CheckingFillInputs { turn_ms, delayed }, Action::CheckInputs(turn_ms)))
    }

    fn fill(&mut self, turn_ms: i64, delayed: Option<Delayed>) -> (Phase, Action) {
        assert!(self.missed.turns_ms.contains(&turn_ms), "only a missed turn is filled");
        self.input_poll_ms = INPUT_POLL_MS_MIN;

        match self.missed.filling {
            Filling::Running => (Phase::Filling { turn_ms, delayed }, Action::Fill(turn_ms)),
            Filling::Paused { .. } => {
                self.missed.partly_filled_ms = turn_ms;
                (delayed.map_or(Phase::Idle, Phase::AwaitingInputs), Action::FillInPart(turn_ms))
            }
        }
    }
}

const fn sleep(ms: i64) -> Action {
    Action::Sleep { ms }
}
