//! Histograms round-trip, and those of other encoders decode as Prometheus specifies.

use super::*;
use m3_metric::STALE_NAN_BITS;

fn latencies() -> Histogram {
    Histogram {
        schema: 3,
        reset_hint: ResetHint::NoReset,
        zero_threshold: 1e-128,
        zero_count: 2.0,
        count: 19.0,
        sum: 18.4,
        positive: vec![(-3, 4.0), (-2, 3.0), (0, 1.0), (900, 7.0)],
        negative: vec![(5, 2.0)],
        ..Histogram::default()
    }
}

fn again(ms: i64, histogram: &Histogram) -> HistogramSample {
    let mut message = Vec::new();
    encode(ms, histogram, &mut message);
    decode(&message).unwrap()
}

#[test]
fn histograms_round_trip() {
    let floats = Histogram { zero_count: 1.5, count: 18.5, ..latencies() };
    let custom = Histogram {
        schema: SCHEMA_CUSTOM,
        reset_hint: ResetHint::Gauge,
        count: 3.0,
        positive: vec![(0, 1.0), (2, 2.0)],
        bounds: vec![-1.0, 0.5],
        ..Histogram::default()
    };

    // Calculated by a query, which may lose observations.
    let few = Histogram { count: 5.0, ..latencies() };
    for histogram in [latencies(), floats, custom, few, Histogram::default()] {
        assert_eq!(
            again(-7, &histogram),
            HistogramSample { ms: -7, start_ms: 0, histogram: Ok(Some(histogram)) }
        );
    }
}

/// Empty buckets, unpacked numbers, and a schema that is finer than any that is stored.
#[test]
fn what_other_clients_write_is_understood() {
    let mut message = Vec::new();
    put_varint(&mut message, 1, 10);
    put_varint(&mut message, 4, zigzag(10));

    let mut span = Vec::new();
    put_varint(&mut span, 1, zigzag(-1));
    put_varint(&mut span, 2, 7);
    put_bytes(&mut message, 11, &span);

    // The counts 1, 0, 2, 3, 0, 0, 4 of the buckets -1 to 5.
    [1, -1, 2, 1, -3, 0, 4].iter().for_each(|d| put_varint(&mut message, 12, zigzag(*d)));
    let sent = decode(&message).unwrap().histogram.unwrap().unwrap();
    assert_eq!((sent.schema, sent.positive), (8, vec![(0, 1.0), (1, 5.0), (2, 4.0)]));
}

#[test]
fn a_stale_marker_is_no_histogram() {
    let stale = Histogram { sum: f64::from_bits(STALE_NAN_BITS), ..Histogram::default() };
    assert_eq!(again(5, &stale), HistogramSample { ms: 5, start_ms: 0, histogram: Ok(None) });
}

#[test]
fn mistakes_are_named() {
    let rejected = |histogram: &Histogram| again(0, histogram).histogram.unwrap_err();
    assert_eq!(rejected(&Histogram { schema: -9, ..latencies() }), HistogramError::Schema(-9));
    assert_eq!(rejected(&Histogram { schema: 53, ..latencies() }), HistogramError::Schema(53));

    let mut message = Vec::new();
    encode(0, &latencies(), &mut message);
    put_varint(&mut message, 1, 5);
    let few = decode(&message).unwrap().histogram;
    assert_eq!(few, Err(HistogramError::Sum { buckets: 19.0, count: 5.0 }));

    // A span of four billion buckets, and one count.
    let mut message = Vec::new();
    put_bytes(&mut message, 11, b"\x10\xff\xff\xff\xff\x0f");
    put_bytes(&mut message, 12, b"\x02");
    assert_eq!(decode(&message).unwrap().histogram, Err(HistogramError::Malformed));

    let mut message = Vec::new();
    put_bytes(&mut message, 12, &[0; 5000]);
    assert_eq!(decode(&message).unwrap().histogram, Err(HistogramError::Buckets(4097)));
    assert!(decode(b"\x0a\x00").is_err());

    let mut message = Vec::new();
    encode(0, &latencies(), &mut message);
    for at in 0..message.len() {
        for bit in 0..8 {
            let mut corrupt = message.clone();
            corrupt[at] ^= 1 << bit;
            let _ = decode(&corrupt);
        }
        let _ = decode(&message[..at]);
    }
}
