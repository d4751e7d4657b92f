//! Frames the body of a response whose length is not known in advance.
//!
//! Always holds: only a complete body gets the final chunk, so every client notices a failure.

use super::response;
use crate::gzip::Gzip;
use crate::message::Response;
use std::io::Write;

/// The size of a chunk, before it is known. Leading zeros are allowed there.
const NO_SIZE: &[u8] = b"00000000\r\n";

/// Replaces a streamed response to a client that could not tell whether it is complete.
pub(super) fn needs_http_1_1(route: &'static str) -> Response {
    let why =
        "this response is streamed, which needs HTTP/1.1; in nginx set proxy_http_version 1.1";
    Response { route, ..response::error_response(505, why) }
}

/// Makes the chunks of one body.
pub(super) struct Chunks {
    /// The compressor, and a buffer for the bytes before compression.
    gzip: Option<(Gzip, Vec<u8>)>,
}

impl Chunks {
    /// Adds the headers of the encoding to `response`.
    pub(super) fn begin(response: &mut Response, accepts_gzip: bool) -> Self {
        if accepts_gzip {
            crate::gzip::push_headers(response);
        }
        Self { gzip: accepts_gzip.then(|| (Gzip::fast(), Vec::new())) }
    }

    /// Begins a chunk in `out`, and returns where its content is to be appended.
    pub(super) fn open<'a>(&'a mut self, out: &'a mut Vec<u8>) -> &'a mut Vec<u8> {
        out.clear();
        out.extend_from_slice(NO_SIZE);
        self.gzip.as_mut().map_or(out, |(_, plain)| plain)
    }

    /// Ends the chunk. `next` says whether more follows, or why the body ends early: that is
    /// appended as a last line. `None` if it cannot be compressed.
    pub(super) async fn close(
        &mut self,
        out: &mut Vec<u8>,
        next: &Result<bool, String>,
    ) -> Option<()> {
        let is_last = *next == Ok(false);
        if let Err(why) = next {
            let content = self.gzip.as_mut().map_or(&mut *out, |(_, plain)| plain);
            content.extend(crate::reply::error_body(None, why));
        }
        if let Some((gzip, plain)) = &mut self.gzip {
            gzip.push(plain, out, is_last, crate::gzip::yielding()).await?;
            plain.clear();
        }

        match out.len() - NO_SIZE.len() {
            // An empty chunk would be the final one.
            0 => out.clear(),
            size => {
                write!(&mut out[..NO_SIZE.len() - 2], "{size:08x}").ok()?;
                out.extend_from_slice(b"\r\n");
            }
        }

        if is_last {
            out.extend_from_slice(b"0\r\n\r\n");
        }
        Some(())
    }
}
