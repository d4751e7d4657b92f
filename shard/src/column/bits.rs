//! Byte readers, varints and bit packing.

use super::CorruptColumn;

/// Makes small numbers of either sign small: 0, -1, 1, -2 become 0, 1, 2, 3.
pub(crate) const fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

pub(crate) const fn unzigzag(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

/// The number of bits that `number` needs.
pub(super) const fn width(number: u64) -> usize {
    (u64::BITS - number.leading_zeros()) as usize
}

/// Seven bits a byte, the lowest first; the highest bit says that more follow.
pub(crate) fn write_varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// The unread input.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source<'a>(pub(crate) &'a [u8]);

impl<'a> Source<'a> {
    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8], CorruptColumn> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(CorruptColumn)?;
        self.0 = rest;
        Ok(taken)
    }

    /// Takes a slice that is prefixed with its length as a varint.
    pub(crate) fn part(&mut self) -> Result<&'a [u8], CorruptColumn> {
        let len = usize::try_from(self.varint()?).map_err(|_| CorruptColumn)?;
        self.take(len)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, CorruptColumn> {
        Ok(self.take(1)?[0])
    }

    pub(crate) fn varint(&mut self) -> Result<u64, CorruptColumn> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(CorruptColumn)
    }

    pub(crate) fn signed(&mut self) -> Result<i64, CorruptColumn> {
        self.varint().map(unzigzag)
    }
}

/// Packs bits, least significant first.
pub(super) struct BitWriter<'a> {
    out: &'a mut Vec<u8>,
    /// Bits that are not in `out` yet, fewer than 64.
    pending: u64,
    pending_bits: usize,
}

impl<'a> BitWriter<'a> {
    pub(super) const fn new(out: &'a mut Vec<u8>) -> Self {
        Self { out, pending: 0, pending_bits: 0 }
    }

    /// The lowest `bits` bits of `number`; its others are zero.
    #[inline]
    pub(super) fn write(&mut self, number: u64, bits: usize) {
        self.pending |= number << self.pending_bits;
        let filled = self.pending_bits + bits;
        if filled < 64 {
            self.pending_bits = filled;
            return;
        }

        self.out.extend_from_slice(&self.pending.to_le_bytes());
        let written = 64 - self.pending_bits;
        self.pending = number.checked_shr(written as u32).unwrap_or(0);
        self.pending_bits = filled - 64;
    }

    /// Writes what is pending, up to a whole byte.
    pub(super) fn finish(self) {
        let bytes = self.pending.to_le_bytes();
        self.out.extend_from_slice(&bytes[..self.pending_bits.div_ceil(8)]);
    }
}

/// The 64 bits from byte `at` on; zero-padded past the end.
#[inline]
pub(crate) fn word(bytes: &[u8], at: usize) -> u64 {
    if let Some(&found) = bytes.get(at..).and_then(<[u8]>::first_chunk) {
        return u64::from_le_bytes(found);
    }
    let mut last = [0; 8];
    let rest = bytes.get(at..).unwrap_or_default();
    last[..rest.len()].copy_from_slice(rest);
    u64::from_le_bytes(last)
}

/// Reads `into.len()` numbers of `bits` bits each, at most 64.
pub(super) fn unpack(
    source: &mut Source,
    bits: usize,
    into: &mut [i64],
) -> Result<(), CorruptColumn> {
    // Words may extend past the packed bytes; the masks discard those bits.
    let all = source.0;
    source.take((into.len() * bits).div_ceil(8))?;

    macro_rules! unpack_known {
        ($($known:literal)*) => {
            match bits {
                0 => into.fill(0),
                $($known => unpack_groups::<$known>(all, into),)*
                _ => unpack_wide(all, bits, into),
            }
        };
    }

    unpack_known!(1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30
        31 32 33 34 35 36 37 38 39 40 41 42 43 44 45 46 47 48 49 50 51 52 53 54 55 56);
    Ok(())
}

/// Eight numbers fill whole bytes. With a known width, each of them is three instructions.
fn unpack_groups<const BITS: usize>(bytes: &[u8], into: &mut [i64]) {
    let mut rest = bytes;
    for group in into.chunks_mut(8) {
        let mut last = [0; 64];
        let window = rest.first_chunk().unwrap_or_else(|| {
            last[..rest.len()].copy_from_slice(rest);
            &last
        });
        let number = |index: usize| {
            let start = index * BITS;
            let word =
                window[start / 8..].first_chunk().map_or(0, |word| u64::from_le_bytes(*word));
            ((word >> (start % 8)) & ((1 << BITS) - 1)) as i64
        };

        if let Some(group) = group.as_mut_array::<8>() {
            // The length is known, so this is unrolled. An array's `map` stays a call.
            group.iter_mut().enumerate().for_each(|(index, to)| *to = number(index));
        } else {
            group.iter_mut().zip(0..).for_each(|(to, index)| *to = number(index));
        }
        rest = rest.get(BITS..).unwrap_or_default();
    }
}

/// More than 56 bits may begin in one word and end in the next.
fn unpack_wide(bytes: &[u8], bits: usize, into: &mut [i64]) {
    let mask = u64::MAX >> (64 - bits);
    for (index, number) in into.iter_mut().enumerate() {
        let start = index * bits;
        let high = u128::from(word(bytes, start / 8 + 8)) << 64;
        let both = high | u128::from(word(bytes, start / 8));
        *number = ((both >> (start % 8)) as u64 & mask) as i64;
    }
}
