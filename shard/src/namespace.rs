//! One namespace on one core: its series, their samples, its index.
//!
//! A write takes the samples of a request that belong to this core ([`write`]). For each it finds
//! the series ([`crate::table`]), and appends the sample to the series and to the log's payload.
//! For a read, the index finds the series, and then one series at a time is decoded.

pub use order::Order;

use crate::blocks::Blocks;
use crate::cells::Cells;
use crate::commitlog::Payload;
use crate::details::DetailRuns;
use crate::extent::Extent;
use crate::filter::FILTERED_FROM_CORES;
use crate::histograms::Histograms;
use crate::labels::LabelPicker;
use crate::out_of_order::{FoldBuffers, OutOfOrder};
use crate::owner::ShardMap;
use crate::series::{AggregateMode, Appended, Search, SeriesSample, State};
use crate::series_map::SeriesMap;
use crate::stamps::Stamps;
use crate::table::{FindStats, Lookahead, SeriesTable};
use crate::volumes::Volumes;
use admit::Reservations;
use deferred::DeferredWrites;
use duplicates::LookupBudget;
use evict::Eviction;
use footprint::{FrozenFlush, FrozenIndex};
use m3_index::{Index, Matchers, Postings, TABLE_ROWS_MAX};
use m3_io::CoreId;
use m3_metric::labels::LabelLimits;
use m3_metric::{Details, Labels, NamespaceId, Sample, SeriesOrdinal, ShardId, ValueKind, labels};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

mod admit;
mod conflicts;
mod deferred;
mod delete;
mod duplicates;
mod evict;
mod footprint;
mod freeze;
mod head;
mod histograms;
mod order;
mod outcome;
mod prefetch;
mod read;
mod replica;
mod route;
mod window;
mod write;

pub use admit::Admission;
pub use evict::OldSeries;
pub use footprint::{NewSeries, SeriesSize};
pub use freeze::{BLOCKS_PER_FILE_MAX, FrozenBatch};
pub use head::{ActiveSeries, HeadStats};
pub use outcome::{LearnedSeries, StoreOutcome};
pub(crate) use prefetch::WARMED_AT_ONCE;
pub use read::ReadBuffer;
pub use window::{FUTURE_MAX, StoreOptions, TimeRejection, Window};
pub use write::SERIES_LIMIT_REACHED;

/// Counters of a namespace since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteStats {
    /// How the series of written samples were found.
    pub found: FindStats,
    /// Samples stored.
    pub accepted: u64,
    /// Samples rejected.
    pub rejected: u64,
    /// Samples that arrived out of order.
    pub late: u64,
    /// Samples that were stored already.
    pub duplicate: u64,
    /// Samples of new series that were rejected by the limit on series.
    pub exhausted: u64,
    /// Streams in memory that could not be decoded: 0 unless memory is corrupt.
    pub broken_streams: u64,
}

/// One namespace on one core.
pub struct NamespaceStore {
    id: NamespaceId,
    options: StoreOptions,
    blocks: Blocks,
    shards: ShardMap,
    core: CoreId,
    table: SeriesTable,
    cells: Cells,
    /// Out-of-order samples by their [`State`].
    late: [OutOfOrder; 3],
    /// The contents of native histograms, by [`State`].
    histograms: [Histograms; 3],
    /// The start times of samples, by [`State`].
    details: [DetailRuns; 3],
    /// On a replica, the stamps of out-of-order samples, by [`State`].
    stamps: [Stamps; 3],
    /// Cursors of duplicate lookups, for series whose senders repeat samples. Cleared at each
    /// freeze.
    searches: SeriesMap<Search>,
    lookups: LookupBudget,
    fold_buffers: FoldBuffers,
    scratch: Vec<u8>,
    /// Whether a sender has not sorted its labels, as vmagent does not by default.
    has_unsorted_labels: bool,
    /// Flips at each freeze. A series whose own flag differs has yet to apply the last freeze.
    is_odd: bool,
    /// Series below this ordinal were logged before the commit log's current generation.
    logged_before: u32,
    /// The writes that wait for the end of a replay.
    deferred: Option<DeferredWrites>,
    /// The ordinal of the series that the replay probably defines next, which saves a lookup.
    replayed_next: u32,
    /// The bytes that the log's current generation has spent on the series below `logged_before`.
    repeated_label_bytes: u64,
    /// The label bytes of newer series that the log has saved by storing differences between
    /// series.
    saved_label_bytes: u64,
    index: Index,
    frozen_index: FrozenIndex,
    frozen_flush: FrozenFlush,
    /// The state of an eviction in progress.
    eviction: Option<Eviction>,
    moves: u64,
    active: BTreeMap<i32, Postings>,
    /// The blocks that got samples between the last two freezes, and since the last one.
    unflushed: [BTreeSet<i32>; 2],
    /// The oldest timestamp that was written to memory since the start.
    oldest_written_ns: i64,
    extent: Arc<Extent>,
    order: Order,
    volumes: Volumes,
    /// Whether some series may have no samples, because a block has expired or samples were
    /// deleted.
    has_idle: bool,
    /// Like [`StoreOutcome::superseded_by`], of the write in progress.
    superseded_by: Option<i64>,
    /// Which samples of writes are aggregated.
    aggregate_mode: AggregateMode,
    series_max: u32,
    reservations: Reservations,
    label_limits: LabelLimits,
    stats: WriteStats,
}

impl NamespaceStore {
    /// An empty namespace.
    ///
    /// # Panics
    /// If blocks are shorter than a minute; callers check options first.
    #[must_use]
    pub fn new(id: NamespaceId, options: StoreOptions, shards: ShardMap, core: CoreId) -> Self {
        Self::in_dir(id, options, shards, core, Path::new("."))
    }

    /// Like [`Self::new`], with block files in the namespace's directory below `blocks_dir`.
    ///
    /// # Panics
    /// If blocks are shorter than a minute; callers check options first.
    #[must_use]
    pub fn in_dir(
        id: NamespaceId,
        options: StoreOptions,
        shards: ShardMap,
        core: CoreId,
        blocks_dir: &Path,
    ) -> Self {
        Self {
            id,
            options,
            blocks: Blocks::new(options.block),
            shards,
            core,
            table: SeriesTable::default(),
            cells: Cells::default(),
            late: Default::default(),
            histograms: Default::default(),
            details: Default::default(),
            stamps: Default::default(),
            searches: SeriesMap::default(),
            lookups: LookupBudget::default(),
            fold_buffers: FoldBuffers::default(),
            scratch: Vec::new(),
            has_unsorted_labels: false,
            is_odd: false,
            logged_before: 0,
            deferred: None,
            replayed_next: 0,
            repeated_label_bytes: 0,
            saved_label_bytes: 0,
            index: Index::default(),
            frozen_index: FrozenIndex::default(),
            frozen_flush: FrozenFlush::default(),
            eviction: None,
            moves: 0,
            active: BTreeMap::new(),
            unflushed: Default::default(),
            oldest_written_ns: i64::MAX,
            extent: Arc::default(),
            order: Order::default(),
            volumes: Volumes::new(blocks_dir, id),
            has_idle: false,
            superseded_by: None,
            aggregate_mode: AggregateMode::Off,
            series_max: u32::MAX,
            reservations: Reservations::default(),
            label_limits: LabelLimits::default(),
            stats: WriteStats::default(),
        }
    }

    /// From now on rejects new series beyond `series_max`; existing series are still written.
    /// A replica applies the limit in [`Self::admit`] instead.
    pub fn set_series_max(&mut self, series_max: u32) {
        // A block file cannot have more series than this.
        self.series_max = series_max.min(TABLE_ROWS_MAX);
    }

    /// From now on rejects new series whose labels exceed `limits`; existing series are still
    /// written.
    pub const fn set_label_limits(&mut self, limits: LabelLimits) {
        self.label_limits = limits;
    }

    #[must_use]
    pub const fn id(&self) -> NamespaceId {
        self.id
    }

    #[must_use]
    pub const fn options(&self) -> &StoreOptions {
        &self.options
    }

    #[must_use]
    pub const fn stats(&self) -> WriteStats {
        self.stats
    }

    /// Counts samples that validation rejected for their timestamp.
    pub const fn note_rejected(&mut self, count: u64) {
        self.stats.rejected += count;
    }

    #[must_use]
    pub fn series_count(&self) -> u32 {
        self.table.count()
    }

    /// The range of the numbers of the series in memory. During an eviction it covers only the
    /// series that already have their new numbers.
    #[must_use]
    pub const fn ordinals(&self) -> Range<u32> {
        self.table.ordinals()
    }

    /// Estimated bytes of memory.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.table.memory_bytes()
            + self.table.closed_bytes()
            + self.cells.memory_bytes()
            + self.late.iter().map(OutOfOrder::memory_bytes).sum::<u64>()
            + self.histograms.iter().map(Histograms::memory_bytes).sum::<u64>()
            + self.details.iter().map(DetailRuns::memory_bytes).sum::<u64>()
            + self.stamps.iter().map(Stamps::memory_bytes).sum::<u64>()
            + self.searches.memory_bytes()
            + self.index.memory_bytes()
            + self.eviction.as_ref().map_or(0, Eviction::memory_bytes)
            + self.order.memory_bytes()
            + self.volumes.memory_bytes()
            + self.volumes.filter().memory_bytes()
    }

    /// An upper bound on the label bytes of `count` different series.
    #[must_use]
    pub fn label_bytes_max(&self, count: usize) -> u64 {
        self.table.label_store().label_bytes_max(count)
    }

    /// Total label bytes of all series.
    #[must_use]
    pub const fn label_bytes(&self) -> u64 {
        self.table.label_bytes()
    }

    /// The bytes of labels that were written to the commit log again since the last flush began.
    /// The log repeats them after each flush, so that its earlier part can be deleted.
    #[must_use]
    pub const fn repeated_label_bytes(&self) -> u64 {
        self.repeated_label_bytes
    }

    /// The bytes that the commit log has avoided writing for the labels of series added since the
    /// last flush began, by storing each series as its difference from the previous series.
    #[must_use]
    pub const fn saved_label_bytes(&self) -> u64 {
        self.saved_label_bytes
    }

    /// The order of the series in block files.
    #[must_use]
    pub const fn order(&self) -> &Order {
        &self.order
    }

    /// Caches the order of the series for the next flush.
    pub fn set_order(&mut self, order: Order) {
        self.order = order;
    }

    /// The time range of the namespace's samples on all cores of the node.
    #[must_use]
    pub const fn extent(&self) -> &Arc<Extent> {
        &self.extent
    }

    /// From now on records the time range of this core's samples in `extent`, which all cores
    /// share. Also publishes the core's Bloom filter there, if such filters are used.
    pub fn share_extent(&mut self, extent: &Arc<Extent>) {
        if let Some((first_ns, last_ns)) = self.extent.range_ns() {
            extent.add(first_ns, last_ns);
        }
        if self.is_filtered() {
            extent.publish_filter(self.core, self.shards.core_count, self.volumes.filter());
        }
        self.extent = Arc::clone(extent);
    }

    /// Whether the node has enough cores to use Bloom filters, by which a query skips the cores
    /// without matching series.
    #[must_use]
    pub const fn is_filtered(&self) -> bool {
        self.shards.core_count >= FILTERED_FROM_CORES
    }

    /// The oldest instant that is served at `now_ns`.
    #[must_use]
    #[inline]
    pub fn kept_from(&self, now_ns: i64) -> i64 {
        self.extent.kept_from(now_ns, self.options.retention)
    }

    #[must_use]
    pub const fn volumes(&self) -> &Volumes {
        &self.volumes
    }

    pub const fn volumes_mut(&mut self) -> &mut Volumes {
        &mut self.volumes
    }

    /// Appends the labels of `series` to `payload`, unless they were written to the commit log
    /// since the last flush began.
    #[inline(always)]
    fn log_series(&mut self, series: u32, payload: &mut Payload) {
        if !self.table.hot(series).is_logged() {
            self.log_labels(series, payload);
        }
    }

    #[cold]
    fn log_labels(&mut self, series: u32, payload: &mut Payload) {
        let (hot, cold) = self.table.entry(series);
        hot.set_logged();

        let shard = cold.shard.0;
        let kind = cold.kind;
        let labels = self.table.labels(series);
        let before = payload.len();
        payload.series(self.id, series, shard, kind, &labels);

        let bytes = payload.len() - before;
        if series < self.logged_before {
            self.repeated_label_bytes += bytes as u64;
            self.frozen_index.written_again += 1;
        } else {
            self.saved_label_bytes += labels.len().saturating_sub(bytes) as u64;
        }
    }

    /// Adds a sample to its series; false if it is stored already.
    #[inline(always)]
    fn append(&mut self, series: u32, ts_ns: i64, bits: u64) -> bool {
        self.append_unless(series, ts_ns, bits, |store, is_last| {
            store.is_known((series, ts_ns, bits), is_last)
        })
    }

    /// Adds a sample to its series, and returns whether it did. A sample that is not after the
    /// series' last one is skipped if `is_redundant` says that it changes nothing. The second
    /// argument of `is_redundant` tells whether the sample repeats the last one.
    #[inline(always)]
    fn append_unless(
        &mut self,
        series: u32,
        ts_ns: i64,
        bits: u64,
        is_redundant: impl FnOnce(&mut Self, bool) -> bool,
    ) -> bool {
        let block = self.blocks.number_of_next(ts_ns);
        let (hot, cold) = self.table.entry(series);
        if hot.is_behind(self.is_odd) {
            hot.freeze(cold, &mut self.cells);
        }

        match hot.append(cold, &mut self.cells, block, ts_ns, bits) {
            Appended::InOrder => {}
            Appended::OpenedBlock(block) => {
                self.extend_to(ts_ns);
                self.set_active(block, series);
            }
            past @ (Appended::Duplicate | Appended::OutOfOrder) => {
                if is_redundant(self, past == Appended::Duplicate) {
                    self.stats.duplicate += 1;
                    return false;
                }
                self.append_late(series, block, ts_ns, bits);
            }
        }
        true
    }

    #[inline(never)]
    fn append_late(&mut self, series: u32, block: i32, ts_ns: i64, bits: u64) {
        self.stats.late += 1;
        self.extend_to(ts_ns);
        let pushed = self.late[State::Current as usize].push(series, block, ts_ns, bits);
        if pushed.is_new_block {
            self.set_active(block, series);
        }
        if pushed.may_fold {
            self.fold_if_due(series);
        }
    }

    #[cold]
    fn fold_if_due(&mut self, series: u32) {
        let late = &mut self.late[State::Current as usize];
        if late.is_fold_due(series, self.table.cold(series).parts(State::Current)) {
            let entry = self.table.entry(series);
            let buffers = &mut self.fold_buffers;
            let folded = late.fold(series, entry, &mut self.cells, &self.blocks, buffers);
            self.stats.broken_streams += u64::from(folded.is_err());
            self.searches.remove(series);
        }
    }

    #[inline]
    fn extend_to(&mut self, ts_ns: i64) {
        self.oldest_written_ns = self.oldest_written_ns.min(ts_ns);
        if !self.extent.has(ts_ns) {
            let (first_ns, last_ns) = self.blocks.bounds(ts_ns);
            self.extent.add(first_ns, last_ns);
        }
    }

    fn set_active(&mut self, block: i32, series: u32) {
        self.active.entry(block).or_default().extend([SeriesOrdinal(series)]);
        self.unflushed[1].insert(block);
    }

    /// Finds or creates the series of the first sample in `rest`, the remaining samples of a write.
    /// `previous` is the series of the sample before, whose usual successor is tried first.
    #[inline(always)]
    fn series_of(
        &mut self,
        previous: u32,
        (rest, buffer): (&[Sample], &[u8]),
        lookahead: &mut Lookahead,
    ) -> Result<u32, SeriesRejection> {
        let bytes = rest[0].series.labels_in(buffer);
        if let Some(series) = self.table.follow(previous, bytes) {
            self.stats.found.followed += 1;
            return Ok(series);
        }
        if self.has_unsorted_labels
            && let Some(series) = self.table.follow_unsorted(previous, bytes, &mut self.scratch)
        {
            self.stats.found.followed += 1;
            return Ok(series);
        }

        let hash = lookahead.hash(&self.table, rest, buffer);
        let series = if let Some(series) = self.table.find_hashed(bytes, hash) {
            self.stats.found.looked_up += 1;
            series
        } else {
            self.stats.found.parsed += 1;
            self.series_of_unknown(bytes)?
        };
        self.table.remember(previous, series);
        Ok(series)
    }

    #[cold]
    fn series_of_unknown(&mut self, bytes: &[u8]) -> Result<u32, SeriesRejection> {
        if labels::is_canonical(bytes) {
            return self.insert(bytes);
        }
        let parsed = Labels::parse(bytes).map_err(|e| SeriesRejection::Malformed(e.to_string()))?;
        self.has_unsorted_labels = true;
        match self.table.find(parsed.as_bytes()) {
            Some(series) => Ok(series),
            None => self.insert(parsed.as_bytes()),
        }
    }

    fn insert(&mut self, canonical: &[u8]) -> Result<u32, SeriesRejection> {
        self.label_limits
            .check(canonical)
            .map_err(|e| SeriesRejection::Malformed(e.to_string()))?;

        let hash = self.shards.hash_of(canonical);
        let shard = self.shards.shard_of_hash(hash);
        if self.shards.core_of(shard) != self.core {
            return Err(SeriesRejection::Elsewhere);
        }

        let series_max = if self.volumes.is_replica() { TABLE_ROWS_MAX } else { self.series_max };
        if self.table.count() >= series_max || !self.table.has_ordinals() {
            self.stats.exhausted += 1;
            return Err(SeriesRejection::Full);
        }

        self.reservations.hashes.remove(&hash);
        let series = self.insert_owned(canonical, shard, ValueKind::Float);
        self.table.cold(series).hash.set(hash);
        Ok(series)
    }

    fn insert_owned(&mut self, canonical: &[u8], shard: ShardId, kind: ValueKind) -> u32 {
        let ordinal = self.table.insert(canonical, shard, kind);
        self.index.insert(ordinal, canonical);
        if self.is_filtered() {
            self.volumes.filter().add(canonical);
        }
        ordinal.0
    }

    /// Adds a series from the commit log, unless it belongs to another core. Returns the series'
    /// number.
    pub fn replay_series(
        &mut self,
        shard: ShardId,
        kind: ValueKind,
        canonical: &[u8],
    ) -> Option<u32> {
        if self.shards.local_core(shard) != Some(self.core) {
            return None;
        }

        // After each flush the commit log defines the series again, in much the same order.
        let next = self.replayed_next;
        let is_next =
            self.table.ordinals().contains(&next) && self.table.has_labels(next, canonical);
        if let Some(series) = is_next.then_some(next).or_else(|| self.table.find(canonical)) {
            self.replayed_next = series + 1;
            return Some(series);
        }

        let series = self.insert_owned(canonical, shard, kind);
        self.logged_before = series + 1;
        Some(series)
    }

    /// Adds a sample from the commit log, unless it has expired.
    #[inline]
    pub fn replay_sample(&mut self, sample: SeriesSample, stamp_ms: i64, now_ns: i64) {
        let SeriesSample { series, ts_ns, bits } = sample;
        if ts_ns < now_ns.saturating_sub(self.options.retention.0) {
            return;
        }
        if self.volumes.is_replica() {
            self.join(sample, None, Details::stamped(stamp_ms));
        } else {
            self.append(series, ts_ns, bits);
        }
    }

    /// The series that match and have samples in a block that `from_ns..=to_ns` touches.
    #[must_use]
    pub fn search(&self, matchers: &Matchers, from_ns: i64, to_ns: i64) -> Postings {
        let found = self.search_all_time(matchers);
        let first = self.blocks.number_of(from_ns);
        let last = self.blocks.number_of(to_ns);
        if first > last {
            return Postings::default();
        }

        let every = self.active.keys().all(|block| (first..=last).contains(block));
        if (every && !self.has_idle) || found.is_empty() {
            return found;
        }

        // Intersect block by block, newest first. Usually every matching series has samples in the
        // newest block, so the loop ends after that block.
        let mut active = Postings::default();
        for (_, of_block) in self.active.range(first..=last).rev() {
            active = active.or(&found.and(of_block));
            if active.len() == found.len() {
                break;
            }
        }

        active
    }

    /// The number of blocks with samples that `from_ns..=to_ns` touches.
    #[must_use]
    pub fn blocks_within(&self, from_ns: i64, to_ns: i64) -> u64 {
        let first = self.blocks.number_of(from_ns);
        let last = self.blocks.number_of(to_ns);
        if first > last {
            return 0;
        }
        let on_disk = self.volumes.all().filter(|name| name.overlaps(from_ns, to_ns));
        let on_disk = on_disk.flat_map(|name| {
            let start = self.blocks.number_of(name.start_ns);
            let count =
                if name.is_stub() { 1 } else { self.block_count((name.start_ns, name.last_ns)) };
            if count == 1 { start..=start } else { start.max(first)..=last.min(start + count - 1) }
        });
        let in_memory = self.active.range(first..=last).map(|(number, _)| *number);
        in_memory.chain(on_disk).collect::<BTreeSet<i32>>().len() as u64
    }

    /// Whether there are samples in every block that `from_ns..=to_ns` touches.
    #[must_use]
    pub fn has_all_blocks(&self, from_ns: i64, to_ns: i64) -> bool {
        let first = self.blocks.number_of(from_ns);
        let last = self.blocks.number_of(to_ns);
        let wanted = i64::from(last).saturating_sub(i64::from(first)).saturating_add(1);
        self.blocks_within(from_ns, to_ns) as i64 >= wanted
    }

    /// The label names of the series in `among`, sorted.
    #[must_use]
    pub fn label_names(&self, among: &Postings) -> Vec<String> {
        match &self.eviction {
            Some(eviction) => eviction.label_names(&self.index, among),
            None => self.index.label_names(self.unless_all(among)),
        }
    }

    /// The values of label `name` of the series in `among`, sorted.
    #[must_use]
    pub fn label_values(&self, name: &str, among: &Postings) -> Vec<String> {
        match &self.eviction {
            Some(eviction) => eviction.label_values(&self.index, name, among),
            None => self.index.label_values(name, self.unless_all(among)),
        }
    }

    /// An upper bound for the number of values of label `name`.
    #[must_use]
    pub fn label_values_max(&self, name: &str) -> u64 {
        let old = self.eviction.as_ref().map_or(0, |old| old.label_values_max(name));
        self.index.label_values_max(name) + old
    }

    fn unless_all<'a>(&self, among: &'a Postings) -> Option<&'a Postings> {
        (among.len() != u64::from(self.table.count())).then_some(among)
    }

    /// The canonical labels of `series`.
    #[must_use]
    pub fn labels(&self, series: SeriesOrdinal) -> Cow<'_, [u8]> {
        self.table.labels(series.0)
    }

    /// Appends the canonical labels of `series` to `out`.
    pub(crate) fn append_labels(&self, series: u32, out: &mut Vec<u8>) {
        self.table.label_store().append_to(self.table.hot(series).labels(), out);
    }

    /// The canonical labels of `series`. Labels that `picker` does not want may be missing.
    #[inline]
    pub fn pick<'a>(&'a self, series: SeriesOrdinal, picker: &'a mut LabelPicker) -> &'a [u8] {
        picker.pick(self.table.label_store(), self.table.hot(series.0).labels())
    }

    /// The number of bytes of [`Self::labels`].
    #[must_use]
    #[inline]
    pub fn labels_len(&self, series: SeriesOrdinal) -> u64 {
        u64::from(self.table.hot(series.0).labels().len)
    }

    /// The node-internal shard of `series`, which decides the core that stores it.
    #[must_use]
    pub fn shard(&self, series: SeriesOrdinal) -> ShardId {
        self.table.cold(series.0).shard
    }

    /// The hash that decides the shard of `series`, derived from its labels. For a series that was
    /// replayed from the commit log, it is computed on first use.
    #[must_use]
    pub fn hash(&self, series: SeriesOrdinal) -> u32 {
        let known = &self.table.cold(series.0).hash;
        if known.get() == 0 {
            known.set(self.shards.hash_of(&self.labels(series)));
        }
        known.get()
    }

    /// How the node assigns series to its cores.
    #[must_use]
    pub const fn shards(&self) -> ShardMap {
        self.shards
    }

    /// Drops the samples before `limit`. Returns the bytes of samples freed.
    pub fn expire(&mut self, limit: i64) -> u64 {
        let first_kept = self.blocks.number_of(limit);
        let block_begins = self.blocks.bounds(limit).0;
        let mut freed = 0;
        self.late.iter_mut().for_each(|late| late.expire(limit));

        while let Some(entry) = self.active.first_entry() {
            if *entry.key() >= first_kept {
                break;
            }

            self.searches.clear();
            let block = *entry.key();
            for series in entry.remove().iter() {
                let (hot, cold) = self.table.entry(series.0);
                if hot.is_open_in(block) {
                    hot.close(cold, &mut self.cells);
                }
                freed += cold.expire(limit);
                hot.forget_before(limit);
                for stamps in &mut self.stamps {
                    freed += stamps.remove(series.0, |ts_ns| ts_ns < block_begins);
                }
            }

            self.has_idle = true;
        }

        // Histograms are expired only up to the start of the block that contains `limit`. That
        // block's float samples stay in memory, and their placeholders still refer to its
        // histograms.
        self.histograms.iter_mut().for_each(|histograms| histograms.expire(block_begins));
        self.details.iter_mut().for_each(|details| details.expire(limit));
        freed
    }

    /// Changes the namespace's options. Stored samples stay in their blocks; a new block size is
    /// for blocks yet to be written.
    ///
    /// # Panics
    /// If the block size is under a minute; callers check options first.
    pub fn set_options(&mut self, options: StoreOptions) {
        let last = self.active.last_key_value().map(|(block, _)| *block);
        self.blocks.resize(options.block, last);
        self.options = options;
    }
}

/// Why a new series is rejected.
enum SeriesRejection {
    Full,
    Elsewhere,
    Malformed(String),
}

#[cfg(test)]
mod tests;
