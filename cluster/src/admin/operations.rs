//! The endpoints that change the instances of a placement.

use std::collections::BTreeSet;

use super::clustered::check_size;
use super::placements::{absent, instances};
use super::store::{load_placement, placement_reply, store_placement};
use super::tier::{check_one_placement, has_tier};
use super::{Admin, AdminError, AdminRequest, AdminResult, AdminRoute, Call, Service};
use crate::Error;
use crate::jsonpb::Canonical;
use crate::limits::PLACEMENT_ATTEMPTS_MAX;
use crate::placement::{
    ADD_REQUEST, BadChange, Operation, Placement, PlacementKind, REMOVE_REQUEST, REPLACE_REQUEST,
    REPLICATION_REQUEST,
};

/// The operation of a request, and whether its body forces it.
fn read_operation(request: &AdminRequest) -> Result<(Operation, bool), AdminError> {
    let body = request.read(match request.route {
        AdminRoute::PlacementDeleteOne(_) => {
            return Ok((Operation::Remove(vec![request.id()?.to_owned()]), false));
        }
        AdminRoute::PlacementRemove(_) | AdminRoute::PlacementCancel(_) => &REMOVE_REQUEST,
        AdminRoute::PlacementReplace(_) => &REPLACE_REQUEST,
        AdminRoute::PlacementReplication(_) => &REPLICATION_REQUEST,
        _ => &ADD_REQUEST,
    })?;

    let operation = match request.route {
        AdminRoute::PlacementRemove(_) => Operation::Remove(body.texts("instanceIds")),
        AdminRoute::PlacementCancel(_) => Operation::Cancel(body.texts("instanceIds")),
        AdminRoute::PlacementReplace(_) => Operation::Replace {
            leaving: body.texts("leavingInstanceIDs"),
            candidates: instances(&body, "candidates"),
        },
        AdminRoute::PlacementReplication(_) => Operation::Raise {
            replicas: body.int("replicationFactor"),
            added: instances(&body, "instances"),
        },
        AdminRoute::PlacementUpdate(_) => Operation::Update(instances(&body, "instances")),
        _ => Operation::Add(instances(&body, "instances")),
    };
    Ok((operation, body.flag("force")))
}

impl Admin {
    /// Applies the operation of a request. If the placement has changed in the meantime, the
    /// operation is applied again to the new one, with all its guards.
    pub(super) async fn change_placement(&self, call: Call<'_>, service: Service) -> AdminResult {
        let (operation, force) = read_operation(call.request)?;
        let force = force || call.request.force;

        // With force, an instance may get its endpoint before it listens there.
        let readdressed = match &operation {
            Operation::Update(changed) if !force => changed.as_slice(),
            _ => &[],
        };
        let mut attempts = 1..PLACEMENT_ATTEMPTS_MAX;
        let mut probed = BTreeSet::new();

        loop {
            let (placement, version) =
                load_placement(call.kv, call.scope, service).await?.ok_or_else(absent)?;
            let next = if service.kind() == PlacementKind::Stateless {
                change_stateless(&placement, &operation, &call.scope.zone)?
            } else {
                // Errors in the request are reported first.
                placement.check_names(&operation, &call.scope.zone)?;
                self.check_can_move(call, service, &placement).await?;
                let next = placement.apply(&operation, &call.scope.zone, force, call.now_ns)?;
                check_size(&next)?;
                check_one_placement(call, service, &next).await?;
                self.check_instances(service, &placement, &next, readdressed, &mut probed).await?;
                next
            };

            if next == placement {
                return Ok(placement_reply(&next, version));
            }
            if call.request.dry_run {
                return Ok(placement_reply(&next, version + 1));
            }

            match store_placement(call.kv, call.scope, service, version, &next).await {
                Ok(version) => {
                    let route = call.request.route;
                    let moving = next.moving_count();
                    tracing::info!(?route, version, moving, "the placement has changed");
                    return Ok(placement_reply(&next, version));
                }
                Err(Error::Conflict { .. }) if attempts.next().is_some() => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn check_can_move(
        &self,
        call: Call<'_>,
        service: Service,
        placement: &Placement,
    ) -> Result<(), AdminError> {
        if service == Service::M3aggregator && !has_tier(call).await? {
            return Err(AdminError::bad_request(
                "this placement of m3aggregator is no aggregator tier, because its instances did \
                 not respond as aggregators of this cluster when it was created: no instance can \
                 be added, removed or replaced. Set it, or delete it and create it again",
            ));
        }

        if service == Service::M3db && (placement.is_mirrored || !placement.is_sharded) {
            return Err(AdminError::bad_request(
                "this placement of m3db is mirrored or has no shards: no instance can be added, \
                 removed or replaced",
            ));
        }
        if !self.is_cluster {
            return Err(AdminError::bad_request(
                "a standalone node does not move shards: stop it and make it a cluster with \
                 m3ring cluster found, then add instances",
            ));
        }

        Ok(())
    }
}

/// Changes the instances of a placement without shards.
fn change_stateless(
    placement: &Placement,
    operation: &Operation,
    zone: &str,
) -> Result<Placement, AdminError> {
    let mut next = placement.clone();
    match operation {
        Operation::Add(_) => placement.check_names(operation, zone)?,
        Operation::Remove(_) | Operation::Replace { .. } => {}
        _ => {
            return Err(AdminError::bad_request(
                "this placement has no shards: instances can be added, removed and replaced",
            ));
        }
    }

    for id in operation.leaving() {
        next.instances.remove(id).ok_or_else(|| BadChange::NotFound(id.clone()))?;
    }

    next.add_stateless(operation.added().to_vec())?;
    Ok(next)
}
