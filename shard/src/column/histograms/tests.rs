//! Histograms round-trip and compress well.

use super::*;
use m3_metric::ResetHint;
use m3_metric::histogram::SCHEMA_CUSTOM;
use m3_testing::Random;

const EVER: (i64, i64) = (i64::MIN, i64::MAX);
const STEP_NS: i64 = 15_000_000_000;

/// Latencies of a service: 20 buckets, the middle ones busy.
fn observe(random: &mut Random, histogram: &mut Histogram, rate: usize) {
    if histogram.positive.is_empty() {
        histogram.schema = 3;
        histogram.zero_threshold = 2.0_f64.powi(-128);
        histogram.positive = (-30..-10).map(|index| (index, 1.0)).collect();
        histogram.count = 20.0;
        histogram.sum = 2.5;
    }
    for _ in 0..rate {
        let at = (0..4).map(|_| random.below(6)).sum::<usize>().min(19);
        histogram.positive[at].1 += 1.0;
        histogram.count += 1.0;
        let bound = (f64::from(histogram.positive[at].0) / 8.0).exp2();
        histogram.sum += bound * (0.91 + random.below(1_000_000) as f64 / 1e7);
    }
}

fn read_all(column: &[u8], range_ns: (i64, i64)) -> Vec<(i64, Histogram)> {
    let (_, histograms) = split(column).unwrap();
    let mut out = Vec::new();
    read(histograms, range_ns, |ts_ns, histogram| out.push((ts_ns, histogram.clone()))).unwrap();
    out
}

#[test]
fn twenty_buckets_take_some_twenty_bytes() {
    let mut random = Random::new("twenty_buckets_take_some_twenty_bytes");
    for (rate, bytes_max) in [(0, 6), (10, 18), (200, 28), (5000, 36)] {
        let mut histogram = Histogram::default();
        let mut all = Vec::new();
        for number in 0..480 {
            observe(&mut random, &mut histogram, rate);
            all.push((number * STEP_NS, histogram.clone()));
        }

        let column = join(&[], &all);
        let bytes = column.len() / all.len();
        assert!(bytes <= bytes_max, "{rate} observations at once: {bytes} bytes a histogram");
        assert_eq!(read_all(&column, EVER), all);
    }
}

/// Any histogram that [`Histogram::check`] takes.
fn any(random: &mut Random) -> Histogram {
    let is_integral = random.below(2) == 0;
    let count = |random: &mut Random| match (is_integral, random.below(9)) {
        (true, 0) => (1_u64 << 40) as f64 + random.below(1000) as f64,
        (true, _) => 1.0 + random.below(1000) as f64,
        (false, _) => 0.1 + random.below(1_000_000) as f64 / 7.0,
    };

    let side = |random: &mut Random| {
        let mut index = random.below(40) - 20;
        let mut buckets = Vec::new();
        for _ in 0..random.below(6) {
            buckets.push((index, count(random)));
            index += 1 + random.below(3);
        }
        buckets
    };

    let mut histogram = Histogram { schema: 1, ..Histogram::default() };
    histogram.positive = side(random);
    histogram.negative = side(random);
    histogram.reset_hint = random.of(&[ResetHint::Unknown, ResetHint::NoReset, ResetHint::Gauge]);
    histogram.sum = random.of(&[0.0, -0.0, 17.0, -4.25, 1e300, f64::NEG_INFINITY]);

    if random.below(4) == 0 {
        let bounds = [0.1, 0.5, 1.0];
        histogram.schema = SCHEMA_CUSTOM;
        histogram.bounds = bounds.to_vec();
        histogram.negative.clear();
        histogram.positive.retain(|(index, _)| (0..4).contains(index));
    }

    histogram.count = count_of(&histogram);
    histogram
}

#[test]
fn arbitrary_histograms_round_trip() {
    let mut random = Random::new("arbitrary_histograms_round_trip");
    for _ in 0..300 {
        let mut ts_ns = random.next().cast_signed() >> 2;
        let mut all = Vec::new();
        let mut histogram = any(&mut random);

        for _ in 0..random.below(300) {
            ts_ns += random.of(&[STEP_NS, STEP_NS, STEP_NS + 1_000_000, 7]);
            match random.below(6) {
                0 => histogram = any(&mut random),
                1 => histogram.sum += 0.25,
                _ => {
                    let more = random.below(20) as f64;
                    histogram.positive.iter_mut().for_each(|(_, count)| *count += more);
                    histogram.count = count_of(&histogram);
                }
            }
            all.push((ts_ns, histogram.clone()));
        }

        let column = join(b"values", &all);
        assert_eq!(split(&column).unwrap().0, b"values");
        assert_eq!(read_all(&column, EVER), all);

        if let (Some(first), Some(last)) = (all.get(all.len() / 3), all.get(all.len() / 2)) {
            let range = (first.0, last.0);
            all.retain(|(ts_ns, _)| (range.0..=range.1).contains(ts_ns));
            assert_eq!(read_all(&column, range), all);
        }
    }
}

/// The bytes of `COLUMNS.md` are written, and are read forever.
#[test]
fn columns_md_says_what_is_written() {
    let text = include_str!("../../../COLUMNS.md");
    let of =
        |count, sum| Histogram { count, sum, positive: vec![(1, count)], ..Histogram::default() };
    let all = [(0, of(2.0, 2.0)), (1_000_000_000, of(3.0, 3.5))];
    let mut values = Vec::new();
    crate::column::values::encode(&[crate::histograms::PLACEHOLDER; 2], &mut values);

    let column = join(&values, &all);
    let lines = column.chunks(16).map(|line| {
        let hex: Vec<String> = line.iter().map(|byte| format!("{byte:02x}")).collect();
        hex.join(" ")
    });
    let hex = lines.collect::<Vec<_>>().join("\n");
    assert!(text.contains(&hex), "the bytes changed, which needs a new kind:\n{hex}");
    assert_eq!(read_all(&column, EVER), all);
}

#[test]
fn a_count_beyond_the_buckets_round_trips() {
    let nan = Histogram { count: 3.0, sum: f64::NAN, ..Histogram::default() };
    let more = Histogram { count: 5.0, ..nan.clone() };
    let column = join(&[], &[(0, nan.clone()), (1, more), (2, nan)]);
    let counts: Vec<f64> = read_all(&column, EVER).iter().map(|(_, h)| h.count).collect();
    assert_eq!(counts, [3.0, 5.0, 3.0]);
}

#[test]
fn corrupt_bytes_are_an_error_or_other_histograms() {
    let mut random = Random::new("corrupt_bytes_are_an_error_or_other_histograms");
    let mut histogram = Histogram::default();
    let mut all = Vec::new();
    for number in 0..20 {
        observe(&mut random, &mut histogram, 5);
        all.push((number * STEP_NS, histogram.clone()));
    }

    let column = join(&[2, 0], &all);
    for at in 0..column.len() {
        let mut corrupt = column.clone();
        corrupt[at] ^= 1 << random.below(8);
        for bytes in [&corrupt[..], &column[..at]] {
            if let Ok((_, histograms)) = split(bytes) {
                let _ = read(histograms, EVER, |_, _| ());
            }
        }
    }
}
