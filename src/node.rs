//! The lifecycle of a node: lock the data directory, choose the I/O driver, start the cores,
//! replay, serve, stop.
//!
//! Core 0 keeps the KV. It loads the namespaces and sends them to every core. Each core opens its
//! storage and reports that; when all have, core 0 tells all cores to listen. A replica has
//! replayed its logs by then, and a standalone node does so while it accepts writes. To stop, all
//! cores first finish the requests in progress and then close their logs, because a write may
//! involve two cores.

mod address;
mod admin;
mod backups;
mod bootstrap;
mod bucket;
mod candidates;
mod checkpoints;
mod complete_marker;
mod control_plane;
mod core;
mod election;
mod error;
mod first_core;
mod forward;
mod found;
mod freeing;
mod grace_period;
mod ha;
mod heartbeats;
mod host;
mod import;
mod listeners;
mod member;
mod metadata;
mod moves;
mod old_logs;
mod recompute;
mod replay;
mod retention;
mod retention_size;
mod ruler;
mod scraper;
mod signals;
mod snapshot;
mod start;
mod tier;
mod usage;
mod windows;
mod worker;

pub(crate) use control_plane::misread;
pub use control_plane::offline::{restore_kv, was_standalone};
pub(crate) use control_plane::tenants::{OverridesError, check_overrides};
pub use error::{CoreFailure, NodeError};
pub(crate) use found::{FoundStep, found_cluster};
pub use import::check_import;
pub use listeners::Listeners;

use crate::data_dir;
use m3_coordinator::message::Message;
use m3_coordinator::result_cache::ResultCache;
use m3_coordinator::routes::Routes;
use m3_coordinator::sync_pacer::SyncPacer;
use m3_coordinator::tenants::registry::Registry;
use m3_dbnode::memory::Memory;
use m3_dbnode::periods::PeriodMerges;
use m3_dbnode::query_memory::QueriesMemory;
use m3_dbnode::recent::RecentReads;
use m3_dbnode::shared::CoreCounters;
use m3_io::blocking::DirLock;
use m3_io::driver::DriverReport;
use m3_io::held::{HELD_WAIT_MAX, StartupWait};
use m3_io::liveness::Liveness;
use m3_io::mesh::{Port, mesh};
use m3_io::net::Reservation;
use m3_io::runtime::{self, Cores};
use m3_io::{blocking, driver, file};
use m3_remotes::SiteId;
use m3_shard::ShardMap;
use m3_shard::commitlog::Ack;
use m3_shard::commitlog::segment::Listing;
use m3_shard::owner::LOCAL_SHARDS;
use m3_shard::volumes::BLOCKS_DIR;
use m3_state::import::ImportProgress;
use m3_state::message::NodeMessage;
use m3_state::quarantine::Quarantine;
use m3_state::settings::Settings;
use m3_state::shared::Shared;
use m3_state::transfers::Transfers;
use std::path::PathBuf;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex};

/// The capacity of each core's inbox.
const MESH_CAPACITY: usize = 4096;

/// What one core starts with.
struct CorePlan {
    shared: Arc<Shared>,
    listing: Listing,
    log_dir: PathBuf,
    blocks_dir: PathBuf,
    listeners: Arc<Listeners>,
    /// Carries messages about the node itself.
    port: Port<NodeMessage>,
    /// Carries requests on data.
    data: Port<Message>,
    /// Carries samples to store.
    shares: Port<m3_coordinator::ShareJob>,
}

/// The file with the machine's host name.
const HOSTNAME_FILE: &str = "/proc/sys/kernel/hostname";

/// What a node reports about itself just before it serves.
#[derive(Debug)]
pub struct Announcement<'a> {
    pub settings: &'a Settings,
    pub driver: &'a DriverReport,
    /// Whether the data directory is in memory, which the machine loses when it restarts.
    pub is_in_memory: bool,
    pub listeners: &'a Listeners,
}

/// A running node.
#[derive(Debug)]
#[must_use = "the process does not wait for its node by itself"]
pub struct Node {
    cores: Cores,
    /// Why a core did not start.
    failure: Arc<Mutex<Option<CoreFailure>>>,
    _reserved: Vec<Reservation>,
    _lock: DirLock,
}

impl Node {
    /// Waits until the node exits, at SIGTERM or SIGINT. Fails if a core could not start.
    pub fn join(self) -> Result<(), NodeError> {
        self.cores.join();
        let failed = self.failure.lock().expect("no core panicked").take();
        failed.map_or(Ok(()), |failure| Err(NodeError::Core(failure)))
    }
}

/// Starts a node and returns when it has stopped. Errors come from the startup only: once the node
/// serves, a fault of a core or of the commit log exits the process.
pub fn run(settings: &Settings, announce: impl FnOnce(&Announcement)) -> Result<(), NodeError> {
    start(settings, announce)?.join()
}

/// Starts a node. `announce` is called when all resources are acquired, before the node serves.
pub fn start(settings: &Settings, announce: impl FnOnce(&Announcement)) -> Result<Node, NodeError> {
    data_dir::check(&settings.config.data_dir)?;
    let log_dir = settings.config.data_dir.join("commitlog");
    let directory =
        |reason| NodeError::Directory { path: settings.config.data_dir.clone(), reason };
    blocking::create_dir_all(&log_dir).map_err(directory)?;
    let mut patience = StartupWait::new(HELD_WAIT_MAX);
    let lock = patience.until_free(|| blocking::lock_dir(&settings.config.data_dir))?;
    let entries = blocking::list_dir(&log_dir).map_err(directory)?;
    let listing = Listing::from_names(entries.iter().map(|entry| entry.name.as_str()));

    let cores = settings.cpus.len();
    let report = driver::probe(settings.config.io_driver, cores, runtime::RING_ENTRIES_DEFAULT)?;
    let (listeners, reserved) = Listeners::reserve(&settings.config, &mut patience)?;
    let is_cluster = settings.config.discovery.is_cluster();
    let core_count = u16::try_from(cores).map_err(|_| NodeError::TooManyCores(cores))?;
    // The incarnation tells peers that this node has restarted. A standalone node has no peers.
    let incarnation = if is_cluster { new_incarnation()? } else { 0 };
    let shared = Arc::new(shared(settings, (core_count, incarnation), report.clone()));
    announce(&Announcement {
        settings,
        driver: &report,
        is_in_memory: file::is_in_memory(&log_dir).unwrap_or(false),
        listeners: &listeners,
    });

    let listeners = Arc::new(listeners);
    let ports = mesh(cores, MESH_CAPACITY).into_iter().zip(mesh(cores, MESH_CAPACITY));
    let plans = ports.zip(mesh(cores, MESH_CAPACITY)).map(|((port, data), shares)| CorePlan {
        shared: Arc::clone(&shared),
        listing: listing.clone(),
        log_dir: log_dir.clone(),
        blocks_dir: settings.config.data_dir.join(BLOCKS_DIR),
        listeners: Arc::clone(&listeners),
        port,
        data,
        shares,
    });
    let plans: Arc<Mutex<Vec<_>>> = Arc::new(Mutex::new(plans.map(Some).collect()));
    let failure: Arc<Mutex<Option<CoreFailure>>> = Arc::default();
    let options = runtime::Options {
        cpus: settings.cpus.clone(),
        ring_entries: report.ring_entries,
        driver: report,
        tasks_max: runtime::TASKS_MAX_DEFAULT,
    };
    let first_failure = Arc::clone(&failure);
    let cores = runtime::start_cores(options, move |id| {
        let plan = plans.lock().expect("no core panicked")[id.index()].take();
        let plan = plan.expect("each core starts once");
        let first_failure = Arc::clone(&first_failure);
        Box::pin(async move {
            m3_io::spawn(Arc::clone(&plan.shared.liveness).run(id));
            if let Err(error) = Box::pin(worker::run(id, plan)).await {
                first_failure.lock().expect("no core panicked").get_or_insert(CoreFailure(error));
            }
        })
    })?;
    Ok(Node { cores, failure, _reserved: reserved, _lock: lock })
}

/// A random number that identifies this run of the node, so that other nodes notice a restart.
fn new_incarnation() -> Result<u64, NodeError> {
    let random = blocking::random().map_err(NodeError::Random)?;
    Ok(u64::from_le_bytes(*random.first_chunk().expect("there are 32 bytes")))
}

/// Builds the state that the cores share.
fn shared(
    settings: &Settings,
    (core_count, incarnation): (u16, u64),
    driver: DriverReport,
) -> Shared {
    let hash_seed = settings.hash_seed;
    let hostname = blocking::read_file(HOSTNAME_FILE, 256).unwrap_or_default();
    let query = &settings.config.query;
    let memory = Arc::new(Memory::new(settings.memory_limit));
    let storage = Arc::new(m3_dbnode::Shared {
        shards: ShardMap { num_shards: LOCAL_SHARDS, core_count, hash_seed },
        data_dir: settings.config.data_dir.clone(),
        uptime: Default::default(),
        free_after: settings.config.free_after,
        memory: Arc::clone(&memory),
        queries_memory: QueriesMemory::new(memory, query.memory_of_all_max, query.memory_max),
        recent: RecentReads::new(&query.recent),
        cores_rejecting: AtomicU32::new(0),
        changes: CoreCounters::new(core_count),
        series_changes: Default::default(),
        corrupt_files: CoreCounters::new(core_count),
        periods: PeriodMerges::new(
            core_count,
            settings.config.retention_size.is_some(),
            settings.config.discovery.is_cluster(),
        ),
    });

    Shared {
        import: ImportProgress::new(settings.config.import_prometheus.is_some()),
        started: m3_io::time::now(),
        incarnation,
        // The start time makes the id unique: two sites may have the same host name and address,
        // but do not start in the same nanosecond.
        standalone_site: SiteId::of(&format!(
            "{hostname:?} {} {}",
            settings.config.http_listen,
            m3_io::time::wall_ns()
        )),
        owns_address: Arc::default(),
        transfers: Transfers::default(),
        has_failed_alerts: Arc::default(),
        otlp_writers: Default::default(),
        has_joined: false.into(),
        settings: settings.clone(),
        hostname: String::from_utf8_lossy(&hostname).trim().to_owned(),
        driver,
        liveness: Arc::new(Liveness::new(core_count.into())),
        queries: Arc::new(m3_coordinator::shared::Shared {
            storage: Arc::clone(&storage),
            query: query.defaults(),
            cells_per_part: settings.cells_per_part,
            labels: settings.config.labels,
            results: query
                .results_bytes_max
                .map_or_else(|| ResultCache::for_memory(storage.memory.limit()), ResultCache::new),
            routes: Arc::new(Routes::new(core_count).within(Arc::clone(&storage.memory))),
            tenants: Registry::new(
                settings.config.tenants.max,
                settings.config.tenants.active_window,
            ),
            journal_ends: CoreCounters::new(core_count),
            journal_activity: Default::default(),
            syncs: SyncPacer::new(match settings.config.ack {
                Ack::Durable => settings.config.syncs_per_second,
                Ack::Buffered => 0,
            }),
            late_writes: Default::default(),
            health: Default::default(),
        }),
        storage,
        quarantine: Quarantine::load(&settings.config.data_dir),
    }
}
