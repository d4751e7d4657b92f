//! The retention policy in force, and what may be freed under it (`cluster/FORMAT.md`).
//!
//! The configuration says which policy is wanted. It is in force once a node has checked it and
//! stored it as a setting, so all nodes switch together and none checks it again.

use super::{ControlError, ControlPlane};
use m3_cluster::{Error, Kv, Scope};
use m3_dbnode::catalog::Catalog;
use m3_dbnode::retention::{Class, FreedUntil, Holds, Policy, TenantRetentions};
use m3_dbnode::storage::Expiry;
use m3_io::mesh::Port;
use m3_io::time;
use m3_metric::{NamespaceId, Span};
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
/// Among the grace periods of namespaces, the number for the time from which rules count back.
pub(super) const RULES_NUMBER: u32 = u32::MAX;

#[derive(Default)]
pub(super) struct RetentionRules {
    in_force: RefCell<Arc<Policy>>,
    /// See [`Catalog::downsampled_until_ns`].
    downsampled_until_ns: RefCell<BTreeMap<u32, i64>>,
    freed_until: RefCell<FreedUntil>,
    /// `None` until they are loaded.
    holds: RefCell<Option<Holds>>,
    /// The earliest time from which the rules have counted back in the grace period.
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

/// The document that puts `policy` into force. It records how far the rules that end may have freed
/// raw samples, since queries of those times need the windows from now on.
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

/// Has queries of the past read these namespaces, after a recovery from the bucket. It is not
/// known whether former rules have left only their windows.
pub(super) async fn assume_downsampled(
    kv: &dyn Kv,
    numbers: impl Iterator<Item = u32>,
) -> Result<(), Error> {
    let downsampled = BTreeMap::from_iter(numbers.map(|number| (number, time::wall_ns())));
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

    /// Reads the policy in force, and starts the grace period of a change. `catalog` needs to have
    /// only the namespaces.
    pub(super) async fn reload_retention(&self, catalog: &Catalog) -> Result<(), Error> {
        let key = Scope::default().setting_key(POLICY_SETTING);
        let stored = self.kv.get(&key).await?.map(|found| serde_json::from_slice(&found.value));
        // Without the policy, the samples of its longer rules would expire.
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

    /// Durably restarts the grace period of the whole blocks within `retention`. The periodic
    /// record would miss a longer rule that was in force only briefly, or until a crash.
    async fn hold_blocks(&self, catalog: &Catalog, retention: Span) {
        for namespace in catalog.under_retention_rules() {
            let extent = self.extents.borrow().get(&namespace).cloned().unwrap_or_default();
            let limit_ns = extent.kept_from(self.time().earliest_ns(), retention);
            extent.set_free_before(self.note_limit(namespace, limit_ns, i64::MAX));
        }
        self.save_grace_periods(true).await;
    }

    /// Puts a policy into force on all nodes, unless another one is wanted by now.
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

    /// Advances the grace period of what retention rules hide at `clock_ns`.
    pub(in crate::node) fn note_retention_time(&self, catalog: &Catalog, clock_ns: i64) {
        let note = |_| {
            self.note_limit(NamespaceId(RULES_NUMBER), catalog.retention_now_ns(clock_ns), i64::MAX)
        };
        self.retention_rules.earliest_now_ns.set(catalog.retentions.as_ref().map(note));
    }

    /// What the rules of `catalog` have hidden for the whole grace period, if anything.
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
