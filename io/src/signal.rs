//! The signals that a node handles. Only one core may wait for each.

mod start;

use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use crate::task::{Either, race};

pub use start::exit_on_signal;

/// The signal that asked the node to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopSignal {
    /// SIGTERM: an init system or a container runtime.
    Terminate,
    /// SIGINT: Ctrl-C on a terminal.
    Interrupt,
}

type Wait = Pin<Box<dyn Future<Output = io::Result<()>>>>;

/// Receives one SIGTERM or SIGINT, also if it arrives before [`StopSignals::first`] is awaited.
pub struct StopSignals {
    terminate: Wait,
    interrupt: Wait,
}

impl StopSignals {
    /// Listens from now on.
    pub fn new() -> io::Result<Self> {
        #[cfg(debug_assertions)]
        if let Some(world) = crate::sim::current() {
            let terminate = Box::pin(async move {
                world.terminated().await;
                Ok(())
            });
            return Ok(Self { terminate, interrupt: Box::pin(std::future::pending()) });
        }

        Ok(Self { terminate: listen(libc::SIGTERM)?, interrupt: listen(libc::SIGINT)? })
    }

    /// Resolves at the first signal. After that the next one kills the process as usual, so a stop
    /// that hangs can be ended.
    pub async fn first(self) -> io::Result<StopSignal> {
        match race(self.terminate, self.interrupt).await {
            Either::Left(done) => done.map(|()| StopSignal::Terminate),
            Either::Right(done) => done.map(|()| StopSignal::Interrupt),
        }
    }
}

/// Receives SIGHUP repeatedly. From [`Hangups::new`] on, until it is dropped, SIGHUP does not end
/// the process.
pub struct Hangups {
    next: Wait,
    // Never awaited. As long as one listener exists, the signal's default action stays disabled.
    _keep: Wait,
}

impl Hangups {
    /// Listens from now on.
    pub fn new() -> io::Result<Self> {
        Ok(Hangups { _keep: listen(libc::SIGHUP)?, next: listen(libc::SIGHUP)? })
    }

    /// Resolves at the first SIGHUP after the last call resolved; several in between count as one.
    pub async fn next(&mut self) -> io::Result<()> {
        poll_fn(|cx| self.next.as_mut().poll(cx)).await?;
        self.next = listen(libc::SIGHUP)?;
        Ok(())
    }
}

/// Creates a listener that is active at once, not only when it is first awaited.
fn listen(signal: libc::c_int) -> io::Result<Wait> {
    let mut wait: Wait = Box::pin(compio::signal::unix::signal(signal));
    match wait.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Pending => Ok(wait),
        Poll::Ready(Err(error)) => Err(error),
        // The signal arrived during this call; the next await returns it.
        Poll::Ready(Ok(())) => Ok(Box::pin(async { Ok(()) })),
    }
}

impl fmt::Debug for StopSignals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StopSignals")
    }
}

impl fmt::Debug for Hangups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hangups")
    }
}
