//! Encodes series for transfer to another replica, which merges them with its own. Labels and
//! samples keep their storage encoding.
//!
//! The series follow each other. Numbers of one byte or more are varints:
//!
//! | bytes | |
//! |---|---|
//! | 4 | the hash of the series' id, little-endian |
//! | 1.. | the length of its labels |
//! | | its labels, canonical |
//! | 1.. | the length of its samples |
//! | | its samples |
//!
//! Samples are a [`crate::codec`] stream preceded by its start: the unit (0: milliseconds, 1:
//! nanoseconds), the number of samples, the time of the first one (zigzag) and its value (8 bytes).
//! Histograms and details surround it as they do around a column of a block file.
//!
//! Always holds: decoding accepts any input. It returns [`CorruptPack`] or some samples, and never
//! panics.

use crate::codec::{self, Start, Unit};
use crate::column::bits::{Source, zigzag};
use crate::column::{CorruptColumn, details, histograms};
use crate::runs::Runs;
use m3_metric::labels::{is_canonical, write_varint};
use m3_metric::wire::{Reader, Wire, WireError};

/// Most samples of one series, which take 1 GiB when they are read.
pub const SAMPLES_MAX: usize = 1 << 26;

/// Packed series that cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptPack;

impl From<CorruptColumn> for CorruptPack {
    fn from(_: CorruptColumn) -> Self {
        Self
    }
}

/// Series with their samples.
#[derive(Clone, Debug, Default)]
pub struct PackedSeries {
    bytes: Vec<u8>,
    /// A reusable buffer in which the samples of one series are encoded.
    scratch: Vec<u8>,
}

/// One packed series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackedEntry<'a> {
    /// The hash of the series id.
    pub hash: u32,
    pub labels: &'a [u8],
    samples: &'a [u8],
}

impl PackedSeries {
    /// Parses bytes that [`Self::as_bytes`] produced.
    ///
    /// # Errors
    /// If the framing is invalid. Samples are validated only when they are read.
    pub fn parse(bytes: Vec<u8>) -> Result<Self, CorruptPack> {
        let mut source = Source(&bytes);
        while !source.0.is_empty() {
            PackedEntry::parse(&mut source)?;
        }
        Ok(Self { bytes, scratch: Vec::new() })
    }

    /// The encoding of all series.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Adds a series with its samples, on which [`Runs::finalize`] must have been called. A series
    /// without samples is left out.
    ///
    /// # Errors
    /// The number of its samples, if there are more than [`SAMPLES_MAX`].
    pub fn push(&mut self, hash: u32, labels: &[u8], samples: &Runs) -> Result<(), usize> {
        if samples.times().is_empty() {
            return Ok(());
        }
        if samples.times().len() > SAMPLES_MAX {
            return Err(samples.times().len());
        }

        self.scratch.clear();
        write_stream(samples, &mut self.scratch);
        if !samples.histograms().is_empty() {
            self.scratch = histograms::join(&self.scratch, samples.histograms());
        }
        if samples.details().iter().any(|details| !details.is_none()) {
            self.scratch = details::join(&self.scratch, samples.details());
        }

        self.bytes.extend_from_slice(&hash.to_le_bytes());
        for part in [labels, &self.scratch] {
            write_varint(&mut self.bytes, part.len() as u64);
            self.bytes.extend_from_slice(part);
        }

        Ok(())
    }

    /// Each series with its offset, for [`Self::at`].
    pub fn iter(&self) -> impl Iterator<Item = (usize, PackedEntry<'_>)> {
        let mut source = Source(&self.bytes);
        std::iter::from_fn(move || {
            let place = self.bytes.len() - source.0.len();
            PackedEntry::parse(&mut source).ok().map(|one| (place, one))
        })
    }

    /// The series at an offset from [`Self::iter`].
    #[must_use]
    pub fn at(&self, place: usize) -> Option<PackedEntry<'_>> {
        PackedEntry::parse(&mut Source(self.bytes.get(place..)?)).ok()
    }
}

impl Wire for PackedSeries {
    fn write(&self, out: &mut Vec<u8>) {
        self.bytes.len().write(out);
        out.extend_from_slice(&self.bytes);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let len = from.len(1)?;
        let all = Self::parse(from.take(len)?.to_vec());
        let are_series = |all: &Self| all.iter().all(|(_, one)| is_canonical(one.labels));
        all.ok().filter(are_series).ok_or(WireError::Malformed("packed series"))
    }
}

impl<'a> PackedEntry<'a> {
    fn parse(source: &mut Source<'a>) -> Result<Self, CorruptPack> {
        let (hash, rest) = source.0.split_first_chunk().ok_or(CorruptPack)?;
        source.0 = rest;
        let hash = u32::from_le_bytes(*hash);
        Ok(Self { hash, labels: source.part()?, samples: source.part()? })
    }

    /// Replaces the content of `out` by this series' samples in `from_ns..=to_ns`. The caller need
    /// not call [`Runs::finalize`] afterwards.
    pub fn read(&self, (from_ns, to_ns): (i64, i64), out: &mut Runs) -> Result<(), CorruptPack> {
        out.clear();
        let (rest, of_details) = details::split(self.samples)?;
        let (stream, of_histograms) = histograms::split(rest)?;
        let mut source = Source(stream);
        let unit = match source.byte()? {
            0 => Unit::Millisecond,
            1 => Unit::Nanosecond,
            _ => return Err(CorruptPack),
        };

        let count = usize::try_from(source.varint()?).map_err(|_| CorruptPack)?;
        let ts_ns = source.signed()?;
        let (bits, tokens) = source.0.split_first_chunk().ok_or(CorruptPack)?;
        let start = Start { ts_ns, bits: u64::from_le_bytes(*bits), unit };
        if count == 0 || count > SAMPLES_MAX {
            return Err(CorruptPack);
        }

        let (times, values) = out.run_mut();
        codec::decode_counted(start, tokens, count, |ts_ns, bits| {
            times.push(ts_ns);
            values.push(f64::from_bits(bits));
        })
        .map_err(|_| CorruptPack)?;
        if !out.times().is_sorted_by(|a, b| a < b) {
            return Err(CorruptPack);
        }

        if let Some(all) = of_details.decode(count, 0..count, out.wants_details())? {
            let times_ns = out.times().to_vec();
            out.push_each_details(&times_ns, &all);
        }
        if let Some(last_ns) = from_ns.checked_sub(1) {
            out.remove(i64::MIN, last_ns);
        }
        if let Some(first_ns) = to_ns.checked_add(1) {
            out.remove(first_ns, i64::MAX);
        }

        out.end();
        histograms::read(of_histograms, (from_ns, to_ns), |ts_ns, histogram| {
            out.push_histogram(ts_ns, histogram.clone());
        })?;
        out.finalize();
        Ok(())
    }
}

fn write_stream(samples: &Runs, out: &mut Vec<u8>) {
    let times = samples.times();
    let first = times[0];
    let last = times[times.len() - 1];
    let is_whole = |ts_ns: &i64| Unit::Millisecond.holds(*ts_ns);

    // Milliseconds cannot be used if the time span overflows an `i64`. Steps in nanoseconds wrap
    // around, so they always work.
    let is_short = last.checked_sub(first).is_some();
    let unit =
        if is_short && times.iter().all(is_whole) { Unit::Millisecond } else { Unit::Nanosecond };
    out.push(u8::from(unit == Unit::Nanosecond));
    write_varint(out, times.len() as u64);
    write_varint(out, zigzag(first));

    let bits = samples.values()[0].to_bits();
    out.extend_from_slice(&bits.to_le_bytes());
    codec::encode_all(Start { ts_ns: first, bits, unit }, samples.samples().skip(1), out);
}

#[cfg(test)]
mod tests;
