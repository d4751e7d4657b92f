//! The downsampling configuration that all cores share: the rules, the namespaces for their
//! results, and how far those are written.

use crate::namespace::Namespace;
use crate::retention::Retentions;
use m3_aggregator::plan::SUM_LABEL;
use m3_aggregator::{Aggregation, Cover, Output, Plan, Reach, Source, Target};
use m3_cluster::rules::{CompiledRules, Policies};
use m3_io::time;
use m3_metric::labels::is_delta;
use m3_metric::{Labels, MatchOp, NamespaceId, Span, StoragePolicy};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The aggregation rules for carbon series. A trait, so that storage knows no ingest format.
pub trait CarbonRules: std::fmt::Debug + Send + Sync {
    /// The policies that rules name and that are not among `policies`, which namespaces have.
    fn missing(&self, policies: &[StoragePolicy]) -> Vec<StoragePolicy>;

    /// The plan of a series, limited to the `policies` of existing namespaces; `None` if it is not
    /// a carbon series. Raw samples are stored only if no namespace takes an aggregation.
    fn plan(
        &self,
        labels: &Labels,
        policies: &mut dyn Iterator<Item = StoragePolicy>,
    ) -> Option<Plan>;
}

/// The rules and namespaces of downsampling.
#[derive(Debug, Default)]
pub struct Downsampling {
    pub rules: CompiledRules,
    /// The rules for carbon series, if the node ingests carbon.
    pub carbon: Option<Arc<dyn CarbonRules>>,
    /// The aggregated namespaces, with whether they hold every series.
    pub namespaces: Vec<(StoragePolicy, NamespaceId, bool)>,
    /// The unaggregated namespace, whose samples are downsampled.
    pub source: Option<NamespaceId>,
    /// The longest retention of a series in `source` on storage nodes.
    pub raw_retention: Span,
    /// The retention rules, whose `then` acts as a mapping rule.
    pub retentions: Option<Arc<Retentions>>,
    /// The tenant label, if there are `retentions` and a rollup can have it only from its inputs.
    pub tenant_label: Option<String>,
    /// The hidden namespace for samples that rules drop from the unaggregated one.
    pub inputs: Option<NamespaceId>,
    /// How far values had been written at `now_ns`.
    pub written: WindowProgress,
    /// When this configuration was built, in nanoseconds since the epoch.
    pub now_ns: i64,
    /// A digest of the rules and namespaces. Only nodes with equal digests cooperate.
    pub digest: u32,
    /// This node's side of the cluster computes only the windows that start in this range.
    pub window_starts: Range<i64>,
    /// No side computes the windows that start before this time any more.
    pub computed_from_ns: i64,
    /// This side may lack earlier samples, so it reads them from the other side as well.
    pub complete_from_ns: i64,
    /// The samples that rules dropped before this time are lost with an aggregator tier.
    pub inputs_lost_ns: Option<i64>,
    /// Set on an aggregator: how long it keeps inputs. It stores all of them in `source`, since it
    /// has no raw samples to keep them apart from.
    pub aggregator_retention: Option<Span>,
}

/// How far the windows of a resolution are computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Where the next window begins.
    pub until_ns: i64,
    /// Whether the previous window was computed. If not, `until_ns` is where a node first learned
    /// of the resolution.
    pub is_made: bool,
}

m3_metric::wire::record!(Progress { until_ns, is_made });

/// For each resolution, the end of the last window whose values are stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WindowProgress(BTreeMap<i64, i64>);

impl Downsampling {
    /// Applies `rules` to the samples of `source`; the samples that they drop go to `inputs`.
    #[must_use]
    pub fn new(
        rules: CompiledRules,
        namespaces: &[Namespace],
        (source, inputs): (NamespaceId, Option<NamespaceId>),
        written: WindowProgress,
    ) -> Self {
        let raw = namespaces.iter().find(|namespace| namespace.id == source);
        let raw_retention = raw.map(|raw| raw.options.retention).unwrap_or_default();
        let namespaces = namespaces.iter().filter_map(|n| Some((n.policy()?, n.id, n.holds_all)));
        let namespaces = namespaces.collect();

        Self {
            rules,
            carbon: None,
            namespaces,
            source: Some(source),
            raw_retention,
            retentions: None,
            tenant_label: None,
            inputs,
            written,
            now_ns: time::wall_ns(),
            digest: 0,
            window_starts: i64::MIN..i64::MAX,
            computed_from_ns: i64::MIN,
            complete_from_ns: i64::MIN,
            inputs_lost_ns: None,
            aggregator_retention: None,
        }
    }

    /// What to compute and store for a series.
    #[must_use]
    pub fn plan(&self, labels: &Labels) -> Plan {
        if labels.get(SUM_LABEL).is_some() {
            return Plan { keep_raw: true, outputs: Vec::new() };
        }

        let mut plan =
            self.carbon_plan(labels).unwrap_or_else(|| self.rules.of(labels).plan(labels));
        let retentions = self.retentions.as_ref().filter(|all| plan.keep_raw && all.downsamples());
        let Some(retentions) = retentions else { return plan };

        for to in retentions.targets_of(retentions.policy.class_of(labels.as_bytes())) {
            let policy = to.policy;
            let target = Target::Series(labels.clone());
            // A mapping rule may store the series there with another aggregation.
            if !plan.outputs.iter().any(|other| other.policy == policy && other.target == target) {
                let is_delta = is_delta(labels.as_bytes());
                let source =
                    Source::Value(if is_delta { Aggregation::Sum } else { Aggregation::Last });
                plan.outputs.push(Output { policy, source, transforms: Vec::new(), target });
            }
        }
        plan
    }

    /// Adds the series that feed windows of this resolution to `cover`.
    pub(super) fn cover(&self, resolution: Span, cover: &mut Cover) {
        self.rules.cover(resolution, cover);
        self.carbon.iter().for_each(|_| cover.add_all());

        for rule in self.retentions.iter().flat_map(|all| &all.policy.rules) {
            if rule.then.iter().any(|policy| policy.resolution_ns == resolution.0) {
                let equal = rule.matchers.iter().filter(|matcher| matcher.op == MatchOp::Equal);
                cover.add(equal.map(|matcher| (matcher.name.as_str(), matcher.value.as_str())));
            }
        }
    }

    /// The plan of a carbon series, to which only carbon's own rules apply; `None` for other
    /// series.
    #[must_use]
    pub fn carbon_plan(&self, labels: &Labels) -> Option<Plan> {
        let mut policies = self.namespaces.iter().map(|(policy, ..)| *policy);
        self.carbon.as_ref()?.plan(labels, &mut policies)
    }

    /// Where aggregated samples can be stored.
    #[must_use]
    pub fn policies(&self) -> Policies {
        let all = self.namespaces.iter().map(|(policy, ..)| *policy).collect();
        let automatic = self.namespaces.iter().filter(|(.., holds_all)| *holds_all);
        Policies { all, automatic: automatic.map(|(policy, ..)| *policy).collect() }
    }

    /// Whether any rule can match a series.
    #[must_use]
    pub fn is_used(&self) -> bool {
        !self.rules.is_empty()
            || self.carbon.is_some() && !self.namespaces.is_empty()
            || self.retentions.as_ref().is_some_and(|all| all.downsamples())
    }

    /// Whether a rule has a running sum.
    #[must_use]
    pub fn has_running_sums(&self) -> bool {
        self.rules.reach() > Reach::Next
    }

    /// Whether a namespace holds nothing but inputs on this node.
    #[must_use]
    pub fn has_only_inputs(&self, namespace: NamespaceId) -> bool {
        self.inputs == Some(namespace)
            || self.aggregator_retention.is_some() && self.source == Some(namespace)
    }

    /// Whether a namespace's samples feed windows.
    #[must_use]
    pub fn is_made_of(&self, namespace: NamespaceId) -> bool {
        [self.source, self.inputs].contains(&Some(namespace))
    }

    /// Whether the storage nodes need samples of a deleted tier for their first rates.
    #[must_use]
    pub fn needs_handover(&self) -> bool {
        self.rules.reach() > Reach::Window && self.rules.needs_inputs()
    }

    #[must_use]
    pub fn namespace(&self, policy: StoragePolicy) -> Option<NamespaceId> {
        self.namespaces.iter().find(|(own, ..)| *own == policy).map(|(_, id, _)| *id)
    }

    /// The lengths of windows, the shortest first.
    #[must_use]
    pub fn resolutions(&self) -> BTreeSet<Span> {
        self.namespaces.iter().map(|(policy, ..)| Span(policy.resolution_ns)).collect()
    }
}

impl WindowProgress {
    /// The end of the last window of `resolution` whose values are stored.
    #[must_use]
    pub fn until(&self, resolution: Span) -> Option<i64> {
        self.0.get(&resolution.0).copied()
    }

    /// The progress of the resolution that is furthest behind.
    pub(super) fn earliest(&self) -> Option<i64> {
        self.0.values().copied().min()
    }

    /// How far the windows of `resolution` are computed.
    #[must_use]
    pub fn progress(&self, resolution: Span) -> Option<Progress> {
        let at_ns = self.until(resolution)?;
        let into_ns = at_ns.rem_euclid(resolution.0);
        Some(Progress { until_ns: at_ns - into_ns, is_made: into_ns == 0 })
    }

    /// Records the progress. Until a window is computed, it is stored as an instant inside
    /// the first window.
    pub fn set_progress(&mut self, resolution: Span, progress: Progress) {
        self.0.insert(resolution.0, progress.until_ns + i64::from(!progress.is_made));
    }

    /// Sets the resolutions in use. A new one starts with the window that is open at `now_ns`,
    /// unless another node has started earlier.
    pub fn begin(&mut self, resolutions: &BTreeSet<Span>, now_ns: i64) {
        self.0.retain(|resolution, _| resolutions.contains(&Span(*resolution)));
        for resolution in resolutions {
            if self.until(*resolution).is_none() {
                let until_ns = now_ns - now_ns.rem_euclid(resolution.0);
                self.set_progress(*resolution, Progress { until_ns, is_made: false });
            }
        }
    }

    /// Encodes the progress for the KV store, one line per resolution.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let lines = self.0.iter().map(|(resolution, end)| format!("{resolution} {end}\n"));
        lines.collect::<String>().into_bytes()
    }

    /// Reads what [`Self::encode`] wrote.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?;
        let line = |line: &str| {
            let (resolution, end) = line.split_once(' ')?;
            Some((resolution.parse().ok()?, end.parse().ok()?))
        };
        text.lines().map(line).collect::<Option<BTreeMap<_, _>>>().map(Self)
    }
}
