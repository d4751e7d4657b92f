//! The control plane of a node: the KV store, the placement, the namespaces and the admin endpoints
//! that show and change them.
//!
//! Suggested reading order: [`kv`] (versioned keys, embedded or in an etcd), [`jsonpb`] (how M3
//! writes documents), [`namespace`], [`placement`], [`topic`] (the documents and their rules,
//! pure), [`topology`] (the placement by shard), [`rules`] (what aggregated namespaces hold),
//! [`admin`] (the endpoints).
//!
//! Invariants: only [`kv`] does I/O, and only through `m3_io`. A document is stored as the JSON
//! that the endpoints return, so the two cannot differ. A corrupt store is reported and never
//! served.

pub mod admin;
mod documents;
mod error;
pub mod jsonpb;
pub mod kv;
pub mod limits;
pub mod namespace;
pub mod placement;
pub mod query_limits;
pub mod rules;
pub mod tenants;
pub mod topic;
pub mod topology;

pub use admin::{Admin, AdminReply, AdminRequest, AdminRoute, Service, handle};
pub use documents::Scope;
pub use error::{AdminError, Error};
pub use kv::{ClusterId, Kv, Versioned};
pub use namespace::{NamespaceMetadata, NamespaceOptions, Registry};
pub use query_limits::{QueryLimit, QueryLimits};
pub use topology::{Acks, ReadLevel, ReadPlan, Replica, Topology, Verdict, WriteLevel, read_plan};
