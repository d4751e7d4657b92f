//! Moves the samples of the commit log to block files.
//!
//! The cores start as those of a standalone node do. Instead of listening they flush once and stop.

use super::error::FoundError;
use crate::node::error::StartError;
use crate::node::start::{self, Replay};
use crate::node::{CorePlan, MESH_CAPACITY, shared};
use m3_io::mesh::mesh;
use m3_io::{CoreId, blocking, driver, runtime, spawn};
use m3_shard::commitlog::segment::Listing;
use m3_shard::commitlog::{SegmentId, release};
use m3_shard::register;
use m3_shard::volumes::BLOCKS_DIR;
use m3_state::message::NodeMessage;
use m3_state::settings::Settings;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// Proof that block files have all samples of the earlier runs.
pub(super) struct Flushed {
    log_dir: PathBuf,
    /// The number of the run that did the flush. That run's commit log has only exemplars.
    pub(super) epoch: u32,
    corrupt: Vec<SegmentId>,
}

impl Flushed {
    /// Releases the commit logs of earlier runs. Also removes the registers (each core's list of
    /// its files), since compaction will replace files that they list. The next start writes new
    /// registers.
    pub(super) async fn release_logs(&self) -> io::Result<()> {
        register::remove_others(&self.log_dir, 0).await?;
        release::old_logs(&self.log_dir, self.epoch, &self.corrupt).await
    }
}

/// Replays and flushes on all cores. The caller has locked the data directory.
pub(super) fn flush_logs(settings: &Settings) -> Result<Flushed, FoundError> {
    let config = &settings.config;
    let log_dir = config.data_dir.join("commitlog");
    blocking::create_dir_all(&log_dir)?;

    let entries = blocking::list_dir(&log_dir)?;
    let listing = Listing::from_names(entries.iter().map(|entry| entry.name.as_str()));
    let cores = settings.cpus.len();
    let driver = driver::probe(config.io_driver, cores, runtime::RING_ENTRIES_DEFAULT)?;

    // No error is needed here: `start_cores` rejects a count that is too large.
    let core_count = u16::try_from(cores).unwrap_or(u16::MAX);
    let shared = Arc::new(shared(settings, (core_count, 0), driver.clone()));
    let ports = mesh(cores, MESH_CAPACITY).into_iter().zip(mesh(cores, MESH_CAPACITY));

    let plans = ports.zip(mesh(cores, MESH_CAPACITY)).map(|((port, data), shares)| CorePlan {
        shared: Arc::clone(&shared),
        listing: listing.clone(),
        log_dir: log_dir.clone(),
        blocks_dir: config.data_dir.join(BLOCKS_DIR),
        listeners: Arc::default(),
        port,
        data,
        shares,
    });
    let plans: Arc<Mutex<Vec<_>>> = Arc::new(Mutex::new(plans.map(Some).collect()));

    let options = runtime::Options {
        cpus: settings.cpus.clone(),
        ring_entries: driver.ring_entries,
        driver,
        tasks_max: runtime::TASKS_MAX_DEFAULT,
    };

    let results = Arc::new(Mutex::new(Vec::new()));
    let of_cores = Arc::clone(&results);
    let cores = runtime::start_cores(options, move |id| {
        let plan = plans.lock().expect("no core panicked")[id.index()].take();
        let plan = plan.expect("each core starts once");
        let results = Arc::clone(&of_cores);
        Box::pin(async move {
            let result = Box::pin(flush_core(id, &plan)).await;
            results.lock().expect("no core panicked").push(result);
        })
    });
    cores?.join();

    let mut results = std::mem::take(&mut *results.lock().expect("no core panicked"));
    // Sort `Closed` errors last, so that the root cause is reported: a core returns `Closed` only
    // because another core has failed.
    results.sort_by_key(|result| matches!(result, Err(FoundError::Start(StartError::Closed))));
    let corrupt = results.into_iter().collect::<Result<Vec<_>, _>>()?.concat();
    Ok(Flushed { log_dir, epoch: listing.next_epoch(), corrupt })
}

/// Replays and flushes on core `id`. Returns the corrupt segments that the replay found.
async fn flush_core(id: CoreId, plan: &CorePlan) -> Result<Vec<SegmentId>, FoundError> {
    plan.shared.settings.shares.apply();
    let started = match Box::pin(start::begin(id, plan, false)).await {
        Ok(started) => started,
        Err(error) => {
            for core in plan.port.peers().filter(|core| *core != id) {
                let _ = plan.port.send(core, NodeMessage::Close).await;
            }
            return Err(error.into());
        }
    };
    let log = started.node.log().clone();

    // The result is dropped: a failure of the log also fails the flush or the close below.
    spawn(async move { drop(log.run().await) });
    started.node.flusher.flush().await?;
    started.node.log().close().await?;
    match started.replay {
        Replay::Done(stats) => Ok(stats.corrupt),
        Replay::Pending(_) => unreachable!("the replay was not deferred"),
    }
}
