//! The thread that writes the queued log lines, and the wait for that thread when the process
//! exits.
//!
//! Invariant: the lock of the queue is never held during a write.

use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use super::DropNotice;
use super::queue::{Entry, LogStatus, Queue};
use crate::runtime::mask;
use crate::{blocking, privilege, time};

/// The pause between checks of a condition for which there is no wakeup.
const POLL_EVERY: Duration = Duration::from_millis(5);

/// The signals with which a write could end or stop the process: SIGXFSZ when a file reaches
/// `ulimit -f`, and SIGTTOU when a background process writes to its terminal. The log's thread
/// blocks both, so the first write just fails and the second succeeds.
const WRITE_SIGNALS: [libc::c_int; 2] = [libc::SIGXFSZ, libc::SIGTTOU];

/// One step of the wait for the queue to drain when the process exits.
pub(super) struct ExitStep {
    /// At the start of the step, the oldest lines are dropped until at most this many bytes are
    /// left.
    pub(super) bytes_kept: usize,
    /// When the step ends, from the start of the wait.
    pub(super) until: Duration,
}

pub(super) struct Writer {
    queue: Mutex<Queue>,
    has_lines: Condvar,
    is_idle: Condvar,
    /// Once set, new lines are ignored. Other cores go on logging after a panic, and their lines
    /// must not push the panic's report out of the queue.
    is_finished: AtomicBool,
}

impl Writer {
    /// Starts a thread that writes to `sink` as long as the process runs.
    pub(super) fn start(
        sink: impl Write + Send + 'static,
        bytes_max: usize,
        notice: DropNotice,
    ) -> io::Result<Arc<Self>> {
        let writer = Arc::new(Self {
            queue: Mutex::new(Queue::new(bytes_max)),
            has_lines: Condvar::new(),
            is_idle: Condvar::new(),
            is_finished: AtomicBool::new(false),
        });

        let own = Arc::clone(&writer);
        let work = move || {
            // Capabilities are per thread. An error is ignored here: the main thread drops its own
            // capabilities a little later, and reports if that is not possible.
            let _ = privilege::drop_capabilities();
            own.run(Output { sink, is_within_line: false }, notice);
        };
        let spawn = || thread::Builder::new().name("log".to_owned()).spawn(work);
        mask::without_signals(|| mask::with_blocked(&WRITE_SIGNALS, spawn))?;
        Ok(writer)
    }

    /// Locks the queue even if it is poisoned, so that the report of the panic is still logged.
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, line: String) {
        if self.is_finished.load(Ordering::Relaxed) {
            return;
        }

        let line = line.into_boxed_str();
        self.lock().push(line, time::now());
        self.has_lines.notify_one();
    }

    pub(super) fn status(&self) -> LogStatus {
        self.lock().status(time::now())
    }

    fn run(&self, mut output: Output<impl Write>, notice: DropNotice) {
        loop {
            let entry = self.wait_for_entry();
            let written = match &entry {
                Entry::Line(line) => output.write_line(line),
                Entry::Notice(lines) => output.write_line(&notice(*lines)),
            };
            self.lock().complete(&entry, written, time::now());
        }
    }

    fn wait_for_entry(&self) -> Entry {
        let mut queue = self.lock();
        loop {
            if let Some(entry) = queue.take(time::now()) {
                return entry;
            }
            self.is_idle.notify_all();
            queue = self.has_lines.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Accepts no more log lines, and waits until the queued ones are written or the last of
    /// `steps` has timed out. Each step first drops the oldest lines beyond its size limit.
    pub(super) fn finish(&self, steps: &[ExitStep]) {
        self.is_finished.store(true, Ordering::Relaxed);

        let begun = time::now();
        for step in steps {
            let mut queue = self.lock();
            queue.keep_last(step.bytes_kept, time::now());

            let left = begun.plus(step.until).since(time::now());
            drop(self.is_idle.wait_timeout_while(queue, left, |queue| !queue.is_idle()));
        }
    }

    /// Waits up to `wait_max` until the queue is empty. Only tries the lock, so it cannot deadlock
    /// in a signal handler that has interrupted the lock's holder.
    pub(super) fn poll_until_idle(&self, wait_max: Duration) {
        let is_idle = || self.queue.try_lock().is_ok_and(|queue| queue.is_idle());
        for _ in 0..wait_max.as_millis() / POLL_EVERY.as_millis() {
            if is_idle() {
                return;
            }
            blocking::sleep(POLL_EVERY);
        }
    }
}

/// Writes whole lines to a sink that may accept only part of a write, or fail.
struct Output<W> {
    sink: W,
    /// Whether a write has failed in the middle of a line.
    is_within_line: bool,
}

impl<W: Write> Output<W> {
    fn write_line(&mut self, line: &str) -> io::Result<()> {
        if self.is_within_line {
            self.write_all(b"\n")?;
        }
        self.write_all(line.as_bytes())
    }

    fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.sink.write(bytes) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => {
                    let (written, rest) = bytes.split_at(count);
                    self.is_within_line = !written.ends_with(b"\n");
                    bytes = rest;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The output can be non-blocking, since any process that shares the pipe can set
                // that flag. So wait and retry.
                Err(error) if error.kind() == ErrorKind::WouldBlock => blocking::sleep(POLL_EVERY),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
