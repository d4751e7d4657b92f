//! The placement endpoints.
//!
//! Shards without a source need no data from another instance, so the node marks its own available
//! at once. A local placement therefore has two versions: as created, and as served. In a cluster
//! every node marks its shards when it sees the placement.

use m3_metric::ErrorCode;
use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::clustered::{Assignment, check_size};
use super::first_setup::{self, NotFirstSetup};
use super::store::{
    document_reply, keeps_changing, load_placement, placement_reply, read_placement,
    store_placement,
};
use super::tier::{BadTier, check_one_placement, has_former_tier, has_tier};
use super::{Admin, AdminError, AdminReply, AdminResult, Call, Owners, Service};
use crate::Error;
use crate::documents::Scope;
use crate::jsonpb::Canonical;
use crate::kv::{Change, Compare, Kv};
use crate::limits::PLACEMENT_ATTEMPTS_MAX;
use crate::placement::{INIT_REQUEST, Instance, Placement, SET_REQUEST};

/// M3's error if there is no placement.
pub(super) fn absent() -> AdminError {
    AdminError::not_found("placement does not exist").with_code(ErrorCode::NoPlacement)
}

pub(super) fn instances(request: &Map<String, Value>, field: &str) -> Vec<Instance> {
    request.objects(field).map(Instance::from_canonical).collect()
}

impl Admin {
    /// Writes a placement and, if this node is in it, marks its shards available. Returns the
    /// version of the placement as it was given.
    pub(super) async fn put_placement(
        &self,
        kv: &dyn Kv,
        scope: &Scope,
        service: Service,
        version: u64,
        placement: &Placement,
    ) -> Result<u64, AdminError> {
        let version = match store_placement(kv, scope, service, version, placement).await {
            Err(Error::Conflict { expected: 0, .. }) => {
                return Err(AdminError::conflict("key already has a value"));
            }
            other => other?,
        };

        let marks = service == Service::M3db && !self.is_cluster;
        if marks && placement.is_initializing(&self.host_id) {
            let mut served = placement.clone();
            served.mark_available(&self.host_id);
            store_placement(kv, scope, service, version, &served).await?;
        }
        Ok(version)
    }

    /// `POST .../placement/init`.
    pub(super) async fn init_placement(&self, call: Call<'_>, service: Service) -> AdminResult {
        let canonical = call.request.read(&INIT_REQUEST)?;
        let placement = Placement::init(
            service.kind(),
            instances(&canonical, "instances"),
            canonical.int("numShards"),
            canonical.int("replicationFactor"),
        )?;

        first_setup::check_new_cluster(call).await?;
        let switch_after = canonical.text("switchAfter");
        if service == Service::M3aggregator && self.is_tier(call, &placement, switch_after).await? {
            return self.create_tier(call, placement, switch_after).await;
        }
        if call.request.is_first_setup && service != Service::M3db {
            return Err(NotFirstSetup::NoTier.into());
        }

        let placement = self.first_version(call, service, placement, Assignment::Dealt).await?;
        if call.request.dry_run {
            return Ok(placement_reply(&placement, 0));
        }
        let version = self.put_placement(call.kv, call.scope, service, 0, &placement).await?;
        Ok(placement_reply(&placement, version))
    }

    /// `POST .../placement/set`: writes only if the request confirms it.
    pub(super) async fn set_placement(&self, call: Call<'_>, service: Service) -> AdminResult {
        let canonical = call.request.read(&SET_REQUEST)?;
        if service == Service::M3aggregator && has_tier(call).await? {
            return Err(BadTier::Set.into());
        }

        let placement = canonical
            .object("placement")
            .ok_or_else(|| AdminError::bad_request("missing required field: placement"))?;
        let placement = Placement::from_canonical(placement);
        if let Err(error) = placement.check()
            && !canonical.flag("force")
        {
            return Err(AdminError::bad_request(format!(
                "unable to validate new placement: {error}"
            )));
        }

        let existing = load_placement(call.kv, call.scope, service).await?;
        let current = existing.as_ref().map_or(0, |(_, version)| *version);
        let requested = u64::from(canonical.uint("version"));
        if requested != 0 && requested != current {
            let key = call.scope.placement_key(service);
            return Err(Error::Conflict { key, expected: requested, found: current }.into());
        }

        let placement = match existing {
            None => self.first_version(call, service, placement, Assignment::Given).await?,
            Some((existing, _)) if self.is_cluster && service == Service::M3db => {
                let next = existing.set(placement, call.now_ns)?;
                check_size(&next)?;
                check_one_placement(call, service, &next).await?;
                self.check_instances(service, &existing, &next, &[], &mut BTreeSet::new()).await?;
                next
            }
            Some(_) => placement,
        };

        let is_confirmed = canonical.flag("confirm") && !call.request.dry_run;
        let version = if is_confirmed {
            self.put_placement(call.kv, call.scope, service, current, &placement).await?
        } else if current == 0 {
            0
        } else {
            current + 1
        };
        Ok(placement_reply(&placement, version).with_field("dryRun", &json!(!is_confirmed)))
    }
}

/// `GET .../placement`.
pub(super) async fn show(call: Call<'_>, service: Service) -> AdminResult {
    let key = call.scope.placement_key(service);
    let version = call.request.param("version").filter(|text| !text.is_empty() && *text != "0");
    let stored = match version {
        None => call.kv.get(&key).await?,
        Some(text) => {
            let version = text.parse().map_err(|_| {
                AdminError::bad_request(format!(
                    "could not parse version: {text:?}, expected a whole number"
                ))
            })?;
            call.kv.get_version(&key, version).await?
        }
    };
    let stored = stored.ok_or_else(absent)?;

    // Clients poll this during a move, so a canonical document is not encoded again.
    if Placement::from_stored(&stored.value).is_some() {
        return Ok(document_reply(&String::from_utf8_lossy(&stored.value), stored.version));
    }

    Ok(placement_reply(&read_placement(&key, &stored)?, stored.version))
}

impl Admin {
    /// `DELETE .../placement`. In a cluster, the same transaction records who holds the shards.
    pub(super) async fn delete_placement(&self, call: Call<'_>, service: Service) -> AdminResult {
        let key = call.scope.placement_key(service);
        let mut attempts = 1..PLACEMENT_ATTEMPTS_MAX;

        loop {
            let stored = call.kv.get(&key).await?;
            let is_aggregator = service == Service::M3aggregator;
            let Some(stored) = stored else {
                if is_aggregator && call.request.force && has_former_tier(call).await? {
                    return self.delete_tier(call, None, 0).await?.ok_or_else(keeps_changing);
                }
                return Err(
                    AdminError::not_found("key not found").with_code(ErrorCode::NoPlacement)
                );
            };

            // A placement that cannot be read or used can still be deleted.
            let placement =
                read_placement(&key, &stored).ok().filter(|found| found.check().is_ok());
            let is_tier = is_aggregator && has_tier(call).await?;
            let placement =
                placement.filter(|_| is_tier || (self.is_cluster && service == Service::M3db));

            if let Some(placement) = &placement {
                let moving = placement.moving_count();
                if moving > 0 && !call.request.force {
                    return Err(AdminError::bad_request(format!(
                        "{moving} shards are moving: wait for the moves to finish or cancel them, \
                         or add ?force=true"
                    )));
                }
            }

            let reply = if is_tier {
                self.delete_tier(call, placement, stored.version).await?
            } else {
                let record = |owners: Owners| Change::set(Owners::key(call.scope), owners.encode());
                let mut then = vec![Change::delete(key.as_str())];
                then.extend(placement.as_ref().and_then(Owners::of).map(record));
                let when = vec![Compare::version(key.as_str(), stored.version)];
                let is_done = call.request.dry_run || call.kv.txn(when, then).await?.is_done;
                is_done.then(AdminReply::deleted)
            };

            if let Some(reply) = reply {
                return Ok(reply);
            }
            if attempts.next().is_none() {
                return Err(keeps_changing());
            }
        }
    }
}
