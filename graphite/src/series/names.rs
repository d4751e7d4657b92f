//! Numbers in the names of series.

/// With three decimals, as M3 writes most arguments (Go's `%.3f`).
pub fn fixed(number: f64) -> String {
    match number {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        _ => format!("{number:.3}"),
    }
}

/// With at most six significant digits, as graphite-web writes most arguments (C's `%g`).
pub fn general(number: f64) -> String {
    fn trimmed(digits: &str) -> &str {
        if digits.contains('.') {
            digits.trim_end_matches('0').trim_end_matches('.')
        } else {
            digits
        }
    }

    let scientific = format!("{number:.5e}");
    let Some((digits, exponent)) = scientific.split_once('e') else {
        return scientific.to_lowercase();
    };

    match exponent.parse::<i32>().expect("an exponent is an integer") {
        exponent @ -4..6 => trimmed(&format!("{number:.*}", (5 - exponent) as usize)).to_owned(),
        exponent => format!("{}e{exponent:+03}", trimmed(digits)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_go_and_c_write_them() {
        assert_eq!([0.5, f64::NAN, f64::INFINITY].map(fixed), ["0.500", "NaN", "+Inf"]);
        assert_eq!(
            [0.0, 100.0, -0.000_25, 999_999.5, 1.5e-7, f64::NAN].map(general),
            ["0", "100", "-0.00025", "1e+06", "1.5e-07", "nan"]
        );
    }
}
