//! Validates the samples of a request against a namespace's options.
//!
//! Validation runs once, on the core that decoded and timestamped the samples, before they are
//! routed to their owners. Storage accepts what has passed and rejects only what it has no room
//! for, so two replicas cannot decide differently.

use crate::namespace::{StoreOptions, TimeRejection};
use m3_metric::{
    BadTimestamp, LabelError, Labels, Samples, Span, WriteBatch, WriteOutcome, labels,
};

/// The error for native histograms that are sent to aggregated namespaces only.
const NOT_AGGREGATED: &str = "native histograms cannot be aggregated: leave out M3-Write-Type";

/// The inputs of validation.
#[derive(Clone, Copy, Debug)]
pub struct SampleValidator {
    /// The namespace's options.
    pub options: StoreOptions,
    /// The clock of the core that accepts them, in nanoseconds since the epoch.
    pub now_ns: i64,
    /// Whether the samples go to aggregated namespaces only.
    pub is_aggregate_only: bool,
}

/// The samples that validation rejected.
#[derive(Debug, Default)]
pub struct ValidationResult {
    /// The count of the rejected samples.
    pub rejected: WriteOutcome,
    /// How many were rejected for their timestamp.
    pub out_of_window: u64,
    /// How far the last rejected sample is beyond the future limit, if it is.
    pub ahead: Option<Span>,
}

impl SampleValidator {
    /// Whether none of the samples would be rejected.
    #[must_use]
    pub fn takes_all(&self, samples: &Samples) -> bool {
        let accepted = self.options.accepted(self.now_ns);
        // Without a branch for each sample, because nearly no request has any to reject.
        let are_timely = samples.as_slice().iter().fold(true, |all, sample| {
            all & (sample.timestamp >= accepted.start) & (sample.timestamp < accepted.end)
        });
        are_timely && !(self.is_aggregate_only && samples.histogram_count() > 0)
    }

    /// Removes invalid samples from `batch`, whose samples must refer to their series by labels.
    pub fn validate(&self, batch: &mut WriteBatch) -> ValidationResult {
        if self.takes_all(&batch.samples) {
            return ValidationResult::default();
        }
        let mut rejected = WriteOutcome::default();

        // Only the last rejection gets a message: formatting all would take longer than storing the
        // samples.
        let mut out_of_window = 0;
        let mut last = None;
        let WriteBatch { samples, buffer, .. } = batch;

        samples.retain(|sample, extra| {
            if self.is_aggregate_only && extra.is_some_and(|extra| extra.histogram.is_some()) {
                rejected.bad.add(1, NOT_AGGREGATED);
                return false;
            }
            let Err(rejection) = self.options.check(self.now_ns, sample.timestamp) else {
                return true;
            };

            match check_labels(sample.series.labels_in(buffer)) {
                Ok(()) => {
                    (out_of_window, last) = (out_of_window + 1, Some((rejection, sample.series)))
                }
                Err(why) => rejected.reject_labels(why.to_string()),
            }
            false
        });

        let mut ahead = None;
        if let Some((rejection, series)) = last {
            let TimeRejection { past, timestamp, limit, .. } = rejection;
            ahead = (!past).then(|| timestamp - limit);
            rejected.bad_timestamp =
                Some(if past { BadTimestamp::TooOld } else { BadTimestamp::TooNew });
            let labels = Labels::parse(series.labels_in(buffer)).unwrap_or_default();
            rejected.bad.add(out_of_window, rejection.text(&labels.quoted_id()));
        }
        ValidationResult { rejected, out_of_window, ahead }
    }
}

fn check_labels(bytes: &[u8]) -> Result<(), LabelError> {
    if labels::is_canonical(bytes) { Ok(()) } else { Labels::parse(bytes).map(drop) }
}

#[cfg(test)]
mod tests;
