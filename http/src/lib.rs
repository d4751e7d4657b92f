//! The HTTP layer: HTTP/1.1, the endpoints of M3 and Prometheus, and their responses.
//!
//! Suggested reading order: [`message`], [`wire`], [`server`], [`api`], [`ingest`], [`reply`];
//! [`client`], for requests to other sites.
//!
//! ```text
//! socket -> server (wire: head, body) -> Request -> api::Api::route -> Call -> the coordinator
//! socket <- server <- Response <- reply::ReplyFormat::render <- Reply <----------- the coordinator
//! ```
//!
//! Always holds: nothing a client sends makes this crate panic or take memory beyond a limit of
//! [`server::ServerLimits`]; a connection's responses are sent in the order of its requests.

pub mod api;
pub mod client;
pub mod cors;
pub mod gzip;
pub mod ingest;
pub mod message;
pub mod reply;
pub mod server;
pub mod wire;

pub use api::{Api, ApiError, ApiSettings, Call, Listener, Reply, Routed};
pub use message::{Headers, Method, Params, Request, Response};
pub use server::{Handler, ServerLimits, ServerStats, serve};
