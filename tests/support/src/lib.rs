//! What the tests of all crates share: random numbers with a seed, directories that are removed
//! again, and what lies outside the repository (shared files and installed programs).
//!
//! This crate depends on no other crate of ours, so that every crate's tests can use it. Outside
//! tests only `fuzz`, `benches` and `sim` may.
//!
//! Two similar helpers are elsewhere, because they serve other purposes. The simulator has a
//! generator of its own (`io/src/sim/rng.rs`): a world's only source of chance, whose numbers are
//! part of what a seed means. And there are three HTTP clients: that of the integration tests
//! (`tests/it/harness/client.rs`) blocks on a real socket and reports what failed, that of the
//! simulator (`tests/simulator/src/client.rs`) runs on simulated sockets, and that of the load
//! generator (`perf/src/client.rs`) measures, so it sends prepared requests with as little work as
//! it can.

#![allow(clippy::print_stdout, reason = "seeds and skipped tests are for people")]

pub mod etcd;
pub mod generated;
pub mod heap;
pub mod outside;
mod ports;
mod random;
mod temp_dir;

// These are dependencies only to unify their features (see `Cargo.toml`).
use {
    addr2line as _, bcrypt as _, compio as _, either as _, h2 as _, prost as _, rcgen as _,
    roaring as _, rusty_s3 as _, serde_saphyr as _, thiserror as _, tracing_subscriber as _,
    ureq as _,
};

pub use etcd::Etcd;
pub use outside::{peer, shared};
pub use ports::{FIXED_PORTS, own_port};
pub use random::Random;
pub use temp_dir::TempDir;

/// A number from the environment, or `default`.
///
/// # Panics
///
/// If the variable is set to something else.
pub fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| {
        text.parse().unwrap_or_else(|_| panic!("{name}={text:?}: a number is wanted"))
    })
}
