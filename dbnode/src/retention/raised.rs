//! How far retentions that were raised since may have freed samples.
//!
//! Queries of earlier times must go on reading coarser namespaces, although the present
//! retention covers them.

use super::{Policy, Retentions};
use m3_metric::{NamespaceId, Span};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The instants before which samples may be gone, in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreedUntil {
    /// For raw samples of any tenant.
    all: Option<i64>,
    tenants: BTreeMap<String, i64>,
    /// By number, for the samples of a namespace, raw or aggregated.
    namespaces: BTreeMap<u32, i64>,
}

impl FreedUntil {
    /// Records that a namespace may lack its samples before `until_ns`.
    pub fn note_namespace(&mut self, number: u32, until_ns: i64) {
        let known_ns = self.namespaces.entry(number).or_insert(until_ns);
        *known_ns = until_ns.max(*known_ns);
    }

    #[must_use]
    pub fn of_namespace(&self, id: NamespaceId) -> Option<i64> {
        self.namespaces.get(&id.0).copied()
    }

    /// Records the retentions that may rise if `next` replaces those `in_force` at `clock_ns`.
    pub fn note_change(&mut self, in_force: &Retentions, next: &Policy, clock_ns: i64) {
        let Policy { rules, tenants } = &*in_force.policy;
        for rule in rules.iter().filter(|rule| !next.rules.contains(rule)) {
            self.all = self.all.max(Some(clock_ns.saturating_sub(rule.keep.0)));
        }

        // Queries consider the namespace's retention in any case.
        let if_raised = |before: Option<Span>, after: Option<Span>| {
            let raised = before.filter(|before| *before < after.unwrap_or(in_force.base));
            raised.map(|keep| clock_ns.saturating_sub(keep.0))
        };
        self.all =
            self.all.max(if_raised(tenants.default.map(Span), next.tenants.default.map(Span)));

        for name in tenants.overrides.keys().chain(next.tenants.overrides.keys()) {
            if let Some(until_ns) = if_raised(tenants.of(name), next.tenants.of(name)) {
                let known_ns = self.tenants.entry(name.clone()).or_insert(until_ns);
                *known_ns = until_ns.max(*known_ns);
            }
        }
    }

    /// The latest instant of these tenants, or of all if there are none.
    #[must_use]
    pub fn of_tenants(&self, tenants: &[&str]) -> Option<i64> {
        let own_ns = match tenants {
            [] => self.tenants.values().max(),
            _ => tenants.iter().filter_map(|name| self.tenants.get(*name)).max(),
        };
        self.all.max(own_ns.copied())
    }
}
