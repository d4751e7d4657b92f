//! Decodes the response to a remote read, with samples or with chunks, in steps of one series or
//! one chunk. So the caller can let other work run in between.
//!
//! Always holds: every series and sample is charged to an [`Account`] before it is kept, so a small
//! response cannot take much memory unnoticed. Labels and histograms are valid.

use super::chunks;
use crate::histogram;
use crate::proto::{Reader, Value, put_bytes};
use m3_metric::labels::{LabelError, read_varint};
use m3_metric::limits::LABEL_BLOCK_BYTES_MAX;
use m3_metric::value::Series;
use m3_metric::{Histogram, HistogramError, Labels, ResetHint, STALE_NAN_BITS};

/// Bytes of a frame that is read; Prometheus' client has about the same limit.
pub const FRAME_READ_BYTES_MAX: usize = 50 << 20;

/// Why the response to a remote read cannot be used.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ResponseError {
    #[error("{0}")]
    Malformed(&'static str),
    #[error("a frame of {0} bytes, at most {FRAME_READ_BYTES_MAX} are allowed")]
    FrameTooLarge(u64),
    /// A server that sends such chunks can be asked for samples instead.
    #[error("a chunk has the unknown encoding {0}")]
    Encoding(u64),
    #[error(transparent)]
    Labels(LabelError),
    #[error(transparent)]
    Histogram(HistogramError),
}

/// Limits what a response may take.
pub trait Account {
    type Error: From<ResponseError>;

    /// Allows `samples` more samples and `bytes` more of memory, or ends the decoding.
    fn charge(&mut self, samples: usize, bytes: usize) -> Result<(), Self::Error>;

    /// Leaves out this many invalid histograms of a chunk, or ends the decoding.
    fn reject(&mut self, _samples: usize, error: HistogramError) -> Result<(), Self::Error> {
        Err(ResponseError::Histogram(error).into())
    }
}

/// The account of a response whose size the caller has limited in another way.
#[derive(Clone, Copy, Debug)]
pub struct Unlimited;

impl Account for Unlimited {
    type Error = ResponseError;

    fn charge(&mut self, _: usize, _: usize) -> Result<(), ResponseError> {
        Ok(())
    }
}

/// The fields `number` of `message`, which are messages themselves. It ends after an error.
///
/// Field 1 of a `ReadResponse` has the result of each query, and field 1 of a result has its
/// series.
pub fn messages(message: &[u8], number: u64) -> impl Iterator<Item = Result<&[u8], ResponseError>> {
    let mut reader = Reader::new(message);
    std::iter::from_fn(move || {
        let why = loop {
            match reader.next().transpose()? {
                Ok(field) if field.number != number => {}
                Ok(field) => match field.value {
                    Value::Bytes(bytes) => return Some(Ok(bytes)),
                    _ => break "wrong wire type",
                },
                Err(why) => break why,
            }
        };

        reader = Reader::new(&[]);
        Some(Err(ResponseError::Malformed(why)))
    })
}

/// A series without samples, with the labels of a `TimeSeries` or a `ChunkedSeries`.
pub fn empty_series<A: Account>(message: &[u8], account: &mut A) -> Result<Series, A::Error> {
    let mut block = Vec::new();
    for label in messages(message, 1) {
        let label = label?;
        let bytes = block.len() + label.len();
        if bytes > LABEL_BLOCK_BYTES_MAX {
            return Err(ResponseError::Labels(LabelError::BlockTooLong { bytes }).into());
        }
        put_bytes(&mut block, 1, label);
    }

    account.charge(0, size_of::<Series>() + block.len())?;
    if block.is_empty() {
        return Ok(Series::default());
    }
    let labels = Labels::parse(&block).map_err(ResponseError::Labels)?;
    Ok(Series { labels, ..Series::default() })
}

/// Decodes a `TimeSeries`.
pub fn sampled_series<A: Account>(message: &[u8], account: &mut A) -> Result<Series, A::Error> {
    let mut series = empty_series(message, account)?;
    let count = messages(message, 2).count();
    account.charge(count, count * size_of::<(i64, f64)>())?;
    series.points.reserve_exact(count);

    for sample in messages(message, 2) {
        let mut reader = Reader::new(sample?);
        let mut point = (0, 0.0);
        while let Some(field) = reader.next().map_err(ResponseError::Malformed)? {
            match (field.number, field.value) {
                (1, Value::Fixed64(bits)) => point.1 = f64::from_bits(bits),
                (2, Value::Varint(varint)) => point.0 = varint.cast_signed(),
                _ => {}
            }
        }

        series.points.push(point);
    }

    for sample in messages(message, 4) {
        let sent = histogram::decode(sample?).map_err(ResponseError::Malformed)?;
        let histogram = sent.histogram.map_err(ResponseError::Histogram)?;
        push_histogram(&mut series, sent.ms, histogram, account)?;
    }
    Ok(series)
}

/// Appends a histogram. `None` is a stale marker, which a [`Series`] has among its floats.
pub(super) fn push_histogram<A: Account>(
    series: &mut Series,
    ms: i64,
    histogram: Option<Histogram>,
    account: &mut A,
) -> Result<(), A::Error> {
    let Some(histogram) = histogram else {
        account.charge(1, size_of::<(i64, f64)>())?;
        series.points.push((ms, f64::from_bits(STALE_NAN_BITS)));
        return Ok(());
    };

    let buckets = histogram.positive.capacity() + histogram.negative.capacity();
    let held = buckets * size_of::<(i32, f64)>() + histogram.bounds.capacity() * size_of::<f64>();
    account.charge(1, size_of::<(i64, Histogram)>() + held)?;
    series.histograms.push((ms, histogram));
    Ok(())
}

/// One frame of a stream.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    /// The number of the query that it belongs to.
    pub query: u64,
    message: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Takes the first frame off `stream`; `None` if it has not arrived in full.
    pub fn take(stream: &mut &'a [u8]) -> Result<Option<Self>, ResponseError> {
        let mut rest = *stream;
        let len = match read_varint(&mut rest) {
            Ok(len) if len > FRAME_READ_BYTES_MAX as u64 => {
                return Err(ResponseError::FrameTooLarge(len));
            }
            Ok(len) => len as usize,
            Err(_) if stream.len() < 10 => return Ok(None),
            Err(_) => return Err(ResponseError::Malformed("a frame does not begin with a length")),
        };
        let Some((frame, rest)) = rest.split_at_checked(4 + len) else { return Ok(None) };
        let (checksum, message) = frame.split_at(4);
        if checksum != crc32c::crc32c(message).to_be_bytes() {
            return Err(ResponseError::Malformed("a frame has a wrong checksum"));
        }

        let mut reader = Reader::new(message);
        let mut query = 0;
        while let Some(field) = reader.next().map_err(ResponseError::Malformed)? {
            if let (2, Value::Varint(number)) = (field.number, field.value) {
                query = number;
            }
        }

        *stream = rest;
        Ok(Some(Self { query, message }))
    }

    /// Its `ChunkedSeries`, for [`empty_series`] and [`chunks_of`].
    pub fn series(self) -> impl Iterator<Item = Result<&'a [u8], ResponseError>> {
        messages(self.message, 1)
    }
}

/// The chunks of a `ChunkedSeries`, for [`add_chunk`].
pub fn chunks_of(series: &[u8]) -> impl Iterator<Item = Result<&[u8], ResponseError>> {
    messages(series, 2)
}

/// Appends the samples of a `Chunk` to `series`.
pub fn add_chunk<A: Account>(
    chunk: &[u8],
    series: &mut Series,
    account: &mut A,
) -> Result<(), A::Error> {
    let mut reader = Reader::new(chunk);
    let mut encoding = 0;
    let mut data = &[][..];
    while let Some(field) = reader.next().map_err(ResponseError::Malformed)? {
        match (field.number, field.value) {
            (3, Value::Varint(number)) => encoding = number,
            (4, Value::Bytes(bytes)) => data = bytes,
            _ => {}
        }
    }

    chunks::decode::decode(encoding, data, series, account)
}

/// Forgets the counter resets that the chunks of a Prometheus announce. A chunk's flag is about the
/// chunk that preceded it when it was cut, and a late sample may have come between them since.
pub fn forget_reset_hints(series: &mut Series) {
    for (_, histogram) in &mut series.histograms {
        if histogram.reset_hint != ResetHint::Gauge {
            histogram.reset_hint = ResetHint::Unknown;
        }
    }
}

/// Leaves one sample for each time, in ascending order. The chunks of a server may overlap.
pub fn normalize(series: &mut Series) {
    fn ascending<T>(samples: &mut Vec<(i64, T)>) {
        if !samples.is_sorted_by(|a, b| a.0 < b.0) {
            samples.sort_by_key(|(ms, _)| *ms);
            samples.dedup_by_key(|(ms, _)| *ms);
        }
        samples.shrink_to_fit();
    }

    let Series { points, histograms, .. } = series;
    ascending(points);
    histograms.retain(|(ms, _)| points.binary_search_by_key(ms, |point| point.0).is_err());
    ascending(histograms);
}
