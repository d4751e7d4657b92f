//! The lines that wait for standard error, and the count of those that were dropped.
//!
//! A full queue drops its oldest lines. So the missing lines always precede all queued lines, and
//! the last lines before an exit are always kept. The queue does no I/O and reads no clock.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use crate::time::Monotonic;

/// Why a line was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DropCause {
    #[error("standard error is not read, or too slowly")]
    QueueFull,
    #[error("standard error cannot be written ({0})")]
    WriteFailed(io::ErrorKind),
}

/// The state of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStatus {
    /// The lines that were dropped since the start.
    pub dropped: u64,
    /// How long ago the last line was dropped, and why.
    pub last_drop: Option<(Duration, DropCause)>,
    /// How long the write in progress has taken so far.
    pub blocked_for: Duration,
}

/// What is to be written next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    Line(Box<str>),
    /// A notice that this number of lines was dropped.
    Notice(u64),
}

#[derive(Debug)]
pub(crate) struct Queue {
    lines: VecDeque<Box<str>>,
    bytes: usize,
    bytes_max: usize,
    dropped: u64,
    /// The dropped lines that no notice has reported.
    unreported: u64,
    last_drop: Option<(Monotonic, DropCause)>,
    /// When the entry that is being written was taken.
    taken_at: Option<Monotonic>,
    /// Whether the last entry taken was a notice. The next entry is then a line, even if more lines
    /// were dropped meanwhile. Otherwise a slow reader of a queue that keeps overflowing would get
    /// nothing but notices.
    is_after_notice: bool,
}

impl Queue {
    pub(crate) const fn new(bytes_max: usize) -> Self {
        Self {
            lines: VecDeque::new(),
            bytes: 0,
            bytes_max,
            dropped: 0,
            unreported: 0,
            last_drop: None,
            taken_at: None,
            is_after_notice: false,
        }
    }

    pub(crate) fn push(&mut self, line: Box<str>, now: Monotonic) {
        self.bytes += line.len();
        self.lines.push_back(line);
        self.keep_last(self.bytes_max, now);
    }

    /// Drops the oldest lines until at most `bytes` are left, but never the newest line.
    pub(crate) fn keep_last(&mut self, bytes: usize, now: Monotonic) {
        while self.bytes > bytes && self.lines.len() > 1 {
            self.pop();
            self.count_drop(DropCause::QueueFull, now);
        }
    }

    fn pop(&mut self) -> Option<Box<str>> {
        self.lines.pop_front().inspect(|line| self.bytes -= line.len())
    }

    fn count_drop(&mut self, cause: DropCause, now: Monotonic) {
        self.dropped += 1;
        self.unreported += 1;
        self.last_drop = Some((now, cause));
    }

    /// Takes the next entry to write: a log line, or a notice of how many lines were dropped. It
    /// must be passed to [`Self::complete`] before another is taken. A notice is returned only if a
    /// line waits behind it, so that a notice whose write fails is not retried in an endless loop.
    pub(crate) fn take(&mut self, now: Monotonic) -> Option<Entry> {
        debug_assert!(self.taken_at.is_none(), "one entry is written at a time");
        if self.lines.is_empty() {
            return None;
        }

        self.taken_at = Some(now);
        self.is_after_notice = self.unreported > 0 && !self.is_after_notice;
        if self.is_after_notice {
            return Some(Entry::Notice(self.unreported));
        }
        self.pop().map(Entry::Line)
    }

    /// Records the result of writing the entry that was taken.
    pub(crate) fn complete(&mut self, entry: &Entry, written: io::Result<()>, now: Monotonic) {
        debug_assert!(self.taken_at.is_some(), "only an entry that was taken is completed");
        self.taken_at = None;
        match (entry, written) {
            (Entry::Notice(lines), Ok(())) => self.unreported -= lines,
            (Entry::Line(_), Err(error)) => {
                self.count_drop(DropCause::WriteFailed(error.kind()), now);
            }
            (Entry::Notice(_), Err(_)) | (Entry::Line(_), Ok(())) => {}
        }
    }

    /// Whether every line was written or dropped.
    pub(crate) fn is_idle(&self) -> bool {
        self.lines.is_empty() && self.taken_at.is_none()
    }

    pub(crate) fn status(&self, now: Monotonic) -> LogStatus {
        LogStatus {
            dropped: self.dropped,
            last_drop: self.last_drop.map(|(at, cause)| (now.since(at), cause)),
            blocked_for: self.taken_at.map_or(Duration::ZERO, |at| now.since(at)),
        }
    }
}
