//! A stream for code that polls: [`TcpStream`] behind tokio's traits, without its reactor.
//!
//! Operations here own their buffers, so bytes are copied once in each direction.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::TcpStream;

/// Bytes that are read or written at once.
const BUFFER_BYTES: usize = 16 << 10;
/// Bytes that are read at once after a read has filled its buffer.
const BUSY_BUFFER_BYTES: usize = 128 << 10;

/// An operation in flight, which gives its buffer back.
type InFlight<T> = Pin<Box<dyn Future<Output = (io::Result<T>, Vec<u8>)>>>;

/// A TCP connection that is polled.
pub struct PolledStream {
    stream: TcpStream,
    reading: Option<InFlight<usize>>,
    /// What was read, and how much of it was taken.
    read: Vec<u8>,
    taken: usize,
    writing: Option<InFlight<()>>,
    /// The buffer of the last write.
    spare: Vec<u8>,
}

impl PolledStream {
    /// Takes a stream that nobody else reads or writes.
    pub fn new(stream: TcpStream) -> Self {
        Self::after(Vec::new(), stream)
    }

    /// Like [`Self::new`], for a stream whose first bytes were `read` already.
    pub fn after(read: Vec<u8>, stream: TcpStream) -> Self {
        let spare = Vec::new();
        Self { stream, reading: None, read, taken: 0, writing: None, spare }
    }

    /// Waits until what was written is sent.
    fn poll_sent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(writing) = &mut self.writing {
            let (written, buffer) = ready!(writing.as_mut().poll(cx));
            self.writing = None;
            self.spare = buffer;
            written?;
        }
        Poll::Ready(Ok(()))
    }
}

impl fmt::Debug for PolledStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PolledStream").field(&self.stream).finish()
    }
}

impl AsyncRead for PolledStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.taken == this.read.len() {
            let reading = this.reading.get_or_insert_with(|| {
                let mut buffer = std::mem::take(&mut this.read);
                this.taken = 0;
                let was_full = buffer.len() >= buffer.capacity().max(BUFFER_BYTES);
                let wanted = if was_full { BUSY_BUFFER_BYTES } else { BUFFER_BYTES };
                buffer.clear();
                if buffer.capacity() != wanted {
                    buffer = Vec::with_capacity(wanted);
                }

                let stream = this.stream.clone();
                Box::pin(async move {
                    // The caller reads until it has to wait, which a fast peer could prevent.
                    crate::yield_now().await;
                    stream.read(buffer).await
                })
            });
            let (read, buffer) = ready!(reading.as_mut().poll(cx));
            this.reading = None;
            this.read = buffer;
            this.taken = 0;
            read?;
        }

        let rest = &this.read[this.taken..];
        let count = rest.len().min(into.remaining());
        into.put_slice(&rest[..count]);
        this.taken += count;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PolledStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_sent(cx))?;
        let count = bytes.len().min(BUFFER_BYTES);
        if count == 0 {
            return Poll::Ready(Ok(0));
        }

        let mut buffer = std::mem::take(&mut self.spare);
        buffer.clear();
        buffer.extend_from_slice(&bytes[..count]);
        let stream = self.stream.clone();
        self.writing = Some(Box::pin(async move { stream.write_all(buffer).await }));

        // This starts the write; a flush waits for it.
        match self.poll_sent(cx) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            _ => Poll::Ready(Ok(count)),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_sent(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_sent(cx))?;
        Poll::Ready(self.stream.shutdown())
    }
}
