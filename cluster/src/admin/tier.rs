//! Creates and deletes the aggregator tier.
//!
//! The placement of m3aggregator is a tier only while a [`TierSwitch`] says so. Any other is stored
//! and shown, and has no effect: it may be that of M3's own aggregators.
//!
//! Invariant: the switch changes in one transaction with that placement and with the epoch of the
//! storage placement, so storage nodes reject a coordinator that does not know of it.

use std::collections::BTreeSet;

use m3_metric::time::NS_PER_S;
use m3_metric::{Span, Timestamp, go_duration};
use serde_json::{Value, json};

use super::first_setup::NotFirstSetup;
use super::store::{keeps_changing, load_placement, placement_reply};
use super::{Admin, AdminError, AdminReply, AdminResult, Call, Owners, Service, UnfinishedWindows};
use crate::Error;
use crate::documents::{Scope, parse};
use crate::kv::{Change, Compare, Versioned};
use crate::limits::{PLACEMENT_ATTEMPTS_MAX, SHARD_SET_MEMBERS_MAX, SWITCH_AFTER_NS_MAX};
use crate::placement::{Instance, Placement};

/// How long all coordinators have to learn of a switch, unless the request says otherwise.
pub const SWITCH_AFTER_DEFAULT: &str = "10m";

/// Which side computes the windows of downsampling: the storage nodes or the aggregator tier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TierSwitch {
    /// Windows that begin before this time belong to the other side; `i64::MIN` if none does.
    pub at_ns: i64,
    /// The time of the switch before this one, from which the other side has had the windows.
    pub since_ns: i64,
    /// Whether the placement of m3aggregator is a tier, which has the later windows.
    pub to_tier: bool,
    /// The placement of a deleted tier that still has to emit its windows. The nodes remove it.
    pub former: Option<Placement>,
    /// When the tier was deleted, until the storage nodes have taken over the last samples that
    /// rules dropped before. It stays if the aggregators are lost.
    pub deleted_ns: Option<i64>,
}

impl TierSwitch {
    #[must_use]
    pub fn key(scope: &Scope) -> String {
        scope.setting_key("m3ring.aggregator.switch")
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let former = self.former.as_ref().map(Placement::to_json);
        let at = self.at_ns.to_string();
        let since = self.since_ns.to_string();
        let mut document =
            json!({ "atNanos": at, "sinceNanos": since, "toTier": self.to_tier, "former": former });
        if let Some(deleted_ns) = self.deleted_ns {
            document["deletedNanos"] = json!(deleted_ns.to_string());
        }
        document.to_string().into_bytes()
    }

    pub fn decode(key: &str, stored: &Versioned) -> Result<Self, Error> {
        let read = |document: Value| {
            let former = Some(&document["former"]).filter(|former| !former.is_null());
            Some(Self {
                at_ns: document["atNanos"].as_str()?.parse().ok()?,
                since_ns: document["sinceNanos"].as_str()?.parse().ok()?,
                to_tier: document["toTier"].as_bool()?,
                former: former.map(Placement::from_json).transpose().ok()?,
                deleted_ns: document["deletedNanos"].as_str().map(str::parse).transpose().ok()?,
            })
        };
        read(parse(key, stored)?).ok_or_else(|| Error::BadDocument {
            key: key.to_owned(),
            reason: "it does not say when the aggregator tier takes over".to_owned(),
        })
    }
}

/// Why a tier cannot be created, changed or deleted.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadTier {
    #[error(
        "switchAfter is {given:?}, expected a duration from 0s to {}",
        Span(SWITCH_AFTER_NS_MAX)
    )]
    SwitchAfter { given: String },
    #[error(
        "replication_factor is {replicas}, but a shard set of aggregators has 1 to \
         {SHARD_SET_MEMBERS_MAX} members"
    )]
    Members { replicas: u32 },
    #[error(
        "instance {id} is in the placement of {}, and a node can be in one placement only: give \
         the new node another db.hostID",
        service.name()
    )]
    InBoth { id: String, service: Service },
    #[error(
        "the tier has taken over at {at}, and the storage nodes have yet to store their windows of \
         {resolution} until {end}: try again once they have, or add ?force=true to lose the open \
         windows"
    )]
    TakingOver { at: Timestamp, resolution: Span, end: Timestamp },
    #[error(
        "the deleted tier still emits the windows that begin before {at}: try again later. If its \
         aggregators are gone, delete it again with ?force=true"
    )]
    Finishing { at: Timestamp },
    #[error(
        "an aggregator tier needs a cluster, and this is a standalone node or another \
         environment. A standalone node downsamples by itself"
    )]
    NoCluster,
    #[error(
        "the placement of an aggregator tier cannot be set: use add, remove, replace, update or \
         cancel"
    )]
    Set,
}

impl From<BadTier> for AdminError {
    fn from(error: BadTier) -> Self {
        let is_early = matches!(error, BadTier::TakingOver { .. } | BadTier::Finishing { .. });
        Self::new(if is_early { 409 } else { 400 }, error)
    }
}

async fn load_switch(call: Call<'_>) -> Result<Option<TierSwitch>, Error> {
    let key = TierSwitch::key(call.scope);
    call.kv.get(&key).await?.map(|stored| TierSwitch::decode(&key, &stored)).transpose()
}

/// Whether the placement of m3aggregator is a tier.
pub(super) async fn has_tier(call: Call<'_>) -> Result<bool, Error> {
    Ok(load_switch(call).await?.is_some_and(|switch| switch.to_tier))
}

/// Whether a deleted tier still has to emit its last windows.
pub(super) async fn has_former_tier(call: Call<'_>) -> Result<bool, Error> {
    Ok(load_switch(call).await?.is_some_and(|switch| switch.former.is_some()))
}

/// Rejects a placement of `service` that shares an instance with the other placement in use.
pub(super) async fn check_one_placement(
    call: Call<'_>,
    service: Service,
    placement: &Placement,
) -> Result<(), AdminError> {
    let service = match service {
        Service::M3aggregator => Service::M3db,
        Service::M3db if has_tier(call).await? => Service::M3aggregator,
        _ => return Ok(()),
    };
    let Some((other, _)) = load_placement(call.kv, call.scope, service).await? else {
        return Ok(());
    };

    match placement.instances.keys().find(|id| other.instances.contains_key(*id)) {
        Some(id) => Err(BadTier::InBoth { id: id.clone(), service }.into()),
        None => Ok(()),
    }
}

/// The time of a switch that is requested now; `given` is empty for the default.
fn switch_time(call: Call<'_>, given: &str) -> Result<i64, BadTier> {
    let after_ns = go_duration::parse(if given.is_empty() { SWITCH_AFTER_DEFAULT } else { given });
    let after_ns = after_ns.ok().filter(|ns| (0..=SWITCH_AFTER_NS_MAX).contains(ns));
    let after_ns = after_ns.ok_or_else(|| BadTier::SwitchAfter { given: given.to_owned() })?;
    Ok(call.now_ns.saturating_add(after_ns))
}

/// Writes `switch` and the tier's placement, or deletes that, if the placement has `version`.
/// Returns `false` if either placement has changed in the meantime.
async fn commit(
    call: Call<'_>,
    switch: &TierSwitch,
    (tier, version): (Option<&Placement>, u64),
    storage: Option<(Placement, u64)>,
) -> Result<bool, Error> {
    let [key, storage_key] =
        [Service::M3aggregator, Service::M3db].map(|one| call.scope.placement_key(one));
    let storage_version = storage.as_ref().map_or(0, |(_, version)| *version);
    let when =
        vec![Compare::version(&key, version), Compare::version(&storage_key, storage_version)];
    let mut then = vec![Change::set(TierSwitch::key(call.scope), switch.encode())];
    then.push(match tier {
        Some(tier) => Change::set(key, tier.to_document()),
        None => Change::delete(key),
    });
    if let Some((mut storage, _)) = storage {
        storage.next_epoch(call.now_ns);
        then.push(Change::set(storage_key, storage.to_document()));
    }

    let is_done = call.kv.txn(when, then).await?.is_done;
    if is_done {
        let at = Timestamp(switch.at_ns.max(call.now_ns));
        let side = if switch.to_tier { "the aggregator tier" } else { "the storage nodes" };
        tracing::info!(%at, "downsampling moves to {side}");
    }
    Ok(is_done)
}

impl Admin {
    /// Whether a new placement of m3aggregator is meant as a tier: the request has `switchAfter`,
    /// which M3 does not know, or an instance responds as a node of this cluster.
    pub(super) async fn is_tier(
        &self,
        call: Call<'_>,
        placement: &Placement,
        switch_after: &str,
    ) -> Result<bool, AdminError> {
        let is_served = self.is_cluster && *call.scope == self.scope;
        if !switch_after.is_empty() {
            return if is_served { Ok(true) } else { Err(BadTier::NoCluster.into()) };
        }
        let Some(probe) = self.probe.get().filter(|_| is_served) else { return Ok(false) };
        let instances: Vec<&Instance> = placement.instances.values().collect();
        let is_tier = probe.probe(&instances).await.iter().any(Result::is_ok);
        if !is_tier {
            tracing::warn!(
                "no instance of the new m3aggregator placement responds as a node of this \
                 cluster, so it is no aggregator tier, and the storage nodes go on downsampling"
            );
        }
        Ok(is_tier)
    }

    pub(super) async fn create_tier(
        &self,
        call: Call<'_>,
        mut tier: Placement,
        switch_after: &str,
    ) -> AdminResult {
        let service = Service::M3aggregator;
        let at_ns = switch_time(call, switch_after)?;
        if tier.replicas > SHARD_SET_MEMBERS_MAX {
            return Err(BadTier::Members { replicas: tier.replicas }.into());
        }

        tier.check_sets_have_shards()?;
        let mut probed = BTreeSet::new();

        for _ in 0..PLACEMENT_ATTEMPTS_MAX {
            if call.kv.get(&call.scope.placement_key(service)).await?.is_some() {
                return Err(AdminError::conflict("key already has a value"));
            }

            let storage = load_placement(call.kv, call.scope, Service::M3db).await?;
            check_one_placement(call, service, &tier).await?;
            self.check_instances(service, &Placement::default(), &tier, &[], &mut probed).await?;

            let last = load_switch(call).await?;
            if call.request.is_first_setup && last.is_some() {
                return Err(NotFirstSetup::HadPlacement.into());
            }
            let since_ns = last.as_ref().map_or(i64::MIN, |last| last.at_ns);
            if last.is_some_and(|last| last.former.is_some()) {
                return Err(BadTier::Finishing { at: Timestamp(since_ns) }.into());
            }

            tier.next_epoch(call.now_ns);
            let has_samples = match &storage {
                Some((storage, _)) => self.probe_storage(storage).await?,
                None => call.kv.get(&Owners::key(call.scope)).await?.is_some(),
            };
            let at_ns = if has_samples { at_ns.max(since_ns) } else { since_ns };
            let switch =
                TierSwitch { at_ns, since_ns, to_tier: true, former: None, deleted_ns: None };
            let created = |version| with_switch(call, placement_reply(&tier, version), &switch);
            if call.request.dry_run {
                return Ok(created(0));
            }
            if commit(call, &switch, (Some(&tier), 0), storage).await? {
                return Ok(created(1));
            }
        }

        Err(keeps_changing())
    }

    /// Rejects the deletion of a tier while the storage nodes may have windows left from before it.
    /// They would skip those, since a side has the windows of one time span only.
    async fn check_taken_over(&self, last: &TierSwitch) -> Result<(), AdminError> {
        if last.at_ns == last.since_ns {
            return Ok(());
        }
        match self.joined_probe()?.unfinished_windows(last.at_ns).await {
            Some(UnfinishedWindows { resolution, end }) => {
                Err(BadTier::TakingOver { at: Timestamp(last.at_ns), resolution, end }.into())
            }
            None => Ok(()),
        }
    }

    /// Deletes the placement of the tier, which has `version`. With `force` its aggregators, or
    /// those of a tier that is deleted already, are not needed any more, and their open windows are
    /// lost. `None` if a placement has changed meanwhile.
    pub(super) async fn delete_tier(
        &self,
        call: Call<'_>,
        tier: Option<Placement>,
        version: u64,
    ) -> Result<Option<AdminReply>, AdminError> {
        let at_ns = switch_time(call, call.request.param("switchAfter").unwrap_or_default())?;
        let Some(last) = load_switch(call).await? else { return Ok(None) };

        let (at_ns, since_ns, former, deleted_ns) = if !last.to_tier {
            (last.at_ns.min(call.now_ns), last.since_ns, None, last.deleted_ns)
        } else if call.now_ns < last.at_ns {
            // The storage nodes have had all samples so far.
            (last.since_ns, last.since_ns, None, None)
        } else if call.request.force {
            (call.now_ns, last.at_ns, None, Some(call.now_ns))
        } else {
            self.check_taken_over(&last).await?;
            (at_ns, last.at_ns, tier, Some(call.now_ns))
        };

        let switch = TierSwitch { at_ns, since_ns, to_tier: false, former, deleted_ns };
        let storage = load_placement(call.kv, call.scope, Service::M3db).await?;
        let is_done =
            call.request.dry_run || commit(call, &switch, (None, version), storage).await?;
        Ok(is_done.then(|| with_switch(call, AdminReply::deleted(), &switch)))
    }
}

/// Adds `switchAt` to a response: the second in which the other side takes over; null if at once.
fn with_switch(call: Call<'_>, reply: AdminReply, switch: &TierSwitch) -> AdminReply {
    let second_ns = switch.at_ns / NS_PER_S * NS_PER_S;
    let at = (switch.at_ns > call.now_ns).then(|| Timestamp(second_ns).to_string());
    reply.with_field("switchAt", &json!(at))
}
