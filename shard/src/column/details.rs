//! Encodes the [`Details`] of a series' samples, which precede its value column.
//!
//! Each sample has a start time, encoded like a timestamp column. A counter without resets takes
//! about ten bytes in total. Stamps are encoded the same way, and are as small for out-of-order
//! samples from one request.

use super::bits::{Source, write_varint};
use super::{CorruptColumn, times};
use m3_metric::Details;
use std::ops::Range;

/// The first byte of a value column that is preceded by start times.
const KIND: u8 = 6 << 5;
/// The first byte of a value column that is preceded by stamps, and then possibly start times.
const KIND_STAMPS: u8 = 7 << 5;

/// The columns that precede the values. Each is empty if no sample has that detail.
#[derive(Clone, Copy, Debug)]
pub struct DetailColumns<'a> {
    stamps: &'a [u8],
    starts: &'a [u8],
}

/// Prepends the details of all samples to the column `values`.
#[must_use]
pub fn join(values: &[u8], all: &[Details]) -> Vec<u8> {
    let mut out = Vec::new();
    write_part(KIND_STAMPS, all.iter().map(|details| details.stamp_ms), &mut out);
    write_part(KIND, all.iter().map(|details| details.start_ms), &mut out);
    out.extend_from_slice(values);
    out
}

fn write_part(kind: u8, each_ms: impl Iterator<Item = i64> + Clone, out: &mut Vec<u8>) {
    if each_ms.clone().all(|ms| ms == 0) {
        return;
    }
    let mut part = Vec::new();
    times::encode(&each_ms.collect::<Vec<_>>(), &mut part);
    out.push(kind);
    write_varint(part.len() as u64, out);
    out.extend_from_slice(&part);
}

/// Splits a column into the values and the details, which most series lack.
#[inline]
pub fn split(column: &[u8]) -> Result<(&[u8], DetailColumns<'_>), CorruptColumn> {
    let mut source = Source(column);
    let stamps = read_part(KIND_STAMPS, &mut source)?;
    let starts = read_part(KIND, &mut source)?;
    Ok((source.0, DetailColumns { stamps, starts }))
}

#[inline]
fn read_part<'a>(kind: u8, source: &mut Source<'a>) -> Result<&'a [u8], CorruptColumn> {
    let Some(rest) = source.0.strip_prefix(&[kind]) else { return Ok(&[]) };
    source.0 = rest;
    source.part()
}

impl DetailColumns<'_> {
    /// Decodes the details at the positions `range` of `count` samples; start times only if
    /// requested. `None` if there are none.
    #[inline]
    pub fn decode(
        self,
        count: usize,
        range: Range<usize>,
        wants_starts: bool,
    ) -> Result<Option<Vec<Details>>, CorruptColumn> {
        let starts = if wants_starts { self.starts } else { &[] };
        if self.stamps.is_empty() && starts.is_empty() {
            return Ok(None);
        }

        let starts = decode_part(starts, count, range.clone())?;
        let both = starts.into_iter().zip(decode_part(self.stamps, count, range)?);
        Ok(Some(both.map(|(start_ms, stamp_ms)| Details { start_ms, stamp_ms }).collect()))
    }
}

fn decode_part(part: &[u8], count: usize, range: Range<usize>) -> Result<Vec<i64>, CorruptColumn> {
    if part.is_empty() {
        return Ok(vec![0; range.len()]);
    }
    let mut each_ms = Vec::with_capacity(range.len());
    times::decode_range(part, count, range, &mut each_ms)?;
    Ok(each_ms)
}
