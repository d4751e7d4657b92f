//! Remote write requests made of stored series, whose label bytes are in this encoding already.

use crate::histogram;
use crate::proto::{Reader, Value, put_bytes, put_fixed64, put_varint};
use m3_metric::Histogram;
use m3_metric::deltas::{DeltaPoint, export_of};
use m3_metric::labels::write_varint;

/// The fields of a `WriteRequest` and of a `TimeSeries`.
const SERIES: u64 = 1;
const LABEL: u64 = 1;
pub(super) const SAMPLE: u64 = 2;
pub(super) const HISTOGRAM: u64 = 4;
/// The fields of start timestamps, as in version 2. Other receivers skip them.
const SAMPLE_START: u64 = 3;
const HISTOGRAM_START: u64 = 17;
/// A field of our own in a sample or histogram that is a sum of deltas, repeated for each delta in
/// the sum. It contains a [`SAMPLE`] or a [`HISTOGRAM`], and in [`POINT_EXPORT`] the nanoseconds
/// that identify the delta's export. A receiving node stores the deltas instead of the sum. So
/// deltas from several sites add up, and a delta that arrives twice counts once.
pub(super) const POINT: u64 = 1000;
pub(super) const POINT_EXPORT: u64 = 5;
/// The bytes of a sample's field besides its timestamp.
const SAMPLE_BYTES: usize = 12;

fn timestamp_bytes(ms: i64) -> usize {
    (u64::BITS - (ms.cast_unsigned() | 1).leading_zeros()).div_ceil(7) as usize
}

/// Appends a series of floats to a message.
pub fn append_floats(message: &mut Vec<u8>, labels: &[u8], times_ms: &[i64], values: &[f64]) {
    let samples: usize = times_ms.iter().map(|ms| SAMPLE_BYTES + timestamp_bytes(*ms)).sum();
    message.reserve(labels.len() + samples + 32);
    message.push(0x0a);
    write_varint(message, (labels.len() + samples) as u64);
    message.extend_from_slice(labels);

    for (ms, value) in times_ms.iter().zip(values) {
        // Assembled in an array, so that the message grows once for each sample.
        let mut field = [0; SAMPLE_BYTES + 10];
        let len = SAMPLE_BYTES + timestamp_bytes(*ms);
        field[..3].copy_from_slice(&[0x12, len as u8 - 2, 0x09]);
        field[3..11].copy_from_slice(&value.to_le_bytes());
        field[11] = 0x10;
        for (at, byte) in field[SAMPLE_BYTES..].iter_mut().enumerate() {
            *byte = (ms.cast_unsigned() >> (7 * at)) as u8 | 0x80;
        }

        let end = message.len() + len;
        message.extend_from_slice(&field);
        message.truncate(end);
        // Clear the continuation bit of the timestamp's last byte in `message`, not in `field`
        // before the copy. The CPU would stall if the copy's wide loads directly followed a
        // one-byte store to the same memory.
        message[end - 1] &= 0x7f;
    }
}

/// Appends a series of native histograms to a message.
pub fn append_histograms(message: &mut Vec<u8>, labels: &[u8], histograms: &[(i64, Histogram)]) {
    let mut series = labels.to_vec();
    let mut one = Vec::new();
    for (ms, histogram) in histograms {
        one.clear();
        histogram::encode(*ms, histogram, &mut one);
        put_bytes(&mut series, HISTOGRAM, &one);
    }
    put_bytes(message, SERIES, &series);
}

/// Appends a series of one sample that has a start timestamp. It is a float unless there is a
/// `histogram`.
pub fn append_with_start(
    message: &mut Vec<u8>,
    labels: &[u8],
    (ms, start_ms): (i64, i64),
    (value, histogram): (f64, Option<&Histogram>),
) {
    let mut series = labels.to_vec();
    let (field, sample) = encode_one((ms, start_ms), value, histogram);
    put_bytes(&mut series, field, &sample);
    put_bytes(message, SERIES, &series);
}

/// Appends a series with one sample, the sum of the OTLP deltas of one millisecond, to a remote
/// write message. The individual delta `points` are nested in that sample.
pub fn append_deltas(
    message: &mut Vec<u8>,
    labels: &[u8],
    (ms, value, histogram): (i64, f64, Option<&Histogram>),
    points: &[DeltaPoint],
) {
    let (field, mut sum) = encode_one((ms, 0), value, histogram);
    for DeltaPoint { time, start_ms, value, histogram } in points {
        let (field, sample) = encode_one((ms, *start_ms), *value, histogram.as_ref());
        let mut point = Vec::new();
        put_bytes(&mut point, field, &sample);
        put_varint(&mut point, POINT_EXPORT, export_of(*time).cast_unsigned());
        put_bytes(&mut sum, POINT, &point);
    }

    let mut series = labels.to_vec();
    put_bytes(&mut series, field, &sum);
    put_bytes(message, SERIES, &series);
}

/// Encodes one float sample or histogram. Returns its field number in a `TimeSeries`, and its
/// content.
fn encode_one(
    (ms, start_ms): (i64, i64),
    value: f64,
    histogram: Option<&Histogram>,
) -> (u64, Vec<u8>) {
    let mut sample = Vec::new();
    if let Some(histogram) = histogram {
        histogram::encode(ms, histogram, &mut sample);
        put_varint(&mut sample, HISTOGRAM_START, start_ms.cast_unsigned());
        return (HISTOGRAM, sample);
    }

    put_fixed64(&mut sample, 1, value.to_bits());
    put_varint(&mut sample, 2, ms.cast_unsigned());
    put_varint(&mut sample, SAMPLE_START, start_ms.cast_unsigned());
    (SAMPLE, sample)
}

/// The individual OTLP delta points that [`append_deltas`] has nested in an encoded sample or
/// histogram. Any other sample has none.
pub(super) fn points_of(sample: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader::new(sample);
    let all = std::iter::from_fn(move || reader.next().ok()?);
    all.filter_map(|field| match field.value {
        Value::Bytes(point) if field.number == POINT => Some(point),
        _ => None,
    })
}

/// Removes the native histograms from a body that this module has made. Returns the new body and
/// the number of its float samples.
#[must_use]
pub fn without_histograms(body: &[u8]) -> (Vec<u8>, u64) {
    let message = snap::raw::Decoder::new().decompress_vec(body).expect("the body was made here");
    let mut kept = Vec::new();
    let mut count = 0;
    for (_, series, _) in fields(&message) {
        // A series has either floats or histograms.
        let floats = fields(series).filter(|(number, ..)| *number == SAMPLE).count() as u64;
        if floats > 0 {
            put_bytes(&mut kept, SERIES, series);
            count += floats;
        }
    }

    (compress(&kept), count)
}

/// The body of a request with this message.
///
/// # Panics
/// If the message is over 4 GiB.
#[must_use]
pub fn compress(message: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    compress_into(message, &mut body);
    body.shrink_to_fit();
    body
}

/// Like [`compress`], but replaces the content of `body`, which keeps its capacity.
pub fn compress_into(message: &[u8], body: &mut Vec<u8>) {
    body.resize(snap::raw::max_compress_len(message.len()), 0);
    let len = snap::raw::Encoder::new().compress(message, body);
    body.truncate(len.expect("messages stay below 4 GiB"));
}

/// Two bodies, each with the number of its samples, and whether they have a series in common.
pub type Halves = ([(Vec<u8>, u64); 2], bool);

/// Splits a body that this module has made into two halves; `None` if it has only one sample.
#[must_use]
pub fn split(body: &[u8]) -> Option<Halves> {
    let message = snap::raw::Decoder::new().decompress_vec(body).ok()?;
    let mut all: Vec<_> = fields(&message).map(|(_, series, _)| parts(series)).collect();
    if let [(labels, samples)] = all[..] {
        let ends: Vec<usize> = fields(samples).map(|(.., end)| end).collect();
        let (first, second) = samples.split_at(ends[(ends.len() / 2).checked_sub(1)?]);
        all = vec![(labels, first), (labels, second)];
    }

    let (first, second) = all.split_at(all.len() / 2);
    let share_a_series = first.last()?.0 == second.first()?.0;

    let encode = |half: &[(&[u8], &[u8])]| {
        let mut message = Vec::new();
        let mut count = 0;
        for (labels, samples) in half {
            put_bytes(&mut message, SERIES, &[*labels, *samples].concat());
            count += fields(samples).count() as u64;
        }
        (compress(&message), count)
    };
    Some(([encode(first), encode(second)], share_a_series))
}

/// The label fields of a series, and the sample fields that follow them.
fn parts(series: &[u8]) -> (&[u8], &[u8]) {
    let labels = fields(series).take_while(|(number, ..)| *number == LABEL);
    series.split_at(labels.last().map_or(0, |(.., end)| end))
}

/// The number, the content and the end of each field.
fn fields(message: &[u8]) -> impl Iterator<Item = (u64, &[u8], usize)> {
    let mut reader = Reader::new(message);
    std::iter::from_fn(move || {
        let field = reader.next().ok()??;
        let Value::Bytes(content) = field.value else { return None };
        Some((field.number, content, reader.position()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote_write::WriteRequestWriter;
    use m3_metric::Labels;

    const SAMPLES: [(i64, f64); 5] =
        [(i64::MIN, 1.0), (-1, -0.0), (127, 2.5), (128, f64::INFINITY), (1_798_000_000_000, 3.0)];

    fn message(names: &[&str], samples: &[(i64, f64)]) -> Vec<u8> {
        let mut message = Vec::new();
        let (times_ms, values): (Vec<_>, Vec<_>) = samples.iter().copied().unzip();
        for name in names {
            let labels = Labels::from_pairs([("__name__", *name)]).unwrap();
            append_floats(&mut message, labels.as_bytes(), &times_ms, &values);
        }
        message
    }

    #[test]
    fn floats_are_encoded_as_a_client_does() {
        let mut writer = WriteRequestWriter::default();
        assert_eq!(
            message(&["a"], &SAMPLES),
            writer.push(&[("__name__", "a")], &SAMPLES).message()
        );
    }

    #[test]
    fn a_body_is_split_between_series_and_then_between_samples() {
        let body = |names: &[&str], samples: &[_]| compress(&message(names, samples));
        let halves = [(body(&["a"], &SAMPLES), 5), (body(&["b", "c"], &SAMPLES), 10)];
        assert_eq!(split(&body(&["a", "b", "c"], &SAMPLES)), Some((halves, false)));
        let halves = [(body(&["a"], &SAMPLES[..2]), 2), (body(&["a"], &SAMPLES[2..]), 3)];
        assert_eq!(split(&body(&["a"], &SAMPLES)), Some((halves, true)));
        assert_eq!(split(&body(&["a"], &SAMPLES[..1])), None);
    }
}
