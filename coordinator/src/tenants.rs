//! The limits and the usage of tenants (decision 0060).
//!
//! All cores of a node share the [`registry`] of the tenants that it has seen. The limits on queries
//! count for each node, and [`reads`] applies them. Those on writes count for the cluster, so each
//! tenant has a *leader*, whose `ledger` has the ids of its active series and its token bucket.
//! `write/limit.rs` asks it about new series, through `leaders`.
//!
//! Nothing is elected or stored: any node that gets a report leads, after counting the tenant's
//! series in storage. [`service`] does that on core 0, and `reporter` sends the node's own figures.

pub(crate) mod leaders;
mod ledger;
pub(crate) mod rate;
pub mod reads;
pub mod registry;
mod reporter;
pub mod service;
pub mod slots;
