//! Tests of cores with their storage on disk, called as a coordinator calls them.

#![allow(clippy::unwrap_used, reason = "a test stops at what it does not expect")]

mod core;
mod deletions;
mod freeing;
mod late_windows;
mod replicas;
