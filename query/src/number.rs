//! Numbers as Prometheus computes and prints them: compensated sums, Go's minimum and maximum, Go's
//! `%g`, and calendar dates.

use m3_metric::calendar::DateTime;

/// Adds `value` to a running sum with Neumaier's compensation `c`.
#[inline]
pub(crate) fn add_compensated(value: f64, sum: f64, c: f64) -> (f64, f64) {
    let total = sum + value;
    let c = if total.is_infinite() {
        0.0
    } else if sum.abs() >= value.abs() {
        c + ((sum - total) + value)
    } else {
        c + ((value - total) + sum)
    };
    (total, c)
}

/// Go's `math.Max`: +Inf wins over NaN, and NaN over everything else.
pub(crate) fn go_max(a: f64, b: f64) -> f64 {
    if a == f64::INFINITY || b == f64::INFINITY {
        f64::INFINITY
    } else if a.is_nan() || b.is_nan() {
        f64::NAN
    } else if a == 0.0 && b == 0.0 {
        if a.is_sign_negative() { b } else { a }
    } else if a > b {
        a
    } else {
        b
    }
}

/// Go's `math.Min`: -Inf wins over NaN, and NaN over everything else.
pub(crate) fn go_min(a: f64, b: f64) -> f64 {
    if a == f64::NEG_INFINITY || b == f64::NEG_INFINITY {
        f64::NEG_INFINITY
    } else if a.is_nan() || b.is_nan() {
        f64::NAN
    } else if a == 0.0 && b == 0.0 {
        if a.is_sign_negative() { a } else { b }
    } else if a < b {
        a
    } else {
        b
    }
}

/// Orders NaN before every number, as Prometheus does when it sorts samples by value.
pub(crate) fn nan_first(a: f64, b: f64) -> std::cmp::Ordering {
    match (a.is_nan(), b.is_nan()) {
        (true, true) => std::cmp::Ordering::Equal,
        (true, false) => std::cmp::Ordering::Less,
        (false, true) => std::cmp::Ordering::Greater,
        (false, false) => a.partial_cmp(&b).expect("neither is NaN"),
    }
}

/// Quantile `q` of `values`, which it sorts; NaN counts as the smallest value.
pub(crate) fn quantile(q: f64, values: &mut [f64]) -> f64 {
    if values.is_empty() || q.is_nan() {
        return f64::NAN;
    }
    if q < 0.0 {
        return f64::NEG_INFINITY;
    }
    if q > 1.0 {
        return f64::INFINITY;
    }

    values.sort_unstable_by(|a, b| nan_first(*a, *b));

    #[allow(clippy::cast_precision_loss, reason = "far fewer than 2^53 values")]
    let last = (values.len() - 1) as f64;
    let rank = q * last;
    let lower = rank.floor().max(0.0);
    let upper = (lower + 1.0).min(last);
    let weight = rank - rank.floor();

    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 ..= last")]
    let value_at = |position: f64| values[position as usize];
    value_at(lower) * (1.0 - weight) + value_at(upper) * weight
}

/// Whether `a` and `b` differ by less than `epsilon` of their sum.
pub(crate) fn almost_equal(a: f64, b: f64, epsilon: f64) -> bool {
    if a.is_nan() && b.is_nan() || a == b {
        return true;
    }
    let sum = a.abs() + b.abs();
    let difference = (a - b).abs();
    if a == 0.0 || b == 0.0 || sum < f64::MIN_POSITIVE {
        return difference < epsilon * f64::MIN_POSITIVE;
    }
    difference / sum.min(f64::MAX) < epsilon
}

/// Go's `FormatFloat(v, 'f', -1, 64)`: shortest digits, never an exponent.
pub(crate) fn decimal(value: f64) -> String {
    if value == f64::INFINITY {
        "+Inf".to_owned()
    } else {
        special(value).unwrap_or_else(|| format!("{value}"))
    }
}

fn special(value: f64) -> Option<String> {
    if value.is_nan() {
        Some("NaN".to_owned())
    } else if value.is_infinite() {
        Some(if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned())
    } else {
        None
    }
}

/// Go's `%g` of `value`; `precision` is the number of significant digits, `None` for shortest.
pub(crate) fn general(value: f64, precision: Option<usize>) -> String {
    if let Some(text) = special(value) {
        return text;
    }

    let scientific = match precision {
        None => format!("{value:e}"),
        Some(digits) => format!("{:.*e}", digits.max(1) - 1, value),
    };
    let (mantissa, exponent) = scientific.split_once('e').expect("Rust writes an exponent");
    let exponent: i32 = exponent.parse().expect("Rust writes a decimal exponent");
    let negative = mantissa.starts_with('-');
    let mut digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    while digits.len() > 1 && digits.ends_with('0') {
        digits.pop();
    }

    let count = i32::try_from(digits.len()).expect("at most 17 digits");
    let limit = match precision {
        None => 6,
        Some(p) => {
            let p = i32::try_from(p.max(1)).unwrap_or(i32::MAX);
            if p > count && count > exponent { count } else { p }
        }
    };

    let mut out = String::new();
    if negative {
        out.push('-');
    }
    if exponent < -4 || exponent >= limit {
        push_exponential(&mut out, &digits, exponent);
    } else {
        push_plain(&mut out, &digits, exponent);
    }
    out
}

fn push_exponential(out: &mut String, digits: &str, exponent: i32) {
    use std::fmt::Write;
    out.push_str(&digits[..1]);
    if digits.len() > 1 {
        out.push('.');
        out.push_str(&digits[1..]);
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    write!(out, "e{sign}{:02}", exponent.abs()).expect("writing to a String succeeds");
}

fn push_plain(out: &mut String, digits: &str, exponent: i32) {
    let Ok(whole) = usize::try_from(exponent + 1) else {
        out.push_str("0.");
        (0..-(exponent + 1)).for_each(|_| out.push('0'));
        out.push_str(digits);
        return;
    };
    if whole == 0 {
        out.push_str("0.");
        out.push_str(digits);
    } else if digits.len() <= whole {
        out.push_str(digits);
        (digits.len()..whole).for_each(|_| out.push('0'));
    } else {
        out.push_str(&digits[..whole]);
        out.push('.');
        out.push_str(&digits[whole..]);
    }
}

/// Days between the zero of Go's unsigned clock and 1970-01-01. Go counts seconds from there in 64
/// bits and wraps. We do the same, so that date functions agree for extreme values.
const ABSOLUTE_DAYS: i64 = 106_751_991_073_400;

/// The moment `seconds` after 1970-01-01T00:00:00Z, where Go's clock has it.
pub(crate) fn civil(seconds: i64) -> DateTime {
    let zero = ABSOLUTE_DAYS.cast_unsigned() * 86_400;
    let absolute = seconds.cast_unsigned().wrapping_add(zero);
    let days = (absolute / 86_400).cast_signed() - ABSOLUTE_DAYS;
    DateTime::from_days(days, (absolute % 86_400).cast_signed())
}

/// `seconds` since the epoch as RFC 3339.
pub(crate) fn rfc3339(seconds: i64) -> String {
    format!("{}Z", civil(seconds))
}

/// Go's conversion of a float to a 64-bit integer on amd64: values that do not fit become the
/// minimum.
pub(crate) fn to_integer(value: f64) -> i64 {
    let range = -9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0;
    if !range.contains(&value) {
        i64::MIN
    } else {
        #[allow(clippy::cast_possible_truncation, reason = "the range was checked")]
        let whole = value as i64;
        whole
    }
}

/// Milliseconds as seconds.
pub(crate) fn seconds(ms: i64) -> f64 {
    #[allow(clippy::cast_precision_loss, reason = "as Prometheus converts")]
    let ms = ms as f64;
    ms / 1000.0
}

#[allow(clippy::cast_precision_loss, reason = "counts stay far under 2^53")]
pub(crate) const fn float(count: usize) -> f64 {
    count as f64
}

/// XXH64 with seed 0, the hash behind Prometheus' `limit_ratio`.
pub(crate) fn xxh64(data: &[u8]) -> u64 {
    twox_hash::XxHash64::oneshot(0, data)
}

#[cfg(test)]
mod tests;
