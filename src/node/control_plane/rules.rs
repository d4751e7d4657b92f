//! Rules of the configuration in a cluster. Replicas carry rules out, whichever node took the
//! samples in. So a node puts those of its configuration into etcd when it starts, and all follow
//! them. A node outside of the placement does not: its file may be that of a removed machine.
//!
//! Each document names the node that wrote it, which removes it when it starts without such rules.
//! Retention rules destroy data, so they are never removed that way, and a node puts them into etcd
//! only if they differ from those of its last start.

use super::carbon::IngesterRules;
use super::cluster_store::ClusterStore;
use super::{ControlError, ControlPlane, WRITTEN_KEY};
use m3_aggregator::{Rules, RulesDocument};
use m3_cluster::kv::{Change, Compare};
use m3_cluster::rules::CurrentRules;
use m3_cluster::tenants::Overrides;
use m3_cluster::{Error, Kv, Scope};
use m3_config::Config;
use m3_dbnode::downsample::{CarbonRules, Progress};
use m3_dbnode::retention::Rule;
use m3_formats::carbon;
use m3_io::time::{self, Monotonic};
use m3_metric::Span;
use m3_metric::murmur3::murmur3_32;
use serde::Deserialize;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

/// How often a node looks whether its rules have to be put into etcd.
const SHARE_EVERY: Duration = Duration::from_secs(1);
/// The key of the `retentionRules` that the node has last given to its cluster.
const SHARED_RULES_KEY: &str = "_m3ring/retention-rules";
/// Rules that are not in force for longer than this are not merely being rolled out.
const DIFFERING_MAX: Duration = Duration::from_secs(5);

/// The rules of configurations.
pub(super) struct Configured {
    /// They take the place of those in the KV.
    pub(super) downsample: Section<Rules>,
    /// The rules for Carbon samples, if any are received.
    pub(super) carbon: Section<Arc<dyn CarbonRules>>,
    /// The limits of tenants, whose file is reloaded while the node runs.
    pub(super) overrides: Section<Overrides>,
    /// They apply once a node has checked them ([`super::retention_rules`]).
    pub(super) retention: Section<Vec<Rule>>,
    /// Whether the node's store has its own retention rules as shared.
    is_retention_saved: Cell<bool>,
    /// Since when the cluster has other retention rules than this node's file.
    retention_differs_since: Cell<Option<Monotonic>>,
    stores_samples: bool,
}

/// The rules below one key of the configuration.
pub(super) struct Section<T> {
    key: &'static str,
    read: fn(&Value) -> Option<T>,
    /// What this node's configuration has.
    pub(super) own: RefCell<Option<Value>>,
    /// What the cluster has.
    in_etcd: RefCell<Option<Value>>,
    /// Whether `own` was written to etcd since the start.
    pub(super) is_shared: Cell<bool>,
    /// Whether the node is outside of the placement, so that `own` does not apply.
    is_outside: Cell<bool>,
    /// Whether the node that has written the rules removes them when it starts without any.
    is_removable: bool,
}

fn read_downsample(rules: &Value) -> Option<Rules> {
    RulesDocument::deserialize(rules).ok()?.read().ok()
}

fn read_carbon(rules: &Value) -> Option<Arc<dyn CarbonRules>> {
    let documents = Vec::<carbon::rules::RuleDocument>::deserialize(rules).ok()?;
    Some(Arc::new(IngesterRules(carbon::rules::Rules::new(&documents).ok()?)))
}

fn read_retention(rules: &Value) -> Option<Vec<Rule>> {
    Vec::deserialize(rules).ok()
}

impl Configured {
    pub(super) fn new(config: &Config) -> Self {
        let downsample = config.rules.as_ref().map(|rules| json!(rules));
        let carbon = config.carbon.is_used().then(|| json!(config.carbon.rules));
        let retention = config.retention_rules.as_ref().map(|rules| json!(rules));
        Self {
            downsample: Section::new("coordinator.downsample.rules", read_downsample, downsample),
            carbon: Section::new("coordinator.carbon.ingester.rules", read_carbon, carbon),
            overrides: Section {
                is_removable: config.tenants.file.is_none(),
                ..Section::new("tenants.file", |file| Overrides::deserialize(file).ok(), None)
            },
            retention: Section {
                is_removable: false,
                ..Section::new("retentionRules", read_retention, retention)
            },
            is_retention_saved: Cell::default(),
            retention_differs_since: Cell::default(),
            stores_samples: config.role.has_shards(),
        }
    }

    /// Takes over the cluster's rules from the node's copy of its documents.
    pub(super) async fn reload(&self, kv: &dyn Kv) -> Result<(), Error> {
        self.downsample.reload(kv).await?;
        self.overrides.reload(kv).await?;
        self.retention.reload(kv).await?;
        self.carbon.reload(kv).await
    }

    /// Sets whether the node is outside of the placement. Returns whether other rules are in force
    /// because of that.
    pub(super) fn set_outside(&self, is_outside: bool) -> bool {
        self.downsample.set_outside(is_outside)
            | self.carbon.set_outside(is_outside)
            | self.overrides.set_outside(is_outside)
            | self.retention.set_outside(is_outside)
    }

    /// A digest of the rules in force, to compare nodes by. `current` are the rules in the KV.
    pub(super) fn digest(&self, current: &CurrentRules) -> u32 {
        let sets =
            current.sets.iter().map(|set| (&set.namespace, &set.mapping_rules, &set.rollup_rules));
        let rules = self.downsample.document().unwrap_or_else(|| json!(sets.collect::<Vec<_>>()));
        murmur3_32(0, json!([rules, self.carbon.document()]).to_string().as_bytes())
    }
}

impl<T> Section<T> {
    fn new(key: &'static str, read: fn(&Value) -> Option<T>, own: Option<Value>) -> Self {
        Self {
            key,
            read,
            own: RefCell::new(own),
            in_etcd: RefCell::default(),
            is_shared: Cell::default(),
            is_outside: Cell::default(),
            is_removable: true,
        }
    }

    /// Whether the cluster has other rules than this node.
    pub(super) fn is_overridden(&self) -> bool {
        self.in_etcd.borrow().is_some() && *self.in_etcd.borrow() != *self.own.borrow()
    }

    fn document(&self) -> Option<Value> {
        let own = || self.own.borrow().clone().filter(|_| !self.is_outside.get());
        self.in_etcd.borrow().clone().or_else(own)
    }

    fn set_outside(&self, is_outside: bool) -> bool {
        let is_changed = self.is_outside.replace(is_outside) != is_outside;
        is_changed && self.own.borrow().is_some() && self.in_etcd.borrow().is_none()
    }

    pub(super) fn in_force(&self) -> Option<T> {
        self.document().map(|rules| (self.read)(&rules).expect("they were checked when they came"))
    }

    fn setting(&self, scope: &Scope) -> String {
        scope.setting_key(&format!("m3ring.{}", self.key))
    }

    async fn reload(&self, kv: &dyn Kv) -> Result<(), Error> {
        let Some(stored) = kv.get(&self.setting(&Scope::default())).await? else {
            self.in_etcd.replace(None);
            return Ok(());
        };

        let document: Value = serde_json::from_slice(&stored.value).unwrap_or_default();
        let key = self.key;
        let node = &document["node"];
        let rules = &document["rules"];
        if (self.read)(rules).is_none() {
            tracing::error!(key, %node, "this release cannot read the rules of another node");
            return Ok(());
        }

        let is_news = self.in_etcd.replace(Some(rules.clone())).as_ref() != Some(rules);
        if is_news
            && self.is_shared.get()
            && self.own.borrow().as_ref().is_some_and(|own| own != rules)
        {
            tracing::warn!(key, %node, "a node has started with other rules: they hold for all");
        }
        Ok(())
    }

    /// Writes this node's rules to etcd: once after the start, and whenever it has none.
    async fn share(&self, cluster_store: &ClusterStore) -> Result<(), ControlError> {
        let is_missing = self.own.borrow().is_some() && self.in_etcd.borrow().is_none();
        let is_unused = self.own.borrow().is_none() && self.in_etcd.borrow().is_none();
        if is_unused || self.is_shared.get() && !(is_missing && cluster_store.is_member()) {
            return Ok(());
        }

        cluster_store.catch_up().await?;
        if cluster_store.is_outside() {
            // If it is added later, its rules must not replace those of nodes that started since.
            self.is_shared.set(true);
            if self.own.borrow().is_some() && *self.own.borrow() != *self.in_etcd.borrow() {
                tracing::warn!(
                    key = self.key,
                    "these rules are not used: the placement does not name this node"
                );
            }
        }
        if !cluster_store.is_member() {
            return Ok(());
        }

        let key = self.setting(&cluster_store.scope);
        let node = cluster_store.host_id();
        let stored = cluster_store.etcd().get(&key).await?;
        let found =
            stored.as_ref().and_then(|one| serde_json::from_slice::<Value>(&one.value).ok());
        let written = self.own.borrow().clone();
        let change = match written.as_ref().map(|rules| json!({ "node": node, "rules": rules })) {
            Some(own)
                if found.as_ref().is_none_or(|found| !self.is_shared.get() && *found != own) =>
            {
                Change::set(key.as_str(), own.to_string().into_bytes())
            }
            None if self.is_removable && found.is_some_and(|found| found["node"] == node) => {
                Change::delete(key.as_str())
            }
            _ => {
                self.is_shared.set(true);
                return Ok(());
            }
        };
        let when = Compare::version(key.as_str(), stored.map_or(0, |one| one.version));
        if cluster_store.etcd().txn(vec![when], vec![change]).await?.is_done {
            // A file may have been reloaded meanwhile.
            self.is_shared.set(*self.own.borrow() == written);
        }
        Ok(())
    }
}

impl ControlPlane {
    /// Keeps the rules of the configuration in etcd, as long as the node runs.
    pub(in crate::node) async fn share_configured(&self) {
        let Some(cluster_store) = &self.cluster_store else { return };
        let Configured { downsample, carbon, overrides, retention, .. } = &*self.configured;
        loop {
            // Not before the node has a cluster: this may be an etcd that has lost its data.
            if self.view().is_some()
                && let Err(error) = downsample
                    .share(cluster_store)
                    .await
                    .and(carbon.share(cluster_store).await)
                    .and(overrides.share(cluster_store).await)
                    .and(retention.share(cluster_store).await)
            {
                cluster_store
                    .warn(&format!("the configuration's rules are not in etcd yet: {error}"));
            }
            self.save_shared_rules().await;
            time::sleep(SHARE_EVERY).await;
        }
    }

    /// Decides whether the node's retention rules replace those of its cluster: only if they have
    /// changed since its last start. A new node may have an outdated file. One that `has_run`
    /// without a record is being upgraded, and its earlier release has applied them at each start.
    pub(super) async fn load_shared_rules(&self, has_run: bool) -> Result<(), Error> {
        let section = &self.configured.retention;
        let stored = self.kv.get(SHARED_RULES_KEY).await?;
        let last = stored.and_then(|one| serde_json::from_slice::<Option<Value>>(&one.value).ok());
        let is_unchanged = last.as_ref() == Some(&*section.own.borrow());

        section.is_shared.set(is_unchanged || last.is_none() && !has_run);
        self.configured.is_retention_saved.set(is_unchanged);
        Ok(())
    }

    /// Records the node's retention rules once it has nothing left to share. After an error the
    /// next call tries again.
    async fn save_shared_rules(&self) {
        let Configured { retention, is_retention_saved, .. } = &*self.configured;
        let own = retention.own.borrow().clone();
        if !is_retention_saved.get() && (own.is_none() || retention.is_shared.get()) {
            let saved = self.kv.set(SHARED_RULES_KEY, json!(own).to_string().into_bytes()).await;
            is_retention_saved.set(saved.is_ok());
        }
    }

    /// The problem of a node whose file has other retention rules than its cluster. A separate
    /// coordinator needs none.
    pub(in crate::node) fn differing_retention_rules(&self) -> Option<String> {
        let Configured { retention, retention_differs_since, stores_samples, .. } =
            &*self.configured;
        let differs = match (&*retention.own.borrow(), &*retention.in_etcd.borrow()) {
            (_, None) => false,
            (Some(own), Some(in_etcd)) => own != in_etcd,
            (None, Some(in_etcd)) => *in_etcd != json!([]) && *stores_samples,
        };
        let since = differs.then(|| retention_differs_since.get().unwrap_or_else(time::now));
        retention_differs_since.set(since);

        (time::now().since(since?) > DIFFERING_MAX).then(|| {
            format!(
                "node {} has other retentionRules in its configuration than the cluster has in \
                 force. Give all nodes the same rules. Those of a node apply when it starts with \
                 changed ones, and retentionRules: [] removes them",
                self.admin.host_id
            )
        })
    }

    /// How far windows are computed, as far as this node has recorded it.
    pub(in crate::node) fn progress(&self, resolution: Span) -> Option<Progress> {
        self.written.borrow().progress(resolution)
    }

    /// Records how far windows are computed.
    pub(in crate::node) async fn record_progress(&self, resolution: Span, progress: Progress) {
        if self.progress(resolution).is_none_or(|recorded| recorded == progress) {
            return;
        }
        self.written.borrow_mut().set_progress(resolution, progress);
        let document = self.written.borrow().encode();
        if let Err(error) = self.kv.set(WRITTEN_KEY, document).await {
            tracing::warn!(%error, "after a restart, values of windows may be written again");
        }
    }
}
