//! Writes the commit log: batches payloads, writes and syncs frames, acknowledges requests.
//!
//! Requests append to the pending payload and wait for its frame. [`CommitLog::run`] is the only
//! task that writes. It owns the file, so no write or sync is ever abandoned half-way.

use super::entry::Payload;
use super::frame::{self, FRAME_HEADER_BYTES, FrameKind, SegmentHeader, SegmentId};
use super::output::{self, Output, Zeros};
use super::prepare::{self, LogFull, NextSegment, PreparedFile};
use super::segment;
use crate::owner::ShardMap;
use m3_io::file::{self, BLOCK_BYTES};
use m3_io::time::Monotonic;
use m3_io::{Notify, boxed};
use m3_metric::labels::QUOTED_ID_VERSION;
use std::cell::{Cell, RefCell, RefMut};
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

mod end;
mod gather;
mod generations;
mod reserve;

use generations::{Cut, Generations};
pub use generations::{Generation, Split};
pub use reserve::LogRejection;
use reserve::WriterPosition;

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Ack {
    /// After a sync that covers it: an acknowledged sample survives a power cut.
    #[default]
    Durable,
    /// When the operating system has it: an acknowledged sample survives the process, but not the
    /// machine. The log is synced once a second.
    Buffered,
}

#[derive(Clone, Debug)]
pub struct Options {
    /// The directory of all segments.
    pub dir: PathBuf,
    /// The number of this run of the node.
    pub epoch: u32,
    /// The core whose log it is.
    pub core: u16,
    /// How series are assigned to cores; written into every segment.
    pub shards: ShardMap,
    pub ack: Ack,
    /// Whether a durable log may bypass the page cache, if the file system supports that.
    pub direct: bool,
    /// Bytes after which a new segment begins.
    pub segment_bytes: u64,
    /// Pending bytes above which requests wait before they append more.
    pub pending_bytes_max: usize,
}

impl Options {
    /// Whether the commit log delays a write briefly, so that more requests share its fsync.
    ///
    /// On a node with more than two cores it does not, since requests are already held back before
    /// they are sent to the core (decision 0004).
    #[must_use]
    pub const fn gathers_requests(&self) -> bool {
        self.shards.core_count <= 2
    }

    /// The disk space to reserve for a segment of the commit log, such that a write (frame) of
    /// `bytes` fits. It is rounded up to whole disk blocks.
    pub(super) fn segment_room(&self, bytes: u64) -> u64 {
        let least = bytes + 2 * frame::SEGMENT_HEADER_BYTES as u64;
        self.segment_bytes.max(least).next_multiple_of(BLOCK_BYTES as u64)
    }
}

/// The largest default of [`Options::segment_bytes`].
const SEGMENT_BYTES: u64 = 64 << 20;
/// The smallest one.
const SEGMENT_BYTES_MIN: u64 = 8 << 20;
/// What the open segments of all cores take together, within these limits.
const OPEN_SEGMENTS_BYTES: u64 = 256 << 20;
/// Default of [`Options::pending_bytes_max`].
pub const PENDING_BYTES_MAX: usize = 8 << 20;
/// Zeros are written ahead up to the next multiple of this.
const WRITE_AHEAD_BYTES: u64 = 4 << 20;
/// How often a buffered log is synced.
const BUFFERED_SYNC_EVERY: Duration = Duration::from_secs(1);

/// The default of [`Options::segment_bytes`] on a node with this many `cores`.
///
/// It shrinks with more cores, because each core reserves the disk space of a whole segment at its
/// first write.
#[must_use]
pub fn segment_bytes(cores: usize) -> u64 {
    let share = OPEN_SEGMENTS_BYTES / cores.next_power_of_two() as u64;
    share.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES)
}

/// A permanent failure of the commit log. Nothing written since then is acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogFailed {
    /// A disk operation failed for lack of space. Holds the operation and the system's message.
    #[error(
        "commit log failed: {0}. Free some space (some file systems need it even to overwrite), \
         {THEN_RESTART}"
    )]
    NoSpace(Box<str>),
    /// A disk operation failed otherwise. Holds the operation and the system's message.
    #[error(
        "commit log failed: {0}. Look for the disk's errors in the kernel's log (dmesg), \
         {THEN_RESTART}"
    )]
    Disk(Box<str>),
    /// A panic with this message may have left half a request in the log's buffer.
    #[error("commit log failed: {0}")]
    Panicked(Box<str>),
    #[error("commit log failed: the node is stopping")]
    Stopping,
    #[error("commit log failed: the namespace was deleted meanwhile")]
    NamespaceDeleted,
}

impl LogFailed {
    /// The failure of the operation `what` with `error`.
    #[must_use]
    pub fn after(what: impl fmt::Display, error: &io::Error) -> Self {
        let what = format!("{what}: {error}").into();
        if file::is_full(error) { Self::NoSpace(what) } else { Self::Disk(what) }
    }
}

/// What to do after the cause of a failed disk operation is removed.
const THEN_RESTART: &str = "and start the node again: everything acknowledged is replayed";

/// Counters of a log since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogStats {
    /// Frames written.
    pub frames: u64,
    /// Bytes of written frames, including headers and padding, but not the rest of their blocks.
    pub bytes: u64,
    /// Syncs, including those that are part of a write.
    pub syncs: u64,
    /// Nanoseconds spent writing and syncing.
    pub commit_ns: u64,
    /// Segments begun.
    pub segments: u64,
    /// Requests, or parts of them, that were rejected because the disk is full.
    pub rejected: u64,
    /// Whether writes to the open segment bypass the page cache.
    pub is_direct: bool,
}

/// What the writer does next.
enum Work {
    Write(Vec<u8>),
    /// Writes the rest of a generation and ends it.
    Cut(Option<Vec<u8>>),
    /// Writes the rest of a segment and ends it.
    Split(Option<Vec<u8>>),
    /// Exits, because the log has failed elsewhere.
    Fail(LogFailed),
    Close,
    Nothing,
}

/// What the writer does to the open segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// A write that has failed before any sync.
    Write,
    Sync,
    WriteAhead,
    Seal,
}

impl Step {
    const fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Sync => "sync",
            Self::WriteAhead => "write ahead",
            Self::Seal => "seal",
        }
    }
}

struct State {
    pending: Payload,
    spare: Vec<u8>,
    generations: Generations,
    /// Payloads taken for writing. Frames are numbered separately, since seals are frames, too.
    taken: u64,
    /// Payloads that are acknowledged.
    acked: u64,
    /// Requests that wait for the pending payload.
    waiting: u64,
    failed: Option<LogFailed>,
    closing: bool,
    closed: bool,
    next: NextSegment,
    place: WriterPosition,
    /// Why the current frame cannot be written yet. The write is being retried.
    stuck: Option<LogFull>,
    stats: LogStats,
}

impl State {
    /// Takes the pending payload, which must not be empty, for writing.
    fn take_pending(&mut self) -> Vec<u8> {
        let spare = std::mem::take(&mut self.spare);
        self.taken += 1;
        self.pending.take(spare)
    }
}

struct Inner {
    options: Options,
    state: RefCell<State>,
    work: Notify,
    done: Notify,
    /// Notified when the next segment's file is ready or has failed.
    prepared: Notify,
    /// Whether frames bypass the page cache.
    direct: Cell<bool>,
}

/// One core's commit log.
#[derive(Clone)]
pub struct CommitLog(Rc<Inner>);

impl CommitLog {
    /// Creates a commit log without touching the disk. Its first segment file is created when there
    /// is something to write.
    #[must_use]
    pub fn new(options: Options) -> Self {
        let state = State {
            pending: Payload::default(),
            spare: Vec::new(),
            generations: Generations::default(),
            taken: 0,
            acked: 0,
            waiting: 0,
            failed: None,
            closing: false,
            closed: false,
            next: NextSegment::Unbegun,
            place: WriterPosition::default(),
            stuck: None,
            stats: LogStats::default(),
        };
        Self(Rc::new(Inner {
            direct: Cell::new(options.direct && options.ack == Ack::Durable),
            options,
            state: RefCell::new(state),
            work: Notify::new(),
            done: Notify::new(),
            prepared: Notify::new(),
        }))
    }

    /// The buffer of entries that the next write to the commit log will contain. After adding
    /// samples, call [`Payload::end_section`] before dropping the returned guard.
    #[must_use]
    pub fn pending(&self) -> RefMut<'_, Payload> {
        RefMut::map(self.0.state.borrow_mut(), |state| &mut state.pending)
    }

    #[must_use]
    pub fn stats(&self) -> LogStats {
        self.0.state.borrow().stats
    }

    #[must_use]
    pub fn options(&self) -> &Options {
        &self.0.options
    }

    /// Whether frames bypass the page cache: true if the log is durable and the file system is not
    /// known to reject direct I/O.
    pub(super) fn is_direct(&self) -> bool {
        self.0.direct.get()
    }

    pub(super) fn disable_direct(&self) {
        if self.0.direct.replace(false) {
            let core = self.0.options.core;
            let dir = self.0.options.dir.display();
            tracing::info!(core, %dir, "no direct I/O: the commit log uses the page cache");
        }
    }

    /// Whether the task that prepares the next segment's file should stop early, because the writer
    /// is waiting for that file or the log is closing.
    pub(super) fn is_next_wanted(&self) -> bool {
        let state = self.0.state.borrow();
        state.closing || matches!(state.next, NextSegment::Begun { hurry: true, .. })
    }

    /// Whether a task is preparing the next segment's file.
    #[cfg(test)]
    pub(super) fn is_next_begun(&self) -> bool {
        matches!(self.0.state.borrow().next, NextSegment::Begun { .. })
    }

    /// Takes the next segment's file; `None` if nobody prepares one.
    async fn take_next(&self) -> Option<PreparedFile> {
        loop {
            {
                let mut state = self.0.state.borrow_mut();
                match std::mem::take(&mut state.next) {
                    NextSegment::Ready(prepared) => return Some(prepared),
                    NextSegment::Unbegun | NextSegment::Failed => return None,
                    NextSegment::Begun { room, .. } => {
                        state.next = NextSegment::Begun { hurry: true, room }
                    }
                    full @ NextSegment::Full(_) => state.next = full,
                }
            }
            self.0.prepared.notified().await;
        }
    }

    fn is_full(&self, state: &State) -> bool {
        state.generations.waiting_bytes() + state.pending.len() >= self.0.options.pending_bytes_max
    }

    /// Waits until everything appended before this call is acknowledged.
    ///
    /// # Errors
    /// If the log has failed, or is blocked for lack of disk space. The data may not be durable.
    pub async fn acknowledged(&self) -> Result<(), LogRejection> {
        let wanted = {
            let mut state = self.0.state.borrow_mut();
            state.waiting += u64::from(!state.pending.is_empty());
            state.taken + u64::from(!state.pending.is_empty())
        };
        self.0.work.notify_waiters();

        loop {
            {
                let mut state = self.0.state.borrow_mut();
                if state.acked >= wanted {
                    return Ok(());
                }
                if let Some(failed) = &state.failed {
                    return Err(LogRejection::Failed(failed.clone()));
                }
                state.check_stuck()?;
            }
            self.0.done.notified().await;
        }
    }

    /// Discards the pending payload and fails the log, because the panic `why` may have left half a
    /// request in it. Waiting requests get an error. The node must stop.
    pub fn abort(&self, why: &str) {
        let mut state = self.0.state.borrow_mut();
        state.pending = Payload::default();
        state.failed.get_or_insert_with(|| LogFailed::Panicked(why.into()));
        drop(state);
        self.0.done.notify_waiters();
    }

    /// Writes what is pending, seals the segment, and returns after the sync.
    #[boxed]
    pub async fn close(&self) -> Result<(), LogFailed> {
        self.0.state.borrow_mut().closing = true;
        self.0.work.notify_waiters();

        loop {
            {
                let state = self.0.state.borrow();
                if let Some(failed) = &state.failed {
                    return Err(failed.clone());
                }
                if state.closed {
                    return Ok(());
                }
            }
            self.0.done.notified().await;
        }
    }

    /// Writes frames until the log is closed. Exactly one task runs this.
    ///
    /// # Errors
    /// The first failed write or sync. Waiting requests have been failed; the node must stop.
    #[boxed]
    pub async fn run(&self) -> Result<(), LogFailed> {
        let synced = m3_io::time::now();
        let mut writer = Writer::new(self.clone(), synced);
        let result = writer.run().await;
        let mut state = self.0.state.borrow_mut();
        match &result {
            Ok(()) => state.closed = true,
            Err(failed) => state.failed = Some(failed.clone()),
        }

        drop(state);
        self.0.done.notify_waiters();
        result
    }
}

struct Open {
    file: Output,
    id: SegmentId,
    offset: u64,
    /// Blocks below this were written and synced before, so a frame in them changes data only.
    written: u64,
    /// Bytes reserved for the segment.
    room: u64,
}

struct Writer {
    log: CommitLog,
    open: Option<Open>,
    next: SegmentId,
    /// The first segment of the generation.
    generation: u32,
    number: u64,
    unsynced: bool,
    synced: Monotonic,
    zeros: Zeros,
    /// Number of requests expected in the next frame.
    expected: u64,
    /// How long the frame waits for them.
    window: Duration,
}

impl Writer {
    fn new(log: CommitLog, synced: Monotonic) -> Self {
        let Options { epoch, core, .. } = log.0.options;
        Self {
            log,
            open: None,
            next: SegmentId { epoch, core, seq: 0 },
            generation: 0,
            number: 0,
            unsynced: false,
            synced,
            zeros: Zeros::default(),
            expected: 0,
            window: Duration::ZERO,
        }
    }

    async fn run(&mut self) -> Result<(), LogFailed> {
        loop {
            self.gather().await;
            match self.next_work() {
                Work::Write(payload) => self.commit(payload).await?,
                Work::Cut(payload) => {
                    if let Some(payload) = payload {
                        self.commit(payload).await?;
                    }
                    self.end_generation().await?;
                }
                Work::Split(payload) => {
                    if let Some(payload) = payload {
                        self.commit(payload).await?;
                    }
                    self.end_segment().await?;
                }
                Work::Fail(failed) => return Err(failed),
                Work::Close => return self.finish().await,
                Work::Nothing => self.wait().await?,
            }
        }
    }

    fn next_work(&mut self) -> Work {
        let mut state = self.log.0.state.borrow_mut();
        if let Some(failed) = state.generations.failed() {
            return Work::Fail(failed);
        }
        if let Some(Cut { ends_generation, payload, waiting }) = state.generations.next_cut() {
            self.expected = waiting;
            state.place.writing = payload.as_deref().map_or(0, bytes_of);
            state.place.is_ending = true;
            return if ends_generation { Work::Cut(payload) } else { Work::Split(payload) };
        }
        debug_assert_eq!(
            state.acked, state.taken,
            "without cuts, all that was taken is acknowledged"
        );
        if state.pending.is_empty() {
            return if state.closing { Work::Close } else { Work::Nothing };
        }

        self.expected = std::mem::take(&mut state.waiting);
        let payload = state.take_pending();
        state.generations.written(payload.len() - FRAME_HEADER_BYTES);
        state.place.writing = bytes_of(&payload);
        Work::Write(payload)
    }

    /// Waits for work. A buffered log with unsynced frames waits at most until a second after its
    /// last sync.
    async fn wait(&mut self) -> Result<(), LogFailed> {
        let work = self.log.0.work.notified();
        if !self.unsynced {
            work.await;
            return Ok(());
        }

        let left = BUFFERED_SYNC_EVERY.saturating_sub(m3_io::time::now().since(self.synced));
        if m3_io::time::timeout(left, work).await.is_err() {
            self.sync().await?;
        }
        Ok(())
    }

    async fn commit(&mut self, mut frame: Vec<u8>) -> Result<(), LogFailed> {
        debug_assert!(
            self.log.0.state.borrow().acked < self.log.0.state.borrow().taken,
            "a payload is taken before it is written and acknowledged"
        );

        let begun = m3_io::time::now();
        let bytes = bytes_of(&frame);
        self.make_room(bytes).await?;
        let number = self.number;
        self.write_ahead(bytes).await?;

        let open = self.open.as_ref().expect("make_room opens a segment");
        let payload = &frame[FRAME_HEADER_BYTES..];
        let header = frame::encode_header(open.id, number, FrameKind::Data, payload);
        frame[..FRAME_HEADER_BYTES].copy_from_slice(&header);

        let frame = self.write_frame(frame).await?;
        let open = self.open.as_mut().expect("still open");
        open.offset += bytes;

        let offset = open.offset;
        self.number += 1;
        if self.unsynced && m3_io::time::now().since(self.synced) >= BUFFERED_SYNC_EVERY {
            self.sync().await?;
        }

        let took = m3_io::time::now().since(begun);
        self.note_frame(took);

        let mut state = self.log.0.state.borrow_mut();
        self.expected += state.waiting;
        state.acked += 1;
        state.place.offset = Some(offset);
        state.place.writing = 0;

        // The buffer is reused for the next write, unless a huge request has made it so large that
        // keeping it would waste memory.
        if frame.capacity() <= 2 * self.log.0.options.pending_bytes_max {
            state.spare = frame;
        }

        state.stats.frames += 1;
        state.stats.bytes += bytes;
        state.stats.commit_ns += took.as_nanos() as u64;
        drop(state);
        self.log.0.done.notify_waiters();
        self.prepare_next();
        Ok(())
    }

    /// Appends a frame, retrying while the disk is full. A durable log syncs it.
    async fn write_frame(&mut self, mut frame: Vec<u8>) -> Result<Vec<u8>, LogFailed> {
        let is_durable = self.log.0.options.ack == Ack::Durable;
        loop {
            let open = self.open.as_mut().expect("a segment is open");
            let (mut done, back) = open.file.append(frame, open.offset).await;
            frame = back;

            let step = if done.is_ok() { Step::Sync } else { Step::Write };
            if is_durable && done.is_ok() {
                done = open.file.sync().await;
            }
            match done {
                Ok(()) if is_durable => break self.note_synced(),
                Ok(()) => break self.unsynced = true,
                Err(error) => self.wait_for_space(step, &error).await?,
            }
        }

        self.log.note_space();
        Ok(frame)
    }

    /// Handles a failed `step`: pauses if the disk is full and the step can be retried.
    ///
    /// A retry is safe if it rewrites everything that the disk may have lost. That holds for an
    /// unacknowledged frame and the rest of its pages. But a failed sync may also have lost earlier
    /// frames that were not yet synced.
    ///
    /// # Errors
    /// If the failure is permanent.
    async fn wait_for_space(&mut self, step: Step, error: &io::Error) -> Result<(), LogFailed> {
        let is_safe = step == Step::Write || !self.unsynced;
        if !file::is_full(error) || !is_safe || self.log.is_closing() {
            return Err(self.failure(step.name(), error));
        }
        self.log.note_stuck(prepare::explain(&self.log.0.options, "to go on", error).await);
        self.log.free_reserves().await;
        self.log.rest(prepare::RETRY_EVERY).await;
        Ok(())
    }

    /// Starts to prepare the next segment's file once half of the segment is used.
    fn prepare_next(&self) {
        let Some(open) = &self.open else { return };
        let mut state = self.log.0.state.borrow_mut();
        let is_begun = !matches!(state.next, NextSegment::Unbegun);
        if is_begun || state.closing || open.offset < open.room / 2 {
            return;
        }
        let room = self.log.0.options.segment_room(0);
        self.log.begin_next(&mut state, None, room, false);
    }

    /// Writes and syncs zeros where the next frames will be, unless that was done before the
    /// segment began (see [`prepare`]).
    async fn write_ahead(&mut self, bytes: u64) -> Result<(), LogFailed> {
        let mut open = self.open.as_mut().expect("make_room opens a segment");
        let needed = open.offset + bytes + frame::frame_bytes(0) as u64;
        let needed = needed.next_multiple_of(BLOCK_BYTES as u64);
        if needed <= open.written {
            return Ok(());
        }

        let mut end = needed.next_multiple_of(WRITE_AHEAD_BYTES).min(open.room).max(needed);
        let begin = open.written.max(open.offset);
        while let Err(error) = self.zeros.write(&open.file, begin, end).await {
            self.wait_for_space(Step::WriteAhead, &error).await?;
            end = needed;
            open = self.open.as_mut().expect("still open");
        }

        open.written = end;
        Ok(())
    }

    async fn sync(&mut self) -> Result<(), LogFailed> {
        if let Some(open) = &self.open {
            open.file.sync().await.map_err(|e| self.failure("sync", &e))?;
        }
        self.note_synced();
        Ok(())
    }

    fn note_synced(&mut self) {
        self.unsynced = false;
        self.synced = m3_io::time::now();
        self.log.0.state.borrow_mut().stats.syncs += 1;
    }

    /// Makes sure that the open segment has room for a frame of `bytes` and a seal after it.
    async fn make_room(&mut self, bytes: u64) -> Result<(), LogFailed> {
        let limit = self.log.0.options.segment_bytes;
        let seal = frame::frame_bytes(0) as u64;
        let empty = frame::SEGMENT_HEADER_BYTES as u64;
        let fits = |open: &Open| open.offset == empty || open.offset + bytes + seal <= limit;
        if self.open.as_ref().is_some_and(fits) {
            return Ok(());
        }
        self.seal().await?;
        self.begin(bytes).await
    }

    /// Begins the next segment of the commit log. The file is renamed to the segment's name only
    /// after its header is written, so even after a crash a segment has a whole header.
    async fn begin(&mut self, bytes: u64) -> Result<(), LogFailed> {
        debug_assert!(self.open.is_none(), "a segment is sealed before the next begins");

        let options = self.log.0.options.clone();
        let id = self.next;
        let path = segment::path(&options.dir, id);
        let room = options.segment_room(bytes);
        self.log.0.state.borrow_mut().place.is_beginning = true;

        let result = async {
            let (mut file, written) = self.make_segment(id, room).await?;
            file::sync_dir(&options.dir).await?;
            file.renamed(&path);
            let header_end =
                if file.is_direct() { BLOCK_BYTES } else { frame::SEGMENT_HEADER_BYTES };
            Ok((file, written.max(header_end as u64)))
        };

        let (file, written) = result.await.map_err(|e: io::Error| {
            LogFailed::after(format_args!("begin segment {}", path.display()), &e)
        })?;
        let is_direct = file.is_direct();
        if !is_direct {
            self.log.disable_direct();
        }

        let offset = frame::SEGMENT_HEADER_BYTES as u64;
        self.open = Some(Open { file, id, offset, written, room });
        self.next.seq += 1;

        let mut state = self.log.0.state.borrow_mut();
        state.stats.segments += 1;
        state.stats.is_direct = is_direct;
        state.place.offset = Some(offset);
        state.place.next = self.next.seq;
        state.place.is_beginning = false;
        Ok(())
    }

    /// Takes or prepares the file for segment `id`, writes the header and renames it. Until the
    /// rename the file holds no samples, so a full disk is not fatal: this retries until there is
    /// space. Normally it does not come to that, since requests are rejected as soon as no space
    /// can be reserved for them ([`reserve`]).
    async fn make_segment(&self, id: SegmentId, room: u64) -> io::Result<(Output, u64)> {
        let options = &self.log.0.options;
        let header = SegmentHeader {
            id,
            core_count: options.shards.core_count,
            num_shards: options.shards.num_shards,
            hash_seed: options.shards.hash_seed,
            first_frame: self.number,
            id_version: QUOTED_ID_VERSION,
            generation: self.generation,
        };

        let next = options.dir.join(segment::next_name(id));
        loop {
            let prepared = self.log.take_next().await;
            let begun = async {
                let PreparedFile { file, written, .. } =
                    prepare::reserve(&self.log, id, prepared, room).await?;
                let file = output::write_header(file, &next, &header.encode()).await?;
                file.file().sync_all().await?;
                file::rename(&next, segment::path(&options.dir, id)).await?;
                Ok((file, written))
            };

            match begun.await {
                Err(error) if prepare::may_pass(&error) && self.log.try_again(room) => {
                    self.log.rest(prepare::RETRY_EVERY).await;
                }
                begun => return begun,
            }
        }
    }

    /// The error with which the log fails for good after the operation `what` has failed. A retry
    /// would be unsafe, since the operating system may have dropped the data that it could not
    /// write.
    fn failure(&self, what: &str, error: &io::Error) -> LogFailed {
        let Options { core, dir, .. } = &self.log.0.options;
        LogFailed::after(format_args!("{what} in {} (core {core})", dir.display()), error)
    }
}

/// Bytes that `payload` takes in the log as a frame.
fn bytes_of(payload: &[u8]) -> u64 {
    frame::frame_bytes(payload.len() - FRAME_HEADER_BYTES) as u64
}

#[cfg(test)]
mod tests;
