//! Releases segments whose samples are in block files or have expired.
//!
//! A log is released from its beginning. After a crash, replay must not read part of a generation:
//! an old value, without the newer one that followed it, would override the newer one in a block
//! file. So the last segment to be released is renamed first, and the directory is synced. The new
//! name marks this segment and all before it in its log as released. That single rename is the
//! commit point, whatever happens to the other files.

use super::frame::SegmentId;
use super::prepare::RETRY_EVERY;
use super::segment::{self, Listing, Name};
use m3_io::file::{self, File};
use m3_io::{boxed, time};
use std::io;
use std::path::Path;

/// Maximum number of recycled segment files kept for reuse; more would only waste disk.
pub(crate) const FREE_FILES_MAX: usize = 16;

/// What happens to released segment files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposal {
    /// Reused or removed.
    Free,
    /// Kept under another name for inspection.
    Corrupt,
}

/// Releases the logs of all runs before `epoch`. Those in `corrupt` (see
/// [`ReplayStats::corrupt`](super::ReplayStats)) are kept under another name and never read again.
///
/// The caller guarantees that every core has replayed these logs, and that block files hold
/// everything that was replayed, durably. Nothing else releases files of these runs meanwhile. No
/// generation of the current run is released before this returns.
///
/// # Errors
/// If a file cannot be renamed or removed, or if the directory cannot be synced. The node must
/// stop.
#[boxed]
pub async fn old_logs(dir: &Path, epoch: u32, corrupt: &[SegmentId]) -> io::Result<()> {
    let listing = list(dir).await?;
    let is_old = |id: SegmentId| id.epoch < epoch;
    for (last, disposal) in listing.released.iter().filter(|(last, _)| is_old(*last)) {
        once_there_is_space(async || finish(dir, *last, *disposal).await).await?;
    }

    let is_of_log = |a: &SegmentId, b: &SegmentId| (a.epoch, a.core) == (b.epoch, b.core);
    // Oldest first, so that a crash never leaves only values that were overwritten later.
    for log in listing.segments.chunk_by(is_of_log) {
        let last = log[log.len() - 1];
        if is_old(last) {
            let mut disposal = Disposal::Free;
            if corrupt.iter().any(|id| is_of_log(id, &last)) {
                disposal = Disposal::Corrupt;
                let name = segment::released_name(last, disposal);
                let files = log.len();
                tracing::warn!(
                    name,
                    files,
                    "a corrupt log is kept for inspection and will not be replayed"
                );
            }
            release_through(dir, last, disposal).await?;
        }
    }

    Ok(())
}

/// Releases segment `last` and all before it in its log.
pub(super) async fn release_through(
    dir: &Path,
    last: SegmentId,
    disposal: Disposal,
) -> io::Result<()> {
    let named = dir.join(segment::released_name(last, disposal));
    once_there_is_space(async || file::rename(segment::path(dir, last), &named).await).await?;
    file::sync_dir(dir).await?;
    once_there_is_space(async || finish(dir, last, disposal).await).await
}

/// Repeats `step` while the disk is full: a directory may need space for a new name.
async fn once_there_is_space(step: impl AsyncFn() -> io::Result<()>) -> io::Result<()> {
    loop {
        match step().await {
            Err(error) if file::is_full(&error) => time::sleep(RETRY_EVERY).await,
            done => return done,
        }
    }
}

/// Disposes of the segments before `last`, which is already renamed.
async fn finish(dir: &Path, last: SegmentId, disposal: Disposal) -> io::Result<()> {
    let entries = file::list_dir(dir).await?;
    let mut free = Listing::from_names(entries.iter().map(|entry| entry.name.as_str())).free;
    let last_name = segment::released_name(last, disposal);
    let last_links = entries.iter().find(|entry| entry.name == last_name).map_or(1, |e| e.links);
    let free_before = free;
    let mut names = entries.iter().filter_map(|entry| segment::parse_name(&entry.name));
    let has_successor = names.any(|name| shows_epoch_after(name, last));

    for entry in entries {
        let Some(Name::Segment(id) | Name::Released(id, Disposal::Free)) =
            segment::parse_name(&entry.name)
        else {
            continue;
        };
        if (id.epoch, id.core) != (last.epoch, last.core) || id.seq >= last.seq {
            continue;
        }

        let from = dir.join(&entry.name);
        match disposal {
            Disposal::Free => reuse(dir, &from, id, entry.links, &mut free).await?,
            Disposal::Corrupt => {
                file::rename(from, dir.join(segment::released_name(id, disposal))).await?
            }
        }
    }

    // A replica takes a directory without any file of its last run for one whose logs were removed.
    let is_last_removed = disposal == Disposal::Free && !may_reuse(last_links, free);
    if is_last_removed
        && !has_successor
        && free == free_before
        && let Err(error) = File::create_new(dir.join(segment::free_name(last))).await
    {
        tracing::debug!(%error, "no spare segment replaces the last one of a log");
    }

    file::sync_dir(dir).await?;
    if disposal == Disposal::Free {
        let from = dir.join(segment::released_name(last, disposal));
        reuse(dir, &from, last, last_links, &mut free).await?;
    }
    Ok(())
}

/// Whether a file outlasts the release of `last`, and is of its log or of a later run.
fn shows_epoch_after(name: Name, last: SegmentId) -> bool {
    let (id, stays) = match name {
        Name::Free(id) | Name::Next(id) => (id, true),
        Name::Segment(id) | Name::Released(id, _) => (id, id.seq > last.seq),
    };
    id.epoch > last.epoch || stays && (id.epoch, id.core) == (last.epoch, last.core)
}

const fn may_reuse(links: u64, free: usize) -> bool {
    links <= 1 && free < FREE_FILES_MAX
}

/// Keeps the file `from`, formerly segment `id` and with `links` hard links, for reuse. Removes it
/// if there are enough spare files, or if reuse would overwrite a snapshot's link to it.
async fn reuse(
    dir: &Path,
    from: &Path,
    id: SegmentId,
    links: u64,
    free: &mut usize,
) -> io::Result<()> {
    if !may_reuse(links, *free) {
        return file::remove(from).await;
    }
    *free += 1;
    file::rename(from, dir.join(segment::free_name(id))).await
}

async fn list(dir: &Path) -> io::Result<Listing> {
    let entries = file::list_dir(dir).await?;
    Ok(Listing::from_names(entries.iter().map(|entry| entry.name.as_str())))
}

/// Recycles `segments`: fully expired logs, and segments without a frame. Call this only when no
/// core reads them any more: every core reads the logs of a run with a different core count.
///
/// The last segment of a log goes first, so a crash in between leaves a log whose front is
/// complete.
///
/// # Errors
/// If a file cannot be renamed or removed, or if the directory cannot be synced.
#[boxed]
pub async fn recycle(dir: &Path, segments: &[SegmentId]) -> io::Result<()> {
    if segments.is_empty() {
        return Ok(());
    }

    let entries = file::list_dir(dir).await?;
    let mut free = Listing::from_names(entries.iter().map(|entry| entry.name.as_str())).free;
    for id in segments.iter().rev() {
        let name = segment::file_name(*id);
        if let Some(entry) = entries.iter().find(|entry| entry.name == name) {
            reuse(dir, &dir.join(name), *id, entry.links, &mut free).await?;
        }
    }

    file::sync_dir(dir).await
}

#[cfg(test)]
mod tests;
