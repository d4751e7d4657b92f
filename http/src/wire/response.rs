//! Reads a response as it arrives: its head, then its body in pieces, without chunking and gzip.
//!
//! Always holds: the reader keeps at most one head and one push of input, and a piece of a
//! compressed body has at most [`PIECE_BYTES_MAX`] bytes. A body that ends before its length, its
//! last chunk or its gzip trailer is an error.

mod head;
#[cfg(test)]
mod tests;

use super::WireError;
use super::body::Chunked;
use super::head::{read_length, tokens};
use crate::message::Headers;
use flate2::{Decompress, FlushDecompress, Status};

/// Bytes of a response's head, with the informational responses before it.
pub const RESPONSE_HEAD_BYTES_MAX: usize = 64 << 10;
/// Bytes that one step of decompression yields.
pub const PIECE_BYTES_MAX: usize = 64 << 10;

/// Why bytes are not a complete HTTP response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResponseError {
    #[error("the connection was closed without a response")]
    Missing,
    #[error("the connection was closed before the end of the response")]
    Cut,
    /// The response is not HTTP. The text is its first bytes.
    #[error(
        "the response is not HTTP/1.1, it begins with {0:?}: check the port, and whether it needs \
         https://"
    )]
    NotHttp(String),
    #[error("malformed response: {0}")]
    Malformed(&'static str),
    #[error("the response's headers are too long: at most {RESPONSE_HEAD_BYTES_MAX} bytes")]
    HeadTooLong,
}

impl From<WireError> for ResponseError {
    fn from(error: WireError) -> Self {
        match error {
            WireError::BadRequest(why) => Self::Malformed(why),
            _ => Self::Malformed("a chunk is too large"),
        }
    }
}

/// The status line and the headers of a response.
#[derive(Clone, Debug, Default)]
pub struct ResponseHead {
    pub status: u16,
    pub headers: Headers,
    /// Whether the body ends when the connection closes, so that a truncated body looks complete.
    pub ends_with_connection: bool,
}

/// The result of one step through a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Bytes were appended, and more may follow without further input.
    Piece,
    /// The next step needs more input.
    Starved,
    /// The body is complete; nothing was appended.
    Done,
}

#[derive(Debug, Default)]
enum Framing {
    /// This many bytes are left.
    Length(u64),
    Chunked(Chunked),
    #[default]
    UntilClose,
}

/// Reads the response to one request, which must not be HEAD or CONNECT.
#[derive(Debug, Default)]
pub struct ResponseReader {
    input: Vec<u8>,
    is_closed: bool,
    /// Bytes of the informational responses that were skipped.
    skipped: usize,
    /// Bytes of the input that were searched for the end of the head.
    searched: usize,
    framing: Framing,
    keep_alive: bool,
    gzip: Option<Gzip>,
}

impl ResponseReader {
    /// Adds bytes from the connection; none means that the server has closed it.
    pub fn push(&mut self, bytes: &[u8]) {
        self.is_closed |= bytes.is_empty();
        self.input.extend_from_slice(bytes);
    }

    /// The head, or `None` if more input is needed. The body follows once it has returned one.
    pub fn head(&mut self) -> Result<Option<ResponseHead>, ResponseError> {
        loop {
            // Some servers end the previous response with an empty line too many.
            let blank = self.input.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
            let blank = blank.min(RESPONSE_HEAD_BYTES_MAX - self.skipped);
            self.input.drain(..blank);
            self.skipped += blank;

            let first = &self.input[..self.input.len().min(16)];
            if first.iter().zip(head::PROTOCOL).any(|(given, expected)| given != expected) {
                return Err(ResponseError::NotHttp(String::from_utf8_lossy(first).into()));
            }

            let allowed = self.input.len().min(RESPONSE_HEAD_BYTES_MAX - self.skipped);
            let Some(len) = head::length(&self.input[..allowed], self.searched) else {
                self.searched = allowed;
                return self.await_head().map(|()| None);
            };

            let head::ParsedHead { status, is_1_0, headers } = head::parse(&self.input[..len])?;
            self.input.drain(..len);
            self.searched = 0;
            if (100..200).contains(&status) {
                self.skipped += len;
                continue;
            }

            self.begin_body(status, is_1_0, &headers)?;
            let ends_with_connection = matches!(self.framing, Framing::UntilClose);
            return Ok(Some(ResponseHead { status, headers, ends_with_connection }));
        }
    }

    /// Checks that an incomplete head can still be completed.
    fn await_head(&self) -> Result<(), ResponseError> {
        match self.skipped + self.input.len() {
            RESPONSE_HEAD_BYTES_MAX.. => Err(ResponseError::HeadTooLong),
            0 if self.is_closed => Err(ResponseError::Missing),
            _ if self.is_closed => Err(ResponseError::Cut),
            _ => Ok(()),
        }
    }

    fn begin_body(
        &mut self,
        status: u16,
        is_1_0: bool,
        headers: &Headers,
    ) -> Result<(), ResponseError> {
        let all = |name: &str| -> Vec<&str> {
            let named = headers.iter().filter(|(given, _)| given.eq_ignore_ascii_case(name));
            named.map(|(_, value)| value).collect()
        };
        let has = |name: &str, token: &str| {
            let mut given = all(name).into_iter().flat_map(|value| tokens(value.as_bytes()));
            given.any(|given| given.eq_ignore_ascii_case(token.as_bytes()))
        };
        let codings = all("transfer-encoding");
        let mut lengths = all("content-length");
        lengths.dedup();

        // Old JMX exporters send both `Transfer-Encoding` and `Content-Length`. Such a connection
        // is not reused (RFC 9112, section 6.1).
        let has_both = !codings.is_empty() && !lengths.is_empty();
        let is_persistent = !is_1_0 || has("connection", "keep-alive");
        self.keep_alive = is_persistent && !has("connection", "close") && !has_both;

        self.framing = match (&codings[..], &lengths[..]) {
            _ if matches!(status, 204 | 304) => Framing::Length(0),
            // HTTP/1.0 has no chunks. A proxy may have copied the header.
            (_, []) if codings.is_empty() || is_1_0 => Framing::UntilClose,
            (_, [length]) if codings.is_empty() || is_1_0 => {
                Framing::Length(read_length(length.as_bytes())?)
            }
            ([coding], [] | [_]) if coding.eq_ignore_ascii_case("chunked") => {
                Framing::Chunked(Chunked::of_response())
            }
            _ => {
                let why = "expected one Content-Length, or Transfer-Encoding: chunked";
                return Err(ResponseError::Malformed(why));
            }
        };

        let is_compressed = has("content-encoding", "gzip") && !self.is_transferred();
        self.gzip = is_compressed.then(Gzip::new);
        Ok(())
    }

    /// Appends the next piece of the body to `out`.
    pub fn body(&mut self, out: &mut Vec<u8>) -> Result<Progress, ResponseError> {
        let before = out.len();
        if let Some(mut gzip) = self.gzip.take() {
            let step = self.unframe(&mut gzip.input).and_then(|()| gzip.inflate(out));
            self.gzip = Some(gzip);
            step?;
        } else {
            self.unframe(out)?;
        }

        if out.len() > before {
            return Ok(Progress::Piece);
        }

        match (self.is_transferred(), &self.gzip) {
            (true, None | Some(Gzip { is_complete: true, .. })) => Ok(Progress::Done),
            (false, _) if !self.is_closed => Ok(Progress::Starved),
            _ => Err(ResponseError::Cut),
        }
    }

    /// Moves the input that belongs to the body to `out`.
    fn unframe(&mut self, out: &mut Vec<u8>) -> Result<(), ResponseError> {
        let taken = match &mut self.framing {
            Framing::Length(left) => {
                let taken = self.input.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                *left -= taken as u64;
                out.extend_from_slice(&self.input[..taken]);
                taken
            }
            Framing::Chunked(chunked) => {
                let (taken, is_done) = chunked.feed(&self.input, out, usize::MAX)?;
                if is_done {
                    self.framing = Framing::Length(0);
                }
                taken
            }
            Framing::UntilClose => {
                out.extend_from_slice(&self.input);
                self.input.len()
            }
        };

        self.input.drain(..taken);
        Ok(())
    }

    /// Whether all of the body has been taken from the input.
    const fn is_transferred(&self) -> bool {
        match self.framing {
            Framing::Length(left) => left == 0,
            Framing::Chunked(_) => false,
            Framing::UntilClose => self.is_closed && self.input.is_empty(),
        }
    }

    /// Whether the connection can serve another request.
    #[must_use]
    pub const fn is_reusable(&self) -> bool {
        self.keep_alive && !self.is_closed && self.is_transferred() && self.input.is_empty()
    }
}

/// The decompression of a body.
#[derive(Debug)]
struct Gzip {
    stream: Decompress,
    input: Vec<u8>,
    is_complete: bool,
}

impl Gzip {
    fn new() -> Self {
        let stream = Decompress::new_gzip(15);
        Self { stream, input: Vec::new(), is_complete: false }
    }

    /// Decompresses some of the input and appends it to `out`. If nothing is appended, the input is
    /// used up.
    fn inflate(&mut self, out: &mut Vec<u8>) -> Result<(), ResponseError> {
        let len = out.len();
        while !self.is_complete || !self.input.is_empty() {
            if self.is_complete {
                // A body may have several members (RFC 1952, section 2.2).
                self.stream = Decompress::new_gzip(15);
            }

            // Stay within the spare capacity, so that a buffer which the caller has sized is not
            // reallocated.
            let spare = out.capacity() - len;
            let room = if spare == 0 { PIECE_BYTES_MAX } else { spare.min(PIECE_BYTES_MAX) };
            out.resize(len + room, 0);

            let before = (self.stream.total_in(), self.stream.total_out());
            let status =
                self.stream.decompress(&self.input, &mut out[len..], FlushDecompress::None);
            self.input.drain(..(self.stream.total_in() - before.0) as usize);
            out.truncate(len + (self.stream.total_out() - before.1) as usize);

            let status = status.map_err(|_| ResponseError::Malformed("the body is not gzip"))?;
            self.is_complete = status == Status::StreamEnd;
            if !self.is_complete || out.len() > len {
                break;
            }
        }
        Ok(())
    }
}
