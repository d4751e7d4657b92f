//! Decodes a stream in memory into columns, which is half of the work of a query.
//!
//! A table says what each control byte announces, so the usual token takes no branch that depends
//! on it. Streams of integers and of other values have a loop each. A long run takes no time
//! outside of the range requested.
//!
//! Always holds: the samples are those that [`super::decode`] gives.

use super::fixed::{self, FixedStream, is_fixed};
use super::{CLASS_RUN, CorruptStream, Decoder, STEP_BYTES, Start, VALUE_BYTES, VALUE_XOR};
use super::{Out, WINDOW, integer, word};

/// Samples decoded per chunk, before those in the range are copied out.
const CHUNK: usize = 160;
/// The longest run that is expanded without branching on its length.
const SHORT_RUN: usize = 8;
/// An invalid control byte. It pads the stream, so that whole windows can be read up to its end.
const END: u8 = 5;

/// A signed number in the lowest bytes of a word.
#[derive(Clone, Copy)]
struct Signed {
    mask: u64,
    sign: u64,
}

impl Signed {
    const fn of(bytes: u8) -> Self {
        let above = 1 << (8 * bytes);
        Self { mask: above - 1, sign: above >> 1 }
    }

    #[inline(always)]
    const fn read(&self, word: u64) -> i64 {
        (word & self.mask ^ self.sign).wrapping_sub(self.sign) as i64
    }
}

/// What each control byte announces.
struct Table {
    /// The length of the token in a stream of other values, and in one of integers; zero if it is
    /// not usual there.
    len: [[u8; 256]; 2],
    value_at: [u8; 256],
    step: [Signed; 256],
    difference: [Signed; 256],
    /// Moves the bytes of an XOR to the top of a word.
    xor_factor: [u64; 256],
}

static TABLE: Table = {
    let none = [Signed::of(0); 256];
    let len = [[0; 256]; 2];
    let value_at = [0; 256];
    let xor_factor = [0; 256];
    let mut table = Table { len, value_at, step: none, difference: none, xor_factor };
    let mut control = 0;
    while control < 128 {
        let time_class = control & 7;
        let class = control >> 3;
        if time_class < STEP_BYTES.len() && class != 7 {
            let step_bytes = STEP_BYTES[time_class];
            let value_bytes = VALUE_BYTES[class];
            let len = 1 + step_bytes + value_bytes;
            let is_xor = class >= VALUE_XOR as usize;
            table.value_at[control] = 1 + step_bytes;
            table.step[control] = Signed::of(step_bytes);
            if is_xor {
                table.xor_factor[control] = 1 << (64 - 8 * value_bytes);
            } else {
                table.difference[control] = Signed::of(value_bytes);
                table.len[1][control] = len;
            }
            if is_xor || class == 0 {
                table.len[0][control] = len;
            }
        }
        control += 1;
    }
    // A run of one is a token that changes nothing.
    let one = (CLASS_RUN | 1 << 3) as usize;
    (table.len[0][one], table.len[1][one]) = (1, 1);
    table
};

/// Shorter streams decode fast enough, and would rarely be smaller with a fixed width.
const FIXED_BYTES_MIN: usize = 48;

/// The stream of `tokens` with a fixed width, unless that is larger.
pub(crate) fn to_fixed(start: Start, tokens: &[u8]) -> Option<Vec<u8>> {
    if tokens.len() < FIXED_BYTES_MIN {
        return None;
    }

    // A sample takes a byte at least, unless times and values are both on a line.
    let most = tokens.len().min(fixed::SAMPLES_MAX);
    let mut times = Vec::with_capacity(most);
    let mut values = Vec::with_capacity(most);
    let stream = [tokens, &[END; WINDOW]].concat();
    let out = (&mut times, &mut values);
    Chunk::default().read(start, &stream, (i64::MIN, i64::MAX), most, out).ok()?;
    fixed::encode(start.unit, &times, &values, tokens.len())
}

/// Decodes streams, one after the other, with reused memory.
#[derive(Debug, Default)]
pub(crate) struct ColumnDecoder {
    stream: Vec<u8>,
    chunk: Chunk,
}

/// Decoded samples that are not yet copied out.
#[derive(Debug)]
struct Chunk {
    times: [i64; CHUNK + SHORT_RUN],
    values: [f64; CHUNK + SHORT_RUN],
    len: usize,
}

impl Default for Chunk {
    fn default() -> Self {
        Self { times: [0; _], values: [0.0; _], len: 0 }
    }
}

impl ColumnDecoder {
    /// Appends the samples in `range_ns` of the tokens that `copy` writes. Their times ascend.
    pub(crate) fn read(
        &mut self,
        start: Start,
        copy: impl FnOnce(&mut Vec<u8>),
        range_ns: (i64, i64),
        out: Out<'_>,
    ) -> Result<(), CorruptStream> {
        self.stream.clear();
        copy(&mut self.stream);
        self.stream.extend_from_slice(&[END; WINDOW]);
        self.chunk.read(start, &self.stream, range_ns, usize::MAX, out)
    }

    /// Like [`Self::read`], for a closed stream of either form.
    pub(crate) fn read_closed(
        &mut self,
        start: Start,
        stream: &[u8],
        range_ns: (i64, i64),
        out: Out<'_>,
    ) -> Result<(), CorruptStream> {
        if is_fixed(stream) {
            return FixedStream::parse(start, stream).map(|fixed| fixed.append(range_ns, out));
        }
        self.read(start, |to| to.extend_from_slice(stream), range_ns, out)
    }
}

impl Chunk {
    /// Fails if runs would make `out` longer than `most`.
    fn read(
        &mut self,
        start: Start,
        mut rest: &[u8],
        range_ns: (i64, i64),
        most: usize,
        mut out: Out<'_>,
    ) -> Result<(), CorruptStream> {
        let mut last =
            Decoder { unit_ns: start.unit.ns(), ts: start.ts_ns, step: 0, bits: start.bits };
        self.len = 0;
        self.push(start.ts_ns, start.bits);

        while rest.len() > WINDOW && last.ts < range_ns.1 {
            let before = rest.len();
            let bits = last.bits;
            rest = match integer(bits) {
                Some(whole) => self.usual_tokens::<true>(&mut last, whole, rest),
                None => self.usual_tokens::<false>(&mut last, bits as i64, rest),
            };

            if self.len >= CHUNK {
                self.hand_over(range_ns, &mut out);
            } else if rest.len() == before && rest[0] & 7 == CLASS_RUN {
                self.hand_over(range_ns, &mut out);
                let count = Decoder::run(&mut rest)?;
                if out.0.len() + usize::from(count) > most {
                    return Err(CorruptStream);
                }
                long_run(&mut last, count, range_ns, &mut out)?;
            } else if rest.len() == before {
                last.token(&mut rest, &mut |ts_ns, bits| self.push(ts_ns, bits))?;
            }
        }

        self.hand_over(range_ns, &mut out);
        if rest.len() < WINDOW { Err(CorruptStream) } else { Ok(()) }
    }

    fn push(&mut self, ts_ns: i64, bits: u64) {
        (self.times[self.len], self.values[self.len]) = (ts_ns, f64::from_bits(bits));
        self.len += 1;
    }

    /// Decodes until a token is unusual or the chunk is full, and returns the rest of the stream.
    /// `value` is the last one: the integer, or else its bits.
    #[inline(never)]
    fn usual_tokens<'a, const IS_WHOLE: bool>(
        &mut self,
        last: &mut Decoder,
        mut value: i64,
        mut rest: &'a [u8],
    ) -> &'a [u8] {
        let float = |value: i64| if IS_WHOLE { value as f64 } else { f64::from_bits(value as u64) };
        let Decoder { unit_ns, mut ts, mut step, .. } = *last;
        let mut at = self.len;

        while at < CHUNK
            && let Some(token) = rest.first_chunk::<WINDOW>()
        {
            let control = usize::from(token[0]);
            let len = usize::from(TABLE.len[usize::from(IS_WHOLE)][control]);

            if !(1..=WINDOW).contains(&len) {
                let count = control >> 3;
                let step_ns = step.wrapping_mul(unit_ns);
                if token[0] & 7 != CLASS_RUN || count > SHORT_RUN {
                    break;
                }

                let mut next = ts;
                for time in &mut self.times[at..at + SHORT_RUN] {
                    next = next.wrapping_add(step_ns);
                    *time = next;
                }

                self.values[at..at + SHORT_RUN].fill(float(value));
                ts = ts.wrapping_add(step_ns.wrapping_mul(count as i64));
                at += count;
                rest = &rest[1..];
                continue;
            }

            let changed = step.wrapping_add(TABLE.step[control].read(word(token, 1)));
            if u32::try_from(changed).is_err() {
                break;
            }

            step = changed;
            ts = ts.wrapping_add(step.wrapping_mul(unit_ns));

            let part = word(token, usize::from(TABLE.value_at[control] & 7));
            value = if IS_WHOLE {
                value.wrapping_add(TABLE.difference[control].read(part))
            } else {
                value ^ part.wrapping_mul(TABLE.xor_factor[control]) as i64
            };
            (self.times[at], self.values[at]) = (ts, float(value));
            at += 1;
            rest = &rest[len..];
        }

        *last = Decoder { unit_ns, ts, step, bits: float(value).to_bits() };
        self.len = at;
        rest
    }

    fn hand_over(&mut self, (from_ns, to_ns): (i64, i64), out: &mut Out<'_>) {
        let mut times = &self.times[..std::mem::take(&mut self.len)];
        if times.last().is_some_and(|last| *last > to_ns) {
            times = &times[..times.partition_point(|ts| *ts <= to_ns)];
        }
        let is_early = |ts: &i64| *ts < from_ns;
        let begin =
            if times.first().is_some_and(is_early) { times.partition_point(is_early) } else { 0 };
        out.0.extend_from_slice(&times[begin..]);
        out.1.extend_from_slice(&self.values[begin..times.len()]);
    }
}

/// Appends what a run of `count` samples has in the range.
fn long_run(
    last: &mut Decoder,
    count: u16,
    (from_ns, to_ns): (i64, i64),
    out: &mut Out<'_>,
) -> Result<(), CorruptStream> {
    let ts = last.ts;
    let count = i64::from(count);
    let step_ns = last.step.checked_mul(last.unit_ns).filter(|ns| *ns > 0).ok_or(CorruptStream)?;
    let time = |number: i64| ts.wrapping_add(step_ns.wrapping_mul(number));
    let until = |limit_ns: i64| match limit_ns {
        _ if limit_ns <= ts => 0,
        _ if limit_ns >= time(count) => count,
        _ => (limit_ns.saturating_sub(ts) / step_ns).min(count),
    };
    out.0.extend((until(from_ns.saturating_sub(1)) + 1..until(to_ns) + 1).map(time));
    out.1.resize(out.0.len(), f64::from_bits(last.bits));
    last.ts = time(count);
    Ok(())
}
