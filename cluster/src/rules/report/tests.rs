//! Explanations and dry runs.

use super::*;
use crate::rules::CurrentRules;
use m3_aggregator::{Aggregation, Source, Target};

fn series(app: &str, pod: &str) -> Labels {
    Labels::from_pairs([("__name__", "requests"), ("app", app), ("pod", pod)]).unwrap()
}

fn rollup() -> Value {
    let rollup = json!({ "type": 0, "newName": "{{ .MetricName }}_by_app", "tags": ["app"],
        "aggregation": ["Sum"] });
    json!({ "name": "by app", "filter": "__name__:requests app:a* pod:*", "keepOriginal": true,
        "targets": [{ "pipeline": [{ "rollup": rollup }], "storagePolicies": ["1m:2d"] }] })
}

#[test]
fn an_explanation_names_every_rule_and_the_reason() {
    let policies = Policies { all: vec!["1m:2d".parse().unwrap()], automatic: vec![] };
    let rule: RollupRule = serde_json::from_value(rollup()).unwrap();
    let set = view::RuleSet {
        namespace: "default".to_string(),
        rollup_rules: vec![rule],
        ..Default::default()
    };

    let compiled = CompiledRules::new(&CurrentRules { sets: vec![set], policies });
    let explain_body =
        |body: &str| parse_series(body.as_bytes()).map(|series| explain(&compiled, &series));
    let explanation =
        explain_body(r#"{"labels":{"__name__":"requests","app":"api","pod":"p1"}}"#).unwrap();
    assert_eq!(explanation["originalStored"], true);
    assert_eq!(explanation["rules"][0]["matches"], true);
    assert_eq!(
        (&explanation["namespace"], &explanation["rules"][0]["namespace"]),
        (&"default".into(), &"default".into())
    );
    assert_eq!(
        explanation["outputs"],
        json!([{ "rule": { "kind": "rollup rule", "name": "by app" }, "storagePolicy": "1m:2d",
            "stored": [{ "__name__": "requests_by_app", "__rollup__": "true", "app": "api" }] }])
    );

    let mut explanation = explanation;
    add_namespaces(&mut explanation, "raw", |policy| {
        (policy == "1m:2d").then(|| "minutes".to_owned())
    });
    assert_eq!(
        explanation["storedIn"],
        json!([{ "namespace": "raw", "storagePolicy": null, "rule": null },
            { "namespace": "minutes", "storagePolicy": "1m:2d", "rule": "by app" }])
    );

    let explanation = explain_body(r#"{"labels":{"__name__":"requests","app":"web"}}"#).unwrap();
    assert_eq!(explanation["outputs"], json!([]));
    assert_eq!(explanation["rules"][0]["reason"], "app is \"web\", which \"a*\" does not match");
    for bad in ["", "{}", r#"{"labels":{}}"#, r#"{"labels":{"a":1}}"#, r#"{"labels":[]}"#] {
        assert_eq!(explain_body(bad).unwrap_err().status, 400, "{bad}");
    }
}

#[test]
fn carbons_series_follow_their_own_rules() {
    let series = Labels::from_pairs([("__g0__", "load")]).unwrap();
    let output = Output {
        policy: "1m:2d".parse().unwrap(),
        source: Source::Value(Aggregation::Mean),
        transforms: vec![],
        target: Target::Series(series),
    };
    let explanation = explain_carbon(&Plan { keep_raw: false, outputs: vec![output] });
    assert_eq!(explanation["originalDroppedBy"], "carbon.ingester.rules");
    assert_eq!(explanation["outputs"][0]["stored"], json!([{ "__g0__": "load" }]));
    assert_eq!(explain_carbon(&Plan { keep_raw: true, outputs: vec![] })["originalStored"], true);
}

#[test]
fn a_dry_run_counts_what_matches_and_what_results() {
    let body = json!({ "rollupRule": rollup() }).to_string();
    let read = |body: &str| DryRun::of_r2(body.as_bytes(), &Policies::default());
    let mut run = read(&body).unwrap().expect("a rule of R2");
    let matchers: Vec<_> = run.matchers()[0].iter().map(ToString::to_string).collect();
    assert_eq!(matchers, ["__name__=\"requests\"", "app!=\"\"", "pod!=\"\""]);

    for pod in 0..20 {
        run.try_on(&series("api", &pod.to_string()), 0);
        run.try_on(&series("auth", &pod.to_string()), 0);
        run.try_on(&series("web", &pod.to_string()), 0);
    }

    let report = run.report();
    assert_eq!((&report["seriesMatched"], &report["seriesResulting"]), (&json!(40), &json!(2)));
    assert_eq!(report["examples"].as_array().unwrap().len(), 10);
    assert_eq!(report["examples"][0]["stored"][0]["labels"]["app"], "api");
    assert_eq!(report["problems"], json!(["no aggregated namespace has 1m:2d: create it first"]));

    for bad in [r#"{"mappingRule":{}}"#, r#"{"mappingRule":{"filter":"a:b"}}"#] {
        assert_eq!(read(bad).unwrap_err().status, 400);
    }

    for other in ["", "{}", "a: b", r#"{"rollupRule":{"transforms":[]}}"#] {
        assert!(read(other).unwrap().is_none(), "{other}");
    }
    assert_eq!(DryRun::new(&Rules::default(), &Policies::default()).unwrap_err().status, 400);
}

#[test]
fn a_series_that_several_rules_concern_counts_once() {
    let rule = |filter: &str| {
        let rule = json!({ "mappingRule": { "name": filter, "filter": filter, "dropPolicy": 1 } });
        let rule: MappingRule = serde_json::from_value(rule["mappingRule"].clone()).unwrap();
        convert::mapping(&rule).unwrap()
    };
    let rules = Rules { mapping: vec![rule("app:a*"), rule("pod:1")], rollup: Vec::new() };
    let mut run = DryRun::new(&rules, &Policies::default()).unwrap();
    for at in 0..run.matchers().len() {
        for (app, pod) in [("api", "1"), ("api", "2"), ("web", "1"), ("web", "2")] {
            run.try_on(&series(app, pod), at);
        }
    }

    let report = run.report();
    assert_eq!((&report["seriesMatched"], &report["originalsDropped"]), (&json!(3), &json!(3)));
}
