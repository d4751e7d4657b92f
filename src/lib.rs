//! The node and its commands: connects all other crates. Only this crate knows all of them.
//!
//! Suggested reading order: [`cli`] (the commands), [`node`] (start, background tasks, shutdown).

mod backup;
pub mod banner;
pub mod cli;
pub mod data_dir;
pub mod missing;
pub mod node;
pub mod start_warnings;
mod upgrade;
