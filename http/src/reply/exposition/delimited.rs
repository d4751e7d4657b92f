//! Length-delimited `io.prometheus.client.MetricFamily` messages: the only exposition format with
//! native histograms.

use super::{Exposition, instance_is_missing};
use m3_formats::histogram::{integer, put_side};
use m3_formats::proto::{put_bytes, put_fixed64, put_varint, zigzag};
use m3_metric::Histogram;
use m3_metric::histogram::{ResetHint, SCHEMA_CUSTOM};
use m3_metric::labels::{METRIC_NAME, write_label, write_varint};
use m3_metric::slices::{self, Pace};
use m3_metric::value::Element;

/// `MetricType` of the samples of a family.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Untyped = 3,
    Histogram = 4,
    GaugeHistogram = 5,
}

impl Kind {
    fn of(sample: &Element) -> Self {
        match &sample.histogram {
            None => Self::Untyped,
            Some(histogram) if histogram.reset_hint == ResetHint::Gauge => Self::GaugeHistogram,
            Some(_) => Self::Histogram,
        }
    }
}

/// Serializes `samples`, which are sorted by metric name. A metric with samples of several kinds
/// gets several families, as in Prometheus: the format has no other way, and scrapers accept it.
pub(super) async fn page(format: Exposition, mut samples: &[Element]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut pace = Pace::default();
    while let Some(first) = samples.first() {
        let metric = first.labels.get(METRIC_NAME);
        let kind = Kind::of(first);
        let is_same =
            |one: &&Element| one.labels.get(METRIC_NAME) == metric && Kind::of(one) == kind;
        let len = slices::sum(samples.iter().take_while(is_same).map(|_| 1)).await;
        let (family, rest) = samples.split_at(len as usize);
        samples = rest;
        pace.count(family.len()).await;

        let Some(metric) = metric else { continue };
        let mut message = Vec::new();
        put_bytes(&mut message, 1, format.name(metric, true).as_bytes());
        put_varint(&mut message, 3, kind as u64);
        let put = |message: &mut Vec<u8>, sample| put_bytes(message, 4, &metric_of(format, sample));
        slices::write_each(&mut message, family, put).await;

        write_varint(&mut out, message.len() as u64);
        slices::append(&mut out, &message).await;
    }

    out
}

fn metric_of(format: Exposition, sample: &Element) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in sample.labels.iter().filter(|(name, _)| *name != METRIC_NAME) {
        write_label(&mut out, &format.name(name, false), value);
    }

    if instance_is_missing(&sample.labels) {
        write_label(&mut out, "instance", "");
    }

    let mut value = Vec::new();
    let number = match &sample.histogram {
        None => {
            put_fixed64(&mut value, 1, sample.value.to_bits());
            5
        }
        Some(histogram) => {
            put_histogram(&mut value, histogram);
            7
        }
    };
    put_bytes(&mut out, number, &value);
    put_varint(&mut out, 6, sample.time_ms.cast_unsigned());
    out
}

fn put_histogram(out: &mut Vec<u8>, histogram: &Histogram) {
    let is_integral = histogram.is_of_integers();
    let count = |out: &mut Vec<u8>, [whole, float]: [u64; 2], count: f64| {
        if is_integral {
            put_varint(out, whole, integer(count));
        } else {
            put_fixed64(out, float, count.to_bits());
        }
    };
    count(out, [1, 4], histogram.count);
    put_fixed64(out, 2, histogram.sum.to_bits());

    if histogram.schema == SCHEMA_CUSTOM {
        // The message has no custom bounds, so they are written as the classic buckets they came
        // from.
        let mut below = 0.0;
        let mut buckets = histogram.positive.iter().peekable();
        for (index, bound) in (0..).zip(&histogram.bounds) {
            while let Some((_, inside)) = buckets.next_if(|(bucket, _)| *bucket <= index) {
                below += inside;
            }
            let mut bucket = Vec::new();
            count(&mut bucket, [1, 4], below);
            put_fixed64(&mut bucket, 2, bound.to_bits());
            put_bytes(out, 3, &bucket);
        }

        return;
    }

    put_varint(out, 5, zigzag(i64::from(histogram.schema)));
    put_fixed64(out, 6, histogram.zero_threshold.to_bits());
    count(out, [7, 8], histogram.zero_count);
    for (number, side) in [(9, &histogram.negative), (12, &histogram.positive)] {
        if !side.is_empty() {
            put_side(out, number, side, is_integral);
        }
    }

    if histogram.positive.is_empty() && histogram.negative.is_empty() {
        // A span without buckets: otherwise an empty histogram would look like a classic one.
        put_bytes(out, 12, &[]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_metric::Labels;
    use m3_metric::labels::read_varint;

    fn sample(name: &str, histogram: Option<Histogram>) -> Element {
        Element {
            labels: Labels::from_pairs([("__name__", name), ("job", "a")]).unwrap(),
            time_ms: 1_500,
            value: if histogram.is_none() { 2.0 } else { 0.0 },
            histogram: histogram.map(Box::new),
        }
    }

    /// Fields of a message: number, and the number or the length that it has.
    fn fields(message: &[u8]) -> Vec<(u64, u64)> {
        use m3_formats::proto::{Reader, Value};
        let mut reader = Reader::new(message);
        let mut found = Vec::new();
        while let Some(field) = reader.next().unwrap() {
            let value = match field.value {
                Value::Varint(value) | Value::Fixed64(value) => value,
                Value::Bytes(bytes) => bytes.len() as u64,
                _ => panic!("a kind that is not used here"),
            };
            found.push((field.number, value));
        }

        found
    }

    #[test]
    fn a_family_has_one_kind_and_a_length_prefix() {
        let histogram = Histogram {
            count: 3.0,
            sum: 5.0,
            positive: vec![(1, 2.0), (3, 1.0)],
            ..Histogram::default()
        };
        let gauge = Histogram { reset_hint: ResetHint::Gauge, ..histogram.clone() };

        let samples = [
            sample("a", None),
            sample("a", Some(histogram.clone())),
            sample("a", Some(gauge)),
            sample("b", Some(histogram)),
            sample("b", Some(Histogram::default())),
        ];
        let page = slices::complete(page(Exposition::default(), &samples));
        let mut rest = &page[..];
        let mut kinds = Vec::new();

        while !rest.is_empty() {
            let len = read_varint(&mut rest).unwrap();
            let (message, after) = rest.split_at(usize::try_from(len).unwrap());
            let fields = fields(message);
            assert_eq!(fields[0], (1, 1));
            kinds.push((fields[1].1, fields.len() - 2));
            rest = after;
        }

        assert_eq!(kinds, [(3, 1), (4, 1), (5, 1), (4, 2)]);
    }

    #[test]
    fn custom_bounds_become_classic_buckets() {
        let histogram = Histogram {
            schema: SCHEMA_CUSTOM,
            count: 6.0,
            sum: 9.0,
            positive: vec![(0, 1.0), (2, 2.0), (3, 3.0)],
            bounds: vec![0.5, 1.0, 2.0],
            ..Histogram::default()
        };
        let mut out = Vec::new();
        put_histogram(&mut out, &histogram);

        let bucket = |below: u8, bound: f64| {
            let mut bucket = vec![0x1a, 11, 8, below, 0x11];
            bucket.extend_from_slice(&bound.to_le_bytes());
            bucket
        };
        let wanted = [bucket(1, 0.5), bucket(1, 1.0), bucket(3, 2.0)].concat();
        assert!(out.ends_with(&wanted), "{out:?}");
    }
}
