//! Runs the jobs of a query's [`Pool`] on the cores of this node (decision 0070).
//!
//! Always holds: a job runs in the turns of its query's tenant, and ends with its query. No core
//! holds a turn while it waits for another.

use crate::message::{ComputeRequest, Message};
use m3_dbnode::DbNode;
use m3_dbnode::error::FetchError;
use m3_dbnode::memory::Memory;
use m3_dbnode::tenant::QueryOwner;
use m3_io::mesh::Port;
use m3_io::{CoreId, all_arrived, oneshot, panics};
use m3_metric::slices;
use m3_query::{Job, Pool};
use std::pin::pin;

impl ComputeRequest {
    pub(crate) async fn serve(self, node: &DbNode, memory: &Memory) {
        let Self { job, owner, reply } = self;
        let run = async {
            let mut turn = node.turns().begin_for(owner.as_ref()).await;
            let mut work = job();
            while slices::resume(work.as_mut()).is_none() {
                if turn.is_over() {
                    if reply.is_abandoned() {
                        return Err(FetchError::Canceled);
                    }
                    memory.admit_query().map_err(FetchError::Memory)?;
                    turn.next().await;
                }
            }
            Ok(())
        };

        let result = panics::catch_future(pin!(run)).await;
        reply.send(result.unwrap_or_else(|panic| Err(FetchError::Panicked(panic))));
    }
}

/// The cores of this node, as one query uses them.
pub(crate) struct Cores<'a> {
    pub node: &'a DbNode,
    pub port: &'a Port<Message>,
    pub owner: Option<&'a QueryOwner>,
}

impl Cores<'_> {
    /// Drives `work`, a computation that pauses as in [`slices`], and runs the jobs that it adds to
    /// `pool` on all cores. It runs at once until its first pause. After that it waits for time
    /// slices (turns), which it shares with the core's queries.
    pub(crate) async fn run<F: Future>(
        &self,
        work: F,
        pool: &Pool,
    ) -> Result<F::Output, FetchError> {
        let mut work = pin!(work);
        let mut turn = None;
        loop {
            if let Some(output) = slices::resume(work.as_mut()) {
                return Ok(output);
            }

            let jobs = pool.take_jobs();
            if !jobs.is_empty() {
                turn = None;
                self.run_jobs(jobs).await?;
            }
            match &mut turn {
                None => turn = Some(self.node.turns().begin_for(self.owner).await),
                Some(turn) => turn.next_if_over().await,
            }
        }
    }

    /// Distributes `jobs` over the cores, and waits for all of them. The caller must not hold this
    /// core's time slice for queries (a turn), since a job on this core would wait for it.
    pub(crate) async fn run_jobs(&self, jobs: Vec<Job>) -> Result<(), FetchError> {
        // With at least one job per core, job `i` goes to core `i`, where the partial result that
        // it works on was produced. Fewer jobs start at the core after this one, so that the jobs
        // of different connections do not all land on core 0.
        let count = self.port.peers().len();
        let first = if jobs.len() < count { self.port.core().index() + 1 } else { 0 };

        let mut replies = Vec::with_capacity(jobs.len());
        for (job, at) in jobs.into_iter().zip(first..) {
            let (reply, pending) = oneshot();
            let request = ComputeRequest { job, owner: self.owner.cloned(), reply };
            let sent = self.port.send(CoreId((at % count) as u16), Message::Compute(request));
            sent.await.map_err(|_| FetchError::Exiting)?;
            replies.push(pending);
        }

        all_arrived(&replies).await;
        for reply in replies {
            reply.await.map_err(|_| FetchError::Exiting)??;
        }
        Ok(())
    }
}
