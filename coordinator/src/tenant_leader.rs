//! The limits and the usage of tenants in the whole cluster (decision 0060).
//!
//! Each tenant has a leader, whose `ledger` has the ids of its active series and its token bucket.
//! `write/limit.rs` asks it about new series, through `leaders`.
//!
//! Nothing is elected or stored: any node that gets a report leads, after counting the tenant's
//! series in storage. [`service`] does that on core 0, and `reporter` sends the node's own figures.

pub(crate) mod leaders;
mod ledger;
mod reporter;
pub mod service;
mod stored;
