//! Writes large responses in slices.
//!
//! A vector that grows is copied at once, which takes half a millisecond for each megabyte. So a
//! large buffer is moved in slices shortly before it is full.

use super::{Pace, pause};

/// Encoding this many bytes counts as one item.
const BYTES_PER_ITEM: usize = 128;
/// The bytes that are copied between two pauses.
const COPIED_BYTES: usize = 128 << 10;
/// The room that a large buffer has for its next slice: a series of 11,000 samples as JSON.
const ROOM_BYTES: usize = 512 << 10;

/// Bytes or text.
pub trait Buffer: AsRef<[u8]> {
    fn with_capacity(bytes: usize) -> Self;

    fn capacity(&self) -> usize;

    /// Appends at most `bytes` of `from`, beginning at `start`. Returns where they end in `from`.
    fn append_part(&mut self, from: &Self, start: usize, bytes: usize) -> usize;
}

impl Buffer for Vec<u8> {
    fn with_capacity(bytes: usize) -> Self {
        Self::with_capacity(bytes)
    }

    fn capacity(&self) -> usize {
        self.capacity()
    }

    fn append_part(&mut self, from: &Self, start: usize, bytes: usize) -> usize {
        let end = from.len().min(start + bytes);
        self.extend_from_slice(&from[start..end]);
        end
    }
}

impl Buffer for String {
    fn with_capacity(bytes: usize) -> Self {
        Self::with_capacity(bytes)
    }

    fn capacity(&self) -> usize {
        self.capacity()
    }

    fn append_part(&mut self, from: &Self, start: usize, bytes: usize) -> usize {
        let end = from.floor_char_boundary(start + bytes);
        self.push_str(&from[start..end]);
        end
    }
}

/// Has `write` append each item to `out`.
pub async fn write_each<B: Buffer, T>(
    out: &mut B,
    items: impl IntoIterator<Item = T>,
    mut write: impl FnMut(&mut B, T),
) {
    let mut pace = Pace::default();
    make_room(out, 0).await;

    for item in items {
        let before = out.as_ref().len();
        write(out, item);
        if pace.ends_slice(1 + (out.as_ref().len() - before) / BYTES_PER_ITEM) {
            pause().await;
            make_room(out, 0).await;
        }
    }
}

pub async fn append<B: Buffer>(out: &mut B, more: &B) {
    make_room(out, more.as_ref().len()).await;
    copy(out, more).await;
}

/// Lets a large buffer take `bytes` and one more slice without growing.
pub async fn make_room<B: Buffer>(out: &mut B, bytes: usize) {
    let len = out.as_ref().len() + bytes;
    if len >= 2 * ROOM_BYTES && len + ROOM_BYTES > out.capacity() {
        grow(out, (len + ROOM_BYTES).max(2 * out.capacity())).await;
    }
}

/// Gives a buffer at least this capacity.
pub async fn grow<B: Buffer>(out: &mut B, capacity: usize) {
    if capacity > out.capacity() {
        let mut larger = B::with_capacity(capacity);
        copy(&mut larger, out).await;
        *out = larger;
    }
}

async fn copy<B: Buffer>(to: &mut B, from: &B) {
    let mut end = to.append_part(from, 0, COPIED_BYTES);
    while end < from.as_ref().len() {
        pause().await;
        end = to.append_part(from, end, COPIED_BYTES);
    }
}
