//! Turns the responses of a Kubernetes API server into targets with Prometheus' labels
//! (decision 0088). It does no I/O: `services/scrape` sends the requests.
//!
//! A `response` has `objects` of one `kind`. An object and the objects that it refers to make a
//! `group`, which computes its `targets` and their `labels` whenever they are needed.
//!
//! Always holds: the memory of objects and groups is proportional to the JSON that they came from.

mod group;
mod kind;
mod objects;
mod pairs;
mod response;
#[cfg(test)]
mod tests;

pub use group::{Group, LabelMap, Visit};
pub use kind::Kind;
pub use objects::{Name, Object};
pub use response::{Batch, Page, Reader, ResponseError, Status};
