//! Which rules match a series and what is stored for it.

use super::*;
use crate::filter::Filter;
use crate::rules::document::{Rules, RulesDocument};
use m3_testing::Random;

fn policy(text: &str) -> StoragePolicy {
    text.parse().unwrap()
}

fn rules(yaml: &str) -> Rules {
    serde_saphyr::from_str::<RulesDocument>(yaml).unwrap().read().unwrap()
}

fn set(yaml: &str) -> RuleSet {
    let rules = rules(yaml);
    let all = [policy("10s:6h"), policy("1m:1d")];
    RuleSet::new(&rules.mapping, &rules.rollup, &all[1..], &all).unwrap()
}

fn labels(text: &str) -> Labels {
    Labels::from_pairs(text.split(' ').map(|pair| pair.split_once('=').unwrap())).unwrap()
}

/// Whether the samples are stored, and everything else that is: policy, aggregation and labels.
fn stored(set: &RuleSet, series: &str) -> (bool, Vec<String>) {
    let plan = set.plan(&labels(series));
    let row = |output: &Output| {
        let of = match output.source {
            Source::Value(aggregation) => aggregation.name(),
            Source::Samples => "all",
            Source::SumPerSecond => "rate",
        };
        output
            .stored()
            .iter()
            .map(|id| format!("{} {of} {id:?}", output.policy))
            .collect::<Vec<_>>()
    };
    (plan.keep_raw, plan.outputs.iter().flat_map(row).collect())
}

const TEN: &str = "storagePolicies: [{resolution: 10s, retention: 6h}]";
const MINUTE: &str = "storagePolicies: [{resolution: 1m, retention: 24h}]";

#[test]
fn every_series_is_stored_where_all_are_unless_a_rule_says_otherwise() {
    let set = set(&format!(
        "{{mappingRules: [{{filter: 'app:a', aggregations: [Max], {TEN}}}, \
         {{filter: 'app:b', aggregations: [Sum], {MINUTE}}}, {{filter: 'env:dev', drop: true}}]}}"
    ));
    assert_eq!(stored(&set, "app=c"), (true, vec!["1m:1d Last {app=\"c\"}".to_owned()]));

    let a = ["10s:6h Max {app=\"a\"}".to_owned(), "1m:1d Last {app=\"a\"}".to_owned()];
    assert_eq!(stored(&set, "app=a"), (true, a.to_vec()));
    assert_eq!(stored(&set, "app=b"), (true, vec!["1m:1d Sum {app=\"b\"}".to_owned()]));
    assert_eq!(stored(&set, "app=c env=dev"), (false, vec![]));

    // Another rule's aggregation stays, as in M3.
    let a = "10s:6h Max {app=\"a\",env=\"dev\"}".to_owned();
    assert_eq!(stored(&set, "app=a env=dev"), (false, vec![a]));
    assert!(RuleSet::default().plan(&labels("app=a")).is_plain());
    assert!(!set.plan(&labels("app=c")).is_plain());
}

#[test]
fn several_aggregations_have_several_series() {
    let set = set(&format!(
        "{{mappingRules: [{{filter: 'app:a', aggregations: [Max, SumSq], {TEN}}}, \
         {{filter: 'zone:*', aggregations: [Max], {TEN}}}, \
         {{filter: 'zone:x', aggregations: [Min], {TEN}, tags: [{{name: tier, value: gold}}]}}]}}"
    ));

    let outputs = |series| {
        let mut outputs = stored(&set, series).1;
        outputs.retain(|row| row.starts_with("10s"));
        outputs
    };
    let both = ["10s:6h Max {agg=\"max\",app=\"a\"}", "10s:6h SumSq {agg=\"sumsq\",app=\"a\"}"];
    assert_eq!(outputs("app=a"), both);

    // Two rules that agree store one series; other labels need no aggregation to tell them apart.
    let three = [
        "10s:6h Max {agg=\"max\",app=\"a\",zone=\"x\"}",
        "10s:6h SumSq {agg=\"sumsq\",app=\"a\",zone=\"x\"}",
        "10s:6h Min {app=\"a\",tier=\"gold\",zone=\"x\"}",
    ];
    assert_eq!(outputs("app=a zone=x"), three);
}

#[test]
fn rollups_keep_their_labels_and_follow_each_other() {
    let set = set(&format!(
        "{{rollupRules: [{{filter: '__name__:hits pod:*', {TEN}, transforms: [\
         {{transform: {{type: Increase}}}}, \
         {{rollup: {{metricName: by_pod, excludeBy: [path], aggregations: [Sum]}}}}, \
         {{transform: {{type: Add}}}}, \
         {{rollup: {{metricName: '{{{{ .MetricName }}}}_all', groupBy: [zone, app], aggregations: [Max, Min]}}}}]}}, \
         {{filter: '__name__:hits app:*', {TEN}, transforms: [\
         {{rollup: {{metricName: all, groupBy: [app], aggregations: [Sum]}}}}]}}]}}"
    ));
    let plan = set.plan(&labels("__name__=hits app=a path=/ pod=p1 __m3_type__=gauge"));
    assert!(plan.keep_raw);

    let [_, first, second] = plan.outputs.as_slice() else { panic!("{plan:?}") };
    assert_eq!(
        (first.source, &first.transforms[..]),
        (Source::Value(Aggregation::Last), &[Transform::Increase][..])
    );

    let Target::Rollup(rollup) = &first.target else { panic!("{first:?}") };
    let by_pod = labels("__name__=by_pod __rollup__=true app=a pod=p1");
    assert_eq!((&rollup.labels, &rollup.transforms[..]), (&by_pod, &[Transform::Add][..]));

    let last = ["max", "min"]
        .map(|agg| labels(&format!("__name__=hits_all __rollup__=true agg={agg} app=a")));
    assert_eq!(first.stored(), last);
    assert_eq!(second.source, Source::Samples);
    assert_eq!(second.stored(), [labels("__name__=all __rollup__=true app=a")]);
}

#[test]
fn a_policy_needs_its_namespace() {
    let rules = rules(&format!("{{mappingRules: [{{name: x, filter: 'app:a', {TEN}}}]}}"));
    let error = |known: &[StoragePolicy]| {
        RuleSet::new(&rules.mapping, &[], &[], known).unwrap_err().to_string()
    };
    let known = error(&[policy("1m:1d")]);
    assert!(
        known.contains("\"x\"") && known.contains("10s:6h") && known.contains("1m:1d"),
        "{known}"
    );
    assert!(error(&[]).contains("create one first"));
}

#[test]
fn an_explanation_says_why_and_why_not() {
    let set = set(&format!(
        "{{mappingRules: [{{name: m, filter: 'app:b', {TEN}}}, \
         {{name: d, filter: 'app:*', drop: true}}], \
         rollupRules: [{{name: r, filter: 'app:a', {TEN}, transforms: [\
         {{rollup: {{metricName: all, aggregations: [Sum]}}}}]}}]}}"
    ));
    let explanation = set.explain(&labels("app=a"));
    assert_eq!(explanation.raw_dropped_by.as_deref(), Some("d"));

    let mismatches: Vec<_> = explanation.rules.iter().map(|rule| rule.mismatch.is_some()).collect();
    assert_eq!(mismatches, [true, false, false]);
    let [output] = explanation.outputs.as_slice() else { panic!("{explanation:?}") };
    assert_eq!(output.rule, Some((RuleKind::Rollup, "r".to_owned())));
    assert_eq!(output.stored, [labels("__name__=all __rollup__=true")]);
}

/// The index finds what a walk over all filters finds.
#[test]
fn no_rule_is_overlooked() {
    let mut random = Random::new("no_rule_is_overlooked");
    let patterns =
        ["a", "ab", "a*", "ab*", "*b", "*a*", "{a,b}", "{b,b}", "!a", "?b", "a?", "[ab]*", "*"];
    let values = ["a", "b", "ab", "abc", "ba", "äb"];
    let names = ["__name__", "app", "zone"];

    for _ in 0..50 {
        let mut filters: Vec<Filter> = Vec::new();
        for _ in 0..40 {
            let first = random.below(3usize);
            let two = random.below(2u32) == 0;
            let text =
                names.iter().enumerate().filter(|(at, _)| *at == first || (two && *at > first));
            let text: Vec<_> =
                text.map(|(_, name)| format!("{name}:{}", random.of(&patterns))).collect();
            filters.push(text.join(" ").parse().unwrap());
        }

        let index = FilterIndex::new(filters.iter());
        for _ in 0..20 {
            let count = 1 + random.below(3usize);
            let pairs: Vec<_> =
                names[..count].iter().map(|name| (*name, random.of(&values))).collect();
            let labels = Labels::from_pairs(pairs).unwrap();
            let mut found = index.candidates(&labels);
            found.retain(|place| filters[*place].matches(&labels));
            let want = (0..filters.len()).filter(|place| filters[*place].matches(&labels));
            assert!(found.into_iter().eq(want), "{labels:?} {filters:?}");
        }
    }
}

#[test]
fn rules_report_their_reach_and_the_common_labels_of_rollups() {
    let rollup = |after: &str| {
        let transforms = format!(
            "[{{transform: {{type: Increase}}}}, \
             {{rollup: {{metricName: x, groupBy: [app, zone], aggregations: [Sum]}}}}{after}]"
        );
        set(&format!("{{rollupRules: [{{filter: 'app:a', transforms: {transforms}, {TEN}}}]}}"))
    };

    let series = labels("app=a pod=1 zone=z");
    for (after, reach) in [("", Reach::Next), (", {transform: {type: Add}}", Reach::Later)] {
        let set = rollup(after);
        let plan = set.plan(&series);
        let output = plan.outputs.iter().find(|output| matches!(output.target, Target::Rollup(_)));
        let output = output.unwrap();
        assert_eq!((output.reach(), set.reach()), (reach, reach));
        let stored = output.stored();
        assert_eq!(set.common_labels(&stored[0]), [("app", "a"), ("zone", "z")]);
    }

    assert_eq!(RuleSet::default().reach(), Reach::Window);
}

#[test]
fn deltas_are_summed_and_only_their_sums_stay_deltas() {
    let series = "__temporality__=delta app=a";
    let mapping = |kind| {
        let rule =
            format!("{{mappingRules: [{{filter: 'app:a', aggregations: [{kind}], {MINUTE}}}]}}");
        stored(&set(&rule), series).1
    };
    let summed = [r#"1m:1d Sum {__temporality__="delta",app="a"}"#];
    assert_eq!(stored(&set("{}"), series).1, summed);
    assert_eq!(mapping("Last"), summed);
    let largest = r#"1m:1d Max {__temporality__="statistic",agg="max",app="a"}"#;
    assert_eq!(mapping("Max"), [largest, summed[0]]);

    let rollup = "{rollup: {metricName: all, groupBy: [app], aggregations: [Sum]}}";
    let [increase, rate, add] =
        ["Increase", "PerSecond", "Add"].map(|kind| format!("{{transform: {{type: {kind}}}}}"));
    for (steps, source, stays_delta) in [
        (rollup.to_owned(), Source::Samples, true),
        (format!("{{aggregate: {{type: Last}}}}, {rollup}"), Source::Value(Aggregation::Sum), true),
        (format!("{increase}, {rollup}, {add}"), Source::Value(Aggregation::Sum), false),
        (format!("{rate}, {rollup}"), Source::SumPerSecond, false),
        (format!("{rollup}, {rate}"), Source::SumPerSecond, false),
    ] {
        let rule = format!("{{rollupRules: [{{filter: 'app:a', transforms: [{steps}], {TEN}}}]}}");
        let output = set(&rule).plan(&labels(series)).outputs.pop().unwrap();
        assert_eq!((output.source, output.transforms.len()), (source, 0), "{steps}");
        assert_ne!(output.reach(), Reach::Next, "{steps}");
        assert_eq!(is_delta(output.stored()[0].as_bytes()), stays_delta, "{steps}");
    }
}
