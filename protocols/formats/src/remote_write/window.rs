//! Decompresses snappy's elements (`format_description.txt` of snappy) into a window that stays in
//! the CPU cache. No library can pause in the middle of a block.
//!
//! The order of literals and copies defeats branch prediction. So the usual element takes no branch
//! on its kind or length: [`ELEMENT_MAX`] bytes are always moved, and the next element overwrites
//! the excess.

use std::hint::select_unpredictable;

/// How far back an element may refer: encoders compress in blocks of this size.
pub(super) const HISTORY: usize = 64 << 10;
/// Bytes of the window. It is filled up to [`FILL`], so that an element of [`HISTORY`] bytes fits.
const WINDOW: usize = 256 << 10;
const FILL: usize = WINDOW - HISTORY - 1024;
/// The longest copy. A literal whose length is in its tag is shorter.
const ELEMENT_MAX: usize = 64;

const _: () = assert!(2 * HISTORY < FILL && FILL + HISTORY + ELEMENT_MAX <= WINDOW);

/// A decoded element tag.
#[derive(Clone, Copy)]
struct Tag {
    /// Bytes that the element stands for.
    len: u16,
    /// Which bits of the two bytes after the tag are the offset, and its bits in the tag.
    offset_mask: u16,
    offset_high: u16,
}

/// Long literals and copies with four bytes of offset have the offset zero here, which no copy has.
/// Other literals have one that passes all checks.
#[allow(clippy::cast_possible_truncation, reason = "a tag is a byte")]
static TAGS: [Tag; 256] = {
    let mut tags = [Tag { len: 1, offset_mask: 0, offset_high: 0 }; 256];
    let mut at = 0;
    while at < 256 {
        let upper = at as u16 >> 2;
        let len = upper + 1;
        match at & 3 {
            0 if len <= 60 => tags[at] = Tag { len, offset_mask: 0, offset_high: len },
            1 => {
                tags[at] =
                    Tag { len: (upper & 7) + 4, offset_mask: 0xff, offset_high: upper >> 3 << 8 }
            }
            2 => tags[at] = Tag { len, offset_mask: 0xffff, offset_high: 0 },
            _ => {}
        }
        at += 1;
    }
    tags
};

impl Tag {
    fn offset(self, behind: [u8; 2]) -> usize {
        usize::from(u16::from_le_bytes(behind) & self.offset_mask | self.offset_high)
    }
}

/// The last part of what was decompressed.
pub(super) struct Window<'a> {
    bytes: &'a mut [u8; WINDOW],
    filled: usize,
    /// The elements that are not decompressed yet.
    elements: &'a [u8],
}

impl<'a> Window<'a> {
    /// An empty window in `memory`, whatever that holds.
    pub(super) fn new(memory: &'a mut Vec<u8>, elements: &'a [u8]) -> Self {
        memory.resize(WINDOW, 0);
        Self { bytes: memory.first_chunk_mut().expect("it has this size"), filled: 0, elements }
    }

    pub(super) fn content(&self) -> &[u8] {
        &self.bytes[..self.filled]
    }

    /// Whether all elements are decompressed.
    pub(super) const fn has_ended(&self) -> bool {
        self.elements.is_empty()
    }

    /// Decompresses until the window is full or the elements end. `None` if one is corrupt, or of a
    /// kind that no encoder writes.
    pub(super) fn fill(&mut self) -> Option<()> {
        loop {
            self.usual_elements();
            match self.elements.split_first() {
                Some((tag, rest)) if self.filled < FILL && tag & 3 == 0 => {
                    self.literal(*tag, rest)?
                }
                Some((tag, rest)) if self.filled < FILL => self.copy(*tag, rest)?,
                _ => return Some(()),
            }
        }
    }

    /// Drops what is before `read` and no element can refer to. Returns how many bytes that was.
    pub(super) fn slide(&mut self, read: usize) -> usize {
        let dropped = read.min(self.filled.saturating_sub(HISTORY));
        self.bytes.copy_within(dropped..self.filled, 0);
        self.filled -= dropped;
        dropped
    }

    /// The fast loop: stops at an element that is long, reads its own output, or is near the end.
    #[inline(never)]
    fn usual_elements(&mut self) {
        let bytes = &mut *self.bytes;
        let mut filled = self.filled;
        let mut elements = self.elements;

        while filled < FILL
            && let Some([first, rest @ ..]) = elements.first_chunk::<{ 1 + ELEMENT_MAX }>()
        {
            let tag = TAGS[usize::from(*first)];
            let kind = usize::from(first & 3);
            let len = usize::from(tag.len);
            let offset = tag.offset([rest[0], rest[1]]);
            let Some(from) = filled.checked_sub(offset).filter(|_| offset >= len) else { break };
            let Some(earlier) = bytes[from..].first_chunk() else { break };
            let moved = *select_unpredictable(kind == 0, rest, earlier);
            bytes[filled..filled + ELEMENT_MAX].copy_from_slice(&moved);
            filled += len;

            // Computed without the table, since the next element would wait for that load.
            let used = select_unpredictable(kind == 0, usize::from(first >> 2) + 1, kind);
            elements = &elements[1 + used..];
        }

        self.filled = filled;
        self.elements = elements;
    }

    fn literal(&mut self, tag: u8, rest: &'a [u8]) -> Option<()> {
        let mut len = usize::from(tag >> 2) + 1;
        // From 61 on, the length less one follows the tag, in as many bytes as this is over 60.
        let (extra, rest) = rest.split_at_checked(len.saturating_sub(60))?;
        if !extra.is_empty() {
            let mut word = [0; 8];
            word[..extra.len()].copy_from_slice(extra);
            len = usize::try_from(u64::from_le_bytes(word)).ok()?.checked_add(1)?;
        }

        let (text, rest) = rest.split_at_checked(len)?;
        self.bytes[self.filled..].get_mut(..len)?.copy_from_slice(text);
        self.filled += len;
        self.elements = rest;
        Some(())
    }

    fn copy(&mut self, first: u8, rest: &'a [u8]) -> Option<()> {
        let (behind, rest) = rest.split_at_checked(usize::from(first & 3))?;
        let tag = TAGS[usize::from(first)];
        let offset = tag.offset([*behind.first()?, *behind.last()?]);
        let from = self.filled.checked_sub(offset).filter(|_| offset > 0)?;
        let end = self.filled + usize::from(tag.len);

        // The output so far is repeated, so each step can copy twice as much.
        while self.filled < end {
            let len = (self.filled - from).min(end - self.filled);
            self.bytes.copy_within(from..from + len, self.filled);
            self.filled += len;
        }

        self.elements = rest;
        Some(())
    }
}
