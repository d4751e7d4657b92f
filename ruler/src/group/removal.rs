//! Ends the alerts and series of rules that an edit has removed.
//!
//! Always holds: an alert or series that a remaining rule also produces is neither resolved nor
//! marked stale. The remaining rule restores it from storage.

use std::collections::BTreeMap;
use std::rc::Rc;

use m3_metric::Labels;

use super::alert::Doubt;
use super::namesakes::{by_identity, results_of, send_resolved};
use super::rule::ActiveRule;
use super::{Backend, BackendError, Definition};
use crate::limits::NAMESAKES_MAX;

/// Resolves the alerts of the `removed` rules and marks their series stale, except those that
/// another rule also produces. `remaining` are the rules that the group still has.
pub(super) async fn end_rules(
    group: &Definition,
    removed: &[Rc<ActiveRule>],
    remaining: &[ActiveRule],
    time_ms: i64,
    backend: &impl Backend,
) -> Result<(), BackendError> {
    let sample_ms = time_ms - group.offset_ms;
    let mut markers = Vec::new();
    for rule in removed.iter().filter(|rule| !rule.state.borrow().is_empty()) {
        backend.pause().await;
        Box::pin(hand_over(group, rule, sample_ms, backend)).await;

        let mut state = rule.state.borrow_mut();
        let mut own: Vec<_> = state.series.final_markers(sample_ms).collect();
        state.alerts.advance(BTreeMap::new(), 0, 0, time_ms, |_| Doubt::None);
        for successor in remaining.iter().filter(|other| other.source.name == rule.source.name) {
            own.retain(|marker| !successor.state.borrow().series.contains(&marker.labels));
        }
        markers.append(&mut own);
    }

    let written = if markers.is_empty() { Ok(()) } else { backend.write(&markers).await };
    for rule in removed {
        if !matches!(written, Err(BackendError::Unavailable(_))) {
            rule.state.borrow_mut().series.forget_before(i64::MAX);
        }
        send_resolved(group, rule, time_ms, backend).await;
        rule.state.borrow_mut().update_memory();
    }
    written
}

/// Makes the removed `rule` forget the alerts and series that another rule of the same name also
/// produces, so that they are neither resolved nor marked stale.
async fn hand_over(group: &Definition, rule: &ActiveRule, sample_ms: i64, backend: &impl Backend) {
    let mut others = Vec::from_iter(backend.rules().namesakes(&group.tenant, rule).cloned());
    others.sort_by_key(|one| {
        (one.rule().query_hash != rule.query_hash, one.rule().identity != rule.identity)
    });
    others.truncate(NAMESAKES_MAX);

    // Another rule of this name takes over each stored alert that its query produces, either at the
    // removed rule's last evaluation or now, and later resolves those alerts itself. So its query
    // is run at the same two times here, to find the alerts that must be left to it.
    let last_turn_ms = rule.state.borrow().newest_ms.filter(|_| !rule.is_recording());
    let times_ms = [last_turn_ms.map(|ms| ms - group.offset_ms), Some(sample_ms)];
    for other in others {
        let successor = other.rule();
        let is_same =
            successor.identity == rule.identity && successor.query_hash == rule.query_hash;
        if is_same && !rule.is_recording() {
            // An identical rule takes over. It may fire an alert again that was resolved here, so
            // the old resolutions must not be resent.
            rule.state.borrow_mut().alerts.resolved.clear();
            return forget(rule, |_| true);
        }

        for time_ms in times_ms.into_iter().flatten() {
            if rule.state.borrow().series.is_empty() {
                return;
            }
            match results_of(group, &other, time_ms, backend).await {
                Ok(results) if rule.is_recording() => {
                    forget(rule, |labels| results.contains(labels))
                }
                Ok(results) => {
                    let sent = by_identity(results.iter(), backend).await;
                    forget(rule, |labels| {
                        results.contains(labels)
                            || backend
                                .sent_identity(labels)
                                .is_some_and(|one| sent.contains_key(&one))
                    });
                }
                Err(_) => forget(rule, |labels| successor.may_produce(labels)),
            }
        }
    }
}

fn forget(rule: &ActiveRule, is_continued: impl Fn(&Labels) -> bool) {
    let state = &mut *rule.state.borrow_mut();
    if rule.is_recording() {
        return state.series.remove_if(is_continued);
    }

    for (labels, alert) in state.alerts.active.extract_if(.., |labels, _| is_continued(labels)) {
        alert.samples(&labels, 0).iter().for_each(|sample| state.series.remove(&sample.labels));
    }
}
