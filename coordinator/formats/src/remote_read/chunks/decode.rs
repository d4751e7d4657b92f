//! Decodes the chunks that another server sent.
//!
//! Always holds: the time that a chunk takes is proportional to its length and to what it is
//! charged, and no sample is kept before it is charged.

use super::{CHUNK_BUCKETS_MAX, DeltaOfDelta, Encoding, INT_SIZES, Layout, TIME_SIZES, XorFloat};
use crate::histogram::set_schema;
use crate::remote_read::response::{Account, ResponseError, push_histogram};
use m3_metric::histogram::{BUCKETS_MAX, Buckets, SCHEMA_CUSTOM};
use m3_metric::value::Series;
use m3_metric::{Histogram, ResetHint, is_stale};

const ENDS_EARLY: ResponseError = ResponseError::Malformed("a chunk ends early");
const TOO_WIDE: ResponseError = ResponseError::Malformed("a chunk has too many buckets");

/// Appends the samples of a chunk to `series`. `encoding` is its number in `prometheus.Chunk`.
pub(in crate::remote_read) fn decode<A: Account>(
    encoding: u64,
    data: &[u8],
    series: &mut Series,
    account: &mut A,
) -> Result<(), A::Error> {
    let known = [Encoding::Xor, Encoding::Histogram, Encoding::FloatHistogram];
    let found = known.into_iter().find(|known| *known as u64 == encoding);
    let encoding = found.ok_or(ResponseError::Encoding(encoding))?;
    let mut bits = BitReader { bytes: data, at: 0 };
    let count = bits.take(16)? as usize;
    if count == 0 {
        return Ok(());
    }
    if encoding == Encoding::Xor {
        account.charge(count, count * size_of::<(i64, f64)>())?;
        return Ok(floats(&mut bits, count, &mut series.points)?);
    }
    let mut histograms = Histograms::begin(bits, encoding)?;
    for index in 0..count {
        let (ms, histogram) = histograms.next(index == 0)?;
        push_histogram(series, ms, histogram, account)?;
    }
    Ok(())
}

/// Reads bits, the highest of a byte first.
struct BitReader<'a> {
    bytes: &'a [u8],
    /// Bits that have been read.
    at: usize,
}

impl BitReader<'_> {
    const fn left(&self) -> usize {
        self.bytes.len() * 8 - self.at
    }

    /// The next 64 bits, with zeros after the end.
    fn peek(&self) -> u64 {
        let rest = &self.bytes[self.at / 8..];
        let window = rest.first_chunk().copied().unwrap_or_else(|| {
            let mut padded = [0; 16];
            padded[..rest.len()].copy_from_slice(rest);
            padded
        });
        (u128::from_be_bytes(window) << (self.at % 8) >> 64) as u64
    }

    const fn skip(&mut self, count: u32) -> Result<(), ResponseError> {
        if count as usize > self.left() {
            return Err(ENDS_EARLY);
        }
        self.at += count as usize;
        Ok(())
    }

    /// Takes 1 to 64 bits.
    fn take(&mut self, count: u32) -> Result<u64, ResponseError> {
        let value = self.peek() >> (64 - count);
        self.skip(count).map(|()| value)
    }

    /// Takes a prefix of at most `most` bits that ends with its first zero, and counts its ones.
    fn prefix(&mut self, most: u32) -> Result<usize, ResponseError> {
        let ones = self.peek().leading_ones().min(most);
        self.skip((ones + 1).min(most)).map(|()| ones as usize)
    }

    fn varint(&mut self) -> Result<u64, ResponseError> {
        let mut value = 0;
        for place in 0..10 {
            let byte = self.take(8)?;
            value |= (byte & 0x7f) << (7 * place);
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(ResponseError::Malformed("a varint of a chunk is too long"))
    }

    /// Takes a signed integer that is zero, or has one of `sizes`.
    fn sized(&mut self, sizes: &[(u64, u32, u32)]) -> Result<i64, ResponseError> {
        let Some(size) = self.prefix(sizes.len() as u32)?.checked_sub(1) else { return Ok(0) };
        let bits = sizes[size].2;
        let value = self.take(bits)?.cast_signed();
        Ok(if bits < 64 && value > 1 << (bits - 1) { value - (1 << bits) } else { value })
    }

    fn int(&mut self) -> Result<i64, ResponseError> {
        self.sized(&INT_SIZES)
    }

    fn uint(&mut self) -> Result<u64, ResponseError> {
        let size = self.prefix(INT_SIZES.len() as u32)?.checked_sub(1);
        size.map_or(Ok(0), |size| self.take(INT_SIZES[size].2))
    }

    fn float(&mut self) -> Result<f64, ResponseError> {
        self.take(64).map(f64::from_bits)
    }
}

impl XorFloat {
    /// Reads the next value; the first one of a chunk has all its bits.
    fn read(&mut self, bits: &mut BitReader<'_>, is_first: bool) -> Result<f64, ResponseError> {
        if is_first {
            self.bits = bits.take(64)?;
            return Ok(f64::from_bits(self.bits));
        }
        let prefix = bits.prefix(2)?;
        if prefix == 2 {
            let leading = bits.take(5)? as u32;
            let length = (bits.take(6)? as u32 + 63) % 64 + 1;
            let trailing = 64_u32.checked_sub(leading + length);
            let trailing = trailing.ok_or(ResponseError::Malformed("a float has over 64 bits"))?;
            self.window = Some((leading, trailing));
        }
        if prefix > 0 {
            let (leading, trailing) = self.window.unwrap_or_default();
            self.bits ^= bits.take(64 - leading - trailing)? << trailing;
        }
        Ok(f64::from_bits(self.bits))
    }
}

impl DeltaOfDelta {
    /// Applies a delta of delta, and returns the new value.
    const fn add(&mut self, differs: i64) -> i64 {
        self.change = self.change.wrapping_add(differs);
        self.value = self.value.wrapping_add(self.change);
        self.value
    }

    /// Reads the next value of a histogram's number; the first one of a chunk is not a delta.
    fn read(&mut self, bits: &mut BitReader<'_>, is_first: bool) -> Result<i64, ResponseError> {
        let read = bits.int()?;
        if is_first {
            *self = Self::new(read);
            return Ok(read);
        }
        Ok(self.add(read))
    }
}

fn floats(
    bits: &mut BitReader<'_>,
    count: usize,
    out: &mut Vec<(i64, f64)>,
) -> Result<(), ResponseError> {
    let first = bits.varint()?;
    let mut time = DeltaOfDelta::new((first >> 1).cast_signed() ^ -(first & 1).cast_signed());
    let mut value = XorFloat::default();
    out.reserve(count);
    for index in 0..count {
        let differs = match index {
            0 => 0,
            1 => bits.varint()?.cast_signed(),
            _ => bits.sized(&TIME_SIZES)?,
        };
        out.push((time.add(differs), value.read(bits, index == 0)?));
    }
    Ok(())
}

/// The state of a chunk of histograms.
struct Histograms<'a> {
    bits: BitReader<'a>,
    /// What all histograms have in common, with the reset hint of the next one.
    common: Histogram,
    schema: i64,
    layout: Layout,
    time: DeltaOfDelta,
    /// The count, the zero count and the buckets, if they are integers.
    integers: Vec<DeltaOfDelta>,
    /// The sum, and then those numbers if they are floats.
    floats: Vec<XorFloat>,
}

impl<'a> Histograms<'a> {
    fn begin(mut bits: BitReader<'a>, encoding: Encoding) -> Result<Self, ResponseError> {
        let hints = [ResetHint::Unknown, ResetHint::NoReset, ResetHint::Reset, ResetHint::Gauge];
        let reset_hint = hints[(bits.take(8)? >> 6) as usize];
        let zero_threshold = match bits.take(8)? {
            0 => 0.0,
            255 => bits.float()?,
            // 244 stands for 2^0, whose biased exponent is 1023.
            power => f64::from_bits((power + 1023 - 244) << 52),
        };
        let schema = bits.int()?;
        let layout = Layout { positive: indexes(&mut bits)?, negative: indexes(&mut bits)? };
        let bounds = if schema == i64::from(SCHEMA_CUSTOM) { bounds(&mut bits)? } else { vec![] };
        let numbers = layout.len() + 2;
        let integers = if encoding == Encoding::Histogram { numbers } else { 0 };
        Ok(Self {
            bits,
            common: Histogram { reset_hint, zero_threshold, bounds, ..Histogram::default() },
            schema,
            layout,
            time: DeltaOfDelta::default(),
            integers: vec![DeltaOfDelta::default(); integers],
            floats: vec![XorFloat::default(); 1 + numbers - integers],
        })
    }

    /// The next sample's time and histogram; `None` is a stale marker, which has no buckets.
    fn next(&mut self, is_first: bool) -> Result<(i64, Option<Histogram>), ResponseError> {
        let ms = self.time.read(&mut self.bits, is_first)?;
        let (count, zero_count) = (self.total(0, is_first)?, self.total(1, is_first)?);
        let sum = self.floats[0].read(&mut self.bits, is_first)?;
        if is_stale(sum) {
            return Ok((ms, None));
        }
        let (positive, negative) = (self.side(false, is_first)?, self.side(true, is_first)?);
        let mut histogram =
            Histogram { count, zero_count, sum, positive, negative, ..self.common.clone() };
        if self.common.reset_hint != ResetHint::Gauge {
            self.common.reset_hint = ResetHint::Unknown;
        }
        set_schema(&mut histogram, self.schema);
        histogram.check().map_err(ResponseError::Histogram)?;
        Ok((ms, Some(histogram)))
    }

    /// Reads the count (0) or the zero count (1).
    fn total(&mut self, number: usize, is_first: bool) -> Result<f64, ResponseError> {
        let Some(integer) = self.integers.get_mut(number) else {
            return self.floats[1 + number].read(&mut self.bits, is_first);
        };
        if is_first {
            *integer = DeltaOfDelta::new(self.bits.uint()?.cast_signed());
        } else {
            integer.add(self.bits.int()?);
        }
        Ok(integer.value.cast_unsigned() as f64)
    }

    fn side(&mut self, is_negative: bool, is_first: bool) -> Result<Buckets, ResponseError> {
        let Layout { positive, negative } = &self.layout;
        let (indexes, first) =
            if is_negative { (negative, 2 + positive.len()) } else { (positive, 2) };
        let (mut buckets, mut before) = (Buckets::new(), 0_i64);
        for (number, index) in (first..).zip(indexes) {
            let count = match self.integers.get_mut(number) {
                Some(step) => {
                    before = before.wrapping_add(step.read(&mut self.bits, is_first)?);
                    before as f64
                }
                None => self.floats[1 + number].read(&mut self.bits, is_first)?,
            };
            if count != 0.0 {
                buckets.push((*index, count));
            }
        }
        Ok(buckets)
    }
}

/// Reads the spans of one side, as the indexes of their buckets.
fn indexes(bits: &mut BitReader<'_>) -> Result<Vec<i32>, ResponseError> {
    let (mut indexes, mut next) = (Vec::new(), 0_i64);
    for _ in 0..bits.uint()? {
        let length = bits.uint()?;
        next = next.saturating_add(bits.int()?);
        // Every bucket takes at least one bit of the first histogram.
        if length.saturating_add(indexes.len() as u64) > bits.left().min(CHUNK_BUCKETS_MAX) as u64 {
            return Err(TOO_WIDE);
        }
        for _ in 0..length {
            let index = i32::try_from(next);
            indexes.push(index.map_err(|_| ResponseError::Malformed("a bucket's index"))?);
            next += 1;
        }
    }
    Ok(indexes)
}

fn bounds(bits: &mut BitReader<'_>) -> Result<Vec<f64>, ResponseError> {
    let count = bits.uint()?;
    if count > BUCKETS_MAX as u64 {
        return Err(TOO_WIDE);
    }
    let bound = |_| match bits.uint()? {
        0 => bits.float(),
        thousandths => Ok((thousandths - 1) as f64 / 1000.0),
    };
    (0..count).map(bound).collect()
}
