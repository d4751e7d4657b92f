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
/// The kernel runs a signal's handler on any thread that does not block the signal, at any moment.
/// Our handler wakes a task, which a thread that is just starting cannot do yet. The handler may
/// also allocate, which is unsafe if it has interrupted the allocator. The main thread has neither
/// problem, since it only waits for the other threads.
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

    // SAFETY: `before` is the mask that `pthread_sigmask` has filled in, and is on this stack.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &before, std::ptr::null_mut()) };
    started
}
