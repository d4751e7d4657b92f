//! A core's inbox of shares to store. A *share* is the part of a write whose series one core owns.
//! Shares come from the cores of this node and from other nodes.
//!
//! If each share woke its core and began a sync, one write would cost a wakeup and a sync on every
//! core. So on a node with more than two cores, a core sleeps briefly after a sync, until the
//! clients that it has just served are likely to have sent again. It then stores their shares with
//! one sync (decision 0004).
//!
//! Invariant: a share that arrives at an idle core does not wait, unless the node has deferred its
//! write ([`crate::sync_pacer`]).

use super::Writer;
use crate::cluster::Cluster;
use crate::rpc::{CoreShare, WriteAck, WriteHeader};
use m3_dbnode::request::{WriteJob, WriteResponse};
use m3_dbnode::wire::StoreSamples;
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, Gone, ReplyTo, all_arrived, oneshot, spawn, spawn_join};
use std::rc::Rc;
use std::time::Duration;

/// The most shares that are stored together.
const SHARES_AT_ONCE: usize = 256;
/// After a sync, a core waits for more shares for up to the duration of that sync, times the node's
/// cores, divided by this number: 4 ms after a sync of 1 ms on 16 cores. All cores use one disk, so
/// more cores and slower syncs both make it more worthwhile to share a sync.
const CORES_PER_WAIT: u32 = 4;
/// The longest wait for shares.
const WAIT_MAX: Duration = Duration::from_millis(16);

/// The part of a write whose series one core owns, on its way to that core.
pub struct ShareJob {
    work: ShareWork,
    /// Whether the write has shares for at least three quarters of the cores. If so, the client's
    /// next write will probably have a share for this core too, which is worth waiting for.
    is_wide: bool,
}

pub(super) enum ShareWork {
    /// A share from a core of this node. If it has a header, the storing core also records it in
    /// the journal by which replicas compare their writes.
    Local(WriteJob, Option<WriteHeader>, ReplyTo<WriteResponse>),
    /// A share from another node. The series ordinals in it may be outdated.
    Remote(WriteHeader, StoreSamples, ReplyTo<WriteAck>),
    /// Stores nothing. It wakes the core, which then stores its deferred shares.
    Release,
}

/// Sends the shares of one write to the cores of this node. If the write is deferred, dropping the
/// sender schedules the release of its shares.
pub(super) struct ShareSender<'a> {
    writer: &'a Rc<Writer>,
    is_wide: bool,
    deferred_until: Option<Monotonic>,
}

impl ShareSender<'_> {
    pub(super) async fn send(&self, core: CoreId, work: ShareWork) -> Result<(), Gone> {
        let mut job = ShareJob { work, is_wide: self.is_wide };
        if self.deferred_until.is_some() {
            let Err(rejected) = self.writer.shares.defer(core, job) else { return Ok(()) };
            job = rejected;
        }
        self.writer.shares.send(core, job).await
    }
}

impl Drop for ShareSender<'_> {
    fn drop(&mut self) {
        if let Some(due) = self.deferred_until
            && self.writer.shared.syncs.schedule(due)
        {
            spawn(Rc::clone(self.writer).release_at(due));
        }
    }
}

impl Writer {
    /// Whether a core's inbox holds incoming writes back briefly, so that one sync of the commit
    /// log covers several. On a node with one or two cores, the commit log does that instead.
    pub(super) fn gathers_shares(&self) -> bool {
        !self.node.log().options().gathers_requests()
    }

    /// A sender for a write that goes to `count` cores of this node. With `may_wait_until`, the
    /// write may be deferred until then to save syncs.
    pub(super) fn share_sender(
        self: &Rc<Self>,
        count: usize,
        may_wait_until: Option<Monotonic>,
    ) -> ShareSender<'_> {
        let latest = may_wait_until.filter(|_| self.gathers_shares());
        ShareSender {
            writer: self,
            is_wide: count * 4 >= self.shares.peers().len() * 3,
            deferred_until: latest
                .and_then(|latest| self.shared.syncs.admit(count, latest, time::now())),
        }
    }

    async fn release_at(self: Rc<Self>, due: Monotonic) {
        time::sleep(due.since(time::now())).await;
        if !self.shared.syncs.release(due) {
            return;
        }

        self.shared.syncs.note_syncs(self.shares.with_deferred().count(), time::now());
        for core in self.shares.with_deferred() {
            // A core with a full inbox wakes anyway.
            let _ =
                self.shares.try_send(core, ShareJob { work: ShareWork::Release, is_wide: false });
        }
    }

    /// Stores this core's parts of writes (shares) as they arrive in its inbox; never returns.
    pub(crate) async fn serve_shares(self: Rc<Self>) {
        let cores = self.shares.peers().len() as u32;
        let mut jobs = Vec::new();
        let mut expected = 0;
        let mut until = Monotonic(0);
        loop {
            self.shares.wait_for(expected, until).await;
            let count = self.shares.recv_batch(&mut jobs, SHARES_AT_ONCE).await;
            let wide = jobs.iter().filter(|job| job.is_wide).count();
            let all = self.shares.take_deferred().chain(jobs.drain(..));
            all.for_each(|job| spawn(Rc::clone(&self).store(job.work)));
            if !self.gathers_shares() {
                continue;
            }

            // Wait for the sync in a new task, which runs after the tasks above have appended their
            // shares. Those tasks report a failed sync, so the result is ignored here.
            let begun = time::now();
            let node = Rc::clone(&self.node);
            let _ = spawn_join(async move { node.synced().await }).await;

            // Estimate how many writes to wait for before the next sync: one from each client that
            // was just served, plus those that arrived during this sync. Only writes that go to
            // most cores (`wide`) are counted, since the next write of any other client may not
            // reach this core.
            let now = time::now();
            expected = SHARES_AT_ONCE.min(wide + self.shares.backlog() * wide / count);
            until = now.plus(WAIT_MAX.min(now.since(begun) * cores / CORES_PER_WAIT));
        }
    }

    async fn store(self: Rc<Self>, work: ShareWork) {
        match work {
            ShareWork::Local(job, None, reply) => reply.send(self.node.run_write_job(job).await),
            ShareWork::Local(job, Some(header), reply) => {
                reply.send(self.joined().await.store_share(job, header).await);
            }
            ShareWork::Remote(header, samples, reply) => {
                reply.send(self.store_remote(header, samples).await);
            }
            ShareWork::Release => {}
        }
    }

    async fn store_remote(&self, header: WriteHeader, samples: StoreSamples) -> WriteAck {
        let StoreSamples { mut to, samples, buffer } = samples;
        let cluster = self.joined().await;
        let Some((round, epoch)) = cluster.enter_round(to.namespace, header.round) else {
            return WriteAck::new(cluster.round(to.namespace), None);
        };

        to.is_forwarded = header.is_forwarded;
        to.is_only_copy = header.is_only_copy;
        let job = WriteJob { to, samples, buffer, epoch };
        WriteAck::new(round, Some(cluster.store_share(job, header).await))
    }

    /// Waits until this core has joined the cluster, which another core has done already. Samples
    /// must not be stored earlier: they would be missing from the journal, the list of recent
    /// writes by which reads tell whether replicas differ.
    async fn joined(&self) -> &Cluster {
        loop {
            match self.cluster.get() {
                Some(cluster) => return cluster,
                None => time::sleep(Duration::from_millis(1)).await,
            }
        }
    }

    /// Has the cores of this node store the parts of a write (`shares`) that another node has sent.
    /// Returns their acknowledgments in the same order.
    pub(crate) async fn store_for_peer(
        self: &Rc<Self>,
        shares: Vec<CoreShare>,
    ) -> Result<Vec<WriteAck>, Gone> {
        let count = shares.len();
        let delay_max_ms =
            shares.first().map(|share| share.header.delay_max_ms).filter(|ms| *ms > 0);
        let latest = delay_max_ms.map(|ms| time::now().plus(Duration::from_millis(ms.into())));
        let sender = self.share_sender(count, latest);

        let mut replies = Vec::with_capacity(count);
        for CoreShare { core, header, samples } in shares {
            let core = CoreId(u16::try_from(core).map_err(|_| Gone)?);
            let (reply, ack) = oneshot();
            sender.send(core, ShareWork::Remote(header, samples, reply)).await?;
            replies.push(ack);
        }

        drop(sender);
        all_arrived(&replies).await;
        let mut acks = Vec::with_capacity(replies.len());
        for reply in replies {
            acks.push(reply.await?);
        }
        Ok(acks)
    }
}
