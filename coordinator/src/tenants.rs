//! The tenants of a node, and the limits that count for each node.
//!
//! All cores share the [`registry`] of the tenants that the node has seen. [`reads`] applies the
//! limits on queries. Those on writes count for the cluster ([`crate::tenant_leader`]).

pub(crate) mod rate;
pub mod reads;
pub mod registry;
pub mod slots;
