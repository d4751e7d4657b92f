//! How far retentions that were raised since may have freed raw samples.
//!
//! Queries of earlier times must go on reading the aggregated namespaces, although the present
//! retention covers them.

use super::{Policy, Retentions};
use m3_metric::Span;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The instants before which raw samples may be gone, in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreedUntil {
    /// For series of any tenant.
    all: Option<i64>,
    tenants: BTreeMap<String, i64>,
}

impl FreedUntil {
    /// Records that any series may lack its raw samples before `until_ns`.
    pub fn note(&mut self, until_ns: i64) {
        self.all = self.all.max(Some(until_ns));
    }

    /// Records the retentions that may rise if `next` replaces those `in_force` at `clock_ns`.
    pub fn note_change(&mut self, in_force: &Retentions, next: &Policy, clock_ns: i64) {
        let Policy { rules, tenants } = &*in_force.policy;
        for rule in rules.iter().filter(|rule| !next.rules.contains(rule)) {
            self.note(clock_ns.saturating_sub(rule.keep.0));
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
    pub fn of(&self, tenants: &[&str]) -> Option<i64> {
        let own_ns = match tenants {
            [] => self.tenants.values().max(),
            _ => tenants.iter().filter_map(|name| self.tenants.get(*name)).max(),
        };
        self.all.max(own_ns.copied())
    }
}
