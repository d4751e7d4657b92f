//! The samples that a core leaves out of one read, because the target throttles their tenants.

use m3_dbnode::forward::{Instants, TenantSpan, ThrottledTenant, hull};
use m3_metric::Span;
use m3_metric::caller::ANONYMOUS;
use m3_metric::labels::iter_canonical;
use m3_query::Samples;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// With so many backlogs for one target, the requests of further throttled tenants are retried.
const TENANTS_MAX: usize = 1000;

/// For each tenant, the times of its deferred samples, if it has any.
type TimesByName = BTreeMap<String, Option<Instants>>;

pub(super) struct Deferred {
    /// The range of the read.
    range_ns: Instants,
    /// There is one label, unless the target has changed its `tenants.label`.
    by_label: RefCell<BTreeMap<String, TimesByName>>,
}

impl Deferred {
    pub(super) fn new(tenants: &[ThrottledTenant], range_ns: Instants) -> Self {
        let mut by_label = BTreeMap::<_, TimesByName>::new();
        for ThrottledTenant { label, name } in tenants.iter().cloned() {
            by_label.entry(label).or_default().insert(name, None);
        }
        Self { range_ns, by_label: RefCell::new(by_label) }
    }

    /// Defers the samples of a series if its tenant is throttled, and returns whether it is.
    pub(super) fn takes(&self, labels: &[u8], samples: &Samples<'_>) -> bool {
        let mut by_label = self.by_label.borrow_mut();
        let found = by_label.iter_mut().find_map(|(label, tenants)| {
            let own = iter_canonical(labels).find(|(name, _)| name == label);
            tenants.get_mut(own.map_or(ANONYMOUS, |(_, value)| value))
        });
        let Some(times) = found else { return false };

        let all = samples.times_ms.iter().chain(samples.histograms.iter().map(|(ms, _)| ms));
        let all = all.map(|ms| Span::from_ms(*ms).0).map(|ns| (ns, ns));
        *times = all.chain(*times).reduce(hull);
        true
    }

    /// Defers all that these tenants have in the read. Returns false if they are too many.
    pub(super) fn add(&self, tenants: &[ThrottledTenant]) -> bool {
        let mut by_label = self.by_label.borrow_mut();
        if by_label.values().map(BTreeMap::len).sum::<usize>() >= TENANTS_MAX {
            return false;
        }

        for ThrottledTenant { label, name } in tenants.iter().cloned() {
            by_label.entry(label).or_default().insert(name, Some(self.range_ns));
        }
        true
    }

    /// What is deferred, in whole windows, so that the spans of successive reads join.
    pub(super) fn spans(&self, interval: Span) -> Vec<TenantSpan> {
        let start_of = |ns: i64| ns.saturating_sub(ns.rem_euclid(interval.0));
        let mut spans = Vec::new();
        for (label, tenants) in self.by_label.borrow().iter() {
            for (name, times) in tenants {
                let Some((first_ns, last_ns)) = *times else { continue };
                let tenant = ThrottledTenant { label: label.clone(), name: name.clone() };
                let to_ns = start_of(last_ns).saturating_add(interval.0);
                spans.push((tenant, (start_of(first_ns), to_ns)));
            }
        }
        spans
    }
}
