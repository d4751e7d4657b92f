//! Buffers StatsD values for the core that owns their metrics, on this node or another.
//!
//! A value is its operation (one byte), its metric's labels behind their length, and its operands
//! in the encoding of [`Wire`]. Empty labels are those of the value before. The bytes travel
//! between nodes, so an operation's number never changes.

use super::Sink;
use m3_metric::Timestamp;
use m3_metric::labels::is_canonical;
use m3_metric::wire::{Reader, Wire, WireError};
use std::ops::Range;

const COUNTER: u8 = 0;
const COUNTER_AT: u8 = 1;
const GAUGE: u8 = 2;
const GAUGE_AT: u8 = 3;
const TIMER: u8 = 4;
const SET: u8 = 5;

/// Records values to replay them into another [`Sink`] later.
#[derive(Debug, Default)]
pub struct Values {
    bytes: Vec<u8>,
    /// Where the last labels are.
    last_id: Range<usize>,
    len: usize,
}

impl Values {
    fn push(&mut self, operation: u8, id: &[u8], operands: impl Wire) {
        self.bytes.push(operation);
        if self.bytes.get(self.last_id.clone()) == Some(id) {
            self.push_bytes(&[]);
        } else {
            self.last_id = self.push_bytes(id);
        }
        operands.write(&mut self.bytes);
        self.len = self.len.saturating_add(1);
    }

    fn push_bytes(&mut self, bytes: &[u8]) -> Range<usize> {
        bytes.len().write(&mut self.bytes);
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        start..self.bytes.len()
    }

    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The encoded values, for [`Self::give_encoded`].
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Replays all values into `sink`.
    pub fn give(&self, sink: &mut impl Sink) {
        replay(&self.bytes, |_| true, sink).expect("these values were encoded here");
    }

    /// Replays values that another node has encoded, up to the first malformed one.
    pub fn give_encoded(bytes: &[u8], sink: &mut impl Sink) -> Result<(), WireError> {
        replay(bytes, is_canonical, sink)
    }
}

fn replay(
    bytes: &[u8],
    is_valid: impl Fn(&[u8]) -> bool,
    sink: &mut impl Sink,
) -> Result<(), WireError> {
    // A timer's values are the only allocation, and take no more memory than their encoding.
    let from = &mut Reader::new(bytes, usize::MAX);
    let mut id = [].as_slice();
    let mut numbers = Vec::new();

    while !from.is_empty() {
        let operation = u8::read(from)?;
        match from.bytes()? {
            [] if !id.is_empty() => {}
            next if !next.is_empty() && is_valid(next) => id = next,
            _ => return Err(WireError::Malformed("labels")),
        }

        match operation {
            COUNTER => sink.counter(id, Wire::read(from)?),
            COUNTER_AT => sink.counter_at(id, Wire::read(from)?, Wire::read(from)?),
            GAUGE => sink.gauge(id, Wire::read(from)?, Wire::read(from)?),
            GAUGE_AT => sink.gauge_at(id, Wire::read(from)?, Wire::read(from)?),
            TIMER => {
                let (weight, count): (f64, usize) = Wire::read(from)?;
                numbers.clear();
                for _ in 0..count {
                    numbers.push(f64::read(from)?);
                }
                sink.timer(id, &numbers, weight);
            }
            SET => {
                let len = usize::read(from)?;
                sink.set(id, from.take(len)?);
            }
            _ => return Err(WireError::Malformed("StatsD operation")),
        }
    }

    Ok(())
}

impl Sink for Values {
    fn counter(&mut self, id: &[u8], value: f64) {
        self.push(COUNTER, id, value);
    }

    fn counter_at(&mut self, id: &[u8], time: Timestamp, value: f64) {
        self.push(COUNTER_AT, id, (time, value));
    }

    fn gauge(&mut self, id: &[u8], value: f64, is_delta: bool) {
        self.push(GAUGE, id, (value, is_delta));
    }

    fn gauge_at(&mut self, id: &[u8], time: Timestamp, value: f64) {
        self.push(GAUGE_AT, id, (time, value));
    }

    fn timer(&mut self, id: &[u8], values: &[f64], weight: f64) {
        self.push(TIMER, id, (weight, values.len()));
        values.iter().for_each(|value| value.write(&mut self.bytes));
    }

    fn set(&mut self, id: &[u8], member: &[u8]) {
        self.push(SET, id, member.len());
        self.bytes.extend_from_slice(member);
    }
}
