//! One rule on its group's leader: its definition with its alerts, series and health.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use super::alert::{Alert, Alerts, Status};
use super::series::LiveSeries;
use super::{Backend, Definition, RuleError};
use crate::compiled::CompiledRule;
use crate::memory::{Account, Charge};
use crate::status::{AlertState, AlertStatus, Health, RuleStatus, rfc3339, seconds};
use crate::template::table_link;

#[derive(Clone)]
pub(super) struct ActiveRule {
    pub(super) compiled: Arc<CompiledRule>,
    pub(super) state: Rc<RefCell<RuleState>>,
}

impl Deref for ActiveRule {
    type Target = CompiledRule;

    fn deref(&self) -> &CompiledRule {
        &self.compiled
    }
}

pub(super) struct RuleState {
    pub(super) alerts: Alerts,
    pub(super) series: LiveSeries,
    /// The time of the latest evaluation that had a result.
    pub(super) newest_ms: Option<i64>,
    /// The time of the evaluation whose result is waiting to be written.
    pub(super) writing_since_ms: Option<i64>,
    /// The time of the latest evaluation that this recording rule has skipped for its inputs, or
    /// failed with a transient error. A backfill may still record it.
    pub(super) unrecorded_ms: Option<i64>,
    /// Set if the last evaluation read the result of a rule that fails or has not run yet. The
    /// value is how many groups away that rule is: see [`crate::inputs::Lag::Outdated`].
    pub(super) outdated_hops: Option<u8>,
    /// Whether the rule has yet to look in storage for alerts to take over, as after an edit has
    /// added it.
    pub(super) needs_restore: bool,
    pub(super) health: Health,
    pub(super) error: Option<RuleError>,
    /// The number of consecutive failed evaluations.
    pub(super) failures: u32,
    pub(super) last_turn_ms: Option<i64>,
    pub(super) duration_ms: i64,
    /// The memory of the last result of its query.
    pub(super) result_bytes: usize,
    /// The memory of the rule's definition, once its group no longer has it.
    pub(super) removed_bytes: usize,
    memory: Charge,
}

impl RuleState {
    /// Updates how much of the tenant's memory limit this rule uses. Call it after a change of the
    /// rule's alerts or series.
    pub(super) fn update_memory(&mut self) {
        self.memory.set(self.alerts.shrink() + self.series.shrink() + self.removed_bytes);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.series.is_empty() && self.alerts.is_empty()
    }

    /// Whether the rule is failing, but for no longer than the outage tolerance.
    pub(super) fn has_recent_failure(&self, group: &Definition) -> bool {
        let failing_ms = i64::from(self.failures).saturating_mul(group.grid.interval_ms());
        (1..=group.tolerance_ms()).contains(&failing_ms)
    }

    pub(super) fn set_restore_error(&mut self, error: Option<&RuleError>) {
        self.health = if error.is_some() { Health::Err } else { Health::Unknown };
        self.error = error.cloned();
    }
}

/// Gives each new rule the state of an old rule with the same name and labels, preferring one that
/// also has the same expression. Returns the old rules whose state no new rule took.
pub(super) fn inherit_state<'a>(
    new: &mut [ActiveRule],
    old: impl Iterator<Item = &'a ActiveRule>,
) -> Vec<&'a ActiveRule> {
    let mut left: Vec<_> = old.map(Some).collect();
    let mut unmatched: Vec<_> = new.iter_mut().collect();

    for needs_query in [true, false] {
        let key = |rule: &ActiveRule| (rule.identity, needs_query.then_some(rule.query_hash));
        let mut by_key: BTreeMap<_, VecDeque<_>> = BTreeMap::new();
        for slot in &mut left {
            if let Some(rule) = slot {
                by_key.entry(key(rule)).or_default().push_back(slot);
            }
        }

        unmatched.retain_mut(|rule| {
            let slot = by_key.get_mut(&key(rule)).and_then(VecDeque::pop_front);
            let Some(old) = slot.and_then(Option::take) else { return true };
            rule.state = old.state.clone();

            // The rule was removed and is now back. It may have been in another group meanwhile,
            // which may have fired or resolved its alerts, so they are read from storage again.
            let mut state = rule.state.borrow_mut();
            if std::mem::take(&mut state.removed_bytes) > 0 && !rule.is_recording() {
                state.needs_restore = true;
                state.alerts.resolved.clear();
            }
            false
        });
    }

    for rule in unmatched {
        rule.state.borrow_mut().needs_restore = !rule.is_recording();
    }
    left.into_iter().flatten().collect()
}

impl ActiveRule {
    pub(super) fn new(compiled: &Arc<CompiledRule>, account: &Arc<Account>) -> Self {
        let state = RuleState {
            alerts: Alerts::default(),
            series: LiveSeries::default(),
            newest_ms: None,
            writing_since_ms: None,
            unrecorded_ms: None,
            outdated_hops: None,
            needs_restore: false,
            health: Health::Unknown,
            error: None,
            failures: 0,
            last_turn_ms: None,
            duration_ms: 0,
            result_bytes: 0,
            removed_bytes: 0,
            memory: account.charge(),
        };
        Self { compiled: Arc::clone(compiled), state: Rc::new(RefCell::new(state)) }
    }

    pub(super) fn is(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.state, &other.state)
    }

    /// Sends the alerts that are due in batches, yielding between batches, for as long as
    /// `may_send` holds.
    pub(super) async fn send_due(
        &self,
        status: Status,
        group: &Definition,
        now_ms: i64,
        backend: &impl Backend,
        may_send: impl Fn(&RuleState) -> bool,
    ) {
        if self.state.borrow().alerts.is_empty() {
            return;
        }

        let url =
            group.settings.external_url.trim_end_matches('/').to_owned() + &table_link(&self.query);
        while may_send(&self.state.borrow()) {
            let due = self.state.borrow_mut().alerts.take_due(status, group, &url, now_ms);
            if due.is_empty() {
                break;
            }
            match status {
                Status::Firing => backend.notify(due),
                Status::Resolved => {
                    // An alert is not resolved while another with the same labels after relabeling
                    // fires, as shown by a sample in `ALERTS` at most `age_ms` old. A failing rule
                    // keeps its alerts firing without writing `ALERTS`, so that sample may be as
                    // old as the outage tolerance.
                    let age_ms = group.offset_ms + group.tolerance_ms();
                    Box::pin(backend.notify_resolved(due, age_ms)).await;
                }
            }
            backend.pause().await;
        }
    }

    /// Copies the active alerts, or returns `None` if they do not fit into `memory`.
    pub(super) async fn list_alerts(
        &self,
        memory: &mut Charge,
        backend: &impl Backend,
    ) -> Option<Vec<AlertStatus>> {
        let before = memory.bytes();
        let mut listed = Vec::new();
        let mut last = None;

        loop {
            for (labels, alert) in self.state.borrow().alerts.active_after(&mut last) {
                if memory.grow(alert.status_bytes(labels)).is_err() {
                    memory.set(before);
                    return None;
                }
                listed.push(alert.status(labels));
            }

            if last.is_none() {
                return Some(listed);
            }
            backend.pause().await;
        }
    }

    /// The rule's status for the rules API, without the list of its alerts.
    pub(super) fn status(&self) -> RuleStatus {
        let state = self.state.borrow();
        let mut status = RuleStatus::unknown(&self.source, &self.query);
        status.health = state.health;
        status.last_error = state.error.as_ref().map(ToString::to_string).unwrap_or_default();
        status.evaluation_time = seconds(state.duration_ms);
        if let Some(time_ms) = state.last_turn_ms {
            status.last_evaluation = rfc3339(time_ms);
        }

        if let Some(alerting) = &mut status.alerting {
            let idle = state.last_turn_ms.map_or(AlertState::Unknown, |_| AlertState::Inactive);
            alerting.state = state.alerts.active.values().map(Alert::state).max().unwrap_or(idle);
        }
        status
    }
}
