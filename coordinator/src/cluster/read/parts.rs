//! The two ways in which a read is divided among nodes, and who can stand in for a slow one.

use super::hedge::{Answered, Hedged, Nodes, each_alone, nodes_of};
use super::{NodeAnswers, Planned, Sharded};
use crate::ask::Terms;
use crate::cluster::Cluster;
use crate::cluster::answer::{Failure, ReadHead};
use m3_cluster::topology::ReadPart;
use m3_io::time;
use m3_metric::ShardSet;
use std::rc::Rc;
use std::sync::Arc;

/// A read of samples: each shard is in one part.
pub(super) struct ByShards<R> {
    pub cluster: Rc<Cluster>,
    pub planned: Rc<Planned>,
    pub request: R,
    /// How many series each core of each part may read, unless the request says it for all.
    pub series_max: Option<Vec<Vec<u64>>>,
    pub terms: Terms,
}

impl<R: Sharded> ByShards<R> {
    pub(super) async fn gather(self) -> Result<Answered<NodeAnswers<R::Answer>>, Failure> {
        self.cluster.gather(&self, self.planned.parts.clone()).await
    }

    fn series_max(&self, part: &ReadPart) -> Option<Vec<u64>> {
        let mut by_part = self.planned.parts.iter().zip(self.series_max.as_ref()?);
        by_part.find(|(planned, _)| *planned == part).map(|(_, by_core)| by_core.clone())
    }
}

impl<R: Sharded> Hedged for ByShards<R> {
    type Answer = NodeAnswers<R::Answer>;

    async fn ask(&self, part: ReadPart, is_substitute: bool) -> Result<Self::Answer, Failure> {
        let (cluster, terms, mut request) = (&self.cluster, &self.terms, self.request.clone());
        let series_max = self.series_max(&part).unwrap_or_default();
        let ReadPart { primary, second, shards } = part;
        request.set_shards(shards);
        let head = ReadHead { second, series_max };
        if !cluster.is_me(&primary) {
            return cluster.ask_node(&primary, &request, &head, terms).await;
        }
        if !is_substitute {
            return cluster.answer_as_primary(request, head, terms).await;
        }
        // Like another node's answer, it counts against the query's memory only once it is taken.
        let budget = Some(cluster.shared.storage.queries_memory.begin());
        let terms = Terms { deadline: terms.deadline, budget };
        let answered = cluster.answer_as_primary(request, head, &terms).await?;
        Ok(NodeAnswers { node: Some(primary), ..answered })
    }

    async fn probe(&self, node: &Arc<str>) {
        self.cluster.probe(node).await;
    }

    fn substitutes(&self, late: &[ReadPart], slow: &Nodes) -> Option<Vec<ReadPart>> {
        if self.series_max.is_some() {
            // The quotas are for the cores that have counted their series a moment ago.
            return None;
        }
        let count = self.cluster.layout()?.topology.shard_count();
        let mut shards = ShardSet::new(count);
        for shard in (0..count).filter(|at| late.iter().any(|part| part.shards.contains(*at))) {
            shards.insert(shard);
        }
        self.cluster.plan_without(&self.planned, slow, Some(&shards))
    }
}

/// A read in which each node tells all that it has, since it does no harm to hear something twice.
pub(super) struct ByNodes<F> {
    pub cluster: Rc<Cluster>,
    pub planned: Rc<Planned>,
    pub ask: F,
}

impl<T, F: AsyncFn(Arc<str>) -> Result<T, Failure>> ByNodes<F> {
    pub(super) async fn gather(self) -> Result<Answered<T>, Failure> {
        self.cluster.gather(&self, each_alone(nodes_of(&self.planned.parts))).await
    }
}

impl<T, F: AsyncFn(Arc<str>) -> Result<T, Failure>> Hedged for ByNodes<F> {
    type Answer = T;

    async fn ask(&self, part: ReadPart, _: bool) -> Result<T, Failure> {
        (self.ask)(part.primary).await
    }

    async fn probe(&self, node: &Arc<str>) {
        self.cluster.probe(node).await;
    }

    /// Mostly nobody, because the nodes that have answered are enough for the level.
    fn substitutes(&self, late: &[ReadPart], slow: &Nodes) -> Option<Vec<ReadPart>> {
        let needed = nodes_of(&self.cluster.plan_without(&self.planned, slow, None)?);
        let answered = &nodes_of(&self.planned.parts) - &nodes_of(late);
        Some(each_alone(&needed - &answered))
    }
}

impl Cluster {
    async fn gather<H: Hedged>(
        &self,
        read: &H,
        parts: Vec<ReadPart>,
    ) -> Result<Answered<H::Answer>, Failure> {
        self.hedges.gather(read, parts, self.levels.get().fetch_timeout).await
    }

    /// Asks what every core of a node answers at once. If that fails, so does the node's part.
    async fn probe(&self, node: &Arc<str>) {
        let _ = self.changes_of(node, time::now().plus(self.levels.get().fetch_timeout)).await;
    }

    /// Who answers without the `slow` nodes; `None` if that would be less than the level names.
    fn plan_without(
        &self,
        planned: &Planned,
        slow: &Nodes,
        only: Option<&ShardSet>,
    ) -> Option<Vec<ReadPart>> {
        let plan = self.plan(planned.level, &(&planned.failed | slow), only).ok()?;
        (plan.not_met == 0).then_some(plan.parts)
    }
}
