//! Admin requests, on core 0. That for a ready namespace also waits for the other nodes.

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_cluster::admin::{AdminReply, AdminRequest, AdminRoute};
use m3_coordinator::rpc::{self, AwaitRevision, Empty, RpcError};
use m3_io::{join_all, time};
use m3_peer::{LinkError, To};
use std::time::Duration;

/// How long another node may take to adopt a revision of etcd.
const REVISION_WITHIN: Duration = Duration::from_secs(6);
/// How long `namespace/ready` waits for the nodes, and how often it checks.
const READY_WITHIN: Duration = Duration::from_secs(30);
const READY_CHECKED_EVERY: Duration = Duration::from_millis(100);

/// The errors of the nodes that have not adopted a revision.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
struct NotReady(Vec<RpcError>);

pub(super) async fn handle(
    core: &Core,
    control_plane: &ControlPlane,
    request: AdminRequest,
) -> AdminReply {
    match request.route {
        AdminRoute::NamespaceReady => wait_until_ready(core, control_plane, request).await,
        _ => control_plane.admin(&core.port, request).await,
    }
}

/// Responds to `namespace/ready`. Scripts send it right after `database/create`, while nodes
/// may still be starting, so it waits for them.
async fn wait_until_ready(
    core: &Core,
    control_plane: &ControlPlane,
    request: AdminRequest,
) -> AdminReply {
    let until = time::now().plus(READY_WITHIN);
    loop {
        let mut reply = control_plane.admin(&core.port, request.clone()).await;
        if reply.status == 200
            && let Err(why) = await_revision(core, control_plane).await
        {
            // M3's text begins like this, and scripts may search for it.
            reply = AdminReply::failed(&format!("not yet ready, err: {why}"));
        }

        let is_cluster = core.shared.settings.config.discovery.is_cluster();
        if reply.status != 500 || !is_cluster || time::now() >= until || core.stop.is_closed() {
            return reply;
        }

        time::sleep(READY_CHECKED_EVERY).await;
    }
}

/// Waits until all nodes have adopted the documents of this one. Those that are down do so
/// before they serve; more than half of the storage nodes must be up.
async fn await_revision(core: &Core, control_plane: &ControlPlane) -> Result<(), NotReady> {
    let revision = control_plane.revision();
    let Some((others, view)) = core.membership.others().zip(control_plane.view()) else {
        return Ok(());
    };
    let own = &core.shared.settings.config.host.id;
    let nodes = view.addresses.keys().filter(|node| ***node != **own);
    let calls = nodes.clone().map(|node| {
        rpc::call(&others.links, To::node(node), AwaitRevision { revision }, REVISION_WITHIN)
    });

    let mut down = Vec::new();
    for (node, response) in nodes.zip(join_all(calls).await) {
        match response {
            Ok(Empty {}) => {}
            Err(error @ RpcError::Link(LinkError::Rejected { .. })) => {
                return Err(NotReady(vec![error]));
            }
            Err(_) if view.shard_sets.contains_key(node) => {}
            Err(error) => down.push(error),
        }
    }

    if down.len() * 2 >= (view.addresses.len() - view.shard_sets.len()).max(1) {
        return Err(NotReady(down));
    }
    Ok(())
}
