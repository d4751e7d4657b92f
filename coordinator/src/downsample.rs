//! Downsampling: one node, the *leader*, has windows computed from what a majority of the replicas
//! has (decision 0032). A standalone node is the leader of a cluster of one.
//!
//! Every node closes windows by its own clock, which only means that it records later samples of
//! them as late. Each resolution is one of the [`crate::jobs`]. Its [`leader`] has the windows
//! computed that have ended, and recomputed those that a node reports as [`late`]. Their values are
//! [`stored`] like any other samples.
//!
//! Invariant: a replica is read for a window only after it has closed it. So a sample that it
//! stores is either read, or recorded as late.

mod late;
mod leader;
mod stored;
mod switch;
mod written_values;

use crate::CoordinatorError;
use crate::cluster::ClusterCell;
use crate::fan_out::RequestLimits;
use crate::fetch::Fetcher;
use crate::jobs::{Job, Poll, Schedule, WindowStats, WindowStatuses};
use crate::message::Message;
use crate::message::windows::{WindowsError, WindowsMessage};
use crate::rpc::WindowStatus;
use crate::write::Writer;
use m3_dbnode::DbNode;
use m3_dbnode::replica_merge::SecondReplica;
use m3_dbnode::request::ReadRaw;
use m3_io::mesh::Port;
use m3_io::{Gone, boxed};
use m3_metric::Span;
use std::rc::Rc;
use std::sync::Arc;
use stored::LastSums;

/// Computes and stores the values of windows.
pub struct WindowEvaluator {
    node: Rc<DbNode>,
    port: Rc<Port<Message>>,
    cluster: ClusterCell,
    writer: Rc<Writer>,
    fetcher: Rc<Fetcher>,
    /// What the node knows of windows; on core 0.
    pub statuses: WindowStatuses,
    last_sums: LastSums,
}

impl WindowEvaluator {
    pub(crate) fn new(writer: Rc<Writer>, fetcher: Rc<Fetcher>) -> Self {
        let node = Rc::clone(&fetcher.node);
        let port = Rc::clone(&fetcher.port);
        let cluster = Rc::clone(&fetcher.cluster);
        Self {
            node,
            port,
            cluster,
            writer,
            fetcher,
            statuses: WindowStatuses::default(),
            last_sums: LastSums::default(),
        }
    }

    /// What this core knows of windows, which is nothing unless it is core 0.
    #[must_use]
    pub fn stats(&self) -> WindowStats {
        self.statuses.stats(|resolution| self.status(resolution))
    }

    fn schedule(&self, resolution: Span) -> Schedule<'_> {
        let job = Job::Downsample(resolution);
        Schedule { fetcher: &self.fetcher, statuses: &self.statuses, resolution, job }
    }

    pub(crate) fn status(&self, resolution: Span) -> Option<WindowStatus> {
        self.schedule(resolution).status()
    }

    pub(crate) async fn poll(&self, resolution: Span) -> Result<Poll, WindowsError> {
        self.schedule(resolution).poll().await
    }

    /// Has all cores close the windows of `resolution` that end by `until_ns`.
    #[boxed]
    pub async fn close(&self, resolution: Span, until_ns: i64) -> Result<(), Gone> {
        let message = |back| WindowsMessage::Close(resolution, until_ns, back).into();
        self.port.call_all(message).await.map(drop)
    }

    /// The other side's samples for a read; `None` if this side lacks none.
    async fn read_other_side(
        &self,
        raw: ReadRaw,
        limits: &RequestLimits,
    ) -> Result<Option<SecondReplica>, WindowsError> {
        let reader = self.fetcher.reader();
        let series = reader.read_other_side(raw, limits).await.map_err(CoordinatorError::from)?;
        Ok((!series.is_empty()).then(|| SecondReplica::new(series, reader.shared.storage.shards)))
    }

    /// Handles a message of another core.
    pub(crate) async fn handle_windows(&self, message: WindowsMessage) {
        match message {
            WindowsMessage::Close(resolution, until_ns, back) => {
                self.node.windows.close(resolution, until_ns).await;
                // A digest read shows only the journal, and samples that were stored in time are
                // not recorded as late.
                if let Some(cluster) = self.cluster.get() {
                    cluster.journal.wait_for_stored().await;
                }
                back.send(());
            }
            WindowsMessage::Sum(sum) => {
                let job = Arc::clone(&sum.request.window_job);
                let stamp_ms = sum.request.stamp_ms;
                let deliver = async |values| self.store_values(values, &job, stamp_ms).await;
                let limits = sum.deadline().into();
                let other_side = async |raw| self.read_other_side(raw, &limits).await;
                Box::pin(self.node.windows.sum_windows(sum, other_side, deliver)).await;
            }
            WindowsMessage::Combine(shares, job, stamp_ms, back) => {
                back.send(Box::pin(self.store_rollups(shares, &job, stamp_ms)).await);
            }
            WindowsMessage::InSync(back) => {
                back.send(self.cluster.get().is_none_or(|cluster| cluster.is_in_sync()));
            }
            WindowsMessage::Late(back) => back.send(self.node.windows.export_late()),
            WindowsMessage::Recompute(job, back) => {
                back.send(Box::pin(self.recompute_as_leader(job)).await);
            }
        }
    }
}
