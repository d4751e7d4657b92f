//! Encodes the series of one read as compressed requests.
//!
//! Invariant: a series' samples are in order of time, in one request or in one chain of requests.

use super::target::Shadow;
use m3_dbnode::storage::SeriesSink;
use m3_metric::Histogram;
use m3_query::Samples;

/// A request ends once it has so many samples, or so many bytes before compression.
const REQUEST_SAMPLES: u64 = 10_000;
const REQUEST_BYTES: usize = 1 << 20;
/// The most floats and histograms that are appended at once.
const FLOATS_AT_ONCE: usize = 2000;
const HISTOGRAMS_AT_ONCE: usize = 32;

/// The format of requests. The coordinator knows no client protocol.
#[derive(Clone, Copy)]
#[allow(clippy::type_complexity, reason = "these are the signatures of plain functions")]
pub struct Encoding {
    /// Appends a series to a message: its label bytes, times in milliseconds and values.
    pub append_floats: fn(&mut Vec<u8>, &[u8], &[i64], &[f64]),
    pub append_histograms: fn(&mut Vec<u8>, &[u8], &[(i64, Histogram)]),
    /// Makes a body of a message.
    pub compress: fn(&[u8]) -> Vec<u8>,
    /// The halves of a body with their numbers of samples, and whether they share a series.
    pub split: fn(&[u8]) -> Option<([(Vec<u8>, u64); 2], bool)>,
}

pub(super) struct Request {
    pub body: Vec<u8>,
    pub samples: u64,
}

/// Requests that have to be sent one after the other.
pub(super) type Chain = Vec<Request>;

pub(super) struct Batch {
    encoding: Encoding,
    shadow: Option<Shadow>,
    /// The id by which `shadow` chooses the current series.
    id: Vec<u8>,
    /// The open request, and its number of samples.
    message: Vec<u8>,
    samples: u64,
    /// The requests that the open one has to follow.
    chain: Chain,
    chains: Vec<Chain>,
    body_bytes: usize,
}

impl Batch {
    pub(super) fn new(encoding: Encoding, shadow: Option<Shadow>) -> Self {
        let (id, message, chain, chains) = Default::default();
        Self { encoding, shadow, id, message, samples: 0, chain, chains, body_bytes: 0 }
    }

    pub(super) fn finish(mut self) -> Vec<Chain> {
        self.end_chain();
        self.chains
    }

    const fn is_full(&self) -> bool {
        self.samples >= REQUEST_SAMPLES || self.message.len() >= REQUEST_BYTES
    }

    fn end_request(&mut self) {
        let body = (self.encoding.compress)(&self.message);
        self.message.clear();
        self.body_bytes += body.len();
        self.chain.push(Request { body, samples: std::mem::take(&mut self.samples) });
    }

    fn end_chain(&mut self) {
        if self.samples > 0 {
            self.end_request();
            self.chains.push(std::mem::take(&mut self.chain));
        }
    }
}

impl SeriesSink for Batch {
    /// Floats and histograms go into separate entries, since Prometheus appends all floats of an
    /// entry before its histograms.
    fn push(&mut self, labels: &[u8], samples: &Samples<'_>) {
        if self.shadow.is_some_and(|shadow| !shadow.includes(labels, &mut self.id)) {
            return;
        }
        let Samples { mut times_ms, mut values, mut histograms, .. } = *samples;
        while !times_ms.is_empty() || !histograms.is_empty() {
            if self.is_full() {
                self.end_request();
            }
            let is_next = |ms: &i64| histograms.first().is_none_or(|(other, _)| ms <= other);
            let mut count = times_ms.partition_point(is_next).min(FLOATS_AT_ONCE);
            if count > 0 {
                let append = self.encoding.append_floats;
                append(&mut self.message, labels, &times_ms[..count], &values[..count]);
                (times_ms, values) = (&times_ms[count..], &values[count..]);
            } else {
                let is_next = |(ms, _): &(i64, _)| times_ms.first().is_none_or(|other| ms < other);
                count = histograms.partition_point(is_next).min(HISTOGRAMS_AT_ONCE);
                (self.encoding.append_histograms)(&mut self.message, labels, &histograms[..count]);
                histograms = &histograms[count..];
            }
            self.samples += count as u64;
        }
        if self.is_full() || !self.chain.is_empty() {
            self.end_chain();
        }
    }

    fn memory_bytes(&self) -> usize {
        self.body_bytes
    }
}
