//! The data model that all crates share: time, labels, matchers, samples, batches, limits.
//!
//! Suggested reading order: [`time`], [`calendar`], [`labels`], [`sample`], [`histogram`],
//! [`samples`], [`batch`], [`exemplar`], [`fingerprint`], [`outcome`], [`matcher`], [`policy`],
//! [`family`], [`fetch`], [`memo`], [`go_regex`], [`quote`], [`go_duration`], [`promql_duration`],
//! [`fuzzy`], [`trace`], [`limits`], [`shard_set`], [`slices`], [`wire`].
//!
//! Always holds: no I/O, no clock, no other crate of ours. Values can be sent to another core or
//! written to disk as they are.

pub mod batch;
pub mod btree;
pub mod calendar;
pub mod caller;
pub mod deltas;
pub mod error_code;
pub mod exemplar;
pub mod family;
pub mod fetch;
pub mod fingerprint;
pub mod fuzzy;
pub mod go_duration;
pub mod go_regex;
pub mod hex;
pub mod histogram;
pub mod labels;
pub mod limits;
pub mod matcher;
pub mod memo;
pub mod murmur3;
pub mod outcome;
pub mod policy;
pub mod promql_duration;
pub mod quote;
pub mod sample;
pub mod samples;
pub mod shard_set;
pub mod slices;
pub mod summary;
pub mod sums;
mod tenant;
pub mod time;
pub mod trace;
pub mod value;
pub mod wire;

pub use batch::WriteBatch;
pub use caller::{Caller, Permission, Permissions, TenantScope, User};
pub use error_code::ErrorCode;
pub use exemplar::{Exemplar, ExemplarBatch, SeriesExemplar, SeriesExemplars};
pub use fingerprint::{Fingerprint, FingerprintKey, Relabeled};
pub use hex::Hex;
pub use histogram::{Histogram, HistogramError, ResetHint};
pub use labels::{LabelError, Labels, LabelsBuilder};
pub use matcher::{MatchOp, Matcher};
pub use outcome::{BadTimestamp, RejectedSamples, WriteOutcome};
pub use policy::StoragePolicy;
pub use sample::{STALE_NAN_BITS, ValueKind, is_stale};
pub use samples::{Details, Extra, HistogramRef, Sample, Samples, SeriesRef};
pub use shard_set::ShardSet;
pub use tenant::Tenant;
pub use time::{Span, Timestamp};

/// M3's virtual shard: a hash slot of series, the unit of placement. Never a core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ShardId(pub u32);

/// A namespace's number inside this node, stable for the life of the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NamespaceId(pub u32);

/// A series' position in its namespace's table on one core: dense from 0, in order of arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SeriesOrdinal(pub u32);
