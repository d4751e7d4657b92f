//! Retention by selector and by tenant (decision 0061), without I/O.
//!
//! - A [`Policy`] is what the operator has configured.
//! - [`Retentions`] is a policy applied to the namespaces.
//! - [`Cutoffs`] say which samples a policy hides at a given time.
//! - [`Holds`] say which hidden samples must not be freed yet.
//! - A [`Report`] describes the effect of a [`Change`] of the policy.
//! - The [`History`] has the changes that can still be undone.
//!
//! Invariant: the retention of a series depends on its labels alone. The first matching rule
//! decides, then the tenant, then the namespace.

mod cutoffs;
mod history;
mod holds;
mod raised;
mod report;
mod rule;
mod size;
#[cfg(test)]
mod tests;

pub use cutoffs::Cutoffs;
pub use history::{Change, History, RetentionSettings};
pub use holds::Holds;
pub use raised::FreedUntil;
pub use report::{Precision, Report, Usage};
pub use rule::{RULES_MAX, Rule, RuleError, duration_text};
pub use size::{
    CLOCK_PERIOD, DiskUsage, FileSystemSize, NamespaceUsage, SizePlan, SizePressure, SizeReport,
    SteadyClock,
};

use crate::namespace::Namespace;
use m3_cluster::tenants::{Tenancy, TenantLimits};
use m3_metric::caller::ANONYMOUS;
use m3_metric::labels::fields;
use m3_metric::murmur3::murmur3_32;
use m3_metric::{NamespaceId, Span, StoragePolicy, btree};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The retention rules, and the retentions of tenants.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    pub rules: Vec<Rule>,
    pub tenants: TenantRetentions,
}

/// The retentions of tenants, in nanoseconds. `None` means the retention of the namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRetentions {
    label: String,
    default: Option<i64>,
    /// The tenants whose retention differs from `default`.
    overrides: BTreeMap<String, Option<i64>>,
}

/// What decides the retention of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class<'a> {
    /// The rule with this index.
    Rule(usize),
    Tenant(&'a str, Span),
    Namespace,
}

impl TenantRetentions {
    #[must_use]
    pub fn new<'a>(
        label: &str,
        default: Option<Span>,
        each: impl Iterator<Item = (&'a str, Option<Span>)>,
    ) -> Self {
        let overrides = btree::map(
            each.filter(|(_, keep)| *keep != default)
                .map(|(tenant, keep)| (tenant.to_owned(), keep.map(|keep| keep.0))),
        );
        if default.is_none() && overrides.is_empty() {
            return Self::default();
        }
        Self { label: label.to_owned(), default: default.map(|keep| keep.0), overrides }
    }

    /// The tenants' retentions from their limits, for a namespace with the retention `base`. If a
    /// tenant's limits are only counted and not enforced, its retention applies only if it is
    /// longer than `base`, so that no samples are removed.
    #[must_use]
    pub fn of_limits(tenancy: Option<&Tenancy>, base: Span) -> Self {
        let Some(tenancy) = tenancy else { return Self::default() };
        let keep = |of: &TenantLimits| of.retention.filter(|keep| of.is_enforced || *keep > base);

        let each = tenancy.overrides.iter().map(|(name, limits)| (name.as_str(), keep(limits)));
        Self::new(&tenancy.label, keep(&tenancy.defaults), each)
    }

    #[must_use]
    pub fn of(&self, tenant: &str) -> Option<Span> {
        self.overrides.get(tenant).unwrap_or(&self.default).map(Span)
    }

    /// What decides the retention of series that have this value of the tenant label, and that no
    /// rule matches: their tenant's retention if it has one, or else the namespace's.
    fn class_of<'a>(&self, value: &'a str) -> Class<'a> {
        let tenant = if value.is_empty() { ANONYMOUS } else { value };
        self.of(tenant).map_or(Class::Namespace, |keep| Class::Tenant(tenant, keep))
    }

    fn spans(&self) -> impl Iterator<Item = Span> {
        self.overrides.values().chain([&self.default]).flatten().copied().map(Span)
    }
}

impl Policy {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// What decides the retention of the series with these encoded labels: the first matching rule,
    /// or else its tenant, or else the namespace.
    #[must_use]
    pub fn class_of<'a>(&self, labels: &'a [u8]) -> Class<'a> {
        match self.rules.iter().position(|rule| rule.matches(labels)) {
            Some(index) => Class::Rule(index),
            None => self.tenants.class_of(label_value(labels, &self.tenants.label)),
        }
    }

    /// The longest time for which a rule or a tenant may need raw samples.
    #[must_use]
    pub fn longest(&self) -> Span {
        self.rules.iter().map(Rule::longest).chain(self.tenants.spans()).max().unwrap_or_default()
    }

    /// The policy as the KV store has it.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all its keys are strings")
    }
}

/// The value of a label among canonical `labels`; empty if there is none.
pub(crate) fn label_value<'a>(labels: &'a [u8], name: &str) -> &'a str {
    let field = fields(labels).find(|field| field.name == name.as_bytes());
    field.and_then(|field| std::str::from_utf8(field.value).ok()).unwrap_or_default()
}

/// An aggregated namespace that a retention rule downsamples to, by its `then` setting.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    pub namespace: NamespaceId,
    pub policy: StoragePolicy,
}

/// A policy, applied to the namespaces.
#[derive(Debug)]
pub struct Retentions {
    pub policy: Arc<Policy>,
    /// The retention of the unaggregated namespace.
    pub base: Span,
    /// A digest of the policy.
    pub digest: u32,
    /// For each rule, the existing namespaces that it downsamples to.
    targets: Vec<Vec<Target>>,
    /// All distinct retentions.
    spans: BTreeSet<Span>,
}

impl Retentions {
    #[must_use]
    pub fn new(policy: Arc<Policy>, base: Span, namespaces: &[Namespace]) -> Self {
        let target = |policy: &StoragePolicy| {
            let found = namespaces.iter().find(|namespace| namespace.policy() == Some(*policy))?;
            Some(Target { namespace: found.id, policy: *policy })
        };
        let rules = || policy.rules.iter();
        let targets = rules().map(|rule| rule.then.iter().filter_map(target).collect()).collect();
        let spans = rules().flat_map(|rule| [rule.keep, rule.longest()]);
        let spans = spans.chain(policy.tenants.spans()).chain([base]).collect();

        Self { digest: murmur3_32(0, &policy.encode()), policy, base, targets, spans }
    }

    #[must_use]
    pub fn shortest(&self) -> Span {
        self.spans.first().copied().unwrap_or(self.base)
    }

    /// Everything that may decide the retention of a series of `tenant`: each rule that can match
    /// such a series, and the tenant's or else the namespace's retention. `label` is the name of
    /// the tenant label.
    pub fn classes_of<'a>(
        &'a self,
        label: &'a str,
        tenant: &'a str,
    ) -> impl Iterator<Item = Class<'a>> {
        let Policy { rules, tenants } = &*self.policy;
        let may_match = move |rule: &Rule| {
            let with = |value| rule.may_match(|name| (name == label).then_some(value));
            with(tenant) || tenant == ANONYMOUS && with("")
        };
        let rules = rules.iter().enumerate().filter(move |(_, rule)| may_match(rule));

        // After the setting `tenants.label` has changed, the policy in force has the old label
        // until the node has checked and applied the change. The tenant's retention cannot be
        // looked up meanwhile, so assume the shortest.
        let is_other = !tenants.label.is_empty() && tenants.label != label;
        let own = if is_other {
            Class::Tenant(tenant, self.shortest())
        } else {
            tenants.class_of(tenant)
        };
        rules.map(|(index, _)| Class::Rule(index)).chain([own])
    }

    /// The shortest retention among `classes`, each of which stands for a rule, a tenant or the
    /// namespace.
    pub fn shortest_of<'a>(&self, classes: impl Iterator<Item = Class<'a>>) -> Span {
        let keep = |class| match class {
            Class::Rule(index) => self.policy.rules[index].keep,
            Class::Tenant(_, keep) => keep,
            Class::Namespace => self.base,
        };
        classes.map(keep).min().unwrap_or(self.base)
    }

    #[must_use]
    pub fn longest(&self) -> Span {
        self.spans.last().copied().unwrap_or(self.base)
    }

    /// The aggregated namespaces that the retention rule `class` downsamples to. Empty if `class`
    /// is not a rule.
    #[must_use]
    pub fn targets_of(&self, class: Class<'_>) -> &[Target] {
        match class {
            Class::Rule(index) => &self.targets[index],
            _ => &[],
        }
    }

    /// The aggregated namespaces that the retention rules downsample to; some may repeat.
    pub fn targets(&self) -> impl Iterator<Item = &Target> {
        self.targets.iter().flatten()
    }

    /// Whether any retention rule downsamples to an existing aggregated namespace.
    #[must_use]
    pub fn downsamples(&self) -> bool {
        self.targets().next().is_some()
    }

    /// A warning for each storage policy that a retention rule downsamples to (its `then` setting),
    /// but that no namespace has.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let named = self.policy.rules.iter().flat_map(|rule| &rule.then);
        let missing = named.filter(|policy| self.targets().all(|to| to.policy != **policy));
        let warning = |policy| {
            format!(
                "a retention rule downsamples to {policy}, but no aggregated namespace has that \
                 resolution and retention. Its raw samples stay until you create one"
            )
        };
        missing.collect::<BTreeSet<_>>().into_iter().map(warning).collect()
    }
}
