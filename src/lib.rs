//! The node: connects all other crates. Only this crate knows all of them.
//!
//! Suggested reading order: [`cli`] (the commands), [`config`], [`settings`] and [`shared`] (used
//! by everything else), [`message`] (node-level messages between cores), [`node`] (start and
//! shutdown), [`api`] (HTTP requests), [`lines`] (carbon and StatsD), [`access`] (authentication),
//! [`ha`] (HA pairs), [`remotes`] (other sites), [`telemetry`] (the node's own metrics).

pub mod access;
pub mod api;
pub mod backup;
pub mod banner;
pub mod cli;
pub mod cluster;
pub mod config;
pub mod data_dir;
pub mod families;
#[cfg(test)]
mod generated;
pub mod ha;
pub mod lines;
pub mod log;
pub mod message;
pub mod missing;
pub mod node;
pub mod problems;
pub mod quarantine;
pub mod rejections;
pub mod relabeling;
pub mod remotes;
pub mod settings;
pub mod shared;
pub mod start_warnings;
pub mod telemetry;
mod time_zone;
mod watch;
mod web_ui;
