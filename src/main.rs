//! The binary: an allocator and the command line.

use mimalloc::sys::{
    mi_option_allow_thp, mi_option_arena_purge_immediate_size, mi_option_arena_purge_mult,
    mi_option_purge_delay, mi_option_remap_threshold,
};
use std::ffi::c_long;

/// The node has many small buffers of many sizes; the general allocator fragments under them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How long freed memory stays resident. With 10 ms the buffers of each large request are faulted
/// in again, which is 6% of the CPU time of a bulk load.
const PURGE_DELAY_MS: c_long = 100;
/// Wholly free pages stay resident for this many times [`PURGE_DELAY_MS`]. With the default of 4,
/// huge pages are faulted in again: in a virtual machine, 4% of the CPU time of a bulk load.
const ARENA_PURGE_FACTOR: c_long = 10;
/// Only a freed buffer of this size is returned without a delay. The default of 32 MiB would
/// include the buffers of large writes, which the next request needs again.
const PURGED_AT_ONCE_KIB_MIN: c_long = 1 << 20;
/// Allows huge pages, and splits them to return free memory. By default the allocator returns only
/// whole huge pages, so a node at its memory limit would gain little from evicting series.
const SPLIT_HUGE_PAGES: c_long = 1;
/// Keeps a large buffer that grows in the allocator's own memory. By default it moves to a new
/// mapping, whose pages are all faulted in again: 4% of the CPU time of a bulk load.
const NEVER_REMAP: c_long = 0;

fn main() -> std::process::ExitCode {
    mimalloc::option_set(mi_option_purge_delay, PURGE_DELAY_MS);
    mimalloc::option_set(mi_option_arena_purge_mult, ARENA_PURGE_FACTOR);
    mimalloc::option_set(mi_option_arena_purge_immediate_size, PURGED_AT_ONCE_KIB_MIN);
    mimalloc::option_set(mi_option_remap_threshold, NEVER_REMAP);
    // Configure huge pages only if the user has not turned them off with `MIMALLOC_ALLOW_THP=0`.
    if mimalloc::option_is_enabled(mi_option_allow_thp) {
        mimalloc::option_set(mi_option_allow_thp, SPLIT_HUGE_PAGES);
    }

    m3ring::cli::main()
}
