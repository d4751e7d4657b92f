//! The memory of one scrape.
//!
//! A target may take about as much as its last good scrape did. More comes from a budget that all
//! targets share, so endless responses fail each other, but no target that has worked so far.

use crate::error::ScrapeError;
use m3_io::budget::{Budget, MemoryReservation, Share};
use std::sync::Arc;

/// What any scrape may take.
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
    /// `usual` is what the last good scrape has used.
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
