//! Runs recording and alerting rules inside a node. `m3_ruler` evaluates a group; this crate
//! decides where and when (decision 0059).
//!
//! Core 0 has the [`Manager`]. It follows the definitions (`store`, `files`), `load`s them
//! within their part of the `memory`, chooses the leaders (`leaders`), finds the `alertmanagers`,
//! and serves the endpoints (`status`, `config_api`).
//!
//! It assigns groups to the [`Scheduler`] of each core, which has a task for each
//! (`runner`). Those query and write through `backend`, and send alerts through `notifier`.
//! They wait for senders after `outages`, and for the `lags` of the groups that they read.
//!
//! Always holds: evaluation never waits for etcd. A group may have two leaders for a while, which
//! write the same samples and send the same alerts.

mod alertmanagers;
mod backend;
mod candidacy;
mod config_api;
mod files;
mod forwarding;
mod impairment;
mod lags;
mod leaders;
mod load;
mod manager;
mod memory;
mod notifier;
mod operator_files;
mod outages;
mod runner;
mod scheduler;
mod status;
mod store;

pub use backend::Context;
pub use manager::{Manager, Node};
pub use scheduler::Scheduler;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: m3_testing::heap::Counting = m3_testing::heap::Counting;
