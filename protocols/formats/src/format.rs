//! The formats of writes.

use crate::{influx, snappy, zstd};

/// The format of a write's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Prometheus' remote write 1.0, as a snappy block.
    RemoteWrite,
    /// Remote write 1.0 as a zstd frame, from vmagent.
    RemoteWriteZstd,
    /// Prometheus' remote write 2.0, as a snappy block.
    RemoteWrite2,
    /// M3's JSON document with one sample.
    Json,
    /// Influx lines with times in this unit.
    Influx(influx::Precision),
    /// Prometheus' text format or OpenMetrics.
    PrometheusText,
    /// OTLP metrics in protobuf.
    Otlp,
    /// OTLP metrics in JSON.
    OtlpJson,
}

impl Format {
    /// Whether two distinct inputs of a client may become one series, because names are translated
    /// or expositions are concatenated.
    #[must_use]
    pub const fn may_join(self) -> bool {
        matches!(self, Self::Influx(_) | Self::PrometheusText | Self::Otlp | Self::OtlpJson)
    }

    /// Whether a body of known series can be read for the fingerprints of their label bytes alone.
    #[must_use]
    pub const fn has_fingerprints(self) -> bool {
        matches!(self, Self::RemoteWrite | Self::RemoteWrite2)
    }

    /// The actual format of a body whose encoding differs from the announced one: after a restart,
    /// vmagent sends its on-disk queue in the old encoding under the name of the new one.
    #[must_use]
    pub fn recognize(self, body: &[u8]) -> Self {
        match self {
            Self::RemoteWrite if zstd::is_frame(body) => Self::RemoteWriteZstd,
            Self::RemoteWriteZstd if !zstd::is_frame(body) && snappy::is_block(body) => {
                Self::RemoteWrite
            }
            _ => self,
        }
    }
}
