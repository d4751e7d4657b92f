//! A series as chunks of up to 120 samples, in the encodings of Prometheus' storage.
//!
//! Floats: delta-of-delta timestamps and XOR-encoded values. Native histograms: the chunk begins
//! with the bucket layout of its histograms; integers are delta-of-delta encoded, floats
//! XOR-encoded. All of it is one bit stream.
//!
//! Always holds: chunks ascend in time and do not overlap. In a chunk of histograms that are not
//! gauges no count decreases, because readers assume that there is no counter reset within a chunk.
//!
//! Format: the number of samples (16 bits, big endian); for histograms a byte with what is known
//! about a reset before the first; the bits, highest first. `tsdb/docs/format/chunks.md` of
//! Prometheus has it in pictures.

pub mod decode;

use crate::histogram::integer;
use crate::proto::zigzag;
use m3_metric::histogram::{Buckets, SCHEMA_CUSTOM};
use m3_metric::labels::write_varint;
use m3_metric::value::Series;
use m3_metric::{Histogram, ResetHint};

pub const CHUNK_SAMPLES_MAX: usize = 120;
/// Bucket counts in a chunk of histograms, so that huge ones make no huge chunk. A count takes nine
/// bytes at most.
const CHUNK_BUCKETS_MAX: usize = 1 << 16;

/// The encoding of a chunk, with its number in `prometheus.Chunk`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Floats.
    Xor = 1,
    /// Native histograms with integer counts.
    Histogram = 2,
    /// Native histograms with float counts.
    FloatHistogram = 3,
}

/// Some successive samples of a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The time of the first sample, in milliseconds since the epoch.
    pub min_ms: i64,
    /// The time of the last sample, in milliseconds since the epoch.
    pub max_ms: i64,
    pub encoding: Encoding,
    pub data: Vec<u8>,
}

/// The samples of `series` as chunks, from the first to the last.
pub fn chunks(series: &Series) -> impl Iterator<Item = Chunk> + '_ {
    let mut points = series.points.as_slice();
    let mut histograms = series.histograms.as_slice();

    std::iter::from_fn(move || {
        let next_ms = histograms.first().map(|(ms, _)| *ms);
        let is_before = |(ms, _): &&(i64, f64)| next_ms.is_none_or(|next| *ms < next);
        let count = points.iter().take(CHUNK_SAMPLES_MAX).take_while(is_before).count();
        if count > 0 {
            let (taken, rest) = points.split_at(count);
            points = rest;
            return Some(of_floats(taken));
        }

        histograms.first()?;
        let next_ms = points.first().map(|(ms, _)| *ms);
        let (count, layout) = alike(histograms, next_ms);
        let (taken, rest) = histograms.split_at(count);
        histograms = rest;
        Some(of_histograms(taken, &layout))
    })
}

/// A stream of bits, each number with its highest bit first.
#[derive(Debug, Default)]
struct Bits {
    bytes: Vec<u8>,
    /// Bits of the last byte that are not written yet.
    free: u32,
}

impl Bits {
    /// Appends the `count` lowest bits of `value`.
    fn push(&mut self, value: u64, count: u32) {
        let mut left = count;
        while left > 0 {
            if self.free == 0 {
                self.bytes.push(0);
                self.free = 8;
            }

            let taken = left.min(self.free);
            left -= taken;
            self.free -= taken;

            let part = (value >> left) & ((1 << taken) - 1);
            if let Some(last) = self.bytes.last_mut() {
                *last |= (part << self.free).to_le_bytes()[0];
            }
        }
    }

    /// Appends a varint of whole bytes.
    fn varint(&mut self, value: u64) {
        let mut bytes = Vec::with_capacity(10);
        write_varint(&mut bytes, value);
        bytes.iter().for_each(|byte| self.push(u64::from(*byte), 8));
    }

    /// Appends `value` in the shortest of the sizes that `sizes` lists: each with its prefix, the
    /// prefix's length, and the bits of the value. The last one holds every value.
    fn sized(&mut self, value: i64, sizes: &[(u64, u32, u32)]) {
        for &(prefix, prefix_bits, bits) in sizes {
            let half = 1_i64 << (bits - 1).min(62);
            if bits == 64 || (1 - half..=half).contains(&value) {
                self.push(prefix, prefix_bits);
                return self.push(value.cast_unsigned(), bits);
            }
        }
    }

    /// Appends an integer in 1 bit, or in 5 to 72.
    fn int(&mut self, value: i64) {
        if value == 0 {
            return self.push(0, 1);
        }
        self.sized(value, &INT_SIZES);
    }

    /// Appends an unsigned integer, for which each size holds larger values than for a signed one.
    fn uint(&mut self, value: u64) {
        if value == 0 {
            return self.push(0, 1);
        }
        let length = 64 - value.leading_zeros();
        if let Some(&(prefix, prefix_bits, bits)) = INT_SIZES.iter().find(|size| length <= size.2) {
            self.push(prefix, prefix_bits);
            self.push(value, bits);
        }
    }
}

/// The sizes of integers in chunks of histograms.
const INT_SIZES: [(u64, u32, u32); 8] = [
    (0b10, 2, 3),
    (0b110, 3, 6),
    (0b1110, 4, 9),
    (0b1_1110, 5, 12),
    (0b11_1110, 6, 18),
    (0b111_1110, 7, 25),
    (0b1111_1110, 8, 56),
    (0b1111_1111, 8, 64),
];

/// The sizes of changes of the time between floats.
const TIME_SIZES: [(u64, u32, u32); 4] =
    [(0b10, 2, 14), (0b110, 3, 17), (0b1110, 4, 20), (0b1111, 4, 64)];

/// The state of an XOR-encoded float.
#[derive(Clone, Copy, Debug, Default)]
struct XorFloat {
    bits: u64,
    /// Zeros around the bits that were written last; `None` before any were.
    window: Option<(u32, u32)>,
}

impl XorFloat {
    const fn new(value: f64) -> Self {
        Self { bits: value.to_bits(), window: None }
    }

    fn put(&mut self, out: &mut Bits, value: f64) {
        let changed = self.bits ^ value.to_bits();
        self.bits = value.to_bits();
        if changed == 0 {
            return out.push(0, 1);
        }

        // Five bits hold the number of leading zeros.
        let leading = changed.leading_zeros().min(31);
        let trailing = changed.trailing_zeros();
        if let Some((before, after)) = self.window
            && leading >= before
            && trailing >= after
        {
            out.push(0b10, 2);
            return out.push(changed >> after, 64 - before - after);
        }

        self.window = Some((leading, trailing));
        let length = 64 - leading - trailing;
        out.push(0b11, 2);
        out.push(u64::from(leading), 5);

        // 64 does not fit into six bits, and is written as the zero that cannot occur.
        out.push(u64::from(length % 64), 6);
        out.push(changed >> trailing, length);
    }
}

/// The state of a delta-of-delta encoded integer.
#[derive(Clone, Copy, Debug, Default)]
struct DeltaOfDelta {
    value: i64,
    change: i64,
}

impl DeltaOfDelta {
    const fn new(value: i64) -> Self {
        Self { value, change: 0 }
    }

    /// Advances to `value` and returns its delta of delta.
    const fn next(&mut self, value: i64) -> i64 {
        let change = value.wrapping_sub(self.value);
        let differs = change.wrapping_sub(self.change);
        *self = Self { value, change };
        differs
    }
}

fn finish(encoding: Encoding, times: (i64, i64), count: usize, mut data: Vec<u8>) -> Chunk {
    let count = u16::try_from(count).expect("a chunk has few samples");
    data[..2].copy_from_slice(&count.to_be_bytes());
    Chunk { min_ms: times.0, max_ms: times.1, encoding, data }
}

fn of_floats(points: &[(i64, f64)]) -> Chunk {
    let (first_ms, first) = points[0];
    let mut out = Bits { bytes: vec![0; 2], free: 0 };
    out.varint(zigzag(first_ms));
    out.push(first.to_bits(), 64);

    let mut time = DeltaOfDelta::new(first_ms);
    let mut value = XorFloat::new(first);
    for (index, &(ms, next)) in points[1..].iter().enumerate() {
        let differs = time.next(ms);
        match (index, differs) {
            (0, _) => out.varint(differs.cast_unsigned()),
            (_, 0) => out.push(0, 1),
            _ => out.sized(differs, &TIME_SIZES),
        }
        value.put(&mut out, next);
    }

    finish(Encoding::Xor, (first_ms, time.value), points.len(), out.bytes)
}

/// The indexes of all buckets that a chunk's histograms have on each side.
#[derive(Clone, Debug, Default)]
struct Layout {
    positive: Vec<i32>,
    negative: Vec<i32>,
}

impl Layout {
    fn add(&mut self, histogram: &Histogram) {
        let sides =
            [(&mut self.positive, &histogram.positive), (&mut self.negative, &histogram.negative)];
        for (known, side) in sides {
            if side.iter().any(|(index, _)| known.binary_search(index).is_err()) {
                known.extend(side.iter().map(|(index, _)| *index));
                known.sort_unstable();
                known.dedup();
            }
        }
    }

    const fn len(&self) -> usize {
        self.positive.len() + self.negative.len()
    }

    /// The counts of all its buckets in a histogram: first the positive ones, then the negative.
    fn counts(&self, histogram: &Histogram) -> impl Iterator<Item = f64> {
        let side = |known: &[i32], side: &Buckets| {
            let mut counts = vec![0.0; known.len()];
            for (index, count) in side {
                if let Ok(at) = known.binary_search(index) {
                    counts[at] = *count;
                }
            }
            counts
        };
        let positive = side(&self.positive, &histogram.positive);
        positive.into_iter().chain(side(&self.negative, &histogram.negative))
    }
}

/// How many of the first histograms fit into one chunk, those before `until_ms`, and their buckets.
fn alike(histograms: &[(i64, Histogram)], until_ms: Option<i64>) -> (usize, Layout) {
    let mut layout = Layout::default();
    layout.add(&histograms[0].1);

    let mut count = 1;
    for pair in histograms.windows(2).take(CHUNK_SAMPLES_MAX - 1) {
        let [(_, before), (ms, next)] = pair else { break };
        if until_ms.is_some_and(|until| *ms >= until) || !continues(before, next) {
            break;
        }

        let mut wider = layout.clone();
        wider.add(next);
        if (count + 1) * wider.len() > CHUNK_BUCKETS_MAX {
            break;
        }

        layout = wider;
        count += 1;
    }

    (count, layout)
}

/// Whether `next` can follow `before` in a chunk.
fn continues(before: &Histogram, next: &Histogram) -> bool {
    let is_gauge = next.reset_hint == ResetHint::Gauge;
    let is_same_kind = before.schema == next.schema
        && before.zero_threshold.to_bits() == next.zero_threshold.to_bits()
        && before.bounds == next.bounds
        && before.is_of_integers() == next.is_of_integers()
        && is_gauge == (before.reset_hint == ResetHint::Gauge);
    is_same_kind && (is_gauge || next.reset_hint != ResetHint::Reset && !falls(before, next))
}

/// Whether a count is lower than before, which is a counter reset.
fn falls(before: &Histogram, next: &Histogram) -> bool {
    let side_falls = |before: &Buckets, next: &Buckets| {
        before.iter().any(|(index, count)| {
            let at = next.binary_search_by_key(index, |bucket| bucket.0);
            at.map_or(0.0, |at| next[at].1) < *count
        })
    };
    next.count < before.count
        || next.zero_count < before.zero_count
        || side_falls(&before.positive, &next.positive)
        || side_falls(&before.negative, &next.negative)
}

fn of_histograms(histograms: &[(i64, Histogram)], layout: &Layout) -> Chunk {
    let (first_ms, first) = &histograms[0];
    let reset = match first.reset_hint {
        ResetHint::Unknown => 0,
        ResetHint::NoReset => 0b0100_0000,
        ResetHint::Reset => 0b1000_0000,
        ResetHint::Gauge => 0b1100_0000,
    };
    let mut out = Bits { bytes: vec![0, 0, reset], free: 0 };
    put_layout(&mut out, first, layout);
    out.int(*first_ms);

    let encoding = if first.is_of_integers() {
        put_integers(&mut out, histograms, layout);
        Encoding::Histogram
    } else {
        put_floats(&mut out, histograms, layout);
        Encoding::FloatHistogram
    };
    let last_ms = histograms.last().map_or(*first_ms, |(ms, _)| *ms);
    finish(encoding, (*first_ms, last_ms), histograms.len(), out.bytes)
}

/// Appends what all histograms of a chunk have in common.
fn put_layout(out: &mut Bits, first: &Histogram, layout: &Layout) {
    put_zero_threshold(out, first.zero_threshold);
    out.int(i64::from(first.schema));

    for side in [&layout.positive, &layout.negative] {
        let spans = || side.chunk_by(|a, b| a.checked_add(1) == Some(*b));
        out.uint(spans().count() as u64);
        let mut next = 0;
        for span in spans() {
            out.uint(span.len() as u64);
            out.int(i64::from(span[0]) - next);
            next = i64::from(span[0]) + span.len() as i64;
        }
    }

    if first.schema == SCHEMA_CUSTOM {
        out.uint(first.bounds.len() as u64);
        first.bounds.iter().for_each(|bound| put_bound(out, *bound));
    }
}

/// Appends the width of the zero bucket: in one byte if it is zero or a usual power of two.
fn put_zero_threshold(out: &mut Bits, threshold: f64) {
    const EXPONENT_BIAS: i64 = 1022;
    let bits = threshold.to_bits();
    let exponent = (bits >> 52).cast_signed() - EXPONENT_BIAS;
    let fraction = bits << 12;
    if threshold == 0.0 {
        out.push(0, 8);
    } else if fraction == 0 && (-242..=11).contains(&exponent) {
        out.push((exponent + 243).cast_unsigned(), 8);
    } else {
        out.push(255, 8);
        out.push(bits, 64);
    }
}

/// Appends the bound of a bucket: short if it is a small multiple of 0.001.
fn put_bound(out: &mut Bits, bound: f64) {
    const THOUSANDTHS_MAX: f64 = 33_554_430.0;
    let thousandths = bound * 1000.0;
    let whole = thousandths.round();
    if (0.0..=THOUSANDTHS_MAX).contains(&thousandths) && whole / 1000.0 == bound {
        out.uint(integer(whole) + 1);
    } else {
        out.push(0, 1);
        out.push(bound.to_bits(), 64);
    }
}

/// Appends the contents of histograms with integer counts, and the timestamps of all but the first.
/// A bucket is encoded as the difference to the previous bucket's count.
fn put_integers(out: &mut Bits, histograms: &[(i64, Histogram)], layout: &Layout) {
    let steps = |histogram: &Histogram| {
        let counts = layout.counts(histogram).map(|count| integer(count).cast_signed());
        let mut before = 0;
        let step = |(at, count): (usize, i64)| {
            // The deltas restart on the negative side.
            let from = if at == layout.positive.len() { 0 } else { before };
            before = count;
            count - from
        };
        counts.enumerate().map(step).collect::<Vec<_>>()
    };

    let (first_ms, first) = &histograms[0];
    out.uint(integer(first.count));
    out.uint(integer(first.zero_count));
    out.push(first.sum.to_bits(), 64);

    let begin = |count: f64| DeltaOfDelta::new(integer(count).cast_signed());
    let mut time = DeltaOfDelta::new(*first_ms);
    let mut sum = XorFloat::new(first.sum);
    let mut count = begin(first.count);
    let mut zeros = begin(first.zero_count);
    let mut buckets: Vec<DeltaOfDelta> = steps(first).into_iter().map(DeltaOfDelta::new).collect();
    buckets.iter().for_each(|bucket| out.int(bucket.value));

    for (ms, histogram) in &histograms[1..] {
        out.int(time.next(*ms));
        out.int(count.next(integer(histogram.count).cast_signed()));
        out.int(zeros.next(integer(histogram.zero_count).cast_signed()));
        sum.put(out, histogram.sum);
        for (bucket, step) in buckets.iter_mut().zip(steps(histogram)) {
            out.int(bucket.next(step));
        }
    }
}

/// Appends the contents of histograms with float counts, which are not delta-encoded.
fn put_floats(out: &mut Bits, histograms: &[(i64, Histogram)], layout: &Layout) {
    let (first_ms, first) = &histograms[0];
    let mut time = DeltaOfDelta::new(*first_ms);
    let mut held: Vec<XorFloat> = numbers(first, layout).map(XorFloat::new).collect();
    held.iter().for_each(|number| out.push(number.bits, 64));
    for (ms, histogram) in &histograms[1..] {
        out.int(time.next(*ms));
        for (held, number) in held.iter_mut().zip(numbers(histogram, layout)) {
            held.put(out, number);
        }
    }
}

/// The numbers of a histogram with float counts, in the order of its chunk.
fn numbers<'a>(histogram: &'a Histogram, layout: &'a Layout) -> impl Iterator<Item = f64> + 'a {
    let Histogram { count, zero_count, sum, .. } = *histogram;
    [count, zero_count, sum].into_iter().chain(layout.counts(histogram))
}

#[cfg(test)]
mod tests;
