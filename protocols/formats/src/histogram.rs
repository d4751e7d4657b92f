//! Native histograms, as both versions of remote write and remote read have them.
//!
//! Buckets come in spans: how many indexes are skipped, and how many follow. Their counts are
//! delta-encoded integers, or floats.
//!
//! Format: `Histogram` (1 count, 2 count as a float, 3 sum, 4 schema, 5 zero_threshold,
//! 6 zero_count, 7 zero_count as a float, 8 negative spans, 9 negative deltas, 10 negative counts,
//! 11 positive spans, 12 positive deltas, 13 positive counts, 14 reset_hint, 15 timestamp in
//! milliseconds, 16 custom_values; version 2 also 17 start_timestamp), `BucketSpan` (1 offset,
//! 2 length).
#![warn(clippy::arithmetic_side_effects)]

use crate::proto::{Field, Reader, Value, put_bytes, put_fixed64, put_varint, unzigzag, zigzag};
use m3_metric::histogram::{BUCKETS_MAX, Buckets, SCHEMA_CUSTOM, SCHEMA_MAX};
use m3_metric::labels::{read_varint, write_varint};
use m3_metric::{Histogram, HistogramError, ResetHint, is_stale};

/// The finest schema that clients may use. Schemas finer than [`SCHEMA_MAX`] are downscaled.
const SCHEMA_SENT_MAX: i64 = 52;

#[derive(Clone, Debug, PartialEq)]
pub struct HistogramSample {
    /// Milliseconds since the epoch.
    pub ms: i64,
    /// The start timestamp, in milliseconds since the epoch; zero if unknown.
    pub start_ms: i64,
    /// The histogram, or why it is invalid. `None` is a stale marker: the series has ended.
    pub histogram: Result<Option<Histogram>, HistogramError>,
}

/// The positive or negative buckets, as encoded in a message.
#[derive(Debug, Default)]
struct Side {
    spans: Vec<(i64, u64)>,
    deltas: Vec<i64>,
    counts: Vec<f64>,
}

/// Decodes a `Histogram` message. Fails only if the protobuf is malformed.
pub fn decode(message: &[u8]) -> Result<HistogramSample, &'static str> {
    decode_fields(message, |field| field.number)
}

/// Like [`decode`], for a histogram message that numbers its fields differently than remote write
/// does. `number_of` maps a field to its number in remote write, or to 0 to skip it.
pub(crate) fn decode_fields(
    message: &[u8],
    number_of: impl Fn(Field<'_>) -> u64,
) -> Result<HistogramSample, &'static str> {
    let mut histogram = Histogram::default();
    let mut ms = 0;
    let mut start_ms = 0;
    let mut schema = 0;
    let mut is_float = false;
    let [mut positive, mut negative] = [Side::default(), Side::default()];
    let mut reader = Reader::new(message);

    while let Some(field) = reader.next()? {
        match (number_of(field), field.value) {
            (1, Value::Varint(count)) => histogram.count = count as f64,
            (2, Value::Fixed64(bits)) => {
                histogram.count = f64::from_bits(bits);
                is_float = true;
            }
            (3, Value::Fixed64(bits)) => histogram.sum = f64::from_bits(bits),
            (4, Value::Varint(varint)) => schema = unzigzag(varint),
            (5, Value::Fixed64(bits)) => histogram.zero_threshold = f64::from_bits(bits),
            (6, Value::Varint(count)) => histogram.zero_count = count as f64,
            (7, Value::Fixed64(bits)) => histogram.zero_count = f64::from_bits(bits),
            (8, Value::Bytes(span)) => push(&mut negative.spans, span_of(span)?),
            (9, value) => varints(value, |delta| push(&mut negative.deltas, unzigzag(delta)))?,
            (10, value) => floats(value, |count| push(&mut negative.counts, count))?,
            (11, Value::Bytes(span)) => push(&mut positive.spans, span_of(span)?),
            (12, value) => varints(value, |delta| push(&mut positive.deltas, unzigzag(delta)))?,
            (13, value) => floats(value, |count| push(&mut positive.counts, count))?,
            (14, Value::Varint(hint)) => {
                histogram.reset_hint = match hint {
                    1 => ResetHint::Reset,
                    2 => ResetHint::NoReset,
                    3 => ResetHint::Gauge,
                    _ => ResetHint::Unknown,
                };
            }
            (15, Value::Varint(varint)) => ms = varint.cast_signed(),
            (16, value) => floats(value, |bound| push(&mut histogram.bounds, bound))?,
            (17, Value::Varint(varint)) => start_ms = varint.cast_signed(),
            (1..=8 | 11 | 14 | 15, _) => return Err("wrong wire type in a histogram"),
            _ => {}
        }
    }

    if is_stale(histogram.sum) {
        return Ok(HistogramSample { ms, start_ms, histogram: Ok(None) });
    }

    let checked = positive.buckets(is_float).and_then(|positive| {
        histogram.positive = positive;
        histogram.negative = negative.buckets(is_float)?;
        set_schema(&mut histogram, schema);
        histogram.check()?;
        if !is_float {
            histogram.check_count()?;
        }
        Ok(Some(histogram))
    });
    Ok(HistogramSample { ms, start_ms, histogram: checked })
}

/// Appends `element` unless the list already exceeds [`BUCKETS_MAX`]. That bounds the memory, and
/// the one excess element gets the histogram rejected later.
fn push<T>(list: &mut Vec<T>, element: T) {
    if list.len() <= BUCKETS_MAX {
        list.push(element);
    }
}

fn span_of(bytes: &[u8]) -> Result<(i64, u64), &'static str> {
    let mut offset = 0;
    let mut length = 0;
    let mut reader = Reader::new(bytes);
    while let Some(field) = reader.next()? {
        match (field.number, field.value) {
            (1, Value::Varint(varint)) => offset = unzigzag(varint),
            (2, Value::Varint(varint)) => length = varint,
            (1 | 2, _) => return Err("wrong wire type in a span of buckets"),
            _ => {}
        }
    }

    Ok((offset, length))
}

/// Reads a repeated varint field, packed or not.
fn varints(value: Value<'_>, mut each: impl FnMut(u64)) -> Result<(), &'static str> {
    match value {
        Value::Varint(one) => each(one),
        Value::Bytes(mut packed) => {
            while !packed.is_empty() {
                each(read_varint(&mut packed).map_err(|_| "bucket counts that end early")?);
            }
        }
        _ => return Err("wrong wire type of bucket counts"),
    }
    Ok(())
}

fn floats(value: Value<'_>, mut each: impl FnMut(f64)) -> Result<(), &'static str> {
    match value {
        Value::Fixed64(bits) => each(f64::from_bits(bits)),
        Value::Bytes(packed) => {
            let (floats, rest) = packed.as_chunks::<8>();
            if !rest.is_empty() {
                return Err("floats that end early");
            }
            floats.iter().for_each(|bytes| each(f64::from_le_bytes(*bytes)));
        }
        _ => return Err("wrong wire type of floats"),
    }
    Ok(())
}

impl Side {
    fn buckets(&self, is_float: bool) -> Result<Buckets, HistogramError> {
        let len = if is_float { self.counts.len() } else { self.deltas.len() };
        let largest = len.max(self.spans.len());
        if largest > BUCKETS_MAX {
            return Err(HistogramError::Buckets(largest));
        }

        let mut sum = 0_i64;
        let integers = self.deltas.iter().map(|delta| {
            sum = sum.saturating_add(*delta);
            sum as f64
        });
        let mut counts: Box<dyn Iterator<Item = f64>> = match is_float {
            true => Box::new(self.counts.iter().copied()),
            false => Box::new(integers),
        };
        let mut buckets = Buckets::new();
        let mut index = 0_i64;

        for (offset, length) in &self.spans {
            index = index.saturating_add(*offset);
            for _ in 0..*length {
                let count = counts.next().ok_or(HistogramError::Malformed)?;
                let place = i32::try_from(index).map_err(|_| HistogramError::Order)?;
                if count != 0.0 {
                    buckets.push((place, count));
                }
                index = index.saturating_add(1);
            }
        }

        if counts.next().is_some() { Err(HistogramError::Malformed) } else { Ok(buckets) }
    }
}

/// Sets the schema that the buckets were sent with. If it is finer than any stored schema, buckets
/// are merged.
pub fn set_schema(histogram: &mut Histogram, schema: i64) {
    let max = i64::from(SCHEMA_MAX);
    if schema > max && schema <= SCHEMA_SENT_MAX {
        let shift = schema.saturating_sub(max);
        merge_buckets(histogram, shift);
        histogram.schema = SCHEMA_MAX;
        return;
    }

    let clamped = schema.clamp(i64::from(i8::MIN), i64::from(i8::MAX));
    histogram.schema = i8::try_from(clamped).unwrap_or(i8::MAX);
}

/// Gives the buckets the indexes of a schema that is coarser by `shift`.
pub fn merge_buckets(histogram: &mut Histogram, shift: i64) {
    for side in [&mut histogram.positive, &mut histogram.negative] {
        let mut coarse = Buckets::with_capacity(side.len());
        for (index, count) in side.iter() {
            // Bucket `i` ends at 2^(i/2^schema), so the new index is `i / 2^shift`, rounded up.
            // With a shift of 1, buckets 1 and 2 become bucket 1, and 3 and 4 become 2.
            let index = i64::from(*index).saturating_sub(1) >> shift;
            let index = i32::try_from(index.saturating_add(1)).unwrap_or(i32::MAX);
            match coarse.last_mut() {
                Some((last, all)) if *last == index => *all += count,
                _ => coarse.push((index, *count)),
            }
        }

        *side = coarse;
    }
}

/// Encodes a `Histogram` message. It has integer counts if all counts are integers and add up to
/// the total, and otherwise floats.
pub fn encode(ms: i64, histogram: &Histogram, out: &mut Vec<u8>) {
    let is_integral = histogram.is_of_integers();
    let count = |out: &mut Vec<u8>, number: u64, count: f64| {
        if is_integral {
            put_varint(out, number, integer(count));
        } else {
            put_fixed64(out, number.saturating_add(1), count.to_bits());
        }
    };
    count(out, 1, histogram.count);
    put_fixed64(out, 3, histogram.sum.to_bits());
    put_varint(out, 4, zigzag(i64::from(histogram.schema)));
    put_fixed64(out, 5, histogram.zero_threshold.to_bits());
    count(out, 6, histogram.zero_count);

    let sides = [(8, &histogram.negative), (11, &histogram.positive)];
    for (number, side) in sides.into_iter().filter(|(_, side)| !side.is_empty()) {
        put_side(out, number, side, is_integral);
    }

    put_varint(out, 14, histogram.reset_hint as u64);
    put_varint(out, 15, ms.cast_unsigned());
    if histogram.schema == SCHEMA_CUSTOM {
        let bounds: Vec<u8> = histogram.bounds.iter().flat_map(|b| b.to_le_bytes()).collect();
        put_bytes(out, 16, &bounds);
    }
}

/// Encodes the positive or the negative buckets of a histogram.
///
/// The spans go into field `number`. The counts go into field `number + 1` as deltas if
/// `is_integral`, or else into field `number + 2` as floats.
pub fn put_side(out: &mut Vec<u8>, number: u64, side: &Buckets, is_integral: bool) {
    let mut next = 0_i64;
    for span in side.chunk_by(|a, b| a.0.checked_add(1) == Some(b.0)) {
        let first = i64::from(span[0].0);
        let mut message = Vec::new();
        put_varint(&mut message, 1, zigzag(first.saturating_sub(next)));
        put_varint(&mut message, 2, span.len() as u64);
        put_bytes(out, number, &message);
        next = first.saturating_add_unsigned(span.len() as u64);
    }

    let mut counts = Vec::new();
    let mut before = 0_u64;
    for (_, count) in side {
        if is_integral {
            let count = integer(*count);
            write_varint(&mut counts, zigzag(count.wrapping_sub(before).cast_signed()));
            before = count;
        } else {
            counts.extend_from_slice(&count.to_le_bytes());
        }
    }

    put_bytes(out, number.saturating_add(if is_integral { 1 } else { 2 }), &counts);
}

/// Converts a count that is known to be an integer.
#[must_use]
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is an integer")]
pub const fn integer(count: f64) -> u64 {
    count as u64
}

#[cfg(test)]
mod tests;
