//! Connects to the instances of a placement change before it is written.
//!
//! The handshake of a link already checks the node id and the cluster. The links are separate from
//! those that the node uses, since a candidate is in no placement yet.

use m3_cluster::admin::{NodeReport, Probe, Probed};
use m3_cluster::placement::Instance;
use m3_peer::{LinkError, Links};
use std::rc::Rc;
use std::time::Duration;

/// A bound on the wait for one instance; the timeout of the handshake is shorter.
const RESPONDS_WITHIN: Duration = Duration::from_secs(5);

/// Probes with the identity and the TLS settings of these links.
pub(super) struct LinkProbe(pub(super) Rc<Links>);

impl Probe for LinkProbe {
    fn probe<'a>(&'a self, instances: &'a [&'a Instance]) -> Probed<'a> {
        Box::pin(async move {
            let links = self.0.separate();
            let address = |one: &&Instance| (one.id.as_str().into(), one.endpoint.clone());
            // This connects to all of them at once.
            links.set_nodes(instances.iter().map(address).collect());
            let mut versions = Vec::new();
            for one in instances {
                versions.push(match links.meet(&one.id, RESPONDS_WITHIN).await {
                    Ok(peer) => Ok(NodeReport {
                        version: peer.version,
                        is_aggregator: false,
                        has_samples: true,
                    }),
                    Err(LinkError::Down { why, .. }) => Err(why.to_string()),
                    Err(error) => Err(error.to_string()),
                });
            }
            versions
        })
    }
}
