//! Limits the extra attempts of requests to a part of all requests, so that retries and hedges do
//! not multiply the load on a cluster that is overloaded already.

use std::cell::Cell;

/// After a burst of `BURST` extra attempts, allows one for every `REQUESTS` requests.
#[derive(Debug, Default)]
pub(crate) struct RetryBudget<const BURST: u32, const REQUESTS: u32> {
    /// Requests that have yet to make up for extra attempts.
    debt: Cell<u32>,
}

impl<const BURST: u32, const REQUESTS: u32> RetryBudget<BURST, REQUESTS> {
    pub(crate) fn note_request(&self) {
        self.debt.update(|debt| debt.saturating_sub(1));
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.debt.get() >= BURST * REQUESTS
    }

    /// Counts an extra attempt.
    pub(crate) fn spend(&self) {
        self.debt.update(|debt| debt.min(BURST * REQUESTS) + REQUESTS);
    }
}
