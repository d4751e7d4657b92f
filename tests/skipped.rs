//! Ends `cargo test` with the list of skipped tests and their reasons.
//!
//! Cargo runs test programs in the order of their packages' names, then of their own. This one is
//! last as long as no other test program of this package has a later name, which `tidy` checks.
#![allow(clippy::print_stdout, reason = "the list is this program's output")]

const LEFT_OUT: &str = "\
Left out: the system tests, named above as `ignored, system` and `ignored, long`. They are the fault
schedules, most real clusters and sites, hostile clients, and the long simulations and model checks.
.ci/run --all runs them. For some of them: cargo test --test it -- --include-ignored cluster::moves";

fn main() {
    if !std::env::args().any(|arg| arg == "--list") {
        print!("\n{}", m3_testing::outside::summary());
        if !std::env::args().any(|arg| arg == "--include-ignored" || arg == "--ignored") {
            println!("\n{LEFT_OUT}");
        }
    }
}
