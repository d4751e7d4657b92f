//! The namespaces as storage and queries see them, with their numbers and registry options. The
//! catalog also holds the rules and query limits from the KV store, so that a core switches all of
//! them at once.
//!
//! A namespace's number is assigned once and never reused ([`numbers`]). Number 0 is the implicit
//! namespace, which exists before any admin request. The first unaggregated namespace that is
//! created adopts the implicit one, including its data.
//!
//! A deleted namespace is hidden for a grace period: storage keeps it, but it is neither read nor
//! written.
//!
//! Invariant: exactly one implicit or adopted namespace is the default for writes.

use crate::downsample::{CarbonRules, Downsampling, WindowProgress};
use crate::namespace::Namespace;
use crate::retention::{FreedUntil, Policy, Retentions};
use m3_cluster::QueryLimits;
use m3_cluster::namespace::NamespaceMetadata;
use m3_cluster::rules::CompiledRules;
use m3_cluster::tenants::Tenancy;
use m3_metric::murmur3::murmur3_32;
use m3_metric::wire::Wire;
use m3_metric::{NamespaceId, Span};
use m3_shard::{CoreStore, Extent, StoreOptions, Window};
use std::collections::BTreeMap;
use std::sync::Arc;

mod choice;
mod numbers;
mod retention;
mod tier;

pub use choice::Source;
pub(crate) use choice::aggregated_until_ms;
pub use numbers::{DeletionRecord, NUMBERS_KEY, NamespaceKind, NamespaceNumbers};
pub use tier::{AggregatorInputs, TierRouting, last_window_end};

/// Retention of the implicit namespace: a hundred years, so that nothing expires until a retention
/// is configured. A namespace that adopts it brings its own retention.
pub const IMPLICIT_RETENTION: Span = Span::from_s(100 * 365 * 24 * 3600);
/// Block size of the implicit namespace: M3's choice for any retention over thirty days.
pub const IMPLICIT_BLOCK: Span = Span::from_s(24 * 3600);
const IMPLICIT_OPTIONS: StoreOptions =
    StoreOptions { retention: IMPLICIT_RETENTION, block: IMPLICIT_BLOCK, window: None };
/// The name of the implicit namespace in metrics and headers.
pub const IMPLICIT_NAME: &str = "implicit";

/// All namespaces of the node, and what is computed for the aggregated ones.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// In the order of their numbers.
    pub namespaces: Vec<Namespace>,
    /// Deleted namespaces whose data is still on disk.
    pub deleted: Vec<Namespace>,
    /// The time range of each namespace's samples, shared by all cores.
    pub extents: BTreeMap<NamespaceId, Arc<Extent>>,
    /// All namespace numbers below this have been assigned.
    pub numbers_below: u32,
    pub downsampling: Arc<Downsampling>,
    /// Retention by selector and by tenant. `None` if no such policy is in force or configured.
    pub retentions: Option<Arc<Retentions>>,
    /// The retention policy in the configuration, while it differs from the policy in force.
    pub wanted_retention: Option<Arc<Policy>>,
    /// For each aggregated namespace, by number: the time before which earlier retention rules may
    /// have freed raw samples, so that only this namespace has the data.
    pub downsampled_until_ns: BTreeMap<u32, i64>,
    pub freed_until: FreedUntil,
    /// `None` without an aggregator tier.
    pub tier: Option<TierRouting>,
    /// The node-wide query limits from the KV store.
    pub query_limits: QueryLimits,
    /// `None` without `tenants.label`.
    pub tenants: Option<Arc<Tenancy>>,
    /// In a cluster, a digest of the namespaces with their retentions.
    pub namespaces_digest: u32,
    /// In a cluster, a digest of the namespaces and the rules. Replicas with different digests
    /// would store or return different samples, so they do not cooperate.
    pub settings_digest: u32,
}

impl Catalog {
    #[must_use]
    pub fn new(registered: &[NamespaceMetadata], numbers: &NamespaceNumbers) -> Self {
        let mut namespaces: Vec<_> = registered
            .iter()
            .filter_map(|n| numbers.by_name.get(&n.name).map(|id| namespace_of(n, *id)))
            .collect();

        if let Some(id) = numbers.implicit {
            // The implicit namespace, which takes writes while no unaggregated namespace is
            // registered, can exist beside a registered one that was deleted and then recreated.
            // Both then get the same options.
            let default = namespaces.iter().filter(|n| n.resolution.is_none()).min_by_key(|n| n.id);
            let options = default.map(|n| n.options);
            // If no unaggregated namespace is registered, the implicit one takes the block size of
            // the one that was last deleted. Should that be recreated, queries must read both
            // namespaces wherever their blocks overlap, and a short block size keeps that overlap
            // small.
            let deleted = numbers.deleted.iter().rfind(|deleted| !deleted.kind.is_aggregated);
            let block = deleted.map_or(IMPLICIT_BLOCK, |deleted| deleted.kind.block.max(BLOCK_MIN));
            let options = options.unwrap_or(StoreOptions { block, ..IMPLICIT_OPTIONS });
            namespaces.push(unregistered(id, IMPLICIT_NAME, options));
        }

        namespaces.sort_by_key(|n| n.id);
        let mut deleted = Vec::new();
        for DeletionRecord { name, number, kind, inputs, .. } in &numbers.deleted {
            // Nothing expires while a deleted namespace is kept on disk for its grace period.
            let options = StoreOptions { block: kind.block.max(BLOCK_MIN), ..IMPLICIT_OPTIONS };
            deleted.push(unregistered(*number, name, options));
            let name = format!("inputs of {name}");
            deleted.extend(inputs.map(|inputs| unregistered(inputs, &name, options)));
        }

        Self { namespaces, deleted, numbers_below: numbers.next, ..Self::default() }
    }

    /// Sets the retention of the implicit namespace, which exists without any setup. Has no effect
    /// once an unaggregated namespace is registered, since that has its own.
    #[must_use]
    pub fn with_retention(mut self, retention: Span) -> Self {
        let has_own = self.namespaces.iter().any(|n| n.registered && n.resolution.is_none());
        let implicit = self.namespaces.iter_mut().find(|n| !n.registered && !has_own);
        if let Some(implicit) = implicit {
            implicit.options.retention = retention;
        }
        self
    }

    #[must_use]
    pub fn with_rules(
        mut self,
        rules: CompiledRules,
        numbers: &NamespaceNumbers,
        written: WindowProgress,
    ) -> Self {
        let inputs = numbers.inputs.map(|(inputs, _)| NamespaceId(inputs));
        let source = self.unaggregated().id;
        let downsampling = Downsampling::new(rules, &self.namespaces, (source, inputs), written);
        self.downsampling = Arc::new(downsampling);
        self
    }

    /// Sets the rules for series from Graphite's carbon protocol. Warns of each storage policy in
    /// the rules for which no aggregated namespace exists.
    #[must_use]
    pub fn with_carbon(mut self, rules: Option<Arc<dyn CarbonRules>>) -> Self {
        let downsampling = Arc::get_mut(&mut self.downsampling).expect("nobody else has it yet");
        let policies = downsampling.policies().all;
        for policy in rules.iter().flat_map(|rules| rules.missing(&policies)) {
            tracing::warn!(
                %policy,
                "carbon.ingester.rules names a policy that no aggregated namespace has"
            );
        }

        downsampling.carbon = rules;
        self
    }

    /// Computes the digests by which nodes compare their settings. `rules` is the digest of the
    /// downsampling rules.
    #[must_use]
    pub fn with_digests(mut self, rules: u32) -> Self {
        let config = Arc::get_mut(&mut self.downsampling).expect("nobody else has it yet");
        let mut bytes = Vec::new();
        (config.source, config.inputs).write(&mut bytes);
        for (policy, id, holds_all) in &config.namespaces {
            (*policy, (*id, *holds_all)).write(&mut bytes);
        }

        let retentions = self.retentions.as_ref().filter(|all| !all.policy.is_empty());
        if let Some(retentions) = retentions.filter(|all| all.downsamples()) {
            for rule in &retentions.policy.rules {
                rule.matchers.write(&mut bytes);
                rule.then.write(&mut bytes);
            }
        }

        let windows = murmur3_32(rules, &bytes);
        config.digest = windows;

        // Nodes of different releases compare these digests, so the hashed bytes must not change.
        bytes.clear();
        for namespace in &self.namespaces {
            (namespace.id, namespace.options.retention.0).write(&mut bytes);
        }
        retentions.inspect(|all| all.digest.write(&mut bytes));

        self.namespaces_digest = murmur3_32(0, &bytes);
        self.settings_digest = murmur3_32(windows, &bytes);
        self
    }

    /// The namespace for writes and queries that name none: the unaggregated one with the lowest
    /// number.
    ///
    /// # Panics
    /// On an empty catalog; [`NamespaceNumbers::reconcile`] ensures that there is such a namespace.
    #[must_use]
    pub fn unaggregated(&self) -> &Namespace {
        self.namespaces
            .iter()
            .find(|n| n.resolution.is_none())
            .expect("there is always an unaggregated namespace, be it the implicit one")
    }

    #[must_use]
    pub fn aggregated(&self, resolution: Span, retention: Span) -> Option<&Namespace> {
        let fits =
            |n: &&Namespace| n.resolution == Some(resolution) && n.options.retention == retention;
        self.namespaces.iter().find(fits)
    }

    /// The namespaces that each core must store, with their options. They include deleted
    /// namespaces that are still on disk, and the hidden one for samples that are kept only for
    /// downsampling.
    #[must_use]
    pub fn storage(&self) -> Vec<(NamespaceId, StoreOptions)> {
        let config = &self.downsampling;
        let of_inputs = self.downsampling.input_options();
        let options = |n: &Namespace| {
            if config.has_only_inputs(n.id) { of_inputs } else { self.store_options(n) }
        };
        let all = self.namespaces.iter().chain(&self.deleted);
        all.map(|n| (n.id, options(n))).chain(config.inputs.map(|id| (id, of_inputs))).collect()
    }

    /// Whether a namespace was deleted, though its data is on disk.
    #[must_use]
    pub fn is_deleted(&self, id: NamespaceId) -> bool {
        self.deleted.iter().any(|deleted| deleted.id == id)
    }

    /// The time from which retentions count back: `now_ns`, or the end of the newest block with
    /// samples if that is earlier. So data does not expire while nothing is written.
    #[must_use]
    pub fn newest_ns(&self, now_ns: i64) -> i64 {
        let ranges = self.extents.values().filter_map(|extent| extent.range_ns());
        ranges.map(|(_, last_ns)| last_ns).max().map_or(now_ns, |last_ns| last_ns.min(now_ns))
    }

    /// Applies this catalog's namespaces and tenant label to a store.
    pub fn apply(&self, store: &mut CoreStore) {
        store.set_namespaces(&self.storage());
        store.share_extents(&self.extents);
        store.exemplars_mut().set_tenant_label(self.tenant_label());
    }

    /// The label that names the tenant of a series, if there are tenants.
    #[must_use]
    pub fn tenant_label(&self) -> Option<&str> {
        self.tenants.as_ref().map(|tenancy| tenancy.label.as_str())
    }
}

/// The resolution of an aggregated namespace; `None` for an unaggregated one.
fn resolution(metadata: &NamespaceMetadata) -> Option<Span> {
    metadata.options.aggregated().map(|(resolution_ns, _)| Span(resolution_ns))
}

/// Whether every series is downsampled into the namespace.
fn holds_all(metadata: &NamespaceMetadata) -> bool {
    metadata.options.aggregated().is_some_and(|(_, holds_all)| holds_all)
}

/// An unaggregated namespace that is not in the registry.
fn unregistered(id: u32, name: &str, options: StoreOptions) -> Namespace {
    let id = NamespaceId(id);
    let name = name.to_owned();
    Namespace {
        id,
        name,
        options,
        resolution: None,
        holds_all: false,
        registered: false,
        has_m3_dialect: false,
    }
}

fn namespace_of(metadata: &NamespaceMetadata, id: u32) -> Namespace {
    let retention = &metadata.options.retention;
    let options = StoreOptions {
        retention: Span(retention.period_ns),
        block: Span(retention.block_size_ns.max(BLOCK_MIN.0)),
        window: Some(Window {
            past: Span(retention.buffer_past_ns),
            future: Span(retention.buffer_future_ns),
            cold_writes: metadata.options.cold_writes_enabled,
            future_retention: Span(retention.future_period_ns),
        }),
    };

    Namespace {
        id: NamespaceId(id),
        name: metadata.name.clone(),
        options,
        resolution: resolution(metadata),
        holds_all: holds_all(metadata),
        registered: true,
        has_m3_dialect: metadata.options.has_m3_dialect(),
    }
}

/// The minimum block size in storage. The registry may specify shorter blocks; query results are
/// the same.
const BLOCK_MIN: Span = Span::from_s(60);

#[cfg(test)]
mod tests;
