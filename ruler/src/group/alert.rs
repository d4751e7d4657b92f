//! The alerts of one rule: how they go from pending to firing to resolved, and when each is sent.
//!
//! Always holds: a firing alert never returns to pending.

use std::collections::BTreeMap;
use std::ops::Bound;

use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;

use super::origin::Origin;
use super::series::with_labels;
use super::{Definition, Notification, Sample};
use crate::compiled::{ALERTS, ALERTS_FOR_STATE};
use crate::expiry::PERIODS_TO_EXPIRY;
use crate::limits::ALERTS_PER_RULE_MAX;
use crate::memory::{ENTRY_BYTES, MAP_BYTES, map_bytes};
use crate::status::{AlertState, AlertStatus, label_map, rfc3339, scientific};

/// How long a resolved alert is resent, in case an Alertmanager missed it.
const RESOLVED_RETENTION_MS: i64 = 15 * 60_000;
/// The memory of one alert's entry in a `BTreeMap` whose nodes are half full.
pub(super) const ALERT_BYTES: usize = 2 * size_of::<(Labels, Alert)>() + 32;
/// The extra memory of a nonempty map of alerts: its first node has room for eleven entries.
const ALERTS_BYTES: usize = 5 * ALERT_BYTES;
/// How many bytes of alerts are copied before the task yields.
const SLICE_BYTES: usize = 128 << 10;

/// What one evaluation says about an alert.
pub(super) struct Instance {
    annotations: BTreeMap<String, String>,
    annotations_bytes: usize,
    value: f64,
    origin: Origin,
}

impl Instance {
    pub(super) fn new(annotations: BTreeMap<String, String>, value: f64, origin: Origin) -> Self {
        Self { annotations_bytes: map_bytes(&annotations), annotations, value, origin }
    }
}

/// How unreliable a query result is for an alert, because this node or cluster has missed scrapes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    #[default]
    None,
    /// The query's ranges lack some samples, so rates are too low. The alert may start firing, but
    /// a firing alert does not resolve.
    Incomplete,
    /// The targets behind the alert have not been scraped. The alert keeps its state.
    Unscraped,
}

pub(super) struct Alert {
    instance: Instance,
    active_ms: i64,
    fired_ms: Option<i64>,
    /// The time of the first evaluation whose result no longer had the alert.
    absent_since_ms: Option<i64>,
    pub(super) resolved_ms: Option<i64>,
    /// When the alert was last sent in its current state.
    pub(super) sent_ms: Option<i64>,
    /// Whether no query result has had the alert since a gap in scraping or evaluation. The alert
    /// may have expired in Alertmanager meanwhile, and sending it again would then page someone
    /// without evidence that the condition still holds.
    is_unconfirmed: bool,
}

impl Alert {
    pub(super) fn new(instance: Instance, active_ms: i64, fired_ms: Option<i64>) -> Self {
        Self {
            instance,
            active_ms,
            fired_ms,
            absent_since_ms: None,
            resolved_ms: None,
            sent_ms: None,
            is_unconfirmed: false,
        }
    }

    pub(super) fn is_firing(&self) -> bool {
        self.fired_ms.is_some()
    }

    pub(super) fn state(&self) -> AlertState {
        if self.is_firing() { AlertState::Firing } else { AlertState::Pending }
    }

    fn bytes(&self, labels: &Labels) -> usize {
        ALERT_BYTES + labels.as_bytes().len() + self.instance.annotations_bytes
    }

    /// The estimated memory of the alert in an API response, including JSON's escape sequences.
    pub(super) fn status_bytes(&self, labels: &Labels) -> usize {
        let annotations = self.instance.annotations.iter().map(|(name, text)| (&**name, &**text));
        let texts = labels.iter().chain(annotations).flat_map(<[&str; 2]>::from);
        let escapes =
            |text: &str| text.bytes().filter(|byte| matches!(byte, ..b' ' | b'"' | b'\\')).count();

        let labels_bytes = MAP_BYTES + ENTRY_BYTES * labels.iter().count();
        self.bytes(labels) + labels_bytes + 5 * texts.map(escapes).sum::<usize>()
    }

    fn is_due(&self, group: &Definition, now_ms: i64) -> bool {
        let delay_ms = group.settings.resend_delay_ms.max(1);
        self.is_firing() && self.sent_ms.is_none_or(|ms| now_ms - ms >= delay_ms)
    }

    fn keeps_firing(&self, keep_ms: i64, time_ms: i64) -> bool {
        self.is_firing() && time_ms - self.absent_since_ms.unwrap_or(time_ms) < keep_ms
    }

    pub(super) fn samples(&self, labels: &Labels, time_ms: i64) -> [Sample; 2] {
        let for_state = with_labels(labels, [(METRIC_NAME, ALERTS_FOR_STATE)]);
        [
            Sample::float(state_series(labels, self.is_firing()), time_ms, 1.0),
            Sample::float(for_state, time_ms, self.active_ms.div_euclid(1000) as f64),
        ]
    }

    pub(super) fn status(&self, labels: &Labels) -> AlertStatus {
        AlertStatus {
            labels: label_map(labels),
            annotations: self.instance.annotations.clone(),
            state: self.state(),
            active_at: rfc3339(self.active_ms),
            keep_firing_since: self.absent_since_ms.map(rfc3339),
            value: scientific(self.instance.value),
        }
    }
}

/// An alert's series in `ALERTS`.
pub(super) fn state_series(labels: &Labels, is_firing: bool) -> Labels {
    let state = if is_firing { "firing" } else { "pending" };
    with_labels(labels, [(METRIC_NAME, ALERTS), ("alertstate", state)])
}

#[derive(Clone, Copy)]
pub(super) enum Status {
    Firing,
    Resolved,
}

#[derive(Default)]
pub(super) struct Alerts {
    pub(super) active: BTreeMap<Labels, Alert>,
    pub(super) resolved: BTreeMap<Labels, Alert>,
    /// When the active alerts were last evaluated or restored.
    pub(super) confirmed_ms: i64,
    pub(super) is_restored: bool,
}

/// Returns a predicate for `take_while` that is called with each alert's size. It accepts alerts
/// until their sizes add up to [`SLICE_BYTES`], and always accepts the first.
fn within_slice() -> impl FnMut(usize) -> bool {
    let mut taken = 0;
    move |bytes| {
        taken += bytes;
        taken - bytes < SLICE_BYTES
    }
}

impl Alerts {
    pub(super) fn is_empty(&self) -> bool {
        self.active.is_empty() && self.resolved.is_empty()
    }

    pub(super) fn has_firing(&self) -> bool {
        self.active.values().any(Alert::is_firing)
    }

    /// Marks a pending alert as firing if it fires in `other`, another copy of the same rule's
    /// alerts, and began to fire there no earlier than it became pending here.
    pub(super) fn adopt_firing(&mut self, other: &Self) {
        for (labels, alert) in self.active.iter_mut().filter(|(_, alert)| !alert.is_firing()) {
            if let Some(fired) = other.active.get(labels)
                && fired.fired_ms >= Some(alert.active_ms)
            {
                alert.active_ms = alert.active_ms.min(fired.active_ms);
                alert.fired_ms = fired.fired_ms;
            }
        }
    }

    /// Frees the allocation that an emptied map keeps, and returns the estimated memory of all
    /// alerts.
    pub(super) fn shrink(&mut self) -> usize {
        let mut bytes = 0;
        for alerts in [&mut self.active, &mut self.resolved] {
            if alerts.is_empty() {
                alerts.clear();
            } else {
                bytes += ALERTS_BYTES
                    + alerts.iter().map(|(labels, one)| one.bytes(labels)).sum::<usize>();
            }
        }
        bytes
    }

    /// The next batch of active alerts, of limited size, after the cursor `last`, which is `None`
    /// at the start. Advances the cursor, and sets it to `None` when no alerts are left.
    pub(super) fn active_after(&self, last: &mut Option<Labels>) -> Vec<(&Labels, &Alert)> {
        let start = last.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut fits = within_slice();
        let later = self.active.range((start, Bound::Unbounded));
        let some: Vec<_> = later.take_while(|(labels, alert)| fits(alert.bytes(labels))).collect();

        *last = some.last().filter(|_| !fits(0)).map(|(labels, _)| Labels::clone(labels));
        some
    }

    /// How many alerts would be pending or firing after [`Self::advance`] has applied `result`:
    /// those in `result`, plus those that `keep_firing_for` (`keep_ms`) keeps firing.
    pub(super) fn count_after(
        &self,
        result: &BTreeMap<Labels, Instance>,
        keep_ms: i64,
        time_ms: i64,
    ) -> usize {
        let kept = self.active.iter().filter(|(labels, alert)| {
            alert.keeps_firing(keep_ms, time_ms) && !result.contains_key(labels)
        });
        result.len() + kept.count()
    }

    /// Applies the result of one evaluation: starts, fires and resolves alerts. `for_ms` is the
    /// rule's `for`, and `keep_ms` is its `keep_firing_for`.
    pub(super) fn advance(
        &mut self,
        mut result: BTreeMap<Labels, Instance>,
        for_ms: i64,
        keep_ms: i64,
        time_ms: i64,
        doubt_of: impl Fn(Origin) -> Doubt,
    ) {
        result.retain(|_, instance| doubt_of(instance.origin) != Doubt::Unscraped);
        self.confirmed_ms = time_ms;
        self.is_restored = false;

        // The result and the active alerts are both sorted. Merging them takes a tenth of the
        // comparisons that lookups would.
        let mut result = result.into_iter().peekable();
        let mut begun = Vec::new();
        let ended = self.active.extract_if(.., |labels, alert| {
            begun.extend(std::iter::from_fn(|| result.next_if(|(next, _)| next < labels)));
            if let Some((_, instance)) = result.next_if(|(next, _)| next == labels) {
                alert.instance = instance;
                alert.absent_since_ms = None;
                if std::mem::take(&mut alert.is_unconfirmed) {
                    alert.sent_ms = None;
                }
                return false;
            }

            let doubt = doubt_of(alert.instance.origin);
            if doubt == Doubt::Unscraped || doubt == Doubt::Incomplete && alert.is_firing() {
                alert.is_unconfirmed = true;
                return false;
            }
            alert.absent_since_ms.get_or_insert(time_ms);
            !alert.keeps_firing(keep_ms, time_ms)
        });
        let resolved = ended.filter(|(_, alert)| alert.is_firing()).map(|(labels, alert)| {
            (
                labels,
                Alert { resolved_ms: Some(time_ms), sent_ms: None, is_unconfirmed: false, ..alert },
            )
        });
        self.resolved.append(&mut resolved.collect());

        let begun = begun.into_iter().chain(result).map(|(labels, instance)| {
            self.resolved.remove(&labels);
            (labels, Alert::new(instance, time_ms, None))
        });
        self.active.append(&mut begun.collect());
        for alert in self.active.values_mut().filter(|alert| !alert.is_firing()) {
            let is_due = time_ms - alert.active_ms >= for_ms;
            let is_scraped = doubt_of(alert.instance.origin) != Doubt::Unscraped;
            alert.fired_ms = (is_due && is_scraped).then_some(time_ms);
        }
    }

    /// The time of the group's first evaluation that could change these alerts. Zero if they were
    /// restored from storage, and no query result has confirmed them yet.
    pub(super) fn next_turn_ms(&self, group: &Definition) -> i64 {
        if self.is_restored { 0 } else { self.confirmed_ms + group.grid.interval_ms() }
    }

    pub(super) fn is_firing(&self, labels: &Labels) -> bool {
        self.active.get(labels).is_some_and(Alert::is_firing)
    }

    pub(super) fn mark_unsent(&mut self) {
        self.active.values_mut().for_each(|alert| alert.sent_ms = None);
    }

    /// Stops resending resolved alerts once they are old, or if there are too many. A resolved
    /// alert that has not been sent yet is kept.
    pub(super) fn forget_resolved(&mut self, now_ms: i64) {
        let has_room = self.resolved.len() <= ALERTS_PER_RULE_MAX;
        self.resolved.retain(|_, alert| {
            let is_recent = alert.resolved_ms > Some(now_ms - RESOLVED_RETENTION_MS);
            alert.sent_ms.is_none() || (has_room && is_recent)
        });
    }

    /// The alerts to send now.
    pub(super) fn due(
        &mut self,
        status: Status,
        group: &Definition,
        now_ms: i64,
    ) -> impl Iterator<Item = (&Labels, &mut Alert)> {
        let age_ms = now_ms - self.confirmed_ms;
        let alerts = match status {
            Status::Firing => &mut self.active,
            Status::Resolved => &mut self.resolved,
        };

        let is_known = move |alert: &Alert| match status {
            Status::Firing => age_ms <= group.tolerance_ms(),
            // Repeat a resolution only if the rule has been evaluated for the current time.
            // Otherwise send it just once: another node may have fired the alert again meanwhile,
            // and a repetition would resolve that.
            Status::Resolved => age_ms <= 0 || alert.sent_ms.is_none(),
        };
        alerts.iter_mut().filter(move |(_, alert)| is_known(alert) && alert.is_due(group, now_ms))
    }

    /// Returns notifications for the next batch, of limited size, of the alerts that are due for
    /// sending, and marks those alerts as sent.
    pub(super) fn take_due(
        &mut self,
        status: Status,
        group: &Definition,
        url: &str,
        now_ms: i64,
    ) -> Vec<Notification> {
        let period_ms = group.period_ms();
        let expiry_ms = now_ms + PERIODS_TO_EXPIRY * period_ms;
        let next_turn_ms = self.next_turn_ms(group);

        let expired_ms = now_ms - PERIODS_TO_EXPIRY * period_ms;
        let is_outdated = self.confirmed_ms <= expired_ms;

        let mut fits = within_slice();
        self.due(status, group, now_ms)
            .take_while(|(labels, alert)| fits(alert.bytes(labels) + url.len()))
            .filter_map(|(labels, alert)| {
                let starts_at_ms = alert.fired_ms?;
                let has_expired = alert.sent_ms.replace(now_ms).is_some_and(|ms| ms <= expired_ms);
                alert.is_unconfirmed |= is_outdated && has_expired;
                Some(Notification {
                    labels: labels.clone(),
                    annotations: alert.instance.annotations.clone(),
                    starts_at_ms,
                    // Alertmanager rejects an end before the start, which clock skew could cause.
                    ends_at_ms: alert.resolved_ms.unwrap_or(expiry_ms).max(starts_at_ms),
                    generator_url: url.into(),
                    next_turn_ms: if alert.is_unconfirmed { 0 } else { next_turn_ms },
                    period_ms,
                })
            })
            .collect()
    }
}
