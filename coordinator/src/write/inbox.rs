//! A core's inbox of shares to store, from the cores of this node and from other nodes.
//!
//! A write has a small share for every core. If each share woke its core and began a sync, a write
//! would cost as many of both as there are cores. So while writes overlap, a core of a larger node
//! sleeps until as many shares wait as it had for its last sync, and stores them together
//! (decision 0057).
//!
//! Invariant: a share that arrives at an idle core does not wait, unless the node has deferred
//! its write ([`crate::sync_pacer`]).

use super::Writer;
use crate::cluster::Cluster;
use crate::rpc::{CoreShare, WriteAck, WriteHeader};
use m3_dbnode::request::{WriteJob, WriteResponse};
use m3_dbnode::wire::StoreSamples;
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, Gone, ReplyTo, all_settled, oneshot, spawn, spawn_join};
use std::rc::Rc;
use std::time::Duration;

/// The most shares that are stored together.
const SHARES_AT_ONCE: usize = 256;
/// For so many cores of the node, a core waits for shares as long as its last sync took. All cores
/// use one disk, and a sync takes longer if the disk or the CPU is busy.
const CORES_PER_WAIT: u32 = 4;
/// The longest wait for shares.
const WAIT_MAX: Duration = Duration::from_millis(16);

/// A share on its way to the core that owns its series.
pub struct ShareJob {
    work: ShareWork,
    /// Whether its write has shares for most cores. Then so has the client's next write, probably.
    is_wide: bool,
}

pub(super) enum ShareWork {
    /// From a core of this node. With a header, the core also enters it in its journal for peers.
    Local(WriteJob, Option<WriteHeader>, ReplyTo<WriteResponse>),
    /// From another node, whose ordinals may be stale.
    Remote(WriteHeader, StoreSamples, ReplyTo<WriteAck>),
    /// Only wakes the core, for its deferred shares.
    Release,
}

/// Sends the shares of one write to the cores of this node. Dropping it schedules the release of
/// deferred ones.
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
    /// Whether shares wait in the inbox for others. If not, they wait in the commit log.
    pub(super) fn gathers_shares(&self) -> bool {
        !self.node.log().options().gathers_requests()
    }

    /// Begins a write that has `count` shares for this node.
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

    /// Stores the shares that arrive; never returns.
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

            // As a task, it runs after those that append the shares. They report a failure.
            let begun = time::now();
            let node = Rc::clone(&self.node);
            let _ = spawn_join(async move { node.synced().await }).await;

            // Clients that missed this sync join those that send again after it.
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

    /// Another core has joined a cluster, so this one will in a moment. Nothing is stored before,
    /// since reads rely on the journal.
    async fn joined(&self) -> &Cluster {
        loop {
            match self.cluster.get() {
                Some(cluster) => return cluster,
                None => time::sleep(Duration::from_millis(1)).await,
            }
        }
    }

    /// Has the cores of this node store the shares that another node has sent. Returns their
    /// acknowledgments in the same order.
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
        all_settled(&replies).await;
        let mut acks = Vec::with_capacity(replies.len());
        for reply in replies {
            acks.push(reply.await?);
        }
        Ok(acks)
    }
}
