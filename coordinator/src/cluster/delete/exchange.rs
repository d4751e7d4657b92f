//! Replicas take over the deletions that they have missed.
//!
//! A node sends another a digest of the deletions that it knows. If that one knows others, it
//! responds with all of its own. Nothing is remembered between two requests, so this also serves a
//! node that has lost its disk.

use crate::CoordinatorError;
use crate::cluster::Cluster;
use crate::message::DeleteJob;
use crate::polls::Polled;
use crate::rpc::{DeletionList, ListDeletions};
use m3_io::{BoxFuture, join_all, time};
use m3_metric::Timestamp;
use m3_shard::tombstones::Deletion;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);

/// A digest that ignores the order. Releases that hash differently only exchange more.
fn digest(deletions: &[Deletion]) -> u64 {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    deletions.iter().map(|one| hasher.hash_one(one)).fold(0, u64::wrapping_add)
}

impl Cluster {
    /// The deletions that still concern samples, in all namespaces.
    fn deletions(&self) -> Vec<Deletion> {
        let node = &self.node;
        let ids = node.catalog().storage().into_iter().map(|(id, _)| id);
        ids.flat_map(|id| node.deleter.deletions(id, (node.retention.gone_before(id), i64::MAX)))
            .collect()
    }

    fn has_missed(&self, deletion: &Deletion) -> bool {
        let Deletion { namespace, cover, .. } = *deletion;
        self.node.store().namespace(namespace).is_some()
            && cover.to_ns >= self.node.retention.gone_before(namespace)
            && !deletion.is_among(&self.node.deleter.tombstones(namespace))
    }

    /// The deletions that this node knows, or none if they have the digest `known`.
    pub(crate) fn deletions_unless(&self, known: u64) -> DeletionList {
        let own = self.deletions();
        DeletionList { deletions: if known == digest(&own) { Vec::new() } else { own } }
    }

    /// Carries out the deletions that `peer` knows and this node has missed, durably and on all
    /// cores. Any core may call it.
    ///
    /// # Errors
    /// The peer does not respond, or a deletion fails.
    pub(crate) async fn take_deletions(&self, peer: &Arc<str>) -> Result<(), CoordinatorError> {
        let request = ListDeletions { digest: digest(&self.deletions()) };
        let mut missed = self.call(peer, request, time::now().plus(TIMEOUT)).await?.deletions;
        missed.retain(|one| self.has_missed(one));
        if missed.is_empty() {
            return Ok(());
        }

        // Several peers may report the same deletion at once.
        let _one = self.taking_deletions.acquire(1).await;
        missed.retain(|one| self.has_missed(one));

        // Those of one request are carried out together.
        for same in missed.chunk_by(|a, b| (a.namespace, a.cover) == (b.namespace, b.cover)) {
            let Deletion { namespace, cover, .. } = same[0];
            let job = DeleteJob {
                namespaces: vec![namespace],
                selectors: same.iter().map(|one| one.matchers.clone()).collect(),
                start_ms: Timestamp(cover.from_ns).to_ms(),
                end_ms: Timestamp(cover.to_ns).to_ms(),
                stamp_ms: cover.stamp_ms,
            };
            self.delete_here(job).await?;
        }

        Ok(())
    }

    /// Takes the deletions of all nodes that are up, at the same time.
    pub(crate) async fn take_all_deletions(&self) {
        let peers = self.others();
        join_all(peers.iter().map(|peer| self.fetch(peer))).await;
    }
}

impl Polled for Cluster {
    fn own_digest(&self) -> Option<u64> {
        Some(digest(&self.deletions()))
    }

    fn is_current(&self, _: &str, digest: u64) -> bool {
        self.own_digest() == Some(digest)
    }

    fn fetch<'a>(&'a self, peer: &'a Arc<str>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(layout) = self.layout() else { return };
            let has_shards = |node| layout.topology.storing().any(|id| id == node);
            if !has_shards(&self.me.id) || !has_shards(peer) {
                return;
            }

            match self.take_deletions(peer).await {
                // The links log nodes that fail.
                Ok(()) | Err(CoordinatorError::NodeFailed { .. }) => {}
                Err(error) => tracing::warn!(%peer, %error, "a missed deletion is not carried out"),
            }
        })
    }
}
