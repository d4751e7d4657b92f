//! The standard error of a simulated machine, whose reader may stall.
//!
//! This uses the real log queue, but no writer thread: the queue is drained whenever a line is
//! added or its status is read. So the log adds no task to a simulation.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use super::{HostId, World};
use crate::log::queue::{Entry, Queue};
use crate::log::{DropNotice, LogStatus};
use crate::time::Monotonic;

/// The queue is so small that a few lines fill it, and tests reach the dropping of lines.
const QUEUE_BYTES_MAX: usize = 256;

pub(super) struct HostLog {
    queue: RefCell<Queue>,
    notice: Cell<Option<DropNotice>>,
    /// The entry whose write is blocked.
    in_progress: RefCell<Option<Entry>>,
    /// The time of the world at which the reader goes on.
    stalled_until: Cell<u64>,
    read: RefCell<String>,
}

impl HostLog {
    pub(super) fn new() -> Self {
        Self {
            queue: RefCell::new(Queue::new(QUEUE_BYTES_MAX)),
            notice: Cell::default(),
            in_progress: RefCell::default(),
            stalled_until: Cell::default(),
            read: RefCell::default(),
        }
    }
}

/// Whether the current task runs on a core of a machine for which [`World::start_log`] was called.
#[must_use]
pub fn has_log() -> bool {
    super::current()
        .is_some_and(|world| world.core().is_some() && world.here().log.notice.get().is_some())
}

impl World {
    /// Does for the programs of `host` what [`crate::log::start`] does for a process.
    pub fn start_log(&self, host: HostId, notice: DropNotice) {
        self.host(host).log.notice.set(Some(notice));
    }

    /// Blocks writes to the standard error of `host` for `span`, like a full pipe.
    pub fn stall_stderr(&self, host: HostId, span: Duration) {
        self.host(host).log.stalled_until.set(self.now() + span.as_nanos() as u64);
    }

    /// What has been read from the standard error of `host`.
    #[must_use]
    pub fn stderr(&self, host: HostId) -> String {
        self.on(host, || self.write_queued_lines());
        self.host(host).log.read.borrow().clone()
    }

    pub(crate) fn enqueue_log_line(&self, line: String) {
        self.write_queued_lines();
        self.here().log.queue.borrow_mut().push(line.into(), self.log_time());
        self.write_queued_lines();
    }

    pub(crate) fn log_status(&self) -> LogStatus {
        self.write_queued_lines();
        self.here().log.queue.borrow().status(self.log_time())
    }

    /// Simulates a blocking write to standard error: while that is stalled, the current core is
    /// blocked.
    pub(crate) fn write_stderr(&self, text: &str) {
        let host = self.here();
        let stalled_ns = host.log.stalled_until.get().saturating_sub(self.now());
        if let Some(core) = self.core() {
            self.block_core(host.id, core, Duration::from_nanos(stalled_ns));
        }
        host.log.read.borrow_mut().push_str(text);
    }

    /// The machine's monotonic time. The ordinary clock is not used here, because reading it also
    /// charges simulated time for the current task's work.
    fn log_time(&self) -> Monotonic {
        Monotonic(self.here().monotonic(self.now()))
    }

    fn write_queued_lines(&self) {
        let log = &self.here().log;
        let Some(notice) = log.notice.get() else { return };
        let mut queue = log.queue.borrow_mut();

        while let Some(entry) = log.in_progress.take().or_else(|| queue.take(self.log_time())) {
            if self.now() < log.stalled_until.get() {
                log.in_progress.replace(Some(entry));
                return;
            }

            match &entry {
                Entry::Line(line) => log.read.borrow_mut().push_str(line),
                Entry::Notice(lines) => log.read.borrow_mut().push_str(&notice(*lines)),
            }
            queue.complete(&entry, Ok(()), self.log_time());
        }
    }
}
