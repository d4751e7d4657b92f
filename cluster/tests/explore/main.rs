//! Model checks of the replication rules: every order of events among a few nodes is explored.
//!
//! Each model simulates disks, links and clocks, and calls the real functions for the decisions
//! that this crate makes. Each also has *seeded bugs*: a parameter makes it ignore or misuse one
//! rule, and the search must then find a violation. That shows that the rule is needed, and that
//! the model can detect its absence.
//!
//! `M3RING_EXPLORE=1` adds larger cases, which take minutes and several GiB. With `--nocapture`
//! every case prints its number of states, and every seeded bug a shortest path to its violation.
#![allow(
    unreachable_pub,
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests may fail so, print their figures, and nobody links them"
)]

mod catching_up;
mod counting;
mod members;
mod moves;
mod search;

fn wants_larger_cases() -> bool {
    m3_testing::setting("M3RING_EXPLORE", 0) > 0
}
