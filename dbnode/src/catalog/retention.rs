//! Retention rules in the catalog. The rules apply only to raw samples: aggregated namespaces keep
//! their own retention.
//!
//! Invariant: storage keeps whole blocks for the longest retention that is in force or configured.
//! Reads hide the samples of series with a shorter retention.

use super::{Catalog, Namespace};
use crate::retention::{Change, Class, Cutoffs, Policy, RetentionSettings, Retentions};
use m3_metric::caller::ANONYMOUS;
use m3_metric::{Labels, Matcher, NamespaceId, Span};
use m3_shard::StoreOptions;
use std::sync::Arc;

impl Catalog {
    /// Sets the retention policy that is `in_force`, and the policy that the configuration asks for
    /// (`wanted`), which may not be in force yet.
    #[must_use]
    pub fn with_retention_policy(mut self, in_force: Arc<Policy>, wanted: Policy) -> Self {
        if in_force.is_empty() && wanted.is_empty() {
            return self;
        }

        self.wanted_retention = (wanted != *in_force).then(|| Arc::new(wanted));
        let retentions = self.retentions_of(in_force);
        let is_inherited = |label: &&str| {
            let labels = Labels::from_pairs([(*label, ANONYMOUS)]).unwrap_or_default();
            !self.downsampling.rules.common_labels(&labels).is_empty()
        };
        let tenant_label = self.tenant_label().filter(is_inherited).map(str::to_owned);

        let config = Arc::get_mut(&mut self.downsampling).expect("nobody else has it yet");
        config.tenant_label = tenant_label;
        config.raw_retention = retentions.longest();
        config.retentions = Some(Arc::clone(&retentions));
        self.retentions = Some(retentions);
        self
    }

    /// Resolves the retention rules and tenant retentions of `policy` against this catalog's
    /// namespaces.
    #[must_use]
    pub fn retentions_of(&self, policy: Arc<Policy>) -> Arc<Retentions> {
        Arc::new(Retentions::new(policy, self.unaggregated().options.retention, &self.namespaces))
    }

    /// The retention rules and tenant retentions that are in force.
    #[must_use]
    pub fn retention_policy(&self) -> Arc<Policy> {
        self.retentions.as_ref().map(|all| Arc::clone(&all.policy)).unwrap_or_default()
    }

    /// The retention of each namespace of this catalog, together with the retention `policy`.
    #[must_use]
    pub fn retention_settings(&self, policy: Policy) -> RetentionSettings {
        let namespaces = self.namespaces.iter().map(|one| (one.id.0, one.options.retention.0));
        RetentionSettings { policy, namespaces: namespaces.collect() }
    }

    /// The retention settings before and after replacing the retention policy in force by `policy`.
    #[must_use]
    pub fn change_to(&self, policy: Policy) -> Change {
        let before = self.retention_settings(Policy::clone(&self.retention_policy()));
        Change { before, after: self.retention_settings(policy) }
    }

    /// The namespaces that retention rules apply to: the default unaggregated namespace, and the
    /// implicit namespace (the one that needs no setup) if that exists too.
    pub fn under_retention_rules(&self) -> impl Iterator<Item = NamespaceId> {
        let raw =
            self.namespaces.iter().filter(|n| !n.registered || n.id == self.unaggregated().id);
        raw.map(|namespace| namespace.id).filter(|id| !self.downsampling.has_only_inputs(*id))
    }

    fn retentions_in(&self, namespace: NamespaceId) -> Option<&Arc<Retentions>> {
        self.retentions.as_ref().filter(|_| self.under_retention_rules().any(|id| id == namespace))
    }

    /// The options by which writes to a namespace are validated. The retention is the longest that
    /// any series can have under the retention rules.
    #[must_use]
    pub fn write_options(&self, namespace: &Namespace) -> StoreOptions {
        let own = namespace.options;
        let retention = self.retentions_in(namespace.id).map_or(own.retention, |all| all.longest());
        StoreOptions { retention, ..own }
    }

    /// The options of a namespace's store. If the configuration asks for a longer retention that is
    /// not in force yet, the store already uses it, so that samples which it will cover are not
    /// deleted meanwhile.
    pub(super) fn store_options(&self, namespace: &Namespace) -> StoreOptions {
        let mut options = self.write_options(namespace);
        if let Some(wanted) = self.retentions_in(namespace.id).and(self.wanted_retention.as_ref()) {
            options.retention = options.retention.max(wanted.longest());
        }
        options
    }

    /// The time from which retention rules count back: `clock_ns`, or the end of the newest block
    /// with samples if that is earlier. The namespace's own retention counts the same way.
    #[must_use]
    pub fn retention_now_ns(&self, clock_ns: i64) -> i64 {
        let extent = self.extents.get(&self.unaggregated().id);
        extent.map_or(clock_ns, |extent| extent.kept_from(clock_ns, Span(0)))
    }

    /// The cutoffs of the retention policy in a namespace: for each series, the time before which
    /// its samples are hidden. `None` if the policy hides no sample at or after `from_ns`.
    pub fn cutoffs(
        &self,
        namespace: NamespaceId,
        from_ns: i64,
        clock_ns: impl FnOnce() -> i64,
    ) -> Option<Cutoffs> {
        let retentions = Arc::clone(self.retentions_in(namespace)?);
        let cutoffs = Cutoffs::new(retentions, self.retention_now_ns(clock_ns()));
        (from_ns < cutoffs.latest()).then_some(cutoffs)
    }

    /// The timestamp from which on the series that match `selector` are complete in the namespace
    /// `id`: no kind of retention hides later samples.
    #[must_use]
    pub fn complete_from_ns(&self, id: NamespaceId, selector: &[Matcher], clock_ns: i64) -> i64 {
        let namespace = self.namespaces.iter().find(|namespace| namespace.id == id);
        let Some((namespace, extent)) = namespace.zip(self.extents.get(&id)) else {
            return i64::MAX;
        };

        let by_policy = self.cutoffs(id, i64::MIN, || clock_ns).map(|cutoffs| {
            let of_rules = cutoffs.latest_of(selector).unwrap_or(i64::MIN);
            of_rules.max(cutoffs.of_class(Class::Namespace))
        });
        let by_namespace = || extent.kept_from(clock_ns, namespace.options.retention);
        by_policy.unwrap_or_else(by_namespace).max(extent.cutoff())
    }
}
