//! The types between the HTTP layer and the coordinator: a parsed request ([`Call`]), its result
//! ([`Reply`]) and its error ([`ApiError`]).
//!
//! [`route::Api::route`] turns a request into a [`Routed`]: a `Call` or an error, and the
//! [`crate::reply::ReplyFormat`] of the response. Parameters are parsed and validated here. PromQL
//! is passed on as text; the query crate parses it.
//!
//! Suggested reading order: [`call`], [`reply`], [`error`], [`route`].

pub mod build;
pub mod call;
mod database;
pub mod duration;
pub mod error;
pub mod form;
pub mod inflate;
mod narrowing;
pub mod options;
pub mod reply;
pub mod route;
pub mod ruler;
pub mod scrape;
pub mod settings;
pub mod source;
pub mod time;

pub use call::{
    AdminCall, AdminRoute, BucketCall, Call, EngineName, ExemplarsCall, ExportCall, ExportFormat,
    FetchLimits, FindCall, FindKind, GraphiteCall, GraphiteEndpoint, MetadataCall, QueriesCall,
    QueryCall, QueryOptions, QueryRangeCall, ReadQuery, RelabelCall, RemoteReadCall, RetentionCall,
    RuleKind, RulesRoute, SearchCall, Selection, Service, SnapshotCall, StatsLevel, StatusCall,
    SyntaxCall, SyntaxView, UsageCall, WebUiCall, WriteCall, WriteOptions,
};
pub use database::InfluxDatabase;
pub use error::{ApiError, ErrorKind, NO_MEMORY_RETRY_S};
pub use reply::{
    DroppedSamples, HeldMemory, Notes, QueryStats, ReadResult, Readiness, ReadyNamespace, Reply,
    SERIES_LIMIT_APPLIED, StepSamples, WARNING_TRUNCATED, WebUiFile,
};
pub use route::{Api, Listener, Routed};
pub use settings::ApiSettings;
pub use source::source_of;
