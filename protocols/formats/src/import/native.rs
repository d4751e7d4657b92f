//! VictoriaMetrics' native format, which `vmctl vm-native` copies by default.
//!
//! A stream is a range of time (two zigzag numbers of 8 bytes), and then pairs of a series and a
//! block, each after its length in 4 bytes, all big-endian. A block is one of VictoriaMetrics'
//! storage: a header, and two columns of integers. A value is its integer times a power of ten.
//!
//! Format: `lib/protoparser/native` and `lib/storage/block.go` of VictoriaMetrics 1.x.

use super::record::{Fault, Step, is_storable};
use super::rows::Rows;
use crate::proto::unzigzag;
use crate::sink::CommonLabels;
use crate::zstd::ZstdDecoder;
use m3_metric::STALE_NAN_BITS;
use m3_metric::labels::METRIC_NAME;
use std::ops::RangeInclusive;

/// Bytes of a series or a block; VictoriaMetrics' limit.
const PART_BYTES_MAX: usize = 1 << 20;
/// Samples of a block; VictoriaMetrics' limit.
const BLOCK_SAMPLES_MAX: u64 = 16 << 10;
const VARINT_BYTES_MAX: usize = 10;
/// Ends each name and value of a series.
pub(crate) const SEPARATOR: u8 = 1;
/// Precedes the digit of a byte below 3.
pub(crate) const ESCAPE: u8 = 0;
/// The kind of column that has the differences between its integers, uncompressed.
pub(crate) const DIFFERENCES: u8 = 6;
/// The precision of a block whose integers are not rounded.
pub(crate) const UNROUNDED_BITS: u8 = 64;
/// The integer of a staleness marker.
pub(crate) const STALE: i64 = i64::MAX - 1;

#[derive(Default)]
pub(super) struct Parser {
    /// Blocks are sent whole, and this says which of their samples were asked for.
    wanted_ms: Option<RangeInclusive<i64>>,
    labels: CommonLabels,
    series: Vec<u8>,
    columns: Columns,
    times_ms: Vec<i64>,
    integers: Vec<i64>,
    values: Vec<f64>,
}

impl Parser {
    pub(super) fn read(&mut self, bytes: &[u8], is_last: bool, rows: &mut Rows) -> Step {
        let mut rest = bytes;
        match self.record(&mut rest, rows) {
            Some(result) => Step::Done(bytes.len() - rest.len(), result),
            None if is_last => {
                Step::Done(0, Err(Fault::corrupt("the input ends within the block")))
            }
            None => Step::Incomplete,
        }
    }

    /// `None` if the record is incomplete.
    fn record(&mut self, rest: &mut &[u8], rows: &mut Rows) -> Option<Result<(), Fault>> {
        let Some(wanted_ms) = self.wanted_ms.clone() else {
            let mut time = || take(rest).map(u64::from_be_bytes).map(unzigzag);
            self.wanted_ms = Some(time()?..=time()?);
            return Some(Ok(()));
        };

        let mut parts = [&[][..]; 2];
        for part in &mut parts {
            let len = u32::from_be_bytes(take(rest)?) as usize;
            if len > PART_BYTES_MAX {
                return Some(Err(Fault::corrupt(format!(
                    "a length of {len} bytes is over {PART_BYTES_MAX}: the input is not from \
                     VictoriaMetrics' /api/v1/export/native"
                ))));
            }
            *part = rest.split_off(..len)?;
        }

        Some(self.block(parts, &wanted_ms, rows))
    }

    fn block(
        &mut self,
        [series, block]: [&[u8]; 2],
        wanted_ms: &RangeInclusive<i64>,
        rows: &mut Rows,
    ) -> Result<(), Fault> {
        let scale =
            self.decode(block).ok_or_else(|| Fault::malformed("its samples are corrupt"))?;
        self.read_labels(series).ok_or_else(|| Fault::malformed("its labels are corrupt"))?;

        let first = self.times_ms.partition_point(|ms| ms < wanted_ms.start());
        let end = self.times_ms.partition_point(|ms| ms <= wanted_ms.end()).max(first);
        let written = self.labels.seal().and_then(|()| self.labels.write(&[], &mut self.series));
        written.map_err(|why| Fault::rejected(end - first, &why))?;

        let power = power_of_ten(scale.unsigned_abs());
        self.values.clear();
        self.values.extend(self.integers[first..end].iter().map(|integer| match *integer {
            i64::MAX => f64::INFINITY,
            i64::MIN => f64::NEG_INFINITY,
            STALE => f64::from_bits(STALE_NAN_BITS),
            0 => 0.0,
            integer if scale < 0 => integer as f64 / power,
            integer => integer as f64 * power,
        }));

        rows.push(&self.series, &self.times_ms[first..end], &self.values);
        Ok(())
    }

    /// Reads the columns of a block, and returns the exponent of its values.
    fn decode(&mut self, mut block: &[u8]) -> Option<i16> {
        let rest = &mut block;
        let first_ms = signed(rest)?;
        let last_ms = signed(rest)?;
        let first_value = signed(rest)?;
        let count = unsigned(rest).filter(|count| (1..=BLOCK_SAMPLES_MAX).contains(count))?;
        let scale = i16::try_from(signed(rest)?).ok()?;
        let [time_kind, value_kind, precision_bits] = take(rest)?;
        self.columns.read(rest, time_kind, (first_ms, count), &mut self.times_ms)?;
        self.columns.read(rest, value_kind, (first_value, count), &mut self.integers)?;

        if precision_bits < UNROUNDED_BITS {
            // The times were rounded, which may have changed their order.
            let mut floor = first_ms;
            for ms in &mut self.times_ms {
                floor = floor.max(*ms);
                *ms = floor.min(last_ms);
            }
            *self.times_ms.last_mut()? = last_ms;
        }

        let is_in_order = self.times_ms.is_sorted() && *self.times_ms.last()? <= last_ms;
        let is_valid = is_in_order && is_storable(first_ms) && is_storable(last_ms);
        (is_valid && first_ms <= last_ms && rest.is_empty()).then_some(scale)
    }

    /// Reads the metric's name, and then the name and value of each label.
    fn read_labels(&mut self, series: &[u8]) -> Option<()> {
        let mut texts = series.strip_suffix(&[SEPARATOR])?.split(|byte| *byte == SEPARATOR);
        self.labels.clear();
        self.labels.push(METRIC_NAME, &unescape(texts.next()?)?);
        while let Some(name) = texts.next() {
            self.labels.push(&unescape(name)?, &unescape(texts.next()?)?);
        }
        Some(())
    }
}

#[derive(Default)]
struct Columns {
    zstd: ZstdDecoder,
    decompressed: Vec<u8>,
}

impl Columns {
    /// Replaces `out` by a column of `count` integers that begins with `first`.
    fn read(
        &mut self,
        rest: &mut &[u8],
        kind: u8,
        (first, count): (i64, u64),
        out: &mut Vec<i64>,
    ) -> Option<()> {
        let len = usize::try_from(unsigned(rest)?).ok()?;
        let mut bytes = rest.split_off(..len)?;
        if matches!(kind, 1 | 4) {
            let limit = count as usize * VARINT_BYTES_MAX;
            self.zstd.decompress(bytes, limit, &mut self.decompressed).ok()?;
            bytes = &self.decompressed;
        }

        let mut delta = if kind == 2 { signed(&mut bytes)? } else { 0 };
        let mut value = first;
        out.clear();
        out.push(value);

        for _ in 1..count {
            delta = match kind {
                // A constant difference, or none.
                2 | 3 => delta,
                // Differences of differences.
                1 | 5 => delta.wrapping_add(signed(&mut bytes)?),
                4 | DIFFERENCES => signed(&mut bytes)?,
                _ => return None,
            };
            value = value.wrapping_add(delta);
            out.push(value);
        }

        bytes.is_empty().then_some(())
    }
}

/// Ten to the power of `exponent` as Go computes it, which rounds twice from 33 on. Values must
/// have the bits that VictoriaMetrics' own queries return.
fn power_of_ten(exponent: u16) -> f64 {
    let exact = |exponent: u16| format!("1e{exponent}").parse().unwrap_or(f64::INFINITY);
    exact(exponent / 32 * 32) * exact(exponent % 32)
}

fn unescape(text: &[u8]) -> Option<String> {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.iter().copied();
    while let Some(byte) = bytes.next() {
        out.push(match byte {
            ESCAPE => bytes.next()?.checked_sub(b'0').filter(|byte| *byte < 3)?,
            plain => plain,
        });
    }
    String::from_utf8(out).ok()
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn unsigned(rest: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for at in 0..VARINT_BYTES_MAX {
        let [byte] = take(rest)?;
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn signed(rest: &mut &[u8]) -> Option<i64> {
    unsigned(rest).map(unzigzag)
}
