//! Leaves signals to the main thread.
#![expect(
    unsafe_code,
    reason = "a thread's signal mask has no safe wrapper in the standard library"
)]

/// The signals that a node handles.
const HANDLED: [libc::c_int; 3] = [libc::SIGTERM, libc::SIGINT, libc::SIGHUP];

/// Calls `spawn` with the node's signals blocked, so that the new threads and their children never
/// handle them.
///
/// A signal is handled by any thread that may take it, whatever it does at the moment. The handler
/// wakes a task, for which a thread that is just being started is not ready, and it may need memory
/// while the thread's own allocation is half done. The main thread only waits for the others.
pub(crate) fn without_signals<T>(spawn: impl FnOnce() -> T) -> T {
    with_blocked(&HANDLED, spawn)
}

/// Calls `spawn` with `signals` blocked, which the new threads inherit.
pub(crate) fn with_blocked<T>(signals: &[libc::c_int], spawn: impl FnOnce() -> T) -> T {
    // SAFETY: a mask may be all zeros, and all pointers are to masks on this stack.
    let before = unsafe {
        let mut blocked = std::mem::zeroed();
        let mut before = std::mem::zeroed();
        libc::sigemptyset(&mut blocked);
        for &signal in signals {
            libc::sigaddset(&mut blocked, signal);
        }
        libc::pthread_sigmask(libc::SIG_BLOCK, &blocked, &mut before);
        before
    };
    let started = spawn();

    // SAFETY: as above.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &before, std::ptr::null_mut()) };
    started
}
