//! The startup of a core: from its first message until it is ready to serve.
//!
//! Core 0 leads. It opens the KV, sends every core the catalog, prepares its own store, waits until
//! all cores have prepared theirs, and sends `Serve`. The other cores wait for the catalog,
//! prepare, report that, and wait for `Serve`. A core that serves already may send a request to a
//! core that has not received `Serve` yet; such messages are kept and handled once that core
//! serves. `Close` at any time means that some core could not start, and that core reports why.
//!
//! A replica replays its logs while it prepares, since its peers accept the writes meanwhile. A
//! standalone node defers the replay, and accepts writes during it (`replay.rs`).

use super::CorePlan;
use super::bucket;
use super::complete_marker::CompleteMarker;
use super::control_plane::ControlPlane;
use super::error::StartError;
use crate::missing;
use m3_bucket::store::ObjectStore;
use m3_dbnode::catalog::Catalog;
use m3_dbnode::snapshots;
use m3_dbnode::storage::{DbNode, FlushSetup};
use m3_io::idle::{Helper, Priority};
use m3_io::signal::StopSignals;
use m3_io::{CoreId, PendingReply, ReplyTo, file, oneshot, time};
use m3_shard::BlockListing;
use m3_shard::CoreStore;
use m3_shard::commitlog::segment::Listing;
use m3_shard::commitlog::{self, Ack, CommitLog, SegmentId, writer};
use m3_shard::flush::Flusher;
use m3_shard::register::{self, NeededSegments, Register, RegisterFile, RegisterOwner};
use m3_shard::replay::{self, ReplayOptions, ReplayStats};
use m3_state::message::NodeMessage;
use m3_state::shared::Shared;
use m3_status::ClusterView;
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The state of a core that is ready to serve.
pub(super) struct StartedCore {
    pub(super) node: DbNode,
    /// The KV; only on core 0.
    pub(super) control_plane: Option<ControlPlane>,
    /// Only on core 0.
    pub(super) stop_signals: Option<StopSignals>,
    pub(super) replay: Replay,
    /// The number of missing files; core 0 checks for the whole node.
    pub(super) missing: u64,
    pub(super) view: Option<Arc<ClusterView>>,
    /// Messages from cores that serve already.
    pub(super) early: Vec<NodeMessage>,
}

/// Whether a core has replayed the commit logs of earlier runs, or has deferred that.
pub(super) enum Replay {
    Done(ReplayStats),
    Pending(ReplayOptions),
}

/// Starts core `id` up to the point where it is ready to serve. If it `defers` the replay of the
/// commit log, it is only ready for writes.
pub(super) async fn begin(
    id: CoreId,
    plan: &CorePlan,
    defers: bool,
) -> Result<StartedCore, StartError> {
    if id == CoreId::FIRST { lead(plan, defers).await } else { follow(id, plan, defers).await }
}

async fn lead(plan: &CorePlan, defers: bool) -> Result<StartedCore, StartError> {
    let settings = &plan.shared.settings;
    let is_new = plan.listing.segments.is_empty();
    let marker = CompleteMarker::of(&settings.config);
    if let Some(marker) = &marker {
        marker.take_over(plan.listing.last_epoch).await?;
    }

    let control_plane = ControlPlane::open(&plan.shared, is_new).await?;
    if let Err(error) = snapshots::remove_unfinished(&settings.config.data_dir).await {
        // Only a warning: an unfinished snapshot takes space, but does no other harm.
        tracing::warn!(%error, "cannot remove an unfinished snapshot");
    }

    bucket::remove_cache(&settings.config.data_dir).await;
    if plan.listing.last_epoch == 0
        && let Err(error) = bucket::keep_claims_if_unchecked(&settings.config.data_dir).await
    {
        tracing::warn!(%error, "cannot update the record of the bucket");
    }

    let catalog = Arc::new(control_plane.catalog());
    control_plane.remove_deleted(&catalog);
    let missing = report_missing(&settings.config.data_dir, &catalog).await;
    if let Some(marker) = marker.filter(|_| missing > 0) {
        marker.remove().await?;
    }

    let namespaces = Vec::from_iter(catalog.storage().into_iter().map(|(id, _)| id));
    let files = BlockListing::read(&plan.blocks_dir, &namespaces).await;
    let files = Arc::new(files.map_err(|error| StartError::ListBlocks(CoreId::FIRST, error))?);

    let replies = send_catalog(plan, &catalog, &files).await?;
    let prepared = prepare(plan, &catalog, &files, defers).await?;
    for reply in replies {
        // A core that drops its reply has reported the reason itself.
        reply.await.map_err(|_| StartError::Closed)?;
    }

    control_plane.check_for_loss().await;
    // Remove the registers (lists of files) of cores that no longer exist. That is safe now: every
    // core has written a new register, and none has changed a file yet.
    let core_count = plan.shared.storage.shards.core_count;
    if let Err(error) = register::remove_others(&plan.log_dir, core_count).await {
        tracing::warn!(%error, "registers of an earlier run are left");
    }

    // Until now a signal ends the process at once, which it must not once a core serves.
    let stop_signals = StopSignals::new().map_err(StartError::Signals)?;
    for core in followers(plan) {
        let serve = NodeMessage::Serve(control_plane.view());
        plan.port.send(core, serve).await.map_err(|_| StartError::Closed)?;
    }

    let (node, replay) = open(plan, prepared, catalog).await?;
    let view = control_plane.view();
    Ok(StartedCore {
        node,
        control_plane: Some(control_plane),
        stop_signals: Some(stop_signals),
        replay,
        missing,
        view,
        early: Vec::new(),
    })
}

async fn follow(id: CoreId, plan: &CorePlan, defers: bool) -> Result<StartedCore, StartError> {
    let (catalog, files, reply_to) = receive_catalog(id, plan).await?;
    let prepared = prepare(plan, &catalog, &files, defers).await?;
    reply_to.send(());
    let (view, early) = wait_for_serve(plan).await?;
    let (node, replay) = open(plan, prepared, catalog).await?;
    Ok(StartedCore {
        node,
        control_plane: None,
        stop_signals: None,
        replay,
        missing: 0,
        view,
        early,
    })
}

/// All cores but core 0.
fn followers(plan: &CorePlan) -> impl Iterator<Item = CoreId> + use<> {
    plan.port.peers().skip(1)
}

async fn send_catalog(
    plan: &CorePlan,
    catalog: &Arc<Catalog>,
    files: &Arc<BlockListing>,
) -> Result<Vec<PendingReply<()>>, StartError> {
    let mut replies = Vec::new();
    for core in followers(plan) {
        let (reply_to, reply) = oneshot();
        let message = NodeMessage::Prepare(Arc::clone(catalog), Arc::clone(files), reply_to);
        plan.port.send(core, message).await.map_err(|_| StartError::Closed)?;
        replies.push(reply);
    }
    Ok(replies)
}

/// On a core other than core 0, waits for the first message of core 0, which has the namespaces,
/// the rules and the list of block files.
async fn receive_catalog(
    id: CoreId,
    plan: &CorePlan,
) -> Result<(Arc<Catalog>, Arc<BlockListing>, ReplyTo<()>), StartError> {
    match next(plan).await {
        NodeMessage::Prepare(catalog, files, reply_to) => Ok((catalog, files, reply_to)),
        NodeMessage::Close => Err(StartError::Closed),
        other => Err(StartError::UnexpectedMessage(id, other.name())),
    }
}

/// Waits for `Serve`. Returns its cluster view, and the messages that arrived before it.
async fn wait_for_serve(
    plan: &CorePlan,
) -> Result<(Option<Arc<ClusterView>>, Vec<NodeMessage>), StartError> {
    let mut early = Vec::new();
    loop {
        match next(plan).await {
            NodeMessage::Serve(view) => return Ok((view, early)),
            NodeMessage::Close => return Err(StartError::Closed),
            other => early.push(other),
        }
    }
}

async fn next(plan: &CorePlan) -> NodeMessage {
    let mut inbox = Vec::with_capacity(1);
    plan.port.recv_batch(&mut inbox, 1).await;
    inbox.pop().unwrap_or(NodeMessage::Close)
}

/// Logs the files that the data directory lacks, and returns their number. Also records the loss on
/// disk, so that responses warn of it, and pruning keeps the last backup of a lost commit log.
async fn report_missing(dir: &Path, catalog: &Catalog) -> u64 {
    let missing = match missing::find(dir, catalog).await {
        Ok(missing) => missing,
        Err(error) => {
            tracing::warn!(%error, "it is not known whether files are missing");
            return 0;
        }
    };

    for text in missing::describe(&missing, catalog) {
        tracing::error!(
            "{text}. The data directory was copied while a node ran on it, or files were removed: \
             docs/backup.md says how to make a whole copy"
        );
    }

    if let Err(error) = missing::mark(dir, &missing).await {
        tracing::warn!(%error, "responses will not warn of the missing samples");
    }
    if let Err(error) = missing::mark_lost_log(dir, &missing).await {
        tracing::warn!(%error, "a prune may remove the last backup that has a lost commit log");
    }
    missing.len() as u64
}

/// The state of a core that has found its files.
struct Prepared {
    store: CoreStore,
    objects: Option<Rc<ObjectStore>>,
    replay: Replay,
    /// The number of this run in the names of block files.
    volume_epoch: u32,
    register: RegisterFile,
}

/// Finds the block files, and writes the core's register: the list of its block files and commit
/// logs, by which a later start detects missing files.
async fn find_files(
    plan: &CorePlan,
    files: &BlockListing,
    mut store: CoreStore,
    objects: Option<Rc<ObjectStore>>,
    replay: Replay,
) -> Result<Prepared, StartError> {
    let id = plan.port.core();
    let epoch = plan.listing.next_epoch();
    let last_epoch =
        store.find_volumes(files).await.map_err(|error| StartError::ListBlocks(id, error))?;
    bucket::check_stubs(&plan.shared.settings, &store).await?;

    // This run's number must be higher than that in every block file's name, even if someone has
    // removed the commit log, from which `epoch` comes.
    let volume_epoch = epoch.max(last_epoch.saturating_add(1));
    let core_count = plan.shared.storage.shards.core_count;
    // Each commit log segment of an earlier run is recorded in the file list of one core: the core
    // that later releases the segment.
    let is_kept = |segment: &&SegmentId| segment.core % core_count == id.0;
    let segments: Vec<_> = plan.listing.segments.iter().filter(is_kept).copied().collect();
    let mut logs = register::all_of(&segments);
    logs.insert((epoch, id.0), NeededSegments { from: 0, until: 0, since_ns: time::wall_ns() });

    let owner = RegisterOwner { epoch, volume_epoch, core: id.0, core_count };
    let register = Register { owner, files: store.own_files(), logs };
    let dirs: Vec<_> = store.namespaces().map(|of| Rc::clone(of.volumes().dir())).collect();
    let register = RegisterFile::begin(&plan.log_dir, register, &dirs).await;
    Ok(Prepared { store, objects, replay, volume_epoch, register })
}

/// Creates the core's store, and replays the commit log into it unless it `defers` that.
async fn prepare(
    plan: &CorePlan,
    catalog: &Catalog,
    files: &BlockListing,
    defers: bool,
) -> Result<Prepared, StartError> {
    let id = plan.port.core();
    let core = id;
    let mut store = CoreStore::new(core, plan.shared.storage.shards, plan.blocks_dir.clone());
    if plan.shared.settings.config.discovery.is_cluster() {
        store.become_replica();
    }

    let objects = bucket::open(plan);
    if let Some(objects) = &objects {
        store.set_objects(objects.reader());
    }

    catalog.apply(&mut store);
    store.exemplars_mut().set_count_max(exemplars_per_core(&plan.shared));

    let begun = time::now();
    let config = &plan.shared.settings.config;
    let options = ReplayOptions {
        dir: plan.log_dir.clone(),
        core: id.0,
        shards: plan.shared.storage.shards,
        // The replay applies no retention, since the clock may be wrong when a machine boots. All
        // samples of the log go to block files, and retention applies there.
        now_ns: i64::MIN,
        namespaces_below: catalog.numbers_below,
        is_direct: config.direct && config.ack == Ack::Durable,
    };

    // The series limit applies to new writes only. The replay ignores it, since acknowledged
    // samples must be served.
    store.set_series_max(series_per_core(&plan.shared));

    let settings = &plan.shared.settings;
    if plan.shared.storage.shards.core_count == 1 && !settings.config.discovery.is_cluster() {
        // Only on a standalone node with one core does the store validate the labels of new series.
        // In all other cases the core that has received the request validates them, before it
        // routes the samples.
        store.set_label_limits(settings.config.labels);
    }

    let unreadable = |error| StartError::Replay(id, error);
    if defers && !plan.listing.segments.is_empty() {
        replay::check_versions(&plan.log_dir, &plan.listing).await.map_err(unreadable)?;
        return find_files(plan, files, store, objects, Replay::Pending(options)).await;
    }

    let store = RefCell::new(store);
    let stats = replay::replay(&options, &plan.listing, &store).await.map_err(unreadable)?;
    if let Some(marker) = CompleteMarker::of(config).filter(|_| !stats.corruption.is_empty()) {
        marker.remove().await?;
    }

    report(id, &stats, time::now().since(begun));
    find_files(plan, files, store.into_inner(), objects, Replay::Done(stats)).await
}

/// Opens the core's storage, with a log that accepts writes.
async fn open(
    plan: &CorePlan,
    prepared: Prepared,
    catalog: Arc<Catalog>,
) -> Result<(DbNode, Replay), StartError> {
    let Prepared { store, objects, replay, volume_epoch, register } = prepared;
    let id = plan.port.core();
    let cpu = plan.shared.settings.cpus[id.index()];
    let flusher = Flusher {
        helper: Helper::start(cpu, Priority::Normal)?,
        core: id,
        shards: plan.shared.storage.shards,
    };

    let merger = Helper::start(cpu, Priority::Idle)?;
    let flushing = FlushSetup::new(
        (flusher, merger),
        plan.shared.settings.flush_options(),
        volume_epoch,
        register,
    );

    let log = CommitLog::new(commitlog::Options {
        dir: plan.log_dir.clone(),
        epoch: plan.listing.next_epoch(),
        core: id.0,
        shards: plan.shared.storage.shards,
        ack: plan.shared.settings.config.ack,
        direct: plan.shared.settings.config.direct,
        segment_bytes: plan.shared.settings.segment_bytes,
        pending_bytes_max: writer::PENDING_BYTES_MAX,
    });

    let node = DbNode::new(store, log, catalog, Arc::clone(&plan.shared.storage), flushing);
    if let Some(objects) = objects {
        node.set_bucket(objects);
    }
    if node.catalog().downsampling.is_used() {
        node.windows.restore_late().await;
    }
    match &replay {
        Replay::Done(stats) => {
            node.flusher.set_replayed(stats);
            recycle(id, &node, &plan.listing, stats).await?;
        }
        Replay::Pending(_) => node.defer_writes(),
    }
    Ok((node, replay))
}

/// Releases the old commit log segments that have no data. Call this only after all cores have
/// replayed.
pub(super) async fn recycle(
    id: CoreId,
    node: &DbNode,
    listing: &Listing,
    replay: &ReplayStats,
) -> Result<(), StartError> {
    match node.recycle(listing, &replay.recyclable).await {
        // A full disk is no reason to fail: the next start finds these segments again.
        Err(error) if file::is_full(&error) => tracing::warn!(%error, "old segments are kept"),
        done => done.map_err(|error| StartError::Recycle(id, error))?,
    }
    Ok(())
}

/// The series limit of one namespace on one core: its share of the node's limit, because the hash
/// spreads series evenly.
fn series_per_core(shared: &Shared) -> u32 {
    match shared.settings.config.series_per_namespace_max {
        0 => u32::MAX,
        limit => {
            let share = limit.div_ceil(u64::from(shared.storage.shards.core_count));
            u32::try_from(share).unwrap_or(u32::MAX)
        }
    }
}

/// One core's share of the node's exemplar limit.
fn exemplars_per_core(shared: &Shared) -> usize {
    shared
        .settings
        .config
        .exemplars_max
        .div_ceil(usize::from(shared.storage.shards.core_count).max(1))
}

pub(super) fn report(id: CoreId, replay: &ReplayStats, took: Duration) {
    if replay.segments == 0 {
        return;
    }
    tracing::info!(
        core = id.0,
        segments = replay.segments,
        megabytes = replay.bytes >> 20,
        series = replay.series,
        samples = replay.samples,
        torn_bytes_cut = replay.cut_bytes,
        corrupt_ranges = replay.corruption.len(),
        took_ms = took.as_millis() as u64,
        "replayed the commit log"
    );
}
