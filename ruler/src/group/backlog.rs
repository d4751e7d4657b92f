//! Finds out whether the senders of a group's inputs have caught up after an outage.

use super::rule::ActiveRule;
use std::collections::BTreeSet;
use std::ops::Range;

use m3_metric::labels::METRIC_NAME;

use super::evaluator::Evaluator;
use super::series::selector_text;
use super::{Backend, GroupState, RuleError};
use crate::compiled::{hash, value_of};
use crate::scraped::key_of;

/// How much older than the time of a rule's query the last sample of a current series may be.
const SAMPLE_AGE_MS_MAX: i64 = 2_000;

impl GroupState {
    /// Whether the first rule whose data was unavailable in the last turn would have a result.
    pub async fn is_available_again(&self, turn_ms: i64, backend: &impl Backend) -> bool {
        let group = self.definition();
        let has_failed = |rule: &&ActiveRule| {
            rule.state.borrow().error.as_ref().is_some_and(RuleError::is_transient)
        };
        let Some(rule) = group.rules.iter().find(has_failed) else { return true };

        let result = Evaluator::new(&group, turn_ms, backend).result(rule).await;
        !result.is_err_and(|error| error.is_transient())
    }

    /// Whether every series that the rules read before the `outage` has current samples again.
    /// `complete` collects the hashes of the selectors that need no further check.
    ///
    /// The series of the node's own targets have no backlog, unless it `has_scraped` meanwhile.
    pub async fn has_caught_up(
        &self,
        outage: Range<i64>,
        has_scraped: bool,
        now_ms: i64,
        complete: &mut BTreeSet<u64>,
        backend: &impl Backend,
    ) -> bool {
        let group = self.definition();
        let before_ms = (now_ms - outage.start).max(1);
        let range_ms = (now_ms - outage.end).clamp(1, group.offset_ms.max(0) + SAMPLE_AGE_MS_MAX);
        let is_result = |name| backend.rules().writes(&group.tenant, name);

        // The scrapes of a target are stored in order, so a new one shows the end of its backlog.
        let targets = backend.scraping().map(|all| &all.targets.by_key);
        let mut current = BTreeSet::new();
        if has_scraped && targets.is_some_and(|all| !all.is_empty()) {
            let since_ms = (now_ms - outage.end).max(1);
            let expr = format!("count by (job, instance) (last_over_time(up[{since_ms}ms]))");
            let found = Evaluator::of_state(&group, now_ms, backend).vector(&expr, now_ms).await;
            current.extend(found.iter().flatten().map(|one| key_of(&one.labels)));
        }
        let has_no_backlog = |key: u64| {
            let is_own = targets.is_some_and(|all| all.contains_key(&key));
            is_own && (!has_scraped || current.contains(&key))
        };

        for rule in &group.rules {
            for selector in &rule.inputs.selectors {
                backend.pause().await;
                let text = selector_text(selector);
                if value_of(selector, METRIC_NAME).is_some_and(is_result)
                    || complete.contains(&hash(&text))
                {
                    continue;
                }

                let expr = format!(
                    "count by (job, instance) \
                     ({text} offset {before_ms}ms unless last_over_time({text}[{range_ms}ms]))"
                );
                let mut behind =
                    Evaluator::new(&group, now_ms, backend).vector(&expr, now_ms).await;
                // It reads each series twice, which may exceed a limit that the rule is within.
                if behind.as_ref().is_err_and(|error| !error.is_transient()) {
                    behind =
                        Evaluator::of_state(&group, now_ms, backend).vector(&expr, now_ms).await;
                }
                if !behind
                    .is_ok_and(|all| all.iter().all(|one| has_no_backlog(key_of(&one.labels))))
                {
                    rule.state.borrow_mut().error.get_or_insert(RuleError::AwaitedBacklog);
                    return false;
                }
                complete.insert(hash(&text));
            }
        }
        true
    }
}
