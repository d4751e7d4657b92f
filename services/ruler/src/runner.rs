//! The task that runs a group on its leader: restores the group's state, evaluates it on schedule,
//! and backfills missed evaluations in between.
//!
//! Always holds: no rule is evaluated on state that another leader may have made outdated.

mod turns;

use crate::backend::{Environment, GroupBackend};
use m3_io::{CoreId, Either, Notify, race, time, yield_now};
use m3_metric::btree;
use m3_ruler::compiled::CompiledGroup;
use m3_ruler::group::{Counts, GroupState, Listing, Progress, Restored, RuleError, late_inputs};
use m3_ruler::id::GroupId;
use m3_ruler::inputs::{Lags, LateInputs};
use m3_ruler::schedule::Grid;
use m3_state::message::NodeMessage;
use m3_state::ruler::{RulerMessage, StatusRequest};
use m3_status::problems::Topic;
use m3_telemetry::GroupStats;
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A slower evaluation stops counting against `ruler.concurrency`, so that heavy groups cannot keep
/// others waiting. Its queries share the core like those of clients.
const COUNTED_FOR: Duration = Duration::from_millis(100);
/// The longest pause after a failed attempt to restore or remove a group.
const RETRY_MS_MAX: i64 = 5_000;
/// How often a group checks whether an import has delivered the state of its alerts.
const IMPORT_POLL_MS: i64 = 200;
const REMOVE_ATTEMPTS_MAX: usize = 12;
/// The longest single sleep, so that a step of the wall clock is noticed within this time.
const SLEEP_MS_MAX: i64 = 10_000;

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
    /// Whether there is a status to report: the state was restored, or an attempt has left its
    /// error.
    has_status: Cell<bool>,
    /// `None` until the state is restored.
    progress: Cell<Option<Progress>>,
    is_edited: Cell<bool>,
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
            progress: Cell::new(None),
            is_edited: Cell::new(false),
            end: Cell::new(None),
            changed: Notify::new(),
            stats: RefCell::default(),
            env,
            id,
        }
    }

    pub(crate) fn update(&self, definition: &Arc<CompiledGroup>) {
        if !Arc::ptr_eq(&self.definition.replace(Arc::clone(definition)), definition) {
            self.state().update(definition, self.env.settings.clone());
            self.is_edited.set(true);
        }
        self.changed.notify_waiters();
    }

    /// Makes the group's task end after its current evaluation. `end` says whether the group was
    /// deleted or has moved.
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

    pub(crate) async fn lags(&self) -> Option<Lags> {
        Some(self.state().lags(self.progress.get()?, self.env.now_ms(), &self.backend()).await)
    }

    async fn late_inputs(&self, turn_ms: i64) -> LateInputs {
        let read = async |wanted| {
            let message = |reply| NodeMessage::Ruler(Box::new(RulerMessage::Lags(wanted, reply)));
            btree::map(self.env.core.port.call(CoreId::FIRST, message).await.unwrap_or_default())
        };
        Box::pin(late_inputs(&self.id, turn_ms, &self.backend(), read)).await
    }

    fn report_loss(&self, restored: &Restored) {
        if let Some(error) = &restored.loss {
            let GroupId { file, name, .. } = &self.id;
            let text = format!(
                "the state of the group {name:?} in {file} is not restored, so its alerts start \
                 over and its gaps stay: {error}"
            );
            self.env.core.problems.note(Topic::Rules, "restore", text);
        }
    }

    pub(crate) fn stats(&self) -> GroupStats {
        let rules = self.definition.borrow().rules.len() as u64;
        GroupStats { rules, interval_ms: self.grid().interval_ms(), ..*self.stats.borrow() }
    }

    /// Resends firing alerts if the group has not been evaluated for two intervals, so that they do
    /// not expire in Alertmanager.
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
        let is_cut_off = match self.restore().await {
            Some((next_ms, restored)) => turns::run(self, next_ms, restored).await,
            None => true,
        };

        match self.end.get() {
            Some(End::Deleted) => self.remove().await,
            // This node was cut off from the cluster, and may have fired `M3ringRuleFailing`. The
            // node that takes over the group does not know of that alert, so it is resolved here.
            Some(End::Moved) if is_cut_off => {
                self.state().end_failure(self.env.now_ms(), &self.backend())
            }
            Some(End::Moved) | None => {}
        }
    }

    /// Restores the group's state, retrying until that succeeds. Returns the time of the first
    /// evaluation and what was restored, or `None` if the group has ended first.
    async fn restore(&self) -> Option<(i64, Restored)> {
        while !self.env.core.shared.import.has_alerts() && !self.has_ended() {
            self.sleep(IMPORT_POLL_MS).await;
        }

        let mut has_failed = false;
        let mut alerts_read = time::now();
        while !self.has_ended() {
            let grid = self.grid();
            let now_ms = self.env.now_ms();
            let restored = self.limited(self.state().restore(now_ms, &self.backend())).await;
            self.has_status.set(true);

            let error = match restored {
                Ok(restored) => return Some((grid.after(now_ms - 1), restored)),
                Err(error) => error,
            };
            // The first failure is not counted, since it is common on a node that has just started.
            if std::mem::replace(&mut has_failed, true) {
                self.stats.borrow_mut().failures += 1;
            }
            tracing::debug!(file = self.id.file, group = self.id.name, %error, "not restored");

            // The node that evaluated the group last may be down, so nobody resends its alerts.
            // They are read from whichever replicas respond, and resent so that they do not expire.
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
            if self.state().may_be_moving(&self.backend()) {
                self.sleep(self.env.settings.removal_delay_ms).await;
            }
        }

        for _ in 0..REMOVE_ATTEMPTS_MAX {
            let removed = self.state().remove(self.env.now_ms(), &self.backend()).await;
            if removed.is_ok() || self.env.core.stop.is_closed() {
                return;
            }
            self.sleep(RETRY_MS_MAX).await;
        }
    }

    /// Runs `work` once fewer than `ruler.concurrency` evaluations are running. Work that takes
    /// longer than [`COUNTED_FOR`] goes on, but no longer counts against that limit.
    async fn limited<T>(&self, work: impl Future<Output = T>) -> T {
        let permit = self.env.evaluations.acquire(1).await;
        let mut work = pin!(work);
        if let Either::Left(done) = race(work.as_mut(), time::sleep(COUNTED_FOR)).await {
            return done;
        }

        drop(permit);
        work.await
    }

    /// Sleeps for `ms`, but at most [`SLEEP_MS_MAX`]. Returns early if the group changes or the
    /// node stops.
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
