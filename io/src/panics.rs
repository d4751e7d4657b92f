//! Decides which panics abort the process and which fail only one request.
//!
//! A panic on a core aborts the process, because it may leave state half changed. Work that changes
//! nothing beyond its request (reading a body, evaluating a query, writing a response) may run
//! inside [`catch`] or [`catch_future`]. Its panic is logged with a backtrace, counted ([`caught`])
//! and becomes an error. Code in such work that changes the store or the commit log runs inside
//! [`abort_on_panic`], where a panic still aborts the process, or inside [`catch_before_abort`],
//! whose caller first records the cause.

#[cfg(test)]
mod tests;

use std::any::Any;
use std::backtrace::Backtrace;
use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind, resume_unwind};
use std::pin::Pin;

/// The effect of a panic on this thread at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Aborts the process.
    Ends,
    /// Becomes an error of the current work.
    Caught,
    /// Is caught, and the catcher then aborts the process.
    CaughtToEnd,
}

thread_local! {
    static SCOPE: Cell<Scope> = const { Cell::new(Scope::Ends) };
    /// The text of the last caught panic; the hook passes it to the catcher here.
    static TEXT: RefCell<Option<String>> = const { RefCell::new(None) };
    static CAUGHT: Cell<u64> = const { Cell::new(0) };
    /// Whether the last panic was one that aborts the process.
    static ENDS: Cell<bool> = const { Cell::new(false) };
}

/// A panic that was caught.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("caught panic: {text}")]
pub struct Panicked {
    /// The panic's message and its source location.
    pub text: String,
}

/// The number of panics on this core that became errors, without those of [`catch_before_abort`].
pub fn caught() -> u64 {
    CAUGHT.get()
}

/// Sets the scope, and restores the previous one when dropped, including by unwinding.
struct ScopeGuard(Scope);

impl ScopeGuard {
    fn new(scope: Scope) -> Self {
        Self(SCOPE.replace(scope))
    }
}

impl Drop for ScopeGuard {
    fn drop(&mut self) {
        SCOPE.set(self.0);
    }
}

fn run<T>(scope: Scope, work: impl FnOnce() -> T) -> Result<T, Panicked> {
    let caught = catch_unwind(AssertUnwindSafe(|| {
        let _within = ScopeGuard::new(scope);
        work()
    }));
    caught.map_err(|payload| {
        // A fatal panic is not caught. In a real process the panic hook has aborted already; a
        // simulated process ends by unwinding, so the panic must continue.
        if ENDS.get() {
            resume_unwind(payload);
        }
        panicked(payload.as_ref())
    })
}

fn panicked(payload: &(dyn Any + Send)) -> Panicked {
    let noted = TEXT.with_borrow_mut(Option::take);
    let text = noted.unwrap_or_else(|| {
        let text = payload.downcast_ref::<String>().map(String::as_str);
        text.or_else(|| payload.downcast_ref::<&str>().copied())
            .unwrap_or("(no message)")
            .to_owned()
    });
    Panicked { text }
}

/// Runs `work`, and turns its panic into an error instead of aborting the process. Only for work
/// that changes no state outside of its own request, such as a query.
///
/// # Errors
/// The work panicked; everything it held was dropped.
pub fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    run(Scope::Caught, work).inspect_err(|_| CAUGHT.set(CAUGHT.get() + 1))
}

/// Like [`catch`], for each poll of a future. The caller pins it (`pin!`), since a future that
/// takes another by value stores it twice.
///
/// # Errors
/// A poll panicked. The future must not be polled again.
pub async fn catch_future<F: Future>(mut work: Pin<&mut F>) -> Result<F::Output, Panicked> {
    poll_fn(|cx| match catch(|| work.as_mut().poll(cx)) {
        Ok(polled) => polled.map(Ok),
        Err(panicked) => std::task::Poll::Ready(Err(panicked)),
    })
    .await
}

/// Runs work that changes the store or the commit log: its panic aborts the process, even within
/// [`catch`].
pub fn abort_on_panic<T>(work: impl FnOnce() -> T) -> T {
    let _within = ScopeGuard::new(Scope::Ends);
    work()
}

/// Like [`abort_on_panic`], for a future.
pub async fn abort_on_panic_future<F: Future>(mut work: Pin<&mut F>) -> F::Output {
    poll_fn(|cx| abort_on_panic(|| work.as_mut().poll(cx))).await
}

/// Runs work whose panic must abort the process, but returns the panic first, so that the caller
/// can record the cause. The log reports the panic as fatal.
///
/// # Errors
/// The work panicked. The caller must not use anything that the work may have changed, and must end
/// the process.
pub fn catch_before_abort<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    run(Scope::CaughtToEnd, work)
}

/// The first step of the panic hook. If the panic will be caught, saves its text for the code that
/// catches it, and logs it if it only fails a request. Returns how the panic is handled.
pub(crate) fn note(info: &PanicHookInfo<'_>) -> Scope {
    let scope = SCOPE.get();
    let message = info.payload_as_str().unwrap_or("(no message)");
    let place = info.location().map_or_else(|| "unknown place".to_owned(), ToString::to_string);
    ENDS.set(scope == Scope::Ends);
    if scope != Scope::Ends {
        TEXT.with_borrow_mut(|text| *text = Some(format!("{message} ({place})")));
    }
    if scope == Scope::Caught {
        let backtrace = Backtrace::force_capture();
        // This runs inside the panic hook, where a second panic cannot be caught and aborts the
        // process. So the logger is required never to panic.
        tracing::error!(panic = message, place, %backtrace, "a request's work panicked; the request fails");
    }
    scope
}
