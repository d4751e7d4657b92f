//! Rules for aggregated namespaces: the documents that the R2 endpoints change, and their compiled
//! form.
//!
//! Reading order: [`view`] (rules as clients see them), `document` (the stored rules of a namespace
//! and their history), `store` (both kinds of documents in the KV store), `convert` (rules as the
//! aggregator takes them), [`CurrentRules`] and [`CompiledRules`] (what the node follows),
//! [`report`]. The endpoints are in `admin/rules.rs`.
//!
//! A rule namespace is unrelated to storage namespaces. A series belongs to the one named by its
//! `__m3_namespace__` label, or else to `default`.
//!
//! Invariants: a rule is stored only if it can be executed. Deleting keeps the history.

mod compiled;
pub(crate) mod convert;
pub(crate) mod document;
pub mod report;
pub(crate) mod store;
pub mod view;

use m3_io::boxed;
use m3_metric::StoragePolicy;

use crate::documents::Scope;
use crate::kv::Kv;
use crate::namespace::{Aggregation, Registry};
use crate::{AdminError, Error};

pub use compiled::{CompiledRules, NAMESPACE_LABEL};

/// The namespace of series that name none.
pub const NAMESPACE_DEFAULT: &str = "default";

impl From<view::BadBody> for AdminError {
    fn from(error: view::BadBody) -> Self {
        Self::bad_request(error)
    }
}

/// The live rules of all live rule namespaces, and the storage policies available to them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CurrentRules {
    /// By namespace, in the order in which they were created.
    pub sets: Vec<view::RuleSet>,
    /// The aggregated namespaces.
    pub policies: Policies,
}

/// The storage policies of the aggregated namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policies {
    /// The policies of all aggregated namespaces.
    pub all: Vec<StoragePolicy>,
    /// The policies of the namespaces that store every series (`downsample.all`).
    pub automatic: Vec<StoragePolicy>,
}

impl Policies {
    fn of(registry: &Registry) -> Self {
        let mut policies = Self::default();
        for options in registry.namespaces.values() {
            for aggregation in options.aggregations.iter().flatten() {
                let Aggregation::Aggregated { resolution_ns, downsample_all } = *aggregation else {
                    continue;
                };
                let retention_ns = options.retention.period_ns;
                let policy = StoragePolicy { resolution_ns, retention_ns };
                policies.all.push(policy);
                if downsample_all {
                    policies.automatic.push(policy);
                }
            }
        }

        policies
    }
}

impl CurrentRules {
    /// Loads the rules of the environment that the node serves.
    #[boxed]
    pub async fn load(kv: &dyn Kv) -> Result<Self, Error> {
        let scope = Scope::default();
        let store = store::RuleStore { kv, scope: &scope };
        let (registry, _) = Registry::load_versioned(kv, &scope).await?;
        let (list, _) = store.namespaces().await?;
        let mut sets = Vec::new();
        for namespace in list.namespaces.iter().filter(|namespace| !namespace.tombstoned) {
            if let Some((document, version)) = store.find(&namespace.id).await? {
                sets.push(document.view(version));
            }
        }

        Ok(Self { sets, policies: Policies::of(&registry) })
    }
}
