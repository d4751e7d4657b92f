//! Replays the writes that were sent to a real M3 through this crate, as a node would, and compares
//! the result with what M3 stored in its aggregated namespaces.

#![allow(clippy::unwrap_used, reason = "a test stops at what it does not expect")]

use m3_aggregator::{
    Aggregation, Output, Rollup, RuleSet, RulesDocument, Slot, Source, Summary, Target, Transform,
    TransformState, Windows, transform,
};
use m3_metric::time::NS_PER_S;
use m3_metric::{Labels, Span, StoragePolicy};
use m3_testing::shared;
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap};

#[derive(Deserialize)]
struct Configuration {
    coordinator: Coordinator,
}

#[derive(Deserialize)]
struct Coordinator {
    downsample: Downsample,
}

#[derive(Deserialize)]
struct Downsample {
    rules: RulesDocument,
}

#[derive(Deserialize)]
struct Sent {
    labels: BTreeMap<String, String>,
    samples: Vec<(i64, f64)>,
}

#[derive(Deserialize)]
struct Stored {
    namespace: String,
    labels: BTreeMap<String, String>,
    samples: Vec<(i64, String)>,
}

/// Seconds and values of each stored series.
type Storage = BTreeMap<(StoragePolicy, Labels), Vec<(i64, f64)>>;

/// One series in the windows of one resolution.
struct Member {
    outputs: Vec<(Output, Vec<TransformState>)>,
}

/// What a node keeps for one resolution.
struct Node {
    windows: Windows,
    /// By slot.
    members: Vec<Member>,
    /// By policy, rollup and aggregation.
    rollup_states: HashMap<(StoragePolicy, Rollup, Aggregation), Vec<TransformState>>,
    stored: Storage,
}

fn states(transforms: &[Transform]) -> Vec<TransformState> {
    vec![TransformState::default(); transforms.len()]
}

impl Node {
    fn new(resolution: Span) -> Self {
        let windows = Windows::new(resolution, 0);
        let members = Vec::new();
        let rollup_states = HashMap::new();
        Self { windows, members, rollup_states, stored: Storage::new() }
    }

    fn add(&mut self, outputs: &[Output]) -> Option<Slot> {
        let resolution = self.windows.resolution().0;
        let outputs = outputs.iter().filter(|output| output.policy.resolution_ns == resolution);
        let outputs: Vec<_> =
            outputs.map(|output| (output.clone(), states(&output.transforms))).collect();
        (!outputs.is_empty()).then(|| {
            self.members.push(Member { outputs });
            Slot(self.members.len() as u32 - 1)
        })
    }

    fn close(&mut self, end_ns: i64) {
        self.windows.close(end_ns);
        let mut rollups: Vec<((StoragePolicy, Rollup), Summary)> = Vec::new();

        for (slot, member) in (0..).map(Slot).zip(&mut self.members) {
            let mut found = Vec::new();
            self.windows.between(slot, (end_ns, end_ns), &mut found).unwrap();

            let Some((_, summary)) = found.first() else { continue };
            for (output, states) in &mut member.outputs {
                let summary = match output.source {
                    Source::SumPerSecond => unreachable!("M3 has no deltas"),
                    Source::Samples => *summary,
                    Source::Value(aggregation) => {
                        let value = summary.value(aggregation).unwrap();
                        let value = transform::run(&output.transforms, states, end_ns, value);
                        Summary::of(value.map(|value| (end_ns, value)))
                    }
                };
                match &output.target {
                    Target::Rollup(rollup) => {
                        merge(&mut rollups, (output.policy, rollup.clone()), &summary);
                    }
                    Target::Series(labels) => {
                        if let Some(value) = summary.value(Aggregation::Last) {
                            store(&mut self.stored, output.policy, labels, end_ns, value);
                        }
                    }
                }
            }
        }

        while self.windows.retire(end_ns, 1, |_, _| {}) {}
        while !rollups.is_empty() {
            let mut next = Vec::new();
            for ((policy, rollup), summary) in rollups {
                self.finish(policy, &rollup, &summary, end_ns, &mut next);
            }
            rollups = next;
        }
    }

    fn finish(
        &mut self,
        policy: StoragePolicy,
        rollup: &Rollup,
        summary: &Summary,
        end_ns: i64,
        next: &mut Vec<((StoragePolicy, Rollup), Summary)>,
    ) {
        for (aggregation, labels) in rollup.series() {
            let Some(value) = summary.value(aggregation) else { continue };
            let key = (policy, rollup.clone(), aggregation);
            let states = self.rollup_states.entry(key);
            let states = states.or_insert_with(|| states_of(rollup));
            let Some(value) = transform::run(&rollup.transforms, states, end_ns, value) else {
                continue;
            };

            match &rollup.next {
                Some(rollup) => {
                    merge(next, (policy, (**rollup).clone()), &Summary::of([(end_ns, value)]));
                }
                None => store(&mut self.stored, policy, &labels, end_ns, value),
            }
        }
    }
}

fn states_of(rollup: &Rollup) -> Vec<TransformState> {
    states(&rollup.transforms)
}

fn merge<K: PartialEq>(all: &mut Vec<(K, Summary)>, key: K, summary: &Summary) {
    match all.iter_mut().find(|(known, _)| *known == key) {
        Some((_, sum)) => sum.merge(summary),
        None => all.push((key, *summary)),
    }
}

fn store(stored: &mut Storage, policy: StoragePolicy, labels: &Labels, end_ns: i64, value: f64) {
    stored.entry((policy, labels.clone())).or_default().push((end_ns / NS_PER_S, value));
}

fn labels(pairs: &BTreeMap<String, String>) -> Labels {
    Labels::from_pairs(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()))).unwrap()
}

fn lines<T: for<'a> Deserialize<'a>>(text: &str) -> Vec<T> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Sends everything in the order of time and closes each window when it is over.
fn play(rules: &RuleSet, sent: &[Sent]) -> Storage {
    let mut nodes = [10, 60].map(|s| Node::new(Span::from_s(s)));
    let mut samples = Vec::new();
    for series in sent {
        let plan = rules.plan(&labels(&series.labels));
        assert_eq!(plan.keep_raw, series.labels["app"] != "noisy");
        let slots: Vec<_> = nodes.iter_mut().map(|node| node.add(&plan.outputs)).collect();
        samples.extend(series.samples.iter().map(|sample| (*sample, slots.clone())));
    }

    samples.sort_by_key(|((s, _), _)| *s);
    let close = |node: &mut Node, until_s| {
        while node.windows.end_of(node.windows.closed_ns()) <= until_s * NS_PER_S {
            node.close(node.windows.end_of(node.windows.closed_ns()));
        }
    };

    for ((s, value), slots) in &samples {
        for (node, slot) in nodes.iter_mut().zip(slots) {
            close(node, *s);
            if let Some(slot) = slot {
                let _ = node.windows.observe(*slot, s * NS_PER_S, *value);
            }
        }
    }

    let mut stored = Storage::new();
    for node in &mut nodes {
        close(node, 300);
        stored.append(&mut node.stored);
    }
    stored
}

fn is_close(a: f64, b: f64) -> bool {
    (a - b).abs() <= 1e-12 * a.abs().max(b.abs())
}

#[test]
fn windows_have_the_values_that_m3_stores() {
    let read = |name| shared(name).map(|path| std::fs::read_to_string(path).unwrap());
    let Some(yaml) = read("rules-answers/rules.yml") else { return };
    let sent: Vec<Sent> = lines(&read("rules-answers/sent.jsonl").unwrap());
    let recorded: Vec<Stored> = lines(&read("rules-answers/stored.jsonl").unwrap());

    let configuration: Configuration = serde_saphyr::from_str(&yaml).unwrap();
    let rules = configuration.coordinator.downsample.rules.read().unwrap();
    let policies = ["10s:6h", "1m:24h"].map(|text| text.parse::<StoragePolicy>().unwrap());
    let rules = RuleSet::new(&rules.mapping, &rules.rollup, &policies[1..], &policies).unwrap();
    let mut ours = play(&rules, &sent);

    let mut compared = 0;
    for recording in recorded {
        let Ok(policy) = recording.namespace.parse::<StoragePolicy>() else { continue };
        let labels = labels(&recording.labels);
        let name = format!("{policy} {labels:?}");
        let want = recording.samples.iter().map(|(s, value)| (*s, value.parse::<f64>().unwrap()));
        compared += 1;
        if labels.get("app") == Some("multi") && policy == policies[0] {
            // M3 writes three aggregations into one series, and an arbitrary one survives.
            let all = ["max", "mean", "min"].map(|aggregation| {
                let mut labels = labels.to_builder();
                labels.set("agg", aggregation);
                ours.remove(&(policy, labels.finish())).unwrap()
            });
            for (at, (s, value)) in want.enumerate() {
                let is_one =
                    |series: &Vec<(i64, f64)>| series[at].0 == s && is_close(series[at].1, value);
                assert!(all.iter().any(is_one), "{name} at {s}: {value} {all:?}");
            }
            continue;
        }
        let mut got = ours.remove(&(policy, labels.clone())).unwrap_or_default();
        if labels.get("__name__") == Some("queue_size_by_zone") && policy == policies[1] {
            // M3 was queried before its last window closed.
            assert_eq!(got.pop().map(|(s, _)| s), Some(180));
        }
        assert_eq!(got.len(), want.len(), "{name}: {got:?}");
        for ((s, value), (want_s, want)) in got.iter().zip(want) {
            assert!(*s == want_s && is_close(*value, want), "{name} at {s}: {value} {want}");
        }
    }
    assert_eq!(compared, 48);
    assert!(ours.is_empty(), "M3 stores none of these: {:?}", ours.keys());
}
