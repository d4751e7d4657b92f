//! Zstandard frames, in which vmagent sends remote writes.
//!
//! Always holds: memory grows with what a frame really holds, up to the limit; a declared size over
//! the limit is rejected before anything is decompressed.

use crate::FormatError;
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use std::io::Read;

/// The first bytes of a frame.
const MAGIC: [u8; 4] = 0xfd2f_b528_u32.to_le_bytes();
/// Largest window of a frame, which its header makes the decoder allocate. Encoders stay below it
/// by default, and the format recommends that decoders support this much.
pub(crate) const WINDOW_BYTES_MAX: u64 = 8 << 20;
/// The smallest step in which the output grows.
const GROW_BYTES: usize = 64 << 10;

/// The error for a body that is not a frame, or needs a window over 8 MiB or a dictionary.
const CORRUPT: FormatError = FormatError::Corrupt { encoding: "zstd", why: None };

/// Whether a body begins like a frame. No snappy block does: it would start with a copy.
#[must_use]
pub fn is_frame(body: &[u8]) -> bool {
    body.starts_with(&MAGIC)
}

/// Decompresses bodies, one after the other, with the same window.
#[derive(Default)]
pub struct ZstdDecoder(Option<Box<FrameDecoder>>);

impl std::fmt::Debug for ZstdDecoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ZstdDecoder").field(&self.0.is_some()).finish()
    }
}

impl ZstdDecoder {
    /// Replaces the content of `out` by that of the frames of `body`, at most `limit` bytes.
    ///
    /// # Errors
    /// The frames are corrupt or exceed `limit`. The content of `out` is then unspecified.
    pub fn decompress(
        &mut self,
        body: &[u8],
        limit: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), FormatError> {
        let decoder = self.0.get_or_insert_with(|| {
            let mut decoder = FrameDecoder::new();
            decoder.set_max_window_size(WINDOW_BYTES_MAX);
            Box::new(decoder)
        });
        if body.is_empty() {
            return Err(CORRUPT);
        }
        let mut rest = body;
        let mut filled = 0;
        while !rest.is_empty() {
            decoder.reset(&mut rest).map_err(|_| CORRUPT)?;
            let declared = usize::try_from(decoder.content_size()).unwrap_or(usize::MAX);
            let bytes = declared.saturating_add(filled);
            if bytes > limit {
                return Err(FormatError::ContentTooLarge { bytes: Some(bytes), limit });
            }
            while !decoder.is_finished() {
                decoder
                    .decode_blocks(&mut rest, BlockDecodingStrategy::UptoBlocks(1))
                    .map_err(|_| CORRUPT)?;
                filled = drain(decoder, out, filled, limit)?;
            }
        }
        out.truncate(filled);
        Ok(())
    }
}

/// Appends the decompressed bytes after the first `filled` bytes of `out`; returns the new length.
fn drain(
    decoder: &mut FrameDecoder,
    out: &mut Vec<u8>,
    mut filled: usize,
    limit: usize,
) -> Result<usize, FormatError> {
    while decoder.can_collect() > 0 {
        let wanted = filled + decoder.can_collect();
        if wanted > limit {
            return Err(FormatError::ContentTooLarge { bytes: Some(wanted), limit });
        }
        if out.len() < wanted {
            out.resize(wanted.max(filled * 2).max(GROW_BYTES).min(limit), 0);
        }
        match decoder.read(&mut out[filled..]) {
            Ok(read) if read > 0 => filled += read,
            _ => return Err(CORRUPT),
        }
    }
    Ok(filled)
}

#[cfg(test)]
mod tests;
