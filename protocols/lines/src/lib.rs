//! Listeners for line protocols over TCP and UDP: [`m3_formats::carbon`] and
//! [`m3_formats::statsd`]. The TCP listener also serves [`m3_formats::m3msg`].
//!
//! Always holds: no storage. Every buffer and every wait is bounded.

pub mod server;
