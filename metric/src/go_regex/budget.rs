//! Counts the work of matching, so that a caller can limit it and yield in time.
//!
//! A unit of work is roughly a nanosecond. It is counted, not measured, so a limit means the same
//! on every machine.

use crate::limits::MATCH_WORK_MAX;
use std::cell::Cell;

/// The work after which a loop over many texts should yield.
const SLICE_WORK: u64 = 1_000_000;

/// A [`Budget`] is used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "matching a regular expression exceeds the limit of {MATCH_WORK_MAX} steps; use fewer groups, \
     wildcards and repetition counts, or shorter texts"
)]
pub struct TooExpensive;

/// The work that matching may still do; by default [`MATCH_WORK_MAX`].
#[derive(Clone, Debug)]
pub struct Budget(Cell<u64>);

impl Default for Budget {
    fn default() -> Self {
        Self(Cell::new(MATCH_WORK_MAX))
    }
}

impl Budget {
    /// For matching that must not fail, and whose work was checked before.
    #[must_use]
    pub const fn unlimited() -> Self {
        Self(Cell::new(u64::MAX))
    }

    #[must_use]
    pub const fn left(&self) -> u64 {
        self.0.get()
    }

    pub fn set(&self, work: u64) {
        self.0.set(work);
    }

    #[inline]
    pub fn spend(&self, work: usize) -> Result<(), TooExpensive> {
        self.0.set(self.0.get().saturating_sub(work as u64));
        self.check()
    }

    /// Fails if the budget is used up.
    #[inline]
    pub fn check(&self) -> Result<(), TooExpensive> {
        if self.0.get() == 0 { Err(TooExpensive) } else { Ok(()) }
    }

    /// Refills a default budget. Returns the work that was spent.
    pub fn refill(&self) -> usize {
        MATCH_WORK_MAX.saturating_sub(self.0.replace(MATCH_WORK_MAX)) as usize
    }

    /// Whether the caller should yield now. If so, the default budget is refilled.
    #[inline]
    pub fn end_slice(&self) -> bool {
        let is_over = self.0.get() < MATCH_WORK_MAX - SLICE_WORK;
        if is_over {
            self.refill();
        }
        is_over
    }
}
