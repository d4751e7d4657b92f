//! Passes the samples of one response to a sink.
//!
//! Always holds: memory holds one frame of a stream, or one response with samples, and the samples
//! of one chunk or series of it. A response that is cut short is an error.

use super::failure::{Cause, Failure, one_line};
use crate::error::MigrationError;
use crate::source::Sink;
use m3_formats::remote_read::decompress;
use m3_formats::remote_read::response::{
    Account, Frame, ResponseError, Unlimited, add_chunk, chunks_of, empty_series,
    forget_reset_hints, messages, sampled_series,
};
use m3_metric::value::Series;
use m3_metric::{HistogramError, LabelError, Labels};
use std::io::Read;
use std::ops::Range;

/// Bytes of a response with samples after decompression, and of the decoded samples of one series
/// or chunk. A range that has more is split.
const RESPONSE_BYTES_MAX: usize = 128 << 20;
/// Bytes of a stream that are read at once.
const PIECE_BYTES: u64 = 256 << 10;

/// Why a response has not been passed on in full.
#[derive(Debug)]
pub enum ReadError {
    Server(Failure),
    Sink(MigrationError),
}

impl From<Failure> for ReadError {
    fn from(failure: Failure) -> Self {
        Self::Server(failure)
    }
}

impl From<ResponseError> for ReadError {
    fn from(error: ResponseError) -> Self {
        let cause = match error {
            ResponseError::Encoding(_) => Cause::UnusableStream,
            ResponseError::FrameTooLarge(_) => Cause::TooLarge,
            ResponseError::Malformed(_) => Cause::Transient,
            _ => Cause::Permanent,
        };
        Failure::new(cause, format!("the response is invalid: {error}")).into()
    }
}

/// The bytes that decoded samples take, and the invalid histograms among them.
#[derive(Default)]
struct Held {
    bytes: usize,
    rejected: Option<(u64, HistogramError)>,
}

impl Account for Held {
    type Error = ReadError;

    fn charge(&mut self, _: usize, bytes: usize) -> Result<(), ReadError> {
        self.bytes += bytes;
        if self.bytes > RESPONSE_BYTES_MAX { Err(too_large()) } else { Ok(()) }
    }

    fn reject(&mut self, samples: usize, error: HistogramError) -> Result<(), ReadError> {
        self.rejected.get_or_insert((0, error)).0 += samples as u64;
        Ok(())
    }
}

fn too_large() -> ReadError {
    let why = format!("the response has more than the {RESPONSE_BYTES_MAX} bytes allowed");
    Failure::new(Cause::TooLarge, why).into()
}

/// Reads the response to one query.
pub struct ResponseReader<'a> {
    sink: &'a mut dyn Sink,
    /// Servers send whole chunks, and some include the end of a range. The rest is dropped.
    wanted_ms: Range<i64>,
    times_ms: Vec<i64>,
    values: Vec<f64>,
    /// Whether the sink has had samples.
    pub(super) has_passed: bool,
    /// Whether the chunks are of a server whose counter resets can be relied on.
    pub(super) keeps_reset_hints: bool,
}

impl<'a> ResponseReader<'a> {
    pub fn new(sink: &'a mut dyn Sink, wanted_ms: Range<i64>) -> Self {
        Self {
            sink,
            wanted_ms,
            times_ms: Vec::new(),
            values: Vec::new(),
            has_passed: false,
            keeps_reset_hints: true,
        }
    }

    /// Reads a `ReadResponse`.
    pub fn read_samples(&mut self, body: impl Read) -> Result<(), ReadError> {
        let mut compressed = Vec::new();
        let read = body.take(RESPONSE_BYTES_MAX as u64 + 1).read_to_end(&mut compressed);
        if read.map_err(|error| Failure::of_body(&error))? > RESPONSE_BYTES_MAX {
            return Err(too_large());
        }

        let message = decompress(&compressed, RESPONSE_BYTES_MAX).map_err(|error| {
            let not_snappy = || ResponseError::Malformed("it is not a snappy block").into();
            if error.is_too_large() { too_large() } else { not_snappy() }
        })?;
        drop(compressed);

        let mut results = messages(&message, 1);
        let (Some(result), None) = (results.next(), results.next()) else {
            return Err(ResponseError::Malformed("it does not have one result").into());
        };

        for message in messages(result?, 1) {
            let message = message?;
            if let Err(error) = labels_of(message)? {
                let samples = messages(message, 2).count() + messages(message, 4).count();
                self.sink.reject(samples as u64, &error.to_string());
            } else {
                self.pass(&mut sampled_series(message, &mut Held::default())?)?;
            }
        }

        Ok(())
    }

    /// Reads frames with a `ChunkedReadResponse` each.
    pub fn read_stream(&mut self, mut body: impl Read) -> Result<(), ReadError> {
        let mut buffer = Vec::new();
        loop {
            let read = body.by_ref().take(PIECE_BYTES).read_to_end(&mut buffer);
            let is_end = read.map_err(|error| Failure::of_body(&error))? == 0;
            let mut rest = buffer.as_slice();

            loop {
                match Frame::take(&mut rest) {
                    Ok(Some(frame)) => frame.series().try_for_each(|one| self.read_chunks(one?))?,
                    Ok(None) if !is_end => break,
                    Ok(None) if rest.is_empty() => return Ok(()),
                    Ok(None) => {
                        return Err(ends_with(
                            rest,
                            ResponseError::Malformed("it ends within a frame"),
                        ));
                    }
                    Err(error) => return Err(ends_with(rest, error)),
                }
            }

            let taken = buffer.len() - rest.len();
            buffer.drain(..taken);
        }
    }

    fn read_chunks(&mut self, message: &[u8]) -> Result<(), ReadError> {
        let mut series = Series::default();
        let invalid = labels_of(message)?.map(|labels| series.labels = labels).err();

        for chunk in chunks_of(message) {
            let mut held = Held::default();
            add_chunk(chunk?, &mut series, &mut held)?;
            if !self.keeps_reset_hints {
                forget_reset_hints(&mut series);
            }
            if let Some((samples, error)) = held.rejected {
                self.sink.reject(samples, &error.to_string());
            }

            if let Some(error) = &invalid {
                self.keep_wanted(&mut series);
                let samples = series.points.len() + series.histograms.len();
                self.sink.reject(samples as u64, &error.to_string());
            } else {
                self.pass(&mut series)?;
            }

            series.points.clear();
            series.histograms.clear();
        }

        Ok(())
    }

    fn keep_wanted(&self, series: &mut Series) {
        series.points.retain(|(ms, _)| self.wanted_ms.contains(ms));
        series.histograms.retain(|(ms, _)| self.wanted_ms.contains(ms));
    }

    fn pass(&mut self, series: &mut Series) -> Result<(), ReadError> {
        self.keep_wanted(series);
        let labels = series.labels.as_bytes();
        if !series.points.is_empty() {
            self.has_passed = true;
            self.times_ms.clear();
            self.values.clear();
            self.times_ms.extend(series.points.iter().map(|point| point.0));
            self.values.extend(series.points.iter().map(|point| point.1));
            self.sink.floats(labels, &self.times_ms, &self.values).map_err(ReadError::Sink)?;
        }

        if !series.histograms.is_empty() {
            self.has_passed = true;
            self.sink.histograms(labels, &series.histograms).map_err(ReadError::Sink)?;
        }
        Ok(())
    }
}

/// The labels of a series, or why they cannot be stored.
fn labels_of(message: &[u8]) -> Result<Result<Labels, LabelError>, ResponseError> {
    match empty_series(message, &mut Unlimited) {
        Ok(series) if series.labels.is_empty() => Ok(Err(LabelError::None)),
        Ok(series) => Ok(Ok(series.labels)),
        Err(ResponseError::Labels(error)) => Ok(Err(error)),
        Err(error) => Err(error),
    }
}

/// The error for a stream whose `rest` is no frame. Prometheus appends the text of an error that
/// occurs after its first frame.
fn ends_with(rest: &[u8], error: ResponseError) -> ReadError {
    match std::str::from_utf8(rest) {
        Ok(text) if !text.trim_end().contains(char::is_control) => {
            let why = format!("the response ends with {:?}", one_line(text));
            Failure::new(Cause::of_text(text).unwrap_or(Cause::Transient), why).into()
        }
        _ => error.into(),
    }
}
