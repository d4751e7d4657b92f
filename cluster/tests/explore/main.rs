//! The rules of `topology`, tried in every order in which things can happen to a few nodes.
//!
//! Each model stands for disks, links and clocks, and leaves every decision to the real functions.
//! Each also has *flaws*: a parameter makes it ignore or misuse one rule, and the search must then
//! find a way to a wrong answer. That shows that the rule is needed, and that the model can see it.
//!
//! `M3RING_EXPLORE=1` adds larger cases, which take minutes and some GiB. With `--nocapture` every
//! case prints its number of states, and every flaw a shortest way to its harm.
#![allow(
    unreachable_pub,
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests may fail so, print their figures, and nobody links them"
)]

mod catching_up;
mod counting;
mod owners;
mod search;

fn wants_larger_cases() -> bool {
    m3_testing::setting("M3RING_EXPLORE", 0) > 0
}
