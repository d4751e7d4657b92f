//! Attributes a core's stored bytes to series, for dry runs of retention and for usage by tenant.
//!
//! A series has the bytes of its values, and an equal part of the rest of its file. Only labels and
//! directories are read, one file at a time, in the time slices of queries.

use super::budget::ReadBudget;
use super::find::Scanner;
use super::read::Reads;
use crate::error::FetchError;
use crate::retention::{
    Change, Cutoffs, Precision, Report, RetentionSettings, Retentions, Usage, label_value,
};
use m3_index::Matchers;
use m3_io::boxed;
use m3_io::time::Monotonic;
use m3_metric::{NamespaceId, SeriesOrdinal, Span};
use m3_shard::ReadBuffer;
use m3_shard::block::BlockFile;
use m3_shard::volumes::VolumeFile;
use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;

/// What a sample in memory is assumed to take in a block file.
const SAMPLE_BYTES: u64 = 2;
/// An estimate looks at about so many series of each file, and of memory.
const SAMPLED_SERIES: u64 = 4096;

/// The samples of a series in one file, or in memory.
struct Stored<'a> {
    labels: &'a [u8],
    bytes: u64,
    /// The share of the samples that are before an instant.
    share_before: &'a dyn Fn(i64) -> f64,
}

impl Stored<'_> {
    /// What becomes of the samples if their cutoff moves from the first instant to the second.
    /// Both will advance by `idle_ns` with the next current sample.
    fn usage(&self, cutoffs_ns: [i64; 2], idle_ns: i64) -> Usage {
        let bytes_before = |ns: i64| (self.bytes as f64 * (self.share_before)(ns)).round() as u64;
        let [was_hidden, hidden_bytes] = cutoffs_ns.map(bytes_before);
        let [will_expire, will_be_hidden] =
            cutoffs_ns.map(|ns| bytes_before(ns.saturating_add(idle_ns)));

        Usage {
            series: 0,
            bytes: self.bytes,
            hidden_bytes,
            newly_hidden_bytes: hidden_bytes.saturating_sub(was_hidden),
            restored_bytes: was_hidden.saturating_sub(hidden_bytes),
            soon_hidden_bytes: will_be_hidden.saturating_sub(will_expire.max(hidden_bytes)),
        }
    }
}

/// The size of each series of a file.
pub(super) fn row_bytes(file: &BlockFile) -> impl Fn(u32) -> u64 {
    let rows = file.summary().series;
    let values: u64 = (0..rows).map(|row| file.value_bytes(row)).sum();
    let shared = file.file_bytes().saturating_sub(values);
    let shared_before = move |row: u32| shared * u64::from(row) / u64::from(rows);
    move |row| file.value_bytes(row) + shared_before(row + 1) - shared_before(row)
}

/// One in how many of `count` series is looked at.
fn stride(count: u64, is_estimate: bool) -> u64 {
    // Odd, because label values often alternate.
    if is_estimate { (count / SAMPLED_SERIES) | 1 } else { 1 }
}

impl Scanner {
    /// Opens a file without caching it, since the labels of all files might not fit in memory.
    pub(super) async fn open_briefly(
        &self,
        volume: &VolumeFile,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Option<Rc<BlockFile>>, FetchError> {
        let was_open = volume.opened().is_some();
        let file = self.open(volume.of_namespace().0, volume, budget).await;
        if !was_open {
            volume.close();
        }
        file
    }
}

impl Reads {
    /// The bytes of this core's series in the block files of all namespaces, by the value of a
    /// label. Series without it have the empty value.
    #[boxed]
    pub async fn stored_bytes_by_label(
        &self,
        label: &str,
        deadline: Monotonic,
    ) -> Result<BTreeMap<String, u64>, FetchError> {
        let measure = async || {
            let mut budget = self.scanner.read_budget(deadline).await;
            let mut sums = BTreeMap::new();
            let mut add = |one: Stored<'_>| {
                *sums.entry(label_value(one.labels, label).to_owned()).or_default() += one.bytes;
            };

            for namespace in self.state.namespaces() {
                let files =
                    self.state.with(namespace, |of| of.volumes().files().cloned().collect());
                self.each_in_files(files.unwrap_or_default(), false, &mut budget, &mut add).await?;
            }
            Ok(sums)
        };
        self.scanner.retrying(self.state.namespaces(), measure).await
    }

    /// What a change of retention does to this core's samples.
    #[boxed]
    pub async fn measure_retention(
        &self,
        change: &Change,
        precision: Precision,
        deadline: Monotonic,
    ) -> Result<Report, FetchError> {
        let catalog = self.state.catalog();
        let clock_ns = self.state.now_ns();
        let raw = catalog.unaggregated();
        let now_ns = catalog.retention_now_ns(clock_ns);
        let cutoffs = |settings: &RetentionSettings| {
            let base = settings.of_namespace(raw.id).unwrap_or(raw.options.retention);
            let all = Retentions::new(Arc::new(settings.policy.clone()), base, &catalog.namespaces);
            Cutoffs::new(Arc::new(all), now_ns)
        };
        let [before, after] = [&change.before, &change.after].map(cutoffs);
        let is_estimate = precision == Precision::Estimate;

        let measure = async || {
            let mut report = Report::default();
            let mut budget = self.scanner.read_budget(deadline).await;

            let mut seen = HashSet::new();
            let mut add = |one: Stored<'_>| {
                let class = after.retentions.policy.class_of(one.labels);
                let cutoffs_ns = [before.of(one.labels), after.of_class(class)];
                let usage = one.usage(cutoffs_ns, clock_ns.saturating_sub(now_ns));
                let is_new = precision == Precision::Series
                    && seen.insert(twox_hash::XxHash64::oneshot(0, one.labels));
                report.add(class, &Usage { series: u64::from(is_new), ..usage });
            };
            for namespace in catalog.under_retention_rules() {
                self.each_stored(namespace, is_estimate, &mut budget, &mut add).await?;
            }

            for namespace in catalog.namespaces.iter().filter(|one| one.resolution.is_some()) {
                let Some(retentions) = change.of_namespace(namespace.id) else { continue };
                let Some(extent) = catalog.extents.get(&namespace.id) else { continue };
                let cutoffs_ns =
                    <[_; 2]>::from(retentions).map(|of| extent.kept_from(clock_ns, of));
                let idle_ns = clock_ns.saturating_sub(extent.kept_from(clock_ns, Span(0)));
                let usage = report.aggregated.entry(namespace.name.clone()).or_default();
                let mut add = |one: Stored<'_>| usage.add(&one.usage(cutoffs_ns, idle_ns));
                self.each_stored(namespace.id, is_estimate, &mut budget, &mut add).await?;
            }
            Ok(report)
        };
        self.scanner.retrying(self.state.namespaces(), measure).await
    }

    /// Calls `each` for this core's series of a namespace, in memory and in each file.
    async fn each_stored(
        &self,
        namespace: NamespaceId,
        is_estimate: bool,
        budget: &mut ReadBudget<'_>,
        each: &mut impl FnMut(Stored<'_>),
    ) -> Result<(), FetchError> {
        let files = self.each_in_memory(namespace, is_estimate, budget, each).await?;
        self.each_in_files(files, is_estimate, budget, each).await
    }

    /// Calls `each` for the series in memory. Returns the files that have all other samples.
    async fn each_in_memory(
        &self,
        namespace: NamespaceId,
        is_estimate: bool,
        budget: &mut ReadBudget<'_>,
        each: &mut impl FnMut(Stored<'_>),
    ) -> Result<Vec<Rc<VolumeFile>>, FetchError> {
        let all = Matchers::compile(&[])?;
        // As long as the list is held, the ordinals stay valid.
        let found =
            self.state.with(namespace, |of| (of.search_all_time(&all), of.volumes().list()));
        let Some((found, list)) = found else { return Ok(Vec::new()) };
        let stride = stride(found.len(), is_estimate);
        let mut buffer = ReadBuffer::default();

        for series in found.iter().step_by(stride as usize) {
            budget.pause(0).await?;
            let store = self.state.store.borrow();
            let Some(store) = store.namespace(namespace) else { break };
            buffer.runs.clear();
            let read = store.read_into(series, (i64::MIN, i64::MAX), &mut buffer);
            read.map_err(|_| FetchError::Undecodable)?;

            let times = buffer.runs.times();
            budget.spend(times.len());
            if !times.is_empty() {
                let count = times.len() as f64;
                let share_before = &|ns| times.partition_point(|ts_ns| *ts_ns < ns) as f64 / count;
                let bytes = times.len() as u64 * SAMPLE_BYTES * stride;
                each(Stored { labels: &store.labels(series), bytes, share_before });
            }
        }
        Ok(list.to_vec())
    }

    /// Calls `each` for this core's series in some files, except the deleted ones.
    async fn each_in_files(
        &self,
        files: Vec<Rc<VolumeFile>>,
        is_estimate: bool,
        budget: &mut ReadBudget<'_>,
        each: &mut impl FnMut(Stored<'_>),
    ) -> Result<(), FetchError> {
        let mut labels = Vec::new();
        // The newest first, since compaction waits until they are released.
        for volume in files.into_iter().rev() {
            let Some(file) = self.scanner.open_briefly(&volume, budget).await? else { continue };
            let list = self.state.with(volume.of_namespace().0, |store| store.volumes().list());
            let deleted = list.unwrap_or_default().deleted(&volume, &file).await;
            let is_shared = !volume.name.part.is_on_one_core(self.state.shared.shards);
            let stride = stride(file.summary().series.into(), is_estimate);
            let bytes_of = row_bytes(&file);

            for row in (0..file.summary().series).step_by(stride as usize) {
                budget.pause(0).await?;
                labels.clear();
                file.labels().labels(row, &mut labels).map_err(|_| FetchError::Undecodable)?;
                let is_foreign = is_shared && !self.state.store.borrow().owns(&labels);
                if is_foreign || deleted.whole().contains(SeriesOrdinal(row)) {
                    continue;
                }

                let (first_ns, last_ns) = file.bounds(row).ok_or(FetchError::Undecodable)?;
                let length = last_ns.abs_diff(first_ns) as f64 + 1.0;
                let share_before =
                    &|ns: i64| (ns.saturating_sub(first_ns) as f64 / length).clamp(0.0, 1.0);
                each(Stored { labels: &labels, bytes: bytes_of(row) * stride, share_before });
            }
        }
        Ok(())
    }
}
