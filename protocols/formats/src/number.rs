//! Decimal numbers in text, read quickly and written as Go writes them; times in seconds.
#![warn(clippy::arithmetic_side_effects)]

use m3_metric::Timestamp;
use m3_metric::time::{NS_PER_MS, NS_PER_S};
use std::fmt::Write;

/// Times below this are in seconds: some centuries, which nanoseconds can express.
const SECONDS_BELOW: i64 = 9_000_000_000;
/// Times from this on are in milliseconds, which some clients write instead: from 2001.
const MS_FROM: i64 = 1_000_000_000_000;

/// Most digits of a number that is converted without the library: below 2^53, so exact.
const DIGITS_MAX: usize = 15;
/// Powers of ten that a double holds exactly and that [`DIGITS_MAX`] digits need.
const TENS: [f64; DIGITS_MAX + 1] =
    [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15];

/// Parses a number as Rust does, which matches Go except for hexadecimal digits. `None` if it is
/// invalid or overflows a double.
pub(crate) fn parse(text: &[u8]) -> Option<f64> {
    if let Some(short) = parse_short(text) {
        return Some(short);
    }

    let value: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    if value.is_nan() {
        // `-nan` as well, so that equal lines give equal bits.
        return Some(f64::NAN);
    }

    let is_literal = value.is_finite() || !text.iter().any(u8::is_ascii_digit);
    is_literal.then_some(value)
}

/// Converts Unix seconds, or milliseconds if `number` is that large. `None` if it is neither.
pub(crate) fn time(number: i64) -> Option<Timestamp> {
    let ns = match number.unsigned_abs() {
        size if size < SECONDS_BELOW.unsigned_abs() => NS_PER_S,
        _ if number >= MS_FROM => NS_PER_MS,
        _ => return None,
    };
    number.checked_mul(ns).map(Timestamp)
}

/// A sign, few digits, at most one point, and perhaps a small exponent as Go writes it. Both the
/// digits and the power of ten are exact, so one division or multiplication rounds correctly.
#[inline]
pub(crate) fn parse_short(text: &[u8]) -> Option<f64> {
    let (is_negative, unsigned) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    };
    let (digits, exponent) = match unsigned {
        [digits @ .., b'e', b'+', tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => {
            (digits, usize::from((tens & 0xf).wrapping_mul(10).wrapping_add(ones & 0xf)))
        }
        _ => (unsigned, 0),
    };
    if digits.is_empty() || digits.len() > DIGITS_MAX {
        return None;
    }

    let mut number = 0_u64;
    let mut point = None;
    for (at, byte) in digits.iter().enumerate() {
        match byte {
            b'0'..=b'9' => {
                number = number.wrapping_mul(10).wrapping_add(u64::from(byte.wrapping_sub(b'0')));
            }
            b'.' if point.is_none() && digits.len() > 1 => point = Some(at),
            _ => return None,
        }
    }

    let places = point.map_or(0, |at| digits.len().wrapping_sub(at).wrapping_sub(1));
    let scale = TENS.get(places.abs_diff(exponent))?;
    let value = if places > exponent { number as f64 / scale } else { number as f64 * scale };
    Some(if is_negative { -value } else { value })
}

/// OpenMetrics' canonical number: Go's shortest `%g`, with `.0` after an integer.
pub(crate) fn bound_text(bound: f64) -> String {
    let scientific = format!("{bound:e}");
    let Some((digits, exponent)) = scientific.split_once('e') else {
        return scientific.replace("-inf", "-Inf").replace("inf", "+Inf");
    };

    match exponent.parse::<i32>().expect("an exponent is a number") {
        _ if bound == 0.0 => "0.0".to_owned(),
        -4..6 if bound.fract() == 0.0 => format!("{bound}.0"),
        -4..6 => bound.to_string(),
        exponent => format!("{digits}e{exponent:+03}"),
    }
}

/// Appends a number as Go's shortest form: an exponent below 1e-6 and from 1e21 on.
pub fn push_number(out: &mut String, value: f64) {
    if value.is_nan() {
        return out.push_str("NaN");
    }
    if value.is_infinite() {
        return out.push_str(if value > 0.0 { "+Inf" } else { "-Inf" });
    }

    let whole = value as i64;
    if whole.unsigned_abs() < 1 << 53 && (whole as f64).to_bits() == value.to_bits() {
        return out.push_str(itoa::Buffer::new().format(whole));
    }

    let size = value.abs();
    if (1e-3..9e15).contains(&size) {
        // The value has a fraction, and in this range no exponent. Of two equally near digit
        // strings the even one is chosen, as in Go.
        return out.push_str(zmij::Buffer::new().format_finite(value));
    }

    if size != 0.0 && !(1e-6..1e21).contains(&size) {
        let text = format!("{value:e}");
        let (digits, exponent) = text.split_once('e').expect("the form has an exponent");
        let (sign, exponent) = match exponent.strip_prefix('-') {
            Some(exponent) => ('-', exponent),
            None => ('+', exponent),
        };
        // Go writes at least two digits of exponent.
        write!(out, "{digits}e{sign}{exponent:0>2}").expect("writing to a String succeeds");
    } else {
        write!(out, "{value}").expect("writing to a String succeeds");
    }
}

#[cfg(test)]
mod tests {
    use super::{parse, push_number, time};
    use m3_testing::Random;

    #[test]
    fn times_are_in_seconds_or_in_milliseconds() {
        for (number, ns) in [
            (0, Some(0)),
            (-5, Some(-5_000_000_000)),
            (1_700_000_000, Some(1_700_000_000_000_000_000)),
            (1_700_000_000_123, Some(1_700_000_000_123_000_000)),
            (99_999_999_999, None),
            (-1_700_000_000_123, None),
            (i64::MIN, None),
            (i64::MAX, None),
        ] {
            assert_eq!(time(number).map(|time| time.0), ns, "{number}");
        }
    }

    #[test]
    fn numbers_are_read_as_the_library_reads_them() {
        let same = |text: &str| {
            let want = text.parse::<f64>().ok().map(f64::to_bits);
            assert_eq!(parse(text.as_bytes()).map(f64::to_bits), want, "{text:?}");
        };

        for text in [
            "0",
            "-0",
            "+1",
            "1.",
            ".5",
            ".",
            "",
            "-",
            "1e3",
            "1e-3",
            "e+03",
            ".e+03",
            "1.e+03",
            "nan",
            "-inf",
            "1..2",
            "1 ",
            "0.1",
            "123456789012345",
            "0.12345678901234",
            "99999999999999999999",
            "0x10",
            "1_0",
        ] {
            same(text);
        }

        assert_eq!(parse(b"1e999"), None);
        assert_eq!(parse(b"-nan").map(f64::to_bits), Some(f64::NAN.to_bits()));

        let mut random = Random::new("numbers_are_read_as_the_library_reads_them");
        for _ in 0..10_000 {
            let places = random.below(12) as usize;
            let digits = format!("{:.places$}", (random.next() as i64 >> 20) as f64 / 4096.0);
            same(&digits);
            same(&format!("{digits}e+{:02}", random.below(30)));
        }
    }

    fn number(value: f64) -> String {
        let mut out = String::new();
        push_number(&mut out, value);
        out
    }

    #[test]
    fn numbers_are_written_as_go_writes_them() {
        for (value, want) in [
            (0.0, "0"),
            (-0.0, "-0"),
            (1.0, "1"),
            (-21.5e-3, "-0.0215"),
            (3347.26, "3347.26"),
            (0.1 + 0.2, "0.30000000000000004"),
            (1e20, "100000000000000000000"),
            (1e21, "1e+21"),
            (1.5e300, "1.5e+300"),
            (0.000_001, "0.000001"),
            (9.9e-7, "9.9e-07"),
            (5e-324, "5e-324"),
            (-1e-7, "-1e-07"),
            (f64::MAX, "1.7976931348623157e+308"),
            (f64::NAN, "NaN"),
            (f64::INFINITY, "+Inf"),
            (f64::NEG_INFINITY, "-Inf"),
            (123_456_789_012_345_680.0, "123456789012345680"),
            (776_400_002_062_411.2, "776400002062411.2"),
            (-1_125_899_906_842_625.8, "-1125899906842625.8"),
        ] {
            assert_eq!(number(value), want);
        }
    }

    #[test]
    fn numbers_are_short_and_exact() {
        let mut random = Random::or_seed("numbers_are_short_and_exact", 4);
        for _ in 0..100_000 {
            let scale = 10_f64.powi(random.below(26_i32) - 5);
            let value = match random.below(3) {
                0 => f64::from(random.below(2_000_000) - 1_000_000) / 1000.0,
                1 => ((random.next() >> 11) as f64 / 9e15 - 0.5) * scale,
                _ => (random.next() >> random.below(64_u32)) as f64,
            };
            let text = number(value);
            assert_eq!(text.parse::<f64>().unwrap().to_bits(), value.to_bits(), "{text}");

            if value == 0.0 || (1e-6..1e21).contains(&value.abs()) {
                assert_eq!(text.len(), value.to_string().len(), "{text}");
            }
        }
    }
}
