//! The latest deletions of a site (`cluster/FORMAT.md`).
//!
//! Selectors may name what was deleted, so only a site that takes part in forwarding keeps them. A
//! key says that the site has received forwarded samples, since no setting does.

use super::cluster_store::ClusterStore;
use m3_cluster::{Error, Kv, Scope};
use m3_io::time;
use m3_state::message::Deletion;
use std::time::Duration;

/// The deletions that are kept.
const DELETIONS_MAX: usize = 256;
/// How long a change waits for etcd.
const STORED_WITHIN: Duration = Duration::from_secs(2);
/// Sorts after the keys of deletions, which end in digits.
const RECEIVES: &str = "receives";

pub(in crate::node) struct DeletionLog<'a> {
    /// The store for changes.
    kv: &'a dyn Kv,
    /// The store for reads.
    copy: &'a dyn Kv,
    prefix: String,
}

impl<'a> DeletionLog<'a> {
    pub(super) fn new(own: &'a dyn Kv, cluster: Option<&'a ClusterStore>) -> Self {
        match cluster {
            Some(shared) => Self {
                kv: shared.etcd(),
                copy: &shared.store,
                prefix: shared.scope.deletions_prefix(),
            },
            None => Self { kv: own, copy: own, prefix: Scope::default().deletions_prefix() },
        }
    }

    /// Records a deletion, with its selectors if the site `has_targets` or has received forwarded
    /// samples.
    pub(in crate::node) async fn record_deletion(&self, mut deletion: Deletion, has_targets: bool) {
        let Self { kv, copy, prefix } = self;
        let record = async {
            let known = copy.list(prefix).await?;
            if !has_targets && !known.iter().any(|(key, _)| key.ends_with(RECEIVES)) {
                deletion.selectors.clear();
            }

            let bytes = serde_json::to_vec(&deletion).expect("texts and numbers are JSON");
            kv.set(&format!("{prefix}{:020}", deletion.at_ns), bytes).await?;
            for (key, _) in &known[..known.len().saturating_sub(DELETIONS_MAX)] {
                kv.delete(key).await?;
            }
            Ok::<_, Error>(())
        };
        if !matches!(time::timeout(STORED_WITHIN, record).await, Ok(Ok(()))) && has_targets {
            tracing::warn!(
                "a deletion cannot be recorded, so the backlog of another site may bring its \
                 samples back: repeat it when etcd and the other sites have caught up"
            );
        }
    }

    /// The deletions that cover samples from `from_ms` on, and whether the store knows that the
    /// site receives forwarded samples.
    pub(in crate::node) async fn deletions_since(&self, from_ms: i64) -> (Vec<Deletion>, bool) {
        let Self { copy, prefix, .. } = self;
        let Ok(Ok(known)) = time::timeout(STORED_WITHIN, copy.list(prefix)).await else {
            return (Vec::new(), true);
        };
        let all = known.iter().filter_map(|(_, found)| serde_json::from_slice(&found.value).ok());
        let is_receiving = known.iter().any(|(key, _)| key.ends_with(RECEIVES));
        (all.filter(|one: &Deletion| one.end_ms >= from_ms).collect(), is_receiving)
    }

    /// Records that the site receives forwarded samples. After a failure the next ones do.
    pub(in crate::node) async fn record_receiving(&self) {
        let Self { kv, prefix, .. } = self;
        let key = format!("{prefix}{RECEIVES}");
        let _ = time::timeout(STORED_WITHIN, kv.set(&key, Vec::new())).await;
    }
}
