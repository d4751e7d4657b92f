//! Runs the queries of consecutive rules together, so that they share their messages to cores and
//! nodes (decision 0057).
//!
//! Always holds: a rule of a batch reads nothing that its group writes, so its result is the one
//! that it would have had in its order.

use std::collections::{BTreeSet, VecDeque};

use super::evaluator::Evaluator;
use super::rule::ActiveRule;
use super::{Backend, Definition};
use crate::compiled::{ALERTS, ALERTS_FOR_STATE};
use crate::status::Health;

/// The rules of one batch, whose results are in memory together.
const RULES_MAX: usize = 32;
/// The time that the rules of a batch took together the last time. Slower ones gain nothing, and
/// would take the cores from other groups.
const EXPECTED_MS_MAX: i64 = 100;
/// After this time a batch is canceled, so that an alert does not wait for rules that have become
/// slow.
const WAIT_MS_MAX: i64 = 250;
/// The results of a batch take at most 1/N of the tenant's memory. The rest is for the samples and
/// alerts that are made of them.
const MEMORY_PART: usize = 64;

/// A rule whose query has run.
pub(super) struct Prepared<'a, B> {
    rule: &'a ActiveRule,
    /// Has the result.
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
    /// After a failure the rules run alone, since it may be due to their running together.
    has_failed: bool,
}

impl<'a, B: Backend> Batches<'a, B> {
    pub(super) fn new(group: &'a Definition, time_ms: i64, backend: &'a B) -> Self {
        let recording = group.rules.iter().filter(|rule| rule.is_recording());
        let recorded = recording.map(|rule| rule.source.name.as_str());
        let written = recorded.chain([ALERTS, ALERTS_FOR_STATE]).collect();
        Self { group, backend, time_ms, written, prepared: VecDeque::new(), has_failed: false }
    }

    /// The first of `rules` with the result of its query, unless it runs alone. `is_ready` tells
    /// whether the inputs of a rule are complete.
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

    /// How many of the first `rules` fit into a batch, judging by their last evaluations.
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
            && !rule.inputs.is_open
            && !rule.inputs.names().any(|name| self.written.contains(name))
    }

    async fn run(&mut self, rules: &'a [ActiveRule]) {
        let prepared = self.prepare(rules).await;
        self.has_failed = prepared.is_none();
        self.prepared = prepared.unwrap_or_default();
    }

    /// `None` if a query fails, or if all together take too long or too much memory.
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

        // The rules share the time until half of them had finished. A later one has its delay too,
        // so that a slow rule shows in the API, and leaves the batch.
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
