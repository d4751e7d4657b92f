//! A client of S3-compatible object storage, and the HTTP client below it, which the commands use
//! for other servers too.
//!
//! Suggested reading order: `s3` (the API's requests), `bucket` (where they go), `client` (how they
//! are sent), `request` (failures), `aws` (settings and credentials), `agent`, `proxy` and `tls`
//! (connections of blocking threads).
//!
//! Invariants: only `Client` and `s3` never block. No message has a secret.

mod agent;
mod aws;
mod bucket;
pub mod client;
mod error;
mod proxy;
mod request;
mod s3;
mod tls;

pub use agent::{SILENCE_MAX, agent, agent_for};
pub use bucket::Bucket;
pub use error::{AwsConfigError, FailureCause, RequestError};
pub use proxy::proxy_variable;
pub use request::tls_error;
pub use s3::S3_SCHEME;

/// Looks up variables of the environment.
pub type Env<'a> = &'a dyn Fn(&str) -> Option<String>;
