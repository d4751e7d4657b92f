//! Copies whole block files from peers, so that the sample-by-sample pull that follows has little
//! left to do (decision 0042).
//!
//! A *group* is the files of one block that have the same shard range. Each core goes through a
//! peer's groups that may contain its series. It hands each missing group to the local core that
//! keeps the files of that shard range, and waits for it. So the node fetches each group only once.
//!
//! Invariant: this is only an optimization, since the pull copies whatever is missing. The
//! exception is [`Replica::received_blocks`], which the pull skips: it must never list a block of
//! which the peer has more samples.

use super::Replica;
use crate::cluster::layout::Member;
use crate::cluster::peers::PeerCore;
use crate::message::Message;
use crate::message::replica::{FileSource, ReplicaError, ReplicaMessage};
use crate::rpc::{GetChecksums, ListFiles, OfferFiles, ReadPiece};
use m3_dbnode::replica::files::{FileGroup, FileOffer, PIECE_BYTES_MAX};
use m3_dbnode::replica::{DigestRange, Period};
use m3_dbnode::storage::{ReceivedFiles, TransferError};
use m3_io::{CoreId, Notify, Semaphore, spawn_join, time};
use m3_metric::ShardSet;
use m3_shard::block::PIECE_ALIGN;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

/// The most pieces (byte ranges of files) of one group that are requested but not yet written.
const PIECES_IN_FLIGHT: usize = 8;
/// The most groups that a core fetches at a time, each from another peer.
const GROUPS_AT_ONCE: usize = 4;

/// A core's transfers of block files.
pub(super) struct Fetches {
    /// The blocks that are being fetched. A block is fetched from one peer at a time, since another
    /// peer may offer the same shards.
    blocks: RefCell<BTreeSet<Period>>,
    block_done: Notify,
    groups: Semaphore,
    /// Held while files are fetched for a catch-up or a bootstrap. If both ran at once, they would
    /// count the same files twice in `bytes_left`.
    restoring: Semaphore,
    pub(super) bytes_left: Cell<u64>,
}

impl Default for Fetches {
    fn default() -> Self {
        let groups = Semaphore::new(GROUPS_AT_ONCE);
        let restoring = Semaphore::new(1);
        Self {
            blocks: RefCell::default(),
            block_done: Notify::default(),
            groups,
            restoring,
            bytes_left: Cell::default(),
        }
    }
}

/// A group of files that is yet to be fetched. Its estimated size is part of the bytes `left` until
/// this value is dropped.
struct Planned<'a> {
    from: &'a PeerCore,
    group: FileGroup,
    bytes: u64,
    left: &'a Cell<u64>,
}

impl Drop for Planned<'_> {
    fn drop(&mut self) {
        self.left.update(|left| left.wrapping_sub(self.bytes));
    }
}

pub(super) fn source_of(peer: &PeerCore) -> FileSource {
    let PeerCore { node, part, shards, epoch, is_move } = peer.clone();
    let Member { id, incarnation, .. } = node;
    FileSource { id, incarnation, part, shards, epoch: epoch.get(), is_move }
}

pub(crate) fn peer_of(source: &FileSource) -> PeerCore {
    let FileSource { id, incarnation, part, shards, epoch, is_move } = source.clone();
    let node = Member { id, incarnation, cores: part.of, is_local: false };
    PeerCore { node, part, shards, epoch: Cell::new(epoch), is_move }
}

impl Replica {
    /// Applies the deletions of `peers`, and fetches their block files that this core lacks. If
    /// several peers have a shard, the first of them sends its files.
    pub(super) async fn fetch_files(&self, peers: &[PeerCore]) -> Result<(), ReplicaError> {
        let _one = match peers.iter().all(|peer| peer.is_move) {
            true => None,
            false => Some(self.fetches.restoring.acquire(1).await),
        };
        let mut plan = Vec::new();
        for (at, from) in peers.iter().enumerate() {
            self.cluster.take_deletions(&from.node.id).await?;
            let groups = self.list_groups(from).await?;
            plan.extend(self.plan_groups(from, &peers[..at], groups));
        }

        for planned in plan {
            let from = planned.from;
            let group = planned.group;
            let wanted = Arc::new(self.lacking_shards(from, &group).await?);
            if !wanted.is_empty() {
                let job = Box::new((source_of(from), group, wanted));
                let message = |reply| Message::Replica(ReplicaMessage::FetchGroup(job, reply));
                self.cluster.port.call(self.cores_of(&group).0, message).await??;
            }
        }

        Ok(())
    }

    /// The first and the last core of this node that have shards in the shard range of a `group` of
    /// block files.
    fn cores_of(&self, group: &FileGroup) -> (CoreId, CoreId) {
        self.cluster.shared.storage.shards.cores_of(group.part)
    }

    /// Lists a peer's block files that may have series of this core, grouped by block and shard
    /// range.
    async fn list_groups(&self, from: &PeerCore) -> Result<Vec<FileGroup>, ReplicaError> {
        let mut groups = self.call(from, ListFiles { objects_unless: None }).await?.groups;
        let core = self.cluster.port.core();
        let shards = self.cluster.shared.storage.shards;
        groups.retain(|group| group.part.concerns(core, shards));
        Ok(groups)
    }

    /// Estimates how many bytes this core will fetch from the peer `from`, for each of its `groups`
    /// (the files of one block and shard range). Shards that the peers in `before` provide are not
    /// counted.
    fn plan_groups<'a>(
        &'a self,
        from: &'a PeerCore,
        before: &[PeerCore],
        groups: Vec<FileGroup>,
    ) -> Vec<Planned<'a>> {
        let held = self.cluster.layout().map(|layout| layout.topology.held_by(&from.node.id).len());
        let held = u64::from(held.unwrap_or_default().max(from.shards.len()).max(1));
        let others: Vec<_> = before.iter().filter(|peer| peer.node != from.node).collect();
        let is_first = |shard: &u32| others.iter().all(|peer| !peer.shards.contains(*shard));
        let has_listed = |group: &FileGroup| {
            before.iter().any(|peer| peer.node == from.node && peer.part.overlaps(group.part))
        };

        let plan = |group: FileGroup| {
            let is_own = self.cores_of(&group).0 == self.cluster.port.core() && !has_listed(&group);
            let new = self.node.transfers.not_received(from.node.incarnation, &group, &from.shards);
            let count = if is_own { new.iter().filter(is_first).count() as u64 } else { 0 };
            let bytes = group.bytes / held * count;
            let left = &self.fetches.bytes_left;
            left.update(|left| left.wrapping_add(bytes));
            Planned { from, group, bytes, left }
        };
        groups.into_iter().map(plan).collect()
    }

    /// The shards for which it is worth fetching a `group` of a peer's block files whole: those of
    /// which this core has less than half of the samples. The other shards are later copied sample
    /// by sample.
    async fn lacking_shards(
        &self,
        from: &PeerCore,
        group: &FileGroup,
    ) -> Result<ShardSet, ReplicaError> {
        let transfers = &self.node.transfers;
        let period = group.block;
        let mut lacking = ShardSet::new(from.shards.of());
        if self.node.store().namespace(period.namespace).is_none() {
            return Ok(lacking);
        }

        let new = transfers.not_received(from.node.incarnation, group, &from.shards);
        if new.is_empty() || !transfers.had_samples(period) {
            return Ok(new);
        }

        // Comparing sample counts costs little: both nodes cache the checksums of each block, and
        // the sample-by-sample copy that follows needs them anyway.
        let shards = Arc::new(new);
        let mut samples: BTreeMap<u32, [u64; 2]> = BTreeMap::new();
        for period in transfers.blocks_of(period) {
            let shards = Arc::clone(&shards);
            let here = DigestRange { period, shards, part: from.part, with_hidden: true };
            let range = DigestRange { part: self.node.digests.part(), ..here.clone() };
            let theirs = self.call(from, GetChecksums { range, with_hidden: true }).await?.by_shard;
            let own = self.node.digests.by_shard(&here).await?;
            for (side, sums) in [own, theirs].into_iter().enumerate() {
                for (shard, sum) in sums {
                    let count = &mut samples.entry(shard).or_default()[side];
                    *count = count.saturating_add(sum.samples);
                }
            }
        }

        for (shard, [own, theirs]) in samples {
            if shards.contains(shard) && own < theirs.div_ceil(2) {
                lacking.insert(shard);
            }
        }

        Ok(lacking)
    }

    /// Fetches the `wanted` shards of a peer's `group` (the files of one block and shard range),
    /// and has all cores concerned start serving the files. Runs on the core that keeps that shard
    /// range. The future must not be dropped early, or the block would stay locked.
    pub(super) async fn fetch_group(
        self: &Rc<Self>,
        (source, group, wanted): (FileSource, FileGroup, Arc<ShardSet>),
    ) -> Result<(), ReplicaError> {
        let fetches = &self.fetches;
        while !fetches.blocks.borrow_mut().insert(group.block) {
            fetches.block_done.notified().await;
        }

        let fetched = async {
            let wanted = self.node.transfers.not_received(source.incarnation, &group, &wanted);
            let Some(received) = self.receive_group(&source, &group, wanted).await? else {
                return Ok(());
            };

            let files = Arc::new((source, received));
            let (first, last) = self.cores_of(&group);
            for core in (first.0..=last.0).rev() {
                let install = |reply| ReplicaMessage::InstallFiles(Arc::clone(&files), reply);
                self.cluster.port.call(CoreId(core), |to| Message::Replica(install(to))).await?;
            }

            Ok(())
        };
        let fetched = fetched.await;

        fetches.blocks.borrow_mut().remove(&group.block);
        fetches.block_done.notify_waiters();
        fetched
    }

    /// Downloads the `wanted` shards of a `group` of a peer's block files, and writes them to disk.
    /// `None` if no files were received, so that the block must be copied sample by sample.
    async fn receive_group(
        self: &Rc<Self>,
        source: &FileSource,
        group: &FileGroup,
        wanted: ShardSet,
    ) -> Result<Option<ReceivedFiles>, ReplicaError> {
        if wanted.is_empty() {
            return Ok(None);
        }

        let _turn = self.fetches.groups.acquire(1).await;
        let from = Rc::new(peer_of(source));
        let shards = Arc::new(wanted);
        let bytes = group.bytes.min(PIECES_IN_FLIGHT as u64 * PIECE_BYTES_MAX);
        let _reserved = self.reserve(bytes)?;
        let request =
            OfferFiles { block: group.block, part: group.part, shards: Arc::clone(&shards) };
        let Some(offer) = self.call(&from, request).await? else { return Ok(None) };
        let mut requests = pieces(&offer, self.piece_bytes());
        let mut in_flight = VecDeque::new();

        let next = async || {
            for request in requests.by_ref().take(PIECES_IN_FLIGHT - in_flight.len()) {
                let this = Rc::clone(self);
                let from = Rc::clone(&from);
                in_flight
                    .push_back(spawn_join(async move { this.read_piece(&from, request).await }));
            }
            let piece = in_flight.pop_front().ok_or(TransferError::NoSuchPiece)?;
            piece.await.map_err(|error| TransferError::Source(error.into()))
        };

        let asked = (source.incarnation, group, shards);
        match self.node.transfers.receive(asked, offer, next).await {
            // The received file is invalid. Fall back to copying sample by sample, which also makes
            // the source notice the corruption.
            Err(error) if error.is_of_content() => {
                tracing::warn!(node = %source.id, %error, "the block is copied sample by sample");
                Ok(None)
            }
            received => received.map_err(ReplicaError::storage),
        }
    }

    /// The size of the pieces in which files are requested. Under a low rate limit they are small,
    /// so that requests stay frequent and the source does not take the transfer for abandoned.
    fn piece_bytes(&self) -> u64 {
        let in_flight = PIECES_IN_FLIGHT as u64 * u64::from(self.cluster.me.cores);
        match self.rate_max.get() {
            0 => PIECE_BYTES_MAX,
            rate => (rate / in_flight).clamp(1, PIECE_BYTES_MAX).next_multiple_of(PIECE_ALIGN),
        }
    }

    async fn read_piece(&self, from: &PeerCore, piece: ReadPiece) -> Result<Vec<u8>, ReplicaError> {
        self.pace(piece.len, time::now()).await?;
        let bytes = self.call(from, piece).await?.0;
        self.stats.borrow_mut().file_bytes += bytes.len() as u64;
        Ok(bytes)
    }

    /// Has this core serve files that the node has received.
    pub(super) fn install_files(&self, (source, received): &(FileSource, ReceivedFiles)) {
        self.node.transfers.install(received);
        if !received.stored.files.is_empty() {
            self.notify_peers(&peer_of(source), received.block);
        }
    }

    /// The blocks for which this core has received all of a peer's data as whole files. The
    /// sample-by-sample copy skips these blocks, which saves decoding them for a comparison.
    pub(super) async fn received_blocks(
        &self,
        from: &PeerCore,
    ) -> Result<BTreeSet<Period>, ReplicaError> {
        let transfers = &self.node.transfers;
        let source = from.node.incarnation;
        if !transfers.has_received_from(source) {
            return Ok(BTreeSet::new());
        }

        let groups = self.list_groups(from).await?;
        let (received, others): (Vec<&FileGroup>, Vec<&FileGroup>) =
            groups.iter().partition(|group| {
                group.is_flushed && transfers.has_received(source, group, &from.shards)
            });

        // A block's samples can be in several groups of files: a compacted file that spans several
        // blocks, and files with samples that arrived later. A block is complete only if all groups
        // that overlap it were received.
        let others: Vec<Period> = others.iter().map(|group| group.block).collect();
        let blocks = received.iter().flat_map(|group| transfers.blocks_of(group.block));
        let blocks = blocks.filter(|block| !block.touches(&others)).collect();
        Ok(blocks)
    }
}

/// The requests for all bytes of the files that a peer has offered, in order, each for at most
/// `len_max` bytes.
fn pieces(offer: &FileOffer, len_max: u64) -> impl Iterator<Item = ReadPiece> + use<> {
    let id = offer.id;
    offer.files.clone().into_iter().enumerate().flat_map(move |(file, named)| {
        (0..named.bytes).step_by(len_max as usize).map(move |offset| ReadPiece {
            offer: id,
            file,
            offset,
            len: len_max.min(named.bytes - offset),
        })
    })
}
