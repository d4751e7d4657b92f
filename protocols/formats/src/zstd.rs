//! Zstandard frames, in which vmagent sends remote writes.
//!
//! Always holds: resident memory grows with what a frame really holds, up to the limit; a declared
//! size over the limit is rejected before anything is decompressed.

use crate::FormatError;
use zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer, ResetDirective};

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

/// A decoder that rejects frames whose window exceeds `window_bytes_max`, a power of two.
pub(crate) fn decoder(window_bytes_max: u64) -> DCtx<'static> {
    let mut decoder = DCtx::create();
    let limit = DParameter::WindowLogMax(window_bytes_max.ilog2());
    decoder.set_parameter(limit).expect("the format has windows of this size");
    decoder
}

/// Decompresses bodies, one after the other, with the same window.
#[derive(Default)]
pub struct ZstdDecoder(Option<DCtx<'static>>);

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
        let decoder = self.0.get_or_insert_with(|| decoder(WINDOW_BYTES_MAX));
        decoder.reset(ResetDirective::SessionOnly).expect("a frame can always be given up");
        out.clear();

        let capacity = out.capacity();
        let mut rest = body;
        loop {
            // Callers take the capacity of a reused buffer for resident memory. That which a
            // corrupt frame has declared is not.
            rest = append_frame(decoder, rest, limit, out).inspect_err(|_| {
                out.clear();
                out.shrink_to(capacity);
            })?;
            if rest.is_empty() {
                return Ok(());
            }
        }
    }
}

/// Appends the content of the first frame of `body` to `out`, and returns what follows that frame.
fn append_frame<'a>(
    decoder: &mut DCtx<'_>,
    body: &'a [u8],
    limit: usize,
    out: &mut Vec<u8>,
) -> Result<&'a [u8], FormatError> {
    let check = |bytes: usize| match bytes > limit {
        true => Err(FormatError::ContentTooLarge { bytes: Some(bytes), limit }),
        false => Ok(()),
    };
    let declared = zstd_safe::get_frame_content_size(body).map_err(|_| CORRUPT)?.unwrap_or(0);
    let declared = usize::try_from(declared).unwrap_or(usize::MAX);
    check(declared.saturating_add(out.len()))?;
    // With room for all of it, the decoder does not copy the content through its window.
    out.reserve(declared);

    let mut input = InBuffer::around(body);
    loop {
        let filled = out.len();
        let mut output = OutBuffer::around_pos(out, filled);
        let wanted = decoder.decompress_stream(&mut output, &mut input).map_err(|_| CORRUPT)?;
        check(out.len())?;
        if wanted == 0 {
            return Ok(&body[input.pos()..]);
        }
        if out.len() == out.capacity() {
            // One byte beyond the limit shows whether the content exceeds it.
            out.reserve_exact(out.len().max(GROW_BYTES).min((limit - out.len()).saturating_add(1)));
        } else if input.pos() == body.len() {
            return Err(CORRUPT);
        }
    }
}

/// A frame with a checksum, and without its size.
#[cfg(test)]
pub(crate) fn compress(bytes: &[u8]) -> Vec<u8> {
    use zstd_safe::CParameter::{ChecksumFlag, ContentSizeFlag};

    let mut encoder = zstd_safe::CCtx::create();
    for parameter in [ChecksumFlag(true), ContentSizeFlag(false)] {
        encoder.set_parameter(parameter).unwrap();
    }
    let mut frame = Vec::with_capacity(zstd_safe::compress_bound(bytes.len()));
    encoder.compress2(&mut frame, bytes).unwrap();
    frame
}

#[cfg(test)]
mod tests;
