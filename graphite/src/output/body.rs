//! A response body that accounts for its memory and yields while it is written.

use crate::{Result, Storage};
use m3_metric::slices;

/// How much is written between two yields. That takes about 0.2 ms.
const PIECE_BYTES: usize = 128 << 10;
/// Room for the keys, punctuation and numbers around the texts of one series or node.
const FRAME_BYTES: usize = 512;
/// No format's escape is longer than JSON's `\u0000`.
const ESCAPE_BYTES_MAX: usize = 6;

pub(super) struct Body<'a> {
    storage: &'a dyn Storage,
    bytes: Vec<u8>,
    reserved: usize,
    length_at_yield: usize,
}

impl<'a> Body<'a> {
    pub(super) fn new(storage: &'a dyn Storage) -> Self {
        Self { storage, bytes: Vec::new(), reserved: 0, length_at_yield: 0 }
    }

    /// Allocates `bytes` at once, which saves copying a large body each time that it grows. Only
    /// the pages that are written take memory, so they are still reserved as the body grows.
    pub(super) fn allocate(&mut self, bytes: usize) {
        // Without it the buffer grows as usual.
        let _ = self.bytes.try_reserve_exact(bytes);
    }

    /// Returns the buffer, with room for `bytes` more.
    async fn room(&mut self, bytes: usize) -> Result<&mut Vec<u8>> {
        let length = self.bytes.len();
        if length - self.length_at_yield >= PIECE_BYTES {
            self.length_at_yield = length;
            self.storage.yield_now().await?;
        }

        if length + bytes > self.reserved {
            let is_allocated = length + bytes <= self.bytes.capacity();
            let grown = self.reserved + self.reserved / 2;
            let most = if is_allocated { self.bytes.capacity() } else { usize::MAX };
            let capacity = (length + bytes).max(grown).min(most);
            self.storage.reserve(capacity - self.reserved)?;
            self.reserved = capacity;
            self.storage.in_slices(slices::grow(&mut self.bytes, capacity)).await?;
        }
        Ok(&mut self.bytes)
    }

    /// Returns the buffer, with room for a record that contains texts of `text_bytes` in all.
    pub(super) async fn record(&mut self, text_bytes: usize) -> Result<&mut Vec<u8>> {
        self.room(FRAME_BYTES + ESCAPE_BYTES_MAX * text_bytes).await
    }

    /// Calls `write` with each value and its index. One call may add `point_bytes_max`.
    pub(super) async fn points(
        &mut self,
        values: &[f64],
        point_bytes_max: usize,
        mut write: impl FnMut(&mut Vec<u8>, usize, f64),
    ) -> Result<()> {
        let count = PIECE_BYTES / point_bytes_max + 1;
        for (piece, values) in values.chunks(count).enumerate() {
            let out = self.room(values.len() * point_bytes_max).await?;
            for (index, value) in values.iter().enumerate() {
                write(out, piece * count + index, *value);
            }
        }
        Ok(())
    }

    /// The memory stays reserved, since the body has yet to be sent.
    pub(super) fn finish(self) -> Vec<u8> {
        debug_assert!(self.bytes.len() <= self.reserved);
        self.bytes
    }
}
