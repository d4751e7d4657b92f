//! Divides a read among its *owners*, the replicas chosen to serve it, and replaces the nodes that
//! fail or are slow.

use super::{Reader, Sharded};
use crate::CoordinatorError;
use crate::cluster::Retries;
use crate::cluster::layout::Side;
use crate::cluster::read::hedge::{Hedged, Nodes, PartResults, nodes_of, part_per_node, read_all};
use crate::fan_out::{NodeResults, RequestLimits, ToOwner};
use crate::health::ReadFault;
use crate::request::{FetchOptions, Limited, Notes};
use crate::result_cache::Change;
use crate::rpc::{Cause, ReadError, ReadRpc};
use m3_cluster::topology::{PlanOptions, ReadLevel, ReadPart};
use m3_io::{Either, Gate, oneshot, race, spawn, time};
use m3_metric::ShardSet;
use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

/// Fewer replicas were read than the consistency level requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnmetLevel {
    pub level: ReadLevel,
    pub shards: u32,
}

impl Notes {
    /// Adds a warning if a consistency level was not met.
    pub(crate) fn add_unmet(&mut self, unmet: Option<UnmetLevel>) {
        let Some(UnmetLevel { level, shards }) = unmet else { return };
        self.limited.push(Limited::Consistency(shards));
        self.warnings.push(format!(
            "read consistency level {level} is not met for {shards} shards, because replicas cannot \
             be reached: some of the latest samples may be missing"
        ));
    }
}

impl Reader {
    fn plan_options<'a>(&self, only: Option<&'a ShardSet>) -> PlanOptions<'a> {
        PlanOptions { only, penalty: None, is_small: self.small.is_some() }
    }

    /// Runs the read `work` with the storage nodes that are chosen to serve it, and retries as
    /// [`Self::with_owners_on`] does.
    pub(crate) fn with_owners<T>(
        self,
        fetch: &FetchOptions,
        work: impl AsyncFnMut(&Owners) -> Result<T, CoordinatorError>,
    ) -> impl Future<Output = Result<(T, Option<UnmetLevel>), CoordinatorError>> {
        self.with_owners_on(Side::Storage, fetch, work)
    }

    /// Chooses the replicas that serve a read, among the storage nodes or the aggregator tier as
    /// `side` says, and runs `work` with them. The work restarts without a node that fails. It also
    /// restarts if the namespaces change, so `work` chooses the namespaces itself. Also returns
    /// whether fewer replicas were read than the consistency level requires.
    pub(crate) async fn with_owners_on<T>(
        self,
        side: Side,
        fetch: &FetchOptions,
        mut work: impl AsyncFnMut(&Owners) -> Result<T, CoordinatorError>,
    ) -> Result<(T, Option<UnmetLevel>), CoordinatorError> {
        let mut failed = Nodes::new();
        let Some(cluster) = &self.cluster else {
            // A standalone node serves the whole read itself, so its id is not needed. With a set
            // of all shards, the cores need not hash any series to find its shard.
            let shards = Arc::new(ShardSet::all(1));
            let parts = Rc::from([ReadPart { primary: "".into(), second: Vec::new(), shards }]);
            let owners = Owners { reader: self, parts, level: ReadLevel::One, failed };
            return Ok((work(&owners).await?, None));
        };

        let level = fetch.read_level.unwrap_or(cluster.levels().read);
        let mut retries = Retries::new(cluster, fetch.timeout);
        let deadline = fetch.deadline();
        let mut unreadable: Option<(Arc<str>, CoordinatorError)> = None;

        loop {
            let layout = cluster.placed_layout_of(side)?;
            let options = self.plan_options(None);
            let plan = match cluster.plan(&layout, level, &failed, options) {
                Ok(plan) if plan.not_met == 0 => Ok(plan),
                unmet => {
                    cluster.plan_with_incomplete(&layout, level, &failed, options).map_or(unmet, Ok)
                }
            };

            // Too few replicas are left. Wait and try all again: a replica that rejected the read
            // may be about to get the same settings or placement as this node. A bootstrap takes
            // too long to wait for.
            if !plan.as_ref().is_ok_and(|plan| plan.not_met == 0)
                && (failed.iter().any(|node| cluster.is_complete(node)) || cluster.is_settling())
                && retries.next().await
            {
                failed.clear();
                continue;
            }

            let plan = plan?;
            if let Some((node, error)) = &unreadable
                && plan.parts.iter().any(|part| part.primary == *node)
            {
                return Err(error.clone());
            }

            let unmet = (plan.not_met > 0).then_some(UnmetLevel { level, shards: plan.not_met });
            let epoch = layout.topology.epoch();
            let small = self.small.as_ref().map(|small| Rc::new(small.restarted()));
            let reader = Self { layout: Some(layout), small, ..self.clone() };
            let parts = plan.parts.into();
            let namespaces = cluster.node.catalog().namespaces_digest;

            match work(&Owners { reader, parts, level, failed: failed.clone() }).await {
                // After a disk or bucket error, other replicas get one attempt. If that fails too,
                // the fault does not lie with a single node.
                Err(CoordinatorError::NodeFailed { node, why, cause })
                    if matches!(cause, Cause::Bucket | Cause::Disk) =>
                {
                    let error = match cause {
                        Cause::Bucket => CoordinatorError::Unavailable(why),
                        _ => CoordinatorError::Block(why),
                    };
                    let fault = ReadFault::Failed(error.to_string());
                    self.shared.health.avoid(&node, &fault, time::now());
                    if unreadable.is_some() {
                        return Err(error);
                    }
                    unreadable = Some((node, error));
                }
                Err(CoordinatorError::NodeFailed { .. })
                    if !fetch.timeout.is_zero() && time::now() >= deadline =>
                {
                    return Err(CoordinatorError::Timeout);
                }
                // The placement has changed, so the nodes are not at fault. The next plan may need
                // all of them.
                Err(CoordinatorError::NodeFailed { why, .. })
                    if epoch != cluster.epoch_of(side) =>
                {
                    if !retries.next().await {
                        return Err(CoordinatorError::Consistency(why));
                    }
                    failed.clear();
                }
                Err(CoordinatorError::NodeFailed { node, why, cause }) => {
                    tracing::debug!(%node, why, "a read restarts without a node");
                    retries.note(cause);
                    if !failed.insert(node) {
                        return Err(CoordinatorError::Consistency(why));
                    }
                }
                // The namespaces have changed while `work` ran, so it may have read the wrong ones.
                // Run it again.
                Ok(_) if namespaces != cluster.node.catalog().namespaces_digest => {}
                done => return Ok((done?, unmet)),
            }
        }
    }
}

/// Which nodes serve a read, and what is needed to choose others.
#[derive(Clone)]
pub(crate) struct Owners {
    reader: Reader,
    parts: Rc<[ReadPart]>,
    level: ReadLevel,
    /// Nodes that have failed in this read.
    failed: Nodes,
}

impl Owners {
    /// Sends a request to the replicas chosen for this read, each for its shards. `series_max` says
    /// how many series each core of each such replica may read; `None` if the request has one limit
    /// for all.
    pub(crate) fn read_shards<R: Sharded>(
        &self,
        request: R,
        series_max: Option<Vec<Vec<u64>>>,
        limits: RequestLimits,
    ) -> Pending<R::Response> {
        let read = ByShards { owners: self.clone(), request, series_max, limits };
        Pending(Box::pin(
            async move { read.owners.gather(&read, read.owners.parts.to_vec()).await },
        ))
    }

    /// Sends a request to every replica chosen for this read, without dividing it by shards. It is
    /// for requests in which duplicate results from several replicas do no harm.
    pub(crate) fn read_nodes<R: ToOwner + ReadRpc>(
        &self,
        request: R,
        limits: RequestLimits,
    ) -> Pending<R::Response> {
        let owners = self.clone();
        let reader = self.reader.clone();
        let read = async move |part: ReadPart| {
            reader.read_node((&part.primary, &part.second), &request, &limits).await
        };
        Pending(Box::pin(ByNodes::new(owners, read).gather()))
    }

    /// Asks the replicas chosen for this read for their counters of writes and deletions of old
    /// samples, by which the result cache validates its entries.
    pub(crate) async fn last_changes(
        &self,
        limits: &RequestLimits,
    ) -> Result<Vec<Change>, ReadError> {
        let read = async |part: ReadPart| self.reader.changes_of(&part.primary, limits).await;
        Ok(Box::pin(ByNodes::new(self.clone(), read).gather()).await?.responses.concat())
    }

    /// Reads all `parts`, each a set of shards with the replicas that serve it. In a cluster, slow
    /// parts are hedged; a standalone node just waits.
    async fn gather<H: Hedged>(
        &self,
        read: &H,
        parts: Vec<ReadPart>,
    ) -> Result<PartResults<H::Response>, ReadError> {
        match &self.reader.cluster {
            Some(peers) => peers.hedges.gather(read, parts, peers.levels().fetch_timeout).await,
            None => read_all(parts, |part| read.read_part(part, false)).await,
        }
    }

    /// Sends `node` a trivial request and waits for the response, so that the caller can detect a
    /// stalled node by the delay. Errors are ignored, since a node that fails the probe also fails
    /// its part of the read.
    async fn probe(&self, node: &Arc<str>) {
        if let Some(cluster) = &self.reader.cluster {
            let deadline = time::now().plus(cluster.levels().fetch_timeout);
            let _ = self.reader.changes_of(node, &deadline.into()).await;
        }
    }

    /// Has the next reads prefer other replicas than these.
    fn avoid(&self, slow: &Nodes) {
        let health = &self.reader.shared.health;
        slow.iter().for_each(|node| health.avoid(node, &ReadFault::Late, time::now()));
    }

    /// Plans the read without the `slow` nodes; `None` if that would not meet its level.
    fn plan_without(&self, slow: &Nodes, only: Option<&ShardSet>) -> Option<Vec<ReadPart>> {
        let (cluster, layout) = self.reader.planned()?;
        let plan = cluster
            .plan(layout, self.level, &(&self.failed | slow), self.reader.plan_options(only))
            .ok()?;
        (plan.not_met == 0).then_some(plan.parts)
    }
}

type Gathered<T> = Result<PartResults<NodeResults<T>>, ReadError>;

/// A read that begins when it is awaited. Dropping it cancels the work.
pub(crate) struct Pending<T>(Pin<Box<dyn Future<Output = Gathered<T>>>>);

/// Closes its gate when it is dropped.
struct CancelOnDrop(Gate);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl<T: Send + 'static> Pending<T> {
    /// Starts the read now, in its own task. A task is a noticeable cost for a small query, so use
    /// this only for a read that is awaited after another read.
    pub(crate) fn spawn(self) -> Self {
        let (reply, result) = oneshot();
        let gate = Gate::new();
        let guard = CancelOnDrop(gate.clone());
        spawn(async move {
            if let Either::Left(result) = race(self.0, gate.closed()).await {
                reply.send(result);
            }
        });

        Self(Box::pin(async move {
            let _guard = guard;
            result.await?
        }))
    }

    /// Waits for the responses of all cores, node by node in the order of the read's plan.
    pub(crate) async fn all(self) -> Result<impl Iterator<Item = T>, ReadError> {
        Ok(self.0.await?.responses.into_iter().flat_map(|node| node.responses))
    }

    /// Waits for the results of all nodes. Also returns the replicas that served the read, which
    /// differ from the `planned` ones if a slow node was replaced by a hedge.
    pub(crate) async fn by_node(
        self,
        planned: &Owners,
    ) -> Result<(Vec<NodeResults<T>>, Owners), ReadError> {
        let PartResults { parts, responses } = self.0.await?;
        Ok((responses, Owners { parts: parts.into(), ..planned.clone() }))
    }
}

/// A read of samples: each shard is in one part.
struct ByShards<R> {
    owners: Owners,
    request: R,
    series_max: Option<Vec<Vec<u64>>>,
    limits: RequestLimits,
}

impl<R: Sharded> ByShards<R> {
    fn series_max(&self, part: &ReadPart) -> Option<Vec<u64>> {
        let mut by_part = self.owners.parts.iter().zip(self.series_max.as_ref()?);
        by_part.find(|(planned, _)| *planned == part).map(|(_, by_core)| by_core.clone())
    }
}

impl<R: Sharded> Hedged for ByShards<R> {
    type Response = NodeResults<R::Response>;

    async fn read_part(
        &self,
        part: ReadPart,
        is_substitute: bool,
    ) -> Result<Self::Response, ReadError> {
        let reader = &self.owners.reader;
        let mut limits = self.limits.clone();
        let mut node = None;
        if is_substitute && reader.remote(&part.primary).is_none() {
            // This read is a hedge, and its result may be discarded. So, like another node's
            // result, it counts against the query's memory only once it is used.
            limits.budget =
                Some(reader.shared.storage.queries_memory.begin_for(self.limits.owner().cloned()));
            node = Some(Arc::clone(&part.primary));
        }

        let series_max = self.series_max(&part).unwrap_or_default();
        let results = reader.read_part(part, self.request.clone(), series_max, &limits).await?;
        Ok(NodeResults { node: node.or(results.node), ..results })
    }

    async fn probe(&self, node: &Arc<str>) {
        self.owners.probe(node).await;
    }

    fn note_slow(&self, slow: &Nodes) {
        self.owners.avoid(slow);
    }

    fn is_small(&self) -> bool {
        self.owners.reader.small.is_some()
    }

    fn substitutes(&self, late: &[ReadPart], slow: &Nodes) -> Option<Vec<ReadPart>> {
        if self.series_max.is_some() {
            // Do not hedge: `series_max` has limits for exactly the cores that have just counted
            // their series, and none for those of other replicas.
            return None;
        }

        let count = self.owners.reader.layout.as_ref()?.topology.shard_count();
        let mut shards = ShardSet::new(count);
        for shard in (0..count).filter(|at| late.iter().any(|part| part.shards.contains(*at))) {
            shards.insert(shard);
        }

        self.owners.plan_without(slow, Some(&shards))
    }
}

/// A read in which each node returns all that it has, since duplicates do no harm.
struct ByNodes<F> {
    owners: Owners,
    /// The plan of the owners, or that of the substitutes once there are any.
    plan: RefCell<Rc<[ReadPart]>>,
    /// Reads from the primary of the given part. The part's second replicas form a quorum with that
    /// node.
    read: F,
}

impl<T, F: AsyncFn(ReadPart) -> Result<T, ReadError>> ByNodes<F> {
    fn new(owners: Owners, read: F) -> Self {
        Self { plan: RefCell::new(Rc::clone(&owners.parts)), owners, read }
    }

    /// The other replicas that form a quorum with `node` for one of its shards. `node` applies
    /// their deletions before it reads. A deletion is acknowledged by a quorum of every shard, so
    /// any one quorum knows it.
    fn quorum_with(&self, node: &Arc<str>) -> Vec<Arc<str>> {
        let plan = self.plan.borrow();
        let quorums = plan.iter().map(|part| nodes_of([part]));
        let quorum = quorums.filter(|nodes| nodes.contains(node)).max_by_key(Nodes::len);
        quorum.into_iter().flatten().filter(|other| other != node).collect()
    }

    async fn gather(self) -> Result<PartResults<T>, ReadError> {
        self.owners.gather(&self, part_per_node(nodes_of(&*self.owners.parts))).await
    }
}

impl<T, F: AsyncFn(ReadPart) -> Result<T, ReadError>> Hedged for ByNodes<F> {
    type Response = T;

    async fn read_part(&self, part: ReadPart, _: bool) -> Result<T, ReadError> {
        (self.read)(ReadPart { second: self.quorum_with(&part.primary), ..part }).await
    }

    async fn probe(&self, node: &Arc<str>) {
        self.owners.probe(node).await;
    }

    fn note_slow(&self, slow: &Nodes) {
        self.owners.avoid(slow);
    }

    /// Plans a hedge: one request for each node that a plan without the `slow` nodes needs, and
    /// that has not responded yet. The list is usually empty, because the nodes that have responded
    /// meet the consistency level.
    fn substitutes(&self, late: &[ReadPart], slow: &Nodes) -> Option<Vec<ReadPart>> {
        let plan = self.owners.plan_without(slow, None)?;
        let needed = nodes_of(&plan);
        self.plan.replace(plan.into());
        let finished = &nodes_of(&*self.owners.parts) - &nodes_of(late);
        Some(part_per_node(&needed - &finished))
    }
}
