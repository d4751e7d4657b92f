//! Snappy blocks: their declared length, before memory is allocated for it.

use crate::FormatError;

/// The error for a body that is not a snappy block.
pub(crate) const CORRUPT: FormatError = FormatError::Corrupt { encoding: "snappy", why: None };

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
