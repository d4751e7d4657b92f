//! Bootstrap: a node restores from its peers the data that it has lost.
//!
//! An acknowledged sample may have been stored only on this node and on any one other replica. So
//! the node pulls from *all* other replicas of its shards, including replicas that a shard move has
//! frozen. It also pulls from replicas that have lost data themselves. They give what they have
//! left; otherwise two such nodes would wait for each other.

use super::Replica;
use super::loss::Losses;
use super::pull::Blocks;
use crate::cluster::peers::Backlog;
use crate::message::Message;
use crate::message::replica::{BootstrapScope, ReplicaError, ReplicaMessage, Unrecovered};
use crate::rpc::ListBlocks;
use m3_cluster::topology::Replica as ShardReplica;
use m3_dbnode::replica::{DigestRange, Period, SampleDigest, ShardDigests};
use m3_io::{CoreId, boxed};
use m3_metric::{NamespaceId, ShardSet};
use m3_shard::ShardRange;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Replica {
    /// Has all cores of this node copy the samples that they lack from all other replicas, and sync
    /// them to disk. Returns whether that has surely restored all of `scope`.
    #[boxed]
    pub async fn bootstrap(&self, scope: &BootstrapScope) -> Result<bool, ReplicaError> {
        let port = &self.cluster.port;
        let message = |reply| Message::Replica(ReplicaMessage::Bootstrap(scope.clone(), reply));
        let of_cores = port.call_all(message).await?;
        let of_cores = of_cores.into_iter().collect::<Result<Vec<_>, _>>()?;
        let BootstrapScope::Files(files) = scope else {
            return Ok(of_cores.iter().all(|core| !core.has_unknown));
        };

        let beyond_repair: Vec<_> = of_cores.into_iter().flat_map(|core| core.files).collect();
        for &file in files {
            let name = file.name.corrupt_name();
            let is_complete = !beyond_repair.contains(&file);
            let restored = |reply| ReplicaMessage::Restored { file, is_complete, reply };
            port.call_all(|reply| Message::Replica(restored(reply))).await?;
            if is_complete {
                tracing::info!(name, "restored the samples of a corrupt file from other replicas");
            } else {
                tracing::error!(name, "the block is corrupt on all replicas; responses say so");
            }
        }
        Ok(beyond_repair.is_empty())
    }

    /// The checksums of all samples that the node serves of a namespace, by shard.
    #[boxed]
    pub async fn checksums(
        &self,
        namespace: NamespaceId,
    ) -> Result<BTreeMap<u32, SampleDigest>, ReplicaError> {
        let mut sums: BTreeMap<u32, SampleDigest> = BTreeMap::new();
        let message = |reply| Message::Replica(ReplicaMessage::AllChecksums(namespace, reply));
        for of_core in self.cluster.port.call_all(message).await? {
            of_core?.into_iter().for_each(|(shard, sum)| *sums.entry(shard).or_default() += sum);
        }
        Ok(sums)
    }

    pub(super) async fn core_checksums(
        &self,
        namespace: NamespaceId,
    ) -> Result<ShardDigests, ReplicaError> {
        let count = self.cluster.layout().map_or(1, |layout| layout.topology.shard_count());
        let period =
            Period { namespace, first_ns: self.node.kept_from(namespace), last_ns: i64::MAX };
        let all = DigestRange {
            period,
            shards: Arc::new(ShardSet::all(count)),
            part: ShardRange::ALL,
            with_hidden: false,
        };
        Ok(self.node.digests.of_everything(&all).await?)
    }

    /// Copies the missing samples of this core's series in `scope` from all other replicas. Returns
    /// what could not be restored.
    pub(super) async fn bootstrap_core(
        &self,
        scope: BootstrapScope,
    ) -> Result<Unrecovered, ReplicaError> {
        let cluster = &self.cluster;
        let layout = cluster.placed_layout()?;
        let topology = &layout.topology;
        // Include shards whose move to this node is in its last step (frozen): the move may have
        // finished without this node knowing it yet.
        let is_own =
            |one: &ShardReplica| cluster.is_me(&one.instance) && (one.holds() || one.is_frozen);
        let own =
            (0..topology.shard_count()).filter(|at| topology.replicas(*at).iter().any(is_own));
        let own: Vec<u32> = own.collect();
        let holders = |shard: &u32| {
            let shard = *shard;
            topology.holders(shard).map(move |one| (&one.instance, shard))
        };
        let owners = cluster.sources(&layout, own.iter().flat_map(holders));
        if let Some((down, _)) = owners.iter().find(|(node, _)| !cluster.is_up(&node.id)) {
            return Err(ReplicaError::OwnerDown { node: Arc::clone(&down.id) });
        }
        let is_unknown = matches!(scope, BootstrapScope::Everything);
        let (mut backlog, mut files) = match scope {
            BootstrapScope::Everything => {
                self.node
                    .digests
                    .clear()
                    .await
                    .map_err(|error| error.to_string())
                    .map_err(ReplicaError::storage)?;
                (Backlog::EVERYTHING, Vec::new())
            }
            BootstrapScope::Files(files) => (Backlog::default(), files),
        };
        files.retain(|file| file.name.part.overlaps(self.node.digests.part()));
        for file in &files {
            self.node.files.exclude_corrupt(*file);
            backlog.add(file.block());
        }
        let mut corrupt = Vec::new();
        let cores = cluster.cores_of(&owners, topology.epoch());
        if backlog.is_everything {
            self.fetch_files(&cores).await?;
        }
        for core in cores {
            self.pull_backlog(&core, &backlog, Blocks::All).await?;
            // Ask the peer for its corrupt blocks only after copying, since reading them for the
            // copy may be what finds the corruption.
            let blocks = self
                .call(&core, ListBlocks { with_hidden: true, divides_periods: true })
                .await?
                .corrupt;
            corrupt.push((core.node.id, blocks));
        }
        // Only core 0 takes over the peers' pending jobs to recompute downsampled values. Such a
        // job covers the series of all cores, whichever core holds it.
        if backlog.is_everything && cluster.port.core() == CoreId::FIRST {
            let sources = owners.iter().map(|(node, _)| &node.id).collect();
            self.import_late(sources).await?;
        }

        let losses = Losses { me: &cluster.me.id, topology, shards: &own, of_peers: corrupt };
        files.retain(|file| losses.is_lost_everywhere(file.block()));
        Ok(Unrecovered { files, has_unknown: is_unknown && losses.may_lack_writes() })
    }
}
