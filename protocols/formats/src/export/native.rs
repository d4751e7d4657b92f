//! Writes VictoriaMetrics' native format, which [`crate::import::native`] describes.
//!
//! The values of a block are integers times one power of ten. A block ends before a value that
//! would cost another one a digit, so only the reader's arithmetic rounds. The format has no NaN
//! other than the staleness marker, which therefore stands for every NaN.

use crate::import::native::{DIFFERENCES, ESCAPE, SEPARATOR, STALE, UNROUNDED_BITS};
use crate::proto::zigzag;
use m3_metric::Labels;
use m3_metric::labels::{METRIC_NAME, write_varint};

/// Samples of a block. More could exceed VictoriaMetrics' limit on the bytes of a column.
const BLOCK_SAMPLES_MAX: usize = 8 << 10;
/// Digits that always fit an integer of a block.
const DIGITS_MAX: i32 = 18;
/// Readers divide by a power of ten, which must be finite.
const EXPONENT_MIN: i32 = -f64::MAX_10_EXP;

/// `digits` times ten to the power of `exponent`.
#[derive(Clone, Copy)]
struct Decimal {
    digits: i64,
    exponent: i32,
}

impl Decimal {
    /// The shortest one that reads back as `value`; `None` if the value needs no exponent.
    fn of(value: f64) -> Option<Self> {
        if !value.is_finite() {
            return None;
        }

        let mut buffer = zmij::Buffer::new();
        let text = buffer.format_finite(value.abs());
        let (number, exponent) = text.split_once('e').unwrap_or((text, "0"));
        let fraction = number.split_once('.').map_or("", |(_, fraction)| fraction);
        let mut exponent = exponent.parse::<i32>().ok()? - fraction.len() as i32;
        let digits = number.bytes().filter(u8::is_ascii_digit);
        let mut digits = digits.fold(0, |all, digit| all * 10 + i64::from(digit - b'0'));
        while digits != 0 && (digits % 10 == 0 || exponent < EXPONENT_MIN) {
            digits /= 10;
            exponent += 1;
        }

        (digits != 0)
            .then_some(Self { digits: if value < 0.0 { -digits } else { digits }, exponent })
    }

    /// The exponent of the first power of ten above it.
    fn magnitude(self) -> i32 {
        self.exponent + self.digits.abs().ilog10().cast_signed() + 1
    }
}

/// Appends what a stream begins with: the range of time of the samples that count, here all.
pub fn put_header(out: &mut Vec<u8>) {
    out.extend([i64::MIN, i64::MAX].into_iter().flat_map(|ms| zigzag(ms).to_be_bytes()));
}

/// Appends a block with the first of `points`, which are in order of time, and returns how many.
pub fn put_block(out: &mut Vec<u8>, labels: &Labels, points: &[(i64, f64)]) -> usize {
    let mut decimals = Vec::new();
    let mut range = None;

    for (_, value) in points.iter().take(BLOCK_SAMPLES_MAX) {
        let decimal = Decimal::of(*value);
        if let Some(decimal) = decimal {
            let (low, high) = range.unwrap_or((i32::MAX, i32::MIN));
            let low = low.min(decimal.exponent);
            let high = high.max(decimal.magnitude());
            if high - low > DIGITS_MAX {
                break;
            }
            range = Some((low, high));
        }
        decimals.push(decimal);
    }

    let points = &points[..decimals.len()];
    let (Some(first), Some(last)) = (points.first(), points.last()) else { return 0 };
    let scale = range.map_or(0, |(low, _)| low);
    let integer = |((_, value), decimal): (&(i64, f64), Option<Decimal>)| match decimal {
        Some(decimal) => decimal.digits * 10_i64.pow((decimal.exponent - scale).cast_unsigned()),
        None if value.is_nan() => STALE,
        // Zero, or an infinity, which is the largest or the smallest integer.
        None => *value as i64,
    };
    let integers: Vec<_> = points.iter().zip(decimals).map(integer).collect();

    put_part(out, |out| {
        put_text(out, labels.get(METRIC_NAME).unwrap_or_default());
        let others = labels.iter().filter(|(name, _)| *name != METRIC_NAME);
        others.flat_map(<[&str; 2]>::from).for_each(|text| put_text(out, text));
    });

    put_part(out, |out| {
        let head = [first.0, last.0, integers[0]].map(zigzag);
        for number in head.into_iter().chain([points.len() as u64, zigzag(scale.into())]) {
            write_varint(out, number);
        }
        out.extend([DIFFERENCES, DIFFERENCES, UNROUNDED_BITS]);
        put_column(out, points.windows(2).map(|pair| pair[1].0 - pair[0].0));
        put_column(out, integers.windows(2).map(|pair| pair[1].wrapping_sub(pair[0])));
    });
    points.len()
}

/// Appends what `put` appends, after its length.
fn put_part(out: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) {
    let at = out.len();
    out.extend([0; 4]);
    put(out);
    let len = (out.len() - at - 4) as u32;
    out[at..at + 4].copy_from_slice(&len.to_be_bytes());
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    for byte in text.bytes() {
        match byte {
            ..3 => out.extend([ESCAPE, b'0' + byte]),
            _ => out.push(byte),
        }
    }
    out.push(SEPARATOR);
}

fn put_column(out: &mut Vec<u8>, differences: impl Iterator<Item = i64>) {
    let mut column = Vec::new();
    differences.for_each(|difference| write_varint(&mut column, zigzag(difference)));
    write_varint(out, column.len() as u64);
    out.append(&mut column);
}
