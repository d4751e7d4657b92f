//! Handles signals that arrive before the cores run.
#![expect(unsafe_code, reason = "installing a signal handler")]

/// The message that [`exit_on_signal`] prints.
const TEXT: &[u8] = b"m3ring: received a stop signal during startup\n";

/// Makes SIGTERM and SIGINT exit the process with status 0 as soon as the log is written, until
/// [`StopSignals`](super::StopSignals) listens. SIGHUP is ignored, and so are SIGUSR1 and SIGUSR2,
/// which scripts for log rotation send.
///
/// Otherwise the first process of a container would miss a stop signal while it replays a long
/// commit log: the kernel ignores signals for process 1 that have no handler. Exiting during
/// startup is as safe as a crash: no acknowledged write can be lost.
pub fn exit_on_signal() {
    for signal in [libc::SIGTERM, libc::SIGINT] {
        // SAFETY: `end` only calls functions that a signal handler may call.
        unsafe { libc::signal(signal, end as extern "C" fn(libc::c_int) as libc::sighandler_t) };
    }
    for signal in [libc::SIGHUP, libc::SIGUSR1, libc::SIGUSR2] {
        // SAFETY: this installs no handler.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
}

extern "C" fn end(_signal: libc::c_int) {
    crate::log::finish_in_signal_handler();

    let mut stderr = libc::pollfd { fd: libc::STDERR_FILENO, events: libc::POLLOUT, revents: 0 };
    // SAFETY: all are safe in a signal handler (signal-safety(7)). The text is static, and the
    // other pointer is to this stack.
    unsafe {
        // Write only if standard error has room: a write to a full pipe would block.
        if libc::poll(&mut stderr, 1, 0) == 1 {
            libc::write(libc::STDERR_FILENO, TEXT.as_ptr().cast(), TEXT.len());
        }
        libc::_exit(0);
    }
}
