//! Finds out whether another rule of the same name (a namesake) produces an alert or a series that
//! one rule has stopped producing.
//!
//! The namesake may be in any group and on any node, so its state is not available. Its expression
//! is run again here instead.
//!
//! Always holds: an alert is not sent as resolved while another rule fires an alert with the same
//! labels.

use std::collections::{BTreeMap, BTreeSet};

use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;

use super::alert::{Doubt, Status};
use super::evaluator::Evaluator;
use super::gaps::{Doubts, Gaps};
use super::origin::Origin;
use super::rule::ActiveRule;
use super::series::{matchers, times};
use super::{Backend, Definition, RuleError, Sample};
use crate::compiled::ALERTS;
use crate::index::IndexedRule;
use crate::limits::NAMESAKES_MAX;

/// Whether a rule of this name has just been removed, and may be about to appear in another group.
pub(super) fn may_be_moving(group: &Definition, rule: &ActiveRule, backend: &impl Backend) -> bool {
    let reduced_ms = backend.rules().edits(&group.tenant, &rule.source.name).reduced_ms;
    reduced_ms.is_some_and(|ms| backend.now_ms() - ms < group.settings.removal_delay_ms)
}

/// Runs the rule `other` for the sample time `sample_ms`, and returns the labels of the alerts or
/// series that it produces.
pub(super) async fn results_of(
    group: &Definition,
    other: &IndexedRule,
    sample_ms: i64,
    backend: &impl Backend,
) -> Result<BTreeSet<Labels>, RuleError> {
    let rule = ActiveRule::new(other.rule(), group.account());
    let mut evaluator = Evaluator::new(group, sample_ms + group.offset_ms, backend);
    if rule.is_recording() {
        return Ok(evaluator.record(&rule).await?.into_iter().map(|one| one.labels).collect());
    }

    let elements = evaluator.result(&rule).await?;
    Ok(BTreeSet::from_iter(evaluator.identities(&rule, &elements).await?))
}

/// Indexes `alerts` by the hash of the labels with which they reach Alertmanager, after external
/// labels and relabeling ([`Backend::sent_identity`]).
pub(super) async fn by_identity<'a>(
    alerts: impl Iterator<Item = &'a Labels>,
    backend: &impl Backend,
) -> BTreeMap<u64, &'a Labels> {
    let mut found = BTreeMap::new();
    for labels in alerts {
        backend.pause().await;
        found.extend(backend.sent_identity(labels).map(|identity| (identity, labels)));
    }
    found
}

/// Sends the resolved alerts of `rule` that are due. An alert that another rule still fires is not
/// sent. It is marked as sent all the same, so it is checked again after the resend delay.
pub(super) async fn send_resolved(
    group: &Definition,
    rule: &ActiveRule,
    now_ms: i64,
    backend: &impl Backend,
) {
    rule.state.borrow_mut().alerts.forget_resolved(now_ms);
    if rule.state.borrow_mut().alerts.due(Status::Resolved, group, now_ms).next().is_none()
        || may_be_moving(group, rule, backend)
    {
        return;
    }

    let is_sibling = |other: &&ActiveRule| other.source.name == rule.source.name && !other.is(rule);
    for other in group.rules.iter().filter(is_sibling) {
        backend.pause().await;
        withhold(group, rule, now_ms, |labels| other.state.borrow().alerts.is_firing(labels));
    }
    if Box::pin(check_other_groups(group, rule, now_ms, backend)).await.is_err() {
        withhold(group, rule, now_ms, |_| true);
    }
    rule.send_due(Status::Resolved, group, now_ms, backend, |_| true).await;
}

/// Suppresses the due notifications that would resolve alerts for which `is_firing` is true,
/// because another rule still fires them. They are marked as sent. For alerts that have only just
/// resolved, returns samples of `ALERTS` and `ALERTS_FOR_STATE`, which the caller may write over
/// this rule's stale markers to keep those series alive.
fn withhold(
    group: &Definition,
    rule: &ActiveRule,
    now_ms: i64,
    is_firing: impl Fn(&Labels) -> bool,
) -> Vec<Sample> {
    let alerts = &mut rule.state.borrow_mut().alerts;
    let mut samples = Vec::new();
    for (labels, alert) in alerts.due(Status::Resolved, group, now_ms) {
        if is_firing(labels)
            && alert.sent_ms.replace(now_ms).is_none()
            && let Some(resolved_ms) = alert.resolved_ms
        {
            samples.extend(alert.samples(labels, resolved_ms - group.offset_ms));
        }
    }
    samples
}

/// Suppresses the resolutions of alerts that a rule of the same name in another group still fires.
///
/// Both rules write the same series of `ALERTS`, so one rule's stale marker hides the other's
/// samples from an instant query. A range query still returns the samples, and their times show
/// which group wrote them, since each group has its own evaluation times.
async fn check_other_groups(
    group: &Definition,
    rule: &ActiveRule,
    now_ms: i64,
    backend: &impl Backend,
) -> Result<(), RuleError> {
    let mut others = Vec::new();
    for other in backend.rules().namesakes(&group.tenant, rule).filter(|one| !group.is(&one.id)) {
        backend.pause().await;
        if rule.state.borrow().alerts.resolved.keys().any(|one| other.rule().may_produce(one)) {
            others.push(other.clone());
        }
    }
    if others.is_empty() {
        return Ok(());
    }

    let fixed = rule.fixed_labels().filter(|(_, value)| !value.is_empty());
    let selector = format!("{}__name__='{ALERTS}',alertstate='firing'", matchers(fixed));
    let mut reader = Evaluator::of_state(group, now_ms, backend);
    let stored = reader.range(&selector, now_ms - group.tolerance_ms(), now_ms).await?;

    let changed_ms = backend.rules().edits(&group.tenant, &rule.source.name).changed_ms;
    // A resolution that is sent again could end an alert that another rule has just begun to fire,
    // and has not stored yet. So before resending one, the other rules of this name are run even if
    // they have no samples in `ALERTS`.
    let is_repeat = rule
        .state
        .borrow_mut()
        .alerts
        .due(Status::Resolved, group, now_ms)
        .all(|(_, alert)| alert.sent_ms.is_some());
    let runs_all = is_repeat && others.len() <= NAMESAKES_MAX;

    let mut runs = 0;
    for other in others {
        let header = &other.group.header;
        let grid = group.settings.grid_of(header, other.id.hash());
        let offset_ms = group.settings.offset_of(header);
        let sample_ms = grid.at_or_before(now_ms) - offset_ms;

        let mut fired_ms = BTreeMap::new();
        for series in &stored {
            backend.pause().await;
            let last_ms = times(series).filter(|ms| grid.contains(ms + offset_ms)).max();
            let labels = series.labels.filtered(|name| !matches!(name, METRIC_NAME | "alertstate"));
            if rule.state.borrow().alerts.resolved.contains_key(&labels) {
                fired_ms.extend(last_ms.map(|ms| (labels, ms)));
            }
        }

        // `fired_ms` has only the samples at the evaluation times of the other rule's group. If
        // that rule has just moved there, its samples are at its previous group's times, so it may
        // be firing although `fired_ms` is empty.
        let is_new = changed_ms > Some(backend.now_ms() - 2 * grid.interval_ms());
        let may_fire_unseen = is_new || runs_all;
        if fired_ms.is_empty() && !may_fire_unseen || runs == NAMESAKES_MAX {
            continue;
        }

        runs += 1;
        let results = results_of(group, &other, sample_ms, backend).await.ok();
        let doubts = match Gaps::new(group, sample_ms + group.offset_ms, backend) {
            Some(mut gaps) => gaps.doubts(other.rule(), true).await?,
            None => Doubts::default(),
        };

        // The other rule may still fire the alert because of its `keep_firing_for`, which only its
        // stored samples show. Its latest evaluation may not be stored yet, so a sample of the one
        // before counts too, but only if its `keep_firing_for` is longer than this rule's.
        // Otherwise both rules could see each other's older sample, and neither would send the
        // resolution.
        let keep_ms = other.rule().source.keep_firing_for_ms;
        let is_longer = keep_ms > rule.source.keep_firing_for_ms;
        let current_ms = sample_ms - if is_longer { grid.interval_ms() } else { 0 };
        let samples = withhold(group, rule, now_ms, |labels| {
            let gives = |all: &BTreeSet<Labels>| all.contains(labels);
            let Some(last_ms) = fired_ms.get(labels) else {
                return may_fire_unseen && results.as_ref().is_some_and(gives);
            };
            // The other rule also keeps its alert firing if its query fails, or if scrapes are
            // missing.
            results.as_ref().is_none_or(gives)
                || doubts.of(Origin::of(labels)) != Doubt::None
                || keep_ms > 0 && *last_ms >= current_ms
        });

        // Both rules share the alert's series in `ALERTS`, so this rule's stale markers would keep
        // the other rule from restoring the alert after a restart. Overwrite them with samples,
        // unless this rule has `keep_firing_for`: the other rule would then conclude from those
        // samples that this rule still fires.
        if !samples.is_empty() && rule.source.keep_firing_for_ms == 0 {
            backend.write(&samples).await.map_err(RuleError::Write)?;
        }
    }
    Ok(())
}
