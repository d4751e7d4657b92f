//! A state machine that decides what a restored group does next: wait for its inputs, evaluate a
//! turn, or fill one. A turn is one scheduled evaluation of the group. To fill a missed turn is to
//! run its recording rules later.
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
//! Always holds: no rule runs while the group waits for the backlog of senders. If another node may
//! have evaluated the group meanwhile, no rule has a result until the stored state has been read.

use crate::group::{Progress, Restored};
use crate::limits::INPUT_WAIT_MS_MAX;
use crate::outage::Outage;
use missed::{Filling, Missed};
pub use protocol::{Action, Event, Outcome, Surroundings};

mod missed;
mod protocol;
#[cfg(test)]
mod tests;

/// For how many evaluations after an outage another node may still be evaluating the group too.
const OVERLAPPING_TURNS: u32 = 3;
/// How often a group checks whether senders have delivered their backlog. If a check is slow, the
/// next one is postponed, so that at most one part in `BACKLOG_CHECK_PART` of the time goes to
/// checks.
const BACKLOG_POLL_MS: i64 = 1_000;
const BACKLOG_CHECK_PART: i64 = 10;
/// The first pause between checks of whether other groups have backfilled this group's inputs. The
/// pause doubles up to `INPUT_POLL_MS_MAX`.
const INPUT_POLL_MS_MIN: i64 = 20;
const INPUT_POLL_MS_MAX: i64 = 2_000;
/// The longest that a whole evaluation waits for other groups to backfill its inputs. After that,
/// the rules that do not read those inputs run without the others.
const TURN_DELAY_MS_MAX: i64 = 10_000;
/// After a start, groups wait until every scrape job has discovered its first targets. They wait at
/// most for the query offset, clamped to this range, and check every `DISCOVERY_POLL_MS`.
const DISCOVERY_WAIT_MS_MIN: i64 = 3_000;
const DISCOVERY_WAIT_MS_MAX: i64 = 30_000;
const DISCOVERY_POLL_MS: i64 = 250;

/// What the group is doing. `turn_ms` is the time of the evaluation that is due or being
/// backfilled.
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

/// An evaluation that is due, but waits until the uptime `until_ms` at most for other groups to
/// backfill its inputs. Meanwhile this group backfills its own gaps, since those other groups may
/// be waiting for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Delayed {
    turn_ms: i64,
    until_ms: i64,
}

/// Whether another node may have led the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leadership {
    Sole,
    /// Another node may evaluate the group for `turns` more evaluations, and may fire an alert that
    /// is still pending here.
    Overlapping {
        turns: u32,
    },
    /// Another node may have evaluated the group, so this node's state may be outdated until it is
    /// compared with storage. `turns` keeps the count of an earlier `Overlapping`.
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

/// Whether the group's evaluations can reach something that they need: either the storage that they
/// write to, or the remote sites that they read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Working,
    /// Access has failed in the evaluations from `first_ms` to `last_ms`. Senders presumably could
    /// not write there either, and so have a backlog.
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
    /// The time of the last evaluation that ran without an outage.
    completed_ms: i64,
    /// Whether the last turn has failed because of an outage.
    is_cut_off: bool,
    missed: Missed,
    leadership: Leadership,
    writes: Access,
    sites: Access,
    /// The last outage that the group has noticed itself, through `writes` or `sites`.
    own_outage: Option<Outage>,
    /// The last outage after which the senders of all inputs are known to have caught up.
    caught_up: Option<Outage>,
    /// The first of the consecutive evaluations whose inputs from other groups had gaps.
    awaiting_since_ms: Option<i64>,
    input_poll_ms: i64,
}

impl Turns {
    /// Starts the schedule of a rule group whose state was just `restored` from storage. `next_ms`
    /// is the time of the first evaluation. Pass [`Event::Done`] to the first call of
    /// [`Self::next`].
    #[must_use]
    pub fn new(next_ms: i64, restored: Restored, around: &Surroundings) -> Self {
        let previous_ms = next_ms - around.grid.interval_ms();
        let completed_ms = restored.last_turn_ms.unwrap_or(previous_ms);
        let mut missed = Missed::default();
        missed.add_skipped(restored.missed_ms);

        // Time without evaluations does not count toward an alert's `for`, so restoring has
        // postponed the pending alerts by the gap. But the node that evaluated the group before may
        // still be running, cut off from the cluster. It would fire those alerts sooner than this
        // node, so the first evaluations check for that.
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

    /// The time of the group's next evaluation and of the first ones that it has missed. Groups
    /// that read its results use this to decide whether to wait.
    #[must_use]
    pub fn progress(&self) -> Progress {
        Progress {
            next_ms: self.next_ms,
            is_cut_off: self.is_cut_off,
            first_missed_ms: self.missed.turns_ms.first().copied(),
            first_skipped_ms: self.missed.first_skipped_ms(self.next_ms),
        }
    }

    /// Takes the `event` with which the last action has ended, and returns the next action.
    ///
    /// # Panics
    ///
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
                // The group sleeps once more even if its series have current samples again, since a
                // remote write client has several requests in flight, and older samples may still
                // arrive.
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

        // After a start, rules wait for the service discovery of scrape targets. The wait may be
        // about as long as the query offset: until then, queries read only times before the start,
        // so they could not see new scrapes anyway.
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

    /// The outage, if any, for which the group must still wait until clients have delivered the
    /// samples that they buffered during it.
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

    /// Skips the evaluations before `turn_ms`, and returns their number. If the group has recording
    /// rules, those within the outage tolerance are queued for backfilling.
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
        // If the node has had an outage since this evaluation became due, another node may have
        // taken over the group. A group that was only waiting ran no query that could have failed,
        // so the node's own record of its last outage is checked.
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

    /// Replaces the group's state in memory with the one just read from storage, if storage shows
    /// evaluations that this node has not run. `stored_ms` is the time of the last evaluation in
    /// storage.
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

        // Say the interval is 60 s, and this node has completed the evaluation at 60 s. Samples at
        // 120 s may be from its own interrupted evaluation. Only samples at 180 s or later prove
        // that another node has evaluated the group.
        match stored_ms.filter(|ms| *ms > around.grid.after(self.completed_ms)) {
            Some(stored_ms) => {
                self.completed_ms = stored_ms;
                (Phase::Adopting { turn_ms }, Action::AdoptState)
            }
            None => self.check_site(turn_ms, around),
        }
    }

    /// If another site (data center) that the rules query was unavailable, checks whether it is
    /// back before they run. The clients that write to that site then have buffered samples to
    /// deliver, which the group must wait for.
    fn check_site(&mut self, turn_ms: i64, around: &Surroundings) -> (Phase, Action) {
        match self.sites {
            Access::Working => self.check_inputs(turn_ms, around),
            Access::Failing { .. } => (Phase::CheckingSite { turn_ms }, Action::CheckSite(turn_ms)),
        }
    }

    /// Records that an outage has just ended which this group's evaluations saw for `seen_ms`. One
    /// interval is added, since the outage may have begun that long before an evaluation noticed
    /// it.
    fn end_own_outage(&mut self, seen_ms: i64, around: &Surroundings) {
        let length_ms = seen_ms + around.grid.interval_ms();
        self.own_outage = Some(Outage { length_ms, end_ms: around.uptime_ms, has_scraped: true });
    }

    fn check_inputs(&mut self, turn_ms: i64, around: &Surroundings) -> (Phase, Action) {
        // `Unverified` here means that reading the group's state from storage has failed. Every
        // rule will then fail with that error, so there is no point in waiting for the results of
        // other groups.
        let is_unverified = matches!(self.leadership, Leadership::Unverified { .. });
        if is_unverified || self.awaited(around).is_some() {
            return self.evaluate(turn_ms, false, around);
        }

        let delay_ms = (around.grid.interval_ms() / 2).min(TURN_DELAY_MS_MAX);
        self.input_poll_ms = INPUT_POLL_MS_MIN;
        self.resume(Some(Delayed { turn_ms, until_ms: around.uptime_ms + delay_ms }), around)
    }

    /// Continues with the `delayed` evaluation by checking again whether the results that it reads
    /// from other groups are complete. Idles if no evaluation is delayed.
    fn resume(&mut self, delayed: Option<Delayed>, around: &Surroundings) -> (Phase, Action) {
        match delayed {
            Some(delayed) => (Phase::CheckingInputs(delayed), Action::CheckInputs(delayed.turn_ms)),
            None => self.idle(around),
        }
    }

    /// Handles an evaluation that reads results of other groups which have gaps. Gaps are usually
    /// backfilled quickly, so the first such evaluation waits a little. Later ones run at once and
    /// skip the rules that read those results, until the gaps have lasted for
    /// [`INPUT_WAIT_MS_MAX`].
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

        // A failure of only some rules, as when object storage is unreachable, does not mean that
        // the node is cut off from the cluster, and no other node would take over the group because
        // of it.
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

    /// Tracks failed writes. While the group could not write, as with a full disk, remote write
    /// clients could not either. So the first evaluation that can write again has read incomplete
    /// data. It is queued to be backfilled once those clients have caught up.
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

    /// Starts to backfill the next missed evaluation. `None` if none can be backfilled now.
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
