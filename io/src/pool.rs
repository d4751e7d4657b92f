//! Bounds the work that a core gives to its runtime's thread pool: disk I/O and computations.
//!
//! With epoll every file operation runs there, with io_uring only those that have no ring
//! operation. The runtime spins on the core while the pool is full. So a core never gives it more
//! operations than it has threads; further ones wait here for a permit. Reads and writes have
//! separate permits, so that many reads cannot delay the commit log. Calls that can hang on
//! something outside the data directory belong to [`crate::external`] instead.
//!
//! Always holds: an operation has its permit until it returns, even if its caller is dropped.

#[cfg(test)]
mod tests;

use std::any::Any;
use std::cell::RefCell;

use crate::driver::Driver;
use crate::local::Semaphore;
use crate::runtime::core;
use crate::task::spawn_join;

/// Threads of one core's pool.
pub(crate) const THREADS: usize = READS + WRITES;
/// Threads for reads, listings and computations.
const READS: usize = 5;
/// Threads for writes and syncs.
const WRITES: usize = 3;

#[derive(Clone)]
struct Permits {
    reads: Semaphore,
    writes: Semaphore,
}

impl Default for Permits {
    fn default() -> Self {
        Permits { reads: Semaphore::new(READS), writes: Semaphore::new(WRITES) }
    }
}

thread_local! {
    static PERMITS: RefCell<Permits> = RefCell::default();
}

/// Resets this thread's count of operations on the blocking thread pool, for a new runtime.
pub(crate) fn reset() {
    PERMITS.take();
}

/// Runs a file operation that reads.
pub(crate) async fn read<T: 'static>(operation: impl Future<Output = T> + 'static) -> T {
    run_file_operation(|permits| &permits.reads, operation).await
}

/// Runs a file operation that writes.
pub(crate) async fn write<T: 'static>(operation: impl Future<Output = T> + 'static) -> T {
    run_file_operation(|permits| &permits.writes, operation).await
}

async fn run_file_operation<T: 'static>(
    kind: fn(&Permits) -> &Semaphore,
    operation: impl Future<Output = T> + 'static,
) -> T {
    let operation = Box::pin(operation);
    match core::driver() {
        Driver::IoUring => operation.await,
        Driver::Epoll => {
            let permits = PERMITS.with_borrow(|permits| kind(permits).clone());
            run_with_permit(&permits, operation).await
        }
    }
}

/// Runs `operation` with one of `permits`. A pool thread cannot be interrupted, so the operation
/// runs in a task of its own, which keeps the permit even if the caller is dropped.
async fn run_with_permit<T: 'static>(
    permits: &Semaphore,
    operation: impl Future<Output = T> + 'static,
) -> T {
    let permit = permits.acquire(1).await;
    let task = spawn_join(async move {
        let _permit = permit;
        operation.await
    });
    task.await
}

/// Runs a blocking closure on the core's thread pool, whichever I/O driver the core uses. The
/// closure may compute, or access the data directory; other I/O can hang, and belongs in
/// [`crate::external`].
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let value = run_boxed(Box::new(|| Box::new(work()))).await;
    *value.downcast().expect("it is what `work` returned")
}

pub(crate) type AnyValue = Box<dyn Any + Send>;
pub(crate) type BoxedWork = Box<dyn FnOnce() -> AnyValue + Send>;

/// The body of [`run`]. It has no type parameters, so that the runtime's code is compiled once, not
/// for each closure.
async fn run_boxed(work: BoxedWork) -> AnyValue {
    #[cfg(debug_assertions)]
    if let Some(world) = crate::sim::current() {
        let permits: Permits = world.program_state(world.core());
        let permit = permits.reads.acquire(1).await;
        return world.run_blocking(permit, work).await;
    }

    let permits = PERMITS.with_borrow(|permits| permits.reads.clone());
    let run = async {
        let task = compio::runtime::spawn_blocking(work);
        core::skip_next_wait();
        task.await
    };
    match run_with_permit(&permits, run).await {
        Ok(value) => value,
        Err(compio::runtime::JoinError::Panicked(payload)) => std::panic::resume_unwind(payload),
        Err(compio::runtime::JoinError::Cancelled) => {
            unreachable!("a blocking closure is not cancelled while its handle is held")
        }
    }
}
