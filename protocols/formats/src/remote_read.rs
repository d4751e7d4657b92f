//! Remote read, version 1 with samples: requests and responses in both directions. [`response`]
//! decodes the responses of other servers.
//!
//! Format: `prometheus.ReadRequest` (1 queries, 2 accepted_response_types: 0 samples, 1 chunks,
//! which [`streamed`] writes), `Query` (1 start, 2 end in milliseconds, 3 matchers),
//! `LabelMatcher` (1 type: 0 `=`, 1 `!=`, 2 `=~`, 3 `!~`; 2 name, 3 value), `ReadResponse` (1
//! results), `QueryResult` (1 timeseries), `TimeSeries` (1 labels, 2 samples, 4 histograms).

pub mod chunks;
pub mod response;
pub mod streamed;

use crate::proto::{Reader, Value, put_bytes, put_fixed64, put_varint};
use crate::{FormatError, histogram, snappy};
use m3_metric::labels::{read_varint, varint_len, write_varint};
use m3_metric::slices::{self, Pace};
use m3_metric::time::{TIME_MS_MAX, TIME_MS_MIN};
use m3_metric::value::Series;
use m3_metric::{MatchOp, Matcher};
use response::{ResponseError, Unlimited, messages, sampled_series};
use std::borrow::Cow;

/// Queries of one request.
pub const READ_QUERIES_MAX: usize = 1_000;
/// Matchers of one query.
pub const READ_MATCHERS_MAX: usize = 1_000;

/// The response types, by their enum values.
const SAMPLES: u64 = 0;
const CHUNKS: u64 = 1;

/// One query of a request.
#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    /// Earliest sample, in milliseconds since the epoch.
    pub start_ms: i64,
    /// Latest sample, inclusive, in milliseconds since the epoch.
    pub end_ms: i64,
    /// What the series match.
    pub matchers: Vec<Matcher>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ReadRequest {
    pub queries: Vec<Query>,
    /// Whether the response is a stream of chunks rather than samples.
    pub is_streamed: bool,
}

/// Decodes a snappy-compressed request.
pub fn decode_request(body: &[u8], limit: usize) -> Result<ReadRequest, FormatError> {
    let body = decompress(body, limit)?;
    let mut queries = Vec::new();
    let mut accepted = AcceptedTypes::default();
    let mut reader = Reader::new(&body);

    while let Some(field) = reader.next().map_err(malformed)? {
        match (field.number, field.value) {
            (1, Value::Bytes(query)) => {
                if queries.len() == READ_QUERIES_MAX {
                    return Err(FormatError::TooMany { what: "queries", limit: READ_QUERIES_MAX });
                }
                queries.push(decode_query(query)?);
            }
            (2, Value::Varint(code)) => accepted.add(code),
            (2, Value::Bytes(mut packed)) => {
                while !packed.is_empty() {
                    let code = read_varint(&mut packed);
                    accepted.add(code.map_err(|_| malformed("accepted types"))?);
                }
            }
            (1 | 2, _) => return Err(malformed("wrong wire type")),
            _ => {}
        }
    }

    Ok(ReadRequest { queries, is_streamed: accepted.is_streamed()? })
}

/// The response types that a client accepts.
#[derive(Default)]
struct AcceptedTypes {
    /// The first supported type in the client's order of preference.
    first: Option<u64>,
    /// Whether the client listed an unsupported type.
    unknown: bool,
}

impl AcceptedTypes {
    const fn add(&mut self, code: u64) {
        match code {
            SAMPLES | CHUNKS if self.first.is_none() => self.first = Some(code),
            SAMPLES | CHUNKS => {}
            _ => self.unknown = true,
        }
    }

    /// A client that lists no type accepts samples, like the first clients.
    const fn is_streamed(&self) -> Result<bool, FormatError> {
        match self.first {
            None if self.unknown => Err(malformed(
                "none of the accepted response types is known: accept SAMPLES or STREAMED_XOR_CHUNKS",
            )),
            first => Ok(matches!(first, Some(CHUNKS))),
        }
    }
}

/// Decompresses a message of at most `limit` bytes.
pub fn decompress(body: &[u8], limit: usize) -> Result<Vec<u8>, FormatError> {
    let mut out = vec![0; snappy::declared_len(body, limit)?];
    match snap::raw::Decoder::new().decompress(body, &mut out) {
        Ok(written) if written == out.len() => Ok(out),
        _ => Err(snappy::CORRUPT),
    }
}

fn decode_query(bytes: &[u8]) -> Result<Query, FormatError> {
    let mut start_ms = 0;
    let mut end_ms = 0;
    let mut matchers = Vec::new();
    let mut reader = Reader::new(bytes);
    let hold = |varint: u64| varint.cast_signed().clamp(TIME_MS_MIN, TIME_MS_MAX);

    while let Some(field) = reader.next().map_err(malformed)? {
        match (field.number, field.value) {
            (1, Value::Varint(varint)) => start_ms = hold(varint),
            (2, Value::Varint(varint)) => end_ms = hold(varint),
            (3, Value::Bytes(matcher)) => {
                if matchers.len() == READ_MATCHERS_MAX {
                    return Err(FormatError::TooMany {
                        what: "matchers",
                        limit: READ_MATCHERS_MAX,
                    });
                }
                matchers.push(decode_matcher(matcher)?);
            }
            (1..=3, _) => return Err(malformed("wrong wire type in a query")),
            _ => {}
        }
    }

    Ok(Query { start_ms, end_ms, matchers })
}

fn decode_matcher(bytes: &[u8]) -> Result<Matcher, FormatError> {
    let mut matcher = Matcher::new(MatchOp::Equal, "", "");
    let text = |bytes: &[u8]| {
        std::str::from_utf8(bytes)
            .map(str::to_owned)
            .map_err(|_| malformed("a matcher is not UTF-8"))
    };

    let mut reader = Reader::new(bytes);
    while let Some(field) = reader.next().map_err(malformed)? {
        match (field.number, field.value) {
            (1, Value::Varint(0)) => matcher.op = MatchOp::Equal,
            (1, Value::Varint(1)) => matcher.op = MatchOp::NotEqual,
            (1, Value::Varint(2)) => matcher.op = MatchOp::Regex,
            (1, Value::Varint(3)) => matcher.op = MatchOp::NotRegex,
            (2, Value::Bytes(name)) => matcher.name = text(name)?,
            (3, Value::Bytes(value)) => matcher.value = text(value)?,
            (1, _) => return Err(malformed("unknown matcher type")),
            (2 | 3, _) => return Err(malformed("wrong wire type in a matcher")),
            _ => {}
        }
    }

    Ok(matcher)
}

/// Encodes a request for samples and compresses it.
#[must_use]
pub fn encode_request(queries: &[Query]) -> Vec<u8> {
    compress(&request_of(queries))
}

/// Encodes a request that prefers a stream of chunks, and compresses it.
#[must_use]
pub fn encode_streamed_request(queries: &[Query]) -> Vec<u8> {
    let mut out = request_of(queries);
    put_bytes(&mut out, 2, &[1, 0]);
    compress(&out)
}

fn request_of(queries: &[Query]) -> Vec<u8> {
    let mut out = Vec::new();
    for query in queries {
        let mut message = Vec::new();
        put_varint(&mut message, 1, query.start_ms.cast_unsigned());
        put_varint(&mut message, 2, query.end_ms.cast_unsigned());

        for matcher in &query.matchers {
            let mut inner = Vec::new();
            let code = match matcher.op {
                MatchOp::Equal => 0,
                MatchOp::NotEqual => 1,
                MatchOp::Regex => 2,
                MatchOp::NotRegex => 3,
            };
            put_varint(&mut inner, 1, code);
            put_bytes(&mut inner, 2, matcher.name.as_bytes());
            put_bytes(&mut inner, 3, matcher.value.as_bytes());
            put_bytes(&mut message, 3, &inner);
        }

        put_bytes(&mut out, 1, &message);
    }

    out
}

/// Encodes a response, one list of series for each query, and compresses it.
#[must_use]
pub fn encode_response<'a>(results: impl IntoIterator<Item = &'a [Series]>) -> Vec<u8> {
    slices::complete(encode_response_in_slices(results))
}

/// Like [`encode_response`], in [`slices`].
pub async fn encode_response_in_slices<'a>(
    results: impl IntoIterator<Item = &'a [Series]>,
) -> Vec<u8> {
    let mut out = Vec::new();
    let mut pace = Pace::default();
    for series in results {
        // A length precedes what it measures. So sizes are summed up first, and nothing is moved.
        let mut histograms = Vec::with_capacity(series.len());
        let mut sizes = Vec::with_capacity(series.len());
        for one in series {
            let more = histograms_of(one);
            sizes.push(series_len(one) + more.len());
            histograms.push(more);
            pace.count_series(one.weight() as usize).await;
        }

        let total: usize = sizes.iter().map(|size| 1 + varint_len(*size) + size).sum();
        slices::make_room(&mut out, total + 12).await;
        out.reserve(total + 12);
        out.push(0x0a);
        write_varint(&mut out, total as u64);

        for ((one, size), histograms) in series.iter().zip(sizes).zip(histograms) {
            out.push(0x0a);
            write_varint(&mut out, size as u64);
            out.extend_from_slice(one.labels.as_bytes());
            for &(ms, value) in &one.points {
                out.push(0x12);
                write_varint(&mut out, sample_len(ms) as u64);
                put_fixed64(&mut out, 1, value.to_bits());
                put_varint(&mut out, 2, ms.cast_unsigned());
            }

            out.extend_from_slice(&histograms);
            pace.count_series(one.weight() as usize).await;
        }
    }

    snappy::compress_in_slices(&out).await
}

/// The fields with the histograms of a series.
fn histograms_of(series: &Series) -> Vec<u8> {
    let mut out = Vec::new();
    let mut message = Vec::new();
    for (ms, histogram) in &series.histograms {
        message.clear();
        histogram::encode(*ms, histogram, &mut message);
        put_bytes(&mut out, 4, &message);
    }
    out
}

fn series_len(series: &Series) -> usize {
    let samples = series.points.iter().map(|&(ms, _)| 2 + sample_len(ms));
    series.labels.as_bytes().len() + samples.sum::<usize>()
}

fn sample_len(ms: i64) -> usize {
    10 + usize::try_from(ms).map_or(10, varint_len)
}

/// Decodes a compressed response at once: one list of series for each query.
pub fn decode_response(body: &[u8], limit: usize) -> Result<Vec<Vec<Series>>, FormatError> {
    let body = decompress(body, limit)?;
    let series_of = |result| -> Result<Vec<Series>, ResponseError> {
        messages(result, 1).map(|series| sampled_series(series?, &mut Unlimited)).collect()
    };
    let results: Result<_, _> = messages(&body, 1).map(|result| series_of(result?)).collect();
    results.map_err(|error: ResponseError| {
        let message = "remote read response";
        let why = error.to_string().into();
        FormatError::Message { message, why, at: None }
    })
}

const fn malformed(why: &'static str) -> FormatError {
    let message = "remote read request";
    FormatError::Message { message, why: Cow::Borrowed(why), at: None }
}

fn compress(message: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(message).expect("a message is far below 4 GiB")
}

#[cfg(test)]
mod tests;
