//! Serves a core's searches for label names, label values and series.
//!
//! Invariant: with a limit, the response has the first results in sorted order. So the responses of
//! all cores together have the first results of the whole search.

use super::budget::ReadBudget;
use super::find::{FileRows, Matches, Purpose};
use super::peer_series::PeerSeries;
use super::read::Reads;
use crate::error::FetchError;
use crate::read_range::range_ns;
use crate::recent::ReadKind;
use crate::request::{CoreRequest, MetadataQuery, MetadataResponse, SearchLabels};
use m3_index::ValueCursor;
use m3_io::{boxed, time};
use m3_metric::slices::{self, ITEMS_PER_SLICE, Keyed};
use m3_metric::{Labels, Matcher};

/// Memory overhead of a label name or value in a response, besides its text.
const NAME_BYTES: u64 = 96;

impl Reads {
    #[boxed]
    pub async fn metadata(&self, pending: CoreRequest<SearchLabels>) {
        let find = async || self.find_metadata(&pending).await;
        let found = self.scanner.retrying([pending.request.namespace], find).await;
        pending.reply.send(found);
    }

    async fn find_metadata(
        &self,
        pending: &CoreRequest<SearchLabels>,
    ) -> Result<(MetadataResponse, Vec<String>), FetchError> {
        let job = &pending.request;
        self.count_listed(0)?;

        let range = range_ns(job.start_ms, job.end_ms);
        let everything: [&[Matcher]; 1] = [&[]];
        let selectors: Vec<&[Matcher]> = job.selectors.iter().map(Vec::as_slice).collect();
        let selectors = if selectors.is_empty() { &everything[..] } else { &selectors };

        // Other replicas may have acknowledged a deletion that is still in progress here.
        let erased = time::timeout(pending.time_left, self.state.erasing.acquire(1));
        drop(erased.await.map_err(|_| FetchError::Timeout)?);

        let is_canceled = || pending.reply.is_abandoned();
        let mut budget = self.scanner.budget_of(pending).await;
        budget.cancel_if(&is_canceled)?;
        let mut found = self
            .scanner
            .find(job.namespace, selectors, range, None, Purpose::Labels, &mut budget)
            .await?;
        let warnings = std::mem::take(&mut found.warnings);

        let response = match &job.want {
            MetadataQuery::Series(most) => {
                let most = usize::try_from(*most).unwrap_or(usize::MAX);
                MetadataResponse::Series(self.find_series(job, found, most, &mut budget).await?)
            }
            MetadataQuery::Names => {
                MetadataResponse::Names(budget.run(self.names(job, &found)).await?)
            }
            MetadataQuery::Values(name) => {
                MetadataResponse::Names(budget.run(self.values(job, name, &found)).await??)
            }
            MetadataQuery::Tags { names, names_only } => {
                let tags = self.tags(job, &found, names, *names_only);
                MetadataResponse::Tags(budget.run(tags).await??)
            }
        };
        self.count_listed(response.len())?;
        Ok((response, warnings))
    }

    /// Looks at no more than `most` series. Without a limit they are in no order.
    async fn find_series(
        &self,
        job: &SearchLabels,
        found: Matches,
        most: usize,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Vec<Labels>, FetchError> {
        let selection =
            self.scanner.select(job.namespace, found, &PeerSeries::default(), budget).await?;
        let count = selection.len().min(most);
        let strip = job.strip();
        let mut series = FirstResults::new(job, count);

        for at in 0..count {
            budget.pause(0).await?;
            if series.is_full() {
                budget.run(series.reduce()).await?;
            }

            let store = self.state.store.borrow();
            let Some(store) = store.namespace(job.namespace) else { break };
            let mut labels = Labels::from_canonical(&selection.labels(store, at));
            if !strip.is_empty() {
                labels = labels.filtered(|name| !strip.iter().any(|other| other == name));
            }
            series.push(labels);
        }

        if job.limit.is_none() {
            return Ok(series.items);
        }
        budget.run(series.finish()).await
    }

    /// The label names of the series that were found, sorted; in [`slices`].
    async fn names(&self, job: &SearchLabels, found: &Matches) -> Vec<String> {
        let in_memory = self.state.with(job.namespace, |store| store.label_names(&found.memory));
        let Some(in_memory) = in_memory else { return Vec::new() };
        let of_file = |file: &FileRows| file.file.labels().label_names(Some(&file.rows));

        let mut names = FirstResults::new(job, in_memory.len());
        for mut some in [in_memory].into_iter().chain(found.files.iter().map(of_file)) {
            some.retain(|name| !job.strip().contains(name));
            names.extend(some).await;
        }
        names.finish().await
    }

    /// The values of a label, sorted; in [`slices`].
    async fn values(
        &self,
        job: &SearchLabels,
        name: &str,
        found: &Matches,
    ) -> Result<Vec<String>, FetchError> {
        let in_memory = self.state.with(job.namespace, |store| store.label_values_max(name));
        let Some(in_memory) = in_memory else { return Ok(Vec::new()) };
        let in_file =
            |file: &FileRows| file.rows.len().min(file.file.labels().label_values_max(name));
        let in_files = found.files.iter().map(in_file).max().unwrap_or_default();
        let expected = in_memory.min(found.memory.len()) + in_files;

        let held = expected.min((job.results_max() as u64).saturating_mul(2));
        let reservation = self.state.shared.memory.budget().reserve(held * NAME_BYTES);
        let _reserved = reservation.ok_or_else(|| self.scanner.no_memory())?;
        let mut values = FirstResults::<String>::new(job, expected as usize);

        let mut cursor = ValueCursor::default();
        while let Some(Some(part)) = self.state.with(job.namespace, |store| {
            let bound = values.bound().map(String::as_str);
            store.next_label_values(name, &found.memory, bound, &mut cursor)
        }) {
            values.extend(part).await;
        }

        for FileRows { file, rows, .. } in &found.files {
            let first = file.labels().first_label_values(name, Some(rows), job.results_max());
            values.extend(first.await).await;
        }
        Ok(values.finish().await)
    }

    async fn tags(
        &self,
        job: &SearchLabels,
        found: &Matches,
        wanted: &[String],
        names_only: bool,
    ) -> Result<Vec<(String, Vec<String>)>, FetchError> {
        let is_wanted = |name: &String| wanted.is_empty() || wanted.contains(name);
        let mut tags = Vec::new();
        for name in self.names(job, found).await.into_iter().filter(is_wanted) {
            let values =
                if names_only { Vec::new() } else { self.values(job, &name, found).await? };
            tags.push((name, values));
        }
        Ok(tags)
    }

    /// Charges the names and values that a metadata query lists.
    fn count_listed(&self, count: u64) -> Result<(), FetchError> {
        self.count_read(ReadKind::Metadata, count)
    }
}

impl SearchLabels {
    fn results_max(&self) -> usize {
        self.limit.as_ref().and_then(|limit| limit.count.try_into().ok()).unwrap_or(usize::MAX)
    }

    fn strip(&self) -> &[String] {
        self.limit.as_ref().map_or(&[], |limit| &limit.strip)
    }
}

/// Collects the least distinct results of a search, in about twice their memory.
struct FirstResults<T> {
    items: Vec<T>,
    most: usize,
    /// How many of the first items are sorted and distinct.
    sorted: usize,
    /// The number of items at which duplicates and those beyond the limit are removed.
    capacity: usize,
}

impl<T: Keyed> FirstResults<T> {
    fn new(job: &SearchLabels, expected: usize) -> Self {
        let most = job.results_max();
        let capacity = expected.min(most.saturating_mul(2));
        let items = Vec::with_capacity(capacity);
        Self { items, most, sorted: 0, capacity: capacity.max(ITEMS_PER_SLICE) }
    }

    /// The item from which on no more are needed.
    fn bound(&self) -> Option<&T> {
        self.items[..self.sorted].last().filter(|_| self.sorted == self.most)
    }

    fn is_full(&self) -> bool {
        self.items.len() >= self.capacity
    }

    fn push(&mut self, item: T) {
        if self.bound().is_none_or(|bound| item < *bound) {
            self.items.push(item);
        }
    }

    /// Always pauses, since finding even no items may have taken a slice.
    async fn extend(&mut self, items: Vec<T>) {
        if self.is_full() {
            self.reduce().await;
        }
        slices::for_each(items, |item| self.push(item)).await;
        slices::pause().await;
    }

    async fn reduce(&mut self) {
        slices::sort_distinct(&mut self.items).await;
        slices::truncate(&mut self.items, self.most).await;
        self.sorted = self.items.len();
        self.capacity = self.capacity.max(2 * self.sorted);
    }

    async fn finish(mut self) -> Vec<T> {
        if self.sorted < self.items.len() {
            self.reduce().await;
        }
        self.items
    }
}
