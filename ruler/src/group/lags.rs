//! Tells which results of a group lag, and finds those that a turn of another group would read.

use crate::index::RuleIndex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::rule::ActiveRule;
use super::{Backend, Definition, GroupState};
use crate::id::GroupId;
use crate::inputs::{Lag, Lags, LateInput, LateInputs};
use crate::limits::{INPUT_WAIT_MS_MAX, OUTDATED_HOPS_MAX};

/// Through how many groups a rule is followed that has not run yet. In a cycle, each of them delays
/// resolutions by a turn after every start.
const NEW_RULE_HOPS: u8 = 2;

/// How far a leader has come with the turns of its group.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The turn that runs now or next.
    pub next_ms: i64,
    /// Whether the last turn has failed as a whole, because of an outage.
    pub is_cut_off: bool,
    pub first_missed_ms: Option<i64>,
    /// The first turn that all rules still lack because of an outage.
    pub first_skipped_ms: Option<i64>,
}

impl GroupState {
    pub async fn lags(&self, progress: Progress, now_ms: i64, backend: &impl Backend) -> Lags {
        let group = self.definition();
        let mut lags = Lags::new();
        for rule in &group.rules {
            backend.pause().await;
            if let Some(lag) = lag_of(&group, rule, progress, now_ms, &backend.rules())
                && lags.get(&rule.identity).is_none_or(|known| lag.is_worse_than(*known))
            {
                lags.insert(rule.identity, lag);
            }
        }
        lags
    }
}

fn lag_of(
    group: &Definition,
    rule: &ActiveRule,
    progress: Progress,
    now_ms: i64,
    index: &RuleIndex,
) -> Option<Lag> {
    let state = rule.state.borrow();
    let interval_ms = group.grid.interval_ms();
    let lookback_ms = group.settings.lookback_ms;
    if !rule.is_recording() {
        // The gaps of `ALERTS` are never filled.
        let is_old = state.newest_ms < Some(now_ms - 2 * interval_ms);
        return (is_old && !state.alerts.active.is_empty()).then_some(Lag::Outdated(0));
    }

    // Waiting for a rule that keeps failing would only delay the pages of its readers.
    let may_fill = state.failures == 0 || progress.is_cut_off;
    let unrecorded_ms =
        state.unrecorded_ms.filter(|ms| may_fill && now_ms - ms < INPUT_WAIT_MS_MAX);
    let own_ms = progress.first_missed_ms.filter(|ms| Some(*ms) <= unrecorded_ms);
    if let Some(first_ms) = own_ms.or(progress.first_skipped_ms) {
        return Some(Lag::Gap(first_ms));
    }
    if now_ms - progress.next_ms > lookback_ms / 2 {
        return Some(Lag::Gap(progress.next_ms));
    }

    let is_new = state.newest_ms.or(state.last_turn_ms).is_none() && interval_ms <= lookback_ms;
    let may_have_series = !state.series.is_empty() || state.newest_ms.is_none();
    let is_failing = state.has_recent_failure(group) && may_have_series;
    if is_failing {
        Some(Lag::Outdated(0))
    } else if is_new && index.namesakes(&group.tenant, rule).nth(1).is_none() {
        Some(Lag::Outdated(OUTDATED_HOPS_MAX - NEW_RULE_HOPS))
    } else {
        state.outdated_hops.map(Lag::Outdated)
    }
}

/// `read` gives the lags of groups, and leaves out those that have no leader at present.
pub async fn late_inputs(
    id: &GroupId,
    turn_ms: i64,
    backend: &impl Backend,
    read: impl AsyncFnOnce(BTreeSet<GroupId>) -> BTreeMap<GroupId, Lags>,
) -> LateInputs {
    let index = backend.rules();
    let mut late = LateInputs::default();
    let mut groups = BTreeSet::new();
    for (_, producer) in index.producers(id) {
        backend.pause().await;
        groups.insert(&*producer.id);
    }
    if groups.is_empty() {
        return late;
    }

    let lags = read(groups.into_iter().cloned().collect()).await;
    for (reader, producer) in index.producers(id) {
        backend.pause().await;
        let identity = &producer.rule().identity;
        let lag = match lags.get(&producer.id).map(|lags| lags.get(identity).copied()) {
            None => Lag::Gap(i64::MIN),
            Some(Some(Lag::Gap(gap_ms))) if gap_ms < turn_ms => Lag::Gap(gap_ms),
            Some(Some(Lag::Outdated(hops)))
                if hops < OUTDATED_HOPS_MAX && !reader.follows(producer) =>
            {
                Lag::Outdated(hops + 1)
            }
            Some(_) => continue,
        };
        late.add(
            reader.rule().query_hash,
            LateInput { producer: Arc::clone(producer.rule()), lag },
        );
    }
    late
}
