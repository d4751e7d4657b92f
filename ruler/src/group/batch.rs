//! Runs the queries of consecutive rules concurrently, so that they share their messages to other
//! cores and nodes (decision 0057).
//!
//! Always holds: a rule in a batch reads nothing that its group writes, so it has the same result
//! as if the rules had run one after another.

use std::collections::{BTreeSet, VecDeque};

use super::evaluator::Evaluator;
use super::rule::ActiveRule;
use super::{Backend, Definition};
use crate::compiled::{ALERTS, ALERTS_FOR_STATE};
use crate::status::Health;

/// The most rules in one batch. Their results are in memory at the same time.
const RULES_MAX: usize = 32;
/// Rules form a batch only if their last evaluations took at most this long in total. Slower rules
/// gain nothing from a batch, and would take CPU time from other groups.
const EXPECTED_MS_MAX: i64 = 100;
/// After this time a batch is canceled, so that an alert does not wait for rules that have become
/// slow.
const WAIT_MS_MAX: i64 = 250;
/// The results of a batch may take at most the tenant's share of memory divided by this number. The
/// rest is needed for the samples and alerts that are made from the results.
const MEMORY_PART: usize = 64;

/// A rule whose query has run.
pub(super) struct Prepared<'a, B> {
    rule: &'a ActiveRule,
    /// Holds the result of the rule's query.
    pub(super) evaluator: Evaluator<'a, B>,
    /// The rule's share of the time of its batch.
    pub(super) duration_ms: i64,
}

/// The batches of one turn.
pub(super) struct Batches<'a, B> {
    group: &'a Definition,
    backend: &'a B,
    time_ms: i64,
    written: BTreeSet<&'a str>,
    prepared: VecDeque<Prepared<'a, B>>,
    /// Set once a batch has failed. The remaining rules of this evaluation then run one at a time,
    /// since running them concurrently may have caused the failure.
    has_failed: bool,
}

impl<'a, B: Backend> Batches<'a, B> {
    pub(super) fn new(group: &'a Definition, time_ms: i64, backend: &'a B) -> Self {
        let recording = group.rules.iter().filter(|rule| rule.is_recording());
        let recorded = recording.map(|rule| rule.source.name.as_str());
        let written = recorded.chain([ALERTS, ALERTS_FOR_STATE]).collect();
        Self { group, backend, time_ms, written, prepared: VecDeque::new(), has_failed: false }
    }

    /// Returns the first of `rules` with the result of its query. If no result is waiting, it first
    /// tries to run the queries of several consecutive rules concurrently, as a batch. `None` means
    /// that the rule is in no batch, and the caller must run its query. `is_ready` tells whether
    /// the series that a rule reads are complete.
    pub(super) async fn take_first(
        &mut self,
        rules: &'a [ActiveRule],
        is_ready: impl Fn(&'a ActiveRule) -> bool,
    ) -> Option<Prepared<'a, B>> {
        if self.prepared.is_empty() && !self.has_failed {
            let fitting = rules.iter().take(self.fitting_count(rules));
            let count = fitting.take_while(|rule| self.may_join(rule) && is_ready(rule)).count();
            if count > 1 {
                Box::pin(self.run(&rules[..count])).await;
            }
        }

        let first = self.prepared.pop_front()?;
        assert!(std::ptr::eq(first.rule, &raw const rules[0]), "rules are taken in their order");
        Some(first)
    }

    /// How many of the first `rules` may run their queries concurrently, judging by the duration
    /// and the result size of their last evaluations.
    fn fitting_count(&self, rules: &[ActiveRule]) -> usize {
        let mut total_ms = 0;
        let mut total_bytes = 0;
        let fits = |rule: &&ActiveRule| {
            let state = rule.state.borrow();
            total_ms += state.duration_ms;
            total_bytes += state.result_bytes;
            total_ms <= EXPECTED_MS_MAX && total_bytes <= self.bytes_max()
        };
        rules.iter().take(RULES_MAX).take_while(fits).count()
    }

    fn bytes_max(&self) -> usize {
        self.group.account().bytes_max() / MEMORY_PART
    }

    fn may_join(&self, rule: &ActiveRule) -> bool {
        rule.state.borrow().health == Health::Ok
            && !rule.inputs.reads_unnamed
            && !rule.inputs.names().any(|name| self.written.contains(name))
    }

    async fn run(&mut self, rules: &'a [ActiveRule]) {
        debug_assert!(
            rules.iter().all(|rule| self.may_join(rule)),
            "a rule in a batch reads nothing that its group writes"
        );
        let prepared = self.prepare(rules).await;
        self.has_failed = prepared.is_none();
        self.prepared = prepared.unwrap_or_default();
    }

    /// Runs the queries of `rules` concurrently, and returns each rule with its result. `None` if a
    /// query fails, or if all together take too long or too much memory.
    async fn prepare(&self, rules: &'a [ActiveRule]) -> Option<VecDeque<Prepared<'a, B>>> {
        let Self { group, backend, time_ms, .. } = *self;
        let started_ms = backend.now_ms();
        let prepare = async |rule: &'a ActiveRule| {
            let evaluator = Evaluator::new(group, time_ms, backend).prepare(rule).await.ok()?;
            Some(Prepared { rule, evaluator, duration_ms: (backend.now_ms() - started_ms).max(0) })
        };
        let results =
            backend.concurrently(rules.iter().map(prepare).collect(), WAIT_MS_MAX).await?;
        let mut all: VecDeque<_> = results.into_iter().collect::<Option<_>>()?;

        // Each rule is charged an equal share of the median duration, plus the time by which it
        // exceeded the median. If three queries end after 9, 9 and 50 ms, the rules report 3, 3 and
        // 44 ms. So a slow rule stands out in the API, and can be left out of the next batch.
        let mut ends_ms = Vec::from_iter(all.iter().map(|one| one.duration_ms));
        ends_ms.sort_unstable();
        let usual_ms = ends_ms[(ends_ms.len() - 1) / 2];
        for one in &mut all {
            one.duration_ms = usual_ms / rules.len() as i64 + (one.duration_ms - usual_ms).max(0);
        }

        let bytes: usize = all.iter().map(|one| one.evaluator.memory.bytes()).sum();
        (bytes <= self.bytes_max()).then_some(all)
    }
}
