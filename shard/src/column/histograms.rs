//! Encodes the native histograms of one series.
//!
//! A page begins with a whole histogram. Those that follow mostly have the same buckets, and every
//! count grows about as fast as before. So only the prediction errors (misses) are stored: how far
//! each number is from the one before it plus the expected step. A miss has a Rice code whose width
//! follows from the misses before it. Twenty buckets take some twenty bytes.
//!
//! Memory holds histograms in the same pages as block files.

use super::CorruptColumn;
use super::bits::{BitWriter, Source, unzigzag, width, word, write_varint, zigzag};
use m3_metric::Histogram;

/// The first byte of a column of values that is followed by histograms.
const KIND: u8 = 5 << 5;
/// Most histograms of a page.
pub const PAGE_HISTOGRAMS: usize = 128;

/// Flag: the histogram is stored in full, as canonical bytes.
const WHOLE: u8 = 1;
/// Flag: the time step equals the previous one.
const SAME_STEP: u8 = 1 << 1;
/// The change of the step is in milliseconds, otherwise in nanoseconds.
const STEP_IN_MS: u8 = 1 << 2;
/// Flag: the count differs from the sum of the buckets, and is stored.
const COUNT_APART: u8 = 1 << 3;
/// Flag: this sum and the previous one are integers.
const INTEGER_SUM: u8 = 1 << 4;

const NS_PER_MS: i64 = 1_000_000;
/// This many zeros in a Rice code escape a miss that is stored with all its bits.
const ZEROS_MAX: usize = 16;
/// Integers up to this one are exact as floats.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// Some histograms of a series, whose times ascend.
#[derive(Clone, Debug)]
pub struct Page {
    /// The time of the first one, in nanoseconds since the epoch.
    pub first_ns: i64,
    /// The time of the last one.
    pub last_ns: i64,
    pub bytes: Vec<u8>,
}

impl Page {
    /// Calls `each` with the histograms in `range_ns`, both ends included.
    pub fn read(
        &self,
        range_ns: (i64, i64),
        each: impl FnMut(i64, &Histogram),
    ) -> Result<(), CorruptColumn> {
        read_page((self.first_ns, self.last_ns), &self.bytes, range_ns, each)
    }
}

/// Writes a page.
#[derive(Debug)]
pub struct PageWriter {
    page: Page,
    count: usize,
    before: Predictor,
}

impl PageWriter {
    #[must_use]
    pub fn new(ts_ns: i64, histogram: &Histogram) -> Self {
        let mut bytes = Vec::new();
        histogram.encode(&mut bytes);
        let page = Page { first_ns: ts_ns, last_ns: ts_ns, bytes };
        Self { page, count: 1, before: Predictor::new(ts_ns, 0, histogram.clone()) }
    }

    /// The histogram that was added last, with its time.
    #[must_use]
    pub const fn last(&self) -> (i64, &Histogram) {
        (self.page.last_ns, &self.before.histogram)
    }

    /// Whether a histogram at `ts_ns` can be added.
    #[must_use]
    pub const fn has_room(&self, ts_ns: i64) -> bool {
        ts_ns > self.page.last_ns && self.count < PAGE_HISTOGRAMS
    }

    /// Adds a histogram for which there is room.
    pub fn push(&mut self, ts_ns: i64, histogram: &Histogram) {
        self.before.write(ts_ns, histogram, &mut self.page.bytes);
        self.page.last_ns = ts_ns;
        self.count += 1;
    }

    #[must_use]
    pub const fn page(&self) -> &Page {
        &self.page
    }

    #[must_use]
    pub fn finish(mut self) -> Page {
        self.page.bytes.shrink_to_fit();
        self.page
    }
}

/// Appends histograms, in time order, to the `values` column of their series.
#[must_use]
pub fn join(values: &[u8], histograms: &[(i64, Histogram)]) -> Vec<u8> {
    let mut out = vec![KIND];
    write_varint(values.len() as u64, &mut out);
    out.extend_from_slice(values);

    for of_page in histograms.chunks(PAGE_HISTOGRAMS) {
        let Some(((first_ns, first), rest)) = of_page.split_first() else { continue };
        let mut writer = PageWriter::new(*first_ns, first);
        rest.iter().for_each(|(ts_ns, histogram)| writer.push(*ts_ns, histogram));
        let page = writer.finish();
        write_varint(page.bytes.len() as u64, &mut out);
        write_varint(zigzag(page.first_ns), &mut out);
        write_varint(page.last_ns.wrapping_sub(page.first_ns).cast_unsigned(), &mut out);
        out.extend_from_slice(&page.bytes);
    }

    out
}

/// Splits a column into the values and the histograms, which most series lack.
#[inline]
pub fn split(column: &[u8]) -> Result<(&[u8], &[u8]), CorruptColumn> {
    let Some((&KIND, rest)) = column.split_first() else { return Ok((column, &[])) };
    let mut source = Source(rest);
    Ok((source.part()?, source.0))
}

/// Calls `each` with those of the `histograms` of a column that are in a range of times.
pub fn read(
    histograms: &[u8],
    range_ns: (i64, i64),
    mut each: impl FnMut(i64, &Histogram),
) -> Result<(), CorruptColumn> {
    let mut source = Source(histograms);
    while !source.0.is_empty() {
        let len = usize::try_from(source.varint()?).map_err(|_| CorruptColumn)?;
        let first_ns = source.signed()?;
        let last_ns = first_ns.wrapping_add(source.varint()?.cast_signed());
        read_page((first_ns, last_ns), source.take(len)?, range_ns, &mut each)?;
    }
    Ok(())
}

fn read_page(
    (first_ns, last_ns): (i64, i64),
    mut bytes: &[u8],
    (from_ns, to_ns): (i64, i64),
    mut each: impl FnMut(i64, &Histogram),
) -> Result<(), CorruptColumn> {
    if first_ns > to_ns || last_ns < from_ns {
        return Ok(());
    }

    let first = Histogram::decode(&mut bytes).map_err(|_| CorruptColumn)?;
    let mut before = Predictor::new(first_ns, 0, first);
    loop {
        if before.ts_ns > to_ns {
            return Ok(());
        }

        if before.ts_ns >= from_ns {
            each(before.ts_ns, &before.histogram);
        }
        if bytes.is_empty() {
            return Ok(());
        }
        before.read(&mut bytes)?;
    }
}

/// The previous histogram, and the predictions derived from it.
#[derive(Debug)]
struct Predictor {
    ts_ns: i64,
    step_ns: i64,
    histogram: Histogram,
    /// Whether all counts are integers.
    is_integral: bool,
    /// Predictions for integer sums and for other sums.
    sums: [ExpectedStep; 2],
    /// Predictions for the zero bucket and the other buckets.
    counts: Vec<ExpectedStep>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ExpectedStep {
    step: i64,
    /// Four times the typical prediction error.
    miss: u64,
}

impl ExpectedStep {
    /// How many low bits of a miss are stored verbatim.
    const fn low_bits(self) -> usize {
        width(self.miss >> 3)
    }

    fn learn(&mut self, step: i64, miss: u64) {
        self.step = self.step.wrapping_add(step.wrapping_sub(self.step) >> 2);
        self.miss = (self.miss - (self.miss >> 2)).saturating_add(miss);
    }

    fn write(&mut self, step: i64, out: &mut BitWriter<'_>) {
        let miss = zigzag(step.wrapping_sub(self.step));
        let low_bits = self.low_bits();
        let zeros = miss >> low_bits;
        if zeros < ZEROS_MAX as u64 {
            out.write(1 << zeros, zeros as usize + 1);
            out.write(miss & ((1 << low_bits) - 1), low_bits);
        } else {
            out.write(0, ZEROS_MAX);
            out.write(miss, 64);
        }
        self.learn(step, miss);
    }

    fn read(&mut self, bits: &mut Bits<'_>) -> Result<i64, CorruptColumn> {
        let zeros = bits.zeros()?;
        let miss = if zeros < ZEROS_MAX {
            let low_bits = self.low_bits();
            (zeros as u64) << low_bits | bits.take(low_bits)?
        } else {
            bits.take(64)?
        };
        let step = unzigzag(miss).wrapping_add(self.step);
        self.learn(step, miss);
        Ok(step)
    }
}

impl Predictor {
    fn new(ts_ns: i64, step_ns: i64, histogram: Histogram) -> Self {
        let counts = 1 + histogram.positive.len() + histogram.negative.len();
        Self {
            ts_ns,
            step_ns,
            is_integral: histogram.has_integer_counts(),
            sums: [ExpectedStep::default(); 2],
            counts: vec![ExpectedStep::default(); counts],
            histogram,
        }
    }

    fn write(&mut self, ts_ns: i64, histogram: &Histogram, out: &mut Vec<u8>) {
        let step_ns = ts_ns.wrapping_sub(self.ts_ns);
        let change = step_ns.wrapping_sub(self.step_ns);
        let is_ms = change % NS_PER_MS == 0;
        let mut control = match change {
            0 => SAME_STEP,
            _ if is_ms => STEP_IN_MS,
            _ => 0,
        };

        let is_alike = self.is_like(histogram);
        let sum = histogram.sum;
        let before = self.histogram.sum;
        let is_integer_sum = is_integer(sum) && is_integer(before);
        let is_count_apart = histogram.count.to_bits() != count_of(histogram).to_bits();
        if is_alike {
            control |= if is_count_apart { COUNT_APART } else { 0 };
            control |= if is_integer_sum { INTEGER_SUM } else { 0 };
        } else {
            control |= WHOLE;
        }

        out.push(control);
        if change != 0 {
            write_varint(zigzag(if is_ms { change / NS_PER_MS } else { change }), out);
        }
        if !is_alike {
            histogram.encode(out);
            *self = Self::new(ts_ns, step_ns, histogram.clone());
            return;
        }

        if is_count_apart {
            out.extend_from_slice(&histogram.count.to_le_bytes());
        }
        let mut bits = BitWriter::new(out);
        let of_sum = &mut self.sums[usize::from(is_integer_sum)];
        of_sum.write(step(before, sum, is_integer_sum), &mut bits);

        let steps = counts(&self.histogram).zip(counts(histogram));
        for ((before, now), expected) in steps.zip(&mut self.counts) {
            expected.write(step(before, now, self.is_integral), &mut bits);
        }

        bits.finish();
        // The buckets are the same, so nothing is allocated.
        let Histogram { positive, negative, .. } = &mut self.histogram;
        positive.clone_from(&histogram.positive);
        negative.clone_from(&histogram.negative);
        self.histogram.sum = sum;
        self.histogram.count = histogram.count;
        self.histogram.zero_count = histogram.zero_count;
        self.ts_ns = ts_ns;
        self.step_ns = step_ns;
    }

    /// Replaces the histogram by the next one.
    fn read(&mut self, bytes: &mut &[u8]) -> Result<(), CorruptColumn> {
        let mut source = Source(bytes);
        let control = source.byte()?;
        if control & SAME_STEP == 0 {
            let scale = if control & STEP_IN_MS == 0 { 1 } else { NS_PER_MS };
            let change = source.signed()?.wrapping_mul(scale);
            self.step_ns = self.step_ns.wrapping_add(change);
        }

        self.ts_ns = self.ts_ns.wrapping_add(self.step_ns);
        if control & WHOLE != 0 {
            *bytes = source.0;
            let histogram = Histogram::decode(bytes).map_err(|_| CorruptColumn)?;
            *self = Self::new(self.ts_ns, self.step_ns, histogram);
            return Ok(());
        }

        let mut count_apart = None;
        if control & COUNT_APART != 0 {
            count_apart = source.take(8)?.first_chunk().map(|bytes| f64::from_le_bytes(*bytes));
        }

        let mut bits = Bits { bytes: source.0, at: 0 };
        let is_integer_sum = control & INTEGER_SUM != 0;
        let change = self.sums[usize::from(is_integer_sum)].read(&mut bits)?;
        self.histogram.sum = after(self.histogram.sum, change, is_integer_sum);

        let Histogram { zero_count, positive, negative, .. } = &mut self.histogram;
        let buckets = positive.iter_mut().chain(negative).map(|(_, count)| count);
        for (count, expected) in std::iter::once(zero_count).chain(buckets).zip(&mut self.counts) {
            *count = after(*count, expected.read(&mut bits)?, self.is_integral);
        }

        self.histogram.count = count_apart.unwrap_or_else(|| count_of(&self.histogram));
        *bytes = bits.rest();
        Ok(())
    }

    /// Whether `other` has the same layout as this histogram and is not a reset.
    fn is_like(&self, other: &Histogram) -> bool {
        let this = &self.histogram;
        let have_same_buckets = |a: &[(i32, f64)], b: &[(i32, f64)]| {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.0 == b.0)
        };
        (this.schema, this.reset_hint) == (other.schema, other.reset_hint)
            && this.zero_threshold.to_bits() == other.zero_threshold.to_bits()
            && (other.count >= this.count || other.reset_hint == m3_metric::ResetHint::Gauge)
            && have_same_buckets(&this.positive, &other.positive)
            && have_same_buckets(&this.negative, &other.negative)
            && this.bounds == other.bounds
            && self.is_integral == other.has_integer_counts()
    }
}

/// The count of the zero bucket and of all others.
fn counts(histogram: &Histogram) -> impl Iterator<Item = f64> + '_ {
    let buckets = histogram.positive.iter().chain(&histogram.negative).map(|(_, count)| *count);
    std::iter::once(histogram.zero_count).chain(buckets)
}

fn count_of(histogram: &Histogram) -> f64 {
    counts(histogram).fold(0.0, |all, count| all + count)
}

fn is_integer(number: f64) -> bool {
    number.abs() <= EXACT_MAX && number.fract() == 0.0 && number.to_bits() != (-0.0_f64).to_bits()
}

/// How far it is from one float to another: as integers, or from bits to bits.
const fn step(from: f64, to: f64, are_integers: bool) -> i64 {
    if are_integers {
        to as i64 - from as i64
    } else {
        to.to_bits().wrapping_sub(from.to_bits()).cast_signed()
    }
}

/// Undoes [`step`].
const fn after(from: f64, step: i64, are_integers: bool) -> f64 {
    if are_integers {
        (from as i64).wrapping_add(step) as f64
    } else {
        f64::from_bits(from.to_bits().wrapping_add(step.cast_unsigned()))
    }
}

/// A bit reader, least significant bit first.
struct Bits<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Bits<'a> {
    /// How many zeros come before the next one, which is read, too; at most [`ZEROS_MAX`].
    fn zeros(&mut self) -> Result<usize, CorruptColumn> {
        let next = word(self.bytes, self.at / 8) >> (self.at % 8);
        let zeros = (next.trailing_zeros() as usize).min(ZEROS_MAX);
        self.skip(zeros + usize::from(zeros < ZEROS_MAX))?;
        Ok(zeros)
    }

    /// The next `count` bits, at most 64.
    fn take(&mut self, count: usize) -> Result<u64, CorruptColumn> {
        let byte = self.at / 8;
        let shift = self.at % 8;
        self.skip(count)?;
        let low = u128::from(word(self.bytes, byte));
        let high = if shift + count > 64 { u128::from(word(self.bytes, byte + 8)) } else { 0 };
        let both = (high << 64 | low) >> shift;
        Ok((both & ((1_u128 << count) - 1)) as u64)
    }

    const fn skip(&mut self, count: usize) -> Result<(), CorruptColumn> {
        self.at += count;
        if self.at > self.bytes.len() * 8 { Err(CorruptColumn) } else { Ok(()) }
    }

    /// The bytes after the current partial byte.
    fn rest(self) -> &'a [u8] {
        &self.bytes[self.at.div_ceil(8)..]
    }
}

#[cfg(test)]
mod tests;
