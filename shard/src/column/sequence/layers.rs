//! Packs non-negative integers, most of them small, in layers of bits.
//!
//! The first layer has the lowest bits of all numbers, equally many of each. Numbers that need more
//! bits are its exceptions: their positions follow as gaps in Rice code, and their higher bits are
//! the next layer, which may have exceptions again. So many zeros and a few large numbers cost
//! little more than the large ones, and decoding stays a loop over bits of equal width.
//!
//! For example, 1, 3, 0, 22 with a first layer of 2 bits is stored as 1, 3, 0, 2, then the position
//! 3 of the only exception, and then a second layer with 5, since 22 = 5 * 4 + 2.

use super::super::bits::{BitWriter, Source, unpack, width, word, write_varint};
use super::{CorruptColumn, PAGE_LEN};

/// Flag in the byte with a layer's width: the layer has exceptions.
const HAS_EXCEPTIONS: u8 = 0x80;
/// Most pages have no more exceptions than this.
const FEW_EXCEPTIONS: usize = 64;
/// The overhead in bits of a layer (its width byte), and of its exceptions (their count and Rice
/// parameter). Each includes half a byte of average padding.
const LAYER_BITS: usize = 12;
const EXCEPTIONS_BITS: usize = 20;

/// A histogram of the bit widths of some numbers.
#[derive(Clone, Debug)]
pub(super) struct Widths {
    counts: [u16; 65],
    /// Bit `n` is set if a number needs `n + 1` bits. Short sequences have few different widths.
    occurring: u64,
    count: usize,
}

/// For each layer, the total width up to and including it.
struct LayerEnds {
    ends: [u8; 65],
    layers: usize,
}

impl Widths {
    pub(super) fn of(numbers: impl Iterator<Item = u64>) -> Self {
        let mut counts = [0; 65];
        let mut occurring = 0;
        let mut count = 0;
        for number in numbers {
            let bits = width(number);
            counts[bits] += 1;
            occurring |= u64::from(number != 0) << (bits.wrapping_sub(1) % 64);
            count += 1;
        }

        Self { counts, occurring, count }
    }

    /// Each bit width that some number has, from the widest down, with the count of such numbers.
    /// The width zero always comes last, even if no number has it.
    fn descending(&self) -> impl Iterator<Item = (usize, usize)> {
        let without_widest = |left: &u64| Some(left ^ 1 << left.checked_ilog2()?);
        let widths = std::iter::successors(Some(self.occurring), without_widest).map(width);
        widths.map(|bits| (bits, usize::from(self.counts[bits])))
    }

    /// Estimates the encoded size in bits, if the numbers' bits are split into at most two layers:
    /// the low bits of all numbers, and the high bits of those that have any. That is accurate
    /// enough to compare encodings.
    pub(super) fn cost_bits(&self) -> usize {
        let widest = width(self.occurring);
        let mut above = 0;
        let mut best = usize::MAX;
        for (end, count) in self.descending() {
            let more = gaps_bits(self.count, above) + above * (widest - end);
            best = best.min(end * self.count + more);
            above += count;
        }
        LAYER_BITS + best
    }

    /// Chooses at which bits the numbers are split into layers, each of which stores only the
    /// numbers that reach it. Finds the smallest encoded size by dynamic programming from the
    /// highest bits down. `best[i]` is the cost of all layers above bit `ends[i]`, and `next[i]` is
    /// the index in `ends` at which the first of these layers ends.
    fn ends(&self) -> LayerEnds {
        // The candidates for the end of a layer, `ends`, are the bit widths that some number has,
        // since no other end can be better. `above[i]` counts the numbers that are wider than
        // `ends[i]`.
        let mut ends = [0_u8; 65];
        let mut above = [0_usize; 65];
        let mut len = 0;
        let mut more = 0;
        for (bits, count) in self.descending() {
            ends[len] = bits as u8;
            above[len] = more;
            len += 1;
            more += count;
        }

        let mut best = [0; 65];
        let mut next = [0; 65];
        let cheapest = |below: u8, count: usize, ends_to: usize, best: &[usize; 65]| {
            let costs = (0..ends_to).map(|end| {
                let bits = usize::from(ends[end] - below);
                (LAYER_BITS + bits * count + gaps_bits(count, above[end]) + best[end], end)
            });
            costs.min().unwrap_or((0, 0))
        };

        for start in 1..len {
            (best[start], next[start]) = cheapest(ends[start], above[start], start, &best);
        }

        let (_, mut end) = cheapest(0, more, len, &best);
        let mut found = LayerEnds { ends: [0; 65], layers: 0 };
        loop {
            found.ends[found.layers] = ends[end];
            found.layers += 1;
            if above[end] == 0 {
                return found;
            }
            end = next[end];
        }
    }

    /// Appends the encoding of `numbers`, from which these widths were counted. Overwrites
    /// `numbers`.
    pub(super) fn write(&self, numbers: &mut [u64], out: &mut Vec<u8>) {
        let mut count = numbers.len();
        let mut below = 0;
        let LayerEnds { ends, layers } = self.ends();

        for &end in &ends[..layers] {
            let bits = usize::from(end - below);
            below = end;

            let mask = 1_u64.checked_shl(bits as u32).map_or(u64::MAX, |bit| bit - 1);
            let more = numbers[..count].iter().filter(|&&number| number > mask).count();
            out.push(bits as u8 | if more > 0 { HAS_EXCEPTIONS } else { 0 });
            if more > 0 {
                write_varint(more as u64, out);
                out.push(rice_bits(count, more) as u8);
            }

            let mut packed = BitWriter::new(out);
            if bits > 0 {
                numbers[..count].iter().for_each(|&number| packed.write(number & mask, bits));
            }

            packed.finish();
            if more > 0 {
                write_gaps(&mut numbers[..count], mask, bits, rice_bits(count, more), out);
            }
            count = more;
        }
    }
}

/// Appends the positions of the numbers above `mask`, as Rice-coded gaps. Then the front of
/// `numbers` holds just those numbers, without their low `bits`, ready for the next layer.
fn write_gaps(numbers: &mut [u64], mask: u64, bits: usize, rice: usize, out: &mut Vec<u8>) {
    let mut gaps = BitWriter::new(out);
    let mut found = 0;
    let mut behind_last = 0;

    for at in 0..numbers.len() {
        let number = numbers[at];
        if number > mask {
            let gap = at - behind_last;
            let mut zeros = gap >> rice;
            while zeros >= 32 {
                gaps.write(0, 32);
                zeros -= 32;
            }

            gaps.write(1 << zeros, zeros + 1);
            gaps.write((gap & ((1 << rice) - 1)) as u64, rice);
            numbers[found] = number >> bits;
            found += 1;
            behind_last = at + 1;
        }
    }

    gaps.finish();
}

/// The Rice parameter for the gaps between the `exceptions` among `count` numbers, which are those
/// too wide for a layer of bits. It says how many low bits of a gap are stored in binary. The
/// higher part is stored in unary, as zeros followed by a one. The parameter is about the logarithm
/// of the average gap.
const fn rice_bits(count: usize, exceptions: usize) -> usize {
    width((count - exceptions) as u64).saturating_sub(width(exceptions as u64))
}

/// An upper bound on the bits for storing which of `count` numbers are the `exceptions`: those too
/// wide for a layer of bits.
const fn gaps_bits(count: usize, exceptions: usize) -> usize {
    if exceptions == 0 {
        return 0;
    }
    let rice = rice_bits(count, exceptions);
    EXCEPTIONS_BITS + exceptions * (rice + 1) + ((count - exceptions) >> rice)
}

/// Reads as many numbers as `into` has room for, at most [`PAGE_LEN`].
pub(super) fn read(source: &mut Source, into: &mut [i64]) -> Result<(), CorruptColumn> {
    let (bits, exceptions) = head(source, into.len())?;
    unpack(source, bits, into)?;

    // Use a small buffer if there are few exceptions: zeroing a buffer for a whole page would take
    // longer than reading them.
    match exceptions {
        None => Ok(()),
        Some((..=FEW_EXCEPTIONS, _)) => {
            read_higher(source, (bits, exceptions), &mut [0; FEW_EXCEPTIONS], into)
        }
        Some(_) => read_higher(source, (bits, exceptions), &mut [0; PAGE_LEN], into),
    }
}

/// Reads the higher bits of the numbers that were too wide for the first layer of bits (its
/// exceptions), and adds their bits to the numbers in `into`. `bits` and `exceptions` are the
/// [`head`] of the first layer. The buffer `higher` must have room for the first layer's
/// exceptions. No later layer has more.
fn read_higher(
    source: &mut Source,
    (mut bits, mut exceptions): (usize, Option<(usize, usize)>),
    higher: &mut [i64],
    into: &mut [i64],
) -> Result<(), CorruptColumn> {
    // Where in `into` the numbers of the current layer belong.
    let mut places = [0_u16; PAGE_LEN];
    places.iter_mut().zip(0..).for_each(|(place, index)| *place = index);

    let mut count = into.len();
    let mut below = bits;

    while let Some((more, rice)) = exceptions {
        read_gaps(source, rice, &mut places[..count], more)?;
        count = more;
        (bits, exceptions) = head(source, count)?;
        unpack(source, bits, &mut higher[..count])?;
        if below + bits > 64 || bits == 0 {
            return Err(CorruptColumn);
        }

        for (&place, &number) in places[..count].iter().zip(&*higher) {
            into[usize::from(place)] |= number << below;
        }

        below += bits;
    }

    Ok(())
}

/// Reads the header of a layer of `count` numbers. Returns the layer's width in bits, and the
/// number and Rice parameter of its exceptions (the numbers that have further bits in the next
/// layer), if it has any.
fn head(
    source: &mut Source,
    count: usize,
) -> Result<(usize, Option<(usize, usize)>), CorruptColumn> {
    let byte = source.byte()?;
    let bits = usize::from(byte & !HAS_EXCEPTIONS);
    if bits > 64 {
        return Err(CorruptColumn);
    }
    if byte & HAS_EXCEPTIONS == 0 {
        return Ok((bits, None));
    }

    let exceptions = usize::try_from(source.varint()?).map_err(|_| CorruptColumn)?;
    let rice = usize::from(source.byte()?);
    if exceptions == 0 || exceptions > count || rice > 9 {
        return Err(CorruptColumn);
    }
    Ok((bits, Some((exceptions, rice))))
}

/// Reads the Rice-coded positions of `count` exceptions (numbers that have further bits in the next
/// layer), and moves the entries of `places` at these positions to the front of `places`.
fn read_gaps(
    source: &mut Source,
    rice: usize,
    places: &mut [u16],
    count: usize,
) -> Result<(), CorruptColumn> {
    let bytes = source.0;
    if rice == 0 {
        // With a Rice parameter of 0 the code is a bitmap, with one bit for each entry of `places`.
        let mut found = 0;
        let mut bit = 0;

        loop {
            let mut ahead = word(bytes, bit / 8);
            while ahead != 0 {
                let at = bit + ahead.trailing_zeros() as usize;
                places[found] = *places.get(at).ok_or(CorruptColumn)?;
                found += 1;
                ahead &= ahead - 1;
                if found == count {
                    return source.take(at / 8 + 1).map(drop);
                }
            }

            bit += 64;
            if bit >= places.len() {
                return Err(CorruptColumn);
            }
        }
    }

    let mut bit = 0;
    let mut at = 0;

    for found in 0..count {
        let mut ahead = word(bytes, bit / 8) >> (bit % 8);
        while ahead == 0 {
            let skipped = 64 - bit % 8;
            at += skipped << rice;
            bit += skipped;
            if at > places.len() {
                return Err(CorruptColumn);
            }
            ahead = word(bytes, bit / 8) >> (bit % 8);
        }

        let zeros = ahead.trailing_zeros() as usize;
        bit += zeros + 1;

        // `ahead` has at least 57 valid bits: 64, less a shift of up to 7.
        let is_whole = zeros + 1 + rice <= 57;
        let low = if is_whole { ahead >> zeros >> 1 } else { word(bytes, bit / 8) >> (bit % 8) };
        at += (zeros << rice) + (low as usize & ((1 << rice) - 1));
        bit += rice;
        places[found] = *places.get(at).ok_or(CorruptColumn)?;
        at += 1;
    }

    source.take(bit.div_ceil(8)).map(drop)
}
