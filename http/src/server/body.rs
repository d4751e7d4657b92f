//! A request's body that the handler reads as it arrives, so that its length needs no limit.
//!
//! The client must keep to the rate of other bodies, counted over the time that the server waits
//! for it: the time that the handler takes for the bytes is not the client's fault. No deadline
//! applies to the whole body, but that of other bodies applies to each pause.

use super::response::TOO_SLOW_RETRY_S;
use super::{ServerLimits, ServerStats};
use crate::api::ApiError;
use crate::wire::body::Chunked;
use crate::wire::head::{Framing, Head};
use m3_io::net::TcpStream;
use m3_io::time;
use std::time::Duration;

/// Free space for each read.
const READ_BYTES: usize = 64 << 10;

/// What is left of a body.
enum Rest {
    Bytes(usize),
    Chunks(Chunked),
}

pub struct BodyStream<'a> {
    stream: &'a TcpStream,
    /// Bytes that were read and not consumed. Those after the body begin the next request.
    inbound: &'a mut Vec<u8>,
    limits: &'a ServerLimits,
    stats: &'a ServerStats,
    rest: Rest,
    /// Whether the client waits for `100 Continue`.
    expects_continue: bool,
    piece: Vec<u8>,
    received: u64,
    waited: Duration,
}

impl<'a> BodyStream<'a> {
    pub(super) fn new(
        head: &Head,
        stream: &'a TcpStream,
        inbound: &'a mut Vec<u8>,
        limits: &'a ServerLimits,
        stats: &'a ServerStats,
    ) -> Self {
        let rest = match head.framing {
            Framing::Length(len) => Rest::Bytes(len),
            Framing::Chunked => Rest::Chunks(Chunked::default()),
        };
        let expects_continue = head.expects_continue;
        let piece = Vec::new();
        let waited = Duration::ZERO;
        Self { stream, inbound, limits, stats, rest, expects_continue, piece, received: 0, waited }
    }

    pub(super) const fn is_complete(&self) -> bool {
        matches!(self.rest, Rest::Bytes(0))
    }

    /// The next bytes, which may be none; `None` after the last.
    ///
    /// # Errors
    /// The body is malformed, ends early or arrives too slowly.
    pub async fn read(&mut self) -> Result<Option<&[u8]>, ApiError> {
        if self.is_complete() {
            return Ok(None);
        }

        if self.inbound.is_empty() {
            self.receive().await?;
        }
        self.piece.clear();

        let taken = match &mut self.rest {
            Rest::Bytes(left) => {
                let len = self.inbound.len().min(*left);
                self.piece.extend_from_slice(&self.inbound[..len]);
                *left -= len;
                len
            }
            Rest::Chunks(chunked) => {
                let fed = chunked.feed(self.inbound, &mut self.piece, usize::MAX);
                let (taken, is_last) = fed.map_err(|why| ApiError::bad_data(why.to_string()))?;
                if is_last {
                    self.rest = Rest::Bytes(0);
                }
                taken
            }
        };

        self.inbound.drain(..taken);
        self.received += taken as u64;
        Ok(Some(&self.piece))
    }

    async fn receive(&mut self) -> Result<(), ApiError> {
        let rate = self.limits.body_bytes_per_second.max(1);
        let allowed = self.limits.body_grace + Duration::from_secs(self.received / rate);
        let span = allowed.saturating_sub(self.waited).min(self.limits.body_timeout);
        let mut buffer = std::mem::take(self.inbound);
        buffer.reserve(READ_BYTES);

        let stream = self.stream;
        let begun = time::now();
        let expects_continue = std::mem::take(&mut self.expects_continue);
        let read = async {
            if expects_continue {
                // If this fails, so does the read.
                let _ = stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n".to_vec()).await;
            }
            stream.read(buffer).await
        };

        let Ok((result, buffer)) = time::timeout(span, read).await else {
            self.stats.note_timeout();
            let pause_s = self.limits.body_timeout.as_secs_f64();
            let why = format!(
                "the request's body arrived too slowly: at least {rate} bytes a second are \
                 expected, and no pause of {pause_s} s"
            );
            return Err(ApiError::unavailable(why, TOO_SLOW_RETRY_S));
        };

        self.waited += time::now().since(begun);
        *self.inbound = buffer;

        match result {
            Ok(len) if len > 0 => {
                self.stats.note_in(len);
                Ok(())
            }
            _ => Err(ApiError::bad_data(format!(
                "the connection ended after {} bytes of the request's body",
                self.received
            ))),
        }
    }
}
