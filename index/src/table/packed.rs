//! Arrays of small numbers, each in the same number of bits.
//!
//! A number is read as part of the eight bytes that begin where it begins. That is why a table ends
//! with [`PAD_BYTES`] zeros.

/// Zeros at the end of a table.
pub(super) const PAD_BYTES: usize = 8;

/// Bits for numbers up to `max`.
pub(super) const fn width_of(max: u32) -> u32 {
    u32::BITS - max.leading_zeros()
}

pub(super) const fn packed_bytes(count: usize, width: u32) -> usize {
    (count * width as usize).div_ceil(8)
}

/// Appends `numbers`, each less than 2^`width`. Texts are never so long that an offset needs more
/// than 56 bits.
pub(super) fn pack<N: Into<u64>>(
    out: &mut Vec<u8>,
    width: u32,
    numbers: impl IntoIterator<Item = N>,
) {
    let mut bits = 0_u64;
    let mut filled = 0;
    for number in numbers {
        bits |= number.into() << filled;
        filled += width;
        while filled >= 8 {
            out.push(low_byte(bits));
            bits >>= 8;
            filled -= 8;
        }
    }

    if filled > 0 {
        out.push(low_byte(bits));
    }
}

const fn low_byte(bits: u64) -> u8 {
    bits.to_le_bytes()[0]
}

/// Where an array is in a table.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Packed {
    pub(super) at: usize,
    /// At most 32 for numbers of values, and at most 56.
    pub(super) width: u32,
}

impl Packed {
    /// The number at `index`; 0 if that is far outside of the table.
    #[inline]
    pub(super) fn get(self, bytes: &[u8], index: usize) -> u32 {
        #[allow(clippy::cast_possible_truncation, reason = "numbers of values have 32 bits")]
        let number = self.get_long(bytes, index) as u32;
        number
    }

    /// Like `get`, for offsets.
    #[inline]
    pub(super) fn get_long(self, bytes: &[u8], index: usize) -> u64 {
        let bit = index * self.width as usize;
        let from = bytes.get(self.at + bit / 8..).and_then(|rest| rest.first_chunk());
        let eight = from.map_or(0, |eight| u64::from_le_bytes(*eight));
        eight >> (bit % 8) & ((1 << self.width) - 1)
    }

    /// One bit for each of the 64 numbers from `index` on, a multiple of 64: whether it passes
    /// `test`. Bits after the end of the array have no meaning.
    #[inline]
    pub(super) fn test_64(self, bytes: &[u8], index: usize, test: impl Fn(u32) -> bool) -> u64 {
        let width = self.width as usize;
        let start = self.at + index / 8 * width;
        let Some(window) = bytes.get(start..start + 8 * width + PAD_BYTES) else {
            let bit = |place: usize| u64::from(test(self.get(bytes, index + place))) << place;
            return (0..64).fold(0, |bits, place| bits | bit(place));
        };

        let mask = (1_u64 << width) - 1;
        let mut bits = 0;
        for place in 0..64 {
            let bit = place * width;
            let eight =
                window[bit / 8..].first_chunk().map_or(0, |eight| u64::from_le_bytes(*eight));
            #[allow(clippy::cast_possible_truncation, reason = "a width is at most 32")]
            let number = (eight >> (bit % 8) & mask) as u32;
            bits |= u64::from(test(number)) << place;
        }

        bits
    }
}
