//! Random scenarios with their expected results, computed in the plainest way.

use super::{Namespace, Pairs, Samples, Scenario, SeriesMap};
use m3_aggregator::RulesDocument;
use m3_io::sim::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// Series of each name.
const SERIES: u64 = 4;
/// Seconds for which samples are sent.
const SENT_S: i64 = 150;

/// A maximum instead of the last value, a sum in the place of dropped series, a running sum of
/// increases, and the rate of a sum.
const RULES: &str = r#"{
    "mappingRules": [
        {"name": "peaks", "filter": "__name__:peak", "aggregations": ["Max"],
         "storagePolicies": [{"resolution": "10s", "retention": "6h"}]},
        {"name": "noise", "filter": "__name__:noisy", "drop": true}
    ],
    "rollupRules": [
        {"name": "calm", "filter": "__name__:noisy group:*",
         "transforms": [
            {"aggregate": {"type": "Last"}},
            {"rollup": {"metricName": "calm", "groupBy": ["group"], "aggregations": ["Sum"]}}],
         "storagePolicies": [{"resolution": "10s", "retention": "6h"},
                             {"resolution": "30s", "retention": "24h"}]},
        {"name": "total", "filter": "__name__:requests group:*",
         "transforms": [
            {"transform": {"type": "Increase"}},
            {"rollup": {"metricName": "total", "groupBy": ["group"], "aggregations": ["Sum"]}},
            {"transform": {"type": "Add"}}],
         "storagePolicies": [{"resolution": "10s", "retention": "6h"}]},
        {"name": "speed", "filter": "__name__:requests group:*",
         "transforms": [
            {"aggregate": {"type": "Last"}},
            {"rollup": {"metricName": "speed", "groupBy": ["group"], "aggregations": ["Sum"]}},
            {"transform": {"type": "PerSecond"}}],
         "storagePolicies": [{"resolution": "10s", "retention": "6h"}]}
    ]
}"#;

/// A scenario that follows from the state of `rng`.
#[must_use]
pub fn scenario(rng: &mut Rng) -> Scenario {
    let mut sent = SeriesMap::new();
    for name in ["noisy", "peak", "plain", "requests"] {
        for number in 0..SERIES {
            let group = if number % 2 == 0 { "even" } else { "odd" };
            let labels = [("__name__", name), ("group", group), ("number", &number.to_string())]
                .map(|(name, value)| (name.to_owned(), value.to_owned()));
            sent.insert(labels.into(), samples(rng, name == "requests"));
        }
    }

    let of = |name: &str| -> SeriesMap {
        sent.clone().into_iter().filter(|(labels, _)| labels["__name__"] == name).collect()
    };
    let mut raw = sent.clone();
    raw.retain(|labels, _| labels["__name__"] != "noisy");

    let mut every_10s = SeriesMap::new();
    for (labels, samples) in [of("plain"), of("requests")].into_iter().flatten() {
        every_10s.insert(labels, last(&samples, 10));
    }

    for (labels, samples) in of("peak") {
        let most = |values: &[f64]| values.iter().copied().fold(f64::MIN, f64::max);
        every_10s.insert(labels, windows(&samples, 10, most));
    }

    every_10s.extend(rolled_up(&of("noisy"), "calm", |samples| last(samples, 10)));
    let totals = rolled_up(&of("requests"), "total", |samples| increases(&last(samples, 10)));
    every_10s.extend(totals.into_iter().map(|(labels, values)| (labels, running_sum(&values))));

    let sums = rolled_up(&of("requests"), "speed", |samples| last(samples, 10));
    every_10s.extend(sums.into_iter().map(|(labels, values)| (labels, rates(&values))));
    let every_30s = rolled_up(&of("noisy"), "calm", |samples| last(samples, 30));
    let namespace = |policy, holds_all, expected| Namespace { policy, holds_all, expected };

    // Half of the senders are cut off for a while, and deliver everything afterwards.
    let held_back = if rng.chance(500) {
        let begin = rng.between(10, 60).cast_signed();
        let end = begin + rng.between(10, 80).cast_signed();
        (begin..end, end + rng.below(60).cast_signed())
    } else {
        (0..0, 0)
    };

    Scenario {
        rules: serde_json::from_str::<RulesDocument>(RULES).expect("the rules are good"),
        namespaces: vec![
            namespace(None, false, raw),
            namespace(Some(("10s", "6h")), true, every_10s),
            namespace(Some(("30s", "24h")), false, every_30s),
        ],
        sent,
        held_back,
        deleted: None,
    }
}

/// Samples some seconds apart; those of a counter grow, but for a restart.
fn samples(rng: &mut Rng, is_counter: bool) -> Samples {
    let every = [3, 5, 15][rng.below(3) as usize];
    let mut value = 0.0;
    let mut samples = Samples::new();
    let mut second = rng.below(every).cast_signed();
    while second < SENT_S {
        let next = rng.below(100) as f64;
        value = if is_counter && !rng.chance(50) { value + next } else { next };
        // A series may be absent for a while.
        if !rng.chance(100) {
            samples.push((second, value));
        }
        second += every.cast_signed();
    }

    samples
}

/// The value of each window that has samples, at its end. Windows are `length` seconds long.
#[must_use]
pub fn windows(samples: &Samples, length: i64, value: impl Fn(&[f64]) -> f64) -> Samples {
    let mut windows: BTreeMap<i64, Vec<f64>> = BTreeMap::new();
    for (second, value) in samples {
        windows.entry((second / length + 1) * length).or_default().push(*value);
    }
    windows.iter().map(|(end, values)| (*end, value(values))).collect()
}

pub(crate) fn last(samples: &Samples, length: i64) -> Samples {
    windows(samples, length, |values| values[values.len() - 1])
}

/// The increase of each value over the one before. The first counts in full; a decrease is left
/// out.
pub(crate) fn increases(values: &Samples) -> Samples {
    let mut before = 0.0;
    let mut increases = Samples::new();
    for (end, value) in values {
        if *value >= before {
            increases.push((*end, value - before));
        }
        before = *value;
    }
    increases
}

/// The increase of each value over the one before, divided by the seconds between them.
pub(crate) fn rates(values: &Samples) -> Samples {
    let pairs = values.iter().zip(&values[1..]);
    let rates = pairs.map(|((from, a), (to, b))| (*to, (b - a) / (to - from) as f64));
    rates.filter(|(_, rate)| *rate >= 0.0).collect()
}

#[must_use]
pub fn running_sum(values: &Samples) -> Samples {
    let mut sum = 0.0;
    let mut sums = Samples::new();
    for (end, value) in values {
        sum += value;
        sums.push((*end, sum));
    }
    sums
}

/// The sums over each group of what `value` makes of the series.
pub(crate) fn rolled_up(
    series: &SeriesMap,
    name: &str,
    value: impl Fn(&Samples) -> Samples,
) -> SeriesMap {
    let groups: BTreeSet<&String> = series.keys().map(|labels| &labels["group"]).collect();
    let rolled_up = |group: &String| {
        let mut sums: BTreeMap<i64, f64> = BTreeMap::new();
        for (_, samples) in series.iter().filter(|(labels, _)| labels["group"] == *group) {
            for (end, value) in value(samples) {
                *sums.entry(end).or_default() += value;
            }
        }

        let labels: Pairs = [("__name__", name), ("__rollup__", "true"), ("group", group)]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        (labels, sums.into_iter().collect())
    };
    groups.into_iter().map(rolled_up).collect()
}
