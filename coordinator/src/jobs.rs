//! Named jobs, each of which one node does for its cluster: the job's *leader*.
//!
//! A job works through windows of time. Core 0 of every node has a [`status`] for each job, with
//! its rank and the job's progress, and polls those of the other nodes. All choose the same leader
//! from them ([`poll`]), which claims a [`turn`] and continues from the joint progress. A
//! standalone node is the leader of a cluster of one.
//!
//! A leader is not exclusive: in a network partition, each side may have one. So a job must be
//! harmless if it runs twice, or need a majority of the replicas, as [`LeaderTurn::read`] does.

mod poll;
mod status;
mod turn;

pub use crate::rpc::Job;
pub(crate) use poll::{Poll, joint_progress};
pub(crate) use status::Schedule;
pub use status::{ResolutionStats, Standing, WindowStats, WindowStatuses};
pub(crate) use turn::LeaderTurn;
