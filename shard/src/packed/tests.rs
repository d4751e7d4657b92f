//! Packed series round-trip, and arbitrary bytes cause no panic.

use super::*;
use crate::details::runs_of;
use crate::runs::PLACEHOLDER;
use m3_metric::{Details, Histogram};
use m3_testing::Random;

const EVER: (i64, i64) = (i64::MIN, i64::MAX);

/// Random samples of one series, with floats, histograms and start times, already finalized.
fn samples(random: &mut Random) -> Runs {
    let mut runs = Runs::default();
    runs.want_details(true);

    let unit = random.of(&[1, 1_000_000, 15_000_000_000]);
    let mut ts = match random.below(9) {
        0 => i64::MIN,
        _ => unit * 100_000_000,
    };
    let mut value = 0.0;
    let has_histograms = random.below(3) == 0;
    let mut starts = Vec::new();

    for _ in 0..random.below(400) {
        ts += unit * if random.below(5) == 0 { 1 + random.below(1000) } else { 1 };
        value += f64::from(random.below(3_u32));

        let bits = if random.below(30) == 0 { random.next() } else { f64::to_bits(value) };
        if has_histograms && random.below(2) == 0 {
            runs.push(ts, PLACEHOLDER);
            let histogram = Histogram { count: value, zero_count: value, ..Histogram::default() };
            runs.push_histogram(ts, histogram);
        } else {
            runs.push(ts, if bits == PLACEHOLDER { 0 } else { bits });
        }
        starts.push(Details::with_start(if random.below(50) == 0 { 7 } else { 0 }));
    }

    let mut of_details = Vec::new();
    runs_of(runs.times(), &starts, |run| of_details.push(run));
    runs.push_details(of_details);
    runs.end();
    runs.finalize();
    runs
}

/// Everything that can be read of samples.
type All = (Vec<(i64, u64)>, Vec<(i64, Histogram)>, Vec<Details>);

fn all(runs: &Runs) -> All {
    let details = runs.details().iter().any(|details| !details.is_none());
    let details = if details { runs.details().to_vec() } else { Vec::new() };
    (runs.samples().collect(), runs.histograms().to_vec(), details)
}

#[test]
fn series_round_trip() {
    let mut random = Random::new("packed::series_round_trip");
    let mut read = Runs::default();
    read.want_details(true);

    for _ in 0..300 {
        let series: Vec<_> = (0..random.below(5)).map(|_| samples(&mut random)).collect();
        let mut packed = PackedSeries::default();
        for (hash, one) in (0..).zip(&series) {
            packed.push(hash, &[b'l'; 200][..hash as usize * 40], one).unwrap();
        }

        let packed = PackedSeries::parse(packed.as_bytes().to_vec()).unwrap();
        let mut wanted = (0..).zip(&series).filter(|(_, one)| !one.times().is_empty());
        for (place, one) in packed.iter() {
            let (hash, samples) = wanted.next().unwrap();
            assert_eq!((one.hash, one.labels.len()), (hash, hash as usize * 40));
            assert_eq!(packed.at(place), Some(one));
            one.read(EVER, &mut read).unwrap();
            assert_eq!(all(&read), all(samples));
            let range = samples.times()[samples.times().len() / 2];
            one.read((range, range), &mut read).unwrap();
            assert_eq!(read.times(), [range]);
        }

        assert!(wanted.next().is_none(), "every series with samples is there");
    }
}

#[test]
fn corrupt_bytes_do_not_panic() {
    let mut random = Random::new("packed::corrupt_bytes_do_not_panic");
    let mut read = Runs::default();
    read.want_details(true);

    for _ in 0..3_000 {
        let mut packed = PackedSeries::default();
        packed.push(1, b"labels", &samples(&mut random)).unwrap();

        let mut bytes = packed.as_bytes().to_vec();
        for _ in 0..random.below(4) {
            if !bytes.is_empty() {
                let at = random.below(bytes.len());
                bytes[at] = random.next() as u8;
            }
        }

        if random.below(3) == 0 {
            bytes.truncate(random.below(bytes.len() + 1));
        }

        let Ok(packed) = PackedSeries::parse(bytes) else { continue };
        for (_, one) in packed.iter() {
            if one.read(EVER, &mut read).is_ok() {
                assert!(read.times().is_sorted_by(|a, b| a < b));
            }
        }
    }
}

/// Run-length encoding lets a few bytes expand to very many samples. Reading must fail once there
/// are more samples than the header announces.
#[test]
fn samples_are_counted_while_they_are_read() {
    let mut bytes = vec![0, 0, 0, 0, 0];
    let mut samples = vec![0, 100, 0];
    samples.extend([0; 8]);
    samples.extend([7 | 31 << 3, 0xff, 0xff].repeat(100_000));
    write_varint(&mut bytes, samples.len() as u64);
    bytes.extend(samples);
    let packed = PackedSeries::parse(bytes).unwrap();
    let (_, one) = packed.iter().next().unwrap();
    assert_eq!(one.read(EVER, &mut Runs::default()), Err(CorruptPack));
}
