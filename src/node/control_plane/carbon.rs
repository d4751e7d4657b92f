//! Applies `carbon.ingester.rules`: the aggregations that they name for the path of a carbon
//! series. As in M3, no other rule applies to such a series.

use m3_aggregator::{Aggregation, Output, Plan, Source, Target};
use m3_dbnode::downsample::CarbonRules;
use m3_formats::carbon::path_of;
use m3_formats::carbon::rules::Rules;
use m3_metric::{Labels, StoragePolicy};

/// The validated rules of the configuration.
#[derive(Debug)]
pub(super) struct IngesterRules(pub(super) Rules);

impl CarbonRules for IngesterRules {
    fn missing(&self, policies: &[StoragePolicy]) -> Vec<StoragePolicy> {
        let is_there = |policy: &StoragePolicy| policies.contains(policy);
        let all = self.0.aggregations().flat_map(|aggregated| aggregated.policies.clone());
        let mut missing: Vec<_> = all.filter(|policy| !is_there(policy)).collect();
        missing.sort_unstable();
        missing.dedup();
        missing
    }

    fn plan(
        &self,
        labels: &Labels,
        policies: &mut dyn Iterator<Item = StoragePolicy>,
    ) -> Option<Plan> {
        let path = path_of(labels)?;
        let policies: Vec<_> = policies.collect();
        let mut outputs: Vec<Output> = Vec::new();

        for aggregated in self.0.aggregations_of(&path) {
            let kind: Aggregation = aggregated.kind.parse().ok()?;
            let is_meant = |policy: &StoragePolicy| {
                aggregated.policies.is_empty() || aggregated.policies.contains(policy)
            };

            for policy in policies.iter().copied().filter(is_meant) {
                // A series has one value for each policy: that of the first rule.
                if outputs.iter().all(|output| output.policy != policy) {
                    outputs.push(Output {
                        policy,
                        source: Source::Value(kind),
                        transforms: Vec::new(),
                        target: Target::Series(labels.clone()),
                    });
                }
            }
        }

        Some(Plan { keep_raw: outputs.is_empty(), outputs })
    }
}

#[cfg(test)]
mod tests {
    use super::{CarbonRules, IngesterRules};
    use m3_aggregator::{Aggregation, Source};
    use m3_formats::carbon::rules::{RuleDocument, Rules};
    use m3_metric::{Labels, StoragePolicy};

    fn policy(text: &str) -> StoragePolicy {
        text.parse().expect("a policy")
    }

    fn rule(json: &str) -> RuleDocument {
        serde_json::from_str(json).expect("a rule")
    }

    #[test]
    fn a_path_is_aggregated_by_its_rules_into_the_namespaces_that_there_are() {
        let namespaces = [policy("10s:2d"), policy("1m:30d")];
        let labels = Labels::from_pairs([("__g0__", "a"), ("__g1__", "max")]).expect("labels");
        let plan = |rules: &[RuleDocument], policies: &[StoragePolicy]| {
            let rules = IngesterRules(Rules::new(rules).expect("they are good"));
            let plan =
                rules.plan(&labels, &mut policies.iter().copied()).expect("the series is carbon's");
            let output = |output: &m3_aggregator::Output| (output.policy, output.source);
            (plan.keep_raw, plan.outputs.iter().map(output).collect::<Vec<_>>())
        };
        let mean = Source::Value(Aggregation::Mean);
        let (keep_raw, outputs) = plan(&[], &namespaces);
        assert_eq!((keep_raw, outputs), (false, namespaces.map(|policy| (policy, mean)).to_vec()));
        assert_eq!(plan(&[], &[]), (true, vec![]));

        let rules = [
            rule(
                r#"{"contains": "max", "continue": true, "aggregation": {"type": "max"},
                   "policies": [{"resolution": "1m", "retention": "720h"}]}"#,
            ),
            rule(
                r#"{"policies": [{"resolution": "1m", "retention": "30d"},
                   {"resolution": "10s", "retention": "48h"}, {"resolution": "1h", "retention": "1y"}]}"#,
            ),
        ];
        let max = Source::Value(Aggregation::Max);
        let want = vec![(policy("1m:30d"), max), (policy("10s:2d"), mean)];
        assert_eq!(plan(&rules, &namespaces), (false, want));
        let rules = IngesterRules(Rules::new(&rules).expect("they are good"));
        assert_eq!(rules.missing(&namespaces), [policy("1h:1y")]);
        let other = Labels::from_pairs([("__name__", "up")]).expect("labels");
        assert_eq!(rules.plan(&other, &mut namespaces.into_iter()), None);
    }
}
