//! Decides what a restored group does next: wait for its inputs, evaluate a turn, or fill one.

use super::{LedGroup, new_state};
use crate::backend::Failure;
use crate::outages::{Outage, UPTIME_RECORDED_EVERY};
use m3_ruler::backend::BackendError;
use m3_ruler::file::RuleKind;
use m3_ruler::group::{Counts, GroupState, Progress, Restored, RuleError};
use m3_ruler::id::GroupId;
use m3_ruler::inputs::LateInputs;
use m3_ruler::limits::INPUT_WAIT_MS_MAX;
use std::collections::BTreeSet;
use std::rc::Rc;

/// For how many turns after an outage another node may still lead the group too.
const OVERLAPPING_TURNS: u32 = 3;
/// How often a group checks whether a backlog has ended. That takes at most 1/N of the time.
const BACKLOG_POLL_MS: i64 = 1_000;
const BACKLOG_CHECK_PART: i64 = 10;
/// How often it checks whether the gaps of its inputs are filled, at first and at least.
const INPUT_POLL_MS_MIN: i64 = 20;
const INPUT_POLL_MS_MAX: i64 = 2_000;
/// After so many turns with failing rules, the gaps of the others are filled without them. The next
/// leader may then overlook what is left.
const PARTIAL_TURNS_MIN: u32 = 2;
/// How long a whole turn waits for such gaps. Then the rules run that do not read them.
const TURN_DELAY_MS_MAX: i64 = 10_000;

/// The progress of a group whose state is restored.
pub(super) struct Turns<'a> {
    group: &'a LedGroup,
    next_ms: i64,
    /// The last turn that ran without an outage.
    completed_ms: i64,
    /// The last time in which the group could not write, or could not read another site.
    own_outage: Option<Outage>,
    /// The outage whose backlog has reached all inputs.
    caught_up: Option<Outage>,
    /// The first and the last of the turns in a row that could not write.
    unwritten_ms: Option<(i64, i64)>,
    /// The first of the turns in a row that could not read another site.
    site_failed_ms: Option<i64>,
    /// The last turn that all rules have missed because of an outage.
    skipped_ms: Option<i64>,
    /// The last of those that was filled without the failing rules.
    partly_filled_ms: i64,
    /// The turns in a row in which recording rules were unavailable without an outage of the node.
    partial_turns: u32,
    /// The first of the turns in a row whose inputs had gaps.
    awaiting_since_ms: Option<i64>,
    input_poll_ms: i64,
    /// The turns whose recording rules have yet to run.
    missed: BTreeSet<i64>,
    /// Whether filling waits for the next turn, because it would fail now.
    is_fill_paused: bool,
    was_failing: bool,
    /// Whether the last turn failed because of an outage.
    pub(super) had_outage: bool,
    /// Set while another node may have led the group: the state that is being read to find out.
    stored: Option<Rc<GroupState>>,
    /// What is left of [`OVERLAPPING_TURNS`].
    overlapping_turns: u32,
}

impl<'a> Turns<'a> {
    pub(super) fn new(group: &'a LedGroup, next_ms: i64, restored: Restored) -> Self {
        group.report_loss(&restored);
        let previous_ms = next_ms - group.grid().interval_ms();
        let mut turns = Self {
            group,
            next_ms,
            completed_ms: restored.last_turn_ms.unwrap_or(previous_ms),
            own_outage: None,
            caught_up: None,
            unwritten_ms: None,
            site_failed_ms: None,
            skipped_ms: restored.missed_ms.iter().max().copied(),
            partly_filled_ms: 0,
            partial_turns: 0,
            awaiting_since_ms: None,
            input_poll_ms: INPUT_POLL_MS_MIN,
            missed: BTreeSet::from_iter(restored.missed_ms),
            is_fill_paused: false,
            was_failing: false,
            had_outage: false,
            stored: None,
            overlapping_turns: 0,
        };

        // The gap has postponed the pending alerts here, but not on a leader that was cut off.
        let has_gap = previous_ms - turns.completed_ms > group.grid().interval_ms();
        if has_gap && restored.alerts > 0 && group.env.config().discovery.is_cluster() {
            turns.overlapping_turns = OVERLAPPING_TURNS;
        }
        turns
    }

    /// Evaluates or fills one turn, or waits.
    pub(super) async fn step(&mut self) {
        let group = self.group;
        let grid = group.grid();
        let now_ms = group.env.now_ms();

        // The interval was edited, or the clock was set back.
        if !grid.contains(self.next_ms) || self.next_ms > now_ms + grid.interval_ms() {
            self.next_ms = grid.after(now_ms);
            self.completed_ms = self.completed_ms.min(now_ms);
            self.missed.retain(|ms| *ms <= now_ms);
        }

        self.publish_progress();
        if group.is_edited.take() {
            Box::pin(group.limited(group.state().continue_alerts(now_ms, &group.backend()))).await;
        } else if let Some(outage) = self.awaited() {
            Box::pin(self.wait_for_backlog(outage)).await;
        } else if now_ms >= self.next_ms {
            Box::pin(self.evaluate(grid.at_or_before(now_ms))).await;
        } else if !Box::pin(self.fill_one()).await {
            group.sleep(self.next_ms - now_ms).await;
        }
    }

    /// The outage whose backlog the group may lack.
    fn awaited(&self) -> Option<Outage> {
        let outages = &self.group.env.outages;
        let offset_ms = self.group.state().query_offset_ms();
        let own = self.own_outage.filter(|own| outages.now_ms() < own.retried_ms(offset_ms));
        outages.awaited(offset_ms).or(own).filter(|outage| self.caught_up != Some(*outage))
    }

    async fn wait_for_backlog(&mut self, outage: Outage) {
        let group = self.group;
        let env = &group.env;
        let mut complete = BTreeSet::new();
        let mut check_at_ms = 0;

        while self.awaited() == Some(outage) && !group.has_ended() {
            self.skip_awaited_turns();
            let begun_ms = env.outages.now_ms();
            if begun_ms >= check_at_ms {
                self.caught_up = self.has_caught_up(outage, &mut complete).await.then_some(outage);
                check_at_ms = begun_ms + BACKLOG_CHECK_PART * (env.outages.now_ms() - begun_ms);
            }

            // Also after the last check, since senders have several requests under way.
            group.sleep(BACKLOG_POLL_MS).await;
        }
        self.skip_awaited_turns();
    }

    async fn has_caught_up(&self, outage: Outage, complete: &mut BTreeSet<u64>) -> bool {
        let group = self.group;
        let end_ms = group.env.start_ms() + outage.end_ms;
        // A node may have run for a little after it last recorded that.
        let start_ms =
            end_ms - (outage.length_ms - UPTIME_RECORDED_EVERY.as_millis() as i64).max(0);

        let state = group.state();
        let backend = group.backend();
        let check = state.has_caught_up(start_ms..end_ms, group.env.now_ms(), complete, &backend);
        group.limited(check).await
    }

    fn skip_awaited_turns(&mut self) {
        self.skip_to(self.group.grid().at_or_before(self.group.env.now_ms()));
        self.skipped_ms = self.missed.last().copied();
        self.publish_progress();
    }

    fn was_interrupted(&self, since_ms: i64) -> bool {
        self.group.env.outages.was_interrupted(since_ms - self.group.env.start_ms())
    }

    fn first_skipped_ms(&self) -> Option<i64> {
        // A group that needs its whole interval never fills its gaps.
        let last_ms = self.skipped_ms.filter(|ms| self.next_ms - ms < INPUT_WAIT_MS_MAX)?;
        self.missed.range(self.partly_filled_ms + 1..).next().copied().filter(|ms| *ms <= last_ms)
    }

    fn publish_progress(&self) {
        self.group.progress.set(Some(Progress {
            next_ms: self.next_ms,
            is_cut_off: self.had_outage,
            first_missed_ms: self.missed.first().copied(),
            first_skipped_ms: self.first_skipped_ms(),
        }));
    }

    /// The inputs of a turn. Gaps are mostly filled at once, so it waits a little for that.
    async fn wait_for_inputs(&mut self, turn_ms: i64) -> LateInputs {
        let group = self.group;
        let delay_ms = (group.grid().interval_ms() / 2).min(TURN_DELAY_MS_MAX);
        let until_ms = group.env.outages.now_ms() + delay_ms;
        self.input_poll_ms = INPUT_POLL_MS_MIN;

        loop {
            self.publish_progress();
            let mut inputs = group.late_inputs(turn_ms).await;
            if !inputs.has_gaps() {
                self.awaiting_since_ms = None;
                return inputs;
            }

            if self.awaiting_since_ms.is_some() || group.env.outages.now_ms() >= until_ms {
                if turn_ms - *self.awaiting_since_ms.get_or_insert(turn_ms) >= INPUT_WAIT_MS_MAX {
                    inputs.stop_waiting();
                }
                return inputs;
            }
            if group.has_ended() {
                return inputs;
            }
            if !self.fill_one().await {
                self.pause_for_inputs().await;
            }
        }
    }

    async fn pause_for_inputs(&mut self) {
        let now_ms = self.group.env.now_ms();
        self.group.sleep(self.input_poll_ms.min(self.group.grid().after(now_ms) - now_ms)).await;
        self.input_poll_ms = INPUT_POLL_MS_MAX.min(2 * self.input_poll_ms);
    }

    /// Leaves the turns before `turn_ms` to be filled, and returns how many they are.
    fn skip_to(&mut self, turn_ms: i64) -> u64 {
        let grid = self.group.grid();
        let oldest_ms =
            turn_ms - self.group.env.settings.outage_tolerance_ms.max(grid.interval_ms());
        let skipped = (turn_ms - self.next_ms).max(0) / grid.interval_ms();

        if skipped > 0 && self.was_interrupted(self.next_ms) {
            self.skipped_ms = Some(turn_ms - grid.interval_ms());
            self.expect_other_leader();
        }

        let definition = self.group.definition.borrow();
        if skipped > 0 && definition.has_rules_of(RuleKind::Recording) {
            self.missed.extend(grid.between(self.next_ms.max(oldest_ms) - 1, turn_ms));
        }
        self.missed = self.missed.split_off(&oldest_ms);
        self.next_ms = self.next_ms.max(turn_ms);
        skipped.unsigned_abs()
    }

    async fn evaluate(&mut self, turn_ms: i64) {
        let group = self.group;
        let skipped = self.skip_to(turn_ms);
        group.stats.borrow_mut().missed += skipped;
        group.stats.borrow_mut().iterations += skipped;

        // A turn that only waits for its inputs runs no query that would show an outage.
        if self.was_interrupted(turn_ms) {
            self.expect_other_leader();
        }

        let mut backend = group.backend();
        if let Some(stored) = self.stored.clone() {
            let error = self.adopt_if_newer(stored, turn_ms).await.err();
            backend.error = error.map(|error| BackendError::Unavailable(error.to_string()));
        } else if self.overlapping_turns > 0 {
            self.overlapping_turns -= 1;
            self.adopt_firing(turn_ms).await;
        }

        Box::pin(self.check_failed_site(turn_ms)).await;
        if backend.error.is_none() && self.awaited().is_none() {
            backend.late_inputs = Box::pin(self.wait_for_inputs(turn_ms)).await;
        }
        if self.awaited().is_some() || group.has_ended() {
            return;
        }

        let counts = group.limited(group.state().evaluate(turn_ms, &backend)).await;
        group.count(turn_ms, &counts);
        self.log_failure(&counts);
        self.next_ms = group.grid().after(turn_ms);

        let failure = backend.failure.get();
        self.is_fill_paused = failure.is_some() && counts.recording_failures > 0;
        if self.is_fill_paused || counts.postponed > 0 {
            self.missed.insert(turn_ms);
        }
        self.note_writes(turn_ms, backend.has_failed_write.get());
        let has_failed_site = backend.has_failed_site.get() && counts.failures > 0;
        self.site_failed_ms = has_failed_site.then_some(self.site_failed_ms.unwrap_or(turn_ms));

        // What only some rules lack, such as a bucket, gives no other node a reason to take over.
        let is_cut_off = counts.failures == counts.evaluations || self.was_interrupted(turn_ms);
        self.had_outage = failure == Some(Failure::Outage) && is_cut_off;
        let is_partial = self.is_fill_paused && !self.had_outage;
        self.partial_turns = if is_partial { self.partial_turns.saturating_add(1) } else { 0 };
        if self.had_outage {
            group.env.outages.note_interruption();
            self.expect_other_leader();
        } else {
            self.completed_ms = turn_ms;
        }
    }

    /// While the group could not write, as with a full disk, senders could not either.
    fn note_writes(&mut self, turn_ms: i64, has_failed: bool) {
        if has_failed {
            self.unwritten_ms.get_or_insert((turn_ms, turn_ms)).1 = turn_ms;
        } else if let Some((first_ms, last_ms)) = self.unwritten_ms.take()
            && !self.group.env.outages.is_recovering()
        {
            self.end_own_outage(last_ms - first_ms);
            self.missed.insert(turn_ms);
        }
    }

    /// The senders of a site that was down have a backlog too.
    async fn check_failed_site(&mut self, turn_ms: i64) {
        let group = self.group;
        if let Some(first_ms) = self.site_failed_ms
            && group.limited(group.state().is_available_again(turn_ms, &group.backend())).await
        {
            self.site_failed_ms = None;
            self.end_own_outage(turn_ms - first_ms);
        }
    }

    /// The outage may have begun up to an interval before a turn has seen it.
    fn end_own_outage(&mut self, seen_ms: i64) {
        let length_ms = seen_ms + self.group.grid().interval_ms();
        self.own_outage = Some(Outage { length_ms, end_ms: self.group.env.outages.now_ms() });
    }

    fn expect_other_leader(&mut self) {
        let LedGroup { env, id, definition, .. } = self.group;
        if self.stored.is_none() && env.config().discovery.is_cluster() {
            self.stored = Some(new_state(env, id, &definition.borrow()));
        }
    }

    /// Reads the stored state, and continues from it if it has turns that this node has not run.
    async fn adopt_if_newer(
        &mut self,
        stored: Rc<GroupState>,
        turn_ms: i64,
    ) -> Result<(), RuleError> {
        let group = self.group;
        let restored = group.limited(stored.restore(turn_ms, &group.backend())).await?;
        group.report_loss(&restored);
        self.stored = None;

        // The turn after the completed one may be this node's own, of which a part was stored.
        let own_ms = group.grid().after(self.completed_ms);
        if let Some(last_ms) = restored.last_turn_ms.filter(|last_ms| *last_ms > own_ms) {
            stored.update(&group.definition.borrow(), group.env.settings.clone());
            group.state.replace(stored).end_failure(group.env.now_ms(), &group.backend());
            self.completed_ms = last_ms;
        }

        self.missed.extend(restored.missed_ms);
        self.skipped_ms = self.missed.last().copied();
        if self.had_outage {
            self.is_fill_paused = false;
            self.overlapping_turns = OVERLAPPING_TURNS;
        }
        Ok(())
    }

    /// Two leaders may disagree on how long an alert was pending during an outage. If the other one
    /// has fired it, it must not become pending again.
    async fn adopt_firing(&self, turn_ms: i64) {
        let group = self.group;
        let state = group.state();
        if !state.has_pending_alerts() {
            return;
        }

        let stored = new_state(&group.env, &group.id, &group.definition.borrow());
        let adopted = group.limited(state.adopt_firing(&stored, turn_ms, &group.backend())).await;
        if let Err(error) = adopted {
            tracing::debug!(file = group.id.file, group = group.id.name, %error, "alerts not read");
        }
    }

    /// Fills the oldest missed turn, or waits for its inputs. False if there is nothing to do.
    async fn fill_one(&mut self) -> bool {
        let group = self.group;
        let turn_ms = match self.is_fill_paused {
            true => self.first_skipped_ms().filter(|_| self.partial_turns >= PARTIAL_TURNS_MIN),
            false => self.missed.first().copied(),
        };
        let Some(turn_ms) = turn_ms else { return false };
        if group.late_inputs(turn_ms).await.has_gaps() {
            self.pause_for_inputs().await;
            return true;
        }

        self.input_poll_ms = INPUT_POLL_MS_MIN;
        let backend = group.backend();
        if self.is_fill_paused {
            group.limited(group.state().fill_in_part(turn_ms, &backend)).await;
            self.partly_filled_ms = turn_ms;
            return true;
        }

        let is_filled = group.limited(group.state().fill(turn_ms, &backend)).await;

        group.stats.borrow_mut().filled += u64::from(is_filled);
        self.is_fill_paused = !is_filled && backend.failure.get().is_some();
        if !self.is_fill_paused {
            self.missed.remove(&turn_ms);
        }
        true
    }

    /// Logs the first of consecutive turns in which a rule fails.
    fn log_failure(&mut self, counts: &Counts) {
        let was_failing = std::mem::replace(&mut self.was_failing, counts.failures > 0);
        if !self.was_failing || was_failing {
            return;
        }

        let GroupId { file, name, .. } = &self.group.id;
        if let Some((rule, error)) = self.group.state().first_error() {
            tracing::warn!(
                file,
                group = name,
                rule,
                error = error.to_string(),
                "a rule has failed"
            );
        }
    }
}
