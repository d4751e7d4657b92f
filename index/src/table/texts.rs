//! The sorted values of one label name.
//!
//! Values are front-coded in blocks. The first value of a block is stored whole. Each of the others
//! is stored without the prefix that it shares with the value before it, so reading a value reads
//! those before it in the block, too. Where a value serves many rows, its size does not matter and
//! its speed does: each is then a block of its own.

use super::packed::{Packed, pack};
use m3_metric::labels::{read_varint, write_varint};

/// Values in a block.
const BLOCK: usize = 8;
/// From this many rows per value on, every value is a block of its own.
const ROWS_PER_WHOLE_VALUE: u32 = 128;

/// Values in a block of a name with `count` values, in a table of `rows` rows.
pub(super) const fn block_len(count: u32, rows: u32) -> usize {
    if count <= rows / ROWS_PER_WHOLE_VALUE { 1 } else { BLOCK }
}

/// Appends `texts`, which are sorted, to `out`, in blocks of `block_len`. Returns the offsets of
/// all blocks but the first.
pub(super) fn write_texts<'a>(
    out: &mut Vec<u8>,
    texts: impl IntoIterator<Item = &'a [u8]>,
    block_len: usize,
) -> Vec<usize> {
    let start = out.len();
    let mut offsets = Vec::new();
    let mut before: &[u8] = &[];

    for (number, text) in texts.into_iter().enumerate() {
        let shared = if number.is_multiple_of(block_len) {
            if number > 0 {
                offsets.push(out.len() - start);
            }
            0
        } else {
            let shared = before.iter().zip(text).take_while(|(a, b)| a == b).count();
            write_varint(out, shared as u64);
            shared
        };
        write_varint(out, (text.len() - shared) as u64);
        out.extend_from_slice(&text[shared..]);
        before = text;
    }

    offsets
}

/// Appends the offsets of blocks within `text_bytes` bytes.
pub(super) fn write_offsets(out: &mut Vec<u8>, offsets: &[usize], text_bytes: usize) {
    pack(out, offset_width(text_bytes), offsets.iter().map(|&offset| offset as u64));
}

/// Bits of an offset within `text_bytes` bytes.
pub(super) const fn offset_width(text_bytes: usize) -> u32 {
    usize::BITS - text_bytes.leading_zeros()
}

/// Where the values of a name are in a table. A value's number is its position, from 1 on; 0 stands
/// for a label that is absent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Texts {
    pub(super) count: u32,
    pub(super) block_len: usize,
    /// The offsets of all blocks but the first.
    pub(super) offsets: Packed,
    pub(super) at: usize,
    pub(super) len: usize,
}

/// A value: `shared` bytes of the value before it, then the first `len` bytes of `tail`.
#[derive(Clone, Copy, Default)]
struct Piece<'a> {
    shared: usize,
    len: usize,
    tail: &'a [u8],
}

impl Piece<'_> {
    /// Replaces the value before, which `out` has from `start` on, by this one.
    #[inline]
    fn replace(self, out: &mut Vec<u8>, start: usize) {
        out.truncate(start + self.shared);
        append_short(out, self.tail, self.len);
    }
}

/// Appends the first `len` bytes of `from`. Most texts are short. Copying a fixed number of bytes
/// and dropping the end takes a third of the time of a copy of any length.
#[inline]
pub(super) fn append_short(out: &mut Vec<u8>, from: &[u8], len: usize) {
    match from.first_chunk::<32>() {
        Some(chunk) if len <= chunk.len() => {
            let end = out.len() + len;
            out.extend_from_slice(chunk);
            out.truncate(end);
        }
        _ => out.extend_from_slice(&from[..len]),
    }
}

/// Reads the values of a block one after the other.
struct Block<'a> {
    rest: &'a [u8],
    /// The length of the value before; `None` at the start of a block.
    before: Option<usize>,
}

impl<'a> Iterator for Block<'a> {
    type Item = Piece<'a>;

    #[inline]
    fn next(&mut self) -> Option<Piece<'a>> {
        let shared = match self.before {
            None => 0,
            Some(before) => short_varint(&mut self.rest).filter(|&shared| shared <= before)?,
        };
        let len = short_varint(&mut self.rest)?;
        let tail = self.rest;
        self.rest = tail.get(len..)?;
        self.before = Some(shared + len);
        Some(Piece { shared, len, tail })
    }
}

#[inline]
fn short_varint(rest: &mut &[u8]) -> Option<usize> {
    if let [byte @ 0..0x80, tail @ ..] = *rest {
        *rest = tail;
        return Some(usize::from(*byte));
    }
    usize::try_from(read_varint(rest).ok()?).ok()
}

impl Texts {
    pub(super) fn blocks(&self) -> usize {
        (self.count as usize).div_ceil(self.block_len)
    }

    #[inline]
    fn block<'a>(&self, bytes: &'a [u8], block: usize) -> Block<'a> {
        let offset = if block == 0 { 0 } else { self.offsets.get_long(bytes, block - 1) };
        let rest = usize::try_from(offset).ok().and_then(|offset| bytes.get(self.at + offset..));
        Block { rest: rest.unwrap_or_default(), before: None }
    }

    /// Appends value `number` to `out`, if there is one.
    #[inline]
    pub(super) fn append(&self, bytes: &[u8], number: u32, out: &mut Vec<u8>) -> Option<()> {
        if number > self.count {
            return None;
        }

        let start = out.len();
        let place = number.checked_sub(1)? as usize;
        let mut block = self.block(bytes, place / self.block_len);
        for _ in 0..=place % self.block_len {
            block.next()?.replace(out, start);
        }

        Some(())
    }

    /// Calls `each` with all values from block `block` on, until it returns false.
    pub(super) fn each_from(
        &self,
        bytes: &[u8],
        block: usize,
        mut each: impl FnMut(u32, &[u8]) -> bool,
    ) {
        let mut whole = Vec::new();
        let mut number = u32::try_from(block * self.block_len).unwrap_or(u32::MAX);
        let mut values = self.block(bytes, block);
        while number < self.count {
            if (number as usize).is_multiple_of(self.block_len) {
                values.before = None;
            }
            let Some(piece) = values.next() else { return };
            number += 1;
            piece.replace(&mut whole, 0);
            if !each(number, &whole) {
                return;
            }
        }
    }

    /// Calls `each` with all values.
    pub(super) fn each(&self, bytes: &[u8], mut each: impl FnMut(u32, &[u8])) {
        self.each_from(bytes, 0, |number, text| {
            each(number, text);
            true
        });
    }

    /// The last block that may contain the first value from `text` on.
    fn block_of(&self, bytes: &[u8], text: &[u8]) -> usize {
        let mut low = 0;
        let mut high = self.blocks();
        while low < high {
            let middle = usize::midpoint(low, high);
            let first = self.block(bytes, middle).next().unwrap_or_default();
            if &first.tail[..first.len] <= text { low = middle + 1 } else { high = middle }
        }
        low.saturating_sub(1)
    }

    /// The number of the value `text`.
    pub(super) fn find(&self, bytes: &[u8], text: &[u8]) -> Option<u32> {
        let mut found = None;
        self.each_from(bytes, self.block_of(bytes, text), |number, other| {
            found = (other == text).then_some(number);
            other < text
        });
        found
    }

    /// Calls `each` with all values that begin with `prefix`.
    pub(super) fn with_prefix(
        &self,
        bytes: &[u8],
        prefix: &[u8],
        mut each: impl FnMut(u32, &[u8]),
    ) {
        self.each_from(bytes, self.block_of(bytes, prefix), |number, text| {
            if text.starts_with(prefix) {
                each(number, text);
                return true;
            }
            text < prefix
        });
    }
}
