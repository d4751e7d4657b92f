//! Measures what a change of retention does, on all cores of all nodes.

use super::Deleter;
use crate::CoordinatorError;
use crate::cluster::layout::Side;
use crate::message::retention::RetentionMessage;
use crate::rpc::{self, Document, MeasureRetention, RpcError};
use m3_dbnode::retention::{Change, Precision, Report};
use m3_dbnode::storage::SCAN_WITHIN;
use m3_io::{boxed, spawn_join};
use m3_metric::btree;
use m3_peer::To;
use std::rc::Rc;
use std::sync::Arc;

/// What a policy would do to the samples of the nodes that have responded.
#[derive(Debug, Default)]
pub struct Measurement {
    /// It counts a series once, and the bytes of all its replicas.
    pub report: Report,
    /// Why each of the other nodes is missing.
    pub failures: Vec<String>,
}

impl Deleter {
    /// Measures on all nodes how much data a change of retention would hide.
    ///
    /// In a cluster only the new retention policy is sent to the other nodes, so `change` must
    /// start from the policy in force and change nothing else.
    #[boxed]
    pub async fn measure_retention(
        &self,
        change: &Arc<Change>,
        precision: Precision,
    ) -> Result<Measurement, CoordinatorError> {
        let Some(cluster) = self.cluster.get() else {
            let report = self.measure_node(change, precision).await?;
            return Ok(Measurement { report, failures: Vec::new() });
        };
        let topology = &cluster.placed_layout_of(Side::Storage)?.topology;

        // Ask the aggregator nodes too. They have nothing to report, but a response shows that
        // their release supports retention rules.
        let layouts: Vec<_> = cluster.layouts().collect();
        let nodes = btree::set(layouts.iter().flat_map(|of| of.topology.storing()));
        let ask = |node: Arc<str>| {
            let cluster = Rc::clone(cluster);
            let is_estimate = precision == Precision::Estimate;
            let request = MeasureRetention { policy: change.after.policy.encode(), is_estimate };
            spawn_join(async move {
                let report =
                    rpc::call(&cluster.links, To::node(&node), request, SCAN_WITHIN).await?;
                serde_json::from_slice(&report.bytes)
                    .map_err(|error| RpcError::BadDocument { node, error })
            })
        };
        let (up, down): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| cluster.is_up(node));
        let others = up.into_iter().filter(|node| !cluster.is_me(node));
        let pending: Vec<_> = others.map(|node| (node, ask(Arc::clone(node)))).collect();

        let mut report = self.measure_node(change, precision).await?;
        let mut failures: Vec<_> = down.iter().map(|node| format!("node {node} is down")).collect();
        let mut shards = topology.held_by(&cluster.me.id).iter().count();
        for (node, response) in pending {
            match response.await {
                Ok(theirs) => {
                    report.merge(theirs);
                    shards += topology.held_by(node).iter().count();
                }
                Err(error) => failures.push(format!("node {node} did not report: {error}")),
            }
        }

        report.divide_series(shards.max(1) as f64 / f64::from(topology.shard_count()));
        Ok(Measurement { report, failures })
    }

    /// Measures how much of this node's data a change of retention would hide.
    #[boxed]
    pub async fn measure_node(
        &self,
        change: &Arc<Change>,
        precision: Precision,
    ) -> Result<Report, CoordinatorError> {
        let message = |back| RetentionMessage::Measure(Arc::clone(change), precision, back).into();
        let mut report = Report::default();
        for of_core in self.port.call_all(message).await? {
            report.merge(of_core?);
        }
        Ok(report)
    }

    pub(crate) async fn serve_measurement(
        &self,
        request: MeasureRetention,
    ) -> Result<Document, RpcError> {
        let policy = serde_json::from_slice(&request.policy).map_err(RpcError::handler)?;
        let change = Arc::new(self.node.catalog().change_to(policy));
        let precision = if request.is_estimate { Precision::Estimate } else { Precision::Series };
        let report = self.measure_node(&change, precision).await;
        let bytes = serde_json::to_vec(&report.map_err(RpcError::handler)?);
        Ok(Document { bytes: bytes.map_err(RpcError::handler)? })
    }
}
