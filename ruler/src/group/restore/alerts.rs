//! Restores pending and firing alerts from `ALERTS_FOR_STATE` and `ALERTS`.
//!
//! Stored alerts do not say which rule wrote them. So the rules are run again, and an alert goes to
//! the rule whose result has it. That also yields the alert's annotations.
//!
//! After late samples or an edit, no result may have the alert. A rule then adopts it only if the
//! alert's last sample lies at one of this group's evaluation times, or if the rule's query fails
//! and no other group has a rule of that name. Any other alert is left alone, and expires in
//! Alertmanager unless its own rule resends it.

use crate::group::namesakes::by_identity;
use std::collections::{BTreeMap, BTreeSet};

use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;
use m3_metric::value::Element;

use super::Restorer;
use crate::compiled::{ALERT_NAME, ALERTS, ALERTS_FOR_STATE};
use crate::file::RuleKind;
use crate::group::alert::{Alert, Instance, state_series};
use crate::group::evaluator::elements_bytes;
use crate::group::origin::Origin;
use crate::group::rule::ActiveRule;
use crate::group::{Backend, RuleError};

/// The most evaluation times at which a rule is run again in one pass of the search for its alerts.
const RERUNS_MAX: usize = 8;
/// How often the stored alerts are read, if they keep changing meanwhile.
const READS_MAX: usize = 3;

/// An alert that was active when it was last written.
#[derive(Clone, Copy)]
struct Stored {
    sample_ms: i64,
    active_ms: i64,
    is_firing: bool,
    /// The time of the alert's last sample with `alertstate="pending"`.
    pending_ms: Option<i64>,
}

type StoredAlerts = BTreeMap<Labels, Stored>;
/// A function that picks the time at which to run a rule again, to see whether it produces a stored
/// alert. It returns `None` to skip the alert.
type TurnOf<'a> = &'a dyn Fn(&ActiveRule, &Stored) -> Option<i64>;

fn without_name(labels: &Labels) -> Labels {
    labels.filtered(|name| name != METRIC_NAME)
}

impl<B: Backend> Restorer<'_, B> {
    /// Restores the alerts of all rules, and returns the time of the last evaluation that wrote
    /// any.
    pub(super) async fn restore_alerts(&self) -> Result<Option<i64>, RuleError> {
        let rules = self.rules(RuleKind::Alerting);
        let mut by_name: BTreeMap<String, StoredAlerts> = BTreeMap::new();
        for (labels, stored) in
            self.read_batches(&rules, async |names| self.read_alerts(names).await).await?
        {
            self.backend.pause().await;
            let name = labels.get(ALERT_NAME).unwrap_or_default().to_owned();
            by_name.entry(name).or_default().insert(labels, stored);
        }

        for (name, rules) in &rules {
            let mut stored = by_name.remove(*name).unwrap_or_default();
            // Clear the alerts that an earlier attempt to restore has left in the rules, since they
            // may have ended meanwhile.
            for rule in rules {
                let mut state = rule.state.borrow_mut();
                state.alerts.active.clear();
                state.series.forget_before(i64::MAX);
                state.update_memory();
            }

            let unavailable = self.adopt_reproduced(rules, &mut stored).await;
            let is_unique = self
                .backend
                .rules()
                .namesakes(&self.group.tenant, rules[0])
                .all(|other| self.group.is(&other.id));
            let is_on_grid = |alert: &Stored| self.is_on_grid(alert.sample_ms);
            self.adopt_unseen(&unavailable, &mut stored, &|one| is_unique || is_on_grid(one)).await;
            if !self.group.shares_grid && !self.is_for_added {
                self.adopt_unseen(rules, &mut stored, &is_on_grid).await;
            }
            rules.iter().for_each(|rule| rule.state.borrow_mut().needs_restore = false);
        }

        Ok(rules.values().flatten().filter_map(|rule| rule.state.borrow().newest_ms).max())
    }

    /// Reads the active alerts with these names.
    ///
    /// That takes several queries, between which the previous leader may still write. Their results
    /// could then join the state of an alert that has ended with the fact that a new one is active.
    /// So they are repeated if the time of any alert's last sample has changed.
    async fn read_alerts(&self, names: &[&str]) -> Result<Vec<(Labels, Stored)>, RuleError> {
        let matchers = self.select(ALERT_NAME, names);
        let read_last = || self.read_times("ts_of_last_over_time", ALERTS_FOR_STATE, &matchers);
        let mut last = read_last().await?;
        if last.is_empty() {
            return Ok(Vec::new());
        }

        let bytes_before = self.memory.borrow().bytes();
        let mut found = Vec::new();
        for _ in 0..READS_MAX {
            self.memory.borrow_mut().set(bytes_before);
            found = self.read_states(&matchers, &last).await?;

            let before = std::mem::replace(&mut last, read_last().await?);
            if before == last {
                break;
            }
        }
        Ok(found)
    }

    /// Reads the state of the alerts whose last samples have the times in `last`, and leaves out
    /// those that have ended.
    async fn read_states(
        &self,
        matchers: &str,
        last: &BTreeMap<Labels, i64>,
    ) -> Result<Vec<(Labels, Stored)>, RuleError> {
        let active = self.read_times("last_over_time", ALERTS_FOR_STATE, matchers).await?;
        let states = self.read_times("ts_of_last_over_time", ALERTS, matchers).await?;

        let mut by_check: BTreeMap<i64, StoredAlerts> = BTreeMap::new();
        for (labels, &sample_ms) in last {
            self.backend.pause().await;
            let Some(&active_ms) = active.get(labels) else { continue };
            let last_ms =
                |is_firing| states.get(&without_name(&state_series(labels, is_firing))).copied();
            // A write may be stored in part, so `ALERTS` and `ALERTS_FOR_STATE` need not end at the
            // same evaluation.
            let since_ms = sample_ms.min(active_ms - self.group.offset_ms);
            let pending_ms = last_ms(false);
            let is_firing = last_ms(true) >= pending_ms.max(Some(since_ms));

            let alerts = by_check.entry(self.visible_until(sample_ms, self.time_ms)).or_default();
            alerts.insert(
                labels.clone(),
                Stored { sample_ms, active_ms: self.exact_turn(active_ms), is_firing, pending_ms },
            );
        }

        let matchers = format!("{METRIC_NAME}=\"{ALERTS_FOR_STATE}\",{matchers}");
        let mut found = Vec::new();
        for (check_ms, mut alerts) in by_check {
            let visible = self.visible(&matchers, check_ms).await?;
            found.extend(
                visible.iter().filter_map(|labels| alerts.remove_entry(&without_name(labels))),
            );
        }
        Ok(found)
    }

    /// Runs the range function `function` on `metric`, looking back by the outage tolerance plus
    /// the query offset. The function must return Unix times in seconds; they are converted to
    /// milliseconds.
    async fn read_times(
        &self,
        function: &str,
        metric: &str,
        matchers: &str,
    ) -> Result<BTreeMap<Labels, i64>, RuleError> {
        // The range ends now, not one query offset ago, since the samples may have been written
        // with a shorter query offset.
        let range_ms = self.group.tolerance_ms() + self.group.offset_ms + 1;
        let expr = format!("{function}({metric}{{{matchers}}}[{range_ms}ms])");
        let elements = self.reader().vector(&expr, self.time_ms).await?;
        self.memory.borrow_mut().grow(elements_bytes(&elements))?;

        // The time is clamped, since any client may have written these series, with any value.
        let to_ms = |seconds: f64| ((seconds * 1000.0).round() as i64).min(self.time_ms).max(0);
        Ok(elements.iter().map(|one| (without_name(&one.labels), to_ms(one.value))).collect())
    }

    /// `ALERTS_FOR_STATE` stores an evaluation's time in whole seconds. Returns the group's exact
    /// evaluation time within that second, or `rounded_ms` if there is none.
    fn exact_turn(&self, rounded_ms: i64) -> i64 {
        let turn_ms = self.group.grid.after(rounded_ms - 1);
        if turn_ms < rounded_ms + 1000 { turn_ms } else { rounded_ms }
    }

    /// Assigns the `stored` alerts to the `rules` that fired them, by running the rules' queries
    /// again. An alert that a rule produces moves from `stored` into that rule's state. The queries
    /// run at the time of the alert's last sample, then at the present, and then, for rules with
    /// `keep_firing_for`, at the time at which the alert became active. Returns the rules whose
    /// queries failed; the other rules are restored regardless.
    async fn adopt_reproduced<'r>(
        &self,
        rules: &[&'r ActiveRule],
        stored: &mut StoredAlerts,
    ) -> Vec<&'r ActiveRule> {
        let last_turn =
            |_: &ActiveRule, alert: &Stored| Some(alert.sample_ms + self.group.offset_ms);
        let now = |_: &ActiveRule, _: &Stored| Some(self.time_ms);
        let first_turn = |rule: &ActiveRule, alert: &Stored| {
            (rule.source.keep_firing_for_ms > 0)
                .then(|| alert.active_ms + self.added_offset_ms(alert))
        };

        let mut unavailable = Vec::new();
        let mut runnable = rules.to_vec();
        for turn_of in [&last_turn as TurnOf<'_>, &now, &first_turn] {
            // Several rules may produce the same alert, so it leaves `stored` only after all have
            // run.
            let mut adopted = Vec::new();
            for rule in std::mem::take(&mut runnable) {
                match self.rerun(rule, stored, turn_of, &mut adopted).await {
                    Ok(()) => runnable.push(rule),
                    Err(_) => unavailable.push(rule),
                }
            }
            for labels in adopted {
                stored.remove(&labels);
            }
        }
        unavailable
    }

    /// Runs `rule` at the evaluation times that `turn_of` picks for the stored alerts that could be
    /// its own. Each stored alert that the rule produces is restored into the rule's state, and the
    /// alert's labels are added to `adopted`.
    async fn rerun(
        &self,
        rule: &ActiveRule,
        stored: &StoredAlerts,
        turn_of: TurnOf<'_>,
        adopted: &mut Vec<Labels>,
    ) -> Result<(), RuleError> {
        self.backend.pause().await;
        // An edit may have changed only labels that relabeling removes before the alert is sent. To
        // Alertmanager it is still the same alert, so it is matched by the labels that are sent.
        let equals = by_identity(stored.keys(), self.backend).await;
        let candidates =
            stored.iter().filter(|(labels, _)| !equals.is_empty() || rule.may_produce(labels));
        let turns = candidates.filter_map(|(_, alert)| turn_of(rule, alert));
        let turns: BTreeSet<_> = turns.map(|ms| (self.group.grid.contains(ms), ms)).collect();

        // This group's own evaluation times are tried first, newest first.
        for (_, turn_ms) in turns.into_iter().rev().take(RERUNS_MAX) {
            let mut evaluator = self.evaluator(turn_ms);
            let elements = evaluator.result(rule).await?;
            for (labels, instance) in evaluator.alerts(rule, &elements).await? {
                self.backend.pause().await;
                let equal =
                    || stored.get_key_value(*equals.get(&self.backend.sent_identity(&labels)?)?);
                if let Some((before, &alert)) = stored.get_key_value(&labels).or_else(equal)
                    && turn_of(rule, &alert) == Some(turn_ms)
                    && !rule.state.borrow().alerts.active.contains_key(&labels)
                {
                    adopted.push(before.clone());
                    self.adopt(rule, labels, before, alert, instance);
                }
            }
            rule.state.borrow_mut().update_memory();
        }
        Ok(())
    }

    /// Restores into `rules` the stored alerts that no rule's query has produced again, if `is_own`
    /// accepts them and they have the rule's constant labels. Without a query result, an alert's
    /// value is NaN, and its annotations are expanded with the alert's own labels.
    async fn adopt_unseen(
        &self,
        rules: &[&ActiveRule],
        stored: &mut StoredAlerts,
        is_own: &dyn Fn(&Stored) -> bool,
    ) {
        // Rules with more constant labels get the first pick of the stored alerts. Among equals,
        // the rule with the longest `keep_firing_for` does, which best explains an alert that no
        // query result has.
        let mut rules = rules.to_vec();
        rules.sort_by_key(|rule| (rule.fixed_labels().count(), rule.source.keep_firing_for_ms));

        for rule in rules.into_iter().rev() {
            self.backend.pause().await;
            let mut evaluator = self.evaluator(self.time_ms);
            let own =
                stored.extract_if(.., |labels, alert| is_own(alert) && rule.may_produce(labels));
            let value = f64::NAN;
            let own = own.map(|(labels, alert)| {
                (Element { labels, time_ms: alert.sample_ms, value, histogram: None }, alert)
            });
            let (elements, alerts): (Vec<_>, Vec<_>) = own.unzip();

            let mut instances = evaluator.instances(rule, &elements).await.into_iter().flatten();
            for (element, alert) in elements.into_iter().zip(alerts) {
                self.backend.pause().await;
                let empty = || Instance::new(BTreeMap::new(), value, Origin::of(&element.labels));
                let instance = instances.next().unwrap_or_else(empty);
                self.adopt(rule, element.labels.clone(), &element.labels, alert, instance);
            }
            rule.state.borrow_mut().update_memory();
        }
    }

    /// If `alert` was written by the Prometheus that this node replaces, the time at which that
    /// Prometheus was found stopped.
    fn stopped_ms(&self, alert: &Stored) -> Option<i64> {
        let has_written = |ms: &i64| alert.sample_ms <= ms - self.group.prometheus_offset_ms;
        self.backend.prometheus_stopped_ms().filter(has_written)
    }

    /// For an alert that the replaced Prometheus wrote, how much longer this group's query offset
    /// is than it was in Prometheus; otherwise zero. With the defaults of 30 s and 0, an alert that
    /// Prometheus saw begin at 100 s would have begun here in the evaluation at 130 s.
    fn added_offset_ms(&self, alert: &Stored) -> i64 {
        self.stopped_ms(alert).map_or(0, |_| self.group.offset_ms - self.group.prometheus_offset_ms)
    }

    /// Adds a stored alert to the state of `rule` under `labels`. `before` are the labels with
    /// which the alert is stored, which differ if the rule was edited.
    fn adopt(
        &self,
        rule: &ActiveRule,
        labels: Labels,
        before: &Labels,
        stored: Stored,
        instance: Instance,
    ) {
        let grid = self.group.grid;
        let turn_ms = stored.sample_ms + self.group.offset_ms;
        let alert = if stored.is_firing {
            let fired_ms = grid.after(stored.active_ms + rule.source.for_ms - 1).min(turn_ms);
            Alert::new(instance, stored.active_ms, Some(fired_ms))
        } else {
            // After a takeover from Prometheus, evaluation resumes only once the query time has
            // passed the last time that Prometheus evaluated.
            let offset_ms = self.added_offset_ms(&stored);
            let resumed_ms = self
                .stopped_ms(&stored)
                .map_or(self.time_ms, |ms| self.time_ms.max(ms + offset_ms));

            // Nobody saw whether the condition held while the group was not evaluated. So that
            // time, apart from two intervals, does not count toward the rule's `for`.
            let gap_ms = grid.after(resumed_ms - 1) - turn_ms;
            let delay_ms = offset_ms + (gap_ms - 2 * grid.interval_ms()).max(0);
            Alert::new(instance, stored.active_ms + delay_ms, None)
        };

        let mut state = rule.state.borrow_mut();
        for sample in alert.samples(before, stored.sample_ms) {
            state.series.add(&sample.labels, sample.time_ms);
        }
        // If the alert began to fire in the last write, the stale marker of its pending series may
        // not have been stored. Tracking that series makes the next evaluation write the marker.
        if let Some(ms) = stored.pending_ms.filter(|ms| stored.sample_ms - ms <= grid.interval_ms())
        {
            state.series.add(&state_series(before, false), ms);
        }
        state.newest_ms = state.newest_ms.max(Some(turn_ms));
        state.alerts.confirmed_ms = self.time_ms;
        state.alerts.is_restored = true;
        state.alerts.active.insert(labels, alert);
    }
}
