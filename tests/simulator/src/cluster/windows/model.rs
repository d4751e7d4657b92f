//! The rules of a cluster that downsamples, and what they must make of given samples.
//!
//! There are two metrics with the same rules, and one of them is dropped. Each has two groups of
//! series, which are rolled up.

use crate::ledger::SampleKey;
use crate::windows::random::{increases, last, rates, rolled_up, running_sum, windows};
use crate::windows::{Pairs, Samples, SeriesMap};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const KEPT: &str = "kept";
const DROPPED: &str = "dropped";
/// The groups of both metrics. Those of [`KEPT`] come first.
pub(super) const GROUPS: u32 = 4;
pub(super) const SERIES_PER_GROUP: u32 = 3;
/// The resolutions in seconds. The long one has only the sums of groups.
pub(super) const SHORT_S: i64 = 2;
pub(in crate::cluster) const LONG_S: i64 = 4;
pub(in crate::cluster) const RETENTION: &str = "6h";

/// `coordinator.downsample.rules`, with or without a rate after a rollup.
pub(in crate::cluster) fn rules(has_rates: bool) -> Value {
    let filter = format!("__name__:{{{KEPT},{DROPPED}}} group:*");
    let policy = |length| json!({ "resolution": format!("{length}s"), "retention": RETENTION });
    let aggregate = |kind| json!({ "aggregate": { "type": kind } });
    let transform = |kind| json!({ "transform": { "type": kind } });

    let rule = |name: &str, before: &[Value], after: &[Value], lengths: &[i64]| {
        let rollup = json!({ "rollup": { "metricName": format!("{{{{ .MetricName }}}}_{name}"),
            "groupBy": ["group"], "aggregations": ["Sum"] } });
        let steps = [before, &[rollup], after].concat();
        let policies = Vec::from_iter(lengths.iter().copied().map(policy));
        json!({ "name": name, "filter": filter, "transforms": steps, "storagePolicies": policies })
    };

    let mut rollups = vec![
        rule("sum", &[aggregate("Sum")], &[], &[SHORT_S, LONG_S]),
        rule("total", &[transform("Increase")], &[transform("Add")], &[SHORT_S]),
        rule("running", &[aggregate("Sum"), transform("Add")], &[], &[SHORT_S]),
    ];
    if has_rates {
        rollups.push(rule("speed", &[aggregate("Last")], &[transform("PerSecond")], &[SHORT_S]));
    }

    let each = json!({ "name": "each", "filter": filter, "aggregations": ["Last", "Sum"],
        "storagePolicies": [policy(SHORT_S)] });
    let drop = json!({ "name": "drop", "filter": format!("__name__:{DROPPED}"), "drop": true });
    json!({ "mappingRules": [each, drop], "rollupRules": rollups })
}

pub(super) const fn series_of(group: u32) -> RangeInclusive<u32> {
    group * SERIES_PER_GROUP..=(group + 1) * SERIES_PER_GROUP - 1
}

pub(super) const fn is_kept(series: u32) -> bool {
    series / SERIES_PER_GROUP < GROUPS / 2
}

pub(super) fn labels(series: u32) -> Pairs {
    let name = if is_kept(series) { KEPT } else { DROPPED };
    let group = (series / SERIES_PER_GROUP).to_string();
    let number = series.to_string();
    let labels = [("__name__", name), ("group", &group), ("n", &number)];
    labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// The content of the namespace with windows of `length` seconds.
pub(super) fn expected(
    samples: &BTreeMap<SampleKey, u64>,
    length: i64,
    has_rates: bool,
) -> SeriesMap {
    let mut inputs = SeriesMap::new();
    for ((series, ms), value) in samples {
        inputs.entry(labels(*series)).or_default().push((ms / 1000, *value as f64));
    }
    let sums = |samples: &Samples| windows(samples, length, |values| values.iter().sum());
    let lasts = |samples: &Samples| last(samples, length);
    let mut all = SeriesMap::new();
    for metric in [KEPT, DROPPED] {
        let mut series = inputs.clone();
        series.retain(|labels, _| labels["__name__"] == metric);
        type Step<'a> = &'a dyn Fn(&Samples) -> Samples;
        let mut roll_up = |name: &str, before: Step<'_>, after: Step<'_>| {
            let rollups = rolled_up(&series, &format!("{metric}_{name}"), before).into_iter();
            all.extend(rollups.map(|(labels, values)| (labels, after(&values))));
        };
        roll_up("sum", &sums, &Samples::clone);
        if length == SHORT_S {
            roll_up("total", &|samples| increases(&lasts(samples)), &running_sum);
            if has_rates {
                roll_up("speed", &lasts, &rates);
            }

            roll_up("running", &|samples| running_sum(&sums(samples)), &Samples::clone);
        }
    }
    for (labels, samples) in inputs.iter().filter(|_| length == SHORT_S) {
        for (name, values) in [("last", lasts(samples)), ("sum", sums(samples))] {
            let mut labels = labels.clone();
            labels.insert("agg".to_owned(), name.to_owned());
            all.insert(labels, values);
        }
    }
    all.retain(|_, values| !values.is_empty());
    all
}
