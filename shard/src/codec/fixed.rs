//! The form of a closed stream whose samples all take the same number of bytes.
//!
//! Times and values are a column each. A column is a line through its first and last number, and
//! each number's distance from that line in 0 to 8 bytes. So any sample is found without decoding
//! those before it, and a range decodes in a loop without branches, which the compiler vectorizes.
//! A stream gets this form only if it is no larger than its tokens, which holds for series that
//! change at most scrapes. It exists only in memory.
//!
//! ```text
//! stream | MARKER | count varint | value kind 1 | times column | values column |
//! column | width 1 | least zigzag | slope zigzag | count distances of width bytes |
//! ```
//!
//! Number `i` is `first + (least + i * slope + distance) * scale`. The scale of times is the
//! stream's unit. That of values is a power of two, whose exponent is in the value kind.

use super::{CorruptStream, Out, Start, Unit};
use crate::column::CorruptColumn;
use crate::column::bits::{Source, word, write_varint, zigzag};
use std::ops::Range;

/// The first byte of such a stream. No token begins with it.
const MARKER: u8 = 6;
/// The most samples of such a stream.
pub(super) const SAMPLES_MAX: usize = 512;
/// The bits of an integer plus this number count up by one, as the integers do. Unlike a conversion
/// between floats and integers, the addition has a SIMD instruction on every processor.
const BIAS: f64 = (3_u64 << 51) as f64;
/// In the value kind: the numbers are the bits of the values plus [`BIAS`], not of the values.
const IS_BIASED: u8 = 0x80;

/// Whether `stream` has this form, and not tokens.
#[inline]
pub(crate) fn is_fixed(stream: &[u8]) -> bool {
    stream.first() == Some(&MARKER)
}

/// Encodes the samples of a stream, the first one included; `None` if that takes more than
/// `bytes_max`.
pub(crate) fn encode(
    unit: Unit,
    times: &[i64],
    values: &[f64],
    bytes_max: usize,
) -> Option<Vec<u8>> {
    let count = Some(times.len()).filter(|count| (2..=SAMPLES_MAX).contains(count))?;
    // The line of times must not wrap around: it is searched, and its scale is no power of two.
    let reach = times[count - 1].checked_sub(times[0])?.checked_mul(4)?;
    times[0].checked_sub(reach).and(times[0].checked_add(reach))?;

    let error = |value: f64| (value + BIAS - BIAS).to_bits() ^ value.to_bits();
    let inexact = values.iter().fold(0, |all, v| all | error(*v) | u64::from(v.is_nan()));
    let numbers: Vec<i64> = match inexact {
        0 => values.iter().map(|value| (value + BIAS).to_bits() as i64).collect(),
        _ => values.iter().map(|value| value.to_bits() as i64).collect(),
    };
    let changed = numbers.iter().fold(0, |all, number| all | number ^ numbers[0]);
    let shift = changed.trailing_zeros() % 64;
    let of_values = Line::through(&numbers, 1 << shift.min(62));
    let of_times = Line::through(times, unit.ns());
    if count * (of_times.width + of_values.width) > bytes_max {
        return None;
    }

    let shift = of_values.scale.trailing_zeros();
    let mut out = Vec::with_capacity(bytes_max);
    out.push(MARKER);
    write_varint(count as u64, &mut out);
    out.push(shift as u8 | if inexact == 0 { IS_BIASED } else { 0 });
    match unit {
        Unit::Millisecond => of_times.write(times, |ns| ns / 1_000_000, &mut out),
        Unit::Nanosecond => of_times.write(times, |ns| ns, &mut out),
    }

    of_values.write(&numbers, |distance| distance >> shift, &mut out);
    (out.len() <= bytes_max).then_some(out)
}

/// Calls a function that is generic over the width of a column's distances, 1 to 8.
macro_rules! of_width {
    ($width:expr, $function:ident $arguments:tt) => {
        of_width!($width, $function $arguments, 1 2 3 4 5 6 7 8)
    };
    ($width:expr, $function:ident $arguments:tt, $($known:literal)*) => {
        match $width {
            $($known => $function::<$known, _> $arguments,)*
            _ => unreachable!("a distance has 1 to 8 bytes"),
        }
    };
}

/// A line that no number of a column is below. Arithmetic wraps around.
#[derive(Clone, Copy)]
struct Line {
    start: i64,
    slope: i64,
    /// The slope, and the distance of every number, is a multiple of it.
    scale: i64,
    /// Bytes of the largest distance.
    width: usize,
}

impl Line {
    fn through(numbers: &[i64], scale: i64) -> Self {
        let first = numbers[0];
        let steps = numbers.len() as i64 - 1;
        let rise = numbers[numbers.len() - 1].wrapping_sub(first) / scale;

        // Rounded, since the jitter of the last scrape must not change the interval.
        let slope = (rise.saturating_add(steps / 2).div_euclid(steps)).wrapping_mul(scale);
        let mut on_line = first;
        let mut least = 0;
        let mut most = 0;
        for number in numbers {
            let distance = number.wrapping_sub(on_line);
            least = distance.min(least);
            most = distance.max(most);
            on_line = on_line.wrapping_add(slope);
        }

        let largest = most.abs_diff(least) / scale as u64;
        let width = (u64::BITS - largest.leading_zeros()).div_ceil(8) as usize;
        Self { start: first.wrapping_add(least), slope, scale, width }
    }

    /// Appends the column. `unscale` divides by the scale, which is slow unless it is a constant.
    fn write(&self, numbers: &[i64], unscale: impl Fn(u64) -> u64, out: &mut Vec<u8>) {
        out.push(self.width as u8);
        write_varint(zigzag(self.start.wrapping_sub(numbers[0]) / self.scale), out);
        write_varint(zigzag(self.slope / self.scale), out);
        let begin = out.len();
        out.resize(begin + numbers.len() * self.width, 0);
        if self.width > 0 {
            of_width!(self.width, write_distances(self, numbers, unscale, &mut out[begin..]));
        }
    }

    const fn at(&self, index: usize) -> i64 {
        self.start.wrapping_add(self.slope.wrapping_mul(index as i64))
    }
}

fn write_distances<const WIDTH: usize, F: Fn(u64) -> u64>(
    line: &Line,
    numbers: &[i64],
    unscale: F,
    out: &mut [u8],
) {
    let mut on_line = line.start;
    for (to, number) in out.as_chunks_mut::<WIDTH>().0.iter_mut().zip(numbers) {
        let distance = unscale(number.wrapping_sub(on_line) as u64);
        to.copy_from_slice(&distance.to_le_bytes()[..WIDTH]);
        on_line = on_line.wrapping_add(line.slope);
    }
}

struct Column<'a> {
    line: Line,
    distances: &'a [u8],
}

impl<'a> Column<'a> {
    #[inline]
    fn parse(
        source: &mut Source<'a>,
        count: usize,
        first: i64,
        scale: i64,
    ) -> Result<Self, CorruptColumn> {
        let width = Some(usize::from(source.byte()?)).filter(|width| *width <= 8);
        let width = width.ok_or(CorruptColumn)?;
        let start = first.wrapping_add(source.signed()?.wrapping_mul(scale));
        let line = Line { start, slope: source.signed()?.wrapping_mul(scale), scale, width };
        Ok(Self { line, distances: source.take(count * width)? })
    }

    fn get(&self, index: usize) -> i64 {
        let Line { scale, width, .. } = self.line;
        let mask = u64::MAX.checked_shr(64 - 8 * width as u32).unwrap_or(0);
        let distance = word(self.distances, index * width) & mask;
        self.line.at(index).wrapping_add((distance as i64).wrapping_mul(scale))
    }

    /// Appends the numbers `range`. `sample` gets the line's value and the unscaled distance.
    #[inline]
    fn append<T>(&self, range: Range<usize>, sample: impl Fn(i64, u64) -> T, out: &mut Vec<T>) {
        let Line { slope, width, .. } = self.line;
        let mut next = self.line.at(range.start);
        let mut each = move |distance| {
            let on_line = next;
            next = next.wrapping_add(slope);
            sample(on_line, distance)
        };
        if width == 0 {
            return out.extend(range.map(move |_| each(0)));
        }

        let distances = &self.distances[range.start * width..range.end * width];
        of_width!(width, read_distances(distances, each, out));
    }
}

fn read_distances<const WIDTH: usize, T>(
    distances: &[u8],
    mut each: impl FnMut(u64) -> T,
    out: &mut Vec<T>,
) {
    // An odd width takes up to three loads, and a whole word with a mask only one.
    let in_words =
        if WIDTH.is_power_of_two() { 0 } else { distances.len().saturating_sub(8) / WIDTH };
    out.extend((0..in_words).map(|index| {
        let word = distances[index * WIDTH..].first_chunk().copied().unwrap_or_default();
        each(u64::from_le_bytes(word) & u64::MAX >> (64 - 8 * WIDTH))
    }));
    out.extend(distances[in_words * WIDTH..].as_chunks::<WIDTH>().0.iter().map(move |bytes| {
        let mut distance = [0; 8];
        distance[..WIDTH].copy_from_slice(bytes);
        each(u64::from_le_bytes(distance))
    }));
}

/// A stream whose headers are read.
pub(crate) struct FixedStream<'a> {
    count: usize,
    is_biased: bool,
    times: Column<'a>,
    values: Column<'a>,
}

impl<'a> FixedStream<'a> {
    /// Reads a stream that [`is_fixed`].
    #[inline]
    pub(crate) fn parse(start: Start, stream: &'a [u8]) -> Result<Self, CorruptStream> {
        Self::read(start, Source(stream)).map_err(|CorruptColumn| CorruptStream)
    }

    #[inline]
    fn read(start: Start, mut source: Source<'a>) -> Result<Self, CorruptColumn> {
        source.byte()?;
        let count = usize::try_from(source.varint()?).ok();
        let count = count.filter(|count| (2..=SAMPLES_MAX).contains(count)).ok_or(CorruptColumn)?;
        let kind = source.byte()?;
        let is_biased = kind & IS_BIASED != 0;
        let first =
            if is_biased { (f64::from_bits(start.bits) + BIAS).to_bits() } else { start.bits };
        let times = Column::parse(&mut source, count, start.ts_ns, start.unit.ns())?;
        let values = Column::parse(&mut source, count, first as i64, 1 << (kind % 64))?;
        Ok(Self { count, is_biased, times, values })
    }

    /// The time and the value bits of every sample.
    pub(crate) fn samples(&self) -> impl Iterator<Item = (i64, u64)> {
        (0..self.count).map(|index| (self.times.get(index), self.bits(index)))
    }

    /// The value bits of the sample at `ts_ns`.
    pub(crate) fn find(&self, ts_ns: i64) -> Option<u64> {
        let index = self.count_until(ts_ns).checked_sub(1)?;
        (self.times.get(index) == ts_ns).then(|| self.bits(index))
    }

    fn bits(&self, index: usize) -> u64 {
        let number = self.values.get(index) as u64;
        if self.is_biased { (f64::from_bits(number) - BIAS).to_bits() } else { number }
    }

    /// The number of samples at or before `ts_ns`.
    fn count_until(&self, ts_ns: i64) -> usize {
        // No time is below the line, so the answer is at most this, and usually equal.
        let Line { start, slope, .. } = self.times.line;
        let mut high = match ts_ns.checked_sub(start) {
            Some(..0) => 0,
            Some(after) if after < slope.saturating_mul(self.count as i64) => after / slope + 1,
            _ => self.count as i64,
        } as usize;

        let mut low = 0;
        let mut middle = high.saturating_sub(1);
        while low < high {
            (low, high) =
                if self.times.get(middle) <= ts_ns { (middle + 1, high) } else { (low, middle) };
            middle = low.midpoint(high);
        }

        low
    }

    /// Appends the samples in `from_ns..=to_ns`.
    pub(super) fn append(&self, (from_ns, to_ns): (i64, i64), (times, values): Out<'_>) {
        let begin = from_ns.checked_sub(1).map_or(0, |before| self.count_until(before));
        let range = begin..self.count_until(to_ns).max(begin);
        let unit_ns = self.times.line.scale;
        let shift = self.values.line.scale.trailing_zeros();
        let time = |on_line: i64, units: u64| {
            on_line.wrapping_add(units.wrapping_mul(u64::from(unit_ns as u32)) as i64)
        };
        self.times.append(range.clone(), time, times);

        let float = move |on_line: i64, distance: u64| {
            f64::from_bits((on_line as u64).wrapping_add(distance << shift))
        };
        if self.is_biased {
            self.values.append(range, move |line, distance| float(line, distance) - BIAS, values);
        } else {
            self.values.append(range, float, values);
        }
    }
}
