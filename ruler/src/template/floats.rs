//! How Go writes and reads floats.

/// The bits after the point of a mantissa.
const FRACTION_BITS: u32 = f64::MANTISSA_DIGITS - 1;

/// `value` as `%v` and `%g` write it.
pub(crate) fn shortest(value: f64) -> String {
    general(value, None)
}

/// `%g` with so many significant digits; `None` is as many as identify the value.
pub(super) fn general(value: f64, digits: Option<usize>) -> String {
    if !value.is_finite() {
        return if value.is_nan() {
            "NaN".to_owned()
        } else {
            format!("{value:+}").replace('i', "I")
        };
    }

    let trim = |number: &str| {
        let is_whole = !number.contains('.');
        if is_whole { number } else { number.trim_end_matches('0').trim_end_matches('.') }
            .to_owned()
    };
    let digits = digits.map(|digits| digits.max(1));
    let (mantissa, exponent) = scientific(value, digits.map(|digits| digits - 1));
    match digits {
        _ if exponent < -4 || exponent >= digits.unwrap_or(6) as i64 => {
            format!("{}e{exponent:+03}", trim(&mantissa))
        }
        Some(digits) => trim(&format!("{value:.*}", (digits as i64 - 1 - exponent) as usize)),
        None => value.to_string(),
    }
}

/// The mantissa and the decimal exponent of a finite value.
pub(super) fn scientific(value: f64, decimals: Option<usize>) -> (String, i64) {
    let number = decimals.map_or_else(|| format!("{value:e}"), |count| format!("{value:.count$e}"));
    let (mantissa, exponent) = number.split_once('e').expect("a finite value has an exponent");
    (mantissa.to_owned(), exponent.parse().expect("an exponent is an integer"))
}

/// The integer and the power of two whose product is the amount of a finite value.
pub(super) fn binary(value: f64) -> (u64, i64) {
    let bits = value.abs().to_bits();
    let fraction = bits % (1 << FRACTION_BITS);
    let biased = (bits >> FRACTION_BITS) as i64;
    (fraction | u64::from(biased > 0) << FRACTION_BITS, biased.max(1) - 1075)
}

/// `%x` of the amount of a finite value.
pub(super) fn hexadecimal(value: f64, decimals: Option<usize>) -> String {
    let (mut mantissa, mut exponent) = binary(value);
    match mantissa.checked_ilog2() {
        Some(top) => {
            mantissa <<= FRACTION_BITS - top;
            exponent += i64::from(top);
        }
        None => exponent = 0,
    }

    if let Some(count @ ..13) = decimals {
        let unit = 1_u64 << (FRACTION_BITS - 4 * count as u32);
        mantissa = (mantissa as f64 / unit as f64).round_ties_even() as u64 * unit;
        let carry = mantissa >> f64::MANTISSA_DIGITS;
        mantissa >>= carry;
        exponent += carry as i64;
    }

    let digits = format!("{mantissa:014x}");
    let fraction = format!("{:0<1$}", digits[1..].trim_end_matches('0'), decimals.unwrap_or(0));
    let point = if fraction.is_empty() { "" } else { "." };
    format!("0x{}{point}{fraction}p{exponent:+03}", &digits[..1])
}

/// Adds a point to a number, and zeros until it has so many significant digits.
pub(super) fn with_point(number: &str, digits_min: usize) -> String {
    let (mantissa, exponent) = number.split_at(number.find('e').unwrap_or(number.len()));
    let significant = mantissa.trim_start_matches(['0', '.']).replace('.', "").len().max(1);
    let point = if mantissa.contains('.') { "" } else { "." };
    format!("{mantissa}{point}{}{exponent}", "0".repeat(digits_min.saturating_sub(significant)))
}

/// Also accepts `_` between digits, and hexadecimal numbers with an exponent.
pub(super) fn parse(text: &str) -> Option<f64> {
    let is_digit = |c: char| c.is_ascii_hexdigit();
    let is_inside =
        |at: usize| text[..at].ends_with(is_digit) && text[at + 1..].starts_with(is_digit);
    if !text.match_indices('_').all(|(at, _)| is_inside(at)) {
        return None;
    }

    let text = text.replace('_', "").to_ascii_lowercase();
    let Some((sign @ ("" | "+" | "-"), rest)) = text.split_once("0x") else {
        return text.parse().ok();
    };
    let (mantissa, exponent) = rest.split_once('p')?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = i128::from_str_radix(&format!("{sign}{whole}{fraction}"), 16).ok()?;
    let exponent = f64::from(exponent.parse::<i32>().ok()?) - 4.0 * fraction.len() as f64;
    Some(digits as f64 * exponent.exp2())
}
