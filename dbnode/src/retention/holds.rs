//! Keeps what a change of retentions hides for `blocks.freeAfter`, in the node's uptime.
//!
//! A change of one tenant's retention holds that tenant's samples, and any other change holds all.
//! So space is freed even if some tenant changes every day.

use super::Policy;
use m3_metric::Span;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The last policy that the node has seen, and when its parts changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Holds {
    policy: Policy,
    /// The retention of the namespace.
    base_ns: i64,
    /// The uptime at the last change that concerned all series.
    all_ms: u64,
    /// The uptime at each tenant's last change since then.
    tenants_ms: BTreeMap<String, u64>,
}

/// The tenants whose retentions differ; `None` if any series may have another retention.
fn changed_tenants<'a>(a: &'a Policy, b: &'a Policy) -> Option<impl Iterator<Item = &'a String>> {
    let common = |of: &'a Policy| (&of.rules, &of.tenants.label, of.tenants.default);
    let named = a.tenants.overrides.keys().chain(b.tenants.overrides.keys());
    let changed = named.filter(|tenant| a.tenants.of(tenant) != b.tenants.of(tenant));
    (common(a) == common(b)).then_some(changed)
}

impl Holds {
    /// Records the policy in force and the namespace's retention. Returns whether they are new.
    pub fn note(&mut self, policy: &Policy, base: Span, uptime_ms: u64) -> bool {
        if self.policy == *policy && (self.base_ns == base.0 || policy.is_empty()) {
            return false;
        }

        match changed_tenants(&self.policy, policy).filter(|_| self.base_ns == base.0) {
            Some(changed) => self.tenants_ms.extend(changed.map(|name| (name.clone(), uptime_ms))),
            None => {
                self.all_ms = uptime_ms;
                self.tenants_ms.clear();
            }
        }
        self.policy = policy.clone();
        self.base_ns = base.0;
        true
    }

    /// The policy by which samples may be freed; `None` if all are held. A change that is `wanted`
    /// but not in force holds its series too.
    pub fn freeable(&mut self, wanted: &Policy, uptime_ms: u64, hold_ms: u64) -> Option<Policy> {
        let is_held = |since_ms: u64| uptime_ms.saturating_sub(since_ms) < hold_ms;
        self.tenants_ms.retain(|_, since_ms| is_held(*since_ms));
        if is_held(self.all_ms) {
            return None;
        }

        let held = changed_tenants(&self.policy, wanted)?.chain(self.tenants_ms.keys());
        let mut policy = self.policy.clone();
        policy.tenants.overrides.extend(held.map(|tenant| (tenant.clone(), Some(i64::MAX))));
        Some(policy)
    }
}
