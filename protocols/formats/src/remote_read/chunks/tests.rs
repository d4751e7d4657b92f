//! How samples are divided among chunks. `tests/it/streamed.rs` decodes them, and compares them
//! with those of a real Prometheus.

use super::super::streamed;
use super::*;
use m3_metric::Labels;

fn grown(count: f64) -> Histogram {
    Histogram { count, sum: count, positive: vec![(1, count)], ..Histogram::default() }
}

fn lengths(series: &Series) -> Vec<(Encoding, u16)> {
    let count = |chunk: &Chunk| u16::from_be_bytes([chunk.data[0], chunk.data[1]]);
    chunks(series).map(|chunk| (chunk.encoding, count(&chunk))).collect()
}

/// The bytes that Prometheus 2.42 makes of the same samples.
#[test]
fn floats_have_the_bytes_of_prometheus() {
    let points = vec![(1000, 1.0), (2000, 1.0), (3000, 2.5), (4001, 2.5)];
    let chunk = chunks(&Series { points, ..Series::default() }).next().unwrap();
    assert_eq!((chunk.min_ms, chunk.max_ms), (1000, 4001));
    let head = [0, 4, 0xd0, 0x0f, 0x3f, 0xf0, 0, 0, 0, 0, 0, 0, 0xe8, 0x07];
    assert_eq!(chunk.data[..14], head);

    // The same value; the same step, and a value that differs in the twelve bits from the second
    // on; a step that is longer by one, and the same value.
    //   0  0 11 00001 001101 1111111110100 ...
    let bits = chunk.data[14..].iter().map(|byte| format!("{byte:08b}")).collect::<String>();
    let changed = 1.0_f64.to_bits() ^ 2.5_f64.to_bits();
    let leading = changed.leading_zeros();
    let trailing = changed.trailing_zeros();
    let length = 64 - leading - trailing;
    let value = format!("{:b}", changed >> trailing);
    let want = format!("0011{leading:05b}{length:06b}{value}10{:014b}0", 1);
    assert!(bits.starts_with(&want), "{bits} instead of {want}");
    assert!(bits.len() - want.len() < 8 && !bits[want.len()..].contains('1'));
}

#[test]
fn chunks_have_120_samples_and_one_kind() {
    let mut series = Series {
        points: (0..250).map(|at| (at * 10, 1.0)).collect(),
        histograms: (0..130).map(|at| (at * 10 + 5, grown(at as f64))).collect(),
        ..Series::default()
    };
    let alternating = lengths(&series);
    assert_eq!(alternating.len(), 2 * 130 + 1);
    assert_eq!(alternating[..2], [(Encoding::Xor, 1), (Encoding::Histogram, 1)]);
    assert_eq!(alternating[260], (Encoding::Xor, 120));

    series.histograms.iter_mut().for_each(|(ms, _)| *ms += 10_000);
    let floats = [120, 120, 10].map(|count| (Encoding::Xor, count));
    let histograms = [120, 10].map(|count| (Encoding::Histogram, count));
    assert_eq!(lengths(&series), [&floats[..], &histograms].concat());
}

#[test]
fn a_counter_reset_starts_a_new_chunk() {
    let mut histograms: Vec<Histogram> = (1..=6).map(|at| grown(f64::from(at))).collect();
    // The count goes on, but a bucket does not.
    histograms[2].positive = vec![(2, 3.0)];
    histograms[4].reset_hint = ResetHint::Reset;
    histograms[5].count = 6.5;
    histograms[5].positive = vec![(1, 6.5)];

    let of = |histograms: &[Histogram]| Series {
        histograms: (0..).zip(histograms.iter().cloned()).collect(),
        ..Series::default()
    };
    let series = of(&histograms);
    let counts = |series| lengths(series).into_iter().map(|(_, count)| count).collect::<Vec<_>>();
    assert_eq!(counts(&series), [2, 1, 1, 1, 1]);
    assert_eq!(chunks(&series).last().unwrap().encoding, Encoding::FloatHistogram);

    let resets: Vec<u8> = chunks(&series).map(|chunk| chunk.data[2]).collect();
    assert_eq!(resets, [0, 0, 0, 0b1000_0000, 0]);
    histograms.truncate(5);
    histograms.iter_mut().for_each(|one| one.reset_hint = ResetHint::Gauge);
    assert_eq!(counts(&of(&histograms)), [5], "the counts of gauges may fall");
}

/// Wide histograms and many samples: no frame is longer than it may be.
#[test]
fn frames_are_limited() {
    let wide = |at: i32| Histogram {
        count: 4096.0,
        positive: (0..4096).map(|index| (index * 3 + at, 1.0)).collect(),
        reset_hint: ResetHint::Gauge,
        ..Histogram::default()
    };

    let mut bits = 1_u64;
    let mut any = || {
        bits = bits.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(7);
        f64::from_bits(bits)
    };
    let series = Series {
        labels: Labels::from_pairs([("__name__", "wide")]).unwrap(),
        points: (0..200_000).map(|at| (at, any())).collect(),
        histograms: (0..50).map(|at| (300_000 + i64::from(at), wide(at))).collect(),
    };
    let stream = streamed::encode([vec![series.clone(), series]]);
    let mut rest = stream.as_slice();
    let mut frames = 0;

    while !rest.is_empty() {
        let len = usize::try_from(m3_metric::labels::read_varint(&mut rest).unwrap()).unwrap();
        assert!(len <= streamed::FRAME_BYTES_MAX, "{len}");
        rest = &rest[4 + len..];
        frames += 1;
    }

    assert!(frames >= 4, "{frames} frames for {} bytes", stream.len());
}
