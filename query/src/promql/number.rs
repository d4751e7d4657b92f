//! Number literals: hexadecimal, octal with a leading zero, decimal, with underscores between
//! digits, `Inf` and `NaN`.

use super::quote::quote;

/// An invalid number literal, with Prometheus' error text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("error parsing number: strconv.ParseFloat: parsing {}: {why}", quote(.word))]
pub(super) struct NumberError<'a> {
    word: &'a str,
    why: NumberProblem,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum NumberProblem {
    #[error("invalid syntax")]
    Syntax,
    #[error("value out of range")]
    OutOfRange,
}

/// Parses a number token.
pub(super) fn parse_number(word: &str) -> Result<f64, NumberError<'_>> {
    if let Some(integer) = parse_integer(word) {
        return Ok(integer as f64);
    }
    parse_float(word).map_err(|why| NumberError { word, why })
}

/// An integer in the base of its prefix; `None` if it is not an integer or does not fit.
fn parse_integer(word: &str) -> Option<i64> {
    let (radix, digits) = match word.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &word[2..]),
        [b'0', _, ..] => (8, &word[1..]),
        _ => (10, word),
    };
    if !underscores_ok(word) {
        return None;
    }
    i64::from_str_radix(&digits.replace('_', ""), radix).ok()
}

fn parse_float(word: &str) -> Result<f64, NumberProblem> {
    match word.to_ascii_lowercase().as_str() {
        "inf" => return Ok(f64::INFINITY),
        "nan" => return Ok(f64::NAN),
        _ => {}
    }

    if word.starts_with("0x") || word.starts_with("0X") || !underscores_ok(word) {
        return Err(NumberProblem::Syntax);
    }

    let value: f64 = word.replace('_', "").parse().map_err(|_| NumberProblem::Syntax)?;
    if value.is_infinite() { Err(NumberProblem::OutOfRange) } else { Ok(value) }
}

/// Whether every underscore is between digits, or after the prefix of a base.
fn underscores_ok(word: &str) -> bool {
    let bytes = word.as_bytes();
    let hexadecimal = matches!(bytes, [b'0', b'x' | b'X', ..]);
    let is_digit = |at: usize| {
        let b = bytes.get(at).copied().unwrap_or(0);
        b.is_ascii_digit() || hexadecimal && (at == 1 || b.is_ascii_hexdigit())
    };
    bytes
        .iter()
        .enumerate()
        .filter(|(_, b)| **b == b'_')
        .all(|(at, _)| at > 0 && is_digit(at - 1) && is_digit(at + 1))
}
