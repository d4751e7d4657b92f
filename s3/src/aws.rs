//! Endpoints, certificates and credentials, configured as for the AWS CLI and SDKs.
//!
//! `settings` reads the environment and the shared files, `chain` decides from these alone where
//! credentials come from, and `provider` fetches them and renews them before they expire.
//!
//! Always holds: no message has a secret in it.

mod chain;
mod profiles;
mod provider;
mod settings;
mod stderr;
mod sts;

pub(crate) use provider::Provider;
pub(crate) use settings::Settings;
