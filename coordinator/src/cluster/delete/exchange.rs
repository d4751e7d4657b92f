//! Replicas take over the deletions that they have missed.
//!
//! A node sends another a digest of the deletions that it knows. If that one knows others, it
//! answers with all of its own. Nothing is remembered between two questions, so this also serves a
//! node that has lost its disk.

use crate::cluster::Cluster;
use crate::cluster::answer::{Failure, join, split};
use crate::message::DeleteJob;
use crate::{Coordinator, CoordinatorError};
use m3_io::time;
use m3_metric::Timestamp;
use m3_peer::Question;
use m3_shard::tombstones::Deletion;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

/// The kind of the question: tell all deletions, unless they have this digest.
pub(in crate::cluster) const DELETIONS: u8 = 80;

/// How often a node asks the others.
const ASK_EVERY: Duration = Duration::from_secs(1);
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Does not depend on their order. Releases that hash differently just tell each other more.
fn digest(deletions: &[Deletion]) -> u64 {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    deletions.iter().map(|one| hasher.hash_one(one)).fold(0, u64::wrapping_add)
}

impl Cluster {
    /// The deletions that still concern samples, in all namespaces.
    fn deletions(&self) -> Vec<Deletion> {
        let node = &self.node;
        let ids = node.catalog().storage().into_iter().map(|(id, _)| id);
        ids.flat_map(|id| node.deletions(id, (node.gone_before(id), i64::MAX))).collect()
    }

    fn has_missed(&self, deletion: &Deletion) -> bool {
        let Deletion { namespace, cover, .. } = *deletion;
        self.node.store().namespace(namespace).is_some()
            && cover.to_ns >= self.node.gone_before(namespace)
            && !deletion.is_among(&self.node.tombstones(namespace))
    }

    pub(in crate::cluster) fn tell_deletions(&self, question: Question) {
        let own = self.deletions();
        match split::<u64>(&question.body) {
            Ok((known, _)) => {
                question.answer(join(&if known == digest(&own) { Vec::new() } else { own }));
            }
            Err(error) => question.refuse(error.to_string()),
        }
    }

    /// Carries out the deletions that `peer` knows and this node has missed, durably and on all
    /// cores. Any core may call it.
    ///
    /// # Errors
    /// The peer does not answer, or a deletion fails.
    pub async fn take_deletions(&self, peer: &Arc<str>) -> Result<(), CoordinatorError> {
        let known = join(&digest(&self.deletions()));
        let answer = self.ask(peer, DELETIONS, known, time::now().plus(ANSWER_WITHIN)).await?;
        let told = split::<Vec<Deletion>>(&answer).map_err(|error| Failure::node(peer, error));
        let (mut missed, _) = told?;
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

    /// The same with every node that is up, if this one has shards.
    pub(crate) async fn take_all_deletions(&self) {
        let Some(layout) = self.layout() else { return };
        let ids = || layout.members.iter().map(|member| &member.id);
        if !ids().any(|id| self.is_me(id)) {
            return;
        }
        for peer in ids().filter(|id| !self.is_me(id) && self.is_up(id)) {
            match self.take_deletions(peer).await {
                // Links tell of nodes that fail.
                Ok(()) | Err(CoordinatorError::NodeFailed { .. }) => {}
                Err(error) => tracing::warn!(%peer, %error, "a missed deletion is not carried out"),
            }
        }
    }
}

impl Coordinator {
    /// As [`Cluster::take_deletions`], if the node is in a cluster.
    ///
    /// # Errors
    /// The peer does not answer, or a deletion fails.
    pub async fn take_deletions(&self, peer: &Arc<str>) -> Result<(), CoordinatorError> {
        let Some(cluster) = self.cluster() else { return Ok(()) };
        cluster.take_deletions(peer).await
    }

    /// Takes over missed deletions as long as the node runs. One core does so.
    pub async fn take_deletions_always(&self) {
        loop {
            time::sleep(ASK_EVERY).await;
            if let Some(cluster) = self.cluster() {
                cluster.take_all_deletions().await;
            }
        }
    }
}
