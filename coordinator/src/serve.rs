//! Handles the messages of other cores.

use crate::Coordinator;
use crate::jobs::Job;
use crate::message::{Message, TenantMessage};
use crate::rpc::{Dispatcher, ExemplarsStored};
use m3_dbnode::request::StoreExemplars;
use m3_io::{CoreId, boxed, in_slices, spawn, time};
use std::rc::Rc;
use std::time::Duration;

/// Messages taken from the inbox at once.
const BATCH: usize = 64;

impl Coordinator {
    /// Handles messages; never returns.
    #[boxed]
    pub async fn serve(self: Rc<Self>) {
        spawn(Rc::clone(&self.writer).serve_shares());
        let mut inbox = Vec::new();
        while self.port.recv_batch(&mut inbox, BATCH).await > 0 {
            inbox.drain(..).for_each(|message| self.handle(message));
        }
    }

    /// The handlers for the data requests of other nodes; none before [`Self::join`].
    #[must_use]
    pub fn dispatcher(self: &Rc<Self>) -> Dispatcher {
        let mut rpcs = Dispatcher::default();
        if let Some(replica) = self.replica() {
            replica.serve(&mut rpcs);
            rpcs.on(self, async |this, request, _| this.deleter.serve_measurement(request).await);
            rpcs.on(self, async |this, request: StoreExemplars, _| {
                Ok(ExemplarsStored { count: this.writer.store_as_replica(request).await? })
            });
            rpcs.on(self, async |this, request, _| {
                let message = |reply| Message::Tenants(TenantMessage::Report(request, reply));
                Ok(this.port.call(CoreId::FIRST, message).await?)
            });
            rpcs.on(self, async |this, request, _| {
                let message = |reply| Message::Tenants(TenantMessage::Usage(request, reply));
                Ok(this.port.call(CoreId::FIRST, message).await?)
            });
        }
        rpcs
    }

    /// Clears the query result cache whenever memory is scarce; never returns.
    #[boxed]
    pub async fn free_results(&self, every: Duration) {
        loop {
            time::tick(every).await;
            if self.shared.storage.memory.is_scarce() {
                in_slices(self.shared.results.clear()).await;
            }
        }
    }

    /// Handles a message without waiting: a core that empties its inbox must not wait for others.
    fn handle(self: &Rc<Self>, message: Message) {
        let node = Rc::clone(&self.node);
        let coordinator = Rc::clone(self);

        match message {
            Message::Replica(message) => {
                if let Some(replica) = self.replica().cloned() {
                    spawn(async move { replica.handle(message).await });
                }
            }
            Message::BucketTask(task) => {
                spawn(async move { crate::bucket::run_task(&node, *task).await })
            }
            Message::Bucket(request) => {
                spawn(async move { coordinator.serve_bucket(*request).await })
            }
            Message::WriteExemplars(job) => spawn(async move {
                job.reply.send(node.exemplars.write(job.request).await);
            }),
            Message::Exemplars(job) => spawn(async move { node.exemplars.query(job).await }),
            Message::Fragments(jobs) => {
                for job in jobs.into_iter().map(Box::new) {
                    let node = Rc::clone(&node);
                    spawn(async move { node.reads.fragment(job).await });
                }
            }
            Message::Compute(job) => {
                spawn(async move { job.serve(&node, &coordinator.shared.storage.memory).await })
            }
            Message::Read(job) => spawn(async move { node.reads.series(job).await }),
            Message::Raw(job) => spawn(async move { node.reads.raw(job).await }),
            Message::Metadata(job) => spawn(async move { node.reads.metadata(job).await }),
            Message::Windows(request) => {
                spawn(async move { coordinator.windows.handle_windows(*request).await })
            }
            Message::Forward(message) => {
                spawn(async move { coordinator.forwarder.handle(*message).await })
            }
            Message::JobStatus(job, back) => back.send(match job {
                Job::Downsample(resolution) => self.windows.status(resolution),
                Job::Forward(target) => self.forwarder.status(target),
            }),
            Message::LateWindows(request, back) => {
                spawn(async move { back.send(node.windows.handle_late(request).await) });
            }
            Message::Delete(job, back) => spawn(async move {
                back.send(coordinator.deleter.lead_deletion(*job).await);
            }),
            Message::Clean(back) => spawn(async move {
                back.send(coordinator.deleter.lead_cleaning().await);
            }),
            Message::Erase(job) => spawn(async move { node.deleter.erase(*job).await }),
            Message::Tombstones(namespace, each, back) => {
                node.deleter.set_tombstones(namespace, each);
                back.send(());
            }
            Message::Purge(namespace, back) => spawn(async move {
                back.send(node.deleter.purge(namespace).await);
            }),
            Message::Rewritten(namespace, files, purged, back) => spawn(async move {
                node.deleter.replace_rewritten(namespace, &files, purged).await;
                back.send(());
            }),
            Message::Free(message) => {
                spawn(async move { coordinator.deleter.handle(message).await })
            }
            Message::Retention(message) => {
                spawn(async move { coordinator.deleter.handle_retention(*message).await })
            }
            Message::ForgetOrdinals(request, back) => {
                let writes = self.writer.forget_ordinals(&request);
                spawn(async move {
                    for write in writes {
                        write.await;
                    }
                    back.send(());
                });
            }
            Message::Inventory(job) => spawn(async move { node.reads.inventory(job).await }),
            Message::Queries(request) => self.queries.handle(request),
            Message::LastChange(back) => back.send(node.last_change()),
            Message::Tenants(message) => spawn(Rc::clone(&self.tenants).handle(message)),
            Message::Uses(back) => back.send(self.engine.take_uses()),
        }
    }
}
