//! Blocking calls that can hang on something outside the data directory: the files that settings
//! name, the system's resolver, and sources of credentials.
//!
//! Each call has a thread of its own, so it takes no thread from disk I/O, TLS or another call. A
//! call's subject is what it reads, such as a path. Calls with the same subject run one at a time
//! in the whole process. A caller waits until its timeout. After that the call is overdue, and
//! further callers for that subject fail at once.
//!
//! A call may hang forever although a new call would return, because its mount or its pipe was
//! replaced. So an overdue subject is tried again whenever the time since its first call has
//! doubled: with a timeout of 10 s, after 10, 20, 40 and 80 s, and so on.
//!
//! Always holds: a call counts as running for its subject until it returns, even if its caller has
//! timed out or was dropped.

mod contents;
mod mounts;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use crate::pool::{AnyValue, BoxedWork};
use crate::process_wide::{ProcessWide, lock};
use crate::time::{self, Monotonic};
use crate::{Backoff, blocking, boxed, descriptors, oneshot};

pub use contents::{last_contents, read_and_keep};
pub use mounts::{check_directory_mounted, check_mounted, responds};

/// How long a caller waits for files.
pub const FILE_TIMEOUT: Duration = Duration::from_secs(10);
/// The most calls, and so threads, that may hang on one subject. Retries come at doubling
/// intervals, so with [`FILE_TIMEOUT`] the last call starts after about three hours.
const CALLS_PER_SUBJECT_MAX: usize = 12;
/// The pauses of a caller that waits for another call with the same subject to return.
const TURN_PAUSES: Backoff = Backoff::new(Duration::from_micros(500), Duration::from_millis(50));

/// Why a call has no result.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("{0}")]
    Overdue(OverdueCall),
    #[error("cannot start a thread to read {subject}: {reason}")]
    NoThread { subject: String, reason: io::Error },
}

impl From<CallError> for io::Error {
    fn from(error: CallError) -> Self {
        let kind = match &error {
            CallError::Overdue(_) => io::ErrorKind::TimedOut,
            CallError::NoThread { reason, .. } => reason.kind(),
        };
        Self::new(kind, error)
    }
}

/// A call that has not returned in time. Its text stays the same while it hangs, so that it is
/// logged once.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("reading {subject} has not finished within {timeout:?}")]
pub struct OverdueCall {
    pub subject: String,
    pub timeout: Duration,
}

/// The subjects that have running calls.
#[derive(Default)]
struct Subjects(Mutex<BTreeMap<String, Subject>>);

static SUBJECTS: ProcessWide<Subjects> = ProcessWide::new();

#[derive(Default)]
struct Subject {
    running_calls: usize,
    /// The current run of calls that have not returned. `None` once any call of that run has
    /// returned, even if other calls still hang.
    attempts: Option<Attempts>,
}

/// Consecutive calls for one subject, none of which has returned yet.
#[derive(Clone, Copy)]
struct Attempts {
    first_at: Monotonic,
    last_at: Monotonic,
    timeout: Duration,
}

impl Attempts {
    fn are_overdue(&self, now: Monotonic) -> bool {
        now.since(self.first_at) >= self.timeout
    }

    fn is_retry_due(&self, now: Monotonic) -> bool {
        now.since(self.last_at) >= self.last_at.since(self.first_at).max(self.timeout)
    }
}

enum Admission {
    Admitted(RunningCall),
    /// Another call of the subject runs, and may still return in time.
    Wait,
    Overdue,
}

/// Counts a call as running for its subject until this value is dropped.
struct RunningCall {
    subjects: Arc<Subjects>,
    subject: String,
    begun_at: Monotonic,
}

impl Subjects {
    fn admit(self: &Arc<Self>, subject: &str, timeout: Duration) -> Admission {
        let mut all = lock(&self.0);
        let now = time::now();
        let state = all.entry(subject.to_owned()).or_default();
        match state.attempts {
            Some(attempts) if !attempts.are_overdue(now) => return Admission::Wait,
            Some(attempts) if !attempts.is_retry_due(now) => return Admission::Overdue,
            _ if state.running_calls >= CALLS_PER_SUBJECT_MAX => return Admission::Overdue,
            _ => {}
        }

        let first_at = state.attempts.map_or(now, |attempts| attempts.first_at);
        state.attempts = Some(Attempts { first_at, last_at: now, timeout });
        state.running_calls += 1;

        let subjects = Arc::clone(self);
        Admission::Admitted(RunningCall { subjects, subject: subject.to_owned(), begun_at: now })
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        let mut all = lock(&self.subjects.0);
        let state = all.get_mut(&self.subject).expect("a subject stays while it has a call");
        state.attempts.take_if(|attempts| attempts.first_at <= self.begun_at);
        state.running_calls -= 1;
        if state.running_calls == 0 {
            all.remove(&self.subject);
        }
    }
}

/// Reads a whole file of at most `max_bytes`, which a setting names.
///
/// # Errors
/// As [`blocking::read_file`], and `TimedOut` after [`FILE_TIMEOUT`].
#[boxed]
pub async fn read_file(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let subject = path.display().to_string();
    let read = async || {
        let path = path.to_owned();
        run(&subject, FILE_TIMEOUT, move || blocking::read_file(path, max_bytes)).await?
    };
    descriptors::retry(read).await
}

/// One name for several files or patterns, such as `a.yml and 2 more`, to pass to [`run`] as the
/// `subject` of a call that reads them all.
#[must_use]
pub fn subject_of(paths: &[PathBuf]) -> String {
    match paths {
        [] => "no files".to_owned(),
        [only] => only.display().to_string(),
        [first, others @ ..] => format!("{} and {} more", first.display(), others.len()),
    }
}

/// Runs `work` on a thread of its own, and waits for at most `timeout`. `subject` names what `work`
/// reads: it appears in errors, and calls with the same subject run one at a time. A panic in
/// `work` is resumed in the caller.
pub async fn run<T: Send + 'static>(
    subject: &str,
    timeout: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, CallError> {
    let value = run_boxed(subject, timeout, Box::new(|| Box::new(work()))).await?;
    Ok(*value.downcast().expect("it is what `work` returned"))
}

/// Like [`run`], for a thread that is not a core. `None` if `work` has not returned in time.
pub fn run_and_wait<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    #[cfg(debug_assertions)]
    if crate::sim::current().is_some() {
        return Some(work());
    }

    let (sender, receiver) = mpsc::sync_channel(1);
    let send = move || drop(sender.send(catch_unwind(AssertUnwindSafe(work))));
    thread::Builder::new().name("external".to_owned()).spawn(send).ok()?;

    let result = receiver.recv_timeout(timeout).ok()?;
    Some(result.unwrap_or_else(|payload| resume_unwind(payload)))
}

#[boxed]
async fn run_boxed(
    subject: &str,
    timeout: Duration,
    work: BoxedWork,
) -> Result<AnyValue, CallError> {
    let overdue = || CallError::Overdue(OverdueCall { subject: subject.to_owned(), timeout });
    let subjects = SUBJECTS.get();
    let mut pauses = TURN_PAUSES;

    let call = async {
        loop {
            match subjects.admit(subject, timeout) {
                Admission::Admitted(call) => return call.run(work).await,
                Admission::Wait => time::sleep(pauses.next_pause()).await,
                Admission::Overdue => return Err(overdue()),
            }
        }
    };
    time::timeout(timeout, call).await.map_err(|_| overdue())?
}

impl RunningCall {
    async fn run(self, work: BoxedWork) -> Result<AnyValue, CallError> {
        #[cfg(debug_assertions)]
        if let Some(world) = crate::sim::current() {
            return Ok(world.run_blocking(self, work).await);
        }

        let subject = self.subject.clone();
        let (reply_to, reply) = oneshot();
        let started = thread::Builder::new().name("external".to_owned()).spawn(move || {
            let result = catch_unwind(AssertUnwindSafe(work));
            // Unregister the call before replying, so that the caller's next call for the same
            // subject does not wait for it.
            drop(self);
            reply_to.send(result);
        });
        started.map_err(|reason| CallError::NoThread { subject, reason })?;

        let result = reply.await.expect("the thread replies even after a panic");
        Ok(result.unwrap_or_else(|payload| resume_unwind(payload)))
    }
}

/// The blocking calls that still run after their timeout, each named by what it reads, such as a
/// path.
#[must_use]
pub fn overdue_calls() -> Vec<OverdueCall> {
    let now = time::now();
    let overdue = |(subject, state): (&String, &Subject)| {
        let attempts = state.attempts.filter(|attempts| attempts.are_overdue(now))?;
        Some(OverdueCall { subject: subject.clone(), timeout: attempts.timeout })
    };
    lock(&SUBJECTS.get().0).iter().filter_map(overdue).collect()
}
