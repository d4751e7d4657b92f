//! Chooses the namespaces, and so the resolutions, that serve a read.
//!
//! The rules are M3's. The unaggregated namespace serves alone if its retention covers the range.
//! Otherwise an aggregated namespace with all metrics serves: the finest one that covers the range,
//! or else the one with the longest retention. Finer namespaces with only some metrics serve beside
//! it. The newest samples are not aggregated yet and come from the unaggregated namespace.
//!
//! For example, with raw samples for 2 days, a 1m namespace for 30 days and a 1h namespace for a
//! year, a query of the last week reads the 1m namespace, plus about 10 minutes of raw samples.
//!
//! There may be two unaggregated namespaces: while the default namespace was deleted, writes went
//! to the implicit namespace. Then both serve.
//!
//! With retention rules, the shortest retention decides whether aggregated namespaces are needed.
//! The unaggregated namespace then serves the whole range too, since it may keep other series for
//! longer. A read of some tenants considers only the rules and retentions that can apply to these
//! tenants. After a retention is raised, aggregated namespaces still serve the times whose raw
//! samples were freed under the shorter retention.
//!
//! `storage/merge.rs` combines the samples of a series from several namespaces.

use super::{Catalog, Namespace};
use crate::retention::{Class, FreedUntil};
use m3_metric::caller::ANONYMOUS;
use m3_metric::{Caller, MatchOp, Matcher, NamespaceId, Span, Timestamp};
use std::ops::RangeInclusive;

/// How long after a window's end its value may still be missing: M3 accepts late samples of long
/// windows for 2 minutes, and then they are aggregated, stored and indexed.
const AGGREGATION_TAKES_MS: i64 = 10 * 60_000;

/// A namespace that serves a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source {
    pub namespace: NamespaceId,
    /// The resolution in milliseconds; zero for unaggregated samples.
    pub resolution_ms: i64,
    /// Whether the namespace has all metrics.
    pub holds_all: bool,
    /// The namespace serves from this time (milliseconds since the epoch) to the end of the range.
    pub from_ms: i64,
}

impl Source {
    /// A source that serves the whole range.
    #[must_use]
    pub fn whole(namespace: &Namespace) -> Self {
        let resolution_ms = resolution(namespace).to_ms();
        Self {
            namespace: namespace.id,
            resolution_ms,
            holds_all: namespace.holds_all,
            from_ms: i64::MIN,
        }
    }
}

fn resolution(namespace: &Namespace) -> Span {
    namespace.resolution.unwrap_or_default()
}

/// The end of the last downsampling window whose value an aggregated namespace can be expected to
/// have at `now_ms`.
pub(crate) fn aggregated_until_ms(namespace: &Namespace, now_ms: i64) -> i64 {
    let resolution_ms = resolution(namespace).to_ms().max(1);
    let reached_ms = now_ms.saturating_sub(AGGREGATION_TAKES_MS);
    reached_ms.saturating_sub(reached_ms.rem_euclid(resolution_ms))
}

impl Catalog {
    /// The tenants whose series `caller` can read with `matchers`. Empty if the read is not limited
    /// to particular tenants.
    #[must_use]
    pub fn tenants_read<'a>(&self, caller: &'a Caller, matchers: &'a [Matcher]) -> Vec<&'a str> {
        let Some(label) = self.tenant_label() else { return Vec::new() };
        let restricted = caller.restriction.iter().flat_map(|restriction| &restriction.matchers);
        match restricted.chain(matchers).find(|one| one.op == MatchOp::Equal && one.name == label) {
            Some(one) if one.value.is_empty() => vec![ANONYMOUS],
            Some(one) => vec![&one.value],
            None => caller.tenants.iter().flat_map(|of| &of.names).map(String::as_str).collect(),
        }
    }

    /// The namespaces that serve a read from `start_ms` to `end_ms`, finest resolution first.
    /// `tenants` is the result of [`Self::tenants_read`]. Times are in milliseconds since the
    /// epoch.
    #[must_use]
    pub fn sources(
        &self,
        tenants: &[&str],
        start_ms: i64,
        end_ms: i64,
        now_ms: i64,
    ) -> Vec<Source> {
        let mut sources = self.by_retentions(tenants, start_ms, end_ms, now_ms);
        if self.downsampled_until_ns.is_empty() && self.freed_until == FreedUntil::default() {
            return sources;
        }

        let is_freed =
            |n| self.freed_ns(n, tenants).is_some_and(|ns| start_ms < Timestamp(ns).to_ms());
        let former =
            self.namespaces.iter().any(is_freed).then(|| {
                self.choose(&|n| self.reach(n, tenants, now_ms), start_ms, end_ms, now_ms)
            });

        let reads_raw = sources.contains(&Source::whole(self.unaggregated()));
        for namespace in self.namespaces.iter().filter(|n| n.resolution.is_some()) {
            let until_ns = self.downsampled_until_ns.get(&namespace.id.0).filter(|_| reads_raw);
            let is_needed = until_ns.is_some_and(|ns| start_ms < Timestamp(*ns).to_ms())
                || former.iter().flatten().any(|source| source.namespace == namespace.id);
            if is_needed && sources.iter().all(|source| source.namespace != namespace.id) {
                sources.push(Source::whole(namespace));
            }
        }
        sources.sort_by_key(|source| source.resolution_ms);
        sources
    }

    /// The time before which `namespace` may lack samples of `tenants`, because they were deleted
    /// under a shorter retention that was configured in the past. `None` if no retention was
    /// raised.
    pub(crate) fn freed_ns(&self, namespace: &Namespace, tenants: &[&str]) -> Option<i64> {
        let by_policy =
            namespace.resolution.is_none().then(|| self.freed_until.of_tenants(tenants));
        self.freed_until.of_namespace(namespace.id).max(by_policy.flatten())
    }

    /// How far back from `now_ms` a namespace is complete. That is its retention, or less if the
    /// retention was raised recently: a day after a change from 2 to 30 days, it is 3 days.
    fn reach(&self, namespace: &Namespace, tenants: &[&str], now_ms: i64) -> Span {
        let retention = namespace.options.retention;
        let now_ns = Timestamp::from_ms_saturating(now_ms).0;
        let since = |until_ns| Span(now_ns.saturating_sub(until_ns).max(0)).min(retention);
        self.freed_ns(namespace, tenants).map_or(retention, since)
    }

    /// The namespaces that serve a read according to the current retentions, ignoring retentions
    /// that were configured in the past.
    fn by_retentions(
        &self,
        tenants: &[&str],
        start_ms: i64,
        end_ms: i64,
        now_ms: i64,
    ) -> Vec<Source> {
        let raw = self.unaggregated();
        let label = self.tenant_label().unwrap_or_default();
        let classes = Vec::from_iter(self.retentions.iter().flat_map(|retentions| {
            tenants.iter().flat_map(|tenant| retentions.classes_of(label, tenant))
        }));
        let applies = tenants.is_empty() || classes.iter().any(|of| *of != Class::Namespace);
        let Some(retentions) = self.retentions.as_ref().filter(|_| applies) else {
            let chosen = self.choose(&|n| n.options.retention, start_ms, end_ms, now_ms);
            return self.with_others(chosen, start_ms, end_ms);
        };

        let (keep, targets) = if tenants.is_empty() {
            (retentions.shortest(), Vec::from_iter(retentions.targets()))
        } else {
            let targets = classes.iter().flat_map(|class| retentions.targets_of(*class));
            // Cap it at the namespace's retention. A longer retention may have been set recently,
            // and then only aggregated namespaces have the older samples.
            let keep = retentions.shortest_of(classes.iter().copied()).min(retentions.base);
            (keep, targets.collect())
        };

        let mut sources = vec![Source::whole(raw)];
        if start_ms < now_ms.saturating_sub(keep.to_ms()) {
            let shortest = |n: &Namespace| if n.id == raw.id { keep } else { n.options.retention };
            let chosen = self.choose(&shortest, start_ms, end_ms, now_ms);
            let serves = |n: &&Namespace| {
                chosen.iter().any(|source| source.namespace == n.id && n.id != raw.id)
                    || targets.iter().any(|target| target.namespace == n.id)
            };
            sources.extend(self.namespaces.iter().filter(serves).map(Source::whole));
            sources.sort_by_key(|source| source.resolution_ms);
        }
        self.with_others(sources, start_ms, end_ms)
    }

    /// Chooses the namespaces for a read by M3's rules: the unaggregated one if its retention
    /// covers the range, and otherwise the finest aggregated ones that do, or those that reach back
    /// furthest. `retention` returns the retention to assume for each namespace.
    fn choose(
        &self,
        retention: &dyn Fn(&Namespace) -> Span,
        start_ms: i64,
        end_ms: i64,
        now_ms: i64,
    ) -> Vec<Source> {
        let raw = self.unaggregated();
        let kept_from_ms = |n: &Namespace| now_ms.saturating_sub(retention(n).to_ms());
        let covers = |n: &&Namespace| kept_from_ms(n) <= start_ms;
        if covers(&raw) {
            return vec![Source::whole(raw)];
        }
        let aggregated = || self.namespaces.iter().filter(|n| n.resolution.is_some());
        let complete = || aggregated().filter(|n| n.holds_all);
        let partial = || aggregated().filter(|n| !n.holds_all);

        let covering = complete().filter(covers).min_by_key(|n| resolution(n));
        let longest = complete()
            .max_by_key(|n| (retention(n), -resolution(n)))
            .filter(|n| retention(n) > retention(raw));
        let mut sources: Vec<Source> = match (covering, longest) {
            (Some(main), _) => {
                let finer = partial().filter(covers).filter(|n| resolution(n) < resolution(main));
                finer.chain([main]).map(Source::whole).collect()
            }
            (None, Some(main)) => {
                let is_better = |n: &&Namespace| {
                    (retention(n), -resolution(n)) > (retention(main), -resolution(main))
                };
                partial().filter(is_better).chain([main]).map(Source::whole).collect()
            }
            (None, None) => {
                let longer = partial().filter(|n| retention(n) > retention(raw));
                longer.chain([raw]).map(Source::whole).collect()
            }
        };
        if let Some(main) = covering.or(longest) {
            let from_ms = aggregated_until_ms(main, now_ms);
            if from_ms <= end_ms {
                sources.push(Source { from_ms, ..Source::whole(raw) });
            }
        }
        sources.sort_by_key(|source| source.resolution_ms);
        sources
    }

    /// Like [`Self::sources`], with retentions that count back from the newest sample. If the
    /// chosen namespaces have no samples in the range, as after an import of old aggregated data,
    /// the choice is repeated with retentions that count back from `clock_ns`.
    #[must_use]
    pub fn sources_with_samples(
        &self,
        tenants: &[&str],
        start_ms: i64,
        end_ms: i64,
        clock_ns: i64,
    ) -> Vec<Source> {
        let newest_ms = Timestamp(self.newest_ns(clock_ns)).to_ms();
        let sources = self.sources(tenants, start_ms, end_ms, newest_ms);
        if sources.iter().any(|source| self.has_samples(source.namespace, start_ms, end_ms)) {
            return sources;
        }

        self.sources(tenants, start_ms, end_ms, Timestamp(clock_ns).to_ms())
    }

    /// The aggregated namespaces that have samples in the part of `range_ms` for which raw samples
    /// are missing: before `raw_from_ns`, or where they were deleted under a shorter retention that
    /// has been raised since.
    #[must_use]
    pub fn with_older_samples(
        &self,
        tenants: &[&str],
        range_ms: RangeInclusive<i64>,
        raw_from_ns: i64,
    ) -> Vec<&Namespace> {
        let raw_from_ns = self
            .freed_ns(self.unaggregated(), tenants)
            .map_or(raw_from_ns, |ns| ns.max(raw_from_ns));
        let has_older = |namespace: &&Namespace| {
            let downsampled_ns = self.downsampled_until_ns.get(&namespace.id.0).copied();
            let until_ns = downsampled_ns.map_or(raw_from_ns, |ns| ns.max(raw_from_ns));
            let end_ms = Timestamp(until_ns).to_ms().min(*range_ms.end());
            *range_ms.start() < end_ms && self.has_samples(namespace.id, *range_ms.start(), end_ms)
        };
        self.namespaces.iter().filter(|n| n.resolution.is_some()).filter(has_older).collect()
    }

    fn has_samples(&self, namespace: NamespaceId, start_ms: i64, end_ms: i64) -> bool {
        let range_ns = self.extents.get(&namespace).and_then(|extent| extent.range_ns());
        range_ns.is_some_and(|(first_ns, last_ns)| {
            Timestamp(first_ns).to_ms() <= end_ms && Timestamp(last_ns).to_ms() >= start_ms
        })
    }

    /// The aggregated namespaces that M3 reads for a Graphite query from `start_ms`, in order of
    /// preference. Each series comes from the first namespace that has it.
    ///
    /// Carbon's rules decide where a path is stored, so any namespace may have any path. With
    /// `all_data`, a namespace that gets all metrics is known to have every path, and ends the
    /// list.
    #[must_use]
    pub fn graphite_order(&self, start_ms: i64, now_ms: i64, all_data: bool) -> Vec<&Namespace> {
        let reach = |n: &Namespace| self.reach(n, &[], now_ms);
        let covers = |n: &Namespace| now_ms.saturating_sub(reach(n).to_ms()) <= start_ms;
        let longest_first = |n: &&Namespace| (-reach(n), resolution(n));
        let mut all: Vec<_> = self.namespaces.iter().filter(|n| n.resolution.is_some()).collect();
        let is_complete = |n: &Namespace| all_data && n.holds_all;
        if all.iter().any(|n| is_complete(n) && covers(n)) {
            all.retain(|n| covers(n));
        }
        if all.iter().all(|n| covers(n)) {
            all.sort_by_key(|n| (resolution(n), !is_complete(n)));
        } else {
            all.sort_by_key(|n| (longest_first(n), !is_complete(n)));
        }

        if let Some(at) = all.iter().position(|n| is_complete(n)) {
            all.truncate(at + 1);
        }
        all
    }

    /// If `sources` has the default unaggregated namespace, adds the other unaggregated namespaces
    /// that have samples in the range. Times are in milliseconds since the epoch.
    #[must_use]
    pub fn with_others(&self, mut sources: Vec<Source>, start_ms: i64, end_ms: i64) -> Vec<Source> {
        let raw = self.unaggregated().id;
        let Some(at) = sources.iter().position(|source| source.namespace == raw) else {
            return sources;
        };

        let has_samples = |n: &&Namespace| self.has_samples(n.id, start_ms, end_ms);
        let others = self.namespaces.iter().filter(|n| n.resolution.is_none() && n.id != raw);
        let others = others.filter(has_samples).map(|n| Source { namespace: n.id, ..sources[at] });
        let others: Vec<_> = others.collect();
        sources.splice(at + 1..at + 1, others);
        sources
    }
}

#[cfg(test)]
mod tests;
