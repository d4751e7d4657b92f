//! The binary: an allocator and the command line.

/// The node has many small buffers of many sizes; the general allocator fragments under them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_purge_delay` of mimalloc 2, for which its crate has no constant.
const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;
/// How long freed memory stays resident. With the default of 10 ms the buffers of each large
/// request are faulted in again, which is 6% of the CPU time of a bulk load.
const PURGE_DELAY_MS: std::ffi::c_long = 100;

#[expect(unsafe_code, reason = "the allocator has no safe call for its options")]
fn main() -> std::process::ExitCode {
    // SAFETY: no other thread exists yet, and the allocator checks the number of the option.
    unsafe { libmimalloc_sys::mi_option_set(PURGE_DELAY, PURGE_DELAY_MS) };

    m3ring::cli::main()
}
