//! Counts the changes of settled samples by tenant, metric and age, to invalidate cached results.
//!
//! Always holds: a change raises the number of every read that it can affect. It may raise others,
//! since counters are shared by hash.

use m3_metric::caller::ANONYMOUS;
use m3_metric::labels::read_label;
use m3_metric::murmur3::murmur3_32;
use m3_metric::{NamespaceId, Sample, SeriesOrdinal, Span};
use m3_shard::NamespaceStore;
use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// A change of more pairs of tenant and metric counts for all metrics of its tenants.
const PAIRS_MAX: usize = 256;
/// The slots of the table that keeps most of a write's repeated values from being sorted.
const RECENT_VALUES: usize = 2048;

/// Changes of samples beyond each of these ages are counted once more. Peers rely on the values.
pub const AGES: [Span; 3] = [Span::from_s(20 * 60), Span::from_s(2 * 3600), Span::from_s(86_400)];

/// A hash of the name of a tenant or a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ValueHash(NonZeroU16);

impl ValueHash {
    /// Every change counts under this, for reads that name no value.
    const ANY: Self = Self(NonZeroU16::MIN);
    /// Every read looks under this, for changes whose values are not known.
    const UNKNOWN: Self = Self(NonZeroU16::MAX);

    fn of(name: &[u8]) -> Self {
        Self(NonZeroU16::MIN.saturating_add((murmur3_32(0, name) as u16).clamp(1, u16::MAX - 2)))
    }

    #[cold]
    #[inline(never)]
    fn of_stored(label: &str, store: &NamespaceStore, series: SeriesOrdinal) -> Self {
        Self::of_series(label, &store.labels(series))
    }

    /// The hash of a label's value in a series, whose label bytes may be unsorted.
    fn of_series(label: &str, mut bytes: &[u8]) -> Self {
        let mut pairs = std::iter::from_fn(|| read_label(&mut bytes).ok());
        let found = pairs.find(|(name, value)| *name == label.as_bytes() && !value.is_empty());
        Self::of(found.map_or(ANONYMOUS.as_bytes(), |(_, value)| value))
    }
}

/// The series of a change. An empty list stands for any tenant or metric.
#[derive(Debug)]
pub struct ChangedSeries {
    pub(crate) tenants: Vec<ValueHash>,
    pub(crate) metrics: Vec<ValueHash>,
    /// The time of their oldest changed sample.
    pub(crate) first_ns: i64,
}

/// The changes, by how many of [`AGES`] their oldest sample has reached.
type Counters = [AtomicU32; AGES.len() + 1];

/// The counters of all cores together.
#[derive(Debug, Default)]
pub struct SeriesChanges {
    /// The changes that may concern any series.
    common: AtomicU64,
    by_hash: OnceLock<Box<[Counters]>>,
}

impl SeriesChanges {
    fn counters(&self, tenant: ValueHash, metric: ValueHash) -> &Counters {
        let all =
            self.by_hash.get_or_init(|| (0..=u16::MAX).map(|_| Counters::default()).collect());
        // With an odd factor, the tenants of one metric collide no more than their hashes do.
        &all[usize::from(tenant.0.get().wrapping_mul(0x9e37).wrapping_add(metric.0.get()))]
    }

    /// Until a read has asked, finding the series of a change would only slow down writes.
    pub(crate) fn is_read(&self) -> bool {
        self.by_hash.get().is_some()
    }

    /// Counts a change of some series, or else of all.
    pub(crate) fn note(&self, series: Option<&ChangedSeries>, now_ns: i64) {
        let Some(ChangedSeries { tenants, metrics, first_ns }) = series else {
            self.common.fetch_add(1, Ordering::Release);
            return;
        };

        let ages = AGES.partition_point(|age| now_ns.saturating_sub(*first_ns) >= age.0);
        let are_few = tenants.len().max(1) * metrics.len() <= PAIRS_MAX;
        for tenant in keys_of_change(tenants) {
            for metric in keys_of_change(if are_few { metrics } else { &[] }) {
                self.counters(tenant, metric)[ages].fetch_add(1, Ordering::Release);
            }
        }
    }

    /// Numbers that grow whenever settled samples of a read may have changed: those of any age, and
    /// those beyond each of [`AGES`]. No `metrics` are all of them.
    #[must_use]
    pub fn last(&self, tenant: Option<&str>, metrics: &[String]) -> [u64; AGES.len() + 1] {
        let mut sums = [self.common.load(Ordering::Acquire); _];
        for tenant in keys_of_read(tenant.as_slice()) {
            for metric in keys_of_read(metrics) {
                let mut older = 0;
                for (sum, counter) in sums.iter_mut().zip(self.counters(tenant, metric)).rev() {
                    older += u64::from(counter.load(Ordering::Acquire));
                    *sum += older;
                }
            }
        }
        sums
    }
}

fn keys_of_change(values: &[ValueHash]) -> impl Iterator<Item = ValueHash> {
    let unknown = values.is_empty().then_some(ValueHash::UNKNOWN);
    values.iter().copied().chain(unknown).chain([ValueHash::ANY])
}

fn keys_of_read(names: &[impl AsRef<[u8]>]) -> impl Iterator<Item = ValueHash> {
    let rest = if names.is_empty() { ValueHash::ANY } else { ValueHash::UNKNOWN };
    names.iter().map(|name| ValueHash::of(name.as_ref())).chain([rest])
}

/// One label's values of a core's series that have had late samples. In a backfill all samples are
/// late, and decoding the labels of each would take longer than storing it.
#[derive(Default)]
pub(crate) struct SeriesValues {
    /// For each namespace: its first ordinal, and the values from there on.
    by_namespace: BTreeMap<NamespaceId, (u32, Vec<Option<ValueHash>>)>,
}

impl SeriesValues {
    /// The values of the series that have samples before `late_ns`, each once.
    pub(crate) fn of_late(
        &mut self,
        store: &NamespaceStore,
        label: &str,
        (samples, buffer): (&[Sample], &[u8]),
        late_ns: i64,
    ) -> Vec<ValueHash> {
        let ordinals = store.ordinals();
        let (first, known) = self.by_namespace.entry(store.id()).or_default();
        if std::mem::replace(first, ordinals.start) != ordinals.start {
            *known = Vec::new();
        }
        known.resize(ordinals.len(), None);
        let known = known.as_mut_slice();

        let mut values = Vec::new();
        let mut recent = [None; RECENT_VALUES];
        let mut last_labels = None;
        for sample in samples {
            if sample.timestamp.0 >= late_ns {
                continue;
            }

            let value = if let Some(ordinal) = sample.series.to_ordinal() {
                let decode = || ValueHash::of_stored(label, store, SeriesOrdinal(ordinal));
                // During an eviction, samples may have ordinals before the first.
                let cached = known.get_mut(ordinal.wrapping_sub(ordinals.start) as usize);
                cached.map_or_else(decode, |cached| *cached.get_or_insert_with(decode))
            } else if last_labels.replace(sample.series) == Some(sample.series) {
                continue;
            } else {
                ValueHash::of_series(label, sample.series.labels_in(buffer))
            };
            let seen = &mut recent[usize::from(value.0.get()) % RECENT_VALUES];
            if *seen != Some(value) {
                *seen = Some(value);
                values.push(value);
            }
        }

        values.sort_unstable();
        values.dedup();
        values
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_raises_the_numbers_of_exactly_the_reads_that_it_can_affect() {
        let names = [None, Some("a"), Some("b")];
        let scopes = || names.into_iter().flat_map(|tenant| names.map(|metric| (tenant, metric)));
        let hashes =
            |name: Option<&str>| Vec::from_iter(name.map(|name| ValueHash::of(name.as_bytes())));
        let meet = |a: Option<&str>, b: Option<&str>| a.zip(b).is_none_or(|(a, b)| a == b);

        for change in scopes() {
            let changes = SeriesChanges::default();
            changes.note(
                Some(&ChangedSeries {
                    tenants: hashes(change.0),
                    metrics: hashes(change.1),
                    first_ns: 0,
                }),
                AGES[0].0,
            );

            for read in scopes() {
                let numbers = changes.last(read.0, read.1.map(str::to_owned).as_slice());
                let is_raised = numbers[0] > 0;
                assert_eq!(numbers[1..], [numbers[0], 0, 0]);
                assert_eq!(
                    is_raised,
                    meet(change.0, read.0) && meet(change.1, read.1),
                    "{change:?}, {read:?}"
                );
            }
        }
    }
}
