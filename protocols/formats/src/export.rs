//! Raw samples as text or in blocks, for the export endpoints and for `m3ring export`.
//!
//! Always holds: a number in text reads back as the same bits, except for the payload of a NaN.

pub mod csv;
mod layout;
pub mod native;

use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;

/// How the last line begins of a response that fails midway.
pub const ERROR_START: &[u8] = b"{\"status\":\"error\"";

/// Appends a series as the text formats name it: `up{job="api"}`. Names that need it are quoted, as
/// Prometheus 3 does.
pub fn push_series(out: &mut String, labels: &Labels) {
    let mut before = '{';
    match labels.get(METRIC_NAME) {
        Some(name) if is_plain_name(name, true) => out.push_str(name),
        Some(name) => {
            out.push(std::mem::replace(&mut before, ','));
            push_quoted(out, name);
        }
        None => {}
    }

    for (name, value) in labels.iter().filter(|(name, _)| *name != METRIC_NAME) {
        out.push(std::mem::replace(&mut before, ','));
        if is_plain_name(name, false) {
            out.push_str(name);
        } else {
            push_quoted(out, name);
        }
        out.push('=');
        push_quoted(out, value);
    }

    if before == ',' {
        out.push('}');
    }
}

/// Whether the name of a metric or a label is valid for readers without UTF-8 support.
#[must_use]
pub fn is_plain_name(name: &str, is_metric: bool) -> bool {
    !name.is_empty()
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b':' && is_metric)
}

/// Appends `text` in quotes, with the escapes of the text formats.
pub fn push_quoted(out: &mut String, text: &str) {
    out.push('"');
    for letter in text.chars() {
        match letter {
            '\\' => out.push_str("\\\\"),
            '"' => out.push_str("\\\""),
            '\n' => out.push_str("\\n"),
            other => out.push(other),
        }
    }

    out.push('"');
}

/// Appends milliseconds as seconds: `1435781451.781`, without needless zeros.
#[inline]
pub fn push_seconds(out: &mut String, ms: i64) {
    if ms < 0 {
        out.push('-');
    }
    let ms = ms.unsigned_abs();
    out.push_str(itoa::Buffer::new().format(ms / 1000));

    let fraction = ms % 1000;
    if fraction != 0 {
        let digits = [fraction / 100, fraction / 10 % 10, fraction % 10];
        let len = digits.iter().rposition(|digit| *digit != 0).map_or(0, |last| last + 1);
        out.push('.');
        out.extend(digits[..len].iter().map(|digit| char::from(b'0' + *digit as u8)));
    }
}

/// Appends the times of `points` in milliseconds, with commas between them.
pub fn push_times(out: &mut Vec<u8>, points: &[(i64, f64)]) {
    const LOW: i64 = 100_000_000;
    // From 2001 to 2286 a time has 13 digits, and the first five change about once a day.
    let mut base_ms = i64::MIN;
    let mut text = [b','; 14];
    out.reserve(text.len() * points.len());

    for (ms, _) in points {
        let low = ms.wrapping_sub(base_ms).cast_unsigned();
        if low < LOW.cast_unsigned() && base_ms > 0 {
            text[5..13].copy_from_slice(&eight_digits(low));
            out.extend_from_slice(&text);
            continue;
        }

        let mut buffer = itoa::Buffer::new();
        let digits = buffer.format(*ms).as_bytes();
        if digits.len() == 13 && *ms > 0 {
            base_ms = ms - ms % LOW;
            text[..13].copy_from_slice(digits);
        }

        out.extend_from_slice(digits);
        out.push(b',');
    }

    out.truncate(out.len() - usize::from(!points.is_empty()));
}

/// The digits of a number below 10^8. Each step divides all lanes of one word at once, by
/// multiplying with a reciprocal.
const fn eight_digits(number: u64) -> [u8; 8] {
    const fn halve(lanes: u64, quotients: u64, divisor: u64, bits: u32) -> u64 {
        quotients | lanes.wrapping_sub(quotients.wrapping_mul(divisor)) << bits
    }
    let fours = halve(number, number / 10_000, 10_000, 32);
    let twos = halve(fours, (fours.wrapping_mul(10_486) >> 20) & 0x7f_0000_007f, 100, 16);
    let ones = halve(twos, (twos.wrapping_mul(103) >> 10) & 0x000f_000f_000f_000f, 10, 8);
    (ones | 0x3030_3030_3030_3030).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_testing::Random;

    #[test]
    fn series_are_named_as_in_the_text_formats() {
        for (pairs, want) in [
            (&[("__name__", "a:b")][..], "a:b"),
            (&[("A", "1"), ("__name__", "up"), ("b", "\\\"\n")], r#"up{A="1",b="\\\"\n"}"#),
            (&[("__name__", "a.b"), ("c:d", "é")], r#"{"a.b","c:d"="é"}"#),
            (&[("__g0__", "a")], r#"{__g0__="a"}"#),
        ] {
            let mut out = String::new();
            push_series(&mut out, &Labels::from_pairs(pairs.iter().copied()).unwrap());
            assert_eq!(out, want);
        }
    }

    #[test]
    fn times_are_written_as_the_library_writes_them() {
        let mut random = Random::new("times_are_written_as_the_library_writes_them");
        let edges = [i64::MIN, -999_999_999_999, -1, 0, 999_999_999_999, 9_999_999_999_999];
        let mut times: Vec<i64> = edges.iter().flat_map(|ms| [*ms, ms + 1, ms + 2]).collect();
        times.extend((0..10_000).map(|n| 1_700_000_000_000 + n * 10_001));
        times.extend((0..10_000).map(|_| 1_700_000_000_000 + random.below(110_000_000_i64)));

        for times in [&times[..], &[]] {
            let mut out = b"[".to_vec();
            push_times(&mut out, &times.iter().map(|ms| (*ms, 0.0)).collect::<Vec<_>>());
            let want: Vec<_> = times.iter().map(i64::to_string).collect();
            assert_eq!(String::from_utf8(out).unwrap(), format!("[{}", want.join(",")));
        }
    }
}
