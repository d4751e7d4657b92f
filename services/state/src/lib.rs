//! What the cores of a node have in common: its [`settings`], the state that is [`shared`], and the
//! [`message`]s between them.
//!
//! The API, the listeners, the ruler and the node's own tasks meet only through this crate.

pub mod import;
pub mod message;
pub mod quarantine;
pub mod ruler;
pub mod scrape;
pub mod settings;
pub mod shared;
pub mod transfers;
