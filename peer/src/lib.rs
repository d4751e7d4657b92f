//! Links between nodes: requests with one response each, over connections that stay open.
//! `FORMAT.md` describes the protocol.
//!
//! Suggested reading order: [`frame`] (the bytes), [`greeting`] (the handshake), [`incoming`] and
//! [`outgoing`] (bytes into messages and back), `connection` (either end of one), `client` and
//! [`Links`] (the side that sends requests), `server` and [`PeerListener`] (the side that
//! responds).
//!
//! Invariants: a core sends and responds on its own connections, and nothing it waits for is on
//! another core. Bodies are opaque here. Every queue has a limit ([`Options`]), at which a sender
//! waits or gets an error. A request ends exactly once: with a response, a rejection, or the end of
//! its link, after which nobody knows whether it had an effect.

mod client;
mod connection;
mod counts;
mod error;
pub mod frame;
pub mod greeting;
pub mod incoming;
mod lanes;
mod links;
mod listener;
mod options;
pub mod outgoing;
mod server;
#[cfg(test)]
mod tests;

pub use counts::{EndCounts, LinkCounts, ListenerCounts};
pub use error::{LinkError, OutdatedRelease};
pub use greeting::{ClusterId, NodeIdentity};
pub use lanes::LANES;
pub use links::{Links, PeerInfo, To};
pub use listener::{HandedConnection, PeerListener};
pub use options::Options;
pub use server::IncomingRequest;
