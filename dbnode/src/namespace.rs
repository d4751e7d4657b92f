//! A namespace as storage sees it.

use m3_metric::{NamespaceId, Span, StoragePolicy};
use m3_shard::StoreOptions;

#[derive(Clone, Debug, PartialEq)]
pub struct Namespace {
    /// The namespace's number in files and messages.
    pub id: NamespaceId,
    pub name: String,
    pub options: StoreOptions,
    /// The resolution of an aggregated namespace; `None` is unaggregated.
    pub resolution: Option<Span>,
    /// Whether every series is downsampled into this namespace, not only those that a rule selects.
    pub holds_all: bool,
    /// Whether the namespace is in the registry.
    pub registered: bool,
    /// Whether queries have M3's semantics, unless the node's configuration decides.
    pub has_m3_dialect: bool,
}

impl Namespace {
    /// The resolution and retention of an aggregated namespace.
    #[must_use]
    pub fn policy(&self) -> Option<StoragePolicy> {
        let resolution_ns = self.resolution?.0;
        Some(StoragePolicy { resolution_ns, retention_ns: self.options.retention.0 })
    }
}
