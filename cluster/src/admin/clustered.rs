//! Checks that only apply in a cluster: no placement may make an instance count as having a shard
//! whose data it lacks.

use super::tier::{check_one_placement, has_tier};
use super::{Admin, AdminError, AdminRoute, Call, Owners, RulesRoute, Service};
use crate::Error;
use crate::limits::VALUE_BYTES_MAX;
use crate::placement::{Placement, ShardState};

impl AdminRoute {
    /// Whether the endpoint is read-only.
    #[must_use]
    pub const fn is_read(self) -> bool {
        matches!(
            self,
            Self::NamespaceGet
                | Self::PlacementGet(_)
                | Self::TopicGet
                | Self::InfluxShow
                | Self::Rules(
                    RulesRoute::Namespaces
                        | RulesRoute::RuleSet
                        | RulesRoute::Get(_)
                        | RulesRoute::History(_)
                        | RulesRoute::Validate
                )
        )
    }
}

/// Who has assigned the shards of a new placement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Assignment {
    /// The node, from a list of instances.
    Dealt,
    /// The request.
    Given,
}

impl Admin {
    /// Prepares a placement for creation. If it follows a deleted one, its shards have data and
    /// start as available, so that an instance with an empty directory bootstraps before it is
    /// read.
    pub(super) async fn first_version(
        &self,
        call: Call<'_>,
        service: Service,
        mut placement: Placement,
        assignment: Assignment,
    ) -> Result<Placement, AdminError> {
        if !self.is_cluster
            || service != Service::M3db
            || call.kv.get(&call.scope.placement_key(service)).await?.is_some()
        {
            return Ok(placement);
        }

        placement.check_moves(&Placement::default())?;
        check_one_placement(call, service, &placement).await?;

        let key = Owners::key(call.scope);
        let Some(stored) = call.kv.get(&key).await? else {
            // An epoch keeps out the nodes of releases that know no tier.
            if has_tier(call).await? {
                placement.next_epoch(call.now_ns);
            }
            return Ok(placement);
        };

        let owners = match Owners::decode(&key, &stored) {
            Err(error) if !call.request.force => return Err(error.into()),
            decoded => decoded.unwrap_or_default(),
        };
        let kept = match assignment {
            Assignment::Dealt => owners.restore(&placement).map(|restored| placement = restored),
            Assignment::Given => owners.check_kept(&placement),
        };
        let is_kept = kept.is_ok();
        if !call.request.force {
            kept?;
        }

        placement.cutover_ns = placement.cutover_ns.max(owners.epoch());
        if placement.cutover_ns > 0 || has_tier(call).await? {
            placement.next_epoch(call.now_ns);
        }

        // A leaver may have been frozen, so every holder begins to serve again. But a cutover time
        // also permits the other instances to delete the shard, which a forced placement must not.
        let cutover_ns = if is_kept { placement.cutover_ns } else { 0 };
        for shard in placement.instances.values_mut().flat_map(|one| &mut one.shards) {
            let is_joining = shard.is_joining();
            shard.cutover_ns = if is_joining { 0 } else { cutover_ns };
            if shard.state == ShardState::Initializing && !is_joining {
                shard.state = ShardState::Available;
            }
        }

        placement.check_moves(&Placement::default())?;
        Ok(placement)
    }
}

/// Rejects moves that could not finish, because the document grows by their cutover times.
pub(super) fn check_size(placement: &Placement) -> Result<(), Error> {
    /// The digits of the cutover times of a joiner and a leaver.
    const GROWTH_BYTES: usize = 2 * 19;
    let size = placement.to_document().len() + GROWTH_BYTES * placement.moving_count();
    if size > VALUE_BYTES_MAX {
        let what = "bytes of the placement while these shards move";
        return Err(Error::TooLarge { what, size, max: VALUE_BYTES_MAX });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
