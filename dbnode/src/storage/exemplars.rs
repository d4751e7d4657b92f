//! Writes and queries a core's exemplars. They live in memory and in the commit log only, so every
//! flush rewrites them to the log.

use super::find::Scanner;
use super::state::CoreState;
use crate::error::FetchError;
use crate::read_range::range_ns;
use crate::request::{CoreRequest, FindExemplars, StoreExemplars};
use m3_index::Matchers;
use m3_io::{boxed, time, yield_now};
use m3_metric::go_regex::Budget;
use m3_metric::{NamespaceId, SeriesExemplar, SeriesExemplars, Span, Timestamp};
use m3_shard::exemplars::{ExemplarOutcome, LateExemplarPolicy, log_bytes_max};
use std::rc::Rc;

/// Exemplars that a write stores between two yields.
const EXEMPLARS_AT_ONCE: usize = 256;
/// How far ahead of the clock an exemplar may be, as in Prometheus.
const AHEAD_MAX: Span = Span::from_s(600);
/// Series that a query looks at before the clock is checked.
const SERIES_AT_ONCE: usize = 256;

/// Writes and queries a core's exemplars.
pub struct Exemplars {
    state: Rc<CoreState>,
    scanner: Rc<Scanner>,
}

impl Exemplars {
    pub(super) const fn new(state: Rc<CoreState>, scanner: Rc<Scanner>) -> Self {
        Self { state, scanner }
    }

    /// Stores exemplars of series that this core owns, and returns how many are durable. Failures
    /// are not worth a retry, so no reason is reported.
    #[boxed]
    pub async fn write(&self, request: StoreExemplars) -> u64 {
        let StoreExemplars { namespace, late, exemplars, .. } = request;
        let mut stored = 0;
        for piece in exemplars.chunks(EXEMPLARS_AT_ONCE) {
            let bytes = piece.iter().map(|one| log_bytes_max(&one.series, &one.exemplar)).sum();
            if self.state.log.room(bytes).await.is_err() || self.state.check_usable().is_err() {
                break;
            }
            stored += self.take_exemplars(namespace, late, piece);
            yield_now().await;
        }

        if stored > 0 && self.state.log.acknowledged().await.is_err() {
            return 0;
        }
        stored
    }

    fn take_exemplars(
        &self,
        namespace: NamespaceId,
        late: LateExemplarPolicy,
        exemplars: &[SeriesExemplar],
    ) -> u64 {
        let mut stores = self.state.store.borrow_mut();
        let Some(retention) = stores.namespace(namespace).map(|store| store.options().retention)
        else {
            return 0;
        };

        // An exemplar from the future would block all that arrive after it.
        let now = Timestamp(time::wall_ns());
        let times = now - retention..now + AHEAD_MAX;
        let mut payload = self.state.log.pending();
        let mut stored = 0;

        for one in exemplars.iter().filter(|one| times.contains(&one.exemplar.timestamp)) {
            match stores.exemplars_mut().add(namespace, late, one.clone()) {
                ExemplarOutcome::New => {
                    payload.exemplar(namespace, one.series.as_bytes(), &one.exemplar);
                    stored += 1;
                }
                ExemplarOutcome::Known => stored += 1,
                ExemplarOutcome::Rejected => {}
            }
        }

        stored
    }

    #[boxed]
    pub async fn query(&self, pending: CoreRequest<FindExemplars>) {
        let found = self.find_exemplars(&pending).await;
        pending.reply.send(found);
    }

    async fn find_exemplars(
        &self,
        pending: &CoreRequest<FindExemplars>,
    ) -> Result<Vec<SeriesExemplars>, FetchError> {
        let FindExemplars { namespace, selectors, start_ms, end_ms } = &pending.request;
        let range_ns = range_ns(*start_ms, *end_ms);
        let compiled = Matchers::compile_all(selectors)?;
        let work = Budget::default();
        let matches = |labels: &[u8]| {
            compiled.iter().any(|matchers| matchers.matches_within(labels, &work) == Ok(true))
        };
        let is_canceled = || pending.reply.is_abandoned();
        let mut budget = self.scanner.budget_of(pending).await;
        budget.cancel_if(&is_canceled)?;

        let mut found = Vec::new();
        let mut last = None;
        let cutoffs = self.state.cutoffs(*namespace, range_ns.0);

        loop {
            let known = found.len();
            {
                let store = self.state.store.borrow();
                let place = (last.as_ref(), SERIES_AT_ONCE);
                last = store.exemplars().find(*namespace, place, range_ns, matches, &mut found);
            }
            if let Some(cutoffs) = &cutoffs {
                for SeriesExemplars { series, exemplars } in &mut found[known..] {
                    let cutoff_ns = cutoffs.of(series.as_bytes());
                    exemplars.retain(|exemplar| exemplar.timestamp.0 >= cutoff_ns);
                }
            }

            work.check()?;
            if last.is_none() {
                found.retain(|one| !one.exemplars.is_empty());
                return Ok(found);
            }

            work.refill();
            budget.look().await?;
        }
    }
}
