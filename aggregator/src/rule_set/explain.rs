//! Explains which rules match a series and what they store.

use super::{Origin, RuleSet};
use crate::filter::Mismatch;
use crate::plan::Output;
use crate::rules::RuleKind;
use m3_metric::Labels;

/// The result of matching all rules against a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The rule that drops the raw samples; `None` if they are stored.
    pub raw_dropped_by: Option<String>,
    /// Every rule, mapping rules first.
    pub rules: Vec<RuleExplanation>,
    /// Everything that is computed.
    pub outputs: Vec<OutputExplanation>,
}

/// Whether one rule matches a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleExplanation {
    pub kind: RuleKind,
    pub name: String,
    pub filter: String,
    /// The first condition that does not hold; `None` if the rule matches.
    pub mismatch: Option<Mismatch>,
}

/// An output and the rule that causes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutputExplanation {
    /// The rule's kind and name; `None` if the namespace stores every series (`downsample.all`).
    pub rule: Option<(RuleKind, String)>,
    pub output: Output,
    /// The series that are stored.
    pub stored: Vec<Labels>,
}

impl RuleSet {
    /// Reports for every rule whether it matches a series with these labels, and what is stored.
    #[must_use]
    pub fn explain(&self, labels: &Labels) -> Explanation {
        let matched = self.matched(labels);
        let mapping = self.mapping.iter().map(|r| (RuleKind::Mapping, &r.name, &r.filter));
        let rollup = self.rollup.iter().map(|r| (RuleKind::Rollup, &r.name, &r.filter));
        let rules = mapping.chain(rollup).map(|(kind, name, filter)| RuleExplanation {
            kind,
            name: name.clone(),
            filter: filter.to_string(),
            mismatch: filter.mismatch(labels),
        });

        let outputs = self.outputs(labels, &matched).into_iter().map(|(origin, output)| {
            let stored = output.stored();
            OutputExplanation { rule: self.rule(origin), output, stored }
        });
        Explanation {
            raw_dropped_by: self
                .dropped_by(&matched)
                .and_then(|origin| self.rule(origin))
                .map(|(_, name)| name),
            rules: rules.collect(),
            outputs: outputs.collect(),
        }
    }

    fn rule(&self, origin: Origin) -> Option<(RuleKind, String)> {
        match origin {
            Origin::Automatic => None,
            Origin::Mapping(rule) => Some((RuleKind::Mapping, self.mapping[rule].name.clone())),
            Origin::Rollup(rule) => Some((RuleKind::Rollup, self.rollup[rule].name.clone())),
        }
    }
}
