//! Finds the tenant and the verdict of each sample of a batch.
//!
//! Series that a sender has sent together have equal decisions. So for nearly all samples this
//! compares one word with the previous one, and the result is a few *runs* of equal samples.

use super::decision::{Cutoffs, Decision, Validity};
use crate::routes::{NONE, RouteTable};
use crate::rpc::SeriesVerdict;
use crate::tenant_leader::leaders::series_id;
use crate::tenants::registry::{Registry, TenantState, TooManyTenants};
use hashbrown::HashMap;
use m3_cluster::tenants::Tenancy;
use m3_io::time::Monotonic;
use m3_metric::caller::ANONYMOUS;
use m3_metric::labels::METRIC_NAME;
use m3_metric::{Labels, Sample, WriteBatch};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the samples of a run have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// They are of a tenant, by its index in [`Runs::tenants`].
    Of(usize, SeriesVerdict),
    /// Their labels or timestamps are invalid, for which the write will reject them.
    Invalid,
    TooManyTenants,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    /// The position of its first sample.
    pub start: usize,
    pub kind: Kind,
}

/// A series without a decision. It has a run of its own.
pub(super) struct NewSeries {
    pub id: u64,
    pub entry: u32,
    pub run: usize,
}

/// A tenant that has samples in the batch.
pub(super) struct Sender {
    pub tenant: Arc<TenantState>,
    /// By metric name.
    pub new: Vec<(String, Vec<NewSeries>)>,
    pub renewed: Vec<u64>,
}

pub(super) struct Runs<'a> {
    registry: &'a Registry,
    table: &'a RouteTable,
    now: Monotonic,
    cutoffs: Cutoffs,
    sample_count: usize,
    pub all: Vec<Run>,
    pub tenants: Vec<Sender>,
    /// The indexes in `tenants`, by their numbers.
    indexes: HashMap<u32, usize>,
    pub too_many: Option<TooManyTenants>,
}

impl<'a> Runs<'a> {
    pub(super) fn new(registry: &'a Registry, table: &'a RouteTable, now: Monotonic) -> Self {
        Self {
            registry,
            table,
            now,
            cutoffs: Cutoffs::new(registry, now),
            sample_count: 0,
            all: Vec::new(),
            tenants: Vec::new(),
            indexes: HashMap::new(),
            too_many: None,
        }
    }

    /// The kind and the number of samples of each run.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Kind, usize)> {
        let ends = self.all.iter().skip(1).map(|run| run.start).chain([self.sample_count]);
        self.all.iter().zip(ends).map(|(run, end)| (run.kind, end - run.start))
    }

    /// Reads a batch with fingerprints; `None` if a series has no decision.
    #[inline(never)]
    pub(super) fn read_known(&mut self, batch: &WriteBatch) -> Option<()> {
        let table = self.table;
        let mut entry = NONE;
        let mut last = Decision::IMPOSSIBLE;
        self.sample_count = batch.samples.len();

        let samples = batch.samples.as_slice().iter().zip(&batch.fingerprints);
        for (at, (sample, key)) in samples.enumerate() {
            entry = table.follow(entry, key.with_len(sample.series.labels_len()))?;
            if table.decision(entry) != last.0 {
                last = self.add_decided(at, entry)?;
            }
        }
        Some(())
    }

    /// Reads a batch with labels, whose samples have these `entries`. `labels_of` gets all adjacent
    /// samples of a series, and returns `None` if none of them is valid.
    pub(super) fn read_labeled(
        &mut self,
        tenancy: &Tenancy,
        (batch, entries): (&WriteBatch, &[u32]),
        labels_of: impl Fn(&[Sample]) -> Option<Labels>,
    ) {
        let mut last = Decision::IMPOSSIBLE;
        let mut by_name = BTreeMap::new();

        for samples in batch.samples.as_slice().chunk_by(|a, b| a.series == b.series) {
            let start = self.sample_count;
            let entry = entries[start];
            self.sample_count += samples.len();
            if self.table.decision(entry) == last.0 {
                continue;
            }
            last = self.add_decided(start, entry).unwrap_or(Decision::IMPOSSIBLE);
            if last != Decision::IMPOSSIBLE {
                continue;
            }

            let kind = labels_of(samples).map_or(Kind::Invalid, |labels| {
                let name = labels.get(&tenancy.label).unwrap_or(ANONYMOUS);
                if !by_name.contains_key(name) {
                    by_name.insert(name.to_owned(), self.index_of_name(tenancy, name));
                }
                by_name[name].map_or(Kind::TooManyTenants, |at| self.add_new(at, &labels, entry))
            });
            self.all.push(Run { start, kind });
        }
    }

    /// Continues the runs with the sample at `start`, if its entry has a decision that can be used.
    #[inline(never)]
    fn add_decided(&mut self, start: usize, entry: u32) -> Option<Decision> {
        let mut decision = Decision(self.table.decision(entry));
        let validity = self.cutoffs.validity(decision);
        if validity == Validity::Expired {
            return None;
        }

        let index = self.index_of(decision.tenant())?;
        if validity == Validity::Due {
            let id = self.table.series_id(entry);
            decision = Decision::new(decision.tenant(), SeriesVerdict::Admitted, self.now);
            self.table.set_decision(entry, id, decision.0);
            self.tenants[index].renewed.push(id);
        }

        let kind = Kind::Of(index, decision.verdict());
        if self.all.last().is_none_or(|last| last.kind != kind) {
            self.all.push(Run { start, kind });
        }
        Some(decision)
    }

    fn add_new(&mut self, tenant: usize, labels: &Labels, entry: u32) -> Kind {
        let series = NewSeries { id: series_id(labels.as_bytes()), entry, run: self.all.len() };
        let metric = labels.get(METRIC_NAME).unwrap_or_default();
        let new = &mut self.tenants[tenant].new;
        match new.last_mut() {
            Some((last, all)) if last == metric => all.push(series),
            _ => new.push((metric.to_owned(), vec![series])),
        }
        Kind::Of(tenant, SeriesVerdict::Pending)
    }

    /// `None` if the node has forgotten the tenant.
    fn index_of(&mut self, number: u32) -> Option<usize> {
        if let Some(index) = self.indexes.get(&number) {
            return Some(*index);
        }

        let tenant = self.registry.numbered(number)?;
        self.indexes.insert(number, self.tenants.len());
        self.tenants.push(Sender { tenant, new: Vec::new(), renewed: Vec::new() });
        Some(self.tenants.len() - 1)
    }

    fn index_of_name(&mut self, tenancy: &Tenancy, name: &str) -> Option<usize> {
        loop {
            let found = self.registry.for_series(tenancy, name);
            let tenant = found.map_err(|error| self.too_many = Some(error)).ok()?;
            // Core 0 may have been forgetting the tenant in the same moment.
            if let Some(index) = self.index_of(tenant.account.number) {
                return Some(index);
            }
        }
    }

    /// Records the verdicts on a tenant's new series, also in the routes.
    pub(super) fn decide(
        &mut self,
        tenant: usize,
        verdicts: impl IntoIterator<Item = SeriesVerdict>,
    ) {
        let Sender { tenant: owner, new, .. } = &self.tenants[tenant];
        for (series, verdict) in new.iter().flat_map(|(_, all)| all).zip(verdicts) {
            let decision = Decision::new(owner.account.number, verdict, self.now);
            self.table.set_decision(series.entry, series.id, decision.0);
            self.all[series.run].kind = Kind::Of(tenant, verdict);
        }
    }
}
