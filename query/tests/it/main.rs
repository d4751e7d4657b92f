//! Whole queries, from text to result, over an in-memory store that is split into cores.

#![allow(clippy::unwrap_used, reason = "a test stops at what it does not expect")]
#![allow(clippy::print_stdout, reason = "pass counts are for people")]

mod chains;
mod extremes;
mod histogram;
mod kept_names;
mod portions;
mod recorded;
mod renamed;
mod rewrites;
mod script;
mod scripts;
mod sort;
mod state;
mod store;
mod summaries;

#[global_allocator]
static ALLOCATOR: m3_testing::heap::Counting = m3_testing::heap::Counting;
