//! Performs the actions that [`Turns`] chooses for a restored group.

use super::{LedGroup, new_state};
use crate::backend::{Failure, GroupBackend};
use crate::outages::UPTIME_RECORDED_EVERY;
use m3_ruler::backend::BackendError;
use m3_ruler::file::RuleKind;
use m3_ruler::group::{Counts, GroupState, Restored};
use m3_ruler::id::GroupId;
use m3_ruler::outage::Outage;
use m3_ruler::turns::{Action, Event, Outcome, Surroundings, Turns};
use std::collections::BTreeSet;
use std::rc::Rc;

/// Performs the actions of one group, and keeps what one action leaves for a later one.
struct Performer<'a> {
    group: &'a LedGroup,
    /// The backend for the evaluation that has begun last.
    backend: GroupBackend<'a>,
    /// A second copy of the group's state, read from storage when another node may have led the
    /// group.
    stored: Option<Rc<GroupState>>,
    /// An outage, and the hashes of the selectors whose senders have caught up since.
    complete: (Option<Outage>, BTreeSet<u64>),
    was_failing: bool,
}

/// Evaluates a group until it ends. Returns whether its last evaluation failed because of an
/// outage.
pub(super) async fn run(group: &LedGroup, next_ms: i64, restored: Restored) -> bool {
    group.report_loss(&restored);
    let mut turns = Turns::new(next_ms, restored, &surroundings(group));
    let mut performer = Performer {
        group,
        backend: group.backend(),
        stored: None,
        complete: (None, BTreeSet::new()),
        was_failing: false,
    };

    let mut event = Event::Done;
    loop {
        let action = turns.next(event, &surroundings(group));
        group.progress.set(Some(turns.progress()));
        if group.has_ended() && action != Action::ReportOutage {
            return turns.progress().is_cut_off;
        }
        event = performer.perform(action).await;
    }
}

fn surroundings(group: &LedGroup) -> Surroundings {
    let env = &group.env;
    let query_offset_ms = group.state().query_offset_ms();
    // The time is read before the outages. In the other order, if the process were paused between
    // the two reads, the result would have a time after the pause, but would not report the pause
    // as an outage.
    let now_ms = env.now_ms();
    Surroundings {
        now_ms,
        outage: env.outages.awaited(query_offset_ms),
        is_recovering: env.outages.is_recovering(),
        interrupted_ms: env.start_ms() + env.outages.interrupted_ms(),
        uptime_ms: env.outages.now_ms(),
        grid: group.grid(),
        query_offset_ms,
        outage_tolerance_ms: env.settings.outage_tolerance_ms,
        has_recording_rules: group.definition.borrow().has_rules_of(RuleKind::Recording),
        is_cluster: env.outages.is_cluster(),
        is_edited: group.is_edited.get(),
        is_discovering: (env.core.scraping)().is_discovering,
    }
}

impl Performer<'_> {
    /// Performs one action. Large futures are boxed, so that a sleeping group takes little memory.
    async fn perform(&mut self, action: Action) -> Event {
        let group = self.group;
        match action {
            Action::Sleep { ms } => group.sleep(ms).await,
            Action::ContinueAlerts => Box::pin(self.continue_alerts()).await,
            Action::CheckBacklog(outage) => {
                return Event::Checked(Box::pin(self.has_caught_up(outage)).await);
            }
            Action::Begin { skipped } => {
                group.stats.borrow_mut().missed += skipped;
                group.stats.borrow_mut().iterations += skipped;
                self.backend = group.backend();
            }
            Action::ReadState(turn_ms) => return Box::pin(self.read_state(turn_ms)).await,
            Action::AdoptState => self.adopt_state(),
            Action::AdoptFiring(turn_ms) => Box::pin(self.adopt_firing(turn_ms)).await,
            Action::CheckSite(turn_ms) => {
                return Event::Checked(Box::pin(self.is_site_available(turn_ms)).await);
            }
            Action::CheckInputs(turn_ms) => {
                self.backend.late_inputs = group.late_inputs(turn_ms).await;
                return Event::Checked(!self.backend.late_inputs.has_gaps());
            }
            Action::Evaluate { turn_ms, stops_waiting } => {
                return Event::Evaluated(Box::pin(self.evaluate(turn_ms, stops_waiting)).await);
            }
            Action::ReportOutage => group.env.outages.note_interruption(),
            Action::Fill(turn_ms) => return Box::pin(self.fill(turn_ms)).await,
            Action::FillInPart(turn_ms) => Box::pin(self.fill_in_part(turn_ms)).await,
        }
        Event::Done
    }

    async fn continue_alerts(&self) {
        let group = self.group;
        group.is_edited.set(false);
        group.limited(group.state().continue_alerts(group.env.now_ms(), &group.backend())).await;
    }

    async fn has_caught_up(&mut self, outage: Outage) -> bool {
        let group = self.group;
        let (checked, complete) = &mut self.complete;
        if checked.replace(outage) != Some(outage) {
            complete.clear();
        }

        let end_ms = group.env.start_ms() + outage.end_ms;
        // The outage is counted from the last time that the node recorded that it was running. It
        // may have run for up to `UPTIME_RECORDED_EVERY` after that, so the start is moved later by
        // that much.
        let start_ms =
            end_ms - (outage.length_ms - UPTIME_RECORDED_EVERY.as_millis() as i64).max(0);

        let state = group.state();
        let backend = group.backend();
        let now_ms = group.env.now_ms();
        let check =
            state.has_caught_up(start_ms..end_ms, outage.has_scraped, now_ms, complete, &backend);
        group.limited(check).await
    }

    async fn read_state(&mut self, turn_ms: i64) -> Event {
        let group = self.group;
        let new = || new_state(&group.env, &group.id, &group.definition.borrow());
        let stored = Rc::clone(self.stored.get_or_insert_with(new));

        match group.limited(stored.restore(turn_ms, &group.backend())).await {
            Ok(restored) => {
                group.report_loss(&restored);
                let Restored { last_turn_ms, missed_ms, .. } = restored;
                Event::StateRead { last_turn_ms, missed_ms }
            }
            Err(error) => {
                self.backend.error = Some(BackendError::Unavailable(error.to_string()));
                Event::Failed
            }
        }
    }

    fn adopt_state(&mut self) {
        let group = self.group;
        let stored = self.stored.take().expect("the state has just been read");
        stored.update(&group.definition.borrow(), group.env.settings.clone());
        group.state.replace(stored).end_failure(group.env.now_ms(), &group.backend());
    }

    /// Fires the pending alerts that another node has already fired for this group. After an
    /// outage, two nodes may disagree on how long an alert was pending, and a firing alert must not
    /// become pending again.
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

    async fn is_site_available(&self, turn_ms: i64) -> bool {
        let group = self.group;
        group.limited(group.state().is_available_again(turn_ms, &group.backend())).await
    }

    async fn evaluate(&mut self, turn_ms: i64, stops_waiting: bool) -> Outcome {
        let group = self.group;
        let mut backend = std::mem::replace(&mut self.backend, group.backend());
        if stops_waiting {
            backend.late_inputs.stop_waiting();
        }
        // `stored` is a temporary second copy of the group's state, into which the state in storage
        // is read. It is kept only after a failed read, because it holds the count of failed
        // attempts.
        if backend.error.is_none() {
            self.stored = None;
        }

        let counts = group.limited(group.state().evaluate(turn_ms, &backend)).await;
        group.count(turn_ms, &counts);
        self.log_failure(&counts);

        let failure = backend.failure.get();
        Outcome {
            is_unrecorded: failure.is_some() && counts.recording_failures > 0,
            is_postponed: counts.postponed > 0,
            has_failed_write: backend.has_failed_write.get(),
            has_failed_site: backend.has_failed_site.get() && counts.failures > 0,
            lacks_replicas: failure == Some(Failure::Outage),
            have_all_rules_failed: counts.failures == counts.evaluations,
        }
    }

    async fn fill(&self, turn_ms: i64) -> Event {
        let group = self.group;
        let backend = group.backend();
        let is_filled = group.limited(group.state().fill(turn_ms, &backend)).await;

        group.stats.borrow_mut().filled += u64::from(is_filled);
        if !is_filled && backend.failure.get().is_some() { Event::Failed } else { Event::Done }
    }

    async fn fill_in_part(&self, turn_ms: i64) {
        let group = self.group;
        group.limited(group.state().fill_in_part(turn_ms, &group.backend())).await;
    }

    /// Logs a rule's error, unless the group's previous evaluation had a failure too.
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
