//! The handlers for the requests of other nodes.
//!
//! A read or a write is served by all cores of the node, whichever core receives it.

use super::Replica;
use super::idle::journal_state;
use crate::cluster::delete::Sender;
use crate::fan_out::{NodeResults, RequestLimits, ToOwner};
use crate::forward::change_backlogs;
use crate::jobs::Job;
use crate::message::forward::ForwardMessage;
use crate::message::replica::{FileRequest, ReplicaMessage};
use crate::message::windows::WindowsMessage;
use crate::message::{DeleteJob, Message, StaleOrdinals};
use crate::read::merge::merge_names;
use crate::read::{Reader, Sharded};
use crate::rpc::{
    AdmitSeries, CleanTombstones, DeleteSeries, Dispatcher, Empty, ForgetOrdinals, GetChanges,
    GetJournalState, GetLateWindows, GetTargetStatus, GetWindowStatus, LastChanges, LateSampleSets,
    LateWindows, ListDeletions, NodeWrite, NodeWriteAcks, ProbeTarget, ReadDigest, ReadError,
    ReadHeader, ReadResponse, ReadStatus, Recompute, RpcError, SeriesAdmitted,
};
use crate::tenants::reads::RequestTenants;
use m3_dbnode::forward::BacklogRequest;
use m3_dbnode::request::{
    EvaluateFragment, FindExemplars, ForwardSamples, LateSamplesRequest, ReadRaw, ReadSeries,
    Request, SearchLabels, SumWindows,
};
use m3_dbnode::tenant::QueryOwner;
use m3_io::{CoreId, Either, race, time};
use m3_metric::wire::WireError;
use m3_peer::IncomingRequest;
use std::rc::Rc;
use std::sync::Arc;

impl Replica {
    /// Registers the handlers of a replica.
    pub(crate) fn serve(self: &Rc<Self>, rpcs: &mut Dispatcher) {
        rpcs.on(self, async |this, NodeWrite { shares }, _| {
            Ok(NodeWriteAcks { acks: this.writer.store_for_peer(shares).await? })
        });
        rpcs.on(self, async |this, request: AdmitSeries, _| {
            let port = &this.cluster.port;
            let core = request.core.map_or(Ok(port.core()), core_id)?;
            let message = |reply| Message::Replica(ReplicaMessage::Admit(request, reply));
            Ok(port.call(core, message).await?)
        });

        rpcs.on(self, Self::read_shards::<EvaluateFragment>);
        rpcs.on(self, Self::read_shards::<ReadSeries>);
        rpcs.on(self, Self::read_shards::<SumWindows>);
        rpcs.on(self, Self::read_shards::<ForwardSamples>);
        rpcs.on(self, Self::search_labels);
        rpcs.on(self, Self::read_local::<FindExemplars>);
        rpcs.on(self, Self::read_raw);
        rpcs.on(self, Self::forget_ordinals);
        rpcs.on(self, Self::delete);
        rpcs.on(self, async |this, r, _| this.forward(r, ReplicaMessage::ReadJournal).await);
        rpcs.on(self, async |this, GetJournalState {}, _| Ok(journal_state(&this.cluster)));
        rpcs.on(self, async |this, r, _| this.forward(r, ReplicaMessage::ListBlocks).await);
        rpcs.on(self, async |this, r, _| this.forward(r, ReplicaMessage::GetChecksums).await);
        rpcs.on(self, async |this, r, _| this.forward(r, ReplicaMessage::PullSeries).await);
        rpcs.on(self, async |this, r, _| {
            this.forward(r, |r| ReplicaMessage::Files(FileRequest::List(r))).await
        });
        rpcs.on(self, async |this, r, _| {
            this.forward(r, |r| ReplicaMessage::Files(FileRequest::Offer(r))).await
        });
        rpcs.on(self, async |this, r, _| {
            this.forward(r, |r| ReplicaMessage::Files(FileRequest::Read(r))).await
        });
        rpcs.on(self, async |this, request: ReadDigest, _| Ok(this.read_digest(request).await));
        rpcs.on(self, async |this, request: GetChanges, _| {
            Ok(LastChanges { changes: this.reader.ask_for_changes(request).await? })
        });

        let cluster = &self.cluster;
        rpcs.on(cluster, async |cluster, ListDeletions { digest }, _| {
            Ok(cluster.deletions_unless(digest))
        });
        rpcs.on(cluster, async |cluster, CleanTombstones {}, _| {
            cluster.take_all_deletions().await;
            cluster.port.call(CoreId::FIRST, Message::Clean).await?.map_err(RpcError::handler)?;
            Ok(Empty {})
        });

        rpcs.on(cluster, async |cluster, GetWindowStatus { resolution }, _| {
            let message = |reply| Message::JobStatus(Job::Downsample(resolution), reply);
            Ok(cluster.port.call(CoreId::FIRST, message).await?)
        });
        rpcs.on(cluster, async |cluster, GetLateWindows {}, _| {
            let message = |reply| WindowsMessage::Late(reply).into();
            Ok(LateWindows { records: cluster.port.call_all(message).await? })
        });
        rpcs.on(cluster, async |cluster, Recompute { job }, _| {
            let message = |reply| WindowsMessage::Recompute(job, reply).into();
            cluster.port.call(CoreId::FIRST, message).await?.map_err(RpcError::handler)
        });
        rpcs.on(cluster, async |cluster, GetTargetStatus { target }, _| {
            let message = |reply| Message::JobStatus(Job::Forward(target), reply);
            Ok(cluster.port.call(CoreId::FIRST, message).await?)
        });
        rpcs.on(cluster, async |cluster, ProbeTarget { target }, _| {
            let message = |reply| ForwardMessage::Probe(target, reply).into();
            cluster.port.call(CoreId::FIRST, message).await?.map(|()| Empty {})
        });
        rpcs.on(cluster, async |cluster, request: LateSamplesRequest, _| {
            let message = |reply| ForwardMessage::Late(request, reply).into();
            let of_cores = cluster.port.call_all(message).await?;
            Ok(LateSampleSets { sets: of_cores.into_iter().flatten().collect() })
        });
        rpcs.on(cluster, async |cluster, request: BacklogRequest, _| {
            Ok(change_backlogs(&cluster.port, &request).await?)
        });
    }

    pub(super) async fn admit_series(&self, request: AdmitSeries) -> SeriesAdmitted {
        SeriesAdmitted { admissions: self.node.admit(request.namespace, &request.series).await }
    }

    /// Serves a read of some shards, as their primary.
    async fn read_shards<R: Sharded>(
        self: Rc<Self>,
        (header, request): (ReadHeader, R),
        incoming: &IncomingRequest,
    ) -> Result<ReadResponse<R>, RpcError> {
        let (reader, limits) = self.admit_read(&header, incoming)?;
        let second = header.second.into_iter().map(Arc::from).collect();
        let read = async {
            let mut results =
                reader.read_as_primary(request, second, header.series_max, &limits).await?;
            R::merge(&mut results.responses, &reader, &limits).await?;
            Ok(results)
        };
        respond(read, incoming).await
    }

    /// Serves a read from this node's own data.
    async fn read_local<R: ToOwner>(
        self: Rc<Self>,
        (header, request): (ReadHeader, R),
        incoming: &IncomingRequest,
    ) -> Result<ReadResponse<R>, RpcError> {
        let (reader, limits) = self.admit_read(&header, incoming)?;
        let second: Vec<_> = header.second.into_iter().map(Arc::from).collect();
        respond(reader.read_after_deletions(&second, &request, &limits), incoming).await
    }

    async fn search_labels(
        self: Rc<Self>,
        request: (ReadHeader, SearchLabels),
        incoming: &IncomingRequest,
    ) -> Result<ReadResponse<SearchLabels>, RpcError> {
        let (reader, limits) = self.admit_read(&request.0, incoming)?;
        let mut response = self.read_local(request, incoming).await?;
        reader.node.turns().run(limits.owner(), merge_names(&mut response.results)).await;
        Ok(response)
    }

    /// Serves the samples that a primary merges with its own.
    async fn read_raw(
        self: Rc<Self>,
        (header, request): (ReadHeader, ReadRaw),
        incoming: &IncomingRequest,
    ) -> Result<ReadResponse<ReadRaw>, RpcError> {
        let (reader, limits) = self.admit_read(&header, incoming)?;
        let read = async {
            let changes = reader.own_changes(limits.exclusive_tenant(), &limits.metrics);
            Ok(NodeResults { changes, ..reader.read_local(&request, &limits).await? })
        };
        respond(read, incoming).await
    }

    /// The reader, deadline and memory budget of a read, if this node may serve it.
    fn admit_read(
        &self,
        header: &ReadHeader,
        incoming: &IncomingRequest,
    ) -> Result<(Reader, RequestLimits), RpcError> {
        let reader = self.check_readable(header.owners, header.epoch, header.settings)?;
        let shared = &self.cluster.shared;
        let owner = header.tenant.as_ref().and_then(|tenant| {
            let names = std::slice::from_ref(&tenant.name);
            let tenants = RequestTenants::new(&shared.tenants, &self.node.catalog(), names);
            let mut owner = tenants.owner(tenant.is_for_rule)?;
            owner.is_exclusive &= tenant.is_exclusive;
            Some(owner)
        });
        let owner = owner.or_else(|| header.is_internal.then(QueryOwner::internal));
        let budget = Some(shared.storage.queries_memory.begin_for(owner));
        let deadline = time::now().plus(incoming.time_left);
        Ok((reader, RequestLimits { deadline, budget, metrics: header.metrics.clone() }))
    }

    pub(super) fn check_readable(
        &self,
        owners: u32,
        epoch: i64,
        settings: Option<u32>,
    ) -> Result<Reader, RpcError> {
        if let Some(why) = self.cluster.unreadable() {
            return Err(RpcError::handler(why));
        }
        let layout = self.cluster.check_placement(owners, epoch)?;
        self.cluster.check_settings(settings).map_err(RpcError::handler)?;
        Ok(Reader::of(&self.cluster, Some(layout)))
    }

    async fn forget_ordinals(
        self: Rc<Self>,
        ForgetOrdinals { core, namespace, round }: ForgetOrdinals,
        incoming: &IncomingRequest,
    ) -> Result<Empty, RpcError> {
        let core = core_id(core)?;
        let peer = Some((Arc::clone(&incoming.from), round));
        let stale = StaleOrdinals { peer, core, namespace };
        self.cluster.port.call_all(|reply| Message::ForgetOrdinals(stale.clone(), reply)).await?;
        Ok(Empty {})
    }

    async fn delete(
        self: Rc<Self>,
        request: DeleteSeries,
        _: &IncomingRequest,
    ) -> Result<Empty, RpcError> {
        let DeleteSeries { namespaces, selectors, start_ms, end_ms, stamp_ms, settings, epoch } =
            request;
        let job = DeleteJob { namespaces, selectors, start_ms, end_ms, stamp_ms };
        self.cluster.delete_as_replica(job, Sender { settings, epoch }).await
    }
}

fn core_id(number: u32) -> Result<CoreId, WireError> {
    u16::try_from(number).map(CoreId).map_err(|_| WireError::Malformed("core"))
}

/// Runs a read until it is done or the client cancels it. One that is canceled already, as in the
/// backlog after a stall, does not begin.
async fn respond<R: Request>(
    read: impl Future<Output = Result<NodeResults<R::Response>, ReadError>>,
    incoming: &IncomingRequest,
) -> Result<ReadResponse<R>, RpcError> {
    let (results, changes, error) = match race(incoming.canceled(), read).await {
        Either::Left(()) => return Err(RpcError::Canceled),
        Either::Right(Ok(NodeResults { responses, changes, .. })) => (responses, changes, None),
        Either::Right(Err(error)) => (Vec::new(), Vec::new(), Some(error)),
    };
    Ok(ReadResponse { status: ReadStatus::new(changes, error), results })
}
