//! The bytes of label names and values, each stored once, in order of arrival.
//!
//! Chunks never change their size or move. So growing copies nothing, and a scan over values in
//! order of arrival reads memory forward.
//!
//! Always holds: a text lies within one chunk.

use m3_metric::limits::LABEL_LITERAL_BYTES_MAX;

/// The size of a full chunk. A text that does not fit begins a new chunk, and the rest of the old
/// chunk is wasted.
const CHUNK_BYTES: usize = 1 << 20;
/// So many chunks at the beginning are smaller, each half the size of the next. Every core has an
/// index for each namespace, and a second one during an eviction, so a small index must be cheap.
const SMALL_CHUNKS: usize = 7;
const CHUNK_SHIFT: u32 = CHUNK_BYTES.trailing_zeros();

/// The position of a text: 28 bits of chunk, 20 bits of offset, 16 bits of length.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Text(u64);

/// The chunks.
#[derive(Default)]
pub(crate) struct Arena {
    chunks: Vec<Vec<u8>>,
    text_bytes: u64,
}

impl Arena {
    /// Stores `bytes`, at most [`LABEL_LITERAL_BYTES_MAX`] of them.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Text {
        assert!(bytes.len() <= LABEL_LITERAL_BYTES_MAX, "a canonical block's literals are bounded");
        if self.chunks.last().is_none_or(|chunk| chunk.len() + bytes.len() > chunk.capacity()) {
            let chunk_bytes = CHUNK_BYTES >> SMALL_CHUNKS.saturating_sub(self.chunks.len());
            self.chunks.push(Vec::with_capacity(chunk_bytes.max(bytes.len())));
        }

        let index = self.chunks.len() - 1;
        let chunk = &mut self.chunks[index];
        let offset = ((index as u64) << CHUNK_SHIFT) | chunk.len() as u64;
        chunk.extend_from_slice(bytes);
        debug_assert!(chunk.len() <= CHUNK_BYTES, "a text lies within one chunk");
        self.text_bytes += bytes.len() as u64;
        Text(offset << 16 | bytes.len() as u64)
    }

    #[inline]
    #[allow(clippy::cast_possible_truncation, reason = "28, 20 and 16 bits are meant")]
    pub(crate) fn bytes(&self, text: Text) -> &[u8] {
        let chunk = &self.chunks[(text.0 >> (16 + CHUNK_SHIFT)) as usize];
        let start = (text.0 >> 16) as usize & (CHUNK_BYTES - 1);
        &chunk[start..start + (text.0 & 0xffff) as usize]
    }

    pub(crate) fn str(&self, text: Text) -> &str {
        std::str::from_utf8(self.bytes(text)).expect("a canonical block is UTF-8")
    }

    /// The total length of all stored label names and values.
    pub(crate) const fn text_bytes(&self) -> u64 {
        self.text_bytes
    }

    /// Bytes taken from the allocator.
    pub(crate) fn memory_bytes(&self) -> usize {
        let chunk_bytes: usize = self.chunks.iter().map(Vec::capacity).sum();
        chunk_bytes + self.chunks.capacity() * size_of::<Vec<u8>>()
    }
}
