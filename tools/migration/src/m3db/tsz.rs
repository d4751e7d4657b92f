//! M3TSZ, the encoding of one series in one block.
//!
//! Format: a stream of bits, the highest of a byte first. It begins with the block's start in
//! nanoseconds. Each sample then has any number of markers, the change of the interval in the
//! current unit of time, and its value. A value is a float, XOR-encoded, or an integer with a
//! decimal exponent, encoded as the difference to the last integer. A marker ends the stream.
//!
//! Always holds: values have the bits that M3 returns, because integers are summed up as floats and
//! divided, as it does. Every sample takes at least three bits, which bounds the memory.

use m3_formats::bits::BitReader;
use m3_metric::time::{NS_PER_MS, NS_PER_S};

/// A marker is what would otherwise be a change of zero in the smallest size, and two more bits.
const MARKER: u64 = 0x100;
const MARKER_BITS: u32 = 11;
/// What an integer is divided by, for each exponent.
const DIVISORS: [f64; 7] = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6];

const NO_UNIT: &str = "a series has an unknown unit of time";

/// The samples of a series.
#[derive(Debug, Default)]
pub(super) struct Samples {
    pub(super) times_ms: Vec<i64>,
    pub(super) values: Vec<f64>,
    /// Whether a time was finer than a millisecond.
    pub(super) is_rounded: bool,
}

/// Replaces `out` by the samples of `stream`. An error has the offset in `stream`.
pub(super) fn decode(stream: &[u8], out: &mut Samples) -> Result<(), (usize, &'static str)> {
    out.times_ms.clear();
    out.values.clear();
    out.is_rounded = false;
    let mut bits = BitReader::new(stream);
    read_samples(&mut bits, out).map_err(|why| (bits.offset(), why))
}

fn read_samples(bits: &mut BitReader<'_>, out: &mut Samples) -> Result<(), &'static str> {
    let mut times = Times::starting_at(bits.take(64)?.cast_signed());
    let mut values = Values::default();
    while let Some(ns) = times.next(bits)? {
        let value = if out.values.is_empty() { values.first(bits) } else { values.next(bits) };
        out.values.push(value?);
        out.times_ms.push(ns.div_euclid(NS_PER_MS));
        out.is_rounded |= ns % NS_PER_MS != 0;
    }
    Ok(())
}

struct Times {
    last_ns: i64,
    interval_ns: i64,
    /// M3's number of the unit: 1 to 4 for seconds to nanoseconds, and 0 for none yet.
    unit: u64,
}

impl Times {
    const fn starting_at(start_ns: i64) -> Self {
        Self { last_ns: start_ns, interval_ns: 0, unit: (start_ns % NS_PER_S == 0) as u64 }
    }

    /// The time of the next sample; `None` at the end of the stream.
    #[inline]
    fn next(&mut self, bits: &mut BitReader<'_>) -> Result<Option<i64>, &'static str> {
        let mut has_new_unit = false;
        loop {
            let marker = bits.peek() >> (64 - MARKER_BITS);
            if marker >> 2 != MARKER || marker & 3 == 3 {
                break;
            }

            bits.take(MARKER_BITS)?;
            match marker & 3 {
                0 => return Ok(None),
                1 => skip_annotation(bits)?,
                _ => {
                    let unit = bits.take(8)?;
                    has_new_unit |= unit != self.unit;
                    self.unit = unit;
                }
            }
        }

        let (unit_ns, widest) = match self.unit {
            1 => (NS_PER_S, 32),
            2 => (NS_PER_MS, 32),
            3 => (1000, 64),
            4 => (1, 64),
            _ => return Err(NO_UNIT),
        };

        let change_ns = if has_new_unit {
            bits.take(64)?.cast_signed()
        } else {
            read_change(bits, widest)?.wrapping_mul(unit_ns)
        };
        self.interval_ns = self.interval_ns.wrapping_add(change_ns);
        self.last_ns = self.last_ns.wrapping_add(self.interval_ns);
        if has_new_unit {
            // The interval need not be a multiple of the new unit.
            self.interval_ns = 0;
        }
        Ok(Some(self.last_ns))
    }
}

/// The change of the interval: up to four ones choose its width.
#[inline]
fn read_change(bits: &mut BitReader<'_>, widest: u32) -> Result<i64, &'static str> {
    let (prefix, width) = match bits.peek().leading_ones() {
        0 => return Ok(bits.skip(1).map(|()| 0)?),
        1 => (2, 7),
        2 => (3, 9),
        3 => (4, 12),
        _ => (4, widest),
    };
    bits.skip(prefix)?;
    Ok((bits.take(width)? << (64 - width)).cast_signed() >> (64 - width))
}

/// An annotation is its length less one, as a zigzag varint, and its bytes. M3's coordinator keeps
/// the type of the metric there.
fn skip_annotation(bits: &mut BitReader<'_>) -> Result<(), &'static str> {
    let mut zigzag = 0;
    for shift in (0..35).step_by(7) {
        let byte = bits.take(8)?;
        zigzag |= (byte & 0x7f) << shift;
        if byte < 0x80 && zigzag & 1 == 0 {
            return Ok(bits.skip(u32::try_from((zigzag / 2 + 1) * 8).unwrap_or(u32::MAX))?);
        } else if byte < 0x80 {
            break;
        }
    }

    Err("an annotation has an invalid length")
}

#[derive(Default)]
struct Values {
    is_float: bool,
    float: u64,
    /// The bits in which the last float differed from the one before it.
    changed: u64,
    integer: f64,
    /// Bits of the difference between two integers.
    width: u32,
    exponent: usize,
}

impl Values {
    /// Reads a value that says whether it is a float or an integer.
    fn first(&mut self, bits: &mut BitReader<'_>) -> Result<f64, &'static str> {
        self.is_float = bits.is_set()?;
        if self.is_float {
            self.float = bits.take(64)?;
            self.changed = self.float;
            return Ok(self.value());
        }

        if bits.is_set()? {
            self.width = if bits.is_set()? { bits.take(6)? as u32 + 1 } else { 0 };
        }
        if bits.is_set()? {
            self.exponent = bits.take(3)? as usize;
            if self.exponent >= DIVISORS.len() {
                return Err("a value has an invalid exponent");
            }
        }

        self.add_difference(bits)?;
        Ok(self.value())
    }

    #[inline]
    fn next(&mut self, bits: &mut BitReader<'_>) -> Result<f64, &'static str> {
        let is_encoded_alike = bits.is_set()?;
        if !is_encoded_alike {
            let is_repeated = bits.is_set()?;
            if !is_repeated {
                return self.first(bits);
            }
        } else if self.is_float {
            self.change_float(bits)?;
        } else {
            self.add_difference(bits)?;
        }
        Ok(self.value())
    }

    #[inline]
    fn add_difference(&mut self, bits: &mut BitReader<'_>) -> Result<(), &'static str> {
        let sign = if bits.is_set()? { 1.0 } else { -1.0 };
        self.integer += sign * bits.take(self.width)? as f64;
        Ok(())
    }

    #[inline]
    fn change_float(&mut self, bits: &mut BitReader<'_>) -> Result<(), &'static str> {
        if !bits.is_set()? {
            self.changed = 0;
            return Ok(());
        }

        let (leading, width) = if bits.is_set()? {
            (bits.take(6)? as u32, bits.take(6)? as u32 + 1)
        } else {
            let leading = self.changed.leading_zeros();
            (leading, (64 - leading).saturating_sub(self.changed.trailing_zeros()))
        };
        let trailing = 64_u32.checked_sub(leading + width).ok_or("a value has over 64 bits")?;
        self.changed = bits.take(width)? << trailing;
        self.float ^= self.changed;
        Ok(())
    }

    #[inline]
    fn value(&self) -> f64 {
        if self.is_float {
            f64::from_bits(self.float)
        } else {
            self.integer / DIVISORS[self.exponent]
        }
    }
}
