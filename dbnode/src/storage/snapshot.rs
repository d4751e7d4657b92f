//! A core's part of a snapshot: its block files and its commit log at one instant.
//!
//! Core 0 coordinates (`src/node/snapshot.rs`). First every core blocks file removal. Then each
//! splits its commit log, which defines its instant: everything stored earlier is in immutable
//! files. It hard-links these while writes continue. A snapshot therefore looks like the state
//! after a crash: a sample is in a block file, in the commit log, or in both.
//!
//! Downsampling progress and dirty windows are captured before all these instants, so at worst a
//! restored node recomputes a window that the snapshot already has.

use super::files::BlockFiles;
use super::state::CoreState;
use super::windows::WindowManager;
use crate::error::SnapshotError;
use m3_io::file::{self, DirEntry};
use m3_io::{CoreId, PendingReply, ReplyTo, boxed, time};
use m3_metric::NamespaceId;
use m3_metric::btree;
use m3_shard::block::{self, BlockName};
use m3_shard::commitlog::segment::{self, Listing};
use m3_shard::commitlog::{SegmentId, Split};
use m3_shard::register::{self, Register, missing};
use m3_shard::volumes::BLOCKS_DIR;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// How long a core waits for file removals to finish. On a full disk they may never do.
const HOLD_WAIT_MAX: Duration = Duration::from_secs(10);

/// Core 0's request to a core to join a snapshot.
pub struct SnapshotJob {
    /// The snapshot's directory, whose subdirectories exist already.
    pub dir: PathBuf,
    /// Whether the snapshot includes the commit log.
    pub has_log: bool,
    /// Replied to once the core has blocked file removal.
    pub held: ReplyTo<Result<(), SnapshotError>>,
    /// Resolves once all cores have blocked file removal.
    pub go: PendingReply<()>,
    /// Replied to once all files are linked, with the core's instant in nanoseconds since the
    /// epoch.
    pub linked: ReplyTo<Result<i64, SnapshotError>>,
    /// Resolves when the core may remove files again.
    pub end: PendingReply<()>,
}

/// Links a core's files into snapshots.
pub struct Snapshotter {
    state: Rc<CoreState>,
    files: Rc<BlockFiles>,
    windows: Rc<WindowManager>,
}

impl Snapshotter {
    pub(super) const fn new(
        state: Rc<CoreState>,
        files: Rc<BlockFiles>,
        windows: Rc<WindowManager>,
    ) -> Self {
        Self { state, files, windows }
    }

    /// Runs this core's part of a snapshot.
    #[boxed]
    pub async fn join(&self, job: SnapshotJob) {
        let SnapshotJob { dir, has_log, held, go, linked, end } = job;
        let hold = async {
            let files = self.files.hold_snapshots().await;
            (files, self.windows.late_file_lock.acquire(1).await)
        };
        let Ok((_files, late)) = time::timeout(HOLD_WAIT_MAX, hold).await else {
            return held.send(Err(SnapshotError::Busy));
        };

        let are_saved = self.windows.link_late(&dir).await;
        held.send(are_saved.map_err(SnapshotError::Io));
        if go.await.is_err() {
            return;
        }

        let split = has_log.then(|| self.state.log.split());
        let moment_ns = time::wall_ns();
        drop(late);
        let done = self.link_files(&dir, split).await;
        linked.send(done.map(|()| moment_ns));
        let _ = end.await;
    }

    async fn link_files(&self, dir: &Path, split: Option<Split>) -> Result<(), SnapshotError> {
        let mut segments = Vec::new();
        let mut files = BTreeSet::new();
        if let Some(split) = split {
            let last = self.state.log.split_off(split).await?;
            segments = self.link_log(dir, last).await?;
        }

        for namespace in self.state.namespaces() {
            let needed = self.needed_files(namespace);
            let linked = btree::set(self.link_blocks(dir, namespace).await?);
            for name in needed.difference(&linked) {
                tracing::error!(
                    file = name.file_name(),
                    "a block file is missing; the snapshot lacks its samples"
                );
                missing::mark(&block::directory(&dir.join(BLOCKS_DIR), namespace), name).await?;
            }
            files.extend(linked.union(&needed).map(|name| (namespace, *name)));
        }

        let owner = self.files.register.owner();
        let register = Register { owner, files, logs: register::all_of(&segments) };
        Ok(register::write_to(&dir.join("commitlog"), &register).await?)
    }

    /// The block files of a namespace that this core is responsible for, and that a snapshot must
    /// therefore find on the disk.
    fn needed_files(&self, namespace: NamespaceId) -> BTreeSet<BlockName> {
        let stores = self.state.store.borrow();
        // Core 0 may be removing the files of a deleted namespace.
        let store =
            stores.namespace(namespace).filter(|_| !self.state.catalog().is_deleted(namespace));
        let names =
            store.into_iter().flat_map(|of| of.volumes().all().chain(of.volumes().corrupt()));
        names.filter(|name| stores.keeps(name)).copied().collect()
    }

    /// Hard-links or copies this core's commit log segments, up to and including `last`, into the
    /// snapshot `dir`, and returns their ids. Core 0 also adds all segments from before the node's
    /// last restart.
    async fn link_log(&self, dir: &Path, last: Option<SegmentId>) -> io::Result<Vec<SegmentId>> {
        let options = self.state.log.options();
        let entries = file::list_dir(&options.dir).await?;
        let listing = Listing::from_names(entries.iter().map(|entry| entry.name.as_str()));
        let is_first = self.state.core == CoreId::FIRST;
        let is_ours = |id: &&SegmentId| {
            let is_old = is_first && id.epoch < options.epoch;
            let is_own = (id.epoch, id.core) == (options.epoch, options.core);
            is_old || is_own && last.is_some_and(|last| id.seq <= last.seq)
        };
        let segments: Vec<_> = listing.segments.iter().filter(is_ours).copied().collect();
        for id in &segments {
            let to = segment::path(&dir.join("commitlog"), *id);
            file::link_or_copy(segment::path(&options.dir, *id), to).await?;
        }

        Ok(segments)
    }

    /// Links the block files of a namespace that this core owns, including quarantined ones, so
    /// that responses still warn of their missing samples. Lists the directory, because the core's
    /// own list lacks the files of a flush that has just released its commit log.
    async fn link_blocks(&self, dir: &Path, namespace: NamespaceId) -> io::Result<Vec<BlockName>> {
        let from = block::directory(self.state.store.borrow().blocks_dir(), namespace);
        if !file::exists(&from).await? {
            return Ok(Vec::new());
        }

        let mut linked = Vec::new();
        let to = block::directory(&dir.join(BLOCKS_DIR), namespace);

        for DirEntry { name: text, .. } in file::list_dir(&from).await? {
            let name = BlockName::parse(&text).or_else(|| BlockName::parse_corrupt(&text));
            let Some(name) = name.filter(|name| self.state.store.borrow().keeps(name)) else {
                continue;
            };

            match file::link_or_copy(from.join(&text), to.join(&text)).await {
                Ok(()) => linked.push(name),
                // Only the files of a failed flush can vanish here, and the commit log has their
                // samples.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }

        Ok(linked)
    }
}
