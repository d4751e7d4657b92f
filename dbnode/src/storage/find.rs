//! Finds the series of a query in memory and in block files.

mod periods;

use super::budget::{ObjectUse, ReadBudget, UNRESERVED_BYTES_MAX};
use super::files::BlockFiles;
use super::flush::FlushManager;
use super::opener::Opener;
use super::peer_series::PeerSeries;
use super::state::CoreState;
use crate::error::FetchError;
use crate::retention::Cutoffs;
use crate::turn::QueryTurns;
use m3_index::{Matchers, PatternCache, Postings, search_work_max};
use m3_metric::go_regex::Budget;
use m3_metric::{Matcher, NamespaceId, SeriesOrdinal, ShardSet, Timestamp, deltas};
use m3_shard::block::{Access, BlockError, BlockFile, BlockName, BlockSummary};
use m3_shard::block::{Content, DeletedSamples, Extract};
use m3_shard::select::{SelectedFile, Selection};
use m3_shard::volumes::{Summaries, VolumeFile, VolumeList};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;

/// Series compared by their labels before the clock is checked.
const LABELS_PER_CHECK: usize = 64;
/// When open files are at their memory limit, a query copies its matching series out of a file and
/// closes the file, provided that they are at most 1/N of the file's series.
pub(super) const EXTRACTED_PART: u64 = 4;
/// While series are copied out of a file, their labels are in memory this many times.
const EXTRACT_COPIES: u64 = 3;

/// The series that match a search, in memory and in each block file.
#[derive(Default)]
pub(super) struct Matches {
    /// Matches in memory.
    pub(super) memory: Postings,
    /// Matches in block files, in the order in which the files were written.
    pub(super) files: Vec<FileRows>,
    /// The list of files. Holding it keeps the samples in memory from being freed.
    volumes: VolumeList,
    /// Warnings about corrupt files and lost samples.
    pub(super) warnings: Vec<String>,
    /// The value of [`NamespaceStore::moves`] at the time of the search. If it changes, an eviction
    /// has renumbered series.
    moves: u64,
}

/// What a search is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A search for labels or series. As in M3, a series counts if it has a sample anywhere in a
    /// block that the range overlaps.
    Labels,
    /// A read of samples. Files without a sample in the range are skipped, which for a dashboard is
    /// most of a block's files.
    Samples,
    /// A read for another replica. It includes the samples that retention hides, since a longer
    /// retention would make them visible again.
    Replication,
}

/// The matching series in one block file.
pub(super) struct FileRows {
    pub(super) file: Rc<BlockFile>,
    /// The rows that still have a sample after deletions.
    pub(super) rows: Postings,
    deleted: Arc<DeletedSamples>,
    summaries: Rc<Summaries>,
}

impl FileRows {
    /// Replaces the open file by a copy with only the matching series, if they are a small part of
    /// the file. The memory of the other series' labels can then be freed.
    async fn shrink(self, budget: &mut ReadBudget<'_>) -> Result<Self, FetchError> {
        let series = u64::from(self.file.summary().series);
        if self.rows.len() > series / EXTRACTED_PART {
            return Ok(self);
        }

        let bytes = self.file.memory_bytes() * self.rows.len() / series.max(1);
        let _reserved = budget.reserve(async || EXTRACT_COPIES * bytes).await?;
        let rows: Vec<u32> = self.rows.iter().map(|SeriesOrdinal(row)| row).collect();
        let file = self.file.extract(&rows).await.map_err(|_| FetchError::Undecodable)?;
        Ok(Self {
            file: Rc::new(file),
            rows: Postings::range(0..rows.len() as u32),
            deleted: Arc::new(self.deleted.extract(&rows)),
            summaries: self.summaries,
        })
    }
}

/// What a search looks for in block files.
struct FileSearch<'a> {
    namespace: NamespaceId,
    written: &'a [&'a [Matcher]],
    selectors: &'a [Matchers],
    range_ns: (i64, i64),
    shards: Option<&'a ShardSet>,
    purpose: Purpose,
    cutoffs: Option<&'a Cutoffs>,
}

/// Finds and reads series on behalf of queries, downsampling and replica comparison.
pub(super) struct Scanner {
    pub(super) state: Rc<CoreState>,
    pub(super) files: Rc<BlockFiles>,
    pub(super) flusher: Rc<FlushManager>,
    pub(super) turns: QueryTurns,
    patterns: RefCell<PatternCache>,
    /// Matches all series with delta temporality.
    pub(super) deltas: Matchers,
}

impl Scanner {
    pub(super) fn new(
        state: Rc<CoreState>,
        files: Rc<BlockFiles>,
        flusher: Rc<FlushManager>,
    ) -> Self {
        let deltas = Matchers::compile(&[deltas::matcher()]).expect("an equality compiles");
        let turns = QueryTurns::default();
        Self { state, files, flusher, turns, patterns: RefCell::default(), deltas }
    }

    pub(super) fn no_memory(&self) -> FetchError {
        FetchError::Memory(self.state.shared.memory.reject_query())
    }

    /// The oldest timestamp that a search for `purpose` can see.
    pub(super) fn visible_from(&self, namespace: NamespaceId, purpose: Purpose) -> i64 {
        match purpose {
            Purpose::Replication => i64::MIN,
            _ => self.state.kept_from(namespace),
        }
    }

    /// Finds the series that match any of `selectors` and may have samples in the range, restricted
    /// to `shards` if given.
    pub(super) async fn find(
        &self,
        namespace: NamespaceId,
        selectors: &[&[Matcher]],
        range_ns: (i64, i64),
        shards: Option<&ShardSet>,
        purpose: Purpose,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Matches, FetchError> {
        let search = async |budget: &mut ReadBudget<'_>| {
            self.find_once(namespace, selectors, range_ns, shards, purpose, budget).await
        };
        budget.search_around_eviction(search).await
    }

    /// One attempt of [`Self::find`].
    async fn find_once(
        &self,
        namespace: NamespaceId,
        selectors: &[&[Matcher]],
        (from_ns, to_ns): (i64, i64),
        shards: Option<&ShardSet>,
        purpose: Purpose,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Matches, FetchError> {
        let compiled = selectors.iter().map(|one| self.patterns.borrow_mut().compile(one));
        let compiled: Vec<_> = compiled.collect::<Result<_, _>>()?;
        // A read of samples applies retention rules itself, after it has merged in the samples of
        // other replicas.
        let cutoffs = (purpose == Purpose::Labels).then(|| self.state.cutoffs(namespace, from_ns));
        let cutoffs = cutoffs.flatten().map(Cutoffs::without_windows);
        let mut expired = None;
        let (mut found, unchecked, from_ns) = {
            self.state.check_usable()?;
            let store = self.state.store.borrow();
            let Some(store) = store.namespace(namespace) else { return Ok(Matches::default()) };
            let from_ns = from_ns.max(self.visible_from(namespace, purpose));
            let search = |matchers: &Matchers| store.search(matchers, from_ns, to_ns);
            let (memory, unchecked) =
                search_at_once(&compiled, store.series_count().into(), search);
            if let Some(cutoffs) = &cutoffs {
                expired = Some(cutoffs.expired_in_memory(store, (from_ns, to_ns))?);
            }
            let volumes = store.volumes();
            let corrupt = volumes.corrupt().iter().filter(|name| name.overlaps(from_ns, to_ns));
            let loss = self.state.loss_warning.borrow().clone();
            let warnings = corrupt.map(missing).chain(loss).collect();
            let volumes = volumes.list();
            let files = Vec::new();
            let moves = store.moves();
            (Matches { memory, files, volumes, warnings, moves }, unchecked, from_ns)
        };
        let labels_of = |series, labels: &mut Vec<u8>| {
            let store = self.state.store.borrow();
            let Some(store) = store.namespace(namespace) else { return Ok(false) };
            labels.extend_from_slice(&store.labels(series));
            Ok(true)
        };
        for (matchers, candidates) in unchecked {
            found.memory = found.memory.or(&keep(matchers, &candidates, labels_of, budget).await?);
        }
        if let Some(expired) = expired {
            found.memory = found.memory.and_not(&expired);
        }

        let shards = shards.filter(|shards| !shards.is_all());
        if let Some(shards) = shards {
            found.memory = self.within(namespace, &found.memory, shards, budget).await?;
        }
        let search = FileSearch {
            namespace,
            written: selectors,
            selectors: &compiled,
            range_ns: (from_ns, to_ns),
            shards,
            purpose,
            cutoffs: cutoffs.as_ref(),
        };
        self.search_files(&search, &mut found, budget).await?;
        order_by_time(&mut found.files, |rows| {
            let summary = rows.file.summary();
            (summary.first_ns, summary.last_ns)
        });
        Ok(found)
    }

    /// Adds the matches in block files to `found`.
    async fn search_files(
        &self,
        search: &FileSearch<'_>,
        found: &mut Matches,
        budget: &mut ReadBudget<'_>,
    ) -> Result<(), FetchError> {
        let FileSearch { namespace, range_ns: (from_ns, to_ns), purpose, .. } = *search;
        let volumes = found.volumes.clone();
        let skips_stubs = matches!(budget.objects, ObjectUse::Skipped);
        let is_wanted =
            |name: &BlockName| name.overlaps(from_ns, to_ns) && !(skips_stubs && name.is_stub());
        let mut wanted = Vec::new();
        for volume in volumes.iter().filter(|volume| is_wanted(&volume.name)) {
            // For a large file whose block is only partly in the range, check the footer first. A
            // query of the last minutes then does not load the labels of a file from hours ago.
            let is_at_edge = volume.name.start_ns < from_ns || to_ns < volume.name.last_ns;
            let may_skip = is_at_edge && purpose != Purpose::Labels && volume.is_costly_to_open();
            let outline = if may_skip { budget.wait(volume.outline()).await? } else { None };
            if outline.is_none_or(|outline| outline.overlaps(from_ns, to_ns)) {
                wanted.push(&**volume);
            }
        }
        let wanted = Vec::from_iter(wanted.into_iter().map(|one| (one, one.opened().is_some())));

        let closed = VecDeque::from_iter(
            wanted.iter().filter(|(_, is_open)| !is_open).map(|(volume, _)| *volume),
        );
        // How much more memory the open files may take.
        let mut room = if closed.is_empty() { 0 } else { self.room(namespace) };
        let spare_bytes = if closed.is_empty() { 0 } else { self.spare_bytes() };
        let mut opener = Opener::new(&volumes, closed, spare_bytes.saturating_sub(room));
        if purpose != Purpose::Replication {
            opener.narrow_to(search.written, search.selectors);
        }

        for (volume, was_open) in wanted {
            let extract = if was_open { None } else { opener.next(room > 0, budget).await? };
            let is_counted = was_open && volume.opened().is_some();
            let file = match extract {
                Some(Extract::Empty) => None,
                Some(Extract::Series(file)) => Some(file),
                Some(Extract::TooLarge) | None => self.open(namespace, volume, budget).await?,
            };
            let Some(file) = file else { continue };

            volume.touch();
            let stays_open = is_counted || room > 0;
            if !is_counted {
                room = room.saturating_sub(file.memory_bytes());
            }

            let matches = self.search_one(search, (&volumes, volume), file, budget).await;
            if !stays_open {
                volume.close();
            }
            let Some(mut matches) = matches? else { continue };

            if let Some(why) = volume.health().lost().filter(|_| purpose != Purpose::Labels) {
                let text = missing_because(&volume.name, &why);
                if !matches!(budget.objects, ObjectUse::WarnedOf) {
                    return Err(FetchError::Bucket(text));
                }
                found.warnings.push(text);
                continue;
            }

            if !stays_open {
                matches = Box::pin(matches.shrink(budget)).await?;
                budget.hold_file(matches.file.memory_bytes())?;
            }
            found.files.push(matches);
        }
        Ok(())
    }

    /// Whether `metric` is known to have no native histograms in a range. The core's Bloom filter
    /// answers that for the files that it covers. For any other file, only the format version
    /// tells, which applies to all metrics of the file.
    pub(super) async fn has_only_floats(
        &self,
        namespace: NamespaceId,
        metric: &str,
        (from_ns, to_ns): (i64, i64),
        budget: &mut ReadBudget<'_>,
    ) -> Result<bool, FetchError> {
        let known = self.state.with(namespace, |store| {
            (Arc::clone(store.volumes().filter()), store.volumes().list())
        });
        let Some((filter, volumes)) = known else { return Ok(true) };
        if filter.may_have_histograms(metric, from_ns) {
            return Ok(false);
        }

        let is_unknown =
            |name: &BlockName| name.overlaps(from_ns, to_ns) && !filter.knows(name.start_ns);
        for volume in volumes.iter().filter(|volume| is_unknown(&volume.name)) {
            let has_only_floats = match volume.opened() {
                Some(file) => file.content() == Content::Floats || file.summary().last_ns < from_ns,
                None => budget.wait(volume.read_content()).await? == Some(Content::Floats),
            };
            if !has_only_floats {
                return Ok(false);
            }
        }

        // Check again: the series of a file may have been added to the filter during the waits.
        Ok(!filter.may_have_histograms(metric, from_ns))
    }

    /// The memory that further open files of a namespace may take on this core.
    ///
    /// Open files may take twice their limit until the periodic cleanup closes unused files, so
    /// that new files can replace old ones. They get at most half of the spare memory, or a search
    /// of large files would fail because of the files that it has cached itself.
    fn room(&self, namespace: NamespaceId) -> u64 {
        let open = self.state.with(namespace, |store| store.volumes().memory_bytes());
        let room = (2 * self.state.open_files_bytes_max()).saturating_sub(open.unwrap_or_default());
        room.min(self.spare_bytes() / 2)
    }

    /// This core's equal part of the bytes that can be allocated before memory counts as scarce.
    pub(super) fn spare_bytes(&self) -> u64 {
        let shared = &self.state.shared;
        shared.memory.spare_bytes() / u64::from(shared.shards.core_count)
    }

    /// The matches in one file; `None` if there are none.
    async fn search_one(
        &self,
        search: &FileSearch<'_>,
        (volumes, volume): (&VolumeList, &VolumeFile),
        file: Rc<BlockFile>,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Option<FileRows>, FetchError> {
        let FileSearch { selectors, range_ns: (from_ns, to_ns), shards, purpose, .. } = *search;
        let BlockSummary { first_ns, last_ns, .. } = *file.summary();
        if purpose != Purpose::Labels && (last_ns < from_ns || to_ns < first_ns) {
            return Ok(None);
        }

        let mut rows = search_file(&file, selectors, budget).await?;
        if shards.is_some() || !volume.name.part.is_on_one_core(self.state.shared.shards) {
            rows = self.ours(&file, &rows, shards, budget).await?;
        }
        let deleted = volumes.deleted(volume, &file).await;
        let rows = rows.and_not(deleted.whole());
        if rows.is_empty() {
            return Ok(None);
        }

        let mut found = FileRows { file, rows, deleted, summaries: Rc::clone(&volume.summaries) };
        let span_ns = (volume.name.start_ns, volume.name.last_ns);
        let is_period =
            self.state.with(search.namespace, |of| of.blocks_of(span_ns).nth(1).is_some());
        if volume.name.is_stub() || is_period == Some(true) {
            found.rows = Box::pin(self.in_blocks_of(search, &found, budget)).await?;
        } else if let Some(cutoffs) = search.cutoffs {
            let expired = cutoffs.expired_rows(found.file.labels(), &found.rows, span_ns.1)?;
            found.rows = found.rows.and_not(&expired);
        }

        let FileRows { file, rows, mut deleted, summaries } = found;
        // A search for labels must not list series whose samples are all deleted, so it reads the
        // samples of the series for which that is unclear. A search for samples skips this step:
        // reading them will show that none is left.
        while purpose == Purpose::Labels
            && let unresolved = deleted.unresolved(&rows)
            && !unresolved.is_empty()
        {
            let usage = Rc::clone(&budget.bucket);
            let resolve =
                volumes.resolve((volume, &file), &deleted, &unresolved, Access::Query(&usage));
            match budget.wait(resolve).await? {
                Ok(resolved) => deleted = resolved,
                // The bucket cannot be read. Rather than fail, list series that may have no sample
                // left.
                Err(_) if volume.name.is_stub() => break,
                Err(error) => return Err(failed_load(&error)),
            }
        }

        let rows = rows.and_not(deleted.whole());
        Ok((!rows.is_empty()).then_some(FileRows { file, rows, deleted, summaries }))
    }

    /// Opens a block file; `None` if it has expired since the query started, or if the core that
    /// owns it has removed it.
    pub(super) async fn open(
        &self,
        namespace: NamespaceId,
        volume: &VolumeFile,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Option<Rc<BlockFile>>, FetchError> {
        if let Some(open) = volume.opened() {
            return Ok(Some(open));
        }

        let _reserved = Box::pin(budget.reserve_to_open(&[volume])).await?;
        let opened = budget.wait(volume.open()).await?;
        match opened {
            Ok(open) => Ok(Some(open)),
            Err(BlockError::Io(error))
                if error.kind() == ErrorKind::NotFound
                    && (volume.name.last_ns < self.state.kept_from(namespace)
                        || !self.state.store.borrow().keeps(&volume.name)) =>
            {
                Ok(None)
            }
            Err(error) => {
                if error.is_gone() {
                    self.files.note_missing(volume);
                }
                Err(unreadable(volume, &error))
            }
        }
    }

    /// Filters the series `rows` of a block file to those that belong to this core, and to `shards`
    /// if given.
    pub(super) async fn ours(
        &self,
        file: &BlockFile,
        rows: &Postings,
        shards: Option<&ShardSet>,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Postings, FetchError> {
        let local = self.state.shared.shards;
        let core = self.state.store.borrow().core();
        let mut ours = Vec::new();
        for (at, row) in rows.iter().enumerate() {
            let hash = file.hash(row.0, local).map_err(|_| FetchError::Undecodable)?;
            let is_ours = local.local_core(local.shard_of_hash(hash)) == Some(core);
            if is_ours && shards.is_none_or(|shards| shards.contains_hash(hash)) {
                ours.push(row);
            }
            if at % LABELS_PER_CHECK == 0 {
                budget.look().await?;
            }
        }

        Ok(ours.into_iter().collect())
    }

    /// Filters series in memory to those in `shards`.
    async fn within(
        &self,
        namespace: NamespaceId,
        found: &Postings,
        shards: &ShardSet,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Postings, FetchError> {
        let found: Vec<SeriesOrdinal> = found.iter().collect();
        let mut within = Vec::with_capacity(found.len());
        for series in found.chunks(LABELS_PER_CHECK) {
            if let Some(store) = self.state.store.borrow().namespace(namespace) {
                let is_within = |series: &SeriesOrdinal| shards.contains_hash(store.hash(*series));
                within.extend(series.iter().copied().filter(is_within));
            }
            budget.look().await?;
        }

        Ok(within.into_iter().collect())
    }

    /// Combines the matches from memory, files and peers into a selection with each series once.
    pub(super) async fn select(
        &self,
        namespace: NamespaceId,
        found: Matches,
        theirs: &PeerSeries<'_>,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Selection, FetchError> {
        if found.files.is_empty() && theirs.is_empty() {
            return Ok(Selection::new(&found.memory, found.volumes));
        }

        let selection = self.combine(namespace, (&found, theirs), true, budget).await?;
        if self
            .state
            .store
            .borrow()
            .namespace(namespace)
            .is_none_or(|store| store.moves() == found.moves)
        {
            return Ok(selection);
        }

        // An eviction renumbered series meanwhile, so their numbers in memory no longer identify
        // them.
        self.combine(namespace, (&found, theirs), false, budget).await
    }

    async fn combine(
        &self,
        namespace: NamespaceId,
        (found, theirs): (&Matches, &PeerSeries<'_>),
        uses_ordinals: bool,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Selection, FetchError> {
        let mut selection = Selection::new(&found.memory, found.volumes.clone());
        if uses_ordinals && let Some(store) = self.state.store.borrow().namespace(namespace) {
            selection.use_ordinals(store);
        }

        let in_memory = selection.len();
        for begin in (0..in_memory).step_by(LABELS_PER_CHECK) {
            {
                let store = self.state.store.borrow();
                // The namespace was deleted.
                let Some(store) = store.namespace(namespace) else {
                    return Ok(Selection::default());
                };
                selection.index(store, begin..in_memory.min(begin + LABELS_PER_CHECK));
            }
            budget.look().await?;
        }

        let mut growth_bytes = UNRESERVED_BYTES_MAX;
        let mut reserved = None;
        for FileRows { file, rows, deleted, summaries } in &found.files {
            selection.add_file(SelectedFile {
                file: Rc::clone(file),
                deleted: Arc::clone(deleted),
                summaries: Rc::clone(summaries),
            });
            let rows: Vec<u32> = rows.iter().map(|SeriesOrdinal(row)| row).collect();
            for rows in rows.chunks(LABELS_PER_CHECK) {
                {
                    let store = self.state.store.borrow();
                    let Some(store) = store.namespace(namespace) else {
                        return Ok(Selection::default());
                    };
                    selection
                        .add_rows(store, rows.iter().copied())
                        .map_err(|_| FetchError::Undecodable)?;
                }
                budget.look().await?;

                if selection.growth_bytes() > growth_bytes {
                    growth_bytes = selection.growth_bytes();
                    drop(reserved.take());
                    reserved = Box::pin(budget.reserve(async || growth_bytes)).await?;
                }
            }
        }

        for begin in (0..theirs.len()).step_by(LABELS_PER_CHECK) {
            {
                let store = self.state.store.borrow();
                let Some(store) = store.namespace(namespace) else {
                    return Ok(Selection::default());
                };
                theirs.add_to(&mut selection, store, begin..begin + LABELS_PER_CHECK);
            }
            budget.look().await?;
        }

        selection.finish();
        Ok(selection)
    }
}

/// Searches an index of `series` series without yielding. Returns the matches of the selectors that
/// are cheap enough for that. Each expensive selector is returned with its candidates, which the
/// caller must test one by one with [`keep`].
fn search_at_once(
    selectors: &[Matchers],
    series: u64,
    search: impl Fn(&Matchers) -> Postings,
) -> (Postings, Vec<(&Matchers, Postings)>) {
    let work = search_work_max(series) / selectors.len().max(1) as u64;
    let mut found: Option<Postings> = None;
    let mut unchecked = Vec::new();
    for matchers in selectors {
        match matchers.search_within(work, &search) {
            Ok(more) => found = found.into_iter().chain([more]).reduce(|a, b| a.or(&b)),
            Err(_) => unchecked.push((matchers, search(&matchers.without_scans()))),
        }
    }

    (found.unwrap_or_default(), unchecked)
}

/// The rows of `file` that match any of `selectors`.
async fn search_file(
    file: &BlockFile,
    selectors: &[Matchers],
    budget: &mut ReadBudget<'_>,
) -> Result<Postings, FetchError> {
    let table = file.labels();
    let labels_of = |SeriesOrdinal(row), labels: &mut Vec<u8>| {
        table.labels(row, labels).map(|()| true).map_err(|_| FetchError::Undecodable)
    };
    let work = search_work_max(table.row_count().into());
    let mut rows = Postings::default();

    for matchers in selectors {
        let more = match matchers.search_within(work, |matchers| table.search(matchers)) {
            Ok(more) => more,
            Err(_) => {
                keep(matchers, &table.search(&matchers.without_scans()), labels_of, budget).await?
            }
        };
        rows = rows.or(&more);
        budget.look().await?;
    }

    Ok(rows)
}

/// The `candidates` that match, tested one by one so that the read yields and can time out.
/// `labels_of` appends the labels of a series, and returns whether it still exists.
async fn keep(
    matchers: &Matchers,
    candidates: &Postings,
    labels_of: impl Fn(SeriesOrdinal, &mut Vec<u8>) -> Result<bool, FetchError>,
    budget: &mut ReadBudget<'_>,
) -> Result<Postings, FetchError> {
    let work = Budget::default();
    let mut labels = Vec::new();
    let mut kept = Vec::new();
    for (at, series) in candidates.iter().enumerate() {
        if work.end_slice() || at % LABELS_PER_CHECK == 0 {
            budget.look().await?;
        }
        labels.clear();
        if labels_of(series, &mut labels)? && matchers.matches_within(&labels, &work)? {
            kept.push(series);
        }
    }

    Ok(kept.into_iter().collect())
}

/// Moves each file before those whose samples are all later, so that a series' samples come in
/// order. Overlapping files keep their write order, because the later file wins. `span` returns the
/// timestamps of a file's first and last sample.
fn order_by_time<T>(files: &mut [T], span: impl Fn(&T) -> (i64, i64)) {
    for at in 1..files.len() {
        let last = span(&files[at]).1;
        let before = files[..at].iter().rposition(|other| span(other).0 <= last);
        files[before.map_or(0, |before| before + 1)..=at].rotate_right(1);
    }
}

/// The warning in a response that lacks the samples of a corrupt file.
fn missing(file: &BlockName) -> String {
    missing_because(file, &format!("the block file {} is corrupt", file.corrupt_name()))
}

fn missing_because(file: &BlockName, why: &str) -> String {
    let [start, last] = [file.start_ns, file.last_ns].map(|ns| Timestamp(ns).second());
    format!("samples between {start} and {last} may be missing: {why}")
}

/// The error of a query that needs a file which cannot be read.
pub(super) fn unreadable(volume: &VolumeFile, error: &BlockError) -> FetchError {
    let path = volume.path();
    tracing::error!(file = %path.display(), %error, "a block file cannot be read");
    FetchError::Block(format!("{}: {error}", path.display()))
}

/// The error of a read whose samples cannot be loaded from a file. See [`Scanner::should_retry`].
pub(super) fn failed_load(error: &BlockError) -> FetchError {
    match error {
        BlockError::Bucket(_) => {
            FetchError::Bucket(format!("the query needs samples from the bucket: {error}"))
        }
        // The read is retried, and then skips the file or reports the lost object.
        _ if error.is_gone() || error.lost_object().is_some() => {
            FetchError::FileGone(error.to_string())
        }
        _ => FetchError::Block(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::order_by_time;
    use m3_testing::Random;

    #[test]
    fn files_are_in_order_of_time_unless_the_later_counts() {
        // The second of three days was compacted last.
        let mut files = [(0, 9), (20, 29), (10, 19)];
        order_by_time(&mut files, |span| *span);
        assert_eq!(files, [(0, 9), (10, 19), (20, 29)]);

        let mut random = Random::new("files_are_in_order_of_time");
        for _ in 0..2_000 {
            let mut files: Vec<_> = (0..random.below(9))
                .map(|written| {
                    let first = random.below(40) as i64;
                    (written, first, first + random.below(8) as i64)
                })
                .collect();
            order_by_time(&mut files, |(_, first, last)| (*first, *last));

            for (at, (written, first, last)) in files.iter().enumerate() {
                for (before, other_first, other_last) in &files[..at] {
                    let overlap = first <= other_last && other_first <= last;
                    assert!(!overlap || before < written, "{files:?}");
                }
            }
        }
    }
}
