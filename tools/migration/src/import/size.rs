//! Tracks whether an import fits into the node's `retentionSize`.

use super::{Observer, Target};
use crate::MigrationError;
use m3_metric::time::NS_PER_MS;
use m3_metric::{Histogram, Timestamp};
use m3_shard::estimate::{Fit, SizeEstimate};
use std::ops::RangeInclusive;

/// The size of the samples that were read so far.
pub(super) struct SizeCheck {
    estimate: SizeEstimate,
    has_warned: bool,
}

impl SizeCheck {
    /// `None` if the node has no limit.
    pub(super) fn new(target: &Target, selected_ms: &RangeInclusive<i64>) -> Option<Self> {
        let first_ms = target.oldest_ms.max(*selected_ms.start());
        let last_ms = target.newest_ms().min(*selected_ms.end());
        let estimate = SizeEstimate::new(target.room.clone()?, first_ms..=last_ms);
        Some(Self { estimate, has_warned: false })
    }

    pub(super) fn add_floats(&mut self, labels: &[u8], times_ms: &[i64], values: &[f64]) {
        self.estimate.add_floats(labels, times_ms.iter().copied().zip(values.iter().copied()));
    }

    pub(super) fn add_histograms(&mut self, labels: &[u8], histograms: &[(i64, Histogram)]) {
        self.estimate.add_histograms(labels, histograms);
    }

    /// Fails if the samples read so far do not fit into the node's `retentionSize`.
    pub(super) fn require_fit(&mut self) -> Result<(), MigrationError> {
        if self.estimate.fit() != Fit::TooLarge {
            return Ok(());
        }

        Err(MigrationError::TooLarge(format!(
            "{}.\n  To keep them, restart the node with a higher --retention.size.\n  To import \
             less, choose a later --start.\n  With --force the import goes on. Samples that the \
             node already has take no more space, and those that its rules hide are freed first.",
            self.estimate.describe()
        )))
    }

    /// Warns, once, if the node will have to delete samples to make room for those read so far.
    pub(super) fn warn(&mut self, observer: &mut dyn Observer) {
        if !self.has_warned && self.estimate.fit() != Fit::Fits {
            self.has_warned = true;
            observer.warn(&self.estimate.describe());
        }
    }

    /// Fails if the node has already deleted some of the imported samples. This check follows the
    /// import, since the size estimate may have been wrong.
    pub(super) fn require_kept(&self, target: &Target) -> Result<(), MigrationError> {
        let before_ms = target.ask_deleted_before_ms()?;
        let Some(before_ms) = before_ms.filter(|ms| self.estimate.oldest_ms() < *ms) else {
            return Ok(());
        };

        Err(MigrationError::TooLarge(format!(
            "the node has deleted the imported samples from before {} to stay within its \
             retentionSize",
            Timestamp(before_ms.saturating_mul(NS_PER_MS))
        )))
    }
}
