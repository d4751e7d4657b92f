//! Replays the commit log into memory at startup.
//!
//! Each log (epoch and core) is read in order. A log of a run with the same number of cores is read
//! by the core of the same number; any other is read by every core, and each keeps its own shards.
//! Unreadable data is classified:
//!
//! - After the last readable frame of a log that was never sealed: the torn tail of a crash. No
//!   request in it was acknowledged. It is truncated, and the log is sealed.
//! - Files at the end of a log that are empty or all zeros: segments that were never written. They
//!   are released.
//! - Anything else is corruption: reported with file and offset, skipped, never served. A log with
//!   corruption is left as it is, every file of it.
//!
//! The replay yields often, and the store may accept writes meanwhile
//! ([`crate::NamespaceStore::defer_writes`]).

mod definitions;
mod ordinals;
mod segments;
mod unused;

use crate::commitlog::edits::LastSeries;
use crate::commitlog::entry::{BadEntry, Entries, Entry};
use crate::commitlog::frame::{self, BadHeader, FrameKind, SegmentHeader, SegmentId};
use crate::commitlog::segment::{self, Listing};
use crate::details::SeriesDetails;
use crate::owner::ShardMap;
use crate::series::SeriesSample;
use crate::store::CoreStore;
use definitions::{Definition, Definitions};
use hashbrown::HashMap;
use m3_io::boxed;
use m3_io::file::{self, File};
use m3_metric::labels::QUOTED_ID_VERSION;
use m3_metric::{NamespaceId, SeriesExemplar, ShardId};
use ordinals::Ordinals;
use segments::Segments;
use std::cell::RefCell;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// Log files larger than this are not read. Segments are far smaller.
pub const SEGMENT_BYTES_READ_MAX: u64 = 1 << 30;
/// Samples that are replayed between two yields: about a millisecond.
const SAMPLES_AT_ONCE: u32 = 1 << 15;
/// Any other entry counts as this many samples.
const SAMPLES_PER_ENTRY: u32 = 16;

/// A part of the commit log that should be readable but is not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogCorruption {
    pub file: PathBuf,
    /// The offset at which the corruption begins.
    pub offset: u64,
    /// How many bytes are skipped.
    pub bytes: u64,
    /// What is wrong.
    pub what: String,
}

impl fmt::Display for LogCorruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.file.display();
        let offset = self.offset;
        let bytes = self.bytes;
        let what = &self.what;
        write!(f, "{file} at offset {offset}: {what}; {bytes} bytes are not served")
    }
}

/// The result of a replay.
#[derive(Clone, Debug, Default)]
pub struct ReplayStats {
    /// Segments read.
    pub segments: u64,
    /// Bytes read.
    pub bytes: u64,
    /// Frames read.
    pub frames: u64,
    /// Series restored.
    pub series: u64,
    /// Samples restored.
    pub samples: u64,
    /// Exemplars read.
    pub exemplars: u64,
    /// Samples of deleted namespaces.
    pub orphans: u64,
    /// Bytes of torn tails that were cut.
    pub cut_bytes: u64,
    /// Corruption that was found.
    pub corruption: Vec<LogCorruption>,
    /// Segments in which everything has expired; [`release::recycle`](super::release::recycle)
    /// releases them.
    pub recyclable: Vec<SegmentId>,
    /// The first segment of each log that holds something which cannot be served: it is corrupt, or
    /// has samples of a namespace that was never created.
    pub corrupt: Vec<SegmentId>,
}

#[derive(Clone, Debug)]
pub struct ReplayOptions {
    /// The directory of all segments.
    pub dir: PathBuf,
    /// The core that replays.
    pub core: u16,
    /// How series are assigned to cores in this run.
    pub shards: ShardMap,
    /// The current time, for retention. [`i64::MIN`] keeps everything.
    pub now_ns: i64,
    /// All namespaces with a number below this have been created. If such a namespace does not
    /// exist now, it was deleted.
    pub namespaces_below: u32,
    /// Whether logs are written past the page cache, where the file system allows it.
    pub is_direct: bool,
}

/// Reads the segments in `listing` into `store`.
///
/// # Errors
/// If a file cannot be read or written. Corruption is not an error; it is part of the result.
#[boxed]
pub async fn replay(
    options: &ReplayOptions,
    listing: &Listing,
    store: &RefCell<CoreStore>,
) -> io::Result<ReplayStats> {
    let mut stats = ReplayStats::default();
    let logs = listing.segments.chunk_by(|a, b| (a.epoch, a.core) == (b.epoch, b.core));

    for log in logs {
        let mut reader = LogReader {
            options,
            store,
            stats: &mut stats,
            ordinals: HashMap::new(),
            definitions: Definitions::default(),
            next_frame: 0,
            gap: false,
            same_shards: true,
            unknown: 0,
            live: false,
            has_unknown_namespace: false,
            corrupt: false,
            work: 0,
        };
        reader.read(log).await?;
    }

    store.borrow_mut().exemplars_mut().finish_replay();
    Ok(stats)
}

/// Checks that this program can read the logs in `listing`, before it adds one of its own.
///
/// # Errors
/// If a log has another format version, or cannot be read.
#[boxed]
pub async fn check_versions(dir: &Path, listing: &Listing) -> io::Result<()> {
    for log in listing.segments.chunk_by(|a, b| (a.epoch, a.core) == (b.epoch, b.core)) {
        if let Err(BadHeader::Version(found)) = read_header(dir, log[0]).await? {
            return Err(unknown_version(&segment::path(dir, log[0]), found));
        }
    }
    Ok(())
}

async fn read_header(dir: &Path, id: SegmentId) -> io::Result<Result<SegmentHeader, BadHeader>> {
    let file = File::open_read(segment::path(dir, id)).await?;
    match file.read_exact_at(Vec::new(), frame::SEGMENT_HEADER_BYTES, 0).await {
        (Err(error), _) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
        (_, bytes) => Ok(SegmentHeader::decode(&bytes)),
    }
}

fn unknown_version(path: &Path, found: u32) -> io::Error {
    let what = format!(
        "{}: the commit log has format version {found}, this program reads versions 1 to {}; \
         start the program that wrote it",
        path.display(),
        frame::VERSION
    );
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// In place of an ordinal: the series belongs to another core or to a deleted namespace.
const NOT_OURS: u32 = u32::MAX;
/// In place of an ordinal: the labels of the series could not be read from the log.
const UNKNOWN: u32 = u32::MAX - 1;

struct LogReader<'a> {
    options: &'a ReplayOptions,
    store: &'a RefCell<CoreStore>,
    stats: &'a mut ReplayStats,
    /// For each namespace, a map from the series numbers in the log to the ordinals of this run.
    ordinals: HashMap<NamespaceId, Ordinals>,
    /// The series that were read and are not in the store yet.
    definitions: Definitions,
    /// The expected number of the next frame.
    next_frame: u64,
    /// Whether corruption was reported since the last readable frame. A gap in the frame numbers is
    /// then not reported again.
    gap: bool,
    /// Whether series are assigned to shards as when the segment was written.
    same_shards: bool,
    /// The number of samples in this segment whose series has no readable definition.
    unknown: u64,
    /// Whether the log holds a sample that has not expired.
    live: bool,
    /// Whether the log has samples of a namespace that was never created.
    has_unknown_namespace: bool,
    corrupt: bool,
    /// What was replayed since the last yield, in samples.
    work: u32,
}

enum SegmentEnd {
    /// The segment ends with a seal, or reported corruption hides its end.
    Sealed,
    /// The segment has a seal that ends at this offset, but the node exited before it truncated the
    /// file there.
    Uncut(u64),
    /// The segment has no seal. The last readable frame ends at `offset`, and `rest` bytes follow.
    /// About `torn` of them belong to a partly written frame.
    Open { last: LastFrame, offset: u64, rest: u64, torn: u64 },
}

/// The last frame of a log: its offset and its bytes.
struct LastFrame(u64, Vec<u8>);

impl LogReader<'_> {
    async fn read(&mut self, log: &[SegmentId]) -> io::Result<()> {
        let header = read_header(&self.options.dir, log[0]).await?.ok();
        if !self.is_ours(log[0], header.as_ref()) {
            return Ok(());
        }

        // Bypass the page cache only if no other core reads this log. Otherwise the cores share the
        // cached pages.
        let is_direct =
            self.options.is_direct && header.as_ref().is_some_and(|h| self.is_of_one_core(h));
        let (used, unused) = unused::split_off(&self.options.dir, log).await?;
        let mut segments = Segments::new(&self.options.dir, used, is_direct);
        let mut seq = self.begin_log(log[0], header.as_ref());

        for (at, id) in used.iter().enumerate() {
            if id.seq != seq {
                self.corruption(*id, 0, 0, "the segment before this one is missing");
            }

            seq = id.seq.wrapping_add(1);
            match self.read_segment(*id, segments.read(at).await?).await? {
                SegmentEnd::Sealed => {}
                SegmentEnd::Uncut(end) => self.cut(*id, end).await?,
                SegmentEnd::Open { last, offset, rest, torn } => {
                    if self.is_end(&used[at + 1..]).await? {
                        self.end_log(*id, last, offset, torn).await?;
                    } else {
                        let what = "the segment is not sealed and is not the last";
                        self.corruption(*id, offset, rest, what);
                    }
                }
            }
        }

        if !used.is_empty() {
            self.note_recyclable(used);
        }
        if (self.corrupt || self.has_unknown_namespace) && self.is_keeper(log[0]) {
            self.stats.corrupt.push(log[0]);
        }
        self.release_unused(unused).await
    }

    /// Whether the log ends before the segments `later`, because each of them has a header but no
    /// frame.
    async fn is_end(&self, later: &[SegmentId]) -> io::Result<bool> {
        for id in later {
            if !unused::is_begun_at(&self.options.dir, *id, self.next_frame).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Truncates the never-written segments at the end of a log, and marks their files as
    /// recyclable. Unlike the rest of the log, they need not wait until its samples have expired.
    async fn release_unused(&mut self, unused: &[SegmentId]) -> io::Result<()> {
        for id in unused {
            if self.corrupt || !self.is_keeper(*id) {
                continue;
            }
            unused::empty(&self.options.dir, *id).await?;
            let file = segment::path(&self.options.dir, *id);
            tracing::info!(file = %file.display(), "releasing an empty commit log segment");
            self.stats.recyclable.push(*id);
        }
        Ok(())
    }

    /// Returns the segment number that the log's first existing segment, `first`, should have. If
    /// that differs from `first.seq`, earlier segments are missing.
    fn begin_log(&mut self, first: SegmentId, header: Option<&SegmentHeader>) -> u32 {
        match header.filter(|header| header.id == first) {
            // A flush began at this segment, so it needs none of the earlier ones (it begins a
            // generation). They were deleted on purpose.
            Some(header) if header.generation == first.seq => {
                self.next_frame = if first.seq == 0 { 0 } else { header.first_frame };
                first.seq
            }
            Some(_) => 0,
            // The header is bad, which is reported when the segment is read. It cannot tell whether
            // earlier segments are missing, so none is assumed to be.
            None => first.seq,
        }
    }

    /// Whether this core reads the log that begins with the segment `first` and its `header`.
    fn is_ours(&self, first: SegmentId, header: Option<&SegmentHeader>) -> bool {
        !header.is_some_and(|header| self.is_of_one_core(header)) || first.core == self.options.core
    }

    /// Whether a run with the same cores and sharding wrote the segment, so that all its series
    /// belong to one core of this run.
    const fn is_of_one_core(&self, header: &SegmentHeader) -> bool {
        header.core_count == self.options.shards.core_count && self.has_same_sharding(header)
    }

    /// Whether the run that wrote the segment assigned series to shards as this run does.
    const fn has_same_sharding(&self, header: &SegmentHeader) -> bool {
        let shards = self.options.shards;
        header.num_shards == shards.num_shards
            && header.hash_seed == shards.hash_seed
            && header.id_version == QUOTED_ID_VERSION
    }

    /// Whether this core is the one that seals and recycles the log of the segment `id`, and lists
    /// it if it is corrupt. After a change of the core count, all cores read each log, but only one
    /// may do that.
    const fn is_keeper(&self, id: SegmentId) -> bool {
        id.core % self.options.shards.core_count == self.options.core
    }

    async fn read_segment(&mut self, id: SegmentId, bytes: &[u8]) -> io::Result<SegmentEnd> {
        let path = segment::path(&self.options.dir, id);
        self.stats.segments += 1;
        self.stats.bytes += bytes.len() as u64;
        self.same_shards = false;

        match SegmentHeader::decode(bytes) {
            Ok(header) if header.id == id => {
                self.same_shards = self.has_same_sharding(&header);
                if header.generation == id.seq {
                    // A flush began at this segment (it begins a generation). From here on the log
                    // repeats the labels of every series that it uses, so the earlier series
                    // numbers are forgotten.
                    self.ordinals.clear();
                }
                if header.first_frame > self.next_frame && !self.gap {
                    let next = self.next_frame;
                    let first = header.first_frame;
                    let what = format!("frames {next} to {} are missing before it", first - 1);
                    self.corruption(id, 0, 0, &what);
                }
            }
            Ok(header) => {
                let what = format!("this is the content of {}", segment::file_name(header.id));
                self.corruption(id, 0, bytes.len() as u64, &what);
                return Ok(SegmentEnd::Sealed);
            }
            Err(BadHeader::Version(found)) => return Err(unknown_version(&path, found)),
            // The header is corrupt, but each frame (one write to the log) carries its own position
            // and can be verified without it, so reading continues.
            Err(error) => {
                self.corruption(id, 0, frame::SEGMENT_HEADER_BYTES as u64, &error.to_string());
            }
        }
        Ok(self.read_frames(id, bytes).await)
    }

    async fn read_frames(&mut self, id: SegmentId, bytes: &[u8]) -> SegmentEnd {
        let mut at = frame::SEGMENT_HEADER_BYTES;
        let mut first_unknown = None;
        let mut last = 0..0;

        let end = loop {
            let rest = bytes.get(at..).unwrap_or_default();
            let Some(found) = frame::decode(id, rest) else {
                let Some(next) = frame::find_frame(id, bytes, at) else {
                    let torn = frame::torn_bytes(id, rest) as u64;
                    // If the last frame's padding was truncated, `at` is past the file's end.
                    let last = LastFrame(last.start as u64, bytes[last].to_vec());
                    break SegmentEnd::Open {
                        last,
                        offset: at as u64,
                        rest: rest.len() as u64,
                        torn,
                    };
                };

                let what = "unreadable frame before a readable one";
                self.corruption(id, at as u64, (next - at) as u64, what);
                at = next;
                continue;
            };

            let offset = at as u64;
            last = at..(at + found.bytes).min(bytes.len());
            at += found.bytes;
            if found.number < self.next_frame {
                let what = format!("a copy of frame {}, which appears earlier", found.number);
                self.corruption(id, offset, found.bytes as u64, &what);
                continue;
            }

            if found.number > self.next_frame && !self.gap {
                let what = format!("frame {} where {} belongs", found.number, self.next_frame);
                self.corruption(id, offset, 0, &what);
            }

            self.gap = false;
            self.next_frame = found.number.saturating_add(1);
            if found.kind == FrameKind::Seal {
                break if bytes.len() > at {
                    SegmentEnd::Uncut(at as u64)
                } else {
                    SegmentEnd::Sealed
                };
            }

            self.stats.frames += 1;
            let unknown = self.unknown;
            let applied = self.apply(found.payload).await;
            self.add_defined_series();
            if let Err(BadEntry(what)) = applied {
                self.corruption(id, offset, found.bytes as u64, what);
            }
            if self.unknown > unknown {
                first_unknown.get_or_insert(offset);
            }
        };

        if let Some(offset) = first_unknown {
            let count = std::mem::take(&mut self.unknown);
            let what = format!(
                "{count} samples from here on belong to series whose labels are in an unreadable \
                 part of the commit log"
            );
            self.corruption(id, offset, 0, &what);
        }
        end
    }

    async fn apply(&mut self, payload: &[u8]) -> Result<(), BadEntry> {
        let mut next_stamp_ms = 0;
        let mut last = LastSeries::default();

        for entry in Entries(payload) {
            self.work = self.work.saturating_add(SAMPLES_PER_ENTRY);
            if self.work >= SAMPLES_AT_ONCE {
                self.work = 0;
                m3_io::yield_now().await;
            }

            let stamp_ms = std::mem::take(&mut next_stamp_ms);
            let entry = last.expand(entry?)?;
            let joins_definitions = matches!(
                entry,
                Entry::Series { namespace, .. } if self.definitions.has_room_for(namespace)
            );
            if !joins_definitions {
                self.add_defined_series();
            }

            match entry {
                Entry::Stamp { stamp_ms, .. } => next_stamp_ms = stamp_ms,
                Entry::Series { namespace, series, shard, kind, labels, .. } => {
                    let shard = self.shard_of(shard, labels)?;
                    self.definitions.push(namespace, Definition { series, shard, kind }, labels);
                }
                Entry::Samples { namespace, samples } => {
                    self.work = self.work.saturating_add(samples.remaining());
                    self.apply_samples(namespace, samples, stamp_ms)?;
                }
                Entry::Histogram { namespace, series, ts_ns, content } => {
                    self.apply_histogram(namespace, (series, ts_ns), content, stamp_ms)?;
                }
                Entry::Details { namespace, all } => self.apply_details(namespace, &all),
                Entry::Exemplar { namespace, exemplar } => {
                    self.apply_exemplar(namespace, exemplar);
                }
                Entry::Deletion { namespace, range_ns, series } => {
                    self.apply_deletion(namespace, range_ns, &series)?;
                }
            }
        }

        Ok(())
    }

    fn add_defined_series(&mut self) {
        let Some(namespace) = self.definitions.namespace() else { return };
        let mut stores = self.store.borrow_mut();
        let mut store = stores.namespace_mut(namespace);
        if let Some(store) = &store {
            store.warm_lookups(self.definitions.iter().map(|(_, labels)| labels));
        }

        let ordinals = self.ordinals.entry(namespace).or_default();
        for (Definition { series, shard, kind }, labels) in self.definitions.iter() {
            let ours = store.as_mut().and_then(|store| store.replay_series(shard, kind, labels));
            self.stats.series += u64::from(ours.is_some());
            ordinals.insert(series, ours.unwrap_or(NOT_OURS));
        }
        self.definitions.clear();
    }

    /// The shard in this run of the series with `labels`, which was logged with the shard `shard`.
    fn shard_of(&self, shard: u32, labels: &[u8]) -> Result<ShardId, BadEntry> {
        if self.same_shards {
            // Report an invalid shard. It belongs to no core, so all cores would silently skip the
            // series.
            let is_shard = shard < self.options.shards.num_shards;
            return is_shard.then_some(ShardId(shard)).ok_or(BadEntry("no such shard"));
        }
        Ok(self.options.shards.shard_of(labels))
    }

    fn apply_samples(
        &mut self,
        namespace: NamespaceId,
        samples: crate::commitlog::entry::Samples<'_>,
        stamp_ms: i64,
    ) -> Result<(), BadEntry> {
        let mut stores = self.store.borrow_mut();
        let Some(store) = stores.namespace_mut(namespace) else {
            self.stats.orphans += u64::from(samples.remaining());
            self.has_unknown_namespace |= namespace.0 >= self.options.namespaces_below;
            return Ok(());
        };

        let ordinals = self.ordinals.entry(namespace).or_default();
        let kept_from = self.options.now_ns.saturating_sub(store.options().retention.0);

        for sample in samples {
            let sample = sample?;
            self.live |= sample.ts_ns >= kept_from;

            match ordinals.find(sample.series) {
                NOT_OURS => {}
                UNKNOWN => self.unknown += 1,
                series => {
                    let sample = SeriesSample { series, ..sample };
                    store.replay_sample(sample, stamp_ms, self.options.now_ns);
                    self.stats.samples += 1;
                }
            }
        }

        Ok(())
    }

    fn apply_histogram(
        &mut self,
        namespace: NamespaceId,
        (series, ts_ns): (u32, i64),
        content: &[u8],
        stamp_ms: i64,
    ) -> Result<(), BadEntry> {
        let mut stores = self.store.borrow_mut();
        let Some(store) = stores.namespace_mut(namespace) else {
            self.stats.orphans += 1;
            self.has_unknown_namespace |= namespace.0 >= self.options.namespaces_below;
            return Ok(());
        };

        let now_ns = self.options.now_ns;
        self.live |= ts_ns >= now_ns.saturating_sub(store.options().retention.0);

        match self.ordinals.entry(namespace).or_default().find(series) {
            NOT_OURS => {}
            UNKNOWN => self.unknown += 1,
            series => {
                store.replay_histogram(series, ts_ns, content, stamp_ms, now_ns)?;
                self.stats.samples += 1;
            }
        }
        Ok(())
    }

    /// Applies the start times of samples. Unknown series are skipped silently, since they were
    /// reported with their samples.
    fn apply_details(&mut self, namespace: NamespaceId, all: &[SeriesDetails]) {
        let mut stores = self.store.borrow_mut();
        let Some(store) = stores.namespace_mut(namespace) else { return };
        let ordinals = self.ordinals.entry(namespace).or_default();
        for one in all {
            let series = ordinals.find(one.series);
            if !matches!(series, NOT_OURS | UNKNOWN) {
                store.replay_details(SeriesDetails { series, ..*one }, self.options.now_ns);
            }
        }
    }

    fn apply_exemplar(&mut self, namespace: NamespaceId, exemplar: SeriesExemplar) {
        // Exemplars of a namespace that does not exist are dropped, and are never a reason to keep
        // the log.
        let mut stores = self.store.borrow_mut();
        let Some(options) = stores.namespace(namespace).map(|store| *store.options()) else {
            return;
        };

        let kept_from = self.options.now_ns.saturating_sub(options.retention.0);
        if exemplar.exemplar.timestamp.0 < kept_from {
            return;
        }

        self.live = true;
        if stores.owns(exemplar.series.as_bytes()) {
            self.stats.exemplars += 1;
            stores.exemplars_mut().collect(namespace, exemplar);
        }
    }

    fn apply_deletion(
        &mut self,
        namespace: NamespaceId,
        range_ns: (i64, i64),
        series: &[u32],
    ) -> Result<(), BadEntry> {
        let mut stores = self.store.borrow_mut();
        let Some(store) = stores.namespace_mut(namespace) else { return Ok(()) };
        // The deleted samples may be in an earlier log, and replaying that without this deletion
        // would bring them back. So this log is kept until they are past retention.
        let kept_from = self.options.now_ns.saturating_sub(store.options().retention.0);
        self.live |= range_ns.1 >= kept_from;

        let ordinals = self.ordinals.entry(namespace).or_default();
        let ours = series.iter().map(|series| ordinals.find(*series));
        let mut ours: Vec<u32> = ours.filter(|series| *series < UNKNOWN).collect();
        ours.sort_unstable();
        store.replay_deletion(&ours, range_ns).map_err(|_| BadEntry("a corrupt stream"))
    }

    fn corruption(&mut self, id: SegmentId, offset: u64, bytes: u64, what: &str) {
        self.corrupt = true;
        self.gap = true;
        let file = segment::path(&self.options.dir, id);
        if self.is_keeper(id) {
            let corruption = LogCorruption { file, offset, bytes, what: what.to_owned() };
            tracing::error!(%corruption, "commit log is corrupt");
            self.stats.corruption.push(corruption);
        }
    }

    /// Truncates a finished segment at `end`, just after its end marker (the seal). When the file
    /// is later reused for a new segment, its length is taken as the part that has been written
    /// before, so space that was only reserved must be cut off.
    async fn cut(&self, id: SegmentId, end: u64) -> io::Result<()> {
        if self.corrupt || !self.is_keeper(id) {
            return Ok(());
        }
        let file = File::open_write(segment::path(&self.options.dir, id)).await?;
        file.truncate(end).await?;
        file.sync_all().await?;
        file.close().await
    }

    /// Truncates the torn tail of a log that was not closed cleanly, and appends the end marker
    /// (the seal).
    ///
    /// Also rewrites the last frame (the last write to the log), since its fsync may have failed.
    /// The page cache would then still show bytes that never reach the disk, and another fsync
    /// would report success. Without the rewrite, a client's retry of these samples would be
    /// acknowledged as a duplicate, although they are not on the disk.
    async fn end_log(
        &mut self,
        id: SegmentId,
        last: LastFrame,
        offset: u64,
        torn: u64,
    ) -> io::Result<()> {
        if !self.is_keeper(id) {
            return Ok(());
        }

        let file = File::open_write(segment::path(&self.options.dir, id)).await?;
        // Truncate first, because that waits for a direct write still in progress: the kernel may
        // continue such a write for a moment after its process is gone.
        if !self.corrupt {
            file.truncate(offset).await?;
        }

        let LastFrame(begin, bytes) = last;
        file.write_all_at(bytes, begin).await.0?;

        // Sync the rewritten frame before the seal, because no later start repairs a sealed log.
        file.sync_data().await?;
        if self.corrupt {
            return file.close().await;
        }

        let seal = frame::encode_header(id, self.next_frame, FrameKind::Seal, &[]);
        if let Err(error) = file.write_all_at(seal.to_vec(), offset).await.0 {
            if !file::is_full(&error) {
                return Err(error);
            }
            // The disk is full. Continue, so that the node can serve reads. The next start seals
            // the log, if it is still there.
            tracing::warn!(%error, "cannot seal a commit log");
            file.truncate(offset).await?;
        }

        file.sync_all().await?;
        file.close().await?;
        self.next_frame = self.next_frame.saturating_add(1);
        self.stats.cut_bytes += torn;
        Ok(())
    }

    /// Marks the files of a fully expired log as recyclable.
    fn note_recyclable(&mut self, log: &[SegmentId]) {
        if !self.live && !self.has_unknown_namespace && !self.corrupt && self.is_keeper(log[0]) {
            self.stats.recyclable.extend_from_slice(log);
        }
    }
}

#[cfg(test)]
mod tests;
