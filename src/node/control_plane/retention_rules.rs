//! The retention policy in force, and what may be freed under it (`cluster/FORMAT.md`).
//!
//! The configuration says which policy is wanted. That policy comes into force once one node has
//! checked how much it hides, and has stored it as a setting in the KV. So all nodes switch
//! together, and none repeats the check.

use super::{ControlError, ControlPlane};
use m3_cluster::{Error, Kv, Scope};
use m3_dbnode::catalog::Catalog;
use m3_dbnode::retention::{Class, FreedUntil, Holds, Policy, TenantRetentions};
use m3_dbnode::storage::Expiry;
use m3_io::mesh::Port;
use m3_io::time;
use m3_metric::{NamespaceId, Span, btree};
use m3_state::message::NodeMessage;
use serde::Deserialize;
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The name of the setting with the policy in force.
const POLICY_SETTING: &str = "m3ring.retention";
/// The key of this node's [`Holds`].
const HOLDS_KEY: &str = "_m3ring/retention-holds";
/// A pseudo namespace number. The grace period of the retention rules is tracked under it, beside
/// the grace periods of the real namespaces.
pub(super) const RULES_NUMBER: u32 = u32::MAX;

#[derive(Default)]
pub(super) struct RetentionRules {
    in_force: RefCell<Arc<Policy>>,
    /// For each aggregated namespace, the time before which earlier rules may have freed the raw
    /// samples ([`Catalog::downsampled_until_ns`]).
    downsampled_until_ns: RefCell<BTreeMap<u32, i64>>,
    freed_until: RefCell<FreedUntil>,
    /// When the policy last changed, which delays freeing; `None` until that is loaded from the KV.
    holds: RefCell<Option<Holds>>,
    /// The earliest "now" that the rules have used during the last grace period. Samples that are
    /// expired as of this time have been hidden for the whole grace period.
    earliest_now_ns: Cell<Option<i64>>,
}

/// The setting with the policy in force.
#[derive(Default, Deserialize)]
struct PolicyDocument {
    #[serde(flatten)]
    policy: Policy,
    #[serde(default)]
    downsampled: BTreeMap<u32, i64>,
    #[serde(default)]
    freed: FreedUntil,
}

/// The KV document that puts the retention rules `policy` into force. For each current rule that
/// `policy` removes, the document records up to which time that rule may have deleted raw samples,
/// since queries of those times must keep reading the downsampled namespaces.
fn policy_document(catalog: &Catalog, policy: &Policy, clock_ns: i64) -> Vec<u8> {
    let mut downsampled = catalog.downsampled_until_ns.clone();
    let mut freed = catalog.freed_until.clone();
    if let Some(retentions) = &catalog.retentions {
        freed.note_change(retentions, policy, clock_ns);
        let rules = retentions.policy.rules.iter().enumerate();
        for (index, rule) in rules.filter(|(_, rule)| !policy.rules.contains(rule)) {
            for target in retentions.targets_of(Class::Rule(index)) {
                let until_ns = downsampled.entry(target.namespace.0).or_insert(i64::MIN);
                *until_ns = clock_ns.saturating_sub(rule.keep.0).max(*until_ns);
            }
        }
    }

    let mut document = json!(policy);
    if !downsampled.is_empty() {
        document["downsampled"] = json!(downsampled);
    }
    if freed != FreedUntil::default() {
        document["freed"] = json!(freed);
    }
    document.to_string().into_bytes()
}

/// Makes queries of all times before now read the aggregated namespaces whose ids are `numbers`.
/// This is for a recovery from object storage, after which it is unknown whether retention rules of
/// the past have deleted the raw samples and left only downsampled ones.
pub(super) async fn assume_downsampled(
    kv: &dyn Kv,
    numbers: impl Iterator<Item = u32>,
) -> Result<(), Error> {
    let downsampled = btree::map(numbers.map(|number| (number, time::wall_ns())));
    let mut document = json!(Policy::default());
    document["downsampled"] = json!(downsampled);

    let key = Scope::default().setting_key(POLICY_SETTING);
    kv.set(&key, document.to_string().into_bytes()).await.map(drop)
}

impl ControlPlane {
    pub(super) fn with_retention_rules(&self, mut catalog: Catalog) -> Catalog {
        let rules = self.configured.retention.in_force().unwrap_or_default();
        let base = catalog.unaggregated().options.retention;
        let tenants = TenantRetentions::of_limits(catalog.tenants.as_deref(), base);

        catalog.downsampled_until_ns = self.retention_rules.downsampled_until_ns.borrow().clone();
        catalog.freed_until = self.retention_rules.freed_until.borrow().clone();
        self.add_raised_namespaces(&mut catalog.freed_until);

        let in_force = Arc::clone(&self.retention_rules.in_force.borrow());
        catalog.with_retention_policy(in_force, Policy { rules, tenants })
    }

    /// Loads the retention rules in force from the KV. If they have changed, starts a grace period,
    /// during which the samples that they hide stay on disk. Only the namespaces of `catalog` are
    /// used.
    pub(super) async fn reload_retention(&self, catalog: &Catalog) -> Result<(), Error> {
        let key = Scope::default().setting_key(POLICY_SETTING);
        let stored = self.kv.get(&key).await?.map(|found| serde_json::from_slice(&found.value));
        // A corrupt document is an error. With the default policy in its place, the samples that
        // its rules keep for longer would expire.
        let stored = stored
            .transpose()
            .map_err(|error| Error::BadDocument { key, reason: error.to_string() })?;
        let PolicyDocument { policy, downsampled, freed } = stored.unwrap_or_default();
        self.note_retention(catalog.retention_settings(policy.clone())).await?;

        let RetentionRules { in_force, downsampled_until_ns, holds, .. } = &*self.retention_rules;
        downsampled_until_ns.replace(downsampled);
        self.retention_rules.freed_until.replace(freed);
        if holds.borrow().is_none() {
            let saved = self.kv.get(HOLDS_KEY).await?;
            holds.replace(saved.and_then(|found| serde_json::from_slice(&found.value).ok()));
        }

        let base = catalog.unaggregated().options.retention;
        let uptime_ms = self.exact_uptime_ms();
        let is_new = holds.borrow_mut().get_or_insert_default().note(&policy, base, uptime_ms);
        let longest = policy.longest().max(in_force.borrow().longest()).max(base);
        in_force.replace(Arc::new(policy));
        if is_new {
            self.hold_blocks(catalog, longest).await;
            let document = serde_json::to_vec(holds).expect("all its keys are strings");
            if let Err(error) = self.kv.set(HOLDS_KEY, document).await {
                tracing::warn!(%error, "after a restart, hidden samples stay on disk for longer");
            }
        }
        Ok(())
    }

    /// Records that the blocks within `retention` were visible until now, so that each gets a full
    /// grace period before it is freed, and saves that at once. The periodic update would miss a
    /// rule with a longer retention that was in force only briefly, or until a crash.
    async fn hold_blocks(&self, catalog: &Catalog, retention: Span) {
        for namespace in catalog.under_retention_rules() {
            let extent = self.extents.borrow().get(&namespace).cloned().unwrap_or_default();
            let limit_ns = extent.kept_from(self.time().earliest_ns(), retention);
            extent.set_free_before(self.note_hidden_before(namespace, limit_ns, i64::MAX));
        }
        self.save_grace_periods(true).await;
    }

    /// Puts `policy` into force on all nodes. Does nothing if the configuration wants a different
    /// policy by now.
    pub(in crate::node) async fn enforce_retention(
        &self,
        port: &Port<NodeMessage>,
        policy: &Policy,
    ) -> Result<(), ControlError> {
        let document_if_wanted = || {
            let catalog = self.catalog();
            let is_wanted = catalog.wanted_retention.as_deref() == Some(policy);
            is_wanted.then(|| policy_document(&catalog, policy, self.time().now_ns()))
        };

        if let Some(cluster_store) = &self.cluster_store {
            cluster_store.catch_up().await?;
            if let Some(document) = document_if_wanted() {
                let key = cluster_store.scope.setting_key(POLICY_SETTING);
                cluster_store.etcd().set(&key, document).await?;
            }
            return cluster_store.catch_up().await;
        }

        let _turn = self.turn.acquire(1).await;
        if let Some(document) = document_if_wanted() {
            self.is_behind.set(true);
            self.kv.set(&Scope::default().setting_key(POLICY_SETTING), document).await?;
        }
        self.follow(port).await
    }

    /// Records that the retention rules were applied at the time `clock_ns`. Sets `earliest_now_ns`
    /// to the earliest such time within the last `blocks.freeAfter`: samples that had expired by
    /// then have been hidden long enough to be removed from disk.
    pub(in crate::node) fn note_retention_time(&self, catalog: &Catalog, clock_ns: i64) {
        let note = |_| {
            self.note_hidden_before(
                NamespaceId(RULES_NUMBER),
                catalog.retention_now_ns(clock_ns),
                i64::MAX,
            )
        };
        self.retention_rules.earliest_now_ns.set(catalog.retentions.as_ref().map(note));
    }

    /// Describes the samples that the retention rules of `catalog` have hidden from queries for all
    /// of `blocks.freeAfter`, and that may be removed from disk. `None` if nothing may be removed
    /// now.
    pub(in crate::node) fn expiry(&self, catalog: &Catalog, clock_ns: i64) -> Option<Expiry> {
        let in_force = &catalog.retentions.as_ref().filter(|_| !self.is_behind.get())?.policy;
        let wanted = catalog.wanted_retention.as_ref().unwrap_or(in_force);
        let mut holds = self.retention_rules.holds.borrow_mut();
        let policy =
            holds.as_mut()?.freeable(wanted, self.exact_uptime_ms(), self.free_after_ms())?;

        let earliest_ns = self.retention_rules.earliest_now_ns.get()?;
        Some(Expiry {
            retentions: catalog.retentions_of(Arc::new(policy)),
            now_ns: earliest_ns.min(catalog.retention_now_ns(clock_ns)),
            namespaces_digest: catalog.namespaces_digest,
        })
    }
}
