//! What storage knows of tenants: whose read it serves, and whose settled samples have changed.

use m3_cluster::tenants::Limit;
use m3_metric::caller::ANONYMOUS;
use m3_metric::labels::read_label;
use m3_metric::murmur3::murmur3_32;
use m3_metric::{NamespaceId, Sample, SeriesOrdinal};
use m3_shard::NamespaceStore;
use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// The counters of a tenant on this node, which all cores share.
#[derive(Debug, Default)]
pub struct TenantAccount {
    pub name: String,
    /// Identifies the tenant within the process; zero only for [`QueryOwner::internal`].
    pub number: u32,
    /// The memory of the results of its queries.
    pub memory_bytes: AtomicU64,
    /// How long its queries have had a core.
    pub busy_ns: AtomicU64,
    exceeded: [AtomicU64; Limit::ALL.len()],
}

impl TenantAccount {
    #[must_use]
    pub fn new(name: &str, number: u32) -> Self {
        Self { name: name.to_owned(), number, ..Self::default() }
    }

    /// Counts samples, metadata entries or requests beyond a limit.
    pub fn note_exceeded(&self, limit: Limit, count: u64) {
        self.exceeded[limit as usize].fetch_add(count, Ordering::Relaxed);
    }

    #[must_use]
    pub fn exceeded(&self, limit: Limit) -> u64 {
        self.exceeded[limit as usize].load(Ordering::Relaxed)
    }
}

/// The tenant that a read is charged to.
#[derive(Clone, Debug)]
pub struct QueryOwner {
    pub account: Arc<TenantAccount>,
    /// Its share of a core, relative to other tenants; positive.
    pub weight: f64,
    pub memory_bytes_max: Option<u64>,
    pub is_enforced: bool,
    /// Rules have a queue of their own, so that a tenant's dashboards do not delay its alerts.
    pub is_for_rule: bool,
    /// Whether the read sees no series of other tenants.
    pub is_exclusive: bool,
}

impl QueryOwner {
    /// The owner of what the node reads for no tenant and no client: rules, windows and repair.
    /// They keep their share of each core however many queries there are.
    #[must_use]
    pub fn internal() -> Self {
        Self {
            account: Arc::default(),
            weight: 1.0,
            memory_bytes_max: None,
            is_enforced: false,
            is_for_rule: true,
            is_exclusive: false,
        }
    }

    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.account.number == 0
    }
}

/// A hash of a tenant's name. Tenants with the same one invalidate each other's cached results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TenantHash(NonZeroU16);

impl TenantHash {
    fn of(name: &[u8]) -> Self {
        Self(NonZeroU16::new(murmur3_32(0, name) as u16).unwrap_or(NonZeroU16::MAX))
    }

    /// The hash of the tenant of a series, whose label bytes may be unsorted.
    fn of_series(label: &str, mut bytes: &[u8]) -> Self {
        let mut pairs = std::iter::from_fn(|| read_label(&mut bytes).ok());
        let found = pairs.find(|(name, value)| *name == label.as_bytes() && !value.is_empty());
        Self::of(found.map_or(ANONYMOUS.as_bytes(), |(_, value)| value))
    }
}

/// Counts the changes of settled samples by tenant, for all cores together.
#[derive(Debug, Default)]
pub struct TenantChanges {
    /// The changes that may concern any tenant.
    common: AtomicU64,
    by_hash: OnceLock<Box<[AtomicU64]>>,
}

impl TenantChanges {
    fn counter(&self, TenantHash(hash): TenantHash) -> &AtomicU64 {
        let all = self.by_hash.get_or_init(|| (0..=u16::MAX).map(|_| AtomicU64::new(0)).collect());
        &all[usize::from(hash.get())]
    }

    /// Counts a change for some tenants, or else for all.
    pub(crate) fn note(&self, tenants: Option<&[TenantHash]>) {
        let of_tenants = tenants.into_iter().flatten().map(|tenant| self.counter(*tenant));
        for counter in of_tenants.chain(tenants.is_none().then_some(&self.common)) {
            counter.fetch_add(1, Ordering::Release);
        }
    }

    /// A number that grows whenever settled samples of `tenant` may have changed.
    #[must_use]
    pub fn last(&self, tenant: &str) -> u64 {
        let own = self.counter(TenantHash::of(tenant.as_bytes()));
        self.common.load(Ordering::Acquire) + own.load(Ordering::Acquire)
    }
}

/// The tenants of a core's series that have had late samples. In a backfill all samples are late,
/// and decoding the labels of each would take longer than storing it.
#[derive(Default)]
pub(crate) struct SeriesTenants {
    /// For each namespace: its first ordinal, and the tenants from there on.
    by_namespace: BTreeMap<NamespaceId, (u32, Vec<Option<TenantHash>>)>,
}

impl SeriesTenants {
    /// The tenants that have samples before `late_ns`, each once.
    pub(crate) fn of_late(
        &mut self,
        store: &NamespaceStore,
        label: &str,
        (samples, buffer): (&[Sample], &[u8]),
        late_ns: i64,
    ) -> Vec<TenantHash> {
        let ordinals = store.ordinals();
        let (first, known) = self.by_namespace.entry(store.id()).or_default();
        if std::mem::replace(first, ordinals.start) != ordinals.start {
            *known = Vec::new();
        }
        known.resize(ordinals.len(), None);

        let mut tenants = Vec::new();
        let mut last_labels = None;
        for sample in samples.iter().filter(|sample| sample.timestamp.0 < late_ns) {
            let tenant = if let Some(ordinal) = sample.series.to_ordinal() {
                let decode = || TenantHash::of_series(label, &store.labels(SeriesOrdinal(ordinal)));
                // During an eviction, samples may have ordinals before the first.
                let cached = known.get_mut(ordinal.wrapping_sub(ordinals.start) as usize);
                cached.map_or_else(decode, |cached| *cached.get_or_insert_with(decode))
            } else if last_labels.replace(sample.series) == Some(sample.series) {
                continue;
            } else {
                TenantHash::of_series(label, sample.series.labels_in(buffer))
            };
            if tenants.last() != Some(&tenant) {
                tenants.push(tenant);
            }
        }

        tenants.sort_unstable();
        tenants.dedup();
        tenants
    }
}
