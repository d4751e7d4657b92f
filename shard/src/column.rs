//! The columns of sealed blocks: the times and the values of one series in one block.
//!
//! A column is written once and then only read, so encoding may look at all of it first. [`values`]
//! turns floats into integers where that loses nothing, [`times`] turns times into multiples of the
//! coarsest unit. Both store their integers with `sequence`, which predicts each one from those
//! before it and packs the differences into as few bits as possible. `shard/COLUMNS.md` describes
//! the bytes. Native histograms follow the values ([`histograms`]), and start times and stamps
//! precede them ([`details`]).
//!
//! Always holds: decoding returns exactly the encoded bits. It accepts any input: it returns
//! [`CorruptColumn`] or at most the requested count of numbers, and never panics.

pub(crate) mod bits;
mod decimal;
pub mod details;
pub(crate) mod excerpt;
pub mod histograms;
mod sequence;
#[cfg(test)]
mod tests;
pub mod times;
pub mod values;

/// Most numbers of a page. A longer column is cut into pages, which can be decoded alone. Two
/// hours of samples every 15 s, the usual column, are one page.
pub const PAGE_LEN: usize = 512;

/// A column that cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptColumn;

/// Writes a column of `count` numbers as pages: first the length of each page but the last, and
/// then the pages. `page` appends the page with the given number.
fn write_pages(count: usize, out: &mut Vec<u8>, mut page: impl FnMut(usize, &mut Vec<u8>)) {
    let pages = count.div_ceil(PAGE_LEN);
    let lengths = out.len();
    out.resize(lengths + 2 * (pages - 1), 0);

    for number in 0..pages {
        let start = out.len();
        page(number, out);
        if number + 1 < pages {
            let length = u16::try_from(out.len() - start).expect("a page has at most 20 KiB");
            out[lengths + 2 * number..][..2].copy_from_slice(&length.to_le_bytes());
        }
    }
}

/// The bytes from page `number` to the end, in a column of `count` numbers.
fn page_from(bytes: &[u8], count: usize, number: usize) -> Result<&[u8], CorruptColumn> {
    let lengths_len = 2 * (count.div_ceil(PAGE_LEN) - 1);
    let (lengths, pages) = bytes.split_at_checked(lengths_len).ok_or(CorruptColumn)?;
    pages.get(bytes_before_page(lengths, number)..).ok_or(CorruptColumn)
}

/// The bytes of the pages before page `number`, by the `lengths` of a column's pages.
fn bytes_before_page(lengths: &[u8], number: usize) -> usize {
    let before = lengths.as_chunks().0.iter().take(number);
    before.map(|length| usize::from(u16::from_le_bytes(*length))).sum()
}
