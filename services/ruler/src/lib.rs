//! Runs recording and alerting rules inside a node. `m3_ruler` evaluates a group; this crate
//! decides where and when (decision 0059).
//!
//! Core 0 has the [`Manager`]. It watches the definitions (`store`, `files`), compiles them
//! (`load`) within their memory limits (`memory`), chooses the node that leads each group
//! (`leaders`), discovers Alertmanagers (`alertmanagers`), and serves the endpoints (`status`,
//! `config_api`).
//!
//! The manager assigns groups to the [`Scheduler`] of each core, which runs a task for each group
//! (`runner`). The tasks query and write through `backend`, and send alerts through `notifier`.
//! They wait for senders after an outage (`outages`), and for the groups whose results they read
//! (`lags`).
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
