//! Scrubbing: reads all block files periodically, to find corruption before a query does.
//!
//! Data that nobody reads for months can rot on disk. The core reads its files in small pieces,
//! which are spread over the configured interval. When a piece is due follows from the file's name
//! and the node's total uptime. So a pass continues after a restart, and adding or removing files
//! does not shift the schedule of the others.

use super::files::BlockFiles;
use super::state::CoreState;
use crate::replica::Period;
use m3_io::{boxed, time};
use m3_metric::NamespaceId;
use m3_shard::block::{BlockFile, BlockName};
use m3_shard::volumes::VolumeFile;
use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// Longest wait before the files are listed again.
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

        let uptime = &self.state.shared.uptime;
        let sleep_until =
            async |due: Duration| time::sleep(due.saturating_sub(uptime.total())).await;
        let mut planned_until = uptime.total();

        loop {
            let end = uptime.total().max(planned_until) + LOOK_EVERY_MAX.min(every);
            // A scrub that has fallen behind catches up by one pass at most.
            let window = planned_until.max(end.saturating_sub(every))..end;
            let mut pieces = Vec::new();
            for (namespace, name, bytes) in self.own_files() {
                let due = due_pieces((namespace, name), piece_count(&name, bytes), every, &window);
                pieces.extend(due.map(|(at, piece)| (at, namespace, name, piece)));
            }
            pieces.sort_unstable();

            for (due, namespace, name, piece) in pieces {
                sleep_until(due).await;
                self.scrub(namespace, name, piece).await;
            }
            sleep_until(end).await;
            planned_until = end;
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
        all.filter(|(_, name, _)| name.part.is_owned_by(core, shards)).collect()
    }

    /// Scrubs at once all local files that overlap the time range `period`, including the local
    /// indexes of objects in the bucket. Call it when corruption was found in one of them.
    #[boxed]
    pub async fn scrub_now(&self, period: Period) {
        for (namespace, name, bytes) in self.own_files() {
            if namespace == period.namespace && name.overlaps(period.first_ns, period.last_ns) {
                for piece in 0..piece_count(&name, bytes) {
                    if !self.scrub(namespace, name, piece).await {
                        break;
                    }
                }
            }
        }
    }

    /// Verifies part number `piece` of a block file, and quarantines the file if it is corrupt.
    /// Returns false if the file is gone, corrupt or unreadable.
    async fn scrub(&self, namespace: NamespaceId, name: BlockName, piece: u64) -> bool {
        // The file may have been compacted or have expired since.
        let Some(file) = self.listed(namespace, name) else { return false };
        let was_open = file.opened().is_some();
        let read = async {
            // A stub (the local index of an object in the bucket) is verified by opening it.
            if name.is_stub() {
                file.close();
            }
            file.open().await?.check_piece(piece).await
        };

        match read.await {
            Ok(()) => {}
            Err(error) if error.is_corruption() || error.is_gone() => {
                if error.is_gone() && name.last_ns >= self.state.kept_from(namespace) {
                    self.files.note_missing(&file);
                }
                self.files.quarantine(namespace).await;
                return false;
            }
            Err(error) => {
                let path = file.path();
                tracing::warn!(file = %path.display(), %error, "cannot scrub a block file");
                return false;
            }
        }

        if !was_open {
            file.close();
        }
        self.scrubbed_bytes.update(|bytes| bytes + BlockFile::CHECKED_PIECE_BYTES);
        true
    }

    fn listed(&self, namespace: NamespaceId, name: BlockName) -> Option<Rc<VolumeFile>> {
        let files = self.state.store.borrow().namespace(namespace)?.volumes().list();
        files.iter().find(|file| file.name == name).cloned()
    }
}

fn piece_count(name: &BlockName, bytes: u64) -> u64 {
    if name.is_stub() { 1 } else { bytes.div_ceil(BlockFile::CHECKED_PIECE_BYTES).max(1) }
}

/// The parts of a file (pieces) that are due for scrubbing within `window`, a range of the node's
/// total uptime. Returns the uptime at which each is due, and its number. The `count` pieces are
/// spread evenly over `every`, from an offset that the hash of `file` decides. For example, with 4
/// pieces and 8 days, one piece is due every 2 days.
fn due_pieces(
    file: impl Hash,
    count: u64,
    every: Duration,
    window: &Range<Duration>,
) -> impl Iterator<Item = (Duration, u64)> {
    let mut hasher = DefaultHasher::new();
    file.hash(&mut hasher);
    let step_ns = (every.as_nanos() / u128::from(count)).max(1);
    let offset_ns = u128::from(hasher.finish()) % step_ns;

    let first_step_from = |at: Duration| at.as_nanos().saturating_sub(offset_ns).div_ceil(step_ns);
    (first_step_from(window.start)..first_step_from(window.end)).map(move |step| {
        (Duration::from_nanos_u128(offset_ns + step * step_ns), (step % u128::from(count)) as u64)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_piece_of_a_file_is_due_once_in_a_period_of_short_runs() {
        let hour = Duration::from_secs(3600);
        for (file, count) in [("small", 1), ("medium", 7), ("large", 4000)] {
            let mut pieces = Vec::new();
            for run in 500..500 + 168 {
                let window = run * hour..(run + 1) * hour;
                let due = Vec::from_iter(due_pieces(file, count, 168 * hour, &window));
                assert!(due.iter().all(|(at, _)| window.contains(at)), "{due:?}");
                assert!(due.len() as u64 <= count.div_ceil(168), "the pace is even: {due:?}");
                pieces.extend(due.into_iter().map(|(_, piece)| piece));
            }

            pieces.sort_unstable();
            assert_eq!(pieces, Vec::from_iter(0..count));
        }
    }
}
