//! Pages: the checksummed units of a block file.
//!
//! A file is a stream of bytes, cut into pages of 4,096 bytes. Each page ends in a CRC-32C that
//! covers the file's identity, the page's number and its bytes. So a flipped bit is found, and so
//! is a whole page that lies in the wrong place or is left from another file.

use super::error::BlockError;
use super::name::BlockName;
use super::object::ObjectId;
use super::source::{Access, PageSource};
use m3_metric::NamespaceId;
use std::ops::Range;

/// Bytes of a page on disk.
pub(super) const PAGE_BYTES: usize = 4096;
/// Bytes of the stream in a page.
pub(super) const PAYLOAD_BYTES: usize = PAGE_BYTES - 4;

/// The checksum of page `number` of the file `identity`.
pub(super) fn checksum(identity: u32, number: u64, payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c_append(identity, &number.to_le_bytes()), payload)
}

/// Cuts a stream into pages.
#[derive(Debug)]
pub(super) struct PageWriter {
    identity: u32,
    /// Whole pages, and the payload of the last one.
    out: Vec<u8>,
    /// Number of complete pages, including those already taken.
    whole: u64,
    /// Bytes of the last page's payload.
    filled: usize,
}

impl PageWriter {
    pub(super) const fn new(identity: u32) -> Self {
        Self { identity, out: Vec::new(), whole: 0, filled: 0 }
    }

    /// The position in the stream.
    pub(super) const fn position(&self) -> u64 {
        self.whole * PAYLOAD_BYTES as u64 + self.filled as u64
    }

    /// Bytes to be taken.
    pub(super) const fn ready_bytes(&self) -> usize {
        self.out.len() - self.filled
    }

    /// Makes room for `bytes` more of the stream, and for the padding after them.
    pub(super) fn reserve(&mut self, bytes: usize) {
        self.out.reserve_exact((bytes / PAYLOAD_BYTES + 3) * PAGE_BYTES);
    }

    pub(super) fn write(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let count = bytes.len().min(PAYLOAD_BYTES - self.filled);
            self.out.extend_from_slice(&bytes[..count]);
            self.filled += count;
            bytes = &bytes[count..];

            if self.filled == PAYLOAD_BYTES {
                let payload = &self.out[self.out.len() - PAYLOAD_BYTES..];
                let crc = checksum(self.identity, self.whole, payload);
                self.out.extend_from_slice(&crc.to_le_bytes());
                self.whole += 1;
                self.filled = 0;
            }
        }
    }

    /// Fills the page with zeros, so that `bytes` more end it.
    pub(super) fn pad_before(&mut self, bytes: usize) {
        let free = PAYLOAD_BYTES - self.filled;
        let zeros = if free >= bytes { free - bytes } else { free + PAYLOAD_BYTES - bytes };
        self.write(&vec![0; zeros]);
    }

    /// Takes the whole pages, to be appended to the file.
    pub(super) fn take(&mut self) -> Vec<u8> {
        let rest = self.out.split_off(self.ready_bytes());
        std::mem::replace(&mut self.out, rest)
    }
}

/// The number of pages of a file with `bytes` bytes.
pub(super) const fn count(bytes: u64) -> Result<u64, BlockError> {
    let count = bytes / PAGE_BYTES as u64;
    if count == 0 || !bytes.is_multiple_of(PAGE_BYTES as u64) {
        return Err(BlockError::corrupt(count));
    }
    Ok(count)
}

/// The pages with the bytes `range` of the stream, as a range of the file.
pub(super) const fn covering(range: &Range<u64>) -> Range<u64> {
    let payload = PAYLOAD_BYTES as u64;
    let page = PAGE_BYTES as u64;
    range.start / payload * page..range.end.div_ceil(payload).saturating_mul(page)
}

/// Reads the bytes `range` of the stream in `source` and checks their pages.
pub(super) async fn read(
    source: &dyn PageSource,
    identity: u32,
    range: Range<u64>,
) -> Result<Vec<u8>, BlockError> {
    if range.is_empty() {
        return Ok(Vec::new());
    }
    let mut read = read_many(source, identity, &[range], Access::Background).await?;
    Ok(read.pop().expect("one range was read"))
}

/// Like [`read`], for many ranges at once. They ascend.
pub(super) async fn read_many(
    source: &dyn PageSource,
    identity: u32,
    ranges: &[Range<u64>],
    access: Access<'_>,
) -> Result<Vec<Vec<u8>>, BlockError> {
    let pages: Vec<_> = ranges.iter().map(covering).collect();
    let read_once = async |access| {
        let read = source.read(&pages, access).await?;
        ranges.iter().zip(read).map(|(range, pages)| unpack(identity, range, pages)).collect()
    };

    match (read_once(access).await, access) {
        // The fault may have happened in transfer or in the cache, so read again before the file
        // counts as corrupt.
        (Err(BlockError::Corrupt { .. }), Access::Query(usage)) => {
            read_once(Access::Refresh(usage)).await
        }
        (Err(BlockError::Corrupt { .. }), _) => read_once(access).await,
        (read, _) => read,
    }
}

/// Checks the pages that cover `range` of the stream, and leaves only that range of them.
fn unpack(identity: u32, range: &Range<u64>, mut pages: Vec<u8>) -> Result<Vec<u8>, BlockError> {
    let first = range.start / PAYLOAD_BYTES as u64;
    let wanted = covering(range);
    if pages.len() as u64 != wanted.end - wanted.start {
        return Err(BlockError::corrupt(first + (pages.len() / PAGE_BYTES) as u64));
    }

    let mut skipped = (range.start - first * PAYLOAD_BYTES as u64) as usize;
    let mut len = 0;
    for (number, at) in (first..).zip((0..pages.len()).step_by(PAGE_BYTES)) {
        let (content, crc) = pages[at..at + PAGE_BYTES].split_at(PAYLOAD_BYTES);
        if checksum(identity, number, content).to_le_bytes() != crc {
            return Err(BlockError::corrupt(number));
        }
        pages.copy_within(at + skipped..at + PAYLOAD_BYTES, len);
        len += PAYLOAD_BYTES - std::mem::take(&mut skipped);
    }

    pages.truncate((range.end - range.start) as usize);
    Ok(pages)
}

/// Verifies the pages of a block file that is streamed from start to end.
#[derive(Debug)]
pub struct PageCheck {
    identity: u32,
    /// The number of the current page.
    number: u64,
    /// The bytes of the current page so far, or the last complete page.
    page: Vec<u8>,
}

impl PageCheck {
    #[must_use]
    pub fn new(namespace: NamespaceId, name: &BlockName) -> Self {
        let page = Vec::with_capacity(PAGE_BYTES);
        Self { identity: name.identity(namespace), number: 0, page }
    }

    #[must_use]
    pub fn of_object(object: ObjectId) -> Self {
        Self { identity: object.identity(), number: 0, page: Vec::with_capacity(PAGE_BYTES) }
    }

    /// Takes the next bytes.
    ///
    /// # Errors
    /// The number of a corrupt page.
    pub fn push(&mut self, mut bytes: &[u8]) -> Result<(), u64> {
        while !bytes.is_empty() {
            if self.page.len() == PAGE_BYTES {
                self.page.clear();
            }

            let (piece, rest) = bytes.split_at(bytes.len().min(PAGE_BYTES - self.page.len()));
            self.page.extend_from_slice(piece);
            bytes = rest;
            if self.page.len() == PAGE_BYTES {
                let (content, crc) = self.page.split_at(PAYLOAD_BYTES);
                if checksum(self.identity, self.number, content).to_le_bytes() != crc {
                    return Err(self.number);
                }
                self.number += 1;
            }
        }
        Ok(())
    }

    /// The last page.
    ///
    /// # Errors
    /// The number of an incomplete page.
    pub fn finish(self) -> Result<Vec<u8>, u64> {
        if self.page.len() == PAGE_BYTES { Ok(self.page) } else { Err(self.number) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block::source::PagesRead;
    use std::cell::RefCell;
    use std::io;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    /// Responds to the reads of one page in the given ways, the last first.
    #[derive(Debug)]
    struct Scripted(RefCell<Vec<io::Result<Vec<u8>>>>);

    impl PageSource for Scripted {
        fn read<'a>(&'a self, _: &'a [Range<u64>], _: Access<'a>) -> PagesRead<'a> {
            let response = self.0.borrow_mut().pop().unwrap();
            Box::pin(std::future::ready(response.map(|page| vec![page]).map_err(BlockError::Io)))
        }
    }

    fn read_from(responses: Vec<io::Result<Vec<u8>>>) -> Result<Vec<u8>, BlockError> {
        let source = Scripted(RefCell::new(responses));
        match pin!(read(&source, 1, 0..3)).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(read) => read,
            Poll::Pending => panic!("the source does not wait"),
        }
    }

    #[test]
    fn only_a_page_that_is_wrong_twice_is_corrupt() {
        let mut writer = PageWriter::new(1);
        writer.write(&[7; PAYLOAD_BYTES]);
        let page = writer.take();
        let wrong = || Ok(vec![0; PAGE_BYTES]);
        let failed = || Err(io::ErrorKind::TimedOut.into());

        assert_eq!(read_from(vec![Ok(page), wrong()]).unwrap(), [7; 3]);
        assert!(read_from(vec![wrong(), wrong()]).unwrap_err().is_corruption());
        assert!(!read_from(vec![failed()]).unwrap_err().is_corruption());
        assert!(!read_from(vec![failed(), wrong()]).unwrap_err().is_corruption());
    }
}
