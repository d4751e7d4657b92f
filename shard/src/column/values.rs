//! Encodes columns of float values, without loss.
//!
//! A column of equal values stores only that value. Most other columns store decimals: integer
//! mantissas with one exponent for the column, so that 1.25 and 1.5 become 125 and 150 with the
//! exponent 2. A value that is slightly off its decimal, like the result of 0.1 + 0.2, also gets a
//! *distance*: the number of representable floats between the two. Values that fit no decimal, like
//! Prometheus' stale marker, are stored separately as *exceptions*.
//!
//! A column whose values look random stores the *position* of each value: its index in the order of
//! all floats.

use std::ops::Range;

use super::bits::{Source, write_varint, zigzag};
use super::decimal::{self, bits_at, position, power};
use super::{CorruptColumn, PAGE_LEN, page_from, sequence, write_pages};

/// The mask of the kind in a column's first byte. The lowest five bits are the exponent.
const KIND: u8 = 0xe0;
/// All values are this decimal.
const ONE_DECIMAL: u8 = 0 << 5;
/// All values have these bits.
const ONE_VALUE: u8 = 1 << 5;
/// The column has the mantissa of each value.
const DECIMALS: u8 = 2 << 5;
/// The column has the mantissa of each value, and the value's distance from that decimal.
const NEAR_DECIMALS: u8 = 3 << 5;
/// The column has the position of each value in the order of all floats.
const POSITIONS: u8 = 4 << 5;

/// Exceptions are stored as their difference to this NaN, the most common one.
const STALE_MARKER: u64 = 0x7ff0_0000_0000_0002;

/// A few values are stored as exceptions if that makes the common divisor of the other mantissas
/// this many times larger.
const UNIT_GAIN_MIN: i64 = 16;

/// If all values are less than this many floats away from their decimals, decimals are certainly
/// smaller than positions, and positions are not tried.
const DISTANCE_NEAR: u64 = 1 << 10;

/// Appends the encoded column of float value bits to `out`. Any bits come back exactly.
///
/// # Panics
///
/// If `bits` is empty.
pub fn encode(bits: &[u64], out: &mut Vec<u8>) {
    assert!(!bits.is_empty(), "a column has values");
    if bits.iter().all(|&value| value == bits[0]) {
        return encode_one(bits[0], out);
    }

    let start = out.len();
    let is_near = decimal::exponent(bits).is_some_and(|exponent| {
        let column = Decimals::of(bits, exponent);
        column.write(bits, out);
        column.distance_max < DISTANCE_NEAR
    });

    if !is_near {
        let mut other = Vec::with_capacity(size_of_val(bits) + 32);
        other.push(POSITIONS);

        let positions: Vec<i64> = bits.iter().map(|&value| position(value)).collect();
        write_pages(bits.len(), &mut other, |page, out| {
            sequence::encode(page_of(&positions, page), false, out);
        });
        if out.len() == start || other.len() < out.len() - start {
            out.truncate(start);
            out.extend_from_slice(&other);
        }
    }
}

/// The part of `all` that belongs to the page `number`.
fn page_of<T>(all: &[T], number: usize) -> &[T] {
    let rest = &all[number * PAGE_LEN..];
    &rest[..rest.len().min(PAGE_LEN)]
}

fn encode_one(bits: u64, out: &mut Vec<u8>) {
    let exact = (0..).map_while(|exponent| Some((exponent, power(exponent)?)));
    let mut exact = exact.filter_map(|(exponent, power)| match decimal::split(bits, power) {
        Some((mantissa, 0)) => Some((exponent, mantissa)),
        _ => None,
    });

    match exact.next() {
        Some((exponent, mantissa)) if zigzag(mantissa) < 1 << 49 => {
            out.push(ONE_DECIMAL | exponent);
            write_varint(zigzag(mantissa), out);
        }
        _ => {
            out.push(ONE_VALUE);
            out.extend_from_slice(&bits.to_le_bytes());
        }
    }
}

/// A column as decimals.
struct Decimals {
    exponent: u8,
    /// One for each value. An exception repeats the mantissa of the previous value.
    mantissas: Vec<i64>,
    distances: Vec<i64>,
    distance_max: u64,
    /// Indexes of the exceptions: values that are not decimals.
    apart: Vec<usize>,
    /// Each real mantissa is `offset + unit * m`, where `m` is the entry in `mantissas`.
    unit: u64,
    offset: i64,
}

impl Decimals {
    fn of(bits: &[u64], exponent: u8) -> Self {
        let power = power(exponent).expect("the exponent was chosen among those with a power");
        let mut mantissas = vec![0; bits.len()];
        let mut distances = vec![0; bits.len()];
        let mut apart = Vec::new();
        let mut distance_max = 0;
        let first = bits.iter().find_map(|&value| decimal::split(value, power));
        let mut last = first.map_or(0, |(mantissa, _)| mantissa);

        for (index, &value) in bits.iter().enumerate() {
            if let Some((mantissa, distance)) = decimal::split(value, power) {
                last = mantissa;
                distances[index] = distance;
                distance_max = distance_max.max(distance.unsigned_abs());
            } else {
                apart.push(index);
            }
            mantissas[index] = last;
        }

        let (unit, offset) = take_unit(&mut mantissas, &mut apart);
        Self { exponent, mantissas, distances, distance_max, apart, unit, offset }
    }

    fn write(&self, bits: &[u64], out: &mut Vec<u8>) {
        let has_distances = self.distance_max > 0;
        out.push(self.exponent | if has_distances { NEAR_DECIMALS } else { DECIMALS });
        write_varint(self.unit, out);
        if self.unit > 1 {
            write_varint(self.offset as u64, out);
        }

        write_pages(bits.len(), out, |page, out| {
            sequence::encode(page_of(&self.mantissas, page), false, out);
            if has_distances {
                sequence::encode(page_of(&self.distances, page), false, out);
            }

            let start = page * PAGE_LEN;
            let apart = self.apart.iter().filter(|&&index| index / PAGE_LEN == page);
            let exception = |&index: &usize| {
                ((index - start) as i64, bits[index].wrapping_sub(STALE_MARKER) as i64)
            };
            let (indexes, values): (Vec<_>, Vec<_>) = apart.map(exception).unzip();
            write_varint(indexes.len() as u64, out);
            if !indexes.is_empty() {
                sequence::encode(&indexes, false, out);
                sequence::encode(&values, false, out);
            }
        });
    }
}

/// Divides the `mantissas` (a column's values, scaled to integers) by the greatest common divisor
/// of their differences. Returns that unit and the common remainder: 4099, 8195 and 12291 become 1,
/// 2 and 3, with the result `(4096, 3)`. If only a few mantissas prevent a far larger unit, they
/// are listed in `apart`, the indexes of the values that are stored separately.
fn take_unit(mantissas: &mut [i64], apart: &mut Vec<usize>) -> (u64, i64) {
    let mut unit = unit_of(mantissas);
    let later = &mantissas[mantissas.len() / 2..];
    let later_unit = unit_of(later);
    let later = later[0];

    if later_unit / unit >= UNIT_GAIN_MIN {
        let is_odd = |mantissa: i64| mantissa.wrapping_sub(later) % later_unit != 0;
        let odd_max = mantissas.len() / 64 + 1;

        if mantissas.iter().filter(|&&m| is_odd(m)).take(odd_max + 1).count() <= odd_max {
            unit = later_unit;
            let mut last = later;
            for (index, mantissa) in mantissas.iter_mut().enumerate() {
                if is_odd(*mantissa) {
                    apart.push(index);
                    *mantissa = last;
                }
                last = *mantissa;
            }

            // An index may now be in `apart` twice. A value that the caller had already listed
            // there has a copy of a neighbor's mantissa as its placeholder. If that copy does not
            // fit the unit, the loop above has added the index again.
            apart.sort_unstable();
            apart.dedup();
        }
    }

    if unit == 1 {
        return (1, 0);
    }

    let offset = mantissas[0].rem_euclid(unit);
    mantissas.iter_mut().for_each(|mantissa| *mantissa = (*mantissa - offset) / unit);
    (unit as u64, offset)
}

/// The largest number that all differences between `mantissas` are multiples of, at least 1.
fn unit_of(mantissas: &[i64]) -> i64 {
    let mut unit = 0_u64;
    for pair in mantissas.windows(2) {
        let mut other = pair[0].abs_diff(pair[1]);
        // Most units are powers of two, for which a mask replaces the slow division.
        if unit.is_power_of_two() {
            other &= unit - 1;
        } else if unit > 0 {
            other %= unit;
        }

        while other != 0 {
            (unit, other) = (other, unit % other);
        }

        if unit == 1 {
            break;
        }
    }

    i64::try_from(unit).unwrap_or(1).max(1)
}

/// Decodes the values `range` of a column of `count` values, and appends them to `out`. Only the
/// pages that the range touches are decoded.
///
/// Fails if the bytes are not a column of at least `range.end` values. Some values may have been
/// appended to `out` by then.
pub fn decode(
    bytes: &[u8],
    count: usize,
    range: Range<usize>,
    out: &mut Vec<f64>,
) -> Result<(), CorruptColumn> {
    if range.end > count {
        return Err(CorruptColumn);
    }
    if range.is_empty() {
        return Ok(());
    }

    let mut source = Source(bytes);
    let head = source.byte()?;
    let power = power(head & !KIND).ok_or(CorruptColumn)?;
    let kind = head & KIND;
    let one = match kind {
        ONE_DECIMAL => Some(source.signed()? as f64 / power),
        ONE_VALUE => {
            let bits = source.take(8)?.try_into().map_err(|_| CorruptColumn)?;
            Some(f64::from_bits(u64::from_le_bytes(bits)))
        }
        _ => None,
    };

    if let Some(value) = one {
        out.resize(out.len() + range.len(), value);
        return Ok(());
    }

    let grid = match kind {
        DECIMALS | NEAR_DECIMALS => Some(Grid::read(&mut source, power)?),
        POSITIONS => None,
        _ => return Err(CorruptColumn),
    };

    let mut numbers = [0; PAGE_LEN];
    for page in range.start / PAGE_LEN..range.end.div_ceil(PAGE_LEN) {
        let start = page * PAGE_LEN;
        let mut source = Source(page_from(source.0, count, page)?);
        let numbers = &mut numbers[..PAGE_LEN.min(count - start)];
        sequence::decode(&mut source, numbers)?;

        let wanted = range.start.max(start) - start..range.end.min(start + PAGE_LEN) - start;
        match &grid {
            None => {
                let positions = numbers[wanted].iter();
                out.extend(positions.map(|&position| f64::from_bits(bits_at(position))));
            }
            Some(grid) => {
                let values = out.len();
                grid.decode(&numbers[wanted.clone()], out);
                if kind == NEAR_DECIMALS {
                    sequence::decode(&mut source, numbers)?;
                    add_distances(&numbers[wanted.clone()], &mut out[values..]);
                }
                read_exceptions(&mut source, numbers.len(), wanted.start, &mut out[values..])?;
            }
        }
    }

    Ok(())
}

/// Skips the header of a column, and returns the rest, which begins with the lengths of its pages.
/// `None` if the column has no pages because all values are equal, or if it is corrupt.
pub(super) fn skip_head(bytes: &[u8]) -> Option<&[u8]> {
    let mut source = Source(bytes);
    match source.byte().ok()? & KIND {
        DECIMALS | NEAR_DECIMALS => Grid::read(&mut source, 1.0).ok().map(|_| source.0),
        POSITIONS => Some(source.0),
        _ => None,
    }
}

/// Turns a stored number `n` into a decimal: `(n * unit + offset) / power`.
struct Grid {
    power: f64,
    unit: i64,
    offset: i64,
}

impl Grid {
    fn read(source: &mut Source, power: f64) -> Result<Self, CorruptColumn> {
        let unit = source.varint()? as i64;
        let offset = if unit == 1 { 0 } else { source.varint()? as i64 };
        Ok(Self { power, unit, offset })
    }

    fn decode(&self, numbers: &[i64], out: &mut Vec<f64>) {
        let &Self { power, unit, offset } = self;
        let mantissa = |number: i64| number.wrapping_mul(unit).wrapping_add(offset) as f64;
        match (power == 1.0, unit == 1) {
            (true, true) => out.extend(numbers.iter().map(|&number| number as f64)),
            (true, false) => out.extend(numbers.iter().map(|&number| mantissa(number))),
            (false, _) => out.extend(numbers.iter().map(|&number| mantissa(number) / power)),
        }
    }
}

/// Turns rounded decimals back into the exact original `values`. Each of `distances` says by how
/// many representable floats (ULPs) the original differs from its decimal.
fn add_distances(distances: &[i64], values: &mut [f64]) {
    for (value, &distance) in values.iter_mut().zip(distances) {
        *value = f64::from_bits(bits_at(position(value.to_bits()).wrapping_add(distance)));
    }
}

/// Reads the values that are stored separately, such as stale markers, for a page of `count`
/// values, and writes them over their placeholders in `values`. `values` holds the part of the page
/// from index `start` on.
fn read_exceptions(
    source: &mut Source,
    count: usize,
    start: usize,
    values: &mut [f64],
) -> Result<(), CorruptColumn> {
    let apart = usize::try_from(source.varint()?).map_err(|_| CorruptColumn)?;
    if apart == 0 {
        return Ok(());
    }
    if apart > count {
        return Err(CorruptColumn);
    }

    let mut places = [0; PAGE_LEN];
    let mut numbers = [0; PAGE_LEN];
    sequence::decode(source, &mut places[..apart])?;
    sequence::decode(source, &mut numbers[..apart])?;
    for (&place, &number) in places[..apart].iter().zip(&numbers) {
        let place = usize::try_from(place).map_err(|_| CorruptColumn)?;
        if let Some(value) = place.checked_sub(start).and_then(|place| values.get_mut(place)) {
            *value = f64::from_bits((number as u64).wrapping_add(STALE_MARKER));
        }
    }

    Ok(())
}
