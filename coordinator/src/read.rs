//! Reads from one node: this one, or a peer. A standalone node and a cluster take the same path.
//!
//! A read is divided into parts ([`owners`]), and a standalone node has one with all shards. The
//! *primary* of a part evaluates it on all of its cores, which merge the samples of *second*
//! replicas with their own. So the results of different nodes cover different series, and are
//! combined like the results of cores.

pub(crate) mod merge;
pub(crate) mod owners;
pub(crate) mod small;

use crate::CoordinatorError;
use crate::cluster::Cluster;
use crate::cluster::layout::{Layout, Side};
use crate::cluster::read::hedge::{part_per_node, read_all};
use crate::fan_out::outbox::FragmentOutbox;
use crate::fan_out::{NodeResults, RequestLimits, ToOwner, send_each, send_each_shared};
use crate::message::Message;
use crate::request::FetchOptions;
use crate::result_cache::Change;
use crate::rpc::{Cause, GetChanges, ReadError, ReadRpc};
use crate::shared::Shared;
use m3_cluster::topology::ReadPart;
use m3_dbnode::DbNode;
use m3_dbnode::error::FetchError;
use m3_dbnode::query_memory::QueryMemory;
use m3_dbnode::replica::Period;
use m3_dbnode::replica_merge::{RawSeries, SecondReplica};
use m3_dbnode::request::{EvaluateFragment, ReadRaw, ReadSeries};
use m3_io::mesh::Port;
use m3_io::time;
use m3_io::{CoreId, Gone};
use m3_metric::ShardSet;
use m3_query::QueryError;
use small::SmallRead;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// A request about series, which can be restricted to some shards.
pub(crate) trait Sharded: ToOwner + ReadRpc {
    /// The time ranges for a digest read: the replica that evaluates the request compares its list
    /// of recent writes (its journal) with those of the other replicas in the quorum, to learn
    /// whether it lacks samples. `None` if their samples must be merged in any case.
    fn digest_periods(&self) -> Option<Vec<Period>> {
        Some(self.to_raw().periods())
    }

    /// Whether the request computes downsampling windows. It then needs all input samples, both
    /// from the storage nodes and from the aggregator tier.
    fn is_for_windows(&self) -> bool {
        false
    }

    /// Whether the request is one of the reads into which an export is divided. Such a read is
    /// often far over its limits, and is then divided further and repeated.
    fn is_piece(&self) -> bool {
        false
    }

    /// Whether this response of one core shows that an export's read has failed or is too large, so
    /// that the other responses are useless.
    fn rejects_piece(&self, _: &Self::Response) -> bool {
        false
    }

    /// The responses that are known without asking the core, because it has no matching series.
    fn known_responses(
        &self,
        _node: &DbNode,
        _second: Option<&SecondReplica>,
    ) -> BTreeMap<CoreId, Self::Response> {
        BTreeMap::new()
    }

    /// Sends each core its request, and returns the responses in the same order. `requests` must
    /// not be empty.
    async fn send_to_cores(
        requests: Vec<(CoreId, Self)>,
        reader: &Reader,
        limits: &RequestLimits,
        second: Option<&Arc<SecondReplica>>,
    ) -> Result<Vec<Self::Response>, Gone> {
        send_each(&reader.port, requests, limits, second).await
    }

    /// Makes the responses of a node's cores smaller before they are sent to another node.
    async fn merge(
        _: &mut [Self::Response],
        _: &Reader,
        _: &RequestLimits,
    ) -> Result<(), FetchError> {
        Ok(())
    }

    /// Converts an error of the replica that evaluates the request (the primary) into the error of
    /// the read. By default it stays as it is.
    fn error_of_primary(error: ReadError, _primary: &str) -> ReadError {
        error
    }

    /// Restricts the request to these shards.
    fn set_shards(&mut self, shards: Arc<ShardSet>);
    /// How many series a core may read.
    fn set_series_max(&mut self, series_max: u64);
    /// The request for the raw samples that this request covers, to send to the other replicas of
    /// the quorum.
    fn to_raw(&self) -> ReadRaw;
}

macro_rules! sharded {
    ($request:ty $(, $more:item)*) => {
        impl Sharded for $request {
            $($more)*

            fn set_shards(&mut self, shards: Arc<ShardSet>) {
                self.shards = Some(match &self.shards {
                    Some(own) => Arc::new(intersection(own, &shards)),
                    None => shards,
                });
            }

            fn set_series_max(&mut self, series_max: u64) {
                self.series_max = series_max;
            }

            fn to_raw(&self) -> ReadRaw {
                self.raw()
            }
        }
    };
}

sharded!(
    EvaluateFragment,
    fn known_responses(
        &self,
        node: &DbNode,
        second: Option<&SecondReplica>,
    ) -> BTreeMap<CoreId, Self::Response> {
        node.reads.empty_fragments(self, second)
    },
    async fn send_to_cores(
        requests: Vec<(CoreId, Self)>,
        reader: &Reader,
        limits: &RequestLimits,
        second: Option<&Arc<SecondReplica>>,
    ) -> Result<Vec<Self::Response>, Gone> {
        if requests[0].1.is_serial && requests.len() > 1 {
            return Box::pin(merge::read_serially(requests, reader, limits, second)).await;
        }
        match reader.outbox.as_deref().filter(|_| requests.len() > 1) {
            Some(outbox) => {
                send_each_shared((&reader.port, outbox), requests, limits, second).await
            }
            None => send_each(&reader.port, requests, limits, second).await,
        }
    },
    async fn merge(
        responses: &mut [Self::Response],
        reader: &Reader,
        limits: &RequestLimits,
    ) -> Result<(), FetchError> {
        Box::pin(merge::merge_groups(responses, reader, limits)).await
    },
    fn error_of_primary(error: ReadError, primary: &str) -> ReadError {
        oversized_as_query_error(error, primary)
    }
);
sharded!(
    ReadSeries,
    fn known_responses(
        &self,
        node: &DbNode,
        second: Option<&SecondReplica>,
    ) -> BTreeMap<CoreId, Self::Response> {
        node.reads.empty_series(self, second)
    },
    fn is_piece(&self) -> bool {
        self.for_query.is_some() && !self.is_counted && !self.cut
    },
    fn rejects_piece(&self, response: &Self::Response) -> bool {
        let Ok(read) = response else { return true };
        read.details.as_ref().is_some_and(|details| details.matched >= self.series_max)
    }
);

/// If `primary`, the replica that evaluates the read, reports that its response is too large, turns
/// that into an error of the query. Any other replica would have the same result, so trying another
/// would not help.
fn oversized_as_query_error(error: ReadError, primary: &str) -> ReadError {
    match error {
        ReadError::Node { node, why, cause: Cause::TooLarge } if *node == *primary => {
            ReadError::Fetch(FetchError::Query(QueryError::Execution(format!(
                "the result of one node is too large to be sent ({why}): query fewer series, a \
                 shorter range or a longer step"
            ))))
        }
        error => error,
    }
}

/// The series hashes that are in both sets. The sets may have different shard counts; the result's
/// count is their least common multiple. It is fastest if `few` contains few shards.
fn intersection(few: &ShardSet, other: &ShardSet) -> ShardSet {
    let is_common = |of: &u32| of.is_multiple_of(other.of());
    let of = (1..=other.of()).map(|times| times * few.of()).find(is_common).unwrap_or_default();
    let mut both = ShardSet::new(of);
    for shard in few.iter() {
        let hashes = (shard..of).step_by(few.of() as usize);
        hashes.filter(|hash| other.contains_hash(*hash)).for_each(|hash| both.insert(hash));
    }
    both
}

/// Reads from this node and its peers.
#[derive(Clone)]
pub(crate) struct Reader {
    pub node: Rc<DbNode>,
    pub port: Rc<Port<Message>>,
    pub shared: Arc<Shared>,
    /// `None` if the read involves no other node.
    pub cluster: Option<Rc<Cluster>>,
    /// In a cluster: the layout that the read was planned with. All nodes that take part must have
    /// its epoch.
    pub layout: Option<Rc<Layout>>,
    /// Set for an instant query that is expected to read few samples.
    pub small: Option<Rc<SmallRead>>,
    /// Batches the requests of concurrent fragments. `None` for the requests of peers, which arrive
    /// one by one.
    pub outbox: Option<Rc<FragmentOutbox>>,
}

impl Reader {
    pub(crate) fn of(cluster: &Rc<Cluster>, layout: Option<Rc<Layout>>) -> Self {
        Self {
            node: Rc::clone(&cluster.node),
            port: Rc::clone(&cluster.port),
            shared: Arc::clone(&cluster.shared),
            cluster: Some(Rc::clone(cluster)),
            layout,
            small: None,
            outbox: None,
        }
    }

    /// The cluster, and the nodes and cores of the placement that the read was planned with. `None`
    /// on a standalone node.
    fn planned(&self) -> Option<(&Cluster, &Layout)> {
        self.cluster.as_deref().zip(self.layout.as_deref())
    }

    /// The cluster through which `node` is reached; `None` if it is this node.
    fn remote(&self, node: &str) -> Option<(&Cluster, &Layout)> {
        self.planned().filter(|(cluster, _)| !cluster.is_me(node))
    }

    /// Has the replica `primary` serve a request for `shards`, consulting the replicas `second` for
    /// the quorum. `series_max` has a limit for each of the primary's cores, or is empty if the
    /// request has one for all.
    pub(crate) async fn read_part<R: Sharded>(
        &self,
        ReadPart { primary, second, shards }: ReadPart,
        mut request: R,
        series_max: Vec<u64>,
        limits: &RequestLimits,
    ) -> Result<NodeResults<R::Response>, ReadError> {
        request.set_shards(shards);
        let results = match self.remote(&primary) {
            Some((peers, layout)) => {
                peers.read_remote((layout, &primary), request, &second, series_max, limits).await
            }
            None => self.read_as_primary(request, second, series_max, limits).await,
        };
        let results = results.map_err(|error| R::error_of_primary(error, &primary));
        self.check_storage::<R>(&primary, results?)
    }

    /// Has `node` serve a request from all of its own data, not restricted to some shards. It first
    /// applies the deletions known to the replicas `second` ([`Self::read_after_deletions`]).
    pub(crate) async fn read_node<R: ToOwner + ReadRpc>(
        &self,
        (node, second): (&Arc<str>, &[Arc<str>]),
        request: &R,
        limits: &RequestLimits,
    ) -> Result<NodeResults<R::Response>, ReadError> {
        let results = match self.remote(node) {
            Some((peers, layout)) => {
                peers.read_remote((layout, node), request.clone(), second, Vec::new(), limits).await
            }
            None => self.read_after_deletions(second, request, limits).await,
        };
        self.check_storage::<R>(node, results?)
    }

    /// Turns a core's disk or bucket error into a failure of its node, so that the read is retried
    /// on other replicas. Without replication, the results are returned unchanged.
    fn check_storage<R: ToOwner>(
        &self,
        node: &Arc<str>,
        results: NodeResults<R::Response>,
    ) -> Result<NodeResults<R::Response>, ReadError> {
        let failure = results.responses.iter().find_map(|response| match R::error_of(response)? {
            FetchError::Bucket(why) => Some((Cause::Bucket, why)),
            FetchError::Block(why) => Some((Cause::Disk, why)),
            _ => None,
        });
        match failure {
            Some((cause, why)) if self.layout.iter().any(|of| of.topology.is_replicated()) => {
                Err(ReadError::Node { node: Arc::clone(node), why: why.clone(), cause })
            }
            _ => Ok(results),
        }
    }

    /// Serves a request from this node's own data, once it has applied the deletions that the other
    /// replicas of the quorum (`second`) know. A search returns the union of its replicas' results,
    /// so a replica that has missed a deletion would otherwise bring its series back.
    pub(crate) async fn read_after_deletions<R: ToOwner>(
        &self,
        second: &[Arc<str>],
        request: &R,
        limits: &RequestLimits,
    ) -> Result<NodeResults<R::Response>, ReadError> {
        if let Some(cluster) = &self.cluster {
            for peer in second {
                let time_left = limits.deadline.since(time::now());
                let taken = time::timeout(time_left, Box::pin(cluster.take_deletions(peer))).await;
                taken.map_err(|_| FetchError::Timeout)?.map_err(|error| match error {
                    CoordinatorError::NodeFailed { node, why, cause } => {
                        ReadError::Node { node, why, cause }
                    }
                    error => ReadError::node(&cluster.me.id, error),
                })?;
            }
        }
        self.read_local(request, limits).await
    }

    /// Serves a request from this node's own data.
    pub(crate) async fn read_local<R: ToOwner>(
        &self,
        request: &R,
        limits: &RequestLimits,
    ) -> Result<NodeResults<R::Response>, ReadError> {
        let requests = self.port.peers().map(|core| (core, request.clone()));
        let work = send_each(&self.port, requests, limits, None);
        let responses = self.if_intact(|| request.periods(), work).await?;
        Ok(NodeResults { node: None, responses, changes: Vec::new() })
    }

    /// Serves a request from this node's samples, merged with any that only the other replicas of
    /// the quorum (`second`) have.
    pub(crate) async fn read_as_primary<R: Sharded>(
        &self,
        request: R,
        second: Vec<Arc<str>>,
        series_max: Vec<u64>,
        limits: &RequestLimits,
    ) -> Result<NodeResults<R::Response>, ReadError> {
        // The result cache needs the counters of changes to old samples. Read them here, unless
        // this is a standalone node and the counters of all series are wanted: its cores report
        // those with their responses.
        let tenant = limits.exclusive_tenant();
        let has_changes =
            tenant.is_some() || !limits.metrics.is_empty() || self.planned().is_some();
        let mut changes =
            if has_changes { self.own_changes(tenant, &limits.metrics) } else { Vec::new() };
        let mut others = None;
        let mut held = limits.budget.as_ref().map(QueryMemory::hold);

        if let Some(planned @ (cluster, _)) = self.planned() {
            if !series_max.is_empty() && series_max.len() != self.port.peers().len() {
                return Err(ReadError::node(&cluster.me.id, "it has other cores than before"));
            }

            let mut other_side = Vec::new();
            if request.is_for_windows() {
                if second.is_empty() {
                    cluster.check_all_in_sync().await?;
                }
                other_side = Box::pin(self.read_other_side(request.to_raw(), limits)).await?;
            }

            if !second.is_empty() || !other_side.is_empty() {
                let digests = self.read_digests(planned, second, &request, limits, &mut changes);
                let (mut series, to_merge) = digests.await?;
                series.append(&mut other_side);

                // The other replicas send their samples without a limit. So for an export, first
                // check on this node's own samples that the read is not too large.
                if request.is_piece() && !to_merge.is_empty() {
                    let own =
                        Box::pin(self.read_cores(&request, &series_max, limits, None)).await?;
                    if let Some(one) = own.into_iter().find(|one| request.rejects_piece(one)) {
                        return Ok(NodeResults { node: None, responses: vec![one], changes });
                    }
                }

                let raw = request.to_raw();
                let all = self.read_second(to_merge, &raw, series, limits, &mut changes).await?;
                if let Some(held) = &mut held {
                    held.grow_to(all.memory_bytes())?;
                }
                others = Some(Arc::new(all));
            }
        }

        let responses = self.read_cores(&request, &series_max, limits, others.as_ref()).await?;
        Ok(NodeResults { node: None, responses, changes })
    }

    /// Reads input samples for downsampling from the other side of the cluster: an aggregator node
    /// reads from the storage nodes, and a storage node from the aggregator nodes (the tier).
    ///
    /// Reads nothing if this node's side has all samples of the time range. Either side may lack
    /// some: the tier gets no samples of a series until a rule needs them, and while there is a
    /// tier, the storage nodes get no samples that rules drop after aggregating them.
    pub(crate) async fn read_other_side(
        &self,
        raw: ReadRaw,
        limits: &RequestLimits,
    ) -> Result<Vec<RawSeries>, ReadError> {
        let Some(cluster) = &self.cluster else { return Ok(Vec::new()) };
        let is_complete =
            raw.reach.range_ns.0 >= cluster.node.catalog().downsampling.complete_from_ns;
        if is_complete || cluster.tier_routing().is_none() {
            return Ok(Vec::new());
        }

        let side = if cluster.is_aggregator() { Side::Storage } else { Side::Tier };
        let level = cluster.layout_of(side).map(|layout| layout.window_level());
        let fetch = FetchOptions { read_level: level, ..FetchOptions::default() };
        let read = self.clone().with_owners_on(side, &fetch, async |owners| {
            let of_cores = owners.read_nodes(raw.clone(), limits.deadline.into()).all().await?;
            Ok(of_cores.collect::<Result<Vec<_>, _>>()?)
        });
        let failed = |why| ReadError::node(&cluster.me.id, format!("earlier samples: {why}"));
        Ok(read.await.map_err(failed)?.0)
    }

    /// The response of each core of this node to a request, from its own samples merged with those
    /// read from other nodes (`others`). Cores that are known to have no matching series are not
    /// woken.
    async fn read_cores<R: Sharded>(
        &self,
        request: &R,
        series_max: &[u64],
        limits: &RequestLimits,
        others: Option<&Arc<SecondReplica>>,
    ) -> Result<Vec<R::Response>, ReadError> {
        let mut known = request.known_responses(&self.node, others.map(Arc::as_ref));
        let requests = self.port.peers().filter(|core| !known.contains_key(core)).map(|core| {
            let mut request = request.clone();
            if let Some(series_max) = series_max.get(core.index()) {
                request.set_series_max(*series_max);
            }
            (core, request)
        });
        let work = R::send_to_cores(requests.collect(), self, limits, others);
        let asked = self.if_intact(|| request.to_raw().periods(), work).await?;
        if known.is_empty() {
            return Ok(asked);
        }

        let mut asked = asked.into_iter();
        let of_core = |core| known.remove(&core).or_else(|| asked.next());
        Ok(self.port.peers().map(of_core).map(|one| one.expect("each core responds")).collect())
    }

    /// Compares this node's list of recent writes (its journal) with that of each replica in
    /// `second`, to learn whether the replica has samples that this node lacks. For the replicas
    /// that have none, it returns their deletions, and adds their counters for the result cache to
    /// `changes`. It also returns the ids of the other replicas, whose samples must be merged.
    async fn read_digests<R: Sharded>(
        &self,
        (cluster, layout): (&Cluster, &Layout),
        second: Vec<Arc<str>>,
        request: &R,
        limits: &RequestLimits,
        changes: &mut Vec<Change>,
    ) -> Result<(Vec<RawSeries>, BTreeSet<Arc<str>>), ReadError> {
        let mut series = Vec::new();
        let mut to_merge = BTreeSet::new();
        for node in second {
            let read = async |periods: &[Period]| {
                cluster.has_all_of((layout, &node), periods, limits).await
            };
            let periods = request.digest_periods().filter(|_| !cluster.levels().always_merges);
            let digest = match (periods, &self.small) {
                (None, _) => None,
                (Some(periods), None) => read(&periods).await?,
                (Some(periods), Some(small)) => {
                    Box::pin(small.digest(&node, periods, read)).await?
                }
            };

            if let Some(digest) = digest {
                changes.extend(digest.changes);
                series.push(RawSeries { deletions: digest.deletions, ..RawSeries::default() });
            } else {
                to_merge.insert(node);
            }
        }

        Ok((series, to_merge))
    }

    /// Reads the raw samples of the replicas `to_merge`, and returns them together with `series`.
    /// The replicas' counters of changes to old samples, which the result cache needs, are added to
    /// `changes`.
    async fn read_second(
        &self,
        to_merge: BTreeSet<Arc<str>>,
        raw: &ReadRaw,
        mut series: Vec<RawSeries>,
        limits: &RequestLimits,
        changes: &mut Vec<Change>,
    ) -> Result<SecondReplica, ReadError> {
        let read = async |part: ReadPart| self.read_node((&part.primary, &[]), raw, limits).await;
        for of_node in read_all(part_per_node(to_merge), read).await?.responses {
            changes.extend(of_node.changes);
            for of_core in of_node.responses {
                series.push(of_core.map_err(|error| self.of_second(of_node.node.as_ref(), error))?);
            }
        }
        Ok(SecondReplica::new(series, self.shared.storage.shards))
    }

    /// Classifies an error of `node`, a replica whose samples were to be merged for the quorum. If
    /// it is at its memory limit, it rejects every read: it counts as failed, and the read is
    /// retried without it. Any other error fails the read itself.
    fn of_second(&self, node: Option<&Arc<str>>, error: FetchError) -> ReadError {
        match (node, error) {
            (Some(node), FetchError::Memory(why))
                if self.shared.health.is_at_memory_limit(node) =>
            {
                ReadError::node(node, why)
            }
            (_, error) => ReadError::Fetch(error),
        }
    }

    /// Runs a read of this node's samples. The read fails if it needs a corrupt file that another
    /// replica can replace, or if this node may lack shards that the read's plan gave it.
    async fn if_intact<T>(
        &self,
        periods: impl FnOnce() -> Vec<Period>,
        read: impl Future<Output = Result<T, Gone>>,
    ) -> Result<T, ReadError> {
        let Some((cluster, layout)) = self.planned() else { return Ok(read.await?) };
        let periods = periods();
        let epoch = layout.topology.epoch();
        let stale = |error| ReadError::rejected(&cluster.me.id, &error);
        cluster.check_epoch(epoch).map_err(stale)?;
        cluster.check_intact(&periods).await?;
        let result = read.await?;

        // Check again, since this read may itself have found a corrupt file.
        cluster.check_intact(&periods).await?;
        cluster.check_still_held(epoch).map_err(stale)?;
        Ok(result)
    }

    /// Asks `node` for its counters of writes and deletions of old samples, by which the result
    /// cache validates its entries.
    async fn changes_of(
        &self,
        node: &Arc<str>,
        limits: &RequestLimits,
    ) -> Result<Vec<Change>, ReadError> {
        let tenant = limits.exclusive_tenant().map(str::to_owned);
        let request = GetChanges { tenant, metrics: limits.metrics.clone() };
        match self.remote(node) {
            Some((peers, _)) => Ok(peers.call(node, request, limits.deadline).await?.changes),
            None => Ok(self.ask_for_changes(request).await?),
        }
    }

    /// This node's counters of changes to old samples, for the result cache
    /// ([`Self::own_changes`]). If `request` names no tenant and no metrics, it asks every core by
    /// message, so that the response also proves that no core hangs.
    pub(crate) async fn ask_for_changes(&self, request: GetChanges) -> Result<Vec<Change>, Gone> {
        if request.tenant.is_some() || !request.metrics.is_empty() {
            return Ok(self.own_changes(request.tenant.as_deref(), &request.metrics));
        }
        Ok(Change::of_cores(self.incarnation(), self.port.call_all(Message::LastChange).await?))
    }

    /// This node's counters of writes and deletions of old samples, by which the result cache
    /// validates its entries. They cover only `tenant` and `metrics` if those are given.
    pub(crate) fn own_changes(&self, tenant: Option<&str>, metrics: &[String]) -> Vec<Change> {
        if tenant.is_none() && metrics.is_empty() {
            return Change::of_cores(self.incarnation(), self.node.last_changes());
        }
        // Counters for a tenant and counters for metrics get different ids (`owner`), so that they
        // are never compared with each other. Both kinds can meet in one read: a node of release
        // 4205cfd does not pass the metrics on to the other replicas that it consults.
        let owner = self.incarnation().wrapping_sub(1 + u64::from(!metrics.is_empty()));
        Change::by_age(owner, self.node.last_changes_of(tenant, metrics))
    }

    fn incarnation(&self) -> u64 {
        self.cluster.as_ref().map_or(0, |cluster| cluster.me.incarnation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::RpcError;
    use m3_peer::LinkError;

    #[test]
    fn an_oversized_result_fails_the_query_and_oversized_samples_only_the_second_replica() {
        let error_from = |node: &str| {
            let node = Arc::from(node);
            let code = m3_peer::frame::TOO_LARGE;
            let rejection =
                LinkError::Rejected { node: Arc::clone(&node), code, text: String::new() };
            EvaluateFragment::error_of_primary(
                ReadError::rejected(&node, &RpcError::Link(rejection)),
                "a",
            )
        };
        assert!(matches!(error_from("a"), ReadError::Fetch(FetchError::Query(_))));
        assert!(matches!(error_from("b"), ReadError::Node { .. }));
    }

    #[test]
    fn an_intersection_has_the_hashes_of_both_sets() {
        let every = |step: usize, of: u32| {
            let mut set = ShardSet::new(of);
            (0..of).step_by(step).for_each(|shard| set.insert(shard));
            set
        };
        for (few, other) in [(8, 1), (2, 64), (64, 12), (16, 7)] {
            let few = every(5, few);
            let other = every(3, other);
            let both = intersection(&few, &other);
            for hash in (0..1000).chain(u32::MAX - 1000..=u32::MAX) {
                let want = few.contains_hash(hash) && other.contains_hash(hash);
                assert_eq!(both.contains_hash(hash), want);
            }
        }
    }
}
