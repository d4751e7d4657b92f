//! Waits at startup for addresses and the data directory that an exited process still holds.
//!
//! The kernel tears down an io_uring ring, and the sockets that it was using, some milliseconds
//! after its process exits. A process that is killed while it holds gigabytes keeps its locks until
//! the memory is freed. So an immediate restart finds resources in use that have no owner any more,
//! and retries for a while.

use std::time::Duration;

use crate::blocking;
use crate::error::IoError;
use crate::time::{Monotonic, now};

#[cfg(test)]
mod tests;

/// How long startup waits in total for resources that are in use.
pub const HELD_WAIT_MAX: Duration = Duration::from_secs(5);
/// Time between two tries.
const TRY_EVERY: Duration = Duration::from_millis(5);

/// The remaining time that startup may wait.
#[derive(Debug)]
pub struct StartupWait {
    begun: Monotonic,
    most: Duration,
    /// The wait is logged only once.
    is_logged: bool,
}

impl StartupWait {
    /// Allows a total wait of `most`.
    pub fn new(most: Duration) -> StartupWait {
        StartupWait { begun: now(), most, is_logged: false }
    }

    /// Retries `take` until its resource is free. Blocks, so it must not run on a core.
    ///
    /// # Errors
    /// `StillHeld` if the time runs out; any other error of `take` at once.
    pub fn until_free<T>(
        &mut self,
        mut take: impl FnMut() -> Result<T, IoError>,
    ) -> Result<T, IoError> {
        loop {
            let held = match take() {
                Err(error) if error.is_held() => error,
                taken => return taken,
            };
            let waited = now().since(self.begun);
            let left = self.most.saturating_sub(waited);
            if left.is_zero() {
                return Err(IoError::StillHeld { held: Box::new(held), waited });
            }

            if !std::mem::replace(&mut self.is_logged, true) {
                let most = self.most;
                tracing::info!(
                    "{held}: retrying for {most:?}, since the kernel may still hold it for a \
                     process that has just exited"
                );
            }
            blocking::sleep(TRY_EVERY.min(left));
        }
    }
}
