//! The outcome of a write: the counts of its samples, from the decoder to the response.
//!
//! Every layer that rejects a sample counts it here, in the class that decides what the sender does
//! next. Each class keeps the reason of its last sample. Outcomes of parts are added with `+=`.

use std::ops::AddAssign;

/// Samples that were not stored, for one class of reasons.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RejectedSamples {
    pub count: u64,
    /// The reason for the last sample.
    pub last: Option<String>,
}

impl RejectedSamples {
    /// Counts `count` samples; `why` is the reason of the last one.
    pub fn add(&mut self, count: u64, why: impl Into<String>) {
        self.count = self.count.saturating_add(count);
        self.last = Some(why.into());
    }
}

impl AddAssign for RejectedSamples {
    fn add_assign(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.last = other.last.or(self.last.take());
    }
}

/// The outcome of a write, or of a part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteOutcome {
    /// Samples that are stored, or were stored already with the same bits.
    pub accepted: u64,
    /// How many of them are native histograms.
    pub histograms: u64,
    /// Exemplars that are stored.
    pub exemplars: u64,
    /// Exemplars that are not stored, for any reason. They never cause a retry.
    pub exemplars_rejected: u64,
    /// Accepted samples that another sample of the same request overwrote, in formats where two
    /// inputs can map to one series.
    pub overwritten: RejectedSamples,
    /// Samples that will never be stored, however often they are sent.
    pub bad: RejectedSamples,
    /// Set if the last of the `bad` samples was rejected for its timestamp. The coordinator
    /// validates timestamps, so a replica's outcome never has it.
    pub bad_timestamp: Option<BadTimestamp>,
    /// Whether the last of the `bad` samples exceeded a limit of tenants. A replica never sets it.
    pub exceeds_tenant_limit: bool,
    /// How many `bad` samples have malformed label bytes. If the decoder did not check them, the
    /// request must be decoded again.
    pub malformed: u64,
    /// Samples that were not stored, but may be on a retry.
    pub retryable: RejectedSamples,
    /// Samples for which there is no memory now; the sender should retry.
    pub unavailable: RejectedSamples,
    /// Samples rejected by a limit. A retry alone does not help.
    pub exhausted: RejectedSamples,
}

/// On which side of the accepted range a timestamp is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadTimestamp {
    TooOld,
    TooNew,
}

impl WriteOutcome {
    /// Counts a sample whose labels are malformed or invalid.
    pub fn reject_labels(&mut self, why: impl Into<String>) {
        self.malformed += 1;
        self.bad.add(1, why);
    }

    /// Whether every sample is stored.
    #[must_use]
    #[inline]
    pub const fn is_whole(&self) -> bool {
        self.bad.count == 0 && self.exhausted.count == 0 && self.retryable_count() == 0
    }

    /// The number of unstored samples that a retry may store.
    #[must_use]
    pub const fn retryable_count(&self) -> u64 {
        self.retryable.count.saturating_add(self.unavailable.count)
    }

    /// Counts `markers` of the accepted samples as native histograms: the stale markers of such
    /// series, which are stored as floats.
    pub fn add_histogram_markers(&mut self, markers: u64) {
        self.histograms = self.histograms.saturating_add(markers).min(self.accepted);
    }

    /// Records that `stored` of `sent` exemplars are stored.
    pub const fn note_exemplars(&mut self, sent: u64, stored: u64) {
        self.exemplars = stored;
        self.exemplars_rejected = sent.saturating_sub(stored);
    }

    /// Records that accepted samples are not durable after all, because of `why`, so the sender
    /// must retry. At least one sample is counted, so that the write does not look successful.
    pub fn fail(&mut self, why: impl Into<String>) {
        self.histograms = 0;
        let count = std::mem::take(&mut self.accepted).max(1);
        self.retryable.add(count, why);
    }
}

impl AddAssign for WriteOutcome {
    fn add_assign(&mut self, other: Self) {
        self.accepted = self.accepted.saturating_add(other.accepted);
        self.histograms = self.histograms.saturating_add(other.histograms);
        self.exemplars = self.exemplars.saturating_add(other.exemplars);
        self.exemplars_rejected = self.exemplars_rejected.saturating_add(other.exemplars_rejected);
        self.overwritten += other.overwritten;
        if other.bad.last.is_some() {
            self.bad_timestamp = other.bad_timestamp;
            self.exceeds_tenant_limit = other.exceeds_tenant_limit;
        }

        self.bad += other.bad;
        self.malformed = self.malformed.saturating_add(other.malformed);
        self.retryable += other.retryable;
        self.unavailable += other.unavailable;
        self.exhausted += other.exhausted;
    }
}

#[cfg(test)]
mod tests {
    use super::WriteOutcome;

    #[test]
    fn parts_add_up_and_the_last_reason_of_each_class_stays() {
        let mut whole = WriteOutcome { accepted: 5, ..WriteOutcome::default() };
        whole.bad.add(2, "too far in the past");

        let mut part = WriteOutcome { accepted: 3, ..WriteOutcome::default() };
        part.exhausted.add(1, "full");
        whole += part;
        assert_eq!((whole.accepted, whole.bad.count, whole.exhausted.count), (8, 2, 1));
        assert_eq!(whole.bad.last.as_deref(), Some("too far in the past"));
        assert_eq!(whole.exhausted.last.as_deref(), Some("full"));

        let mut later = WriteOutcome::default();
        later.bad.add(1, "no tags");
        whole += later;
        assert_eq!((whole.bad.count, whole.bad.last.as_deref()), (3, Some("no tags")));
        assert!(!whole.is_whole());
    }

    #[test]
    fn samples_that_are_not_durable_become_retryable() {
        let mut outcome = WriteOutcome { accepted: 5, ..WriteOutcome::default() };
        outcome.fail("disk full");
        assert_eq!((outcome.accepted, outcome.retryable.count), (0, 5));
        let mut empty = WriteOutcome::default();
        empty.fail("disk full");
        assert!(!empty.is_whole(), "a failure is reported even where nothing was accepted");
    }
}
