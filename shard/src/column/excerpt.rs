//! Excerpts of a long column of values: its head, and only the pages of some samples.
//!
//! The lengths of the pages before those are set to zero. So an excerpt is decoded like the whole
//! column, as long as only these samples are asked for.

use super::{PAGE_LEN, bytes_before_page, details, values};
use std::ops::Range;

/// The most bytes in front of the lengths of the pages: the kind, and two varints.
const FIXED_BYTES_MAX: usize = 21;
/// What stamps and start times take for each page if they seldom change.
const DETAIL_BYTES_PER_PAGE: usize = 14;

/// How many bytes at the beginning of a column of `count` values usually suffice for [`locate`].
pub(crate) const fn head_bytes(count: usize, has_details: bool) -> usize {
    let per_page = size_of::<u16>() + if has_details { DETAIL_BYTES_PER_PAGE } else { 0 };
    FIXED_BYTES_MAX + per_page * count.div_ceil(PAGE_LEN)
}

/// The head of the excerpt with the samples `wanted` of `count`, and the bytes of the column that
/// follow it there. The column has `len` bytes and begins with `begin`.
///
/// `None` if the whole column has to be read: `begin` is too short, or it has histograms.
pub(crate) fn locate(
    begin: &[u8],
    len: usize,
    count: usize,
    wanted: &Range<usize>,
) -> Option<(Vec<u8>, Range<usize>)> {
    assert!(!wanted.is_empty() && wanted.end <= count, "an excerpt has samples of its column");
    let (of_values, _) = details::split(begin).ok()?;
    let lengths_at = begin.len() - values::skip_head(of_values)?.len();
    let pages = count.div_ceil(PAGE_LEN);
    let mut head = begin.get(..lengths_at + size_of::<u16>() * (pages - 1))?.to_vec();

    let start_of = |page: usize| {
        if page == pages { len } else { head.len() + bytes_before_page(&head[lengths_at..], page) }
    };
    let first_page = wanted.start / PAGE_LEN;
    let bytes = start_of(first_page)..start_of(wanted.end.div_ceil(PAGE_LEN));

    head[lengths_at..][..size_of::<u16>() * first_page].fill(0);
    (bytes.start < bytes.end && bytes.end <= len).then_some((head, bytes))
}
