//! The last guard of a placement change: the instances that it depends on must respond.
//!
//! An instance that never starts to copy would block all later changes, so `force` does not skip
//! this guard. Before the first move all instances are checked, since from then on nodes reject the
//! requests of releases without epochs.

use m3_metric::ErrorCode;
use std::collections::BTreeSet;
use std::pin::Pin;

use m3_metric::{Span, Timestamp};

use super::{Admin, AdminError, Service};
use crate::placement::{Instance, Placement};

/// What a node says about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeReport {
    pub is_aggregator: bool,
    /// Whether it may have stored a sample.
    pub has_samples: bool,
}

/// The windows of one resolution that the storage nodes have yet to store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnfinishedWindows {
    pub resolution: Span,
    /// The end of the last one.
    pub end: Timestamp,
}

/// What a [`Probe`] finds out from other nodes.
pub type Probed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Connects to instances.
pub trait Probe {
    /// Checks that each instance responds at its endpoint, with its id and in this cluster. This
    /// node may be among them. Returns for each its report, or why there is no link to it.
    fn probe<'a>(
        &'a self,
        instances: &'a [&'a Instance],
    ) -> Probed<'a, Vec<Result<NodeReport, String>>>;

    /// `None` if the storage nodes report all windows as stored that begin before `at_ns`.
    fn unfinished_windows(&self, at_ns: i64) -> Probed<'_, Option<UnfinishedWindows>>;
}

/// Why an instance cannot take part in a change.
#[derive(Debug, thiserror::Error)]
enum BadCandidate {
    #[error("instance {id} has the endpoint {endpoint:?}, expected host:port of its machine")]
    Endpoint { id: String, endpoint: String },
    #[error(
        "instance {id} does not respond at {endpoint}: {why}. The id must be the db.hostID of a \
         running storage node with this cluster's etcd, and the endpoint its db.listenAddress, not \
         the port of its API. A coordinator or a standalone node does not listen there"
    )]
    Unreachable { id: String, endpoint: String, why: String },
    #[error(
        "instance {id} does not respond at {endpoint}: {why}. Start m3ring there with --role \
         aggregator, that db.hostID and this cluster's etcd. The endpoint is its db.listenAddress"
    )]
    NoAggregator { id: String, endpoint: String, why: String },
    #[error("instance {id} at {endpoint} is a storage node: start it with --role aggregator")]
    IsStorage { id: String, endpoint: String },
    #[error(
        "instance {id} at {endpoint} is an aggregator: start it without --role aggregator, or add \
         it to the placement of m3aggregator (--service m3aggregator)"
    )]
    IsAggregator { id: String, endpoint: String },
    #[error(
        "storage node {id} does not respond at {endpoint}: {why}. All must be up, to show that \
         their release can work with an aggregator tier. Start it, or replace it first"
    )]
    DownBeforeTier { id: String, endpoint: String, why: String },
    #[error(
        "instance {id} does not respond at {endpoint}: {why}. Before shards move for the first \
         time, every instance that stays must be up. Start it, or replace it first"
    )]
    Down { id: String, endpoint: String, why: String },
}

impl Admin {
    /// Probes the instances that are new in `next`, those of `readdressed` that have a new
    /// endpoint, and at the first epoch all that stay. `probed` has those that have responded.
    pub(super) async fn check_instances(
        &self,
        service: Service,
        before: &Placement,
        next: &Placement,
        readdressed: &[Instance],
        probed: &mut BTreeSet<String>,
    ) -> Result<(), AdminError> {
        let is_first = before.cutover_ns == 0 && next.cutover_ns != 0;
        let is_new = |one: &Instance| match before.instances.get(&one.id) {
            None => true,
            Some(was) => {
                was.endpoint != one.endpoint && readdressed.iter().any(|its| its.id == one.id)
            }
        };

        let must_respond = |one: &&Instance| {
            let is_other = one.id != self.host_id;
            !probed.contains(&one.id)
                && (is_new(one) || (is_first && is_other && !one.is_leaving()))
        };
        let mut instances: Vec<&Instance> = next.instances.values().filter(must_respond).collect();
        if instances.is_empty() {
            return Ok(());
        }

        instances.sort_by_key(|one| !is_new(one));
        for one in &instances {
            let (host, port) = one.endpoint.rsplit_once(':').unwrap_or_default();
            let is_wildcard = is_new(one) && ["0.0.0.0", "[::]"].contains(&host);
            if host.is_empty() || is_wildcard || port.parse::<u16>().is_err() {
                let id = one.id.clone();
                let endpoint = one.endpoint.clone();
                return Err(AdminError::bad_request(BadCandidate::Endpoint { id, endpoint }));
            }
        }

        let is_tier = service == Service::M3aggregator;
        for (one, result) in instances.iter().zip(self.joined_probe()?.probe(&instances).await) {
            let id = one.id.clone();
            let endpoint = one.endpoint.clone();

            return Err(AdminError::bad_request(match result {
                Ok(node) if is_tier && !node.is_aggregator => {
                    BadCandidate::IsStorage { id, endpoint }
                }
                Ok(node) if !is_tier && node.is_aggregator => {
                    let error =
                        AdminError::bad_request(BadCandidate::IsAggregator { id, endpoint });
                    return Err(error.with_code(ErrorCode::IsAggregator));
                }
                Ok(_) => {
                    probed.insert(id);
                    continue;
                }
                Err(why) if is_tier => BadCandidate::NoAggregator { id, endpoint, why },
                Err(why) if is_new(one) => BadCandidate::Unreachable { id, endpoint, why },
                Err(why) => BadCandidate::Down { id, endpoint, why },
            }));
        }

        Ok(())
    }

    /// Checks that the storage nodes can work with an aggregator tier, and returns whether any may
    /// have stored a sample.
    pub(super) async fn probe_storage(&self, storage: &Placement) -> Result<bool, AdminError> {
        let instances: Vec<&Instance> = storage.instances.values().collect();
        let mut has_samples = false;

        for (one, result) in instances.iter().zip(self.joined_probe()?.probe(&instances).await) {
            let id = one.id.clone();
            let endpoint = one.endpoint.clone();

            match result {
                Ok(node) => has_samples |= node.has_samples,
                // All nodes have shown their release before the first epoch.
                Err(_) if storage.cutover_ns != 0 || id == self.host_id => has_samples = true,
                Err(why) => {
                    let down = BadCandidate::DownBeforeTier { id, endpoint, why };
                    return Err(AdminError::bad_request(down));
                }
            }
        }

        Ok(has_samples)
    }

    pub(super) fn joined_probe(&self) -> Result<&dyn Probe, AdminError> {
        let not_yet =
            || AdminError::new(503, "this node has not joined its cluster yet: try again");
        Ok(&**self.probe.get().ok_or_else(not_yet)?)
    }
}
