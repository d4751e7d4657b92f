//! Decodes the chunks that another server sent, or that a TSDB block has.
//!
//! Besides the encodings that we write, Prometheus 3 has three with start timestamps: XOR2 for
//! floats, and one for each kind of histogram. Their start timestamps are skipped.
//!
//! Always holds: the time that a chunk takes is proportional to its length and to what it is
//! charged, and no sample is kept before it is charged.

use super::{CHUNK_BUCKETS_MAX, DeltaOfDelta, INT_SIZES, Layout, TIME_SIZES, XorFloat};
use crate::bits::{BitReader, EndsEarly};
use crate::histogram::set_schema;
use crate::proto::unzigzag;
use crate::remote_read::response::{Account, ResponseError, push_histogram};
use m3_metric::histogram::{BUCKETS_MAX, Buckets, SCHEMA_CUSTOM};
use m3_metric::value::Series;
use m3_metric::{Histogram, HistogramError, ResetHint, STALE_NAN_BITS, is_stale};

const TOO_WIDE: ResponseError = ResponseError::Malformed("a chunk has too many buckets");

/// The names of the encodings, by their numbers from 1 on.
pub const ENCODINGS: [&str; 6] =
    ["XOR", "histogram", "floathistogram", "XOR2", "histogramST", "floathistogramST"];

/// Appends the samples of a chunk to `series`. `encoding` is its number in `prometheus.Chunk`,
/// which is also that in a block.
pub fn decode<A: Account>(
    encoding: u64,
    data: &[u8],
    series: &mut Series,
    account: &mut A,
) -> Result<(), A::Error> {
    if !(1..=ENCODINGS.len() as u64).contains(&encoding) {
        return Err(ResponseError::Encoding(encoding).into());
    }

    // The second three encodings correspond to the first three.
    let has_starts = encoding > 3;
    let kind = (encoding - 1) % 3;
    let mut bits = BitReader::new(data);
    let mut take = |count| bits.take(count).map_err(ResponseError::from);
    let hint = if has_starts && kind > 0 { Some(take(2)?) } else { None };
    let count = take(if hint.is_some() { 14 } else { 16 })? as usize;
    if count == 0 {
        return Ok(());
    }

    let starts = Starts(if has_starts { take(8)? } else { 0 });
    if kind == 0 {
        account.charge(count, count * size_of::<(i64, f64)>())?;
        let out = &mut series.points;
        out.reserve(count);
        return Ok(if has_starts {
            xor2(bits, count, starts, out)
        } else {
            xor(bits, count, out)
        }?);
    }

    let hint = hint.map_or_else(|| take(8).map(|flags| flags >> 6), Ok)?;
    let mut histograms = match Histograms::begin(bits, hint, kind == 1) {
        Err(ResponseError::Histogram(error)) => return account.reject(count, error),
        other => other?,
    };
    for index in 0..count {
        let (ms, histogram) = histograms.next(index == 0)?;
        starts.skip(&mut histograms.bits, index)?;
        match histogram.as_ref().map_or(Ok(()), Histogram::check) {
            Ok(()) => push_histogram(series, ms, histogram, account)?,
            Err(error) => account.reject(1, error)?,
        }
    }

    Ok(())
}

/// The byte that says which samples of a chunk are followed by a start timestamp: the first if the
/// highest bit is set, and all from the index in the other bits, unless that is zero.
#[derive(Clone, Copy)]
struct Starts(u64);

impl Starts {
    #[inline(always)]
    fn skip(self, bits: &mut BitReader<'_>, index: usize) -> Result<(), ResponseError> {
        let from = (self.0 & 0x7f) as usize;
        if index == 0 && self.0 & 0x80 != 0 {
            bits.varint()?;
        } else if from > 0 && index >= from {
            bits.int()?;
        }
        Ok(())
    }
}

impl From<EndsEarly> for ResponseError {
    fn from(_: EndsEarly) -> Self {
        Self::Malformed("a chunk ends early")
    }
}

/// The codes of Prometheus' chunks.
impl BitReader<'_> {
    /// Takes a prefix of at most `most` bits that ends with its first zero, and counts its ones.
    #[inline(always)]
    fn prefix(&mut self, most: u32) -> Result<usize, EndsEarly> {
        let ones = self.peek().leading_ones().min(most);
        self.skip((ones + 1).min(most)).map(|()| ones as usize)
    }

    #[inline(always)]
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
    #[inline(always)]
    fn sized(&mut self, sizes: &[(u64, u32, u32)]) -> Result<i64, ResponseError> {
        let Some(size) = self.prefix(sizes.len() as u32)?.checked_sub(1) else { return Ok(0) };
        let bits = sizes[size].2;
        let value = self.take(bits)?.cast_signed();
        Ok(if bits < 64 && value > 1 << (bits - 1) { value - (1 << bits) } else { value })
    }

    /// Takes a zigzag varint.
    #[inline(always)]
    fn signed_varint(&mut self) -> Result<i64, ResponseError> {
        self.varint().map(unzigzag)
    }

    #[inline(always)]
    fn int(&mut self) -> Result<i64, ResponseError> {
        self.sized(&INT_SIZES)
    }

    fn uint(&mut self) -> Result<u64, EndsEarly> {
        let size = self.prefix(INT_SIZES.len() as u32)?.checked_sub(1);
        size.map_or(Ok(0), |size| self.take(INT_SIZES[size].2))
    }

    fn float(&mut self) -> Result<f64, EndsEarly> {
        self.take(64).map(f64::from_bits)
    }
}

impl XorFloat {
    /// Reads the next value; the first one of a chunk has all its bits.
    #[inline(always)]
    fn read(&mut self, bits: &mut BitReader<'_>, is_first: bool) -> Result<f64, ResponseError> {
        if is_first {
            self.bits = bits.take(64)?;
            return Ok(f64::from_bits(self.bits));
        }
        match bits.prefix(2)? {
            0 => Ok(f64::from_bits(self.bits)),
            prefix => self.change(bits, prefix == 2),
        }
    }

    /// Reads the bits that have changed, after their position if that is new.
    #[inline(always)]
    fn change(&mut self, bits: &mut BitReader<'_>, is_moved: bool) -> Result<f64, ResponseError> {
        if is_moved {
            let position = bits.take(11)? as u32;
            let leading = position >> 6;
            let length = (position + 63) % 64 + 1;
            let Some(trailing) = 64_u32.checked_sub(leading + length) else {
                return Err(ResponseError::Malformed("a float has over 64 bits"));
            };
            self.window = Some((leading, trailing));
        }

        let (leading, trailing) = self.window.unwrap_or_default();
        self.bits ^= bits.take(64 - leading - trailing)? << trailing;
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

fn xor(
    mut bits: BitReader<'_>,
    count: usize,
    out: &mut Vec<(i64, f64)>,
) -> Result<(), ResponseError> {
    let end = out.len() + count;
    let mut time = DeltaOfDelta::new(bits.signed_varint()?);
    let mut value = XorFloat::default();
    out.push((time.value, value.read(&mut bits, true)?));
    if count > 1 {
        out.push((time.add(bits.varint()?.cast_signed()), value.read(&mut bits, false)?));
    }

    while out.len() < end {
        let word = bits.peek();
        // Most samples come after the usual interval, so that their first bit is zero.
        match word >> 61 {
            // Each pair of zeros repeats the value.
            0b000 | 0b001 => {
                let run = (word.leading_zeros() as usize / 2).min(end - out.len());
                bits.skip(2 * run as u32)?;
                let same = f64::from_bits(value.bits);
                out.extend((0..run).map(|_| (time.add(0), same)));
            }
            first @ (0b010 | 0b011) => {
                bits.skip(3)?;
                out.push((time.add(0), value.change(&mut bits, first == 0b011)?));
            }
            _ => out.push((time.add(bits.sized(&TIME_SIZES)?), value.read(&mut bits, false)?)),
        }
    }

    Ok(())
}

/// In XOR2 one prefix stands for the time and the value. Staleness markers have prefixes of their
/// own, and the value after one is relative to the value before it.
fn xor2(
    mut bits: BitReader<'_>,
    count: usize,
    starts: Starts,
    out: &mut Vec<(i64, f64)>,
) -> Result<(), ResponseError> {
    const STALE: f64 = f64::from_bits(STALE_NAN_BITS);
    let mut time = DeltaOfDelta::new(bits.signed_varint()?);
    let first = bits.float()?;
    let mut value = XorFloat::new(if is_stale(first) { 0.0 } else { first });
    out.push((time.value, first));
    starts.skip(&mut bits, 0)?;

    for index in 1..count {
        let prefix = if index == 1 { None } else { Some(bits.prefix(5)?) };
        let differs = match prefix {
            None => bits.varint()?.cast_signed(),
            Some(prefix @ 2..=4) => {
                let length = [13, 20, 64][prefix - 2];
                (bits.take(length)? << (64 - length)).cast_signed() >> (64 - length)
            }
            Some(_) => 0,
        };

        // As in the prefix of a value alone: the same, changed, changed elsewhere, stale.
        let case = match prefix {
            Some(0) => 0,
            Some(1) => 1 + bits.take(1)? as usize,
            Some(5) => 3,
            _ => bits.prefix(3)?,
        };

        let next = match case {
            0 => f64::from_bits(value.bits),
            3 => STALE,
            _ => value.change(&mut bits, case == 2)?,
        };
        out.push((time.add(differs), next));
        starts.skip(&mut bits, index)?;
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
    fn begin(mut bits: BitReader<'a>, hint: u64, is_integer: bool) -> Result<Self, ResponseError> {
        let hints = [ResetHint::Unknown, ResetHint::NoReset, ResetHint::Reset, ResetHint::Gauge];
        let reset_hint = hints[hint as usize];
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
        let integers = if is_integer { numbers } else { 0 };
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
        let count = self.total(0, is_first)?;
        let zero_count = self.total(1, is_first)?;
        let sum = self.floats[0].read(&mut self.bits, is_first)?;
        if is_stale(sum) {
            return Ok((ms, None));
        }

        let positive = self.side(false, is_first)?;
        let negative = self.side(true, is_first)?;
        let mut histogram =
            Histogram { count, zero_count, sum, positive, negative, ..self.common.clone() };
        if self.common.reset_hint != ResetHint::Gauge {
            self.common.reset_hint = ResetHint::Unknown;
        }

        set_schema(&mut histogram, self.schema);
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
        let mut buckets = Buckets::new();
        let mut before = 0_i64;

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
    let mut indexes = Vec::new();
    let mut next = 0_i64;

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
        return Err(ResponseError::Histogram(HistogramError::Buckets(count as usize)));
    }
    let bound = |_| match bits.uint()? {
        0 => Ok(bits.float()?),
        thousandths => Ok((thousandths - 1) as f64 / 1000.0),
    };
    (0..count).map(bound).collect()
}
