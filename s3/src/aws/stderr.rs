//! The standard error of a `credential_process` that a node runs.
//!
//! If the program inherited the node's standard error, it would block whenever nobody reads the
//! node's log, and its text would be mixed into the log's lines. So the node collects the text, and
//! logs it as one event.

use m3_io::blocking;
use std::io::{self, PipeReader, Read};
use std::process::Command;

/// The most bytes that are kept of the text.
const TEXT_BYTES_MAX: usize = 4096;
/// The most bytes that one call reads, so that a program that never stops still times out.
const READ_BYTES_MAX: u64 = 1 << 20;

/// Logs what it has collected when it is dropped.
pub(super) struct LoggedStderr {
    reader: PipeReader,
    text: Vec<u8>,
}

impl LoggedStderr {
    /// Redirects the standard error of `command`.
    pub(super) fn attach(command: &mut Command) -> io::Result<Self> {
        // Use a pipe, not a socket: scripts open /dev/stderr, which fails for a socket.
        let (reader, writer) = blocking::polled_pipe()?;
        command.stderr(writer);
        Ok(Self { reader, text: Vec::new() })
    }

    /// Takes what the program has written so far, without waiting for more.
    pub(super) fn collect(&mut self) {
        // The read ends with `WouldBlock` once the pipe is empty, and keeps the bytes read so far.
        let _ = (&self.reader).take(READ_BYTES_MAX).read_to_end(&mut self.text);
        self.text.truncate(TEXT_BYTES_MAX);
    }
}

impl Drop for LoggedStderr {
    fn drop(&mut self) {
        self.collect();
        let text = String::from_utf8_lossy(self.text.trim_ascii());
        if !text.is_empty() {
            tracing::warn!(text = &*text, "the credential_process wrote to standard error");
        }
    }
}
