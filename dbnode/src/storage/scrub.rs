//! Scrubbing: reads all block files periodically, to find corruption before a query does.
//!
//! Data that nobody reads for months can rot on disk. The core reads its files in small pieces,
//! paced so that one pass takes the configured time. The order differs in each run; otherwise a
//! node that restarts often would always read the same files.

use super::files::BlockFiles;
use super::state::CoreState;
use crate::replica::Period;
use m3_io::{boxed, time};
use m3_metric::NamespaceId;
use m3_shard::block::BlockName;
use m3_shard::volumes::VolumeFile;
use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

/// Approximate bytes read at a time.
const PIECE_BYTES: u64 = 1 << 20;
/// Longest wait before checking again whether there are files.
const LOOK_EVERY_MAX: Duration = Duration::from_secs(60);

/// Verifies the checksums of a core's block files.
pub struct Scrubber {
    state: Rc<CoreState>,
    files: Rc<BlockFiles>,
    /// Bytes of block files that were verified.
    pub scrubbed_bytes: Cell<u64>,
}

impl Scrubber {
    pub(super) fn new(state: Rc<CoreState>, files: Rc<BlockFiles>) -> Self {
        Self { state, files, scrubbed_bytes: Cell::new(0) }
    }

    /// Reads all block files of this core once per `every`. Returns only if `every` is zero.
    #[boxed]
    pub async fn run(&self, every: Duration) {
        if every.is_zero() {
            return;
        }

        let started_ns = time::wall_ns();
        loop {
            let mut files = self.own_files();
            files.sort_by_cached_key(|(_, name, _)| {
                let mut hasher = DefaultHasher::new();
                (started_ns, name).hash(&mut hasher);
                hasher.finish()
            });

            let bytes: u64 = files.iter().map(|(.., bytes)| bytes).sum();
            if files.is_empty() {
                time::sleep(LOOK_EVERY_MAX.min(every)).await;
            }

            for (namespace, name, len) in files {
                let span = every.mul_f64(len as f64 / bytes.max(1) as f64);
                let len = if name.is_stub() { PIECE_BYTES } else { len };
                let pieces = u32::try_from(len.div_ceil(PIECE_BYTES)).unwrap_or(u32::MAX);
                self.scrub(namespace, name, span / pieces.max(1)).await;
            }
        }
    }

    /// The files that this core owns in all namespaces, with their sizes. Returns names rather than
    /// handles, because a held handle keeps a compacted file from being removed.
    fn own_files(&self) -> Vec<(NamespaceId, BlockName, u64)> {
        let core = self.state.core;
        let shards = self.state.shared.shards;
        let store = self.state.store.borrow();
        let all = store.namespaces().flat_map(|store| {
            let files = store.volumes().list();
            files.iter().map(|file| (store.id(), file.name, file.bytes)).collect::<Vec<_>>()
        });
        all.filter(|(_, name, _)| name.part.is_kept_by(core, shards)).collect()
    }

    /// Reads at once the local files and stubs of a period, in one of which corruption was found.
    #[boxed]
    pub async fn scrub_now(&self, period: Period) {
        for (namespace, name, _) in self.own_files() {
            if namespace == period.namespace && name.overlaps(period.first_ns, period.last_ns) {
                self.scrub(namespace, name, Duration::ZERO).await;
            }
        }
    }

    /// Reads a file, with a pause before each piece.
    async fn scrub(&self, namespace: NamespaceId, name: BlockName, pause: Duration) {
        let mut next = Some(0);
        while let Some(page) = next {
            time::sleep(pause).await;
            // The file may have been compacted or have expired since.
            let Some(file) = self.listed(namespace, name) else { return };
            let was_open = file.opened().is_some();
            let read = async {
                // A stub is verified by opening it.
                if name.is_stub() {
                    file.close();
                }
                file.open().await?.check_pages(page).await
            };

            next = match read.await {
                Ok(next) => next,
                Err(error) if error.is_corruption() || error.is_gone() => {
                    if error.is_gone() && name.last_ns >= self.state.kept_from(namespace) {
                        self.files.note_missing(&file);
                    }
                    self.files.quarantine(namespace).await;
                    return;
                }
                Err(error) => {
                    let path = file.path();
                    tracing::warn!(file = %path.display(), %error, "cannot scrub a block file");
                    return;
                }
            };

            if !was_open {
                file.close();
            }
            self.scrubbed_bytes.set(self.scrubbed_bytes.get() + PIECE_BYTES);
        }
    }

    fn listed(&self, namespace: NamespaceId, name: BlockName) -> Option<Rc<VolumeFile>> {
        let files = self.state.store.borrow().namespace(namespace)?.volumes().list();
        files.iter().find(|file| file.name == name).cloned()
    }
}
