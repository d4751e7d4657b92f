//! Decompression of request bodies.
//!
//! Always holds: decompressing stops at the limit, whatever the stream declares.

use crate::FormatError;
use crate::snappy;
use crate::zstd::ZstdDecoder;
use std::io::Read;

/// The smallest step in which an inflated body grows.
const GROW_BYTES: usize = 64 << 10;
/// A body that grows beyond this gets capacity for the whole limit. Only filled pages take memory,
/// while doubling to the end would leave as much again with the allocator.
const LARGE_BYTES: usize = 1 << 20;
/// How a framed snappy stream begins. The Collector's `snappy` was framed, and is a block today.
const SNAPPY_STREAM: &[u8] = b"\xff\x06\x00\x00sNaPpY";

/// How the body of a write is compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    /// Not compressed.
    #[default]
    Identity,
    Gzip,
    /// A zlib stream.
    Deflate,
    /// A snappy block or a framed stream.
    Snappy,
    Zstd,
}

impl Encoding {
    /// Decompresses `body` to at most `limit` bytes.
    pub fn unpack(self, body: &[u8], limit: usize) -> Result<Vec<u8>, FormatError> {
        match self {
            Self::Identity => Ok(body.to_vec()),
            Self::Gzip => inflate(body, limit),
            Self::Deflate => read_all(flate2::read::ZlibDecoder::new(body), limit, "deflate"),
            Self::Snappy if body.starts_with(SNAPPY_STREAM) => {
                read_all(snap::read::FrameDecoder::new(body), limit, "snappy")
            }
            Self::Snappy => {
                let len = snappy::declared_len(body, limit).map_err(at_limit)?;
                let mut out = vec![0; len];
                let read = snap::raw::Decoder::new().decompress(body, &mut out);
                read.is_ok_and(|read| read == len).then_some(out).ok_or(snappy::CORRUPT)
            }
            Self::Zstd => {
                let mut out = Vec::new();
                ZstdDecoder::default().decompress(body, limit, &mut out).map_err(at_limit)?;
                Ok(out)
            }
        }
    }
}

/// Gives the same error whether or not an encoding declares its length up front.
fn at_limit(error: FormatError) -> FormatError {
    match error {
        FormatError::ContentTooLarge { limit, .. } => too_large(limit),
        other => other,
    }
}

/// Decompresses the gzip stream `bytes` to at most `limit` bytes.
pub fn inflate(bytes: &[u8], limit: usize) -> Result<Vec<u8>, FormatError> {
    read_all(flate2::read::MultiGzDecoder::new(bytes), limit, "gzip")
}

/// Reads `decoder` to its end. `encoding` names it in errors.
fn read_all(
    mut decoder: impl Read,
    limit: usize,
    encoding: &'static str,
) -> Result<Vec<u8>, FormatError> {
    let mut out = Vec::new();
    let bad = |e: std::io::Error| FormatError::Corrupt { encoding, why: Some(e.to_string()) };
    let mut filled = 0;

    loop {
        if filled == out.len() {
            if filled > limit {
                break;
            }

            // The buffer doubles, to at most one byte over the limit: that byte shows that the
            // limit is exceeded.
            let most = limit.saturating_add(1);
            let grown = (filled * 2).max(GROW_BYTES).min(most);
            if grown > LARGE_BYTES {
                out.reserve_exact(most - out.len());
            }
            out.resize(grown, 0);
        }
        match decoder.read(&mut out[filled..]).map_err(bad)? {
            0 => {
                out.truncate(filled);
                return Ok(out);
            }
            read => filled += read,
        }
    }

    Err(too_large(limit))
}

const fn too_large(limit: usize) -> FormatError {
    FormatError::ContentTooLarge { bytes: None, limit }
}
