//! What the parts of a node have in common: its [`settings`], the state that is [`shared`] by its
//! cores, the [`message`]s between those, and the counters of its [`telemetry`].
//!
//! The API, the listeners and the node's own tasks build on this crate, and meet only through it.

pub mod backup;
pub mod families;
pub mod log;
pub mod message;
pub mod quarantine;
pub mod rejections;
pub mod relabeling;
pub mod ruler;
pub mod settings;
pub mod shared;
pub mod telemetry;
pub mod transfers;
