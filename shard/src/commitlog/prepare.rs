//! Prepares the next segment's file: takes a free file, reserves space and writes zeros, while the
//! current segment is still in use.
//!
//! A block that was only allocated becomes a written one by a change of the file's metadata. A sync
//! then has to wait for the file system's journal, and fdatasync's guarantee depends on the
//! journal's commit: ext4 has been seen to report success although the change was lost with the
//! journal. A frame in blocks that were written before changes data only, and its sync is cheaper,
//! too. The zeros are in a file of their own, so no request waits for them.
//!
//! On a full disk, preparation is retried every second, until there is space. Some space is left
//! free for block files: once samples are in them, the log can use its older segments again.
//!
//! Always holds: bytes below [`PreparedFile::written`] are in blocks that were written and synced.
//! Bytes below [`PreparedFile::room`] are reserved: writing them needs no more space, except on
//! file systems that copy on write.

use super::frame::SegmentId;
use super::output::{Output, PIECE_BYTES, Zeros};
use super::segment::{self, Name};
use super::writer::{CommitLog, Options};
use m3_io::boxed;
use m3_io::descriptors::are_exhausted;
use m3_io::file::{self, BLOCK_BYTES, DirEntry, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// A reused file is emptied if it exceeds its segment by more than this.
const OVERSIZE_BYTES_MAX: u64 = 512 << 10;

/// How often a full disk is retried.
pub(super) const RETRY_EVERY: Duration = Duration::from_secs(1);
/// A segment is prepared only if this fraction of a segment stays free for block files.
const FLUSH_PART: u64 = 2;

/// A file with its `next-` name that will become a segment.
#[derive(Debug)]
pub(super) struct PreparedFile {
    pub(super) file: Output,
    /// Bytes from the start of the file that are in written blocks; whole blocks.
    pub(super) written: u64,
    /// Bytes reserved for the file.
    pub(super) room: u64,
}

/// The state of the next segment's file.
#[derive(Debug, Default)]
pub(super) enum NextSegment {
    /// Preparation has not begun.
    #[default]
    Unbegun,
    /// A task is preparing the file. `hurry` asks it to stop after the current piece.
    Begun {
        hurry: bool,
        /// Bytes reserved so far.
        room: u64,
    },
    /// There is no space for the file. A task retries.
    Full(LogFull),
    /// Preparation failed.
    Failed,
    Ready(PreparedFile),
}

impl NextSegment {
    /// Bytes reserved for the file.
    pub(super) const fn room(&self) -> u64 {
        match self {
            Self::Begun { room, .. } | Self::Ready(PreparedFile { room, .. }) => *room,
            Self::Unbegun | Self::Full(_) | Self::Failed => 0,
        }
    }
}

/// Reserves `room` bytes for segment `id`, in the file `from` if there is one.
pub(super) async fn reserve(
    log: &CommitLog,
    id: SegmentId,
    from: Option<PreparedFile>,
    room: u64,
) -> io::Result<PreparedFile> {
    let mut prepared = match from {
        Some(prepared) if prepared.room >= room => return Ok(prepared),
        Some(prepared) => prepared,
        None => take(log, id, room).await?,
    };
    prepared.file.file().allocate(room).await?;
    prepared.room = room;
    Ok(prepared)
}

/// Lists the files that can become a segment, and whether all their blocks were written: first
/// former segments, then files that an earlier run began to prepare. (Those of this run belong to
/// other cores.) A file that is hard-linked into a snapshot is removed instead, because reuse would
/// overwrite the snapshot.
async fn reusable(options: &Options) -> io::Result<Vec<(DirEntry, bool)>> {
    let mut written = Vec::new();
    let mut reserved = Vec::new();

    for entry in file::list_dir(&options.dir).await? {
        let was_segment = match segment::parse_name(&entry.name) {
            Some(Name::Free(_)) => true,
            Some(Name::Next(id)) if id.epoch < options.epoch => false,
            _ => continue,
        };
        if entry.links > 1 && !entry.is_dir {
            // What is left is found again the next time.
            let _ = file::remove(options.dir.join(&entry.name)).await;
        } else if was_segment {
            written.push((entry, true));
        } else {
            reserved.push((entry, false));
        }
    }

    written.append(&mut reserved);
    Ok(written)
}

impl CommitLog {
    /// Removes the spare segment files, because a flush needs their space. Returns whether there
    /// were any.
    #[boxed]
    pub async fn remove_reusable(&self) -> bool {
        let options = self.options();
        let mut is_removed = false;
        for (entry, _) in reusable(options).await.unwrap_or_default() {
            // Another core may have taken it.
            is_removed |= file::remove(options.dir.join(entry.name)).await.is_ok();
        }
        is_removed
    }
}

/// Fails if a segment of `room` bytes would leave too little space for block files. Files that can
/// be used again count as free: a flush that needs their space gets it.
async fn check_space(dir: &Path, free: &[(DirEntry, bool)], room: u64) -> io::Result<()> {
    // If the file system does not report free space, the reservation itself will fail.
    let Ok(space) = file::disk_space(dir).await else { return Ok(()) };
    let free = space.available + free.iter().map(|(entry, _)| entry.len).sum::<u64>();
    let wanted = room + room / FLUSH_PART;
    if free >= wanted {
        return Ok(());
    }
    let text = format!("it needs {} MiB", wanted.div_ceil(1 << 20));
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}

/// Returns a file for segment `id`, if possible one whose blocks were written before.
async fn take(log: &CommitLog, id: SegmentId, room: u64) -> io::Result<PreparedFile> {
    let options = log.options();
    let next = options.dir.join(segment::next_name(id));
    let reusable = reusable(options).await?;
    check_space(&options.dir, &reusable, room).await?;

    for (DirEntry { name, len, .. }, is_written) in reusable {
        // If another core has taken it meanwhile, the rename fails and the next file is tried.
        if file::rename(options.dir.join(name), &next).await.is_ok() {
            // Before it is overwritten, no crash may bring back its old name.
            file::sync_dir(&options.dir).await?;
            // A file from a run with far larger segments would exceed a new `retentionSize`.
            let is_oversized = len > OVERSIZE_BYTES_MAX + room.max(options.segment_bytes);
            return open(log, &next, is_written && !is_oversized).await;
        }
    }

    // A failed attempt may have left the file there. Opening it here only creates it; how it is
    // written is decided later.
    match File::create_new(&next).await {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        made => made?.close().await?,
    }
    open(log, &next, false).await
}

async fn open(log: &CommitLog, path: &Path, is_written: bool) -> io::Result<PreparedFile> {
    let output = Output::open(path, log.is_direct()).await?;
    if !is_written {
        output.file().truncate(0).await?;
    }
    let len = output.file().len().await?;
    Ok(PreparedFile { file: output, written: len - len % BLOCK_BYTES as u64, room: 0 })
}

/// Prepares the file of segment `id` until it is done or the file is needed. It begins with the
/// file `from` if there is one. Only a full disk is retried. After any other failure, the writer
/// gets the error.
pub(super) async fn run(log: CommitLog, id: SegmentId, mut from: Option<PreparedFile>, room: u64) {
    let mut is_logged = false;
    loop {
        let next = match write(&log, id, from.take(), room).await {
            Ok(prepared) => NextSegment::Ready(prepared),
            Err(error) if may_pass(&error) && !log.is_closing() => {
                let options = log.options();
                // Free the partial reservation for other users of the disk.
                let _ = file::remove(options.dir.join(segment::next_name(id))).await;
                let full = explain(options, "for its next segment", &error).await;
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(core = options.core, "{full}");
                }

                log.set_next(NextSegment::Full(full));
                log.rest(RETRY_EVERY).await;
                if !log.is_closing() {
                    continue;
                }

                NextSegment::Failed
            }
            Err(error) => {
                tracing::debug!(%error, "the next segment of the commit log is not prepared");
                NextSegment::Failed
            }
        };

        if is_logged && matches!(next, NextSegment::Ready(_)) {
            tracing::info!(core = log.options().core, "the disk has space again: writes resume");
        }
        return log.set_next(next);
    }
}

/// Whether the error is transient: it clears when disk space or descriptors are freed.
pub(super) fn may_pass(error: &io::Error) -> bool {
    file::is_full(error) || are_exhausted(error)
}

/// Why the commit log rejects writes for now. It accepts them again once the cause is gone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogFull {
    #[error(
        "too many files are open: the commit log in {} needs one {} ({}). Writes are rejected \
         until then. Raise the limit on open files (ulimit -n, LimitNOFILE=)",
        .0.dir.display(), .0.purpose, .0.error
    )]
    Descriptors(Arc<Shortage>),
    #[error(
        "the disk is full: the commit log in {} needs space {} ({}; {}). Writes are rejected until \
         then. Remove other files there, enlarge the disk, or shorten the retention of namespaces",
        .0.dir.display(), .0.purpose, .0.free_space(), .0.error
    )]
    Space(Arc<Shortage>),
    #[error(
        "the commit log did not end its segment within {} seconds: the disk is full or very slow",
        .0.as_secs()
    )]
    SplitTimedOut(Duration),
}

/// The details of a [`LogFull`], shared by all requests that it rejects.
#[derive(Debug, PartialEq, Eq)]
pub struct Shortage {
    dir: PathBuf,
    /// What the commit log needs the space or the file for.
    purpose: String,
    /// The system's message.
    error: String,
    free_bytes: Option<u64>,
}

impl Shortage {
    fn free_space(&self) -> String {
        let known = self.free_bytes.map(|bytes| format!("{} MiB are free", bytes >> 20));
        known.unwrap_or_else(|| "its free space is unknown".to_owned())
    }
}

/// Classifies an `error` that left the commit log without the space or file it needs for `purpose`.
pub(super) async fn explain(options: &Options, purpose: &str, error: &io::Error) -> LogFull {
    let dir = options.dir.clone();
    let purpose = purpose.to_owned();
    let shortage = Shortage { dir, purpose, error: error.to_string(), free_bytes: None };
    if are_exhausted(error) {
        return LogFull::Descriptors(Arc::new(shortage));
    }
    let free_bytes = file::disk_space(&options.dir).await.ok().map(|space| space.available);
    LogFull::Space(Arc::new(Shortage { free_bytes, ..shortage }))
}

async fn write(
    log: &CommitLog,
    id: SegmentId,
    from: Option<PreparedFile>,
    room: u64,
) -> io::Result<PreparedFile> {
    let mut prepared = reserve(log, id, from, room).await?;
    log.note_reserved(room);
    let mut zeros = Zeros::default();
    while prepared.written < room && !log.is_next_wanted() {
        let end = room.min(prepared.written + PIECE_BYTES);
        zeros.write(&prepared.file, prepared.written, end).await?;
        prepared.written = end;
    }
    Ok(prepared)
}

/// Leaves an unused prepared file for the next run of the node.
pub(super) async fn keep_for_next_run(
    options: &Options,
    id: SegmentId,
    prepared: PreparedFile,
) -> io::Result<()> {
    let PreparedFile { file, written, .. } = prepared;
    file.file().truncate(written).await?;
    file.file().sync_all().await?;
    file.close().await?;
    let name = |name: String| options.dir.join(name);
    file::rename(name(segment::next_name(id)), name(segment::free_name(id))).await?;
    file::sync_dir(&options.dir).await
}
