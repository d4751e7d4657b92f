//! What a read needs from the cluster: which replica serves each shard, and requests to peers.
//!
//! The plan gives every shard to exactly one replica, the *primary* of its part. A *part* is a set
//! of shards that the same replicas serve. At consistency levels above `one`, the primary first
//! asks *second* replicas whether it lacks any samples (`checks`). If a node stalls, [`hedge`]
//! tries other replicas.

mod checks;
pub(crate) mod hedge;

use super::Cluster;
use super::layout::Layout;
use crate::CoordinatorError;
use crate::fan_out::{NodeResults, RequestLimits};
use crate::rpc::{
    self, Cause, Class, ReadError, ReadHeader, ReadResponse, ReadRpc, ReadTenant, Rpc,
};
use hedge::HedgeCounts;
use m3_cluster::topology::{ConsistencyError, PlanOptions, ReadLevel, ReadPlan, read_plan_with};
use m3_dbnode::error::FetchError;
use m3_io::time::Monotonic;
use m3_io::{Gone, time};
use m3_peer::To;
use std::collections::BTreeSet;
use std::sync::Arc;

impl From<FetchError> for ReadError {
    fn from(error: FetchError) -> Self {
        Self::Fetch(error)
    }
}

/// A core that drops a request without responding has shut down.
impl From<Gone> for ReadError {
    fn from(Gone: Gone) -> Self {
        Self::Fetch(FetchError::Exiting)
    }
}

impl From<ReadError> for CoordinatorError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Fetch(error) => error.into(),
            ReadError::Node { node, why, cause } => Self::NodeFailed { node, why, cause },
        }
    }
}

impl Cluster {
    /// The outcomes of this core's hedged reads.
    #[must_use]
    pub const fn hedge_counts(&self) -> HedgeCounts {
        self.hedges.counts()
    }

    /// Plans a read without the `failed` nodes.
    pub(crate) fn plan(
        &self,
        layout: &Layout,
        level: ReadLevel,
        failed: &BTreeSet<Arc<str>>,
        options: PlanOptions<'_>,
    ) -> Result<ReadPlan, CoordinatorError> {
        let is_up =
            |node: &str| !failed.contains(node) && self.is_complete(node) && self.is_usable(node);
        let plan =
            |is_read: &dyn Fn(&str) -> bool| self.plan_among(layout, level, is_read, options);

        // A read of one replica avoids those that are catching up, if there is a choice.
        if matches!(level, ReadLevel::One | ReadLevel::None)
            && let Ok(plan) = plan(&|node| is_up(node) && !self.is_behind(node))
            && plan.not_met == 0
        {
            return Ok(plan);
        }

        plan(&is_up).map_err(|not_met| CoordinatorError::Consistency(not_met.to_string()))
    }

    /// Like [`Self::plan`], but also reads the peers that etcd lists as incomplete. Such a peer may
    /// be ready already, since the end of its bootstrap reaches this node only through etcd. One
    /// that is not rejects the read. Returns `None` unless the plan meets the level.
    pub(crate) fn plan_with_incomplete(
        &self,
        layout: &Layout,
        level: ReadLevel,
        failed: &BTreeSet<Arc<str>>,
        options: PlanOptions<'_>,
    ) -> Option<ReadPlan> {
        let is_read = |node: &str| {
            let may_be_complete = !self.is_me(node) || self.is_complete(node);
            may_be_complete && !failed.contains(node) && self.is_usable(node)
        };
        self.plan_among(layout, level, &is_read, options).ok().filter(|plan| plan.not_met == 0)
    }

    /// Plans a read from the nodes that `is_read` accepts, and prefers the healthy ones.
    pub(crate) fn plan_among(
        &self,
        layout: &Layout,
        level: ReadLevel,
        is_read: &dyn Fn(&str) -> bool,
        options: PlanOptions<'_>,
    ) -> Result<ReadPlan, ConsistencyError> {
        self.shared.health.with_penalty(time::now(), |penalty| {
            let options = PlanOptions { penalty, ..options };
            read_plan_with(&layout.topology, level, &self.me.id, is_read, options)
        })
    }

    /// Sends a read that was planned with `layout` to another node, which merges the samples of the
    /// `second` replicas with its own. `series_max` is as in [`ReadHeader`].
    pub(crate) async fn read_remote<R: ReadRpc>(
        &self,
        (layout, node): (&Layout, &Arc<str>),
        request: R,
        second: &[Arc<str>],
        series_max: Vec<u64>,
        limits: &RequestLimits,
    ) -> Result<NodeResults<R::Response>, ReadError> {
        let owners = layout.owners;
        let epoch = layout.topology.epoch();
        let second = second.iter().map(ToString::to_string).collect();
        let is_internal = limits.owner().map_or(R::CLASS == Class::Window, |of| of.is_internal());
        let tenant = limits.owner().filter(|_| !is_internal).map(|owner| ReadTenant {
            name: owner.account.name.clone(),
            is_for_rule: owner.is_for_rule,
            is_exclusive: owner.is_exclusive,
        });
        let settings = self.settings();
        let metrics = limits.metrics.clone();
        let header = ReadHeader {
            second,
            series_max,
            owners,
            settings,
            epoch,
            tenant,
            is_internal,
            metrics,
        };
        let response = self.call(node, (header, request), limits.deadline).await?;
        let ReadResponse { status, results: responses } = response;
        let changes = status.into_result().map_err(|error| self.attribute(error, node))?;
        Ok(NodeResults { node: Some(Arc::clone(node)), responses, changes })
    }

    /// Decides which node to blame for an error reported by `primary`, the replica that evaluates a
    /// read and fetches from the other replicas. If it cannot reach a replica that this node does
    /// reach, the primary is blamed, so that the retry avoids the primary and not that replica.
    fn attribute(&self, error: ReadError, primary: &Arc<str>) -> ReadError {
        match error {
            ReadError::Node { node, why, cause: Cause::Unreachable } if self.is_up(&node) => {
                self.shared.health.note_unreached(primary, &node);
                ReadError::node(primary, format!("node {primary} does not reach a replica: {why}"))
            }
            error => error,
        }
    }

    /// Sends a request on behalf of a read, which can continue without a node that fails.
    pub(crate) async fn call<R: Rpc>(
        &self,
        node: &Arc<str>,
        request: R,
        deadline: Monotonic,
    ) -> Result<R::Response, ReadError> {
        let response = rpc::call(&self.links, To::node(node), request, deadline.since(time::now()));
        response.await.map_err(|error| ReadError::rejected(node, &error))
    }
}
