//! Columns round-trip, and arbitrary bytes cause no panic.

use m3_testing::Random;

use super::{PAGE_LEN, times, values};

/// Encodes `values`, checks that the whole column and some ranges of it decode correctly, and
/// returns the encoded length in bytes.
fn values_len(values: &[f64], random: &mut Random) -> usize {
    let bits: Vec<u64> = values.iter().map(|value| value.to_bits()).collect();
    let mut bytes = vec![7];
    values::encode(&bits, &mut bytes);

    let count = bits.len();
    let middle = random.below(count);
    for range in [0..count, middle..count, 0..middle, middle..middle + 1, count..count] {
        let mut found = vec![0.5];
        values::decode(&bytes[1..], count, range.clone(), &mut found).unwrap();
        let found: Vec<u64> = found[1..].iter().map(|value| value.to_bits()).collect();
        assert_eq!(found, bits[range], "{values:?}");
    }

    bytes.len() - 1
}

/// Generates a column of a random kind. Some of its values may be replaced by unusual ones.
fn column(count: usize, random: &mut Random) -> Vec<f64> {
    let kind = random.below(9);
    let digits = random.below(18);
    let scale = 10_f64.powi(digits);
    let spread = 1_u64 << random.below(60);
    let mut last = random.below(spread) as f64;

    let mut values: Vec<f64> = (0..count)
        .map(|_| {
            let noise = random.below(spread);
            last = match kind {
                0 => f64::from_bits(random.next()),
                1 => noise as f64,
                2 => last + noise as f64,
                3 => noise as f64 / scale,
                4 => last + noise as f64 / scale,
                5 => -last / 3.0,
                6 if noise.is_multiple_of(5) => noise as f64,
                7 => last + 4096.0,
                8 if noise.is_multiple_of(50) => 0.0,
                8 => last + (noise % 100) as f64,
                _ => last,
            };
            last
        })
        .collect();

    let odd = [0x7ff0_0000_0000_0002, f64::NAN.to_bits(), u64::MAX, 1, 1 << 63].map(f64::from_bits);
    let odd = [odd.as_slice(), &[f64::INFINITY, f64::NEG_INFINITY, f64::MAX, 0.0]].concat();
    let odd = [odd.as_slice(), &[i64::MAX as f64, i64::MIN as f64, 0.1 + 0.2]].concat();
    for _ in 0..[0, 0, 1, 3, count / 2][random.below(5_usize)] {
        values[random.below(count)] = random.of(&odd);
    }

    values
}

#[test]
fn value_columns_round_trip() {
    let mut random = Random::new("value_columns_round_trip");
    for count in (1..700).chain([1023, 1024, 1025, 8640]) {
        for _ in 0..6 {
            values_len(&column(count, &mut random), &mut random);
        }
    }
}

/// The encoder stores two kinds of values separately, as exceptions: those that do not share the
/// others' common divisor, and those that are not decimals.
///
/// Here all but the first few values are multiples of 4096, like sizes of memory. A page's worth of
/// the multiples, and one more value, are then replaced by NaN.
#[test]
fn exceptions_of_both_kinds_round_trip() {
    let mut random = Random::new("exceptions_of_both_kinds_round_trip");
    for _ in 0..200 {
        let count = 2 * PAGE_LEN + random.below(8 * PAGE_LEN);
        let odd = random.below(count / 64);
        let value = |index| 4096.0 * random.below(100_u32) as f64 + f64::from(index < odd);
        let mut values: Vec<f64> = (0..count).map(value).collect();
        values[odd..odd + PAGE_LEN].fill(f64::NAN);
        values[odd / 2] = f64::NAN;
        values_len(&values, &mut random);
    }
}

#[test]
fn a_stale_marker_costs_some_bytes() {
    let mut random = Random::new("a_stale_marker_costs_some_bytes");
    let mut last = 0.0;
    let mut values: Vec<f64> = Vec::new();
    for at in 0..480_u32 {
        // Small and large steps alternate on purpose. The encoder chooses its predictor from a few
        // of the steps. With purely random steps these might happen to be similar, and it would
        // choose a predictor that is bad for the rest.
        last += f64::from(at % 2 * 500 + random.below(500_u32));
        values.push(last);
    }

    let plain = values_len(&values, &mut random);
    assert!(plain <= 480 * 10 / 8 + 16, "{plain}");

    for at in [0, 200, 479] {
        let mut values = values.clone();
        values[at] = f64::from_bits(0x7ff0_0000_0000_0002);
        let with = values_len(&values, &mut random);
        assert!(with <= plain + 16, "{plain} {with}");
    }

    // A counter reset also costs only a few bytes.
    let reset: Vec<f64> =
        values.iter().map(|v| if *v < 100_000.0 { *v } else { v - 1e5 }).collect();
    let with = values_len(&reset, &mut random);
    assert!(with <= plain + 20, "{plain} {with}");
}

#[test]
fn time_columns_round_trip() {
    let mut random = Random::new("time_columns_round_trip");
    for count in (1..700).chain([1024, 1025, 8640]) {
        let unit = random.of(&[1_000_000_000, 1_000_000, 1000, 1]);
        let jitter = random.of(&[1, 9, 1000]);
        let mut time = random.below(1_i64 << 60) / unit * unit;
        let times: Vec<i64> = (0..count)
            .map(|_| {
                time += (15_000 + random.below(jitter)) * unit;
                time
            })
            .collect();

        let mut bytes = Vec::new();
        times::encode(&times, &mut bytes);

        let mut found = Vec::new();
        times::decode(&bytes, count, &mut found).unwrap();
        assert_eq!(found, times);

        let bits = match jitter {
            1 => 0,
            9 => 5,
            _ => 11,
        };

        let pages = count.div_ceil(PAGE_LEN);
        assert!(
            bytes.len() <= 12 + pages * 14 + count * bits / 8,
            "{count} {jitter} {}",
            bytes.len()
        );
    }
}

#[test]
fn split_times_round_trip_and_can_be_searched() {
    let mut random = Random::new("split_times_round_trip");
    for count in [1, 2, 511, 512, 513, 8640] {
        let begin_ms = random.of(&[1_800_000_000_000, 0, -6_000_000]);
        let time_of = |at| (begin_ms + at * 60_000) * 1_000_000 + random.below(1_000_000_i64);
        let times: Vec<i64> = (0..count as i64).map(time_of).collect();

        let [mut plain, mut bytes] = [Vec::new(), Vec::new()];
        times::encode(&times, &mut plain);
        times::encode_smallest(&times, &mut bytes);
        assert!(bytes.len() <= plain.len() && bytes.len() <= 400 + count * 21 / 8, "{count}");

        let mut found = Vec::new();
        times::decode(&bytes, count, &mut found).unwrap();
        assert_eq!(found, times);

        let at = random.below(count);
        found.clear();
        let skipped = times::decode_within(&bytes, count, (times[at], times[at]), &mut found);
        assert_eq!(found[at - skipped.unwrap()], times[at]);
    }
}

/// The example of COLUMNS.md.
#[test]
fn split_times_keep_their_bytes() {
    let times =
        [0, 1, 2, 3].map(|at| (1000 + at * 60_000) * 1_000_000 + [7, 900_000][at as usize % 2]);
    let mut bytes = Vec::new();
    times::encode_smallest(&times, &mut bytes);
    assert_eq!(
        bytes,
        *b"\x04\xd0\x0f\x03\xc0\xa9\x07\0\0\x05\x0e\x15\x32\x77\x3b\xe6\x6e\xcb\xdc\x6d"
    );
}

#[test]
fn arbitrary_bytes_do_not_panic() {
    let mut random = Random::new("arbitrary_bytes_do_not_panic");
    for _ in 0..8000 {
        let count = 1 + random.below(700_usize);
        let mut bytes = Vec::new();
        let kind = random.below(3);
        if kind == 0 {
            bytes = (0..random.below(200)).map(|_| random.next() as u8).collect();
            bytes.insert(0, (random.below(5) << 5) as u8);
        } else if kind == 1 {
            let column = column(count, &mut random);
            values::encode(&column.iter().map(|v| v.to_bits()).collect::<Vec<_>>(), &mut bytes);
        } else {
            let times: Vec<i64> = (0..count as i64).map(|i| i * 15_000 + i % 7).collect();
            times::encode(&times, &mut bytes);
            bytes[0] = random.of(&[bytes[0], 4]);
        }

        for _ in 0..random.below(5) {
            let at = random.below(bytes.len());
            match random.below(3) {
                0 => bytes[at] = random.next() as u8,
                1 => bytes[at] ^= 1 << random.below(8),
                _ => bytes.truncate(at.max(1)),
            }
        }

        let claimed = [count, 1, 1 + random.below(2000_usize)][random.below(3_usize)];
        let start = random.below(claimed);
        let mut values = Vec::new();
        let _ = values::decode(&bytes, claimed, start..claimed, &mut values);
        assert!(values.len() <= claimed - start);

        let mut times = Vec::new();
        let _ = times::decode(&bytes, claimed, &mut times);
        assert!(times.len() <= claimed);
    }
}

/// `COLUMNS.md` shows some columns and their bytes.
#[test]
fn columns_md_says_what_is_written() {
    let text = include_str!("../../COLUMNS.md");
    let mut examples = String::new();
    let mut add = |what: &str, bytes: &[u8]| {
        let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        examples.push_str(&format!("{what:<28}{}\n", hex.join(" ")));
    };
    let stale = f64::from_bits(0x7ff0_0000_0000_0002);

    for (what, values) in [
        ("values 1 1 1", vec![1.0; 3]),
        ("values 0.25 0.25", vec![0.25; 2]),
        ("values stale stale", vec![stale; 2]),
        ("values 5 7 8 1000 9 stale", vec![5.0, 7.0, 8.0, 1000.0, 9.0, stale]),
        ("values 0.1 0.2 0.1+0.2 0.4", vec![0.1, 0.2, 0.1 + 0.2, 0.4]),
    ] {
        let mut bytes = Vec::new();
        let bits: Vec<u64> = values.iter().map(|value| value.to_bits()).collect();
        values::encode(&bits, &mut bytes);
        add(what, &bytes);
    }

    let times = [0, 15_000, 30_002, 45_001].map(|ms| (1_700_000_000_000 + ms) * 1_000_000);
    let mut bytes = Vec::new();
    times::encode(&times, &mut bytes);
    add("times +0 15000 30002 45001", &bytes);

    let begun = m3_metric::Details::with_start(1_700_000_000_000);
    add("1 1 1, begun at 1.7e12 ms", &super::details::join(&[0, 2], &[begun; 3]));
    let stamped = m3_metric::Details::stamped(1_700_000_000_000);
    add("1 1 1, stamped 1.7e12 ms", &super::details::join(&[0, 2], &[stamped; 3]));
    assert!(text.contains(&examples), "the bytes changed, which needs a new kind:\n{examples}");
}
