//! Retention: hides expired samples at once, and frees them after `blocks.freeAfter`.
//!
//! The delay exists because expiry may be a mistake, such as a wrong clock or setting. Core 0
//! tracks it ([`crate::grace_period`]) and each core frees its own memory and files. When disk
//! space is short, the oldest hidden files are deleted early.

use super::files::BlockFiles;
use super::state::CoreState;
use crate::catalog::aggregated_until_ms;
use crate::snapshots;
use m3_io::budget::Share;
use m3_io::file::{self, DiskSpace};
use m3_io::{boxed, time};
use m3_metric::{NamespaceId, Timestamp};
use m3_shard::block::{self, BlockName};
use m3_shard::periods::PERIOD_MAX;
use m3_shard::register::NamespaceFile;
use m3_shard::volumes::{HiddenFiles, VolumeFile};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// How often a core with hidden files checks the free disk space.
const SPACE_EVERY: Duration = Duration::from_secs(1);
/// Space is short if less than 1/N of the disk is free.
const SPACE_PART: u64 = 20;
/// On large disks, this much free space is enough.
const SPACE_WANTED_MAX: u64 = 4 << 30;

/// How many bytes must be freed until disk space is no longer short.
#[must_use]
pub fn lacking_bytes(space: DiskSpace) -> u64 {
    wanted_bytes(space).saturating_sub(space.available)
}

/// The free bytes below which disk space counts as short.
pub(super) fn wanted_bytes(space: DiskSpace) -> u64 {
    (space.total / SPACE_PART).min(SPACE_WANTED_MAX)
}

/// The time, as text, at which data that expires now will be deleted from disk, if the node keeps
/// running and its clock is right.
#[must_use]
pub fn until(free_after: Duration) -> String {
    let free_after_ns = i64::try_from(free_after.as_nanos()).unwrap_or(i64::MAX);
    Timestamp(time::wall_ns().saturating_add(free_after_ns)).second().to_string()
}

/// A snapshot of what retention hides in a core's namespaces, to detect changes.
#[derive(Debug, Default)]
struct HiddenState {
    /// The hidden block files that this core owns.
    hidden: BTreeMap<NamespaceId, HiddenFiles>,
    /// For each namespace, the oldest timestamp that is served.
    kept_from: BTreeMap<NamespaceId, i64>,
    /// The wall clock at the time of the check.
    now_ns: i64,
    /// The aggregated namespaces that are complete enough to serve long reads, so that only the
    /// newest samples come from the unaggregated namespace.
    preferred: Vec<NamespaceId>,
}

/// Hides and frees a core's expired samples.
pub struct Retention {
    state: Rc<CoreState>,
    files: Rc<BlockFiles>,
    retained: RefCell<HiddenState>,
    /// Bytes of block files and of samples in memory that retention has freed.
    pub expired_bytes: Cell<u64>,
    /// Set on core 0 only: the node's expired bytes that stay on disk because they are too few to
    /// justify a rewrite of their blocks.
    pub postponed_bytes: Cell<u64>,
    /// Set on core 0 only: the node's expired bytes that stay on disk because their downsampled
    /// values are missing.
    pub waiting_bytes: Cell<u64>,
    /// Set on core 0 only, while the node exceeds `retentionSize`: blocks are uploaded to the
    /// bucket at this age, earlier than usual.
    pub uploads_early_after: Cell<Option<Duration>>,
    /// The disk space that `retentionSize` leaves for the bucket caches of all cores together.
    pub cache_bytes_max: Cell<u64>,
}

impl Retention {
    pub(super) fn new(state: Rc<CoreState>, files: Rc<BlockFiles>) -> Self {
        Self {
            state,
            files,
            retained: RefCell::default(),
            expired_bytes: Cell::new(0),
            postponed_bytes: Cell::new(0),
            waiting_bytes: Cell::new(0),
            uploads_early_after: Cell::new(None),
            cache_bytes_max: Cell::new(u64::MAX),
        }
    }

    /// Frees expired data once per `every`; never returns.
    #[boxed]
    pub async fn run(&self, every: Duration) {
        loop {
            time::sleep(every).await;
            self.expire().await;
        }
    }

    #[boxed]
    pub async fn expire(&self) {
        self.note_hidden();
        let is_held = !self.state.shared.free_after.is_zero();
        let (freed, files) = self.state.store.borrow_mut().expire(time::wall_ns(), is_held);
        self.expired_bytes.update(|bytes| bytes + freed);
        self.free_caches();
        self.remove(&files).await;
    }

    /// Removes expired block files, and counts their bytes.
    async fn remove(&self, files: &[Rc<VolumeFile>]) {
        self.files.remove_files(files, None).await;
        let freed: u64 = files.iter().map(|file| file.bytes).sum();
        self.expired_bytes.update(|bytes| bytes + freed);
    }

    /// Deletes expired files before the end of their grace period whenever the disk has little
    /// space; never returns.
    #[boxed]
    pub async fn free_when_short(&self) {
        loop {
            time::tick(SPACE_EVERY).await;
            if self.retained.borrow().hidden.is_empty() {
                continue;
            }
            let Ok(space) = file::disk_space(&self.state.log.options().dir).await else { continue };
            let lacking = lacking_bytes(space).div_ceil(self.state.shared.shards.core_count.into());
            let kept = self.files_in_snapshots().await;
            let frees_space = |file: &NamespaceFile| !kept.contains(file) && !file.1.is_stub();
            let files =
                self.state.store.borrow_mut().take_hidden(time::wall_ns(), lacking, frees_space);
            if files.is_empty() {
                continue;
            }

            let bytes: u64 = files.iter().map(|file| file.bytes).sum();
            tracing::warn!(
                files = files.len(),
                bytes,
                free_bytes = space.available,
                "the disk is nearly full: removing expired block files before blocks.freeAfter \
                 has passed"
            );
            self.remove(&files).await;
            self.note_hidden();
        }
    }

    /// The files that snapshots also link, in namespaces with expired files that are still on disk.
    /// Removing them would free no space, and would lose data that a longer retention could bring
    /// back.
    async fn files_in_snapshots(&self) -> BTreeSet<NamespaceFile> {
        let mut found = BTreeSet::new();
        if snapshots::names(&self.state.shared.data_dir).await.is_ok_and(|names| names.is_empty()) {
            return found;
        }

        let namespaces: Vec<_> = self.retained.borrow().hidden.keys().copied().collect();
        for namespace in namespaces {
            let dir = block::directory(self.state.store.borrow().blocks_dir(), namespace);
            let entries = file::list_dir(dir).await.unwrap_or_default();
            let shared = entries.iter().filter(|entry| entry.links > 1);
            let names = shared.filter_map(|entry| BlockName::parse(&entry.name));
            found.extend(names.map(|name| (namespace, name)));
        }

        found
    }

    /// Updates the record of which block files are past retention, and so hidden from queries but
    /// still on disk. Logs newly hidden ones.
    pub(super) fn note_hidden(&self) {
        let now_ns = time::wall_ns();
        let store = self.state.store.borrow();
        let mut now = HiddenState { now_ns, ..HiddenState::default() };
        for namespace in store.namespaces() {
            let limit_ns = namespace.kept_from(now_ns);
            let hidden = namespace.volumes().hidden(limit_ns, |name| store.keeps(name));
            now.hidden.extend(hidden.map(|hidden| (namespace.id(), hidden)));
            now.kept_from.insert(namespace.id(), limit_ns);
        }

        let catalog = self.state.catalog();
        let newest_ms = Timestamp(catalog.newest_ns(now_ns)).to_ms();
        let complete = catalog.namespaces.iter().filter(|n| n.resolution.is_some() && n.holds_all);
        let preferred = complete.filter(|namespace| {
            let until_ms = aggregated_until_ms(namespace, newest_ms);
            self.state.is_downsampled(catalog.unaggregated().id, namespace.id, until_ms)
        });
        now.preferred = preferred.map(|namespace| namespace.id).collect();

        let before = self.retained.replace(now);
        let now = self.retained.borrow();
        let came_back = |(id, limit_ns): (&NamespaceId, &i64)| {
            before.kept_from.get(id).is_some_and(|before| limit_ns < before)
        };
        if now_ns < before.now_ns || now.kept_from.iter().any(came_back) {
            // Cached results may lack samples that are visible again, or be based on a wrong clock.
            self.state.note_change();
        }
        if now.preferred != before.preferred {
            // Cached results may have another resolution than a read would have now.
            self.state.note_change();
        }

        for (id, hidden) in &now.hidden {
            let last_ns = before.hidden.get(id).map_or(i64::MIN, |before| before.range_ns.1);
            let cutoff_ns = catalog.extents.get(id).map_or(i64::MIN, |extent| extent.cutoff());
            if hidden.range_ns.1 > last_ns.max(cutoff_ns) {
                self.log_hidden(*id, hidden);
            }
        }
    }

    fn log_hidden(&self, id: NamespaceId, hidden: &HiddenFiles) {
        let catalog = self.state.catalog.borrow();
        let Some(namespace) = catalog.namespaces.iter().find(|namespace| namespace.id == id) else {
            return;
        };

        let HiddenFiles { files, bytes, range_ns } = *hidden;
        let [from, to] = [range_ns.0, range_ns.1].map(|ns| Timestamp(ns).second().to_string());
        let retention = namespace.options.retention;
        let free_after = self.state.shared.free_after;
        let name = &namespace.name;
        let core = self.state.core.0;
        if free_after.is_zero() {
            tracing::info!(
                namespace = name, core, %retention, files, bytes, from, to,
                "samples are older than the retention: their block files are removed, since \
                 blocks.freeAfter is 0s"
            );
            return;
        }

        let until = until(free_after);
        tracing::info!(
            namespace = name, core, %retention, files, bytes, from, to, until,
            "samples are older than the retention and hidden. Their block files stay for \
             blocks.freeAfter: a longer retention (PUT /api/v1/services/m3db/namespace) or \
             correcting the clock brings them back"
        );
    }

    /// The count and total size of a namespace's expired files that are still on disk, and that
    /// this core is responsible for.
    #[must_use]
    pub fn hidden(&self, namespace: NamespaceId) -> (u64, u64) {
        let retained = self.retained.borrow();
        retained.hidden.get(&namespace).map_or((0, 0), |hidden| (hidden.files, hidden.bytes))
    }

    /// A timestamp before which all samples are permanently deleted, or about to be.
    ///
    /// It lies 14 days (the longest time range of a file) before the retention limit, or 28 days
    /// with a bucket, since a file stays until its last sample has expired. It is rounded down to
    /// the start of a block, because searches list the series of a block until the whole block has
    /// expired.
    #[must_use]
    pub fn gone_before(&self, namespace: NamespaceId) -> i64 {
        let store = self.state.store.borrow();
        let Some(store) = store.namespace(namespace) else { return i64::MIN };
        let kept_from = store.kept_from(time::wall_ns());
        let is_held = !self.state.shared.free_after.is_zero();
        let gone_ns = if is_held { store.extent().free_before().min(kept_from) } else { kept_from };
        let periods_ns = PERIOD_MAX.0 * if self.state.objects.get().is_some() { 2 } else { 1 };
        store.block_bounds(gone_ns.saturating_sub(periods_ns)).0
    }

    /// Closes block files that were not used recently if open files use too much memory, and all of
    /// them while memory is scarce.
    pub(super) fn free_caches(&self) {
        let bytes_max = self.state.open_files_bytes_max();
        let store = self.state.store.borrow();
        store.namespaces().for_each(|store| store.volumes().close_unused(bytes_max));
    }
}

impl CoreState {
    /// The memory that the open block files of a namespace may take on this core.
    pub(super) fn open_files_bytes_max(&self) -> u64 {
        let memory = &self.shared.memory;
        let bytes_max = if memory.is_scarce() { 0 } else { memory.share(Share::OpenFiles) };
        bytes_max / u64::from(self.shared.shards.core_count)
    }
}
