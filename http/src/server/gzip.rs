//! Compresses responses with gzip.
//!
//! Always holds: a response is compressed only if that makes it smaller.

use crate::message::{HeaderValue, Response};
use flate2::{Compress, Compression, FlushCompress, Status};
use std::cell::Cell;

/// Responses below this many bytes are sent as they are.
pub const COMPRESS_BYTES_MIN: usize = 1024;
/// Bytes compressed before other tasks of the core may run.
const SLICE_BYTES: usize = 64 << 10;

thread_local! {
    /// The compressor of this core's last response. Setting one up takes longer than a small query.
    static SPARE: Cell<Option<Compress>> = const { Cell::new(None) };
}

/// Compresses the body of `response` if that is worthwhile, and yields to other tasks between
/// slices.
pub(super) async fn deflate_response(response: &mut Response) {
    if response.body.len() <= COMPRESS_BYTES_MIN || response.header("content-encoding").is_some() {
        return;
    }
    let mut stream = SPARE.take().unwrap_or_else(|| Compress::new(Compression::fast(), false));
    let Some(compressed) = deflate(&response.body, &mut stream).await else { return };
    stream.reset();
    SPARE.set(Some(stream));
    if compressed.len() < response.body.len() {
        response.body = compressed;
        response.headers.push(("Content-Encoding", HeaderValue::Borrowed("gzip")));
        response.headers.push(("Vary", HeaderValue::Borrowed("Accept-Encoding")));
    }
}

/// Compresses a static file at the best level, yielding to other tasks between slices. `None` if
/// that fails.
pub async fn pack(file: &[u8]) -> Option<Vec<u8>> {
    deflate(file, &mut Compress::new(Compression::best(), false)).await
}

async fn deflate(body: &[u8], stream: &mut Compress) -> Option<Vec<u8>> {
    // The gzip frame is written by hand, because only the raw stream (with a window of 15 bits) can
    // be fed in slices.
    let mut crc = flate2::Crc::new();
    let mut out = vec![0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 4, 0xff];
    for (index, slice) in body.chunks(SLICE_BYTES).enumerate() {
        if index > 0 {
            m3_io::yield_now().await;
        }
        crc.update(slice);
        push(stream, slice, &mut out, FlushCompress::None)?;
    }
    push(stream, &[], &mut out, FlushCompress::Finish)?;
    out.extend_from_slice(&crc.sum().to_le_bytes());
    out.extend_from_slice(&crc.amount().to_le_bytes());
    Some(out)
}

fn push(
    stream: &mut Compress,
    mut slice: &[u8],
    out: &mut Vec<u8>,
    flush: FlushCompress,
) -> Option<()> {
    loop {
        out.reserve(slice.len().max(COMPRESS_BYTES_MIN));
        let before = stream.total_in();
        let status = stream.compress_vec(slice, out, flush).ok()?;
        let taken = usize::try_from(stream.total_in() - before).ok()?;
        slice = slice.get(taken..)?;
        let finished = match flush {
            FlushCompress::Finish => status == Status::StreamEnd,
            _ => slice.is_empty(),
        };
        if finished {
            return Some(());
        }
    }
}
