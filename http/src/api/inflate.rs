//! `Content-Encoding` of requests: gzip on every endpoint, and on write endpoints every encoding
//! that their clients use.

use super::{ApiError, ErrorKind};
use crate::message::{Headers, Request};
use m3_formats::encoding::{Encoding, inflate};

/// Reads `Content-Encoding`.
///
/// # Errors
/// 415 for an unsupported encoding.
pub fn encoding_of(headers: &Headers) -> Result<Encoding, ApiError> {
    let Some(encoding) = headers.filled("content-encoding") else {
        return Ok(Encoding::Identity);
    };
    Ok(match encoding.trim().to_ascii_lowercase().as_str() {
        "identity" | "none" => Encoding::Identity,
        "gzip" | "x-gzip" => Encoding::Gzip,
        "deflate" | "zlib" => Encoding::Deflate,
        "snappy" | "x-snappy-framed" => Encoding::Snappy,
        "zstd" => Encoding::Zstd,
        _ => {
            return Err(ApiError::new(
                ErrorKind::Unsupported,
                format!(
                    "unsupported Content-Encoding {encoding:?}: use gzip, zstd, snappy or deflate"
                ),
            ));
        }
    })
}

/// Decompresses a gzip-encoded body in place, to at most `limit` bytes.
///
/// # Errors
/// 415 for another encoding, 413 if the body or its content is over `limit` bytes, 400 if it is not
/// gzip.
pub fn inflate_request(request: &mut Request, limit: usize) -> Result<(), ApiError> {
    if request.body.len() > limit {
        let len = request.body.len();
        return Err(ApiError::new(
            ErrorKind::TooLarge,
            format!("request body too large: {len} bytes, at most {limit} on this endpoint"),
        ));
    }
    let Some(encoding) = request.headers.filled("content-encoding") else { return Ok(()) };
    if request.body.is_empty() || encoding.eq_ignore_ascii_case("identity") {
        return Ok(());
    }

    // Remote read names snappy as its encoding, but the message itself is a snappy block.
    if encoding.eq_ignore_ascii_case("snappy") {
        return Ok(());
    }
    if !encoding.eq_ignore_ascii_case("gzip") && !encoding.eq_ignore_ascii_case("x-gzip") {
        return Err(ApiError::new(
            ErrorKind::Unsupported,
            format!("unsupported Content-Encoding {encoding:?}: only gzip is understood"),
        ));
    }

    request.body = inflate(&request.body, limit)?;
    Ok(())
}

#[cfg(test)]
mod tests;
