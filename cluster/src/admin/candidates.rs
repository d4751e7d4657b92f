//! The last guard of a placement change: the instances that it depends on must respond.
//!
//! An instance that never starts to copy would block all later changes, so `force` does not skip
//! this guard. Before the first move all instances are checked, since from then on nodes reject the
//! requests of releases without epochs.

use std::collections::BTreeSet;
use std::pin::Pin;

use super::{Admin, AdminError};
use crate::placement::{Instance, Placement};

/// The first protocol version whose requests carry the epoch.
const VERSION_MIN: u8 = 2;

/// For each instance the protocol version that it speaks, or why there is no link to it.
pub type Probed<'a> = Pin<Box<dyn Future<Output = Vec<Result<u8, String>>> + 'a>>;

/// Connects to instances.
pub trait Probe {
    /// Checks that each instance responds at its endpoint, with its id and in this cluster.
    fn probe<'a>(&'a self, instances: &'a [&'a Instance]) -> Probed<'a>;
}

/// Why an instance cannot take part in a change.
#[derive(Debug, thiserror::Error)]
enum BadCandidate {
    #[error("instance {id} has the endpoint {endpoint:?}, expected host:port of its machine")]
    Endpoint { id: String, endpoint: String },
    #[error(
        "instance {id} does not respond at {endpoint}: {why}. Start a storage node there, with \
         that db.hostID and this cluster's etcd. The endpoint is its db.listenAddress, not the \
         port of its API; a coordinator or a standalone node does not listen there"
    )]
    Unreachable { id: String, endpoint: String, why: String },
    #[error(
        "instance {id} does not respond at {endpoint}: {why}. Before shards move for the first \
         time, every instance that stays must be up, to show that its release can move shards. \
         Start it, or replace it first"
    )]
    Down { id: String, endpoint: String, why: String },
    #[error(
        "instance {id} at {endpoint} runs an older release, which cannot move shards (protocol \
         version {version}, expected {VERSION_MIN}): upgrade it first"
    )]
    OldRelease { id: String, endpoint: String, version: u8 },
}

impl Admin {
    /// Probes the instances that are new in `next`, those of `readdressed` that have a new
    /// endpoint, and at the first epoch all that stay. `probed` has those that have responded.
    pub(super) async fn check_instances(
        &self,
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
                let (id, endpoint) = (one.id.clone(), one.endpoint.clone());
                return Err(AdminError::bad_request(BadCandidate::Endpoint { id, endpoint }));
            }
        }
        let probe = self.probe.get().ok_or_else(|| {
            AdminError::new(503, "this node has not joined its cluster yet: try again")
        })?;
        for (one, result) in instances.iter().zip(probe.probe(&instances).await) {
            let (id, endpoint) = (one.id.clone(), one.endpoint.clone());
            return Err(AdminError::bad_request(match result {
                Ok(VERSION_MIN..) => {
                    probed.insert(id);
                    continue;
                }
                Ok(version) => BadCandidate::OldRelease { id, endpoint, version },
                Err(why) if is_new(one) => BadCandidate::Unreachable { id, endpoint, why },
                Err(why) => BadCandidate::Down { id, endpoint, why },
            }));
        }
        Ok(())
    }
}
