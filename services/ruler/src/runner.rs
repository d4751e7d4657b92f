//! The task of a group on its leader: restores its state, evaluates it at each turn, and fills
//! missed turns while it waits for the next.
//!
//! Always holds: no rule is evaluated on state that another leader may have outdated.

use crate::backend::{Environment, Failure, GroupBackend};
use m3_io::{Either, Notify, race, time, yield_now};
use m3_ruler::backend::BackendError;
use m3_ruler::compiled::CompiledGroup;
use m3_ruler::file::RuleKind;
use m3_ruler::group::{Counts, GroupState, Listing, Restored, RuleError};
use m3_ruler::id::GroupId;
use m3_ruler::schedule::Grid;
use m3_state::ruler::StatusRequest;
use m3_telemetry::GroupStats;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A slower evaluation stops counting against `ruler.concurrency`, so that heavy groups cannot keep
/// others waiting. Its queries share the core like those of clients.
const COUNTED_FOR: Duration = Duration::from_millis(100);
/// The longest pause after a failed attempt to restore or remove a group.
const RETRY_MS_MAX: i64 = 5_000;
const REMOVE_ATTEMPTS_MAX: usize = 12;
/// The longest sleep, after which a step of the clock is noticed.
const SLEEP_MS_MAX: i64 = 10_000;
/// After a longer pause of a core, the other nodes may have taken its node for dead.
const PAUSE_MS_MAX: i64 = 2_000;
/// For how many turns after an outage another node may still lead the group too.
const OVERLAPPING_TURNS: u32 = 3;

/// How long senders get for their backlog after an outage. Rules that ran sooner would take the
/// missing samples for absent series.
pub(crate) fn backlog_wait_ms(outage_ms: i64) -> i64 {
    (outage_ms / 5).clamp(0, 60_000)
}

/// Why a core stops evaluating a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// Another leader, or a group with the same rules, continues its series and alerts.
    Moved,
    Deleted,
}

/// A group that this core evaluates.
pub(crate) struct LedGroup {
    env: Rc<Environment>,
    id: GroupId,
    pub(crate) definition: RefCell<Arc<CompiledGroup>>,
    state: RefCell<Rc<GroupState>>,
    /// Whether the state says anything: it was restored, or has the error of an attempt.
    has_status: Cell<bool>,
    awaits_backlog: Cell<bool>,
    /// See [`Self::note_running`].
    running_ms: Cell<i64>,
    was_paused: Cell<bool>,
    end: Cell<Option<End>>,
    changed: Notify,
    stats: RefCell<GroupStats>,
}

fn new_state(env: &Environment, id: &GroupId, definition: &Arc<CompiledGroup>) -> Rc<GroupState> {
    Rc::new(GroupState::new(definition, &id.file, env.settings.clone()))
}

impl LedGroup {
    pub(crate) fn new(env: Rc<Environment>, id: GroupId, definition: Arc<CompiledGroup>) -> Self {
        Self {
            state: RefCell::new(new_state(&env, &id, &definition)),
            definition: RefCell::new(definition),
            has_status: Cell::new(false),
            awaits_backlog: Cell::new(false),
            running_ms: Cell::new(env.now_ms()),
            was_paused: Cell::new(false),
            end: Cell::new(None),
            changed: Notify::new(),
            stats: RefCell::default(),
            env,
            id,
        }
    }

    pub(crate) fn update(&self, definition: &Arc<CompiledGroup>, awaits_backlog: bool) {
        if !Arc::ptr_eq(&self.definition.replace(Arc::clone(definition)), definition) {
            self.state().update(definition, self.env.settings.clone());
        }
        self.awaits_backlog.set(awaits_backlog);
        self.changed.notify_waiters();
    }

    /// Ends the task after its current turn.
    pub(crate) fn end(&self, end: End) {
        self.state().retire();
        self.end.set(Some(end));
        self.changed.notify_waiters();
    }

    pub(crate) async fn list(&self, request: &StatusRequest) -> Option<Listing> {
        if !self.has_status.get() {
            return None;
        }

        let wants_alerts =
            |name: &str| request.alerts_of.as_ref().is_none_or(|names| names.contains(name));
        Some(self.state().list(wants_alerts, &self.backend()).await)
    }

    pub(crate) fn stats(&self) -> GroupStats {
        let rules = self.definition.borrow().rules.len() as u64;
        GroupStats { rules, interval_ms: self.grid().interval_ms(), ..*self.stats.borrow() }
    }

    /// Called every second, which tells a pause of the process from a slow turn.
    pub(crate) fn note_running(&self, now_ms: i64) {
        if now_ms - self.running_ms.replace(now_ms) > PAUSE_MS_MAX {
            self.was_paused.set(true);
        }
    }

    /// Keeps firing alerts from expiring while the group's turns wait or take long.
    pub(crate) async fn resend_if_late(&self) {
        let now_ms = self.env.now_ms();
        let is_late = now_ms - self.stats.borrow().last_ms > 2 * self.grid().interval_ms();
        if is_late && self.has_status.get() {
            self.state().resend(now_ms, &self.backend()).await;
            yield_now().await;
        }
    }

    /// Evaluates the group until it ends or the node stops.
    pub(crate) async fn run(&self) {
        let mut is_cut_off = true;
        if let Some(mut turns) = self.restore().await {
            while !self.has_ended() {
                turns.step().await;
            }
            is_cut_off = turns.had_outage;
        }

        match self.end.get() {
            Some(End::Deleted) => self.remove().await,
            // The next leader has a quorum, and does not know of this node's failures.
            Some(End::Moved) if is_cut_off => {
                self.state().end_failure(self.env.now_ms(), &self.backend())
            }
            Some(End::Moved) | None => {}
        }
    }

    /// Returns `None` if the group has ended before its state could be read.
    async fn restore(&self) -> Option<Turns<'_>> {
        let mut has_failed = false;
        let mut alerts_read = time::now();
        while !self.has_ended() {
            let grid = self.grid();
            let now_ms = self.env.now_ms();
            let restored = self.limited(self.state().restore(now_ms, &self.backend())).await;
            self.has_status.set(true);

            let error = match restored {
                Ok(restored) => return Some(Turns::new(self, grid.after(now_ms - 1), restored)),
                Err(error) => error,
            };
            // The first attempt often fails because the node has just started.
            if std::mem::replace(&mut has_failed, true) {
                self.stats.borrow_mut().failures += 1;
            }
            tracing::debug!(file = self.id.file, group = self.id.name, %error, "not restored");

            // The last leader may be among the nodes that are down, and its alerts would expire.
            if time::now().since(alerts_read) >= self.env.config().ruler.resend_delay
                && self.restore_for_resending().await.is_ok()
            {
                alerts_read = time::now();
            }
            self.sleep(grid.interval_ms().min(RETRY_MS_MAX)).await;
        }
        None
    }

    async fn restore_for_resending(&self) -> Result<(), RuleError> {
        let backend = self.backend().accepting_minority();
        Box::pin(self.limited(self.state().restore_for_resending(self.env.now_ms(), &backend)))
            .await
    }

    async fn remove(&self) {
        for _ in 0..REMOVE_ATTEMPTS_MAX {
            let removed = self.state().remove(self.env.now_ms(), &self.backend()).await;
            if removed.is_ok() || self.env.core.stop.is_closed() {
                return;
            }
            self.sleep(RETRY_MS_MAX).await;
        }
    }

    /// Runs `work` within `ruler.concurrency`.
    async fn limited<T>(&self, work: impl Future<Output = T>) -> T {
        let permit = self.env.evaluations.acquire(1).await;
        let mut work = pin!(work);
        if let Either::Left(done) = race(work.as_mut(), time::sleep(COUNTED_FOR)).await {
            return done;
        }

        drop(permit);
        work.await
    }

    /// Returns early if the group changes or the node stops.
    pub(crate) async fn sleep(&self, ms: i64) {
        let span = Duration::from_millis(ms.clamp(1, SLEEP_MS_MAX).unsigned_abs());
        race(race(self.changed.notified(), self.env.core.stop.closed()), time::sleep(span)).await;
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.end.get().is_some() || self.env.core.stop.is_closed()
    }

    fn state(&self) -> Rc<GroupState> {
        Rc::clone(&self.state.borrow())
    }

    fn grid(&self) -> Grid {
        self.state.borrow().grid()
    }

    fn backend(&self) -> GroupBackend<'_> {
        GroupBackend::new(&self.env, &self.id)
    }

    fn count(&self, turn_ms: i64, counts: &Counts) {
        let mut stats = self.stats.borrow_mut();
        stats.iterations += 1;
        stats.evaluations += counts.evaluations;
        stats.failures += counts.failures;
        stats.partial += counts.partial;
        stats.last_ms = turn_ms;
        stats.last_duration_ms = counts.duration_ms;
        stats.last_samples = counts.samples;
    }
}

/// The progress of a group whose state is restored.
struct Turns<'a> {
    group: &'a LedGroup,
    next_ms: i64,
    /// The last turn that ran without an outage.
    completed_ms: i64,
    /// Nothing is evaluated before this time: see [`backlog_wait_ms`].
    resumes_ms: i64,
    /// The turns whose recording rules have yet to run.
    missed: BTreeSet<i64>,
    /// Whether filling waits for the next turn, because it would fail now.
    is_fill_paused: bool,
    was_failing: bool,
    /// Whether the last turn failed because of an outage.
    had_outage: bool,
    /// Set while another node may have led the group: the state that is being read to find out.
    stored: Option<Rc<GroupState>>,
    /// What is left of [`OVERLAPPING_TURNS`].
    overlapping_turns: u32,
}

impl<'a> Turns<'a> {
    fn new(group: &'a LedGroup, next_ms: i64, restored: Restored) -> Self {
        let previous_ms = next_ms - group.grid().interval_ms();
        let mut turns = Self {
            group,
            next_ms,
            completed_ms: restored.last_turn_ms.unwrap_or(previous_ms),
            resumes_ms: 0,
            missed: BTreeSet::from_iter(restored.missed_ms),
            is_fill_paused: false,
            was_failing: false,
            had_outage: false,
            stored: None,
            overlapping_turns: 0,
        };
        // Recorded series may have ended long ago for lack of results, without any outage.
        if restored.alerts > 0 || !turns.missed.is_empty() {
            turns.wait_for_backlog();
        }

        // The gap has postponed the pending alerts here, but not on a leader that was cut off.
        let has_gap = previous_ms - turns.completed_ms > group.grid().interval_ms();
        if has_gap && restored.alerts > 0 && group.env.config().discovery.is_cluster() {
            turns.overlapping_turns = OVERLAPPING_TURNS;
        }
        turns
    }

    fn wait_for_backlog(&mut self) {
        let now_ms = self.group.env.now_ms();
        let outage_ms = now_ms - self.completed_ms - self.group.grid().interval_ms();
        self.resumes_ms = now_ms + backlog_wait_ms(outage_ms);
    }

    /// Evaluates or fills one turn, or waits.
    async fn step(&mut self) {
        let group = self.group;
        let grid = group.grid();
        let now_ms = group.env.now_ms();

        // The interval was edited, or the clock was set back.
        if !grid.contains(self.next_ms) || self.next_ms > now_ms + grid.interval_ms() {
            self.next_ms = grid.after(now_ms);
            self.resumes_ms = self.resumes_ms.min(self.next_ms);
            self.completed_ms = self.completed_ms.min(now_ms);
            self.missed.retain(|ms| *ms <= now_ms);
        }

        if group.awaits_backlog.get() || now_ms < self.resumes_ms {
            let wait_ms =
                if now_ms < self.resumes_ms { self.resumes_ms - now_ms } else { SLEEP_MS_MAX };
            group.sleep(wait_ms).await;
            self.skip_to(grid.at_or_before(group.env.now_ms()));
        } else if now_ms >= self.next_ms {
            Box::pin(self.evaluate(grid.at_or_before(now_ms))).await;
        } else if let Some(&turn_ms) = self.missed.first().filter(|_| !self.is_fill_paused) {
            Box::pin(self.fill(turn_ms)).await;
        } else {
            group.sleep(self.next_ms - now_ms).await;
        }
    }

    /// Leaves the turns before `turn_ms` to be filled, and returns how many they are.
    fn skip_to(&mut self, turn_ms: i64) -> u64 {
        let grid = self.group.grid();
        let oldest_ms =
            turn_ms - self.group.env.settings.outage_tolerance_ms.max(grid.interval_ms());
        let skipped = (turn_ms - self.next_ms).max(0) / grid.interval_ms();

        self.group.note_running(self.group.env.now_ms());
        if self.group.was_paused.take() && skipped > 0 {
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

        let mut backend = group.backend();
        if let Some(stored) = self.stored.clone() {
            match self.adopt_if_newer(stored, turn_ms).await {
                Ok(()) => group.sleep(self.resumes_ms - group.env.now_ms()).await,
                Err(error) => backend.error = Some(BackendError::Unavailable(error.to_string())),
            }
            if group.env.now_ms() < self.resumes_ms || group.has_ended() {
                return;
            }
        } else if self.overlapping_turns > 0 {
            self.overlapping_turns -= 1;
            self.adopt_firing(turn_ms).await;
            if group.has_ended() {
                return;
            }
        }

        let counts = group.limited(group.state().evaluate(turn_ms, &backend)).await;
        group.count(turn_ms, &counts);
        self.log_failure(&counts);
        self.next_ms = group.grid().after(turn_ms);

        let failure = backend.failure.get();
        self.is_fill_paused = failure.is_some() && counts.recording_failures > 0;
        if self.is_fill_paused {
            self.missed.insert(turn_ms);
        }
        self.had_outage = failure == Some(Failure::Outage);
        if self.had_outage {
            self.expect_other_leader();
        } else {
            self.completed_ms = turn_ms;
        }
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
        self.stored = None;

        // The turn after the completed one may be this node's own, of which a part was stored.
        let own_ms = group.grid().after(self.completed_ms);
        if let Some(last_ms) = restored.last_turn_ms.filter(|last_ms| *last_ms > own_ms) {
            stored.update(&group.definition.borrow(), group.env.settings.clone());
            group.state.replace(stored).end_failure(group.env.now_ms(), &group.backend());
            self.completed_ms = last_ms;
        }

        self.missed.extend(restored.missed_ms);
        if self.had_outage {
            self.wait_for_backlog();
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

    async fn fill(&mut self, turn_ms: i64) {
        let group = self.group;
        let backend = group.backend();
        let is_filled = group.limited(group.state().fill(turn_ms, &backend)).await;

        group.stats.borrow_mut().filled += u64::from(is_filled);
        self.is_fill_paused = !is_filled && backend.failure.get().is_some();
        if !self.is_fill_paused {
            self.missed.remove(&turn_ms);
        }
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
