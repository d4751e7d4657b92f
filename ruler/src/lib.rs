//! Recording and alerting rules: files, schedules, evaluation, alert state and templates.
//!
//! Always holds: no I/O, no clock and no random order. Time is i64 milliseconds.

pub mod backend;
pub mod compiled;
pub mod expiry;
pub mod file;
pub mod group;
pub mod hash_tree;
pub mod id;
pub mod index;
pub mod inputs;
pub mod limits;
pub mod memory;
pub mod outage;
pub mod schedule;
pub mod scraped;
pub mod status;
pub mod template;
pub mod turns;
pub mod unit_test;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: m3_testing::heap::Counting = m3_testing::heap::Counting;
