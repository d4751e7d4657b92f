//! Reads the series of a selection in one namespace, from memory, block files and other replicas.

mod summaries;

use super::batches::HeldBatch;
use super::budget::ReadBudget;
use super::deltas;
use super::find::{Purpose, Scanner, failed_load};
use super::peer_series::{PeerSeries, Scope};
use super::state::CoreState;
use crate::error::FetchError;
use crate::retention::Cutoffs;
use m3_io::panics;
use m3_metric::deltas::{DeltaPoint, counted_ms};
use m3_metric::labels::is_delta;
use m3_metric::time::NS_PER_MS;
use m3_metric::{Matcher, NamespaceId};
use m3_shard::block::{Access, ObjectReader};
use m3_shard::select::{FileLoad, LoadedSamples, Selection};
use m3_shard::tombstones::{Tombstones, with_deletions};
use m3_shard::{CoreStore, ReadBuffer};
use std::borrow::Cow;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use summaries::SummarizedRead;

/// Reads the series of a selection in one namespace one after the other.
pub(super) struct NamespaceReader<'a> {
    state: &'a CoreState,
    pub(super) namespace: NamespaceId,
    pub(super) selection: Selection,
    pub(super) range_ns: (i64, i64),
    /// The retention cutoffs before which [`Self::read`] hides samples.
    pub(super) cutoffs: Option<Cutoffs>,
    /// A range of series, and their samples loaded from files.
    loaded: (Range<usize>, LoadedSamples),
    held: Option<HeldBatch<'a>>,
    /// Set if the read uses cached summaries of whole days in place of their samples.
    summarized: Option<Box<SummarizedRead>>,
    /// The series before this number have been prefetched into the bucket's cache.
    prefetched: usize,
    /// The samples of the series that was read last.
    pub(super) buffer: ReadBuffer,
    /// Whether deltas were added up by millisecond, so that `buffer.values` differs from the stored
    /// samples in `buffer.runs`.
    pub(super) has_sums: bool,
    /// Whether the selection may have delta series. Details are then always read, since they hold
    /// the interval of each delta.
    may_have_deltas: bool,
    /// Whether the series that was read last has deltas.
    is_delta: bool,
    /// The points of the last delta series before they were added up. `None` if they are not
    /// wanted.
    pub(super) points: Option<Vec<DeltaPoint>>,
    /// The samples of other replicas.
    theirs: PeerSeries<'a>,
    /// The deletions of this replica and the others.
    tombstones: Option<Rc<Tombstones>>,
    /// Bytes that were read from files and not counted yet.
    pub(super) disk_bytes: u64,
}

impl NamespaceReader<'_> {
    /// The labels of series number `at`; `None` if the namespace is gone.
    pub(super) fn labels<'s>(&'s self, store: &'s CoreStore, at: usize) -> Option<Cow<'s, [u8]>> {
        store.namespace(self.namespace).map(|store| self.selection.labels(store, at))
    }

    /// Sets whether later reads include each sample's start timestamp and write time.
    pub(super) const fn want_details(&mut self, wants_details: bool) {
        self.buffer.runs.want_details(wants_details || self.may_have_deltas);
        self.theirs.runs.want_details(wants_details || self.may_have_deltas);
    }

    /// The timestamp that decides to which downsampling window the sample at `time_ms` belongs. For
    /// a sample with delta temporality and a known interval it is one millisecond earlier, since
    /// such a sample counts the time before its timestamp.
    pub(super) fn counted_ms(&self, time_ms: i64) -> i64 {
        if !self.is_delta {
            return time_ms;
        }
        let details = &self.buffer.details;
        let at = details.binary_search_by_key(&time_ms, |(ms, _)| *ms);
        counted_ms(at.map_or(0, |at| details[at].1.start_ms), time_ms)
    }

    /// Lets later reads skip what query evaluation does not need: the write times of samples, and
    /// with `wants_newest` all but the newest sample. Has no effect if samples or tombstones of
    /// other replicas are merged in.
    pub(super) const fn read_for_query(&mut self, wants_newest: bool) {
        if self.theirs.is_empty() && self.tombstones.is_none() {
            self.buffer.wants_newest = wants_newest;
            self.buffer.skips_stamps = true;
        }
    }

    /// Reads series number `at` into the buffer; false if the namespace is gone.
    pub(super) async fn read(
        &mut self,
        at: usize,
        budget: &mut ReadBudget<'_>,
    ) -> Result<bool, FetchError> {
        loop {
            if !self.gather(at, budget).await? {
                return Ok(false);
            }

            // Only the newest sample was read, but a series with delta temporality needs the sum of
            // its whole last millisecond. In that case read the series again in full.
            let is_part = self.buffer.wants_newest
                && self.buffer.runs.times().last().is_some_and(|ns| ns % NS_PER_MS != 0)
                && has_deltas(self.state, self.namespace, &self.selection, at);
            if !is_part {
                break;
            }
            self.buffer.wants_newest = false;
        }

        if !self.theirs.is_empty() {
            self.theirs.unite(&self.selection, at, self.range_ns, &mut self.buffer.runs)?;
        }
        if let Some(tombstones) = &self.tombstones
            && let Some(store) = self.state.store.borrow().namespace(self.namespace)
        {
            self.buffer.runs.finalize();
            let labels = self.selection.labels(store, at);
            let covers = tombstones.covers(&labels, self.range_ns);
            covers.for_each(|cover| self.buffer.runs.hide(cover));
        }
        if let Some(cutoffs) = &self.cutoffs
            && let Some(store) = self.state.store.borrow().namespace(self.namespace)
        {
            cutoffs.hide(&self.selection.labels(store, at), &mut self.buffer.runs);
        }

        self.is_delta =
            self.may_have_deltas && has_deltas(self.state, self.namespace, &self.selection, at);
        if let Some(points) = &mut self.points {
            points.clear();
            if self.is_delta {
                deltas::copy_points(&mut self.buffer, points);
            }
        }

        let is_delta = || has_deltas(self.state, self.namespace, &self.selection, at);
        self.has_sums = deltas::finish(&mut self.buffer, is_delta);
        Ok(true)
    }

    /// Loads this core's samples of series number `at` from memory and files into `buffer.runs`,
    /// without merging in other replicas or converting to milliseconds; false if the namespace is
    /// gone.
    pub(super) async fn gather(
        &mut self,
        at: usize,
        budget: &mut ReadBudget<'_>,
    ) -> Result<bool, FetchError> {
        budget.pause(self.buffer.runs.times().len()).await?;
        if self.summarized.is_some() && Box::pin(self.gather_summarized(at, budget)).await? {
            return Ok(true);
        }

        if self.selection.has_files() && !self.loaded.0.contains(&at) {
            self.unload();
            let series = self.selection.batch(at, self.state.batches.samples_max());
            self.held = Some(self.state.batches.hold(self.selection.weight(series.clone())));
            if self.selection.has_objects() {
                Box::pin(self.prefetch(&series, budget)).await?;
            }
            self.load(series.clone(), self.selection.loads(series, self.range_ns), budget).await?;
        }

        let store = self.state.store.borrow();
        let Some(store) = store.namespace(self.namespace) else { return Ok(false) };
        self.selection
            .gather(store, at, &self.loaded.1, self.range_ns, &mut self.buffer)
            .map_err(|error| FetchError::Block(error.to_string()))?;
        Ok(true)
    }

    /// Frees the samples that were last loaded from block files, so that two batches are never in
    /// memory together.
    fn unload(&mut self) {
        self.loaded = (0..0, LoadedSamples::default());
        self.held = None;
    }

    /// Loads the samples of a batch of series from block files or from the bucket.
    async fn load(
        &mut self,
        series: Range<usize>,
        loads: Vec<FileLoad>,
        budget: &mut ReadBudget<'_>,
    ) -> Result<(), FetchError> {
        let loaded = if self.selection.has_objects() {
            let usage = Rc::clone(&budget.bucket);
            let load = self.selection.load(loads, Access::Query(&usage));
            Box::pin(budget.wait_for_bucket(load)).await?
        } else {
            budget.wait(self.selection.load(loads, Access::Background)).await?
        };

        let loaded = loaded.map_err(|error| failed_load(&error))?;
        let block = self.state.with(self.namespace, |store| store.options().block);
        self.disk_bytes += block.map_or(0, |block| loaded.bytes_of_blocks(block));
        self.loaded = (series, loaded);
        Ok(())
    }

    /// Prefetches the samples of the batch `series` and of later series from the bucket into the
    /// cache. Does nothing for the last batch, or if the batch is prefetched already.
    async fn prefetch(
        &mut self,
        series: &Range<usize>,
        budget: &mut ReadBudget<'_>,
    ) -> Result<(), FetchError> {
        let usage = Rc::clone(&budget.bucket);
        let bytes_max = self.state.objects.get().map_or(0, |store| store.prefetch_bytes_max());
        if bytes_max > 0 && (self.prefetched + 1..self.selection.len()).contains(&series.end) {
            let prefetch =
                self.selection.prefetch((series.start, bytes_max), self.range_ns, &usage);
            let end = budget.wait_for_bucket(prefetch).await?;
            self.prefetched = end.map_err(|error| failed_load(&error))?;
        }
        Ok(())
    }
}

/// Whether series number `at` of a selection has delta temporality.
fn has_deltas(state: &CoreState, namespace: NamespaceId, selection: &Selection, at: usize) -> bool {
    let store = state.store.borrow();
    store.namespace(namespace).is_some_and(|store| is_delta(&selection.labels(store, at)))
}

impl Scanner {
    /// Finds the series of some selectors in one namespace and prepares to read them. Also returns
    /// warnings about corrupt files.
    pub(super) fn reader<'a>(
        &'a self,
        namespace: NamespaceId,
        selectors: &[&[Matcher]],
        range_ns: (i64, i64),
        scope: Scope<'a>,
        budget: &mut ReadBudget<'_>,
    ) -> impl Future<Output = Result<(NamespaceReader<'a>, Vec<String>), FetchError>> {
        self.reader_for(Purpose::Samples, namespace, selectors, range_ns, scope, budget)
    }

    /// As [`Self::reader`], for another purpose than a query.
    pub(super) async fn reader_for<'a>(
        &'a self,
        purpose: Purpose,
        namespace: NamespaceId,
        selectors: &[&[Matcher]],
        (from_ns, to_ns): (i64, i64),
        scope: Scope<'a>,
        budget: &mut ReadBudget<'_>,
    ) -> Result<(NamespaceReader<'a>, Vec<String>), FetchError> {
        let range_ns = (from_ns, to_ns);
        let mut found =
            self.find(namespace, selectors, range_ns, scope.shards, purpose, budget).await?;
        let warnings = std::mem::take(&mut found.warnings);
        let theirs = PeerSeries::new(scope, self.state.store.borrow().core(), namespace);
        let may_have_deltas = !theirs.is_empty() || self.has_found_deltas(namespace, &found);
        let selection = self.select(namespace, found, &theirs, budget).await?;
        let range_ns = (from_ns.max(self.visible_from(namespace, purpose)), to_ns);
        let loaded = (0..0, LoadedSamples::default());
        let buffer = ReadBuffer::default();

        let mut reader = NamespaceReader {
            state: &self.state,
            namespace,
            selection,
            range_ns,
            cutoffs: None,
            loaded,
            held: None,
            summarized: None,
            prefetched: 0,
            buffer,
            has_sums: false,
            may_have_deltas,
            is_delta: false,
            points: None,
            theirs,
            tombstones: self.tombstones_of_both(namespace, scope)?,
            disk_bytes: 0,
        };
        reader.want_details(false);
        Ok((reader, warnings))
    }

    /// Calls `each` with the labels and the samples of every series that matches.
    pub(super) async fn read_each(
        &self,
        namespace: NamespaceId,
        matchers: &[Matcher],
        range_ns: (i64, i64),
        mut budget: ReadBudget<'_>,
        each: &mut impl FnMut(&[u8], &ReadBuffer),
    ) -> Result<(), FetchError> {
        let selectors = [matchers];
        let scope = Scope::default();
        let reader = self.reader(namespace, &selectors, range_ns, scope, &mut budget);
        let (mut reader, _) = reader.await?;
        for at in 0..reader.selection.len() {
            if !reader.read(at, &mut budget).await? {
                break;
            }
            let store = self.state.store.borrow();
            let Some(labels) = reader.labels(&store, at) else { break };
            if !reader.buffer.values.is_empty() {
                each(&labels, &reader.buffer);
            }
        }

        Ok(())
    }

    /// Runs `read` until it no longer needs a retry ([`Self::should_retry`]), and turns a panic
    /// into an error.
    pub(super) async fn retrying<T>(
        &self,
        namespaces: impl IntoIterator<Item = NamespaceId> + Clone,
        mut read: impl AsyncFnMut() -> Result<T, FetchError>,
    ) -> Result<T, FetchError> {
        loop {
            let excluded = self.files.excluded();
            let result = panics::catch_future(pin!(read())).await.map_err(FetchError::Panicked)?;
            if !self.should_retry(namespaces.clone(), excluded, &result).await {
                return result;
            }
        }
    }

    /// Whether a read should be retried, because it hit a corrupt file (now quarantined) or a
    /// removed one. The retry reopens a removed file, and reports it if it should exist.
    /// `excluded` is [`super::BlockFiles::excluded`] from before the read.
    pub(super) async fn should_retry<T>(
        &self,
        namespaces: impl IntoIterator<Item = NamespaceId>,
        excluded: u64,
        result: &Result<T, FetchError>,
    ) -> bool {
        match result {
            Err(FetchError::FileGone(_)) => true,
            Err(FetchError::Block(_)) => {
                for namespace in namespaces {
                    self.files.quarantine(namespace).await;
                }
                self.files.excluded() > excluded
            }
            _ => false,
        }
    }

    /// The tombstones that apply when the core's samples are merged with those of other replicas,
    /// since any replica may have missed a deletion. They are this node's tombstones plus those of
    /// the other replicas. `None` if nothing is merged, or if there are no tombstones.
    fn tombstones_of_both(
        &self,
        namespace: NamespaceId,
        scope: Scope<'_>,
    ) -> Result<Option<Rc<Tombstones>>, FetchError> {
        let store = self.state.store.borrow();
        let Some((second, store)) = scope.second.zip(store.namespace(namespace)) else {
            return Ok(None);
        };

        let own = store.volumes().tombstones();
        let missed = second.deletions(namespace).filter(|one| !one.is_among(own.each()));
        let missed: Vec<_> = missed.cloned().collect();
        if missed.is_empty() {
            return Ok((!own.each().is_empty()).then(|| Rc::clone(own)));
        }

        let both = with_deletions(own.each(), own.last_number() + 1, &missed, i64::MIN);
        let both = Tombstones::new(both.into()).map_err(|e| FetchError::Matcher(e.to_string()))?;
        Ok(Some(Rc::new(both)))
    }
}
