//! Downsampling, compared with what a real M3 stored under the same rules for the same samples
//! (`m3_testing::outside`).

use m3_aggregator::RulesDocument;
use m3_io::sim::Rng;
use m3_sim::windows::{Namespace, Samples, Scenario, SeriesMap, pairs, random};
use m3_testing::outside::shared_text;
use m3_testing::setting;
use serde_json::{Value as Json, json};

fn lines(text: &str) -> impl Iterator<Item = Json> {
    text.lines().map(|line| serde_json::from_str(line).expect("JSON"))
}

/// Samples as (seconds, value), where M3's responses have values as texts.
fn samples(series: &Json) -> Samples {
    let sample = |sample: &Json| {
        let text = sample[1].as_str().map(|text| text.parse().expect("a number"));
        let value = text.or_else(|| sample[1].as_f64()).expect("a value");
        (sample[0].as_i64().expect("a time"), value)
    };
    series["samples"].as_array().expect("samples").iter().map(sample).collect()
}

/// What M3 stored in a namespace, except where m3ring differs on purpose.
fn expected(stored: &str, sent: &SeriesMap, namespace: &str) -> SeriesMap {
    let mut expected = SeriesMap::new();
    for series in lines(stored).filter(|series| series["namespace"] == namespace) {
        let labels = pairs(&series["labels"]);
        let mut samples = samples(&series);
        let name = labels["__name__"].as_str();
        if namespace == "1m:24h" && name == "queue_size_by_zone" {
            // The last window was still open when M3 was queried: the sum of the last values.
            let last = if labels["zone"] == "a" { 7.0 } else { 12.0 };
            samples.push((180, last));
        }

        if namespace != "10s:6h" || name != "multi_gauge" {
            expected.insert(labels, samples);
            continue;
        }

        // M3 writes three aggregations into one series; ours has a series for each.
        for (aggregation, of) in [
            ("max", (|v| v.iter().copied().fold(f64::MIN, f64::max)) as fn(&[f64]) -> f64),
            ("min", |v| v.iter().copied().fold(f64::MAX, f64::min)),
            ("mean", |v| v.iter().sum::<f64>() / v.len() as f64),
        ] {
            let values = random::windows(&sent[&labels], 10, of);
            let mut labels = labels.clone();
            labels.insert("agg".to_owned(), aggregation.to_owned());
            expected.insert(labels, values);
        }
    }

    expected
}

fn scenario() -> Option<Scenario> {
    let sent = shared_text("rules-answers/sent.jsonl")?;
    let stored = shared_text("rules-answers/stored.jsonl")?;
    let rules: Json =
        serde_saphyr::from_str(&shared_text("rules-answers/rules.yml")?).expect("YAML");
    let rules = rules["coordinator"]["downsample"]["rules"].clone();
    let sent: SeriesMap = lines(&sent).map(|s| (pairs(&s["labels"]), samples(&s))).collect();
    let namespace = |name, policy, holds_all| Namespace {
        policy,
        holds_all,
        expected: expected(&stored, &sent, name),
    };

    let namespaces = vec![
        namespace("unaggregated", None, false),
        namespace("10s:6h", Some(("10s", "6h")), false),
        namespace("1m:24h", Some(("1m", "24h")), true),
    ];
    let rules = serde_json::from_value::<RulesDocument>(rules).expect("rules");
    Some(Scenario { rules, namespaces, sent, held_back: (0..0, 0), deleted: None })
}

/// The windows are unchanged if a sender was cut off for a minute and a half.
#[test]
#[ignore = "system"]
fn late_samples_give_the_same_windows_as_in_m3() {
    let Some(scenario) = scenario() else { return };
    for (seed, crashes) in [(5, false), (6, true), (7, true)] {
        let scenario = Scenario { held_back: (20..110, 125), ..scenario.clone() };
        assert!(scenario.play(seed, crashes) > 1000);
    }
}

#[test]
#[ignore = "system"]
fn rules_give_the_same_windows_as_in_m3() {
    let Some(scenario) = scenario() else { return };
    for (seed, crashes) in [(1, false), (2, false), (3, true), (4, true)] {
        assert!(scenario.clone().play(seed, crashes) > 1000);
    }
}

/// However often the node exits in the middle of windows, every window has the value that it has
/// otherwise, once. `m3-sim` plays more of these.
#[test]
#[ignore = "system"]
fn windows_survive_crashes() {
    for seed in 0..setting("M3RING_WINDOW_SEEDS", 8) {
        random::scenario(&mut Rng::new(seed)).play(seed, true);
    }
}

/// The running sum of an input is stored with its labels, at the ends of its windows. A deletion
/// may cover such an end and no sample of that window.
#[test]
#[ignore = "system"]
fn a_deletion_keeps_the_running_sum_of_other_samples() {
    let steps = json!([{ "aggregate": { "type": "Sum" } }, { "transform": { "type": "Add" } },
        { "rollup": { "metricName": "total", "groupBy": ["g"], "aggregations": ["Sum"] } }]);
    let rule = json!({ "name": "total", "filter": "__name__:m", "transforms": steps,
        "storagePolicies": [{ "resolution": "10s", "retention": "6h" }] });
    let rules: RulesDocument = serde_json::from_value(json!({ "rollupRules": [rule] })).unwrap();
    let input = pairs(&json!({ "__name__": "m", "g": "a" }));
    let total = pairs(&json!({ "__name__": "total", "__rollup__": "true", "g": "a" }));
    let sent = vec![(1, 1.0), (11, 2.0), (33, 4.0), (41, 8.0), (101, 16.0)];

    for range in [15..=35, 15..=25, 20..=20, 45..=90, 5..=45, 12..=100] {
        let mut kept = sent.clone();
        kept.retain(|(second, _)| !range.contains(second));

        let sums = random::running_sum(&random::windows(&kept, 10, |all| all.iter().sum()));
        let policy = Some(("10s", "6h"));
        let expected = [(total.clone(), sums)].into();
        let raw = [(input.clone(), kept)].into();
        let namespaces = vec![
            Namespace { policy: None, holds_all: false, expected: raw },
            Namespace { policy, holds_all: false, expected },
        ];
        println!("deleted: {range:?}");

        let sent = [(input.clone(), sent.clone())].into();
        let deleted = Some((101, "m", range));
        let rules = rules.clone();
        Scenario { rules, namespaces, sent, held_back: (0..0, 0), deleted }.play(1, false);
    }
}
