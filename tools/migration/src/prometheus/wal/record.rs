//! Decodes the records of a log. The first byte of each is its type.
//!
//! Format: `tsdb/record` of Prometheus. Version 2 of the samples adds start timestamps, which are
//! skipped here as they are in chunks.

use crate::prometheus::file::big_endian;
use m3_formats::histogram::set_schema;
use m3_formats::proto::unzigzag;
use m3_metric::histogram::{Buckets, SCHEMA_CUSTOM};
use m3_metric::labels::read_varint;
use m3_metric::{Histogram, ResetHint, is_stale};
use std::ops::RangeInclusive;

/// The spans of one side of a histogram: the distance from the previous one, and the length.
type Spans = Vec<(i64, u64)>;
/// The name and the value of a label.
pub(super) type Label<'a> = [&'a [u8]; 2];

#[derive(Debug, thiserror::Error)]
#[error("a record of type {0} is malformed")]
pub(super) struct Malformed(u8);

#[derive(Debug)]
pub(super) enum Value {
    Float(f64),
    Histogram(Box<Histogram>),
}

#[derive(Debug)]
pub(super) enum Entry<'a> {
    Series {
        id: u64,
        labels: Vec<Label<'a>>,
    },
    Sample {
        id: u64,
        time_ms: i64,
        value: Value,
    },
    Tombstone {
        id: u64,
        times_ms: RangeInclusive<i64>,
    },
    /// A record of a later version of Prometheus.
    Unknown(u8),
}

pub(super) fn has_series(record: &[u8]) -> bool {
    record.first() == Some(&1)
}

pub(super) fn has_tombstones(record: &[u8]) -> bool {
    record.first() == Some(&3)
}

/// Calls `each` with the entries of a record. Exemplars and metadata give none.
pub(super) fn decode<'a>(
    record: &'a [u8],
    mut each: impl FnMut(Entry<'a>),
) -> Result<(), Malformed> {
    let Some((&kind, rest)) = record.split_first() else { return Ok(()) };
    let mut fields = Fields(rest);
    let decoded = match kind {
        1 => fields.repeat(Fields::series, each),
        3 => fields.repeat(Fields::tombstone, each),
        4..=6 => Some(()),
        2 => fields.samples(Fields::float_value, each),
        7 | 9 => fields.samples(|fields| fields.histogram(true), each),
        8 | 10 => fields.samples(|fields| fields.histogram(false), each),
        11 => fields.samples_with_starts(Fields::float_value, each),
        12 => fields.samples_with_starts(|fields| fields.histogram(true), each),
        13 => fields.samples_with_starts(|fields| fields.histogram(false), each),
        _ => {
            each(Entry::Unknown(kind));
            Some(())
        }
    };
    decoded.ok_or(Malformed(kind))
}

/// The unread rest of a record. Each method returns `None` if the rest is too short.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn repeat(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Option<Entry<'a>>,
        mut each: impl FnMut(Entry<'a>),
    ) -> Option<()> {
        while !self.0.is_empty() {
            each(read(self)?);
        }
        Some(())
    }

    fn series(&mut self) -> Option<Entry<'a>> {
        let id = self.fixed()?;
        let labels = self.list(|fields| Some([fields.text()?, fields.text()?]))?;
        Some(Entry::Series { id, labels })
    }

    fn tombstone(&mut self) -> Option<Entry<'a>> {
        Some(Entry::Tombstone { id: self.fixed()?, times_ms: self.signed()?..=self.signed()? })
    }

    /// Reads a record of samples in version 1. Each sample's id and time are differences from the
    /// base id and time at the start of the record.
    fn samples(
        &mut self,
        value: impl Fn(&mut Self) -> Option<Value>,
        each: impl FnMut(Entry<'a>),
    ) -> Option<()> {
        if self.0.is_empty() {
            return Some(());
        }

        let base_id = self.fixed()?;
        let base_ms = self.fixed()?.cast_signed();
        let sample = |fields: &mut Self| {
            let id = base_id.wrapping_add_signed(fields.signed()?);
            let time_ms = base_ms.wrapping_add(fields.signed()?);
            Some(Entry::Sample { id, time_ms, value: value(fields)? })
        };
        self.repeat(sample, each)
    }

    /// Reads a record of samples in version 2. Each id is a difference from the previous id, and
    /// each time is a difference from the first sample's time.
    fn samples_with_starts(
        &mut self,
        value: impl Fn(&mut Self) -> Option<Value>,
        each: impl FnMut(Entry<'a>),
    ) -> Option<()> {
        let mut id = 0_u64;
        let mut first_ms = None;
        let sample = |fields: &mut Self| {
            id = id.wrapping_add_signed(fields.signed()?);
            let time_ms = fields.signed()?.wrapping_add(first_ms.unwrap_or(0));

            // Skip the start timestamp. The first sample always has one. Later samples have a
            // marker byte: 0 means no start, 1 means the previous sample's start, and otherwise a
            // start follows.
            if first_ms.is_none() || fields.bytes(1)?[0] > 1 {
                fields.signed()?;
            }
            first_ms.get_or_insert(time_ms);
            Some(Entry::Sample { id, time_ms, value: value(fields)? })
        };
        self.repeat(sample, each)
    }

    fn float_value(&mut self) -> Option<Value> {
        self.float().map(Value::Float)
    }

    fn histogram(&mut self, is_integer: bool) -> Option<Value> {
        let total = |fields: &mut Self| match is_integer {
            true => Some(fields.unsigned()? as f64),
            false => fields.float(),
        };
        // Keep only the hint that this is a gauge. As in chunks, a reset hint refers to the
        // previous sample, which may not be imported.
        let is_gauge = self.bytes(1)?[0] == 3;
        let schema = self.signed()?;
        let mut histogram = Histogram {
            reset_hint: if is_gauge { ResetHint::Gauge } else { ResetHint::Unknown },
            zero_threshold: self.float()?,
            zero_count: total(self)?,
            count: total(self)?,
            sum: self.float()?,
            ..Histogram::default()
        };

        let span = |fields: &mut Self| Some((fields.signed()?, fields.unsigned()?));
        let positive = self.list(span)?;
        let negative = self.list(span)?;
        histogram.positive = self.buckets(&positive, is_integer)?;
        histogram.negative = self.buckets(&negative, is_integer)?;
        if schema == i64::from(SCHEMA_CUSTOM) {
            histogram.bounds = self.list(Self::float)?;
        }

        if is_stale(histogram.sum) {
            return Some(Value::Float(histogram.sum));
        }
        set_schema(&mut histogram, schema);
        Some(Value::Histogram(Box::new(histogram)))
    }

    /// Reads the bucket counts for `spans`. Integer counts are encoded as differences from the
    /// previous bucket's count.
    fn buckets(&mut self, spans: &Spans, is_integer: bool) -> Option<Buckets> {
        let mut before = 0_i64;
        let counts = self.list(|fields| {
            if !is_integer {
                return fields.float();
            }
            before = before.wrapping_add(fields.signed()?);
            Some(before as f64)
        })?;

        let mut counts = counts.into_iter();
        let mut buckets = Buckets::new();
        let mut index = 0_i64;
        for (offset, length) in spans {
            index = index.checked_add(*offset)?;
            for _ in 0..*length {
                let bucket = (i32::try_from(index).ok()?, counts.next()?);
                buckets.extend((bucket.1 != 0.0).then_some(bucket));
                index += 1;
            }
        }
        counts.next().is_none().then_some(buckets)
    }

    /// Reads a count and then that many items. Each item takes at least a byte, so a corrupt count
    /// fails before much memory is allocated.
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.unsigned()?).map(|_| item(self)).collect()
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.unsigned()?).ok()?;
        self.bytes(len)
    }

    fn bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        self.0.split_off(..len)
    }

    fn fixed(&mut self) -> Option<u64> {
        self.bytes(8).map(big_endian)
    }

    fn float(&mut self) -> Option<f64> {
        self.fixed().map(f64::from_bits)
    }

    fn unsigned(&mut self) -> Option<u64> {
        read_varint(&mut self.0).ok()
    }

    fn signed(&mut self) -> Option<i64> {
        self.unsigned().map(unzigzag)
    }
}
