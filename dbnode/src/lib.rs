//! M3DB's storage node, one instance per core: series in memory, the commit log, block files, and
//! the aggregated namespaces computed from them.
//!
//! Start with [`request`] (the requests that a core serves), [`storage`] (the components that do
//! it), [`downsample`] (aggregated namespaces) and [`catalog`] (namespaces). [`replica_merge`],
//! [`replica`], [`cluster_time`] and [`wire`] matter only in a cluster.

pub mod catalog;
pub mod changes;
pub mod cluster_time;
pub mod downsample;
pub mod error;
pub mod forward;
pub mod given_away;
pub mod grace_period;
pub mod memory;
pub mod namespace;
pub mod periods;
pub mod query_memory;
pub mod read_range;
pub mod recent;
pub mod replica;
pub mod replica_merge;
pub mod request;
pub mod retention;
pub mod shared;
pub mod snapshots;
pub mod storage;
pub mod tenant;
mod throttled;
pub mod trace;
pub mod turn;
pub mod uptime;
pub mod wire;

pub use shared::Shared;
pub use storage::DbNode;
