//! A rule group on the node that leads (evaluates) it: its rules, their alerts, and the series that
//! they wrote.
//!
//! A *turn* is one evaluation of the group, and the *grid* is the times at which turns are due. To
//! *fill* a turn is to run its recording rules later, after the turn was missed.
//!
//! The leader calls [`GroupState::restore`] until it succeeds, then [`GroupState::evaluate`] at
//! each time of the grid, and [`GroupState::fill`] for missed turns. The submodules are:
//!
//! - `evaluator` runs one rule, and `turn` runs all rules and batches their writes.
//! - `rule`, `alert` and `series` keep a rule's state, and `restore` reads it back from storage.
//! - `lags`, `namesakes` and `removal` deal with the rules of other groups.
//! - `sources`, `backlog` and `gaps` find out whether samples that a rule reads are missing.
//!
//! Always holds: no borrow lasts over an `await`, and the state is valid at each `await`, so a
//! future may be dropped. Evaluating, filling, restoring and removing must not overlap; the other
//! methods may be called at any time. A turn's time lies on the grid, and the time of its queries
//! and samples is earlier by the query offset.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use m3_metric::Labels;

pub use crate::backend::{Backend, BackendError, Notification, QueryResult, Sample};
use crate::compiled::{ALERT_NAME, CompiledGroup};
use crate::file::Group;
use crate::id::GroupId;
use crate::limits::OUTAGE_TOLERANCE_MS;
use crate::memory::{Account, Charge, NoMemory};
use crate::schedule::{Grid, group_hash};
use crate::status::{GroupStatus, NEVER, rfc3339, seconds};
use alert::{Alerts, Doubt, Instance, Status};
pub use lags::{Progress, late_inputs};
use namesakes::may_be_moving;
use origin::Origin;
use rule::{ActiveRule, RuleState};
use turn::{Mode, Turn};

mod alert;
mod backlog;
mod batch;
mod evaluator;
mod gaps;
mod lags;
mod namesakes;
mod origin;
mod removal;
mod restore;
mod rule;
mod series;
mod sources;
#[cfg(test)]
mod tests;
mod turn;

/// The name of the built-in alert that a group sends while its rules fail.
pub const FAILING_ALERT: &str = "M3ringRuleFailing";
/// [`FAILING_ALERT`] fires after this many failures in a row.
const FAILURES_TO_ALERT: u32 = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The interval of groups that set none.
    pub interval_ms: i64,
    /// The query offset of groups that set none.
    pub query_offset_ms: i64,
    /// Evaluation uses these labels only in templates. The notifier adds them to alerts later.
    pub external_labels: Labels,
    pub external_url: String,
    pub resend_delay_ms: i64,
    /// How far back state is restored, and how long the alerts of a failing rule are resent.
    pub outage_tolerance_ms: i64,
    /// The lookback of the backend's queries. Restoring needs it to detect stale markers.
    pub lookback_ms: i64,
    /// How long a removed rule keeps its alerts and series, since the rule may be about to be added
    /// to another group.
    pub removal_delay_ms: i64,
}

impl Settings {
    fn grid_of(&self, group: &Group, hash: u64) -> Grid {
        Grid::new(hash, group.interval_ms.unwrap_or(self.interval_ms), group.eval_offset_ms)
    }

    fn offset_of(&self, group: &Group) -> i64 {
        group.query_offset_ms.unwrap_or(self.query_offset_ms)
    }

    /// The query offset that the rule group would have in a Prometheus with the same configuration.
    /// If no offset is configured, that is zero, whereas this node defaults to 30 s.
    fn prometheus_offset_of(&self, group: &Group) -> i64 {
        let is_default = self.query_offset_ms == Self::default().query_offset_ms;
        group.query_offset_ms.unwrap_or(if is_default { 0 } else { self.query_offset_ms })
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            interval_ms: 60_000,
            query_offset_ms: 30_000,
            external_labels: Labels::default(),
            external_url: String::new(),
            resend_delay_ms: 60_000,
            outage_tolerance_ms: OUTAGE_TOLERANCE_MS,
            lookback_ms: 300_000,
            removal_delay_ms: 0,
        }
    }
}

/// Why a rule or a restore failed. The messages are those of Prometheus where it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error(transparent)]
    Query(BackendError),
    #[error("could not write the result: {0}")]
    Write(BackendError),
    #[error("partial data: {}", .0.join("; "))]
    Partial(Vec<String>),
    #[error("{0} is out of date, because a rule that it depends on failed or has not run yet")]
    OutdatedInput(String),
    #[error("{0}")]
    Deltas(String),
    #[error("waits until the missed evaluations of {0} are recorded")]
    AwaitedInput(String),
    #[error("the group waits for the samples that senders could not write during an outage")]
    AwaitedBacklog,
    #[error("waits for the next scrape of targets that nobody has scraped for a time")]
    AwaitedScrape,
    #[error("its alerts keep firing while its range includes a time in which nobody has scraped")]
    IncompleteRange,
    #[error("waits until the history in its range is imported")]
    AwaitedImport,
    #[error("waits for its query offset to pass, since Prometheus has evaluated that time")]
    EvaluatedByPrometheus,
    #[error("waits until the node has recorded a metric that Prometheus recorded before")]
    AwaitedRecording,
    #[error("rule result is not a vector or scalar")]
    NotVector,
    #[error("vector contains metrics with the same labelset after applying {0} labels")]
    SameLabels(&'static str),
    #[error("exceeded limit of {max} with {count} {what}")]
    Limit { max: usize, count: usize, what: &'static str },
    #[error(transparent)]
    Memory(#[from] NoMemory),
    #[error("could not restore the state of the group: {0}")]
    Restore(Box<RuleError>),
}

/// The counters of one evaluation of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub evaluations: u64,
    pub failures: u64,
    /// The failures of recording rules. If there are any, this evaluation should be backfilled.
    pub recording_failures: u64,
    /// Recording rules that were skipped because their inputs have gaps. They should be backfilled
    /// too.
    pub postponed: u64,
    /// Rules that were evaluated on partial data.
    pub partial: u64,
    /// Samples that were written, with stale markers.
    pub samples: u64,
    pub duration_ms: i64,
}

/// What a group's new leader has found in storage when it restored the group's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    /// The times of the missed evaluations that must be backfilled, oldest first.
    pub missed_ms: Vec<i64>,
    /// The time of the last evaluation, within the outage tolerance, that stored a recorded sample
    /// or an active alert.
    pub last_turn_ms: Option<i64>,
    /// The number of pending and firing alerts that were restored.
    pub alerts: usize,
    /// The error because of which the state of some rules was not restored.
    pub loss: Option<RuleError>,
}

/// One group's part of a response of the rules or alerts API.
#[derive(Debug)]
pub struct Listing {
    pub status: GroupStatus,
    /// The number of rules whose alerts are left out for lack of memory.
    pub rules_without_alerts: usize,
    /// The memory charged for the copies of the alerts in `status`.
    pub memory: Charge,
}

/// A group with the node's settings applied. A running evaluation keeps the definition that it
/// began with, even if the group is edited meanwhile.
struct Definition {
    name: String,
    file: String,
    tenant: Labels,
    settings: Settings,
    grid: Grid,
    /// Whether the group sets `eval_offset`. Other groups are then likely to run at the same times,
    /// so the time of a sample does not show which group wrote it.
    shares_grid: bool,
    offset_ms: i64,
    /// The query offset that Prometheus has for the group.
    prometheus_offset_ms: i64,
    limit: usize,
    allows_partial_data: bool,
    rules: Vec<ActiveRule>,
    compiled: Arc<CompiledGroup>,
    /// See [`GroupState::retire`].
    retired_memory: RefCell<Charge>,
    /// If this is set, every rule fails with it.
    failure: Cell<Option<NoMemory>>,
}

impl Definition {
    fn new(compiled: &Arc<CompiledGroup>, file: &str, settings: Settings) -> Self {
        let CompiledGroup { header: group, tenant, accounts, rules, .. } = &**compiled;
        let hash = group_hash(tenant, file, &group.name);
        Self {
            name: group.name.clone(),
            file: file.into(),
            grid: settings.grid_of(group, hash),
            shares_grid: group.eval_offset_ms.is_some(),
            offset_ms: settings.offset_of(group),
            prometheus_offset_ms: settings.prometheus_offset_of(group),
            limit: group.limit,
            allows_partial_data: group.allows_partial_data,
            rules: rules.iter().map(|rule| ActiveRule::new(rule, &accounts.results)).collect(),
            compiled: Arc::clone(compiled),
            retired_memory: RefCell::new(accounts.results.charge()),
            failure: Cell::new(compiled.failure),
            tenant: tenant.clone(),
            settings,
        }
    }

    fn account(&self) -> &Arc<Account> {
        &self.compiled.accounts.results
    }

    fn check_loaded(&self) -> Result<(), NoMemory> {
        self.failure.get().map_or(Ok(()), Err)
    }

    /// Whether `id` names this group. The caller must know that the tenant is the same.
    fn is(&self, id: &GroupId) -> bool {
        self.name == id.name && self.file == id.file
    }

    /// The time between two notifications of a firing alert: the resend delay or the group's
    /// interval, whichever is longer. See [`crate::expiry`].
    fn period_ms(&self) -> i64 {
        self.settings.resend_delay_ms.max(self.grid.interval_ms())
    }

    /// How far back the group's stored state is still used after an outage: the configured outage
    /// tolerance, but at least two intervals, so that it always includes the previous evaluation.
    fn tolerance_ms(&self) -> i64 {
        self.settings.outage_tolerance_ms.max(2 * self.grid.interval_ms())
    }
}

/// Held while a group is evaluated, filled, restored or removed.
struct Exclusive<'a>(&'a Cell<bool>);

impl<'a> Exclusive<'a> {
    fn new(is_busy: &'a Cell<bool>) -> Self {
        assert!(!is_busy.replace(true), "two operations change the state of a group at once");
        Self(is_busy)
    }
}

impl Drop for Exclusive<'_> {
    fn drop(&mut self) {
        self.0.set(false);
    }
}

pub struct GroupState {
    definition: RefCell<Rc<Definition>>,
    /// Rules that an edit has removed. They stay here until their series are marked stale and their
    /// alerts are resolved.
    removed: RefCell<Vec<Rc<ActiveRule>>>,
    /// Holds [`FAILING_ALERT`].
    failing: RefCell<Alerts>,
    restore_failures: Cell<u32>,
    first_restore_ms: Cell<Option<i64>>,
    /// Whether an evaluation has begun and not ended. It stays set if the evaluation's future is
    /// dropped.
    is_in_turn: Cell<bool>,
    /// See [`Exclusive`].
    is_busy: Cell<bool>,
    last_turn_ms: Cell<Option<i64>>,
    duration_ms: Cell<i64>,
}

impl GroupState {
    #[must_use]
    pub fn new(group: &Arc<CompiledGroup>, file: &str, settings: Settings) -> Self {
        Self {
            definition: RefCell::new(Rc::new(Definition::new(group, file, settings))),
            removed: RefCell::default(),
            failing: RefCell::default(),
            restore_failures: Cell::new(0),
            first_restore_ms: Cell::new(None),
            is_in_turn: Cell::new(false),
            is_busy: Cell::new(false),
            last_turn_ms: Cell::new(None),
            duration_ms: Cell::new(0),
        }
    }

    /// The group's schedule: the evenly spaced times at which it is evaluated. [`Self::update`] may
    /// change it.
    #[must_use]
    pub fn grid(&self) -> Grid {
        self.definition().grid
    }

    #[must_use]
    pub fn query_offset_ms(&self) -> i64 {
        self.definition().offset_ms
    }

    /// Runs all rules once, in order.
    pub async fn evaluate(&self, time_ms: i64, backend: &impl Backend) -> Counts {
        let _exclusive = Exclusive::new(&self.is_busy);
        // The previous evaluation was canceled before its end, and this one might be too. So the
        // firing alerts are sent first, or they could expire in Alertmanager.
        if self.is_in_turn.replace(true) {
            self.resend(time_ms, backend).await;
        }

        let group = self.definition();
        let counts = Turn::new(&group, time_ms, Mode::Live, backend).evaluate().await;

        // Read the group's definition again. If it was edited during this evaluation, `group` is
        // outdated and still has the rules that the edit removed.
        let current = self.definition();
        let mut removed = self.removed.borrow().clone();
        removed.retain(|rule| !may_be_moving(&current, rule, backend));
        // After an error the removed rules keep their series, so the next evaluation tries again to
        // mark them stale.
        let _ = removal::end_rules(&current, &removed, &current.rules, time_ms, backend).await;
        self.removed.borrow_mut().retain(|rule| !rule.state.borrow().is_empty());

        let failure = group.rules.iter().find_map(|rule| {
            let state = rule.state.borrow();
            let error = state.error.as_ref().filter(|_| state.failures >= FAILURES_TO_ALERT)?;
            Some(format!("{}: {error}", rule.source.name))
        });
        self.report_failure(failure, time_ms, backend);

        self.is_in_turn.set(false);
        self.last_turn_ms.set(Some(time_ms));
        self.duration_ms.set(counts.duration_ms);
        counts
    }

    /// Restores the group's alerts and series from the samples that it wrote before, on this or
    /// another node. `time_ms` is the time of the first evaluation to come, or the current time;
    /// evaluations before it may count as missed. After an error, call this again with the new
    /// current time.
    pub async fn restore(
        &self,
        time_ms: i64,
        backend: &impl Backend,
    ) -> Result<Restored, RuleError> {
        let _exclusive = Exclusive::new(&self.is_busy);
        let group = self.definition();
        if let Some(failure) = group.compiled.failure {
            group.rules[0].state.borrow_mut().set_restore_error(Some(&failure.into()));
            return Ok(Restored::default());
        }

        let first_ms = self.first_restore_ms.get().unwrap_or(time_ms);
        self.first_restore_ms.set(Some(first_ms));

        let is_lenient = self.restore_failures.get() >= FAILURES_TO_ALERT;
        let has_alerted = !self.failing.borrow().is_empty();
        let outcome = restore::restore(&group, time_ms, is_lenient, has_alerted, backend).await;
        let outcome = outcome.map_err(|error| RuleError::Restore(Box::new(error)));
        for rule in &group.rules {
            rule.state.borrow_mut().set_restore_error(outcome.as_ref().err());
        }

        if let Err(error) = &outcome {
            self.restore_failures.update(|count| count.saturating_add(1));
            // Attempts to restore follow each other quickly while a cluster starts. So the alert
            // about a failing group needs not only enough failures, but also as much time as that
            // many failed evaluations would take.
            let turns = (time_ms - first_ms) / group.grid.interval_ms() + 1;
            if turns.min(self.restore_failures.get().into()) >= FAILURES_TO_ALERT.into() {
                self.report_failure(Some(error.to_string()), time_ms, backend);
            }
        }
        outcome
    }

    /// Restores only the alerts, so that [`Self::resend`] can keep them from expiring while
    /// [`Self::restore`] keeps failing.
    ///
    /// It does no harm if `backend` returns incomplete data here, since a successful
    /// [`Self::restore`] replaces these alerts before any rule is evaluated.
    pub async fn restore_for_resending(
        &self,
        time_ms: i64,
        backend: &impl Backend,
    ) -> Result<(), RuleError> {
        restore::restore_alerts(&self.definition(), time_ms, backend).await
    }

    #[must_use]
    pub fn has_pending_alerts(&self) -> bool {
        let is_pending = |rule: &ActiveRule| {
            rule.state.borrow().alerts.active.values().any(|alert| !alert.is_firing())
        };
        self.definition().rules.iter().any(is_pending)
    }

    /// Marks as firing the alerts that are pending here, but that another node has already fired
    /// for this group according to storage. `stored` must be a fresh state of the same group, into
    /// which the stored alerts are read.
    pub async fn adopt_firing(
        &self,
        stored: &Self,
        time_ms: i64,
        backend: &impl Backend,
    ) -> Result<(), RuleError> {
        let stored = stored.definition();
        restore::restore_alerts(&stored, time_ms, backend).await?;

        let group = self.definition();
        // If the group was edited meanwhile, the two lists of rules cannot be paired by position.
        if Arc::ptr_eq(&group.compiled, &stored.compiled) {
            for (rule, other) in group.rules.iter().zip(&stored.rules) {
                backend.pause().await;
                rule.state.borrow_mut().alerts.adopt_firing(&other.state.borrow().alerts);
            }
        }
        Ok(())
    }

    /// Backfills a missed or failed evaluation: runs the recording rules for `time_ms`, and returns
    /// whether all succeeded. Later evaluations may have run already. Backfill the oldest time
    /// first, so that stale markers land at the right times.
    pub async fn fill(&self, time_ms: i64, backend: &impl Backend) -> bool {
        let _exclusive = Exclusive::new(&self.is_busy);
        Turn::new(&self.definition(), time_ms, Mode::Fill, backend).evaluate().await.failures == 0
    }

    /// Like [`Self::fill`], but skips the rules that are currently failing. Rules that read the
    /// results of the healthy rules then need not wait until the failing ones recover.
    pub async fn fill_in_part(&self, time_ms: i64, backend: &impl Backend) {
        let _exclusive = Exclusive::new(&self.is_busy);
        Turn::new(&self.definition(), time_ms, Mode::PartialFill, backend).evaluate().await;
    }

    /// Sends the firing alerts that are due for resending. It is called while evaluations are late
    /// or waiting, so that the alerts do not expire in Alertmanager.
    pub async fn resend(&self, now_ms: i64, backend: &impl Backend) {
        let group = self.definition();
        notify(backend, due_failures(&mut self.failing.borrow_mut(), &group, now_ms));

        // A running evaluation sends a rule's alerts itself once it has written their samples. They
        // are sent from here only if that write has taken a whole interval.
        let may_send = |state: &RuleState| {
            state.writing_since_ms.is_none_or(|ms| now_ms - ms >= group.grid.interval_ms())
        };
        for rule in &group.rules {
            backend.pause().await;
            rule.send_due(Status::Firing, &group, now_ms, backend, may_send).await;
        }
    }

    /// Called when the group's definition is replaced or removed, although a running evaluation may
    /// still use it. Counts the old definition against its tenant's memory limit until it is
    /// dropped. If the tenant has no room for it, the remaining rules of that evaluation fail.
    pub fn retire(&self) {
        let group = self.definition();
        if let Err(failure) = group.retired_memory.borrow_mut().grow(group.compiled.bytes) {
            group.failure.set(Some(failure));
        }
    }

    /// Resolves [`FAILING_ALERT`], the built-in alert that reports this group's failures. Call it
    /// before dropping this state: that alert is not stored, so no later state could restore and
    /// resolve it.
    pub fn end_failure(&self, time_ms: i64, backend: &impl Backend) {
        self.report_failure(None, time_ms, backend);
    }

    /// Replaces the definition from the next evaluation on. A new rule inherits the alerts and
    /// series of an old rule with the same name and labels.
    pub fn update(&self, group: &Arc<CompiledGroup>, settings: Settings) {
        self.retire();
        let mut new = Definition::new(group, &self.definition().file, settings);
        let mut previous = self.definition().rules.clone();
        previous.extend(self.removed.take().into_iter().map(Rc::unwrap_or_clone));

        let mut left = rule::inherit_state(&mut new.rules, previous.iter());
        // The interval has grown, so the alerts that were sent could expire in Alertmanager before
        // the next evaluation. They are sent again with a later end.
        if new.period_ms() > self.definition().period_ms() {
            new.rules.iter().for_each(|rule| rule.state.borrow_mut().alerts.mark_unsent());
        }
        self.definition.replace(Rc::new(new));

        // A removed rule without alerts and series needs no cleanup, unless a running evaluation
        // shares its state and may still add some.
        left.retain(|rule| Rc::strong_count(&rule.state) > 1 || !rule.state.borrow().is_empty());
        for rule in &left {
            let mut state = rule.state.borrow_mut();
            state.removed_bytes = rule.bytes;
            state.update_memory();
        }

        self.removed.replace(left.into_iter().cloned().map(Rc::new).collect());
    }

    /// Restores the stored alerts of rules that [`Self::update`] has added, and resends firing
    /// alerts, so that none expires in Alertmanager before the next evaluation.
    pub async fn continue_alerts(&self, now_ms: i64, backend: &impl Backend) {
        // After an error, the next evaluation tries the restore again.
        let _ = restore::restore_added(&self.definition(), now_ms, backend).await;
        self.resend(now_ms, backend).await;
    }

    /// Whether [`Self::remove`] should wait, because a rule with alerts or series may be about to
    /// appear in another group.
    pub fn may_be_moving(&self, backend: &impl Backend) -> bool {
        let group = self.definition();
        let removed = self.removed.borrow();
        let mut rules = group.rules.iter().chain(removed.iter().map(Rc::as_ref));
        rules.any(|rule| !rule.state.borrow().is_empty() && may_be_moving(&group, rule, backend))
    }

    /// Ends a deleted group: resolves its alerts and marks its series stale. It can be repeated
    /// after an error. Do not call it for a group that moves to another node; just drop the state.
    pub async fn remove(&self, time_ms: i64, backend: &impl Backend) -> Result<(), BackendError> {
        let _exclusive = Exclusive::new(&self.is_busy);
        let group = self.definition();
        let mut rules = self.removed.borrow().clone();
        rules.extend(group.rules.iter().cloned().map(Rc::new));

        self.report_failure(None, time_ms, backend);
        removal::end_rules(&group, &rules, &[], time_ms, backend).await
    }

    /// The name and the error of the first rule that has one.
    #[must_use]
    pub fn first_error(&self) -> Option<(String, RuleError)> {
        self.definition().rules.iter().find_map(|rule| {
            let error = rule.state.borrow().error.clone()?;
            Some((rule.source.name.clone(), error))
        })
    }

    /// The status of the group and its rules. A rule's alerts are included only if `wants_alerts`
    /// returns true for the rule's name.
    pub async fn list(
        &self,
        wants_alerts: impl Fn(&str) -> bool,
        backend: &impl Backend,
    ) -> Listing {
        let group = self.definition();
        let mut memory = group.compiled.accounts.listed_alerts.charge();
        let mut rules = Vec::with_capacity(group.rules.len());
        let mut rules_without_alerts = 0;

        for rule in &group.rules {
            backend.pause().await;
            let mut status = rule.status();
            if let Some(alerting) = status.alerting.as_mut().filter(|_| wants_alerts(&status.name))
            {
                let alerts = rule.list_alerts(&mut memory, backend).await;
                rules_without_alerts += usize::from(alerts.is_none());
                alerting.alerts = Some(alerts.unwrap_or_default());
            }
            rules.push(status);
        }

        let status = GroupStatus {
            name: group.name.clone(),
            file: group.file.clone(),
            rules,
            interval: seconds(group.grid.interval_ms()),
            limit: group.limit,
            evaluation_time: seconds(self.duration_ms.get()),
            last_evaluation: self.last_turn_ms.get().map_or_else(|| NEVER.into(), rfc3339),
        };
        Listing { status, rules_without_alerts, memory }
    }

    fn definition(&self) -> Rc<Definition> {
        self.definition.borrow().clone()
    }

    /// Fires [`FAILING_ALERT`] with `failure` as its description, or resolves it if `failure` is
    /// `None`. There is one such alert per group, not per rule, since an outage fails all rules.
    fn report_failure(&self, failure: Option<String>, time_ms: i64, backend: &impl Backend) {
        let group = self.definition();
        let instance = failure.map(|description| {
            let labels = [
                (ALERT_NAME, FAILING_ALERT),
                ("file", &group.file),
                ("rule_group", &group.name),
                ("severity", "critical"),
            ];
            let labels = labels.into_iter().chain(group.tenant.iter());
            let summary = format!("Rules of the group {} are failing.", group.name);
            let annotations =
                BTreeMap::from([("summary".into(), summary), ("description".into(), description)]);
            (
                series::with_labels(&Labels::default(), labels),
                Instance::new(annotations, 1.0, Origin::default()),
            )
        });

        let mut failing = self.failing.borrow_mut();
        failing.advance(instance.into_iter().collect(), 0, 0, time_ms, |_| Doubt::None);
        notify(backend, due_failures(&mut failing, &group, time_ms));
        notify(backend, failing.take_due(Status::Resolved, &group, "", time_ms));
        // The resolution is sent only once. Another node that is still cut off from the cluster may
        // be firing the same alert, and each repetition would resolve it again.
        failing.resolved.clear();
    }
}

/// The notifications that are due for [`FAILING_ALERT`] while it fires.
///
/// A node that may have been replaced sends other alerts only if Alertmanager already has them.
/// This alert is about the node's own failures, which no other node's evaluation can contradict. It
/// must arrive even if the first attempt to send it has failed.
fn due_failures(failing: &mut Alerts, group: &Definition, now_ms: i64) -> Vec<Notification> {
    let mut due = failing.take_due(Status::Firing, group, "", now_ms);
    for notification in &mut due {
        notification.next_turn_ms = notification.ends_at_ms;
    }
    due
}

fn notify(backend: &impl Backend, notifications: Vec<Notification>) {
    if !notifications.is_empty() {
        backend.notify(notifications);
    }
}
