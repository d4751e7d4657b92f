//! Limits the memory of one scrape.
//!
//! A scrape may take 1 MiB plus twice what the target's last successful scrape took. Anything more
//! comes from a budget that all targets share. So targets with endless responses exhaust that
//! budget and fail, but do not affect targets whose responses have their usual size.

use crate::error::ScrapeError;
use m3_io::budget::{Budget, MemoryReservation, Share};
use std::sync::Arc;

/// The bytes that any scrape may take without using the shared budget.
const FREE_BYTES: usize = 1 << 20;

pub(crate) fn growth_budget(node: &Budget) -> Arc<Budget> {
    Budget::reading(node.share(Share::ScrapeGrowth), || 0)
}

pub(crate) struct Allowance {
    pub used: usize,
    covered: usize,
    node: Arc<Budget>,
    growth: MemoryReservation,
}

impl Allowance {
    /// The memory limit of one scrape: a fixed amount plus twice `usual`, the bytes that the
    /// target's last successful scrape has used. Anything more must come from `growth`, a budget
    /// that all targets share.
    pub(crate) fn new(node: &Arc<Budget>, growth: &Arc<Budget>, usual: usize) -> Self {
        Self {
            used: 0,
            covered: FREE_BYTES + 2 * usual,
            node: Arc::clone(node),
            growth: growth.empty_reservation(),
        }
    }

    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), ScrapeError> {
        self.used += bytes;
        if self.used > self.covered {
            if !self.growth.extend((self.used - self.covered) as u64) {
                return Err(ScrapeError::Growth(self.node.share(Share::ScrapeGrowth) >> 20));
            }
            self.covered = self.used;
        }

        if !self.node.has_room(bytes as u64) {
            return Err(ScrapeError::NoMemory(self.node.rejection("the scrape is dropped")));
        }
        Ok(())
    }
}
