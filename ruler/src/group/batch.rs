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
/// A rule that has taken longer gains nothing, and would take the cores from other groups.
const DURATION_MS_MAX: i64 = 10;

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
    /// After an error the rules run alone, since it may be due to their running together.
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
            let fitting = rules.iter().take(RULES_MAX);
            let count = fitting.take_while(|rule| self.may_join(rule) && is_ready(rule)).count();
            if count > 1 {
                Box::pin(self.run(&rules[..count])).await;
            }
        }

        let first = self.prepared.pop_front()?;
        assert!(std::ptr::eq(first.rule, &raw const rules[0]), "rules are taken in their order");
        Some(first)
    }

    fn may_join(&self, rule: &ActiveRule) -> bool {
        let state = rule.state.borrow();
        state.health == Health::Ok
            && state.duration_ms <= DURATION_MS_MAX
            && !rule.inputs.is_open
            && !rule.inputs.names().any(|name| self.written.contains(name))
    }

    async fn run(&mut self, rules: &'a [ActiveRule]) {
        let started_ms = self.backend.now_ms();
        let prepare = |rule| Evaluator::new(self.group, self.time_ms, self.backend).prepare(rule);
        let results = self.backend.concurrently(rules.iter().map(prepare).collect()).await;
        let duration_ms = (self.backend.now_ms() - started_ms).max(0) / rules.len() as i64;

        self.has_failed = results.iter().any(Result::is_err);
        if !self.has_failed {
            let each = rules.iter().zip(results.into_iter().flatten());
            self.prepared.extend(each.map(|(rule, evaluator)| Prepared {
                rule,
                evaluator,
                duration_ms,
            }));
        }
    }
}
