//! Remote write requests as a client makes them: for clients and tests.

use super::forward::{append_histograms, compress};
use crate::proto::{put_bytes, put_fixed64, put_varint};
use m3_metric::labels::write_label;
use m3_metric::{Exemplar, Histogram};

/// Collects series and encodes them as Prometheus does: labels first, samples last, zero values
/// omitted.
#[derive(Clone, Debug, Default)]
pub struct WriteRequestWriter {
    message: Vec<u8>,
    frame: Vec<u8>,
}

impl WriteRequestWriter {
    /// Adds a series with its labels in the given order and samples of (milliseconds, value).
    pub fn push(&mut self, labels: &[(&str, &str)], samples: &[(i64, f64)]) -> &mut Self {
        self.frame.clear();
        for (name, value) in labels {
            write_label(&mut self.frame, name, value);
        }

        let mut inner = Vec::with_capacity(20);
        for &(ms, value) in samples {
            inner.clear();
            if value.to_bits() != 0 {
                put_fixed64(&mut inner, 1, value.to_bits());
            }
            if ms != 0 {
                put_varint(&mut inner, 2, ms.cast_unsigned());
            }
            put_bytes(&mut self.frame, 2, &inner);
        }

        put_bytes(&mut self.message, 1, &self.frame);
        self
    }

    /// Adds a series with native histograms, each with its milliseconds.
    pub fn push_histograms(
        &mut self,
        labels: &[(&str, &str)],
        histograms: &[(i64, Histogram)],
    ) -> &mut Self {
        self.frame.clear();
        labels.iter().for_each(|(name, value)| write_label(&mut self.frame, name, value));
        append_histograms(&mut self.message, &self.frame, histograms);
        self
    }

    /// Adds a series with exemplars and no sample, as Prometheus sends them.
    pub fn push_exemplars(&mut self, labels: &[(&str, &str)], exemplars: &[Exemplar]) -> &mut Self {
        self.frame.clear();
        labels.iter().for_each(|(name, value)| write_label(&mut self.frame, name, value));
        for exemplar in exemplars {
            // Its labels are field 1, as they are in a series.
            let mut inner = exemplar.labels.as_bytes().to_vec();
            put_fixed64(&mut inner, 2, exemplar.value_bits);
            put_varint(&mut inner, 3, exemplar.timestamp.to_ms().cast_unsigned());
            put_bytes(&mut self.frame, 3, &inner);
        }

        put_bytes(&mut self.message, 1, &self.frame);
        self
    }

    /// The message, not compressed.
    #[must_use]
    pub fn message(&self) -> &[u8] {
        &self.message
    }

    /// The body of a request: the message as a snappy block.
    ///
    /// # Panics
    /// If the message is over 4 GiB.
    #[must_use]
    pub fn body(&self) -> Vec<u8> {
        compress(&self.message)
    }
}
