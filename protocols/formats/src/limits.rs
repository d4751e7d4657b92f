//! The limits of the decoders, and the counts that they report.

use crate::FormatError;
use m3_metric::limits::BODY_DECODED_BYTES_MAX;
use m3_metric::{RejectedSamples, Samples, WriteOutcome};

/// Samples of one request; Prometheus sends 2,000. This bounds their memory, which is larger
/// than the smallest sample on the wire.
pub const SAMPLES_PER_REQUEST_MAX: usize = 1 << 20;

/// Bounds of the decoder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodeLimits {
    /// Bytes of a body after decompression; at most 1 GiB, so that offsets fit into 32 bits.
    pub decoded_bytes: usize,
    /// Samples of one request.
    pub samples: usize,
}

impl Default for DecodeLimits {
    fn default() -> Self {
        Self { decoded_bytes: BODY_DECODED_BYTES_MAX, samples: SAMPLES_PER_REQUEST_MAX }
    }
}

/// What a body held.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Float samples.
    pub samples: u64,
    /// Native histograms.
    pub histograms: u64,
    /// Exemplars, valid or not.
    pub exemplars: u64,
    /// Metadata entries, skipped.
    pub metadata: u64,
    /// Samples that no namespace could store, whatever its options; they are omitted.
    pub rejected: RejectedSamples,
}

impl Contents {
    /// Sets the sample and histogram counts from `samples`.
    pub(crate) fn with_counts(self, samples: &Samples) -> Self {
        let histograms = samples.histogram_count();
        let floats = samples.len().saturating_sub(histograms);
        Self { samples: floats as u64, histograms: histograms as u64, ..self }
    }

    /// The outcome so far: no exemplar is stored yet.
    #[must_use]
    pub fn outcome(&self) -> WriteOutcome {
        let bad = self.rejected.clone();
        let exemplars_rejected = self.exemplars;
        WriteOutcome { bad, exemplars_rejected, ..WriteOutcome::default() }
    }
}

/// Why a request with more than `limit` samples is rejected.
pub(crate) const fn too_many_samples(limit: usize) -> FormatError {
    FormatError::TooMany { what: "samples in one request", limit }
}
