//! The interface to the operating system: the only crate that uses a runtime, files, sockets or a
//! clock.
//!
//! Suggested reading order: [`driver`] (io_uring or epoll, and why), [`runtime`] (one pinned thread
//! per core), [`task`] and [`local`] (within a core), [`time`], [`mesh`], [`oneshot`] and [`epoch`]
//! (between cores), [`file`], [`external`] (calls that can hang), [`net`], [`idle`] (CPU-heavy
//! work), [`signal`], [`process`], [`cgroup`], [`profile`], [`budget`], [`descriptors`], [`log`],
//! [`panics`], [`liveness`], [`rlimits`], [`blocking`] and [`held`] (before the cores start); with
//! debug assertions, `sim` (a simulated world in one thread).
//!
//! Always holds: no type of the underlying runtime appears in a public signature, so another
//! backend (`sim`, with a seeded clock, disk and network) fits behind the same names. Buffers are
//! owned: an operation takes a `Vec<u8>` and returns it with its result.
//!
//! The simulated backend depends on `debug_assertions`, not on a feature: every build for tests has
//! it, so that there is one such build, and no released program can have it.

// For the code that `boxed` generates.
extern crate self as m3_io;

mod affinity;
pub mod background;
mod backoff;
pub mod blocking;
pub mod budget;
pub mod cgroup;
pub mod descriptors;
pub mod driver;
pub mod epoch;
mod error;
pub mod external;
mod failpoint;
pub mod file;
pub mod held;
pub mod helper;
pub mod idle;
mod kernel;
pub mod latency;
pub mod liveness;
pub mod local;
pub mod log;
pub mod mesh;
pub mod net;
pub mod oneshot;
pub mod panics;
mod pool;
pub mod privilege;
pub mod process;
pub mod process_wide;
pub mod profile;
pub mod rlimits;
pub mod runtime;
pub mod signal;
#[cfg(debug_assertions)]
pub mod sim;
pub mod task;
#[cfg(test)]
mod testing;
pub mod time;
mod uring;

pub use backoff::Backoff;
pub use epoch::{Drained, Epoch};
pub use error::{Gone, IoError, PathError, os_code, without_path};
pub use failpoint::failpoint;
pub use local::{Gate, Notify, Pass, Permit, Semaphore};
pub use m3_macros::boxed;
pub use oneshot::{PendingReply, ReplyTo, all_arrived, oneshot};
pub use pool::run as run_blocking;
pub use task::{
    BoxFuture, Either, JoinHandle, give_way, in_slices, join_all, race, spawn, spawn_join,
    try_join_all, try_spawn, yield_now,
};

/// The number of a core, counted from 0. A core is a pinned thread with its own runtime. This is
/// neither a CPU number nor a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CoreId(pub u16);

impl CoreId {
    /// The core that runs a node's singleton tasks: it keeps the KV, handles signals and serves the
    /// ports that are not shared.
    pub const FIRST: Self = Self(0);

    /// The id as an index into per-core tables.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

impl std::fmt::Display for CoreId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}
