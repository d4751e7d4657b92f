//! Scrapes the targets of Prometheus' `scrape_configs` (decision 0075).
//!
//! Core 0 has the [`Manager`]. It runs the `jobs` from the node's files (`reload`) and from the
//! Prometheus operator (`operator`). Each `discovery` finds groups of targets (`group`). The
//! manager relabels them (`job_targets`, `targets`), collects the targets of all jobs
//! (`all_targets`), divides them among the nodes (`owners`, `removals`), and serves the endpoints
//! (`listing`).
//!
//! The [`Scheduler`] of each core has a task for each of its targets (`runner`). The task gets a
//! response (`fetch`, `client`), compares its `series` with those of the previous response, and
//! computes labels for the new series (`labeler`). It puts the `samples` into the target's `queue`,
//! which stores them (`write`).
//!
//! Always holds: scraping never waits for etcd. A target may have two owners for a while, which use
//! the same timestamps. A change of the owner makes no series stale (`handover`).

mod agreement;
mod all_targets;
mod client;
mod discovery;
mod environment;
mod error;
mod fetch;
mod group;
mod handover;
mod job_targets;
mod jobs;
mod labeler;
mod listing;
mod manager;
mod memory;
mod oauth2;
mod operator;
mod owners;
mod queue;
mod redirects;
mod relabel_steps;
mod reload;
mod removals;
mod runner;
mod samples;
mod scheduler;
mod series;
mod standby;
mod targets;
mod timetable;
mod token;
mod watches;
mod write;

pub use discovery::kubernetes::check_kubeconfig;
pub use discovery::{Discoverer, DiscoveryPurpose, Source, check_files};
pub use environment::Context;
pub use error::TokenError;
pub use group::{Found, Group};
pub use manager::Manager;
pub use operator::{OperatorFile, summary_of};
pub use redirects::{REDIRECTS_MAX, Redirects};
pub use scheduler::Scheduler;
pub use token::Token;
