//! The encoding of a series' samples in memory: one byte-aligned token per sample.
//!
//! A token is a control byte and the bytes that it announces. Its low three bits say how the time
//! follows from the previous sample, its high five bits how the value does:
//!
//! | time class | meaning | bytes |
//! |---|---|---|
//! | 0 | same step as before | 0 |
//! | 1, 2, 3 | step changed by an i8, i16, i32 | 1, 2, 4 |
//! | 4 | new step as i64 | 8 |
//! | 7 | run: that many samples with the same step and value; the high bits hold 1..=30, or 31 for a u16 that follows | 0 or 2 |
//!
//! | value class | meaning | bytes |
//! |---|---|---|
//! | 0 | same bits | 0 |
//! | 1..=6 | both are integers; difference as i8, i16, i24, i32, i48, i56 | 1, 2, 3, 4, 6, 7 |
//! | 8..=15 | bits XOR the bits before, the lowest zero bytes left out; class - 7 bytes | 1..=8 |
//!
//! Steps are in units of the stream's [`Unit`]. The first sample of a stream is stored apart, in
//! its [`Start`]. Always holds: decoding returns exactly the bits that were encoded.
//!
//! A closed stream may have another form, with columns of a fixed width (`fixed`).

mod columns;
pub(crate) mod fixed;

pub(crate) use columns::{ColumnDecoder, to_fixed};
use fixed::{FixedStream, is_fixed};

/// Times in nanoseconds, and as many values.
type Out<'a> = (&'a mut Vec<i64>, &'a mut Vec<f64>);

/// The coarsest exact unit of a stream's timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Every timestamp is a whole millisecond.
    Millisecond,
    /// Any nanosecond.
    Nanosecond,
}

impl Unit {
    /// The coarsest unit that holds `ts_ns` exactly.
    #[must_use]
    pub const fn of(ts_ns: i64) -> Self {
        if ts_ns % 1_000_000 == 0 { Self::Millisecond } else { Self::Nanosecond }
    }

    /// Nanoseconds in one unit.
    #[must_use]
    pub const fn ns(self) -> i64 {
        match self {
            Self::Millisecond => 1_000_000,
            Self::Nanosecond => 1,
        }
    }

    /// How many units `span_ns` is, if it is whole ones.
    #[inline]
    pub(crate) fn count(self, span_ns: i64) -> Option<i64> {
        match self {
            // Division by a constant compiles to a multiplication.
            Self::Millisecond => self.holds(span_ns).then_some(span_ns / 1_000_000),
            Self::Nanosecond => Some(span_ns),
        }
    }

    /// Whether the unit holds `ts_ns` exactly.
    #[must_use]
    pub const fn holds(self, ts_ns: i64) -> bool {
        matches!(self, Self::Nanosecond) || ts_ns % 1_000_000 == 0
    }
}

/// Longest token in bytes: control, i64 step, 8 value bytes.
pub const TOKEN_BYTES_MAX: usize = 17;

const CLASS_RUN: u8 = 7;
const RUN_INLINE_MAX: u16 = 30;
const VALUE_XOR: u8 = 8;

/// A token, as numbers that stay in registers. Loading a word from bytes that were just stored in
/// other pieces would stall the processor.
#[derive(Clone, Copy, Debug)]
pub struct Token {
    /// The first sixteen bytes, little-endian. Those after `len` are arbitrary.
    first: u128,
    /// The seventeenth byte.
    last: u8,
    len: u8,
}

impl Token {
    /// Never zero: every token has a control byte.
    #[inline]
    #[must_use]
    pub const fn size(self) -> usize {
        self.len as usize
    }

    #[inline]
    pub fn append_to(self, out: &mut Vec<u8>) {
        let mut bytes = [self.last; TOKEN_BYTES_MAX];
        bytes[..16].copy_from_slice(&self.first.to_le_bytes());
        out.extend_from_slice(&bytes[..self.size()]);
    }

    /// Writes the token at offset `at`, where it must fit, and may overwrite the bytes after it.
    /// Whole words are single stores; any other length would be a call.
    #[inline(always)]
    pub fn write<const N: usize>(self, out: &mut [u8; N], at: usize) {
        let head = self.first as u64;
        if self.len <= 8 {
            // Near the end the word begins earlier, and keeps the bytes before the token.
            let begin = at.min(N - 8);
            let kept_bits = 8 * (at - begin);
            let end = u64::from_le_bytes(*out.last_chunk().expect("it has room for a word"));
            let word = end & ((1 << kept_bits) - 1) | head << kept_bits;
            out[begin..begin + 8].copy_from_slice(&word.to_le_bytes());
        } else if self.len <= 16 {
            let skipped = self.size() - 8;
            let tail = (self.first >> (8 * skipped)) as u64;
            out[at..at + 8].copy_from_slice(&head.to_le_bytes());
            out[at + skipped..][..8].copy_from_slice(&tail.to_le_bytes());
        } else {
            out[at..at + 16].copy_from_slice(&self.first.to_le_bytes());
            out[at + 16] = self.last;
        }
    }
}

/// Encodes a run of `count` samples that repeat the previous step and value.
#[must_use]
#[inline]
pub fn encode_run(count: u16) -> Token {
    assert!(count > 0, "a run has samples");
    let (inline, len) = if count <= RUN_INLINE_MAX { (count as u8, 1) } else { (31, 3) };
    Token { first: u128::from(CLASS_RUN | inline << 3) | u128::from(count) << 8, last: 0, len }
}

/// Encodes a sample that follows one with `last_step` (in units) and `last_bits`.
#[must_use]
#[inline(always)]
pub fn encode(last_step: u32, step: i64, last_bits: u64, bits: u64) -> Token {
    let change = step.wrapping_sub(i64::from(last_step));
    let (time_class, time, time_len) = if change as i8 as i64 == change {
        (u8::from(change != 0), u64::from(change as u8), u8::from(change != 0))
    } else if change as i16 as i64 == change {
        (2, u64::from(change as u16), 2)
    } else if change as i32 as i64 == change {
        (3, u64::from(change as u32), 4)
    } else {
        (4, step.cast_unsigned(), 8)
    };

    let (value_class, value, value_len) = encode_value(last_bits, bits);
    let parts = u128::from(time) | u128::from(value) << (8 * time_len);
    let first = u128::from(time_class | value_class << 3) | parts << 8;
    Token { first, last: (value >> 56) as u8, len: 1 + time_len + value_len }
}

/// The class of a value, its bytes as a number, and how many of them count.
#[inline(always)]
fn encode_value(last_bits: u64, bits: u64) -> (u8, u64, u8) {
    if bits == last_bits {
        return (0, 0, 0);
    }
    if let (Some(last), Some(now)) = (integer(last_bits), integer(bits)) {
        let change = now - last;
        let width = 64 - (change.unsigned_abs() << 1 | 1).leading_zeros();
        // By the number of whole bytes in the width.
        let class = [1, 2, 3, 4, 5, 5, 6, 6][(width as usize / 8).min(7)];
        return (class, change.cast_unsigned(), VALUE_BYTES[usize::from(class)]);
    }

    let difference = bits ^ last_bits;
    let dropped = (difference.trailing_zeros() / 8) as u8;
    (VALUE_XOR + 7 - dropped, difference >> (8 * dropped), 8 - dropped)
}

/// The value as an integer, if it is one small enough that the difference of two fits an i56. Never
/// for -0.0.
#[inline]
fn integer(bits: u64) -> Option<i64> {
    let value = f64::from_bits(bits);
    let whole = value as i64;
    let exact = (whole as f64).to_bits() == bits;
    (exact && whole.unsigned_abs() < 1 << 53).then_some(whole)
}

/// Appends the samples of a stream that follow on its `start` to `out`.
pub fn encode_all(start: Start, rest: impl Iterator<Item = (i64, u64)>, out: &mut Vec<u8>) {
    let mut last_ts = start.ts_ns;
    let mut last_bits = start.bits;
    let mut last_step = 0u32;
    let mut run = 0;

    for (ts, bits) in rest {
        let step = ts.wrapping_sub(last_ts) / start.unit.ns();
        if step == i64::from(last_step) && bits == last_bits && run < u16::MAX {
            run += 1;
        } else {
            if run > 0 {
                encode_run(run).append_to(out);
                run = 0;
            }
            encode(last_step, step, last_bits, bits).append_to(out);
            last_step = u32::try_from(step).unwrap_or(0);
        }

        last_ts = ts;
        last_bits = bits;
    }

    if run > 0 {
        encode_run(run).append_to(out);
    }
}

/// Encodes `samples`, which begin with `start`, in the smaller form of a closed stream.
pub(crate) fn encode_closed(start: Start, samples: &[(i64, u64)]) -> Vec<u8> {
    let times: Vec<i64> = samples.iter().map(|(ts_ns, _)| *ts_ns).collect();
    let values: Vec<f64> = samples.iter().map(|(_, bits)| f64::from_bits(*bits)).collect();
    let mut fixed = fixed::encode(start.unit, &times, &values, samples.len() * TOKEN_BYTES_MAX);

    // The token of a changed value has two bytes at least.
    let changes = samples.windows(2).filter(|pair| pair[0].1 != pair[1].1).count();
    if let Some(fixed) = fixed.take_if(|fixed| fixed.len() <= 2 * changes) {
        return fixed;
    }

    let mut tokens = Vec::with_capacity(fixed.as_ref().map_or(0, Vec::len));
    encode_all(start, samples[1..].iter().copied(), &mut tokens);
    fixed.filter(|fixed| fixed.len() <= tokens.len()).unwrap_or(tokens)
}

/// The first sample of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    /// Nanoseconds since the epoch.
    pub ts_ns: i64,
    /// The value.
    pub bits: u64,
    /// The unit of all steps.
    pub unit: Unit,
}

/// A stream that cannot be decoded: memory corruption or a bug, never user input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptStream;

/// Calls `each` with the time (ns) and value bits of every sample of the stream, in order.
///
/// # Errors
/// [`CorruptStream`] if the bytes end inside a token or contain an unknown class.
pub fn decode(
    start: Start,
    mut bytes: &[u8],
    mut each: impl FnMut(i64, u64),
) -> Result<(), CorruptStream> {
    if is_fixed(bytes) {
        FixedStream::parse(start, bytes)?.samples().for_each(|(ts_ns, bits)| each(ts_ns, bits));
        return Ok(());
    }

    let mut decoder =
        Decoder { unit_ns: start.unit.ns(), ts: start.ts_ns, step: 0, bits: start.bits };
    each(start.ts_ns, start.bits);
    loop {
        decoder.usual_tokens(&mut bytes, &mut each);
        if bytes.is_empty() {
            return Ok(());
        }
        decoder.token(&mut bytes, &mut each)?;
    }
}

/// Like [`decode`], for untrusted tokens that claim to hold `count` samples.
///
/// # Errors
/// [`CorruptStream`] if they do not; `each` may have been called with excess samples.
pub fn decode_counted(
    start: Start,
    mut bytes: &[u8],
    count: usize,
    mut each: impl FnMut(i64, u64),
) -> Result<(), CorruptStream> {
    let mut decoder =
        Decoder { unit_ns: start.unit.ns(), ts: start.ts_ns, step: 0, bits: start.bits };
    let mut left = count.checked_sub(1).ok_or(CorruptStream)?;
    each(start.ts_ns, start.bits);

    while !bytes.is_empty() {
        // A few bytes can encode very many samples, so the count is checked periodically.
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        let mut rest = piece;
        let mut samples = 0;
        let mut counted = |ts, bits| {
            samples += 1;
            each(ts, bits);
        };
        decoder.usual_tokens(&mut rest, &mut counted);
        bytes = &bytes[piece.len() - rest.len()..];
        if rest.len() == piece.len() {
            decoder.token(&mut bytes, &mut counted)?;
        }
        left = left.checked_sub(samples).ok_or(CorruptStream)?;
    }

    if left == 0 { Ok(()) } else { Err(CorruptStream) }
}

/// Bytes of a stream that are decoded between two counts of its samples.
const PIECE_BYTES: usize = 4096;
/// Bytes that are read at once of a usual token: control, up to 4 of the step, 8 of the value.
const WINDOW: usize = 16;
/// Bytes of a step's change, by time class.
const STEP_BYTES: [u8; 4] = [0, 1, 2, 4];
/// Bytes of a value's part, by value class. Class 7 does not exist.
const VALUE_BYTES: [u8; 16] = [0, 1, 2, 3, 4, 6, 7, 0, 1, 2, 3, 4, 5, 6, 7, 8];

/// A search position in a stream, so that lookups in time order decode each token once.
#[derive(Clone, Copy, Debug)]
pub struct StreamCursor {
    /// Byte offset in the stream.
    at: usize,
    decoder: Decoder,
}

impl StreamCursor {
    /// The position after the first sample of a stream.
    #[must_use]
    pub const fn behind(start: Start) -> Self {
        let unit_ns = start.unit.ns();
        Self { at: 0, decoder: Decoder { unit_ns, ts: start.ts_ns, step: 0, bits: start.bits } }
    }

    /// Byte offset in the stream.
    #[must_use]
    pub const fn at(&self) -> usize {
        self.at
    }

    /// Whether a sample at `ts_ns` would be at or after this position.
    #[must_use]
    pub const fn leads_to(&self, ts_ns: i64) -> bool {
        self.decoder.ts <= ts_ns
    }

    /// Looks up the value at `ts_ns` in `rest`, the stream from this position on. The cursor stops
    /// before a run that reaches `ts_ns`, because a run at the end may still grow.
    pub fn find(&mut self, mut rest: &[u8], ts_ns: i64) -> Result<Option<u64>, CorruptStream> {
        while self.decoder.ts < ts_ns && !rest.is_empty() {
            let mut next = self.decoder;
            let mut after = rest;

            if rest[0] & 7 == CLASS_RUN {
                let count = Decoder::run(&mut after)?;
                let step_ns = next.step.wrapping_mul(next.unit_ns);
                next.ts = next.ts.wrapping_add(step_ns.wrapping_mul(i64::from(count)));
                if next.ts >= ts_ns {
                    let is_hit =
                        ts_ns.wrapping_sub(self.decoder.ts).checked_rem(step_ns) == Some(0);
                    return Ok(is_hit.then_some(next.bits));
                }
            } else {
                next.token(&mut after, &mut |_, _| {})?;
                if next.ts > ts_ns {
                    return Ok(None);
                }
            }

            self.at += rest.len() - after.len();
            self.decoder = next;
            rest = after;
        }
        Ok((self.decoder.ts == ts_ns).then_some(self.decoder.bits))
    }
}

/// The state that the next token is relative to.
#[derive(Clone, Copy, Debug)]
struct Decoder {
    unit_ns: i64,
    ts: i64,
    /// In units of the stream's [`Unit`].
    step: i64,
    bits: u64,
}

impl Decoder {
    /// Decodes tokens until there is an unusual one, or one near the end. What a token holds is
    /// cut out of whole words, because branches on its lengths would often be mispredicted.
    #[inline]
    fn usual_tokens(&mut self, bytes: &mut &[u8], each: &mut impl FnMut(i64, u64)) {
        let Self { unit_ns, mut ts, mut step, mut bits } = *self;
        // The value as an integer, if it is known to be one.
        let mut whole = None;

        while let Some(token) = bytes.first_chunk::<WINDOW>() {
            let time_class = token[0] & 7;
            let class = usize::from(token[0] >> 3);

            if time_class == CLASS_RUN && class < 31 {
                for _ in 0..class {
                    ts = ts.wrapping_add(step.wrapping_mul(unit_ns));
                    each(ts, bits);
                }
                *bytes = &bytes[1..];
                continue;
            }

            let Some(step_bytes) = STEP_BYTES.get(usize::from(time_class)) else { break };
            let value_at = usize::from(1 + step_bytes);
            let step_bytes = u32::from(*step_bytes);
            let changed = step + signed(word(token, 1), step_bytes);
            if u32::try_from(changed).is_err() {
                break;
            }

            let part = word(token, value_at);
            let Some(value_bytes) = VALUE_BYTES.get(class).map(|count| u32::from(*count)) else {
                break;
            };

            if class >= usize::from(VALUE_XOR) {
                bits ^= part << (64 - 8 * value_bytes);
                whole = None;
            } else if class > 0 {
                let Some(before) = whole.or_else(|| integer(bits)).filter(|_| class != 7) else {
                    break;
                };
                let value = before + signed(part, value_bytes);
                bits = (value as f64).to_bits();
                // Corrupt bytes may add up to more than a float holds exactly.
                whole = Some(value).filter(|value| value.unsigned_abs() < 1 << 53);
            }

            step = changed;
            ts = ts.wrapping_add(step.wrapping_mul(unit_ns));
            each(ts, bits);
            *bytes = &bytes[value_at + value_bytes as usize..];
        }

        *self = Self { unit_ns, ts, step, bits };
    }

    /// The length of the run that a token holds.
    #[inline]
    fn run(bytes: &mut &[u8]) -> Result<u16, CorruptStream> {
        let high = read(bytes, 1)? as u8 >> 3;
        if high == 31 { Ok(read(bytes, 2)? as u16) } else { Ok(u16::from(high)) }
    }

    /// Decodes one token of any kind.
    fn token(
        &mut self,
        bytes: &mut &[u8],
        each: &mut impl FnMut(i64, u64),
    ) -> Result<(), CorruptStream> {
        if bytes.first().is_some_and(|control| control & 7 == CLASS_RUN) {
            for _ in 0..Self::run(bytes)? {
                self.ts = self.ts.wrapping_add(self.step.wrapping_mul(self.unit_ns));
                each(self.ts, self.bits);
            }
            return Ok(());
        }

        let control = read(bytes, 1)? as u8;
        match control & 7 {
            0 => {}
            1 => self.step += i64::from(read(bytes, 1)? as i8),
            2 => self.step += i64::from(read(bytes, 2)? as i16),
            3 => self.step += i64::from(read(bytes, 4)? as i32),
            4 => self.step = read(bytes, 8)? as i64,
            _ => return Err(CorruptStream),
        }

        self.ts = self.ts.wrapping_add(self.step.wrapping_mul(self.unit_ns));
        self.bits = decode_value(control >> 3, self.bits, bytes)?;
        each(self.ts, self.bits);

        // A step that does not fit the hot line is written in full, and so is the step after it.
        if u32::try_from(self.step).is_err() {
            self.step = 0;
        }
        Ok(())
    }
}

/// Eight bytes of a window, as far as it goes.
#[inline]
fn word(window: &[u8; WINDOW], at: usize) -> u64 {
    window[at..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// The lowest `count` bytes, below eight, as a signed number.
#[inline]
const fn signed(word: u64, count: u32) -> i64 {
    let unused = 63 - 8 * count;
    ((word << unused << 1) as i64) >> unused >> 1
}

#[inline]
fn decode_value(class: u8, bits: u64, bytes: &mut &[u8]) -> Result<u64, CorruptStream> {
    let count = match class {
        0 => return Ok(bits),
        1..=4 => class as usize,
        5 => 6,
        6 => 7,
        8..=15 => {
            let count = (class - VALUE_XOR) as usize + 1;
            return Ok(bits ^ read(bytes, count)? << (8 * (8 - count)));
        }
        _ => return Err(CorruptStream),
    };

    let unused = 64 - 8 * count as u32;
    let change = ((read(bytes, count)? << unused) as i64) >> unused;
    let value = integer(bits).ok_or(CorruptStream)? + change;
    Ok((value as f64).to_bits())
}

#[inline]
fn read(bytes: &mut &[u8], count: usize) -> Result<u64, CorruptStream> {
    let (head, tail) = bytes.split_at_checked(count).ok_or(CorruptStream)?;
    let mut word = [0u8; 8];
    word[..count].copy_from_slice(head);
    *bytes = tail;
    Ok(u64::from_le_bytes(word))
}

#[cfg(test)]
mod tests;
