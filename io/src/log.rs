//! Takes the lines of the server log to standard error, without blocking their caller.
//!
//! Standard error may be a pipe that nobody reads, or a file on a full disk. So a node calls
//! [`start`], and [`write()`] then only adds to a bounded `queue`. A thread that does nothing else
//! empties it (`writer`). Commands do not start that thread: they wait for their reader.
//!
//! Invariants: lines arrive in order. A line that does not arrive is counted, and a notice with the
//! count takes its place. No failure of standard error ends the process, and [`finish`] returns
//! within [`EXIT_WAIT_MAX`].

pub(crate) mod queue;
#[cfg(test)]
mod tests;
mod writer;

use std::io::{self, Write};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::runtime;
pub use queue::{DropCause, LogStatus};
use writer::{ExitStep, Writer};

/// The most bytes of lines that wait for standard error. Beyond it the oldest are dropped.
pub const QUEUE_BYTES_MAX: usize = 1 << 20;

/// The longest time that an exit waits for standard error.
pub const EXIT_WAIT_MAX: Duration = Duration::from_secs(5);

/// The last lines say why the process exits. So if the reader is too slow for the whole queue,
/// earlier lines are dropped in their favor.
const EXIT_STEPS: [ExitStep; 3] = [
    ExitStep { bytes_kept: QUEUE_BYTES_MAX, until: Duration::from_secs(2) },
    ExitStep { bytes_kept: 32 << 10, until: Duration::from_secs(3) },
    ExitStep { bytes_kept: 2 << 10, until: EXIT_WAIT_MAX },
];

/// Formats the log line that reports how many lines were dropped at that point of the log.
pub type DropNotice = fn(lines: u64) -> String;

static WRITER: OnceLock<Arc<Writer>> = OnceLock::new();

/// Starts the thread that writes the log, and sends the reports of panics there.
///
/// # Errors
/// The thread cannot be started.
///
/// # Panics
/// If it is called twice.
pub fn start(notice: DropNotice) -> io::Result<()> {
    let writer = Writer::start(Stderr, QUEUE_BYTES_MAX, notice)?;
    assert!(WRITER.set(writer).is_ok(), "a process has one log");

    runtime::watch_panics();
    Ok(())
}

/// Whether the process has called [`start`], as a node does.
#[must_use]
pub fn is_started() -> bool {
    WRITER.get().is_some()
}

/// Adds `line`, which ends with a newline, to the log.
pub fn write(line: String) {
    if let Err(line) = enqueue(line) {
        write_blocking(&line);
    }
}

/// Adds `line` to the queue. Returns the line as an error if [`start`] was not called.
fn enqueue(line: String) -> Result<(), String> {
    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        world.enqueue_log_line(line);
        return Ok(());
    }

    let Some(writer) = WRITER.get() else { return Err(line) };
    writer.push(line);
    Ok(())
}

fn write_blocking(line: &str) {
    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        return world.write_stderr(line);
    }

    // There is no other place to report a failure.
    let _ = io::stderr().write_all(line.as_bytes());
}

/// What the log has dropped, and whether it makes progress.
#[must_use]
pub fn status() -> LogStatus {
    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        return world.log_status();
    }
    WRITER.get().map(|writer| writer.status()).unwrap_or_default()
}

/// Ends the log before the process exits: waits a limited time until the queued lines are written,
/// and ignores lines that are logged later.
pub fn finish() {
    if let Some(writer) = WRITER.get() {
        writer.finish(&EXIT_STEPS);
    }
}

/// Like [`finish`], for a signal handler, which must neither wait for a lock nor free memory.
pub(crate) fn finish_in_signal_handler() {
    if let Some(writer) = WRITER.get() {
        writer.poll_until_idle(EXIT_STEPS[0].until);
    }
}

/// Writes to standard error without taking the standard library's lock, which a blocked write would
/// hold indefinitely.
struct Stderr;

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(rustix::io::write(io::stderr(), bytes)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
