//! The response of a scrape target, read as Prometheus reads it: the text format, OpenMetrics 1.0
//! and delimited protobuf.
//!
//! A target exposes nearly the same series every time. So the [`Parser`] only separates the
//! [`Keys`] of the series from their [`Values`], and labels are read only for a new key.
//!
//! Always holds: a [`Piece`] takes about a millisecond, and equal keys have equal labels.

mod classic;
mod keys;
mod metadata;
mod protobuf;
#[cfg(test)]
mod tests;
mod text;

pub use keys::{Key, Keys, PackedKeys};
pub use metadata::Metadata;

use crate::{DecodeLimits, FormatError};
use m3_metric::{Exemplar, Histogram, Timestamp};

const PIECE_SAMPLES: usize = 8192;
/// The bytes of a response, or of keys, after which a piece ends.
const PIECE_BYTES: usize = 1 << 20;
/// The time of an exemplar that has none.
pub const UNDATED: Timestamp = Timestamp(i64::MIN);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    Text,
    OpenMetrics,
    Protobuf,
}

impl Syntax {
    #[must_use]
    pub fn of_content_type(value: &str) -> Option<Self> {
        match value.split(';').next()?.trim().to_ascii_lowercase().as_str() {
            "text/plain" => Some(Self::Text),
            "application/openmetrics-text" => Some(Self::OpenMetrics),
            "application/vnd.google.protobuf" => Some(Self::Protobuf),
            _ => None,
        }
    }
}

/// The keys of a `scrape_config` that decide which samples a response has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    pub honors_timestamps: bool,
    pub reads_native_histograms: bool,
    /// Whether a histogram that is read as a native one also has its classic series.
    pub keeps_classic_histograms: bool,
    /// Whether classic histograms become native ones with custom buckets.
    pub converts_classic_histograms: bool,
}

/// Consecutive samples of a response. A sample's position among them is its row.
#[derive(Debug, Default)]
pub struct Piece {
    pub keys: Keys,
    pub values: Values,
    /// By ascending row.
    pub exemplars: Vec<(usize, Exemplar)>,
}

#[derive(Debug, Default)]
pub struct Values {
    /// One for each row; zero for a native histogram.
    pub floats: Vec<f64>,
    /// The timestamps that the target has given, by ascending row.
    pub times: Vec<(usize, Timestamp)>,
    /// By ascending row.
    pub histograms: Vec<(usize, Histogram)>,
}

impl Values {
    #[inline]
    #[must_use]
    pub fn time(&self, row: usize) -> Option<Timestamp> {
        of_row(&self.times, row).copied()
    }

    #[inline]
    #[must_use]
    pub fn histogram(&self, row: usize) -> Option<&Histogram> {
        of_row(&self.histograms, row)
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let buckets: usize = self.histograms.iter().map(|(_, one)| 32 * one.weight()).sum();
        8 * self.floats.capacity()
            + 16 * self.times.capacity()
            + size_of_val(&*self.histograms)
            + buckets
    }
}

#[inline]
fn of_row<T>(list: &[(usize, T)], row: usize) -> Option<&T> {
    list.binary_search_by_key(&row, |(row, _)| *row).ok().map(|at| &list[at].1)
}

impl Piece {
    #[inline]
    fn push(&mut self, flags: u8, series: &[u8], time_ms: Option<i64>, value: f64) {
        let row = self.values.floats.len();
        self.keys.push(if time_ms.is_some() { flags | keys::HAS_TIME } else { flags }, series);
        self.values.floats.push(value);
        if let Some(ms) = time_ms {
            self.values.times.push((row, Timestamp::from_ms_saturating(ms)));
        }
    }

    fn push_histogram(&mut self, series: &[u8], time_ms: Option<i64>, histogram: Histogram) {
        self.values.histograms.push((self.values.floats.len(), histogram));
        self.push(0, series, time_ms, 0.0);
    }

    /// Adds exemplars of the last sample.
    fn push_exemplars(&mut self, exemplars: impl IntoIterator<Item = Exemplar>) {
        let row = self.values.floats.len() - 1;
        self.exemplars.extend(exemplars.into_iter().map(|exemplar| (row, exemplar)));
    }

    fn is_full(&self) -> bool {
        self.values.floats.len() >= PIECE_SAMPLES || self.keys.as_bytes().len() >= PIECE_BYTES
    }
}

enum Reader<'a> {
    Text(Box<text::Reader<'a>>),
    Protobuf(protobuf::Reader<'a>),
}

/// Reads one response.
pub struct Parser<'a> {
    /// That of the pieces so far.
    pub metadata: Metadata<'a>,
    reader: Reader<'a>,
    limits: DecodeLimits,
    samples: usize,
    key_bytes: usize,
}

impl<'a> Parser<'a> {
    #[must_use]
    pub fn new(body: &'a [u8], syntax: Syntax, options: Options, limits: DecodeLimits) -> Self {
        let reader = match syntax {
            Syntax::Protobuf => Reader::Protobuf(protobuf::Reader::new(body, options)),
            _ => Reader::Text(Box::new(text::Reader::new(body, syntax, options))),
        };
        Self { metadata: Metadata::for_body(body.len()), reader, limits, samples: 0, key_bytes: 0 }
    }

    /// Fills an empty piece, and returns whether more follow.
    ///
    /// # Errors
    /// The response is malformed or too large. The piece has the samples before the error.
    pub fn read(&mut self, piece: &mut Piece) -> Result<bool, FormatError> {
        let has_more = match &mut self.reader {
            Reader::Text(reader) => reader.read(piece, &mut self.metadata)?,
            Reader::Protobuf(reader) => reader.read(piece, &mut self.metadata)?,
        };

        self.samples += piece.values.floats.len();
        self.key_bytes += piece.keys.as_bytes().len();
        if self.samples > self.limits.samples {
            return Err(FormatError::TooMany {
                what: "samples in a scrape",
                limit: self.limits.samples,
            });
        }
        if self.key_bytes > self.limits.decoded_bytes {
            return Err(FormatError::LabelsTooLarge { limit: self.limits.decoded_bytes });
        }
        Ok(has_more)
    }
}
