//! Requests for one core of a replica, and the other messages between its cores.
//!
//! The requests take the node's main link, so that no large response delays the acknowledgment of a
//! write. The core that receives one forwards it.

use super::Replica;
use crate::CoordinatorError;
use crate::cluster::peers::PeerCore;
use crate::message::Message;
use crate::message::bucket::BucketRequest;
use crate::message::replica::{FileRequest, Forwarded, ReplicaMessage};
use crate::rpc::{
    Checksums, CoreHeader, FileList, FilePiece, JournalPage, ListFiles, OfferFiles, ReadJournal,
    ReadPiece, Rpc, RpcError,
};
use m3_dbnode::error::FetchError;
use m3_dbnode::replica::DigestRange;
use m3_dbnode::storage::{SCAN_WITHIN, TransferError};
use m3_io::{CoreId, time};
use std::rc::Rc;
use std::sync::Arc;

impl Replica {
    /// Sends a request to a core of another replica.
    pub(super) async fn call<Q>(
        &self,
        peer: &PeerCore,
        request: Q,
    ) -> Result<<(CoreHeader, Q) as Rpc>::Response, RpcError>
    where
        (CoreHeader, Q): Rpc,
    {
        self.cluster.call_core(peer, request, SCAN_WITHIN).await
    }

    /// Has the core that a request addresses serve it.
    pub(super) async fn forward<Q, T: Send>(
        &self,
        (header, request): (CoreHeader, Q),
        wrap: fn(Forwarded<Q, T>) -> ReplicaMessage,
    ) -> Result<T, RpcError> {
        let core = header.core;
        if core.of != self.cluster.me.cores {
            return Err(RpcError::CoreCountChanged);
        }
        let message = |reply| Message::Replica(wrap(Forwarded { request, header, reply }));
        self.cluster.port.call(CoreId(core.number), message).await?
    }

    /// Handles a message of another core.
    pub(crate) async fn handle(self: &Rc<Self>, message: ReplicaMessage) {
        let node = &self.node;
        match message {
            ReplicaMessage::ReadJournal(forwarded) => {
                self.reply(forwarded, async |request| Ok(self.read_journal(&request))).await;
            }
            ReplicaMessage::ListBlocks(forwarded) => {
                self.reply(forwarded, async |request| Ok(self.list_blocks(&request))).await;
            }
            ReplicaMessage::GetChecksums(forwarded) => {
                Box::pin(self.reply(forwarded, async |request| {
                    let range = DigestRange { with_hidden: request.with_hidden, ..request.range };
                    Ok(Checksums { by_shard: node.digests.by_shard(&range).await? })
                }))
                .await;
            }
            ReplicaMessage::PullSeries(forwarded) => {
                Box::pin(self.reply(forwarded, async |request| {
                    let range = DigestRange { with_hidden: request.with_hidden, ..request.range };
                    node.digests.differing_series(&range, &request.digests).await
                }))
                .await;
            }
            ReplicaMessage::Files(request) => Box::pin(self.serve_files(request)).await,
            ReplicaMessage::FetchGroup(job, reply) => {
                reply.send(Box::pin(self.fetch_group(*job)).await);
            }
            ReplicaMessage::InstallFiles(files, reply) => {
                self.install_files(&files);
                reply.send(());
            }
            ReplicaMessage::Pace(begun, span, reply) => {
                self.paced_until.update(|until| until.max(begun).plus(span));
                reply.send(self.paced_until.get());
            }
            ReplicaMessage::CorruptFiles(reply) => {
                node.files.publish_corrupt();
                let mut files = node.files.corrupt();
                files.retain(|file| !self.beyond_repair.borrow().contains(file));
                reply.send(files);
            }
            ReplicaMessage::LostFiles(reply) => reply.send(self.lost_files()),
            ReplicaMessage::Bootstrap(scope, reply) => {
                reply.send(Box::pin(self.bootstrap_core(scope)).await);
            }
            ReplicaMessage::Join(step, reply) => reply.send(Box::pin(self.join_step(*step)).await),
            ReplicaMessage::Restored { file, is_complete, reply } => {
                // The file may have had shards that the node is copying.
                self.joiner.start_over();

                if is_complete {
                    // Without a bootstrap, only the cores that have read the file know of it.
                    node.files.exclude_corrupt(file);
                    node.files.remove_repaired(file).await;
                    self.beyond_repair.borrow_mut().remove(&file);
                } else {
                    self.beyond_repair.borrow_mut().insert(file);
                }
                reply.send(());
            }
            ReplicaMessage::Admit(request, reply) => reply.send(self.admit_series(request).await),
            ReplicaMessage::Cursors(node, epoch, reply) => reply.send(self.cursors(&node, epoch)),
            ReplicaMessage::BatchesSince(cursor, periods, reply) => {
                reply.send(self.cluster.journal.batches_since(cursor, &periods));
            }
            ReplicaMessage::HasBatches(batches, until, reply) => {
                reply.send(self.cluster.journal.wait_for(batches, until).await);
            }
            ReplicaMessage::AllChecksums(namespace, reply) => {
                reply.send(Box::pin(self.core_checksums(namespace)).await);
            }
        }
    }

    async fn serve_files(&self, request: FileRequest) {
        let transfers = &self.node.transfers;
        let failed = |error: TransferError| FetchError::Block(error.to_string());

        match request {
            FileRequest::List(forwarded) => {
                self.reply(forwarded, async |ListFiles { objects_unless }| {
                    let Some(digest) = objects_unless else {
                        return Ok(FileList { groups: transfers.groups(), objects: None });
                    };
                    let request = |reply| BucketRequest::Offers(digest, reply).into();
                    let objects = self.cluster.port.call(CoreId::FIRST, request).await;
                    let objects = objects.map_err(|_| FetchError::Exiting)?;
                    let objects = objects.map_err(|error| FetchError::Bucket(error.to_string()))?;
                    Ok(FileList { groups: Vec::new(), objects })
                })
                .await;
            }
            FileRequest::Offer(forwarded) => {
                self.reply(forwarded, async |OfferFiles { block, part, shards }| {
                    transfers.offer(block, part, &shards).await.map_err(failed)
                })
                .await;
            }
            FileRequest::Read(forwarded) => {
                self.reply(forwarded, async |ReadPiece { offer, file, offset, len }| {
                    transfers.read(offer, file, (offset, len)).await.map(FilePiece).map_err(failed)
                })
                .await;
            }
        }
    }

    async fn reply<Q, T: Send>(
        &self,
        Forwarded { request, header, reply }: Forwarded<Q, T>,
        read: impl AsyncFnOnce(Q) -> Result<T, FetchError>,
    ) {
        let checked = async {
            self.admit(&header)?;
            let result = read(request).await.map_err(CoordinatorError::from);
            self.cluster.check_still_held(header.epoch)?;
            if !header.has_bucket && self.node.has_stubs(None) {
                return Err(RpcError::NeedsBucket { node: Arc::clone(&self.cluster.me.id) });
            }
            result.map_err(RpcError::handler)
        };
        reply.send(checked.await);
    }

    /// Checks a request on the core that serves it. Having the epoch of a freeze proves to a
    /// joining replica that this core acknowledges no further write of an earlier one.
    pub(super) fn admit(&self, header: &CoreHeader) -> Result<(), RpcError> {
        // With other settings, the peer would take samples that this core hides for compared.
        self.cluster.check_settings(header.settings).map_err(RpcError::handler)?;
        if let Some(why) = self.cluster.unreadable().filter(|_| header.is_move) {
            return Err(RpcError::handler(why));
        }
        self.cluster.check_epoch(header.epoch)
    }

    fn read_journal(&self, request: &ReadJournal) -> JournalPage {
        let journal = &self.cluster.journal;
        let (position, entries) = match request.lists_all {
            true => journal.all_since(request.position),
            false => journal.since(request.position, request.reader, time::now()),
        };
        JournalPage { position, entries, is_catching_up: self.cluster.is_catching_up() }
    }
}
