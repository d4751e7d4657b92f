//! Snappy blocks: their declared length, before memory is allocated for it, and their compression.

use crate::FormatError;
use m3_metric::labels::{varint_len, write_varint};
use m3_metric::slices;

/// The error for a body that is not a snappy block.
pub(crate) const CORRUPT: FormatError = FormatError::Corrupt { encoding: "snappy", why: None };

/// Snappy compresses each part of this size by itself.
const PART_BYTES: usize = 64 << 10;

/// Compresses a message into one block, in [`slices`].
pub(crate) async fn compress_in_slices(message: &[u8]) -> Vec<u8> {
    let mut encoder = snap::raw::Encoder::new();
    let mut block = vec![0; snap::raw::max_compress_len(message.len().min(PART_BYTES))];
    let mut out = Vec::with_capacity(snap::raw::max_compress_len(message.len()));
    write_varint(&mut out, message.len() as u64);

    for part in message.chunks(PART_BYTES) {
        let len = encoder.compress(part, &mut block).expect("the buffer fits any part");
        out.extend_from_slice(&block[varint_len(part.len())..len]);
        if part.len() == PART_BYTES {
            slices::pause().await;
        }
    }
    out
}

/// The length that a block declares.
///
/// # Errors
/// The body is not a block, or the length is over `limit`.
pub fn declared_len(body: &[u8], limit: usize) -> Result<usize, FormatError> {
    if body.is_empty() {
        return Err(CORRUPT);
    }

    let bytes = snap::raw::decompress_len(body).map_err(|_| CORRUPT)?;
    if bytes > limit {
        return Err(FormatError::ContentTooLarge { bytes: Some(bytes), limit });
    }

    // No snappy element turns three bytes into more than 64. So a short body that declares a large
    // length is corrupt, which is found before memory is allocated.
    if bytes as u64 * 3 > body.len() as u64 * 64 {
        return Err(CORRUPT);
    }
    Ok(bytes)
}

/// Whether a body begins like a block: with a plausible length, followed by a literal.
#[must_use]
pub fn is_block(body: &[u8]) -> bool {
    let first = body.iter().position(|byte| *byte < 0x80).and_then(|last| body.get(last + 1));
    first.is_none_or(|tag| tag & 3 == 0) && declared_len(body, usize::MAX).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_in_slices_gives_the_same_block() {
        for len in [0, 1, PART_BYTES, PART_BYTES + 1, 5 * PART_BYTES / 2] {
            let message: Vec<u8> = (0..len).map(|at| (at * at / 1000) as u8).collect();
            let whole = snap::raw::Encoder::new().compress_vec(&message).unwrap();
            assert!(slices::complete(compress_in_slices(&message)) == whole, "{len}");
        }
    }
}
