//! Compares a period with a peer, and stores what only the peer has.
//!
//! The shards whose checksums differ are processed in *slices* of bounded memory. For each, this
//! core sends a digest of each of its series, and the peer returns the series whose digests differ.
//! Their missing samples are stored like any write, so the index, downsampling and the result cache
//! are updated too.

use super::Replica;
use super::files::source_of;
use crate::CoordinatorError;
use crate::cluster::peers::{Backlog, PeerCore};
use crate::message::Message;
use crate::message::bucket::{Adoption, BucketRequest};
use crate::message::replica::{ReplicaError, ReplicaMessage};
use crate::rpc::{GetChecksums, JournalEntry, ListBlocks, PullSeries, Recipient};
use m3_cluster::topology::WriteLevel;
use m3_dbnode::replica::{DigestRange, Period, ShardDigests};
use m3_dbnode::request::{Destination, Origin, WriteJob};
use m3_io::budget::{MemoryReservation, Share};
use m3_io::time::Monotonic;
use m3_io::{CoreId, Epoch, spawn_join, time};
use m3_metric::{NamespaceId, ShardSet, Span, WriteBatch};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The memory that the samples of one slice take, if this core lacks all of them.
const SLICE_BYTES_MAX: u64 = 8 << 20;
/// The size to which slices shrink while little memory is free.
const SLICE_BYTES_MIN: u64 = 1 << 20;
/// The most slices into which one shard of one block is divided.
const SLICES_MAX: u64 = 4095;
/// Samples younger than this may still be on their way to some replicas, so replicas are expected
/// to differ in them.
pub(super) const IN_FLIGHT_FOR: Span = Span::from_s(60);

/// Which of a peer's data a pull covers: only what queries see, or also what retention hides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blocks {
    /// Only the data that queries see. Replicas free hidden blocks at different times, so a
    /// catch-up that included them would bring them back. If they become visible again, everything
    /// is compared again.
    Visible,
    /// Also those that are hidden but still recoverable (decision 0026), for a replica that takes
    /// the place of another copy.
    All,
}

impl Replica {
    /// Copies all samples that the peer has and this core lacks in the time ranges of `backlog`,
    /// newest first, and syncs them to disk.
    pub(super) async fn pull_backlog(
        &self,
        from: &PeerCore,
        backlog: &Backlog,
        blocks: Blocks,
    ) -> Result<(), ReplicaError> {
        // Apply the peer's deletions here first. Otherwise samples that the peer has deleted, and
        // this node still has, would look like a difference.
        self.cluster.take_deletions(&from.node.id).await?;

        // The peer may move samples from its disk to the bucket while they are being copied. So
        // both before and after, have this node also serve the peer's objects. An error here is
        // returned only at the end, so that recent samples are copied even if the bucket is down.
        let adopted = self.adopt_objects(from, backlog, blocks).await;

        let settled_ns = self.node.now_ns().saturating_sub(IN_FLIGHT_FOR.0);
        let received = match backlog.is_everything {
            true => self.received_blocks(from).await?,
            false => BTreeSet::new(),
        };
        let list = ListBlocks { with_hidden: blocks == Blocks::All, divides_periods: true };
        let held = self.call(from, list).await?.held;

        // If retention rules downsample, also compare the raw samples that they hide. A rule hides
        // old raw samples once their downsampled value exists. But if this core has missed one of
        // those samples, that value may be wrong and must be recomputed.
        let downsamples =
            self.node.catalog().retentions.as_ref().is_some_and(|all| all.downsamples());
        let series = if downsamples && !backlog.is_everything { Blocks::All } else { blocks };

        for block in held.into_iter().filter(|block| !received.contains(block)) {
            // Compare the last minute separately. Otherwise one sample in flight would cause its
            // whole series to be sent.
            let young = Period { first_ns: settled_ns, ..block };
            let settled = Period { last_ns: settled_ns.saturating_sub(1), ..block };
            let pieces = if backlog.is_everything { &[young, settled][..] } else { &[block] };
            for period in pieces.iter().filter_map(|p| p.within(block)).flat_map(|p| backlog.of(p))
            {
                let _one = self.comparison.acquire(1).await;
                let differing = self.compare(from, period, series).await?;
                self.pull(from, period, series, &differing).await?;
            }
        }

        adopted?;
        self.adopt_objects(from, backlog, blocks).await?;

        // Sync even if nothing was pulled: samples that were found equal may have arrived a moment
        // ago, and not be durable yet.
        self.node.synced().await.map_err(|error| error.to_string()).map_err(ReplicaError::storage)
    }

    /// Has this node also serve (adopt) the objects that a peer has in the bucket for the time
    /// ranges of `backlog`. Returns whether both nodes then have the same objects, and no local
    /// copies of them.
    pub(super) async fn adopt_objects(
        &self,
        from: &PeerCore,
        backlog: &Backlog,
        blocks: Blocks,
    ) -> Result<bool, ReplicaError> {
        if self.node.bucket().is_none() {
            return Ok(true);
        }
        let with_hidden = blocks == Blocks::All;
        let backlog = backlog.clone();
        let is_pulled = Box::new(move |period| !backlog.of(period).is_empty());
        let adoption = Adoption { source: source_of(from), is_pulled, with_hidden };
        let request = |reply| BucketRequest::Adopt(Box::new(adoption), reply).into();
        self.cluster.port.call(CoreId::FIRST, request).await?.map_err(ReplicaError::storage)
    }

    /// Compares the checksums of `period` with a peer. Returns the peer's checksums of the shards
    /// that differ.
    pub(super) async fn compare(
        &self,
        with: &PeerCore,
        period: Period,
        blocks: Blocks,
    ) -> Result<ShardDigests, ReplicaError> {
        let namespace = period.namespace;
        if self.node.store().namespace(namespace).is_none() {
            let is_gone = namespace.0 < self.node.catalog().numbers_below;
            return is_gone.then(Vec::new).ok_or(ReplicaError::UnknownNamespace { namespace });
        }

        let with_hidden = blocks == Blocks::All;
        let here =
            DigestRange { period, shards: Arc::clone(&with.shards), part: with.part, with_hidden };
        let range = DigestRange { part: self.node.digests.part(), ..here.clone() };
        let mut theirs = self.call(with, GetChecksums { range, with_hidden }).await?.by_shard;
        if !theirs.is_empty() {
            let own = self.node.digests.by_shard(&here).await?;
            theirs.retain(|(shard, sum)| {
                let found = own.binary_search_by_key(shard, |(shard, _)| *shard);
                with.shards.contains(*shard) && !found.is_ok_and(|at| own[at].1 == *sum)
            });
        }
        Ok(theirs)
    }

    /// Copies from the peer the samples of `period` that this core lacks, in the shards whose
    /// checksums are `differing`. Returns how many series differed.
    pub(super) async fn pull(
        &self,
        from: &PeerCore,
        period: Period,
        blocks: Blocks,
        differing: &ShardDigests,
    ) -> Result<u64, ReplicaError> {
        let with_hidden = blocks == Blocks::All;
        let slice_bytes = self.slice_bytes();
        let mut series = 0;
        for shards in slices(differing, from.shards.of(), slice_bytes) {
            let _one = self.transfer.acquire(1).await;
            let _reserved = self.reserve(slice_bytes)?;
            let here =
                DigestRange { period, shards: Arc::new(shards), part: from.part, with_hidden };
            series += self.pull_slice(from, &here).await?;
        }
        Ok(series)
    }

    /// A size for slices that leaves as much memory for reads as it takes. A pull reads this core's
    /// samples while it holds its reservation. If no memory were left for that, it would fail at
    /// each attempt, and so would all queries meanwhile.
    fn slice_bytes(&self) -> u64 {
        let memory = &self.cluster.shared.storage.memory;
        let fits =
            |bytes| memory.has_room_after_flushes(2 * bytes + memory.share(Share::WriteRoom));

        let mut bytes = SLICE_BYTES_MAX;
        while bytes > SLICE_BYTES_MIN && !fits(bytes) {
            bytes /= 2;
        }
        bytes
    }

    async fn pull_slice(&self, from: &PeerCore, here: &DigestRange) -> Result<u64, ReplicaError> {
        let begun = time::now();
        let digests = self.node.digests.series_digests(here).await?;
        self.stats.borrow_mut().digest_bytes += size_of_val(&*digests) as u64;

        let range = DigestRange { part: self.node.digests.part(), ..here.clone() };
        let theirs =
            self.call(from, PullSeries { range, digests, with_hidden: here.with_hidden }).await?;
        self.stats.borrow_mut().pulled_bytes += theirs.as_bytes().len() as u64;
        if !theirs.as_bytes().is_empty() {
            let lacking = self.node.digests.missing_samples(here, &theirs).await?;
            self.store_pulled(from, here.period.namespace, lacking).await?;
            self.pace(theirs.as_bytes().len() as u64, begun).await?;
        }
        Ok(theirs.iter().count() as u64)
    }

    async fn store_pulled(
        &self,
        from: &PeerCore,
        namespace: NamespaceId,
        WriteBatch { samples, buffer, .. }: WriteBatch,
    ) -> Result<(), ReplicaError> {
        let period = Period::of_samples(namespace, samples.as_slice());
        // During a bootstrap or a shard move, the samples' downsampling windows were computed long
        // ago. `Origin::Copy` keeps them from being recomputed.
        let origin = if self.cluster.is_complete(&self.cluster.me.id) && !from.is_move {
            Origin::Replica
        } else {
            Origin::Copy
        };

        // Forwarding to remote write targets reads from a majority of the replicas. If writes need
        // a majority too, the two overlap, so forwarding finds these samples on another replica and
        // they need not be sent again.
        let is_majority =
            matches!(self.cluster.levels().write, WriteLevel::Majority | WriteLevel::All);
        let is_forwarded = is_majority || origin == Origin::Copy;
        let to = Destination { is_forwarded, ..Destination::new(namespace, origin) };
        let job = WriteJob { to, samples, buffer: Arc::new(buffer), epoch: Epoch::default() };
        let node = Rc::clone(&self.node);
        let pending = spawn_join(async move { node.run_write_job(job).await });
        let response = Some(pending.await).filter(|response| response.panicked.is_none());
        if origin == Origin::Copy && self.node.catalog().downsampling.is_made_of(namespace) {
            // The downsampler's running aggregates in memory lack the copied samples, which may
            // fall into windows that are not computed yet. Make it read those windows from storage.
            let windows = &self.node.windows;
            windows.with_downsampler(|downsampler| downsampler.doubt_until(period.last_ns));
        }

        let counts = response.ok_or(CoordinatorError::Stopping)?.counts;
        if counts.accepted > 0 {
            self.stats.borrow_mut().pulled_samples += counts.accepted;
            if origin == Origin::Copy {
                self.stats.borrow_mut().copied_samples += counts.accepted;
            }
            self.notify_peers(from, period);
        }

        let failure = counts.unavailable.last.or(counts.retryable.last).or(counts.exhausted.last);
        failure.map_or(Ok(()), |why| Err(ReplicaError::storage(why)))
    }

    /// Records in the journal, the list of recent writes that peers read, that samples in the time
    /// range `period` were copied from `source`. The other peers then compare that range with this
    /// core: they may be unable to reach `source`. The source is told to compare only after it has
    /// restarted, since it may not have synced the samples. Nothing is recorded during a shard
    /// move, after which all replicas compare everything anyway.
    pub(super) fn notify_peers(&self, source: &PeerCore, period: Period) {
        let Some(layout) = self.cluster.layout().filter(|_| !source.is_move) else { return };
        let others = self.cluster.peer_cores(&layout).into_iter().filter(|core| core != source);
        let others = others.map(|core| Recipient::new(&core.node, CoreId(core.part.number)));
        let owners = self.cluster.co_owners(&layout);
        let later = owners.iter().map(|(node, _)| Recipient::after_restart(node));
        self.cluster.record(
            JournalEntry { batch: None, period },
            others.chain(later).collect(),
            None,
        );
    }

    /// Throttles transfers between replicas: sleeps until the transfer of `bytes`, which began at
    /// `begun`, no longer exceeds the node's limit on bytes per second.
    pub(super) async fn pace(&self, bytes: u64, begun: Monotonic) -> Result<(), ReplicaError> {
        if let Some(nanos) = bytes.saturating_mul(1_000_000_000).checked_div(self.rate_max.get()) {
            let pace = |reply| ReplicaMessage::Pace(begun, Duration::from_nanos(nanos), reply);
            let until = self.cluster.port.call(CoreId::FIRST, |to| Message::Replica(pace(to)));
            time::sleep_until(until.await?).await;
        }
        Ok(())
    }

    /// Reserves memory for what another replica sends.
    pub(super) fn reserve(&self, bytes: u64) -> Result<MemoryReservation, ReplicaError> {
        self.cluster.shared.storage.memory.budget().reserve(bytes).ok_or_else(|| {
            self.node.flusher.update_pending_release();
            ReplicaError::NoMemory
        })
    }
}

/// Divides the shards in `sums`, out of `count` shards in all, into slices of about
/// `slice_bytes`. Small shards share a slice. A large shard is split by series hash, as if the
/// placement had a multiple of `count` shards.
fn slices(sums: &ShardDigests, count: u32, slice_bytes: u64) -> impl Iterator<Item = ShardSet> {
    let mut shared = Vec::<ShardSet>::new();
    let mut room = 0;
    for (shard, sum) in sums.iter().filter(|(_, sum)| sum.bytes <= slice_bytes) {
        if sum.bytes >= room {
            shared.push(ShardSet::new(count));
            room = slice_bytes;
        }
        room -= sum.bytes;
        shared.last_mut().expect("the first shard finds no room").insert(*shard);
    }

    let large = sums.iter().filter(move |(_, sum)| sum.bytes > slice_bytes);
    shared.into_iter().chain(large.flat_map(move |(shard, sum)| {
        // Use an odd number. An even number could split by the same hash bits that assign series to
        // cores, and most slices would be empty on this core.
        let cuts = (sum.bytes.div_ceil(slice_bytes) | 1).min(SLICES_MAX) as u32;
        let cuts = cuts.min(u32::MAX / count);
        (0..cuts).map(move |cut| {
            let mut slice = ShardSet::new(count * cuts);
            slice.insert(shard + count * cut);
            slice
        })
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_dbnode::replica::SampleDigest;
    use m3_testing::Random;

    #[test]
    fn each_series_of_a_differing_shard_is_in_one_slice() {
        let mut random = Random::new("each_series_is_in_one_slice");
        for _ in 0..50 {
            let count = 1 + random.below(70_u32);
            let slice_bytes = random.of(&[SLICE_BYTES_MIN, SLICE_BYTES_MAX]);
            let sum = |shard| {
                let most = random.of(&[100, slice_bytes, 9 * slice_bytes]);
                (shard, SampleDigest { bytes: random.below(most), ..SampleDigest::default() })
            };
            let sums: ShardDigests = (0..count).step_by(2).map(sum).collect();
            let slices: Vec<_> = slices(&sums, count, slice_bytes).collect();
            let bytes: u64 = sums.iter().map(|(_, sum)| sum.bytes).sum();
            assert!(slices.len() as u64 >= bytes.div_ceil(slice_bytes));

            for hash in (0..200).map(|_| random.below(u32::MAX)) {
                let found = slices.iter().filter(|slice| slice.contains_hash(hash)).count();
                assert_eq!(found, usize::from((hash % count).is_multiple_of(2)));
            }
        }
    }
}
