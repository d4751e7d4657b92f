//! Finds out whether the senders of the series that a group reads (remote write clients, for
//! example) have delivered what they buffered during an outage.

use super::rule::ActiveRule;
use std::collections::BTreeSet;
use std::ops::Range;

use m3_metric::labels::METRIC_NAME;
use m3_metric::value::Element;

use super::evaluator::Evaluator;
use super::series::selector_text;
use super::{Backend, GroupState, RuleError};
use crate::compiled::{hash, value_of};
use crate::scraped::key_of;

/// A series counts as caught up if its last sample is at most this much older than the time of a
/// rule's query.
const SAMPLE_AGE_MS_MAX: i64 = 2_000;

/// Recognizes the series that come from the node's own scrape targets and have no backlog, so that
/// rules need not wait for them.
#[derive(Default)]
struct OwnSeries {
    keys: BTreeSet<u64>,
    /// The times of the last scrape before the outage, of the targets whose series may have another
    /// `job` or `instance` (`honor_labels`). Such series cannot be recognized by `keys`, but their
    /// last sample has one of these times. Each entry is the bits of an `f64` of seconds.
    renamed_times: BTreeSet<u64>,
    /// Whether a series also counts if only its `job` matches. That covers targets that have gone
    /// away during the outage.
    has_former_targets: bool,
}

impl OwnSeries {
    /// Finds the node's own scrape targets that have no buffered samples left from the `outage`, so
    /// that rules need not wait for their series. Query errors are ignored: fewer targets are then
    /// found, so rules wait longer.
    async fn read<B: Backend>(
        outage: &Range<i64>,
        has_scraped: bool,
        now_ms: i64,
        reader: &mut Evaluator<'_, B>,
        backend: &B,
    ) -> Self {
        let mut own = Self::default();
        let targets = backend.scraping().map(|all| &all.targets.by_key);
        let Some(targets) = targets.filter(|all| !all.is_empty()) else { return own };

        if has_scraped {
            // A target's scrapes are stored in order. So if it has an `up` sample from after the
            // outage, all scrapes that were buffered during the outage have been stored.
            let since_ms = (now_ms - outage.end).max(1);
            let expr = format!("count by (job, instance) (last_over_time(up[{since_ms}ms]))");
            let current = reader.vector(&expr, now_ms).await.unwrap_or_default();
            let keys = current.iter().map(|one| key_of(&one.labels));
            own.keys.extend(keys.filter(|key| targets.contains_key(key)));
        } else {
            own.keys.extend(targets.keys());
            own.has_former_targets = true;
        }

        if targets.values().any(|target| target.may_change_identity) {
            let before_ms = (now_ms - outage.start).max(1);
            let expr = format!("max by (job, instance) (timestamp(up offset {before_ms}ms))");
            for last in reader.vector(&expr, now_ms).await.unwrap_or_default() {
                let key = key_of(&last.labels);
                if own.keys.contains(&key) && targets[&key].may_change_identity {
                    own.renamed_times.insert(last.value.to_bits());
                }
            }
        }
        own
    }

    /// Whether rules need not wait for the series `behind`, because they come from one of this
    /// node's own scrape targets, which has no buffered samples left to deliver. `behind` stands
    /// for the series of one job and instance that lack current samples after an outage. Its value
    /// may be the time of their last sample, which identifies a target whose series have other
    /// labels.
    fn contains(&self, behind: &Element, backend: &impl Backend) -> bool {
        let Some(targets) = backend.scraping().map(|all| &all.targets) else { return false };
        targets.find(&behind.labels).is_some_and(|key| self.keys.contains(&key))
            || self.has_former_targets && targets.has_job_of(&behind.labels)
            || self.renamed_times.contains(&behind.value.to_bits())
    }
}

impl GroupState {
    /// Runs the query of the first rule whose last evaluation failed with a transient error, and
    /// returns whether that kind of error is gone. True if no rule has failed in that way.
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
    /// `complete` collects the hashes of the selectors that have caught up, which later calls skip.
    ///
    /// `has_scraped` says whether the node may have kept scraping during the outage. If not, no
    /// buffered samples of its own targets will arrive, and their series are not waited for.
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

        let mut reader = Evaluator::of_state(&group, now_ms, backend);
        let own = OwnSeries::read(&outage, has_scraped, now_ms, &mut reader, backend).await;

        for rule in &group.rules {
            for selector in &rule.inputs.selectors {
                backend.pause().await;
                let text = selector_text(selector);
                if value_of(selector, METRIC_NAME).is_some_and(is_result)
                    || complete.contains(&hash(&text))
                {
                    continue;
                }

                let before = format!("{text} offset {before_ms}ms");
                let current = format!("last_over_time({text}[{range_ms}ms])");
                // `timestamp` drops metric names, after which the series of several metrics may
                // collide. So it is used only for a selector that names one metric.
                let has_name = value_of(selector, METRIC_NAME).is_some();
                let expr = match has_name && !own.renamed_times.is_empty() {
                    true => {
                        format!("max by (job, instance) (timestamp({before}) unless {current})")
                    }
                    false => format!("count by (job, instance) ({before} unless {current})"),
                };

                let mut behind =
                    Evaluator::new(&group, now_ms, backend).vector(&expr, now_ms).await;
                // This query reads each series twice, so it may exceed a limit of the tenant that
                // the rule itself is within. It is then repeated without the tenant's limits.
                if behind.as_ref().is_err_and(|error| !error.is_transient()) {
                    behind = reader.vector(&expr, now_ms).await;
                }
                if !behind.is_ok_and(|all| all.iter().all(|one| own.contains(one, backend))) {
                    rule.state.borrow_mut().error.get_or_insert(RuleError::AwaitedBacklog);
                    return false;
                }
                complete.insert(hash(&text));
            }
        }
        true
    }
}
