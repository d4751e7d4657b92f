//! Reads the state of a group back from the series that its earlier leaders wrote.
//!
//! Stored series do not say which rule wrote them, and names repeat within and across groups. Two
//! facts identify the rule: its expression gives the same labels when it is run again, and samples
//! lie on the grid of their group, whose offset is a hash with the resolution of a millisecond.
//!
//! Range selectors hide stale markers. A series has one if an instant query does not find it
//! although its last sample is within the lookback.
//!
//! Always holds: restoring writes and sends nothing, and can be repeated.

use m3_metric::go_regex::any_of;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use m3_metric::Labels;
use m3_metric::quote::quote;

use super::evaluator::Evaluator;
use super::rule::ActiveRule;
use super::series::matchers;
use super::{Backend, BackendError, Definition, Restored, RuleError};
use crate::file::RuleKind;
use crate::memory::Charge;

mod alerts;
mod recorded;

/// How many metrics or alert names one query selects.
const NAMES_PER_QUERY_MAX: usize = 64;

pub(super) async fn restore(
    group: &Definition,
    time_ms: i64,
    is_lenient: bool,
    gives_up_partial: bool,
    backend: &impl Backend,
) -> Result<Restored, RuleError> {
    let restorer =
        Restorer { gives_up_partial, ..Restorer::new(group, backend, time_ms, is_lenient) };
    let mut alerts_ms = restorer.restore_alerts().await?;
    let recorded = restorer.restore_recorded().await?;

    // The last leader may be finishing a turn right now, in which a pending alert fires.
    if alerts_ms.is_some() && alerts_ms < recorded.last_turn_ms {
        alerts_ms = restorer.restore_alerts().await?;
    }

    Ok(Restored {
        missed_ms: recorded.missed_ms,
        last_turn_ms: alerts_ms.max(recorded.last_turn_ms),
        alerts: group.rules.iter().map(|rule| rule.state.borrow().alerts.active.len()).sum(),
        loss: restorer.loss.take(),
    })
}

pub(super) async fn restore_alerts(
    group: &Definition,
    time_ms: i64,
    backend: &impl Backend,
) -> Result<(), RuleError> {
    Restorer::new(group, backend, time_ms, true).restore_alerts().await.map(drop)
}

/// Lets the rules that an edit has added continue the alerts that they had in another place.
pub(super) async fn restore_added(
    group: &Definition,
    time_ms: i64,
    backend: &impl Backend,
) -> Result<(), RuleError> {
    let restorer = Restorer { is_for_added: true, ..Restorer::new(group, backend, time_ms, true) };
    let restored = restorer.restore_alerts().await;

    // A loss fails one turn of the rule, which reports it.
    let error = restored.err().or(restorer.loss.take());
    error.map_or(Ok(()), |error| Err(RuleError::Restore(Box::new(error))))
}

struct Restorer<'a, B> {
    group: &'a Definition,
    backend: &'a B,
    time_ms: i64,
    /// Set after several failed attempts. One rule that always times out, or a remote that a group
    /// can do without, must not keep the whole group from running.
    is_lenient: bool,
    /// Whether state is given up that can be read only in part, as from a corrupt file.
    gives_up_partial: bool,
    /// Whether it leaves out the rules that have a state.
    is_for_added: bool,
    /// See [`Restored::loss`].
    loss: RefCell<Option<RuleError>>,
    /// For the series that were read.
    memory: RefCell<Charge>,
}

type RulesByName<'a> = BTreeMap<&'a str, Vec<&'a ActiveRule>>;

impl<'a, B: Backend> Restorer<'a, B> {
    fn new(group: &'a Definition, backend: &'a B, time_ms: i64, is_lenient: bool) -> Self {
        Self {
            group,
            backend,
            time_ms,
            is_lenient,
            gives_up_partial: true,
            is_for_added: false,
            loss: RefCell::default(),
            memory: RefCell::new(group.account().charge()),
        }
    }

    fn evaluator(&self, turn_ms: i64) -> Evaluator<'a, B> {
        let mut evaluator = Evaluator::new(self.group, turn_ms, self.backend);
        evaluator.allows_partial_data &= self.is_lenient;
        evaluator
    }

    fn reader(&self) -> Evaluator<'a, B> {
        let mut reader = Evaluator::of_state(self.group, self.time_ms, self.backend);
        reader.allows_partial_data = self.group.allows_partial_data && self.is_lenient;
        reader
    }

    /// Does without a result that another attempt is unlikely to get.
    fn optional<T: Default>(&self, result: Result<T, RuleError>) -> Result<T, RuleError> {
        match result {
            Err(error) if error.is_transient() && !self.is_lenient => Err(error),
            result => Ok(result.unwrap_or_default()),
        }
    }

    fn rules(&self, kind: RuleKind) -> RulesByName<'a> {
        let mut rules = RulesByName::new();
        for rule in self.group.rules.iter().filter(|rule| rule.source.kind == kind) {
            if !self.is_for_added || rule.state.borrow().needs_restore {
                rules.entry(&rule.source.name).or_default().push(rule);
            }
        }
        rules
    }

    fn is_on_grid(&self, sample_ms: i64) -> bool {
        self.group.grid.contains(sample_ms + self.group.offset_ms)
    }

    /// Matchers for the tenant's series in which `label` is one of `names`.
    fn select(&self, label: &str, names: &[&str]) -> String {
        let pattern = any_of(names.iter().copied());
        format!("{}{label}=~{}", matchers(self.group.tenant.iter()), quote(&pattern))
    }

    /// The last time up to `until_ms` at which a query finds a sample unless a marker follows it.
    fn visible_until(&self, sample_ms: i64, until_ms: i64) -> i64 {
        until_ms.min(sample_ms + self.group.settings.lookback_ms - 1)
    }

    async fn visible(&self, matchers: &str, time_ms: i64) -> Result<BTreeSet<Labels>, RuleError> {
        let elements = self.reader().vector(&format!("{{{matchers}}}"), time_ms).await?;
        Ok(elements.into_iter().map(|element| element.labels).collect())
    }

    /// Calls `read` for many names at once, and for single ones if that exceeds a query limit.
    async fn read_batches<T>(
        &self,
        rules: &RulesByName<'_>,
        read: impl AsyncFn(&[&str]) -> Result<Vec<T>, RuleError>,
    ) -> Result<Vec<T>, RuleError> {
        let names: Vec<_> = rules.keys().copied().collect();
        let mut batches: Vec<_> = names.chunks(NAMES_PER_QUERY_MAX).collect();
        let mut found = Vec::new();

        while let Some(batch) = batches.pop() {
            let bytes_before = self.memory.borrow().bytes();
            match read(batch).await.inspect_err(|_| self.memory.borrow_mut().set(bytes_before)) {
                Ok(items) => found.extend(items),
                Err(error @ RuleError::Query(BackendError::Unavailable(_))) => return Err(error),
                Err(error) if error.is_transient() && !self.gives_up_partial => return Err(error),
                Err(_) if batch.len() > 1 => batches.extend(batch.chunks(1)),
                Err(error) if self.is_lenient => *self.loss.borrow_mut() = Some(error),
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }
}
