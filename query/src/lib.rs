//! The PromQL engine: parser, planner and evaluation. No I/O, no clock, no runtime.
//!
//! [`promql`] turns a query into a [`Plan`]. Its leaves, the fragments, run next to the data:
//! [`fragment`] evaluates one on one core, over the series it is given. [`eval`] combines the
//! partial results at the root, the core that runs the query. It hands large work to a [`Pool`].
//!
//! Always holds: time in this crate is i64 milliseconds, as in Prometheus. The storage's
//! nanoseconds are rounded down before samples are passed in.

mod aggregate;
mod annotation;
mod binary;
mod counts;
mod error;
pub mod eval;
mod extended;
mod fold;
pub mod fragment;
mod functions;
mod histogram;
mod literal;
mod matrix;
mod names;
mod number;
mod operator;
pub mod pattern;
pub mod plan;
mod pool;
mod portion;
pub mod promql;
mod rank;
pub mod resolution;
mod samples;
mod steps;
mod text;
mod window;
mod work;

pub use annotation::ANNOTATIONS_MAX;
pub use error::QueryError;
pub use eval::{Evaluation, QueryOutput, Step};
pub use fragment::{Fragment, FragmentEval, Partial, SampleCounts, Selection};
pub use histogram::sum_of_deltas;
pub use plan::{Plan, QueryParams, Reads};
pub use pool::{Job, Pool};
pub use resolution::Resolutions;
pub use samples::Samples;
pub use steps::{GroupOp, StepQuery, StepRow};
pub use window::WindowEdges;
