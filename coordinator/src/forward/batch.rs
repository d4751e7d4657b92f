//! Encodes the series of one read as compressed requests.
//!
//! Invariant: a series' samples are in order of time, in one request or in one chain of requests.

use super::deferred::Deferred;
use super::target::Shadow;
use m3_dbnode::storage::SeriesSink;
use m3_metric::Histogram;
use m3_metric::deltas::DeltaPoint;
use m3_metric::labels::{METRIC_NAME, fields};
use m3_query::Samples;
use std::rc::Rc;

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
    /// Appends a series with one sample: its label bytes, its time and start timestamp, and its
    /// float or histogram.
    pub append_with_start: fn(&mut Vec<u8>, &[u8], (i64, i64), (f64, Option<&Histogram>)),
    /// Appends a series of one sum of deltas with its time, and the points that it is the sum of.
    pub append_deltas: fn(&mut Vec<u8>, &[u8], (i64, f64, Option<&Histogram>), &[DeltaPoint]),
    /// Removes the native histograms from a body. Returns the new body and its number of floats.
    pub without_histograms: fn(&[u8]) -> (Vec<u8>, u64),
    /// Compresses a message into a request body.
    pub compress: fn(&[u8]) -> Vec<u8>,
    /// Splits a body in two. Returns each half with its number of samples, and whether some series
    /// is in both halves. `None` if the body cannot be split.
    pub split: fn(&[u8]) -> Option<([(Vec<u8>, u64); 2], bool)>,
}

pub(super) struct Request {
    pub body: Vec<u8>,
    pub samples: u64,
    /// How many of the samples belong to series without a metric name.
    pub nameless: u64,
    pub has_deltas: bool,
    /// The start of the forwarding windows that the samples are from; `None` for late samples.
    pub window_ms: Option<i64>,
}

/// Requests that have to be sent one after the other.
pub(super) type Chain = Vec<Request>;

pub(super) struct Batch {
    encoding: Encoding,
    shadow: Option<Shadow>,
    /// A buffer for the current series' M3 id, which `shadow` hashes to choose series.
    id: Vec<u8>,
    /// The uncompressed request that is being built. `samples` counts its samples.
    message: Vec<u8>,
    samples: u64,
    nameless: u64,
    has_deltas: bool,
    window_ms: Option<i64>,
    /// The finished requests that must be sent before the one that is being built, because a series
    /// continues from them.
    chain: Chain,
    chains: Vec<Chain>,
    body_bytes: usize,
    deferred: Option<Rc<Deferred>>,
}

impl Batch {
    pub(super) const fn new(
        encoding: Encoding,
        shadow: Option<Shadow>,
        window_ms: Option<i64>,
        deferred: Option<Rc<Deferred>>,
    ) -> Self {
        Self {
            encoding,
            shadow,
            id: Vec::new(),
            message: Vec::new(),
            samples: 0,
            nameless: 0,
            has_deltas: false,
            window_ms,
            chain: Vec::new(),
            chains: Vec::new(),
            body_bytes: 0,
            deferred,
        }
    }

    pub(super) fn finish(mut self) -> Vec<Chain> {
        self.end_chain();
        debug_assert!(self.chain.is_empty() && self.message.is_empty(), "no sample is left behind");
        self.chains
    }

    const fn is_full(&self) -> bool {
        self.samples >= REQUEST_SAMPLES || self.message.len() >= REQUEST_BYTES
    }

    fn end_request(&mut self) {
        debug_assert!(self.samples > 0, "a request has samples");
        let body = (self.encoding.compress)(&self.message);
        self.message.clear();
        self.body_bytes += body.len();
        self.chain.push(Request {
            body,
            samples: std::mem::take(&mut self.samples),
            nameless: std::mem::take(&mut self.nameless),
            has_deltas: std::mem::take(&mut self.has_deltas),
            window_ms: self.window_ms,
        });
    }

    fn end_chain(&mut self) {
        if self.samples > 0 {
            self.end_request();
            self.chains.push(std::mem::take(&mut self.chain));
        }
    }
}

impl SeriesSink for Batch {
    /// Encodes the samples of one series into remote write requests. Floats and histograms go into
    /// separate `TimeSeries` entries, since Prometheus appends all floats of an entry before its
    /// histograms.
    fn push(&mut self, labels: &[u8], samples: &Samples<'_>, points: &[DeltaPoint]) {
        debug_assert!(self.chain.is_empty(), "a chain ends with the series that needed it");
        if self.shadow.is_some_and(|shadow| !shadow.includes(labels, &mut self.id)) {
            return;
        }
        if self.deferred.as_ref().is_some_and(|deferred| deferred.takes(labels, samples)) {
            return;
        }

        let Samples { mut times_ms, mut values, mut histograms, starts, .. } = *samples;
        let is_nameless = !fields(labels).any(|label| label.name == METRIC_NAME.as_bytes());

        while !times_ms.is_empty() || !histograms.is_empty() {
            if self.is_full() {
                self.end_request();
            }

            let is_next = |ms: &i64| histograms.first().is_none_or(|(other, _)| ms <= other);
            let mut count = times_ms.partition_point(is_next).min(FLOATS_AT_ONCE);

            if !starts.is_empty() || !points.is_empty() {
                let histogram = histograms.first().filter(|_| count == 0);
                let ms = histogram.map_or_else(|| times_ms[0], |(ms, _)| *ms);
                let value = values.first().copied().unwrap_or(0.0);
                let content = histogram.map(|one| &one.1);

                if points.is_empty() {
                    let start = starts.binary_search_by_key(&ms, |(ms, _)| *ms);
                    let times = (ms, start.map_or(0, |at| starts[at].1));
                    let append = self.encoding.append_with_start;
                    append(&mut self.message, labels, times, (value, content));
                } else {
                    let until = |ms: i64| points.partition_point(|one| one.time.to_ms() <= ms);
                    let own = &points[until(ms.saturating_sub(1))..until(ms)];
                    let append = self.encoding.append_deltas;
                    append(&mut self.message, labels, (ms, value, content), own);
                    self.has_deltas = true;
                }

                match histogram {
                    Some(_) => histograms = &histograms[1..],
                    None => (times_ms, values) = (&times_ms[1..], &values[1..]),
                }
                count = 1;
            } else if count > 0 {
                let append = self.encoding.append_floats;
                append(&mut self.message, labels, &times_ms[..count], &values[..count]);
                times_ms = &times_ms[count..];
                values = &values[count..];
            } else {
                let is_next = |(ms, _): &(i64, _)| times_ms.first().is_none_or(|other| ms < other);
                count = histograms.partition_point(is_next).min(HISTOGRAMS_AT_ONCE);
                (self.encoding.append_histograms)(&mut self.message, labels, &histograms[..count]);
                histograms = &histograms[count..];
            }

            self.samples += count as u64;
            self.nameless += if is_nameless { count as u64 } else { 0 };
        }

        if self.is_full() || !self.chain.is_empty() {
            self.end_chain();
        }
    }

    fn memory_bytes(&self) -> usize {
        self.body_bytes
    }
}
