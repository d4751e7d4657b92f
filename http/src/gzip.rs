//! Compresses responses with gzip.
//!
//! Always holds: a response of known length is compressed only if that makes it smaller.

use crate::message::{HeaderValue, Method, Request, Response};
use crate::wire::head::accepts_gzip;
use flate2::{Compress, Compression, Crc, FlushCompress, Status};
use m3_metric::slices;
use std::cell::Cell;

/// Responses below this many bytes are sent as they are.
pub const COMPRESS_BYTES_MIN: usize = 1024;
/// Bytes compressed at once.
const SLICE_BYTES: usize = 16 << 10;
/// Slices before other tasks of the core may run, unless the caller decides that.
const SLICES_PER_YIELD: usize = 4;
/// Compressed bytes that are copied at once.
const COPIED_BYTES: usize = 128 << 10;
/// That of RFC 1952, without a name or a time.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 4, 0xff];
/// Ends a stream of RFC 1951 whose blocks so far fill whole bytes.
const EMPTY_LAST_BLOCK: [u8; 2] = [3, 0];

thread_local! {
    /// The compressor of this core's last response. Setting one up takes longer than a small query.
    static SPARE: Cell<Option<Compress>> = const { Cell::new(None) };
}

/// Compresses the body of `response` if that is worthwhile, and yields to other tasks between
/// slices.
pub(crate) async fn deflate_response(response: &mut Response) {
    deflate(response, yielding()).await;
}

/// Compresses a response before the server would, and calls `pause` between slices.
pub async fn deflate_in_slices(
    request: &Request,
    response: &mut Response,
    pause: impl AsyncFnMut(),
) {
    if response.rest.is_none() && is_accepted(request) {
        deflate(response, pause).await;
    }
}

/// Whether the body of the response to a request may be compressed.
#[must_use]
pub fn is_accepted(request: &Request) -> bool {
    let accepted = request.headers.get("accept-encoding").unwrap_or_default();
    request.method != Method::Head && accepts_gzip(accepted.as_bytes())
}

/// A part of a body that is compressed by itself, on any core.
pub(crate) struct Deflated {
    bytes: Vec<u8>,
    crc: Crc,
}

impl Deflated {
    /// Works in [`slices`].
    pub(crate) async fn of(part: &[u8]) -> Self {
        let mut gzip = Gzip::fast();
        let mut bytes = Vec::new();
        let pushed = gzip.push(part, &mut bytes, false, slices::pause).await;
        pushed.expect("a new stream takes any bytes");

        gzip.stream.reset();
        SPARE.set(Some(gzip.stream));
        Self { bytes, crc: gzip.crc }
    }

    /// Joins the parts of a body to a single gzip member, since some clients read only one.
    pub(crate) async fn join(parts: Vec<Self>) -> Vec<u8> {
        let mut crc = Crc::new();
        let mut body = Vec::with_capacity(
            HEADER.len() + parts.iter().map(|part| part.bytes.len()).sum::<usize>(),
        );
        body.extend_from_slice(&HEADER);

        for part in parts {
            crc.combine(&part.crc);
            for slice in part.bytes[HEADER.len()..].chunks(COPIED_BYTES) {
                body.extend_from_slice(slice);
                slices::pause().await;
            }
        }

        body.extend_from_slice(&EMPTY_LAST_BLOCK);
        push_trailer(&crc, &mut body);
        body
    }
}

fn push_trailer(crc: &Crc, out: &mut Vec<u8>) {
    out.extend_from_slice(&crc.sum().to_le_bytes());
    out.extend_from_slice(&crc.amount().to_le_bytes());
}

/// A pause that yields to other tasks now and then.
pub(crate) fn yielding() -> impl AsyncFnMut() {
    let mut slices = 0_usize;
    async move || {
        slices += 1;
        if slices.is_multiple_of(SLICES_PER_YIELD) {
            m3_io::yield_now().await;
        }
    }
}

async fn deflate(response: &mut Response, pause: impl AsyncFnMut()) {
    if response.body.len() <= COMPRESS_BYTES_MIN || response.header("content-encoding").is_some() {
        return;
    }

    let mut gzip = Gzip::fast();
    let mut compressed = Vec::new();
    let Some(()) = gzip.push(&response.body, &mut compressed, true, pause).await else { return };
    gzip.stream.reset();
    SPARE.set(Some(gzip.stream));
    if compressed.len() < response.body.len() {
        response.body = compressed;
        push_headers(response);
    }
}

/// Says that the body of `response` is compressed.
pub(crate) fn push_headers(response: &mut Response) {
    response.headers.push(("Content-Encoding", HeaderValue::Borrowed("gzip")));
    response.headers.push(("Vary", HeaderValue::Borrowed("Accept-Encoding")));
}

/// Compresses a static file at the best level, yielding to other tasks between slices. `None` if
/// that fails.
pub async fn pack(file: &[u8]) -> Option<Vec<u8>> {
    let stream = Compress::new(Compression::best(), false);
    let mut out = Vec::new();
    Gzip { stream, crc: Crc::new() }.push(file, &mut out, true, yielding()).await.map(|()| out)
}

/// Compresses one body. The gzip frame is written by hand, because only the raw stream (with a
/// window of 15 bits) can be fed in slices.
pub(crate) struct Gzip {
    stream: Compress,
    crc: Crc,
}

impl Gzip {
    pub(crate) fn fast() -> Self {
        let stream = SPARE.take().unwrap_or_else(|| Compress::new(Compression::fast(), false));
        Self { stream, crc: Crc::new() }
    }

    /// Appends the next part of the body to `out`, so that the client can decode all of it.
    pub(crate) async fn push(
        &mut self,
        part: &[u8],
        out: &mut Vec<u8>,
        is_last: bool,
        mut pause: impl AsyncFnMut(),
    ) -> Option<()> {
        let Self { stream, crc } = self;
        if stream.total_out() == 0 {
            out.extend_from_slice(&HEADER);
        }

        for (index, slice) in part.chunks(SLICE_BYTES).enumerate() {
            if index > 0 {
                pause().await;
            }
            crc.update(slice);
            push(stream, slice, out, FlushCompress::None)?;
        }

        if !is_last {
            return push(stream, &[], out, FlushCompress::Sync);
        }

        push(stream, &[], out, FlushCompress::Finish)?;
        push_trailer(crc, out);
        Some(())
    }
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
            FlushCompress::Sync => out.len() < out.capacity(),
            _ => slice.is_empty(),
        };
        if finished {
            return Some(());
        }
    }
}
