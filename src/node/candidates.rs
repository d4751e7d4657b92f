//! Connects to the instances of a placement change before it is written.
//!
//! The handshake of a link already checks the node id and the cluster. The links are separate from
//! those that the node uses, since a candidate is in no placement yet.

use m3_api::Membership;
use m3_cluster::admin::{NodeReport, Probe, Probed, UnfinishedWindows};
use m3_cluster::placement::Instance;
use m3_coordinator::downsample::WindowEvaluator;
use m3_coordinator::rpc::{self, GetReport, RpcError};
use m3_metric::Timestamp;
use m3_peer::{LinkError, Links, To};
use m3_status::status::Report;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// A bound on the wait for one instance; the timeout of the handshake is shorter.
const RESPONDS_WITHIN: Duration = Duration::from_secs(5);

/// Probes with the identity and the TLS settings of `links`.
pub(super) struct LinkProbe {
    pub(super) links: Rc<Links>,
    pub(super) me: Arc<str>,
    /// Gives the report of this node.
    pub(super) membership: Weak<Membership>,
    pub(super) windows: Rc<WindowEvaluator>,
}

impl LinkProbe {
    async fn report_of(&self, links: &Links, id: &str) -> Result<NodeReport, String> {
        let of = |report: Report| NodeReport {
            is_aggregator: report.is_aggregator,
            has_samples: !report.is_empty,
        };
        if *id == *self.me {
            let stopping = || RpcError::Stopping.to_string();
            let report = self.membership.upgrade().ok_or_else(stopping)?.report().await;
            return Ok(of(report.map_err(|_| stopping())?));
        }

        links.meet(id, RESPONDS_WITHIN).await.map_err(|error| match error {
            LinkError::Down { why, .. } => why.to_string(),
            error => error.to_string(),
        })?;
        let document = rpc::call(links, To::node(id), GetReport {}, RESPONDS_WITHIN).await;
        let report = document.and_then(|document| Report::decode(id, &document.bytes));
        Ok(of(report.map_err(|error| error.to_string())?))
    }
}

impl Probe for LinkProbe {
    fn probe<'a>(
        &'a self,
        instances: &'a [&'a Instance],
    ) -> Probed<'a, Vec<Result<NodeReport, String>>> {
        Box::pin(async move {
            let links = self.links.separate();
            let others = instances.iter().filter(|one| *one.id != *self.me);
            // This connects to all of them at once.
            links.set_nodes(
                others.map(|one| (one.id.as_str().into(), one.endpoint.clone())).collect(),
            );

            let mut reports = Vec::new();
            for one in instances {
                reports.push(self.report_of(&links, &one.id).await);
            }

            reports
        })
    }

    fn unfinished_windows(&self, at_ns: i64) -> Probed<'_, Option<UnfinishedWindows>> {
        Box::pin(async move {
            let (resolution, end_ns) = self.windows.unfinished_on_storage(at_ns).await?;
            Some(UnfinishedWindows { resolution, end: Timestamp(end_ns) })
        })
    }
}
