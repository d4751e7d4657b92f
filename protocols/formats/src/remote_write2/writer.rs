//! Remote write 2.0 requests as a client makes them: for clients and tests.
#![allow(clippy::arithmetic_side_effects, reason = "the caller's own series")]

use crate::histogram;
use crate::proto::{put_bytes, put_fixed64, put_varint};
use m3_metric::Histogram;
use m3_metric::labels::write_varint;
use std::collections::HashMap;

/// Collects series and encodes them as Prometheus does: each symbol once, in the order in which
/// series need them, and zero values omitted.
#[derive(Clone, Debug)]
pub struct Request2Writer {
    numbers: HashMap<String, u64>,
    symbols: Vec<u8>,
    series: Vec<u8>,
}

impl Default for Request2Writer {
    fn default() -> Self {
        let mut writer = Self { numbers: HashMap::new(), symbols: Vec::new(), series: Vec::new() };
        // The format requires the first symbol to be empty.
        writer.symbol("");
        writer
    }
}

impl Request2Writer {
    /// The index of a symbol, which is added if it is new.
    pub fn symbol(&mut self, text: &str) -> u64 {
        if let Some(number) = self.numbers.get(text) {
            return *number;
        }
        let number = self.numbers.len() as u64;
        self.numbers.insert(text.to_owned(), number);
        put_bytes(&mut self.symbols, 4, text.as_bytes());
        number
    }

    /// Adds a series with its labels in the given order and samples of (milliseconds, value).
    pub fn push(&mut self, labels: &[(&str, &str)], samples: &[(i64, f64)]) -> &mut Self {
        self.push_with(labels, samples, &[])
    }

    /// Like [`Self::push`], with more fields of the series: their numbers and encoded messages.
    pub fn push_with(
        &mut self,
        labels: &[(&str, &str)],
        samples: &[(i64, f64)],
        others: &[(u64, &[u8])],
    ) -> &mut Self {
        let mut refs = Vec::with_capacity(labels.len() * 4);
        for (name, value) in labels {
            write_varint(&mut refs, self.symbol(name));
            write_varint(&mut refs, self.symbol(value));
        }

        let mut frame = Vec::with_capacity(refs.len() + 32);
        put_bytes(&mut frame, 1, &refs);

        let mut inner = Vec::with_capacity(20);
        for &(ms, value) in samples {
            inner.clear();
            put_sample(&mut inner, (ms, value), 0);
            put_bytes(&mut frame, 2, &inner);
        }

        others.iter().for_each(|(number, message)| put_bytes(&mut frame, *number, message));
        put_bytes(&mut self.series, 5, &frame);
        self
    }

    /// Adds a series of which some samples have a start timestamp: `start` returns it for their
    /// time. All are milliseconds since the epoch; zero is none.
    pub fn push_started(
        &mut self,
        labels: &[(&str, &str)],
        samples: &[(i64, f64)],
        histograms: &[(i64, Histogram)],
        start: impl Fn(i64) -> i64,
    ) -> &mut Self {
        let mut messages = Vec::with_capacity(samples.len() + histograms.len());
        for (ms, value) in samples {
            let mut message = Vec::new();
            put_sample(&mut message, (*ms, *value), start(*ms));
            messages.push((2, message));
        }

        for (ms, histogram) in histograms {
            let mut message = Vec::new();
            histogram::encode(*ms, histogram, &mut message);
            if start(*ms) != 0 {
                put_varint(&mut message, 17, start(*ms).cast_unsigned());
            }
            messages.push((3, message));
        }

        let messages: Vec<_> = messages.iter().map(|(number, m)| (*number, m.as_slice())).collect();
        self.push_with(labels, &[], &messages)
    }

    /// The message, not compressed.
    #[must_use]
    pub fn message(&self) -> Vec<u8> {
        [self.symbols.as_slice(), &self.series].concat()
    }

    /// The body of a request: the message as a snappy block.
    ///
    /// # Panics
    /// If the message is over 4 GiB.
    #[must_use]
    pub fn body(&self) -> Vec<u8> {
        let message = self.message();
        snap::raw::Encoder::new().compress_vec(&message).expect("messages stay below 4 GiB")
    }
}

fn put_sample(out: &mut Vec<u8>, (ms, value): (i64, f64), start_ms: i64) {
    if value.to_bits() != 0 {
        put_fixed64(out, 1, value.to_bits());
    }
    for (number, ms) in [(2, ms), (3, start_ms)] {
        if ms != 0 {
            put_varint(out, number, ms.cast_unsigned());
        }
    }
}
