//! What a read needs from the cluster: which replica serves each shard, and requests to peers.
//!
//! [`read_plan`] gives every shard to exactly one replica, the *primary* of its part. At stronger
//! levels the primary first checks with *second* replicas whether it lacks anything (`checks`). If
//! a node stalls, [`hedge`] tries other replicas.

mod checks;
pub(crate) mod hedge;

use super::Cluster;
use super::layout::Layout;
use crate::CoordinatorError;
use crate::fan_out::{NodeResults, RequestLimits};
use crate::rpc::{self, ReadError, ReadHeader, ReadResponse, ReadRpc, ReadTenant, Rpc};
use hedge::HedgeCounts;
use m3_cluster::topology::{ReadLevel, ReadPlan, read_plan, read_plan_for};
use m3_dbnode::error::FetchError;
use m3_io::time::Monotonic;
use m3_io::{Gone, time};
use m3_metric::ShardSet;
use m3_peer::To;
use std::collections::BTreeSet;
use std::sync::Arc;

impl From<FetchError> for ReadError {
    fn from(error: FetchError) -> Self {
        Self::Fetch(error)
    }
}

/// A core that does not respond has closed.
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

    /// Plans a read of all shards or `only` some, without the `failed` nodes.
    pub(crate) fn plan(
        &self,
        layout: &Layout,
        level: ReadLevel,
        failed: &BTreeSet<Arc<str>>,
        only: Option<&ShardSet>,
    ) -> Result<ReadPlan, CoordinatorError> {
        let is_up =
            |node: &str| !failed.contains(node) && self.is_complete(node) && self.is_usable(node);
        let plan = |is_read: &dyn Fn(&str) -> bool| match only {
            None => read_plan(&layout.topology, level, &self.me.id, is_read),
            Some(shards) => read_plan_for(&layout.topology, level, &self.me.id, is_read, shards),
        };

        // A read of one replica avoids those that are catching up, if there is a choice.
        if matches!(level, ReadLevel::One | ReadLevel::None)
            && let Ok(plan) = plan(&|node| is_up(node) && !self.is_behind(node))
            && plan.not_met == 0
        {
            return Ok(plan);
        }

        plan(&is_up).map_err(|not_met| CoordinatorError::Consistency(not_met.to_string()))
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
        let tenant = limits.owner().map(|owner| ReadTenant {
            name: owner.account.name.clone(),
            is_for_rule: owner.is_for_rule,
            is_exclusive: owner.is_exclusive,
        });
        let settings = self.settings();
        let header = ReadHeader { second, series_max, owners, settings, epoch, tenant };
        let response = self.call(node, (header, request), limits.deadline).await?;
        let ReadResponse { status, results: responses } = response;
        let node = Some(Arc::clone(node));
        Ok(NodeResults { node, responses, changes: status.into_result()? })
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
