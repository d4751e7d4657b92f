//! Graphite's query language: targets, path globs, the functions, and the formats of responses.
//!
//! Always holds: no I/O, no clock, no runtime, and no other crate of ours but `metric`.

pub mod glob;
pub mod syntax;
pub mod time;

pub use glob::Glob;
