//! What a change of retention does to the stored samples.

use super::{Class, Policy};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How closely the stored series are examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    /// The bytes of a few thousand series of each file stand for all.
    Estimate,
    /// The bytes of every series.
    Bytes,
    /// The series are counted too, which takes memory for each.
    Series,
}

/// The stored series of one class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    pub series: u64,
    pub bytes: u64,
    /// What the policy hides.
    pub hidden_bytes: u64,
    /// The part of that which is visible now.
    pub newly_hidden_bytes: u64,
    /// What is hidden now, and visible under the policy.
    pub restored_bytes: u64,
    /// What the policy will hide in addition once a current sample arrives. Until then, retentions
    /// count back from the newest one.
    #[serde(default)]
    pub soon_hidden_bytes: u64,
}

impl Usage {
    pub const fn add(&mut self, other: &Self) {
        self.series = self.series.saturating_add(other.series);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.hidden_bytes = self.hidden_bytes.saturating_add(other.hidden_bytes);
        self.newly_hidden_bytes = self.newly_hidden_bytes.saturating_add(other.newly_hidden_bytes);
        self.restored_bytes = self.restored_bytes.saturating_add(other.restored_bytes);
        self.soon_hidden_bytes = self.soon_hidden_bytes.saturating_add(other.soon_hidden_bytes);
    }

    /// The part of the visible bytes that the policy hides.
    #[must_use]
    pub fn newly_hidden_percent(&self) -> u64 {
        self.percent(self.newly_hidden_bytes)
    }

    fn percent(&self, bytes: u64) -> u64 {
        bytes.saturating_mul(100).div_ceil(self.visible_bytes().max(1))
    }

    /// What the policy in force shows.
    #[must_use]
    pub const fn visible_bytes(&self) -> u64 {
        let after = self.bytes.saturating_sub(self.hidden_bytes);
        after.saturating_add(self.newly_hidden_bytes).saturating_sub(self.restored_bytes)
    }
}

/// The usage of each class that has series.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// By the index of the rule.
    pub rules: BTreeMap<usize, Usage>,
    pub tenants: BTreeMap<String, Usage>,
    pub namespace: Usage,
    /// By name, the aggregated namespaces whose retention changes. They are not in the total.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub aggregated: BTreeMap<String, Usage>,
}

impl Report {
    pub fn add(&mut self, class: Class<'_>, usage: &Usage) {
        match class {
            Class::Rule(index) => self.rules.entry(index).or_default().add(usage),
            Class::Tenant(name, _) => self.tenants.entry(name.to_owned()).or_default().add(usage),
            Class::Namespace => self.namespace.add(usage),
        }
    }

    /// Adds the report of another core or node.
    pub fn merge(&mut self, other: Self) {
        for (index, usage) in other.rules {
            self.rules.entry(index).or_default().add(&usage);
        }
        for (tenant, usage) in other.tenants {
            self.tenants.entry(tenant).or_default().add(&usage);
        }
        for (name, usage) in other.aggregated {
            self.aggregated.entry(name).or_default().add(&usage);
        }
        self.namespace.add(&other.namespace);
    }

    /// Corrects the series for having been counted on so many replicas, on average.
    pub fn divide_series(&mut self, replicas: f64) {
        let all = self.rules.values_mut().chain(self.tenants.values_mut());
        for usage in all.chain([&mut self.namespace]) {
            usage.series = (usage.series as f64 / replicas).ceil() as u64;
        }
    }

    #[must_use]
    pub fn total(&self) -> Usage {
        let mut total = self.namespace;
        self.rules.values().chain(self.tenants.values()).for_each(|usage| total.add(usage));
        total
    }

    /// The classes with newly hidden bytes, as text. The one that loses the most is first.
    #[must_use]
    pub fn losses(&self) -> Vec<String> {
        let rules = self.rules.iter().map(|(index, of)| (format!("rule {}", index + 1), of));
        let tenants = self.tenants.iter().map(|(name, of)| (format!("tenant {name:?}"), of));
        let others = ("the series with the namespace's retention".to_owned(), &self.namespace);
        let aggregated = self.aggregated.iter().map(|(name, of)| (format!("namespace {name}"), of));

        let mut all = Vec::from_iter(rules.chain(tenants).chain([others]).chain(aggregated));
        let lost =
            |of: &Usage| of.percent(of.newly_hidden_bytes.saturating_add(of.soon_hidden_bytes));
        all.retain(|(_, usage)| lost(usage) > 0);
        all.sort_by_key(|(_, usage)| Reverse(lost(usage)));

        let describe = |(name, usage): (String, &Usage)| {
            let when =
                if usage.soon_hidden_bytes > 0 { " once current samples arrive" } else { "" };
            format!("{}% of {name}{when}", lost(usage))
        };
        all.into_iter().map(describe).collect()
    }

    /// Whether `policy` hides over half of the visible bytes, not counting its rules with `force`.
    #[must_use]
    pub fn needs_force(&self, policy: &Policy) -> bool {
        let total = self.total();
        let forced = policy.rules.iter().enumerate().filter(|(_, rule)| rule.force);
        let forced = forced.filter_map(|(index, _)| self.rules.get(&index));
        let forced = forced.map(|usage| usage.newly_hidden_bytes);
        forced.fold(total.newly_hidden_bytes, u64::saturating_sub) > total.visible_bytes() / 2
    }
}
