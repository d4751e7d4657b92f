//! Numbers as spreadsheets save them: with a decimal point or comma, and separators of thousands.
//!
//! A file has one decimal mark. `1.5`, `0,125` and `1,234.5` show which; `1,234` does not.

use crate::import::record::value_of;
use m3_metric::STALE_NAN_BITS;

/// Bytes of a number that is not spelled as in a program.
const SPELLED_BYTES_MAX: usize = 64;
/// Separators of thousands that are never a decimal mark.
const SPACES: [char; 6] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’'];
/// What programs write in place of a value that they do not have.
const MISSING: [&str; 9] = ["", "-", "null", "none", "nil", "undefined", "na", "n/a", "#n/a"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    Point,
    Comma,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum NumberError {
    Invalid,
    /// The values with a decimal point and with a decimal comma.
    Ambiguous(f64, f64),
    /// The number needs the other decimal mark than the file has.
    OtherMark,
}

pub(super) fn is_missing(cell: &str) -> bool {
    MISSING.iter().any(|word| cell.eq_ignore_ascii_case(word))
}

/// Whether the cell is what a spreadsheet shows for a failed formula, as in `#DIV/0!` and `#NAME?`.
pub(super) fn is_formula_error(cell: &str) -> bool {
    cell.starts_with('#') && cell.ends_with(['!', '?'])
}

/// Whether the cell is a number with either decimal mark.
pub(super) fn is_number(cell: &str) -> bool {
    parse(cell, &mut None) != Err(NumberError::Invalid)
}

/// Whether the cell is a number with a unit or a currency, as in `12 ms` and `$5`.
pub(super) fn has_unit(cell: &str) -> bool {
    let number = cell.trim_start_matches(['$', '€', '£', '¥', '(']);
    let number = number.trim_end_matches(|c: char| !c.is_ascii_digit());
    cell.len() - number.len() <= 12 && is_number(number.trim())
}

/// Reads a number. Sets `mark` if it is unknown and the number shows it.
pub(super) fn parse(cell: &str, mark: &mut Option<Mark>) -> Result<f64, NumberError> {
    let plain = value_of(cell.as_bytes());
    if let Some(value) = plain.filter(|_| *mark == Some(Mark::Point) || !cell.contains('.')) {
        return Ok(value);
    }
    if cell == "stale" {
        return Ok(f64::from_bits(STALE_NAN_BITS));
    }

    let with_point = plain.or_else(|| spelled(cell, '.', ','));
    match (with_point, spelled(cell, ',', '.'), *mark) {
        (None, None, _) => Err(NumberError::Invalid),
        (Some(value), _, Some(Mark::Point)) | (_, Some(value), Some(Mark::Comma)) => Ok(value),
        (_, _, Some(_)) => Err(NumberError::OtherMark),
        (Some(point), Some(comma), None) if point == comma => Ok(point),
        (Some(point), Some(comma), None) => Err(NumberError::Ambiguous(point, comma)),
        (Some(value), None, None) | (None, Some(value), None) => {
            *mark = Some(if with_point.is_some() { Mark::Point } else { Mark::Comma });
            Ok(value)
        }
    }
}

/// Reads a number with this decimal mark and this separator of thousands.
fn spelled(cell: &str, decimal: char, thousands: char) -> Option<f64> {
    let digits = cell.strip_prefix(['-', '−']);
    let is_negative = digits.is_some();
    let digits = digits.or_else(|| cell.strip_prefix('+')).unwrap_or(cell);
    if digits.len() >= SPELLED_BYTES_MAX || digits.starts_with(['-', '+']) {
        return None;
    }

    let (whole, fraction) = digits.split_once(decimal).unwrap_or((digits, ""));
    let is_separator = |c: char| c == thousands || SPACES.contains(&c);
    if whole.contains(is_separator) && !is_grouped(whole, is_separator) {
        return None;
    }

    let point = (whole.len() < digits.len()).then_some(".");
    let parts = whole.split(is_separator).chain(point).chain([fraction]);
    let mut plain = [0; SPELLED_BYTES_MAX];
    let mut len = 0;
    for part in parts {
        plain[len..len + part.len()].copy_from_slice(part.as_bytes());
        len += part.len();
    }

    let value = value_of(&plain[..len]).filter(|value| !value.is_nan())?;
    Some(if is_negative { -value } else { value })
}

/// Whether digits are in groups of three, or of two before the last as in India.
fn is_grouped(whole: &str, is_separator: impl Fn(char) -> bool + Copy) -> bool {
    let mut groups = whole.split(is_separator);
    let first = groups.next().unwrap_or_default();
    let last = groups.next_back().unwrap_or_default();
    let middle = groups.clone().next().map_or(3, str::len);
    whole.chars().all(|c| c.is_ascii_digit() || is_separator(c))
        && (2..=3).contains(&middle)
        && (1..=middle).contains(&first.len())
        && !first.starts_with('0')
        && last.len() == 3
        && groups.all(|group| group.len() == middle)
}
