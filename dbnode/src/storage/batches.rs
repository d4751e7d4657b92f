//! Limits the memory of the samples that queries on one core load from block files and the bucket.
//!
//! A reader loads samples in batches, and a new batch may take half of the capacity that other
//! batches leave free. So concurrent queries load smaller batches instead of using more memory. A
//! reader never waits for another reader: both may belong to the same query.

use m3_io::budget::Share;
use std::cell::Cell;

/// The lower and upper bound on the size limit of a batch, while no other batch is loaded.
const SAMPLES_MIN: u64 = 64 << 10;
const SAMPLES_MAX: u64 = 4 << 20;
/// However many batches are loaded, a new batch may have 1/N of the size that it could have alone.
const SHRINK_MAX: u64 = 32;
/// Approximate memory of a loaded sample with its decoded timestamp.
const SAMPLE_BYTES: u64 = 8;

pub(super) struct Batches {
    capacity: u64,
    samples: Cell<u64>,
}

impl Batches {
    /// Limits the samples that one core's queries load from block files at a time. The limit is a
    /// fraction of the node's `memory_limit` in bytes, where 0 means no limit.
    pub(super) fn new(memory_limit: u64, cores: u16) -> Self {
        let capacity =
            Share::ReadBatches.of_or_unlimited(memory_limit) / SAMPLE_BYTES / u64::from(cores);
        Self { capacity: capacity.max(2 * SAMPLES_MIN), samples: Cell::new(0) }
    }

    /// How many samples the next batch that a query loads from block files may have.
    pub(super) fn samples_max(&self) -> u64 {
        let alone = SAMPLES_MAX.min(self.capacity / 2);
        (self.capacity.saturating_sub(self.samples.get()) / 2).clamp(alone / SHRINK_MAX, alone)
    }

    /// The memory of the samples that this core's queries have currently loaded from block files.
    pub(super) const fn bytes(&self) -> u64 {
        self.samples.get() * SAMPLE_BYTES
    }

    pub(super) fn hold(&self, samples: u64) -> HeldBatch<'_> {
        self.samples.update(|held| held + samples);
        HeldBatch { batches: self, samples }
    }
}

/// Counts the samples of a batch as loaded, until this guard is dropped.
pub(super) struct HeldBatch<'a> {
    batches: &'a Batches,
    samples: u64,
}

impl Drop for HeldBatch<'_> {
    fn drop(&mut self) {
        self.batches.samples.update(|held| held - self.samples);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_panels_of_a_dashboard_together_load_an_eighth_of_the_limit_at_most() {
        for (limit, cores) in [(160 << 20, 1), (160 << 20, 8), (64 << 30, 32)] {
            let batches = Batches::new(limit, cores);
            let alone = batches.samples_max();
            let held = [(); 32].map(|()| batches.hold(batches.samples_max()));

            let samples: u64 = held.iter().map(|batch| batch.samples).sum();
            assert!(samples * SAMPLE_BYTES * u64::from(cores) <= limit / 8, "{limit} {cores}");
            drop(held);
            assert_eq!(batches.samples_max(), alone);
        }
    }
}
