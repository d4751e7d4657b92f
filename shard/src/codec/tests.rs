//! Compares decoded samples with those that were encoded.

use super::*;
use m3_testing::Random;

fn round_trip(samples: &[(i64, u64)], unit: Unit) {
    let (first, rest) = samples.split_first().unwrap();
    let mut stream = Vec::new();
    let mut last_ts = first.0;
    let mut last_step = 0u32;
    let mut last_bits = first.1;
    for &(ts, bits) in rest {
        let step = (ts - last_ts) / unit.ns();
        encode(last_step, step, last_bits, bits).append_to(&mut stream);
        last_step = u32::try_from(step).unwrap_or(0);
        last_ts = ts;
        last_bits = bits;
    }

    let mut seen = Vec::new();
    let start = Start { ts_ns: first.0, bits: first.1, unit };
    decode(start, &stream, |ts, bits| seen.push((ts, bits))).unwrap();
    assert_eq!(seen, samples);
    assert_eq!(columns(start, &stream, (i64::MIN, i64::MAX)).unwrap(), samples);
}

fn columns(
    start: Start,
    stream: &[u8],
    range_ns: (i64, i64),
) -> Result<Vec<(i64, u64)>, CorruptStream> {
    let mut times = Vec::new();
    let mut values = Vec::new();
    ColumnDecoder::default().read_closed(start, stream, range_ns, (&mut times, &mut values))?;
    assert_eq!(times.len(), values.len());
    Ok(times.into_iter().zip(values.into_iter().map(f64::to_bits)).collect())
}

#[test]
fn columns_have_the_samples_of_any_range() {
    let mut random = Random::new("columns_have_the_samples_of_any_range");
    for _ in 0..1_000 {
        let unit = random.of(&[Unit::Millisecond, Unit::Nanosecond]);
        let usual = random.of(&[1, 15_000, i64::from(u32::MAX) - 3]);
        let mut ts = -40_000 * unit.ns();
        let mut value = 0.0_f64;
        let mut samples = Vec::new();
        let fraction = random.of(&[1.0, 0.5, 0.1]);
        let run_max = random.of(&[1, 3, 12, 200]);

        while samples.len() < 500 {
            let step = usual + random.of(&[0, 0, 1, 7, 300, 70_000]);
            value += fraction * random.of(&[0.0, 1.0, -200.0, 1e5, -1e9, 1e14]);
            for _ in 0..=random.below(run_max) {
                ts += step * unit.ns();
                samples.push((ts, value.to_bits()));
            }
        }

        let start = Start { ts_ns: samples[0].0, bits: samples[0].1, unit };
        let mut stream = vec![];
        encode_all(start, samples[1..].iter().copied(), &mut stream);
        assert_eq!(columns(start, &stream, (i64::MIN, i64::MAX)).unwrap(), samples);

        let [from, to] = [(); 2].map(|()| random.of(&samples).0 + random.of(&[-1, 0, 1]));
        samples.retain(|(ts, _)| (from..=to).contains(ts));
        assert_eq!(columns(start, &stream, (from, to)).unwrap(), samples);
    }
}

#[test]
fn every_bit_pattern_round_trips() {
    let odd = [
        0.0f64.to_bits(),
        (-0.0f64).to_bits(),
        f64::NAN.to_bits(),
        0x7ff0_0000_0000_0002,
        0xfff8_dead_beef_0001,
        f64::INFINITY.to_bits(),
        f64::NEG_INFINITY.to_bits(),
        5e-324f64.to_bits(),
        1.79e308f64.to_bits(),
        123_456_789_012_345_680.0f64.to_bits(),
        9_007_199_254_740_991.0f64.to_bits(),
        (-9_007_199_254_740_991.0f64).to_bits(),
        9_007_199_254_740_993.0f64.to_bits(),
        0.1f64.to_bits(),
        1.0f64.to_bits(),
    ];

    let mut samples = Vec::new();
    for (i, a) in odd.iter().enumerate() {
        for (j, b) in odd.iter().enumerate() {
            let at = (i * 100 + j) as i64 * 2_000_000;
            samples.push((at, *a));
            samples.push((at + 1_000_000, *b));
        }
    }

    round_trip(&samples, Unit::Millisecond);
}

#[test]
fn random_walks_round_trip() {
    let mut random = Random::or_seed("random_walks_round_trip", 0x5eed);
    for round in 0..200 {
        let unit = if round % 2 == 0 { Unit::Millisecond } else { Unit::Nanosecond };
        let mut ts = 1_700_000_000_000i64 * 1_000_000;
        let mut value = 0f64;
        let mut samples = Vec::new();

        for _ in 0..300 {
            let width = random.below(62_u64);
            let step = (random.next() >> (63 - width.min(50))) as i64 + 1;
            ts += step.min(i64::MAX / 1000 / unit.ns()) * unit.ns();
            if ts > i64::MAX / 4 {
                break;
            }

            value = match random.below(5) {
                0 => value,
                1 => value + f64::from(random.below(1000)),
                2 => f64::from_bits(random.next()),
                3 => (random.next() >> random.below(64_u64)) as f64,
                _ => -(value.trunc()),
            };
            samples.push((ts, value.to_bits()));
        }

        round_trip(&samples, unit);
    }
}

#[test]
fn a_token_is_written_at_any_offset_and_keeps_the_bytes_before_it() {
    let mut random = Random::new("a_token_is_written_at_any_offset");
    let mut sizes = std::collections::BTreeSet::new();

    for _ in 0..2_000 {
        let step = random.of(&[1000, 999, 300, 70_000, 1 << 40]);
        let token = encode(1000, step, 0, random.next() << (8 * random.below(8_u32)));
        let token = random.of(&[token, token, encode_run(3), encode_run(300)]);
        sizes.insert(token.size());

        for at in 0..=18 - token.size() {
            let mut written = [0xa5; 18];
            let mut want = vec![0xa5; at];
            token.write(&mut written, at);
            token.append_to(&mut want);
            assert_eq!(written[..want.len()], want);
        }
    }

    assert!(sizes.into_iter().eq(1..=TOKEN_BYTES_MAX));
}

#[test]
fn runs_repeat_step_and_value() {
    let mut stream = Vec::new();
    encode(0, 5000, 7, 7).append_to(&mut stream);
    for count in [1u16, 30, 31, 65535] {
        encode_run(count).append_to(&mut stream);
    }

    let mut times = Vec::new();
    let start = Start { ts_ns: 0, bits: 7, unit: Unit::Millisecond };
    decode(start, &stream, |ts, bits| {
        assert_eq!(bits, 7);
        times.push(ts);
    })
    .unwrap();
    assert_eq!(times.len(), 2 + 1 + 30 + 31 + 65535);
    assert!(times.windows(2).all(|w| w[1] - w[0] == 5_000_000_000));
}

#[test]
fn corrupt_streams_are_errors() {
    let start = Start { ts_ns: 0, bits: 0, unit: Unit::Millisecond };
    for bytes in [&[4u8, 1, 2][..], &[5], &[0xff], &[16 << 3], &[7 << 3]] {
        assert_eq!(decode(start, bytes, |_, _| {}), Err(CorruptStream), "{bytes:?}");
        assert_eq!(columns(start, bytes, (0, i64::MAX)), Err(CorruptStream), "{bytes:?}");
    }
}

#[test]
fn differences_that_leave_the_whole_numbers_are_errors() {
    let start = Start { ts_ns: 0, bits: 0, unit: Unit::Millisecond };
    let largest = [6 << 3, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
    assert_eq!(decode(start, &largest.repeat(1000), |_, _| {}), Err(CorruptStream));
}

#[test]
fn a_stream_of_fixed_width_has_the_samples_of_its_tokens() {
    let mut random = Random::new("a_stream_of_fixed_width_has_the_samples_of_its_tokens");
    let odd =
        [f64::NAN, f64::from_bits(0x7ff0_0000_0000_0002), -0.0, f64::INFINITY, f64::MIN, 9e15];

    for _ in 0..3_000 {
        let unit = random.of(&[Unit::Millisecond, Unit::Nanosecond]);
        let usual = random.of(&[1, 15_000, 1 << 27]);
        let jitter = random.of(&[1, 3, 700, 1 << 25]);
        let scale = random.of(&[1.0, 4096.0, 0.5, 0.1]);
        let spread = random.of(&[1, 9, 1 << 30]);
        let mut value = random.of(&[0.0, -7.0, 1e12, 3e15]);
        let drift = random.of(&[0, spread / 2]);
        let mut ts = random.of(&[-40_000, 1 << 40]) * unit.ns();
        let mut samples = Vec::new();
        let odd_one = random.below(1_200);

        for at in 0..2 + random.below(400) {
            ts += (usual + random.below(jitter)) * unit.ns();
            value += scale * f64::from(random.below(spread) - drift);
            samples.push((ts, if at == odd_one { random.of(&odd) } else { value }.to_bits()));
        }

        let start = Start { ts_ns: samples[0].0, bits: samples[0].1, unit };
        let floats = samples.iter().map(|(ts, bits)| (*ts, f64::from_bits(*bits)));
        let (times, values): (Vec<_>, Vec<_>) = floats.unzip();
        let stream = fixed::encode(unit, &times, &values, 1 << 14).unwrap();
        let mut seen = Vec::new();
        decode(start, &stream, |ts, bits| seen.push((ts, bits))).unwrap();
        assert_eq!(seen, samples);

        let mut tokens = Vec::new();
        encode_all(start, samples[1..].iter().copied(), &mut tokens);
        if let Some(closed) = to_fixed(start, &tokens) {
            assert!(closed == stream && closed.len() <= tokens.len());
        }

        let mut limit = || match random.below(8) {
            0 => random.of(&[i64::MIN, i64::MAX]),
            _ => random.of(&samples).0 + random.of(&[-1, 0, 1]),
        };
        let from = limit();
        let to = limit();
        let found = FixedStream::parse(start, &stream).unwrap().find(from);
        assert_eq!(found, samples.iter().find(|(ts, _)| *ts == from).map(|(_, bits)| *bits));

        samples.retain(|(ts, _)| (from..=to).contains(ts));
        assert_eq!(columns(start, &stream, (from, to)).unwrap(), samples);
    }
}

#[test]
fn series_that_change_at_most_scrapes_get_a_fixed_width() {
    let mut random = Random::new("series_that_change_at_most_scrapes_get_a_fixed_width");
    let mut is_fixed = |scale: f64, every: i64| {
        let mut value = 1e6;
        let samples = (1..300).map(|at| {
            value += if at % every == 0 { scale * f64::from(random.below(3)) } else { 0.0 };
            (at * 15_000_000_000, value.to_bits())
        });
        let start = Start { ts_ns: 0, bits: 1e6_f64.to_bits(), unit: Unit::Millisecond };
        let mut tokens = Vec::new();
        encode_all(start, samples, &mut tokens);
        to_fixed(start, &tokens).is_some()
    };
    assert!(is_fixed(1.0, 1) && is_fixed(0.001, 1) && !is_fixed(1.0, 10));
}
